//! Errors of the operator that once occurred on a real Kubernetes, case by case: refused objects
//! and templates, manual changes of its objects, placement, deleted claims. Cases that could lose
//! data are in `losses.rs`.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::os::fd::AsRawFd;

use serde_json::{Value, json};
use synod_e2e::Test;
use synod_e2e::lent::{FORBIDDEN, Lent};
use synod_e2e::load::Load;
use synod_e2e::synod::{PODS, condition, journal, log, lose_the_disk_of, wait_event};
use synod_e2e::volumes::{OwnVolume, Slowness};

/// The creation time of each pod, and the restart counts of its containers.
fn starts(test: &Test, pods: &[&str]) -> Vec<Value> {
    let told = |pod: &&str| {
        let pod = test.get("pod", pod);
        let count = |list: &str| -> Vec<Value> {
            let containers = pod["status"][list].as_array().cloned().unwrap_or_default();
            containers.iter().map(|container| container["restartCount"].clone()).collect()
        };
        let counts = [count("initContainerStatuses"), count("containerStatuses")].concat();
        json!([pod["metadata"]["uid"], counts])
    };
    pods.iter().map(told).collect()
}

/// O7: an object that the API server refuses is reported with its message, and everything else continues.
/// Here two ports of the application's Service are equal, which only the server checks.
#[test]
#[ignore = "suite: e2e"]
fn o7_a_refused_object_is_told_and_holds_up_nothing() {
    let test = log("refusal");
    let load = Load::at_sockets(&test, &PODS[..1]);
    let twice = json!([{"name": "one", "port": 80}, {"name": "two", "port": 80}]);
    test.patch("paxos", "log", &json!({"spec": {"service": {"ports": twice}}}));
    test.wait_told("Ready", "Refused", "duplicate entries");
    wait_event(&test, "duplicate entries");
    lose_the_disk_of(&test, "log-2");
    test.kubectl(&["scale", "paxos/log", "--replicas=4"]);
    test.wait_voters(4);
    test.patch("paxos", "log", &json!({"spec": {"service": {"ports": [{"port": 80}]}}}));
    test.wait_log("log", 4);
    load.ends(&test, &PODS);
}

/// O7, O9: an admission policy refuses every label of a pod. A drain beside a voter that is cut off is refused all the same,
/// a lost disk is replaced, and the log grows.
#[test]
#[ignore = "suite: e2e"]
fn o7_refused_labels_hold_up_nothing() {
    let test = log("labels");
    let load = Load::at_sockets(&test, &PODS[..1]);
    test.wait_budget(1);
    let policy = Lent::policy(&test, "UPDATE", "pods", &["label", "pod", "log-0", "some=label"]);
    test.cluster.pod_isolate(&test.namespace, "log-2").expect("the pod runs");
    test.wait_told("Stalled", "Refused", FORBIDDEN);
    test.wait_budget(0);
    let refused = test.evict("log-1").expect_err("one voter would be left").to_string();
    assert!(refused.contains("disruption budget"), "{refused}");
    test.cluster.pod_rejoin(&test.namespace, "log-2").expect("the pod runs");
    lose_the_disk_of(&test, "log-2");
    test.kubectl(&["scale", "paxos/log", "--replicas=4"]);
    test.wait_voters(4);
    drop(policy);
    test.wait_log("log", 4);
    assert_eq!(test.get("pod", "log-3")["metadata"]["labels"]["synod.dev/role"], "voter");
    load.ends(&test, &PODS);
}

/// O7: an admission policy protects all claims. The log shrinks by two members all the same, and their claims go once they may.
#[test]
#[ignore = "suite: e2e"]
fn o7_claims_that_may_not_be_deleted_hold_up_nothing() {
    let test = log("protected");
    let load = Load::at_sockets(&test, &PODS[..1]);
    let policy = Lent::policy(&test, "DELETE", "persistentvolumeclaims", &["delete", "pvc", "data-log-2"]);
    test.kubectl(&["scale", "paxos/log", "--replicas=1"]);
    test.wait_voters(1);
    test.wait_told("Stalled", "Refused", "deleting claim data-log-1");
    drop(policy);
    test.wait("one claim", 120, || {
        (test.kubectl(&["get", "pvc", "-o", "name"]).lines().count() == 1).then_some(())
    });
    test.wait_log("log", 1);
    load.ends(&test, &PODS[..1]);
}

