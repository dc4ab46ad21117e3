//! Checks a pod template for what it may not use. The server's dry run checks the
//! rest. docs: design/operator-rules.md, "Template".

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::{objects_in_array, string_field};
use crate::model::names::{CONTAINER, ClusterName, PORT_LOOPBACK, PORT_PEER, PVC};

/// Rejects reserved names and fields. `secrets` are the Secrets that contain the members' keys and credentials, and
/// `claims` the names of the application's claim templates.
pub(super) fn check(
    template: &Map<String, Value>,
    name: &ClusterName,
    secrets: &[String],
    claims: &BTreeSet<&str>,
) -> Result<(), String> {
    for (map, what) in [("labels", "label"), ("annotations", "annotation")] {
        let keys = template.get("metadata").and_then(|m| m.get(map)).and_then(Value::as_object);
        if let Some(key) = keys.into_iter().flatten().map(|(k, _)| k).find(|k| k.starts_with("synod.dev/")) {
            return Err(format!("the {what} '{key}' is reserved (synod.dev/*): remove it"));
        }
    }
    let spec = template.get("spec").and_then(Value::as_object).ok_or("it has no spec: add one")?;
    if template.contains_key("volumeClaimTemplates") || spec.contains_key("volumeClaimTemplates") {
        return Err(
            "volumeClaimTemplates is not part of a pod template: move it to spec.volumeClaimTemplates".into(),
        );
    }
    if spec.get("hostNetwork").and_then(Value::as_bool) == Some(true) {
        return Err("hostNetwork is not allowed: members find each other by pod addresses; remove it".into());
    }
    for volume in objects_in_array(spec, "volumes") {
        check_volume(volume, name, secrets)?;
    }
    if objects_in_array(spec, "containers").next().is_none()
        && objects_in_array(spec, "initContainers").next().is_some()
    {
        return Err("spec.initContainers need spec.containers: name at least one container".into());
    }
    let mut seen = BTreeSet::new();
    for container in objects_in_array(spec, "containers").chain(objects_in_array(spec, "initContainers")) {
        check_container(container, secrets, &mut seen)?;
        check_mounts(container, spec, claims)?;
    }
    Ok(())
}

/// The names of the application's claim templates, which must be distinct and not reserved.
pub(super) fn claim_names(claims: &[Map<String, Value>]) -> Result<BTreeSet<&str>, String> {
    let mut names = BTreeSet::new();
    for claim in claims {
        let name = claim.get("metadata").and_then(|metadata| metadata["name"].as_str());
        let name = name.ok_or("each claim needs metadata.name: add it")?;
        if name == PVC || is_reserved(name) {
            return Err(format!("the name '{name}' is reserved (data, synod-*): rename the claim"));
        }
        if !names.insert(name) {
            return Err(format!("two claims are called '{name}': rename one"));
        }
    }
    Ok(names)
}

/// Rejects mounts of volumes that are not there. Kubernetes before 1.34 notices them only when it creates a pod, and by then
/// the old pod is gone.
fn check_mounts(
    container: &Map<String, Value>,
    spec: &Map<String, Value>,
    claims: &BTreeSet<&str>,
) -> Result<(), String> {
    let mounts =
        ["volumeMounts", "volumeDevices"].into_iter().flat_map(|list| objects_in_array(container, list));
    for volume in mounts.map(|mount| string_field(mount, "name")) {
        if !claims.contains(volume)
            && !objects_in_array(spec, "volumes").any(|known| string_field(known, "name") == volume)
        {
            let name = string_field(container, "name");
            return Err(format!("container '{name}': there is no volume '{volume}': add it to spec.volumes"));
        }
    }
    Ok(())
}

/// Rejects volumes with reserved names, and the members' keys and disks under any name.
fn check_volume(volume: &Map<String, Value>, name: &ClusterName, secrets: &[String]) -> Result<(), String> {
    let volume_name = string_field(volume, "name");
    if is_reserved(volume_name) {
        return Err(format!("the volume name '{volume_name}' is reserved (synod-*): rename the volume"));
    }
    let part = |key: &str| volume.get(key).and_then(Value::as_object);
    let whole = part("secret").map(|s| string_field(s, "secretName"));
    let projected = part("projected").into_iter().flat_map(|p| objects_in_array(p, "sources"));
    let parts =
        projected.filter_map(|s| s.get("secret").and_then(Value::as_object)).map(|s| string_field(s, "name"));
    if let Some(secret) = whole.into_iter().chain(parts).find(|s| secrets.iter().any(|own| own == s)) {
        return Err(format!(
            "the volume '{volume_name}' mounts the Secret {secret}, which only the sidecar may read: remove it"
        ));
    }
    let pvc = part("persistentVolumeClaim").map(|c| string_field(c, "claimName")).unwrap_or_default();
    if name.ordinal_of_pvc(pvc).is_some() {
        return Err(format!("the volume '{volume_name}' mounts {pvc}, a member's own disk: remove it"));
    }
    Ok(())
}

