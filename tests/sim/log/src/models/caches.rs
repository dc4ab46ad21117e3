//! The member's stream cache, and the states that clients remember. A user must not be able to tell that either exists.

use super::reads::{load, missing_through, query_of};
use super::removal::RemovalModel;
use super::transition::Transition;
use crate::coverage::{Case, Coverage};
use crate::files::LogView;
use crate::random::Random;
use crate::terms::HASHER;
use crate::violation::{Violation, ensure};
use std::collections::{BTreeMap, BTreeSet};
use synod_log::Index;
use synod_log::appends::StateCheck;
use synod_log::history::{History, Range};
use synod_log::reads::Source;
use synod_log::reads::stream_cache::{CachedStream, LoadedPage, StreamCache};
use synod_log::value::{Append, Condition, LogEntry};

/// Small enough for evictions, and for streams that outgrow their share.
const CACHE_BYTES: usize = 16 << 10;

/// What a client can see of an entry.
fn encode(index: Index, LogEntry { entry, .. }: &LogEntry, out: &mut Vec<u8>) {
    out.extend(index.0.to_le_bytes());
    out.extend(&entry.payload);
    entry.tags().for_each(|tag| out.extend(tag.bytes()));
}

fn read(log: &LogView<'_>, indexes: &[Index]) -> Vec<(Index, LogEntry)> {
    indexes
        .iter()
        .filter_map(|index| Some((*index, LogEntry { time: None, entry: log.visible(*index)? })))
        .collect()
}

/// The model's state of a stream, encoded; `None` if its load must fail.
fn expected_state(log: &LogView<'_>, model: &RemovalModel, tag: &str) -> Option<Vec<u8>> {
    if missing_through(log, &query_of(vec![tag.into()], Vec::new())) > Index(0) {
        return None;
    }
    let mut encoded = Vec::new();
    for (index, logged) in read(log, &model.streams.state(tag)) {
        encode(index, &logged, &mut encoded);
    }
    Some(encoded)
}

/// The pages of a load, the first one last. Some loads have several, and some of those fail to deliver one to the cache.
fn pages_of(
    tag: &str,
    entries: &[(Index, LogEntry)],
    history: &History,
    read_at: Index,
    random: &mut Random,
) -> Vec<LoadedPage> {
    let has_token =
        history.state_token(tag, entries.iter().map(|(index, logged)| (*index, &logged.entry))).is_some();
    let (mut pages, mut after, mut rest) = (Vec::new(), Index(0), entries);
    while has_token && rest.len() > 1 && random.chance(500) {
        let (page, later) = rest.split_at(1 + random.below(rest.len() as u64 - 1) as usize);
        let through = page[page.len() - 1].0;
        if !random.chance(100) {
            let entries = CachedStream::new(tag, page, history, HASHER, encode);
            pages.push(LoadedPage { entries, range: Range { after, through }, read_at });
        }
        (after, rest) = (through, later);
    }
    let entries = CachedStream::new(tag, rest, history, HASHER, encode);
    pages.push(LoadedPage { entries, range: Range { after, through: read_at }, read_at });
    pages.reverse();
    pages
}

/// The entries of a cached stream in this range, as a reader gets them in small pages.
fn read_pages(stream: &CachedStream, mut range: Range) -> Vec<u8> {
    let mut encoded = Vec::new();
    loop {
        let page = stream.page(range, 3, 100);
        encoded.extend(page.encoded);
        let Some(cut) = page.cut_at else { return encoded };
        range.after = cut;
    }
}

fn version_condition(tag: &str, version: Index, state_token: u64, state_index: Index) -> Append {
    let query = query_of(vec![tag.into()], Vec::new());
    let condition =
        Condition { exact: true, state_token, state_index, ..Condition::new(&query, version, HASHER) };
    Append::plain(Vec::new()).and_condition(condition, query)
}

/// What an SDK keeps of a stream.
#[derive(Debug)]
struct Remembered {
    encoded: Vec<u8>,
    version: Index,
    token: u64,
    /// The last index of the log when it was read, and whether a deletion has changed one of its entries since.
    index: Index,
    is_changed: bool,
}

#[derive(Debug)]
pub(super) struct CacheModel {
    transitions: u64,
    cache: StreamCache,
    /// Loads that have read their stream, and have yet to give these pages to the cache.
    slow_loads: Vec<(String, Vec<LoadedPage>)>,
    remembered: BTreeMap<String, Remembered>,
    /// The version that the last load of each stream has read from the log.
    loaded_versions: BTreeMap<String, Index>,
}

impl Default for CacheModel {
    fn default() -> CacheModel {
        let cache = StreamCache::new(CACHE_BYTES, encode);
        let (slow_loads, remembered, loaded_versions) = Default::default();
        CacheModel { transitions: 0, cache, slow_loads, remembered, loaded_versions }
    }
}

