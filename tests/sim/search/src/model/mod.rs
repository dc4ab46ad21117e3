//! The states, the steps between them, and the start of a search.

pub mod properties;
mod purge;
mod start;

use crate::bounds::{Bounds, RECOVERING, Reductions};
use crate::cache::{Cache, MemberState, Outcome};
use crate::fingerprint::{Depth, Fingerprint};
use crate::mail::Mail;
use crate::member::{Event, EventChain, Facts, Member};
use crate::verdict::Verdict;
use bytes::Bytes;
use stateright::Property;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use synod_log::Genesis;
use synod_log::value::Value;
use synod_paxos::{DurableState, MemberId, Message, Slot, WriteCounter};

/// A cluster and the bounds of its search.
#[derive(Debug)]
pub struct Model {
    /// The bounds.
    pub bounds: Bounds,
    /// The genesis that `Initialize` gave to the bootstrap members.
    pub genesis: Genesis,
    pub(crate) disks: Vec<DurableState>,
    pub(crate) start: State,
    pub(crate) cache: Cache,
}

/// The state of all members, and the messages in transit.
#[derive(Clone, Debug)]
pub struct State {
    /// The members' states, in the order of their ids from 1.
    pub seats: [Arc<MemberState>; MEMBERS],
    /// Messages in transit, ordered by number, without duplicates.
    pub(crate) mail: Vec<Mail>,
    pub(crate) timeouts: [u8; MEMBERS],
    pub(crate) crashes: u8,
    pub(crate) promotions: u8,
    pub(crate) heartbeats: u8,
    pub(crate) appends: u8,
    /// The verdict on this state, and on the intermediate states of its members since the last one.
    pub verdict: Verdict,
}

impl State {
    /// Returns what distinguishes a member in this state: less, once it will not propose again (docs of the
    /// crate, "quiet").
    fn key(&self, position: usize) -> (bool, u32) {
        let seat = &self.seats[position];
        if self.is_quiet(position, seat) { (true, seat.quiet) } else { (false, seat.number) }
    }

    /// Whether a member in the state `seat` will never again send a Prepare, or an Accept within the bound.
    pub(crate) fn is_quiet(&self, position: usize, seat: &MemberState) -> bool {
        seat.quiet != 0 && self.timeouts[position] == 0 && (seat.facts.proposes.is_none() || seat.spent)
    }

    fn comparison_key(&self) -> impl PartialEq + Hash {
        let keys = [self.key(0), self.key(1), self.key(2)];
        (
            keys,
            self.timeouts,
            [self.crashes, self.promotions, self.heartbeats, self.appends],
            self.verdict.is_success(),
        )
    }
}

impl PartialEq for State {
    fn eq(&self, other: &State) -> bool {
        self.comparison_key() == other.comparison_key() && self.mail == other.mail
    }
}

impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.comparison_key().hash(hasher);
        self.mail.iter().for_each(|mail| mail.number().hash(hasher));
    }
}

/// A step of the search.
#[derive(Clone, PartialEq)]
pub enum Action {
    /// A message arrives.
    Deliver(Mail),
    /// All writes of a member become durable.
    Persist(MemberId),
    /// A member campaigns.
    Timeout(MemberId),
    /// A member crashes and restarts.
    Crash(MemberId),
    /// A member crashes, and restarts without the end of its WAL.
    LoseTail(MemberId),
    /// Member 1 sends heartbeats.
    Heartbeat,
    /// Member 1 gets an append.
    Append,
    /// Member 1 asks to promote member 3.
    Promote,
}

impl fmt::Debug for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Deliver(what) => write!(f, "deliver {what:?}"),
            Action::Persist(member) => write!(f, "persist {}", member.0),
            Action::Timeout(member) => write!(f, "timeout {}", member.0),
            Action::Crash(member) => write!(f, "crash   {}", member.0),
            Action::LoseTail(member) => write!(f, "crash   {}, which loses the end of its WAL", member.0),
            Action::Heartbeat => write!(f, "heartbeat"),
            Action::Append => write!(f, "append"),
            Action::Promote => write!(f, "promote 3"),
        }
    }
}

