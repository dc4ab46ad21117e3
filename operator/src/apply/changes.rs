//! Applies the retention, the queues and the schedules, as far as the review permits.
//! docs: design/operator-rules.md, "Changes that wait".
//!
//! This is no step of the plan, and fails no reconcile: a change that waits or is rejected must not delay the repair of the log.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use synod_proto::admin::v1::{DeclarationResult, JobDeclarationResults};

use crate::context::Context;
use crate::crd::{ChangesStatus, Declaration, DeclarationState, JobsStatus, PaxosCluster};
use crate::members::{
    MemberError, MemberRequest, MemberResponse, job_declarations, permitted_declarations,
    placeholder_declarations,
};
use crate::model::names::ClusterId;
use crate::model::observation::Observed;
use crate::model::sites::PodRef;
use crate::observe::Observation;
use crate::plan::View;
use crate::plan::changes::{JobReview, Review, declaration, declared_at, last_edit, review, uncertain_start};
use crate::validate::Desired;

/// Key of the last rejected attempt in the operator's memory.
const ATTEMPT_KEY: &str = "Jobs";
/// Seconds before a rejected declaration is tried again.
const RETRY_SECONDS: i64 = 60;

/// A change is due, and the spec is from cached reads.
pub(crate) struct NeedsFreshReads;

/// What is to be reported in Events.
#[derive(Default)]
pub(crate) struct Applied {
    /// A description of each change.
    pub(crate) changes: Vec<String>,
    /// Why the added types of a queue may start too late.
    pub(crate) uncertain_start: Option<String>,
}

/// The result of one attempt.
enum Synchronization {
    NeedsFreshReads,
    Failed(String),
    Applied(Applied),
}

/// Whether the spec may have queues that the log has not heard of. They are then applied before the pods roll, because the new pods
/// may append their jobs.
pub(crate) fn precedes_rollout(desired: &Desired, observation: &Observation) -> bool {
    let observed = &observation.observed;
    let compared = observed.status.jobs.as_ref().map(|jobs| jobs.observed_generation);
    !desired.spec.queues.is_empty() && compared != Some(observed.generation)
}

/// Applies what differs and is permitted, and updates `status.jobs` and `status.changes` in the observation.
pub(crate) async fn synchronize(
    ctx: &Context,
    object: &PaxosCluster,
    desired: &Desired,
    observation: &mut Observation,
) -> Result<Applied, NeedsFreshReads> {
    match attempt(ctx, object, desired, observation).await {
        Synchronization::NeedsFreshReads => Err(NeedsFreshReads),
        Synchronization::Applied(applied) => Ok(applied),
        Synchronization::Failed(error) => {
            tracing::warn!(error, "cannot apply the retention, the queues and the schedules; retrying");
            // A spec must not become Ready unchecked. One that was Ready stays so, since any election can fail a request.
            let observed = &mut observation.observed;
            let was_ready = observed.status.conditions.iter().any(|c| {
                c.type_ == "Ready" && c.status == "True" && c.observed_generation == Some(observed.generation)
            });
            if !was_ready {
                observed.status.changes.get_or_insert_default().error = Some(error);
            }
            Ok(Applied::default())
        }
    }
}

