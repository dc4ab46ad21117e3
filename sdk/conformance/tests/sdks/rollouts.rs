//! The programs of the tutorials in two pods, through releases and outages (tests/rollouts).

use crate::{assert_succeeds, repository_root};
use std::process::Command;

#[test]
#[ignore = "suite: interop"]
fn readers_of_two_releases_get_what_the_application_has_written() {
    let tests = repository_root().join("tests/rollouts");
    let mut pytest = Command::new(repository_root().join("sdk/python/python"));
    assert_succeeds(pytest.args(["-B", "-m", "pytest", "-q", "-p", "no:cacheprovider"]).arg(tests));
}
