//! All members' snapshots at a slot have the same bytes, and an installed one is the complete state.

use crate::violation::{Violation, violation};
use std::collections::BTreeMap;
use synod_paxos::{MemberId, Node, Slot, Write};
use xxhash_rust::xxh3::xxh3_128;

/// The snapshot at each slot, with the first member that had it on disk.
#[derive(Debug, Default)]
pub struct Snapshots(BTreeMap<Slot, (u128, MemberId)>);

impl Snapshots {
    /// Checks a write of `member`.
    ///
    /// # Errors
    /// Returns a violation if it is a snapshot that differs from an earlier one of the same slot.
    pub fn check_write(&mut self, member: MemberId, write: &Write) -> Result<(), Violation> {
        let (Write::Snapshot { slot, state } | Write::Install { slot, state }) = write else { return Ok(()) };
        let hash = xxh3_128(state);
        let (held, first) = *self.0.entry(*slot).or_insert((hash, member));
        match held == hash {
            true => Ok(()),
            false => violation(
                "snapshots are the same everywhere",
                format!("{first:?} and {member:?} differ at {slot:?}"),
            ),
        }
    }

    /// Checks the state of `member` after it installed the snapshot at `slot`.
    ///
    /// # Errors
    /// Returns a violation if the state differs from the snapshot.
    pub fn check_installed(&self, member: MemberId, slot: Slot, node: &Node) -> Result<(), Violation> {
        let Some(system) = node.system().filter(|system| system.applied() == slot) else { return Ok(()) };
        match self.0.get(&slot) {
            Some((held, from)) if *held != xxh3_128(&system.encode()) => violation(
                "an installed snapshot is the state",
                format!("{member:?} installed {slot:?}, and its state is not what {from:?} had there"),
            ),
            _ => Ok(()),
        }
    }
}
