//! The trace of a run: a hash that two runs of the same seed must share, and readable lines.

use serde_json::Value;
use synod_sim::trace::Trace as Hash;

/// Hashes every request and every fault, and keeps the lines only if they are needed.
#[derive(Debug)]
pub struct Trace {
    hash: Hash,
    keep: bool,
    start: i64,
    lines: Vec<String>,
}

impl Trace {
    /// An empty trace; `keep` says whether it stores its lines.
    pub fn new(keep: bool, start: i64) -> Trace {
        Trace { hash: Hash::new(false), keep, start, lines: Vec::new() }
    }

    fn text(&mut self, at: i64, kind: u8, text: &str) {
        // Eight bytes at a time, so that every byte counts.
        for chunk in text.as_bytes().chunks(8) {
            let mut bytes = [0; 8];
            bytes[..chunk.len()].copy_from_slice(chunk);
            self.hash.step(u64::try_from(at).unwrap_or(0), kind, u64::from_le_bytes(bytes), 0);
        }
    }

    /// Records an event.
    pub fn step(&mut self, at: i64, text: &str) {
        self.text(at, 1, text);
    }

    /// Records a request of an operator.
    pub fn call(&mut self, at: i64, operator: usize, method: &str, path: &str, code: u16) {
        self.text(at, 2, method);
        self.text(at, 3, path);
        self.hash.step(u64::try_from(at).unwrap_or(0), 4, operator as u64, code.into());
    }

    /// Records a readable line; `line` is evaluated only if lines are retained.
    pub fn line(&mut self, at: i64, line: impl FnOnce() -> String) {
        if self.keep {
            self.lines.push(format!("{:>9.3}s {}", (at - self.start) as f64 / 1e3, line()));
        }
    }

    /// The hash so far.
    pub fn digest(&self) -> u64 {
        self.hash.digest()
    }

    /// The last of the kept lines.
    pub fn tail(&self, count: usize) -> String {
        self.lines[self.lines.len().saturating_sub(count)..].join("\n")
    }

    /// The kept lines.
    pub fn into_lines(self) -> Vec<String> {
        self.lines
    }
}

/// A path without its namespace.
pub(crate) fn strip_namespace(path: &str) -> &str {
    path.split_once("/namespaces/ns/").map_or(path, |(_, rest)| rest)
}

/// The content of a write, shortened to one line.
pub(crate) fn summarize_write(path: &str, body: &Value) -> String {
    if let Some(conditions) = body["status"]["conditions"].as_array().filter(|_| path.ends_with("/status")) {
        let each = conditions.iter().map(|c| {
            format!(
                "{}={} {}",
                c["type"].as_str().unwrap_or(""),
                c["status"].as_str().unwrap_or(""),
                c["reason"].as_str().unwrap_or("")
            )
        });
        let operation = &body["status"]["operation"];
        let waits = operation["waitingFor"].as_str().unwrap_or_default();
        return format!(
            "{} [{} {waits}]",
            each.collect::<Vec<_>>().join(", "),
            operation["type"].as_str().unwrap_or("-")
        );
    }
    if path.contains("/statefulsets") {
        return format!("replicas {}", body["spec"]["replicas"]);
    }
    let text = body.to_string();
    text.chars().take(150).collect()
}
