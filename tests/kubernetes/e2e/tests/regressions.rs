//! Regression tests for operator bugs found on a real Kubernetes: rejected objects and templates, drift, placement,
//! deleted PVCs. Those that could lose data are in `data_safety.rs`.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::os::fd::AsRawFd;

use serde_json::{Value, json};
use synod_e2e::Test;
use synod_e2e::external::{ExternalObjects, FORBIDDEN};
use synod_e2e::load::Load;
use synod_e2e::synod::{PODS, condition, lose_disk, wait_event};
use synod_e2e::volumes::{FrozenDisk, StaticVolume};

/// The creation time of each pod, and the restart counts of its containers.
fn pod_starts(test: &Test, pods: &[&str]) -> Vec<Value> {
    let reported = |pod: &&str| {
        let pod = test.get("pod", pod);
        let count = |list: &str| -> Vec<Value> {
            let containers = pod["status"][list].as_array().cloned().unwrap_or_default();
            containers.iter().map(|container| container["restartCount"].clone()).collect()
        };
        let counts = [count("initContainerStatuses"), count("containerStatuses")].concat();
        json!([pod["metadata"]["uid"], counts])
    };
    pods.iter().map(reported).collect()
}

/// The Service has a duplicate port, which only the API server detects.
#[test]
#[ignore = "suite: e2e, needs: host access"]
fn rejected_service_is_reported_and_blocks_nothing() {
    let test = Test::with_log("refusal");
    let load = Load::start_on_host(&test, &PODS[..1]);
    let twice = json!([{"name": "one", "port": 80}, {"name": "two", "port": 80}]);
    test.patch("paxos", "log", &json!({"spec": {"service": {"ports": twice}}}));
    test.wait_condition("Ready", "Rejected", "duplicate entries");
    wait_event(&test, "duplicate entries");
    lose_disk(&test, "log-2");
    test.kubectl(&["scale", "paxos/log", "--replicas=4"]);
    test.wait_voters(4);
    test.patch("paxos", "log", &json!({"spec": {"service": {"ports": [{"port": 80}]}}}));
    test.wait_log("log", 4);
    load.finish(&test, &PODS);
}

/// While an admission policy denies pod updates, the budget still protects the quorum, a lost disk is replaced, and the
/// log scales up.
#[test]
#[ignore = "suite: e2e, needs: node faults"]
fn denied_pod_labels_block_nothing() {
    let test = Test::with_log("labels");
    let load = Load::start_on_host(&test, &PODS[..1]);
    test.wait_budget(1);
    let policy = ExternalObjects::deny(&test, "UPDATE", "pods", &["label", "pod", "log-0", "some=label"]);
    test.local().isolate_pod(&test.namespace, "log-2").expect("the pod runs");
    test.wait_condition("Stalled", "Rejected", FORBIDDEN);
    test.wait_budget(0);
    let rejected = test.evict("log-1").expect_err("one voter would be left").to_string();
    assert!(rejected.contains("disruption budget"), "{rejected}");
    test.local().reconnect_pod(&test.namespace, "log-2").expect("the pod runs");
    lose_disk(&test, "log-2");
    test.kubectl(&["scale", "paxos/log", "--replicas=4"]);
    test.wait_voters(4);
    drop(policy);
    test.wait_log("log", 4);
    assert_eq!(test.get("pod", "log-3")["metadata"]["labels"]["synod.dev/role"], "voter");
    load.finish(&test, &PODS);
}

/// The PVCs are deleted as soon as the policy allows it.
#[test]
#[ignore = "suite: e2e, needs: host access"]
fn denied_pvc_deletion_does_not_block_scale_down() {
    let test = Test::with_log("protected");
    let load = Load::start_on_host(&test, &PODS[..1]);
    let policy =
        ExternalObjects::deny(&test, "DELETE", "persistentvolumeclaims", &["delete", "pvc", "data-log-2"]);
    test.kubectl(&["scale", "paxos/log", "--replicas=1"]);
    test.wait_voters(1);
    test.wait_condition("Stalled", "Rejected", "deleting PVC data-log-1");
    drop(policy);
    test.wait("one claim", 120, || {
        (test.kubectl(&["get", "pvc", "-o", "name"]).lines().count() == 1).then_some(())
    });
    test.wait_log("log", 1);
    load.finish(&test, &PODS[..1]);
}

