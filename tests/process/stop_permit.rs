//! The permit to stop a voter, through the preStop hook (docs: design/sites.md, "The permit to stop").

use std::process::{Child, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use tokio::time::sleep;

use crate::common::{Cluster, append_numbers, binary, stderr, until};

/// Longer than the lock's TTL and a ping, so that a hook that could go on would have.
const OBSERVATION_TIME: Duration = Duration::from_secs(8);

fn start_hook(cluster: &Cluster, member: usize) -> Child {
    let dir = cluster.members[member].data_dir.to_str().unwrap();
    let arguments = ["admin", "prestop", "--await-permit=5m", "--data-dir", dir];
    binary().args(arguments).stderr(Stdio::piped()).spawn().unwrap()
}

/// Waits for the end of a hook, and returns what it has printed.
async fn finish(mut hook: Child) -> String {
    until("the hook to end", || std::future::ready(hook.try_wait().unwrap().ok_or(()))).await;
    stderr(&hook.wait_with_output().unwrap())
}

async fn assert_permitted(hook: Child) -> String {
    let printed = finish(hook).await;
    assert!(!printed.contains("without the permit"), "{printed}");
    printed
}

async fn assert_waits(hook: &mut Child) {
    sleep(OBSERVATION_TIME).await;
    assert_eq!(hook.try_wait().unwrap(), None);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn voters_stop_in_turn_across_a_change_of_leader() {
    let mut cluster = Cluster::start_formed(3).await;
    let first = cluster.leader().await;
    let second = (first + 1) % 3;
    assert_permitted(start_hook(&cluster, first)).await;
    assert_ne!(cluster.leader().await, first);
    let mut hook = start_hook(&cluster, second);
    assert_waits(&mut hook).await;
    cluster.members[first].kill();
    assert_waits(&mut hook).await;
    cluster.members[first].start();
    let printed = assert_permitted(hook).await;
    assert!(
        printed.contains("another voter is stopping") && printed.contains("other voters do not work"),
        "{printed}"
    );
    cluster.members[second].kill();
    assert_eq!(append_numbers(&cluster.members[first].client(), 1).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn voter_that_hangs_is_not_counted() {
    let cluster = Cluster::start_formed(3).await;
    let leader = cluster.leader().await;
    cluster.members[(leader + 1) % 3].pause();
    sleep(Duration::from_secs(4)).await;
    let mut hook = start_hook(&cluster, (leader + 2) % 3);
    assert_waits(&mut hook).await;
    cluster.members[(leader + 1) % 3].signal(Signal::CONT);
    assert_permitted(hook).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn nobody_waits_for_a_log_without_a_quorum() {
    let mut cluster = Cluster::start_formed(3).await;
    cluster.members[1].kill();
    cluster.members[2].kill();
    let printed = finish(start_hook(&cluster, 0)).await;
    assert!(printed.contains("stopping without the permit: no leader is known"), "{printed}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn full_disks_do_not_keep_a_voter_from_stopping() {
    let mut cluster = Cluster::start_formed(3).await;
    cluster.leader().await;
    for member in &mut cluster.members {
        member.kill();
        member.extra = vec![format!("--disk-reserve={}", u64::MAX)];
        member.start();
    }
    let follower = (cluster.leader().await + 1) % 3;
    assert_permitted(start_hook(&cluster, follower)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn voter_that_is_behind_with_a_full_disk_does_not_wait() {
    let mut cluster = Cluster::start_formed(3).await;
    let leader = cluster.leader().await;
    let full = (leader + 1) % 3;
    cluster.members[full].kill();
    cluster.members[full].extra = vec![format!("--disk-reserve={}", u64::MAX)];
    cluster.members[full].start();
    append_numbers(&cluster.members[leader].client(), 10).await;
    until("the member is behind", || async {
        if cluster.members[full].status().await.behind { Ok(()) } else { Err("it is not") }
    })
    .await;
    assert_permitted(start_hook(&cluster, full)).await;
}
