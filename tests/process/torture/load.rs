//! Writers that put load on the cluster, and the check of every member's log against their responses.

use super::readers::{KnownLog, Seen};
use crate::common::{Member, until};
use futures::TryStreamExt;
use serde::Serialize;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use synod_client::{AppendError, AppendOptions, Client, Consistency, ReadOptions, Reason};
use synod_linearizability::History;
use tokio::task::JoinHandle;

/// Time limit of an append, in which the cluster must recover.
const APPEND_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause after a rejected append.
const REJECTED_PAUSE: Duration = Duration::from_millis(20);

/// The content of `target/torture/report.json`.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Report {
    /// Processes that were killed with SIGKILL.
    pub(crate) kills: u64,
    /// Processes that were paused with SIGSTOP and continued with SIGCONT.
    pub(crate) pauses: u64,
    /// Disks that were frozen under a running member.
    pub(crate) stalls: u64,
    /// Links to a member that were slower than the load for a while.
    pub(crate) slow_links: u64,
    /// Disks with slow syncs for a while.
    pub(crate) slow_disks: u64,
    /// Disks that were filled under a running member.
    pub(crate) full_disks: u64,
    /// Silent connections to sockets and ports.
    pub(crate) silent: u64,
    /// Entries acknowledged while leases were on.
    pub(crate) under_leases: u64,
    /// The largest resident memory of any member, in bytes.
    pub(crate) memory: u64,
    pub(crate) readers: Seen,
    pub(crate) acknowledged: u64,
    pub(crate) unknown: u64,
    /// Acknowledged entries that were found, summed over all members.
    pub(crate) found: u64,
    pub(crate) lost: u64,
    pub(crate) duplicated: u64,
    pub(crate) reordered: u64,
    pub(crate) seconds: u64,
}

/// The response to one call of a writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcomes {
    /// At this index.
    Acknowledged(u64),
    /// Certainly not appended.
    Rejected,
    Unknown,
}

/// The writers of a run.
pub(crate) struct Load {
    writers: Vec<JoinHandle<Vec<Outcomes>>>,
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    rejected: Arc<AtomicU64>,
    pub(crate) known: Arc<KnownLog>,
    pub(crate) history: History,
}

/// The text of a request: the writer, the number of the request, and padding.
fn text(writer: usize, number: usize, padding: usize) -> String {
    format!("{writer} {number} {:padding$}", "")
}

fn parse(text: &[u8]) -> (usize, usize) {
    let text = std::str::from_utf8(text).expect("only writers write");
    let mut words = text.split(' ').map(|word| word.parse().expect("a number"));
    (words.next().expect("a writer"), words.next().expect("a call"))
}

/// Appends one entry after the other until it is stopped.
async fn write(
    client: Client,
    writer: usize,
    stop: Arc<AtomicBool>,
    counts: [Arc<AtomicU64>; 2],
    known: Arc<KnownLog>,
    history: History,
) -> Vec<Outcomes> {
    let options = || AppendOptions { timeout: Some(APPEND_TIMEOUT), ..AppendOptions::default() };
    let [acknowledged, rejected] = counts;
    let mut outcomes = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        // Sizes that fill pages in different ways, and occasionally one that needs several.
        let padding = if outcomes.len() % 64 == 63 { 9_000 } else { outcomes.len() * 37 % 400 };
        let entry = text(writer, outcomes.len(), padding);
        outcomes.push(match history.append(&client, entry, options()).await {
            Ok(appended) => {
                acknowledged.fetch_add(1, Ordering::Relaxed);
                known.extend_through(appended.first_index);
                Outcomes::Acknowledged(appended.first_index)
            }
            Err(AppendError::OutcomeUnknown(_)) => Outcomes::Unknown,
            Err(AppendError::NotAppended(error)) => {
                if error.reason == Reason::DiskFull {
                    rejected.fetch_add(1, Ordering::Relaxed);
                }
                Outcomes::Rejected
            }
            Err(error) => panic!("nobody asked for an index: {error}"),
        });
        if outcomes.last() == Some(&Outcomes::Rejected) {
            tokio::time::sleep(REJECTED_PAUSE).await;
        }
    }
    outcomes
}

impl Load {
    /// Starts this many writers, distributed over the members.
    pub(crate) fn start(members: &[Member], writers: usize) -> Load {
        let stop = Arc::new(AtomicBool::new(false));
        let (acknowledged, rejected) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
        let (known, history) = (Arc::new(KnownLog::default()), History::default());
        let start = |writer: usize| {
            let client = members[writer % members.len()].client();
            let counts = [acknowledged.clone(), rejected.clone()];
            tokio::spawn(write(client, writer, stop.clone(), counts, known.clone(), history.clone()))
        };
        let writers = (0..writers).map(start).collect();
        Load { writers, stop, acknowledged, rejected, known, history }
    }

    /// Number of acknowledged entries so far.
    pub(crate) fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// Waits for further acknowledged entries: a fault that overlaps with the previous one would test less.
    pub(crate) async fn advance(&self) {
        let before = self.acknowledged();
        until("appends go on", || async {
            if self.acknowledged() > before + 20 { Ok(()) } else { Err(before) }
        })
        .await;
    }

