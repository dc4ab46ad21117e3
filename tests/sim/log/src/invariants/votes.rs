//! An installed snapshot does not change votes above its slot (docs: design/protocol.md, "Snapshots", install).

use crate::disk::SimDisk;
use crate::violation::{Violation, violation};
use synod_paxos::{ClusterId, MemberId, Node, Slot, SlotRecord};

/// Checks that a member has all votes above its applied slot in memory that are on its disk, since a
/// candidate's own promise reports those in memory.
///
/// # Errors
/// Returns a violation if one is missing.
pub fn check_retained(
    member: MemberId,
    cluster: ClusterId,
    disk: &SimDisk,
    node: &Node,
) -> Result<(), Violation> {
    let Some(system) = node.system() else { return Ok(()) };
    let shown = disk.records().range(system.applied().next()..);
    let sound = |(slot, record): &(&Slot, &SlotRecord)| record.slot == **slot && record.is_intact(cluster);
    match shown.filter(sound).find(|(slot, record)| node.vote(**slot).is_none_or(|held| held < record.ballot))
    {
        Some((_, record)) => {
            violation("an install keeps votes above it", format!("{member:?} forgot its vote {record:?}"))
        }
        None => Ok(()),
    }
}
