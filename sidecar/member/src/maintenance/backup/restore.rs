//! Restores the log of an uninitialized member in its running process, also as a standby (docs: reference/backup.md, "Restore").
//!
//! The restored log is a draft until one rename replaces the member's empty log, as in a recovery
//! (docs: design/recovery.md, "Recovery in place"). So a partial log never votes. [`Takeover`] makes the decisions.

use super::sink::DraftSink;
use super::state::{State, run_on_thread};
use crate::maintenance::replacement::LogReplacement;
use crate::storage;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use synod_archive::{
    ErasurePolicy, Error, Location, Mode, Order, Readiness, Result, RetryPolicy, Takeover, TakeoverStatus,
};
use synod_net::runtime::backoff::Backoff;
use synod_net::runtime::clock;
use synod_net::runtime::task::spawn;
use synod_paxos::status::MemberState;
use synod_paxos::{Index, MemberId};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep};
use tracing::Instrument;

/// Time between two polls of a restore that waits.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The same during a switchover, while neither log accepts appends.
const SWITCHOVER_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How a standby watches a source that has archived something within [`BUSY_PERIOD`], and one that has not. Providers charge for
/// each listing, and most standbys are idle for most of the time.
const BUSY_PACE: Pace = Pace { check: POLL_INTERVAL, poll: Duration::from_secs(5) };
const IDLE_PACE: Pace = Pace { check: Duration::from_secs(5), poll: Duration::from_secs(90) };
const BUSY_PERIOD: Duration = Duration::from_secs(15);
/// Longest pause after a failure.
const MAX_BACKOFF: Duration = Duration::from_secs(10);
/// Pause after a failure that voids what was downloaded, which a retry downloads again.
const RESTART_PAUSE: Duration = Duration::from_mins(5);

#[derive(Clone, Copy)]
struct Pace {
    /// Time between two checks for new slots.
    check: Duration,
    /// Longest time between two polls, which also read the heartbeat and the other logs in the directory.
    poll: Duration,
}

/// What to restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreOrder {
    /// Where the archive is.
    pub location: Location,
    /// What to restore from it.
    pub details: Order,
    /// See [`synod_archive::HistoryOptions::keeps_tiering`].
    pub is_tiered: bool,
    /// Which later erasures the restored log must repeat.
    pub erasures: ErasurePolicy,
}

impl RestoreOrder {
    /// Whether a restore of this order can continue as one of `other`.
    fn continues_as(&self, other: &RestoreOrder) -> bool {
        let destination = |order: &RestoreOrder| order.location.destination(order.details.new_cluster);
        destination(self) == destination(other)
    }
}

/// The phase of a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum RestorePhase {
    /// It reads the archive into the draft.
    #[default]
    Restoring,
    /// A standby has read the archive, and polls it for more.
    Following,
    /// It waits for the source cluster to stop writing the archive.
    WaitingForSource,
    /// It cannot continue because of this error.
    Blocked(Error),
    /// The draft replaces the log; the order can no longer change.
    Committing,
    /// The restored log is in place, with this member.
    Done(MemberId),
}

/// The progress of a restore.
#[derive(Clone, Debug, Default)]
pub struct RestoreStatus {
    /// What the restore does now.
    pub phase: RestorePhase,
    /// The progress of taking over from the source cluster.
    pub takeover: TakeoverStatus,
    pub(crate) is_standby: bool,
    /// When the restore last had everything that the archive had, or else when it began.
    current_at: Option<Instant>,
    /// The indexes of the checkpoints that the archive could not supply.
    pub lost_checkpoints: Vec<Index>,
}

impl RestoreStatus {
    /// Time since the restore last had everything that the archive had, or since it began.
    pub fn lag(&self) -> Duration {
        let is_done = matches!(self.phase, RestorePhase::Done(_));
        self.current_at.filter(|_| !is_done).map(|at| at.elapsed()).unwrap_or_default()
    }
}

/// The restores of one member; clones share their state.
#[derive(Clone, Debug)]
pub struct Restorer(Arc<Inner>);

#[derive(Debug)]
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
        spawn(inner.clone().run().in_current_span());
        Restorer(inner)
    }

    /// `None` if no restore was requested, or it was cancelled.
    pub fn status(&self) -> Option<RestoreStatus> {
        self.0.status.lock().clone()
    }

    /// Starts or changes the restore, or cancels it.
    ///
    /// # Errors
    /// Why the member rejects it: it has a log, or is about to.
    pub fn request(&self, order: Option<RestoreOrder>) -> std::result::Result<RestoreStatus, String> {
        let identity = self.0.state.shared().identity().borrow().clone();
        let mut status = self.0.status.lock();
        let current = status.clone().unwrap_or_default();
        let new_cluster = order.as_ref().map(|order| order.details.new_cluster);
        if current.phase == RestorePhase::Committing {
            let is_same =
                new_cluster == self.0.order.borrow().as_ref().map(|order| order.details.new_cluster);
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
                    *status = order.as_ref().map(|order| RestoreStatus {
                        phase: RestorePhase::Restoring,
                        is_standby: order.details.mode == Mode::Standby,
                        current_at: kept.current_at.or(Some(Instant::now())),
                        ..kept
                    });
                    self.0.order.send_replace(order);
                }
                Ok(status.clone().unwrap_or_default())
            }
        }
    }
}

