//! Real processes under lasting bad conditions: slow disks, distant and narrow links, gray failures, a slow CPU and
//! slow DNS. If a majority can sync and reach each other, the log must make progress with its default settings.
//!
//! No test repairs its condition: progress, a settled leadership and a linearizable history are required while it holds.

mod benchmark;
mod router;
mod testbed;
mod workload;

use crate::common::{id, stderr};
use router::{CLIENT_HOST, DNS_HOST};
use rustix::process::Signal;
use std::time::{Duration, Instant};
use testbed::Testbed;
use tokio::time::sleep;
use workload::{BULK_ENTRIES_PER_SECOND, ENTRY_BYTES, Workload};

const THREE: [usize; 3] = [0, 1, 2];

/// Starts three voters with clients at each, which have made progress before any fault.
async fn start_three() -> (Testbed, Workload) {
    let testbed = Testbed::start(3).await;
    let workload = Workload::start(&testbed, &THREE);
    workload.expect_progress(&testbed, &THREE).await;
    (testbed, workload)
}

/// The control: if this fails, the failures of the other tests say nothing about their conditions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: network"]
async fn a_healthy_cluster_passes_every_check() {
    let (testbed, workload) = start_three().await;
    workload.finish(&testbed, &THREE).await;
}

/// The other control: a test whose condition had no effect would pass. A busy machine cannot break these lower bounds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: network"]
async fn the_conditions_take_effect() {
    let mut testbed = Testbed::start(1).await;
    let (_proxy, client) = testbed.start_proxy(0).await;
    let timed_append = async |bytes: usize| {
        let began = Instant::now();
        client.append(vec![0; bytes]).await.unwrap();
        began.elapsed()
    };
    let half_a_second = Duration::from_millis(500);
    timed_append(1).await;

    testbed.syncs.take(500);
    assert!(timed_append(1).await >= half_a_second);
    testbed.syncs.take(0);

    testbed.router.set_distance(CLIENT_HOST, half_a_second);
    assert!(timed_append(1).await >= half_a_second);
    testbed.router.set_distance(CLIENT_HOST, Duration::ZERO);

    testbed.router.set_rate(CLIENT_HOST, 1_000_000);
    assert!(timed_append(500_000).await >= half_a_second);

    testbed.router.set_largest_packet(CLIENT_HOST, 1_400);
    timed_append(1).await;
    assert!(tokio::time::timeout(4 * half_a_second, timed_append(2_000)).await.is_err());
}

