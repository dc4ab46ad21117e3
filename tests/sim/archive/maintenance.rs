//! Merging and expiry.

use super::logs::SECOND;
use super::*;
use std::time::Duration;
use synod_archive::{delete_merged, expired_objects, merge};

fn expire(bucket: &Bucket, seconds: u64) -> usize {
    let expired = block_on(expired_objects(&bucket.archive, Duration::from_secs(seconds))).unwrap();
    block_on(bucket.archive.delete(expired.clone())).unwrap();
    expired.len()
}

#[test]
fn expiry_keeps_every_point_within_the_retention() {
    // Three seconds and two entries for each trim.
    let log = Log::new(1).with_trims(10);
    let bucket = Bucket::new(&log);
    bucket.follow(&log);
    assert!(expire(&bucket, 8) > 0 && expire(&bucket, 8) == 0);
    // Entry 15 is exactly eight seconds old. The request before it is kept too, and needs the oldest snapshot that is left.
    for index in 14..=20 {
        bucket.check(&log, Target::Index(Index(index))).unwrap();
    }
    bucket.check(&log, Target::Index(Index(8))).unwrap_err();
}

#[test]
fn a_log_without_retention_keeps_its_whole_archive() {
    let mut log = Log::new(1);
    for _ in 0..10 {
        log.append(&[1], "entry");
        log.push(&synod_log::value::Value::SnapshotPoint);
    }
    let bucket = Bucket::new(&log);
    bucket.follow(&log);
    assert_eq!(expire(&bucket, 1), 0);
}

#[test]
fn a_wrong_clock_expires_nothing() {
    let mut log = Log::new(1).with_trims(5);
    log.clock.0 += 365 * 86_400 * SECOND;
    log.append(&[1], "from the future");
    let bucket = Bucket::new(&log);
    bucket.follow(&log);
    assert_eq!(expire(&bucket, 86_400), 0);
}

#[test]
fn small_objects_outlive_a_damaged_replacement() {
    let log = Log::new(1).with_trims(1);
    let bucket = Bucket::new(&log);
    bucket.follow(&log);
    let before = bucket.names();
    assert_eq!([(); 2].map(|()| block_on(merge(&bucket.archive, OBJECT_BYTES)).unwrap()), [1, 0]);
    let merged = bucket.path(bucket.names().into_iter().find(|name| !before.contains(name)).unwrap());
    let delete = |written_before| block_on(delete_merged(&bucket.archive, written_before)).unwrap();
    assert_eq!(delete(Time(SECOND)), 0, "the replacement is too young");
    let intact = bucket.store.read(&merged);
    bucket.store.write(&merged, Some(intact.slice(..intact.len() - 1)));
    assert_eq!(delete(Time::LATEST), 0);
    bucket.check(&log, Target::End).unwrap();
    bucket.store.write(&merged, Some(intact));
    assert_eq!(delete(Time::LATEST), 5);
    bucket.check(&log, Target::End).unwrap();
}
