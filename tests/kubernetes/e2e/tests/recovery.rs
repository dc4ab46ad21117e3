//! Disaster recovery after a permanent loss of quorum (docs: design/operator-rules.md,
//! "PaxosRecovery").

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use synod_e2e::Test;
use synod_e2e::load::Load;
use synod_e2e::synod::{PODS, condition, volume};

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").arg(from.join(".")).arg(to).status().unwrap().success());
}

/// The status of the recovery, once it is in this phase.
fn wait_for_phase(test: &Test, phase: &str) -> Value {
    test.wait(&format!("the phase {phase}"), 180, || {
        let status = test.get("paxosrecovery", "log")["status"].clone();
        (status["phase"] == phase).then_some(status)
    })
}

/// Destroys the volumes of two of three members, and waits until the lost quorum is reported.
fn destroy_two_members(test: &Test) {
    test.hibernate();
    ["log-1", "log-2"].into_iter().for_each(|pod| test.empty_volume(pod));
    test.kubectl(&["scale", "paxos/log", "--replicas=3"]);
    test.wait("the lost quorum to be reported", 180, || {
        let log = test.get("paxos", "log");
        condition(&log, "Available").filter(|c| c["reason"] == "QuorumLost").map(|_| ())
    });
    // The quorum is also lost while the pods start.
    for pod in ["log-0", "log-1", "log-2"] {
        let status = ["exec", pod, "-c", "synod", "--", "synod", "status"];
        test.wait("a member to respond", 180, || test.try_kubectl(&status).ok());
    }
}

/// The log has three voters again afterwards, and a member that returns with its old disk gets no vote.
#[test]
#[ignore = "suite: kubernetes, needs: node faults"]
fn recovery_from_one_of_three_volumes_keeps_every_entry() {
    let test = Test::with_log("recovery");
    assert_eq!(test.append("log-0", &["one", "two", "three"]), [1, 2, 3]);
    // The writers end before the loss: an entry that only the two lost members have is lost with them.
    Load::start_on_host(&test, &PODS).finish(&test, &PODS);
    let kept = test.log("log-0");
    let last = kept.lines().count() as u64;
    let (members, old) = (test.members("log"), test.get("paxos", "log")["status"]["clusterId"].clone());
    test.hibernate();
    let copied = Path::new(env!("CARGO_TARGET_TMPDIR")).join("recovery");
    let _ = fs::remove_dir_all(&copied);
    fs::create_dir_all(&copied).unwrap();
    copy(&volume(&test, "data-log-2"), &copied);
    destroy_two_members(&test);

    let recovery = |cluster: &Value| {
        json!({
            "apiVersion": "synod.dev/v1alpha1", "kind": "PaxosRecovery", "metadata": { "name": "log" },
            "spec": { "clusterRef": { "name": "log" }, "clusterId": cluster, "survivors": [members["log-0"]] },
        })
    };
    let other = json!("00000000-0000-0000-0000-000000000001");
    test.apply(&recovery(&other).to_string());
    let rejected = wait_for_phase(&test, "Rejected");
    assert!(rejected["message"].as_str().unwrap().contains(old.as_str().unwrap()), "{rejected}");
    test.kubectl(&["delete", "paxosrecovery", "log"]);

    test.apply(&recovery(&old).to_string());
    let report = wait_for_phase(&test, "Reported")["report"].clone();
    assert_eq!((&report["lastIndex"], &report["lostSlots"]), (&json!(last), &json!(0)), "{report}");
    let mut lost = vec![members["log-1"].clone(), members["log-2"].clone()];
    lost.sort();
    assert_eq!(report["mustBeDestroyed"], json!(lost));
    let approve = |digest: &Value| json!({ "spec": { "approve": digest, "acknowledgedLoss": lost } });
    test.patch("paxosrecovery", "log", &approve(&json!("0000000000000001")));
    test.wait("the approval of another plan to be rejected", 60, || {
        let status = test.get("paxosrecovery", "log")["status"].clone();
        status["message"].as_str()?.contains("0000000000000001").then_some(())
    });
    assert_eq!(test.get("paxos", "log")["status"]["clusterId"], old);
    test.patch("paxosrecovery", "log", &approve(&report["digest"]));
    let done = wait_for_phase(&test, "Recovered");
    test.wait_log("log", 3);
    let status = test.get("paxos", "log")["status"].clone();
    assert_eq!((&status["clusterId"], &status["formerClusterIds"]), (&done["newClusterId"], &json!([old])));
    let voters = test.members("log");
    assert!(voters.values().all(|id| !members.values().any(|old| old == id)), "{voters:?} {members:?}");
    for pod in ["log-0", "log-1", "log-2"] {
        assert_eq!(test.log(pod), kept, "{pod}");
    }
    assert_eq!(test.append("log-1", &["four"]), [last + 1]);
    let load = Load::start_on_host(&test, &PODS[..1]);

    // The member that was said to be destroyed comes back with its disk.
    test.empty_volume("log-2");
    copy(&copied, &volume(&test, "data-log-2"));
    test.local().kill_container(&test.namespace, "log-2", "synod").unwrap();
    test.wait("a third member that is a new one", 240, || {
        let now = test.members("log").remove("log-2").filter(|id| !id.is_empty())?;
        (now != members["log-2"] && now != voters["log-2"]).then_some(())
    });
    test.wait_log("log", 3);
    assert_eq!(test.test_entries("log-2"), ["one", "two", "three", "four"]);
    load.finish(&test, &PODS);
}

