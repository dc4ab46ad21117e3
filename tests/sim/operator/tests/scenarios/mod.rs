//! Scripted scenarios: the real reconcile against the simulated Kubernetes, with one chosen fault or edit each.

mod access;
mod adoption;
mod applications;
mod backup;
mod budget;
mod certificates;
mod changes;
mod deletion;
mod machines;
mod membership;
mod migration;
mod nodes;
mod objects;
mod races;
mod recovery;
mod rejections;
mod releases;
mod rollouts;
mod sites;
mod takeover;
mod tiering;
mod upgrades;
mod zones;

use serde_json::{Value, json};
use synod_operator::mutants::{self, Mutant};
use synod_opsim::api::{PODS, PVCS};
use synod_opsim::run::Scenario;

const CA: &str = "/api/v1/namespaces/ns/secrets/demo-synod-ca";
const KEY_PAIRS: &str = "/api/v1/namespaces/ns/secrets/demo-synod-tls";
const PEERS: &str = "/api/v1/namespaces/ns/services/demo-peers";

/// Activates the mutant that the mutation test names in `SYNOD_MUTANT`.
fn activate_mutant() {
    mutants::activate(std::env::var("SYNOD_MUTANT").ok().map(|name| Mutant::from_name(&name).unwrap()));
}

fn new(spec: Value) -> Scenario {
    activate_mutant();
    Scenario::new(spec)
}

fn formed(spec: Value) -> Scenario {
    activate_mutant();
    Scenario::formed(spec)
}

fn with_tls() -> Scenario {
    formed(json!({ "tls": { "mode": "Managed" } }))
}

fn pod(ordinal: u32) -> String {
    format!("{PODS}/demo-{ordinal}")
}

fn pvc(ordinal: u32) -> String {
    format!("{PVCS}/data-demo-{ordinal}")
}

/// Sets an annotation, or removes it if `value` is null.
fn annotate(s: &mut Scenario, path: &str, key: &str, value: impl Into<Value>) {
    s.server.edit(path, &json!({ "metadata": { "annotations": { key: value.into() } } }));
}

/// Cuts the member at an ordinal off from its peers and from the operator.
fn disconnect(s: &mut Scenario, ordinal: u32) {
    let uid = s.pod_uid(ordinal);
    s.members.partitioned.insert(uid.clone());
    s.members.unreachable.insert(uid);
}
