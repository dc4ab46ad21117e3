//! Detects connections that no longer read from the socket: as long as they do not, the transport keeps
//! ended answers in memory.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// Bytes that are handed to the transport at a time; the transport buffers one more piece for each call.
pub(super) const PIECE: usize = 16 << 10;

/// Time for which an ended share may stay in memory because its connection reads nothing.
const GRACE: Duration = Duration::from_millis(200);

/// Counts the ended shares of one connection that are still in memory.
#[derive(Debug, Default)]
pub(super) struct Wire {
    /// Number of shares that were ended.
    ended: AtomicU64,
    /// Number of these that have left memory.
    left: AtomicU64,
    more: Notify,
    /// Number of pieces of responses that were created: none is created while the client reads nothing.
    pieces: AtomicU64,
}

impl Wire {
    /// Records that a share was ended; its content is still in memory.
    pub(super) fn ended(&self) {
        self.ended.fetch_add(1, Ordering::AcqRel);
        self.more.notify_one();
    }

    /// Records that the content of an ended share has left memory.
    pub(super) fn left(&self) {
        self.left.fetch_add(1, Ordering::AcqRel);
    }

    /// Records that the transport takes a piece of a response, which shows that it has room.
    pub(super) fn piece(&self) {
        self.pieces.fetch_add(1, Ordering::Relaxed);
    }

    /// How many pieces the transport has taken.
    pub(super) fn pieces(&self) -> u64 {
        self.pieces.load(Ordering::Relaxed)
    }

    /// Resolves once an ended share has stayed in memory for too long.
    pub(super) async fn stalled(&self) {
        loop {
            self.more.notified().await;
            let ended = self.ended.load(Ordering::Acquire);
            tokio::time::sleep(GRACE).await;
            // Shares leave memory roughly in the order in which they were ended, because each
            // stream gets its turn.
            if self.left.load(Ordering::Acquire) < ended {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_stays_is_told() {
        let wire = Wire::default();
        wire.ended();
        wire.left();
        let waited = tokio::time::timeout(GRACE * 2, wire.stalled()).await;
        assert!(waited.is_err(), "what left was taken for what stays");
        wire.ended();
        wire.stalled().await;
    }
}
