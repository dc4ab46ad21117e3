//! docs: design/recovery.md, "Integrity": chains are compared, and a member is quarantined only when it differs from an
//! agreeing quorum; reference/reliability.md, fault 57.

use super::append;
use crate::common::lab::{CLUSTER, Lab, inject, m};
use std::time::Duration;

use synod_log::membership::Change;
use synod_log::state_machine::SystemState;
use synod_paxos::messages::{ChainPoint, Diverged};
use synod_paxos::status::{MemberState, Role};
use synod_paxos::{AdminCommand, Consistency, DurableState, Input, MemberId, Message, Output, RequestId};

/// Bootstrap members that compare chains every four slots. The members in `differing` have a state that does not match
/// the log.
fn lab(members: u64, differing: &[u64]) -> Lab {
    let mut lab = Lab::with_settings(members, |settings| settings.chain_interval = 4);
    (1..3).for_each(|request| lab.input(1, append(request, None, "x")));
    lab.run_heartbeat_intervals(4);
    for n in differing {
        let mut disk = lab.member(*n).disk.clone();
        corrupt_chain(&mut disk);
        lab.crash(*n);
        lab.member(*n).disk = disk;
        lab.restart(*n);
        lab.settle();
    }
    lab
}

/// A bug or a faulty disk could leave such a state, which was not produced from this log.
fn corrupt_chain(disk: &mut DurableState) {
    let mut state = SystemState::decode(disk.system.clone()).expect("it was written by a member");
    state.tamper().chain.head ^= 1;
    disk.system = state.encode();
}

fn keep_appending(lab: &mut Lab) {
    for request in 10..30 {
        for n in lab.running() {
            if lab.status(n).role == Role::Leader {
                lab.input(n, append(request, None, "x"));
            }
        }
        lab.run_heartbeat_intervals(2);
    }
    lab.run_heartbeat_intervals(30);
}

#[test]
fn diverged_member_is_quarantined() {
    for differing in 1..=3 {
        let mut lab = lab(3, &[differing]);
        keep_appending(&mut lab);
        for n in 1..=3 {
            let quarantined = matches!(lab.status(n).state, MemberState::Quarantined(_));
            assert_eq!(
                quarantined,
                n == differing,
                "member {n}, {differing} differs: {:?}",
                lab.status(n).state
            );
        }
        assert!(lab.member(differing).disk.quarantined.is_some(), "for ever");
    }
}

#[test]
fn all_members_halt_without_an_agreeing_quorum() {
    let mut lab = lab(2, &[2]);
    keep_appending(&mut lab);
    for n in 1..=2 {
        assert!(matches!(lab.status(n).state, MemberState::Halted(_)), "{:?}", lab.status(n).state);
        assert_eq!(lab.member(n).disk.quarantined, None);
    }
    lab.input(1, append(99, None, "refused"));
    assert!(lab.member(1).writes.is_empty());
}

#[test]
fn only_the_leaders_report_of_a_divergence_stops_a_member() {
    // The last is the quorum of a log that has forked, and has other voters by now. It proves nothing.
    let reports =
        [(vec![], true), (vec![MemberId(1), MemberId(3)], true), (vec![MemberId(1), MemberId(7)], false)];
    for (agreed, is_proof) in reports {
        let mut lab = lab(3, &[]);
        let state = lab.member(2).node.system().unwrap();
        let at = ChainPoint { slot: state.applied(), chain: state.chain().head ^ 1 };
        for (from, stays_active) in [(3, true), (9, true), (1, !is_proof)] {
            inject(&mut lab, from, 2, Diverged { at, agreed: agreed.clone(), earlier_points: Vec::new() });
            assert_eq!(lab.status(2).state == MemberState::Active, stays_active, "from {from}, {agreed:?}");
        }
    }
}

/// While the third voter is away, nobody can tell which of two chains is right. Neither member may halt.
#[test]
fn a_dispute_waits_for_the_missing_voter() {
    let mut lab = lab(3, &[2]);
    lab.crash(3);
    keep_appending(&mut lab);
    assert_eq!([1, 2].map(|n| lab.status(n).state), [MemberState::Active, MemberState::Active]);
    lab.input(1, append(98, None, "waits"));
    lab.run_heartbeat_intervals(5);
    assert_eq!(lab.response(1, 98), None);
    lab.restart(3);
    lab.run_heartbeat_intervals(60);
    assert!(matches!(lab.status(2).state, MemberState::Quarantined(_)), "{:?}", lab.status(2).state);
    assert!(matches!(lab.response(1, 98), Some(Ok(_))));
}

/// It learns no slot, so it is never compared at a newer one, and the voters that it knows may be gone.
#[test]
fn diverged_member_that_lags_is_quarantined_without_a_quorum_of_its_voters() {
    let mut lab = lab(5, &[]);
    let mut disk = lab.member(5).disk.clone();
    corrupt_chain(&mut disk);
    lab.crash(5);
    keep_appending(&mut lab);
    lab.member(5).disk = disk;
    lab.restart(5);
    for _ in 0..60 {
        lab.advance(Duration::from_millis(100));
        while {
            lab.running().into_iter().for_each(|n| lab.sync(n));
            let is_lost = |from: MemberId, to: MemberId| to.0 == 5 && from.0 > 2;
            lab.messages.retain(|incoming| !is_lost(incoming.from, incoming.to));
            lab.deliver(|_| true)
        } {}
    }
    assert!(matches!(lab.status(5).state, MemberState::Quarantined(_)), "{:?}", lab.status(5).state);
    assert_eq!(lab.status(1).role, Role::Leader);
}