impl CacheModel {
    pub(super) fn check(
        &mut self,
        step: &Transition<'_>,
        model: &RemovalModel,
        coverage: &mut Coverage,
    ) -> Result<(), Violation> {
        self.transitions += 1;
        let random = &mut Random::new(self.transitions << 24 ^ step.after.last_index().0);
        let unrelated = self.note_deletion(step, model);
        if self.follow(step, random) {
            let lost = unrelated.iter().find(|tag| self.cache.get(tag, step.after.history()).is_none());
            ensure!(
                lost.is_none(),
                "a deletion leaves other streams in the cache",
                "{lost:?} after {:?}",
                step.entries
            );
        }
        for (tag, pages) in &mut self.slow_loads {
            let mut permille = 200;
            while let Some(page) = pages.pop_if(|_| random.chance(permille)) {
                self.cache.fill(tag, page);
                permille = 700;
            }
        }
        self.slow_loads.retain(|(_, pages)| !pages.is_empty());
        let sample = random.pick(model.after(Index(0)));
        let sample = sample.into_iter().flat_map(|record| record.original.tags());
        let changed = step.entries.iter().flat_map(|entry| entry.tags());
        for tag in changed.take(2).chain(sample.take(1)) {
            self.refresh_remembered(step, model, tag)?;
            self.check_remembered(step, model, tag, coverage)?;
            self.check_load(step, model, tag, coverage, random)?;
        }
        let invariants = self.cache.check_invariants();
        ensure!(invariants.is_ok(), "the stream cache is within its budget", "{invariants:?}");
        Ok(())
    }

    /// If the transition is a deletion, marks the remembered states that it changes, and returns the cached streams that it leaves alone.
    fn note_deletion(&mut self, step: &Transition<'_>, model: &RemovalModel) -> Vec<String> {
        let [tombstone] = step.entries else { return Vec::new() };
        let is_deletion = model.record(step.after.last_index()).is_deletion();
        let Some(deleted) = tombstone.tags().next().filter(|_| is_deletion) else { return Vec::new() };
        let shared = model.after(Index(0)).iter().filter(|record| record.was_in_stream(deleted));
        let related = BTreeSet::from_iter(shared.flat_map(|record| record.original.tags()));
        for (tag, state) in &mut self.remembered {
            state.is_changed |= related.contains(tag.as_str());
        }
        let mut unrelated = model.streams.names();
        unrelated.retain(|tag| {
            !related.contains(tag.as_str()) && self.cache.get(tag, step.before.history()).is_some()
        });
        unrelated
    }

    /// Returns false if the cache was reset.
    fn follow(&mut self, step: &Transition<'_>, random: &mut Random) -> bool {
        let history = step.after.history();
        self.cache.enable_for(step.after);
        // A member that installs a snapshot does not see the entries.
        let is_reset = random.chance(3) || self.cache.through() != step.before.last_index();
        if is_reset {
            self.cache.reset(step.after.last_index());
        } else {
            self.cache.apply(step.entries, None, history);
        }
        !is_reset
    }

    /// If the cache continues a remembered state, the result must be that of a load.
    fn refresh_remembered(
        &mut self,
        step: &Transition<'_>,
        model: &RemovalModel,
        tag: &str,
    ) -> Result<(), Violation> {
        let Some(state) = self.remembered.get_mut(tag) else { return Ok(()) };
        let (history, through, version) =
            (step.after.history(), step.log.through(), model.streams.version(tag));
        if let Some(hit) = self.cache.get(tag, history)
            && let Some(token) = hit.continued_token(tag, history, state.token, state.index)
        {
            let encoded =
                [&state.encoded[..], &read_pages(hit, Range { after: state.index, through })].concat();
            let is_right = expected_state(step.log, model, tag).as_ref() == Some(&encoded);
            ensure!(is_right, "a continued state is that of a load", "{tag} after {:?}", state.index);
            if version != state.version {
                *state = Remembered { encoded, version, token, index: through, ..*state };
            }
        }
        Ok(())
    }

