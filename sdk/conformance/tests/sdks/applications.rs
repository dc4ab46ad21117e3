//! The tests in tests/applications: what applications see of a log with removals, and after a year.

use crate::{assert_succeeds, repository_root};
use std::process::Command;

fn run(file: &str) {
    assert_succeeds(Command::new(repository_root().join("tests/applications/run")).arg(file));
}

#[test]
#[ignore = "suite: interop"]
fn readers_beside_removals() {
    run("test_readers.py");
}

#[test]
#[ignore = "suite: interop"]
fn second_year() {
    run("test_second_year.py");
}
