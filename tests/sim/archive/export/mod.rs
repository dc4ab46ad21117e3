//! The simulator's logs are exported at many slots and imported again: every read and listing must give the same answer.

mod fields;

use super::seed_range;
use super::store::FaultyStore;
use futures::executor::block_on;
use serde_json::json;
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use synod_archive::export::{ImportOptions, LogWriter, stage};
use synod_archive::{Keys, Repository, read_tail};
use synod_files::history::{Cache, Direction, FileReader};
use synod_log::deletion::Tombstones;
use synod_log::export::{Export, ExportError};
use synod_log::history::{Range, Source, Storage};
use synod_log::query::{TermHasher, TermKey};
use synod_log::state_machine::Effect;
use synod_log::value::{CheckpointOperation, Entry, LogEntry, Operation, SystemEntryKind, Value};
use synod_log::{ClusterId, Digest, Index, MemberId, SystemState, Time};
use synod_sim::files::{Files, LogView, Segment, TaskStorage};
use synod_sim::run::{Effort, Keep, draw_swarm, run};

/// At least this many logs are moved, and more until they have had each of the features that [`move_log`] counts.
const LOGS: usize = 10;
const FEATURES: usize = 7;
/// The number of slots of each log at which it is moved.
const MOVES_PER_LOG: usize = 12;
const ALL: Index = Index(u64::MAX);

/// What a member stores.
struct Replica {
    state: SystemState,
    slots: Segment,
    files: Files,
    checkpoints: BTreeMap<Digest, Vec<u8>>,
}

impl Replica {
    /// Applies a value, and runs the task that it begins.
    fn apply(&mut self, mut value: Value) {
        if let Value::Batch { commands, .. } = &mut value {
            commands.iter_mut().for_each(|command| self.store_checkpoint(&mut command.operation));
        }
        let last_task = self.state.history().last_task;
        let effect = self.state.apply(self.state.applied().next(), &value.encode()).unwrap();
        if let Effect::Batch { first, time, entries, .. } = effect {
            for (index, entry) in (first.0..).zip(entries) {
                self.slots.push(Index(index), LogEntry { time, entry });
            }
        }
        let history = self.state.history();
        if let Some(task) = history.task.as_ref().filter(|task| task.id != last_task)
            && let Some(view) = self.view()
        {
            let storage = TaskStorage::new(&self.slots, &self.files, &self.state);
            task.run(&history.manifest, view.tombstones(), self.state.hasher(), &storage).unwrap();
            self.files.extend(storage.into_written());
        }
    }

    /// The simulator's checkpoints have no bytes. This gives each some, and their digest.
    fn store_checkpoint(&mut self, operation: &mut Operation) {
        match operation {
            Operation::Granted(_, inner) => self.store_checkpoint(inner),
            Operation::Checkpoint(CheckpointOperation::Save { checkpoint, .. }) => {
                let content = vec![checkpoint.digest.0[0]; checkpoint.length as usize];
                checkpoint.digest = Digest(Sha256::digest(&content).into());
                self.checkpoints.insert(checkpoint.digest, content);
            }
            _ => {}
        }
    }

    /// `None` if a quorum has agreed on a faulty file.
    fn view(&self) -> Option<LogView<'_>> {
        LogView::of(&self.slots, &self.files, &self.state)
    }

    fn tombstones(&self) -> Tombstones {
        self.view().unwrap().tombstones().clone()
    }

    fn entries(&self) -> Vec<(Index, LogEntry)> {
        let manifest = &self.state.history().manifest;
        let storage = TaskStorage::new(&self.slots, &self.files, &self.state);
        let unsealed =
            Source::Slots(Range { after: manifest.sealed_through, through: self.state.last_index() });
        let sources = manifest.files.iter().map(Source::File).chain([unsealed]);
        sources.flat_map(|source| storage.entries(source)).map(Result::unwrap).collect()
    }

    fn export(&self) -> Result<Vec<u8>, ExportError> {
        let export = Export::new(self.state.clone(), self.tombstones(), |_| true)?;
        let listed = export.state().checkpoints().states();
        let mut text = Vec::new();
        let mut writer = LogWriter::begin(&mut text, ClusterId([1; 16]), export).unwrap();
        for (index, logged) in self.entries() {
            writer.push_entry(index, logged).unwrap();
        }
        for digest in BTreeSet::from_iter(listed.iter().map(|listed| listed.digest)) {
            writer.push_checkpoint(digest, &self.checkpoints[&digest]).unwrap();
        }
        writer.finish().unwrap();
        Ok(text)
    }

    /// Imports into small files, and reads the state back from the archive.
    fn import(text: &[u8]) -> Replica {
        let options = ImportOptions {
            cluster: ClusterId([2; 16]),
            member: MemberId(9),
            hasher: TermHasher(TermKey([0; 16])),
            now: Time(1),
            renumbers: false,
            file_bytes: 8 << 10,
        };
        let dir = tempfile::tempdir().unwrap();
        let staged = stage(text, dir.path(), &options).unwrap();
        let repository = Repository::new(Arc::new(FaultyStore::new(1)), "imported".into(), Keys::default());
        block_on(staged.upload(&repository, |_| Ok(()))).unwrap();
        let state = block_on(read_tail(&staged.archive_in(&repository))).unwrap().state;
        state.check_invariants().unwrap();

        let mut files = Files::new();
        for file in &state.history().manifest.files {
            let (reader, mut segment) =
                (FileReader::open(dir.path(), &file.digest, &Cache::default()).unwrap(), Segment::default());
            for (index, logged) in
                reader.entries(file.after.next()..=file.through, Direction::Forward).map(Result::unwrap)
            {
                segment.push(index, logged);
            }
            files.insert(file.digest, Rc::new(segment));
        }
        Replica { state, slots: Segment::default(), files, checkpoints: BTreeMap::new() }
    }
}

