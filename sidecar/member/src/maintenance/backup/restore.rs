//! Restores the log of an uninitialized member in its running process, also as a standby (docs: backup.md, "Restore").
//!
//! The restored log is a draft until one rename replaces the member's empty log, as in a recovery (docs: decisions/0090).
//! A start removes a draft, so a partial log never votes.

use super::sink::DraftSink;
use super::state::{State, run_on_thread};
use crate::maintenance::recovery::LogReplacement;
use crate::runtime::backoff::Backoff;
use crate::runtime::clock;
use crate::storage;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use synod_archive::{Archive, Error, Location, Progress, Restore, Result, Summary, Target};
use synod_paxos::status::MemberState;
use synod_paxos::{ClusterId, Index, MemberId, Slot, Time};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep};
use tracing::Instrument;

/// Time between two listings of a standby.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A source without a heartbeat for this long counts as stopped.
const SOURCE_TIMEOUT: Duration = Duration::from_mins(3);
/// Longest pause after a failure.
const MAX_BACKOFF: Duration = Duration::from_secs(10);
/// Pause after a failure that voids what was downloaded, which a retry downloads again.
const RESTART_PAUSE: Duration = Duration::from_mins(5);

/// What to restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RestoreOrder {
    pub(crate) location: Location,
    /// `None`: the only archive at the location.
    pub(crate) source: Option<ClusterId>,
    /// `None` for a standby.
    pub(crate) target: Option<Target>,
    pub(crate) waits_for_source: bool,
    pub(crate) new_cluster: ClusterId,
}

impl RestoreOrder {
    /// Whether a restore of this order can continue as one of `other`.
    fn continues_as(&self, other: &RestoreOrder) -> bool {
        let destination = |order: &RestoreOrder| order.location.destination(order.new_cluster);
        destination(self) == destination(other) && self.source == other.source
    }
}

/// The phase of a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum RestorePhase {
    #[default]
    Restoring,
    Following,
    WaitingForSource,
    Blocked(Error),
    /// The draft replaces the log; the order can no longer change.
    Committing,
    Done(MemberId),
}

/// The progress of a restore.
#[derive(Clone, Debug, Default)]
pub(crate) struct RestoreStatus {
    pub(crate) phase: RestorePhase,
    pub(crate) source: Option<Summary>,
    pub(crate) progress: Progress,
    pub(crate) lost_checkpoints: Vec<Index>,
}

/// The restores of one member; clones share their state.
#[derive(Clone)]
pub(crate) struct Restorer(Arc<Inner>);

struct Inner {
    state: Arc<State>,
    data_dir: PathBuf,
    name: String,
    replacements: mpsc::Sender<LogReplacement>,
    /// Changed only while `status` is locked.
    order: watch::Sender<Option<RestoreOrder>>,
    status: parking_lot::Mutex<Option<RestoreStatus>>,
}

impl Restorer {
    /// For the member called `name` in `data_dir`. `replacements` go to its supervisor.
    pub(super) fn start(
        state: Arc<State>,
        data_dir: PathBuf,
        name: String,
        replacements: mpsc::Sender<LogReplacement>,
    ) -> Restorer {
        let (order, status) = (watch::Sender::new(None), parking_lot::Mutex::default());
        let inner = Arc::new(Inner { state, data_dir, name, replacements, order, status });
        tokio::spawn(inner.clone().run().in_current_span());
        Restorer(inner)
    }

    /// `None` if no restore was requested, or it was cancelled.
    pub(crate) fn status(&self) -> Option<RestoreStatus> {
        self.0.status.lock().clone()
    }

    /// Starts or changes the restore, or cancels it.
    ///
    /// # Errors
    /// Why the member rejects it: it has a log, or is about to.
    pub(crate) fn request(&self, order: Option<RestoreOrder>) -> std::result::Result<RestoreStatus, String> {
        let identity = self.0.state.shared().identity().borrow().clone();
        let mut status = self.0.status.lock();
        let current = status.clone().unwrap_or_default();
        let new_cluster = order.as_ref().map(|order| order.new_cluster);
        if current.phase == RestorePhase::Committing {
            let is_same = new_cluster == self.0.order.borrow().as_ref().map(|order| order.new_cluster);
            return if is_same {
                Ok(current)
            } else {
                Err("the restored log is already being put in place".to_owned())
            };
        }
        match identity.cluster.map(|(cluster, _)| cluster).zip(new_cluster) {
            Some((own, new)) if own == new => {
                Ok(RestoreStatus { phase: RestorePhase::Done(identity.member), ..current })
            }
            Some((own, _)) => {
                Err(format!("this member has the log of cluster {own}: a restore needs an empty volume"))
            }
            None => {
                if *self.0.order.borrow() != order {
                    let continues = self
                        .0
                        .order
                        .borrow()
                        .as_ref()
                        .zip(order.as_ref())
                        .is_some_and(|(old, new)| old.continues_as(new));
                    let kept = if continues { current } else { RestoreStatus::default() };
                    let restoring = RestoreStatus { phase: RestorePhase::Restoring, ..kept };
                    *status = order.as_ref().map(|_| restoring);
                    self.0.order.send_replace(order);
                }
                Ok(status.clone().unwrap_or_default())
            }
        }
    }
}

