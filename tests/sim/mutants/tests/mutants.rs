//! Enables every mutant in the core, one at a time, and checks that each is still detected.

use std::process::Command;

/// Property: the simulator and the core's tests detect these bugs (docs: design/testing.md, "Mutants"), and
/// find nothing without one.
#[test]
#[ignore = "suite: mutants"]
fn mutants_are_caught() {
    let report = concat!(env!("CARGO_TARGET_TMPDIR"), "/mutants.json");
    let mut mutants = Command::new(env!("CARGO_BIN_EXE_synod-mutants"));
    let status =
        mutants.args(["--verify", "--report", report]).status().expect("the program is built for this test");
    assert!(status.success(), "a mutant is not caught, or the programs fail without one");
}
