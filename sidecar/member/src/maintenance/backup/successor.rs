//! Demotes a log whose backup file names its successor (docs: reference/backup.md, "Takeover").

use super::config::ForcedTakeover;
use super::state::State;
use synod_log::backup::{Demotion, DemotionPhase};
use synod_log::value::{DemotionOperation, Operation};
use synod_log::{Index, SystemState};
use tokio::time::Instant;

impl ForcedTakeover {
    /// The demotion that it calls for, if it is about this member's log.
    pub(super) fn demotion_of(self, state: &State) -> Option<Demotion> {
        let demotion =
            Demotion { phase: DemotionPhase::Forced, successor: self.successor, index: Index(self.index) };
        (state.shared().cluster() == Some(self.source)).then_some(demotion)
    }
}

/// Has this member reject writes until the log is demoted, or has dismissed the successor, and proposes that demotion.
pub(super) async fn enforce(state: &State, takeover: Option<ForcedTakeover>, deadline: Instant) {
    let handle = state.shared().handle();
    let Some(demotion) = takeover.and_then(|takeover| takeover.demotion_of(state)) else {
        return handle.expect_demotion(None);
    };
    let Demotion { successor, index, .. } = demotion;
    let is_settled = move |log: &SystemState| {
        let is_final =
            log.demotions().current().is_some_and(|current| current.phase != DemotionPhase::Prepared);
        is_final || log.demotions().dismissed().contains(&successor)
    };
    if matches!(handle.inspect(is_settled).await, Ok(Some(true))) {
        return handle.expect_demotion(None);
    }
    handle.expect_demotion(Some(demotion));
    let operation = Operation::Demotion(DemotionOperation::Force { successor, index });
    if handle.propose_and_wait(operation, Some(deadline)).await.is_ok() {
        tracing::warn!(%successor, "the backup file names a successor: see `synod admin demotion status`");
    }
}
