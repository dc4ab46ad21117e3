//! One client's appends to three members that are equally far from each other.

use super::isolation::Request;
use crate::cluster::{Cluster, Member, Setup};
use crate::figure::{Bound, median};
use crate::history::Rows;
use crate::measure::{Span, WARM_UP, measure};
use crate::relay::{Delays, Relay};
use anyhow::ensure;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

/// The median round trip of a byte through a relay in milliseconds, which includes the relay's own time.
fn ping(delays: Delays) -> io::Result<f64> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let near = TcpStream::connect(Relay::start(listener.local_addr()?, delays)?.address)?;
    let (far, mut millis) = (listener.accept()?.0, Vec::new());
    for _ in 0..15 {
        let began = Instant::now();
        for (mut from, mut to) in [(&near, &far), (&far, &near)] {
            from.write_all(&[0])?;
            to.read_exact(&mut [0])?;
        }
        millis.push(began.elapsed().as_secs_f64() * 1e3);
    }
    Ok(median(millis))
}

async fn append_p50(member: &Member, measured: Duration, rate: Option<f64>) -> anyhow::Result<f64> {
    let span = Span { warm_up: WARM_UP, measured, rate };
    let stats = measure(vec![Request::Append(member.client()?)], 1, span).await?;
    ensure!(stats.failed == 0, "{} appends failed", stats.failed);
    Ok(stats.millis(0.5))
}

/// Returns a cluster and its leader.
async fn start(setup: &Setup) -> anyhow::Result<(Cluster, usize)> {
    let cluster = Cluster::start(setup).await?;
    cluster.wait_until_connected().await?;
    cluster.leader().await.map(|leader| (cluster, leader))
}

pub(super) async fn run(setup: &Setup, measured: Duration) -> anyhow::Result<Rows> {
    let (cluster, leader) = start(setup).await?;
    let local = append_p50(&cluster.members[leader], measured, None).await?;
    let mut rows = Rows::new("three members, no distance".to_owned());
    rows.add("append at the leader, p50 ms", None, local);
    // Over a distance, cores and disks are idle between two appends, and take time to wake up.
    let after_pause = append_p50(&cluster.members[leader], measured, Some(12.5)).await?;
    rows.add("the same with one append every 80 ms", None, after_pause);
    drop(cluster);
    for millis in [2, 30, 80] {
        let one_way = Duration::from_millis(millis) / 2;
        let delays = Delays { request: one_way, response: one_way };
        let round_trip = tokio::task::block_in_place(|| ping(delays))?;
        let (cluster, leader) = start(&setup.with_peer_delays(delays)).await?;
        let p50 = append_p50(&cluster.members[leader], measured, None).await?;
        ensure!(p50 >= millis as f64, "the members bypass the relays");
        rows.work = format!("three members, {millis} ms apart");
        rows.add("round trip, ms", None, round_trip);
        rows.add("append at the leader, p50 ms", None, p50);
        rows.add(
            "beyond the round trip, in local appends",
            Some(Bound::AtMost(1.5)),
            (p50 - round_trip) / local,
        );
        rows.add(
            "append at a follower, p50 ms",
            None,
            append_p50(&cluster.members[(leader + 1) % 3], measured, None).await?,
        );
    }
    Ok(rows)
}
