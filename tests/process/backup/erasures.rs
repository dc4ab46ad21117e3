//! Erasures in standbys, former logs and restores (docs: guides/delete.md).

use super::standby::{demote, reach, request};
use super::*;
use crate::history::erasure::{CONTROL, SECRET, contains, files_with};
use crate::history::{administer, read, seal, set_retention};
use crate::streams::{connect, with_key};
use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};
use synod_archive::{Ledger, LedgerRecord, Location, Name, Repository};
use synod_client::NewEntry;
use synod_proto::admin::v1::{ArchiveLocation, RestoreMode, RestorePhase};

const URL: &str = "s3://backups/shop";

pub(super) fn erasure(member: &Member, arguments: &[&str]) -> Value {
    run_json(&[&["admin", "erasure"], arguments, &["--data-dir", text(&member.data_dir)]].concat())
}

/// Waits until the copies have exactly these kinds and states.
pub(super) async fn await_copies(member: &Member, expected: &[&str]) -> Value {
    until("the copies have their states", || async {
        let receipt = erasure(member, &["status"]);
        let describe =
            |copy: &Value| format!("{} {}", copy["kind"].as_str().unwrap(), copy["state"].as_str().unwrap());
        let is_expected =
            receipt["copies"].as_array().unwrap().iter().map(describe).eq(expected.iter().copied());
        if is_expected { Ok(receipt) } else { Err((receipt, member.log_tail())) }
    })
    .await
}

async fn payloads(member: &Member) -> Vec<String> {
    let entries = read(&member.client(), None).await.into_iter();
    entries
        .filter_map(|(_, payload)| String::from_utf8(payload.to_vec()).ok().filter(|text| !text.is_empty()))
        .collect()
}

/// The objects that have the text after decryption and decompression. No member may be running.
async fn objects_with(repository: &Repository, logs: &[uuid::Uuid], wanted: &str) -> Vec<String> {
    let mut found = Vec::new();
    for log in logs {
        let archive = repository.archive(synod_log::ClusterId(log.into_bytes()));
        for name in archive.list().await.unwrap().objects.into_keys() {
            let content = if let Name::History(..) = name {
                // The manifest has the key of each file.
                let manifest =
                    synod_archive::read_tail(&archive).await.unwrap().state.history().manifest.clone();
                let file = name.file_in(&manifest).expect("a replaced file is left");
                archive.read_history(file, 0..file.length).await.unwrap()
            } else {
                archive.get(name, u64::MAX).await.unwrap()
            };
            found.extend(contains(&content, wanted).then(|| format!("{log}/{name}")));
        }
    }
    found
}

/// Replaces the log `source` by a restore that archives to the same URL.
async fn take_over(source: uuid::Uuid, options: &[&str], backup: &Value) -> Cluster {
    let mut cluster = Cluster::start_with(1, |member| {
        let source = format!("--cluster-id={source}");
        let restore = [
            "admin",
            "restore",
            "--take-over",
            "--from",
            URL,
            &source,
            "--to",
            text(&member.data_dir),
            "--name",
            &member.name,
        ];
        run_json(&[&restore, options].concat());
        prepare(member, backup);
    })
    .await;
    cluster.cluster_id = uuid::Uuid::from_slice(&cluster.members[0].ready().await.cluster_id).unwrap();
    cluster
}

