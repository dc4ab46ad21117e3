//! The entries that report new dead letters (docs: design/queues.md, "Outcomes").

use super::with_markers;
use crate::features::queues::Queue;
use crate::life_cycle::deletion::FollowUp;
use crate::model::entry::Entry;
use crate::model::grants::Owner;
use crate::reads::{Source, has_expired_since};
use crate::state_machine::command::Operation;
use crate::types::Index;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;

/// The header of a report that names its queue. Clients can append the report's type, but not this.
pub const DEAD_LETTER_HEADER: &str = "synod.dead-letter";

/// Maximum number of reports in one step. So many fit into an append even if each has the most and longest tags.
const MAX_REPORTS: usize = 48;

/// The next dead letters of one queue that await their reports.
#[derive(Clone, Debug)]
pub struct DeathScan {
    name: String,
    revision: u64,
    event_type: String,
    /// The grant with which the reports are appended.
    pub owner: Owner,
    /// Each with its number of attempts.
    jobs: Vec<(Index, u32)>,
}

impl DeathScan {
    /// The search that is due for this queue, if there is one.
    pub fn new(name: &str, queue: &Queue) -> Option<DeathScan> {
        let attempts = |index: &Index| Some((*index, queue.dead_letters.get(index)?.attempts));
        let jobs = Vec::from_iter(queue.unreported_deaths.iter().filter_map(attempts).take(MAX_REPORTS));
        (!jobs.is_empty()).then(|| DeathScan {
            name: name.into(),
            revision: queue.revision,
            event_type: queue.config.dead_letter_type.clone(),
            owner: queue.owner.clone(),
            jobs,
        })
    }

    /// Returns the step that appends the reports, each to those of its job's streams that the owner `may_append` to. The source is
    /// at least as new as the scan's state.
    ///
    /// # Errors
    /// The first error of the source.
    pub fn run<S: Source>(
        &self,
        source: &S,
        may_append: impl Fn(&[&str]) -> bool,
    ) -> Result<Operation, S::Error> {
        let mut reports = Vec::new();
        for &(index, attempts) in &self.jobs {
            // A job whose entry was deleted ends as cancelled.
            let Some(job) = source.entry(index)?.and_then(|stored| source.view(index, stored)) else {
                continue;
            };
            // Otherwise a queue that matches its own reports would fill the log.
            let is_report = job.is_death_report();
            inject!(DeathOfReportIsReported, is_report = false);
            if is_report {
                continue;
            }
            let mut tags = Vec::new();
            for tag in job.tags().filter(|tag| may_append(&[*tag])) {
                // The last entry of a table's row is its value, which a report would replace. A put has no type.
                let floor = source.history().removals.floors.of_stream(tag);
                let is_row =
                    job.event_type().is_none() || floor.is_some_and(|floor| floor.keep_last().is_some());
                if !is_row && !has_expired_since(source, tag, index)? {
                    tags.push(String::from(tag));
                }
            }
            if !tags.is_empty() || may_append(&[]) {
                reports.extend(self.report(index, attempts, &tags));
            }
        }
        let jobs = self.jobs.iter().map(|(index, _)| *index).collect();
        Ok(with_markers(
            FollowUp::Deaths { revision: self.revision, jobs, checked: source.through() },
            reports,
        ))
    }

    /// The report has no error text. That may be personal data, and an erasure would miss it if the report has fewer tags than the job.
    fn report(&self, job: Index, attempts: u32, tags: &[String]) -> Option<Entry> {
        // A name has no control characters.
        let queue = self.name.replace('\\', r"\\").replace('"', r#"\""#);
        let payload = format!(r#"{{"queue":"{queue}","job":{job},"attempts":{attempts}}}"#);
        // The configuration has a valid type, and the job has valid tags.
        let headers = [(DEAD_LETTER_HEADER.into(), self.name.clone())].into();
        let mut entry =
            Entry::new(Bytes::from(payload), &headers).ok()?.with_tags(&self.event_type, tags).ok()?;
        entry.grant.clone_from(&self.owner);
        Some(entry.into_death_report())
    }
}
