//! `synod dev advance-time`, through the test cluster of the Rust SDK.

use crate::synod_binary;
use std::time::{Duration, SystemTime};
use synod_client::testing::{Cluster, ClusterOptions};
use synod_client::{Client, Consistency, LockOptions, MemberState, NewEntry, Query, Queue, QueueOptions};

const HOUR: Duration = Duration::from_secs(3_600);

async fn claim(queue: &Queue) -> Vec<(u64, u32)> {
    let jobs = queue.claim(10, Duration::ZERO).await.expect("a claim");
    jobs.iter().map(|job| (job.entry.index, job.attempt)).collect()
}

async fn append_timer(log: &Client, delay: Duration) {
    log.stream("timers").append(NewEntry::new("").delay(delay), None).await.expect("a timer");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: sdk"]
async fn timers_leases_and_locks_follow_the_advanced_time() {
    let cluster = Cluster::start_with(synod_binary(), 3).await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let log = cluster.client((leader + 1) % 3).unwrap();
    let queue = log.queue("timers");
    let options = QueueOptions { lease: Some(HOUR / 6), ..QueueOptions::default() };
    queue.create_with(Query::tags(["timers"]), options).await.unwrap();
    let _held = log.lock("leader").acquire(LockOptions::default()).await.unwrap();
    append_timer(&log, 3 * HOUR).await;
    cluster.advance_time(2 * HOUR).await.unwrap();
    assert_eq!(claim(&queue).await, []);
    assert!(log.lock("leader").get(Consistency::Linearizable).await.unwrap().is_none());
    cluster.advance_time(HOUR).await.unwrap();
    assert_eq!(claim(&queue).await, [(1, 1)]);

    // One advance ends the lease, and the next the backoff. The session has expired, too.
    cluster.kill(leader).await.unwrap();
    cluster.advance_time(HOUR).await.unwrap();
    cluster.advance_time(HOUR).await.unwrap();
    append_timer(&log, HOUR).await;
    assert_eq!(claim(&queue).await, [(1, 2)]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: sdk"]
async fn advanced_time_outlasts_a_restart_and_a_rejected_advance_changes_nothing() {
    let cluster = Cluster::start_with(synod_binary(), 1).await.unwrap();
    cluster.advance_time(2 * HOUR).await.unwrap();
    assert!(cluster.advance_time(500_000 * HOUR).await.unwrap_err().to_string().contains("50 years"));
    cluster.pause(0).await.unwrap();
    assert!(cluster.advance_time(HOUR).await.unwrap_err().to_string().contains("resume"));
    cluster.backup().await.unwrap();
    let (log, now) = (cluster.client(0).unwrap(), SystemTime::now());
    append_timer(&log, HOUR).await;
    let (entries, _) = log.stream("timers").load().await.unwrap();
    let hours = |time: Option<SystemTime>| time.unwrap().duration_since(now).unwrap().as_secs() / 3_600;
    assert_eq!((hours(entries[0].time), hours(entries[0].due_time)), (2, 3));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: sdk"]
async fn entries_age_with_the_advanced_time() {
    let retention = Some("rules: [{category: cart, maxAge: 1d}, {category: order, maxAge: 30d}]".to_owned());
    let options = ClusterOptions { retention, program: synod_binary().into(), ..ClusterOptions::default() };
    let cluster = options.start().await.unwrap();
    let log = cluster.client(0).unwrap();
    for stream in ["cart:1", "order:1"] {
        log.stream(stream).append("", 0).await.unwrap();
    }
    cluster.advance_time(48 * HOUR).await.unwrap();
    let expired = async {
        while !log.stream("cart:1").load().await.unwrap().0.is_empty() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), expired).await.expect("the cart expires");
    assert_eq!(log.stream("order:1").load().await.unwrap().0.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: sdk"]
async fn removed_member_delays_neither_the_time_nor_a_backup() {
    let cluster = Cluster::start_with(synod_binary(), 3).await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let follower = cluster.client((leader + 1) % 3).unwrap();
    let mut remove = std::process::Command::new(synod_binary());
    remove.args([
        "admin",
        "remove",
        "--member",
        &format!("{:016x}", follower.status().await.unwrap().member),
    ]);
    remove.arg("--data-dir").arg(cluster.directory().join(format!("dev-{leader}")));
    assert!(remove.status().unwrap().success());
    while follower.status().await.unwrap().state != MemberState::Removed {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    cluster.advance_time(HOUR).await.unwrap();
    cluster.backup().await.unwrap();
}
