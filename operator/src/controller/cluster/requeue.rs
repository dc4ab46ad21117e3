//! Time until the next reconcile of a cluster.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use tracing::{debug, warn};

use crate::context::Context;
use crate::error::Error;
use crate::model::observed::Observed;
use crate::plan::{self, GateKind, Outcome, Plan};
use crate::validate::Desired;

/// Time between two reconciles of a cluster whose members run, so that one that is cut off or
/// full is reported soon.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// The same for a cluster whose members do not run.
const AT_REST: Duration = Duration::from_secs(30);
/// The same for a cluster about which only the watches can report anything new.
const WATCHED: Duration = Duration::from_secs(900);
/// Longest pause after consecutive failures.
pub(crate) const LONGEST: Duration = Duration::from_secs(60);

/// Time until the next reconcile after one that succeeded.
pub(crate) fn after_success(
    ctx: &Context,
    desired: &Desired,
    observed: &Observed,
    plan: &Plan,
    outcome: &Outcome,
    is_ready: bool,
) -> Duration {
    ctx.succeeded(&desired.name.uid);
    match plan.gate.as_ref().filter(|gate| is_covered_by_watches(gate.kind, observed)) {
        Some(gate) => fallback_interval(ctx, desired, gate.kind, observed),
        None => pause(ctx, desired, plan, outcome, is_ready),
    }
}

/// Time until the next reconcile: none after a step, short while something is awaited, else longer. Changes
/// of pods, sets and PVCs trigger it earlier. Repeated steps and waits back off.
fn pause(ctx: &Context, desired: &Desired, plan: &Plan, outcome: &Outcome, at_rest: bool) -> Duration {
    let uid = &desired.name.uid;
    match (outcome, &plan.gate, &plan.step) {
        (Outcome::Refused(_), _, _) => {
            backoff(Duration::from_secs(2), ctx.waits(uid, "eviction").saturating_sub(1) / 4, LONGEST)
        }
        (Outcome::Again | Outcome::Adopted | Outcome::Deferred, _, _) => Duration::from_millis(100),
        // A step that has no effect must not be repeated twenty times a second.
        (Outcome::Done, _, Some(step)) => {
            let again = ctx.repeats(uid, &plan::describe(desired, step)).saturating_sub(1);
            backoff(Duration::from_millis(50), again, AT_REST)
        }
        (_, Some(gate), _) => {
            let (base, most) = backoff_range(gate.kind);
            backoff(base, ctx.waits(uid, gate.kind.as_str()) / 8, most)
        }
        // Nothing is due; a member is still starting by itself.
        _ if !at_rest => backoff(Duration::from_secs(1), ctx.waits(uid, "ready") / 8, POLL_INTERVAL),
        _ => POLL_INTERVAL,
    }
}

/// Whether only a watch can report that a gate opens: it waits for a person, or for the first
/// node of unscheduled pods.
fn is_covered_by_watches(gate: GateKind, observed: &Observed) -> bool {
    let unplaced = || {
        let pods = observed.set.as_ref().map_or(0, |s| usize::try_from(s.replicas).unwrap_or(0));
        // Failures to create a pod appear in Events, which are not watched.
        observed.pods.len() >= pods && observed.pods.values().all(|p| p.node.is_none())
    };
    match gate {
        GateKind::Hibernated | GateKind::InvalidSpec => true,
        // The deletion waits for the operator, which may have been rejected a PVC.
        GateKind::Deleting => !observed.held,
        // Once the log is formed, members may be lost with their nodes, which are not watched.
        GateKind::PodsStarting => observed.status.cluster_id.is_none() && unplaced(),
        _ => false,
    }
}

/// Time until the next reconcile if no watch reports a change: increasingly long, but
/// not beyond the deadline.
fn fallback_interval(ctx: &Context, desired: &Desired, gate: GateKind, observed: &Observed) -> Duration {
    let waits = ctx.waits(&desired.name.uid, gate.as_str()).saturating_sub(1);
    let pause = backoff(Duration::from_secs(1), waits, WATCHED);
    let began = observed.status.operation.as_ref().map(|o| o.started_at.0);
    let left = began.map(|at| desired.deadline_seconds - observed.now.duration_since(at).as_secs() + 1);
    match left.and_then(|seconds| u64::try_from(seconds).ok()).filter(|seconds| *seconds > 0) {
        Some(left) => pause.min(Duration::from_secs(left)),
        None => pause,
    }
}

/// The first and the longest pause while a gate is closed. Members must be asked for what only they know;
/// watches report what Kubernetes does.
fn backoff_range(gate: GateKind) -> (Duration, Duration) {
    match gate {
        GateKind::Hibernated | GateKind::Paused | GateKind::Deleting | GateKind::InvalidSpec => {
            (AT_REST, AT_REST)
        }
        GateKind::ForeignDisks => (Duration::from_secs(10), AT_REST),
        GateKind::CatchingUp
        | GateKind::ChangePending
        | GateKind::Retiring
        | GateKind::BootstrapAgreement
        | GateKind::NoLeader
        | GateKind::RevisionUnknown
        | GateKind::MembersNotReady
        | GateKind::NoSuccessor => (Duration::from_millis(400), Duration::from_secs(5)),
        GateKind::PodsStarting
        | GateKind::PodsStopping
        | GateKind::ClaimTerminating
        | GateKind::QuorumAtRisk
        | GateKind::QuorumLost
        | GateKind::Refused
        | GateKind::RestartBlocked
        | GateKind::Unreachable => (Duration::from_secs(1), POLL_INTERVAL),
    }
}

/// Between 3/4 and 5/4 of a duration, so that many clusters are not reconciled in step.
pub(crate) fn jittered(base: Duration) -> Duration {
    let random = uuid::Uuid::new_v4().as_bytes()[0];
    base.mul_f64(0.75 + f64::from(random) / 255.0 / 2.0)
}

/// Time until the next try after a failure: none if something changed in the
/// meantime, else increasingly long.
fn after_failure(ctx: &Context, ns: &str, name: &str, uid: &str, error: &Error) -> Duration {
    ctx.metrics.error(error.kind());
    let object = format!("paxoscluster/{ns}/{name}");
    if error.is_stale_plan() {
        debug!(object, %error, "something has changed: plans again");
        return Duration::from_millis(300);
    }
    let failures = ctx.failed(uid);
    warn!(object, %error, failures, "the reconcile failed and will be tried again");
    backoff(Duration::from_millis(500), failures.saturating_sub(1), LONGEST)
}

/// Exponential backoff: `first`, doubled `doublings` times, and at most `max`.
fn backoff(first: Duration, doublings: u32, max: Duration) -> Duration {
    let delays =
        ExponentialBuilder::new().with_min_delay(first).with_max_delay(max).with_max_times(11).build();
    delays.take(doublings.saturating_add(1) as usize).last().unwrap_or(max)
}

/// Time until the next reconcile of a cluster, given the result of the last one, unless a change triggers it
/// earlier. Logs a failure, once.
pub fn requeue_after(
    ctx: &Context,
    ns: &str,
    name: &str,
    uid: &str,
    result: &Result<Option<Duration>, Error>,
) -> Duration {
    match result {
        Ok(Some(pause)) => *pause,
        Ok(None) => {
            ctx.forget(ns, name, uid);
            // An API server that does not serve the resource yet answers as if the cluster were gone. If it is, the
            // controller does not know it any more by then, and no reconcile follows.
            LONGEST
        }
        Err(error) => {
            ctx.invalidate_reads(ns, name);
            after_failure(ctx, ns, name, uid, error)
        }
    }
}
