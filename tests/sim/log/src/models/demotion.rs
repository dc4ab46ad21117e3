//! A demoted log changes nothing that its successor would lack (docs: design/backup.md, "Demotion").

use super::transition::Transition;
use crate::violation::{Violation, ensure};
use synod_log::backup::DemotionPhase;
use synod_log::backup::DemotionPhase::{Committed, Forced, Prepared};
use synod_log::value::{DemotionOperation, Operation};
use synod_log::{ApplyError, ClusterId};

#[derive(Debug, Default)]
pub(super) struct DemotionModel {
    current: Option<(DemotionPhase, ClusterId)>,
    dismissed: Vec<ClusterId>,
}

impl DemotionModel {
    pub(super) fn check(&mut self, step: &Transition<'_>) -> Result<(), Violation> {
        let Transition { before, after, command, .. } = step;
        if self.current.is_some() {
            let is_frozen = step.entries.is_empty()
                && before.log_time() == after.log_time()
                && before.locks() == after.locks()
                && before.schedules() == after.schedules()
                && before.consumers().positions() == after.consumers().positions()
                && !matches!(step.accepted(), Some((Operation::Queue(_) | Operation::Checkpoint(_), _)));
            ensure!(is_frozen, "a demoted log accepts no writes", "{command:?}");
        } else {
            let is_rejected = matches!(step.outcome(), Some((_, Err(ApplyError::Demoted(_)))));
            ensure!(!is_rejected, "only a demoted log rejects writes", "{command:?}");
        }
        if let Some((Operation::Demotion(operation), _)) = step.outcome() {
            self.apply(*operation);
        }
        let found = after.demotions().current().map(|demotion| (demotion.phase, demotion.successor));
        ensure!(found == self.current, "a demotion follows its phases", "{found:?} after {command:?}");
        Ok(())
    }

    fn apply(&mut self, operation: DemotionOperation) {
        match (operation, self.current) {
            (DemotionOperation::Prepare(successor), None) => {
                self.current = Some((Prepared, successor));
                self.dismissed.retain(|dismissed| *dismissed != successor);
            }
            (DemotionOperation::Commit(successor), Some((Prepared, own))) if own == successor => {
                self.current = Some((Committed, successor));
            }
            (DemotionOperation::Abort(successor), Some((Prepared, own))) if own == successor => {
                self.current = None
            }
            (DemotionOperation::Force { successor, .. }, None | Some((Prepared, _)))
                if !self.dismissed.contains(&successor) =>
            {
                self.current = Some((Forced, successor));
            }
            (DemotionOperation::Resume(successor), _) => {
                self.current.take_if(|(_, own)| *own == successor);
                self.dismissed.push(successor);
            }
            _ => {}
        }
    }
}
