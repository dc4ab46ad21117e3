//! The scrubber: rereads the whole log in the background at intervals, and has damaged slot records repaired from peers
//! (docs: design/storage.md, "The scrubber"; design/recovery.md, "Integrity").

use crate::maintenance::checkpoints::Checkpoints;
use crate::maintenance::file_store::local::Pacer;
use crate::maintenance::sealing;
use crate::replica::indexer;
use crate::replica::shared::Shared;
use crate::replica::telemetry::Metrics;
use crate::storage::{ScrubPosition, StorageError};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use synod_net::runtime::rate_limit::RateLimiter;
use synod_paxos::Slot;
use tokio::time::{Instant, sleep};

/// Bytes read in one step.
const STEP_BYTES: u64 = 1 << 20;
/// How long a damaged record may stay unhealed before it is reported.
const HEAL_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between checks for records that wait to be repaired.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Settings of the scrubber.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// Time from the start of one pass to the start of the next.
    pub every: Duration,
    /// Read rate in bytes per second.
    pub rate: u64,
}

impl Default for Options {
    fn default() -> Options {
        Options { every: Duration::from_secs(6 * 3_600), rate: 16 << 20 }
    }
}

/// Scrubs the log of this process's current member: a renewed disk gets a new identity.
pub struct Scrubber {
    /// The application's checkpoints, which are scrubbed too.
    pub checkpoints: Checkpoints,
    /// The member's shared state.
    pub shared: Arc<Shared>,
    /// Where passes and damage are counted.
    pub metrics: Arc<Metrics>,
    /// The directory that error messages name.
    pub data_dir: PathBuf,
    /// How often and how fast to read.
    pub options: Options,
}

impl Scrubber {
    /// Runs until the process stops.
    pub async fn run(self) {
        let pacer =
            Pacer { limiter: RateLimiter::new(self.options.rate), bytes: self.metrics.scrub_bytes.clone() };
        tokio::select! {
            () = self.shared.stopped() => {}
            () = self.scrub(&pacer) => {}
            () = self.scrub_checkpoints(&pacer) => {}
            () = self.report_unhealed_records() => {}
        }
    }

    async fn scrub(&self, pacer: &Pacer) {
        loop {
            let began = Instant::now();
            let scrubbed = self.scrub_once(&pacer.limiter).await;
            sealing::scrub(&self.shared.handle(), pacer).await;
            match scrubbed {
                Ok(()) => drop(self.metrics.scrub_passes.inc()),
                // The scrubber only reports an unreadable log. The member fails when it needs the data itself.
                Err(error) => tracing::error!(%error, "the log cannot be scrubbed; {}", self.advice()),
            }
            self.wait_for_next_pass(began).await;
        }
    }

    /// Checkpoints have their own passes, because a pass over a long history can take days.
    async fn scrub_checkpoints(&self, pacer: &Pacer) {
        loop {
            let began = Instant::now();
            self.checkpoints.scrub(pacer).await;
            self.wait_for_next_pass(began).await;
        }
    }

    async fn wait_for_next_pass(&self, began: Instant) {
        sleep(self.options.every.saturating_sub(began.elapsed()).max(Duration::from_secs(1))).await;
    }

    /// Reads the whole log once, and compares the tag index with it.
    async fn scrub_once(&self, limiter: &RateLimiter) -> Result<(), StorageError> {
        let mut next = Some(ScrubPosition::default());
        while let Some(position) = next {
            let handle = self.shared.handle();
            let found = handle.scrub(position, STEP_BYTES).await?;
            self.metrics.scrub_records.inc_by(found.records);
            self.metrics.scrub_bytes.inc_by(found.bytes);
            if let Some(ScrubPosition::Record(slot)) = found.next {
                self.metrics.scrub_slot.set(i64::try_from(slot.0).unwrap_or(i64::MAX));
            }
            found.damaged.into_iter().for_each(|slot| handle.report_damaged_record(slot));
            found.snapshots.into_iter().for_each(|slot| handle.report_damaged_snapshot(slot));
            for what in found.broken {
                self.metrics.scrub_unrepairable.inc();
                tracing::error!(what, "damaged, and cannot be repaired from peers; {}", self.advice());
            }
            limiter.acquire(usize::try_from(found.bytes).unwrap_or(usize::MAX)).await;
            next = found.next;
        }
        indexer::compare_with_log(&self.shared.handle(), limiter).await
    }

    /// Reports damaged records that no peer has supplied.
    async fn report_unhealed_records(&self) {
        let mut known: BTreeSet<Slot> = BTreeSet::new();
        let mut since = Instant::now();
        loop {
            sleep(CHECK_INTERVAL).await;
            let Ok(report) = self.shared.handle().status().await else { continue };
            let now: BTreeSet<Slot> = report.status.damaged.iter().copied().collect();
            if now.is_empty() || known.is_disjoint(&now) {
                since = Instant::now();
            }
            known = now;
            if !known.is_empty() && since.elapsed() >= HEAL_TIMEOUT {
                let slots: Vec<String> = known.iter().take(8).map(Slot::to_string).collect();
                tracing::error!(
                    count = known.len(),
                    slots = slots.join(" "),
                    "damaged records, and no peer has sent them for {} s: connect the others, or if they have lost \
                     them too, {}",
                    HEAL_TIMEOUT.as_secs(),
                    self.advice()
                );
                since = Instant::now();
            }
        }
    }

    /// The next step for an administrator.
    fn advice(&self) -> String {
        let dir = self.data_dir.display();
        format!(
            "stop this member and run `synod admin fsck {dir}` to see all of it; then remove it from its cluster \
             with `synod admin remove` and give it an empty volume"
        )
    }
}
