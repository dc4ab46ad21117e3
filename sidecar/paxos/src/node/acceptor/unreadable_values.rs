//! Slots in which others accepted a value that this version may be unable to read (docs: design/protocol.md,
//! "Undecodable values").

use crate::io::Notice;
use crate::log::Value;
use crate::node::Node;
use crate::types::{Instant, MemberId, Slot};
use bytes::Bytes;

impl Node {
    /// Returns what to propose in a slot in which `value` was accepted: the value itself, if this member can
    /// read it. A value that it cannot read would get no votes here. While it may have been chosen, nothing
    /// is proposed instead (`None`). A no-op follows once others' promises show that too few members can have
    /// voted for it.
    pub(crate) fn value_to_adopt(&mut self, slot: Slot, value: Bytes) -> Option<Bytes> {
        inject!(UndecodableProposed, return Some(value));
        if self.read_value(&value).is_ok() {
            return Some(value);
        }
        let (chosen_through, system) = (self.shared.chosen_through, self.shared.system.as_ref()?);
        let proposer = self.proposer.as_mut()?;
        // If it had been chosen under some ballot, every later ballot would have proposed it too. So all
        // members that voted for it report it now, except those that may have forgotten their vote.
        let mut witnesses = proposer.promised_members(chosen_through);
        witnesses.retain(|member| !proposer.undecided.contains(member));
        inject!(UndecidedDeniesVote, witnesses = proposer.promised_members(chosen_through));
        let reporters = proposer.unreadable.get(&slot);
        let may_have_voted = |voter: &MemberId| {
            !witnesses.contains(voter) || reporters.is_some_and(|members| members.contains(voter))
        };
        let configuration = system.configurations().at(slot);
        let possible_votes = configuration.voters().filter(may_have_voted).collect();
        let may_be_chosen = configuration.has_quorum(&possible_votes) || slot <= proposer.reported_chosen;
        if !may_be_chosen {
            return Some(Value::NoOp.encode());
        }
        // Recovery retries the slot at every poll, but reports it only once.
        if proposer.withheld != slot {
            proposer.withheld = slot;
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
        let since = *proposer.withheld_since.get_or_insert(now);
        now.since(since) >= timeout * 2
    }
}
