//! What a task must know of whole streams: which entries are heads, which are superseded, and which streams have ended.
//!
//! A rewrite joins the sorted dictionaries of the files, so it needs no object storage for this. It knows only sealed entries, and
//! what it does not know keeps an entry.

use super::manifest::{HistoryFile, Manifest};
use super::storage::{Source, Storage, StreamSummary};
use super::task::Task;
use crate::life_cycle::retention::{Floors, StreamTail};
use crate::model::entry::Entry;
use crate::model::range::Range;
use crate::model::terms::{NameDigest, name_digest};
use crate::types::Index;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

/// The number of streams whose names are in memory at once.
const CHUNK: usize = 16_384;
/// The number of records that a join passes over before it seeks instead.
const MAX_SKIPPED: usize = 128;

#[derive(Clone, Copy, Debug, Default)]
struct Stream {
    /// The number of sealed entries that the task has not reached.
    remaining: u64,
    /// The number of entries in files that begin after [`last_hole`].
    after_holes: u64,
    /// The last tombstone; 0 if there is none.
    tombstone: Index,
    /// Whether an entry before the task's position remains.
    has_earlier: bool,
}

/// A stream with `keepLast` has no entry after this index that a type's floor hides.
fn last_hole(floors: &Floors, tag: &str) -> Index {
    let frozen = floors.of_stream(tag).and_then(|floor| floor.frozen.as_ref());
    frozen.and_then(|frozen| frozen.values().max().copied()).unwrap_or_default()
}

/// One stream of an input file, while the dictionaries are joined.
struct JoinedStream {
    in_input: StreamSummary,
    whole: Stream,
    /// The number of its entries that may have been sealed since the input was last read.
    new_entries: u64,
}

impl JoinedStream {
    /// Adds what `file` has of the stream.
    fn add(&mut self, task: &Task, input: &HistoryFile, file: &HistoryFile, record: &StreamSummary) {
        self.whole.tombstone = self.whole.tombstone.max(record.tombstone);
        if file.through <= task.range.after {
            self.whole.has_earlier = true;
            inject!(KeepLastCountsEarlier, self.whole.remaining += record.entries);
            return;
        }
        self.whole.remaining += record.entries;
        if file.after >= last_hole(&task.hidden.floors, &record.tag) {
            self.whole.after_holes += record.entries;
        }
        if record.last > input.expiry.estimate.read_through {
            self.new_entries += record.entries;
        }
    }

    /// How many of its entries later ones may have made obsolete, by `keepLast` or as heads that have expired by their type.
    fn replaceable(&self, task: &Task) -> u64 {
        let floors = &task.hidden.floors;
        let keep_last = floors.of_stream(&self.in_input.tag).and_then(|floor| floor.keep_last());
        let superseded = keep_last.map_or(0, |count| self.whole.remaining.saturating_sub(count));
        let may_have_holes = self.whole.remaining > 1 && floors.highest_type_floor() > task.range.after;
        superseded.max(may_have_holes.into())
    }

    /// How many of its entries in the input may have become obsolete since that was last read.
    fn newly_obsolete(&self, task: &Task, input: &HistoryFile) -> u64 {
        let has_only_marker = self.in_input.entries == 0;
        if has_only_marker {
            return (!self.whole.has_earlier).into();
        }
        if self.whole.tombstone > input.expiry.estimate.read_through {
            return self.in_input.entries;
        }
        self.replaceable(task).min(self.new_entries).min(self.in_input.entries)
    }
}

/// Visits the records that `file` has for these streams, which are sorted by tag.
fn join<S: Storage>(
    storage: &S,
    file: &HistoryFile,
    streams: &mut [JoinedStream],
    mut visit: impl FnMut(&mut JoinedStream, &StreamSummary),
) -> Result<(), S::Error> {
    let mut next = 0;
    while let Some(first) = streams.get(next) {
        let from = first.in_input.tag.clone();
        let (mut records, mut skipped) = (storage.streams(file, &from), 0);
        while skipped < MAX_SKIPPED && next < streams.len() {
            let Some(record) = records.next().transpose()? else { return Ok(()) };
            next += streams[next..].partition_point(|stream| stream.in_input.tag < record.tag);
            skipped += 1;
            if let Some(stream) = streams.get_mut(next).filter(|stream| stream.in_input.tag == record.tag) {
                visit(stream, &record);
                (next, skipped) = (next + 1, 0);
            }
        }
    }
    Ok(())
}

/// The prefixes of the tags whose streams may lose entries in `range` because of later ones.
fn prefixes(floors: &Floors, range: Range) -> Vec<String> {
    if floors.highest_type_floor().max(floors.last_other_marker) > range.after {
        return Vec::from([String::new()]);
    }
    let mut prefixes = Vec::new();
    for (category, floor) in &floors.categories {
        if floor.keep_last().is_some() || floor.last_marker > range.after {
            prefixes.push(format!("{category}:"));
        }
    }
    prefixes
}

/// The streams of a task's range that may lose entries, as the task advances through it.
#[derive(Debug, Default)]
pub(crate) struct Streams {
    by_name: BTreeMap<NameDigest, Stream>,
    /// How many entries may have become obsolete since the inputs were last read.
    pub(crate) newly_obsolete: u64,
    /// Whether the streams of an input were not looked up, because none of its entries depended on them.
    pub(crate) has_skipped_input: bool,
}

