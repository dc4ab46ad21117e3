//! Which entries the replicas have skipped as invalid.
//!
//! An entry that every replica has skipped is withheld from later ones, since a newer release might apply it in a replay. Any other
//! entry in the judged range was applied, so a replica that skips it has diverged. A member knows what a replica has applied only
//! since its stream began, so the range has a gap wherever all streams have ended between two rounds.

use super::observation::Observation;
use super::roster::Cause;
use crate::types::Index;
use alloc::collections::{BTreeMap, BTreeSet};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

const MAX_SKIPPED: usize = 1_024;
const MAX_GAPS: usize = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Skips {
    /// Nothing is known of the entries up to this index, unless they are in `skipped`.
    #[n(0)]
    known_after: Index,
    #[n(1)]
    judged_through: Index,
    #[n(2)]
    skipped: BTreeSet<Index>,
    /// The later ranges of which nothing is known: the last index of each, with the index after which it begins.
    #[n(3)]
    gaps: BTreeMap<Index, Index>,
    /// The last entry that any replica has reported as skipped, judged or not.
    #[n(4)]
    last_reported: Index,
}

impl Skips {
    pub(super) fn is_judged(&self, index: Index) -> bool {
        index <= self.judged_through
    }

    pub(super) fn was_skipped(&self, index: Index) -> bool {
        self.skipped.contains(&index)
    }

    pub(super) fn was_applied(&self, index: Index) -> bool {
        let is_in_gap = self.gap_end(index).is_some();
        index > self.known_after && !is_in_gap && self.is_judged(index) && !self.was_skipped(index)
    }

    /// The last index, from `index` on, before the next entry that is known to have been applied; `None` if none follows.
    pub(super) fn before_applied(&self, index: Index) -> Option<Index> {
        let mut last = index.max(self.known_after);
        while last < self.judged_through {
            let next = last.next();
            if self.was_applied(next) {
                return Some(last);
            }
            last = self.gap_end(next).unwrap_or(next);
        }
        None
    }

    fn gap_end(&self, index: Index) -> Option<Index> {
        let (through, after) = self.gaps.range(index..).next()?;
        (*after < index).then_some(*through)
    }

    /// The last entry that another replica may have skipped, although this one has not. Only such an entry can explain a difference
    /// between their states, and in a shared log most skips are those of all replicas.
    pub(super) fn last_unshared(&self, own: &Observation) -> Index {
        let last_gap = self.gaps.last_key_value().map_or(Index(0), |(through, _)| *through);
        let unknown_through = own.after.max(self.known_after).max(last_gap).min(self.last_reported);
        let reported = self.skipped.iter().copied().chain([self.last_reported]);
        reported.filter(|index| own.has_applied(*index)).fold(unknown_through, Index::max)
    }

    /// The first entry at which an observation contradicts the record, or skips what one of the `others` has applied.
    pub(super) fn contradiction(&self, own: &Observation, others: &[Observation]) -> Option<(Cause, Index)> {
        for &index in own.skipped.iter().filter(|index| !self.was_skipped(**index)) {
            if self.was_applied(index) || others.iter().any(|other| other.has_applied(index)) {
                return Some((Cause::Skipped, index));
            }
        }
        let applied = self.skipped.iter().find(|index| own.has_applied(**index))?;
        Some((Cause::Applied, *applied))
    }

    /// Records what these observations, none of which has a contradiction, say of the entries that all have reached.
    pub(super) fn record(&mut self, observations: &[Observation]) {
        let reported = observations.iter().flat_map(|own| &own.skipped);
        self.last_reported = reported.copied().fold(self.last_reported, Index::max);
        let Some(through) = observations.iter().map(|own| own.through).min() else { return };
        if through <= self.judged_through {
            return;
        }
        // A replica whose restore is on its way answers from before its `after`. A gap must not reach into the next one.
        let after = observations.iter().map(|own| own.after).fold(through, Index::min);
        if after > self.judged_through {
            self.gaps.insert(after, self.judged_through);
        }
        if self.gaps.len() > MAX_GAPS {
            self.known_after = self.known_after.max(self.gaps.pop_first().unwrap_or_default().0);
        }
        let skipped = observations.iter().flat_map(|own| &own.skipped);
        self.skipped.extend(skipped.filter(|index| **index <= through && **index > self.judged_through));
        self.judged_through = through;
        while self.skipped.len() > MAX_SKIPPED {
            self.known_after = self.known_after.max(self.skipped.pop_first().unwrap_or_default());
        }
    }
}
