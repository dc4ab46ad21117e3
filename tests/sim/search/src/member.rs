//! A member that is rebuilt from the events that happened to it.

use crate::bounds::RECOVERING;
use crate::fingerprint::{Depth, Fingerprint};
use crate::mail::Mail;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use synod_log::membership::Change;
use synod_log::query::TermKey;
use synod_log::value::{Append, Operation};
use synod_paxos::messages::{Counters, Nack, PreVote, PreVoteReply, ViewId};
use synod_paxos::status::Role;
use synod_paxos::storage::counter_after_lost_tail;
use synod_paxos::{
    AdminCommand, Ballot, ClusterId, DurableState, Incarnation, Incoming, Input, Instant, MemberId, Message,
    Node, Output, RequestId, Slot, SlotRecord, Storage, Write, WriteBatch, WriteCounter,
};

/// The cluster of every search.
pub const CLUSTER: ClusterId = ClusterId([5; 16]);
/// Longer than any election timeout.
const PAST_ELECTION_TIMEOUT: Duration = Duration::from_secs(3);

/// An event of one member.
#[derive(Clone, Debug)]
pub enum Event {
    /// A connection is open.
    Connected(MemberId),
    /// A message arrives.
    Message(Mail),
    /// Everything that it has written becomes durable.
    Persist,
    /// Its election timeout passes, and every member agrees to its pre-vote.
    Timeout,
    /// The WAL is checkpointed; only before the start of the search.
    Checkpoint,
    /// A short time passes, followed by a timeout; only before the start of the search.
    Elapse(Duration),
    /// The process ends, unsynced writes are lost, and a new one starts on the disk.
    Reboot,
    /// The same, but the WAL is unreadable after its last checkpoint.
    LoseTail,
    /// A heartbeat interval passes.
    Heartbeat,
    /// A client appends this many bytes; values are distinguished by their length.
    Append(usize),
    /// An administrator asks to promote a learner.
    Promote(MemberId),
    /// An administrator adds a learner.
    AddLearner(MemberId),
}

impl Event {
    /// Number that identifies the event in a search; `None` for events that only happen before its start.
    pub(crate) fn code(&self) -> Option<u32> {
        let small = |n: usize| u32::try_from(n % 8).unwrap_or_default();
        match self {
            Event::Persist => Some(0),
            Event::Timeout => Some(1),
            Event::Reboot => Some(2),
            Event::LoseTail => Some(3),
            Event::Heartbeat => Some(4),
            Event::Connected(member) => Some(8 + small(member.0 as usize)),
            Event::Append(bytes) => Some(16 + small(*bytes)),
            Event::Promote(member) => Some(24 + small(member.0 as usize)),
            Event::Message(mail) => Some(32 + mail.number()),
            Event::Checkpoint | Event::Elapse(_) | Event::AddLearner(_) => None,
        }
    }
}

/// The events of a member, newest first; states with a common past share them.
#[derive(Debug)]
pub struct EventChain {
    event: Event,
    before: Option<Arc<EventChain>>,
}

impl EventChain {
    /// Returns the events `before`, followed by `event`.
    pub fn with(before: Option<Arc<EventChain>>, event: Event) -> Option<Arc<EventChain>> {
        Some(Arc::new(EventChain { event, before }))
    }
}

/// The inputs of the properties: everything that was ever on the disk, and the applied log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    /// Every vote that was ever durable at this member.
    pub votes: BTreeMap<(Slot, Ballot), Bytes>,
    /// The last applied slot, and the chain there.
    pub applied: Option<(Slot, u128)>,
    /// The promised ballot on its disk.
    pub promised: Ballot,
    /// The ballot under which it is a candidate or leader.
    pub proposes: Option<Ballot>,
    /// Whether it leads and serves.
    pub serves: bool,
    /// Whether it has unfinished writes.
    pub writes: bool,
    /// A violated property that concerns only this member, or a failed assertion of the core.
    pub broken: Option<String>,
}

