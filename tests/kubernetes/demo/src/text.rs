//! The text that is appended: the API description of the running Kubernetes, line by line.

use serde::Deserialize;
use sha2::{Digest, Sha256};
use synod_cluster::{Error, Result, run};

use crate::context::{APPLICATION, Context, parse};
use synod_e2e::load::{Acknowledged, now_ms};

/// Minimum number of lines for a meaningful run.
const MIN_LINES: usize = 20_000;

/// A text with the number of its lines and its digest, which excludes the last newline
/// as in `journal digest`.
pub(crate) struct Text {
    pub(crate) content: String,
    pub(crate) lines: usize,
    pub(crate) sha256: String,
}

#[derive(Deserialize)]
struct Line {
    index: u64,
    sha256: String,
}

impl Text {
    /// The API description of the running Kubernetes.
    pub(crate) fn from_api_description(context: &Context) -> Result<Self> {
        let description = run::output(context.cluster.kubectl().args(["get", "--raw", "/openapi/v2"]))?;
        let content = format!("{:#}", parse(&description)?);
        let text =
            Text { lines: content.lines().count(), sha256: hex::encode(Sha256::digest(&content)), content };
        if text.lines < MIN_LINES {
            return Err(Error::Invalid(format!("the API description has {} lines only", text.lines)));
        }
        Ok(text)
    }

    /// Appends every line through one pod's socket.
    pub(crate) fn append(&self, context: &Context, pod: &str) -> Result<Vec<Acknowledged>> {
        let input = format!("{}\n", self.content);
        let reported = context.exec_with_input(pod, APPLICATION, &["journal", "append"], input.as_bytes())?;
        let acknowledged: Vec<Acknowledged> = reported
            .lines()
            .map(|line| {
                let line: Line = serde_json::from_str(line)
                    .map_err(|error| Error::Invalid(format!("`journal append` printed `{line}`: {error}")))?;
                Ok(Acknowledged { index: line.index, sha256: line.sha256, at_ms: now_ms() })
            })
            .collect::<Result<_>>()?;
        if acknowledged.len() != self.lines {
            let (reported, lines) = (acknowledged.len(), self.lines);
            return Err(Error::Invalid(format!("{reported} of {lines} lines were acknowledged")));
        }
        Ok(acknowledged)
    }

    /// The digest that a pod's member calculates from its log between two indexes.
    pub(crate) fn read_back_digest(context: &Context, pod: &str, from: u64, to: u64) -> Result<String> {
        let (from, to) = (from.to_string(), to.to_string());
        let args = ["journal", "digest", "--from", &from, "--to", &to];
        context.exec(pod, APPLICATION, &args).map(|digest| digest.trim().to_owned())
    }
}
