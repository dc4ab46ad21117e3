//! Measures how long an empty member needs to fetch a log, and how that affects appends.

use super::load::{AppendStats, Batch, Load, append_stats, fill_bytes};
use crate::Format;
use crate::cluster::{Cluster, Member, Setup, Usage};
use anyhow::{Context, bail};
use clap::Args;
use serde::Serialize;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Pause between two checks of the new member.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Time without progress after which the new member counts as failed.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The appends in the background.
const APPEND: Batch = Batch { entry_bytes: 100, entries: 1 };
const MIB: f64 = 1_048_576.0;

#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    setup: Setup,
    /// Payload of the log, in MiB.
    #[arg(long, default_value_t = 1_024, value_name = "MIB", value_parser = clap::value_parser!(u64).range(1..))]
    log: u64,
    /// Bytes of an entry.
    #[arg(long, default_value_t = 10_000, value_name = "BYTES", value_parser = clap::value_parser!(u32).range(1..=1_048_576))]
    size: u32,
    /// Entries of one request while the log is filled; requests share slots of at most 1 MiB.
    #[arg(long, default_value_t = 50, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=4_096))]
    batch: u32,
    /// Requests in flight while the log is filled; with one, each slot holds one request.
    #[arg(long, default_value_t = 8, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000))]
    fillers: u32,
    /// Rounds without appends meanwhile.
    #[arg(long, default_value_t = 3, value_name = "N")]
    idle: u32,
    /// Rounds with appends meanwhile.
    #[arg(long, default_value_t = 3, value_name = "N")]
    loaded: u32,
    /// Appends in flight in such a round, of 100 bytes each, at the leader.
    #[arg(long, default_value_t = 64, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    clients: u32,
    /// How long appends are measured before each such round, in seconds.
    #[arg(long, default_value_t = 5, value_name = "SECONDS")]
    before: u64,
    /// Output format. json prints one object per round.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    output: Format,
}

/// Resources that a process used during a round.
#[derive(Clone, Debug, Serialize)]
struct ResourceUse {
    member: String,
    role: &'static str,
    cpu_seconds: f64,
    written_mib: f64,
    peak_resident_mib: f64,
}

#[derive(Debug, Serialize)]
struct Round {
    round: u32,
    loaded: bool,
    log_mib: f64,
    entry_bytes: u32,
    slots: u64,
    seconds: f64,
    mib_per_second: f64,
    before: Option<AppendStats>,
    meanwhile: Option<AppendStats>,
    p99_ratio: Option<f64>,
    used: Vec<ResourceUse>,
}

pub(crate) async fn run(options: Options) -> anyhow::Result<()> {
    let mut cluster = Cluster::start(&options.setup).await?;
    let leader = cluster.leader().await?;
    let client = cluster.members[leader].client()?;
    let began = Instant::now();
    let shape = Batch { entry_bytes: options.size as usize, entries: options.batch as usize };
    let bytes = fill_bytes(&client, options.log, options.fillers, shape).await?;
    let seconds = began.elapsed().as_secs_f64();
    eprintln!("filled {:.0} MiB in {seconds:.1} s", bytes as f64 / MIB);
    for round in 1..=options.idle + options.loaded {
        // Leaves time for remaining work from the fill or the previous round, which must not be measured.
        sleep(Duration::from_secs(2)).await;
        let outcome = measure(&mut cluster, &options, (round, bytes)).await?;
        print_result(&outcome, options.output)?;
        let leader = cluster.leader().await?;
        cluster.remove_last(leader).await?;
    }
    Ok(())
}

async fn measure(
    cluster: &mut Cluster,
    options: &Options,
    (round, bytes): (u32, u64),
) -> anyhow::Result<Round> {
    let loaded = round > options.idle;
    let leader = cluster.leader().await?;
    let new = cluster.add().await?;
    let load = match loaded {
        true => Some(Load::start(&cluster.members[leader].client()?, options.clients, APPEND)),
        false => None,
    };
    let warmed = Instant::now();
    if loaded {
        sleep(Duration::from_secs(options.before)).await;
    }
    let target = cluster.members[leader].status().await?.chosen_through;
    let usage: Vec<Usage> = cluster.members.iter().map(Member::usage).collect();
    let began = Instant::now();
    let (joined, caught_up) =
        tokio::join!(cluster.join(new, leader), caught_up(&cluster.members[new], target));
    joined?;
    caught_up?;
    let ended = Instant::now();
    let samples = match load {
        Some(load) => load.stop().await,
        None => Vec::new(),
    };
    let seconds = (ended - began).as_secs_f64();
    let (before, meanwhile) =
        (append_stats(&samples, (warmed, began)), append_stats(&samples, (began, ended)));
    let used = cluster.members.iter().zip(usage).enumerate().map(|(number, (member, before))| {
        let after = member.usage();
        ResourceUse {
            member: member.name.clone(),
            role: if number == leader {
                "leader"
            } else if number == new {
                "new"
            } else {
                "follower"
            },
            cpu_seconds: after.cpu - before.cpu,
            written_mib: after.written.saturating_sub(before.written) as f64 / MIB,
            peak_resident_mib: after.resident as f64 / MIB,
        }
    });
    Ok(Round {
        round,
        loaded,
        log_mib: bytes as f64 / MIB,
        entry_bytes: options.size,
        slots: target,
        seconds,
        mib_per_second: bytes as f64 / MIB / seconds,
        before,
        meanwhile,
        p99_ratio: before.zip(meanwhile).map(|(before, meanwhile)| meanwhile.p99_ms / before.p99_ms),
        used: used.collect(),
    })
}

/// Waits until a member has all slots up to this one on its disk.
async fn caught_up(member: &Member, target: u64) -> anyhow::Result<()> {
    let (mut last, mut since) = (0, Instant::now());
    let client = member.client()?;
    loop {
        let durable = synod_client::wire::status(&client)
            .await
            .context("the new member does not respond")?
            .durable_through;
        if durable >= target {
            return Ok(());
        }
        if durable > last {
            (last, since) = (durable, Instant::now());
        }
        if since.elapsed() > TIMEOUT {
            bail!("the new member stays at slot {durable} of {target}");
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn print_result(round: &Round, output: Format) -> anyhow::Result<()> {
    if output == Format::Json {
        println!("{}", serde_json::to_string(round)?);
        return Ok(());
    }
    let kind = if round.loaded { "loaded" } else { "idle" };
    println!(
        "{}. {kind}: {:.0} MiB, {} slots in {:.2} s: {:.0} MiB/s",
        round.round, round.log_mib, round.slots, round.seconds, round.mib_per_second
    );
    for (name, append_stats) in [("before", round.before), ("meanwhile", round.meanwhile)] {
        if let Some(AppendStats { entries_per_second, p50_ms, p99_ms, max_ms }) = append_stats {
            println!(
                "   appends {name}: {entries_per_second:.0}/s, p50 {p50_ms:.1}, p99 {p99_ms:.1}, max {max_ms:.0} ms"
            );
        }
    }
    for used in &round.used {
        println!(
            "   {} ({}): {:.1} s of a core, {:.0} MiB written, {:.0} MiB resident at most",
            used.member, used.role, used.cpu_seconds, used.written_mib, used.peak_resident_mib
        );
    }
    Ok(())
}
