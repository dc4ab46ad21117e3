//! docs: design/protocol.md, "One round trip at a follower". Member 1 leads. No time passes unless a test says so, and so no
//! heartbeat helps.

use super::{append, payload_texts};
use crate::common::lab::{Lab, TERM_KEY, accepted, ballot, inject, m};
use std::time::Duration;
use synod_log::value::Value;
use synod_paxos::messages::{Accept, Watermark};
use synod_paxos::status::MemberState;
use synod_paxos::{Consistency, Incoming, Index, Input, Message, Output, RequestId, SlotRecord};

fn read(lab: &mut Lab, n: u64, request: u64) {
    lab.input(n, Input::Read { request: RequestId(request), consistency: Consistency::Linearizable });
}

fn read_result(lab: &mut Lab, n: u64, read: u64) -> Option<Index> {
    lab.member(n).outputs.iter().find_map(|output| match output {
        Output::ReadReady { request, outcome: Ok(index) } if request.0 == read => Some(*index),
        _ => None,
    })
}

/// The round trips until `is_done`, if all messages take equally long and syncs take no time.
fn round_trips(lab: &mut Lab, is_done: impl Fn(&mut Lab) -> bool) -> f64 {
    let mut hops = 0;
    while !is_done(lab) {
        assert!(!lab.messages.is_empty(), "nothing more happens");
        for _ in 0..lab.messages.len() {
            lab.deliver(|_| true);
        }
        lab.running().into_iter().for_each(|n| lab.sync(n));
        hops += 1;
    }
    f64::from(hops) / 2.0
}

fn append_round_trips(lab: &mut Lab, n: u64) -> f64 {
    lab.input(n, append(1, None, "entry"));
    round_trips(lab, |lab| lab.response(n, 1).is_some())
}

fn read_round_trips(lab: &mut Lab, n: u64, request: u64) -> f64 {
    read(lab, n, request);
    round_trips(lab, |lab| read_result(lab, n, request).is_some())
}

fn deliver_to(lab: &mut Lab, n: u64) {
    while lab.deliver(|incoming| incoming.to == m(n)) {}
}

fn is_announcement(incoming: &Incoming) -> bool {
    incoming.message.announced_vote().is_some()
}

/// Member 2 forwards an append, and the leader proposes it. No disk has the proposal yet.
fn propose_for_follower(lab: &mut Lab) {
    lab.input(2, append(1, None, "entry"));
    deliver_to(lab, 1);
}

/// Member 2 has acknowledged its append. Its vote has not reached the leader, and member 3 has heard nothing.
fn acknowledged_before_the_leader_knows() -> Lab {
    let mut lab = Lab::with_leader(3);
    propose_for_follower(&mut lab);
    lab.sync(1);
    deliver_to(&mut lab, 2);
    lab.sync(2);
    assert!(matches!(lab.response(2, 1), Some(Ok(_))));
    lab.messages.clear();
    lab
}

#[test]
fn an_append_at_a_follower_takes_one_round_trip_with_two_or_three_voters() {
    let trips = [2, 3, 4, 5].map(|voters| append_round_trips(&mut Lab::with_leader(voters), 2));
    assert_eq!(trips, [1.0, 1.0, 2.0, 2.0]);
}

#[test]
fn a_read_at_a_follower_takes_one_round_trip_with_two_or_three_voters() {
    let trips = [2, 3, 4, 5].map(|voters| read_round_trips(&mut Lab::with_leader(voters), 2, 1));
    assert_eq!(trips, [1.0, 1.0, 2.0, 2.0]);
}

#[test]
fn a_read_takes_one_round_trip_beside_an_earlier_read() {
    for n in [1, 2] {
        let mut lab = Lab::with_leader(3);
        read(&mut lab, n, 1);
        assert_eq!(read_round_trips(&mut lab, n, 2), 1.0);
    }
}

#[test]
fn a_read_takes_one_round_trip_beside_the_append_of_another_follower() {
    let mut lab = Lab::with_leader(3);
    propose_for_follower(&mut lab);
    lab.sync(1);
    assert_eq!(read_round_trips(&mut lab, 3, 2), 1.0);
    assert_eq!(read_result(&mut lab, 3, 2), Some(Index(1)));
}

#[test]
fn nothing_is_announced_while_leases_are_on() {
    let mut lab = Lab::with_settings(3, |settings| settings.leases = true);
    assert_eq!(append_round_trips(&mut lab, 2), 2.0);
}

#[test]
fn a_follower_waits_for_both_disks() {
    for (first, second) in [(1, 2), (2, 1)] {
        let mut lab = Lab::with_leader(3);
        propose_for_follower(&mut lab);
        for (n, has_responded) in [(first, false), (second, true)] {
            deliver_to(&mut lab, 2);
            lab.sync(n);
            deliver_to(&mut lab, 2);
            assert_eq!(lab.response(2, 1).is_some(), has_responded, "member {n} has synced");
        }
    }
}

#[test]
fn every_read_sees_what_a_follower_has_acknowledged() {
    for n in [1, 3] {
        let mut lab = acknowledged_before_the_leader_knows();
        read(&mut lab, n, 2);
        lab.run_for(Duration::from_secs(1));
        assert_eq!(read_result(&mut lab, n, 2), Some(Index(1)), "at member {n}");
    }
}

