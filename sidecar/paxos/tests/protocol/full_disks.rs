//! A member without space drops entries only while the quorum can do without it (docs: design/storage.md, "A full disk").

use super::append;
use crate::common::lab::{CLUSTER, Lab, m};
use std::time::Duration;
use synod_log::membership::Change;
use synod_log::value::{Append, Entry, Operation};
use synod_paxos::space::{DiskFull, SpaceEvent, SpaceLevel, Volume};
use synod_paxos::status::Role;
use synod_paxos::{AdminCommand, Index, Input, Notice, Output, Rejection};

const SECOND: Duration = Duration::from_secs(1);

/// Sets the free space of the members in `which`, and tells the others. All volumes have 64 KiB.
fn set_space(lab: &mut Lab, which: &[u64], level: SpaceLevel, free: u64) {
    for n in lab.running() {
        let (level, free) = if which.contains(&n) { (level, free) } else { (SpaceLevel::Plenty, 1 << 16) };
        lab.input(n, Input::Volume(Volume { level, free, size: 1 << 16 }));
    }
    for n in lab.running() {
        let full = which.iter().filter(|other| **other != n && level >= SpaceLevel::Full);
        lab.input(n, Input::FullDisks(full.map(|other| m(*other)).collect()));
    }
}

fn append_each(lab: &mut Lab, requests: std::ops::Range<u64>) {
    for request in requests {
        lab.input(1, append(request, None, "x"));
        lab.settle();
        lab.run_for(SECOND / 10);
        lab.log.clear();
    }
}

fn retain_one_entry(lab: &mut Lab) {
    let mut settings = lab.status(1).settings.unwrap();
    settings.retention.entries = Some(1);
    let operation = Operation::ChangeSettings { expected_version: settings.version, settings };
    lab.submit(1, 9_000, operation);
    lab.run_for(5 * SECOND);
    assert!(matches!(lab.response(1, 9_000), Some(Ok(_))), "the settings are changed");
}

#[test]
fn spent_member_stores_no_entries_while_a_quorum_has_space() {
    let mut lab = Lab::with_leader(3);
    lab.run_heartbeat_intervals(20);
    set_space(&mut lab, &[3], SpaceLevel::Spent, 1 << 20);
    append_each(&mut lab, 0..50);
    assert_eq!([1, 2, 3].map(|n| lab.status(n).last_index.0), [50, 50, 0]);
    assert!(lab.member(3).disk.records.len() < 10, "only snapshot points are stored");
    assert_eq!([1, 2, 3].map(|n| lab.member(n).node.disk_full()), [None, None, Some(DiskFull::Own)]);
    set_space(&mut lab, &[], SpaceLevel::Plenty, 0);
    lab.run_for(SECOND);
    assert_eq!(lab.status(3).last_index.0, 50);
}

/// The member without space is up to date, or further behind than its window.
#[test]
fn repair_is_possible_with_one_member_spent_and_one_down() {
    for behind in [0, 300] {
        let mut lab = Lab::with_leader(3);
        lab.run_heartbeat_intervals(20);
        set_space(&mut lab, &[3], SpaceLevel::Spent, 0);
        append_each(&mut lab, 0..behind);
        lab.crash(2);
        lab.input(1, append(1_000, None, "in flight"));
        lab.run_for(SECOND);
        assert!(matches!(lab.response(1, 1_000), Some(Ok(_))), "{behind} behind");
        assert_eq!(lab.member(1).node.disk_full(), Some(DiskFull::Quorum));
        let is_logged = |o: &Output| matches!(o, Output::Notice(Notice::Space(SpaceEvent::QuorumFull)));
        assert_eq!(lab.member(1).outputs.iter().filter(|o| is_logged(o)).count(), 1);
        lab.input(1, append(1_001, None, "rejected"));
        assert_eq!(lab.response(1, 1_001), Some(Err(Rejection::QuorumFull)));
        retain_one_entry(&mut lab);
        let change = Change::Remove { member: m(2) };
        lab.admin(
            1,
            AdminCommand::Change { cluster: CLUSTER, expected_version: 1, operation: [1; 16], change },
        );
        lab.run_for(SECOND);
        lab.crash(1);
        lab.restart(1);
        lab.run_for(10 * SECOND);
        assert!([1, 3].iter().any(|n| lab.status(*n).role == Role::Leader), "{behind} behind");
        let system = lab.member(1).node.system().unwrap();
        assert_eq!(system.configurations().at(system.applied()).version, 2);
        set_space(&mut lab, &[], SpaceLevel::Plenty, 0);
        lab.run_for(5 * SECOND);
        assert_eq!(lab.member(1).node.disk_full(), None);
        assert_eq!(lab.status(3).chain, lab.status(1).chain);
    }
}

