//! `status.stateMachines`: the application's replicated state machines, and what the members' comparisons say of their replicas.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The state machines of a log. A replica that stops or differs is reported at once, and everything else is up to 30 s old.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MachinesStatus {
    /// At most 32 machines, by name. If there are more, those with a replica that has stopped or differs are preferred.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub machines: Vec<MachineStatus>,
    /// The number of machines that are not listed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub omitted_machines: Option<i64>,
    /// Set if the log's format level is too low to compare replicas. It says how to raise the level.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unchecked: Option<String>,
}

/// A replicated state machine.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MachineStatus {
    /// Its name, which is also that of its checkpoints.
    pub name: String,
    /// The entries that are its commands, in words. A long query is shortened.
    #[serde(default)]
    pub query: String,
    /// The index of its newest checkpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint_index: Option<i64>,
    /// When a replica saved that checkpoint. A machine without new commands needs no newer one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint_time: Option<Time>,
    /// The releases that may not start, because they have diverged from an older one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub blocked_releases: Vec<String>,
    /// Its replicas, the worst state first. All machines together list at most 64.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replicas: Vec<ReplicaStatus>,
    /// The number of its replicas that are not listed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub omitted_replicas: Option<i64>,
}

/// A replica of a state machine.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaStatus {
    /// Its pod; for a remote replica, its grant, a slash and its host name.
    pub pod: String,
    /// Identifies the application's code.
    pub release: String,
    /// What the comparisons say of it.
    pub state: ReplicaState,
    /// The number of indexes by which it is behind; 0 while it keeps up.
    #[serde(default)]
    pub lag: i64,
    /// Unless it has agreed: why, and what to do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// What the comparisons say of a replica.
// The order is that of the status: the worst first.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ReplicaState {
    /// It applies no more commands.
    Stopped,
    /// It agreed before and differs now, but nothing shows which replica is wrong.
    Differs,
    /// It has not been compared, or cannot be.
    Unverified,
    /// Its state was equal to that of another replica, or of a checkpoint, at the last comparison.
    Agreed,
}

impl ReplicaState {
    /// Whether a replica in this state needs an administrator.
    pub fn is_failing(self) -> bool {
        matches!(self, ReplicaState::Stopped | ReplicaState::Differs)
    }
}
