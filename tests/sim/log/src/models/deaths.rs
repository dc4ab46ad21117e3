//! Each death has one report, in those of the job's streams that have not ended (docs: design/queues.md, "Outcomes").

use super::removal::{Record, RemovalModel};
use super::transition::Transition;
use crate::coverage::{Case, Coverage};
use crate::violation::{Violation, ensure};
use std::collections::BTreeSet;
use synod_log::Index;
use synod_log::deletion::FollowUp;
use synod_log::queues::Queue;
use synod_log::value::Entry;

#[derive(Debug, Default)]
pub(super) struct DeathModel {
    /// The deaths that lack their reports, by the queue's id and the job.
    owed: BTreeSet<(u64, Index)>,
    /// The entries that are reports.
    reports: BTreeSet<Index>,
}

impl DeathModel {
    pub(super) fn check(
        &mut self,
        step: &Transition<'_>,
        log: &RemovalModel,
        coverage: &mut Coverage,
    ) -> Result<(), Violation> {
        for (name, queue) in
            step.after.queues().all().iter().filter(|(_, queue)| !queue.config.dead_letter_type.is_empty())
        {
            let Some(before) = step.before.queues().all().get(name) else { continue };
            let new = queue.dead_letters.keys().filter(|job| !before.dead_letters.contains_key(job));
            self.owed.extend(new.map(|job| (queue.id, *job)));
            for job in before.dead_letters.keys().filter(|job| !queue.dead_letters.contains_key(job)) {
                let is_gone = queue.was_cancelled(*job) || log.record(*job).stored.is_none();
                ensure!(
                    !self.owed.remove(&(queue.id, *job)) || is_gone,
                    "each death is reported",
                    "{job:?} of {name}"
                );
            }
            if let Some(FollowUp::Deaths { revision, jobs, .. }) = step.follow_up()
                && *revision == queue.revision
            {
                for job in jobs {
                    self.check_report(step, queue, log.record(*job), log)?;
                }
                self.reports.extend(step.appended().map(|(index, _)| index));
                coverage.count_case_if(!step.entries.is_empty(), Case::DeathReport);
            }
        }
        Ok(())
    }

    fn check_report(
        &mut self,
        step: &Transition<'_>,
        queue: &Queue,
        job: &Record,
        log: &RemovalModel,
    ) -> Result<(), Violation> {
        ensure!(self.owed.remove(&(queue.id, job.index)), "a death is reported once", "{job:?}");
        let field = format!(r#""job":{},"#, job.index);
        let is_about_job = |entry: &&Entry| String::from_utf8_lossy(&entry.payload).contains(&field);
        let reports = Vec::from_iter(step.entries.iter().filter(is_about_job));
        if self.reports.contains(&job.index) || job.deleted_by().is_some() {
            let has_no_stream = reports.iter().all(|report| report.tags().next().is_none());
            ensure!(
                reports.is_empty() || has_no_stream && job.deleted_by().is_some(),
                "a report or a deleted job dies in silence",
                "{job:?}"
            );
            return Ok(());
        }
        ensure!(reports.len() == 1, "each death has one entry", "{job:?}: {reports:?}");
        for tag in reports[0].tags() {
            let has_ended = log
                .after(job.index)
                .iter()
                .any(|later| later.original.is_tombstone() && later.was_in_stream(tag));
            ensure!(job.is_in_stream(tag) && !has_ended, "a report revives no stream", "{tag} of {job:?}");
        }
        Ok(())
    }
}
