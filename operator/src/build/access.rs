//! The objects for remote clients: the members' access file, the connection ConfigMaps, the external Service and the
//! network rules. docs: design/operator-rules.md, "Remote access".

use k8s_openapi::api::core::v1::{
    ConfigMap, ConfigMapProjection, ProjectedVolumeSource, Service, ServiceAccountTokenProjection,
    ServiceSpec, Volume, VolumeProjection,
};
use k8s_openapi::api::networking::v1::{
    NetworkPolicyEgressRule, NetworkPolicyIngressRule, NetworkPolicyPeer,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement, ObjectMeta};
use serde_json::{Value, json};

use super::metadata::{add_custom_metadata, annotate};
use super::parts::{only_ca_certificate, service_port, tcp_ports, volume};
use super::{Kind, Object, content_hash, metadata, selector};
use crate::crd::{ExternalService, Issuer, KUBERNETES_ISSUER};
use crate::model::names::{
    ClusterName, LABEL_LOG, LABEL_LOG_NAMESPACE, LABEL_MANAGED_BY, LABEL_SERVING, LogRef, MANAGED_BY,
    PORT_CLIENT,
};
use crate::validate::{AccessRules, Desired};

/// Key of the access file in the members' ConfigMap.
pub(super) const ACCESS_FILE: &str = "access.json";
/// The volume with the sidecar's credentials for the API server's JWKS.
pub(super) const API_VOLUME: &str = "synod-api";
/// Where the sidecar mounts that volume.
pub(super) const API_DIR: &str = "/etc/synod/api";
/// Ports of the API server: that of its Service and its usual own. Network plugins differ in which one they compare.
const API_SERVER_PORTS: [u16; 2] = [443, 6443];

/// The members' access file (docs: reference/remote-access.md, "The access file"). Its `version` is a hash of the rest, and of the
/// external names: the kubelet refreshes the file and the certificates together.
pub(crate) fn access_file(name: &ClusterName, rules: &AccessRules) -> Value {
    // Without `issuer`, a member takes it from its own token. It differs between platforms.
    let api_server = json!({
        "name": KUBERNETES_ISSUER,
        "jwksUrl": "https://kubernetes.default.svc/openid/v1/jwks",
        "tokenFile": format!("{API_DIR}/token"),
        "caFile": format!("{API_DIR}/ca.crt"),
    });
    // The member's own token must go only to the API server.
    let public = rules
        .service_account_issuer
        .as_ref()
        .map(|issuer| json!({ "name": KUBERNETES_ISSUER, "issuer": issuer }));
    let with_audience = |issuer: &Issuer| {
        let audience = issuer.audience.clone().or_else(|| Some(name.issuer_audience()));
        json!(Issuer { audience, ..issuer.clone() })
    };
    let issuers: Vec<Value> =
        [public.unwrap_or(api_server)].into_iter().chain(rules.issuers.iter().map(with_audience)).collect();
    let mut file =
        json!({ "audience": name.log_ref().audience(), "issuers": issuers, "grants": rules.grants });
    file["version"] =
        content_hash(&json!([file, rules.external.as_ref().map(|external| &external.dns_names)])).into();
    file
}

/// The version of the access file that the members should have loaded.
pub fn access_version(name: &ClusterName, rules: &AccessRules) -> String {
    access_file(name, rules)["version"].as_str().unwrap_or_default().to_owned()
}

pub(super) fn api_volume() -> Volume {
    let token = ServiceAccountTokenProjection {
        path: "token".into(),
        expiration_seconds: Some(3600),
        ..Default::default()
    };
    let ca = ConfigMapProjection {
        name: "kube-root-ca.crt".into(),
        items: only_ca_certificate(),
        ..Default::default()
    };
    Volume { projected: Some(token_and_config_map(token, ca)), ..volume(API_VOLUME) }
}

pub(super) fn token_and_config_map(
    token: ServiceAccountTokenProjection,
    config_map: ConfigMapProjection,
) -> ProjectedVolumeSource {
    let sources = vec![
        VolumeProjection { service_account_token: Some(token), ..Default::default() },
        VolumeProjection { config_map: Some(config_map), ..Default::default() },
    ];
    ProjectedVolumeSource { sources: Some(sources), ..Default::default() }
}

