//! The names of a range of entries: first unsorted in memory, then as sorted tables in a file.

use super::create_run;
use crate::history::block::BlockReader;
use crate::history::cache::Cache;
use crate::history::columns::{ColumnReader, ColumnWriter};
use crate::history::error::Error;
use crate::history::records::ALLOCATION_BYTES;
use crate::history::table::{Record, Records, Table};
use crate::search::Direction;
use std::cmp::Ordering;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use synod_log::encoding::DecodeError;
use synod_log::value::LogEntry;
use synod_log::{Index, Time, limits};
use tempfile::TempPath;

/// How many of the last types a new one is compared with. Most logs alternate between a few.
const RECENT_TYPES: usize = 8;

/// What a name is of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameKind {
    /// A tag.
    Stream,
    /// The type of an entry.
    Type,
}

/// The last entry with a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastEntry {
    /// Its index.
    pub index: Index,
    /// Its time, if that is known.
    pub time: Option<Time>,
    /// Whether it is a tombstone of any kind.
    pub is_tombstone: bool,
}

impl LastEntry {
    /// Describes the entry at `index`.
    pub fn new(index: Index, logged: &LogEntry) -> LastEntry {
        LastEntry { index, time: logged.time, is_tombstone: logged.entry.is_tombstone() }
    }
}

/// Names of one kind, unsorted and with repetitions. Adding one is a copy, without an allocation of its own.
#[derive(Clone, Debug, Default)]
struct NameList {
    text: String,
    /// Where each name begins and ends in the text.
    records: Vec<(u32, u32, LastEntry)>,
}

impl NameList {
    /// Adds a name, or updates it if it is among the `recent` last ones.
    fn push(&mut self, name: &str, last: LastEntry, recent: usize) {
        for (start, end, known) in self.records.iter_mut().rev().take(recent) {
            if self.text[*start as usize..*end as usize] == *name {
                *known = last;
                return;
            }
        }
        let start = self.text.len() as u32;
        self.text.push_str(name);
        self.records.push((start, self.text.len() as u32, last));
    }
}

/// Names in memory, by [`NameKind`].
#[derive(Clone, Debug, Default)]
pub(super) struct NameBuffer([NameList; 2]);

impl NameBuffer {
    pub(super) fn push(&mut self, index: Index, logged: &LogEntry) {
        if !logged.entry.has_fields() {
            return;
        }
        let ([streams, types], last) = (&mut self.0, LastEntry::new(index, logged));
        logged.entry.tags().for_each(|tag| streams.push(tag, last, 1));
        if let Some(name) = logged.entry.event_type() {
            types.push(name, last, RECENT_TYPES);
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.iter().map(|list| list.text.len() + size_of_val(&list.records[..])).sum()
    }

    pub(super) fn names(&self, kind: NameKind) -> impl Iterator<Item = (&str, &LastEntry)> {
        let NameList { text, records } = &self.0[kind as usize];
        records.iter().map(|(start, end, last)| (&text[*start as usize..*end as usize], last))
    }

    fn sorted_records(&self, kind: NameKind) -> impl Iterator<Item = Result<NameRecord, Error>> {
        let mut names = Vec::from_iter(self.names(kind));
        // The newest entry of a name comes first, and is the one that stays.
        names.sort_unstable_by(|one, other| one.0.cmp(other.0).then_with(|| other.1.index.cmp(&one.1.index)));
        names.dedup_by_key(|(name, _)| *name);
        names.into_iter().map(|(name, last)| Ok(NameRecord { name: name.to_owned(), last: *last }))
    }
}

#[derive(Clone, Debug)]
pub(crate) struct NameRecord {
    pub(super) name: String,
    pub(super) last: LastEntry,
}

impl Record for NameRecord {
    const PER_NODE: usize = 128;

    fn compare(&self, other: &Self) -> Ordering {
        self.name.cmp(&other.name)
    }

    fn write(&self, previous: Option<&Self>, w: &mut ColumnWriter) {
        let previous = previous.map_or("", |record| &record.name);
        let shared = previous.bytes().zip(self.name.bytes()).take_while(|(one, other)| one == other).count();
        w.number(0, shared as u64);
        w.name(1, &self.name.as_bytes()[shared..]);
        w.number(2, self.last.index.0);
        w.number(3, self.last.time.map_or(0, |time| time.0 + 1));
        w.number(4, self.last.is_tombstone.into());
    }

    fn read(previous: Option<&Self>, r: &mut ColumnReader) -> Result<Self, DecodeError> {
        let previous = previous.map_or("", |record| &record.name).as_bytes();
        let shared = r.bounded(0, previous.len() as u64)? as usize;
        let name = r.name(1, &previous[..shared], limits::TAG_BYTES)?;
        let (index, time) = (Index(r.number(2)?), r.number(3)?.checked_sub(1).map(Time));
        Ok(NameRecord { name, last: LastEntry { index, time, is_tombstone: r.number(4)? != 0 } })
    }

    fn memory(&self) -> usize {
        size_of::<Self>() + ALLOCATION_BYTES + self.name.len()
    }
}

/// A buffer on the disk. It is not synced, and only this process knows the roots of its tables.
#[derive(Debug)]
pub(super) struct NameRun {
    pub(super) path: TempPath,
    /// By [`NameKind`].
    tables: [Table; 2],
    blocks: Arc<BlockReader>,
}

impl NameRun {
    pub(super) fn write(folder: &Path, buffer: &NameBuffer, cache: &Cache) -> Result<NameRun, Error> {
        let (mut out, path) = create_run(folder, "names-", Arc::new(|| Ok(())))?;
        let streams = Table::write(buffer.sorted_records(NameKind::Stream), &mut out)?;
        let types = Table::write(buffer.sorted_records(NameKind::Type), &mut out)?;
        out.file.flush().map_err(|error| Error::io(&path, error))?;
        Ok(NameRun { blocks: BlockReader::new(path.to_path_buf(), cache), path, tables: [streams, types] })
    }

    pub(super) fn records(&self, kind: NameKind, from: &str) -> Records<NameRecord> {
        self.tables[kind as usize]
            .records(&self.blocks, Direction::Forward, |record: &NameRecord| *record.name < *from)
    }
}
