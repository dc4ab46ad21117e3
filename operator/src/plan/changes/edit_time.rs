//! When the queues were declared.
//!
//! Producers may be released with the spec, and append before the operator gets to the edit: it may be down or paused, or the log
//! may just be waking. The API server records the time of each edit in the managed fields, so the new jobs can start there.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ManagedFieldsEntry, ObjectMeta, Time};
use k8s_openapi::jiff::{SignedDuration, Timestamp};

use crate::crd::PaxosCluster;

/// Reduces the managed fields, which are large, to the time of the last edit by a manager of `spec.queues`.
pub fn retain_last_edit(metadata: &mut ObjectMeta) {
    let time = last_edit(metadata);
    metadata.managed_fields = time.is_some().then(|| vec![ManagedFieldsEntry { time, ..Default::default() }]);
}

/// The time of the last edit by a manager of `spec.queues`, also after [`retain_last_edit`].
pub fn last_edit(metadata: &ObjectMeta) -> Option<Time> {
    let mut last = None;
    for entry in metadata.managed_fields.as_ref()? {
        let manages_queues = match &entry.fields_v1 {
            Some(fields) => fields.0["f:spec"]["f:queues"].is_object(),
            // The entry that `retain_last_edit` has left.
            None => true,
        };
        if manages_queues {
            last = last.max(entry.time.clone());
        }
    }
    last
}

/// Since when the spec has had the queues that it has now, if the log does not know of them yet. `None` stands for now.
pub fn declared_at(cluster: &PaxosCluster) -> Option<Timestamp> {
    let status = cluster.status.as_ref()?;
    let edit = last_edit(&cluster.metadata);
    if let Some(jobs) = &status.jobs {
        if let Some(Time(deferred_since)) = &jobs.deferred_since {
            return Some(*deferred_since);
        }
        // An edit that only removes a field leaves no time, and must not get that of an earlier edit.
        let is_new_edit = jobs.observed_edit.is_some() && jobs.observed_edit < edit;
        if !is_new_edit && !jobs.queues.is_empty() {
            return None;
        }
    }
    // The time is cut to whole seconds. It is rounded up, so that no entry from before the edit becomes a job.
    let Time(edited_at) = edit?;
    edited_at.checked_add(SignedDuration::from_secs(1)).ok()
}

/// A warning for added types if the operator has missed several edits: Kubernetes keeps only the time of the last one.
pub fn uncertain_start(cluster: &PaxosCluster) -> Option<String> {
    let status = cluster.status.as_ref()?;
    let jobs = status.jobs.as_ref();
    let compared = jobs.map(|jobs| jobs.observed_generation).or(status.observed_generation)?;
    let missed = cluster.metadata.generation? - compared;
    if missed < 2 || jobs.is_some_and(|jobs| jobs.deferred_since.is_some()) {
        return None;
    }
    Some(format!(
        "the spec was edited {missed} times before its queues could be applied, so added types start at the last edit, {}. If \
         their jobs were appended before that, replay them with `synod queue update NAME --after INDEX`",
        declared_at(cluster)?
    ))
}
