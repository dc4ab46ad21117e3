//! What a leader proposes without a client's request: snapshot points, trims, and empty batches that advance log time (docs:
//! design/protocol.md, "Snapshots, checkpoints, trim").
//!
//! These decisions depend on queues, locks, consumers and retention, so they are here and not in the consensus crate.

use super::SystemState;
use crate::life_cycle::POINTS_PER_MAX_AGE;
use core::time::Duration;

/// Minimum time between two such batches.
const MIN_BATCH_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum time between them. A new leader may be unable to count the time since the last batch, so this bounds what a
/// change of the leader loses.
const MAX_BATCH_INTERVAL: Duration = Duration::from_secs(60);

impl SystemState {
    /// How long the log may be without a batch; `None` if nothing waits for log time. Only batches advance log time, so the
    /// leader of an idle log proposes empty ones (docs: reference/limits.md, "Log time").
    pub fn longest_pause(&self) -> Option<Duration> {
        // Log time stands still, so no batch would end the wait.
        if self.is_demoted() {
            return None;
        }
        let (settings, log) = (&self.settings, self.log_view());
        let has_entries = self.last_index != self.history().manifest.empty_through();
        let has_recent_keys = self.keys.has_recent(self.log_time, settings.deduplication_window);
        let has_sessions = self.sessions.open_session_count() > 0;
        let next_deadline = self
            .queues
            .next_due()
            .into_iter()
            .chain(self.locks.next_expiry())
            .chain(self.life_cycle.next_expiry(&log))
            .min();
        let until_deadline = next_deadline.map(|deadline| deadline.saturating_sub(self.log_time));
        let waits = [
            if has_entries { settings.retention.age } else { None },
            has_recent_keys.then_some(settings.deduplication_window),
            has_sessions.then_some(settings.limits.session_idle),
            self.consumers.shortest_expiry(),
            self.hold_wait(),
            self.life_cycle.history_wait(&log),
            until_deadline,
        ];
        let shortest = waits.into_iter().flatten().min()?;
        let interval = (shortest / POINTS_PER_MAX_AGE).clamp(MIN_BATCH_INTERVAL, MAX_BATCH_INTERVAL);
        // Clients wait for the end of a lease, a backoff, a lock or a TTL, so those are not rounded up to the interval.
        Some(interval.min(until_deadline.unwrap_or(Duration::MAX)))
    }

    /// By how much a batch advances log time, if the time `passed` since the last batch.
    ///
    /// While a consumer may expire, a log with a leader has a batch for each eighth of the expiry. A much longer gap was an
    /// outage, in which the consumer's owner could not renew it, so it does not count
    /// (docs: design/state.md, "Log time").
    pub fn limit_time_advance(&self, passed: Duration) -> Duration {
        let Some(expiry) = self.consumers.shortest_expiry() else { return passed };
        let batch_interval = (expiry / POINTS_PER_MAX_AGE).max(MIN_BATCH_INTERVAL);
        passed.min(2 * batch_interval)
    }

    /// Whether a client holds a job or a lock that it must keep renewing. It cannot do so without a leader.
    pub fn has_client_leases(&self) -> bool {
        self.locks.held() > 0 || self.queues.all().values().any(|queue| queue.jobs.leased() > 0)
    }
}
