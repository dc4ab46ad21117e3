//! Derives the next step of a recovery. Pure, like [`crate::plan`]: data in, data out.
//!
//! ```text
//! RequestReport -> (the user approves) -> Begin -> Recover -> SwitchLog
//! ```

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use crate::crd::{PaxosRecoverySpec, PaxosRecoveryStatus, Phase, RecoveryOrder, RecoveryReport};
use crate::model::names::{ClusterId, MemberId, site_of_pod};
use crate::model::report::{Config, MemberState, Report};
use crate::plan::majority;

/// Everything that one reconcile of a recovery knows.
#[derive(Clone, Debug)]
pub struct Input {
    /// What the user wants.
    pub spec: PaxosRecoverySpec,
    /// Generation of the spec.
    pub generation: i64,
    /// The current status.
    pub status: PaxosRecoveryStatus,
    /// The PaxosCluster; else why it cannot be recovered.
    pub cluster: Result<Cluster, String>,
    /// A random id for the plan, in case it needs one.
    pub fresh_id: Uuid,
}

/// A PaxosCluster without a quorum.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// `status.clusterId`.
    pub id: Option<ClusterId>,
    /// The members' reports, by pod.
    pub reports: BTreeMap<String, Report>,
    /// Why the other pods are unreachable.
    pub unreachable: BTreeMap<String, String>,
    /// The unreachable pods whose kubelets report the member as ready.
    pub sidecar_ready: BTreeSet<String>,
    /// The unreachable pods whose members cannot start because their disks are full.
    pub disk_full: BTreeSet<String>,
    /// `status.recovery`: what is being executed.
    pub order: Option<RecoveryOrder>,
}

/// A step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Asks a survivor what would be kept and lost.
    RequestReport {
        /// Its pod.
        pod: String,
    },
    /// Records the approved recovery in the PaxosCluster, so that there is only one.
    Begin(RecoveryOrder),
    /// Has a survivor execute the recorded recovery.
    Recover(RecoveryOrder),
    /// Removes the approved recovery from the PaxosCluster, since the old log continues.
    GiveUp,
    /// Switches the PaxosCluster to the new log.
    SwitchLog {
        /// Its id.
        cluster: ClusterId,
    },
}

/// The next step, and what to report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The phase of the recovery.
    pub phase: Phase,
    /// The current state, and what to do next.
    pub message: String,
    /// The step; `None`: a user or a pod is awaited.
    pub step: Option<Step>,
}

impl Plan {
    fn wait(phase: Phase, message: impl Into<String>) -> Plan {
        Plan { phase, message: message.into(), step: None }
    }

    fn step(phase: Phase, message: impl Into<String>, step: Step) -> Plan {
        Plan { phase, message: message.into(), step: Some(step) }
    }
}

/// The survivors that the spec names.
pub fn survivors(spec: &PaxosRecoverySpec) -> BTreeSet<MemberId> {
    spec.survivors.iter().filter_map(|id| id.parse().ok()).collect()
}

/// Derives the next step, and what to report.
pub fn plan(input: &Input) -> Plan {
    let Input { spec, status, .. } = input;
    if let Some(over @ (Phase::Recovered | Phase::Aborted)) = status.phase {
        return Plan::wait(over, status.message.clone());
    }
    let cluster = match &input.cluster {
        Ok(cluster) => cluster,
        Err(why) => return Plan::wait(Phase::Rejected, why),
    };
    if let Some(order) = &cluster.order {
        return resume(spec, cluster, order);
    }
    if let Some(new) = cluster.id.filter(|id| status.new_cluster_id == Some(id.to_string())) {
        let kept = status.report.as_ref().map_or_else(String::new, |report| {
            format!(" in {} with every entry up to index {}", report.pod, report.last_index)
        });
        let message = format!(
            "the log continues{kept}, under the new id {new}; the operator adds the other members. The survivors' old \
             data stays on their volumes"
        );
        return Plan::wait(Phase::Recovered, message);
    }
    if status.phase == Some(Phase::Recovering) {
        // The operator was killed before it wrote the phase, or a user has removed the approval.
        return Plan::wait(
            Phase::Aborted,
            "this recovery was given up after its approval".to_owned() + RETRY_ADVICE,
        );
    }
    if let Some(rejected) = check_survivors(spec, cluster) {
        return rejected;
    }
    match &status.report {
        Some(report)
            if cluster.reports.contains_key(&report.pod)
                && (status.observed_generation == Some(input.generation)
                    || is_report_approved(spec, report)) =>
        {
            check_approval(input, report)
        }
        _ => request_report(spec, cluster),
    }
}

/// Advice after a recovery was given up.
const RETRY_ADVICE: &str =
    ". If the log needs a recovery later on, delete this PaxosRecovery and ask for a new report";

/// The command that withdraws an approval.
fn withdraw_command(spec: &PaxosRecoverySpec) -> String {
    format!(
        "`kubectl patch paxos {} --subresource=status --type=merge -p '{{\"status\":{{\"recovery\":null}}}}'`",
        spec.cluster_ref.name
    )
}

