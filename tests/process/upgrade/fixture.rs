//! This build reads a data directory and an archive that the baseline release wrote (docs: design/compatibility.md,
//! "Upgrade tests").

use crate::common::{Member, binary, stderr};
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;

pub(super) fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", stderr(&output));
    String::from_utf8(output.stdout).unwrap()
}

/// Runs a recording script with the baseline's program, and returns the folder that it has filled.
pub(super) fn record(script: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let program = super::BASELINE.clone().unwrap_or_else(|| binary().get_program().into());
    run(Command::new(super::file(script)).arg(program).current_dir(dir.path()));
    dir
}

/// Starts a member on `dir/name`, compares its state with what the baseline reported, and appends.
async fn assert_recorded_state(dir: &Path, name: &str) {
    let mut member = Member::new(dir, name);
    std::fs::write(&member.peers_file, "").unwrap();
    member.start();
    member.ready().await;
    let state = run(Command::new(super::file("dump")).arg(binary().get_program()).arg(&member.socket));
    assert_eq!(state, std::fs::read_to_string(dir.join("state.txt")).unwrap());
    member.client().append("after the upgrade").await.unwrap();
    assert_eq!(member.terminate(), Some(0));
    run(binary().args(["admin", "fsck"]).arg(&member.data_dir));
}

#[tokio::test]
#[ignore = "suite: upgrade"]
async fn starts_on_a_data_directory_of_the_baseline() {
    assert_recorded_state(record("record").path(), "member").await;
}

#[tokio::test]
#[ignore = "suite: upgrade"]
async fn restores_an_archive_of_the_baseline() {
    let dir = record("record");
    let arguments =
        ["admin", "restore", "--from", "archive", "--backup-keys-dir", "keys", "--to", "restored"];
    run(binary().args(arguments).current_dir(dir.path()));
    assert_recorded_state(dir.path(), "restored").await;
}