/// Erases a stream after index 2, switches over, and registers the same id again. Returns both logs.
async fn erase_and_switch_over(tag: &str, backup: &Value, location: ArchiveLocation) -> [Cluster; 2] {
    let (first, mut second) =
        (start(1, backup).await, Cluster::start_with(1, |new| prepare(new, backup)).await);
    let (source, standby) = (&first.members[0], &second.members[0]);
    source.client().stream("order:1").append(CONTROL, 0).await.unwrap();
    source.client().stream(tag).append(NewEntry::new(SECRET).tag("order:1"), 0).await.unwrap();
    let mut order = request(URL, RestoreMode::Standby);
    order.location = Some(location);
    flush(source).await;
    reach(standby, &order, RestorePhase::Following, 2).await;
    source.client().stream(tag).erase(None).await.unwrap();
    await_copies(source, &["member pending", "archive pending", "standby pending"]).await;
    assert_ne!(files_with(&standby.data_dir, SECRET), BTreeSet::new());

    administer(&first, &["admin", "purge"]).await;
    await_copies(source, &["member clean", "archive pending", "standby clean"]).await;
    assert_eq!(files_with(&standby.data_dir, SECRET), BTreeSet::new());
    for action in ["prepare", "commit"] {
        demote(source, action, &order).await;
    }
    reach(standby, &order, RestorePhase::Done, 0).await;
    second.cluster_id = uuid::Uuid::from_slice(&standby.ready().await.cluster_id).unwrap();
    standby.client().stream(tag).append("registered again", 0).await.unwrap();
    flush(standby).await;
    [first, second]
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: backup"]
async fn erasure_outlives_a_switchover_and_two_restores_in_an_encrypted_bucket() {
    let (server, secrets) = (servers::start_gofakes3().await, servers::credentials(servers::SECRET));
    let keys = tempfile::tempdir().unwrap();
    std::fs::write(keys.path().join("key"), "5a".repeat(32)).unwrap();
    let [endpoint, secrets, keys] = [&server.endpoint, text(secrets.path()), text(keys.path())];
    let access =
        ["--backup-endpoint", endpoint, "--backup-credentials-dir", secrets, "--backup-keys-dir", keys];
    let location = json!({"url": URL, "endpoint": endpoint, "credentialsDir": secrets, "keysDir": keys});
    let mut backup = json!({"location": location, "interval": "100ms", "maintenanceInterval": "2s"});
    let repository = serde_json::from_value::<Location>(location).unwrap().open().unwrap();
    let [url, endpoint, credentials_dir, keys_dir] = [URL, endpoint, secrets, keys].map(str::to_owned);
    let location = ArchiveLocation { url, endpoint, credentials_dir, keys_dir, ..ArchiveLocation::default() };

    let [mut first, mut second] = erase_and_switch_over("user:17", &backup, location).await;
    assert_eq!(payloads(&restore(URL, &access).await.members[0]).await, [CONTROL, "registered again"]);
    first.members[0].terminate();
    second.members[0].terminate();
    let mut third = take_over(first.cluster_id, &[&access[..], &["--until-index=2"]].concat(), &backup).await;
    assert_eq!(payloads(&third.members[0]).await, [CONTROL]);
    third.members[0].client().stream("user:17").append("once more", 0).await.unwrap();
    administer(&third, &["admin", "purge"]).await;
    third.members[0].terminate();
    let mut logs = vec![first.cluster_id, second.cluster_id, third.cluster_id];
    assert_ne!(objects_with(&repository, &logs[..1], SECRET).await, [""; 0]);

    // A former log's history stays until three minutes after its last heartbeat, unless that is deleted.
    for log in &logs {
        repository.archive(synod_log::ClusterId(log.into_bytes())).delete([Name::Heartbeat]).await.unwrap();
    }
    backup["keep"] = json!("1s");
    let mut fourth = take_over(third.cluster_id, &access, &backup).await;
    let member = &mut fourth.members[0];
    assert_eq!(payloads(member).await, [CONTROL, "once more"]);
    let receipt =
        await_copies(member, &["member clean", "volume unknown", "volume unknown", "archive clean"]).await;
    for volume in &receipt["copies"].as_array().unwrap()[1..3] {
        assert_eq!(erasure(member, &["status"])["complete"], false);
        erasure(member, &["forget", volume["name"].as_str().unwrap()]);
    }
    assert_eq!(erasure(member, &["status"])["complete"], true);
    member.terminate();

    logs.push(fourth.cluster_id);
    assert_eq!(objects_with(&repository, &logs, SECRET).await, [""; 0]);
    assert_ne!(objects_with(&repository, &logs, CONTROL).await, [""; 0]);
    for cluster in [first, second, third, fourth] {
        assert_eq!(files_with(&cluster.members[0].data_dir, SECRET), BTreeSet::new());
        assert_ne!(files_with(&cluster.members[0].data_dir, CONTROL), BTreeSet::new());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: backup"]
async fn ledger_of_a_million_records_is_applied_and_inherited() {
    let [bucket, to] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (url, mut cluster) = (text(bucket.path()), start(1, &settings(text(bucket.path()))).await);
    let stream = cluster.members[0].client().stream("user:17");
    stream.append(SECRET, 0).await.unwrap();
    stream.erase(None).await.unwrap();
    cluster.members[0].terminate();
    let restore = |name: &str| {
        let (dir, began) = (to.path().join(name), std::time::Instant::now());
        let report = run_json(&["admin", "restore", "--from", url, "--to", text(&dir), "--until-index=1"]);
        println!("the restore {name} the million took {:?}", began.elapsed());
        assert_eq!(report["repeated_erasures"], 1);
        let inherited = std::fs::read(dir.join("erasures").join(report["new_cluster_id"].as_str().unwrap()));
        Ledger::decode(inherited.unwrap().into()).unwrap().records.len()
    };
    assert_eq!(restore("without"), 1);

    // All are after the target, which is the most work.
    let record = |id: u64| {
        let stream = u128::from(id).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
        LedgerRecord { id, stream, index: synod_log::Index(2), generation: 0 }
    };
    let ledger = Ledger { logs: Vec::new(), records: (0..1_000_000).map(record).collect() };
    let repository = Location { url: url.into(), ..Location::default() }.open().unwrap();
    let mut uploader =
        synod_archive::Uploader::open(repository.select(None).await.unwrap(), 1).await.unwrap();
    uploader.put_inherited_ledger(ledger.encode()).await.unwrap();
    assert_eq!(restore("with"), 1_000_001);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn export_of_a_backup_heeds_copies_and_the_erasures_of_successors() {
    let [bucket, lake] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (url, backup) = (text(bucket.path()), settings(text(bucket.path())));
    let mut first = start(1, &backup).await;
    first.members[0].client().stream("user:17").append(SECRET, 0).await.unwrap();
    first.members[0].terminate();
    let restore = async |options: &[&str]| {
        Cluster::start_with(1, |member| {
            let line =
                ["admin", "restore", "--from", url, "--to", text(&member.data_dir), "--name", &member.name];
            run_json(&[&line, options].concat());
            prepare(member, &backup);
        })
        .await
    };
    let export = |options: &[&str]| {
        crate::common::binary().args(["admin", "export", "--archive", url]).args(options).output().unwrap()
    };
    let former = format!("--log-id={}", first.cluster_id);

    let mut copy = restore(&[]).await;
    let copy_id = uuid::Uuid::from_slice(&copy.members[0].ready().await.cluster_id).unwrap();
    copy.members[0].client().stream("order:1").append(CONTROL, 0).await.unwrap();
    copy.members[0].terminate();
    assert!(stderr(&export(&["--format=log"])).contains(&copy_id.to_string()));
    let mistaken = export(&["--format=log", &former, text(&copy.members[0].data_dir)]);
    assert!(stderr(&mistaken).contains("but --log-id names"), "{}", stderr(&mistaken));

    let second = restore(&["--take-over", &format!("--cluster-id={}", first.cluster_id)]).await;
    let member = &second.members[0];
    member.ready().await;
    member.client().stream("order:1").append(CONTROL, 0).await.unwrap();
    flush(member).await;
    assert!(contains(&export(&["--format=log", &former]).stdout, SECRET));
    member.client().stream("user:17").erase(None).await.unwrap();
    flush(member).await;
    let sources: [&[&str]; 3] = [
        &["--format=log"],
        &["--format=log", text(&first.members[0].data_dir)],
        &["--format=parquet", "--to", text(lake.path())],
    ];
    for source in sources {
        let output = export(&[source, &[&former]].concat());
        assert!(stderr(&output).contains("has erased streams"), "{source:?}: {}", stderr(&output));
        assert!(!output.status.success() && output.stdout.is_empty());
    }
    assert_eq!(std::fs::read_dir(lake.path()).unwrap().count(), 0);

    for wrong_url in [text(lake.path()), &format!("{url}/{}", first.cluster_id)] {
        let line =
            ["admin", "export", "--format=log", text(&first.members[0].data_dir), "--archive", wrong_url];
        let output = crate::common::binary().args(line).output().unwrap();
        assert!(stderr(&output).contains("there is no archive"), "{wrong_url}: {}", stderr(&output));
        assert!(!output.status.success() && output.stdout.is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn damaged_ledger_does_not_block_a_switchover() {
    let bucket = tempfile::tempdir().unwrap();
    let url = text(bucket.path());
    let first = start(1, &settings(url)).await;
    let second = Cluster::start_with(1, |member| prepare(member, &settings(url))).await;
    let (source, order) = (&first.members[0], request(url, RestoreMode::Standby));
    source.client().stream("user:17").append(SECRET, 0).await.unwrap();
    source.client().stream("user:17").erase(None).await.unwrap();
    for action in ["prepare", "commit"] {
        demote(source, action, &order).await;
    }
    let ledger = bucket.path().join(first.cluster_id.to_string()).join("erasures");
    for part in std::fs::read_dir(ledger).unwrap() {
        std::fs::write(part.unwrap().path(), "damaged").unwrap();
    }
    reach(&second.members[0], &order, RestorePhase::Done, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn replaced_log_serves_no_entries_until_it_is_resumed() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    member.client().stream("user:17").append(SECRET, 0).await.unwrap();
    administer(
        &cluster,
        &["admin", "demotion", "force", "--successor", &uuid::Uuid::new_v4().to_string(), "--index=1"],
    )
    .await;
    for path in [
        "entries",
        "tables/user/watch",
        "entries/stream",
        "streams",
        "streams/user:17",
        "tables/user",
        "schedules",
    ] {
        let mut curl = std::process::Command::new("curl");
        curl.args([
            "-s",
            "--max-time",
            "60",
            "--unix-socket",
            text(&member.socket),
            &format!("http://synod/v1/{path}"),
        ]);
        let response = String::from_utf8(curl.output().unwrap().stdout).unwrap();
        assert!(response.contains("has taken over by force"), "{path}: {response}");
    }
    administer(&cluster, &["admin", "demotion", "resume"]).await;
    assert_eq!(payloads(member).await, [SECRET]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn abandoned_file_undoes_an_erasure_only_on_request() {
    let bucket = tempfile::tempdir().unwrap();
    let cluster = start(1, &settings(text(bucket.path()))).await;
    let (member, client) = (&cluster.members[0], cluster.members[0].client());
    change_settings(member, "--seal-bytes=32768");
    client.stream("user:1").append(SECRET, 0).await.unwrap();
    seal(&cluster).await;
    for tag in ["user:1", "user:2"] {
        client.stream(tag).erase(None).await.unwrap();
    }
    seal(&cluster).await;
    client.stream("user:2").append(CONTROL, 0).await.unwrap();
    seal(&cluster).await;
    administer(&cluster, &["admin", "tiering", "enable", "--local-bytes=0"]).await;
    tiering::await_evicted(member, 3).await;
    flush(member).await;

    let archive = bucket.path().join(cluster.cluster_id.to_string());
    lose_slots_through(&archive, 4);
    let objects = std::fs::read_dir(archive.join("history")).unwrap().map(|file| file.unwrap().path());
    let lost = BTreeSet::from_iter(objects).into_iter().nth(1).unwrap();
    std::fs::remove_file(&lost).unwrap();
    let name = text(&lost).rsplit('-').nth(2).unwrap();
    let restored = restore(text(bucket.path()), &["--abandon-file", name]).await;
    assert_eq!(payloads(&restored.members[0]).await, [CONTROL]);

    let rejection = stderr(&member.admin(&["abandon-file", name]));
    assert!(rejection.contains("1 of its erasures, such as that at index 4"), "{rejection}");
    assert!(member.admin(&["abandon-file", name, "--undo-erasures"]).status.success());
    assert_eq!(payloads(member).await, [CONTROL]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn copy_is_ignored_unless_it_has_run_only_after_its_source() {
    let [bucket, to] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (url, backup) = (text(bucket.path()), settings(text(bucket.path())));
    let mut source = start(1, &backup).await;
    source.members[0].client().append("production").await.unwrap();
    source.members[0].terminate();
    let mut copy = Cluster::start_with(1, |member| {
        run_json(&[
            "admin",
            "restore",
            "--from",
            url,
            "--to",
            text(&member.data_dir),
            "--name",
            &member.name,
        ]);
        prepare(member, &backup);
    })
    .await;
    let id = uuid::Uuid::from_slice(&copy.members[0].ready().await.cluster_id).unwrap();
    copy.members[0].client().append("drill").await.unwrap();
    flush(&copy.members[0]).await;
    copy.members[0].terminate();
    assert_eq!(run_json(&["admin", "backup", "list", url])[1]["lineage"], "copy");
    assert_eq!(payloads(&restore(url, &[]).await.members[0]).await, ["production"]);

    let heartbeat = std::fs::File::open(bucket.path().join(format!("{id}/heartbeat"))).unwrap();
    heartbeat.set_modified(SystemTime::now() + Duration::from_hours(1)).unwrap();
    assert!(
        run_failing(&["admin", "restore", "--from", url, "--to", text(to.path())])
            .contains("only after that ended")
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn retry_confirms_no_erased_payload_after_the_deduplication_window() {
    let cluster = Cluster::start_formed(1).await;
    change_settings(&cluster.members[0], "--deduplication-window=2s");
    let client = connect(&cluster.members[0]);
    let append = |payload: &'static str| {
        client.append_entries(vec![NewEntry::new(payload).tag("user:17").tag("order:4")], with_key("order-4"))
    };
    append("born 1985").await.unwrap();
    client.stream("user:17").erase(None).await.unwrap();
    administer(&cluster, &["admin", "purge"]).await;
    until("a wrong guess is no longer told from a right one", || async {
        // The time of an idle log advances only once a minute.
        client.append("filler").await.unwrap();
        append("born 1984").await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn expired_bytes_leave_the_volume_of_an_idle_log() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    member.client().append(SECRET).await.unwrap();
    assert_ne!(files_with(&member.data_dir, SECRET), BTreeSet::new());
    set_retention(
        &cluster,
        json!({"rules": [{"truncate": true}], "gracePeriod": "0s", "maxAge": "1s", "purgeWithin": "2s"}),
    )
    .await;
    until("no file has the entry", || async {
        let files = files_with(&member.data_dir, SECRET);
        if files.is_empty() { Ok(()) } else { Err(files) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn client_cannot_erase_a_stream_by_its_digest() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    member.client().stream("user:17").append(SECRET, 0).await.unwrap();
    let tag = synod_log::query::digest_tag(synod_log::query::name_digest(b"user:17"));
    let error = member.client().stream(&tag).erase(None).await.unwrap_err();
    assert!(error.to_string().contains("only a restore may erase"), "{error}");
    assert_eq!(payloads(member).await, [SECRET]);
}
