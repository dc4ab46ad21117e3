//! The status of a replica, as its application sees it.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use synod_proto::v1;
use tokio::sync::watch;

/// Whether the state of a replica is up to date.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReplicaStatus {
    /// The replica has not yet applied all that was acknowledged before its start. It never returns to this status after it was current.
    #[default]
    CatchingUp,
    /// The replica has caught up, and receives new commands.
    Current,
    /// The replica may be missing commands, because its member has lost the leader or has been unreachable for 2 s.
    CutOff,
}

impl ReplicaStatus {
    /// Returns `catching_up`, `current` or `cut_off`.
    pub fn as_str(self) -> &'static str {
        match self {
            ReplicaStatus::CatchingUp => "catching_up",
            ReplicaStatus::Current => "current",
            ReplicaStatus::CutOff => "cut_off",
        }
    }
}

/// The function of [`super::ReplicaOptions::on_status`].
#[derive(Clone)]
pub struct StatusListener(Arc<dyn Fn(ReplicaStatus) + Send + Sync>);

impl StatusListener {
    pub(super) fn new(listener: impl Fn(ReplicaStatus) + Send + Sync + 'static) -> StatusListener {
        StatusListener(Arc::new(listener))
    }
}

impl fmt::Debug for StatusListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StatusListener").finish_non_exhaustive()
    }
}

/// What the member has last said about a replica. Only the follower changes it.
#[derive(Debug, Default)]
pub(super) struct StatusBoard {
    status: watch::Sender<ReplicaStatus>,
    listener: Option<StatusListener>,
    has_caught_up: AtomicBool,
    needs_admission: AtomicBool,
    checkpoint: AtomicU64,
}

impl StatusBoard {
    pub(super) fn new(listener: Option<StatusListener>) -> StatusBoard {
        StatusBoard { listener, ..StatusBoard::default() }
    }

    pub(super) fn status(&self) -> ReplicaStatus {
        *self.status.borrow()
    }

    pub(super) fn needs_admission(&self) -> bool {
        self.needs_admission.load(Ordering::Relaxed)
    }

    pub(super) fn checkpoint(&self) -> u64 {
        self.checkpoint.load(Ordering::Relaxed)
    }

    pub(super) async fn wait_until_current(&self) {
        // The wait cannot fail, because `self` has the sender.
        drop(self.status.subscribe().wait_for(|status| *status == ReplicaStatus::Current).await);
    }

    pub(super) fn accept(&self, status: &v1::ReplicaStatus) {
        if !status.warning.is_empty() {
            tracing::warn!("{}", status.warning);
        }
        self.needs_admission.store(status.needs_admission, Ordering::Relaxed);
        self.checkpoint.store(status.checkpoint, Ordering::Relaxed);
        // A readiness probe must not fail because of a routine reconnection, after which the member sees a replica that is behind.
        let had_caught_up = self.has_caught_up.fetch_or(status.caught_up, Ordering::Relaxed);
        self.publish(match (status.cut_off, had_caught_up || status.caught_up) {
            (true, _) => ReplicaStatus::CutOff,
            (false, true) => ReplicaStatus::Current,
            (false, false) => ReplicaStatus::CatchingUp,
        });
    }

    pub(super) fn publish(&self, status: ReplicaStatus) {
        if self.status.send_replace(status) == status {
            return;
        }
        if let Some(StatusListener(listener)) = &self.listener
            && catch_unwind(AssertUnwindSafe(|| listener(status))).is_err()
        {
            tracing::warn!("the function of on_status has panicked");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::Mutex;

    #[test]
    fn the_listener_gets_each_change_and_a_current_replica_never_catches_up_again() {
        let changes = Arc::new(Mutex::new(Vec::new()));
        let received = changes.clone();
        let board = StatusBoard::new(Some(StatusListener::new(move |status| received.lock().push(status))));
        for (caught_up, cut_off) in
            [(false, false), (true, false), (false, false), (false, true), (false, false)]
        {
            board.accept(&v1::ReplicaStatus { caught_up, cut_off, ..v1::ReplicaStatus::default() });
        }
        assert_eq!(*changes.lock(), [ReplicaStatus::Current, ReplicaStatus::CutOff, ReplicaStatus::Current]);
    }
}
