//! Minimizes a failure: first it looks for a similar run that fails sooner, then it removes
//! steps.

use crate::action::{Action, Command, Step};
use crate::coverage::MessageKind;
use crate::director::swarm::{InjectedFault, Swarm};
use crate::random::Random;
use crate::replay::replay;
use crate::run::{Effort, Keep, draw_swarm, run_kind};
use crate::setup::Setup;
use crate::violation::Violation;
use std::collections::BTreeSet;
use std::time::Instant;

/// Steps with a violation, in a world that begins with `setup`.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The initial conditions.
    pub setup: Setup,
    /// The steps.
    pub steps: Vec<Step>,
    /// The violation.
    pub violation: Violation,
}

/// A kind of run, and the initial state of its random generator.
#[derive(Clone, Debug)]
struct Kind {
    swarm: Swarm,
    random: Random,
}

/// Searches until `end` for runs similar to that of `seed` that violate `property` sooner. They are of the
/// same kind, or of a simpler one with fewer faults, members or clients. Chance is sufficient: a failure
/// after a minute often also occurs within a second, and steps that were never made need not be removed.
/// Returns `None` if no such run is found, or if the run fails before it begins.
pub fn find_shorter_run(seed: u64, property: &str, end: Instant, progress: &dyn Fn(u64)) -> Option<Failure> {
    let (swarm, mut chance) = draw_swarm(seed);
    let mut best = Kind { swarm, random: chance.clone() };
    let mut events = u64::MAX;
    while Instant::now() < end {
        let mut swarm = best.swarm.clone();
        simplify(&mut swarm, &mut chance);
        let kind = Kind { swarm, random: Random::new(chance.bits()) };
        let effort = Effort { events, ..Effort::default() };
        let tried = run_kind(seed, kind.swarm.clone(), kind.random.clone(), effort, Keep::default());
        if tried.violation.is_some_and(|v| v.property == property) && tried.events < events {
            events = tried.events;
            best = kind;
            progress(events);
        }
    }
    let found =
        run_kind(seed, best.swarm, best.random, Effort::default(), Keep { steps: true, ..Keep::default() });
    Some(Failure { setup: found.setup?, steps: found.steps, violation: found.violation? })
}

/// Removes some complexity from a kind of run, often nothing.
fn simplify(swarm: &mut Swarm, chance: &mut Random) {
    if chance.chance(300) {
        swarm.bootstrap_members = swarm.bootstrap_members.min(3);
    }
    if chance.chance(300) {
        swarm.clients = 1 + usize::try_from(chance.below(3)).unwrap_or(0);
    }
    if chance.chance(200) {
        swarm.operator = None;
    }
    if let Some(mix) = &mut swarm.mix {
        mix.workloads.retain(|_| chance.chance(800));
    }
    if chance.chance(200) {
        (swarm.several, swarm.conditions) = (0, 0);
    }
    if chance.chance(300) {
        let dropped = chance.below(InjectedFault::ALL.len() as u64);
        let dropped = usize::try_from(dropped).unwrap_or(0);
        swarm.weights[dropped] = 0;
    }
}

/// Returns fewer steps with the same violation, as few as can be found until `end`.
///
/// First it removes steps by group (a client, a member, a kind of step), then pieces of decreasing size
/// (delta debugging), together with steps that have no effect in a replay.
pub fn shrink(mut failure: Failure, end: Instant, progress: &dyn Fn(usize)) -> Failure {
    let first = replay(&failure.setup, &failure.steps, false);
    if let Some(violation) = first.violation {
        failure.steps = pick(&failure.steps, &first.effective);
        failure.violation = violation;
    }
    let mut shrinker = Shrinker { failure, end, progress };
    loop {
        let before = shrinker.failure.steps.len();
        shrinker.remove_groups();
        shrinker.remove_chunks();
        if shrinker.is_past_deadline() || shrinker.failure.steps.len() == before {
            return shrinker.failure;
        }
    }
}

struct Shrinker<'a> {
    failure: Failure,
    end: Instant,
    progress: &'a dyn Fn(usize),
}

