//! Derives the state of a log from a file that has only its entries (docs: reference/export-format.md, "A file of only entries").

use super::parts::{Part, parts_of};
use crate::features::membership::Genesis;
use crate::model::entry::{Entry, LogEntry, SystemEntryKind};
use crate::model::limits;
use crate::model::terms::TermHasher;
use crate::state_machine::{SLOT_OVERHEAD_BYTES, SystemState};
use crate::types::{Index, Time};
use alloc::vec::Vec;
use core::slice;
use core::time::Duration;

/// The clock of the system that wrote the file may be ahead by this much.
const MAX_CLOCK_SKEW: Duration = Duration::from_hours(1);
/// Entries share a record of their age while their times differ by at most one part in this many of that age, or by [`MIN_SPAN`].
const SPANS_PER_AGE: u32 = 100;
const MIN_SPAN: Duration = Duration::from_secs(1);
/// At most this many entries share one, so that a retention by entries or bytes has points to end at.
const SPAN_ENTRIES: u64 = 4_096;

/// Why an entry cannot be the next one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EntryError {
    /// It is larger than any client could have appended.
    #[error("the entry has {0} bytes, and the limit is {limit}", limit = limits::ENTRY_BYTES)]
    TooLarge(usize),
    /// Searches by time rely on the order of the times.
    #[error(
        "its time is before that of the previous entry: sort the file by time, or move the times into a header. An entry without \
         a time gets that of the import"
    )]
    TimeOrder,
    /// Every later entry of the log would get this time.
    #[error("its time is in the future: correct it, or use `due_time` for a delayed job")]
    FutureTime,
    /// The members keep the tombstones in memory until their purge.
    #[error(
        "a log has at most {} deletions that are not purged: leave out the deleted streams",
        limits::TOMBSTONES
    )]
    TooManyDeletions,
}

/// The state after the entries so far.
#[derive(Debug)]
pub struct EntriesOnly {
    state: SystemState,
    /// The time of the import.
    now: Time,
    /// The time of the first entry, from which log time counts.
    start: Option<Time>,
    /// The index and the time of the first entry whose age is not recorded yet.
    span: Option<(Index, Time)>,
}

fn between(earlier: Time, later: Time) -> Duration {
    Duration::from_micros(later.0.saturating_sub(earlier.0))
}

impl EntriesOnly {
    /// Begins an empty log at the wall clock's time `now`.
    pub fn new(genesis: &Genesis, hasher: TermHasher, now: Time) -> EntriesOnly {
        EntriesOnly {
            state: SystemState { hasher, ..SystemState::new(genesis) },
            now,
            start: None,
            span: None,
        }
    }

    /// Adds an entry after the last one, and returns it as the log stores it.
    ///
    /// # Errors
    /// If it cannot be the next entry.
    pub fn add(
        &mut self,
        index: Index,
        LogEntry { time, mut entry }: LogEntry,
    ) -> Result<LogEntry, EntryError> {
        if entry.size() > limits::ENTRY_BYTES {
            return Err(EntryError::TooLarge(entry.size()));
        }
        let time = time.unwrap_or(self.now.max(self.state.entry_time));
        self.advance_time(index, time)?;
        // No rule of the new log hides the entries of a stream that has expired, so only a deletion keeps them gone.
        if entry.system_kind() == Some(SystemEntryKind::Idle) {
            entry = entry.with_system_kind(SystemEntryKind::Delete);
        }
        if index > self.state.last_index.next() {
            self.note_change(index.previous());
        }
        self.state.last_index = index.previous();
        self.note_entry(index, &entry)?;
        self.state.last_index = index;
        Ok(LogEntry { time: Some(time), entry })
    }

    fn advance_time(&mut self, index: Index, time: Time) -> Result<(), EntryError> {
        if time < self.state.entry_time {
            return Err(EntryError::TimeOrder);
        }
        if between(self.now, time) > MAX_CLOCK_SKEW {
            return Err(EntryError::FutureTime);
        }
        if let Some((first, since)) = self.span {
            let longest = (between(time, self.now) / SPANS_PER_AGE).max(MIN_SPAN);
            if between(since, time) > longest || index >= first.plus(SPAN_ENTRIES) {
                self.end_span();
            }
        }
        self.span.get_or_insert((index, time));
        self.state.entry_time = time;
        self.state.log_time = between(*self.start.get_or_insert(time), time);
        Ok(())
    }

    /// Records the age of the entries so far, as a slot that is a snapshot point would.
    fn end_span(&mut self) {
        let state = &mut self.state;
        state.applied = state.applied.next();
        state.stored_bytes += SLOT_OVERHEAD_BYTES;
        state.life_cycle.note_imported_span(state.end_point());
        self.span = None;
    }

    fn note_change(&mut self, index: Index) {
        self.state
            .change_life_cycle(|life_cycle, _, _, effects| life_cycle.note_imported_change(index, effects));
    }

    fn note_entry(&mut self, index: Index, entry: &Entry) -> Result<(), EntryError> {
        let entries = slice::from_ref(entry);
        match entry.system_kind() {
            Some(SystemEntryKind::Redacted) => self.note_change(index),
            Some(_) => {
                self.state.admit_tombstones(entries, None).map_err(|_| EntryError::TooManyDeletions)?
            }
            None => {}
        }
        // The due clock has not started, so it has passed no timer, and this cannot fail.
        if let Ok(timers) = self.state.clock.timers_with(index, entries) {
            self.state.clock.note_appended(timers);
        }
        // The conflict window of an imported log begins after its last entry, so the terms need no hashes here.
        self.state.note_entry(index, entry);
        self.state.stored_bytes += entry.size() as u64;
        Ok(())
    }

    /// The state at the time of the import.
    pub fn into_parts(mut self) -> Vec<Part> {
        if let Some(start) = self.start {
            self.end_span();
            self.state.log_time = self.state.log_time.max(between(start, self.now));
        }
        parts_of(self.state)
    }
}
