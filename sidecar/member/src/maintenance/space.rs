//! Watches the disk's free space, reports it to the core, and removes what nobody needs any more.

use crate::replica::shared::Shared;
use crate::space::{Space, SpaceLevel};
use crate::storage;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use synod_net::runtime::blocking::run_blocking;

/// Pause between two checks of the free space.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The same while the free space is close to a bound.
const FAST_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Measures the free space, and removes a former member's log if the disk is full.
pub async fn check_space(space: &Space) {
    space.refresh();
    if space.level() >= SpaceLevel::Full {
        let space = space.clone();
        if let Err(error) = run_blocking(move || space.remove_former_log()).await {
            tracing::warn!(%error, "the log of a former member cannot be removed");
        }
    }
}

/// Removes the draft of an unfinished restore whenever the member belongs to a cluster, because it cannot resume it then.
pub async fn remove_obsolete_drafts(shared: Arc<Shared>, dir: PathBuf) {
    let mut identity = shared.identity();
    identity.mark_changed();
    while identity.changed().await.is_ok() {
        if identity.borrow_and_update().cluster.is_none() {
            continue;
        }
        let dir = dir.clone();
        // The draft of a recovery is never resumable.
        let remove = move || storage::is_draft_resumable(&dir).then(|| storage::discard_draft(&dir));
        if let Some(Err(error)) = run_blocking(remove).await {
            tracing::warn!(%error, "an unfinished log cannot be removed: the next start tries again");
        }
    }
}

/// Checks the disk's free space at intervals, passes it to the core with what the peers report about theirs, and
/// publishes the core's decision on appends (docs: reference/reliability.md, fault 11).
pub async fn watch(shared: Arc<Shared>) {
    let space = shared.space();
    let mut reported = None;
    loop {
        check_space(space).await;
        let (handle, volume, full_peers) = (shared.handle(), space.volume(), space.full_peers());
        // A restarted core needs the report again.
        let core = {
            let identity = shared.identity();
            let identity = identity.borrow();
            (identity.member, identity.incarnation)
        };
        let current = Some((core, volume.level, volume.size, full_peers.clone()));
        if current != reported || volume.level != SpaceLevel::Plenty {
            handle.space(volume, space.reserve(), full_peers);
            reported = current;
        }
        let mut summary = handle.watch_summary();
        space.note_decision(summary.borrow_and_update().no_room);
        let is_far_from_limits = space.ensure_ballast() && space.is_far_from_limits();
        tokio::select! {
            () = tokio::time::sleep(if is_far_from_limits { CHECK_INTERVAL } else { FAST_CHECK_INTERVAL }) => {}
            Ok(()) = summary.changed() => {}
        }
    }
}