/// A restore of one archive.
struct Attempt {
    restore: Restore<DraftSink>,
    watch: SourceWatch,
}

/// Decides from successive listings of an archive whether its log has ended.
#[derive(Default)]
struct SourceWatch {
    /// The last slot and the heartbeat in the previous listing, and since when they have been the same.
    previous: Option<((Slot, Time), Instant)>,
}

/// One moment by two clocks.
#[derive(Clone, Copy)]
struct Moment {
    wall: Time,
    monotonic: Instant,
}

impl SourceWatch {
    /// `listed_at` is the time just before the listing, by both clocks: a long download after it is no silence of the source.
    ///
    /// Two listings in a row must agree, so the one that decides was followed by no download and is recent.
    fn has_ended(&mut self, source: &Summary, listed_at: Moment) -> bool {
        let position = (source.last_slot, source.heartbeat);
        let Some((_, since)) = self.previous.filter(|(previous, _)| *previous == position) else {
            self.previous = Some((position, Instant::now()));
            return false;
        };
        let by_wall_clock = Duration::from_micros(listed_at.wall.0.saturating_sub(source.heartbeat.0));
        // By this member's own timer, too, in case the source's clock was ahead.
        source.is_stopped
            || by_wall_clock.max(listed_at.monotonic.saturating_duration_since(since)) >= SOURCE_TIMEOUT
    }
}

/// Fails if a later log has an archive beside that of `source`. That one has newer entries, and may still run.
async fn ensure_newest(source: &Archive) -> Result<()> {
    let summaries = source.repository().summaries().await?;
    let Some(later) = summaries.last().filter(|newest| newest.cluster != source.cluster()) else {
        return Ok(());
    };
    let message = format!(
        "the log {} has succeeded {}, and has entries up to index {}: restore that one, or set waitForSource to false to \
         restore the earlier one",
        later.cluster,
        source.cluster(),
        later.last_index
    );
    Err(Error::config("clusterId", message))
}

impl Inner {
    /// Runs one restore after the other, until the member closes.
    async fn run(self: Arc<Inner>) {
        let (shared, mut orders) = (self.state.shared().clone(), self.order.subscribe());
        loop {
            let order = tokio::select! {
                biased;
                () = shared.closed() => return,
                order = orders.wait_for(Option::is_some) => order.ok().and_then(|order| order.clone()),
            };
            let Some(order) = order else { return };
            let (this, mut changes) = (self.clone(), orders.clone());
            run_on_thread(shared.clone(), async move || {
                tokio::select! {
                    () = this.restore() => {}
                    _ = changes.wait_for(|next| !next.as_ref().is_some_and(|next| order.continues_as(next))) => {}
                }
                // While it commits, the supervisor may be renaming the draft.
                let is_committing = this.status.lock().as_ref().is_some_and(|s| s.phase == RestorePhase::Committing);
                if !is_committing && let Err(error) = storage::discard_draft(&this.data_dir) {
                    tracing::warn!(%error, "an unfinished log cannot be removed: the next start tries again");
                }
            })
            .await;
        }
    }

    /// Changes the status, unless `order` was replaced. Returns whether it did.
    fn update(&self, order: &RestoreOrder, change: impl FnOnce(&mut RestoreStatus)) -> bool {
        let mut status = self.status.lock();
        status.as_mut().filter(|_| self.order.borrow().as_ref() == Some(order)).map(change).is_some()
    }

    /// Retries until the log is in place. The order may change meanwhile, as long as it names the same archive.
    async fn restore(&self) {
        let (mut orders, mut attempt) = (self.order.subscribe(), None);
        let mut backoff = Backoff::new(POLL_INTERVAL, MAX_BACKOFF);
        loop {
            let Some(order) = orders.borrow_and_update().clone() else { return };
            if self.state.shared().handle().summary().state != MemberState::Uninitialized {
                let mut status = self.status.lock();
                *status = None;
                self.order.send_replace(None);
                return tracing::warn!("the restore is abandoned, because this member has joined a cluster");
            }
            let mut has_downloaded = false;
            let phase = self
                .step(&order, &mut attempt, &mut has_downloaded)
                .await
                .unwrap_or_else(RestorePhase::Blocked);
            let is_void = attempt.as_ref().is_none_or(|attempt| !attempt.restore.can_continue());
            let pause = match &phase {
                RestorePhase::Blocked(_) if has_downloaded && is_void => RESTART_PAUSE,
                RestorePhase::Blocked(_) => backoff.next_delay(),
                _ => {
                    backoff.reset();
                    POLL_INTERVAL
                }
            };
            self.update(&order, |status| {
                if status.phase != phase {
                    tracing::info!(?phase, index = status.progress.index.0, "restore");
                }
                status.phase = phase.clone();
                if matches!(phase, RestorePhase::Done(_)) {
                    self.order.send_replace(None);
                }
            });
            tokio::select! {
                () = sleep(pause) => {}
                _ = orders.changed() => {}
            }
        }
    }

