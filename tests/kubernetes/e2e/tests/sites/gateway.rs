//! A slow network between two local clusters, whose pods have the same addresses and no route to each other.

use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};
use synod_e2e::Test;

/// Number of a site's pods that get an address in the other cluster.
const PODS: u8 = 3;

/// The addresses at which one cluster reaches the pods of a site in the other. They go with this value.
pub(super) struct Gateway {
    relay: Child,
    watch: Child,
}

/// The DNS domain of those addresses.
pub(super) fn domain(near: &Test, site: &str) -> String {
    format!("{site}-gateway.{}.svc.cluster.local", near.namespace)
}

impl Gateway {
    /// Lets `near` reach the pods of `site`, which runs in `far`.
    pub(super) fn start(near: &Test, far: &Test, site: &str) -> Gateway {
        let pods: Vec<(String, String)> =
            (0..PODS).map(|n| (format!("{site}-{n}"), format!("10.251.0.{}", n + 1))).collect();
        let [near_network, far_network] = [near, far].map(|test| test.local().layout().netns());
        for (_, address) in &pods {
            let added = Command::new("ip")
                .args(["-n", &near_network, "address", "replace", address, "dev", "lo"])
                .status();
            assert!(added.unwrap().success());
        }
        publish(near, site, &pods);
        let format = r#"jsonpath={.metadata.name} {.status.podIP}{"\n"}"#;
        let arguments = ["-n", &far.namespace, "get", "pods", "--watch", "-o", format];
        let mut watch = far.cluster.kubectl().args(arguments).stdout(Stdio::piped()).spawn().unwrap();
        let relay = Command::new("python3")
            .arg(synod_e2e::root().join("tests/kubernetes/e2e/tests/sites/gateway.py"))
            .args([near_network, far_network])
            .args(pods.iter().map(|(pod, address)| format!("{pod}={address}")))
            .stdin(watch.stdout.take().unwrap())
            .spawn();
        Gateway { relay: relay.unwrap(), watch }
    }
}

/// Gives each pod a DNS name in `near`, through a headless Service without a selector.
fn publish(near: &Test, site: &str, pods: &[(String, String)]) {
    let name = format!("{site}-gateway");
    let service = json!({ "apiVersion": "v1", "kind": "Service", "metadata": { "name": name }, "spec": { "clusterIP": "None" } });
    let endpoints: Value =
        pods.iter().map(|(pod, address)| json!({ "hostname": pod, "addresses": [address] })).collect();
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4", "endpoints": endpoints,
        "metadata": { "name": name, "labels": { "kubernetes.io/service-name": name } }, "ports": [{ "port": 7400 }],
    });
    near.apply(&format!("{service}\n---\n{slice}"));
}

impl Drop for Gateway {
    fn drop(&mut self) {
        for child in [&mut self.relay, &mut self.watch] {
            drop(child.kill().and_then(|()| child.wait()));
        }
    }
}
