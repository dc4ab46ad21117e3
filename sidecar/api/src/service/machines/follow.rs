//! One replica's stream: executes the steps of its session until one of them is a message.

use super::hosts::Session;
use super::messages;
use crate::failure::{self, Result};
use crate::service::permits::Permit;
use crate::service::read::consistency;
use crate::service::read::pages::{PAGE, PagePermit, acquire_permit};
use crate::service::read::selection::Selection;
use crate::service::{RequestContext, Service};
use std::sync::Arc;
use std::time::Duration;
use synod_log::checkpoints::Checkpoints;
use synod_log::history::Range;
use synod_log::machines::hosting::Step;
use synod_log::machines::{MachineAction, MachineOperation, Machines, ReplicaName, Search};
use synod_member::replica::driver::{Position, StatusSummary, TailReader};
use synod_member::replica::log_view::{Page, ReadError, ReadView, Scan, with_view};
use synod_net::runtime::task::spawn;
use synod_paxos::Consistency;
use synod_proto::v1::{FollowMachineResponse, Reason, Resource};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

/// The session's timers have this resolution.
const TICK: Duration = Duration::from_millis(500);
/// Timeout of a read or a proposal. The stream then fails with the cause, and the replica opens it again.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// The same for a read point. It is short, so that a replica that cannot start learns the cause before its own timeout.
const READ_POINT_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause before a step that the log has rejected is decided again.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Reading this many entries from memory costs less than waiting for the tag index to cover them.
const MAX_UNINDEXED_ENTRIES: u64 = 256;

/// An instruction, and the permit for the memory of its entries.
pub(super) struct Message {
    pub(super) response: FollowMachineResponse,
    _permit: Option<PagePermit>,
}

pub(super) struct Follower {
    service: Arc<Service>,
    context: RequestContext,
    session: Session,
    replica: ReplicaName,
    /// Hides the tags that the client may not read.
    selection: Selection,
    positions: watch::Receiver<Position>,
    machines: watch::Receiver<Machines>,
    checkpoints: watch::Receiver<Checkpoints>,
    summary: watch::Receiver<StatusSummary>,
    first_read_point: JoinHandle<()>,
    _permit: Permit,
    _tail_reader: TailReader,
}

impl Follower {
    pub(super) fn new(
        service: Arc<Service>,
        context: RequestContext,
        session: Session,
        replica: ReplicaName,
        selection: Selection,
        permit: Permit,
    ) -> Follower {
        let handle = session.handle().clone();
        Follower {
            service,
            context,
            replica,
            selection,
            positions: handle.watch(),
            machines: handle.machines(),
            checkpoints: handle.checkpoints(),
            summary: handle.watch_summary(),
            first_read_point: spawn(find_read_point(session.clone())),
            session,
            _permit: permit,
            _tail_reader: handle.tail_reader(),
        }
    }

    pub(super) async fn next_message(&mut self) -> Result<Message> {
        let shared = self.service.shared.clone();
        tokio::select! {
            biased;
            () = shared.stopped() => Err(failure::stopping().into()),
            message = self.run_steps() => message,
        }
    }

    async fn run_steps(&mut self) -> Result<Message> {
        let (mut delivered, mut permit) = (None, None);
        loop {
            let step = match delivered.take() {
                Some(step) => step,
                None => self.next_step()?,
            };
            match step {
                Step::Send(id, instruction) => {
                    let response = messages::instruction(id, instruction, &self.replica, &self.selection);
                    return Ok(Message { response, _permit: permit });
                }
                // These are boxed, so that an idle stream does not carry their state.
                Step::Read(search, range) => {
                    (delivered, permit) = Box::pin(self.read(&search, range)).await?
                }
                Step::Refresh => Box::pin(self.refresh()).await?,
                Step::Propose(action) => Box::pin(self.propose(action)).await?,
                Step::Stop(stop) => return Err(messages::stopped(&stop, self.session.name()).into()),
                Step::Wait { needs_entries } => self.wait(needs_entries).await?,
            }
        }
    }

