//! `kubectl synod convert`: a PaxosCluster that runs the pods of a Deployment.

use clap::Args;
use serde_json::{Map, Value, json};

use super::kubectl::to_yaml;
use super::{Format, Kubectl, PluginError, dependents};
use synod_operator::build::template_adjustments;
use synod_operator::crd::PaxosCluster;
use synod_operator::model::names::{ClusterName, MAX_MEMBERS};
use synod_operator::validate::validate;

#[derive(Debug, Args)]
pub(super) struct Convert {
    /// The Deployment
    #[arg(value_name = "DEPLOYMENT")]
    name: String,

    #[command(flatten)]
    kubectl: Kubectl,

    /// The name of the PaxosCluster [default: the Deployment's]
    #[arg(long, value_name = "NAME")]
    to: Option<String>,

    /// The size of each member's volume
    #[arg(long, default_value = "10Gi")]
    size: String,

    /// The output format; text is YAML with comments
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    output: Format,
}

impl Convert {
    /// Runs the command. Nothing in the cluster is changed.
    pub(super) fn run(&self) -> Result<String, PluginError> {
        let name = self.name.trim_start_matches("deployment/").trim_start_matches("deploy/");
        // The template is copied as it is, with any field that this plugin does not know.
        let deployment: Value = self.kubectl.json(&["get", "deployments.apps", name])?;
        let to = self.to.as_deref().unwrap_or(name);
        let (object, notes) = to_paxos_cluster(&deployment, to, &self.size).map_err(PluginError::Rejected)?;
        // On standard error, so that they are seen when the output goes to a file or to `kubectl apply`.
        for warning in self.collision_warnings(to).into_iter().chain(dependents::warnings(
            &self.kubectl,
            &serde_json::from_value(deployment)?,
            to,
        )) {
            eprintln!("warning: {warning}");
        }
        let yaml = to_yaml(&object)?;
        let text = || {
            let notes: String = notes.iter().map(|note| format!("# - {note}\n")).collect();
            format!("# Made from the Deployment {name}, which stays as it is.\n{notes}{yaml}")
        };
        Ok(self.output.render(text, &object))
    }

    /// A warning for each existing object whose name the operator needs.
    fn collision_warnings(&self, name: &str) -> Vec<String> {
        let check = |(kind, names): (&str, Vec<String>)| {
            let mut get = vec!["get", kind, "--ignore-not-found", "-o", "name"];
            get.extend(names.iter().map(String::as_str));
            match self.kubectl.run(&get) {
                Ok(found) => found.lines().map(|object| collision_warning(kind, object)).collect(),
                Err(error) => {
                    vec![format!("cannot check whether {kind} {} exists: {error}", names.join(" or "))]
                }
            }
        };
        reserved_names(name).into_iter().flat_map(check).collect()
    }
}

