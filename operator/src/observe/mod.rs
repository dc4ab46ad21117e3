//! The observe stage: reads everything that the plan depends on, from the API server and the members. It writes nothing.

pub(crate) mod autoscalers;
mod backup;
mod budgets;
mod convert;
mod events;
pub mod installation;
mod machines;
mod members;
mod nodes;
mod objects;
pub(crate) mod ownership;
mod placement;
mod secrets;
mod sites;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::{Api, ResourceExt};

use crate::context::{Candidate, ClusterObjects, Context, budget_key, stateful_set_key, status_of};
use crate::crd::PaxosCluster;
use crate::members::{Access, MemberError, MemberRequest, MemberResponse, remote_target, target};
use crate::model::names::{
    ANNOTATION_CONFIRM_RESTORE, ANNOTATION_ERASURES, ANNOTATION_FORCE_TAKEOVER, ANNOTATION_IGNORE_ARCHIVE,
    ANNOTATION_REPLACE, ANNOTATION_ROTATE, ANNOTATION_TRANSFER, ClusterName, FINALIZER, MemberId,
};
use crate::model::observation::{Observed, ObservedNode, ObservedPod, ObservedPvc, ObservedSet, Write};
use crate::model::rejection::Rejection;
use crate::model::report::Report;
use crate::model::sites::PodRef;
use crate::plan::{self, BlockerKind};
use crate::validate::Desired;
use ownership::is_orphan;

use events::{add_warnings, pod_creation_failures};
use members::{StatusReports, query_all};
pub use objects::read;
use placement::{list_nodes, read_volume};
pub(crate) use secrets::{StoredCa, ca, read_secret, secret_field, to_offset_date_time};

/// The result of the observe stage, including what only the apply stage needs.
pub struct Observation {
    /// The planner's input.
    pub observed: Observed,
    /// Hash of the StatefulSet as it was last applied.
    pub set_hash: Option<String>,
    /// The operator's credentials for the members.
    pub access: Access,
    /// Problems with those credentials that a user has to solve; nothing else waits for that.
    pub rejections: Vec<Rejection>,
}

impl Observation {
    /// Sends a request to the member in a pod, with the credentials that it accepted in this reconcile.
    pub(crate) async fn send(
        &self,
        ctx: &Context,
        desired: &Desired,
        pod: impl Into<PodRef>,
        request: MemberRequest,
    ) -> Result<MemberResponse, MemberError> {
        let pod = pod.into();
        let reported = self.observed.all_reports().find(|(other, _)| *other == pod);
        let trust = reported.map(|(_, report)| report.trust).unwrap_or_default();
        let found = match pod {
            PodRef::Own(ordinal) => self
                .observed
                .pods
                .get(&ordinal)
                .and_then(|pod| target(desired, ordinal, pod, &self.access, trust)),
            PodRef::Remote(pod) => remote_target(desired, pod, &self.access, trust),
        };
        match found {
            Some(target) => ctx.members.send(&target, request).await,
            None => Err(MemberError::Malformed("it no longer has an address".into())),
        }
    }
}

/// Combines a cluster's objects with the members' reports. An unreachable member is an observation, not an error.
pub async fn observe(
    ctx: &Context,
    cluster: &PaxosCluster,
    desired: &Desired,
    cluster_objects: ClusterObjects,
) -> Observation {
    let mut observation = observe_own_site(ctx, cluster, desired, cluster_objects).await;
    observation.add_sites(ctx, cluster, desired).await;
    observation
}

