//! Finds a pod's zone, and whether it can be scheduled on a node that can use its volume. docs: design/operator-rules.md, rule 9.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, Toleration};
use kube::Api;
use kube::api::ListParams;

use super::nodes;
use crate::context::Context;
use crate::error::{Error, http_status};
use crate::model::names::LABEL_ZONE;
use crate::model::observation::{FailureKind, Observed, ObservedNode, ObservedPod, Obstacle, ObstacleKind};
use crate::plan::View;
use crate::validate::Desired;

/// The number of nodes in one response.
const NODES_PER_PAGE: u32 = 250;

/// Reads the zones of pods from their nodes, where Kubernetes has not copied the label: it does from 1.35 on.
pub(super) async fn add_zones(ctx: &Context, pods: &mut BTreeMap<u32, ObservedPod>) -> Result<(), Error> {
    let api: Api<Node> = Api::all(ctx.client.clone());
    for pod in pods.values_mut().filter(|pod| pod.zone.is_none()) {
        let Some(node) = &pod.node else { continue };
        match api.get_metadata_opt(node).await {
            Ok(node) => pod.zone = node.and_then(|node| node.metadata.labels?.remove(LABEL_ZONE)),
            // The condition `ZoneRedundant` reports it.
            Err(error) if http_status(&error) == Some(403) => break,
            Err(error) => return Err(Error::api("reading a node")(error)),
        }
    }
    Ok(())
}

/// Sets [`ObservedPod::obstacle`] of the pods that are unschedulable or due for a restart.
pub(super) async fn add_obstacles(ctx: &Context, desired: &Desired, observed: &mut Observed) {
    let view = View::new(desired, observed);
    let mut found = Vec::new();
    for (ordinal, pod) in observed.pods.iter().filter(|(_, pod)| !pod.deleting) {
        let is_unschedulable = pod.failure.as_ref().is_some_and(|t| t.kind == FailureKind::Unschedulable);
        if is_unschedulable || (pod.node.is_some() && view.needs_restart(*ordinal)) {
            let volume = observed.pvcs.get(ordinal).and_then(|pvc| pvc.volume.as_deref());
            found.push((*ordinal, find_obstacle(ctx, desired, observed, pod, volume).await));
        }
    }
    for (ordinal, obstacle) in found {
        observed.pods.entry(ordinal).and_modify(|pod| pod.obstacle = obstacle);
    }
}

async fn find_obstacle(
    ctx: &Context,
    desired: &Desired,
    observed: &Observed,
    pod: &ObservedPod,
    volume: Option<&str>,
) -> Option<Obstacle> {
    let tolerations = tolerations(desired, pod);
    // Usually the pod's own node accepts it again, and nothing else has to be read.
    let own = match &pod.node {
        Some(node) => Some(node_obstacle(ctx, node, &tolerations).await?),
        None => None,
    };
    let Some(all) = list_nodes(ctx, &observed.pods, false).await else { return own };
    let Some(volume) = read_volume(ctx, volume).await else { return own };
    let others = all.iter().filter(|(name, node)| {
        pod.node.as_ref() != Some(*name) && nodes::can_use_volume(&volume, name, node)
    });
    let obstacles: Option<Vec<Obstacle>> =
        others.map(|(name, node)| nodes::obstacle(name, node, &tolerations)).collect();
    own.into_iter().chain(obstacles?).next()
}

/// Reads a node itself, since the cached list may be older than a cordon.
async fn node_obstacle(ctx: &Context, name: &str, tolerations: &[Toleration]) -> Option<Obstacle> {
    match Api::<nodes::Node>::all(ctx.client.clone()).get_opt(name).await {
        Ok(node) => nodes::obstacle(name, &nodes::convert_node(&node?), tolerations),
        // An installation without permission to read nodes must still be able to restart pods.
        Err(error) if http_status(&error) == Some(403) => None,
        Err(_) => Some(Obstacle { node: name.to_owned(), kind: ObstacleKind::Unreadable }),
    }
}

