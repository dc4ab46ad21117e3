//! Logs with the state after each slot, members that have applied a part of one, and the oracle of restores.

use super::MemorySink;
use bytes::Bytes;
use sha2::{Digest as _, Sha256};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;
use synod_archive::{Error, LogView, Position, Result, Source, Target};
use synod_log::history::{Content, FileKey, HistoryFile, Layout, Range};
use synod_log::state_machine::Effect;
use synod_log::value::{
    Append, Checkpoint, CheckpointOperation, Command, LogEntry, Operation, Origin, Value,
};
use synod_log::{
    Ballot, ClusterId, Digest, Genesis, Incarnation, Index, MemberId, RequestId, Slot, SystemState, Time,
};
use synod_sim::run::{Effort, Keep, run_without_workloads};
use synod_sim::terms::TERM_KEY;

/// A second in the unit of [`Time`].
pub(super) const SECOND: u64 = 1_000_000;
/// The state after each slot is kept, so the memory of a log grows with the square of its length.
const MAX_SLOTS: usize = 4_000;
const BALLOT: Ballot = Ballot { round: 1, member: MemberId(1) };

/// The bytes of the checkpoint with this length.
pub(super) fn checkpoint_content(length: u64) -> Vec<u8> {
    let mut content = b"application state".repeat(length as usize / 17 + 1);
    content.truncate(length as usize);
    content
}

/// The bytes of a real file in `files`, or else the arbitrary ones of this length.
pub(super) fn file_content(files: Option<&Path>, digest: Digest, length: u64) -> Vec<u8> {
    files.map_or_else(
        || checkpoint_content(length),
        |dir| std::fs::read(synod_files::history::path(dir, &digest)).unwrap(),
    )
}

/// The entries that these values add to a state.
pub(super) fn entries_after(mut state: SystemState, values: &[Bytes]) -> Vec<(Index, LogEntry)> {
    let mut all = Vec::new();
    for value in values {
        if let Effect::Batch { first, time, entries, .. } =
            state.apply(state.applied().next(), value).unwrap()
        {
            all.extend((first.0..).map(Index).zip(entries.into_iter().map(|entry| LogEntry { time, entry })));
        }
    }
    all
}

pub(super) fn checkpoint(index: Index, length: u64) -> Checkpoint {
    Checkpoint { index, length, digest: Digest(Sha256::digest(checkpoint_content(length)).into()) }
}

/// A history file with the bytes of the checkpoint of this length.
pub(super) fn history_file(range: Range, length: u64) -> HistoryFile {
    let digest = checkpoint(Index(0), length).digest;
    let layout = Layout { data_bytes: length / 2, key: FileKey([length as u8; 32]), ..Layout::default() };
    HistoryFile::new(range, Content { length, digest }, layout)
}

#[derive(Clone)]
pub(super) struct Log {
    pub(super) genesis: Genesis,
    values: Vec<Bytes>,
    /// By slot, from 0.
    states: Vec<SystemState>,
    /// The wall clock of the leader, for a log that is built by hand.
    pub(super) clock: Time,
    /// The directory with its history files, if they are real ones.
    pub(super) files: Option<PathBuf>,
}

impl Log {
    fn of(genesis: Genesis) -> Log {
        crate::mutant_switch::enable();
        Log {
            states: vec![SystemState::new(&genesis)],
            genesis,
            values: Vec::new(),
            files: None,
            clock: Time(1_000 * SECOND),
        }
    }

    /// A log of three members whose first slot starts a leadership.
    pub(super) fn new(id: u8) -> Log {
        Log::with(id, |_| {})
    }

    pub(super) fn with(id: u8, change: impl FnOnce(&mut Genesis)) -> Log {
        let members = (1..=3).map(|n| (MemberId(n), format!("m{n}"))).collect();
        let mut genesis = Genesis::new(ClusterId([id; 16]), members);
        change(&mut genesis);
        let mut log = Log::of(genesis);
        log.push(&Value::LeaderStart { ballot: BALLOT, key: TERM_KEY });
        log
    }

