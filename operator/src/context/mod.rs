//! State that all reconciles share: the clients, the settings, the metrics, and caches that may be lost at any time.

mod cache;
mod lag_trend;
mod leader_return;
mod leases;
pub mod metrics;
pub mod rollout_slots;
pub mod watch_cache;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::jiff::Timestamp;
use kube::Client;
use kube::runtime::events::{Recorder, Reporter};
use parking_lot::Mutex;
use uuid::Uuid;

use crate::build::Kind;
use crate::crd::{PaxosCluster, PaxosClusterStatus};
use crate::members::{GrpcMembers, Members};
use crate::model::names::MemberId;
use crate::model::observation::ObservedNode;
use crate::model::report::Peer;
use crate::validate::Desired;
use metrics::Metrics;

use crate::model::publication::Publication;
use crate::model::rejection::Rejection;
use crate::tls::CertifiedKey;
use rollout_slots::RolloutSlots;
use watch_cache::WatchCache;

pub use cache::{CachedReads, ClusterObjects};
pub(crate) use cache::{Inherited, LeaderPoll};
pub(crate) use leader_return::{Candidate, LeaderReturn};
pub use leases::Leases;

/// Seconds for which an applied object that is not watched is assumed to be unchanged.
const UNWATCHED_TTL_SECONDS: i64 = 600;
/// Seconds for which earlier reads are reused while no watch reports a change.
const CACHED_READS_SECONDS: i64 = 1_800;
/// Seconds for which the list of nodes is reused.
const NODE_CACHE_TTL_SECONDS: i64 = 10;
/// A gap between two reconciles of more than this many seconds restarts the observation of a cluster. A cluster with an
/// unreachable member is reconciled every ten seconds.
const MAX_GAP_SECONDS: i64 = 30;
/// Seconds for which a member must follow no leader before its pod counts as cut off.
const PARTITION_SECONDS: i64 = 60;
/// Seconds for which a rejected write is not retried, since a user has to act first.
const REJECTION_BACKOFF_SECONDS: i64 = 30;

/// The operator's settings, given at its start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Image of the sidecar for specs that name none.
    pub sidecar_image: String,
    /// Names of the pull secrets for members whose template names none.
    pub pull_secrets: Vec<String>,
    /// DNS domain of the Kubernetes cluster.
    pub cluster_domain: String,
    /// Namespaces to watch; empty: all of them.
    pub namespaces: Vec<String>,
    /// Number of clusters that may be rolled at the same time because this operator builds their pods
    /// differently from the previous version.
    pub max_rollouts: usize,
    /// Namespace and name of this operator's lease, with a slash in between. It names the installation.
    pub lease: String,
}

/// Time and randomness, which tests replace.
pub trait Environment: Send + Sync {
    /// The time.
    fn now(&self) -> Timestamp;
    /// A random id.
    fn fresh_id(&self) -> Uuid;
}

/// The system's time and randomness.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemEnvironment;

impl Environment for SystemEnvironment {
    fn now(&self) -> Timestamp {
        Timestamp::now()
    }

    fn fresh_id(&self) -> Uuid {
        Uuid::new_v4()
    }
}

/// State that all reconciles share. Every external effect of a reconcile goes through `client`, `members` or `environment`.
pub struct Context {
    /// The API client.
    pub client: Client,
    /// The connections to the members.
    pub members: Arc<dyn Members>,
    /// Time and randomness.
    pub environment: Arc<dyn Environment>,
    /// Settings.
    pub settings: Settings,
    /// Metrics.
    pub metrics: Arc<Metrics>,
    /// Writes Events.
    pub recorder: Recorder,
    /// The existing objects, as the watches report them.
    pub watch_cache: WatchCache,
    /// The leases of other operators.
    pub leases: Leases,
    /// The clusters that are being rolled because of this operator's version.
    pub rollout_slots: RolloutSlots,
    /// Held while the nodes are listed. It has the time at which the last complete listing began.
    pub(crate) node_listing: tokio::sync::Mutex<Timestamp>,
    nodes: Mutex<Option<(Timestamp, Option<Nodes>)>>,
    cached_reads: Mutex<BTreeMap<(String, String), Arc<CachedReads>>>,
    polls: Mutex<BTreeMap<(String, String), LeaderPoll>>,
    memory: Mutex<BTreeMap<String, Memory>>,
}

