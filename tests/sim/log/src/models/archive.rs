//! No slot is trimmed and no file replaced before the archive has it (docs: reference/backup.md, "The trim hold").

use super::transition::Transition;
use crate::coverage::{Case, Coverage};
use crate::violation::{Violation, ensure};
use std::collections::{BTreeMap, BTreeSet};
use synod_log::value::{ArchiveOperation, Operation};
use synod_log::{Digest, Slot, SystemState};

/// What was uploaded to one destination.
#[derive(Debug, Default)]
struct Bucket {
    slots_through: Slot,
    files: BTreeSet<Digest>,
}

#[derive(Debug, Default)]
pub(crate) struct ArchiveModel {
    /// The destination that the log waits for.
    held: Option<u64>,
    buckets: BTreeMap<u64, Bucket>,
}

impl ArchiveModel {
    /// Stores the slots and the files of a member's state.
    pub(crate) fn upload(&mut self, destination: u64, state: &SystemState) {
        let bucket = self.buckets.entry(destination).or_default();
        bucket.slots_through = bucket.slots_through.max(state.applied());
        bucket.files.extend(state.history().manifest.files.iter().map(|file| file.digest));
    }

    pub(super) fn check(&mut self, step: &Transition<'_>, coverage: &mut Coverage) -> Result<(), Violation> {
        let (old, new) = (&step.before.history().manifest, &step.after.history().manifest);
        match step.accepted() {
            // Members may rely on the archive for such a file, so the hold can neither move nor end.
            _ if old.files.iter().any(|file| file.is_remote()) => {}
            Some((Operation::Archive(ArchiveOperation::Hold { destination }), _)) => {
                self.held = Some(*destination)
            }
            Some((Operation::Archive(ArchiveOperation::Release), _)) => self.held = None,
            _ => {}
        }
        let hold = step.after.archive();
        ensure!(hold.map(|hold| hold.destination) == self.held, "the hold is the requested one", "{hold:?}");
        let Some(destination) = self.held else { return Ok(()) };
        let bucket = self.buckets.entry(destination).or_default();
        let base = step.after.trimming().base.slot;
        if base != step.before.trimming().base.slot {
            ensure!(base <= bucket.slots_through, "a trim waits for the archive", "{base:?}, {hold:?}");
            coverage.count_case(Case::ArchivedTrim);
        }
        if step.changes_manifest() {
            for file in old.files.iter().filter(|file| !bucket.files.contains(&file.digest)) {
                let stays = new.files.iter().any(|same| same.digest == file.digest && !same.is_remote());
                ensure!(
                    stays || step.abandons(file.through),
                    "a file stays until it is archived",
                    "{file:?}"
                );
            }
        }
        Ok(())
    }
}
