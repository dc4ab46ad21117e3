//! Logs that have lost their quorum or are about to.

use serde_json::json;
use synod_e2e::Test;
use synod_e2e::external::ExternalObjects;
use synod_e2e::load::Load;
use synod_e2e::synod::{PODS, condition, log_manifest};
use synod_e2e::volumes::StaticVolume;

/// The peer port.
const PEER_PORT: u16 = 7400;

/// The bootstrap members are recorded but partitioned when one loses its disk. Bootstrap completes with the new disk.
#[test]
#[ignore = "suite: e2e, needs: node faults"]
fn bootstrap_member_is_lost_before_bootstrap_completes() {
    let test = Test::new("founder");
    test.install_operator();
    // No node can run this pod until the others are cut off from each other.
    let label = "e2e.synod.dev/founder";
    let volume = StaticVolume::on_labelled_node(&test, "log-2", label, &test.namespace);
    test.apply_log("log", 3, "");
    let bootstrap_pods = &PODS[..2];
    for pod in bootstrap_pods {
        test.wait(&format!("a member in {pod}"), 240, || {
            test.local().container(&test.namespace, pod, "synod").ok()
        });
        test.local().block_port(&test.namespace, pod, PEER_PORT).unwrap();
    }
    test.kubectl(&["label", "node", "node3", "--overwrite", &format!("{label}={}", test.namespace)]);
    let listed = |pod: &str| {
        let members = test.get("paxos", "log")["status"]["bootstrap"]["members"].clone();
        let member = members.as_array()?.iter().find(|member| member["pod"] == pod)?;
        member["memberId"].as_str().map(str::to_owned)
    };
    let lost = test.wait("the list of bootstrap members", 240, || listed("log-2"));
    test.kubectl(&["delete", "pvc", "data-log-2", "--wait=false"]);
    test.kubectl(&["delete", "pod", "log-2", "--wait=false"]);
    test.wait("a list with the new disk", 240, || listed("log-2").filter(|member| *member != lost));
    for pod in bootstrap_pods {
        test.local().unblock_port(&test.namespace, pod, PEER_PORT).unwrap();
    }
    test.wait_log("log", 3);
    assert_ne!(test.members("log")["log-2"], lost);
    assert_eq!(test.append("log-2", &["one"]), [1]);
    Load::start_on_host(&test, &PODS[2..]).finish(&test, &PODS);
    drop(volume);
}

/// Full disks may be why the quorum is lost. The log is Ready only once the volumes have their new size.
#[test]
#[ignore = "suite: e2e, needs: node faults"]
fn volumes_expand_without_a_quorum() {
    let test = Test::new("enlarged");
    test.install_operator();
    // As `standard`, but volumes may grow: by a driver, whose part this test plays.
    let class = "{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: growing, annotations: \
                 {defaultVolumeType: local}}, provisioner: rancher.io/local-path, volumeBindingMode: WaitForFirstConsumer, \
                 allowVolumeExpansion: true}";
    let _class = ExternalObjects::new(&test, class.into());
    let manifest = log_manifest("log", 3, "");
    test.apply(&manifest.replace("size: 64Mi", "size: 64Mi, storageClassName: growing"));
    test.wait_log("log", 3);
    let load = Load::start_on_host(&test, &PODS[..1]);
    let cut = &PODS[1..];
    cut.iter().for_each(|pod| test.local().isolate_pod(&test.namespace, pod).unwrap());
    test.wait_condition("Available", "QuorumLost", "");
    test.patch("paxos", "log", &json!({"spec": {"storage": {"size": "128Mi"}}}));
    let pvcs = PODS.map(|pod| format!("data-{pod}"));
    test.wait("every claim to grow", 60, || {
        let asks = |pvc: &String| test.get("pvc", pvc)["spec"]["resources"]["requests"]["storage"] == "128Mi";
        pvcs.iter().all(asks).then_some(())
    });
    cut.iter().for_each(|pod| test.local().reconnect_pod(&test.namespace, pod).unwrap());
    test.wait_condition("Available", "QuorumAvailable", "3 of 3");
    test.wait_condition("Ready", "Resizing", "data-log-0 has 64 MiB of 128 MiB");
    let grown = json!({"status": {"capacity": {"storage": "128Mi"}}}).to_string();
    for pvc in &pvcs {
        test.kubectl(&["patch", "pvc", pvc, "--subresource=status", "--type=merge", "-p", &grown]);
    }
    test.wait_log("log", 3);
    load.finish(&test, &PODS);
}

/// Its peer port is blocked. No other voter is removed until it is back, and appends continue.
#[test]
#[ignore = "suite: e2e, needs: node faults"]
fn voter_reachable_only_by_the_operator_is_not_live() {
    let test = Test::with_journal("heard");
    let [writer, cut] = if test.leader("log") == "log-1" { ["log-1", "log-0"] } else { ["log-0", "log-1"] };
    let load = Load::start(&test, &[writer]);
    test.local().block_port(&test.namespace, cut, PEER_PORT).unwrap();
    test.wait_condition("Degraded", "VoterDown", cut);
    test.kubectl(&["scale", "paxos/log", "--replicas=2"]);
    test.wait_condition("Ready", "Shrinking", "no live quorum");
    load.wait_for_progress(&test);
    test.local().unblock_port(&test.namespace, cut, PEER_PORT).unwrap();
    test.wait_log("log", 2);
    load.finish(&test, &PODS[..2]);
}

/// F13: no condition reports health, and no new log is bootstrapped in place of the lost one.
#[test]
#[ignore = "suite: e2e, needs: host access"]
fn f13_not_ready_after_total_data_loss() {
    let test = Test::with_log("total");
    // Nothing can be compared after the loss.
    Load::start_on_host(&test, &PODS[..1]).finish(&test, &PODS);
    let (members, cluster) = (test.members("log"), test.get("paxos", "log")["status"]["clusterId"].clone());
    test.hibernate();
    PODS.iter().for_each(|pod| test.empty_volume(pod));
    test.kubectl(&["scale", "paxos/log", "--replicas=3"]);
    test.wait("another member at each pod", 120, || {
        let now = test.members("log");
        PODS.iter()
            .all(|pod| now.get(*pod).is_some_and(|id| !id.is_empty() && *id != members[*pod]))
            .then_some(())
    });
    for (kind, status) in [("Available", "False"), ("Ready", "False"), ("Degraded", "True")] {
        let log = test.wait_condition(kind, "QuorumLost", "");
        assert_eq!(condition(&log, kind).unwrap()["status"], status, "{log}");
        assert_eq!(log["status"]["clusterId"], cluster);
    }
    assert!(test.plugin(&["why", "log"]).contains("It accepts no appends"));
    for pod in PODS {
        let append = ["exec", pod, "-c", "synod", "--", "synod", "append", "--timeout=5s", "new"];
        let rejected = test.try_kubectl(&append).expect_err("there is no log").to_string();
        assert!(rejected.contains("belongs to no cluster"), "{rejected}");
    }
}
