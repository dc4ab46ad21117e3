//! Finds the last entries of streams: the rows of a table, and the versions in a list.

use super::loads::{self, CacheReader, Lookup};
use super::pages::{self, PAGE};
use super::selection::{Mode, Selection};
use crate::failure::{self, Result};
use prost::Message;
use synod_files::index::Direction;
use synod_log::Index;
use synod_log::history::Range;
use synod_log::query::{Query, QueryItem, TermQuery};
use synod_log::retention::Footprint;
use synod_log::value::LogEntry;
use synod_member::replica::driver::{Handle, PageSize};
use synod_member::replica::log_view::{ReadError, ReadView, Scan, Searcher, with_view};
use synod_proto::v1::{GetRowsResponse, ReadResponse, Reason, Row};
use tokio::time::Instant;

/// Approximate size of the rows in one message, in bytes.
const PAGE_BYTES: usize = 1 << 20;
/// Approximate memory of a row beside its key and value, in bytes.
const ROW_OVERHEAD: usize = 96;

pub(crate) fn row_bytes(row: &Row) -> usize {
    row.key.len() + row.value.len() + ROW_OVERHEAD
}

/// How many of these rows one message takes. An entry with many tags is many rows.
pub(crate) fn page_length(rows: &[Row]) -> usize {
    let mut bytes = 0;
    let is_last = |row| {
        bytes += row_bytes(row);
        bytes >= PAGE_BYTES
    };
    rows.iter().position(is_last).map_or(rows.len(), |last| last + 1)
}

/// The selection of the entries with this tag, which may be a wildcard.
pub(crate) fn selection(tag: String, mode: Mode) -> Result<Selection> {
    let query = Query::new(vec![QueryItem { types: Vec::new(), tags: vec![tag] }]);
    Ok(Selection::new(None, query.map_err(failure::invalid)?, mode))
}

fn key_of(tag: &str) -> String {
    tag.split_once(':').unwrap_or_default().1.to_owned()
}

/// Whether the last entry of this stream is all that its load returns.
fn is_head_the_state(view: &ReadView, tag: &str) -> bool {
    view.history.removals.floors.keeps_only_head(tag)
        && view.history.missing_match(&Footprint::of_stream(tag, view.handle.hasher())) == Index(0)
}

/// The row of the stream with this last entry.
fn row(tag: &str, last: Option<&(Index, LogEntry)>) -> Row {
    let key = key_of(tag);
    let Some((index, logged)) = last.filter(|(_, logged)| !logged.entry.is_tombstone()) else {
        return Row { key, ..Row::default() };
    };
    let time = logged.time.map(|time| synod_proto::timestamp(time.0));
    Row { key, value: logged.entry.payload.clone(), version: index.0, time, deleted: false }
}

/// Reads rows at one read point, or later.
pub(crate) struct RowReader<'a> {
    pub(crate) handle: &'a Handle,
    pub(crate) read_point: Index,
    /// Whether it must be no later. The caller then checks that the log still has that state.
    pub(crate) is_exact: bool,
    pub(crate) deadline: Instant,
}

/// The result of a search for several rows.
enum Batch {
    /// The first rows; none if the first needs a scan.
    Rows(GetRowsResponse),
    /// Only this many of the entries fit a page.
    TooLarge(usize),
}

