//! The pod: the user's template with the sidecar added.
//!
//! The sidecar is the first init container with `restartPolicy: Always`, so that none of the user's init
//! containers can keep the voter from starting. If the template has no containers, the sidecar is the only
//! ordinary one. Only the sidecar is hardened: the application runs as it would in a StatefulSet, apart from the
//! [`template_adjustments`]. docs: design/operator-rules.md, "Pod".

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{PodAffinityTerm, PodAntiAffinity, WeightedPodAffinityTerm};
use serde_json::{Map, Value, json};

use crate::crd::{PodSecurity, Socket};
use crate::model::names::{
    ANNOTATION_NAMESPACE, LABEL_CLUSTER, LABEL_SERVING, LABEL_ZONE, PORT_LOOPBACK, PVC,
};
use crate::validate::Desired;

use super::parts::{default_seccomp, matching};
use super::sidecar::{
    self, PodInputs, SOCKET_PATH, SOCKET_VOLUME, UID, loopback_variables, socket_mount, socket_variables,
};
use super::{labels, pod_names as names, selector};

/// The grace period of a pod that sets none, in seconds. Source: Kubernetes, `PodSpec`.
const DEFAULT_GRACE_PERIOD_SECONDS: i64 = 30;
/// Shortest grace period in seconds: up to 10 for the leadership transfer, and 5 for draining requests.
const MIN_GRACE_PERIOD_SECONDS: i64 = 15;
/// Seconds that a member with a backup needs after the application has stopped: 5 for draining, 10 for the last upload.
const FINAL_UPLOAD_SECONDS: i64 = 15;

/// The pod template of the StatefulSet.
pub(super) fn template(desired: &Desired, parts: &PodInputs<'_>) -> Value {
    let mut user = parts.template.cloned().unwrap_or_default();
    names::rename_data_volume(&mut user);
    let mut metadata = object_or_empty(user.get("metadata"));
    let mut merged = to_json_map(&labels(&desired.name, "member"));
    merged.extend(to_json_map(&desired.metadata.labels));
    merged.extend(object_or_empty(metadata.get("labels")));
    merged.insert(LABEL_CLUSTER.into(), desired.name.name.clone().into());
    if desired.has_application() && desired.access.is_some() {
        merged.insert(LABEL_SERVING.into(), "true".into());
    }
    metadata.insert("labels".into(), merged.into());
    let mut annotations = to_json_map(&desired.metadata.annotations);
    annotations.extend(object_or_empty(metadata.get("annotations")));
    let mut annotations = mark_safe_to_evict(annotations);
    annotations.insert(ANNOTATION_NAMESPACE.into(), desired.name.namespace.clone().into());
    metadata.insert("annotations".into(), annotations.into());

    let mut spec = object_or_empty(user.get("spec"));
    let mut containers: Vec<Value> = array_or_empty(spec.get("containers"));
    let mut init: Vec<Value> = array_or_empty(spec.get("initContainers"));
    for container in containers.iter_mut().chain(init.iter_mut()) {
        inject_socket(container, parts.socket);
    }
    let mut sidecar =
        json!(sidecar::container(desired, parts, &names::port_names(containers.iter().chain(&init))));
    if let Some(resources) = parts.resources {
        sidecar["resources"] = resources.clone().into();
    }
    if !containers.is_empty() {
        init.insert(0, sidecar);
        spec.insert("initContainers".into(), init.into());
    } else {
        containers.push(sidecar);
        spec.entry("automountServiceAccountToken").or_insert(false.into());
        spec.entry("enableServiceLinks").or_insert(false.into());
    }
    spec.insert("containers".into(), containers.into());

    let mut volumes = array_or_empty(spec.get("volumes"));
    volumes.extend(sidecar::volumes(desired, parts.tls).iter().map(|volume| json!(volume)));
    spec.insert("volumes".into(), volumes.into());

    if parts.pod_security == PodSecurity::Restricted {
        spec.insert("securityContext".into(), pod_security_context(desired).into());
    }
    if !desired.default_pull_secrets.is_empty() {
        let secrets = desired.default_pull_secrets.iter().map(|name| json!({ "name": name }));
        spec.entry("imagePullSecrets").or_insert(secrets.collect());
    }
    for (list, key) in [("imagePullSecrets", "name"), ("hostAliases", "ip")] {
        if let Some(items) = spec.get_mut(list).and_then(Value::as_array_mut) {
            merge_duplicates(items, key);
        }
    }
    set_both_account_fields(&mut spec);
    spec.insert("terminationGracePeriodSeconds".into(), grace_period(desired).into());
    let mut affinity = object_or_empty(spec.get("affinity"));
    affinity.entry("podAntiAffinity").or_insert_with(|| json!(anti_affinity(desired)));
    spec.insert("affinity".into(), affinity.into());
    let mut whole = user;
    whole.insert("metadata".into(), metadata.into());
    whole.insert("spec".into(), spec.into());
    Value::Object(whole)
}

