//! `kubectl synod admin restore`: writes `spec.restoreFrom`, and prints the operator's progress.

use clap::Args;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Map, Value, json};

use super::member::Member;
use super::{in_place, reject, spec};
use crate::kubectl::to_yaml;
use crate::object::ClusterObject;
use crate::{Cluster, ClusterArgs, PluginError};
use synod_operator::model::names::{ANNOTATION_IGNORE_ARCHIVE, ClusterId, LABEL_CLUSTER};

/// The fields of a spec through which a copy would act as, or be taken for, the original.
const APPLICATION_FIELDS: [&str; 4] = ["service", "access", "backup", "commonMetadata"];
/// The label by which a pod gets a workload identity on Azure.
const AZURE_IDENTITY_LABEL: &str = "azure.workload.identity/use";

#[derive(Debug, Args)]
pub(crate) struct Restore {
    #[command(flatten)]
    args: ClusterArgs,

    /// The name of the new PaxosCluster
    #[arg(long, value_name = "NAME", required_unless_present = "in_place")]
    to: Option<String>,

    /// Restore under the same name, after all volumes were lost. The PaxosCluster is deleted and created again
    #[arg(long, conflicts_with_all = ["to", "standby", "with_application", "apply"])]
    in_place: bool,

    /// With --in-place: do not wait for three minutes of silence in the archive
    #[arg(long, conflicts_with = "to")]
    force: bool,

    /// Restore this log, of those that `kubectl synod admin archives` lists
    #[arg(long, value_name = "UUID", value_parser = parse_cluster_id)]
    cluster_id: Option<ClusterId>,

    /// Restore this branch of an archive that has forked
    #[arg(long, value_name = "ID")]
    branch: Option<String>,

    /// Leave out the entries after this time, such as 2026-12-24T14:00:00Z
    #[arg(long, value_name = "TIME", conflicts_with_all = ["until_index", "standby"])]
    until_time: Option<Timestamp>,

    /// Leave out the entries after this index
    #[arg(long, value_name = "INDEX", conflicts_with = "standby")]
    until_index: Option<u64>,

    /// Keep following the archive, until `kubectl synod admin switchover` or `promote`
    #[arg(long)]
    standby: bool,

    /// Also copy the application's containers and labels, its Service, the grants and the backup
    #[arg(long)]
    with_application: bool,

    /// Create the PaxosCluster and wait for it, instead of printing it
    #[arg(long)]
    apply: bool,
}

fn parse_cluster_id(text: &str) -> Result<ClusterId, &'static str> {
    text.parse().map_err(|_| "it must be the UUID of a log")
}

impl Restore {
    /// Runs the command.
    pub(crate) fn run(&self) -> Result<String, PluginError> {
        let source = &self.args.cluster;
        let Some(to) = &self.to else {
            in_place::run(source, &self.with_choices(json!({})), self.force)?;
            return source.watch_restore(self.args.output);
        };
        let manifest = self.manifest(&source.object()?, to)?;
        if self.with_application {
            eprintln!(
                "warning: the pods of {to} get the labels of the original, so a Service that selects those reaches both"
            );
        }
        if !self.apply {
            let yaml = to_yaml(&manifest)?;
            return Ok(self.args.output.render(|| yaml, &manifest));
        }
        let copy = Cluster { name: to.clone(), kubectl: source.kubectl.clone() };
        if !copy.pvcs()?.is_empty() {
            return reject(format!(
                "there are PVCs of {to}, and nothing is restored over a log: choose another name with --to, or delete them \
                 (they have the label {LABEL_CLUSTER}={to})"
            ));
        }
        // The target may be among the entries of the last few seconds.
        if let Err(error) = Member::find(source).and_then(|member| member.flush()) {
            eprintln!("warning: the newest entries of {} may not be archived: {error}", source.name);
        }
        source.kubectl.create(&manifest)?;
        if manifest["spec"]["backup"].is_object() {
            // The user has just named the source, so the archive of an earlier log with the copy's name must not replace it.
            copy.annotate(ANNOTATION_IGNORE_ARCHIVE, copy.object()?.uid())?;
        }
        copy.watch_restore(self.args.output)
    }

    /// Adds the log, the branch and the target that the user has chosen to a `spec.restoreFrom`.
    fn with_choices(&self, mut from: Value) -> Value {
        let choices = [
            ("clusterId", self.cluster_id.map(|id| json!(id.to_string()))),
            ("branch", self.branch.as_ref().map(|branch| json!(branch))),
            ("until", self.until_time.map(|time| json!({ "time": time.to_string() }))),
            ("until", self.until_index.map(|index| json!({ "index": index }))),
        ];
        for (field, choice) in choices.into_iter().filter_map(|(field, choice)| Some((field, choice?))) {
            from[field] = choice;
        }
        from
    }

