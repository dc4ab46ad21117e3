//! Finds the position of a time in the log.

use super::pages::PageReader;
use crate::api::failure::Result;
use crate::replica::driver::{Handle, PageSize};
use synod_paxos::{Index, Time};
use synod_proto::v1::Entry;

/// Returns the first readable index whose entry has `time` or a later one; if there is none, the index after
/// the last entry. Times never decrease along the log, so a binary search reads only a few entries.
pub(crate) async fn index_at(handle: &Handle, time: Time) -> Result<Index> {
    let (mut from, mut end) = (handle.first_index(), handle.position().index.next());
    while from < end {
        let middle = Index(from.0 + (end.0 - from.0) / 2);
        let mut reader = PageReader { handle: handle.clone(), next: middle };
        match reader.page(middle, PageSize::ONE).await {
            Ok((page, _)) if page.first().is_some_and(|entry| is_at_or_after(entry, time)) => end = middle,
            Ok(_) => from = middle.next(),
            // This entry was trimmed in the meantime, and so was everything before it.
            Err(_) if middle < handle.first_index() => from = handle.first_index(),
            Err(failure) => return Err(failure),
        }
    }
    Ok(from.max(handle.first_index()))
}

/// Whether an entry has `time` or a later one. An entry without a time precedes all others.
pub(crate) fn is_at_or_after(entry: &Entry, time: Time) -> bool {
    entry.time.as_ref().and_then(synod_proto::micros).is_some_and(|micros| Time(micros) >= time)
}
