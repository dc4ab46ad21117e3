//! Metrics.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use synod_log::state_machine::Reply;
use synod_net::access::AccessMetrics;
use synod_net::connections::{RequestMetrics, SocketMetrics};
use synod_paxos::{Notice, Rejection};

/// A gauge with the label `grant`.
pub type GaugeByGrant = Family<[(&'static str, String); 1], Gauge>;

/// Counters of a running member. Positions are not among them: they are read from the core at each scrape.
#[derive(Debug)]
pub struct Metrics {
    /// Connections, calls and messages that the sockets rejected or ended.
    pub sockets: SocketMetrics,
    /// Calls on the sockets.
    pub requests: RequestMetrics,
    /// Requests on the client port.
    pub access: AccessMetrics,
    /// Append calls received from clients.
    pub append_requests: Counter,
    /// Entries in those requests.
    pub append_entries: Counter,
    /// Append calls that succeeded.
    pub appended: Counter,
    /// Successful append calls that were duplicates of an earlier attempt.
    pub append_duplicates: Counter,
    /// Append calls that certainly appended nothing.
    pub append_rejected: Counter,
    /// Appends that were proposed again, because apply could not decide their condition or key.
    pub append_rechecks: Counter,
    /// Append calls whose outcome is unknown.
    pub append_unknown: Counter,
    /// Write batches of the core.
    pub commit_batches: Counter,
    /// Duration of a disk transaction, including its sync.
    pub commit_seconds: Histogram,
    /// Iterations of the driver's loop.
    pub loop_iterations: Counter,
    /// Times that a waiting claim has looked at its queue again.
    pub claim_wakeups: Counter,
    /// Loads of streams and gets of rows that the stream cache has served.
    pub stream_cache_hits: Counter,
    /// Those that it has not.
    pub stream_cache_misses: Counter,
    /// Records on this disk that failed their checksum or were missing.
    pub records_damaged: Counter,
    /// Damaged records that were rewritten, from memory or from a peer's copy.
    pub records_repaired: Counter,
    /// Proposals that got no vote from this member because this version cannot read them.
    pub proposals_unreadable: Counter,
    /// Damaged snapshots on this disk that were rewritten from memory.
    pub snapshots_repaired: Counter,
    /// Complete passes of the scrubber over the log.
    pub scrub_passes: Counter,
    /// Records read by the scrubber.
    pub scrub_records: Counter,
    /// Bytes read by the scrubber.
    pub scrub_bytes: Counter,
    /// Damage found by the scrubber that peers cannot heal: in files and index extents.
    pub scrub_unrepairable: Counter,
    /// The slot that the scrubber has reached.
    pub scrub_slot: Gauge,
    /// Times that a file of the tag index was found damaged or missing.
    pub index_damaged: Counter,
    /// Intact parts of the tag index that differed from the log.
    pub index_mismatches: Counter,
    /// History files that seals and rewrites wrote.
    pub history_files_written: Counter,
    /// Their bytes.
    pub history_written_bytes: Counter,
    /// Bytes of history files received from peers or the archive.
    pub history_fetched_bytes: Counter,
    /// Times that a history file on this disk was found damaged.
    pub history_files_damaged: Counter,
    /// History files that searches and listings visited.
    pub history_files_searched: Counter,
    /// Unsealed entries that listings read because the tag index lacked them.
    pub history_listing_scanned_entries: Counter,
    /// Seals and rewrites that failed at this member.
    pub history_task_failures: Counter,
    /// Files whose data this member dropped.
    pub history_evictions: Counter,
    /// Ranges requested from object storage for evicted entries.
    pub history_cold_requests: Counter,
    /// Bytes that those requests returned.
    pub history_cold_read_bytes: Counter,
    /// Those requests that failed or timed out.
    pub history_cold_failures: Counter,
    /// Open subscriptions and role watches of remote clients.
    pub grant_subscriptions: GaugeByGrant,
    /// Watches and subscriptions that were ended for lack of a leader.
    pub watches_cut_off: Counter,
    /// Times that a watch of locks fell behind and listed them again.
    pub lock_watch_restarts: Counter,
    /// Checkpoints saved through this member.
    pub checkpoints_saved: Counter,
    /// Bytes of checkpoints sent to peers.
    pub checkpoint_bytes_sent: Counter,
    /// Bytes of checkpoints received from peers.
    pub checkpoint_bytes_received: Counter,
    /// Checkpoints on this disk that failed a checksum.
    pub checkpoints_damaged: Counter,
    /// Checkpoints that the log names but this disk lacks.
    pub checkpoints_missing: Gauge,
}

impl Default for Metrics {
    fn default() -> Metrics {
        Metrics {
            sockets: SocketMetrics::default(),
            requests: RequestMetrics::default(),
            access: AccessMetrics::default(),
            append_requests: Counter::default(),
            append_entries: Counter::default(),
            appended: Counter::default(),
            append_duplicates: Counter::default(),
            append_rejected: Counter::default(),
            append_rechecks: Counter::default(),
            append_unknown: Counter::default(),
            commit_batches: Counter::default(),
            commit_seconds: Histogram::new(exponential_buckets(0.000_1, 2.0, 16)),
            claim_wakeups: Counter::default(),
            stream_cache_hits: Counter::default(),
            stream_cache_misses: Counter::default(),
            loop_iterations: Counter::default(),
            records_damaged: Counter::default(),
            records_repaired: Counter::default(),
            proposals_unreadable: Counter::default(),
            snapshots_repaired: Counter::default(),
            scrub_passes: Counter::default(),
            scrub_records: Counter::default(),
            scrub_bytes: Counter::default(),
            scrub_unrepairable: Counter::default(),
            scrub_slot: Gauge::default(),
            index_damaged: Counter::default(),
            index_mismatches: Counter::default(),
            history_files_written: Counter::default(),
            history_written_bytes: Counter::default(),
            history_fetched_bytes: Counter::default(),
            history_files_damaged: Counter::default(),
            history_files_searched: Counter::default(),
            history_listing_scanned_entries: Counter::default(),
            history_task_failures: Counter::default(),
            history_evictions: Counter::default(),
            history_cold_requests: Counter::default(),
            history_cold_read_bytes: Counter::default(),
            history_cold_failures: Counter::default(),
            grant_subscriptions: GaugeByGrant::default(),
            watches_cut_off: Counter::default(),
            lock_watch_restarts: Counter::default(),
            checkpoints_saved: Counter::default(),
            checkpoint_bytes_sent: Counter::default(),
            checkpoint_bytes_received: Counter::default(),
            checkpoints_damaged: Counter::default(),
            checkpoints_missing: Gauge::default(),
        }
    }
}

impl Metrics {
    /// Counts a notice of the core about records and snapshots.
    pub(crate) fn count_notice(&self, notice: &Notice) {
        match notice {
            Notice::Damaged { from: None, .. } => drop(self.records_damaged.inc()),
            Notice::Unreadable { .. } => drop(self.proposals_unreadable.inc()),
            Notice::Healed { .. } => drop(self.records_repaired.inc()),
            Notice::DamagedSnapshot { healed: true, .. } => drop(self.snapshots_repaired.inc()),
            _ => {}
        }
    }

    /// Counts the response to an append.
    pub(crate) fn count_append(&self, outcome: &Result<Reply, Rejection>) {
        if matches!(outcome, Ok(Reply::Appended { duplicate: true, .. })) {
            self.append_duplicates.inc();
        }
        match outcome {
            Ok(_) => self.appended.inc(),
            Err(Rejection::OutcomeUnknown) => self.append_unknown.inc(),
            Err(_) => self.append_rejected.inc(),
        };
    }
}