    /// What the simulator chooses with this seed, under its faults. Its checkpoints get the digests of real contents.
    pub(super) fn simulated(seed: u64) -> Log {
        let outcome = run_without_workloads(seed, Effort::default(), Keep { log: true, ..Keep::default() });
        assert!(outcome.violation.is_none(), "{:?}", outcome.violation);
        let mut log = Log::of(outcome.setup.unwrap().genesis());
        for mut value in outcome.log.into_iter().take(MAX_SLOTS).map(|bytes| Value::decode(bytes).unwrap()) {
            if let Value::Batch { commands, .. } = &mut value {
                for command in commands {
                    if let Operation::Checkpoint(CheckpointOperation::Save { checkpoint: saved, .. }) =
                        &mut command.operation
                    {
                        *saved = checkpoint(saved.index, saved.length);
                    }
                }
            }
            log.push(&value);
        }
        log
    }

    pub(super) fn push(&mut self, value: &Value) -> Slot {
        let mut state = self.last().clone();
        state.apply(state.applied().next(), &value.encode()).unwrap();
        self.values.push(value.encode());
        self.states.push(state);
        self.end()
    }

    /// Adds a batch, one second after the last one.
    pub(super) fn batch(&mut self, operations: Vec<Operation>) -> Slot {
        self.clock.0 += SECOND;
        let origin =
            Origin { member: MemberId(1), incarnation: Incarnation(1), request: RequestId(self.end().0) };
        let commands = operations.into_iter().map(|operation| Command { origin, operation }).collect();
        let time = Some(self.clock.max(self.last().entry_time()));
        self.push(&Value::Batch {
            ballot: self.last().highest_ballot(),
            advance: Duration::from_secs(1),
            time,
            commands,
        })
    }

    /// Adds a batch with a request for each of these numbers of entries.
    pub(super) fn append(&mut self, requests: &[usize], payload: &'static str) -> Slot {
        let request = |entries: &usize| Operation::Append(Append::plain(vec![payload.into(); *entries]));
        self.batch(requests.iter().map(request).collect())
    }

    pub(super) fn save_checkpoint(&mut self, length: u64) -> Slot {
        self.save_named_checkpoint("app", length)
    }

    pub(super) fn save_named_checkpoint(&mut self, name: &str, length: u64) -> Slot {
        self.batch(vec![Operation::Checkpoint(CheckpointOperation::Save {
            name: name.into(),
            checkpoint: checkpoint(self.last().last_index(), length),
        })])
    }

    /// Adds `count` times: two entries, a snapshot point, a checkpoint, and a trim to the previous point.
    pub(super) fn with_trims(mut self, count: usize) -> Log {
        for _ in 0..count {
            self.append(&[1], "a secret entry");
            self.append(&[1], "a secret entry");
            let previous = self.last().trimming().points.last().copied();
            self.push(&Value::SnapshotPoint);
            self.save_checkpoint(100 + self.end().0);
            previous.map(|point| self.push(&Value::Trim { through: point.slot }));
        }
        self
    }

    pub(super) fn end(&self) -> Slot {
        Slot(self.values.len() as u64)
    }

    pub(super) fn state(&self, slot: Slot) -> &SystemState {
        &self.states[slot.0 as usize]
    }

    pub(super) fn last(&self) -> &SystemState {
        self.state(self.end())
    }

    /// The log as a snapshot of its volumes had it at `slot`.
    pub(super) fn rolled_back(&self, slot: Slot) -> Log {
        let (values, states) =
            (self.values[..slot.0 as usize].to_vec(), self.states[..=slot.0 as usize].to_vec());
        Log { genesis: self.genesis.clone(), values, states, clock: self.clock, files: self.files.clone() }
    }

    /// Adds the first slot of a new leader, as after every start.
    pub(super) fn elect(&mut self) {
        self.push(&Value::LeaderStart {
            ballot: Ballot { round: self.last().highest_ballot().round + 1, ..BALLOT },
            key: TERM_KEY,
        });
    }

