//! Reads pages of the log, forwards and backwards.

use crate::api::convert;
use crate::api::failure::{self, Result};
use crate::replica::driver::{Handle, PageSize};
use crate::storage::StorageError;
use synod_log::value::LogEntry;
use synod_paxos::Index;
use synod_proto::codec;
use synod_proto::v1::{Entry, Reason};
use tokio::sync::{Semaphore, SemaphorePermit};

/// Approximate limits of one page.
pub(crate) const PAGE: PageSize = PageSize { entries: 1_024, bytes: 256 << 10 };

/// Permits for pages in this process that are in memory and not counted against another budget: from before they are read
/// until the transport has them.
static PAGE_PERMITS: Semaphore = Semaphore::const_new(4);

/// A permit for one page in memory. It is dropped once the page counts against the response budget.
pub(crate) type PagePermit = SemaphorePermit<'static>;

/// Waits for a permit. Permits are released quickly, except for pages that [`super::flow_control`] has prefetched, and
/// those never hold all of them.
pub(crate) async fn acquire_permit() -> Option<PagePermit> {
    // The semaphore is never closed.
    PAGE_PERMITS.acquire().await.ok()
}

/// Reads entries under a permit, which is released while a damaged row awaits its repair.
pub(crate) async fn read_with_permit<F: Future<Output = Result<Vec<LogEntry>, StorageError>>>(
    handle: &Handle,
    read: impl Fn() -> F,
) -> Result<(Vec<LogEntry>, Option<PagePermit>), StorageError> {
    let attempt = || async {
        let permit = acquire_permit().await;
        Ok((read().await?, permit))
    };
    handle.with_repair(attempt).await
}

/// The entries of a page, and the permit for their memory.
pub(crate) type PermittedPage = (Vec<Entry>, Option<PagePermit>);

/// The position of a reader in the log.
pub(crate) struct PageReader {
    pub(crate) handle: Handle,
    pub(crate) next: Index,
}

impl PageReader {
    /// Returns the next entries up to `through`, which is applied: at most `bounds`, but at least one unless the reader is
    /// beyond `through`.
    pub(crate) async fn page(&mut self, through: Index, bounds: PageSize) -> Result<PermittedPage> {
        self.check_retained()?;
        if self.next > through {
            return Ok((Vec::new(), None));
        }
        let (handle, next) = (&self.handle, self.next);
        let (found, permit) =
            match read_with_permit(handle, || handle.try_entries(next, through, bounds)).await {
                Ok((found, permit)) => (Ok(found), permit),
                Err(error) => (Err(error), None),
            };
        Ok((self.advance(found, through)?, permit))
    }

    /// As [`PageReader::page`] for a caller that holds a permit, so it does not wait for the repair of a damaged row.
    pub(crate) async fn try_page(&mut self, through: Index, bounds: PageSize) -> Result<Vec<Entry>> {
        self.check_retained()?;
        if self.next > through {
            return Ok(Vec::new());
        }
        let found = self.handle.try_entries(self.next, through, bounds).await;
        self.advance(found, through)
    }

    /// Moves past the entries that were read, and converts them.
    fn advance(&mut self, found: Result<Vec<LogEntry>, StorageError>, through: Index) -> Result<Vec<Entry>> {
        // Checked after the read, so that a concurrent trim is not reported as damage (docs: reliability.md, fault 41).
        self.check_retained()?;
        let found = found.map_err(|error| {
            tracing::error!(%error, index = self.next.0, "the log cannot be read");
            failure::storage_error(&error)
        })?;
        if found.is_empty() {
            tracing::error!(
                index = self.next.0,
                through = through.0,
                "applied entries are missing on the disk"
            );
            let message = format!("entry {} is missing on this member's disk", self.next);
            return Err(failure::rejected(Reason::Damaged, message).into());
        }
        let first = self.next.0;
        self.next = self.next.plus(found.len() as u64);
        Ok((first..).zip(found).map(|(index, logged)| convert::entry(index, logged)).collect())
    }

    /// As [`PageReader::page`], with placeholders for encoded pages that all subscribers share.
    pub(crate) async fn encoded_pages(&mut self, through: Index) -> Result<PermittedPage> {
        let (first, permit) = (self.next, acquire_permit().await);
        match self.handle.page_cache().get(first, through, PAGE.bytes) {
            Ok((pages, last)) => {
                self.check_retained()?;
                self.next = last.next();
                Ok((pages.into_iter().map(codec::encoded_page).collect(), permit))
            }
            Err(through) => {
                // The permit is kept if possible, so that the subscribers who wait for one find this page in the cache.
                let (entries, permit) = match self.try_page(through, PAGE).await {
                    Err(failure) if failure.reason() == Reason::Damaged => {
                        drop(permit);
                        self.page(through, PAGE).await?
                    }
                    entries => (entries?, permit),
                };
                let page = codec::encode_page(entries);
                self.handle.page_cache().insert(first, self.next.previous(), page.clone());
                Ok((vec![codec::encoded_page(page)], permit))
            }
        }
    }

    /// Fails if the next entry was trimmed.
    pub(crate) fn check_retained(&self) -> Result<()> {
        let first = self.handle.first_index();
        if self.next < first {
            return Err(failure::compacted(first, None).into());
        }
        Ok(())
    }

    /// Returns the entries up to `last`, which is applied, newest first: as many as fit, but at least one. It
    /// reads forwards, from a start that is moved until everything from there to `last` fits.
    pub(crate) async fn page_backwards(
        handle: &Handle,
        last: Index,
        bounds: PageSize,
    ) -> Result<PermittedPage> {
        let first = handle.first_index();
        let mut count = (last.0 + 1 - first.0.min(last.0 + 1)).min(bounds.entries as u64).max(1);
        loop {
            let from = Index(last.0 + 1 - count);
            let mut reader = PageReader { handle: handle.clone(), next: from };
            let (mut found, permit) = reader.page(last, bounds).await?;
            if found.len() as u64 == count {
                found.reverse();
                return Ok((found, permit));
            }
            // The next attempt asks for about as many entries as fitted this time.
            count = (found.len() as u64).min(count / 2).max(1);
        }
    }
}
