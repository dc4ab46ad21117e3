//! Decides when this member uploads (docs: reference/backup.md, "Uploads").

use super::fingerprint::own_volume;
use super::ledger_file;
use super::source::MemberSource;
use super::state::{Job, State, record_outcome};
use std::sync::Arc;
use std::time::Duration;
use synod_archive::{Error, Heartbeat, LogView, OBJECT_BYTES, Result, Uploader};
use synod_log::history::RemoteCopy;
use synod_log::value::Operation;
use synod_net::runtime::backoff::Backoff;
use synod_net::runtime::clock;
use tokio::time::{Instant, sleep};

/// Pause between two checks whether an upload is due.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How much longer than the interval a follower waits, so that it uploads only if the leader does not.
const FOLLOWER_DELAY: Duration = Duration::from_secs(30);
/// Time between two heartbeats, and between two listings of a follower.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(60);
/// Time between two checks of the leader for the marker of a successor.
const MARKER_INTERVAL: Duration = Duration::from_secs(10);
/// Timeout of an operation that the archive calls for.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(2);
/// Time between two reads of the credentials and keys.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);
/// How often a round is repeated at once.
const MAX_REPEATS: usize = 3;
/// Pause after a failure: the first one, and the longest.
const MIN_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// Runs until the member has shut down.
pub(super) async fn run(state: Arc<State>) {
    state.for_each_job(|job| Session::new(job).run()).await;
}

/// The uploads of one job.
struct Session {
    job: Job,
    /// `None` before the first listing.
    uploader: Option<Uploader>,
    /// When the archive was last listed in full, and in part.
    listed: Instant,
    refreshed: Instant,
    reloaded: Instant,
    markers_checked: Instant,
    /// The archive's heartbeat, and when this member first saw it. Its own time is by another member's clock.
    observed: (Option<Heartbeat>, Instant),
    /// When this member last tried to write a heartbeat.
    heartbeat: Option<Instant>,
    /// Whether this member led in the last round, and that round succeeded: then it knows what the archive has.
    is_current: bool,
    /// Whether it led in the last round.
    led: bool,
}

impl Session {
    fn new(job: Job) -> Session {
        let now = Instant::now();
        Session {
            job,
            uploader: None,
            listed: now,
            refreshed: now,
            reloaded: now,
            markers_checked: now,
            observed: (None, now),
            heartbeat: None,
            is_current: false,
            led: false,
        }
    }

    async fn run(mut self) {
        let job = self.job.clone();
        tokio::select! {
            () = self.upload_continuously() => {}
            () = job.finishing() => {}
        }
        if let Err(error) = self.finish().await {
            tracing::warn!(%error, "the last upload failed: the archive may lack the end of the log");
        }
    }

    async fn upload_continuously(&mut self) {
        let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
        loop {
            let waiting = self.job.with_progress(|progress| {
                let has_log = progress.view.is_some();
                has_log.then(|| (std::mem::take(&mut progress.flushes), progress.failure.is_some()))
            });
            let mut pause = POLL_INTERVAL;
            if let Some((flushes, has_failed)) = waiting.flatten() {
                let outcome = self.round_despite_trims(!flushes.is_empty(), has_failed).await;
                self.job
                    .with_progress(|progress| record_outcome(&mut progress.failure, "the backup", &outcome));
                // After a fork, a restore has these entries only if the user chooses their branch.
                let conflict = self.job.with_progress(|progress| progress.conflict.clone()).flatten();
                let fork = conflict.filter(|conflict| matches!(conflict, Error::Forked(_)));
                let response = outcome.clone().and(
                    fork.or_else(|| flushes.first().and_then(|_| self.lost_history())).map_or(Ok(()), Err),
                );
                // A caller may be gone.
                flushes.into_iter().for_each(|flush| drop(flush.send(response.clone())));
                match outcome {
                    Ok(()) => backoff.reset(),
                    Err(_) => (self.is_current, pause) = (false, backoff.next_delay()),
                }
            }
            sleep(pause).await;
        }
    }

