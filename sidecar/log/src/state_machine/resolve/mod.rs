//! What a member looks up in its own log before it proposes an operation.
//!
//! Apply never reads entries, so an operation that depends on them carries what its member has found, and apply checks that this is
//! still current. A search reads the member's own indexes, which may differ between members. So nothing that apply runs may import this
//! module.
//!
//! | file | finds |
//! |---|---|
//! | `appends`, `cached_streams` | the conflicts of a condition, and earlier uses of an idempotency key |
//! | `claims`, `deaths` | where a queue's next jobs are, and the reports of its dead letters |
//! | `ticks` | the next entry of a schedule |
//! | `expiry`, `deletions` | the streams that have expired, and the jobs and streams that a deletion affects |

mod appends;
mod cached_streams;
mod claims;
mod deaths;
mod deletions;
mod expiry;
mod ticks;

pub use appends::{Cancellation, Completion, KeyUse, Resolver, Search, SearchResult, Step};
pub use deaths::{DEAD_LETTER_HEADER, DeathScan};
pub use deletions::{DeletionPage, DeletionScan};
pub use ticks::{Calendar, is_previous_job_unfinished, next_tick, reset_schedule, tick_clock};

use super::appends::Append;
use super::command::Operation;
use crate::life_cycle::HistoryOperation;
use crate::life_cycle::deletion::FollowUp;
use crate::model::entry::Entry;
use alloc::vec::Vec;

/// The operation that takes a step and appends its markers.
pub(crate) fn with_markers(step: FollowUp, entries: Vec<Entry>) -> Operation {
    if entries.is_empty() {
        return HistoryOperation::FollowUp(step).into();
    }
    Operation::Markers { step: step.into(), append: Append::of(entries) }
}
