//! `journal run`: a replicated state machine, which is how most applications use a log.
//!
//! The state and its index are saved atomically, by a rename. After a restart the program resumes at the next index, so
//! each entry is applied exactly once. The log's id is written with them: after a restore the index would point into
//! another log, so the state is rebuilt.

use crate::output::stop_signal;
use anyhow::Context;
use clap::Args;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::Duration;
use synod_client::{Client, Entry, Reason, RequestError};
use tokio::time::interval;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Keep the summary in this file, and resume from it after a restart; by default it is only in memory.
    #[arg(long, env = "JOURNAL_STATE", value_name = "FILE")]
    state: Option<PathBuf>,
    /// How often to write the summary, in seconds, if it has changed.
    #[arg(long, default_value_t = 10, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..))]
    every: u64,
}

/// The state: what the journal holds up to `last_index`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Summary {
    /// The log that `last_index` belongs to.
    #[serde(default)]
    log_id: String,
    last_index: u64,
    entries: u64,
    bytes: u64,
    /// SHA-256 over the previous chain and the entry: equal on two pods that are at the same index.
    chain: String,
}

impl Summary {
    fn load(path: &Path) -> anyhow::Result<Summary> {
        match std::fs::read(path) {
            Ok(bytes) => serde_json::from_slice(&bytes)
                .with_context(|| format!("{} is not a journal summary: remove it", path.display())),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Summary::default()),
            Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
        }
    }

    fn store(&self, path: &Path) -> anyhow::Result<()> {
        let next = path.with_extension("next");
        std::fs::write(&next, serde_json::to_vec(self)?)
            .with_context(|| format!("cannot write {}", next.display()))?;
        std::fs::rename(&next, path).with_context(|| format!("cannot write {}", path.display()))
    }

    fn apply(&mut self, entry: &Entry) {
        let mut digest = Sha256::new();
        digest.update(self.chain.as_bytes());
        digest.update(&entry.payload);
        self.chain = hex::encode(digest.finalize());
        self.last_index = entry.index;
        self.entries += 1;
        self.bytes += entry.payload.len() as u64;
    }
}

pub(crate) async fn run(socket: &Path, options: Options) -> anyhow::Result<()> {
    let mut summary = options.state.as_deref().map(Summary::load).transpose()?.unwrap_or_default();
    let mut stop = std::pin::pin!(stop_signal());
    loop {
        // A client is bound to one log, so a restored one needs a new client. The member may take long to start.
        let client = Client::connect(socket)?.timeout(Duration::MAX);
        let stopped = tokio::select! {
            Err(error) = follow(&client, &mut summary, &options) => Err(error),
            stopped = &mut stop => stopped,
        };
        let is_restored = |error: &anyhow::Error| {
            error.downcast_ref::<RequestError>().is_some_and(|error| error.reason == Reason::OtherLog)
        };
        if !stopped.as_ref().is_err_and(is_restored) {
            stopped?;
            save_and_print(&summary, options.state.as_deref())?;
            eprintln!("journal: stopped at index {}", summary.last_index);
            return Ok(());
        }
    }
}

/// Applies the log to `summary` until a request fails.
async fn follow(client: &Client, summary: &mut Summary, options: &Options) -> anyhow::Result<Infallible> {
    let log_id = client.log_id().await?;
    if summary.log_id != log_id {
        if summary.last_index > 0 {
            eprintln!("journal: the log was restored or created again: rebuilding the summary");
        }
        *summary = Summary { log_id, ..Summary::default() };
    }
    let mut written = summary.clone();
    let mut entries = client.subscribe(summary.last_index + 1).await?;
    let mut write = interval(Duration::from_secs(options.every));
    eprintln!("journal: following the log from index {}", summary.last_index + 1);
    loop {
        tokio::select! {
            entry = entries.recv() => summary.apply(&entry?.context("the log ended, which it never does")?),
            _ = write.tick(), if *summary != written => {
                save_and_print(summary, options.state.as_deref())?;
                written = summary.clone();
            }
        }
    }
}

fn save_and_print(summary: &Summary, state: Option<&Path>) -> anyhow::Result<()> {
    if let Some(path) = state {
        summary.store(path)?;
    }
    let Summary { last_index, entries, bytes, chain, .. } = summary;
    eprintln!("journal: index {last_index}, {entries} entries, {bytes} bytes, chain {chain:.12}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// docs: design/architecture.md, "Vocabulary": an index has no gaps, so state and index can be saved together.
    #[test]
    fn a_summary_survives_its_file() {
        let folder = std::env::temp_dir().join(format!("journal-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        let path = folder.join("state.json");
        assert_eq!(Summary::load(&path).unwrap(), Summary::default());
        let mut summary = Summary::default();
        for index in 1..=3 {
            summary.apply(&Entry::new(index, format!("line {index}")));
        }
        summary.store(&path).unwrap();
        assert_eq!(Summary::load(&path).unwrap(), summary);
        assert_eq!((summary.last_index, summary.entries, summary.bytes), (3, 3, 18));
        std::fs::remove_dir_all(&folder).unwrap();
    }
}