impl Default for Facts {
    fn default() -> Facts {
        Facts {
            votes: BTreeMap::new(),
            applied: None,
            promised: Ballot::ZERO,
            proposes: None,
            serves: false,
            writes: false,
            broken: None,
        }
    }
}

impl Facts {
    /// Returns a fingerprint of the votes up to a slot and of the applied log.
    pub(crate) fn fingerprint(&self, through: Slot) -> u128 {
        let mut print = Fingerprint::default();
        for ((slot, ballot), value) in self.votes.iter().filter(|((slot, _), _)| *slot <= through) {
            print.add_masked(&(slot, ballot));
            print.bytes(value);
        }
        print.add_masked(&(&self.applied, &self.broken));
        print.finish()
    }
}

/// A disk that records every vote and checks each write against the promise before it.
#[derive(Debug)]
struct Disk {
    state: DurableState,
    /// What a lost tail leaves; `None` unless recovery is searched.
    without_tail: Option<DurableState>,
    facts: Facts,
}

impl Disk {
    fn checkpoint(&mut self) {
        if let Some(kept) = &mut self.without_tail {
            kept.clone_from(&self.state);
        }
    }

    fn lose_tail(&mut self) {
        let Some(kept) = self.without_tail.clone() else { return };
        if kept.promised < self.state.promised {
            self.facts.broken = Some(format!("a lost tail takes the promise {:?}", self.state.promised));
        }
        self.state = DurableState { undecided: true, written: counter_after_lost_tail(kept.written), ..kept };
    }
}

impl Storage for Disk {
    type Error = Infallible;

    fn commit(
        &mut self,
        written: WriteCounter,
        writes: &mut dyn Iterator<Item = &Write>,
    ) -> Result<(), Infallible> {
        for write in writes {
            let promised = self.state.promised;
            match write {
                Write::Promised(ballot) if *ballot < promised => {
                    self.facts.broken = Some(format!("promised {promised:?}, then {ballot:?}"));
                }
                Write::Record(record) if !record.chosen && record.ballot < promised => {
                    self.facts.broken = Some(format!("promised {promised:?}, then accepted {record:?}"));
                }
                Write::Record(record) => {
                    let vote =
                        self.facts.votes.entry((record.slot, record.ballot)).or_insert(record.value.clone());
                    if *vote != record.value {
                        self.facts.broken =
                            Some(format!("two values in {:?} under {:?}", record.slot, record.ballot));
                    }
                }
                Write::Quarantined(why) => self.facts.broken = Some(why.clone()),
                _ => {}
            }
            self.state.apply(write);
        }
        let begins_generation = written > self.state.written.ceiling();
        self.state.written = written;
        if begins_generation {
            self.checkpoint();
        }
        Ok(())
    }
}

/// A core with its disk and unfinished writes.
#[derive(Debug)]
pub struct Member {
    node: Node,
    disk: Disk,
    writes: Vec<WriteBatch>,
    views: BTreeMap<ViewId, BTreeMap<Slot, SlotRecord>>,
    now: Instant,
    boots: u64,
    requests: u64,
    /// The newest incarnation with which each peer has sent a Hello or a Welcome.
    incarnations: BTreeMap<MemberId, Incarnation>,
    /// Messages that were sent since this was last emptied.
    pub sent: Vec<Incoming>,
}

impl Member {
    /// Builds a member from its first disk and all later events. `sent` has the messages of the last event.
    ///
    /// # Panics
    /// Panics if an assertion of the core fails.
    pub fn build(first: &DurableState, event_chain: Option<&Arc<EventChain>>, recovery: bool) -> Member {
        let node = Node::new(first.clone(), Instant(0), first.member.0, TermKey([7; 16]))
            .expect("the first disk is readable");
        let disk = Disk {
            state: first.clone(),
            without_tail: recovery.then(|| first.clone()),
            facts: Facts::default(),
        };
        let mut member = Member {
            node,
            disk,
            writes: Vec::new(),
            views: BTreeMap::new(),
            now: Instant(0),
            boots: 0,
            requests: 0,
            incarnations: BTreeMap::new(),
            sent: Vec::new(),
        };
        member.list_peers();
        let mut events = Vec::new();
        let mut next = event_chain;
        while let Some(link) = next {
            events.push(&link.event);
            next = link.before.as_ref();
        }
        for event in events.into_iter().rev() {
            member.sent.clear();
            member.apply(event);
        }
        member
    }

