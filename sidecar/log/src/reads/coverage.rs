//! Which entries a projection has asked for so far (docs: design/clients.md, "Projections").
//!
//! Two releases of a projection share one position. Suppose that the new release adds the type `refunded`, and that an old process
//! passes five refunds before it stops. The new process must not continue as if the read model had them. So the position records the
//! *clauses* of the query that has moved it: an item without types is one clause, and any other item has a clause for each type.
//! Clients store positions, so a clause is only a hash.

use super::evidence::has_match;
use super::feed::FeedGap;
use super::source::Source;
use crate::model::encoding;
use crate::model::footprint::Footprint;
use crate::model::query::{Query, QueryItem};
use crate::model::range::Range;
use crate::types::Index;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use xxhash_rust::xxh3::xxh3_64;

/// The number of former clauses that are remembered. Forgetting one costs a rebuild at most.
const MAX_FORMER: usize = 16;

/// The clauses whose matches a reader has got.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    /// It has all their matches up to its position.
    pub current: BTreeSet<u32>,
    /// The clauses of earlier queries, as after a rollback, each with the index up to which it has their matches.
    pub former: BTreeMap<u32, Index>,
}

fn hash(types: &[String], tags: &[String]) -> u32 {
    xxh3_64(&encoding::encode(&(types, tags))) as u32
}

/// The clauses of a query, each as an item. The whole log is the clause without names.
fn clauses(query: &Query) -> Vec<QueryItem> {
    if query.matches_all() {
        return Vec::from([QueryItem { types: Vec::new(), tags: Vec::new() }]);
    }
    let mut all = Vec::new();
    for item in &query.items {
        if item.types.is_empty() {
            all.push(item.clone());
        }
        all.extend(
            item.types
                .iter()
                .map(|name| QueryItem { types: Vec::from([name.clone()]), tags: item.tags.clone() }),
        );
    }
    all
}

impl Coverage {
    /// The coverage of a reader that has always had this query.
    pub fn of(query: &Query) -> Coverage {
        let current = clauses(query).iter().map(|clause| hash(&clause.types, &clause.tags)).collect();
        Coverage { current, former: BTreeMap::new() }
    }

    /// The coverage once a reader at `cursor` continues with `query`, for which [`Coverage::find_gap`] has found nothing.
    #[must_use]
    pub fn continued_with(&self, query: &Query, cursor: Index) -> Coverage {
        let current = Coverage::of(query).current;
        inject!(RollbackKeepsCoverage, return Coverage { current: &current | &self.current, ..self.clone() });
        let dropped = self.current.iter().map(|clause| (*clause, cursor));
        let all = dropped.chain(self.former.iter().map(|(clause, through)| (*clause, *through)));
        let former = all.filter(|(clause, _)| !current.contains(clause)).take(MAX_FORMER).collect();
        Coverage { current, former }
    }

    /// Whether the reader has all matches of the query up to its position, so that [`Coverage::find_gap`] is not needed.
    pub fn includes(&self, query: &Query) -> bool {
        clauses(query).iter().all(|clause| self.covered_through(clause) == Index(u64::MAX))
    }

    /// The index up to which the reader has the matches of a clause, because it has asked for that or for a wider one.
    fn covered_through(&self, QueryItem { types, tags }: &QueryItem) -> Index {
        let through = |clause: u32| match self.current.contains(&clause) {
            true => Index(u64::MAX),
            false => self.former.get(&clause).copied().unwrap_or_default(),
        };
        let wider = [hash(types, tags), hash(&[], tags), hash(types, &[]), hash(&[], &[])];
        wider.into_iter().map(through).max().unwrap_or_default()
    }

    /// What a reader at `cursor` has passed without getting it, if it continues with `query`.
    ///
    /// # Errors
    /// The first error of the source.
    pub fn find_gap<S: Source>(
        &self,
        source: &S,
        query: &Query,
        cursor: Index,
    ) -> Result<Option<FeedGap>, S::Error> {
        inject!(AddedTypeSkipped, return Ok(None));
        for clause in clauses(query) {
            let passed = Range { after: self.covered_through(&clause), through: cursor };
            if passed.after < passed.through && may_have_passed_match(source, &clause, passed)? {
                return Ok(Some(FeedGap::new(
                    source.history(),
                    &Footprint::of(query, source.hasher()),
                    cursor,
                )));
            }
        }
        Ok(None)
    }
}

fn may_have_passed_match<S: Source>(source: &S, clause: &QueryItem, passed: Range) -> Result<bool, S::Error> {
    if clause.types.is_empty() && clause.tags.is_empty() {
        return Ok(true);
    }
    let (query, gaps) = (clause.alone(), &source.history().removals.gaps);
    let names = Footprint::of(&query, source.hasher());
    if !gaps.of_items_after(&names, passed.after).is_empty() {
        return Ok(true);
    }
    let terms = query.terms(source.hasher());
    let has_earlier_matches = passed.after > Index(0);
    if !has_earlier_matches {
        return has_match(source, &terms, passed);
    }
    // The reader must also have learned of the deletions and redactions of the matches that it has.
    let dropped = gaps.dropped_markers(&names, true, None);
    let last_dropped = dropped.tombstone.max(dropped.expiry_marker).max(dropped.redaction_marker);
    Ok(last_dropped > passed.after || has_match(source, &terms.with_notices(), passed)?)
}
