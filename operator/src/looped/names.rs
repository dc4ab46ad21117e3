//! The names of the ConfigMap and the Secrets. docs: decisions/0121.

use serde_json::{Value, json};

use super::cluster::{CA, CONFIG_MAP, Cluster, PAIRS, SET};

fn legacy(text: &str) -> String {
    text.replace("demo-synod-", "demo-")
}

fn mounts_demo_tls() -> Value {
    let volumes = json!([{ "name": "own", "secret": { "secretName": "demo-tls" } }]);
    json!({ "spec": { "containers": [{ "name": "app", "image": "app:1" }], "volumes": volumes } })
}

#[tokio::test]
async fn an_application_keeps_its_own_config_and_tls_objects() {
    let cluster = Cluster::new(json!({ "replicas": 3, "template": mounts_demo_tls() }));
    let paths = [CONFIG_MAP, PAIRS, CA].map(legacy);
    paths.iter().for_each(|path| cluster.with(|s| s.server.make(path, json!({ "metadata": {} }))));
    let before = paths.clone().map(|path| cluster.object(&path));
    cluster.settle().await;
    assert_eq!(cluster.condition("Ready").0, "True", "{}", cluster.status());
    assert_eq!(paths.map(|path| cluster.object(&path)), before);
}

#[tokio::test]
async fn a_cluster_of_an_earlier_version_keeps_its_names() {
    let mut cluster = Cluster::formed(json!({ "tls": { "mode": "Managed" } })).await;
    for path in [CONFIG_MAP, PAIRS, CA, SET] {
        let renamed = serde_json::from_str(&legacy(&cluster.object(path).to_string())).unwrap();
        cluster.with(|s| s.server.remove(path));
        cluster.with(|s| s.server.store(&legacy(path), renamed));
    }
    cluster.with(|s| s.settle_pods());
    let state = |cluster: &Cluster| (cluster.pods(), cluster.object(&legacy(CA))["data"].clone());
    let before = state(&cluster);
    cluster.restart_operator();
    cluster.settle().await;
    assert_eq!(state(&cluster), before);
    for replicas in [0, 4] {
        cluster.edit(json!({ "replicas": replicas }));
        cluster.settle().await;
        assert_eq!(cluster.condition("Ready").0, "True", "{}", cluster.status());
    }
    assert!([CONFIG_MAP, PAIRS, CA].iter().all(|path| cluster.object(path).is_null()));
    // Under its old name, the Secret with the members' keys is still out of the application's reach.
    cluster.edit(json!({ "template": mounts_demo_tls() }));
    cluster.settle().await;
    assert_eq!(cluster.condition("Stalled"), ("True".into(), "InvalidTemplate".into()));
}
