//! Searches in the index as it was at one moment.

use crate::index::part::{Part, Source, Version};
use crate::index::tree::Index;
use crate::index::types::Error;
use crate::search::Search;
use crate::search::{Direction, Fingerprint, Item, Matches, Span};
use std::sync::Arc;

/// The index at one moment. It covers every entry up to [`View::through`] that was not trimmed by then, without a hole.
/// Its files are not deleted while it exists.
#[derive(Clone, Debug)]
pub struct View {
    index: Index,
    version: Arc<Version>,
}

impl Index {
    /// The index as it is now.
    pub fn view(&self) -> View {
        View { index: self.clone(), version: self.version() }
    }
}

impl View {
    /// The last index that the view covers.
    pub fn through(&self) -> u64 {
        self.version.through
    }

    /// The parts that overlap `span`, each with the overlap.
    fn parts(&self, span: Span) -> impl DoubleEndedIterator<Item = (&Part, Span)> {
        let span =
            Span { first: span.first.max(self.version.floor + 1), last: span.last.min(self.through()) };
        self.version.parts.iter().filter_map(move |part| Some((part, part.span.intersect(span)?)))
    }

    /// True only if no entry of the view in `span` has the term. Reads no file, so it may miss an absence.
    pub fn is_absent(&self, term: u64, span: Span) -> bool {
        !self.parts(span).any(|(part, span)| part.may_contain(term, span))
    }

    /// Whether a search in `span` reads no file.
    pub fn is_in_memory(&self, span: Span) -> bool {
        self.parts(span).all(|(part, _)| part.run().is_none())
    }

    /// Finds the entries of the view in `span` that match any of `items`. Blocks.
    ///
    /// It ends early after `limit` matches, or when `budget` is used up: looking at one term for one candidate costs 1,
    /// and reading a block 16. It always decides at least one index if `limit` is not 0, which may cost one lookup and
    /// one block for each term beyond the budget.
    ///
    /// # Errors
    /// If a run cannot be read. After [`Error::Damaged`], later views end before that run until it is rebuilt.
    pub fn search(
        &self,
        items: &[Item],
        span: Span,
        direction: Direction,
        limit: usize,
        budget: &mut usize,
    ) -> Result<Matches, Error> {
        let mut parts: Vec<_> = self.parts(span).collect();
        let start = match direction {
            Direction::Forward => parts.first().map_or(0, |(_, span)| span.first),
            Direction::Backward => {
                parts.reverse();
                parts.first().map_or(0, |(_, span)| span.last)
            }
        };
        let mut search = Search { items, direction, start, limit, budget, found: Vec::new() };
        let mut resume_at = None;
        for (part, span) in parts {
            // Most lookups end here, in most parts.
            if !items.iter().any(|item| part.may_match(item, span)) {
                *search.budget = search.budget.saturating_sub(items.len());
                continue;
            }
            let result = match &part.source {
                Source::Memory { table, .. } => search.run(&**table, span),
                Source::Disk { run, filters } => {
                    search.run(run.postings(filters.as_deref()), span).map_err(Error::from)
                }
            };
            resume_at = result.map_err(|error| self.index.record_error(error))?;
            if resume_at.is_some() {
                break;
            }
        }
        Ok(Matches { indexes: search.found, resume_at })
    }

    /// Reads the whole of the first part that has entries after `after`, and checks its checksums and filters.
    /// Returns its span after `after` and the fingerprint of the postings there, for a comparison with the log; `None`
    /// at the end of the view. Blocks.
    ///
    /// # Errors
    /// As for [`View::search`].
    pub fn verify_part(&self, after: u64) -> Result<Option<(Span, Fingerprint)>, Error> {
        let Some((part, span)) = self.parts(Span { first: after + 1, last: u64::MAX }).next() else {
            return Ok(None);
        };
        let fingerprint = fingerprint(part, span).map_err(|error| self.index.record_error(error))?;
        Ok(Some((span, fingerprint)))
    }
}

fn fingerprint(part: &Part, span: Span) -> Result<Fingerprint, Error> {
    match &part.source {
        Source::Memory { table, .. } => {
            let mut fingerprint = Fingerprint::default();
            for posting in table.read().postings.unsorted() {
                if span.contains(posting.index) {
                    fingerprint.add(posting);
                }
            }
            Ok(fingerprint)
        }
        Source::Disk { run, filters } => run.verify(span, filters.as_deref()),
    }
}
