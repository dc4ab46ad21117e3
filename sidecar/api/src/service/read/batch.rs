//! The pages of a batch of `ReadStream`. A range that fails or costs too much is not served: the client reads it alone, which
//! reports the error, or waits for a repair or for object storage.

use super::loads::{self, CacheReader, Lookup};
use super::pages::{self, ITEM_OVERHEAD, MAX_PAGE, PAGE, PagePermit, clamp, memory_size};
use super::selection::{Mode, Selection};
use crate::convert;
use crate::failure::Result;
use crate::service::scope::Remote;
use synod_log::history::Range;
use synod_log::reads::{Moment, StateFilter};
use synod_log::{ClusterId, Index};
use synod_member::replica::driver::{Handle, PageSize};
use synod_member::replica::log_view::{BatchScan, Page, ReadView, Scan, Searcher};
use synod_proto::v1::{Query, ReadMode, ReadRequest, ReadResponse};
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// Largest number of unfiltered ranges that are read from the disk, one after the other, while the batch holds a page permit.
const MAX_DISK_READS: usize = 16;

/// Permits for batches that keep cached pages while they read the log for the others.
static WAITING_BATCHES: Semaphore = Semaphore::const_new(16);

/// A read of the kind that a batch serves.
struct ReadRange {
    /// `None` for the whole log.
    stream: Option<String>,
    from: u64,
    limit: u64,
    is_state: bool,
}

impl ReadRange {
    fn of(read: ReadRequest) -> Option<ReadRange> {
        let ReadRequest {
            stream,
            query: None,
            mode,
            position,
            from,
            reverse: false,
            limit,
            max_bytes: 0,
            consistency: None,
            retained_only: false,
        } = read
        else {
            return None;
        };
        let is_state = match ReadMode::try_from(mode).ok()? {
            ReadMode::Unspecified => stream.is_some(),
            ReadMode::State if stream.is_some() => true,
            ReadMode::Events => false,
            _ => return None,
        };
        let continues_a_copy = !position.is_empty() || is_state && from > 1;
        let is_reserved = stream.as_ref().is_some_and(|stream| convert::check_stream(stream).is_err());
        (!continues_a_copy && !is_reserved).then(|| ReadRange { stream, from: from.max(1), limit, is_state })
    }
}

fn unserved_page() -> ReadResponse {
    ReadResponse { more: true, ..ReadResponse::default() }
}

/// A range that is valid and permitted.
struct Request {
    number: usize,
    selection: Selection,
    scan: Scan,
    is_state: bool,
    fills_cache: bool,
}

/// A range that the stream cache has not served.
struct Miss {
    number: usize,
    range: ReadRange,
    fills_cache: bool,
}

fn page_size(limit: u64) -> PageSize {
    PageSize { entries: clamp(limit, PAGE.entries, MAX_PAGE.entries), ..PAGE }
}

impl Request {
    /// The items whose state it reads.
    fn state_items(&self) -> Vec<synod_log::query::QueryItem> {
        if self.is_state { self.selection.query.items.clone() } else { Vec::new() }
    }
}

/// The result of a batch.
pub(crate) struct Batch {
    /// One for each range; empty if it is not served.
    pub(crate) pages: Vec<ReadResponse>,
    /// Their approximate memory.
    pub(crate) bytes: usize,
    pub(crate) permit: Option<PagePermit>,
    view: ReadView,
    last: Index,
    log: ClusterId,
}

impl Batch {
    /// Reads the ranges at the last applied index. Most pages have a placeholder for their entries.
    pub(crate) async fn read(
        handle: &Handle,
        remote: Option<&Remote>,
        log: ClusterId,
        reads: Vec<ReadRequest>,
        deadline: Instant,
    ) -> Result<Batch> {
        let permit = pages::acquire_permit().await;
        // A batch with misses holds its hits while it waits, without a page permit. This bounds the memory of all such hits.
        let waiting = WAITING_BATCHES.try_acquire();
        let (mut batch, misses) = Batch::read_cached(handle, remote, log, reads, waiting.is_ok());
        if misses.is_empty() {
            return Ok(Batch { permit, ..batch });
        }
        drop(permit);
        // History is ahead of the entries only while a snapshot is installed, and the cache has no hits then.
        let history = &batch.view.history;
        let state_index = history.min_state_index().max(history.removals.last_redaction_marker);
        if state_index > batch.last {
            handle.applied(state_index, deadline).await?;
            batch.last = state_index;
        }
        batch.view = batch.view.at(batch.last);
        batch.read_log(remote, misses, deadline).await;
        Ok(batch)
    }

