//! Message filters, which drop every message of some types on some links for a while, and faults that are aimed
//! at new leaders (docs: design/testing.md, "Targeted faults").
//!
//! Random loss is repaired by the next retry, and a cut link carries nothing. Only a filter lets a member learn
//! one fact while it stays ignorant of another.

use super::{Event, FaultScheduler};
use crate::coverage::MessageKind;
use crate::faults::Fault;
use crate::random::nanos;
use crate::terms::TERM_KEY;
use std::time::Duration;
use synod_log::value::Value;
use synod_paxos::messages::{Accept, Heartbeat};
use synod_paxos::{Ballot, Incoming, MemberId, Message, Slot};

/// The types that tell a leader of a higher ballot.
const PREEMPTING_KINDS: &[MessageKind] =
    &[MessageKind::Prepare, MessageKind::Accept, MessageKind::Nack, MessageKind::Heartbeat];
/// The types that raise an acceptor's promise.
const PROMISE_RAISING_KINDS: &[MessageKind] = &[MessageKind::Prepare, MessageKind::Accept];

/// The phases in which a new leader gets its fault, repeated by weight.
const PHASES: &[Phase] =
    &[Phase::Recovering, Phase::Recovering, Phase::StartProposed, Phase::Serving, Phase::Serving];

/// The active filters, and the newest leadership.
#[derive(Debug, Default)]
pub(super) struct Filters {
    active: Vec<Filter>,
    newest: Option<Ballot>,
    /// The slot in which the newest leader proposed its LeaderStart.
    start: Option<Slot>,
    /// The phase in which the newest leader gets its fault.
    planned: Option<Phase>,
}

#[derive(Debug)]
struct Filter {
    from: Vec<MemberId>,
    to: Vec<MemberId>,
    kinds: Vec<MessageKind>,
    /// Simulated time in nanoseconds.
    until: u64,
}

/// The progress of a leader, as its messages show it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Recovering,
    StartProposed,
    Serving,
}

impl FaultScheduler {
    /// Whether a filter drops this message.
    pub(super) fn apply_filters(&mut self, incoming: &Incoming) -> bool {
        if self.filters.active.is_empty() || self.settling {
            return false;
        }
        let (now, kind) = (self.world.now, MessageKind::of(&incoming.message));
        self.filters.active.retain(|filter| now < filter.until);
        self.filters.active.iter().any(|filter| {
            filter.kinds.contains(&kind)
                && filter.from.contains(&incoming.from)
                && filter.to.contains(&incoming.to)
        })
    }

    /// Drops random types of messages to or from `victim`, on some or all of its links.
    pub(super) fn filter_links(&mut self, victim: MemberId, running: &[MemberId]) {
        let share = if self.random.chance(500) { 1_000 } else { 500 };
        let peers = self.sample(running, share);
        let share = if self.random.chance(500) { 150 } else { 500 };
        let kinds = self.sample(MessageKind::ALL, share);
        let span = self.random.between(self.swarm.timeout / 4, self.swarm.lasting);
        match self.random.chance(500) {
            true => self.add_filter(vec![victim], peers, kinds, span),
            false => self.add_filter(peers, vec![victim], kinds, span),
        }
    }

