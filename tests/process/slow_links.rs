//! Real processes on links of a few megabytes per second, with entries of one megabyte
//! (docs: reference/reliability.md, "Slow links").

use crate::common::throttled_link::ThrottledLink;
use crate::common::{Cluster, free_address, until};
use bytes::Bytes;
use futures::TryStreamExt;
use std::time::{Duration, Instant};
use synod_client::{AppendError, AppendOptions, Entry, ReadOptions};
use tokio::task::JoinSet;

/// Simultaneous appends, and the size of each in bytes.
const APPENDS: usize = 32;
const ENTRY: usize = 1_000_000;
/// Time limit of an append: many times what the links need for all of them.
const APPEND_TIMEOUT: Duration = Duration::from_secs(240);
/// Largest number of bytes on all links for each acknowledged byte: one from the follower to the leader, one
/// to each of two followers, and part of it again if a connection was given up.
const MAX_SENT: f64 = 3.5;

/// Rate of a link in each direction, in bytes per second; `SYNOD_LINK_RATE` overrides it.
fn link_rate() -> u64 {
    std::env::var("SYNOD_LINK_RATE").map_or(4_000_000, |rate| rate.parse().expect("bytes a second"))
}

/// Three members with such links.
async fn cluster() -> (Cluster, Vec<ThrottledLink>) {
    // Create the links first: a member announces its address when it starts.
    let mut links = Vec::new();
    let listens: Vec<_> = (0..3).map(|_| free_address()).collect();
    for member in &listens {
        links.push(ThrottledLink::to(*member, link_rate()).await);
    }
    let mut places = listens.iter().zip(&links);
    let cluster = Cluster::start_with(3, |member| {
        let (listens, link) = places.next().unwrap();
        (member.peer, member.reached) = (*listens, Some(link.address));
    })
    .await;
    cluster.form().await;
    (cluster, links)
}

fn entry(number: usize) -> Bytes {
    let mut entry = vec![b'x'; ENTRY];
    let text = format!("{number} ");
    entry[..text.len()].copy_from_slice(text.as_bytes());
    entry.into()
}

/// Makes all appends at the same time, at one member.
fn append_all(cluster: &Cluster, at: usize) -> JoinSet<(usize, Result<u64, AppendError>)> {
    let client = cluster.members[at].client();
    let mut appends = JoinSet::new();
    for number in 0..APPENDS {
        let client = client.clone();
        let options = AppendOptions { timeout: Some(APPEND_TIMEOUT), ..AppendOptions::default() };
        appends.spawn(async move {
            let appended = client.append_with(vec![entry(number)], options).await;
            (number, appended.map(|appended| appended.first_index))
        });
    }
    appends
}

fn total_bytes_sent(links: &[ThrottledLink]) -> u64 {
    links.iter().map(ThrottledLink::bytes_transferred).sum()
}

/// Property: every value crosses a narrow link once (docs: reference/reliability.md, "Slow links"; in the reported
/// case, 17 to 22 bytes were sent for each acknowledged one).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: process"]
async fn a_value_crosses_a_narrow_link_once() {
    let (cluster, links) = cluster().await;
    let follower = (cluster.leader().await + 1) % 3;
    let (before, began) = (total_bytes_sent(&links), Instant::now());
    let results = append_all(&cluster, follower).join_all().await;
    let mut indexes: Vec<u64> = results.into_iter().map(|(_, appended)| appended.unwrap()).collect();
    indexes.sort_unstable();
    indexes.dedup();
    assert_eq!(indexes.len(), APPENDS, "each has an index of its own");
    let share = (total_bytes_sent(&links) - before) as f64 / (APPENDS * ENTRY) as f64;
    println!(
        "{} bytes/s: {:.1} s, {share:.2} bytes sent for each acknowledged",
        link_rate(),
        began.elapsed().as_secs_f64()
    );
    assert!(share <= MAX_SENT, "{share:.2} bytes were sent for each that was acknowledged");
}

/// Property: with large undecided values on narrow links, a new leader is elected, and its log contains
/// what was acknowledged (docs: reference/reliability.md, "Slow links"; in the reported case, there was none within
/// 60 and 90 s).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: process"]
async fn a_leader_is_found_over_narrow_links_with_large_values_undecided() {
    let (mut cluster, links) = cluster().await;
    let leader = cluster.leader().await;
    let (follower, before) = ((leader + 1) % 3, total_bytes_sent(&links));
    let mut appends = append_all(&cluster, follower);
    // Some are decided, most are not.
    let first = appends.join_next().await.unwrap().unwrap();
    cluster.members[leader].kill();
    let began = Instant::now();
    let next = until("another member leads", || async {
        let next = cluster.leader().await;
        if next == leader { Err(next) } else { Ok(next) }
    })
    .await;
    println!("{} bytes/s: another leader after {:.1} s", link_rate(), began.elapsed().as_secs_f64());
    let mut results = appends.join_all().await;
    results.push(first);
    println!(
        "{:.2} bytes sent for each appended",
        (total_bytes_sent(&links) - before) as f64 / (APPENDS * ENTRY) as f64
    );
    let page = cluster.members[next].client();
    let mut acknowledged = 0;
    for (number, appended) in results {
        let index = match appended {
            Ok(index) => index,
            // The outcome may be unknown, but a cluster with a quorum never rejects an append permanently.
            Err(AppendError::OutcomeUnknown(_)) => continue,
            Err(error) => panic!("append {number}: {error}"),
        };
        acknowledged += 1;
        let one = ReadOptions { limit: Some(1), ..ReadOptions::default() };
        let read: Vec<Entry> = page.read(index, one).try_collect().await.unwrap();
        assert!(read[0].index == index && read[0].payload == entry(number), "{number} at {index}");
    }
    println!("{acknowledged} of {APPENDS} acknowledged");
    assert!(acknowledged > 0);
}