    fn apply(&mut self, event: &Event) {
        match event {
            Event::Connected(peer) => self.input(Input::PeerConnected(*peer)),
            Event::Message(mail) if self.has_true_counters() => {
                self.input(Input::Message(mail.incoming().clone()))
            }
            Event::Message(mail) => {
                let mut incoming = mail.incoming().clone();
                if matches!(incoming.message, Message::Hello(_) | Message::Welcome(_)) {
                    let newest = self.incarnations.entry(incoming.from).or_default();
                    *newest = incoming.counters.incarnation.max(*newest);
                } else {
                    incoming.counters = self.known_counters(incoming.from);
                }
                self.input(Input::Message(incoming));
            }
            Event::Persist => {
                let batches = std::mem::take(&mut self.writes);
                let Ok(completed) = synod_paxos::storage::commit(batches, &mut self.disk);
                if let Some(completed) = completed {
                    self.input(Input::Persisted(completed));
                }
            }
            Event::Checkpoint => self.disk.checkpoint(),
            Event::Timeout => self.force_election(),
            Event::Elapse(span) => {
                self.now = self.now.after(*span);
                self.input(Input::Timeout);
            }
            Event::Heartbeat => self.apply(&Event::Elapse(Duration::from_millis(100))),
            Event::Reboot => self.reboot(),
            Event::LoseTail => {
                self.disk.lose_tail();
                self.reboot();
            }
            Event::Append(bytes) => {
                let request = self.next_request();
                let entries = vec![Bytes::from(vec![b'x'; *bytes])];
                self.input(Input::Command { request, operation: Operation::Append(Append::plain(entries)) });
            }
            Event::Promote(member) => self.change(Change::Promote { member: *member }),
            Event::AddLearner(member) => {
                self.change(Change::AddLearner { member: *member, name: "learner".into() });
            }
        }
        self.node.check_invariants();
    }

    fn has_true_counters(&self) -> bool {
        self.disk.without_tail.is_some()
    }

    fn list_peers(&mut self) {
        self.input(Input::ListedPeers([1, 2, 3].map(MemberId).into()));
    }

    fn next_request(&mut self) -> RequestId {
        self.requests += 1;
        RequestId(self.requests)
    }

    fn change(&mut self, change: Change) {
        let request = self.next_request();
        let version = self.node.system().map_or(0, |s| s.configurations().latest().version);
        let operation = [u8::try_from(version).unwrap_or(0); 16];
        let command = AdminCommand::Change { cluster: CLUSTER, expected_version: version, operation, change };
        self.input(Input::Admin { request, command });
    }

    fn reboot(&mut self) {
        self.writes.clear();
        self.views.clear();
        self.disk.state.boot();
        self.disk.checkpoint();
        self.boots += 1;
        let seed = self.disk.state.member.0 + (self.boots << 32);
        match Node::new(self.disk.state.clone(), self.now, seed, TermKey([7; 16])) {
            Ok(node) => self.node = node,
            Err(error) => self.disk.facts.broken = Some(format!("cannot restart: {error}")),
        }
        self.list_peers();
    }

    /// Makes the member campaign: all others agree, and report no chosen slots.
    fn force_election(&mut self) {
        let me = self.disk.state.member;
        if self.node.role() == Role::Candidate && self.node.leader().is_none() {
            // Phase 1 has no timeout, so a rival in the same round preempts the candidate.
            let (from, ballot) = (MemberId(me.0 % 3 + 1), self.node.promised());
            let message =
                Message::Nack(Nack { ballot, promised: Ballot { member: MemberId(u64::MAX), ..ballot } });
            let counters = self.known_counters(from);
            self.input(Input::Message(Incoming { cluster: CLUSTER, from, counters, to: me, message }));
        }
        self.now = self.now.after(PAST_ELECTION_TIMEOUT);
        self.input(Input::Timeout);
        let pre_vote = |i: &Incoming| match i.message {
            Message::PreVote(PreVote { id, .. }) => Some((i.to, id)),
            _ => None,
        };
        let asked: Vec<(MemberId, u64)> = self.sent.iter().filter_map(pre_vote).collect();
        for (from, id) in asked {
            let counters = self.known_counters(from);
            let message = Message::PreVoteReply(PreVoteReply {
                id,
                willing: true,
                promised: Ballot::ZERO,
                chosen_through: Slot(0),
            });
            self.input(Input::Message(Incoming { cluster: CLUSTER, from, counters, to: me, message }));
        }
    }

