//! Determines on which nodes a volume can be used: evaluates its nodeAffinity against the labels
//! of the existing nodes.
//!
//! According to Kubernetes, a node's host name label may differ from its name, so names are never compared
//! with labels. docs: design/operator-rules.md, rule 8.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    NodeCondition, NodeSelectorRequirement, NodeSelectorTerm, NodeSpec, PersistentVolume, Taint, Toleration,
};

use crate::model::observation::{Label, ObservedNode, Obstacle, ObstacleKind};

/// The taint with which a user declares a node to be shut down permanently.
const OUT_OF_SERVICE_TAINT: &str = "node.kubernetes.io/out-of-service";

/// The taint of a cordoned node.
const CORDON_TAINT: &str = "node.kubernetes.io/unschedulable";

/// A Node without most of its status, of which the list of images alone has several kilobytes.
#[derive(Clone, Debug, Default, kube::Resource, serde::Deserialize)]
#[resource(inherit = k8s_openapi::api::core::v1::Node)]
#[serde(default)]
pub(super) struct Node {
    pub(super) metadata: kube::api::ObjectMeta,
    spec: NodeSpec,
    status: Option<NodeConditions>,
}

/// The part of a Node's status that is parsed.
#[derive(Clone, Debug, serde::Deserialize)]
struct NodeConditions {
    conditions: Option<Vec<NodeCondition>>,
}

/// What the planner needs to know about one node.
pub(super) fn convert_node(node: &Node) -> ObservedNode {
    let spec = node.spec.clone();
    let mut taints = spec.taints.unwrap_or_default();
    let out_of_service = taints.iter().any(|t| t.key == OUT_OF_SERVICE_TAINT);
    // The taint follows a cordon with a delay, so the field decides.
    taints.retain(|taint| taint.effect != "PreferNoSchedule" && taint.key != CORDON_TAINT);
    if spec.unschedulable == Some(true) {
        taints.insert(0, Taint { key: CORDON_TAINT.into(), effect: "NoSchedule".into(), ..Taint::default() });
    }
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    ObservedNode {
        labels: node.metadata.labels.clone().into_iter().flatten().map(Label::new).collect(),
        out_of_service,
        not_ready: conditions.any(|c| c.type_ == "Ready" && c.status != "True"),
        taints,
    }
}

/// Why a node accepts no new pod with these tolerations; `None` if it does.
pub(super) fn obstacle(name: &str, node: &ObservedNode, tolerations: &[Toleration]) -> Option<Obstacle> {
    let taint = node.taints.iter().find(|taint| !tolerations.iter().any(|t| tolerates(t, taint)));
    let kind = match taint {
        _ if node.not_ready => ObstacleKind::NotReady,
        Some(taint) if taint.key == CORDON_TAINT => ObstacleKind::Cordoned,
        Some(taint) => ObstacleKind::Tainted(taint.key.clone()),
        None => return None,
    };
    Some(Obstacle { node: name.to_owned(), kind })
}

/// Source: the Kubernetes API, Toleration. An unknown operator counts as a match, so that it blocks no restart.
fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let matches =
        |own: &Option<String>, other: &str| own.as_deref().is_none_or(|own| own.is_empty() || own == other);
    let compares_values = matches!(toleration.operator.as_deref(), None | Some("" | "Equal"));
    let is_equal =
        toleration.value.as_deref().unwrap_or_default() == taint.value.as_deref().unwrap_or_default();
    matches(&toleration.key, &taint.key)
        && matches(&toleration.effect, &taint.effect)
        && (is_equal || !compares_values)
}

/// Whether a node can use a volume.
pub(super) fn can_use_volume(volume: &PersistentVolume, name: &str, node: &ObservedNode) -> bool {
    let required = volume.spec.as_ref().and_then(|s| s.node_affinity.as_ref()?.required.as_ref());
    required
        .is_none_or(|required| required.node_selector_terms.iter().any(|term| matches_term(term, name, node)))
}

/// Whether a volume is bound to a node, and no such node exists. A volume that is bound to a zone, or to
/// nothing, is never stranded, because a new node may fit.
pub(super) fn is_stranded(volume: &PersistentVolume, nodes: &BTreeMap<String, ObservedNode>) -> bool {
    let affinity = volume.spec.as_ref().and_then(|s| s.node_affinity.as_ref());
    let Some(required) = affinity.and_then(|a| a.required.as_ref()) else {
        return mutant!(NetworkVolumeStranded);
    };
    let terms = &required.node_selector_terms;
    !terms.is_empty()
        && terms.iter().all(selects_single_node)
        && !nodes.iter().any(|(name, node)| can_use_volume(volume, name, node))
}

