//! Shares of a limited resource: the connection that holds most gives way to one that holds less.
//!
//! A caller never waits for a share, because that would hold up the other calls of its connection. A new
//! share replaces the oldest one of the connection that holds most; if the new share is for that connection
//! itself, it is rejected.

use super::stall_detector::{PIECE, Wire};
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

/// Largest part of an ended share that stays in memory, in bytes: a piece that the transport has, and
/// the one before it.
const LEFTOVER: usize = 2 * PIECE;

/// Reasons why work is ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Why {
    /// Others need what it holds.
    Crowded,
    /// It took too long.
    Late,
}

/// Signals to one task that its work must end.
#[derive(Debug, Default)]
pub(super) struct Cut {
    /// 0 while the work may continue.
    why: AtomicU8,
    waker: AtomicWaker,
    /// The connection whose transport may still hold results of the work.
    wire: Option<Arc<Wire>>,
}

impl Cut {
    /// For work whose results go through a connection.
    pub(super) fn of(wire: &Arc<Wire>) -> Arc<Cut> {
        Arc::new(Cut { wire: Some(wire.clone()), ..Cut::default() })
    }

    /// Ends the work. Returns `false` if it was already ended; then the first reason stays.
    pub(super) fn cut(&self, why: Why) -> bool {
        let code = match why {
            Why::Crowded => 1,
            Why::Late => 2,
        };
        let is_new = self.why.compare_exchange(0, code, Ordering::AcqRel, Ordering::Acquire).is_ok();
        self.waker.wake();
        is_new
    }

    /// Ready once the work must end. Only one task at a time may poll it.
    pub(super) fn poll(&self, context: &Context<'_>) -> Poll<Why> {
        self.waker.register(context.waker());
        match self.why.load(Ordering::Acquire) {
            0 => Poll::Pending,
            1 => Poll::Ready(Why::Crowded),
            _ => Poll::Ready(Why::Late),
        }
    }
}

/// The limit is reached, and no other connection holds enough to give way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Full;

#[derive(Debug)]
struct Share {
    amount: usize,
    since: Instant,
    cut: Arc<Cut>,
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
    /// Size of the ended shares whose content is still in memory.
    lingering: usize,
    next: u64,
    by_connection: HashMap<u64, Holder>,
}

/// The limit for one kind of resource, for all connections together.
#[derive(Debug)]
pub(super) struct Fair {
    most: usize,
    /// Largest total size of ended shares that are still in memory: beyond it, no further share is ended.
    most_lingering: usize,
    /// How long a share may be held; `None`: without limit.
    timeout: Option<Duration>,
    state: Mutex<State>,
    ended: Counter,
    rejected: Counter,
}

impl Fair {
    /// `ended` and `refused` count shares.
    pub(super) fn new(
        (most, most_lingering): (usize, usize),
        timeout: Option<Duration>,
        (ended, rejected): (&Counter, &Counter),
    ) -> Arc<Fair> {
        let (ended, rejected) = (ended.clone(), rejected.clone());
        Arc::new(Fair { most, most_lingering, timeout, state: Mutex::default(), ended, rejected })
    }

    /// Takes a share of `amount` for a connection. `cut` fires when the share must be given back.
    pub(super) fn take(
        self: &Arc<Self>,
        connection: u64,
        amount: usize,
        cut: &Arc<Cut>,
    ) -> Result<Held, Full> {
        let mut state = self.state.lock();
        while state.used + amount > self.most {
            let own = state.by_connection.get(&connection).map_or(0, |holder| holder.used);
            let loudest = state.by_connection.iter().max_by_key(|(id, holder)| (holder.used, **id));
            let loudest = loudest.map(|(id, holder)| (*id, holder.used));
            match loudest {
                Some((id, used))
                    if id != connection && used > own + amount && state.lingering <= self.most_lingering =>
                {
                    state.end_oldest(id);
                }
                _ => {
                    self.rejected.inc();
                    return Err(Full);
                }
            }
            self.ended.inc();
        }
        let id = state.next;
        state.next += 1;
        state.used += amount;
        let holder = state.by_connection.entry(connection).or_default();
        holder.used += amount;
        holder.shares.insert(id, Share { amount, since: Instant::now(), cut: cut.clone() });
        Ok(Held { fair: self.clone(), connection, id, amount, cut: cut.clone() })
    }