#[test]
#[ignore = "suite: e2e, needs: host access"]
fn denied_statefulset_update_does_not_block_repair() {
    let test = Test::with_log("frozen");
    let load = Load::start_on_host(&test, &PODS[..1]);
    let policy =
        ExternalObjects::deny(&test, "UPDATE", "statefulsets", &["annotate", "statefulset", "log", "a=b"]);
    test.kubectl(&["scale", "paxos/log", "--replicas=4"]);
    test.wait_condition("Stalled", "Rejected", "changing the size of StatefulSet log");
    lose_disk(&test, "log-2");
    test.wait("three healthy voters", 240, || {
        let members = test.get("paxos", "log")["status"]["members"].as_array()?.clone();
        (members.iter().filter(|m| m["role"] == "Voter" && m["healthy"] == true).count() == 3).then_some(())
    });
    drop(policy);
    test.wait_log("log", 4);
    load.finish(&test, &PODS);
}

#[test]
#[ignore = "suite: e2e, needs: host access"]
fn rejected_volume_expansion_is_reported_and_can_be_reverted() {
    let test = Test::with_log("size");
    let load = Load::start_on_host(&test, &PODS[..1]);
    test.patch("paxos", "log", &json!({"spec": {"storage": {"size": "128Mi"}}}));
    test.wait_condition("Ready", "Rejected", "resize");
    test.patch("paxos", "log", &json!({"spec": {"storage": {"size": "64Mi"}}}));
    test.wait_log("log", 3);
    load.finish(&test, &PODS);
}

/// New pods use the last valid template.
#[test]
#[ignore = "suite: e2e, needs: host access"]
fn invalid_template_does_not_block_repair_or_scaling() {
    let test = Test::with_journal("template");
    let load = Load::start_on_host(&test, &PODS[..1]);
    let good = test.get("paxos", "log")["spec"]["template"].clone();
    test.patch_application("volumeMounts", json!([{"name": "no-such-volume", "mountPath": "/x"}]));
    test.wait_condition("Stalled", "InvalidTemplate", "no-such-volume");
    lose_disk(&test, "log-2");
    test.kubectl(&["scale", "paxos/log", "--replicas=4"]);
    test.wait_voters(4);
    // A merge patch would keep the mounts.
    let change = json!([{"op": "replace", "path": "/spec/template", "value": good}]).to_string();
    test.kubectl(&["patch", "paxos", "log", "--type=json", "-p", &change]);
    test.wait_log("log", 4);
    load.finish(&test, &PODS);
}

/// Another program that writes to the disk of a pod's member. Its open files outlive the pod.
struct DiskFiller {
    folder: File,
    file: File,
}

impl DiskFiller {
    /// Writes a file of so many bytes; `u64::MAX`: up to the last byte of the disk.
    fn fill(test: &Test, pod: &str, bytes: u64) -> DiskFiller {
        let member = test.local().container(&test.namespace, pod, "synod").expect("the member runs");
        let data = member.root().join("data");
        let folder = File::open(&data).expect("the tests may read their nodes' volumes");
        let file = File::create(data.join("other")).expect("the tests may write to their nodes' volumes");
        let mut filler = DiskFiller { folder, file };
        filler.write(bytes);
        filler
    }

    fn write(&mut self, bytes: u64) {
        match io::copy(&mut io::repeat(b'x').take(bytes), &mut self.file) {
            Ok(written) => assert!(written == bytes && bytes < u64::MAX, "the disk has an end"),
            Err(full) => assert_eq!(full.kind(), ErrorKind::StorageFull, "{full}"),
        }
    }

    /// Deletes the member's reserve file, if it still exists, and fills that space too.
    fn fill_reserve(&mut self) {
        match fs::remove_file(format!("/proc/self/fd/{}/reserve", self.folder.as_raw_fd())) {
            Err(error) if error.kind() != ErrorKind::NotFound => panic!("{error}"),
            _ => self.write(u64::MAX),
        }
    }
}

