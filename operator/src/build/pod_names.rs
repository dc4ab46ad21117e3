//! Keeps the names that the sidecar adds to a pod apart from those of the application.

use serde_json::{Map, Value};

use crate::model::names::PVC;

/// What the application's volume `data` is called in the pod. The member's volume must keep that name, because the names of its
/// PVCs follow from it.
pub(super) const APPLICATION_DATA_VOLUME: &str = "synod-app-data";
pub(super) const SAFE_TO_EVICT_VOLUMES: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes";
/// The annotations of a pod that list its volumes, separated by commas.
const VOLUME_LISTS: [&str; 3] =
    [SAFE_TO_EVICT_VOLUMES, "backup.velero.io/backup-volumes", "backup.velero.io/backup-volumes-excludes"];

fn items<'a>(object: &'a mut Value, list: &str) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    object.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten()
}

/// Returns whether the list had the name.
fn rename_in(object: &mut Value, list: &str) -> bool {
    let mut is_found = false;
    for item in items(object, list).filter(|item| item["name"] == PVC) {
        item["name"] = APPLICATION_DATA_VOLUME.into();
        is_found = true;
    }
    is_found
}

/// Renames the volume `data` of a user's pod template, if it has one, wherever the template refers to it.
pub(super) fn rename_data_volume(template: &mut Map<String, Value>) {
    let Some(spec) = template.get_mut("spec") else { return };
    if !rename_in(spec, "volumes") {
        return;
    }
    for containers in ["containers", "initContainers"] {
        for container in items(spec, containers) {
            rename_in(container, "volumeMounts");
            rename_in(container, "volumeDevices");
        }
    }
    let Some(annotations) = template.get_mut("metadata").and_then(|metadata| metadata.get_mut("annotations"))
    else {
        return;
    };
    for key in VOLUME_LISTS {
        if let Some(Value::String(list)) = annotations.get_mut(key) {
            let names =
                list.split(',').map(|name| if name.trim() == PVC { APPLICATION_DATA_VOLUME } else { name });
            *list = Vec::from_iter(names).join(",");
        }
    }
}

/// The names of the ports of the application's containers.
pub(super) fn port_names<'a>(application: impl Iterator<Item = &'a Value>) -> Vec<&'a str> {
    let ports = application.filter_map(|container| container["ports"].as_array()).flatten();
    ports.filter_map(|port| port["name"].as_str()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn template(volume: &str) -> Value {
        let container = json!({ "volumeMounts": [{ "name": volume }, { "name": "other" }] });
        json!({
            "metadata": { "annotations": { SAFE_TO_EVICT_VOLUMES: format!("other,{volume}") } },
            "spec": { "volumes": [{ "name": volume }], "containers": [container], "initContainers": [container] },
        })
    }

    #[test]
    fn the_volume_is_renamed_wherever_it_is_named() {
        let mut renamed = template("data");
        rename_data_volume(renamed.as_object_mut().unwrap());
        assert_eq!(renamed, template(APPLICATION_DATA_VOLUME));
    }
}