    /// Returns the newest known incarnation of a peer, since a message of an earlier one would be dropped. The core's
    /// status does not have it: a handshake alone does not make the core remember a peer.
    fn known_counters(&self, peer: MemberId) -> Counters {
        if self.has_true_counters() {
            // A made-up response must teach the core nothing.
            let known = self.node.status(self.now).peers.into_iter().find(|known| known.member == peer);
            let incarnation = known.map(|known| known.incarnation).unwrap_or_default();
            return Counters { incarnation, ..Counters::default() };
        }
        Counters {
            incarnation: self.incarnations.get(&peer).copied().unwrap_or_default(),
            ..Counters::default()
        }
    }

    fn input(&mut self, input: Input) {
        self.node.handle(self.now, input);
        self.drain_outputs();
    }

    fn drain_outputs(&mut self) {
        let mut answers = Vec::new();
        while let Some(output) = self.node.poll_output(self.now) {
            match output {
                Output::Send(outgoing) => self.sent.push(outgoing.to_incoming()),
                Output::Persist(batch) => self.writes.push(batch),
                Output::OpenView { view } => drop(self.views.insert(view, self.disk.state.records.clone())),
                Output::ReadView { view, from, bytes: _ } => {
                    let records =
                        self.views.get(&view).map(|records| records.range(from..).map(|(_, r)| r.clone()));
                    let records = records.map(Iterator::collect).unwrap_or_default();
                    answers.push(Input::ViewRecords { view, records, end: true });
                }
                Output::CloseView(view) => drop(self.views.remove(&view)),
                Output::ReadSnapshot { slot } => {
                    let state = self.disk.state.snapshots.get(&slot).cloned();
                    answers.push(Input::SnapshotRead { slot, state });
                }
                _ => {}
            }
        }
        if let Some(system) = self.node.system() {
            self.disk.facts.applied = Some((system.applied(), system.chain().head));
        }
        answers.into_iter().for_each(|answer| self.input(answer));
    }

    /// Returns the inputs of the properties.
    pub fn property_inputs(&self) -> Facts {
        let status = self.node.status(self.now);
        let proposes = matches!(status.role, Role::Candidate | Role::Leader);
        Facts {
            promised: self.disk.state.promised,
            proposes: proposes.then_some(status.promised),
            serves: status.role == Role::Leader,
            writes: !self.writes.is_empty(),
            ..self.disk.facts.clone()
        }
    }

    /// Returns a fingerprint of this member: its core, its disk, its unfinished writes, all its votes, and
    /// the applied log.
    pub fn fingerprint(&self, depth: Depth) -> u128 {
        let mut print = Fingerprint::with_depth(depth);
        print.add_masked(&self.node);
        print.add_masked(&self.disk.state);
        print.add_masked(&self.incarnations);
        if self.disk.state.member == RECOVERING {
            print.add_masked(&self.disk.without_tail);
        }
        for record in self.disk.state.records.values() {
            print.add_masked(record);
            print.bytes(&record.value);
        }
        for batch in &self.writes {
            print.add_masked(&batch);
            for write in batch.writes() {
                if let Write::Record(record) = write {
                    print.bytes(&record.value);
                }
            }
        }
        for ((slot, ballot), value) in &self.disk.facts.votes {
            print.add_masked(&(slot, ballot));
            print.bytes(value);
        }
        print.add_masked(&self.disk.facts.applied);
        print.finish()
    }
}
