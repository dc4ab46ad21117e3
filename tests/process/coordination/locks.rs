//! Locks.

use super::*;
use futures::TryStreamExt;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn waiters_at_any_member_are_served_in_order() {
    let cluster = Cluster::start_formed(3).await;
    let client = connect(&cluster.members[0]);
    let lock = client.lock("leader");
    let mut holders = lock.watch().map_ok(|state| state.holder);
    assert_eq!(next(&mut holders).await, None);
    for ttl in [Duration::ZERO, Duration::from_millis(999), Duration::MAX] {
        assert_invalid(lock.acquire(LockOptions { ttl: Some(ttl), ..lasting("") }).await, "`ttl`");
    }
    assert_invalid(lock.acquire(LockOptions { value: vec![0; 1_025].into(), ttl: None }).await, "`value`");
    let mut guard = lock.acquire(lasting("first")).await.unwrap();
    assert_eq!((next(&mut holders).await.unwrap().token, guard.token()), (1, 1));
    for wait in [0, 50].map(Duration::from_millis) {
        assert!(lock.try_acquire(lasting("late"), wait).await.unwrap().is_none());
    }
    let mut waiters = Vec::new();
    for (member, value) in [(2, "a"), (1, "gone"), (0, "b"), (1, "c")] {
        let own = connect(&cluster.members[member]).lock("leader");
        waiters.push((value, tokio::spawn(async move { own.acquire(lasting(value)).await.unwrap() })));
        await_waiters(&lock, waiters.len() as u32).await;
    }
    waiters.remove(1).1.abort();
    await_waiters(&lock, 3).await;
    let next_id = lock.get(Linearizable).await.unwrap().unwrap().waiter_ids.remove(0);
    guard.set_value("changed").await.unwrap();
    let changed = next(&mut holders).await.unwrap();
    assert_eq!((changed.token, changed.value), (1, "changed".into()));
    assert_invalid(guard.set_value(vec![0; 1_025]).await, "`value`");
    for (value, waiter) in waiters {
        let former = guard.token();
        assert!(guard.release().await.unwrap());
        let successor = next(&mut holders).await.unwrap();
        assert_eq!(successor.value, value);
        assert_eq!(successor.holder == next_id, value == "a");
        guard = waiter.await.unwrap();
        assert_eq!(
            rejection(append_under(&client, "leader", former).await),
            Reason::LeaseLost.of(Resource::Lock)
        );
        append_under(&client, "leader", guard.token()).await.unwrap();
    }
    assert_eq!(client.locks(Linearizable).await.unwrap().len(), 1);
    assert_eq!(cluster.members[0].metric("synod_locks_held"), 1);
    drop(guard);
    assert_eq!(next(&mut holders).await, None);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn holder_is_notified_before_the_lock_passes_on() {
    let cluster = Cluster::start_formed(3).await;
    let (leader, ttl) = (cluster.leader().await, Duration::from_secs(4));
    let [own, other] = [leader, (leader + 1) % 3].map(|member| connect(&cluster.members[member]).lock("job"));
    let guard = own.acquire(LockOptions { ttl: Some(ttl), ..lasting("") }).await.unwrap();
    assert!(other.try_acquire(lasting(""), 2 * ttl).await.unwrap().is_none() && guard.is_held());
    cluster.members[leader].pause();
    let successor = other.try_acquire(lasting(""), TIMEOUT).await.unwrap().unwrap();
    assert!(!guard.is_held() && successor.token() > guard.token());
    tokio::time::timeout(TIMEOUT, guard.lost()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn holder_resumes_after_an_outage() {
    let cluster = Cluster::start_formed(3).await;
    let leader = cluster.leader().await;
    let others = [1, 2].map(|offset| &cluster.members[(leader + offset) % 3]);
    let lock = connect(&cluster.members[leader]).lock("search/a");
    let mut guard =
        lock.acquire(LockOptions { ttl: Some(Duration::from_secs(8)), ..lasting("") }).await.unwrap();
    others.iter().for_each(|member| member.pause());
    tokio::time::timeout(TIMEOUT, guard.lost()).await.unwrap();
    others.iter().for_each(|member| member.signal(rustix::process::Signal::CONT));
    assert!(guard.resume().await.unwrap() && guard.is_held());
    assert_eq!(lock.get(Linearizable).await.unwrap().unwrap().token, guard.token());

    assert!(lock.force_release(guard.token()).await.unwrap());
    tokio::time::timeout(TIMEOUT, guard.lost()).await.unwrap();
    assert!(!guard.resume().await.unwrap() && !guard.is_held());
}