/// In-memory state of one cluster. It saves requests and measures durations; losing it is always safe.
#[derive(Default)]
struct Memory {
    /// Applied objects.
    applied: BTreeMap<String, Applied>,
    /// Writes that the API server rejected: the hash of the content, the time, and the rejection.
    rejected: BTreeMap<String, (String, Timestamp, Rejection)>,
    /// The CA's certificate, and the operator's client certificate and key from it.
    key_pair: Option<(String, CertifiedKey)>,
    /// Time of the last write of the status.
    status_written: Option<Timestamp>,
    /// Number of consecutive failed reconciles.
    failures: u32,
    /// The description of the last step, and how many times in a row it was taken.
    last_step: (String, u32),
    /// The last blocker, and how many reconciles in a row it has blocked.
    last_blocker: (String, u32),
    /// The first and the last reconcile since the last long gap.
    reconciles: Option<(Timestamp, Timestamp)>,
    /// Whether the cluster waits for a rollout slot.
    awaits_rollout_slot: bool,
    /// Pods whose members follow no leader, by UID, and the time since which every reconcile has found them so.
    partitioned: BTreeMap<String, Timestamp>,
    /// Time since which every reconcile has found a quorum without a leader.
    leaderless_since: Option<Timestamp>,
    /// Time since which every reconcile has found a pod missing.
    pod_missing_since: Option<Timestamp>,
    /// When leadership may return to a preferred zone.
    leader_return: LeaderReturn,
    /// Whether the members that lag are gaining on the leader.
    lag_trend: lag_trend::LagTrend,
    /// The last time at which no pod was missing.
    complete_at: Option<Timestamp>,
    /// The state of the connection ConfigMaps. Losing it makes a CA rotation wait longer.
    publication: Option<Publication>,
}

/// The existing nodes.
type Nodes = Arc<BTreeMap<String, ObservedNode>>;

/// An applied object.
#[derive(Clone, Debug, PartialEq)]
struct Applied {
    /// Hash of its content.
    hash: String,
    /// The object's stamp after the write: a different one means that someone else has changed it.
    stamp: Option<String>,
    /// Time of the write.
    at: Timestamp,
}

/// Updates the time since which a state holds, and returns its duration in seconds.
fn track_seconds(since: &mut Option<Timestamp>, holds: bool, now: Timestamp) -> i64 {
    *since = holds.then(|| since.unwrap_or(now));
    since.map_or(0, |since| now.duration_since(since).as_secs())
}

impl Context {
    /// A context for one run of the controller.
    pub fn new(client: Client, settings: Settings, metrics: Arc<Metrics>) -> Context {
        Context::with_dependencies(
            client,
            settings,
            metrics,
            Arc::new(GrpcMembers::default()),
            Arc::new(SystemEnvironment),
        )
    }

    /// A context with the given members, time and randomness.
    pub fn with_dependencies(
        client: Client,
        settings: Settings,
        metrics: Arc<Metrics>,
        members: Arc<dyn Members>,
        environment: Arc<dyn Environment>,
    ) -> Context {
        let reporter =
            Reporter { controller: "synod-operator".into(), instance: std::env::var("POD_NAME").ok() };
        let recorder = Recorder::new(client.clone(), reporter);
        Context {
            rollout_slots: RolloutSlots::new(settings.max_rollouts),
            client,
            members,
            environment,
            settings,
            metrics,
            recorder,
            watch_cache: WatchCache::default(),
            leases: Leases::default(),
            node_listing: Default::default(),
            nodes: Mutex::default(),
            cached_reads: Mutex::default(),
            polls: Mutex::default(),
            memory: Mutex::default(),
        }
    }

    fn with_memory<T>(&self, uid: &str, update: impl FnOnce(&mut Memory) -> T) -> T {
        update(self.memory.lock().entry(uid.to_owned()).or_default())
    }

    /// The current time.
    pub fn now(&self) -> Timestamp {
        self.environment.now()
    }

    /// Forgets a deleted cluster.
    pub fn forget(&self, namespace: &str, name: &str, uid: &str) {
        self.memory.lock().remove(uid);
        self.rollout_slots.forget(uid);
        self.metrics.forget(namespace, name);
        self.invalidate_reads(namespace, name);
        self.take_poll(namespace, name);
    }

