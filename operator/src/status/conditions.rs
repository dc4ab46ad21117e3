//! The conditions: `Ready`, `Reconciling` and `Stalled` for tools that support kstatus, and `Available`, `Degraded` and
//! `Bootstrapped` for users.

mod bootstrapped;
mod demotion;
mod disks;
mod outage;
mod replication;
mod unplanned;
mod voters;
mod waking;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;

use crate::build;
use crate::crd::{Condition, ConditionType, OperationType, PaxosClusterStatus, Reason, ReplacePolicy};
use crate::model::names::MemberId;
use crate::model::report::MemberState;
use crate::plan::Outcome;
use crate::plan::{BlockerKind, Cause, Plan, Step, View, majority};

use super::condition_value::{ConditionValue, condition_value};
use super::{Rejection, truncate_to_seconds};

pub use unplanned::{contested_status, invalid_spec_status, restored_status, unreadable_status};

/// Seconds for which the condition `Contested` is retained.
const CONTESTED_SECONDS: i64 = 1_800;

/// Sets all conditions.
pub(super) fn set_all(
    status: &mut PaxosClusterStatus,
    view: &View<'_>,
    plan: &Plan,
    outcome: &Outcome,
    rejected: &Option<Rejection>,
) {
    let stalled = stalled_condition(view, plan, outcome, rejected.as_ref());
    let available = available_condition(status, view);
    let unready = not_ready_reason(view, plan, outcome);
    let reconciling = match (&unready, plan.blocker.as_ref().map(|g| g.kind)) {
        (_, Some(BlockerKind::Paused)) => condition_value(false, Reason::Paused, "spec.paused is true"),
        (_, Some(BlockerKind::Hibernated)) => {
            condition_value(false, Reason::Hibernated, "replicas is 0: every disk is kept")
        }
        (
            Some((
                reason @ (Reason::Standby
                | Reason::StandbyStale
                | Reason::ArchiveExists
                | Reason::RestoreBlocked),
                message,
            )),
            _,
        ) => condition_value(false, *reason, message.clone()),
        // If only a user can make the work continue, it is not in progress.
        (Some(_), _) if plan.step.is_none() && rejected.is_some() => {
            condition_value(false, stalled.reason, stalled.message.clone())
        }
        (Some((reason, message)), _) => condition_value(true, *reason, message.clone()),
        (None, _) if view.observed.awaits_rollout_slot => condition_value(
            true,
            Reason::UpgradePending,
            "an operator upgrade changes the pods: other clusters are rolled first",
        ),
        (None, _) => condition_value(false, Reason::Idle, "nothing is due"),
    };
    let ready = match (&unready, stalled.holds) {
        (_, Some(true)) => condition_value(false, stalled.reason, stalled.message.clone()),
        // These are what the spec requests. Otherwise a tool that waits for Ready would wait forever.
        (Some((reason @ (Reason::Hibernated | Reason::Standby), message)), _) => {
            condition_value(true, *reason, message.clone())
        }
        // Users read Ready first, so it must name the root cause.
        (None | Some((Reason::QuorumLost | Reason::NoLeader | Reason::MembersNotReady, _)), _)
            if matches!(available.reason, Reason::DiskFull | Reason::DiskStalled) =>
        {
            condition_value(false, available.reason, available.message.clone())
        }
        (Some((reason, message)), _) => condition_value(false, *reason, message.clone()),
        (None, _) => idle_ready_condition(status, view),
    };
    let mut all = [
        (ConditionType::Ready, ready),
        (ConditionType::Available, available),
        (ConditionType::Reconciling, reconciling),
        (ConditionType::Stalled, stalled),
        (ConditionType::Degraded, degraded_condition(view)),
        (ConditionType::Bootstrapped, bootstrapped::condition(status)),
    ];
    waking::override_conditions(view, &mut all);
    outage::override_conditions(view, plan, &mut all);
    demotion::override_conditions(&view.desired.name.name, status.demotion.as_ref(), &mut all);
    let generation = view.observed.generation;
    let contested = recent_contested_condition(status, view.observed.now);
    let optional = [
        (ConditionType::AccessReady, super::access::access_condition(view, rejected.as_ref())),
        (ConditionType::BackupReady, super::backup::backup_condition(view, status)),
        (ConditionType::JobsReady, status.jobs.as_ref().map(|jobs| super::jobs::condition(jobs, generation))),
        (ConditionType::ChangesPending, super::changes::condition(status)),
        (ConditionType::ZoneRedundant, super::zones::zone_condition(view)),
        (ConditionType::SiteReady, super::sites::ready_condition(view, &all[0].1)),
        (ConditionType::SiteRedundant, super::sites::redundancy_condition(view)),
    ];
    status.conditions = all
        .into_iter()
        .chain(optional.into_iter().filter_map(|(kind, value)| Some((kind, value?))))
        .map(|(kind, value)| condition(status, kind, value, generation, view.observed.now))
        .chain(contested)
        .collect();
}

