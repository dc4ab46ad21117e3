//! Reading backwards, page by page.

use super::{Entry, ReadOptions, Source, log, sequential};
use crate::error::RequestError;
use crate::retry::with_retries;
use crate::transport::Transport;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use synod_proto::v1::{ReadRequest, Reason};

/// A read that returns the newest entries first.
pub(super) struct ReverseReader {
    channel: Transport,
    /// The highest index that this client has seen.
    seen: Arc<AtomicU64>,
    timeout: Duration,
    options: ReadOptions,
    /// Number of entries that are still wanted.
    left: u64,
    entries: VecDeque<Entry>,
    /// Where the next page begins. Before the first page, 0 is the tail; afterwards, it is the end.
    next: u64,
    /// The index of the next entry; `None` before the first one, which may be any.
    due: Option<u64>,
}

impl Source for ReverseReader {
    async fn advance(&mut self) -> Result<Option<Entry>, RequestError> {
        if self.left == 0 {
            return Ok(None);
        }
        if self.entries.is_empty() {
            if self.due.is_some() && self.next == 0 {
                return Ok(None);
            }
            self.fetch().await?;
        }
        let Some(entry) = self.entries.pop_front() else { return Ok(None) };
        if let Some(due) = self.due
            && due != entry.index
        {
            let message = format!("the member sent entry {}, but {due} was expected", entry.index);
            return Err(RequestError::local(Reason::OutOfOrder, message));
        }
        self.due = Some(entry.index - 1);
        self.left -= 1;
        Ok(Some(entry))
    }
}

impl ReverseReader {
    pub(super) fn new(
        channel: Transport,
        seen: Arc<AtomicU64>,
        timeout: Duration,
        from: u64,
        options: ReadOptions,
    ) -> ReverseReader {
        let left = options.limit.unwrap_or(u64::MAX);
        let entries = VecDeque::new();
        ReverseReader { channel, seen, timeout, options, left, entries, next: from, due: None }
    }

    async fn fetch(&mut self) -> Result<(), RequestError> {
        // Only the first page needs the requested consistency. What comes before it is applied with it.
        let consistency = if self.due.is_some() {
            Some(sequential(self.next))
        } else {
            self.options.consistency.to_wire(&self.seen)
        };
        let limit = if self.left == u64::MAX { 0 } else { self.left };
        let request =
            ReadRequest { from: self.next, limit, consistency, reverse: true, ..ReadRequest::default() };
        let log = log(self.channel.clone());
        let send = |request| {
            let mut log = log.clone();
            async move { log.read(request).await }
        };
        let read = with_retries(self.timeout, request, send).await?;
        self.seen.fetch_max(read.entries.first().map_or(0, |entry| entry.index), Ordering::Relaxed);
        self.entries = read.entries.into_iter().map(Entry::from).collect();
        self.next = read.next;
        Ok(())
    }
}
