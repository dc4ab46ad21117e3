//! How a job becomes a dead letter, and how it stops being one.

use super::exceptions::Exception;
use super::invariants::PART;
use super::job::{Job, JobState};
use super::queue::Queue;
use crate::model::arithmetic::log_time_after;
use crate::model::terms::TermHash;
use crate::model::violation::{Violation, ensure};
use crate::types::Index;
use crate::types::settings::Settings;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

impl Queue {
    /// Makes a dead letter of a job that has been taken out of its table.
    pub(super) fn dead_letter(&mut self, index: Index, mut job: Job, now: Duration) {
        inject!(DeadLetterDropped, return);
        debug_assert!(self.record(index).is_none(), "the job has been taken out of its table");
        if !self.config.dead_letter_type.is_empty() {
            // Applications compensate for a reported death, so a slow worker's result must not count any more.
            job.token = None;
            self.unreported_deaths.insert(index);
        }
        if let Some(group) = self.group_blocked_by(&job) {
            self.jobs.block_on_dead_letter(group);
        }
        self.dead_letters.insert(index, Job { state: JobState::Ready, ..job });
        if self.config.dead_letter_ttl.is_some() {
            self.expiry.since.insert(index, now);
            self.offer_for_expiry(index);
        }
    }

    /// Records the time in a job whose attempt has just ended, if that has made it a dead letter.
    pub(super) fn record_time_of_death(&mut self, index: Index, now: Duration, format_level: u32) {
        if format_level >= Settings::TIME_OF_DEATH_LEVEL
            && let Some(dead_letter) = self.dead_letters.get_mut(&index)
        {
            dead_letter.died.get_or_insert(now);
        }
    }

    /// The log time at which this dead letter expires, if the queue has a `dead_letter_ttl`.
    pub fn expiry_of(&self, index: Index) -> Option<Duration> {
        Some(log_time_after(*self.expiry.since.get(&index)?, self.config.dead_letter_ttl?))
    }

    /// The group that waits behind this dead letter, if any.
    pub(super) fn group_blocked_by(&self, dead_letter: &Job) -> Option<TermHash> {
        if self.config.blocks_on_dead_letter { dead_letter.group } else { None }
    }

    /// Notes that the log has the entry that reports this dead letter.
    pub(super) fn note_reported(&mut self, index: Index) {
        self.unreported_deaths.remove(&index);
        self.offer_for_expiry(index);
    }

    /// Removes a dead letter, whether or not it is reported.
    pub(super) fn take_dead_letter(&mut self, index: Index) -> Option<Job> {
        let job = self.dead_letters.remove(&index)?;
        self.unreported_deaths.remove(&index);
        if let Some(since) = self.expiry.since.remove(&index) {
            self.expiry.candidates.remove(&(since, index));
        }
        if let Some(group) = self.group_blocked_by(&job) {
            self.jobs.unblock_from_dead_letter(group);
        }
        Some(Job { died: None, ..job })
    }

    /// Forgets all dead letters. The caller has replaced the table of jobs, so no group waits for them.
    pub(super) fn clear_dead_letters(&mut self) {
        self.dead_letters.clear();
        self.expiry.since.clear();
        self.expiry.candidates.clear();
    }

    /// Makes these dead letters, or all, jobs again, with all their attempts. Returns their number.
    pub(super) fn requeue_dead_letters(&mut self, indexes: Option<Vec<Index>>) -> u32 {
        let taken = self.take_dead_letters(indexes);
        let count = taken.len() as u32;
        for (index, job) in taken {
            let turn = self.next_turn(job.group);
            self.jobs.insert(
                index,
                Job { attempts: 0, turn, token: None, is_suspect: false, has_returned: false, ..job },
            );
        }
        count
    }

    /// Removes these dead letters, or all. Returns their number.
    pub(super) fn discard_dead_letters(&mut self, indexes: Option<Vec<Index>>) -> u32 {
        let taken = self.take_dead_letters(indexes);
        for (index, _) in &taken {
            self.record_outcome(*index, Exception::Discarded);
        }
        taken.len() as u32
    }

