//! Each grant's part of the deletions that await their purge (docs: remote-access.md, "Quotas").

use crate::arithmetic::Minus;
use crate::grants::{GrantName, Share};
use crate::limits;
use crate::violation::{Violation, ensure, ensure_le};
use alloc::collections::BTreeMap;
use minicbor::{Decode, Encode};

/// A revoked grant keeps its row until the purge, so there may be more rows than grants.
const MAX_ROWS: usize = 4 * limits::GRANTS;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
struct Row {
    #[n(0)]
    pending: u64,
    /// Those of them that the purge in progress removes.
    #[n(1)]
    in_purge: u64,
    /// The grant's share at its last deletion.
    #[n(2)]
    percent: u32,
}

impl Row {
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
    rows: BTreeMap<GrantName, Row>,
}

impl DeletionShares {
    /// Each grant, with its number of pending deletions.
    pub fn pending(&self) -> impl Iterator<Item = (&GrantName, u64)> {
        self.rows.iter().map(|(grant, row)| (grant, row.pending))
    }

    /// Adds `count` deletions of a grant to a log that has `total`, if they are within its share.
    pub(crate) fn try_add(&mut self, share: Share, count: u64, total: u64) -> bool {
        let mut row = match self.rows.get(&share.grant) {
            Some(row) => *row,
            None if self.rows.len() < MAX_ROWS => Row::default(),
            None => return false,
        };
        row.percent = share.percent.into();
        if row.pending + count > row.limit(total) {
            return false;
        }
        row.pending += count;
        self.rows.insert(share.grant, row);
        true
    }

    /// Whether a grant is so close to its share that a purge should begin. A small share may have no room for its next request
    /// long before seven eighths of it are used.
    pub(crate) fn is_any_nearly_used(&self, total: u64) -> bool {
        self.rows.values().any(|row| {
            let limit = row.limit(total);
            let margin = (limit / 8).max(limits::BATCH_ENTRIES as u64);
            row.pending + margin > limit
        })
    }

    pub(crate) fn start_purge(&mut self) {
        self.rows.values_mut().for_each(|row| row.in_purge = row.pending);
    }

    pub(crate) fn finish_purge(&mut self) {
        self.rows.retain(|_, row| {
            row.pending = row.pending.minus(core::mem::take(&mut row.in_purge));
            row.pending > 0
        });
    }

    /// The log has `pending` deletions, of which the purge in progress removes `in_purge`.
    pub(crate) fn check_invariants(&self, pending: u64, in_purge: u64) -> Result<(), Violation> {
        const PART: &str = "grants' deletions";
        ensure_le!(PART, self.rows.len(), MAX_ROWS);
        let (mut pending_of_grants, mut in_purge_of_grants) = (0, 0);
        for (grant, row) in &self.rows {
            ensure!(
                PART,
                row.in_purge <= row.pending && row.pending <= pending,
                "{grant} has {row:?} of {pending}"
            );
            pending_of_grants += row.pending;
            in_purge_of_grants += row.in_purge;
        }
        ensure_le!(PART, pending_of_grants, pending);
        ensure_le!(PART, in_purge_of_grants, in_purge);
        Ok(())
    }
}
