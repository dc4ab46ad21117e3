//! Finds the objects that concern a Deployment's pods, and that need an edit when a PaxosCluster runs those pods.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::core::{Selector, SelectorExt};
use serde_json::Value;

use super::Kubectl;

/// The warning for one object of a kind, if it concerns the Deployment that becomes the named PaxosCluster.
type Check = fn(object: &Value, deployment: &Value, log: &str) -> Option<String>;

const KINDS: [(&str, Check); 3] = [
    ("poddisruptionbudgets", budget),
    ("networkpolicies", network_policy),
    ("horizontalpodautoscalers", autoscaler),
];

/// A warning for each disruption budget, NetworkPolicy and autoscaler of the Deployment.
pub(super) fn warnings(kubectl: &Kubectl, deployment: &Value, log: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    for (kind, check) in KINDS {
        match kubectl.json(&["get", kind]) {
            Ok(list) => {
                let objects = list["items"].as_array().into_iter().flatten();
                warnings.extend(objects.filter_map(|object| check(object, deployment, log)));
            }
            Err(error) => warnings.push(format!("cannot check the {kind} of the Deployment: {error}")),
        }
    }
    warnings
}

fn name(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

fn selects_pods(selector: &Value, deployment: &Value) -> bool {
    let labels = deployment["spec"]["template"]["metadata"]["labels"].clone();
    let labels: BTreeMap<String, String> = serde_json::from_value(labels).unwrap_or_default();
    let selector = serde_json::from_value::<LabelSelector>(selector.clone()).ok();
    selector
        .and_then(|selector| Selector::try_from(selector).ok())
        .is_some_and(|selector| selector.matches(&labels))
}

fn budget(budget: &Value, deployment: &Value, _: &str) -> Option<String> {
    selects_pods(&budget["spec"]["selector"], deployment).then(|| {
        format!(
            "the PodDisruptionBudget {} selects these pods, and so will the log's own. Kubernetes evicts no pod with two, \
             which blocks drains: delete it with the Deployment",
            name(budget)
        )
    })
}

fn network_policy(policy: &Value, deployment: &Value, _: &str) -> Option<String> {
    selects_pods(&policy["spec"]["podSelector"], deployment).then(|| {
        format!(
            "the NetworkPolicy {} selects these pods: the members must reach each other on port 7400 and resolve names, and the \
             operator must reach port 7401. spec.networkPolicy adds those rules, and appEgress the outgoing ones",
            name(policy)
        )
    })
}

fn autoscaler(autoscaler: &Value, deployment: &Value, log: &str) -> Option<String> {
    let target = &autoscaler["spec"]["scaleTargetRef"];
    (target["kind"] == "Deployment" && target["name"] == name(deployment)).then(|| {
        format!(
            "the HorizontalPodAutoscaler {} scales the Deployment: set its scaleTargetRef to \
             {{apiVersion: synod.dev/v1alpha1, kind: PaxosCluster, name: {log}}}, with at most 15 replicas",
            name(autoscaler)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_the_objects_of_the_deployment_are_named() {
        let deployment = json!({
            "metadata": { "name": "web" }, "spec": { "template": { "metadata": { "labels": { "app": "web" } } } },
        });
        let warns = |check: Check, spec: Value| check(&json!({ "spec": spec }), &deployment, "log").is_some();
        assert!(warns(budget, json!({ "selector": { "matchLabels": { "app": "web" } } })));
        assert!(
            !warns(budget, json!({ "selector": { "matchLabels": { "app": "db" } } }))
                && !warns(budget, json!({}))
        );
        assert!(warns(network_policy, json!({ "podSelector": {} })));
        assert!(warns(autoscaler, json!({ "scaleTargetRef": { "kind": "Deployment", "name": "web" } })));
        assert!(!warns(autoscaler, json!({ "scaleTargetRef": { "kind": "Deployment", "name": "db" } })));
    }
}
