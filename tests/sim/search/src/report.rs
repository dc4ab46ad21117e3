//! Runs a search, shows its progress, and reports the results.

use crate::bounds::{Bounds, Reductions};
use crate::model::Model;
use stateright::{Checker, HasDiscoveries, Model as _};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use synod_paxos::MemberId;

/// The cases that can be searched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Case {
    /// 3 members, 2 slots, competing leaders, a crash.
    Leaders,
    /// 2 members grow to 3, with an alpha of 2.
    Growth,
    /// 3 members and an append in flight; one loses the end of its WAL, and another campaigns.
    Recovery,
}

impl Case {
    /// Its name on the command line and in reports.
    pub fn name(self) -> &'static str {
        match self {
            Case::Leaders => "leaders",
            Case::Growth => "growth",
            Case::Recovery => "recovery",
        }
    }

    /// The bounds of `make suite NAME=search`, or those of `make search` if `full` is set; both are searched completely.
    pub fn bounds(self, full: bool) -> Bounds {
        let timeouts =
            |of: &[(u64, u8)]| of.iter().map(|(m, n)| (MemberId(*m), *n)).collect::<BTreeMap<_, _>>();
        match self {
            Case::Leaders => Bounds {
                timeouts: timeouts(if full { &[(1, 2), (2, 2)] } else { &[(1, 1), (2, 1)] }),
                crashes: 1,
                slots: 2,
                slow_disks: false,
                nacks: false,
                reductions: Reductions::ALL,
                promote: false,
                recovery: false,
                heartbeats: 0,
            },
            Case::Growth => Bounds {
                timeouts: timeouts(if full { &[(1, 1), (2, 1), (3, 1)] } else { &[(2, 1), (3, 1)] }),
                crashes: 1,
                slots: 6,
                slow_disks: false,
                nacks: false,
                reductions: Reductions::ALL,
                promote: true,
                recovery: false,
                heartbeats: 0,
            },
            Case::Recovery => Bounds {
                timeouts: timeouts(&[(3, 1)]),
                crashes: 1,
                slots: 2,
                slow_disks: false,
                nacks: false,
                // The arguments for the others assume that no rule reads counters or heartbeats.
                reductions: Reductions { mail: true, writes: true, ..Reductions::NONE },
                promote: false,
                recovery: true,
                heartbeats: if full { 2 } else { 1 },
            },
        }
    }

    /// Returns the case with these bounds.
    pub fn model(self, bounds: Bounds) -> Model {
        match self {
            Case::Leaders => Model::competing_leaders(bounds),
            Case::Growth => Model::growing_cluster(bounds),
            Case::Recovery => Model::append_in_flight(bounds),
        }
    }
}

/// Limits of a search's time and memory.
#[derive(Clone, Copy, Debug, Default)]
pub struct Limits {
    /// Stop after this many different states.
    pub states: Option<usize>,
    /// Stop after this time.
    pub time: Option<Duration>,
    /// Print a line every few seconds.
    pub progress: bool,
    /// Search depth first: takes a tenth of the memory, but the path to a violation is not a shortest one.
    pub depth_first: bool,
}

/// The results of a search.
#[derive(Clone, Debug)]
pub struct Report {
    /// The case.
    pub case: Case,
    /// Number of different states.
    pub states: usize,
    /// Number of steps.
    pub steps: usize,
    /// Number of different combinations of the members' votes and applied logs within the bound, and their
    /// sum: searches that checked the same have the same.
    pub checked: (usize, u128),
    /// Length of the longest path.
    pub depth: usize,
    /// Whether every state within the bounds was visited.
    pub complete: bool,
    /// The violated properties, with the shortest path to each.
    pub broken: Vec<(String, Vec<String>)>,
    /// Conditions that should have been reached at least once, and were not.
    pub unreached: Vec<String>,
    /// Duration in seconds.
    pub seconds: f64,
}

/// Searches a case on one thread. Breadth first, the first path to a violation is a shortest one.
pub fn search(case: Case, bounds: Bounds, limits: Limits) -> Report {
    let began = Instant::now();
    // A failed assertion is reported as a result, with the path to it.
    let hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| {}));
    let mut builder = case.model(bounds).checker().threads(1).finish_when(HasDiscoveries::AnyFailures);
    if let Some(states) = limits.states {
        builder = builder.target_state_count(states);
    }
    if let Some(time) = limits.time {
        builder = builder.timeout(time);
    }
    let report = if limits.depth_first {
        watch(case, limits, began, &builder.spawn_dfs())
    } else {
        watch(case, limits, began, &builder.spawn_bfs())
    };
    std::panic::set_hook(hook);
    report
}

fn watch(case: Case, limits: Limits, began: Instant, checker: &impl Checker<Model>) -> Report {
    let mut told = Instant::now();
    while !checker.is_done() {
        std::thread::sleep(Duration::from_millis(20));
        if limits.progress && told.elapsed() >= Duration::from_secs(5) {
            told = Instant::now();
            let (states, depth) = (checker.unique_state_count(), checker.max_depth());
            let seconds = began.elapsed().as_secs();
            eprintln!("  {:8} {states:>10} states, depth {depth:>3}, {seconds:>4} s", case.name());
        }
    }
    let (mut broken, mut reached) = (Vec::new(), Vec::new());
    for (name, path) in checker.discoveries() {
        if checker.model().property(name).expectation.discovery_is_failure() {
            let last = path.last_state().clone();
            let mut way: Vec<String> = path.into_actions().iter().map(|a| format!("{a:?}")).collect();
            way.extend(last.seats.iter().filter_map(|s| s.facts.broken.clone()));
            broken.push((name.to_owned(), way));
        } else {
            reached.push(name);
        }
    }
    let properties = checker.model().properties();
    let wanted = properties.iter().filter(|p| !p.expectation.discovery_is_failure());
    let unreached = wanted.filter(|p| !reached.contains(&p.name)).map(|p| p.name.to_owned()).collect();
    let states = checker.unique_state_count();
    let cut = limits.states.is_some_and(|most| states >= most)
        || limits.time.is_some_and(|most| began.elapsed() >= most);
    Report {
        case,
        states,
        steps: checker.state_count(),
        checked: checker.model().checked(),
        depth: checker.max_depth(),
        complete: !cut && broken.is_empty(),
        broken,
        unreached,
        seconds: began.elapsed().as_secs_f64(),
    }
}

impl Report {
    /// Whether no property is violated, and everything that should be reached was.
    pub fn is_success(&self) -> bool {
        self.broken.is_empty() && self.unreached.is_empty()
    }

    /// Returns the report as JSON, for scripts.
    pub fn to_json(&self) -> serde_json::Value {
        let broken: BTreeMap<_, _> = self.broken.iter().cloned().collect();
        serde_json::json!({
            "case": self.case.name(), "states": self.states, "steps": self.steps, "judged": self.checked.0, "depth": self.depth,
            "complete": self.complete, "broken": broken, "unreached": self.unreached, "seconds": self.seconds,
        })
    }
}

impl std::fmt::Display for Report {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Report { case, states, steps, depth, seconds, .. } = self;
        let end = if self.complete { "all of them" } else { "not all of them" };
        writeln!(
            f,
            "{}: {states} states explored ({end}), {steps} steps, depth {depth}, {seconds:.1} s",
            case.name()
        )?;
        for (property, way) in &self.broken {
            writeln!(f, "  BROKEN: {property}, after {} steps:", way.len())?;
            way.iter().try_for_each(|step| writeln!(f, "    {step}"))?;
        }
        for property in &self.unreached {
            writeln!(f, "  never reached: {property}")?;
        }
        Ok(())
    }
}
