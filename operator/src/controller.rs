//! Runs the pipeline: what triggers a reconcile, what the reconcile does, and when the next one is due.

use std::convert::Infallible;
use std::ops::ControlFlow;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{FutureExt, Stream, StreamExt, TryStreamExt, future::join_all};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::core::PartialObjectMeta;
use kube::runtime::controller::{self, Action, Controller};
use kube::runtime::events::EventType;
use kube::runtime::reflector::{self, ObjectRef};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Resource, ResourceExt};
use tokio::sync::watch;
use tracing::{Instrument, debug, info, info_span};

use crate::apply::{self, Outcome, finalizer};
use crate::build::Kind;
use crate::context::{CachedReads, Context, status_of};
use crate::crd::{PaxosCluster, Reason};
use crate::dereference::{Raw, dereference, read};
use crate::error::Error;
use crate::installation;
use crate::names::LABEL_CLUSTER;
use crate::observation::Observed;
use crate::plan::{self, GateKind, Plan, Step};
use crate::poll;
use crate::recovery;
use crate::report::{
    announce, announce_changes, is_due, report_other_operator, report_read_error, unreadable, write_status,
};
use crate::requeue::{LONGEST, after_failure, fallback_interval, is_covered_by_watches, jittered, pause};
use crate::status::{self, Rejection};
use crate::validate::{Desired, validate};
use crate::watch_cache::spec_hash;

/// Number of parallel reconciles. One for each cluster would fill the API server's queue for all of the
/// operator's requests, including its lease.
const MAX_CONCURRENT_RECONCILES: u16 = 32;
/// Time limit of one reconcile: a dead connection to the API server must not block a cluster.
const RECONCILE_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs controllers for all watched namespaces until `stop` becomes true.
pub async fn run(ctx: Arc<Context>, stop: watch::Receiver<bool>) {
    let scopes: Vec<Option<String>> = match ctx.settings.namespaces.as_slice() {
        [] => vec![None],
        some => some.iter().cloned().map(Some).collect(),
    };
    scopes.iter().for_each(|scope| ctx.rollout_slots.await_list(scope.as_deref().unwrap_or_default()));
    let recoveries = scopes.clone().into_iter();
    let recoveries = recoveries.map(|scope| recovery::run(Arc::clone(&ctx), scope, stop.clone()));
    let controllers = scopes.into_iter().map(|scope| run_scope(Arc::clone(&ctx), scope, stop.clone()));
    tokio::join!(join_all(controllers), join_all(recoveries));
}

/// The controller of one namespace, or of all.
async fn run_scope(ctx: Arc<Context>, namespace: Option<String>, mut stop: watch::Receiver<bool>) {
    // Watch metadata only: one resource that cannot be parsed must not keep the others from being reconciled.
    let clusters: Api<PartialObjectMeta<PaxosCluster>> = scoped(&ctx, namespace.as_deref());
    let (reader, writer) = reflector::store();
    // Changes of the status must not trigger a reconcile, only what users may
    // change. docs: operator-rules.md, "status".
    let (counts, scope) = (Arc::clone(&ctx), namespace.clone().unwrap_or_default());
    let wanted = watcher(clusters, watcher::Config::default())
        .default_backoff()
        .inspect_ok(move |event| {
            counts.watched.count_spec_change(&scope, event);
            // No reconcile follows, because the controller knows no such object any more.
            if let watcher::Event::Delete(gone) = event {
                let (ns, uid) = (gone.namespace().unwrap_or_default(), gone.uid().unwrap_or_default());
                counts.forget(&ns, &gone.name_any(), &uid);
            }
        })
        .reflect(writer)
        .applied_objects()
        .predicate_filter(user_input_hash, kube::runtime::PredicateConfig::default());
    let stopped = async move {
        // An error means that the sender is gone, which is a stop as well.
        let _ = stop.wait_for(|stop| *stop).await;
    };
    let (ns, metrics) = (namespace.as_deref(), Arc::clone(&ctx.metrics));
    // Everything that the operator owns except Secrets, which it may read by name only.
    Controller::for_stream(wanted, reader)
        .with_config(controller::Config::default().concurrency(MAX_CONCURRENT_RECONCILES))
        .watches_stream(watch_labelled::<StatefulSet>(&ctx, ns, Some(Kind::StatefulSet)), of_cluster)
        .watches_stream(watch_labelled::<Pod>(&ctx, ns, None), of_cluster)
        .watches_stream(watch_labelled::<PersistentVolumeClaim>(&ctx, ns, None), of_cluster)
        .watches_stream(watch_labelled::<Service>(&ctx, ns, Some(Kind::Service)), of_cluster)
        .watches_stream(watch_labelled::<ConfigMap>(&ctx, ns, Some(Kind::ConfigMap)), of_cluster)
        .watches_stream(watch_labelled::<NetworkPolicy>(&ctx, ns, Some(Kind::NetworkPolicy)), of_cluster)
        .watches_stream(
            watch_labelled::<PodDisruptionBudget>(&ctx, ns, Some(Kind::PodDisruptionBudget)),
            of_cluster,
        )
        .graceful_shutdown_on(stopped)
        .run(reconcile_and_requeue, on_error, ctx)
        .for_each(|result| {
            match result {
                // A reconcile that ran while the cluster was deleted has recorded it again.
                Err(controller::Error::ObjectNotFound(gone)) => {
                    metrics.forget(&gone.namespace.unwrap_or_default(), &gone.name);
                }
                Err(error) => debug!(%error, "the controller reports"),
                Ok(_) => {}
            }
            std::future::ready(())
        })
        .await;
}

