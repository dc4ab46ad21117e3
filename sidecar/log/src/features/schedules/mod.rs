//! Schedules are entries that the leader appends by a cron expression (docs: design/state.md, "Schedules").
//!
//! Apply never interprets an expression or a time zone, because members of different versions could disagree on them. It only keeps a
//! cursor for each schedule, with a revision. The leader computes the next tick, in `state_machine/resolve/ticks.rs`, and proposes an
//! append that also moves the cursor by compare-and-swap. So each tick is appended at most once, however often the leader changes.

mod apply;
mod command;
mod error;
mod invariants;

pub(crate) use command::ScheduleReply;
pub use command::{
    Advance, MissedTicks, ScheduleAction, ScheduleConfig, ScheduleOperation, TICK_HEADERS, Tick, TickCursor,
};
pub(crate) use error::ScheduleError;

use crate::model::grants::Owner;
use crate::types::{Index, Time};
use alloc::collections::BTreeMap;
use alloc::string::String;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// A schedule and its state.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Schedule {
    /// What it appends, and when.
    #[n(0)]
    pub config: ScheduleConfig,
    /// The grant that has put it last. Its entries are appended with that grant.
    #[cbor(n(1), with = "crate::model::encoding::shared")]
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
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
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

    pub(crate) fn remove(&mut self, name: &str) {
        self.by_name.remove(name);
    }

    /// Deletes the schedules that append to this stream, whose next tick would bring erased data back.
    pub(crate) fn remove_for_stream(&mut self, tag: &str) {
        inject!(ErasureKeepsSchedule, return);
        self.by_name.retain(|_, schedule| !schedule.config.entry.has_tag(tag));
    }
}
