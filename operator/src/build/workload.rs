//! The StatefulSet and its disruption budget.

use k8s_openapi::api::apps::v1::{
    RollingUpdateStatefulSetStrategy, StatefulSet, StatefulSetPersistentVolumeClaimRetentionPolicy,
    StatefulSetSpec, StatefulSetUpdateStrategy,
};
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde_json::json;

use crate::crd::{Disruption, Election, PaxosClusterSpec, Reads, Retention};
use crate::model::names::{
    ANNOTATION_DATA_VERSION, ANNOTATION_SIZE, ANNOTATION_TLS_ID, DATA_VERSION, FALLBACK_PARTITION,
    LABEL_COUNTED, LABEL_ROLE,
};
use crate::model::observation::PvcTemplate;
use crate::validate::Desired;

use super::metadata::annotate;
use super::parts::words;
use super::sidecar::PodInputs;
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
        sites: _,                                        // validated into `desired.sites`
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
    let parts = PodInputs {
        template: template.as_ref(),
        socket,
        resources: resources.as_ref(),
        pod_security: *pod_security,
        tracing: tracing.as_ref(),
        tls,
    };
    let name = desired.name.name.clone();
    let mut metadata = metadata(desired, &name, "members");
    annotate(&mut metadata, ANNOTATION_SIZE, size.to_string());
    annotate(&mut metadata, ANNOTATION_TLS_ID, &desired.name.tls_id);
    annotate(&mut metadata, ANNOTATION_DATA_VERSION, DATA_VERSION);
    let spec = StatefulSetSpec {
        replicas: Some(size.cast_signed()),
        service_name: Some(desired.name.peer_service()),
        pod_management_policy: Some("Parallel".into()),
        update_strategy: Some(update_strategy(false)),
        revision_history_limit: Some(4),
        persistent_volume_claim_retention_policy: Some(StatefulSetPersistentVolumeClaimRetentionPolicy {
            when_deleted: Some("Retain".into()),
            when_scaled: Some("Retain".into()),
        }),
        selector: LabelSelector { match_labels: Some(selector(&desired.name)), match_expressions: None },
        ..StatefulSetSpec::default()
    };
    let mut set = json!(StatefulSet { metadata, spec: Some(spec), status: None });
    set["spec"]["template"] = pod::template(desired, &parts);
    set["spec"]["volumeClaimTemplates"] = claims::templates(desired, existing).into();
    Object::with_content_hash(Kind::StatefulSet, name, set)
}

/// The update strategy with the fallback on or off. Under both, only the operator restarts pods.
/// docs: design/operator-rules.md, "Rollouts".
pub(crate) fn update_strategy(has_fallback: bool) -> StatefulSetUpdateStrategy {
    let fallback =
        RollingUpdateStatefulSetStrategy { partition: Some(FALLBACK_PARTITION), max_unavailable: None };
    StatefulSetUpdateStrategy {
        type_: Some(if has_fallback { "RollingUpdate" } else { "OnDelete" }.into()),
        rolling_update: has_fallback.then_some(fallback),
    }
}

/// The disruption budget: drains and other evictions must leave `min_available` voting
/// pods. docs: design/operator-rules.md, "Budget".
pub fn disruption_budget(desired: &Desired, min_available: u32) -> Object {
    let name = desired.name.name.clone();
    let mut labels = selector(&desired.name);
    labels.insert(LABEL_ROLE.into(), "voter".into());
    // The exceptions are labelled, so a voter without the label counts.
    let connected = LabelSelectorRequirement {
        key: LABEL_COUNTED.into(),
        operator: "NotIn".into(),
        values: words(&["false"]),
    };
    let spec = PodDisruptionBudgetSpec {
        min_available: Some(IntOrString::Int(min_available.cast_signed())),
        selector: Some(LabelSelector {
            match_labels: Some(labels),
            match_expressions: Some(vec![connected]),
        }),
        unhealthy_pod_eviction_policy: Some("IfHealthyBudget".into()),
        max_unavailable: None,
    };
    let budget =
        PodDisruptionBudget { metadata: metadata(desired, &name, "budget"), spec: Some(spec), status: None };
    Object::with_content_hash(Kind::PodDisruptionBudget, name, budget)
}