/// What a client gets of an entry. It never gets the record of a key.
fn as_read(entry: Entry) -> impl PartialEq + std::fmt::Debug {
    let names = (entry.event_type().map(str::to_owned), Vec::from_iter(entry.tags().map(str::to_owned)));
    (
        names,
        entry.headers(),
        entry.due_time(),
        entry.system_kind(),
        entry.redacted_by(),
        entry.grant,
        entry.payload,
    )
}

/// Returns the number of entries whose erased data was left out.
fn assert_same_entries(old: &Replica, new: &Replica) -> usize {
    let (old_entries, new_entries) = (old.entries(), new.entries());
    let (old_tombstones, new_tombstones) = (old.tombstones(), new.tombstones());
    assert_eq!(old_entries.len(), new_entries.len());
    let (mut erased, last_erasure) = (0, old.state.history().removals.last_erasure);
    for ((index, before), (new_index, after)) in old_entries.into_iter().zip(new_entries) {
        assert_eq!(
            (index, before.time, before.entry.following),
            (new_index, after.time, after.entry.following)
        );
        let (before, after) = (before.entry, after.entry);
        // A reader sees all deletions, and a consumer may see none but the erasures.
        for deletions in [ALL, Index(0)] {
            let old_view = old_tombstones.view_with(index, before.clone(), deletions, ALL);
            let new_view = new_tombstones.view_with(index, after.clone(), deletions, ALL);
            assert_eq!(old_view.map(as_read), new_view.map(as_read), "entry {index}");
        }
        let unerased = old_tombstones.view_with(index, before.clone(), Index(0), ALL);
        let is_erased =
            before.system_kind().is_none() && unerased.is_none_or(|entry| entry.system_kind().is_some());
        if !is_erased {
            // Only a key can differ, and only before an erasure.
            if before.key_record().is_none() || index > last_erasure {
                assert_eq!(before, after, "entry {index}");
            }
            assert_eq!(as_read(before), as_read(after), "entry {index}");
            continue;
        }
        erased += 1;
        assert!(after.payload.is_empty() && !after.has_headers(), "entry {index}: {after:?}");
        assert_eq!(after.system_kind(), Some(SystemEntryKind::Redacted));
        let key = before.key_record().map(|record| old.state.hasher().key(record.key));
        let mut terms = before.terms(old.state.hasher()).filter(|term| Some(*term) != key);
        assert!(terms.all(|term| after.terms(new.state.hasher()).any(|own| own == term)));
    }
    erased
}

/// Before an erasure, a key stays exactly if its entry has its content, and its digest if all entries of its append have.
fn assert_keys_confirm_nothing(old: &Replica, new: &Replica) {
    let entries = BTreeMap::from_iter(new.entries());
    let has_content = |index: Index| {
        let kind = entries.get(&index).map(|logged| logged.entry.system_kind());
        kind.is_some_and(|kind| !matches!(kind, Some(SystemEntryKind::Redacted | SystemEntryKind::KeyOnly)))
    };
    let last_erasure = old.state.history().removals.last_erasure;
    for (index, LogEntry { entry, .. }) in old.entries().iter().filter(|(index, _)| *index < last_erasure) {
        let expected = entry.key_record().filter(|_| has_content(*index)).map(|record| {
            let is_whole = (0..record.entries).all(|offset| has_content(index.plus(offset.into())));
            (record.key, if is_whole { record.digest } else { 0 })
        });
        let found = entries[index].entry.key_record().map(|record| (record.key, record.digest));
        assert_eq!(found, expected, "entry {index}");
    }
}

