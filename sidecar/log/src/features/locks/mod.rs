//! Locks with fencing tokens (docs: design/state.md, "Waiters").
//!
//! A lock is a queue of contenders, of which the first holds it. Each has a TTL in log time, which a handover does not
//! restart, as with etcd's leases: so a client always knows a time before which its TTL did not begin.
//!
//! A member cannot know whether its response has arrived, so it never releases a lock for a client
//! (docs: design/queues.md, "Lost responses"). Two bounds limit the harm of a client that has left: a waiter ends with
//! its own timeout, and only a renewal grants a long TTL.

mod apply;
mod changes;
mod command;
mod error;
mod invariants;
mod reply;

pub use changes::{HolderChange, HolderChanges};
pub use command::{LockAction, LockOperation, LockRequest, LockToken, LockValue};
pub(crate) use error::LockError;
pub use reply::{LockReply, LockStatus};

use crate::model::arithmetic::log_time_after;
use crate::model::grants::Owner;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Bound;
use core::time::Duration;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// A holder or a waiter.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Contender {
    /// Its first request, with the longest TTL that it has asked for.
    #[n(0)]
    request: LockRequest,
    #[cbor(n(1), with = "crate::model::encoding::shared")]
    owner: Owner,
    #[n(2)]
    expires_at: Duration,
    /// When its client stops waiting; `None` for the holder.
    #[n(3)]
    waits_until: Option<Duration>,
}

impl Contender {
    fn renew(&mut self, now: Duration) {
        self.expires_at = log_time_after(now, self.request.ttl);
    }

    /// When it is removed, unless another request comes first.
    fn end(&self) -> Duration {
        inject!(WaiterOutlivesItsTimeout, return self.expires_at);
        self.waits_until.map_or(self.expires_at, |timeout| timeout.min(self.expires_at))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Lock {
    /// The token of the first contender.
    #[n(0)]
    token: u64,
    /// In the order of their arrival.
    #[n(1)]
    contenders: Vec<Contender>,
}

impl Lock {
    fn next_expiry(&self) -> Option<Duration> {
        self.contenders.iter().map(Contender::end).min()
    }

    fn status(&self) -> LockStatus {
        let Some((holder, waiters)) = self.contenders.split_first() else { return LockStatus::default() };
        let LockRequest { holder, value, ttl, .. } = holder.request.clone();
        LockStatus { token: self.token, holder, value, ttl, waiters: waiters.len() as u32 }
    }
}

/// The locks that are held.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Locks {
    #[n(0)]
    by_name: BTreeMap<String, Lock>,
    /// The newest token of any lock, so that a free lock needs no record.
    #[n(1)]
    last_token: u64,
    /// How often holders have changed their values. It is `None` until the first time, so that earlier states keep their bytes.
    #[n(2)]
    value_changes: Option<u64>,
    /// The next expiry in each lock. Derived.
    #[cbor(skip)]
    #[serde(skip)]
    expiries: BTreeSet<(Duration, String)>,
    /// The number of contenders of each owner that has any. Derived.
    #[cbor(skip)]
    #[serde(skip)]
    records: BTreeMap<Owner, usize>,
    #[cbor(skip)]
    #[serde(skip)]
    changes: HolderChanges,
}

impl Locks {
    /// The state of a lock, which may be free.
    pub fn status(&self, name: &str) -> LockStatus {
        self.by_name.get(name).map(Lock::status).unwrap_or_default()
    }

    /// Whether a lock still has the token and the value of `status`.
    pub fn has_holder(&self, name: &str, status: &LockStatus) -> bool {
        let Some(lock) = self.by_name.get(name) else { return status.token == 0 };
        let has_value = lock.contenders.first().is_some_and(|holder| holder.request.value == status.value);
        lock.token == status.token && has_value
    }

    /// The ids of the clients that wait for a lock, in the order of their arrival.
    pub fn waiter_ids(&self, name: &str) -> Vec<String> {
        let contenders = self.by_name.get(name).into_iter().flat_map(|lock| &lock.contenders);
        contenders.skip(1).map(|waiter| waiter.request.holder.clone()).collect()
    }

    /// The current token of a lock; `None` if it is free.
    pub fn token(&self, name: &str) -> Option<u64> {
        self.by_name.get(name).map(|lock| lock.token)
    }

    /// The names of the held locks that begin with `prefix` and sort after `after`, in order.
    pub fn names<'a>(&'a self, prefix: &'a str, after: &str) -> impl Iterator<Item = &'a String> {
        let start = if after < prefix { Bound::Included(prefix) } else { Bound::Excluded(after) };
        let names = self.by_name.range::<str, _>((start, Bound::Unbounded)).map(|(name, _)| name);
        names.take_while(move |name| name.starts_with(prefix))
    }

    /// The recent arrivals and ends of holders.
    pub fn changes(&self) -> &HolderChanges {
        &self.changes
    }

    /// Derives the expiries and the counts. It adds to them, so it runs once, after decoding.
    pub(crate) fn rebuild_indexes(&mut self) {
        for (name, lock) in &self.by_name {
            self.expiries.extend(lock.next_expiry().map(|expiry| (expiry, name.clone())));
            for contender in &lock.contenders {
                *self.records.entry(contender.owner.clone()).or_default() += 1;
            }
        }
        self.forget_changes();
    }

    fn forget_changes(&mut self) {
        self.changes = HolderChanges::starting_at(self.last_token, self.held(), self.value_changes());
    }

    /// How often holders have changed their values.
    pub fn value_changes(&self) -> u64 {
        self.value_changes.unwrap_or(0)
    }

    /// The number of held locks.
    pub fn held(&self) -> usize {
        self.by_name.len()
    }

    /// The number of waiters.
    pub fn waiters(&self) -> usize {
        self.records.values().sum::<usize>() - self.held()
    }

    /// The newest token of any lock.
    pub fn last_token(&self) -> u64 {
        self.last_token
    }

    /// The log time at which the next holder or waiter expires.
    pub fn next_expiry(&self) -> Option<Duration> {
        self.expiries.first().map(|(time, _)| *time)
    }

    /// The number of holders and waiters of each grant, for its quota.
    pub(crate) fn records_by_owner(&self) -> &BTreeMap<Owner, usize> {
        &self.records
    }

    /// Whether the holder of the lock has this token.
    pub(crate) fn is_current(&self, LockToken { name, token }: &LockToken) -> bool {
        inject!(OldLockTokenPasses, return self.token(name).is_some());
        self.token(name) == Some(*token)
    }
}
