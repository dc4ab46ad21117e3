//! What a change of the life cycle means for the features.
//!
//! The life cycle never changes a feature. It lists what has happened, and the state machine passes that on in the same order, before it
//! applies anything else. Until then the [`Holds`](super::Holds) are as they were, so a decision that follows a side effect within one
//! call must not depend on what the side effect changes.

use crate::model::range::Range;
use crate::types::Index;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use smallvec::SmallVec;

/// Something that has happened to entries on which a feature may rely.
#[derive(Debug)]
pub(crate) enum SideEffect {
    /// Some entries up to this index have lost their terms, so no condition may conflict with them any more.
    TermsRemoved { through: Index },
    /// The record of an idempotency key at this index is gone, and maybe earlier ones.
    KeysDropped { through: Index },
    /// A trim has dropped all entries up to the snapshot point at this index, without sealing them.
    UnsealedEntriesDropped { through: Index },
    /// The slots up to the snapshot point at this index are gone.
    SlotsTrimmed { through: Index },
    /// The entries in this range are lost, although a queue may have had jobs among them.
    EntriesLost(Range),
    /// An entry at this index is removed, although readers of grants had not reached it.
    ReadersOverrun { missed: Index },
    /// A task has removed entries of which queues may have records.
    JobsRemoved {
        /// The entries with records.
        indexes: Vec<Index>,
        /// By the id of its queue, the last unfinished job that has expired because its grant's hold was overdue.
        overrun: BTreeMap<u64, Index>,
        /// Whether the log may have had unfinished timers.
        has_timers: bool,
    },
    /// The lowest position at which a reader may be has risen, or stayed.
    StartMoved { former: Index, current: Index },
    /// A purge waits until each checkpoint stands for this index.
    CheckpointsNeeded { through: Index },
    /// The files no longer have what was deleted up to this index, so no checkpoint may have it either.
    Purged { through: Index },
}

/// The side effects of one call, in order. A batch of appends causes at most two, which need no allocation.
pub(crate) type SideEffects = SmallVec<SideEffect, 2>;
