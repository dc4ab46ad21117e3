//! The archive without processes: logs of the simulator or built by hand, and a store that fails on demand.

mod damage;
mod erasures;
mod export;
mod forks;
mod history;
mod lifecycle;
mod logs;
mod maintenance;
mod restores;
mod simulation;
mod store;
mod takeovers;
mod tiering;
mod uploads;

use bytes::Bytes;
use futures::executor::block_on;
use logs::{Log, checkpoint_content};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use store::FaultyStore;
use synod_archive::{
    Archive, Completion, Error, Keys, Name, Prefix, Repository, Restore, Result, Sink, StreamVisitor, Target,
    Uploader,
};
use synod_log::history::{HistoryFile, LocalCopy};
use synod_log::state_machine::Effect;
use synod_log::value::Checkpoint;
use synod_log::{Digest, Genesis, Index, Slot, SystemState, Time};

/// Objects of a few slots.
const OBJECT_BYTES: usize = 4 << 10;

fn test_keys() -> Keys {
    Keys::parse([("key".to_owned(), "07".repeat(32))].into()).unwrap()
}

/// A store with the archive of one log.
struct Bucket {
    store: Arc<FaultyStore>,
    archive: Archive,
}

impl Bucket {
    fn new(log: &Log) -> Bucket {
        Bucket::with_keys(log, Arc::new(FaultyStore::new(1)), Keys::default())
    }

    fn with_keys(log: &Log, store: Arc<FaultyStore>, keys: Keys) -> Bucket {
        let archive =
            Repository::new(store.clone(), "backups/shop".into(), keys).archive(log.genesis.cluster);
        Bucket { store, archive }
    }

    fn uploader(&self) -> Uploader {
        block_on(Uploader::open(self.archive.clone(), OBJECT_BYTES)).unwrap()
    }

    /// Uploads what a member has that has applied `slot`.
    fn upload(&self, log: &Log, slot: Slot) {
        let (mut uploader, member) = (self.uploader(), log.member_at(slot));
        while block_on(uploader.step(&member.view, &member)).unwrap() {}
    }

    /// Uploads the log as a leader does that keeps up with every slot, and ends with a heartbeat.
    fn follow(&self, log: &Log) {
        (1..=log.end().0).for_each(|slot| self.upload(log, Slot(slot)));
        self.put_heartbeat(log, log.last().entry_time());
    }

    fn put_heartbeat(&self, log: &Log, time: Time) {
        let member = log.member_at(log.end());
        block_on(self.uploader().put_heartbeat(&member.view, time, &member)).unwrap();
    }

    fn names(&self) -> Vec<Name> {
        block_on(self.archive.list()).unwrap().objects.into_keys().collect()
    }

    /// The first object that has `slot`.
    fn object_of(&self, slot: u64) -> Name {
        let has =
            |name: &Name| matches!(name, Name::Slots(name) if (name.first.0..=name.last.0).contains(&slot));
        self.names().into_iter().find(has).unwrap()
    }

    fn path(&self, name: Name) -> object_store::path::Path {
        format!("backups/shop/{}/{name}", self.archive.cluster()).into()
    }

    fn restore(&self, target: Target) -> Result<(Completion, MemorySink)> {
        let mut restore = Restore::new(self.archive.clone(), MemorySink::default());
        block_on(restore.advance(target, &mut drop))?;
        restore.complete(0)
    }

    /// Restores, and checks the result against the source.
    fn check(&self, log: &Log, target: Target) -> Result<Completion> {
        let (completion, sink) = self.restore(target)?;
        sink.check(log, &completion);
        assert_eq!(
            Some(completion.source.encode()),
            log.state_at(target).map(|state| state.encode()),
            "{target}"
        );
        Ok(completion)
    }
}

/// A restored log in memory.
#[derive(Debug, Default)]
struct MemorySink {
    start: Option<SystemState>,
    values: Vec<Bytes>,
    checkpoints: BTreeMap<Index, Vec<u8>>,
    history: BTreeMap<Digest, LocalCopy>,
    /// See [`Log::files`].
    files: Option<PathBuf>,
    /// What survives a restart.
    disk: Arc<parking_lot::Mutex<Option<PersistedLog>>>,
}

#[derive(Clone, Debug)]
struct PersistedLog {
    start: SystemState,
    values: Vec<Bytes>,
    state: SystemState,
}

