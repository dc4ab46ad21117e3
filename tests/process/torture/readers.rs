//! Readers under load: what they see is as fresh as promised, without gaps or duplicates, and never changes.

use crate::common::{Member, TIMEOUT};
use futures::{StreamExt, TryStreamExt};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use synod_client::{Client, Consistency, Entry, ReadOptions, Reason, RequestError, Resource};
use tokio::task::JoinHandle;

/// Pause between two calls of a reader.
const PAUSE: Duration = Duration::from_millis(20);

/// What the writers and readers of a run know about the log.
#[derive(Default)]
pub(crate) struct KnownLog {
    /// The highest index that was acknowledged or shown to a reader.
    through: AtomicU64,
    /// Digest of the entry shown at each index, from 1.
    printed: Mutex<Vec<Option<u64>>>,
    /// Reads that lacked entries which they had to contain.
    stale: AtomicU64,
    /// Entries with an unexpected index.
    holes: AtomicU64,
    /// Entries that differ from what was shown at their index before.
    differing: AtomicU64,
    reads: AtomicU64,
}

/// The results of the readers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub(crate) struct Seen {
    /// Completed reads, without those that a fault interrupted.
    pub(crate) reads: u64,
    pub(crate) stale: u64,
    pub(crate) holes: u64,
    pub(crate) differing: u64,
}

impl KnownLog {
    pub(crate) fn through(&self) -> u64 {
        self.through.load(Ordering::SeqCst)
    }

    pub(crate) fn extend_through(&self, index: u64) {
        self.through.fetch_max(index, Ordering::SeqCst);
    }

    /// Records that an entry was shown. All later ones at its index must be equal.
    pub(crate) fn record_delivery(&self, index: u64, payload: &[u8]) {
        let mut digest = DefaultHasher::new();
        payload.hash(&mut digest);
        let mut printed = self.printed.lock().unwrap();
        let place = usize::try_from(index).unwrap();
        if printed.len() <= place {
            printed.resize(place + 1, None);
        }
        let first = *printed[place].get_or_insert(digest.finish());
        if first != digest.finish() {
            self.differing.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn seen(&self) -> Seen {
        let count = |number: &AtomicU64| number.load(Ordering::Relaxed);
        Seen {
            reads: count(&self.reads),
            stale: count(&self.stale),
            holes: count(&self.holes),
            differing: count(&self.differing),
        }
    }
}

/// Kinds of readers.
#[derive(Clone, Copy, Debug)]
enum Kind {
    Linearizable,
    Sequential,
    Subscribed,
}

/// One reader, which begins with the first entry.
struct Reader {
    client: Client,
    known: Arc<KnownLog>,
    /// The last index that it has seen.
    last: u64,
    calls: u64,
}

impl Reader {
    fn take(&mut self, entry: &Entry) {
        if entry.index != self.last + 1 {
            self.known.holes.fetch_add(1, Ordering::Relaxed);
        }
        self.last = entry.index;
        self.known.record_delivery(entry.index, &entry.payload);
        self.known.extend_through(entry.index);
    }

    /// Reads new entries and checks that none is missing: a read must contain everything that was known
    /// before the request, or, for a sequential read, everything that this client has seen or named.
    async fn read(&mut self, consistency: Consistency) -> Result<(), RequestError> {
        self.calls += 1;
        let floor = match consistency {
            Consistency::Linearizable => self.known.through(),
            // Occasionally it has learned of an index elsewhere.
            _ if self.calls.is_multiple_of(8) => {
                let heard = self.known.through();
                self.client.not_before(heard);
                heard
            }
            _ => self.last,
        };
        let options = ReadOptions { consistency, ..ReadOptions::default() };
        let mut entries = self.client.read(self.last + 1, options);
        while let Some(entry) = entries.try_next().await? {
            self.take(&entry);
        }
        let tail = self.client.tail(consistency).await?;
        if self.last < floor || tail < self.last {
            self.known.stale.fetch_add(1, Ordering::Relaxed);
        }
        self.known.reads.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Follows the log until `stop` is set and the end is reached.
    async fn follow(&mut self, stop: &AtomicBool) -> Result<(), RequestError> {
        let mut entries = self.client.subscribe(self.last + 1).await?;
        while !self.is_over(stop) {
            // A timeout, since it could otherwise wait after `stop` for an entry that never comes.
            match tokio::time::timeout(PAUSE, entries.next()).await {
                Ok(Some(entry)) => self.take(&entry?),
                Ok(None) => break,
                Err(_) => {}
            }
        }
        self.known.reads.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    fn is_over(&self, stop: &AtomicBool) -> bool {
        stop.load(Ordering::SeqCst) && self.last >= self.known.through()
    }

    async fn run(mut self, kind: Kind, stop: Arc<AtomicBool>) {
        while !self.is_over(&stop) {
            let result = match kind {
                Kind::Linearizable => self.read(Consistency::Linearizable).await,
                Kind::Sequential => self.read(Consistency::Sequential).await,
                Kind::Subscribed => self.follow(&stop).await,
            };
            if result.is_err_and(|error| error.kind() == Reason::Internal.of(Resource::Index)) {
                self.known.holes.fetch_add(1, Ordering::Relaxed);
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// One reader of each kind at each member.
pub(crate) struct Readers {
    tasks: Vec<(String, JoinHandle<()>)>,
    stop: Arc<AtomicBool>,
}

impl Readers {
    pub(crate) fn start(members: &[Member], known: &Arc<KnownLog>) -> Readers {
        let (mut tasks, stop) = (Vec::new(), Arc::new(AtomicBool::new(false)));
        for member in members {
            for kind in [Kind::Linearizable, Kind::Sequential, Kind::Subscribed] {
                let reader = Reader { client: member.client(), known: known.clone(), last: 0, calls: 0 };
                let task = tokio::spawn(reader.run(kind, stop.clone()));
                tasks.push((format!("{kind:?} at {}", member.name), task));
            }
        }
        Readers { tasks, stop }
    }

    /// Waits until each reader has seen all acknowledged entries. The writers must have ended.
    pub(crate) async fn end(self) {
        self.stop.store(true, Ordering::SeqCst);
        for (name, task) in self.tasks {
            let ended = tokio::time::timeout(TIMEOUT, task).await;
            ended.unwrap_or_else(|_| panic!("{name}: never shown what was acknowledged")).unwrap();
        }
    }
}
