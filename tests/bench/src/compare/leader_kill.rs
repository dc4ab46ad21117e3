//! Kills the leader of each system while an open-loop load runs against another server.

use super::Options;
use super::systems::{LoadShape, Systems};
use super::workloads::LEADER_KILL;
use crate::disturbance::undisturbed;
use crate::measure::now_us;
use crate::report::{ClientMode, LeaderKill, Report, System};
use anyhow::{Context, bail, ensure};
use std::process::Command;
use std::time::Duration;
use tokio::time::sleep;

/// Offered requests per second: a rate that every system sustains.
const RATE: f64 = 500.0;
/// When the leader is killed, counted from the start of the load.
const KILL_AFTER: Duration = Duration::from_millis(1_500);
/// Responses are counted in buckets of this length, in microseconds.
const BUCKET_US: u64 = 50_000;
/// The start of the first bucket, in microseconds before the kill.
const BEFORE: u64 = 1_000_000;

/// The measured time: NATS' servers wait up to 9 seconds for a silent leader, etcd's up to 2.
fn seconds(system: System) -> u64 {
    if system == System::Nats { 13 } else { 5 }
}

pub(super) async fn run(options: &Options, report: &mut Report) -> anyhow::Result<()> {
    report.leader_kills.clear();
    let mut systems = Systems::start(options, &[&LEADER_KILL]).await?;
    for round in 1..=options.rounds {
        for by in options.systems(&LEADER_KILL) {
            eprintln!("round {round} of {}: {}, {:?}", options.rounds, LEADER_KILL.name, by.0);
            let kill = async || leader_kill(&mut systems, by, options, round).await;
            report.leader_kills.push(undisturbed(LEADER_KILL.name, kill).await?);
            report.save()?;
        }
    }
    println!("{}", super::table::leader_kills(report, super::table::Medium::Terminal));
    Ok(())
}

async fn leader_kill(
    systems: &mut Systems,
    by: (System, ClientMode),
    options: &Options,
    round: u32,
) -> anyhow::Result<LeaderKill> {
    let leader = systems.leader(by.0).await?;
    let process = systems.processes(by.0).swap_remove(leader);
    let kill = async {
        sleep(KILL_AFTER).await;
        let killed = now_us();
        if !Command::new("kill").args(["-KILL", &process]).status()?.success() {
            bail!("{:?}'s leader cannot be killed", by.0);
        }
        anyhow::Ok(killed)
    };
    let shape = LoadShape { seconds: seconds(by.0), rate: Some(RATE), times: true };
    let (stats, killed) = tokio::join!(systems.load(by.0, by.1, leader, &LEADER_KILL, options, shape), kill);
    let (stats, killed) = (stats?, killed?);
    systems.restart(by.0, leader)?;
    let times = stats.times_us.context("the client did not report response times")?;
    // Otherwise the gap would be one between the responses that were still in flight.
    let has_resumed = times.last().is_some_and(|last| *last > killed + BEFORE);
    ensure!(has_resumed, "{:?} has not resumed appends within the measured time", by.0);
    let mut responses = vec![0; ((shape.seconds - 1) * 1_000_000 / BUCKET_US) as usize];
    for time in &times {
        let span = (time + BEFORE).checked_sub(killed).map(|since| (since / BUCKET_US) as usize);
        if let Some(count) = span.and_then(|span| responses.get_mut(span)) {
            *count += 1;
        }
    }
    let after = times.partition_point(|time| *time < killed).saturating_sub(1);
    let gaps = times.get(after..).unwrap_or_default().windows(2).map(|pair| pair[1] - pair[0]);
    Ok(LeaderKill {
        system: by.0,
        round,
        gap_ms: gaps.max().context("no append was acknowledged after the kill")? as f64 / 1_000.0,
        failed: stats.failed,
        from_ms: -(BEFORE as f64) / 1_000.0,
        each_ms: BUCKET_US as f64 / 1_000.0,
        responses,
    })
}
