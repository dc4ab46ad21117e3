//! Copies of a member's volume (docs: protocol.md, "Identity and amnesia").

use super::{append, payload_texts};
use crate::common::lab::{Lab, m};
use std::time::Duration;
use synod_paxos::status::MemberState;
use synod_paxos::{Input, Node, Output};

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
    let mut copy = Node::new(disk, lab.now, 99).unwrap();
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

#[test]
fn idle_members_stop_writing_each_others_counters() {
    let mut lab = Lab::with_leader(3);
    lab.run_heartbeat_intervals(10);
    lab.log.clear();
    lab.run_for(Duration::from_secs(2));
    assert!(!lab.log.iter().any(|line| line.contains("has it on disk")), "{:#?}", lab.log);
}
