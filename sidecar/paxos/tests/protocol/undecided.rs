//! docs: design/recovery.md, "An undecided WAL record".

use super::{append, payload_texts};
use crate::common::lab::{CLUSTER, Lab, ballot, inject, m};
use std::time::Duration;
use synod_log::membership::Change;
use synod_paxos::messages::{Promise, ViewId};
use synod_paxos::status::{MemberState, Role};
use synod_paxos::storage::counter_after_lost_tail;
use synod_paxos::{AdminCommand, DurableState, Incoming, Input, Message, Slot};

const LONG: Duration = Duration::from_secs(10);

/// Ends member `n`, whose disk is then as `earlier` but for its promise, with the rest of its WAL unreadable.
fn lose_wal_tail(lab: &mut Lab, n: u64, earlier: DurableState) {
    lab.crash(n);
    let (written, promised) =
        (counter_after_lost_tail(lab.member(n).disk.written), lab.member(n).disk.promised);
    lab.member(n).disk = DurableState { undecided: true, written, promised, ..earlier };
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

/// The storage keeps the first commit of a generation twice.
#[test]
fn a_promise_begins_a_generation_and_a_vote_does_not() {
    let mut lab = Lab::with_leader(3);
    let ceilings = |lab: &mut Lab| [1, 2, 3].map(|n| lab.member(n).disk.written.ceiling());
    let before = ceilings(&mut lab);
    lab.input(1, append(1, None, "x"));
    lab.run_heartbeat_intervals(10);
    assert_eq!(ceilings(&mut lab), before);
    // Member 1 gets no Prepare, so an Accept raises its promise.
    lab.campaign(3);
    settle_only(&mut lab, &[1, 2, 3], |one| one.to != m(1) || !matches!(one.message, Message::Prepare(_)));
    assert_eq!(lab.status(1).promised.member, m(3));
    assert!(ceilings(&mut lab).iter().zip(&before).all(|(after, before)| after > before));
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

/// Like [`Lab::settle`], but only the writes of `members` become durable, and only messages that `passes` selects arrive.
fn settle_only(lab: &mut Lab, members: &[u64], passes: impl Fn(&Incoming) -> bool) {
    loop {
        members.iter().for_each(|n| lab.sync(*n));
        lab.messages.retain(&passes);
        if !lab.deliver(|_| true) && members.iter().all(|n| lab.member(*n).writes.is_empty()) {
            break;
        }
    }
}

fn change(lab: &mut Lab, expected_version: u64, change: Change) {
    let operation = [u8::try_from(expected_version).unwrap(); 16];
    lab.admin(1, AdminCommand::Change { cluster: CLUSTER, expected_version, operation, change });
}

/// Member 3 is a voter, but the disks of the former voters 1 and 2 do not know that its promotion is chosen. Member 1 is down.
fn with_unknown_voter() -> Lab {
    let mut lab = Lab::new(2, |_, disk| disk.genesis.iter_mut().for_each(|genesis| genesis.alpha = 2));
    lab.elect(1);
    let digest = lab.member(1).disk.genesis.as_ref().unwrap().digest();
    lab.start(DurableState::empty(m(3)));
    lab.admin(3, AdminCommand::Join { cluster: CLUSTER, digest });
    lab.connect(3);
    change(&mut lab, 1, Change::AddLearner { member: m(3), name: "log-3".to_owned() });
    lab.run_heartbeat_intervals(30);
    // The promotion and an append fill the alpha-window.
    change(&mut lab, 2, Change::Promote { member: m(3) });
    lab.sync(1);
    lab.input(1, append(1, None, "first"));
    lab.sync(1);
    while lab.deliver(|incoming| incoming.from == m(1)) {}
    settle_only(&mut lab, &[2, 3], |incoming| incoming.to != m(2));
    lab.advance(Duration::from_millis(100));
    settle_only(&mut lab, &[3], |incoming| incoming.to == m(3));
    assert_eq!((payload_texts(&mut lab, 3), payload_texts(&mut lab, 2)), (vec!["first".to_owned()], vec![]));
    lab.crash(1);
    lab
}

#[test]
fn the_log_waits_for_a_voter_whose_promotion_is_learnt_late() {
    let mut lab = with_unknown_voter();
    let is_no_catch_up = |incoming: &Incoming| !matches!(incoming.message, Message::Learned(_));
    let earlier = lab.member(2).disk.clone();
    lab.campaign(3);
    settle_only(&mut lab, &[2, 3], is_no_catch_up);
    lab.input(3, append(2, None, "acknowledged"));
    settle_only(&mut lab, &[2, 3], is_no_catch_up);
    assert_eq!(payload_texts(&mut lab, 3), ["first", "acknowledged"]);
    lab.crash(3);
    lose_wal_tail(&mut lab, 2, earlier);
    [1, 2].into_iter().for_each(|n| lab.restart(n));
    lab.run_for(LONG);
    assert!(!has_leader(&mut lab));
    assert_eq!(lab.status(2).undecided, Some(vec![(m(3), "log-3".to_owned())]));
    lab.restart(3);
    lab.run_for(LONG);
    for n in [1, 2] {
        assert_eq!(payload_texts(&mut lab, n), ["first", "acknowledged"], "member {n}");
    }
    assert_eq!(lab.status(2).undecided, None);
}

#[test]
fn a_follower_heals_and_votes_while_another_voter_is_away() {
    let mut lab = Lab::with_leader(5);
    lab.run_heartbeat_intervals(10);
    lab.crash(5);
    let earlier = lab.member(2).disk.clone();
    lab.input(1, append(1, None, "first"));
    lab.settle();
    lose_wal_tail(&mut lab, 2, earlier);
    lab.restart(2);
    lab.run_for(LONG);
    assert_eq!(lab.status(2).undecided, None);
    lab.crash(1);
    lab.run_for(LONG);
    assert!(has_leader(&mut lab));
    assert_eq!(payload_texts(&mut lab, 2), ["first"]);
}

#[test]
fn a_heartbeat_from_before_the_lost_vote_does_not_clear_the_flag() {
    let mut lab = Lab::with_leader(3);
    lab.run_heartbeat_intervals(10);
    lab.advance(Duration::from_millis(100));
    let heartbeat = hold(&mut lab, 1, 2, |one| matches!(one.message, Message::Heartbeat(_)));
    let earlier = lab.member(2).disk.clone();
    lab.input(1, append(1, None, "acknowledged"));
    lab.settle_without(3);
    lose_wal_tail(&mut lab, 2, earlier);
    lab.restart(2);
    settle_only(&mut lab, &[2], is_handshake);
    lab.input(2, Input::Message(heartbeat));
    lab.sync(2);
    assert_eq!((lab.status(2).state, lab.member(2).disk.undecided), (MemberState::Active, true));
}

fn is_handshake(incoming: &Incoming) -> bool {
    matches!(incoming.message, Message::Hello(_) | Message::Welcome(_))
}

/// Takes the oldest message from member `from` to member `to` that `which` selects out of the network.
fn hold(lab: &mut Lab, from: u64, to: u64, which: impl Fn(&Incoming) -> bool) -> Incoming {
    let at = lab.messages.iter().position(|one| one.from == m(from) && one.to == m(to) && which(one));
    lab.messages.remove(at.unwrap()).unwrap()
}

/// The leader counts a vote that member 2 has forgotten, and one that member 3 gives after its response. Then the leader
/// loses its own unsynced record, so that no response shows the slot.
#[test]
fn a_vote_that_follows_its_voters_response_is_not_missed() {
    for does_leader_respond in [false, true] {
        let mut lab = Lab::with_leader(3);
        lab.run_heartbeat_intervals(10);
        let earlier = lab.member(2).disk.clone();
        lab.input(1, append(1, None, "acknowledged"));
        let accept = hold(&mut lab, 1, 3, |_| true);
        settle_only(&mut lab, &[2], |_| true);
        lose_wal_tail(&mut lab, 2, earlier);
        lab.restart(2);
        assert!(lab.deliver(|incoming| incoming.to == m(3) && is_handshake(incoming)));
        let welcome = hold(&mut lab, 3, 2, is_handshake);
        settle_only(&mut lab, &[], |incoming| does_leader_respond && is_handshake(incoming));
        lab.messages.push_back(accept);
        settle_only(&mut lab, &[3], |incoming| incoming.to != m(2));
        assert_eq!(payload_texts(&mut lab, 1), ["acknowledged"]);
        [1, 3].into_iter().for_each(|n| lab.crash(n));
        lab.restart(1);
        lab.settle();
        lab.messages.push_back(welcome);
        lab.run_for(LONG);
        assert!(!has_leader(&mut lab), "does the leader respond: {does_leader_respond}");
        lab.restart(3);
        lab.run_for(LONG);
        for n in 1..=3 {
            assert_eq!(payload_texts(&mut lab, n), ["acknowledged"], "member {n}");
        }
        assert_eq!(lab.status(2).undecided, None);
    }
}

/// A candidate whose rollback went undetected may use a ballot again, and get the response to its earlier Prepare.
#[test]
fn a_promise_that_omits_slots_which_the_candidate_lacks_does_not_count() {
    let mut lab = Lab::new(3, |_, _| {});
    lab.campaign(1);
    settle_only(&mut lab, &[1], |incoming| !matches!(incoming.message, Message::Prepare(_)));
    for first in [2, 1] {
        let promise = Promise {
            ballot: ballot(1, 1),
            from: Slot(first),
            view: ViewId(first),
            chunk: 0,
            last: true,
            trim_through: Slot(0),
            chosen_through: Slot(0),
            records: Vec::new(),
            undecided: false,
        };
        inject(&mut lab, 2, 1, promise);
        assert_eq!(lab.count_messages(|message| matches!(message, Message::Accept(_))) > 0, first == 1);
    }
}
