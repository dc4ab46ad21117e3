//! Streams the log of a new cluster into a draft (see `replace`), for a restore or a recovery. Memory does not depend on
//! the size of the log, neither here nor at the first start, since the state and the index extents are written, too.
//!
//! A restore can continue its draft in another process, from the last [`Draft::persist`]. What is written after that
//! stays in the newest segment, and trims wait for the next one, so that [`Draft::resume`] can undo it.

use crate::files::{DIRECTORY, Directory, explain_io_error};
use crate::load::SlotRecords;
use crate::offline::create::MAX_TRANSACTION_BYTES;
use crate::offline::replace::{DRAFT_DIRECTORY, discard_draft, is_draft_resumable, set_draft_resumable};
use crate::open::open_store;
use crate::read::LogReader;
use crate::scrub::ScrubPosition;
use crate::segment::contents::IndexExtent;
use crate::view::View;
use crate::write::RedbStorage;
use crate::{Options, StorageError};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use synod_log::state_machine::Effect;
use synod_log::value::{HistoryOperation, Value};
use synod_log::{Genesis, SystemState, Time};
use synod_paxos::recovery::{self, Plan, RecordStream, RecoveryError, RecoveryOptions};
use synod_paxos::{
    Ballot, ClusterId, DurableState, MemberId, Slot, SlotRecord, Storage, Write, WriteCounter, slot_record,
};

#[cfg(test)]
mod tests;

/// Maximum number of writes in one transaction.
const MAX_TRANSACTION_WRITES: usize = 8_192;
/// Size of the newest segment, in bytes, above which a draft gives up being resumable, so that it can be trimmed.
const MAX_UNDO_BYTES: u64 = if cfg!(test) { 8 << 20 } else { 256 << 20 };
/// Bytes of records that are read from a survivor's disk at once.
const READ_BYTES: usize = 1 << 20;

/// The log of a new cluster while it is written.
#[derive(Debug)]
pub struct Draft {
    dir: PathBuf,
    storage: RedbStorage,
    cluster: ClusterId,
    /// The next transaction, and the size of its values in bytes.
    writes: Vec<Write>,
    bytes: usize,
    extents: Vec<IndexExtent>,
    trim_through: Slot,
    /// The slot at which the draft can be resumed, if it can.
    persisted: Option<Slot>,
}

fn open_draft(dir: &Path, cluster: ClusterId) -> Result<(DurableState, RedbStorage), StorageError> {
    open_store(
        Arc::new(Directory::open(&Draft::directory(dir))?),
        Some(cluster),
        Options::default(),
        SlotRecords::None,
    )
}

impl Draft {
    /// The directory in `dir` that holds the draft. Other files in it are removed with the draft.
    pub fn directory(dir: &Path) -> PathBuf {
        dir.join(DRAFT_DIRECTORY)
    }