/// Covers nearly full disks, full disks, and a member that cannot start for lack of space. Appends resume once space is freed.
#[test]
#[ignore = "suite: e2e, needs: node faults"]
fn full_disks_are_reported_and_lose_nothing() {
    let test = Test::new("full");
    test.install_operator();
    let _volumes = [("log-0", "node1"), ("log-1", "node2")]
        .map(|(pod, node)| StaticVolume::small(&test, pod, node, 112));
    test.apply_log("log", 3, "");
    test.wait_log("log", 3);
    let load = Load::start_on_host(&test, &PODS[2..]);
    test.wait_condition("Degraded", "DiskLow", "log-0");
    let mut fillers = ["log-0", "log-1"].map(|pod| DiskFiller::fill(&test, pod, u64::MAX));
    test.wait_condition("Available", "DiskFull", "appends are rejected");
    wait_event(&test, "disks are full");
    load.wait_for_rejection(&test, "DISK_FULL");

    fillers[1].fill_reserve();
    // The full disk may have ended it already.
    let _ = test.local().kill_container(&test.namespace, "log-1", "synod");
    fillers[1].write(u64::MAX);
    test.wait_condition("Available", "DiskFull", "log-1 (it starts when there is space)");
    println!("{}", test.plugin(&["why", "log"]));
    let process = || test.local().container(&test.namespace, "log-1", "synod").expect("the member runs").pid;
    let waiting = process();
    fillers.iter().for_each(|other| other.file.set_len(0).expect("a file can be emptied on a full disk"));
    test.wait_condition("Available", "QuorumAvailable", "");
    test.wait_log("log", 3);
    assert_eq!(process(), waiting, "the waiting process became active without a restart");
    load.wait_for_progress(&test);
    load.verify(&test, &PODS).assert_no_loss();
}

/// A voter with a hung disk still responds to the leader and the operator. One makes the log Degraded, two make it unavailable.
#[test]
#[ignore = "suite: e2e, needs: node faults"]
fn hung_disks_are_reported() {
    let test = Test::new("hang");
    test.install_operator();
    let _volumes =
        [("log-0", "node1"), ("log-1", "node2")].map(|(pod, node)| StaticVolume::disk(&test, pod, node, 512));
    test.apply_log("log", 3, "");
    test.wait_log("log", 3);
    let load = Load::start_on_host(&test, &PODS[2..]);
    let first = FrozenDisk::new(&test, "log-0");
    test.wait_condition("Degraded", "DiskStalled", "log-0");
    load.wait_for_progress(&test);
    let second = FrozenDisk::new(&test, "log-1");
    test.wait_condition("Available", "DiskStalled", "log-0, log-1");
    drop((first, second));
    test.wait_log("log", 3);
    load.finish(&test, &PODS);
}

/// With `storage.autoGrow`, all volumes grow once one is half full, up to `max`. The test plays the CSI driver.
#[test]
#[ignore = "suite: e2e, needs: host access"]
fn volumes_grow_automatically() {
    let test = Test::new("grow");
    test.install_operator();
    let class = format!("{}-grows", test.namespace);
    let manifest = format!(
        "{{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {{name: {class}}}, provisioner: none, \
         allowVolumeExpansion: true}}"
    );
    let _class = ExternalObjects::new(&test, manifest);
    let nodes = ["node1", "node2", "node3"];
    let volumes: Vec<_> = PODS
        .iter()
        .zip(nodes)
        .map(|(pod, node)| StaticVolume::small_with_class(&test, pod, node, &class, 256))
        .collect();
    let storage = format!("{{size: 256Mi, storageClassName: {class}, autoGrow: {{at: 50%, max: 384Mi}}}}");
    test.apply(&format!(
        "{{apiVersion: synod.dev/v1alpha1, kind: PaxosCluster, metadata: {{name: log}}, spec: {{storage: {storage}}}}}"
    ));
    test.wait_log("log", 3);
    let load = Load::start_on_host(&test, &PODS[1..2]);
    let requested = || {
        let pvcs = PODS.iter().map(|pod| test.get("pvc", &format!("data-{pod}")));
        pvcs.map(|pvc| pvc["spec"]["resources"]["requests"]["storage"].clone()).collect::<Vec<_>>()
    };
    assert_eq!(requested(), ["256Mi"; 3]);
    let filler = DiskFiller::fill(&test, "log-1", 128 << 20);
    test.wait("larger claims", 180, || (requested() == ["384Mi"; 3]).then_some(()));
    test.wait_condition("Ready", "Resizing", "log-");
    for (volume, (pod, node)) in volumes.iter().zip(PODS.iter().zip(nodes)) {
        test.local().mount_small_disk(node, &volume.name, 384).expect("the node runs");
        let grown = json!({"capacity": {"storage": "384Mi"}});
        test.patch("pv", &volume.name, &json!({"spec": grown}));
        let grown = json!({"status": grown}).to_string();
        test.kubectl(&[
            "patch",
            "pvc",
            &format!("data-{pod}"),
            "--subresource=status",
            "--type=merge",
            "-p",
            &grown,
        ]);
    }
    test.wait_log("log", 3);
    assert_eq!(requested(), ["384Mi"; 3]);
    load.finish(&test, &PODS);
    drop(filler);
}

