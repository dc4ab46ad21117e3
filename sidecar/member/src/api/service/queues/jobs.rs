//! Reads the entries of jobs. An entry that is deleted or redacted is no job, and neither is a tombstone.

use crate::api::failure::Result;
use crate::api::service::read::pages::acquire_permit;
use crate::api::service::read::selection::{Mode, Selection};
use crate::api::service::scope::Remote;
use crate::replica::driver::{Handle, PageSize};
use crate::replica::log_view::{Page, ReadView, Scan, with_view};
use std::collections::BTreeMap;
use synod_log::Index;
use synod_log::history::Range;
use synod_log::query::Query;
use synod_proto::v1::Entry;
use tokio::time::Instant;

/// Reads for a queue with this query.
#[derive(Clone, Copy)]
pub(super) struct JobReader<'a> {
    pub(super) handle: &'a Handle,
    pub(super) query: &'a Query,
    pub(super) deadline: Instant,
}

impl JobReader<'_> {
    /// The first jobs in `range`, which is applied.
    pub(super) async fn search(self, range: Range, bounds: PageSize) -> Result<Page> {
        let selection = &Selection::new(None, self.query.clone(), Mode::RetainedOnly);
        let read =
            |view| async move { selection.page(&view, Scan::forward(range, bounds), self.deadline).await };
        let (mut page, _) = with_view(self.handle, self.deadline, read).await?;
        page.entries.retain(|(_, logged)| logged.entry.marker().is_none());
        Ok(page)
    }

    /// Those of these ascending indexes that are still jobs, as this client may see them. The driver has applied them.
    pub(super) async fn read(
        self,
        remote: Option<&Remote>,
        indexes: &[Index],
    ) -> Result<BTreeMap<Index, Entry>> {
        let Some(last) = indexes.last() else { return Ok(BTreeMap::new()) };
        self.handle.applied(*last, self.deadline).await?;
        let selection = &Selection::new(remote, self.query.clone(), Mode::RetainedOnly);
        let (mut entries, mut rest) = (Vec::new(), indexes);
        while !rest.is_empty() {
            let read = |view: ReadView| async move {
                let _permit = acquire_permit().await;
                let (stored, examined) = view.read_at(rest, usize::MAX).await?;
                Ok((selection.select(&view, stored)?, examined))
            };
            let (page, examined) = with_view(self.handle, self.deadline, read).await?;
            entries.extend(page);
            rest = &rest[examined..];
        }
        entries.retain(|(_, logged)| logged.entry.marker().is_none());
        Ok(selection.messages(entries).into_iter().map(|entry| (Index(entry.index), entry)).collect())
    }
}
