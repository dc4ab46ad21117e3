//! What every member does with a chosen operation on a lock, and when log time advances.

use super::command::{LockAction, LockOperation, LockRequest, LockValue};
use super::error::LockError;
use super::reply::LockReply;
use super::{Contender, Lock, Locks};
use crate::model::arithmetic::log_time_after;
use crate::model::context::Context;
use crate::model::grants::Owner;
use crate::model::limits;
use core::time::Duration;

/// What an operation does to the contenders of its lock.
enum Change<'a> {
    None,
    Add { request: &'a LockRequest, wait: Duration },
    Renew { position: usize, ttl: Duration, wait: Duration, value: Option<&'a LockValue> },
    Remove { position: usize },
}

impl Locks {
    pub(crate) fn apply(
        &mut self,
        operation: &LockOperation,
        context: &Context,
    ) -> Result<LockReply, LockError> {
        let (change, name) = (self.decide(operation, context)?, &operation.name);
        let mut lock = self.take(name);
        match change {
            Change::None => {}
            Change::Add { request, wait } => {
                let waits_until = Some(log_time_after(context.now, wait));
                let (request, owner) = (request.clone(), context.owner());
                *self.records.entry(owner.clone()).or_default() += 1;
                let mut contender = Contender { request, owner, expires_at: context.now, waits_until };
                contender.renew(context.now);
                let end = lock.contenders.len();
                inject!(LastWaiterFirst, end = end.min(1));
                lock.contenders.insert(end, contender);
            }
            Change::Renew { position, ttl, wait, value } => {
                let contender = &mut lock.contenders[position];
                // A delayed copy of the acquisition must not take back what a renewal has promised.
                let longest = contender.request.ttl.max(ttl);
                inject!(DuplicateShortensLock, longest = if ttl.is_zero() { longest } else { ttl });
                contender.request.ttl = longest;
                contender.waits_until = Some(log_time_after(context.now, wait));
                contender.renew(context.now);
                if let Some(value) = value {
                    self.set_value(name, &mut lock, value);
                }
            }
            Change::Remove { position } => self.remove(name, &mut lock, |at, _| at == position),
        }
        self.store(name, lock);
        Ok(self.reply(name, matches!(change, Change::Remove { position: 0 })))
    }

    /// The outcome of an operation that would change nothing, and so needs no slot; `None` if it would change a lock.
    pub(crate) fn no_op_outcome(
        &self,
        operation: &LockOperation,
        context: &Context,
    ) -> Option<Result<LockReply, LockError>> {
        match self.decide(operation, context) {
            Ok(Change::None) => Some(Ok(self.reply(&operation.name, false))),
            Ok(_) => None,
            Err(error) => Some(Err(error)),
        }
    }

    fn decide<'a>(&self, operation: &'a LockOperation, context: &Context) -> Result<Change<'a>, LockError> {
        let contenders = self.by_name.get(&operation.name).map_or(&[][..], |lock| &lock.contenders);
        let find = |holder: &str| contenders.iter().position(|other| other.request.holder == holder);
        let holds = |token: u64| self.token(&operation.name) == Some(token);
        let remove =
            |position: Option<usize>| position.map_or(Change::None, |position| Change::Remove { position });
        Ok(match &operation.action {
            LockAction::Acquire { request, wait } => match find(&request.holder) {
                Some(position @ 1..) if wait.is_zero() => Change::Remove { position },
                Some(position) => Change::Renew { position, ttl: request.ttl, wait: *wait, value: None },
                None if wait.is_zero() && !contenders.is_empty() => Change::None,
                None if contenders.len() <= limits::LOCK_WAITERS && self.admits(context) => {
                    Change::Add { request, wait: *wait }
                }
                None => return Err(LockError::TooMany),
            },
            LockAction::Renew { token, ttl, value } if holds(*token) => {
                let (ttl, value) = (ttl.unwrap_or_default(), value.as_ref());
                Change::Renew { position: 0, ttl, wait: Duration::ZERO, value }
            }
            LockAction::Renew { .. } => return Err(LockError::Lost),
            LockAction::Release(token) => remove(holds(*token).then_some(0)),
            LockAction::Leave(holder) => remove(find(holder)),
        })
    }

    /// Replaces the holder's value. The retry of a request changes nothing, so watches do not get it.
    fn set_value(&mut self, name: &str, lock: &mut Lock, LockValue(value): &LockValue) {
        let Some(holder) = lock.contenders.first_mut().filter(|holder| holder.request.value != *value) else {
            return;
        };
        holder.request.value = value.clone();
        inject!(LockValueUnreported, return);
        self.value_changes = Some(self.value_changes().saturating_add(1));
        self.changes.record(name, lock.status(), false);
    }

    fn admits(&self, context: &Context) -> bool {
        let own = self.records.get(&context.owner()).copied().unwrap_or(0);
        context.admits(own + 1, self.records.values().sum::<usize>() - own, limits::LOCK_RECORDS)
    }

    fn reply(&self, name: &str, released: bool) -> LockReply {
        LockReply { status: self.status(name), released }
    }

    /// Takes a lock out of the table, until [`Locks::store`].
    fn take(&mut self, name: &str) -> Lock {
        let Some((name, lock)) = self.by_name.remove_entry(name) else { return Lock::default() };
        self.expiries.remove(&(lock.next_expiry().unwrap_or_default(), name));
        lock
    }

    /// Gives the first contender a token if it has none, and stores the lock unless it is free.
    fn store(&mut self, name: &str, mut lock: Lock) {
        if let Some(holder) = lock.contenders.first_mut() {
            // Its member may report the acquisition, so it keeps the lock for its TTL, however soon its wait would have ended.
            let timeout = None;
            inject!(HolderEndsWithItsWait, timeout = holder.waits_until);
            holder.waits_until = timeout;
        }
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
            if let Some(records @ 2..) = self.records.remove(&owner) {
                self.records.insert(owner, records - 1);
            }
        }
    }

    pub(crate) fn expire(&mut self, now: Duration) {
        while let Some((_, name)) = self.expiries.first().filter(|(expiry, _)| *expiry <= now).cloned() {
            let mut lock = self.take(&name);
            self.remove(&name, &mut lock, |_, contender| contender.end() <= now);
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

    /// Removes the holders and waiters of a grant that is released.
    pub(crate) fn remove_owner(&mut self, owner: &Owner) {
        self.update_all(|locks, name, lock| {
            locks.remove(name, lock, |_, contender| contender.owner == *owner)
        });
    }

    /// Continues after a restore or a recovery with tokens above `floor`. A holder may still be running against the former
    /// log, so its lock stays taken for one more TTL, under a token that it does not have.
    pub(crate) fn recover(&mut self, floor: u64, now: Duration) {
        inject!(LockTokenFallsAtRestore, floor = 0);
        self.last_token = self.last_token.max(floor);
        self.update_all(|locks, name, lock| {
            locks.remove(name, lock, |position, _| position > 0);
            lock.contenders.iter_mut().for_each(|holder| holder.renew(now));
            lock.token = 0;
        });
        self.forget_changes();
    }
}
