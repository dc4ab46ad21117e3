//! What a restore brings back, and the commands.

use super::*;
use crate::common::{append_numbers, id};
use crate::remote::{SecuredCluster, grant};
use futures::TryStreamExt;
use std::os::unix::process::ExitStatusExt;
use synod_client::{Client, Consistency, Entry, ReadOptions, Reason};
use synod_proto::v1::append_request::Identity;
use synod_proto::v1::log_client::LogClient;

async fn entries(client: &Client, from: u64) -> Vec<Entry> {
    client.read(from, ReadOptions::default()).try_collect().await.unwrap()
}

/// Appends under a fixed idempotency key, and returns the index.
async fn append_with_key(member: &Member) -> u64 {
    let key = synod_proto::v1::IdempotencyKey { key: "order-7".into(), ..Default::default() };
    let request =
        synod_proto::v1::AppendRequest { identity: Some(Identity::Key(key)), ..crate::remote::entry("once") };
    LogClient::new(channel(&member.socket).unwrap()).append(request).await.unwrap().into_inner().first_index
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_log_has_the_state_of_its_source_and_a_new_id() {
    let bucket = tempfile::tempdir().unwrap();
    let mut source = start(1, &settings(text(bucket.path()))).await;
    let (member, client) = (&source.members[0], source.members[0].client());
    change_settings(member, "--retain-entries=8");
    append_until_trimmed(member, 1).await;
    let keyed = append_with_key(member).await;
    client.consumers().register_at("billing", keyed - 1).await.unwrap();
    client.checkpoints().save(keyed, std::io::Cursor::new(b"state".to_vec())).await.unwrap();
    append_numbers(&client, 3).await;
    let (expected, epoch) = (entries(&client, keyed).await, member.status().await.fencing_epoch);
    flush(member).await;
    source.members[0].kill();

    let mut restored = restore(text(bucket.path()), &[]).await;
    let (member, client) = (&restored.members[0], restored.members[0].client());
    assert_eq!(entries(&client, keyed).await, expected, "with their times");
    assert_eq!(append_with_key(member).await, keyed);
    let consumers = client.consumers().list(Consistency::Linearizable).await.unwrap();
    assert!(format!("{consumers:?}").contains("billing"));
    let mut state = Vec::new();
    client.checkpoints().fetch(None).await.unwrap().copy_to(&mut state).await.unwrap();
    assert_eq!(state, b"state");
    assert!(member.status().await.fencing_epoch > epoch);
    let old = member.client().with_log_id(&source.cluster_id.to_string()).unwrap();
    assert_eq!(old.tail(Consistency::Linearizable).await.unwrap_err().reason, Reason::OtherLog);

    // The new cluster grows as any other, and has no backup, so it is trimmed without one.
    let new = restored.add().await;
    restored.join(new, 0).await;
    let learner = id(restored.members[new].status().await.member);
    let output = restored.members[0].admin(&["add-learner", "--member", &learner, "--name", "n1"]);
    assert!(output.status.success(), "{}", stderr(&output));
    restored.members[new].ready().await;
    assert_eq!(entries(&restored.members[new].client(), keyed).await, expected);
    client.consumers().delete("billing").await.unwrap();
    change_settings(&restored.members[0], "--deduplication-window=0s");
    until("the log is trimmed", || async {
        let last = append_numbers(&client, 1).await;
        client.checkpoints().save(last, std::io::Cursor::new(Vec::new())).await.unwrap();
        (restored.members[0].metric("synod_first_index") > keyed).then_some(()).ok_or(last)
    })
    .await;
    assert_eq!(restored.members[0].terminate(), Some(0));
    assert!(command(&["admin", "fsck", text(&restored.members[0].data_dir)]).status.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_saved_copy_restores_to_an_index_or_a_time_or_creates_nothing() {
    let source = Cluster::start_formed(1).await;
    let (client, copy, to) =
        (source.members[0].client(), source.dir.path().join("copy"), source.dir.path().join("to"));
    let save =
        || run_json(&["admin", "backup", "save", text(&copy), "--socket", text(&source.members[0].socket)]);
    client.append("good").await.unwrap();
    assert_eq!(save()["last_index"], 1);
    client.append_many(vec!["bad".into(), "worse".into()]).await.unwrap();
    assert_eq!(save()["last_index"], 3);
    assert_eq!(run_json(&["admin", "backup", "verify", text(&copy)])["replayed_index"], 3);
    assert_eq!(
        run_json(&["admin", "backup", "list", text(&copy)])[0]["cluster_id"],
        source.cluster_id.to_string()
    );

    let time = humantime::format_rfc3339_micros(entries(&client, 1).await[0].time.unwrap()).to_string();
    for target in ["--until-index=1".to_owned(), format!("--until-time={time}")] {
        assert_eq!(read_all(&restore(text(&copy), &[&target]).await.members[0].client()).await, ["good"]);
    }
    let other_id = format!("--cluster-id={}", uuid::Uuid::new_v4());
    for (from, option, message) in [
        (text(&copy), "--until-index=2", "restore to index 1 or 3"),
        (text(&copy), "--until-index=4", "restorable: indexes 1 to 3"),
        (text(&copy), "--until-time=2999-01-01", "the latest provable time is"),
        (text(&copy), "--until-time=2001-01-01", "restorable: indexes 1 to 3"),
        (text(&copy), &other_id, "has no archive of"),
        (text(&copy), "--backup-keys-dir=/nowhere", "encryption: /nowhere cannot be read"),
        (text(source.dir.path()), "--name=n0", "there is no archive in"),
        ("s3:/backups", "--name=n0", "url: write it as"),
        ("backups", "--backup-endpoint=http://minio", "it names a directory"),
        ("ftp://backups", "--name=n0", "url: it must begin with s3://"),
        ("s3://key:secret@backups", "--name=n0", "without credentials"),
        ("s3://backups", "--backup-endpoint=minio:9000", "endpoint: write it as"),
        ("s3://backups", "--backup-endpoint=http://1.2.3.456", "endpoint: write it as"),
        ("s3://backups", "--backup-region=eu west", "region: write it like"),
    ] {
        let said = run_failing(&["admin", "restore", "--from", from, "--to", text(&to), option]);
        assert!(said.contains(message) && !said.contains("secret") && !to.exists(), "{option}: {said}");
    }
    assert!(run_failing(&["admin", "backup", "list", text(&to)]).contains("there is no archive in"));
    let occupied = text(&source.members[0].data_dir);
    run_failing(&["admin", "restore", "--from", text(&copy), "--to", occupied]);
    assert_eq!(read_all(&client).await.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: backup"]
async fn a_remote_client_saves_a_copy_only_with_read_checkpoint_and_raw() {
    let grants = [
        grant("reader", &["read"]),
        grant("app", &["read", "checkpoint"]),
        grant("backup", &["read", "checkpoint", "raw"]),
    ];
    let secured = SecuredCluster::start(1, &grants).await;
    let (dir, member) = (secured.cluster.dir.path(), &secured.cluster.members[0]);
    change_settings(member, "--retain-entries=8");
    append_until_trimmed(member, 1).await;
    let last = append_numbers(&member.client(), 2).await;
    member.client().checkpoints().save(last, std::io::Cursor::new(vec![7; 3 << 20])).await.unwrap();
    let endpoint = member.extra[1].replace("--client-listen=", "--endpoint=https://");
    let (token, ca, copy) = (dir.join("token"), dir.join("ca.crt"), dir.join("copy"));
    let save = [
        "admin",
        "backup",
        "save",
        text(&copy),
        &endpoint,
        "--token-file",
        text(&token),
        "--ca-file",
        text(&ca),
    ];
    std::fs::write(&token, secured.token("reader")).unwrap();
    assert!(run_failing(&save).contains("checkpoint") && !copy.exists());
    std::fs::write(&token, secured.token("app")).unwrap();
    assert!(run_failing(&save).contains("`raw`") && !copy.exists());
    std::fs::write(&token, secured.token("backup")).unwrap();
    assert_eq!(run_json(&save)["last_index"], last);
    let restored = restore(text(&copy), &[]).await;
    assert_eq!(
        restored.members[0].client().checkpoints().fetch(None).await.unwrap().checkpoint().length,
        3 << 20
    );
}

/// The log is larger than the limit on the memory of the restore, which `ulimit -d` enforces.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: backup"]
async fn a_restore_streams_and_starts_over_after_a_kill() {
    const MEBIBYTES: u64 = 400;
    let bucket = tempfile::tempdir().unwrap();
    let mut source = start(1, &settings(text(bucket.path()))).await;
    for _ in 0..MEBIBYTES {
        source.members[0].client().append_many(vec![vec![b'x'; 4_000].into(); 256]).await.unwrap();
    }
    assert_eq!(source.members[0].terminate(), Some(0));
    let limited = |arguments: &[&str]| {
        let mut command = std::process::Command::new("sh");
        command.args(["-c", "ulimit -d 200000 && exec \"$0\" \"$@\"", env!("CARGO_BIN_EXE_synod")]);
        command
            .args(arguments)
            .env("TOKIO_WORKER_THREADS", "1")
            .stdout(std::process::Stdio::piped())
            .spawn()
            .unwrap()
    };
    let mut member = Member::new(source.dir.path(), "restored");
    let dir = member.data_dir.clone();
    let arguments = ["admin", "restore", "--from", text(bucket.path()), "--to", text(&dir)];
    let mut killed = limited(&arguments);
    let second_segment = dir.join("successor/log/segment-0000000002.redb");
    until("the restore is in the middle", || async { second_segment.metadata() }).await;
    killed.kill().unwrap();
    assert!(killed.wait().unwrap().signal().is_some(), "it had ended already");
    assert!(stderr(&command(&["admin", "inspect", text(&dir)])).contains("holds no member"));
    assert!(limited(&arguments).wait().unwrap().success());
    member.start();
    assert_eq!(member.ready().await.last_index, MEBIBYTES * 256);
    assert!(member.peak_memory() < 128 << 20, "the first start read the log into memory");
    assert_eq!(member.terminate(), Some(0));

    // A recovery from a lost quorum streams, too.
    let recovered = source.dir.path().join("recovered");
    let recover = [
        "admin",
        "recover",
        "--from",
        text(&dir),
        "--to",
        text(&recovered),
        "--name",
        "n0",
        "--undo-erasures",
    ];
    let code = run_json(&recover)["approve"].as_str().unwrap().to_owned();
    assert!(limited(&[&recover[..], &["--approve", &code]].concat()).wait().unwrap().success());
    assert!(command(&["admin", "fsck", text(&recovered)]).status.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_undoes_a_retention_that_was_set_after_its_target() {
    let bucket = tempfile::tempdir().unwrap();
    let source = start(1, &settings(text(bucket.path()))).await;
    let member = &source.members[0];
    append_numbers(&member.client(), 30).await;
    let expected = entries(&member.client(), 1).await;
    let time = humantime::format_rfc3339_micros(expected[29].time.unwrap());
    flush(member).await;
    change_settings(member, "--retain-entries=1");
    append_until_trimmed(member, 30).await;
    flush(member).await;
    for target in ["--until-index=30".to_owned(), format!("--until-time={time}")] {
        let restored = restore(text(bucket.path()), &[&target]).await;
        assert_eq!(entries(&restored.members[0].client(), 1).await, expected);
        assert_eq!(restored.members[0].metric("synod_snapshot_points"), 0, "it has the later retention");
    }
}
