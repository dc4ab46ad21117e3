//! The first stage: reads everything that the plan depends on. It writes nothing.

mod facts;
mod members;
mod nodes;
mod objects;
mod placement;
mod secrets;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{ConfigMap, Event, Node, PersistentVolume};
use k8s_openapi::jiff::Timestamp;
use kube::api::ListParams;
use kube::{Api, ResourceExt};

use members::{StatusReports, ask};
pub use objects::{Raw, read};
pub(crate) use secrets::{Stored, ca, offset, secret, text};

use crate::context::{Context, status_of};
use crate::crd::PaxosCluster;
use crate::error::code;
use crate::members::{Credentials, Target};
use crate::names::{
    ANNOTATION_REPLACE, ANNOTATION_ROTATE, ANNOTATION_TRANSFER, ClusterName, FINALIZER, MemberId,
};
use crate::observation::{NodeFacts, Observed, PodFacts, PvcFacts, SetFacts, TroubleKind, Trust, Write};
use crate::ownership::is_orphan;
use crate::status::Rejection;
use crate::tls::Pair;
use crate::validate::Desired;

/// Largest number of Events that are read of one object.
const EVENTS: u32 = 100;
/// Seconds after which an Event says nothing about the present. Controllers repeat what still fails at least every 17
/// minutes.
const EVENT_SECONDS: i64 = 1_200;

/// The result of the reads, including what only the writing stages need.
pub struct Dereferenced {
    /// The facts that the plan depends on.
    pub observed: Observed,
    /// Hash of the StatefulSet as it was last applied.
    pub set_hash: Option<String>,
    /// The operator's credentials for the members.
    pub access: Access,
    /// Problems with those credentials that a person has to solve; nothing else waits for that.
    pub rejections: Vec<Rejection>,
}

/// How the operator connects to members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Access {
    /// Over TLS, with one of these sets of credentials, newest first.
    Tls(Vec<MemberAccess>),
    /// `tls.mode: Disabled`.
    Plain,
    /// There is no CA yet, so no pod can have started.
    NotYet,
}

/// One set of credentials for the members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberAccess {
    /// What a member shows about its own trust by accepting them.
    pub trust: Trust,
    /// The operator's certificate and the CA that it trusts.
    pub credentials: Credentials,
}

impl MemberAccess {
    pub(crate) fn new(trust: Trust, ca: String, pair: Pair) -> MemberAccess {
        MemberAccess { trust, credentials: Credentials { ca, pair } }
    }
}

/// Combines the reads with the members' reports. A member that does not answer is an
/// observation, not an error.
pub async fn dereference(ctx: &Context, cluster: &PaxosCluster, desired: &Desired, raw: Raw) -> Dereferenced {
    let name = &desired.name;
    let Raw {
        set,
        is_foreign,
        set_hash,
        mut pods,
        mut pvcs,
        budget,
        budget_outdated,
        access,
        mut rejections,
        inherited: _,
    } = raw;
    let now = ctx.now();
    let StatusReports { reports, silent, without_space } = ask(ctx, desired, &pods, &access).await;
    let failed_creates = failed_creates(ctx, name, set.as_ref(), pods.len()).await;
    add_warnings(ctx, name, &mut pods).await;
    add_pvc_warning(ctx, name, &mut pods, &pvcs).await;
    let silent_somewhere = (0..set.as_ref().map_or(0, |s| s.replicas)).any(|o| !reports.contains_key(&o));
    // A member is about to be given up, and its node may have returned since the nodes were listed.
    let lost = status_of(cluster).members.iter().any(|m| m.lost_since.is_some());
    let needs_nodes = silent_somewhere || pods.values().any(|pod| pod.node_is_silent);
    let nodes = if needs_nodes { list_nodes(ctx, &pods, lost).await } else { None };
    if let Some(nodes) = &nodes {
        for (_, pvc) in pvcs.iter_mut().filter(|(ordinal, _)| !reports.contains_key(ordinal)) {
            // A volume that cannot be read is not considered stranded.
            let volume = read_volume(ctx, pvc.volume.as_deref()).await;
            pvc.stranded = volume.is_some_and(|volume| nodes::stranded(&volume, nodes));
        }
    }
    let annotation = |key: &str| cluster.annotations().get(key);
    let mut observed = Observed {
        now,
        watched_since: ctx.watched_since(&name.uid),
        fresh_id: ctx.outside.fresh_id(),
        generation: cluster.metadata.generation.unwrap_or(0),
        deleting: cluster.metadata.deletion_timestamp.is_some(),
        held: cluster.finalizers().iter().any(|finalizer| finalizer == FINALIZER),
        orphans: is_orphaning(ctx, cluster, name, set.is_some(), is_foreign).await,
        replace: annotation(ANNOTATION_REPLACE).map(|ids| parse_member_ids(ids)).unwrap_or_default(),
        transfer: annotation(ANNOTATION_TRANSFER).and_then(|asked| asked.parse().ok()),
        rotate: annotation(ANNOTATION_ROTATE).cloned(),
        status: status_of(cluster),
        set,
        pods,
        pvcs,
        reports,
        silent,
        without_space,
        budget,
        budget_outdated,
        budget_rejected: ctx.recently_rejected(&name.uid, &crate::apply::budget_key(desired)),
        rejected: BTreeMap::new(),
        awaits_rollout_slot: ctx.awaits_rollout_slot(&name.uid),
        cut_off: BTreeSet::new(),
        leaderless_seconds: 0,
        template_rejected: ctx.recently_rejected(&name.uid, &crate::apply::set_key(desired)),
        failed_creates,
        nodes: nodes.map(|n| (*n).clone()),
    };
    placement::add_obstacles(ctx, desired, &mut observed).await;
    for (write, rejection) in rejected_writes(ctx, name, &observed) {
        observed.rejected.insert(write, rejection.message.clone());
        rejections.push(rejection);
    }
    Dereferenced { observed, set_hash, access, rejections }
}