    /// A lost file stops no upload, but a restore needs it.
    fn lost_history(&self) -> Option<Error> {
        let history = self.job.state.shared().handle().watch_history().borrow().clone();
        let unlisted = self.job.with_progress(|progress| progress.unlisted_history).flatten();
        let damaged = history.manifest.files.iter().find(|file| file.remote == RemoteCopy::Damaged);
        let range = unlisted.or(damaged.map(|file| file.range()))?;
        Some(Error::Gap(format!(
            "the archive has lost the history file with the entries {range}: see `synod status`"
        )))
    }

    /// Lists the archive if there is no listing, it is old, or the credentials have changed. Returns whether it did.
    async fn ensure_open(&mut self) -> Result<bool> {
        if self.reloaded.elapsed() >= RELOAD_INTERVAL {
            self.reloaded = Instant::now();
            let location = &self.job.config.location;
            self.uploader.take_if(|uploader| location.has_changed(uploader.archive().repository()));
        }
        if self.uploader.is_some() && self.listed.elapsed() < self.job.config.maintenance_interval {
            return Ok(false);
        }
        self.uploader = Some(Uploader::open(self.job.open()?, OBJECT_BYTES).await?);
        (self.listed, self.refreshed) = (Instant::now(), Instant::now());
        Ok(true)
    }

    /// Lists the archive if that is due, or `is_needed`. Returns whether it did.
    async fn list(&mut self, leads: bool, is_needed: bool) -> Result<bool> {
        let is_fresh = self.ensure_open().await?;
        let (job, Some(uploader)) = (&self.job, &mut self.uploader) else { return Ok(false) };
        uploader.is_tier = job.has_hold();
        let mut is_due = is_fresh || is_needed || self.refreshed.elapsed() >= HEARTBEAT_INTERVAL;
        if !is_due && leads && self.markers_checked.elapsed() >= MARKER_INTERVAL {
            self.markers_checked = Instant::now();
            is_due = uploader.has_new_markers().await?;
        }
        if !is_due {
            return Ok(false);
        }
        if !is_fresh {
            uploader.refresh().await?;
        }
        if uploader.heartbeat() != self.observed.0.as_ref() {
            self.observed = (uploader.heartbeat().cloned(), Instant::now());
        }
        (self.refreshed, self.markers_checked) = (Instant::now(), Instant::now());
        let (source, member) = (source_with_positions(job), job.state.shared().identity().borrow().member);
        // Uploads matter more, and the next slot makes the marker void anyway.
        if let Err(error) = uploader.resume(member, &source.view().await?).await {
            tracing::warn!(%error, "this member's stop marker cannot be deleted");
        }
        register_volume(job, uploader).await;
        upload_inherited_ledger(job, uploader).await?;
        if apply_required_operation(job, uploader, &source).await? {
            // Restores learn of it only from the archive.
            upload_view(job, uploader, &source.view().await?, || true).await?;
            uploader.refresh().await?;
        }
        confirm(job, uploader, &source.view().await?).await.map(|()| true)
    }

    /// A trim or a rewrite may remove what an older view names. That is no failure, so the round is repeated a few times.
    async fn round_despite_trims(&mut self, is_flush: bool, has_failed: bool) -> Result<()> {
        let handle = self.job.state.shared().handle();
        let extent = async || {
            handle.inspect(|state| (state.trimming().base, state.history().manifest.clone())).await.ok()
        };
        let mut outcome = self.round(is_flush, has_failed).await;
        let mut seen = None;
        for _ in 0..MAX_REPEATS {
            if !matches!(outcome, Err(Error::Local(_))) {
                break;
            }
            let now = extent().await;
            if seen == now {
                break;
            }
            (seen, self.is_current) = (now, false);
            outcome = self.round(is_flush, has_failed).await;
        }
        outcome
    }

