//! Runs a log on a second Kubernetes cluster with only IPv6 addresses and a custom cluster domain.

use serde_json::Value;
use synod_cluster::ClusterConfig;
use synod_e2e::Test;
use synod_e2e::load::Load;
use synod_e2e::synod::{PODS, SYSTEM};

use super::second_cluster::SecondCluster;

const DOMAIN: &str = "example.internal";

fn addresses<'a>(object: &'a Value, list: &str) -> Vec<&'a str> {
    let found = object.pointer(list).and_then(Value::as_array).into_iter().flatten();
    found.filter_map(|address| address["ip"].as_str().or(address.as_str())).collect()
}

/// Members cannot resolve each other until the operator is configured with the cluster domain. It then bootstraps the
/// log from the same disks, and scales it up.
#[test]
#[ignore = "suite: e2e, needs: the local cluster"]
fn exclusive_log_runs_on_ipv6_with_a_custom_cluster_domain() {
    let second =
        SecondCluster::up("ipv6", |shared| ClusterConfig { domain: DOMAIN.into(), ipv6: true, ..shared });
    let test = Test::on(second.0.clone(), "ipv6");
    test.install_operator();
    test.apply_log("log", 3, ", service: {ports: [{port: 80}]}");
    let wrong = format!("log-1.log-peers.{}.svc.cluster.local", test.namespace);
    test.wait("a member to fail to resolve its peers", 120, || {
        let log = test.try_kubectl(&["logs", "log-0", "-c", "synod"]).ok()?;
        log.lines().any(|line| line.contains(&wrong) && line.contains("dns error")).then_some(())
    });
    let domain = format!("SYNOD_CLUSTER_DOMAIN={DOMAIN}");
    test.kubectl(&["-n", SYSTEM, "set", "env", "deployment/synod-operator", &domain]);
    test.wait_log("log", 3);

    assert_eq!(test.append("log-0", &["one"]), [1]);
    let load = Load::start_on_host(&test, &PODS[..1]);
    test.scale(4);
    assert_eq!(test.append("log-3", &["two"]).len(), 1);
    assert_eq!(test.test_entries("log-1"), ["one", "two"]);
    load.finish(&test, &PODS);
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
