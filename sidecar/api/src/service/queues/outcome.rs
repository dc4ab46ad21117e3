//! Looks up one job: its state, or how it has ended.

use super::listing::{JobSelection, job_page};
use super::status::QueueState;
use super::unknown_queue;
use crate::failure::{self, Result};
use crate::service::read::consistency;
use crate::service::{RequestContext, Service};
use synod_log::history::Range;
use synod_log::{Index, queues};
use synod_member::replica::driver::Handle;
use synod_proto::v1::{GetJobRequest, GetJobResponse, JobOutcome, JobState};

/// The outcome for an entry that was no unfinished job at some time after `state`.
async fn outcome(
    context: &RequestContext,
    handle: &Handle,
    state: &QueueState,
    index: Index,
) -> Result<JobOutcome> {
    let entry = state.reader(handle, context.deadline).read_one(index).await?;
    let is_job = entry.as_ref().is_some_and(|entry| state.progress.job(index, entry).is_some());
    // A job that a suspended queue has yet to scan is not listed. Neither may one be whose queue has changed meanwhile.
    let (name, revision, was_listed) = (state.name.clone(), state.revision, state.may_scan());
    let read = handle.inspect(move |system| {
        let queue = system.queues().all().get(&name).filter(|queue| queue.revision == revision)?;
        Some((queue.outcome(index, is_job && was_listed)?, queue.outcomes_from()))
    });
    let Some((outcome, outcomes_from)) = read.await?.flatten() else { return Ok(JobOutcome::Unknown) };
    // A deletion may have taken the tag by which it was a job. A tenant must not learn which entries of others still exist.
    let sees_all = context.remote.as_ref().is_none_or(|remote| remote.readable().is_none());
    let is_no_job = !is_job
        && sees_all
        && index >= outcomes_from
        && entry.is_some_and(|entry| !entry.has_left_a_stream());
    Ok(match outcome {
        queues::JobOutcome::Done => JobOutcome::Done,
        queues::JobOutcome::Dead => JobOutcome::Dead,
        queues::JobOutcome::Cancelled => JobOutcome::Cancelled,
        queues::JobOutcome::Unknown if is_no_job && was_listed => JobOutcome::Unspecified,
        queues::JobOutcome::Unknown => JobOutcome::Unknown,
    })
}

impl Service {
    pub(crate) async fn get_job(
        &self,
        context: &RequestContext,
        GetJobRequest { queue: name, index, consistency }: GetJobRequest,
    ) -> Result<GetJobResponse> {
        context.check_queue_and_read(&name)?;
        let after = index.checked_sub(1).ok_or_else(|| failure::invalid("`index` must be at least 1"))?;
        let _permit = self.read_permit(context)?;
        let (handle, _) =
            consistency::read_point_for_jobs(&self.shared, consistency, context.deadline).await?;
        failure::ensure_not_moved(&self.shared)?;
        let state =
            QueueState::read(&self.shared, &handle, &name).await?.ok_or_else(|| unknown_queue(&name))?;
        context.check_job_filter(&state.progress.filter)?;
        if Index(index) > state.progress.end.index {
            return Ok(GetJobResponse::default());
        }
        let range = Range { after: Index(after), through: Index(index) };
        let selection = JobSelection { range, state: JobState::Unspecified, limit: 1 };
        let (mut jobs, _) = Box::pin(job_page(context, &handle, &state, selection, None)).await?;
        let outcome = match jobs.last() {
            Some(job) if job.state() == JobState::Dead => JobOutcome::Dead,
            Some(_) => JobOutcome::Unspecified,
            None => Box::pin(outcome(context, &handle, &state, Index(index))).await?,
        };
        Ok(GetJobResponse { job: jobs.pop(), outcome: outcome.into() })
    }
}
