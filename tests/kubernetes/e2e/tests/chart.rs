//! The chart as Helm renders it: each value has an effect, invalid ones are rejected, and typical installations match
//! the golden files in `chart/`. `SYNOD_WRITE=1` writes these. tests/install.rs compares the defaults with the manifest
//! and runs the chart.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use synod_cluster::{Programs, run};
use synod_e2e::{TestCluster, root};

/// A non-default value for each key of values.yaml, to be applied with all of `monitoring` enabled.
fn non_default_values() -> BTreeMap<&'static str, Value> {
    BTreeMap::from([
        ("image.repository", json!("registry.example/operator")),
        ("image.tag", json!("9.9.9")),
        ("image.pullPolicy", json!("Always")),
        ("sidecarImage.repository", json!("registry.example/sidecar")),
        ("sidecarImage.tag", json!("9.9.9")),
        ("imagePullSecrets", json!([{ "name": "registry" }])),
        ("replicas", json!(2)),
        ("watchNamespaces", json!(["shop"])),
        ("readNodes", json!(false)),
        ("crd.install", json!(false)),
        ("crd.keep", json!(false)),
        ("injection.enabled", json!(false)),
        ("clusterDomain", json!("example.internal")),
        ("serviceAccount.name", json!("other")),
        ("serviceAccount.annotations", json!({ "example.com/role": "synod" })),
        ("rollouts.maxConcurrent", json!(3)),
        ("podSecurity", json!("Restricted")),
        ("log", json!("debug")),
        ("resources", json!({ "requests": { "cpu": "1" } })),
        ("nodeSelector", json!({ "pool": "system" })),
        ("tolerations", json!([{ "key": "system", "operator": "Exists" }])),
        ("affinity", json!({ "nodeAffinity": {} })),
        ("podAnnotations", json!({ "example.com/team": "storage" })),
        ("podLabels", json!({ "team": "storage" })),
        ("priorityClassName", json!("system-cluster-critical")),
        ("extraEnv", json!([{ "name": "TZ", "value": "UTC" }])),
        ("aggregateRoles", json!(false)),
        ("aggregateWriteRoles", json!(true)),
        ("monitoring.scrape", json!(false)),
        ("monitoring.alerts", json!(false)),
        ("monitoring.dashboard", json!(false)),
        ("monitoring.interval", json!("1m")),
        ("monitoring.labels", json!({ "release": "prometheus" })),
        ("monitoring.dashboardLabels", json!({ "dashboards": "yes" })),
        ("monitoring.runbooks", json!("https://wiki.example/synod")),
    ])
}

/// What Helm makes of the chart with these values.
fn render(values: &Value) -> synod_cluster::Result<String> {
    let mut helm = match TestCluster::shared() {
        Ok(cluster) => cluster.helm(),
        // Rendering needs no cluster.
        Err(_) => std::process::Command::new(Programs::cached()?.path("helm")),
    };
    helm.current_dir(root()).args(["template", "synod", "charts/synod", "--namespace", "synod-system"]);
    helm.args(["--api-versions", "admissionregistration.k8s.io/v1/MutatingAdmissionPolicy"]);
    run::output_with_input(helm.args(["--values", "-"]), values.to_string().as_bytes())
}

/// `{"a": {"b": value}}` for the path `a.b`.
fn value_at_path(path: &str, value: &Value) -> Value {
    path.rsplit('.').fold(value.clone(), |inner, key| json!({ key: inner }))
}

fn merge_values(mut into: Value, from: &Value) -> Value {
    match (into.as_object_mut(), from.as_object()) {
        (Some(fields), Some(more)) => {
            for (key, value) in more {
                let old = fields.remove(key).unwrap_or(Value::Null);
                fields.insert(key.clone(), merge_values(old, value));
            }
            into
        }
        _ => from.clone(),
    }
}

/// The paths of all values in the schema: an object without listed properties counts as one value.
fn collect_leaf_paths(schema: &Value, at: &str, found: &mut BTreeSet<String>) {
    match schema["properties"].as_object() {
        Some(properties) => {
            for (key, inner) in properties {
                let path = if at.is_empty() { key.clone() } else { format!("{at}.{key}") };
                collect_leaf_paths(inner, &path, found);
            }
        }
        None => drop(found.insert(at.to_owned())),
    }
}

#[test]
#[ignore = "suite: kubernetes"]
fn each_value_of_the_schema_has_an_effect() {
    let schema = fs::read_to_string(root().join("charts/synod/values.schema.json")).unwrap();
    let mut known = BTreeSet::new();
    collect_leaf_paths(&serde_json::from_str(&schema).unwrap(), "", &mut known);
    // Helm gives these to every chart.
    known.remove("global");
    // Only a parent chart reads it.
    assert!(known.remove("enabled"));
    let others = non_default_values();
    assert_eq!(known, others.keys().map(ToString::to_string).collect(), "give each value another one here");
    let all = json!({ "monitoring": { "scrape": true, "alerts": true, "dashboard": true } });
    let usual = render(&all).unwrap();
    for (path, value) in &others {
        let changed = render(&merge_values(all.clone(), &value_at_path(path, value))).unwrap();
        assert!(changed != usual, "{path} has no effect");
    }
}

