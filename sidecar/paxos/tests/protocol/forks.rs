//! docs: design/recovery.md, "Forks": a sole voter that was rolled back and ran in isolation harms no other member.

use super::append;
use crate::common::lab::{CLUSTER, Lab, genesis, m};
use synod_log::membership::Change;
use synod_paxos::status::{MemberState, Role};
use synod_paxos::{AdminCommand, DurableState, Message};

fn append_at_leader(lab: &mut Lab, requests: std::ops::Range<u64>, text: &'static str) {
    let leader =
        lab.running().into_iter().find(|n| lab.status(*n).role == Role::Leader).expect("a member leads");
    for request in requests {
        lab.input(leader, append(request, None, text));
        lab.settle();
        assert!(matches!(lab.response(leader, request), Some(Ok(_))), "{text} {request}");
    }
    lab.run_heartbeat_intervals(5);
}

fn add_voter(lab: &mut Lab, n: u64) {
    lab.start(DurableState::empty(m(n)));
    lab.admin(n, AdminCommand::Join { cluster: CLUSTER, digest: genesis(1).digest() });
    lab.connect(n);
    for change in
        [Change::AddLearner { member: m(n), name: format!("log-{n}") }, Change::Promote { member: m(n) }]
    {
        let expected_version = lab.member(1).node.system().unwrap().configurations().latest().version;
        let operation = [expected_version as u8; 16];
        lab.admin(1, AdminCommand::Change { cluster: CLUSTER, expected_version, operation, change });
        lab.run_heartbeat_intervals(20);
    }
    assert_eq!(lab.status(n).role, Role::Follower);
}

/// Member 1 was the only voter, appended `before` entries, and added two voters. Then its volume was rolled back to its
/// beginning, and it has appended `forked` entries in isolation. Its counters are now above those that the others remember.
fn with_forked_sole_voter(before: u64, forked: u64) -> Lab {
    let mut lab = Lab::with_leader(1);
    lab.run_heartbeat_intervals(5);
    let copy = lab.member(1).disk.clone();
    append_at_leader(&mut lab, 0..before, "true");
    [2, 3].into_iter().for_each(|n| add_voter(&mut lab, n));
    lab.crash(1);
    lab.run_heartbeat_intervals(40);
    append_at_leader(&mut lab, 1_000..1_002, "true");

    lab.down = [m(2), m(3)].into();
    lab.member(1).disk = copy;
    for _ in 0..12 {
        lab.crash(1);
        lab.restart(1);
        lab.run_heartbeat_intervals(50);
    }
    append_at_leader(&mut lab, 2_000..2_000 + forked, "forked");
    lab.down.clear();
    lab.run_heartbeat_intervals(1);
    lab
}

fn has_forked_entries(lab: &mut Lab, n: u64) -> bool {
    lab.member(n).applied.iter().flat_map(|slot| &slot.entries).any(|entry| entry.payload == "forked")
}

#[test]
fn a_forked_sole_voter_is_quarantined_and_the_majority_continues() {
    // The fork is longer than the true log, or ends before the true log has its first other member.
    for (before, forked) in [(2, 400), (100, 10)] {
        let mut lab = with_forked_sole_voter(before, forked);
        lab.connect(1);
        lab.run_heartbeat_intervals(60);
        let MemberState::Quarantined(why) = lab.status(1).state else {
            panic!("{forked}: {:?}", lab.status(1).state)
        };
        assert!(why.contains(MemberState::DIVERGED), "{why}");
        lab.crash(1);
        lab.restart(1);
        assert!(matches!(lab.status(1).state, MemberState::Quarantined(_)));
        append_at_leader(&mut lab, 3_000..3_002, "true");
        for n in [2, 3] {
            assert_eq!(lab.status(n).state, MemberState::Active);
            assert_eq!(lab.status(n).last_index.0, before + 4);
            assert!(!has_forked_entries(&mut lab, n));
        }
    }
}

/// The records themselves show their ancestry, so nothing depends on the handshake.
#[test]
fn records_of_a_fork_are_not_learnt_without_a_handshake() {
    let mut lab = with_forked_sole_voter(2, 400);
    lab.connect(1);
    for _ in 0..100 {
        lab.advance(std::time::Duration::from_millis(100));
        while {
            lab.running().into_iter().for_each(|n| lab.sync(n));
            lab.messages
                .retain(|incoming| !matches!(incoming.message, Message::Hello(_) | Message::Welcome(_)));
            lab.deliver(|_| true)
        } {}
    }
    assert!(
        lab.log
            .iter()
            .any(|line| line.starts_with("1>") && line.contains("Learned") && line.contains("forked"))
    );
    for n in [2, 3] {
        assert_eq!(lab.status(n).state, MemberState::Active);
        assert!(!has_forked_entries(&mut lab, n));
    }
}

/// A new member may reach the fork first. None of the fork's voters will ever reject what it has learnt there.
#[test]
fn a_member_that_has_learnt_a_fork_is_quarantined() {
    let mut lab = with_forked_sole_voter(2, 400);
    lab.start(DurableState::empty(m(4)));
    lab.admin(4, AdminCommand::Join { cluster: CLUSTER, digest: genesis(1).digest() });
    lab.down = [m(2), m(3)].into();
    lab.connect(4);
    let change = Change::AddLearner { member: m(4), name: "log-4".into() };
    lab.admin(1, AdminCommand::Change { cluster: CLUSTER, expected_version: 1, operation: [9; 16], change });
    lab.run_heartbeat_intervals(20);
    assert!(has_forked_entries(&mut lab, 4));
    lab.down = [m(1)].into();
    lab.connect(4);
    lab.run_heartbeat_intervals(20);
    assert!(matches!(lab.status(4).state, MemberState::Quarantined(_)), "{:?}", lab.status(4).state);
    assert_eq!([2, 3].map(|n| lab.status(n).state), [MemberState::Active, MemberState::Active]);
}