async fn observe_own_site(
    ctx: &Context,
    cluster: &PaxosCluster,
    desired: &Desired,
    cluster_objects: ClusterObjects,
) -> Observation {
    let (name, now) = (&desired.name, ctx.now());
    let ClusterObjects {
        set,
        is_foreign,
        set_hash,
        mut pods,
        mut pvcs,
        unbound_pvcs,
        budget,
        budget_pods,
        budget_outdated,
        access,
        mut rejections,
        inherited: _,
    } = cluster_objects;
    let StatusReports { reports, unreachable, disk_full } = query_all(ctx, desired, &pods, &access).await;
    let failed_creates = pod_creation_failures(ctx, name, set.as_ref(), pods.len()).await;
    add_warnings(ctx, name, &mut pods, &pvcs).await;
    let nodes = list_nodes_if_needed(ctx, cluster, set.as_ref(), &pods, &reports).await;
    mark_stranded(ctx, &mut pvcs, &reports, nodes.as_deref()).await;
    let annotation = |key: &str| cluster.annotations().get(key);
    let mut observed = Observed {
        now,
        observed_since: ctx.record_observation(&name.uid),
        fresh_id: ctx.environment.fresh_id(),
        generation: cluster.metadata.generation.unwrap_or(0),
        deleting: cluster.metadata.deletion_timestamp.is_some(),
        has_finalizer: cluster.finalizers().iter().any(|finalizer| finalizer == FINALIZER),
        orphans: is_orphaning(ctx, cluster, name, set.is_some(), is_foreign).await,
        replace: annotation(ANNOTATION_REPLACE).map(|ids| parse_member_ids(ids)).unwrap_or_default(),
        transfer: annotation(ANNOTATION_TRANSFER).and_then(|request| request.parse().ok()),
        rotate: annotation(ANNOTATION_ROTATE).cloned(),
        ignores_archive: annotation(ANNOTATION_IGNORE_ARCHIVE) == Some(&name.uid),
        confirm_restore: annotation(ANNOTATION_CONFIRM_RESTORE).cloned(),
        erasure_override: annotation(ANNOTATION_ERASURES).cloned(),
        force_takeover: annotation(ANNOTATION_FORCE_TAKEOVER).cloned(),
        status: status_of(cluster),
        nodes: nodes.map(|all| placement::nodes_of(&pods, &all)),
        set,
        pods,
        pvcs,
        unbound_pvcs,
        volumes: BTreeMap::new(),
        reports,
        sites: Default::default(),
        backups: BTreeMap::new(),
        archives: Default::default(),
        machines: None,
        unreachable,
        disk_full,
        budget,
        budget_pods,
        budget_outdated,
        budget_rejected: ctx.was_recently_rejected(&name.uid, &budget_key(desired)),
        rejected: BTreeMap::new(),
        awaits_rollout_slot: ctx.awaits_rollout_slot(&name.uid),
        publication: ctx.publication(&name.uid),
        partitioned: BTreeSet::new(),
        leaderless_seconds: 0,
        missing_pod_seconds: 0,
        is_leader_return_due: false,
        falling_behind: BTreeSet::new(),
        template_rejected: ctx.was_recently_rejected(&name.uid, &stateful_set_key(desired)),
        failed_creates,
    };
    placement::add_obstacles(ctx, desired, &mut observed).await;
    add_rejected_writes(ctx, name, &mut observed, &mut rejections);
    Observation { observed, set_hash, access, rejections }
}

/// Lists the nodes if a member has not reported, or the node of a pod is unreachable.
async fn list_nodes_if_needed(
    ctx: &Context,
    cluster: &PaxosCluster,
    set: Option<&ObservedSet>,
    pods: &BTreeMap<u32, ObservedPod>,
    reports: &BTreeMap<u32, Report>,
) -> Option<Arc<BTreeMap<String, ObservedNode>>> {
    let replicas = set.map_or(0, |set| set.replicas);
    let lacks_report = (0..replicas).any(|ordinal| !reports.contains_key(&ordinal));
    let is_needed = lacks_report || pods.values().any(|pod| pod.node_unreachable);
    if is_needed { list_nodes(ctx, pods, has_lost_member(cluster)).await } else { None }
}

