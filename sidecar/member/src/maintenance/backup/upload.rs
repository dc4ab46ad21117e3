//! Decides when this member uploads (docs: backup.md, "Uploads").

use super::source::MemberSource;
use super::state::{Job, State, record_outcome};
use crate::runtime::backoff::Backoff;
use crate::runtime::clock;
use std::sync::Arc;
use std::time::Duration;
use synod_archive::{Error, LogView, OBJECT_BYTES, Result, Uploader};
use synod_paxos::Time;
use tokio::time::{Instant, sleep};

/// Pause between two checks whether an upload is due.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How much longer than the interval a follower waits, so that it uploads only if the leader does not.
const FOLLOWER_DELAY: Duration = Duration::from_secs(30);
/// Time between two heartbeats, and between two listings of a follower.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(60);
/// A follower writes the heartbeat if the last one is older than this, in microseconds.
const SILENCE_MICROS: u64 = 90_000_000;
/// Time between two reads of the credentials and keys.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);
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
    started: Instant,
    /// When this member last tried to write a heartbeat.
    heartbeat: Option<Instant>,
    /// Whether this member led in the last round, and that round succeeded: then it knows what the archive has.
    is_current: bool,
    /// Whether the archive is that of this log's history; `None` until that could be checked.
    history: Option<Result<()>>,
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
            started: now,
            heartbeat: None,
            is_current: false,
            history: None,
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
                Some((
                    progress.view.clone()?,
                    std::mem::take(&mut progress.flushes),
                    progress.failure.is_some(),
                ))
            });
            let mut pause = POLL_INTERVAL;
            if let Some((view, flushes, has_failed)) = waiting.flatten() {
                let outcome = self.round(&view, !flushes.is_empty(), has_failed).await;
                self.job
                    .with_progress(|progress| record_outcome(&mut progress.failure, "the backup", &outcome));
                // A caller may be gone.
                flushes.into_iter().for_each(|flush| drop(flush.send(outcome.clone())));
                match outcome {
                    Ok(()) => backoff.reset(),
                    Err(_) => (self.is_current, pause) = (false, backoff.next_delay()),
                }
            }
            sleep(pause).await;
        }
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

    /// Fails permanently if the log was rolled back, as it is after all volumes were restored from snapshots.
    async fn check_history(&mut self) -> Result<()> {
        let has_leader = self.job.state.shared().handle().summary().leader.is_some();
        let source = MemberSource::new(&self.job.state.checkpoints);
        if let Some(uploader) = self.uploader.as_ref().filter(|_| self.history.is_none() && has_leader)
            && let Ok(view) = source.linearizable_view().await
        {
            match uploader.check_history(&view, &source).await {
                checked @ (Ok(()) | Err(Error::Config { .. })) => self.history = Some(checked),
                failed => return failed,
            }
        }
        self.history.clone().unwrap_or(Ok(()))
    }

    /// Does what is due. `sampled` is a recent view of the log.
    async fn round(&mut self, sampled: &LogView, is_flush: bool, has_failed: bool) -> Result<()> {
        // A flush vouches for the whole archive, so it lists all of it.
        self.uploader.take_if(|_| is_flush);
        let is_fresh = self.ensure_open().await?;
        self.check_history().await?;
        let (job, shared) = (&self.job, self.job.state.shared());
        let Some(uploader) = &mut self.uploader else { return Ok(()) };
        let leads = shared.handle().summary().leads;
        let delay = job.config.interval + if leads { Duration::ZERO } else { FOLLOWER_DELAY };
        let is_due =
            || job.with_progress(|p| p.backlog_age(Instant::now())).flatten().is_some_and(|age| age >= delay);
        let is_stale = match leads {
            true => !self.is_current || self.refreshed.elapsed() >= HEARTBEAT_INTERVAL,
            false => has_failed || is_flush || is_due() || self.refreshed.elapsed() >= HEARTBEAT_INTERVAL,
        };
        if is_stale && !is_fresh {
            uploader.refresh().await?;
            self.refreshed = Instant::now();
        }
        let has_listed = is_stale || is_fresh;
        if has_listed {
            let member = shared.identity().borrow().member;
            // Uploads matter more, and the next slot makes the marker void anyway.
            if let Err(error) = uploader.resume(member, sampled).await {
                tracing::warn!(%error, "this member's stop marker cannot be deleted");
            }
            publish(job, uploader, sampled);
            confirm(job, uploader, sampled);
        }
        self.is_current = leads;
        let is_silent = |last: Time| clock::wall_time() > Time(last.0 + SILENCE_MICROS);
        let is_heartbeat_due = self.heartbeat.is_none_or(|written| written.elapsed() >= HEARTBEAT_INTERVAL)
            && (leads
                || has_listed
                    && uploader.heartbeat_time().is_none_or(is_silent)
                    && self.started.elapsed() >= delay);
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
            uploader.put_heartbeat(&view, time).await?;
        }
        if is_flush || is_heartbeat_due {
            self.heartbeat = Some(Instant::now());
        }
        if uploader.archived_point(&view) > job.with_progress(|progress| progress.archived) {
            // The archive may have vanished since the last listing, and a trim cannot be undone.
            uploader.refresh().await?;
            confirm(job, uploader, &view);
            // If it has vanished, the next round uploads it again.
            self.is_current &= uploader.archived_point(&view).is_some();
        }
        publish(job, uploader, &view);
        Ok(())
    }

    /// Uploads the rest, and this member's stop marker. A member that is not active uploads nothing.
    async fn finish(&mut self) -> Result<()> {
        let shared = self.job.state.shared().clone();
        if shared.handle().log_view().await.is_none() || matches!(self.history, Some(Err(_))) {
            return Ok(());
        }
        let (source, member) = (source_with_positions(&self.job), shared.identity().borrow().member);
        let view = source.view().await?;
        self.listed = Instant::now();
        let is_fresh = self.ensure_open().await?;
        let uploader = self.uploader.as_mut().ok_or_else(|| Error::local("the archive is not open"))?;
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

fn source_with_positions(job: &Job) -> MemberSource {
    let mut source = MemberSource::new(&job.state.checkpoints);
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

/// Tells the control loop how far it may raise the hold. The archive must just have been listed.
fn confirm(job: &Job, uploader: &Uploader, view: &LogView) {
    let archived = uploader.archived_point(view).unwrap_or_default();
    job.with_progress(|progress| progress.archived = archived);
}
