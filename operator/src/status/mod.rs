//! The status stage: composes the status with a pure function, and decides whether it must be written.
//!
//! If only positions (indexes, slots) have changed, it is written at most every 30 s, so a busy log puts no load on the API
//! server. docs: design/operator-rules.md, "status".

mod access;
mod backup;
mod changes;
mod condition_value;
mod conditions;
mod history;
mod jobs;
mod machines;
mod restore;
mod sites;
#[cfg(test)]
mod tests;
mod zones;

use std::collections::BTreeSet;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;

use crate::crd::{
    BootstrapMember, BootstrapStatus, LeftoverPvc, LeftoverReason, MemberRole, MemberStatus, OperationStatus,
    PaxosClusterStatus, Reason, RetentionStatus,
};
use crate::model::names::MemberId;
use crate::model::observation::{Observed, ObservedPvc};
use crate::model::rejection::Rejection;
use crate::model::report::MemberState;
use crate::plan::Outcome;
use crate::plan::{Operation, Plan, Step, View};
use crate::validate::{Desired, Part};

pub use changes::{describe_change, pending_changes};
pub use conditions::{contested_status, invalid_spec_status, restored_status, unreadable_status};

/// Shortest time between two writes that change only positions, in seconds.
const POSITION_WRITE_INTERVAL_SECONDS: i64 = 30;

/// The status after this reconcile.
pub fn compose(
    desired: &Desired,
    observed: &Observed,
    plan: &Plan,
    outcome: &Outcome,
    rejections: &[Rejection],
) -> PaxosClusterStatus {
    let view = View::new(desired, observed);
    let mut status = observed.status.clone();
    if *outcome == Outcome::Done {
        record_step(&mut status, desired, plan);
    }
    restore::update(&mut status, &view, plan.step.as_ref().filter(|_| *outcome == Outcome::Done));
    status.operation = operation_status(desired, observed, plan, outcome);
    let config = view.config;
    if let Some(config) = config {
        status.config_version = i64::try_from(config.version).ok();
        status.voters = i32::try_from(config.voters().count()).unwrap_or(i32::MAX);
    }
    status.leader = view.leader.map(|(pod, _)| desired.pod_name(pod));
    if let Some((_, leader)) = view.leader {
        status.retention = Some(leader.retention.clone()).filter(|now| *now != RetentionStatus::default());
        status.version = Some(leader.version.clone()).filter(|v| !v.is_empty());
    }
    let last =
        observed.reports.values().filter(|r| view.live.contains(&r.member)).map(|r| r.last_index).max();
    if let Some(last) = last {
        status.last_index = i64::try_from(last).ok();
    }
    status.members = member_statuses(&view);
    sites::update(&mut status, &view);
    status.leftover_pvcs = leftover_pvcs(&view);
    status.volume_size = view.smallest_volume_size();
    status.migrating_storage = view.needs_spare();
    if desired.replicas > 0 {
        status.target_replicas = Some(desired.permanent_replicas());
    }
    status.blocked_scale_down.clone_from(&desired.blocked_scale_down);
    status.access = access::access_status(&view);
    status.backup = backup::backup_status(&view);
    status.history = history::history_status(&view, &status);
    status.demotion = backup::demotion(&view);
    status.state_machines = machines::machines_status(observed);
    let count = |n: usize| i32::try_from(n).unwrap_or(i32::MAX);
    status.replicas = count(observed.pods.len());
    status.ready_replicas = count(observed.pods.values().filter(|p| p.ready && !p.deleting).count());
    let updated = observed.pods.keys().filter(|o| view.is_outdated(**o) == Some(false)).count();
    status.updated_replicas = count(updated);
    status.selector = desired.name.selector();
    status.observed_generation = Some(observed.generation);
    conditions::set_all(&mut status, &view, plan, outcome, &combine_rejections(&view, rejections));
    status
}