/// `Ready` of a log for which the operator has no step. A part of the spec may still not be in force.
fn idle_ready_condition(status: &PaxosClusterStatus, view: &View<'_>) -> ConditionValue {
    let ready = super::changes::ready_condition(status);
    match super::sites::other_list_in_force(view) {
        Some(why) if ready.holds == Some(true) => condition_value(false, Reason::SpecDiffers, why),
        _ => ready,
    }
}

/// The condition `Contested`, if it is recent. The other operator sets it again if it still exists.
fn recent_contested_condition(status: &PaxosClusterStatus, now: Timestamp) -> Option<Condition> {
    let reported = status.conditions.iter().find(|c| c.type_ == ConditionType::Contested.as_str())?;
    let is_recent = now.duration_since(reported.last_transition_time.0).as_secs() < CONTESTED_SECONDS;
    is_recent.then(|| reported.clone())
}

/// A condition. Its transition time changes only with its status.
fn condition(
    status: &PaxosClusterStatus,
    kind: ConditionType,
    value: ConditionValue,
    generation: i64,
    now: Timestamp,
) -> Condition {
    let text = match value.holds {
        Some(true) => "True",
        Some(false) => "False",
        None => "Unknown",
    };
    let old = status.conditions.iter().find(|c| c.type_ == kind.as_str());
    let since = match old {
        Some(old) if old.status == text => old.last_transition_time.clone(),
        _ => Time(truncate_to_seconds(now)),
    };
    Condition {
        type_: kind.as_str().to_owned(),
        status: text.to_owned(),
        observed_generation: Some(generation),
        last_transition_time: since,
        reason: value.reason.as_str().to_owned(),
        message: value.message,
    }
}