/// Each session has all outcomes from its first append after the last erasure on, and no other.
fn assert_sessions_confirm_nothing(old: &SystemState, new: &SystemState) {
    let (mut expected, last_erasure) = (json!(old.sessions()), old.history().removals.last_erasure.0);
    for session in expected["open"].as_object_mut().unwrap().values_mut().filter(|_| last_erasure > 0) {
        let commands = session["commands"].as_array().unwrap().clone().into_iter();
        session["commands"] = commands
            .skip_while(|own| own["outcome"]["appended"]["first"].as_u64() <= Some(last_erasure))
            .collect();
    }
    assert_eq!(json!(new.sessions()), expected);
}

fn assert_same_listings(old: &SystemState, new: &SystemState) {
    macro_rules! assert_same {
        ($($answer:expr),+ $(,)?) => {$({
            let ask: fn(&SystemState) -> _ = $answer;
            assert_eq!(ask(old), ask(new), stringify!($answer));
        })+};
    }
    assert_same!(
        |state| (
            state.last_index(),
            state.entry_time(),
            state.log_time(),
            state.recoveries(),
            state.hasher()
        ),
        |state| (state.due_end(), state.timers(), state.released_timers().clone()),
        |state| (*state.settings(), state.history().rules.clone(), state.history().removals.clone()),
        |state| (state.history().manifest.empty_through(), state.history().manifest.min_reader_position()),
        |state| (state.history().manifest.last_changed, state.history().change_count()),
        |state| (
            state.history().deletions.pending,
            state.history().deletions.purge,
            state.purge_status().age
        ),
        |state| state.queues().clone(),
        |state| state.schedules().clone(),
        |state| state.consumers().clone(),
        |state| (state.hold_limits().clone(), state.deletion_shares().clone()),
        // Locks also remember their recent changes, which no snapshot has either.
        |state| synod_log::encoding::encode(state.locks()),
    );
    for (name, listed) in new.checkpoints().by_name() {
        assert!(old.checkpoints().get(name).ends_with(listed), "{name}");
    }
    let erasure = old.history().removals.last_erasure;
    if erasure == Index(0) {
        assert_same!(|state| state
            .keys()
            .has_recent(state.log_time(), state.settings().deduplication_window));
    }
    for (name, _) in old.checkpoints().by_name() {
        assert_eq!(old.checkpoints().usable(name, erasure), new.checkpoints().get(name), "{name}");
    }
    assert!(new.timeline().points().last().is_some_and(|point| point.index == old.last_index()));
}

/// Moves the log of a seed, and adds what the moves have met to `met`.
fn move_log(seed: u64, met: &mut BTreeSet<&'static str>) {
    let outcome = run(seed, Effort::default(), Keep { log: true, ..Keep::default() });
    assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
    let state = SystemState::new(&outcome.setup.unwrap().genesis());
    let mut old =
        Replica { state, slots: Segment::default(), files: Files::new(), checkpoints: BTreeMap::new() };
    let step = outcome.log.len().div_ceil(MOVES_PER_LOG);
    for (slot, value) in (1..).zip(outcome.log) {
        old.apply(Value::decode(value).unwrap());
        if slot % step != 0 || old.view().is_none() {
            continue;
        }
        println!("seed {seed}, slot {slot}");
        let Ok(text) = old.export() else {
            let history = old.state.history();
            assert!(
                history.removals.last_erasure > history.manifest.purged_through,
                "only an erasure prevents an export"
            );
            continue;
        };
        let new = Replica::import(&text);
        let erased = assert_same_entries(&old, &new);
        assert_same_listings(&old.state, &new.state);
        assert_keys_confirm_nothing(&old, &new);
        assert_sessions_confirm_nothing(&old.state, &new.state);

        let (state, manifest) = (&new.state, &new.state.history().manifest);
        let features: [_; FEATURES] = [
            ("erased entries", erased > 0),
            ("removed entries", manifest.last_changed > Index(0)),
            ("several files", manifest.files.len() > 1),
            ("queues", !state.queues().all().is_empty()),
            ("schedules", !state.schedules().all().is_empty()),
            ("timers", state.timers().last_index > Index(0)),
            ("checkpoints", !state.checkpoints().states().is_empty()),
        ];
        met.extend(features.into_iter().filter(|(_, is_met)| *is_met).map(|(name, _)| name));
    }
}

#[test]
#[ignore = "suite: simulation"]
fn a_moved_log_gives_the_same_answers() {
    let mut met = BTreeSet::new();
    let seeds = seed_range(500).filter(|seed| draw_swarm(*seed).0.mix.is_some());
    for (count, seed) in (1..).zip(seeds) {
        move_log(seed, &mut met);
        if count >= LOGS && met.len() == FEATURES {
            return;
        }
    }
    panic!("the logs had only {met:?}");
}
