//! Disks that are lost, rolled back or swapped.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use synod_operator::model::names::{ANNOTATION_MEMBER, ANNOTATION_REPLACE, MemberId};

use super::Nemesis;
use crate::api::{CLUSTER, PODS, PVCS};
use crate::faults::Fault;
use crate::invariants::Invariants;
use crate::members::majority;
use crate::world::{USER_CREATED, World};

impl Nemesis {
    /// Whether the log can continue without these disks and those that are already lost or being deleted.
    pub(super) fn can_survive_loss_of(&mut self, world: &World, hit: &[MemberId]) -> bool {
        if hit.is_empty() || self.profile.may_destroy_quorum {
            return true;
        }
        let Some(log) = world.log().and_then(|id| world.members.logs.get(&id)) else {
            return !std::mem::replace(&mut self.lost_during_bootstrap, true);
        };
        let voters = log.voters();
        let terminating = members_being_replaced(world);
        let safe = |m: &&MemberId| {
            world.members.has_intact_disk(**m) && !hit.contains(m) && !terminating.contains(m)
        };
        // A joining member may be the replacement of a lost one, so two must not be lost at the same time.
        voters.iter().filter(safe).count() >= majority(voters.len() + 1).max(majority(voters.len()))
    }

    pub(super) fn inject_disk_fault(
        &mut self,
        world: &mut World,
        invariants: &mut Invariants,
    ) -> Option<String> {
        let pod = Self::random_process(world)?;
        let process = world.members.processes.get(&pod)?.clone();
        match world.random.below(5) {
            0 if self.can_survive_loss_of(world, &[process.member]) => {
                world.members.stop(&pod);
                world.members.wipe_disk(&process.volume);
                world.faults.count(Fault::DiskEmptied);
                Some(format!("the disk of {} is emptied", process.pod))
            }
            1 if self.can_survive_loss_of(world, &[process.member]) => {
                let pvc = format!("{PVCS}/data-{}", process.pod);
                world.inject(Fault::PvcDeleted, |server| drop(server.delete(&pvc, &Value::Null)));
                Some(format!("the PVC of {} is deleted", process.pod))
            }
            2 if self.can_survive_loss_of(world, &[process.member]) => {
                let disk = world.members.disks.get_mut(&process.volume)?;
                if disk.genesis.is_none() || !disk.confirmed {
                    return None;
                }
                world.faults.count_if(!disk.quarantined, Fault::DiskRolledBack);
                disk.quarantined = true;
                world.members.stop(&pod);
                Some(format!("the disk of {} is rolled back", process.pod))
            }
            3 if !world.behaviour.local => {
                let other = Self::random_process(world).filter(|o| *o != pod)?;
                let second = world.members.processes.get(&other)?.pod.clone();
                swap_volumes(world, &process.pod, &second)?;
                world.members.stop(&pod);
                world.members.stop(&other);
                world.faults.count(Fault::DisksSwapped);
                Some(format!("the disks of {} and {second} are swapped", process.pod))
            }
            4 if self.can_survive_loss_of(world, &[process.member]) => {
                let log = world.log().and_then(|id| world.members.logs.get(&id))?;
                log.config().get(process.member)?;
                invariants.declared.insert(process.member);
                let was_declared = world.members_declared_lost().contains(&process.member);
                declare(world, process.member);
                let is_declared = world.members_declared_lost().contains(&process.member);
                world.faults.count_if(is_declared && !was_declared, Fault::MemberDeclaredLost);
                Some(format!("a user declares {} at {} lost", process.member, process.pod))
            }
            _ => None,
        }
    }
}

/// Swaps the volumes of two pods as a user has to: a bound PVC cannot get another volume, so both PVCs are deleted and
/// recreated while no pod uses them. Some users copy the metadata of the old PVCs.
fn swap_volumes(world: &mut World, first: &str, second: &str) -> Option<()> {
    let path = |pod: &str| format!("{PVCS}/data-{pod}");
    let pvcs = [world.server.get(&path(first))?.clone(), world.server.get(&path(second))?.clone()];
    if pvcs.iter().any(|c| !c["metadata"]["deletionTimestamp"].is_null()) {
        return None;
    }
    let copies = world.random.chance(500);
    for (pod, own, other) in [(first, &pvcs[0], &pvcs[1]), (second, &pvcs[1], &pvcs[0])] {
        world.server.remove(&format!("{PODS}/{pod}"));
        world.server.remove(&path(pod));
        let mut metadata = own["metadata"].clone();
        if let (Some(fields), false) = (metadata.as_object_mut(), copies) {
            fields.remove("annotations");
            fields.remove("ownerReferences");
            fields.remove("labels");
        }
        // The identity annotations were not copied, or the operator had not written any yet (seed 3370).
        if metadata["annotations"][ANNOTATION_MEMBER].is_null() {
            metadata["annotations"][USER_CREATED] = "yes".into();
        }
        let pvc = json!({ "metadata": metadata, "spec": other["spec"], "status": other["status"] });
        world.server.insert(&path(pod), pvc);
    }
    Some(())
}

/// A user creates the PVC of an ordinal in advance, without labels.
pub(super) fn create_unlabelled_pvc(world: &mut World) -> Option<String> {
    let name = format!("data-demo-{}", world.random.below(7));
    let (path, size) = (format!("{PVCS}/{name}"), world.spec()["storage"]["size"].clone());
    if world.server.get(&path).is_some() || size.is_null() {
        return None;
    }
    let metadata = json!({ "name": name, "namespace": "ns", "annotations": { USER_CREATED: "yes" } });
    let spec = json!({ "resources": { "requests": { "storage": size } } });
    world.server.insert(&path, json!({ "metadata": metadata, "spec": spec }));
    Some(format!("a user creates {name} without labels"))
}

/// The members on these volumes.
pub(super) fn members_on(world: &World, volumes: &[String]) -> Vec<MemberId> {
    volumes.iter().filter_map(|v| world.members.disks.get(v)).map(|d| d.member).collect()
}

/// Members whose PVCs are terminating, or that were declared lost.
pub(super) fn members_being_replaced(world: &World) -> BTreeSet<MemberId> {
    let pvcs = world.server.list_collection(PVCS);
    let terminating = pvcs.iter().filter(|(_, c)| !c["metadata"]["deletionTimestamp"].is_null());
    let volumes = terminating.filter_map(|(_, c)| c["spec"]["volumeName"].as_str().map(str::to_owned));
    let mut members: BTreeSet<MemberId> =
        members_on(world, &volumes.collect::<Vec<_>>()).into_iter().collect();
    members.extend(world.members_declared_lost());
    members
}

/// Requests the replacement of a member, as `kubectl synod admin replace` does. Earlier requests stay.
pub fn declare(world: &mut World, member: MemberId) {
    let declared = world.members_declared_lost().into_iter().chain([member]);
    let listed: Vec<String> = declared.map(|m| m.to_string()).collect();
    let annotation = json!({ ANNOTATION_REPLACE: listed.join(",") });
    world.server.edit(CLUSTER, &json!({ "metadata": { "annotations": annotation } }));
}
