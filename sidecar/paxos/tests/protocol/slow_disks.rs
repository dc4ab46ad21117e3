//! A follower with a disk slower than the log keeps a bounded part of it in memory (docs: reference/reliability.md,
//! "Bounds"). A leader with such a disk transfers leadership (docs: design/protocol.md, "Leadership transfer").

use crate::common::lab::{CLUSTER, Lab, TERM_KEY, ballot, inject, m};
use bytes::Bytes;
use std::time::Duration;
use synod_log::value::{Append, Operation, Value};
use synod_paxos::messages::{Accept, Incoming, Message};
use synod_paxos::status::Role;
use synod_paxos::{Input, Slot, bounds, slot_record};

const LARGE: usize = 1_000_000;

/// The disk of member 3 hangs while the others append 100 MB. The leader sends no more than may be in flight,
/// the others continue, and member 3 has everything once its disk works again.
#[test]
fn backlog_of_a_stalled_disk_is_bounded() {
    let mut lab = Lab::new(3, |_, _| {});
    lab.chunk_records = 1;
    lab.elect(1);
    let mut most = 0;
    for request in 1..=100 {
        let append = Append::plain(vec![Bytes::from(vec![7; LARGE])]);
        lab.submit(1, request, Operation::Append(append));
        loop {
            [1, 2].into_iter().for_each(|n| lab.sync(n));
            if !lab.deliver(|_| true) && [1, 2].into_iter().all(|n| lab.member(n).writes.is_empty()) {
                break;
            }
        }
        lab.log.clear();
        most = most.max(lab.status(3).unwritten_bytes);
    }
    assert_eq!(lab.status(1).last_index.0, 100, "a quorum continues without it");
    assert!(most > bounds::PIPELINE_BYTES / 2, "{most}");
    assert!(most <= bounds::PIPELINE_BYTES, "{most} bytes wait for the disk");
    for _ in 0..1_000 {
        lab.settle();
        lab.log.clear();
        if lab.status(3).applied == lab.status(1).applied {
            break;
        }
        lab.advance(std::time::Duration::from_millis(100));
    }
    assert_eq!(lab.status(3).last_index.0, 100);
    assert_eq!(lab.status(3).chain, lab.status(1).chain);
}

/// A follower whose disk hangs still responds to heartbeats. Only its own status shows the problem.
#[test]
fn a_disk_that_hangs_is_reported() {
    let mut lab = Lab::with_leader(3);
    let append = Append::plain(vec![Bytes::from("one")]);
    lab.submit(1, 1, Operation::Append(append));
    for tenths in 0..60 {
        while {
            [1, 2].into_iter().for_each(|n| lab.sync(n));
            lab.deliver(|_| true)
        } {}
        assert_eq!([1, 2, 3].map(|n| lab.status(n).disk_hangs), [false, false, tenths >= 50], "{tenths}");
        lab.advance(Duration::from_millis(100));
    }
    lab.settle();
    assert!(!lab.status(3).disk_hangs);
}

/// Only the response to a heartbeat has a peer's write time. A new leader took the peers' disks to be fast until then, and so
/// stepped down after each election if all disks were slow.
#[test]
fn new_leader_does_not_compare_its_disk_with_unknown_ones() {
    let mut lab = Lab::new(3, |_, _| {});
    lab.campaign(1);
    let is_accept = |incoming: &Incoming| matches!(incoming.message, Message::Accept(_));
    while !lab.messages.iter().any(is_accept) {
        [1, 2, 3].into_iter().for_each(|n| lab.sync(n));
        assert!(lab.deliver(|_| true), "the election is stuck");
    }
    while lab.deliver(is_accept) {}
    lab.advance(Duration::from_millis(600));
    [2, 3].into_iter().for_each(|n| lab.sync(n));
    while lab.deliver(|incoming| matches!(incoming.message, Message::Accepted(_))) {}
    assert_eq!(lab.status(1).role, Role::Leader);
    // The leader's own write has now taken longer than an election timeout.
    lab.advance(Duration::from_millis(600));
    assert_eq!(lab.status(1).role, Role::Leader, "it has stepped down");
}