    fn next_step(&mut self) -> Result<Step> {
        failure::ensure_not_moved(&self.service.shared)?;
        // What changes from here on ends the next wait.
        self.positions.mark_unchanged();
        self.machines.mark_unchanged();
        self.checkpoints.mark_unchanged();
        self.session.with_view(|host, key, view| host.next(key, view)).ok_or_else(|| {
            let message = "the replica has opened another stream";
            failure::rejected(Reason::Interrupted.of(Resource::Subscription), message).into()
        })
    }

    /// Gives the session the first page of a range. Returns the step that sends it, if it has any input.
    async fn read(&self, search: &Search, range: Range) -> Result<(Option<Step>, Option<PagePermit>)> {
        let handle = self.session.handle();
        let deadline = Instant::now() + STEP_TIMEOUT;
        let (page, permit) =
            with_view(handle, deadline, |view| read_page(view, search, range, deadline)).await?;
        let searched = Range { through: page.through, ..range };
        let step =
            self.session.with_view(|host, key, view| host.deliver(key, search, searched, page.entries, view));
        if step.is_some() {
            return Ok((step, permit));
        }
        drop(permit);
        // Nothing else yields while the entries are in memory.
        tokio::task::yield_now().await;
        Ok((None, None))
    }

    async fn refresh(&self) -> Result<()> {
        let deadline = Instant::now() + self.session.handle().extend(READ_POINT_TIMEOUT);
        let (_, index) = consistency::read_point(&self.service.shared, None, deadline).await?;
        self.session.note_read_point(index);
        Ok(())
    }

    async fn propose(&mut self, action: MachineAction) -> Result<()> {
        self.context.restart_timeout(Some(self.session.handle().extend(STEP_TIMEOUT)));
        let operation = MachineOperation { name: self.session.name().to_owned(), action };
        let Err(failure) = self.service.execute(&self.context, operation.into()).await else { return Ok(()) };
        // The log has grown, or the machine was unregistered, since the session decided.
        let is_outdated =
            [Reason::Behind.into(), Reason::NotFound.of(Resource::Machine)].contains(&failure.kind());
        if !is_outdated || self.summary.borrow().is_behind {
            return Err(failure);
        }
        sleep(RETRY_DELAY).await;
        Ok(())
    }

    async fn wait(&mut self, needs_entries: bool) -> Result<()> {
        let is_active = tokio::select! {
            biased;
            _ = self.summary.wait_for(|summary| summary.inactive_reason().is_some()) => false,
            changed = self.positions.changed(), if needs_entries => changed.is_ok(),
            changed = self.machines.changed() => changed.is_ok(),
            changed = self.checkpoints.changed() => changed.is_ok(),
            () = self.session.woken() => true,
            () = sleep(TICK) => true,
        };
        if is_active {
            return Ok(());
        }
        failure::ensure_active(&self.service.shared)?;
        Err(failure::stopping().into())
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.first_read_point.abort();
        self.session.close();
        self.service.machines.wake_coordinator();
    }
}

/// Tells the session where the log ended when its stream began. That needs a quorum, and delivery does not wait for it.
async fn find_read_point(session: Session) {
    let handle = session.handle();
    loop {
        match handle.read_point(Consistency::Linearizable, Instant::now() + STEP_TIMEOUT).await {
            Ok(index) => return session.note_read_point(index),
            Err(_) => sleep(TICK).await,
        }
    }
}

/// Reads the first candidates of a search, as they are stored.
async fn read_page(
    view: ReadView,
    search: &Search,
    range: Range,
    deadline: Instant,
) -> Result<(Page, Option<PagePermit>), ReadError> {
    let scan = Scan::forward(range, PAGE);
    let is_recent =
        range.through.0 - range.after.0 <= MAX_UNINDEXED_ENTRIES && view.handle.is_cached(range.after.next());
    // The search may wait for the tag index, so it runs before the page takes one of the few permits.
    let candidates = match is_recent {
        true => None,
        false => scan.candidates(&view, &search.terms(view.handle.hasher()), deadline).await?,
    };
    let permit = acquire_permit().await;
    let page = scan.read(&view, candidates).await?;
    Ok((page.within_match_budget(search.query.term_count()).await, permit))
}
