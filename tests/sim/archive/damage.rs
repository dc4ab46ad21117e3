//! Every kind of object, damaged in every way, with and without encryption.

use super::*;
use synod_archive::{SCRUB_ROUNDS, scrub, verify};
use synod_paxos::MemberId;

fn keys(files: &[(&str, &str)]) -> Result<Keys> {
    let content = |text: &str| if text.len() == 2 { text.repeat(32) } else { text.to_owned() };
    Keys::parse(files.iter().map(|(name, text)| ((*name).to_owned(), content(text))).collect())
}

/// The archive of a stopped log that was first uploaded after a trim, so that no object has a substitute.
fn stopped_archive(log: &Log, keys: Keys) -> Bucket {
    let bucket = Bucket::with_keys(log, Arc::new(FaultyStore::new(1)), keys);
    bucket.upload(log, log.end().previous());
    let member = log.member_at(log.end());
    block_on(bucket.uploader().stop(MemberId(1), log.clock, &member.view, &member)).unwrap();
    bucket.put_heartbeat(log, log.clock);
    bucket
}

/// Whether the error tells which object is the cause. A deleted one can only be named by its kind and its slots.
fn names(error: &Error, name: Name, is_deleted: bool) -> bool {
    let (text, name) = (error.to_string(), name.to_string());
    text.contains(if is_deleted { name.split(['/', '-']).next().unwrap() } else { &name })
}

#[test]
fn a_restore_is_right_or_names_the_damaged_object() {
    let logs = [1, 2].map(|id| {
        let mut log = Log::new(id).with_trims(2);
        log.append(&[1], "last");
        log
    });
    for keys in [Keys::default(), keys(&[("key", "07")]).unwrap()] {
        let [bucket, other] = logs.each_ref().map(|log| stopped_archive(log, keys.clone()));
        let (all, mut failed) = (bucket.names(), Vec::new());
        for (position, name) in all.iter().copied().enumerate() {
            let (path, intact) = (bucket.path(name), bucket.store.read(&bucket.path(name)));
            let flipped = |at: usize| {
                let mut bytes = intact.to_vec();
                bytes[at] ^= 1 << (at % 8);
                Bytes::from(bytes)
            };
            let neighbour = bucket.store.read(&bucket.path(all[(position + 1) % all.len()]));
            let swapped =
                [other.store.read(&other.path(name)), neighbour, [&intact[..], b"!"].concat().into()];
            // Each byte of the header and of the first block's fields, then a sample.
            let offsets =
                || (0..intact.len()).filter(|at| *at < 72 || at % 29 == 0 || at + 1 == intact.len());
            let damaged = offsets()
                .map(flipped)
                .chain(offsets().step_by(8).map(|at| intact.slice(..at)))
                .chain(swapped);
            for content in damaged.map(Some).chain([None]) {
                bucket.store.write(&path, content.clone());
                if let Err(error) = bucket.check(&logs[0], Target::End) {
                    assert!(names(&error, name, content.is_none()), "{name}: {error}");
                    failed.push(name.to_string());
                }
                if content.is_some() {
                    let report = block_on(verify(&bucket.archive, Slot(0), &mut drop)).unwrap();
                    assert!(report.errors().any(|error| names(error, name, false)), "{name}: {report:?}");
                }
            }
            bucket.store.write(&path, Some(intact));
        }
        for kind in ["origin", "slots/", "snapshots/", "heartbeat", "stops/"] {
            assert!(failed.iter().any(|name| name.starts_with(kind)), "no restore needed {kind}");
        }
        // Either checkpoint is enough for the application, but not none.
        for name in all.iter().filter(|name| matches!(name, Name::Checkpoint(_))) {
            bucket.store.write(&bucket.path(*name), Some(Bytes::new()));
        }
        assert!(bucket.restore(Target::End).unwrap_err().to_string().contains("checkpoints/"));
    }
}

#[test]
fn what_verification_reports_can_be_uploaded_again() {
    let log = Log::new(1).with_trims(1);
    let bucket = Bucket::new(&log);
    bucket.follow(&log);
    let damaged: Vec<Name> = bucket.names().into_iter().filter(|name| *name != Name::Heartbeat).collect();
    damaged.iter().for_each(|name| bucket.store.write(&bucket.path(*name), Some("rot".into())));
    let report = || block_on(verify(&bucket.archive, Slot(0), &mut drop)).unwrap();
    let (failures, member) = (report().failures, log.member_at(log.end()));
    assert_eq!(failures.len(), damaged.len());
    for (name, _) in failures {
        block_on(bucket.uploader().upload(name, &member.view, &member)).unwrap();
    }
    assert_eq!(report().errors().next(), None);
    bucket.check(&log, Target::End).unwrap();
}

