//! A run: first faults while clients work, then everything is healed and must converge.

use crate::action::Step;
use crate::availability;
use crate::coverage::Coverage;
use crate::director::environment::Conditions;
use crate::director::swarm::{Mode, Swarm};
use crate::director::{Event, FaultScheduler};
use crate::operations;
use crate::random::Random;
use crate::setup::Setup;
use crate::violation::{Violation, from_failed_assertion, violation};
use crate::world::World;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;
use synod_log::{MemberId, SystemState};

/// How long a run lasts.
#[derive(Clone, Copy, Debug)]
pub struct Effort {
    /// Minimum number of checked client operations.
    pub operations: u64,
    /// Minimum number of faults.
    pub faults: u64,
    /// Maximum simulated time before everything is healed, since some runs make little progress.
    pub longest: Duration,
    /// The run is abandoned after this many events, whatever its state.
    pub events: u64,
}

impl Default for Effort {
    fn default() -> Self {
        Effort { operations: 500, faults: 200, longest: Duration::from_secs(60), events: u64::MAX }
    }
}

/// What to record of a run in addition to its result.
#[derive(Clone, Copy, Debug, Default)]
pub struct Keep {
    /// The trace, as text lines.
    pub trace: bool,
    /// The steps, for a replay.
    pub steps: bool,
    /// The operations from call to return.
    pub operations: bool,
    /// The chosen values.
    pub log: bool,
}

/// The result of a run.
#[derive(Debug)]
pub struct Outcome {
    /// The run's seed.
    pub seed: u64,
    /// The violation, if there was one.
    pub violation: Option<Violation>,
    /// The hash of the trace; equal for two runs of the same seed.
    pub hash: u64,
    /// Number of checked client operations.
    pub operations: u64,
    /// Number of these with an unknown outcome.
    pub unknown: u64,
    /// Counts of faults, messages and rules.
    pub coverage: Coverage,
    /// Simulated duration.
    pub simulated: Duration,
    /// Number of entries in the log.
    pub entries: usize,
    /// The setup of the run.
    pub setup: Option<Setup>,
    /// The trace, if it was recorded.
    pub trace: Vec<String>,
    /// The steps, if they were recorded.
    pub steps: Vec<Step>,
    /// The operations, if they were recorded.
    pub client_operations: Vec<operations::Event>,
    /// The chosen values from the first slot on, if they were recorded.
    pub log: Vec<bytes::Bytes>,
    /// Number of events.
    pub events: u64,
}

/// Simulated time within which a healed cluster must answer everything and agree (liveness).
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between checks whether everything has converged.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Runs one seed. A failed assertion of the core counts as a violation.
pub fn run(seed: u64, effort: Effort, keep: Keep) -> Outcome {
    let (swarm, random) = draw_swarm(seed);
    run_kind(seed, swarm, random, effort, keep)
}

/// Runs a seed without the workloads that it may select, so that its log needs no history files.
pub fn run_without_workloads(seed: u64, effort: Effort, keep: Keep) -> Outcome {
    let (swarm, random) = draw_core_swarm(seed);
    run_kind(seed, swarm, random, effort, keep)
}

/// The kind of run that a seed produces, and the generator with which it continues.
pub fn draw_swarm(seed: u64) -> (Swarm, Random) {
    if Conditions::are_selected_by(seed) {
        let mut random = Random::new(seed);
        return (Swarm::with_lasting_conditions(&mut random), random);
    }
    let (swarm, random) = draw_core_swarm(seed);
    (swarm.with_random_workloads(seed), random)
}

fn draw_core_swarm(seed: u64) -> (Swarm, Random) {
    let mut random = Random::new(seed);
    let swarm = Swarm::draw(&mut random)
        .with_random_amnesia(seed)
        .with_random_volumes(seed)
        .with_random_streams(seed);
    (swarm, random)
}

/// Runs a simulation of the given kind with the caller's random generator; `seed` only names it. A failed
/// assertion of the core counts as a violation.
pub fn run_kind(seed: u64, swarm: Swarm, random: Random, effort: Effort, keep: Keep) -> Outcome {
    // After a panic, the state of the oracle and the invariants is only used for reports.
    let begun = catch_unwind(|| FaultScheduler::new(seed, swarm, random, keep.trace, keep.steps));
    let mut director = match begun {
        Ok(Ok(director)) => director,
        Ok(Err(violation)) => return Outcome::failed_outcome(seed, violation),
        Err(panic) => return Outcome::failed_outcome(seed, from_failed_assertion(&*panic)),
    };
    if keep.operations {
        director.world.operations = Some(Vec::new());
    }

    let ended = catch_unwind(AssertUnwindSafe(|| drive(&mut director, effort)));
    let violation = match ended {
        Ok(result) => result.err(),
        Err(panic) => Some(from_failed_assertion(&*panic)),
    };
    let steps = director.take_steps();
    let world = &mut director.world;
    Outcome {
        seed,
        violation,
        hash: world.trace.digest(),
        operations: world.oracle.checked,
        unknown: world.oracle.unknown,
        coverage: world.coverage.clone(),
        simulated: Duration::from_nanos(world.now),
        entries: world.oracle.len(),
        setup: Some(director.setup.clone()),
        trace: world.trace.lines().to_vec(),
        steps,
        client_operations: world.operations.take().unwrap_or_default(),
        log: if keep.log { world.chosen.log() } else { Vec::new() },
        events: director.events,
    }
}