    /// Reads what is new, and puts the log in place if the order allows it.
    async fn step(
        &self,
        order: &RestoreOrder,
        current: &mut Option<Attempt>,
        has_downloaded: &mut bool,
    ) -> Result<RestorePhase> {
        let Attempt { restore, watch } = match current {
            Some(attempt) => attempt,
            None => {
                let archive = order.location.open()?.select(order.source).await?;
                if archive.cluster() == order.new_cluster {
                    return Err(Error::config(
                        "clusterId",
                        "the restored log needs another id than its source",
                    ));
                }
                let restore = Restore::new(archive, DraftSink::new(&self.data_dir, order.new_cluster)?);
                current.insert(Attempt { restore, watch: SourceWatch::default() })
            }
        };
        if order.location.has_changed(restore.archive().repository()) {
            restore.reconnect(order.location.open()?.archive(restore.archive().cluster()));
        }
        let mut report = |progress| {
            *has_downloaded = true;
            self.update(order, |status| status.progress = progress);
        };
        let listed_at = Moment { wall: clock::wall_time(), monotonic: Instant::now() };
        let advanced = restore.advance(order.target.unwrap_or(Target::End), &mut report).await;
        let source = restore.summary();
        self.update(order, |status| status.source = Some(source.clone()).filter(|source| source.objects > 0));
        advanced?;
        let has_ended = watch.has_ended(&source, listed_at);
        if order.target.is_none() {
            return Ok(RestorePhase::Following);
        }
        if order.waits_for_source {
            if !has_ended {
                return Ok(RestorePhase::WaitingForSource);
            }
            ensure_newest(restore.archive()).await?;
        }
        let mut recoveries = restore.archive().repository().highest_recovery_count().await?;
        let own = self.state.config.borrow().clone();
        if let Some(own) = own {
            recoveries = recoveries.max(own.location.open()?.highest_recovery_count().await?);
        }
        match current.take_if(|_| self.update(order, |status| status.phase = RestorePhase::Committing)) {
            Some(attempt) => self.commit(order, attempt.restore, recoveries).await.map(RestorePhase::Done),
            None => Ok(RestorePhase::Restoring),
        }
    }

    async fn commit(
        &self,
        order: &RestoreOrder,
        restore: Restore<DraftSink>,
        recoveries: u32,
    ) -> Result<MemberId> {
        let (completion, sink) = restore.complete(recoveries)?;
        sink.finish(&completion.state, &self.name)?;
        self.update(order, |status| status.lost_checkpoints = completion.lost_checkpoints);
        if self.state.shared().cluster().is_some() {
            return Err(Error::local("this member has joined a cluster meanwhile"));
        }
        let (reply, response) = oneshot::channel();
        let stopping = || Error::local("this member is stopping");
        self.replacements.send(LogReplacement { votes: None, reply }).await.map_err(|_| stopping())?;
        response.await.map_err(|_| stopping())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE_MICROS: u64 = 60_000_000;

    fn source(last_slot: u64, heartbeat_minute: u64, is_stopped: bool) -> Summary {
        Summary {
            cluster: ClusterId([1; 16]),
            recoveries: 0,
            ranges: Vec::new(),
            last_index: Index(last_slot),
            last_slot: Slot(last_slot),
            heartbeat: Time(heartbeat_minute * MINUTE_MICROS),
            is_stopped,
            objects: 1,
            bytes: 1,
        }
    }

    /// Regression: a restore whose download took three minutes completed beside its running source.
    #[test]
    fn only_a_confirmed_listing_shows_that_the_source_has_ended() {
        let mut watch = SourceWatch::default();
        let mut has_ended = |source: Summary, minute: u64| {
            watch.has_ended(&source, Moment { wall: Time(minute * MINUTE_MICROS), monotonic: Instant::now() })
        };
        assert!(!has_ended(source(5, 0, false), 10), "it may have started again during the download");
        assert!(!has_ended(source(9, 20, false), 20));
        assert!(!has_ended(source(9, 20, false), 22));
        assert!(has_ended(source(9, 20, false), 23));
        assert!(!has_ended(source(12, 24, true), 24));
        assert!(has_ended(source(12, 24, true), 24));
    }
}
