//! What the log knows of its timers without having a record for any.

use crate::model::entry::JobPosition;
use crate::types::Index;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// The cursor of an idle queue follows the due clock in steps of this many jiffies, about a minute.
pub const TIMER_STEP: u64 = 1_024;

/// A summary of all timers that were ever appended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Timers {
    /// The highest index of a timer; 0 if there is none.
    #[n(0)]
    pub last_index: Index,
    /// The highest jiffy of a timer.
    #[n(1)]
    pub last_jiffy: u64,
    /// No waiting timer has an earlier jiffy; `None` if none waits. While this jiffy is due, the next one is unknown, and the
    /// leader advances the clock with each heartbeat.
    #[n(2)]
    pub next_jiffy: Option<u64>,
}

impl Timers {
    /// Whether a queue whose jobs come after `start` may have a timer after this position.
    pub fn may_follow(&self, start: Index, position: JobPosition) -> bool {
        self.last_index > start && self.last_jiffy >= position.jiffy
    }
}
