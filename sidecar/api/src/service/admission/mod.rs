//! Admission control: every write of a client passes here before it is proposed (docs: design/storage.md, "A full disk").

pub(crate) mod reserve;

use super::read::consistency;
use super::{RequestContext, Service};
use crate::failure::{self, Result, ensure_active};
use parking_lot::Mutex;
use reserve::{Budgets, Exemption, Period};
use std::collections::BTreeMap;
use std::time::Duration;
use synod_log::grants::{Owner, Share};
use synod_log::locks::LockAction;
use synod_log::queues::{QueueAction, Settlement};
use synod_log::value::{Append, ConsumerOperation, Operation};
use synod_log::{ApplyError, Reply, SystemState, limits};
use synod_member::replica::driver::Handle;
use synod_member::space::{DiskFull, SpaceLevel};
use synod_net::access::{Cost, RateClass};
use synod_net::audit;
use synod_net::runtime::rate_limit::Throttle;
use synod_paxos::Rejection;
use synod_proto::v1::Reason;
use tokio::time::Instant;

/// Approximate disk space of a small request in a slot of its own, beside what it carries, in bytes.
const REQUEST_DISK_BYTES: u64 = 192;
/// No client may use the last part in this many of the reserve: elections, settings and trims need it.
const FLOOR_DIVISOR: u64 = 8;
/// A member whose own disk has space cannot see that floor, so its budgets are divided by this.
const PEER_BUDGET_DIVISOR: u64 = 4;
/// Just above the reserve, a client may write one part in this many of it per second.
const MIN_RATE_DIVISOR: u64 = 16;
/// How far writes may run ahead of that rate: the interval at which free space is measured.
const WRITE_BURST: Duration = Duration::from_millis(50);

/// What the clients of a member have used of a disk that is nearly full.
#[derive(Default)]
pub(super) struct DiskAdmission {
    budgets: Mutex<Budgets>,
    /// By client, and by whether the writes renew leases: those must not wait behind the client's own appends.
    throttles: Mutex<BTreeMap<(Owner, bool), Throttle>>,
}

impl RequestContext {
    /// A remote client's grant, as the log records it.
    pub(super) fn share(&self) -> Option<Share> {
        self.remote.as_ref().map(|remote| remote.principal.share.clone())
    }

    fn owner(&self) -> Owner {
        self.share().map(|share| share.grant)
    }

    /// Waits until the client's quota allows a request that the client port has not charged.
    pub(super) async fn charge_request(&self, class: RateClass) -> Result<()> {
        let Some(remote) = &self.remote else { return Ok(()) };
        Ok(remote.principal.charge(class, &[Cost::Request]).await?)
    }

    /// Waits until the client's quota allows it to write this much.
    pub(crate) async fn charge_bytes(&self, bytes: usize) -> Result<()> {
        let Some(remote) = &self.remote else { return Ok(()) };
        Ok(remote.principal.charge(RateClass::General, &[Cost::Bytes(bytes)]).await?)
    }
}

/// What an operation would do to a member's applied state.
enum DryRun {
    NoOp(Result<Reply, ApplyError>),
    Change(Option<Exemption>),
}

async fn dry_run(handle: &Handle, operation: &Operation) -> Result<DryRun> {
    let operation = operation.clone();
    let run = move |state: &SystemState| match state.no_op_outcome(&operation) {
        Some(outcome) => DryRun::NoOp(outcome),
        None => DryRun::Change(Exemption::of(&operation, state)),
    };
    Ok(handle.inspect(run).await?.unwrap_or(DryRun::Change(None)))
}

