//! Claims: the waiting and the I/O around the resolver's [`Lookahead`], which decides what a claim proposes.

use super::declarations::{self, Scope, SharedChooser};
use super::jobs::JobReader;
use super::status::QueueState;
use super::{config, operation, priorities, unknown_queue};
use crate::failure::{self, Result, ensure_active, ensure_writable};
use crate::service::read::consistency;
use crate::service::{RequestContext, Service};
use crate::{log_id, receipts};
use futures::future::{OptionFuture, select_all};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;
use synod_log::query::Query;
use synod_log::queues::{
    Choice, ClaimDemand, ClaimId, ClaimStatus, ClaimStep, DeclarationId, JobAction, JobFilter, Lease,
    Lookahead, QueueAction, QueueProgress, QueueReply, Receipt, Scan, Settlement,
};
use synod_log::{ClusterId, Index, limits};
use synod_member::replica::driver::Handle;
use synod_member::replica::log_view::ReadView;
use synod_member::replica::shared::Shared;
use synod_proto::v1::{ClaimRequest, ClaimResponse, Job, Reason};
use tokio::sync::watch;
use tokio::time::Instant;

/// The longest time that a claim may wait for a job.
const MAX_WAIT: Duration = Duration::from_secs(300);
/// A claim stops waiting at most this long before its deadline, so that it has time to lease a job that arrives last.
const PROPOSAL_TIME: Duration = Duration::from_secs(1);
/// Pause before a waiting claim looks again after a change of the log that brought it nothing.
const IDLE_DELAY: Duration = Duration::from_millis(1);
/// After this time, any write wakes a waiting claim. So it learns of rare changes outside its queue, such as free records in the pool.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The dispatchers of the queues from which jobs were claimed through this member.
#[derive(Default)]
pub(in crate::service) struct Dispatchers(Mutex<HashMap<DispatcherKey, Arc<Dispatcher>>>);

/// Claims share a dispatcher if they can take each other's jobs. Otherwise one would wait in line behind a claim that leaves its job.
#[derive(PartialEq, Eq, Hash)]
struct DispatcherKey {
    log: ClusterId,
    queue: u64,
    /// The id of the workers' declaration, if they know only some of the jobs.
    declaration: Option<u64>,
}

/// What the claims for the same jobs of one queue share at one member.
#[derive(Default)]
struct Dispatcher {
    /// Set if their workers know only some of the queue's jobs.
    chooser: Option<SharedChooser>,
    /// With the filter by which it has found its jobs.
    lookahead: tokio::sync::Mutex<(Lookahead, Option<Arc<JobFilter>>)>,
    /// Held by the waiting claim that is first in line; only that one watches the log.
    first_in_line: tokio::sync::Mutex<()>,
    /// Number of jobs that the claims in flight ask for.
    demand: watch::Sender<usize>,
}

/// A claim's share of [`Dispatcher::demand`].
struct Demand(Arc<Dispatcher>, usize);

impl Drop for Demand {
    fn drop(&mut self) {
        self.0.demand.send_modify(|demand| *demand -= self.1);
    }
}

impl Dispatchers {
    fn get(&self, log: ClusterId, queue: u64, scope: Scope<'_>) -> Arc<Dispatcher> {
        let part = match scope {
            Scope::Part(declaration) => Some(declaration),
            Scope::Undeclared | Scope::Whole => None,
        };
        let key = DispatcherKey { log, queue, declaration: part.map(|query| DeclarationId::of(query).0) };
        let mut all = self.0.lock();
        // Those of deleted queues are dropped here, along with the other unused ones.
        if all.len() >= 2 * limits::QUEUES {
            all.retain(|_, dispatcher| Arc::strong_count(dispatcher) > 1);
        }
        let new = || Dispatcher { chooser: part.cloned().map(SharedChooser::new), ..Dispatcher::default() };
        all.entry(key).or_insert_with(|| Arc::new(new())).clone()
    }
}

/// One request for jobs, from one of its queues.
#[derive(Clone)]
struct Claim<'a> {
    shared: &'a Shared,
    handle: Handle,
    log: ClusterId,
    context: &'a RequestContext,
    /// All of the request's queues.
    names: &'a [String],
    /// The queries that the worker has declared, by the name of the queue.
    declarations: &'a HashMap<String, Query>,
    name: &'a str,
    max: u32,
    worker: String,
    id: Option<ClaimId>,
    began: Instant,
    /// When it stops waiting for a job.
    wait_until: Instant,
    /// Whether this member has confirmed that it has applied everything that was acknowledged before the request.
    is_current: bool,
}