    /// Begins the log of `cluster` after `state`, in place of any draft in `dir`. `genesis` is that of the old cluster.
    ///
    /// # Errors
    /// Returns an error if the draft cannot be written; likewise for the other methods.
    pub fn create(
        dir: &Path,
        cluster: ClusterId,
        genesis: &Genesis,
        state: &SystemState,
    ) -> Result<Draft, StorageError> {
        set_draft_resumable(dir, false)?;
        match std::fs::remove_dir_all(Draft::directory(dir).join(DIRECTORY)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(explain_io_error(dir, error));
            }
            _ => {}
        }
        let (_, storage) = open_draft(dir, cluster)?;
        let trim_through = state.applied();
        let install =
            (trim_through > Slot(0)).then(|| Write::Install { slot: trim_through, state: state.encode() });
        let writes =
            install.into_iter().chain([Write::Genesis(Genesis { cluster, ..genesis.clone() })]).collect();
        let mut draft = Draft { writes, ..Draft::new(dir, storage, cluster, trim_through) };
        draft.commit(state).map(|()| draft)
    }

    fn new(dir: &Path, storage: RedbStorage, cluster: ClusterId, trim_through: Slot) -> Draft {
        let (writes, extents) = (Vec::new(), Vec::new());
        Draft {
            dir: dir.to_owned(),
            storage,
            cluster,
            writes,
            bytes: 0,
            extents,
            trim_through,
            persisted: None,
        }
    }

    /// Reopens the draft in `dir` as it was at its last [`Draft::persist`], and returns it with that state; `None` if there
    /// is no such draft. Reads all of it, since the new cluster will have no peer to repair it from.
    ///
    /// # Errors
    /// Returns an error if the draft is damaged, or is not that of `cluster`.
    pub fn resume(dir: &Path, cluster: ClusterId) -> Result<Option<(Draft, SystemState)>, StorageError> {
        if !is_draft_resumable(dir) {
            return Ok(None);
        }
        // If opening it ends the process, the next one does not try again.
        set_draft_resumable(dir, false)?;
        let (disk, storage) = open_draft(dir, cluster)?;
        let state =
            SystemState::decode(disk.system).map_err(|why| StorageError::damaged("the draft", why))?;
        storage.truncate(&state)?;
        let draft = Draft::new(dir, open_draft(dir, cluster)?.1, cluster, disk.trim_through);
        set_draft_resumable(dir, true)?;
        draft.scrub()?;
        Ok(Some((Draft { persisted: Some(state.applied()), ..draft }, state)))
    }

    fn scrub(&self) -> Result<(), StorageError> {
        let reader = LogReader::new(self.storage.layout.clone());
        let mut next = Some(ScrubPosition::default());
        while let Some(position) = next {
            let report = reader.scrub(position, MAX_TRANSACTION_BYTES as u64)?;
            if !(report.damaged.is_empty() && report.snapshots.is_empty() && report.broken.is_empty()) {
                return Err(StorageError::damaged(
                    "the draft",
                    "a part of it is missing or fails its checksum",
                ));
            }
            next = report.next;
        }
        Ok(())
    }

    /// The slot after which the log begins.
    pub fn trim_through(&self) -> Slot {
        self.trim_through
    }

    /// Makes the draft durable and resumable at its last slot, which gave `state`. It stays so until the next call, unless
    /// hundreds of megabytes are added before that.
    pub fn persist(&mut self, state: &SystemState) -> Result<(), StorageError> {
        if self.persisted.take() != Some(state.applied()) {
            self.writes.extend([
                Write::System { applied: state.applied(), state: state.encode() },
                Write::ChosenThrough(state.applied()),
            ]);
            self.commit(state)?;
        }
        self.persisted = Some(state.applied());
        set_draft_resumable(&self.dir, true)
    }

    /// Adds the next slot, given its effect and the state after it. Takes snapshots and trims as a member does.
    pub fn push(&mut self, value: &Bytes, effect: &Effect, state: &SystemState) -> Result<(), StorageError> {
        let slot = state.applied();
        self.push_record(slot, state.highest_ballot(), value.clone());
        match effect {
            Effect::Batch { first, entries, skipped, .. } => {
                if let Ok(count @ 1..) = u32::try_from(entries.len()) {
                    self.extents.push(IndexExtent { first: *first, slot, count, skipped: skipped.clone() });
                }
            }
            Effect::SnapshotPoint => {
                let state = state.encode();
                self.bytes += state.len();
                self.writes.push(Write::Snapshot { slot, state });
            }
            Effect::Trim(point) => self.trim_through = self.trim_through.max(point.slot),
            _ => {}
        }
        if self.writes.len() >= MAX_TRANSACTION_WRITES || self.bytes >= MAX_TRANSACTION_BYTES {
            self.commit(state)?;
        }
        Ok(())
    }

    /// A reader of the slots so far, of which the last gave `state`.
    pub fn reader(&mut self, state: &SystemState) -> Result<LogReader, StorageError> {
        self.commit(state)?;
        Ok(LogReader::new(self.storage.layout.clone()))
    }

    /// Adds the slot that gives up a plan's lost history files, and records the time of the recovery. Returns the state after it.
    fn close_plan(&mut self, plan: &Plan, time: Time) -> Result<SystemState, StorageError> {
        let mut state = plan.state.clone();
        let abandoned = plan.lost_history.iter().map(|range| HistoryOperation::Abandon(*range).into());
        let operations = abandoned.chain([HistoryOperation::SetEpochTime(time).into()]);
        let value = Value::internal_batch(state.highest_ballot(), operations);
        let bytes = value.encode();
        let effect = state.apply_decoded(state.applied().next(), &bytes, value);
        self.push(&bytes, &effect, &state)?;
        Ok(state)
    }

    fn push_record(&mut self, slot: Slot, ballot: Ballot, value: Bytes) {
        self.bytes += value.len();
        let checksum = slot_record::checksum(self.cluster, slot, ballot, &value);
        self.writes.push(Write::Record(SlotRecord { slot, ballot, chosen: true, value, checksum }));
    }

    fn commit(&mut self, state: &SystemState) -> Result<(), StorageError> {
        if self.storage.manifest.summary.bytes > MAX_UNDO_BYTES && self.persisted.is_some() {
            set_draft_resumable(&self.dir, false)?;
            self.persisted = None;
        }
        let may_be_undone = self.persisted.is_some();
        self.storage.may_roll = !may_be_undone;
        if !may_be_undone && self.trim_through > self.storage.manifest.trim_through {
            self.writes.push(Write::Trim { through: self.trim_through });
        }
        self.storage.add_extents(self.extents.drain(..), state.applied());
        self.storage.commit(WriteCounter(1), &mut self.writes.iter())?;
        self.writes.clear();
        self.bytes = 0;
        Ok(())
    }

    /// Ends the log, whose last slot gave `state`, with the entry that makes `member` its only voter. The draft is then
    /// complete. `promised` is the highest ballot that the old cluster may have used.
    pub fn finish(
        mut self,
        state: &SystemState,
        promised: Ballot,
        member: MemberId,
        name: &str,
    ) -> Result<(), StorageError> {
        set_draft_resumable(&self.dir, false)?;
        self.persisted = None;
        let (slot, promised) = (state.applied().next(), promised.max(state.highest_ballot()));
        let members = BTreeMap::from([(member, name.to_owned())]);
        self.push_record(slot, promised, Value::Recovered { members }.encode());
        self.writes.extend([
            Write::System { applied: state.applied(), state: state.encode() },
            Write::Promised(promised),
            Write::ChosenThrough(slot),
            Write::GenesisConfirmed,
        ]);
        self.commit(state)?;
        self.storage.assign_member_id(member)
    }
}

