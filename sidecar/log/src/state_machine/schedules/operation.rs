//! The operations on schedules, their bounds and their encoding.

use crate::codec::{DecodeError, Reader, Writer};
use crate::entry::Entry;
use crate::state_machine::outcome::CommandError;
use crate::types::Time;
use crate::{limits, names};
use alloc::string::String;

const PUT: u8 = 176;
const DELETE: u8 = 177;
const ADVANCE: u8 = 178;
/// A flag in the byte of the policy for missed ticks.
const WITH_QUEUE: u8 = 128;

/// The headers that each tick adds to its entry: the schedule's name, and the tick's time.
pub const TICK_HEADERS: [&str; 2] = ["schedule", "tick"];

/// Which of several missed ticks are appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissedTicks {
    /// None.
    Skip = 0,
    /// The first.
    Once = 1,
    /// All.
    All = 2,
}

/// What a schedule appends, and when. Apply never interprets the expression or the time zone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScheduleConfig {
    /// A cron expression.
    pub cron: String,
    /// The name of its time zone.
    pub time_zone: String,
    /// The entry, without [`TICK_HEADERS`].
    pub entry: Entry,
    /// The policy for missed ticks.
    pub missed: MissedTicks,
    /// Ticks are skipped while the previous one's entry is an unfinished job of this queue.
    pub skip_if_unfinished_in: Option<String>,
}

/// How far a schedule is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TickCursor {
    /// The ticks up to this time are appended or skipped.
    pub through: Time,
    /// The first tick after that, if there is one.
    pub next: Option<Time>,
}

/// Moves a schedule's cursor, by compare-and-swap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Advance {
    /// The revision that the schedule must have.
    pub revision: u64,
    /// Its new cursor.
    pub cursor: TickCursor,
}

/// Makes an append the next tick of a schedule: both the append and the advance happen, or neither.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tick {
    /// The schedule's name.
    pub name: String,
    /// Where the schedule continues.
    pub advance: Advance,
}

/// An operation on one schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScheduleOperation {
    /// The schedule's name.
    pub name: String,
    /// What to do.
    pub action: ScheduleAction,
}

/// What to do with a schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScheduleAction {
    /// Creates or replaces it. With another expression or time zone, its ticks begin after `start`.
    Put {
        /// Its configuration.
        config: ScheduleConfig,
        /// The first tick by the member's own clock. The leader corrects it before it appends anything.
        next: Time,
        /// The time by the voters' clocks, which the leader fills in. Apply rejects the operation without it.
        start: Option<Time>,
    },
    /// Deletes it.
    Delete,
    /// Moves its cursor without an entry.
    Advance(Advance),
}

pub(super) fn read_name(r: &mut Reader) -> Result<String, DecodeError> {
    r.short_text("schedule's name", limits::NAME_BYTES)
}

pub(super) fn read_time(r: &mut Reader) -> Result<Time, DecodeError> {
    r.u64().map(Time)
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

    pub(super) fn write(&self, w: &mut Writer) {
        w.short_bytes(self.cron.as_bytes());
        w.short_bytes(self.time_zone.as_bytes());
        w.short_bytes(&self.entry.payload);
        w.short_bytes(self.entry.encoded_fields());
        w.u8(self.missed as u8 | if self.skip_if_unfinished_in.is_some() { WITH_QUEUE } else { 0 });
        if let Some(queue) = &self.skip_if_unfinished_in {
            w.short_bytes(queue.as_bytes());
        }
    }

    pub(super) fn read(r: &mut Reader) -> Result<ScheduleConfig, DecodeError> {
        let part = |r: &mut Reader| r.short_bytes("schedule's entry", limits::SCHEDULE_ENTRY_BYTES);
        let cron = r.short_text("cron expression", limits::CRON_BYTES)?;
        let time_zone = r.short_text("time zone", limits::CRON_BYTES)?;
        let entry = Entry::from_parts(part(r)?, part(r)?, None)?.copied();
        let flags = r.u8()?;
        Ok(ScheduleConfig {
            cron,
            time_zone,
            entry,
            skip_if_unfinished_in: if flags & WITH_QUEUE != 0 { Some(read_name(r)?) } else { None },
            missed: match flags & !WITH_QUEUE {
                0 => MissedTicks::Skip,
                1 => MissedTicks::Once,
                2 => MissedTicks::All,
                found => return Err(DecodeError::Unknown { what: "missed ticks", found: found.into() }),
            },
        })
    }
}

impl TickCursor {
    pub(super) fn write(self, w: &mut Writer) {
        w.u64(self.through.0);
        w.option(self.next, |w, time| w.u64(time.0));
    }

    pub(super) fn read(r: &mut Reader) -> Result<TickCursor, DecodeError> {
        Ok(TickCursor { through: read_time(r)?, next: r.option(read_time)? })
    }
}

impl Advance {
    fn write(self, w: &mut Writer) {
        w.u64(self.revision);
        self.cursor.write(w);
    }

    fn read(r: &mut Reader) -> Result<Advance, DecodeError> {
        Ok(Advance { revision: r.u64()?, cursor: TickCursor::read(r)? })
    }
}

impl Tick {
    pub(crate) fn write(&self, w: &mut Writer) {
        w.short_bytes(self.name.as_bytes());
        self.advance.write(w);
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Tick, DecodeError> {
        Ok(Tick { name: read_name(r)?, advance: Advance::read(r)? })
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

    pub(crate) fn write(&self, w: &mut Writer) {
        match &self.action {
            ScheduleAction::Put { config, next, start } => {
                w.u8(PUT);
                config.write(w);
                w.u64(next.0);
                w.option(*start, |w, time| w.u64(time.0));
            }
            ScheduleAction::Delete => w.u8(DELETE),
            ScheduleAction::Advance(advance) => {
                w.u8(ADVANCE);
                advance.write(w);
            }
        }
        w.short_bytes(self.name.as_bytes());
    }

    pub(crate) fn read(tag: u8, r: &mut Reader) -> Result<ScheduleOperation, DecodeError> {
        let action = match tag {
            PUT => ScheduleAction::Put {
                config: ScheduleConfig::read(r)?,
                next: read_time(r)?,
                start: r.option(read_time)?,
            },
            DELETE => ScheduleAction::Delete,
            ADVANCE => ScheduleAction::Advance(Advance::read(r)?),
            _ => return Err(DecodeError::Unknown { what: "operation", found: tag.into() }),
        };
        Ok(ScheduleOperation { action, name: read_name(r)? })
    }
}
