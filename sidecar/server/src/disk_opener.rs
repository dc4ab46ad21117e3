//! Opens the disk at a start, and waits for space if it is full
//! (docs: design/storage.md, "A full disk").

use crate::config::Config;
use crate::error::StartError;
use crate::grpc::server;
use std::time::Duration;
use synod_api::admin::Access;
use synod_api::health::Health;
use synod_api::listen;
use synod_member::maintenance::space::check_space;
use synod_member::space::{self, Space};
use synod_member::storage::{self, Opened, StorageError, inodes};
use synod_net::connections::{Incoming, KnownPeers, Limits};
use synod_net::runtime::blocking::run_blocking;
use synod_net::tls::Tls;
use tokio::time::Instant;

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

pub(crate) async fn open_disk(config: &Config) -> Result<Opened, StorageError> {
    let (dir, cluster) = (config.data_dir.clone(), config.cluster);
    let options =
        storage::Options { cache_bytes: config.memory_budget.database_pages(), ..Default::default() };
    let opening = tokio::task::spawn_blocking(move || storage::open_member(&dir, cluster, options));
    opening.await.map_err(|e| StorageError::Damaged { what: "the data directory", why: e.to_string() })?
}

/// Finishes a recovery that was decided when the last process ended.
async fn finish_recovery(config: &Config) -> Result<(), StorageError> {
    let dir = config.data_dir.clone();
    run_blocking(move || storage::finish_replacement(&dir)).await
}
