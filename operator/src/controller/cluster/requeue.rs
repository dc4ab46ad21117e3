//! Time until the next reconcile of a cluster.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use tracing::{debug, warn};

use crate::context::Context;
use crate::error::Error;
use crate::model::observation::Observed;
use crate::plan::{self, BlockerKind, Outcome, Plan};
use crate::validate::Desired;

/// Time between two reconciles of a cluster whose members run, so that one that is partitioned or full is reported soon.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Time between two reconciles of a standby. In a switchover it creates its log unasked, while clients wait.
const STANDBY_INTERVAL: Duration = Duration::from_secs(2);
/// Time between two reconciles of a cluster whose members do not run.
const IDLE_INTERVAL: Duration = Duration::from_secs(30);
/// Time between two reconciles of a cluster about which only the watches can report anything new.
const WATCHED_INTERVAL: Duration = Duration::from_secs(900);
/// Longest delay after consecutive failures.
pub(crate) const MAX_BACKOFF: Duration = Duration::from_secs(60);

/// Time until the next reconcile after one that succeeded.
pub(crate) fn delay_after_success(
    ctx: &Context,
    desired: &Desired,
    observed: &Observed,
    plan: &Plan,
    outcome: &Outcome,
    is_settled: bool,
) -> Duration {
    ctx.reset_failures(&desired.name.uid);
    match plan.blocker.as_ref().filter(|blocker| is_covered_by_watches(blocker.kind, observed)) {
        Some(blocker) => fallback_interval(ctx, desired, blocker.kind, observed),
        None => delay(ctx, desired, plan, outcome, is_settled),
    }
}

/// Time until the next reconcile: none after a step, short while something is awaited, else longer. Changes
/// of pods, sets and PVCs trigger it earlier. Repeated steps and waits back off.
fn delay(ctx: &Context, desired: &Desired, plan: &Plan, outcome: &Outcome, is_settled: bool) -> Duration {
    let uid = &desired.name.uid;
    match (outcome, &plan.blocker, &plan.step) {
        (Outcome::Blocked(_), _, _) => backoff(
            Duration::from_secs(2),
            ctx.record_blocked_reconcile(uid, "eviction").saturating_sub(1) / 4,
            MAX_BACKOFF,
        ),
        (Outcome::SetWritten | Outcome::Adopted | Outcome::Deferred, _, _) => Duration::from_millis(100),
        // A step that has no effect must not be repeated twenty times a second.
        (Outcome::Done, _, Some(step)) => {
            let repeats = ctx.record_repeated_step(uid, &plan::describe(desired, step)).saturating_sub(1);
            backoff(Duration::from_millis(50), repeats, IDLE_INTERVAL)
        }
        (_, Some(blocker), _) => {
            let (base, max) = backoff_range(blocker.kind);
            backoff(base, ctx.record_blocked_reconcile(uid, blocker.kind.as_str()) / 8, max)
        }
        // Nothing is due; a member is still starting, or loading its grants or its backup file.
        _ if !is_settled => {
            backoff(Duration::from_secs(1), ctx.record_blocked_reconcile(uid, "ready") / 8, POLL_INTERVAL)
        }
        _ => POLL_INTERVAL,
    }
}

/// Whether a watch will report the end of a wait: it is for the user, or for the scheduling of the first pod.
fn is_covered_by_watches(blocker: BlockerKind, observed: &Observed) -> bool {
    let unscheduled = || {
        let pods = observed.set.as_ref().map_or(0, |s| usize::try_from(s.replicas).unwrap_or(0));
        // Failures to create a pod appear in Events, which are not watched.
        observed.pods.len() >= pods && observed.pods.values().all(|p| p.node.is_none())
    };
    match blocker {
        BlockerKind::Hibernated | BlockerKind::InvalidSpec => true,
        // The deletion waits for the operator, whose patch of a PVC may have been rejected.
        BlockerKind::Deleting => !observed.has_finalizer,
        // Once the log is bootstrapped, members may be lost with their nodes, which are not watched.
        BlockerKind::PodsStarting => observed.status.cluster_id.is_none() && unscheduled(),
        _ => false,
    }
}