pub(crate) fn member(n: u64) -> MemberId {
    MemberId(n)
}

/// Number of members in every search.
pub(crate) const MEMBERS: usize = 3;

pub(crate) fn member_ids() -> impl Iterator<Item = MemberId> {
    (1..=MEMBERS as u64).map(member)
}

/// Returns the position of a member in a state.
pub(crate) fn position(id: MemberId) -> usize {
    id.0 as usize - 1
}

impl Model {
    /// Applies an event to a member, and collects its messages.
    pub(crate) fn apply(&self, state: &mut State, id: MemberId, event: &Event) {
        let outcome = self.outcome(&state.seats[position(id)], id, event);
        self.take(state, id, &outcome);
    }

    fn take(&self, state: &mut State, id: MemberId, outcome: &Outcome) {
        state.seats[position(id)] = outcome.seat.clone();
        outcome.sent.iter().for_each(|mail| self.send_messages(state, mail.clone()));
    }

    /// Returns the effect of `event` on a member, computed once for each member state.
    pub(crate) fn outcome(&self, seat: &MemberState, id: MemberId, event: &Event) -> Arc<Outcome> {
        // Before the start of the search, members have no number yet.
        let Some(code) = event.code().filter(|_| seat.number != 0) else {
            return Arc::new(self.execute(seat, id, event.clone()));
        };
        let key = (seat.number, code);
        self.cache.outcome(key).unwrap_or_else(|| {
            let outcome = Arc::new(self.execute(seat, id, event.clone()));
            self.cache.store_outcome(key, outcome.clone());
            outcome
        })
    }

    /// Returns the effect of an event after all resulting writes of the member are durable.
    pub(crate) fn settled(&self, seat: &MemberState, id: MemberId, event: &Event) -> Arc<Outcome> {
        let key = (seat.number, event.code().unwrap_or(u32::MAX));
        self.cache.settled_outcome(key).unwrap_or_else(|| {
            let mut last = self.outcome(seat, id, event);
            let (mut sent, mut between) = (last.sent.clone(), Vec::new());
            while last.seat.facts.writes && last.seat.facts.broken.is_none() {
                between.push(last.seat.clone());
                last = self.outcome(&last.seat.clone(), id, &Event::Persist);
                sent.extend(last.sent.iter().cloned());
            }
            // Intermediate states with the same facts as the first or last one need no check of their own.
            let ends = [seat.facts_number, last.seat.facts_number];
            between.retain(|seat| !ends.contains(&seat.facts_number));
            let outcome = Arc::new(Outcome { seat: last.seat.clone(), sent, between });
            self.cache.store_settled_outcome(key, outcome.clone());
            outcome
        })
    }

    fn execute(&self, seat: &MemberState, id: MemberId, event: Event) -> Outcome {
        let event_chain = EventChain::with(seat.event_chain.clone(), event);
        let searching = seat.number != 0;
        let built = std::panic::catch_unwind(AssertUnwindSafe(|| {
            let member = Member::build(&self.disks[position(id)], event_chain.as_ref(), self.bounds.recovery);
            (self.intern_member(&member, event_chain.clone(), searching), member.sent)
        }));
        let (seat, mut sent) = built.unwrap_or_else(|panic| {
            let why = panic.downcast_ref::<String>().cloned();
            let why = why.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
            let facts = Facts { broken: Some(why.unwrap_or_default()), ..seat.facts.clone() };
            (
                MemberState {
                    number: u32::MAX,
                    facts_number: u32::MAX,
                    event_chain,
                    facts,
                    ..MemberState::default()
                },
                Vec::new(),
            )
        });
        let recovery = self.bounds.recovery;
        if !recovery {
            // No member remembers others' write counters, and two event chains with the same end may have counted
            // differently.
            sent.iter_mut().for_each(|incoming| incoming.counters.written = WriteCounter(0));
        }
        let mail = |incoming| {
            if searching { self.cache.intern_message(incoming, recovery) } else { Mail::new(0, incoming) }
        };
        Outcome { seat: Arc::new(seat), sent: sent.into_iter().map(mail).collect(), between: Vec::new() }
    }

