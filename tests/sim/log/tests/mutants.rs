//! Enables a mutant in the core, and checks that the simulator explains the violation.
//!
//! The bugs are compiled into a separate program. `tests/sim/mutants` enables the others.

use std::path::{Path, PathBuf};
use std::process::Command;
use synod_sim::mutant_table::SEEDS;

fn workspace_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

fn build() -> PathBuf {
    let status = Command::new("cargo")
        // Name the whole workspace, so that dependencies are not rebuilt with other features.
        .args(["build", "--quiet", "--locked", "--workspace", "--bin", "synod-sim-mutants"])
        .args(["--features", "synod-sim/mutants"])
        .current_dir(workspace_root())
        .status()
        .expect("cargo runs: it runs this test");
    assert!(status.success(), "the simulator with mutants does not build");
    workspace_root().join("target/debug/synod-sim-mutants")
}

/// Returns the first seed that fails with `bug` in the core.
fn failing_seed(program: &Path, bug: &str) -> Option<String> {
    let mut command = Command::new(program);
    let output = command.args(["sweep", "--seeds", &SEEDS.to_string(), "--mutant", bug]).output();
    let output = output.expect("the program was just built");
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    said.lines()
        .find(|line| line.starts_with("seed "))
        .map(str::to_owned)
        .filter(|_| !output.status.success())
}

/// The failure of a seed is shrunk to a shorter list of steps with the same violation, which can be repeated.
#[test]
#[ignore = "suite: mutants"]
fn failure_is_shrunk_to_a_reproducer() {
    const BUG: &str = "inference-with-at-least-for-equal";
    let program = build();
    let named = failing_seed(&program, BUG).expect("the bug is caught");
    let (seed, rest) = named.strip_prefix("seed ").and_then(|n| n.split_once(": ")).expect("a seed failed");
    let property = rest.split(": ").next().expect("a violation names its property");
    let file = tempfile::NamedTempFile::new().expect("a file can be made");
    let run = |arguments: &[&str]| {
        let output = Command::new(&program).args(["--mutant", BUG]).args(arguments).arg(file.path()).output();
        let output = output.expect("the program was just built");
        (
            String::from_utf8_lossy(&output.stdout).into_owned(),
            String::from_utf8_lossy(&output.stderr).into_owned(),
        )
    };
    let (said, why) = run(&["explain", seed, "--timeout", "20s", "--events"]);
    assert!(why.contains(property), "{why}");
    let shrunk =
        said.lines().find_map(|line| line.split_once(" steps, shrunk to ")).expect("it says how far");
    let [before, after] = [shrunk.0, shrunk.1].map(|n| n.parse::<usize>().expect("a number of steps"));
    assert!(after < before, "{said}");
    let lines = std::fs::read_to_string(file.path()).expect("the event file was written").lines().count();
    assert_eq!(lines, after + 1, "the event file is the setup and the steps");
    let (again, why) = run(&["replay"]);
    assert!(why.contains(property), "the file does not show it: {again}{why}");
}
