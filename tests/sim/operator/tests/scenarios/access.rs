//! Remote access: grants, connection ConfigMaps, and the rotation of a CA that clients hold copies of.

use serde_json::{Value, json};
use synod_operator::tls::{has_hosts, split_bundle};
use synod_opsim::api::{CLUSTER, CONFIG_MAP};
use synod_opsim::run::Scenario;

use super::certificates::{LoadedCertificates, reload, secret_field, trusts};
use super::{CA, KEY_PAIRS, PEERS, annotate, formed, pod, with_tls};

const EXTERNAL: &str = "/api/v1/namespaces/ns/services/demo-external";

fn copy(namespace: &str) -> String {
    format!("/api/v1/namespaces/{namespace}/configmaps/synod.ns.demo")
}

/// A `spec.access` with one grant for a ServiceAccount in each namespace.
fn access(namespaces: &[&str]) -> Value {
    let accounts: Vec<Value> =
        namespaces.iter().map(|at| json!({ "namespace": at, "name": "worker" })).collect();
    json!({ "grants": [{ "name": "workers", "serviceAccounts": accounts, "allow": ["append"] }] })
}

fn with_access(access: Value) -> Scenario {
    let mut s = formed(json!({ "tls": { "mode": "Managed" }, "access": access }));
    load_grants(&mut s);
    assert_eq!(s.condition("AccessReady"), ("True", "AsDesired"));
    s
}

/// The kubelets update the pods' files, and the members load them.
pub(super) fn load_grants(s: &mut Scenario) {
    let file: Value =
        serde_json::from_str(s.object(CONFIG_MAP)["data"]["access.json"].as_str().unwrap()).unwrap();
    for uid in s.pods() {
        s.members.access_versions.insert(uid, file["version"].as_str().unwrap().to_owned());
    }
    s.run_for(12);
}

fn published_bundle(s: &Scenario, namespace: &str) -> String {
    s.object(&copy(namespace))["data"]["ca.crt"].as_str().unwrap_or_default().to_owned()
}

#[test]
fn grants_change_without_a_restart_and_the_status_follows_the_members() {
    let mut s = with_access(access(&["web", "billing"]));
    let (pods, endpoint) = (s.pods(), "https://demo-peers.ns.svc.cluster.local:7403");
    for namespace in ["ns", "web", "billing"] {
        assert_eq!(s.object(&copy(namespace))["data"]["endpoint"], endpoint);
        assert_eq!(published_bundle(&s, namespace), secret_field(&s, KEY_PAIRS, "ca.crt"));
    }
    s.apply(json!({ "access": access(&["web"]) }));
    assert!(
        s.server.get(&copy("billing")).is_none() && !s.object(CONFIG_MAP).to_string().contains("billing")
    );
    assert_eq!(s.condition("AccessReady"), ("False", "GrantsPending"));
    let version = s.status()["access"]["version"].clone();
    assert_eq!(s.object(&pod(2))["metadata"]["annotations"]["synod.dev/access-version"], version);
    load_grants(&mut s);
    assert_eq!(
        (s.condition("AccessReady").0, &s.status()["members"][2]["accessVersion"]),
        ("True", &version)
    );
    assert_eq!(s.pods(), pods);

    s.writes.clear();
    s.run_for(300);
    assert!(s.writes.iter().all(|write| write.ends_with("/status")), "{:?}", s.writes);
    s.server.remove(&copy("web"));
    s.server.edit(&copy("ns"), &json!({ "immutable": true, "data": { "endpoint": "https://elsewhere:1" } }));
    s.run_for(75);
    assert!(["web", "ns"].iter().all(|at| s.object(&copy(at))["data"]["endpoint"] == endpoint));
    assert!(s.object(&copy("ns"))["immutable"].is_null());
}

#[test]
fn certificates_get_the_names_that_clients_dial() {
    let mut s = with_tls();
    let has_host =
        |s: &Scenario, host: &str| has_hosts(&secret_field(s, KEY_PAIRS, "demo-1.crt"), &[host.into()]);
    s.apply(json!({ "access": access(&["web"]) }));
    assert!(has_host(&s, "demo-peers.ns.svc.cluster.local") && !has_host(&s, "shop.example"));
    let pods = s.pods();
    s.apply(
        json!({ "access": { "external": { "type": "NodePort", "dnsNames": ["shop.example", "10.0.0.1"] } } }),
    );
    assert!(has_host(&s, "10.0.0.1") && !has_host(&s, "10.0.0.2"));
    assert!(has_host(&s, "shop.example") && s.object(EXTERNAL)["spec"]["type"] == "NodePort");
    assert_eq!(s.pods(), pods);

    s.apply(json!({ "access": null }));
    assert!([EXTERNAL, &copy("web"), &copy("ns")].iter().all(|path| s.server.get(path).is_none()));
    assert!(s.status()["access"].is_null() && !s.status().to_string().contains("AccessReady"));
    s.assert_ready();
}

