//! Fencing epochs and their ballots only increase. A batch of an older ballot after one adds nothing, and no
//! leader proposes such a batch after its own LeaderStart (docs: design/protocol.md, "Settling earlier requests").

use crate::violation::{Violation, violation};
use synod_log::state_machine::SystemState;
use synod_paxos::{Applied, Ballot, Node};

/// Checks the newest leaderships in a member's applied prefix.
///
/// # Errors
/// Returns a violation if a later LeaderStart has a lower ballot.
pub fn check(node: &Node) -> Result<(), Violation> {
    let Some(system) = node.system() else { return Ok(()) };
    let leaders = system.leaders().as_slice();
    let newest = leaders.len().saturating_sub(4);
    for pair in leaders[newest..].windows(2) {
        if pair[0].0 >= pair[1].0 || pair[0].1 >= pair[1].1 {
            return violation("epochs grow", format!("{:?} then {:?}", pair[0], pair[1]));
        }
    }
    Ok(())
}

/// Checks an applied batch, which was taken under `taken` and, according to the disk, chosen under `under`.
///
/// # Errors
/// Returns a violation if a void batch added entries, or if a leader proposed one after its own LeaderStart.
pub fn check_batch(
    system: &SystemState,
    applied: &Applied,
    taken: Ballot,
    under: Ballot,
) -> Result<(), Violation> {
    let mut before = system.leaders().as_slice().iter().rev().filter(|(at, _)| *at < applied.slot);
    let Some((epoch, newest)) = before.next().copied().filter(|(_, newest)| taken < *newest) else {
        return Ok(());
    };
    if !applied.entries.is_empty() {
        let evidence = format!("{:?} of {taken:?} adds entries after {newest:?} at {epoch:?}", applied.slot);
        return violation("a batch after a higher LeaderStart adds nothing", evidence);
    }
    match newest == under {
        true => violation(
            "after its LeaderStart a leader proposes only its own batches",
            format!("{:?} of {taken:?} under {under:?}, which began at {epoch:?}", applied.slot),
        ),
        false => Ok(()),
    }
}
