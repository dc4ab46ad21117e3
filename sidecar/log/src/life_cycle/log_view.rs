//! What the life cycle may know of the rest of the log.

use super::retention::SnapshotPoint;
use crate::model::configuration::Configuration;
use crate::model::entry::JobPosition;
use crate::model::terms::TermHasher;
use crate::model::timers::Timers;
use crate::types::settings::Settings;
use crate::types::{Index, Slot, Time};
use alloc::collections::BTreeMap;
use alloc::string::String;
use core::time::Duration;

/// The position, the clocks and the settings of the log. The life cycle changes none of them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogView<'a> {
    /// The last slot that is applied completely.
    pub(crate) applied: Slot,
    pub(crate) last_index: Index,
    /// The size of all slots since the first, in bytes.
    pub(crate) stored_bytes: u64,
    /// The clock by which entries age.
    pub(crate) log_time: Duration,
    /// The wall-clock time of the newest entry. Only a mutant reads it.
    pub(crate) entry_time: Time,
    /// The clock by which timers become due.
    pub(crate) due_clock: Time,
    /// The position that has passed all timers that are due.
    pub(crate) due_position: JobPosition,
    pub(crate) timers: Timers,
    /// By released grant, the index up to which its timers are kept only if a queue has them as jobs.
    pub(crate) released_timers: &'a BTreeMap<String, Index>,
    pub(crate) settings: &'a Settings,
    pub(crate) hasher: TermHasher,
    /// All known configurations, oldest first. The volumes of former members may still have deleted data.
    pub(crate) configurations: &'a [Configuration],
    /// How often the cluster was recovered from a lost quorum.
    pub(crate) recoveries: u32,
    /// Whether the log rejects writes. No entry expires then, and no task begins.
    pub(crate) is_demoted: bool,
}

impl<'a> LogView<'a> {
    /// The newest configuration, a quorum of which must agree on each file.
    pub(crate) fn configuration(&self) -> &'a Configuration {
        self.configurations.last().expect("a list is never empty")
    }

    /// The position of the log after the applied slot.
    pub(crate) fn end_point(&self) -> SnapshotPoint {
        let (stored_bytes, log_time) = (self.stored_bytes, self.log_time);
        SnapshotPoint { slot: self.applied, index: self.last_index, stored_bytes, log_time }
    }
}
