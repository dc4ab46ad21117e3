//! An independent conformance suite for stores of the Dynamic Consistency Boundary specification.

use std::path::Path;
use std::process::Command;

/// `tests/external/dcb` has the adapter, and names the rules from which Synod differs.
#[test]
#[ignore = "suite: streams"]
fn happenstance_rules_hold() {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/external/dcb/run");
    let status = Command::new(script).env("SYNOD", env!("CARGO_BIN_EXE_synod")).status().unwrap();
    assert!(status.success());
}