/// A member of 0.5.0 does not set `confirms`, ignores `voted_through`, and takes `slot` as chosen.
#[test]
fn a_follower_that_does_not_confirm_gets_only_chosen_points() {
    let mut lab = acknowledged_before_the_leader_knows();
    read(&mut lab, 3, 2);
    let Message::ReadPointRequest(request) = &mut lab.messages[0].message else { panic!("no request") };
    request.confirms = false;
    let is_point = |message: &Message| matches!(message, Message::ReadPoint(_));
    while lab.deliver(|incoming| !is_point(&incoming.message)) {}
    assert_eq!(lab.count_messages(is_point), 0);
    lab.run_for(Duration::from_secs(1));
    assert_eq!(read_result(&mut lab, 3, 2), Some(Index(1)));
}

#[test]
fn a_reader_that_cannot_pair_its_vote_gets_a_watermark() {
    let mut lab = Lab::with_leader(3);
    propose_for_follower(&mut lab);
    lab.sync(1);
    read(&mut lab, 3, 2);
    // The disk of member 3 hangs.
    while lab.deliver(|_| true) {
        lab.sync(2);
    }
    assert_eq!(read_result(&mut lab, 3, 2), Some(Index(1)));
}

#[test]
fn a_read_of_bounded_staleness_does_not_wait_for_an_announced_slot() {
    let mut lab = Lab::with_leader(3);
    read_round_trips(&mut lab, 3, 2);
    propose_for_follower(&mut lab);
    lab.sync(1);
    read(&mut lab, 3, 3);
    // The disks of both followers hang.
    while lab.deliver(|_| true) {}
    let consistency = Consistency::StaleBounded(Duration::from_secs(60));
    lab.input(3, Input::Read { request: RequestId(4), consistency });
    assert_eq!([3, 4].map(|request| read_result(&mut lab, 3, request)), [None, Some(Index(0))]);
}

#[test]
fn a_read_does_not_wait_for_an_announced_slot_that_is_never_chosen() {
    let mut lab = Lab::with_leader(3);
    for request in 1..=3 {
        lab.input(2, append(request, None, "only the leader votes"));
        deliver_to(&mut lab, 1);
        lab.sync(1);
    }
    lab.messages.clear();
    read(&mut lab, 3, 4);
    while lab.deliver(|_| true) {}
    assert_eq!(read_result(&mut lab, 3, 4), None);
    // With its process, member 2 loses the appends that it would retry.
    lab.crash(2);
    lab.restart(2);
    lab.messages.retain(|incoming| !matches!(incoming.message, Message::Accept(_)));
    lab.crash(1);
    lab.run_for(Duration::from_secs(6));
    assert_eq!(read_result(&mut lab, 3, 4), Some(Index(0)));
}

#[test]
fn a_vote_of_an_earlier_ballot_is_not_paired() {
    let mut lab = Lab::with_leader(3);
    let first = lab.status(1).chosen_through.next();
    for request in [1, 2] {
        lab.input(1, append(request, None, "never chosen"));
        lab.sync(1);
    }
    assert!(lab.deliver(|incoming| {
        incoming.to == m(2) && matches!(&incoming.message, Message::Accept(accept) if accept.slot > first)
    }));
    lab.sync(2);
    // A leader that has seen neither proposal puts its LeaderStart into the first slot, and an entry into the second.
    let ballot = ballot(9, 3);
    let SlotRecord { slot, value, checksum, .. } =
        accepted(first.0, ballot, &Value::LeaderStart { ballot, key: TERM_KEY });
    inject(&mut lab, 3, 2, Accept { ballot, slot, value, checksum, chosen_through: first, has_quorum: true });
    lab.sync(2);
    inject(&mut lab, 3, 2, Watermark { ballot, chosen_through: first, voted_through: Some(first.next()) });
    assert_eq!(lab.status(2).chosen_through, first);
}

#[test]
fn an_announcement_is_dropped_once_its_leader_has_restarted() {
    let mut lab = Lab::with_leader(3);
    let before_the_vote = lab.member(1).disk.clone();
    propose_for_follower(&mut lab);
    lab.sync(1);
    let position = lab.messages.iter().position(is_announcement).unwrap();
    let late = lab.messages.remove(position).unwrap();
    deliver_to(&mut lab, 2);
    lab.sync(2);
    lab.messages.clear();
    lab.crash(1);
    lab.member(1).disk = before_the_vote;
    lab.restart(1);
    deliver_to(&mut lab, 2);
    lab.input(2, Input::Message(late));
    assert_eq!(payload_texts(&mut lab, 2), [""; 0], "the leader's disk no longer has the vote");
}

#[test]
fn a_leader_that_loses_an_announced_vote_is_quarantined() {
    let mut lab = Lab::with_leader(3);
    lab.run_heartbeat_intervals(10);
    let before_the_vote = lab.member(1).disk.clone();
    propose_for_follower(&mut lab);
    lab.sync(1);
    deliver_to(&mut lab, 2);
    lab.sync(2);
    lab.messages.clear();
    lab.crash(1);
    lab.member(1).disk = before_the_vote;
    lab.restart(1);
    lab.settle();
    assert!(matches!(lab.status(1).state, MemberState::Quarantined(_)));
}

#[test]
fn a_restarted_leader_that_rejects_a_read_is_not_quarantined() {
    let mut lab = Lab::with_leader(3);
    read(&mut lab, 2, 1);
    lab.crash(1);
    lab.restart(1);
    // The rejection overtakes the handshake.
    assert!(lab.deliver(|incoming| matches!(incoming.message, Message::ReadPointRequest(_))));
    assert!(lab.deliver(|incoming| matches!(incoming.message, Message::ReadPoint(_))));
    lab.settle();
    assert_eq!(lab.status(1).state, MemberState::Active);
}
