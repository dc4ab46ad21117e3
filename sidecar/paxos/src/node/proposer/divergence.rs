//! Comparing chains: members that applied the same log to different states must stop (docs: design/recovery.md,
//! "Integrity"; reference/reliability.md, fault 57).

use super::Proposer;
use crate::io::Notice;
use crate::messages::{ChainPoint, Diverged, ReadPoint};
use crate::node::Node;
use crate::node::shared::Shared;
use crate::status::MemberState;
use crate::storage::Write;
use crate::types::{Index, Instant, MemberId, Slot};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::vec::Vec;
use core::time::Duration;

/// How long a leader waits for the members' chains before a difference has consequences.
fn dispute_timeout(shared: &Shared) -> Duration {
    shared.settings().timeout + shared.latency.longest_round_trip()
}

impl Proposer {
    /// Whether chains differ and no quorum has agreed in time. This leader's log may be the wrong one, so it takes no commands
    /// until the missing voters have answered.
    pub(crate) fn has_lasting_dispute(&self, shared: &Shared, now: Instant) -> bool {
        self.diverged_since.is_some_and(|(since, _)| now.since(since) >= dispute_timeout(shared))
    }
}

impl Node {
    /// The chain point that heartbeats name. It stays the same for a while, so that all members answer for one
    /// slot: the newest of the replicated points, or the chosen prefix as it was when this leader started, a member
    /// connected, or the last election timeout began.
    pub(crate) fn chain_point_to_compare(&mut self, now: Instant) -> Option<ChainPoint> {
        let (system, timeout) = (self.shared.system.as_ref()?, self.shared.settings().timeout);
        let proposer = self.proposer.as_mut()?;
        // In a dispute it stays until the slowest member has answered. One that has restarted knows only newer chains.
        let lifetime =
            if proposer.diverged_since.is_some() { 2 * dispute_timeout(&self.shared) } else { timeout };
        proposer.probe.take_if(|(picked, _)| now.since(*picked) >= lifetime);
        let head = ChainPoint { slot: system.applied(), chain: system.chain().head };
        let (_, probe) = *proposer.probe.get_or_insert((now, head));
        match system.chain().points.last() {
            Some(&(slot, chain)) if slot > probe.slot => Some(ChainPoint { slot, chain }),
            _ => Some(probe),
        }
    }

    /// Makes this leader ask all members for their chains at a slot in which a peer's log differs. That peer learns no later
    /// slot, so it could answer for no other one.
    pub(crate) fn compare_chains_at(&mut self, slot: Slot) {
        if let (Some(proposer), Some(point)) = (self.proposer.as_mut(), self.shared.chains.at(slot)) {
            proposer.probe = Some((self.clock, point));
        }
    }

    /// This member's chain at a recent slot or at a replicated chain point.
    fn chain_at(&self, slot: Slot) -> Option<u128> {
        match self.shared.chains.at(slot) {
            Some(recent) => Some(recent.chain),
            None => self.shared.system.as_ref()?.chain().at(slot),
        }
    }

    /// The response to a heartbeat's chain point: this member's chain there, or at its newest earlier point.
    pub(crate) fn chain_point_for(&self, requested: Option<ChainPoint>) -> Option<ChainPoint> {
        let points = &self.shared.system.as_ref()?.chain().points;
        let requested = requested?.slot;
        if let Some(recent) = self.shared.chains.at(requested) {
            return Some(recent);
        }
        let &(slot, chain) = points.iter().rfind(|(slot, _)| *slot <= requested)?;
        Some(ChainPoint { slot, chain })
    }

    /// Compares the leader's chain with this member's, which answers no read while they differ. Returns false if
    /// they cannot be compared.
    pub(crate) fn check_leader_chain(&mut self, leader: ChainPoint) -> bool {
        let differed = self.shared.chains.has_diverged();
        let compared = self.shared.chains.expect(leader);
        if differed {
            // If the chains agree again, the reads that were held back can complete.
            self.reads.complete_ready(&mut self.shared);
        }
        compared
    }

    /// Returns the read point, or a rejection if its chain cannot be compared, so that a newer one is requested.
    pub(crate) fn verify_read_point(&mut self, point: ReadPoint) -> ReadPoint {
        if let Some(chain) = point.chain
            && !self.check_leader_chain(chain)
        {
            return ReadPoint::rejection(point.request);
        }
        point
    }

    /// Whether this leader has seen a chain that differs from its own, and no quorum has agreed on one since.
    pub(crate) fn is_chain_disputed(&self) -> bool {
        self.proposer.as_ref().is_some_and(|proposer| proposer.diverged_since.is_some())
    }

