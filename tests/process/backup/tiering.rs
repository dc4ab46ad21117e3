//! The archive as the only copy of history: changed settings, lost objects, restores and recoveries.

use super::standby::{reach, request};
use super::*;
use crate::common::mounts::Mounts;
use crate::history::{administer, await_metric, read, seal};
use bytes::Bytes;
use synod_proto::admin::v1::{RestoreMode, RestorePhase};

pub(super) async fn await_evicted(member: &Member, count: u64) {
    await_metric(member, "synod_history_files_evicted", |files| files == count).await;
}

/// A member with two verified history files, and its entries.
pub(super) async fn tiered_log(
    local_bytes: &str,
    prepare: impl FnMut(&mut Member),
) -> (Cluster, Vec<(u64, Bytes)>) {
    let cluster = Cluster::start_with(1, prepare).await;
    cluster.form().await;
    let member = &cluster.members[0];
    change_settings(member, "--seal-bytes=32768");
    backup_until(member, "trims wait", |state| state.hold() == TrimHold::Current).await;
    seal(&cluster).await;
    seal(&cluster).await;
    let entries = read(&member.client(), None).await;
    administer(&cluster, &["admin", "tiering", "enable", "--local-bytes", local_bytes]).await;
    await_metric(member, "synod_history_unverified_bytes", |bytes| bytes == 0).await;
    flush(member).await;
    (cluster, entries)
}

async fn recover(from: &Member, backup: &Value) -> Cluster {
    Cluster::start_with(1, |new| {
        let arguments = [
            "admin",
            "recover",
            "--from",
            text(&from.data_dir),
            "--to",
            text(&new.data_dir),
            "--name",
            &new.name,
        ];
        let plan = run_json(&arguments);
        assert_eq!(plan["lost_history"], json!([]));
        run_json(&[&arguments[..], &["--approve", plan["approve"].as_str().unwrap()]].concat());
        prepare(new, backup);
    })
    .await
}

fn first_object(bucket: &Path, log: &Cluster) -> PathBuf {
    let folder = std::fs::read_dir(bucket.join(format!("{}/history", log.cluster_id)));
    folder.unwrap().map(|file| file.unwrap().path()).min().unwrap()
}