    /// Follows the newest leader through its messages, and causes its fault in a randomly chosen phase.
    pub(super) fn track_leader_phase(&mut self, incoming: &Incoming) {
        if self.swarm.leader_faults == 0 || self.settling {
            return;
        }
        let (Message::Heartbeat(Heartbeat { ballot, chosen_through, .. })
        | Message::Accept(Accept { ballot, chosen_through, .. })) = &incoming.message
        else {
            return;
        };
        if Some(*ballot) > self.filters.newest {
            let phase = self.random.pick(PHASES).copied();
            self.filters.planned = phase.filter(|_| self.random.chance(self.swarm.leader_faults));
            (self.filters.newest, self.filters.start) = (Some(*ballot), None);
        }
        let Some(planned) = self.filters.planned.filter(|_| Some(*ballot) == self.filters.newest) else {
            return;
        };
        if let Message::Accept(Accept { slot, value, .. }) = &incoming.message
            && Value::decode(value.clone()) == Ok(Value::LeaderStart { ballot: *ballot, key: TERM_KEY })
        {
            self.filters.start = Some(*slot);
        }
        let phase = match self.filters.start {
            None => Phase::Recovering,
            Some(start) if *chosen_through < start => Phase::StartProposed,
            Some(_) => Phase::Serving,
        };
        if phase >= planned {
            self.filters.planned = None;
            if phase < Phase::Serving {
                self.world.count_fault(Fault::RecoveringLeader);
            }
            self.target_leader(incoming.from);
        }
    }

    /// Stalls a leader's proposals and makes its peers elect another. It may not hear of its successor, and a
    /// minority may stay with it. Each part is drawn independently.
    pub(super) fn target_leader(&mut self, leader: MemberId) {
        let peers: Vec<MemberId> = self.world.running().into_iter().filter(|m| *m != leader).collect();
        let span = self.draw_filter_duration();
        match self.random.chance(500) {
            true => self.add_filter(vec![leader], peers.clone(), vec![MessageKind::Accept], span),
            false => self.add_filter(peers.clone(), vec![leader], vec![MessageKind::Accepted], span),
        }
        // Not before its followers have had a round trip to forward their requests.
        let latest = if self.random.chance(600) { self.swarm.near } else { span };
        let delay = self.swarm.near * 2 + self.random.between(Duration::ZERO, latest);
        self.schedule(delay, Event::Suspect(leader));
        if self.random.chance(850) {
            let (kinds, span) = (self.sample_mostly_from(PREEMPTING_KINDS), self.draw_filter_duration());
            self.add_filter(peers.clone(), vec![leader], kinds, span);
        }
        // The leader and these followers together are a minority.
        for _ in 1..peers.len() / 2 {
            if self.random.chance(850) {
                let follower = self.random.pick(&peers).into_iter().copied().collect();
                let (kinds, span) =
                    (self.sample_mostly_from(PROMISE_RAISING_KINDS), self.draw_filter_duration());
                self.add_filter(peers.clone(), follower, kinds, span);
            }
        }
    }

    /// Breaks a member's connections for a moment, so that its peers suspect that it is dead.
    pub(super) fn provoke_suspicion(&mut self, member: MemberId) {
        if self.settling || !self.world.is_running(member) {
            return;
        }
        self.note(member, || "is suspected to be dead".into());
        let links = self.isolate_member(member);
        let back = self.random.between(self.swarm.heartbeat / 4, self.swarm.heartbeat * 2);
        self.schedule(back, Event::HealLinks(links));
    }

    fn draw_filter_duration(&mut self) -> Duration {
        self.random.between(self.swarm.timeout / 2, self.swarm.timeout * 3 / 2)
    }

    /// Returns most of `kinds`, and a few other types.
    fn sample_mostly_from(&mut self, kinds: &[MessageKind]) -> Vec<MessageKind> {
        [self.sample(kinds, 950), self.sample(MessageKind::ALL, 30)].concat()
    }

    /// Returns each item with a probability of `permille` in 1,000.
    fn sample<T: Copy>(&mut self, items: &[T], permille: u64) -> Vec<T> {
        items.iter().copied().filter(|_| self.random.chance(permille)).collect()
    }

    fn add_filter(
        &mut self,
        from: Vec<MemberId>,
        to: Vec<MemberId>,
        kinds: Vec<MessageKind>,
        span: Duration,
    ) {
        self.world.count_fault(Fault::Filter);
        self.note(MemberId::NONE, || format!("{kinds:?} from {from:?} to {to:?} are dropped for {span:?}"));
        self.filters.active.push(Filter { from, to, kinds, until: self.world.now + nanos(span) });
    }
}
