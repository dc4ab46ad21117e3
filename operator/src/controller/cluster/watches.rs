//! The kube-rs controller of PaxosClusters: the watches that trigger a reconcile.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt, TryStreamExt};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::core::PartialObjectMeta;
use kube::runtime::controller::{self, Action, Controller};
use kube::runtime::reflector::{self, ObjectRef};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Resource, ResourceExt};
use tokio::sync::watch;
use tracing::{Instrument, debug, info_span};

use super::reconcile;
use super::requeue::{add_jitter, requeue_after};
use crate::build::Kind;
use crate::context::Context;
use crate::context::watch_cache::spec_hash;
use crate::controller::runtime::{catch_panic, scoped_api, wait_for_stop};
use crate::crd::PaxosCluster;
use crate::error::Error;
use crate::model::names::LABEL_CLUSTER;

/// Number of parallel reconciles. One for each cluster would fill the API server's queue for all of the
/// operator's requests, including its lease.
const MAX_CONCURRENT_RECONCILES: u16 = 32;

/// Timeout of one reconcile: a dead connection to the API server must not block a cluster.
const RECONCILE_TIMEOUT: Duration = Duration::from_secs(60);

/// The controller of one namespace, or of all.
pub(crate) async fn run(ctx: Arc<Context>, namespace: Option<String>, stop: watch::Receiver<bool>) {
    // Watch metadata only: one resource that cannot be parsed must not keep the others from being reconciled.
    let clusters: Api<PartialObjectMeta<PaxosCluster>> = scoped_api(&ctx, namespace.as_deref());
    let (reader, writer) = reflector::store();
    // Changes of the status must not trigger a reconcile, only what users may
    // change. docs: design/operator-rules.md, "status".
    let (counts, scope) = (Arc::clone(&ctx), namespace.clone().unwrap_or_default());
    let wanted = watcher(clusters, watcher::Config::default())
        .default_backoff()
        .inspect_ok(move |event| {
            counts.watch_cache.count_spec_change(&scope, event);
            // Clean up here: the controller does not reconcile a deleted object.
            if let watcher::Event::Delete(gone) = event {
                let (ns, uid) = (gone.namespace().unwrap_or_default(), gone.uid().unwrap_or_default());
                counts.forget(&ns, &gone.name_any(), &uid);
            }
        })
        .reflect(writer)
        .applied_objects()
        .predicate_filter(user_input_hash, kube::runtime::PredicateConfig::default());
    let (ns, metrics) = (namespace.as_deref(), Arc::clone(&ctx.metrics));
    // Everything that the operator owns except Secrets, which it may read by name only.
    Controller::for_stream(wanted, reader)
        .with_config(controller::Config::default().concurrency(MAX_CONCURRENT_RECONCILES))
        .watches_stream(watch_labelled::<StatefulSet>(&ctx, ns, Some(Kind::StatefulSet)), owning_cluster)
        .watches_stream(watch_labelled::<Pod>(&ctx, ns, None), owning_cluster)
        .watches_stream(watch_labelled::<PersistentVolumeClaim>(&ctx, ns, None), owning_cluster)
        .watches_stream(watch_labelled::<Service>(&ctx, ns, Some(Kind::Service)), owning_cluster)
        .watches_stream(watch_labelled::<ConfigMap>(&ctx, ns, Some(Kind::ConfigMap)), owning_cluster)
        .watches_stream(watch_labelled::<NetworkPolicy>(&ctx, ns, Some(Kind::NetworkPolicy)), owning_cluster)
        .watches_stream(
            watch_labelled::<PodDisruptionBudget>(&ctx, ns, Some(Kind::PodDisruptionBudget)),
            owning_cluster,
        )
        // The next poll of each cluster sees the change, so it needs no trigger.
        .watches_stream(watch_other_budgets(&ctx, ns), |_| None)
        .graceful_shutdown_on(wait_for_stop(stop))
        .run(reconcile_and_requeue, on_error, ctx)
        .for_each(|result| {
            match result {
                // A reconcile that ran while the cluster was deleted has recorded it again.
                Err(controller::Error::ObjectNotFound(gone)) => {
                    metrics.forget(&gone.namespace.unwrap_or_default(), &gone.name);
                }
                Err(error) => debug!(%error, "controller error"),
                Ok(_) => {}
            }
            std::future::ready(())
        })
        .await;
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
    let api: Api<PartialObjectMeta<K>> = scoped_api(ctx, namespace);
    let (ctx, scope) = (Arc::clone(ctx), namespace.unwrap_or_default().to_owned());
    let plural = std::any::type_name::<K>();
    watcher(api, watcher::Config::default().labels(LABEL_CLUSTER))
        .default_backoff()
        .inspect(move |reported| {
            if kind == Some(Kind::StatefulSet) {
                ctx.rollout_slots.record(&scope, reported);
            }
            let Ok(event) = reported else { return };
            if let Some(kind) = kind {
                ctx.watch_cache.record(kind, &scope, event);
            }
            if matches!(kind, None | Some(Kind::StatefulSet | Kind::PodDisruptionBudget)) {
                ctx.watch_cache.count(plural, &scope, event, |object| {
                    let name = object.metadata.labels.as_ref()?.get(LABEL_CLUSTER)?;
                    Some((object.metadata.namespace.clone()?, name.clone()))
                });
            }
        })
        .touched_objects()
}

/// Changes of the disruption budgets that belong to no log, and may select the pods of one.
fn watch_other_budgets(
    ctx: &Arc<Context>,
    namespace: Option<&str>,
) -> impl Stream<Item = Result<PartialObjectMeta<PodDisruptionBudget>, watcher::Error>> + Send + use<> {
    let api: Api<PartialObjectMeta<PodDisruptionBudget>> = scoped_api(ctx, namespace);
    let ctx = Arc::clone(ctx);
    watcher(api, watcher::Config::default().labels(&format!("!{LABEL_CLUSTER}")))
        .default_backoff()
        .inspect_ok(move |event| ctx.watch_cache.count_other_budget(event))
        .touched_objects()
}

/// The cluster an object belongs to.
fn owning_cluster<K: Resource>(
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
        ctx.metrics.observe_duration(RECONCILE_TIMEOUT.as_secs_f64());
        Err(Error::Timeout)
    });
    let delay = requeue_after(&ctx, &ns, &name, &cluster.uid().unwrap_or_default(), &result);
    Ok(Action::requeue(add_jitter(delay)))
}

/// Never called: a failed reconcile logs its error and requeues itself.
fn on_error(_: Arc<PartialObjectMeta<PaxosCluster>>, error: &Infallible, _: Arc<Context>) -> Action {
    match *error {}
}
