//! Whether the causes that `kubectl synod why` names are true.

use k8s_openapi::jiff::Timestamp;
use synod_plugin::explain_status;

use super::{Invariants, MAX_REPORTING_LAG, is_available, is_ready};
use crate::api::{CLUSTER, PODS, PVCS};
use crate::members::majority;
use crate::operator::ReadHorizon;
use crate::world::{
    ABSENT, World, has_crashing_application, is_unpullable, mounts_absent_config_map, sidecar_image,
};

/// Time for which the operator reuses its list of nodes, in milliseconds.
const NODE_CACHE_TTL: i64 = 10_000;

/// What `kubectl synod why` prints now.
pub fn why_output(world: &World) -> String {
    let now = Timestamp::from_millisecond(world.now).unwrap_or_default();
    world.server.get(CLUSTER).map(|cluster| explain_status(cluster, now)).unwrap_or_default()
}

/// The reasons and messages in the output of `why`.
fn parse_problems(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let lines = text.lines().zip(text.lines().skip(1));
    lines.filter_map(|(head, message)| Some((head.strip_suffix("):")?.rsplit_once('(')?.1, message.trim())))
}

impl Invariants {
    /// Records the causes that hold now.
    pub fn record_causes(&mut self, world: &World) {
        for cause in log_problems(world).map(str::to_owned).chain(pod_and_node_problems(world)) {
            self.causes.insert(cause, world.now);
        }
    }

    /// Checks after a write of the status that `why` names a cause unless the log is Ready, and only causes that held
    /// around the operator's reads. An obstructed operator may take a lost response for a lost member.
    pub(super) fn check_why(&mut self, world: &World, seen: &ReadHorizon, is_ready: bool) {
        if self.free_since >= seen.since - MAX_REPORTING_LAG {
            return;
        }
        self.record_causes(world);
        let text = why_output(world);
        if !is_ready && parse_problems(&text).all(|(_, message)| message.is_empty()) {
            self.fail("why names a true cause", format!("none is named: {text}"));
        }
        for (reason, message) in parse_problems(&text) {
            for assertion in claimed_problems(reason, message) {
                let cached = if assertion.contains("ip-") || assertion.starts_with("stranded") {
                    NODE_CACHE_TTL
                } else {
                    0
                };
                if self.causes.get(&assertion).is_none_or(|at| *at < seen.since - MAX_REPORTING_LAG - cached)
                {
                    self.fail(
                        "why names a true cause",
                        format!("`{assertion}` is false: {reason}: {message}"),
                    );
                }
            }
        }
    }
}

/// What a reason and its message claim about the world, in the words of [`log_problems`] and [`pod_and_node_problems`].
fn claimed_problems(reason: &str, message: &str) -> Vec<String> {
    let pod = message.split([':', ' ']).next().unwrap_or_default();
    let mut assertions = match reason {
        "ImagePullFailed" | "CrashLooping" | "MountFailed" | "Unschedulable" => {
            vec![format!("{reason} {pod}")]
        }
        "NodeNotReady" | "RestartBlocked" => Vec::new(),
        // These describe the operator's own work or a rejected write, not the world.
        "Bootstrapping"
        | "Adopted"
        | "Waking"
        | "Hibernating"
        | "Growing"
        | "Shrinking"
        | "Rolling"
        | "Replacing"
        | "Repairing"
        | "Resizing"
        | "Configuring"
        | "ProgressDeadlineExceeded"
        | "Rejected"
        | "Unseen" => Vec::new(),
        "MembersNotReady" if !message.starts_with("not ready: ") => Vec::new(),
        _ => vec![reason.to_owned()],
    };
    if reason == "Unschedulable" && message.contains("the node of its volume is gone") {
        assertions.push(format!("stranded {pod}"));
    }
    for (node, rest) in message.split("node ip-").skip(1).filter_map(|part| part.split_once(' ')) {
        let states = ["is not ready", "is cordoned", "no longer exists"];
        assertions.extend(
            states.iter().filter(|state| rest.starts_with(**state)).map(|state| format!("ip-{node} {state}")),
        );
    }
    assertions
}

