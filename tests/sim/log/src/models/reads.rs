//! Readers of the reference replica: loads, snapshots and projections. They use the real decisions of a member's read path, and most
//! of them are slow, so that entries expire and files change between two of their requests.

use super::removal::{Record, RemovalModel};
use super::transition::Transition;
use crate::coverage::{Case, Coverage};
use crate::files::LogView;
use crate::random::Random;
use crate::terms::HASHER;
use crate::violation::{Violation, ensure};
use std::collections::BTreeMap;
use synod_log::Index;
use synod_log::query::{Query, QueryItem};
use synod_log::reads::{ReaderCopy, ResumeToken, Source, StateFilter};
use synod_log::retention::Footprint;

/// For each reader of a kind: in how many of a thousand transitions it makes a request.
const RATES: [u64; 8] = [2, 4, 4, 8, 15, 30, 60, 200];

pub(super) fn query_of(tags: Vec<String>, types: Vec<String>) -> Query {
    Query::new(vec![QueryItem { types, tags }]).expect("a query within its bounds")
}

/// A state read of all that remains.
pub(super) fn load(log: &LogView<'_>, query: &Query) -> (Vec<Index>, StateFilter) {
    let Ok(filter) = StateFilter::load(log, &query.items);
    let mut found = log.all_matches(&query.terms(HASHER), filter.start(&query.items));
    found.retain(|index| {
        log.visible(*index).is_some_and(|entry| filter.matches(&query.items, *index, &entry))
    });
    (found, filter)
}

/// The index up to which a read of the query gets an error.
pub(super) fn missing_through(log: &LogView<'_>, query: &Query) -> Index {
    log.history().missing_match(&Footprint::of(query, HASHER))
}

fn check_load(log: &LogView<'_>, model: &RemovalModel, query: &Query) -> Result<(), Violation> {
    let item = &query.items[0];
    let (found, expected) = (load(log, query).0, model.streams.matches(&item.tags, &item.types));
    ensure!(found == expected, "a state read equals the model", "{item:?} has {found:?}, not {expected:?}");
    let missing = model.last_missing(item);
    ensure!(missing_through(log, query) >= missing, "a missing entry is an error", "{missing:?} of {item:?}");
    Ok(())
}

/// Checks what a reader keeps of a stream: its entries, each with whether it has the payload.
fn check_kept(model: &RemovalModel, tag: &str, kept: &[(Index, bool)]) -> Result<(), Violation> {
    let Some((first, _)) = kept.first() else { return Ok(()) };
    let end =
        model.after(*first).iter().find(|later| later.original.is_tombstone() && later.was_in_stream(tag));
    ensure!(end.is_none(), "a copy learns of every end", "{tag} with {kept:?} has missed {end:?}");
    for (index, has_payload) in kept {
        // Nobody knows the other streams of an entry that has expired and left the log.
        let record = model.record(*index);
        let is_stale = *has_payload && record.redacted_by.is_some() && record.stored.is_some();
        ensure!(!is_stale, "a copy learns of every redaction", "{tag} keeps {record:?}");
    }
    Ok(())
}

/// A load of one stream that reads a few entries with each request, and then lives on as a snapshot.
#[derive(Debug)]
struct Snapshot {
    tag: String,
    entries: Vec<(Index, bool)>,
    copy: Option<ReaderCopy>,
    /// The end of the log at its last request, and the entries of the state then that it has not read.
    seen: Index,
    unread: Vec<Index>,
}