#[test]
fn encryption_never_falls_back_to_plaintext() {
    let log = Log::new(1).with_trims(2);
    let invalid: [&[_]; 4] =
        [&[], &[("key", "short")], &[("old", "01"), ("new", "02")], &[("old", "01"), ("current", "new")]];
    for files in invalid {
        assert_eq!(keys(files).unwrap_err().field(), "encryption", "{files:?}");
    }
    for (keys, is_plain) in [(Keys::default(), true), (keys(&[("key", "07")]).unwrap(), false)] {
        let bucket = stopped_archive(&log, keys);
        let stored: Vec<u8> =
            bucket.names().into_iter().flat_map(|name| bucket.store.read(&bucket.path(name))).collect();
        for secret in ["a secret entry", "application state"] {
            assert_eq!(String::from_utf8_lossy(&stored).contains(secret), is_plain, "{secret}");
        }
    }
}

#[test]
fn a_rotated_key_is_needed_for_the_objects_that_it_encrypted() {
    let (log, store) = (Log::new(1).with_trims(1), Arc::new(FaultyStore::new(1)));
    let with = |files: &[(&str, &str)]| Bucket::with_keys(&log, store.clone(), keys(files).unwrap());
    with(&[("old", "01")]).upload(&log, Slot(2));
    let both = with(&[("old", "01"), ("new", "02"), ("current", "new")]);
    both.upload(&log, log.end());
    both.check(&log, Target::End).unwrap();
    let error = with(&[("new", "02")]).restore(Target::End).unwrap_err();
    assert!(
        error.field() == "encryption" && error.to_string().contains("\"old\", which is not among"),
        "{error}"
    );
    with(&[("new", "02"), ("renamed", "01"), ("current", "new")]).check(&log, Target::End).unwrap();
    // Neither a replaced key nor none may add to the archive.
    for bucket in [with(&[("new", "03")]), Bucket::with_keys(&log, store.clone(), Keys::default())] {
        let error = block_on(Uploader::open(bucket.archive, OBJECT_BYTES)).unwrap_err();
        assert!(error.field() == "encryption" && error.to_string().contains("\"new\""), "{error}");
    }
}

#[test]
fn verification_ignores_small_objects_that_are_deleted_meanwhile() {
    let log = Log::new(1).with_trims(1);
    let bucket = Bucket::new(&log);
    bucket.follow(&log);
    let small = bucket.path(bucket.object_of(2));
    block_on(synod_archive::merge(&bucket.archive, OBJECT_BYTES)).unwrap();
    bucket.store.faults.lock().vanishing = vec![small];
    assert_eq!(block_on(verify(&bucket.archive, Slot(0), &mut drop)).unwrap().errors().next(), None);
}

#[test]
fn plaintext_is_rejected_where_keys_are_configured() {
    let log = Log::new(1).with_trims(2);
    let [bucket, forged] = [test_keys(), Keys::default()].map(|keys| stopped_archive(&log, keys));
    for name in bucket.names() {
        let (path, intact) = (bucket.path(name), bucket.store.read(&bucket.path(name)));
        bucket.store.write(&path, Some(forged.store.read(&path)));
        let report = block_on(verify(&bucket.archive, Slot(0), &mut drop)).unwrap();
        assert!(report.errors().any(|error| matches!(error, Error::Unencrypted(_))), "{name}");
        bucket.store.write(&path, Some(intact));
    }
    let error = Bucket::with_keys(&log, forged.store, test_keys()).restore(Target::End).unwrap_err();
    assert_eq!(error.reason(), "ObjectUnencrypted");
}

#[test]
fn scrubbing_reads_every_old_object_again() {
    let log = Log::new(1).with_trims(4);
    let bucket = Bucket::new(&log);
    bucket.follow(&log);
    let found = || {
        let rounds = (3..3 + SCRUB_ROUNDS).flat_map(|round| {
            block_on(scrub(&bucket.archive, round, u64::MAX, &Default::default())).unwrap()
        });
        rounds.map(|(name, _)| name).collect::<std::collections::BTreeSet<Name>>()
    };
    assert!(found().is_empty());
    let mut old = bucket.names();
    old.retain(|name| !matches!(name, Name::Heartbeat | Name::Origin(_)));
    old.iter().for_each(|name| bucket.store.write(&bucket.path(*name), Some("rot".into())));
    assert_eq!(Vec::from_iter(found()), old);
}
