//! The Services, the peers' addresses and the network policy.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ConfigMap, Service, ServiceSpec};
use k8s_openapi::api::networking::v1::{
    NetworkPolicy, NetworkPolicyEgressRule, NetworkPolicyIngressRule, NetworkPolicyPeer, NetworkPolicySpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde_json::{Value, json};

use crate::crd::{AppNetworkPolicy, ClientService, RawObject, Tracing};
use crate::model::names::{PORT_ADMIN, PORT_CLIENT, PORT_HEALTH, PORT_PEER};
use crate::validate::Desired;

use super::parts::{matching, policy_port, service_port, tcp_ports, words};
use super::{Kind, Object, access, backup, metadata, selector};

/// The addresses of the pods that are expected, one per line, the access file and the backup file. The members reread
/// all of them.
pub(super) fn config_map(desired: &Desired, size: u32) -> Object {
    let name = desired.name.config_map();
    // Each other name would cost DNS queries for ever. A member whose file lacks a new pod learns of it when that pod dials.
    let is_standby = desired.restore.as_ref().is_some_and(|source| source.standby);
    let count = if is_standby { size } else { size.max(desired.replicas) };
    let hosts = (0..count).map(|ordinal| desired.name.host(ordinal)).chain(remote_hosts(desired));
    let hosts = hosts.map(|host| format!("{host}:{PORT_PEER}\n"));
    let mut data = BTreeMap::from([("peers".to_owned(), hosts.collect::<String>())]);
    if let Some(rules) = &desired.access {
        data.insert(access::ACCESS_FILE.into(), access::access_file(&desired.name, rules).to_string());
    }
    if let Some(policy) = &desired.backup {
        let mut file = backup::backup_file(policy);
        // A clone of the volumes has the same paths and names, but another PaxosCluster.
        file["backup"]["owner"] = desired.name.uid.clone().into();
        if let Some(takeover) = desired.takeover {
            // Members read it before they serve, whereas the operator's request needs a leader.
            let [source, successor] = [takeover.source, takeover.successor].map(|id| id.to_string());
            file["takeover"] = json!({ "source": source, "successor": successor, "index": takeover.index });
        }
        data.insert(backup::BACKUP_FILE.into(), file.to_string());
    }
    let map =
        ConfigMap { metadata: metadata(desired, &name, "config"), data: Some(data), ..ConfigMap::default() };
    Object::with_content_hash(Kind::ConfigMap, name, map)
}

/// The DNS names of the pods that are expected at the other sites.
fn remote_hosts(desired: &Desired) -> Vec<String> {
    let mut hosts = Vec::new();
    for site in desired.sites.iter().flat_map(|sites| &sites.others) {
        for domain in &site.domains {
            hosts.extend(site.ordinals.iter().map(|ordinal| format!("{}.{domain}", site.name.pod(*ordinal))));
        }
    }
    hosts
}

/// The headless Service, which gives every pod a DNS name as soon as it has an address: members must find
/// each other before they are ready.
pub(super) fn peer_service(desired: &Desired) -> Object {
    let name = desired.name.peer_service();
    let mut ports = vec![service_port("peer", PORT_PEER), service_port("admin", PORT_ADMIN)];
    ports.extend(desired.access.as_ref().map(|_| service_port("client", PORT_CLIENT)));
    let spec = ServiceSpec {
        cluster_ip: Some("None".into()),
        publish_not_ready_addresses: Some(true),
        selector: Some(selector(&desired.name)),
        ports: Some(ports),
        ..ServiceSpec::default()
    };
    let service = Service { metadata: metadata(desired, &name, "peers"), spec: Some(spec), status: None };
    Object::with_content_hash(Kind::Service, name, service)
}

/// The application's own Service, if it has ports.
pub(super) fn client_service(desired: &Desired) -> Option<Object> {
    let ClientService { ports } = desired.spec.service.as_ref()?;
    if ports.is_empty() {
        return None;
    }
    let ports: Vec<Value> = ports
        .iter()
        .map(|port| {
            let mut port = port.clone();
            // These server defaults are part of the merge key: without them, apply sees two different ports.
            port.entry("protocol").or_insert_with(|| "TCP".into());
            Value::Object(port)
        })
        .collect();
    let name = desired.name.client_service();
    let spec = ServiceSpec { selector: Some(selector(&desired.name)), ..ServiceSpec::default() };
    let mut service =
        json!(Service { metadata: metadata(desired, &name, "service"), spec: Some(spec), status: None });
    service["spec"]["ports"] = ports.into();
    Some(Object::with_content_hash(Kind::Service, name, service))
}

/// The ports of DNS servers. Where they run in pods, most network plugins compare the pods' own port, which is 5353
/// on OpenShift.
fn dns_rule() -> NetworkPolicyEgressRule {
    let ports =
        [53, 5353].into_iter().flat_map(|port| ["UDP", "TCP"].map(|protocol| policy_port(protocol, port)));
    NetworkPolicyEgressRule { to: None, ports: Some(ports.collect()) }
}

/// `None` stands for any address: a selector cannot name the pods of another Kubernetes cluster.
fn members(desired: &Desired) -> Option<Vec<NetworkPolicyPeer>> {
    if desired.has_other_sites() {
        return None;
    }
    Some(vec![NetworkPolicyPeer { pod_selector: matching(selector(&desired.name)), ..Default::default() }])
}

/// The rules for the peers, the operator, the health port and remote clients.
fn own_ingress(desired: &Desired) -> Vec<NetworkPolicyIngressRule> {
    let operator = NetworkPolicyPeer {
        namespace_selector: Some(LabelSelector::default()),
        pod_selector: matching([("app.kubernetes.io/name".into(), "synod-operator".into())].into()),
        ip_block: None,
    };
    let operators = (!desired.has_other_sites()).then(|| vec![operator]);
    let mut rules = vec![
        NetworkPolicyIngressRule { from: members(desired), ports: tcp_ports([PORT_PEER]) },
        NetworkPolicyIngressRule { from: operators, ports: tcp_ports([PORT_ADMIN]) },
        NetworkPolicyIngressRule { from: None, ports: tcp_ports([PORT_HEALTH]) },
    ];
    rules.extend(desired.access.as_ref().and_then(access::ingress_rule));
    rules
}

fn user_rules(rules: &[RawObject]) -> Vec<Value> {
    rules.iter().cloned().map(Value::Object).collect()
}

/// The application's rules, and those that the members need. docs: design/operator-rules.md, "Network".
pub(super) fn network_policy(desired: &Desired) -> Option<Object> {
    // With an empty list, only the members and the operator have access.
    let AppNetworkPolicy { app_ingress, app_egress, issuer_egress, backup_egress } =
        desired.spec.network_policy.as_ref()?;
    let name = desired.name.name.clone();
    let spec = NetworkPolicySpec {
        pod_selector: matching(selector(&desired.name)),
        policy_types: words(if app_egress.is_some() { &["Ingress", "Egress"] } else { &["Ingress"] }),
        ..NetworkPolicySpec::default()
    };
    let mut policy = json!(NetworkPolicy { metadata: metadata(desired, &name, "network"), spec: Some(spec) });
    let mut ingress = user_rules(app_ingress);
    ingress.extend(own_ingress(desired).iter().map(|rule| json!(rule)));
    policy["spec"]["ingress"] = ingress.into();
    if let Some(rules) = app_egress {
        let mut egress = user_rules(rules);
        egress.push(json!(NetworkPolicyEgressRule { to: members(desired), ports: tcp_ports([PORT_PEER]) }));
        egress.push(json!(dns_rule()));
        if let Some(port) = desired.spec.tracing.as_ref().and_then(Tracing::port) {
            egress.push(json!(NetworkPolicyEgressRule { to: None, ports: tcp_ports([port]) }));
        }
        match (&desired.access, issuer_egress) {
            (Some(_), Some(rules)) => egress.extend(user_rules(rules)),
            (Some(rules), None) => egress.push(json!(access::egress_rule(rules))),
            (None, _) => {}
        }
        match backup_egress.as_ref().filter(|_| desired.archive_locations().next().is_some()) {
            Some(rules) => egress.extend(user_rules(rules)),
            None => egress.extend(backup::egress_rules(desired).iter().map(|rule| json!(rule))),
        }
        policy["spec"]["egress"] = egress.into();
    }
    Some(Object::with_content_hash(Kind::NetworkPolicy, name, policy))
}