impl Sink for MemorySink {
    fn begin(&mut self, _: &Genesis, state: &SystemState) -> Result<()> {
        (self.start, self.values) = (Some(state.clone()), Vec::new());
        *self.disk.lock() = None;
        Ok(())
    }

    fn persist(&mut self, state: &SystemState) -> Result<()> {
        let (start, values) = (self.start.clone().unwrap(), self.values.clone());
        assert_eq!(start.applied().plus(values.len() as u64), state.applied());
        *self.disk.lock() = Some(PersistedLog { start, values, state: state.clone() });
        Ok(())
    }

    fn visit_unsealed(&mut self, end: &SystemState, visitor: &mut dyn StreamVisitor) -> Result<()> {
        for (index, logged) in logs::entries_after(self.start.clone().unwrap(), &self.values) {
            if index > end.history().manifest.sealed_through {
                visitor.visit_entry(index, &logged.entry);
            }
        }
        Ok(())
    }

    fn history_directory(&self) -> Option<PathBuf> {
        self.files.clone()
    }

    fn resume(&mut self) -> Option<(Slot, SystemState)> {
        let PersistedLog { start, values, state } = self.disk.lock().clone()?;
        self.values = values;
        Some((self.start.insert(start).applied(), state))
    }

    fn push(&mut self, value: &Bytes, _: &Effect, _: &SystemState) -> Result<()> {
        self.values.push(value.clone());
        Ok(())
    }

    fn push_checkpoint(&mut self, checkpoint: &Checkpoint, offset: u64, bytes: &[u8]) -> Result<()> {
        let content = self.checkpoints.entry(checkpoint.index).or_default();
        content.truncate(offset as usize);
        content.extend(bytes);
        Ok(())
    }

    fn retain_history<'a>(
        &mut self,
        mut files: Vec<(&'a HistoryFile, LocalCopy)>,
    ) -> Result<Vec<(&'a HistoryFile, LocalCopy)>> {
        self.history
            .retain(|digest, own| files.iter().any(|(file, copy)| (file.digest, *copy) == (*digest, *own)));
        files.retain(|(file, _)| !self.history.contains_key(&file.digest));
        Ok(files)
    }

    fn push_history(&mut self, file: &HistoryFile, copy: LocalCopy, _: u64, bytes: &[u8]) -> Result<()> {
        assert!(bytes == logs::file_content(self.files.as_deref(), file.digest, file.length));
        self.history.insert(file.digest, copy);
        Ok(())
    }

    fn remove_checkpoint(&mut self, checkpoint: &Checkpoint) -> Result<()> {
        self.checkpoints.remove(&checkpoint.index).map(drop).ok_or(Error::local("no such checkpoint"))
    }
}

impl MemorySink {
    /// Checks that the sink has every entry and checkpoint of the state that the restore reports.
    fn check(&self, log: &Log, completion: &Completion) {
        let mut state = self.start.clone().unwrap();
        assert_eq!(&state, log.state(state.applied()));
        assert!(
            state.applied() <= completion.source.trimming().base.slot,
            "entries that the source had are missing"
        );
        for value in &self.values {
            state.apply(state.applied().next(), value).unwrap();
        }
        assert_eq!(state.encode(), completion.state.encode());
        let listed = completion.source.checkpoints().states();
        let kept: Vec<_> =
            listed.iter().filter(|listed| !completion.lost_checkpoints.contains(&listed.index)).collect();
        for checkpoint in &kept {
            assert!(self.checkpoints[&checkpoint.index] == checkpoint_content(checkpoint.length));
        }
        let files = state.history().manifest.files.iter();
        assert!(self.history == files.map(|file| (file.digest, file.minimum())).collect());
        let trimmed = state.history().manifest.last_changed;
        let is_usable =
            |listed: &Checkpoint| listed.index >= trimmed && self.checkpoints.contains_key(&listed.index);
        for (name, _) in completion.source.checkpoints().required(trimmed) {
            assert!(state.checkpoints().get(name).iter().any(is_usable), "{name}");
        }
        assert!(
            state.checkpoints().states().iter().all(|listed| self.checkpoints.contains_key(&listed.index))
        );
    }
}

/// The seeds of a simulation. They begin with 1, unless `SYNOD_ARCHIVE_SEED` says otherwise, as under `make suite NAME=archive-sim`.
fn seed_range(count: u64) -> std::ops::Range<u64> {
    let first = std::env::var("SYNOD_ARCHIVE_SEED").map_or(1, |seed| seed.parse().unwrap());
    first..first + count
}
