//! Reads a cluster's objects from the API server.

use std::collections::BTreeMap;

use futures::future::try_join_all;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::api::ListParams;
use kube::{Api, ResourceExt};

use super::{convert, placement, secrets};
use crate::build::{self, Kind};
use crate::context::{ClusterObjects, Context, Inherited};
use crate::error::Error;
use crate::members::Access;
use crate::model::names::{ANNOTATION_APPLIED, ANNOTATION_TLS_ID, LABEL_COUNTED, MAX_MEMBERS};
use crate::model::observation::{ObservedPvc, UnboundPvc};
use crate::observe::ownership::{Ownership, check_origin, check_owner, is_owned_by};

use crate::validate::Desired;

/// Seconds between two searches for unlabelled PVCs at ordinals without a pod.
const PVC_SEARCH_INTERVAL_SECONDS: i64 = 600;
/// Key of the last search in the operator's memory.
const SEARCH_KEY: &str = "UnlabelledPvcs";

/// Reads the cluster's objects. `is_deleting` says whether the PaxosCluster is being deleted.
///
/// # Errors
/// If the API server does not respond, or [`Error::RestoredCopy`].
pub async fn read(ctx: &Context, desired: &Desired, is_deleting: bool) -> Result<ClusterObjects, Error> {
    let name = &desired.name;
    let (client, ns) = (ctx.client.clone(), name.namespace.as_str());
    let sets: Api<StatefulSet> = Api::namespaced(client.clone(), ns);
    let pods: Api<Pod> = Api::namespaced(client.clone(), ns);
    let pvcs: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), ns);
    let budgets: Api<PodDisruptionBudget> = Api::namespaced(client, ns);
    let selected = ListParams::default().labels(&name.selector());
    let (set, pods, pvcs, budget, other_budgets) = tokio::join!(
        sets.get_opt(&name.name),
        pods.list(&selected),
        pvcs.list(&selected),
        budgets.get_opt(&name.name),
        super::budgets::list_others(&budgets),
    );
    let set = set.map_err(Error::api("reading the StatefulSet"))?;
    let mut pods = pods.map_err(Error::api("listing the pods"))?.items;
    let mut pvcs = pvcs.map_err(Error::api("listing the PVCs"))?.items;
    let budget = budget.map_err(Error::api("reading the disruption budget"))?;
    pods.retain(|pod| name.ordinal_of_pod(&pod.name_any()).is_some());
    set.iter()
        .map(|set| &set.metadata)
        .chain(pods.iter().map(|pod| &pod.metadata))
        .try_for_each(|meta| check_origin(meta, name))?;
    let ownership = set.as_ref().map(|set| check_owner(&set.metadata, desired, Kind::StatefulSet).ok());
    let own_set = set.as_ref().filter(|_| ownership.flatten().is_some());
    let mut inherited = Inherited {
        has_orphaned_set: ownership.flatten() == Some(Ownership::Orphaned),
        tls_id: own_set.and_then(|set| set.annotations().get(ANNOTATION_TLS_ID)).cloned(),
    };
    let desired = &inherited.apply_to(desired.clone());
    let mut rejections = Vec::new();
    let (access, tls_id) =
        secrets::load_access(ctx, desired).await.or_else(|error| match error.rejection() {
            Some(rejection) if !matches!(error, Error::RestoredCopy { .. }) => {
                rejections.push(rejection);
                Ok((Access::NotYet, None))
            }
            _ => Err(error),
        })?;
    inherited.tls_id = tls_id.or(inherited.tls_id);
    // Keep only what is used: the objects of many stable clusters would fill the operator's memory.
    let (observed_set, listed) = (own_set.map(convert::stateful_set), pods);
    let mut pods = convert::pods(name, &listed);
    super::budgets::add_to_pods(name, &other_budgets?, &listed, &mut pods);
    if desired.spec.leader.is_some() {
        placement::add_zones(ctx, &mut pods).await?;
    }
    // Another application's StatefulSet of this name has PVCs of these names, too.
    if ownership != Some(None) && !mutant!(UnlabelledPvcsIgnored) {
        let pod_count = pods.keys().last().map_or(0, |ordinal| ordinal + 1);
        let in_use = observed_set.as_ref().filter(|_| !is_deleting).map(|set| set.replicas.max(pod_count));
        pvcs.extend(read_unlabelled_pvcs(ctx, desired, &pvcs, in_use).await?);
    }
    let budget = budget.filter(|b| check_owner(&b.metadata, desired, Kind::PodDisruptionBudget).is_ok());
    Ok(ClusterObjects {
        set: observed_set,
        is_foreign: set.as_ref().is_some_and(|s| !is_owned_by(&s.metadata, &name.uid)),
        set_hash: set.as_ref().and_then(|s| s.annotations().get(ANNOTATION_APPLIED)).cloned(),
        pods,
        pvcs: observed_pvcs(desired, &pvcs),
        unbound_pvcs: pvcs.iter().filter_map(|pvc| unbound_pvc(desired, pvc)).collect(),
        budget: budget.as_ref().and_then(min_available),
        budget_pods: budget.as_ref().and_then(expected_pods).unwrap_or(0),
        budget_outdated: budget.is_some_and(|budget| is_outdated(desired, &budget)),
        access,
        rejections,
        inherited,
    })
}

