//! The sidecar's container and volumes, and what an application's container needs to reach its socket.

use k8s_openapi::api::core::v1::{
    ConfigMapVolumeSource, Container, ContainerPort, DownwardAPIVolumeSource, EmptyDirVolumeSource, EnvVar,
    HTTPGetAction, Lifecycle, LifecycleHandler, Probe, ResourceRequirements, SecretVolumeSource,
    SecurityContext, Volume, VolumeMount,
};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::access::{ACCESS_FILE, API_DIR, API_VOLUME, api_volume};
use super::backup::{BACKUP_FILE, secret_volumes};
use super::parts::{
    field_variable, hardened, hook, mount, quantities, read_only_mount, restricted, variable, volume, words,
};
use crate::crd::{PodSecurity, PodTemplate, Resources, Socket, Tls, TlsMode, Tracing};
use crate::model::names::{
    CONFIG_VOLUME, CONTAINER, LABEL_ZONE, PORT_ADMIN, PORT_CLIENT, PORT_HEALTH, PORT_LOOPBACK, PORT_PEER, PVC,
};
use crate::validate::{DEFAULT_MEMORY_REQUEST_MIB, Desired};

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
/// Seconds for which a terminating voter waits for the permit to stop.
pub(super) const PERMIT_WAIT_SECONDS: i64 = 300;

/// The parts of the spec that determine a pod.
pub(super) struct PodInputs<'a> {
    pub(super) template: Option<&'a PodTemplate>,
    pub(super) socket: &'a Socket,
    pub(super) resources: Option<&'a Resources>,
    pub(super) pod_security: PodSecurity,
    pub(super) tracing: Option<&'a Tracing>,
    pub(super) tls: &'a Tls,
}

/// The variables by which an application finds the socket.
pub(super) fn socket_variables() -> [EnvVar; 2] {
    [variable("SYNOD_SOCKET", SOCKET_PATH), variable("SYNOD_ENDPOINT", ENDPOINT)]
}

/// The variables by which an application finds the loopback port of `socket`. `suffix` tells the logs of a pod apart.
pub(super) fn loopback_variables(port: u16, socket: &str, suffix: &str) -> [EnvVar; 2] {
    [
        variable(format!("SYNOD_LOOPBACK_ADDRESS{suffix}"), format!("127.0.0.1:{port}")),
        variable(format!("SYNOD_LOOPBACK_TOKEN_FILE{suffix}"), format!("{socket}.token")),
    ]
}

/// The variable that makes a sidecar or a proxy open its loopback port.
pub(super) fn loopback_port_variable(port: u16) -> EnvVar {
    variable("SYNOD_LOOPBACK_PORT", port.to_string())
}

/// The pod's zone, by which a proxy finds a member near it. It is empty before Kubernetes 1.35.
pub(super) fn zone_variable() -> EnvVar {
    field_variable("SYNOD_ZONE", &format!("metadata.labels['{LABEL_ZONE}']"))
}

/// The socket's directory in an application container. Read-only: it can connect to the socket, but not replace it.
pub(crate) fn socket_mount() -> VolumeMount {
    read_only_mount(SOCKET_VOLUME, SOCKET_DIR)
}