/// Tries wrong commands first. Each error says what to do, and nothing changes before the command that the report prints.
#[test]
#[ignore = "suite: e2e, needs: host access"]
fn plugin_recovers_a_log() {
    let test = Test::with_log("recover");
    assert_eq!(test.append("log-0", &["one", "two", "three"]), [1, 2, 3]);
    let log = || test.get("paxos", "log")["status"]["clusterId"].clone();
    let (members, old) = (test.members("log"), log());
    let fails = |arguments: &str, advice: &str| {
        let line = format!("kubectl synod admin recover {arguments} -n {}", test.namespace);
        let (done, text) = test.shell(&line);
        println!("$ {line}\n{text}");
        assert!(!done && text.starts_with("error: ") && text.contains(advice), "{line}\n{text}");
    };
    fails("lgo", "kubectl get paxos -A");
    fails("log", "it has a quorum, and nothing has to be recovered");
    fails("log --approve 00000000000000d1 --destroyed 00000000000000a1", "there is no report");

    destroy_two_members(&test);
    let why = test.plugin(&["why", "log"]);
    assert!(why.contains("kubectl synod admin recover"), "{why}");
    let (done, report) = test.shell(&format!("kubectl synod admin recover log -n {}", test.namespace));
    println!("{report}");
    assert!(done && report.contains("every entry up to index 3, from log-0"), "{report}");
    for pod in ["log-1", "log-2"] {
        let line = report.lines().find(|line| line.trim_start().starts_with(pod)).unwrap_or_default();
        assert!(line.contains(&members[pod]) && line.contains("a new, empty volume"), "{report}");
    }
    let (_, command) = report.split_once("continue with:\n\n").unwrap();
    let digest = command.split_whitespace().skip_while(|word| *word != "--approve").nth(1).unwrap();
    let (lost, other) = (&members["log-1"], &members["log-2"]);
    fails(&format!("log --approve 00000000000000d1 --destroyed {lost},{other}"), digest);
    fails(&format!("log --approve {digest} --destroyed {lost}"), "exactly the members");
    fails(&format!("log --approve {digest} --destroyed log-1,log-2"), "exactly the members");
    fails(&format!("log --approve {digest}"), "exactly the members");
    assert_eq!(log(), old, "nothing has changed");

    for _ in 0..2 {
        // The second time it says that it is done.
        let (done, text) = test.shell(command);
        println!("$ {command}\n{text}");
        assert!(done && text.contains("Recovered: the log continues in log-0"), "{text}");
    }
    test.wait_log("log", 3);
    assert_ne!(log(), old);
    assert_eq!(test.log("log-2"), "1\tone\n2\ttwo\n3\tthree\n");
    assert_eq!(test.append("log-1", &["four"]), [4]);
    fails("log", "it has a quorum, and nothing has to be recovered");
}