/// A field of the user's pod spec.
fn user_field<'a>(desired: &'a Desired, key: &str) -> Option<&'a Value> {
    desired.spec.template.as_ref()?.get("spec")?.get(key)
}

/// The user's security context with an `fsGroup`, without which the sidecar could not write its volume or read its keys.
fn pod_security_context(desired: &Desired) -> Map<String, Value> {
    let mut context = object_or_empty(user_field(desired, "securityContext"));
    context.entry("fsGroup").or_insert(UID.into());
    context.entry("fsGroupChangePolicy").or_insert("OnRootMismatch".into());
    // The application's containers would inherit these, and lose the user of their images.
    if !desired.has_application() {
        context.entry("runAsNonRoot").or_insert(true.into());
        context.entry("runAsUser").or_insert(UID.into());
        context.entry("runAsGroup").or_insert(UID.into());
        context.entry("seccompProfile").or_insert(json!(default_seccomp()));
    }
    context
}

fn requested_grace_period(desired: &Desired) -> i64 {
    let requested = user_field(desired, "terminationGracePeriodSeconds").and_then(Value::as_i64);
    requested.unwrap_or(DEFAULT_GRACE_PERIOD_SECONDS)
}

/// The pod's grace period in seconds. The leadership transfer runs while the application stops, and the last upload after that.
fn grace_period(desired: &Desired) -> i64 {
    let upload = if desired.backup.is_some() { FINAL_UPLOAD_SECONDS } else { 0 };
    let permit = if desired.has_other_sites() { sidecar::PERMIT_WAIT_SECONDS } else { 0 };
    requested_grace_period(desired).max(MIN_GRACE_PERIOD_SECONDS).saturating_add(upload + permit)
}

/// The settings of the pod that the sidecar needs and the application can notice, each as a sentence that names the field.
pub fn template_adjustments(desired: &Desired) -> Vec<String> {
    let mut adjustments = Vec::new();
    if !desired.has_application() {
        return adjustments;
    }
    let has_group =
        user_field(desired, "securityContext").is_some_and(|context| !context["fsGroup"].is_null());
    if desired.spec.pod_security == PodSecurity::Restricted && !has_group {
        adjustments.push(format!(
            "securityContext.fsGroup is set to {UID}, so that the sidecar can write its volume; the pod's other volumes get \
             that group too. The template may name another one"
        ));
    }
    let volumes = user_field(desired, "volumes").and_then(Value::as_array);
    if volumes.is_some_and(|volumes| volumes.iter().any(|volume| volume["name"] == PVC)) {
        adjustments.push(format!(
            "the volume {PVC} is called {} in the pods, because the member's own volume has that name",
            names::APPLICATION_DATA_VOLUME
        ));
    }
    let (requested, actual) = (requested_grace_period(desired), grace_period(desired));
    if actual != requested {
        adjustments.push(format!(
            "terminationGracePeriodSeconds is raised from {requested} to {actual}, so that the sidecar can stop cleanly"
        ));
    }
    adjustments
}

