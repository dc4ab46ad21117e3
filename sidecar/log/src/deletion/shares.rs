//! Each grant's part of the deletions that await their purge (docs: reference/remote-access.md, "Quotas").

use crate::arithmetic::Minus;
use crate::grants::{GrantName, Share};
use crate::limits;
use crate::violation::{Violation, ensure, ensure_le};
use alloc::collections::BTreeMap;
use minicbor::{Decode, Encode};

/// A revoked grant keeps its record until the purge, so there may be more records than grants.
const MAX_RECORDS: usize = 4 * limits::GRANTS;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
struct Record {
    #[n(0)]
    pending: u64,
    /// Those of them that the purge in progress removes.
    #[n(1)]
    in_purge: u64,
    /// The grant's share at its last deletion.
    #[n(2)]
    percent: u32,
}

impl Record {
    /// The deletions that the grant may have, while the log has `total`.
    fn limit(&self, total: u64) -> u64 {
        let others = total.minus(self.pending);
        let free = limits::TOMBSTONES.minus(others);
        Share::part(free as usize, self.percent as usize) as u64
    }
}

/// The pending deletions of each grant that has any.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct DeletionShares {
    #[cbor(n(0), with = "crate::encoding::shared")]
    records: BTreeMap<GrantName, Record>,
}

impl DeletionShares {
    /// Each grant, with its number of pending deletions.
    pub fn pending(&self) -> impl Iterator<Item = (&GrantName, u64)> {
        self.records.iter().map(|(grant, record)| (grant, record.pending))
    }

    /// Adds `count` deletions of a grant to a log that has `total`, if they are within its share.
    pub(crate) fn try_add(&mut self, share: Share, count: u64, total: u64) -> bool {
        let mut record = match self.records.get(&share.grant) {
            Some(record) => *record,
            None if self.records.len() < MAX_RECORDS => Record::default(),
            None => return false,
        };
        record.percent = share.percent.into();
        if record.pending + count > record.limit(total) {
            return false;
        }
        record.pending += count;
        self.records.insert(share.grant, record);
        true
    }

    /// Whether a grant is so close to its share that a purge should begin. A small share may have no room for its next request
    /// long before seven eighths of it are used.
    pub(crate) fn is_any_nearly_used(&self, total: u64) -> bool {
        self.records.values().any(|record| {
            let limit = record.limit(total);
            let margin = (limit / 8).max(limits::BATCH_ENTRIES as u64);
            record.pending + margin > limit
        })
    }

    pub(crate) fn start_purge(&mut self) {
        self.records.values_mut().for_each(|record| record.in_purge = record.pending);
    }

    pub(crate) fn finish_purge(&mut self) {
        self.records.retain(|_, record| {
            record.pending = record.pending.minus(core::mem::take(&mut record.in_purge));
            record.pending > 0
        });
    }

    /// The log has `pending` deletions, of which the purge in progress removes `in_purge`.
    pub(crate) fn check_invariants(&self, pending: u64, in_purge: u64) -> Result<(), Violation> {
        const PART: &str = "grants' deletions";
        ensure_le!(PART, self.records.len(), MAX_RECORDS);
        let (mut pending_of_grants, mut in_purge_of_grants) = (0, 0);
        for (grant, record) in &self.records {
            ensure!(
                PART,
                record.in_purge <= record.pending && record.pending <= pending,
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