    /// Stores what the next poll of a cluster's leader compares with.
    pub(crate) fn set_poll(&self, namespace: &str, name: &str, poll: LeaderPoll) {
        self.polls.lock().insert((namespace.to_owned(), name.to_owned()), poll);
    }

    /// Removes and returns the state that the next poll of a cluster's leader compares with.
    pub(crate) fn take_poll(&self, namespace: &str, name: &str) -> Option<LeaderPoll> {
        self.polls.lock().remove(&(namespace.to_owned(), name.to_owned()))
    }

    /// How many changes of a cluster the watches have reported; `None` if they do not run.
    pub fn change_count(&self, namespace: &str, name: &str) -> Option<u64> {
        self.watch_cache.change_count(namespace, name)
    }

    /// What was last read, if the cluster was stable then and no watch has reported a change since.
    pub fn cached_reads(&self, namespace: &str, name: &str) -> Option<Arc<CachedReads>> {
        let key = (namespace.to_owned(), name.to_owned());
        let known = self.cached_reads.lock().get(&key).cloned()?;
        let is_recent = self.now().duration_since(known.at).as_secs() < CACHED_READS_SECONDS;
        (is_recent && self.change_count(namespace, name) == Some(known.change_count)).then_some(known)
    }

    /// Remembers what was read of a stable cluster. `change_count` is the number of reported
    /// changes before the reads.
    pub fn cache_reads(
        &self,
        namespace: &str,
        name: &str,
        change_count: Option<u64>,
        cluster: PaxosCluster,
        cluster_objects: ClusterObjects,
    ) {
        let Some(change_count) = change_count else { return };
        let cached_reads = CachedReads { cluster, cluster_objects, change_count, at: self.now() };
        self.cached_reads.lock().insert((namespace.to_owned(), name.to_owned()), Arc::new(cached_reads));
    }

    /// Forgets what was read, so that the next reconcile reads it again.
    pub fn invalidate_reads(&self, namespace: &str, name: &str) {
        self.cached_reads.lock().remove(&(namespace.to_owned(), name.to_owned()));
    }

    /// The nodes, if they were read recently.
    pub fn cached_nodes(&self) -> Option<Option<Nodes>> {
        let now = self.now();
        let known = self.nodes.lock();
        let (at, nodes) = known.as_ref()?;
        (now.duration_since(*at).as_secs() < NODE_CACHE_TTL_SECONDS || mutant!(NodesReadOnce))
            .then(|| nodes.clone())
    }

    /// Remembers the nodes.
    pub fn cache_nodes(&self, nodes: Option<Nodes>) {
        *self.nodes.lock() = Some((self.now(), nodes));
    }

    /// Records whether a cluster waits for a rollout slot.
    pub fn set_awaits_rollout_slot(&self, uid: &str, waits: bool) {
        self.with_memory(uid, |m| m.awaits_rollout_slot = waits);
    }

    /// Whether a cluster waits for a rollout slot.
    pub fn awaits_rollout_slot(&self, uid: &str) -> bool {
        self.with_memory(uid, |m| m.awaits_rollout_slot)
    }

    /// Records a reconcile of a cluster. Returns the time of the first one since the last long gap.
    pub fn record_observation(&self, uid: &str) -> Timestamp {
        let now = self.now();
        self.with_memory(uid, |m| {
            let continues =
                |(_, last): &(_, Timestamp)| now.duration_since(*last).as_secs() <= MAX_GAP_SECONDS;
            let since = m.reconciles.filter(continues).map_or(now, |(since, _)| since);
            m.reconciles = Some((since, now));
            since
        })
    }

    /// Records the pods whose members follow no leader. Returns those that have been found so for a while.
    pub fn track_partitioned_pods(&self, uid: &str, pods: BTreeSet<String>) -> BTreeSet<String> {
        let now = self.now();
        self.with_memory(uid, |m| {
            m.partitioned.retain(|pod, _| pods.contains(pod));
            let since = pods.into_iter().map(|pod| (*m.partitioned.entry(pod.clone()).or_insert(now), pod));
            since
                .filter(|(at, _)| now.duration_since(*at).as_secs() >= PARTITION_SECONDS)
                .map(|(_, pod)| pod)
                .collect()
        })
    }

    /// Records whether a quorum responds without a leader. Returns for how many seconds that has been so.
    pub fn track_leaderless_seconds(&self, uid: &str, is_leaderless: bool) -> i64 {
        let now = self.now();
        self.with_memory(uid, |m| track_seconds(&mut m.leaderless_since, is_leaderless, now))
    }

