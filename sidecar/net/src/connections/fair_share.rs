//! Fair sharing of a limited resource: shares of the connection that holds the most are evicted for one that holds less.
//!
//! A caller never waits for a share, because that would hold up the other requests of its connection. At the limit, a new
//! share evicts the oldest one of the connection that holds most; if the new share is for that connection itself, it is rejected.
//! Sharing is hierarchical: grants are compared first, so that a grant gains nothing from opening more connections.

use super::admission::Source;
use super::stall_detector::{PIECE_BYTES, StallDetector};
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

/// Largest part of a cancelled share that stays in memory, in bytes: a piece that the transport has, and
/// the one before it.
const MAX_LEFTOVER_BYTES: usize = 2 * PIECE_BYTES;

/// Why work is cancelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CancelReason {
    /// Other connections need its share.
    Evicted,
    /// It took too long.
    TimedOut,
}

/// Signals cancellation to one task.
#[derive(Debug, Default)]
pub(super) struct CancelToken {
    /// 0 while the work may continue.
    reason: AtomicU8,
    waker: AtomicWaker,
    /// Whether the task has a response body, which it can drop only when it runs.
    has_body: AtomicBool,
    /// The connection whose transport may still hold results of the work.
    detector: Option<Arc<StallDetector>>,
}

impl CancelToken {
    /// For work whose results go through a connection.
    pub(super) fn for_connection(detector: &Arc<StallDetector>) -> Arc<CancelToken> {
        Arc::new(CancelToken { detector: Some(detector.clone()), ..CancelToken::default() })
    }

    pub(super) fn set_has_body(&self, has_body: bool) {
        self.has_body.store(has_body, Ordering::Release);
    }

    /// Cancels the work. Returns `false` if it was already cancelled, and keeps the first reason.
    pub(super) fn cancel(&self, reason: CancelReason) -> bool {
        let code = match reason {
            CancelReason::Evicted => 1,
            CancelReason::TimedOut => 2,
        };
        let is_new = self.reason.compare_exchange(0, code, Ordering::AcqRel, Ordering::Acquire).is_ok();
        self.waker.wake();
        is_new
    }

    /// Ready once the work is cancelled. Only one task at a time may poll it.
    pub(super) fn poll(&self, context: &Context<'_>) -> Poll<CancelReason> {
        self.waker.register(context.waker());
        match self.reason.load(Ordering::Acquire) {
            0 => Poll::Pending,
            1 => Poll::Ready(CancelReason::Evicted),
            _ => Poll::Ready(CancelReason::TimedOut),
        }
    }
}

/// The limit is reached, and no other connection holds enough to be evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BudgetExhausted;

/// Whom a share is charged to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct Account {
    /// The grant of the request; `None` on a Unix socket.
    pub(super) grant: Option<Source>,
    pub(super) connection: u64,
}

#[derive(Debug)]
struct Share {
    amount: usize,
    since: Instant,
    token: Arc<CancelToken>,
}

#[derive(Debug, Default)]
struct Holder {
    used: usize,
    /// The shares by age.
    shares: BTreeMap<u64, Share>,
}

#[derive(Debug, Default)]
struct State {
    used: usize,
    /// Size of the cancelled shares whose content is still in memory.
    lingering: usize,
    /// Evicted shares above [`MAX_LEFTOVER_BYTES`] whose tasks may not have run since.
    large_evictions: Vec<Share>,
    next: u64,
    by_account: HashMap<Account, Holder>,
}

/// The limit for one kind of resource, for all connections together.
#[derive(Debug)]
pub(super) struct FairBudget {
    limit: usize,
    /// Largest total size of cancelled shares that are still in memory: beyond it, no further share is evicted.
    max_lingering: usize,
    /// How long a share may be held; `None`: without limit.
    timeout: Option<Duration>,
    state: Mutex<State>,
    ended: Counter,
    rejected: Counter,
}

impl FairBudget {
    /// `ended` and `rejected` count shares.
    pub(super) fn new(
        limit: usize,
        max_lingering: usize,
        timeout: Option<Duration>,
        ended: &Counter,
        rejected: &Counter,
    ) -> Arc<FairBudget> {
        let (ended, rejected) = (ended.clone(), rejected.clone());
        Arc::new(FairBudget { limit, max_lingering, timeout, state: Mutex::default(), ended, rejected })
    }

