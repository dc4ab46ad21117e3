//! The installation: the operator's effective permissions, and the two ways to install it.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use serde_json::{Value, json};
use synod_cluster::run;
use synod_e2e::Test;
use synod_e2e::load::Load;
use synod_e2e::synod::{PODS, SYSTEM, condition};

/// Verb, API group, resource and name (empty: any).
type Permission = (String, String, String, String);

fn permissions<'a>(rules: impl Iterator<Item = &'a Value>) -> BTreeSet<Permission> {
    let list = |rule: &Value, key: &str| -> Vec<String> {
        let items = rule[key].as_array().cloned().unwrap_or_default();
        items.iter().map(|item| item.as_str().unwrap_or_default().to_owned()).collect()
    };
    let mut all = BTreeSet::new();
    for rule in rules {
        let mut names = list(rule, "resourceNames");
        if names.is_empty() {
            names.push(String::new());
        }
        for verb in list(rule, "verbs") {
            for group in list(rule, "apiGroups") {
                for resource in list(rule, "resources") {
                    for name in &names {
                        all.insert((verb.clone(), group.clone(), resource.clone(), name.clone()));
                    }
                }
            }
        }
    }
    all
}

fn parse_yaml_documents(text: &str) -> Vec<Value> {
    let documents = serde_yaml::Deserializer::from_str(text);
    let values = documents.map(|one| serde::Deserialize::deserialize(one).expect("a manifest is YAML"));
    values.filter(|value: &Value| !value.is_null()).collect()
}

/// Makes equal numbers equal values, however they are written: Helm writes 0.0 as 0.
fn normalize_numbers(value: Value) -> Value {
    match value {
        Value::Number(number) => number.as_f64().map_or(Value::Null, Value::from),
        Value::Array(items) => items.into_iter().map(normalize_numbers).collect(),
        Value::Object(fields) => {
            fields.into_iter().map(|(key, field)| (key, normalize_numbers(field))).collect()
        }
        Value::Null | Value::Bool(_) | Value::String(_) => value,
    }
}

fn manifest() -> Vec<Value> {
    parse_yaml_documents(include_str!("../../../../manifests/install.yaml"))
}

/// Excepts the self-review APIs, which everyone may use (docs: design/operator-rules.md, "Rights").
#[test]
#[ignore = "suite: kubernetes"]
fn operator_permissions_match_its_roles() {
    let test = Test::new("roles");
    test.install_operator();
    let review = "{apiVersion: authorization.k8s.io/v1, kind: SelfSubjectRulesReview, \
                  spec: {namespace: synod-system}}";
    let mut command = test.cluster.kubectl();
    command
        .args(["create", "--validate=false", "-o", "json", "-f", "-"])
        .arg("--as=system:serviceaccount:synod-system:synod-operator");
    let output = run::output_with_input(&mut command, review.as_bytes()).unwrap();
    let output: Value = serde_json::from_str(&output).unwrap();
    assert_ne!(output["status"]["incomplete"], true);
    let about_oneself = |rule: &&Value| {
        let groups = rule["apiGroups"].to_string();
        groups.contains("authorization.k8s.io") || groups.contains("authentication.k8s.io")
    };
    let given = output["status"]["resourceRules"].as_array().unwrap();
    let given = permissions(given.iter().filter(|rule| !about_oneself(rule)));

    let manifest = manifest();
    let roles = manifest.iter().filter(|object| object["kind"] == "ClusterRole" || object["kind"] == "Role");
    // The others are for users.
    let is_for_users = |name: &str| ["-view", "-edit", "-admin"].iter().any(|suffix| name.ends_with(suffix));
    let roles = roles.filter(|role| !is_for_users(role["metadata"]["name"].as_str().unwrap()));
    let written = permissions(roles.flat_map(|role| role["rules"].as_array().unwrap()));
    assert!(written.len() > 40 && written.iter().all(|(verb, ..)| verb != "*"));
    assert_eq!(given, written);

    for role in ["view", "edit", "admin"] {
        test.kubectl(&["create", "rolebinding", role, "--clusterrole", role, "--user", role]);
        test.wait("the aggregated role", 60, || {
            test.try_kubectl(&["auth", "can-i", "list", "paxos", "--as", role]).ok()
        });
        assert!(test.try_kubectl(&["auth", "can-i", "create", "paxos", "--as", role]).is_err());
    }
}

