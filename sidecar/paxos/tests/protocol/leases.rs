//! docs: design/protocol.md, "Leases and reads".

use super::append;
use crate::common::lab::{Lab, ballot, m};
use std::time::Duration;
use synod_paxos::messages::{HeartbeatReply, Prepare};
use synod_paxos::status::Role;
use synod_paxos::{Consistency, Index, Input, Message, Output, RequestId, Slot};

const SECOND: Duration = Duration::from_secs(1);
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);

/// Returns three members with leases enabled, of which the first leads and has its lease.
fn lab_with_lease() -> Lab {
    let mut lab = Lab::with_settings(3, |settings| settings.leases = true);
    // After the first heartbeats the followers write the length of the lease to disk; then they grant it.
    for _ in 0..3 {
        lab.run_leader_heartbeat();
    }
    assert!(lab.status(1).lease, "a quorum has granted");
    lab
}

/// Sends a Prepare of member `from` to member 2, without a pre-vote before it.
fn send_prepare(lab: &mut Lab, from: u64, round: u64) {
    let next = lab.status(2).chosen_through.next();
    let message =
        Message::Prepare(Prepare { ballot: ballot(round, from), from: next, leader_transfer: None });

    crate::common::lab::inject(lab, from, 2, message);
}

fn read_responses(lab: &mut Lab, n: u64) -> Vec<(u64, Index)> {
    let outputs = lab.member(n).outputs.iter();
    outputs
        .filter_map(|output| match output {
            Output::ReadReady { request, outcome: Ok(index) } => Some((request.0, *index)),
            _ => None,
        })
        .collect()
}

fn read(lab: &mut Lab, n: u64, request: u64) {
    lab.input(n, Input::Read { request: RequestId(request), consistency: Consistency::Linearizable });
}

/// "while it lives, another's Prepare answers `Busy`", and not a moment longer.
#[test]
fn no_promise_to_another_candidate_during_a_lease() {
    let mut lab = lab_with_lease();
    let promised = lab.status(2).promised;
    send_prepare(&mut lab, 3, 9);
    assert_eq!(lab.count_messages(|m| matches!(m, Message::Busy(_))), 1);
    assert_eq!(lab.status(2).promised, promised);
    lab.now = lab.now.after(SECOND);
    send_prepare(&mut lab, 3, 9);
    assert_eq!(lab.status(2).promised, ballot(9, 3));
}

/// "The leader counts T from when it *sent* the heartbeat, shortened by the drift bound".
#[test]
fn lease_starts_at_send_time_and_allows_for_drift() {
    let mut lab = lab_with_lease();
    lab.now = lab.now.after(HEARTBEAT_INTERVAL);
    let sent = lab.now;
    lab.input(1, Input::Timeout);
    // The responses take 900 ms.
    for n in [2, 3] {
        while lab.deliver(|i| i.to == m(n)) {}
        lab.sync(n);
    }
    lab.now = sent.after(Duration::from_millis(900));
    lab.settle();
    assert!(lab.status(1).lease);
    lab.now = sent.after(Duration::from_millis(949));
    assert!(lab.status(1).lease);
    lab.now = sent.after(Duration::from_millis(951));
    assert!(!lab.status(1).lease, "the clocks may drift by 5%");
}

/// "the longest T ever granted is durable and is the wait after a restart".
#[test]
fn restarted_member_waits_for_its_longest_grant() {
    let mut lab = lab_with_lease();
    assert_eq!(lab.member(2).disk.lease, SECOND);
    lab.crash(2);
    lab.restart(2);
    lab.settle();
    let since = lab.now;
    let mut waited = Duration::ZERO;
    while lab.status(2).promised < ballot(9, 3) {
        send_prepare(&mut lab, 3, 9);
        waited = lab.now.since(since);
        lab.now = lab.now.after(Duration::from_millis(10));
    }
    assert_eq!(waited, SECOND);
}

/// A lease is not granted before its length is on disk.
#[test]
fn lease_length_is_durable_before_the_grant() {
    let mut lab = Lab::with_settings(3, |settings| settings.leases = true);
    let granted = |lab: &Lab| {
        lab.count_messages(|m| matches!(m, Message::HeartbeatReply(HeartbeatReply { granted: true, .. })))
    };
    for n in [2, 3] {
        lab.member(n).disk.lease = Duration::ZERO;
    }
    lab.crash(2);
    lab.restart(2);
    lab.settle();
    lab.now = lab.now.after(HEARTBEAT_INTERVAL);
    lab.input(1, Input::Timeout);
    while lab.deliver(|i| i.to == m(2)) {}
    assert_eq!(granted(&lab), 0, "the length is on its way to the disk");
    lab.sync(2);
    lab.now = lab.now.after(HEARTBEAT_INTERVAL);
    lab.input(1, Input::Timeout);
    while lab.deliver(|i| i.to == m(2)) {}
    assert_eq!(granted(&lab), 1);
}

/// "`linearizable`: with a lease, local at the leader"; a follower asks the leader, one message each way.
#[test]
fn a_leader_with_a_lease_reads_without_a_round() {
    let mut lab = lab_with_lease();
    lab.input(1, append(1, None, "x"));
    lab.settle();
    read(&mut lab, 1, 7);
    assert_eq!(read_responses(&mut lab, 1), [(7, Index(1))]);
    assert!(lab.messages.is_empty(), "no message was sent: {:?}", lab.messages);
    read(&mut lab, 2, 8);
    assert!(lab.deliver(|i| matches!(i.message, Message::ReadPointRequest(_))));
    assert_eq!(lab.count_messages(|m| matches!(m, Message::Heartbeat(_))), 0);
    lab.settle();
    assert_eq!(lab.status(1).reads_under_lease, 2);
}