    /// Does what is due.
    async fn round(&mut self, is_flush: bool, has_failed: bool) -> Result<()> {
        // A flush vouches for the whole archive, so it lists all of it.
        self.uploader.take_if(|_| is_flush);
        let job = &self.job.clone();
        let leads = job.state.shared().handle().summary().leads;
        let delay = job.config.interval + if leads { Duration::ZERO } else { FOLLOWER_DELAY };
        let is_due =
            || job.with_progress(|p| p.backlog_age(Instant::now())).flatten().is_some_and(|age| age >= delay);
        let has_listed =
            self.list(leads, if leads { !self.is_current } else { has_failed || is_due() }).await?;
        let Some(uploader) = &mut self.uploader else { return Ok(()) };
        // A rollback shows as a fork only after the first upload.
        let is_new_leader = !std::mem::replace(&mut self.led, leads) && leads;
        self.is_current = leads;
        // A dismissal or a demotion ends a conflict without a listing.
        job.with_progress(|progress| {
            if let (Some(_), Some(view)) = (&progress.conflict, &progress.view) {
                progress.conflict = uploader.conflict(view);
            }
        });
        let is_heartbeat_due = self.heartbeat.is_none_or(|written| written.elapsed() >= HEARTBEAT_INTERVAL)
            && (leads || has_listed && self.observed.1.elapsed() >= HEARTBEAT_INTERVAL);
        if !(is_flush || is_heartbeat_due || is_due() || leads && has_listed) {
            return Ok(());
        }
        let (source, time) = (MemberSource::new(&job.state.checkpoints), clock::wall_time());
        let confirmed = match is_flush || is_heartbeat_due {
            true => Some(source.linearizable_view().await),
            false => None,
        };
        let (view, is_confirmed) = match confirmed {
            Some(Ok(view)) => (view, true),
            Some(Err(error)) if is_flush => return Err(error),
            // Without a quorum there is no heartbeat, but slots are still uploaded.
            _ => (source.view().await?, false),
        };
        upload_view(job, uploader, &view, || !is_flush && is_due()).await?;
        if is_confirmed {
            uploader.put_heartbeat(&view, time, &source).await?;
        }
        if is_flush || is_heartbeat_due {
            self.heartbeat = Some(Instant::now());
        }
        let raises_hold = uploader.archived_point(&view) > job.with_progress(|progress| progress.archived);
        let adds_history =
            Some(uploader.archived_history(&view)) > job.with_progress(|progress| progress.archived_history);
        if is_flush || is_new_leader || raises_hold || adds_history {
            // The archive may have vanished or forked since the last listing, and a trim cannot be undone.
            uploader.refresh().await?;
            register_volume(job, uploader).await;
            confirm(job, uploader, &view).await?;
            // The next round uploads again what has vanished, and acts on new markers.
            let has_vanished = raises_hold && uploader.archived_point(&view).is_none();
            self.is_current &= !has_vanished && uploader.required_operation(&view).is_none();
        }
        publish(job, uploader, &view);
        Ok(())
    }

    /// Uploads the rest, and this member's stop marker. A member that is not active uploads nothing.
    async fn finish(&mut self) -> Result<()> {
        let shared = self.job.state.shared().clone();
        if shared.handle().log_view().await.is_none() {
            return Ok(());
        }
        let (source, member) = (source_with_positions(&self.job), shared.identity().borrow().member);
        let view = source.view().await?;
        self.listed = Instant::now();
        let is_fresh = self.ensure_open().await?;
        let uploader = self.uploader.as_mut().ok_or_else(|| Error::local("the archive is not open"))?;
        uploader.is_tier = self.job.has_hold();
        if !is_fresh {
            uploader.refresh().await?;
        }
        uploader.stop(member, clock::wall_time(), &view, &source).await?;
        tracing::info!(
            last_index = view.end.index.0,
            "the archive has everything that this member has applied"
        );
        Ok(())
    }
}

/// Uploads the ledger with which this member has restored the log, if the archive lacks it.
async fn upload_inherited_ledger(job: &Job, uploader: &mut Uploader) -> Result<()> {
    if uploader.has_inherited_ledger() {
        return Ok(());
    }
    match ledger_file::read(&job.state.data_dir(), job.cluster) {
        Ok(Some(encoded)) => uploader.put_inherited_ledger(encoded).await?,
        Ok(None) => {}
        // The archives of the former logs still have these records, so this must not stop the backup.
        Err(error) => tracing::warn!(%error, "the inherited erasure ledger cannot be read from this volume"),
    }
    Ok(())
}