/// The API server fills in each of these fields from the other. An apply removes only what it has set, so a ServiceAccount
/// that is named in just one of them would survive the rollback of its release.
fn set_both_account_fields(spec: &mut Map<String, Value>) {
    let fields = ["serviceAccountName", "serviceAccount"];
    if let Some(account) =
        fields.iter().find_map(|field| spec.get(*field).filter(|name| *name != "")).cloned()
    {
        spec.extend(fields.map(|field| (field.to_owned(), account.clone())));
    }
}

/// Merges entries with the same key. Kubernetes accepts duplicates when it creates a StatefulSet, but rejects every later
/// update.
fn merge_duplicates(items: &mut Vec<Value>, key: &str) {
    let mut merged: Vec<Value> = Vec::new();
    for item in items.drain(..) {
        match merged.iter_mut().find(|other| other[key] == item[key]) {
            Some(first) => {
                let names = first.get_mut("hostnames").and_then(Value::as_array_mut);
                if let (Some(names), Some(more)) = (names, item["hostnames"].as_array()) {
                    names.extend(more.iter().cloned());
                }
            }
            None => merged.push(item),
        }
    }
    *items = merged;
}

/// Marks the socket's volume as safe to evict. Otherwise the cluster autoscaler removes no node that runs a member.
fn mark_safe_to_evict(mut annotations: Map<String, Value>) -> Map<String, Value> {
    const KEY: &str = names::SAFE_TO_EVICT_VOLUMES;
    let others = annotations.get(KEY).and_then(Value::as_str).unwrap_or_default();
    let listed: Vec<&str> =
        others.split(',').filter(|name| !name.is_empty()).chain([SOCKET_VOLUME]).collect();
    let listed = listed.join(",");
    annotations.insert(KEY.into(), listed.into());
    annotations
}

/// Prefers separate hosts and zones. A required rule would leave a pod whose volume is pinned to a node
/// pending forever. Spread constraints have no effect on nodes that lack one of their keys, which is the
/// case wherever there are no zones (docs: design/operator-rules.md, "Placement").
fn anti_affinity(desired: &Desired) -> PodAntiAffinity {
    let preferred = [(100, "kubernetes.io/hostname"), (50, LABEL_ZONE)].map(|(weight, key)| {
        let label_selector = matching(selector(&desired.name));
        let pod_affinity_term =
            PodAffinityTerm { topology_key: key.into(), label_selector, ..Default::default() };
        WeightedPodAffinityTerm { weight, pod_affinity_term }
    });
    PodAntiAffinity {
        preferred_during_scheduling_ignored_during_execution: Some(preferred.into()),
        ..PodAntiAffinity::default()
    }
}

/// Mounts the socket in an application container.
fn inject_socket(container: &mut Value, socket: &Socket) {
    let Some(container) = container.as_object_mut() else { return };
    let mut env = array_or_empty(container.get("env"));
    // Only the last variable of a name has an effect. Kubernetes accepts duplicates when it creates a StatefulSet, but
    // rejects every later update.
    let mut names = BTreeSet::new();
    env.reverse();
    env.retain(|variable| names.insert(variable["name"].to_string()));
    env.reverse();
    env.extend(socket_variables().map(|variable| json!(variable)));
    if socket.loopback {
        env.extend(loopback_variables(PORT_LOOPBACK, SOCKET_PATH, "").map(|variable| json!(variable)));
    }
    container.insert("env".into(), env.into());
    let mut mounts = array_or_empty(container.get("volumeMounts"));
    mounts.push(json!(socket_mount()));
    container.insert("volumeMounts".into(), mounts.into());
}

fn object_or_empty(value: Option<&Value>) -> Map<String, Value> {
    value.and_then(Value::as_object).cloned().unwrap_or_default()
}

fn to_json_map(entries: &BTreeMap<String, String>) -> Map<String, Value> {
    entries.iter().map(|(key, value)| (key.clone(), value.clone().into())).collect()
}

fn array_or_empty(value: Option<&Value>) -> Vec<Value> {
    value.and_then(Value::as_array).cloned().unwrap_or_default()
}
