//! The sidecar's commands for backup and demotion. They ask a member directly, because the status is up to 30 s old.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{reject, text};
use crate::{Cluster, PluginError};
use synod_operator::model::names::CONTAINER;

/// The phases of a demotion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Phase {
    Prepared,
    Committed,
    Forced,
}

/// The output of `synod admin demotion`.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all(serialize = "camelCase"))]
pub(super) struct Demotion {
    /// `None` if the log accepts appends.
    pub(super) phase: Option<Phase>,
    /// The id of the log that takes over.
    pub(super) successor: Option<String>,
    /// The last index that the successor has.
    pub(super) index: Option<u64>,
    pub(super) last_index: u64,
}

impl Demotion {
    /// The successor's id; empty if there is none.
    pub(super) fn successor(&self) -> &str {
        self.successor.as_deref().unwrap_or_default()
    }

    /// The entries that the successor lacks, such as `entries 8 to 20`.
    pub(super) fn only_here(&self) -> Option<String> {
        let shared = self.index.filter(|index| *index < self.last_index)?;
        Some(format!("entries {} to {}", shared + 1, self.last_index))
    }
}

/// A reachable member that has a log; the leader if possible.
pub(super) struct Member {
    pub(super) cluster: Cluster,
    /// The id of its log.
    pub(super) log: String,
    pod: String,
}

impl Member {
    pub(super) fn find(cluster: &Cluster) -> Result<Member, PluginError> {
        let (pod, status) = cluster.query_any("status")?;
        match text(&status["cluster_id"]) {
            "" => reject(format!("no member of {} has a log: {}", cluster.name, cluster.command("why"))),
            log => Ok(Member { cluster: cluster.clone(), log: log.to_owned(), pod }),
        }
    }

    /// Uploads every acknowledged entry. Returns the last archived index.
    pub(super) fn flush(&self) -> Result<u64, PluginError> {
        Ok(u64::deserialize(&self.run(&["admin", "backup", "flush"])?["last_index"])?)
    }

    /// Runs `synod admin demotion` with these arguments.
    pub(super) fn demotion(&self, arguments: &[&str]) -> Result<Demotion, PluginError> {
        Ok(serde_json::from_value(self.run(&[&["admin", "demotion"], arguments].concat())?)?)
    }

    /// Runs an idempotent command. If this pod has stopped meanwhile, another member of the log runs it.
    pub(super) fn run(&self, command: &[&str]) -> Result<Value, PluginError> {
        run_in_pod(&self.cluster, &self.pod, command).or_else(|error| match Member::find(&self.cluster) {
            Ok(other) if other.pod != self.pod && other.log == self.log => {
                run_in_pod(&self.cluster, &other.pod, command)
            }
            _ => Err(error),
        })
    }
}

/// The pod that restores a cluster's log.
pub(super) fn restoring_pod(cluster: &Cluster) -> String {
    format!("{}-{}", cluster.name, synod_operator::plan::RESTORE_ORDINAL)
}

/// Runs a command of the sidecar, and returns its JSON.
pub(super) fn run_in_pod(cluster: &Cluster, pod: &str, command: &[&str]) -> Result<Value, PluginError> {
    let command = [&["synod"], command, &["-o", "json"]].concat();
    Ok(serde_json::from_str(&cluster.kubectl.exec(pod, CONTAINER, &command)?)?)
}
