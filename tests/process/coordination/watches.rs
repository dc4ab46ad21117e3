//! Watches of many locks, and watches at a member without a leader.

use super::*;
use futures::TryStreamExt;
use rustix::process::Signal;
use std::collections::BTreeMap;
use synod_client::{LockEvent, LockGuard, RowChange, Start, SubscribeOptions, TableEvent};
use synod_proto::v1::WatchLocksRequest;
use synod_proto::v1::locks_client::LocksClient;

async fn acquire_all(client: &Client, names: impl Iterator<Item = String>) -> Vec<LockGuard> {
    let options = LockOptions { value: vec![0; 1_024].into(), ..lasting("") };
    let acquire = async |name| client.lock(name).acquire(options.clone()).await;
    futures::stream::iter(names).map(|name: String| acquire(name)).buffered(100).try_collect().await.unwrap()
}

/// Follows a watch until its copy equals the log's holders. Each change must fit the copy. Returns the number of snapshots.
async fn converge(
    client: &Client,
    events: &mut (impl Stream<Item = Result<LockEvent, RequestError>> + Unpin),
    copy: &mut BTreeMap<String, u64>,
) -> usize {
    let held = client.locks_with_prefix("s/", Linearizable).await.unwrap();
    let (expected, mut snapshots) =
        (BTreeMap::from_iter(held.into_iter().map(|lock| (lock.name, lock.token))), 0);
    while *copy != expected {
        match next(events).await {
            LockEvent::Snapshot(held) => {
                *copy = held.into_iter().map(|lock| (lock.name, lock.token)).collect();
                snapshots += 1;
            }
            LockEvent::Acquired(lock) => assert_eq!(copy.insert(lock.name, lock.token), None),
            LockEvent::Ended(lock) => assert_eq!(copy.remove(&lock.name), Some(lock.token)),
            LockEvent::Stale => {}
        }
    }
    snapshots
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn prefix_watch_gets_short_lived_holders_and_expiries() {
    let cluster = Cluster::start_formed(1).await;
    let (client, victim) = (connect(&cluster.members[0]), connect(&cluster.members[0]));
    let _others = acquire_all(&client, ["s", "s0"].map(String::from).into_iter()).await;
    let mut events = client.watch_locks("s/");
    assert_eq!(next(&mut events).await, LockEvent::Snapshot(Vec::new()));
    for name in ["s/", "t/a", "s/a", "s/a"] {
        client.lock(name).acquire(lasting("")).await.unwrap().release().await.unwrap();
    }
    let brief = LockOptions { ttl: Some(Duration::from_secs(3)), ..lasting("") };
    let _unrenewed = victim.lock("s/b").acquire(brief).await.unwrap();
    victim.close().await;
    for name in ["s/", "s/a", "s/a", "s/b"] {
        let LockEvent::Acquired(holder) = next(&mut events).await else { panic!("{name} has not arrived") };
        assert_eq!(holder.name, name);
        let LockEvent::Ended(ended) = next(&mut events).await else { panic!("{name} has not ended") };
        // A renewal may have raised the TTL since the arrival.
        assert_eq!((ended.name, ended.token, ended.holder), (holder.name, holder.token, holder.holder));
    }
    assert_invalid(client.locks_with_prefix("\n", Linearizable).await, "`prefix`");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn prefix_watch_is_exact_while_its_pages_change_and_after_it_fell_behind() {
    let cluster = Cluster::start_formed(1).await;
    let (member, client) = (&cluster.members[0], connect(&cluster.members[0]));
    let names = |numbers: std::ops::Range<u32>| numbers.map(|number| format!("s/{number}"));
    let mut guards = acquire_all(&client, names(0..1_600)).await;
    let (mut events, mut copy) = (connect(member).watch_locks("s/").peekable(), BTreeMap::new());
    let release = futures::stream::iter(guards.drain(..300))
        .for_each_concurrent(4, |guard| async { assert!(guard.release().await.unwrap()) });
    tokio::join!(std::pin::Pin::new(&mut events).peek(), release);
    assert_eq!((converge(&client, &mut events, &mut copy).await, copy.len()), (1, 1_300));

    // The SDK may also get its snapshot by reconnecting, so a bare stream shows that the member restarts a watch by itself.
    let mut locks = LocksClient::new(synod_client::wire::channel(&member.socket).unwrap());
    let mut bare = locks.watch_locks(WatchLocksRequest { prefix: "s/".into() }).await.unwrap().into_inner();
    assert!(bare.message().await.unwrap().unwrap().restart);

    // More changes than the connection's buffers and the member's ring hold together.
    guards.extend(acquire_all(&client, names(2_000..10_000)).await);
    assert_eq!((converge(&client, &mut events, &mut copy).await, copy.len()), (1, 9_300));
    let restart = async { while !bare.message().await.unwrap().unwrap().restart {} };
    tokio::time::timeout(TIMEOUT, restart).await.unwrap();
    assert!(member.metric("synod_lock_watch_restarts_total") > 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn leader_without_a_quorum_ends_its_watches() {
    let cluster = Cluster::start_formed(3).await;
    let leader = cluster.leader().await;
    let client = connect(&cluster.members[leader]);
    let (mut rows, mut holder) = (client.table("t").watch(""), client.lock("l").watch());
    assert_eq!(next(&mut rows).await, TableEvent::Snapshot(Vec::new()));
    assert!(!next(&mut holder).await.is_stale);
    let options =
        SubscribeOptions { give_up_after: Some(Duration::from_millis(200)), ..SubscribeOptions::default() };
    let mut plain = client.subscribe_with(Start::Now, options.clone()).await.unwrap();
    let mut strict = client
        .subscribe_with(Start::Now, SubscribeOptions { require_leader: true, ..options })
        .await
        .unwrap();

    let others = [1, 2].map(|offset| &cluster.members[(leader + offset) % 3]);
    others.iter().for_each(|member| member.pause());
    assert_eq!(next(&mut rows).await, TableEvent::Stale);
    assert!(next(&mut holder).await.is_stale);
    assert_eq!(
        tokio::time::timeout(TIMEOUT, strict.recv()).await.unwrap().unwrap_err().reason,
        Reason::NoLeader
    );
    assert!(cluster.members[leader].metric("synod_watches_cut_off_total") >= 3);

    others.iter().for_each(|member| member.signal(Signal::CONT));
    let version = client.table("t").put("k", "v", None).await.unwrap();
    assert_eq!(next(&mut rows).await, TableEvent::Resumed);
    let TableEvent::Changes(changes) = next(&mut rows).await else { panic!("no changes") };
    assert!(matches!(&changes[..], [RowChange::Put(row)] if row.version == version));
    assert!(!next(&mut holder).await.is_stale);
    assert_eq!(next(&mut plain).await.index, version);
}
