//! `kubectl synod admin fork`: makes a copy that was restored from another namespace a log of its own
//! (docs: design/recovery.md, "Copies in another namespace").
//!
//! It deletes the restored objects, waits for the operator's new pods, and recovers the log from the copied volumes. If it
//! is interrupted, running it again continues.

use serde_json::Value;
use synod_types::MemberState;

use super::{Recover, WATCH_TIMEOUT, print_progress, rejection_error};
use crate::{Cluster, ClusterArgs, Format, PluginError, poll_for, tables};
use synod_operator::model::names::{ANNOTATION_NAMESPACE, LABEL_CLUSTER, LABEL_MANAGED_BY, MANAGED_BY};

/// The kinds that the operator builds, in the order of deletion. Pods come last: the operator waits while one is left.
const KINDS: &str = "secrets,configmaps,services,networkpolicies,poddisruptionbudgets,statefulsets,pods";

/// Whether a member's status says that its volume is a restored copy.
pub(super) fn is_restored_copy(member: &Value) -> bool {
    member["reason"].as_str().is_some_and(|reason| reason.contains(MemberState::RESTORED_COPY))
}

/// Runs the command.
pub(crate) fn run(cluster: &Cluster) -> Result<String, PluginError> {
    let (object, name) = (cluster.object()?, &cluster.name);
    if object["spec"]["paused"] == true || object["spec"]["replicas"] == 0 {
        return rejection_error(format!(
            "{name} is paused or hibernated: set spec.paused to false and spec.replicas above 0"
        ));
    }
    let selector = format!("{LABEL_CLUSTER}={name}");
    let restored = restored_objects(&cluster.kubectl.json(&["get", KINDS, "-l", &selector])?);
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
fn restored_objects(list: &Value) -> Vec<String> {
    let items = || list["items"].as_array().into_iter().flatten();
    let is_from_elsewhere = |meta: &Value| {
        let origin = &meta["annotations"][ANNOTATION_NAMESPACE];
        origin.is_string() && *origin != meta["namespace"]
    };
    if !items().any(|item| is_from_elsewhere(&item["metadata"])) {
        return Vec::new();
    }
    let is_unrecorded = |meta: &Value| {
        meta["annotations"][ANNOTATION_NAMESPACE].is_null()
            && meta["labels"][LABEL_MANAGED_BY] == MANAGED_BY
            && meta["ownerReferences"].as_array().is_none_or(Vec::is_empty)
    };
    let found =
        items().filter(|item| is_from_elsewhere(&item["metadata"]) || is_unrecorded(&item["metadata"]));
    let named =
        |item: &Value| Some(format!("{}/{}", item["kind"].as_str()?, item["metadata"]["name"].as_str()?));
    found.filter_map(named).collect()
}

/// Waits until the operator's own pods all respond, so that no volume is left out. Returns whether the log is a copy.
fn has_copied_volumes(cluster: &Cluster) -> Result<bool, PluginError> {
    let mut last_message = String::new();
    let found = poll_for(WATCH_TIMEOUT, || {
        let object = cluster.object()?;
        let (status, log) = (&object["status"], &object["status"]["clusterId"]);
        let available = tables::condition(status, "Available").cloned().unwrap_or_default();
        if available["status"] == "True" {
            return Ok(Some(false));
        }
        let responses = cluster.query_all(&cluster.pods()?, "status");
        let members: Vec<&Value> =
            responses.iter().filter_map(|(_, response)| response.as_ref().ok()).collect();
        let listed = status["members"].as_array().map_or(&[][..], Vec::as_slice);
        // The operator lists the incarnation of each member that it reaches.
        let all_answer = !listed.is_empty()
            && members.len() == responses.len()
            && members.iter().all(|m| {
                listed.iter().any(|l| l["memberId"] == m["member"] && l["incarnation"] == m["incarnation"])
            });
        let size = || {
            cluster
                .kubectl
                .json(&["get", "statefulset", &cluster.name])
                .map(|set| set["spec"]["replicas"].clone())
        };
        if log.is_string() && all_answer && size().is_ok_and(|size| size == members.len()) {
            return Ok(Some(
                members.iter().any(|member| member["cluster_id"] == *log && is_restored_copy(member)),
            ));
        }
        print_progress(
            &mut last_message,
            &serde_json::json!({ "message": "waiting until the operator reaches the members of all pods" }),
        );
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
    let mut status: Value = serde_json::from_str(&command(Format::Json, None, Vec::new()).run()?)?;
    if status["phase"] == "Reported" {
        let report = &status["report"];
        if report["lostChosenSlots"] != 0 || report["lostCheckpoints"].is_array() {
            return rejection_error(format!(
                "the copied volumes lack entries or checkpoints that their log names. Read the report, and approve it if that \
                 is acceptable: {}",
                cluster.command("admin recover")
            ));
        }
        let missing = report["mustBeDestroyed"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let approval = command(
            Format::Json,
            report["digest"].as_str().map(str::to_owned),
            missing.map(str::to_owned).collect(),
        );
        status = serde_json::from_str(&approval.run()?)?;
    }
    let message = status["message"].as_str().unwrap_or_default();
    Ok(format!("Forked: {message}.\n\nProgress: {}\n", cluster.command("status")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_restored_objects_are_deleted() {
        let object = |name: &str, origin: Option<&str>, manager: &str, owners: Value| {
            json!({ "kind": "Secret", "metadata": {
                "name": name, "namespace": "drill", "annotations": { ANNOTATION_NAMESPACE: origin },
                "labels": { "app.kubernetes.io/managed-by": manager }, "ownerReferences": owners,
            } })
        };
        let mut items = vec![
            object("orphan", Some("drill"), MANAGED_BY, Value::Null),
            object("owned", None, MANAGED_BY, json!([{}])),
            object("provided", None, "helm", Value::Null),
            object("old", None, MANAGED_BY, Value::Null),
        ];
        assert_eq!(restored_objects(&json!({ "items": items })), [""; 0]);
        items.push(object("copy", Some("prod"), MANAGED_BY, Value::Null));
        assert_eq!(restored_objects(&json!({ "items": items })), ["Secret/old", "Secret/copy"]);
    }
}