/// Continues an approved recovery; each step is repeated until its effect is observed. Until the PaxosCluster has switched
/// to the new log, the old one may regain its quorum, which voids the approval.
fn resume(spec: &PaxosRecoverySpec, cluster: &Cluster, order: &RecoveryOrder) -> Plan {
    let pod = &order.pod;
    let old = match requested_log_id(spec, cluster) {
        Ok(old) => old,
        Err(why) => return Plan::wait(Phase::Rejected, why),
    };
    let Ok(new) = order.new_cluster_id.parse::<ClusterId>() else {
        return Plan::wait(Phase::Rejected, "status.recovery of the PaxosCluster has no id: remove it");
    };
    let is_there = cluster.reports.values().any(|r| r.cluster == Some(new));
    if let Some(quorum_message) = describe_quorum(cluster, old) {
        let has_begun = match is_there {
            true => format!(
                ". But {pod} has begun the new log {new}: delete its PVC, so that it joins the old log"
            ),
            false => String::new(),
        };
        return Plan::step(
            Phase::Aborted,
            format!("{quorum_message}{has_begun}{RETRY_ADVICE}"),
            Step::GiveUp,
        );
    }
    if is_there {
        let message = format!("{pod} has the new log {new}");
        return Plan::step(Phase::Recovering, message, Step::SwitchLog { cluster: new });
    }
    // A user may have meant to withdraw the approval by deleting another PaxosRecovery.
    if spec.approve.as_ref() != Some(&order.digest) {
        let message = format!(
            "the report {} was approved, but not executed yet. To continue, set spec.approve to it. Otherwise withdraw \
             the approval: {}",
            order.digest,
            withdraw_command(spec)
        );
        return Plan::wait(Phase::Rejected, message);
    }
    if !cluster.reports.contains_key(pod) {
        let message = format!(
            "waits for {pod}: {}. If its volume is gone, give this recovery up: {}. Then delete this PaxosRecovery, and \
             create one without its member",
            unreachable_reason(cluster, pod),
            withdraw_command(spec)
        );
        return Plan::wait(Phase::Recovering, message);
    }
    let message = format!("{pod} writes the new log {new} beside its old one");
    Plan::step(Phase::Recovering, message, Step::Recover(order.clone()))
}

/// The id of the log that the spec names; else why it is not the PaxosCluster's.
fn requested_log_id(spec: &PaxosRecoverySpec, cluster: &Cluster) -> Result<ClusterId, String> {
    cluster.id.filter(|id| id.to_string() == spec.cluster_id).ok_or_else(|| {
        let found = cluster.id.map_or("no log yet".to_owned(), |id| format!("the log {id}"));
        let name = &spec.cluster_ref.name;
        format!("PaxosCluster {name} has {found}, not {}: nothing is done", spec.cluster_id)
    })
}

fn member_reports(cluster: &Cluster, id: ClusterId) -> impl Iterator<Item = (&String, &Report)> {
    cluster.reports.iter().filter(move |(_, r)| r.cluster == Some(id))
}

/// A message if the log has a quorum; `None` otherwise.
fn describe_quorum(cluster: &Cluster, id: ClusterId) -> Option<String> {
    if let Some((pod, _)) =
        member_reports(cluster, id).find(|(_, r)| r.leads && r.state == MemberState::Active)
    {
        return Some(format!("{pod} leads the log: it has a quorum, and nothing has to be recovered"));
    }
    let config = member_reports(cluster, id).filter_map(|(_, r)| r.config.as_ref()).max_by_key(|c| c.version);
    let votes = |r: &Report| config.is_none_or(|c: &Config| c.get(r.member).is_some_and(|m| m.voter));
    let reachable =
        member_reports(cluster, id).filter(|(_, r)| votes(r) && r.is_active_or_recovering()).count();
    let voters = config.map(|c| c.voters().count()).filter(|voters| reachable >= majority(*voters))?;
    Some(format!("{reachable} of {voters} voters are reachable: that is a quorum, which will elect a leader"))
}

