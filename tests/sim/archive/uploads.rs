//! What is uploaded, and when the hold may rise.

use super::*;
use synod_log::MemberId;
use synod_log::value::Value;

#[test]
fn only_applied_slots_are_uploaded() {
    let mut log = Log::new(1);
    let applied = log.append(&[1], "chosen");
    log.append(&[1], "chosen later");
    let bucket = Bucket::new(&log);
    bucket.upload(&log, applied);
    assert_eq!(bucket.uploader().summary().last_slot, applied);
    bucket.upload(&log, log.end());
    bucket.check(&log, Target::End).unwrap();
}

#[test]
fn the_hold_waits_for_slots_snapshot_and_checkpoint() {
    let mut log = Log::new(1);
    log.append(&[1], "entry");
    let point = log.push(&Value::SnapshotPoint);
    // Two parts.
    log.save_checkpoint(9 << 20);
    let member = log.member_at(log.end());
    for rejected in ["origin", "slots/", "checkpoints/", "-9437184-1", "snapshots/"] {
        let bucket = Bucket::new(&log);
        let mut uploader = bucket.uploader();
        bucket.store.faults.lock().rejected = Some(rejected);
        for _ in 0..8 {
            drop(block_on(uploader.step(&member.view, &member)));
        }
        // Another member has supplied the snapshot.
        drop(block_on(uploader.upload(Name::Snapshot(Prefix::of(log.state(point))), &member.view, &member)));
        assert_eq!(uploader.archived_point(&member.view), None, "without {rejected}");
        bucket.store.faults.lock().rejected = None;
        while block_on(uploader.step(&member.view, &member)).unwrap() {}
        assert_eq!(uploader.archived_point(&member.view), Some(point));
        assert!(rejected != "origin" || bucket.check(&log, Target::End).unwrap().lost_checkpoints.is_empty());
    }
}

#[test]
fn a_log_has_stopped_when_every_member_has_uploaded_the_rest() {
    let mut log = Log::new(1);
    let earlier = log.append(&[1], "uploaded");
    log.append(&[1], "acknowledged by the last member only");
    let bucket = Bucket::new(&log);
    for (id, applied) in [(1, earlier), (2, earlier), (3, log.end())] {
        assert!(!bucket.uploader().summary().is_stopped);
        let member = log.member_at(applied);
        block_on(bucket.uploader().stop(MemberId(id), Time(log.clock.0 + 4 + id), &member.view, &member))
            .unwrap();
    }
    assert!(bucket.uploader().summary().is_stopped);
    bucket.check(&log, Target::Time(Time(log.clock.0 + 5))).unwrap();
    // The first member may have restarted after its marker.
    bucket.check(&log, Target::Time(Time(log.clock.0 + 6))).unwrap_err();
    block_on(bucket.uploader().resume(MemberId(2), &log.member_at(earlier).view)).unwrap();
    assert!(!bucket.uploader().summary().is_stopped);
}

#[test]
fn a_deleted_object_is_uploaded_again_while_a_member_has_its_slots() {
    let log = Log::new(1).with_trims(1);
    let bucket = Bucket::new(&log);
    bucket.follow(&log);
    bucket.store.write(&bucket.path(bucket.object_of(2)), None);
    bucket.check(&log, Target::End).unwrap_err();
    bucket.upload(&log, log.end());
    bucket.check(&log, Target::End).unwrap();
}

#[test]
fn after_a_gap_the_archive_begins_again_at_the_trim_point() {
    let log = Log::new(1).with_trims(6);
    let bucket = Bucket::new(&log);
    bucket.upload(&log, Slot(3));
    bucket.upload(&log, log.end());
    let ranges = bucket.uploader().summary().ranges;
    let indexes: Vec<_> = ranges.iter().map(|range| (range.first_index.0, range.last_index.0)).collect();
    assert_eq!(indexes, [(1, 2), (12, 12)]);
    bucket.check(&log, Target::End).unwrap();
    bucket.check(&log, Target::Index(Index(1))).unwrap();
    // Entry 11 is in the archive, but the source then still had entries that are not.
    for index in [5, 11] {
        let error = bucket.check(&log, Target::Index(Index(index))).unwrap_err();
        assert!(error.field() == "until" && error.to_string().contains("indexes 12 to 12"), "{error}");
    }
}

#[test]
fn an_archive_that_has_vanished_holds_the_log_until_it_is_uploaded_again() {
    let log = Log::new(1).with_trims(1);
    let (bucket, member) = (Bucket::new(&log), log.member_at(log.end()));
    bucket.upload(&log, Slot(2));
    let mut uploader = bucket.uploader();
    block_on(bucket.archive.delete(bucket.names())).unwrap();
    while block_on(uploader.step(&member.view, &member)).unwrap() {}
    block_on(uploader.refresh()).unwrap();
    assert_eq!((uploader.archived_point(&member.view), uploader.summary().ranges), (None, Vec::new()));
    while block_on(uploader.step(&member.view, &member)).unwrap() {}
    bucket.check(&log, Target::End).unwrap();
}

#[test]
fn the_hold_waits_for_a_checkpoint_of_each_name() {
    let mut log = Log::new(1);
    log.append(&[1], "entry");
    let point = log.push(&Value::SnapshotPoint);
    log.save_checkpoint(5);
    let bucket = Bucket::new(&log);
    let (mut uploader, member) = (bucket.uploader(), log.member_at(log.end()));
    while block_on(uploader.step(&member.view, &member)).unwrap() {}
    assert_eq!(uploader.archived_point(&member.view), Some(point));
    log.save_named_checkpoint("other", 6);
    assert_eq!(uploader.archived_point(&log.member_at(log.end()).view), None);
}
