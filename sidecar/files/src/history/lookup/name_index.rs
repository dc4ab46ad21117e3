//! The streams and types of the unsealed entries (docs: design/indexes.md, "The name index").
//!
//! The index consists of parts for disjoint ranges of the log. A restart, damage, a purge or a lack of space leaves gaps between
//! them. A listing reads the entries of a gap from the log, and records them here for the next one.

use super::name_run::{LastEntry, NameBuffer, NameKind, NameRun};
use super::{LOOKUP_FOLDER, remove_run};
use crate::history::cache::Cache;
use crate::history::error::Error;
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use synod_log::Index;
use synod_log::history::Range;
use synod_log::value::LogEntry;

/// The memory is divided into this many buffers. One is filled; the others are used while writes lag.
const BUFFERS: usize = 8;

#[derive(Clone, Debug)]
enum Content {
    Buffer(Arc<NameBuffer>),
    Run(Arc<NameRun>),
}

/// The names of all entries in a range.
#[derive(Clone, Debug)]
pub struct NamePart {
    /// The range.
    pub range: Range,
    content: Content,
}

impl NamePart {
    /// Passes the names from `from` on to `visit`, in any order, and some also with earlier entries than their last. `visit`
    /// returns false if it needs no greater name.
    ///
    /// # Errors
    /// If the part's file is unreadable, damaged or removed.
    pub fn visit(
        &self,
        kind: NameKind,
        from: &str,
        visit: &mut dyn FnMut(&str, LastEntry) -> bool,
    ) -> Result<(), Error> {
        match &self.content {
            Content::Buffer(buffer) => {
                let mut end = None;
                for (name, last) in buffer.names(kind) {
                    if end.is_none_or(|end| name <= end) && name >= from && !visit(name, *last) {
                        end = Some(name);
                    }
                }
            }
            Content::Run(run) => {
                for record in run.records(kind, from) {
                    let record = record?;
                    if !visit(&record.name, record.last) {
                        break;
                    }
                }
            }
        }
        Ok(())
    }

    fn buffer(&self) -> Option<&Arc<NameBuffer>> {
        match &self.content {
            Content::Buffer(buffer) => Some(buffer),
            Content::Run(_) => None,
        }
    }
}

#[derive(Debug, Default)]
struct State {
    /// In the order of the log.
    parts: Vec<NamePart>,
    /// No entry up to this index is recorded any more, so that a slow reader cannot bring back purged names.
    floor: Index,
}

/// The name index of one log.
#[derive(Debug)]
pub struct NameIndex {
    folder: PathBuf,
    cache: Cache,
    buffer_bytes: usize,
    /// Never locked during I/O.
    state: Mutex<State>,
    /// Held while a file is written or removed, so that a purge overlooks none.
    disk: Mutex<()>,
}

impl NameIndex {
    /// An empty index that keeps at most about `memory_bytes` of names in memory.
    pub fn new(data_dir: &Path, cache: &Cache, memory_bytes: usize) -> NameIndex {
        NameIndex {
            folder: data_dir.join(LOOKUP_FOLDER),
            cache: cache.clone(),
            buffer_bytes: memory_bytes / BUFFERS,
            state: Mutex::default(),
            disk: Mutex::default(),
        }
    }