pub(crate) fn scoped<K>(ctx: &Context, namespace: Option<&str>) -> Api<K>
where
    K: Resource<Scope = NamespaceResourceScope>,
    K::DynamicType: Default,
{
    match namespace {
        Some(ns) => Api::namespaced(ctx.client.clone(), ns),
        None => Api::all(ctx.client.clone()),
    }
}

fn user_input_hash(cluster: &PartialObjectMeta<PaxosCluster>) -> Option<u64> {
    Some(spec_hash(cluster))
}

/// Changes of objects that carry our label. Only their metadata is read, and for applied objects
/// a stamp is kept.
fn watch_labelled<K>(
    ctx: &Arc<Context>,
    namespace: Option<&str>,
    kind: Option<Kind>,
) -> impl Stream<Item = Result<PartialObjectMeta<K>, watcher::Error>> + Send + use<K>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
        + Clone
        + std::fmt::Debug
        + Send
        + Sync
        + 'static,
{
    let api: Api<PartialObjectMeta<K>> = scoped(ctx, namespace);
    let (ctx, scope) = (Arc::clone(ctx), namespace.unwrap_or_default().to_owned());
    let plural = std::any::type_name::<K>();
    watcher(api, watcher::Config::default().labels(LABEL_CLUSTER))
        .default_backoff()
        .inspect(move |reported| {
            if kind == Some(Kind::StatefulSet) {
                ctx.rollout_slots.note(&scope, reported);
            }
            let Ok(event) = reported else { return };
            if let Some(kind) = kind {
                ctx.watched.note(kind, &scope, event);
            }
            if matches!(kind, None | Some(Kind::StatefulSet | Kind::PodDisruptionBudget)) {
                ctx.watched.count(plural, &scope, event, |object| {
                    let name = object.metadata.labels.as_ref()?.get(LABEL_CLUSTER)?;
                    Some((object.metadata.namespace.clone()?, name.clone()))
                });
            }
        })
        .touched_objects()
}

/// The cluster an object belongs to.
fn of_cluster<K: Resource>(
    object: PartialObjectMeta<K>,
) -> Option<ObjectRef<PartialObjectMeta<PaxosCluster>>> {
    let name = object.metadata.labels.as_ref()?.get(LABEL_CLUSTER)?;
    Some(ObjectRef::new(name).within(object.metadata.namespace.as_deref()?))
}

/// The controller's callback: one reconcile with a timeout, then a requeue.
async fn reconcile_and_requeue(
    cluster: Arc<PartialObjectMeta<PaxosCluster>>,
    ctx: Arc<Context>,
) -> Result<Action, Infallible> {
    let (ns, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    let span = info_span!("reconcile", object = format!("paxoscluster/{ns}/{name}"));
    let work = catch_panic(reconcile(&ctx, &ns, &name)).instrument(span);
    let result = tokio::time::timeout(RECONCILE_TIMEOUT, work).await.unwrap_or_else(|_| {
        ctx.metrics.took(RECONCILE_TIMEOUT.as_secs_f64());
        Err(Error::TooLong)
    });
    let pause = requeue_after(&ctx, &ns, &name, &cluster.uid().unwrap_or_default(), &result);
    Ok(Action::requeue(jittered(pause)))
}

/// Runs a reconcile so that a panic in it is its failure, and not the end of this process, which would come again after
/// each restart and stop all clusters.
pub(crate) async fn catch_panic<T>(work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    AssertUnwindSafe(work).catch_unwind().await.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(ToString::to_string));
        Err(Error::Panicked(text.unwrap_or_default()))
    })
}

