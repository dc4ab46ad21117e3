//! History files in restores, standbys, recoveries and the offline tools.

use super::standby::{reach, request};
use super::*;
use crate::history::{administer, await_metric, history_files, random_bytes, read, seal};
use synod_client::{AppendOptions, NewEntry};
use synod_proto::admin::v1::{RestoreMode, RestorePhase};

/// A member with two history files. Its first entry is in the stream `user:1`.
async fn sealed_log(backup: &Value) -> Cluster {
    let cluster = start(1, backup).await;
    change_settings(&cluster.members[0], "--seal-bytes=32768");
    let entry = NewEntry { tags: vec!["user:1".into()], ..NewEntry::from("a secret") };
    cluster.members[0].client().append_entries(vec![entry], AppendOptions::default()).await.unwrap();
    seal(&cluster).await;
    seal(&cluster).await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn restores_and_a_standby_have_the_history_of_their_target() {
    let [bucket, copy] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (url, copy) = (text(bucket.path()), text(copy.path()));
    let (source, mut target) = (sealed_log(&settings(url)).await, Cluster::start_uninitialized(1).await);
    let (member, standby, mut order) =
        (&source.members[0], &mut target.members[0], request(url, RestoreMode::Standby));
    let before = read(&member.client(), None).await;
    flush(member).await;
    reach(standby, &order, RestorePhase::Following, 3).await;
    standby.kill();

    member.client().stream("user:1").erase(None).await.unwrap();
    administer(&source, &["admin", "purge"]).await;
    flush(member).await;
    run_json(&["admin", "backup", "save", copy, "--socket", text(&member.socket)]);
    for archive in [url, copy] {
        run_json(&["admin", "backup", "verify", archive]);
        assert_eq!(read(&restore(archive, &[]).await.members[0].client(), None).await, before[1..]);
    }

    // The first file's range still begins with the erased entry.
    let to = source.dir.path().join("reported");
    assert_eq!(run_json(&["admin", "restore", "--from", url, "--to", text(&to)])["first_index"], 2);

    let earlier = Cluster::start_with(1, |member| {
        let (to, name) = (text(&member.data_dir), &member.name);
        let report = run_json(&[
            "admin",
            "restore",
            "--from",
            url,
            "--to",
            to,
            "--name",
            name,
            "--until-index=3",
            "--undo-erasures",
        ]);
        assert_eq!(report["undone_deletions"], json!([{"index": 4, "stream": "user:1", "erase": true}]));
    })
    .await;
    earlier.members[0].ready().await;
    assert_eq!(read(&earlier.members[0].client(), None).await, before);

    standby.start();
    standby.status().await;
    order.set_mode(RestoreMode::Copy);
    reach(standby, &order, RestorePhase::Done, 0).await;
    standby.ready().await;
    assert_eq!(read(&standby.client(), None).await, before[1..]);
    seal(&target).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn recovery_rebuilds_a_file_from_its_slots_and_reports_a_lost_one() {
    let bucket = tempfile::tempdir().unwrap();
    let mut cluster = sealed_log(&settings(text(bucket.path()))).await;
    let member = &mut cluster.members[0];
    // An unreachable archive keeps the slots of the next file from being trimmed.
    configure(member, &settings("file:///dev/null/archive"));
    backup_until(member, "the backup fails", |state| state.archive.is_none()).await;
    member.client().append(random_bytes(40_000)).await.unwrap();
    await_metric(member, "synod_history_files", |files| files == 3).await;
    member.client().stream("user:1").delete(None).await.unwrap();
    let mut expected = read(&member.client(), None).await;
    assert_eq!(member.terminate(), Some(0));

    let from = text(&member.data_dir);
    assert_eq!(run_json(&["admin", "fsck", from])["history_files"], 3);
    let exported = String::from_utf8(command(&["admin", "export", from]).stdout).unwrap();
    let indexes = exported.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["index"].clone());
    assert_eq!(Vec::from_iter(indexes), [2, 3, 4, 5]);

    let mut files = history_files(member);
    files.sort_by_key(|file| file.metadata().unwrap().modified().unwrap());
    [&files[0], &files[2]].iter().for_each(|file| std::fs::write(file, "damaged").unwrap());
    assert!(!command(&["admin", "fsck", from]).status.success());
    let recovered = Cluster::start_with(1, |new| {
        let arguments = [
            "admin",
            "recover",
            "--from",
            from,
            "--to",
            text(&new.data_dir),
            "--name",
            &new.name,
            "--undo-erasures",
        ];
        let plan = run_json(&arguments);
        assert_eq!(plan["lost_history"], json!(["1-2"]));
        run_json(&[&arguments[..], &["--approve", plan["approve"].as_str().unwrap()]].concat());
    })
    .await;
    recovered.members[0].ready().await;
    expected.retain(|(index, _)| *index > 2);
    assert_eq!(read(&recovered.members[0].client(), None).await, expected);
    seal(&recovered).await;
}