    pub(crate) fn intern_member(
        &self,
        member: &Member,
        event_chain: Option<Arc<EventChain>>,
        searching: bool,
    ) -> MemberState {
        let facts = member.property_inputs();
        if !searching {
            return MemberState { event_chain, facts, ..MemberState::default() };
        }
        let number = |depth| self.cache.number(member.fingerprint(depth));
        let Reductions { traces, quiet, .. } = self.bounds.reductions;
        // Its own votes under its current ballot: it votes for everything that it proposes.
        let own = facts.votes.iter().filter(|((_, under), _)| Some(*under) == facts.proposes);
        let spent = own.clone().any(|((slot, _), _)| slot.0 >= self.bounds.slots);
        let starts = |value: &Bytes| match Value::decode(value.clone()) {
            Ok(Value::LeaderStart { ballot, .. }) => Some(ballot) == facts.proposes,
            _ => false,
        };
        let settled = spent || own.clone().any(|(_, value)| starts(value));
        let depth = match (self.bounds.recovery, traces) {
            (true, _) => Depth::Counters,
            (false, true) => Depth::Full,
            (false, false) => Depth::Traces,
        };
        MemberState {
            number: number(depth),
            late: number(Depth::Late),
            quiet: if quiet && !self.bounds.promote { number(Depth::Quiet) } else { 0 },
            facts_number: self.cache.number(facts.fingerprint(Slot(u64::MAX))),
            bounded: facts.fingerprint(Slot(self.bounds.slots)),
            spent,
            settled,
            event_chain,
            facts,
        }
    }

    /// Applies an event to a member. Once no more crashes are possible, its writes become durable before the
    /// next event, since they could only cause a delay.
    fn step(&self, state: &mut State, id: MemberId, event: &Event) {
        if state.crashes > 0 || self.bounds.slow_disks || !self.bounds.reductions.writes {
            return self.apply(state, id, event);
        }
        let outcome = self.settled(&state.seats[position(id)], id, event);
        for seat in &outcome.between {
            state.seats[position(id)] = seat.clone();
            self.check(state);
        }
        self.take(state, id, &outcome);
    }

    /// Number of different combinations of the members' votes and applied logs that were checked within the
    /// bound, and a sum that shows whether two searches checked the same.
    pub fn checked(&self) -> (usize, u128) {
        self.cache.checked_summary()
    }

    /// Checks a state by its members' votes and applied logs, once for each combination.
    pub(crate) fn check(&self, state: &mut State) {
        let [one, two, three] = [0, 1, 2].map(|position| state.seats[position].facts_number);
        let key = (one, two, three);
        let verdict = self.cache.verdict(key).unwrap_or_else(|| {
            let verdict = properties::check(self, state);
            let mut bounded = Fingerprint::default();
            state.seats.iter().for_each(|seat| bounded.bytes(&seat.bounded.to_le_bytes()));
            self.cache.store_verdict(key, verdict, bounded.finish());
            verdict
        });
        state.verdict = state.verdict.and(verdict);
    }

    /// How a member may crash now.
    fn crash_action(&self, state: &State, id: MemberId) -> Option<Action> {
        match self.bounds.recovery {
            _ if state.crashes == 0 => None,
            true => (id == RECOVERING).then_some(Action::LoseTail(id)),
            false => Some(Action::Crash(id)),
        }
    }

    fn send_messages(&self, state: &mut State, mail: Mail) {
        let incoming = mail.incoming();
        if matches!(incoming.message, Message::Hello(_) | Message::Welcome(_)) && !self.bounds.recovery {
            // A handshake is answered at once.
            return self.apply(state, incoming.to, &Event::Message(mail));
        }
        if state.seats[0].number == 0 {
            // Before the start of the search, all messages are delivered, in order.
            return state.mail.push(mail);
        }
        if mail.is_explored(&self.bounds)
            && let Err(at) = state.mail.binary_search_by_key(&mail.number(), Mail::number)
        {
            state.mail.insert(at, mail);
        }
    }
}

