//! The first stage: reads everything that the plan depends on. It writes nothing.

mod events;
mod facts;
pub mod installation;
mod members;
mod nodes;
mod objects;
pub(crate) mod ownership;
mod placement;
mod secrets;

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::ConfigMap;
use kube::{Api, ResourceExt};

use crate::context::{Context, Raw, budget_key, set_key, status_of};
use crate::crd::PaxosCluster;
use crate::members::{Access, MemberError, MemberRequest, MemberResponse, target};
use crate::model::names::{
    ANNOTATION_REPLACE, ANNOTATION_ROTATE, ANNOTATION_TRANSFER, ClusterName, FINALIZER, MemberId,
};
use crate::model::observed::{Observed, Write};
use crate::model::rejection::Rejection;
use crate::plan::{self, GateKind};
use crate::validate::Desired;
use ownership::is_orphan;

use events::{add_pvc_warning, add_warnings, failed_creates};
use members::{StatusReports, ask};
pub use objects::read;
use placement::{list_nodes, read_volume};
pub(crate) use secrets::{Stored, ca, offset, secret, text};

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

impl Dereferenced {
    /// Sends a request to the member at an ordinal, with the credentials that it accepted in this reconcile.
    pub(crate) async fn send(
        &self,
        ctx: &Context,
        desired: &Desired,
        ordinal: u32,
        request: MemberRequest,
    ) -> Result<MemberResponse, MemberError> {
        let trust = self.observed.reports.get(&ordinal).map(|report| report.trust).unwrap_or_default();
        match self
            .observed
            .pods
            .get(&ordinal)
            .and_then(|pod| target(desired, ordinal, pod, &self.access, trust))
        {
            Some(target) => ctx.members.ask(&target, request).await,
            None => Err(MemberError::Malformed("it no longer has an address".into())),
        }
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
        budget_rejected: ctx.recently_rejected(&name.uid, &budget_key(desired)),
        rejected: BTreeMap::new(),
        awaits_rollout_slot: ctx.awaits_rollout_slot(&name.uid),
        cut_off: BTreeSet::new(),
        leaderless_seconds: 0,
        template_rejected: ctx.recently_rejected(&name.uid, &set_key(desired)),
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

/// Adds the observations that depend on how long a state has lasted.
pub(crate) fn add_durations(ctx: &Context, desired: &Desired, observed: &mut Observed) {
    let view = plan::View::new(desired, observed);
    let is_leaderless =
        view.hidden_leader.is_none() && view.no_quorum().is_some_and(|gate| gate.kind == GateKind::NoLeader);
    let cut_off = plan::cut_off(&view);
    observed.cut_off = ctx.cut_off(&desired.name.uid, cut_off);
    observed.leaderless_seconds = ctx.leaderless(&desired.name.uid, is_leaderless);
}
