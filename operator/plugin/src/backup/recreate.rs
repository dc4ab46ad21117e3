//! Gives an existing PaxosCluster another log, with a `spec.restoreFrom` that lasts for this one restore.
//!
//! The id of a log is fixed for the life of its PaxosCluster, so that is deleted and created again. Meanwhile its manifest is in
//! a ConfigMap, from which an interrupted command continues.

use std::time::Duration;

use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim};
use kube::ResourceExt;
use kube::api::ObjectMeta;
use serde_json::{Value, json};

use super::reject;
use super::spec::{backup_of, replacement};
use crate::object::ClusterObject;
use crate::{Cluster, PluginError, RESOURCE, poll_for};
use synod_operator::model::names::{ANNOTATION_CONFIRM_RESTORE, ANNOTATION_FORCE_TAKEOVER, LABEL_CLUSTER};

/// Annotation of a PaxosCluster: the user's own `spec.restoreFrom` as JSON, while a command has replaced it.
const ANNOTATION_ORIGINAL: &str = "synod.dev/original-restore-from";
/// Timeout for the old pods and PVCs to go.
const DELETION_TIMEOUT: Duration = Duration::from_secs(600);

impl Cluster {
    /// Deletes the PaxosCluster `object` **with its PVCs**, and creates it again with this `spec.restoreFrom`.
    pub(super) fn recreate(&self, object: &ClusterObject, from: &Value) -> Result<(), PluginError> {
        let data =
            [("manifest".into(), manifest(object, from).to_string()), ("uid".into(), object.uid().into())];
        let name = self.saved_manifest();
        let metadata = ObjectMeta { name: Some(name.clone()), ..ObjectMeta::default() };
        self.kubectl.apply(&ConfigMap { metadata, data: Some(data.into()), ..ConfigMap::default() })?;
        eprintln!(
            "... deleting {} and its PVCs; meanwhile its manifest is in the ConfigMap {name}",
            self.label()
        );
        let mut objects = vec![format!("{RESOURCE}/{}", self.name)];
        objects.extend(self.pvcs()?.iter().map(|pvc| format!("pvc/{}", pvc.name_any())));
        // In the foreground, so that a manifest that is applied meanwhile cannot adopt the old pods.
        let mut delete = vec!["delete", "--cascade=foreground", "--wait=false", "--ignore-not-found"];
        delete.extend(objects.iter().map(String::as_str));
        self.kubectl.run(&delete)?;
        self.finish_recreation().map(drop)
    }

    /// Completes a [`Cluster::recreate`] that has deleted the PaxosCluster. Returns whether there was one. It deletes no volume.
    pub(super) fn finish_recreation(&self) -> Result<bool, PluginError> {
        let name = self.saved_manifest();
        let Some(saved) = self.kubectl.find::<ConfigMap>("configmap", &name)? else { return Ok(false) };
        let saved = saved.data.unwrap_or_default();
        let is_recreated = poll_for(DELETION_TIMEOUT, || {
            match self.kubectl.find::<ClusterObject>(RESOURCE, &self.name)? {
                Some(object) if is_terminating(&object.metadata) => Ok(None),
                Some(object) => Ok(Some(object.metadata.uid.as_ref() != saved.get("uid"))),
                None if self.pvcs()?.iter().any(|pvc| is_terminating(&pvc.metadata)) => Ok(None),
                // Without --save-config: the user's next `kubectl apply` must find its own record.
                None => {
                    match self
                        .kubectl
                        .run_with_input(&["create", "-f", "-"], saved.get("manifest").map(String::as_str))
                    {
                        Err(error) if !error.to_string().contains("(AlreadyExists)") => Err(error),
                        _ => Ok(Some(true)),
                    }
                }
            }
        })?;
        let Some(is_recreated) = is_recreated else {
            return reject(format!(
                "{} or its PVCs are still terminating: check its pods and their nodes, and run this command again",
                self.name
            ));
        };
        self.kubectl.run(&["delete", "configmap", &name, "--ignore-not-found"])?;
        Ok(is_recreated)
    }

