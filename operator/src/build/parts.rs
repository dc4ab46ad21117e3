//! Constructors for the small Kubernetes types that many objects contain.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Capabilities, EnvVar, EnvVarSource, ExecAction, KeyToPath, LifecycleHandler, ObjectFieldSelector,
    PodSecurityContext, SeccompProfile, SecurityContext, ServicePort, Volume, VolumeMount,
};
use k8s_openapi::api::networking::v1::NetworkPolicyPort;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

/// A list of strings, as an optional field takes it.
pub fn words(words: &[&str]) -> Option<Vec<String>> {
    Some(words.iter().copied().map(str::to_owned).collect())
}

/// Amounts by the name of their resource, as an optional field takes them.
pub fn quantities(amounts: &[(&str, &str)]) -> Option<BTreeMap<String, Quantity>> {
    Some(amounts.iter().map(|(name, amount)| ((*name).to_owned(), Quantity((*amount).to_owned()))).collect())
}

pub(crate) fn variable(name: impl Into<String>, value: impl Into<String>) -> EnvVar {
    EnvVar { name: name.into(), value: Some(value.into()), value_from: None }
}

/// A variable with the value of one of the pod's fields.
pub(super) fn field_variable(name: &str, path: &str) -> EnvVar {
    let field = ObjectFieldSelector { api_version: Some("v1".into()), field_path: path.into() };
    let source = EnvVarSource { field_ref: Some(field), ..EnvVarSource::default() };
    EnvVar { name: name.into(), value: None, value_from: Some(source) }
}

/// A volume without a source, which the caller adds.
pub(super) fn volume(name: &str) -> Volume {
    Volume { name: name.into(), ..Volume::default() }
}

pub(super) fn mount(volume: &str, path: &str) -> VolumeMount {
    VolumeMount { name: volume.into(), mount_path: path.into(), ..VolumeMount::default() }
}

/// Mounts a volume so that the container cannot write to it.
pub fn read_only_mount(volume: &str, path: &str) -> VolumeMount {
    VolumeMount { read_only: Some(true), ..mount(volume, path) }
}

/// Selects the key `ca.crt` of a Secret or a ConfigMap, and no other.
pub(super) fn only_ca_certificate() -> Option<Vec<KeyToPath>> {
    Some(vec![KeyToPath { key: "ca.crt".into(), path: "ca.crt".into(), mode: None }])
}

pub(super) fn hook(command: &[&str]) -> Option<LifecycleHandler> {
    Some(LifecycleHandler {
        exec: Some(ExecAction { command: words(command) }),
        ..LifecycleHandler::default()
    })
}

/// The part of the Pod Security Standard `restricted` that names no user, with a read-only root.
pub fn hardened() -> SecurityContext {
    SecurityContext {
        allow_privilege_escalation: Some(false),
        read_only_root_filesystem: Some(true),
        capabilities: Some(Capabilities { add: None, drop: words(&["ALL"]) }),
        ..SecurityContext::default()
    }
}

/// All that the Pod Security Standard `restricted` requires of a container.
pub(super) fn restricted() -> SecurityContext {
    SecurityContext { run_as_non_root: Some(true), seccomp_profile: Some(default_seccomp()), ..hardened() }
}

/// The part of `restricted` that a pod can set for all its containers. It names no user, so that a platform can assign one.
/// Otherwise the user is the image's, which is numeric.
pub fn non_root_pod() -> PodSecurityContext {
    PodSecurityContext {
        run_as_non_root: Some(true),
        seccomp_profile: Some(default_seccomp()),
        ..Default::default()
    }
}

pub(super) fn default_seccomp() -> SeccompProfile {
    SeccompProfile { type_: "RuntimeDefault".into(), localhost_profile: None }
}

pub(super) fn matching(labels: BTreeMap<String, String>) -> Option<LabelSelector> {
    Some(LabelSelector { match_labels: Some(labels), match_expressions: None })
}

pub(super) fn service_port(name: &str, port: u16) -> ServicePort {
    ServicePort {
        name: Some(name.into()),
        port: port.into(),
        target_port: Some(IntOrString::Int(port.into())),
        protocol: Some("TCP".into()),
        ..ServicePort::default()
    }
}

pub(super) fn policy_port(protocol: &str, port: u16) -> NetworkPolicyPort {
    NetworkPolicyPort {
        protocol: Some(protocol.into()),
        port: Some(IntOrString::Int(port.into())),
        end_port: None,
    }
}

/// The `ports` of a NetworkPolicy rule.
pub(super) fn tcp_ports(ports: impl IntoIterator<Item = u16>) -> Option<Vec<NetworkPolicyPort>> {
    Some(ports.into_iter().map(|port| policy_port("TCP", port)).collect())
}