/// A restore from one directory.
struct Attempt {
    takeover: Takeover<DraftSink>,
    /// The origin of its monotonic clock.
    started: Instant,
    /// When a check last found something new.
    last_news: Option<Instant>,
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

    /// Retries until the log is in place. The order may change meanwhile, as long as it names the same directory.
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
            let is_void = attempt.as_ref().is_none_or(|attempt| !attempt.takeover.can_continue());
            let pause = match &phase {
                RestorePhase::Blocked(_) if has_downloaded && is_void => Some(RESTART_PAUSE),
                RestorePhase::Blocked(_) => Some(backoff.next_delay()),
                _ => {
                    backoff.reset();
                    let demotion = self.status.lock().as_ref().and_then(|status| status.takeover.demotion);
                    let is_successor =
                        demotion.is_some_and(|demotion| demotion.successor == order.details.new_cluster);
                    match phase {
                        _ if is_successor => Some(SWITCHOVER_POLL_INTERVAL),
                        RestorePhase::Following => None,
                        _ => Some(POLL_INTERVAL),
                    }
                }
            };
            self.update(&order, |status| {
                if status.phase != phase {
                    tracing::info!(?phase, index = status.takeover.progress.index.0, "restore");
                }
                status.phase = phase.clone();
                if matches!(phase, RestorePhase::Done(_)) {
                    self.order.send_replace(None);
                }
            });
            let wait = async {
                match (pause, attempt.as_mut()) {
                    (None, Some(attempt)) => self.await_news(&order, attempt).await,
                    _ => sleep(pause.unwrap_or(POLL_INTERVAL)).await,
                }
            };
            tokio::select! {
                () = wait => {}
                _ = orders.changed() => {}
            }
        }
    }

    /// Returns when a standby that has everything should poll again.
    async fn await_news(&self, order: &RestoreOrder, attempt: &mut Attempt) {
        let (polled_at, started) = (Instant::now(), attempt.started);
        loop {
            let is_busy = attempt.last_news.is_some_and(|at| at.elapsed() < BUSY_PERIOD);
            let pace = if is_busy { BUSY_PACE } else { IDLE_PACE };
            sleep(pace.check).await;
            if polled_at.elapsed() >= pace.poll || order.location.has_changed(attempt.takeover.repository()) {
                return;
            }
            let checked_at = Instant::now();
            match attempt.takeover.has_news(&|| started.elapsed()).await {
                Ok(false) => self.update(order, |status| status.current_at = Some(checked_at)),
                Ok(true) => return attempt.last_news = Some(checked_at),
                // The poll reports the failure, if it lasts.
                Err(_) => return,
            };
        }
    }

    /// Reads what is new, and puts the log in place if the order allows it.
    async fn step(
        &self,
        order: &RestoreOrder,
        current: &mut Option<Attempt>,
        has_downloaded: &mut bool,
    ) -> Result<RestorePhase> {
        if order.details.source == Some(order.details.new_cluster) {
            return Err(Error::config("clusterId", "the restored log needs another id than its source"));
        }
        let Attempt { takeover, started, .. } = match current {
            Some(attempt) => attempt,
            None => {
                let (repository, sink) = (
                    order.location.open_with(RetryPolicy::Task)?,
                    DraftSink::new(&self.data_dir, order.details.new_cluster)?,
                );
                current.insert(Attempt {
                    takeover: Takeover::new(repository, sink),
                    started: Instant::now(),
                    last_news: None,
                })
            }
        };
        let mut report = |progress| {
            *has_downloaded = true;
            self.update(order, |status| status.takeover.progress = progress);
        };
        let config = self.state.config.borrow().clone();
        let open_backup =
            || config.as_ref().map(|config| config.location.open_with(RetryPolicy::Task)).transpose();
        takeover.history().keeps_tiering = order.is_tiered;
        takeover.erasures = order.erasures;
        let polled_at = Instant::now();
        let poll = async {
            if order.location.has_changed(takeover.repository()) {
                takeover.reconnect(order.location.open_with(RetryPolicy::Task))?;
            }
            takeover.poll(&order.details, &open_backup, &|| started.elapsed(), &mut report).await
        };
        let polled = poll.await;
        let reported = takeover.status();
        self.update(order, |status| {
            for warning in reported.warnings.iter().filter(|new| !status.takeover.warnings.contains(new)) {
                tracing::warn!("{warning}");
            }
            // The source stays known while the store is unavailable.
            status.takeover =
                TakeoverStatus { source: reported.source.or(status.takeover.source.take()), ..reported };
            status.current_at = polled.is_ok().then_some(polled_at).or(status.current_at);
        });
        match polled? {
            Readiness::Following => return Ok(RestorePhase::Following),
            Readiness::WaitingForSource => return Ok(RestorePhase::WaitingForSource),
            Readiness::Ready => {}
        }
        match current.take_if(|_| self.update(order, |status| status.phase = RestorePhase::Committing)) {
            Some(attempt) => self.commit(order, attempt.takeover).await.map(RestorePhase::Done),
            None => Ok(RestorePhase::Restoring),
        }
    }

    async fn commit(&self, order: &RestoreOrder, mut takeover: Takeover<DraftSink>) -> Result<MemberId> {
        takeover.wall_time = clock::wall_time();
        let (completion, sink) = takeover.complete()?;
        sink.finish(&completion, &self.name)?;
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
