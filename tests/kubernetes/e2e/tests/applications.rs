//! Programs and tools that know nothing of Synod: their images, their releases, Helm and autoscalers.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};
use synod_cluster::BUSYBOX_IMAGE;
use synod_cluster::image::ImageSpec;
use synod_cluster::run;
use synod_e2e::synod::{PODS, wait_event};
use synod_e2e::{OrPanic, Test, root};

/// Started as root, nginx changes the owner of its folders, and runs its workers as `web`, without the pod's groups.
const NGINX_CONFIGURATION: &str = "user web; daemon off; pid /tmp/pid; events {}
    http {
        access_log off; client_body_temp_path /tmp/body; proxy_temp_path /tmp/proxy;
        fastcgi_temp_path /tmp/fastcgi; uwsgi_temp_path /tmp/uwsgi; scgi_temp_path /tmp/scgi;
        server { listen 8080; location / { proxy_http_version 1.1; proxy_pass http://unix:/run/synod/synod.sock:; } }
    }";

/// Debian's nginx as a reverse proxy for the socket, in an image with this `USER`.
fn nginx_image(test: &Test, user: &str) -> String {
    let nginx = run::output(&mut Command::new(root().join("tests/kubernetes/e2e/tools/nginx"))).or_panic();
    let etc = root().join("target/e2e").join(&test.namespace);
    fs::create_dir_all(&etc).or_panic();
    let passwd = "root:x:0:0::/:\nweb:x:33:33::/:\n";
    for (name, text) in [("nginx.conf", NGINX_CONFIGURATION), ("passwd", passwd), ("group", "web:x:33:\n")] {
        fs::write(etc.join(name), text).or_panic();
    }
    let files = [(nginx.trim().into(), "/bin/nginx"), ("/bin/busybox".into(), "/bin/busybox"), (etc, "/etc")];
    let spec = ImageSpec {
        name: "nginx".into(),
        files: files.map(|(from, to)| (from, to.into())).into(),
        entrypoint: ["nginx", "-e", "stderr", "-c", "/etc/nginx.conf"].map(String::from).into(),
        user: user.into(),
        ..ImageSpec::default()
    };
    test.cluster.load_image(&spec.write(&root().join("target/images")).or_panic()).or_panic()
}

fn manifest(replicas: u32, pod: &Value) -> String {
    let spec = json!({ "replicas": replicas, "storage": { "size": "64Mi" }, "template": { "spec": pod } });
    json!({ "apiVersion": "synod.dev/v1alpha1", "kind": "PaxosCluster", "metadata": { "name": "log" }, "spec": spec }).to_string()
}

/// A pod whose application runs a script, and then waits for SIGTERM.
fn shell_pod(script: &str) -> Value {
    let script = format!("{script}; trap exit TERM; sleep 9999 & wait");
    json!({ "containers": [{ "name": "app", "image": BUSYBOX_IMAGE, "command": ["sh", "-ec", script] }] })
}

/// A test with the Ready log `log`.
fn start(name: &str, replicas: u32, pod: &Value) -> Test {
    let test = Test::new(name);
    test.install_operator();
    release(&test, replicas, pod);
    test
}

fn release(test: &Test, replicas: u32, pod: &Value) {
    test.apply(&manifest(replicas, pod));
    test.wait_log("log", replicas.into());
}

/// What the application of a pod has printed; `None` if it has not started.
fn output(test: &Test, pod: &str) -> Option<String> {
    test.try_kubectl(&["logs", pod, "-c", "app"]).ok().map(|text| text.trim().to_owned())
}

fn plan(test: &Test, manifest: &str) -> (bool, String) {
    test.shell(&format!("kubectl synod plan -n {} -f - <<'END'\n{manifest}\nEND", test.namespace))
}

#[test]
#[ignore = "suite: e2e"]
fn nginx_uses_the_socket_as_root_and_as_another_user() {
    let test = Test::new("nginx");
    test.install_operator();
    for (user, uid) in [("", "0"), ("1000", "1000")] {
        let container = json!({
            "name": "app", "image": nginx_image(&test, user), "readinessProbe": { "tcpSocket": { "port": 8080 } },
            "volumeMounts": [{ "name": "tmp", "mountPath": "/tmp" }],
        });
        release(
            &test,
            1,
            &json!({ "containers": [container], "volumes": [{ "name": "tmp", "emptyDir": {} }] }),
        );
        let run = |command: &[&str]| test.exec("log-0", "app", &[&["busybox"], command].concat());
        assert_eq!(run(&["id", "-u"]).trim(), uid);
        run(&["ls", "/var/run/secrets/kubernetes.io/serviceaccount/token"]);
        run(&["wget", "-qO-", "--post-data", &format!("from {uid}"), "http://127.0.0.1:8080/v1/entries"]);
    }
    assert_eq!(test.test_entries("log-0"), ["from 0", "from 1000"]);
    let sidecar = &test.get("pod", "log-0")["spec"]["initContainers"][0];
    assert!(!sidecar["volumeMounts"].to_string().contains("kube-api-access"), "{sidecar}");
    wait_event(&test, "securityContext.fsGroup is set");
}

#[test]
#[ignore = "suite: e2e"]
fn pod_that_is_lost_during_a_bad_release_returns_with_the_last_good_one() {
    let test = start("bad-release", 3, &shell_pod("echo v1"));
    release(&test, 3, &shell_pod("echo v2"));
    let mut unmountable = shell_pod("echo v3");
    unmountable["volumes"] = json!([{ "name": "settings", "configMap": { "name": "absent" } }]);
    unmountable["containers"][0]["volumeMounts"] = json!([{ "name": "settings", "mountPath": "/settings" }]);
    let mut inadmissible = shell_pod("echo v3");
    inadmissible["serviceAccountName"] = "absent".into();

    let good_pods =
        || Vec::from_iter(PODS.into_iter().filter(|pod| output(&test, pod).as_deref() == Some("v2")));
    for (bad, reason) in [(unmountable, "MountFailed"), (inadmissible, "FailedCreate")] {
        test.apply(&manifest(3, &bad));
        test.wait_condition("Ready", reason, "absent");
        test.kubectl(&["delete", "pod", good_pods()[0]]);
        test.wait("two pods of the last good release, and an append", 180, || {
            let [pod, _] = good_pods()[..] else { return None };
            test.try_kubectl(&["exec", pod, "-c", "synod", "--", "synod", "append", reason]).ok()
        });
        release(&test, 3, &shell_pod("echo v2"));
    }
}

#[test]
#[ignore = "suite: e2e"]
fn crashing_release_is_reported_and_the_log_still_scales() {
    let test = start("crashing-release", 3, &shell_pod("echo v1"));
    test.apply(&manifest(3, &shell_pod("false")));
    test.wait_condition("Degraded", "ApplicationNotReady", "drains");
    test.kubectl(&["scale", "paxos/log", "--replicas=4"]);
    test.wait_voters(4);
    test.wait("the last good release in the new pod", 60, || {
        output(&test, "log-3").filter(|text| text == "v1")
    });
}

#[test]
#[ignore = "suite: e2e"]
fn helm_waits_for_the_application() {
    let test = Test::new("helm-wait");
    test.install_operator();
    let chart = root().join("target/e2e").join(&test.namespace);
    fs::create_dir_all(chart.join("templates")).unwrap();
    fs::write(chart.join("Chart.yaml"), "{apiVersion: v2, name: shop, version: 1.0.0}").unwrap();
    let install = |script: &str, timeout: &str| {
        let object: Value = serde_json::from_str(&manifest(1, &shell_pod(script))).unwrap();
        fs::write(chart.join("templates/log.yaml"), serde_yaml::to_string(&object).unwrap()).unwrap();
        let arguments =
            ["upgrade", "--install", "shop", chart.to_str().unwrap(), "--wait", "--timeout", timeout];
        test.try_helm(&arguments, &json!({}))
    };
    let error = install("false", "45s").unwrap_err().to_string();
    assert!(error.contains("not ready"), "{error}");
    install("echo v2", "5m").unwrap();
    assert_eq!(output(&test, "log-0").as_deref(), Some("v2"));
}

#[test]
#[ignore = "suite: e2e"]
fn misspelt_field_is_rejected_by_its_name() {
    let test = Test::new("typo");
    test.install_operator();
    let mut pod = shell_pod("true");
    assert!(plan(&test, &manifest(1, &pod)).0);
    pod["containers"][0]["readinesProbe"] = json!({ "exec": { "command": ["false"] } });
    let (is_valid, text) = plan(&test, &manifest(1, &pod));
    assert!(!is_valid && text.contains("readinesProbe"), "{text}");
    test.assert_rejected("log", &manifest(1, &pod), "readinesProbe");

    pod["hostNetwork"] = true.into();
    let (_, text) = plan(&test, &manifest(16, &pod));
    assert!(text.contains("between 0 and 15") && text.contains("hostNetwork"), "{text}");
}

#[test]
#[ignore = "suite: e2e"]
fn undo_of_the_stateful_set_is_reverted() {
    let mut first = shell_pod("echo v1 $LEGACY");
    first["containers"][0]["env"] = json!([{ "name": "LEGACY", "value": "legacy" }]);
    let test = start("undo", 1, &first);
    release(&test, 1, &shell_pod("echo v2 $LEGACY"));
    let template = || test.get("statefulset", "log")["spec"]["template"].take();
    let (before, pods) = (template(), test.pod_uids(&PODS));
    assert!(test.kubectl(&["rollout", "undo", "statefulset/log"]).contains("rolled back"));
    test.wait("the template of the spec", 120, || (template() == before).then_some(()));
    test.wait_log("log", 1);
    assert_eq!(test.pod_uids(&PODS), pods);

    test.kubectl(&["rollout", "restart", "statefulset/log"]);
    test.wait_replaced(&PODS[..1], &pods);
}

/// The cluster has no metrics, but an autoscaler enforces its maximum without them.
#[test]
#[ignore = "suite: e2e"]
fn autoscaler_keeps_three_members_until_fewer_are_confirmed() {
    let test = start("autoscaler", 3, &shell_pod("true"));
    let (is_harmless, text) = plan(&test, &manifest(1, &shell_pod("true")));
    assert!(!is_harmless && text.contains("loses the log") && !text.contains("reversible"), "{text}");
    test.kubectl(&["autoscale", "paxos/log", "--max=1"]);
    test.wait_condition("ChangesPending", "ChangeBlocked", "HorizontalPodAutoscaler log");
    test.wait_log("log", 3);
    test.kubectl(&["annotate", "paxos/log", "synod.dev/min-replicas=1"]);
    test.wait_log("log", 1);
}

/// Appends all the time. After SIGTERM it works for 3 s more, and then appends how many of its requests have failed.
const GRACEFUL_APPLICATION: &str = r#"
    append() { curl -fsS -m 8 --unix-socket /run/synod/synod.sock http://synod/v1/entries -d "$1" > /dev/null; }
    work() { append writer=work || failures=$((failures + 1)); sleep 0.5; }
    trap 'for round in 1 2 3 4 5 6; do work; done; append "$HOSTNAME had $failures failures"; exit' TERM
    until append writer=first; do sleep 0.5; done
    failures=0
    while true; do work; done"#;

#[test]
#[ignore = "suite: e2e, needs: the local cluster"]
fn socket_works_until_the_application_exits() {
    let test = Test::new("shutdown");
    test.install_operator();
    let curl = synod_cluster::images::readme_image(test.local().layout()).unwrap();
    let image = test.cluster.load_image(&curl).unwrap();
    let command = ["sh", "-c", GRACEFUL_APPLICATION];
    release(&test, 4, &json!({ "containers": [{ "name": "app", "image": image, "command": command }] }));
    test.scale(3);
    test.wait("the report of log-3", 60, || (!test.test_entries("log-0").is_empty()).then_some(()));
    assert_eq!(test.test_entries("log-0"), ["log-3 had 0 failures"]);

    let old = test.members("log")["log-1"].clone();
    test.kubectl(&["annotate", "paxos", "log", &format!("synod.dev/replace={old}")]);
    test.wait_member_replaced("log-1", &old, 240);
    test.wait_log("log", 3);
    assert_eq!(test.test_entries("log-0"), ["log-3 had 0 failures", "log-1 had 0 failures"]);
}

#[test]
#[ignore = "suite: e2e"]
fn release_adds_a_claim_and_a_volume_data_despite_a_second_budget() {
    let test = start("own-names", 3, &shell_pod("true"));
    let budget = json!({ "maxUnavailable": 1, "selector": {} });
    let metadata = json!({ "name": "own" });
    test.apply(&json!({ "apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": metadata, "spec": budget }).to_string());
    test.wait_any_condition("kubectl delete pdb own", 90);

    let mut pod = shell_pod("touch /own/file /cache/file; echo released");
    pod["volumes"] = json!([{ "name": "data", "emptyDir": {} }]);
    pod["containers"][0]["volumeMounts"] =
        json!([{ "name": "data", "mountPath": "/own" }, { "name": "cache", "mountPath": "/cache" }]);
    let claim =
        json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "64Mi" } } });
    let claims = json!([{ "metadata": { "name": "cache" }, "spec": claim }]);
    let members = test.members("log");
    test.patch(
        "paxos",
        "log",
        &json!({ "spec": { "template": { "spec": pod }, "volumeClaimTemplates": claims } }),
    );
    test.wait("the release in every pod", 360, || {
        PODS.iter().all(|pod| output(&test, pod).as_deref() == Some("released")).then_some(())
    });
    test.wait_log("log", 3);
    assert_eq!(test.members("log"), members);

    test.kubectl(&["delete", "pdb", "own"]);
    test.wait("the end of the condition", 90, || {
        (!test.find("paxos", "log")?["status"].to_string().contains("DrainsBlocked")).then_some(())
    });
}