/// What a claim does next.
enum Step {
    Propose(Scan),
    /// The state changed in a way that needs a new look at the queue.
    Restart,
    /// There is no job.
    GiveUp,
}

impl Claim<'_> {
    fn scope(&self, state: &QueueState) -> Scope<'_> {
        Scope::new(self.declarations.get(self.name), state)
    }

    fn dispatcher(&self, service: &Service, state: &QueueState) -> Arc<Dispatcher> {
        service.dispatchers.get(self.log, state.progress.id, self.scope(state))
    }

    async fn run(&mut self, service: &Service) -> Result<ClaimResponse> {
        loop {
            let Some((state, status)) = self.read().await? else {
                match self.catch_up().await? {
                    true => continue,
                    false => return Err(unknown_queue(self.name)),
                }
            };
            self.context.check_job_filter(&state.progress.filter)?;
            if let Some(failure) = state.compacted_failure().or_else(|| state.suspended_failure()) {
                match self.catch_up().await? {
                    true => continue,
                    false => return Err(failure.into()),
                }
            }
            if let Some(update) = state.grant_update() {
                self.handle
                    .propose_and_wait(operation(self.name, update), Some(self.context.deadline))
                    .await?;
                continue;
            }
            let (dispatcher, lease) = (self.dispatcher(service, &state), state.config.first_lease());
            let (step, _demand) = match status {
                ClaimStatus::Unused => self.wait_for_jobs(&dispatcher, state.clone()).await?,
                // Apply returns the same leases, so there is nothing to search for.
                ClaimStatus::Leased(queue) if queue == self.name => {
                    (Step::Propose(Scan::new(0, Index(0), Index(0), Vec::new())), None)
                }
                ClaimStatus::Leased(queue) => {
                    let other = self.names.iter().find(|name| **name == queue);
                    self.name = other.ok_or_else(|| {
                        failure::invalid("this `id` has jobs of another queue: give each claim a new one")
                    })?;
                    continue;
                }
                ClaimStatus::Used => return Ok(ClaimResponse { id_used: true, ..ClaimResponse::default() }),
            };
            let waited = self.began.elapsed();
            let scan = match step {
                Step::Propose(scan) => scan,
                Step::Restart => continue,
                Step::GiveUp if self.catch_up().await? => continue,
                Step::GiveUp => return Ok(response(Vec::new(), lease, waited, &state)),
            };
            let (jobs, lease) = self.lease(service, &state, scan).await?;
            if !jobs.is_empty() || Instant::now() >= self.last_attempt() {
                let id_used = self.id.is_some() && !jobs.is_empty();
                return Ok(ClaimResponse { id_used, ..response(jobs, lease, waited, &state) });
            }
            // Other claims came first, or the new jobs are deleted or wait for their groups.
            self.is_current = true;
        }
    }

    /// Reads the queue, and what the claim's id gets in the same state.
    async fn read(&self) -> Result<Option<(QueueState, ClaimStatus)>> {
        let (name, id) = (self.name.to_owned(), self.id);
        let read = self.handle.inspect(move |system| {
            let queue = system.queues().all().get(&name)?;
            Some((QueueState::new(&name, queue, system), system.queues().claim_status(id)))
        });
        Ok(read.await?.flatten().map(|(state, status)| (state.within_grant(self.shared), status)))
    }

    /// Proposes the claim. Returns its jobs, and the length of their leases.
    async fn lease(&self, service: &Service, state: &QueueState, scan: Scan) -> Result<(Vec<Job>, Duration)> {
        let action = QueueAction::Claim { max: self.max, scan, worker: self.worker.clone(), id: self.id };
        let reply = service.act_on_queue(self.context, self.name, action).await?;
        let QueueReply::Claimed(leases, duration) = reply else {
            unreachable!("the core replied to a claim with {reply:?}")
        };
        let jobs = self.deliver(service, state, &leases).await;
        // Without an id, no client can ever learn these receipts. With one, a retry may have delivered them already.
        if jobs.is_err() && self.id.is_none() && !leases.is_empty() {
            let release =
                QueueAction::Settle(leases.iter().map(|lease| lease.receipt).collect(), Settlement::Release);
            // The first error is the one to report.
            drop(service.act_on_queue(self.context, self.name, release).await);
        }
        Ok((jobs?, duration))
    }

    /// Resolves if an earlier attempt leases jobs while this one waits. Only the first claim in line is woken by the log.
    async fn earlier_attempt(&self) {
        let id = self.id;
        loop {
            tokio::time::sleep(RECHECK_INTERVAL).await;
            let status = self.handle.inspect(move |system| system.queues().claim_status(id)).await;
            if !matches!(status, Ok(Some(ClaimStatus::Unused))) {
                return;
            }
        }
    }

    /// Leases jobs from the first of its queues that has any, and waits for all of them if none has.
    async fn run_on_any(&mut self, service: &Service) -> Result<ClaimResponse> {
        let names = self.names;
        self.check_existence(names).await?;
        let mut demand = None;
        loop {
            let mut response = ClaimResponse::default();
            for name in names {
                let mut attempt = Claim { name, wait_until: self.began, ..self.clone() };
                response = attempt.run(service).await?;
                self.is_current = attempt.is_current;
                if !response.jobs.is_empty() || response.id_used {
                    return Ok(response);
                }
            }
            if Instant::now() >= self.wait_until {
                return Ok(response);
            }
            // The demand is kept during the attempts, so that one job wakes only one of the waiting claims.
            drop(demand);
            let mut waits = Vec::new();
            for name in names {
                waits.push(Box::pin(Claim { name, ..self.clone() }.wait_for_change(service)));
            }
            demand = select_all(waits).await.0?;
        }
    }

    /// Otherwise a mistake in the last name would go unnoticed for as long as the other queues have jobs.
    async fn check_existence(&mut self, names: &[String]) -> Result<()> {
        loop {
            let names = names.to_vec();
            let find = self
                .handle
                .inspect(|state| names.into_iter().find(|name| !state.queues().all().contains_key(name)));
            let Some(missing) = find.await?.flatten() else { return Ok(()) };
            if !self.catch_up().await? {
                return Err(unknown_queue(&missing));
            }
        }
    }

    /// Waits until the queue is worth another attempt.
    async fn wait_for_change(mut self, service: &Service) -> Result<Option<Demand>> {
        let state = QueueState::read(self.shared, &self.handle, self.name).await?;
        let Some(state) = state.filter(QueueState::may_scan) else { return Ok(None) };
        let dispatcher = self.dispatcher(service, &state);
        Ok(self.wait_for_jobs(&dispatcher, state).await?.1)
    }

    /// The time after which no further proposal is started.
    fn last_attempt(&self) -> Instant {
        self.wait_until.max(self.context.deadline - self.handle.extend(PROPOSAL_TIME))
    }

    /// Applies what was acknowledged before the request. Returns false if that was done before.
    async fn catch_up(&mut self) -> Result<bool> {
        if !self.is_current {
            consistency::read_point(self.shared, None, self.context.deadline).await?;
        }
        Ok(!std::mem::replace(&mut self.is_current, true))
    }

    /// Waits until the queue has jobs that no claim in flight here asks for. A claim that no longer waits competes for them.
    async fn wait_for_jobs(
        &mut self,
        dispatcher: &Arc<Dispatcher>,
        mut state: QueueState,
    ) -> Result<(Step, Option<Demand>)> {
        let (mut positions, mut demand) = (self.handle.watch(), dispatcher.demand.subscribe());
        // The first round only waits for its place in line, so the state is read again after this subscription.
        let (mut permit, mut changes) = (None, self.handle.watch_queue(self.name));
        for round in 0_u64.. {
            let is_waiting = Instant::now() < self.wait_until;
            let reserved = || if is_waiting { *demand.borrow_and_update() } else { 0 };
            if let Some(scan) = self.resolve(dispatcher, &state, reserved).await? {
                dispatcher.demand.send_modify(|demand| *demand += self.max as usize);
                return Ok((Step::Propose(scan), Some(Demand(dispatcher.clone(), self.max as usize))));
            }
            if !is_waiting {
                return Ok((Step::GiveUp, None));
            }
            let change = async {
                if permit.is_none() {
                    return permit = Some(dispatcher.first_in_line.lock().await);
                }
                if round > 1 {
                    tokio::time::sleep(IDLE_DELAY).await;
                }
                let any_write = async {
                    tokio::time::sleep(RECHECK_INTERVAL).await;
                    positions.changed().await
                };
                // The handle and the dispatcher keep the senders alive.
                tokio::select! {
                    () = self.possible_job(&state) => {}
                    _ = changes.changed() => {}
                    _ = demand.changed() => {}
                    _ = any_write => {}
                }
                self.handle.tag_index().state().metrics.claim_wakeups.inc();
            };
            self.wait_for(change).await?;
            positions.mark_unchanged();
            changes.mark_unchanged();
            match self.read().await? {
                Some((next, ClaimStatus::Unused))
                    if has_same_jobs(&next, &state) && next.compacted.is_none() =>
                {
                    state = next
                }
                _ => break,
            }
        }
        Ok((Step::Restart, None))
    }

    /// Waits for an entry after the log of `state` that may match the queue's query.
    async fn possible_job(&self, state: &QueueState) {
        let after = state.progress.end.index;
        let terms = state.reader(&self.handle, self.context.deadline).candidates().terms(after);
        if terms.matches_all() {
            drop(self.handle.watch().wait_for(|position| position.index > after).await);
        } else {
            self.handle.tag_index().watch(&terms, after).triggered().await;
        }
    }

    /// Returns the scan to propose, or `None` if the queue has no more jobs than are `reserved` for other claims.
    async fn resolve(
        &self,
        dispatcher: &Dispatcher,
        state: &QueueState,
        mut reserved: impl FnMut() -> usize,
    ) -> Result<Option<Scan>> {
        let progress = &state.progress;
        let (lookahead, filter) = &mut *dispatcher.lookahead.lock().await;
        if filter.as_ref() != Some(&progress.filter) {
            // A change of the grant also concerns the entries that were examined already.
            (*lookahead, *filter) = (Lookahead::default(), Some(progress.filter.clone()));
        }
        let reader = state.reader(&self.handle, self.context.deadline);
        let Some(chooser) = &dispatcher.chooser else {
            let choice =
                matches!(self.scope(state), Scope::Whole).then_some(Choice::Any { revision: state.revision });
            let scan = self.scan(lookahead, reader, progress, reserved).await?;
            return Ok(scan.map(|scan| Scan { choice, ..scan }));
        };
        let wanted = self.max as usize + reserved();
        let tracked = Box::pin(chooser.tracked_jobs(reader, self.name, wanted)).await?;
        // The jobs that this worker has passed over must not make it propose claims.
        let mut progress = progress.clone();
        progress.available = tracked.len();
        let Some(scan) = self.scan(lookahead, reader, &progress, reserved).await? else { return Ok(None) };
        let choice = Box::pin(chooser.choose(reader, tracked, &scan, wanted)).await?;
        Ok(Some(Scan { choice: Some(choice), ..scan }))
    }

    /// Runs the searches of [`Claim::resolve`].
    async fn scan(
        &self,
        lookahead: &mut Lookahead,
        reader: JobReader<'_>,
        progress: &QueueProgress,
        mut reserved: impl FnMut() -> usize,
    ) -> Result<Option<Scan>> {
        let deadline = self.context.deadline;
        let mut has_searched = false;
        loop {
            let demand = ClaimDemand { max: self.max as usize, reserved: reserved() };
            let search = match lookahead.resolve(progress, has_searched, demand) {
                ClaimStep::Search(search) => search,
                ClaimStep::Propose(scan) => return Ok(Some(scan)),
                ClaimStep::NoJob => return Ok(None),
            };
            if Instant::now() >= deadline {
                return Err(failure::rejected(
                    Reason::Behind,
                    "the search for the next job takes long: retry",
                )
                .into());
            }
            lookahead.record(progress, search, reader.page(search, search.limit()).await?);
            has_searched = true;
        }
    }

    /// Waits for `change`, or until the claim stops waiting. Fails if the client must go to another member.
    async fn wait_for(&self, change: impl Future) -> Result<()> {
        let drained = OptionFuture::from(self.context.remote.as_ref().map(|remote| remote.drained()));
        let mut summary = self.handle.watch_summary();
        tokio::select! {
            _ = change => {}
            () = self.earlier_attempt(), if self.id.is_some() && self.name == self.names[0] => {}
            true = async { summary.wait_for(|summary| summary.demotion.is_some()).await.is_ok() } => {}
            () = tokio::time::sleep_until(self.wait_until) => {}
            Some(why) = drained => return Err(why.into()),
            () = self.shared.stopped() => return Err(failure::stopping().into()),
            () = self.handle.stopped() => return Err(failure::stopping().into()),
        }
        // The grant may have changed meanwhile, and the client port watches only the permission `consume`.
        self.context.check_queue_and_read(self.name)?;
        ensure_active(self.shared)?;
        failure::ensure_not_moved(self.shared)?;
        ensure_writable(self.shared)
    }

    /// Returns the leased jobs, and settles those that cannot be delivered.
    async fn deliver(&self, service: &Service, state: &QueueState, leases: &[Lease]) -> Result<Vec<Job>> {
        let mut indexes: Vec<Index> = leases.iter().map(|lease| lease.receipt.index).collect();
        indexes.sort_unstable();
        let (view, mut deadline) = (ReadView::new(&self.handle), self.context.deadline);
        if indexes.iter().any(|index| view.evicted_file(*index).is_some()) {
            // Leave time for a retry or a release, so that an outage of the object store uses none of their attempts.
            deadline = Instant::now()
                + deadline.saturating_duration_since(Instant::now()).min(state.config.lease) / 2;
        }
        let (mut entries, ended) = state
            .reader(&self.handle, deadline)
            .read_for_worker(self.context.remote.as_ref(), &indexes)
            .await?;
        let (mut jobs, mut dropped) = (Vec::new(), Vec::new());
        for &Lease { receipt, attempt } in leases {
            match entries.remove(&receipt.index) {
                None => dropped.push(receipt),
                entry => jobs.push(Job {
                    entry,
                    attempt,
                    receipt: receipts::format(receipt, self.log),
                    stream_ended: ended.contains(&receipt.index),
                }),
            }
        }
        if dropped.is_empty() {
            return Ok(jobs);
        }
        // If the queue was changed or created again meanwhile, they may be the jobs of another query.
        if !self.read().await?.is_some_and(|(now, _)| has_same_jobs(&now, state)) {
            return Err(
                failure::rejected(Reason::Behind, "the queue was changed during the claim: retry").into()
            );
        }
        match self.settle_undelivered(service, state, dropped).await {
            Err(failure) if jobs.is_empty() => Err(failure),
            // After a failure, their leases expire, and another claim drops them.
            _ => Ok(jobs),
        }
    }

    /// Cancels the jobs whose entries were deleted. Those that the grant may not read fail instead, and end as dead
    /// letters if that lasts: neither a mistake in the grants nor an outdated access file must finish them.
    async fn settle_undelivered(
        &self,
        service: &Service,
        state: &QueueState,
        receipts: Vec<Receipt>,
    ) -> Result<()> {
        let settle = |receipts, settlement| {
            service.act_on_queue(self.context, self.name, QueueAction::Settle(receipts, settlement))
        };
        let mut indexes = Vec::from_iter(receipts.iter().map(|receipt| receipt.index));
        indexes.sort_unstable();
        let declared = state.declared_progress();
        let reader = JobReader { queue: &declared, ..state.reader(&self.handle, self.context.deadline) };
        let existing = reader.read(None, &indexes).await?;
        let (denied, deleted): (Vec<_>, Vec<_>) =
            receipts.into_iter().partition(|receipt| existing.contains_key(&receipt.index));
        if !denied.is_empty() {
            let error = "the job is in no category that the queue's grant may read".to_owned();
            settle(denied, Settlement::Retry { delay: None, error }).await?;
        }
        if !deleted.is_empty() {
            indexes.retain(|index| !existing.contains_key(index));
            let generation = state.progress.id.max(state.progress.last_seek);
            let cancel =
                QueueAction::Jobs { action: JobAction::Cancel, indexes, generation, if_status: None };
            service.act_on_queue(self.context, self.name, cancel).await?;
            // A cancelled job blocks its group until its lease is given back.
            settle(deleted, Settlement::Release).await?;
        }
        Ok(())
    }
}