impl Streams {
    pub(crate) fn load<S: Storage>(
        storage: &S,
        manifest: &Manifest,
        task: &Task,
    ) -> Result<Streams, S::Error> {
        let mut streams = Streams::default();
        if task.seal.is_some() {
            streams.count_unsealed(storage, task)?;
            return Ok(streams);
        }
        for input in manifest.files_in(task.range) {
            // The join reads from every file of the log, so first check that it can matter.
            if !task.is_expiry_due
                && input.expiry.due_at.is_none()
                && !input.expiry.is_examined_periodically()
            {
                streams.has_skipped_input = true;
                continue;
            }
            for prefix in prefixes(&task.hidden.floors, task.range) {
                let has_prefix = |record: &Result<StreamSummary, _>| {
                    record.iter().all(|record| record.tag.starts_with(&prefix))
                };
                let mut records = storage.streams(input, &prefix).take_while(has_prefix).peekable();
                while records.peek().is_some() {
                    let chunk = records.by_ref().take(CHUNK).collect::<Result<_, _>>()?;
                    streams.add_chunk(storage, manifest, task, input, chunk)?;
                }
            }
        }
        Ok(streams)
    }

    fn add_chunk<S: Storage>(
        &mut self,
        storage: &S,
        manifest: &Manifest,
        task: &Task,
        input: &HistoryFile,
        records: Vec<StreamSummary>,
    ) -> Result<(), S::Error> {
        let begin = |in_input| JoinedStream { in_input, whole: Stream::default(), new_entries: 0 };
        let mut streams = Vec::from_iter(records.into_iter().map(begin));
        for file in manifest.files.iter().take_while(|file| file.through <= task.hidden.settled) {
            join(storage, file, &mut streams, |stream, record| stream.add(task, input, file, record))?;
        }
        for stream in streams {
            if stream.replaceable(task) > 0 || stream.whole.tombstone > task.range.after {
                self.newly_obsolete += stream.newly_obsolete(task, input);
                self.by_name.insert(name_digest(stream.in_input.tag.as_bytes()), stream.whole);
            }
        }
        Ok(())
    }

    /// Slots have no dictionary. If some of their entries have expired by their type, a seal reads them twice to find the heads, so
    /// that it need not write the others.
    fn count_unsealed<S: Storage>(&mut self, storage: &S, task: &Task) -> Result<(), S::Error> {
        if task.hidden.floors.highest_type_floor().min(task.range.through) <= task.range.after {
            return Ok(());
        }
        for read in storage.entries(Source::Slots(task.range)) {
            let (index, logged) = read?;
            if index > task.hidden.settled {
                break;
            }
            for tag in logged.entry.tag_bytes() {
                let stream = self.by_name.entry(name_digest(tag)).or_default();
                // The files were not searched.
                stream.has_earlier = true;
                if logged.entry.is_tombstone() {
                    stream.tombstone = index;
                } else {
                    stream.remaining += 1;
                }
            }
        }
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    fn update(&mut self, entry: &Entry, change: impl Fn(&mut Stream)) {
        // Most tasks follow no stream, and need not hash any tag.
        if self.is_empty() {
            return;
        }
        for tag in entry.tag_bytes() {
            if let Some(stream) = self.by_name.get_mut(&name_digest(tag)) {
                change(stream);
            }
        }
    }

    fn get(&self, tag: &str) -> Option<&Stream> {
        if self.is_empty() { None } else { self.by_name.get(&name_digest(tag.as_bytes())) }
    }

    /// Moves past the next stored entry.
    pub(crate) fn advance(&mut self, entry: &Entry) {
        self.update(entry, |stream| {
            if !entry.is_tombstone() {
                // The count was read from a file. If it is too low, zero keeps the entries.
                stream.remaining = stream.remaining.saturating_sub(1);
            }
        });
    }

    pub(crate) fn note_kept(&mut self, entry: &Entry) {
        self.update(entry, |stream| stream.has_earlier = true);
    }

    /// What follows the current entry in a stream. For a stream that is not followed, the answer keeps the entry.
    pub(crate) fn tail(&self, floors: &Floors, tag: &str, index: Index) -> StreamTail {
        let Some(stream) = self.get(tag) else { return StreamTail::default() };
        let later = stream.remaining;
        // Dictionaries do not know types. Where later entries may be hidden, only the head and those after all holes count.
        let later_visible =
            if index >= last_hole(floors, tag) { later } else { stream.after_holes.max(later.min(1)) };
        // A tombstone after the last marker is a deletion, whose entries are left to the purge.
        let has_ended = index < stream.tombstone && stream.tombstone <= floors.last_marker(tag);
        StreamTail { later, later_visible, has_ended }
    }

    /// Whether an entry of the stream may remain before the current one.
    pub(crate) fn may_have_earlier(&self, tag: &str) -> bool {
        let Some(stream) = self.get(tag) else { return true };
        inject!(IdleMarkerDroppedEarly, return false);
        stream.has_earlier
    }
}
