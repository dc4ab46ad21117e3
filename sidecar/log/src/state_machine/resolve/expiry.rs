//! The leader's search for the streams that end when a cursor of expiry advances.
//!
//! A floor must not hide a stream's head before the stream has its marker: the stream would be empty, and a watch would not know.

use super::with_markers;
use crate::features::queues::TimerSearch;
use crate::life_cycle::ExpiryScan;
use crate::life_cycle::deletion::{FollowUp, Lane};
use crate::model::entry::{Entry, JobPosition, SystemEntryKind};
use crate::model::query::TermQuery;
use crate::model::range::Range;
use crate::model::terms::category_of;
use crate::reads::{Source, StreamIndex, page_of_matches};
use crate::state_machine::command::Operation;
use crate::types::Index;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

/// Streams to examine, each with the position of its entry, ascending; and the position up to which these are all.
type Candidates = (Vec<(JobPosition, String)>, JobPosition);

fn at(index: Index) -> JobPosition {
    JobPosition { jiffy: 0, index }
}

impl ExpiryScan {
    /// Examines about `limit` streams, and returns the step to propose. The source is at least as new as the scan's state.
    ///
    /// # Errors
    /// The first error of the source.
    pub fn run<S: Source>(&self, source: &S, limit: usize) -> Result<Operation, S::Error> {
        let (candidates, mut to) = self.candidates(source, limit)?;
        let mut ended = BTreeSet::new();
        let mut examined = 0;
        // The cursor cannot stop between two streams of one entry.
        for of_entry in candidates.chunk_by(|(one, _), (other, _)| one == other) {
            let position = of_entry[0].0;
            if examined >= limit {
                to = JobPosition { index: position.index.previous(), ..position };
                break;
            }
            examined += of_entry.len();
            for (_, tag) in of_entry {
                if !ended.contains(tag) && self.ends_stream(&StreamIndex { source, tag }, position.index)? {
                    ended.insert(tag);
                }
            }
        }
        // The tags are those of stored entries, so they are valid.
        let markers =
            ended.into_iter().flat_map(|tag| Entry::tombstone(tag, SystemEntryKind::Idle)).collect();
        let (name, version) = (self.name.clone(), self.floors.version);
        Ok(with_markers(
            FollowUp::Expiry { lane: self.lane, name, version, to, checked: source.through() },
            markers,
        ))
    }

    fn candidates<S: Source>(&self, source: &S, limit: usize) -> Result<Candidates, S::Error> {
        let hasher = source.hasher();
        let term = if self.lane == Lane::TypeAge {
            hasher.event_type(&self.name)
        } else {
            hasher.category(&self.name)
        };
        let query = TermQuery::of(term);
        if self.lane == Lane::Timers {
            let search =
                TimerSearch { query, through: self.through, ..TimerSearch::all(self.after, self.last_timer) };
            let page = search.page(source, limit)?;
            return self.read_tags(source, page.timers, page.through);
        }
        let (found, through) = page_of_matches(
            source,
            &query,
            Range { after: self.after.index, through: self.through.index },
            limit,
        )?;
        match found.first() {
            // The dictionary knows the last entry of each stream, so a category expires without object storage.
            Some(first) if self.lane != Lane::TypeAge && source.is_remote(*first) => {
                let range = Range { after: first.previous(), through: self.through.index };
                let (mut streams, file_end) = source.remote_streams(&self.name, range)?;
                streams.sort_unstable();
                let candidates = streams.into_iter().map(|(index, tag)| (at(index), tag)).collect();
                Ok((candidates, at(file_end.min(range.through))))
            }
            _ => self.read_tags(source, found.into_iter().map(at).collect(), at(through)),
        }
    }

    fn read_tags<S: Source>(
        &self,
        source: &S,
        positions: Vec<JobPosition>,
        through: JobPosition,
    ) -> Result<Candidates, S::Error> {
        let mut candidates = Vec::new();
        for (number, position) in positions.into_iter().enumerate() {
            let entry = match source.entry(position.index) {
                Ok(Some(entry)) if !entry.is_tombstone() => entry,
                Ok(_) => continue,
                // The next step waits for the entry.
                Err(_) if number > 0 => {
                    return Ok((candidates, JobPosition { index: position.index.previous(), ..position }));
                }
                Err(error) => return Err(error),
            };
            let can_end = |tag: &&str| match self.lane {
                Lane::TypeAge => self.floors.stream_rule(tag).is_none(),
                _ => category_of(tag) == Some(&self.name),
            };
            candidates.extend(entry.tags().filter(can_end).map(|tag| (position, tag.into())));
        }
        Ok((candidates, through))
    }

    /// Whether the stream ends when the cursor passes its entry at `index`.
    fn ends_stream<S: Source>(&self, stream: &StreamIndex<'_, S>, index: Index) -> Result<bool, S::Error> {
        let head = stream.last_after(index)?.unwrap_or(index);
        inject!(ExpiryIgnoresLaterEntries, head = index);
        if self.lane == Lane::TypeAge {
            return self.has_only_expired_entries(stream, index, head);
        }
        let Some(floor) = self.floors.categories.get(&self.name) else { return Ok(false) };
        match self.lane {
            Lane::Idle => {
                Ok(head == index && !self.has_ended_or_has_timer(stream, head, floor.timers.scanned)?)
            }
            // With a later head, the search for idle streams has yet to come here.
            Lane::Timers => {
                Ok(head <= floor.idle_scanned
                    && !self.has_ended_or_has_timer(stream, head, floor.timers.due)?)
            }
            // One timer must not stop the floor of a whole category.
            Lane::TypeAge | Lane::CategoryAge => {
                inject!(FloorWithoutMarkers, return Ok(false));
                Ok(head == index)
            }
        }
    }

    /// A stream without a rule would otherwise keep its head forever, such as that of a finished job with a tag of its own.
    fn has_only_expired_entries<S: Source>(
        &self,
        stream: &StreamIndex<'_, S>,
        index: Index,
        head: Index,
    ) -> Result<bool, S::Error> {
        if head > index.max(self.floors.highest_type_floor()) {
            return Ok(false);
        }
        let living = Range { after: stream.start(&self.floors)?, through: head };
        let mut floors = self.floors.type_floors();
        floors.insert(self.name.clone(), index.max(self.floors.type_floor(&self.name)));
        inject!(TypeEndsStreamWithEntries, return Ok(living.contains(index) && head == index));
        Ok(living.contains(index) && stream.nth_last(living, &floors, 1)?.is_none())
    }

    /// Whether the stream has ended already, or has a timer after the position `released`.
    fn has_ended_or_has_timer<S: Source>(
        &self,
        stream: &StreamIndex<'_, S>,
        head: Index,
        released: JobPosition,
    ) -> Result<bool, S::Error> {
        // Only the search for timers can come to a stream that has ended.
        if self.last_timer == Index(0) {
            return Ok(false);
        }
        let start = stream.start(&self.floors)?;
        if start >= head {
            return Ok(true);
        }
        inject!(IdleStreamIgnoresTimers, return Ok(false));
        let (query, range) = (TermQuery::of(stream.term()), Range { after: start, through: head });
        let mut search = TimerSearch { query, range, ..TimerSearch::all(released, head) };
        while search.after < search.through {
            let page = search.page(stream.source, 1)?;
            if !page.timers.is_empty() {
                return Ok(true);
            }
            search.after = page.through;
        }
        Ok(false)
    }
}