    /// Records whether the StatefulSet lacks a pod. Returns for how many seconds that has been so.
    pub(crate) fn track_missing_pod_seconds(&self, uid: &str, is_missing: bool) -> i64 {
        let now = self.now();
        self.with_memory(uid, |m| track_seconds(&mut m.pod_missing_since, is_missing, now))
    }

    /// Records the leader's view of its peers. Returns those that are falling behind.
    pub(crate) fn track_lag(&self, uid: &str, peers: &[Peer]) -> BTreeSet<MemberId> {
        let now = self.now();
        self.with_memory(uid, |m| m.lag_trend.track(peers, now))
    }

    /// Updates the timer for the return of leadership to a preferred zone.
    pub(crate) fn with_leader_return<T>(&self, uid: &str, update: impl FnOnce(&mut LeaderReturn) -> T) -> T {
        self.with_memory(uid, |m| update(&mut m.leader_return))
    }

    /// Records whether the StatefulSet has all its pods. Returns the last time at which it had.
    pub fn track_last_complete(&self, uid: &str, is_complete: bool) -> Option<Timestamp> {
        let now = self.now();
        self.with_memory(uid, |m| {
            m.complete_at = is_complete.then_some(now).or(m.complete_at);
            m.complete_at
        })
    }

    /// The state of a cluster's connection ConfigMaps.
    pub fn publication(&self, uid: &str) -> Option<Publication> {
        self.with_memory(uid, |m| m.publication.clone())
    }

    /// Records an attempt to publish a bundle. Its first completion stays, so that edits in a client's namespace cannot
    /// delay a CA rotation again and again.
    pub fn record_publication(
        &self,
        uid: &str,
        bundle: Vec<String>,
        is_complete: bool,
        problems: Vec<String>,
    ) {
        let now = self.now();
        self.with_memory(uid, |m| {
            let earlier = m.publication.take().filter(|earlier| earlier.bundle == bundle);
            let started_at = earlier.as_ref().map_or(now, |earlier| earlier.started_at);
            let completed_at =
                earlier.and_then(|earlier| earlier.completed_at).or(is_complete.then_some(now));
            m.publication = Some(Publication { bundle, started_at, completed_at, problems });
        });
    }

    /// Whether exactly this content was applied by us and is still in place. `stamp` is the object's current
    /// one; without it (the object is not watched, or not yet) the write is trusted for a while.
    pub fn is_applied(&self, uid: &str, object: &str, hash: &str, stamp: Option<&str>) -> bool {
        let now = self.now();
        self.with_memory(uid, |m| {
            m.applied.get(object).is_some_and(|a| {
                let same = match stamp {
                    Some(stamp) => a.stamp.as_deref() == Some(stamp),
                    None => now.duration_since(a.at).as_secs() < UNWATCHED_TTL_SECONDS,
                };
                a.hash == hash && same
            })
        })
    }

    /// Whether exactly this content was applied by us less than `seconds` ago.
    pub fn was_applied_within(&self, uid: &str, object: &str, hash: &str, seconds: i64) -> bool {
        let now = self.now();
        self.with_memory(uid, |m| {
            let applied = m.applied.get(object);
            applied.is_some_and(|a| a.hash == hash && now.duration_since(a.at).as_secs() < seconds)
        })
    }

    /// Remembers an applied object, and its stamp after the write.
    pub fn record_applied(&self, uid: &str, object: &str, hash: &str, stamp: Option<String>) {
        let applied = Applied { hash: hash.to_owned(), stamp, at: self.now() };
        self.with_memory(uid, |m| {
            m.rejected.remove(object);
            m.applied.insert(object.to_owned(), applied)
        });
    }

    /// The API server's rejection of exactly this content, if there was one recently.
    pub fn recent_rejection(&self, uid: &str, object: &str, hash: &str) -> Option<Rejection> {
        self.rejection_within(uid, object, hash, REJECTION_BACKOFF_SECONDS)
    }

    /// The API server's last rejection of exactly this content, even if a retry is already due.
    pub fn last_rejection(&self, uid: &str, object: &str, hash: &str) -> Option<Rejection> {
        self.rejection_within(uid, object, hash, 2 * REJECTION_BACKOFF_SECONDS)
    }

