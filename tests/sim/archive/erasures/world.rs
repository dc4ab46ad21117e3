//! Random lives of a log whose users register, are erased, and register again.

use super::*;
use synod_archive::{
    BranchId, branch_objects, compact_ledger, expired_objects, expired_predecessors, take_inventory,
};
use synod_sim::random::Random;

const STEPS: u64 = 60;
const USERS: u64 = 3;
const KEEP: Duration = Duration::from_secs(1);

/// The model: for each user, the step of the last erasure. It knows neither logs nor indexes.
#[derive(Clone, Default)]
struct Erased(BTreeMap<u64, u64>);

impl Erased {
    /// A payload is `USER/STEP`.
    fn covers(&self, payload: &str) -> bool {
        let (user, step) = payload.split_once('/').unwrap();
        self.0.get(&user.parse().unwrap()).is_some_and(|erased_at| *erased_at > step.parse().unwrap())
    }
}

struct World {
    random: Random,
    site: Site,
    step: u64,
    production: Log,
    /// The logs that were taken over from, and still have an archive.
    former: Vec<Log>,
    erased: Erased,
    standby: Pod,
    /// Whether any object has expired, so that a lost file may be beyond repair.
    has_expired: bool,
    coverage: BTreeSet<&'static str>,
}

impl World {
    fn serve(&mut self) {
        let user = self.random.below(USERS);
        let (tag, log) = (format!("user:{user}"), &mut self.production);
        match self.random.below(8) {
            0 | 1 => {
                erase(log, &tag);
                self.erased.0.insert(user, self.step);
            }
            2 => append(log, Entry::tombstone(&tag, SystemEntryKind::Delete).unwrap()),
            3 => register(log, &[&tag], &format!("{user}/{}", self.step)),
            _ => register(log, &[&tag, "order:1"], &format!("{user}/{}", self.step)),
        }
    }

    /// Restores, and checks that the log serves exactly what its source did at the target, less what was erased later.
    fn check_restore(&mut self, pod: Pod, source: &Log, erased: &Erased) -> (Log, Completion) {
        println!("{:3} {:?}", self.step, pod.order);
        let (log, completion) = self.site.restore(pod, source).unwrap();
        let mut expected = served(&log.rolled_back(completion.source.applied()));
        expected.retain(|payload| !erased.covers(payload));
        assert_eq!(served(&log), expected);
        self.coverage.extend((completion.repeated_erasures > 0).then_some("repeated erasure"));
        self.coverage.extend(has_erasure_by_digest(&log).then_some("erasure by digest"));
        (log, completion)
    }

    /// Restores any log of the lineage to any point.
    fn restore_any(&mut self, mode: Mode) -> (Log, Completion) {
        let former = self.random.pick(&self.former).filter(|_| self.random.chance(600));
        let source = former.unwrap_or(&self.production).clone();
        let mut pod = self.site.prepare(mode, &source);
        let summaries = block_on(self.site.repository.summaries()).unwrap();
        let range =
            summaries.iter().find(|summary| summary.cluster == source.genesis.cluster).unwrap().ranges[0];
        if range.first_index < range.last_index && self.random.chance(600) {
            let offset = self.random.below(range.last_index.0 - range.first_index.0);
            pod.order.target = Target::Index(range.first_index.plus(offset));
        }
        self.check_restore(pod, &source, &self.erased.clone())
    }

    fn take_over(&mut self, restored: (Log, Completion)) {
        self.former.push(std::mem::replace(&mut self.production, self.site.start(restored)));
    }

    fn promote(&mut self) {
        let next = new_standby(&self.site, &self.production);
        let mut pod = std::mem::replace(&mut self.standby, next);
        (pod.order.mode, pod.order.source) = (Mode::Force, Some(self.production.genesis.cluster));
        let promoted = self.check_restore(pod, &self.production.clone(), &self.erased.clone());
        self.take_over(promoted);
    }

    /// A copy archives beside production, erases every user, and expires all that it may.
    fn drill(&mut self) {
        let restored = self.restore_any(Mode::Copy);
        let (mut drill, before) = (self.site.start(restored), self.site.paths(&self.production, ""));
        (0..USERS).for_each(|user| erase(&mut drill, &format!("user:{user}")));
        let former = expire(&self.site, &mut drill);
        assert!(
            former.is_empty() && self.site.paths(&self.production, "") == before,
            "a drill deletes from its source"
        );
    }

    /// A clone of the volumes forks the archive and erases every user, until its branch is pruned.
    fn clone_volumes(&mut self) {
        let mut clone = self.production.clone();
        clone.elect();
        (0..USERS).for_each(|user| erase(&mut clone, &format!("user:{user}")));
        self.site.upload(&clone);
        self.production.batch(Vec::new());
        self.site.upload(&self.production);
        let branch_of = |log: &Log| Some(BranchId(Prefix::of(log.last()).digest));
        let mut pod = self.site.prepare(Mode::Copy, &self.production);
        pod.order.branch = branch_of(&self.production);
        self.check_restore(pod, &self.production.clone(), &self.erased.clone());
        let unwanted = self.site.archive(&clone).with_branch(branch_of(&clone));
        block_on(unwanted.delete(block_on(branch_objects(&unwanted)).unwrap())).unwrap();
    }

