//! Which log a restore takes, when it may replace its source, and what the source then does.

use super::*;
use std::time::Duration;
use synod_archive::{
    ErasurePolicy, Lineage, Mode, Order, Readiness, SOURCE_TIMEOUT, Takeover, expired_predecessors,
};
use synod_log::ClusterId;
use synod_log::value::{DemotionOperation, Operation};

const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// A restore under the name of its source.
struct Attempt {
    takeover: Takeover<MemorySink>,
    order: Order,
    now: Duration,
}

impl Attempt {
    fn new(bucket: &Bucket, order: Order) -> Attempt {
        let takeover = Takeover::new(bucket.archive.repository().clone(), MemorySink::default());
        Attempt { takeover, order, now: Duration::ZERO }
    }

    fn poll(&mut self) -> Result<Readiness> {
        self.now += POLL_INTERVAL;
        let (backup, now) = (self.takeover.repository().clone(), self.now);
        block_on(self.takeover.poll(&self.order, &|| Ok(Some(backup.clone())), &|| now, &mut drop))
    }

    /// Returns for how long it had to wait.
    fn wait(&mut self) -> Result<Duration> {
        let began = self.now;
        while self.poll()? != Readiness::Ready {
            assert!(self.now < began + 2 * SOURCE_TIMEOUT, "it waits for ever");
        }
        Ok(self.now - began)
    }

    fn finish(mut self, source: &Log) -> Result<Log> {
        self.wait()?;
        Ok(source.restored(&self.takeover.complete()?.1, self.order.new_cluster))
    }
}

fn order(mode: Mode, new_id: u8) -> Order {
    Order::new(mode, ClusterId([new_id; 16]))
}

fn forced(source: &Log, new_id: u8) -> Order {
    Order { source: Some(source.genesis.cluster), ..order(Mode::Force, new_id) }
}

/// Appends an entry, and uploads the log beside the archive of `bucket`.
fn append(bucket: &Bucket, log: &mut Log) -> Bucket {
    log.append(&[1], "entry");
    let own = Bucket {
        store: bucket.store.clone(),
        archive: bucket.archive.repository().archive(log.genesis.cluster),
    };
    own.upload(log, log.end());
    own
}

/// A log of two entries, and its archive.
fn archived(keys: Keys) -> (Log, Bucket) {
    let mut log = Log::new(1);
    log.append(&[1], "entry");
    let bucket = append(&Bucket::with_keys(&log, Arc::new(FaultyStore::new(1)), keys), &mut log);
    (log, bucket)
}

/// The log that a recovery from a lost quorum makes of `source`.
fn recover(source: &Log, new_id: u8) -> Log {
    source.restored(
        &MemorySink { start: Some(source.last().clone()), ..MemorySink::default() },
        ClusterId([new_id; 16]),
    )
}

fn lineages(bucket: &Bucket) -> Vec<Lineage> {
    block_on(bucket.archive.repository().summaries())
        .unwrap()
        .iter()
        .filter_map(|summary| summary.lineage)
        .collect()
}

#[test]
fn one_manifest_restores_the_newest_log_after_each_disaster() {
    let (mut log, bucket) = archived(Keys::default());
    let first = log.genesis.cluster;
    let manifest =
        |id| Order { source: Some(first), target: Target::Index(Index(1)), ..order(Mode::Takeover, id) };
    assert_eq!(Attempt::new(&bucket, manifest(2)).poll().unwrap_err().reason(), "ConfirmationRequired");
    log = Attempt::new(&bucket, Order { is_confirmed: true, ..manifest(2) }).finish(&log).unwrap();
    for (id, entries) in [(3, 2), (4, 3), (5, 4)] {
        append(&bucket, &mut log);
        // This one is lost before its first upload.
        Attempt::new(&bucket, manifest(10 + id)).finish(&log).unwrap();
        let mut attempt = Attempt::new(
            &bucket,
            Order { target: manifest(id).target, ..if id == 4 { forced(&log, id) } else { manifest(id) } },
        );
        // Only the user knows that the lost log has no ledger elsewhere.
        attempt.takeover.erasures = ErasurePolicy::SkipUnreadable;
        attempt.poll().unwrap();
        assert!(attempt.takeover.status().warnings[0].contains("an earlier restore has used this choice"));
        log = attempt.finish(&log).unwrap();
        assert_eq!(log.last().last_index(), Index(entries));
    }
}

