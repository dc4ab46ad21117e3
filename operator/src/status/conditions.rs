//! The conditions: `Ready`, `Reconciling` and `Stalled` for tools that support kstatus, and `Available`,
//! `Degraded` and `Bootstrapped` for people.

mod disks;
mod outage;
mod unplanned;
mod voters;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;

use crate::build;
use crate::crd::{Condition, ConditionType, OperationType, PaxosClusterStatus, Reason, ReplacePolicy};
use crate::model::names::MemberId;
use crate::model::observed::MemberState;
use crate::plan::Outcome;
use crate::plan::{Cause, GateKind, Plan, Step, View, majority};

use super::{Rejection, whole_seconds};

pub use unplanned::{contested, invalid, restored, unseen};

/// Seconds for which the report of another operator is kept.
const CONTESTED_SECONDS: i64 = 1_800;

/// The content of one condition.
struct ConditionValue {
    holds: Option<bool>,
    reason: Reason,
    message: String,
}

fn says(holds: impl Into<Option<bool>>, reason: Reason, message: impl Into<String>) -> ConditionValue {
    ConditionValue { holds: holds.into(), reason, message: message.into() }
}

/// Sets all conditions.
pub(super) fn set(
    status: &mut PaxosClusterStatus,
    view: &View<'_>,
    plan: &Plan,
    outcome: &Outcome,
    rejected: &Option<Rejection>,
) {
    let stalled = stalled(view, plan, rejected.as_ref());
    let available = available(status, view);
    let unready = unready(view, plan, outcome);
    let reconciling = match (&unready, plan.gate.as_ref().map(|g| g.kind)) {
        (_, Some(GateKind::Paused)) => says(false, Reason::Paused, "spec.paused is true"),
        (_, Some(GateKind::Hibernated)) => {
            says(false, Reason::Hibernated, "replicas is 0: every disk is kept")
        }
        // If only a person can make the work continue, it is not in progress.
        (Some(_), _) if plan.step.is_none() && rejected.is_some() => {
            says(false, stalled.reason, stalled.message.clone())
        }
        (Some((reason, message)), _) => says(true, *reason, message.clone()),
        (None, _) if view.observed.awaits_rollout_slot => says(
            true,
            Reason::UpgradeWaits,
            "this version of the operator makes the pods otherwise: other clusters are rolled first",
        ),
        (None, _) => says(false, Reason::Idle, "nothing is due"),
    };
    let ready = match (&unready, stalled.holds) {
        (_, Some(true)) => says(false, stalled.reason, stalled.message.clone()),
        // As the spec says it: a tool that waits for the health of what it has applied would never end.
        (Some((Reason::Hibernated, message)), _) => says(true, Reason::Hibernated, message.clone()),
        // A person sees Ready first, and must find the cause there (O10).
        (None | Some((Reason::QuorumLost | Reason::NoLeader | Reason::MembersNotReady, _)), _)
            if matches!(available.reason, Reason::DiskFull | Reason::DiskHangs) =>
        {
            says(false, available.reason, available.message.clone())
        }
        (Some((reason, message)), _) => says(false, *reason, message.clone()),
        (None, _) => says(true, Reason::AsDesired, "all members are as desired and have caught up"),
    };
    let mut all = [
        (ConditionType::Ready, ready),
        (ConditionType::Available, available),
        (ConditionType::Reconciling, reconciling),
        (ConditionType::Stalled, stalled),
        (ConditionType::Degraded, degraded(view)),
        (ConditionType::Bootstrapped, bootstrapped(status)),
    ];
    outage::report(view, plan, &mut all);
    let generation = view.observed.generation;
    let contested = recently_contested(status, view.observed.now);
    status.conditions = all
        .into_iter()
        .map(|(kind, says)| condition(status, kind, says, generation, view.observed.now))
        .chain(contested)
        .collect();
}

