//! Watches of one lock, and of the locks with a prefix.

use crate::locks::{Lock, LockHolder, service};
use crate::watch::Reconnecting;
use crate::{Client, RequestError};
use futures::stream::BoxStream;
use std::collections::{BTreeMap, VecDeque};
use synod_proto::v1::{WatchLockRequest, WatchLockResponse, WatchLocksRequest, WatchLocksResponse};

/// What a watch knows of one lock.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LockState {
    /// `None` while the lock is free.
    pub holder: Option<LockHolder>,
    /// Whether the member is unreachable or cut off from the leader, so that `holder` is only the last one known.
    pub is_stale: bool,
}

impl LockState {
    fn differs_from(&self, other: &LockState) -> bool {
        let holder = |state: &LockState| state.holder.as_ref().map(|held| (held.token, held.value.clone()));
        holder(self) != holder(other) || self.is_stale != other.is_stale
    }
}

/// What keeps a copy of the holders of many locks up to date.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LockEvent {
    /// All holders, ordered by name, which replace the copy. It comes first, and again whenever changes may have been missed.
    Snapshot(Vec<LockHolder>),
    /// A holder has acquired its lock, or has changed its value.
    Acquired(LockHolder),
    /// A holder has released its lock, or has expired.
    Ended(LockHolder),
    /// The member is unreachable or cut off from the leader. The copy may be out of date until the next snapshot.
    Stale,
}

impl Lock {
    /// Streams the lock's state, now and after each change. A slow reader may miss holders. The stream reconnects by itself, and
    /// ends after a final error.
    pub fn watch(&self) -> BoxStream<'static, Result<LockState, RequestError>> {
        let state = (self.clone(), Reconnecting::<WatchLockResponse>::new(), None::<LockState>);
        Box::pin(futures::stream::try_unfold(state, |(lock, mut messages, reported)| async move {
            lock.check_name()?;
            loop {
                let open = |request| async { service(&lock.client).watch_lock(request).await };
                let message = messages.message(WatchLockRequest { name: lock.name.clone() }, open).await?;
                let holder = match (message, &reported) {
                    (Some(message), _) => message.lock.and_then(LockHolder::from_wire),
                    (None, Some(reported)) => reported.holder.clone(),
                    (None, None) => continue,
                };
                let now = LockState { holder, is_stale: messages.is_stale() };
                if reported.as_ref().is_none_or(|reported| reported.differs_from(&now)) {
                    return Ok(Some((now.clone(), (lock, messages, Some(now)))));
                }
            }
        }))
    }
}

impl Client {
    /// Streams the holders of the locks whose names begin with `prefix`, then each arrival and end. The stream reconnects by
    /// itself, and ends after a final error.
    pub fn watch_locks(&self, prefix: &str) -> BoxStream<'static, Result<LockEvent, RequestError>> {
        let watcher = PrefixWatcher {
            client: self.clone(),
            request: WatchLocksRequest { prefix: prefix.to_owned() },
            messages: Reconnecting::new(),
            snapshot: None,
            events: VecDeque::new(),
            is_current: false,
        };
        Box::pin(futures::stream::try_unfold(watcher, |mut watcher| async move {
            Ok(Some((watcher.next().await?, watcher)))
        }))
    }
}

struct PrefixWatcher {
    client: Client,
    request: WatchLocksRequest,
    messages: Reconnecting<WatchLocksResponse>,
    /// The holders so far, while a snapshot is incomplete.
    snapshot: Option<BTreeMap<String, LockHolder>>,
    events: VecDeque<LockEvent>,
    /// Whether the caller has a copy that it takes to be up to date.
    is_current: bool,
}

impl PrefixWatcher {
    async fn next(&mut self) -> Result<LockEvent, RequestError> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Ok(event);
            }
            let client = &self.client;
            let open = |request| async { service(client).watch_locks(request).await };
            match self.messages.message(self.request.clone(), open).await {
                Ok(Some(message)) => self.accept(message),
                Ok(None) if self.is_current && self.messages.is_stale() => {
                    self.is_current = false;
                    return Ok(LockEvent::Stale);
                }
                Ok(None) => {}
                Err(error) => return Err(error),
            }
        }
    }

    fn accept(&mut self, message: WatchLocksResponse) {
        if message.restart {
            self.snapshot = Some(BTreeMap::new());
        }
        for change in message.changes {
            let Some(holder) = change.lock.and_then(LockHolder::from_wire) else { continue };
            match (&mut self.snapshot, change.ended) {
                (Some(snapshot), false) => drop(snapshot.insert(holder.name.clone(), holder)),
                (Some(snapshot), true) => drop(snapshot.remove(&holder.name)),
                (None, false) => self.events.push_back(LockEvent::Acquired(holder)),
                (None, true) => self.events.push_back(LockEvent::Ended(holder)),
            }
        }
        if let Some(snapshot) = self.snapshot.take_if(|_| message.complete) {
            self.is_current = true;
            self.events.push_back(LockEvent::Snapshot(snapshot.into_values().collect()));
        }
    }
}