impl Outcome {
    fn failed_outcome(seed: u64, violation: Violation) -> Outcome {
        Outcome {
            seed,
            violation: Some(violation),
            hash: 0,
            operations: 0,
            unknown: 0,
            coverage: Coverage::default(),
            simulated: Duration::ZERO,
            entries: 0,
            setup: None,
            trace: Vec::new(),
            steps: Vec::new(),
            client_operations: Vec::new(),
            log: Vec::new(),
            events: 0,
        }
    }
}

fn drive(director: &mut FaultScheduler, effort: Effort) -> Result<(), Violation> {
    if let Some(conditions) = director.swarm.lasting_conditions {
        availability::check(director, conditions)?;
        return heal_and_converge(director);
    }
    director.schedule(director.swarm.timeout * 3 / 2, Event::NextFault);
    director.start_operator();
    // Few operations succeed while every leader is hit, and elections among seven members are expensive.
    let longest = if director.swarm.leader_faults > 0 { effort.longest / 2 } else { effort.longest };
    let enough = |world: &World| {
        if world.workloads.is_some() {
            // Rules, leases and timers need time, however many requests there were.
            return Duration::from_nanos(world.now) > effort.longest / 2;
        }
        world.oracle.checked >= effort.operations && world.coverage.total_faults() >= effort.faults
            || Duration::from_nanos(world.now) > longest
    };
    while !enough(&director.world) {
        director.step()?;
        if director.events > effort.events {
            return Ok(());
        }
    }
    match director.swarm.mode {
        Mode::Bounded => heal_and_converge(director),
        Mode::Unbounded => director.world.oracle.check_acknowledged(),
    }
}

/// Heals everything, then requires that every operation is answered and all members agree.
fn heal_and_converge(director: &mut FaultScheduler) -> Result<(), Violation> {
    director.heal()?;
    director.check_space_liveness()?;
    director.check_workload_liveness()?;
    let until = director.world.now + u64::try_from(LIVENESS_TIMEOUT.as_nanos()).unwrap_or(u64::MAX);
    while !director.has_converged() {
        if director.world.now > until {
            return violation("liveness after healing", director.describe());
        }
        director.run_for(POLL_INTERVAL)?;
    }
    director.world.oracle.finish()
}

impl FaultScheduler {
    /// Whether every operation is answered, a leader serves, and every member of its configuration has all
    /// chosen slots.
    fn has_converged(&self) -> bool {
        if !self.world.clients_are_idle() {
            return false;
        }
        let Some(leader) = self.serving_leader() else { return false };
        let Some(system) = self.world.node(leader).and_then(|n| n.system()) else { return false };
        // All members that were ever removed must be retired by now, so that their disks may be deleted.
        let leading = self.world.members.get(&leader);
        let leading = leading.and_then(|m| Some(m.node.as_ref()?.status(m.clock.local_time(self.world.now))));
        if leading.is_none_or(|status| status.removed.iter().any(|removed| !removed.retired)) {
            return false;
        }
        let configuration = system.configurations().latest();
        let next = system.applied().next();
        // A member whose state differs must have been detected by now.
        let newest = system.chain().points.last();
        let differs = |o: &SystemState| {
            newest.is_some_and(|(slot, chain)| o.chain().at(*slot).is_some_and(|other| other != *chain))
        };
        configuration.effective_from <= next
            && configuration.members.keys().all(|id| {
                let other = self.world.node(*id).and_then(|n| n.system());
                let is_decided = self.world.members.get(id).is_some_and(|m| !m.disk.state().undecided);
                self.needs_replacement(*id)
                    || is_decided && other.is_some_and(|o| o.applied() == system.applied() && !differs(o))
            })
    }

    pub(crate) fn describe(&self) -> String {
        let now = self.world.now;
        let members = self.world.members.values().filter_map(|m| {
            let status = m.node.as_ref()?.status(m.clock.local_time(now));
            let flag = if status.undecided.is_some() { " undecided" } else { "" };
            Some(format!("{:?} {:?} {:?} {:?}{flag}", m.id, status.state, status.role, status.chosen_through))
        });
        let open = self.world.clients.iter().filter(|c| c.open.is_some()).count();
        let leader = self.serving_leader().and_then(|id| self.world.members.get(&id));
        let status = leader.and_then(|m| Some(m.node.as_ref()?.status(m.clock.local_time(now))));
        let waiting: Vec<MemberId> =
            status.iter().flat_map(|s| &s.removed).filter(|r| !r.retired).map(|r| r.member).collect();
        let configurations = self.world.configurations();
        format!(
            "{open} operations open, voters {configurations:?}, not retired {waiting:?}; {}",
            members.collect::<Vec<_>>().join("; ")
        )
    }
}
