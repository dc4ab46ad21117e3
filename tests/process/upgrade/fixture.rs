//! This build reads a data directory and an archive that the baseline release wrote (docs: decisions/0185).
//!
//! A failure here is an incompatible change. Run `record` only to move the baseline to a new release.

use crate::common::{Member, binary, stderr};
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;

pub(super) fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", stderr(&output));
    String::from_utf8(output.stdout).unwrap()
}

pub(super) fn unpack() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    run(Command::new("tar").arg("-xzf").arg(super::file("fixture.tar.gz")).current_dir(dir.path()));
    dir
}

/// `synod convert` rejects the recorded member, which was killed. Skipping its checks tests the replay of that version's slots.
fn unpack_converted() -> TempDir {
    let dir = unpack();
    synod_member::storage::v0_2::convert(&dir.path().join("member")).unwrap();
    dir
}

/// Starts a member on `dir/name`, compares its state with what the baseline reported, and appends.
pub(super) async fn assert_recorded_state(dir: &Path, name: &str) {
    let mut member = Member::new(dir, name);
    std::fs::write(&member.peers_file, "").unwrap();
    member.start();
    member.ready().await;
    let state = run(Command::new(super::file("dump")).arg(binary().get_program()).arg(&member.socket));
    assert_eq!(state, std::fs::read_to_string(super::file("fixture.txt")).unwrap());
    member.client().append("after the upgrade").await.unwrap();
    assert_eq!(member.terminate(), Some(0));
    run(binary().arg("fsck").arg(&member.data_dir));
}

#[tokio::test]
async fn starts_on_a_data_directory_of_the_baseline() {
    assert_recorded_state(unpack_converted().path(), "member").await;
}

#[tokio::test]
async fn restores_an_archive_of_the_baseline() {
    let dir = unpack();
    let arguments = ["restore", "--from", "archive", "--backup-keys-dir", "keys", "--to", "restored"];
    run(binary().args(arguments).current_dir(dir.path()));
    assert_recorded_state(dir.path(), "restored").await;
}

/// That version stored a promise only once, and the recovery of this one relies on a second copy.
#[tokio::test]
async fn halts_on_an_unreadable_wal_of_the_baseline() {
    let dir = unpack_converted();
    let mut member = Member::new(dir.path(), "member");
    crate::amnesia::lose_wal_records(&member);
    member.start();
    let status = member.status().await;
    assert!(status.reason.contains("version 0.2 has left an unreadable WAL record"), "{status:?}");
}
