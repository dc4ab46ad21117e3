//! A test harness with a few members: every message and every write waits until a test releases it.

use super::show;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use synod_log::query::TermKey;
use synod_log::value::{Append, Command, Operation, Origin, Value};
use synod_log::{Genesis, Reply, Settings};
use synod_paxos::messages::{Counters, ViewId};
use synod_paxos::status::Role;
use synod_paxos::{
    AdminCommand, Applied, Ballot, ClusterId, DurableState, Incarnation, Incoming, Input, Instant, MemberId,
    Message, Node, Output, Rejection, RequestId, Slot, SlotRecord, WriteBatch, slot_record,
};

/// The cluster of every test here.
pub(crate) const CLUSTER: ClusterId = ClusterId([9; 16]);
pub(crate) const TERM_KEY: TermKey = TermKey([7; 16]);
/// The default heartbeat interval.
const HEARTBEAT: Duration = Duration::from_millis(100);

/// One member: its process, its disk, and its pending writes.
pub(crate) struct TestMember {
    pub(crate) node: Node,
    pub(crate) disk: DurableState,
    pub(crate) writes: VecDeque<WriteBatch>,
    views: BTreeMap<ViewId, BTreeMap<Slot, SlotRecord>>,
    pub(crate) applied: Vec<Applied>,
    pub(crate) outputs: Vec<Output>,
}

/// The harness.
pub(crate) struct Lab {
    pub(crate) now: Instant,
    pub(crate) members: BTreeMap<MemberId, TestMember>,
    /// Messages that were sent and not delivered.
    pub(crate) messages: VecDeque<Incoming>,
    /// What happened, one line per event, for comparison in scripts.
    pub(crate) log: Vec<String>,
    /// Maximum number of records per read of a view.
    pub(crate) chunk_records: usize,
    /// Whether pings are sent. By default they are lost, so that they fill no trace, and every round trip counts as zero.
    pub(crate) has_pings: bool,
    /// Members without a running process.
    pub(crate) down: BTreeSet<MemberId>,
    starts: u64,
}

/// Member number `n`.
pub(crate) fn m(n: u64) -> MemberId {
    MemberId(n)
}

pub(crate) fn ballot(round: u64, member: u64) -> Ballot {
    Ballot { round, member: m(member) }
}

pub(crate) fn genesis(members: u64) -> Genesis {
    Genesis::new(CLUSTER, (1..=members).map(|n| (m(n), format!("log-{n}"))).collect())
}

/// Returns a batch of `ballot` that appends one entry.
pub(crate) fn batch(text: &str, ballot: Ballot) -> Value {
    let origin = Origin { member: ballot.member, incarnation: Incarnation(1), request: RequestId(1) };
    let operation = Operation::Append(Append::plain(vec![text.to_owned().into()]));
    let commands = vec![Command { origin, operation }];
    Value::Batch { ballot, advance: Duration::ZERO, time: None, commands }
}

/// Returns a record as an acceptor stores it.
pub(crate) fn accepted(slot: u64, ballot: Ballot, value: &Value) -> SlotRecord {
    let value = value.encode();
    let checksum = slot_record::checksum(CLUSTER, Slot(slot), ballot, &value);
    SlotRecord { slot: Slot(slot), ballot, chosen: false, value, checksum }
}

impl Lab {
    /// Returns `members` bootstrap members whose disks `prepare` has filled. Each has been started before, and has
    /// finished its handshake with the others.
    pub(crate) fn new(members: u64, prepare: impl Fn(MemberId, &mut DurableState)) -> Lab {
        let mut lab = Lab::empty();
        for n in 1..=members {
            let mut disk = DurableState::empty(m(n));
            disk.genesis = Some(genesis(members));
            disk.genesis_confirmed = true;
            prepare(m(n), &mut disk);
            lab.start(disk);
        }
        for a in 1..=members {
            for b in (1..=members).filter(|b| *b != a) {
                lab.input(a, Input::PeerConnected(m(b)));
            }
        }
        lab.settle();
        lab.log.clear();
        lab
    }

    /// Returns `members` bootstrap members with empty logs, of which member 1 leads.
    pub(crate) fn with_leader(members: u64) -> Lab {
        Lab::with_settings(members, |_| {})
    }

    /// Like [`Lab::with_leader`], with the settings that `change` puts into the genesis.
    pub(crate) fn with_settings(members: u64, change: impl Fn(&mut Settings)) -> Lab {
        let mut lab =
            Lab::new(members, |_, disk| disk.genesis.iter_mut().for_each(|g| change(&mut g.settings)));
        lab.elect(1);
        assert_eq!(lab.status(1).role, Role::Leader);
        lab
    }