/// This includes a field that the operator does not set and that conflicts with one that it does.
#[test]
#[ignore = "suite: e2e, needs: host access"]
fn statefulset_drift_is_reverted_without_a_restart() {
    let test = Test::with_log("hand");
    let load = Load::start_on_host(&test, &PODS[..1]);
    let before = pod_starts(&test, &PODS);
    let template = || test.get("statefulset", "log")["spec"]["template"].clone();
    let own = template();
    let grace = json!({"spec": {"template": {"spec": {"terminationGracePeriodSeconds": 7}}}});
    test.patch("statefulset", "log", &grace);
    test.wait("the template to be reverted", 120, || (template() == own).then_some(()));
    let strategy = || test.get("statefulset", "log")["spec"]["updateStrategy"].clone();
    let own_strategy = strategy();
    let partition = json!({"type": "RollingUpdate", "rollingUpdate": {"partition": 2}});
    test.patch("statefulset", "log", &json!({"spec": {"updateStrategy": partition}}));
    test.wait("the update strategy to be reverted", 120, || (strategy() == own_strategy).then_some(()));
    test.wait_log("log", 3);
    assert_eq!(pod_starts(&test, &PODS), before, "pods were restarted");
    load.finish(&test, &PODS);
}

#[test]
#[ignore = "suite: e2e, needs: host access"]
fn deleted_objects_are_recreated() {
    let test = Test::with_log("deleted");
    let load = Load::start_on_host(&test, &PODS[..1]);
    let before = pod_starts(&test, &PODS);
    for (kind, name) in [
        ("service", "log-peers"),
        ("poddisruptionbudget", "log"),
        ("configmap", "log-synod-config"),
        ("secret", "log-synod-tls"),
    ] {
        test.delete_and_wait_recreated(kind, name);
    }
    test.wait_log("log", 3);
    assert_eq!(pod_starts(&test, &PODS), before, "pods were restarted");
    load.finish(&test, &PODS);
}

/// The name that the template gives the volume does not matter.
#[test]
#[ignore = "suite: e2e, needs: host access"]
fn application_cannot_mount_keys_or_data() {
    let test = Test::with_log("mounts");
    let load = Load::start_on_host(&test, &PODS[..1]);
    let before = pod_starts(&test, &PODS);
    let image = test.image("journal");
    let log = |name: &str, mounts: &str, volumes: &str| {
        format!(
            "{{apiVersion: synod.dev/v1alpha1, kind: PaxosCluster, metadata: {{name: {name}}}, spec: {{replicas: 3, \
             storage: {{size: 64Mi}}, template: {{spec: {{volumes: [{volumes}], containers: [{{name: app, \
             image: \"{image}\", volumeMounts: [{mounts}]}}]}}}}}}}}"
        )
    };
    for (name, mounts, volumes, reported) in [
        ("keys", "{name: synod-tls, mountPath: /keys}", "", "synod-"),
        ("disk", "{name: data, mountPath: /log}", "", "data"),
        (
            "secret",
            "{name: own, mountPath: /own}",
            "{name: own, secret: {secretName: secret-synod-tls}}",
            "secret-synod-tls",
        ),
        (
            "authority",
            "{name: own, mountPath: /own}",
            "{name: own, secret: {secretName: authority-synod-ca}}",
            "authority-synod-ca",
        ),
    ] {
        test.assert_rejected(name, &log(name, mounts, volumes), reported);
    }
    // Nor can an edit of a log that runs.
    test.apply(&log(
        "log",
        "{name: own, mountPath: /own}",
        "{name: own, secret: {secretName: log-synod-tls}}",
    ));
    test.wait_condition("Stalled", "InvalidTemplate", "log-synod-tls");
    load.finish(&test, &PODS);
    assert_eq!(pod_starts(&test, &PODS), before, "pods were restarted");
}