pub(super) fn volumes(desired: &Desired, tls: &Tls) -> Vec<Volume> {
    let config = ConfigMapVolumeSource { name: desired.name.config_map(), ..Default::default() };
    let mut volumes = vec![
        Volume { empty_dir: Some(EmptyDirVolumeSource::default()), ..volume(SOCKET_VOLUME) },
        Volume { config_map: Some(config), ..volume(CONFIG_VOLUME) },
    ];
    if let Some(name) = tls_secret(desired, tls) {
        let secret =
            SecretVolumeSource { secret_name: Some(name), default_mode: Some(0o440), ..Default::default() };
        volumes.push(Volume { secret: Some(secret), ..volume(TLS_VOLUME) });
    }
    if desired.has_application() {
        // Unlike an emptyDir, this kind of volume does not hold up a drain.
        let empty = DownwardAPIVolumeSource { default_mode: Some(0o444), ..Default::default() };
        volumes.push(Volume { downward_api: Some(empty), ..volume(NO_TOKEN_VOLUME) });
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

fn mounts(desired: &Desired, parts: &PodInputs<'_>) -> Vec<VolumeMount> {
    let mut mounts = vec![
        mount(PVC, "/data"),
        mount(SOCKET_VOLUME, SOCKET_DIR),
        read_only_mount(CONFIG_VOLUME, "/etc/synod/config"),
    ];
    if parts.tls.mode != TlsMode::Disabled {
        mounts.push(read_only_mount(TLS_VOLUME, "/etc/synod/tls"));
    }
    if desired.access.is_some() {
        mounts.push(read_only_mount(API_VOLUME, API_DIR));
    }
    if desired.has_application() {
        mounts.push(read_only_mount(NO_TOKEN_VOLUME, TOKEN_DIR));
    }
    mounts.extend(secret_volumes(desired).into_iter().map(|(_, mount)| mount));
    mounts
}

fn probe(path: &str, period_seconds: i32, failures: i32) -> Option<Probe> {
    let request = HTTPGetAction {
        path: Some(path.into()),
        port: IntOrString::Int(PORT_HEALTH.into()),
        scheme: Some("HTTP".into()),
        ..HTTPGetAction::default()
    };
    Some(Probe {
        http_get: Some(request),
        period_seconds: Some(period_seconds),
        timeout_seconds: Some(3),
        failure_threshold: Some(failures),
        ..Probe::default()
    })
}

/// The ports of the sidecar. A name that the application uses too gets a prefix, because a Service, a NetworkPolicy or a
/// PodMonitor of the application would otherwise also select the sidecar's port.
fn ports(desired: &Desired, taken_names: &[&str]) -> Vec<ContainerPort> {
    let mut ports = vec![("peer", PORT_PEER), ("admin", PORT_ADMIN), ("health", PORT_HEALTH)];
    ports.extend(desired.access.as_ref().map(|_| ("client", PORT_CLIENT)));
    let ports = ports.into_iter().map(|(name, port)| ContainerPort {
        name: Some(if taken_names.contains(&name) { format!("synod-{name}") } else { name.into() }),
        container_port: port.into(),
        protocol: Some("TCP".into()),
        ..ContainerPort::default()
    });
    ports.collect()
}

/// The sidecar's container, with the default resources.
pub(super) fn container(desired: &Desired, parts: &PodInputs<'_>, taken_port_names: &[&str]) -> Container {
    let requests = quantities(&[("cpu", "50m"), ("memory", &format!("{DEFAULT_MEMORY_REQUEST_MIB}Mi"))]);
    let security_context = match parts.pod_security {
        PodSecurity::Restricted => {
            SecurityContext { run_as_user: Some(UID), run_as_group: Some(UID), ..restricted() }
        }
        PodSecurity::Platform => hardened(),
    };
    Container {
        name: CONTAINER.into(),
        image: Some(desired.image.clone()),
        command: words(&["synod"]),
        args: Some(arguments(desired, parts.tls)),
        env: Some(environment(desired, parts)),
        ports: Some(ports(desired, taken_port_names)),
        volume_mounts: Some(mounts(desired, parts)),
        resources: Some(ResourceRequirements { requests, ..ResourceRequirements::default() }),
        restart_policy: desired.has_application().then(|| "Always".into()),
        // Half an hour, because the recovery of a large store must not be interrupted.
        startup_probe: probe("/startupz", 1, 1800),
        readiness_probe: probe("/readyz", 2, 2),
        liveness_probe: probe("/livez", 10, 6),
        lifecycle: Some(Lifecycle { pre_stop: pre_stop_hook(desired), ..Lifecycle::default() }),
        security_context: Some(security_context),
        ..Container::default()
    }
}

/// No disruption budget spans sites, so their voters wait for the log's permit. docs: design/sites.md, "The permit to stop".
fn pre_stop_hook(desired: &Desired) -> Option<LifecycleHandler> {
    if desired.has_other_sites() && !mutant!(VoterStopsWithoutPermit) {
        return hook(&["synod", "admin", "prestop", &format!("--await-permit={PERMIT_WAIT_SECONDS}s")]);
    }
    hook(&["synod", "admin", "prestop"])
}

fn environment(desired: &Desired, parts: &PodInputs) -> Vec<EnvVar> {
    let Socket { mode, allowed_uids, loopback } = parts.socket;
    // A group would not do: a server that starts as root drops the pod's groups when it switches to its own user.
    let mode = mode.as_deref().unwrap_or("0666");
    let mut env = vec![
        field_variable("POD_NAME", "metadata.name"),
        field_variable("POD_IP", "status.podIP"),
        // From the downward API, so that a restored pod has its real namespace.
        field_variable("SYNOD_NAMESPACE", "metadata.namespace"),
        zone_variable(),
        variable("SYNOD_SOCKET", SOCKET_PATH),
        variable("SYNOD_SOCKET_MODE", mode),
        variable("SYNOD_LOG_FORMAT", "json"),
        // With more arenas, glibc keeps twice the memory that the member uses (docs: design/clients.md, "Container memory").
        variable("MALLOC_ARENA_MAX", "1"),
        // Larger caches for each thread keep the threads from contending for that arena.
        variable("GLIBC_TUNABLES", "glibc.malloc.tcache_count=64"),
    ];
    if !allowed_uids.is_empty() {
        // Includes the sidecar's own user, so that its commands work through `kubectl exec`.
        let own = match parts.pod_security {
            PodSecurity::Restricted => UID.to_string(),
            PodSecurity::Platform => "self".to_owned(),
        };
        let others = allowed_uids.iter().map(ToString::to_string).filter(|uid| *uid != own);
        let list: Vec<String> = others.chain([own.clone()]).collect();
        env.push(variable("SYNOD_ALLOWED_UIDS", list.join(",")));
    }
    env.extend(loopback.then(|| loopback_port_variable(PORT_LOOPBACK)));
    if let Some(Tracing { endpoint }) = parts.tracing {
        env.push(variable("SYNOD_OTLP_ENDPOINT", endpoint));
    }
    env.extend(desired.sidecar.iter().map(|(name, value)| variable(*name, value)));
    if desired.access.is_some() {
        env.push(variable("SYNOD_CLIENT_LISTEN", format!("[::]:{PORT_CLIENT}")));
        env.push(variable("SYNOD_ACCESS_FILE", format!("/etc/synod/config/{ACCESS_FILE}")));
    }
    if desired.archive_locations().next().is_some() {
        env.push(variable("SYNOD_BACKUP_FILE", format!("/etc/synod/config/{BACKUP_FILE}")));
    }
    env
}

/// The arguments for `synod run`.
fn arguments(desired: &Desired, tls: &Tls) -> Vec<String> {
    let of_site = desired.sites.as_ref().and_then(|sites| sites.own_domain.clone());
    let domain = of_site.filter(|_| desired.has_other_sites()).unwrap_or_else(|| desired.name.client_host());
    let host = format!("$(POD_NAME).{domain}");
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