    /// Compares a member's response with the others for the same slot. A member that differs from an agreeing
    /// quorum is quarantined, even if it is the leader. If all voters have answered and there is no such
    /// quorum, every member stops, and none is replaced.
    pub(crate) fn compare_chains(&mut self, now: Instant, point: ChainPoint) {
        inject!(ChainNotCompared, return);
        let (me, timeout) = (self.shared.me, dispute_timeout(&self.shared));
        let Some(own) = self.chain_at(point.slot) else { return };
        let Some(proposer) = self.proposer.as_mut() else { return };
        if point.chain == own && proposer.diverged_since.is_none() && !peer_chain_differs(proposer, point) {
            return;
        }
        // The members that have answered for this slot, by their chains.
        let mut groups: BTreeMap<u128, BTreeSet<MemberId>> = BTreeMap::from([(own, BTreeSet::from([me]))]);
        for (member, progress) in &proposer.progress {
            if let Some(held) = progress.chain
                && held.slot == point.slot
                && *member != me
            {
                groups.entry(held.chain).or_default().insert(*member);
            }
        }
        let (since, disputed) = *proposer.diverged_since.get_or_insert((now, point.slot));
        let Some(system) = &self.shared.system else { return };
        let configuration = system.configurations().at(point.slot.next());
        if let Some((&chain, quorum)) = groups.iter().find(|(_, members)| configuration.has_quorum(members)) {
            // Agreement on an earlier slot does not settle the dispute.
            if point.slot >= disputed {
                proposer.diverged_since = None;
            }
            let at = ChainPoint { slot: point.slot, chain };
            let agreed = quorum.iter().copied().collect();
            // With the quorum's earlier chains, a member can tell its administrator which entries differ.
            let earlier_points =
                if chain == own { self.shared.chains.earlier_points(at.slot) } else { Vec::new() };
            groups.remove(&chain);
            return self.quarantine_minority(
                groups.into_values().flatten(),
                &Diverged { at, agreed, earlier_points },
            );
        }
        // More responses may arrive. One member's chain must not stop a majority that is only late.
        let has_answered = |voter: MemberId| groups.values().any(|group| group.contains(&voter));
        if groups.len() < 2 || !configuration.voters().all(has_answered) || now.since(since) < timeout {
            return;
        }
        // Nothing shows which log is right. A report without a quorum halts its receiver.
        for member in groups.into_values().flatten() {
            if member != me {
                self.shared
                    .send(member, Diverged { at: point, agreed: Vec::new(), earlier_points: Vec::new() });
            }
        }
        self.halt_as_diverged(point);
    }

    /// Stops the members that differ from a quorum. This leader may be one of them.
    fn quarantine_minority(&mut self, minority: impl Iterator<Item = MemberId>, report: &Diverged) {
        debug_assert!(!report.agreed.is_empty(), "a report without a quorum would halt the members");
        for member in minority {
            if member == self.shared.me {
                self.quarantine_as_diverged(report.at.slot, None);
            } else {
                self.shared.send(member, report.clone());
            }
        }
    }

    /// Handles the leader's report of a difference. Each member checks its own chain and the quorum that
    /// disagrees with it.
    pub(crate) fn handle_diverged(
        &mut self,
        from: MemberId,
        Diverged { at, agreed, earlier_points }: Diverged,
    ) {
        // A replaced or removed leader may be the only one that differs. The current one compares the chains again.
        if self.election.leader.is_none_or(|leader| leader.member != from) {
            return;
        }
        let Some(own) = self.chain_at(at.slot) else { return };
        let agreed: BTreeSet<MemberId> = agreed.into_iter().collect();
        if agreed.is_empty() {
            return self.halt_as_diverged(at);
        }
        if own == at.chain || agreed.contains(&self.shared.me) {
            return;
        }
        if self.shared.state().configurations().at(at.slot.next()).has_quorum(&agreed) {
            self.quarantine_as_diverged(at.slot, self.shared.chains.last_common_index(&earlier_points));
        } else {
            // The two logs do not even agree on their voters, so the leader's quorum proves nothing here.
            self.ignore_foreign_peer(from, at.slot);
        }
    }

    /// Quarantines this member. `common` is the last index at which its log is known to equal the quorum's.
    pub(crate) fn quarantine_as_diverged(&mut self, slot: Slot, common: Option<Index>) {
        if matches!(self.lifecycle, MemberState::Quarantined(_)) {
            return;
        }
        let last = self.shared.state().last_index();
        let entries = match common {
            Some(common) if common >= last => format!("its entries, up to index {last}, are the quorum's"),
            Some(common) => format!("its entries {} to {last} may exist on no other member", common.next()),
            None => format!("some of its entries up to index {last} may exist on no other member"),
        };
        let why = format!(
            "{} at slot {}: {entries}; its volume is kept until a person decides: save it with `synod admin \
             export`, then replace this member",
            MemberState::DIVERGED,
            slot
        );
        self.shared.disk.write(Write::Quarantined(why.clone()));
        self.shared.emit_notice(Notice::Diverged { slot });
        self.lifecycle = MemberState::Quarantined(why);
        self.deactivate("its state differs from a quorum's");
    }

    fn halt_as_diverged(&mut self, at: ChainPoint) {
        self.shared.emit_notice(Notice::Diverged { slot: at.slot });
        self.lifecycle = MemberState::Halted(format!(
            "the members' states differ at slot {} and no quorum agrees: this member has stopped serving; do not restart it, \
             keep all volumes, check whether the others serve, and compare the members' exports",
            at.slot
        ));
        self.deactivate("the members' states differ");
        self.halted = true;
    }
}

/// Whether a member's last response has another chain at the slot of `point`.
fn peer_chain_differs(proposer: &Proposer, point: ChainPoint) -> bool {
    let mut reported = proposer.progress.values().filter_map(|progress| progress.chain);
    reported.any(|held| held.slot == point.slot && held.chain != point.chain)
}