/// "The lease is checked after the request arrived": an expired lease is not used.
#[test]
fn a_leader_without_a_lease_asks_a_quorum() {
    let mut lab = lab_with_lease();
    lab.now = lab.now.after(SECOND);
    read(&mut lab, 1, 7);
    assert_eq!(read_responses(&mut lab, 1), []);
    assert_eq!(lab.count_messages(|m| matches!(m, Message::Heartbeat(_))), 2);
    lab.settle();
    assert_eq!(read_responses(&mut lab, 1), [(7, Index(0))]);
}

/// "No grant without durable progress."
#[test]
fn a_member_whose_disk_hangs_grants_nothing() {
    let mut lab = lab_with_lease();
    lab.input(1, append(1, None, "x"));
    while lab.deliver(|i| i.to == m(2)) {}
    assert!(!lab.member(2).writes.is_empty());
    // Its disk completes no write for half an election timeout, while it responds to heartbeats.
    let mut granted = true;
    for _ in 0..8 {
        lab.now = lab.now.after(HEARTBEAT_INTERVAL);
        lab.input(1, Input::Timeout);
        while lab.deliver(|i| i.to == m(2)) {}
        granted = lab
            .count_messages(|m| matches!(m, Message::HeartbeatReply(HeartbeatReply { granted: true, .. })))
            > 0;
        lab.messages.retain(|i| i.from != m(2));
        lab.sync(1);
        lab.sync(3);
        while lab.deliver(|i| i.to != m(2)) {}
    }
    assert!(!granted);
}

/// "Hand-over: stop proposing, give up leases for the rest of this ballot"; the target's Prepare overrides the
/// grants of that ballot, and of no other.
#[test]
fn a_leader_transfer_ends_the_lease_before_the_successor_is_asked() {
    let mut lab = lab_with_lease();
    lab.admin(
        1,
        synod_paxos::AdminCommand::TransferLeader { cluster: crate::common::lab::CLUSTER, to: Some(m(2)) },
    );
    assert!(!lab.status(1).lease);
    assert_eq!(lab.status(1).role, Role::Leader);
    lab.settle();
    assert_eq!(lab.status(2).role, Role::Leader, "at once, although the grants are valid");
    assert_eq!(lab.status(1).role, Role::Follower);
}

/// "An acknowledged append is seen by every linearizable read that begins after it": an old leader that is
/// cut off loses its lease before any other candidate can get a promise.
#[test]
fn an_isolated_leader_stops_reading_before_another_leads() {
    let mut lab = lab_with_lease();
    for n in [2, 3] {
        lab.input(n, Input::PeerDisconnected(m(1)));
    }
    let mut overlapped = false;
    for _ in 0..400 {
        lab.now = lab.now.after(Duration::from_millis(10));
        for n in [1, 2, 3] {
            let now = lab.now;
            if lab.member(n).node.next_deadline().is_some_and(|due| due <= now) {
                lab.input(n, Input::Timeout);
            }
        }
        lab.settle_without(1);
        let led = [2, 3].into_iter().any(|n| lab.status(n).promised > ballot(1, 1));
        overlapped |= led && lab.status(1).lease;
    }
    assert!([2, 3].into_iter().any(|n| lab.status(n).role == Role::Leader));
    assert!(!overlapped);
}

/// "`stale-bounded(d)`": served from a read point that is at most d old by this member's own clock; otherwise
/// the leader is asked (docs: design/protocol.md, "Bounded staleness").
#[test]
fn bounded_stale_read_uses_only_a_recent_read_point() {
    let mut lab = lab_with_lease();
    lab.input(1, append(1, None, "x"));
    lab.settle();
    let bounded = |lab: &mut Lab, request: u64, millis: u64| {
        let consistency = Consistency::StaleBounded(Duration::from_millis(millis));
        lab.input(2, Input::Read { request: RequestId(request), consistency });
    };
    bounded(&mut lab, 1, 500);
    assert_eq!(read_responses(&mut lab, 2), [], "no point is known yet");
    lab.settle();
    for _ in 0..2 {
        lab.run_leader_heartbeat();
    }
    bounded(&mut lab, 2, 250);
    assert_eq!(read_responses(&mut lab, 2).last(), Some(&(2, Index(1))));
    assert!(lab.messages.is_empty());
    bounded(&mut lab, 3, 150);
    assert_eq!(lab.count_messages(|m| matches!(m, Message::ReadPointRequest(_))), 1);
    lab.settle();
    assert_eq!(read_responses(&mut lab, 2).len(), 3);
}

/// "read before LeaderStart": a leader whose first entry is not applied has no lease, whatever was granted.
#[test]
fn no_lease_before_leader_start_is_applied() {
    let mut lab = lab_with_lease();
    assert!(lab.status(1).fencing_epoch > Slot(0));
    lab.crash(1);
    lab.now = lab.now.after(SECOND * 2);
    lab.campaign(2);
    let mut early = false;
    loop {
        for n in [2, 3] {
            lab.sync(n);
        }
        early |= lab.status(2).role == Role::Candidate && lab.status(2).lease;
        let waiting = [2, 3].iter().any(|n| !lab.member(*n).writes.is_empty());
        if !lab.deliver(|i| i.to != m(1)) && !waiting {
            break;
        }
    }
    assert_eq!(lab.status(2).role, Role::Leader);
    assert!(!early);
}
