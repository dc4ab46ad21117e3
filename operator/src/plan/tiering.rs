//! Turns tiering on and off, with an entry in the log. docs: design/operator-rules.md, "Tiering".

use super::{Decision, Step, View};
use crate::crd::OperationType;

impl View<'_> {
    /// Whether the status records a backup that edits of the spec cannot take away.
    pub(crate) fn is_backup_pinned(&self) -> bool {
        self.observed.status.history.as_ref().is_some_and(|history| history.pinned_backup.is_some())
    }
}

/// Changes the tiering settings if the leader's differ from the spec. It never waits for the backup, which may need a roll.
pub(super) fn decide(view: &View<'_>) -> Decision {
    let (Some((via, leader)), Some(cluster), Some(tiering)) =
        (view.leader, view.cluster, view.desired.tiering)
    else {
        return Decision::Idle;
    };
    // With tiering the archive has the only copy of evicted files, so an edit of the spec must be unable to take it away.
    let is_allowed = !tiering.is_enabled || view.is_backup_pinned();
    inject!(TieredBeforePin, is_allowed = true);
    if !is_allowed || !view.is_primary() || leader.demoted || leader.tiering.is_none_or(|now| now == tiering)
    {
        return Decision::Idle;
    }
    Decision::step(Step::SetTiering { via, cluster, tiering }, OperationType::Configure, None)
}
