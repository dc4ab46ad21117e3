//! The history of a round, for the linearizability checker (docs: design/testing.md, "Linearizability").

use std::path::PathBuf;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

use synod_linearizability::{Clients, History, Operation, Outcome};

use crate::OrPanic;
use crate::Test;
use crate::load::{Load, Outcomes};
use crate::synod::PODS;

/// Pause between two operations of a client.
const PAUSE: Duration = Duration::from_millis(50);
/// Interval between two checks whether a sidecar's container was replaced.
const POLL: Duration = Duration::from_secs(1);

/// Clients on this machine, at the sockets of the first three pods.
pub(super) struct Recorder {
    history: History,
    clients: Clients,
    /// Dropping it ends the thread that keeps the links current.
    _linking: Sender<()>,
}

impl Recorder {
    /// Starts the clients.
    pub(super) fn start(test: &Test) -> Recorder {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let links: Vec<PathBuf> = PODS.iter().map(|pod| dir.path().join(pod)).collect();
        let history = History::default();
        let clients = Clients::start(&history, &links, PAUSE);
        let (cluster, namespace) = (test.local().clone(), test.namespace.clone());
        let (linking, ended) = channel();
        std::thread::spawn(move || {
            // A socket's path has the pid of its container, so the clients connect through symbolic links.
            while ended.recv_timeout(POLL) == Err(RecvTimeoutError::Timeout) {
                for pod in PODS.iter().filter(|pod| !dir.path().join(pod).exists()) {
                    let Ok(container) = cluster.container(&namespace, pod, "synod") else { continue };
                    let link = dir.path().join(pod);
                    // There is no link the first time.
                    drop(std::fs::remove_file(&link));
                    std::os::unix::fs::symlink(container.socket(), link)
                        .expect("a link in a temporary directory");
                }
            }
        });
        Recorder { history, clients, _linking: linking }
    }

    /// Records the entries that were appended for the remote clients, by index and payload.
    pub(super) fn record_probes(&self, probes: &[(u64, String)]) {
        for (index, payload) in probes {
            record_append(
                &self.history,
                synod_linearizability::value_of(payload.as_bytes()),
                Outcome::Appended { index: *index },
            );
        }
    }

    /// Stops the clients and the writers, and has every pod's log checked.
    ///
    /// # Panics
    /// If an entry was lost, or the history is not shown to be linearizable.
    pub(super) fn finish(self, test: &Test, load: Load, round: u64) -> usize {
        let Recorder { history, clients, .. } = self;
        clients.stop();
        let result = load.verify_with(test, &PODS, |outcomes, logs| {
            record_writers(&history, outcomes);
            for digests in logs {
                let values = digests.iter().map(|digest| digest_to_value(digest)).collect();
                history.record(history.now(), Operation::Read { from: 1, values });
            }
        });
        result.assert_no_loss();
        let path = crate::root().join(format!("target/chaos/history-{round}.jsonl"));
        println!("{}", history.check(&path).or_panic());
        result.acknowledged
    }
}

/// Converts a SHA-256 in hexadecimal as [`synod_linearizability::value_of`] does.
fn digest_to_value(sha256: &str) -> u64 {
    u64::from_str_radix(&sha256[..16], 16).expect("a digest in hexadecimal")
}

/// Records the appends of the writers in the pods. They run on no common monotonic clock and are restarted, so each
/// counts as open for the whole round.
fn record_writers(history: &History, outcomes: &Outcomes) {
    let appended =
        outcomes.acknowledged.iter().map(|entry| (&entry.sha256, Outcome::Appended { index: entry.index }));
    for (sha256, outcome) in appended.chain(outcomes.unknown.iter().map(|sha256| (sha256, Outcome::Unknown)))
    {
        record_append(history, digest_to_value(sha256), outcome);
    }
}

fn record_append(history: &History, value: u64, outcome: Outcome) {
    let append =
        Operation::Append { value, expected: None, fence: None, labels: 0, condition: None, outcome };
    history.record(Duration::ZERO, append);
}