/// A voter with a hung disk responds to heartbeats, so nothing but the stalled proposal shows that it is missing.
#[test]
fn spent_member_votes_for_a_proposal_that_stalls() {
    let mut lab = Lab::with_leader(3);
    lab.run_heartbeat_intervals(20);
    set_space(&mut lab, &[3], SpaceLevel::Spent, 0);
    lab.input(1, append(1, None, "x"));
    for _ in 0..40 {
        lab.advance(SECOND / 10);
        while {
            [1, 3].into_iter().for_each(|n| lab.sync(n));
            lab.deliver(|_| true)
        } {}
    }
    assert!(matches!(lab.response(1, 1), Some(Ok(_))));
    assert_eq!(lab.member(1).node.disk_full(), Some(DiskFull::Quorum));
}

/// The disks fill while an append waits at the leader, so its batch is never proposed. The append has enough terms to use up
/// the leader's share of the conflict window.
#[test]
fn rejected_batch_holds_back_neither_later_batches_nor_log_time() {
    let mut lab = Lab::with_leader(3);
    let mut settings = lab.status(1).settings.unwrap();
    settings.conflict_window = 8;
    lab.submit(1, 9_000, Operation::ChangeSettings { expected_version: settings.version, settings });
    let start = lab.now;
    lab.settle();
    let log_time_at_start = lab.member(1).node.system().unwrap().log_time();
    lab.run_heartbeat_intervals(20);

    lab.input(1, append(1, None, "keeps the leader's disk busy"));
    let entries = vec![Entry::default().with_tags("placed", &["order:1".into()]).unwrap()];
    lab.submit(1, 2, Operation::Append(Append::of(entries)));
    set_space(&mut lab, &[2, 3], SpaceLevel::Spent, 0);
    lab.advance(SECOND / 5);
    assert_eq!(lab.response(1, 2), None);
    lab.settle();
    assert_eq!(lab.response(1, 2), Some(Err(Rejection::QuorumFull)));

    set_space(&mut lab, &[], SpaceLevel::Plenty, 0);
    lab.run_for(SECOND);
    lab.input(1, append(3, None, "x"));
    let elapsed = lab.now.since(start);
    lab.run_for(SECOND);
    assert!(matches!(lab.response(1, 3), Some(Ok(_))));
    assert_eq!(lab.member(1).node.system().unwrap().log_time() - log_time_at_start, elapsed);
}

/// Followers exchange no messages, so each knows only of its own disk and the leader's.
#[test]
fn followers_learn_from_the_leader_that_no_quorum_has_space() {
    let mut lab = Lab::with_leader(5);
    lab.run_heartbeat_intervals(20);
    set_space(&mut lab, &[3, 4, 5], SpaceLevel::Spent, 0);
    (2..=5).for_each(|n| lab.input(n, Input::FullDisks([].into())));
    lab.run_for(SECOND / 2);
    assert_eq!(lab.member(2).node.disk_full(), Some(DiskFull::Quorum));
    lab.input(2, append(1, None, "x"));
    lab.settle();
    assert_eq!(lab.response(2, 1), Some(Err(Rejection::QuorumFull)));
    set_space(&mut lab, &[4, 5], SpaceLevel::Spent, 0);
    lab.input(2, Input::FullDisks([m(3), m(4), m(5)].into()));
    lab.run_for(SECOND / 2);
    assert_eq!(lab.member(2).node.disk_full(), None, "an outdated report of a follower decides nothing");
}

/// The trim comes after an entry that the member without space has dropped.
#[test]
fn spent_member_trims_without_catching_up() {
    let mut lab = Lab::with_leader(3);
    lab.run_heartbeat_intervals(20);
    set_space(&mut lab, &[], SpaceLevel::Plenty, 0);
    append_each(&mut lab, 0..60);
    set_space(&mut lab, &[3], SpaceLevel::Spent, 0);
    append_each(&mut lab, 60..61);
    retain_one_entry(&mut lab);
    let first = lab.status(1).first_index;
    assert!(first > Index(30), "{first:?}");
    assert_eq!((lab.status(3).first_index, lab.status(3).last_index), (first, Index(60)));
    assert_eq!(lab.status(1).trim_through, lab.member(3).disk.trim_through);
    lab.crash(3);
    lab.restart(3);
    lab.run_for(2 * SECOND);
    assert_eq!(lab.status(3).chain, lab.status(1).chain);
}

#[test]
fn needed_member_catches_up_within_a_quarter_of_its_free_space() {
    for (free, expected) in [(1 << 20, 20..=20), (8 << 10, 1..=8)] {
        let mut lab = Lab::with_leader(3);
        lab.run_heartbeat_intervals(20);
        set_space(&mut lab, &[3], SpaceLevel::Spent, free);
        append_each(&mut lab, 0..20);
        lab.crash(2);
        lab.run_for(5 * SECOND);
        let applied = lab.status(3).last_index.0;
        assert!(expected.contains(&applied), "{applied} entries with {free} bytes free");
    }
}

#[test]
fn full_leader_transfers_leadership_to_a_member_with_space() {
    let mut lab = Lab::with_leader(5);
    lab.run_heartbeat_intervals(20);
    set_space(&mut lab, &[1, 5], SpaceLevel::Full, 0);
    lab.run_for(SECOND);
    assert!((2..=4).any(|n| lab.status(n).role == Role::Leader));
    assert_eq!(lab.member(2).node.disk_full(), None);
}
