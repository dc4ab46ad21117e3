//! The first stages of a reconcile: fetch the PaxosCluster, validate it, and read its objects.

use std::ops::ControlFlow;
use std::time::Duration;

use kube::{Api, ResourceExt};

use super::adjustments;
use super::publish::{
    publish_condition_events, report_other_operator, report_read_error, report_unparsable, write_status,
};
use super::requeue::MAX_BACKOFF;
use crate::apply::finalizer;
use crate::context::{ClusterObjects, Context, status_of};
use crate::crd::{PaxosCluster, Reason};
use crate::error::Error;
use crate::model::rejection::Rejection;
use crate::observe::installation;
use crate::observe::read;
use crate::plan::changes::with_limits_in_force;
use crate::status;
use crate::validate::{Desired, validate};

const MIGRATION_REQUIRED: &str = "the volumes of this log have a format that this version does not open, so the operator leaves \
                                  its pods as they are and changes nothing. Migrate the log as docs/operate/upgrade.md describes";

/// A valid PaxosCluster that this operator runs, and its objects.
pub(crate) struct Input {
    pub(crate) api: Api<PaxosCluster>,
    pub(crate) cluster: PaxosCluster,
    pub(crate) desired: Desired,
    pub(crate) cluster_objects: ClusterObjects,
    /// Number of changes that the watches had reported before the reads.
    pub(crate) change_count: Option<u64>,
}

/// Loads the input of a reconcile. Breaks with the time until the next one if there is nothing to plan.
pub(crate) async fn load(
    ctx: &Context,
    ns: &str,
    name: &str,
) -> Result<ControlFlow<Option<Duration>, Input>, Error> {
    let api: Api<PaxosCluster> = Api::namespaced(ctx.client.clone(), ns);
    let (change_count, cached) = (ctx.change_count(ns, name), ctx.cached_reads(ns, name));
    let cluster = match &cached {
        Some(cached) => cached.cluster.clone(),
        None => match fetch(ctx, &api, ns, name).await? {
            ControlFlow::Continue(cluster) => cluster,
            ControlFlow::Break(delay) => return Ok(ControlFlow::Break(delay)),
        },
    };
    // Cached reads exist only for clusters that this operator runs.
    if cached.is_none()
        && let Some(other) = installation::other_operator(ctx, &status_of(&cluster)).await?
    {
        // Its rollout slot, if it has one, counts against the other operator's limit.
        ctx.rollout_slots.release(&cluster.uid().unwrap_or_default());
        report_other_operator(ctx, &api, &cluster, &other).await?;
        return Ok(ControlFlow::Break(Some(MAX_BACKOFF)));
    }
    let stop = |reason, message| reject(ctx, &api, &cluster, Rejection { reason, message });
    let desired = match validate(
        &with_limits_in_force(&cluster),
        &ctx.settings.sidecar_image,
        &ctx.settings.cluster_domain,
    ) {
        Ok(desired) => desired,
        Err(invalid) => return stop(Reason::InvalidSpec, invalid.to_string()).await,
    };
    let cluster_objects = match &cached {
        Some(cached) => cached.cluster_objects.clone(),
        None => match read(ctx, &desired, cluster.metadata.deletion_timestamp.is_some()).await {
            Ok(cluster_objects) => cluster_objects,
            Err(error @ Error::RestoredCopy { .. }) => {
                return stop(Reason::RestoredCopy, error.to_string()).await;
            }
            Err(error) => return Err(report_read_error(ctx, &api, &cluster, error).await),
        },
    };
    if cluster_objects.set.as_ref().is_some_and(|set| set.needs_migration) {
        // A rolled member would refuse its volume, and a running one could misread the operator's requests.
        return stop(Reason::MigrationRequired, MIGRATION_REQUIRED.to_owned()).await;
    }
    let mut desired = Desired {
        is_cached: cached.is_some(),
        default_pull_secrets: ctx.settings.pull_secrets.clone(),
        ..cluster_objects.resolve(desired)
    };
    adjustments::await_changed_claims(&mut desired, &cluster_objects);
    adjustments::limit_autoscaler(ctx, &mut desired, &cluster, &cluster_objects).await;
    adjustments::add_spare(&mut desired, &status_of(&cluster));
    Ok(ControlFlow::Continue(Input { api, cluster, desired, cluster_objects, change_count }))
}

/// Fetches the PaxosCluster. Breaks with the time until the next reconcile if it is gone or cannot be parsed.
async fn fetch(
    ctx: &Context,
    api: &Api<PaxosCluster>,
    ns: &str,
    name: &str,
) -> Result<ControlFlow<Option<Duration>, PaxosCluster>, Error> {
    match api.get_opt(name).await {
        Ok(Some(mut cluster)) => {
            crate::plan::changes::retain_last_edit(&mut cluster.metadata);
            Ok(ControlFlow::Continue(cluster))
        }
        Ok(None) => Ok(ControlFlow::Break(None)),
        Err(kube::Error::SerdeError(why)) => {
            let meta = api.get_metadata_opt(name).await.map_err(Error::api("reading the PaxosCluster"))?;
            meta.iter().filter_map(ResourceExt::uid).for_each(|uid| ctx.rollout_slots.release(&uid));
            if let Some(meta) = meta
                && finalizer::release(ctx, &meta.metadata).await?
            {
                return Ok(ControlFlow::Break(Some(Duration::ZERO)));
            }
            report_unparsable(ctx, ns, name, &why.to_string()).await?;
            Ok(ControlFlow::Break(Some(MAX_BACKOFF)))
        }
        Err(error) => Err(Error::api("reading the PaxosCluster")(error)),
    }
}

/// Reports an unusable spec, restored objects or an unknown format in the status, and ends the reconcile.
async fn reject(
    ctx: &Context,
    api: &Api<PaxosCluster>,
    cluster: &PaxosCluster,
    rejection: Rejection,
) -> Result<ControlFlow<Option<Duration>, Input>, Error> {
    // Nothing is rolled here until the spec is corrected.
    ctx.rollout_slots.release(&cluster.uid().unwrap_or_default());
    if finalizer::release(ctx, &cluster.metadata).await? {
        return Ok(ControlFlow::Break(Some(Duration::ZERO)));
    }
    let generation = cluster.metadata.generation.unwrap_or(0);
    let (old, now) = (status_of(cluster), ctx.now());
    let mut new = match rejection.reason {
        Reason::RestoredCopy => status::restored_status(&old, generation, now, &rejection.message),
        reason => status::invalid_spec_status(&old, generation, now, reason, &rejection.message),
    };
    new.operator = Some(ctx.settings.lease.clone());
    publish_condition_events(ctx, cluster, &new).await;
    write_status(ctx, api, cluster, new).await?;
    Ok(ControlFlow::Break(Some(MAX_BACKOFF)))
}
