//! Derives the next step of a recovery. Pure, like [`crate::plan`]: data in, data out.
//!
//! ```text
//! RequestReport -> (the user approves) -> Begin -> Recover -> SwitchLog
//! ```

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use crate::crd::{PaxosRecoverySpec, PaxosRecoveryStatus, Phase, RecoveryOrder, RecoveryReport};
use crate::model::names::{ClusterId, MemberId};
use crate::model::observed::{Config, MemberState, Report};
use crate::plan::majority;

/// Everything that one reconcile of a recovery knows.
#[derive(Clone, Debug)]
pub struct Facts {
    /// What the person wants.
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
    /// Why the other pods do not answer.
    pub silent: BTreeMap<String, String>,
    /// Those of them whose members participate, as their nodes report.
    pub serving: BTreeSet<String>,
    /// Those of them whose members wait for space before they start.
    pub without_space: BTreeSet<String>,
    /// `status.recovery`: what is being carried out.
    pub order: Option<RecoveryOrder>,
}

/// A step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Asks a survivor what would be kept and lost.
    Survey {
        /// Its pod.
        pod: String,
    },
    /// Records the approved recovery in the PaxosCluster, so that there is only one.
    Begin(RecoveryOrder),
    /// Has a survivor carry out the recorded recovery.
    Recover(RecoveryOrder),
    /// Takes the approved recovery out of the PaxosCluster: the old log continues.
    GiveUp,
    /// Makes the new log that of the PaxosCluster.
    HandOver {
        /// Its id.
        cluster: ClusterId,
    },
}

/// The next step, and what to report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// How far the recovery is.
    pub phase: Phase,
    /// What is going on, and what to do.
    pub message: String,
    /// The step; `None`: a person or a pod is awaited.
    pub step: Option<Step>,
}

