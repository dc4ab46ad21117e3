//! Synod on a real Kubernetes: typical operations on a log, and typical errors.

use serde_json::json;
use synod_e2e::Test;
use synod_e2e::synod::log_manifest;

/// `manifests/install.yaml` alone installs a working operator, and one PaxosCluster creates a working log.
#[test]
#[ignore = "suite: kubernetes"]
fn install_manifest_gives_a_log_that_scales() {
    let test = Test::with_log("log");
    assert_eq!(test.append("log-0", &["one", "", "three"]), [1, 2, 3]);
    for pod in ["log-1", "log-2"] {
        assert_eq!(test.log(pod), "1\tone\n2\t\n3\tthree\n");
    }

    test.scale(4);
    assert_eq!(test.append("log-3", &["four"]), [4]);
    assert!(test.get("pvc", "data-log-3")["status"]["phase"] == "Bound");

    test.scale(3);
    test.wait("the claim of the removed member gone", 60, || {
        test.try_kubectl(&["get", "pvc", "data-log-3"]).is_err().then_some(())
    });
    assert!(test.try_kubectl(&["get", "pod", "log-3"]).is_err());
    assert_eq!(test.log("log-2"), "1\tone\n2\t\n3\tthree\n4\tfour\n");

    // The log itself contains each change: add, promote, remove.
    let history = test.history("log-0");
    assert_eq!(history["configurations"].as_array().map(Vec::len), Some(4), "{history}");

    let listed = test.kubectl(&["get", "paxos"]);
    assert!(listed.contains("REPLICAS") && listed.contains("log"), "{listed}");
    let status = test.plugin(&["status", "log"]);
    assert!(status.contains("log-0") && status.contains("log-2"), "{status}");
}

/// docs: design/operator-rules.md, rule 10: an entry in the log turns leases on while the cluster runs. No pod
/// restarts, the membership stays, and from then on the leader reads without a round.
#[test]
#[ignore = "suite: kubernetes"]
fn leases_are_enabled_on_a_running_log() {
    let test = Test::new("leases");
    test.install_operator();
    test.apply_log("log", 3, ", retention: {maxEntries: 1000}");
    test.wait_log("log", 3);
    let status = |pod: &str| -> serde_json::Value {
        let output = test.exec(pod, "synod", &["synod", "status", "-o", "json"]);
        serde_json::from_str(&output).unwrap()
    };
    let started = || {
        ["log-0", "log-1", "log-2"].map(|pod| {
            let pod = test.get("pod", pod);
            (pod["metadata"]["uid"].clone(), pod["status"]["initContainerStatuses"].clone())
        })
    };
    let before = started();
    assert_eq!(test.append("log-0", &["one"]), [1]);
    let settings = &status("log-0")["settings"];
    assert_eq!(
        (&settings["version"], &settings["reads"]["leases"]),
        (&1.into(), &false.into()),
        "{settings}"
    );
    assert_eq!(settings["retention"]["entries"], 1000, "the genesis carries the spec's settings");
    for (leases, version) in [(true, 2), (false, 3)] {
        test.patch("paxos", "log", &json!({"spec": {"reads": {"leases": leases}}}));
        for pod in ["log-0", "log-1", "log-2"] {
            test.wait(&format!("{pod} to know that leases are {leases}"), 60, || {
                let settings = &status(pod)["settings"];
                (settings["version"] == version && settings["reads"]["leases"] == leases).then_some(())
            });
        }
        test.wait_log("log", 3);
        if leases {
            test.wait("a read under a lease", 120, || {
                let leader = test.leader("log");
                assert_eq!(test.log(&leader), "1\tone\n");
                (status(&leader)["reads_under_lease"].as_u64()? > 0).then_some(())
            });
        }
    }
    let rules = json!([{"category": "order", "keep": "forever"}, {"types": ["mail"], "maxAge": "7d"}]);
    test.patch("paxos", "log", &json!({"spec": {"retention": {"rules": rules}}}));
    let log = test.wait_condition("ChangesPending", "GracePeriod", "the rule for type mail");
    let id = log["status"]["changes"]["pending"][0]["confirmation"].as_str().unwrap();
    test.kubectl(&["annotate", "paxos", "log", &format!("synod.dev/confirm={id}")]);
    test.wait("the log to have the rules", 60, || {
        let shown = test.exec("log-0", "synod", &["synod", "admin", "retention", "get", "-o", "json"]);
        (serde_json::from_str::<serde_json::Value>(&shown).ok()?["rules"] == rules).then_some(())
    });
    test.wait_log("log", 3);
    assert_eq!(started(), before, "no pod was restarted");
    let history = test.history("log-0");
    assert_eq!(history["configurations"].as_array().map(Vec::len), Some(1), "{history}");
}

