//! What machines must know of the rest of the log. The state machine answers these questions, so that this feature depends neither on
//! how the log records its removals, nor on how it lists checkpoints.

use crate::model::checkpoint::Checkpoint;
use crate::model::footprint::Footprint;
use crate::types::Index;
use core::fmt::Debug;

/// What the log has removed or deleted. A replica that would need a removed entry must start from a checkpoint after it.
pub trait RemovalRecord: Debug + Sync {
    /// The highest index whose entry was removed or changed for any reason.
    fn last_changed(&self) -> Index;
    /// The lowest position at which a new reader may begin.
    fn min_reader_position(&self) -> Index;
    /// The highest index at which an entry with these names may not be as it was appended.
    fn changed_match(&self, names: &Footprint) -> Index;
    /// The highest index at which such an entry may be missing although no rule or deletion has asked for that.
    fn missing_match(&self, names: &Footprint) -> Index;
    /// The highest index at which a tombstone in one of these categories may have been dropped; without any, in all categories.
    fn dropped_tombstone(&self, names: &Footprint) -> Index;
    /// Whether an entry with these names and with tags may be gone although its stream was not deleted.
    fn may_have_expired_with_tags(&self, names: &Footprint) -> bool;
    /// Whether the log has ever had an entry with a tag.
    fn has_streams(&self) -> bool;
    /// The newest deletion or erasure; 0 if there is none.
    fn last_deletion(&self) -> Index;
    /// The newest erasure; 0 if there is none.
    fn last_erasure(&self) -> Index;
    /// The last deletion of the purge in progress, which waits until each machine has a checkpoint after that index.
    fn purge_target(&self) -> Option<Index>;
}

/// The checkpoints that the log lists, by the names of their machines.
pub trait CheckpointList: Debug + Sync {
    /// The checkpoints of a name, ascending by index.
    fn listed(&self, name: &str) -> &[Checkpoint];
    /// The last index at which the name's state is known to be the same as at `index`.
    fn valid_through(&self, name: &str, index: Index) -> Index;
}
