//! Targets, overlaps and gaps.

use super::logs::SECOND;
use super::*;
use synod_log::value::Value;

fn log_of(entries: usize) -> Log {
    let mut log = Log::new(1);
    for _ in 0..entries {
        log.append(&[1], "entry");
    }
    log
}

#[test]
fn a_restore_has_the_entries_that_the_source_had() {
    let log = Log::new(1).with_trims(5);
    let bucket = Bucket::new(&log);
    bucket.follow(&log);
    for index in 1..=10 {
        bucket.check(&log, Target::Index(Index(index))).unwrap();
    }
    let (_, sink) = bucket.restore(Target::End).unwrap();
    assert_eq!(sink.start.unwrap().applied(), log.last().trimming().base.slot, "nothing earlier is read");
}

#[test]
fn a_batch_is_cut_between_requests() {
    let mut log = Log::new(1);
    log.append(&[2, 3, 1], "entry");
    let bucket = Bucket::new(&log);
    bucket.follow(&log);
    for index in [2, 5, 6] {
        bucket.check(&log, Target::Index(Index(index))).unwrap();
    }
    let error = |index| bucket.check(&log, Target::Index(Index(index))).unwrap_err().to_string();
    assert!(error(4).contains("restore to index 2 or 5"), "{}", error(4));
    assert!(error(0).contains("indexes 1 to 6") && error(7).contains("indexes 1 to 6"));
}

#[test]
fn a_time_needs_a_later_entry_or_a_heartbeat() {
    let log = log_of(3);
    let bucket = Bucket::new(&log);
    bucket.upload(&log, log.end());
    let restore =
        |time: u64| bucket.check(&log, Target::Time(Time(time))).map(|done| done.source.last_index().0);
    assert_eq!(restore(log.clock.0 - 1), Ok(2));
    let error = restore(log.clock.0).unwrap_err().to_string();
    assert!(error.contains("the latest provable time is 1970-01-01T00:16:42.999999Z"), "{error}");
    let later = log.clock.0 + 60 * SECOND;
    bucket.put_heartbeat(&log, Time(later));
    assert_eq!(restore(later), Ok(3));
    assert!(restore(later + 1).is_err() && restore(SECOND).is_err());
}

#[test]
fn overlapping_objects_are_applied_once() {
    let log = log_of(8);
    let bucket = Bucket::new(&log);
    bucket.upload(&log, Slot(2));
    let mut late = bucket.uploader();
    bucket.upload(&log, Slot(4));
    bucket.upload(&log, Slot(6));
    bucket.store.write(&bucket.path(bucket.object_of(2)), None);
    let first = Bucket::new(&log);
    first.upload(&log, Slot(5));
    let name = first.object_of(1);
    bucket.store.write(&bucket.path(name), Some(first.store.read(&first.path(name))));
    let member = log.member_at(log.end());
    while block_on(late.step(&member.view, &member)).unwrap() {}
    bucket.check(&log, Target::End).unwrap();
}

#[test]
fn a_gap_fails_the_restore() {
    let log = log_of(5);
    for (slot, missing) in [(1, "slots 1 to 1"), (4, "slots 4 to 4"), (6, "slots 6 to 6")] {
        let bucket = Bucket::new(&log);
        bucket.follow(&log);
        bucket.store.write(&bucket.path(bucket.object_of(slot)), None);
        let error = bucket.restore(Target::End).unwrap_err();
        assert!(matches!(&error, Error::Gap(text) if text.contains(missing)), "{error}");
        assert_eq!(bucket.check(&log, Target::Index(Index(1))).is_ok(), slot > 1);
    }
}

#[test]
fn an_object_with_another_chain_fails_the_restore() {
    let mut ours = log_of(1);
    ours.append(&[1, 1], "entry");
    let bucket = Bucket::new(&ours);
    bucket.upload(&ours, Slot(2));
    // The same values had other outcomes at this member.
    let mut diverged = ours.member_at(Slot(3));
    diverged.view.end.chain ^= 1;
    block_on(bucket.uploader().step(&diverged.view, &diverged)).unwrap();
    // Also where the target comes before the end of the object.
    for target in [Target::End, Target::Index(Index(2))] {
        let error = bucket.restore(target).unwrap_err();
        assert!(
            matches!(&error, Error::Conflict(object) if object.ends_with(&bucket.object_of(3).to_string())),
            "{error}"
        );
    }
}

#[test]
fn objects_that_vanish_are_replaced_by_their_merge() {
    let log = log_of(5);
    let bucket = Bucket::new(&log);
    bucket.follow(&log);
    let mut restore = Restore::new(bucket.archive.clone(), MemorySink::default());
    block_on(restore.advance(Target::Index(Index(99)), &mut drop)).unwrap_err();
    let small = bucket.path(bucket.object_of(3));
    block_on(synod_archive::merge(&bucket.archive, OBJECT_BYTES)).unwrap();
    bucket.store.faults.lock().vanishing = vec![small];
    block_on(restore.advance(Target::End, &mut drop)).unwrap();
    assert_eq!(&restore.complete(0).unwrap().0.source, log.last());
    // Without a replacement the restore fails.
    let merged = bucket.path(bucket.object_of(3));
    bucket.store.faults.lock().vanishing = vec![merged];
    assert!(matches!(bucket.restore(Target::End), Err(Error::Gap(_))));
}

