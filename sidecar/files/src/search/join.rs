//! Evaluates a query over postings: a leapfrog join of the terms of each item, and a merge of the items.
//!
//! The search counts in *steps* from its start, so that one algorithm serves both directions.

use crate::search::{Direction, Item, Span};
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// What reading a block costs, in units of the budget. Looking at one term for one candidate costs 1.
const BLOCK_COST: usize = 16;

/// The postings of a range of the log.
pub(crate) trait PostingSource {
    /// Why postings cannot be read.
    type Error;

    /// The first index with the cursor's term from the start of `rest` on, both in the order of the search. It may lie
    /// beyond `rest`.
    ///
    /// # Errors
    /// If the postings cannot be read.
    fn seek(&mut self, cursor: &mut TermCursor, rest: Span) -> Result<Option<u64>, Self::Error>;
}

/// The state of a search across sources.
#[derive(Debug)]
pub(crate) struct Search<'a> {
    /// The alternatives of the query.
    pub(crate) items: &'a [Item],
    /// The order of the matches.
    pub(crate) direction: Direction,
    /// The first index of the search. It does not end there for lack of budget, so that every search makes progress.
    pub(crate) start: u64,
    /// The number of matches at which it ends.
    pub(crate) limit: usize,
    /// What is left of the budget.
    pub(crate) budget: &'a mut usize,
    /// The matches so far.
    pub(crate) found: Vec<u64>,
}

/// One term's postings in a block.
#[derive(Debug, Default)]
pub(crate) struct TermBlock {
    /// Its indexes, ascending.
    pub(crate) indexes: Vec<u64>,
    /// True only if no later block in the order of the search has the term. This saves a read.
    pub(crate) is_last: bool,
}

/// One term's position in a source.
#[derive(Debug)]
pub(crate) struct TermCursor {
    /// The term.
    pub(crate) term: u64,
    /// The order of the search.
    pub(crate) direction: Direction,
    /// The block that was read last.
    block: TermBlock,
    /// The result of the last seek: `Some(None)` once the term has no more postings.
    position: Option<Option<u64>>,
    has_read_block: bool,
}

impl TermCursor {
    /// Whether this is the first seek, which a Bloom filter may save.
    pub(crate) fn is_new(&self) -> bool {
        self.position.is_none()
    }

    /// Seeks in postings that are stored in blocks. `read` returns the block with the first posting from the given index on.
    ///
    /// # Errors
    /// Returns the error of `read`.
    pub(crate) fn seek_in_blocks<E>(
        &mut self,
        rest: Span,
        read: impl FnOnce(u64) -> Result<TermBlock, E>,
    ) -> Result<Option<u64>, E> {
        let (direction, from) = (self.direction, index_at(rest, self.direction, 0));
        let nearest = |block: &[u64]| match direction {
            Direction::Forward => block.get(block.partition_point(|index| *index < from)).copied(),
            Direction::Backward => block[..block.partition_point(|index| *index <= from)].last().copied(),
        };
        // A cursor moves one way only, so no earlier block can have a closer index.
        let found = nearest(&self.block.indexes);
        if found.is_some() || self.block.is_last {
            return Ok(found);
        }
        (self.block, self.has_read_block) = (read(from)?, true);
        Ok(nearest(&self.block.indexes))
    }
}

/// The cursors of an item. An entry matches if every clause has a cursor at it.
type Clauses = Vec<Vec<TermCursor>>;

/// Moves cursors through one source, within a span.
struct Join<S> {
    source: S,
    span: Span,
    /// Units of the budget that were used and not deducted yet.
    cost: usize,
}

impl Search<'_> {
    /// Adds the matches in `span`, which is not empty and lies within the source. Returns where to resume if a limit was
    /// reached.
    ///
    /// # Errors
    /// Returns the source's first error.
    pub(crate) fn run<S: PostingSource>(&mut self, source: S, span: Span) -> Result<Option<u64>, S::Error> {
        let mut join = Join { source, span, cost: 0 };
        let mut items: Vec<Clauses> = self.items.iter().map(|item| clauses(item, self.direction)).collect();
        // For each item: the step before which it has no further match, and whether that step is only a candidate.
        let mut queue: BinaryHeap<_> = (0..items.len())
            .filter(|item| !items[*item].is_empty())
            .map(|item| Reverse((0, true, item)))
            .collect();
        while let Some(Reverse((step, is_candidate, item))) = queue.pop() {
            let index = index_at(span, self.direction, step);
            let is_reported = self.found.last() == Some(&index);
            if !is_reported && (self.found.len() >= self.limit || *self.budget == 0 && index != self.start) {
                return Ok(Some(index));
            }
            let next = if is_candidate && !is_reported {
                join.advance(&mut items[item], step)?
            } else {
                self.found.extend((!is_reported).then_some(index));
                (step + 1 < span.len()).then_some((step + 1, true))
            };
            queue.extend(next.map(|(step, is_candidate)| Reverse((step, is_candidate, item))));
            *self.budget = self.budget.saturating_sub(std::mem::take(&mut join.cost));
        }
        Ok(None)
    }
}

fn clauses(item: &Item, direction: Direction) -> Clauses {
    let cursor = |&term: &u64| TermCursor {
        term,
        direction,
        block: TermBlock::default(),
        position: None,
        has_read_block: false,
    };
    let required = item.all_of.iter().map(|term| vec![cursor(term)]);
    required.chain((!item.any_of.is_empty()).then(|| item.any_of.iter().map(cursor).collect())).collect()
}

fn index_at(span: Span, direction: Direction, step: u64) -> u64 {
    match direction {
        Direction::Forward => span.first + step,
        Direction::Backward => span.last - step,
    }
}

impl<S: PostingSource> Join<S> {
    /// Moves each clause once. Returns the step before which the item has no match, and whether that is only a
    /// candidate; `None` if it has no further match.
    fn advance(&mut self, clauses: &mut Clauses, mut step: u64) -> Result<Option<(u64, bool)>, S::Error> {
        let mut is_candidate = false;
        for (position, clause) in clauses.iter_mut().enumerate() {
            let mut closest = None;
            for cursor in clause {
                closest = closest.into_iter().chain(self.seek(cursor, step)?).min();
            }
            let Some(closest) = closest else { return Ok(None) };
            is_candidate |= position > 0 && closest > step;
            step = closest;
        }
        Ok(Some((step, is_candidate)))
    }

    /// The first step from `step` on whose entry has the cursor's term.
    fn seek(&mut self, cursor: &mut TermCursor, step: u64) -> Result<Option<u64>, S::Error> {
        self.cost += 1;
        if let Some(known) = cursor.position.filter(|known| known.is_none_or(|known| known >= step)) {
            return Ok(known);
        }
        let [start, from] = [0, step].map(|step| index_at(self.span, cursor.direction, step));
        let rest = match cursor.direction {
            Direction::Forward => Span { first: from, ..self.span },
            Direction::Backward => Span { last: from, ..self.span },
        };
        let found = self.source.seek(cursor, rest)?;
        self.cost += BLOCK_COST * usize::from(std::mem::take(&mut cursor.has_read_block));
        let found = found.filter(|index| rest.contains(*index)).map(|index| index.abs_diff(start));
        cursor.position = Some(found);
        Ok(found)
    }
}