#[test]
#[ignore = "suite: e2e, needs: host access"]
fn voters_are_spread_over_nodes_without_zones() {
    let test = Test::with_log("spread");
    let load = Load::start_on_host(&test, &PODS[..1]);
    for name in ["second", "third"] {
        test.apply_log(name, 3, "");
        test.wait_log(name, 3);
    }
    for name in ["log", "second", "third"] {
        let mut nodes: Vec<String> = (0..3).map(|n| test.node_of(&format!("{name}-{n}"))).collect();
        nodes.sort();
        nodes.dedup();
        assert_eq!(nodes.len(), 3, "{name} runs on {nodes:?}");
    }
    test.wait("a log that is not Degraded", 120, || {
        let log = test.get("paxos", "log");
        condition(&log, "Degraded").filter(|reported| reported["status"] == "False").map(|_| ())
    });
    load.finish(&test, &PODS);
}

/// Kubernetes deletes two pods before the operator reacts, so appends wait until one is back. None fails.
#[test]
#[ignore = "suite: e2e"]
fn manual_statefulset_scaling_is_reverted() {
    let test = Test::with_journal("set");
    let load = Load::start(&test, &PODS[..1]);
    test.kubectl(&["scale", "statefulset/log", "--replicas=1"]);
    test.wait("three replicas", 60, || {
        (test.get("statefulset", "log")["spec"]["replicas"] == 3).then_some(())
    });
    test.wait_log("log", 3);
    load.finish(&test, &PODS);
}

/// The application crashes only after several seconds, so its pod is Ready at first.
#[test]
#[ignore = "suite: e2e, needs: host access"]
fn crashing_revision_stops_the_rollout_at_the_first_pod() {
    let test = Test::with_journal("revision");
    let load = Load::start_on_host(&test, &PODS[..1]);
    let before = test.pod_uids(&PODS);
    // Each start appends an entry a second, and ends after the fifth.
    test.patch_application("args", json!(["write", "--id", "bad", "--rate", "1", "--count", "5"]));
    test.wait_any_condition("journal", 180);
    // While its kubelet restarts it repeatedly.
    test.wait("its third start", 180, || {
        let pods = test.kubectl(&[
            "get",
            "pods",
            "-o",
            r"jsonpath={.items[*].status.containerStatuses[*].restartCount}",
        ]);
        pods.split_whitespace().any(|count| count.parse::<u32>().is_ok_and(|count| count >= 2)).then_some(())
    });
    assert_eq!(test.count_unreplaced(&before), 2, "of three pods");
    load.finish(&test, &PODS);
}

#[test]
#[ignore = "suite: e2e"]
fn terminating_pvcs_are_reported_and_replaced_one_by_one() {
    let test = Test::new("claims");
    let load = Load::with_new_log(&test, "");
    let old = test.members("log");
    test.kubectl(&["delete", "pvc", "data-log-0", "data-log-1", "data-log-2", "--wait=false"]);
    test.wait_condition("Degraded", "PvcTerminating", "data-log-");
    test.wait("another member at each pod", 480, || {
        let now = test.members("log");
        PODS.iter()
            .all(|pod| now.get(*pod).is_some_and(|id| !id.is_empty() && *id != old[*pod]))
            .then_some(())
    });
    test.wait_log("log", 3);
    load.finish(&test, &PODS);
}

/// The status has the kubelet's message. The rollout resumes once the volume exists.
#[test]
#[ignore = "suite: e2e, needs: host access"]
fn mount_failure_is_reported_and_pauses_the_rollout() {
    let test = Test::with_journal("mount");
    let load = Load::start_on_host(&test, &PODS[..1]);
    let before = test.pod_uids(&PODS);
    let mut template = test.get("paxos", "log")["spec"]["template"].clone();
    template["spec"]["volumes"] = json!([{"name": "settings", "configMap": {"name": "not-there-yet"}}]);
    template["spec"]["containers"][0]["volumeMounts"] =
        json!([{"name": "settings", "mountPath": "/settings"}]);
    test.patch("paxos", "log", &json!({"spec": {"template": template}}));
    test.wait("a condition with the kubelet's message", 120, || {
        let log = test.get("paxos", "log");
        let reported = condition(&log, "Ready")?["message"].as_str()?.to_owned();
        (reported.contains("FailedMount") && reported.contains("not-there-yet")).then_some(())
    });
    assert_eq!(test.count_unreplaced(&before), 2, "of three pods");
    test.kubectl(&["create", "configmap", "not-there-yet"]);
    test.wait_replaced(&PODS, &before);
    test.wait_log("log", 3);
    load.finish(&test, &PODS);
}