/// What another operator has reported. It reports again if it is still there.
fn recently_contested(status: &PaxosClusterStatus, now: Timestamp) -> Option<Condition> {
    let told = status.conditions.iter().find(|c| c.type_ == ConditionType::Contested.as_str())?;
    let is_recent = now.duration_since(told.last_transition_time.0).as_secs() < CONTESTED_SECONDS;
    is_recent.then(|| told.clone())
}

/// A condition. Its transition time changes only with its status.
fn condition(
    status: &PaxosClusterStatus,
    kind: ConditionType,
    says: ConditionValue,
    generation: i64,
    now: Timestamp,
) -> Condition {
    let word = match says.holds {
        Some(true) => "True",
        Some(false) => "False",
        None => "Unknown",
    };
    let old = status.conditions.iter().find(|c| c.type_ == kind.as_str());
    let since = match old {
        Some(old) if old.status == word => old.last_transition_time.clone(),
        _ => Time(whole_seconds(now)),
    };
    Condition {
        type_: kind.as_str().to_owned(),
        status: word.to_owned(),
        observed_generation: Some(generation),
        last_transition_time: since,
        reason: says.reason.as_str().to_owned(),
        message: says.message,
    }
}

/// Why the cluster is not Ready; `None` if it is.
fn unready(view: &View<'_>, plan: &Plan, outcome: &Outcome) -> Option<(Reason, String)> {
    if *outcome == Outcome::Adopted {
        return Some((
            Reason::Adopted,
            "objects without an owner were adopted; no pod restarts for it".to_owned(),
        ));
    }
    if let Some(gate) = &plan.gate {
        if let (GateKind::PodsStarting | GateKind::MembersNotReady, Some(told)) = (gate.kind, trouble(view)) {
            return Some(told);
        }
        let reason = match gate.kind {
            GateKind::Deleting => Reason::Deleting,
            GateKind::Paused => Reason::Paused,
            GateKind::Hibernated => Reason::Hibernated,
            GateKind::Unreachable => Reason::LeaderUnreachable,
            GateKind::QuorumLost => Reason::QuorumLost,
            GateKind::NoLeader if view.hidden_leader.is_some() => Reason::LeaderUnreachable,
            GateKind::NoLeader => Reason::NoLeader,
            GateKind::ForeignDisks => Reason::ForeignDisks,
            GateKind::InvalidSpec => Reason::InvalidSpec,
            GateKind::RestartBlocked => Reason::RestartBlocked,
            _ => doing(plan),
        };
        return Some((reason, gate.message.clone()));
    }
    if let Outcome::Refused(why) = outcome {
        return Some((doing(plan), why.clone()));
    }
    if let (Some(Step::Tighten { .. }), Some(told)) = (&plan.step, trouble(view)) {
        return Some(told);
    }
    if let Some(step) = &plan.step {
        return Some((doing(plan), crate::plan::describe(view.desired, step)));
    }
    if *outcome == Outcome::Again && !mutant!(ReadyAtOnce) {
        return Some((
            Reason::Rolling,
            "the StatefulSet was changed: its pods are looked at next".to_owned(),
        ));
    }
    let wanted = usize::try_from(view.desired.voters()).unwrap_or(usize::MAX);
    let voters = view.voters();
    let behind: Vec<String> = (0..view.desired.replicas)
        .filter(|ordinal| !view.is_ready(*ordinal))
        .map(|ordinal| view.unreadiness(ordinal))
        .collect();
    if let (false, Some(told)) = (behind.is_empty(), trouble(view)) {
        return Some(told);
    }
    if let Some(small) = too_small(view) {
        return Some((Reason::Resizing, small));
    }
    if !behind.is_empty() && !mutant!(ReadyBehind) {
        return Some((Reason::MembersNotReady, format!("not ready: {}", behind.join("; "))));
    }
    if voters.len() != wanted {
        return Some((Reason::MembersNotReady, format!("{} of {wanted} members vote", voters.len())));
    }
    // Outdated pods may wait for a template that cannot be written now.
    let old: Vec<String> = (0..view.desired.replicas)
        .filter(|ordinal| view.outdated(*ordinal) != Some(false))
        .map(|ordinal| view.desired.name.pod(ordinal))
        .collect();
    (!old.is_empty() && !mutant!(ReadyWhileOutdated))
        .then(|| (Reason::Rolling, format!("not known to be of the newest revision: {}", old.join(", "))))
}