/// Never called: a reconcile does not fail for the controller, but logs the error and returns when the
/// next one is due.
fn on_error(_: Arc<PartialObjectMeta<PaxosCluster>>, error: &Infallible, _: Arc<Context>) -> Action {
    match *error {}
}

/// Time until the next reconcile of a cluster, given the result of the last one, unless a change triggers it
/// earlier. Logs a failure, once.
pub fn requeue_after(
    ctx: &Context,
    ns: &str,
    name: &str,
    uid: &str,
    result: &Result<Option<Duration>, Error>,
) -> Duration {
    match result {
        Ok(Some(pause)) => *pause,
        Ok(None) => {
            ctx.forget(ns, name, uid);
            // An API server that does not serve the resource yet answers as if the cluster were gone. If it is, the
            // controller does not know it any more by then, and no reconcile follows.
            LONGEST
        }
        Err(error) => {
            ctx.invalidate_reads(ns, name);
            after_failure(ctx, ns, name, uid, error)
        }
    }
}

/// Reconciles a cluster once, from fresh reads to the status, and takes at most one step. Returns the time
/// until the next reconcile, unless a change triggers it earlier; `None` if the cluster is gone. Between two
/// reconciles it only polls the leader.
///
/// # Errors
/// If the API server does not answer, or a member rejects a request.
pub async fn reconcile(ctx: &Context, ns: &str, name: &str) -> Result<Option<Duration>, Error> {
    if let Some(pause) = poll::run(ctx, ns, name).await? {
        return Ok(Some(pause));
    }
    let started = Instant::now();
    ctx.metrics.reconcile();
    let result = run_pipeline(ctx, ns, name).await;
    ctx.metrics.took(started.elapsed().as_secs_f64());
    result
}

async fn run_pipeline(ctx: &Context, ns: &str, name: &str) -> Result<Option<Duration>, Error> {
    let api: Api<PaxosCluster> = Api::namespaced(ctx.client.clone(), ns);
    let change_count = ctx.change_count(ns, name);
    let cached = ctx.cached_reads(ns, name);
    let (fresh, desired, raw) = match gather(ctx, &api, ns, name, cached.as_deref()).await? {
        ControlFlow::Continue(gathered) => gathered,
        ControlFlow::Break(pause) => return Ok(pause),
    };
    let mut read = dereference(ctx, &fresh, &desired, raw.clone()).await;
    add_durations(ctx, &desired, &mut read.observed);
    let plan = plan::plan(&desired, &read.observed);
    if cached.is_some() && (plan.step.is_some() || !plan.pvcs.is_empty() || plan.finalizer.is_some()) {
        // Never act on cached reads: read again first.
        ctx.invalidate_reads(ns, name);
        return Ok(Some(Duration::ZERO));
    }
    log_plan(ctx, &desired, &plan);
    let mut rejections = read.rejections.clone();
    if finalizer::update(ctx, &desired, &fresh.metadata, &plan, &mut rejections).await? {
        ctx.invalidate_reads(ns, name);
        return Ok(Some(Duration::ZERO));
    }
    let result = apply::execute(ctx, &desired, &read, &plan, &mut rejections).await;
    let outcome = result.as_ref().cloned().unwrap_or(Outcome::Nothing);
    // Whether this cluster gets a rollout slot is only known once its StatefulSet is written.
    read.observed.awaits_rollout_slot = ctx.awaits_rollout_slot(&desired.name.uid);
    let mut new = status::compose(&desired, &read.observed, &plan, &outcome, &rejections);
    new.operator = Some(ctx.settings.lease.clone());
    let at_rest = new.conditions.iter().any(|c| c.type_ == "Ready" && c.status == "True");
    if cached.is_some() && is_due(ctx, &fresh, &new) && !mutant!(ToldByOldReads) {
        // Never write a status from cached reads, not even new positions: it would repeat that all is well while
        // a watch lags behind.
        ctx.invalidate_reads(ns, name);
        return Ok(Some(Duration::ZERO));
    }
    if result.is_ok() || !at_rest {
        announce_changes(ctx, &fresh, &new).await;
    }
    // The status is also written when a step failed, since it reports what was rejected before and what the
    // cluster waits for. But a reconcile that was cut short has not confirmed that everything is well.
    let written =
        if result.is_err() && at_rest { None } else { write_status(ctx, &api, &fresh, new).await? };
    result?;
    if let (Some(step), Outcome::Done) = (&plan.step, &outcome) {
        announce_step(ctx, &fresh, &desired, step).await;
    }
    match (outcome == Outcome::Nothing, written, &cached) {
        (true, Some(written), _) => ctx.cache_reads(ns, name, change_count, written, raw),
        (true, None, None) => ctx.cache_reads(ns, name, change_count, fresh, raw),
        (true, None, Some(_)) => {}
        (false, _, _) => ctx.invalidate_reads(ns, name),
    }
    if is_rollout_over(&desired, &read.observed, &plan, outcome == Outcome::Nothing) {
        ctx.rollout_slots.end(&desired.name.uid);
    }
    ctx.succeeded(&desired.name.uid);
    let pause = match plan.gate.as_ref().filter(|gate| is_covered_by_watches(gate.kind, &read.observed)) {
        Some(gate) => fallback_interval(ctx, &desired, gate.kind, &read.observed),
        None => pause(ctx, &desired, &plan, &outcome, at_rest),
    };
    Ok(Some(poll::start(ctx, desired, &read, change_count, pause)))
}

