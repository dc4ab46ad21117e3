//! All members that have applied the same prefix have the same chain at its end.

use crate::violation::{Violation, violation};
use std::collections::BTreeMap;
use synod_paxos::{MemberId, Node, Slot};

/// The chain at each slot, with the first member that had it.
#[derive(Debug, Default)]
pub struct Agreement(BTreeMap<Slot, (u128, MemberId)>);

impl Agreement {
    /// Compares a member's chain with those of earlier ones.
    ///
    /// # Errors
    /// Returns a violation if the chains differ.
    pub fn check(&mut self, member: MemberId, node: &Node) -> Result<(), Violation> {
        let Some(system) = node.system() else { return Ok(()) };
        let (chain, first) = *self.0.entry(system.applied()).or_insert((system.chain().head, member));
        if chain != system.chain().head {
            let evidence = format!("{first:?} and {member:?} differ at {:?}", system.applied());
            return violation("agreement", evidence);
        }
        Ok(())
    }
}