impl Snapshot {
    /// Returns false if it gets a reset or an error.
    fn advance(&mut self, log: &LogView<'_>, model: &RemovalModel, limit: usize) -> Result<bool, Violation> {
        let query = query_of(vec![self.tag.clone()], Vec::new());
        let cursor = self.entries.last().map_or(Index(0), |(index, _)| *index);
        if missing_through(log, &query) > cursor {
            return Ok(false);
        }
        let (mut state, filter) = load(log, &query);
        if let Some(copy) = self.copy.filter(|_| cursor > Index(0)) {
            // A finished read continues after the index at which it was current.
            let start = if let ReaderCopy::Snapshot(seen) = copy { seen } else { cursor };
            let Ok(None) = filter.check_copy(log, &query, start, copy) else { return Ok(false) };
            check_kept(model, &self.tag, &self.entries)?;
            let appended = model.after(self.seen).iter().filter(|record| record.was_in_stream(&self.tag));
            let mut owed = self.unread.iter().map(|index| model.record(*index)).chain(appended);
            let missed = owed.find(|record| !state.contains(&record.index) && !model.is_type_expired(record));
            ensure!(missed.is_none(), "a load leaves out no entry in silence", "{self:?} misses {missed:?}");
        }
        state.retain(|index| *index > cursor);
        (self.seen, self.unread) = (log.through(), state.split_off(limit.min(state.len())));
        self.entries.extend(state.iter().map(|index| (*index, model.record(*index).has_payload())));
        self.copy = Some(match state.last().filter(|_| !self.unread.is_empty()) {
            Some(last) => ReaderCopy::Pages(filter.resume_token(&query, *last, self.seen)),
            None => ReaderCopy::Snapshot(self.seen),
        });
        Ok(true)
    }
}

/// A projection or a watch: a feed with notices, and the copy that it builds.
#[derive(Debug)]
struct Projection {
    query: Query,
    token: ResumeToken,
    cursor: Index,
    streams: BTreeMap<String, Vec<(Index, bool)>>,
}

impl Projection {
    /// The record's streams that the projection keeps.
    fn streams_of(&self, record: &Record) -> Vec<String> {
        let prefix = self.query.items[0].tags.first().map_or("", |tag| tag.trim_end_matches('*'));
        record
            .original
            .tags()
            .filter(|tag| tag.starts_with(prefix) && record.is_in_stream(tag))
            .map(String::from)
            .collect()
    }

    /// Returns false if it gets an error.
    fn advance(&mut self, log: &LogView<'_>, model: &RemovalModel, limit: usize) -> Result<bool, Violation> {
        let gap = self.token.feed_gap(log.history(), &Footprint::of(&self.query, HASHER), self.cursor, true);
        if gap.is_some() || missing_through(log, &self.query) > self.cursor {
            return Ok(false);
        }
        let found = log.all_matches(&self.query.terms(HASHER).with_notices(), self.cursor);
        let through = found.get(limit).map_or(log.through(), |unread| unread.previous());
        for record in
            model.after(self.cursor.max(self.token.seen)).iter().take_while(|record| record.index <= through)
        {
            let is_missed = !record.expired_in.is_empty()
                && record.matches_with(&self.query.items[0], &|tag| {
                    record.expired_in.iter().any(|own| own == tag)
                });
            ensure!(!is_missed, "a feed skips no entry in silence", "{:?} misses {record:?}", self.query);
        }
        for index in found.into_iter().take(limit) {
            self.apply(log, model.record(index));
        }
        self.cursor = through;
        if through == log.through() {
            self.streams.iter().try_for_each(|(tag, kept)| check_kept(model, tag, kept))?;
            self.check_rows(model)?;
        }
        Ok(true)
    }

    fn apply(&mut self, log: &LogView<'_>, record: &Record) {
        let is_wanted = |entry: &_| self.query.matches(entry) || self.query.matches_notice(entry);
        let Some(entry) = log.visible(record.index).filter(is_wanted) else { return };
        if let Some(tag) = entry.redacted_stream().filter(|_| record.index > self.token.seen) {
            // It loads the stream again.
            for (index, has_payload) in self.streams.entry(tag.into()).or_default() {
                *has_payload = log.visible(*index).is_some_and(|entry| entry.system_kind().is_none());
            }
        }
        for tag in self.streams_of(record) {
            let kept = self.streams.entry(tag).or_default();
            if entry.is_tombstone() { kept.clear() } else { kept.push((record.index, record.has_payload())) }
        }
    }