    /// If apply would accept a decision on the remembered state, a load must give that state.
    fn check_remembered(
        &mut self,
        step: &Transition<'_>,
        model: &RemovalModel,
        tag: &str,
        coverage: &mut Coverage,
    ) -> Result<(), Violation> {
        // With another version, the append would fail whatever its token.
        let Some(state) =
            self.remembered.get(tag).filter(|state| state.version == model.streams.version(tag))
        else {
            return Ok(());
        };
        let mut append = version_condition(tag, state.version, state.token, state.index);
        self.cache.check_version(&mut append, step.after.history());
        let is_current = step.after.is_remembered_state_current(&append).or_else(|| {
            let Ok(check) = StateCheck::search(step.log, tag, state.index);
            append.set_state_check(check);
            step.after.is_remembered_state_current(&append)
        });
        if is_current != Some(true) {
            // The search reads nothing from object storage. It begins at the state, or at hidden entries before that.
            let first = model.streams.state(tag).first().copied().unwrap_or_default();
            let mut oldest = model
                .stored_after(Index(0))
                .filter(|record| record.index <= first && record.is_in_stream(tag));
            let is_remote = oldest.any(|record| step.log.is_remote(record.index));
            let has_new_rules = !step.after.history().is_token_current(state.token);
            let has_reason = state.is_changed
                || is_remote
                || has_new_rules
                || expected_state(step.log, model, tag).is_none();
            ensure!(
                is_current.is_some() && has_reason,
                "only its own data invalidates a remembered state",
                "{tag} at {:?}",
                state.version
            );
            self.remembered.remove(tag);
            return Ok(());
        }
        coverage.count_case(Case::StateRemembered);
        let is_right = expected_state(step.log, model, tag).as_ref() == Some(&state.encoded);
        ensure!(is_right, "a remembered state is that of a load", "{tag} at {:?}", state.version);
        Ok(())
    }

    fn check_load(
        &mut self,
        step: &Transition<'_>,
        model: &RemovalModel,
        tag: &str,
        coverage: &mut Coverage,
        random: &mut Random,
    ) -> Result<(), Violation> {
        let (history, through) = (step.after.history(), step.log.through());
        let (expected, version) = (expected_state(step.log, model, tag), model.streams.version(tag));
        let token = if let Some(hit) = self.cache.get(tag, history) {
            coverage.count_case(Case::StreamCacheHit);
            let is_right = Some(read_pages(hit, Range { after: Index(0), through })) == expected;
            ensure!(
                is_right,
                "a cached state equals the model",
                "{tag} has {:?}, not {hit:?}",
                model.streams.state(tag)
            );
            let token = hit.state_token(tag, history);
            self.check_versions(step, tag, version)?;
            token
        } else if expected.is_some() {
            let entries = read(step.log, &load(step.log, &query_of(vec![tag.into()], Vec::new())).0);
            self.check_loaded_version(step, tag, version)?;
            let loaded = entries.last().map_or(Index(0), |(index, _)| *index);
            self.cache.note_load(tag, loaded, through, history);
            self.loaded_versions.insert(tag.into(), loaded);
            if self.cache.reserve(tag) {
                self.slow_loads.push((tag.into(), pages_of(tag, &entries, history, through, random)));
            }
            history.state_token(tag, entries.iter().map(|(index, logged)| (*index, &logged.entry)))
        } else {
            None
        };
        // A client keeps an outdated copy for a while, so that the cache can get the stream in the meantime.
        if self.remembered.get(tag).is_some_and(|state| state.version != version) && random.chance(500) {
            self.remembered.remove(tag);
        }
        if let Some((token, encoded)) = token.zip(expected) {
            self.remembered.entry(tag.into()).or_insert(Remembered {
                encoded,
                version,
                token,
                index: through,
                is_changed: false,
            });
        }
        Ok(())
    }

    /// An append that expects the version of an earlier load passes without a search only if the stream still has that version.
    fn check_loaded_version(
        &mut self,
        step: &Transition<'_>,
        tag: &str,
        version: Index,
    ) -> Result<(), Violation> {
        let Some(&loaded) = self.loaded_versions.get(tag) else { return Ok(()) };
        let mut append = version_condition(tag, loaded, 0, Index(0));
        self.cache.check_version(&mut append, step.after.history());
        if append.check().through == Index(0) || !step.after.refresh_check(&mut append) {
            return Ok(());
        }
        ensure!(
            append.check().conflict.is_none() == (loaded == version),
            "the version of a recent load is checked against later entries",
            "{tag} was loaded at {loaded:?}, and is at {version:?}: {append:?}"
        );
        Ok(())
    }

    /// The cache confirms the stream's version, and no other.
    fn check_versions(&mut self, step: &Transition<'_>, tag: &str, version: Index) -> Result<(), Violation> {
        for expected in [Index(version.0 / 2), version, version.next()] {
            let mut append = version_condition(tag, expected, 0, Index(0));
            self.cache.check_version(&mut append, step.after.history());
            let is_confirmed = append.check().through > Index(0) && append.check().conflict.is_none();
            ensure!(
                is_confirmed == (expected == version),
                "a cached version is right",
                "{tag} at {version:?}: {append:?}"
            );
        }
        Ok(())
    }
}
