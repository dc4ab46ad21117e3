//! History files in the archive. Their bytes are arbitrary here; `history` tests what they contain.

use super::erasures::files::follow_up;
use super::logs::{Log, checkpoint_content, history_file};
use super::{Bucket, MemorySink, test_keys};
use futures::executor::block_on;
use std::time::Duration;
use synod_archive::{
    Deletion, Error, Keys, Mode, Name, Order, Takeover, Target, check_remote_copy, expired_objects,
    expired_predecessors, purged_through, verify,
};
use synod_log::history::{Outcome, Range, RemoteCheck, Report, Work};
use synod_log::value::{
    Append, ArchiveOperation, Entry, HistoryOperation, Operation, SystemEntryKind, Value,
};
use synod_log::{ClusterId, Index, MemberId, Slot};

fn run_task(log: &mut Log, work: Work) {
    log.batch(vec![HistoryOperation::Begin(work).into()]);
    let (task, mut outcome) = (log.last().history().task.clone().unwrap(), Outcome::default());
    outcome.file = Some(history_file(task.range, 1_000 + log.end().0));
    for member in [MemberId(1), MemberId(2)] {
        let report = Report {
            task: task.id,
            member,
            outcome: Some(outcome.clone()),
            peers: vec![MemberId(2)],
            is_overdue: false,
        };
        log.batch(vec![HistoryOperation::Report(report.into()).into()]);
    }
}

fn append_and_seal(log: &mut Log) {
    log.append(&[1], "an entry");
    let through = log.push(&Value::SnapshotPoint);
    run_task(log, Work::Seal(through));
    log.push(&Value::Trim { through });
    assert_eq!(log.last().trimming().base.slot, through);
}

/// A log of eight sealed entries, whose second and third files were merged early.
fn log_with_history() -> Log {
    let mut log = Log::new(1);
    log.save_checkpoint(10);
    (0..3).for_each(|_| append_and_seal(&mut log));
    run_task(&mut log, Work::Rewrite(Range { after: Index(1), through: Index(3) }));
    (0..5).for_each(|_| append_and_seal(&mut log));
    log
}

fn history_objects(bucket: &Bucket) -> Vec<Name> {
    bucket.names().into_iter().filter(|name| matches!(name, Name::History(..))).collect()
}

#[test]
fn archive_is_restorable_after_every_object() {
    let log = log_with_history();
    let bucket = Bucket::new(&log);
    bucket.upload(&log, Slot(3));
    for member in (4..=log.end().0).map(|slot| log.member_at(Slot(slot))) {
        let mut uploader = bucket.uploader();
        while block_on(uploader.step(&member.view, &member)).unwrap() {
            let (completion, sink) = bucket.restore(Target::End).unwrap();
            sink.check(&log, &completion);
        }
        assert_eq!(uploader.archived_history(&member.view), member.view.manifest.version);
    }
    (1..=8).for_each(|index| drop(bucket.check(&log, Target::Index(Index(index))).unwrap()));
}

#[test]
fn only_replaced_files_expire() {
    let log = log_with_history();
    let bucket = Bucket::new(&log);
    bucket.follow(&log);
    assert_eq!(history_objects(&bucket).len(), 9);
    let expired = block_on(expired_objects(&bucket.archive, Duration::from_secs(5))).unwrap();
    block_on(bucket.archive.delete(expired)).unwrap();
    assert_eq!(history_objects(&bucket).len(), 7);
    assert_eq!(bucket.check(&log, Target::End).unwrap().lost_checkpoints, []);
}

#[test]
fn missing_file_fails_restore_and_verification_until_it_is_uploaded_again() {
    let log = log_with_history();
    let bucket = Bucket::new(&log);
    bucket.follow(&log);
    let lost = history_objects(&bucket)[0];
    block_on(bucket.archive.delete([lost])).unwrap();
    let failures = || block_on(verify(&bucket.archive, Slot(0), &mut drop)).unwrap().failures;
    assert!(matches!(failures()[..], [(name, Error::Missing(_))] if name == lost));
    assert!(matches!(bucket.restore(Target::End), Err(Error::Missing(_))));
    bucket.upload(&log, log.end());
    assert_eq!(failures(), []);
}