/// Combines the invalid parts of the spec and the rejections into one message, most serious first.
fn combine_rejections(view: &View<'_>, rejections: &[Rejection]) -> Option<Rejection> {
    let errors = view.desired.errors.iter().map(|spec_error| {
        let reason = match spec_error.part {
            Part::Template => Reason::InvalidTemplate,
            Part::Replicas
            | Part::Settings
            | Part::Storage
            | Part::Tls
            | Part::Access
            | Part::Backup
            | Part::Restore
            | Part::Sites
            | Part::History => Reason::InvalidSpec,
        };
        Rejection { reason, message: spec_error.why.to_string() }
    });
    let migration =
        view.migration_obstacle().map(|message| Rejection { reason: Reason::InvalidSpec, message });
    let mut all: Vec<Rejection> = errors
        .chain(migration)
        .chain(history::missing_archive(view))
        .chain(rejections.iter().cloned())
        .collect();
    let mut reported = BTreeSet::new();
    all.retain(|r| reported.insert(r.message.clone()));
    let reason = all.first()?.reason;
    let messages: Vec<String> = all.into_iter().map(|r| r.message).collect();
    Some(Rejection { reason, message: messages.join("; ") })
}

/// Records a step in the status, before its result is used. docs: design/operator-rules.md, rules 1 and 5.
fn record_step(status: &mut PaxosClusterStatus, desired: &Desired, plan: &Plan) {
    match &plan.step {
        Some(Step::Adopt { cluster }) => status.cluster_id = Some(cluster.to_string()),
        Some(Step::RecordBootstrap { cluster, members, settings }) => {
            status.cluster_id = Some(cluster.to_string());
            let member = |(ordinal, id): &(u32, MemberId)| BootstrapMember {
                pod: desired.name.pod(*ordinal),
                member_id: id.to_string(),
            };
            let members = members.iter().map(member).collect();
            let settings = Some(settings.unwrap_or(desired.initial_settings()).into());
            status.bootstrap = Some(BootstrapStatus { members, done: false, settings });
        }
        Some(Step::JoinLog { cluster }) => {
            status.cluster_id = Some(cluster.to_string());
            status.bootstrap = Some(BootstrapStatus { done: true, ..BootstrapStatus::default() });
        }
        Some(Step::ConfirmBootstrap) => {
            status.bootstrap.get_or_insert_default().done = true;
        }
        _ => {}
    }
}

/// The operation in progress; its start time stays as long as it is the same operation.
fn operation_status(
    desired: &Desired,
    observed: &Observed,
    plan: &Plan,
    outcome: &Outcome,
) -> Option<OperationStatus> {
    // A rejected step is retried periodically. The operation that continues in between keeps its record and its deadline.
    if *outcome == Outcome::Deferred {
        return observed.status.operation.clone();
    }
    let Operation { kind, ordinal } = plan.operation.clone()?;
    let member = ordinal.map(|o| desired.name.pod(o));
    let waiting_for = match (outcome, &plan.blocker, &plan.step) {
        (Outcome::Blocked(why), _, _) => why.clone(),
        (_, Some(blocker), _) => blocker.message.clone(),
        (_, None, Some(step)) => crate::plan::describe(desired, step),
        (_, None, None) => String::new(),
    };
    let previous = observed.status.operation.as_ref().filter(|p| p.kind == kind && p.member == member);
    let id = match &plan.step {
        Some(Step::AddLearner(c) | Step::Promote(c) | Step::DemoteVoter(c) | Step::RemoveMember(c)) => {
            c.operation.to_string()
        }
        _ => previous.map_or_else(|| observed.fresh_id.to_string(), |p| p.id.clone()),
    };
    let started_at = previous.map_or(Time(truncate_to_seconds(observed.now)), |p| p.started_at.clone());
    Some(OperationStatus { id, kind, member, started_at, waiting_for })
}

/// The API stores whole seconds; with fractions, the status would differ from what is read back.
fn truncate_to_seconds(at: Timestamp) -> Timestamp {
    Timestamp::from_second(at.as_second()).unwrap_or(at)
}

/// The PVCs beyond the last pod. Hibernation keeps the members' PVCs, which are not left over.
fn leftover_pvcs(view: &View<'_>) -> Vec<LeftoverPvc> {
    let beyond = view.observed.pvcs.range(view.size().max(view.desired.replicas)..);
    let leftover = |(ordinal, pvc): (&u32, &ObservedPvc)| {
        let may_be_needed = view.config.is_none()
            || !view.members_at(*ordinal).is_empty()
            || view.possible_member_at(*ordinal).is_some();
        let reason = match (&pvc.retired, pvc.member) {
            (Some(_), _) => LeftoverReason::Retained,
            _ if may_be_needed => return None,
            (None, None) => LeftoverReason::Unidentified,
            (None, Some(_)) => LeftoverReason::Pending,
        };
        Some(LeftoverPvc { name: view.desired.name.pvc(*ordinal), reason })
    };
    beyond.filter(|(_, pvc)| !pvc.deleting && !mutant!(LeftoversUnreported)).filter_map(leftover).collect()
}

