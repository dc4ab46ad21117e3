//! Detects connections that no longer read from the socket: they make the transport keep cancelled responses in memory.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// Bytes that are handed to the transport at a time; the transport buffers one more piece for each request.
pub(super) const PIECE_BYTES: usize = 16 << 10;

/// Time for which a cancelled share may stay in memory because its connection reads nothing.
const GRACE: Duration = Duration::from_millis(200);

/// Counts the cancelled shares of one connection that are still in memory.
#[derive(Debug, Default)]
pub(super) struct StallDetector {
    /// Number of shares that were cancelled.
    cancelled: AtomicU64,
    /// Number of these that have left memory.
    freed: AtomicU64,
    changed: Notify,
    /// Number of pieces of responses that were created: none is created while the client reads nothing.
    pieces: AtomicU64,
}

impl StallDetector {
    /// Records that a share was cancelled; its content is still in memory.
    pub(super) fn on_cancelled(&self) {
        self.cancelled.fetch_add(1, Ordering::AcqRel);
        self.changed.notify_one();
    }

    /// Records that the content of a cancelled share has left memory.
    pub(super) fn on_freed(&self) {
        self.freed.fetch_add(1, Ordering::AcqRel);
    }

    /// Records that the transport takes a piece of a response, which shows that it has buffer space.
    pub(super) fn on_piece(&self) {
        self.pieces.fetch_add(1, Ordering::Relaxed);
    }

    /// How many pieces the transport has taken.
    pub(super) fn piece_count(&self) -> u64 {
        self.pieces.load(Ordering::Relaxed)
    }

    /// Resolves once a cancelled share has stayed in memory for too long.
    pub(super) async fn wait_for_stall(&self) {
        loop {
            self.changed.notified().await;
            let cancelled = self.cancelled.load(Ordering::Acquire);
            tokio::time::sleep(GRACE).await;
            // Shares leave memory roughly in the order in which they were cancelled, because streams are served round-robin.
            if self.freed.load(Ordering::Acquire) < cancelled {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn lingering_share_is_detected() {
        let detector = StallDetector::default();
        detector.on_cancelled();
        detector.on_freed();
        let waited = tokio::time::timeout(GRACE * 2, detector.wait_for_stall()).await;
        assert!(waited.is_err(), "what left was taken for what stays");
        detector.on_cancelled();
        detector.wait_for_stall().await;
    }
}
