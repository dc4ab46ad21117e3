//! The life cycle of an imported log, which has no slots to replay: all its entries are in files from the start.

use super::LifeCycle;
use super::history::HistoryFile;
use super::retention::{Gap, SnapshotPoint};
use super::side_effects::SideEffects;
use super::trimming::Trimming;
use crate::types::Index;
use alloc::sync::Arc;
use alloc::vec::Vec;

impl LifeCycle {
    /// Records the age of the imported entries up to `end`, as a slot that is a snapshot point would.
    pub(crate) fn note_imported_span(&mut self, end: SnapshotPoint) {
        self.ages.record(end.index, end.log_time);
        self.timeline.add(end);
    }

    /// Records that the imported entry at `index` is not as it was appended. Readers accept that, but a state machine cannot replay it.
    pub(crate) fn note_imported_change(&mut self, index: Index, effects: &mut SideEffects) {
        self.note_removal(index, Index(0), effects);
        Arc::make_mut(&mut self.history.removals.gaps).add_to_all(Gap::changed(index));
    }

    /// Lists the imported files, as if the log had just been sealed and trimmed to `end`.
    pub(crate) fn list_imported_files(&mut self, files: Vec<HistoryFile>, end: SnapshotPoint) {
        self.trimming = Trimming { base: end, points: Vec::new() };
        self.history.sealed_point = end;
        let manifest = Arc::make_mut(&mut self.history.manifest);
        manifest.sealed_through = end.index;
        for mut file in files {
            manifest.version += 1;
            file.version = manifest.version;
            manifest.files.push(file);
        }
    }

    /// Lets the imported entries age from `end` on. The invariants must hold, because the timeline relies on the order of its points.
    pub(crate) fn finish_import(&mut self, end: SnapshotPoint) {
        self.timeline.add(end);
        self.note_overhead_at_point(end.slot);
    }
}
