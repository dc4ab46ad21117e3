//! The StatefulSet and its disruption budget.

use serde_json::{Value, json};

use crate::crd::{
    AutoGrow, Disruption, Election, PaxosClusterSpec, Reads, ReplaceLost, Retention, Storage, WhenDeleted,
    WhenScaled,
};
use crate::model::names::{
    ANNOTATION_DATA_VERSION, ANNOTATION_SIZE, ANNOTATION_TLS_ID, DATA_VERSION, FALLBACK_PARTITION,
    LABEL_COUNTED, LABEL_ROLE,
};
use crate::model::observation::PvcTemplate;
use crate::validate::Desired;

use super::{Kind, Object, metadata, pod, pvc_template_metadata, selector};

/// The StatefulSet at the size that the plan chose. `existing` is the volumeClaimTemplate of an existing StatefulSet: it is
/// immutable, so PVCs are patched one by one (docs: operator-rules.md, rule 11).
pub fn stateful_set(desired: &Desired, size: u32, existing: Option<&PvcTemplate>) -> Object {
    // Every field is named, so that a new one must be used here or in the pod, or be
    // listed as used elsewhere.
    let PaxosClusterSpec {
        replicas: _,
        max_voters: _,
        sidecar: _,
        image: _,
        storage,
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
            "volumeClaimTemplates": [pvc_template(desired, storage, existing)],
        },
    });
    let mut value = value;
    value["metadata"]["annotations"][ANNOTATION_SIZE] = Value::String(size.to_string());
    value["metadata"]["annotations"][ANNOTATION_TLS_ID] = desired.name.tls_id.clone().into();
    value["metadata"]["annotations"][ANNOTATION_DATA_VERSION] = DATA_VERSION.into();
    Object::with_content_hash(Kind::StatefulSet, name, value)
}

/// The update strategy with the fallback on or off. Under both, only the operator restarts pods. docs: decisions/0255.
pub(crate) fn update_strategy(has_fallback: bool) -> Value {
    match has_fallback {
        true => json!({ "type": "RollingUpdate", "rollingUpdate": { "partition": FALLBACK_PARTITION } }),
        false => json!({ "type": "OnDelete" }),
    }
}

fn pvc_template(desired: &Desired, storage: &Storage, existing: Option<&PvcTemplate>) -> Value {
    let Storage { size, storage_class_name, metadata: _, when_scaled, when_deleted, replace_lost, auto_grow } =
        storage;
    // The plan applies these to each PVC; the StatefulSet itself always keeps every PVC.
    let _: (&WhenScaled, &WhenDeleted, &ReplaceLost) = (when_scaled, when_deleted, replace_lost);
    let _: &Option<AutoGrow> = auto_grow;
    let mut spec = json!({
        "accessModes": ["ReadWriteOnce"],
        "resources": { "requests": { "storage": existing.map_or(size, |template| &template.size) } },
    });
    // An adopted StatefulSet may have another class than the spec.
    if let Some(class) = existing.map_or(storage_class_name, |template| &template.storage_class) {
        spec["storageClassName"] = Value::String(class.clone());
    }
    json!({
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": existing.map_or_else(|| pvc_template_metadata(desired), |template| template.metadata.clone()),
        "spec": spec,
    })
}

/// The disruption budget: drains and other evictions must leave `min_available` voting
/// pods. docs: operator-rules.md, "Budget".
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
