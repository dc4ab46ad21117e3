//! How a job becomes a dead letter, and how it stops being one.

use super::exceptions::Exception;
use super::invariants::PART;
use super::job::{Job, JobState};
use super::queue::Queue;
use crate::query::TermHash;
use crate::types::Index;
use crate::violation::{Violation, ensure};
use alloc::vec::Vec;

impl Queue {
    /// Makes a dead letter of a job that has been taken out of its table.
    pub(super) fn dead_letter(&mut self, index: Index, mut job: Job) {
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
    }

    /// The group that waits behind this dead letter, if any.
    pub(super) fn group_blocked_by(&self, dead_letter: &Job) -> Option<TermHash> {
        if self.config.blocks_on_dead_letter { dead_letter.group } else { None }
    }

    /// Notes that the log has the entry that reports this dead letter.
    pub(super) fn note_reported(&mut self, index: Index) {
        self.unreported_deaths.remove(&index);
    }

    /// Removes a dead letter, whether or not it is reported.
    pub(super) fn take_dead_letter(&mut self, index: Index) -> Option<Job> {
        let job = self.dead_letters.remove(&index)?;
        self.unreported_deaths.remove(&index);
        if let Some(group) = self.group_blocked_by(&job) {
            self.jobs.unblock_from_dead_letter(group);
        }
        Some(job)
    }

    /// Forgets all dead letters. The caller has replaced the table of jobs, so no group waits for them.
    pub(super) fn clear_dead_letters(&mut self) {
        self.dead_letters.clear();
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
        Ok(())
    }
}
