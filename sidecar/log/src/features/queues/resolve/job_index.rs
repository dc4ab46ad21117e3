//! Finds timers and the markers of withdrawn jobs among the postings of the tag index and of history files.
//!
//! The terms of timers form a hierarchical timing wheel (Varghese and Lauck, SOSP 1987): each timer is in one bucket of each
//! level, so a depth-first search yields timers by jiffy, and skips empty years as quickly as empty seconds.
//!
//! A bucket of level 0 is one jiffy, and each higher bucket spans 256 of the level below. So a timer with the jiffy `0x01_02_03` has
//! the terms of bucket `0x01_02_03` at level 0, `0x01_02` at level 1, `0x01` at level 2, and 0 at the levels above.

use crate::model::due::{LAST_JIFFY, WHEEL_BITS, WHEEL_ROOT};
use crate::model::entry::JobPosition;
use crate::model::postings::Postings;
use crate::model::query::TermQuery;
use crate::model::range::Range;
use crate::model::terms::TermHash;
use crate::types::Index;
use alloc::vec::Vec;

/// Maximum number of lookups for one page of timers.
const PAGE_LOOKUPS: usize = 2_048;
/// Number of postings that are compared at once.
const PAGE_POSTINGS: usize = 4_096;

/// The term of the bucket that has every timer.
pub fn root_bucket() -> TermHash {
    TermHash::timers(WHEEL_ROOT, 0)
}

/// The query for the timers among the matches of `query`.
pub fn all_timers(query: &TermQuery) -> TermQuery {
    query.and(root_bucket())
}

/// An index up to which all matches in `range` are timers, so that a search for ordinary jobs need not read them.
///
/// # Errors
/// The first error of the postings.
pub fn skip_timers<P: Postings>(postings: &P, query: &TermQuery, range: Range) -> Result<Index, P::Error> {
    // Postings cannot express "no timer". But of one match more than there are timers, at least one is no timer.
    let (timers, through) = postings.find(&all_timers(query), range, PAGE_POSTINGS)?;
    let limit = timers.len() + 1;
    let (matches, through) = if query.matches_all() {
        ((range.after.next().0..=through.0).map(Index).take(limit).collect(), through)
    } else {
        postings.find(query, Range { through, ..range }, limit)?
    };
    let first_ordinary = matches.into_iter().find(|index| timers.binary_search(index).is_err());
    Ok(first_ordinary.map_or(through, Index::previous))
}

/// The position before all timers of a bucket.
fn bucket_start(level: u32, bucket: u64) -> JobPosition {
    JobPosition { jiffy: bucket << (level * WHEEL_BITS), index: Index(0) }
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
        inject!(ScanIgnoresMarkers, return Ok(false));
        let query = TermQuery::of(TermHash::withdrawn(self.queue, job));
        // A marker comes after its job, and one lookup may cover only a part of the range.
        let mut after = job;
        while after < self.last {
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
            through: JobPosition { jiffy: LAST_JIFFY + 1, index: Index(0) },
        }
    }

    /// Finds up to `limit` timers, with bounded work.
    ///
    /// # Errors
    /// The first error of the postings.
    pub fn page<P: Postings>(&self, postings: &P, limit: usize) -> Result<TimerPage, P::Error> {
        let mut timers = Vec::new();
        // All timers up to `position` are found. Each step looks at the bucket of `level` that contains it.
        let mut position = self.after;
        let mut level = WHEEL_ROOT;
        for _ in 0..PAGE_LOOKUPS {
            if position >= self.through || timers.len() >= limit {
                break;
            }
            let bucket = position.jiffy >> (level * WHEEL_BITS);
            if level > 0 && self.may_have_timers(postings, level, bucket)? {
                level -= 1;
                continue;
            }
            if level == 0 {
                let range = self.range_of(bucket, position);
                let (found, through) =
                    postings.find(&self.in_bucket(0, bucket), range, limit - timers.len())?;
                timers.extend(found.into_iter().map(|index| JobPosition { jiffy: bucket, index }));
                let may_have_more = through < range.through;
                if may_have_more {
                    position.index = through;
                    continue;
                }
            }
            // This bucket is done. Continue with the largest one that begins where it ends, to skip as much as possible at once.
            position = bucket_start(level, bucket + 1);
            level = (position.jiffy.trailing_zeros() / WHEEL_BITS).min(WHEEL_ROOT);
        }
        Ok(TimerPage { timers, through: position.min(self.through) })
    }

    /// A jiffy before which there is no timer; `None` if there is none at all.
    ///
    /// # Errors
    /// The first error of the postings.
    pub fn first_jiffy<P: Postings>(&self, postings: &P) -> Result<Option<u64>, P::Error> {
        let page = self.page(postings, 1)?;
        if let Some(first) = page.timers.first() {
            return Ok(Some(first.jiffy));
        }
        let has_ended_early = page.through < self.through;
        Ok(has_ended_early.then_some(page.through.jiffy))
    }

    /// The terms and ranges of the largest buckets that together have each of the timers once, for counting.
    ///
    /// # Errors
    /// The first error of the postings.
    pub fn buckets<P: Postings>(&self, postings: &P) -> Result<Vec<(TermHash, Range)>, P::Error> {
        let mut found = Vec::new();
        let mut stack = Vec::from([(WHEEL_ROOT, 0_u64)]);
        while let Some((level, bucket)) = stack.pop() {
            let (start, end) = (bucket_start(level, bucket), bucket_start(level, bucket + 1));
            let is_outside = end <= self.after || start >= self.through;
            if is_outside || !self.may_have_timers(postings, level, bucket)? {
                continue;
            }
            let is_inside = self.after <= start && end <= self.through;
            if is_inside {
                found.push((TermHash::timers(level, bucket), self.range));
            } else if level == 0 {
                // The search begins or ends within this jiffy, whose timers are ordered by index.
                found.push((TermHash::timers(0, bucket), self.range_of(bucket, self.after)));
            } else {
                let children = bucket << WHEEL_BITS..(bucket + 1) << WHEEL_BITS;
                stack.extend(children.rev().map(|child| (level - 1, child)));
            }
        }
        Ok(found)
    }

    fn in_bucket(&self, level: u32, bucket: u64) -> TermQuery {
        self.query.and(TermHash::timers(level, bucket))
    }

    /// A lookup that ends early does not prove that the bucket is empty.
    fn may_have_timers<P: Postings>(&self, postings: &P, level: u32, bucket: u64) -> Result<bool, P::Error> {
        let (found, through) = postings.find(&self.in_bucket(level, bucket), self.range, 1)?;
        Ok(!found.is_empty() || through < self.range.through)
    }

    /// The indexes of one jiffy from a position to the end of the search.
    fn range_of(&self, jiffy: u64, from: JobPosition) -> Range {
        let Range { after, through } = self.range;
        Range {
            after: if jiffy == from.jiffy { after.max(from.index) } else { after },
            through: if jiffy == self.through.jiffy { through.min(self.through.index) } else { through },
        }
    }
}
