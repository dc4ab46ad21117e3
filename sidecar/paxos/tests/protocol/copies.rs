//! Copies of a member's volume (docs: design/recovery.md, "Identity and amnesia").

use super::{append, payload_texts};
use crate::common::lab::{CLUSTER, Lab, TERM_KEY, m};
use std::time::Duration;
use synod_log::membership::Change;
use synod_paxos::status::{MemberState, Role};
use synod_paxos::storage::counter_after_lost_tail;
use synod_paxos::{AdminCommand, DurableState, Input, Node, Output, Rejection};

fn is_quarantined(lab: &mut Lab, n: u64) -> bool {
    matches!(lab.status(n).state, MemberState::Quarantined(_))
}

#[test]
fn a_copy_that_starts_beside_the_original_changes_nothing() {
    let mut lab = Lab::with_leader(3);
    lab.run_heartbeat_intervals(10);
    let before = [1, 3].map(|n| lab.member(n).disk.clone());
    let mut disk = lab.member(2).disk.clone();
    disk.boot();
    let mut copy = Node::new(disk, lab.now, 99, TERM_KEY).unwrap();
    [1, 3].into_iter().for_each(|n| copy.handle(lab.now, Input::PeerConnected(m(n))));
    while let Some(output) = copy.poll_output(lab.now) {
        if let Output::Send(outgoing) = output {
            lab.messages.push_back(outgoing.to_incoming());
        }
    }
    assert_eq!(lab.messages.len(), 2);
    lab.run_for(Duration::from_secs(1));
    assert_eq!([1, 3].map(|n| lab.member(n).disk.clone()), before);
    lab.crash(3);
    lab.input(1, append(1, None, "needs the original"));
    // Its first vote is dropped, until it has proved that it still runs.
    lab.run_for(Duration::from_millis(900));
    assert_eq!(payload_texts(&mut lab, 1), ["needs the original"]);
}

/// A copy that is up to date and starts while the original is cut off is indistinguishable from a restart.
#[test]
fn original_is_quarantined_after_a_copy_supersedes_it() {
    let mut lab = Lab::with_leader(3);
    lab.run_heartbeat_intervals(10);
    let original = lab.members.remove(&m(2)).unwrap();
    lab.start(original.disk.clone());
    lab.restart(2);
    lab.run_for(Duration::from_secs(1));
    lab.members.insert(m(2), original);
    // The leader is gone, so only its own dropped messages can reveal it.
    lab.crash(1);
    lab.run_for(Duration::from_secs(5));
    let MemberState::Quarantined(why) = lab.status(2).state else { panic!("{:?}", lab.status(2).state) };
    assert!(why.contains("duplicate identity"), "{why}");
}

/// The documented window: three heartbeat intervals after a write, every follower has its counter on disk.
#[test]
fn an_old_copy_is_quarantined_by_a_follower_after_three_heartbeats() {
    let mut lab = Lab::with_leader(3);
    lab.run_heartbeat_intervals(10);
    let copy = lab.member(2).disk.clone();
    lab.input(1, append(1, None, "x"));
    lab.settle();
    lab.run_for(Duration::from_millis(300));
    (1..=3).for_each(|n| lab.crash(n));
    lab.member(2).disk = copy;
    [2, 3].into_iter().for_each(|n| lab.restart(n));
    lab.run_for(Duration::from_secs(5));
    assert!(is_quarantined(&mut lab, 2));
}

/// A member can be quarantined before it has the genesis, so `Initialize` is not a mere repetition for it.
#[test]
fn initialize_does_not_end_a_quarantine() {
    let mut lab = Lab::with_leader(3);
    lab.run_heartbeat_intervals(10);
    let genesis = lab.member(2).disk.genesis.clone().unwrap();
    // Its volume is wiped, but it keeps its id.
    lab.start(DurableState::empty(m(2)));
    lab.admin(2, AdminCommand::Join { cluster: CLUSTER, digest: genesis.digest() });
    lab.connect(2);
    lab.settle();
    assert!(is_quarantined(&mut lab, 2) && lab.member(2).disk.genesis.is_none());

    lab.member(2).outputs.clear();
    lab.admin(2, AdminCommand::Initialize(genesis));
    assert!(is_quarantined(&mut lab, 2));
    assert!(matches!(lab.admin_response(2), Err(Rejection::NotActive(MemberState::Quarantined(_)))));
}

#[test]
fn idle_members_stop_writing_each_others_counters() {
    let mut lab = Lab::with_leader(3);
    lab.run_heartbeat_intervals(10);
    lab.log.clear();
    lab.run_for(Duration::from_secs(2));
    assert!(!lab.log.iter().any(|line| line.contains("has it on disk")), "{:#?}", lab.log);
}

/// A log grows from one voter to three, all stop, and member 1 gets back its volume from the time when it was alone.
fn with_copy_of_a_sole_voter() -> Lab {
    let mut lab = Lab::with_leader(1);
    lab.run_heartbeat_intervals(10);
    let copy = lab.member(1).disk.clone();
    let digest = copy.genesis.as_ref().unwrap().digest();
    for n in [2, 3] {
        lab.start(DurableState::empty(m(n)));
        lab.admin(n, AdminCommand::Join { cluster: CLUSTER, digest });
        lab.connect(n);
        for change in
            [Change::AddLearner { member: m(n), name: format!("log-{n}") }, Change::Promote { member: m(n) }]
        {
            let expected_version = lab.member(1).node.system().unwrap().configurations().latest().version;
            let operation = [u8::try_from(expected_version).unwrap(); 16];
            lab.admin(1, AdminCommand::Change { cluster: CLUSTER, expected_version, operation, change });
            lab.run_heartbeat_intervals(30);
        }
        assert_eq!(lab.status(n).role, Role::Follower);
    }
    (1..=3).for_each(|n| lab.crash(n));
    lab.member(1).disk = copy;
    lab
}

#[test]
fn a_copy_of_a_sole_voter_waits_for_its_listed_peers() {
    // A volume that is copied while it is written may also have an unreadable tail, which excuses a lower counter.
    for has_lost_tail in [false, true] {
        let mut lab = with_copy_of_a_sole_voter();
        if has_lost_tail {
            let disk = &mut lab.member(1).disk;
            (disk.undecided, disk.written) = (true, counter_after_lost_tail(disk.written));
        }
        lab.restart(1);
        lab.run_for(Duration::from_millis(1_900));
        assert_eq!(lab.status(1).state, MemberState::Recovering);
        lab.restart(3);
        lab.settle();
        assert!(is_quarantined(&mut lab, 1), "has it lost its tail: {has_lost_tail}");
    }
}

/// Without its peers, the copy is indistinguishable from a true sole voter, which must start.
#[test]
fn an_isolated_copy_is_quarantined_at_its_first_connection() {
    let mut lab = with_copy_of_a_sole_voter();
    lab.restart(1);
    lab.run_for(Duration::from_secs(5));
    assert_eq!(lab.status(1).role, Role::Leader);
    lab.restart(2);
    lab.settle();
    assert!(is_quarantined(&mut lab, 1));
}

#[test]
fn a_quarantined_peer_still_reveals_a_rollback() {
    let mut lab = with_copy_of_a_sole_voter();
    lab.member(2).disk.quarantined = Some("for another reason".into());
    [2, 1].into_iter().for_each(|n| lab.restart(n));
    lab.settle();
    assert!(is_quarantined(&mut lab, 1));
}