/// O7: a policy refuses every change of the StatefulSet. The log cannot grow, and a lost disk is replaced all the same.
#[test]
#[ignore = "suite: e2e"]
fn o7_a_refused_number_of_pods_stops_no_healing() {
    let test = log("frozen");
    let load = Load::at_sockets(&test, &PODS[..1]);
    let policy = Lent::policy(&test, "UPDATE", "statefulsets", &["annotate", "statefulset", "log", "a=b"]);
    test.kubectl(&["scale", "paxos/log", "--replicas=4"]);
    test.wait_told("Stalled", "Refused", "changing the size of StatefulSet log");
    lose_the_disk_of(&test, "log-2");
    test.wait("three voters that take part", 240, || {
        let members = test.get("paxos", "log")["status"]["members"].as_array()?.clone();
        (members.iter().filter(|m| m["role"] == "Voter" && m["healthy"] == true).count() == 3).then_some(())
    });
    drop(policy);
    test.wait_log("log", 4);
    load.ends(&test, &PODS);
}

/// O7: if a volume cannot grow, the API server's message is reported.
#[test]
#[ignore = "suite: e2e"]
fn o7_a_size_that_the_class_refuses_is_told() {
    let test = log("size");
    let load = Load::at_sockets(&test, &PODS[..1]);
    test.patch("paxos", "log", &json!({"spec": {"storage": {"size": "128Mi"}}}));
    test.wait_told("Ready", "Refused", "resize");
    load.ends(&test, &PODS);
}

/// O8: a template with an invalid field is reported; lost disks are replaced and the log grows with
/// the last valid template.
#[test]
#[ignore = "suite: e2e"]
fn o8_a_bad_template_does_not_stop_healing() {
    let test = journal("template");
    let load = Load::at_sockets(&test, &PODS[..1]);
    let good = test.get("paxos", "log")["spec"]["template"].clone();
    test.patch_application("volumeMounts", json!([{"name": "no-such-volume", "mountPath": "/x"}]));
    test.wait_told("Stalled", "InvalidTemplate", "no-such-volume");
    lose_the_disk_of(&test, "log-2");
    test.kubectl(&["scale", "paxos/log", "--replicas=4"]);
    test.wait_voters(4);
    // A merge patch would keep the mounts.
    let change = json!([{"op": "replace", "path": "/spec/template", "value": good}]).to_string();
    test.kubectl(&["patch", "paxos", "log", "--type=json", "-p", &change]);
    test.wait_log("log", 4);
    load.ends(&test, &PODS);
}

/// Another program that writes to the disk of a pod's member. It keeps what it needs open, whatever becomes of the pod.
struct Stranger {
    folder: File,
    file: File,
}

impl Stranger {
    /// Writes a file of so many bytes; `u64::MAX`: up to the last byte of the disk.
    fn fills(test: &Test, pod: &str, bytes: u64) -> Stranger {
        let member = test.cluster.container(&test.namespace, pod, "synod").expect("the member runs");
        let data = format!("/proc/{}/root/data", member.pid);
        let folder = File::open(&data).expect("the tests may read their nodes' volumes");
        let file =
            File::create(format!("{data}/other")).expect("the tests may write to their nodes' volumes");
        let mut stranger = Stranger { folder, file };
        stranger.writes(bytes);
        stranger
    }

    fn writes(&mut self, bytes: u64) {
        match io::copy(&mut io::repeat(b'x').take(bytes), &mut self.file) {
            Ok(written) => assert!(written == bytes && bytes < u64::MAX, "the disk has an end"),
            Err(full) => assert_eq!(full.kind(), ErrorKind::StorageFull, "{full}"),
        }
    }

    /// Also takes the space that the member keeps for its next start, if that has not given it up already.
    fn takes_the_reserve(&mut self) {
        match fs::remove_file(format!("/proc/self/fd/{}/reserve", self.folder.as_raw_fd())) {
            Err(error) if error.kind() != ErrorKind::NotFound => panic!("{error}"),
            _ => self.writes(u64::MAX),
        }
    }
}