    /// Returns a harness without members.
    pub(crate) fn empty() -> Lab {
        crate::common::mutants::enable();
        Lab {
            now: Instant(0),
            members: BTreeMap::new(),
            messages: VecDeque::new(),
            log: Vec::new(),
            chunk_records: usize::MAX,
            has_pings: false,
            down: BTreeSet::new(),
            starts: 0,
        }
    }

    /// Starts a member on a disk whose incarnation is already raised.
    pub(crate) fn start(&mut self, disk: DurableState) {
        self.starts += 1;
        let member = disk.member;
        let mut node =
            Node::new(disk.clone(), self.now, self.starts, TERM_KEY).expect("a prepared disk is readable");
        node.handle(self.now, Input::ListedPeers(self.members.keys().copied().collect()));
        let started = TestMember {
            node,
            disk,
            writes: VecDeque::new(),
            views: BTreeMap::new(),
            applied: Vec::new(),
            outputs: Vec::new(),
        };
        self.members.insert(member, started);
    }

    /// Ends a member's process. Writes that are not durable are lost; messages that it sent remain in
    /// transit.
    pub(crate) fn crash(&mut self, n: u64) {
        self.member(n).writes.clear();
        self.down.insert(m(n));
        for other in self.other_members(n) {
            self.input(other, Input::PeerDisconnected(m(n)));
        }
    }

    /// Restarts a member from its disk, and connects it to all others.
    pub(crate) fn restart(&mut self, n: u64) {
        let mut disk = self.member(n).disk.clone();
        disk.boot();
        self.start(disk);
        self.down.remove(&m(n));
        self.drain_outputs(n);
        self.connect(n);
    }

    /// Connects a member to all running ones.
    pub(crate) fn connect(&mut self, n: u64) {
        for other in self.other_members(n) {
            self.input(n, Input::PeerConnected(m(other)));
            self.input(other, Input::PeerConnected(m(n)));
        }
    }

    /// Running members without `n`.
    fn other_members(&self, n: u64) -> Vec<u64> {
        self.running().into_iter().filter(|other| *other != n).collect()
    }

    /// Running members.
    pub(crate) fn running(&self) -> Vec<u64> {
        self.members.keys().filter(|member| !self.down.contains(member)).map(|member| member.0).collect()
    }

    pub(crate) fn member(&mut self, n: u64) -> &mut TestMember {
        self.members.get_mut(&m(n)).expect("the test has started this member")
    }

    pub(crate) fn status(&mut self, n: u64) -> synod_paxos::Status {
        let now = self.now;
        self.member(n).node.status(now)
    }

    /// Passes an input to a member and processes its outputs.
    pub(crate) fn input(&mut self, n: u64, input: Input) {
        let now = self.now;
        self.member(n).node.handle(now, input);
        self.drain_outputs(n);
    }

    pub(crate) fn drain_outputs(&mut self, n: u64) {
        let now = self.now;
        let mut responses = Vec::new();
        let chunk_records = self.chunk_records;
        while let Some(output) = self.member(n).node.poll_output(now) {
            let is_ping =
                matches!(&output, Output::Send(outgoing) if matches!(outgoing.message(), Message::Ping(_)));
            if is_ping && !self.has_pings {
                continue;
            }
            self.log.extend(show::output(n, &output).map(|line| format!("  {line}")));
            let member = self.member(n);
            match output {
                Output::Send(outgoing) => self.messages.push_back(outgoing.to_incoming()),
                Output::Persist(batch) => member.writes.push_back(batch),
                Output::OpenView { view } => {
                    let records = member.disk.records.clone();
                    member.views.insert(view, records);
                }
                Output::ReadView { view, from, bytes: _ } => {
                    let mut left = member.views[&view].range(from..).map(|(_, r)| r.clone());
                    let records = left.by_ref().take(chunk_records).collect();
                    responses.push(Input::ViewRecords { view, records, end: left.next().is_none() });
                }
                Output::CloseView(view) => drop(member.views.remove(&view)),
                Output::ReadSnapshot { slot } => {
                    let state = member.disk.snapshots.get(&slot).cloned();
                    responses.push(Input::SnapshotRead { slot, state });
                }
                Output::Applied(applied) => member.applied.push(applied),
                other => member.outputs.push(other),
            }
            self.member(n).node.check_invariants();
        }
        for response in responses {
            self.input(n, response);
        }
    }

    /// Makes a member's writes durable, and passes the completion to it.
    pub(crate) fn sync(&mut self, n: u64) {
        let batches: Vec<WriteBatch> = self.member(n).writes.drain(..).collect();
        let disk = &mut self.member(n).disk;
        let Ok(completed) = synod_paxos::storage::commit(batches, disk);
        if let Some(completed) = completed {
            self.log.push(format!("{n} has it on disk"));
            self.input(n, Input::Persisted(completed));
        }
    }

