//! docs: design/protocol.md, "Slow disks and networks": the rules one by one. The simulator checks them together.

use super::append;
use crate::common::lab::{CLUSTER, Lab, ballot, inject, m};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use synod_log::value::{Append, Operation};
use synod_paxos::messages::Ping;
use synod_paxos::status::Role;
use synod_paxos::{AdminCommand, Consistency, Incoming, Index, Input, Instant, Message, Output, RequestId};

const STEP: Duration = Duration::from_millis(5);
const SECOND: Duration = Duration::from_secs(1);

/// Links that delay messages, and disks that delay writes.
struct Slow {
    lab: Lab,
    /// The one-way delay of a message; `None` drops it.
    delay: fn(&Incoming) -> Option<Duration>,
    write_time: Duration,
    in_flight: VecDeque<(Instant, Incoming)>,
    writing_since: BTreeMap<u64, Instant>,
    /// Bytes of values that were sent to each member.
    sent: BTreeMap<u64, usize>,
}

impl Slow {
    fn new(delay: fn(&Incoming) -> Option<Duration>, write_time: Duration) -> Slow {
        let mut lab = Lab::with_leader(3);
        lab.has_pings = true;
        Slow {
            lab,
            delay,
            write_time,
            in_flight: VecDeque::new(),
            writing_since: BTreeMap::new(),
            sent: BTreeMap::new(),
        }
    }

    fn step(&mut self) {
        let lab = &mut self.lab;
        for incoming in lab.messages.drain(..) {
            *self.sent.entry(incoming.to.0).or_default() += incoming.message.value_bytes();
            self.in_flight.extend((self.delay)(&incoming).map(|delay| (lab.now.after(delay), incoming)));
        }
        lab.advance(STEP);
        let (due, later): (VecDeque<_>, _) = self.in_flight.drain(..).partition(|(at, _)| *at <= lab.now);
        self.in_flight = later;
        for (_, incoming) in
            due.into_iter().filter(|(_, incoming)| !lab.down.contains(&incoming.to)).collect::<Vec<_>>()
        {
            lab.input(incoming.to.0, Input::Message(incoming));
        }
        for n in lab.running() {
            let now = lab.now;
            if !lab.member(n).writes.is_empty()
                && now.since(*self.writing_since.entry(n).or_insert(now)) >= self.write_time
            {
                self.writing_since.remove(&n);
                lab.sync(n);
            }
        }
        lab.log.clear();
    }

    fn run_for(&mut self, span: Duration) {
        (0..span.as_millis() / STEP.as_millis()).for_each(|_| self.step());
    }

    /// Returns the simulated time until `is_done`.
    fn run_until(&mut self, is_done: impl Fn(&mut Lab) -> bool) -> Duration {
        let began = self.lab.now;
        while !is_done(&mut self.lab) {
            assert!(self.lab.now.since(began) < 60 * SECOND, "no progress");
            self.step();
        }
        self.lab.now.since(began)
    }

    fn append_bytes(&mut self, at: u64, request: u64, bytes: usize) {
        self.lab.submit(at, request, Operation::Append(Append::plain(vec![Bytes::from(vec![7; bytes])])));
    }
}

fn leader(lab: &mut Lab) -> Option<u64> {
    lab.running().into_iter().find(|n| lab.status(*n).role == Role::Leader)
}

fn has_read(lab: &mut Lab, n: u64, id: u64) -> bool {
    lab.member(n)
        .outputs
        .iter()
        .any(|output| matches!(output, Output::ReadReady { request, outcome: Ok(_) } if request.0 == id))
}

fn read(lab: &mut Lab, n: u64, id: u64) {
    lab.input(n, Input::Read { request: RequestId(id), consistency: Consistency::Linearizable });
}

#[test]
fn equally_slow_disks_keep_their_leader_and_elect_the_next() {
    let mut slow = Slow::new(|_| Some(Duration::ZERO), 4 * SECOND);
    slow.append_bytes(1, 1, 10);
    slow.run_until(|lab| matches!(lab.response(1, 1), Some(Ok(_))));
    assert_eq!(slow.lab.status(1).leader, Some(ballot(1, 1)));
    slow.lab.crash(1);
    slow.run_until(|lab| leader(lab).is_some());
    assert!(slow.lab.status(2).promised.round <= 3, "{:?}", slow.lab.status(2).promised);
}

#[test]
fn a_distant_read_does_not_wait_for_earlier_ones() {
    let round_trip = Duration::from_millis(600);
    let mut slow = Slow::new(|_| Some(Duration::from_millis(300)), Duration::ZERO);
    slow.run_for(5 * SECOND);
    assert_eq!(slow.lab.status(2).peers[0].round_trip, Some(round_trip));
    for id in 0..5 {
        read(&mut slow.lab, 2, id);
        slow.run_for(round_trip / 12);
    }
    read(&mut slow.lab, 2, 5);
    let took = slow.run_until(|lab| has_read(lab, 2, 5));
    assert!(took <= round_trip * 11 / 5, "{took:?}");
    assert_eq!(slow.lab.status(2).leader, Some(ballot(1, 1)));
}

