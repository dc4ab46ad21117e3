//! What every member does with a chosen operation on a schedule, and with a tick.

use super::command::{Advance, ScheduleAction, ScheduleConfig, ScheduleOperation, ScheduleReply, TickCursor};
use super::error::ScheduleError;
use super::{Schedule, Schedules};
use crate::model::context::Context;
use crate::model::errors::{CommandError, Undecided};
use crate::model::grants::Owner;
use crate::model::limits;
use crate::types::{Index, Time};
use alloc::string::String;

/// An upper bound of what [`super::TICK_HEADERS`] add to an entry beside the schedule's name, in bytes.
const TICK_HEADER_BYTES: usize = 48;

impl Schedules {
    pub(crate) fn apply(
        &mut self,
        operation: ScheduleOperation,
        context: &Context,
        due_clock: Time,
    ) -> Result<ScheduleReply, ScheduleError> {
        if let Some(outcome) = self.no_op_outcome(&operation, context) {
            return outcome;
        }
        let ScheduleOperation { name, action } = operation;
        match action {
            ScheduleAction::Put { config, next, start } => {
                let through = start.ok_or(Undecided)?.max(due_clock);
                return Ok(self.put(name, config, context.owner(), TickCursor { through, next: Some(next) }));
            }
            ScheduleAction::Delete => self.remove(&name),
            ScheduleAction::Advance(advance) => self.advance(&name, advance, None),
        }
        Ok(ScheduleReply::Done)
    }

    pub(crate) fn no_op_outcome(
        &self,
        ScheduleOperation { name, action }: &ScheduleOperation,
        context: &Context,
    ) -> Option<Result<ScheduleReply, ScheduleError>> {
        let (current, owner) = (self.by_name.get(name), context.owner());
        let config = match action {
            ScheduleAction::Put { config, .. } => config,
            ScheduleAction::Delete => return current.is_none().then_some(Ok(ScheduleReply::Done)),
            ScheduleAction::Advance(advance) => return self.check_advance(name, *advance).err().map(Err),
        };
        let bytes = config.entry.size() + name.len() + TICK_HEADER_BYTES;
        let limit = context.limits.entry_bytes.min(context.limits.request_bytes) as usize;
        if bytes > limit {
            return Some(Err(CommandError::EntryTooLarge { bytes, limit }.into()));
        }
        if let Some(current) = current.filter(|current| current.owner == owner) {
            return (current.config == *config)
                .then_some(Ok(ScheduleReply::Scheduled { created: false, next: current.cursor.next }));
        }
        let own = self.by_name.values().filter(|schedule| schedule.owner == owner).count();
        let others = self.by_name.len() - own - usize::from(current.is_some());
        (!context.admits(own + 1, others, limits::SCHEDULES)).then_some(Err(ScheduleError::TooMany))
    }

    fn put(
        &mut self,
        name: String,
        config: ScheduleConfig,
        owner: Owner,
        start: TickCursor,
    ) -> ScheduleReply {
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
        ScheduleReply::Scheduled { created: self.by_name.insert(name, schedule).is_none(), next: cursor.next }
    }

    pub(crate) fn check_advance(&self, name: &str, advance: Advance) -> Result<(), ScheduleError> {
        let schedule = self.by_name.get(name).ok_or(ScheduleError::StaleTick)?;
        inject!(TickRepeated, return Ok(()));
        if schedule.revision == advance.revision { Ok(()) } else { Err(ScheduleError::StaleTick) }
    }

    /// Moves a schedule's cursor, past the entry at `appended` if there is one.
    pub(crate) fn advance(&mut self, name: &str, advance: Advance, appended: Option<Index>) {
        let Some(schedule) = self.by_name.get_mut(name) else { return };
        if let Some(index) = appended {
            (schedule.last_time, schedule.last_index) = (schedule.cursor.next, index);
        }
        self.last_revision = self.last_revision.wrapping_add(1);
        (schedule.revision, schedule.cursor) = (self.last_revision, advance.cursor);
    }
}
