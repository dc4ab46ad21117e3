//! A watch, a projection, a snapshot or a paged read that is out of date learns of it.

use super::*;
use crate::read_model::MemoryModel;
use std::collections::BTreeMap;
use synod_client::{
    Aggregate, Batch, LoadOptions, ProjectOptions, ReadModel, RequestError, RowChange, Snapshot, TableEvent,
    Tombstone,
};

#[derive(Clone, Debug, Default)]
struct Text(String);

impl Aggregate for Text {
    fn evolve(&mut self, entry: &Entry) {
        self.0 += entry.text().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn watch_loses_a_row_however_it_expires() {
    let log = Log::start(
        "rules: [{category: aged, maxAge: 1h}, {category: idle, maxIdle: 1h}, {types: [brief], maxAge: 1h}]",
    )
    .await;
    for (name, event_type) in [("aged", "put"), ("idle", "put"), ("unruled", "brief")] {
        let table = log.client.table(name);
        log.append(event_type, &[&format!("{name}:key")]).await;
        let mut watch = std::pin::pin!(table.watch(""));
        assert!(matches!(watch.try_next().await, Ok(Some(TableEvent::Snapshot(rows))) if rows.len() == 1));
        log.age_until("the row has expired", async || table.get("key").await.unwrap().is_none()).await;
        match tokio::time::timeout(TIMEOUT, watch.try_next()).await.unwrap().unwrap().unwrap() {
            TableEvent::Snapshot(rows) => assert!(rows.is_empty()),
            TableEvent::Changes(changes) => assert!(matches!(changes[..], [RowChange::Delete { .. }])),
            event => panic!("{event:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn projection_is_redacted_and_rebuilt_only_if_it_has_missed_a_tombstone() {
    let log = Log::start("").await;
    log.append("address", &["order:4", "user:17"]).await;
    let mut models =
        [Query::category("order"), Query::types(["address"])].map(|query| (MemoryModel::default(), query));
    for (model, query) in &mut models {
        model.catch_up(&log.client, query.clone()).await.unwrap();
    }
    log.client.stream("user:17").erase(None).await.unwrap();
    // The purge drops the tombstone, which only the reader of a type gets.
    for resets in [[0, 0], [0, 1]] {
        for ((mut model, query), resets) in models.clone().into_iter().zip(resets) {
            model.catch_up(&log.client, query.clone()).await.unwrap();
            assert_eq!((model.entries[&1].redacted, model.resets), (true, resets), "{query:?}");
        }
        log.purge().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn cached_state_does_not_outlast_a_redaction_or_a_deletion() {
    let log = Log::start("").await;
    let start = log.append("address", &["order:4", "user:17"]).await + 1;
    let mut snapshots = Vec::new();
    for stream in ["order:4", "user:17"].map(|tag| log.client.stream(tag)) {
        snapshots.push((stream.fold::<Text>(None).await.unwrap(), stream));
    }
    log.client.stream("user:17").erase(None).await.unwrap();
    for _ in 0..2 {
        for (snapshot, stream) in &snapshots {
            assert_eq!(stream.fold(Some(snapshot.clone())).await.unwrap().state.0, "");
            let error = stream.load_with(LoadOptions { start, ..LoadOptions::default() }).await.unwrap_err();
            assert_eq!(error.reason, Reason::Compacted);
        }
        log.purge().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn snapshot_keeps_expired_entries_until_its_stream_ends() {
    let log = Log::start("rules: [{category: account, maxAge: 10h}]").await;
    let account = log.client.stream("account:1");
    log.append("old", &["account:1"]).await;
    let snapshot: Snapshot<Text> = account.fold(None).await.unwrap();
    log.advance(6 * HOUR).await;
    log.append("new", &["account:1"]).await;
    log.advance(6 * HOUR).await;
    until("the old entry has expired", || async {
        (log.load("account:1").await == [2]).then_some(()).ok_or(())
    })
    .await;
    let snapshot = account.fold(Some(snapshot)).await.unwrap();
    assert_eq!(snapshot.state.0, "oldnew");

    log.age_until("the stream has ended", async || log.load("account:1").await.is_empty()).await;
    account.append("again", 0).await.unwrap();
    for _ in 0..2 {
        assert_eq!(account.fold(Some(snapshot.clone())).await.unwrap_err().reason, Reason::Compacted);
        log.purge().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn read_of_a_state_never_ends_early_because_of_a_deletion() {
    let log = Log::start("").await;
    for (reverse, is_purged) in [(false, false), (false, true), (true, false), (true, true)] {
        // A new stream, so that its first page has only 1,024 of these entries.
        let stream = log.client.stream(format!("long:{reverse}-{is_purged}"));
        stream.append_with(vec![NewEntry::new("x"); 1_500], 0, AppendOptions::default()).await.unwrap();
        let mut entries = stream.read(None, ReadOptions { state: true, reverse, ..ReadOptions::default() });
        entries.try_next().await.unwrap();
        stream.delete(None).await.unwrap();
        if is_purged {
            log.purge().await;
        }
        let rest = entries.try_collect::<Vec<_>>().await.map(|rest| rest.len());
        assert_eq!(
            rest.map_err(|error| error.reason),
            if is_purged { Err(Reason::Compacted) } else { Ok(1_499) }
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn projection_is_rebuilt_only_if_another_release_has_passed_its_entries() {
    let (log, mut model) = (Log::start("").await, MemoryModel::default());
    let (old, new) = (Query::types(["placed"]), Query::types(["placed", "refunded"]));
    // A release, a rollback without a refund, and one with a refund.
    for (event_type, query, resets) in [
        ("placed", &old, 0),
        ("refunded", &new, 0),
        ("placed", &old, 0),
        ("placed", &new, 0),
        ("refunded", &old, 0),
        ("placed", &new, 1),
    ] {
        log.append(event_type, &[]).await;
        model.catch_up(&log.client, query.clone()).await.unwrap();
        assert_eq!(model.resets, resets);
    }
    assert_eq!(Vec::from_iter(model.entries.into_keys()), [1, 2, 3, 4, 5, 6]);
}

/// Its first batch returns only when a second process has had the lock.
struct HungModel {
    log: Client,
    shared: MemoryModel,
}

fn as_report(handler_timeout: Option<Duration>) -> ProjectOptions {
    let consumer = Some("report".to_owned());
    ProjectOptions { consumer, until: Until::Tail, handler_timeout, ..ProjectOptions::default() }
}

impl ReadModel for HungModel {
    type Error = RequestError;

    async fn position(&mut self) -> Result<String, RequestError> {
        self.shared.position().await
    }

    async fn apply(&mut self, batch: Batch) -> Result<bool, RequestError> {
        if !batch.previous.is_empty() {
            return self.shared.apply(batch).await;
        }
        self.log.project(Query::all(), &mut self.shared, as_report(None)).await.map(|()| false)
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn projection_that_hangs_gives_up_its_lock() {
    let log = Log::start("").await;
    log.append("placed", &[]).await;
    let mut model = HungModel { log: log.client.clone(), shared: MemoryModel::default() };
    let projection =
        log.client.project(Query::all(), &mut model, as_report(Some(Duration::from_millis(100))));
    tokio::time::timeout(TIMEOUT, projection).await.unwrap().unwrap();
    assert_eq!(model.shared.entries.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn each_update_of_a_resumed_watch_is_a_state_that_existed() {
    let log = Log::start("rules: [{category: t, keepLast: 1}]").await;
    let table = log.client.table("t");
    let row = |number: u32, amount: &'static str| table.entry(&number.to_string(), amount);
    let after = table.put("0", "100", None).await.unwrap();
    // Several pages of transfers, of which only the last account is not deleted.
    for number in 0..400 {
        let close = NewEntry::tombstone(format!("t:{number}"), Tombstone::Delete);
        let padding = std::iter::repeat_n(table.entry("padding", "0"), 4);
        let transfers = [row(number, "40"), row(number + 1, "60"), close, row(number + 1, "100")];
        log.client
            .append_entries(padding.chain(transfers).collect(), AppendOptions::default())
            .await
            .unwrap();
    }
    let (mut updates, mut copy) = (table.watch_after("", after), BTreeMap::from([("0".to_owned(), 100)]));
    let mut position = String::new();
    while !copy.contains_key("400") {
        let update = tokio::time::timeout(TIMEOUT, updates.try_next()).await.unwrap().unwrap().unwrap();
        let TableEvent::Changes(changes) = update.event else { panic!("{update:?}") };
        for change in changes {
            match change {
                RowChange::Put(row) => {
                    copy.insert(row.key, str::from_utf8(&row.value).unwrap().parse().unwrap())
                }
                RowChange::Delete { key, .. } => copy.remove(&key),
            };
        }
        assert_eq!(copy.values().sum::<u32>(), 100, "at {}", update.through);
        position = update.position;
    }
    log.client.append_entries(vec![table.entry("new", "0")], AppendOptions::default()).await.unwrap();
    let update = table.watch_from("", &position).try_next().await.unwrap().unwrap();
    assert!(matches!(&update.event, TableEvent::Changes(changes) if changes.len() == 1), "{update:?}");
    // Once the tombstones are purged, it can only deliver all rows.
    log.purge().await;
    let update = table.watch_after("", after).try_next().await.unwrap().unwrap();
    assert!(matches!(update.event, TableEvent::Snapshot(rows) if rows.len() == 3));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn consumer_stops_at_the_redaction_of_an_entry_that_it_has_passed() {
    let log = Log::start("").await;
    let consume = async |query: Option<Query>, retained_only| {
        let options =
            SubscribeOptions { query, retained_only, until: Until::Tail, ..SubscribeOptions::default() };
        let entries = log.client.subscribe_with(Start::Consumer("search".into()), options).await?;
        entries.map_ok(|entry| entry.index).try_collect::<Vec<_>>().await
    };
    log.client.consumers().register("search").await.unwrap();
    log.append("address", &["order:4", "user:17"]).await;
    log.client.stream("user:17").erase(None).await.unwrap();
    log.purge().await;
    let orders = || Some(Query::category("order"));
    assert_eq!(consume(orders(), false).await.unwrap(), [1], "it gets the entry redacted in the first place");

    log.client.consumers().advance("search", 1).await.unwrap();
    let mut advised = 0_u64;
    for query in [None, orders(), Some(Query::types(["address"]))] {
        let error = consume(query, false).await.unwrap_err().to_string();
        assert!(error.contains("COMPACTED") && error.contains("indexes 1 to 1"), "{error}");
        let (_, advice) = error.split_once("advance the consumer to ").unwrap();
        advised = advice.split_once('.').unwrap().0.parse().unwrap();
    }
    assert!(consume(orders(), true).await.unwrap().is_empty());
    assert!(consume(Some(Query::category("cart")), false).await.unwrap().is_empty());
    log.client.consumers().advance("search", advised).await.unwrap();
    assert!(consume(orders(), false).await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn consumer_of_types_stops_at_the_erasure_of_a_stream_that_it_has_copied() {
    let log = Log::start("").await;
    let consume = async || {
        let query = Some(Query::types(["address"]));
        let options = SubscribeOptions { query, until: Until::Tail, ..SubscribeOptions::default() };
        let entries = log.client.subscribe_with(Start::Consumer("search".into()), options).await?;
        entries.map_ok(|entry| entry.index).try_collect::<Vec<_>>().await
    };
    log.client.consumers().register("search").await.unwrap();
    for (event_type, stream) in [("address", "user:1"), ("login", "user:2"), ("address", "user:3")] {
        log.append(event_type, &[stream]).await;
    }
    log.client.consumers().advance("search", 2).await.unwrap();
    for stream in ["user:2", "user:3"] {
        log.client.stream(stream).erase(None).await.unwrap();
    }
    log.append("address", &["user:4"]).await;
    assert_eq!(consume().await.unwrap(), [6], "it has got no entry of the erased streams");

    log.client.consumers().advance("search", 6).await.unwrap();
    log.client.stream("user:1").erase(None).await.unwrap();
    log.append("address", &["user:5"]).await;
    let error = consume().await.unwrap_err().to_string();
    assert!(error.contains("tombstone at index 7") && error.contains("advance the consumer to 7"), "{error}");
    log.client.consumers().advance("search", 7).await.unwrap();
    assert_eq!(consume().await.unwrap(), [8]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn export_that_has_missed_a_tombstone_fails() {
    let (log, export) = (Log::start("").await, "admin export --format parquet --to lake");
    log.append("added", &["cart:1"]).await;
    // A deletion from before the first export is no loss.
    log.purge().await;
    (0..2).for_each(|_| log.run(export));
    log.client.stream("cart:1").erase(None).await.unwrap();
    log.purge().await;
    assert!(stderr(&log.try_run(export)).contains("export into a new directory"));
    log.run(&format!("{export} --retained-only"));
    log.run(export);
}
