//! Invariants of drains and voluntary restarts.

use synod_operator::model::names::MemberId;

use super::{Invariants, MAX_REPORTING_LAG, REACTION_TIMEOUT, StateBeforeRequest};
use crate::api::{PODS, is_ready};
use crate::members::majority;
use crate::operator::ReadHorizon;
use crate::world::World;

/// Time that an unobstructed operator may need to take a voter that is partitioned out of the budget, in milliseconds.
pub const RECOUNT_TIMEOUT: i64 = 4_000;

impl Invariants {
    /// Checks an eviction that was allowed: the budget must have kept a quorum of active members.
    pub fn check_drain_eviction(&mut self, world: &World, before: &StateBeforeRequest, path: &str) {
        let spec = world.spec();
        let voters = before.voters.len();
        let exempt = spec["disruption"]["budget"] == "None" || spec["paused"] == true || voters < 3;
        let left = before.voters.iter().filter(|m| world.is_healthy(**m)).count();
        let had = before.healthy.len() >= majority(voters);
        let since = world.now - REACTION_TIMEOUT;
        // Kubernetes counts an unready pod as down at once. Only the operator can report a partitioned one.
        let counts = |m: &MemberId| {
            world.server.list_collection(PODS).into_iter().any(|(path, pod)| {
                let pvc = world.server.get(&path.replace("pods/", "persistentvolumeclaims/data-"));
                let volume = pvc.and_then(|c| c["spec"]["volumeName"].as_str());
                let disk = volume.and_then(|volume| world.members.disks.get(volume));
                disk.is_some_and(|disk| disk.member == *m) && is_ready(&pod)
            })
        };
        let old = world.now - RECOUNT_TIMEOUT;
        let reported = |(m, at): (&MemberId, &i64)| *at < old || *at == world.now || !counts(m);
        let long = self.unhealthy.iter().all(reported);
        let free = self.free_since < since && self.voters_changed < since;
        let wants = self.wanted.last().is_none_or(|(at, _)| *at < since);
        if !exempt && had && left < majority(voters) && long && free && wants {
            let evidence = format!("{path} was drained, {left} of {voters} voters are left");
            self.fail("a drain leaves a quorum", evidence);
        }
    }

    /// Checks that a pod that the operator has restarted voluntarily can be scheduled again.
    pub(super) fn check_reschedulable(
        &mut self,
        world: &World,
        seen: &ReadHorizon,
        path: &str,
        volume: Option<&str>,
    ) {
        let cordoned_since = volume.and_then(|volume| world.node_of_volume(volume)?.cordoned_since);
        // While reading nodes is forbidden, the operator cannot know of a cordon.
        if cordoned_since.is_some_and(|since| since < seen.since - 1_000)
            && self.free_since < seen.since - MAX_REPORTING_LAG
        {
            self.fail("a restarted pod can come back", format!("{path} has its volume on a cordoned node"));
        }
    }
}
