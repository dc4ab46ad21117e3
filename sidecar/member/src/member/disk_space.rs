//! What a member does about a full disk: it waits for space before it starts, and reports its space to the core
//! (docs: storage.md, "A full disk").

use super::{Config, StartError, finish_recovery, open_disk, server};
use crate::checkpoints::blocking;
use crate::connections::{Incoming, KnownPeers, Limits};
use crate::server::admin::Access;
use crate::server::health::Health;
use crate::server::listen;
use crate::shared::Shared;
use crate::space::{self, Room, Space};
use crate::storage::{Opened, StorageError, inodes};
use crate::tls::Tls;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Pause between two checks of the free space: close to a bound, and otherwise.
const SPACE_PAUSES: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));
/// Pause between two checks while a member waits for space.
const WAITING_PAUSE: Duration = Duration::from_millis(250);
/// Time after which a start is tried again although no more space is free: a quota does not show there.
const RETRY: Duration = Duration::from_secs(30);

/// A member whose disk is not open yet.
pub(super) struct Starting<'a> {
    pub(super) config: &'a Config,
    pub(super) space: &'a Space,
    pub(super) health: &'a Health,
    pub(super) tls: Option<&'a Tls>,
    /// The limits of the admin port.
    pub(super) limits: Limits,
}

impl Starting<'_> {
    /// Opens the disk, as soon as it has space for that. A process that ended instead could not be asked why, and a kubelet
    /// would start it again only minutes after there is space. docs: decisions/0101.
    pub(super) async fn open(&self) -> Result<Opened, StartError> {
        let mut told = false;
        loop {
            // If the file cannot be removed, opening the disk reports why.
            drop(self.space.give_up_ballast());
            if self.space.is_enough_to_start() {
                let opening = async {
                    finish_recovery(self.config).await?;
                    open_disk(self.config).await
                };
                match opening.await {
                    Err(StorageError::Full { .. }) => {}
                    opened => return Ok(opened?),
                }
            }
            let dir = &self.config.data_dir;
            let why = format!(
                "the disk of {} is full, and the member starts when there is space: make the volume larger or free space{}",
                dir.display(),
                inodes::advice(dir)
            );
            if !std::mem::replace(&mut told, true) {
                tracing::error!("{why}");
            }
            self.health.set_wait_reason(Some(why.clone()));
            tokio::select! {
                () = self.more_space() => {}
                Err(error) = self.reject_all(why) => return Err(error),
            }
            self.health.set_wait_reason(None);
        }
    }

    /// Resolves when another try may succeed.
    async fn more_space(&self) {
        let dir = &self.config.data_dir;
        let left = || (space::free(dir), inodes::left(dir));
        let ((bytes, files), began) = (left(), Instant::now());
        loop {
            look(self.space).await;
            tokio::time::sleep(WAITING_PAUSE).await;
            let now = left();
            if self.space.is_enough_to_start() && (now.0 > bytes || now.1 > files || began.elapsed() >= RETRY)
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
        let incoming = Incoming::new(listen::tcp(address).await?, self.limits, tls, KnownPeers::default());
        // Only a server that has a signal for its end takes its connections with it.
        let serving =
            server().serve_with_incoming_shutdown(service, incoming.stream(), std::future::pending());
        if let Err(error) = serving.await {
            tracing::error!(%error, "a listener ended");
        }
        Ok(())
    }
}

/// Checks the free space, and makes more of it if it is needed and can be had.
async fn look(space: &Space) {
    space.look();
    if space.room() >= Room::Full {
        let space = space.clone();
        if let Err(error) = blocking(move || space.give_up_former_log()).await {
            tracing::warn!(%error, "the log of a former member cannot be removed");
        }
    }
}

/// Checks the disk's free space at intervals, passes it to the core with what the peers report about theirs, and
/// publishes the core's decision on appends (docs: reliability.md, fault 11).
pub(super) async fn watch(shared: Arc<Shared>) {
    let space = shared.space();
    let mut reported = None;
    loop {
        look(space).await;
        let (handle, volume, full_peers) = (shared.handle(), space.volume(), space.full_peers());
        // A core that starts again knows nothing of it.
        let core = {
            let identity = shared.identity();
            let identity = identity.borrow();
            (identity.member, identity.incarnation)
        };
        let current = Some((core, volume.room, volume.size, full_peers.clone()));
        if current != reported {
            handle.space(volume, full_peers);
            reported = current;
        }
        let mut facts = handle.facts();
        space.note_decision(facts.borrow_and_update().no_room);
        let is_far = space.keep_ballast() && space.is_far();
        tokio::select! {
            () = tokio::time::sleep(if is_far { SPACE_PAUSES.1 } else { SPACE_PAUSES.0 }) => {}
            Ok(()) = facts.changed() => {}
        }
    }
}
