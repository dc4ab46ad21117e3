//! Logs that have forked from each other (docs: design/recovery.md, "Forks").
//!
//! Paxos cannot fork. But a volume that is rolled back to a time when its member was the only voter, and that starts while
//! no peer can reach it, chooses other values for slots that were chosen before. Its counters may then overtake those that
//! its peers remember. So members also compare where their logs come from.

use crate::io::Notice;
use crate::log::SystemState;
use crate::messages::{Heartbeat, Lineage, Message};
use crate::node::Node;
use crate::node::shared::Shared;
use crate::status::MemberState;
use crate::types::{MemberId, Slot};
use alloc::collections::BTreeSet;

/// The peers whose logs contradict this member's.
#[derive(Debug, Default)]
pub(crate) struct Forks {
    /// Peers whose logs have other configurations. Their quorums need not intersect this member's, so they are ignored.
    foreign: BTreeSet<MemberId>,
    /// Peers whose slots did not extend this member's log, since it last learnt any.
    rejected_sources: BTreeSet<MemberId>,
}

impl Forks {
    /// Whether the slots of `leader` and of at least one other peer were rejected. That stands in for a quorum, because the
    /// voters that a lagging member knows may have been replaced since.
    fn has_rejected_with_witness(&self, leader: MemberId) -> bool {
        self.rejected_sources.contains(&leader) && self.rejected_sources.len() >= 2
    }
}

/// How two logs differ in the slots that both have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Difference {
    /// They have other configurations.
    Configurations,
    /// They have other leaders.
    Leaders,
    /// Only their chains differ. The same values may have been applied differently.
    Chains,
}

/// The lineage of a state's log at an applied slot. It has a chain only if the state retains one for that slot.
fn lineage_of(system: &SystemState, slot: Slot) -> Lineage {
    let leader_start = system.leaders().as_slice().iter().rfind(|(start, _)| *start <= slot);
    let configuration =
        system.configurations().all().iter().rfind(|configuration| configuration.slot <= slot);
    Lineage {
        slot,
        chain: system.chain().at(slot),
        leader_start: leader_start.copied(),
        configuration: configuration.map(|configuration| (configuration.slot, configuration.version)),
    }
}

/// Whether two logs name different entries as their newest of a kind up to `slot`. An entry that is unknown, or beyond
/// `slot`, proves nothing.
fn entries_differ<T: PartialEq>(own: Option<(Slot, T)>, other: Option<(Slot, T)>, slot: Slot) -> bool {
    match (own, other) {
        (Some(own), Some(other)) => other.0 <= slot && own != other,
        _ => false,
    }
}

/// Compares this member's lineage with another one at the same or a later slot.
fn compare(own: Lineage, other: Lineage) -> Option<Difference> {
    if entries_differ(own.configuration, other.configuration, own.slot) {
        return Some(Difference::Configurations);
    }
    if entries_differ(own.leader_start, other.leader_start, own.slot) {
        return Some(Difference::Leaders);
    }
    let (own_chain, other_chain) = own.chain.zip(other.chain)?;
    (own.slot == other.slot && own_chain != other_chain).then_some(Difference::Chains)
}

impl Shared {
    /// The lineage of this member's log at `slot`, or at its end if that is earlier.
    pub(crate) fn lineage(&self, slot: Slot) -> Option<Lineage> {
        let slot = slot.min(self.chosen_through);
        let lineage = lineage_of(self.system.as_ref()?, slot);
        let recent = self.chains.at(slot).map(|point| point.chain);
        Some(Lineage { chain: recent.or(lineage.chain), ..lineage })
    }
}

impl Node {
    /// Whether to drop a message because its sender's log has other configurations. Handshakes pass: they tell the
    /// sender, and end this state if its volume was replaced by the right one.
    pub(crate) fn is_from_foreign_log(&self, from: MemberId, message: &Message) -> bool {
        self.forks.foreign.contains(&from) && !matches!(message, Message::Hello(_) | Message::Welcome(_))
    }

