//! Each grant's part of the deletions that await their purge (docs: reference/remote-access.md, "Quotas").

use super::cohorts::{change_list, push_bounded};
use crate::model::arithmetic::Minus;
use crate::model::grants::{GrantName, Share};
use crate::model::limits;
use crate::model::violation::{Violation, ensure, ensure_le};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// A revoked grant keeps its record until the purge, so there may be more records than grants.
const MAX_RECORDS: usize = 4 * limits::GRANTS;

#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Record {
    #[n(0)]
    pending: u64,
    /// Those of them that the purge in progress removes.
    #[n(1)]
    in_purge: u64,
    /// The grant's share at its last deletion.
    #[n(2)]
    percent: u32,
    /// Its pending deletions up to each of the last boundaries between cohorts. It had none at the earlier boundaries.
    #[n(3)]
    at_boundaries: Option<Vec<u64>>,
}

impl Record {
    /// Its pending deletions up to the boundary that `later` boundaries follow.
    fn pending_at(&self, later: usize) -> u64 {
        self.at_boundaries.iter().flatten().nth_back(later).copied().unwrap_or_default()
    }

    /// A small share may have no room for its next request long before seven eighths of it are used.
    fn is_nearly_used(&self, total: u64) -> bool {
        let limit = self.limit(total);
        let margin = (limit / 8).max(limits::BATCH_ENTRIES as u64);
        self.pending + margin > limit
    }

    /// The deletions that the grant may have, while the log has `total`.
    fn limit(&self, total: u64) -> u64 {
        let others = total.minus(self.pending);
        let free = limits::TOMBSTONES.minus(others);
        Share::part(free as usize, self.percent as usize) as u64
    }
}

/// The pending deletions of each grant that has any.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DeletionShares {
    #[cbor(n(0), with = "crate::model::encoding::shared")]
    records: BTreeMap<GrantName, Record>,
}

impl DeletionShares {
    /// Each grant, with its number of pending deletions.
    pub fn pending(&self) -> impl Iterator<Item = (&GrantName, u64)> {
        self.records.iter().map(|(grant, record)| (grant, record.pending))
    }

    /// Whether `count` more deletions of a grant are within its share of a log that has `total`.
    pub(crate) fn admits(&self, share: &Share, count: u64, total: u64) -> bool {
        let pending = match self.records.get(&share.grant) {
            Some(record) => record.pending,
            None if self.records.len() < MAX_RECORDS => 0,
            None => return false,
        };
        pending + count <= Record { pending, percent: share.percent.into(), ..Record::default() }.limit(total)
    }

    /// Adds deletions that it [admits](DeletionShares::admits).
    pub(crate) fn add(&mut self, share: Share, count: u64) {
        let record = self.records.entry(share.grant).or_default();
        record.percent = share.percent.into();
        record.pending += count;
    }

    /// Whether a grant is so close to its share that a purge should begin.
    pub(crate) fn is_any_nearly_used(&self, total: u64) -> bool {
        self.records.values().any(|record| record.is_nearly_used(total))
    }

    /// Whether each such grant has half of its deletions before the boundary that `later` boundaries follow.
    pub(crate) fn are_relieved_at(&self, later: usize, total: u64) -> bool {
        let mut pressed = self.records.values().filter(|record| record.is_nearly_used(total));
        pressed.all(|record| 2 * record.pending_at(later) >= record.pending)
    }

    pub(crate) fn add_boundary(&mut self) {
        for record in self.records.values_mut() {
            change_list(&mut record.at_boundaries, |counts| push_bounded(counts, record.pending));
        }
    }

    /// Starts a purge of all deletions.
    pub(crate) fn start_purge(&mut self) {
        for record in self.records.values_mut() {
            (record.in_purge, record.at_boundaries) = (record.pending, None);
        }
    }

    /// Starts a purge up to the boundary that `later` boundaries follow.
    pub(crate) fn start_purge_at(&mut self, later: usize) {
        for record in self.records.values_mut() {
            record.in_purge = record.pending_at(later);
            change_list(&mut record.at_boundaries, |counts| {
                _ = counts.drain(..counts.len().saturating_sub(later))
            });
        }
    }

    pub(crate) fn finish_purge(&mut self) {
        self.records.retain(|_, record| {
            let purged = core::mem::take(&mut record.in_purge);
            for count in record.at_boundaries.iter_mut().flatten().chain([&mut record.pending]) {
                *count = count.minus(purged);
            }
            record.pending > 0
        });
    }

    /// The log has `pending` deletions, of which the purge in progress removes `in_purge`, and so many `boundaries`.
    pub(crate) fn check_invariants(
        &self,
        pending: u64,
        in_purge: u64,
        boundaries: usize,
    ) -> Result<(), Violation> {
        const PART: &str = "grants' deletions";
        ensure_le!(PART, self.records.len(), MAX_RECORDS);
        let (mut pending_of_grants, mut in_purge_of_grants) = (0, 0);
        for (grant, record) in &self.records {
            let at_boundaries = record.at_boundaries.as_deref().unwrap_or_default();
            ensure_le!(PART, at_boundaries.len(), boundaries);
            ensure!(
                PART,
                [&record.in_purge]
                    .into_iter()
                    .chain(at_boundaries)
                    .chain([&record.pending, &pending])
                    .is_sorted(),
                "{grant} has {record:?} of {pending}"
            );
            pending_of_grants += record.pending;
            in_purge_of_grants += record.in_purge;
        }
        ensure_le!(PART, pending_of_grants, pending);
        ensure_le!(PART, in_purge_of_grants, in_purge);
        Ok(())
    }
}
