//! docs: protocol.md, "An undecided WAL record".

use super::{append, payload_texts};
use crate::common::lab::{Lab, m};
use std::time::Duration;
use synod_paxos::status::{MemberState, Role};
use synod_paxos::{DurableState, Message};

const LONG: Duration = Duration::from_secs(10);

/// Ends member `n`, whose disk is then as `earlier`, with the rest of its WAL unreadable.
fn lose_wal_tail(lab: &mut Lab, n: u64, earlier: DurableState) {
    lab.crash(n);
    let written = lab.member(n).disk.written;
    lab.member(n).disk = DurableState { undecided: true, written, ..earlier };
}

/// Members 1 and 2 acknowledge an append while 3 is down. Then both end, and 2 forgets its vote.
fn with_forgotten_vote() -> Lab {
    let mut lab = Lab::with_leader(3);
    lab.run_heartbeat_intervals(10);
    lab.crash(3);
    let earlier = lab.member(2).disk.clone();
    lab.input(1, append(1, None, "acknowledged"));
    lab.settle();
    assert_eq!(payload_texts(&mut lab, 1), ["acknowledged"]);
    lab.crash(1);
    lose_wal_tail(&mut lab, 2, earlier);
    lab
}

fn has_leader(lab: &mut Lab) -> bool {
    lab.running().into_iter().any(|n| lab.status(n).role == Role::Leader)
}

#[test]
fn the_log_waits_for_the_voter_that_may_hold_a_forgotten_vote() {
    let mut lab = with_forgotten_vote();
    [2, 3].into_iter().for_each(|n| lab.restart(n));
    lab.run_for(LONG);
    // Another restart must not end the wait.
    lab.crash(2);
    lab.restart(2);
    lab.run_for(LONG);
    assert!(!has_leader(&mut lab));
    assert_eq!(lab.status(2).undecided, Some(vec![(m(1), "log-1".to_owned())]));
    lab.restart(1);
    lab.run_for(LONG);
    for n in 1..=3 {
        assert_eq!(payload_texts(&mut lab, n), ["acknowledged"], "member {n}");
    }
    assert_eq!((lab.status(2).undecided, lab.member(2).disk.undecided), (None, false));
}

#[test]
fn a_voter_that_only_answers_the_handshake_does_not_settle_the_vote() {
    let mut lab = with_forgotten_vote();
    (1..=3).for_each(|n| lab.restart(n));
    lab.settle();
    assert_eq!(lab.status(2).state, MemberState::Active);
    lab.crash(1);
    lab.run_for(LONG);
    assert!(!has_leader(&mut lab));
    lab.restart(1);
    lab.run_for(LONG);
    assert_eq!(payload_texts(&mut lab, 3), ["acknowledged"]);
}

#[test]
fn a_forgotten_promise_is_adopted_before_any_vote() {
    let mut lab = Lab::with_leader(3);
    lab.run_heartbeat_intervals(10);
    let earlier = lab.member(2).disk.clone();
    lab.campaign(3);
    lab.settle_without(1);
    let promised = lab.status(3).promised;
    assert_eq!((promised.member, lab.status(2).promised), (m(3), promised));
    lose_wal_tail(&mut lab, 2, earlier);
    lab.restart(2);
    while lab.deliver(|messages| matches!(messages.message, Message::Hello(_) | Message::Welcome(_))) {}
    for _ in 0..10 {
        let status = lab.status(2);
        assert!(status.state != MemberState::Active || status.promised >= promised, "{status:?}");
        lab.run_for(Duration::from_millis(100));
    }
    assert_eq!(lab.status(2).state, MemberState::Active);
}

/// A power cut may leave every member undecided, with a value that only one of them has.
#[test]
fn members_that_are_all_undecided_recover_once_all_are_back() {
    for members in [1, 2, 3, 5] {
        let mut lab = Lab::with_leader(members);
        lab.run_heartbeat_intervals(10);
        lab.input(1, append(1, None, "unacknowledged"));
        lab.sync(1);
        lab.messages.clear();
        for n in 1..=members {
            let disk = lab.member(n).disk.clone();
            lose_wal_tail(&mut lab, n, disk);
        }
        (1..=members).for_each(|n| lab.restart(n));
        lab.run_for(LONG);
        assert!(has_leader(&mut lab), "{members} members");
        for n in 1..=members {
            assert_eq!(payload_texts(&mut lab, n), ["unacknowledged"]);
            assert!(!lab.member(n).disk.undecided, "member {n} of {members}");
        }
    }
}

#[test]
fn a_follower_heals_under_its_leader_without_an_election() {
    let mut lab = Lab::with_leader(3);
    lab.run_heartbeat_intervals(10);
    let (earlier, leader) = (lab.member(2).disk.clone(), lab.status(1).leader);
    lab.input(1, append(1, None, "acknowledged"));
    lab.settle();
    lose_wal_tail(&mut lab, 2, earlier);
    lab.restart(2);
    lab.run_for(LONG);
    assert_eq!((lab.status(2).leader, lab.status(2).undecided), (leader, None));
    assert_eq!(payload_texts(&mut lab, 2), ["acknowledged"]);
}
