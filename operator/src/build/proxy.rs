//! Adds the proxy to the pod of a remote client. `kubectl synod inject` and the admission policy are both made from these
//! parts. docs: reference/remote-access.md, "Injection".

use k8s_openapi::api::core::v1::{
    ConfigMapProjection, Container, EmptyDirVolumeSource, EnvVar, Lifecycle, ResourceRequirements,
    ServiceAccountTokenProjection, Volume,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use serde_json::{Value, json};

use super::access::token_and_config_map;
use super::parts::{hook, mount, quantities, read_only_mount, restricted, variable, volume, words};
use super::sidecar::{
    SOCKET_DIR, SOCKET_PATH, SOCKET_VOLUME, UID, loopback_port_variable, loopback_variables, socket_mount,
    socket_variables, zone_variable,
};
use crate::model::names::{CONTAINER, LogRef};

/// The volume with the token, the endpoint and the CA bundle. Only the proxy mounts it.
const CREDENTIALS_VOLUME: &str = "synod-credentials";
const CREDENTIALS_DIR: &str = "/etc/synod/credentials";
/// The variable that names the log of a proxy, and so marks a container as one.
const LOG_VARIABLE: &str = "SYNOD_PAXOS_CLUSTER";
/// Lifetime of the token in seconds. The kubelet replaces it after 80% of that.
const TOKEN_LIFETIME_SECONDS: i64 = 3600;

/// The proxy's CPU limit, if all of the application's containers have one: a ResourceQuota may require that. Otherwise it has
/// none, because throttling adds latency.
pub(crate) const CPU_LIMIT: &str = "250m";

/// Why a pod on the node's network gets no loopback port.
pub(crate) const HOST_NETWORK_CONFLICT: &str = "the label synod.dev/loopback excludes hostNetwork, where the whole node shares the port: remove one of them";

/// The proxy for one log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proxy {
    /// The log.
    pub log: LogRef,
    /// Distinguishes the container, the socket and its variable from those of the pod's other logs; `None` for the log at
    /// `SYNOD_SOCKET`. A DNS label of at most 40 characters.
    pub alias: Option<String>,
    /// The port on 127.0.0.1 that it serves besides the socket.
    pub loopback_port: Option<u16>,
}

impl Proxy {
    fn with_alias(&self, name: &str) -> String {
        self.alias.as_ref().map_or_else(|| name.to_owned(), |alias| format!("{name}-{alias}"))
    }

    fn socket_path(&self) -> String {
        self.alias
            .as_ref()
            .map_or_else(|| SOCKET_PATH.to_owned(), |alias| format!("{SOCKET_DIR}/synod-{alias}.sock"))
    }

    /// What the alias adds to the name of a variable.
    fn variable_suffix(&self) -> String {
        self.alias
            .as_ref()
            .map(|alias| format!("_{}", alias.to_uppercase().replace('-', "_")))
            .unwrap_or_default()
    }

    /// The variables of the application's containers.
    pub(crate) fn variables(&self) -> Vec<EnvVar> {
        let (socket, suffix) = (self.socket_path(), self.variable_suffix());
        let mut variables = match self.alias {
            None => socket_variables().into(),
            Some(_) => vec![variable(format!("SYNOD_SOCKET{suffix}"), &socket)],
        };
        if let Some(port) = self.loopback_port {
            variables.extend(loopback_variables(port, &socket, &suffix));
        }
        variables
    }

    /// The variable of the proxy's own container that opens the loopback port, if it has one.
    pub(crate) fn port_variable(&self) -> Option<EnvVar> {
        self.loopback_port.map(loopback_port_variable)
    }

    /// The ConfigMap is optional, so that the pod starts without it and its requests fail with the cause.
    pub(crate) fn credentials_volume(&self) -> Volume {
        let token = ServiceAccountTokenProjection {
            path: "token".into(),
            audience: Some(self.log.audience()),
            expiration_seconds: Some(TOKEN_LIFETIME_SECONDS),
        };
        let connection =
            ConfigMapProjection { name: self.log.config_map(), optional: Some(true), ..Default::default() };
        Volume {
            projected: Some(token_and_config_map(token, connection)),
            ..volume(&self.with_alias(CREDENTIALS_VOLUME))
        }
    }

