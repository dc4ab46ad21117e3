//! The first stage: reads everything that the plan depends on. It writes nothing.

mod facts;
mod members;
mod nodes;
mod secrets;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, Event, Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::api::ListParams;
use kube::{Api, ResourceExt};

use members::{Answers, ask};
pub(crate) use secrets::{Stored, authority, offset, secret, text};

use crate::context::{Context, status_of};
use crate::crd::PaxosCluster;
use crate::error::{Error, check_origin, code};
use crate::members::{Credentials, Target};
use crate::names::{
    ANNOTATION_APPLIED, ANNOTATION_REPLACE, ANNOTATION_ROTATE, ANNOTATION_TRANSFER, ClusterName, FINALIZER,
    LABEL_COUNTED, MemberId,
};
use crate::observed::{ClaimFacts, NodeFacts, Observed, PodFacts, SetFacts, TroubleKind, Trust, Write};
use crate::status::Refusal;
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
    pub refusals: Vec<Refusal>,
}

/// How the operator connects to members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Access {
    /// Over TLS, with one of these sets of credentials, newest first.
    Tls(Vec<Way>),
    /// `tls.mode: Disabled`.
    Plain,
    /// There is no authority yet, so no pod can have started.
    NotYet,
}

/// One set of credentials for the members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Way {
    /// What a member shows about its own trust by accepting them.
    pub trust: Trust,
    /// The operator's certificate and the authority that it trusts.
    pub credentials: Credentials,
}

impl Way {
    pub(crate) fn new(trust: Trust, authority: String, pair: Pair) -> Way {
        Way { trust, credentials: Credentials { authority, pair } }
    }
}

/// What the API server returned for one cluster. While the cluster is stable it is reused until a watch
/// reports a change: docs: decisions/0038.
#[derive(Clone)]
pub struct Raw {
    set: Option<SetFacts>,
    /// Whether there is a StatefulSet of that name that this PaxosCluster does not own.
    is_foreign: bool,
    set_hash: Option<String>,
    pods: BTreeMap<u32, PodFacts>,
    claims: BTreeMap<u32, ClaimFacts>,
    budget: Option<i32>,
    access: Access,
    refusals: Vec<Refusal>,
}

/// Reads the cluster's objects.
///
/// # Errors
/// If the API server does not answer, or [`Error::RestoredCopy`].
pub async fn read(ctx: &Context, desired: &Desired) -> Result<Raw, Error> {
    let name = &desired.name;
    let (client, ns) = (ctx.client.clone(), name.namespace.as_str());
    let sets: Api<StatefulSet> = Api::namespaced(client.clone(), ns);
    let pods: Api<Pod> = Api::namespaced(client.clone(), ns);
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), ns);
    let budgets: Api<PodDisruptionBudget> = Api::namespaced(client, ns);
    let selected = ListParams::default().labels(&name.selector());
    let (set, pods, claims, budget, access) = tokio::join!(
        sets.get_opt(&name.name),
        pods.list(&selected),
        claims.list(&selected),
        budgets.get_opt(&name.name),
        secrets::access(ctx, desired),
    );
    let set = set.map_err(Error::api("reading the StatefulSet"))?;
    let pods = pods.map_err(Error::api("listing the pods"))?.items;
    let claims = claims.map_err(Error::api("listing the volume claims"))?.items;
    let budget = budget.map_err(Error::api("reading the disruption budget"))?;
    let members = pods.iter().filter(|pod| name.ordinal_of_pod(&pod.name_any()).is_some());
    set.iter()
        .map(|set| &set.metadata)
        .chain(members.map(|pod| &pod.metadata))
        .try_for_each(|meta| check_origin(meta, name))?;
    let mut refusals = Vec::new();
    let access = access.or_else(|error| match error.refusal() {
        _ if matches!(error, Error::RestoredCopy { .. }) => Err(error),
        Some(refusal) => {
            refusals.push(refusal);
            Ok(Access::NotYet)
        }
        None => Err(error),
    })?;
    // Keep only what is used: the objects of many stable clusters would fill the operator's memory.
    Ok(Raw {
        set: set.as_ref().filter(|s| owned(&s.metadata, &name.uid)).map(facts::set),
        is_foreign: set.as_ref().is_some_and(|s| !owned(&s.metadata, &name.uid)),
        set_hash: set.as_ref().and_then(|s| s.annotations().get(ANNOTATION_APPLIED)).cloned(),
        pods: facts::pods(name, &pods),
        claims: facts::claims(name, &claims),
        budget: budget.filter(|b| owned(&b.metadata, &name.uid)).and_then(min_available),
        access,
        refusals,
    })
}

