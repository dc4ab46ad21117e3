//! The bound on the memory of requests that wait for their outcome.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use synod_log::grants::GrantName;
use synod_log::value::{Append, Operation};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Largest total payload of pending appends at one member, in bytes (docs: reference/reliability.md, "Bounds").
pub const APPENDS_IN_FLIGHT_BYTES: usize = 64 << 20;
/// The same for one grant: half of what all remote clients may use.
const GRANT_BYTES: usize = APPENDS_IN_FLIGHT_BYTES / 4;
/// Bytes that a request counts for in addition to its payload.
const REQUEST_OVERHEAD: usize = 512;

/// Held until a request has its outcome.
#[derive(Debug)]
pub(crate) struct InFlightPermit {
    _grant: Option<OwnedSemaphorePermit>,
    _all: OwnedSemaphorePermit,
}

/// A permit for each byte.
#[derive(Debug)]
pub(super) struct InFlight {
    pub(super) all: Arc<Semaphore>,
    by_grant: Mutex<BTreeMap<GrantName, Arc<Semaphore>>>,
}

impl InFlight {
    pub(super) fn new() -> InFlight {
        InFlight { all: Arc::new(Semaphore::new(APPENDS_IN_FLIGHT_BYTES)), by_grant: Mutex::default() }
    }

    /// One permit for operations of one grant, and for `other_bytes` that stay in memory with them.
    pub(super) fn try_acquire(&self, operations: &[Operation], other_bytes: usize) -> Option<InFlightPermit> {
        let mut bytes = other_bytes;
        for operation in operations {
            let entries = operation.as_append().map_or(0, |append| append.entries.len());
            bytes += REQUEST_OVERHEAD + operation.size() + 64 * entries;
        }
        let size = u32::try_from(bytes.min(GRANT_BYTES)).unwrap_or(u32::MAX);
        let append = operations.first().and_then(Operation::as_append);
        let grant =
            append.and_then(Append::grant).map(|grant| self.of_grant(grant).try_acquire_many_owned(size));
        Some(InFlightPermit {
            _grant: grant.transpose().ok()?,
            _all: self.all.clone().try_acquire_many_owned(size).ok()?,
        })
    }

    fn of_grant(&self, grant: &GrantName) -> Arc<Semaphore> {
        let mut by_grant = self.by_grant.lock();
        by_grant.get(grant).cloned().unwrap_or_else(|| {
            by_grant.retain(|_, permits| Arc::strong_count(permits) > 1);
            by_grant.entry(grant.clone()).or_insert(Arc::new(Semaphore::new(GRANT_BYTES))).clone()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_grant_leaves_room_for_another() {
        let in_flight = InFlight::new();
        let fill = |grant: &str| {
            let mut append = Append::plain(vec![vec![0; 1 << 20].into()]);
            append.set_grant(&Arc::new(grant.to_owned()));
            let operations = [Operation::Append(append)];
            std::iter::from_fn(|| in_flight.try_acquire(&operations, 0)).collect::<Vec<_>>()
        };
        assert_eq!([fill("a"), fill("b"), fill("a")].map(|permits| permits.len()), [15, 15, 0]);
    }
}