/// The DNS names that remote clients dial, which every member's certificate must have.
pub(crate) fn client_hosts(desired: &Desired) -> Vec<String> {
    let Some(rules) = &desired.access else { return Vec::new() };
    let external = rules.external.iter().flat_map(|external| external.dns_names.clone());
    [desired.name.client_host()].into_iter().chain(external).collect()
}

/// The ConfigMap with the log's address, its CA bundle and the proxy's image, for one namespace. It has no owner, since an owner must be in the
/// same namespace.
pub(crate) fn connection_config_map(
    desired: &Desired,
    namespace: &str,
    bundle: &str,
    image: &str,
) -> ConfigMap {
    let LogRef { namespace: log_namespace, name } = desired.name.log_ref();
    let labels =
        [(LABEL_LOG, name.as_str()), (LABEL_LOG_NAMESPACE, &log_namespace), (LABEL_MANAGED_BY, MANAGED_BY)];
    let mut metadata = ObjectMeta {
        name: Some(desired.name.log_ref().config_map()),
        namespace: Some(namespace.into()),
        labels: Some(labels.map(|(key, value)| (key.into(), value.into())).into()),
        ..ObjectMeta::default()
    };
    // The labels of one tenant must not appear in the namespace of another.
    if namespace == log_namespace {
        add_custom_metadata(&mut metadata, &desired.metadata);
    }
    let data = [
        ("endpoint".into(), desired.name.client_endpoint()),
        ("ca.crt".into(), bundle.into()),
        ("image".into(), image.into()),
    ];
    ConfigMap { metadata, data: Some(data.into()), ..ConfigMap::default() }
}

/// The Service for clients outside Kubernetes, if the spec has one.
pub(super) fn external_service(desired: &Desired) -> Option<Object> {
    let ExternalService { kind, dns_names: _, source_ranges, annotations } =
        desired.access.as_ref()?.external.as_ref()?;
    let name = desired.name.external_service();
    let mut metadata = metadata(desired, &name, "external");
    for (key, text) in annotations.iter().filter(|(key, _)| !key.starts_with("synod.dev/")) {
        annotate(&mut metadata, key, text);
    }
    let mut selector = selector(&desired.name);
    // The readiness of a pod includes that of its application, so a label says whether its member serves.
    if desired.has_application() {
        selector.insert(LABEL_SERVING.into(), "true".into());
    }
    let spec = ServiceSpec {
        type_: Some(<&str>::from(kind).into()),
        selector: Some(selector),
        ports: Some(vec![service_port("client", PORT_CLIENT)]),
        publish_not_ready_addresses: desired.has_application().then_some(true),
        load_balancer_source_ranges: (!source_ranges.is_empty()).then(|| source_ranges.clone()),
        ..ServiceSpec::default()
    };
    Some(Object::with_content_hash(Kind::Service, name, Service { metadata, spec: Some(spec), status: None }))
}

/// The NetworkPolicy rule for the client port; `None` if it has no clients. Where the spec does not say from which namespaces
/// they come, it admits everyone.
pub(super) fn ingress_rule(rules: &AccessRules) -> Option<NetworkPolicyIngressRule> {
    let mut rule = NetworkPolicyIngressRule { from: None, ports: tcp_ports([PORT_CLIENT]) };
    if rules.external.is_none() && rules.issuers.is_empty() {
        rules.namespaces.first()?;
        let granted = LabelSelectorRequirement {
            key: "kubernetes.io/metadata.name".into(),
            operator: "In".into(),
            values: Some(rules.namespaces.iter().cloned().collect()),
        };
        let namespaces = LabelSelector { match_expressions: Some(vec![granted]), match_labels: None };
        rule.from =
            Some(vec![NetworkPolicyPeer { namespace_selector: Some(namespaces), ..Default::default() }]);
    }
    Some(rule)
}

/// The default NetworkPolicy rule by which members fetch the issuers' keys.
pub(super) fn egress_rule(rules: &AccessRules) -> NetworkPolicyEgressRule {
    let port_of = |Issuer { issuer, jwks_url, .. }: &Issuer| {
        jwks_url.as_ref().unwrap_or(issuer).parse::<tonic::transport::Uri>().ok()?.port_u16()
    };
    let ports: std::collections::BTreeSet<u16> =
        rules.issuers.iter().filter_map(port_of).chain(API_SERVER_PORTS).collect();
    NetworkPolicyEgressRule { to: None, ports: tcp_ports(ports) }
}
