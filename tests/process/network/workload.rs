//! Clients that append and read at a fixed rate, and the checks of their progress and their history.
//!
//! The load of the torture tests does not fit here: it runs at full speed, and its reads give up before a slow link
//! can respond.

use super::testbed::{POLL_INTERVAL, Testbed};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use synod_client::{AppendOptions, Client};
use synod_linearizability::{History, Operation, Outcome, value_of};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Interval, MissedTickBehavior};

/// Each client starts at most one request in this time.
const INTERVAL: Duration = Duration::from_millis(200);
/// The size of an ordinary entry: more than a packet of 1,400 bytes holds.
pub(super) const ENTRY_BYTES: usize = 2_000;
/// Writers of a bulk load. Each waits for its response, so it takes several to keep the rate on a busy machine.
const BULK_WRITERS: usize = 8;
/// Bulk entries in each second.
pub(super) const BULK_ENTRIES_PER_SECOND: usize = BULK_WRITERS * 1_000 / INTERVAL.as_millis() as usize;
/// Appends, and also reads, that must succeed at a member to count as progress. The first may predate the fault.
const PROGRESS: u64 = 4;
/// Leadership has settled when it has not changed for ten default election timeouts.
const SETTLED: Duration = Duration::from_secs(10);
/// How long a member that gave up leadership is watched.
const PROBATION: Duration = Duration::from_secs(30);

/// Successful requests at one member.
#[derive(Default)]
struct Counts {
    appends: AtomicU64,
    reads: AtomicU64,
}

pub(super) struct Workload {
    history: History,
    /// For each member.
    counts: Vec<Arc<Counts>>,
    stop: watch::Sender<bool>,
    tasks: JoinSet<()>,
}

impl Workload {
    /// Starts a writer and a linearizable reader at each of these members.
    pub(super) fn start(testbed: &Testbed, members: &[usize]) -> Workload {
        let counts = testbed.cluster.members.iter().map(|_| Arc::default()).collect();
        let (history, stop) = (History::default(), watch::Sender::new(false));
        let mut workload = Workload { history, counts, stop, tasks: JoinSet::new() };
        members.iter().for_each(|member| workload.add_clients(testbed, *member));
        workload
    }

    /// Starts a writer and a linearizable reader at one more member.
    pub(super) fn add_clients(&mut self, testbed: &Testbed, member: usize) {
        self.add_writer(testbed, member, ENTRY_BYTES);
        self.tasks.spawn(self.worker(testbed, member).read());
    }

    /// Starts writers that together append this many bytes in each second.
    pub(super) fn add_bulk_writers(&mut self, testbed: &Testbed, member: usize, bytes_per_second: usize) {
        for _ in 0..BULK_WRITERS {
            self.add_writer(testbed, member, bytes_per_second / BULK_ENTRIES_PER_SECOND);
        }
    }

    fn add_writer(&mut self, testbed: &Testbed, member: usize, entry_bytes: usize) {
        self.tasks.spawn(self.worker(testbed, member).append(self.tasks.len(), entry_bytes));
    }

    fn worker(&self, testbed: &Testbed, member: usize) -> Worker {
        let mut ticks = tokio::time::interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let (history, counts) = (self.history.clone(), self.counts[member].clone());
        Worker { client: testbed.client(member), history, counts, ticks, stop: self.stop.subscribe() }
    }

    /// The appends and the reads that have succeeded at a member.
    fn successes(&self, member: usize) -> (u64, u64) {
        let counts = &self.counts[member];
        (counts.appends.load(Ordering::Relaxed), counts.reads.load(Ordering::Relaxed))
    }

    /// Waits until further appends and reads have succeeded at each of these members.
    pub(super) async fn expect_progress(&self, testbed: &Testbed, members: &[usize]) {
        let before: Vec<_> = members.iter().map(|member| self.successes(*member)).collect();
        let check = async || {
            let mut stuck = Vec::new();
            for (member, (appends_before, reads_before)) in members.iter().zip(&before) {
                let (appends, reads) = self.successes(*member);
                let (appends, reads) = (appends - appends_before, reads - reads_before);
                if appends < PROGRESS || reads < PROGRESS {
                    stuck.push(format!("n{member}: {appends} appends, {reads} reads"));
                }
            }
            if stuck.is_empty() { Ok(()) } else { Err(stuck) }
        };
        testbed.wait_for("appends and reads succeed", check).await;
    }

    /// Checks that the appends and reads of one more client succeed, such as one behind a proxy. Call it only once,
    /// since the entries of a history must be unique.
    pub(super) async fn expect_progress_of(&self, testbed: &Testbed, client: &Client, entry_bytes: usize) {
        let requests = async {
            for number in 0..PROGRESS {
                let entry = entry(usize::MAX, number, entry_bytes);
                self.history.append(client, entry, AppendOptions::default()).await.unwrap();
                self.history.tail(client).await.unwrap();
            }
        };
        tokio::time::timeout(testbed.deadline, requests).await.expect("the client's requests succeed");
    }