/// The objects of a PaxosCluster without a Service and a NetworkPolicy, by kind.
fn reserved_names(name: &str) -> [(&'static str, Vec<String>); 6] {
    let names = ClusterName::new("", name, "", "");
    [
        ("statefulset", vec![name.to_owned()]),
        ("poddisruptionbudget", vec![name.to_owned()]),
        ("service", vec![names.peer_service()]),
        ("configmap", vec![names.config_map()]),
        ("secret", vec![names.tls_secret(), names.ca_secret()]),
        ("pvc", (0..MAX_MEMBERS).map(|ordinal| names.pvc(ordinal)).collect()),
    ]
}

fn collision_warning(kind: &str, object: &str) -> String {
    let effect =
        if kind == "pvc" { "a member would use it as its volume" } else { "the operator needs that name" };
    format!("{object} exists, and {effect}: delete it, or choose another name with --to")
}

/// The PaxosCluster, and notes for the user.
fn to_paxos_cluster(deployment: &Value, name: &str, size: &str) -> Result<(Value, Vec<String>), String> {
    let spec = &deployment["spec"];
    let mut template = spec["template"].clone();
    let replicas = spec["replicas"].as_u64().unwrap_or(1);
    let mut notes = vec![
        "Apply it, wait for Ready, then delete the Deployment: Services select the new pods by the same labels."
            .to_owned(),
        "The application finds its member's socket in SYNOD_SOCKET.".to_owned(),
    ];
    if (1..3).contains(&replicas) {
        notes.push(
            "With fewer than 3 replicas, the log is down during each release, and a lost volume stops it."
                .into(),
        );
    } else if replicas > 0 && replicas.is_multiple_of(2) {
        notes.push(format!("{replicas} members survive no more losses than {} would.", replicas - 1));
    }
    let volumes = template["spec"]["volumes"].as_array().into_iter().flatten();
    for pvc in volumes.filter_map(|v| v["persistentVolumeClaim"]["claimName"].as_str()) {
        notes.push(format!("All pods share the PVC {pvc}, as they do in the Deployment."));
    }
    drop_defaults(&mut template);
    let object = json!({
        "apiVersion": "synod.dev/v1alpha1",
        "kind": "PaxosCluster",
        "metadata": { "name": name },
        "spec": { "replicas": replicas, "storage": { "size": size }, "template": template },
    });
    // The operator's own check, so that a container with a reserved name is rejected here already.
    let mut cluster: PaxosCluster = serde_json::from_value(object.clone()).map_err(|e| e.to_string())?;
    cluster.metadata.namespace = Some("default".into());
    cluster.metadata.uid = Some(String::new());
    let desired = validate(&cluster, "sidecar", "cluster.local").map_err(|invalid| invalid.to_string())?;
    notes.extend(template_adjustments(&desired).into_iter().map(|adjustment| adjustment + "."));
    match desired.errors.first() {
        Some(spec_error) => Err(spec_error.why.to_string()),
        None => Ok((object, notes)),
    }
}

/// Values that the API server fills in, in pods and containers.
fn is_default(key: &str, value: &Value) -> bool {
    match key {
        "terminationMessagePath" => value == "/dev/termination-log",
        "terminationMessagePolicy" => value == "File",
        "restartPolicy" => value == "Always",
        "dnsPolicy" => value == "ClusterFirst",
        "schedulerName" => value == "default-scheduler",
        "terminationGracePeriodSeconds" => value == 30,
        "creationTimestamp" => value.is_null(),
        "securityContext" | "resources" => value.as_object().is_some_and(Map::is_empty),
        "pod-template-hash" | "kubectl.kubernetes.io/restartedAt" => true,
        _ => false,
    }
}

/// Removes the defaults that the API server has filled in.
fn drop_defaults(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            // `restartPolicy` makes an init container a sidecar, so only the pod's own is a default.
            let is_pod = fields.contains_key("containers");
            fields.retain(|key, value| !is_default(key, value) || (key == "restartPolicy" && !is_pod));
            fields.values_mut().for_each(drop_defaults);
        }
        Value::Array(items) => items.iter_mut().for_each(drop_defaults),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deployment(container: &str) -> Value {
        json!({ "spec": { "replicas": 2, "template": {
            "metadata": { "labels": { "app": "web" }, "creationTimestamp": null },
            "spec": {
                "containers": [{ "name": container, "image": "web:1", "terminationMessagePolicy": "File" }],
                "initContainers": [{ "name": "proxy", "image": "proxy:1", "restartPolicy": "Always" }],
                "volumes": [{ "name": "files", "persistentVolumeClaim": { "claimName": "shared" } }],
                "restartPolicy": "Always",
            },
        } } })
    }

    #[test]
    fn pods_are_the_same_without_what_the_api_server_adds() {
        let (object, notes) = to_paxos_cluster(&deployment("web"), "web", "1Gi").unwrap();
        let template = &object["spec"]["template"];
        assert_eq!(template["metadata"], json!({ "labels": { "app": "web" } }));
        assert_eq!(template["spec"]["containers"], json!([{ "name": "web", "image": "web:1" }]));
        assert_eq!(
            template["spec"]["initContainers"][0]["restartPolicy"], "Always",
            "a sidecar would never end"
        );
        assert!(template["spec"]["restartPolicy"].is_null());
        assert!(notes.iter().any(|note| note.contains("shared")) && notes.len() == 5, "{notes:?}");
    }

    #[test]
    fn invalid_template_is_rejected() {
        let rejected = to_paxos_cluster(&deployment("synod"), "web", "1Gi").unwrap_err();
        assert!(rejected.contains("synod"), "{rejected}");
        assert!(to_paxos_cluster(&deployment("web"), "web", "much").is_err());
    }
}
