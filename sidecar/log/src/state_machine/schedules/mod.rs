//! Schedules: entries that the leader appends by a cron expression (docs: decisions/0170).
//!
//! [`next_tick`](crate::resolver::next_tick) decides what the leader proposes.

mod operation;

pub use operation::{
    Advance, MissedTicks, ScheduleAction, ScheduleConfig, ScheduleOperation, TICK_HEADERS, Tick, TickCursor,
};

use super::Context;
use super::grants::Owner;
use super::outcome::{ApplyError, CommandError, Reply};
use crate::limits;
use crate::types::{Index, Time};
use crate::violation::{Violation, ensure, ensure_le};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use minicbor::{Decode, Encode};

/// An upper bound of what [`TICK_HEADERS`] add to an entry beside the schedule's name, in bytes.
const TICK_HEADER_BYTES: usize = 48;

/// A schedule and its state.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Schedule {
    /// What it appends, and when.
    #[n(0)]
    pub config: ScheduleConfig,
    /// The grant that has put it last. Its entries are appended with that grant.
    #[cbor(n(1), with = "crate::encoding::shared")]
    pub owner: Owner,
    /// New after every change or tick, and unique among all schedules.
    #[n(2)]
    pub revision: u64,
    /// How far it is.
    #[n(3)]
    pub cursor: TickCursor,
    /// The time of the last tick that was appended.
    #[n(4)]
    pub last_time: Option<Time>,
    /// The index of that tick's entry.
    #[n(5)]
    pub last_index: Index,
}

/// All schedules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Schedules {
    #[n(0)]
    by_name: BTreeMap<String, Schedule>,
    #[n(1)]
    last_revision: u64,
}

impl Schedules {
    /// The schedules by name.
    pub fn all(&self) -> &BTreeMap<String, Schedule> {
        &self.by_name
    }

    /// The earliest tick for which the due clock must advance.
    pub fn next_due(&self, due_clock: Time) -> Option<Time> {
        self.by_name
            .values()
            .filter_map(|schedule| schedule.cursor.next)
            .filter(|next| *next > due_clock)
            .min()
    }

    pub(super) fn check_advance(&self, name: &str, advance: Advance) -> Result<(), ApplyError> {
        let schedule = self.by_name.get(name).ok_or(ApplyError::StaleTick)?;
        inject!(TickRepeated, return Ok(()));
        if schedule.revision == advance.revision { Ok(()) } else { Err(ApplyError::StaleTick) }
    }

    /// Moves a schedule's cursor, past the entry at `appended` if there is one.
    pub(super) fn advance(&mut self, name: &str, advance: Advance, appended: Option<Index>) {
        let Some(schedule) = self.by_name.get_mut(name) else { return };
        if let Some(index) = appended {
            (schedule.last_time, schedule.last_index) = (schedule.cursor.next, index);
        }
        self.last_revision = self.last_revision.wrapping_add(1);
        (schedule.revision, schedule.cursor) = (self.last_revision, advance.cursor);
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.by_name.remove(name);
    }

    /// Deletes the schedules that append to this stream, whose next tick would bring erased data back.
    pub(super) fn remove_for_stream(&mut self, tag: &str) {
        inject!(ErasureKeepsSchedule, return);
        self.by_name.retain(|_, schedule| !schedule.config.entry.has_tag(tag));
    }

    pub(super) fn no_op_outcome(
        &self,
        ScheduleOperation { name, action }: &ScheduleOperation,
        context: &Context,
    ) -> Option<Result<Reply, ApplyError>> {
        let (current, owner) = (self.by_name.get(name), context.owner());
        let config = match action {
            ScheduleAction::Put { config, .. } => config,
            ScheduleAction::Delete => return current.is_none().then_some(Ok(Reply::Done)),
            ScheduleAction::Advance(advance) => return self.check_advance(name, *advance).err().map(Err),
        };
        let bytes = config.entry.size() + name.len() + TICK_HEADER_BYTES;
        let limit = context.limits.entry_bytes.min(context.limits.request_bytes) as usize;
        if bytes > limit {
            return Some(Err(CommandError::EntryTooLarge { bytes, limit }.into()));
        }
        if let Some(current) = current.filter(|current| current.owner == owner) {
            return (current.config == *config)
                .then_some(Ok(Reply::Scheduled { created: false, next: current.cursor.next }));
        }
        let own = self.by_name.values().filter(|schedule| schedule.owner == owner).count();
        let others = self.by_name.len() - own - usize::from(current.is_some());
        (!context.admits(own + 1, others, limits::SCHEDULES)).then_some(Err(ApplyError::TooManySchedules))
    }

    pub(super) fn apply(
        &mut self,
        operation: ScheduleOperation,
        context: &Context,
        due_clock: Time,
    ) -> Result<Reply, ApplyError> {
        if let Some(outcome) = self.no_op_outcome(&operation, context) {
            return outcome;
        }
        let ScheduleOperation { name, action } = operation;
        match action {
            ScheduleAction::Put { config, next, start } => {
                let through = start.ok_or(ApplyError::Recheck)?.max(due_clock);
                return Ok(self.put(name, config, context.owner(), TickCursor { through, next: Some(next) }));
            }
            ScheduleAction::Delete => self.remove(&name),
            ScheduleAction::Advance(advance) => self.advance(&name, advance, None),
        }
        Ok(Reply::Done)
    }

    fn put(&mut self, name: String, config: ScheduleConfig, owner: Owner, start: TickCursor) -> Reply {
        let former = self.by_name.get(&name);
        let has_same_ticks = |former: &&Schedule| {
            former.config.cron == config.cron && former.config.time_zone == config.time_zone
        };
        let cursor = former.filter(has_same_ticks).map_or(start, |former| former.cursor);
        inject!(PutDropsDueTick, cursor = start);
        let (last_time, last_index) =
            former.map(|former| (former.last_time, former.last_index)).unwrap_or_default();
        self.last_revision = self.last_revision.wrapping_add(1);
        let schedule =
            Schedule { config, owner, revision: self.last_revision, cursor, last_time, last_index };
        Reply::Scheduled { created: self.by_name.insert(name, schedule).is_none(), next: cursor.next }
    }

    pub(super) fn check_invariants(&self, last_index: Index) -> Result<(), Violation> {
        const PART: &str = "schedules";
        ensure_le!(PART, self.by_name.len(), limits::SCHEDULES);
        let mut revisions = BTreeSet::new();
        for (name, schedule) in &self.by_name {
            // With a revision that comes again, a repeated proposal would append its entry twice.
            ensure_le!(PART, schedule.revision, self.last_revision);
            ensure!(PART, revisions.insert(schedule.revision), "{name} has the revision of another");
            ensure_le!(PART, schedule.last_index, last_index);
        }
        Ok(())
    }
}
