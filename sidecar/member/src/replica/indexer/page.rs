//! Derives postings from the log.

use crate::replica::driver::{Handle, PageSize};
use crate::storage::StorageError;
use synod_files::index::{Posting, Span};
use synod_log::value::LogEntry;
use synod_paxos::Index;

/// Approximate limits of one read from the log.
const BOUNDS: PageSize = PageSize { entries: 4_096, bytes: 1 << 20 };
/// Postings after which a page ends, so that indexing it keeps no thread of the runtime for long.
const MAX_POSTINGS: usize = 16_384;

/// Consecutive entries, and their postings.
pub(super) struct Page {
    pub(super) span: Span,
    /// Empty if no entry of the span has a term.
    pub(super) entries: Vec<LogEntry>,
    /// In the order of the log.
    pub(super) postings: Vec<Posting>,
    /// The size of the entries that were read.
    pub(super) bytes: usize,
}

impl Page {
    /// Reads the first entries of `span`, which is applied: one entry at least.
    pub(super) async fn read(handle: &Handle, span: Span) -> Result<Page, StorageError> {
        let mut page = Page { span, entries: Vec::new(), postings: Vec::new(), bytes: 0 };
        let last_tagged = handle.position().last_tagged;
        if span.first > last_tagged.0 {
            return Ok(page);
        }
        let mut entries =
            handle.try_entries(Index(span.first), last_tagged.min(Index(span.last)), BOUNDS).await?;
        if entries.is_empty() {
            return Err(StorageError::Damaged {
                what: "the log",
                why: format!("entry {} is missing", span.first),
            });
        }
        let (mut terms, hasher) = (Vec::new(), handle.hasher());
        for (index, logged) in (span.first..).zip(&entries) {
            logged.entry.for_each_term(hasher, |term| terms.push(term));
            // Two terms of an entry may have one hash.
            terms.sort_unstable();
            terms.dedup();
            page.postings.extend(terms.drain(..).map(|term| Posting { term: term.0, index }));
            page.bytes += logged.entry.size();
            page.span.last = index;
            if page.postings.len() >= MAX_POSTINGS {
                break;
            }
        }
        entries.truncate((page.span.last - span.first + 1) as usize);
        Ok(Page { entries, ..page })
    }
}
