//! The leader's follow-up work: it raises floors, ends expired streams, and follows deletions with cancellations and redaction
//! markers (docs: design/retention.md, "Follow-up work"). The decisions are in `synod-log`; these are the loops around them.

use crate::failure::{self, Result};
use crate::service::queues;
use std::sync::Arc;
use std::time::Duration;
use synod_log::retention::ExpiryScan;
use synod_log::value::Operation;
use synod_log::{ApplyError, SystemState};
use synod_member::replica::driver::{Handle, RequestError};
use synod_member::replica::log_view::{ReadView, with_view};
use synod_member::replica::shared::Shared;
use synod_member::space::SpaceLevel;
use synod_paxos::Rejection;
use synod_proto::v1::{Failure, Reason};
use tokio::time::{Instant, sleep, timeout};

/// The pause when nothing was due, or a step has failed.
const PAUSE: Duration = Duration::from_millis(100);
/// The longest time between two looks at the state.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout of a search's wait for a file, and of a proposal.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);
/// The most entries that one step examines.
const MAX_STEP: usize = 1_000;
/// Interval of warnings while steps fail.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// Runs until it is aborted.
pub(super) async fn run(shared: Arc<Shared>) {
    tokio::join!(Worker::new(&shared).expire(), Worker::new(&shared).follow_deletions());
}

struct Worker<'a> {
    shared: &'a Shared,
    /// Halved when appends overtake a search, so that a smaller step gets through.
    step_size: usize,
    next_warning: Instant,
}

impl Worker<'_> {
    fn new(shared: &Shared) -> Worker<'_> {
        Worker { shared, step_size: MAX_STEP, next_warning: Instant::now() }
    }

    async fn expire(mut self) {
        // The cursors take turns, so that one with a large backlog or an unreadable file does not hold back the others.
        for turn in 0..=usize::MAX {
            let handle = self.shared.handle();
            let mut positions = handle.watch();
            positions.mark_unchanged();
            let has_floors = {
                let published = handle.applied_history().read();
                let floors = &published.history.removals.floors;
                !floors.types.is_empty() || !floors.categories.is_empty()
            };
            let due = match has_floors && handle.summary().leads {
                true => {
                    handle.inspect(SystemState::due_expiry_scans).await.ok().flatten().unwrap_or_default()
                }
                false => Vec::new(),
            };
            if due.is_empty() {
                drop(handle);
                sleep(PAUSE).await;
                // Only a batch advances log time.
                drop(timeout(IDLE_INTERVAL, positions.changed()).await);
            } else if let Err(failure) = self.expiry_step(&handle, &due[turn % due.len()]).await {
                self.pause_after(&failure, "expiry").await;
            }
        }
    }

    async fn expiry_step(&mut self, handle: &Handle, scan: &ExpiryScan) -> Result<()> {
        let (deadline, limit) = (Instant::now() + SEARCH_TIMEOUT, self.step_size);
        let tail = published_tail(handle, deadline).await?;
        let search = |view: ReadView| async move {
            let scan = scan.clone();
            view.search(view.state_index(tail)?, deadline, move |source| scan.run(source, limit)).await
        };
        self.propose(handle, with_view(handle, deadline, search).await?).await.map(drop)
    }

    async fn follow_deletions(mut self) {
        loop {
            let mut history = self.shared.handle().watch_history();
            let pending =
                history.wait_for(|history| history.removals.followed.through < history.deletions.last);
            let is_pending = timeout(IDLE_INTERVAL, pending).await.is_ok();
            if is_pending && let Err(failure) = self.deletion_step(&self.shared.handle()).await {
                self.pause_after(&failure, "the follow-up of deletions").await;
            }
        }
    }

    async fn deletion_step(&mut self, handle: &Handle) -> Result<()> {
        let due =
            if handle.summary().leads { queues::deletion_scan(self.shared, handle).await? } else { None };
        let Some(scan) = due.map(Arc::new) else {
            sleep(PAUSE).await;
            return Ok(());
        };
        let (deadline, limit) = (Instant::now() + SEARCH_TIMEOUT, self.step_size);
        let tail = published_tail(handle, deadline).await?;
        let search = |view: ReadView| {
            let scan = scan.clone();
            async move {
                view.search(view.state_index(tail)?, deadline, move |source| scan.run(source, limit)).await
            }
        };
        let page = with_view(handle, deadline, search).await?;
        let plan = handle.inspect(move |state| (page.cancellations(&scan, state), page.into_step()));
        let (cancellations, step) = plan.await?.ok_or_else(failure::stopping)?;
        for operation in cancellations.into_iter().chain([step]) {
            if !self.propose(handle, operation).await? {
                break;
            }
        }
        Ok(())
    }

    /// Returns false if the state has changed under the search.
    async fn propose(&mut self, handle: &Handle, operation: Operation) -> Result<bool> {
        // Markers may use the disk's reserve, because they lead to free space. The last of it is for the seal and the trim.
        if operation.as_append().is_some() && self.shared.space().level() >= SpaceLevel::Spent {
            return Err(failure::rejected(Reason::DiskFull, "the disk's reserve is used up").into());
        }
        let is_accepted = match handle
            .propose_and_wait(operation, Some(Instant::now() + handle.extend(PROPOSAL_TIMEOUT)))
            .await
        {
            Err(RequestError::Rejected(Rejection::State(
                ApplyError::Recheck | ApplyError::NoSuchQueue { .. },
            ))) => false,
            outcome => outcome.map(|_| true)?,
        };
        self.step_size =
            if is_accepted { MAX_STEP.min(2 * self.step_size) } else { self.step_size.div_ceil(2) };
        Ok(is_accepted)
    }

    async fn pause_after(&mut self, failure: &Failure, work: &str) {
        if Instant::now() >= self.next_warning && self.shared.handle().summary().leads {
            self.next_warning = Instant::now() + WARNING_INTERVAL;
            tracing::warn!(error = failure.message, "{work} is delayed");
        }
        sleep(PAUSE).await;
    }
}

/// Waits until readers see all that the driver has applied, and returns the last index.
async fn published_tail(handle: &Handle, deadline: Instant) -> Result<synod_log::Index> {
    let applied = handle.inspect(SystemState::last_index).await?.ok_or_else(failure::stopping)?;
    Ok(handle.applied(applied, deadline).await?)
}
