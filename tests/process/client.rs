//! The Rust SDK against real members.

use crate::common::long_timeout;
use crate::common::{Cluster, until};
use bytes::Bytes;
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt};
use rustix::process::Signal;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use synod_client::{
    AppendOptions, Client, Consistency, ReadOptions, Reason, Resource, Start, Subscription, Until,
};

/// Appends `count` entries in parallel, and returns their indexes in the order in which the
/// futures were first polled.
async fn append_concurrently(client: &Client, count: usize) -> Vec<u64> {
    let polled = AtomicUsize::new(0);
    let one = |n: usize| {
        let polled = &polled;
        async move {
            let place = polled.fetch_add(1, Ordering::Relaxed);
            let appended =
                client.append_with(vec![Bytes::from(n.to_string())], long_timeout()).await.unwrap();
            (place, appended.first_index)
        }
    };
    let mut indexes = join_all((0..count).map(one)).await;
    indexes.sort_unstable();
    indexes.into_iter().map(|(_, index)| index).collect()
}

/// Regression: a request awaited twice before it took its place, so that later requests overtook it.
#[tokio::test(flavor = "multi_thread")]
async fn appends_keep_submission_order() {
    let cluster = Cluster::start_formed(1).await;
    let client = cluster.members[0].client();
    for count in [300, 10_000] {
        let indexes = append_concurrently(&client, count).await;
        let inversions = indexes.windows(2).filter(|pair| pair[0] > pair[1]).count();
        assert_eq!((inversions, indexes.len()), (0, count));
    }
}

/// Regression: four unread streams used up the window of the only connection, and appends waited forever.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn appends_do_not_wait_for_readers() {
    let cluster = Cluster::start_formed(1).await;
    let client = cluster.members[0].client();
    for _ in 0..12 {
        client.append_many(vec![Bytes::from(vec![b'x'; 1 << 10]); 1_000]).await.unwrap();
    }
    let mut unread: Vec<Subscription> = Vec::new();
    for _ in 0..16 {
        let mut subscription = client.subscribe(1).await.unwrap();
        assert_eq!(subscription.next().await.unwrap().unwrap().index, 1);
        unread.push(subscription);
    }
    // Appends and other requests still work.
    let appended = client.append("after").await.unwrap();
    assert_eq!(client.tail(Consistency::Linearizable).await.unwrap(), appended.first_index);
    for mut subscription in unread {
        let rest = subscription.by_ref().take(usize::try_from(appended.first_index).unwrap() - 1);
        assert_eq!(rest.try_collect::<Vec<_>>().await.unwrap().last().unwrap().index, appended.first_index);
    }
}

/// Regression: a timeout beyond the range of the clock caused a panic.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn any_timeout_is_accepted() {
    let cluster = Cluster::start_formed(1).await;
    let client = cluster.members[0].client().timeout(Duration::MAX);
    let options = AppendOptions { timeout: Some(Duration::MAX), ..AppendOptions::default() };
    client.append_with(vec!["entry".into()], options).await.unwrap();
    assert_eq!(client.tail(Consistency::StaleBounded(Duration::MAX)).await.unwrap(), 1);
    client.consumers().timeout(Duration::MAX).register("one").await.unwrap();
    client.checkpoints().timeout(Duration::MAX).save(1, std::io::Cursor::new(b"state")).await.unwrap();
}

/// Regression: calls waited without a limit for a member that hangs.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn requests_to_a_paused_member_time_out() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    let client = member.client();
    client.append("entry").await.unwrap();
    let client = client.timeout(Duration::from_millis(500));
    member.pause();
    for consistency in [Consistency::Linearizable, Consistency::Sequential] {
        assert!(client.tail(consistency).await.is_err());
        let read = client.read(1, ReadOptions { consistency, ..ReadOptions::default() });
        assert!(read.try_collect::<Vec<_>>().await.is_err());
    }
    assert!(client.status().await.is_err());
    assert!(client.consumers().list(Consistency::Linearizable).await.is_err());
    member.signal(Signal::CONT);
    until("it answers again", || async { client.status().await.map_err(|error| error.reason) }).await;
}

/// A stream does not need the client that created it.
async fn open_subscription(client: Client) -> Subscription {
    client.subscribe_until(Start::First, Until::Index(3)).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn subscriptions_honor_start_and_end() {
    let cluster = Cluster::start_formed(1).await;
    let client = cluster.members[0].client();
    for n in 1..=5 {
        client.append(format!("{n}")).await.unwrap();
    }
    async fn indexes(subscription: Subscription) -> Vec<u64> {
        subscription.map_ok(|entry| entry.index).try_collect().await.unwrap()
    }
    assert_eq!(indexes(open_subscription(cluster.members[0].client()).await).await, [1, 2, 3]);
    assert_eq!(indexes(client.subscribe_until(2, Until::Tail).await.unwrap()).await, [2, 3, 4, 5]);
    let consumers = client.consumers();
    consumers.register_at("reader", 3).await.unwrap();
    assert_eq!(
        indexes(client.subscribe_until(Start::Consumer("reader".to_owned()), Until::Tail).await.unwrap())
            .await,
        [4, 5]
    );
    let unknown = client.subscribe(Start::Consumer("nobody".to_owned())).await.unwrap_err();
    assert_eq!(unknown.kind(), Reason::NotFound.of(Resource::Consumer));
    assert_eq!(indexes(client.subscribe_until(Start::Now, Until::Tail).await.unwrap()).await, [0_u64; 0]);
    let mut live = client.subscribe(Start::Now).await.unwrap();
    client.append("live").await.unwrap();
    assert_eq!(live.recv().await.unwrap().unwrap().index, 6);
}

/// docs: reference/reliability.md, faults 38 and 42: a subscription that starts beyond the tail waits, also across a crash of the
/// only member, which loses nothing.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_subscription_beyond_the_tail_waits_across_a_crash() {
    let mut cluster = Cluster::start_formed(1).await;
    let client = cluster.members[0].client();
    let future = tokio::spawn(
        client.subscribe(4).await.unwrap().take(2).map_ok(|entry| entry.payload).try_collect::<Vec<_>>(),
    );
    for index in 1..=5 {
        assert_eq!(client.append(index.to_string()).await.unwrap().first_index, index);
        if index == 2 {
            cluster.members[0].kill();
            cluster.members[0].start();
            cluster.members[0].ready().await;
        }
    }
    assert_eq!(future.await.unwrap().unwrap(), ["4", "5"]);
}

/// A start by time must not be resolved again after a reconnect: by then, entries after it may have been trimmed.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_subscription_from_a_time_does_not_skip_trimmed_entries() {
    let mut cluster = Cluster::start_formed(1).await;
    let client = cluster.members[0].client();
    let mut subscription = client.subscribe(Start::Time(std::time::SystemTime::now())).await.unwrap();
    cluster.members[0].kill();
    cluster.members[0].start();
    cluster.members[0].ready().await;
    assert!(cluster.members[0].admin(&["settings", "--retain-entries", "1"]).status.success());
    until("the log is trimmed", || async {
        client.append("entry").await.unwrap();
        let bounds = client.bounds(Consistency::Linearizable).await.unwrap();
        if bounds.first_index > 1 { Ok(()) } else { Err(bounds) }
    })
    .await;
    assert_eq!(subscription.recv().await.unwrap_err().reason, Reason::Compacted);
}
