//! The pages of `ReadBatch`. A range that fails or costs too much is not served: the client reads it alone, which reports the
//! error, or waits for a repair or for object storage.

use super::pages::{self, ITEM_OVERHEAD, MAX_PAGE, PAGE, PagePermit, clamp, memory_size};
use super::selection::{Mode, Selection};
use crate::api::service::scope::Remote;
use crate::replica::driver::PageSize;
use crate::replica::log_view::{Page, ReadView, Scan};
use synod_log::Index;
use synod_log::history::Range;
use synod_log::resolver::StateFilter;
use synod_proto::v1::{Query, QueryItem, ReadRange, ReadResponse};
use tokio::time::Instant;

/// Largest number of unfiltered ranges that are read from the disk, one after the other, while the batch holds a page permit.
const MAX_DISK_READS: usize = 16;

/// A range that is valid and permitted.
struct Request {
    position: usize,
    selection: Selection,
    scan: Scan,
    is_state: bool,
}

impl Request {
    /// The items whose state it reads.
    fn state_items(&self) -> Vec<synod_log::query::QueryItem> {
        if self.is_state { self.selection.query.items.clone() } else { Vec::new() }
    }
}

/// The result of a batch.
pub(in crate::api) struct Batch {
    /// One for each range; empty if it is not served.
    pub(in crate::api) pages: Vec<ReadResponse>,
    /// Their approximate memory.
    pub(in crate::api) bytes: usize,
    pub(in crate::api) permit: Option<PagePermit>,
    view: ReadView,
    last: Index,
}

impl Batch {
    /// Reads the ranges up to `last`, the read point of the view.
    pub(in crate::api) async fn read(
        view: ReadView,
        last: Index,
        remote: Option<&Remote>,
        ranges: Vec<ReadRange>,
        deadline: Instant,
    ) -> Batch {
        let (pages, bytes) = (vec![ReadResponse::default(); ranges.len()], ranges.len() * ITEM_OVERHEAD);
        let mut batch = Batch { pages, bytes, permit: None, view, last };
        let (filtered, plain): (Vec<_>, Vec<_>) = ranges
            .into_iter()
            .enumerate()
            .filter_map(|(position, range)| batch.validate(remote, position, range))
            .partition(|request| request.selection.is_filtered());
        let scans = Vec::from_iter(filtered.iter().map(|request| {
            (request.scan, request.selection.terms(&batch.view.handle).clone(), request.state_items())
        }));
        // The search may wait for the tag index, so it runs before the batch takes one of the few page permits.
        let searched = if scans.is_empty() {
            Vec::new()
        } else {
            batch.view.search_batch(scans, last, MAX_PAGE.entries, deadline).await.unwrap_or_default()
        };
        let (candidates, filters): (Vec<_>, Vec<_>) = searched.into_iter().unzip();
        batch.permit = pages::acquire_permit().await;
        let found = batch.view.read_batch(candidates, MAX_PAGE.bytes / 2).await.unwrap_or_default();
        for ((request, page), filter) in filtered.iter().zip(found).zip(&filters) {
            if let Some(page) = page
                && batch.bytes < MAX_PAGE.bytes
            {
                batch.serve(request, page, request.is_state.then_some(filter));
            }
        }
        batch.read_unfiltered(plain).await;
        batch
    }

    fn validate(&self, remote: Option<&Remote>, position: usize, range: ReadRange) -> Option<Request> {
        let ReadRange { from, limit, stream, state: is_state } = range;
        if is_state && stream.is_empty() {
            return None;
        }
        let query = (!stream.is_empty())
            .then(|| Query { items: vec![QueryItem { types: Vec::new(), tags: vec![stream] }] });
        let selection = Selection::requested(remote, query, Mode::Default).ok()?;
        selection.check_start(&self.view, Index(from)).ok()?;
        let bounds = PageSize { entries: clamp(limit, PAGE.entries, MAX_PAGE.entries), ..PAGE };
        let scan = Scan::forward(Range { after: Index(from).previous(), through: self.last }, bounds);
        Some(Request { position, selection, scan, is_state })
    }

    /// Serves ranges without a query, until the response is full. Any number may come from the cache, but only a few from the disk.
    async fn read_unfiltered(&mut self, requests: Vec<Request>) {
        let mut disk_reads_left = MAX_DISK_READS;
        for request in requests {
            if self.bytes >= MAX_PAGE.bytes {
                return;
            }
            let Scan { range, direction, bounds } = request.scan;
            if self.needs_disk(range.after.next()) {
                if disk_reads_left == 0 {
                    continue;
                }
                disk_reads_left -= 1;
            }
            let bytes_left = MAX_PAGE.bytes - self.bytes;
            let bounds = PageSize {
                entries: bounds.entries.min(bytes_left.div_ceil(ITEM_OVERHEAD)),
                bytes: bounds.bytes.min(bytes_left),
            };
            match self.view.read_range(range, direction, bounds).await {
                Ok(page) => self.serve(&request, page, None),
                // Further reads from the disk would probably fail too.
                Err(_) => disk_reads_left = 0,
            }
        }
    }

    fn needs_disk(&self, from: Index) -> bool {
        if from > self.last {
            return false;
        }
        from <= self.view.history.manifest.sealed_through || !self.view.handle.is_cached(from)
    }

    fn serve(
        &mut self,
        Request { position, selection, .. }: &Request,
        page: Page,
        state: Option<&StateFilter>,
    ) {
        let Ok(selected) = selection.select(&self.view, page.entries, state) else { return };
        let entries = selection.messages(selected);
        self.bytes += entries.iter().map(memory_size).sum::<usize>();
        let resume_token = (page.through < self.last)
            .then(|| selection.resume_token(&self.view, state, page.through, self.last));
        self.pages[*position] = ReadResponse {
            entries,
            next: page.through.next().0,
            first_index: selection.first_in(&self.view).0,
            last_index: self.last.0,
            through: page.through.min(self.last).0,
            resume_token: resume_token.unwrap_or_default(),
            ..ReadResponse::default()
        };
    }
}