async fn restart_the_leader_on_slow_disks(voters: usize, sync_ms: u64) {
    let members = Vec::from_iter(0..voters);
    let mut testbed = Testbed::start(voters).await;
    // A restart and an election are a sequence of syncs.
    testbed.deadline = testbed.deadline.max(Duration::from_millis(90 * sync_ms));
    testbed.syncs.take(sync_ms);
    let workload = Workload::start(&testbed, &members);
    workload.expect_progress(&testbed, &members).await;
    let leader = testbed.leader().await;
    testbed.restart(leader);
    workload.expect_progress(&testbed, &members).await;
    workload.finish(&testbed, &members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: network"]
async fn three_voters_elect_a_leader_with_syncs_of_400_ms() {
    restart_the_leader_on_slow_disks(3, 400).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: network"]
async fn five_voters_elect_a_leader_with_syncs_of_2_s() {
    restart_the_leader_on_slow_disks(5, 2_000).await;
}

/// Runs a change of membership at the leader.
async fn change_membership(testbed: &Testbed, change: &[&str]) {
    let leader = &testbed.cluster.members[testbed.leader().await];
    let output = tokio::task::block_in_place(|| leader.admin(change));
    assert!(output.status.success(), "{change:?}: {}", stderr(&output));
}

/// Kills the leader, and replaces it with a new member, with round trips of 600 ms on all links.
async fn replace_the_leader_of_distant_voters(voters: usize) {
    let (mut members, spare) = (Vec::from_iter(0..voters), voters);
    let mut testbed = Testbed::start_with_spares(voters, 1).await;
    testbed.router.set_all_round_trips(Duration::from_millis(600));
    let mut workload = Workload::start(&testbed, &members);
    workload.expect_progress(&testbed, &members).await;

    let leader = testbed.leader().await;
    let killed = id(testbed.cluster.members[leader].status().await.member);
    testbed.cluster.members[leader].kill();
    members.retain(|member| *member != leader);
    workload.expect_progress(&testbed, &members).await;

    testbed.cluster.join(spare, members[0]).await;
    let added = id(testbed.cluster.members[spare].status().await.member);
    let name = &testbed.cluster.members[spare].name;
    change_membership(&testbed, &["add-learner", "--member", &added, "--name", name]).await;
    change_membership(&testbed, &["add-voter", "--member", &added]).await;
    change_membership(&testbed, &["remove", "--member", &killed]).await;
    members.push(spare);
    workload.add_clients(&testbed, spare);
    workload.finish(&testbed, &members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: network"]
async fn three_voters_work_with_round_trips_of_600_ms() {
    replace_the_leader_of_distant_voters(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: network"]
async fn five_voters_work_with_round_trips_of_600_ms() {
    replace_the_leader_of_distant_voters(5).await;
}

/// How many entries a member has yet to apply.
async fn lag(testbed: &Testbed, leader: usize, member: usize) -> u64 {
    let applied = testbed.cluster.members[member].status().await.last_index;
    testbed.cluster.members[leader].status().await.last_index.saturating_sub(applied)
}

/// A lag of one second of bulk appends, which a distant member has even when it keeps up.
const CAUGHT_UP: u64 = BULK_ENTRIES_PER_SECOND as u64;

/// Cuts off a voter that is 80 ms away, which must then catch up while the appends continue.
async fn catch_up_during_appends(link_bytes_per_second: usize) {
    // More than a window of 64 KiB for each round trip can carry.
    const APPENDED_BYTES_PER_SECOND: usize = 1_200_000;
    let (mut testbed, mut workload) = start_three().await;
    let [leader, _, distant] = testbed.roles().await;
    testbed.router.set_distance(distant, Duration::from_millis(80));
    testbed.router.set_rate(distant, link_bytes_per_second);
    workload.add_bulk_writers(&testbed, leader, APPENDED_BYTES_PER_SECOND);
    workload.expect_progress(&testbed, &THREE).await;

    testbed.router.isolate(distant);
    let check = async || match lag(&testbed, leader, distant).await {
        lag if lag >= 10 * CAUGHT_UP => Ok(()),
        lag => Err(lag),
    };
    testbed.wait_for("the distant voter misses ten seconds of appends", check).await;
    testbed.router.reconnect(distant);
    let check = async || match lag(&testbed, leader, distant).await {
        lag if lag <= CAUGHT_UP => Ok(()),
        lag => Err(format!("it lags by {lag} entries")),
    };
    testbed.wait_for("the distant voter catches up", check).await;
    workload.finish(&testbed, &THREE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: network"]
async fn a_distant_voter_catches_up_during_appends() {
    catch_up_during_appends(10_000_000).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: network"]
async fn a_distant_voter_catches_up_on_a_link_of_twice_the_append_rate() {
    catch_up_during_appends(2_400_000).await;
}

/// Heartbeats still arrive, but no entry does.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: network"]
async fn every_member_serves_although_large_packets_vanish_at_the_leader() {
    let (mut testbed, workload) = start_three().await;
    let leader = testbed.leader().await;
    // Four times what a new connection should take.
    testbed.deadline = Duration::from_secs(40);
    testbed.router.set_largest_packet(leader, 1_400);
    for member in THREE {
        workload.expect_append(&testbed, member, 20_000).await;
    }
    workload.expect_progress(&testbed, &THREE).await;
    workload.finish(&testbed, &THREE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: network"]
async fn a_leader_with_slow_links_hands_over() {
    let (mut testbed, workload) = start_three().await;
    // Twice the time that a handover should take.
    testbed.deadline = Duration::from_secs(60);
    let leader = testbed.leader().await;
    testbed.router.set_distance(leader, Duration::from_millis(300));
    workload.expect_handover(&testbed, leader, &THREE).await;
    workload.finish(&testbed, &THREE).await;
}

/// The connection that carries entries stalls, while the one for heartbeats works.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: network"]
async fn a_black_holed_connection_is_replaced() {
    let (mut testbed, workload) = start_three().await;
    let [leader, follower, third] = testbed.roles().await;
    // Without the third voter, every append needs that connection.
    testbed.cluster.members[third].kill();
    workload.expect_progress(&testbed, &[leader, follower]).await;
    // Thirty election timeouts. Waiting for TCP or for an idle connection's keepalive takes longer.
    testbed.deadline = Duration::from_secs(30);
    testbed.router.black_hole_busiest_connection(leader, follower);
    workload.expect_progress(&testbed, &[leader, follower]).await;
    workload.finish(&testbed, &[leader, follower]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: network"]
async fn a_follower_that_cannot_reach_the_leader_says_so_and_a_proxy_leaves_it() {
    let (mut testbed, workload) = start_three().await;
    let [leader, follower, third] = testbed.roles().await;
    let leader_id = testbed.cluster.members[leader].status().await.member;
    let (_proxy, proxied) = testbed.start_proxy(follower).await;
    let serving_member = async || synod_client::wire::status(&proxied).await.unwrap().name;
    assert_eq!(serving_member().await, testbed.cluster.members[follower].name);

    testbed.router.cut(leader, follower);
    workload.expect_progress(&testbed, &[leader, third]).await;
    // The client keeps its connection, so the follower must end the tunnel for these to succeed.
    workload.expect_progress_of(&testbed, &proxied, ENTRY_BYTES).await;
    assert_ne!(serving_member().await, testbed.cluster.members[follower].name);

    let check = async || match testbed.cluster.members[follower].status().await {
        status if status.unreachable_leader == Some(leader_id) => Ok(status),
        status => Err(status.unreachable_leader),
    };
    let status = testbed.wait_for("the follower's status names the leader", check).await;
    assert!(status.ready, "a lost link must not take the application's pod out of its Services");
    workload.finish(&testbed, &[leader, third]).await;
}

/// Lets only one member run at a time, as CPU limits do whose periods are out of phase. It never returns.
async fn throttle_cpus(testbed: &Testbed) {
    let members = &testbed.cluster.members;
    members.iter().for_each(|member| member.signal(Signal::STOP));
    for member in members.iter().cycle() {
        member.signal(Signal::CONT);
        sleep(Duration::from_millis(100)).await;
        member.signal(Signal::STOP);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: network"]
async fn members_with_throttled_cpus_make_progress() {
    let (testbed, workload) = start_three().await;
    let checks = async {
        workload.expect_progress(&testbed, &THREE).await;
        workload.finish(&testbed, &THREE).await;
    };
    tokio::select! {
        () = throttle_cpus(&testbed) => unreachable!(),
        () = checks => {}
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: network"]
async fn restarted_members_connect_while_dns_is_slow() {
    let (mut testbed, workload) = start_three().await;
    testbed.router.set_distance(DNS_HOST, Duration::from_millis(2_500));
    testbed.cluster.members.iter_mut().for_each(|member| member.kill());
    testbed.cluster.members.iter_mut().for_each(|member| member.start());
    workload.expect_progress(&testbed, &THREE).await;
    workload.finish(&testbed, &THREE).await;
}

/// The benchmark counts the round trips of such an append.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: network"]
async fn a_distant_client_appends_entries_of_1_mb() {
    let (mut testbed, workload) = start_three().await;
    testbed.router.set_distance(CLIENT_HOST, Duration::from_millis(600));
    let (_proxy, proxied) = testbed.start_proxy(testbed.leader().await).await;
    workload.expect_progress_of(&testbed, &proxied, 1_000_000).await;
    workload.finish(&testbed, &THREE).await;
}