/// If a leader does not limit what it sends, the follower drops everything above its own
/// limit.
#[test]
fn accepts_beyond_the_backlog_limit_are_dropped() {
    let mut lab = Lab::new(3, |_, _| {});
    let leader = ballot(1, 1);
    let mut accept = |slot: u64, value: &Value| {
        let value = value.encode();
        let checksum = slot_record::checksum(CLUSTER, Slot(slot), leader, &value);
        let (slot, chosen_through) = (Slot(slot), Slot(slot - 1));
        let accept = Accept { ballot: leader, slot, value, checksum, chosen_through, has_quorum: true };
        inject(&mut lab, 1, 3, accept);
        lab.log.clear();
        lab.status(3).unwritten_bytes
    };
    accept(1, &Value::LeaderStart { ballot: leader, key: TERM_KEY });
    let large = {
        let Value::Batch { ballot, advance, time, mut commands } = super::batch("x", 1, 1) else {
            unreachable!("it is one")
        };
        commands[0].operation = Operation::Append(Append::plain(vec![Bytes::from(vec![7; LARGE])]));
        Value::Batch { ballot, advance, time, commands }
    };
    let most = (2..=100).map(|slot| accept(slot, &large)).max().unwrap();
    assert!(most > bounds::ACCEPT_BACKLOG_BYTES / 2, "{most}");
    assert!(most <= bounds::ACCEPT_BACKLOG_BYTES, "{most} bytes wait for the disk");
}

/// Appends through `leader` every 50 ms for `span`, on disks of which those in `slow` finish a write every
/// 200 ms and the others at once. Returns the leader in the end.
fn append_for_duration(lab: &mut Lab, leader: u64, span: Duration, slow: &[u64]) -> u64 {
    append_dropping_transfers(lab, leader, span, slow, None)
}

/// The same; no `LeaderTransfer` reaches the member `deaf`.
fn append_dropping_transfers(
    lab: &mut Lab,
    leader: u64,
    span: Duration,
    slow: &[u64],
    deaf: Option<u64>,
) -> u64 {
    let arrives = |messages: &Incoming| {
        deaf != Some(messages.to.0) || !matches!(messages.message, Message::LeaderTransfer { .. })
    };
    let (end, step) = (lab.now.after(span), Duration::from_millis(50));
    let members = lab.running();
    let mut leader = leader;
    for turn in 1.. {
        if lab.now >= end {
            break;
        }
        lab.input(leader, super::append(turn, None, "x"));
        if turn % 4 == 0 {
            slow.iter().for_each(|n| lab.sync(*n));
        }
        loop {
            members.iter().filter(|n| !slow.contains(n)).for_each(|n| lab.sync(*n));
            if !lab.deliver(arrives) {
                break;
            }
        }
        lab.log.clear();
        lab.advance(step);
        leader = members.iter().copied().find(|n| lab.status(*n).role == Role::Leader).unwrap_or(leader);
    }
    leader
}

/// Each batch waits for the leader's own disk. The successor has one of the faster disks, and keeps the
/// leadership.
#[test]
fn leader_with_a_slow_disk_transfers_leadership() {
    for (members, slow) in [(3, &[1][..]), (5, &[1, 2]), (5, &[1, 5])] {
        let mut lab = Lab::with_leader(members);
        let leader = append_for_duration(&mut lab, 1, Duration::from_secs(25), slow);
        assert!(!slow.contains(&leader), "{leader} leads {members} members, of which {slow:?} are slow");
        assert_eq!(append_for_duration(&mut lab, leader, Duration::from_secs(60), slow), leader);
    }
}

/// A slow leader skips successors that cannot lead: one whose disk is full would reject appends, and one
/// that is about to stop does not take over.
#[test]
fn the_successor_is_a_member_that_can_lead() {
    for full in [2, 3] {
        let mut lab = Lab::with_leader(3);
        lab.input(1, Input::FullDisks([m(full)].into()));
        assert_eq!(append_for_duration(&mut lab, 1, Duration::from_secs(25), &[1]), 5 - full);
    }
    for deaf in [2, 3] {
        let mut lab = Lab::with_leader(3);
        assert_eq!(
            append_dropping_transfers(&mut lab, 1, Duration::from_secs(45), &[1], Some(deaf)),
            5 - deaf
        );
    }
}

/// No other leader would be faster where a quorum needs a slow disk, and none where no command waits.
#[test]
fn leader_stays_if_its_slow_disk_delays_no_append() {
    for (members, slow) in [(3, &[1, 2, 3][..]), (3, &[1, 2]), (3, &[2, 3]), (5, &[1, 2, 3]), (2, &[1])] {
        let mut lab = Lab::with_leader(members);
        assert_eq!(
            append_for_duration(&mut lab, 1, Duration::from_secs(60), slow),
            1,
            "{members} members, {slow:?}"
        );
    }
    let mut lab = Lab::with_leader(3);
    for request in 1..=60 {
        lab.input(1, super::append(request, None, "x"));
        [2, 3, 1].into_iter().for_each(|n| {
            while lab.deliver(|_| true) {}
            lab.sync(n);
        });
        lab.settle();
        lab.run_heartbeat_intervals(10);
    }
    assert_eq!(lab.status(1).role, Role::Leader);
}