impl stateright::Model for Model {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![self.start.clone()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.seats.iter().any(|seat| seat.facts.broken.is_some()) {
            return;
        }
        let busy = |id: &MemberId| state.seats[position(*id)].facts.writes;
        if let Some(id) = member_ids().find(|id| busy(id) && !self.bounds.slow_disks) {
            actions.push(Action::Persist(id));
            actions.extend(self.crash_action(state, id));
            return;
        }
        actions.extend(state.mail.iter().cloned().map(Action::Deliver));
        for id in member_ids() {
            if busy(&id) {
                actions.push(Action::Persist(id));
            }
            if state.timeouts[position(id)] > 0 {
                actions.push(Action::Timeout(id));
            }
            actions.extend(self.crash_action(state, id));
        }
        if state.seats[0].facts.serves {
            let budgets = [
                (state.promotions, Action::Promote),
                (state.heartbeats, Action::Heartbeat),
                (state.appends, Action::Append),
            ];
            actions.extend(budgets.into_iter().filter(|(left, _)| *left > 0).map(|(_, action)| action));
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut state = state.clone();
        state.verdict = Verdict::HOLDS;
        let actor = match action {
            Action::Deliver(mail) => {
                let to = mail.incoming().to;
                state.mail.retain(|other| *other != mail);
                self.step(&mut state, to, &Event::Message(mail));
                Some(to)
            }
            Action::Persist(id) => {
                self.step(&mut state, id, &Event::Persist);
                Some(id)
            }
            Action::Timeout(id) => {
                state.timeouts[position(id)] -= 1;
                self.step(&mut state, id, &Event::Timeout);
                Some(id)
            }
            Action::Heartbeat => {
                state.heartbeats -= 1;
                self.step(&mut state, member(1), &Event::Heartbeat);
                None
            }
            Action::Append => {
                state.appends -= 1;
                self.step(&mut state, member(1), &Event::Append(1));
                None
            }
            Action::Crash(id) | Action::LoseTail(id) => {
                state.crashes -= 1;
                let restart = if action == Action::Crash(id) { Event::Reboot } else { Event::LoseTail };
                self.apply(&mut state, id, &restart);
                for other in member_ids().filter(|other| *other != id) {
                    self.apply(&mut state, id, &Event::Connected(other));
                }
                None
            }
            Action::Promote => {
                state.promotions -= 1;
                self.apply(&mut state, member(1), &Event::Promote(member(3)));
                // A client's call follows it, so that the slots in the window do not only have no-ops.
                self.apply(&mut state, member(1), &Event::Append(1));
                None
            }
        };
        self.purge(&mut state, actor);
        self.check(&mut state);
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Model>> {
        vec![
            Property::always("agreement", |_, s: &State| s.verdict.agreement),
            Property::always("a chosen value stays", |_, s: &State| s.verdict.chosen_stays),
            Property::always("only chosen values are applied", |_, s: &State| s.verdict.applied_is_chosen),
            Property::always("validity", |_, s: &State| s.verdict.validity),
            Property::always("no assertion fails, no promise decreases", |_, s: &State| s.verdict.unbroken),
            Property::sometimes("a leader serves", |_, s: &State| s.seats.iter().any(|m| m.facts.serves)),
            Property::sometimes("the last slot is chosen", |_, s: &State| s.verdict.last_slot_chosen),
        ]
    }
}

impl State {
    /// Every vote that was ever durable: the member, slot, ballot and value.
    pub fn votes(&self) -> impl Iterator<Item = (MemberId, Slot, synod_paxos::Ballot, &bytes::Bytes)> {
        self.seats.iter().zip(1..).flat_map(|(seat, id)| {
            seat.facts.votes.iter().map(move |((slot, ballot), value)| (member(id), *slot, *ballot, value))
        })
    }
}
