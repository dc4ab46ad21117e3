//! Locks with fencing tokens (docs: decisions/0168).
//!
//! A lock is a queue of contenders, of which the first holds it. Each has a TTL in log time, which a handover does not
//! restart, as with etcd's leases: so a client always knows a time before which its TTL did not begin.

mod changes;
mod operation;

pub use super::outcome::{LockReply, LockStatus};
pub use changes::{HolderChange, HolderChanges};
pub use operation::{LockAction, LockOperation, LockRequest, LockToken};

use super::Context;
use super::grants::Owner;
use super::outcome::{ApplyError, Reply};
use crate::arithmetic::log_time_after;
use crate::limits;
use crate::violation::{Violation, ensure, ensure_le};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Bound;
use core::time::Duration;
use minicbor::{Decode, Encode};

/// A holder or a waiter.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
struct Contender {
    /// Its first request, with the nonce of its last.
    #[n(0)]
    request: LockRequest,
    #[cbor(n(1), with = "crate::encoding::shared")]
    owner: Owner,
    #[n(2)]
    expires_at: Duration,
    /// Whether it has had several RPCs, including renewals. One may then have reported the acquisition that another abandons.
    #[n(3)]
    has_other_requests: bool,
}

impl Contender {
    fn renew(&mut self, now: Duration) {
        self.expires_at = log_time_after(now, self.request.ttl);
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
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
        self.contenders.iter().map(|contender| contender.expires_at).min()
    }

    fn status(&self) -> LockStatus {
        let Some((holder, waiters)) = self.contenders.split_first() else { return LockStatus::default() };
        let LockRequest { holder, value, ttl, .. } = holder.request.clone();
        LockStatus { token: self.token, holder, value, ttl, waiters: waiters.len() as u32 }
    }
}

/// What an operation does to the contenders of its lock.
enum Change<'a> {
    None,
    Add(&'a LockRequest),
    Renew { position: usize, nonce: Option<u64> },
    Remove { position: usize },
}

/// The locks that are held.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Locks {
    #[n(0)]
    by_name: BTreeMap<String, Lock>,
    /// The newest token of any lock, so that a free lock needs no row.
    #[n(1)]
    last_token: u64,
    /// The next expiry in each lock. Derived.
    #[cbor(skip)]
    expiries: BTreeSet<(Duration, String)>,
    /// The number of contenders of each owner that has any. Derived.
    #[cbor(skip)]
    rows: BTreeMap<Owner, usize>,
    #[cbor(skip)]
    changes: HolderChanges,
}

impl Locks {
    /// The state of a lock, which may be free.
    pub fn status(&self, name: &str) -> LockStatus {
        self.by_name.get(name).map(Lock::status).unwrap_or_default()
    }

    /// The current token of a lock; `None` if it is free.
    pub fn token(&self, name: &str) -> Option<u64> {
        self.by_name.get(name).map(|lock| lock.token)
    }