/// Why the cluster is not Ready; `None` if it is.
fn not_ready_reason(view: &View<'_>, plan: &Plan, outcome: &Outcome) -> Option<(Reason, String)> {
    if *outcome == Outcome::Adopted {
        return Some((
            Reason::Adopted,
            "objects without an owner were adopted; no pod restarts for it".to_owned(),
        ));
    }
    if let Some(blocker) = &plan.blocker {
        if let (
            BlockerKind::PodsStarting | BlockerKind::MembersNotReady | BlockerKind::ApplicationNotReady,
            Some(reported),
        ) = (blocker.kind, pod_failure(view))
        {
            return Some(reported);
        }
        return Some((blocker_reason(view, plan, blocker.kind), blocker.message.clone()));
    }
    if let Outcome::Blocked(why) = outcome {
        return Some((operation_reason(plan), why.clone()));
    }
    if plan.step.as_ref().is_some_and(Step::is_preparation)
        && let Some(reported) = pod_failure(view)
    {
        return Some(reported);
    }
    if let Some(step) = &plan.step {
        return Some((operation_reason(plan), crate::plan::describe(view.desired, step)));
    }
    if *outcome == Outcome::SetWritten && !mutant!(ReadyRightAfterEdit) {
        return Some((Reason::Rolling, "the StatefulSet was updated: its pods are checked next".to_owned()));
    }
    let wanted = usize::try_from(view.desired.voters()).unwrap_or(usize::MAX);
    let voters = view.own_voters();
    if let Some(message) = super::sites::not_listed(view) {
        return Some((Reason::NotListed, message));
    }
    let unready_members: Vec<String> = (0..view.desired.replicas)
        .filter(|ordinal| !view.is_ready(*ordinal))
        .map(|ordinal| view.not_ready_reason(ordinal))
        .collect();
    if let (false, Some(reported)) = (unready_members.is_empty(), pod_failure(view)) {
        return Some(reported);
    }
    if let Some(small) = pending_resizes(view) {
        return Some((Reason::Resizing, small));
    }
    if !unready_members.is_empty() && !mutant!(ReadyWithLaggingMembers) {
        return Some((Reason::MembersNotReady, format!("not ready: {}", unready_members.join("; "))));
    }
    if voters.len() != wanted {
        return Some((Reason::MembersNotReady, format!("{} of {wanted} members vote", voters.len())));
    }
    // Outdated pods may wait for a template that cannot be written now.
    let old: Vec<String> = (0..view.desired.replicas)
        .filter(|ordinal| view.is_outdated(*ordinal) != Some(false))
        .map(|ordinal| view.desired.name.pod(ordinal))
        .collect();
    (!old.is_empty() && !mutant!(ReadyWhileOutdated))
        .then(|| (Reason::Rolling, format!("not known to have the newest revision: {}", old.join(", "))))
}

fn blocker_reason(view: &View<'_>, plan: &Plan, kind: BlockerKind) -> Reason {
    match kind {
        BlockerKind::Deleting => Reason::Deleting,
        BlockerKind::Paused => Reason::Paused,
        BlockerKind::Hibernated => Reason::Hibernated,
        BlockerKind::Unreachable => Reason::LeaderUnreachable,
        BlockerKind::QuorumLost => Reason::QuorumLost,
        BlockerKind::NoLeader if view.unreachable_leader.is_some() => Reason::LeaderUnreachable,
        BlockerKind::NoLeader => Reason::NoLeader,
        BlockerKind::ForeignDisks => Reason::ForeignDisks,
        BlockerKind::InvalidSpec => Reason::InvalidSpec,
        BlockerKind::RestartBlocked => Reason::RestartBlocked,
        BlockerKind::SiteUnreachable => Reason::SiteUnreachable,
        BlockerKind::NotListed => Reason::NotListed,
        BlockerKind::SpecDiffers => Reason::SpecDiffers,
        kind => archive_reason(kind).unwrap_or_else(|| operation_reason(plan)),
    }
}

/// Volumes that do not have their desired size yet. A volume counts as grown when its capacity shows it.
fn pending_resizes(view: &View<'_>) -> Option<String> {
    let wanted = view.volume_bytes();
    let pvcs = view.observed.pvcs.iter().filter(|(ordinal, _)| **ordinal < view.desired.replicas);
    let small: Vec<String> = pvcs
        .filter(|(_, c)| {
            !c.deleting
                && (c.requested < wanted
                    || (!mutant!(ReadyBeforeCapacity) && (1..c.requested).contains(&c.capacity)))
        })
        .map(|(ordinal, c)| {
            let (pvc, mib) = (view.desired.name.pvc(*ordinal), |bytes: u64| bytes >> 20);
            let hint = match view.has_resize_failed(*ordinal) {
                true => format!(" (see the Events of pod {})", view.desired.name.pod(*ordinal)),
                false => String::new(),
            };
            format!("{pvc} has {} MiB of {} MiB{hint}", mib(c.capacity), mib(wanted.max(c.requested)))
        })
        .collect();
    (!small.is_empty()).then(|| format!("volumes are being expanded: {}", small.join(", ")))
}