    fn rejection_within(&self, uid: &str, object: &str, hash: &str, seconds: i64) -> Option<Rejection> {
        let now = self.now();
        self.with_memory(uid, |m| {
            let (tried, at, rejection) = m.rejected.get(object)?;
            let is_recent = now.duration_since(*at).as_secs() < seconds;
            (tried == hash && is_recent).then(|| rejection.clone())
        })
    }

    /// Whether the API server has recently rejected any write of this object.
    pub fn was_recently_rejected(&self, uid: &str, object: &str) -> bool {
        let now = self.now();
        self.with_memory(uid, |m| {
            m.rejected
                .get(object)
                .is_some_and(|(_, at, _)| now.duration_since(*at).as_secs() < REJECTION_BACKOFF_SECONDS)
        })
    }

    /// Remembers a rejection.
    pub fn record_rejection(&self, uid: &str, object: &str, hash: &str, rejection: Rejection) {
        let now = self.now();
        self.with_memory(uid, |m| m.rejected.insert(object.to_owned(), (hash.to_owned(), now, rejection)));
    }

    /// Forgets a rejection after a success, or when the object is no longer wanted.
    pub fn clear_rejection(&self, uid: &str, object: &str) {
        self.with_memory(uid, |m| m.rejected.remove(object));
    }

    /// Records a step. Returns how many times in a row it was taken, including this time.
    pub fn record_repeated_step(&self, uid: &str, step: &str) -> u32 {
        self.with_memory(uid, |m| count_consecutive(&mut m.last_step, step))
    }

    /// Records a blocked reconcile. Returns how many in a row had the same blocker, including this one.
    pub fn record_blocked_reconcile(&self, uid: &str, blocker: &str) -> u32 {
        self.with_memory(uid, |m| count_consecutive(&mut m.last_blocker, blocker))
    }

    /// The operator's client certificate for this cluster, if this CA issued it.
    pub fn key_pair(&self, uid: &str, ca: &str) -> Option<CertifiedKey> {
        self.with_memory(uid, |m| m.key_pair.as_ref().filter(|(a, _)| a == ca).map(|(_, p)| p.clone()))
    }

    /// The operator's client certificate for this cluster, whichever CA issued it. It still works after the CA is lost.
    pub fn last_key_pair(&self, uid: &str) -> Option<CertifiedKey> {
        self.with_memory(uid, |m| m.key_pair.as_ref().map(|(_, p)| p.clone()))
    }

    /// Caches the operator's client certificate for this cluster.
    pub fn cache_key_pair(&self, uid: &str, ca: &str, key_pair: CertifiedKey) {
        self.with_memory(uid, |m| m.key_pair = Some((ca.to_owned(), key_pair)));
    }

    /// Time of the operator's last write of the status.
    pub fn last_status_write(&self, uid: &str) -> Option<Timestamp> {
        self.with_memory(uid, |m| m.status_written)
    }

    /// Remembers that the status was written.
    pub fn record_status_write(&self, uid: &str, at: Timestamp) {
        self.with_memory(uid, |m| m.status_written = Some(at));
    }

    /// Counts a failure, and returns the number of consecutive ones.
    pub fn record_failure(&self, uid: &str) -> u32 {
        self.with_memory(uid, |m| {
            m.failures = m.failures.saturating_add(1);
            m.failures
        })
    }

    /// Resets the number of consecutive failures.
    pub fn reset_failures(&self, uid: &str) {
        self.with_memory(uid, |m| m.failures = 0);
    }
}

fn count_consecutive(streak: &mut (String, u32), what: &str) -> u32 {
    if streak.0 == what {
        streak.1 = streak.1.saturating_add(1);
    } else {
        *streak = (what.to_owned(), 1);
    }
    streak.1
}

/// The status of a cluster; an empty one if there is none yet.
pub(crate) fn status_of(cluster: &PaxosCluster) -> PaxosClusterStatus {
    cluster.status.clone().unwrap_or_default()
}

/// Key of an object in the operator's memory.
pub(crate) fn key(kind: Kind, name: &str) -> String {
    format!("{kind:?}/{name}")
}

/// Key of the disruption budget.
pub(crate) fn budget_key(desired: &Desired) -> String {
    key(Kind::PodDisruptionBudget, &desired.name.name)
}

/// Key of the StatefulSet.
pub(crate) fn stateful_set_key(desired: &Desired) -> String {
    key(Kind::StatefulSet, &desired.name.name)
}
