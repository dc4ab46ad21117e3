//! One log at several sites (docs: operate/sites.md).

mod gateway;
mod three_sites;
mod two_clusters;

use serde_json::{Value, json};
use synod_e2e::Test;
use synod_e2e::synod::condition;

/// An application that appends until it is stopped, and prints each outcome.
fn writer(test: &Test) -> Value {
    let id = json!({ "name": "ID", "valueFrom": { "fieldRef": { "fieldPath": "metadata.uid" } } });
    json!({
        "name": "journal", "image": test.image("journal"), "imagePullPolicy": "IfNotPresent", "env": [id],
        "args": ["write", "--id=$(ID)", "--until-signal", "--timeout=120", "--rate=5"],
    })
}

/// Waits until a condition of a site is true for its newest spec.
fn wait_true(test: &Test, site: &str, kind: &str) {
    test.wait(&format!("{kind} at {site}"), 600, || {
        let site = test.find("paxos", site)?;
        let is_current = site["status"]["observedGeneration"] == site["metadata"]["generation"];
        (is_current && condition(&site, kind)?["status"] == "True").then_some(())
    });
}
