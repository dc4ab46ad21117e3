//! The search for deletions that have changed a stream since a client has read it.

use super::source::{Source, first_matches};
use super::state_filter::StreamIndex;
use crate::model::conditions::StateCheck;
use crate::model::limits;
use crate::model::query::TermQuery;
use crate::model::range::Range;
use crate::types::Index;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// A stream with more entries is not examined: its client loads it again.
const MAX_EXAMINED: usize = 4_096;

impl StateCheck {
    /// Reads the stream, for a client that has read it at `seen`.
    ///
    /// # Errors
    /// The first error of the source.
    pub fn search<S: Source>(source: &S, tag: &str, seen: Index) -> Result<StateCheck, S::Error> {
        let (stream, through) = (StreamIndex { source, tag }, source.through());
        let changed = StateCheck { through, is_changed: true, tombstones: Vec::new() };
        let range = Range { after: stream.start(&source.history().removals.floors)?, through };
        let indexes = first_matches(source, &TermQuery::of(stream.term()), range, MAX_EXAMINED + 1)?;
        // An append must not wait for object storage.
        if indexes.len() > MAX_EXAMINED || indexes.first().is_some_and(|index| source.is_remote(*index)) {
            return Ok(changed);
        }
        let mut tombstones = BTreeSet::new();
        for index in indexes {
            let Some(entry) = source.entry(index)?.and_then(|entry| source.view(index, entry)) else {
                continue;
            };
            tombstones.extend(entry.foreign_tombstones(tag, source.hasher()));
            if entry.changed_by() > seen || tombstones.len() > limits::QUERY_TERMS {
                return Ok(changed);
            }
        }
        Ok(StateCheck { through, is_changed: false, tombstones: tombstones.into_iter().collect() })
    }
}
