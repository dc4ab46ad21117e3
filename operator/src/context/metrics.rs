//! The operator's metrics, in the text format of Prometheus.

use std::collections::BTreeMap;

use kube::ResourceExt;
use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::{encode_eof, encode_registry};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

use crate::crd::{PaxosCluster, PaxosClusterStatus};
use crate::plan::BlockerKind;

/// One label and its value.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct NameLabel {
    /// The blocker, step or error.
    pub name: String,
}

/// Labels and values.
type Labels = Vec<(&'static str, String)>;

/// The gauges of one PaxosCluster.
struct ClusterGauges {
    conditions: Vec<(Labels, bool)>,
    members: Vec<(Labels, i32)>,
}

/// The operator's metrics.
pub struct Metrics {
    registry: Mutex<Registry>,
    reconciles: Counter,
    errors: Family<NameLabel, Counter>,
    steps: Family<NameLabel, Counter>,
    blockers: Family<NameLabel, Counter>,
    seconds: Histogram,
    leading: Gauge,
    /// By namespace and name.
    clusters: Mutex<BTreeMap<(String, String), ClusterGauges>>,
}

impl Default for Metrics {
    fn default() -> Metrics {
        Metrics::new()
    }
}

impl Metrics {
    /// Registers all metrics. A blocker or step that never occurred is not shown.
    pub fn new() -> Metrics {
        let mut registry = Registry::with_prefix("synod_operator");
        let reconciles = Counter::default();
        let (errors, steps, blockers) =
            (Family::default(), Family::default(), Family::<NameLabel, Counter>::default());
        let seconds = Histogram::new(exponential_buckets(0.001, 2.0, 16));
        let leading = Gauge::default();
        registry.register("reconciles", "Reconciles that were started", reconciles.clone());
        registry.register("errors", "Reconciles that failed, by kind of error", errors.clone());
        registry.register("steps", "Steps that were taken, by kind", steps.clone());
        registry.register("gates", "Reconciles that waited, by what they waited for", blockers.clone());
        registry.register("reconcile_seconds", "Duration of a reconcile", seconds.clone());
        registry.register("leader", "1 while this process holds the lease", leading.clone());
        let (registry, clusters) = (Mutex::new(registry), Mutex::default());
        Metrics { registry, reconciles, errors, steps, blockers, seconds, leading, clusters }
    }

    /// Counts a reconcile that starts.
    pub fn count_reconcile(&self) {
        self.reconciles.inc();
    }

    /// Records the duration of a reconcile.
    pub fn observe_duration(&self, seconds: f64) {
        self.seconds.observe(seconds);
    }

    /// Counts a failed reconcile.
    pub fn count_error(&self, kind: &str) {
        self.errors.get_or_create(&NameLabel { name: kind.to_owned() }).inc();
    }

    /// Counts a step.
    pub fn count_step(&self, kind: &str) {
        self.steps.get_or_create(&NameLabel { name: kind.to_owned() }).inc();
    }

    /// Counts a reconcile whose plan was blocked.
    pub fn count_blocker(&self, kind: BlockerKind) {
        self.blockers.get_or_create(&NameLabel { name: kind.as_str().to_owned() }).inc();
    }

    /// Records whether this process holds the lease. Without it, the process knows no cluster's state.
    pub fn set_leader(&self, leading: bool) {
        self.leading.set(i64::from(leading));
        if !leading {
            self.clusters.lock().clear();
        }
    }

    /// Records the state of a PaxosCluster.
    pub fn cluster(&self, cluster: &PaxosCluster, status: &PaxosClusterStatus) {
        let key = (cluster.namespace().unwrap_or_default(), cluster.name_any());
        let of = |more: &[(&'static str, &str)]| {
            let own = [("namespace", key.0.clone()), ("paxoscluster", key.1.clone())];
            own.into_iter().chain(more.iter().map(|(name, value)| (*name, (*value).to_owned()))).collect()
        };
        // Omit unknown conditions: exported as 0, they would raise an outage alert for a log that only the operator cannot
        // reach.
        let conditions = status.conditions.iter().filter(|c| c.status != "Unknown");
        let conditions = conditions.map(|c| {
            (of(&[("condition", c.type_.as_str()), ("reason", c.reason.as_str())]), c.status == "True")
        });
        let members =
            [("wanted", cluster.spec.replicas), ("voting", status.voters), ("ready", status.ready_replicas)];
        let members = members.map(|(state, count)| (of(&[("state", state)]), count));
        let gauges = ClusterGauges { conditions: conditions.collect(), members: members.into() };
        self.clusters.lock().insert(key, gauges);
    }

    /// Forgets a deleted PaxosCluster.
    pub fn forget(&self, namespace: &str, name: &str) {
        self.clusters.lock().remove(&(namespace.to_owned(), name.to_owned()));
    }

    /// The state of all clusters, read at each scrape.
    fn cluster_registry(&self) -> Registry {
        let mut registry = Registry::with_prefix("synod_operator");
        let (conditions, members) = (Family::<Labels, Gauge>::default(), Family::<Labels, Gauge>::default());
        for gauges in self.clusters.lock().values() {
            for (labels, is_true) in &gauges.conditions {
                conditions.get_or_create(labels).set(i64::from(*is_true));
            }
            for (labels, count) in &gauges.members {
                members.get_or_create(labels).set(i64::from(*count));
            }
        }
        registry.register(
            "cluster_condition",
            "1 if a condition of a PaxosCluster is true, 0 if not",
            conditions,
        );
        registry.register(
            "cluster_members",
            "Members of a PaxosCluster: wanted, voting, and pods that are ready",
            members,
        );
        registry
    }

    /// All metrics as text.
    pub fn text(&self) -> String {
        let mut text = String::new();
        // Writing to a String fails only if a metric's own encoder does, and half a page would
        // be worse than none.
        let encoded = encode_registry(&mut text, &self.registry.lock())
            .and_then(|()| encode_registry(&mut text, &self.cluster_registry()))
            .and_then(|()| encode_eof(&mut text));
        match encoded {
            Ok(()) => text,
            Err(_) => String::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blockers_and_steps_are_counted_by_name() {
        let metrics = Metrics::new();
        metrics.count_blocker(BlockerKind::QuorumLost);
        metrics.count_blocker(BlockerKind::QuorumLost);
        metrics.count_step("scale");
        let text = metrics.text();
        assert!(text.contains("synod_operator_gates_total{name=\"quorum_lost\"} 2"), "{text}");
        assert!(text.contains("synod_operator_steps_total{name=\"scale\"} 1"), "{text}");
    }

    fn cluster() -> (PaxosCluster, PaxosClusterStatus) {
        let cluster = serde_json::from_value(serde_json::json!({
            "apiVersion": "synod.dev/v1alpha1", "kind": "PaxosCluster",
            "metadata": { "name": "shop", "namespace": "ns" }, "spec": { "replicas": 3 },
        }));
        let status = serde_json::from_value(serde_json::json!({
            "voters": 2, "conditions": [{
                "type": "Stalled", "status": "True", "reason": "Rejected", "message": "no",
                "lastTransitionTime": "2026-12-01T00:00:00Z",
            }],
        }));
        (cluster.unwrap(), status.unwrap())
    }

    #[test]
    fn cluster_gauges_end_with_the_cluster_or_the_lease() {
        let (metrics, (cluster, status)) = (Metrics::new(), cluster());
        let condition = "synod_operator_cluster_condition{namespace=\"ns\",paxoscluster=\"shop\",\
                         condition=\"Stalled\",reason=\"Rejected\"} 1";
        let members = "{namespace=\"ns\",paxoscluster=\"shop\",state=\"voting\"} 2";
        metrics.cluster(&cluster, &status);
        let text = metrics.text();
        assert!(text.contains(condition) && text.contains(members) && text.ends_with("# EOF\n"), "{text}");
        metrics.forget("ns", "shop");
        assert!(!metrics.text().contains("shop"));
        metrics.cluster(&cluster, &status);
        metrics.set_leader(false);
        assert!(!metrics.text().contains("shop"));
    }
}
