//! The CPU time of a member by stage, from samples of its stacks. It needs `perf`, and an executable with symbols.

use super::plan::{self, System};
use super::results::{Results, SampledTurn, StageTime};
use super::tables::{markdown, number};
use anyhow::{Context, ensure};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use tokio::process::{Child, Command};

/// Samples of a busy thread in one turn. Each copies a stack of 32 KiB, so more would cost much disk space and time.
const SAMPLES: f64 = 3_000.0;
const CONSENSUS: &[&str] = &["synod-consensus"];

/// A sample matches if it is of one of the threads, and any of its frames contains one of the texts. An empty list matches all.
struct Stage {
    name: &'static str,
    threads: &'static [&'static str],
    frames: &'static [&'static str],
}

const fn stage(
    name: &'static str,
    threads: &'static [&'static str],
    frames: &'static [&'static str],
) -> Stage {
    Stage { name, threads, frames }
}

/// A sample belongs to the first stage that it matches, so a stage comes before those that call it.
#[rustfmt::skip]
const STAGES: &[Stage] = &[
    stage("WAL", &["synod-disk"], &[]),
    stage("redb", &["synod-mover", "synod-keeper", "synod-views"], &[]),
    stage("apply", CONSENSUS, &["::apply", "entry_cache::", "stream_cache::"]),
    stage("commands in the core", CONSENSUS, &["synod_log::"]),
    stage("the rest of the core", CONSENSUS, &["synod_paxos::", "replica::driver::"]),
    stage("gRPC to peers", CONSENSUS, &[]),
    stage("seal", &[], &["maintenance::sealing::", "history::writer::", "history::merge::"]),
    stage("load", &[], &["service::read::", "log_view::batch::", "log_view::entries::"]),
    stage("search", &[], &["log_view::search::"]),
    stage("tag and name index", &[], &["::indexer::", "::tag_index::", "synod_files::index::"]),
    stage("admission, response", &[], &["service::appends::", "service::admission::", "synod_api::convert::", "new_entries::", "append_view::", "StreamWorker"]),
    stage("gRPC to clients", &[], &["h2::", "hyper", "tonic", "synod_net::connections::", "synod_api::"]),
    stage("runtime, other", &[], &[]),
];

impl Stage {
    fn matches(&self, thread: &str, stack: &str) -> bool {
        let has_thread = self.threads.is_empty() || self.threads.contains(&thread);
        has_thread && (self.frames.is_empty() || self.frames.iter().any(|frame| stack.contains(frame)))
    }
}

/// What each stage of a tagged append should cost at the leader and at a follower, in microseconds. The design estimated these
/// from a profile of 0.3.0.
const BUDGETS: &[(&str, f64, f64)] = &[
    ("gRPC to clients", 2.3, 0.0),
    ("admission, response", 2.0, 0.0),
    ("commands in the core", 1.0, 0.3),
    ("the rest of the core", 1.7, 0.8),
    ("apply", 1.2, 1.2),
    ("gRPC to peers", 2.6, 1.6),
    ("WAL", 2.3, 2.0),
    ("redb", 1.7, 1.5),
    ("tag and name index", 0.6, 0.6),
    ("seal", 3.0, 3.0),
    ("runtime, other", 1.2, 1.0),
];
const MEMBER_BUDGET: (f64, f64) = (20.0, 12.0);
const CLIENT_BUDGET: f64 = 13.0;
/// The row to which the budgets apply.
const BUDGETED_ROW: &str = "stages/appends";

fn pair((leader_us, follower_us): (f64, f64)) -> String {
    format!("{leader_us:.1}; {follower_us:.1}")
}

/// A column for the baseline and one for Synod. Stages in which neither has spent time are left out.
fn table(sampled: &[SampledTurn], has_budgets: bool) -> String {
    let line = |name: &str, budget: String, cell: &dyn Fn(&SampledTurn) -> String| {
        let of = |system| sampled.iter().find(|one| one.turn.system == system).map(cell).unwrap_or_default();
        vec![
            name.to_owned(),
            of(System::Baseline),
            of(System::Synod),
            if has_budgets { budget } else { String::new() },
        ]
    };
    let mut rows = Vec::new();
    for stage in STAGES {
        let time = |one: &SampledTurn| {
            let time = one.stages.iter().find(|time| time.stage == stage.name);
            time.map_or((0.0, 0.0), |time| (time.leader_us, time.follower_us))
        };
        if sampled.iter().any(|one| time(one) != (0.0, 0.0)) {
            let budget = BUDGETS.iter().find(|budget| budget.0 == stage.name);
            let budget = budget.map(|budget| pair((budget.1, budget.2))).unwrap_or_default();
            rows.push(line(stage.name, budget, &|one| pair(time(one))));
        }
    }
    rows.push(line("**member**", pair(MEMBER_BUDGET), &|one| {
        pair((one.turn.leader_us(), one.turn.follower_us()))
    }));
    rows.push(line("Go client", number(CLIENT_BUDGET), &|one| number(one.turn.client_us)));
    rows.push(line("the turn", String::new(), &|one| {
        format!("{} s; seals: {}", one.turn.seconds, one.turn.seals)
    }));
    markdown("µs at the leader; at a follower|baseline|Synod|budget", &rows)
}

/// The table of the page of results; `None` unless it was measured.
pub(crate) fn published(results: &Results) -> Option<String> {
    let row = results.rows.get(BUDGETED_ROW).filter(|row| !row.sampled.is_empty())?;
    Some(table(&row.sampled, true))
}