    /// Ends the shares that are held for too long.
    pub(super) fn expire(&self) {
        let Some(timeout) = self.timeout else { return };
        let state = self.state.lock();
        for holder in state.by_connection.values() {
            for share in holder.shares.values().take_while(|share| share.since.elapsed() > timeout) {
                if share.cut.cut(Why::Late) {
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
    fn end_oldest(&mut self, connection: u64) {
        let oldest = self.by_connection.get(&connection).and_then(|holder| holder.shares.keys().next());
        if let Some(share) = oldest.copied().and_then(|id| self.give_back(connection, id)) {
            self.lingering += share.amount.min(LEFTOVER);
            share.cut.cut(Why::Crowded);
            if let Some(wire) = &share.cut.wire {
                wire.ended();
            }
        }
    }

    fn give_back(&mut self, connection: u64, id: u64) -> Option<Share> {
        let holder = self.by_connection.get_mut(&connection)?;
        let share = holder.shares.remove(&id)?;
        holder.used -= share.amount;
        if holder.shares.is_empty() {
            self.by_connection.remove(&connection);
        }
        self.used -= share.amount;
        Some(share)
    }
}

/// A share, given back when it is dropped.
#[derive(Debug)]
pub(super) struct Held {
    fair: Arc<Fair>,
    connection: u64,
    id: u64,
    amount: usize,
    cut: Arc<Cut>,
}

impl Drop for Held {
    fn drop(&mut self) {
        let mut state = self.fair.state.lock();
        if state.give_back(self.connection, self.id).is_some() {
            return;
        }
        // The share was ended before.
        state.lingering -= self.amount.min(LEFTOVER);
        if let Some(wire) = &self.cut.wire {
            wire.left();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::task::noop_waker;

    fn fair(timeout: Option<Duration>) -> Arc<Fair> {
        Fair::new((10, 4), timeout, (&Counter::default(), &Counter::default()))
    }

    fn why(cut: &Cut) -> Option<Why> {
        match cut.poll(&Context::from_waker(&noop_waker())) {
            Poll::Ready(why) => Some(why),
            Poll::Pending => None,
        }
    }

    #[test]
    fn whoever_holds_most_gives_way() {
        let fair = fair(None);
        let cuts: Vec<Arc<Cut>> = (0..6).map(|_| Arc::default()).collect();
        let mut loud: Vec<Held> = cuts[..5].iter().map(|cut| fair.take(1, 2, cut).unwrap()).collect();
        // Connection 1 holds everything: it gets no more, and no other connection loses a share for it.
        assert_eq!(fair.take(1, 1, &cuts[5]).map(drop), Err(Full));
        let quiet = fair.take(2, 3, &cuts[5]).unwrap();
        assert_eq!(
            cuts.iter().map(|cut| why(cut)).collect::<Vec<_>>(),
            [Some(Why::Crowded), Some(Why::Crowded), None, None, None, None]
        );
        assert_eq!(fair.usage(), (9, 2, 1));
        // An ended share is not given back a second time.
        drop(loud.remove(0));
        assert_eq!(fair.usage().0, 9);
        // No connection is reduced to less than the newcomer would have.
        assert_eq!(fair.take(3, 6, &cuts[5]).map(drop), Err(Full));
        drop((loud, quiet));
        assert_eq!(fair.usage(), (0, 2, 2));
        assert!(fair.state.lock().by_connection.is_empty());
    }

    /// An ended share stays in memory until its holder has dropped it.
    #[test]
    fn nobody_gives_way_while_what_was_ended_stays() {
        let fair = fair(None);
        let cuts: Vec<Arc<Cut>> = (0..4).map(|_| Arc::default()).collect();
        let mut loud: Vec<Held> = cuts[..2].iter().map(|cut| fair.take(1, 5, cut).unwrap()).collect();
        let _quiet = fair.take(2, 3, &cuts[2]).unwrap();
        assert_eq!(
            cuts.iter().map(|cut| why(cut)).collect::<Vec<_>>(),
            [Some(Why::Crowded), None, None, None]
        );
        assert_eq!(fair.take(3, 4, &cuts[3]).map(drop), Err(Full));
        loud.remove(0);
        assert!(fair.take(3, 1, &cuts[3]).is_ok());
        assert_eq!(fair.state.lock().lingering, 0);
    }

    #[test]
    fn more_than_there_is_is_rejected() {
        let fair = fair(None);
        assert_eq!(fair.take(1, 11, &Arc::default()).map(drop), Err(Full));
        assert_eq!(fair.usage(), (0, 0, 1));
    }

    #[test]
    fn shares_expire() {
        let fair = fair(Some(Duration::ZERO));
        let (cut, other) = (Arc::<Cut>::default(), Arc::<Cut>::default());
        let held = fair.take(1, 2, &cut).unwrap();
        while held.fair.state.lock().by_connection[&1].shares[&0].since.elapsed().is_zero() {}
        fair.expire();
        assert_eq!((why(&cut), why(&other)), (Some(Why::Late), None));
    }
}
