//! However long the trim was held back, the log has a snapshot point to trim to (docs: design/storage.md, "A full disk").

use super::snapshots::{append_entries, lab_with_retention, run_heartbeat};
use crate::common::lab::Lab;
use bytes::Bytes;
use synod_log::limits;
use synod_log::value::{Append, ConsumerOperation, Operation};
use synod_paxos::space::{SpaceLevel, Volume};
use synod_paxos::{Index, Input};

fn submit(lab: &mut Lab, request: u64, operation: Operation) {
    lab.submit(1, request, operation);
    lab.settle();
    run_heartbeat(lab, None);
    lab.log.clear();
}

/// Nothing is appended after the consumer is removed, as on a full disk.
#[test]
fn removing_a_forgotten_consumer_frees_the_log() {
    let mut lab = lab_with_retention();
    lab.input(1, Input::Volume(Volume { level: SpaceLevel::Plenty, free: 1 << 20, size: 1 << 20 }));
    submit(
        &mut lab,
        0,
        Operation::Consumer(ConsumerOperation::Set { name: "forgotten".into(), index: Index(0) }),
    );
    append_entries(&mut lab, 1..100, None);
    assert_eq!(lab.status(1).snapshot_points, limits::SNAPSHOT_POINTS / 2);
    let large = Bytes::from(vec![7; 2 << 10]);
    (100..200).for_each(|n| submit(&mut lab, n, Operation::Append(Append::plain(vec![large.clone()]))));
    assert_eq!(lab.status(1).first_index, Index(1));
    submit(&mut lab, 200, Operation::Consumer(ConsumerOperation::Remove { name: "forgotten".into() }));
    (0..5).for_each(|_| run_heartbeat(&mut lab, None));
    for n in 1..=3 {
        let status = lab.status(n);
        let retained = status.last_index.0 + 1 - status.first_index.0;
        assert!((4..=64).contains(&retained), "member {n} retains {retained} entries of 2 KiB");
    }
}

/// Returns members without a retention, on volumes of `size` bytes.
fn with_volume_size(size: u64) -> Lab {
    let mut lab = Lab::with_leader(3);
    lab.input(1, Input::Volume(Volume { level: SpaceLevel::Plenty, free: size, size }));
    lab
}

#[test]
fn small_volume_has_snapshot_points() {
    let mut lab = with_volume_size(128 << 10);
    let large = Bytes::from(vec![7; 2 << 10]);
    (0..40).for_each(|n| submit(&mut lab, n, Operation::Append(Append::plain(vec![large.clone()]))));
    let snapshot_points = &lab.member(1).node.system().unwrap().trimming().points;
    // One for each seal: a sixteenth of the volume.
    assert!(
        snapshot_points.iter().map(|point| point.index).eq((4..=40).step_by(4).map(Index)),
        "{snapshot_points:?}"
    );
}

/// Consumers and sessions fill the log, too. A retention by age deletes their slots once it has a point to trim to.
#[test]
fn slots_without_entries_get_snapshot_points() {
    let mut lab = with_volume_size(64 << 10);
    (0..100).for_each(|n| {
        submit(
            &mut lab,
            n,
            Operation::Consumer(ConsumerOperation::Set { name: "idle".into(), index: Index(0) }),
        )
    });
    assert!(lab.status(1).snapshot_points > 0);
}