/// Adds the observations that depend on how long a state has lasted.
fn add_durations(ctx: &Context, desired: &Desired, observed: &mut Observed) {
    let view = plan::View::new(desired, observed);
    let is_leaderless =
        view.hidden_leader.is_none() && view.no_quorum().is_some_and(|gate| gate.kind == GateKind::NoLeader);
    let cut_off = plan::cut_off(&view);
    observed.cut_off = ctx.cut_off(&desired.name.uid, cut_off);
    observed.leaderless_seconds = ctx.leaderless(&desired.name.uid, is_leaderless);
}

/// The PaxosCluster, what it asks for, and its objects, from fresh reads unless they are `cached`; the time until the next
/// reconcile if this operator has nothing to do for it.
async fn gather(
    ctx: &Context,
    api: &Api<PaxosCluster>,
    ns: &str,
    name: &str,
    cached: Option<&CachedReads>,
) -> Result<ControlFlow<Option<Duration>, (PaxosCluster, Desired, Raw)>, Error> {
    let fresh = match cached {
        Some(cached) => cached.cluster.clone(),
        None => match fetch(ctx, api, ns, name).await? {
            ControlFlow::Continue(fresh) => fresh,
            ControlFlow::Break(pause) => return Ok(ControlFlow::Break(pause)),
        },
    };
    // Cached reads exist only for clusters that this operator runs.
    if cached.is_none()
        && let Some(other) = installation::other(ctx, &status_of(&fresh)).await?
    {
        // Its rollout slot, if it has one, counts against the other operator's limit.
        ctx.rollout_slots.end(&fresh.uid().unwrap_or_default());
        report_other_operator(ctx, api, &fresh, &other).await?;
        return Ok(ControlFlow::Break(Some(LONGEST)));
    }
    let desired = match validate(&fresh, &ctx.settings.sidecar_image, &ctx.settings.cluster_domain) {
        Ok(desired) => desired,
        Err(invalid) => {
            let rejection = Rejection { reason: Reason::InvalidSpec, message: invalid.to_string() };
            return Ok(ControlFlow::Break(Some(reject(ctx, api, &fresh, &rejection).await?)));
        }
    };
    let raw = match cached {
        Some(cached) => cached.raw.clone(),
        None => match read(ctx, &desired, fresh.metadata.deletion_timestamp.is_some()).await {
            Ok(raw) => raw,
            Err(error @ Error::RestoredCopy { .. }) => {
                let rejection = Rejection { reason: Reason::RestoredCopy, message: error.to_string() };
                return Ok(ControlFlow::Break(Some(reject(ctx, api, &fresh, &rejection).await?)));
            }
            Err(error) => return Err(report_read_error(ctx, api, &fresh, error).await),
        },
    };
    Ok(ControlFlow::Continue((fresh, raw.resolve(desired), raw)))
}

