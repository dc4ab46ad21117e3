//! Backup and restore with real members (docs: reference/backup.md). `tests/sim/archive` tests the archive itself.

mod cloud_proxy;
mod clouds;
mod coordination;
mod demotion;
mod erasures;
mod export;
mod failures;
mod forks;
mod history;
mod jobs;
mod machines;
mod moves;
mod recoveries;
mod restores;
mod servers;
mod standby;
mod stores;
mod streams;
mod tiering;
mod tiering_commands;

use crate::common::{Cluster, Member, TIMEOUT, command, read_all, stderr, until};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use synod_client::wire::channel;
use synod_proto::admin::v1::backup_client::BackupClient;
use synod_proto::admin::v1::{BackupState, BackupStatusRequest, FlushBackupRequest, TrimHold};
use tonic::transport::Channel;

fn service(member: &Member) -> BackupClient<Channel> {
    BackupClient::new(channel(&member.data_dir.join("admin.sock")).unwrap())
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// The settings of a backup to `url` with a short interval.
fn settings(url: &str) -> Value {
    json!({"location": {"url": url}, "interval": "100ms"})
}

fn backup_file(member: &Member) -> PathBuf {
    member.socket.with_extension("backup.json")
}

/// Replaces a member's backup file atomically, as the kubelet does.
fn configure(member: &Member, backup: &Value) {
    let partial = backup_file(member).with_extension("partial");
    std::fs::write(&partial, json!({"backup": backup}).to_string()).unwrap();
    std::fs::rename(partial, backup_file(member)).unwrap();
}

/// Gives a member that has not started yet a backup file with these settings.
fn prepare(member: &mut Member, backup: &Value) {
    member.extra.push(format!("--backup-file={}", backup_file(member).display()));
    member.log_file = Some(member.socket.with_extension("said"));
    configure(member, backup);
}

async fn start(count: usize, backup: &Value) -> Cluster {
    let cluster = Cluster::start_with(count, |member| prepare(member, backup)).await;
    cluster.form().await;
    cluster
}

/// Waits until a member's backup is in such a state.
async fn backup_until(member: &Member, what: &str, holds: impl Fn(&BackupState) -> bool) -> BackupState {
    until(what, || async {
        let response = service(member).backup_status(BackupStatusRequest {}).await;
        let state = response.ok().and_then(|response| response.into_inner().backup);
        state.clone().filter(&holds).ok_or((state, member.log_tail()))
    })
    .await
}

/// Waits until the archive has an index, without asking for an upload.
async fn archived(member: &Member, index: u64) -> BackupState {
    let has_index =
        |state: &BackupState| state.archive.as_ref().is_some_and(|archive| archive.last_index >= index);
    backup_until(member, "the archive has the index", has_index).await
}

async fn flush(member: &Member) -> BackupState {
    backup_until(member, "the backup has started", |state| state.archive.is_some()).await;
    let mut request = tonic::Request::new(FlushBackupRequest {});
    request.set_timeout(TIMEOUT);
    service(member).flush_backup(request).await.unwrap().into_inner().backup.unwrap()
}

/// Runs a command that succeeds, and returns its output for programs.
fn run_json(arguments: &[&str]) -> Value {
    let output = command(&[arguments, &["-o", "json"]].concat());
    assert!(output.status.success(), "{arguments:?}: {}", stderr(&output));
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Runs a command that fails, and returns its message.
fn run_failing(arguments: &[&str]) -> String {
    let output = command(arguments);
    assert_eq!(output.status.code(), Some(1), "{arguments:?}: {}", stderr(&output));
    stderr(&output)
}

/// Restores from `url` with these options, and starts the new cluster's member.
async fn restore(url: &str, options: &[&str]) -> Cluster {
    let mut cluster = Cluster::start_with(1, |member| {
        run_json(
            &[
                &["admin", "restore", "--from", url, "--to", text(&member.data_dir), "--name", &member.name],
                options,
            ]
            .concat(),
        );
    })
    .await;
    cluster.cluster_id = uuid::Uuid::from_slice(&cluster.members[0].ready().await.cluster_id).unwrap();
    cluster
}

/// Deletes the archived slots up to that of the entry `index`, so that its history file cannot be rebuilt.
fn lose_slots_through(archive: &Path, index: u64) {
    let objects = std::fs::read_dir(archive.join("slots")).unwrap().map(|file| file.unwrap().path());
    for object in std::collections::BTreeSet::from_iter(objects) {
        std::fs::remove_file(&object).unwrap();
        let last_index = text(object.file_name().unwrap().as_ref()).split('-').nth(2).unwrap();
        if last_index.parse::<u64>().unwrap() >= index {
            return;
        }
    }
}

fn change_settings(member: &Member, option: &str) {
    let output = member.admin(&["settings", option]);
    assert!(output.status.success(), "{}", stderr(&output));
}

/// Appends until the log begins after `index`.
async fn append_until_trimmed(member: &Member, index: u64) {
    until("the log is trimmed", || async {
        member.client().append("filler").await.unwrap();
        if member.metric("synod_first_index") > index { Ok(()) } else { Err(member.log_tail()) }
    })
    .await;
}
