//! Disaster recovery after the permanent loss of a quorum: the controller of [`PaxosRecovery`]. Only a user starts one, and
//! only the report that the user has approved is executed. docs: design/operator-rules.md, rule 13.

pub mod plan;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use kube::api::{Patch, PatchParams, PostParams};
use kube::core::PartialObjectMeta;
use kube::runtime::controller::{Action, Controller};
use kube::runtime::events::EventType;
use kube::runtime::{WatchStreamExt, predicates, reflector, watcher};
use kube::{Api, ResourceExt};
use serde_json::json;
use synod_proto::admin::v1::PlanRecoveryResponse;
use tokio::sync::watch;
use tracing::{Instrument, debug, info, info_span, warn};

use crate::context::{Context, status_of};
use crate::controller::cluster::publish::publish_event;
use crate::controller::runtime::{catch_panic, scoped_api, wait_for_stop};
use crate::crd::{
    PaxosCluster, PaxosRecovery, PaxosRecoveryStatus, Phase, RecoveryOrder, RecoveryReport, SurvivorStatus,
};
use crate::error::Error;
use crate::members::{MemberError, MemberRequest, MemberResponse};
use crate::model::names::{ClusterId, MemberId};
use crate::observe::installation;
use crate::observe::{Observation, observe, read};
use crate::validate::{Desired, validate};

use plan::{Cluster, Input, Plan, Step};

/// Time until the next reconcile while pods or a user are awaited.
const REQUEUE_INTERVAL: Duration = Duration::from_secs(10);
/// The same for a rejected recovery, to check whether the cause is gone. A change of the spec triggers a reconcile at once.
const REQUEUE_AFTER_REJECTION: Duration = Duration::from_secs(30);
/// Time until the next reconcile after a failure.
const REQUEUE_AFTER_ERROR: Duration = Duration::from_secs(5);
/// Timeout of requests to the API server.
const RECONCILE_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the controller of one namespace, or of all, until `stop` becomes true.
pub async fn run(ctx: Arc<Context>, namespace: Option<String>, stop: watch::Receiver<bool>) {
    let recoveries: Api<PartialObjectMeta<PaxosRecovery>> = scoped_api(&ctx, namespace.as_deref());
    let (reader, writer) = reflector::store();
    let wanted = watcher(recoveries, watcher::Config::default())
        .default_backoff()
        .reflect(writer)
        .applied_objects()
        .predicate_filter(predicates::generation, kube::runtime::PredicateConfig::default());
    Controller::for_stream(wanted, reader)
        .graceful_shutdown_on(wait_for_stop(stop))
        .run(reconcile_and_requeue, on_error, ctx)
        .for_each(|result| async move {
            if let Err(error) = result {
                debug!(%error, "recovery controller error");
            }
        })
        .await;
}

async fn reconcile_and_requeue(
    recovery: Arc<PartialObjectMeta<PaxosRecovery>>,
    ctx: Arc<Context>,
) -> Result<Action, Infallible> {
    let (ns, name) = (recovery.namespace().unwrap_or_default(), recovery.name_any());
    let span = info_span!("reconcile", object = format!("paxosrecovery/{ns}/{name}"));
    let result = catch_panic(reconcile(&ctx, &ns, &name)).instrument(span.clone()).await;
    Ok(match result {
        Ok(Some(delay)) => Action::requeue(delay),
        Ok(None) => Action::await_change(),
        Err(error) => {
            span.in_scope(|| warn!(%error, "the reconcile of the recovery failed; retrying"));
            Action::requeue(REQUEUE_AFTER_ERROR)
        }
    })
}

/// Never called: failures are logged, and tried again.
fn on_error(_: Arc<PartialObjectMeta<PaxosRecovery>>, error: &Infallible, _: Arc<Context>) -> Action {
    match *error {}
}

