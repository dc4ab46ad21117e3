//! Where a restore writes the new log.

use crate::error::Result;
use bytes::Bytes;
use synod_log::history::{HistoryFile, LocalCopy};
use synod_log::query::NameDigest;
use synod_log::state_machine::Effect;
use synod_log::value::{Checkpoint, Entry};
use synod_log::{Genesis, Index, Slot, SystemState};

/// Receives the streams of a restored log, in any order and any number of times.
pub trait StreamVisitor {
    /// The entry at `index` has this tag.
    fn visit_tag(&mut self, index: Index, tag: &str);

    /// The entry at `index` was in the stream with this digest, until that was deleted.
    fn visit_former_tag(&mut self, index: Index, digest: NameDigest);

    /// Visits all that an entry has of both.
    fn visit_entry(&mut self, index: Index, entry: &Entry) {
        entry.tags().for_each(|tag| self.visit_tag(index, tag));
        entry.former_tags().iter().for_each(|digest| self.visit_former_tag(index, *digest));
    }
}

/// Receives a restored log. Nothing of it may be used before [`Restore::complete`](crate::Restore::complete) has succeeded.
pub trait Sink {
    /// Discards the slots so far, and begins a log after `state`, which is the initial one or a snapshot.
    ///
    /// # Errors
    /// [`Error::Local`](crate::Error::Local) if it cannot be stored; likewise for the other methods.
    fn begin(&mut self, genesis: &Genesis, state: &SystemState) -> Result<()>;

    /// Adds the next slot, with its effect and the state after it.
    fn push(&mut self, value: &Bytes, effect: &Effect, state: &SystemState) -> Result<()>;

    /// Adds the next part of a checkpoint. Offset 0 begins it; it is complete and verified with its last byte.
    fn push_checkpoint(&mut self, checkpoint: &Checkpoint, offset: u64, bytes: &[u8]) -> Result<()>;

    /// Discards a complete checkpoint.
    fn remove_checkpoint(&mut self, checkpoint: &Checkpoint) -> Result<()>;

    /// Discards all history files but these copies, and returns those of them that it lacks.
    fn retain_history<'a>(
        &mut self,
        files: Vec<(&'a HistoryFile, LocalCopy)>,
    ) -> Result<Vec<(&'a HistoryFile, LocalCopy)>>;

    /// Takes the next part of a history file, as [`Sink::push_checkpoint`] does, and keeps what belongs to `copy`.
    fn push_history(&mut self, file: &HistoryFile, copy: LocalCopy, offset: u64, bytes: &[u8]) -> Result<()>;

    /// Visits the unsealed entries of the log, whose last slot gave `state`.
    fn visit_unsealed(&mut self, state: &SystemState, visitor: &mut dyn StreamVisitor) -> Result<()>;

    /// The data directory with the history files that the sink has received; `None` if it does not store them.
    fn history_directory(&self) -> Option<std::path::PathBuf>;

    /// Makes the slots so far, whose last gave `state`, survive a restart.
    fn persist(&mut self, state: &SystemState) -> Result<()>;

    /// Continues after the last [`Sink::persist`] of an earlier process, and returns the slot after which its log begins
    /// and its state; `None` if there is nothing to continue. It is called once, before any other method.
    fn resume(&mut self) -> Option<(Slot, SystemState)>;
}
