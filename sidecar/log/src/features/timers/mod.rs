//! Timers are entries with a due time, and the due clock is the replicated clock by which they become due (docs: design/queues.md,
//! "Delayed jobs").
//!
//! Apply must not read a wall clock, so the leader proposes a time that a majority of the voters has reached, and only while something
//! waits for it. A log may have any number of timers, so the state has no record for any of them: members find them in their indexes.
//! The state only has a summary, which says up to which index and time there are timers, and when the leader must next advance the
//! clock.

mod command;

pub use command::ClockOperation;

use crate::model::entry::{Entry, JobPosition};
use crate::model::errors::Undecided;
use crate::model::timers::Timers;
use crate::model::violation::{Violation, ensure, ensure_le};
use crate::model::{due, limits};
use crate::types::{Index, Time};
use alloc::collections::BTreeMap;
use alloc::string::String;

/// The clock by which timers become due, and what the log knows of its timers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DueClock {
    /// A wall-clock time that a majority of the voters has reached.
    reached: Time,
    timers: Timers,
    /// By released grant, the index up to which its timers are kept only if a queue has them as jobs.
    released: BTreeMap<String, Index>,
}

impl DueClock {
    /// The clock with these stored values.
    pub(crate) fn new(reached: Time, timers: Timers, released: BTreeMap<String, Index>) -> DueClock {
        DueClock { reached, timers, released }
    }

    pub(crate) fn reached(&self) -> Time {
        self.reached
    }

    pub(crate) fn timers(&self) -> Timers {
        self.timers
    }

    pub(crate) fn released(&self) -> &BTreeMap<String, Index> {
        &self.released
    }

    /// The position that has passed all timers that are due.
    pub(crate) fn due_position(&self) -> JobPosition {
        let jiffy = due::jiffy_after(self.reached);
        inject!(TimerOneJiffyEarly, jiffy = jiffy + 1);
        JobPosition { jiffy, index: Index(0) }
    }

    /// The time from which the next timer may be due; `None` if no timer waits.
    pub(crate) fn next_timer(&self) -> Option<Time> {
        self.timers.next_jiffy.map(|jiffy| due::jiffy_time(jiffy.max(due::jiffy_after(self.reached))))
    }

    /// Applies an operation. The caller must have checked that the queues can follow a rewind.
    pub(crate) fn apply(&mut self, operation: ClockOperation) {
        match operation {
            ClockOperation::Advance(time) => self.reached = self.reached.max(time.min(Time::LATEST)),
            ClockOperation::Rewind(time) => {
                self.reached = time;
                // The leader must search for the next timer again.
                self.timers.next_jiffy = Some(self.due_position().jiffy);
            }
            ClockOperation::Sleep { from, until, checked } => {
                let has_seen_all_timers =
                    self.timers.last_index <= checked && from <= self.due_position().jiffy;
                inject!(SleepPastNewTimer, has_seen_all_timers = true);
                if has_seen_all_timers {
                    self.timers.next_jiffy = until;
                }
            }
        }
        if self.timers.last_jiffy < due::jiffy_after(self.reached) {
            self.timers.next_jiffy = None;
        }
    }

    /// The summary of the timers after these entries are appended from the index `first` on, for [`DueClock::note_appended`]. Fails
    /// unless the leader has resolved their due times.
    pub(crate) fn timers_with(&self, first: Index, entries: &[Entry]) -> Result<Timers, Undecided> {
        let mut timers = self.timers;
        for (index, entry) in (first.0..).zip(entries).filter(|(_, entry)| entry.has_due()) {
            let jiffy = entry.due_jiffy();
            let is_behind = (1..due::jiffy_after(self.reached)).contains(&jiffy);
            inject!(TimerBehindDueClock, is_behind = false);
            if entry.due_time().is_none() || is_behind {
                return Err(Undecided);
            }
            if jiffy > 0 {
                (timers.last_index, timers.last_jiffy) = (Index(index), timers.last_jiffy.max(jiffy));
                timers.next_jiffy = Some(timers.next_jiffy.map_or(jiffy, |next| next.min(jiffy)));
            }
        }
        Ok(timers)
    }

    /// Takes the result of [`DueClock::timers_with`], once nothing can reject the append any more.
    pub(crate) fn note_appended(&mut self, timers: Timers) {
        self.timers = timers;
    }

    /// Lets the waiting timers of a released grant expire, unless they are jobs. Otherwise they could fill the disk for years.
    /// Returns false if no timer waits, and so nothing has changed.
    pub(crate) fn release(&mut self, grant: &str, last_index: Index) -> bool {
        if self.timers.next_jiffy.is_none() {
            return false;
        }
        if self.released.len() >= limits::GRANTS {
            let oldest = self.released.values().min().copied();
            self.released.retain(|_, index| Some(*index) != oldest);
        }
        self.released.insert(grant.into(), last_index);
        true
    }

    pub(crate) fn check_invariants(&self, last_index: Index) -> Result<(), Violation> {
        const PART: &str = "timers";
        let timers = self.timers;
        ensure_le!(PART, timers.last_index, last_index);
        ensure!(
            PART,
            (timers.last_index.0 > 0) == (timers.last_jiffy > 0),
            "{timers:?} has only half of a timer"
        );
        // Otherwise the leader would keep advancing the due clock, and no trim could pass unsealed entries.
        let are_all_due = timers.last_jiffy < due::jiffy_after(self.reached);
        ensure!(PART, timers.next_jiffy.is_none() || !are_all_due, "{timers:?} waits, although all are due");
        ensure_le!(PART, self.released.len(), limits::GRANTS);
        for released_through in self.released.values() {
            ensure_le!(PART, *released_through, last_index);
        }
        Ok(())
    }
}
