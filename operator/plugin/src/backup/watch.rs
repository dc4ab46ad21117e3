//! Waits for the operator's restore, and prints its progress.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::{elements, reject, text};
use crate::{Cluster, Format, PluginError, poll_for, print_progress, tables};
use synod_operator::crd::Reason;
use synod_operator::model::names::ANNOTATION_FORCE_TAKEOVER;

/// Time for which a restore may be stalled before the command gives up: the member may still report on an earlier request.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The reasons of `Ready` whose messages are too detailed for progress.
const ROUTINE: [Reason; 4] = [Reason::Bootstrapping, Reason::Restoring, Reason::Configuring, Reason::Growing];

impl Cluster {
    /// Prints the progress of a restore until the reconciled PaxosCluster `is_done`, and returns it. Fails if it needs its user.
    pub(super) fn watch(&self, is_done: impl Fn(&Value) -> bool) -> Result<Value, PluginError> {
        let (mut last_message, mut last_unstalled) = (String::new(), Instant::now());
        let object = poll_for(Duration::MAX, || {
            let object = match self.object() {
                Ok(object) if !tables::is_unreconciled(&object) && is_done(&object) => {
                    return Ok(Some(object));
                }
                Ok(object) => object,
                Err(gone @ PluginError::Rejected(_)) => return Err(gone),
                // The API server may be unavailable for a while.
                Err(error) => json!({ "error": error.to_string() }),
            };
            let message = describe_progress(&object);
            if !is_true(&object, "Stalled") {
                last_unstalled = Instant::now();
            } else if last_unstalled.elapsed() > STALL_TIMEOUT {
                return reject(format!("{message}\nThe operator retries; see: {}", self.command("why")));
            }
            print_progress(&mut last_message, &json!({ "message": message }));
            Ok(None)
        })?;
        Ok(object.unwrap_or_default())
    }

    /// Waits until the cluster is Ready, and describes what was restored.
    pub(super) fn watch_restore(&self, output: Format) -> Result<String, PluginError> {
        eprintln!("The operator continues with {} if you stop this command.", self.name);
        let object = self.watch(|object| is_true(object, "Ready"))?;
        print_warnings(&object);
        Ok(output.render(|| self.describe_result(&object["status"]), &object["status"]["restore"]))
    }

    /// Lets the restore in the status of `object`, and no later one, take over from its source at once.
    pub(super) fn force_takeover(&self, object: &Value) -> Result<(), PluginError> {
        let ids = ["newClusterId", "sourceClusterId"].map(|id| text(&object["status"]["restore"][id]));
        self.annotate(ANNOTATION_FORCE_TAKEOVER, &ids.join("/"))
    }

    fn describe_result(&self, status: &Value) -> String {
        let (restore, name) = (&status["restore"], &self.name);
        let (position, lost) = (describe_position(restore), &restore["lostCheckpoints"]);
        let lost = lost.as_array().map(|_| format!("The archive lacked the checkpoints at {lost}.\n"));
        match status["clusterId"].as_str() {
            Some(_) if restore.is_null() => {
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

/// Whether the operator has recorded a log for a PaxosCluster.
pub(super) fn has_log(object: &Value) -> bool {
    object["status"]["clusterId"].is_string()
}

/// Whether a condition holds for the current spec.
pub(super) fn is_true(object: &Value, kind: &str) -> bool {
    !tables::is_unreconciled(object)
        && tables::condition(&object["status"], kind).is_some_and(|c| c["status"] == "True")
}

pub(super) fn print_warnings(object: &Value) {
    for warning in elements(&object["status"]["restore"]["warnings"]) {
        eprintln!("warning: {}", text(warning));
    }
}

fn describe_progress(object: &Value) -> String {
    let ready = tables::condition(&object["status"], "Ready").filter(|_| !tables::is_unreconciled(object));
    let message = ready.map_or(&object["error"], |ready| &ready["message"]).as_str();
    let message = message.unwrap_or("waiting for the operator");
    let restore = &object["status"]["restore"];
    let is_routine =
        ready.is_some_and(|ready| ROUTINE.iter().any(|reason| ready["reason"] == reason.as_str()));
    match (restore["phase"].as_str(), restore["progress"]["percent"].as_u64()) {
        _ if !is_routine => message.to_owned(),
        (Some("Done"), _) => {
            let voters = object["status"]["voters"].as_u64().unwrap_or_default().max(1);
            format!("the log is restored, and the other members are being added; voters: {voters}")
        }
        (Some("Restoring"), Some(percent)) => format!("restoring: {percent}%{}", describe_position(restore)),
        (None | Some("Pending"), _) => "the first pod is starting".to_owned(),
        _ => message.to_owned(),
    }
}

/// The last restored entry, such as ` up to index 7 (2026-12-24T14:00:00Z)`; empty if it is not known.
pub(super) fn describe_position(restore: &Value) -> String {
    let time = restore["progress"]["time"].as_str().map(|time| format!(" ({time})")).unwrap_or_default();
    restore["progress"]["index"]
        .as_u64()
        .map(|index| format!(" up to index {index}{time}"))
        .unwrap_or_default()
}
