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