    /// Acquires a share of `amount`. `token` is cancelled when the share must be released.
    pub(super) fn acquire(
        self: &Arc<Self>,
        account: Account,
        amount: usize,
        token: &Arc<CancelToken>,
    ) -> Result<SharePermit, BudgetExhausted> {
        let mut state = self.state.lock();
        // In a flood, a cancelled task runs only after thousands of others. If they could all evict, they would fill the budget
        // a second time before anything is freed.
        if state.used + amount > self.limit && state.evicted_body_bytes() > self.limit / 8 {
            self.rejected.inc();
            return Err(BudgetExhausted);
        }
        while state.used + amount > self.limit {
            match state.victim(account, amount) {
                Some(victim) if state.lingering <= self.max_lingering => state.evict_oldest(victim),
                _ => {
                    self.rejected.inc();
                    return Err(BudgetExhausted);
                }
            }
            self.ended.inc();
        }
        let id = state.next;
        state.next += 1;
        state.used += amount;
        let holder = state.by_account.entry(account).or_default();
        holder.used += amount;
        holder.shares.insert(id, Share { amount, since: Instant::now(), token: token.clone() });
        Ok(SharePermit { budget: self.clone(), account, id, amount, token: token.clone() })
    }

    /// Cancels the shares that are held for too long.
    pub(super) fn expire(&self) {
        let Some(timeout) = self.timeout else { return };
        let state = self.state.lock();
        for holder in state.by_account.values() {
            for share in holder.shares.values().take_while(|share| share.since.elapsed() > timeout) {
                if share.token.cancel(CancelReason::TimedOut) {
                    self.ended.inc();
                }
            }
        }
    }

    /// The amount held, and the numbers of ended and rejected shares so far.
    #[cfg(test)]
    fn usage(&self) -> (usize, u64, u64) {
        let used = self.state.lock().used;
        (used, self.ended.get(), self.rejected.get())
    }
}

impl State {
    /// The account that must give up a share so that `account` can have `amount` more: the largest one of the grant that holds
    /// most, or else of its own grant. Nobody is evicted for somebody who would then hold as much.
    fn victim(&self, account: Account, amount: usize) -> Option<Account> {
        let mut by_grant = BTreeMap::<_, usize>::new();
        for (other, holder) in &self.by_account {
            *by_grant.entry(other.grant).or_default() += holder.used;
        }
        let largest_of = |grant| {
            let accounts = self.by_account.iter().filter(|(other, _)| other.grant == grant);
            accounts.map(|(other, holder)| (holder.used, *other)).max()
        };
        let (most, grant) = by_grant.iter().map(|(grant, used)| (*used, *grant)).max()?;
        if most > by_grant.get(&account.grant).unwrap_or(&0) + amount {
            return largest_of(grant).map(|(_, victim)| victim);
        }
        let own = self.by_account.get(&account).map_or(0, |holder| holder.used);
        largest_of(account.grant).filter(|(used, _)| *used > own + amount).map(|(_, victim)| victim)
    }

    fn evict_oldest(&mut self, account: Account) {
        let oldest = self.by_account.get(&account).and_then(|holder| holder.shares.keys().next());
        if let Some(share) = oldest.copied().and_then(|id| self.release(account, id)) {
            self.lingering += share.amount.min(MAX_LEFTOVER_BYTES);
            share.token.cancel(CancelReason::Evicted);
            if let Some(detector) = &share.token.detector {
                detector.on_cancelled();
            }
            if share.amount > MAX_LEFTOVER_BYTES {
                self.large_evictions.push(share);
            }
        }
    }

    /// The size of the large responses that are evicted, but still in memory as a whole.
    fn evicted_body_bytes(&mut self) -> usize {
        self.large_evictions.retain(|share| share.token.has_body.load(Ordering::Acquire));
        self.large_evictions.iter().map(|share| share.amount).sum()
    }

    fn release(&mut self, account: Account, id: u64) -> Option<Share> {
        let holder = self.by_account.get_mut(&account)?;
        let share = holder.shares.remove(&id)?;
        holder.used -= share.amount;
        if holder.shares.is_empty() {
            self.by_account.remove(&account);
        }
        self.used -= share.amount;
        Some(share)
    }
}

/// A share of a budget, released on drop.
#[derive(Debug)]
pub(super) struct SharePermit {
    budget: Arc<FairBudget>,
    account: Account,
    id: u64,
    amount: usize,
    token: Arc<CancelToken>,
}