/// Whether a cluster releases its rollout slot: it is stable, or it waits for its user.
fn is_rollout_over(desired: &Desired, observed: &Observed, plan: &Plan, nothing_done: bool) -> bool {
    let still = matches!(&plan.gate, Some(gate) if gate.forbids_writes() || matches!(gate.kind, GateKind::Hibernated | GateKind::RestartBlocked));
    // Not `Ready`: a rejected size or Service, or a full disk, may last, and says nothing of the pods.
    let stable = || plan::View::new(desired, observed).is_rolled_out();
    still || (plan.step.is_none() && nothing_done && stable())
}

/// The PaxosCluster as the API server has it; the time until the next reconcile if it is gone or cannot be read.
async fn fetch(
    ctx: &Context,
    api: &Api<PaxosCluster>,
    ns: &str,
    name: &str,
) -> Result<ControlFlow<Option<Duration>, PaxosCluster>, Error> {
    match api.get_opt(name).await {
        Ok(Some(mut fresh)) => {
            fresh.metadata.managed_fields = None;
            Ok(ControlFlow::Continue(fresh))
        }
        Ok(None) => Ok(ControlFlow::Break(None)),
        Err(kube::Error::SerdeError(why)) => {
            let meta = api.get_metadata_opt(name).await.map_err(Error::api("reading the PaxosCluster"))?;
            meta.iter().filter_map(ResourceExt::uid).for_each(|uid| ctx.rollout_slots.end(&uid));
            if let Some(meta) = meta
                && finalizer::let_go(ctx, &meta.metadata).await?
            {
                return Ok(ControlFlow::Break(Some(Duration::ZERO)));
            }
            unreadable(ctx, ns, name, &why.to_string()).await?;
            Ok(ControlFlow::Break(Some(LONGEST)))
        }
        Err(error) => Err(Error::api("reading the PaxosCluster")(error)),
    }
}

/// Reports a spec that cannot be followed at all, or restored objects. Returns the time until the next reconcile.
async fn reject(
    ctx: &Context,
    api: &Api<PaxosCluster>,
    fresh: &PaxosCluster,
    rejection: &Rejection,
) -> Result<Duration, Error> {
    // Nothing is rolled here until the spec is corrected.
    ctx.rollout_slots.end(&fresh.uid().unwrap_or_default());
    if finalizer::let_go(ctx, &fresh.metadata).await? {
        return Ok(Duration::ZERO);
    }
    let generation = fresh.metadata.generation.unwrap_or(0);
    let (old, now) = (status_of(fresh), ctx.now());
    let mut new = match rejection.reason {
        Reason::RestoredCopy => status::restored(&old, generation, now, &rejection.message),
        reason => status::invalid(&old, generation, now, reason, &rejection.message),
    };
    new.operator = Some(ctx.settings.lease.clone());
    announce_changes(ctx, fresh, &new).await;
    write_status(ctx, api, fresh, new).await?;
    Ok(LONGEST)
}

/// Counts a step that was taken, and reports it in an Event.
async fn announce_step(ctx: &Context, fresh: &PaxosCluster, desired: &Desired, step: &Step) {
    ctx.metrics.step(step.as_str());
    let message = apply::describe(desired, step);
    info!(step = step.as_str(), "{message}");
    if !matches!(step, Step::Tighten { .. }) {
        // The action distinguishes steps of the same kind: Events with equal reason and action are merged into a
        // series.
        announce(ctx, fresh, EventType::Normal, step.as_str(), &message, &message).await;
    }
}

fn log_plan(ctx: &Context, desired: &Desired, plan: &Plan) {
    if let Some(gate) = &plan.gate {
        ctx.metrics.gate(gate.kind);
        debug!(gate = gate.kind.as_str(), size = plan.size, "waits: {}", gate.message);
    } else if let Some(step) = &plan.step {
        debug!(step = step.as_str(), size = plan.size, "next: {}", apply::describe(desired, step));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// O26: a panic must not end the reconciles of other clusters, which share this process.
    #[tokio::test]
    async fn a_panic_is_the_failure_of_one_reconcile() {
        let pods: Vec<u32> = Vec::new();
        let failed = catch_panic(async { Ok(pods[7]) }).await.unwrap_err();
        assert!(matches!(&failed, Error::Panicked(why) if why.contains("out of bounds")), "{failed}");
        assert_eq!(catch_panic(async { Ok(7) }).await.unwrap(), 7);
    }
}
