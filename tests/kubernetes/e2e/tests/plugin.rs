//! Every command of `kubectl synod` on one log, in the order in which a user would need them.

use std::path::Path;
use std::process::Command;

use serde_json::Value;
use synod_cluster::run;
use synod_e2e::Test;
use synod_e2e::synod::{PODS, SYSTEM};

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

#[test]
#[ignore = "suite: e2e"]
fn plugin_commands_work_on_one_log() {
    let test = Test::with_log("plugin");
    assert!(test.plugin(&["why", "log"]).contains("waits for nothing"));
    assert_eq!(json(&test.plugin(&["why", "log", "-o", "json"]))["troubles"], Value::Array(Vec::new()));

    // Entries and consumers.
    assert_eq!(test.plugin(&["append", "log", "one", "two"]).trim(), "1\n2");
    let tail = test.plugin(&["read", "log", "--from", "2", "-o", "json"]);
    assert_eq!(json(tail.trim())["text"], "two", "{tail}");
    test.plugin(&["append", "log", "--type=paid", "--stream=order:1", "three"]);
    assert_eq!(
        test.plugin(&["read", "log", "--category=order", "--last=1"]).trim(),
        "3\tpaid\torder:1\tthree"
    );
    test.exec("log-0", "synod", &["synod", "consumer", "register", "billing"]);
    assert!(test.plugin(&["consumer", "log", "list"]).contains("billing"));
    test.plugin(&["consumer", "log", "delete", "billing"]);
    assert!(test.plugin(&["consumer", "log", "list"]).contains("No consumer"));

    // What goes through the operator.
    let leader = test.leader("log");
    let next = PODS.iter().find(|pod| **pod != leader).unwrap();
    let moved = json(&test.plugin(&["admin", "transfer-leader", "log", "--to", next, "-o", "json"]));
    assert_eq!(moved["leader"], **next);
    test.plugin(&["admin", "rotate-certificates", "log"]);
    let before = test.pod_uids(&PODS);
    test.plugin(&["admin", "restart", "log"]);
    test.wait_replaced(&PODS, &before);
    test.wait_log("log", 3);
    let member = test.members("log")["log-2"].clone();
    test.plugin(&["admin", "replace", "log", "log-2"]);
    test.wait_member_replaced("log-2", &member, 240);
    test.wait_log("log", 3);
    assert!(test.log("log-2").contains("one"));

    let folder = tempfile::tempdir().unwrap();
    let report = folder.path().join("report");
    test.plugin(&["report", "log", "--to", report.to_str().unwrap()]);
    let missing = std::fs::read_to_string(report.join("missing.txt")).unwrap_or_default();
    assert_eq!(missing, "");
    for (file, text) in
        [("why.txt", "log"), ("log-1.metrics.txt", "synod_ready 1"), ("objects.json", "StatefulSet")]
    {
        let found = std::fs::read_to_string(report.join(file)).unwrap();
        assert!(found.contains(text), "{file}: {found}");
    }
}

/// The package of operator/krew, installed by krew itself, shows a log.
#[test]
#[ignore = "suite: e2e"]
fn krew_installs_the_plugin() {
    let test = Test::new("krew");
    test.install_operator();
    test.apply_log("log", 1, "");
    test.wait_log("log", 1);
    let root = synod_e2e::root();
    let run = |program: &str, arguments: &[&str]| {
        let mut command = Command::new(root.join(program));
        run::output(command.current_dir(&root).args(arguments)).unwrap().trim().to_owned()
    };
    let krew = run("tests/kubernetes/e2e/tools/krew", &[]);
    let package = run("operator/krew", &["https://example.com/synod", "target/debug/kubectl-synod"]);
    let (manifest, archive) = package.split_once(' ').unwrap();
    let home = tempfile::tempdir().unwrap();
    let shell = |line: &str| {
        let home = home.path().display();
        let environment =
            format!("export KREW_ROOT={home} PATH={home}/bin:{krew}:$PATH; cd {}", root.display());
        let (done, text) = test.shell(&format!("{environment}; {line}"));
        assert!(done, "{line}\n{text}");
        text
    };
    let reported = shell(&format!("kubectl krew install --manifest={manifest} --archive={archive}"));
    assert!(reported.contains("Installed plugin: synod"), "{reported}");
    let found = shell("command -v kubectl-synod");
    assert!(Path::new(found.trim()).starts_with(home.path()), "{found}");
    let status = shell(&format!("kubectl synod status log -n {}", test.namespace));
    assert!(status.contains("1 wanted, 1 vote"), "{status}");
}

