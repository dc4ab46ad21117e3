//! The stream cache and the tokens of remembered states. The simulator checks their decisions, and this how a member uses them.

use super::groups::{append_group, at_version, connect, event, summary};
use crate::common::Cluster;
use crate::read_stream::read_batch;
use synod_proto::v1::log_client::LogClient;
use synod_proto::v1::*;
use tonic::transport::Channel;

/// Loads a stream alone and in a batch, and compares both with a read that never uses the cache.
async fn load(log: &mut LogClient<Channel>, tag: &str) -> ReadResponse {
    let request = ReadRequest { stream: Some(tag.into()), ..ReadRequest::default() };
    let alone = log.read(request.clone()).await.unwrap().into_inner();
    let batch = read_batch(log, [request.clone()]).await;
    let uncached = log.read(ReadRequest { retained_only: true, ..request }).await.unwrap().into_inner();
    assert_eq!((&alone.entries, &batch[0].entries), (&uncached.entries, &uncached.entries));
    assert_eq!(alone.cacheable, batch[0].cacheable);
    alone
}

pub(super) fn tombstone(tag: &str, kind: Tombstone) -> AppendRequest {
    let entry = NewEntry { tags: vec![tag.into()], tombstone: kind.into(), ..NewEntry::default() };
    AppendRequest { entries: vec![entry], ..AppendRequest::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_is_read_from_the_log_once() {
    let cluster = Cluster::start_formed(1).await;
    let mut log = connect(&cluster.members[0]).await;
    for version in 0..20 {
        log.append(at_version("a:1", version)).await.unwrap();
        assert_eq!(load(&mut log, "a:1").await.entries.len() as u64, version + 1);
    }
    assert_eq!(cluster.members[0].metric("synod_stream_cache_misses_total"), 1);
    let stale = append_group(&mut log, [0, 19].map(|version| at_version("a:1", version)).into()).await;
    assert_eq!(Vec::from_iter(stale.iter().map(summary)), [Err(Reason::ConditionFailed.into()); 2]);
    log.append(tombstone("a:1", Tombstone::Delete)).await.unwrap();
    assert_eq!(load(&mut log, "a:1").await.entries, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn redaction_reaches_cached_and_remembered_states() {
    let cluster = Cluster::start_formed(1).await;
    let mut log = connect(&cluster.members[0]).await;
    log.append(event(&["order:1", "user:1"])).await.unwrap();
    let position = load(&mut log, "order:1").await.position;
    let decide = |version| {
        let mut request = at_version("order:1", version);
        request.conditions[0].position.clone_from(&position);
        vec![request]
    };
    assert!(summary(&append_group(&mut log, decide(1)).await[0]).is_ok());
    assert_eq!(load(&mut log, "order:1").await.entries.len(), 2);

    log.append(tombstone("user:1", Tombstone::Erase)).await.unwrap();
    assert_eq!(summary(&append_group(&mut log, decide(2)).await[0]), Err(Reason::ConditionFailed.into()));
    let first = load(&mut log, "order:1").await.entries.remove(0);
    assert!(first.redacted && first.payload.is_empty() && first.tags == ["order:1"], "{first:?}");
}

/// Follows a load to its end. Returns the indexes of its entries, the number of its pages, and the last one.
async fn follow(log: &mut LogClient<Channel>, mut page: ReadResponse) -> (Vec<u64>, u64, ReadResponse) {
    let (mut indexes, mut pages) = (Vec::new(), 1);
    loop {
        indexes.extend(page.entries.iter().map(|entry| entry.index));
        if !page.more {
            return (indexes, pages, page);
        }
        page = read_long(log, &page.position).await.unwrap();
        pages += 1;
    }
}

async fn read_long(log: &mut LogClient<Channel>, position: &str) -> Result<ReadResponse, tonic::Status> {
    let request =
        ReadRequest { stream: Some("long:1".into()), position: position.into(), ..ReadRequest::default() };
    Ok(log.read(request).await?.into_inner())
}

async fn append_long(log: &mut LogClient<Channel>, count: usize) {
    let entry = NewEntry { tags: vec!["long:1".into()], payload: vec![0; 150].into(), ..NewEntry::default() };
    log.append(AppendRequest { entries: vec![entry; count], ..AppendRequest::default() }).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn recreated_stream_is_loaded_without_its_deleted_entries() {
    let cluster = Cluster::start_formed(1).await;
    let mut log = connect(&cluster.members[0]).await;
    let request = ReadRequest { stream: Some("long:1".into()), ..ReadRequest::default() };
    append_long(&mut log, 3_000).await;
    let before = log.read(request.clone()).await.unwrap().into_inner();
    log.append(tombstone("long:1", Tombstone::Delete)).await.unwrap();
    let empty = log.read(request.clone()).await.unwrap().into_inner();
    assert!(empty.entries.is_empty() && !empty.more && empty.through == 3_001, "{empty:?}");

    append_long(&mut log, 100).await;
    let first = log.read(request).await.unwrap().into_inner();
    assert!(!first.more, "the load takes one page");
    assert_eq!(follow(&mut log, first).await.0, Vec::from_iter(3_002..=3_101));
    // A load that began before the deletion still shows the stream as it was then.
    assert_eq!(follow(&mut log, before).await.0, Vec::from_iter(1..=3_000));
}

#[tokio::test(flavor = "multi_thread")]
async fn long_stream_is_read_from_the_log_once() {
    let cluster = Cluster::start_formed(1).await;
    let mut log = connect(&cluster.members[0]).await;
    let hits = || cluster.members[0].metric("synod_stream_cache_hits_total");
    let request = ReadRequest { stream: Some("long:1".into()), ..ReadRequest::default() };
    append_long(&mut log, 3_000).await;
    let first = read_batch(&mut log, [request.clone()]).await.remove(0);
    let (cold, pages, _) = follow(&mut log, first).await;
    assert!(cold == Vec::from_iter(1..=3_000) && pages >= 3 && hits() == 0);

    // All pages show the stream as it was at the first.
    let first = read_batch(&mut log, [request]).await.remove(0);
    append_long(&mut log, 2_000).await;
    let (warm, pages, end) = follow(&mut log, first).await;
    assert_eq!((warm, end.through, end.cacheable, hits()), (cold, 3_000, true, pages));

    let first = read_long(&mut log, &end.position).await.unwrap();
    let (later, later_pages, end) = follow(&mut log, first).await;
    assert_eq!((later, end.cacheable, hits()), (Vec::from_iter(3_001..=5_000), true, pages + later_pages));
    let mut decided = at_version("long:1", 5_000);
    decided.conditions[0].position = end.position;
    log.append(decided).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn cache_does_not_continue_a_copy_that_an_erasure_has_changed() {
    let cluster = Cluster::start_formed(1).await;
    let mut log = connect(&cluster.members[0]).await;
    append_long(&mut log, 1_500).await;
    log.append(event(&["long:1", "user:1"])).await.unwrap();
    let mut positions = Vec::new();
    for _ in ["from the log", "from the cache"] {
        let first = read_long(&mut log, "").await.unwrap();
        let (_, _, end) = follow(&mut log, first).await;
        assert!(end.cacheable, "a stream has a token although only its last page is shared");
        positions.push(end.position);
    }
    log.append(tombstone("user:1", Tombstone::Erase)).await.unwrap();
    let first = read_long(&mut log, "").await.unwrap();
    follow(&mut log, first).await;
    for position in positions {
        let status = read_long(&mut log, &position).await.unwrap_err();
        assert!(status.message().contains("deleted or redacted"), "{status:?}");
    }
}
