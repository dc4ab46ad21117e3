//! Three members upload a log of the simulator to a store with faults, while objects are merged and expired and a standby
//! follows. Then restores to random points must equal the source.

use super::*;
use std::time::Duration;
use synod_archive::{Summary, delete_merged, expired_objects, merge, verify};
use synod_sim::random::Random;

const RESTORES_PER_SEED: u64 = 40;

/// One run.
struct World<'a> {
    log: &'a Log,
    bucket: Bucket,
    random: Random,
    /// Whether trims wait for the archive. Otherwise there may be gaps.
    holds: bool,
    keep: Option<Duration>,
    /// The hold, as the members have raised it.
    archived: Slot,
    /// The last chosen slot.
    chosen: Slot,
    /// How far each member has applied, and its uploader unless it has just restarted.
    members: [(Slot, Option<Uploader>); 3],
    standby: Restore<MemorySink>,
}

/// What the runs have exercised.
#[derive(Debug, Default)]
struct Coverage {
    exact: u64,
    after_trims: u64,
    cut_batches: u64,
    inside_requests: u64,
    gaps: u64,
    expired: u64,
    merged: u64,
}

impl World<'_> {
    fn choose_slots(&mut self) {
        for _ in 0..self.random.below(12) {
            let next = self.chosen.next().min(self.log.end());
            if !self.holds || self.log.state(next).trimming().base.slot <= self.archived {
                self.chosen = next;
            }
        }
    }

    async fn upload(&mut self) -> Result<()> {
        let (applied, uploader) = &mut self.members[self.random.below(3) as usize];
        *applied = Slot(self.chosen.0.saturating_sub(self.random.below(3) * 4)).max(*applied);
        let member = self.log.member_at(*applied);
        if self.random.chance(30) || uploader.is_none() {
            *uploader = Some(Uploader::open(self.bucket.archive.clone(), OBJECT_BYTES).await?);
        }
        let uploader = uploader.as_mut().unwrap();
        if self.random.chance(700) {
            uploader.refresh().await?;
        }
        let mut steps = self.random.below(8);
        while steps > 0 && uploader.step(&member.view, &member).await? {
            steps -= 1;
        }
        self.archived = self.archived.max(uploader.archived_point(&member.view).unwrap_or_default());
        uploader.put_heartbeat(&member.view, Time(member.view.end.time.0.saturating_sub(1)), &member).await
    }

    async fn step(&mut self, coverage: &mut Coverage) -> Result<()> {
        let archive = self.bucket.archive.clone();
        match (self.random.below(40), self.keep) {
            (0, _) => coverage.merged += merge(&archive, OBJECT_BYTES).await? as u64,
            (1, _) => drop(delete_merged(&archive, Time::LATEST).await?),
            (2, Some(keep)) => {
                let expired = expired_objects(&archive, keep).await?;
                coverage.expired += expired.len() as u64;
                archive.delete(expired).await?;
            }
            (3, _) => self.standby.advance(Target::End, &mut drop).await?,
            (4..20, _) => self.choose_slots(),
            _ => self.upload().await?,
        }
        Ok(())
    }

    fn random_target(&mut self, summary: &Summary) -> Target {
        let state = self.log.state(Slot(1 + self.random.below(self.log.end().0)));
        let time = Time((state.entry_time().0 + self.random.below(3)).saturating_sub(1));
        match self.random.chance(300) && summary.ranges.last().is_some_and(|range| time <= range.last_time) {
            true => Target::Time(time),
            false => Target::Index(Index(1 + self.random.below(self.log.last().last_index().0))),
        }
    }

    /// A restore gives the source's state or fails, and does not fail where the archive promises it.
    fn check_restore(&mut self, summary: &Summary, coverage: &mut Coverage) {
        let (log, target) = (self.log, self.random_target(summary));
        let expected = log.state_at(target);
        let is_kept = |state: &SystemState| {
            self.keep.is_none_or(|keep| state.log_time() + keep >= log.last().log_time())
        };
        let is_advertised = summary.ranges.iter().any(|range| match target {
            // Only its end is promised.
            Target::Index(_) if range.first_index == range.last_index => false,
            Target::Time(_) if range.first_time == Time(0) => false,
            Target::Index(index) => (range.first_index..=range.last_index).contains(&index),
            Target::Time(time) => (range.first_time..=range.last_time).contains(&time),
            Target::End => true,
        });
        match (self.bucket.restore(target), expected) {
            (Ok((completion, sink)), Some(expected)) => {
                sink.check(log, &completion);
                let restored = completion.source;
                assert!(restored.encode() == expected.encode(), "{target}");
                coverage.exact += 1;
                coverage.after_trims += u64::from(sink.start.unwrap().applied() > Slot(0));
                coverage.cut_batches += u64::from(&restored != log.state(restored.applied()));
            }
            (Ok(_), None) => panic!("{target} is inside a request, and was restored"),
            (Err(error), None) => {
                coverage.inside_requests += u64::from(error.to_string().contains("inside a request"))
            }
            // A checkpoint that was replaced before its upload; the error names it.
            (Err(Error::Missing(object)), Some(_)) if object.contains("checkpoints/") && !self.holds => {}
            (Err(error), Some(expected)) => {
                let is_promised = is_advertised || self.holds && is_kept(&expected);
                assert!(!is_promised || expected.last_index() == Index(0), "{target}: {error}");
            }
        }
    }
}

