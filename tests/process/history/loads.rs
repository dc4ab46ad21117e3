//! Loads that share a request, across files, slots on the disk and entries in memory.

use super::{administer, seal, start};
use crate::read_stream::read_batch;
use crate::streams::connect;
use futures::future::join_all;
use synod_client::wire::channel;
use synod_client::{AppendOptions, Client, NewEntry};
use synod_proto::v1::ReadRequest;
use synod_proto::v1::log_client::LogClient;

const STREAMS: usize = 40;

/// The indexes and payloads of each stream.
struct Model(Vec<Vec<(u64, Vec<u8>)>>);

impl Model {
    async fn append_to_each(&mut self, client: &Client, bytes: usize) {
        let payload = |stream: usize| vec![stream as u8; bytes];
        let entries = (0..STREAMS).map(|stream| NewEntry::from(payload(stream)).tag(format!("s:{stream}")));
        let first =
            client.append_entries(entries.collect(), AppendOptions::default()).await.unwrap().first_index;
        (0..STREAMS).for_each(|stream| self.0[stream].push((first + stream as u64, payload(stream))));
    }

    async fn check(&self, client: &Client, stream: usize) {
        let (entries, version) = client.stream(format!("s:{stream}")).load().await.unwrap();
        let found = Vec::from_iter(entries.iter().map(|entry| (entry.index, entry.payload.to_vec())));
        assert!(found == self.0[stream], "stream {stream}");
        assert_eq!(version, found.last().map_or(0, |(index, _)| *index));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn batched_loads_return_whole_streams_from_every_tier() {
    let mut cluster = start(1, |_| {}).await;
    let (client, mut model) = (connect(&cluster.members[0]), Model(vec![Vec::new(); STREAMS]));
    for _ in 0..4 {
        model.append_to_each(&client, 150).await;
    }
    seal(&cluster).await;
    administer(&cluster, &["admin", "settings", "--seal-bytes=67108864"]).await;
    client.stream("s:3").delete(None).await.unwrap();
    model.0[3].clear();
    // More than one batch can return.
    for bytes in [10, 20_000, 10] {
        model.append_to_each(&client, bytes).await;
    }
    let member = &mut cluster.members[0];
    member.kill();
    member.start();
    model.append_to_each(&client, 10).await;
    model.check(&client, 7).await;
    join_all((0..2 * STREAMS).map(|stream| model.check(&client, stream % STREAMS))).await;

    let reads = (0..STREAMS).map(|stream| ReadRequest {
        stream: Some(format!("s:{stream}")),
        mode: synod_proto::v1::ReadMode::Events.into(),
        ..Default::default()
    });
    let mut log = LogClient::new(channel(&member.socket).unwrap());
    assert!(read_batch(&mut log, reads).await.iter().all(|page| page.next == 0), "a page was cut short");

    let reads = [("s:1", 1, 0), ("s:1", 3, 2), ("none", 1, 0), ("s:1", u64::MAX, 0), ("\n", 1, 0)].map(
        |(stream, from, limit)| ReadRequest {
            from,
            limit,
            stream: Some(stream.into()),
            mode: synod_proto::v1::ReadMode::Events.into(),
            ..Default::default()
        },
    );
    let pages = read_batch(&mut log, reads).await;
    let served = Vec::from_iter(
        pages.iter().map(|page| (page.entries.len(), page.next > page.last_index, page.next > 0)),
    );
    assert_eq!(
        served,
        [(8, true, true), (2, false, true), (0, true, true), (0, true, true), (0, false, false)]
    );
}
