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
        let newest = summaries.iter().max_by_key(|summary| summary.last);
        let idle =
            newest.filter(|newest| newest.last <= cutoff && newest.last != newest.tombstone && tag != after);
        found.extend(idle.map(|newest| (tag, newest.last)));
        found.len() < limit
    })?;
    Ok(found)
}

#[derive(Clone, Copy, Debug)]
struct Stream {
    /// The number of sealed entries that the rewrite has not reached.
    remaining: u64,
    tombstone: Index,
    /// Whether an entry before the rewrite's position remains.
    has_earlier: bool,
}

/// The streams of a rewrite's range that may lose entries, as the rewrite advances through it.
#[derive(Debug, Default)]
pub(super) struct Streams(BTreeMap<NameDigest, Stream>);

impl Streams {
    pub(super) fn load<S: Storage>(
        storage: &S,
        manifest: &Manifest,
        rules: &[Rule],
        range: Range,
    ) -> Result<Streams, S::Error> {
        let mut streams = BTreeMap::new();
        for rule in rules {
            let (category, keep) = match (&rule.selector, rule.lifetime) {
                (Selector::Category(category), Lifetime::KeepLast(count)) => (category, count),
                (Selector::Category(category), Lifetime::MaxIdle(_)) => (category, u64::MAX),
                _ => continue,
            };
            let mut is_in_range = false;
            merge(storage, manifest.files_in(range), category, "", |_, _| {
                is_in_range = true;
                false
            })?;
            let files = if is_in_range { &manifest.files[..] } else { &[] };
            merge(storage, files, category, "", |tag, summaries| {
                let counts =
                    |summary: &&StreamSummary| summary.last > range.after || mutant!(KeepLastCountsEarlier);
                let stream = Stream {
                    remaining: summaries.iter().filter(counts).map(|summary| summary.entries).sum(),
                    tombstone: summaries.iter().map(|summary| summary.tombstone).max().unwrap_or_default(),
                    has_earlier: summaries.iter().any(|summary| summary.last <= range.after),
                };
                if (stream.remaining > keep || stream.tombstone > range.after)
                    && summaries.iter().any(|summary| range.contains(summary.last))
                {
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
        if !self.is_empty() {
            entry.tag_bytes().for_each(|tag| self.0.get_mut(&name_digest(tag)).into_iter().for_each(&change));
        }
    }

    fn get(&self, tag: &str) -> Option<&Stream> {
        if self.is_empty() { None } else { self.0.get(&name_digest(tag.as_bytes())) }
    }

    /// Moves past the next stored entry.
    pub(super) fn advance(&mut self, entry: &Entry) {
        self.update(entry, |stream| {
            stream.remaining = stream.remaining.saturating_sub((!entry.is_tombstone()).into())
        });
    }

    pub(super) fn note_kept(&mut self, entry: &Entry) {
        self.update(entry, |stream| stream.has_earlier = true);
    }

    pub(super) fn tail(&self, tag: &str, index: Index) -> StreamTail {
        let tail =
            |stream: &Stream| StreamTail { later: stream.remaining, has_ended: stream.tombstone > index };
        self.get(tag).map(tail).unwrap_or_default()
    }

    /// Whether an entry of the stream may remain before the current one.
    pub(super) fn may_have_earlier(&self, tag: &str) -> bool {
        self.get(tag).is_none_or(|stream| stream.has_earlier && !mutant!(IdleMarkerDroppedEarly))
    }
}
