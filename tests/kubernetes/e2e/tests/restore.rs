//! A restore drill: a namespace is backed up and restored into another one, object by object as Velero does it (docs:
//! operate/backup.md).

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use synod_e2e::Test;
use synod_e2e::load::Load;
use synod_e2e::synod::{PODS, condition, volume};
use synod_e2e::volumes::StaticVolume;

/// The processes that have this volume mounted at `/data`.
fn processes_using_volume(volume: &Path) -> Vec<String> {
    let id = |path: &Path| fs::metadata(path).ok().map(|meta| (meta.dev(), meta.ino()));
    let processes = fs::read_dir("/proc").unwrap().flatten();
    let users = processes.filter(|process| id(&process.path().join("root/data")) == id(volume));
    users.map(|process| process.file_name().into_string().unwrap()).collect()
}

/// Copies the volume of a running member as of one moment, like a volume snapshot: its process is stopped meanwhile.
fn snapshot(test: &Test, pod: &str, to: &Path) {
    let from = volume(test, &format!("data-{pod}"));
    let users = processes_using_volume(&from);
    let signal =
        |name: &str| assert!(Command::new("kill").arg(name).args(&users).status().unwrap().success());
    signal("-STOP");
    test.wait("the member to stop", 60, || {
        let mut threads =
            users.iter().flat_map(|pid| fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten());
        let is_stopped = |thread: fs::DirEntry| {
            fs::read_to_string(thread.path().join("status")).is_ok_and(|status| status.contains("(stopped)"))
        };
        threads.all(is_stopped).then_some(())
    });
    let copied = Command::new("cp").arg("-a").arg(from.join(".")).arg(to).status();
    signal("-CONT");
    assert!(copied.unwrap().success());
}

/// The objects of one kind, without what a restore leaves out: uid, owners, status, and node and volume bindings.
pub(crate) fn back_up(test: &Test, kind: &str) -> Vec<Value> {
    let selector = if kind == "paxos" { "" } else { "synod.dev/cluster=log" };
    let list: Value =
        serde_json::from_str(&test.kubectl(&["get", kind, "-l", selector, "-o", "json"])).unwrap();
    let mut objects = list["items"].as_array().unwrap().clone();
    assert!(!objects.is_empty(), "{kind}");
    for object in &mut objects {
        let meta = object["metadata"].take();
        object["metadata"] =
            json!({ "name": meta["name"], "labels": meta["labels"], "annotations": meta["annotations"] });
        object.as_object_mut().unwrap().remove("status");
        if let Some(annotations) = object["metadata"]["annotations"].as_object_mut() {
            annotations.retain(|key, _| !key.starts_with("pv.kubernetes.io/") && !key.contains("volume."));
        }
        if let Some(spec) = object.get_mut("spec").and_then(Value::as_object_mut) {
            spec.retain(|key, _| key != "nodeName" && key != "volumeName");
        }
    }
    objects
}

pub(crate) fn restore(test: &Test, objects: &[Value]) {
    let list = json!({ "apiVersion": "v1", "kind": "List", "items": objects });
    test.try_kubectl_with_input(&["create", "-f", "-"], list.to_string().as_bytes()).unwrap();
}

fn member_status(test: &Test, pod: &str) -> Value {
    test.wait("a member to respond", 180, || {
        let status = ["exec", pod, "-c", "synod", "--", "synod", "status", "-o", "json"];
        serde_json::from_str(&test.try_kubectl(&status).ok()?).ok()
    })
}

/// What a restore must leave as it is: the pods, and their members with their number of starts.
pub(crate) fn identities(test: &Test) -> (Vec<String>, [Value; 3]) {
    let identity = |pod| {
        let status = member_status(test, pod);
        json!([status["cluster_id"], status["member"], status["incarnation"], status["state"]])
    };
    (test.pod_uids(&PODS), PODS.map(identity))
}

#[test]
#[ignore = "suite: e2e, needs: host access"]
fn restore_into_another_namespace_does_not_affect_production() {
    let production = Test::with_log("production");
    production.append("log-0", &["one", "two", "three"]);
    let load = Load::start_on_host(&production, &PODS[..2]);
    let before = identities(&production);

    let drill = Test::new("drill");
    let _volumes = PODS.map(|pod| {
        let own = StaticVolume::network_attached(&drill, pod);
        let path = drill.get("pv", &own.name)["spec"]["hostPath"]["path"].clone();
        snapshot(&production, pod, Path::new(path.as_str().unwrap()));
        load.wait_for_progress(&production);
        own
    });
    production.append("log-0", &["after the backup"]);
    for kind in ["pvc", "secrets", "configmaps", "pods", "services"] {
        restore(&drill, &back_up(&production, kind));
    }
    // The pods run with production's addresses and certificates before the operator knows of them.
    for pod in PODS {
        let status = member_status(&drill, pod);
        assert!(
            status["state"] == "halted" && status["reason"].to_string().contains(&production.namespace),
            "{status}"
        );
        drill.wait("production to reject the copy", 120, || {
            drill
                .kubectl(&["logs", pod, "-c", "synod"])
                .contains("one of them is a restored copy")
                .then_some(())
        });
    }
    for kind in ["paxos", "pdb", "statefulsets"] {
        restore(&drill, &back_up(&production, kind));
    }
    let copy = drill.wait_condition("Available", "RestoredCopy", "kubectl synod admin fork log");
    assert_eq!(condition(&copy, "Stalled").unwrap()["status"], "True");
    let why = drill.plugin(&["why", "log"]);
    println!("{why}");
    assert!(why.contains("kubectl synod admin fork log") && !why.contains("takes seconds"), "{why}");
    load.wait_for_progress(&production);

    let (done, text) = production.shell(&format!("kubectl synod admin fork log -n {}", production.namespace));
    assert!(!done && text.contains("Nothing is changed"), "{text}");
    let (done, text) = drill.shell(&format!("kubectl synod admin fork log -n {}", drill.namespace));
    println!("{text}");
    assert!(done, "{text}");
    drill.wait_log("log", 3);
    let log_id = |test: &Test| test.get("paxos", "log")["status"]["clusterId"].clone();
    let ca = |test: &Test| test.get("secret", "log-synod-ca")["data"]["ca.crt"].clone();
    assert!(log_id(&drill) != log_id(&production) && ca(&drill) != ca(&production));
    assert!(production.log("log-0").starts_with(&drill.log("log-0")), "the copy is a prefix of production");
    drill.append("log-1", &["in the copy"]);
    for pod in PODS {
        assert_eq!(drill.test_entries(pod), ["one", "two", "three", "in the copy"]);
    }

    assert_eq!(identities(&production), before);
    production.wait_log("log", 3);
    assert_eq!(production.test_entries("log-2"), ["one", "two", "three", "after the backup"]);
    load.finish(&production, &PODS);
}
