//! Two branches or two logs that share an archive (docs: reference/backup.md, "Forks").

use super::*;
use crate::common::copy_log;

async fn conflict(member: &Member, reason: &str) {
    backup_until(member, reason, |state| state.conflict.as_ref().is_some_and(|found| found.reason == reason))
        .await;
    assert_eq!(member.metric("synod_backup_conflict"), 1);
}

/// Checks that nothing reports success on the fork, and returns the options that choose each branch, by last index.
async fn branches(member: &Member, url: &str) -> Vec<String> {
    let to = member.socket.with_extension("restored");
    let commands: [&[&str]; 3] = [
        &["admin", "backup", "flush", "--data-dir", text(&member.data_dir)],
        &["admin", "backup", "verify", url],
        &["admin", "restore", "--from", url, "--to", text(&to)],
    ];
    for arguments in commands {
        let said = run_failing(arguments);
        assert!(said.contains("has forked"), "{arguments:?}: {said}");
    }
    conflict(member, "ArchiveForked").await;
    let mut branches = run_json(&["admin", "backup", "list", url])[0]["branches"].as_array().unwrap().clone();
    branches.sort_by_key(|branch| branch["last_index"].as_u64());
    branches.iter().map(|branch| format!("--branch={}", branch["id"].as_str().unwrap())).collect()
}

async fn restored_entries(url: &str, options: &[&str]) -> Vec<String> {
    read_all(&restore(url, options).await.members[0].client()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_over_slots_without_entries_is_reported_and_loses_nothing() {
    let bucket = tempfile::tempdir().unwrap();
    let url = text(bucket.path());
    let mut cluster = start(1, &settings(url)).await;
    let (member, snapshot) = (&mut cluster.members[0], cluster.dir.path().join("snapshot"));
    member.client().append("shared").await.unwrap();
    member.terminate();
    copy_log(&member.data_dir, &snapshot);
    member.start();
    member.ready().await;
    for consumer in 0..30 {
        member.client().consumers().register_at(&format!("c{consumer}"), 1).await.unwrap();
    }
    member.terminate();
    member.data_dir = snapshot;
    member.start();
    conflict(member, "ArchiveForked").await;
    member.client().append("payment").await.unwrap();
    let [old, new] = &branches(member, url).await[..] else { panic!("not two branches") };
    assert_eq!(restored_entries(url, &[old]).await, ["shared"]);
    assert_eq!(restored_entries(url, &[new]).await, ["shared", "payment"]);
    run_json(&["admin", "backup", "prune", url, old]);
    assert_eq!(flush(member).await.conflict, None);
    assert_eq!(restored_entries(url, &[]).await, ["shared", "payment"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_neither_replaces_the_entries_of_production_nor_stops_its_trims() {
    let bucket = tempfile::tempdir().unwrap();
    let url = text(bucket.path());
    let (mut cluster, elsewhere) = (start(1, &settings(url)).await, tempfile::tempdir().unwrap());
    let production = &mut cluster.members[0];
    let mut copy = Member::new(elsewhere.path(), &production.name);
    production.terminate();
    copy_log(&production.data_dir, &copy.data_dir);
    production.start();
    production.ready().await;
    flush(production).await;
    prepare(&mut copy, &settings(url));
    copy.start();
    for _ in 0..20 {
        copy.client().append("drill").await.unwrap();
    }
    archived(&copy, 20).await;
    copy.kill();
    production.client().append("production").await.unwrap();
    let [ours, theirs] = &branches(production, url).await[..] else { panic!("not two branches") };
    assert_eq!(restored_entries(url, &[ours]).await, ["production"]);
    assert_eq!(restored_entries(url, &[theirs]).await, ["drill"; 20]);
    change_settings(production, "--retain-entries=8");
    append_until_trimmed(production, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_takeover_stops_its_source_only_in_an_encrypted_archive() {
    for is_encrypted in [true, false] {
        let (bucket, keys) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        std::fs::write(keys.path().join("key"), "07".repeat(32)).unwrap();
        let mut backup = settings(text(bucket.path()));
        backup["location"]["keysDir"] = json!(is_encrypted.then(|| keys.path()));
        let mut source = start(1, &backup).await;
        let (id, member) = (source.cluster_id.to_string(), &mut source.members[0]);
        member.client().append("shared").await.unwrap();
        flush(member).await;
        member.kill();
        let options = ["--take-over", "--cluster-id", &id, "--backup-keys-dir", text(keys.path())];
        restore(text(bucket.path()), &options[..if is_encrypted { 5 } else { 3 }]).await;
        member.start();
        member.ready().await;
        if is_encrypted {
            until("it is demoted", || async {
                (member.metric("synod_demoted") == 1).then_some(()).ok_or(member.log_tail())
            })
            .await;
        } else {
            conflict(member, "SuccessorExists").await;
            member.client().append("it continues").await.unwrap();
        }
        run_json(&["admin", "demotion", "resume", "--data-dir", text(&member.data_dir)]);
        assert_eq!(flush(member).await.conflict, None);
        member.client().append("resumed").await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn volumes_that_forked_the_archive_stay_among_the_copies_until_they_are_forgotten() {
    let bucket = tempfile::tempdir().unwrap();
    let url = text(bucket.path());
    let mut backup = settings(url);
    let mut cluster = start(1, &backup).await;
    let (member, clone) = (&mut cluster.members[0], cluster.dir.path().join("clone"));
    member.client().stream("user:17").append("secret", 0).await.unwrap();
    member.terminate();
    copy_log(&member.data_dir, &clone);
    member.start();
    member.client().append("drill").await.unwrap();
    flush(member).await;
    member.terminate();
    member.data_dir = clone;
    member.start();
    member.client().append("production").await.unwrap();
    member.client().stream("user:17").erase(None).await.unwrap();
    let other = branches(member, url).await.remove(0);
    backup["maintenanceInterval"] = json!("1s");
    configure(member, &backup);
    let copies = ["member pending", "archive pending", "volume unknown"];
    erasures::await_copies(member, &copies).await;

    run_json(&["admin", "backup", "prune", url, &other]);
    assert_eq!(flush(member).await.conflict, None);
    // The status of this erasure needs a listing without the fork.
    member.client().stream("user:18").erase(None).await.unwrap();
    erasures::await_copies(member, &copies).await;
    erasures::erasure(member, &["forget", "cloned-volumes"]);
    erasures::await_copies(member, &copies[..2]).await;
}
