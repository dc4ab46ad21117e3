//! The workloads that a seed selects, and their small bounds.

use crate::kinds::kinds;
use crate::random::Random;
use serde::{Deserialize, Serialize};

kinds! {
    /// The requests of one feature. Any of them can run together.
    Workload {
        /// Retention rules, deletions, purges, and conditions and keys on what remains.
        History = "history",
        /// Queues with ordered groups, cancellations and changing queries.
        Jobs = "jobs",
        /// Entries with due times.
        Timers = "timers",
        /// Periodic entries.
        Schedules = "schedules",
        /// Locks, and appends with their fencing tokens.
        Locks = "locks",
        /// Rows that are read, and written by compare-and-swap.
        Tables = "tables",
        /// Consumers and checkpoints, which hold back retention.
        Readers = "readers",
        /// Owners for the requests of the other workloads, with quotas and limited holds.
        Grants = "grants",
        /// The archive's hold on slots and files.
        Archive = "archive",
        /// Switchovers that stop and resume writes.
        Demotion = "demotion",
    }
}

/// The workloads of a run, and the faults that only they meet. Rates are in permille.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mix {
    /// The selected workloads.
    pub workloads: Vec<Workload>,
    /// Determines the weight of each kind of request, and the configurations of queues and schedules.
    pub seed: u64,
    /// The number of streams in each category.
    pub streams: u64,
    /// The number of queues.
    pub queues: u64,
    /// The rate of proposals that reach the core late, when what they are based on may have changed.
    pub late_proposals: u64,
    /// The rate of seals and rewrites that fail at a member, or write a wrong file.
    pub task_faults: u64,
    /// The rate of a voter's turns in which it fetches a file that it lacks.
    pub fetches: u64,
    /// Whether the wall clock of one member is wrong, and jumps.
    pub has_wrong_clock: bool,
    /// Whether the true time sometimes skips more than a minute, as in an outage of all members.
    pub has_outages: bool,
    /// Whether an administrator gives up history files.
    pub abandons_files: bool,
}

impl Mix {
    /// Returns a random mix.
    pub fn draw(random: &mut Random) -> Mix {
        let mut workloads = Vec::new();
        for &workload in Workload::ALL {
            let rate = match workload {
                Workload::History | Workload::Jobs | Workload::Timers => 600,
                _ => 350,
            };
            if random.chance(rate) {
                workloads.push(workload);
            }
        }
        Mix {
            seed: random.bits(),
            streams: 1 + random.below(6),
            queues: random.one_of(&[1, 1, 2]),
            late_proposals: random.one_of(&[30, 150, 400]),
            task_faults: random.one_of(&[0, 30, 250]),
            fetches: random.one_of(&[2, 100, 1_000]),
            has_wrong_clock: random.chance(600),
            has_outages: random.chance(250),
            // A table loses the rows in an abandoned file.
            abandons_files: random.chance(150) && !workloads.contains(&Workload::Tables),
            workloads,
        }
    }

    /// Whether the workload is selected.
    pub fn has(&self, workload: Workload) -> bool {
        self.workloads.contains(&workload)
    }
}