    /// The watch of a category has every stream's version, once it has caught up.
    fn check_rows(&self, model: &RemovalModel) -> Result<(), Violation> {
        let [category] = &self.query.items[0].tags[..] else { return Ok(()) };
        for tag in model.streams.names().iter().filter(|tag| tag.starts_with(category.trim_end_matches('*')))
        {
            let found =
                self.streams.get(tag).and_then(|kept| kept.last()).map_or(Index(0), |(index, _)| *index);
            let is_right = found == model.streams.version(tag) || model.streams.is_truncated(tag);
            ensure!(
                is_right,
                "a watch converges",
                "{tag} is at {found:?}, not {:?}",
                model.streams.version(tag)
            );
        }
        Ok(())
    }
}

#[derive(Debug, Default)]
pub(super) struct ReadModel {
    transitions: u64,
    snapshots: [Option<Snapshot>; RATES.len()],
    projections: [Option<Projection>; RATES.len()],
}

impl ReadModel {
    pub(super) fn check(
        &mut self,
        step: &Transition<'_>,
        model: &RemovalModel,
        coverage: &mut Coverage,
    ) -> Result<(), Violation> {
        self.transitions += 1;
        let random = &mut Random::new(self.transitions << 20 ^ step.after.last_index().0);
        if matches!(step.history_operation(), Some(synod_log::value::HistoryOperation::AcceptLoss(_))) {
            // The administrator has spoken for the readers that are behind.
            (self.snapshots, self.projections) = Default::default();
        }
        // The names in one entry make queries that have matches.
        let Some(sample) =
            random.pick(model.after(Index(0))).filter(|record| record.original.system_kind().is_none())
        else {
            return Ok(());
        };
        let (tags, types) =
            (Vec::from_iter(sample.original.tags().map(String::from)), vec![sample.event_type().to_owned()]);
        if step.changes_manifest() || step.before.history().rules != step.after.history().rules {
            for tag in model.streams.names() {
                check_load(step.log, model, &query_of(vec![tag], Vec::new()))?;
            }
        }
        let Some(tag) = random.pick(&tags).cloned() else { return Ok(()) };
        if random.chance(300) {
            let (tags, types) =
                if random.chance(600) { (tags, Vec::new()) } else { (vec![tag.clone()], types.clone()) };
            check_load(step.log, model, &query_of(tags, types))?;
        }
        // A member makes these readers wait for the markers of an erasure.
        let removals = &step.after.history().removals;
        if removals.followed.through < removals.last_erasure {
            return Ok(());
        }
        for (number, rate) in RATES.into_iter().enumerate() {
            if !random.chance(rate) {
                continue;
            }
            let limit = random.one_of(&[1, 3, 10, usize::MAX, usize::MAX]);
            let new = || Snapshot {
                tag: tag.clone(),
                entries: Vec::new(),
                copy: None,
                seen: Index(0),
                unread: Vec::new(),
            };
            if !self.snapshots[number].get_or_insert_with(new).advance(step.log, model, limit)? {
                coverage.count_case(Case::SnapshotReset);
                self.snapshots[number] = None;
            }
            let category = vec![format!("{}:*", tag.split_once(':').unwrap_or_default().0)];
            let query = if random.chance(750) {
                query_of(category, Vec::new())
            } else {
                query_of(Vec::new(), types.clone())
            };
            let token = ResumeToken::of_feed(step.after.history(), step.after.last_index());
            let new = Projection { query, token, cursor: Index(0), streams: BTreeMap::new() };
            if !self.projections[number].get_or_insert(new).advance(step.log, model, limit)? {
                coverage.count_case(Case::ProjectionReset);
                self.projections[number] = None;
            }
        }
        Ok(())
    }
}
