//! The pod: the user's template with the sidecar added.
//!
//! The sidecar is the first init container with `restartPolicy: Always`, so that none of the user's init
//! containers can keep the voter from starting. If the template has no containers, the sidecar is the only
//! ordinary one. Only the sidecar is hardened: the application runs as it would in a StatefulSet, apart from the
//! [`template_adjustments`]. docs: design/operator-rules.md, "Pod".

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use crate::crd::{PodSecurity, PodTemplate, Resources, Socket, Tls, TlsMode, Tracing};
use crate::model::names::{
    ANNOTATION_NAMESPACE, CONFIG_VOLUME, CONTAINER, LABEL_CLUSTER, LABEL_SERVING, LABEL_ZONE, PORT_ADMIN,
    PORT_CLIENT, PORT_HEALTH, PORT_LOOPBACK, PORT_PEER, PVC,
};
use crate::validate::{DEFAULT_MEMORY_REQUEST_MIB, Desired};

use super::access::{ACCESS_FILE, API_DIR, API_VOLUME, api_volume};
use super::backup::{BACKUP_FILE, secret_volumes};
use super::{labels, pod_names as names, selector};

pub(super) const SOCKET_VOLUME: &str = "synod-socket";
const TLS_VOLUME: &str = "synod-tls";
/// An empty volume at the path of the ServiceAccount token. Kubernetes mounts no token in a container that uses this path.
const NO_TOKEN_VOLUME: &str = "synod-no-token";
const TOKEN_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
pub(super) const SOCKET_DIR: &str = "/run/synod";
pub(super) const SOCKET_PATH: &str = "/run/synod/synod.sock";
/// The socket's path as a gRPC target, in the form that most libraries expect.
const ENDPOINT: &str = "unix:///run/synod/synod.sock";
/// User and group id of the sidecar, which no distribution assigns.
pub(crate) const UID: i64 = 65532;
/// The grace period of a pod that sets none, in seconds. Source: Kubernetes, `PodSpec`.
const DEFAULT_GRACE_PERIOD_SECONDS: i64 = 30;
/// Shortest grace period in seconds: up to 10 for the leadership transfer, and 5 for draining requests.
const MIN_GRACE_PERIOD_SECONDS: i64 = 15;
/// Seconds that a member with a backup needs after the application has stopped: 5 for draining, 10 for the last upload.
const FINAL_UPLOAD_SECONDS: i64 = 15;

/// The parts of the spec that determine a pod.
pub(super) struct PodInputs<'a> {
    pub(super) template: Option<&'a PodTemplate>,
    pub(super) socket: &'a Socket,
    pub(super) resources: Option<&'a Resources>,
    pub(super) pod_security: PodSecurity,
    pub(super) tracing: Option<&'a Tracing>,
    pub(super) tls: &'a Tls,
}

