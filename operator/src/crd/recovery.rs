//! The custom resource `PaxosRecovery`: a user's request for disaster recovery after the permanent loss of a quorum.
//! docs: design/operator-rules.md, rule 13.

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Disaster recovery for a log that has permanently lost its quorum.
#[derive(CustomResource, KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "synod.dev",
    version = "v1alpha1",
    kind = "PaxosRecovery",
    namespaced,
    status = "PaxosRecoveryStatus",
    derive = "PartialEq",
    doc = "Disaster recovery after the permanent loss of a quorum: first a report in the status, then, once it is \
           approved, a new log with everything that the surviving members have.",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef.name"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(
        name = "Digest",
        type_ = "string",
        json_path = ".status.report.digest",
        description = "What spec.approve must name"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.message", priority = 1),
    validation = Rule::new("self.spec.clusterRef == oldSelf.spec.clusterRef && self.spec.clusterId == oldSelf.spec.clusterId").message(
        "clusterRef and clusterId cannot be changed: create another PaxosRecovery"
    )
)]
#[serde(rename_all = "camelCase")]
pub struct PaxosRecoverySpec {
    /// The PaxosCluster, in the same namespace.
    pub cluster_ref: ClusterRef,

    /// Id of the log that has lost its quorum, as `status.clusterId` of the PaxosCluster shows it.
    #[schemars(length(max = 36))]
    #[x_kube(validation = Rule::new("self.matches('^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$')").message(
        "clusterId must be a UUID: copy status.clusterId of the PaxosCluster"
    ))]
    pub cluster_id: String,

    /// Ids of all members whose volumes survive, as `status.members` of the PaxosCluster shows them.
    #[schemars(length(min = 1, max = 15), inner(length(max = 16)))]
    #[x_kube(validation = Rule::new("self.all(m, m.matches('^[0-9a-f]{16}$'))").message(
        "survivors are member ids of 16 hexadecimal digits: copy them from status.members of the PaxosCluster"
    ))]
    pub survivors: Vec<String>,

    /// Ids of the voters that are permanently destroyed: exactly those in `status.report.mustBeDestroyed`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 15), inner(length(max = 16)))]
    pub acknowledged_loss: Vec<String>,

    /// Digest of the approved report. Nothing is changed until it is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    pub approve: Option<String>,
}

/// Names a PaxosCluster.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterRef {
    /// Its name.
    #[schemars(length(min = 1, max = 40))]
    pub name: String,
}

/// The observed state of a recovery.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PaxosRecoveryStatus {
    /// The generation of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// The current phase.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<Phase>,

    /// The current state, and what to do next.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,

    /// What would be kept and lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub report: Option<RecoveryReport>,

    /// Id of the new log. It is recorded before the log is created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub new_cluster_id: Option<String>,
}

/// Phases of a recovery.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The recovery is not possible as specified; the message says what to change.
    Rejected,
    /// A survivor is not reachable yet.
    Waiting,
    /// The report is ready and awaits approval.
    Reported,
    /// The recovery is in progress.
    Recovering,
    /// The log is available again. The operator adds the other members.
    Recovered,
    /// The old log regained its quorum after the approval, which voided it.
    Aborted,
}

/// What a recovery would do.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RecoveryReport {
    /// Digest of everything that would be kept, lost or destroyed. Set `spec.approve` to it.
    pub digest: String,
    /// The pod on whose volume the new log would be created.
    pub pod: String,
    /// The members that are left.
    pub survivors: Vec<SurvivorStatus>,
    /// Entries up to this index are kept.
    pub last_index: i64,
    /// The last index in the log's archive, if it has one. If it is above `lastIndex`, a restore keeps more than this recovery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archived_index: Option<i64>,
    /// Why the archive could not be compared with the survivors.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive_error: Option<String>,
    /// Number of kept slots that may never have been acknowledged.
    pub unsure_slots: i64,
    /// Number of slots after the kept ones that a survivor knows of, and that would be lost.
    pub lost_slots: i64,
    /// How many of the lost slots were chosen, so that their entries may have been acknowledged.
    pub lost_chosen_slots: i64,
    /// Indexes of the application's checkpoints that no survivor has.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost_checkpoints: Vec<i64>,
    /// The indexes of each history file that no survivor has, as FIRST-LAST. Its entries are lost.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost_history: Vec<String>,
    /// Ids of the other voters: they must be destroyed, and `spec.acknowledgedLoss` must name them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub must_be_destroyed: Vec<String>,
}

impl RecoveryReport {
    /// A warning if a restore from the archive would keep more than this recovery, or might.
    pub fn archive_warning(&self) -> Option<String> {
        match (self.archived_index, &self.archive_error) {
            (Some(archived), _) if archived > self.last_index => Some(format!(
                "the archive has entries up to index {archived}, {} more than the survivors: to keep them, restore it \
                 with spec.restoreFrom instead",
                archived - self.last_index
            )),
            (_, Some(why)) => {
                Some(format!("the archive may have more than the survivors, but cannot be listed: {why}"))
            }
            _ => None,
        }
    }
}

/// Log positions of a surviving member.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SurvivorStatus {
    /// Its pod.
    pub pod: String,
    /// Its id.
    pub member_id: String,
    /// Every slot up to this one is known to the member as chosen.
    pub chosen_through: i64,
    /// The last slot in which the member has voted.
    pub last_slot: i64,
}
