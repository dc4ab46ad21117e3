//! History files on real members (docs: design/storage.md, "History files").

pub(crate) mod erasure;
mod faults;
mod files;
mod loads;
mod lookups;
mod model;
mod space;
mod tiering;
mod workload;

use crate::common::{Cluster, Member, command, id, stderr, until};
use crate::streams::connect;
use bytes::Bytes;
use futures::TryStreamExt;
use serde_json::{Value, json};
use std::path::PathBuf;
use synod_client::{AppendOptions, Client, NewEntry, Query, ReadOptions};

/// Bytes that do not compress.
pub(crate) fn random_bytes(length: usize) -> Bytes {
    let mut bytes = vec![0; length];
    ring::rand::SecureRandom::fill(&ring::rand::SystemRandom::new(), &mut bytes).unwrap();
    bytes.into()
}

fn archive_dir(member: &Member) -> PathBuf {
    member.socket.with_file_name("archive")
}

/// Gives a member that has not started yet a backup, whose objects expire after a second.
fn add_backup(member: &mut Member) {
    let (file, dir) = (member.socket.with_extension("backup.json"), archive_dir(member));
    std::fs::create_dir_all(&dir).unwrap();
    let backup =
        json!({"location": {"url": dir}, "interval": "100ms", "keep": "1s", "maintenanceInterval": "1s"});
    std::fs::write(&file, json!({"backup": backup}).to_string()).unwrap();
    member.extra.push(format!("--backup-file={}", file.display()));
}

/// Runs a command on the leader's admin socket.
pub(crate) async fn administer(cluster: &Cluster, arguments: &[&str]) {
    let leader = &cluster.members[cluster.leader().await];
    let arguments = [arguments, &["--data-dir", leader.data_dir.to_str().unwrap()]].concat();
    let output = tokio::task::block_in_place(|| command(&arguments));
    assert!(output.status.success(), "{arguments:?}: {}", stderr(&output));
}

pub(crate) async fn set_retention(cluster: &Cluster, retention: Value) {
    let file = cluster.dir.path().join("retention.json");
    std::fs::write(&file, retention.to_string()).unwrap();
    administer(cluster, &["admin", "retention", "set", file.to_str().unwrap(), "--yes", "--allow-immediate"])
        .await;
}

/// Puts all streams under the default retention, which the caller then sets.
pub(crate) fn truncate_streams(member: &Member) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "{rules: [{truncate: true}], gracePeriod: 0s}").unwrap();
    let output = crate::common::binary()
        .args(["admin", "retention", "set", "--yes", "--data-dir"])
        .args([&member.data_dir, file.path()])
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Forms a cluster that seals every 32 KiB.
async fn start(count: usize, prepare: impl FnMut(&mut Member)) -> Cluster {
    let cluster = Cluster::start_with(count, prepare).await;
    cluster.form().await;
    administer(&cluster, &["admin", "settings", "--seal-bytes=32768"]).await;
    cluster
}

pub(crate) async fn await_metric(member: &Member, name: &str, holds: impl Fn(u64) -> bool) {
    until(name, || async {
        let value = member.metric(name);
        if holds(value) { Ok(()) } else { Err((&member.name, value)) }
    })
    .await;
}

/// Appends enough for a seal, and waits until every member has trimmed its slots.
pub(crate) async fn seal(cluster: &Cluster) {
    let first = &cluster.members[0];
    let slot = first.status().await.chosen_through;
    let index = connect(first).append(random_bytes(40_000)).await.unwrap().last_index;
    for member in &cluster.members {
        await_metric(member, "synod_history_sealed_index", |sealed| sealed >= index).await;
        await_metric(member, "synod_history_files_missing", |missing| missing == 0).await;
        until("the slots are trimmed", || async {
            (member.status().await.trim_through > slot).then_some(()).ok_or(slot)
        })
        .await;
    }
}

/// The indexes and payloads of the entries that remain and match.
pub(crate) async fn read(client: &Client, query: Option<Query>) -> Vec<(u64, Bytes)> {
    let options = ReadOptions { query, retained_only: true, ..ReadOptions::default() };
    client.read(1, options).map_ok(|entry| (entry.index, entry.payload)).try_collect().await.unwrap()
}

/// The paths in a member's history folder, sorted.
pub(crate) fn history_files(member: &Member) -> Vec<PathBuf> {
    let folder = std::fs::read_dir(member.data_dir.join(synod_files::history::FOLDER)).unwrap();
    let mut paths: Vec<_> = folder.map(|file| file.unwrap().path()).collect();
    paths.sort();
    paths
}

/// Waits until a member has exactly the listed files.
async fn await_no_garbage(member: &Member) {
    await_metric(member, "synod_history_files_missing", |missing| missing == 0).await;
    await_metric(member, "synod_history_files", |listed| listed == history_files(member).len() as u64).await;
}

/// Replaces a member by a new one on its emptied volume.
async fn replace(cluster: &mut Cluster, number: usize) {
    let member = &mut cluster.members[number];
    let (old, name) = (id(member.status().await.member), member.name.clone());
    member.kill();
    for path in std::fs::read_dir(&member.data_dir).unwrap().map(|file| file.unwrap().path()) {
        std::fs::remove_dir_all(&path).or_else(|_| std::fs::remove_file(&path)).unwrap();
    }
    member.start();
    let new = id(member.status().await.member);
    cluster.join(number, (number + 1) % 3).await;
    let add = ["add-learner", "--member", &new, "--name", &name];
    for change in [&["remove", "--member", &old], &add[..], &["add-voter", "--member", &new]] {
        administer(cluster, &[&["admin"], change].concat()).await;
    }
}
