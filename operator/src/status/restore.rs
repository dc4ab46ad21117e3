//! `status.restore`.

use crate::crd::{PaxosClusterStatus, RestoreMode, RestorePhase, RestoreStatus};
use crate::plan::{RESTORE_ORDINAL, Step, View};

/// Updates it from the member's report, and records the step that was taken.
pub(super) fn update(status: &mut PaxosClusterStatus, view: &View<'_>, step: Option<&Step>) {
    if let Some(order) = status.restore.as_mut().filter(|_| view.cluster.is_none()) {
        add_report(order, view);
    }
    match (step, &mut status.restore) {
        (Some(Step::RecordRestore { cluster, member, own_archive }), order) => {
            let from = view.desired.restore.as_ref();
            let own = view.desired.backup.as_ref().filter(|_| *own_archive).map(|own| &own.location);
            let is_standby = order.as_ref().is_some_and(|order| order.was_standby)
                || from.is_some_and(|from| from.standby);
            *order = Some(RestoreStatus {
                source: own.or(from.map(|from| &from.location)).map(ToString::to_string).unwrap_or_default(),
                new_cluster_id: cluster.to_string(),
                member_id: member.to_string(),
                own_archive: *own_archive,
                was_standby: is_standby && !own_archive,
                ..RestoreStatus::default()
            });
        }
        (Some(Step::Restore(request)), Some(order)) => {
            order.source = request.location.to_string();
            order.mode = Some(request.mode);
            order.requested_generation = Some(view.observed.generation);
            order.request_hash = Some(request.digest());
            order.own_archive &= !view.observed.ignores_archive;
            order.was_standby |= request.mode == RestoreMode::Standby;
        }
        (Some(Step::CompleteRestore { cluster }), Some(order)) => {
            status.cluster_id = Some(cluster.to_string());
            (order.phase, order.reason) = (RestorePhase::Done, String::new());
            (order.lag_seconds, order.source_silence_seconds, order.confirmation) = (None, None, None);
        }
        // A volume with another log has appeared.
        (Some(Step::Adopt { .. }), order) => *order = None,
        _ => {}
    }
    if let Some(order) = status.restore.as_mut().filter(|_| status.cluster_id.is_none()) {
        order.confirmation = view.restore_confirmation(order);
    }
}

fn add_report(order: &mut RestoreStatus, view: &View<'_>) {
    let state = view.restore_state();
    order.lag_seconds = state.map(|state| state.lag_seconds);
    order.source_silence_seconds = state.map(|state| state.source_silence_seconds);
    // A member that missed one request may still be restoring.
    if view.observed.backups.contains_key(&RESTORE_ORDINAL) || view.observed.pods.is_empty() {
        order.phase = view.restore_phase();
        order.reason = state.and_then(|s| Some(s.problem.as_ref()?.reason.clone())).unwrap_or_default();
        order.progress = state.map(|state| state.progress.clone());
    }
    if let Some(state) = state {
        order.source_cluster_id = state.source.map(|id| id.to_string());
        order.lost_checkpoints = state.lost_checkpoints.clone();
        order.source_demotion = state.source_demotion.clone();
        order.warnings = override_warning(order, view).into_iter().chain(state.warnings.clone()).collect();
    }
}

fn override_warning(order: &RestoreStatus, view: &View<'_>) -> Option<String> {
    Some(format!(
        "spec.restoreFrom is ignored, because this cluster has archived a log of its own in {}, which is restored instead. \
         To use {}, run {} before the log is created",
        view.overriding_directory(order)?,
        view.desired.restore.as_ref()?.location,
        view.ignore_archive_command()
    ))
}