/// Why the StatefulSet controller cannot create a missing pod, newest first.
async fn failed_creates(
    ctx: &Context,
    name: &ClusterName,
    set: Option<&SetFacts>,
    pods: usize,
) -> Vec<String> {
    let short = set.filter(|set| usize::try_from(set.replicas).unwrap_or(0) > pods);
    // A failure from before all pods existed says nothing about the one that is missing now.
    let since = ctx.last_complete(&name.uid, short.is_none());
    match short {
        Some(set) => events(ctx, &name.namespace, &set.uid, Some("FailedCreate"), since).await,
        None => Vec::new(),
    }
}

/// Sets [`PodFacts::warning`]: the kubelet reports mounts and sandboxes only in Events.
async fn add_warnings(ctx: &Context, name: &ClusterName, pods: &mut BTreeMap<u32, PodFacts>) {
    for pod in pods.values_mut().filter(|p| p.node.is_some() && p.ip.is_none() && p.trouble.is_none()) {
        let warnings = events(ctx, &name.namespace, &pod.uid, None, None).await;
        pod.warning = warnings.into_iter().find(|warning| !warning.starts_with("FailedScheduling"));
    }
}

/// The recent rejections of writes to the objects that exist now.
fn rejected_writes(ctx: &Context, name: &ClusterName, observed: &Observed) -> Vec<(Write, Rejection)> {
    let pods = observed.pods.keys().flat_map(|ordinal| [Write::Label(*ordinal), Write::Stop(*ordinal)]);
    let rejected = |write: Write| {
        let (key, uid) = write.key(observed);
        Some((write, ctx.rejected(&name.uid, &key, uid)?))
    };
    let pvcs = observed.pvcs.keys().copied().map(Write::Pvc);
    pods.chain(pvcs).chain([Write::Size]).filter_map(rejected).collect()
}

/// Whether the deletion of a PaxosCluster leaves the other objects in place. Kubernetes takes its own finalizer for this
/// away as soon as they have no owner any more. If the set is gone since, the ConfigMap tells: a deletion in the
/// foreground removes it, too. What cannot be read counts as left, so that the volumes stay.
async fn is_orphaning(
    ctx: &Context,
    cluster: &PaxosCluster,
    name: &ClusterName,
    has_set: bool,
    has_foreign_set: bool,
) -> bool {
    if has_foreign_set || cluster.finalizers().iter().any(|finalizer| finalizer == "orphan") {
        return true;
    }
    if has_set || cluster.metadata.deletion_timestamp.is_none() {
        return false;
    }
    let maps: Api<ConfigMap> = Api::namespaced(ctx.client.clone(), &name.namespace);
    // Without the set and its pods, it is unknown which name the ConfigMap has.
    for map in [name.config_map(), name.legacy().config_map()] {
        match maps.get_metadata_opt(&map).await {
            Ok(map) if map.as_ref().is_none_or(|map| !is_orphan(&map.metadata, name)) => {}
            _ => return true,
        }
    }
    false
}

/// The members in a list of ids with commas; anything else in it is ignored.
fn parse_member_ids(ids: &str) -> BTreeSet<MemberId> {
    ids.split(',').filter_map(|id| id.trim().parse().ok()).collect()
}

