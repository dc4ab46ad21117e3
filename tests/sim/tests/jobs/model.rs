//! The invariants, over a list of all unfinished jobs. Times are true times.

use std::collections::BTreeMap;
use synod_log::state_machine::queues::{QueueConfig, Receipt, Settlement};
use synod_log::value::Entry;
use synod_log::{Index, Time, due};

/// How long after its due time a job must be available, given a heartbeat: one tick, in microseconds.
const MAX_LATENESS: u64 = 65_536;

#[derive(Debug)]
pub(super) struct Job {
    group: Option<String>,
    due: Time,
    /// 0 for an ordinary job; `None` for an expedited one.
    tick: Option<u64>,
    /// The ordinary jobs of its group up to this index come first.
    behind: Index,
    has_started: bool,
    /// Whether its group may continue without it.
    was_passed: bool,
}

struct Attempt {
    group: Option<String>,
    until: Time,
}

pub(super) struct Model {
    pub(super) config: QueueConfig,
    pub(super) jobs: BTreeMap<Index, Job>,
    /// What workers run, cancelled or not.
    running: BTreeMap<Receipt, Attempt>,
    pub(super) cancelled: u64,
}

impl Model {
    pub(super) fn new(config: QueueConfig) -> Model {
        Model { config, jobs: BTreeMap::new(), running: BTreeMap::new(), cancelled: 0 }
    }

    pub(super) fn append(&mut self, index: Index, entry: &Entry, due: Time) {
        if self.config.query.matches(entry) {
            let (group, tick) = (self.config.group_tag(entry).map(str::to_owned), Some(entry.due_tick()));
            self.jobs.insert(
                index,
                Job { group, due, tick, behind: index.previous(), has_started: false, was_passed: false },
            );
        }
    }

    pub(super) fn lease(&mut self, receipt: Receipt, now: Time) {
        let index = receipt.index;
        let job = self.jobs.get(&index).unwrap_or_else(|| panic!("{index} is finished, cancelled or no job"));
        assert!(job.due <= now, "early: {job:?} at {now:?}");
        self.running.retain(|_, attempt| attempt.until > now);
        let is_peer = |group: &Option<String>| group.is_some() && *group == job.group;
        assert!(
            !self.running.iter().any(|(other, attempt)| other.index == index || is_peer(&attempt.group)),
            "{index} overlaps"
        );
        assert!(!(1..=self.running.len()).contains(&(self.config.max_leased as usize)), "over `max_leased`");
        for (other, peer) in self.jobs.iter().filter(|(_, peer)| is_peer(&peer.group) && !peer.was_passed) {
            let comes_first = match peer.tick {
                Some(0) => *other <= job.behind,
                tick => tick.is_some() && (tick, *other) < (job.tick, index),
            };
            assert!(job.has_started || !comes_first, "{index} overtakes {other}: {job:?}, {peer:?}");
        }
        let attempt =
            Attempt { group: job.group.clone(), until: Time(now.0 + due::micros(self.config.lease)) };
        self.running.insert(receipt, attempt);
        self.jobs.entry(index).and_modify(|job| job.has_started = true);
    }

    pub(super) fn settle(&mut self, receipt: Receipt, settlement: &Settlement, is_accepted: bool) {
        self.running.remove(&receipt);
        if !is_accepted {
            return;
        }
        let job = self.jobs.get_mut(&receipt.index).expect("a cancelled or finished job gets no result");
        match settlement {
            Settlement::Ack => drop(self.jobs.remove(&receipt.index)),
            Settlement::DeadLetter(_) => job.was_passed = !self.config.blocks_on_dead_letter,
            _ => {}
        }
    }

    /// Returns the number of jobs that were unfinished.
    pub(super) fn cancel(&mut self, indexes: &[Index]) -> u32 {
        let count = indexes.iter().map(|index| u32::from(self.jobs.remove(index).is_some())).sum();
        self.cancelled += u64::from(count);
        count
    }

    pub(super) fn retry_now(&mut self, index: Index, last_index: Index) {
        let job = self.jobs.get_mut(&index).expect("only an unfinished job is retried");
        if !job.has_started {
            (job.due, job.tick, job.behind) = (Time(0), None, last_index);
        }
    }

    /// Called when workers have finished all that they could claim.
    pub(super) fn check_drained(&self, now: Time) {
        let late = self.jobs.iter().find(|(_, job)| job.due.0 + MAX_LATENESS <= now.0);
        assert!(late.is_none(), "lost or late at {now:?}: {late:?}");
    }
}