    /// Delivers the oldest message that `which` selects. Returns false if there is none.
    pub(crate) fn deliver(&mut self, which: impl Fn(&Incoming) -> bool) -> bool {
        let Some(at) = self.messages.iter().position(which) else { return false };
        let incoming = self.messages.remove(at).expect("it was just found");
        let to = incoming.to.0;
        if self.running().contains(&to) {
            self.log.push(show::incoming(&incoming));
            self.input(to, Input::Message(incoming));
        }
        true
    }

    /// Delivers everything and makes all writes durable, until nothing waits.
    pub(crate) fn settle(&mut self) {
        loop {
            self.running().into_iter().for_each(|n| self.sync(n));
            if !self.deliver(|_| true) && self.members.values().all(|s| s.writes.is_empty()) {
                break;
            }
        }
    }

    /// Like [`Lab::settle`], but messages to member `n` are lost.
    pub(crate) fn settle_without(&mut self, n: u64) {
        self.settle_losing(|incoming| incoming.to == m(n));
    }

    /// Like [`Lab::settle`], but the messages that `is_lost` selects are lost.
    pub(crate) fn settle_losing(&mut self, is_lost: impl Fn(&Incoming) -> bool) {
        loop {
            self.running().into_iter().for_each(|n| self.sync(n));
            self.messages.retain(|incoming| !is_lost(incoming));
            if !self.deliver(|_| true) && self.members.values().all(|s| s.writes.is_empty()) {
                break;
            }
        }
    }

    /// Lets time pass, and wakes every member whose deadline is due.
    pub(crate) fn advance(&mut self, span: Duration) {
        self.now = self.now.after(span);
        for n in self.running() {
            if self.member(n).node.next_deadline().is_some_and(|due| due <= self.now) {
                self.input(n, Input::Timeout);
            }
        }
    }

    /// Lets time pass in small steps, and delivers what the members send meanwhile.
    pub(crate) fn run_for(&mut self, span: Duration) {
        let end = self.now.after(span);
        while self.now < end {
            self.advance(HEARTBEAT);
            self.settle();
        }
    }

    /// Makes member `n` campaign. Only its clock advances, so no other member does.
    pub(crate) fn campaign(&mut self, n: u64) {
        self.now = self.now.after(Duration::from_secs(3));
        self.input(n, Input::Timeout);
    }

    /// Makes member `n` campaign, and delivers everything.
    pub(crate) fn elect(&mut self, n: u64) {
        self.campaign(n);
        self.settle();
    }

    /// Lets `count` heartbeat intervals pass, and delivers everything after each.
    pub(crate) fn run_heartbeat_intervals(&mut self, count: u32) {
        self.run_for(HEARTBEAT * count);
    }

    /// Lets one heartbeat interval pass with a timeout only at member 1, and delivers everything.
    pub(crate) fn run_leader_heartbeat(&mut self) {
        self.now = self.now.after(HEARTBEAT);
        self.input(1, Input::Timeout);
        self.settle();
    }

    /// Breaks all connections of member `n`.
    pub(crate) fn disconnect(&mut self, n: u64) {
        for other in self.other_members(n) {
            self.input(other, Input::PeerDisconnected(m(n)));
            self.input(n, Input::PeerDisconnected(m(other)));
        }
    }

    /// Passes a client's command to member `n`.
    pub(crate) fn submit(&mut self, n: u64, request: u64, operation: Operation) {
        self.input(n, Input::Command { request: RequestId(request), operation });
    }

    /// The first response of member `n` to a client's command.
    pub(crate) fn response(&mut self, n: u64, to: u64) -> Option<Result<Reply, Rejection>> {
        self.member(n).outputs.iter().find_map(|output| match output {
            Output::CommandReply { request, outcome } if request.0 == to => Some(outcome.clone()),
            _ => None,
        })
    }

    /// The first response of member `n` to an admin command, without its details.
    pub(crate) fn admin_response(&mut self, n: u64) -> Result<(), Rejection> {
        let response = self.member(n).outputs.iter().find_map(|output| match output {
            Output::AdminReply { outcome, .. } => Some(outcome.clone().map(drop)),
            _ => None,
        });
        response.expect("every admin command has a response")
    }

    /// Number of undelivered messages that `which` selects.
    pub(crate) fn count_messages(&self, which: impl Fn(&Message) -> bool) -> usize {
        self.messages.iter().filter(|incoming| which(&incoming.message)).count()
    }

    pub(crate) fn admin(&mut self, n: u64, command: AdminCommand) {
        self.input(n, Input::Admin { request: RequestId(900 + n), command });
    }
}

/// Delivers a message to member `to` as if `from` had sent it in its first incarnation.
pub(crate) fn inject(lab: &mut Lab, from: u64, to: u64, message: impl Into<Message>) {
    let counters = Counters { incarnation: Incarnation(1), ..Counters::default() };
    let message = message.into();
    lab.input(to, Input::Message(Incoming { cluster: CLUSTER, from: m(from), counters, to: m(to), message }));
}