/// Reads by name the PVCs that are not among the `labelled` ones: a StatefulSet uses a PVC whatever its labels are. Ordinals
/// from `in_use` on are searched only at intervals; `None` searches all.
async fn read_unlabelled_pvcs(
    ctx: &Context,
    desired: &Desired,
    labelled: &[PersistentVolumeClaim],
    in_use: Option<u32>,
) -> Result<Vec<PersistentVolumeClaim>, Error> {
    let name = &desired.name;
    let api: Api<PersistentVolumeClaim> = Api::namespaced(ctx.client.clone(), &name.namespace);
    // A change of the size starts a new search, so that a PVC is not lost from view when its pod is deleted.
    let scope = format!("{in_use:?}/{}", desired.replicas);
    let limit =
        in_use.filter(|_| ctx.was_applied_within(&name.uid, SEARCH_KEY, &scope, PVC_SEARCH_INTERVAL_SECONDS));
    let names = (0..limit.unwrap_or(MAX_MEMBERS)).map(|ordinal| name.pvc(ordinal));
    let missing: Vec<String> = names.filter(|name| !labelled.iter().any(|c| c.name_any() == *name)).collect();
    let found = try_join_all(missing.iter().map(|name| api.get_opt(name))).await;
    let found: Vec<_> = found.map_err(Error::api("reading a PVC"))?.into_iter().flatten().collect();
    if !found.is_empty() {
        ctx.record_applied(&name.uid, SEARCH_KEY, "", None);
    } else if limit.is_none() {
        ctx.record_applied(&name.uid, SEARCH_KEY, &scope, None);
    }
    Ok(found)
}

fn observed_pvcs(desired: &Desired, pvcs: &[PersistentVolumeClaim]) -> BTreeMap<u32, ObservedPvc> {
    let mut all = convert::pvcs(&desired.name, pvcs);
    for pvc in pvcs {
        if let Some(observed) = desired.name.ordinal_of_pvc(&pvc.name_any()).and_then(|o| all.get_mut(&o)) {
            observed.metadata_patch = build::claims::pvc_patch(desired, pvc);
            observed.storage_change = build::claims::storage_change(desired, pvc);
        }
    }
    all
}

fn unbound_pvc(desired: &Desired, pvc: &PersistentVolumeClaim) -> Option<UnboundPvc> {
    // A PVC keeps the name of its volume even when that is lost.
    if pvc.spec.as_ref()?.volume_name.is_some() || pvc.metadata.deletion_timestamp.is_some() {
        return None;
    }
    let ordinal = build::claims::ordinal_if_outdated(desired, pvc)?;
    Some(UnboundPvc { ordinal, name: pvc.name_any(), uid: pvc.uid()?, version: pvc.resource_version()? })
}

/// `minAvailable` of a budget; `None` if its selector was changed, so that the budget is written again.
fn min_available(budget: &PodDisruptionBudget) -> Option<i32> {
    let spec = budget.spec.as_ref()?;
    let exceptions = spec.selector.as_ref()?.match_expressions.as_ref()?;
    match spec.min_available {
        Some(IntOrString::Int(n)) if exceptions.iter().any(|e| e.key == LABEL_COUNTED) => Some(n),
        _ => None,
    }
}

fn expected_pods(budget: &PodDisruptionBudget) -> Option<usize> {
    usize::try_from(budget.status.as_ref()?.expected_pods?).ok()
}

/// Whether a budget differs from the one that would be built with its `minAvailable`.
fn is_outdated(desired: &Desired, budget: &PodDisruptionBudget) -> bool {
    min_available(budget).and_then(|n| u32::try_from(n).ok()).is_some_and(|n| {
        let applied = budget.annotations().get(ANNOTATION_APPLIED).map(String::as_str);
        !is_owned_by(&budget.metadata, &desired.name.uid)
            || applied != Some(build::disruption_budget(desired, n).hash())
    })
}