    /// A native sidecar: it starts before the application, stops after it, and lets a Job complete. It runs as the pod's user,
    /// who owns the token.
    pub(crate) fn container(&self, image: &str) -> Container {
        let env = vec![
            variable(LOG_VARIABLE, self.log.to_string()),
            variable("SYNOD_SOCKET", self.socket_path()),
            // The pod's containers may run as any user, and nobody else can reach the directory.
            variable("SYNOD_SOCKET_MODE", "0666"),
            variable("SYNOD_ENDPOINT_FILE", format!("{CREDENTIALS_DIR}/endpoint")),
            variable("SYNOD_CA_FILE", format!("{CREDENTIALS_DIR}/ca.crt")),
            variable("SYNOD_TOKEN_FILE", format!("{CREDENTIALS_DIR}/token")),
            variable("SYNOD_LOG_FORMAT", "json"),
            zone_variable(),
        ];
        let credentials = read_only_mount(&self.with_alias(CREDENTIALS_VOLUME), CREDENTIALS_DIR);
        Container {
            name: self.with_alias(CONTAINER),
            image: Some(image.into()),
            restart_policy: Some("Always".into()),
            command: words(&["synod", "proxy"]),
            env: Some(env),
            volume_mounts: Some(vec![mount(SOCKET_VOLUME, SOCKET_DIR), credentials]),
            // Holds the next container until the socket exists, without the delay of a probe's period.
            lifecycle: Some(Lifecycle {
                post_start: hook(&["synod", "proxy", "--wait"]),
                ..Lifecycle::default()
            }),
            resources: Some(ResourceRequirements {
                requests: quantities(&[("cpu", "10m"), ("memory", "16Mi")]),
                limits: quantities(&[("memory", "128Mi")]),
                claims: None,
            }),
            security_context: Some(restricted()),
            ..Container::default()
        }
    }
}

/// In memory, because the cluster autoscaler does not evict a pod with an `emptyDir` on disk.
pub(crate) fn socket_volume() -> Volume {
    let in_memory =
        EmptyDirVolumeSource { medium: Some("Memory".into()), size_limit: Some(Quantity("1Mi".into())) };
    Volume { empty_dir: Some(in_memory), ..volume(SOCKET_VOLUME) }
}

/// Adds the proxies to a pod's `spec`, in place of those that it has.
///
/// # Errors
/// If the pod is malformed or uses a name that a proxy needs; `spec` is then unusable.
pub fn inject(spec: &mut Value, proxies: &[Proxy], image: &str) -> Result<(), String> {
    if !spec["containers"].is_array() {
        return Err("the pod has no containers".into());
    }
    if spec["hostNetwork"] == true && proxies.iter().any(|proxy| proxy.loopback_port.is_some()) {
        return Err(HOST_NETWORK_CONFLICT.into());
    }
    remove_proxies(spec)?;
    let is_root_pod = spec["securityContext"]["runAsUser"] == 0;
    let variables: Vec<Value> =
        proxies.iter().flat_map(Proxy::variables).map(|variable| json!(variable)).collect();
    let has_cpu_limits =
        list(spec, "containers")?.iter().all(|container| !container["resources"]["limits"]["cpu"].is_null());
    let mut containers: Vec<Value> = proxies.iter().map(|proxy| json!(proxy.container(image))).collect();
    for (container, proxy) in containers.iter_mut().zip(proxies) {
        list(container, "env")?.extend(proxy.port_variable().map(|variable| json!(variable)));
        if is_root_pod {
            container["securityContext"]["runAsUser"] = UID.into();
        }
        if has_cpu_limits {
            container["resources"]["limits"]["cpu"] = CPU_LIMIT.into();
        }
    }
    for key in ["containers", "initContainers"] {
        for container in list(spec, key)? {
            let name = container["name"].clone();
            if containers.iter().any(|proxy| proxy["name"] == name) {
                return Err(format!(
                    "the container name {name} is reserved for the proxy: rename the container"
                ));
            }
            let env = list(container, "env")?;
            let is_undefined = |new: &&Value| !env.iter().any(|own| own["name"] == new["name"]);
            let added: Vec<Value> = variables.iter().filter(is_undefined).cloned().collect();
            // First, so that the container's own variables can refer to them.
            env.splice(0..0, added);
            let mounts = list(container, "volumeMounts")?;
            if mounts.iter().any(|mount| mount["mountPath"] == SOCKET_DIR) {
                return Err(format!(
                    "container {name} mounts a volume at {SOCKET_DIR}, where the socket goes: move it"
                ));
            }
            mounts.push(json!(socket_mount()));
        }
    }
    list(spec, "initContainers")?.splice(0..0, containers);
    let volumes = list(spec, "volumes")?;
    for volume in [socket_volume()].into_iter().chain(proxies.iter().map(Proxy::credentials_volume)) {
        if volumes.iter().any(|other| other["name"] == volume.name) {
            return Err(format!(
                "the volume name {:?} is reserved for the proxy: rename the volume",
                volume.name
            ));
        }
        volumes.push(json!(volume));
    }
    Ok(())
}