/// The reason for a blocker that concerns an archive.
fn archive_reason(kind: BlockerKind) -> Option<Reason> {
    Some(match kind {
        BlockerKind::ArchiveExists => Reason::ArchiveExists,
        BlockerKind::Restoring => Reason::Restoring,
        BlockerKind::Standby => Reason::Standby,
        BlockerKind::StandbyStale => Reason::StandbyStale,
        BlockerKind::SourceRunning => Reason::SourceRunning,
        BlockerKind::StoreUnavailable => Reason::StoreUnavailable,
        BlockerKind::RestoreBlocked => Reason::RestoreBlocked,
        _ => return None,
    })
}

/// The reason for the plan's operation.
fn operation_reason(plan: &Plan) -> Reason {
    match plan.operation.as_ref().map(|o| o.kind) {
        Some(OperationType::Bootstrap) => Reason::Bootstrapping,
        Some(OperationType::Restore) => Reason::Restoring,
        Some(OperationType::Join) => Reason::Joining,
        Some(OperationType::Wake) => Reason::Waking,
        Some(OperationType::Hibernate) => Reason::Hibernating,
        Some(OperationType::Grow) => Reason::Growing,
        Some(OperationType::Shrink) => Reason::Shrinking,
        Some(OperationType::Replace) => Reason::Replacing,
        Some(OperationType::Roll) => Reason::Rolling,
        Some(OperationType::Repair) => Reason::Repairing,
        Some(OperationType::Resize) => Reason::Resizing,
        Some(OperationType::Configure) => Reason::Configuring,
        None => Reason::MembersNotReady,
    }
}

/// Whether a member is active. A quarantined one stays connected to the leader, so one that the operator cannot reach must also
/// be caught up.
fn is_up(view: &View<'_>, member: MemberId) -> bool {
    view.is_active(member) && (view.is_reachable(member) || view.is_caught_up(member))
}

fn available_condition(status: &PaxosClusterStatus, view: &View<'_>) -> ConditionValue {
    let voters = view.voters();
    let live = voters.intersection(&view.connected).count();
    if view.observed.status.cluster_id.is_none() {
        let mut active = view.observed.reports.values().filter(|r| r.state == MemberState::Active);
        if let Some(log) = active.find_map(|report| report.cluster) {
            let message = match view.observed.status.restore {
                Some(_) => format!("the restore is complete, and the new log {log} is being recorded"),
                None => format!("members of the log {log} run, and it is not adopted yet"),
            };
            return condition_value(None, Reason::Adopted, message);
        }
        if view.desired.spec.sites.is_some() {
            return condition_value(false, Reason::Joining, "this site has not joined its log yet");
        }
        return condition_value(false, Reason::NotBootstrapped, "the log has not been bootstrapped yet");
    }
    if view.desired.replicas == 0 && view.observed.pods.values().all(|pod| pod.deleting) {
        return condition_value(false, Reason::Hibernated, "replicas is 0: every disk is kept");
    }
    if let Some((reason, message)) = disks::append_blocker(view) {
        return condition_value(false, reason, message);
    }
    let active = voters.iter().filter(|m| is_up(view, **m)).count();
    let blocker = view.quorum_blocker();
    // A log that is still being bootstrapped has lost nothing.
    let is_bootstrapping = status.bootstrap.as_ref().is_some_and(|bootstrap| !bootstrap.done);
    if is_bootstrapping
        && !mutant!(BootstrapReportedAsQuorumLost)
        && (blocker.is_some() || active < majority(voters.len()))
    {
        return condition_value(false, Reason::NotBootstrapped, "the log has not been bootstrapped yet");
    }
    match (blocker, view.leader) {
        (None, Some(_)) if active < majority(voters.len()) && !mutant!(AvailableWhileStarting) => {
            condition_value(
                false,
                Reason::QuorumLost,
                format!("{active} of {} voters are active, the others are starting", voters.len()),
            )
        }
        (Some(blocker), _) if mutant!(AvailableWithoutQuorum) => {
            condition_value(true, Reason::QuorumAvailable, blocker.message)
        }
        // Only the leader knows whether it accepts appends: its disk may be full.
        (Some(blocker), _) => match blocker.kind {
            BlockerKind::Unreachable => condition_value(None, Reason::LeaderUnreachable, blocker.message),
            BlockerKind::NoLeader if view.unreachable_leader.is_some() => {
                condition_value(None, Reason::LeaderUnreachable, blocker.message)
            }
            BlockerKind::NoLeader => {
                condition_value(false, Reason::NoLeader, append_unreadable_wal_reasons(view, blocker.message))
            }
            _ => condition_value(
                false,
                Reason::QuorumLost,
                append_unreadable_wal_reasons(view, blocker.message),
            ),
        },
        (None, Some((leader, _))) => condition_value(
            true,
            Reason::QuorumAvailable,
            format!(
                "{live} of {} voters are reachable, {} leads",
                voters.len(),
                view.desired.pod_name(leader)
            ),
        ),
        (None, None) => condition_value(false, Reason::NoLeader, "a leader is being elected"),
    }
}