    /// Serves the loads of cached streams. Unless `may_wait`, it serves all ranges or none.
    fn read_cached(
        handle: &Handle,
        remote: Option<&Remote>,
        log: ClusterId,
        reads: Vec<ReadRequest>,
        may_wait: bool,
    ) -> (Batch, Vec<Miss>) {
        let ranges = Vec::from_iter(reads.into_iter().map(ReadRange::of));
        let mut pages = vec![unserved_page(); ranges.len()];
        let (mut hit_bytes, mut is_reserved) = (0, vec![false; ranges.len()]);
        let mut cache = CacheReader::new(handle);
        for (number, range) in ranges.iter().enumerate() {
            if let Some(ReadRange { stream: Some(stream), is_state: true, limit, .. }) = range
                && hit_bytes < MAX_PAGE.bytes
            {
                match cache.first_page(remote, stream, page_size(*limit)) {
                    Lookup::Hit(page) => {
                        hit_bytes += page.memory_size();
                        pages[number] = page.into_response(log, handle, stream);
                    }
                    Lookup::Reserved => is_reserved[number] = true,
                    Lookup::Miss => {}
                }
            }
        }
        let (view, last) = cache.finish();
        let is_full = hit_bytes >= MAX_PAGE.bytes;
        if !may_wait && !is_full && pages.iter().any(|page| page.next == 0) {
            pages.fill(unserved_page());
            hit_bytes = 0;
        }
        let unserved =
            ranges.into_iter().enumerate().filter(|(number, _)| !is_full && pages[*number].next == 0);
        let misses = unserved
            .filter_map(|(number, range)| {
                Some(Miss { number, range: range?, fills_cache: is_reserved[number] })
            })
            .collect();
        (
            Batch { bytes: hit_bytes + pages.len() * ITEM_OVERHEAD, pages, permit: None, view, last, log },
            misses,
        )
    }

    async fn read_log(&mut self, remote: Option<&Remote>, misses: Vec<Miss>, deadline: Instant) {
        let (filtered, plain): (Vec<_>, Vec<_>) = misses
            .into_iter()
            .filter_map(|miss| self.validate(remote, miss))
            .partition(|request| request.selection.is_filtered());
        let scans = Vec::from_iter(filtered.iter().map(|request| BatchScan {
            scan: request.scan,
            query: request.selection.terms(&self.view.handle).clone(),
            state_items: request.state_items(),
        }));
        let found = self.read_filtered(scans, deadline).await;
        for (request, (page, filter)) in filtered.iter().zip(found) {
            let Some(page) = page.filter(|_| self.bytes < MAX_PAGE.bytes) else { continue };
            if !request.is_state || page.through >= self.last {
                self.serve(request, page, request.is_state.then_some(&filter), None);
            } else if let Ok(moment) =
                Box::pin(request.selection.moment(&self.view, self.last, deadline)).await
            {
                self.serve(request, page, Some(&filter), Some(&moment));
            }
        }
        self.read_unfiltered(plain).await;
    }

    /// Takes the batch's page permit, and reads the scans. The result is empty if that fails.
    async fn read_filtered(
        &mut self,
        scans: Vec<BatchScan>,
        deadline: Instant,
    ) -> Vec<(Option<Page>, StateFilter)> {
        // A searcher may wait for the tag index, so it is made before the batch takes one of the few page permits.
        let whole_log = Range { after: Index(0), through: self.last };
        let searcher = match scans.is_empty() {
            true => None,
            false => Searcher::new(self.view.clone(), whole_log, deadline).await.ok(),
        };
        self.permit = pages::acquire_permit().await;
        let Some(searcher) = searcher else { return Vec::new() };
        let bounds = PageSize { bytes: MAX_PAGE.bytes / 2, ..MAX_PAGE };
        searcher.read_batch(scans, bounds).await.unwrap_or_default()
    }

    fn validate(
        &self,
        remote: Option<&Remote>,
        Miss { number, range, fills_cache }: Miss,
    ) -> Option<Request> {
        let ReadRange { from, limit, stream, is_state } = range;
        let query = stream.map(Query::of_stream).unwrap_or_default();
        let selection = Selection::requested(remote, query, Mode::Default).ok()?;
        selection.check_start(&self.view, Index(from)).ok()?;
        if is_state && self.view.history.removals.floors.truncated_stream(&selection.query).is_some() {
            return None;
        }
        let scan =
            Scan::forward(Range { after: Index(from).previous(), through: self.last }, page_size(limit));
        Some(Request { number, selection, scan, is_state, fills_cache })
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
                Ok(page) => self.serve(&request, page, None, None),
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

    /// A page of a state has a `moment` if more follow.
    fn serve(
        &mut self,
        Request { number, selection, fills_cache, .. }: &Request,
        page: Page,
        state: Option<&StateFilter>,
        moment: Option<&Moment>,
    ) {
        let Ok(selected) = selection.select(&self.view, page.entries, state) else { return };
        let first = selection.first_in(&self.view);
        let stream = selection.whole_stream().filter(|_| state.is_some() && first == Index(1));
        let state_token = stream.map_or(0, |tag| loads::state_token(&self.view, tag, &selected));
        let more = page.through < self.last;
        if let Some(tag) = stream.filter(|_| *fills_cache) {
            let range = Range { after: Index(0), through: page.through };
            loads::fill_page(&self.view, tag, &selected, range, self.last, state_token);
        }
        if let Some(tag) = stream.filter(|_| !more) {
            loads::note_version(&self.view, tag, &selected, self.last);
        }
        let entries = selection.encoded(selected);
        self.bytes += entries.iter().map(memory_size).sum::<usize>();
        let end = match state {
            Some(_) => selection.state_position(&self.view, page.through, more, moment, self.last),
            None => selection.feed_position(&self.view, page.through, self.last),
        };
        self.pages[*number] = ReadResponse {
            entries,
            next: page.through.next().0,
            first_index: first.0,
            last_index: self.last.0,
            through: page.through.min(self.last).0,
            more,
            cacheable: state_token != 0,
            position: end.with_state_token(state_token).into_text(self.log, &self.view.handle),
        };
    }
}
