//! Load on a log during a test: writers in its pods, their outcomes, and the comparison with the log.

mod outcomes;
mod pod_writers;
mod target;
mod writers;

use std::collections::{HashMap, HashSet};
use std::time::{SystemTime, UNIX_EPOCH};

use serde::Deserialize;
use synod_cluster::run;

pub use outcomes::{Acknowledged, OutcomeLog, Outcomes};
pub use pod_writers::PodWriters;
pub use target::Target;
pub use writers::{Dedup, Writer};

use crate::Test;
use crate::synod::PODS;

/// The container of the example application.
const APPLICATION: &str = "journal";
/// Number of acknowledgements that show that the writers continue.
const MIN_PROGRESS: usize = 50;

/// The wall clock in milliseconds since 1970. On the local cluster, the writers use the same clock.
pub fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// Running writers.
#[derive(Debug)]
pub struct Load {
    writers: Vec<Writer>,
    pod_writers: Vec<PodWriters>,
    outcome_log: OutcomeLog,
    began_ms: u64,
    /// The container in which they run; `None` for this machine.
    container: Option<&'static str>,
}

/// The results of a load.
#[derive(Debug)]
pub struct LoadResult {
    /// Number of acknowledged entries.
    pub acknowledged: usize,
    /// Number of rejected requests.
    pub rejected: usize,
    /// Number of requests with an unknown outcome.
    pub unknown: usize,
    /// Acknowledged entries that are missing at their index in at least one of the logs.
    pub lost: usize,
    /// Entries that occur more than once.
    pub duplicated: usize,
    /// The longest time without an acknowledgement, in milliseconds.
    pub longest_gap_ms: u64,
}

/// One line of `journal cat -o json`.
#[derive(Deserialize)]
struct Line {
    index: u64,
    sha256: String,
}

fn target(test: &Test, pod: &str, container: Option<&str>) -> Target {
    let (cluster, namespace) = (test.cluster.clone(), test.namespace.clone());
    Target { cluster, namespace, pod: pod.to_owned(), container: container.map(str::to_owned) }
}

/// The whole log in a pod, as `journal cat -o json` prints it.
fn read(test: &Test, pod: &str, container: Option<&str>) -> synod_cluster::Result<String> {
    let cat = ["cat", "-o", "json"];
    match container {
        Some(container) => {
            test.try_kubectl(&[&["exec", pod, "-c", container, "--", "journal"][..], &cat].concat())
        }
        None => run::output(&mut target(test, pod, None).journal(&cat)?.command),
    }
}

impl Load {
    /// Starts a writer in each of the pods, whose application must be the journal, and waits
    /// until entries are acknowledged.
    ///
    /// # Panics
    /// If no entry is acknowledged within a minute.
    pub fn start(test: &Test, pods: &[&str]) -> Load {
        Load::begin(test, pods, Some(APPLICATION))
    }

    /// As [`Load::start`], for pods without an application that works: the writers run on this machine, and connect to the
    /// sockets in the pods.
    pub fn start_on_host(test: &Test, pods: &[&str]) -> Load {
        // Fails here on an external cluster, and not in a writer's thread.
        test.local();
        Load::begin(test, pods, None)
    }

    /// Records the outcomes of the pods in a test's namespace that run `journal write`, and waits until entries are
    /// acknowledged. End those pods before [`Load::verify`].
    pub fn follow_pods(test: &Test) -> Load {
        let outcome_log = OutcomeLog::default();
        let pod_writers = vec![PodWriters::follow(test.local(), &test.namespace, &outcome_log)];
        let load =
            Load { writers: Vec::new(), pod_writers, outcome_log, began_ms: now_ms(), container: None };
        load.wait_for_progress(test);
        load
    }

    /// Also records the outcomes of the pods of another test, which write to the same log.
    pub fn also_follow_pods(&mut self, test: &Test) {
        self.pod_writers.push(PodWriters::follow(test.local(), &test.namespace, &self.outcome_log));
    }

    fn begin(test: &Test, pods: &[&str], container: Option<&'static str>) -> Load {
        let outcome_log = OutcomeLog::default();
        let began_ms = now_ms();
        let writers = pods.iter().map(|pod| {
            // Keys, because the writers' pods may be deleted while they run.
            Writer::start(target(test, pod, container), pod, Dedup::Keys { minted_at: 0 }, &outcome_log)
        });
        let load =
            Load { writers: writers.collect(), pod_writers: Vec::new(), outcome_log, began_ms, container };
        load.wait_for_progress(test);
        load
    }

    /// Creates the log `log` with three members and the journal as its application, and starts writers in two
    /// of its pods; `storage` is added to its storage.
    pub fn with_new_log(test: &Test, storage: &str) -> Load {
        test.install_operator();
        test.apply_journal("log", 3, storage, "");
        test.wait_log("log", 3);
        Load::start(test, &PODS[..2])
    }