impl Shrinker<'_> {
    fn is_past_deadline(&self) -> bool {
        Instant::now() > self.end
    }

    /// Keeps `fewer` if it has the same violation.
    fn keep_if_failing(&mut self, fewer: &[Step]) -> bool {
        let tried = replay(&self.failure.setup, fewer, false);
        match tried.violation {
            Some(violation) if violation.property == self.failure.violation.property => {
                self.failure.violation = violation;
                self.failure.steps = pick(fewer, &tried.effective);
                (self.progress)(self.failure.steps.len());
                true
            }
            _ => false,
        }
    }

    fn remove_groups(&mut self) {
        let groups: BTreeSet<StepGroup> = self.failure.steps.iter().flat_map(StepGroup::of).collect();
        for group in groups {
            if self.is_past_deadline() {
                return;
            }
            let steps = self.failure.steps.iter();
            let fewer: Vec<Step> =
                steps.filter(|step| !StepGroup::of(step).contains(&group)).cloned().collect();
            if fewer.len() < self.failure.steps.len() {
                self.keep_if_failing(&fewer);
            }
        }
    }

    fn remove_chunks(&mut self) {
        let mut piece = self.failure.steps.len() / 2;
        while piece > 0 {
            let before = self.failure.steps.len();
            // Start at the end: later steps depend on earlier ones, so they are easier to remove.
            let mut until = before;
            while until > 0 {
                if self.is_past_deadline() {
                    return;
                }
                let from = until.saturating_sub(piece);
                let mut fewer = self.failure.steps.clone();
                fewer.drain(from..until);
                self.keep_if_failing(&fewer);
                until = from.min(self.failure.steps.len());
            }
            // Repeat the finest size as long as it still removes steps.
            if piece > 1 || self.failure.steps.len() == before {
                piece /= 2;
            }
        }
    }
}

/// A group of related steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum StepGroup {
    /// The actions of a client.
    Client(usize),
    /// Events at a member, or between it and others.
    Member(u64),
    /// The delivery of a kind of message.
    Message(MessageKind),
    /// A fault, or an action of a person.
    Fault(&'static str),
}

impl StepGroup {
    fn of(step: &Step) -> Vec<StepGroup> {
        match &step.action {
            Action::Deliver { from, to, kind, .. } | Action::Drop { from, to, kind, .. } => {
                vec![StepGroup::Member(*from), StepGroup::Member(*to), StepGroup::Message(*kind)]
            }
            Action::Call { client, member, .. } => {
                vec![StepGroup::Client(*client), StepGroup::Member(*member)]
            }
            Action::Cancel { client, .. } => vec![StepGroup::Client(*client), StepGroup::Fault("cancel")],
            Action::Connect { member, peer } => vec![StepGroup::Member(*member), StepGroup::Member(*peer)],
            Action::Disconnect { member, peer } => {
                vec![StepGroup::Member(*member), StepGroup::Member(*peer), StepGroup::Fault("disconnect")]
            }
            Action::ConnectionRefused { member, peer, .. } => {
                vec![StepGroup::Member(*member), StepGroup::Member(*peer), StepGroup::Fault("refuse")]
            }
            Action::Crash { member, .. } => vec![StepGroup::Member(*member), StepGroup::Fault("crash")],
            Action::Jump { member, .. } => vec![StepGroup::Member(*member), StepGroup::Fault("jump")],
            Action::Flip { member, .. } => vec![StepGroup::Member(*member), StepGroup::Fault("flip")],
            Action::FlipFlag { member, .. } => {
                vec![StepGroup::Member(*member), StepGroup::Fault("flip flag")]
            }
            Action::Lose { member, .. } => vec![StepGroup::Member(*member), StepGroup::Fault("lose")],
            Action::Scrub { member, .. } => vec![StepGroup::Member(*member), StepGroup::Fault("scrub")],
            Action::Misdirect { member, .. } => {
                vec![StepGroup::Member(*member), StepGroup::Fault("misdirect")]
            }
            Action::LoseSyncs { member } | Action::KeepSyncs { member } => {
                vec![StepGroup::Member(*member), StepGroup::Fault("lose syncs")]
            }
            Action::DamageWal { member, .. } => {
                vec![StepGroup::Member(*member), StepGroup::Fault("damage WAL")]
            }
            Action::StartCopy { member, .. } => {
                vec![StepGroup::Member(*member), StepGroup::Fault("start copy")]
            }
            Action::Copy { member } | Action::Restore { member } => {
                vec![StepGroup::Member(*member), StepGroup::Fault("old copy")]
            }
            Action::Admin { member, command, .. } => match command {
                Command::Transfer { .. } => vec![StepGroup::Member(*member), StepGroup::Fault("transfer")],
                Command::PrepareStop => vec![StepGroup::Member(*member), StepGroup::Fault("prepare stop")],
                Command::Change { .. } => vec![StepGroup::Member(*member), StepGroup::Fault("change")],
                _ => vec![StepGroup::Member(*member)],
            },
            Action::Add { member }
            | Action::Start { member, .. }
            | Action::Wake { member }
            | Action::Synced { member }
            | Action::Read { member, .. }
            | Action::Search { member }
            | Action::Turn { member, .. }
            | Action::Destroy { member } => vec![StepGroup::Member(*member)],
            _ => Vec::new(),
        }
    }
}

fn pick(steps: &[Step], positions: &[usize]) -> Vec<Step> {
    positions.iter().filter_map(|position| steps.get(*position).cloned()).collect()
}
