//! A watch, a projection, a snapshot or a paged read that is out of date learns of it.

use super::*;
use crate::read_model::MemoryModel;
use synod_client::{Aggregate, LoadOptions, RowChange, Snapshot, TableEvent};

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