/// Property: Helm and the single manifest install the same objects; the manifest also contains the namespace.
#[test]
#[ignore = "suite: kubernetes"]
fn the_chart_and_the_manifest_are_the_same() {
    let test = Test::new("chart");
    let root = synod_e2e::root();
    let mut helm = test.cluster.helm();
    helm.current_dir(root).args(["template", "synod", "charts/synod", "--namespace", "synod-system"]);
    helm.arg("--skip-tests");
    let chart = parse_yaml_documents(&run::output(&mut helm).unwrap());
    let by_name = |objects: Vec<Value>| -> BTreeMap<String, Value> {
        let named = objects.into_iter().filter(|object| object["kind"] != "Namespace").map(|mut object| {
            let name = format!("{} {}", object["kind"], object["metadata"]["name"]);
            if object["kind"] == "CustomResourceDefinition" {
                // Only Helm needs an annotation, which makes it keep the object.
                object["metadata"] = Value::Null;
            }
            (name, normalize_numbers(object))
        });
        named.collect()
    };
    let (chart, manifest) = (by_name(chart), by_name(manifest()));
    assert!(manifest.len() >= 8, "{:?}", manifest.keys());
    assert_eq!(chart.keys().collect::<Vec<_>>(), manifest.keys().collect::<Vec<_>>());
    for (name, object) in &manifest {
        assert_eq!(&chart[name], object, "{name}");
    }
}

/// The chart as a user runs it, in one namespace: it installs, its own test passes, and nothing is left of it.
#[test]
#[ignore = "suite: kubernetes"]
fn the_chart_installs_and_passes_its_test() {
    let test = Test::new("helm");
    test.install_operator();
    test.helm(&["install", "log", "charts/synod", "--values", "-", "--wait", "--timeout", "120s"]);
    let reported = test.helm(&["test", "log", "--timeout", "120s"]);
    assert!(reported.contains("Succeeded"), "{reported}");
    test.helm(&["uninstall", "log", "--wait"]);
    assert_eq!(test.kubectl(&["get", "deployments,roles", "-o", "name"]), "");
}

/// It reports the conflict, and the first operator still manages the log.
#[test]
#[ignore = "suite: e2e"]
fn second_operator_for_a_namespace_changes_nothing() {
    let test = Test::new("contested");
    let load = Load::with_new_log(&test, "");
    let generation = || test.get("statefulset", "log")["metadata"]["generation"].clone();
    let before = generation();
    test.helm(&["install", "other", "charts/synod", "--values", "-", "--wait", "--timeout", "120s"]);
    let reported = test.wait("the second operator to say so", 120, || {
        let log = test.get("paxos", "log");
        condition(&log, "Contested").filter(|c| c["status"] == "True").cloned()
    });
    assert!(reported["message"].as_str().is_some_and(|message| message.contains(SYSTEM)), "{reported}");
    assert_eq!(generation(), before, "no operator has written the set again");
    // One for all namespaces is rejected at once if the chart may see the first.
    let all = ["install", "all", "charts/synod", "--set", "crd.install=false"];
    let rejected = test.try_helm(&all, &Value::Null).unwrap_err().to_string();
    // The chart names the first that it finds, which may be that of the chart's own test.
    let names = |namespace| rejected.contains(&format!("An operator is installed in namespace {namespace}"));
    assert!(names(SYSTEM) || names("e2e-helm-"), "{rejected}");
    test.scale(5);
    test.helm(&["uninstall", "other", "--wait"]);
    load.finish(&test, &PODS);
}