    /// Waits for further acknowledged entries.
    ///
    /// # Panics
    /// If there are not enough within two minutes, or if as many appends are rejected in the meantime.
    pub fn wait_for_progress(&self, test: &Test) {
        let enough = self.outcome_log.count() + MIN_PROGRESS;
        let too_many = self.outcome_log.rejections().0 + MIN_PROGRESS;
        test.wait("the writers' acknowledgements", 120, || {
            let (rejected, reason) = self.outcome_log.rejections();
            assert!(rejected < too_many, "the writers' appends are rejected: {reason:?}");
            (self.outcome_log.count() >= enough).then_some(())
        });
    }

    /// Waits until an append is rejected for this reason, such as `DISK_FULL`.
    ///
    /// # Panics
    /// If none is within two minutes.
    pub fn wait_for_rejection(&self, test: &Test, reason: &str) {
        test.wait(&format!("an append that is rejected with {reason}"), 120, || {
            self.outcome_log.rejections().1.filter(|last| last == reason)
        });
    }

    /// Waits until the writers continue, stops them, and checks the logs of these pods.
    ///
    /// # Panics
    /// If a request failed or an entry was lost.
    pub fn finish(self, test: &Test, pods: &[&str]) {
        self.wait_for_progress(test);
        self.verify(test, pods).assert_no_failures();
    }

    /// # Panics
    /// If a request has failed by now.
    pub fn assert_no_failures_so_far(&self) {
        let outcomes = self.outcome_log.outcomes();
        assert_eq!((outcomes.rejected, outcomes.unknown.len()), (0, 0), "rejected and unknown appends");
    }

    /// Ends the writers, whose pods are gone permanently. The outcomes of their last appends stay unknown.
    pub fn abandon_writers(&mut self) {
        self.writers.drain(..).for_each(Writer::abandon);
    }

    /// The longest time without an acknowledgement between two points in time, in milliseconds.
    pub fn longest_gap(&self, from_ms: u64, to_ms: u64) -> u64 {
        self.outcome_log.longest_gap(from_ms, to_ms)
    }

    /// Stops the writers, reads the whole log in each of the pods, and adds the results to the report.
    ///
    /// # Panics
    /// If a writer's output could not be parsed, or a log cannot be read.
    pub fn verify(self, test: &Test, pods: &[&str]) -> LoadResult {
        self.verify_with(test, pods, |_, _| {})
    }

    /// As [`Load::verify`], and passes the writers' outcomes and the digests of each pod's log to `inspect`.
    pub fn verify_with(
        self,
        test: &Test,
        pods: &[&str],
        inspect: impl FnOnce(&Outcomes, &[Vec<String>]),
    ) -> LoadResult {
        let ended_ms = now_ms();
        self.writers.into_iter().for_each(Writer::stop);
        self.pod_writers.into_iter().for_each(PodWriters::stop);
        let outcomes = self.outcome_log.outcomes();
        assert!(outcomes.unreadable.is_empty(), "no outcomes: {:?}", outcomes.unreadable);
        let mut result = LoadResult {
            acknowledged: outcomes.acknowledged.len(),
            rejected: outcomes.rejected,
            unknown: outcomes.unknown.len(),
            lost: 0,
            duplicated: 0,
            longest_gap_ms: self.outcome_log.longest_gap(self.began_ms, ended_ms),
        };
        let mut logs = Vec::new();
        for pod in pods {
            // An application that failed while there was no log waits for its kubelet to restart it, and a pod may just
            // be replaced.
            let text = test.wait(&format!("the log in {pod}"), 300, || {
                read(test, pod, self.container).inspect_err(|error| eprintln!("{error}")).ok()
            });
            let lines = text.lines().map(|line| serde_json::from_str(line).expect("an entry a line"));
            let log: Vec<Line> = lines.collect();
            let at: HashMap<u64, &str> = log.iter().map(|line| (line.index, line.sha256.as_str())).collect();
            let is_present = |entry: &&Acknowledged| at.get(&entry.index) == Some(&entry.sha256.as_str());
            result.lost +=
                outcomes.acknowledged.len() - outcomes.acknowledged.iter().filter(is_present).count();
            let mut seen = HashSet::new();
            result.duplicated += log.iter().filter(|line| !seen.insert(line.sha256.as_str())).count();
            logs.push(log.iter().map(|line| line.sha256.clone()).collect());
        }
        inspect(&outcomes, &logs);
        test.note(&result);
        println!("{result:?}");
        result
    }
}

impl LoadResult {
    /// # Panics
    /// If an acknowledged entry is not in the log exactly once and at its index.
    pub fn assert_no_loss(&self) {
        assert!(self.acknowledged > 0, "nothing was acknowledged");
        assert_eq!((self.lost, self.duplicated), (0, 0), "{self:?}");
    }

    /// # Panics
    /// If an entry was lost or a request failed: each request is retried for two minutes, whatever
    /// happens in the meantime.
    pub fn assert_no_failures(&self) {
        self.assert_no_loss();
        assert_eq!((self.rejected, self.unknown), (0, 0), "{self:?}");
    }
}
