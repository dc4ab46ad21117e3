//! The log and the extras of the Python SDK, judged by other projects.

use crate::{assert_succeeds, repository_root};
use std::process::Command;

fn run(what: &str) {
    assert_succeeds(Command::new(repository_root().join("sdk/python/judges/run")).arg(what));
}

fn run_through_etcd_shim(judge: &str) {
    assert_succeeds(Command::new(repository_root().join("tests/external/etcd/run")).arg(judge));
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
fn celery_faults() {
    assert_succeeds(
        Command::new(repository_root().join("sdk/python/judges/run")).args(["test_celery_faults.py", "-s"]),
    );
}

#[test]
#[ignore = "suite: judges"]
fn celery_integration() {
    run("test_celery_integration.py");
}

#[test]
#[ignore = "suite: judges"]
fn umadb() {
    run("test_umadb.py");
}

#[test]
#[ignore = "suite: judges"]
fn kubernetes_storage() {
    run_through_etcd_shim("kubernetes");
}

#[test]
#[ignore = "suite: judges"]
fn etcd_robustness() {
    run_through_etcd_shim("robustness");
}
