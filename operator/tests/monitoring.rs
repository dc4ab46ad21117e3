//! The operator's metrics as it serves them: docs/reference/metrics.md lists them, and the alerts and the dashboard name
//! only those that exist.

#[path = "../../tests/process/monitoring/live.rs"]
mod live;

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use live::{Prometheus, document, get};
use serde_json::{Value, json};
use synod_operator::context::metrics::Metrics;
use synod_operator::plan::BlockerKind;
use synod_operator::process::http;
use tokio::sync::watch;

fn free_address() -> SocketAddr {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap()
}

/// Records the state of a log that is unavailable and stalled.
fn record_stalled_cluster(metrics: &Metrics) {
    let cluster = json!({
        "apiVersion": "synod.dev/v1alpha1", "kind": "PaxosCluster",
        "metadata": { "name": "shop", "namespace": "ns" }, "spec": { "replicas": 3 },
    });
    let condition = |kind: &str, status: &str, reason: &str| -> Value {
        json!({
            "type": kind, "status": status, "reason": reason, "message": "",
            "lastTransitionTime": "2026-12-01T00:00:00Z",
        })
    };
    let status = json!({
        "voters": 3,
        "conditions": [condition("Available", "False", "QuorumLost"), condition("Stalled", "True", "Rejected")],
    });
    metrics.cluster(&serde_json::from_value(cluster).unwrap(), &serde_json::from_value(status).unwrap());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn operator_exports_what_the_page_the_alerts_and_the_dashboard_name() {
    let (metrics, address) = (Arc::new(Metrics::new()), free_address());
    metrics.set_leader(true);
    metrics.count_reconcile();
    metrics.count_error("conflict");
    metrics.count_step("scale");
    metrics.count_blocker(BlockerKind::QuorumLost);
    record_stalled_cluster(&metrics);
    let (_stop, stopping) = watch::channel(false);
    let (_ready, is_ready) = watch::channel(true);
    tokio::spawn(http::serve(address, Arc::clone(&metrics), is_ready, stopping));
    // A quantile has a value only while something is counted.
    let reconciling = tokio::spawn(async move {
        loop {
            metrics.observe_duration(0.01);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    });
    let dir = tempfile::tempdir().unwrap();
    let prometheus = Prometheus::start(dir.path(), free_address(), address);
    prometheus.has_all(|metric| metric.starts_with("synod_operator_"));
    reconciling.abort();
    document("operator", &get(address, "/metrics").unwrap());
}
