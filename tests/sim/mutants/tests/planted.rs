//! Plants every bug in the core, one at a time, and checks that each is still detected.

use std::process::Command;

/// Property: the simulator and the core's tests detect these bugs (docs: protocol.md, "Planted bugs"), and
/// find nothing without one.
#[test]
#[ignore = "suite: mutants"]
fn planted_bugs_are_caught() {
    let report = concat!(env!("CARGO_TARGET_TMPDIR"), "/planted.json");
    let run =
        Command::new(env!("CARGO_BIN_EXE_synod-mutants")).args(["--verify", "--report", report]).output();
    let output = run.expect("the program is built for this test");
    let [said, why] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    println!("{said}{why}");
    assert!(output.status.success(), "a planted bug is not caught, or the programs fail without one");
}
