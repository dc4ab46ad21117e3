//! The StatefulSet and its disruption budget.

use serde_json::{Value, json};

use crate::crd::{Disruption, Election, PaxosClusterSpec, Reads, Retention};
use crate::model::names::{
    ANNOTATION_DATA_VERSION, ANNOTATION_SIZE, ANNOTATION_TLS_ID, DATA_VERSION, FALLBACK_PARTITION,
    LABEL_COUNTED, LABEL_ROLE,
};
use crate::model::observation::PvcTemplate;
use crate::validate::Desired;

use super::{Kind, Object, claims, metadata, pod, selector};

/// The StatefulSet at the size that the plan chose. `existing` is the volumeClaimTemplate of an existing StatefulSet: it is
/// immutable, so PVCs are patched one by one (docs: design/operator-rules.md, rule 11).
pub fn stateful_set(desired: &Desired, size: u32, existing: Option<&PvcTemplate>) -> Object {
    // Every field is named, so that a new one must be used here or in the pod, or be
    // listed as used elsewhere.
    let PaxosClusterSpec {
        replicas: _,
        max_voters: _,
        sidecar: _,
        image: _,
        storage: _,                // used by `claims`
        volume_claim_templates: _, // used by `claims`
        template,
        common_metadata: _, // validated into `desired.metadata`
        socket,
        access: _,                                       // validated into `desired.access`
        election: Election { heartbeat: _, timeout: _ }, // goes into the genesis
        reads: Reads { leases: _, max_clock_drift: _ },  // goes through the log
        retention: _retention,                           // goes through the log
        history: _,                                      // goes through the log
        queues: _,                                       // goes through the log
        schedules: _,                                    // goes through the log
        leader: _,                                       // used by the plan
        backup: _,                                       // validated into `desired.backup`
        restore_from: _,                                 // validated into `desired.restore`
        resources,
        service: _,
        network_policy: _,
        disruption: Disruption { budget: _ },
        pod_security,
        tracing,
        tls,
        progress_deadline_seconds: _,
        paused: _,
    } = &desired.spec;
    let _: &Option<Retention> = _retention;
    let parts = pod::PodInputs {
        template: template.as_ref(),
        socket,
        resources: resources.as_ref(),
        pod_security: *pod_security,
        tracing: tracing.as_ref(),
        tls,
    };
    let name = desired.name.name.clone();
    let value = json!({
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": metadata(desired, &name, "members"),
        "spec": {
            "replicas": size,
            "serviceName": desired.name.peer_service(),
            "podManagementPolicy": "Parallel",
            "updateStrategy": update_strategy(false),
            "revisionHistoryLimit": 4,
            "persistentVolumeClaimRetentionPolicy": { "whenDeleted": "Retain", "whenScaled": "Retain" },
            "selector": { "matchLabels": selector(&desired.name) },
            "template": pod::template(desired, &parts),
            "volumeClaimTemplates": claims::templates(desired, existing),
        },
    });
    let mut value = value;
    value["metadata"]["annotations"][ANNOTATION_SIZE] = Value::String(size.to_string());
    value["metadata"]["annotations"][ANNOTATION_TLS_ID] = desired.name.tls_id.clone().into();
    value["metadata"]["annotations"][ANNOTATION_DATA_VERSION] = DATA_VERSION.into();
    Object::with_content_hash(Kind::StatefulSet, name, value)
}

/// The update strategy with the fallback on or off. Under both, only the operator restarts pods.
/// docs: design/operator-rules.md, "Rollouts".
pub(crate) fn update_strategy(has_fallback: bool) -> Value {
    match has_fallback {
        true => json!({ "type": "RollingUpdate", "rollingUpdate": { "partition": FALLBACK_PARTITION } }),
        false => json!({ "type": "OnDelete" }),
    }
}

/// The disruption budget: drains and other evictions must leave `min_available` voting
/// pods. docs: design/operator-rules.md, "Budget".
pub fn disruption_budget(desired: &Desired, min_available: u32) -> Object {
    let name = desired.name.name.clone();
    let mut labels = selector(&desired.name);
    labels.insert(LABEL_ROLE.into(), "voter".into());
    // The exceptions are labelled, so a voter without the label counts.
    let connected = json!({ "key": LABEL_COUNTED, "operator": "NotIn", "values": ["false"] });
    let value = json!({
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": metadata(desired, &name, "budget"),
        "spec": {
            "minAvailable": min_available,
            "selector": { "matchLabels": labels, "matchExpressions": [connected] },
            "unhealthyPodEvictionPolicy": "IfHealthyBudget",
        },
    });
    Object::with_content_hash(Kind::PodDisruptionBudget, name, value)
}