#[test]
#[ignore = "suite: kubernetes"]
fn invalid_values_are_rejected_by_name() {
    let wrong = [
        ("replica", json!(1)),
        ("replicas", json!(0)),
        ("watchNamespaces", json!(["Shop"])),
        ("rollouts.maxConcurrent", json!(0)),
        ("podSecurity", json!("None")),
        ("monitoring.interval", json!("soon")),
        // An unknown level would switch the whole log off, and a number loses its last zero.
        ("log", json!("warning")),
        ("image.tag", json!(1.10)),
        ("sidecarImage.tag", json!(1.10)),
        ("monitoring.scrapes", json!(true)),
    ];
    for (path, value) in wrong {
        let rejected = render(&value_at_path(path, &value)).expect_err(path).to_string();
        assert!(rejected.contains(path.rsplit('.').next().unwrap()), "{path}: {rejected}");
    }
}

#[test]
#[ignore = "suite: kubernetes"]
fn an_image_may_be_named_by_its_digest() {
    let digest = format!("sha256:{}", "0".repeat(64));
    let rendered = render(&json!({ "image": { "tag": digest }, "sidecarImage": { "tag": digest } })).unwrap();
    // Of the Deployment and of the check that `helm test` runs.
    assert_eq!(
        rendered.matches(&format!("image: \"registry.invalid/synod-operator@{digest}\"")).count(),
        2,
        "{rendered}"
    );
    assert!(rendered.contains(&format!("value: \"registry.invalid/synod-sidecar@{digest}\"")), "{rendered}");
}

/// Each `chart/NAME.values.yaml` renders to `chart/NAME.yaml`, without what is compared elsewhere.
#[test]
#[ignore = "suite: kubernetes"]
fn typical_installations_match_golden_files() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/chart");
    let mut count = 0;
    for file in fs::read_dir(&folder).unwrap().map(|file| file.unwrap().path()) {
        let name = file.file_name().unwrap().to_string_lossy().into_owned();
        let Some(name) = name.strip_suffix(".values.yaml") else { continue };
        let values: Value = serde_yaml::from_str(&fs::read_to_string(&file).unwrap()).unwrap();
        let (rendered, golden) = (render(&values).unwrap(), folder.join(format!("{name}.yaml")));
        if std::env::var_os("SYNOD_WRITE").is_some() {
            fs::write(&golden, &rendered).unwrap();
        }
        let written = fs::read_to_string(&golden).unwrap_or_default();
        // Patch releases of Helm differ in the empty lines between documents.
        let documents =
            |text: &str| text.split("---\n").map(|part| part.trim_end().to_owned()).collect::<Vec<_>>();
        assert!(
            documents(&written) == documents(&rendered),
            "{name}: SYNOD_WRITE=1 writes it, review the difference\n{rendered}"
        );
        count += 1;
    }
    assert!(count >= 2);
}

/// The alerts and the dashboard in the chart are the files that are tested with Prometheus.
#[test]
#[ignore = "suite: kubernetes"]
fn chart_ships_the_tested_alerts_and_dashboard() {
    let values = json!({ "monitoring": { "alerts": true, "dashboard": true, "runbooks": "https://wiki" } });
    let documents = render(&values).unwrap();
    let documents = serde_yaml::Deserializer::from_str(&documents);
    let objects: Vec<Value> =
        documents.map(|one| serde::Deserialize::deserialize(one).expect("Helm prints YAML")).collect();
    let read = |file: &str| fs::read_to_string(root().join("charts/synod/files").join(file)).unwrap();
    let of_kind = |kind: &str| objects.iter().find(|object| object["kind"] == kind).unwrap();

    let mut rules: Value = serde_yaml::from_str(&read("alerts.yaml")).unwrap();
    for rule in rules["groups"][0]["rules"].as_array_mut().unwrap() {
        let page = format!("https://wiki/{}.md", rule["alert"].as_str().unwrap());
        rule["annotations"]["runbook_url"] = page.into();
    }
    assert_eq!(of_kind("PrometheusRule")["spec"], rules);
    let dashboard = of_kind("ConfigMap")["data"]["synod.json"].as_str().unwrap();
    assert_eq!(dashboard, read("dashboard.json").trim().replace("docs/operate/runbooks", "https://wiki"));
}

/// What Artifact Hub shows is what the chart installs.
#[test]
#[ignore = "suite: kubernetes"]
fn the_annotations_name_the_images_and_definitions() {
    let chart = fs::read_to_string(root().join("charts/synod/Chart.yaml")).unwrap();
    let chart: Value = serde_yaml::from_str(&chart).unwrap();
    let list = |key: &str| -> Vec<Value> {
        serde_yaml::from_str(chart["annotations"][key].as_str().unwrap()).unwrap()
    };
    let rendered = render(&json!({})).unwrap();
    for image in list("artifacthub.io/images") {
        assert!(rendered.contains(&format!("\"{}\"", image["image"].as_str().unwrap())), "{image}");
    }
    let definitions = rendered.matches("kind: CustomResourceDefinition").count();
    let named = list("artifacthub.io/crds");
    assert_eq!(named.len(), definitions);
    for definition in named {
        assert!(
            rendered.contains(&format!("name: {}\n", definition["name"].as_str().unwrap())),
            "{definition}"
        );
    }
}