impl Service {
    /// Executes a client's operation that is no append. One that changes nothing is served as a linearizable read.
    pub(super) async fn execute(&self, context: &RequestContext, operation: Operation) -> Result<Reply> {
        let (handle, operation) = (self.shared.handle(), operation.with_grant(context.share()));
        if let Some(reply) = self.admit_operation(context, &handle, &operation).await? {
            return Ok(reply);
        }
        let event = context.begin_audit(&operation);
        let result: Result<Reply> =
            handle.propose_and_wait(operation, Some(context.deadline)).await.map_err(Into::into);
        if let Some(event) = event {
            event.finish(result.as_ref().map_or_else(|failure| failure.kind().word(), |_| audit::OK));
        }
        result
    }

    /// Waits until an operation may be proposed. Returns its reply instead if it would change nothing.
    pub(super) async fn admit_operation(
        &self,
        context: &RequestContext,
        handle: &Handle,
        operation: &Operation,
    ) -> Result<Option<Reply>> {
        operation.validate().map_err(|error| failure::rejection(&Rejection::Invalid(error)))?;
        ensure_active(&self.shared)?;
        // The operation would take effect, but its client would never learn that. The leader responds for sessions.
        if handle.summary().is_behind && !matches!(operation.split().1, Operation::Session(_)) {
            return Err(failure::impaired().into());
        }
        let mut effect = dry_run(handle, operation).await?;
        if matches!(effect, DryRun::NoOp(_)) {
            consistency::read_point(&self.shared, None, context.deadline).await?;
            effect = dry_run(handle, operation).await?;
        }
        let exemption = match effect {
            DryRun::NoOp(outcome) => {
                return Ok(Some(outcome.map_err(|error| failure::rejection(&error.into()))?));
            }
            DryRun::Change(exemption) => exemption,
        };
        if let Some(remote) = &context.remote {
            remote.principal.charge(rate_class(operation), &[Cost::Bytes(operation.size())]).await?;
        }
        self.admit(context, handle, operation, exemption).await?;
        Ok(None)
    }

    /// Waits until an append may be proposed.
    pub(crate) async fn admit_append(
        &self,
        context: &RequestContext,
        handle: &Handle,
        operation: &Operation,
    ) -> Result<()> {
        if let Some(remote) = &context.remote {
            remote.principal.charge(RateClass::General, &[Cost::Bytes(operation.size())]).await?;
        }
        let exemption =
            operation.as_append().is_some_and(Append::is_needed_by_worker).then_some(Exemption::JobResult);
        let deletes = |append: &Append| append.entries.iter().all(|entry| entry.system_kind().is_some());
        let exemption =
            exemption.or(operation.as_append().is_some_and(deletes).then_some(Exemption::Tombstones));
        self.admit(context, handle, operation, exemption).await
    }

    async fn admit(
        &self,
        context: &RequestContext,
        handle: &Handle,
        operation: &Operation,
        exemption: Option<Exemption>,
    ) -> Result<()> {
        let space = self.shared.space();
        let is_limited = space.level() == SpaceLevel::Low || space.append_rate().is_some();
        if is_limited && (exemption.is_some() || space.rejection_reason().is_none()) {
            Box::pin(self.slow_down(context, handle, operation)).await?;
        }
        if context.remote.is_some() {
            // The other half is reserved for the member's own pod.
            let [(bytes_in_flight, limit), _] = handle.queue_usage();
            if bytes_in_flight > limit / 2 {
                return Err(failure::rejection(&Rejection::Backpressure).into());
            }
        }
        let Some(why) = space.rejection_reason() else { return Ok(()) };
        if context.remote.is_some() && handle.summary().is_full_alone {
            return Err(failure::impaired().into());
        }
        self.admit_on_full_disk(why, context.owner(), handle, operation, exemption)
    }

    /// Rejects an operation unless it is exempt, and its owner's budget of the reserve covers it.
    pub(crate) fn admit_on_full_disk(
        &self,
        why: DiskFull,
        owner: Owner,
        handle: &Handle,
        operation: &Operation,
        exemption: Option<Exemption>,
    ) -> Result<()> {
        let is_exempt = exemption.is_some_and(|exemption| {
            why == DiskFull::Backlog || self.try_use_reserve(owner, handle, exemption, disk_bytes(operation))
        });
        if is_exempt { Ok(()) } else { Err(failure::disk_full(why).into()) }
    }

