//! Reads the causes that Kubernetes reports only in Events.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Event;
use k8s_openapi::jiff::Timestamp;
use kube::Api;
use kube::api::ListParams;

use crate::context::Context;
use crate::model::names::ClusterName;
use crate::model::observation::{FailureKind, ObservedPod, ObservedPvc, ObservedSet, Warning};

/// Maximum number of Events that are read of one object.
const MAX_EVENTS: u32 = 100;

/// Seconds after which an Event is obsolete. Controllers repeat the Event of a lasting failure at least every 17 minutes.
const EVENT_MAX_AGE_SECONDS: i64 = 1_200;

/// Why the StatefulSet controller cannot create a missing pod, newest first.
pub(super) async fn pod_creation_failures(
    ctx: &Context,
    name: &ClusterName,
    set: Option<&ObservedSet>,
    pods: usize,
) -> Vec<String> {
    let short = set.filter(|set| usize::try_from(set.replicas).unwrap_or(0) > pods);
    // A failure from before all pods existed says nothing about the one that is missing now.
    let since = ctx.track_last_complete(&name.uid, short.is_none());
    match short {
        Some(set) => {
            let warnings = read_warnings(ctx, &name.namespace, &set.uid, Some("FailedCreate"), since).await;
            warnings.into_iter().map(|warning| warning.message).collect()
        }
        None => Vec::new(),
    }
}

/// Sets [`ObservedPod::warning`]: the kubelet reports mounts and sandboxes only in Events.
pub(super) async fn add_warnings(
    ctx: &Context,
    name: &ClusterName,
    pods: &mut BTreeMap<u32, ObservedPod>,
    pvcs: &BTreeMap<u32, ObservedPvc>,
) {
    for pod in pods.values_mut().filter(|p| p.node.is_some() && p.ip.is_none() && p.failure.is_none()) {
        let warnings = read_warnings(ctx, &name.namespace, &pod.uid, None, None).await;
        pod.warning = warnings.into_iter().find(|warning| warning.reason != "FailedScheduling");
    }
    add_pvc_warning(ctx, name, pods, pvcs).await;
}

/// Adds the PVC's latest warning to the first failing pod, which is the one that the status reports. The scheduler does not
/// say why a PVC is unbound.
async fn add_pvc_warning(
    ctx: &Context,
    name: &ClusterName,
    pods: &mut BTreeMap<u32, ObservedPod>,
    pvcs: &BTreeMap<u32, ObservedPvc>,
) {
    let first = pods.iter_mut().find_map(|(ordinal, pod)| Some((*ordinal, pod.failure.as_mut()?)));
    let Some((ordinal, failure)) = first else { return };
    if failure.kind == FailureKind::Unschedulable
        && failure.message.contains("PersistentVolumeClaim")
        && let Some(pvc) = pvcs.get(&ordinal)
        && let Some(warning) =
            read_warnings(ctx, &name.namespace, &pvc.uid, None, None).await.into_iter().next()
    {
        failure.message = format!("{}; {}: {warning}", failure.message, name.pvc(ordinal));
    }
}

/// The warnings about an object, newest first and none from before `since`. Quota and admission are reported only on the
/// StatefulSet, mounts and sandboxes only on the pod. Best effort: without permission to read Events, the status
/// contains less detail.
async fn read_warnings(
    ctx: &Context,
    namespace: &str,
    uid: &str,
    reason: Option<&str>,
    since: Option<Timestamp>,
) -> Vec<Warning> {
    let events: Api<Event> = Api::namespaced(ctx.client.clone(), namespace);
    let mut selector = format!("involvedObject.uid={uid},type=Warning");
    if let Some(reason) = reason {
        selector.push_str(&format!(",reason={reason}"));
    }
    let Ok(list) = events.list(&ListParams::default().fields(&selector).limit(MAX_EVENTS)).await else {
        return Vec::new();
    };
    let oldest = (ctx.now().as_second() - EVENT_MAX_AGE_SECONDS).max(since.map_or(0, Timestamp::as_second));
    let warning = |e: Event| {
        // An old Event is obsolete: controllers repeat those that still apply.
        if e.last_timestamp.as_ref().is_some_and(|at| at.0.as_second() < oldest) {
            return None;
        }
        Some((e.last_timestamp, Warning { reason: e.reason.unwrap_or_default(), message: e.message? }))
    };
    let mut found: Vec<_> = list.items.into_iter().filter_map(warning).collect();
    found.sort_by(|a, b| b.0.cmp(&a.0));
    found.into_iter().map(|(_, warning)| warning).collect()
}
