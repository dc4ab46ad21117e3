//! Partial partitions that still allow a leader, and the time until the cluster has one that serves (docs:
//! reference/reliability.md, faults 17 to 19; the three scenarios are those of the OmniPaxos paper, figure 1).
//!
//! ```text
//!   hub           a   b     the leader a keeps only its link to the hub: it has no quorum, the hub alone has
//!                  \ /
//!                   H       one
//!                  / \
//!                 c   d
//!   constrained   as hub, the leader wholly cut off, and the hub's log is behind the others'
//!   chained       a - H - b  the leader a and b do not see each other: b must not unseat a for ever
//! ```

use crate::director::FaultScheduler;
use crate::director::swarm::Swarm;
use crate::random::Random;
use crate::violation::Violation;
use serde::Serialize;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use synod_paxos::MemberId;

/// A partial partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topology {
    /// Only the hub reaches a quorum, and another member leads.
    Hub,
    /// As hub, but the leader reaches no member, and the hub's log is behind.
    Constrained,
    /// Three members in a chain, with the leader at one end.
    Chained,
}

impl Topology {
    /// All of them.
    pub const ALL: [Topology; 3] = [Topology::Hub, Topology::Constrained, Topology::Chained];

    /// Its name in reports.
    pub fn name(self) -> &'static str {
        match self {
            Topology::Hub => "hub",
            Topology::Constrained => "constrained",
            Topology::Chained => "chained",
        }
    }

    fn members(self) -> usize {
        if self == Topology::Chained { 3 } else { 5 }
    }
}

/// The result of one seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// Time from the cut to the first acknowledged append that began after it.
    pub after: Duration,
    /// Number of leaderships that began in the ten timeouts after that.
    pub later_leaders: u64,
}

/// The results of several seeds with one topology.
#[derive(Clone, Debug, Serialize)]
pub struct Distribution {
    /// The topology's name.
    pub topology: &'static str,
    /// Number of runs.
    pub seeds: u64,
    /// Simulated time from the cut until the cluster serves again, in milliseconds: the median.
    pub median_ms: u64,
    /// The 99th percentile, in milliseconds.
    pub p99_ms: u64,
    /// The maximum, in milliseconds.
    pub max_ms: u64,
    /// Maximum number of leaderships in the ten timeouts after a recovery; the leadership must not flap.
    pub most_later_leaders: u64,
}

/// Runs `seeds` with `topology` on several threads.
///
/// # Errors
/// Returns the first seed that did not recover, and why.
pub fn measure(
    topology: Topology,
    seeds: std::ops::RangeInclusive<u64>,
) -> Result<Distribution, (u64, Violation)> {
    let next = AtomicU64::new(*seeds.start());
    let work = || {
        let mut found = Vec::new();
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed > *seeds.end() {
                return Ok(found);
            }
            found.push(recover(topology, seed).map_err(|violation| (seed, violation))?);
        }
    };
    let mut all: Vec<Recovery> = std::thread::scope(|scope| {
        let other = scope.spawn(work);
        let mut all = work()?;
        all.extend(other.join().expect("a failed assertion ends the test as it is")?);
        Ok(all)
    })?;
    all.sort_unstable_by_key(|recovery| recovery.after);
    let at = |permille: usize| {
        let position = (all.len() * permille / 1_000).min(all.len().saturating_sub(1));
        all.get(position).map_or(0, |r| u64::try_from(r.after.as_millis()).unwrap_or(u64::MAX))
    };
    Ok(Distribution {
        topology: topology.name(),
        seeds: all.len() as u64,
        median_ms: at(500),
        p99_ms: at(990),
        max_ms: at(1_000),
        most_later_leaders: all.iter().map(|r| r.later_leaders).max().unwrap_or(0),
    })
}

/// Maximum simulated time for a recovery.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Reduces the links of a cluster, created from `seed`, to `topology`, and waits until it serves.
///
/// # Errors
/// Returns a violation, also if there is no recovery.
pub fn recover(topology: Topology, seed: u64) -> Result<Recovery, Violation> {
    let swarm = Swarm::without_faults(topology.members(), 6);
    let mut director = FaultScheduler::new(seed, swarm, Random::new(seed ^ 0x746f_706f), false, false)?;
    let pause = director.random.between(Duration::from_secs(2), Duration::from_secs(4));
    director.run_for(pause)?;
    let Some(leader) = director.serving_leader() else { return stuck_violation("no leader without a fault") };
    let all = director.world.running();
    let others: Vec<MemberId> = all.iter().copied().filter(|m| *m != leader).collect();
    let Some(&hub) = director.random.pick(&others) else { return stuck_violation("no other member") };
    if topology == Topology::Constrained {
        // The hub misses messages for less than an election timeout.
        director.network.cut((leader, hub));
        let pause = director.random.between(Duration::from_millis(100), Duration::from_millis(600));
        director.run_for(pause)?;
    }
    director.network.heal();
    for &a in &all {
        for &b in all.iter().filter(|b| **b != a) {
            let isolated = topology == Topology::Constrained && (a == leader || b == leader);
            if isolated || (a != hub && b != hub) {
                director.network.cut((a, b));
            }
        }
    }
    let cut = director.world.now;
    while director.world.last_acked_append_start.is_none_or(|begun| begun <= cut) {
        if director.world.now - cut > u64::try_from(RECOVERY_TIMEOUT.as_nanos()).unwrap_or(u64::MAX) {
            return stuck_violation(&director.describe());
        }
        director.step()?;
    }
    let after = Duration::from_nanos(director.world.now - cut);
    let epochs = |director: &FaultScheduler| {
        director.world.node(hub).and_then(|n| n.system()).map_or(0, |s| s.leaders().as_slice().len())
    };
    let before = epochs(&director);
    director.settling = true;
    director.run_for(director.swarm.timeout * 10)?;
    Ok(Recovery { after, later_leaders: (epochs(&director) - before) as u64 })
}

fn stuck_violation<T>(evidence: &str) -> Result<T, Violation> {
    Err(Violation { property: "a leader under partial connectivity", evidence: evidence.to_owned() })
}
