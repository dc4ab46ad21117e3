//! Finds out whether a pod can be scheduled on a node that can use its volume. docs: operator-rules.md, rule 9.

use k8s_openapi::api::core::v1::{Node, Toleration};
use kube::Api;

use super::{list_nodes, nodes, read_volume};
use crate::context::Context;
use crate::error::code;
use crate::observation::{Observed, Obstacle, ObstacleKind, PodFacts, TroubleKind};
use crate::plan::View;
use crate::validate::Desired;

/// Sets [`PodFacts::obstacle`] of the pods that are unschedulable or due for a restart.
pub(super) async fn add_obstacles(ctx: &Context, desired: &Desired, observed: &mut Observed) {
    let view = View::new(desired, observed);
    let mut found = Vec::new();
    for (ordinal, pod) in observed.pods.iter().filter(|(_, pod)| !pod.deleting) {
        let is_unschedulable = pod.trouble.as_ref().is_some_and(|t| t.kind == TroubleKind::Unschedulable);
        if is_unschedulable || (pod.node.is_some() && view.needs_restart(*ordinal)) {
            let volume = observed.pvcs.get(ordinal).and_then(|pvc| pvc.volume.as_deref());
            found.push((*ordinal, obstacle(ctx, desired, observed, pod, volume).await));
        }
    }
    for (ordinal, obstacle) in found {
        observed.pods.entry(ordinal).and_modify(|pod| pod.obstacle = obstacle);
    }
}

async fn obstacle(
    ctx: &Context,
    desired: &Desired,
    observed: &Observed,
    pod: &PodFacts,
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
    let others = all
        .iter()
        .filter(|(name, node)| pod.node.as_ref() != Some(*name) && nodes::can_use(&volume, name, node));
    let obstacles: Option<Vec<Obstacle>> =
        others.map(|(name, node)| nodes::obstacle(name, node, &tolerations)).collect();
    own.into_iter().chain(obstacles?).next()
}

/// Reads a node itself, since the cached list may be older than a cordon.
async fn node_obstacle(ctx: &Context, name: &str, tolerations: &[Toleration]) -> Option<Obstacle> {
    match Api::<Node>::all(ctx.client.clone()).get_opt(name).await {
        Ok(node) => nodes::obstacle(name, &nodes::node_facts(&node?), tolerations),
        // An installation without the right to read nodes must still be able to restart pods.
        Err(error) if code(&error) == Some(403) => None,
        Err(_) => Some(Obstacle { node: name.to_owned(), kind: ObstacleKind::Unreadable }),
    }
}

/// The tolerations of the next pod: those of the spec, and those that admission has added to this one.
fn tolerations(desired: &Desired, pod: &PodFacts) -> Vec<Toleration> {
    let listed = desired.spec.template.as_ref().and_then(|template| template.get("spec")?.get("tolerations"));
    let mut all: Vec<Toleration> =
        listed.and_then(|list| serde_json::from_value(list.clone()).ok()).unwrap_or_default();
    all.extend(pod.tolerations.iter().cloned());
    all
}
