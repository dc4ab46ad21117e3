//! The objects for remote clients: the members' access file, the connection ConfigMaps, the external Service and the
//! network rules. docs: design/operator-rules.md, "Remote access".

use serde_json::{Value, json};

use super::{Kind, Object, content_hash, metadata, selector, tcp_ports};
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

pub(super) fn api_volume() -> Value {
    json!({ "name": API_VOLUME, "projected": { "sources": [
        { "serviceAccountToken": { "path": "token", "expirationSeconds": 3600 } },
        { "configMap": { "name": "kube-root-ca.crt", "items": [{ "key": "ca.crt", "path": "ca.crt" }] } },
    ] } })
}

/// The DNS names that remote clients dial, which every member's certificate must have.
pub(crate) fn client_hosts(desired: &Desired) -> Vec<String> {
    let Some(rules) = &desired.access else { return Vec::new() };
    let external = rules.external.iter().flat_map(|external| external.dns_names.clone());
    [desired.name.client_host()].into_iter().chain(external).collect()
}

/// The ConfigMap with the log's address, its CA bundle and the proxy's image, for one namespace. It has no owner, since an owner must be in the
/// same namespace.
pub(crate) fn connection_config_map(desired: &Desired, namespace: &str, bundle: &str, image: &str) -> Value {
    let LogRef { namespace: log_namespace, name } = desired.name.log_ref();
    let mut metadata = json!({
        "name": desired.name.log_ref().config_map(),
        "namespace": namespace,
        "labels": { LABEL_LOG: name, LABEL_LOG_NAMESPACE: log_namespace, LABEL_MANAGED_BY: MANAGED_BY },
    });
    // The labels of one tenant must not appear in the namespace of another.
    if namespace == log_namespace {
        super::metadata::add_custom_metadata(&mut metadata, &desired.metadata);
    }
    let data = json!({ "endpoint": desired.name.client_endpoint(), "ca.crt": bundle, "image": image });
    json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data })
}

/// The Service for clients outside Kubernetes, if the spec has one.
pub(super) fn external_service(desired: &Desired) -> Option<Object> {
    let ExternalService { kind, dns_names: _, source_ranges, annotations } =
        desired.access.as_ref()?.external.as_ref()?;
    let name = desired.name.external_service();
    let port = json!({ "name": "client", "port": PORT_CLIENT, "targetPort": PORT_CLIENT, "protocol": "TCP" });
    let mut value = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": metadata(desired, &name, "external"),
        "spec": { "type": kind, "selector": selector(&desired.name), "ports": [port] },
    });
    if desired.has_application() {
        // The readiness of such a pod includes that of its application.
        value["spec"]["publishNotReadyAddresses"] = true.into();
        value["spec"]["selector"][LABEL_SERVING] = "true".into();
    }
    if !source_ranges.is_empty() {
        value["spec"]["loadBalancerSourceRanges"] = json!(source_ranges);
    }
    for (key, text) in annotations.iter().filter(|(key, _)| !key.starts_with("synod.dev/")) {
        value["metadata"]["annotations"][key] = text.clone().into();
    }
    Some(Object::with_content_hash(Kind::Service, name, value))
}

/// The NetworkPolicy rule for the client port; `None` if it has no clients. Where the spec does not say from which namespaces
/// they come, it admits everyone.
pub(super) fn ingress_rule(rules: &AccessRules) -> Option<Value> {
    let mut rule = json!({ "ports": [{ "protocol": "TCP", "port": PORT_CLIENT }] });
    if rules.external.is_none() && rules.issuers.is_empty() {
        rules.namespaces.first()?;
        let granted =
            json!({ "key": "kubernetes.io/metadata.name", "operator": "In", "values": rules.namespaces });
        rule["from"] = json!([{ "namespaceSelector": { "matchExpressions": [granted] } }]);
    }
    Some(rule)
}

/// The default NetworkPolicy rule by which members fetch the issuers' keys.
pub(super) fn egress_rule(rules: &AccessRules) -> Value {
    let port_of = |Issuer { issuer, jwks_url, .. }: &Issuer| {
        jwks_url.as_ref().unwrap_or(issuer).parse::<tonic::transport::Uri>().ok()?.port_u16()
    };
    let ports: std::collections::BTreeSet<u16> =
        rules.issuers.iter().filter_map(port_of).chain(API_SERVER_PORTS).collect();
    json!({ "ports": tcp_ports(ports) })
}
