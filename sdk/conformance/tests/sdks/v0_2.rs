//! The SDKs of version 0.2.0 pass that version's cases against members of this build.

use crate::{assert_succeeds, repository_root};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The cases whose responses have changed on purpose. docs/convert.md tells users of each.
const CHANGED: [&str; 4] = [
    "a header's name has 1 to 64 small letters, digits and hyphens",
    "erasing redacts an entry of another stream, and only a raw read shows it",
    "a rule keeps its streams when the default retention removes others",
    "the quotas of all queues together are limited",
];

/// A program of version 0.2.0, or its `source`.
fn baseline(name: &str) -> PathBuf {
    let mut script = Command::new(repository_root().join("tests/process/upgrade/baseline"));
    let output = script.args(["0.2.0", name]).stderr(Stdio::inherit()).output().expect("the script starts");
    assert!(output.status.success(), "{script:?} has failed: its output above says why");
    String::from_utf8_lossy(&output.stdout).trim().into()
}

/// A file of cases, without the changed ones.
fn unchanged_cases(path: &Path) -> Value {
    let text = std::fs::read_to_string(path).expect("the file of cases");
    let mut file: Value = serde_json::from_str(&text).expect("the cases are JSON");
    for group in file["groups"].as_array_mut().expect("the file has groups") {
        let cases = group["cases"].as_array_mut().expect("a group has cases");
        cases.retain(|case| CHANGED.iter().all(|name| case["name"] != *name));
    }
    file
}

fn assert_conforms(language: &str) {
    let sdks = baseline("source").join("sdk");
    let adapter = match language {
        "rust" => baseline("conformance-rust"),
        _ => sdks.join(language).join("conformance"),
    };
    for (name, transport) in
        [("cases.json", "socket"), ("contract.json", "socket"), ("remote.json", "direct")]
    {
        let cases = unchanged_cases(&sdks.join("conformance").join(name));
        let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("v0_2-{language}-{name}"));
        std::fs::write(&path, cases.to_string()).expect("the target folder is writable");
        let mut runner = Command::new(env!("CARGO_BIN_EXE_conformance"));
        runner.args(["--quiet", "--transport", transport, "--cases"]).arg(path);
        assert_succeeds(runner.arg("--").arg(&adapter));
    }
}

#[test]
#[ignore = "suite: upgrade"]
fn go() {
    assert_conforms("go");
}

#[test]
#[ignore = "suite: upgrade"]
fn python() {
    assert_conforms("python");
}

#[test]
#[ignore = "suite: upgrade"]
fn rust() {
    assert_conforms("rust");
}

#[test]
#[ignore = "suite: upgrade"]
fn typescript() {
    assert_conforms("typescript");
}
