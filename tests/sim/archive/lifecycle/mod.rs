//! The whole life of an archive: logs and their copies under two names, with rollbacks, restarts, outages, wrong clocks,
//! stale manifests, switchovers and repeated disasters. It runs the real [`Uploader`] and `Takeover`; the logs are the real
//! state machine without consensus, and `clusters` stands in for the member's timers.
//!
//! | invariant | checked in |
//! |---|---|
//! | A restore without a fresh choice has every request that an upload has vouched for. | `restores` |
//! | A restore to a target is the source's state at that target. | `restores` |
//! | An unforced takeover needs observed silence, and a promotion a committed demotion. | `restores` |
//! | A replaced log stops or reports it after its next listing. | `clusters` |
//! | No drill and no stranger stops a log, or its trimming. | `clusters` |
//! | Whatever an upload has vouched for stays restorable by some choice, until a takeover gives it up. | here |

mod clusters;
mod restores;

use super::*;
use clusters::Cluster;
use restores::Restorer;
use std::time::Duration;
use synod_archive::{Mode, Order, Position};
use synod_log::ClusterId;
use synod_sim::random::Random;

const ROUND: Duration = Duration::from_secs(10);
const ROUNDS: u64 = 160;
/// The directories of archives; a site is an index into them.
const SITES: [&str; 2] = ["east/shop", "west/shop"];

/// A request that an upload has vouched for.
#[derive(Clone, Copy, Debug)]
struct Promise {
    cluster: ClusterId,
    position: Position,
    /// A restore from this site must have it, or ask.
    site: usize,
}

/// A process's way to the store.
struct Link {
    store: Arc<FaultyStore>,
    /// The round at which its outage ends.
    down_until: u64,
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Disaster,
    Restart,
    Rollback,
    Drill,
    Outage,
    ApplyManifest,
    ChooseOlder,
    Standby,
    Switchover,
    Force,
    Resume,
    RestartRestore,
    Stranger,
    Maintenance,
}

type Coverage = BTreeMap<&'static str, u64>;

struct World<'a> {
    random: Random,
    store: FaultyStore,
    keys: Keys,
    /// The share of requests that fail outside outages.
    permille: u64,
    round: u64,
    /// Every branch that has existed.
    clusters: Vec<Cluster>,
    restorers: Vec<Restorer>,
    /// What is in Git for each site.
    manifests: [Order; 2],
    /// Those that no user has given up.
    promises: Vec<Promise>,
    /// The requests that a user has given up in a takeover. They expire with the former log, although a restore from the site
    /// that it had left must still ask.
    rolled_back: Vec<Position>,
    /// The logs that a user has forced a takeover of, or switched over.
    doomed: Vec<ClusterId>,
    /// Each source and successor between which a marker was written.
    replaced: Vec<(ClusterId, ClusterId)>,
    last_id: u8,
    coverage: &'a mut Coverage,
}

impl World<'_> {
    fn count(&mut self, what: &'static str) {
        *self.coverage.entry(what).or_default() += 1;
        println!("{:3} {what}", self.round);
    }

    fn link(&mut self) -> Link {
        Link { store: self.store.connect(self.random.bits()), down_until: 0 }
    }

    fn repository(&self, store: &Arc<FaultyStore>, site: usize) -> Repository {
        Repository::new(store.clone(), SITES[site].into(), self.keys.clone())
    }

    /// The directory as a user sees it, without faults.
    fn inspect(&self, site: usize) -> Repository {
        self.repository(&self.store.connect(0), site)
    }

    fn begin_outage(&mut self) {
        let (end, is_general) = (self.round + self.random.below(30), self.random.chance(500));
        let links = self.clusters.iter_mut().map(|cluster| &mut cluster.link);
        for link in links.chain(self.restorers.iter_mut().map(|restorer| &mut restorer.link)) {
            if is_general || self.random.chance(500) {
                link.down_until = end + self.random.below(4);
            }
        }
    }

    fn inject(&mut self, event: Event) {
        let alive: Vec<usize> = (0..self.clusters.len()).filter(|at| !self.clusters[*at].is_lost).collect();
        let victim = self.random.pick(&alive).copied();
        let site = self.clusters[victim.unwrap_or(self.clusters.len() - 1)].site;
        println!("{:3} {event:?} at {victim:?}, site {site}", self.round);
        match (event, victim) {
            (Event::Outage, _) => self.begin_outage(),
            (Event::ApplyManifest, _) => {
                self.apply_manifest(if self.round.is_multiple_of(4) { 0 } else { site })
            }
            (Event::ChooseOlder, _) => self.choose_older(),
            (Event::Standby, _) => self.start_standby(site),
            (Event::Force, _) => self.force(),
            (Event::RestartRestore, _) => self.restart_restore(),
            (_, None) => self.apply_manifest(site),
            (Event::Disaster, Some(at)) => {
                self.clusters[at].is_lost = true;
                self.apply_manifest(site);
            }
            (Event::Restart, Some(at)) => self.restart(at),
            (Event::Rollback, Some(at)) => {
                self.copy_volumes(at);
                self.clusters[at].is_lost = true;
            }
            (Event::Drill, Some(at)) if alive.len() < 3 => self.copy_volumes(at),
            (Event::Drill, Some(at)) => self.clusters[at].is_lost = true,
            (Event::Switchover, Some(at)) => self.switch_over(at),
            (Event::Resume, Some(at)) => self.resume(at),
            (Event::Stranger, Some(at)) => self.write_forged_marker(at),
            (Event::Maintenance, Some(at)) => drop(block_on(self.maintain(at))),
        }
    }

    fn check_promises_are_restorable(&self) {
        let mut restored = Vec::new();
        for repository in [0, 1].map(|site| self.inspect(site)) {
            for summary in block_on(repository.summaries()).unwrap() {
                for branch in summary.branches.iter().map(|branch| Some(branch.id)).chain([None]) {
                    let archive = repository.archive(summary.cluster).with_branch(branch);
                    let mut restore = Restore::new(archive, MemorySink::default());
                    let advanced = block_on(restore.advance(Target::End, &mut drop));
                    println!("{} {branch:?}: {advanced:?}", summary.cluster);
                    restored.extend(restore.complete(0).map(|(done, _)| Position::of(&done.source)));
                }
            }
        }
        let owed = self.promises.iter().filter(|promise| !self.rolled_back.contains(&promise.position));
        for Promise { position, cluster, .. } in owed {
            let mut logs =
                self.clusters.iter().map(|cluster| &cluster.log).filter(|log| log.contains(position));
            let is_restorable =
                logs.any(|log| restored.iter().any(|end| end.slot >= position.slot && log.contains(end)));
            assert!(
                is_restorable,
                "slot {} of {cluster} counted as uploaded, and no restore has it",
                position.slot
            );
        }
    }
}

