//! The target of a switchover: everything that is checked and changed before the source stops accepting appends.

use std::time::{Duration, Instant};

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use serde_json::{Value, json};

use super::member::{Demotion, Member, Phase, restoring_pod, run_in_pod};
use super::recreate::is_overridden;
use super::spec::{backup_of, moved_access, replacement, standby_of};
use super::{elements, reject, text};
use crate::object::ClusterObject;
use crate::{Cluster, PluginError};
use synod_operator::crd::{ConditionType, RestorePhase};
use synod_operator::model::names::ANNOTATION_IGNORE_ARCHIVE;

/// Time between two requests to the standby's member. It is short, because nobody may be accepting appends.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A standby, or a demoted log that is to become one.
pub(super) struct Standby {
    pub(super) cluster: Cluster,
}

impl Standby {
    /// Waits until it follows the source's log. A log that has switched over to the source is first replaced by a standby.
    pub(super) fn follow(&self, source: &Member, source_object: &ClusterObject) -> Result<(), PluginError> {
        let (cluster, name) = (&self.cluster, self.cluster.label());
        let mut is_recreated = cluster.finish_recreation()?;
        let object = cluster.object()?;
        object.ensure_running(&name)?;
        self.check_secrets(backup_of(&object).or_else(|_| backup_of(source_object))?)?;
        if object.has_log() {
            let from = standby_of(source_object, &object)?;
            if let Some(why) = reason_to_keep(&Member::find(cluster)?.demotion(&["status"])?, &source.log) {
                return reject(format!(
                    "{name} is not a standby, and its log {why}. If that log is not needed, delete {name} with its PVCs, and \
                     create a standby: {} --to {} --standby",
                    source.cluster.command("admin restore"),
                    cluster.name
                ));
            }
            self.check_secrets(&from)?;
            eprintln!("... {} has every entry of {name}, which becomes its standby", source.cluster.label());
            cluster.recreate(&object, &from)?;
            is_recreated = true;
        }
        self.repair_spec(source_object, is_recreated)?;
        let object = cluster.watch(|object| is_following(object) || object.has_log())?;
        let restore = object.restore();
        if object.has_log() || restore.source_cluster_id.as_ref() != Some(&source.log) {
            return reject(format!(
                "{name} does not follow the log {} of {}, but has read {} in {}: correct its spec.restoreFrom",
                source.log,
                source.cluster.label(),
                restore.source_cluster_id.unwrap_or_default(),
                restore.source
            ));
        }
        Ok(())
    }

    /// Makes a former source a standby, also after its old manifest was applied again.
    pub(super) fn repair_spec(&self, source: &ClusterObject, is_recreated: bool) -> Result<(), PluginError> {
        let object = self.cluster.object()?;
        let is_stuck = !object.spec()?.restore_from.is_some_and(|from| from.standby)
            && object.is(ConditionType::Stalled)
            && !is_following(&object);
        if object.has_log() || !(is_recreated || is_overridden(&object) || is_stuck) {
            return Ok(());
        }
        self.cluster.override_restore_from(&object, &standby_of(source, &object)?)?;
        if is_recreated {
            // Its archive would count as the newest if its successor could not leave a marker there.
            self.cluster.annotate(ANNOTATION_IGNORE_ARCHIVE, object.uid())?;
        }
        Ok(())
    }

    /// Gives it the source's backup, unless it has one, and the source's grants. Waits until its pod has restarted for that.
    pub(super) fn take_settings(&self, source: &ClusterObject, keep_grants: bool) -> Result<(), PluginError> {
        let (object, name) = (self.cluster.object()?, self.cluster.label());
        let backup = backup_of(&object).or_else(|_| backup_of(source))?;
        let mut spec = json!({ "backup": backup });
        if object.spec()?.backup.is_none() {
            // The standby becomes another log, with a directory of its own.
            spec["backup"]["name"] = Value::Null;
            eprintln!("... copying spec.backup to {name}; add it to its manifest too");
        }
        if let Some(access) = moved_access(source, &object).filter(|_| !keep_grants) {
            let grants: Vec<&str> =
                elements(&access["grants"]).iter().map(|grant| text(&grant["name"])).collect();
            eprintln!(
                "... setting the grants of {name} to {grants:?}; change spec.access in its manifest too"
            );
            spec["access"] = replacement(object.raw_spec("access"), &access);
        }
        // These are not copied: a GitOps controller would put the old values back, which would then count as a deliberate edit.
        for field in ["retention", "queues", "schedules"] {
            if object.raw_spec(field) != source.raw_spec(field) {
                eprintln!(
                    "warning: spec.{field} of {name} differs from the source's. What could lose entries or jobs will wait for a \
                     confirmation: update the manifest of {name}"
                );
            }
        }
        self.cluster.patch(&json!({ "spec": spec }))?;
        self.cluster.watch(|object| is_following(object) && self.is_pod_current().unwrap_or(false)).map(drop)
    }