/// How to reach the member in a pod, with the credentials that correspond to `trust` or with the only ones;
/// `None` while the pod has no address.
pub fn target(
    desired: &Desired,
    ordinal: u32,
    pod: &PodFacts,
    access: &Access,
    trust: Trust,
) -> Option<Target> {
    let credentials = match access {
        Access::Tls(candidates) => {
            let candidate = candidates.iter().find(|w| w.trust == trust).or(candidates.first())?;
            Some(candidate.credentials.clone())
        }
        Access::Plain => None,
        Access::NotYet => return None,
    };
    let name = &desired.name;
    Some(Target { pod: name.pod(ordinal), ip: pod.ip.clone()?, host: name.dialled(ordinal), credentials })
}

/// The warnings about an object, newest first and none from before `since`. Quota and admission are reported only on the
/// StatefulSet, mounts and sandboxes only on the pod. Best effort: without the right to read Events,
/// the status contains less detail.
async fn events(
    ctx: &Context,
    namespace: &str,
    uid: &str,
    reason: Option<&str>,
    since: Option<Timestamp>,
) -> Vec<String> {
    let events: Api<Event> = Api::namespaced(ctx.client.clone(), namespace);
    let mut selector = format!("involvedObject.uid={uid},type=Warning");
    if let Some(reason) = reason {
        selector.push_str(&format!(",reason={reason}"));
    }
    let Ok(list) = events.list(&ListParams::default().fields(&selector).limit(EVENTS)).await else {
        return Vec::new();
    };
    let oldest = (ctx.now().as_second() - EVENT_SECONDS).max(since.map_or(0, Timestamp::as_second));
    let warning_text = |e: Event| {
        // An old Event is obsolete: controllers repeat those that still apply.
        if e.last_timestamp.as_ref().is_some_and(|at| at.0.as_second() < oldest) {
            return None;
        }
        let message = e.message?;
        let description =
            if reason.is_some() { message } else { format!("{}: {message}", e.reason.unwrap_or_default()) };
        Some((e.last_timestamp, description))
    };
    let mut found: Vec<_> = list.items.into_iter().filter_map(warning_text).collect();
    found.sort_by(|a, b| b.0.cmp(&a.0));
    found.into_iter().map(|(_, message)| message).collect()
}

/// The scheduler does not say why a pod's PVC has no volume, but the PVC's Events do. Only the first pod in trouble is
/// reported in the status.
async fn add_pvc_warning(
    ctx: &Context,
    name: &ClusterName,
    pods: &mut BTreeMap<u32, PodFacts>,
    pvcs: &BTreeMap<u32, PvcFacts>,
) {
    let first = pods.iter_mut().find_map(|(ordinal, pod)| Some((*ordinal, pod.trouble.as_mut()?)));
    let Some((ordinal, trouble)) = first else { return };
    if trouble.kind == TroubleKind::Unschedulable
        && trouble.message.contains("PersistentVolumeClaim")
        && let Some(pvc) = pvcs.get(&ordinal)
        && let Some(warning_text) =
            events(ctx, &name.namespace, &pvc.uid, None, None).await.into_iter().next()
    {
        trouble.message = format!("{}; {}: {warning_text}", trouble.message, name.pvc(ordinal));
    }
}

/// A PersistentVolume; `None` if it cannot be read.
async fn read_volume(ctx: &Context, name: Option<&str>) -> Option<PersistentVolume> {
    Api::all(ctx.client.clone()).get_opt(name?).await.ok()?
}

/// The nodes, read once for all clusters that need them within a few seconds; `None` if the operator may not
/// read them, in which case a person has to declare a node lost. If a pod's node is missing from the list,
/// the node may be newer than the list, so it counts as gone only if it does not exist now either. While a
/// member is `lost`, the nodes are always read again. docs: operator-rules.md, "Rights".
async fn list_nodes(
    ctx: &Context,
    pods: &BTreeMap<u32, PodFacts>,
    lost: bool,
) -> Option<Arc<BTreeMap<String, NodeFacts>>> {
    if let Some(known) = ctx.nodes().filter(|_| !lost || mutant!(NodesReadOnce)) {
        let lacks = |nodes: &BTreeMap<String, NodeFacts>| {
            pods.values().filter_map(|p| p.node.as_ref()).any(|node| !nodes.contains_key(node))
        };
        if !known.as_deref().is_some_and(lacks) {
            return known;
        }
    }
    let api: Api<Node> = Api::all(ctx.client.clone());
    let read = match api.list(&ListParams::default()).await {
        // The operator itself runs on a node, so an empty list cannot be right.
        Ok(list) if list.items.is_empty() => None,
        Ok(list) => Some(Arc::new(nodes::facts(&list.items))),
        Err(e) => {
            if code(&e) != Some(403) {
                tracing::debug!(error = %e, "nodes cannot be read");
            }
            None
        }
    };
    ctx.cache_nodes(read.clone());
    read
}
