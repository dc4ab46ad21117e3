//! Measures availability under bad conditions, for `make bench NAME=network`. Each test prints one row.
//!
//! The figures depend on the machine, so a test fails only if the work that it measures never completes.

use super::router::CLIENT_HOST;
use super::testbed::Testbed;
use super::workload::{BULK_ENTRIES_PER_SECOND, ENTRY_BYTES, Workload, entry};
use super::{CAUGHT_UP, lag};
use std::time::{Duration, Instant};
use synod_client::{Client, Consistency};
use tokio::time::{sleep, timeout};

/// Work that takes longer counts as never completed.
const NEVER: Duration = Duration::from_secs(60);
/// The default setting.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

fn report(work: &str, figure: Option<f64>, unit: &str) {
    match figure {
        Some(figure) => println!("\n| {work} | {figure:.2} {unit} |"),
        None => println!("\n| {work} | never |"),
    }
    assert!(figure.is_some(), "{work}: not within {NEVER:?}");
}

/// The duration of a request in multiples of `unit`, if it succeeds.
async fn measure<T, E>(unit: Duration, request: impl Future<Output = Result<T, E>>) -> Option<f64> {
    let began = Instant::now();
    timeout(NEVER, request).await.ok()?.ok()?;
    Some(began.elapsed().div_duration_f64(unit))
}

/// A client whose connection and session exist, so that a measurement does not include them.
async fn warm_client(testbed: &Testbed, member: usize) -> Client {
    let client = testbed.client(member);
    client.append("warm-up").await.unwrap();
    client
}

/// `None` if any sample is.
fn median(samples: Vec<Option<f64>>) -> Option<f64> {
    let mut samples: Vec<f64> = samples.into_iter().collect::<Option<_>>()?;
    samples.sort_by(f64::total_cmp);
    Some(samples[samples.len() / 2])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: network"]
async fn first_append_after_a_restart_on_slow_disks() {
    const SYNC_MS: u64 = 400;
    let mut testbed = Testbed::start(3).await;
    let [leader, follower, _] = testbed.roles().await;
    testbed.syncs.take(SYNC_MS);
    let client = warm_client(&testbed, follower).await;
    testbed.restart(leader);
    let syncs = measure(Duration::from_millis(SYNC_MS), client.append("first")).await;
    report("first append after a leader's restart, all syncs 400 ms", syncs, "sync times");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: network"]
async fn first_append_after_large_packets_vanish() {
    let mut testbed = Testbed::start(3).await;
    let [leader, follower, _] = testbed.roles().await;
    let (at_leader, at_follower) =
        (warm_client(&testbed, leader).await, warm_client(&testbed, follower).await);
    testbed.router.set_largest_packet(leader, 1_400);
    // The leader has work that it cannot replicate.
    tokio::spawn(async move { at_leader.append(entry(0, 0, ENTRY_BYTES)).await });
    let timeouts = measure(ELECTION_TIMEOUT, at_follower.append(entry(1, 0, ENTRY_BYTES))).await;
    report("first append after the leader's large packets vanish", timeouts, "election timeouts");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: network"]
async fn concurrent_reads_at_a_follower() {
    const READS: u32 = 50;
    let mut testbed = Testbed::start(3).await;
    let [_, follower, _] = testbed.roles().await;
    let client = warm_client(&testbed, follower).await;
    for round_trip in [80, 300].map(Duration::from_millis) {
        testbed.router.set_all_round_trips(round_trip);
        // Reads arrive at every phase of a round trip, whether or not the earlier ones have completed.
        let read = async |number: u32| {
            sleep(round_trip.mul_f64(0.37) * number).await;
            measure(round_trip, client.tail(Consistency::Linearizable)).await
        };
        let total: Option<f64> = futures::future::join_all((0..READS).map(read)).await.into_iter().sum();
        let mean = total.map(|total| total / f64::from(READS));
        report(&format!("concurrent reads at a follower, {round_trip:?} away"), mean, "round trips");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: network"]
async fn catch_up_of_a_distant_voter() {
    const LINK_BYTES_PER_SECOND: usize = 10_000_000;
    const APPENDED_BYTES_PER_SECOND: usize = 1_000_000;
    /// Long enough that TCP's slow start is a small part of the catch-up.
    const OUTAGE: Duration = Duration::from_secs(30);
    /// A member that never catches up has a rate too.
    const LONGEST_MEASUREMENT: Duration = Duration::from_secs(20);
    let mut testbed = Testbed::start(3).await;
    let [leader, _, distant] = testbed.roles().await;
    testbed.router.set_distance(distant, Duration::from_millis(80));
    testbed.router.set_rate(distant, LINK_BYTES_PER_SECOND);
    testbed.router.isolate(distant);
    let mut workload = Workload::start(&testbed, &[]);
    workload.add_bulk_writers(&testbed, leader, APPENDED_BYTES_PER_SECOND);
    sleep(OUTAGE).await;
    testbed.router.reconnect(distant);

    // The clock starts with the first entry: the backoff of a reconnection says nothing about the rate.
    let applied = async || testbed.cluster.members[distant].status().await.last_index;
    let check = async || Some(applied().await).filter(|index| *index > 0).ok_or("it has no entry");
    let first = testbed.wait_for("the catch-up begins", check).await;
    let began = Instant::now();
    while lag(&testbed, leader, distant).await > CAUGHT_UP && began.elapsed() < LONGEST_MEASUREMENT {
        sleep(Duration::from_millis(100)).await;
    }
    let bytes =
        (applied().await - first) as f64 * (APPENDED_BYTES_PER_SECOND / BULK_ENTRIES_PER_SECOND) as f64;
    let share = bytes / began.elapsed().as_secs_f64() / LINK_BYTES_PER_SECOND as f64;
    let share = (bytes > 0.0).then_some(share);
    report("catch-up at 80 ms and 10 MB/s, during appends of 1 MB/s", share, "of the link");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: network"]
async fn remote_append_of_1_mb() {
    const ROUND_TRIP: Duration = Duration::from_millis(150);
    /// Appends that open TCP's congestion window.
    const WARM_UP: usize = 3;
    let mut testbed = Testbed::start(1).await;
    testbed.router.set_distance(CLIENT_HOST, ROUND_TRIP);
    let (_proxy, client) = testbed.start_proxy(0).await;
    let mut samples = Vec::new();
    for number in 0..8 {
        samples.push(measure(ROUND_TRIP, client.append(entry(0, number, 1_000_000))).await);
    }
    let round_trips = median(samples.split_off(WARM_UP));
    report("append of 1 MB through a proxy, 150 ms away", round_trips, "round trips");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: network"]
async fn failover_on_fast_links() {
    const KILLS: usize = 15;
    let mut testbed = Testbed::start(3).await;
    let mut samples = Vec::new();
    for _ in 0..KILLS {
        let [leader, follower, _] = testbed.roles().await;
        let client = warm_client(&testbed, follower).await;
        testbed.cluster.members[leader].kill();
        samples.push(measure(Duration::from_millis(1), client.append("first")).await);
        testbed.cluster.members[leader].start();
        testbed.cluster.members[leader].ready().await;
        // Each sample starts from a steady state, without the backoff of the previous election.
        sleep(2 * ELECTION_TIMEOUT).await;
    }
    report("first append after the leader is killed, without added delay", median(samples), "ms");
}
