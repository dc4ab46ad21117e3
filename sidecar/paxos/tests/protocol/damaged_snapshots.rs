//! Snapshots that are damaged on the disk (docs: design/storage.md, "The scrubber").

use super::snapshots::{append_entries, lab_with_retention, run_heartbeat};
use crate::common::lab::{Lab, inject, m};
use bytes::Bytes;
use synod_log::membership::Change;
use synod_log::value::{ConsumerOperation, Operation};
use synod_paxos::messages::{SnapshotChunk, SnapshotRequest};
use synod_paxos::status::MemberState;
use synod_paxos::{AdminCommand, Input, Message, Notice, Output, Slot};

/// docs: design/storage.md, "The scrubber": a snapshot that is found damaged is rewritten from memory.
#[test]
fn a_damaged_snapshot_is_written_again() {
    let mut lab = lab_with_retention();
    append_entries(&mut lab, 1..20, None);
    let trim = lab.status(2).trim_through;
    let whole = lab.members.get_mut(&m(2)).unwrap().disk.snapshots.insert(trim, "damaged".into());
    let reported = |lab: &mut Lab, slot| {
        lab.input(2, Input::DamagedSnapshot(slot));
        lab.settle();
        lab.member(2).outputs.iter().any(|output| {
            matches!(output, Output::Notice(synod_paxos::Notice::DamagedSnapshot { slot: of, healed: true }) if *of == slot)
        })
    };
    assert!(reported(&mut lab, trim));
    assert_eq!(lab.member(2).disk.snapshots.get(&trim), whole.as_ref());
    // A snapshot that was trimmed in the meantime is not restored.
    assert!(!reported(&mut lab, Slot(1)));
    assert!(!lab.member(2).disk.snapshots.contains_key(&Slot(1)));
}

/// A damaged snapshot that is not in memory is fetched from the disk of any peer.
#[test]
fn a_damaged_snapshot_that_is_not_served_heals_from_a_peer() {
    let mut lab = lab_with_retention();
    append_entries(&mut lab, 1..10, None);
    let consumer = Operation::Consumer(ConsumerOperation::Set {
        name: "forgotten".into(),
        index: lab.status(1).first_index,
    });
    lab.submit(1, 90, consumer);
    lab.settle();
    append_entries(&mut lab, 100..140, None);
    let last = *lab.member(2).disk.snapshots.keys().next_back().unwrap();
    assert!(last > lab.status(2).trim_through);
    let whole = lab.member(2).disk.snapshots.insert(last, "damaged".into());
    lab.input(2, Input::DamagedSnapshot(last));
    lab.settle();
    assert_eq!(lab.member(2).disk.snapshots.get(&last), whole.as_ref());
}

#[test]
fn a_removed_member_requests_no_snapshot() {
    let mut lab = lab_with_retention();
    append_entries(&mut lab, 1..40, None);
    let cluster = lab.status(1).cluster.unwrap();
    let change = Change::Remove { member: m(3) };
    lab.admin(1, AdminCommand::Change { cluster, expected_version: 1, operation: [1; 16], change });
    (0..100).for_each(|_| run_heartbeat(&mut lab, None));
    assert_eq!(lab.status(3).state, MemberState::Removed);
    let last = *lab.member(3).disk.snapshots.keys().next_back().unwrap();
    lab.input(3, Input::DamagedSnapshot(last));
    assert!(!lab.messages.iter().any(|incoming| matches!(incoming.message, Message::SnapshotRequest(_))));
}

/// A peer that responds with other bytes is not asked more often than a silent one. In the end the
/// member reports that no peer could help.
#[test]
fn snapshot_repair_stops_if_peers_have_other_bytes() {
    let mut lab = lab_with_retention();
    append_entries(&mut lab, 1..10, None);
    append_entries(&mut lab, 100..140, None);
    // Drop it from every member's memory.
    (0..30).for_each(|_| run_heartbeat(&mut lab, None));
    let last = *lab.member(2).disk.snapshots.keys().next_back().unwrap();
    lab.input(2, Input::DamagedSnapshot(last));
    let is_request = |i: &synod_paxos::Incoming| {
        i.from == m(2)
            && matches!(i.message, Message::SnapshotRequest(SnapshotRequest { slot, .. }) if slot == last)
    };
    let other = Bytes::from_static(b"other");
    let mut requests = Vec::new();
    while let Some(at) = lab.messages.iter().position(is_request) {
        let to = lab.messages.remove(at).unwrap().to;
        requests.push(to.0);
        assert!(requests.len() < 100, "unbounded requests: {requests:?}");
        let (total, digest) = (other.len() as u64, xxhash_rust::xxh3::xxh3_128(&other));
        inject(
            &mut lab,
            to.0,
            2,
            SnapshotChunk { slot: last, total, digest, offset: 0, bytes: other.clone() },
        );
    }
    assert!(requests.contains(&1) && requests.contains(&3), "{requests:?}");
    let given_up = |output: &Output| matches!(output, Output::Notice(Notice::DamagedSnapshot { slot, healed: false }) if *slot == last);
    assert!(lab.member(2).outputs.iter().any(given_up), "{requests:?}");
}

/// An unknown field is no damage: fetching the snapshot again would never end, and skipping the field would diverge.
#[test]
fn snapshot_of_a_newer_version_halts_its_receiver() {
    let mut lab = lab_with_retention();
    append_entries(&mut lab, 1..4, None);
    lab.disconnect(3);
    append_entries(&mut lab, 4..60, Some(3));
    let (slot, applied) = (lab.member(1).disk.trim_through, lab.status(3).applied);
    // The state is a CBOR array, whose second byte is its number of fields. The empty list of machines is left out at its end.
    let mut newer = lab.member(1).disk.snapshots[&slot].to_vec();
    newer[1] += 2;
    newer.extend([0x80, 7]);
    let (total, digest) = (newer.len() as u64, xxhash_rust::xxh3::xxh3_128(&newer));
    inject(&mut lab, 1, 3, SnapshotChunk { slot, total, digest, offset: 0, bytes: newer.into() });
    lab.settle_without(3);
    assert!(matches!(lab.status(3).state, MemberState::Halted(_)));
    assert_eq!(lab.status(3).applied, applied);
}
