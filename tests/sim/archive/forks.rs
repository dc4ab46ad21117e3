//! Two branches under one cluster id: a log that was rolled back, or a copy with the same backup settings.

use super::*;
use std::time::Duration;
use synod_archive::{branch_objects, delete_merged, expired_objects, merge, verify};
use synod_log::value::Value;

/// The bucket with the branch of `log` chosen.
fn branch_of(bucket: &Bucket, log: &Log) -> Bucket {
    let branches = bucket.uploader().summary().branches;
    let own = branches.iter().find(|branch| branch.tip.digest == log.last().chain().digest).unwrap();
    Bucket { store: bucket.store.clone(), archive: bucket.archive.clone().with_branch(Some(own.id)) }
}

fn compact(bucket: &Bucket) {
    block_on(merge(&bucket.archive, OBJECT_BYTES)).unwrap();
    block_on(delete_merged(&bucket.archive, Time::LATEST)).unwrap();
}

fn assert_restorable(bucket: &Bucket, log: &Log) {
    bucket.check(log, Target::End).unwrap();
    assert_eq!(block_on(verify(&bucket.archive, Slot(0), &mut drop)).unwrap().errors().next(), None);
}

#[test]
fn both_branches_are_restorable_until_one_is_deleted() {
    // The second branch ends before the first, level with it, and after it; it forks between objects or inside one.
    for (rounds, is_merged) in [(1, false), (2, false), (4, false), (1, true), (2, true), (4, true)] {
        for deletes_first in [false, true] {
            let shared = Log::new(1).with_trims(2);
            let (first, mut second) = (shared.clone().with_trims(2), shared);
            second.clock.0 += 1;
            let second = second.with_trims(rounds);
            let bucket = Bucket::new(&first);
            bucket.follow(&first);
            is_merged.then(|| compact(&bucket));
            bucket.follow(&second);
            compact(&bucket);
            assert_eq!(block_on(expired_objects(&bucket.archive, Duration::from_secs(1))), Ok(Vec::new()));
            assert_eq!(bucket.restore(Target::End).unwrap_err().reason(), "ArchiveForked");
            [&first, &second].into_iter().for_each(|log| assert_restorable(&branch_of(&bucket, log), log));

            let (unwanted, kept) = if deletes_first { (&first, &second) } else { (&second, &first) };
            let last = branch_of(&bucket, kept);
            let objects = block_on(branch_objects(&branch_of(&bucket, unwanted).archive)).unwrap();
            block_on(bucket.archive.delete(objects)).unwrap();
            assert_restorable(&bucket, kept);
            assert_eq!(block_on(branch_objects(&last.archive)).unwrap_err().field(), "branch");
        }
    }
}

#[test]
fn the_hold_does_not_rise_over_the_objects_of_a_copy() {
    let [ours, theirs] = ["ours", "theirs"].map(|payload| {
        let mut log = Log::new(1);
        log.append(&[1], payload);
        log.push(&Value::SnapshotPoint);
        log
    });
    let (bucket, member) = (Bucket::new(&ours), ours.member_at(ours.end()));
    bucket.follow(&theirs);
    let mut uploader = bucket.uploader();
    // The slots, then the snapshot.
    for _ in 0..2 {
        block_on(uploader.compare(&member.view, &member)).unwrap();
        assert_eq!(uploader.archived_point(&member.view), None);
        block_on(uploader.step(&member.view, &member)).unwrap();
    }
    assert_eq!(uploader.archived_point(&member.view), Some(ours.end()));
}

#[test]
fn an_idle_log_shows_that_a_copy_is_not_its_continuation() {
    let mut idle = Log::new(1).with_trims(1);
    let bucket = Bucket::new(&idle);
    bucket.follow(&idle.clone().with_trims(1));
    let operation = bucket.uploader().required_operation(&idle.member_at(idle.end()).view).unwrap();
    idle.batch(vec![operation]);
    bucket.upload(&idle, idle.end());
    assert_restorable(&branch_of(&bucket, &idle), &idle);
    assert_eq!(bucket.uploader().required_operation(&idle.member_at(idle.end()).view), None);
}

#[test]
fn the_checkpoint_of_another_branch_replaces_none() {
    let shared = Log::new(1).with_trims(2);
    let [ours, theirs] = [7, 8].map(|length| {
        let mut log = shared.clone();
        for _ in 0..10 {
            log.append(&[1], "entry");
            log.save_checkpoint(length);
        }
        log
    });
    let bucket = Bucket::new(&shared);
    bucket.follow(&theirs);
    let (mut uploader, member) = (bucket.uploader(), ours.member_at(ours.end()));
    bucket.store.faults.lock().rejected = Some("checkpoints/");
    while block_on(uploader.step(&member.view, &member)).is_ok() {}
    let restored = branch_of(&bucket, &ours).check(&ours, Target::End).unwrap().state;
    assert_eq!(restored.checkpoints().get("app").last(), shared.last().checkpoints().get("app").last());
}