impl Plan {
    fn rest(phase: Phase, message: impl Into<String>) -> Plan {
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
pub fn plan(facts: &Facts) -> Plan {
    let Facts { spec, status, .. } = facts;
    if let Some(over @ (Phase::Recovered | Phase::GivenUp)) = status.phase {
        return Plan::rest(over, status.message.clone());
    }
    let cluster = match &facts.cluster {
        Ok(cluster) => cluster,
        Err(why) => return Plan::rest(Phase::Refused, why),
    };
    if let Some(order) = &cluster.order {
        return carry_on(spec, cluster, order);
    }
    if let Some(new) = cluster.id.filter(|id| status.new_cluster_id == Some(id.to_string())) {
        let kept = status.report.as_ref().map_or_else(String::new, |report| {
            format!(" in {} with every entry up to index {}", report.pod, report.last_index)
        });
        let message = format!(
            "the log goes on{kept}, under the new id {new}; the operator adds the other members. What the survivors had \
             is kept on their volumes"
        );
        return Plan::rest(Phase::Recovered, message);
    }
    if status.phase == Some(Phase::Recovering) {
        // The operator was killed before it could say so, or a person has done it.
        return Plan::rest(Phase::GivenUp, "this recovery was given up after its approval".to_owned() + ANEW);
    }
    if let Some(rejected) = rejection(spec, cluster) {
        return rejected;
    }
    match &status.report {
        Some(report)
            if cluster.reports.contains_key(&report.pod)
                && (status.observed_generation == Some(facts.generation) || approves(spec, report)) =>
        {
            judge(facts, report)
        }
        _ => survey(spec, cluster),
    }
}

/// What a person does who needs a recovery after one that was given up.
const ANEW: &str =
    ". If the log needs a recovery later on, delete this PaxosRecovery and ask for a new report";

/// The command that forgets an approval.
fn give_up(spec: &PaxosRecoverySpec) -> String {
    format!(
        "`kubectl patch paxos {} --subresource=status --type=merge -p '{{\"status\":{{\"recovery\":null}}}}'`",
        spec.cluster_ref.name
    )
}

/// The approved plan is being carried out: each step is repeated until its effect is seen. Until the new log is that of
/// the PaxosCluster, the old one may come back. Then the approval is void, since the old log continues.
fn carry_on(spec: &PaxosRecoverySpec, cluster: &Cluster, order: &RecoveryOrder) -> Plan {
    let pod = &order.pod;
    let old = match named(spec, cluster) {
        Ok(old) => old,
        Err(why) => return Plan::rest(Phase::Refused, why),
    };
    let Ok(new) = order.new_cluster_id.parse::<ClusterId>() else {
        return Plan::rest(Phase::Refused, "status.recovery of the PaxosCluster has no id: remove it");
    };
    let is_there = cluster.reports.values().any(|r| r.cluster == Some(new));
    if let Some(back) = quorum(cluster, old) {
        let begun = match is_there {
            true => format!(
                ". But {pod} has begun the new log {new}: delete its volume claim, so that it joins the old log"
            ),
            false => String::new(),
        };
        return Plan::step(Phase::GivenUp, format!("{back}{begun}{ANEW}"), Step::GiveUp);
    }
    if is_there {
        let message = format!("{pod} has the new log {new}");
        return Plan::step(Phase::Recovering, message, Step::HandOver { cluster: new });
    }
    // A person may have taken the approval back by deleting another PaxosRecovery.
    if spec.approve.as_ref() != Some(&order.digest) {
        let message = format!(
            "the report {} was approved, and not carried out yet. To go on with it, set spec.approve to it. Otherwise forget \
             the approval: {}",
            order.digest,
            give_up(spec)
        );
        return Plan::rest(Phase::Refused, message);
    }
    if !cluster.reports.contains_key(pod) {
        let message = format!(
            "waits for {pod}: {}. If its volume is gone, give this recovery up: {}. Then delete this PaxosRecovery, and make \
             one without its member",
            absence(cluster, pod),
            give_up(spec)
        );
        return Plan::rest(Phase::Recovering, message);
    }
    let message = format!("{pod} writes the new log {new} beside its old one");
    Plan::step(Phase::Recovering, message, Step::Recover(order.clone()))
}

/// The id of the log that the spec names; else why it is not the PaxosCluster's.
fn named(spec: &PaxosRecoverySpec, cluster: &Cluster) -> Result<ClusterId, String> {
    cluster.id.filter(|id| id.to_string() == spec.cluster_id).ok_or_else(|| {
        let found = cluster.id.map_or("no log yet".to_owned(), |id| format!("the log {id}"));
        let name = &spec.cluster_ref.name;
        format!("PaxosCluster {name} has {found}, not {}: nothing is done", spec.cluster_id)
    })
}

fn members(cluster: &Cluster, id: ClusterId) -> impl Iterator<Item = (&String, &Report)> {
    cluster.reports.iter().filter(move |(_, r)| r.cluster == Some(id))
}

fn is_participating(report: &Report) -> bool {
    matches!(report.state, MemberState::Active | MemberState::Recovering)
}

/// Says that the log has a quorum; `None` if it has none.
fn quorum(cluster: &Cluster, id: ClusterId) -> Option<String> {
    if let Some((pod, _)) = members(cluster, id).find(|(_, r)| r.leads && r.state == MemberState::Active) {
        return Some(format!("{pod} leads the log: its quorum is there, and nothing has to be recovered"));
    }
    let config = members(cluster, id).filter_map(|(_, r)| r.config.as_ref()).max_by_key(|c| c.version);
    let votes = |r: &Report| config.is_none_or(|c: &Config| c.get(r.member).is_some_and(|m| m.voter));
    let answer = members(cluster, id).filter(|(_, r)| votes(r) && is_participating(r)).count();
    let voters = config.map(|c| c.voters().count()).filter(|voters| answer >= majority(*voters))?;
    Some(format!("{answer} of {voters} voters answer: that is a quorum, which elects a leader by itself"))
}

/// Why these survivors cannot be recovered from now; `None` if they can.
fn rejection(spec: &PaxosRecoverySpec, cluster: &Cluster) -> Option<Plan> {
    let reject = |message: String| Some(Plan::rest(Phase::Refused, message));
    let id = match named(spec, cluster) {
        Ok(id) => id,
        Err(why) => return reject(why),
    };
    if let Some(back) = quorum(cluster, id) {
        return match &spec.approve {
            Some(_) => Some(Plan::rest(Phase::GivenUp, back + ANEW)),
            None => reject(back),
        };
    }
    if let Some(pod) = cluster.serving.first() {
        return reject(format!(
            "{pod} does not answer the operator ({}), but its node reports that its member takes part: the log may go on \
             without you. Let the operator reach it, for instance through a NetworkPolicy",
            absence(cluster, pod)
        ));
    }
    if let Some(pod) = cluster.without_space.first() {
        return reject(format!(
            "{pod} only waits for space on its volume, which may have entries that no survivor has: raise \
             spec.storage.size, or free space there"
        ));
    }
    let named = survivors(spec);
    // Learners, too: one of them may have what no voter that is left has.
    let unnamed = members(cluster, id).find(|(_, r)| is_participating(r) && !named.contains(&r.member));
    if let Some((pod, r)) = unnamed {
        return reject(format!(
            "member {} in {pod} is left, too: add it to spec.survivors, or what only it has would be lost",
            r.member
        ));
    }
    let missing = named.into_iter().find(|member| !members(cluster, id).any(|(_, r)| r.member == *member))?;
    let silent: Vec<String> = cluster.silent.iter().map(|(pod, why)| format!("{pod}: {why}")).collect();
    let silent = if silent.is_empty() { String::new() } else { format!(" ({})", silent.join("; ")) };
    let message = format!(
        "survivor {missing} does not answer{silent}: bring its pod back, or, if its volume is gone, take it off \
         spec.survivors"
    );
    Some(Plan::rest(Phase::Waiting, message))
}

/// The survivor that knows the most plans, so that the least has to be sent to it.
fn survey(spec: &PaxosRecoverySpec, cluster: &Cluster) -> Plan {
    let named = survivors(spec);
    let known = cluster.reports.iter().filter(|(_, r)| named.contains(&r.member));
    let best = known.max_by_key(|(pod, r)| (r.chosen_through, std::cmp::Reverse(*pod)));
    match best {
        Some((pod, _)) => {
            let message = format!("{pod} reads what the survivors have");
            Plan::step(Phase::Waiting, message, Step::Survey { pod: pod.clone() })
        }
        None => Plan::rest(Phase::Waiting, "no survivor answers"),
    }
}

fn approves(spec: &PaxosRecoverySpec, report: &RecoveryReport) -> bool {
    spec.approve.as_ref() == Some(&report.digest)
}

/// Whether the report is approved, with exactly the loss that it names.
fn judge(facts: &Facts, report: &RecoveryReport) -> Plan {
    let (spec, digest) = (&facts.spec, &report.digest);
    let needed: BTreeSet<&String> = report.must_be_destroyed.iter().collect();
    let acknowledged = spec.acknowledged_loss.iter().collect::<BTreeSet<_>>() == needed;
    let loss: Vec<&str> = report.must_be_destroyed.iter().map(String::as_str).collect();
    let loss = if loss.is_empty() { "none".to_owned() } else { loss.join(", ") };
    match &spec.approve {
        Some(approved) if approved != digest => Plan::rest(
            Phase::Reported,
            format!(
                "spec.approve names the plan {approved}, and the report is of plan {digest}: read it again"
            ),
        ),
        Some(_) if acknowledged => {
            let new = ClusterId(facts.fresh_id.into_bytes());
            let order = RecoveryOrder {
                new_cluster_id: new.to_string(),
                pod: report.pod.clone(),
                digest: digest.clone(),
                survivors: spec.survivors.clone(),
                destroyed: report.must_be_destroyed.clone(),
            };
            Plan::step(
                Phase::Recovering,
                format!("the log will go on under the new id {new}"),
                Step::Begin(order),
            )
        }
        Some(_) => Plan::rest(
            Phase::Reported,
            format!("spec.acknowledgedLoss must list exactly the voters that are destroyed for good: {loss}"),
        ),
        None => Plan::rest(
            Phase::Reported,
            format!(
                "entries up to index {} would be kept. To go on, destroy the volumes of all other voters ({loss}), list \
                 these in spec.acknowledgedLoss, and set spec.approve to {digest}",
                report.last_index
            ),
        ),
    }
}

fn absence(cluster: &Cluster, pod: &str) -> String {
    cluster.silent.get(pod).cloned().unwrap_or_else(|| "it does not run".to_owned())
}

#[cfg(test)]
mod tests;
