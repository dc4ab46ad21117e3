//! A log that evicts its history, while its settings and destination change, the store fails and loses objects, and the log is
//! restored and recovered. It runs the real state machine, worker, uploader, verification, expiry and restore. Consensus is one
//! sequence of values, to which proposals are added late, in any order, and more than once.
//!
//! - The archive has each file that members rely on it for, unless the store has damaged it after it was read back.
//! - Any other file is whole at a member, and at a quorum whenever the state says so.
//! - A restored log has its remote files in its own archive.
//! - In the end, each lost object is repaired if a member has it and is reported otherwise, and a recall completes.

mod members;
mod restores;

use super::*;
use members::Member;
use std::collections::BTreeSet;
use std::time::Duration;
use synod_archive::{Takeover, expired_objects, expired_predecessors};
use synod_log::history::{History, Range, RemoteCheck, RemoteCopy, Work};
use synod_log::value::{ArchiveOperation, HistoryOperation, Operation, Value};
use synod_log::{ClusterId, MemberId};
use synod_sim::random::Random;

const STEPS: u64 = 1_500;
const KEEP: Duration = Duration::from_secs(10);
const SITES: [&str; 2] = ["east", "west"];
const COVERAGE: [&str; 11] = [
    "eviction",
    "recall",
    "rejected edit",
    "repair",
    "reported loss",
    "expiry",
    "rewrite of a remote file",
    "tiered restore",
    "whole restore",
    "recovery",
    "copy from the parent",
];

struct World {
    random: Random,
    /// Without faults, and as the members reach it.
    store: Arc<FaultyStore>,
    link: Arc<FaultyStore>,
    keys: Keys,
    log: Log,
    /// The first slot under the current cluster id.
    first_slot: Slot,
    members: Vec<Member>,
    proposals: Vec<Operation>,
    chosen: Vec<Operation>,
    standby: Option<(Takeover<MemorySink>, Option<usize>)>,
    /// The site at which the log was last complete.
    home: usize,
    /// By destination, the files that were read back, and those that were damaged afterwards.
    read_back: BTreeSet<(u64, Digest)>,
    sabotaged: BTreeSet<(u64, Digest)>,
    coverage: BTreeSet<&'static str>,
}

impl World {
    fn new(seed: u64) -> World {
        let (mut random, store, log) =
            (Random::new(seed), Arc::new(FaultyStore::new(seed)), Log::with(1, |genesis| genesis.alpha = 1));
        let keys = if random.chance(500) { test_keys() } else { Keys::default() };
        let (link, first_slot) = (store.connect(seed), log.end());
        let members = (1..=3).map(|id| Member::new(MemberId(id), first_slot)).collect();
        let (proposals, chosen, standby, home, read_back, sabotaged, coverage) = Default::default();
        World {
            random,
            store,
            link,
            keys,
            log,
            first_slot,
            members,
            proposals,
            chosen,
            standby,
            home,
            read_back,
            sabotaged,
            coverage,
        }
    }

    fn history(&self) -> &History {
        self.log.last().history()
    }

    fn files(&self) -> Vec<HistoryFile> {
        self.history().manifest.files.clone()
    }

    fn destination(&self, site: usize) -> u64 {
        2 * u64::from(self.log.genesis.cluster.0[0]) + site as u64
    }

    fn held_site(&self) -> Option<usize> {
        (0..SITES.len()).find(|site| {
            self.log.last().archive().is_some_and(|hold| hold.destination == self.destination(*site))
        })
    }

    fn archive(&self, store: &Arc<FaultyStore>, site: usize) -> Archive {
        Repository::new(store.clone(), SITES[site].into(), self.keys.clone())
            .archive(self.log.genesis.cluster)
    }

    fn is_stored_at(&self, site: usize, file: &HistoryFile) -> bool {
        block_on(self.archive(&self.store, site).is_history_intact(file)).unwrap()
    }

    fn holders(&self, file: &HistoryFile) -> usize {
        self.members.iter().filter(|member| member.copy_of(file) == LocalCopy::Whole).count()
    }