#[test]
fn access_is_not_ready_while_a_change_is_paused_or_rejected() {
    let mut s = with_access(access(&["web"]));
    s.reject("PATCH", "/services/demo-external", 422);
    s.apply(json!({ "access": { "external": { "dnsNames": ["shop.example"] } } }));
    load_grants(&mut s);
    assert_eq!(s.condition("AccessReady"), ("False", "Rejected"));
    s.apply(json!({ "paused": true, "access": null }));
    assert_eq!(s.condition("AccessReady"), ("False", "Paused"));
    assert!(s.server.get(&copy("web")).is_some());
}

#[test]
fn foreign_config_map_is_reported_and_left_alone() {
    let mut s = with_access(access(&["web"]));
    let labels = json!({ "synod.dev/log": "other", "synod.dev/log-namespace": "ns" });
    let metadata = json!({ "name": "synod.ns.demo", "namespace": "billing", "labels": labels });
    s.server.insert(&copy("billing"), json!({ "metadata": metadata, "data": { "own": "data" } }));
    let before = s.object(&copy("billing"));
    s.apply(json!({ "access": access(&["web", "billing"]) }));
    load_grants(&mut s);
    s.assert_message("AccessReady", "in namespace billing is not labelled for this log");
    s.assert_ready();
    s.apply(json!({ "access": access(&["web"]) }));
    assert_eq!(s.object(&copy("billing")), before);
}

/// Runs for `seconds`, while the members reload their certificates. Returns whether they still present ones that `bundle` covers.
fn is_trusted_after(s: &mut Scenario, seconds: i64, bundle: &str) -> bool {
    let mut loaded = LoadedCertificates::new();
    for _ in 0..seconds / 20 {
        (0..3).for_each(|ordinal| reload(s, &mut loaded, ordinal));
        s.run_for(20);
    }
    (0..3).all(|ordinal| trusts(bundle, &secret_field(s, KEY_PAIRS, &format!("demo-{ordinal}.crt"))))
}

#[test]
fn members_use_a_new_ca_only_after_clients_have_it() {
    let mut access = access(&["web", "billing"]);
    access["caRotationDelay"] = "5m".into();
    let mut s = with_access(access);
    let old = published_bundle(&s, "billing");
    s.reject("PATCH", "/namespaces/billing/", 403);
    annotate(&mut s, CLUSTER, "synod.dev/rotate-ca", "1");
    assert!(is_trusted_after(&mut s, 400, &old), "one namespace lacks the new CA");
    s.assert_message("AccessReady", "cannot write the ConfigMap synod.ns.demo in namespace billing");
    assert_eq!(split_bundle(&published_bundle(&s, "web")).len(), 2);

    // A certificate that is issued meanwhile must be from the old CA too.
    s.edit(json!({ "access": { "external": { "dnsNames": ["shop.example"] } } }));
    s.clear_rejections();
    assert!(is_trusted_after(&mut s, 280, &old), "the kubelets need time");
    assert!(has_hosts(&secret_field(&s, KEY_PAIRS, "demo-0.crt"), &["shop.example".into()]));
    let both = published_bundle(&s, "billing");
    assert!(is_trusted_after(&mut s, 160, &both) && !is_trusted_after(&mut s, 0, &old));
    assert_eq!(split_bundle(&published_bundle(&s, "billing")), split_bundle(&secret_field(&s, CA, "ca.crt")));
}

#[test]
fn one_namespace_cannot_hold_a_rotation_forever() {
    let mut s = with_access(access(&["billing"]));
    let old = published_bundle(&s, "billing");
    s.reject("PATCH", "/namespaces/billing/", 403);
    annotate(&mut s, CLUSTER, "synod.dev/rotate-ca", "1");
    assert!(is_trusted_after(&mut s, 60, &old));
    s.skip(24 * 3_600);
    assert!(!is_trusted_after(&mut s, 200, &old));
}

#[test]
fn config_maps_are_collected_when_the_log_is_gone() {
    let mut s = with_access(access(&["web"]));
    s.checks_invariants = false;
    for gone in [CLUSTER, PEERS] {
        assert_eq!(s.collect_garbage(), None);
        assert!(s.server.get(&copy("web")).is_some(), "{gone} still exists");
        s.server.remove(gone);
    }
    assert_eq!(s.collect_garbage(), None);
    assert!(s.server.get(&copy("web")).is_none() && s.server.get(&copy("ns")).is_none());
}