/// The status of every pod, and of every configured member without one.
fn member_statuses(view: &View<'_>) -> Vec<MemberStatus> {
    let o = view.observed;
    let mut ordinals: Vec<u32> = o.pods.keys().chain(view.member_ordinals.values()).copied().collect();
    ordinals.sort_unstable();
    ordinals.dedup();
    let known = |ordinal: u32| o.pods.contains_key(&ordinal) || !view.members_at(ordinal).is_empty();
    ordinals
        .into_iter()
        .filter(|ordinal| known(*ordinal))
        .map(|ordinal| member_status(view, ordinal))
        .collect()
}

fn member_status(view: &View<'_>, ordinal: u32) -> MemberStatus {
    let o = view.observed;
    let report = o.reports.get(&ordinal);
    let id = report.map(|r| r.member).or_else(|| view.members_at(ordinal).first().copied());
    // A disk that never joined the configuration still has a member id.
    let annotated = o.pvcs.get(&ordinal).and_then(|c| c.member);
    let id = id.or(annotated);
    let role = match id.and_then(|id| view.config?.get(id)) {
        Some(m) if m.voter => MemberRole::Voter,
        Some(_) => MemberRole::Learner,
        None => MemberRole::None,
    };
    let number = |n: u64| i64::try_from(n).unwrap_or(i64::MAX);
    let healthy = report.is_some_and(|r| r.state == MemberState::Active && r.ready);
    let before = o.status.members.iter().find(|m| m.pod == view.desired.name.pod(ordinal));
    // Starts the timer for `replaceLost.after`. It is reset when the member is reachable again.
    let lost_since = view.is_stranded(ordinal, id).then(|| {
        let since = view.stranded_since(ordinal, id);
        Time(since.unwrap_or_else(|| truncate_to_seconds(o.now)))
    });
    MemberStatus {
        pod: view.desired.name.pod(ordinal),
        member_id: id.map(|id| id.to_string()),
        incarnation: report.map(|r| number(r.incarnation)),
        pvc_uid: o.pvcs.get(&ordinal).map(|c| c.uid.clone()),
        role,
        leader: view.leader.is_some_and(|(leader, _)| leader.own() == Some(ordinal)),
        zone: view.zone(ordinal).map(str::to_owned),
        // An unreachable member keeps its last known position, which a user needs after the loss of a quorum.
        chosen_through: report.map(|r| number(r.chosen_through)).or(before.and_then(|m| m.chosen_through)),
        applied_index: report.map(|r| number(r.last_index)).or(before.and_then(|m| m.applied_index)),
        access_version: report.map(|r| r.access_version.clone()).filter(|version| !version.is_empty()),
        healthy,
        lost_since,
    }
}

/// Whether the new status must be written: at once if it contains a real change, every 30 s if
/// only positions have changed.
pub fn needs_write(
    old: &PaxosClusterStatus,
    new: &PaxosClusterStatus,
    written: Option<Timestamp>,
    now: Timestamp,
) -> bool {
    if old == new {
        return false;
    }
    if has_changed(old, new) {
        return true;
    }
    written.is_none_or(|at| now.duration_since(at).as_secs() >= POSITION_WRITE_INTERVAL_SECONDS)
}

/// Whether the new status differs in more than positions.
fn has_changed(old: &PaxosClusterStatus, new: &PaxosClusterStatus) -> bool {
    without_positions(old) != without_positions(new)
}

fn without_positions(status: &PaxosClusterStatus) -> PaxosClusterStatus {
    let mut status = status.clone();
    status.last_index = None;
    status.retention = None;
    if let Some(history) = &mut status.history {
        (history.local_bytes, history.remote_bytes, history.unverified_bytes) = (0, 0, 0);
    }
    backup::remove_positions(&mut status);
    machines::remove_positions(&mut status);
    for member in &mut status.members {
        member.chosen_through = None;
        member.applied_index = None;
    }
    // This message has measurements, which differ in each reconcile.
    for condition in status.conditions.iter_mut().filter(|c| c.reason == Reason::VoterLagging.as_str()) {
        condition.message.clear();
    }
    status
}
