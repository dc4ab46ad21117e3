//! Follows the manual of the last release with this version's programs and SDKs (docs: design/compatibility.md, "Upgrade tests").

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::page::{On, blocks};
use super::{root, works_as_in};

/// The upgrade steps that the old examples need: the step's words in the changelog, a command, and what precedes it now.
const STEPS: [(&str, &str, &str); 1] =
    [("`go mod tidy`", "CGO_ENABLED=0 go -C shop build", "go -C shop mod tidy 2> /dev/null")];
/// The blocks that no longer work: the words with which the changelog says so, and a part of the block.
const REMOVED: [(&str, &str); 2] =
    [("`load.py` is gone", "unsupported/export.jsonl"), ("`load.py` is gone", "imported 11\n1 placed")];

/// A block as a user has it after following the changelog.
fn upgraded(block: &str) -> String {
    if REMOVED.iter().any(|(_, part)| block.contains(part)) {
        return String::new();
    }
    let mut block = block.to_owned();
    for (_, command, step) in STEPS {
        block = block.replace(command, &format!("{step}\n{command}"));
    }
    block
}

fn last_release() -> PathBuf {
    let output = Command::new(root().join("tests/process/upgrade/baseline")).arg("source").output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap().trim().into()
}

/// The pages that have commands for this machine.
fn pages_of(tree: &Path) -> Vec<String> {
    let mut pages = vec!["README.md".to_owned()];
    for folder in ["docs/start", "docs/guides", "docs/operate"] {
        let files = fs::read_dir(tree.join(folder)).unwrap();
        pages.extend(files.map(|file| format!("{folder}/{}", file.unwrap().file_name().to_string_lossy())));
    }
    let has_commands = |text: String| blocks(&text).iter().any(|block| block.runs_on() == Some(On::Machine));
    pages.retain(|page| fs::read_to_string(tree.join(page)).is_ok_and(has_commands));
    pages.sort();
    pages
}

#[test]
#[ignore = "suite: upgrade"]
fn manual_of_the_last_release_still_works() {
    let tree = last_release();
    let mut failed = Vec::new();
    for page in pages_of(&tree) {
        println!("following {page}");
        if std::panic::catch_unwind(|| works_as_in(&tree, &page, upgraded)).is_err() {
            failed.push(page);
        }
    }
    assert!(failed.is_empty(), "{failed:?}");
}

#[test]
fn changelog_has_every_step_that_the_old_manual_needs() {
    let changelog = fs::read_to_string(root().join("CHANGELOG.md")).unwrap();
    for words in STEPS.map(|(words, ..)| words).into_iter().chain(REMOVED.map(|(words, _)| words)) {
        assert!(changelog.contains(words), "{words}");
    }
}