async fn attempt(
    ctx: &Context,
    object: &PaxosCluster,
    desired: &Desired,
    observation: &mut Observation,
) -> Synchronization {
    let observed = &observation.observed;
    let view = View::new(desired, observed);
    let Some(((via, report), cluster)) =
        view.leader.zip(view.cluster).filter(|_| view.quorum_blocker().is_none())
    else {
        if let Some(changes) = observation.observed.status.changes.as_mut().filter(|_| desired.replicas == 0)
        {
            // Nothing would notice a revert, so the grace periods begin again when the cluster wakes.
            changes.pending.clear();
        }
        return Synchronization::Applied(Applied::default());
    };
    if !view.is_primary() {
        follow_primary(observation);
        return Synchronization::Applied(Applied::default());
    }
    let leader = Leader { ctx, desired, observation, via, cluster };
    let (mut declarations, declared_at) = (job_declarations(cluster, &desired.spec), declared_at(object));
    declarations.declared_at = declared_at.map_or(0, |time| time.as_microsecond().unsigned_abs());
    let checked = leader.send_jobs(MemberRequest::CheckJobs(declarations)).await;
    let mut review = match checked.map(|log| review(object, desired, report, &log, observed.now)) {
        Ok(Ok(review)) => review,
        Ok(Err(error)) => return Synchronization::Failed(error.to_string()),
        Err(error) => return Synchronization::Failed(error.to_string()),
    };
    let is_due = review.record.is_some()
        || !review.retention.is_empty()
        || review.jobs.is_due()
        || !review.jobs.placeholders.is_empty();
    let uncertain_start = uncertain_start(object).filter(|_| !review.jobs.placeholders.new.is_empty());
    let (mut changes, mut is_deferred) = (Vec::new(), false);
    if desired.spec.paused || observed.deleting || report.demoted {
        // The record is not written, so no grace period begins and no limit changes.
        let known = observed.status.changes.clone().unwrap_or_default();
        review.status.pending.retain(|change| !report.demoted && known.pending.contains(change));
        review.status.limits = known.limits;
        is_deferred = !review.jobs.placeholders.new.is_empty();
    } else if is_due && desired.is_cached {
        return Synchronization::NeedsFreshReads;
    } else if is_due {
        changes = match leader.apply(&mut review).await {
            Ok(changes) => changes,
            Err(error) => return Synchronization::Failed(error.to_string()),
        };
        is_deferred = review.status.error.is_some();
    }
    let deferred_since = is_deferred.then(|| Time(declared_at.unwrap_or(observed.now)));
    let (JobReview { queues, schedules, .. }, observed_generation) = (review.jobs, observed.generation);
    let jobs = JobsStatus {
        queues,
        schedules,
        observed_generation,
        observed_edit: last_edit(&object.metadata),
        deferred_since,
    };
    let status = &mut observation.observed.status;
    status.jobs = (!jobs.queues.is_empty() || !jobs.schedules.is_empty()).then_some(jobs);
    status.changes = Some(review.status).filter(|changes| *changes != ChangesStatus::default());
    Synchronization::Applied(Applied { changes, uncertain_start })
}

/// A site that is not the primary one applies nothing, and only takes over the limits that its members need.
fn follow_primary(observation: &mut Observation) {
    let Observed { sites, status, .. } = &mut observation.observed;
    let Some(record) = &sites.record else { return };
    status.jobs = None;
    status.changes = Some(ChangesStatus { limits: record.limits.clone(), ..ChangesStatus::default() })
        .filter(|changes| *changes != ChangesStatus::default());
}

/// The member that gets the requests.
struct Leader<'a> {
    ctx: &'a Context,
    desired: &'a Desired,
    observation: &'a Observation,
    via: PodRef,
    cluster: ClusterId,
}

