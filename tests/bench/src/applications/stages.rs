//! The CPU time of a member by stage, from samples of its stacks. It needs `perf`, and an executable with symbols.

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};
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

/// The CPU time of a stage for one operation, in microseconds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct StageTime {
    pub(super) stage: String,
    pub(super) leader_us: f64,
    pub(super) follower_us: f64,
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
            .context("perf cannot be started: install it, or leave out --stages")?;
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