/// Reconciles a recovery once, from fresh reads to the status, and takes at most one step. Returns the time until the next
/// reconcile; `None` if only a change of the object matters.
///
/// # Errors
/// If the API server does not respond.
pub async fn reconcile(ctx: &Context, ns: &str, name: &str) -> Result<Option<Duration>, Error> {
    let api: Api<PaxosRecovery> = Api::namespaced(ctx.client.clone(), ns);
    let observation =
        with_timeout(async { api.get_opt(name).await.map_err(Error::api("reading the PaxosRecovery")) });
    let observation = observation.await?;
    let Some(recovery) = observation.filter(|r| r.metadata.deletion_timestamp.is_none()) else {
        return Ok(None);
    };
    let status = recovery.status.clone().unwrap_or_default();
    if matches!(status.phase, Some(Phase::Recovered | Phase::Aborted)) {
        return Ok(None);
    }
    let target = with_timeout(TargetCluster::of(ctx, ns, &recovery)).await?;
    let input = Input {
        spec: recovery.spec.clone(),
        generation: recovery.metadata.generation.unwrap_or(0),
        status: status.clone(),
        cluster: target.as_ref().map(TargetCluster::input).map_err(Clone::clone),
        fresh_id: ctx.environment.fresh_id(),
    };
    let plan = plan::plan(&input);
    let outcome = match (&plan.step, &target) {
        (Some(step), Ok(target)) => target.execute_step(ctx, &input, step).await?,
        _ => Outcome::Nothing,
    };
    let new = compose_status(&input, &plan, &outcome);
    if new != status {
        publish_phase(ctx, &recovery, &new).await;
        let mut object = recovery.clone();
        object.status = Some(new);
        let params = PostParams {
            field_manager: Some(crate::model::names::FIELD_MANAGER.into()),
            ..PostParams::default()
        };
        let written = api.replace_status(name, &params, &object);
        with_timeout(async { written.await.map_err(Error::api("writing the status of the PaxosRecovery")) })
            .await?;
    }
    Ok(match (&outcome, plan.phase) {
        (Outcome::Done | Outcome::Reported(_), _) => Some(Duration::ZERO),
        (_, Phase::Recovered | Phase::Aborted) => None,
        (_, Phase::Rejected) => Some(REQUEUE_AFTER_REJECTION),
        _ => Some(REQUEUE_INTERVAL),
    })
}

/// Applies a timeout to requests to the API server, so a dead connection cannot block a recovery. Requests to members have
/// their own.
async fn with_timeout<T>(work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    tokio::time::timeout(RECONCILE_TIMEOUT, work).await.unwrap_or(Err(Error::Timeout))
}

/// The result of a step.
#[derive(Clone, Debug, PartialEq)]
enum Outcome {
    /// There was no step.
    Nothing,
    /// The request succeeded.
    Done,
    /// A survivor has reported.
    Reported(Box<RecoveryReport>),
    /// The member rejected the request, and nothing has changed. The user has to act.
    Rejected(String),
    /// The member is unreachable or busy; retry later.
    Retry(String),
}

/// The status after this reconcile.
fn compose_status(input: &Input, plan: &Plan, outcome: &Outcome) -> PaxosRecoveryStatus {
    let mut status = input.status.clone();
    status.observed_generation = Some(input.generation);
    (status.phase, status.message) = (Some(plan.phase), plan.message.clone());
    let order = input.cluster.as_ref().ok().and_then(|cluster| cluster.order.as_ref());
    if let Some(order) = order.filter(|_| plan.phase != Phase::Aborted) {
        // Another PaxosRecovery may have begun it, and is gone.
        status.new_cluster_id = Some(order.new_cluster_id.clone());
    }
    let has_begun = order.is_some();
    match (outcome, &plan.step) {
        (Outcome::Reported(report), _) => status.report = Some((**report).clone()),
        (Outcome::Done, Some(Step::Begin(order))) => {
            status.new_cluster_id = Some(order.new_cluster_id.clone())
        }
        (Outcome::Rejected(why), _) => {
            // The log is as it was: the next report shows what has changed.
            (status.report, status.new_cluster_id) = (None, None);
            (status.phase, status.message) = (Some(Phase::Rejected), why.clone());
        }
        (Outcome::Retry(why), _) => status.message = format!("{}: {why}", plan.message),
        // A report is valid only while these survivors are reachable.
        _ if !has_begun && matches!(plan.phase, Phase::Rejected | Phase::Waiting | Phase::Aborted) => {
            status.report = None
        }
        _ => {}
    }
    status
}

/// Sends an Event for each new phase or message.
async fn publish_phase(ctx: &Context, recovery: &PaxosRecovery, new: &PaxosRecoveryStatus) {
    let old = recovery.status.clone().unwrap_or_default();
    let Some(phase) = new.phase.filter(|phase| old.phase != Some(*phase) || old.message != new.message)
    else {
        return;
    };
    let type_ = if matches!(phase, Phase::Rejected | Phase::Aborted) {
        EventType::Warning
    } else {
        EventType::Normal
    };
    let reason = format!("{phase:?}");
    info!(phase = reason, "{}", new.message);
    publish_event(ctx, recovery, type_, &reason, &new.message, &new.message).await;
}

/// The PaxosCluster of a recovery, and how to reach its members.
struct TargetCluster {
    cluster: PaxosCluster,
    desired: Desired,
    observation: Observation,
}

