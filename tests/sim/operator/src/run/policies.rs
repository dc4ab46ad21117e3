//! The last part of some runs: an admission policy permanently denies one kind of write, and everything else must continue.
//! The rejections among the random faults cannot show this, since they are temporary. docs:
//! design/operator-rules.md,
//! "Rejected writes".

use serde_json::{Value, json};

use super::Run;
use super::convergence::{CONVERGENCE_SECONDS, FOLLOW_ADVICE_AFTER_SECONDS};
use crate::api::{CLUSTER, PODS};
use crate::faults::Fault;
use crate::nemesis::Rejection;

/// The requests that a policy rejects: the method, a part of the path, and the fault that is counted.
#[derive(Clone, Copy, PartialEq)]
struct Policy {
    method: &'static str,
    path: &'static str,
    fault: Fault,
}

const POLICIES: [Policy; 5] = [
    LABELS,
    Policy { method: "PATCH", path: "/pods/demo-2", fault: Fault::LabelDenied },
    Policy { method: "PATCH", path: "/pods/demo-3", fault: Fault::LabelDenied },
    Policy { method: "POST", path: "/eviction", fault: Fault::EvictionDenied },
    PVC_DELETION,
];
/// The policy that rejects all labels.
const LABELS: Policy = Policy { method: "PATCH", path: "/pods/", fault: Fault::LabelDenied };
/// The policy that denies the deletion of PVCs.
const PVC_DELETION: Policy =
    Policy { method: "DELETE", path: "/persistentvolumeclaims/", fault: Fault::PvcDeletionDenied };
/// Permille of the runs that end with a policy.
const POLICY_PERMILLE: u64 = 150;
/// Permille of the runs that end with [`PVC_DELETION`], among those where it has an effect.
const PVC_POLICY_PERMILLE: u64 = 300;
/// How long evictions stay denied after the scaling.
const ROLLOUT_START_SECONDS: i64 = 120;

impl Run {
    /// Scales and rolls a converged cluster under a policy, and then lifts the policy.
    pub(super) async fn run_under_policy(&mut self) {
        let replicas = self.world.spec()["replicas"].as_u64().unwrap_or(0);
        // Few runs end with a log whose scale-down deletes a PVC, so those meet that policy more often.
        let deletes_pvcs = replicas >= 5 && self.world.spec()["storage"]["whenScaled"] == "Delete";
        let random = &mut self.world.random;
        let policy = if deletes_pvcs && random.chance(PVC_POLICY_PERMILLE) {
            PVC_DELETION
        } else if replicas >= 3 && random.chance(POLICY_PERMILLE) {
            random.pick(&POLICIES).copied().unwrap_or(LABELS)
        } else {
            return;
        };
        let Policy { method, path, fault } = policy;
        self.trace_events(vec![format!("a policy denies {method} {path}")]);
        self.nemesis.rejections.push(Rejection { method, path, code: 422, until: i64::MAX, fault });
        if policy == LABELS {
            self.drain_during_partition(100_000).await;
        }
        let wanted = if replicas < 5 { 5 } else { 3 };
        let patch = json!({ "spec": { "replicas": wanted, "image": "sidecar:policy" } });
        self.trace_events(vec![format!("a user edits: {patch}")]);
        self.world.server.edit(CLUSTER, &patch);
        self.invariants.observe(&self.world);
        let end = self.world.now + CONVERGENCE_SECONDS * 1_000;
        let mut helped = self.world.now;
        while self.invariants.violation.is_none() && self.members() != wanted {
            // A scale-up may meet a retained PVC whose node is gone. Under `Manual`, only a user can give it up (seed 3077).
            if self.world.now >= helped + FOLLOW_ADVICE_AFTER_SECONDS * 1_000 {
                helped = self.world.now;
                self.follow_user_advice();
            }
            if self.world.now >= end {
                let evidence =
                    format!("{} of {wanted} members while {method} {path} is rejected", self.members());
                self.fail("a rejection blocks nothing else", evidence);
            }
            self.run_until(self.world.now + 5_000, false).await;
        }
        if matches!(fault, Fault::EvictionDenied) {
            // The rollout evicts its first pod only after the scaling.
            self.run_until(self.world.now + ROLLOUT_START_SECONDS * 1_000, false).await;
        }
        self.nemesis.rejections.pop();
        self.run_until(self.world.now + CONVERGENCE_SECONDS * 1_000, true).await;
        self.expect_converged();
    }

    fn members(&self) -> u64 {
        let log = self.world.log().and_then(|id| self.world.members.logs.get(&id));
        log.map_or(0, |log| log.config().members.len() as u64)
    }

    /// Partitions a follower whose pod stays Ready. `after` milliseconds later, evicts as many other pods as the budget
    /// allows.
    pub(super) async fn drain_during_partition(&mut self, after: i64) {
        let follower = self.following_voter();
        let Some((uid, cut)) = follower.map(|(uid, process)| (uid, process.pod)) else {
            return;
        };
        self.trace_events(vec![format!("{cut} is cut off from its peers")]);
        self.world.members.partitioned.insert(uid);
        self.run_until(self.world.now + after, false).await;
        for (path, _) in
            self.world.server.list_collection(PODS).into_iter().filter(|(path, _)| !path.ends_with(&cut))
        {
            let before = self.invariants.capture_state(&self.world);
            if self.world.server.evict(&path, &Value::Null).is_ok() {
                self.invariants.observe(&self.world);
                self.invariants.check_drain_eviction(&self.world, &before, &path);
            }
        }
        self.world.members.partitioned.clear();
    }
}
