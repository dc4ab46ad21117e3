//! What lookups and listings read, by count: the file index, and the names in the tag index.

use super::erasure::{SECRET, files_with};
use super::*;
use crate::streams::{conflict, with_key};
use synod_client::Consistency;

const FILES: u64 = 12;
const FILES_SEARCHED: &str = "synod_history_files_searched_total";
const ENTRIES_SCANNED: &str = "synod_history_listing_scanned_entries_total";
const ROWS: u64 = 10_000;
/// With this many more tags, the rows fill two memtables of the tag index.
const SHARED_TAGS: u64 = 16;

fn runs(member: &Member) -> Vec<PathBuf> {
    let folder = std::fs::read_dir(member.data_dir.join(synod_files::history::LOOKUP_FOLDER));
    folder.into_iter().flatten().map(|file| file.unwrap().path()).collect()
}

/// Looks up old and new streams, keys and rows, and returns how many files that has visited.
async fn look_up(member: &Member, versions: &[u64], new: &str) -> u64 {
    let (client, before) = (connect(member), member.metric(FILES_SEARCHED));
    let (old, fresh) = (client.stream("order:5"), client.stream(format!("order:{new}")));
    assert_eq!(fresh.load().await.unwrap().1, 0);
    fresh.append_with(vec![NewEntry::new("x")], 0, with_key(new)).await.unwrap();
    assert_eq!(client.table("order").get("absent").await.unwrap(), None);
    assert!(client.table("empty").list("").await.unwrap().is_empty());
    assert_eq!(client.table("table5").list("").await.unwrap()[0].version, versions[5]);
    assert_eq!(old.load().await.unwrap().1, versions[5]);
    assert_eq!(conflict(old.append("x", 0).await), versions[5]);
    member.metric(FILES_SEARCHED) - before
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn lookups_skip_files_and_survive_damage_and_a_purge() {
    let mut cluster = start(1, |_| {}).await;
    // Files that expire within the hour are not merged.
    set_retention(&cluster, json!({"rules": [{"category": "pin", "maxAge": "50m"}]})).await;
    let (client, mut versions) = (connect(&cluster.members[0]), Vec::new());
    for n in 0..FILES {
        let entries = vec![
            NewEntry::new("").tag("pin:1"),
            NewEntry::new("x").tag(format!("order:{n}")).tag(format!("table{n}:a")),
        ];
        versions.push(client.append_entries(entries, AppendOptions::default()).await.unwrap().last_index);
        seal(&cluster).await;
    }
    let member = &mut cluster.members[0];
    assert!(member.metric("synod_history_files") >= FILES);
    let await_index = async |member: &Member| {
        await_metric(member, "synod_history_files_unindexed", |files| files == 0 && runs(member).len() == 1)
            .await;
    };
    await_index(member).await;
    let visited = look_up(member, &versions, "first").await;
    assert!((1..FILES).contains(&visited), "{visited} files");

    member.kill();
    let run = runs(member).remove(0);
    let mut bytes = std::fs::read(&run).unwrap();
    bytes[20] ^= 1;
    std::fs::write(&run, bytes).unwrap();
    member.start();
    member.ready().await;
    await_index(member).await;
    look_up(member, &versions, "damaged").await;
    await_index(member).await;
    assert!(!run.exists());

    // A run lists the digests of the files whose terms it has.
    let mut digests = history_files(member);
    client.stream("order:7").erase(None).await.unwrap();
    administer(&cluster, &["admin", "purge", "--timeout=60s"]).await;
    let member = &cluster.members[0];
    digests.retain(|path| !path.exists());
    let replaced = hex::decode(digests[0].file_name().unwrap().as_encoded_bytes()).unwrap();
    for run in runs(member) {
        assert_eq!(memchr::memmem::find(&std::fs::read(run).unwrap_or_default(), &replaced), None);
    }
    await_index(member).await;
    assert!(look_up(member, &versions, "purged").await < FILES);
}

/// Lists ten rows in several places and the types, and returns how many entries that has scanned.
async fn list(member: &Member) -> u64 {
    let client = connect(member);
    // This waits for the indexer.
    client.table("user").get("absent").await.unwrap();
    let before = member.metric(ENTRIES_SCANNED);
    for tens in [999, 12, 500] {
        let rows = client.table("user").list(&format!("{tens:03}")).await.unwrap();
        assert!(rows.iter().map(|row| row.version).eq((0..10).map(|n| 2 + 10 * tens + n)));
    }
    assert_eq!(client.types(Consistency::Linearizable).await.unwrap(), ["put"]);
    member.metric(ENTRIES_SCANNED) - before
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn listings_scan_no_entries_and_survive_damage_and_a_purge() {
    let mut cluster = Cluster::start_formed(1).await;
    let member = &mut cluster.members[0];
    let (client, secret) = (connect(member), format!("user:{SECRET}"));
    client.stream(&secret).append("x", 0).await.unwrap();
    for first in (0..ROWS).step_by(400) {
        let row = |n| {
            let row = NewEntry::new("x").event_type("put").tag(format!("user:{n:04}"));
            (0..SHARED_TAGS).fold(row, |row, shared| row.tag(format!("shared-{shared}")))
        };
        client
            .append_entries((first..first + 400).map(row).collect(), AppendOptions::default())
            .await
            .unwrap();
    }
    assert_eq!(list(member).await, 0);
    await_metric(member, "synod_index_runs", |runs| runs == 2).await;

    member.kill();
    member.start();
    member.ready().await;
    assert_eq!(list(member).await, 0);

    // With an empty cache, so that the listing reads the file.
    member.kill();
    member.start();
    member.ready().await;
    await_metric(member, "synod_index_lag_entries", |lag| lag == 0).await;
    let folder = member.data_dir.join("index");
    let damaged = files_with(&folder, SECRET).pop_first().unwrap();
    std::fs::write(&damaged, "damaged").unwrap();
    let before = member.metric(ENTRIES_SCANNED);
    assert_eq!(connect(member).types(Consistency::Linearizable).await.unwrap(), ["put"]);
    let scanned = member.metric(ENTRIES_SCANNED) - before;
    assert!((1..ROWS / 2).contains(&scanned), "only the damaged run is read: {scanned}");
    until("the run is replaced", || async { files_with(&folder, SECRET).pop_first().ok_or(()) }).await;
    assert_eq!(list(member).await, 0);

    client.stream(&secret).erase(None).await.unwrap();
    administer(&cluster, &["admin", "purge", "--timeout=60s"]).await;
    assert!(files_with(&folder, SECRET).is_empty());
    assert_eq!(list(&cluster.members[0]).await, 0);
}
