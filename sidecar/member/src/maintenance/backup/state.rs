//! What the tasks of a backup share, and the status that follows from it.

use super::config::BackupConfig;
use crate::maintenance::checkpoints::Checkpoints;
use crate::replica::shared::Shared;
use parking_lot::Mutex;
use std::collections::{BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use synod_archive::{
    Archive, Error, HistoryFinder, LogView, Position, RetryPolicy, Summary, Traffic, Verification,
};
use synod_log::history::{HistoryFile, Range};
use synod_net::runtime::blocking::run_blocking;
use synod_paxos::{ClusterId, Index, Slot};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;
use tracing::Instrument;

/// The state of one member's backup.
#[derive(Debug)]
pub(super) struct State {
    pub(super) checkpoints: Checkpoints,
    /// The settings in force; `None` if there is no backup, or no valid settings were read yet.
    pub(super) config: watch::Sender<Option<Arc<BackupConfig>>>,
    /// Whether the member shuts down.
    pub(super) is_finishing: watch::Sender<bool>,
    /// The version of the settings in force, and why the file cannot be used now.
    pub(super) file: Mutex<(String, Option<Error>)>,
    pub(super) progress: Mutex<Progress>,
    pub(super) traffic: Arc<Traffic>,
    /// The versions of the remote files that a read or a listing has missed, until they are checked.
    pub(super) suspects: Mutex<BTreeSet<u64>>,
}

/// What is known about the archive at one destination.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// Identifies the archive; see [`synod_archive::Location::destination`].
    pub(super) destination: Option<u64>,
    /// The last sample of the log.
    pub(super) view: Option<LogView>,
    /// Positions that the archive is not known to have, oldest first, each with the time at which it was sampled.
    pub(super) samples: VecDeque<(Instant, Position)>,
    /// The archive has this member's slots up to this one.
    pub(super) uploaded: Slot,
    /// When that was determined.
    pub(super) checked: Option<Instant>,
    /// The snapshot point to which the hold may be raised.
    pub(super) archived: Slot,
    /// The version of the manifest whose files the archive has.
    pub(super) archived_history: u64,
    /// A remote file that the last listing lacked.
    pub(super) unlisted_history: Option<Range>,
    pub(super) summary: Option<Summary>,
    /// The other branch or log that competes with this one.
    pub(super) conflict: Option<Error>,
    /// The last error of an upload, and since when they fail.
    pub(super) failure: Option<Outage>,
    /// The error of the last merge, expiry or verification that could not be completed.
    pub(super) maintenance_failure: Option<Outage>,
    /// The same for reading history files back.
    pub(super) tier_failure: Option<Outage>,
    pub(super) verification: Option<Verification>,
    /// Callers that wait for an upload.
    pub(super) flushes: Vec<oneshot::Sender<Result<(), Error>>>,
}

/// Whether trimming waits for the archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HoldStatus {
    /// The backup does not hold back trimming.
    None,
    /// Trimming waits for the archive, which keeps up.
    Current,
    /// Trimming waits for the archive, which lags.
    Behind,
}

/// A member's view of its backup.
#[derive(Clone, Debug)]
pub struct BackupStatus {
    /// The version of the configuration in force.
    pub config_version: String,
    /// What the archive holds, once it has been listed.
    pub summary: Option<Summary>,
    /// Age of the oldest slot that the archive lacks; at a follower, as of its last listing.
    pub lag: Duration,
    /// The current error, and for how long there have been errors.
    pub failure: Option<(Error, Duration)>,
    /// Why this log must not write to the archive.
    pub conflict: Option<Error>,
    /// Whether trimming waits for the archive.
    pub hold: HoldStatus,
    /// The result of the last verification.
    pub verification: Option<Verification>,
}

/// One backup of one log: the settings and the cluster id for which a task works.
#[derive(Clone, Debug)]
pub(super) struct Job {
    pub(super) state: Arc<State>,
    pub(super) config: Arc<BackupConfig>,
    pub(super) cluster: ClusterId,
}

