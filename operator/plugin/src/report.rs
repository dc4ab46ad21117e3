//! `kubectl synod report`: writes a support bundle without secrets.
//!
//! Secrets, ConfigMaps, log entries and application logs are never read. Commands, environment values, termination messages
//! and probe output of the application's containers are redacted, since they often contain passwords.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::{Event, Pod};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use serde_json::{Value, json};

use super::{Cluster, Format, PluginError, why};
use synod_operator::model::names::{CONTAINER, LABEL_CLUSTER, PORT_HEALTH};

/// Lines of each container's log.
const LOG_TAIL_FLAG: &str = "--tail=5000";
/// Kinds of the objects that belong to a cluster.
const OBJECTS: [&str; 6] =
    ["statefulsets", "pods", "persistentvolumeclaims", "services", "poddisruptionbudgets", "networkpolicies"];
/// Reasons of Events that quote the output of a container's own command.
const QUOTING_REASONS: [&str; 4] = ["Unhealthy", "ProbeWarning", "FailedPostStartHook", "FailedPreStopHook"];
/// The placeholder for redacted text.
const REDACTED: &str = "(left out)";

/// Runs the command.
pub(super) fn run(cluster: &Cluster, to: Option<&Path>) -> Result<String, PluginError> {
    let object = cluster.object()?;
    let folder = to.map_or_else(|| PathBuf::from(format!("synod-report-{}", cluster.name)), Path::to_owned);
    fs::create_dir(&folder).map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => PluginError::Rejected(format!(
            "{} already exists: remove it, or name another folder with --to",
            folder.display()
        )),
        _ => error.into(),
    })?;
    let mut bundle = Bundle { folder, missing: Vec::new() };
    bundle.add("collected.txt", Ok(format!("{}\n", Timestamp::now())))?;
    let namespace = object.namespace();
    let qualified_name = format!("{namespace}/{}", cluster.name);
    bundle.add("paxoscluster.json", Ok(to_pretty_json(object.manifest.clone())))?;
    bundle.add("why.txt", why::explain(cluster))?;
    let args = super::ClusterArgs { cluster: cluster.clone(), output: Format::Text };
    bundle.add("status.txt", super::status(&args))?;
    let history = cluster.query_leader("admin cluster-history").map(to_pretty_json);
    bundle.add("history.json", history)?;
    let kubectl = &cluster.kubectl;
    let selector = format!("{LABEL_CLUSTER}={}", cluster.name);
    // One kind at a time: without permission to read one of them, kubectl fails for all that it is asked for at once.
    let mut objects = Vec::new();
    for kind in OBJECTS {
        match kubectl.list::<Value>(&[kind, "-l", &selector]) {
            Ok(list) => objects.extend(list),
            Err(why) => bundle.missing.push(format!("{kind} in objects.json: {why}")),
        }
    }
    let mut names: BTreeSet<String> = objects.iter().filter_map(name_of).collect();
    bundle.add("objects.json", Ok(to_pretty_json(Value::Array(objects))))?;
    let recoveries = kubectl.list::<Value>(&["paxosrecoveries.synod.dev"]).map(|mut all| {
        all.retain(|recovery| recovery["spec"]["clusterRef"]["name"] == *cluster.name);
        names.extend(all.iter().filter_map(name_of));
        to_pretty_json(Value::Array(all))
    });
    bundle.add("recoveries.json", recoveries)?;
    let listed = kubectl.list::<Event>(&["events", "--sort-by=.metadata.creationTimestamp"]);
    bundle.add("events.txt", listed.map(|list| format_events(&list, &cluster.name, &names)))?;
    bundle.add("nodes.txt", kubectl.run(&["get", "nodes", "-o", "wide"]))?;
    match cluster.pods() {
        Ok(pods) => pods.iter().try_for_each(|pod| bundle.collect_member(cluster, pod))?,
        Err(why) => bundle.missing.push(format!("what the members say: {why}")),
    }
    let operators = kubectl.list::<Pod>(&["pods", "-A", "-l", "app.kubernetes.io/name=synod-operator"]);
    for pod in operators.iter().flatten() {
        let (name, namespace) = (pod.name_any(), pod.namespace().unwrap_or_default());
        let log = kubectl.in_namespace(&namespace).run(&["logs", &name, LOG_TAIL_FLAG]);
        bundle.add(&format!("operator-{name}.log"), log.map(|log| filter_log(&log, &qualified_name)))?;
    }
    bundle.add("operator.json", operators.map(|pods| to_pretty_json(json!({ "items": pods }))))?;
    bundle.finish(&cluster.name)
}

fn name_of(object: &Value) -> Option<String> {
    object["metadata"]["name"].as_str().map(str::to_owned)
}

