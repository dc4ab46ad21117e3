//! Slots in which others accepted a value that this version may be unable to read (docs: decisions/0012).

use crate::io::Notice;
use crate::node::Node;
use crate::types::{Instant, MemberId, Slot};
use bytes::Bytes;
use synod_log::value::Value;

impl Node {
    /// Returns what to propose in a slot in which `value` was accepted: the value itself, if this member can
    /// read it. A value that it cannot read would get no votes here. While it may have been chosen, nothing
    /// is proposed instead (`None`). A no-op follows once others' promises show that too few members can have
    /// voted for it.
    pub(crate) fn value_to_adopt(&mut self, slot: Slot, value: Bytes) -> Option<Bytes> {
        if self.read_value(&value).is_ok() || mutant!(UndecodableProposed) {
            return Some(value);
        }
        let (chosen_through, system) = (self.shared.chosen_through, self.shared.system.as_ref()?);
        let proposer = self.proposer.as_mut()?;
        // If it had been chosen under some ballot, every later ballot would have proposed it too. So all
        // members that voted for it report it now, except those that may have forgotten their vote.
        let mut promisers = proposer.promised_members(chosen_through);
        promisers.retain(|member| !proposer.undecided.contains(member) || mutant!(UndecidedDeniesVote));
        let reported =
            |member: &MemberId| proposer.unreadable.get(&slot).is_some_and(|by| by.contains(member));
        let conf = system.configurations().at(slot);
        let may_hold = conf.voters().filter(|voter| reported(voter) || !promisers.contains(voter)).collect();
        if !conf.has_quorum(&may_hold) && slot > proposer.reported_chosen {
            return Some(Value::NoOp.encode());
        }
        if core::mem::replace(&mut proposer.withheld, slot) != slot {
            self.shared.emit_notice(Notice::Withheld { slot });
        }
        None
    }

    /// Whether recovery has waited for two election timeouts at a slot whose value this member cannot read. A
    /// member that can read it should lead instead.
    pub(crate) fn check_recovery_stuck(&mut self, now: Instant) -> bool {
        let (timeout, next) = (self.shared.settings().timeout, self.shared.chosen_through.next());
        let Some(proposer) = self.proposer.as_mut() else { return false };
        if proposer.withheld < next {
            proposer.withheld_since = None;
            return false;
        }
        now.since(*proposer.withheld_since.get_or_insert(now)) >= timeout * 2
    }
}