/// The problems that the log as a whole really has, as condition reasons.
fn log_problems(world: &World) -> impl Iterator<Item = &'static str> {
    let (members, spec) = (&world.members, world.spec());
    let cluster = world.server.get(CLUSTER);
    let voters = world.log().and_then(|id| members.logs.get(&id)).map(|log| log.voters()).unwrap_or_default();
    let is_reachable =
        |member| members.process_of(member).is_some_and(|(uid, _)| !members.unreachable.contains(uid));
    let healthy = voters.iter().filter(|member| world.is_healthy(**member) && is_reachable(**member)).count();
    let wanted = spec["replicas"].as_u64().min(spec["maxVoters"].as_u64()).unwrap_or(0);
    let is_deleting = |object: &serde_json::Value| !object["metadata"]["deletionTimestamp"].is_null();
    let causes = [
        ("QuorumLost", healthy < majority(voters.len())),
        ("NoLeader", !is_available(world) || !members.unreachable.is_empty()),
        ("ElectionStuck", !is_available(world)),
        ("LeaderUnreachable", healthy < voters.len()),
        ("VoterDown", healthy < voters.len() || healthy == 0),
        ("MembersNotReady", is_ready(world).is_err() || !members.unreachable.is_empty()),
        (
            "NotBootstrapped",
            healthy == 0 || cluster.is_some_and(|c| c["status"]["bootstrap"]["done"] == false),
        ),
        ("VotersMissing", (voters.len() as u64) < wanted),
        ("DrainsBlocked", wanted < 3),
        ("VotersShareNode", world.nodes.keys().any(|node| world.pods_on(node).len() > 1)),
        ("MemberQuarantined", members.disks.values().any(|disk| disk.quarantined)),
        ("DiskFull", members.disks.values().any(|disk| disk.full)),
        ("DiskStalled", !members.hung.is_empty()),
        ("PvcTerminating", world.server.list_collection(PVCS).iter().any(|(_, pvc)| is_deleting(pvc))),
        ("FailedCreate", world.quota_exceeded || spec["template"]["spec"]["serviceAccountName"] == ABSENT),
        (
            "ApplicationNotReady",
            world.server.list_collection(PODS).iter().any(|(_, pod)| has_crashing_application(pod)),
        ),
        ("Paused", spec["paused"] == true),
        ("Hibernated", wanted == 0),
        ("Deleting", cluster.is_some_and(is_deleting)),
        ("InvalidTemplate", spec["template"]["spec"]["hostNetwork"] == true),
    ];
    causes.into_iter().filter(|(_, holds)| *holds).map(|(reason, _)| reason)
}

/// The problems that individual pods and nodes really have.
fn pod_and_node_problems(world: &World) -> Vec<String> {
    let mut causes = Vec::new();
    for (path, pod) in world.server.list_collection(PODS) {
        let name = path.rsplit('/').next().unwrap_or_default();
        let volume = world.volume_of(&format!("{PVCS}/data-{name}")).unwrap_or_default();
        let all = [
            ("ImagePullFailed", is_unpullable(&sidecar_image(&pod))),
            ("CrashLooping", has_crashing_application(&pod)),
            ("MountFailed", world.unmountable.contains(&volume) || mounts_absent_config_map(&pod)),
            ("Unschedulable", pod["spec"]["nodeName"].is_null()),
            ("stranded", world.node_of_volume(&volume).is_some_and(|node| !node.listed)),
        ];
        causes.extend(all.iter().filter(|(_, holds)| *holds).map(|(cause, _)| format!("{cause} {name}")));
    }
    for (name, node) in &world.nodes {
        let all = [
            ("is not ready", !node.up),
            ("is cordoned", node.cordoned_since.is_some()),
            ("no longer exists", !node.listed),
        ];
        causes.extend(all.iter().filter(|(_, holds)| *holds).map(|(state, _)| format!("{name} {state}")));
    }
    causes
}