/// Runs one of the repository's scripts that build something once, and returns what it prints.
fn run_script(path: &str, arguments: &[&str]) -> String {
    let root = synod_e2e::root();
    run::output(Command::new(root.join(path)).args(arguments)).unwrap().trim().to_owned()
}

/// The chart is upgraded with its values, uninstalled, and installed again under another
/// name. The log runs on, and no pod restarts.
#[test]
#[ignore = "suite: e2e"]
fn exclusive_log_survives_reinstalling_the_chart() {
    let test = Test::new("upgrade");
    test.uninstall_operator();
    let values = Test::image_values(&test.image("synod-operator"), &test.image("synod-sidecar"));
    let helm = |command: &[&str]| {
        test.try_helm(&[command, &["--values", "-", "--wait", "--timeout", "180s"]].concat(), &values)
    };
    helm(&["install", "synod", "charts/synod"]).unwrap();
    helm(&["upgrade", "synod", "charts/synod", "--reuse-values"]).unwrap();
    test.apply_log("log", 3, "");
    test.wait_log("log", 3);
    assert_eq!(test.append("log-0", &["one"]), [1]);
    let pods = test.pod_uids(&PODS);

    test.try_helm(&["uninstall", "synod", "--wait"], &Value::Null).unwrap();
    assert_eq!(test.append("log-1", &["two"]), [2]);
    let rejected =
        helm(&["install", "other", "charts/synod"]).expect_err("synod has the definitions").to_string();
    assert!(rejected.contains("crd.install=false"), "{rejected}");
    let advice = rejected.lines().filter(|line| line.trim_start().starts_with("kubectl "));
    let (done, output) = test.shell(&advice.collect::<Vec<_>>().join(" && "));
    assert!(done && output.contains("annotated"), "{output}\n{rejected}");
    helm(&["install", "other", "charts/synod"]).unwrap();
    test.patch("paxos", "log", &json!({ "spec": { "retention": { "maxEntries": 1_000 } } }));
    test.wait_log("log", 3);
    assert_eq!(test.append("log-2", &["three"]), [3]);
    assert_eq!(test.pod_uids(&PODS), pods, "no pod was restarted");
    test.try_helm(&["uninstall", "other", "--wait"], &Value::Null).unwrap();
}

/// The bundle has no unknown field, and passes the check that catalogs run.
#[test]
#[ignore = "suite: e2e"]
fn olm_bundle_is_valid() {
    let test = Test::new("bundle");
    test.install_operator();
    let tools = run_script("tests/kubernetes/e2e/tools/olm", &[]);
    let root = synod_e2e::root();
    let bundle = root.join("manifests/olm/manifests");
    let (done, output) = test.shell(&format!("{tools}/operator-verify manifests {}", bundle.display()));
    assert!(done && !output.contains("Error"), "{output}");
    let definition = format!("{tools}/clusterserviceversions.yaml");
    test.kubectl(&["apply", "--server-side", "-f", &definition]);
    test.wait("the new kind", 60, || test.try_kubectl(&["get", "clusterserviceversions"]).ok());
    let version = std::fs::read_to_string(bundle.join("synod.clusterserviceversion.yaml")).unwrap();
    // The manager puts it into the namespace of its subscription.
    test.apply(&version.replace("namespace: placeholder", &format!("namespace: {}", test.namespace)));
    let version = test.get("clusterserviceversion", "synod.v0.6.0");
    let listed = version["spec"]["relatedImages"].to_string();
    assert!(["synod-operator:", "synod-sidecar:"].iter().all(|image| listed.contains(image)), "{listed}");
    let examples = &version["metadata"]["annotations"]["alm-examples"];
    let examples: Vec<Value> = serde_json::from_str(examples.as_str().unwrap()).unwrap();
    for example in examples {
        let create = ["create", "--dry-run=server", "--validate=strict", "-f", "-"];
        test.try_kubectl_with_input(&create, example.to_string().as_bytes()).unwrap();
    }
    test.kubectl(&["delete", "-f", &definition]);
}