/// The pod template of the StatefulSet.
pub(super) fn template(desired: &Desired, parts: &PodInputs<'_>) -> Value {
    let mut user = parts.template.cloned().unwrap_or_default();
    names::rename_data_volume(&mut user);
    let mut metadata = object_or_empty(user.get("metadata"));
    let mut merged = labels(&desired.name, "member");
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
    let mut sidecar = sidecar_container(desired, parts);
    names::yield_port_names(&mut sidecar, containers.iter().chain(&init));
    if !containers.is_empty() {
        sidecar["restartPolicy"] = "Always".into();
        init.insert(0, sidecar);
        spec.insert("initContainers".into(), init.into());
    } else {
        containers.push(sidecar);
        spec.entry("automountServiceAccountToken").or_insert(false.into());
        spec.entry("enableServiceLinks").or_insert(false.into());
    }
    spec.insert("containers".into(), containers.into());

    let mut volumes = array_or_empty(spec.get("volumes"));
    volumes.extend(sidecar_volumes(desired, parts.tls));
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
    affinity.entry("podAntiAffinity").or_insert_with(|| anti_affinity(desired));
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
        context.entry("seccompProfile").or_insert(json!({ "type": "RuntimeDefault" }));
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
    requested_grace_period(desired).max(MIN_GRACE_PERIOD_SECONDS).saturating_add(upload)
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
fn anti_affinity(desired: &Desired) -> Value {
    let by = |weight: u32, key: &str| {
        let term = json!({ "topologyKey": key, "labelSelector": { "matchLabels": selector(&desired.name) } });
        json!({ "weight": weight, "podAffinityTerm": term })
    };
    let preferred = [by(100, "kubernetes.io/hostname"), by(50, LABEL_ZONE)];
    json!({ "preferredDuringSchedulingIgnoredDuringExecution": preferred })
}

/// The variables by which an application finds the socket.
pub(super) fn socket_variables() -> [Value; 2] {
    [
        json!({ "name": "SYNOD_SOCKET", "value": SOCKET_PATH }),
        json!({ "name": "SYNOD_ENDPOINT", "value": ENDPOINT }),
    ]
}

/// The variables by which an application finds the loopback port of `socket`. `suffix` tells the logs of a pod apart.
pub(super) fn loopback_variables(port: u16, socket: &str, suffix: &str) -> [Value; 2] {
    [
        json!({ "name": format!("SYNOD_LOOPBACK_ADDRESS{suffix}"), "value": format!("127.0.0.1:{port}") }),
        json!({ "name": format!("SYNOD_LOOPBACK_TOKEN_FILE{suffix}"), "value": format!("{socket}.token") }),
    ]
}

/// The variable that makes a sidecar or a proxy open its loopback port.
pub(super) fn loopback_port_variable(port: u16) -> Value {
    json!({ "name": "SYNOD_LOOPBACK_PORT", "value": port.to_string() })
}

/// The pod's zone, by which a proxy finds a member near it. It is empty before Kubernetes 1.35.
pub(super) fn zone_variable() -> Value {
    field_variable("SYNOD_ZONE", &format!("metadata.labels['{LABEL_ZONE}']"))
}

fn field_variable(name: &str, path: &str) -> Value {
    json!({ "name": name, "valueFrom": { "fieldRef": { "apiVersion": "v1", "fieldPath": path } } })
}

/// The socket's directory in an application container. Read-only: it can connect to the socket, but not replace it.
pub(crate) fn socket_mount() -> Value {
    json!({ "name": SOCKET_VOLUME, "mountPath": SOCKET_DIR, "readOnly": true })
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
    env.extend(socket_variables());
    if socket.loopback {
        env.extend(loopback_variables(PORT_LOOPBACK, SOCKET_PATH, ""));
    }
    container.insert("env".into(), env.into());
    let mut mounts = array_or_empty(container.get("volumeMounts"));
    mounts.push(socket_mount());
    container.insert("volumeMounts".into(), mounts.into());
}

fn sidecar_volumes(desired: &Desired, tls: &Tls) -> Vec<Value> {
    let mut volumes = vec![
        json!({ "name": SOCKET_VOLUME, "emptyDir": {} }),
        json!({ "name": CONFIG_VOLUME, "configMap": { "name": desired.name.config_map() } }),
    ];
    if let Some(secret) = tls_secret(desired, tls) {
        volumes.push(json!({ "name": TLS_VOLUME, "secret": { "secretName": secret, "defaultMode": 0o440 } }));
    }
    if desired.has_application() {
        // Unlike an emptyDir, this kind of volume does not hold up a drain.
        volumes.push(json!({ "name": NO_TOKEN_VOLUME, "downwardAPI": { "defaultMode": 0o444 } }));
    }
    volumes.extend(desired.access.as_ref().map(|_| api_volume()));
    volumes.extend(secret_volumes(desired).into_iter().map(|(volume, _)| volume));
    volumes
}

/// The Secret with the certificates that the pods mount.
fn tls_secret(desired: &Desired, tls: &Tls) -> Option<String> {
    let Tls { mode, secret_name, operator_secret_name: _ } = tls;
    match mode {
        TlsMode::Managed => Some(desired.name.tls_secret()),
        TlsMode::Provided => secret_name.clone(),
        TlsMode::Disabled => None,
    }
}

fn sidecar_mounts(desired: &Desired, parts: &PodInputs<'_>) -> Vec<Value> {
    let mut mounts = vec![
        json!({ "name": PVC, "mountPath": "/data" }),
        json!({ "name": SOCKET_VOLUME, "mountPath": SOCKET_DIR }),
        json!({ "name": CONFIG_VOLUME, "mountPath": "/etc/synod/config", "readOnly": true }),
    ];
    if parts.tls.mode != TlsMode::Disabled {
        mounts.push(json!({ "name": TLS_VOLUME, "mountPath": "/etc/synod/tls", "readOnly": true }));
    }
    if desired.access.is_some() {
        mounts.push(json!({ "name": API_VOLUME, "mountPath": API_DIR, "readOnly": true }));
    }
    if desired.has_application() {
        mounts.push(json!({ "name": NO_TOKEN_VOLUME, "mountPath": TOKEN_DIR, "readOnly": true }));
    }
    mounts.extend(secret_volumes(desired).into_iter().map(|(_, mount)| mount));
    mounts
}

/// The sidecar's container.
fn sidecar_container(desired: &Desired, parts: &PodInputs<'_>) -> Value {
    let probe = |path: &str, period: u32, failures: u32| {
        json!({
            "httpGet": { "path": path, "port": PORT_HEALTH, "scheme": "HTTP" },
            "periodSeconds": period,
            "timeoutSeconds": 3,
            "failureThreshold": failures,
        })
    };
    let port = |name: &str, port: u16| json!({ "name": name, "containerPort": port, "protocol": "TCP" });
    let mut ports = vec![port("peer", PORT_PEER), port("admin", PORT_ADMIN), port("health", PORT_HEALTH)];
    let mut variables = desired.sidecar.clone();
    if desired.access.is_some() {
        ports.push(port("client", PORT_CLIENT));
        variables.push(("SYNOD_CLIENT_LISTEN", format!("[::]:{PORT_CLIENT}")));
        variables.push(("SYNOD_ACCESS_FILE", format!("/etc/synod/config/{ACCESS_FILE}")));
    }
    if desired.archive_locations().next().is_some() {
        variables.push(("SYNOD_BACKUP_FILE", format!("/etc/synod/config/{BACKUP_FILE}")));
    }
    let resources = match parts.resources {
        Some(resources) => Value::Object(resources.clone()),
        None => json!({ "requests": { "cpu": "50m", "memory": format!("{DEFAULT_MEMORY_REQUEST_MIB}Mi") } }),
    };
    let mut container = json!({
        "name": CONTAINER,
        "image": desired.image,
        "command": ["synod"],
        "args": sidecar_arguments(desired, parts.tls),
        "env": sidecar_environment(parts, &variables),
        "ports": ports,
        "volumeMounts": sidecar_mounts(desired, parts),
        "resources": resources,
        // Half an hour, because the recovery of a large store must not be interrupted.
        "startupProbe": probe("/startupz", 1, 1800),
        "readinessProbe": probe("/readyz", 2, 2),
        "livenessProbe": probe("/livez", 10, 6),
        "lifecycle": { "preStop": { "exec": { "command": ["synod", "admin", "prestop"] } } },
        "securityContext": {
            "allowPrivilegeEscalation": false,
            "readOnlyRootFilesystem": true,
            "capabilities": { "drop": ["ALL"] },
        },
    });
    if parts.pod_security == PodSecurity::Restricted {
        let context = &mut container["securityContext"];
        context["runAsNonRoot"] = true.into();
        context["runAsUser"] = UID.into();
        context["runAsGroup"] = UID.into();
        context["seccompProfile"] = json!({ "type": "RuntimeDefault" });
    }
    container
}

fn sidecar_environment(parts: &PodInputs, more: &[(&str, String)]) -> Value {
    let Socket { mode, allowed_uids, loopback } = parts.socket;
    // A group would not do: a server that starts as root drops the pod's groups when it switches to its own user.
    let mode = mode.as_deref().unwrap_or("0666");
    let mut env = vec![
        field_variable("POD_NAME", "metadata.name"),
        field_variable("POD_IP", "status.podIP"),
        // From the downward API, so that a restored pod has its real namespace.
        field_variable("SYNOD_NAMESPACE", "metadata.namespace"),
        zone_variable(),
        json!({ "name": "SYNOD_SOCKET", "value": SOCKET_PATH }),
        json!({ "name": "SYNOD_SOCKET_MODE", "value": mode }),
        json!({ "name": "SYNOD_LOG_FORMAT", "value": "json" }),
        // With more arenas, glibc keeps twice the memory that the member uses (docs: design/clients.md, "Container memory").
        json!({ "name": "MALLOC_ARENA_MAX", "value": "1" }),
        // Larger caches for each thread keep the threads from contending for that arena.
        json!({ "name": "GLIBC_TUNABLES", "value": "glibc.malloc.tcache_count=64" }),
    ];
    if !allowed_uids.is_empty() {
        // Includes the sidecar's own user, so that its commands work through `kubectl exec`.
        let own = match parts.pod_security {
            PodSecurity::Restricted => UID.to_string(),
            PodSecurity::Platform => "self".to_owned(),
        };
        let others = allowed_uids.iter().map(ToString::to_string).filter(|uid| *uid != own);
        let list: Vec<String> = others.chain([own.clone()]).collect();
        env.push(json!({ "name": "SYNOD_ALLOWED_UIDS", "value": list.join(",") }));
    }
    env.extend(loopback.then(|| loopback_port_variable(PORT_LOOPBACK)));
    if let Some(Tracing { endpoint }) = parts.tracing {
        env.push(json!({ "name": "SYNOD_OTLP_ENDPOINT", "value": endpoint }));
    }
    env.extend(more.iter().map(|(name, value)| json!({ "name": name, "value": value })));
    env.into()
}

/// The arguments for `synod run`.
fn sidecar_arguments(desired: &Desired, tls: &Tls) -> Vec<String> {
    let name = &desired.name;
    let host = format!("$(POD_NAME).{}.{}.svc.{}", name.peer_service(), name.namespace, name.domain);
    let mut arguments: Vec<String> = vec![
        "run".into(),
        "--data-dir=/data".into(),
        format!("--socket={SOCKET_PATH}"),
        format!("--peer-listen=[::]:{PORT_PEER}"),
        format!("--admin-listen=[::]:{PORT_ADMIN}"),
        format!("--health-listen=[::]:{PORT_HEALTH}"),
        "--name=$(POD_NAME)".into(),
        format!("--advertise={host}:{PORT_PEER}"),
        "--peers-file=/etc/synod/config/peers".into(),
    ];
    // Without certificates, the sidecar requires an explicit confirmation.
    arguments.push(match tls.mode {
        TlsMode::Managed | TlsMode::Provided => "--tls-dir=/etc/synod/tls".into(),
        TlsMode::Disabled => "--insecure".into(),
    });
    arguments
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