impl Leader<'_> {
    async fn send(&self, request: MemberRequest) -> Result<MemberResponse, MemberError> {
        self.observation.send(self.ctx, self.desired, self.via, request).await
    }

    async fn send_jobs(&self, request: MemberRequest) -> Result<JobDeclarationResults, MemberError> {
        match self.send(request).await? {
            MemberResponse::Jobs(results) => Ok(results),
            _ => Err(MemberError::Malformed("its response is not about jobs".into())),
        }
    }

    /// Returns a description of each change.
    async fn apply(&self, review: &mut Review) -> Result<Vec<String>, MemberError> {
        // The record comes first, so that no crash leaves a queue or a schedule that it does not list.
        if let Some(record) = review.record.take() {
            self.send(MemberRequest::PutRecord(self.cluster, record)).await?;
        }
        review.status.error = self.apply_placeholders(&mut review.jobs).await?;
        // Queues come before the retention, which might take their jobs.
        let mut applied = self.apply_jobs(&mut review.jobs).await?;
        applied.extend(review.new_sites.take().map(|list| format!("sets the sites to {list}")));
        for retention in review.retention.drain(..) {
            self.send(MemberRequest::SetRetention(self.cluster, retention)).await?;
        }
        if !review.retention_differences.is_empty() {
            applied.push(format!("changes the retention: {}", review.retention_differences.join(", ")));
        }
        Ok(applied)
    }

    /// Returns the reason if a declaration has to wait without a placeholder. A rejected one gets the reason in its message
    /// instead: its query may be what is invalid, and it must stop nothing else.
    async fn apply_placeholders(&self, jobs: &mut JobReview) -> Result<Option<String>, MemberError> {
        if jobs.placeholders.is_empty() {
            return Ok(None);
        }
        let request = placeholder_declarations(self.cluster, &jobs.placeholders);
        for DeclarationResult { name, error, .. } in
            self.send_jobs(MemberRequest::ApplyJobs(request)).await?.queues
        {
            let Some(failed) = jobs.placeholders.new.get(&name).filter(|_| !error.is_empty()) else {
                continue;
            };
            let Some(declared) = jobs.queues.iter_mut().find(|queue| queue.name == failed.queue) else {
                continue;
            };
            let reason =
                format!("cannot create a queue to hold the jobs of {} while it waits: {error}", failed.queue);
            if declared.state == DeclarationState::Blocked {
                return Ok(Some(reason));
            }
            let message = declared.message.as_mut().filter(|_| declared.state == DeclarationState::Rejected);
            // A queue has a placeholder for each type, and they fail alike.
            if let Some(message) = message.filter(|message| !message.contains(&error)) {
                *message = format!("{message}; {reason}");
            }
        }
        Ok(None)
    }

    async fn apply_jobs(&self, jobs: &mut JobReview) -> Result<Vec<String>, MemberError> {
        if !jobs.is_due() {
            return Ok(Vec::new());
        }
        let (uid, observed) = (&self.desired.name.uid, &self.observation.observed);
        let request = permitted_declarations(self.cluster, &self.desired.spec, jobs);
        let attempt = format!("{} {} {}", observed.generation, request.queues.len(), request.schedules.len());
        if self.ctx.was_applied_within(uid, ATTEMPT_KEY, &attempt, RETRY_SECONDS)
            && let Some(known) = observed.status.jobs.clone()
        {
            (jobs.queues, jobs.schedules) = (known.queues, known.schedules);
            return Ok(Vec::new());
        }
        let results = self.send_jobs(MemberRequest::ApplyJobs(request)).await?;
        if results.queues.iter().chain(&results.schedules).any(|result| !result.error.is_empty()) {
            self.ctx.record_applied(uid, ATTEMPT_KEY, &attempt, None);
        }
        let mut applied = record_results("queue", &mut jobs.queues, &results.queues);
        applied.extend(record_partial_updates(jobs, &results.queues));
        applied.extend(record_results("schedule", &mut jobs.schedules, &results.schedules));
        Ok(applied)
    }
}

/// Describes the partial updates that were applied, and marks the declarations of the rejected ones.
fn record_partial_updates(jobs: &mut JobReview, results: &[DeclarationResult]) -> Vec<String> {
    let mut applied = Vec::new();
    for declared in &mut jobs.queues {
        let result = results.iter().find(|result| result.name == declared.name);
        let Some((update, result)) = jobs.partial_updates.get(&declared.name).zip(result) else { continue };
        if result.is_current {
            applied.push(format!("changes the queue {}, which {}", declared.name, update.description));
        } else if !result.error.is_empty() {
            *declared = declaration(result);
        }
    }
    applied
}

/// Replaces the pending declarations by their results, and describes those that were applied. A deletion has no result.
fn record_results(
    kind: &str,
    declarations: &mut Vec<Declaration>,
    results: &[DeclarationResult],
) -> Vec<String> {
    let mut applied = Vec::new();
    declarations.retain_mut(|declared| {
        if declared.state != DeclarationState::Pending {
            return true;
        }
        let Some(result) = results.iter().find(|result| result.name == declared.name) else {
            applied.push(format!("deletes the {kind} {}", declared.name));
            return false;
        };
        *declared = declaration(result);
        applied.extend(result.is_current.then(|| format!("sets the {kind} {} as declared", declared.name)));
        true
    });
    applied
}