/// Whether a term selects a single node: by its host name, its name, or a CSI driver's own topology key.
fn selects_single_node(term: &NodeSelectorTerm) -> bool {
    let by_label = |e: &NodeSelectorRequirement| {
        let last = e.key.rsplit('/').next().unwrap_or_default();
        matches!(last, "hostname" | "node" | "node-name" | "nodename" | "node-id")
    };
    let by_field = |e: &NodeSelectorRequirement| e.key == "metadata.name";
    term.match_expressions.iter().flatten().any(|e| e.operator == "In" && by_label(e))
        || term.match_fields.iter().flatten().any(|e| e.operator == "In" && by_field(e))
}

/// Whether a node meets every requirement of a term. Source: the Kubernetes API, NodeSelectorTerm.
fn matches_term(term: &NodeSelectorTerm, name: &str, node: &ObservedNode) -> bool {
    let labels = term.match_expressions.iter().flatten();
    let fields = term.match_fields.iter().flatten();
    let empty = labels.clone().next().is_none() && fields.clone().next().is_none();
    !empty
        && labels.clone().all(|e| meets_requirement(e, label_value(node, name, &e.key)))
        && fields.clone().all(|e| e.key == "metadata.name" && meets_requirement(e, Some(name)))
}

/// The value of a node's label.
fn label_value<'a>(node: &'a ObservedNode, name: &'a str, key: &str) -> Option<&'a str> {
    if mutant!(NodeNameComparedWithLabel) {
        Some(name)
    } else {
        node.labels.iter().find(|label| label.0 == key).map(|label| label.1.as_str())
    }
}