    /// The log of the new cluster that a restore of this one has written to `sink`.
    pub(super) fn restored(&self, sink: &MemorySink, cluster: ClusterId) -> Log {
        let mut log = self.rolled_back(sink.start.as_ref().unwrap().applied());
        log.genesis.cluster = cluster;
        for value in &sink.values {
            log.push(&Value::decode(value.clone()).unwrap());
        }
        log.push(&Value::Recovered {
            members: [(MemberId(100 + u64::from(cluster.0[0])), "new".to_owned())].into(),
        });
        log.elect();
        log
    }

    pub(super) fn unsealed(&self) -> Vec<(Index, LogEntry)> {
        let sealed_at = self.last().history().sealed_point.slot;
        entries_after(self.state(sealed_at).clone(), &self.values[sealed_at.0 as usize..])
    }

    /// Whether this log has had that position.
    pub(super) fn contains(&self, position: &Position) -> bool {
        position.slot <= self.end() && Position::of(self.state(position.slot)) == *position
    }

    /// The source's state right after the request of an index, or the last one up to a time. `None` inside a request.
    pub(super) fn state_at(&self, target: Target) -> Option<SystemState> {
        let value = |slot: usize| Value::decode(self.values[slot - 1].clone()).unwrap();
        let index = match target {
            Target::End => return Some(self.last().clone()),
            Target::Index(index) => index,
            Target::Time(time) => {
                let slots = 1..self.states.partition_point(|state| state.entry_time() <= time);
                let last = slots.rev().find(|slot| value(*slot).time().is_some_and(|own| own <= time));
                return Some(self.states[last.unwrap_or(0)].clone());
            }
        };
        let slot =
            self.states.iter().position(|state| state.last_index() >= index).filter(|slot| *slot > 0)?;
        let after = |requests: usize| {
            let (mut value, mut state) = (value(slot), self.states[slot - 1].clone());
            let Value::Batch { commands, .. } = &mut value else { unreachable!("only a batch adds entries") };
            commands.truncate(requests);
            state.apply(state.applied().next(), &value.encode()).unwrap();
            state
        };
        (1..).map(after).find(|state| state.last_index() >= index).filter(|state| state.last_index() == index)
    }

    pub(super) fn member_at(&self, slot: Slot) -> Member<'_> {
        let state = self.state(slot);
        Member { log: self, view: LogView::new(&self.genesis, state, state.trimming().base.slot) }
    }
}

/// A member that has applied the log through some slot. It has only what a real one has.
pub(super) struct Member<'a> {
    log: &'a Log,
    pub(super) view: LogView,
}

impl Source for Member<'_> {
    async fn slots(&self, slots: RangeInclusive<Slot>) -> Result<Vec<Bytes>> {
        if *slots.start() <= self.view.trimmed {
            return Err(Error::local("trimmed"));
        }
        // Above its chosen prefix a disk has votes, which may be for other values.
        let record = |slot: u64| match slot <= self.view.end.slot.0 {
            true => self.log.values[slot as usize - 1].clone(),
            false => Value::NoOp.encode(),
        };
        Ok((slots.start().0..=slots.end().0).take(3).map(record).collect())
    }

    async fn snapshot(&self, slot: Slot) -> Result<Bytes> {
        let has = slot == self.view.trimmed || self.view.points.iter().any(|(point, _)| *point == slot);
        has.then(|| self.log.state(slot).encode()).ok_or(Error::local("no such snapshot"))
    }

    async fn checkpoint(&self, checkpoint: Checkpoint, offset: u64) -> Result<Bytes> {
        let content = || {
            Bytes::from(file_content(self.log.files.as_deref(), checkpoint.digest, checkpoint.length))
                .slice(offset as usize..)
        };
        let is_history = self.view.manifest.files.iter().any(|file| file.digest == checkpoint.digest);
        let is_listed = is_history || self.view.checkpoints.states().contains(&checkpoint);
        is_listed.then(content).ok_or(Error::local("no such checkpoint"))
    }

    /// It has sampled a few positions, so that objects end both at those and after a replay.
    fn known_position(&self, slots: RangeInclusive<Slot>) -> Option<Position> {
        let sampled =
            (slots.start().0..=slots.end().0.min(self.view.end.slot.0)).rfind(|slot| slot % 23 == 0);
        sampled.map(|slot| Position::of(self.log.state(Slot(slot))))
    }
}