impl RowReader<'_> {
    /// As [`RowReader::read`], through the stream cache. A listing would only fill that with rows that nobody asks for again.
    pub(crate) async fn get(mut self, tags: &[String]) -> Result<GetRowsResponse> {
        let mut pages = Vec::new();
        self.read_point = {
            let mut cache = CacheReader::new(self.handle);
            let bounds = PageSize { entries: 1, bytes: PAGE_BYTES / tags.len().max(1) };
            for tag in tags {
                if let Lookup::Hit(page) = cache.whole_stream(tag, bounds) {
                    pages.push(page);
                }
            }
            cache.finish().1.max(self.read_point)
        };
        if pages.len() < tags.len() {
            drop(pages);
            return self.read_log(tags, true).await;
        }
        let mut rows = Vec::with_capacity(tags.len());
        for (tag, page) in tags.iter().zip(pages) {
            let mut page = ReadResponse::decode(page.encoded)
                .map_err(|error| failure::rejected(Reason::Internal, error))?;
            let last = page.entries.pop().unwrap_or_default();
            rows.push(Row {
                key: key_of(tag),
                value: last.payload,
                version: last.index,
                time: last.time,
                deleted: false,
            });
        }
        Ok(GetRowsResponse { rows, through: self.read_point.0 })
    }

    /// The rows of the first of these streams, at least one, from one view.
    pub(crate) async fn read(&self, tags: &[String]) -> Result<GetRowsResponse> {
        self.read_log(tags, false).await
    }

    async fn read_log(&self, mut tags: &[String], fills_cache: bool) -> Result<GetRowsResponse> {
        while let Some(first) = tags.first() {
            match with_view(self.handle, self.deadline, |view| self.search(view, tags, fills_cache)).await? {
                Batch::Rows(found) if found.rows.is_empty() => return Box::pin(self.scan(first)).await,
                Batch::Rows(found) => return Ok(found),
                Batch::TooLarge(count) => tags = &tags[..(count * 3 / 4).max(1)],
            }
        }
        Ok(GetRowsResponse { rows: Vec::new(), through: self.read_point.0 })
    }

    fn at_read_point(&self, view: ReadView) -> Result<(ReadView, Index), ReadError> {
        if self.is_exact {
            return Ok((view.without_deletions_after(self.read_point), self.read_point));
        }
        let through = view.state_index(self.read_point)?;
        Ok((view.at(through), through))
    }

    async fn search(&self, view: ReadView, tags: &[String], fills_cache: bool) -> Result<Batch, ReadError> {
        let (view, through) = self.at_read_point(view)?;
        let queries = tags.iter().map(|tag| TermQuery::of(self.handle.hasher().tag(tag))).collect();
        let last = Searcher::last_matches(&view, queries, through, self.deadline).await?;
        let mut indexes = Vec::from_iter(last.iter().copied().filter(|index| *index > Index(0)));
        indexes.sort_unstable();
        indexes.dedup();
        let _permit = pages::acquire_permit().await;
        let (stored, examined) = view.read_at(&indexes, PAGE_BYTES).await?;
        if examined < indexes.len() {
            return Ok(Batch::TooLarge(examined));
        }
        let entries = view.hide_deleted(stored)?;
        let mut rows = Vec::from_iter(tags.iter().zip(last).map_while(|(tag, index)| {
            let found = entries.binary_search_by_key(&index, |(index, _)| *index).ok().map(|at| &entries[at]);
            // The index compares hashes.
            let has_tag = found.is_some_and(|(_, logged)| logged.entry.tags().any(|own| own == tag));
            if !has_tag && index > Index(0) {
                return None;
            }
            if fills_cache && is_head_the_state(&view, tag) {
                let head = found.filter(|(_, logged)| !logged.entry.is_tombstone());
                loads::fill(&view, tag, head.map_or(&[], std::slice::from_ref), through);
            }
            Some(row(tag, found))
        }));
        rows.truncate(page_length(&rows));
        Ok(Batch::Rows(GetRowsResponse { rows, through: through.0 }))
    }

    /// Reads one stream backwards: after a hash collision, or while the tag index is stalled.
    async fn scan(&self, tag: &str) -> Result<GetRowsResponse> {
        let selection = &selection(tag.to_owned(), Mode::RetainedOnly)?;
        let scan = |view: ReadView| async move {
            let (view, through) = self.at_read_point(view)?;
            let mut range = Range { after: Index(0), through };
            while Instant::now() < self.deadline {
                let scan = Scan { range, direction: Direction::Backward, bounds: PAGE };
                let (page, _) = selection.page(&view, scan, None, self.deadline).await?;
                if !page.entries.is_empty() || page.through <= Index(1) {
                    return Ok(GetRowsResponse {
                        rows: vec![row(tag, page.entries.first())],
                        through: through.0,
                    });
                }
                range.through = page.through.previous();
            }
            Err(ReadError::Pending)
        };
        Ok(with_view(self.handle, self.deadline, scan).await?)
    }
}
