//! Reads pages of the log, forwards and backwards.

use crate::driver::Handle;
use crate::server::{convert, failure};
use synod_paxos::Index;
use synod_proto::v1::{Entry, Reason};
use tokio::sync::{Semaphore, SemaphorePermit};
use tonic::Status;

/// Approximate limits of one page: entries and bytes.
pub(crate) const PAGE: (usize, usize) = (1_024, 256 << 10);

/// Number of pages in this process that are in memory and not counted elsewhere: from before they are read
/// until the transport has them.
static IN_HAND: Semaphore = Semaphore::const_new(4);

/// A page's place among those in hand. It is dropped once the page is counted elsewhere.
pub(crate) type Turn = SemaphorePermit<'static>;

/// Waits for a place. The earlier pages are passed on soon, except for those that [`super::flow_control`] keeps
/// waiting, which are fewer than the places.
pub(crate) async fn turn() -> Option<Turn> {
    // The semaphore is never closed.
    IN_HAND.acquire().await.ok()
}

/// The position of a reader in the log.
pub(crate) struct Reading {
    pub(crate) handle: Handle,
    pub(crate) next: Index,
}

impl Reading {
    /// Returns the next entries up to `through`, which is applied: at most `bounds`, but at least one.
    pub(crate) async fn page(
        &mut self,
        through: Index,
        bounds: (usize, usize),
    ) -> Result<Vec<Entry>, Status> {
        let found = self.handle.entries(self.next, through, bounds).await;
        // Asked after the read: a trim that overtook it is no damage (docs: reliability.md, fault 41).
        self.check_retained()?;
        let found = found.map_err(|error| {
            tracing::error!(%error, index = self.next.0, "the log cannot be read");
            failure::status(failure::storage(&error))
        })?;
        if found.is_empty() {
            tracing::error!(
                index = self.next.0,
                through = through.0,
                "applied entries are missing on the disk"
            );
            let message = format!("entry {} is missing on this member's disk", self.next);
            return Err(failure::status(failure::rejected(Reason::Damaged, message)));
        }
        let first = self.next.0;
        self.next = self.next.plus(found.len() as u64);
        Ok((first..).zip(found).map(|(index, logged)| convert::entry(index, logged)).collect())
    }

    /// Fails if the next entry was trimmed.
    pub(crate) fn check_retained(&self) -> Result<(), Status> {
        let first = self.handle.first_index();
        if self.next < first {
            return Err(failure::status(failure::compacted(first, self.handle.newest_checkpoint())));
        }
        Ok(())
    }

    /// Returns the entries up to `last`, which is applied, newest first: as many as fit, but at least one. It
    /// reads forwards, from a start that is moved until everything from there to `last` fits.
    pub(crate) async fn page_back(
        handle: &Handle,
        last: Index,
        (entries, bytes): (usize, usize),
    ) -> Result<Vec<Entry>, Status> {
        let first = handle.first_index();
        let mut count = (last.0 + 1 - first.0.min(last.0 + 1)).min(entries as u64).max(1);
        loop {
            let from = Index(last.0 + 1 - count);
            let mut reading = Reading { handle: handle.clone(), next: from };
            let mut found = reading.page(last, (entries, bytes)).await?;
            if found.len() as u64 == count {
                found.reverse();
                return Ok(found);
            }
            // The next attempt asks for about as many entries as fitted this time.
            count = (found.len() as u64).min(count / 2).max(1);
        }
    }
}