/// Marks the stranded PVCs among those whose members have not reported.
async fn mark_stranded(
    ctx: &Context,
    pvcs: &mut BTreeMap<u32, ObservedPvc>,
    reports: &BTreeMap<u32, Report>,
    nodes: Option<&BTreeMap<String, ObservedNode>>,
) {
    let Some(nodes) = nodes else { return };
    for (ordinal, pvc) in pvcs {
        if reports.contains_key(ordinal) {
            continue;
        }
        // A volume that cannot be read is not considered stranded.
        let volume = read_volume(ctx, pvc.volume.as_deref()).await;
        pvc.stranded = volume.is_some_and(|volume| nodes::is_stranded(&volume, nodes));
    }
}

/// Whether a member is about to be given up. Its node may have returned since the nodes were listed.
fn has_lost_member(cluster: &PaxosCluster) -> bool {
    status_of(cluster).members.iter().any(|member| member.lost_since.is_some())
}

fn add_rejected_writes(
    ctx: &Context,
    name: &ClusterName,
    observed: &mut Observed,
    rejections: &mut Vec<Rejection>,
) {
    for (write, rejection) in rejected_writes(ctx, name, observed) {
        observed.rejected.insert(write, rejection.message.clone());
        rejections.push(rejection);
    }
}

/// The recent rejections of writes to the objects that exist now.
fn rejected_writes(ctx: &Context, name: &ClusterName, observed: &Observed) -> Vec<(Write, Rejection)> {
    let pods = observed.pods.keys().flat_map(|ordinal| [Write::Label(*ordinal), Write::Stop(*ordinal)]);
    let rejected = |write: Write| {
        let (key, uid) = write.key(observed);
        Some((write, ctx.recent_rejection(&name.uid, &key, uid)?))
    };
    let pvcs = observed.pvcs.keys().copied().map(Write::Pvc);
    pods.chain(pvcs).chain([Write::Size, Write::Fallback, Write::Recreate]).filter_map(rejected).collect()
}

/// Whether the deletion of a PaxosCluster orphans its objects. Kubernetes removes its `orphan` finalizer as soon as they
/// have no owner. If the StatefulSet is gone too, the ConfigMap decides, since a foreground deletion would remove it. A
/// failed read counts as orphaning, so that the volumes are retained.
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
    let map = maps.get_metadata_opt(&name.config_map()).await;
    !map.is_ok_and(|map| map.is_none_or(|map| !is_orphan(&map.metadata, name)))
}

/// Parses a comma-separated list of member ids, and ignores invalid ones.
fn parse_member_ids(ids: &str) -> BTreeSet<MemberId> {
    ids.split(',').filter_map(|id| id.trim().parse().ok()).collect()
}

/// Adds the observations that depend on how long a state has lasted.
pub(crate) fn add_durations(ctx: &Context, desired: &Desired, observed: &mut Observed) {
    let view = plan::View::new(desired, observed);
    let is_leaderless = view.unreachable_leader.is_none()
        && view.quorum_blocker().is_some_and(|blocker| blocker.kind == BlockerKind::NoLeader);
    let partitioned = plan::partitioned_pods(&view);
    let lacks_pod = view.missing_pods() > 0;
    let candidate = view.preferred_leader().zip(view.leader).map(|((_, report), (_, leader))| Candidate {
        member: report.member,
        incarnation: report.incarnation,
        ballot: leader.ballot,
        observed_since: observed.observed_since,
    });
    let peers = view.leader.map_or(&[][..], |(_, leader)| &leader.peers);
    observed.falling_behind = ctx.track_lag(&desired.name.uid, peers);
    observed.is_leader_return_due =
        ctx.with_leader_return(&desired.name.uid, |timer| timer.track(candidate, observed.now));
    observed.partitioned = ctx.track_partitioned_pods(&desired.name.uid, partitioned);
    observed.missing_pod_seconds = ctx.track_missing_pod_seconds(&desired.name.uid, lacks_pod);
    observed.leaderless_seconds = ctx.track_leaderless_seconds(&desired.name.uid, is_leaderless);
}