/// Applies the operation that the last listing calls for, if any. Returns whether it did.
async fn apply_required_operation(job: &Job, uploader: &Uploader, source: &MemberSource) -> Result<bool> {
    let handle = job.state.shared().handle();
    // Without a leader the log accepts nothing, and the next leader lists the archive first.
    let has_leader = handle.summary().leader.is_some();
    if !has_leader || uploader.required_operation(&source.view().await?).is_none() {
        return Ok(false);
    }
    let Some(operation) = uploader.required_operation(&source.linearizable_view().await?) else {
        return Ok(false);
    };
    let demotes = matches!(operation, Operation::Demotion(_));
    handle
        .propose_and_wait(operation, Some(Instant::now() + handle.extend(PROPOSAL_TIMEOUT)))
        .await
        .map_err(Error::local)?;
    if demotes {
        tracing::error!(
            "another log has taken over, so this one accepts no more writes: see `synod admin demotion status`"
        );
    }
    Ok(true)
}

fn source_with_positions(job: &Job) -> MemberSource {
    let mut source = MemberSource::for_upload(&job.state.checkpoints);
    let positions =
        job.with_progress(|progress| progress.samples.iter().map(|(_, position)| *position).collect());
    source.positions = positions.unwrap_or_default();
    source
}

/// Uploads what the archive lacks of `view`. Stops early if newer slots become due during a large checkpoint, which
/// the next round continues.
async fn upload_view(
    job: &Job,
    uploader: &mut Uploader,
    view: &LogView,
    is_due: impl Fn() -> bool,
) -> Result<()> {
    let source = source_with_positions(job);
    loop {
        let had_slots = uploader.uploaded_through(view.trimmed) >= view.end.slot;
        if !uploader.step(view, &source).await? {
            return Ok(());
        }
        publish(job, uploader, view);
        job.with_progress(|progress| record_outcome(&mut progress.failure, "the backup", &Ok(())));
        // One more object after the slots, so that a busy log cannot starve its checkpoints and snapshots.
        if had_slots && is_due() {
            return Ok(());
        }
    }
}

/// Tells the status what the archive has.
fn publish(job: &Job, uploader: &Uploader, view: &LogView) {
    let (uploaded, summary) = (uploader.uploaded_through(view.trimmed), uploader.summary());
    job.with_progress(|progress| {
        progress.samples.retain(|(_, position)| position.slot > uploaded);
        (progress.uploaded, progress.checked) = (uploaded, Some(Instant::now()));
        progress.summary = Some(summary);
    });
}

/// Compares the archive, which must just have been listed, with the log. Tells the control loop how far it may raise the
/// hold, and the status about conflicts.
async fn confirm(job: &Job, uploader: &mut Uploader, view: &LogView) -> Result<()> {
    uploader.compare(view, &source_with_positions(job)).await?;
    publish(job, uploader, view);
    uploader.unlisted_history(view).for_each(|file| job.state.suspect(file));
    let (archived, conflict) = (uploader.archived_point(view).unwrap_or_default(), uploader.conflict(view));
    job.with_progress(|progress| {
        let known = progress.conflict.as_ref().map(Error::reason);
        if let Some(conflict) = conflict.as_ref().filter(|conflict| Some(conflict.reason()) != known) {
            tracing::warn!(%conflict, "the backup has a conflict");
        }
        progress.unlisted_history = uploader.unlisted_history(view).next().map(|file| file.range());
        progress.archived_history = uploader.archived_history(view);
        (progress.archived, progress.conflict) = (archived, conflict);
    });
    Ok(())
}

/// Uploads matter more, so a failure only waits for the next listing.
async fn register_volume(job: &Job, uploader: &Uploader) {
    // A copy that finds no quorum is no second log.
    if job.state.shared().handle().summary().leader.is_none() {
        return;
    }
    let registration = async {
        let (member, fingerprint) = own_volume(job).await?;
        uploader.register_volume(member, fingerprint).await
    };
    if let Err(error) = registration.await {
        tracing::warn!(%error, "cannot register this volume in the archive");
    }
}
