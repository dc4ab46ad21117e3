//! Duels of two leaders that do not know of each other, which chance alone produces too rarely.
//!
//! | duel | what it shows |
//! |---|---|
//! | a leader is cut off while others take over, and learns first what was chosen, then who leads | docs: design/protocol.md, "Leader", 6: it steps down when it learns another value |
//! | a leader that is cut off and the next one get a change from one base, and both are chosen | docs: design/protocol.md, "Configurations", validity |

use super::network::Link;
use super::{Event, FaultScheduler};
use crate::action::Command;
use crate::coverage::MessageKind;
use crate::random::nanos;
use crate::violation::Violation;
use std::time::Duration;
use synod_log::value::Value;
use synod_paxos::messages::Accept;
use synod_paxos::{Incoming, MemberId, Message};

/// State of the duels: which messages are withheld.
#[derive(Debug, Default)]
pub(super) struct Duels {
    deposed: Option<DeposedLeader>,
    contested: Option<ContestedChange>,
}

/// A leader that was cut off while only its own disk has its change.
#[derive(Debug)]
struct ContestedChange {
    leader: MemberId,
    links: Vec<Link>,
    /// What the next leader is told as well, as another operation.
    change: Command,
}

/// A leader that learns of the next one late.
#[derive(Clone, Copy, Debug)]
struct DeposedLeader {
    leader: MemberId,
    /// A member that learns what is chosen, but promises nothing to the next leader, so that it still answers
    /// the first.
    witness: MemberId,
    until: u64,
}

impl FaultScheduler {
    /// Makes peers find that the leader's address refuses connections, so that they elect another. The leader
    /// returns before it has noticed.
    pub(super) fn depose_leader(&mut self) {
        let Some(leader) = self.serving_leader() else { return };
        let timeout = self.swarm.timeout;
        let others: Vec<MemberId> = self.world.running().into_iter().filter(|m| *m != leader).collect();
        let Some(&witness) = self.random.pick(&others) else { return };
        self.note(leader, || "isolated while another leader is elected".into());
        let links = self.isolate_member(leader);
        let back = self.random.between(timeout / 8, timeout / 3);
        self.schedule(back, Event::HealLinks(links));
        self.duels.deposed = Some(DeposedLeader { leader, witness, until: self.world.now + nanos(timeout) });
    }

    /// Gives the leader a change that reaches no other member. The next leader will get one with the same
    /// base. The change follows one or two calls, because otherwise the next leader's LeaderStart would take
    /// its slot.
    pub(super) fn begin_contested_change(&mut self, leader: MemberId, change: Command) {
        let timeout = self.swarm.timeout;
        let later = self.random.between(timeout / 8, timeout / 2);
        self.schedule(later, Event::Admin(leader, change.clone()));
        if self.duels.contested.is_none() {
            self.note(leader, || "isolated with a pending change".into());
            let links = self.isolate_member(leader);
            self.schedule(timeout, Event::RivalChange);
            // If there is no next leader by then, this ends like any cut.
            self.schedule(timeout * 6, Event::EndContest);
            self.duels.contested = Some(ContestedChange { leader, links, change });
        }
    }

    /// Tells the next leader the same change as another operation, as soon as there is one.
    pub(super) fn submit_rival_change(&mut self) -> Result<(), Violation> {
        let Some(ContestedChange { leader: first, change, .. }) = &self.duels.contested else {
            return Ok(());
        };
        let (first, mut change) = (*first, change.clone());
        match self.serving_leader() {
            Some(second) if second != first => {
                if let Command::Change { operation, .. } = &mut change {
                    *operation = self.operator.next_operation_id();
                }
                self.admin(second, change)
            }
            _ => {
                self.schedule(self.swarm.timeout / 8, Event::RivalChange);
                Ok(())
            }
        }
    }

    /// The second leader's change is in transit: cuts that leader off, and reconnects the first.
    pub(super) fn end_contest(&mut self) {
        let Some(ContestedChange { leader: first, links, .. }) = self.duels.contested.take() else { return };
        self.heal_links(&links);
        if let Some(second) = self.serving_leader().filter(|leader| *leader != first && !self.settling) {
            let links = self.isolate_member(second);
            self.schedule(self.swarm.timeout, Event::HealLinks(links));
        }
    }

    /// Cuts all links of a member; its peers find at once that its address refuses connections.
    pub(super) fn isolate_member(&mut self, victim: MemberId) -> Vec<Link> {
        let peers = self.world.running().into_iter().filter(|peer| *peer != victim);
        let links: Vec<Link> = peers.flat_map(|peer| [(victim, peer), (peer, victim)]).collect();
        links.iter().for_each(|link| self.network.cut(*link));
        for (peer, _) in links.iter().filter(|(from, _)| *from != victim) {
            let broken = Duration::from_micros(100);
            self.schedule(broken, Event::Connection { at: *peer, peer: victim, is_up: false });
            self.schedule_refusal(broken, *peer, victim);
        }
        links
    }

    /// Whether a duel needs this message to be lost.
    pub(super) fn withhold_if_needed(&mut self, incoming: &Incoming) -> bool {
        let kind = MessageKind::of(&incoming.message);
        if let Some(DeposedLeader { leader, witness, until }) = self.duels.deposed
            && self.world.now < until
        {
            let binds = [MessageKind::Accept, MessageKind::Prepare].contains(&kind);
            let tells = binds || [MessageKind::Nack, MessageKind::Heartbeat].contains(&kind);
            return incoming.to == leader && tells
                || incoming.to == witness && incoming.from != leader && binds;
        }
        let Some(ContestedChange { leader: first, .. }) = &self.duels.contested else { return false };
        let Message::Accept(Accept { slot, value, .. }) = &incoming.message else { return false };
        if incoming.from == *first {
            return false;
        }
        // Later, only the first leader's change may be found in its slot.
        let holds = self.world.members.get(first).and_then(|member| member.disk.records().get(slot));
        let is_change = |value| matches!(Value::decode(value), Ok(Value::Configuration(_)));
        if holds.is_some_and(|record| is_change(record.value.clone())) {
            // Without its LeaderStart there is no second leader.
            return !matches!(Value::decode(value.clone()), Ok(Value::LeaderStart { .. }));
        }
        if is_change(value.clone()) {
            self.schedule(self.swarm.near * 2 + self.swarm.sync, Event::EndContest);
        }
        false
    }
}