impl TargetCluster {
    /// Reads the cluster; the inner error says why it cannot be recovered.
    async fn of(
        ctx: &Context,
        ns: &str,
        recovery: &PaxosRecovery,
    ) -> Result<Result<TargetCluster, String>, Error> {
        let name = &recovery.spec.cluster_ref.name;
        let api: Api<PaxosCluster> = Api::namespaced(ctx.client.clone(), ns);
        let cluster = api.get_opt(name).await.map_err(Error::api("reading the PaxosCluster"))?;
        let Some(cluster) = cluster else {
            return Ok(Err(format!("there is no PaxosCluster {name} in this namespace")));
        };
        if let Some(other) = installation::other_operator(ctx, &status_of(&cluster)).await? {
            return Ok(Err(format!("the operator {other} runs PaxosCluster {name}, and has to recover it")));
        }
        if cluster.metadata.deletion_timestamp.is_some() {
            return Ok(Err(format!("PaxosCluster {name} is being deleted")));
        }
        if cluster.spec.paused {
            return Ok(Err(format!("PaxosCluster {name} is paused: set its spec.paused to false")));
        }
        let desired = match validate(&cluster, &ctx.settings.sidecar_image, &ctx.settings.cluster_domain) {
            Ok(desired) => desired,
            Err(invalid) => return Ok(Err(format!("PaxosCluster {name} is invalid: {invalid}"))),
        };
        let cluster_objects = read(ctx, &desired, false).await?;
        let desired = cluster_objects.resolve(desired);
        let observation = observe(ctx, &cluster, &desired, cluster_objects).await;
        Ok(Ok(TargetCluster { cluster, desired, observation }))
    }

    fn input(&self) -> Cluster {
        let observed = &self.observation.observed;
        let pod = |ordinal: &u32| self.desired.name.pod(*ordinal);
        let is_unreachable = |ordinal: &u32| observed.unreachable.contains_key(ordinal);
        let sidecar_ready =
            observed.pods.iter().filter(|(o, p)| is_unreachable(o) && p.sidecar_ready && !p.deleting);
        Cluster {
            id: observed.status.cluster_id.as_deref().and_then(|id| id.parse().ok()),
            reports: observed.all_reports().map(|(pod, r)| (self.desired.pod_name(pod), r.clone())).collect(),
            unreachable: observed
                .unreachable
                .iter()
                .map(|(ordinal, why)| (pod(ordinal), why.clone()))
                .collect(),
            sidecar_ready: sidecar_ready.map(|(ordinal, _)| pod(ordinal)).collect(),
            disk_full: observed.disk_full.iter().map(pod).collect(),
            order: observed.status.recovery.clone(),
        }
    }

    async fn execute_step(&self, ctx: &Context, input: &Input, step: &Step) -> Result<Outcome, Error> {
        let old = self
            .observation
            .observed
            .status
            .cluster_id
            .as_deref()
            .and_then(|id| id.parse::<ClusterId>().ok());
        let Some(cluster) = old else { return Ok(Outcome::Nothing) };
        let undo_erasures = self.observation.observed.erasure_override == Some(format!("{cluster}/undo"));
        match step {
            Step::Begin(order) => {
                self.patch_cluster_status(ctx, json!({ "recovery": order })).await?;
                Ok(Outcome::Done)
            }
            Step::GiveUp => {
                self.patch_cluster_status(ctx, json!({ "recovery": null })).await?;
                Ok(Outcome::Done)
            }
            Step::SwitchLog { cluster: new } => self.switch_log(ctx, cluster, *new).await,
            Step::RequestReport { pod } => {
                let survivors = plan::survivors(&input.spec).into_iter().collect();
                let requested = self
                    .send(ctx, pod, MemberRequest::PlanRecovery { cluster, survivors, undo_erasures })
                    .await;
                Ok(match requested {
                    Ok(MemberResponse::Recovery(planned)) => {
                        let mut report = self.report(pod, &planned);
                        self.compare_with_archive(ctx, cluster, &mut report).await;
                        Outcome::Reported(Box::new(report))
                    }
                    Ok(_) => Outcome::Retry("its response is not a recovery plan".to_owned()),
                    Err(error) => failure_outcome(&error),
                })
            }
            Step::Recover(order) => {
                let outcome = match recover_request(cluster, order, undo_erasures) {
                    Some(request) => self.send(ctx, &order.pod, request).await,
                    None => {
                        return Ok(Outcome::Rejected("status.recovery is not as it was written".to_owned()));
                    }
                };
                let outcome = outcome.map_or_else(|error| failure_outcome(&error), |_| Outcome::Done);
                if matches!(outcome, Outcome::Rejected(_)) {
                    // Nothing has changed on its disk, so that another plan may be approved.
                    self.patch_cluster_status(ctx, json!({ "recovery": null })).await?;
                }
                Ok(outcome)
            }
        }
    }