/// Whether neither the queue nor the categories of its grant differ between two states.
fn has_same_jobs(one: &QueueState, other: &QueueState) -> bool {
    one.revision == other.revision
        && one.format_level == other.format_level
        && one.is_suspended == other.is_suspended
        && one.progress.filter == other.progress.filter
}

fn response(jobs: Vec<Job>, lease: Duration, waited: Duration, state: &QueueState) -> ClaimResponse {
    let [lease, waited, timeout] =
        [lease, waited, state.config.attempt_timeout()].map(synod_proto::duration).map(Some);
    let queue = if jobs.is_empty() { String::new() } else { state.name.clone() };
    ClaimResponse { jobs, lease, waited, timeout, queue, id_used: false }
}

/// The id as the log stores it. It depends on the grant, so that no other client can get or cancel the claim's jobs.
fn claim_id(context: &RequestContext, id: &str) -> Result<Option<ClaimId>> {
    if id.len() > limits::CLAIM_ID_BYTES {
        return Err(failure::invalid("`id` has at most 64 bytes"));
    }
    if id.is_empty() {
        return Ok(None);
    }
    // A grant's name is not empty, and contains no slash.
    let digest = Sha256::digest(format!("{}/{id}", context.grant().unwrap_or_default()));
    Ok(digest.first_chunk().map(|bytes| ClaimId(u64::from_be_bytes(*bytes))))
}