/// Regression: the restore took the first successor, and silently lacked the entries of the second.
#[test]
fn a_restore_asks_if_a_second_successor_archives_elsewhere() {
    for has_archived in [false, true] {
        let (log, bucket) = archived(Keys::default());
        let mut first = Attempt::new(&bucket, forced(&log, 2)).finish(&log).unwrap();
        if has_archived {
            append(&bucket, &mut first);
        }
        let Attempt { mut takeover, order: second, now } = Attempt::new(&bucket, forced(&log, 3));
        takeover.erasures = ErasurePolicy::SkipUnreadable;
        let elsewhere = Repository::new(bucket.store.clone(), "elsewhere".into(), Keys::default());
        let readiness = block_on(takeover.poll(&second, &|| Ok(Some(elsewhere.clone())), &|| now, &mut drop));
        assert_eq!(readiness.unwrap(), Readiness::Ready);
        if !has_archived {
            append(&bucket, &mut first);
        }
        let error = Attempt::new(&bucket, order(Mode::Takeover, 4)).poll().unwrap_err();
        assert_eq!(error.reason(), "SeveralArchives");

        // A choice ends the conflict.
        let mut choice = Attempt::new(&bucket, forced(&first, 4));
        choice.takeover.erasures = ErasurePolicy::SkipUnreadable;
        append(&bucket, &mut choice.finish(&first).unwrap());
        assert_eq!(lineages(&bucket).last(), Some(&Lineage::Newest));
    }
}

#[test]
fn only_observed_silence_ends_the_wait() {
    let (log, bucket) = archived(Keys::default());
    let interruptions: [&dyn Fn(&mut Attempt); 3] = [
        &|attempt| {
            bucket.store.faults.lock().permille = 1_000;
            (0..30).for_each(|_| drop(attempt.poll().unwrap_err()));
            bucket.store.faults.lock().permille = 0;
        },
        // By a clock that is years behind.
        &|_| bucket.put_heartbeat(&log, Time(1)),
        &|_| {
            let member = log.member_at(log.end());
            for id in &member.view.members {
                block_on(bucket.uploader().stop(*id, log.clock, &member.view, &member)).unwrap();
            }
        },
    ];
    for interrupt in interruptions {
        let mut attempt = Attempt::new(&bucket, order(Mode::Takeover, 2));
        for _ in 0..17 {
            assert_eq!(attempt.poll(), Ok(Readiness::WaitingForSource));
        }
        attempt.now += 10 * SOURCE_TIMEOUT;
        assert_eq!(attempt.poll(), Ok(Readiness::WaitingForSource), "a paused process observes nothing");
        interrupt(&mut attempt);
        assert!(attempt.wait().unwrap() >= SOURCE_TIMEOUT);
    }
}

#[test]
fn only_a_forced_and_authenticated_marker_stops_the_source() {
    let stops = |bucket: &Bucket, log: &Log| {
        let (uploader, view) = (bucket.uploader(), log.member_at(log.end()).view);
        assert_eq!(uploader.conflict(&view).unwrap().reason(), "SuccessorExists");
        matches!(uploader.required_operation(&view), Some(Operation::Demotion(_)))
    };
    let ((mut log, encrypted), (_, plain)) = (archived(test_keys()), archived(Keys::default()));
    let before = encrypted.names();
    Attempt::new(&encrypted, order(Mode::Copy, 2)).wait().unwrap();
    assert_eq!(encrypted.names(), before);
    Attempt::new(&encrypted, order(Mode::Takeover, 2)).wait().unwrap();
    Attempt::new(&plain, forced(&log, 3)).wait().unwrap();
    let forged = plain.path(Name::Successor(ClusterId([3; 16])));
    encrypted.store.write(&forged, Some(plain.store.read(&forged)));
    assert!(!stops(&encrypted, &log) && !stops(&plain, &log));
    let mut attempt = Attempt::new(&encrypted, forced(&log, 4));
    // The logs of the other markers have never run.
    attempt.takeover.erasures = ErasurePolicy::SkipUnreadable;
    attempt.wait().unwrap();
    assert!(stops(&encrypted, &log));
    log.batch(vec![Operation::Demotion(DemotionOperation::Resume(ClusterId([4; 16])))]);
    assert!(!stops(&encrypted, &log));
}

