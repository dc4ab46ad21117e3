//! Read access to the parts of the replicated state. Only [`SystemState::apply`] changes them, so that members cannot diverge.

use super::SystemState;
use super::chain::Chain;
use crate::features::checkpoints::Checkpoints;
use crate::features::consumers::Consumers;
use crate::features::demotion::Demotions;
use crate::features::keys::IndexedKeys;
use crate::features::locks::Locks;
use crate::features::machines::Machines;
use crate::features::membership::{Configurations, Leaders};
use crate::features::provenance::Provenance;
use crate::features::queues::Queues;
use crate::features::schedules::Schedules;
use crate::features::sessions::Sessions;
use crate::life_cycle::deletion::{Copies, DeletionShares};
use crate::life_cycle::history::History;
use crate::life_cycle::retention::Timeline;
use crate::life_cycle::{ArchiveHold, HoldLimits, Trimming};
use crate::model::conflicts::ConflictWindow;
use crate::model::terms::TermHasher;
use crate::model::timers::Timers;
use crate::types::settings::Settings;
use crate::types::{Index, Slot, Time};
use alloc::collections::BTreeMap;
use alloc::string::String;
use core::time::Duration;

impl SystemState {
    /// The last slot that the state includes.
    pub fn applied(&self) -> Slot {
        self.applied
    }

    /// Index of the last application entry; 0 if there is none.
    pub fn last_index(&self) -> Index {
        self.last_index
    }

    /// The size of all slots since the first, in bytes: entries, and also the requests that added none.
    pub fn stored_bytes(&self) -> u64 {
        self.stored_bytes
    }

    /// Log time: each batch advances it, by no more than the clock of the leader that proposed the batch. It stands
    /// still while the log is demoted, because no client can renew a lease or a session then.
    pub fn log_time(&self) -> Duration {
        self.log_time
    }

    /// The time of the newest entry. Later entries have no earlier time.
    pub fn entry_time(&self) -> Time {
        self.entry_time
    }

    /// A wall-clock time that a majority of the voters has reached. It never decreases, and advances only while a timer or a
    /// schedule needs it.
    pub fn due_clock(&self) -> Time {
        self.clock.reached()
    }

    /// Where and when the log has timers.
    pub fn timers(&self) -> Timers {
        self.clock.timers()
    }

    /// By released grant, the index up to which its timers are kept only if a queue has them as jobs.
    pub fn released_timers(&self) -> &BTreeMap<String, Index> {
        self.clock.released()
    }

    /// The settings in force.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// The configurations, which say who votes in which slot.
    pub fn configurations(&self) -> &Configurations {
        &self.configurations
    }

    /// The recent leaderships.
    pub fn leaders(&self) -> &Leaders {
        &self.leaders
    }

    /// How often the cluster was recovered from a lost quorum. Fencing epochs are ordered by (recoveries,
    /// slot).
    pub fn recoveries(&self) -> u32 {
        self.recoveries
    }

    /// The table of sessions, which makes appends exactly once.
    pub fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    /// The function from names to terms: see [`SystemState::final_hasher`].
    pub fn hasher(&self) -> TermHasher {
        self.hasher
    }

    /// The terms of the newest entries.
    pub fn conflicts(&self) -> &ConflictWindow {
        &self.conflicts
    }

    /// Where the entries with idempotency keys are.
    pub fn keys(&self) -> &IndexedKeys {
        &self.keys
    }

    /// The work queues. Their unfinished jobs do not expire.
    pub fn queues(&self) -> &Queues {
        &self.queues
    }

    /// The locks that are held.
    pub fn locks(&self) -> &Locks {
        &self.locks
    }

    /// The schedules.
    pub fn schedules(&self) -> &Schedules {
        &self.schedules
    }

    /// Named positions after which no entry expires or is purged.
    pub fn consumers(&self) -> &Consumers {
        &self.consumers
    }

    /// The application's newest checkpoints.
    pub fn checkpoints(&self) -> &Checkpoints {
        &self.checkpoints
    }

    /// The input and the replicas of the applications' state machines.
    pub fn machines(&self) -> &Machines {
        &self.machines
    }

    /// Where the log begins, and its snapshot points.
    pub fn trimming(&self) -> &Trimming {
        self.life_cycle.trimming()
    }

    /// The age of the entries.
    pub fn timeline(&self) -> &Timeline {
        self.life_cycle.timeline()
    }

    /// The files with the sealed entries, and the rules for their retention.
    pub fn history(&self) -> &History {
        self.life_cycle.history()
    }

    /// Whose the pending deletions are.
    pub fn deletion_shares(&self) -> &DeletionShares {
        self.life_cycle.deletion_shares()
    }

    /// The trim hold of the log's archive; `None` if trims do not wait for one.
    pub fn archive(&self) -> Option<ArchiveHold> {
        self.life_cycle.archive()
    }

    /// Whether the log accepts writes, and which log takes over if not.
    pub fn demotions(&self) -> &Demotions {
        &self.demotions
    }

    /// The logs that this one continues, and the operator's record.
    pub fn provenance(&self) -> &Provenance {
        &self.provenance
    }

    /// How long grants may hold back retention.
    pub fn hold_limits(&self) -> &HoldLimits {
        self.life_cycle.hold_limits()
    }

    /// The copies of this log that a purge does not clear.
    pub fn copies(&self) -> &Copies {
        self.life_cycle.copies()
    }

    /// The hash chain over the applied slots.
    pub fn chain(&self) -> &Chain {
        &self.chain
    }

    /// Bypasses apply. Only for mutants, and for tests that damage a state.
    #[doc(hidden)]
    pub fn tamper(&mut self) -> MutableParts<'_> {
        let (trimming, history) = self.life_cycle.tamper();
        MutableParts {
            last_index: &mut self.last_index,
            configurations: &mut self.configurations,
            sessions: &mut self.sessions,
            consumers: &mut self.consumers,
            trimming,
            history,
            chain: &mut self.chain,
        }
    }
}

/// The result of [`SystemState::tamper`].
#[doc(hidden)]
#[derive(Debug)]
pub struct MutableParts<'a> {
    pub last_index: &'a mut Index,
    pub configurations: &'a mut Configurations,
    pub sessions: &'a mut Sessions,
    pub consumers: &'a mut Consumers,
    pub trimming: &'a mut Trimming,
    pub history: &'a mut History,
    pub chain: &'a mut Chain,
}
