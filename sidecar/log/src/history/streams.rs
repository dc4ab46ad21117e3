//! What `keepLast` and `maxIdle` must know of whole streams: a merge of the files' sorted dictionaries.

use super::liveness::StreamTail;
use super::manifest::{HistoryFile, Manifest, Range};
use super::storage::{Storage, StreamSummary};
use crate::entry::Entry;
use crate::terms::{NameDigest, category_of, name_digest};
use crate::types::Index;
use crate::types::retention::{Lifetime, Rule, Selector};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

/// Visits each stream of a category from the tag `from` on, with its summary in each file, until `visit` returns false.
fn merge<S: Storage>(
    storage: &S,
    files: &[HistoryFile],
    category: &str,
    from: &str,
    mut visit: impl FnMut(String, &[StreamSummary]) -> bool,
) -> Result<(), S::Error> {
    let from = format!("{category}:").max(from.into());
    let mut cursors: Vec<_> = files.iter().map(|file| storage.streams(file, &from)).collect();
    // A k-way merge. `heads` has the next stream of each file, by tag: the positions of the files, and their summaries.
    let mut heads = BTreeMap::<String, (Vec<usize>, Vec<StreamSummary>)>::new();
    let mut consumed: Vec<usize> = (0..cursors.len()).collect();
    loop {
        for position in consumed {
            let next = cursors[position].next().transpose()?;
            if let Some(mut summary) = next.filter(|next| category_of(&next.tag) == Some(category)) {
                let (positions, summaries) = heads.entry(core::mem::take(&mut summary.tag)).or_default();
                positions.push(position);
                summaries.push(summary);
            }
        }
        let Some((tag, (positions, summaries))) = heads.pop_first() else { return Ok(()) };
        if !visit(tag, &summaries) {
            return Ok(());
        }
        consumed = positions;
    }
}

/// Returns up to `limit` streams of a category, after the tag `after`, whose last sealed entry is at `cutoff` or before and
/// is no tombstone; each with that entry's index.
///
/// # Errors
/// The first error of the storage.
pub fn idle_streams<S: Storage>(
    storage: &S,
    manifest: &Manifest,
    category: &str,
    cutoff: Index,
    after: &str,
    limit: usize,
) -> Result<Vec<(String, Index)>, S::Error> {
    let mut found = Vec::new();
    merge(storage, &manifest.files, category, after, |tag, summaries| {
        if let Some(newest) = summaries.iter().max_by_key(|summary| summary.last) {
            let has_ended = newest.last == newest.tombstone;
            if newest.last <= cutoff && !has_ended && tag != after {
                found.push((tag, newest.last));
            }
        }
        found.len() < limit
    })?;
    Ok(found)
}

#[derive(Clone, Copy, Debug)]
struct Stream {
    /// The number of sealed entries that the rewrite has not reached.
    remaining: u64,
    /// The last tombstone; 0 if there is none.
    tombstone: Index,
    /// Whether an entry before the rewrite's position remains.
    has_earlier: bool,
}

impl Stream {
    /// The stream as a rewrite of `range` finds it at its start. A range consists of whole files, so `last` tells on which side
    /// of the start a summary's file is.
    fn at_start_of(range: Range, summaries: &[StreamSummary]) -> Stream {
        let mut stream = Stream { remaining: 0, tombstone: Index(0), has_earlier: false };
        for summary in summaries {
            stream.tombstone = stream.tombstone.max(summary.tombstone);
            if summary.last > range.after {
                stream.remaining += summary.entries;
            } else {
                stream.has_earlier = true;
                inject!(KeepLastCountsEarlier, stream.remaining += summary.entries);
            }
        }
        stream
    }
}

fn has_category<S: Storage>(storage: &S, files: &[HistoryFile], category: &str) -> Result<bool, S::Error> {
    let mut has_stream = false;
    merge(storage, files, category, "", |_, _| {
        has_stream = true;
        false
    })?;
    Ok(has_stream)
}

/// The streams of a rewrite's range that may lose entries, as the rewrite advances through it.
#[derive(Debug, Default)]
pub(super) struct Streams(BTreeMap<NameDigest, Stream>);

impl Streams {
    /// Reads the dictionaries of the files. It finds no stream for a seal, whose range is in no file yet.
    pub(super) fn load<S: Storage>(
        storage: &S,
        manifest: &Manifest,
        rules: &[Rule],
        range: Range,
    ) -> Result<Streams, S::Error> {
        let mut streams = BTreeMap::new();
        for rule in rules {
            let (category, max_entries) = match (&rule.selector, rule.lifetime) {
                (Selector::Category(category), Lifetime::KeepLast(count)) => (category, count),
                (Selector::Category(category), Lifetime::MaxIdle(_)) => (category, u64::MAX),
                _ => continue,
            };
            // The merge below reads from every file of the log, so first check that it can matter.
            if !has_category(storage, manifest.files_in(range), category)? {
                continue;
            }
            merge(storage, &manifest.files, category, "", |tag, summaries| {
                let stream = Stream::at_start_of(range, summaries);
                let is_in_range = summaries.iter().any(|summary| range.contains(summary.last));
                let may_lose_entries = stream.remaining > max_entries || stream.tombstone > range.after;
                if is_in_range && may_lose_entries {
                    streams.insert(name_digest(tag.as_bytes()), stream);
                }
                true
            })?;
        }
        Ok(Streams(streams))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn update(&mut self, entry: &Entry, change: impl Fn(&mut Stream)) {
        // Most tasks follow no stream, and need not hash any tag.
        if self.is_empty() {
            return;
        }
        for tag in entry.tag_bytes() {
            if let Some(stream) = self.0.get_mut(&name_digest(tag)) {
                change(stream);
            }
        }
    }

    fn get(&self, tag: &str) -> Option<&Stream> {
        if self.is_empty() { None } else { self.0.get(&name_digest(tag.as_bytes())) }
    }

    /// Moves past the next stored entry.
    pub(super) fn advance(&mut self, entry: &Entry) {
        self.update(entry, |stream| {
            if !entry.is_tombstone() {
                // The count was read from a file. If it is too low, zero keeps the entries.
                stream.remaining = stream.remaining.saturating_sub(1);
            }
        });
    }

    pub(super) fn note_kept(&mut self, entry: &Entry) {
        self.update(entry, |stream| stream.has_earlier = true);
    }

    /// What follows the current entry in a stream. For a stream that is not followed, the answer keeps the entry.
    pub(super) fn tail(&self, tag: &str, index: Index) -> StreamTail {
        let Some(stream) = self.get(tag) else { return StreamTail::default() };
        StreamTail { later: stream.remaining, has_ended: stream.tombstone > index }
    }

    /// Whether an entry of the stream may remain before the current one.
    pub(super) fn may_have_earlier(&self, tag: &str) -> bool {
        let Some(stream) = self.get(tag) else { return true };
        inject!(IdleMarkerDroppedEarly, return false);
        stream.has_earlier
    }
}
