//! Runs a test of this program under callgrind.

use super::phases;
use std::path::Path;
use std::process::{Command, Stdio};

/// The instructions of each step: those of its function and of all that it calls.
type Counts = [u64; phases::ALL.len()];

/// Counts the instructions of the steps in a test of this program.
pub(crate) fn count(test: &str) -> Counts {
    let find = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/instructions/valgrind");
    let found = Command::new(find).stderr(Stdio::inherit()).output().unwrap();
    assert!(
        found.status.success(),
        "valgrind is missing, so nothing was counted: what it takes is said above"
    );
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("counts");
    let mut command = Command::new(String::from_utf8(found.stdout).unwrap().trim());
    command.args(["--tool=callgrind", "--compress-strings=no", "--compress-pos=no"]);
    command.arg(format!("--callgrind-out-file={}", file.display()));
    command.arg(std::env::current_exe().unwrap()).args([
        "--exact",
        &format!("instructions::{test}"),
        "--test-threads=1",
    ]);
    let output = command.env_remove("UPDATE").output().unwrap();
    assert!(
        output.status.success(),
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    parse(&std::fs::read_to_string(file).unwrap())
}

/// Adds up the calls of each step. Callgrind writes a call as the function's name, the number of calls, and in the next
/// line where it is called from and what it costs.
fn parse(profile: &str) -> Counts {
    let mut counts = [0; phases::ALL.len()];
    let mut step = None;
    let mut lines = profile.lines();
    while let Some(line) = lines.next() {
        if let Some(name) = line.strip_prefix("cfn=") {
            // The name of a generic function has the step too, if it is given a closure of that step.
            step = phases::ALL.iter().position(|step| name.ends_with(&format!("::phases::{step}")));
        } else if line.starts_with("calls=") {
            let cost = lines.next().unwrap().split_whitespace().nth(1).unwrap();
            if let Some(step) = step.take() {
                counts[step] += cost.parse::<u64>().unwrap();
            }
        }
    }
    assert!(!counts.contains(&0), "a step was not seen: {counts:?}");
    counts
}
