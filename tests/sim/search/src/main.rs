//! `synod-search`: visits every state of small cases of the consensus core.

use clap::Parser;
use std::time::Duration;
use synod_search::bounds::Reductions;
use synod_search::report::{Case, Limits, search};

/// Visits every state that a small cluster can reach, and checks each.
///
/// The consensus core is driven through every order of messages, writes, timeouts and crashes within the
/// bounds. If a property is violated, a shortest path to it is printed, and the exit code is 1.
#[derive(Debug, Parser)]
#[command(version, about)]
struct Arguments {
    /// Which case: `leaders` (3 members, 2 slots, two competing leaders, one crash), `growth` (2 members become 3
    /// while leaders compete), `recovery` (a follower loses the end of its WAL), or `all`
    #[arg(default_value = "all", value_parser = ["leaders", "growth", "recovery", "all"])]
    case: String,
    /// Use the small bounds of `make suite NAME=search`
    #[arg(long)]
    small: bool,
    /// Writes take time: a member may process further input before they are durable
    #[arg(long)]
    slow_disks: bool,
    /// Nacks are delivered too
    #[arg(long)]
    nacks: bool,
    /// Disable these reductions, which make a search smaller and hide nothing
    #[arg(long, value_delimiter = ',', value_parser = ["mail", "writes", "traces", "quiet", "all"])]
    without: Vec<String>,
    /// Campaigns of each competing leader: one number for all, or one for each in the order of the members,
    /// as in `2,1`
    #[arg(long, value_delimiter = ',')]
    rounds: Vec<u8>,
    /// Number of slots: Accepts for higher ones are lost
    #[arg(long)]
    slots: Option<u64>,
    /// Total number of crashes
    #[arg(long)]
    crashes: Option<u8>,
    /// Search depth first: takes a tenth of the memory, but does not find a shortest path
    #[arg(long)]
    depth_first: bool,
    /// Stop after this many states
    #[arg(long)]
    states: Option<usize>,
    /// Stop after this many seconds
    #[arg(long)]
    seconds: Option<u64>,
    /// `text` or `json`
    #[arg(short, long, default_value = "text", value_parser = ["text", "json"])]
    output: String,
    /// Enable a mutant by its name, as in sidecar/log/src/mutants.rs
    #[cfg(feature = "mutants")]
    #[arg(long)]
    plant: Option<String>,
}

fn reductions(of_case: Reductions, without: &[String]) -> Reductions {
    let keeps = |name: &str| !without.iter().any(|other| other == name || other == "all");
    Reductions {
        mail: of_case.mail && keeps("mail"),
        writes: of_case.writes && keeps("writes"),
        traces: of_case.traces && keeps("traces"),
        quiet: of_case.quiet && keeps("quiet"),
    }
}

pub(crate) fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    #[cfg(feature = "mutants")]
    if let Some(name) = &arguments.plant {
        let bug = synod_log::mutants::Mutant::ALL.iter().find(|bug| bug.name() == name);
        synod_log::mutants::enable(*bug.ok_or_else(|| anyhow::anyhow!("no mutant is named {name}"))?);
    }
    let cases: Vec<Case> = [Case::Leaders, Case::Growth, Case::Recovery]
        .into_iter()
        .filter(|case| arguments.case == "all" || arguments.case == case.name())
        .collect();
    let limits = Limits {
        states: arguments.states,
        time: arguments.seconds.map(Duration::from_secs),
        progress: true,
        depth_first: arguments.depth_first,
    };
    let mut reports = Vec::new();
    for case in cases {
        let mut bounds = case.bounds(!arguments.small);
        bounds.slow_disks |= arguments.slow_disks;
        bounds.nacks |= arguments.nacks;
        bounds.reductions = reductions(bounds.reductions, &arguments.without);
        bounds.slots = arguments.slots.unwrap_or(bounds.slots);
        bounds.crashes = arguments.crashes.unwrap_or(bounds.crashes);
        for (left, rounds) in bounds.timeouts.values_mut().zip(arguments.rounds.iter().cycle()) {
            *left = *rounds;
        }
        let report = search(case, bounds, limits);
        if arguments.output == "text" {
            print!("{report}");
        }
        reports.push(report);
    }
    if arguments.output == "json" {
        let all: Vec<_> = reports.iter().map(synod_search::report::Report::to_json).collect();
        println!("{:#}", serde_json::Value::from(all));
    }
    std::process::exit(i32::from(!reports.iter().all(|report| report.is_success())));
}
