//! Whether everything is as the spec says, by the true state.

use serde_json::Value;
use synod_operator::names::{ANNOTATION_MEMBER, ANNOTATION_VOLUME, LABEL_RETIRED};
use synod_operator::observed::MemberState;

use crate::api::{CLAIMS, PODS, SET};
use crate::director::BY_HAND;
use crate::world::{World, ordinal, uid};

/// Whether appends are acknowledged.
pub fn is_available(world: &World) -> bool {
    let leading = world.log().and_then(|id| world.members.leading(id));
    leading.is_some_and(|(_, p)| world.members.disks.get(&p.volume).is_some_and(|d| !d.full))
}

/// Whether a member takes itself for the leader, and has space on its disk.
pub(super) fn leader_has_space(world: &World) -> bool {
    let mut leaders = world.members.processes.values().filter(|p| p.leads.is_some());
    leaders.any(|p| world.members.disks.get(&p.volume).is_some_and(|d| !d.full))
}

/// Whether a pod is terminating on a node that is down, so that no kubelet can end it.
fn is_held_by_silent_node(world: &World, pod: &Value) -> bool {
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
        let pods = world.server.under(PODS).len();
        return if pods == 0 { Ok(()) } else { Err(format!("{pods} pods run, none is wanted")) };
    }
    let most = spec["maxVoters"].as_u64().unwrap_or(7);
    let id = world.log().ok_or("no log was formed")?;
    let log = &world.members.logs[&id];
    world.members.leading(id).ok_or("nobody leads")?;
    let (members, voters) = (log.config().members.len() as u64, log.voters());
    if members != wanted || voters.len() as u64 != wanted.min(most) {
        return Err(format!("{members} members, {} voters, {wanted} wanted", voters.len()));
    }
    if let Some(member) = log.config().members.iter().find(|m| !world.is_healthy(m.member)) {
        let state = world.members.process_of(member.member).map(|(_, p)| &p.state);
        return Err(format!("{} ({}) does not take part: {state:?}", member.member, member.name));
    }
    if log.settings.values.leases != (spec["reads"]["leases"] == true) {
        return Err("the log has other settings".into());
    }
    if let Some(member) = world.declared().into_iter().find(|m| log.config().get(*m).is_some()) {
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
        let claim = world.server.get(&format!("{CLAIMS}/data-demo-{ordinal}")).ok_or("a claim is missing")?;
        if claim["status"]["capacity"]["storage"] != *size {
            return Err(format!("the volume of demo-{ordinal} is not of size {size}"));
        }
        if !claim["metadata"]["deletionTimestamp"].is_null() {
            return Err(format!("the claim of demo-{ordinal} goes"));
        }
    }
    for (path, claim) in world.server.under(CLAIMS).into_iter().filter(|(p, _)| ordinal(p) >= wanted) {
        let disk = claim["spec"]["volumeName"].as_str().and_then(|v| world.members.disks.get(v));
        let goes = !claim["metadata"]["deletionTimestamp"].is_null();
        // The operator keeps a claim that a person made, without marks or with those of another volume, and whose pod
        // never answered: it cannot know whose disk that is.
        let marks = &claim["metadata"]["annotations"];
        let unmarked = !marks[BY_HAND].is_null() && marks[ANNOTATION_MEMBER].is_null();
        let of = &marks[ANNOTATION_VOLUME];
        if unmarked || (of.is_string() && *of != claim["spec"]["volumeName"]) {
            continue;
        }
        // A silent node keeps the pod, and that keeps the claim.
        let pod = world.server.get(&format!("{PODS}/demo-{}", ordinal(&path)));
        if pod.is_some_and(|pod| is_held_by_silent_node(world, pod)) {
            continue;
        }
        if !goes && disk.is_some_and(|d| d.confirmed) && claim["metadata"]["labels"][LABEL_RETIRED].is_null()
        {
            return Err(format!("{path} was left behind"));
        }
    }
    Ok(())
}
