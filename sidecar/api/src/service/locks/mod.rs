//! Locks with fencing tokens (docs: design/state.md, "Waiters").

mod acquire;
mod prefix_watch;

use super::read::consistency;
use super::{RequestContext, ResponseStream, Service};
use crate::failure::{self, Result};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use synod_log::locks::{LockAction, LockOperation, LockReply, LockStatus, LockValue, Locks};
use synod_log::value::Operation;
use synod_log::{Reply, names};
use synod_member::replica::driver::{Handle, LockChanges};
use synod_member::replica::shared::Shared;
use synod_net::access::Permission;
use synod_proto::v1::*;
use tokio::time::Instant;

/// Locks in a page of the list.
const PAGE_LOCKS: usize = 500;
/// Time without a change after which a watch confirms the state with the leader, and the timeout of that.
const HEARTBEAT: Duration = Duration::from_secs(10);

fn to_proto(name: String, LockStatus { token, holder, value, ttl, waiters }: LockStatus) -> Lock {
    let ttl = (token > 0).then(|| synod_proto::duration(ttl));
    Lock { name, token, holder, value, ttl, waiters, waiter_ids: Vec::new() }
}

/// A lock with the ids of its waiters, which would make the messages of a busy lock's handovers quadratic.
fn with_waiters(locks: &Locks, name: &str) -> Lock {
    Lock { waiter_ids: locks.waiter_ids(name), ..to_proto(name.to_owned(), locks.status(name)) }
}

async fn read_status(handle: &Handle, name: &str) -> Result<LockStatus> {
    let name = name.to_owned();
    Ok(handle.inspect(move |state| state.locks().status(&name)).await?.unwrap_or_default())
}

/// A page of the locks that the client may see, and the revision of the holders at which it was read.
async fn read_page(
    handle: &Handle,
    context: RequestContext,
    prefix: String,
    after: String,
    describe: fn(&Locks, &str) -> Lock,
) -> Result<(Vec<Lock>, u128)> {
    let page = handle.inspect(move |state| {
        let locks = state.locks();
        let names = locks.names(&prefix, &after).filter(|name| context.may_see(name)).take(PAGE_LOCKS);
        let page = Vec::from_iter(names.map(|name| describe(locks, name)));
        (page, locks.changes().revision())
    });
    Ok(page.await?.unwrap_or_default())
}

impl RequestContext {
    /// Another grant's prefix is denied, since an empty result would look like a registry without members.
    fn check_lock_prefix(&self, prefix: &str) -> Result<()> {
        if prefix.is_empty() {
            return Ok(());
        }
        names::check(prefix).map_err(|error| failure::invalid(format!("`prefix` is invalid: {error}")))?;
        self.check_lock(prefix)
    }

    fn check_lock(&self, name: &str) -> Result<()> {
        names::check(name).map_err(failure::invalid)?;
        self.remote.as_ref().map_or(Ok(()), |remote| remote.check_use("lock", Permission::Lock, name))
    }
}

/// The state of a watch.
struct Watcher {
    shared: Arc<Shared>,
    handle: Handle,
    name: String,
    changes: LockChanges,
    /// The token and the value in the last message.
    reported: Option<(u64, Bytes)>,
}

impl Watcher {
    async fn next(&mut self) -> Result<WatchLockResponse> {
        let heartbeat = Instant::now() + HEARTBEAT;
        loop {
            // Not the published state, which may be older than the last message.
            let status = read_status(&self.handle, &self.name).await?;
            let holder = (status.token, status.value.clone());
            if self.reported.replace(holder.clone()) != Some(holder) {
                return Ok(WatchLockResponse { lock: Some(to_proto(self.name.clone(), status)) });
            }
            tokio::select! {
                Ok(()) = self.changes.changed() => {}
                () = tokio::time::sleep_until(heartbeat) => {
                    consistency::read_point(&self.shared, None, heartbeat + HEARTBEAT).await?;
                    self.reported = None;
                }
                () = self.shared.stopped() => return Err(failure::stopping().into()),
                () = self.handle.stopped() => return Err(failure::stopping().into()),
            }
        }
    }
}

