//! One log at several sites (docs: operate/sites.md).

mod gateway;
mod three_sites;
mod two_clusters;

use serde_json::{Value, json};
use synod_e2e::Test;
use synod_e2e::synod::condition;

use crate::guides::{Reader, SITES};

/// Defines `add_context NAME KUBECONFIG`, which gives the reader a context with the test's namespace.
const ADD_CONTEXT: &str = r#"
unset KUBECONFIG
add_context() {
  kubectl config view --kubeconfig "$2" --flatten --minify -o json | python3 -c '
import json, sys
config, (_, name, namespace) = json.load(sys.stdin), sys.argv
for kind in "clusters", "users", "contexts":
    config[kind][0]["name"] = name
config["contexts"][0]["context"] = {"cluster": name, "user": name, "namespace": namespace}
json.dump(config | {"current-context": name}, sys.stdout)' "$1" "$NAMESPACE" > "$1.json"
  export KUBECONFIG="${KUBECONFIG:+$KUBECONFIG:}$PWD/$1.json"
}
"#;

/// A reader of the guide, with a context for the cluster of each of these tests.
fn start_reader(test: &Test, contexts: &[(&str, &Test)]) -> Reader {
    let mut setup = ADD_CONTEXT.to_owned();
    for (name, site) in contexts {
        setup += &format!("add_context {name} '{}'\n", site.local().kubeconfig().display());
    }
    Reader::start(test, SITES, &setup)
}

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