    /// Replaces `spec.restoreFrom` until [`Cluster::revert_restore_from`]. Decisions about the former one are withdrawn.
    pub(super) fn override_restore_from(
        &self,
        object: &ClusterObject,
        from: &Value,
    ) -> Result<(), PluginError> {
        let annotations = json!({
            ANNOTATION_ORIGINAL: original(object), ANNOTATION_CONFIRM_RESTORE: null, ANNOTATION_FORCE_TAKEOVER: null,
        });
        let from = replacement(object.raw_spec("restoreFrom"), from);
        self.patch(&json!({ "metadata": { "annotations": annotations }, "spec": { "restoreFrom": from } }))
    }

    /// Puts the user's `spec.restoreFrom` back. The log must exist.
    pub(super) fn revert_restore_from(&self, object: &ClusterObject) -> Result<(), PluginError> {
        if !is_overridden(object) {
            return Ok(());
        }
        let from = replacement(object.raw_spec("restoreFrom"), &serde_json::from_str(&original(object))?);
        self.patch(&json!({ "metadata": { "annotations": { ANNOTATION_ORIGINAL: null } }, "spec": { "restoreFrom": from } }))
    }

    pub(super) fn pvcs(&self) -> Result<Vec<PersistentVolumeClaim>, PluginError> {
        let selector = format!("{LABEL_CLUSTER}={}", self.name);
        self.kubectl.list(&["pvc", "-l", &selector])
    }

    fn saved_manifest(&self) -> String {
        format!("{}-synod-manifest", self.name)
    }
}

fn is_terminating(metadata: &ObjectMeta) -> bool {
    metadata.deletion_timestamp.is_some()
}

/// Whether a command has replaced `spec.restoreFrom`, and not put it back yet.
pub(super) fn is_overridden(object: &ClusterObject) -> bool {
    object.annotation(ANNOTATION_ORIGINAL).is_some()
}

fn original(object: &ClusterObject) -> String {
    let saved = object.annotation(ANNOTATION_ORIGINAL);
    saved.map_or_else(|| object.raw_spec("restoreFrom").to_string(), str::to_owned)
}

/// The manifest of `object` with another `spec.restoreFrom`, and without the requests that concerned its former log.
fn manifest(object: &ClusterObject, from: &Value) -> Value {
    let ObjectMeta { name, namespace, labels, owner_references, annotations, .. } = object.metadata.clone();
    let mut annotations = annotations.unwrap_or_default();
    annotations.retain(|key, _| !key.starts_with("synod.dev/"));
    annotations.insert(ANNOTATION_ORIGINAL.into(), original(object));
    let annotations = Some(annotations);
    let metadata =
        ObjectMeta { name, namespace, labels, owner_references, annotations, ..ObjectMeta::default() };
    let mut spec = object.manifest["spec"].clone();
    spec["restoreFrom"] = from.clone();
    // A pinned backup would be forgotten with the status.
    if let Ok(backup) = backup_of(object) {
        spec["backup"] = backup.clone();
    }
    json!({ "apiVersion": object.manifest["apiVersion"], "kind": object.manifest["kind"], "metadata": metadata, "spec": spec })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::example;

    #[test]
    fn manifest_has_the_pinned_backup() {
        let status = json!({ "history": { "pinnedBackup": { "url": "s3://old" } } });
        let object = json!({ "spec": { "backup": { "url": "s3://new" } }, "status": status });
        assert_eq!(manifest(&example(object), &json!({}))["spec"]["backup"]["url"], "s3://old");
    }

    #[test]
    fn manifest_keeps_what_the_user_wrote_through_repeated_recreation() {
        let annotations = json!({ "meta.helm.sh/release-name": "shop", ANNOTATION_FORCE_TAKEOVER: "a/b" });
        let object = json!({
            "metadata": { "name": "shop", "uid": "1", "labels": { "team": "a" }, "annotations": annotations },
            "spec": { "replicas": 5, "restoreFrom": { "ifEmpty": "Create" } },
        });
        let twice = manifest(&example(manifest(&example(object), &json!({}))), &json!({ "standby": true }));
        assert_eq!(twice["spec"], json!({ "replicas": 5, "restoreFrom": { "standby": true } }));
        let annotations =
            json!({ "meta.helm.sh/release-name": "shop", ANNOTATION_ORIGINAL: r#"{"ifEmpty":"Create"}"# });
        assert_eq!(
            twice["metadata"],
            json!({ "name": "shop", "labels": { "team": "a" }, "annotations": annotations })
        );
    }
}