    /// Changes the status of the PaxosCluster, if nobody has written it since it was read.
    async fn patch_cluster_status(&self, ctx: &Context, status: serde_json::Value) -> Result<(), Error> {
        let (ns, name) = (&self.desired.name.namespace, &self.desired.name.name);
        let patch =
            json!({ "metadata": { "resourceVersion": self.cluster.resource_version() }, "status": status });
        let params = PatchParams {
            field_manager: Some(crate::model::names::FIELD_MANAGER.into()),
            ..PatchParams::default()
        };
        let api: Api<PaxosCluster> = Api::namespaced(ctx.client.clone(), ns);
        let patch = Patch::Merge(&patch);
        let patched = api.patch_status(name, &params, &patch);
        with_timeout(async {
            patched.await.map_err(Error::api("writing the recovery into the PaxosCluster"))
        })
        .await?;
        // Changes of the status do not trigger the cluster's reconcile, so count this one explicitly.
        let changed = || Some((ns.clone(), name.clone()));
        ctx.watch_cache.count("paxosrecoveries", ns, &watcher::Event::Apply(()), |()| changed());
        Ok(())
    }

    async fn send(
        &self,
        ctx: &Context,
        pod: &str,
        request: MemberRequest,
    ) -> Result<MemberResponse, MemberError> {
        let ordinal = self.desired.name.ordinal_of_pod(pod).unwrap_or(u32::MAX);
        self.observation.send(ctx, &self.desired, ordinal, request).await
    }

    /// Switches the PaxosCluster to the new log.
    async fn switch_log(&self, ctx: &Context, old: ClusterId, new: ClusterId) -> Result<Outcome, Error> {
        let mut former = status_of(&self.cluster).former_cluster_ids;
        former.push(old.to_string());
        let status = json!({ "clusterId": new.to_string(), "formerClusterIds": former, "recovery": null });
        self.patch_cluster_status(ctx, status).await?;
        Ok(Outcome::Done)
    }

    /// Adds the end of the log's archive, which may have entries that only the lost members had.
    async fn compare_with_archive(&self, ctx: &Context, cluster: ClusterId, report: &mut RecoveryReport) {
        let Some(backup) = &self.desired.backup else { return };
        let ordinal = self.desired.name.ordinal_of_pod(&report.pod).unwrap_or(u32::MAX);
        match self.observation.list_archives(ctx, &self.desired, ordinal, &backup.location).await {
            Ok(archives) => {
                let own = archives.iter().find(|archive| archive.cluster == cluster);
                report.archived_index = own.and_then(|own| own.ranges.last()).map(|range| range.last_index);
            }
            Err(problem) => report.archive_error = Some(problem.message),
        }
    }

    fn report(&self, pod: &str, planned: &PlanRecoveryResponse) -> RecoveryReport {
        let number = |n: u64| i64::try_from(n).unwrap_or(i64::MAX);
        let home = |member: u64| self.observation.observed.report_of(MemberId(member));
        let survivors = planned.survivors.iter().map(|survivor| SurvivorStatus {
            pod: home(survivor.member).map(|(pod, _)| self.desired.pod_name(pod)).unwrap_or_default(),
            member_id: MemberId(survivor.member).to_string(),
            chosen_through: number(survivor.chosen_through),
            last_slot: number(survivor.last_slot),
        });
        RecoveryReport {
            digest: planned.digest.clone(),
            pod: pod.to_owned(),
            survivors: survivors.collect(),
            last_index: number(planned.last_index),
            archived_index: None,
            archive_error: None,
            unsure_slots: number(planned.kept_through.saturating_sub(planned.chosen_through)),
            lost_slots: number(planned.lost_slots),
            lost_chosen_slots: number(planned.lost_chosen_slots),
            lost_history: planned.lost_history.clone(),
            lost_checkpoints: planned.lost_checkpoints.iter().map(|index| number(*index)).collect(),
            must_be_destroyed: planned.must_be_destroyed.iter().map(|id| MemberId(*id).to_string()).collect(),
        }
    }
}

/// The request that carries out a recorded recovery; `None` if it cannot be read.
fn recover_request(cluster: ClusterId, order: &RecoveryOrder, undo_erasures: bool) -> Option<MemberRequest> {
    let ids = |ids: &[String]| ids.iter().map(|id| id.parse().ok()).collect::<Option<Vec<MemberId>>>();
    Some(MemberRequest::Recover {
        cluster,
        undo_erasures,
        survivors: ids(&order.survivors)?,
        digest: order.digest.clone(),
        destroyed: ids(&order.destroyed)?,
        new: order.new_cluster_id.parse().ok()?,
    })
}

/// A rejection needs a user, and nothing has changed; everything else is tried again.
fn failure_outcome(error: &MemberError) -> Outcome {
    match error {
        MemberError::Rejected { code: tonic::Code::FailedPrecondition, message, .. } => {
            Outcome::Rejected(message.clone())
        }
        MemberError::Rejected { reason: Some(synod_proto::v1::Reason::DiskFull), message, .. } => {
            Outcome::Rejected(message.clone())
        }
        other => Outcome::Retry(other.to_string()),
    }
}
