//! The extras of the Python SDK, judged by the tests of the libraries that they serve.

use crate::{assert_succeeds, repository_root};
use std::process::Command;

fn run(what: &str) {
    assert_succeeds(Command::new(repository_root().join("sdk/python/judges/run")).arg(what));
}

#[test]
#[ignore = "suite: judges"]
fn types() {
    run("types");
}

#[test]
#[ignore = "suite: judges"]
fn eventsourcing() {
    run("test_eventsourcing.py");
}

#[test]
#[ignore = "suite: judges"]
fn celery() {
    run("test_celery.py");
}

#[test]
#[ignore = "suite: judges"]
fn celery_integration() {
    run("test_celery_integration.py");
}
