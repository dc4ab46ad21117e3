//! Reads that share a request, and subscribers that share encoded pages.

use crate::common::{Cluster, TIMEOUT, long_timeout};
use crate::read_stream::{ReadStream, batch_of};
use bytes::Bytes;
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt};
use synod_client::wire::channel;
use synod_client::{Client, Consistency, Entry, ReadOptions, Reason, Start, Until};
use synod_proto::v1::ReadRequest;
use synod_proto::v1::log_client::LogClient;

async fn read(client: &Client, from: u64, limit: u64, consistency: Consistency) -> Vec<Entry> {
    let options = ReadOptions { limit: Some(limit), consistency, ..ReadOptions::default() };
    client.read(from, options).try_collect().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn batched_read_at_a_follower_includes_the_append_before_it() {
    let cluster = Cluster::start_formed(3).await;
    let leader = cluster.leader().await;
    let follower = &cluster.members[(leader + 1) % 3];
    let (writer, reader) = (cluster.members[leader].client(), follower.client());
    let append_and_read = async |task: u64| {
        for round in 0..5 {
            let payload = Bytes::from(format!("{task} {round}"));
            let index = writer.append(payload.clone()).await.unwrap().first_index;
            let found = read(&reader, index, 1, Consistency::Linearizable).await;
            assert_eq!((found[0].index, &found[0].payload), (index, &payload));
        }
    };
    join_all((0..64).map(append_and_read)).await;
    let metrics = follower.metrics();
    assert!(metrics.contains(r#"method="Log.ReadStream (one batch)",reason="OK""#), "{metrics}");
}

#[tokio::test(flavor = "multi_thread")]
async fn batch_is_bounded_and_the_sdk_reads_the_rest_alone() {
    const ENTRIES: u64 = 30;
    let cluster = Cluster::start_formed(1).await;
    let client = cluster.members[0].client();
    // The first of them are evicted from memory.
    for number in 1..=ENTRIES {
        client.append_with(vec![vec![number as u8; 400_000].into()], long_timeout()).await.unwrap();
    }
    let mut log = LogClient::new(channel(&cluster.members[0].socket).unwrap());
    let mut stream = ReadStream::open(&mut log, None).await;
    let batch = |starts: &[u64]| {
        batch_of(starts.iter().map(|from| ReadRequest { from: *from, limit: 1, ..ReadRequest::default() }))
    };
    let pages = stream.exchange(batch(&[u64::MAX, 30, 1, 29, 28])).await.pages;
    let served: Vec<_> = pages.iter().map(|page| (page.entries.len(), page.next)).collect();
    assert_eq!(served, [(0, u64::MAX), (1, 31), (1, 2), (1, 30), (0, 0)]);
    for starts in [&[][..], &[1; 257]] {
        assert_eq!(stream.exchange(batch(starts)).await.failure.unwrap().reason(), Reason::Invalid);
    }
    let reads = (1..=ENTRIES + 1).map(|from| read(&client, from, 2, Consistency::Sequential));
    for (from, found) in (1..).zip(join_all(reads).await) {
        let found: Vec<_> = found.iter().map(|entry| (entry.index, u64::from(entry.payload[0]))).collect();
        assert_eq!(found, (from..=ENTRIES).take(2).map(|index| (index, index)).collect::<Vec<_>>());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn subscribers_with_different_ranges_get_exactly_their_entries() {
    const ENTRIES: u64 = 600;
    let cluster = Cluster::start_formed(1).await;
    let client = cluster.members[0].client();
    let subscribe = async |number: u64| {
        let (from, until) = (1 + number * 7, ENTRIES - number * 5);
        let entries = client.subscribe_until(Start::Index(from), Until::Index(until)).await.unwrap();
        let found: Vec<_> =
            entries.map(Result::unwrap).map(|entry| (entry.index, entry.payload)).collect().await;
        assert_eq!(
            found,
            (from..=until).map(|index| (index, Bytes::from(index.to_string()))).collect::<Vec<_>>()
        );
    };
    let append = async {
        for first in (1..=ENTRIES).step_by(12) {
            let entries = (first..first + 12).map(|index| index.to_string().into()).collect();
            client.append_with(entries, long_timeout()).await.unwrap();
        }
    };
    let live = futures::future::join(join_all((0..30).map(subscribe)), append);
    tokio::time::timeout(TIMEOUT, live).await.unwrap();
    // These find the pages of the others.
    tokio::time::timeout(TIMEOUT, join_all((30..45).map(subscribe))).await.unwrap();
}