    /// Whether the lock is held under `token`, and the holder's last acquisition had `nonce`. No other request can then abandon it.
    pub fn is_held_by_request(&self, name: &str, token: u64, nonce: u64) -> bool {
        let Some(lock) = self.by_name.get(name) else { return false };
        lock.token == token && lock.contenders.first().is_some_and(|holder| holder.request.nonce == nonce)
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

    pub(super) fn rebuild_indexes(&mut self) {
        for (name, lock) in &self.by_name {
            self.expiries.extend(lock.next_expiry().map(|expiry| (expiry, name.clone())));
            for contender in &lock.contenders {
                *self.rows.entry(contender.owner.clone()).or_default() += 1;
            }
        }
        self.forget_changes();
    }

    fn forget_changes(&mut self) {
        self.changes = HolderChanges::starting_at(self.last_token, self.held());
    }

    /// The number of held locks.
    pub fn held(&self) -> usize {
        self.by_name.len()
    }

    /// The number of waiters.
    pub fn waiters(&self) -> usize {
        self.rows.values().sum::<usize>() - self.held()
    }

    /// The newest token of any lock.
    pub fn last_token(&self) -> u64 {
        self.last_token
    }

    /// The log time at which the next holder or waiter expires.
    pub fn next_expiry(&self) -> Option<Duration> {
        self.expiries.first().map(|(time, _)| *time)
    }

    pub(super) fn rows_by_owner(&self) -> &BTreeMap<Owner, usize> {
        &self.rows
    }

    pub(super) fn is_current(&self, LockToken { name, token }: &LockToken) -> bool {
        inject!(OldLockTokenPasses, return self.token(name).is_some());
        self.token(name) == Some(*token)
    }

    fn decide<'a>(&self, operation: &'a LockOperation, context: &Context) -> Result<Change<'a>, ApplyError> {
        let contenders = self.by_name.get(&operation.name).map_or(&[][..], |lock| &lock.contenders);
        let find = |holder: &str| contenders.iter().position(|other| other.request.holder == holder);
        let holds = |token: u64| self.token(&operation.name) == Some(token);
        let remove =
            |position: Option<usize>| position.map_or(Change::None, |position| Change::Remove { position });
        Ok(match &operation.action {
            LockAction::Acquire { request, waits } => match find(&request.holder) {
                Some(position @ 1..) if !waits => Change::Remove { position },
                Some(position) => Change::Renew { position, nonce: Some(request.nonce) },
                None if !waits && !contenders.is_empty() => Change::None,
                None if contenders.len() <= limits::LOCK_WAITERS && self.admits(context) => {
                    Change::Add(request)
                }
                None => return Err(ApplyError::TooManyLocks),
            },
            LockAction::Renew(token) if holds(*token) => Change::Renew { position: 0, nonce: None },
            LockAction::Renew(_) => return Err(ApplyError::LockLost),
            LockAction::Release(token) => remove(holds(*token).then_some(0)),
            LockAction::Leave(holder) => remove(find(holder)),
            LockAction::Abandon(nonce) => {
                let position = contenders.iter().position(|other| other.request.nonce == *nonce);
                let may_be_in_use = position == Some(0) && contenders[0].has_other_requests;
                inject!(RetriedLockAbandoned, may_be_in_use = false);
                if may_be_in_use { Change::None } else { remove(position) }
            }
        })
    }

    fn admits(&self, context: &Context) -> bool {
        let own = self.rows.get(&context.owner()).copied().unwrap_or(0);
        context.admits(own + 1, self.rows.values().sum::<usize>() - own, limits::LOCK_ROWS)
    }

    fn reply(&self, name: &str, released: bool) -> Reply {
        Reply::Lock(Box::new(LockReply { status: self.status(name), released }))
    }

    pub(super) fn no_op_outcome(
        &self,
        operation: &LockOperation,
        context: &Context,
    ) -> Option<Result<Reply, ApplyError>> {
        match self.decide(operation, context) {
            Ok(Change::None) => Some(Ok(self.reply(&operation.name, false))),
            Ok(_) => None,
            Err(error) => Some(Err(error)),
        }
    }

    pub(super) fn apply(
        &mut self,
        operation: &LockOperation,
        context: &Context,
    ) -> Result<Reply, ApplyError> {
        let (change, name) = (self.decide(operation, context)?, &operation.name);
        let mut lock = self.take(name);
        match change {
            Change::None => {}
            Change::Add(request) => {
                let (request, owner) = (request.clone(), context.owner());
                *self.rows.entry(owner.clone()).or_default() += 1;
                let mut contender =
                    Contender { request, owner, expires_at: context.now, has_other_requests: false };
                contender.renew(context.now);
                let end = lock.contenders.len();
                inject!(LastWaiterFirst, end = end.min(1));
                lock.contenders.insert(end, contender);
            }
            Change::Renew { position, nonce } => {
                let contender = &mut lock.contenders[position];
                contender.renew(context.now);
                contender.has_other_requests |= match nonce {
                    Some(nonce) => core::mem::replace(&mut contender.request.nonce, nonce) != nonce,
                    // A client can read its token after a timeout. The renewal then promises it a whole TTL.
                    None => true,
                };
            }
            Change::Remove { position } => self.remove(name, &mut lock, |at, _| at == position),
        }
        self.store(name, lock);
        Ok(self.reply(name, matches!(change, Change::Remove { position: 0 })))
    }

    /// Takes a lock out of the table, until [`Locks::store`].
    fn take(&mut self, name: &str) -> Lock {
        let Some((name, lock)) = self.by_name.remove_entry(name) else { return Lock::default() };
        self.expiries.remove(&(lock.next_expiry().unwrap_or_default(), name));
        lock
    }

    /// Gives the first contender a token if it has none, and stores the lock unless it is free.
    fn store(&mut self, name: &str, mut lock: Lock) {
        let Some(expiry) = lock.next_expiry() else { return };
        if lock.token == 0 {
            self.last_token = self.last_token.saturating_add(1);
            lock.token = self.last_token;
            self.changes.record(name, lock.status(), false);
        }
        lock.contenders.shrink_to(4 * lock.contenders.len());
        self.expiries.insert((expiry, name.into()));
        self.by_name.insert(name.into(), lock);
    }

    /// Removes the contenders that `is_removed` selects, given their positions.
    fn remove(&mut self, name: &str, lock: &mut Lock, is_removed: impl Fn(usize, &Contender) -> bool) {
        let is_released = lock.contenders.first().is_some_and(|holder| is_removed(0, holder));
        inject!(LockTokenInherited, is_released = false);
        if is_released {
            self.changes.record(name, lock.status(), true);
            lock.token = 0;
        }
        let mut positions = 0..;
        let selected =
            |contender: &mut Contender| positions.next().is_some_and(|at| is_removed(at, contender));
        for Contender { owner, .. } in lock.contenders.extract_if(.., selected) {
            if let Some(rows @ 2..) = self.rows.remove(&owner) {
                self.rows.insert(owner, rows - 1);
            }
        }
    }

    pub(super) fn expire(&mut self, now: Duration) {
        while let Some((_, name)) = self.expiries.first().filter(|(expiry, _)| *expiry <= now).cloned() {
            let mut lock = self.take(&name);
            self.remove(&name, &mut lock, |_, contender| contender.expires_at <= now);
            self.store(&name, lock);
        }
    }

    fn update_all(&mut self, update: impl Fn(&mut Locks, &str, &mut Lock)) {
        self.expiries.clear();
        for (name, mut lock) in core::mem::take(&mut self.by_name) {
            update(self, &name, &mut lock);
            self.store(&name, lock);
        }
    }

    pub(super) fn remove_owner(&mut self, owner: &Owner) {
        self.update_all(|locks, name, lock| {
            locks.remove(name, lock, |_, contender| contender.owner == *owner)
        });
    }

    /// Continues after a restore or a recovery with tokens above `floor`. A holder may still be running against the former
    /// log, so its lock stays taken for one more TTL, under a token that it does not have.
    pub(super) fn recover(&mut self, floor: u64, now: Duration) {
        inject!(LockTokenFallsAtRestore, floor = 0);
        self.last_token = self.last_token.max(floor);
        self.update_all(|locks, name, lock| {
            locks.remove(name, lock, |position, _| position > 0);
            lock.contenders.iter_mut().for_each(|holder| holder.renew(now));
            lock.token = 0;
        });
        self.forget_changes();
    }

    pub(super) fn check_invariants(&self) -> Result<(), Violation> {
        const PART: &str = "locks";
        let mut expiries = BTreeSet::new();
        let mut rows = BTreeMap::<Owner, usize>::new();
        for (name, lock) in &self.by_name {
            // The next holder must get a higher fencing token.
            ensure_le!(PART, lock.token, self.last_token);
            ensure!(PART, lock.token > 0 && !lock.contenders.is_empty(), "{name} has no holder");
            ensure_le!(PART, lock.contenders.len(), 1 + limits::LOCK_WAITERS);
            let mut holders = BTreeSet::new();
            for contender in &lock.contenders {
                ensure!(
                    PART,
                    holders.insert(&contender.request.holder),
                    "{name} has the same contender twice"
                );
                *rows.entry(contender.owner.clone()).or_default() += 1;
            }
            expiries.extend(lock.next_expiry().map(|expiry| (expiry, name.clone())));
        }
        ensure!(PART, expiries == self.expiries && rows == self.rows, "their indexes differ from their rows");
        ensure_le!(PART, rows.values().sum::<usize>(), limits::LOCK_ROWS);
        Ok(())
    }
}