async fn restart(member: &mut Member) {
    member.kill();
    member.start();
    member.ready().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn restored_and_recovered_logs_outlive_the_archive_of_their_parent() {
    let [bucket, copy] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (url, backup) = (text(bucket.path()), settings(text(bucket.path())));
    let (mut source, entries) = tiered_log("0", |member| prepare(member, &backup)).await;
    let (member, parent) = (&mut source.members[0], source.cluster_id.to_string());
    await_evicted(member, 2).await;
    run_json(&["admin", "backup", "save", text(copy.path()), "--socket", text(&member.socket)]);
    let whole = restore(text(copy.path()), &[]).await;

    let standby = Cluster::start_with(1, |new| prepare(new, &backup)).await;
    backup_until(&standby.members[0], "the settings are read", |_| true).await;
    let mut order = request(url, RestoreMode::Standby);
    order.tiered = true;
    reach(&standby.members[0], &order, RestorePhase::Following, 2).await;
    order.set_mode(RestoreMode::Copy);
    reach(&standby.members[0], &order, RestorePhase::Done, 2).await;
    let restored = Cluster::start_with(1, |new| {
        let (to, name) = (text(&new.data_dir), &new.name);
        run_json(&[
            "admin",
            "restore",
            "--tiered",
            "--from",
            url,
            "--cluster-id",
            &parent,
            "--to",
            to,
            "--name",
            name,
        ]);
        prepare(new, &backup);
    })
    .await;
    assert_eq!(member.terminate(), Some(0));
    let recovered = recover(member, &backup).await;
    archived(&recovered.members[0], 2).await;

    std::fs::remove_dir_all(bucket.path().join(parent)).unwrap();
    for (log, evicted) in [(whole, 0), (standby, 2), (restored, 2), (recovered, 2)] {
        log.members[0].ready().await;
        await_evicted(&log.members[0], evicted).await;
        await_metric(&log.members[0], "synod_history_unverified_bytes", |bytes| bytes == 0).await;
        assert!(read(&log.members[0].client(), None).await == entries);
        seal(&log).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn no_change_of_the_backup_loses_evicted_entries() {
    let [bucket, other, keys] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let mut backup = settings(text(bucket.path()));
    backup["location"]["keysDir"] = json!(keys.path());
    std::fs::write(keys.path().join("key"), "01".repeat(32)).unwrap();
    let (mut cluster, entries) = tiered_log("0", |member| prepare(member, &backup)).await;
    let member = &mut cluster.members[0];
    await_evicted(member, 2).await;
    let is_rejected = |state: &BackupState| format!("{state:?}").contains("neither removed nor moved");
    for edit in [Value::Null, settings(text(other.path()))] {
        configure(member, &edit);
        backup_until(member, "the edit is rejected", is_rejected).await;
        assert!(read(&member.client(), None).await == entries);
        restart(member).await;
        assert_ne!(backup_until(member, "it is still rejected", is_rejected).await.hold(), TrimHold::None);
        configure(member, &backup);
        backup_until(member, "the edit is undone", |state| !is_rejected(state)).await;
    }

    std::fs::write(keys.path().join("key"), "02".repeat(32)).unwrap();
    restart(member).await;
    assert!(read(&member.client(), None).await == entries);

    configure(member, &settings(text(other.path())));
    administer(&cluster, &["admin", "tiering", "disable"]).await;
    archived(&cluster.members[0], 2).await;
    drop(bucket);
    for log in [restore(text(other.path()), &[]).await, cluster] {
        assert!(read(&log.members[0].client(), None).await == entries);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn lost_object_is_repaired_from_a_volume_or_else_reported_without_stopping_trims() {
    let bucket = tempfile::tempdir().unwrap();
    // A disk that is more than half full would have the files evicted at once.
    let mounts = Mounts::new();
    let (cluster, entries) = tiered_log("1GiB", |member| {
        prepare(member, &settings(text(bucket.path())));
        member.data_dir = mounts.mount_tmpfs(&member.data_dir, 4_096);
    })
    .await;
    let (member, object) = (&cluster.members[0], first_object(bucket.path(), &cluster));
    let content = std::fs::read(&object).unwrap();
    std::fs::remove_file(&object).unwrap();
    administer(&cluster, &["admin", "tiering", "enable", "--local-bytes", "0"]).await;
    await_evicted(member, 2).await;
    assert!(std::fs::read(&object).unwrap() == content);

    // No volume has it now, but the archived slots do.
    std::fs::remove_file(&object).unwrap();
    drop(service(member).flush_backup(FlushBackupRequest {}).await);
    until("it is rebuilt", || async { std::fs::metadata(&object) }).await;
    await_metric(member, "synod_history_remote_files_damaged", |files| files == 0).await;
    assert!(read(&member.client(), None).await == entries);

    lose_slots_through(&bucket.path().join(cluster.cluster_id.to_string()), 1);
    std::fs::remove_file(&object).unwrap();
    let failure = service(member).flush_backup(FlushBackupRequest {}).await.unwrap_err();
    assert!(failure.message().contains("entries 1-1"), "{failure}");
    await_metric(member, "synod_history_remote_files_damaged", |files| files == 1).await;
    seal(&cluster).await;

    std::fs::write(&object, content).unwrap();
    await_metric(member, "synod_history_remote_files_damaged", |files| files == 0).await;
    assert!(read(&member.client(), None).await[..2] == entries);
    flush(member).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn object_that_is_lost_with_the_cluster_costs_only_its_entries() {
    let [bucket, wrong] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (url, backup) = (text(bucket.path()), settings(text(bucket.path())));
    let (mut source, entries) = tiered_log("0", |member| prepare(member, &backup)).await;
    await_evicted(&source.members[0], 2).await;
    assert_eq!(source.members[0].terminate(), Some(0));
    let object = first_object(bucket.path(), &source);
    std::fs::remove_file(&object).unwrap();
    assert!(read(&restore(url, &[]).await.members[0].client(), None).await == entries);
    lose_slots_through(&bucket.path().join(source.cluster_id.to_string()), 1);
    let name = text(&object).rsplit('-').nth(2).unwrap();
    assert!(
        run_failing(&["admin", "restore", "--from", url, "--to", text(&wrong.path().join("new"))])
            .contains(name)
    );
    let restored = restore(url, &["--abandon-file", name]).await;
    assert!(read(&restored.members[0].client(), None).await == entries[1..]);

    let recovered = recover(&source.members[0], &settings(text(wrong.path()))).await;
    let member = &recovered.members[0];
    backup_until(member, "the URL is questioned", |state| {
        format!("{state:?}").contains("history is not there")
    })
    .await;
    assert!(stderr(&member.admin(&["abandon-file", name])).contains("URL of the former log"));
    configure(member, &backup);
    await_metric(member, "synod_history_remote_files_damaged", |files| files == 1).await;
    seal(&recovered).await;
    await_evicted(member, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn missing_credentials_of_its_own_backup_do_not_block_a_forced_tiered_takeover() {
    let bucket = tempfile::tempdir().unwrap();
    let (source, entries) = tiered_log("0", |member| prepare(member, &settings(text(bucket.path())))).await;
    let broken = json!({"location": {"url": "s3://own", "credentialsDir": bucket.path().join("missing")}});
    let target = Cluster::start_with(1, |member| prepare(member, &broken)).await;
    let (member, mut order) = (&target.members[0], request(text(bucket.path()), RestoreMode::Force));
    backup_until(member, "the backup file is loaded", |_| true).await;
    (order.tiered, order.source_cluster_id) = (true, source.cluster_id.as_bytes().to_vec().into());
    reach(member, &order, RestorePhase::Done, 0).await;
    member.ready().await;
    assert!(read(&member.client(), None).await == entries);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: backup"]
async fn clone_deletes_nothing_of_a_stopped_original_until_it_claims_the_archive() {
    let bucket = tempfile::tempdir().unwrap();
    let mut backup = settings(text(bucket.path()));
    let (mut original, _) = tiered_log("0", |member| prepare(member, &backup)).await;
    await_evicted(&original.members[0], 2).await;
    restart(&mut original.members[0]).await;
    flush(&original.members[0]).await;
    assert_eq!(original.members[0].terminate(), Some(0));
    let volumes = bucket.path().join(format!("{}/volumes", original.cluster_id));
    assert_eq!(std::fs::read_dir(volumes).unwrap().count(), 1, "a restart is no clone");
    let only_copy = first_object(bucket.path(), &original);

    (backup["keep"], backup["maintenanceInterval"]) = (json!("1s"), json!("1s"));
    let clone = Cluster::start_with(1, |new| {
        let paths = [&original.members[0].data_dir, &new.data_dir];
        assert!(std::process::Command::new("cp").arg("-aT").args(paths).status().unwrap().success());
        prepare(new, &backup);
    })
    .await;
    let member = &clone.members[0];
    member.ready().await;
    change_settings(member, "--retain-entries=1");
    let name = only_copy.file_name().unwrap().to_str().unwrap();
    until("the clone has no use for the object", || async {
        member.client().append(vec![0; 40_000]).await.unwrap();
        flush(member).await;
        assert!(only_copy.exists());
        let expired = run_json(&["admin", "backup", "prune", text(bucket.path()), "--keep=3s", "--dry-run"]);
        if expired.to_string().contains(name) { Ok(()) } else { Err(expired) }
    })
    .await;
    let is_reported = |state: &BackupState| format!("{state:?}").contains("has run on two volumes");
    backup_until(member, "the clone is reported", is_reported).await;
    assert!(only_copy.exists());

    run_json(&["admin", "backup", "claim", "--data-dir", text(&member.data_dir)]);
    backup_until(member, "the object expires", |state| !is_reported(state) && !only_copy.exists()).await;
}

/// The tables of a file know only the last index of the entries that share a time.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn tiered_restore_reports_its_first_entry() {
    let [bucket, to] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (url, backup) = (text(bucket.path()), settings(text(bucket.path())));
    let cluster = Cluster::start_with(1, |member| prepare(member, &backup)).await;
    cluster.form().await;
    let member = &cluster.members[0];
    change_settings(member, "--seal-bytes=32768");
    backup_until(member, "trims wait", |state| state.hold() == TrimHold::Current).await;
    member.client().append_many(vec![Bytes::from("together"); 5]).await.unwrap();
    seal(&cluster).await;
    administer(&cluster, &["admin", "tiering", "enable", "--local-bytes", "0"]).await;
    await_evicted(member, 1).await;
    flush(member).await;
    let report = run_json(&["admin", "restore", "--tiered", "--from", url, "--to", text(to.path())]);
    assert_eq!((&report["first_index"], &report["last_index"]), (&1.into(), &6.into()));
}
