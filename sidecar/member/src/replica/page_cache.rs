//! Pages of recent entries in their wire encoding, so that each is encoded once for all subscribers.
//!
//! A page is only ever sent as a whole. A subscriber whose position is not the start of a page reads up to the next one,
//! and shares all pages from there on.

use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use synod_paxos::Index;

/// Approximate memory that a page takes besides its own bytes.
const PAGE_OVERHEAD: usize = 128;

#[derive(Debug, Default)]
struct State {
    /// The last index and the encoding of each page, by its first index.
    pages: BTreeMap<Index, (Index, Bytes)>,
    bytes: usize,
    /// Size above which the pages with the lowest indexes are evicted.
    max_bytes: usize,
}

/// The encoded pages of one log.
#[derive(Debug)]
pub struct PageCache(Mutex<State>);

impl PageCache {
    pub(crate) fn new(max_bytes: usize) -> PageCache {
        PageCache(Mutex::new(State { max_bytes, ..State::default() }))
    }

    /// Returns consecutive pages that begin at `from` and end at `through` or before, and their last index. They exceed
    /// `max_bytes` only if the first one does. If there is none, the error is the index up to which to read instead.
    pub fn get(&self, from: Index, through: Index, max_bytes: usize) -> Result<(Vec<Bytes>, Index), Index> {
        let state = self.0.lock();
        let (mut found, mut next, mut bytes) = (Vec::new(), from, 0);
        for (first, (last, page)) in state.pages.range(from..) {
            if *first < next {
                continue;
            }
            if *first > next && found.is_empty() {
                return Err(first.previous().min(through));
            }
            bytes += page.len();
            if *first > next || *last > through || (bytes > max_bytes && !found.is_empty()) {
                break;
            }
            found.push(page.clone());
            next = last.next();
        }
        if found.is_empty() { Err(through) } else { Ok((found, next.previous())) }
    }

    /// Adds the page of the entries `first ..= last`, unless one begins there already.
    pub fn insert(&self, first: Index, last: Index, page: Bytes) {
        let mut state = self.0.lock();
        if state.pages.contains_key(&first) {
            return;
        }
        state.bytes += page.len() + PAGE_OVERHEAD;
        state.pages.insert(first, (last, page));
        while state.bytes > state.max_bytes
            && let Some((_, (_, evicted))) = state.pages.pop_first()
        {
            state.bytes -= evicted.len() + PAGE_OVERHEAD;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_BYTES: usize = 2 << 20;

    fn cache_of(ranges: &[(u64, u64)], bytes: usize) -> PageCache {
        let cache = PageCache::new(MAX_BYTES);
        for (first, last) in ranges {
            cache.insert(Index(*first), Index(*last), vec![*first as u8; bytes].into());
        }
        cache
    }

    /// The first indexes of the pages that are found, and their last index.
    fn get(cache: &PageCache, from: u64, through: u64, max_bytes: usize) -> Result<(Vec<u8>, u64), u64> {
        let (pages, last) = cache.get(Index(from), Index(through), max_bytes).map_err(|index| index.0)?;
        Ok((pages.iter().map(|page| page[0]).collect(), last.0))
    }

    #[test]
    fn pages_are_consecutive_and_within_the_range() {
        let cache = cache_of(&[(3, 5), (4, 5), (6, 6), (6, 9), (7, 9), (12, 13)], 10);
        assert_eq!(get(&cache, 3, 99, 99), Ok((vec![3, 6, 7], 9)), "neither overlaps nor gaps");
        assert_eq!(get(&cache, 3, 8, 99), Ok((vec![3, 6], 6)));
        assert_eq!(get(&cache, 3, 99, 25), Ok((vec![3, 6], 6)));
        assert_eq!(get(&cache, 3, 99, 1), Ok((vec![3], 5)));
        assert_eq!(get(&cache, 3, 4, 99), Err(4));
        assert_eq!(get(&cache, 8, 99, 99), Err(11), "up to the next page");
        assert_eq!(get(&cache, 1, 1, 99), Err(1));
        assert_eq!(get(&cache, 14, 20, 99), Err(20));
    }

    #[test]
    fn oldest_pages_are_evicted() {
        let cache = cache_of(&[(5, 5), (6, 6), (1, 1), (7, 7)], MAX_BYTES / 3);
        assert_eq!(get(&cache, 1, 9, usize::MAX), Err(5));
        assert_eq!(get(&cache, 6, 9, usize::MAX), Ok((vec![6, 7], 7)));
    }
}