impl Drop for SharePermit {
    fn drop(&mut self) {
        let mut state = self.budget.state.lock();
        if state.release(self.account, self.id).is_some() {
            return;
        }
        // The share was evicted earlier.
        state.lingering -= self.amount.min(MAX_LEFTOVER_BYTES);
        if let Some(detector) = &self.token.detector {
            detector.on_freed();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::task::noop_waker;

    fn budget(timeout: Option<Duration>) -> Arc<FairBudget> {
        FairBudget::new(10, 4, timeout, &Counter::default(), &Counter::default())
    }

    fn local(connection: u64) -> Account {
        Account { grant: None, connection }
    }

    fn reason(token: &CancelToken) -> Option<CancelReason> {
        match token.poll(&Context::from_waker(&noop_waker())) {
            Poll::Ready(reason) => Some(reason),
            Poll::Pending => None,
        }
    }

    #[test]
    fn largest_holder_is_evicted() {
        let budget = budget(None);
        let tokens: Vec<Arc<CancelToken>> = (0..6).map(|_| Arc::default()).collect();
        let mut heavy: Vec<SharePermit> =
            tokens[..5].iter().map(|token| budget.acquire(local(1), 2, token).unwrap()).collect();
        // Connection 1 holds everything: it gets no more, and no other connection loses a share for it.
        assert_eq!(budget.acquire(local(1), 1, &tokens[5]).map(drop), Err(BudgetExhausted));
        let light = budget.acquire(local(2), 3, &tokens[5]).unwrap();
        assert_eq!(
            tokens.iter().map(|token| reason(token)).collect::<Vec<_>>(),
            [Some(CancelReason::Evicted), Some(CancelReason::Evicted), None, None, None, None]
        );
        assert_eq!(budget.usage(), (9, 2, 1));
        // An evicted share is not released twice.
        drop(heavy.remove(0));
        assert_eq!(budget.usage().0, 9);
        // No connection is reduced to less than the newcomer would have.
        assert_eq!(budget.acquire(local(3), 6, &tokens[5]).map(drop), Err(BudgetExhausted));
        drop((heavy, light));
        assert_eq!(budget.usage(), (0, 2, 2));
        assert!(budget.state.lock().by_account.is_empty());
    }

    #[test]
    fn a_grant_gains_nothing_from_many_connections() {
        let budget = budget(None);
        let account = |grant, connection| Account { grant: Some(Source::Grant(grant)), connection };
        let _many: Vec<_> =
            (0..10).map(|n| budget.acquire(account(1, n), 1, &Arc::default()).unwrap()).collect();
        let token = Arc::default();
        let _large = budget.acquire(account(2, 10), 4, &token).unwrap();
        // Grant 2 has the largest connection now, but grant 1 still holds more.
        assert_eq!(budget.acquire(account(1, 11), 1, &Arc::default()).map(drop), Err(BudgetExhausted));
        assert_eq!((reason(&token), budget.usage()), (None, (10, 4, 1)));
    }

    /// Regression: unread responses took 37 MiB of a budget of 20.
    #[test]
    fn no_eviction_until_evicted_bodies_are_dropped() {
        const MIB: usize = 1 << 20;
        let budget = FairBudget::new(16 * MIB, 8 * MIB, None, &Counter::default(), &Counter::default());
        let token = Arc::<CancelToken>::default();
        token.set_has_body(true);
        let _unread: Vec<_> = (0..16).map(|_| budget.acquire(local(1), MIB, &token).unwrap()).collect();
        let _large = budget.acquire(local(2), 4 * MIB, &Arc::default()).unwrap();
        assert_eq!(budget.acquire(local(3), MIB, &Arc::default()).map(drop), Err(BudgetExhausted));
        token.set_has_body(false);
        assert_eq!(budget.acquire(local(3), MIB, &Arc::default()).map(drop), Ok(()));
    }

    /// An evicted share stays in memory until its holder has dropped it.
    #[test]
    fn no_eviction_while_evicted_shares_linger() {
        let budget = budget(None);
        let tokens: Vec<Arc<CancelToken>> = (0..4).map(|_| Arc::default()).collect();
        let mut heavy: Vec<SharePermit> =
            tokens[..2].iter().map(|token| budget.acquire(local(1), 5, token).unwrap()).collect();
        let _light = budget.acquire(local(2), 3, &tokens[2]).unwrap();
        assert_eq!(
            tokens.iter().map(|token| reason(token)).collect::<Vec<_>>(),
            [Some(CancelReason::Evicted), None, None, None]
        );
        assert_eq!(budget.acquire(local(3), 4, &tokens[3]).map(drop), Err(BudgetExhausted));
        heavy.remove(0);
        assert!(budget.acquire(local(3), 1, &tokens[3]).is_ok());
        assert_eq!(budget.state.lock().lingering, 0);
    }

    #[test]
    fn share_above_the_limit_is_rejected() {
        let budget = budget(None);
        assert_eq!(budget.acquire(local(1), 11, &Arc::default()).map(drop), Err(BudgetExhausted));
        assert_eq!(budget.usage(), (0, 0, 1));
    }

    #[test]
    fn shares_expire() {
        let budget = budget(Some(Duration::ZERO));
        let (token, other) = (Arc::<CancelToken>::default(), Arc::<CancelToken>::default());
        let permit = budget.acquire(local(1), 2, &token).unwrap();
        while permit.budget.state.lock().by_account[&local(1)].shares[&0].since.elapsed().is_zero() {}
        budget.expire();
        assert_eq!((reason(&token), reason(&other)), (Some(CancelReason::TimedOut), None));
    }
}
