//! The watch of the locks with a prefix: list them page by page, and replay the changes since the first page
//! (docs: design/state.md, "Watching locks").
//!
//! A watch keeps only its position, so a slow reader costs no memory. If the changes that it needs are forgotten, it lists again.

use super::{HEARTBEAT, PAGE_LOCKS, read_page, to_proto};
use crate::failure::{self, Result};
use crate::service::read::consistency;
use crate::service::{RequestContext, ResponseStream, Service};
use std::sync::Arc;
use std::time::Duration;
use synod_log::locks::{HolderChanges, Locks};
use synod_member::replica::driver::Handle;
use synod_proto::v1::{LockChange, WatchLocksRequest, WatchLocksResponse};
use tokio::sync::watch;
use tokio::time::Instant;

/// The pause after changes that were all for other prefixes, so that a busy lock does not wake every watch each time.
const UNRELATED_PAUSE: Duration = Duration::from_millis(20);

struct Watcher {
    service: Arc<Service>,
    context: RequestContext,
    handle: Handle,
    prefix: String,
    holders: watch::Receiver<HolderChanges>,
    /// While the locks are being listed, the name after which the list continues.
    list_after: Option<String>,
    /// The client's copy has every change up to this revision.
    position: u128,
    /// The revision of the list's last page. Before it, the copy mixes pages of different ages.
    complete_at: u128,
}

impl Watcher {
    async fn next(&mut self) -> Result<WatchLocksResponse> {
        if let Some(after) = self.list_after.take() {
            return self.list(after).await;
        }
        let (heartbeat, was_complete) = (Instant::now() + HEARTBEAT, self.is_complete());
        while self.wait_for_changes(heartbeat).await? {
            let Some(changes) = self.take_changes() else {
                self.service.checkpoints.metrics().lock_watch_restarts.inc();
                return self.list(String::new()).await;
            };
            if !changes.is_empty() || !was_complete {
                return Ok(self.message(changes));
            }
            tokio::time::sleep(UNRELATED_PAUSE).await;
        }
        // A member may know a leader and still not receive its log.
        consistency::read_point(&self.service.shared, None, heartbeat + HEARTBEAT).await?;
        Ok(self.message(Vec::new()))
    }

    fn is_complete(&self) -> bool {
        self.list_after.is_none() && self.position >= self.complete_at
    }

    fn message(&self, changes: Vec<LockChange>) -> WatchLocksResponse {
        WatchLocksResponse { restart: false, changes, complete: self.is_complete() }
    }

    async fn list(&mut self, after: String) -> Result<WatchLocksResponse> {
        let restart = after.is_empty();
        let describe = |locks: &Locks, name: &str| to_proto(name.to_owned(), locks.status(name));
        let (locks, revision) =
            read_page(&self.handle, self.context.clone(), self.prefix.clone(), after, describe).await?;
        if restart {
            self.position = revision;
        }
        self.complete_at = revision;
        self.list_after = locks.get(PAGE_LOCKS - 1).map(|last| last.name.clone());
        let changes = locks.into_iter().map(|lock| LockChange { lock: Some(lock), ended: false });
        Ok(WatchLocksResponse { restart, ..self.message(changes.collect()) })
    }

    /// Returns false at the deadline.
    async fn wait_for_changes(&mut self, deadline: Instant) -> Result<bool> {
        let position = self.position;
        tokio::select! {
            biased;
            () = self.service.shared.stopped() => Err(failure::stopping().into()),
            () = self.handle.stopped() => Err(failure::stopping().into()),
            () = tokio::time::sleep_until(deadline) => Ok(false),
            Ok(_) = self.holders.wait_for(|holders| holders.revision() > position) => Ok(true),
        }
    }

    /// Advances over a page of the client's changes; `None` if some are forgotten.
    fn take_changes(&mut self) -> Option<Vec<LockChange>> {
        let mut selected = Vec::new();
        // The driver waits while the changes are borrowed, so they are converted afterwards.
        for change in self.holders.borrow().after(self.position)? {
            if selected.len() == PAGE_LOCKS {
                break;
            }
            self.position += 1;
            if change.name.starts_with(&self.prefix) && self.context.may_see(&change.name) {
                selected.push(change.clone());
            }
        }
        let changes = selected.iter().map(|change| LockChange {
            lock: Some(to_proto(change.name.clone(), change.status.clone())),
            ended: change.has_ended,
        });
        Some(changes.collect())
    }
}

impl Service {
    pub(crate) async fn watch_locks(
        self: &Arc<Self>,
        context: &RequestContext,
        WatchLocksRequest { prefix }: WatchLocksRequest,
    ) -> Result<ResponseStream<WatchLocksResponse>> {
        context.check_lock_prefix(&prefix)?;
        let permit = self.subscriber_permit(context)?;
        let (handle, _) = consistency::read_point(&self.shared, None, context.deadline).await?;
        let guards = (permit, handle.tail_reader());
        let watcher = Watcher {
            service: self.clone(),
            context: context.clone(),
            holders: handle.watch_holders(),
            handle,
            prefix,
            list_after: Some(String::new()),
            position: 0,
            complete_at: 0,
        };
        let messages = futures::stream::try_unfold((watcher, guards), |(mut watcher, guards)| async move {
            Ok(Some((watcher.next().await?, (watcher, guards))))
        });
        Ok(self.require_leader(Box::pin(messages)))
    }
}
