//! Backup and restore of this member's log (docs: reference/backup.md). The archive itself is `synod-archive`.
//!
//! ```text
//!  control        reloads the settings, samples the log's position, proposes changes of the trim hold
//!  upload         slots, checkpoints, snapshots and the heartbeat          | each on a thread of its own,
//!  maintenance    merging, expiry and verification                         | and only while it has work
//!  remote_copies  reads history files back, and repairs them               |
//!  termination    tells an archive that the log has left it                |
//!  tier           ranged reads of history files                            |
//!  restore        of an uninitialized member, also as a standby            |
//! ```
//! None of them is on the path of an append: they read from views of the disk, as the scrubber does. The control loop
//! never waits for the store, so the hold can be released while the store hangs.

mod config;
mod control;
mod fingerprint;
mod inspections;
mod ledger_file;
mod locations;
mod maintenance;
mod remote_copies;
mod restore;
mod sink;
mod source;
mod state;
mod successor;
mod termination;
mod tier;
mod upload;

pub use config::{BackupConfig, ConfigSource, WhenBehind};
pub use inspections::{Inspection, Inspector};
pub use locations::remembered_locations;
pub use restore::{RestoreOrder, RestorePhase, RestoreStatus, Restorer};
pub use sink::DraftSink;
pub use source::MemberSource;
pub use state::{BackupStatus, HoldStatus};

use crate::maintenance::checkpoints::Checkpoints;
use crate::maintenance::replacement::LogReplacement;
use crate::replica::files::tier::Tier;
use crate::replica::shared::Shared;
use parking_lot::Mutex;
use state::{Job, State};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use synod_archive::{Error, Location, Traffic};
use synod_net::runtime::task::spawn;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tracing::Instrument;

/// How long a member that shuts down may take to upload what the archive lacks. It is constant, like the pod's grace period.
const FINAL_UPLOAD_TIMEOUT: Duration = Duration::from_secs(10);

/// The backup of one member; clones share it.
#[derive(Clone, Debug)]
pub struct Backup {
    state: Arc<State>,
    uploads: Arc<Mutex<Option<JoinHandle<()>>>>,
    restorer: Arc<OnceLock<Restorer>>,
}

impl Backup {
    /// Starts the tasks, which end when the member closes its connections.
    pub async fn start(checkpoints: Checkpoints, source: ConfigSource) -> Backup {
        let state = Arc::new(State::new(checkpoints));
        // A log that was replaced while it was down must know that before it gets its first request.
        if let Ok(file) = source.load().await {
            state
                .shared()
                .handle()
                .expect_demotion(file.takeover.and_then(|takeover| takeover.demotion_of(&state)));
        }
        spawn(control::run(state.clone(), source).in_current_span());

        spawn(maintenance::run(state.clone()).in_current_span());
        spawn(remote_copies::run(state.clone()).in_current_span());
        let uploads = spawn(upload::run(state.clone()).in_current_span());
        Backup { state, uploads: Arc::new(Mutex::new(Some(uploads))), restorer: Arc::default() }
    }

    /// Starts the task that restores the member called `name` in `data_dir`. `replacements` go to its supervisor.
    pub fn restorer(
        &self,
        data_dir: PathBuf,
        name: String,
        replacements: mpsc::Sender<LogReplacement>,
    ) -> Restorer {
        self.restorer
            .get_or_init(|| Restorer::start(self.state.clone(), data_dir, name, replacements))
            .clone()
    }

    /// Starts the task that reads history files from the archive.
    pub fn start_tier(&self) -> Arc<dyn Tier> {
        Arc::new(tier::ArchiveTier::start(self.state.clone()))
    }

    /// The state of the restore, while this member is a standby.
    pub fn standby(&self) -> Option<RestoreStatus> {
        let status = self.restorer.get()?.status()?;
        (status.is_standby && !matches!(status.phase, RestorePhase::Done(_))).then_some(status)
    }

    /// The member.
    pub fn shared(&self) -> &Shared {
        self.state.shared()
    }

    /// The state of the backup; `None` if none is configured.
    pub fn status(&self) -> Option<BackupStatus> {
        self.state.status()
    }

    /// Where the backup is; `None` if none is configured.
    pub(crate) fn location(&self) -> Option<Location> {
        self.state.config.borrow().as_ref().map(|config| config.location.clone())
    }

    /// The requests to the store since the start.
    pub fn traffic(&self) -> &Traffic {
        &self.state.traffic
    }

    /// Uploads everything that was acknowledged so far, and a heartbeat.
    pub async fn flush(&self) -> Result<(), Error> {
        let unconfigured = || Error::config("config", "this member has no backup");
        self.state.config.borrow().as_ref().ok_or_else(unconfigured)?;
        let (reply, response) = oneshot::channel();
        {
            let mut progress = self.state.progress.lock();
            progress.flushes.retain(|waiting| !waiting.is_closed());
            progress.flushes.push(reply);
        }
        response.await.unwrap_or_else(|_| Err(Error::local("the backup's settings have changed: retry")))
    }

    /// Lets objects expire again after the volumes were cloned or moved.
    pub async fn claim(&self) -> Result<(), Error> {
        let config = self.state.config.borrow().clone();
        let (config, cluster) = config
            .zip(self.shared().cluster())
            .ok_or_else(|| Error::config("config", "this member has no backup"))?;
        let job = Job { state: self.state.clone(), config, cluster };
        let (member, fingerprint) = fingerprint::own_volume(&job).await?;
        job.open()?.claim(member, fingerprint).await
    }

    /// Uploads the rest of the log and this member's stop marker. No client may get a response after the call.
    pub async fn stop(&self) {
        self.state.is_finishing.send_replace(true);
        let Some(uploads) = self.uploads.lock().take() else { return };
        if tokio::time::timeout(FINAL_UPLOAD_TIMEOUT, uploads).await.is_err() {
            tracing::warn!("the last upload did not finish in time: the archive may lack the end of the log");
        }
    }
}
