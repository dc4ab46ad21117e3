//! Finds the objects that concern a Deployment's pods, and that need an edit when a PaxosCluster runs those pods.

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::ResourceExt;
use kube::core::{Selector, SelectorExt};
use serde::de::DeserializeOwned;

use super::Kubectl;

/// A warning for each disruption budget, NetworkPolicy and autoscaler of the Deployment that becomes the PaxosCluster `log`.
pub(super) fn warnings(kubectl: &Kubectl, deployment: &Deployment, log: &str) -> Vec<String> {
    [
        check_all(kubectl, "poddisruptionbudgets", |object| budget(object, deployment)),
        check_all(kubectl, "networkpolicies", |object| network_policy(object, deployment)),
        check_all(kubectl, "horizontalpodautoscalers", |object| autoscaler(object, deployment, log)),
    ]
    .concat()
}

fn check_all<T: DeserializeOwned>(
    kubectl: &Kubectl,
    kind: &str,
    check: impl Fn(&T) -> Option<String>,
) -> Vec<String> {
    match kubectl.list(&[kind]) {
        Ok(objects) => objects.iter().filter_map(check).collect(),
        Err(error) => vec![format!("cannot check the {kind} of the Deployment: {error}")],
    }
}

fn selects_pods(selector: LabelSelector, deployment: &Deployment) -> bool {
    let labels = deployment.spec.as_ref().and_then(|spec| spec.template.metadata.as_ref()?.labels.clone());
    Selector::try_from(selector).is_ok_and(|selector| selector.matches(&labels.unwrap_or_default()))
}

fn budget(budget: &PodDisruptionBudget, deployment: &Deployment) -> Option<String> {
    selects_pods(budget.spec.as_ref()?.selector.clone()?, deployment).then(|| {
        format!(
            "the PodDisruptionBudget {} selects these pods, and so will the log's own. Kubernetes evicts no pod with two, \
             which blocks drains: delete it with the Deployment",
            budget.name_any()
        )
    })
}

fn network_policy(policy: &NetworkPolicy, deployment: &Deployment) -> Option<String> {
    selects_pods(policy.spec.as_ref()?.pod_selector.clone().unwrap_or_default(), deployment).then(|| {
        format!(
            "the NetworkPolicy {} selects these pods: the members must reach each other on port 7400 and resolve names, and the \
             operator must reach port 7401. spec.networkPolicy adds those rules, and appEgress the outgoing ones",
            policy.name_any()
        )
    })
}

fn autoscaler(autoscaler: &HorizontalPodAutoscaler, deployment: &Deployment, log: &str) -> Option<String> {
    let target = &autoscaler.spec.scale_target_ref;
    (target.kind == "Deployment" && target.name == deployment.name_any()).then(|| {
        format!(
            "the HorizontalPodAutoscaler {} scales the Deployment: set its scaleTargetRef to \
             {{apiVersion: synod.dev/v1alpha1, kind: PaxosCluster, name: {log}}}, with at most 15 replicas",
            autoscaler.name_any()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn with_spec<T: DeserializeOwned>(spec: Value) -> T {
        serde_json::from_value(json!({ "metadata": { "name": "web" }, "spec": spec })).unwrap()
    }

    #[test]
    fn only_the_objects_of_the_deployment_are_named() {
        let web = with_spec(json!({ "template": { "metadata": { "labels": { "app": "web" } } } }));
        for (name, is_named) in [("web", true), ("db", false)] {
            let selector = json!({ "selector": { "matchLabels": { "app": name } } });
            assert_eq!(budget(&with_spec(selector), &web).is_some(), is_named);
            let target = json!({ "scaleTargetRef": { "kind": "Deployment", "name": name } });
            assert_eq!(autoscaler(&with_spec(target), &web, "log").is_some(), is_named);
        }
        assert_eq!(budget(&with_spec(json!({})), &web), None);
        assert!(network_policy(&with_spec(json!({ "podSelector": {} })), &web).is_some());
    }
}
