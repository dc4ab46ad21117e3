//! Invariants of PVC retention when a PaxosCluster is deleted.

use serde_json::{Value, json};

use super::{Invariants, REACTION_TIMEOUT};
use crate::api::{CLUSTER, CONFIG_MAP, PVCS, SET};
use crate::world::World;

impl Invariants {
    /// Checks that no PVC has an owner when a user deletes the PaxosCluster: the spec may still change.
    pub fn check_cluster_deletion(&mut self, world: &World) {
        if let (Some(cluster), true) =
            (world.server.get(CLUSTER), self.free_since < world.now - REACTION_TIMEOUT)
        {
            self.check_finalizer_removal(world, &json!({ "metadata": cluster["metadata"] }));
        }
    }

    /// Checks that the PVCs follow `whenDeleted` as it is when the PaxosCluster disappears.
    pub fn check_finalizer_removal(&mut self, world: &World, cluster: &Value) {
        let is_deleted = cluster["spec"]["storage"]["whenDeleted"] == "Delete" && !has_orphans(world);
        let wrong = world.server.list_collection(PVCS).into_iter().find(|(path, c)| {
            let owners = c["metadata"]["ownerReferences"].as_array();
            let is_owned = owners.into_iter().flatten().any(|o| o["uid"] == cluster["metadata"]["uid"]);
            // An unlabelled PVC that no pod uses may be someone else's.
            let is_foreign = c["metadata"]["labels"].is_null()
                && world.server.get(&path.replace("persistentvolumeclaims/data-", "pods/")).is_none();
            is_owned != is_deleted
                && c["metadata"]["deletionTimestamp"].is_null()
                && (is_owned || !is_foreign)
        });
        if let Some((path, _)) = wrong {
            let invariant = if is_deleted {
                "whenDeleted Delete deletes the PVCs"
            } else {
                "whenDeleted Retain keeps the PVCs"
            };
            self.fail(invariant, &*path);
        }
    }
}

/// Whether objects will outlive the PaxosCluster, which keeps the PVCs whatever the spec says.
fn has_orphans(world: &World) -> bool {
    let object = world.server.get(SET).or(world.server.get(CONFIG_MAP));
    object.is_some_and(|object| object["metadata"]["ownerReferences"].is_null())
}

/// Whether a PVC is owned by an earlier PaxosCluster of the same name.
pub(super) fn is_owned_by_former_cluster(world: &World, pvc: &Value) -> bool {
    let cluster = world.server.get(CLUSTER).map_or(&Value::Null, |c| &c["metadata"]["uid"]);
    let owners = pvc["metadata"]["ownerReferences"].as_array();
    owners.into_iter().flatten().any(|owner| owner["uid"] != *cluster)
}
