//! Whether a standby that has once caught up can still take over without loss.

use super::{Blocker, BlockerKind, View};
use crate::crd::{DemotionPhase, RestoreStatus};
use crate::model::backup::{ArchiveLocation, RestoreState};

/// Silence after which the source counts as dead, in seconds. A running one writes to its archive each minute.
const MAX_SILENCE_SECONDS: i64 = 180;
/// Time for which a standby may be behind the archive, in seconds.
const MAX_LAG_SECONDS: i64 = 60;

/// What a standby waits for. The messages have no positions, which would have the status written for each.
pub(super) fn blocker(
    view: &View<'_>,
    order: &RestoreStatus,
    at: &ArchiveLocation,
    state: &RestoreState,
) -> Blocker {
    let name = &view.desired.name.name;
    let switchover = format!(
        "kubectl synod admin switchover {} --to {name}",
        at.name.rsplit('/').next().unwrap_or_default()
    );
    let force = format!("`kubectl synod admin promote {name} --force`");
    let stale = |why: String| Blocker::new(BlockerKind::StandbyStale, why);
    let is_lagging = state.lag_seconds > MAX_LAG_SECONDS;
    inject!(LaggingStandbyReady, is_lagging = false);
    if is_lagging {
        return stale(format!(
            "the standby has been behind {at} for over {MAX_LAG_SECONDS} s (status.restore.lagSeconds): check the store, \
             and the pod's disk and CPU"
        ));
    }
    // A standby that has all of the archive is still behind if its source no longer uploads.
    let is_source_silent = state.source_silence_seconds >= MAX_SILENCE_SECONDS;
    inject!(SilentSourceIgnored, is_source_silent = false);
    if is_source_silent {
        return stale(format!(
            "the source has written nothing to {at} for {MAX_SILENCE_SECONDS} s or more: it is down, or its backup fails or \
             has moved. If it is lost, run {force}"
        ));
    }
    match &state.source_demotion {
        Some(demotion) if demotion.successor == order.new_cluster_id => Blocker::new(
            BlockerKind::Standby,
            format!(
                "a switchover to this standby is in progress; if it was interrupted, run `{switchover}` again"
            ),
        ),
        Some(demotion) if demotion.phase != DemotionPhase::Prepared => stale(format!(
            "the source of {at} is demoted in favour of the log {}: point spec.restoreFrom at that log; if it is lost, \
             run {force}",
            demotion.successor
        )),
        _ if view.desired.restore.as_ref().is_some_and(|from| !from.standby) => Blocker::new(
            BlockerKind::RestoreBlocked,
            format!(
                "spec.restoreFrom.standby is false, but that does not promote a standby, which still follows {at}: run \
                 `{switchover}`; or, if the source is lost, {force}"
            ),
        ),
        _ => Blocker::new(BlockerKind::Standby, format!("the standby follows {at}")),
    }
}