/// Combines the reads with the members' reports. A member that does not answer is an
/// observation, not an error.
pub async fn dereference(ctx: &Context, cluster: &PaxosCluster, desired: &Desired, raw: Raw) -> Dereferenced {
    let name = &desired.name;
    let Raw { set, is_foreign, set_hash, mut pods, mut claims, budget, access, mut refusals } = raw;
    let now = ctx.now();
    let Answers { reports, mut silent, without_space } = ask(ctx, desired, &pods, &access).await;
    let short = set.as_ref().filter(|s| usize::try_from(s.replicas).unwrap_or(0) > pods.len());
    let failed_creates = match short {
        Some(set) => events(ctx, &name.namespace, &set.uid, Some("FailedCreate")).await,
        None => Vec::new(),
    };
    for (ordinal, why) in &mut silent {
        let Some(pod) = pods.get(ordinal).filter(|p| p.node.is_some() && p.trouble.is_none()) else {
            continue;
        };
        if pod.ip.is_none()
            && let Some(told) = events(ctx, &name.namespace, &pod.uid, None).await.into_iter().next()
        {
            *why = told;
        }
    }
    add_words_of_claim(ctx, name, &mut pods, &claims).await;
    let silent_somewhere = (0..set.as_ref().map_or(0, |s| s.replicas)).any(|o| !reports.contains_key(&o));
    // A member is about to be given up, and its node may have returned since the nodes were listed.
    let lost = status_of(cluster).members.iter().any(|m| m.lost_since.is_some());
    let nodes = if silent_somewhere { nodes(ctx, &pods, lost).await } else { None };
    if let Some(nodes) = &nodes {
        for (_, claim) in claims.iter_mut().filter(|(ordinal, _)| !reports.contains_key(ordinal)) {
            claim.stranded = stranded(ctx, claim.volume.as_deref(), nodes).await;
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
        replace: annotation(ANNOTATION_REPLACE).map(|ids| listed(ids)).unwrap_or_default(),
        transfer: annotation(ANNOTATION_TRANSFER).and_then(|asked| asked.parse().ok()),
        rotate: annotation(ANNOTATION_ROTATE).cloned(),
        status: status_of(cluster),
        set,
        pods,
        claims,
        reports,
        silent,
        without_space,
        budget,
        budget_refused: ctx.refused_lately(&name.uid, &crate::apply::budget_key(desired)),
        refused: BTreeMap::new(),
        waits_turn: ctx.waits_turn(&name.uid),
        cut_off: BTreeSet::new(),
        leaderless_seconds: 0,
        template_refused: ctx.refused_lately(&name.uid, &crate::apply::set_key(desired)),
        failed_creates,
        nodes: nodes.map(|n| (*n).clone()),
    };
    for (write, refusal) in refused_writes(ctx, name, &observed) {
        observed.refused.insert(write, refusal.message.clone());
        refusals.push(refusal);
    }
    Dereferenced { observed, set_hash, access, refusals }
}

/// The recent refusals of writes to the objects that exist now.
fn refused_writes(ctx: &Context, name: &ClusterName, observed: &Observed) -> Vec<(Write, Refusal)> {
    let pods = observed.pods.keys().flat_map(|ordinal| [Write::Label(*ordinal), Write::Stop(*ordinal)]);
    let refused = |write: Write| {
        let (key, uid) = write.key(observed);
        Some((write, ctx.refused(&name.uid, &key, uid)?))
    };
    let claims = observed.claims.keys().copied().map(Write::Claim);
    pods.chain(claims).chain([Write::Size]).filter_map(refused).collect()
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
    match maps.get_metadata_opt(&name.config_map()).await {
        Ok(map) => map.is_some_and(|map| !owned(&map.metadata, &name.uid)),
        Err(_) => true,
    }
}

/// Whether an object belongs to this cluster.
pub(crate) fn owned(meta: &ObjectMeta, uid: &str) -> bool {
    meta.owner_references.iter().flatten().any(|o| o.uid == uid)
}

/// The members in a list of ids with commas; anything else in it is ignored.
fn listed(ids: &str) -> BTreeSet<MemberId> {
    ids.split(',').filter_map(|id| id.trim().parse().ok()).collect()
}

/// The minimum of available pods in a budget; `None` for a budget that still selects by
/// an older operator's label.
fn min_available(budget: PodDisruptionBudget) -> Option<i32> {
    let spec = budget.spec?;
    let exceptions = spec.selector.and_then(|s| s.match_expressions).unwrap_or_default();
    match spec.min_available {
        Some(IntOrString::Int(n)) if exceptions.iter().any(|e| e.key == LABEL_COUNTED) => Some(n),
        _ => None,
    }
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
        Access::Tls(ways) => {
            let way = ways.iter().find(|w| w.trust == trust).or(ways.first())?;
            Some(way.credentials.clone())
        }
        Access::Plain => None,
        Access::NotYet => return None,
    };
    let name = &desired.name;
    Some(Target { pod: name.pod(ordinal), ip: pod.ip.clone()?, host: name.dialled(ordinal), credentials })
}

