//! Holds: who still needs entries that retention would remove (docs: design/retention.md).
//!
//! Consumers, checkpoints, queues and idempotency keys *hold* the entries that they still need, even after these have expired. The life
//! cycle sees them only through [`Holds`]. A new kind of hold is a method of that trait, which counts in `trim_limit` to stop trims,
//! and in `reader_hold` to stop tasks. If a grant can own the hold, it belongs in `positions`, so that the grant's limit applies. Its
//! operation must then reach `restart_hold_behind_others`, and its feature must handle `ReadersOverrun`, as consumers do.
//!
//! | file | content |
//! |---|---|
//! | this one | the trait, and the holds of readers, who need every entry after a position |
//! | `jobs` | the holds of queues and timers, which need single entries |
//! | `grants` | the limits after which a remote client's hold ends |
//! | `archive` | the hold of the archive, which needs every slot and file until it has a copy |

mod archive;
mod grants;
mod jobs;

pub use archive::{ArchiveHold, ArchiveOperation};
pub use grants::HoldLimits;
pub(crate) use jobs::JobHolder;

use super::LifeCycle;
use super::log_view::LogView;
use crate::model::grants::Owner;
use crate::types::Index;

/// The position of a consumer or of a name's newest checkpoint, after which it needs every entry.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReaderHold<'a> {
    pub(crate) name: &'a str,
    pub(crate) owner: &'a Owner,
    pub(crate) position: Index,
}

/// All that still needs entries. The state machine implements this with its features.
///
/// The holds are looked up on demand rather than collected into lists, because the life cycle runs after every batch and seldom needs
/// them.
pub(crate) trait Holds {
    type Queue: JobHolder;

    /// The readers that hold expired entries. A purge does not wait for them.
    fn consumers(&self) -> impl Iterator<Item = ReaderHold<'_>>;

    /// The readers that must replay the log exactly, and so hold deleted entries too.
    fn checkpoints(&self) -> impl Iterator<Item = ReaderHold<'_>>;

    /// The queues, which hold their unfinished jobs, and not the entries between those.
    fn queues(&self) -> impl Iterator<Item = &Self::Queue>;

    /// The index past which a trim would lose an idempotency key that is within the deduplication window, if there is such a key.
    fn keys(&self) -> Option<Index>;
}

impl LifeCycle {
    /// Each consumer, queue and checkpoint that protects entries: its owner, and the last index that it does not need.
    fn positions<'a>(&self, holds: &'a impl Holds) -> impl Iterator<Item = (&'a Owner, Index)> {
        let readers =
            holds.consumers().chain(holds.checkpoints()).map(|reader| (reader.owner, reader.position));
        let queues = holds.queues().map(|queue| (queue.owner(), queue.trim_limit()));
        readers.chain(queues).filter(|(owner, index)| !self.is_left_behind(owner, *index))
    }

    /// Whether a grant's reader or queue at this position has lost its next entry. It cannot continue, so it holds no later entries.
    fn is_left_behind(&self, owner: &Owner, position: Index) -> bool {
        owner.is_some() && position < self.history.manifest.min_reader_position()
    }

    /// The index past which nothing is trimmed: the lowest of those of the consumers, the queues, the checkpoints and the
    /// keys within the deduplication window. A grant protects an entry no longer than its limit allows.
    pub(crate) fn trim_limit(&self, log: &LogView<'_>, holds: &impl Holds) -> Index {
        let limits = self.positions(holds).map(|(owner, index)| index.max(self.overdue_through(owner, log)));
        limits.chain(holds.keys()).min().unwrap_or(Index(u64::MAX))
    }

    /// The index after which a consumer or checkpoint holds every entry. That is its position, unless its grant's hold limit has
    /// run out for later entries.
    pub(super) fn reader_limit(
        &self,
        ReaderHold { owner, position, .. }: ReaderHold<'_>,
        log: &LogView<'_>,
    ) -> Index {
        const HOLDS_NOTHING: Index = Index(u64::MAX);
        inject!(HeldEntryExpires, return HOLDS_NOTHING);
        if self.is_left_behind(owner, position) {
            return HOLDS_NOTHING;
        }
        let Some(hold) = self.hold_limits.of(owner) else { return position };
        let mut limit = position.max(self.overdue_through(owner, log));
        // A purge waits for readers even if nothing has expired. The same limit applies, from the time at which it could begin.
        if let Some(purge) = self.history.deletions.purge {
            let delayed_for = log.log_time.saturating_sub(purge.not_before);
            if delayed_for >= hold.limit {
                limit = limit.max(purge.target);
            }
        }
        limit
    }

    /// The index after which consumers and checkpoints hold every entry.
    pub(super) fn reader_hold(&self, log: &LogView<'_>, holds: &impl Holds) -> Index {
        let readers = holds.consumers().chain(holds.checkpoints());
        readers.map(|reader| self.reader_limit(reader, log)).fold(log.last_index, Index::min)
    }

    /// The index after which no deletion is purged. A replica must apply the deleted entries, so checkpoints hold a purge. A
    /// consumer holds only the tombstones, and gets an error if it has missed the entries.
    pub(super) fn purge_hold(&self, log: &LogView<'_>, holds: &impl Holds) -> Index {
        let limits = holds.checkpoints().map(|reader| self.reader_limit(reader, log));
        limits.fold(log.last_index, Index::min)
    }
}