impl Progress {
    /// Age of the oldest slot that the archive is not known to have.
    pub(super) fn backlog_age(&self, now: Instant) -> Option<Duration> {
        self.samples.front().map(|(sampled, _)| now.saturating_duration_since(*sampled))
    }

    /// Forgets everything about another destination.
    pub(super) fn reset_for(&mut self, destination: Option<u64>) {
        if self.destination != destination {
            *self = Progress { destination, ..Progress::default() };
        }
    }
}

impl State {
    pub(super) fn new(checkpoints: Checkpoints) -> State {
        let (config, is_finishing) = (watch::Sender::new(None), watch::Sender::new(false));
        let (file, progress, traffic, suspects) = Default::default();
        State { checkpoints, config, is_finishing, file, progress, traffic, suspects }
    }

    pub(super) fn shared(&self) -> &Arc<Shared> {
        self.checkpoints.shared()
    }

    pub(super) fn data_dir(&self) -> PathBuf {
        self.shared().handle().history_store().data_dir().to_owned()
    }

    /// Rebuilds a lost history file from the archive's older objects, and returns whether the archive has it now.
    pub(super) async fn rebuild(&self, archive: &Archive, file: &HistoryFile) -> Result<bool, Error> {
        // The inputs take about as much space as the output, and appends need the rest more.
        if !self.shared().space().has_room_to_fetch(2 * file.length) {
            return Err(Error::local(
                "the disk has no space to rebuild a history file: make the volume larger",
            ));
        }
        HistoryFinder::new(Some(self.data_dir())).repair(archive, file).await
    }

    /// Has a remote file read back, and repaired if it is lost.
    pub(super) fn suspect(&self, file: &HistoryFile) {
        self.suspects.lock().extend(file.is_remote().then_some(file.version));
    }

    pub(super) fn status(&self) -> Option<BackupStatus> {
        let (config_version, invalid) = self.file.lock().clone();
        if self.config.borrow().is_none() && invalid.is_none() {
            return None;
        }
        let (core, progress, now) =
            (self.shared().handle().summary().clone(), self.progress.lock(), Instant::now());
        // A wrong location explains why uploads fail.
        let failure = [&progress.tier_failure, &progress.failure, &progress.maintenance_failure]
            .into_iter()
            .flatten()
            .next();
        let failure = failure.map(|Outage { error, since }| (error.clone(), since.elapsed()));
        let as_of = if core.leads || progress.failure.is_some() { Some(now) } else { progress.checked };
        // A point beyond the newest checkpoint cannot be trimmed to anyway.
        let is_held = |view: &LogView, archived: Slot| {
            let limit =
                view.checkpoints.trim_limit().map_or(Index(u64::MAX), |newest| newest.max(view.trim_limit));
            view.points.iter().any(|(slot, index)| *slot > archived && *index <= limit)
        };
        let hold = match core.archive {
            Some(hold) if progress.view.as_ref().is_some_and(|view| is_held(view, hold.archived)) => {
                HoldStatus::Behind
            }
            Some(_) => HoldStatus::Current,
            None => HoldStatus::None,
        };
        Some(BackupStatus {
            config_version,
            summary: progress.summary.clone(),
            lag: as_of.and_then(|as_of| progress.backlog_age(as_of)).unwrap_or_default(),
            failure: invalid.map(|error| (error, Duration::ZERO)).or(failure),
            conflict: progress.conflict.clone(),
            hold,
            verification: progress.verification.clone(),
        })
    }

