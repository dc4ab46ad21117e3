//! T. Chandra, R. Griesemer, J. Redstone: *Paxos Made Live, An Engineering Perspective*, PODC 2007.

use super::{append, campaign_until_leader, elect, payload_texts, run_heartbeats, settle_among};
use crate::common::lab::{CLUSTER, Lab, accepted, ballot, m};
use std::time::Duration;
use synod_paxos::status::{MemberState, Role};
use synod_paxos::{AdminCommand, DurableState, Input, Message, RequestId, Slot};

/// Section 5.1, disk corruption: "a file's contents may change", which checksums detect. A damaged record is
/// never taken for an empty slot: the replica promises nothing until others have filled the slot.
#[test]
fn a_replica_with_a_damaged_file_promises_nothing() {
    let old = ballot(1, 3);
    let mut lab = Lab::new(3, |_, disk| {
        disk.promised = old;
        let mut record = accepted(1, old, &super::batch("kept", old));
        if disk.member == m(2) {
            record.checksum ^= 1;
        }
        if disk.member != m(1) {
            disk.records.insert(Slot(1), record);
        }
    });
    lab.campaign(1);
    settle_among(&mut lab, &[1, 2]);
    assert_eq!(lab.status(1).role, Role::Follower, "no second promise");
    // With the promise of the intact copy the value is proposed again, which heals the damaged one.
    elect(&mut lab, 1, &[1, 2, 3]);
    assert_eq!(lab.status(1).role, Role::Leader);
    assert_eq!(payload_texts(&mut lab, 1), ["kept"]);
    lab.advance(Duration::from_millis(100));
    lab.settle();
    assert_eq!(payload_texts(&mut lab, 2), ["kept"]);
}

/// Section 5.1: "a replica with an inaccessible file is indistinguishable from a new replica with an empty
/// disk". In Synod, a replica with an empty disk is a new member with a new id and without a vote, whatever
/// messages it gets.
#[test]
fn a_replica_with_an_empty_disk_has_no_vote() {
    let mut lab = Lab::new(3, |_, _| {});
    elect(&mut lab, 1, &[1, 2]);
    lab.crash(3);
    let wiped = DurableState::empty(m(33));
    lab.start(wiped);
    let digest = lab.member(1).disk.genesis.as_ref().expect("a founder").digest();
    lab.input(
        33,
        Input::Admin { request: RequestId(1), command: AdminCommand::Join { cluster: CLUSTER, digest } },
    );
    lab.connect(33);
    lab.settle();
    assert_eq!(lab.status(33).state, MemberState::Active);
    // It is not asked for a promise or vote, and its messages are not counted.
    lab.log.clear();
    append(&mut lab, 1, 1, "x");
    settle_among(&mut lab, &[1, 33]);
    assert_eq!(payload_texts(&mut lab, 1), [] as [&str; 0]);
    assert!(!lab.log.iter().any(|line| line.contains("1>33 Accept")), "{:?}", lab.log);
    settle_among(&mut lab, &[1, 2, 33]);
    lab.advance(Duration::from_millis(300));
    settle_among(&mut lab, &[1, 2, 33]);
    assert_eq!(payload_texts(&mut lab, 1), ["x"]);
}

/// Section 5.1 lets a replica with a lost disk rejoin as a non-voting member until it has seen a whole
/// instance. Under the old identity that is unsafe (docs: reference/reliability.md, fault 27), so a disk that is behind
/// what its peers remember is quarantined permanently.
#[test]
fn wiped_replica_does_not_rejoin_under_its_old_id() {
    let mut lab = Lab::new(3, |_, _| {});
    elect(&mut lab, 1, &[1, 2, 3]);
    let copy = lab.member(3).disk.clone();
    append(&mut lab, 1, 1, "x");
    lab.settle();
    lab.crash(3);
    lab.member(3).disk = copy;
    lab.restart(3);
    lab.settle();
    assert!(matches!(lab.status(3).state, MemberState::Quarantined(_)));
    for request in 2..=20 {
        append(&mut lab, 1, request, "y");
        lab.advance(Duration::from_millis(100));
        lab.settle();
    }
    assert!(matches!(lab.status(3).state, MemberState::Quarantined(_)), "however many instances it sees");
}

/// Section 5.3, epoch numbers: two requests at one master have the same epoch exactly if it was master in between
/// without a break; every new mastership has a larger one.
#[test]
fn epochs_distinguish_masterships() {
    let mut lab = Lab::new(3, |_, _| {});
    let mut epochs = Vec::new();
    for (turn, leader) in [1, 1, 2, 1].into_iter().enumerate() {
        if turn == 1 {
            // The same master again, after a break.
            lab.crash(1);
            lab.restart(1);
            lab.settle();
        }
        campaign_until_leader(&mut lab, leader);
        let first = lab.status(leader).fencing_epoch;
        append(&mut lab, leader, 10 + turn as u64, "x");
        lab.settle();
        assert_eq!(lab.status(leader).fencing_epoch, first, "unchanged while it leads");
        epochs.push(first);
        run_heartbeats(&mut lab, &[1, 2, 3]);
    }
    assert!(epochs.windows(2).all(|pair| pair[0] < pair[1]), "{epochs:?}");
}

/// Section 4.1, catch-up: a lagging replica learns chosen values from another one, without a vote.
#[test]
fn a_lagging_replica_catches_up_without_consensus() {
    let mut lab = Lab::new(3, |_, _| {});
    elect(&mut lab, 1, &[1, 2]);
    for request in 1..=10 {
        append(&mut lab, 1, request, &format!("v{request}"));
        settle_among(&mut lab, &[1, 2]);
    }
    lab.log.clear();
    lab.run_heartbeat_intervals(6);
    assert_eq!(payload_texts(&mut lab, 3).len(), 10);
    assert!(lab.log.iter().any(|line| line.contains("Learned")));
    assert!(!lab.messages.iter().any(|i| matches!(i.message, Message::Prepare(_))));
}

/// Section 5.5, snapshots: if no replica has the log entries that a lagging one needs, it takes a snapshot
/// from another one and then the rest of the log. Its promise does not change.
#[test]
fn replica_behind_the_log_installs_a_snapshot_and_catches_up() {
    let mut lab = Lab::new(3, |_, disk| {
        if let Some(genesis) = &mut disk.genesis {
            genesis.settings.retention.entries = Some(2);
        }
    });
    elect(&mut lab, 1, &[1, 2, 3]);
    let promised = lab.status(3).promised;
    lab.crash(3);
    for request in 1..=60 {
        append(&mut lab, 1, request, &format!("v{request}"));
        settle_among(&mut lab, &[1, 2]);
        lab.advance(Duration::from_millis(100));
        settle_among(&mut lab, &[1, 2]);
    }
    assert!(lab.status(1).trim_through > lab.status(3).chosen_through, "the log begins after it");
    lab.restart(3);
    lab.run_heartbeat_intervals(20);
    let (leader, follower) = (lab.status(1), lab.status(3));
    assert_eq!((follower.chosen_through, follower.last_index), (leader.chosen_through, leader.last_index));
    assert_eq!(follower.promised, promised);
    assert!(lab.log.iter().any(|line| line.contains("SnapshotChunk")), "by a snapshot");
    let chains: Vec<u128> =
        [1, 3].map(|n| lab.member(n).node.system().expect("a founder").chain().head).into_iter().collect();
    assert_eq!(chains[0], chains[1], "and its state is the same");
}
