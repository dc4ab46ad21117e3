//! What a member does about a full disk: it waits for space before it starts, and reports its space to the core
//! (docs: design/storage.md, "A full disk").

use super::{Config, StartError, finish_recovery, open_disk, server};
use crate::admin::Access;
use crate::health::Health;
use crate::listen;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use synod_member::replica::shared::Shared;
use synod_member::storage::{self, Opened, StorageError, inodes};
use synod_net::connections::{Incoming, KnownPeers, Limits};
use synod_net::runtime::blocking::run_blocking;
use synod_net::runtime::space::{self, Space, SpaceLevel};
use synod_net::tls::Tls;
use tokio::time::Instant;

/// Pause between two checks of the free space.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The same while the free space is close to a bound.
const FAST_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Pause between two checks while a member waits for space.
const WAIT_INTERVAL: Duration = Duration::from_millis(250);
/// Time after which a start is tried again although no more space is free: free space does not reflect quotas.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// A member whose disk is not open yet.
pub(super) struct DiskOpener<'a> {
    pub(super) config: &'a Config,
    pub(super) space: &'a Space,
    pub(super) health: &'a Health,
    pub(super) tls: Option<&'a Tls>,
    /// The limits of the admin port.
    pub(super) limits: Limits,
}

impl DiskOpener<'_> {
    /// Opens the disk, waiting for space if necessary. A process that exited instead could not report why, and the
    /// kubelet's backoff would delay its restart by minutes. docs: design/storage.md, "Full disks".
    pub(super) async fn open(&self) -> Result<Opened, StartError> {
        let mut logged = false;
        loop {
            // If the file cannot be removed, opening the disk reports why.
            drop(self.space.release_ballast());
            if self.space.is_enough_to_start() {
                let opening = async {
                    finish_recovery(self.config).await?;
                    open_disk(self.config).await
                };
                match opening.await {
                    Err(StorageError::Full { .. }) => {}
                    opened => {
                        // Only now is it certain that no other process writes them.
                        let (opened, dir) = (opened?, self.config.data_dir.clone());
                        synod_files::history::folder(&dir)
                            .remove_unfinished()
                            .map_err(|error| StorageError::Unusable { dir, error })?;
                        return Ok(opened);
                    }
                }
            }
            let dir = &self.config.data_dir;
            let why = format!(
                "the disk of {} is full, and the member starts when there is space: make the volume larger or free space{}",
                dir.display(),
                inodes::advice(dir)
            );
            if !std::mem::replace(&mut logged, true) {
                tracing::error!("{why}");
            }
            self.health.set_wait_reason(Some(why.clone()));
            tokio::select! {
                () = self.wait_for_space() => {}
                Err(error) = self.reject_all(why) => return Err(error),
            }
            self.health.set_wait_reason(None);
        }
    }

    /// Resolves when another try may succeed.
    async fn wait_for_space(&self) {
        let dir = &self.config.data_dir;
        let left = || (space::free_bytes(dir), inodes::free_count(dir));
        let ((bytes, files), began) = (left(), Instant::now());
        loop {
            check_space(self.space).await;
            tokio::time::sleep(WAIT_INTERVAL).await;
            let now = left();
            if self.space.is_enough_to_start()
                && (now.0 > bytes || now.1 > files || began.elapsed() >= RETRY_INTERVAL)
            {
                return;
            }
        }
    }

    /// Tells the operator why the member does not start. The port and its connections close when this is dropped.
    async fn reject_all(&self, why: String) -> Result<(), StartError> {
        let Some(address) = self.config.admin_listen else { return Ok(()) };
        let tls = self.tls.cloned();
        let service = Access::for_port(tls.as_ref()).disk_full_service(why);
        let incoming =
            Incoming::new(listen::listen_tcp(address).await?, self.limits, tls, KnownPeers::default());
        // Only a server with a shutdown signal closes its connections when it is dropped.
        let serving =
            server().serve_with_incoming_shutdown(service, incoming.stream(), std::future::pending());
        if let Err(error) = serving.await {
            tracing::error!(%error, "a listener ended");
        }
        Ok(())
    }
}

/// Measures the free space, and removes a former member's log if the disk is full.
async fn check_space(space: &Space) {
    space.refresh();
    if space.level() >= SpaceLevel::Full {
        let space = space.clone();
        if let Err(error) = run_blocking(move || space.remove_former_log()).await {
            tracing::warn!(%error, "the log of a former member cannot be removed");
        }
    }
}

/// Removes the draft of an unfinished restore whenever the member belongs to a cluster, because it cannot resume it then.
pub(super) async fn remove_obsolete_drafts(shared: Arc<Shared>, dir: PathBuf) {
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
pub(super) async fn watch(shared: Arc<Shared>) {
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