    /// Delays a write in proportion to the space that is left, as RocksDB does before a write stall. Free space is measured
    /// only after writes, so a client at full speed would use up the reserve before any of its requests is rejected.
    /// The same delay bounds the unsealed backlog.
    async fn slow_down(
        &self,
        context: &RequestContext,
        handle: &Handle,
        operation: &Operation,
    ) -> Result<()> {
        let is_renewal = !matches!(rate_class(operation), RateClass::General | RateClass::Settlement);
        let space = self.shared.space();
        let [(bytes_in_flight, _), _] = handle.queue_usage();
        // Other members and grants may have as much in flight.
        let rate = space
            .headroom()
            .saturating_sub(4 * bytes_in_flight as u64)
            .max(space.reserve() / MIN_RATE_DIVISOR);
        let (rate, message) = match space.append_rate().filter(|sealed| *sealed < rate || rate == 0) {
            Some(rate) => {
                (rate, "writes are slowed down until the history's compression has caught up: retry")
            }
            None => (rate, "writes are slowed down, because the disk is nearly full: retry, and free space"),
        };
        let delay = {
            let mut throttles = self.disk.throttles.lock();
            // Forget the grants that no longer exist.
            if throttles.len() > 4 * limits::GRANTS {
                throttles.clear();
            }
            let throttle = throttles.entry((context.owner(), is_renewal)).or_default();
            throttle.reserve(Instant::now(), disk_bytes(operation), rate, WRITE_BURST)
        };
        let delay =
            delay.map_err(|wait| failure::rejected(Reason::Backpressure, message).retry_after(wait))?;
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        Ok(())
    }

    fn try_use_reserve(&self, owner: Owner, handle: &Handle, exemption: Exemption, bytes: u64) -> bool {
        let space = self.shared.space();
        let (level, reserve) = (space.level(), space.reserve());
        let can_apply = match exemption {
            _ if level < SpaceLevel::Spent => true,
            Exemption::JobResult | Exemption::Tombstones => false,
            // A follower may drop the slot, and then never deliver the jobs.
            Exemption::Claim => handle.summary().leads,
            _ => true,
        };
        let floor = space.bounded_reserve() / FLOOR_DIVISOR;
        let period =
            Period { first_index: handle.first_slot_index(), times_with_room: space.times_with_room() };
        let usable = if level >= SpaceLevel::Full { reserve } else { reserve / PEER_BUDGET_DIVISOR };
        can_apply
            && space.free() >= if exemption == Exemption::Release { floor / 2 } else { floor }
            && self.disk.budgets.lock().during(period).try_spend(exemption, owner, bytes, usable)
    }
}

/// The class in which the bytes of an operation are charged. The client port's rules have the same classes for requests.
fn rate_class(operation: &Operation) -> RateClass {
    match operation.split().1 {
        Operation::Lock(lock) if matches!(lock.action, LockAction::Renew { .. }) => RateClass::LockRenewal,
        Operation::Lock(_) => RateClass::Settlement,
        Operation::Queue(queue) => match queue.action {
            QueueAction::Settle(_, Settlement::Extend(_)) => RateClass::JobHeartbeat,
            QueueAction::Settle(..) | QueueAction::CancelClaim(_) => RateClass::Settlement,
            _ => RateClass::General,
        },
        Operation::Consumer(change) if !matches!(change, ConsumerOperation::Remove { .. }) => {
            RateClass::Consumer
        }
        _ => RateClass::General,
    }
}

/// Approximate disk space of an operation, in bytes.
fn disk_bytes(operation: &Operation) -> u64 {
    let entries = operation.as_append().map_or(0, |append| append.entries.len());
    REQUEST_DISK_BYTES + (operation.size() + 8 * entries) as u64
}