    /// Checks the lineage in a handshake. Returns false if the sender's log has other configurations, or if this member is now
    /// quarantined.
    pub(crate) fn check_peer_lineage(&mut self, from: MemberId, lineage: Option<Lineage>) -> bool {
        if let Some(lineage) = lineage
            && self.find_difference(from, lineage).is_none()
            && self.shared.lineage(lineage.slot).is_some_and(|own| own.configuration == lineage.configuration)
        {
            self.forks.foreign.remove(&from);
        }
        !self.forks.foreign.contains(&from) && !matches!(self.lifecycle, MemberState::Quarantined(_))
    }

    /// Whether slots of `source` that follow `lineage` extend this member's log. A member whose log the others do not
    /// extend can never catch up, and is quarantined.
    pub(crate) fn check_source_lineage(&mut self, source: MemberId, lineage: Lineage) -> bool {
        if self.find_difference(source, lineage).is_none() {
            self.forks.rejected_sources.clear();
            return true;
        }
        self.forks.rejected_sources.insert(source);
        let configuration = self.shared.current_configuration();
        let differs_from_quorum = configuration.has_quorum(&self.forks.rejected_sources);
        let differs_from_leader =
            self.election.leader.is_some_and(|leader| self.forks.has_rejected_with_witness(leader.member));
        if differs_from_quorum || differs_from_leader {
            self.quarantine_as_diverged(lineage.slot, None);
        }
        false
    }

    /// Quarantines a member that is not active yet, if it has rejected the slots of the sender of `beat` and of a witness.
    ///
    /// Such a member follows no leader, so [`Node::check_source_lineage`] can only count the voters that it knows. If those
    /// have been replaced, it would wait forever: its handshake needs the new configuration, which it cannot learn.
    pub(crate) fn check_leader_while_inactive(&mut self, beat: &Heartbeat) {
        inject!(RecoveringMemberIgnoresLeader, return);
        // A leader without a quorum may have been replaced, and then counts only as an ordinary source.
        if beat.has_quorum && self.forks.has_rejected_with_witness(beat.ballot.member) {
            self.quarantine_as_diverged(self.shared.chosen_through, None);
        }
    }

    /// Whether the snapshot of `source` extends this member's log.
    pub(crate) fn check_snapshot_lineage(&mut self, source: MemberId, snapshot: &SystemState) -> bool {
        self.check_source_lineage(source, lineage_of(snapshot, self.shared.chosen_through))
    }

    /// Ignores a peer from now on, because its log has other voters.
    pub(crate) fn ignore_foreign_peer(&mut self, peer: MemberId, slot: Slot) {
        if self.forks.foreign.insert(peer) {
            self.shared.emit_notice(Notice::Forked { peer, slot });
        }
        self.catch_up.forget_holder(peer);
        if self.election.leader.is_some_and(|leader| leader.member == peer) {
            self.forget_leader();
        }
    }

    /// Compares a peer's lineage with this member's, and acts on what a single peer can prove.
    fn find_difference(&mut self, peer: MemberId, other: Lineage) -> Option<Difference> {
        let own = self.shared.lineage(other.slot)?;
        let difference = compare(own, other)?;
        if self.is_on_the_fork(peer, difference, own, other) {
            self.quarantine_as_diverged(own.slot, None);
        } else if difference == Difference::Configurations {
            self.ignore_foreign_peer(peer, own.slot);
        } else {
            // Both logs have the same voters, so a quorum of them can decide which one is right.
            self.compare_chains_at(own.slot);
        }
        Some(difference)
    }

    /// Whether a single peer's log shows that this member's is the fork. That never stops a voter that has other voters.
    fn is_on_the_fork(&self, peer: MemberId, difference: Difference, own: Lineage, other: Lineage) -> bool {
        let (me, configurations) = (self.shared.me, self.shared.state().configurations());
        if difference == Difference::Chains || configurations.removal_slot(peer).is_some() {
            // A member that this log has removed is back from an old copy.
            return false;
        }
        let version = |lineage: Lineage| lineage.configuration.map(|(_, version)| version);
        if !configurations.latest().is_voter(me) {
            // This member has learnt its log from a fork, whose voters will never reject it.
            return difference == Difference::Configurations && version(other) > version(own);
        }
        // If the other log continues from this sole voter's configuration, it needed this member's votes too. So this volume has
        // forgotten them.
        let was_sole_voter = configurations.at(own.slot).voters().eq([me]);
        let is_sole_voter = configurations.latest().voters().eq([me]);
        was_sole_voter && is_sole_voter && version(other) >= version(own)
    }
}
