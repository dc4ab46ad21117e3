//! This build continues the volumes and restores the archive that each release has recorded (docs: design/compatibility.md,
//! "Recordings").
//!
//! The script `record` lists the content of a recording, and `continue` uses each feature again.

use super::{file, run};
use crate::common::{Cluster, Member, binary, free_address, stderr, until};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use synod_client::Consistency;
use tempfile::TempDir;

const KEYS: &str = "--backup-keys-dir=keys";

/// Fields that follow the end of the log, which a recording continues after its answers, or the clock, or a leader's progress.
const VOLATILE_FIELDS: [&str; 12] = [
    "backlog",
    "estimated",
    "lag",
    "last_index",
    "next",
    "next_time",
    "position",
    "records",
    "scanned",
    "scheduled",
    "start_time",
    "through",
];

/// The folder of each release's recording.
pub(super) fn recordings() -> Vec<PathBuf> {
    let folders = std::fs::read_dir(file("recordings")).unwrap();
    let mut folders: Vec<PathBuf> = folders.map(|folder| folder.unwrap().path()).collect();
    assert!(!folders.is_empty());
    folders.sort();
    folders
}

pub(super) fn unpack(recording: &Path) -> TempDir {
    println!("{}", recording.display());
    let dir = tempfile::tempdir().unwrap();
    run(Command::new("tar").arg("-xJf").arg(recording.join("data.tar.xz")).current_dir(dir.path()));
    dir
}

/// Whether `actual` has all that `recorded` has, except for the `ignored` fields. A newer version may add fields.
fn includes(actual: &Value, recorded: &Value, ignored: &[&str]) -> bool {
    match (actual, recorded) {
        (Value::Object(_), Value::Object(fields)) => fields.iter().all(|(name, field)| {
            ignored.contains(&name.as_str()) || includes(&actual[name.as_str()], field, ignored)
        }),
        (Value::Array(actual), Value::Array(recorded)) => {
            actual.len() == recorded.len()
                && actual.iter().zip(recorded).all(|(actual, recorded)| includes(actual, recorded, ignored))
        }
        _ => actual == recorded,
    }
}

/// The recorded requests, each with its response.
fn answers(recording: &Path) -> Vec<(String, Value)> {
    let text = std::fs::read_to_string(recording.join("answers.txt")).unwrap();
    let mut answers = Vec::new();
    for line in text.lines() {
        let (request, response) = line.split_once(' ').unwrap();
        answers.push((request.to_owned(), serde_json::from_str(response).unwrap()));
    }
    assert!(!answers.is_empty());
    answers
}

/// Waits for the recorded response, because a member indexes its newest entries again after a start.
async fn assert_answer(member: &Member, request: &str, recorded: &Value, ignored: &[&str]) {
    let url = format!("http://synod/v1/{request}");
    until(&format!("{request} returns {recorded}"), || async {
        let text = run(Command::new("curl").args(["-sS", "--unix-socket"]).arg(&member.socket).arg(&url));
        let actual: Value = serde_json::from_str(&text).unwrap();
        if includes(&actual, recorded, ignored) { Ok(()) } else { Err(text) }
    })
    .await;
}

/// The script `continue`, for the leader of the log in `dir`.
fn continue_script(dir: &Path, leader: &Member) -> Command {
    let mut script = Command::new(file("continue"));
    script.arg(binary().get_program()).arg(&leader.name).current_dir(dir);
    script
}

fn stop_and_check(member: &mut Member) {
    assert_eq!(member.terminate(), Some(0), "{}: {:?}", member.name, member.log_tail());
    run(binary().args(["admin", "fsck"]).arg(&member.data_dir));
}

/// Reads every object, and compares the replayed state with the snapshots.
fn verify_archive(dir: &Path) {
    run(binary().args(["admin", "backup", "verify", "archive", KEYS]).current_dir(dir));
}

/// Returns the recorded members, with new credentials. `client_port` is that of the first one.
fn recorded_cluster(recording: &Path, client_port: SocketAddr) -> Cluster {
    let dir = unpack(recording);
    std::fs::create_dir(dir.path().join("access")).unwrap();
    synod_cli::write_credentials(&dir.path().join("access"), client_port.ip(), 3).unwrap();
    let mut members = Vec::from(["dev-0", "dev-1", "dev-2"].map(|name| Member::new(dir.path(), name)));
    let peers: String = members.iter().map(|member| format!("{}\n", member.peer)).collect();
    std::fs::write(&members[0].peers_file, peers).unwrap();
    for (member, port) in members.iter_mut().zip([client_port, free_address(), free_address()]) {
        // The log has recorded the relative URL of its bucket.
        member.wrapper = vec!["env".into(), "-C".into(), dir.path().display().to_string()];
        let options = ["--backup=archive", KEYS, "--tls-dir=access", "--access-file=access/access.json"];
        member.extra = options.map(String::from).into();
        member.extra.push(format!("--client-listen={port}"));
        member.log_file = Some(member.data_dir.with_extension("log"));
    }
    // Only a new member needs the id.
    Cluster { members, dir, cluster_id: uuid::Uuid::nil() }
}

