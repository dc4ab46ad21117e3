//! Decides from which template Kubernetes recreates a lost pod, so that a bad release stays at its first pod.
//!
//! A StatefulSet has two revisions: the newest, and the *last good* one, in which all pods were ready. With the *fallback*
//! on, a missing pod is created from the last good revision, and otherwise from the newest. In neither case does Kubernetes
//! restart a pod by itself. The fallback is on at rest. It is turned off to restart a pod into the newest revision, and on
//! again while that pod, the *canary*, has not proved to work. docs: design/operator-rules.md, "Rollouts".

use super::{BlockerKind, Decision, Step, View};
use crate::model::names::MIN_REDUNDANT_VOTERS;
use crate::model::observation::{FailureKind, ObservedPod, ObservedSet, Write};

/// Seconds for which each revision is tried while pods cannot be created.
const ALTERNATION_SECONDS: i64 = 20;
/// Seconds for which a pod with an application must have been ready before the next one is restarted.
const MIN_READY_SECONDS: i64 = 10;

/// The step that turns the fallback on or off, which must come before the step of `decision`; `None` if it is as it should be.
pub(super) fn pending_update(view: &View<'_>, decision: &Decision) -> Option<Step> {
    let set = view.staying_set()?;
    let enabled = should_be_enabled(view, set, decision)?;
    inject!(LostPodGetsBadRelease, enabled = false);
    let is_due = enabled != set.has_fallback && !view.is_rejected(Write::Fallback);
    is_due.then_some(Step::SetFallback { enabled })
}

/// `None` leaves the fallback as it is. That covers the time between the eviction of a pod and its recreation.
fn should_be_enabled(view: &View<'_>, set: &ObservedSet, decision: &Decision) -> Option<bool> {
    if !is_protected(view) {
        return Some(false);
    }
    if set.observed_generation != set.generation || set.current_revision.is_empty() {
        // The revisions in the StatefulSet's status are not those of its current template yet.
        return None;
    }
    let pods = &view.observed.pods;
    let are_all_updated = (0..view.size()).all(|ordinal| view.is_outdated(ordinal) == Some(false));
    if are_all_updated && pods.range(..view.size()).all(|(_, pod)| pod.ready) {
        // Kubernetes records the last good revision only while the fallback is on.
        return Some(true);
    }
    if set.current_revision == set.update_revision {
        return None;
    }
    if view.is_rollout_halted() {
        return Some(true);
    }
    if are_all_updated || matches!(decision, Decision::Do(step, _) if view.restarts_outdated_pod(step)) {
        return Some(false);
    }
    if !view.is_pod_creation_failing() {
        return None;
    }
    // Admission rejects a pod, and either revision may be the cause. One missing pod stands in for the canary: the
    // rollout would only restart it again. If more are missing, whichever revision is admitted must get its turn.
    let is_turn_of_last_good = view.observed.now.as_second() / ALTERNATION_SECONDS % 2 == 0;
    Some((view.missing_pods() > 1 || is_quorum_lost(view)) && is_turn_of_last_good)
}

/// In a smaller log the canary alone takes the quorum, so there is nothing to protect.
fn is_protected(view: &View<'_>) -> bool {
    (view.size() >= MIN_REDUNDANT_VOTERS || view.desired.has_other_sites()) && view.is_bootstrapped()
}

fn is_quorum_lost(view: &View<'_>) -> bool {
    view.quorum_blocker().is_some_and(|blocker| blocker.kind == BlockerKind::QuorumLost)
}