/// The Events of a cluster and its objects, of which `names` are those that exist now, a line each. Times can be compared
/// with those of the logs.
fn format_events(events: &[Event], cluster: &str, names: &BTreeSet<String>) -> String {
    // Matches the names of this cluster's pods and PVCs, including deleted ones.
    let numbered = |name: &str| {
        let rest = name.strip_prefix("data-").unwrap_or(name).strip_prefix(cluster)?.strip_prefix('-')?;
        (!rest.is_empty() && rest.bytes().all(|b| b.is_ascii_digit())).then_some(())
    };
    let word = |value: &Option<String>| value.as_deref().unwrap_or("-").to_owned();
    let mut text = "LAST, UTC            COUNT  TYPE     REASON, OBJECT, MESSAGE\n".to_owned();
    for event in events {
        let object = &event.involved_object;
        let (kind, name, reason) = (word(&object.kind), word(&object.name), word(&event.reason));
        let is_ours = match kind.as_str() {
            "PaxosCluster" => name == cluster,
            _ => name == cluster || names.contains(&name) || numbered(&name).is_some(),
        };
        if !is_ours {
            continue;
        }
        let of_sidecar = word(&object.field_path).ends_with(&format!("{{{CONTAINER}}}"));
        let message = match QUOTING_REASONS.contains(&reason.as_str()) && !of_sidecar {
            true => REDACTED.to_owned(),
            false => word(&event.message).replace('\n', " "),
        };
        let times = [
            event.last_timestamp.as_ref().map(|time| time.0),
            event.event_time.as_ref().map(|time| time.0),
            event.creation_timestamp().map(|time| time.0),
        ];
        let last =
            times.into_iter().flatten().next().map_or("-".into(), |time| time.strftime("%FT%T").to_string());
        let count = event.count.unwrap_or(1);
        let line =
            format!("{last:<19}  {count:>5}  {:<7}  {reason} {kind}/{name}: {message}\n", word(&event.type_));
        text.push_str(&line);
    }
    text
}

/// Filters an operator's log: drops lines about clusters other than `qualified_name` (`NAMESPACE/NAME`), and about
/// recoveries in other namespaces.
fn filter_log(log: &str, qualified_name: &str) -> String {
    let namespace = qualified_name.split('/').next();
    let is_here = |line: &&str| {
        let named = |kind: &str| {
            let (_, rest) = line.split_once(kind)?;
            rest.split(|c: char| !c.is_ascii_alphanumeric() && !"-./".contains(c)).next()
        };
        named("paxoscluster/").is_none_or(|cluster| cluster == qualified_name)
            && named("paxosrecovery/").is_none_or(|recovery| recovery.split('/').next() == namespace)
    };
    log.lines().filter(is_here).map(|line| format!("{line}\n")).collect()
}

/// The folder of the support bundle.
struct Bundle {
    folder: PathBuf,
    missing: Vec<String>,
}

impl Bundle {
    /// Writes a file, or lists it as missing if its content could not be read.
    fn add(&mut self, file: &str, content: Result<String, PluginError>) -> Result<(), PluginError> {
        match content {
            Ok(text) => fs::write(self.folder.join(file), text)?,
            Err(why) => self.missing.push(format!("{file}: {why}")),
        }
        Ok(())
    }

    /// Collects the status, logs and metrics of one member.
    fn collect_member(&mut self, cluster: &Cluster, pod: &str) -> Result<(), PluginError> {
        let kubectl = &cluster.kubectl;
        self.add(&format!("{pod}.status.json"), cluster.query(pod, "status").map(to_pretty_json))?;
        self.add(&format!("{pod}.log"), kubectl.run(&["logs", pod, "-c", CONTAINER, LOG_TAIL_FLAG]))?;
        // A container that has not ended before has no such log.
        if let Ok(log) = kubectl.run(&["logs", pod, "-c", CONTAINER, LOG_TAIL_FLAG, "--previous"]) {
            self.add(&format!("{pod}.previous.log"), Ok(log))?;
        }
        let metrics = kubectl.json::<Pod>(&["get", "pod", pod]).and_then(|found| {
            let namespace = found.namespace().unwrap_or_default();
            let path = format!("/api/v1/namespaces/{namespace}/pods/{pod}:{PORT_HEALTH}/proxy/metrics");
            kubectl.run(&["get", "--raw", &path])
        });
        self.add(&format!("{pod}.metrics.txt"), metrics)
    }

