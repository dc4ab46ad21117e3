//! What an application expects of its pod: the socket works until the application exits, however the pod comes to stop.
//!
//! A socket stops working when its member is removed, and when its process is killed. So the operator may do neither to a
//! member that serves an application, whether that is running or shutting down.

use serde_json::Value;
use synod_operator::model::names::MemberId;
use synod_types::Settings;

use super::{Invariants, StateBeforeRequest};
use crate::api::PVCS;
use crate::operator::ReadHorizon;
use crate::world::{MAX_REPORTING_LAG, World, has_application};

const INVARIANT: &str = "the socket works until the application exits";

impl Invariants {
    /// Records since when each member has served an application without a break.
    pub(super) fn observe_applications(&mut self, world: &World) {
        let serves = |member: MemberId| {
            let leader = world.log().and_then(|log| world.members.leader_process(log));
            let reaches_leader = leader.is_some_and(|(uid, _)| !world.members.partitioned.contains(uid));
            reaches_leader
                && world.members.is_serving(member)
                && world.pod_of(member).is_some_and(|(_, pod)| has_application(pod))
        };
        self.serving_since.retain(|member, _| serves(*member));
        for process in world.members.processes.values().filter(|process| serves(process.member)) {
            self.serving_since.entry(process.member).or_insert(world.now);
        }
    }

    fn is_known_to_serve(&self, member: MemberId, seen: &ReadHorizon) -> bool {
        self.serving_since.get(&member).is_some_and(|since| *since < seen.since - MAX_REPORTING_LAG)
    }

    /// Below the level that has demotions, a voter has no other way out if the others need it, if its disk goes with its pod, or
    /// if it only has a vote too many.
    pub(super) fn check_socket_at_removal(
        &mut self,
        world: &World,
        seen: &ReadHorizon,
        before: &StateBeforeRequest,
        member: MemberId,
    ) {
        let log = before.log.and_then(|id| world.members.logs.get(&id));
        let can_demote = log.is_some_and(|log| log.format_level >= Settings::DEMOTE_VOTER_LEVEL);
        let is_spare = before.voters.len() >= 3 && before.healthy.len() == before.voters.len();
        let pod = world.pod_of(member).and_then(|(_, pod)| pod["metadata"]["name"].as_str());
        let pvc = pod.and_then(|pod| world.server.get(&format!("{PVCS}/data-{pod}")));
        let keeps_disk = pvc.is_some_and(|pvc| pvc["metadata"]["deletionTimestamp"].is_null());
        let is_excess = before.voters.len() as u64 > world.spec()["maxVoters"].as_u64().unwrap_or(7);
        let can_stop_first = is_spare && keeps_disk && !is_excess;
        if self.is_known_to_serve(member, seen) && (can_demote || can_stop_first) {
            self.fail(INVARIANT, format!("{member} was removed"));
        }
    }

    pub(super) fn check_socket_at_kill(&mut self, seen: &ReadHorizon, member: MemberId, pod: &Value) {
        if self.is_known_to_serve(member, seen) {
            self.fail(INVARIANT, format!("{} was force-deleted", pod["metadata"]["name"]));
        }
    }
}
