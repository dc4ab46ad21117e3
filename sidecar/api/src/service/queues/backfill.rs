//! Gives a queue the jobs that a wider query finds among earlier entries (docs: design/queues.md, "Widening a queue").

use super::status::QueueState;
use super::unknown_queue;
use crate::failure::{self, Result};
use crate::service::{RequestContext, Service};
use std::collections::BTreeSet;
use synod_log::history::Range;
use synod_log::query::Query;
use synod_log::queues::{Backfill, Match, QueryVersion, QueueAction, QueueReply};
use synod_log::state_machine::SystemState;
use synod_log::{Index, limits};
use synod_proto::v1::Reason;
use tokio::time::Instant;

/// With this many queries, a queue has room for any backfill.
const UNMERGED_QUERIES: usize = 2;

fn third_of_remaining_time(context: &RequestContext) -> Instant {
    Instant::now() + context.deadline.saturating_duration_since(Instant::now()) / 3
}

impl Service {
    /// The part of the log in which a queue can start.
    pub(super) async fn retained_range(&self) -> Result<Range> {
        let read = |system: &SystemState| Range {
            after: system.history().manifest.min_reader_position(),
            through: system.last_index(),
        };
        Ok(self.shared.handle().inspect(read).await?.ok_or_else(failure::stopping)?)
    }

    /// Makes jobs of the entries that match any of the `wanted` queries, up to the present end of the log. Returns false if the queue
    /// has no records or the request no time for all of them. The next call then continues.
    pub(in crate::service) async fn backfill_queue(
        &self,
        context: &RequestContext,
        name: &str,
        wanted: &[QueryVersion],
    ) -> Result<bool> {
        let Some(start) = wanted.iter().map(|version| version.after).min() else { return Ok(true) };
        // The request has other declarations to apply.
        let stop_at = third_of_remaining_time(context);
        let mut rest = self.retained_range().await?;
        loop {
            let state =
                self.current_queue(name, context.deadline).await?.ok_or_else(|| unknown_queue(name))?;
            let Some((gap, missing)) = state.declared.first_gap(wanted, rest) else { return Ok(true) };
            if state.spare_rows() == 0 || Instant::now() >= stop_at {
                return Ok(false);
            }
            let (jobs, through) = self.missed_jobs(context, &state, gap, &missing).await?;
            // A gap without jobs is not worth one of the few queries that a queue keeps.
            if !jobs.is_empty() || through < gap.through {
                let mut versions = state.declared.widened(Range { through, ..gap }, &missing).versions;
                self.drop_finished_queries(context, &state, &mut versions, start).await?;
                let action = QueueAction::Backfill(Backfill { revision: state.revision, versions, jobs });
                if self.act_on_queue(context, name, action).await? != QueueReply::Count(1) {
                    return Ok(false);
                }
            }
            rest.after = through;
        }
    }

    /// A page of the entries in `gap` that match `missing` and are no jobs yet, and the index at which the page ends.
    pub(super) async fn missed_jobs(
        &self,
        context: &RequestContext,
        state: &QueueState,
        gap: Range,
        missing: &Query,
    ) -> Result<(Vec<Match>, Index)> {
        let widened = state.with_filter(state.declared.widened(gap, missing), &self.shared);
        if let Some(failure) = widened.suspended_failure().or_else(|| widened.compacted_failure()) {
            return Err(failure.into());
        }
        let (_permit, handle) = (self.read_permit(context)?, self.shared.handle());
        handle.applied(state.progress.end.index, context.deadline).await?;
        let (terms, limit) =
            (missing.terms(state.progress.hasher), state.spare_rows().clamp(1, limits::JOBS_PER_REQUEST));
        let page = widened.reader(&handle, context.deadline).search(&terms, gap, limit).await?;
        let mut jobs = Vec::from_iter(page.jobs.into_iter().map(|(job, _)| job));

        // An entry may match the former query too, and have run already.
        let indexes = Vec::from_iter(jobs.iter().map(|job| job.index));
        let known = state.reader(&handle, context.deadline).find(indexes).await?;
        let known = BTreeSet::from_iter(known.iter().map(|job| job.index));
        jobs.retain(|job| !known.contains(&job.index));
        Ok((jobs, page.through.index))
    }

    /// Makes room for further queries. A query replaces the narrower one before it, if both select the same entries in that one's
    /// range. Otherwise a single unfinished job, such as a far timer, would keep the queries of all later releases.
    ///
    /// Returns whether `state` is outdated now.
    pub(super) async fn merge_queries(&self, context: &RequestContext, state: &QueueState) -> Result<bool> {
        let mut versions = state.declared.versions.clone();
        if versions.len() <= UNMERGED_QUERIES || state.is_suspended || state.compacted.is_some() {
            return Ok(false);
        }
        context.check_job_filter(&state.progress.filter)?;
        let stop_at = third_of_remaining_time(context);
        for position in (1..versions.len()).rev() {
            let (former, next) = (&versions[position - 1], &versions[position]);
            if self.can_replace(context, state, former, next, stop_at).await? {
                versions[position - 1].query = versions.remove(position).query;
            }
        }
        if versions.len() == state.declared.versions.len() {
            return Ok(false);
        }
        let action = QueueAction::Backfill(Backfill { revision: state.revision, versions, jobs: Vec::new() });
        self.act_on_queue(context, &state.name, action).await?;
        Ok(true)
    }

    /// Whether the query `next` selects the same jobs as `former` in that one's range. False if it is not known by `stop_at`.
    async fn can_replace(
        &self,
        context: &RequestContext,
        state: &QueueState,
        former: &QueryVersion,
        next: &QueryVersion,
        stop_at: Instant,
    ) -> Result<bool> {
        if !next.query.includes(&former.query) {
            return Ok(false);
        }
        let Some(added) = next.query.without(&former.query) else { return Ok(true) };
        let mut rest = Range { after: former.after, through: next.after };
        while rest.after < rest.through && Instant::now() < stop_at {
            match self.missed_jobs(context, state, rest, &added).await {
                Ok((jobs, through)) if jobs.is_empty() => rest.after = through,
                Err(failure) if failure.reason() != Reason::Compacted => return Err(failure),
                _ => return Ok(false),
            }
        }
        Ok(rest.after >= rest.through)
    }

    /// Shortens `versions` to the number that a queue keeps. Those after `start` stay, because they keep a retry from repeating jobs.
    async fn drop_finished_queries(
        &self,
        context: &RequestContext,
        state: &QueueState,
        versions: &mut Vec<QueryVersion>,
        start: Index,
    ) -> Result<()> {
        let surplus = versions.len().saturating_sub(limits::QUEUE_QUERIES);
        if surplus == 0 {
            return Ok(());
        }
        let dropped = Range { after: versions[0].after, through: versions[surplus].after };
        if dropped.through > start {
            return Err(failure::invalid(
                "a queue keeps 8 queries, and this one has changed too often while it waited: delete its oldest \
                 `synod.pending.` queue, after you have dealt with the jobs in it",
            ));
        }
        if !Box::pin(self.are_finished(context, state, dropped)).await? {
            return Err(failure::invalid(
                "a queue keeps 8 queries, and the oldest have unfinished jobs: let them finish, or cancel them, which drops their work",
            ));
        }
        versions.drain(..surplus);
        Ok(())
    }
}