fn simulate(seed: u64, coverage: &mut Coverage) {
    use Event::*;
    println!("seed {seed}");
    let mut random = Random::new(seed);
    // Swarm testing (Groce et al.): each seed leaves out some kinds of events, so that the others meet more often.
    let mut events = vec![Disaster, ApplyManifest, Maintenance];
    let optional: [&[Event]; 5] = [
        &[Restart, RestartRestore],
        &[Outage],
        &[ChooseOlder; 2],
        &[Standby, Switchover, Switchover],
        &[Force, Resume],
    ];
    events.extend(optional.into_iter().filter(|_| random.chance(600)).flatten());
    events.extend([Rollback, Drill, Stranger].into_iter().filter(|_| random.chance(250)));
    let mut world = World {
        store: FaultyStore::new(seed),
        keys: if random.chance(500) { test_keys() } else { Keys::default() },
        permille: random.below(3) * 2,
        random,
        round: 0,
        clusters: Vec::new(),
        restorers: Vec::new(),
        manifests: [Order::new(Mode::Takeover, ClusterId([0; 16])); 2],
        promises: Vec::new(),
        rolled_back: Vec::new(),
        doomed: Vec::new(),
        replaced: Vec::new(),
        last_id: 1,
        coverage,
    };
    world.start_cluster(Log::new(1), 0, None);
    for round in 0..ROUNDS {
        world.round = round;
        if round > 5 && world.random.chance(300) {
            let event = *world.random.pick(&events).unwrap();
            world.inject(event);
        }
        let links = world.clusters.iter().map(|cluster| &cluster.link);
        for link in links.chain(world.restorers.iter().map(|restorer| &restorer.link)) {
            link.store.faults.lock().permille = if round < link.down_until { 1_000 } else { world.permille };
        }
        (0..world.clusters.len()).for_each(|at| world.run_cluster(at));
        std::mem::take(&mut world.restorers).into_iter().for_each(|restorer| world.run_restorer(restorer));
    }
    world.check_promises_are_restorable();
}

fn sweep(seeds: u64) -> Coverage {
    let mut coverage = Coverage::new();
    seed_range(seeds).for_each(|seed| simulate(seed, &mut coverage));
    println!("{coverage:?}");
    coverage
}

/// As many seeds as kill the mutants.
#[test]
#[ignore = "suite: simulation"]
fn no_restore_loses_what_was_archived() {
    assert!(sweep(30).contains_key("takeover"));
}

#[test]
#[ignore = "suite: backup"]
fn many_lives_reach_every_kind_of_takeover() {
    let coverage = sweep(1_000);
    let expected = [
        "takeover",
        "forced takeover",
        "switchover",
        "aborted switchover",
        "restore to a target",
        "stale choice ignored",
        "stopped by a marker",
        "former log expired",
        "resumed draft",
        "ArchiveForked",
        "SeveralArchives",
        "Superseded",
        "ConfirmationRequired",
        "SuccessorExists",
    ];
    assert!(expected.iter().all(|what| coverage.contains_key(what)), "{coverage:?}");
}