#[test]
fn a_standby_reads_only_what_is_new_and_goes_back_for_an_earlier_target() {
    let log = log_of(5);
    let bucket = Bucket::new(&log);
    let mut standby = Restore::new(bucket.archive.clone(), MemorySink::default());
    let mut advance = |target| {
        let mut indexes = Vec::new();
        block_on(standby.advance(target, &mut |progress| indexes.push(progress.index.0)))
            .map(|()| indexes)
            .ok()
    };
    bucket.upload(&log, Slot(3));
    assert_eq!((advance(Target::End), advance(Target::Index(Index(5)))), (Some(vec![2]), None));
    bucket.upload(&log, log.end());
    assert_eq!([Target::Index(Index(5)); 2].map(&mut advance), [Some(vec![5]), Some(vec![])]);
    assert_eq!(advance(Target::Index(Index(3))), Some(vec![2, 3]));
    let (completion, sink) = standby.complete(0).unwrap();
    sink.check(&log, &completion);
}

#[test]
fn a_checkpoint_that_was_not_uploaded_yet_is_reported_and_forgotten() {
    let mut log = Log::new(1).with_trims(2);
    let bucket = Bucket::new(&log);
    bucket.follow(&log);
    log.append(&[1], "entry");
    log.save_checkpoint(7);
    let member = log.member_at(log.end());
    block_on(bucket.uploader().step(&member.view, &member)).unwrap();
    let completion = bucket.check(&log, Target::End).unwrap();
    assert_eq!((completion.lost_checkpoints, completion.state.trim_limit()), (vec![Index(5)], Index(4)));
}

#[test]
fn a_failed_listing_is_not_an_empty_archive() {
    let bucket = Bucket::new(&Log::new(1));
    assert_eq!(block_on(bucket.archive.repository().summaries()), Ok(Vec::new()));
    bucket.store.faults.lock().permille = 1_000;
    assert!(matches!(block_on(bucket.archive.repository().summaries()), Err(Error::Store(_))));
}

#[test]
fn nothing_after_the_target_is_applied() {
    let mut log = log_of(3);
    let (point, then) = (log.push(&Value::SnapshotPoint), Time(log.clock.0 + 1));
    log.push(&Value::Trim { through: point });
    for has_later_entry in [false, true] {
        has_later_entry.then(|| log.append(&[1], "later"));
        // An object for each slot, and one for all.
        let buckets = [Bucket::new(&log), Bucket::new(&log)];
        for (merges, bucket) in [false, true].into_iter().zip(buckets) {
            bucket.follow(&log);
            bucket.put_heartbeat(&log, Time(log.clock.0 + 1));
            merges.then(|| block_on(synod_archive::merge(&bucket.archive, OBJECT_BYTES)).unwrap());
            for target in [Target::Time(then), Target::Index(Index(3))] {
                // A standby has applied the trim already.
                let mut standby = Restore::new(bucket.archive.clone(), MemorySink::default());
                [Target::End, target]
                    .into_iter()
                    .for_each(|to| block_on(standby.advance(to, &mut drop)).unwrap());
                for done in [bucket.check(&log, target).unwrap(), standby.complete(0).unwrap().0] {
                    assert_eq!(
                        (done.state.trimming().base.index, done.state.last_index()),
                        (Index(0), Index(3)),
                        "{target}"
                    );
                }
            }
        }
    }
}

#[test]
fn an_older_checkpoint_replaces_those_that_were_never_uploaded() {
    let mut log = Log::new(1).with_trims(2);
    let bucket = Bucket::new(&log);
    bucket.follow(&log);
    for _ in 0..20 {
        log.append(&[1], "entry");
        log.save_checkpoint(7);
    }
    bucket.upload(&log, log.end());
    let completion = bucket.check(&log, Target::Index(Index(14))).unwrap();
    assert_eq!((completion.lost_checkpoints.len(), completion.state.trim_limit()), (8, Index(4)));
}

#[test]
fn each_name_is_restored_from_its_own_checkpoints() {
    let mut log = Log::new(1).with_trims(2);
    log.append(&[1], "entry");
    log.save_named_checkpoint("other", 5);
    let bucket = Bucket::new(&log);
    bucket.follow(&log);
    for name in ["app"; 8].into_iter().chain(["new"]) {
        log.append(&[1], "entry");
        log.save_named_checkpoint(name, 7);
    }
    // The slots, but none of the states that they list.
    let member = log.member_at(log.end());
    block_on(bucket.uploader().step(&member.view, &member)).unwrap();
    let restored = bucket.check(&log, Target::End).unwrap().state.checkpoints().clone();
    let newest: Vec<_> = restored.holds().map(|(name, _, index)| (name, index.0)).collect();
    assert_eq!(newest, [("app", 4), ("other", 5)]);
}