#[test]
fn a_late_read_point_serves_no_read_that_arrived_after_its_request() {
    let mut lab = Lab::with_leader(3);
    let is_point = |incoming: &Incoming| matches!(incoming.message, Message::ReadPoint(_));
    read(&mut lab, 2, 1);
    while lab.deliver(|incoming| !is_point(incoming)) {}
    let late = lab.messages.pop_front().unwrap();
    lab.input(1, append(1, None, "acknowledged before the second read"));
    lab.settle_without(2);
    read(&mut lab, 2, 2);
    for _ in 0..8 {
        lab.advance(SECOND / 10);
        lab.settle_without(2);
    }
    lab.input(2, Input::Message(late));
    assert!(has_read(&mut lab, 2, 1) && !has_read(&mut lab, 2, 2));
}

#[test]
fn a_distant_member_catches_up_in_few_round_trips_and_gets_each_record_once() {
    let mut slow = Slow::new(
        |incoming| Some(40 * u32::from(incoming.to == m(3) || incoming.from == m(3)) * SECOND / 1_000),
        Duration::ZERO,
    );
    slow.lab.chunk_records = 1;
    slow.run_for(4 * SECOND);
    let (records, bytes) = (400, 30_000);
    for request in 0..records {
        slow.append_bytes(1, request, bytes);
        slow.lab.settle_without(3);
    }
    slow.lab.connect(3);
    let took = slow.run_until(|lab| lab.status(3).last_index.0 == records);
    // One record for each round trip would take 36 s.
    assert!(took < 4 * SECOND, "{took:?}");
    assert!(slow.sent[&3] < records as usize * bytes * 11 / 10, "{:?}", slow.sent);
}

#[test]
fn a_leader_whose_large_messages_vanish_is_replaced_and_stays_a_follower() {
    let mut slow = Slow::new(
        |incoming| {
            let is_large = incoming.message.value_bytes() > 1_400;
            (!is_large || incoming.from != m(1) && incoming.to != m(1)).then_some(Duration::ZERO)
        },
        Duration::ZERO,
    );
    slow.append_bytes(1, 1, 2_000);
    slow.run_until(|lab| leader(lab).is_some_and(|leader| leader != 1));
    let successor = leader(&mut slow.lab).unwrap();
    slow.append_bytes(successor, 2, 2_000);
    slow.run_for(30 * SECOND);
    assert!(matches!(slow.lab.response(successor, 2), Some(Ok(_))));
    assert_eq!(leader(&mut slow.lab), Some(successor));
    let first = slow.lab.status(successor).peers.into_iter().find(|peer| peer.member == m(1)).unwrap();
    assert!(first.gave_up_leadership && first.lag > Some(20 * SECOND), "{first:?}");
}

#[test]
fn a_leader_that_alone_is_distant_transfers_leadership() {
    let mut slow = Slow::new(
        |incoming| Some(u32::from(incoming.to == m(1) || incoming.from == m(1)) * SECOND / 8),
        Duration::ZERO,
    );
    slow.run_until(|lab| leader(lab).is_some_and(|leader| leader != 1));
    let successor = leader(&mut slow.lab);
    slow.run_for(30 * SECOND);
    assert_eq!(leader(&mut slow.lab), successor);
}

#[test]
fn a_follower_names_the_leader_that_it_cannot_reach() {
    let mut slow = Slow::new(
        |incoming| (incoming.from.0 + incoming.to.0 != 4).then_some(Duration::ZERO),
        Duration::ZERO,
    );
    slow.run_for(6 * SECOND);
    assert_eq!([1, 2, 3].map(|n| slow.lab.status(n).unreachable_leader), [None, None, Some(m(1))]);
    slow.delay = |_| Some(Duration::ZERO);
    slow.run_for(SECOND);
    assert_eq!(slow.lab.status(3).unreachable_leader, None);
}

#[test]
fn a_slow_bystander_does_not_prolong_a_failed_transfer() {
    let mut lab = Lab::with_leader(5);
    lab.crash(2);
    let ping = Ping { sent: lab.now, last_index: Index(0), leader: None, commit_time: Some(10 * SECOND) };
    inject(&mut lab, 5, 1, ping);
    lab.run_heartbeat_intervals(1);
    assert_eq!(lab.member(1).node.commit_latency(), 10 * SECOND);
    lab.admin(1, AdminCommand::TransferLeader { cluster: CLUSTER, to: Some(m(2)) });
    lab.input(1, append(1, None, "x"));
    lab.run_heartbeat_intervals(12);
    assert!(matches!(lab.response(1, 1), Some(Ok(_))));
}

#[test]
fn a_rejected_read_is_retried_after_a_pause() {
    let mut lab = Lab::with_leader(3);
    // Member 1 no longer leads, and member 2 has not noticed.
    inject(&mut lab, 3, 1, synod_paxos::messages::Nack { ballot: ballot(1, 1), promised: ballot(2, 3) });
    read(&mut lab, 2, 1);
    let is_about_the_read = |incoming: &Incoming| !matches!(incoming.message, Message::PreVote(_));
    for _ in 0..2 {
        let delivered = (0..10).filter(|_| lab.deliver(is_about_the_read)).count();
        assert_eq!(delivered, 2, "one request and its rejection");
        lab.advance(STEP);
    }
}
