//! `kubectl synod admin restore --in-place`: restores a log that has lost all its volumes, under its own name.

use serde_json::Value;

use super::spec::backup_of;
use super::watch::has_log;
use super::{reject, text};
use crate::tables::{Response, condition};
use crate::{Cluster, PluginError};
use synod_operator::crd::Reason;
use synod_operator::model::names::{ANNOTATION_CONFIRM_RESTORE, PVC};

/// Starts the restore with the user's `choices`, which are fields of `spec.restoreFrom`, and waits until the log exists.
pub(super) fn run(cluster: &Cluster, choices: &Value, force: bool) -> Result<(), PluginError> {
    cluster.finish_recreation()?;
    let (object, name) = (cluster.object()?, &cluster.name);
    backup_of(&object)?;
    if has_log(&object) {
        // An earlier run may have been stopped before it could.
        cluster.revert_restore_from(&object)?;
        let holders = possible_holders(&cluster.pvcs()?, &cluster.query_all(&cluster.pods()?, "status"));
        if !holders.is_empty() {
            return reject(format!(
                "nothing is restored over a volume that may have the log: {}.\nIf {name} has lost its quorum, run `{}`. Delete a \
                 PVC and its pod only if its data is lost or unwanted. To restore beside {name}, use --to",
                holders.join("; "),
                cluster.command("admin recover")
            ));
        }
        cluster.recreate(&object, choices)?;
    } else if object["status"]["restore"]["mode"] == "Standby" {
        return reject(format!(
            "{name} is a standby, and has lost no log: see `{}`",
            cluster.command("admin promote")
        ));
    }
    // Also after a recreation, in which a GitOps controller may have been faster.
    cluster.override_restore_from(&cluster.object()?, choices)?;
    let object =
        cluster.watch(|object| object["status"]["restore"]["confirmation"].is_string() || has_log(object))?;
    if choices.as_object().is_some_and(|choices| !choices.is_empty()) {
        cluster.annotate(ANNOTATION_CONFIRM_RESTORE, text(&object["status"]["restore"]["confirmation"]))?;
    }
    if force {
        cluster
            .force_takeover(&cluster.watch(|object| waits_for_source(object, choices) || has_log(object))?)?;
    }
    cluster.revert_restore_from(&cluster.watch(has_log)?)
}

/// Whether only the wait for the source is left. The phase alone may be that of an earlier request.
fn waits_for_source(object: &Value, choices: &Value) -> bool {
    let status = &object["status"];
    condition(status, "Ready").is_some_and(|ready| ready["reason"] == Reason::SourceRunning.as_str())
        && choices.get("clusterId").is_none_or(|id| *id == status["restore"]["sourceClusterId"])
}

/// The pods and PVCs that are not known to be empty, each with the reason.
fn possible_holders(pvcs: &[Value], responses: &[Response]) -> Vec<String> {
    let members = || responses.iter().filter_map(|(pod, response)| Some((pod, response.as_ref().ok()?)));
    let used = members().filter(|(_, status)| status["state"] != "uninitialized");
    // A pending PVC has no volume.
    let bound = pvcs
        .iter()
        .filter(|pvc| pvc["status"]["phase"] != "Pending")
        .map(|pvc| text(&pvc["metadata"]["name"]));
    let unknown = bound.filter(|pvc| !members().any(|(pod, _)| *pvc == format!("{PVC}-{pod}")));
    used.map(|(pod, status)| format!("{pod} is {}", text(&status["state"])))
        .chain(unknown.map(|pvc| format!("no member reports on {pvc}")))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn volume_is_empty_only_if_its_member_says_so() {
        let pvcs = ["Bound", "Bound", "Bound", "Bound", "Pending"].iter().enumerate().map(|(ordinal, phase)| {
            json!({ "metadata": { "name": format!("data-shop-{ordinal}") }, "status": { "phase": phase } })
        });
        let responses = [
            ("shop-0".to_owned(), Ok(json!({ "state": "uninitialized" }))),
            ("shop-1".to_owned(), Ok(json!({ "state": "halted", "cluster_id": null }))),
            ("shop-2".to_owned(), Err(PluginError::Kubectl("its node is down".into()))),
        ];
        assert_eq!(
            possible_holders(&pvcs.collect::<Vec<_>>(), &responses),
            ["shop-1 is halted", "no member reports on data-shop-2", "no member reports on data-shop-3"]
        );
    }
}
