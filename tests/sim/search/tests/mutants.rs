//! Enables mutants in the core, one at a time, and checks that the search finds each: a search that cannot fail
//! proves nothing. The bugs are compiled into a separate program.

use std::path::{Path, PathBuf};
use std::process::Command;

/// Bugs, with the arguments of the search that finds each within seconds.
const DETECTED_MUTANTS: &[(&str, &[&str])] = &[
    ("quorum-minus-one", &["leaders"]),
    ("inference-with-at-least-for-equal", &["leaders"]),
    ("ballot-reused-after-restart", &["leaders"]),
    ("stale-view-in-a-promise", &["leaders"]),
    ("promise-forgotten-on-restart", &["leaders"]),
    ("self-vote-before-sync", &["leaders", "--crashes", "0", "--slow-disks"]),
    ("lowest-ballot-adopted", &["leaders", "--crashes", "0", "--rounds", "2"]),
    ("learners-accepted-counted", &["growth"]),
    ("configuration-governs-from-one-slot-early", &["growth"]),
    ("promise-of-an-undecided-member-counts-in-full", &["recovery"]),
    ("promise-begins-no-generation", &["recovery"]),
    ("write-counter-lost-with-the-tail", &["recovery"]),
    ("heartbeat-from-before-the-restart-clears-the-flag", &["recovery"]),
];

fn workspace_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

fn build() -> PathBuf {
    let status = Command::new("cargo")
        // Name the whole workspace, so that dependencies are not rebuilt with other features.
        .args(["build", "--quiet", "--locked", "--workspace", "--bin", "synod-search-mutants"])
        .args(["--features", "synod-search/mutants"])
        .current_dir(workspace_root())
        .status()
        .expect("cargo runs: it runs this test");
    assert!(status.success(), "the search with mutants does not build");
    workspace_root().join("target/debug/synod-search-mutants")
}

/// Property: the search finds each of these bugs (docs: design/testing.md, "Mutants"), and the same program
/// finds nothing without one.
#[test]
#[ignore = "suite: mutants"]
fn mutants_are_found() {
    let program = build();
    let search = |arguments: &[&str]| {
        let output = Command::new(&program)
            .args(["--small", "--states", "3000000"])
            .args(arguments)
            .output()
            .expect("the program was just built");
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        (output.status.success(), said)
    };
    let (holds, said) = search(&["growth"]);
    assert!(holds, "the build without a mutant must hold:\n{said}");
    for (bug, arguments) in DETECTED_MUTANTS {
        let (holds, said) = search(&[arguments, &["--plant", bug][..]].concat());
        assert!(!holds && said.contains("BROKEN"), "{bug} is not found:\n{said}");
        let way = said.lines().find(|line| line.contains("BROKEN")).unwrap_or_default();
        println!("{bug:<45}{way}");
    }
}
