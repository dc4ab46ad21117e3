//! What the Rust SDK gives to an application's own tests: a cluster, and its faults.

use crate::{assert_succeeds, repository_root, synod_binary};
use std::time::{Duration, Instant};
use synod_client::testing::Cluster;
use synod_client::{AppendError, AppendOptions, Client, Reason};

#[path = "../../../rust/examples/rates.rs"]
#[allow(dead_code)]
mod rates;

/// Time in which a member that cannot reach a majority does not append.
const NEVER: Duration = Duration::from_secs(2);

#[expect(clippy::result_large_err, reason = "it passes on the SDK's error")]
async fn append_within(log: &Client, timeout: Duration) -> Result<u64, AppendError> {
    let options = AppendOptions { timeout: Some(timeout), ..AppendOptions::default() };
    log.append_with(vec!["entry".into()], options).await.map(|appended| appended.first_index)
}

/// Each fault has its effect on the member, and none is left afterwards.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: sdk"]
async fn each_fault_has_its_effect() {
    let cluster = Cluster::start_with(synod_binary(), 3).await.expect("a cluster");
    let leader = cluster.leader().await.expect("a leader");
    let log = cluster.client(leader).expect("a client");
    append_within(&log, Duration::from_secs(60)).await.expect("an append without a fault");

    let delay = Duration::from_millis(200);
    cluster.slow(leader, delay).await.expect("slow");
    let began = Instant::now();
    append_within(&log, Duration::from_secs(60)).await.expect("an append over slow links");
    assert!(began.elapsed() >= delay, "{:?} over slow links", began.elapsed());
    cluster.heal(leader).await.expect("heal");

    cluster.cut(leader).await.expect("cut");
    assert!(append_within(&log, NEVER).await.is_err(), "a member that is cut off appends");
    let next = cluster.leader().await.expect("another leader");
    assert_ne!(next, leader);
    cluster.heal(leader).await.expect("heal");
    append_within(&log, Duration::from_secs(60)).await.expect("an append after the links are healed");

    let leader = cluster.leader().await.expect("a leader");
    cluster.pause(leader).await.expect("pause");
    let paused = cluster.client(leader).expect("a client").timeout(NEVER);
    assert!(paused.status().await.is_err(), "a paused member answers");
    cluster.resume(leader).await.expect("resume");
    append_within(&log, Duration::from_secs(60)).await.expect("an append after the pause");

    let leader = cluster.leader().await.expect("a leader");
    cluster.kill(leader).await.expect("kill");
    let killed = cluster.client(leader).expect("a client").timeout(NEVER);
    let error = killed.status().await.expect_err("a killed member answers");
    assert_eq!(error.reason, Reason::Transport);
    assert!(cluster.kill(leader).await.is_err(), "a killed member is killed");
    assert_ne!(cluster.leader().await.expect("another leader"), leader);
    cluster.restart(leader).await.expect("restart");
    append_within(&killed, Duration::from_secs(60)).await.expect("an append after the restart");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: sdk"]
async fn scale_and_wipe_keep_the_log() {
    let mut cluster = Cluster::start_with(synod_binary(), 1).await.expect("a cluster");
    cluster.client(0).expect("a client").append("kept").await.expect("an append");
    cluster.scale(3).await.expect("scale");
    cluster.cut(2).await.expect("cut");
    cluster.wipe(2).await.expect("wipe");
    let log = cluster.client(2).expect("a client");
    assert_eq!(append_within(&log, Duration::from_secs(60)).await.expect("an append at the new member"), 2);
}

#[tokio::test]
#[ignore = "suite: sdk"]
async fn a_program_that_is_missing_is_named() {
    let error = Cluster::start_with("/nowhere/synod", 3).await.expect_err("it starts");
    assert!(error.to_string().starts_with("/nowhere/synod: "), "{error}");
    let error = Cluster::start_with("false", 3).await.expect_err("it starts");
    assert_eq!(error.to_string(), "synod dev ended before there was a cluster");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: sdk"]
async fn the_rates_have_a_table() {
    let cluster = Cluster::start_with(synod_binary(), 3).await.expect("a cluster");
    let table = rates::table(&cluster, Duration::from_millis(100)).await.expect("the rates");
    let figures: Vec<f64> = table.split('|').filter_map(|cell| cell.trim().parse().ok()).skip(2).collect();
    assert!(figures.len() == 9 && figures.iter().all(|rate| *rate > 0.0), "{table}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: sdk"]
async fn a_fault_finds_the_leader() {
    let cluster = Cluster::start_with(synod_binary(), 3).await.expect("a cluster");
    let leader = cluster.leader().await.expect("a leader");
    let mut kill = std::process::Command::new(synod_binary());
    let output =
        kill.args(["dev", "kill", "leader", "--dir"]).arg(cluster.directory()).output().expect("it runs");
    assert_eq!(String::from_utf8_lossy(&output.stdout), format!("{leader}\n"));
    cluster.restart(leader).await.expect("it was killed");
    assert!(cluster.restore().await.expect_err("no backup").to_string().contains("synod dev backup"));
}

#[test]
#[ignore = "suite: interop"]
fn packages_with_the_server_work_without_a_toolchain() {
    assert_succeeds(&mut std::process::Command::new(repository_root().join("release/test-sdks")));
}
