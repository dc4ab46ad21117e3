//! Waiting for matches. Watches are looked up by term, so an entry costs nothing for those that it cannot match.

use crate::replica::entry_cache::EntryCache;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use synod_files::index::{Posting, Span};
use synod_log::Index;
use synod_log::query::{QueryItem, TermHash, TermQuery};
use tokio::sync::Notify;

/// The value of [`Waiter::clear_through`] until the watch is triggered.
const UNTRIGGERED: u64 = u64::MAX;

#[derive(Debug)]
struct Waiter {
    after: u64,
    /// No entry after `after` and up to this one matches.
    clear_through: AtomicU64,
    wake: Notify,
}

impl Waiter {
    fn trigger(&self, clear_through: u64) {
        if self.clear_through.fetch_min(clear_through.max(self.after), Ordering::AcqRel) == UNTRIGGERED {
            self.wake.notify_one();
        }
    }
}

#[derive(Debug, Default)]
struct Registry {
    /// By term, the index after which the watch waits, and its number.
    waiters: BTreeMap<(u64, u64, u64), Arc<Waiter>>,
    registrations: u64,
    /// Every entry up to this index has triggered the watches that existed then and that it may match.
    announced: u64,
}

impl Registry {
    /// Triggers the watches that wait for this posting. Postings arrive in the order of the log, so later ones of its term
    /// would change nothing: removing the watches makes a page cost its postings plus its watches, and not their product.
    fn trigger_term(&mut self, posting: &Posting) {
        let waiting = (posting.term, 0, 0)..(posting.term, posting.index, 0);
        while let Some((&key, waiter)) = self.waiters.range(waiting.clone()).next() {
            waiter.trigger(posting.index - 1);
            self.waiters.remove(&key);
        }
    }

    fn skip_to(&mut self, through: u64) {
        if through > self.announced {
            let affected = self.waiters.values().filter(|waiter| waiter.after < through);
            affected.for_each(|waiter| waiter.trigger(self.announced));
            self.announced = through;
        }
    }
}

/// All watches of one index.
#[derive(Debug, Default)]
pub(crate) struct Watches(Mutex<Registry>);

impl Watches {
    /// Returns a watch, and the index up to which entries were announced without it.
    pub(super) fn register<'a>(
        &'a self,
        log: &'a EntryCache,
        query: &TermQuery,
        after: Index,
    ) -> (MatchWatch<'a>, Index) {
        // A match has every tag of an item, so one of them is enough.
        let triggers = |item: &QueryItem<TermHash>| item.tags.get(..1).unwrap_or(&item.types).to_vec();
        let terms: Vec<TermHash> = query.items.iter().flat_map(triggers).collect();
        let waiter =
            Arc::new(Waiter { after: after.0, clear_through: UNTRIGGERED.into(), wake: Notify::new() });
        let mut registry = self.0.lock();
        registry.registrations += 1;
        let number = registry.registrations;
        registry.waiters.extend(terms.iter().map(|term| ((term.0, after.0, number), waiter.clone())));
        (MatchWatch { watches: self, log, terms, number, waiter }, Index(registry.announced))
    }

    /// Triggers the watches that the entries in `span`, which have these postings, may match.
    pub(crate) fn announce(&self, span: Span, postings: &[Posting]) {
        let mut registry = self.0.lock();
        registry.skip_to(span.first - 1);
        let announced = registry.announced;
        for posting in postings.iter().filter(|posting| posting.index > announced) {
            registry.trigger_term(posting);
        }
        registry.announced = registry.announced.max(span.last);
    }

    /// Advances to `through` without the postings, so every watch before it is triggered.
    pub(crate) fn skip_to(&self, through: u64) {
        self.0.lock().skip_to(through);
    }

    /// Whether no watch is registered.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().waiters.is_empty()
    }

    /// Triggers every watch.
    pub(crate) fn trigger_all(&self) {
        let registry = self.0.lock();
        registry.waiters.values().for_each(|waiter| waiter.trigger(registry.announced));
    }
}

/// A wait for the first entry after some index that may match a query.
#[derive(Debug)]
pub struct MatchWatch<'a> {
    watches: &'a Watches,
    log: &'a EntryCache,
    terms: Vec<TermHash>,
    number: u64,
    waiter: Arc<Waiter>,
}

impl MatchWatch<'_> {
    pub(super) fn trigger(&self) {
        self.waiter.trigger(self.waiter.after);
    }

    /// Resolves, once, when there may be a match.
    pub async fn triggered(&self) {
        self.waiter.wake.notified().await;
    }

    /// The index up to which no entry since the start of the watch matches, even if it is trimmed by now.
    pub fn clear_through(&self) -> Index {
        let position = self.log.position();
        let registry = self.watches.0.lock();
        let seen = Index(registry.announced.max(self.waiter.after));
        match self.waiter.clear_through.load(Ordering::Acquire) {
            UNTRIGGERED if position.last_tagged <= seen => seen.max(position.index),
            UNTRIGGERED => seen,
            clear_through => Index(clear_through),
        }
    }
}

impl Drop for MatchWatch<'_> {
    fn drop(&mut self) {
        let mut registry = self.watches.0.lock();
        self.terms
            .iter()
            .for_each(|term| drop(registry.waiters.remove(&(term.0, self.waiter.after, self.number))));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watch_is_visited_only_by_its_first_match() {
        let watches = Watches::default();
        let waiters = [0, 2, 3].map(|after| {
            let waiter = Arc::new(Waiter { after, clear_through: UNTRIGGERED.into(), wake: Notify::new() });
            watches.0.lock().waiters.insert((7, after, 1), waiter.clone());
            waiter
        });
        watches.announce(Span { first: 1, last: 3 }, &[2, 3].map(|index| Posting { term: 7, index }));
        assert_eq!(waiters.map(|waiter| waiter.clear_through.load(Ordering::Acquire)), [1, 2, UNTRIGGERED]);
        assert_eq!(watches.0.lock().waiters.len(), 1);
    }
}