/// Whether only a user can solve the problem: a rejection, foreign disks, or an obstacle that has lasted longer than the
/// deadline. The first seconds of an image pull, a crash or a Pending pod do not count.
fn stalled_condition(
    view: &View<'_>,
    plan: &Plan,
    outcome: &Outcome,
    rejected: Option<&Rejection>,
) -> ConditionValue {
    let is_overdue = view.is_overdue(plan.operation.as_ref()) || is_unavailable_past_deadline(view);
    if let Some(rejection) = rejected {
        // A rejection may be permanent, and no other condition names a failed pod that is not a voter.
        let message = match pod_failure(view).filter(|_| is_overdue) {
            Some((_, failure)) => format!("{}; also, {failure}", rejection.message),
            None => rejection.message.clone(),
        };
        return condition_value(true, rejection.reason, message);
    }
    if let Some(blocker) = plan.blocker.as_ref().filter(|g| g.kind == BlockerKind::ForeignDisks) {
        return condition_value(true, Reason::ForeignDisks, blocker.message.clone());
    }
    if let Some(message) = super::backup::known_successor(view) {
        return condition_value(true, Reason::SuccessorExists, message);
    }
    // A promotion needs no change of the spec, and neither does a later restore of the promoted log.
    let was_promoted =
        view.observed.status.restore.as_ref().is_some_and(|order| order.was_standby || order.own_archive);
    if view.cluster.is_some()
        && !was_promoted
        && view.desired.restore.as_ref().is_some_and(|source| source.standby)
    {
        let message = "spec.restoreFrom.standby is true, but the volumes have a log of their own: set it to false; \
                       a new standby needs a new PaxosCluster with empty volumes";
        return condition_value(true, Reason::RestoreBlocked, message);
    }
    // Without a log the application may fail, which is not the cause.
    if let Some((blocker, reason)) = plan.blocker.as_ref().and_then(|b| Some((b, archive_reason(b.kind)?))) {
        let needs_user = matches!(reason, Reason::ArchiveExists | Reason::RestoreBlocked);
        if needs_user || view.is_overdue(plan.operation.as_ref()) {
            return condition_value(true, reason, blocker.message.clone());
        }
    }
    if !is_overdue {
        return condition_value(false, Reason::NotStalled, "nothing blocks the operator");
    }
    if let Some((reason, message)) = pod_failure(view) {
        return condition_value(true, reason, message);
    }
    if let Some(blocker) = plan.blocker.as_ref().filter(|g| g.kind == BlockerKind::RestartBlocked) {
        return condition_value(true, Reason::RestartBlocked, blocker.message.clone());
    }
    let what = match outcome {
        Outcome::Blocked(why) => why,
        _ => plan.blocker.as_ref().map_or("a step", |g| &g.message),
    };
    let message = format!("no progress for {} s: {what}", view.desired.deadline_seconds);
    condition_value(true, Reason::ProgressDeadlineExceeded, message)
}