    /// Repeats an append of this size at a member until one succeeds. Call it only once for each member.
    pub(super) async fn expect_append(&self, testbed: &Testbed, member: usize, entry_bytes: usize) {
        let client = testbed.client(member);
        let attempts = async {
            for number in 0.. {
                let entry = entry(usize::MAX - 1 - member, number, entry_bytes);
                if self.history.append(&client, entry, AppendOptions::default()).await.is_ok() {
                    return;
                }
                tokio::time::sleep(INTERVAL).await;
            }
        };
        tokio::time::timeout(testbed.deadline, attempts).await.expect("an append succeeds");
    }

    /// Waits until another member leads, and checks that the former leader does not take over again.
    pub(super) async fn expect_handover(&self, testbed: &Testbed, former: usize, others: &[usize]) {
        let check = async || match testbed.leadership().await {
            Some(leadership) if leadership.member != former => Ok(()),
            unchanged => Err(unchanged),
        };
        testbed.wait_for("another member leads", check).await;
        let watch_former = async {
            let began = Instant::now();
            while began.elapsed() < PROBATION {
                let leader = testbed.leadership().await.map(|leadership| leadership.member);
                assert_ne!(leader, Some(former), "the former leader took over again");
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::join!(watch_former, self.expect_progress(testbed, others));
    }

    /// Ends a test while its conditions still hold. Leadership must settle, these members must make progress and serve
    /// the whole log, and Porcupine must accept the history.
    pub(super) async fn finish(mut self, testbed: &Testbed, members: &[usize]) {
        tokio::join!(expect_settled_leadership(testbed), self.expect_progress(testbed, members));
        self.stop.send_replace(true);
        while let Some(ended) = self.tasks.join_next().await {
            ended.unwrap();
        }
        let read_log = async |member: &usize| self.history.read(&testbed.client(*member), 1).await.unwrap();
        futures::future::join_all(members.iter().map(read_log)).await;
        // The checker takes the last read for the final log. An abandoned append may be applied during the reads above.
        read_log(&members[0]).await;
        let checked = tokio::task::block_in_place(|| self.history.check(&testbed.dir.join("history.jsonl")));
        eprintln!("{}", checked.unwrap());
    }
}

async fn expect_settled_leadership(testbed: &Testbed) {
    let (mut current, mut since) = (None, Instant::now());
    let check = async || {
        // A leader that is slow to report its status has not changed: its successor would have another epoch.
        let Some(leadership) = testbed.leadership().await else { return Err(None) };
        if current != Some(leadership) {
            (current, since) = (Some(leadership), Instant::now());
        }
        if since.elapsed() >= SETTLED { Ok(()) } else { Err(current) }
    };
    testbed.wait_for("leadership settles", check).await;
}

/// One client, which sends one request at a time.
struct Worker {
    client: Client,
    history: History,
    counts: Arc<Counts>,
    ticks: Interval,
    stop: watch::Receiver<bool>,
}

impl Worker {
    async fn append(mut self, writer: usize, entry_bytes: usize) {
        for number in 0.. {
            self.ticks.tick().await;
            let (entry, call) = (entry(writer, number, entry_bytes), self.history.now());
            let append = self.history.append(&self.client, entry.clone(), AppendOptions::default());
            // A request at a member that cannot serve would delay the end of the test until its timeout.
            tokio::select! {
                result = append => self.counts.appends.fetch_add(result.is_ok().into(), Ordering::Relaxed),
                _ = self.stop.changed() => return self.history.record(call, abandoned_append(&entry)),
            };
        }
    }

    async fn read(mut self) {
        loop {
            self.ticks.tick().await;
            tokio::select! {
                result = self.history.tail(&self.client) => {
                    self.counts.reads.fetch_add(result.is_ok().into(), Ordering::Relaxed);
                }
                _ = self.stop.changed() => return,
            }
        }
    }
}

fn abandoned_append(entry: &str) -> Operation {
    let (value, outcome) = (value_of(entry.as_bytes()), Outcome::Unknown);
    Operation::Append { value, expected: None, fence: None, labels: 0, condition: None, outcome }
}

/// A unique entry. Its padding is pseudo-random (xorshift), so that compression cannot make a narrow link wide.
pub(super) fn entry(writer: usize, number: u64, bytes: usize) -> String {
    let mut entry = format!("{writer} {number} ").into_bytes();
    let mut state = value_of(&entry);
    while entry.len() < bytes {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        let ascii = state & u64::from_ne_bytes([0x7f; 8]);
        entry.extend_from_slice(&ascii.to_le_bytes());
    }
    entry.truncate(bytes);
    String::from_utf8(entry).unwrap()
}