/// O10: nearly full disks are reported, and full ones as the reason why the log takes no appends, also if a member cannot
/// start on its disk. With free space the log takes appends again, and has lost nothing.
#[test]
#[ignore = "suite: e2e"]
fn o10_full_disks_are_told_and_end_no_log() {
    let test = Test::new("full");
    test.install_operator();
    let _volumes =
        [("log-0", "node1"), ("log-1", "node2")].map(|(pod, node)| OwnVolume::small(&test, pod, node, 112));
    test.apply_log("log", 3, "");
    test.wait_log("log", 3);
    let load = Load::at_sockets(&test, &PODS[2..]);
    test.wait_told("Degraded", "DiskLow", "log-0");
    let mut strangers = ["log-0", "log-1"].map(|pod| Stranger::fills(&test, pod, u64::MAX));
    test.wait_told("Available", "DiskFull", "appends are rejected");
    wait_event(&test, "disks are full");
    load.is_refused(&test, "DISK_FULL");

    strangers[1].takes_the_reserve();
    // The full disk may have ended it already.
    let _ = test.cluster.container_kill(&test.namespace, "log-1", "synod");
    strangers[1].writes(u64::MAX);
    test.wait_told("Available", "DiskFull", "log-1 (it starts when there is space)");
    println!("{}", test.plugin(&["why", "log"]));
    let process = || test.cluster.container(&test.namespace, "log-1", "synod").expect("the member runs").pid;
    let waiting = process();
    strangers.iter().for_each(|other| other.file.set_len(0).expect("a file can be emptied on a full disk"));
    test.wait_told("Available", "QuorumAvailable", "");
    test.wait_log("log", 3);
    assert_eq!(process(), waiting, "the process that waited takes part");
    load.goes_on(&test);
    load.judge(&test, &PODS).nothing_was_lost();
}

/// O10: voters whose disks hang answer the leader and the operator. One of them is told as a risk, two as the reason why
/// appends wait.
#[test]
#[ignore = "suite: e2e"]
fn o10_disks_that_hang_are_told() {
    let test = Test::new("hang");
    test.install_operator();
    let _volumes =
        [("log-0", "node1"), ("log-1", "node2")].map(|(pod, node)| OwnVolume::disk(&test, pod, node, 512));
    test.apply_log("log", 3, "");
    test.wait_log("log", 3);
    let load = Load::at_sockets(&test, &PODS[2..]);
    let first = Slowness::total(&test, "log-0");
    test.wait_told("Degraded", "DiskHangs", "log-0");
    load.goes_on(&test);
    let second = Slowness::total(&test, "log-1");
    test.wait_told("Available", "DiskHangs", "log-0, log-1");
    drop((first, second));
    test.wait_log("log", 3);
    load.ends(&test, &PODS);
}