#[test]
fn neither_log_is_the_newest_if_the_source_has_continued() {
    let (mut source, bucket) = archived(Keys::default());
    let mut successor = Attempt::new(&bucket, forced(&source, 2)).finish(&source).unwrap();
    append(&bucket, &mut successor);
    assert_eq!(lineages(&bucket), [Lineage::Superseded, Lineage::Newest]);
    append(&bucket, &mut source);
    assert_eq!(lineages(&bucket), [Lineage::Conflicting; 2]);
    assert_eq!(
        Attempt::new(&bucket, order(Mode::Takeover, 3)).poll().unwrap_err().reason(),
        "SeveralArchives"
    );
    // The user's answer settles it.
    let answer = Order { mode: Mode::Takeover, is_confirmed: true, ..forced(&source, 3) };
    append(&bucket, &mut Attempt::new(&bucket, answer).finish(&source).unwrap());
    assert_eq!(lineages(&bucket), [Lineage::Superseded, Lineage::Superseded, Lineage::Newest]);
}

#[test]
fn a_restore_without_write_access_says_so() {
    let (log, bucket) = archived(Keys::default());
    bucket.store.faults.lock().rejected = Some("successors/");
    let mut attempt = Attempt::new(&bucket, forced(&log, 2));
    attempt.wait().unwrap();
    assert!(attempt.takeover.status().warnings[0].contains("no marker could be left"));
}

#[test]
fn each_restore_has_a_higher_recovery_count() {
    let (parent, bucket) = archived(Keys::default());
    for (child, count) in [(2, 1), (3, 2), (4, 3)] {
        let mut log = Attempt::new(&bucket, Order { mode: Mode::Copy, ..forced(&parent, child) })
            .finish(&parent)
            .unwrap();
        assert_eq!(log.last().recoveries(), count);
        append(&bucket, &mut log);
    }
    let error = block_on(bucket.archive.repository().select(Some(ClusterId([9; 16])))).unwrap_err();
    assert!(
        error.field() == "clusterId" && error.to_string().matches("indexes 1 to").count() == 4,
        "{error}"
    );
}

#[test]
fn a_standby_follows_a_successor_or_reports_it() {
    let (source, bucket) = archived(Keys::default());
    let mut free = Attempt::new(&bucket, order(Mode::Standby, 8));
    let mut pinned = Attempt::new(&bucket, Order { mode: Mode::Standby, ..forced(&source, 9) });
    for _ in 0..20 {
        assert_eq!((free.poll(), pinned.poll()), (Ok(Readiness::Following), Ok(Readiness::Following)));
    }
    assert!(free.takeover.status().silence >= SOURCE_TIMEOUT);
    append(&bucket, &mut recover(&source, 2));
    assert_eq!((free.poll(), pinned.poll().unwrap_err().reason()), (Ok(Readiness::Following), "Superseded"));
    let status = free.takeover.status();
    assert_eq!((status.progress.index, status.silence), (Index(3), Duration::ZERO));
}

#[test]
fn a_former_log_expires_unless_it_has_continued() {
    for has_continued in [false, true] {
        let (mut source, bucket) = archived(Keys::default());
        let mut successor = Attempt::new(&bucket, forced(&source, 2)).finish(&source).unwrap();
        has_continued.then(|| append(&bucket, &mut source));
        for age in 1..=4 {
            let own = append(&bucket, &mut successor);
            for (former, names) in
                block_on(expired_predecessors(&own.archive, Duration::from_secs(2))).unwrap()
            {
                for name in names {
                    block_on(former.delete([name])).unwrap();
                    assert_eq!(lineages(&bucket).last(), Some(&Lineage::Newest), "after {name}");
                }
            }
            assert_eq!(lineages(&bucket).len(), if age > 2 && !has_continued { 1 } else { 2 });
        }
        assert!(bucket.names().contains(&Name::Successor(successor.genesis.cluster)));
    }
}

#[test]
fn a_copy_beside_its_source_does_not_become_the_newest_log() {
    let (source, bucket) = archived(Keys::default());
    append(&bucket, &mut Attempt::new(&bucket, order(Mode::Copy, 2)).finish(&source).unwrap());
    assert_eq!(lineages(&bucket), [Lineage::Newest, Lineage::Copy]);
}

