//! Finds timers and the markers of withdrawn jobs among the postings of the tag index and of history files.
//!
//! The terms of timers form a hierarchical timing wheel (Varghese and Lauck, SOSP 1987): each timer is in one bucket of each
//! level, so a depth-first search yields timers by tick, and skips empty years as quickly as empty seconds.

use crate::due::{LAST_TICK, WHEEL_BITS, WHEEL_ROOT};
use crate::entry::JobPosition;
use crate::history::Range;
use crate::query::{TermHash, TermQuery};
use crate::types::Index;
use alloc::vec::Vec;

/// Maximum number of lookups for one page of timers.
const PAGE_LOOKUPS: usize = 2_048;
/// Number of postings that are compared at once.
const PAGE_POSTINGS: usize = 4_096;

/// A member's postings. Lookups may block.
pub trait Postings {
    /// Why they cannot be read now.
    type Error;

    /// The first matches in `range`, at most `limit`, and the index up to which these are all. The query has an item. The
    /// search may end early, but covers at least one index of a range that has any.
    ///
    /// # Errors
    /// If an index cannot be read.
    fn find(&self, query: &TermQuery, range: Range, limit: usize)
    -> Result<(Vec<Index>, Index), Self::Error>;
}

/// The query for the timers among the matches of `query`.
pub fn all_timers(query: &TermQuery) -> TermQuery {
    query.and(TermHash::timers(WHEEL_ROOT, 0))
}

/// An index up to which all matches in `range` are timers, so that a search for ordinary jobs need not read them.
///
/// # Errors
/// The first error of the postings.
pub fn skip_timers<P: Postings>(postings: &P, query: &TermQuery, range: Range) -> Result<Index, P::Error> {
    let (timers, through) = postings.find(&all_timers(query), range, PAGE_POSTINGS)?;
    let (all, through) = match query.matches_all() {
        true => ((range.after.next().0..=through.0).map(Index).take(timers.len() + 1).collect(), through),
        false => postings.find(query, Range { through, ..range }, timers.len() + 1)?,
    };
    Ok(all.into_iter().find(|index| timers.binary_search(index).is_err()).map_or(through, Index::previous))
}

/// The markers of one queue.
#[derive(Clone, Copy, Debug)]
pub struct Markers {
    /// The queue's id.
    pub queue: u64,
    /// The index of the last one; 0 if there is none.
    pub last: Index,
}

impl Markers {
    /// Whether one of them withdraws the job.
    ///
    /// # Errors
    /// The first error of the postings.
    pub fn is_withdrawn<P: Postings>(self, postings: &P, job: Index) -> Result<bool, P::Error> {
        let (query, mut after) = (TermQuery::of(TermHash::withdrawn(self.queue, job)), job);
        while after < self.last && !mutant!(ScanIgnoresMarkers) {
            let (found, through) = postings.find(&query, Range { after, through: self.last }, 1)?;
            if !found.is_empty() {
                return Ok(true);
            }
            after = through;
        }
        Ok(false)
    }
}

/// A search for the timers between two positions.
#[derive(Clone, Debug)]
pub struct TimerSearch {
    /// They match this.
    pub query: TermQuery,
    /// Their entries are in this range.
    pub range: Range,
    /// The start, exclusive.
    pub after: JobPosition,
    /// The end, inclusive.
    pub through: JobPosition,
}

/// The first candidates of a [`TimerSearch`].
#[derive(Debug)]
pub struct TimerPage {
    /// Ascending.
    pub timers: Vec<JobPosition>,
    /// These are all up to this position.
    pub through: JobPosition,
}

impl TimerSearch {
    /// The search for every timer up to `last_index` from a position on.
    pub fn all(after: JobPosition, last_index: Index) -> TimerSearch {
        TimerSearch {
            query: TermQuery { items: Vec::new() },
            range: Range { after: Index(0), through: last_index },
            after,
            through: JobPosition { tick: LAST_TICK + 1, index: Index(0) },
        }
    }

    /// Finds up to `limit` timers, with bounded work.
    ///
    /// # Errors
    /// The first error of the postings.
    pub fn page<P: Postings>(&self, postings: &P, limit: usize) -> Result<TimerPage, P::Error> {
        let (mut timers, mut at, mut level) = (Vec::new(), self.after, WHEEL_ROOT);
        for _ in 0..PAGE_LOOKUPS {
            if at >= self.through || timers.len() >= limit {
                break;
            }
            let bucket = at.tick >> (level * WHEEL_BITS);
            if level == 0 {
                let range = self.range_of(bucket, at);
                let (found, through) =
                    postings.find(&self.in_bucket(0, bucket), range, limit - timers.len())?;
                timers.extend(found.into_iter().map(|index| JobPosition { tick: bucket, index }));
                if through < range.through {
                    at.index = through;
                    continue;
                }
            } else if self.may_have_timers(postings, level, bucket)? {
                level -= 1;
                continue;
            }
            at = JobPosition { tick: (bucket + 1) << (level * WHEEL_BITS), index: Index(0) };
            level = (at.tick.trailing_zeros() / WHEEL_BITS).min(WHEEL_ROOT);
        }
        Ok(TimerPage { timers, through: at.min(self.through) })
    }

    /// A tick before which there is no timer; `None` if there is none at all.
    ///
    /// # Errors
    /// The first error of the postings.
    pub fn first_tick<P: Postings>(&self, postings: &P) -> Result<Option<u64>, P::Error> {
        let TimerPage { timers, through } = self.page(postings, 1)?;
        Ok(timers.first().copied().or((through < self.through).then_some(through)).map(|first| first.tick))
    }

    /// The terms and ranges of the largest buckets that together have each of the timers once, for counting.
    ///
    /// # Errors
    /// The first error of the postings.
    pub fn buckets<P: Postings>(&self, postings: &P) -> Result<Vec<(TermHash, Range)>, P::Error> {
        let (mut found, mut stack) = (Vec::new(), Vec::from([(WHEEL_ROOT, 0_u64)]));
        while let Some((level, bucket)) = stack.pop() {
            let [start, end] = [bucket, bucket + 1]
                .map(|bucket| JobPosition { tick: bucket << (level * WHEEL_BITS), index: Index(0) });
            if end <= self.after || start >= self.through || !self.may_have_timers(postings, level, bucket)? {
                continue;
            }
            if self.after <= start && end <= self.through {
                found.push((TermHash::timers(level, bucket), self.range));
            } else if level == 0 {
                found.push((TermHash::timers(0, bucket), self.range_of(bucket, self.after)));
            } else {
                stack.extend(
                    (bucket << WHEEL_BITS..(bucket + 1) << WHEEL_BITS).rev().map(|child| (level - 1, child)),
                );
            }
        }
        Ok(found)
    }

    fn in_bucket(&self, level: u32, bucket: u64) -> TermQuery {
        self.query.and(TermHash::timers(level, bucket))
    }

    fn may_have_timers<P: Postings>(&self, postings: &P, level: u32, bucket: u64) -> Result<bool, P::Error> {
        let (found, through) = postings.find(&self.in_bucket(level, bucket), self.range, 1)?;
        Ok(!found.is_empty() || through < self.range.through)
    }

    /// The indexes of one tick from a position to the end of the search.
    fn range_of(&self, tick: u64, from: JobPosition) -> Range {
        let Range { after, through } = self.range;
        Range {
            after: if tick == from.tick { after.max(from.index) } else { after },
            through: if tick == self.through.tick { through.min(self.through.index) } else { through },
        }
    }
}