impl Service {
    async fn update_lock(
        &self,
        context: &RequestContext,
        name: &str,
        action: LockAction,
    ) -> Result<LockReply> {
        let operation = Operation::Lock(Box::new(LockOperation { name: name.to_owned(), action }));
        match self.execute(context, operation).await? {
            Reply::Lock(reply) => Ok(*reply),
            other => unreachable!("the core replied to an operation on a lock with {other:?}"),
        }
    }

    pub(crate) async fn renew_lock(
        &self,
        context: &RequestContext,
        RenewLockRequest { name, token, ttl, value }: RenewLockRequest,
    ) -> Result<RenewLockResponse> {
        context.check_lock(&name)?;
        // The core rejects a TTL of 0, and names the bounds.
        let ttl = ttl.map(|ttl| synod_proto::span(&ttl).unwrap_or_default());
        let value = value.map(LockValue);
        let reply = self.update_lock(context, &name, LockAction::Renew { token, ttl, value }).await?;
        Ok(RenewLockResponse { ttl: Some(synod_proto::duration(reply.status.ttl)) })
    }

    pub(crate) async fn release_lock(
        &self,
        context: &RequestContext,
        ReleaseLockRequest { name, token, holder }: ReleaseLockRequest,
    ) -> Result<ReleaseLockResponse> {
        context.check_lock(&name)?;
        let action = match (token, holder.is_empty()) {
            (1.., true) => LockAction::Release(token),
            (0, false) => LockAction::Leave(holder),
            _ => return Err(failure::invalid("set either `token` or `holder`")),
        };
        Ok(ReleaseLockResponse { released: self.update_lock(context, &name, action).await?.released })
    }

    pub(crate) async fn get_lock(
        &self,
        context: &RequestContext,
        GetLockRequest { name, consistency }: GetLockRequest,
    ) -> Result<GetLockResponse> {
        context.check_lock(&name)?;
        let _permit = self.read_permit(context)?;
        let (handle, _) = consistency::read_point(&self.shared, consistency, context.deadline).await?;
        let free = to_proto(name.clone(), LockStatus::default());
        let lock = handle.inspect(move |state| with_waiters(state.locks(), &name)).await?;
        Ok(GetLockResponse { lock: lock.or(Some(free)) })
    }

    pub(crate) async fn list_locks(
        &self,
        context: &RequestContext,
        ListLocksRequest { after, consistency, prefix }: ListLocksRequest,
    ) -> Result<ListLocksResponse> {
        context.check_lock_prefix(&prefix)?;
        let _permit = self.read_permit(context)?;
        let (handle, _) = consistency::read_point(&self.shared, consistency, context.deadline).await?;
        let (locks, _) = read_page(&handle, context.clone(), prefix, after, with_waiters).await?;
        let next = locks.get(PAGE_LOCKS - 1).map(|last| last.name.clone()).unwrap_or_default();
        Ok(ListLocksResponse { locks, next })
    }

    pub(crate) async fn watch_lock(
        &self,
        context: &RequestContext,
        WatchLockRequest { name }: WatchLockRequest,
    ) -> Result<ResponseStream<WatchLockResponse>> {
        context.check_lock(&name)?;
        let permit = self.subscriber_permit(context)?;
        let (handle, _) = consistency::read_point(&self.shared, None, context.deadline).await?;
        let (changes, guards) = (handle.watch_lock(&name), (permit, handle.tail_reader()));
        let watcher = Watcher { shared: self.shared.clone(), handle, name, changes, reported: None };
        let messages = futures::stream::try_unfold((watcher, guards), |(mut watcher, guards)| async move {
            Ok(Some((watcher.next().await?, (watcher, guards))))
        });
        Ok(self.require_leader(Box::pin(messages)))
    }
}
