//! Logs that have no quorum, or could lose it, on a real Kubernetes: O6, O11, O18 and F13.

use serde_json::json;
use synod_e2e::Test;
use synod_e2e::lent::Lent;
use synod_e2e::load::Load;
use synod_e2e::synod::{PODS, condition, journal, log, log_manifest};
use synod_e2e::volumes::OwnVolume;

/// The members' port for each other.
const PEERS: u16 = 7400;

/// O6: the first members are recorded but cannot agree yet, and one of them loses its disk. The log is formed with the
/// new disk.
#[test]
#[ignore = "suite: e2e"]
fn o6_a_founder_is_lost_before_the_log_is_formed() {
    let test = Test::new("founder");
    test.install_operator();
    // No node can run this pod until the others are cut off from each other.
    let label = "e2e.synod.dev/founder";
    let volume = OwnVolume::at(&test, "log-2", label, &test.namespace);
    test.apply_log("log", 3, "");
    let founders = &PODS[..2];
    for pod in founders {
        test.wait(&format!("a member in {pod}"), 240, || {
            test.cluster.container(&test.namespace, pod, "synod").ok()
        });
        test.cluster.port_cut(&test.namespace, pod, PEERS).unwrap();
    }
    test.kubectl(&["label", "node", "node3", "--overwrite", &format!("{label}={}", test.namespace)]);
    let listed = |pod: &str| {
        let members = test.get("paxos", "log")["status"]["bootstrap"]["members"].clone();
        let member = members.as_array()?.iter().find(|member| member["pod"] == pod)?;
        member["memberId"].as_str().map(str::to_owned)
    };
    let lost = test.wait("a list of the first members", 240, || listed("log-2"));
    test.kubectl(&["delete", "pvc", "data-log-2", "--wait=false"]);
    test.kubectl(&["delete", "pod", "log-2", "--wait=false"]);
    test.wait("a list with the new disk", 240, || listed("log-2").filter(|member| *member != lost));
    for pod in founders {
        test.cluster.port_heal(&test.namespace, pod, PEERS).unwrap();
    }
    test.wait_log("log", 3);
    assert_ne!(test.members("log")["log-2"], lost);
    assert_eq!(test.append("log-2", &["one"]), [1]);
    Load::at_sockets(&test, &PODS[2..]).ends(&test, &PODS);
    drop(volume);
}

/// O11: claims grow without a quorum too, since full disks may be what took it. The log is Ready when its volumes have
/// their new size, and not before.
#[test]
#[ignore = "suite: e2e"]
fn o11_volumes_are_enlarged_without_a_quorum() {
    let test = Test::new("enlarged");
    test.install_operator();
    // As `standard`, but volumes may grow: by a driver, whose part this test plays.
    let class = "{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: growing, annotations: \
                 {defaultVolumeType: local}}, provisioner: rancher.io/local-path, volumeBindingMode: WaitForFirstConsumer, \
                 allowVolumeExpansion: true}";
    let _class = Lent::new(&test, class.into());
    let manifest = log_manifest("log", 3, "");
    test.apply(&manifest.replace("size: 64Mi", "size: 64Mi, storageClassName: growing"));
    test.wait_log("log", 3);
    let load = Load::at_sockets(&test, &PODS[..1]);
    let cut = &PODS[1..];
    cut.iter().for_each(|pod| test.cluster.pod_isolate(&test.namespace, pod).unwrap());
    test.wait_told("Available", "QuorumLost", "");
    test.patch("paxos", "log", &json!({"spec": {"storage": {"size": "128Mi"}}}));
    let claims = PODS.map(|pod| format!("data-{pod}"));
    test.wait("every claim to grow", 60, || {
        let asks =
            |claim: &String| test.get("pvc", claim)["spec"]["resources"]["requests"]["storage"] == "128Mi";
        claims.iter().all(asks).then_some(())
    });
    cut.iter().for_each(|pod| test.cluster.pod_rejoin(&test.namespace, pod).unwrap());
    test.wait_told("Available", "QuorumAvailable", "3 of 3");
    test.wait_told("Ready", "Resizing", "data-log-0 has 64 MiB of 128 MiB");
    let grown = json!({"status": {"capacity": {"storage": "128Mi"}}}).to_string();
    for claim in &claims {
        test.kubectl(&["patch", "pvc", claim, "--subresource=status", "--type=merge", "-p", &grown]);
    }
    test.wait_log("log", 3);
    load.ends(&test, &PODS);
}

/// O18: one voter's port for its peers is cut off. It still answers the operator, but does not count: no other voter is
/// removed before it is back, and appends go on.
#[test]
#[ignore = "suite: e2e"]
fn o18_a_voter_that_only_the_operator_hears_does_not_count() {
    let test = journal("heard");
    let [writer, cut] = if test.leader("log") == "log-1" { ["log-1", "log-0"] } else { ["log-0", "log-1"] };
    let load = Load::start(&test, &[writer]);
    test.cluster.port_cut(&test.namespace, cut, PEERS).unwrap();
    test.wait_told("Degraded", "VoterDown", cut);
    test.kubectl(&["scale", "paxos/log", "--replicas=2"]);
    test.wait_told("Ready", "Shrinking", "no live quorum");
    load.goes_on(&test);
    test.cluster.port_heal(&test.namespace, cut, PEERS).unwrap();
    test.wait_log("log", 2);
    load.ends(&test, &PODS[..2]);
}

/// F13, O38: the disks of all members are lost. No condition says that all is well, and no new log is formed in place of
/// the lost one.
#[test]
#[ignore = "suite: e2e"]
fn f13_o38_after_a_total_loss_nothing_is_said_to_be_well() {
    let test = log("total");
    // Nothing can be compared after the loss.
    Load::at_sockets(&test, &PODS[..1]).ends(&test, &PODS);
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
        let log = test.wait_told(kind, "QuorumLost", "");
        assert_eq!(condition(&log, kind).unwrap()["status"], status, "{log}");
        assert_eq!(log["status"]["clusterId"], cluster);
    }
    assert!(test.plugin(&["why", "log"]).contains("It takes no appends"));
    for pod in PODS {
        let append = ["exec", pod, "-c", "synod", "--", "synod-sidecar", "append", "--timeout=5", "new"];
        let refused = test.try_kubectl(&append).expect_err("there is no log").to_string();
        assert!(refused.contains("belongs to no cluster"), "{refused}");
    }
}
