//! Diagnoses why a pod does not run, as far as Kubernetes reports it, and what helps. Blockers and conditions share these
//! messages.

use std::fmt;

use super::View;
use super::view::unreachable_reason;
use crate::crd::{Reason, ReplacePolicy};
use crate::model::observation::{FailureKind, ObservedPod, Obstacle, ObstacleKind, PodFailure};

/// Seconds after the creation of a pod in which its application may be starting.
const APPLICATION_START_SECONDS: i64 = 60;

/// What keeps a pod from running.
pub(crate) struct Cause {
    /// The reason for a condition.
    pub(crate) reason: Reason,
    /// What is wrong, without the pod's name.
    pub(crate) problem: String,
    /// What to do, if the problem does not say it.
    advice: Option<String>,
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.problem)?;
        if let Some(advice) = &self.advice {
            write!(f, "; {advice}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = &self.node;
        match &self.kind {
            ObstacleKind::NotReady => write!(f, "node {node} is not ready"),
            ObstacleKind::Cordoned => write!(f, "node {node} is cordoned"),
            ObstacleKind::Tainted(key) => write!(f, "node {node} has the taint {key}"),
            ObstacleKind::Unreadable => write!(f, "node {node} cannot be read"),
        }
    }
}

impl Obstacle {
    /// Advice on how to fix the cause.
    pub(super) fn advice(&self) -> String {
        let node = &self.node;
        match &self.kind {
            ObstacleKind::NotReady => format!(
                "see `kubectl describe node {node}`; if the node is permanently lost, run `kubectl delete node {node}`"
            ),
            ObstacleKind::Cordoned => format!("run `kubectl uncordon {node}`"),
            ObstacleKind::Tainted(key) => {
                format!("tolerate it in spec.template, or run `kubectl taint node {node} {key}-`")
            }
            ObstacleKind::Unreadable => "the operator retries".to_owned(),
        }
    }
}