#[test]
fn erasure_is_listed_by_earlier_restores_until_it_expires_from_a_merged_object() {
    let mut log = Log::new(1);
    log.append(&[1], "a secret");
    let entries = vec![Entry::tombstone("user:1", SystemEntryKind::Erase).unwrap()];
    log.batch(vec![Operation::Append(Append::of(entries)), HistoryOperation::Purge.into()]);
    follow_up(&mut log);
    (0..2).for_each(|_| append_and_seal(&mut log));
    let bucket = Bucket::new(&log);
    bucket.follow(&log);
    block_on(synod_archive::merge(&bucket.archive, 1 << 20)).unwrap();

    let mut takeover = Takeover::new(bucket.archive.repository().clone(), MemorySink::default());
    takeover.erasures = synod_archive::ErasurePolicy::Undo;
    let (target, new_cluster) = (Target::Index(Index(1)), ClusterId([9; 16]));
    let order =
        Order { mode: Mode::Copy, source: None, branch: None, target, is_confirmed: true, new_cluster };
    block_on(takeover.poll(&order, &|| Ok(None), &|| Duration::ZERO, &mut drop)).unwrap();
    assert!(takeover.status().warnings.iter().any(|warning| warning.contains("undoes 1 deletions")));
    let erasure = Deletion { index: Index(2), stream: "user:1".into(), is_erasure: true };
    assert_eq!(takeover.complete().unwrap().0.undone_deletions, [erasure]);

    for _ in 0..5 {
        let slot = log.batch(Vec::new());
        bucket.upload(&log, slot);
    }
    assert_eq!(block_on(purged_through(&bucket.archive)), Ok(Index(0)));
    let expired = block_on(expired_objects(&bucket.archive, Duration::from_secs(1))).unwrap();
    block_on(bucket.archive.delete(expired)).unwrap();
    assert_eq!(block_on(purged_through(&bucket.archive)), Ok(Index(2)));
    bucket.check(&log, Target::End).unwrap();
}

#[test]
fn ranged_reads_are_exact_and_need_none_of_the_users_keys() {
    const PART: u64 = 8 << 20;
    let (log, file) = (Log::new(1), history_file(Range::default(), PART + 40_000));
    let (content, mut member) = (checkpoint_content(file.length), log.member_at(log.end()));
    std::sync::Arc::make_mut(&mut member.view.manifest).files.push(file.clone());
    let other_keys = Keys::parse([("new".to_owned(), "09".repeat(32))].into()).unwrap();
    for is_encrypted in [false, true] {
        let keys = if is_encrypted { test_keys() } else { Keys::default() };
        let bucket = Bucket::with_keys(&log, Bucket::new(&log).store, keys);
        assert_eq!(block_on(check_remote_copy(&bucket.archive, &file, Some(&member))), Ok(true));
        let read = |bytes| block_on(bucket.archive.read_history(&file, bytes));
        for bytes in [0..0, 0..1, 16_383..16_385, PART - 1..PART, PART - 9..PART + 9, PART..file.length] {
            assert!(read(bytes.clone()).unwrap() == content[bytes.start as usize..bytes.end as usize]);
        }
        let rotated = Bucket::with_keys(&log, bucket.store.clone(), other_keys.clone());
        assert_eq!(block_on(rotated.archive.is_history_intact(&file)), Ok(true));
        // Frames that were written without the file's key are forged.
        let mut secret = file.clone();
        secret.layout.key.0[0] ^= 1;
        assert_eq!(block_on(rotated.archive.is_history_intact(&secret)), Ok(false));

        let path = bucket.path(history_objects(&bucket)[1]);
        let object = bucket.store.read(&path);
        assert_eq!(object.windows(17).any(|bytes| bytes == b"application state"), !is_encrypted);
        let frame = 12 + (16 << 10) + 16;
        let moved = [&object[..frame], &object[..frame], &object[2 * frame..]].concat();
        for damaged in [moved.into(), object.slice(..frame + 100), object.slice(..frame)] {
            bucket.store.write(&path, Some(damaged));
            assert!(matches!(read(PART + 20_000..PART + 20_001), Err(Error::Damaged { .. })));
            read(PART - 1..PART + 1).unwrap();
        }
    }
}

#[test]
fn former_log_keeps_its_history_while_it_runs() {
    let log = log_with_history();
    let bucket = Bucket::new(&log);
    bucket.follow(&log);
    let (repository, cluster) = (bucket.archive.repository(), ClusterId([9; 16]));
    let mut takeover = Takeover::new(repository.clone(), MemorySink::default());
    let order = Order { source: Some(log.genesis.cluster), ..Order::new(Mode::Force, cluster) };
    block_on(takeover.poll(&order, &|| Ok(Some(repository.clone())), &|| Duration::ZERO, &mut drop)).unwrap();
    let mut successor = log.restored(&takeover.complete().unwrap().1, cluster);
    let own = Bucket::with_keys(&successor, bucket.store.clone(), Keys::default());
    for _ in 0..3 {
        let slot = successor.append(&[1], "an entry");
        own.upload(&successor, slot);
    }
    let expired = || block_on(expired_predecessors(&own.archive, Duration::from_secs(1))).unwrap().len();
    assert_eq!(expired(), 0);
    block_on(bucket.archive.delete([Name::Heartbeat])).unwrap();
    assert_eq!(expired(), 1);
}

#[test]
fn only_a_check_of_the_held_archive_counts() {
    let mut log = log_with_history();
    log.batch(vec![
        Operation::Archive(ArchiveOperation::Hold { destination: 2 }),
        HistoryOperation::SetTiering { is_enabled: true, local_bytes: None }.into(),
        HistoryOperation::Archived { destination: 2, version: 1 }.into(),
    ]);
    for destination in [1, 2] {
        log.batch(vec![
            HistoryOperation::Checked(RemoteCheck { destination, version: 1, is_intact: true }).into(),
        ]);
        assert_eq!(log.last().history().has_remote_files(), destination == 2);
    }
}
