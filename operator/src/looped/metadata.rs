//! Labels and annotations from the spec.

use serde_json::{Value, json};

use super::cluster::{BUDGET, CA, CONFIG_MAP, Cluster, PAIRS, PEERS, PODS, PVCS, SET};

#[tokio::test]
async fn common_metadata_is_set_on_every_object_and_removed_again() {
    let spec = json!({ "tls": { "mode": "Managed" }, "service": { "ports": [{ "port": 80 }] }, "networkPolicy": {} });
    let cluster = Cluster::formed(spec).await;
    let (pvc, pod) = (format!("{PVCS}/data-demo-1"), format!("{PODS}/demo-1"));
    let (service, policy) = (
        "/api/v1/namespaces/ns/services/demo",
        "/apis/networking.k8s.io/v1/namespaces/ns/networkpolicies/demo",
    );
    cluster.with(|s| s.server.edit(&pvc, &json!({ "metadata": { "labels": { "foreign": "yes" } } })));
    for value in [json!("a"), json!("b"), Value::Null] {
        cluster.edit(
            json!({ "commonMetadata": { "labels": { "team": value }, "annotations": { "note": value } } }),
        );
        cluster.settle().await;
        assert_eq!(cluster.condition("Ready").0, "True", "{}", cluster.status());
        for path in [CA, PAIRS, CONFIG_MAP, PEERS, BUDGET, SET, service, policy, &pvc, &pod] {
            let metadata = &cluster.object(path)["metadata"];
            assert!(metadata.is_object() && metadata["labels"]["team"] == value, "{path}: {metadata}");
            // The fake StatefulSet controller copies no annotations.
            assert!(path == pod || metadata["annotations"]["note"] == value, "{path}: {metadata}");
        }
    }
    assert_eq!(cluster.object(&pvc)["metadata"]["labels"]["foreign"], "yes");
}

#[tokio::test]
async fn pvc_metadata_changes_without_a_restart_or_a_new_pvc_template() {
    let backup = |value: &str| json!({ "storage": { "metadata": { "labels": { "backup": value } } } });
    let cluster = Cluster::formed(backup("daily")).await;
    let template = || cluster.object(SET)["spec"]["volumeClaimTemplates"].clone();
    let before = (cluster.pods(), template());
    assert_eq!(template()[0]["metadata"]["labels"]["backup"], "daily", "admission sees it at the creation");
    cluster.edit(backup("hourly"));
    cluster.settle().await;
    assert_eq!(cluster.object(&format!("{PVCS}/data-demo-0"))["metadata"]["labels"]["backup"], "hourly");
    assert_eq!((cluster.pods(), template()), before);
}
