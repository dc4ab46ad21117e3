//! A second cluster, in which all is different that a cluster's owner may choose: its domain, and IPv6 addresses.

use std::path::Path;

use serde_json::Value;
use synod_cluster::{Cluster, Inside, Options, Progress, images};
use synod_e2e::Test;
use synod_e2e::load::Load;
use synod_e2e::synod::{PODS, SYSTEM};

const DOMAIN: &str = "example.internal";

/// A cluster that ends with the test.
struct Another(Cluster);

impl Another {
    fn up() -> Another {
        let root =
            synod_cluster::find_root(Path::new(env!("CARGO_MANIFEST_DIR"))).expect("this is a checkout");
        // Its Kubernetes is that of the other tests, if their cluster runs.
        let others = synod_e2e::cluster().map(|cluster| cluster.layout().inside.clone());
        let inside = Inside { domain: DOMAIN.into(), ipv6: true, ..others.unwrap_or_default() };
        let images = images::listed(&root).expect("`synod-cluster images` has built them");
        let options = Options { name: "another".into(), nodes: 2, root, link: None, inside };
        let another = Another(Cluster::new(&options).expect("the options are valid"));
        let up = another.0.up(&Progress::silent()).and_then(|()| another.0.load_images(&images));
        up.unwrap_or_else(|error| panic!("{error}"));
        another
    }
}

impl Drop for Another {
    fn drop(&mut self) {
        if let Err(error) = self.0.down(&Progress::silent()) {
            eprintln!("the second cluster is left: {error}");
        }
    }
}

fn addresses<'a>(object: &'a Value, list: &str) -> Vec<&'a str> {
    let found = object.pointer(list).and_then(Value::as_array).into_iter().flatten();
    found.filter_map(|address| address["ip"].as_str().or(address.as_str())).collect()
}

/// O22, O35: nodes, pods and Services have IPv6 addresses only, and the cluster's domain is not the usual one. The members of
/// an operator that was not told of that domain look for each other in vain. Once it is told, it forms the log from the same
/// disks, and the log grows.
#[test]
#[ignore = "suite: e2e"]
fn alone_o22_o35_a_log_on_ipv6_under_a_domain_that_was_told_late() {
    let another = Another::up();
    let test = Test::on(another.0.clone(), "another");
    test.install_operator();
    test.apply_log("log", 3, ", service: {ports: [{port: 80}]}");
    let wrong = format!("log-1.log-peers.{}.svc.cluster.local", test.namespace);
    test.wait("a member to look for its peers in vain", 120, || {
        let log = test.try_kubectl(&["logs", "log-0", "-c", "synod"]).ok()?;
        log.lines().any(|line| line.contains(&wrong) && line.contains("dns error")).then_some(())
    });
    let domain = format!("SYNOD_CLUSTER_DOMAIN={DOMAIN}");
    test.kubectl(&["-n", SYSTEM, "set", "env", "deployment/synod-operator", &domain]);
    test.wait_log("log", 3);

    assert_eq!(test.append("log-0", &["one"]), [1]);
    let load = Load::at_sockets(&test, &PODS[..1]);
    test.kubectl(&["scale", "paxos/log", "--replicas=4"]);
    test.wait_log("log", 4);
    assert_eq!(test.append("log-3", &["two"]).len(), 1);
    assert_eq!(test.own_entries("log-1"), ["one", "two"]);
    load.ends(&test, &PODS);
    for pod in PODS {
        let pod = test.get("pod", pod);
        assert!(
            matches!(addresses(&pod, "/status/podIPs")[..], [ip] if ip.contains(':')),
            "{}",
            pod["status"]
        );
    }
    let service = test.get("service", "log");
    assert!(matches!(addresses(&service, "/spec/clusterIPs")[..], [ip] if ip.contains(':')), "{service}");
}