    fn is_pod_current(&self) -> Result<bool, PluginError> {
        let set: StatefulSet = self.cluster.kubectl.json(&["get", "statefulset", &self.cluster.name])?;
        let pod: Pod = self.cluster.kubectl.json(&["get", "pod", &restoring_pod(&self.cluster)])?;
        let status = set.status.unwrap_or_default();
        Ok(status.observed_generation == set.metadata.generation
            && pod.labels().get("controller-revision-hash") == status.update_revision.as_ref()
            && pod.metadata.deletion_timestamp.is_none())
    }

    fn check_secrets(&self, store: &Value) -> Result<(), PluginError> {
        for secret in
            ["ca", "credentials", "encryption"].iter().filter_map(|field| store[field]["secretName"].as_str())
        {
            match self.cluster.kubectl.run(&["get", "secret", secret, "-o", "name", "--ignore-not-found"]) {
                Ok(found) if found.trim().is_empty() => {
                    return reject(format!(
                        "{} needs the Secret {secret} for {}: create it in its namespace, and run this command again",
                        self.cluster.name,
                        text(&store["url"])
                    ));
                }
                Ok(_) => {}
                // Not everyone who may switch over may read Secrets.
                Err(error) => eprintln!("warning: cannot check that the Secret {secret} exists: {error}"),
            }
        }
        Ok(())
    }

    /// The id that its log has, or will have.
    pub(super) fn new_log(&self) -> Result<String, PluginError> {
        let object = self.cluster.object()?;
        Ok(object.status.cluster_id.clone().unwrap_or_else(|| object.restore().new_cluster_id))
    }

    /// Repeats a command in its pod until the output `is_done`. `goal` completes the sentence "it has not".
    pub(super) fn wait(
        &self,
        goal: &str,
        timeout: Duration,
        command: &[&str],
        is_done: impl Fn(&Value) -> bool,
    ) -> Result<(), PluginError> {
        let (cluster, started) = (&self.cluster, Instant::now());
        loop {
            let why = match run_in_pod(cluster, &restoring_pod(cluster), command) {
                Ok(output) if is_done(&output) => return Ok(()),
                Ok(output) => output["restore"]["error"].as_str().map(str::to_owned),
                Err(error) => Some(error.to_string()),
            };
            if started.elapsed() > timeout {
                let why = why.unwrap_or_else(|| format!("see `{}`", cluster.command("why")));
                return reject(format!(
                    "{} has not {goal} within {} s: {why}",
                    cluster.name,
                    timeout.as_secs()
                ));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

fn is_following(object: &ClusterObject) -> bool {
    object.restore().phase == RestorePhase::Following
}

/// Why a log may have something that the log `successor` lacks; `None` if its volumes can be deleted.
fn reason_to_keep(demotion: &Demotion, successor: &str) -> Option<String> {
    match demotion.phase {
        None => Some("accepts appends".into()),
        Some(_) if demotion.successor() != successor => {
            Some(format!("was demoted for another one, {}", demotion.successor()))
        }
        Some(phase) => match demotion.only_here() {
            Some(entries) => Some(format!("is the only one with its {entries}")),
            None => (phase != Phase::Committed).then(|| "was not demoted by a completed switchover".into()),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_log_that_has_switched_over_to_the_source_is_replaced() {
        let done = Demotion {
            phase: Some(Phase::Committed),
            successor: Some("new".into()),
            index: Some(7),
            last_index: 7,
        };
        assert_eq!(reason_to_keep(&done, "new"), None);
        assert!(reason_to_keep(&done, "third").is_some());
        for phase in [None, Some(Phase::Prepared), Some(Phase::Forced)] {
            assert!(reason_to_keep(&Demotion { phase, ..done.clone() }, "new").is_some(), "{phase:?}");
        }
        assert!(
            reason_to_keep(&Demotion { last_index: 9, ..done }, "new").unwrap().contains("entries 8 to 9")
        );
    }
}
