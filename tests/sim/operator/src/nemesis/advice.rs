//! A user who knows which machines and volumes are lost, and does nothing but what `kubectl synod why` advises.

use serde_json::Value;

use super::disks::declare;
use crate::api::{CLUSTER, PVCS};
use crate::invariants::{Invariants, why_output};
use crate::world::World;

/// Runs the commands in the output of `why` whose conditions hold. Returns their descriptions.
pub fn follow_advice(world: &mut World, invariants: &mut Invariants) -> Vec<String> {
    let text = why_output(world);
    let commands = text.split('`').skip(1).step_by(2);
    let done = commands.filter(|command| run(world, invariants, command).is_some());
    done.map(|command| format!("a user runs: {command}")).collect()
}

fn run(world: &mut World, invariants: &mut Invariants, command: &str) -> Option<()> {
    match command.split(' ').collect::<Vec<_>>()[..] {
        ["kubectl", "uncordon", node] => world.cordon(node, false),
        ["kubectl", "delete", "node", node] if world.nodes.get(node)?.destroyed => {
            world.delete_node_object(node)
        }
        ["kubectl", "delete", "pvc", pvc] if is_lost(world, pvc) => {
            world.server.delete(&format!("{PVCS}/{pvc}"), &Value::Null).ok()?;
        }
        ["kubectl", "synod", "admin", "replace", "demo", pod] if is_lost(world, &format!("data-{pod}")) => {
            let members = world.server.get(CLUSTER)?["status"]["members"].as_array()?;
            let member =
                members.iter().find(|member| member["pod"] == pod)?["memberId"].as_str()?.parse().ok()?;
            invariants.declared.insert(member);
            declare(world, member);
        }
        _ => return None,
    }
    Some(())
}

/// Whether the volume of a PVC can never be used again.
fn is_lost(world: &World, pvc: &str) -> bool {
    world.volume_of(&format!("{PVCS}/{pvc}")).is_some_and(|volume| {
        world.unmountable.contains(&volume)
            || world.node_of_volume(&volume).is_some_and(|node| node.destroyed)
    })
}
