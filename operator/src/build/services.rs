//! The Services, the peers' addresses and the network policy.

use serde_json::{Value, json};

use crate::crd::{AppNetworkPolicy, ClientService, Tracing};
use crate::model::names::{PORT_ADMIN, PORT_CLIENT, PORT_HEALTH, PORT_PEER};
use crate::validate::Desired;

use super::{Kind, Object, access, backup, metadata, selector, tcp_ports};

/// The addresses of the pods that are expected, one per line, the access file and the backup file. The members reread
/// all of them.
pub(super) fn config_map(desired: &Desired, size: u32) -> Object {
    let name = desired.name.config_map();
    // Each other name would cost DNS queries for ever. A member whose file lacks a new pod learns of it when that pod dials.
    let is_standby = desired.restore.as_ref().is_some_and(|source| source.standby);
    let count = if is_standby { size } else { size.max(desired.replicas) };
    let hosts = (0..count).map(|o| format!("{}:{PORT_PEER}\n", desired.name.host(o)));
    let mut value = json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": metadata(desired, &name, "config"),
        "data": { "peers": hosts.collect::<String>() },
    });
    if let Some(rules) = &desired.access {
        value["data"][access::ACCESS_FILE] = access::access_file(&desired.name, rules).to_string().into();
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
        value["data"][backup::BACKUP_FILE] = file.to_string().into();
    }
    Object::with_content_hash(Kind::ConfigMap, name, value)
}

/// The headless Service, which gives every pod a DNS name as soon as it has an address: members must find
/// each other before they are ready.
pub(super) fn peer_service(desired: &Desired) -> Object {
    let name = desired.name.peer_service();
    let mut ports = vec![("peer", PORT_PEER), ("admin", PORT_ADMIN)];
    ports.extend(desired.access.as_ref().map(|_| ("client", PORT_CLIENT)));
    let port = |(name, port)| json!({ "name": name, "port": port, "targetPort": port, "protocol": "TCP" });
    let value = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": metadata(desired, &name, "peers"),
        "spec": {
            "clusterIP": "None",
            "publishNotReadyAddresses": true,
            "selector": selector(&desired.name),
            "ports": ports.into_iter().map(port).collect::<Vec<_>>(),
        },
    });
    Object::with_content_hash(Kind::Service, name, value)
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
    let value = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": metadata(desired, &name, "service"),
        "spec": { "selector": selector(&desired.name), "ports": ports },
    });
    Some(Object::with_content_hash(Kind::Service, name, value))
}

/// The ports of DNS servers. Where they run in pods, most network plugins compare the pods' own port, which is 5353
/// on OpenShift.
fn dns_ports() -> Value {
    let port = |port: u16| ["UDP", "TCP"].map(|protocol| json!({ "protocol": protocol, "port": port }));
    [port(53), port(5353)].concat().into()
}

/// The application's rules, and those for the peers, the operator, remote clients and the health
/// port. docs: design/operator-rules.md, "Network".
pub(super) fn network_policy(desired: &Desired) -> Option<Object> {
    // With an empty list, only the members and the operator have access.
    let AppNetworkPolicy { app_ingress, app_egress, issuer_egress, backup_egress } =
        desired.spec.network_policy.as_ref()?;
    let tcp = |port: u16| tcp_ports([port]);
    let mut ingress: Vec<Value> = app_ingress.iter().cloned().map(Value::Object).collect();
    ingress.push(json!({
        "from": [{ "podSelector": { "matchLabels": selector(&desired.name) } }],
        "ports": tcp(PORT_PEER),
    }));
    ingress.push(json!({
        "from": [{
            "namespaceSelector": {},
            "podSelector": { "matchLabels": { "app.kubernetes.io/name": "synod-operator" } },
        }],
        "ports": tcp(PORT_ADMIN),
    }));
    ingress.push(json!({ "ports": tcp(PORT_HEALTH) }));
    ingress.extend(desired.access.as_ref().and_then(access::ingress_rule));
    let name = desired.name.name.clone();
    let mut value = json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": metadata(desired, &name, "network"),
        "spec": {
            "podSelector": { "matchLabels": selector(&desired.name) },
            "policyTypes": ["Ingress"],
            "ingress": ingress,
        },
    });
    if let Some(rules) = app_egress {
        let mut egress: Vec<Value> = rules.iter().cloned().map(Value::Object).collect();
        egress.push(json!({
            "to": [{ "podSelector": { "matchLabels": selector(&desired.name) } }],
            "ports": tcp(PORT_PEER),
        }));
        egress.push(json!({ "ports": dns_ports() }));
        if let Some(port) = desired.spec.tracing.as_ref().and_then(Tracing::port) {
            egress.push(json!({ "ports": tcp(port) }));
        }
        match (&desired.access, issuer_egress) {
            (Some(_), Some(rules)) => egress.extend(rules.iter().cloned().map(Value::Object)),
            (Some(rules), None) => egress.push(access::egress_rule(rules)),
            (None, _) => {}
        }
        match backup_egress.as_ref().filter(|_| desired.archive_locations().next().is_some()) {
            Some(rules) => egress.extend(rules.iter().cloned().map(Value::Object)),
            None => egress.extend(backup::egress_rules(desired)),
        }
        value["spec"]["policyTypes"] = json!(["Ingress", "Egress"]);
        value["spec"]["egress"] = egress.into();
    }
    Some(Object::with_content_hash(Kind::NetworkPolicy, name, value))
}
