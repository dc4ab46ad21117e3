//! A simulated member, and its disk as tasks and searches see it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use synod_log::history::{
    Content, HistoryFile, Layout, Manifest, Range, Source, Storage, StreamSummary, Task, Tombstones,
};
use synod_log::query::{QueryItem, TermHash, TermHasher, TermQuery};
use synod_log::resolver::{self, FirstMatch, Resolver, SearchResult};
use synod_log::state_machine::history::Worker;
use synod_log::value::{Entry, LogEntry};
use synod_log::{Digest, Index, RequestId, SystemState};
use xxhash_rust::xxh3::Xxh3;

pub(crate) type Entries = BTreeMap<Index, Entry>;
pub(crate) type Files = BTreeMap<Digest, Rc<Entries>>;

pub(crate) struct Member {
    pub(crate) state: SystemState,
    /// The entries after the trim point.
    pub(crate) slots: Entries,
    pub(crate) files: RefCell<Files>,
    pub(crate) is_up: bool,
    /// A payload that a fault puts into the next file.
    pub(crate) fault: Option<String>,
    pub(crate) worker: Worker,
    pub(crate) running: Option<(Arc<Task>, Arc<Manifest>)>,
    pub(crate) resolver: Resolver,
    /// The results of searches, before the resolver has them.
    pub(crate) results: Option<BTreeMap<RequestId, SearchResult>>,
}

/// A file or slot that this member does not have.
#[derive(Debug)]
pub(crate) struct Missing;

impl Member {
    pub(crate) fn new(state: SystemState, slots: Entries) -> Member {
        let (files, fault, worker, running, resolver, results) = Default::default();
        Member { state, slots, files, is_up: true, fault, worker, running, resolver, results }
    }

    fn read(&self, source: Source<'_>) -> Result<Rc<Entries>, Missing> {
        match source {
            Source::File(file) => self.files.borrow().get(&file.digest).cloned().ok_or(Missing),
            Source::Slots(Range { after, through }) => {
                let entry = |index| Ok((index, self.slots.get(&index).ok_or(Missing)?.clone()));
                (after.0 + 1..=through.0).map(Index).map(entry).collect::<Result<_, _>>().map(Rc::new)
            }
        }
    }

    /// The log with the files of `manifest`. The tombstones are derived from it, as after a restart.
    pub(crate) fn view(&self, manifest: &Manifest) -> Result<View, Missing> {
        let slots = Source::Slots(Range { after: manifest.sealed_through, through: self.state.last_index() });
        let sources = manifest.files.iter().map(Source::File).chain([slots]);
        let parts: Vec<_> = sources.map(|source| self.read(source)).collect::<Result<_, _>>()?;
        let mut tombstones = Tombstones::default();
        parts.iter().flat_map(|part| part.iter()).for_each(|(index, entry)| tombstones.add(*index, entry));
        tombstones.prune(manifest.purged_through);
        Ok(View {
            parts,
            tombstones,
            through: self.state.last_index(),
            change_count: manifest.change_count,
            hasher: self.state.hasher(),
        })
    }
}

fn each<T>(all: Result<Vec<T>, Missing>) -> impl Iterator<Item = Result<T, Missing>> {
    all.map_or_else(|missing| vec![Err(missing)], |all| all.into_iter().map(Ok).collect()).into_iter()
}

impl Storage for Member {
    type Error = Missing;

    fn entries(&self, source: Source<'_>) -> impl Iterator<Item = Result<(Index, LogEntry), Missing>> {
        let logged =
            |(index, entry): (&Index, &Entry)| (*index, LogEntry { time: None, entry: entry.clone() });
        each(self.read(source).map(|entries| entries.iter().map(logged).collect()))
    }

    fn streams(
        &self,
        file: &HistoryFile,
        from: &str,
    ) -> impl Iterator<Item = Result<StreamSummary, Missing>> {
        each(self.read(Source::File(file)).map(|entries| {
            let mut streams = BTreeMap::new();
            for (&last, entry) in entries.iter() {
                for tag in entry.tags().filter(|tag| *tag >= from) {
                    let new = || StreamSummary { tag: tag.into(), entries: 0, last, tombstone: Index(0) };
                    let stream = streams.entry(tag).or_insert_with(new);
                    stream.last = last;
                    if entry.is_tombstone() { stream.tombstone = last } else { stream.entries += 1 }
                }
            }
            streams.into_values().collect()
        }))
    }

    fn write(
        &self,
        range: Range,
        _: TermHasher,
        entries: impl Iterator<Item = Result<(Index, LogEntry), Missing>>,
    ) -> Result<(Content, Layout), Missing> {
        let (mut file, mut hash) = (Entries::new(), Xxh3::with_seed(range.after.0 << 32 | range.through.0));
        for read in entries {
            let (index, LogEntry { mut entry, .. }) = read?;
            entry.payload = self.fault.clone().map_or(entry.payload, Into::into);
            [&index.0.to_le_bytes(), &entry.payload[..], entry.encoded_fields()]
                .iter()
                .for_each(|part| hash.update(part));
            file.insert(index, entry);
        }
        let digest = Digest(hash.digest128().to_le_bytes().repeat(2).try_into().unwrap());
        let length = 100 + 10 * file.len() as u64;
        self.files.borrow_mut().insert(digest, Rc::new(file));
        Ok((Content { length, digest }, Layout::default()))
    }
}

pub(crate) struct View {
    parts: Vec<Rc<Entries>>,
    pub(crate) tombstones: Tombstones,
    through: Index,
    change_count: u64,
    hasher: TermHasher,
}

impl View {
    pub(crate) fn after(&self, after: Index) -> impl Iterator<Item = (Index, &Entry)> {
        self.parts
            .iter()
            .flat_map(move |part| part.range(after.next()..))
            .map(|(index, entry)| (*index, entry))
    }
}

impl resolver::Source for View {
    type Error = Missing;

    fn hasher(&self) -> TermHasher {
        self.hasher
    }

    fn through(&self) -> Index {
        self.through
    }

    fn change_count(&self) -> u64 {
        self.change_count
    }

    fn first_match(&self, query: &TermQuery, after: Index, _: &mut usize) -> Result<FirstMatch, Missing> {
        let matches = |entry: &Entry, item: &QueryItem<TermHash>| {
            let has = |wanted: &TermHash| entry.terms(self.hasher).any(|term| term == *wanted);
            item.tags.iter().all(has) && (item.types.is_empty() || item.types.iter().any(has))
        };
        let found = self.after(after).find(|(_, entry)| query.items.iter().any(|item| matches(entry, item)));
        Ok(found.map_or(FirstMatch::Clear, |(index, _)| FirstMatch::Found(index)))
    }

    fn entry(&self, index: Index) -> Result<Option<Entry>, Missing> {
        Ok(self.parts.iter().find_map(|part| part.get(&index)).cloned())
    }

    /// Both ways to examine a match must give the model's results.
    fn is_remote(&self, index: Index) -> bool {
        index.0.is_multiple_of(2)
    }

    fn view(&self, index: Index, entry: Entry) -> Option<Entry> {
        self.tombstones.view(index, entry)
    }
}