    /// Runs `work` on a thread of its own for each backup that is configured, until the member shuts down. `work` is
    /// cancelled when the settings or the log change.
    pub(super) async fn for_each_job<F: Future<Output = ()>>(
        self: Arc<State>,
        work: impl Fn(Job) -> F + Copy + Send + 'static,
    ) {
        let (mut configs, mut finishing) = (self.config.subscribe(), self.is_finishing.subscribe());
        while !*finishing.borrow_and_update() {
            let (config, mut identity) = (configs.borrow_and_update().clone(), self.shared().identity());
            let (cluster, mut changes) = (self.shared().cluster(), configs.clone());
            let outdated = async move {
                tokio::select! {
                    _ = changes.changed() => {}
                    _ = identity.wait_for(|identity| identity.cluster.map(|(id, _)| id) != cluster) => {}
                }
            };
            let job =
                config.zip(cluster).map(|(config, cluster)| Job { state: self.clone(), config, cluster });
            let running = async {
                match job {
                    Some(job) => {
                        run_on_thread(self.shared().clone(), async move || {
                            tokio::select! {
                                () = work(job) => {}
                                () = outdated => {}
                            }
                        })
                        .await
                    }
                    None => tokio::select! {
                        () = outdated => {}
                        _ = finishing.changed() => {}
                    },
                }
            };
            tokio::select! {
                biased;
                () = self.shared().closed() => return,
                () = running => {}
            }
        }
    }
}

impl Job {
    /// Reads the credentials and keys, and returns the archive.
    pub(super) fn open(&self) -> Result<Archive, Error> {
        self.open_with(RetryPolicy::Step)
    }

    pub(super) fn open_with(&self, retries: RetryPolicy) -> Result<Archive, Error> {
        Ok(self
            .config
            .location
            .open_with(retries)?
            .with_traffic(self.state.traffic.clone())
            .archive(self.cluster))
    }

    /// Whether the trim hold is that of this job's archive.
    pub(super) fn has_hold(&self) -> bool {
        let hold = self.state.shared().handle().summary().archive;
        hold.is_some_and(|hold| hold.destination == self.config.location.destination(self.cluster))
    }

    /// Reads or changes what is known about this job's archive. Does nothing if that is no longer the destination, so
    /// that the hold of one archive is never raised by the uploads to another.
    pub(super) fn with_progress<T>(&self, access: impl FnOnce(&mut Progress) -> T) -> Option<T> {
        let mut progress = self.state.progress.lock();
        (progress.destination == Some(self.config.location.destination(self.cluster)))
            .then(|| access(&mut progress))
    }

    /// Resolves when the member shuts down.
    pub(super) async fn finishing(&self) {
        // The sender lives as long as `self`.
        drop(self.state.is_finishing.subscribe().wait_for(|is_finishing| *is_finishing).await);
    }
}

/// Attempts that have failed in a row.
#[derive(Debug)]
pub(super) struct Outage {
    /// The error of the last one.
    error: Error,
    /// The time of the first one.
    since: Instant,
}

/// Records the outcome of an attempt in `failure`, and logs the first error of each kind and the recovery.
pub(super) fn record_outcome(failure: &mut Option<Outage>, what: &str, outcome: &Result<(), Error>) {
    let before = failure.take();
    match outcome {
        Ok(()) => before.iter().for_each(|_| tracing::info!("{what} works again")),
        Err(error) => {
            if before.as_ref().is_none_or(|before| before.error.reason() != error.reason()) {
                tracing::warn!(%error, "{what} fails; retrying");
            }
            let since = before.map_or_else(Instant::now, |before| before.since);
            *failure = Some(Outage { error: error.clone(), since });
        }
    }
}

/// Polls `work` on a thread that may block, until it ends or the member closes. The archive compresses, encrypts and
/// replays between its awaits, which must not delay the runtime's workers.
pub(super) async fn run_on_thread(shared: Arc<Shared>, work: impl AsyncFnOnce() + Send + 'static) {
    let (runtime, span) = (tokio::runtime::Handle::current(), tracing::Span::current());
    run_blocking(move || {
        let cancellable = async {
            tokio::select! {
                biased;
                () = shared.closed() => {}
                () = work() => {}
            }
        };
        runtime.block_on(cancellable.instrument(span));
    })
    .await;
}
