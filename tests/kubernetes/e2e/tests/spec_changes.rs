//! Validation and effect of changes to a PaxosCluster's spec.

use serde_json::json;
use synod_e2e::Test;
use synod_e2e::external::ExternalObjects;
use synod_e2e::load::Load;
use synod_e2e::synod::{PODS, condition, log_manifest};

/// F10: every pod is updated, no request fails, and the edit causes no NotReady warning.
#[test]
#[ignore = "suite: e2e"]
fn f10_labels_replicas_and_image_change_in_one_edit() {
    let test = Test::new("edit");
    let load = Load::with_new_log(&test, "");
    let image = test.load_next_version_image("journal", "journal-next");
    let mut template = test.get("paxos", "log")["spec"]["template"].clone();
    template["metadata"]["labels"]["tier"] = "gold".into();
    template["spec"]["containers"][0]["image"] = image.as_str().into();
    test.patch("paxos", "log", &json!({"spec": {"replicas": 4, "template": template}}));
    test.wait_log("log", 4);
    for pod in ["log-0", "log-1", "log-2", "log-3"].map(|pod| test.get("pod", pod)) {
        let found = (&pod["metadata"]["labels"]["tier"], &pod["spec"]["containers"][0]["image"]);
        assert_eq!(found, (&"gold".into(), &image.as_str().into()), "{}", pod["metadata"]["name"]);
    }
    let warnings =
        test.kubectl(&["get", "events", "--field-selector=type=Warning,reason=NotReady", "-o", "name"]);
    assert_eq!(warnings, "");
    load.finish(&test, &PODS);
}

/// Values that can never work are rejected. Errors that only a node can detect appear in the status.
#[test]
#[ignore = "suite: e2e, needs: host access"]
fn spec_fields_are_validated_and_take_effect() {
    let test = Test::new("fields");
    test.install_operator();
    for (more, advice) in [
        (", election: {timeout: 99999s}", "election.timeout"),
        (", socket: {allowedUids: [1099511627776]}", "allowedUids"),
        (", tls: {secretName: own}", "tls.secretName"),
        (", sidecar: {logLevel: warning}", "sidecar.logLevel"),
    ] {
        test.assert_rejected("refused", &log_manifest("refused", 1, more), advice);
    }
    let misspelt = log_manifest("refused", 1, "").replace("64Mi", "64Mi, replaceLost: {polcy: Manual}");
    test.assert_rejected("refused", &misspelt, "replaceLost");
    let bad = [
        ("image", log_manifest("image", 1, ", image: \"no such image\""), "no such image"),
        (
            "memory",
            log_manifest("memory", 1, ", resources: {limits: {memory: 1Mi}}"),
            "FailedCreatePodSandBox",
        ),
        ("class", log_manifest("class", 1, "").replace("64Mi", "64Mi, storageClassName: no-such"), "no-such"),
    ];
    bad.iter().for_each(|(_, manifest, _)| test.apply(manifest));
    // Only these users and the member's own commands may use the socket, and only members and the operator the network.
    test.apply_log("log", 1, ", socket: {allowedUids: [0, 1000]}, networkPolicy: {appIngress: []}");
    test.wait_log("log", 1);
    assert_eq!(test.append("log-0", &["one"]), [1]);
    let load = Load::start_on_host(&test, &PODS[..1]);
    assert_eq!(test.get("networkpolicy", "log")["spec"]["ingress"].as_array().map(Vec::len), Some(3));
    for (name, _, why) in bad {
        test.wait(&format!("{name} to report {why}"), 120, || {
            let reported = condition(&test.get("paxos", name), "Ready")?.clone();
            (reported["status"] == "False" && reported["message"].as_str()?.contains(why))
                .then(|| println!("{reported}"))
        });
    }
    load.finish(&test, &PODS[..1]);
}

/// The error is reported on the resource itself.
#[test]
#[ignore = "suite: e2e, needs: host access"]
fn unparsable_resource_does_not_block_others() {
    let test = Test::new("unreadable");
    test.install_operator();
    for name in ["log", "other"] {
        test.apply_log(name, 1, "");
    }
    for name in ["log", "other"] {
        test.wait_log(name, 1);
    }
    let load = Load::start_on_host(&test, &PODS[..1]);
    let heartbeat = |millis: u64| {
        let status = json!({"status": {"bootstrap": {"settings": {"heartbeatMs": millis}}}}).to_string();
        test.kubectl(&["patch", "paxos", "log", "--subresource=status", "--type=merge", "-p", &status]);
    };
    heartbeat(1 << 40);
    for name in ["log", "other"] {
        test.kubectl(&["scale", &format!("paxos/{name}"), "--replicas=2"]);
    }
    test.wait_condition("Stalled", "InvalidSpec", "cannot be read");
    test.wait_log("other", 2);
    heartbeat(100);
    test.kubectl(&["annotate", "paxos", "log", "corrected=yes"]);
    test.wait_log("log", 2);
    load.finish(&test, &PODS[..2]);
}

/// The API server rejects new objects in such a namespace, and the status quotes it. The log serves as long as its pod runs.
#[test]
#[ignore = "suite: e2e, needs: host access"]
fn terminating_namespace_is_not_an_invalid_template() {
    let test = Test::new("terminating");
    test.install_operator();
    test.apply_log("log", 1, "");
    test.wait_log("log", 1);
    let load = Load::start_on_host(&test, &PODS[..1]);
    let kept = [("paxosclusters", "log"), ("pods", "log-0")].map(|(resource, name)| {
        ExternalObjects::deny(&test, "DELETE", resource, &["delete", resource, name])
    });
    test.kubectl(&["delete", "namespace", &test.namespace, "--wait=false"]);
    test.wait_condition("Stalled", "Rejected", "being terminated");
    load.finish(&test, &PODS[..1]);
    drop(kept);
    test.wait("the namespace to go", 120, || test.try_kubectl(&["get", "namespace", &test.namespace]).err());
}