    fn finish(mut self, cluster: &str) -> Result<String, PluginError> {
        let missing = std::mem::take(&mut self.missing);
        if !missing.is_empty() {
            self.add("missing.txt", Ok(format!("{}\n", missing.join("\n"))))?;
        }
        let folder = self.folder.display();
        Ok(format!(
            "{folder}: begin with why.txt. It has no Secrets, no entries of the log and no output of your \
             application; names of objects and images of {cluster} are in it: review it before you share it.\n"
        ))
    }
}

fn to_pretty_json(mut value: Value) -> String {
    redact(&mut value);
    format!("{value:#}\n")
}

/// Redacts values that may hold a secret, and drops redundant ones.
fn redact(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.remove("managedFields");
            // The sidecar's own settings are not secret, and often needed. Its names are reserved.
            let is_ours = fields.get("name").is_some_and(|name| name == CONTAINER);
            for (key, field) in fields.iter_mut() {
                match key.as_str() {
                    "kubectl.kubernetes.io/last-applied-configuration" | "httpHeaders" => {
                        *field = REDACTED.into()
                    }
                    // A termination message may be the end of the container's log.
                    "terminated" => {
                        if let Some(ended) = field.as_object_mut() {
                            ended.remove("message");
                        }
                    }
                    "args" | "command" if !is_ours => *field = REDACTED.into(),
                    "env" => {
                        let variables = field.as_array_mut().into_iter().flatten();
                        let others =
                            variables.filter(|v| v["name"].as_str().is_none_or(|n| !n.starts_with("SYNOD_")));
                        for text in others.filter_map(|variable| variable.get_mut("value")) {
                            *text = REDACTED.into();
                        }
                    }
                    _ => redact(field),
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(redact),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operators_log_names_no_other_cluster() {
        let line = |object: &str| format!(r#"{{"message":"reconciled","object":"{object}"}}"#);
        let kept = ["leads", &line("paxoscluster/web/shop"), &line("paxosrecovery/web/of-monday")].join("\n");
        let others = ["paxoscluster/web/shop-2", "paxoscluster/bank/shop", "paxosrecovery/bank/of-monday"];
        let log = [kept.clone(), others.map(line).join("\n")].join("\n");
        assert_eq!(filter_log(&log, "web/shop"), format!("{kept}\n"));
    }

    #[test]
    fn events_are_filtered_and_redacted() {
        let event = |kind: &str, name: &str, reason: &str, container: &str, message: &str| {
            let object =
                json!({ "kind": kind, "name": name, "fieldPath": format!("spec.containers{{{container}}}") });
            let event =
                json!({ "involvedObject": object, "reason": reason, "message": message, "type": "Warning" });
            serde_json::from_value::<Event>(event).unwrap()
        };
        let list = [
            event("Pod", "shop-7", "Unhealthy", "web", "probe said hunter2"),
            event("Pod", "shop-1", "Unhealthy", "synod", "it is behind"),
            event("PersistentVolumeClaim", "data-shop-1", "Resizing", "", "it grows"),
            event("Service", "shop-peers", "Rejected", "", "no address"),
            event("PaxosCluster", "shop-1", "Growing", "", "of another team"),
            event("Pod", "shop-eu-1", "Killing", "", "of another team"),
            event("Pod", "shopping-1", "Killing", "", "of another team"),
        ];
        let text = format_events(&list, "shop", &["shop-peers".to_owned()].into());
        assert!(!text.contains("hunter2") && !text.contains("another team"), "{text}");
        for kept in ["Unhealthy Pod/shop-7: (left out)", "it is behind", "it grows", "no address"] {
            assert!(text.contains(kept), "{kept}: {text}");
        }
    }

    #[test]
    fn application_secrets_are_redacted() {
        let env = json!([{ "name": "A", "value": "hunter2" }, { "name": "B", "valueFrom": { "x": 1 } }]);
        let container = |name: &str| json!({ "name": name, "env": env, "args": ["--key=hunter2"] });
        let applied = json!({ "kubectl.kubernetes.io/last-applied-configuration": "hunter2" });
        let probe = json!({ "httpGet": { "httpHeaders": [{ "value": "hunter2" }] } });
        let ended = json!({ "terminated": { "exitCode": 1, "message": "postgres://me:hunter2@db" } });
        let text = to_pretty_json(json!({
            "status": { "containerStatuses": [{ "name": "web", "lastState": ended }] },
            "metadata": { "annotations": applied, "managedFields": ["hunter2"] },
            "spec": { "containers": [container("web"), { "livenessProbe": probe }] },
        }));
        assert!(
            !text.contains("hunter2") && text.contains("valueFrom") && text.contains("exitCode"),
            "{text}"
        );
        assert!(to_pretty_json(container("synod")).contains("--key"), "the sidecar's arguments stay");
    }
}