/// Time until the next reconcile if no watch reports a change: increasingly long, but
/// not beyond the deadline.
fn fallback_interval(
    ctx: &Context,
    desired: &Desired,
    blocker: BlockerKind,
    observed: &Observed,
) -> Duration {
    let waits = ctx.record_blocked_reconcile(&desired.name.uid, blocker.as_str()).saturating_sub(1);
    let delay = backoff(Duration::from_secs(1), waits, WATCHED_INTERVAL);
    let started_at = observed.status.operation.as_ref().map(|o| o.started_at.0);
    let left = started_at.map(|at| desired.deadline_seconds - observed.now.duration_since(at).as_secs() + 1);
    match left.and_then(|seconds| u64::try_from(seconds).ok()).filter(|seconds| *seconds > 0) {
        Some(left) => delay.min(Duration::from_secs(left)),
        None => delay,
    }
}

/// The first and the longest delay for a blocker. Members must be polled for what only they know; watches report what
/// Kubernetes does.
fn backoff_range(blocker: BlockerKind) -> (Duration, Duration) {
    match blocker {
        BlockerKind::Hibernated | BlockerKind::Paused | BlockerKind::Deleting | BlockerKind::InvalidSpec => {
            (IDLE_INTERVAL, IDLE_INTERVAL)
        }
        BlockerKind::ForeignDisks | BlockerKind::ArchiveExists => (Duration::from_secs(10), IDLE_INTERVAL),
        BlockerKind::Standby | BlockerKind::StandbyStale => (STANDBY_INTERVAL, STANDBY_INTERVAL),
        BlockerKind::CatchingUp
        | BlockerKind::ChangePending
        | BlockerKind::Retiring
        | BlockerKind::BootstrapAgreement
        | BlockerKind::NoLeader
        | BlockerKind::RevisionUnknown
        | BlockerKind::MembersNotReady
        | BlockerKind::ApplicationNotReady
        | BlockerKind::Restoring
        | BlockerKind::SourceRunning
        | BlockerKind::VotersMissing
        | BlockerKind::NoSuccessor => (Duration::from_millis(400), Duration::from_secs(5)),
        BlockerKind::PodsStarting
        | BlockerKind::PodsStopping
        | BlockerKind::PvcTerminating
        | BlockerKind::QuorumAtRisk
        | BlockerKind::QuorumLost
        | BlockerKind::Rejected
        | BlockerKind::RestartBlocked
        | BlockerKind::RestoreBlocked
        | BlockerKind::StoreUnavailable
        | BlockerKind::SiteUnreachable
        | BlockerKind::NotListed
        | BlockerKind::SpecDiffers
        | BlockerKind::Unreachable => (Duration::from_secs(1), POLL_INTERVAL),
    }
}

/// Adds ±25% of jitter, so that many clusters are not reconciled in lockstep.
pub(crate) fn add_jitter(base: Duration) -> Duration {
    let random = uuid::Uuid::new_v4().as_bytes()[0];
    base.mul_f64(0.75 + f64::from(random) / 255.0 / 2.0)
}

/// Time until the next try after a failure: none if something changed in the
/// meantime, else increasingly long.
fn delay_after_failure(ctx: &Context, ns: &str, name: &str, uid: &str, error: &Error) -> Duration {
    ctx.metrics.count_error(error.kind());
    let object = format!("paxoscluster/{ns}/{name}");
    if error.is_stale_plan() {
        debug!(object, %error, "the plan is stale; replanning");
        return Duration::from_millis(300);
    }
    let failures = ctx.record_failure(uid);
    warn!(object, %error, failures, "the reconcile failed; retrying");
    backoff(Duration::from_millis(500), failures.saturating_sub(1), MAX_BACKOFF)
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
        Ok(Some(delay)) => *delay,
        Ok(None) => {
            ctx.forget(ns, name, uid);
            // An API server that does not serve the resource yet also returns 404. If the cluster is really gone, the
            // controller drops the requeue.
            MAX_BACKOFF
        }
        Err(error) => {
            ctx.invalidate_reads(ns, name);
            delay_after_failure(ctx, ns, name, uid, error)
        }
    }
}