/// What keeps a pod from running, as Kubernetes reports it.
fn pod_failure(view: &View<'_>) -> Option<(Reason, String)> {
    let o = view.observed;
    if let Some(message) = o.failed_creates.first() {
        let advice = pvc_template_advice(view, message).unwrap_or_default();
        return Some((Reason::FailedCreate, format!("a pod cannot be created: {message}{advice}")));
    }
    if !o.disk_full.is_empty()
        && let Some(full) = disks::full_disks(view)
    {
        return Some(full);
    }
    let (ordinal, cause) = o.pods.keys().find_map(|ordinal| Some((*ordinal, view.cause(*ordinal)?)))?;
    Some((cause.reason, format!("{}: {cause}", view.desired.name.pod(ordinal))))
}

/// What to do if a PVC was rejected that lacked metadata from the spec: the volumeClaimTemplate of a StatefulSet is immutable.
fn pvc_template_advice(view: &View<'_>, failure: &str) -> Option<String> {
    let template = view.observed.set.as_ref()?.pvc_template.as_ref()?;
    let is_outdated = build::claims::is_metadata_outdated(view.desired, template);
    // Kubernetes 1.34 writes "create Claim", and 1.36 "Create Claim".
    (is_outdated && failure.to_lowercase().contains("create claim")).then(|| {
        format!(
            "; the StatefulSet creates PVCs with the metadata that the spec had earlier: run `kubectl delete statefulset {} \
             --cascade=orphan`, and the operator recreates it while the pods keep running",
            view.desired.name.name
        )
    })
}

/// Whether the log is bootstrapped and should have pods, and Ready or Available have been false for longer than the deadline
/// while something keeps a pod from running or no quorum responds.
fn is_unavailable_past_deadline(view: &View<'_>) -> bool {
    if view.desired.replicas == 0 || view.desired.spec.paused || view.observed.deleting {
        return false;
    }
    // A restore takes as long as the log is large, and a standby is unavailable on purpose.
    if view.observed.status.restore.is_some() && view.observed.status.bootstrap.is_none() {
        return false;
    }
    // A demoted log has been unavailable since its demotion, so each election would count as overdue.
    if view.observed.status.demotion.is_some() {
        return false;
    }
    let for_long = |kind: ConditionType| {
        let known = view.observed.status.conditions.iter().find(|c| c.type_ == kind.as_str());
        known.is_some_and(|c| {
            let since = view.observed.now.duration_since(c.last_transition_time.0).as_secs();
            c.status == "False" && since > view.desired.deadline_seconds
        })
    };
    (pod_failure(view).is_some() && for_long(ConditionType::Ready))
        || (view.quorum_blocker().is_some() && for_long(ConditionType::Available))
}

