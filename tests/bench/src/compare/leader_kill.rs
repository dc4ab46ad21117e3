//! Kills the leader of each system while an open-loop load runs against another server.

use super::systems::{LoadShape, Systems};
use super::workloads::LEADER_KILL;
use super::{Options, bar};
use crate::measure::now_us;
use crate::report::{ClientMode, LeaderKill, Report, Run, System};
use anyhow::{Context, bail};
use std::process::Command;
use std::time::Duration;
use tokio::time::sleep;

/// Offered requests per second: a rate that every system sustains.
const RATE: f64 = 500.0;
/// When the leader is killed, counted from the start of the load, which warms up for a second.
const KILL_AFTER: Duration = Duration::from_secs(3);
/// The measured time: NATS' servers wait up to 9 seconds for a silent leader.
const SECONDS: u64 = 14;
/// Responses are counted in buckets of this length, in microseconds.
const BUCKET_US: u64 = 50_000;
/// The start of the first bucket, in microseconds before the kill.
const BEFORE: u64 = 1_000_000;

/// How each system is used: by its own client, as an application at a surviving server would.
const SYSTEMS: [(System, ClientMode); 3] = [
    (System::Etcd, ClientMode::Calls),
    (System::Nats, ClientMode::Calls),
    (System::Synod, ClientMode::Shared),
];

pub(super) async fn run(systems: &mut Systems, options: &Options, report: &mut Report) -> anyhow::Result<()> {
    report.leader_kills.clear();
    report.runs.insert(LEADER_KILL.name.to_owned(), Run::current());
    let bar = bar(SYSTEMS.len() * options.rounds as usize)?;
    for round in 1..=options.rounds {
        for by in SYSTEMS {
            bar.set_message(format!("{}: {:?}", LEADER_KILL.name, by.0));
            report.leader_kills.push(leader_kill(systems, by, options, round).await?);
            bar.inc(1);
        }
        report.save()?;
    }
    bar.finish_and_clear();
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
    let shape = LoadShape { seconds: SECONDS, rate: Some(RATE), times: true };
    let (stats, killed) = tokio::join!(systems.load(by, &LEADER_KILL, options, shape), kill);
    let (stats, killed) = (stats?, killed?);
    systems.restart(by.0, leader)?;
    let times = stats.times_us.context("the client did not report response times")?;
    let mut responses = vec![0; ((SECONDS - 2) * 1_000_000 / BUCKET_US) as usize];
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
