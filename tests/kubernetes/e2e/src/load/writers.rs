//! Writers, which stream their outcomes to the test as they happen.
//!
//! Each writer is `journal write` at a [`Target`]. In a container of the local cluster, it is started through its node's own
//! socket, so that it can be followed during a partition of the node. When its container ends, the writer is
//! restarted in the next one, beginning with the first entry without a reported outcome.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::process::{ChildStdout, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;
use synod_cluster::Result;

use super::target::{Journal, Target};
use super::{OutcomeLog, now_ms};

/// Entries per second of each writer. The log remembers 100,000 keys, each for an hour: at this rate two
/// writers can run for a quarter of an hour before a new key is rejected.
const RATE: &str = "50";
/// Entries per second of a writer on this machine. Most tests have one, and several tests share the processors.
const HOST_WRITER_RATE: &str = "20";
/// Maximum number of in-flight appends of each writer.
const IN_FLIGHT: &str = "4";
/// Seconds for which a writer retries each append: longer than any fault of the job lasts, so that it always
/// learns the outcome in the end.
const TIMEOUT: &str = "120";

/// How the log deduplicates a writer's retries.
#[derive(Debug, Clone, Copy)]
pub enum Dedup {
    /// By the client's session, which is every application's default. It ends with the process.
    Session,
    /// By a key for each entry, so that the writer can be killed and restarted.
    Keys {
        /// An index that the log had before the writer began.
        minted_at: u64,
    },
}

/// A writer that runs until it is stopped.
#[derive(Debug)]
pub struct Writer {
    stopping: Arc<AtomicBool>,
    abandoned: Arc<AtomicBool>,
    running: Arc<Mutex<Option<Command>>>,
    thread: JoinHandle<()>,
}

impl Writer {
    /// Starts a writer.
    pub fn start(target: Target, name: &str, dedup: Dedup, outcome_log: &OutcomeLog) -> Self {
        let stopping = Arc::new(AtomicBool::new(false));
        let abandoned = Arc::new(AtomicBool::new(false));
        let running = Arc::new(Mutex::new(None));
        let mut state = WriterState {
            target,
            name: name.to_owned(),
            run: format!("{name}-{}", now_ms()),
            dedup,
            outcome_log: outcome_log.clone(),
            reported: ReportedSeqs::default(),
        };
        let thread = {
            let (stopping, running) = (Arc::clone(&stopping), Arc::clone(&running));
            let abandoned = Arc::clone(&abandoned);
            std::thread::spawn(move || {
                loop {
                    let last = stopping.load(Ordering::SeqCst);
                    // The container may be gone or not exist yet, which is part of the test.
                    let finished = state.start(last, &running).unwrap_or(false);
                    if finished && stopping.load(Ordering::SeqCst) || abandoned.load(Ordering::SeqCst) {
                        return;
                    }
                    std::thread::sleep(Duration::from_millis(200));
                }
            })
        };
        Writer { stopping, abandoned, running, thread }
    }

    /// As [`Writer::stop`], but does not wait for another container to complete the open appends.
    pub fn abandon(self) {
        self.abandoned.store(true, Ordering::SeqCst);
        self.stop();
    }

    /// Lets the writer finish its open appends, and waits until all of them are in the outcome log.
    pub fn stop(self) {
        self.stopping.store(true, Ordering::SeqCst);
        while !self.thread.is_finished() {
            if let Some(command) = self.running.lock().as_mut() {
                terminate(command);
            }
            std::thread::sleep(Duration::from_millis(200));
        }
        let _ = self.thread.join();
    }
}

/// The entries whose outcomes are known.
#[derive(Debug, Default)]
struct ReportedSeqs {
    /// All entries up to this one.
    through: u64,
    /// Further entries after that.
    beyond: BTreeSet<u64>,
}

impl ReportedSeqs {
    fn record(&mut self, seq: u64) {
        if seq > self.through {
            self.beyond.insert(seq);
        }
        while self.beyond.remove(&(self.through + 1)) {
            self.through += 1;
        }
    }
}

/// The state of a writer across all its starts.
struct WriterState {
    target: Target,
    name: String,
    run: String,
    dedup: Dedup,
    outcome_log: OutcomeLog,
    reported: ReportedSeqs,
}

impl WriterState {
    /// Runs the writer once. If `last`, it only completes entries whose outcome an earlier run may not have
    /// reported. Returns whether it ended by itself with all outcomes reported.
    fn start(&mut self, last: bool, running: &Mutex<Option<Command>>) -> Result<bool> {
        let first = (self.reported.through + 1).to_string();
        let rate = if self.target.container.is_some() { RATE } else { HOST_WRITER_RATE };
        let mut args = vec!["write", "--id", &self.name, "--rate", rate];
        args.extend(["--in-flight", IN_FLIGHT, "--timeout", TIMEOUT]);
        let minted_at;
        match self.dedup {
            // Each process has its own session, and counts as a separate run.
            Dedup::Session => {}
            Dedup::Keys { minted_at: index } => {
                minted_at = index.to_string();
                args.extend(["--run", &self.run, "--keyed", "--first", &first, "--minted-at", &minted_at]);
            }
        }
        args.extend(if last { &["--count", IN_FLIGHT][..] } else { &["--until-signal"] });
        let Journal { mut command, terminate, sidecar } = self.target.journal(&args)?;
        let Ok(mut child) = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn() else {
            return Ok(false);
        };
        let mut kill = Command::new("sh");
        kill.args(["-c", &format!("kill {}", child.id())]);
        *running.lock() = Some(terminate.unwrap_or(kill));
        let stdout = child.stdout.take();
        std::thread::scope(|scope| {
            let reader = scope.spawn(|| stdout.map(|stdout| self.read(stdout)));
            // A writer on this machine ends with the container, too: the next one has its socket at another path.
            while let Some(sidecar) = sidecar.as_ref().filter(|_| !reader.is_finished()) {
                if !sidecar.exists() {
                    let _ = child.kill();
                }
                std::thread::sleep(Duration::from_millis(100));
            }
        });
        *running.lock() = None;
        Ok(child.wait().is_ok_and(|status| status.success()))
    }

    fn read(&mut self, stdout: ChildStdout) {
        let mut reader = BufReader::new(stdout);
        let mut line = String::new();
        // A killed writer may leave an incomplete line, whose outcome does not count as reported.
        while reader.read_line(&mut line).is_ok_and(|read| read > 0) && line.ends_with('\n') {
            if let Some(seq) = self.outcome_log.record(line.trim_end()) {
                self.reported.record(seq);
            }
            line.clear();
        }
    }
}

/// Terminates a child and reaps it.
fn terminate(terminate: &mut Command) {
    let _ = terminate.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).status();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writer_resumes_at_the_first_unreported_entry() {
        let mut reported = ReportedSeqs::default();
        for seq in [1, 2, 5, 4] {
            reported.record(seq);
        }
        assert_eq!(reported.through, 2);
        reported.record(3);
        assert_eq!((reported.through, reported.beyond.len()), (5, 0));
        reported.record(3);
        assert_eq!((reported.through, reported.beyond.len()), (5, 0));
    }
}
