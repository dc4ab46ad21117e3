//! Whether the true state matches the spec.

use serde_json::Value;
use synod_operator::model::names::{ANNOTATION_MEMBER, ANNOTATION_VOLUME, LABEL_RETIRED};
use synod_operator::model::report::MemberState;

use crate::api::{CLUSTER, PODS, PVCS, SET, format_timestamp};

use crate::world::{USER_CREATED, World, ordinal, uid};

/// Seconds within which the operator finds an unlabelled PVC that no pod uses: its search interval, and a status update.
const SEARCH_SECONDS: i64 = 660;

/// Whether appends are acknowledged.
pub fn is_available(world: &World) -> bool {
    let leading = world.log().and_then(|id| world.members.leader_process(id));
    leading.is_some_and(|(_, p)| world.members.disks.get(&p.volume).is_some_and(|d| !d.full))
}

/// Whether a member considers itself the leader, and has space on its disk.
pub(super) fn leader_has_space(world: &World) -> bool {
    let mut leaders = world.members.processes.values().filter(|p| p.leads.is_some());
    leaders.any(|p| world.members.disks.get(&p.volume).is_some_and(|d| !d.full))
}

/// Whether a pod is terminating on a node that is down, so that no kubelet can end it.
fn is_stuck_terminating(world: &World, pod: &Value) -> bool {
    let node = pod["spec"]["nodeName"].as_str().and_then(|name| world.nodes.get(name));
    !pod["metadata"]["deletionTimestamp"].is_null() && node.is_some_and(|node| !node.up)
}

/// Whether everything matches the spec.
///
/// # Errors
/// The first difference.
pub fn is_ready(world: &World) -> Result<(), String> {
    let spec = world.spec();
    let wanted = spec["replicas"].as_u64().unwrap_or(0);
    if wanted == 0 {
        let pods = world.server.list_collection(PODS).len();
        return if pods == 0 { Ok(()) } else { Err(format!("{pods} pods run, none is wanted")) };
    }
    let most = spec["maxVoters"].as_u64().unwrap_or(7);
    let id = world.log().ok_or("no log was formed")?;
    let log = &world.members.logs[&id];
    world.members.leader_process(id).ok_or("nobody leads")?;
    let (members, voters) = (log.config().members.len() as u64, log.voters());
    if members != wanted || voters.len() as u64 != wanted.min(most) {
        return Err(format!("{members} members, {} voters, {wanted} wanted", voters.len()));
    }
    if let Some(member) = log.config().members.iter().find(|m| !world.is_healthy(m.member)) {
        let state = world.members.process_of(member.member).map(|(_, p)| &p.state);
        return Err(format!("{} ({}) is not active: {state:?}", member.member, member.name));
    }
    if log.settings.values.leases != (spec["reads"]["leases"] == true) {
        return Err("the log has other settings".into());
    }
    if let Some(member) = world.members_declared_lost().into_iter().find(|m| log.config().get(*m).is_some()) {
        return Err(format!("{member} was declared lost"));
    }
    let set = world.server.object(SET).ok_or("no set")?;
    if set["spec"]["replicas"].as_u64() != Some(wanted) {
        return Err("the set has another size".into());
    }
    let revision = set.revision();
    let size = &spec["storage"]["size"];
    for ordinal in 0..wanted {
        let pod = world.server.get(&format!("{PODS}/demo-{ordinal}")).ok_or("a pod is missing")?;
        let process = world.members.processes.get(&uid(pod));
        if process.is_none_or(|p| p.state != MemberState::Active) || !crate::api::is_ready(pod) {
            return Err(format!("demo-{ordinal} is not ready"));
        }
        if pod["metadata"]["labels"]["controller-revision-hash"] != revision {
            return Err(format!("demo-{ordinal} is of another revision"));
        }
        let image = spec["image"].as_str().unwrap_or("sidecar:1");
        if crate::world::sidecar_image(pod) != image {
            return Err(format!("demo-{ordinal} is not of image {image}"));
        }
        let wanted_app = &spec["template"]["spec"]["containers"][0]["image"];
        if wanted_app.is_string() && pod["spec"]["containers"][0]["image"] != *wanted_app {
            return Err(format!("demo-{ordinal} is not of the template"));
        }
        let pvc = world.server.get(&format!("{PVCS}/data-demo-{ordinal}")).ok_or("a PVC is missing")?;
        if pvc["status"]["capacity"]["storage"] != *size {
            return Err(format!("the volume of demo-{ordinal} is not of size {size}"));
        }
        if super::migration::differs_from(spec, pvc) && pvc["metadata"]["annotations"][USER_CREATED].is_null()
        {
            return Err(format!("the volume of demo-{ordinal} is of another class"));
        }
        if !pvc["metadata"]["deletionTimestamp"].is_null() {
            return Err(format!("the PVC of demo-{ordinal} is terminating"));
        }
    }
    let beyond = world.server.list_collection(PVCS).into_iter().filter(|(path, _)| ordinal(path) >= wanted);
    for (path, pvc) in beyond.filter(|(_, pvc)| pvc["metadata"]["deletionTimestamp"].is_null()) {
        check_leftover(world, &path, &pvc)?;
    }
    Ok(())
}

/// Checks that the status lists a PVC without a member, and that there is a reason why it still exists.
fn check_leftover(world: &World, path: &str, pvc: &Value) -> Result<(), String> {
    let (meta, volume) = (&pvc["metadata"], &pvc["spec"]["volumeName"]);
    let listed = world.server.get(CLUSTER).and_then(|cluster| cluster["status"]["leftoverPVCs"].as_array());
    let is_listed = listed.into_iter().flatten().any(|pvc| pvc["name"] == meta["name"]);
    // No watch reports a new PVC without labels. It is empty, and the next search by name finds it.
    let is_new =
        meta["creationTimestamp"].as_str() > Some(&format_timestamp(world.now / 1000 - SEARCH_SECONDS));
    let is_undiscovered = is_new && volume.is_null() && meta["labels"].is_null();
    if !is_listed && !is_undiscovered {
        return Err(format!("{path} is left over, and the status does not list it"));
    }
    // The operator cannot know whose disk it is if a user made the PVC and its pod never responded.
    let (annotations, marked_volume) = (&meta["annotations"], &meta["annotations"][ANNOTATION_VOLUME]);
    let is_unidentified = (!annotations[USER_CREATED].is_null() && annotations[ANNOTATION_MEMBER].is_null())
        || (marked_volume.is_string() && marked_volume != volume);
    // An unreachable node keeps the pod, and that keeps the PVC.
    let pod = world.server.get(&format!("{PODS}/demo-{}", ordinal(path)));
    let has_finalizers = pod.is_some_and(|pod| is_stuck_terminating(world, pod));
    let has_log = volume.as_str().and_then(|v| world.members.disks.get(v)).is_some_and(|disk| disk.confirmed);
    match has_log && !is_unidentified && !has_finalizers && meta["labels"][LABEL_RETIRED].is_null() {
        true => Err(format!("{path} was left behind")),
        false => Ok(()),
    }
}
