//! What the checks remember of a run.

use super::application::{Ledger, Release};
use super::situation::Situation;
use crate::violation::Violation;
use std::collections::{BTreeMap, BTreeSet};
use synod_log::value::SystemEntryKind;
use synod_log::{Digest, Index, Instant, MemberId};

#[derive(Debug, Default)]
pub(super) struct Evidence {
    /// The first violation of each property, in the order of their occurrence.
    pub(super) violations: Vec<Violation>,
    pub(super) situations: BTreeMap<Situation, u64>,
    /// The entries that the first replica to reach them has got, and how far that list is complete.
    pub(super) input: Vec<Index>,
    pub(super) input_through: Index,
    /// The acknowledged commands, and the deletions of their streams.
    pub(super) required: BTreeSet<Index>,
    /// The first acknowledged command in each stream.
    pub(super) streams: BTreeMap<String, Index>,
    /// The erasures among `required` that are not purged yet.
    pub(super) erasures: BTreeSet<Index>,
    /// The entries that some `apply` has accepted, and those that some `apply` has rejected.
    pub(super) accepted: BTreeSet<Index>,
    pub(super) rejected: BTreeSet<Index>,
    /// The entries that a replica was about to execute when its stream ended. No member can know whether it has applied them.
    pub(super) in_flight: BTreeSet<Index>,
    /// Whether a correct release has restored a state that is wrong. Nobody can then tell which replicas are right.
    pub(super) has_inherited_flaw: bool,
    /// Which member has restarted, and when.
    pub(super) restarts: BTreeSet<(MemberId, Instant)>,
    pub(super) broken_snapshots: BTreeSet<Digest>,
    /// Since when the replicas with these ids have differed.
    pub(super) differences: BTreeMap<(u64, u64), Instant>,
}

impl Evidence {
    pub(super) fn note_upload(&mut self, release: &Release, digest: Digest) {
        if release.breaks_snapshots() {
            self.broken_snapshots.insert(digest);
        }
    }

    pub(super) fn note_restore(&mut self, release: &Release, ledger: Option<&Ledger>) {
        let is_wrong = ledger.is_some_and(|ledger| self.is_wrong(ledger));
        self.has_inherited_flaw |= is_wrong && !release.changes_commands();
    }

    /// Whether a bug has affected the state, or it lacks a command that another replica has applied.
    pub(super) fn is_wrong(&self, ledger: &Ledger) -> bool {
        ledger.is_flawed || self.has_skipped_a_command(ledger)
    }

    fn has_skipped_a_command(&self, ledger: &Ledger) -> bool {
        ledger.included.iter().any(|included| included.was_skipped && self.accepted.contains(&included.index))
    }

    /// Whether the entry is invalid, and a replica has left without being able to say so.
    pub(super) fn is_undecidable(&self, index: Index) -> bool {
        self.in_flight.contains(&index) && !self.accepted.contains(&index)
    }

    /// Forgets what a restore has undone.
    pub(super) fn truncate(&mut self, last: Index) {
        self.input.retain(|index| *index <= last);
        self.input_through = self.input_through.min(last);
        self.streams.retain(|_, first| *first <= last);
        let Evidence { required, erasures, accepted, rejected, in_flight, .. } = self;
        for indexes in [required, erasures, accepted, rejected, in_flight] {
            indexes.retain(|index| *index <= last);
        }
    }

    /// Takes note of a deletion that the machine must get if it has commands in `stream`.
    pub(super) fn note_deletion(&mut self, stream: &str, kind: SystemEntryKind, index: Index) {
        if self.streams.contains_key(stream) {
            self.required.insert(index);
            self.erasures.extend((kind == SystemEntryKind::Erase).then_some(index));
        }
    }

    pub(super) fn has_differences(&self) -> bool {
        !self.differences.is_empty()
    }
}