    fn choose(&mut self, operation: impl Into<Operation>) {
        let was_recalling = self.history().is_recalling();
        self.log.batch(vec![operation.into()]);
        self.coverage.extend((was_recalling && !self.history().has_remote_files()).then_some("recall"));
        self.home = self.held_site().filter(|_| self.history().archived > 0).unwrap_or(self.home);
        self.check();
    }

    fn check(&self) {
        let is_on_quorum = self.history().is_intact(self.log.last().configurations().latest());
        for file in &self.history().manifest.files {
            let is_excused = self.sabotaged.contains(&(self.destination(self.home), file.digest));
            let is_safe = match file.remote {
                RemoteCopy::None => self.holders(file) > usize::from(is_on_quorum),
                RemoteCopy::Verified => {
                    self.held_site().is_some_and(|site| is_excused || self.is_stored_at(site, file))
                }
                RemoteCopy::Inherited => {
                    is_excused
                        || block_on(self.archive(&self.store, self.home).find_history(file, 0..1)).is_ok()
                }
                RemoteCopy::Damaged => true,
            };
            assert!(is_safe, "the file {} is at risk: {:?}", file.range(), file.remote);
        }
    }

    fn set_tiering(&mut self, is_enabled: bool) {
        let local_bytes = self.random.chance(700).then_some(0);
        self.choose(HistoryOperation::SetTiering { is_enabled, local_bytes });
    }

    /// A changed URL; or a removed backup, or `Skip`.
    fn set_backup(&mut self, site: Option<usize>) {
        let hold = site.map(|site| ArchiveOperation::Hold { destination: self.destination(site) });
        self.choose(Operation::Archive(hold.unwrap_or(ArchiveOperation::Release)));
        self.coverage.extend((self.held_site() != site).then_some("rejected edit"));
    }

    fn random_site(&mut self) -> Option<usize> {
        self.random.chance(700).then(|| self.random.below(2) as usize)
    }

    fn begin_task(&mut self) {
        let files = self.files();
        let inputs: Vec<_> = files
            .iter()
            .skip(self.random.below(6) as usize)
            .take(1 + self.random.below(2) as usize)
            .collect();
        let work = match inputs.first().zip(inputs.last()) {
            Some((first, last)) => Work::Rewrite(Range { after: first.after, through: last.through }),
            None => {
                self.log.append(&[1], "an entry");
                Work::Seal(self.log.push(&Value::SnapshotPoint))
            }
        };
        self.log.push(&Value::Trim { through: self.history().sealed_point.slot });
        self.choose(HistoryOperation::Begin(work));
    }

    /// Deletes an object of a listed file, or overwrites it.
    fn sabotage(&mut self) {
        let (archive, manifest) = (self.archive(&self.store, self.home), self.history().manifest.clone());
        let names = block_on(archive.list()).unwrap().objects.into_keys();
        let parts = Vec::from_iter(names.filter_map(|name| Some((name, name.file_in(&manifest)?))));
        let Some((name, file)) = self.random.pick(&parts) else { return };
        let path = format!("{}/{}/{name}", SITES[self.home], archive.cluster()).into();
        self.store
            .write(&path, self.random.chance(700).then(|| vec![0; self.store.read(&path).len()].into()));
        let copy = (self.destination(self.home), file.digest);
        self.sabotaged
            .extend((file.remote == RemoteCopy::Inherited || self.read_back.contains(&copy)).then_some(copy));
        // The worst time for an old result to arrive.
        let check = |site| RemoteCheck {
            destination: self.destination(site),
            version: file.version,
            is_intact: true,
        };
        let checks = [0, 1].map(|site| Operation::from(HistoryOperation::Checked(check(site))));
        self.proposals.extend(checks.into_iter().filter(|check| self.chosen.contains(check)));
    }

    async fn expire(&mut self) -> Result<()> {
        let Some(archive) = self.held_site().map(|site| self.archive(&self.link, site)) else {
            return Ok(());
        };
        let expired = expired_objects(&archive, KEEP).await?;
        self.coverage
            .extend(expired.iter().any(|name| matches!(name, Name::History(..))).then_some("expiry"));
        archive.delete(expired).await?;
        for (former, names) in expired_predecessors(&archive, KEEP).await? {
            former.delete(names).await?;
        }
        Ok(())
    }

