//! Finds rows that the erasure of another stream has redacted. They have changed without an entry in their table.

use crate::api::failure::Result;
use crate::api::service::read::pages::{PAGE, acquire_permit};
use crate::replica::driver::{Handle, PageSize};
use crate::replica::log_view::{Page, ReadView, Scan, with_view};
use synod_log::Index;
use synod_log::history::Range;
use synod_log::query::{QueryItem, TermHash, TermQuery};
use synod_log::state_machine::history::Deletions;
use synod_log::value::{Entry, SystemEntryKind};
use tokio::time::Instant;

/// The streams of a page of tombstones are one query.
const BOUNDS: PageSize = PageSize { entries: 64, ..PAGE };

/// A search among the rows of a table whose keys have a prefix.
pub(super) struct ErasureSearch<'a> {
    pub(super) handle: &'a Handle,
    pub(super) table: &'a str,
    pub(super) prefix: &'a str,
    pub(super) deadline: Instant,
}

impl ErasureSearch<'_> {
    /// Whether a tombstone in `range`, which is applied, may have redacted a row.
    pub(super) async fn may_have_redacted(&self, mut range: Range) -> Result<bool> {
        while range.after < range.through.min(self.deletions().last) {
            let Page { mut entries, through } = self.page(&TermQuery::of(TermHash::TOMBSTONE), range).await?;
            range.after = through;
            entries.retain(|(_, logged)| logged.entry.system_kind() == Some(SystemEntryKind::Erase));
            let Some((first, _)) = entries.first() else { continue };
            let streams = entries
                .iter()
                .flat_map(|(_, logged)| logged.entry.tags())
                .map(|name| self.handle.hasher().tag(name))
                .collect();
            // A purge removes the tags by which the rows are found.
            if self.has_redacted_row(streams, through).await?
                || self.deletions().purge.is_some_and(|purge| purge.target >= *first)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn deletions(&self) -> Deletions {
        self.handle.applied_history().read().history.deletions
    }

    async fn has_redacted_row(&self, streams: Vec<TermHash>, through: Index) -> Result<bool> {
        // An item needs any of its `types`, which may be terms of any kind.
        let shared = TermQuery {
            items: vec![QueryItem { types: streams, tags: vec![self.handle.hasher().category(self.table)] }],
        };
        let (prefix, mut range) =
            ([self.table, ":", self.prefix].concat(), Range { after: Index(0), through });
        let is_redacted_row = |entry: &Entry| {
            entry.system_kind() == Some(SystemEntryKind::Redacted)
                && entry.tags().any(|tag| tag.starts_with(&prefix))
        };
        while range.after < range.through {
            let page = self.page(&shared, range).await?;
            // Without the tag index, this would read the whole log.
            if page.entries.iter().any(|(_, logged)| is_redacted_row(&logged.entry))
                || Instant::now() >= self.deadline
            {
                return Ok(true);
            }
            range.after = page.through;
        }
        Ok(false)
    }

    /// The first candidates in `range`, as readers see them.
    async fn page(&self, terms: &TermQuery, range: Range) -> Result<Page> {
        let scan = Scan::forward(range, BOUNDS);
        let read = |view: ReadView| async move {
            let candidates = scan.candidates(&view, terms, self.deadline).await?;
            let _permit = acquire_permit().await;
            let Page { entries, through } = scan.read(&view, candidates).await?;
            Ok(Page { entries: view.hide_deleted(entries)?, through })
        };
        Ok(with_view(self.handle, self.deadline, read).await?)
    }
}