fn is_reserved(volume: &str) -> bool {
    volume.starts_with("synod-")
}

fn check_ports(container: &Map<String, Value>) -> Result<(), String> {
    let name = string_field(container, "name");
    let mut seen = BTreeSet::new();
    for port in objects_in_array(container, "ports") {
        let number = port.get("containerPort").and_then(Value::as_i64).unwrap_or_default();
        let protocol = Some(string_field(port, "protocol")).filter(|p| !p.is_empty()).unwrap_or("TCP");
        if protocol == "TCP" && (i64::from(PORT_PEER)..=i64::from(PORT_LOOPBACK)).contains(&number) {
            return Err(format!(
                "container '{name}': the port {number} is reserved for the sidecar ({PORT_PEER} to {PORT_LOOPBACK}): use another one"
            ));
        }
        // Kubernetes accepts duplicate ports when it creates a StatefulSet, but rejects every later update.
        if !seen.insert((number, protocol)) {
            return Err(format!("container '{name}': the port {number} is listed twice: remove one"));
        }
    }
    Ok(())
}

fn check_container(
    container: &Map<String, Value>,
    secrets: &[String],
    seen: &mut BTreeSet<String>,
) -> Result<(), String> {
    let name = string_field(container, "name");
    if name == CONTAINER {
        return Err(format!("the container name '{name}' is reserved for the sidecar: rename the container"));
    }
    if !seen.insert(name.to_owned()) {
        return Err(format!("two containers are called '{name}': rename one"));
    }
    let holds_keys = |reference: Option<&Value>| {
        let secret =
            reference.and_then(Value::as_object).map(|r| string_field(r, "name")).unwrap_or_default();
        secrets.iter().any(|own| own == secret)
    };
    check_ports(container)?;
    for variable in objects_in_array(container, "env") {
        let key = string_field(variable, "name");
        if ["SYNOD_SOCKET", "SYNOD_ENDPOINT"].contains(&key) || key.starts_with("SYNOD_LOOPBACK_") {
            return Err(format!(
                "container '{name}': the variable '{key}' is set by the operator: remove it"
            ));
        }
        if holds_keys(variable.get("valueFrom").and_then(|v| v.get("secretKeyRef"))) {
            return Err(format!(
                "container '{name}': the variable '{key}' reads a Secret of the sidecar: remove it"
            ));
        }
    }
    if objects_in_array(container, "envFrom").any(|source| holds_keys(source.get("secretRef"))) {
        return Err(format!("container '{name}': envFrom reads a Secret of the sidecar: remove it"));
    }
    for list in ["volumeMounts", "volumeDevices"] {
        if let Some(volume) =
            objects_in_array(container, list).map(|m| string_field(m, "name")).find(|v| is_reserved(v))
        {
            return Err(format!(
                "container '{name}': the volume '{volume}' is the sidecar's (synod-*): remove the mount; \
                 the socket is mounted automatically"
            ));
        }
    }
    for mount in objects_in_array(container, "volumeMounts") {
        let path = string_field(mount, "mountPath").trim_end_matches('/');
        if path == "/run/synod" || path.starts_with("/run/synod/") || path == "/var/run/synod" {
            return Err(format!(
                "container '{name}': the path '{path}' is reserved for the socket: mount elsewhere"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn rejection(template: &Value) -> Option<String> {
        let name = ClusterName::new("ns", "demo", "u", "d");
        let secrets = [name.tls_secret(), name.ca_secret(), "provided".into()];
        check(template.as_object().unwrap(), &name, &secrets, &BTreeSet::new()).err()
    }

    fn app(extra: Value) -> Value {
        let mut app = json!({ "name": "app", "image": "a" });
        app.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
        json!({ "spec": { "containers": [app] } })
    }

    fn volume(source: Value) -> Value {
        let mut volume = json!({ "name": "mine" });
        volume.as_object_mut().unwrap().extend(source.as_object().unwrap().clone());
        json!({ "spec": { "containers": [{ "name": "app" }], "volumes": [volume] } })
    }

    #[test]
    fn reserved_names_and_fields_are_rejected() {
        let plain = json!({ "name": "app", "image": "a" });
        let cases = [
            (json!({}), "no spec"),
            (json!({ "spec": { "initContainers": [plain] } }), "at least one container"),
            (json!({ "spec": { "hostNetwork": true, "containers": [plain] } }), "hostNetwork"),
            (json!({ "spec": { "containers": [{ "name": "synod", "image": "a" }] } }), "'synod' is reserved"),
            (
                json!({ "spec": { "containers": [plain], "initContainers": [{ "name": "synod" }] } }),
                "'synod' is reserved",
            ),
            (json!({ "spec": { "containers": [plain, plain] } }), "two containers"),
            (json!({ "spec": { "containers": [plain], "volumes": [{ "name": "synod-x" }] } }), "volume name"),
            (app(json!({ "env": [{ "name": "SYNOD_SOCKET" }] })), "SYNOD_SOCKET"),
            (app(json!({ "ports": [{ "containerPort": 7402 }] })), "7402 is reserved"),
            (
                app(
                    json!({ "ports": [{ "containerPort": 80 }, { "containerPort": 80, "protocol": "TCP" }] }),
                ),
                "port 80",
            ),
            (app(json!({ "volumeMounts": [{ "name": "v", "mountPath": "/run/synod/" }] })), "/run/synod"),
            (app(json!({ "volumeMounts": [{ "name": "v", "mountPath": "/v" }] })), "no volume 'v'"),
            (
                json!({ "metadata": { "labels": { "synod.dev/x": "1" } }, "spec": { "containers": [plain] } }),
                "synod.dev/x",
            ),
            (
                json!({ "volumeClaimTemplates": [], "spec": { "containers": [plain] } }),
                "volumeClaimTemplates",
            ),
        ];
        for (template, word) in cases {
            let why = rejection(&template).unwrap();
            assert!(why.contains(word), "{template}: {why}");
        }
        assert_eq!(rejection(&app(json!({ "env": [{ "name": "SYNOD_RELEASE" }] }))), None);
        assert_eq!(
            rejection(&json!({ "spec": { "containers": [plain], "volumes": [{ "name": "data" }] } })),
            None
        );
        let ports = json!([{ "containerPort": 53, "protocol": "UDP" }, { "containerPort": 53 }]);
        assert_eq!(rejection(&app(json!({ "ports": ports }))), None);
    }

    /// The application cannot access the keys and the log, whatever name it gives the volume.
    #[test]
    fn application_cannot_mount_keys_or_data() {
        for (template, word) in [
            (app(json!({ "volumeMounts": [{ "name": "synod-tls", "mountPath": "/k" }] })), "'synod-tls'"),
            (app(json!({ "volumeMounts": [{ "name": "data", "mountPath": "/d" }] })), "'data'"),
            (app(json!({ "volumeDevices": [{ "name": "data", "devicePath": "/d" }] })), "'data'"),
            (volume(json!({ "secret": { "secretName": "demo-synod-tls" } })), "demo-synod-tls"),
            (volume(json!({ "secret": { "secretName": "demo-synod-ca" } })), "demo-synod-ca"),
            (volume(json!({ "secret": { "secretName": "provided" } })), "provided"),
            (
                volume(json!({ "projected": { "sources": [{ "secret": { "name": "demo-synod-tls" } }] } })),
                "demo-synod-tls",
            ),
            (volume(json!({ "persistentVolumeClaim": { "claimName": "data-demo-1" } })), "data-demo-1"),
            (app(json!({ "envFrom": [{ "secretRef": { "name": "demo-synod-ca" } }] })), "envFrom"),
            (
                app(
                    json!({ "env": [{ "name": "K", "valueFrom": { "secretKeyRef": { "name": "demo-synod-ca" } } }] }),
                ),
                "'K'",
            ),
        ] {
            let why = rejection(&template).unwrap_or_else(|| panic!("admitted: {template}"));
            assert!(why.contains(word), "{template}: {why}");
        }
        assert_eq!(rejection(&volume(json!({ "secret": { "secretName": "mine" } }))), None);
        assert_eq!(
            rejection(&volume(json!({ "persistentVolumeClaim": { "claimName": "data-other-1" } }))),
            None
        );
    }

    /// Pull secrets and placement work without a container.
    #[test]
    fn template_without_containers_is_valid() {
        let template =
            json!({ "spec": { "imagePullSecrets": [{ "name": "s" }], "nodeSelector": { "a": "b" } } });
        assert_eq!(rejection(&template), None);
    }
}