impl View<'_> {
    /// The known cause that keeps the pod at an ordinal from running, or from being ready.
    pub(crate) fn cause(&self, ordinal: u32) -> Option<Cause> {
        let pod = self.observed.pods.get(&ordinal)?;
        // The node comes first: while it is down, the pod's status is out of date, and a deletion does not finish.
        if ordinal < self.size()
            && let Some(cause) = self.node_cause(pod)
        {
            return Some(cause);
        }
        if pod.deleting {
            return None;
        }
        match &pod.failure {
            Some(failure) => Some(self.failure_cause(ordinal, pod, failure)),
            None => self.mount_cause(ordinal, pod),
        }
    }

    /// Whether the member at an ordinal is healthy, but the application beside it crashes, or is not ready long after its start.
    pub(crate) fn has_failing_application(&self, ordinal: u32) -> bool {
        let (Some(pod), Some(report)) =
            (self.observed.pods.get(&ordinal), self.observed.reports.get(&ordinal))
        else {
            return false;
        };
        let is_late =
            |created| self.observed.now.duration_since(created).as_secs() > APPLICATION_START_SECONDS;
        let fails = !pod.ready && (pod.failure.is_some() || pod.created.is_some_and(is_late));
        fails && pod.sidecar_ready && self.is_healthy(report.member)
    }

    /// Why the member at an ordinal is not ready, with its pod's name.
    pub(crate) fn not_ready_reason(&self, ordinal: u32) -> String {
        let report = self.observed.reports.get(&ordinal);
        let (Some(report), Some(_)) = (report, self.staying_pod(ordinal)) else {
            return unreachable_reason(self, ordinal);
        };
        let name = self.desired.name.pod(ordinal);
        if report.disk_hangs {
            format!("{name}: its disk completes no writes")
        } else if !report.ready {
            format!("{name}: {}", report.reason)
        } else if !self.connected.contains(&report.member) {
            format!(
                "{name}: it is not connected to the leader; check the network between the pods on port 7400"
            )
        } else if !self.is_caught_up(report.member) {
            format!("{name}: it is catching up")
        } else {
            format!(
                "{name}: its member works, but a container is not ready; see `kubectl describe pod {name}`"
            )
        }
    }

    /// The command that gives a pod a new, empty volume; `None` if the log has no quorum that could refill it.
    pub(crate) fn replace_command(&self, ordinal: u32) -> Option<String> {
        let name = &self.desired.name;
        let bootstrap = self.observed.status.bootstrap.as_ref();
        let is_forming = self.cluster.is_none() || bootstrap.is_some_and(|bootstrap| !bootstrap.done);
        let is_known = !self.members_at(ordinal).is_empty()
            || self.observed.pvcs.get(&ordinal).is_some_and(|pvc| pvc.member.is_some());
        match self.leader {
            Some(_) if is_known => {
                Some(format!("`kubectl synod admin replace {} {}`", name.name, name.pod(ordinal)))
            }
            None if !is_forming => None,
            _ => Some(format!("`kubectl delete pvc {}`", name.pvc(ordinal))),
        }
    }

    fn node_cause(&self, pod: &ObservedPod) -> Option<Cause> {
        inject!(NodeCauseHidden, return None);
        if pod.ready {
            return None;
        }
        let node = pod.node.as_ref()?;
        let obstacle = Obstacle { node: node.clone(), kind: ObstacleKind::NotReady };
        let (problem, advice) = match self.observed.nodes.as_ref().map(|nodes| nodes.get(node)) {
            Some(None) => (format!("node {node} no longer exists"), None),
            Some(Some(facts)) if facts.not_ready => (obstacle.to_string(), Some(obstacle.advice())),
            // The operator may not read nodes, so the pod's own status is all that it has.
            None if pod.node_unreachable => (obstacle.to_string(), Some(obstacle.advice())),
            _ => return None,
        };
        Some(Cause { reason: Reason::NodeNotReady, problem, advice })
    }

    fn mount_cause(&self, ordinal: u32, pod: &ObservedPod) -> Option<Cause> {
        inject!(MountCauseHidden, return None);
        let warning = pod.warning.as_ref()?;
        if !["FailedMount", "FailedAttachVolume"].contains(&warning.reason.as_str()) {
            return None;
        }
        // A new member helps only if the warning is about its own volume, and not, for example, about a Secret of the application.
        let mut advice = None;
        if let Some(pvc) = self.observed.pvcs.get(&ordinal)
            && let Some(volume) = &pvc.volume
            && warning.message.contains(&format!("\"{volume}\""))
            && let Some(command) = self.replace_command(ordinal)
        {
            advice = Some(format!("if the volume cannot be repaired, run {command}"));
        }
        Some(Cause { reason: Reason::MountFailed, problem: warning.to_string(), advice })
    }

    fn failure_cause(&self, ordinal: u32, pod: &ObservedPod, failure: &PodFailure) -> Cause {
        let problem = failure.message.clone();
        let (reason, advice) = match failure.kind {
            FailureKind::Unschedulable => return self.scheduling_cause(ordinal, pod, problem),
            FailureKind::Image => (Reason::ImagePullFailed, None),
            // A damaged disk is one of the few reasons why the sidecar fails repeatedly.
            FailureKind::Crash if failure.is_sidecar && !self.members_at(ordinal).is_empty() => {
                let mut advice =
                    format!("`kubectl logs {} -c synod --previous` says why", self.desired.name.pod(ordinal));
                if let Some(command) = self.replace_command(ordinal) {
                    advice += &format!("; if its disk is damaged, have the member replaced: {command}");
                }
                (Reason::CrashLooping, Some(advice))
            }
            FailureKind::Crash | FailureKind::Failed => (Reason::CrashLooping, None),
        };
        Cause { reason, problem, advice }
    }

    /// Explains the scheduler's `message`, which counts nodes and names none.
    fn scheduling_cause(&self, ordinal: u32, pod: &ObservedPod, message: String) -> Cause {
        let pvc = self.observed.pvcs.get(&ordinal);
        let if_lost = || {
            self.replace_command(ordinal)
                .map(|command| format!("if that node is permanently lost, run {command}"))
        };
        let (problem, advice) = if let Some(obstacle) = &pod.obstacle {
            (
                format!("the pod cannot be scheduled: {obstacle}, and no other can use its volume"),
                Some(obstacle.advice()),
            )
        } else if pvc.is_some_and(|pvc| pvc.stranded) {
            let lost = &self.desired.spec.storage.replace_lost;
            let advice = match lost.policy {
                ReplacePolicy::NodeGone if self.leader.is_some() => {
                    Some(format!("the operator replaces the volume after {}", lost.after))
                }
                _ => if_lost(),
            };
            ("the pod cannot be scheduled: the node of its volume is gone".to_owned(), advice)
        } else if self.observed.nodes.is_none() && is_volume_conflict(&message) {
            (format!("{message} The operator cannot read nodes, so check the node of its volume"), if_lost())
        } else if message.contains("unbound") && message.contains("PersistentVolumeClaim") {
            let is_own = pvc.is_some_and(|pvc| pvc.volume.is_none())
                && self.desired.spec.volume_claim_templates.is_empty();
            let fields = if is_own { "spec.storage" } else { "spec.storage and spec.volumeClaimTemplates" };
            let advice = format!(
                "if no volume appears, set storageClassName in {fields} to a class that `kubectl get storageclass` lists"
            );
            (message, Some(advice))
        } else if is_volume_conflict(&message) && !self.desired.spec.volume_claim_templates.is_empty() {
            let advice =
                "if the application's own volume is on a node that is gone, delete that PVC and then the pod";
            (message, Some(advice.to_owned()))
        } else if self.desired.has_spare && ordinal == self.desired.permanent_replicas() {
            (
                message,
                Some("it is the spare member of a storage migration: make room for one more pod".to_owned()),
            )
        } else {
            (message, None)
        };
        Cause { reason: Reason::Unschedulable, problem, advice }
    }
}

/// Whether the scheduler's message blames the node affinity of a volume. Its wording differs between versions.
fn is_volume_conflict(message: &str) -> bool {
    message.contains("volume node affinity") || message.contains("PersistentVolume's node affinity")
}
