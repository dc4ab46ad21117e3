//! `kubectl synod admin restore --in-place`: restores a log that has lost all its volumes, under its own name.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use serde_json::Value;

use super::spec::backup_of;
use super::{reject, text};
use crate::object::ClusterObject;
use crate::tables::Response;
use crate::{Cluster, PluginError};
use synod_operator::crd::{ConditionType, Reason, RestoreMode};
use synod_operator::model::names::{ANNOTATION_CONFIRM_RESTORE, PVC};

/// Starts the restore with the user's `choices`, which are fields of `spec.restoreFrom`, and waits until the log exists.
pub(super) fn run(cluster: &Cluster, choices: &Value, force: bool) -> Result<(), PluginError> {
    cluster.finish_recreation()?;
    let (object, name) = (cluster.object()?, &cluster.name);
    backup_of(&object)?;
    if object.spec()?.sites.is_some() {
        return reject(format!(
            "{name} is a site, and the others may still have the log. If all sites have lost it, delete the others, remove \
             spec.sites here, and run this again"
        ));
    }
    if object.has_log() {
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
    } else if object.restore().mode == Some(RestoreMode::Standby) {
        return reject(format!(
            "{name} is a standby, and has lost no log: see `{}`",
            cluster.command("admin promote")
        ));
    }
    // Also after a recreation, in which a GitOps controller may have been faster.
    cluster.override_restore_from(&cluster.object()?, choices)?;
    let object = cluster.watch(|object| object.restore().confirmation.is_some() || object.has_log())?;
    if choices.as_object().is_some_and(|choices| !choices.is_empty()) {
        cluster.annotate(ANNOTATION_CONFIRM_RESTORE, &object.restore().confirmation.unwrap_or_default())?;
    }
    if force {
        cluster.force_takeover(
            &cluster.watch(|object| waits_for_source(object, choices) || object.has_log())?,
        )?;
    }
    cluster.revert_restore_from(&cluster.watch(ClusterObject::has_log)?)
}

/// Whether only the wait for the source is left. The phase alone may be that of an earlier request.
fn waits_for_source(object: &ClusterObject, choices: &Value) -> bool {
    object.condition(ConditionType::Ready).is_some_and(|ready| ready.reason == Reason::SourceRunning.as_str())
        && choices
            .get("clusterId")
            .is_none_or(|id| id.as_str() == object.restore().source_cluster_id.as_deref())
}

/// The pods and PVCs that are not known to be empty, each with the reason.
fn possible_holders(pvcs: &[PersistentVolumeClaim], responses: &[Response]) -> Vec<String> {
    let members = || responses.iter().filter_map(|(pod, response)| Some((pod, response.as_ref().ok()?)));
    let used = members().filter(|(_, status)| status["state"] != "uninitialized");
    // A pending PVC has no volume.
    let bound = pvcs
        .iter()
        .filter(|pvc| pvc.status.as_ref().and_then(|status| status.phase.as_deref()) != Some("Pending"))
        .map(ResourceExt::name_any);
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
            let pvc = json!({ "metadata": { "name": format!("data-shop-{ordinal}") }, "status": { "phase": phase } });
            serde_json::from_value(pvc).unwrap()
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