/// Whether a value meets one requirement. An unknown operator counts as met, so that no volume is given up because of it.
fn meets_requirement(requirement: &NodeSelectorRequirement, value: Option<&str>) -> bool {
    let values = requirement.values.as_deref().unwrap_or_default();
    let listed = value.is_some_and(|v| values.iter().any(|w| w == v));
    let number = |text: Option<&str>| text.and_then(|t| t.parse::<i64>().ok());
    let bound = number(values.first().map(String::as_str));
    match requirement.operator.as_str() {
        "In" => listed,
        "NotIn" => !listed,
        "Exists" => value.is_some(),
        "DoesNotExist" => value.is_none(),
        "Gt" => number(value).zip(bound).is_some_and(|(v, b)| v > b),
        "Lt" => number(value).zip(bound).is_some_and(|(v, b)| v < b),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn volume(terms: Value) -> PersistentVolume {
        let affinity = json!({ "required": { "nodeSelectorTerms": terms } });
        serde_json::from_value(json!({ "spec": { "nodeAffinity": affinity } })).unwrap()
    }

    fn volume_with_affinity(key: &str, operator: &str, values: Value) -> PersistentVolume {
        volume(json!([{ "matchExpressions": [{ "key": key, "operator": operator, "values": values }] }]))
    }

    fn nodes(nodes: &[(&str, &[(&str, &str)])]) -> BTreeMap<String, ObservedNode> {
        let labels = |pairs: &[(&str, &str)]| {
            pairs.iter().map(|(k, v)| Label::new(((*k).to_owned(), (*v).to_owned()))).collect::<Vec<_>>()
        };
        let fact = |pairs| ObservedNode { labels: labels(pairs), ..ObservedNode::default() };
        nodes.iter().map(|(name, pairs)| ((*name).to_owned(), fact(pairs))).collect()
    }

    const HOST: &str = "kubernetes.io/hostname";

    /// The node is called ip-10-0-0-1, and its host name label is a.
    #[test]
    fn host_name_is_matched_against_labels_not_node_names() {
        let there = nodes(&[("ip-10-0-0-1", &[(HOST, "a")])]);
        assert!(!is_stranded(&volume_with_affinity(HOST, "In", json!(["a"])), &there));
        assert!(!is_stranded(&volume_with_affinity(HOST, "In", json!(["b", "a"])), &there));
        assert!(
            is_stranded(&volume_with_affinity(HOST, "In", json!(["ip-10-0-0-1"])), &there),
            "a name is no label"
        );
        assert!(is_stranded(&volume_with_affinity(HOST, "In", json!(["b"])), &there));
        assert!(is_stranded(&volume_with_affinity("topology.topolvm.io/node", "In", json!(["b"])), &there));
    }

    #[test]
    fn volume_that_other_nodes_can_use_is_never_stranded() {
        let there = nodes(&[("n", &[(HOST, "n")])]);
        assert!(!is_stranded(&PersistentVolume::default(), &there), "a network volume");
        assert!(
            !is_stranded(&volume_with_affinity("topology.kubernetes.io/zone", "In", json!(["gone"])), &there),
            "a zone"
        );
        assert!(
            !is_stranded(&volume_with_affinity(HOST, "NotIn", json!(["x"])), &nodes(&[])),
            "any node but one"
        );
        let either = json!([
            { "matchExpressions": [{ "key": HOST, "operator": "In", "values": ["gone"] }] },
            { "matchExpressions": [{ "key": "topology.kubernetes.io/zone", "operator": "In", "values": ["z"] }] },
        ]);
        assert!(!is_stranded(&volume(either), &there), "one of two terms is a zone");
        assert!(!is_stranded(&volume(json!([])), &there), "no term is no binding");
    }

    #[test]
    fn every_operator_of_the_api_is_evaluated() {
        let there = nodes(&[("n", &[(HOST, "n"), ("size", "7")])]);
        let with = |operator: &str, values: Value| {
            volume(json!([{ "matchExpressions": [
                { "key": HOST, "operator": "In", "values": ["n"] },
                { "key": "size", "operator": operator, "values": values },
            ]}]))
        };
        for (operator, values, usable) in [
            ("In", json!(["7"]), true),
            ("In", json!(["8"]), false),
            ("NotIn", json!(["8"]), true),
            ("NotIn", json!(["7"]), false),
            ("Exists", json!([]), true),
            ("DoesNotExist", json!([]), false),
            ("Gt", json!(["6"]), true),
            ("Gt", json!(["7"]), false),
            ("Lt", json!(["8"]), true),
            ("Lt", json!(["7"]), false),
        ] {
            assert_eq!(!is_stranded(&with(operator, values.clone()), &there), usable, "{operator} {values}");
        }
        let by_field = |name: &str| {
            volume(
                json!([{ "matchFields": [{ "key": "metadata.name", "operator": "In", "values": [name] }] }]),
            )
        };
        assert!(!is_stranded(&by_field("n"), &there));
        assert!(is_stranded(&by_field("m"), &there));
    }

    #[test]
    fn cordons_and_untolerated_taints_are_obstacles() {
        let taint = |effect: &str| json!({ "taints": [{ "key": "gpu", "value": "a", "effect": effect }] });
        let (cordoned, tainted) =
            (json!({ "unschedulable": true }), Some(ObstacleKind::Tainted("gpu".into())));
        for (spec, tolerations, expected) in [
            (json!({}), json!([]), None),
            (cordoned.clone(), json!([]), Some(ObstacleKind::Cordoned)),
            (cordoned, json!([{ "operator": "Exists" }]), None),
            (taint("PreferNoSchedule"), json!([]), None),
            (taint("NoSchedule"), json!([{ "key": "gpu", "value": "a" }]), None),
            (taint("NoSchedule"), json!([{ "key": "gpu", "value": "b" }]), tainted.clone()),
            (
                taint("NoSchedule"),
                json!([{ "key": "gpu", "operator": "Exists", "effect": "NoExecute" }]),
                tainted,
            ),
        ] {
            let node = convert_node(&serde_json::from_value(json!({ "spec": spec })).unwrap());
            let list: Vec<Toleration> = serde_json::from_value(tolerations.clone()).unwrap();
            assert_eq!(obstacle("n", &node, &list).map(|o| o.kind), expected, "{spec} {tolerations}");
        }
    }

    #[test]
    fn out_of_service_taint_is_detected() {
        let node: Node = serde_json::from_value(json!({
            "metadata": { "name": "n" },
            "spec": { "taints": [{ "key": OUT_OF_SERVICE_TAINT, "effect": "NoExecute", "value": "nodeshutdown" }] },
        }))
        .unwrap();
        assert!(convert_node(&node).out_of_service);
    }
}
