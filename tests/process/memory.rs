//! Resident memory of real members in situations that once had no bound (docs: reference/reliability.md, "Bounds").
//!
//! `SYNOD_MEMORY_SECONDS` sets how long the disk hangs, `SYNOD_MEMORY_KEYS` the number of keys in each
//! snapshot; with either, the test prints its measurements.

use crate::common::mounts::{Mounts, freeze};
use crate::common::{Cluster, Member, stderr, until};
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use synod_client::{AppendOptions, Deduplication, IdempotencyKey};
use tokio::task::JoinSet;

/// Largest resident memory of a member, in bytes (docs: reference/reliability.md).
const MEMORY: u64 = 256 << 20;
const CLIENTS: usize = 16;
const ENTRY: usize = 500_000;
/// Number of snapshot points that a log keeps while a forgotten consumer prevents trimming.
const SNAPSHOT_POINTS: u64 = 32;
/// Appends between two checks of the snapshot points.
const ROUNDS: usize = 50;
/// Keyed appends in progress at the same time.
const IN_FLIGHT: usize = 256;
const APPEND_TIMEOUT: Duration = Duration::from_secs(60);

fn env_number(variable: &str, usual: u64) -> u64 {
    std::env::var(variable).map_or(usual, |text| text.parse().expect("a number"))
}

fn options() -> AppendOptions {
    AppendOptions { timeout: Some(APPEND_TIMEOUT), ..AppendOptions::default() }
}

/// Prints and checks each member's peak memory, in MiB.
fn check_peak_memory(what: &str, members: &[Member]) {
    let peaks: Vec<u64> = members.iter().map(|member| member.peak_memory() >> 20).collect();
    println!("{what}: at most {peaks:?} MiB resident");
    assert!(peaks.iter().all(|peak| (1..=MEMORY >> 20).contains(peak)), "{what}: {peaks:?} MiB");
}

/// A follower's disk hangs while the log grows: its queue is bounded, the others continue, and it catches up.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: process"]
async fn follower_with_a_hung_disk() {
    let mounts = Mounts::new();
    let seconds = env_number("SYNOD_MEMORY_SECONDS", 8);
    let cluster = Cluster::start_with(3, |member| {
        member.data_dir = mounts.mount_ext4(&member.data_dir.clone(), 16_384);
    })
    .await;
    cluster.form().await;
    let leader = cluster.leader().await;
    let follower = &cluster.members[(leader + 1) % 3];
    let (stop, acknowledged) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let mut clients = JoinSet::new();
    for _ in 0..CLIENTS {
        let (client, stop, acknowledged) =
            (cluster.members[leader].client(), stop.clone(), acknowledged.clone());
        clients.spawn(async move {
            while !stop.load(Ordering::Relaxed) {
                client.append_with(vec![Bytes::from(vec![b'x'; ENTRY])], options()).await.unwrap();
                acknowledged.fetch_add(1, Ordering::Relaxed);
            }
        });
    }
    let mut received_bytes = freeze(&follower.data_dir, seconds as f64);
    let before = acknowledged.load(Ordering::Relaxed);
    assert!(tokio::task::spawn_blocking(move || received_bytes.wait()).await.unwrap().unwrap().success());
    let meanwhile = acknowledged.load(Ordering::Relaxed) - before;
    stop.store(true, Ordering::Relaxed);
    clients.join_all().await;
    let last = cluster.members[leader].metric("synod_last_index");
    until("the follower catches up", || async {
        let its = follower.metric("synod_last_index");
        if its == last { Ok(()) } else { Err((its, last)) }
    })
    .await;
    let what = format!("{} MB appended in {seconds} s", meanwhile * ENTRY as u64 / 1_000_000);
    // More than the queue could hold without its bound.
    assert!(meanwhile as usize * ENTRY > 16 << 20, "{what}: the others did not go on");
    check_peak_memory(&what, &cluster.members);
}

/// A forgotten consumer and a full table of keys: every snapshot point has a snapshot, which is kept on disk.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: process"]
async fn snapshots_that_a_forgotten_consumer_holds() {
    let keys = env_number("SYNOD_MEMORY_KEYS", 10_000);
    let mut cluster = Cluster::start_formed(3).await;
    let leader = cluster.leader().await;
    let client = cluster.members[leader].client();
    client.append("the first").await.unwrap();
    client.consumers().register("forgotten").await.unwrap();
    let mut appends = JoinSet::new();
    for key in 0..keys {
        if appends.len() >= IN_FLIGHT {
            appends.join_next().await.unwrap().unwrap();
        }
        let client = client.clone();
        let deduplication = Deduplication::Key(IdempotencyKey::new(format!("a key of some length {key}")));
        let options = AppendOptions { deduplication, ..options() };
        appends.spawn(async move {
            client.append_with(vec!["with a key".into()], options).await.unwrap();
        });
    }
    appends.join_all().await;
    let output = cluster.members[leader].admin(&["settings", "--retain-entries", "1000"]);
    assert!(output.status.success(), "{}", stderr(&output));
    // At most one snapshot point per heartbeat, and only after a number of entries.
    while cluster.members.iter().any(|member| member.metric("synod_snapshot_points") < SNAPSHOT_POINTS) {
        for _ in 0..ROUNDS {
            client.append_with(vec![Bytes::from_static(b"on"); 60], options()).await.unwrap();
        }
    }
    check_peak_memory(&format!("{keys} keys"), &cluster.members);
    for member in &mut cluster.members {
        member.terminate();
        let output = crate::common::command(&["admin", "fsck", member.data_dir.to_str().unwrap()]);
        let output = String::from_utf8_lossy(&output.stdout).into_owned();
        let words: Vec<&str> = output.split_whitespace().collect();
        let at = words.iter().position(|word| word.starts_with("snapshots")).unwrap();
        let snapshots: u64 = words[at - 1].parse().unwrap();
        assert!(snapshots >= SNAPSHOT_POINTS, "it was to hold many snapshots: {output}");
        println!("{} holds {snapshots} snapshots", member.name);
        member.start();
    }
    for member in &cluster.members {
        member.ready().await;
    }
    check_peak_memory(&format!("{keys} keys, started again"), &cluster.members);
}