impl Service {
    /// Any queue that still exists can cancel the claim, in whichever queue its jobs are. Fails if none exists.
    async fn cancel_claim(&self, context: &RequestContext, names: &[String], id: ClaimId) -> Result<()> {
        for name in names {
            match self.act_on_queue(context, name, QueueAction::CancelClaim(id)).await {
                Err(failure) if failure.reason() == Reason::NotFound => {}
                result => return result.map(drop),
            }
        }
        Err(unknown_queue(&names[0]))
    }

    pub(crate) async fn claim(
        &self,
        context: &RequestContext,
        ClaimRequest { queues, weights, max, wait, worker, id, cancel, queries }: ClaimRequest,
    ) -> Result<ClaimResponse> {
        let names = priorities::order(queues.clone(), weights, || RandomState::new().hash_one(()))?;
        names.iter().try_for_each(|name| context.check_queue_and_read(name))?;
        let id = claim_id(context, &id)?;
        if cancel {
            let id = id.ok_or_else(|| failure::invalid("`cancel` needs the `id` of the claim"))?;
            self.cancel_claim(context, &names, id).await?;
            return Ok(ClaimResponse { id_used: true, ..ClaimResponse::default() });
        }
        let declarations = declarations::from_proto(context, &queues, queries)?;
        let wait = config::duration("wait", wait)?.unwrap_or_default();
        if max as usize > limits::JOBS_PER_REQUEST || wait > MAX_WAIT {
            return Err(failure::invalid(
                "a claim asks for at most 1,000 jobs, and waits for at most 5 minutes",
            ));
        }
        if worker.len() > limits::WORKER_BYTES || worker.chars().any(char::is_control) {
            return Err(failure::invalid("`worker` has at most 64 bytes, without control characters"));
        }
        ensure_active(&self.shared)?;
        failure::ensure_not_moved(&self.shared)?;
        ensure_writable(&self.shared)?;
        if self.shared.handle().summary().is_behind {
            return Err(failure::impaired().into());
        }
        let _permit = self.claim_permit(context)?;
        let log = self.shared.cluster().ok_or_else(|| log_id::no_log_failure(&self.shared))?;
        let now = Instant::now();
        let left = context.deadline.saturating_duration_since(now);
        let wait_until = now + wait.min(left - self.shared.handle().extend(PROPOSAL_TIME).min(left / 2));
        let (shared, handle) = (&*self.shared, self.shared.handle());
        let _tail_reader = (!wait.is_zero()).then(|| handle.tail_reader());
        let mut claim = Claim {
            began: now,
            shared,
            handle,
            log,
            context,
            name: &names[0],
            max: max.max(1),
            worker,
            id,
            names: &names,
            declarations: &declarations,
            wait_until,
            is_current: false,
        };
        if names.len() == 1 { claim.run(self).await } else { Box::pin(claim.run_on_any(self)).await }
    }
}
