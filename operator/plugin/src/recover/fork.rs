//! `kubectl synod admin fork`: makes a copy that was restored from another namespace a log of its own
//! (docs: design/recovery.md, "Copies in another namespace").
//!
//! It deletes the restored objects, waits for the operator's new pods, and recovers the log from the copied volumes. If it
//! is interrupted, running it again continues.

use k8s_openapi::api::apps::v1::StatefulSet;
use kube::ResourceExt;
use kube::api::DynamicObject;
use serde_json::Value;
use synod_operator::crd::{ConditionType, PaxosRecoveryStatus, Phase};
use synod_types::Cause;

use super::{Recover, WATCH_TIMEOUT, print_progress, rejection_error};
use crate::object::is_true;
use crate::{Cluster, ClusterArgs, Format, PluginError, poll_for};
use synod_operator::model::names::{ANNOTATION_NAMESPACE, LABEL_CLUSTER, LABEL_MANAGED_BY, MANAGED_BY};

/// The kinds that the operator builds, in the order of deletion. Pods come last: the operator waits while one is left.
const KINDS: &str = "secrets,configmaps,services,networkpolicies,poddisruptionbudgets,statefulsets,pods";

/// Whether a member's status says that its volume is a restored copy.
pub(super) fn is_restored_copy(member: &Value) -> bool {
    match member["cause"].as_str() {
        Some(cause) => cause == "restored_copy",
        // A member of 0.5.0 reports no cause.
        None => member["reason"].as_str().map(Cause::of_reason) == Some(Cause::RestoredCopy),
    }
}

/// Runs the command.
pub(crate) fn run(cluster: &Cluster) -> Result<String, PluginError> {
    let (object, name) = (cluster.object()?, &cluster.name);
    object.ensure_running(name)?;
    let selector = format!("{LABEL_CLUSTER}={name}");
    let restored = restored_objects(&cluster.kubectl.list(&[KINDS, "-l", &selector])?);
    if !restored.is_empty() {
        eprintln!("Deleting the restored objects; the volumes stay: {}", restored.join(" "));
        let delete = ["delete", "--ignore-not-found", "--wait=false"].into_iter();
        cluster.kubectl.run(&delete.chain(restored.iter().map(String::as_str)).collect::<Vec<_>>())?;
    }
    match (has_copied_volumes(cluster)?, restored.is_empty()) {
        (true, _) => recover(cluster),
        (false, true) => {
            rejection_error(format!("{name} is not a copy from another namespace. Nothing is changed"))
        }
        (false, false) => rejection_error(format!(
            "the restored objects were replaced, but no volume of {name} has a log from another namespace: check that the \
             backup includes the volumes"
        )),
    }
}

/// The restored objects in a list, as `KIND/NAME`. Objects from before the operator recorded namespaces count if they have no
/// owner, but only beside one whose record shows a restore.
fn restored_objects(objects: &[DynamicObject]) -> Vec<String> {
    if !objects.iter().any(is_from_elsewhere) {
        return Vec::new();
    }
    let found = objects.iter().filter(|object| is_from_elsewhere(object) || is_unrecorded(object));
    found
        .filter_map(|object| Some(format!("{}/{}", object.types.as_ref()?.kind, object.name_any())))
        .collect()
}

fn is_from_elsewhere(object: &DynamicObject) -> bool {
    let origin = object.annotations().get(ANNOTATION_NAMESPACE);
    origin.is_some() && origin != object.metadata.namespace.as_ref()
}

fn is_unrecorded(object: &DynamicObject) -> bool {
    !object.annotations().contains_key(ANNOTATION_NAMESPACE)
        && object.labels().get(LABEL_MANAGED_BY).is_some_and(|manager| manager == MANAGED_BY)
        && object.owner_references().is_empty()
}

/// Waits until the operator's own pods all respond, so that no volume is left out. Returns whether the log is a copy.
fn has_copied_volumes(cluster: &Cluster) -> Result<bool, PluginError> {
    let mut last_message = String::new();
    let found = poll_for(WATCH_TIMEOUT, || {
        let object = cluster.object()?;
        if object.condition(ConditionType::Available).is_some_and(is_true) {
            return Ok(Some(false));
        }
        let responses = cluster.query_all(&cluster.pods()?, "status");
        let members: Vec<&Value> =
            responses.iter().filter_map(|(_, response)| response.as_ref().ok()).collect();
        let listed = &object.status.members;
        // The operator lists the incarnation of each member that it reaches.
        let all_answer = !listed.is_empty()
            && members.len() == responses.len()
            && members.iter().all(|m| {
                listed.iter().any(|l| {
                    l.member_id.as_deref() == m["member"].as_str()
                        && l.incarnation == m["incarnation"].as_i64()
                })
            });
        let size = || {
            let set: StatefulSet = cluster.kubectl.json(&["get", "statefulset", &cluster.name]).ok()?;
            usize::try_from(set.spec?.replicas?).ok()
        };
        if let Some(log) = &object.status.cluster_id
            && all_answer
            && size() == Some(members.len())
        {
            return Ok(Some(
                members.iter().any(|member| member["cluster_id"] == *log && is_restored_copy(member)),
            ));
        }
        print_progress(&mut last_message, "waiting until the operator reaches the members of all pods");
        Ok(None)
    })?;
    let why = cluster.command("why");
    found.map_or_else(
        || {
            rejection_error(format!(
                "not every member is reachable: `{why}` says why. Then run this command again"
            ))
        },
        Ok,
    )
}

/// Recovers the log from all copied volumes. The voters that a recovery wants destroyed are those whose volumes were not
/// restored: they cannot reach this namespace, so no user has to confirm it.
fn recover(cluster: &Cluster) -> Result<String, PluginError> {
    let command = |output, approve, destroyed| Recover {
        args: ClusterArgs { cluster: cluster.clone(), output },
        approve,
        destroyed,
    };
    let mut status: PaxosRecoveryStatus =
        serde_json::from_str(&command(Format::Json, None, Vec::new()).run()?)?;
    if status.phase == Some(Phase::Reported) {
        let report = status.report.unwrap_or_default();
        if report.lost_chosen_slots != 0 || !report.lost_checkpoints.is_empty() {
            return rejection_error(format!(
                "the copied volumes lack entries or checkpoints that their log names. Read the report, and approve it if that \
                 is acceptable: {}",
                cluster.command("admin recover")
            ));
        }
        let approval = command(Format::Json, Some(report.digest), report.must_be_destroyed);
        status = serde_json::from_str(&approval.run()?)?;
    }
    let message = status.message;
    Ok(format!("Forked: {message}.\n\nProgress: {}\n", cluster.command("status")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_restored_objects_are_deleted() {
        let object = |name: &str, origin: Option<&str>, manager: &str, owners: Value| {
            let annotations = origin.map(|origin| json!({ ANNOTATION_NAMESPACE: origin }));
            let object = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": {
                "name": name, "namespace": "drill", "annotations": annotations,
                "labels": { "app.kubernetes.io/managed-by": manager }, "ownerReferences": owners,
            } });
            serde_json::from_value(object).unwrap()
        };
        let mut items = vec![
            object("orphan", Some("drill"), MANAGED_BY, Value::Null),
            object("owned", None, MANAGED_BY, json!([{}])),
            object("provided", None, "helm", Value::Null),
            object("old", None, MANAGED_BY, Value::Null),
        ];
        assert_eq!(restored_objects(&items), [""; 0]);
        items.push(object("copy", Some("prod"), MANAGED_BY, Value::Null));
        assert_eq!(restored_objects(&items), ["Secret/old", "Secret/copy"]);
    }
}