    /// Whether the job is a dead letter that can be requeued or discarded. Its report needs its record.
    pub(super) fn is_reported_dead(&self, index: Index) -> bool {
        inject!(RequeueDropsReport, return self.dead_letters.contains_key(&index));
        self.dead_letters.contains_key(&index) && !self.unreported_deaths.contains(&index)
    }

    fn take_dead_letters(&mut self, indexes: Option<Vec<Index>>) -> Vec<(Index, Job)> {
        let mut taken = Vec::new();
        for index in indexes.unwrap_or_else(|| self.dead_letters.keys().copied().collect()) {
            if self.is_reported_dead(index)
                && let Some(job) = self.take(index)
            {
                taken.push((index, job));
            }
        }
        taken
    }

    /// Number of dead letters that have expired since the queue's creation.
    pub fn expired_dead_letters(&self) -> u64 {
        self.expiry.count
    }

    /// The log time at which the next dead letter expires (docs: design/queues.md, "Expiry of dead letters").
    pub(super) fn next_expiry(&self) -> Option<Duration> {
        let (since, _) = self.expiry.candidates.first()?;
        Some(log_time_after(*since, self.config.dead_letter_ttl?))
    }

    /// Discards the dead letters that have reached the `dead_letter_ttl` at log time `now`.
    pub(super) fn expire_dead_letters(&mut self, now: Duration) {
        while self.next_expiry().is_some_and(|due| due <= now)
            && let Some((_, index)) = self.expiry.candidates.pop_first()
        {
            self.take_dead_letter(index);
            self.record_expiry(index);
            self.expiry.count = self.expiry.count.saturating_add(1);
        }
    }

    /// Adapts the ages of the dead letters to a new configuration.
    pub(super) fn reconfigure_expiry(&mut self, now: Duration) {
        if self.config.dead_letter_ttl.is_none() {
            self.expiry.since.clear();
        } else {
            // A queue without the option records no times, so its dead letters get the whole TTL from now on.
            let since = now;
            inject!(EarlierDeadLetterExpiresEarly, since = Duration::ZERO);
            for index in self.dead_letters.keys() {
                self.expiry.since.entry(*index).or_insert(since);
            }
        }
        self.expiry.candidates = self.expiry_candidates();
    }

    /// Whether this dead letter expires at its age. One that lacks its report waits for it, because the report needs its record.
    fn may_expire(&self, index: Index) -> bool {
        inject!(ExpiryDropsReport, return true);
        !self.unreported_deaths.contains(&index)
    }

    fn offer_for_expiry(&mut self, index: Index) {
        if self.may_expire(index)
            && let Some(&since) = self.expiry.since.get(&index)
        {
            self.expiry.candidates.insert((since, index));
        }
    }

    /// Derives the index of the dead letters that may expire.
    pub(super) fn expiry_candidates(&self) -> BTreeSet<(Duration, Index)> {
        let candidates = self.expiry.since.iter().filter(|(index, _)| self.may_expire(**index));
        candidates.map(|(index, since)| (*since, *index)).collect()
    }

    pub(super) fn check_dead_letters(&self) -> Result<(), Violation> {
        for (index, job) in &self.dead_letters {
            let is_live = self.jobs.records().contains_key(index) || job.state != JobState::Ready;
            ensure!(PART, !is_live, "dead letter {index} is also a job");
        }
        for index in &self.unreported_deaths {
            ensure!(
                PART,
                self.dead_letters.contains_key(index),
                "job {index} is to be reported, but is not dead"
            );
        }
        let has_right_ages = match self.config.dead_letter_ttl {
            Some(_) => self.expiry.since.keys().eq(self.dead_letters.keys()),
            None => self.expiry.since.is_empty(),
        };
        ensure!(PART, has_right_ages, "the dead letters that have an age are not those with a TTL");
        let is_indexed = self.expiry.candidates == self.expiry_candidates();
        ensure!(PART, is_indexed, "the index of its expiries differs from its dead letters");
        Ok(())
    }
}