/// The warnings about an object, newest first. Quota and admission are reported only on the
/// StatefulSet, mounts and sandboxes only on the pod. Best effort: without the right to read Events,
/// the status contains less detail.
async fn events(ctx: &Context, namespace: &str, uid: &str, reason: Option<&str>) -> Vec<String> {
    let events: Api<Event> = Api::namespaced(ctx.client.clone(), namespace);
    let mut selector = format!("involvedObject.uid={uid},type=Warning");
    if let Some(reason) = reason {
        selector.push_str(&format!(",reason={reason}"));
    }
    let Ok(list) = events.list(&ListParams::default().fields(&selector).limit(EVENTS)).await else {
        return Vec::new();
    };
    let now = ctx.now();
    let told = |e: Event| {
        // What was a problem then is none now: controllers repeat the others.
        if e.last_timestamp.as_ref().is_some_and(|at| now.duration_since(at.0).as_secs() > EVENT_SECONDS) {
            return None;
        }
        let message = e.message?;
        let words =
            if reason.is_some() { message } else { format!("{}: {message}", e.reason.unwrap_or_default()) };
        Some((e.last_timestamp, words))
    };
    let mut found: Vec<_> = list.items.into_iter().filter_map(told).collect();
    found.sort_by(|a, b| b.0.cmp(&a.0));
    found.into_iter().map(|(_, message)| message).collect()
}

/// The scheduler does not say why a pod's claim has no volume, but the claim's Events do. Only the first pod in trouble is
/// reported in the status.
async fn add_words_of_claim(
    ctx: &Context,
    name: &ClusterName,
    pods: &mut BTreeMap<u32, PodFacts>,
    claims: &BTreeMap<u32, ClaimFacts>,
) {
    let first = pods.iter_mut().find_map(|(ordinal, pod)| Some((*ordinal, pod.trouble.as_mut()?)));
    let Some((ordinal, trouble)) = first else { return };
    if trouble.kind == TroubleKind::Unschedulable
        && trouble.message.contains("PersistentVolumeClaim")
        && let Some(claim) = claims.get(&ordinal)
        && let Some(told) = events(ctx, &name.namespace, &claim.uid, None).await.into_iter().next()
    {
        trouble.message = format!("{}; {}: {told}", trouble.message, name.claim(ordinal));
    }
}

/// Whether a volume is bound to a node that does not exist. A volume that cannot be read
/// is not considered stranded.
async fn stranded(ctx: &Context, volume: Option<&str>, there: &BTreeMap<String, NodeFacts>) -> bool {
    let Some(volume) = volume else { return false };
    let volumes: Api<PersistentVolume> = Api::all(ctx.client.clone());
    match volumes.get_opt(volume).await {
        Ok(Some(volume)) => nodes::stranded(&volume, there),
        Ok(None) | Err(_) => false,
    }
}

/// The nodes, read once for all clusters that need them within a few seconds; `None` if the operator may not
/// read them, in which case a person has to declare a node lost. If a pod's node is missing from the list,
/// the node may be newer than the list, so it counts as gone only if it does not exist now either. While a
/// member is `lost`, the nodes are always read again. docs: operator-rules.md, "Rights".
async fn nodes(
    ctx: &Context,
    pods: &BTreeMap<u32, PodFacts>,
    lost: bool,
) -> Option<Arc<BTreeMap<String, NodeFacts>>> {
    if let Some(known) = ctx.nodes().filter(|_| !lost || planted!(NodesReadOnce)) {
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
    ctx.keep_nodes(read.clone());
    read
}