/// Removes what an earlier injection has added.
fn remove_proxies(spec: &mut Value) -> Result<(), String> {
    let is_proxy = |container: &Value| {
        container["env"]
            .as_array()
            .is_some_and(|env| env.iter().any(|variable| variable["name"] == LOG_VARIABLE))
    };
    let init = list(spec, "initContainers")?;
    if !init.iter().any(is_proxy) {
        return Ok(());
    }
    init.retain(|container| !is_proxy(container));
    let has_prefix =
        |item: &Value, prefix: &str| item["name"].as_str().is_some_and(|name| name.starts_with(prefix));
    list(spec, "volumes")?
        .retain(|volume| volume["name"] != SOCKET_VOLUME && !has_prefix(volume, CREDENTIALS_VOLUME));
    for key in ["containers", "initContainers"] {
        for container in list(spec, key)? {
            list(container, "volumeMounts")?.retain(|mount| mount["name"] != SOCKET_VOLUME);
            list(container, "env")?.retain(|variable| !has_prefix(variable, "SYNOD_LOOPBACK_"));
            list(container, "env")?.retain(|variable| {
                let is_injected = variable["value"].as_str().is_some_and(|value| value.contains(SOCKET_DIR));
                !(is_injected
                    && (has_prefix(variable, "SYNOD_SOCKET") || variable["name"] == "SYNOD_ENDPOINT"))
            });
        }
    }
    Ok(())
}

/// The list at a key of an object, which is created if it is missing.
fn list<'a>(object: &'a mut Value, key: &str) -> Result<&'a mut Vec<Value>, String> {
    let fields = object.as_object_mut().ok_or("a container is not an object")?;
    let value = fields.entry(key).or_insert(Value::Null);
    if value.is_null() {
        *value = json!([]);
    }
    value.as_array_mut().ok_or_else(|| format!("`{key}` is not a list"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxy(name: &str, alias: Option<&str>) -> Proxy {
        Proxy {
            log: LogRef { namespace: "prod".into(), name: name.into() },
            alias: alias.map(str::to_owned),
            loopback_port: None,
        }
    }

    fn pod() -> Value {
        json!({
            "initContainers": [{ "name": "migrate" }],
            "containers": [{ "name": "web", "env": [{ "name": "SYNOD_ENDPOINT", "value": "own" }, { "name": "A" }] }],
        })
    }

    fn names(list: &Value) -> Vec<&str> {
        list.as_array().unwrap().iter().map(|item| item["name"].as_str().unwrap()).collect()
    }

    #[test]
    fn each_log_has_a_proxy_and_only_that_mounts_its_token() {
        let mut spec = pod();
        inject(&mut spec, &[proxy("shop", None), proxy("audit", Some("audit-eu"))], "sidecar").unwrap();
        assert_eq!(names(&spec["initContainers"]), ["synod", "synod-audit-eu", "migrate"]);
        assert_eq!(
            names(&spec["containers"][0]["env"]),
            ["SYNOD_SOCKET", "SYNOD_SOCKET_AUDIT_EU", "SYNOD_ENDPOINT", "A"]
        );
        for application in [&spec["containers"][0], &spec["initContainers"][2]] {
            assert_eq!(names(&application["volumeMounts"]), ["synod-socket"]);
        }
        assert_eq!(
            names(&spec["initContainers"][1]["volumeMounts"]),
            ["synod-socket", "synod-credentials-audit-eu"]
        );
        let token = &spec["volumes"][2]["projected"]["sources"][0]["serviceAccountToken"];
        assert_eq!(token["audience"], "synod.dev/prod/audit");
    }

    #[test]
    fn second_injection_replaces_the_first() {
        let (mut once, mut twice) = (pod(), pod());
        inject(
            &mut twice,
            &[Proxy { loopback_port: Some(7404), ..proxy("old", None) }, proxy("audit", Some("audit"))],
            "sidecar:1",
        )
        .unwrap();
        for spec in [&mut once, &mut twice] {
            inject(spec, &[proxy("shop", None)], "sidecar:2").unwrap();
        }
        assert_eq!(once, twice);
    }

    #[test]
    fn reserved_names_and_malformed_pods_are_rejected() {
        let mount = json!([{ "name": "files", "mountPath": "/run/synod" }]);
        for (mut spec, expected) in [
            (json!({ "containers": [{ "name": "synod" }] }), "rename the container"),
            (json!({ "containers": [], "volumes": [{ "name": "synod-socket" }] }), "rename the volume"),
            (json!({ "containers": [{ "name": "web", "volumeMounts": mount }] }), "move it"),
            (json!({ "containers": [{ "name": "web", "env": "A=1" }] }), "not a list"),
            (json!({ "containers": ["web"] }), "not an object"),
            (json!("text"), "no containers"),
        ] {
            let error = inject(&mut spec, &[proxy("shop", None)], "sidecar").unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