fn change_membership(lab: &mut Lab, change: Change) {
    let version = |lab: &mut Lab| lab.member(1).node.system().unwrap().configurations().latest().version;
    let expected_version = version(lab);
    let operation = [expected_version as u8; 16];
    lab.admin(1, AdminCommand::Change { cluster: CLUSTER, expected_version, operation, change });
    lab.run_heartbeat_intervals(20);
    assert_eq!(version(lab), expected_version + 1);
}

fn add_learner(lab: &mut Lab, n: u64) {
    let digest = lab.member(1).disk.genesis.as_ref().unwrap().digest();
    lab.start(DurableState::empty(m(n)));
    lab.admin(n, AdminCommand::Join { cluster: CLUSTER, digest });
    lab.connect(n);
    change_membership(lab, Change::AddLearner { member: m(n), name: format!("log-{n}") });
}

/// Learner 4 has stopped while the voters were 1, 2 and 3. Now they are 1 and 5, so it can complete its handshake only
/// after it has caught up.
fn with_voters_replaced_behind_a_learner() -> Lab {
    let mut lab = lab(3, &[]);
    add_learner(&mut lab, 4);
    lab.crash(4);
    add_learner(&mut lab, 5);
    change_membership(&mut lab, Change::Promote { member: m(5) });
    for n in [2, 3] {
        change_membership(&mut lab, Change::Remove { member: m(n) });
        lab.crash(n);
    }
    lab
}

#[test]
fn agreeing_member_that_restarts_becomes_active_after_its_voters_were_replaced() {
    let mut lab = with_voters_replaced_behind_a_learner();
    lab.restart(4);
    lab.run_heartbeat_intervals(60);
    assert_eq!(lab.status(4).state, MemberState::Active);
}

/// It cannot catch up, so it never becomes active, and never follows a leader.
#[test]
fn diverged_member_that_restarts_is_quarantined_after_its_voters_were_replaced() {
    let mut lab = with_voters_replaced_behind_a_learner();
    corrupt_chain(&mut lab.member(4).disk);
    lab.restart(4);

    // The leader alone proves nothing, since it may be the one that differs.
    for _ in 0..60 {
        lab.advance(Duration::from_millis(100));
        while {
            lab.running().into_iter().for_each(|n| lab.sync(n));
            lab.messages.retain(|incoming| (incoming.from, incoming.to) != (m(5), m(4)));
            lab.deliver(|_| true)
        } {}
    }
    assert_eq!(lab.status(4).state, MemberState::Recovering);

    lab.run_heartbeat_intervals(60);
    let MemberState::Quarantined(why) = lab.status(4).state else { panic!("{:?}", lab.status(4).state) };
    assert!(why.contains(MemberState::DIVERGED), "{why}");
    assert!(lab.member(4).disk.quarantined.is_some());
    assert_eq!([1, 5].map(|n| lab.status(n).state), [MemberState::Active, MemberState::Active]);
}

#[test]
fn agreeing_members_stay_active() {
    let mut lab = lab(3, &[]);
    keep_appending(&mut lab);
    for n in 1..=3 {
        assert_eq!(lab.status(n).state, MemberState::Active);
    }
    assert!(lab.member(1).node.system().unwrap().chain().points.len() > 1);
}

/// Member 1 alone has chosen the entries 2 and 3, which a quorum has forgotten and replaced. It has restarted and
/// is not connected yet. No replicated chain point is near.
fn with_forked_log() -> Lab {
    let mut lab = Lab::with_leader(3);
    lab.input(1, append(1, None, "common"));
    lab.run_heartbeat_intervals(8);
    let earlier = [2, 3].map(|n| lab.member(n).disk.clone());
    for request in [2, 3] {
        lab.input(1, append(request, None, "only at 1"));
        lab.settle();
    }
    lab.run_heartbeat_intervals(8);
    (1..=3).for_each(|n| lab.crash(n));
    lab.member(1).disk.peers.clear();
    for disk in earlier {
        let n = disk.member.0;
        lab.member(n).disk = disk;
        lab.restart(n);
    }
    lab.run_heartbeat_intervals(60);
    for request in [4, 5] {
        lab.input(2, append(request, None, "new"));
        lab.run_heartbeat_intervals(2);
    }
    lab.restart(1);
    lab
}

#[test]
fn forked_member_is_quarantined_on_connect_and_reports_its_entries() {
    let mut lab = with_forked_log();
    lab.run_heartbeat_intervals(4);
    let MemberState::Quarantined(why) = lab.status(1).state else { panic!("{:?}", lab.status(1).state) };
    assert!(why.contains(MemberState::DIVERGED) && why.contains("its entries 2 to "), "{why}");
}

#[test]
fn forked_member_serves_no_linearizable_read() {
    let mut lab = with_forked_log();
    lab.settle();
    lab.input(1, Input::Read { request: RequestId(9), consistency: Consistency::Linearizable });
    for _ in 0..20 {
        lab.advance(Duration::from_millis(100));
        lab.running().into_iter().for_each(|n| lab.sync(n));
        while lab.deliver(|messages| !matches!(messages.message, Message::Diverged(_))) {}
    }
    assert!(lab.log.iter().any(|line| line.contains("ReadPoint")), "the read has its read point");
    let is_answer = |output: &Output| matches!(output, Output::ReadReady { outcome: Ok(_), .. });
    assert!(!lab.member(1).outputs.iter().any(is_answer));
}
