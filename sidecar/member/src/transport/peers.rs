//! The source of the peers' addresses.

use std::collections::HashSet;
use std::path::PathBuf;

/// Addresses from the command line, and a file that is reread when it changes.
#[derive(Clone, Debug, Default)]
pub struct PeerSource {
    fixed: Vec<String>,
    file: Option<PathBuf>,
    last: Option<String>,
    logged_error: String,
}

impl PeerSource {
    /// From `--peer` and `--peers-file`.
    pub fn new(fixed: Vec<String>, file: Option<PathBuf>) -> PeerSource {
        PeerSource { fixed, file, last: None, logged_error: String::new() }
    }

    /// Whether the list has been read at least once.
    pub(super) fn is_loaded(&self) -> bool {
        self.last.is_some()
    }

    /// Returns all addresses if they have changed since the last call. An unreadable file leaves the list as
    /// it was, because it may be in the middle of a replacement.
    pub(super) fn changed(&mut self) -> Option<HashSet<String>> {
        let text = match &self.file {
            None => String::new(),
            Some(path) => match synod_input::text::read_file(path) {
                Ok(text) => text,
                Err(error) => {
                    let why = error.to_string();
                    if why != self.logged_error {
                        tracing::warn!(path = %path.display(), why, "the list of peers cannot be read");
                        self.logged_error = why;
                    }
                    return None;
                }
            },
        };
        self.logged_error.clear();
        if self.last.as_ref() == Some(&text) {
            return None;
        }
        let addresses = parse_peers(&text).into_iter().chain(self.fixed.iter().cloned()).collect();
        self.last = Some(text);
        Some(addresses)
    }
}

/// Parses a peers file: one `host:port` per line; empty lines and everything after a `#` are ignored.
pub fn parse_peers(text: &str) -> Vec<String> {
    let lines = text.lines().map(|line| line.split('#').next().unwrap_or_default().trim());
    lines.filter(|line| !line.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peers_file_may_come_from_windows() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "\u{feff}a:7400\r\n\r\nb:7400\r\n").unwrap();
        let addresses = PeerSource::new(Vec::new(), Some(file.path().to_owned())).changed();
        assert_eq!(addresses, Some(["a:7400".to_owned(), "b:7400".to_owned()].into()));
    }

    #[test]
    fn a_peers_file_has_comments_and_empty_lines() {
        let text = "demo-0.demo-peers:7400\n\n# gone\n  demo-1.demo-peers:7400 # second\n";
        assert_eq!(parse_peers(text), ["demo-0.demo-peers:7400", "demo-1.demo-peers:7400"]);
    }
}