    /// Loses history objects during a restore that may give up every file.
    fn lose_objects(&mut self) {
        let logs = self.former.iter().chain([&self.production]);
        let paths = logs.flat_map(|log| self.site.paths(log, "history/")).filter(|_| self.random.chance(800));
        let lost = Vec::from_iter(paths.map(|path| (self.site.store.read(&path), path)));
        lost.iter().for_each(|(_, path)| self.site.store.write(path, None));
        let mut pod = self.site.prepare(Mode::Copy, &self.production);
        let files = self.production.last().history().manifest.files.iter();
        pod.takeover.history().expendable = files.map(|file| file.digest).collect();
        match self.site.restore(pod, &self.production) {
            Ok((log, completion)) if completion.lost_history.is_empty() => {
                assert_eq!(served(&log), served(&self.production));
                self.coverage.extend((!lost.is_empty()).then_some("lost object"));
            }
            Ok((log, _)) => {
                assert!(self.has_expired, "entries were given up, although the slots have them");
                assert!(!served(&log).iter().any(|payload| self.erased.covers(payload)));
                self.coverage.insert("abandoned file");
            }
            Err(error) => assert!(self.has_expired && matches!(error, Error::Ledger(_)), "{error}"),
        }
        lost.into_iter().for_each(|(content, path)| self.site.store.write(&path, Some(content)));
    }

    fn maintain(&mut self) {
        self.has_expired = true;
        for (archive, names) in expire(&self.site, &mut self.production) {
            if self.random.chance(200) {
                block_on(archive.delete(names)).unwrap();
                self.former.retain(|log| log.genesis.cluster != archive.cluster());
                self.coverage.insert("former log expired");
            }
        }
    }

    /// The standby must follow whatever else is in the directory.
    fn follow(&mut self) {
        self.site.upload(&self.production);
        assert_eq!(self.site.poll(&mut self.standby), Ok(Readiness::Following));
        assert_eq!(self.standby.takeover.status().source.unwrap().cluster, self.production.genesis.cluster);
    }

    /// After a purge, the standby has no erased byte, and production learns that.
    fn purge(&mut self) {
        files::purge(&mut self.production, &|log| self.site.upload(log));
        (0..2).for_each(|_| self.follow());
        let PersistedLog { start, values, .. } =
            self.standby.disk.lock().clone().expect("the standby is not durable");
        for (_, logged) in logs::entries_after(start, &values) {
            let payload = str::from_utf8(&logged.entry.payload).unwrap();
            assert!(payload.is_empty() || !self.erased.covers(payload), "the standby has {payload}");
        }
        if self.standby.takeover.status().warnings.is_empty() {
            let (archive, last) =
                (self.site.archive(&self.production), self.production.last().history().deletions.last);
            let copies = block_on(take_inventory(&archive, last, &[], None)).unwrap().copies;
            assert_eq!(copies[&self.standby.order.new_cluster.to_string()].clean_through, last);
            self.coverage.insert("standby purged");
        }
    }

    /// Restores a former log after its successor has erased a stream whose name neither archive has any more.
    /// Random steps form this sequence too rarely: a hundred seeds can miss it.
    fn erase_nameless_stream(&mut self) {
        let user = self.random.below(USERS);
        let tag = format!("user:{user}");
        register(&mut self.production, &[&tag, "order:1"], &format!("{user}/{}", self.step));
        append(&mut self.production, Entry::tombstone(&tag, SystemEntryKind::Delete).unwrap());
        self.purge();
        let former = self.production.clone();
        self.promote();

        self.step += 1;
        erase(&mut self.production, &tag);
        self.erased.0.insert(user, self.step);
        expire(&self.site, &mut self.production);
        self.check_restore(self.site.prepare(Mode::Copy, &former), &former, &self.erased.clone());
    }
}

fn new_standby(site: &Site, log: &Log) -> Pod {
    let mut pod = site.prepare(Mode::Standby, log);
    pod.order.source = None;
    pod
}

/// Lets all of a log's slots so far expire. Returns what it may delete of other archives.
pub(super) fn expire(site: &Site, log: &mut Log) -> Vec<(Archive, Vec<Name>)> {
    files::seal(log, &|log| site.upload(log));
    for _ in 0..4 {
        log.batch(Vec::new());
        site.upload(log);
    }
    let archive = site.archive(log);
    block_on(compact_ledger(&archive)).unwrap();
    block_on(archive.delete(block_on(expired_objects(&archive, KEEP)).unwrap())).unwrap();
    block_on(expired_predecessors(&archive, KEEP)).unwrap()
}

/// Returns the cases that the seed reached.
pub(super) fn simulate(seed: u64) -> BTreeSet<&'static str> {
    println!("seed {seed}");
    let site = Site::new(seed, seed % 3);
    let mut production = site.first_log();
    register(&mut production, &["user:0"], "0/0");
    let (standby, random) = (new_standby(&site, &production), Random::new(seed));
    let (step, former, erased, has_expired, coverage) = Default::default();
    let mut world = World { random, site, step, production, former, erased, standby, has_expired, coverage };
    for step in 1..=STEPS {
        world.step = step;
        world.follow();
        match world.random.below(28) {
            0 => files::seal(&mut world.production, &|log| world.site.upload(log)),
            1..=3 => world.purge(),
            4 => world.promote(),
            5 => {
                let restored = world.restore_any(Mode::Force);
                world.take_over(restored);
            }
            6..=9 => drop(world.restore_any(Mode::Copy)),
            10 => world.drill(),
            11 => world.clone_volumes(),
            12 => world.lose_objects(),
            13..=15 if step > STEPS / 3 => world.maintain(),
            16 | 17 => files::follow_up(&mut world.production),
            _ => world.serve(),
        }
    }
    // The fixed ending counts only for its own case; the random steps must reach the others.
    let mut coverage = std::mem::take(&mut world.coverage);
    world.erase_nameless_stream();
    coverage.extend(world.coverage.take("erasure by digest"));
    coverage
}