/// Volumes that do not have their desired size yet. A volume counts as grown when its capacity shows it.
fn too_small(view: &View<'_>) -> Option<String> {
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
            let hint = match view.fails_to_grow(*ordinal) {
                true => format!(" (see the Events of pod {})", view.desired.name.pod(*ordinal)),
                false => String::new(),
            };
            format!("{pvc} has {} MiB of {} MiB{hint}", mib(c.capacity), mib(wanted.max(c.requested)))
        })
        .collect();
    (!small.is_empty()).then(|| format!("volumes grow: {}", small.join(", ")))
}

/// The reason for the plan's operation.
fn doing(plan: &Plan) -> Reason {
    match plan.operation.as_ref().map(|o| o.kind) {
        Some(OperationType::Bootstrap) => Reason::Bootstrapping,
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

/// Whether a member participates. A fenced one stays connected to the leader, so one that does not answer the operator must keep
/// up, too.
fn is_up(view: &View<'_>, member: MemberId) -> bool {
    view.works(member) && (view.answers(member) || view.caught_up(member))
}

fn available(status: &PaxosClusterStatus, view: &View<'_>) -> ConditionValue {
    let voters = view.voters();
    let live = voters.intersection(&view.heard).count();
    if view.observed.status.cluster_id.is_none() {
        let mut active = view.observed.reports.values().filter(|r| r.state == MemberState::Active);
        if let Some(log) = active.find_map(|report| report.cluster) {
            return says(
                None,
                Reason::Adopted,
                format!("members of the log {log} run, and it is not adopted yet"),
            );
        }
        return says(false, Reason::NotBootstrapped, "the log has not been formed yet");
    }
    if view.desired.replicas == 0 && view.observed.pods.values().all(|pod| pod.deleting) {
        return says(false, Reason::Hibernated, "replicas is 0: every disk is kept");
    }
    if let Some((reason, message)) = disks::stop_appends(view) {
        return says(false, reason, message);
    }
    let active = voters.iter().filter(|m| is_up(view, **m)).count();
    let gate = view.no_quorum();
    // Members that have not been told who the others are have lost nothing.
    let forming = status.bootstrap.as_ref().is_some_and(|bootstrap| !bootstrap.done);
    if forming && !mutant!(NewLogLost) && (gate.is_some() || active < majority(voters.len())) {
        return says(false, Reason::NotBootstrapped, "the log has not been formed yet");
    }
    match (gate, view.leader) {
        (None, Some(_)) if active < majority(voters.len()) && !mutant!(AvailableWhileStarting) => says(
            false,
            Reason::QuorumLost,
            format!("{active} of {} voters take part, the others start", voters.len()),
        ),
        (Some(gate), _) if mutant!(AvailableAlone) => says(true, Reason::QuorumAvailable, gate.message),
        // Only the leader knows whether it takes appends: its disk may be full.
        (Some(gate), _) => match gate.kind {
            GateKind::Unreachable => says(None, Reason::LeaderUnreachable, gate.message),
            GateKind::NoLeader if view.hidden_leader.is_some() => {
                says(None, Reason::LeaderUnreachable, gate.message)
            }
            GateKind::NoLeader => says(false, Reason::NoLeader, with_undecided(view, gate.message)),
            _ => says(false, Reason::QuorumLost, with_undecided(view, gate.message)),
        },
        (None, Some((ordinal, _))) => says(
            true,
            Reason::QuorumAvailable,
            format!("{live} of {} voters answer, {} leads", voters.len(), view.desired.name.pod(ordinal)),
        ),
        (None, None) => says(false, Reason::NoLeader, "a leader is elected"),
    }
}

/// Whether only a person can solve the problem: a rejection, foreign disks, or an obstacle that has lasted
/// longer than the deadline. The first seconds of an image pull, a crash or a Pending pod do not count.
fn stalled(view: &View<'_>, plan: &Plan, rejected: Option<&Rejection>) -> ConditionValue {
    if let Some(rejection) = rejected {
        return says(true, rejection.reason, rejection.message.clone());
    }
    if let Some(gate) = plan.gate.as_ref().filter(|g| g.kind == GateKind::ForeignDisks) {
        return says(true, Reason::ForeignDisks, gate.message.clone());
    }
    let late = view.overdue(plan.operation.as_ref()) || unavailable_for_long(view);
    if !late {
        return says(false, Reason::NotStalled, "nothing stands in the way");
    }
    if let Some((reason, message)) = trouble(view) {
        return says(true, reason, message);
    }
    if let Some(gate) = plan.gate.as_ref().filter(|g| g.kind == GateKind::RestartBlocked) {
        return says(true, Reason::RestartBlocked, gate.message.clone());
    }
    let what = plan.gate.as_ref().map_or("a step", |g| &g.message);
    let message = format!("no progress for {} s: {what}", view.desired.deadline_seconds);
    says(true, Reason::ProgressDeadlineExceeded, message)
}

/// What keeps a pod from running, in the words of the component that reports it.
fn trouble(view: &View<'_>) -> Option<(Reason, String)> {
    let o = view.observed;
    if let Some(message) = o.failed_creates.first() {
        let advice = pvc_template_advice(view, message).unwrap_or_default();
        return Some((Reason::FailedCreate, format!("a pod cannot be made: {message}{advice}")));
    }
    if !o.without_space.is_empty()
        && let Some(full) = disks::full(view)
    {
        return Some(full);
    }
    let (ordinal, cause) = o.pods.keys().find_map(|ordinal| Some((*ordinal, view.cause(*ordinal)?)))?;
    Some((cause.reason, format!("{}: {cause}", view.desired.name.pod(ordinal))))
}

/// What to do if a PVC was rejected that lacked metadata from the spec: the volumeClaimTemplate of a StatefulSet is immutable.
fn pvc_template_advice(view: &View<'_>, failure: &str) -> Option<String> {
    let template = view.observed.set.as_ref()?.pvc_template.as_ref()?;
    let is_outdated = template.metadata != build::pvc_template_metadata(view.desired);
    (is_outdated && failure.contains("create Claim")).then(|| {
        format!(
            "; the StatefulSet creates PVCs with the metadata that the spec had earlier: run `kubectl delete statefulset {} \
             --cascade=orphan`, and the operator recreates it while the pods keep running",
            view.desired.name.name
        )
    })
}

/// Whether the log is formed and should have pods, and Ready or Available have been false for longer than the
/// deadline while something keeps a pod from running or no quorum answers.
fn unavailable_for_long(view: &View<'_>) -> bool {
    if view.desired.replicas == 0 || view.desired.spec.paused || view.observed.deleting {
        return false;
    }
    let for_long = |kind: ConditionType| {
        let known = view.observed.status.conditions.iter().find(|c| c.type_ == kind.as_str());
        known.is_some_and(|c| {
            let since = view.observed.now.duration_since(c.last_transition_time.0).as_secs();
            c.status == "False" && since > view.desired.deadline_seconds
        })
    };
    (trouble(view).is_some() && for_long(ConditionType::Ready))
        || (view.no_quorum().is_some() && for_long(ConditionType::Available))
}

/// What works but is less well protected than requested, most serious first.
fn degraded(view: &View<'_>) -> ConditionValue {
    let o = view.observed;
    let voters = view.voters();
    let at = |m| view.member_ordinals.get(m).map_or_else(|| "?".to_owned(), |o| view.desired.name.pod(*o));
    let fenced: Vec<String> = o
        .reports
        .values()
        .filter(|r| matches!(r.state, MemberState::Fenced(_)))
        .map(|r| at(&r.member))
        .collect();
    if !fenced.is_empty() {
        return says(true, Reason::MemberFenced, format!("fenced: {}", fenced.join(", ")));
    }
    let going: Vec<String> = (o.pvcs.iter())
        .filter(|(ordinal, c)| c.deleting && !view.members_at(**ordinal).is_empty())
        .map(|(ordinal, _)| view.desired.name.pvc(*ordinal))
        .collect();
    if !going.is_empty() {
        let message = format!(
            "claims are being deleted, their disks go with their pods: {}; they are replaced one after the other",
            going.join(", ")
        );
        return says(true, Reason::ClaimTerminating, message);
    }
    if let Some((reason, message)) = disks::full(view).or_else(|| disks::hanging(view)) {
        return says(true, reason, message);
    }
    let down: Vec<String> =
        voters.iter().filter(|m| !view.live.contains(*m)).map(|m| why_down(view, *m)).collect();
    if !down.is_empty() && view.desired.replicas > 0 {
        return says(true, Reason::VoterDown, format!("voters that take no part: {}", down.join(", ")));
    }
    if let Some((reason, message)) = disks::low(view) {
        return says(true, reason, message);
    }
    if let Some(says) = voters::share_a_node(view).or_else(|| voters::block_drains(view)) {
        return says;
    }
    if let Some(gate) = view.no_quorum().filter(|gate| gate.kind == GateKind::Unreachable) {
        return says(None, Reason::LeaderUnreachable, gate.message);
    }
    let formed = o.status.bootstrap.as_ref().is_some_and(|b| b.done);
    if voters.is_empty() && formed && view.desired.replicas > 0 {
        return says(true, Reason::QuorumLost, "no member that knows the configuration answers");
    }
    if voters.is_empty() {
        return says(false, Reason::Healthy, "no member votes now: nothing can be less protected");
    }
    says(false, Reason::Healthy, "every voter takes part, on a node of its own")
}

/// Describes a voter that is down, and what will happen to it if its node is gone.
fn why_down(view: &View<'_>, member: MemberId) -> String {
    let Some(ordinal) = view.member_ordinals.get(&member) else { return format!("member {member}") };
    let pod = view.desired.name.pod(*ordinal);
    match view.stranded_since(*ordinal, Some(member)) {
        Some(_) if view.desired.spec.storage.replace_lost.policy == ReplacePolicy::Manual => format!(
            "{pod} (the node of its volume is gone: `kubectl synod replace {} {pod}` has the member replaced)",
            view.desired.name.name
        ),
        Some(since) => format!(
            "{pod} (the node of its volume is gone since {since}: replaced {} later)",
            view.desired.spec.storage.replace_lost.after
        ),
        None => match view.observed.reports.get(ordinal) {
            Some(report) if matches!(report.state, MemberState::Halted(_)) => format!(
                "{pod} ({}; it is not replaced automatically: `kubectl synod replace {} {pod}`)",
                report.reason, view.desired.name.name
            ),
            _ => match view.cause(*ordinal) {
                Some(Cause { problem, .. }) => format!("{pod} ({problem})"),
                None => pod,
            },
        },
    }
}

/// Appends the reasons of members with an unreadable WAL record, which name the voters that the log waits for.
fn with_undecided(view: &View<'_>, message: String) -> String {
    let undecided =
        view.observed.reports.iter().filter(|(_, r)| r.reason.starts_with(MemberState::UNDECIDED));
    undecided.fold(message, |message, (ordinal, report)| {
        format!("{message}; {}: {}", view.desired.name.pod(*ordinal), report.reason)
    })
}

fn bootstrapped(status: &PaxosClusterStatus) -> ConditionValue {
    match (&status.cluster_id, &status.bootstrap) {
        (Some(id), Some(b)) if b.done && b.members.is_empty() => {
            says(true, Reason::Adopted, format!("the disks' log {id} was adopted"))
        }
        (Some(id), Some(b)) if b.done => says(true, Reason::Formed, format!("the log is {id}")),
        (Some(id), Some(_)) => says(false, Reason::Bootstrapping, format!("log {id} is being formed")),
        (Some(id), None) => says(None, Reason::Adopted, format!("the disks' log {id} is being adopted")),
        (None, _) => says(false, Reason::NotBootstrapped, "the log has not been formed yet"),
    }
}
