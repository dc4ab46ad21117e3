//! `status.history`, which pins the backup of a tiered log. docs: design/operator-rules.md, "Tiering".

use super::backup::{is_leader_archiving, leader_state};
use crate::crd::{HistoryStatus, PaxosClusterStatus, Reason};
use crate::model::backup::BackupProblem;
use crate::model::rejection::Rejection;
use crate::plan::View;

/// The leader's report, or else the last one. `status` must have the restore that this reconcile has recorded.
pub(super) fn history_status(view: &View<'_>, status: &PaxosClusterStatus) -> Option<HistoryStatus> {
    let reported =
        view.leader.filter(|(_, leader)| leader.tiering.is_some()).map(|(_, leader)| &leader.history);
    let mut history = reported.or(status.history.as_ref()).cloned().unwrap_or_default();
    let is_in_use = history.tiered || (history.depends_on_archive && !mutant!(PinReleasedBeforeRecall));
    let is_needed = is_in_use || view.desired.is_tiered();
    let is_pinned = if view.is_backup_pinned() {
        is_needed || (reported.is_none() && !mutant!(PinReleasedWithoutLeader))
    } else {
        // A restore copies into the archive before there is a leader.
        let is_restoring = view.cluster.is_none() && status.restore.is_some();
        // A wrong URL must stay correctable.
        is_needed && (is_restoring || is_leader_archiving(view) || mutant!(UnprovenBackupPinned))
    };
    history.pinned_backup = view.desired.spec.backup.clone().filter(|_| is_pinned);
    (is_needed || is_pinned).then_some(history)
}

/// Reports adopted volumes whose evicted entries are in an archive that the spec does not lead to.
pub(super) fn missing_archive(view: &View<'_>) -> Option<Rejection> {
    let (_, leader) = view.leader?;
    let problem = leader_state(view).and_then(|(_, state)| state.problem.as_ref());
    let is_missing = view.desired.backup.is_none()
        || problem.is_some_and(|p| p.reason != BackupProblem::STORE_UNAVAILABLE);
    (leader.history.depends_on_archive && !view.is_backup_pinned() && is_missing).then(|| Rejection {
        reason: Reason::InvalidSpec,
        message: "the log on these volumes is tiered, and its older entries cannot be read without their archive: set \
                  spec.backup and spec.history as they were"
            .into(),
    })
}
