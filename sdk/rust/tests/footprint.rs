//! What this crate adds to an application: its dependencies, and the types in its public signatures.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

/// Maximum number of crates with the default features, including this one: a gRPC client over a Unix socket
/// needs no more.
const CRATES: usize = 67;
/// Crates that a client of a Unix socket does not need.
const NEEDLESS: [&str; 8] =
    ["axum", "openssl", "ring", "rustls", "sha2", "tokio-rustls", "signal-hook-registry", "clap"];
/// Names of types of the transport and of the generated messages.
const THEIRS: [&str; 9] =
    ["tonic::", "prost::", "hyper", "Channel", "Streaming<", "&Status", ": Status)", "Code", "v1::"];
/// The only re-export of generated messages, see docs/reference/api.md: one enum of reasons for all callers.
const SHARED: &str = "pub use synod_proto::v1::{Outcome, Reason, Resource};";

fn here() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Regression: 92 crates, TLS among them, for a Unix socket.
#[test]
fn few_crates_come_along() {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["tree", "--package", "synod-client", "--edges", "normal", "--prefix", "none"]);
    cargo.args(["--format", "{p}", "--locked", "--offline"]).current_dir(here());
    let output = cargo.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).unwrap();
    let crates: BTreeSet<&str> = text.lines().filter_map(|line| line.split_whitespace().next()).collect();
    assert!(crates.contains("tonic") && crates.len() > 20, "{crates:?}");
    assert!(crates.len() <= CRATES, "{} crates: {crates:?}", crates.len());
    for needless in NEEDLESS {
        assert!(!crates.contains(needless), "{needless} comes along");
    }
}

/// Returns the public signatures of a file, from `pub` to the body or the semicolon.
fn formatted(source: &str) -> Vec<String> {
    let source = source.split("#[cfg(test)]").next().unwrap_or_default();
    let mut formatted = Vec::new();
    let mut lines = source.lines().map(str::trim);
    while let Some(line) = lines.next() {
        if !line.starts_with("pub ") && !line.starts_with("impl From<") && !line.starts_with("impl TryFrom<")
        {
            continue;
        }
        let mut signature = line.to_owned();
        while !signature.ends_with(['{', ';', ',', '}']) || signature.ends_with("(,") {
            let Some(more) = lines.next() else { break };
            signature = format!("{signature} {more}");
        }
        // The arguments of a function, if they are on separate lines.
        while signature.matches('(').count() > signature.matches(')').count() {
            let Some(more) = lines.next() else { break };
            signature = format!("{signature} {more}");
        }
        formatted.push(signature);
    }
    formatted
}

/// Regression: types of tonic and prost in signatures, so that their next version would break every
/// application.
#[test]
fn no_signature_shows_the_transport() {
    let mut files = Vec::new();
    for folder in ["src", "src/append", "src/checkpoints", "src/machine", "src/queues", "src/read"] {
        files.extend(std::fs::read_dir(here().join(folder)).unwrap().map(|file| file.unwrap().path()));
    }
    let mut count = 0;
    for file in files.iter().filter(|file| file.is_file() && !file.ends_with("src/wire.rs")) {
        for signature in formatted(&std::fs::read_to_string(file).unwrap()) {
            count += 1;
            // Private items are not visible, and conversions from messages are between our own types.
            if signature == SHARED || signature.starts_with("impl From<v1::") {
                continue;
            }
            let found = THEIRS.iter().find(|name| signature.contains(*name));
            assert_eq!(found, None, "{}: {signature}", file.display());
        }
    }
    assert!(count > 80, "only {count} signatures were looked at");
}

#[test]
fn a_type_of_the_transport_is_seen() {
    let source = "/// x\n    pub fn raw(\n        &self,\n        channel: Channel,\n    ) -> u8 {\n}\npub struct A {\n";
    assert_eq!(formatted(source), ["pub fn raw( &self, channel: Channel, ) -> u8 {", "pub struct A {"]);
}