    /// Waits until a writer is rejected because disks are full.
    pub(crate) async fn is_rejected(&self) {
        let before = self.rejected.load(Ordering::Relaxed);
        until("appends are rejected", || async {
            if self.rejected.load(Ordering::Relaxed) > before { Ok(()) } else { Err(before) }
        })
        .await;
    }

    /// Stops the writers.
    pub(crate) async fn end(self) -> WriterResults {
        self.stop.store(true, Ordering::Relaxed);
        let mut outcomes = Vec::new();
        for writer in self.writers {
            outcomes.push(writer.await.unwrap());
        }
        WriterResults { outcomes, known: self.known }
    }

    /// Stops the writers and checks every member's log. Returns the number of rejected requests.
    pub(crate) async fn verify(self, members: &[Member], report: &mut Report) -> u64 {
        self.end().await.verify(members, report).await
    }
}

/// An entry that does not come from the writers.
pub(crate) const NON_WRITER_ENTRY: &[u8] = b"beside the load";

/// The responses that the writers of a run received.
pub(crate) struct WriterResults {
    outcomes: Vec<Vec<Outcomes>>,
    known: Arc<KnownLog>,
}

impl WriterResults {
    /// Reads and checks every member's log; all logs must be equal. Returns the number of rejected requests.
    pub(crate) async fn verify(&self, members: &[Member], report: &mut Report) -> u64 {
        let outcomes = &self.outcomes;
        let count = |is: fn(&Outcomes) -> bool| {
            outcomes.iter().flatten().filter(|outcomes| is(outcomes)).count() as u64
        };
        report.acknowledged = count(|outcomes| matches!(outcomes, Outcomes::Acknowledged(_)));
        report.unknown = count(|outcomes| *outcomes == Outcomes::Unknown);
        let mut digests = Vec::new();
        for member in members {
            // An interrupted read starts again.
            let read = until("the log is read", || async {
                let mut one = LogChecker::new(outcomes, &self.known);
                one.read(&member.client()).await.map_err(|error| format!("{}: {error:?}", member.name))?;
                Ok::<_, String>(one)
            })
            .await;
            report.found += read.found;
            report.duplicated += read.duplicated;
            report.reordered += read.reordered;
            report.lost += report.acknowledged - read.found;
            assert_eq!(read.rejected, 0, "{}: what was refused for certain is in the log", member.name);
            digests.push((read.digest.finish(), read.last));
        }
        assert!(digests.windows(2).all(|pair| pair[0] == pair[1]), "the logs differ: {digests:?}");
        // This includes the checks of the logs that were just read.
        report.readers = self.known.seen();
        count(|outcomes| *outcomes == Outcomes::Rejected)
    }
}

/// One member's log while it is being read.
struct LogChecker<'a> {
    outcomes: &'a [Vec<Outcomes>],
    known: &'a KnownLog,
    /// For each writer, which of its requests were found, and the last acknowledged one.
    seen: Vec<Vec<bool>>,
    newest: Vec<Option<usize>>,
    last: u64,
    digest: DefaultHasher,
    found: u64,
    duplicated: u64,
    reordered: u64,
    rejected: u64,
}

impl LogChecker<'_> {
    fn new<'a>(outcomes: &'a [Vec<Outcomes>], known: &'a KnownLog) -> LogChecker<'a> {
        LogChecker {
            outcomes,
            known,
            seen: outcomes.iter().map(|calls| vec![false; calls.len()]).collect(),
            newest: vec![None; outcomes.len()],
            last: 0,
            digest: DefaultHasher::new(),
            found: 0,
            duplicated: 0,
            reordered: 0,
            rejected: 0,
        }
    }

    async fn read(&mut self, client: &Client) -> Result<(), synod_client::RequestError> {
        let options = ReadOptions { consistency: Consistency::Linearizable, ..ReadOptions::default() };
        let mut entries = std::pin::pin!(client.read(1, options));
        while let Some(entry) = entries.try_next().await? {
            self.last += 1;
            assert_eq!(entry.index, self.last, "the log has no gaps");
            self.known.record_delivery(entry.index, &entry.payload);
            self.entry(&entry.payload);
        }
        Ok(())
    }

    fn entry(&mut self, payload: &[u8]) {
        payload.hash(&mut self.digest);
        if payload == NON_WRITER_ENTRY || payload.starts_with(synod_linearizability::PREFIX.as_bytes()) {
            return;
        }
        let (writer, call) = parse(payload);
        if std::mem::replace(&mut self.seen[writer][call], true) {
            self.duplicated += 1;
            return;
        }
        match self.outcomes[writer][call] {
            Outcomes::Acknowledged(index) => {
                self.found += 1;
                let in_order = self.newest[writer].is_none_or(|before| before < call);
                self.reordered += u64::from(index != self.last || !in_order);
                self.newest[writer] = Some(call);
            }
            Outcomes::Rejected => self.rejected += 1,
            Outcomes::Unknown => {}
        }
    }
}