/// A table for each row that was sampled.
pub(super) fn tables(results: &Results) -> String {
    let mut text = String::new();
    for work in plan::workloads() {
        let Some(row) = results.rows.get(work.id).filter(|row| !row.sampled.is_empty()) else { continue };
        text += &format!("\nStages of {}\n\n{}", work.title, table(&row.sampled, work.id == BUDGETED_ROW));
    }
    text
}

/// A running `perf record`, which is killed when this is dropped.
pub(super) struct Sampler {
    perf: Child,
    file: PathBuf,
    /// The leader and a follower.
    processes: [String; 2],
}

impl Sampler {
    /// Samples the processes during a turn of about `seconds`.
    pub(super) fn start(processes: [String; 2], seconds: f64, dir: &Path) -> anyhow::Result<Sampler> {
        let (file, frequency) = (dir.join("perf.data"), (SAMPLES / seconds).clamp(10.0, 500.0) as u32);
        let perf = Command::new("perf")
            .args(["record", "--quiet", "--no-buildid", "--no-buildid-cache", "--no-bpf-event"])
            // Virtual machines often have no hardware counters, and release builds have no frame pointers.
            .args(["--event=cpu-clock", "--call-graph=dwarf,32768", "--mmap-pages=2048"])
            .args([format!("--freq={frequency}"), format!("--pid={}", processes.join(","))])
            .arg("--output")
            .arg(&file)
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .context("perf cannot be started: install it, or measure no stages")?;
        Ok(Sampler { perf, file, processes })
    }

    /// Divides the CPU times of the leader and the follower, in microseconds, among the stages.
    pub(super) async fn finish(mut self, totals_us: [f64; 2]) -> anyhow::Result<Vec<StageTime>> {
        let id = self.perf.id().context("perf has ended")?;
        // It writes its file at SIGINT.
        Command::new("kill").args(["-s", "INT", &id.to_string()]).status().await?;
        self.perf.wait().await?;
        let mut script = Command::new("perf");
        script.args(["script", "--no-inline", "--fields=comm,pid,ip,sym", "--input"]).arg(&self.file);
        let output = script.output().await?;
        ensure!(output.status.success(), "perf script: {}", String::from_utf8_lossy(&output.stderr).trim());
        divide(&String::from_utf8_lossy(&output.stdout), &self.processes, totals_us)
    }
}

/// `samples` has a paragraph for each: a line with its thread and process, and then one for each frame.
fn divide(samples: &str, processes: &[String; 2], totals_us: [f64; 2]) -> anyhow::Result<Vec<StageTime>> {
    ensure!(
        samples.contains("synod_"),
        "the samples have no symbols: use an executable that is not stripped"
    );
    let mut counts = vec![[0.0; 2]; STAGES.len()];
    let mut totals = [0.0_f64; 2];
    for sample in samples.split("\n\n").map(str::trim) {
        let (head, stack) = sample.split_once('\n').unwrap_or((sample, ""));
        let Some((thread, process)) = head.trim().rsplit_once(' ') else { continue };
        let member = processes.iter().position(|id| id == process);
        let stage = STAGES.iter().position(|stage| stage.matches(thread.trim(), stack));
        if let Some((member, stage)) = member.zip(stage) {
            counts[stage][member] += 1.0;
            totals[member] += 1.0;
        }
    }
    let time = |(stage, counts): (&Stage, [f64; 2])| {
        let [leader_us, follower_us] =
            [0, 1].map(|member| totals_us[member] * counts[member] / totals[member].max(1.0));
        StageTime { stage: stage.name.to_owned(), leader_us, follower_us }
    };
    Ok(STAGES.iter().zip(counts).map(time).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_budgets_are_of_stages_and_add_up_to_that_of_a_member() {
        assert!(BUDGETS.iter().all(|budget| STAGES.iter().any(|stage| stage.name == budget.0)));
        let sums =
            BUDGETS.iter().fold((0.0_f64, 0.0_f64), |sums, budget| (sums.0 + budget.1, sums.1 + budget.2));
        assert_eq!((sums.0.round(), sums.1.round()), MEMBER_BUDGET);
    }

    #[test]
    fn each_sample_counts_once_for_its_own_member() -> anyhow::Result<()> {
        let samples = "synod-disk   7 \n\t1 fdatasync\n\n\
            synod-consensus   7 \n\t2 synod_log::State::apply\n\t3 synod_paxos::Core::step\n\n\
            tokio-rt-worker   7 \n\t4 synod_api::service::read::batch::Batch::read\n\t5 h2::server::poll\n\n\
            tokio-rt-worker   7 \n\n\
            synod-consensus   8 \n\t6 h2::codec::read\n\n";
        let processes = ["7", "8"].map(str::to_owned);
        let times = divide(samples, &processes, [40.0, 5.0])?;
        let used = times.iter().filter(|time| time.leader_us + time.follower_us > 0.0);
        assert_eq!(
            Vec::from_iter(used.map(|time| (time.stage.as_str(), time.leader_us, time.follower_us))),
            [
                ("WAL", 10.0, 0.0),
                ("apply", 10.0, 0.0),
                ("gRPC to peers", 0.0, 5.0),
                ("load", 10.0, 0.0),
                ("runtime, other", 10.0, 0.0)
            ]
        );
        assert!(divide("synod-disk   7 \n\t1 [unknown]\n\n", &processes, [1.0; 2]).is_err());
        Ok(())
    }
}
