//! Members that return to a log that continued without them (docs: design/storage.md, "Catching up").

use crate::common::{Cluster, Member, stderr, until};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use synod_client::{AppendOptions, Client, Consistency, Entry, ReadOptions, RequestError};
use tokio::task::JoinSet;

/// Appends that continue until they are stopped.
struct Appends {
    stop: Arc<AtomicBool>,
    tasks: JoinSet<()>,
}

impl Appends {
    fn start(client: &Client) -> Appends {
        let (stop, mut tasks) = (Arc::new(AtomicBool::new(false)), JoinSet::new());
        for task in 0..8 {
            let (client, stop) = (client.clone(), stop.clone());
            tasks.spawn(async move {
                let entry = Bytes::from(vec![task; 10_000]);
                while !stop.load(Ordering::Relaxed) {
                    let options =
                        AppendOptions { timeout: Some(crate::common::TIMEOUT), ..AppendOptions::default() };
                    client.append_with(vec![entry.clone()], options).await.unwrap();
                }
            });
        }
        Appends { stop, tasks }
    }

    async fn end(self) {
        self.stop.store(true, Ordering::Relaxed);
        self.tasks.join_all().await;
    }
}

/// Waits until the log of `leader` is trimmed past a slot.
async fn wait_until_trimmed_past(leader: &Member, slot: u64) {
    until("the log goes on without it", || async {
        let trimmed = leader.status().await.trim_through;
        if trimmed > slot { Ok(()) } else { Err((trimmed, slot)) }
    })
    .await;
}

/// Waits until a member has on disk everything that the leader now knows to be chosen.
async fn wait_until_caught_up(member: &Member, leader: &Member) {
    let target = leader.status().await.chosen_through;
    until("it is there", || async {
        let durable = member.status().await.durable_through;
        if durable >= target { Ok(()) } else { Err((durable, target)) }
    })
    .await;
}

/// First index of a member's log.
async fn first_index(member: &Member) -> u64 {
    match member.client().read(1, ReadOptions::default()).next().await.unwrap() {
        Ok(first) => first.index,
        Err(error) => error.first_index.unwrap(),
    }
}

/// The entries of a member's log.
async fn entries(member: &Member, from: u64) -> Result<Vec<Entry>, RequestError> {
    let options = ReadOptions { consistency: Consistency::Linearizable, ..ReadOptions::default() };
    member.client().read(from, options).try_collect().await
}

/// Property: a member that repeatedly falls behind the trim, and is killed while it catches up, still
/// catches up while appends continue, and has the same log (docs: design/protocol.md, "Snapshots, checkpoints,
/// trim": each retry is faster).
#[tokio::test(flavor = "multi_thread")]
async fn lagging_follower_catches_up() {
    let mut cluster = Cluster::start_formed(3).await;
    let leader = cluster.leader().await;
    let late = (leader + 1) % 3;
    let reported = cluster.members[leader].admin(&["settings", "--retain-bytes", "1000000"]);
    assert!(reported.status.success(), "{}", stderr(&reported));
    let appends = Appends::start(&cluster.members[leader].client());
    for round in 0..6 {
        let before = cluster.members[late].status().await;
        cluster.members[late].kill();
        wait_until_trimmed_past(&cluster.members[leader], before.chosen_through).await;
        cluster.members[late].start();
        if round % 2 == 0 {
            // Kill it again, wherever it is by then.
            cluster.members[late].status().await;
            continue;
        }
        let late = &cluster.members[late];
        until("it installs a snapshot", || async {
            let trimmed = late.status().await.trim_through;
            if trimmed > before.chosen_through { Ok(()) } else { Err(trimmed) }
        })
        .await;
    }
    let (leader, late) = (&cluster.members[leader], &cluster.members[late]);
    for _ in 0..3 {
        wait_until_caught_up(late, leader).await;
    }
    appends.end().await;
    wait_until_caught_up(late, leader).await;
    // The last trim may still be in progress.
    let (has, should) = until("both read from where the log begins", || async {
        let first = first_index(leader).await;
        let (has, should) = (entries(late, first).await, entries(leader, first).await);
        match (has, should) {
            (Ok(has), Ok(should)) => Ok((has, should)),
            (Err(error), _) | (_, Err(error)) => Err(error),
        }
    })
    .await;
    assert!(should.len() >= 100, "{} are retained", should.len());
    assert_eq!(has, should);
}