/// Whether the cluster works with less fault tolerance than requested. The most serious cause is reported.
fn degraded_condition(view: &View<'_>) -> ConditionValue {
    let o = view.observed;
    let voters = view.voters();
    let at = |m| view.member_ordinals.get(m).map_or_else(|| "?".to_owned(), |o| view.desired.name.pod(*o));
    let quarantined: Vec<String> = o
        .reports
        .values()
        .filter(|r| matches!(r.state, MemberState::Quarantined(_)))
        .map(|r| at(&r.member))
        .collect();
    if !quarantined.is_empty() {
        return condition_value(
            true,
            Reason::MemberQuarantined,
            format!("quarantined: {}", quarantined.join(", ")),
        );
    }
    let terminating: Vec<String> = (o.pvcs.iter())
        .filter(|(ordinal, c)| c.deleting && !view.members_at(**ordinal).is_empty())
        .map(|(ordinal, _)| view.desired.name.pvc(*ordinal))
        .collect();
    if !terminating.is_empty() {
        let message = format!(
            "PVCs are being deleted: {}; their members are replaced one at a time",
            terminating.join(", ")
        );
        return condition_value(true, Reason::PvcTerminating, message);
    }
    if let Some((reason, message)) = disks::full_disks(view).or_else(|| disks::hung_disks(view)) {
        return condition_value(true, reason, message);
    }
    let is_down =
        |member: MemberId| !view.live.contains(&member) || replication::broken_link(view, member).is_some();
    let down: Vec<String> =
        voters.iter().filter(|m| is_down(**m)).map(|m| describe_down_voter(view, *m)).collect();
    if !down.is_empty() && view.desired.replicas > 0 {
        return condition_value(true, Reason::VoterDown, format!("inactive voters: {}", down.join(", ")));
    }
    if let Some((reason, message)) =
        replication::lagging_voters(view).or_else(|| disks::nearly_full_disks(view))
    {
        return condition_value(true, reason, message);
    }
    if let Some(value) = voters::condition(view) {
        return value;
    }
    if let Some(blocker) = view.quorum_blocker().filter(|blocker| blocker.kind == BlockerKind::Unreachable) {
        return condition_value(None, Reason::LeaderUnreachable, blocker.message);
    }
    let formed = o.status.bootstrap.as_ref().is_some_and(|b| b.done);
    if voters.is_empty() && formed && view.desired.replicas > 0 {
        return condition_value(
            true,
            Reason::QuorumLost,
            "no member that knows the configuration is reachable",
        );
    }
    if voters.is_empty() {
        return condition_value(false, Reason::Healthy, "there are no voters at the moment");
    }
    condition_value(false, Reason::Healthy, "every voter is active, each on its own node")
}

/// Describes a voter that is down, and what will happen to it if its node is gone.
fn describe_down_voter(view: &View<'_>, member: MemberId) -> String {
    let Some(ordinal) = view.member_ordinals.get(&member) else {
        return view.pod_of(member).unwrap_or_else(|| format!("member {member}"));
    };
    let pod = view.desired.name.pod(*ordinal);
    match view.stranded_since(*ordinal, Some(member)) {
        Some(_) if view.desired.spec.storage.replace_lost.policy == ReplacePolicy::Manual => format!(
            "{pod} (the node of its volume is gone: `kubectl synod admin replace {} {pod}` has the member replaced)",
            view.desired.name.name
        ),
        Some(since) => format!(
            "{pod} (the node of its volume is gone since {since}: replaced {} later)",
            view.desired.spec.storage.replace_lost.after
        ),
        None => match view.observed.reports.get(ordinal) {
            Some(report) if matches!(report.state, MemberState::Halted(_)) => format!(
                "{pod} ({}; it is not replaced automatically: `kubectl synod admin replace {} {pod}`)",
                report.reason, view.desired.name.name
            ),
            _ => match view.cause(*ordinal) {
                Some(Cause { problem, .. }) => format!("{pod} ({problem})"),
                None => match replication::broken_link(view, member) {
                    Some(link) => format!("{pod} ({link})"),
                    None => pod,
                },
            },
        },
    }
}

/// Appends the reasons of members with an unreadable WAL record, which name the voters that the log waits for.
fn append_unreadable_wal_reasons(view: &View<'_>, message: String) -> String {
    let undecided = view.observed.reports.iter().filter(|(_, r)| r.cause == synod_types::Cause::Undecided);
    undecided.fold(message, |message, (ordinal, report)| {
        format!("{message}; {}: {}", view.desired.name.pod(*ordinal), report.reason)
    })
}