/// The disks that are left of a cluster.
#[derive(Debug)]
pub struct Survivors {
    /// Their states. Those with a view need only the records above their chosen prefix.
    pub disks: Vec<DurableState>,
    /// The records of the first disks, in the same order.
    pub views: Vec<View>,
}

/// Where a recovered log is written, and whose it is.
#[derive(Clone, Copy, Debug)]
pub struct Destination<'a> {
    /// The data directory that gets the draft.
    pub dir: &'a Path,
    /// The id of the new cluster.
    pub cluster: ClusterId,
    /// The id of its only member.
    pub member: MemberId,
    /// That member's name.
    pub name: &'a str,
    /// The wall-clock time, from which the new cluster takes its fencing epochs.
    pub time: Time,
}

/// Reads the survivors' records, and writes the kept ones if it has a destination.
struct Stream<'a> {
    /// Each view with the records that were read ahead.
    cursors: Vec<(&'a View, VecDeque<SlotRecord>)>,
    destination: Option<Destination<'a>>,
    draft: Option<Draft>,
    /// The first error. The plan is void then.
    result: Result<(), StorageError>,
}

impl RecordStream for Stream<'_> {
    fn record(&mut self, survivor: usize, slot: Slot) -> Option<SlotRecord> {
        let (view, ahead) = self.cursors.get_mut(survivor).filter(|_| self.result.is_ok())?;
        while ahead.pop_front_if(|record| record.slot < slot).is_some() {}
        if ahead.is_empty() {
            match view.read(slot, READ_BYTES) {
                Ok((records, _)) => *ahead = records.into(),
                Err(error) => self.result = Err(error),
            }
        }
        ahead.front().filter(|record| record.slot == slot).cloned()
    }

    fn begin(&mut self, genesis: &Genesis, state: &SystemState) {
        if let Some(Destination { dir, cluster, .. }) = self.destination {
            self.result = Draft::create(dir, cluster, genesis, state).map(|draft| self.draft = Some(draft));
        }
    }

    fn keep(&mut self, value: &Bytes, effect: &Effect, state: &SystemState) {
        if let Some(draft) = self.draft.as_mut().filter(|_| self.result.is_ok()) {
            self.result = draft.push(value, effect, state);
        }
    }
}

impl Survivors {
    fn stream<'a>(&'a self, destination: Option<Destination<'a>>) -> Stream<'a> {
        let cursors = self.views.iter().map(|view| (view, VecDeque::new())).collect();
        Stream { cursors, destination, draft: None, result: Ok(()) }
    }

    /// Plans a recovery in one pass over the disks. The inner error is the core's objection to them.
    ///
    /// # Errors
    /// Returns an error if a disk cannot be read.
    pub fn plan(&self, choices: &RecoveryOptions) -> Result<Result<Plan, RecoveryError>, StorageError> {
        let mut stream = self.stream(None);
        let plan = recovery::plan_streaming(&self.disks, choices, &mut stream);
        stream.result.map(|()| plan)
    }

    /// Writes the log of `plan` as a draft, in a second pass.
    ///
    /// # Errors
    /// Returns an error if a disk cannot be read, now gives another plan, or the draft cannot be written. Then no part
    /// of it is left.
    pub fn draft(
        &self,
        choices: &RecoveryOptions,
        plan: &Plan,
        destination: Destination<'_>,
    ) -> Result<(), StorageError> {
        let mut stream = self.stream(Some(destination));
        let again = recovery::plan_streaming(&self.disks, choices, &mut stream);
        let is_same = again.is_ok_and(|mut again| {
            again.lost_history.clone_from(&plan.lost_history);
            again.fingerprint() == plan.fingerprint()
        });
        let finished = stream.result.and_then(|()| match stream.draft.filter(|_| is_same) {
            Some(mut draft) => {
                let state = draft.close_plan(plan, destination.time)?;
                draft.finish(&state, plan.promised, destination.member, destination.name)
            }
            None => Err(StorageError::damaged("the log", "it has changed since the recovery was planned")),
        });
        if finished.is_err()
            && let Err(error) = discard_draft(destination.dir)
        {
            tracing::warn!(%error, "an unfinished log cannot be removed: the next start tries again");
        }
        finished
    }
}