#[test]
fn a_takeover_from_a_copy_does_not_replace_its_source() {
    let (source, bucket) = archived(Keys::default());
    let mut copy = Attempt::new(&bucket, order(Mode::Copy, 2)).finish(&source).unwrap();
    append(&bucket, &mut copy);
    let successor = Attempt::new(&bucket, forced(&copy, 3)).finish(&copy).unwrap();
    assert!(!bucket.names().contains(&Name::Successor(successor.genesis.cluster)));
}

#[test]
fn the_recovery_of_a_replaced_log_reports_its_successor() {
    let (source, bucket) = archived(test_keys());
    let mut successor = Attempt::new(&bucket, forced(&source, 2)).finish(&source).unwrap();
    append(&bucket, &mut successor);
    for (mut log, conflict) in
        [(recover(&successor, 3), None), (recover(&source, 4), Some("SuccessorExists"))]
    {
        let uploader = append(&bucket, &mut log).uploader();
        assert_eq!(uploader.conflict(&log.member_at(log.end()).view).as_ref().map(Error::reason), conflict);
    }
}

#[test]
fn a_resumed_log_is_the_newest_again() {
    let (mut source, bucket) = archived(Keys::default());
    let mut elsewhere = Attempt::new(&bucket, forced(&source, 2));
    block_on(elsewhere.takeover.poll(&elsewhere.order, &|| Ok(None), &|| Duration::ZERO, &mut drop)).unwrap();
    bucket.store.write(&bucket.path(Name::Successor(ClusterId([3; 16]))), Some("junk".into()));
    assert_eq!(lineages(&bucket), [Lineage::Superseded]);
    for (id, lineage) in [(2, Lineage::Conflicting), (3, Lineage::Newest)] {
        source.batch(vec![Operation::Demotion(DemotionOperation::Resume(ClusterId([id; 16])))]);
        bucket.follow(&source);
        assert_eq!(lineages(&bucket), [lineage]);
    }
}

#[test]
fn a_forged_origin_stops_neither_uploads_nor_restores() {
    let (_, plain) = archived(Keys::default());
    for content in ["junk".into(), plain.store.read(&plain.path(Name::Origin(0)))] {
        for count in [0, 1, 5_000] {
            let (mut log, bucket) = archived(test_keys());
            bucket.put_heartbeat(&log, log.clock);
            bucket.store.write(&bucket.path(Name::Origin(count)), Some(content.clone()));
            append(&bucket, &mut log);
            assert_eq!(
                Attempt::new(&bucket, order(Mode::Copy, 2)).finish(&log).unwrap().last().last_index(),
                Index(3)
            );
        }
    }
}

#[test]
fn a_failing_backup_of_the_standby_blocks_a_switchover_only_before_the_commit() {
    let ((mut source, bucket), broken) = (archived(Keys::default()), Arc::new(FaultyStore::new(2)));
    broken.faults.lock().permille = 1_000;
    let backup = Repository::new(broken, "elsewhere".into(), Keys::default());
    let Attempt { mut takeover, order, .. } = Attempt::new(&bucket, order(Mode::Standby, 2));
    let mut poll_after = |operation| {
        source.batch(vec![Operation::Demotion(operation)]);
        bucket.upload(&source, source.end());
        block_on(takeover.poll(&order, &|| Ok(Some(backup.clone())), &|| Duration::ZERO, &mut drop))
            .map_err(|error| error.reason())
    };
    assert_eq!(poll_after(DemotionOperation::Prepare(order.new_cluster)), Err("BackupUnavailable"));
    assert_eq!(poll_after(DemotionOperation::Commit(order.new_cluster)), Ok(Readiness::Ready));
    assert!(takeover.status().warnings[0].contains("backup of the new log"));
}

#[test]
fn a_source_that_cannot_be_opened_restarts_the_wait_for_its_silence() {
    let (_, bucket) = archived(Keys::default());
    let mut attempt = Attempt::new(&bucket, order(Mode::Takeover, 2));
    while attempt.now < SOURCE_TIMEOUT {
        assert_eq!(attempt.poll(), Ok(Readiness::WaitingForSource));
    }
    attempt.takeover.reconnect(Err(Error::config("credentials", "missing"))).unwrap_err();
    attempt.takeover.reconnect(Ok(bucket.archive.repository().clone())).unwrap();
    assert!(attempt.wait().unwrap() >= SOURCE_TIMEOUT);
}