/// The tolerations of the next pod: those of the spec, and those that admission has added to this one.
fn tolerations(desired: &Desired, pod: &ObservedPod) -> Vec<Toleration> {
    let listed = desired.spec.template.as_ref().and_then(|template| template.get("spec")?.get("tolerations"));
    let mut all: Vec<Toleration> =
        listed.and_then(|list| serde_json::from_value(list.clone()).ok()).unwrap_or_default();
    all.extend(pod.tolerations.iter().cloned());
    all
}

/// A PersistentVolume; `None` if it cannot be read.
pub(super) async fn read_volume(ctx: &Context, name: Option<&str>) -> Option<PersistentVolume> {
    Api::all(ctx.client.clone()).get_opt(name?).await.ok()?
}

/// The nodes, read once for all clusters that need them within a few seconds; `None` if the operator may not read them, in
/// which case a user has to declare a node lost. If a pod's node is missing from the list, the node may be newer than the
/// list, so it counts as gone only if it does not exist now either. While a member is `lost`, the nodes are always read
/// again. docs: design/operator-rules.md, "Rights".
pub(super) async fn list_nodes(
    ctx: &Context,
    pods: &BTreeMap<u32, ObservedPod>,
    lost: bool,
) -> Option<Arc<BTreeMap<String, ObservedNode>>> {
    if let Some(known) = ctx.cached_nodes().filter(|_| !lost || mutant!(NodesReadOnce)) {
        let lacks = |nodes: &BTreeMap<String, ObservedNode>| {
            pods.values().filter_map(|p| p.node.as_ref()).any(|node| !nodes.contains_key(node))
        };
        if !known.as_deref().is_some_and(lacks) {
            return known;
        }
    }
    // When a zone fails, all clusters need the list at once. They share a listing that begins after they have asked.
    let asked_at = ctx.now();
    let mut last_start = ctx.node_listing.lock().await;
    if *last_start > asked_at
        && let Some(known) = ctx.cached_nodes()
    {
        return known;
    }
    let started_at = ctx.now();
    let read = match read_all_nodes(ctx).await {
        // The operator itself runs on a node, so an empty list cannot be right.
        Ok(list) if list.is_empty() => None,
        Ok(list) => Some(Arc::new(list)),
        Err(e) => {
            if http_status(&e) != Some(403) {
                tracing::debug!(error = %e, "nodes cannot be read");
            }
            None
        }
    };
    ctx.cache_nodes(read.clone());
    *last_start = started_at;
    read
}

/// Reads page by page, and keeps one copy of each label.
async fn read_all_nodes(ctx: &Context) -> Result<BTreeMap<String, ObservedNode>, kube::Error> {
    let (mut all, mut labels) = (BTreeMap::new(), BTreeSet::new());
    let mut params = ListParams::default().limit(NODES_PER_PAGE);
    loop {
        let page = Api::<nodes::Node>::all(ctx.client.clone()).list(&params).await?;
        for node in page.items {
            let mut observed = nodes::convert_node(&node);
            for label in &mut observed.labels {
                match labels.get(&*label) {
                    Some(known) => *label = Arc::clone(known),
                    None => labels.extend([Arc::clone(label)]),
                }
            }
            all.extend(node.metadata.name.map(|name| (name, observed)));
        }
        params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
        if params.continue_token.is_none() {
            return Ok(all);
        }
    }
}

/// The nodes on which these pods are. A reconcile keeps no others.
pub(super) fn nodes_of(
    pods: &BTreeMap<u32, ObservedPod>,
    all: &BTreeMap<String, ObservedNode>,
) -> BTreeMap<String, ObservedNode> {
    let names = pods.values().filter_map(|pod| pod.node.as_ref());
    names.filter_map(|name| Some((name.clone(), all.get(name)?.clone()))).collect()
}