fn simulate(seed: u64, coverage: &mut Coverage) {
    println!("seed {seed}");
    let (log, mut random) = (Log::simulated(seed), Random::new(seed));
    if log.last().last_index() == Index(0) {
        return;
    }
    let bucket = Bucket::with_keys(
        &log,
        Arc::new(FaultyStore::new(seed)),
        if random.chance(300) { test_keys() } else { Keys::default() },
    );
    bucket.store.faults.lock().permille = 10 + random.below(80);
    let (holds, keep) = (random.chance(700), random.chance(400).then(|| log.last().log_time() / 3));
    let standby = Restore::new(bucket.archive.clone(), MemorySink::default());
    let mut world = World {
        log: &log,
        bucket,
        random,
        holds,
        keep,
        archived: Slot(0),
        chosen: Slot(0),
        members: Default::default(),
        standby,
    };
    for step in 0.. {
        assert!(step < 100_000, "the hold is stuck at {:?}", world.archived);
        if world.chosen == log.end() {
            break;
        }
        if world.random.chance(50) {
            world.bucket.store.write_late();
        }
        // Every error is that of a fault, or of an archive that is still incomplete.
        let outcome = block_on(world.step(coverage));
        assert!(
            !matches!(
                outcome,
                Err(Error::Conflict(_) | Error::Forked(_) | Error::Damaged { .. } | Error::Local(_))
            ),
            "{outcome:?}"
        );
    }
    world.bucket.store.faults.lock().permille = 0;
    world.bucket.upload(&log, log.end());
    let report = block_on(verify(&world.bucket.archive, Slot(0), &mut drop)).unwrap();
    assert_eq!((report.errors().next(), report.slot), (None, log.end()));
    assert!(
        !holds || keep.is_some() || report.summary.ranges.len() == 1,
        "a slot was trimmed before it was archived"
    );
    coverage.gaps += report.summary.ranges.len() as u64 - 1;
    (0..RESTORES_PER_SEED).for_each(|_| world.check_restore(&report.summary, coverage));
    block_on(world.standby.advance(Target::End, &mut drop)).unwrap();
    let (completion, sink) = world.standby.complete(0).unwrap();
    sink.check(&log, &completion);
    assert_eq!(completion.source.encode(), log.last().encode());
}

/// Runs seeds until this many restores have equalled their sources.
fn sweep(restores: u64) -> Coverage {
    let mut coverage = Coverage::default();
    for seed in seed_range(restores) {
        if coverage.exact < restores {
            simulate(seed, &mut coverage);
        }
    }
    println!("{coverage:?}");
    assert!(coverage.exact >= restores, "{coverage:?}");
    coverage
}

#[test]
#[ignore = "suite: simulation"]
fn random_restores_equal_the_source() {
    sweep(150);
}

#[test]
#[ignore = "suite: backup"]
fn ten_thousand_random_restores_equal_the_source() {
    let coverage = sweep(10_000);
    let Coverage { after_trims, cut_batches, inside_requests, gaps, expired, merged, .. } = coverage;
    assert!(
        [after_trims, cut_batches, inside_requests, gaps, expired, merged].iter().all(|n| *n > 0),
        "{coverage:?}"
    );
}