#[test]
#[ignore = "suite: e2e"]
fn a_deployment_becomes_a_log_with_the_same_pods() {
    let test = Test::new("convert");
    test.install_operator();
    let image = test.image("journal");
    let security = "{allowPrivilegeEscalation: false, runAsNonRoot: true, runAsUser: 1000, capabilities: \
                    {drop: [ALL]}, seccompProfile: {type: RuntimeDefault}}";
    test.apply(&format!(
        "{{apiVersion: apps/v1, kind: Deployment, metadata: {{name: web}}, spec: {{replicas: 1, selector: \
         {{matchLabels: {{app: web}}}}, template: {{metadata: {{labels: {{app: web}}}}, spec: {{containers: [{{\
         name: web, image: \"{image}\", imagePullPolicy: IfNotPresent, args: [run], securityContext: {security}}}]}}}}}}}}"
    ));
    // The application's own objects, under names that the operator does not need.
    test.kubectl(&["create", "configmap", "log-config"]);
    for secret in ["log-tls", "log-ca"] {
        test.kubectl(&["create", "secret", "generic", secret]);
    }
    test.kubectl(&["create", "pdb", "web", "--selector=app=other", "--min-available=1"]);
    let warnings = |to: &str| {
        test.shell(&format!("kubectl synod convert web --to {to} -n {} >/dev/null", test.namespace)).1
    };
    assert_eq!(warnings("log"), "");
    let collision = warnings("web");
    println!("{collision}");
    assert!(collision.starts_with("warning: poddisruptionbudget.policy/web exists"), "{collision}");
    let converted = test.plugin(&["convert", "web", "--to", "log", "--size", "64Mi"]);
    test.apply(&converted);
    test.wait_log("log", 1);
    let pod = test.get("pod", "log-0");
    assert_eq!(pod["metadata"]["labels"]["app"], "web");
    assert_eq!(pod["spec"]["containers"][0]["image"], image);

    // The operator's metrics have this log for as long as it exists. Other tests may restart the operator.
    let is_shown = || {
        let running = "jsonpath={.items[0].metadata.name}";
        let label = "app.kubernetes.io/name=synod-operator";
        let find = [
            "-n",
            SYSTEM,
            "get",
            "pods",
            "-l",
            label,
            "--field-selector=status.phase=Running",
            "-o",
            running,
        ];
        let operator = test.try_kubectl(&find).ok()?;
        let path = format!("/api/v1/namespaces/{SYSTEM}/pods/{}:8080/proxy/metrics", operator.trim());
        Some(test.try_kubectl(&["get", "--raw", &path]).ok()?.contains(&test.namespace))
    };
    test.wait("the operator to show the log", 60, || is_shown().filter(|shown| *shown));
    test.kubectl(&["delete", "paxos", "log"]);
    test.wait("the operator to forget the log", 60, || is_shown().filter(|shown| !shown));
}

/// The requests are those of the page, which `make suite NAME=ui` tests.
#[test]
#[ignore = "suite: e2e"]
fn ui_reaches_each_member_and_its_metrics() {
    let test = Test::with_log("plugin-ui");
    test.plugin(&["append", "log", "one"]);
    let script = r#"
        coproc exec kubectl-synod ui log -n NAMESPACE
        trap 'kill $COPROC_PID' EXIT
        read -r _ <&"${COPROC[0]}" && read -r url <&"${COPROC[0]}" || exit 1
        get() { curl -sS --noproxy '*' -H "Authorization: Bearer ${url#*=}" "${url%/*}$1"; }
        for _ in $(seq 60); do
            [ "$(get /api/cluster | grep -o synod_first_index | wc -l)" = 3 ] && break
            sleep 1
        done
        echo "[$(get /api/cluster), $(get /api/members/log-1/v1/entries)]"
    "#;
    let (succeeded, output) = test.shell(&script.replace("NAMESPACE", &test.namespace));
    assert!(succeeded, "{output}");
    let responses = json(&output);
    for (position, pod) in PODS.iter().enumerate() {
        let member = &responses[0]["members"][position];
        assert_eq!(member["status"]["name"], *pod, "{member}");
        assert_eq!(member["metrics"]["synod_first_index"], 1.0, "{member}");
    }
    assert_eq!(responses[1]["entries"][0]["text"], "one", "{output}");
}

/// In the YAML of Kubernetes, `y` without quotes is a boolean.
#[test]
#[ignore = "suite: e2e"]
fn printed_manifests_quote_ambiguous_text() {
    let test = Test::new("quotes");
    test.install_operator();
    test.apply_log("log", 0, ", backup: {url: 's3://bucket'}");
    test.kubectl(&["create", "deployment", "web", "--image=web", "--replicas=0"]);
    for command in [&["admin", "restore", "log", "--to=y"][..], &["convert", "web", "--to=y"]] {
        let manifest = test.plugin(command);
        test.try_kubectl_with_input(&["create", "--dry-run=server", "-f", "-"], manifest.as_bytes())
            .expect(&manifest);
    }
}