    /// Records what the index lacks of `range`, as far as memory permits. `entries` are the first of the range, and any further
    /// ones have no names. Does no I/O, and returns whether a buffer has become due for [`NameIndex::flush`].
    pub fn record(&self, range: Range, entries: &[LogEntry]) -> bool {
        let State { parts, floor } = &mut *self.state.lock();
        let (mut after, mut has_filled) = (range.after.max(*floor), false);
        while after < range.through {
            let next = parts.partition_point(|part| part.range.through <= after);
            let gap_end = parts.get(next).map_or(range.through, |part| part.range.after.min(range.through));
            if gap_end <= after {
                after = parts[next].range.through;
                continue;
            }
            if let Some(NamePart { range: covered, content: Content::Buffer(buffer) }) =
                parts[..next].last_mut()
                && covered.through == after
                && !self.is_full(buffer)
            {
                let rest = entries.get((after.0 - range.after.0) as usize..).unwrap_or_default();
                after = self.fill(Arc::make_mut(buffer), Range { after, through: gap_end }, rest);
                covered.through = after;
                has_filled |= self.is_full(buffer);
                continue;
            }
            if parts.iter().filter_map(NamePart::buffer).count() >= BUFFERS {
                return true;
            }
            let content = Content::Buffer(Arc::default());
            parts.insert(next, NamePart { range: Range { after, through: after }, content });
        }
        has_filled
    }

    fn is_full(&self, buffer: &NameBuffer) -> bool {
        buffer.bytes() > self.buffer_bytes
    }

    /// Returns the index up to which the range has fitted into the buffer.
    fn fill(&self, buffer: &mut NameBuffer, range: Range, entries: &[LogEntry]) -> Index {
        for (index, logged) in (range.after.next().0..=range.through.0).map(Index).zip(entries) {
            buffer.push(index, logged);
            if self.is_full(buffer) {
                return index;
            }
        }
        range.through
    }

    /// The first part with entries after this index. It may begin later. Does no I/O.
    pub fn part_after(&self, index: Index) -> Option<NamePart> {
        let parts = &self.state.lock().parts;
        parts.get(parts.partition_point(|part| part.range.through <= index)).cloned()
    }

    /// The first buffer that is full, or any if gaps have left so many small ones that new names may find none.
    fn due_buffer(&self) -> Option<(Range, Arc<NameBuffer>)> {
        let state = self.state.lock();
        let buffers =
            Vec::from_iter(state.parts.iter().filter_map(|part| Some((part.range, part.buffer()?))));
        let full = buffers.iter().find(|(_, buffer)| self.is_full(buffer));
        let (range, buffer) = *full.or(buffers.first().filter(|_| buffers.len() > BUFFERS / 2))?;
        Some((range, buffer.clone()))
    }

    /// Moves a buffer to the disk. Returns false if none was due.
    ///
    /// # Errors
    /// If the disk fails. The buffer stays in memory.
    pub fn flush(&self) -> Result<bool, Error> {
        let _disk = self.disk.lock();
        let Some((range, buffer)) = self.due_buffer() else { return Ok(false) };
        let run = NameRun::write(&self.folder, &buffer, &self.cache)?;
        // If the buffer has grown meanwhile, it stays and the run is removed.
        if let Some(part) = self.state.lock().parts.iter_mut().find(|part| part.range == range) {
            part.content = Content::Run(Arc::new(run));
        }
        Ok(true)
    }

    /// Removes the parts whose ranges meet a condition, even those that a reader still holds.
    ///
    /// # Errors
    /// If a file cannot be removed. Its part stays, so that a purge finds it.
    pub fn remove(&self, is_unwanted: impl Fn(Range) -> bool) -> Result<(), Error> {
        let _disk = self.disk.lock();
        let unwanted =
            Vec::from_iter(self.state.lock().parts.iter().filter(|part| is_unwanted(part.range)).cloned());
        for part in &unwanted {
            if let Content::Run(run) = &part.content {
                remove_run(&run.path)?;
            }
            // Tested again, because a buffer may have grown.
            let is_removed = |range: Range| range.after == part.range.after && is_unwanted(range);
            self.state.lock().parts.retain(|other| !is_removed(other.range));
        }
        Ok(())
    }

    /// Permanently removes the names of all entries up to an index. The caller syncs the folder.
    ///
    /// # Errors
    /// If a file cannot be removed.
    pub fn purge(&self, through: Index) -> Result<(), Error> {
        let mut state = self.state.lock();
        state.floor = state.floor.max(through);
        drop(state);
        self.remove(|range| range.after < through)
    }
}