/// Whether a rollout is in progress, and there is reason to believe that the revision before it still works.
fn can_fall_back(view: &View<'_>) -> bool {
    let Some(set) = &view.observed.set else { return false };
    if !is_protected(view) || set.current_revision == set.update_revision {
        return false;
    }
    let mut old_pods =
        view.observed.pods.iter().filter(|(_, pod)| pod.revision == set.current_revision).peekable();
    // Without such a pod the revision may be arbitrarily old, unless the fallback has just been in use.
    if old_pods.peek().is_none() {
        return set.has_fallback && (0..view.size()).any(|ordinal| view.is_outdated(ordinal) != Some(false));
    }
    // For example, its image was deleted from the registry. A pod that waits for a node says nothing about its template.
    let is_broken = |(ordinal, pod): (&u32, &ObservedPod)| {
        let kind = pod.failure.as_ref().map(|failure| failure.kind);
        matches!(kind, Some(FailureKind::Image | FailureKind::Crash))
            && !view.observed.reports.contains_key(ordinal)
    };
    !old_pods.all(is_broken)
}

impl View<'_> {
    /// Whether Kubernetes recreates a missing pod from the last good revision.
    pub(super) fn has_fallback(&self) -> bool {
        self.observed.set.as_ref().is_some_and(|set| set.has_fallback)
    }

    /// Whether a pod has the newest revision, and has yet to show that this revision works.
    pub(super) fn is_canary(&self, ordinal: u32) -> bool {
        let Some(pod) = self.staying_pod(ordinal) else { return false };
        if ordinal >= self.size() || self.is_outdated(ordinal) != Some(false) || self.is_pod_stable(pod) {
            return false;
        }
        let votes = self.has_voter_at(ordinal);
        // A member outside the configuration is not ready, whatever its revision, nor is a lagging learner.
        let lags = |member| !self.is_configured(member) || (!votes && !self.is_caught_up(member));
        let is_joining = self.observed.reports.get(&ordinal).is_some_and(|report| lags(report.member));
        inject!(RollWaitsForUnaddedMember, is_joining = false);
        if is_joining && pod.failure.is_none() {
            return false;
        }
        // An additional pod may simply find no room.
        votes || pod.node.is_some()
    }

    /// An application that fails after some seconds is ready for a moment in each pod.
    fn is_pod_stable(&self, pod: &ObservedPod) -> bool {
        let wait = if self.desired.has_application() { MIN_READY_SECONDS } else { 0 };
        // The time is the kubelet's. A node whose clock is ahead says nothing about how long the pod has been ready.
        let ready_for = pod.ready_since.map(|since| self.observed.now.duration_since(since).as_secs().abs());
        pod.ready && ready_for.is_none_or(|seconds| seconds >= wait)
    }

    /// Whether no further pod may get the newest revision.
    pub(super) fn is_rollout_halted(&self) -> bool {
        // Without a quorum no pod can become ready, so a member that responds is all the proof there can be.
        let is_excused = |ordinal| is_quorum_lost(self) && self.observed.reports.contains_key(&ordinal);
        can_fall_back(self) && (0..self.size()).any(|ordinal| self.is_canary(ordinal) && !is_excused(ordinal))
    }

    /// Whether a pod must keep the last good revision, because the newest one has not proved to be better.
    pub(super) fn keeps_last_good_revision(&self, pod: &ObservedPod) -> bool {
        let is_last_good = self.observed.set.as_ref().is_some_and(|set| set.current_revision == pod.revision);
        is_last_good && self.is_rollout_halted()
    }

    /// Whether a broken canary should go back to the last good revision: the quorum needs its member, or it is not the only
    /// one. A pod that is lost while the fallback is off becomes a second canary.
    pub(super) fn should_revert_canary(&self, ordinal: u32) -> bool {
        if !self.has_fallback() || !self.is_canary(ordinal) || !self.is_rollout_halted() {
            return false;
        }
        is_quorum_lost(self) || (ordinal + 1..self.size()).any(|other| self.is_canary(other))
    }

    /// Whether the purpose of a step is that a pod comes back with the newest revision.
    pub(super) fn restarts_outdated_pod(&self, step: &Step) -> bool {
        match step {
            Step::Evict { ordinal, .. } | Step::DeletePod { ordinal, force: false, .. } => {
                self.needs_restart(*ordinal) && !self.is_pvc_terminating(*ordinal)
            }
            _ => false,
        }
    }
}
