//! The trace of a run: a hash, which is equal for two runs of the same seed, and optional text lines.

use xxhash_rust::xxh3::Xxh3;

/// Hashes every step, and keeps text lines only if they are wanted.
#[derive(Default)]
pub struct Trace {
    hash: Xxh3,
    keep: bool,
    lines: Vec<String>,
}

impl std::fmt::Debug for Trace {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Trace({:016x})", self.hash.digest())
    }
}

impl Trace {
    /// Returns an empty trace; `keep` says whether to keep text lines.
    pub fn new(keep: bool) -> Trace {
        Trace { hash: Xxh3::new(), keep, lines: Vec::new() }
    }

    /// Records a step by numbers that distinguish it from all others.
    pub fn step(&mut self, at: u64, kind: u8, a: u64, b: u64) {
        self.hash.update(&at.to_le_bytes());
        self.hash.update(&[kind]);
        self.hash.update(&a.to_le_bytes());
        self.hash.update(&b.to_le_bytes());
    }

    /// Records a text line; `line` is called only if lines are kept.
    pub fn line(&mut self, at: u64, line: impl FnOnce() -> String) {
        if self.keep {
            self.lines.push(format!("{:>10.3}ms  {}", at as f64 / 1e6, line()));
        }
    }

    /// Whether text lines are kept.
    pub fn has_lines(&self) -> bool {
        self.keep
    }

    /// The hash of all steps so far.
    pub fn digest(&self) -> u64 {
        self.hash.digest()
    }

    /// The recorded text lines.
    pub fn lines(&self) -> &[String] {
        &self.lines
    }
}
