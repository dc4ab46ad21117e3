//! Runs Prometheus in a pod, with the configuration and the role that docs/operate/monitor.md gives its readers.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use synod_cluster::image::ImageSpec;
use synod_cluster::run;
use synod_e2e::external::ExternalObjects;
use synod_e2e::synod::PODS;
use synod_e2e::{OrPanic, Test, root};

use crate::guides::file_on_page;

const PAGE: &str = "docs/operate/monitor.md";

fn prometheus_image(test: &Test) -> String {
    let folder = run::output(&mut Command::new(root().join("tests/tools/prometheus"))).or_panic();
    let spec = ImageSpec {
        name: "prometheus".into(),
        files: vec![(Path::new(folder.trim()).join("prometheus"), "/prometheus".into())],
        entrypoint: vec!["/prometheus".into()],
        user: "65532".into(),
        ..ImageSpec::default()
    };
    test.cluster.load_image(&spec.write(&root().join("target/images")).or_panic()).or_panic()
}

/// Starts the pod `prometheus`, with the namespace's default ServiceAccount.
fn start_prometheus(test: &Test) {
    let scrape = file_on_page(PAGE, "scrape.yaml");
    let config = format!("global: {{scrape_interval: 5s}}\n{scrape}");
    let container = json!({
        "name": "prometheus", "image": prometheus_image(test),
        "args": ["--config.file=/config/prometheus.yaml", "--storage.tsdb.path=/data"],
        "volumeMounts": [{"name": "config", "mountPath": "/config"}, {"name": "data", "mountPath": "/data"}],
        "readinessProbe": {"httpGet": {"path": "/-/ready", "port": 9090}, "periodSeconds": 1},
        "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
    });
    let pod = json!({
        "containers": [container],
        "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
        "volumes": [{"name": "config", "configMap": {"name": "prometheus"}}, {"name": "data", "emptyDir": {}}],
    });
    let metadata = json!({"name": "prometheus"});
    let items = json!([
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"prometheus.yaml": config}},
        {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": pod},
    ]);
    test.apply(&json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string());
    test.kubectl(&["wait", "pod/prometheus", "--for=condition=Ready", "--timeout=120s"]);
}

/// The labels of each series of a metric whose value is 1.
fn series_at_one(test: &Test, metric: &str) -> Option<Vec<Value>> {
    let pod = format!("/api/v1/namespaces/{}/pods/prometheus:9090", test.namespace);
    let path = format!("{pod}/proxy/api/v1/query?query={metric}");
    let response: Value = serde_json::from_str(&test.try_kubectl(&["get", "--raw", &path]).ok()?).ok()?;
    let samples = response["data"]["result"].as_array()?.iter();
    Some(samples.filter(|sample| sample["value"][1] == "1").map(|sample| sample["metric"].clone()).collect())
}

/// The pods have an application, so the sidecar is an init container, which discovery must find too.
#[test]
#[ignore = "suite: e2e, needs: the local cluster"]
fn prometheus_discovers_the_members_and_the_operator() {
    let test = Test::with_journal("prometheus");
    let role = file_on_page(PAGE, "prometheus-role.yaml").replace(
        "name: prometheus, namespace: monitoring",
        &format!("name: default, namespace: {}", test.namespace),
    );
    let _role = ExternalObjects::new(&test, role);
    start_prometheus(&test);

    let ours = test.wait("the metrics of three members", 120, || {
        let mut series = series_at_one(&test, "synod_ready")?;
        series.retain(|labels| labels["namespace"] == test.namespace.as_str());
        (series.len() >= PODS.len()).then_some(series)
    });
    assert_eq!(ours.len(), PODS.len(), "each member is scraped once: {ours:?}");
    assert!(ours.iter().all(|labels| labels["paxoscluster"] == "log"), "{ours:?}");
    let pods: BTreeSet<&str> = ours.iter().filter_map(|labels| labels["pod"].as_str()).collect();
    assert_eq!(pods, BTreeSet::from(PODS));

    test.wait("the metrics of the active operator", 120, || {
        series_at_one(&test, "synod_operator_leader")?
            .into_iter()
            .find(|labels| labels["job"] == "synod-operator")
    });
}