async fn continue_volumes(recording: &Path) {
    let client_port = free_address();
    let mut cluster = recorded_cluster(recording, client_port);
    for member in &mut cluster.members {
        member.start();
    }
    for member in &cluster.members {
        member.ready().await;
    }
    let leader = &cluster.members[cluster.leader().await];
    for (request, response) in answers(recording) {
        assert_answer(leader, &request, &response, &VOLATILE_FIELDS).await;
    }
    run(continue_script(cluster.dir.path(), leader).arg(format!("https://{client_port}")));

    // The archive now has objects of both versions.
    run(binary().args(["admin", "backup", "flush", "--data-dir"]).arg(&leader.data_dir));
    for member in &mut cluster.members {
        stop_and_check(member);
    }
    verify_archive(cluster.dir.path());
}

async fn restore_archive(recording: &Path) {
    let dir = unpack(recording);
    verify_archive(dir.path());
    let member = restore(dir.path(), "archive", "restored").await;
    check_restored(recording, dir.path(), member, &[]).await;
}

async fn restore(dir: &Path, archive: &str, name: &str) -> Member {
    run(binary()
        .args(["admin", "restore", "--from", archive, KEYS, "--to", name, "--name", name])
        .current_dir(dir));
    let mut member = Member::new(dir, name);
    std::fs::write(&member.peers_file, "").unwrap();
    member.start();
    member.ready().await;
    member
}

/// The recorded checkpoints are from before an erasure, so the log is exported only after its applications have saved new ones.
async fn move_log(recording: &Path) {
    let dir = unpack(recording);
    let synod = |arguments: &[&str]| binary().args(arguments).current_dir(dir.path()).output().unwrap();
    let refused = synod(&["admin", "export", "--format=log", "--archive=archive", KEYS]);
    assert!(
        stderr(&refused).contains("is from before the erasure") && refused.stdout.is_empty(),
        "{refused:?}"
    );

    let mut old = restore(dir.path(), "archive", "old").await;
    let tail = old.client().tail(Consistency::Linearizable).await.unwrap().to_string();
    for name in ["tiered", "sealed", "recent", "dev/app", "gone/app"] {
        for arguments in [&["fetch", "--name", name, "state"][..], &["save", "--name", name, &tail, "state"]]
        {
            run(binary()
                .arg("checkpoint")
                .args(arguments)
                .env("SYNOD_SOCKET", &old.socket)
                .current_dir(dir.path()));
        }
    }
    stop_and_check(&mut old);
    let exported = run(binary().args(["admin", "export", "--format=log"]).arg(&old.data_dir));
    assert!(!exported.contains("\"address\""), "the export has an erased payload");
    std::fs::write(dir.path().join("log.jsonl"), exported).unwrap();
    run(binary().args(["admin", "import", "log.jsonl", "--to=imported", KEYS]).current_dir(dir.path()));
    let member = restore(dir.path(), "imported", "moved").await;
    check_restored(recording, dir.path(), member, &["checkpoints?"]).await;
}

/// Compares the answers, except those to requests with a `changed` prefix, and uses each feature.
async fn check_restored(recording: &Path, dir: &Path, mut member: Member, changed: &[&str]) {
    // A restore raises the tokens of locks, and ends the leases of jobs.
    let mut ignored = VOLATILE_FIELDS.to_vec();
    ignored.extend(["token", "leased"]);
    let ended_lease = ["queues/leased/jobs?state=leased", "queues/leased/jobs?state=available"];
    for (request, response) in answers(recording) {
        if !ended_lease.iter().chain(changed).any(|prefix| request.starts_with(prefix)) {
            assert_answer(&member, &request, &response, &ignored).await;
        }
    }
    run(&mut continue_script(dir, &member));
    stop_and_check(&mut member);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn continues_the_volumes_of_each_release() {
    for recording in recordings() {
        continue_volumes(&recording).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn restores_the_archive_of_each_release() {
    for recording in recordings() {
        restore_archive(&recording).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn exports_and_imports_the_log_of_each_release() {
    for recording in recordings() {
        move_log(&recording).await;
    }
}

/// The next release needs the script `record`, and nothing else runs it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: upgrade"]
async fn this_build_can_be_recorded() {
    let recording = tempfile::tempdir().unwrap();
    run(Command::new(file("record")).arg(binary().get_program()).arg(recording.path()));
    continue_volumes(recording.path()).await;
    restore_archive(recording.path()).await;
}

#[test]
fn an_answer_may_only_gain_fields() {
    let recorded = json!({ "jobs": [{ "index": 1, "lag": 2 }] });
    let is_accepted = |actual: Value| includes(&actual, &recorded, &["lag"]);
    assert!(is_accepted(json!({ "jobs": [{ "index": 1, "lag": 3, "added": true }] })));
    assert!(!is_accepted(json!({ "jobs": [{ "index": 2, "lag": 2 }] })));
    assert!(!is_accepted(json!({ "jobs": [{ "lag": 2 }] })));
    assert!(!is_accepted(json!({ "jobs": [{ "index": 1 }, { "index": 1 }] })));
    assert!(!is_accepted(json!({ "reason": "NOT_FOUND" })));
}
