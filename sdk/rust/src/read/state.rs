//! State reads: what streams are now. The member decides whether a reader's copy is still valid, and the reader obeys its resets.

use super::{Consistency, Entry, LoadOptions, Page, Pager, ReadOptions, sequential};
use crate::error::RequestError;
use crate::{Client, Query};
use synod_proto::v1::{ReadRequest, Reason, Resource};

/// A read begins again once, if the log has removed a part of the state that its first page showed.
const MAX_ATTEMPTS: usize = 2;

/// The matches of a query from some index on.
pub(crate) struct Loaded {
    pub(crate) entries: Vec<Entry>,
    /// The index at which they were current.
    pub(crate) through: u64,
    /// The lowest index from which the query can be read.
    pub(crate) first_index: u64,
    /// The position of the last page.
    pub(crate) position: String,
    pub(crate) is_cacheable: bool,
}

fn changed_during_read() -> RequestError {
    RequestError::local(
        Reason::Compacted,
        "entries were deleted, redacted or expired during the read: begin it again",
    )
}

/// Reads all pages once. A start after 1 continues the caller's copy, which may have a `position`.
pub(crate) async fn read_pages(
    client: &Client,
    query: Query,
    options: LoadOptions,
    position: String,
) -> Result<Loaded, RequestError> {
    if options.start == 0 {
        return Err(RequestError::invalid_argument("start is 0, but indexes begin at 1"));
    }
    let pager =
        Pager::new(client, ReadOptions { query: Some(query), state: true, ..ReadOptions::default() })?;
    let consistency = options.consistency.to_wire(&client.seen);
    let mut request = ReadRequest { from: options.start, position, consistency, ..ReadRequest::default() };
    let mut received = Page { next: Some(options.start), allows_gaps: true, ..Page::default() };
    let mut entries = Vec::new();
    loop {
        let from = request.from;
        let page = pager.fetch(request).await?;
        received.fill(page.entries, page.through, &client.seen);
        while let Some(entry) = received.pop()? {
            entries.push(entry);
        }
        if !page.more {
            return Ok(Loaded {
                entries,
                through: page.through,
                first_index: page.first_index,
                position: page.position,
                is_cacheable: page.cacheable,
            });
        }
        if page.next <= from {
            return Err(RequestError::local(
                Reason::Internal.of(Resource::Index),
                format!("the member sent nothing from {from} on"),
            ));
        }
        request = ReadRequest {
            from: page.next,
            position: page.position,
            consistency: Some(sequential(page.last_index)),
            ..ReadRequest::default()
        };
    }
}

/// Returns all matches from the start on. After a reset it begins again, unless the caller has the earlier matches.
pub(crate) async fn load(
    client: &Client,
    query: Query,
    options: LoadOptions,
) -> Result<Loaded, RequestError> {
    for _ in 0..MAX_ATTEMPTS {
        match read_pages(client, query.clone(), options, String::new()).await {
            Err(RequestError { can_reload: Some(_), .. }) if options.start == 1 => {}
            result => return result,
        }
    }
    Err(changed_during_read())
}

/// Returns the index of the oldest of the last `count` matches up to `from`, where 0 is the tail.
pub(crate) async fn start_of_last(
    client: &Client,
    from: u64,
    count: u64,
    options: ReadOptions,
) -> Result<Option<u64>, RequestError> {
    let pager = Pager::new(client, options)?;
    'attempts: for _ in 0..MAX_ATTEMPTS {
        let consistency = pager.consistency.to_wire(&client.seen);
        let mut request =
            ReadRequest { from, limit: count, reverse: true, consistency, ..ReadRequest::default() };
        let mut oldest = None;
        loop {
            let page = match pager.fetch(request.clone()).await {
                // The default retention has removed all earlier entries.
                Err(RequestError { reason: Reason::Compacted, first_index: Some(_), .. }) => {
                    return Ok(oldest);
                }
                Err(RequestError { can_reload: Some(_), .. }) => continue 'attempts,
                page => page?,
            };
            oldest = page.entries.last().map(|entry| entry.index).or(oldest);
            request.limit = request.limit.saturating_sub(page.entries.len() as u64);
            if request.limit == 0 || page.next == 0 {
                return Ok(oldest);
            }
            request.from = page.next;
            request.position = page.position;
            request.consistency = Some(sequential(page.last_index));
        }
    }
    Err(changed_during_read())
}

/// Returns the version of a stream that has no entry from `start` on, as `loaded` has shown.
pub(crate) async fn version_before(
    client: &Client,
    query: Query,
    start: u64,
    loaded: &Loaded,
) -> Result<u64, RequestError> {
    check_start(start, loaded.through)?;
    if start == 1 {
        return Ok(0);
    }
    // The client has seen `through`, so a sequential read includes it.
    let consistency = Consistency::Sequential;
    let options =
        ReadOptions { query: Some(query.clone()), state: true, consistency, ..ReadOptions::default() };
    match start_of_last(client, start - 1, 1, options).await {
        Ok(Some(head)) => return Ok(head),
        Ok(None) | Err(RequestError { reason: Reason::Compacted, .. }) => {}
        Err(error) => return Err(error),
    }
    // If the stream has ended between the two reads, this fails. The caller's copy must not get the version of a new stream.
    let again = load(client, query, LoadOptions { start, consistency }).await?;
    Ok(again.first_index.saturating_sub(1).min(loaded.through))
}

/// Fails if a copy that ends before `start` cannot be from a log that ends at `tail`.
pub(crate) fn check_start(start: u64, tail: u64) -> Result<(), RequestError> {
    if start - 1 <= tail {
        return Ok(());
    }
    let message = format!(
        "the log ends at index {tail}: if it was rolled back, discard your copy and load from the beginning"
    );
    Err(RequestError { tail: Some(tail), ..RequestError::local(Reason::BeyondTail, message) })
}