/// O11: with `storage.autoGrow` all volumes grow once one of them is half full, and no further than `max`. Here the test
/// does what a storage driver does.
#[test]
#[ignore = "suite: e2e"]
fn o11_volumes_grow_by_themselves() {
    let test = Test::new("grow");
    test.install_operator();
    let class = format!("{}-grows", test.namespace);
    let manifest = format!(
        "{{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {{name: {class}}}, provisioner: none, \
         allowVolumeExpansion: true}}"
    );
    let _class = Lent::new(&test, manifest);
    let nodes = ["node1", "node2", "node3"];
    let volumes: Vec<_> = PODS
        .iter()
        .zip(nodes)
        .map(|(pod, node)| OwnVolume::of_class(&test, pod, node, &class, 256))
        .collect();
    let storage = format!("{{size: 256Mi, storageClassName: {class}, autoGrow: {{at: 50%, max: 384Mi}}}}");
    test.apply(&format!(
        "{{apiVersion: synod.dev/v1alpha1, kind: PaxosCluster, metadata: {{name: log}}, spec: {{storage: {storage}}}}}"
    ));
    test.wait_log("log", 3);
    let load = Load::at_sockets(&test, &PODS[1..2]);
    let requested = || {
        let claims = PODS.iter().map(|pod| test.get("pvc", &format!("data-{pod}")));
        claims.map(|claim| claim["spec"]["resources"]["requests"]["storage"].clone()).collect::<Vec<_>>()
    };
    assert_eq!(requested(), ["256Mi"; 3]);
    let stranger = Stranger::fills(&test, "log-1", 128 << 20);
    test.wait("larger claims", 180, || (requested() == ["384Mi"; 3]).then_some(()));
    test.wait_told("Ready", "Resizing", "log-");
    for (volume, (pod, node)) in volumes.iter().zip(PODS.iter().zip(nodes)) {
        test.cluster.small_disk(node, &volume.name, 384).expect("the node runs");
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
    load.ends(&test, &PODS);
    drop(stranger);
}

/// O14: manual changes of the StatefulSet are reverted at once, without a restart of any pod. A field that the operator does
/// not set, and that contradicts its own, is removed.
#[test]
#[ignore = "suite: e2e"]
fn o14_a_template_changed_by_hand_restarts_nothing() {
    let test = log("hand");
    let load = Load::at_sockets(&test, &PODS[..1]);
    let before = starts(&test, &PODS);
    let template = || test.get("statefulset", "log")["spec"]["template"].clone();
    let own = template();
    let grace = json!({"spec": {"template": {"spec": {"terminationGracePeriodSeconds": 7}}}});
    test.patch("statefulset", "log", &grace);
    test.wait("the template to be put back", 120, || (template() == own).then_some(()));
    let strategy = || test.get("statefulset", "log")["spec"]["updateStrategy"].clone();
    let partition = json!({"type": "RollingUpdate", "rollingUpdate": {"partition": 2}});
    test.patch("statefulset", "log", &json!({"spec": {"updateStrategy": partition}}));
    test.wait("the update strategy to be put back", 120, || {
        (strategy() == json!({"type": "OnDelete"})).then_some(())
    });
    test.wait_log("log", 3);
    assert_eq!(starts(&test, &PODS), before, "pods were restarted");
    load.ends(&test, &PODS);
}

/// O15: deleted objects are back within seconds.
#[test]
#[ignore = "suite: e2e"]
fn o15_deleted_objects_come_back() {
    let test = log("deleted");
    let load = Load::at_sockets(&test, &PODS[..1]);
    let before = starts(&test, &PODS);
    for (kind, name) in [
        ("service", "log-peers"),
        ("poddisruptionbudget", "log"),
        ("configmap", "log-synod-config"),
        ("secret", "log-synod-tls"),
    ] {
        test.delete_for_another(kind, name);
    }
    test.wait_log("log", 3);
    assert_eq!(starts(&test, &PODS), before, "pods were restarted");
    load.ends(&test, &PODS);
}

/// O20: the application may not mount the members' keys or the log, whatever name it gives the volume.
#[test]
#[ignore = "suite: e2e"]
fn o20_the_application_may_not_mount_what_is_the_members() {
    let test = log("mounts");
    let load = Load::at_sockets(&test, &PODS[..1]);
    let before = starts(&test, &PODS);
    let image = test.image("journal");
    let log = |name: &str, mounts: &str, volumes: &str| {
        format!(
            "{{apiVersion: synod.dev/v1alpha1, kind: PaxosCluster, metadata: {{name: {name}}}, spec: {{replicas: 3, \
             storage: {{size: 64Mi}}, template: {{spec: {{volumes: [{volumes}], containers: [{{name: app, \
             image: \"{image}\", volumeMounts: [{mounts}]}}]}}}}}}}}"
        )
    };
    for (name, mounts, volumes, told) in [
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
        test.refuses(name, &log(name, mounts, volumes), told);
    }
    // Nor can an edit of a log that runs.
    test.apply(&log(
        "log",
        "{name: own, mountPath: /own}",
        "{name: own, secret: {secretName: log-synod-tls}}",
    ));
    test.wait_told("Stalled", "InvalidTemplate", "log-synod-tls");
    load.ends(&test, &PODS);
    assert_eq!(starts(&test, &PODS), before, "pods were restarted");
}

/// O29: on nodes without zones, the voters of a log are distributed over the nodes.
#[test]
#[ignore = "suite: e2e"]
fn o29_voters_are_spread_over_nodes_without_zones() {
    let test = log("spread");
    let load = Load::at_sockets(&test, &PODS[..1]);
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
        condition(&log, "Degraded").filter(|told| told["status"] == "False").map(|_| ())
    });
    load.ends(&test, &PODS);
}

