//! The operations on schedules, and their bounds.

use crate::model::entry::Entry;
use crate::model::errors::CommandError;
use crate::model::{limits, names};
use crate::types::Time;
use alloc::string::String;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// The headers that each tick adds to its entry: the schedule's name, and the tick's time.
pub const TICK_HEADERS: [&str; 2] = ["schedule", "tick"];

/// Which of several missed ticks are appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cbor(index_only)]
pub enum MissedTicks {
    /// None.
    #[n(0)]
    Skip = 0,
    /// The first.
    #[n(1)]
    Once = 1,
    /// All.
    #[n(2)]
    All = 2,
}

/// What a schedule appends, and when. Apply never interprets the expression or the time zone.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ScheduleConfig {
    /// A cron expression.
    #[n(0)]
    pub cron: String,
    /// The name of its time zone.
    #[n(1)]
    pub time_zone: String,
    /// The entry, without [`TICK_HEADERS`].
    #[n(2)]
    pub entry: Entry,
    /// The policy for missed ticks.
    #[n(3)]
    pub missed: MissedTicks,
    /// Ticks are skipped while the previous one's entry is an unfinished job of this queue.
    #[n(4)]
    pub skip_if_unfinished_in: Option<String>,
}

/// How far a schedule is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TickCursor {
    /// The ticks up to this time are appended or skipped.
    #[n(0)]
    pub through: Time,
    /// The first tick after that, if there is one.
    #[n(1)]
    pub next: Option<Time>,
}

/// Moves a schedule's cursor, by compare-and-swap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Advance {
    /// The revision that the schedule must have.
    #[n(0)]
    pub revision: u64,
    /// Its new cursor.
    #[n(1)]
    pub cursor: TickCursor,
}

/// Makes an append the next tick of a schedule: both the append and the advance happen, or neither.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Tick {
    /// The schedule's name.
    #[n(0)]
    pub name: String,
    /// Where the schedule continues.
    #[n(1)]
    pub advance: Advance,
}

/// An operation on one schedule.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ScheduleOperation {
    /// The schedule's name.
    #[n(0)]
    pub name: String,
    /// What to do.
    #[n(1)]
    pub action: ScheduleAction,
}

/// What to do with a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum ScheduleAction {
    /// Creates or replaces it. With another expression or time zone, its ticks begin after `start`.
    #[n(0)]
    Put {
        /// Its configuration.
        #[n(0)]
        config: ScheduleConfig,
        /// The first tick by the member's own clock. The leader corrects it before it appends anything.
        #[n(1)]
        next: Time,
        /// The time by the voters' clocks, which the leader fills in. Apply rejects the operation without it.
        #[n(2)]
        start: Option<Time>,
    },
    /// Deletes it.
    #[n(1)]
    Delete,
    /// Moves its cursor without an entry.
    #[n(2)]
    Advance(#[n(0)] Advance),
}

impl ScheduleConfig {
    fn validate(&self) -> Result<(), CommandError> {
        if self.skip_if_unfinished_in.as_ref().is_some_and(|queue| names::check(queue).is_err()) {
            return Err(CommandError::Field("`skip_if_unfinished_in` must be the name of a queue"));
        }
        let headers = self.entry.headers();
        Err(CommandError::Field(if self.cron.len().max(self.time_zone.len()) > limits::CRON_BYTES {
            "`cron` and `time_zone` have at most 255 bytes each"
        } else if self.entry.size() > limits::SCHEDULE_ENTRY_BYTES {
            "a schedule's `entry` has at most 8 KiB: keep larger data in a table"
        } else if self.entry.system_kind().is_some() || self.entry.has_due() {
            "a schedule's `entry` cannot be a tombstone, or have a due time"
        } else if headers.len() + TICK_HEADERS.len() > limits::HEADERS
            || TICK_HEADERS.iter().any(|name| headers.contains_key(*name))
        {
            "a schedule's `entry` has at most 30 headers, and none named `schedule` or `tick`"
        } else {
            return Ok(());
        }))
    }
}

impl ScheduleOperation {
    /// Fills in the start of a Put.
    pub(crate) fn set_start(&mut self, now: Time) {
        if let ScheduleAction::Put { start, .. } = &mut self.action {
            *start = Some(now);
        }
    }

    /// Size of the parts of variable size, in bytes.
    pub(crate) fn size(&self) -> usize {
        let ScheduleAction::Put { config, .. } = &self.action else { return self.name.len() };
        let queue = config.skip_if_unfinished_in.as_ref().map_or(0, String::len);
        self.name.len() + queue + config.cron.len() + config.time_zone.len() + config.entry.size()
    }

    pub(crate) fn validate(&self) -> Result<(), CommandError> {
        names::check(&self.name)?;
        match &self.action {
            ScheduleAction::Put { config, .. } => config.validate(),
            ScheduleAction::Delete | ScheduleAction::Advance(_) => Ok(()),
        }
    }
}

/// The result of an operation on a schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ScheduleReply {
    /// The schedule exists, and has its next tick at this time.
    Scheduled { created: bool, next: Option<Time> },
    /// The schedule was deleted or advanced.
    Done,
}
