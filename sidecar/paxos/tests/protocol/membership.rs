//! Changes of the membership: docs: design/protocol.md, "Configurations".

use crate::common::lab::{CLUSTER, Lab, TERM_KEY, accepted, ballot, inject, m};
use std::time::Duration;
use synod_log::membership::{Change, ConfigurationEntry};
use synod_log::value::Value;
use synod_paxos::messages::Retire;
use synod_paxos::status::{MemberState, Role};
use synod_paxos::{AdminCommand, AdminOutcome, Message, Output, Rejection, Slot};

/// "Configurations": a change with an outdated base may be chosen, but has no effect. Changes of two leaders
/// with the same base can both be chosen: the second leader's quorum did not know the first one's change, and
/// a third leader's does.
#[test]
fn second_change_from_the_same_base_is_void() {
    let add = |member: u64, operation: u8| {
        let change = Change::AddLearner { member: m(member), name: format!("log-{member}") };
        Value::Configuration(ConfigurationEntry { expected_version: 1, operation: [operation; 16], change })
    };
    let (first, second) = (ballot(1, 2), ballot(2, 1));
    let mut lab = Lab::new(3, |member, disk| {
        let records = match member.0 {
            // It led, was cut off with a change in slot 3, and no other disk has that change.
            2 => vec![
                accepted(1, first, &Value::LeaderStart { ballot: first, key: TERM_KEY }),
                accepted(3, first, &add(8, 8)),
            ],
            // The next leader started in slot 2. What it proposed in slot 3 reached no member; its change in
            // slot 4 did.
            _ => vec![
                accepted(1, first, &Value::LeaderStart { ballot: first, key: TERM_KEY }),
                accepted(2, second, &Value::LeaderStart { ballot: second, key: TERM_KEY }),
                accepted(4, second, &add(9, 9)),
            ],
        };
        disk.promised = if member == m(2) { first } else { second };
        disk.records = records.into_iter().map(|record| (record.slot, record)).collect();
    });
    lab.crash(1);
    lab.messages.clear();
    lab.campaign(3);
    lab.settle_without(1);
    assert_eq!(lab.status(3).role, Role::Leader);
    for n in [2, 3] {
        assert!(lab.status(n).applied > Slot(4), "both changes are chosen and applied at {n}");
        let configurations = lab.member(n).node.system().unwrap().configurations();
        assert!(
            configurations.find_by_operation(&[8; 16]).is_some_and(|c| c.slot == Slot(3)),
            "the first took effect"
        );
        assert!(configurations.find_by_operation(&[9; 16]).is_none(), "the second is void");
        let latest = configurations.latest();
        assert_eq!(latest.version, 2);
        assert!(latest.members.contains_key(&m(8)) && !latest.members.contains_key(&m(9)));
    }
}

/// "Configurations": "Only a chosen entry that removes this very id makes a tombstone."
#[test]
fn a_retire_without_the_entry_that_removes_this_member_is_ignored() {
    let mut lab = Lab::with_leader(3);
    for slot in 0..4 {
        inject(&mut lab, 1, 2, Retire { version: 2, slot: Slot(slot) });
    }
    lab.settle();
    assert_eq!(lab.status(2).state, MemberState::Active);
    assert_eq!(lab.member(2).disk.tombstone, None);
}

/// "A removed leader finishes, then hands over": even if the remaining members never promised it anything,
/// and no longer do (simulator, seed 27286: no other member campaigned, because the removed one still led).
#[test]
fn removed_leader_transfers_without_promises_of_the_new_voters() {
    let mut lab = Lab::new(3, |_, _| {});
    // The third member gets everything except its Prepare: the leader and the second are a quorum.
    let settle = |lab: &mut Lab| {
        loop {
            lab.messages
                .retain(|messages| messages.to != m(3) || !matches!(messages.message, Message::Prepare(_)));
            (1..=3).for_each(|n| lab.sync(n));
            if !lab.deliver(|_| true) && lab.members.values().all(|seat| seat.writes.is_empty()) {
                break;
            }
        }
    };
    lab.campaign(1);
    settle(&mut lab);
    for _ in 0..3 {
        lab.advance(Duration::from_millis(100));
        settle(&mut lab);
    }
    assert_eq!(lab.status(1).role, Role::Leader);
    let command = AdminCommand::Change {
        cluster: CLUSTER,
        expected_version: 1,
        operation: [1; 16],
        change: Change::Remove { member: m(1) },
    };
    lab.admin(1, command);
    settle(&mut lab);
    lab.run_heartbeat_intervals(10);
    let leader = lab.status(2).leader.map(|ballot| ballot.member);
    assert!(leader == Some(m(2)) || leader == Some(m(3)), "{leader:?}");
}

