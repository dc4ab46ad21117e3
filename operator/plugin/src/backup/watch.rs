//! Waits for the operator's restore, and prints its progress.

use std::time::{Duration, Instant};

use super::reject;
use crate::object::ClusterObject;
use crate::{Cluster, Format, PluginError, poll_for, print_progress};
use synod_operator::crd::{ConditionType, Reason, RestorePhase, RestoreStatus};
use synod_operator::model::names::ANNOTATION_FORCE_TAKEOVER;

/// Time for which a restore may be stalled before the command gives up: the member may still report on an earlier request.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The reasons of `Ready` whose messages are too detailed for progress.
const ROUTINE: [Reason; 4] = [Reason::Bootstrapping, Reason::Restoring, Reason::Configuring, Reason::Growing];

impl Cluster {
    /// Prints the progress of a restore until the reconciled PaxosCluster `is_done`, and returns it. Fails if it needs its user.
    pub(super) fn watch(
        &self,
        is_done: impl Fn(&ClusterObject) -> bool,
    ) -> Result<ClusterObject, PluginError> {
        let (mut last_message, mut last_unstalled) = (String::new(), Instant::now());
        let object = poll_for(Duration::MAX, || {
            let (message, is_stalled) = match self.object() {
                Ok(object) if object.is_reconciled() && is_done(&object) => return Ok(Some(object)),
                Ok(object) => (describe_progress(&object), object.is(ConditionType::Stalled)),
                Err(lasting @ (PluginError::Rejected(_) | PluginError::Response(_))) => return Err(lasting),
                // The API server may be unavailable for a while.
                Err(error) => (error.to_string(), false),
            };
            if !is_stalled {
                last_unstalled = Instant::now();
            } else if last_unstalled.elapsed() > STALL_TIMEOUT {
                return reject(format!("{message}\nThe operator retries; see: {}", self.command("why")));
            }
            print_progress(&mut last_message, &message);
            Ok(None)
        })?;
        Ok(object.unwrap_or_default())
    }

    /// Waits until the cluster is Ready, and describes what was restored.
    pub(super) fn watch_restore(&self, output: Format) -> Result<String, PluginError> {
        eprintln!("The operator continues with {} if you stop this command.", self.name);
        let object = self.watch(|object| object.is(ConditionType::Ready))?;
        print_warnings(&object);
        Ok(output.render(|| self.describe_result(&object), object.raw_status("restore")))
    }

    /// Lets the restore in the status of `object`, and no later one, take over from its source at once.
    pub(super) fn force_takeover(&self, object: &ClusterObject) -> Result<(), PluginError> {
        let restore = object.restore();
        let ids = [restore.new_cluster_id, restore.source_cluster_id.unwrap_or_default()];
        self.annotate(ANNOTATION_FORCE_TAKEOVER, &ids.join("/"))
    }

    fn describe_result(&self, object: &ClusterObject) -> String {
        let (restore, name) = (object.restore(), &self.name);
        let (position, lost) = (describe_position(&restore), &restore.lost_checkpoints);
        let lost = (!lost.is_empty()).then(|| format!("The archive lacked the checkpoints at {lost:?}.\n"));
        match &object.status.cluster_id {
            Some(_) if object.status.restore.is_none() => {
                format!("Nothing was restored: the PVCs of {name} had a log already.\n")
            }
            Some(id) => format!(
                "{name} is restored{position}. Its log has the new id {id}.\n{}",
                lost.unwrap_or_default()
            ),
            None => format!(
                "{name} is a standby{position}. `kubectl synod admin switchover` lets it take over.\n"
            ),
        }
    }
}

pub(super) fn print_warnings(object: &ClusterObject) {
    for warning in object.restore().warnings {
        eprintln!("warning: {warning}");
    }
}

fn describe_progress(object: &ClusterObject) -> String {
    let Some(ready) = object.condition(ConditionType::Ready).filter(|_| object.is_reconciled()) else {
        return "waiting for the operator".to_owned();
    };
    let restore = object.restore();
    let is_routine = ROUTINE.iter().any(|reason| ready.reason == reason.as_str());
    match (restore.phase, &restore.progress) {
        _ if !is_routine => ready.message.clone(),
        (RestorePhase::Done, _) => {
            let voters = object.status.voters.max(1);
            format!("the log is restored, and the other members are being added; voters: {voters}")
        }
        (RestorePhase::Restoring, Some(progress)) => {
            format!("restoring: {}%{}", progress.percent, describe_position(&restore))
        }
        (RestorePhase::Pending, _) => "the first pod is starting".to_owned(),
        _ => ready.message.clone(),
    }
}

/// The last restored entry, such as ` up to index 7 (2026-12-24T14:00:00.000000Z)`; empty if it is not known.
pub(super) fn describe_position(restore: &RestoreStatus) -> String {
    let Some(progress) = &restore.progress else { return String::new() };
    let time = progress.time.as_ref().map(|time| format!(" ({:.6})", time.0)).unwrap_or_default();
    format!(" up to index {}{time}", progress.index)
}
