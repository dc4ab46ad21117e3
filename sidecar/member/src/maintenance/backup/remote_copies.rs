//! Reads history files back from the archive before they may be evicted, and again when they seem lost (docs: design/backup.md).

use super::control::PROPOSAL_TIMEOUT;
use super::source::MemberSource;
use super::state::{Job, State, record_outcome};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use synod_archive::{Error, Result, check_remote_copy};
use synod_log::history::{HistoryFile, HistoryOperation, RemoteCheck, RemoteCopy};
use synod_net::runtime::backoff::Backoff;
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A follower verifies only after no file was verified for this long, in case the leader cannot reach the store.
const FOLLOWER_DELAY: Duration = Duration::from_secs(60);
/// Pause before a file is checked again: the first one, and the longest.
const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_mins(10);
/// The longest pause after an error of the store.
const MAX_OUTAGE_BACKOFF: Duration = Duration::from_secs(5);

/// Runs until the member shuts down.
pub(super) async fn run(state: Arc<State>) {
    let work = |job: Job| async move {
        let verifier =
            Verifier { job: &job, retries: BTreeMap::new(), pending: Vec::new(), progressed: Instant::now() };
        tokio::select! {
            () = verifier.run() => {}
            () = job.finishing() => {}
        }
    };
    state.for_each_job(work).await;
}

struct Verifier<'a> {
    job: &'a Job,
    /// By version, when a file that was checked in vain is due again.
    retries: BTreeMap<u64, (Instant, Backoff)>,
    /// The versions of the unverified files, and when one last left them.
    pending: Vec<u64>,
    progressed: Instant,
}

impl Verifier<'_> {
    async fn run(mut self) {
        let mut outage = Backoff::new(POLL_INTERVAL, MAX_OUTAGE_BACKOFF);
        loop {
            let Some(file) = self.next().await else {
                sleep(POLL_INTERVAL).await;
                continue;
            };
            let outcome = self.check(&file).await;
            self.job.with_progress(|progress| {
                record_outcome(&mut progress.tier_failure, "the verification of history", &outcome)
            });
            if matches!(outcome, Ok(()) | Err(Error::Local(_))) {
                outage.reset();
                let new = || (Instant::now(), Backoff::new(MIN_BACKOFF, MAX_BACKOFF));
                let (due, backoff) = self.retries.entry(file.version).or_insert_with(new);
                *due = Instant::now() + backoff.next_delay();
            } else {
                sleep(outage.next_delay()).await;
            }
        }
    }

    /// The unverified and the suspected files.
    async fn candidates(&self) -> Option<Vec<HistoryFile>> {
        let handle = self.job.state.shared().handle();
        let history = handle.watch_history().borrow().clone();
        if !self.job.has_hold() || !(history.tiering.is_enabled || history.has_remote_files()) {
            return None;
        }
        let mut files =
            handle.inspect(|state| Vec::from_iter(state.unverified_files().cloned())).await.ok()??;
        self.job.state.suspects.lock().retain(|version| {
            let mut listed = history.manifest.files.iter();
            let suspect = listed.find(|file| {
                file.version == *version
                    && matches!(file.remote, RemoteCopy::Verified | RemoteCopy::Inherited)
            });
            files.extend(suspect.cloned());
            suspect.is_some()
        });
        Some(files)
    }

    async fn next(&mut self) -> Option<HistoryFile> {
        let (files, now) = (self.candidates().await.unwrap_or_default(), Instant::now());
        let before = std::mem::replace(&mut self.pending, files.iter().map(|file| file.version).collect());
        if before.is_empty() || before.iter().any(|version| !self.pending.contains(version)) {
            self.progressed = now;
        }
        self.retries.retain(|version, _| self.pending.contains(version));
        if files.is_empty() {
            self.job.with_progress(|progress| progress.tier_failure = None);
        }
        let handle = self.job.state.shared().handle();
        let has_turn = handle.summary().leads || now >= self.progressed + FOLLOWER_DELAY;
        let due = files
            .into_iter()
            .filter(|file| self.retries.get(&file.version).is_none_or(|(due, _)| *due <= now));
        // Repairs come first, and then what frees space. A restore has read its copies back already.
        let ranked = due.filter_map(|file| match (file.remote, handle.history_store().has(&file)) {
            (RemoteCopy::Damaged, true) => Some((0, file)),
            (RemoteCopy::None | RemoteCopy::Inherited, true) => has_turn.then_some((1, file)),
            (RemoteCopy::Verified, _) => Some((2, file)),
            (_, false) => has_turn.then_some((3, file)),
        });
        ranked.min_by_key(|(rank, _)| *rank).map(|(_, file)| file)
    }

    /// A log must not be pinned to a mistyped URL by taking its files for lost.
    async fn check_location(&self) -> Result<()> {
        let (handle, view) =
            (self.job.state.shared().handle(), MemberSource::new(&self.job.state.checkpoints).view().await?);
        let is_pinned = handle.watch_history().borrow().is_pinned();
        let evicted =
            view.manifest.files.iter().filter(|file| file.is_remote() && !handle.history_store().has(file));
        if is_pinned || self.job.open()?.is_beside_ancestor(&view.genesis, evicted).await? {
            return Ok(());
        }
        Err(Error::config(
            "url",
            "this log's evicted history is not there: use the URL and name of the log that it was recovered from, or \
                       those that it had during its restore",
        ))
    }

    async fn check(&self, file: &HistoryFile) -> Result<()> {
        let (job, handle) = (self.job, self.job.state.shared().handle());
        let local =
            handle.history_store().has(file).then(|| MemberSource::for_upload(&job.state.checkpoints));
        let archive = job.open()?;
        let mut is_intact = check_remote_copy(&archive, file, local.as_ref()).await?;
        if !is_intact && file.remote == RemoteCopy::Damaged && local.is_none() {
            is_intact = job.state.rebuild(&archive, file).await?;
        }
        if !is_intact && !file.is_remote() {
            return Err(Error::Local(format!(
                "the store does not return the history file {} as it was uploaded",
                file.range()
            )));
        }
        if !is_intact && file.remote == RemoteCopy::Inherited {
            self.check_location().await?;
        }
        if file.remote != if is_intact { RemoteCopy::Verified } else { RemoteCopy::Damaged } {
            let destination = job.config.location.destination(job.cluster);
            let check =
                HistoryOperation::Checked(RemoteCheck { destination, version: file.version, is_intact });
            // Without a leader, the file stays a candidate. That is no failure of the backup.
            if handle
                .propose_and_wait(check.into(), Some(Instant::now() + handle.extend(PROPOSAL_TIMEOUT)))
                .await
                .is_err()
            {
                return Ok(());
            }
            if !is_intact {
                tracing::error!(range = %file.range(), "the archive has lost a history file; it is repaired if a copy exists");
            } else if file.remote == RemoteCopy::Damaged {
                tracing::info!(range = %file.range(), "the archive has a lost history file again");
            }
        }
        job.state.suspects.lock().remove(&file.version);
        Ok(())
    }
}