/// A leader that recovers its own removal can propose nothing, so it must not keep the others from an election.
#[test]
fn a_removed_leader_steps_down_if_its_successor_cannot_campaign() {
    let old = ballot(1, 2);
    let change = Change::Remove { member: m(1) };
    let removal =
        Value::Configuration(ConfigurationEntry { expected_version: 1, operation: [1; 16], change });
    let removed_leader = || {
        let mut lab = Lab::new(3, |_, disk| {
            disk.genesis.as_mut().unwrap().alpha = 1;
            disk.promised = old;
            disk.records.insert(Slot(1), accepted(1, old, &removal));
        });
        lab.campaign(1);
        lab
    };
    for (stopping, other) in [(2, 3), (3, 2)] {
        let mut lab = removed_leader();
        lab.admin(stopping, AdminCommand::PrepareStop);
        lab.settle();
        lab.run_for(Duration::from_secs(10));
        let roles = [stopping, other].map(|n| lab.status(n).role);
        assert!(roles.contains(&Role::Leader), "{roles:?} while member {stopping} is stopping");
    }

    let mut lab = removed_leader();
    for _ in 0..100 {
        lab.settle_losing(|incoming| matches!(incoming.message, Message::LeaderTransfer(_)));
        lab.advance(Duration::from_millis(100));
    }
    let roles = [2, 3].map(|n| lab.status(n).role);
    assert!(roles.contains(&Role::Leader), "{roles:?} while every request to take over is lost");
}

/// Takes the responses to admin requests that a member has given.
fn take_admin_responses(lab: &mut Lab, n: u64) -> Vec<Result<AdminOutcome, Rejection>> {
    let replies = std::mem::take(&mut lab.member(n).outputs).into_iter();
    let outcomes = replies.filter_map(|output| match output {
        Output::AdminReply { outcome, .. } => Some(outcome),
        _ => None,
    });
    outcomes.collect()
}

/// A member that is no longer active responds to the requests that wait for its leadership.
#[test]
fn removed_member_rejects_a_pending_transfer_request() {
    let mut lab = Lab::with_leader(3);
    let change = Change::Remove { member: m(3) };
    lab.admin(1, AdminCommand::Change { cluster: CLUSTER, expected_version: 1, operation: [1; 16], change });
    for _ in 0..5 {
        lab.settle_without(3);
        lab.advance(Duration::from_millis(20));
    }
    lab.admin(3, AdminCommand::TransferLeader { cluster: CLUSTER, to: Some(m(3)) });
    lab.messages.retain(|messages| !matches!(messages.message, Message::LeaderTransfer(_)));
    assert_eq!(take_admin_responses(&mut lab, 3), []);
    lab.run_heartbeat_intervals(10);
    assert_eq!(lab.status(3).state, MemberState::Removed);
    assert_eq!(take_admin_responses(&mut lab, 3), [Err(Rejection::NotActive(MemberState::Removed))]);
}

/// "Hand-over": "A member that is asked to lead itself sends `LeaderTransfer{b}` to the leader of `b`, which then hands
/// over to it."
#[test]
fn transfer_target_forwards_the_request_to_the_leader() {
    let wants = AdminCommand::TransferLeader { cluster: CLUSTER, to: Some(m(2)) };
    let mut lab = Lab::with_leader(3);
    // Until the leader has seen that the member keeps up, it does not stop proposing for it.
    lab.admin(2, wants.clone());
    lab.settle();
    assert_eq!(lab.status(1).role, Role::Leader);
    lab.run_heartbeat_intervals(25);
    assert_eq!(take_admin_responses(&mut lab, 2), [Err(Rejection::NotTransferred)]);
    lab.admin(3, wants.clone());
    assert_eq!(
        take_admin_responses(&mut lab, 3),
        [Err(Rejection::NotLeader { leader: m(1) })],
        "it is about another one"
    );
    lab.admin(2, wants.clone());
    lab.settle();
    assert_eq!(lab.status(2).role, Role::Leader);
    assert_eq!(lab.status(1).role, Role::Follower);
    assert_eq!(take_admin_responses(&mut lab, 2), [Ok(AdminOutcome::Transferred(m(2)))]);

    // The leader does not respond, so the request fails after a while, and nothing changes.
    lab.admin(1, AdminCommand::TransferLeader { cluster: CLUSTER, to: Some(m(1)) });
    lab.messages.clear();
    lab.run_heartbeat_intervals(25);
    assert_eq!(take_admin_responses(&mut lab, 1), [Err(Rejection::NotTransferred)]);
    assert_eq!(lab.status(2).role, Role::Leader);
}