/// O30: the number is restored after `kubectl scale` on the StatefulSet. Kubernetes deletes two pods at once before that, so
/// appends wait until one is back; none fails.
#[test]
#[ignore = "suite: e2e"]
fn o30_a_statefulset_scaled_by_hand_is_put_back() {
    let test = journal("set");
    let load = Load::start(&test, &PODS[..1]);
    test.kubectl(&["scale", "statefulset/log", "--replicas=1"]);
    test.wait("three replicas", 60, || {
        (test.get("statefulset", "log")["spec"]["replicas"] == 3).then_some(())
    });
    test.wait_log("log", 3);
    load.ends(&test, &PODS);
}

/// O31: a revision whose application runs for some seconds and ends stops at its first pod, and is reported.
#[test]
#[ignore = "suite: e2e"]
fn o31_a_bad_revision_stops_at_its_first_pod() {
    let test = journal("revision");
    let load = Load::at_sockets(&test, &PODS[..1]);
    let before = test.pod_uids(&PODS);
    // Each start appends an entry a second, and ends after the fifth.
    test.patch_application("args", json!(["write", "--id", "bad", "--rate", "1", "--count", "5"]));
    test.wait("a condition that tells of a crashing container", 180, || {
        let log = test.get("paxos", "log");
        log["status"]["conditions"].to_string().contains("journal").then_some(())
    });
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
    assert_eq!(test.kept(&before), 2, "of three pods");
    load.ends(&test, &PODS);
}

/// O33: claims that someone deletes are reported, and their members are replaced one after the other
/// while the log continues.
#[test]
#[ignore = "suite: e2e"]
fn o33_claims_that_are_being_deleted_are_told_and_replaced_in_order() {
    let test = Test::new("claims");
    let load = Load::on_three(&test, "");
    let old = test.members("log");
    test.kubectl(&["delete", "pvc", "data-log-0", "data-log-1", "data-log-2", "--wait=false"]);
    test.wait_told("Degraded", "ClaimTerminating", "data-log-");
    test.wait("another member at each pod", 480, || {
        let now = test.members("log");
        PODS.iter()
            .all(|pod| now.get(*pod).is_some_and(|id| !id.is_empty() && *id != old[*pod]))
            .then_some(())
    });
    test.wait_log("log", 3);
    load.ends(&test, &PODS);
}

/// O34: if a pod's volume cannot be mounted, the kubelet's own message is reported. The new revision stops at this
/// pod, and is rolled out once the volume exists.
#[test]
#[ignore = "suite: e2e"]
fn o34_a_volume_that_cannot_be_mounted_is_told() {
    let test = journal("mount");
    let load = Load::at_sockets(&test, &PODS[..1]);
    let before = test.pod_uids(&PODS);
    let mut template = test.get("paxos", "log")["spec"]["template"].clone();
    template["spec"]["volumes"] = json!([{"name": "settings", "configMap": {"name": "not-there-yet"}}]);
    template["spec"]["containers"][0]["volumeMounts"] =
        json!([{"name": "settings", "mountPath": "/settings"}]);
    test.patch("paxos", "log", &json!({"spec": {"template": template}}));
    test.wait("a condition with the kubelet's message", 120, || {
        let log = test.get("paxos", "log");
        let told = condition(&log, "Ready")?["message"].as_str()?.to_owned();
        (told.contains("FailedMount") && told.contains("not-there-yet")).then_some(())
    });
    assert_eq!(test.kept(&before), 2, "of three pods");
    test.kubectl(&["create", "configmap", "not-there-yet"]);
    test.wait_replaced(&PODS, &before);
    test.wait_log("log", 3);
    load.ends(&test, &PODS);
}