    /// `faults` has a bit for each kind of event that this seed has, so that the others meet more often.
    fn step(&mut self, faults: u64) {
        let (at, site) = (self.random.below(3) as usize, self.random_site());
        match self.random.below(1_000) {
            0..8 if faults & 1 > 0 => self.set_tiering(false),
            8..20 => self.set_tiering(true),
            20..35 if faults & 2 > 0 => self.set_backup(site),
            35..45 if self.held_site().is_none() => self.set_backup(Some(self.home)),
            45..55 if faults & 4 > 0 => {
                self.link.faults.lock().permille = [0, 0, 0, 50, 1_000][self.random.below(5) as usize]
            }
            55..63 if faults & 8 > 0 => self.sabotage(),
            63..70 => drop(block_on(self.expire())),
            70..80 => self.follow(site),
            80..82 | 780..783 if faults & 16 > 0 => self.restore(site),
            82 if faults & 16 > 0 => self.recover(),
            783..790 if faults & 32 > 0 => self.replace(at),
            83..90 => self.restart(at),
            90..100 => self.link.write_late(),
            100..140 if self.history().task.is_none() => self.begin_task(),
            140..175 => drop(self.upload(at)),
            175..235 => self.random.pick(&self.files()).into_iter().for_each(|file| self.verify(at, file)),
            235..275 => self
                .random
                .pick(&self.chosen)
                .cloned()
                .into_iter()
                .for_each(|operation| self.choose(operation)),
            275..340 => self.fetch(at),
            340..600 if !self.proposals.is_empty() => {
                let operation =
                    self.proposals.swap_remove(self.random.below(self.proposals.len() as u64) as usize);
                self.chosen.push(operation.clone());
                self.choose(operation);
            }
            600..780 => self.work(at),
            780.. => self.members[at].applied = self.log.end(),
            _ => {}
        }
    }

    /// Lets every member work without faults.
    fn settle(&mut self) {
        self.link.faults.lock().permille = 0;
        for at in (0..3).cycle().take(24) {
            self.members[at].applied = self.log.end();
            drop(self.upload(at));
            for file in self.files() {
                self.fetch(at);
                self.verify(at, &file);
            }
            self.work(at);
            std::mem::take(&mut self.proposals).into_iter().for_each(|operation| self.choose(operation));
        }
    }

    fn run(mut self) -> BTreeSet<&'static str> {
        let faults = self.random.bits() | self.random.bits() & self.random.bits();
        self.set_backup(Some(0));
        self.set_tiering(true);
        (0..STEPS).for_each(|_| self.step(faults));
        self.set_backup(Some(self.home));
        self.set_tiering(true);
        self.settle();
        for file in self.files() {
            if !self.is_stored_at(self.home, &file) && self.holders(&file) == 0 {
                // The uploader reports a file that is lost before its log is pinned.
                assert!(
                    file.remote == RemoteCopy::Damaged || !self.history().is_pinned(),
                    "a loss is not reported"
                );
                self.coverage.insert("reported loss");
                self.choose(HistoryOperation::Abandon(file.range()));
            }
        }
        self.settle();
        assert!(
            self.files().iter().all(|file| self.is_stored_at(self.home, file)),
            "an object is not repaired"
        );
        self.set_tiering(false);
        self.settle();
        self.set_backup(None);
        assert_eq!(self.held_site(), None, "the recall does not end");
        assert!(self.files().iter().all(|file| self.holders(file) == 3));
        self.coverage
    }
}

fn simulate(seeds: u64) {
    let mut reached = BTreeMap::<&str, u64>::new();
    for seed in seed_range(seeds) {
        let Ok(coverage) = std::panic::catch_unwind(|| World::new(seed).run()) else {
            panic!("seed {seed} fails")
        };
        coverage.into_iter().for_each(|what| *reached.entry(what).or_default() += 1);
    }
    println!("seeds that reach each case: {reached:?}");
    assert_eq!(COVERAGE.iter().find(|what| !reached.contains_key(*what)), None);
}

#[test]
#[ignore = "suite: simulation"]
fn no_evicted_file_is_lost() {
    simulate(200);
}

#[test]
#[ignore = "suite: backup"]
fn many_seeds_lose_no_evicted_file() {
    simulate(2_000);
}
