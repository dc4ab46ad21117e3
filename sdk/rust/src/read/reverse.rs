//! Reading backwards, page by page.

use super::{Entry, Pager, Source, out_of_order, sequential};
use crate::error::RequestError;
use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use synod_proto::v1::ReadRequest;

/// A read that returns the newest entries first.
pub(super) struct ReverseReader {
    pager: Pager,
    /// Number of entries that are still wanted.
    left: u64,
    entries: VecDeque<Entry>,
    /// Where the next page begins. Before the first page, 0 is the tail; afterwards, it is the end.
    next: u64,
    has_fetched: bool,
    position: String,
    /// The highest index that the next entry may have; `None` before the first one, which may be any.
    due: Option<u64>,
}

impl Source for ReverseReader {
    async fn advance(&mut self) -> Result<Option<Entry>, RequestError> {
        if self.left == 0 {
            return Ok(None);
        }
        // A page may be empty before the end.
        while self.entries.is_empty() && !(self.has_fetched && self.next == 0) {
            self.fetch().await?;
        }
        let Some(entry) = self.entries.pop_front() else { return Ok(None) };
        if let Some(due) = self.due
            && (entry.index > due || (entry.index < due && !self.pager.allows_gaps()))
        {
            return Err(out_of_order(entry.index, due));
        }
        self.due = Some(entry.index - 1);
        self.left -= 1;
        Ok(Some(entry))
    }
}

impl ReverseReader {
    pub(super) fn new(pager: Pager, from: u64, limit: Option<u64>) -> ReverseReader {
        let left = limit.unwrap_or(u64::MAX);
        ReverseReader {
            pager,
            left,
            entries: VecDeque::new(),
            next: from,
            has_fetched: false,
            position: String::new(),
            due: None,
        }
    }

    async fn fetch(&mut self) -> Result<(), RequestError> {
        let Pager { consistency, seen, .. } = &self.pager;
        // Only the first page needs the requested consistency. What comes before it is applied with it.
        let consistency =
            if self.has_fetched { Some(sequential(self.next)) } else { consistency.to_wire(seen) };
        let limit = if self.left == u64::MAX { 0 } else { self.left };
        let request = ReadRequest {
            from: self.next,
            limit,
            consistency,
            reverse: true,
            position: self.position.clone(),
            ..ReadRequest::default()
        };
        let read = self.pager.fetch(request).await?;
        self.position = read.position;
        seen.fetch_max(read.entries.first().map_or(0, |entry| entry.index), Ordering::Relaxed);
        self.entries = read.entries.into_iter().map(Entry::from).collect();
        (self.next, self.has_fetched) = (read.next, true);
        Ok(())
    }
}