    /// A PaxosCluster like `source`, whose log is created from the source's archive.
    fn manifest(&self, source: &ClusterObject, to: &str) -> Result<Value, PluginError> {
        // The printed manifest of a standby may be for another namespace.
        if source.name() == to && (self.apply || !self.standby) {
            return reject(format!(
                "{to} exists: choose another name with --to; if it has lost all its volumes, use --in-place"
            ));
        }
        let mut from = spec::restore_from(source)?;
        // A standby names no log, so that it follows its source through a recovery or a restore.
        if self.standby {
            from["standby"] = true.into();
        } else if let Some(log) = &source.status.cluster_id {
            from["clusterId"] = log.clone().into();
        }
        let mut spec = source.manifest["spec"].as_object().cloned().unwrap_or_default();
        spec.insert("restoreFrom".into(), self.with_choices(from));
        // The new PaxosCluster has another log, which has neither the sites nor the archive's name of this one.
        spec.remove("sites");
        if let Some(Value::Object(backup)) = spec.get_mut("backup") {
            backup.remove("name");
        }
        spec.remove("paused");
        // Provided certificates name the original's pods.
        spec.retain(|field, value| {
            !(field == "tls" && value["mode"] == "Provided" || field == "replicas" && *value == 0)
        });
        if !self.with_application {
            remove_application(&mut spec);
            // It would trim a copy that was restored to be looked at.
            if let Some(retention) =
                spec.get_mut("retention").and_then(Value::as_object_mut).filter(|_| !self.standby)
            {
                retention.retain(|field, _| ["gracePeriod", "deduplicationWindow"].contains(&field.as_str()));
            }
            spec.retain(|field, value| field != "retention" || *value != json!({}));
        }
        // The original's DNS names and load balancer are only for a successor.
        if let Some(access) = spec.get_mut("access").and_then(Value::as_object_mut).filter(|_| !self.standby)
        {
            access.remove("external");
        }
        let metadata = json!({ "name": to, "namespace": source.metadata.namespace });
        Ok(
            json!({ "apiVersion": source.manifest["apiVersion"], "kind": source.manifest["kind"], "metadata": metadata, "spec": spec }),
        )
    }
}

/// Keeps what members need, such as the ServiceAccount and the placement. A second application would repeat the effects of the
/// first, and its labels would attract the traffic of the first one's Services.
fn remove_application(spec: &mut Map<String, Value>) {
    // The copy of a tiered log may not fit a volume either, so it needs an archive of its own.
    let is_tiered = spec.get("history").is_some_and(|history| history["tiered"] == true);
    spec.retain(|field, _| !APPLICATION_FIELDS.contains(&field.as_str()) || (is_tiered && field == "backup"));
    let Some(template) = spec.get_mut("template") else { return };
    let mut pod = template["spec"].as_object().cloned().unwrap_or_default();
    pod.retain(|field, _| {
        !["containers", "initContainers", "volumes", "readinessGates"].contains(&field.as_str())
    });
    // A rule about the original's labels could keep the copy, or later the original, from being scheduled.
    pod.get_mut("affinity").and_then(Value::as_object_mut).map(|affinity| affinity.remove("podAntiAffinity"));
    let identity = template["metadata"]["labels"].get(AZURE_IDENTITY_LABEL).cloned();
    *template = json!({ "spec": pod });
    if let Some(identity) = identity {
        template["metadata"] = json!({ "labels": { AZURE_IDENTITY_LABEL: identity } });
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::{Arguments, Command};
    use synod_operator::crd::PaxosCluster;
    use synod_operator::validate::validate;

    fn manifest(flags: &[&str]) -> Result<Value, String> {
        let arguments =
            Arguments::parse_from([&["kubectl synod", "admin", "restore", "shop"], flags].concat());
        let Command::Admin(command) = arguments.command else { panic!("{flags:?}") };
        let crate::AdminCommand::Restore(restore) = *command else { panic!("{flags:?}") };
        let pod = json!({ "serviceAccountName": "shop", "containers": [{ "name": "web" }] });
        let source = json!({
            "metadata": { "name": "shop", "namespace": "prod" },
            "status": { "clusterId": "6f1c2a4e-0000-4000-8000-000000000001" },
            "spec": {
                "replicas": 0, "tls": { "mode": "Provided", "secretName": "certificates" },
                "template": { "metadata": { "labels": { "app": "shop" } }, "spec": pod },
                "backup": { "url": "s3://b", "keep": "30d", "encryption": { "secretName": "keys" } },
                "restoreFrom": { "ifEmpty": "Create" },
            },
        });
        restore
            .manifest(&crate::object::example(source), restore.to.as_deref().unwrap())
            .map_err(|error| error.to_string())
    }

    #[test]
    fn copy_has_the_identity_of_the_pods_but_not_their_application() {
        let spec =
            manifest(&["--to", "copy", "--until-time", "2026-12-24T15:00:00+01:00"]).unwrap()["spec"].take();
        let from = json!({
            "url": "s3://b", "encryption": { "secretName": "keys" }, "namespace": "prod", "name": "shop",
            "clusterId": "6f1c2a4e-0000-4000-8000-000000000001", "until": { "time": "2026-12-24T14:00:00Z" },
        });
        assert_eq!(
            spec,
            json!({ "template": { "spec": { "serviceAccountName": "shop" } }, "restoreFrom": from })
        );
        let mut copy = PaxosCluster::new("copy", serde_json::from_value(spec).unwrap());
        copy.metadata.namespace = Some("ns".into());
        copy.metadata.uid = Some("uid".into());
        assert_eq!(validate(&copy, "sidecar:1", "cluster.local").unwrap().errors, []);
    }

    #[test]
    fn copy_of_a_tiered_log_has_a_backup() {
        let mut spec = json!({ "history": { "tiered": true }, "backup": { "url": "s3://b" }, "access": {} });
        remove_application(spec.as_object_mut().unwrap());
        assert_eq!(spec, json!({ "history": { "tiered": true }, "backup": { "url": "s3://b" } }));
    }

    #[test]
    fn standby_can_have_the_application_and_a_backup_of_its_own() {
        let spec = manifest(&["--to", "next", "--standby", "--with-application"]).unwrap()["spec"].take();
        assert_eq!((&spec["restoreFrom"]["standby"], &spec["backup"]["keep"]), (&json!(true), &json!("30d")));
        assert_eq!(spec["template"]["spec"]["containers"][0]["name"], "web");
        assert_eq!(spec["restoreFrom"].get("clusterId"), None, "it would follow a dead log");
        assert!(manifest(&["--to", "shop"]).unwrap_err().contains("another name"));
    }
}