#[test]
#[ignore = "suite: kubernetes"]
fn invalid_specs_are_rejected_with_advice() {
    let test = Test::new("refused");
    test.install_operator();
    let template =
        |body: &str| format!(", template: {{spec: {{{body}, containers: [{{name: app, image: x}}]}}}}");
    let reserved = ", template: {spec: {containers: [{name: synod, image: x}]}}";
    let with_replicas =
        |n: &str| log_manifest("bad", 7, "").replace("replicas: 7", &format!("replicas: {n}"));
    for (manifest, advice) in [
        (with_replicas("-1"), "replicas"),
        (with_replicas("16"), "replicas"),
        (log_manifest("bad", 3, &template("hostNetwork: true")), "hostNetwork"),
        (log_manifest("bad", 3, reserved), "synod"),
        (log_manifest("bad", 3, ", retention: {rules: [{types: [a], keepLast: 1}]}"), "give a category"),
        (log_manifest("bad", 3, ", retention: {rules: [{category: a}]}"), "exactly one of"),
    ] {
        test.assert_rejected("bad", &manifest, advice);
    }
}

#[test]
#[ignore = "suite: kubernetes"]
fn members_beyond_max_voters_are_learners() {
    let test = Test::new("follower");
    test.install_operator();
    test.apply_log("log", 4, ", maxVoters: 3");
    test.wait("a fourth member that follows", 240, || {
        let log = test.get("paxos", "log");
        let role = log["status"]["members"].as_array()?.iter().find(|m| m["pod"] == "log-3")?["role"].clone();
        (role == "Learner" && log["status"]["voters"] == 3).then_some(())
    });
    test.wait_log("log", 3);
    let appended = test.append("log-0", &["one"]);
    test.wait("the entry there", 60, || test.log("log-3").contains("one").then_some(()));
    assert_eq!(appended, [1]);
}

/// The sole voter's volume can go only after a spare has everything.
#[test]
#[ignore = "suite: kubernetes"]
fn sole_voter_moves_to_a_smaller_volume() {
    let test = Test::new("storage").restricted();
    test.install_operator();
    test.apply(&log_manifest("log", 1, "").replace("64Mi", "128Mi"));
    test.wait_log("log", 1);
    test.append("log-0", &["still here"]);
    let too_small = test.try_apply(&log_manifest("log", 1, "").replace("64Mi", "1Mi")).unwrap_err();
    assert!(too_small.to_string().contains("at least 64Mi"), "{too_small}");
    test.apply_log("log", 1, "");
    test.wait_log("log", 1);
    assert_eq!(test.get("pvc", "data-log-0")["status"]["capacity"]["storage"], "64Mi");
    assert_eq!(test.log("log-0"), "1\tstill here\n");
}

