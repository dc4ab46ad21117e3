//! The data that `record` wrote with version 0.3.0 is rejected, and stays unchanged (docs: design/compatibility.md,
//! "Older versions").
//!
//! The test `guides::migrate` imports its export.

use super::run;
use crate::common::{Member, binary, stderr};
use std::path::Path;
use std::process::{Command, Output};
use tempfile::TempDir;

fn unpack() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    run(Command::new("tar").arg("-xzf").arg(super::file("unsupported/data.tar.gz")).current_dir(dir.path()));
    dir
}

/// The name and checksum of every file below a folder.
fn checksums(folder: &Path) -> String {
    run(Command::new("sh").args(["-c", "find . -type f -exec cksum {} + | sort"]).current_dir(folder))
}

fn assert_rejected(output: &Output) {
    let message = stderr(output);
    assert!(!output.status.success(), "{message}");
    assert!(message.contains("0.3.0 or earlier") && message.contains("docs/guides/migrate.md"), "{message}");
}

#[test]
fn volume_is_rejected_and_unchanged() {
    let dir = unpack();
    for name in ["stopped", "killed"] {
        let member = Member::new(dir.path(), name);
        std::fs::write(&member.peers_file, "").unwrap();
        let before = checksums(&member.data_dir);
        assert_rejected(&member.run_to_end());
        for tool in ["inspect", "fsck", "export"] {
            assert_rejected(&binary().args(["admin", tool]).arg(&member.data_dir).output().unwrap());
        }
        assert_eq!(checksums(&member.data_dir), before, "{name}");
    }
}

#[test]
fn archive_is_rejected_and_unchanged() {
    let dir = unpack();
    let before = checksums(&dir.path().join("archive"));
    let restore = ["admin", "restore", "--from", "archive", "--to", "restored"];
    assert_rejected(&binary().args(restore).current_dir(dir.path()).output().unwrap());
    assert_eq!(checksums(&dir.path().join("archive")), before);
}
