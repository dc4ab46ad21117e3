//! Tables.

use super::*;
use crate::history::{administer, await_metric, read, seal, set_retention};
use crate::streams::conflict;
use futures::future::join_all;
use serde_json::json;
use synod_client::{NewEntry, Query, RowChange, TableEvent};
use synod_proto::v1::tables_client::TablesClient;
use synod_proto::v1::{Failure, WatchTableRequest};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn rows_are_swapped_listed_and_watched() {
    let mut cluster = Cluster::start_formed(1).await;
    let client = connect(&cluster.members[0]);
    let table = client.table("config");
    assert_eq!(table.get("a").await.unwrap(), None);
    assert!(table.get("*").await.unwrap_err().is_invalid_argument());
    client
        .append_entries(vec![client.table("config:a").entry("b", "in another table")], Default::default())
        .await
        .unwrap_err();
    assert_invalid(table.get(&"k".repeat(249)).await, "`key`");
    let version = table.put("a", "1", 0).await.unwrap();
    assert_eq!(conflict(client.stream("config:a").append("2", 0).await), version);
    client.table("config2").put("a", "other", None).await.unwrap();
    let mut events = table.watch("a");
    assert_eq!(next(&mut events).await, TableEvent::Snapshot(vec![table.get("a").await.unwrap().unwrap()]));
    table.put("b", "unwatched", None).await.unwrap();
    let version = table.put("a", "2", version).await.unwrap();
    assert_eq!(
        next(&mut events).await,
        TableEvent::Changes(vec![RowChange::Put(table.get("a").await.unwrap().unwrap())])
    );
    cluster.members[0].kill();
    cluster.members[0].start();
    let version = table.delete("a", version).await.unwrap();
    assert_eq!(
        next(&mut events).await,
        TableEvent::Changes(vec![RowChange::Delete { key: "a".into(), version }])
    );
    assert_eq!((table.get("a").await.unwrap(), table.list("").await.unwrap().len()), (None, 1));
    table.put("a", "again", 0).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn many_and_large_rows_come_in_pages() {
    let cluster = Cluster::start_formed(1).await;
    let client = connect(&cluster.members[0]);
    let table = client.table("t");
    let mut events = table.watch("shared");
    next(&mut events).await;
    let small = (0..1_500).map(|n| table.entry(&format!("{n:04}"), n.to_string()));
    let shared =
        (0..20).map(|n| format!("t:shared{n:02}")).fold(NewEntry::new(vec![0; 500_000]), NewEntry::tag);
    client.append_entries(small.chain([shared]).collect(), AppendOptions::default()).await.unwrap();
    for n in (0..5).rev() {
        table.put(&format!("large{n}"), vec![n; 600_000], None).await.unwrap();
    }
    let rows = table.list("").await.unwrap();
    assert!(rows.len() == 1_525 && rows.is_sorted_by(|a, b| a.key < b.key) && rows[1_499].value == "1499");
    let found =
        join_all(rows[1_200..].iter().map(async |row| table.get(&row.key).await.unwrap().unwrap())).await;
    assert!(found == rows[1_200..]);
    assert!(
        next(&mut events).await
            == TableEvent::Changes(rows[1_505..].iter().cloned().map(RowChange::Put).collect())
    );
    assert!(next(&mut table.watch("")).await == TableEvent::Snapshot(rows));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn rows_locks_and_schedules_outlast_retention_and_purges() {
    let mut cluster = Cluster::start_formed(1).await;
    let rules = json!([{"category": "config", "keepLast": 1}, {"truncate": true}]);
    set_retention(&cluster, json!({"rules": rules, "gracePeriod": "0s"})).await;
    administer(&cluster, &["admin", "settings", "--seal-bytes=32768", "--retain-entries=2"]).await;
    let client = connect(&cluster.members[0]);
    let (table, unruled) = (client.table("config"), client.table("unruled"));
    let guard = client.lock("lock").acquire(lasting("")).await.unwrap();
    let ticks = synod_client::ScheduleConfig::new("* * * * * *", NewEntry::new("").tag("ticks"));
    client.put_schedule("ticks", ticks).await.unwrap();
    unruled.put("a", "rejected", None).await.unwrap_err();
    client.stream("unruled:a").append("expires", None).await.unwrap();
    table.put("a", "old", None).await.unwrap();
    let version = table.put("a", "new", None).await.unwrap();
    let before_deletion = table.put("b", "deleted", None).await.unwrap();
    table.delete("b", None).await.unwrap();
    await_tick(&client, "ticks").await;
    client.stream("ticks").delete(None).await.unwrap();
    seal(&cluster).await;
    administer(&cluster, &["admin", "purge", "--timeout=60s"]).await;
    until("the default retention applies", || async {
        let first = client.bounds(synod_client::Consistency::Linearizable).await.unwrap().first_index;
        (first > 1).then_some(()).ok_or(first)
    })
    .await;
    cluster.members[0].kill();
    cluster.members[0].start();
    cluster.members[0].ready().await;

    assert_eq!(read(&client, Some(Query::category("config"))).await, [(version, "new".into())]);
    let row = table.get("a").await.unwrap().unwrap();
    assert_eq!(next(&mut table.watch("")).await, TableEvent::Snapshot(vec![row]));
    table.put("a", "newer", version).await.unwrap();
    table.put("b", "again", 0).await.unwrap();
    assert_eq!(unruled.watch("").next().await.unwrap().unwrap_err().reason, Reason::Invalid);
    let behind =
        WatchTableRequest { table: "config".into(), after: Some(before_deletion), ..Default::default() };
    let mut tables = TablesClient::new(synod_client::wire::channel(&cluster.members[0].socket).unwrap());
    assert_eq!(
        Failure::from_status(&tables.watch_table(behind).await.unwrap_err()).unwrap().reason(),
        Reason::Compacted
    );
    append_under(&client, "lock", guard.token()).await.unwrap();
    await_tick(&client, "ticks").await;
    await_metric(&cluster.members[0], "synod_schedules", |count| count == 1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn watch_starts_over_only_if_an_erasure_has_redacted_its_rows() {
    let cluster = Cluster::start_formed(1).await;
    let client = connect(&cluster.members[0]);
    let table = client.table("mail");
    let rows = ["ada", "al", "bob"].map(|name| table.entry(name, "secret").tag(format!("user:{name}")));
    client.append_entries(rows.into(), AppendOptions::default()).await.unwrap();
    let mut events = table.watch("a");
    next(&mut events).await;
    client.stream("user:bob").erase(None).await.unwrap();
    let version = client.stream("mail:al").erase(None).await.unwrap().last_index;
    assert_eq!(
        next(&mut events).await,
        TableEvent::Changes(vec![RowChange::Delete { key: "al".into(), version }])
    );
    client.stream("user:ada").erase(None).await.unwrap();
    let row = table.get("ada").await.unwrap().unwrap();
    assert!(row.value.is_empty());
    assert_eq!(next(&mut events).await, TableEvent::Snapshot(vec![row]));
}
