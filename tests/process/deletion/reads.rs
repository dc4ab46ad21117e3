//! Tombstones, raw reads, conditions, and the range that a read may cover.

use super::*;
use crate::common::TIMEOUT;
use crate::streams::{conflict, overrun_conflict_window, with_key};
use serde_json::json;
use synod_client::Start;

#[tokio::test]
async fn deletion_is_seen_at_once_except_by_raw_reads() {
    let (cluster, client) = start(1).await;
    // It keeps the deleted entries on the disk.
    client.consumers().register("hold").await.unwrap();
    append(&client, "paid", &["order:1"]).await;
    append(&client, "paid", &["order:2"]).await;
    let query = Some(Query::types(["shipped"]).in_category("order"));
    let mut live = client.subscribe_with(1, SubscribeOptions { query, ..Default::default() }).await.unwrap();
    // This fills the cache of encoded pages.
    assert_eq!(indexes(replay(&client, SubscribeOptions::default()).await), [1, 2]);

    client.stream("order:1").erase(1).await.unwrap();
    let tombstone = tokio::time::timeout(TIMEOUT, live.recv()).await.unwrap().unwrap().unwrap();
    assert_eq!((tombstone.index, tombstone.tombstone), (3, Some(Tombstone::Erase)));
    let raw = || SubscribeOptions { raw: true, ..Default::default() };
    for _ in 0..2 {
        assert_eq!(indexes(replay(&client, SubscribeOptions::default()).await), [2, 3]);
        assert_eq!(indexes(replay(&client, raw()).await), [1, 2, 3]);
    }

    client.consumers().delete("hold").await.unwrap();
    purge(&cluster.members[0]);
    assert_eq!(indexes(replay(&client, SubscribeOptions::default()).await), [2]);
    assert_eq!(replay(&client, raw()).await.unwrap_err().reason, Reason::Compacted);
}

#[tokio::test]
#[ignore = "suite: process"]
async fn conditions_keys_and_times_reach_into_history() {
    let (cluster, client) = start(1).await;
    let (kept, erased) = (client.stream("order:1"), client.stream("order:2"));
    let keyed =
        async || client.append_entries(vec![NewEntry::new("x").tag("order:2")], with_key("k")).await.unwrap();
    kept.append("x", 0).await.unwrap();
    assert_eq!(keyed().await.first_index, 2);
    append(&client, "paid", &["order:3"]).await;
    let time = read(&client, ReadOptions::default()).await.unwrap()[1].time.unwrap();
    overrun_conflict_window(&client).await;
    seal(&cluster.members[0]).await;
    assert_eq!(conflict(kept.append("y", 0).await), 1);
    assert_eq!(keyed().await.first_index, 2);

    let tombstone = erased.erase(2).await.unwrap().last_index;
    assert_eq!(conflict(erased.append("stale", 2).await), tombstone);
    purge(&cluster.members[0]);
    assert_eq!(keyed().await.first_index, 2, "a retry must not bring the stream back");
    assert_eq!(erased.load().await.unwrap(), (Vec::new(), 0));
    assert_eq!(indexes(read(&client, ReadOptions::default()).await)[..2], [1, 3]);
    assert_eq!(client.subscribe(Start::Time(time)).await.unwrap().recv().await.unwrap().unwrap().index, 3);
    erased.append("new", 0).await.unwrap();
    kept.append("y", 1).await.unwrap();
}

#[tokio::test]
#[ignore = "suite: process"]
async fn only_reads_of_truncated_streams_are_compacted() {
    let (cluster, client) = start(1).await;
    let (member, file) = (&cluster.members[0], cluster.dir.path().join("rules.json"));
    let rules =
        json!({"rules": [{"category": "chat", "truncate": true}], "maxEntries": 2, "gracePeriod": "0s"});
    std::fs::write(&file, rules.to_string()).unwrap();
    administer(member, &["admin", "retention", "set", file.to_str().unwrap(), "--yes"]);
    append(&client, "paid", &["order:1"]).await;
    append(&client, "said", &["chat:1"]).await;
    until("the default retention removes an entry", || async {
        seal(member).await;
        Some(client.bounds(Consistency::Linearizable).await.unwrap().first_index)
            .filter(|first| *first > 2)
            .ok_or(())
    })
    .await;

    for reverse in [false, true] {
        assert_eq!(
            indexes(read(&client, ReadOptions { reverse, ..matching(Query::category("order")) }).await),
            [1]
        );
    }
    let error = client.stream("chat:1").load().await.unwrap_err();
    assert!(error.reason == Reason::Invalid && error.to_string().contains("rule"), "{error:?}");
    assert_eq!(indexes(read(&client, matching(Query::types(["paid"]))).await), [1]);
    let by_type = || matching(Query::types(["paid", "said"]));
    assert_eq!(client.read(1, by_type()).try_next().await.unwrap_err().reason, Reason::Compacted);
    assert_eq!(indexes(read(&client, ReadOptions { retained_only: true, ..by_type() }).await), [1]);
    let mut orders = client.stream("order:1").subscribe(Start::First).await.unwrap();
    assert_eq!(tokio::time::timeout(TIMEOUT, orders.recv()).await.unwrap().unwrap().unwrap().index, 1);
    client.stream("order:2").append("new", 0).await.unwrap();

    // A reader without a start never skips what a stream has kept.
    for options in [ReadOptions::default(), by_type()] {
        assert_eq!(client.read(None, options).try_next().await.unwrap().unwrap().index, 1);
    }
    client.consumers().register("new").await.unwrap();
    let mut consumed = client.subscribe(Start::Consumer("new".into())).await.unwrap();
    assert_eq!(consumed.recv().await.unwrap().unwrap().index, 1);
    let first = async |query| {
        client
            .subscribe_with(Start::First, SubscribeOptions { query, ..Default::default() })
            .await?
            .recv()
            .await
            .map(Option::unwrap)
    };
    assert_eq!(first(None).await.unwrap().index, 1);
    assert_eq!(first(by_type().query).await.unwrap().index, 1);
    let error: RequestError = first(Some(Query::category("chat"))).await.unwrap_err();
    assert_eq!((error.reason, error.first_index), (Reason::Compacted, None));
}