/// Why these survivors cannot be recovered from now; `None` if they can.
fn check_survivors(spec: &PaxosRecoverySpec, cluster: &Cluster) -> Option<Plan> {
    let reject = |message: String| Some(Plan::wait(Phase::Rejected, message));
    let id = match requested_log_id(spec, cluster) {
        Ok(id) => id,
        Err(why) => return reject(why),
    };
    if let Some(quorum_message) = describe_quorum(cluster, id) {
        return match &spec.approve {
            Some(_) => Some(Plan::wait(Phase::Aborted, quorum_message + RETRY_ADVICE)),
            None => reject(quorum_message),
        };
    }
    let mut remote = cluster.reports.iter().filter(|(pod, _)| site_of_pod(pod) != spec.cluster_ref.name);
    if let Some((pod, _)) = remote.find(|(_, report)| report.has_other_log(Some(id))) {
        return reject(crate::plan::recovered_elsewhere(pod));
    }
    if let Some(pod) = cluster.sidecar_ready.first() {
        return reject(format!(
            "the operator cannot reach {pod} ({}), but its kubelet reports its member as ready: the log may still be \
             available. Let the operator reach it, for instance through a NetworkPolicy",
            unreachable_reason(cluster, pod)
        ));
    }
    if let Some(pod) = cluster.disk_full.first() {
        return reject(format!(
            "{pod} only waits for space on its volume, which may have entries that no survivor has: raise \
             spec.storage.size, or free space there"
        ));
    }
    let named = survivors(spec);
    // This includes learners, which may have entries that no surviving voter has.
    let unnamed =
        member_reports(cluster, id).find(|(_, r)| r.is_active_or_recovering() && !named.contains(&r.member));
    if let Some((pod, r)) = unnamed {
        return reject(format!(
            "member {} in {pod} has also survived: add it to spec.survivors, or entries that only it has would be lost",
            r.member
        ));
    }
    let missing =
        named.into_iter().find(|member| !member_reports(cluster, id).any(|(_, r)| r.member == *member))?;
    let unreachable: Vec<String> =
        cluster.unreachable.iter().map(|(pod, why)| format!("{pod}: {why}")).collect();
    let unreachable =
        if unreachable.is_empty() { String::new() } else { format!(" ({})", unreachable.join("; ")) };
    let message = format!(
        "survivor {missing} is unreachable{unreachable}: bring its pod back, or, if its volume is gone, remove it from \
         spec.survivors"
    );
    Some(Plan::wait(Phase::Waiting, message))
}

/// Requests the report from the most up-to-date survivor, so that the least data has to be sent to it.
fn request_report(spec: &PaxosRecoverySpec, cluster: &Cluster) -> Plan {
    let named = survivors(spec);
    // The new log begins at this site. Survivors at other sites only send what they have.
    let is_own = |pod: &str| site_of_pod(pod) == spec.cluster_ref.name;
    let known = cluster.reports.iter().filter(|(pod, r)| is_own(pod) && named.contains(&r.member));
    let best = known.max_by_key(|(pod, r)| (r.chosen_through, std::cmp::Reverse(*pod)));
    match best {
        Some((pod, _)) => {
            let message = format!("{pod} reads what the survivors have");
            Plan::step(Phase::Waiting, message, Step::RequestReport { pod: pod.clone() })
        }
        None => Plan::wait(Phase::Waiting, "no survivor of this PaxosCluster is reachable"),
    }
}

fn is_report_approved(spec: &PaxosRecoverySpec, report: &RecoveryReport) -> bool {
    spec.approve.as_ref() == Some(&report.digest)
}

/// Begins the recovery if the report is approved, with exactly the loss that it names.
fn check_approval(input: &Input, report: &RecoveryReport) -> Plan {
    let (spec, digest) = (&input.spec, &report.digest);
    let needed: BTreeSet<&String> = report.must_be_destroyed.iter().collect();
    let acknowledged = spec.acknowledged_loss.iter().collect::<BTreeSet<_>>() == needed;
    let loss: Vec<&str> = report.must_be_destroyed.iter().map(String::as_str).collect();
    let loss = if loss.is_empty() { "none".to_owned() } else { loss.join(", ") };
    match &spec.approve {
        Some(approved) if approved != digest => Plan::wait(
            Phase::Reported,
            format!(
                "spec.approve names the plan {approved}, and the report is of plan {digest}: read it again"
            ),
        ),
        Some(_) if acknowledged => {
            let new = ClusterId(input.fresh_id.into_bytes());
            let order = RecoveryOrder {
                new_cluster_id: new.to_string(),
                pod: report.pod.clone(),
                digest: digest.clone(),
                survivors: spec.survivors.clone(),
                destroyed: report.must_be_destroyed.clone(),
            };
            Plan::step(
                Phase::Recovering,
                format!("the log will continue under the new id {new}"),
                Step::Begin(order),
            )
        }
        Some(_) => Plan::wait(
            Phase::Reported,
            format!(
                "spec.acknowledgedLoss must list exactly the voters that are permanently destroyed: {loss}"
            ),
        ),
        None => Plan::wait(
            Phase::Reported,
            format!(
                "entries up to index {} would be kept{}. To continue, destroy the volumes of all other voters ({loss}), list \
                 these in spec.acknowledgedLoss, and set spec.approve to {digest}",
                report.last_index,
                report.archive_warning().map(|warning| format!("; {warning}")).unwrap_or_default()
            ),
        ),
    }
}

fn unreachable_reason(cluster: &Cluster, pod: &str) -> String {
    cluster.unreachable.get(pod).cloned().unwrap_or_else(|| "it does not run".to_owned())
}

#[cfg(test)]
mod tests;