/// An image that does not exist is reported, the quorum stays, and the log recovers by itself
/// once it is corrected.
#[test]
#[ignore = "suite: kubernetes"]
fn a_missing_image_is_reported_and_keeps_the_quorum() {
    let test = Test::with_log("image");
    let patch = |image: &str| test.patch("paxos", "log", &json!({"spec": {"image": image}}));
    patch("localhost/not-there:1");
    test.wait_any_condition("not-there", 120);
    // At most one member is down, so the log continues.
    let ready = test.get("paxos", "log")["status"]["readyReplicas"].as_u64();
    assert!(ready >= Some(2), "{ready:?}");
    let pod = ["log-0", "log-1", "log-2"].into_iter().find(|pod| {
        test.try_kubectl(&["exec", pod, "-c", "synod", "--", "synod", "append", "while broken"]).is_ok()
    });
    assert!(pod.is_some(), "no member takes an append");
    patch(&test.image("synod-sidecar"));
    test.wait_log("log", 3);
    assert!(test.log("log-0").contains("while broken"));
}

#[test]
#[ignore = "suite: kubernetes"]
fn operator_has_least_privilege() {
    let test = Test::new("rights");
    test.install_operator();
    let operator = "--as=system:serviceaccount:synod-system:synod-operator";
    let may = |verb: &str, what: &str| {
        let (kind, part) = what.split_once('/').unwrap_or((what, ""));
        let part = format!("--subresource={part}");
        let requested = test.try_kubectl(&["auth", "can-i", verb, kind, &part, operator]);
        requested.is_ok_and(|response| response.trim() == "yes")
    };
    for (verb, what) in [
        ("list", "paxosclusters.synod.dev"),
        ("patch", "paxosclusters.synod.dev/status"),
        ("update", "paxosrecoveries.synod.dev/status"),
        ("create", "pods/eviction"),
        ("patch", "statefulsets.apps"),
        ("delete", "persistentvolumeclaims"),
        ("create", "secrets"),
    ] {
        assert!(may(verb, what), "{verb} {what}");
    }
    for (verb, what) in [
        ("list", "secrets"),
        ("create", "pods"),
        ("create", "pods/exec"),
        ("update", "paxosclusters.synod.dev"),
        ("delete", "paxosclusters.synod.dev"),
        ("create", "paxosrecoveries.synod.dev"),
        ("update", "paxosrecoveries.synod.dev"),
        ("delete", "nodes"),
        ("create", "persistentvolumeclaims"),
        ("create", "clusterroles.rbac.authorization.k8s.io"),
        ("impersonate", "users"),
        ("get", "configmaps.nothing"),
    ] {
        assert!(!may(verb, what), "{verb} {what}");
    }
    let rules = test.kubectl(&["auth", "can-i", "--list", operator, "--no-headers"]);
    for line in rules.lines() {
        assert!(!line.starts_with('*') && !line.contains("[*]"), "a wildcard: {line}");
    }
}

#[test]
#[ignore = "suite: e2e"]
fn declared_schedule_feeds_a_declared_queue() {
    let test = Test::new("jobs");
    test.install_operator();
    let schedules =
        |zone| json!([{"name": "tick", "cron": "* * * * * *", "timeZone": zone, "entry": {"type": "tick"}}]);
    let spec = format!(
        ", retention: {{gracePeriod: 1s}}, queues: [{{name: ticks, types: [tick], rate: 0.5}}], schedules: {}",
        schedules("Mars/Olympus")
    );
    test.apply_log("log", 1, &spec);
    test.wait_log("log", 1);
    test.wait_condition("JobsReady", "Rejected", "Mars/Olympus");
    test.patch("paxos", "log", &json!({"spec": {"schedules": schedules("Europe/Berlin")}}));
    let has_jobs = || test.plugin(&["queue", "log", "jobs", "ticks"]).contains("available");
    test.wait("a tick", 60, || has_jobs().then_some(()));

    test.patch("paxos", "log", &json!({"spec": {"queues": null, "schedules": null}}));
    test.wait_condition("JobsReady", "AsDesired", "no longer in the spec");
    assert!(has_jobs());
    assert!(!test.plugin(&["schedule", "log", "list"]).contains("Berlin"));
}
