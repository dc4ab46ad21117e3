//! Recovery from a quorum that is lost permanently: the survivors' disks become the beginning of a new cluster
//! (docs: design/recovery.md, "Disaster recovery").
//!
//! Consensus cannot tell what the lost members had chosen. An administrator decides to continue without them and
//! attests that they are destroyed. An entry after everything that was kept records that decision.

use crate::log::names::NameError;
use crate::log::{Effect, Genesis, Manifest, Range, SystemState, Task, Value, limits, names};
use crate::slot_record::{self, SlotRecord};
use crate::storage::DurableState;
use crate::types::{Ballot, ClusterId, Digest, Index, MemberId, Slot, WriteCounter};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use sha2::{Digest as _, Sha256};
use xxhash_rust::xxh3::Xxh3;

/// Why a recovery from these disks is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecoveryError {
    /// No disk was given.
    #[error("name at least one surviving disk")]
    NoSurvivors,
    /// A disk has no log.
    #[error("the disk of {0} belongs to no cluster: it holds nothing to recover")]
    NoCluster(MemberId),
    /// The disks belong to different clusters.
    #[error("the disks of {one} and {other} belong to different clusters: give those of one cluster")]
    OtherCluster {
        /// One of the disks.
        one: MemberId,
        /// A disk of another cluster.
        other: MemberId,
    },
    /// A disk is quarantined: it is behind what it once had, or differs from the others.
    #[error(
        "the disk of {0} is quarantined, because it was restored from an older copy, has a corrupt WAL, or differs from the \
         others: leave it out, or include it with --quarantined if no better disk is left"
    )]
    Quarantined(MemberId),
    /// The snapshot that the log begins with cannot be read on any disk.
    #[error("the snapshot at slot {0} that the log begins with is missing or damaged on every survivor")]
    NoSnapshot(Slot),
    /// This program cannot decode a value.
    #[error(
        "slot {slot} holds an entry that this version does not know: use the version that wrote it, or a newer one. \
         If no version reads it, name it to leave it out: SHA-256 {digest}"
    )]
    Undecodable {
        /// The value's slot.
        slot: Slot,
        /// The SHA-256 of the value's bytes.
        digest: Digest,
    },
    /// The entry to be left out is readable, or is not the one that was named.
    #[error(
        "slot {0} holds no entry that can be left out: only the named one may be, and only where it cannot be read"
    )]
    NotSkipped(Slot),
    /// The name of a new member breaks the rule for names.
    #[error("the new member's name is invalid: {0}")]
    Name(#[from] NameError),
    /// There are no new members, too many, or some with old ids.
    #[error("the new cluster needs 1 to {} members with new ids", limits::MEMBERS)]
    Members,
}

/// An administrator's decisions for a log that cannot be recovered unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryOptions {
    /// Entries that no version can read and that are left out. Each is named by its slot and the SHA-256 of its
    /// value, so that nothing else is left out by mistake.
    pub skipped: BTreeMap<Slot, Digest>,
    /// The log begins after this slot instead of where the survivors' logs begin: what is before it is lost. A
    /// survivor must have the state at this slot.
    pub begin_after: Option<Slot>,
}

/// A slot whose value is lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostSlot {
    /// The slot.
    pub slot: Slot,
    /// Whether a survivor knew the slot to be chosen, so that its entries may have been acknowledged.
    pub chosen: bool,
    /// Whether a survivor holds a value for the slot, after the first gap.
    pub held: bool,
}

/// Number of tasks that a plan remembers.
const MAX_TASKS: usize = 64;

/// A seal or rewrite, with the manifests before and after it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedTask {
    /// The task.
    pub task: Arc<Task>,
    /// It lists the inputs.
    pub before: Arc<Manifest>,
    /// It lists the output.
    pub after: Arc<Manifest>,
}

/// What a recovery would keep and lose, to be shown before anything is changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    genesis: Genesis,
    /// The survivor whose log is used as the base.
    pub base: MemberId,
    /// The log begins after this slot.
    pub trim_through: Slot,
    /// The log begins after this index.
    pub trimmed: Index,
    snapshot: bytes::Bytes,
    /// The kept records of the slots that a survivor has in memory.
    records: Vec<SlotRecord>,
    /// A hash of all kept records.
    records_hash: u64,
    /// Size of the values of all kept records, in bytes.
    pub value_bytes: u64,
    /// The highest ballot that a survivor has promised.
    pub promised: Ballot,
    /// Every slot up to this one is kept.
    pub kept_through: Slot,
    /// Kept slots after this one were accepted by a survivor, but may never have been chosen.
    pub chosen_through: Slot,
    /// The state after the last kept slot.
    pub state: SystemState,
    /// The last index that is kept.
    pub last_index: Index,
    /// The last tasks that the kept slots commit, oldest first. A history file that no survivor has can be rebuilt by its task.
    pub tasks: Vec<CommittedTask>,
    /// The ranges of the history files that are given up. The caller adds them, since the core knows no files.
    pub lost_history: Vec<Range>,
    /// Entries that no version can read and that are left out at an administrator's request. Their slots become
    /// no-ops.
    pub skipped: BTreeMap<Slot, Digest>,
    /// The lost slots: those after the first gap, and the gap itself if a survivor holds anything after it.
    pub lost: Vec<LostSlot>,
    /// Slots after the first gap at which a survivor has the state: [`RecoveryOptions::begin_after`] takes each of them.
    pub later: Vec<Slot>,
    /// Voters of the newest configuration whose disks were not given. They must be destroyed.
    pub missing: Vec<MemberId>,
}

/// Plans a recovery from the survivors' disks, which must include all records. Changes nothing.
///
/// # Errors
/// See [`RecoveryError`].
pub fn plan(survivors: &[DurableState]) -> Result<Plan, RecoveryError> {
    plan_with(survivors, &RecoveryOptions::default())
}

/// Like [`plan`], with an administrator's decisions.
///
/// # Errors
/// See [`RecoveryError`].
pub fn plan_with(survivors: &[DurableState], choices: &RecoveryOptions) -> Result<Plan, RecoveryError> {
    plan_streaming(survivors, choices, &mut ())
}

/// Supplies the records that a plan does not get in memory, and receives the kept log.
pub trait RecordStream {
    /// The record of a slot on the disk of the survivor at this position. Slots are requested in ascending order.
    fn record(&mut self, _survivor: usize, _slot: Slot) -> Option<SlotRecord> {
        None
    }

    /// The kept log begins after `state`.
    fn begin(&mut self, _genesis: &Genesis, _state: &SystemState) {}

    /// The next kept slot, with its effect and the state after it.
    fn keep(&mut self, _value: &bytes::Bytes, _effect: &Effect, _state: &SystemState) {}
}

/// For survivors that have all their records in memory.
impl RecordStream for () {}

/// Like [`plan_with`], for survivors that have at least their records above the chosen prefix in memory. The others come
/// from `stream`, so that memory does not depend on the size of the log.
///
/// # Errors
/// See [`RecoveryError`].
pub fn plan_streaming(
    survivors: &[DurableState],
    choices: &RecoveryOptions,
    stream: &mut dyn RecordStream,
) -> Result<Plan, RecoveryError> {
    let skipped = &choices.skipped;
    let genesis = common_genesis(survivors)?;
    let cluster = genesis.cluster;
    // The base is the disk with the longest chosen prefix; of equal ones, the one whose log begins first.
    let best = |disk: &&DurableState| (disk.chosen_through, core::cmp::Reverse(disk.trim_through));
    let base = survivors.iter().max_by_key(best).ok_or(RecoveryError::NoSurvivors)?;
    let trim_through = choices.begin_after.unwrap_or(base.trim_through);
    let (snapshot, mut state) = starting_state(&genesis, survivors, trim_through)?;
    let trimmed = state.last_index();
    stream.begin(&genesis, &state);
    let (mut kept, mut records_hash, mut value_bytes) = (Vec::new(), Xxh3::new(), 0);
    let top = survivors.iter().filter_map(|disk| disk.records.keys().next_back()).max();
    let top = top.copied().unwrap_or(trim_through).max(base.chosen_through);
    let (mut slot, mut tasks) = (trim_through.next(), Vec::new());
    // The log is kept up to its first gap. The effect of a later slot would depend on the value that is lost.
    while slot <= top {
        let Some(mut record) = select_record_to_keep(survivors, stream, cluster, slot) else { break };
        let effect = apply_record(&mut state, &mut record, skipped.get(&slot), &mut tasks)?;
        stream.keep(&record.value, &effect, &state);
        for number in [slot.0, record.ballot.round, record.checksum] {
            records_hash.update(&number.to_le_bytes());
        }
        value_bytes += record.value.len() as u64;
        // Streamed records stay out of the plan, so that its size does not depend on the log's.
        if survivors.iter().any(|disk| disk.records.contains_key(&slot)) {
            kept.push(record);
        }
        slot = slot.next();
    }
    let kept_through = slot.previous();
    if let Some(beyond) = skipped.keys().find(|slot| **slot <= trim_through || **slot > kept_through) {
        return Err(RecoveryError::NotSkipped(*beyond));
    }
    let mut lost = Vec::new();
    while slot <= top {
        let chosen = survivors.iter().any(|disk| disk.chosen_through >= slot);
        let held = select_record_to_keep(survivors, stream, cluster, slot).is_some();
        lost.push(LostSlot { slot, chosen, held });
        slot = slot.next();
    }
    let later = later_starting_points(&genesis, survivors, kept_through);
    let given = |member: &MemberId| survivors.iter().any(|disk| disk.member == *member);
    Ok(Plan {
        base: base.member,
        trim_through,
        trimmed: if state.history().manifest.files.is_empty() {
            trimmed
        } else {
            state.history().manifest.empty_through()
        },
        tasks,
        lost_history: Vec::new(),
        snapshot,
        promised: survivors.iter().map(|disk| disk.promised).max().unwrap_or(Ballot::ZERO),
        kept_through,
        chosen_through: base.chosen_through.min(kept_through),
        last_index: state.last_index(),
        skipped: skipped.clone(),
        lost,
        later,
        missing: state.configurations().latest().voters().filter(|voter| !given(voter)).collect(),
        records: kept,
        records_hash: records_hash.digest(),
        value_bytes,
        state,
        genesis,
    })
}

/// The slots after `kept_through` at which a survivor has an intact snapshot, ascending.
fn later_starting_points(genesis: &Genesis, survivors: &[DurableState], kept_through: Slot) -> Vec<Slot> {
    let mut slots = Vec::new();
    for disk in survivors {
        slots.extend(disk.snapshots.keys().copied());
    }
    slots.sort_unstable();
    slots.dedup();
    slots.retain(|slot| *slot > kept_through && starting_state(genesis, survivors, *slot).is_ok());
    slots
}

/// Applies a kept record, which becomes a no-op if it is unreadable and `skipped` is its digest. Records a commit in `tasks`.
fn apply_record(
    state: &mut SystemState,
    record: &mut SlotRecord,
    skipped: Option<&Digest>,
    tasks: &mut Vec<CommittedTask>,
) -> Result<Effect, RecoveryError> {
    if let Some(named) = skipped {
        if Value::decode(record.value.clone()).is_ok() || *named != digest(&record.value) {
            return Err(RecoveryError::NotSkipped(record.slot));
        }
        record.value = Value::NoOp.encode();
    }
    let undecodable = |_| RecoveryError::Undecodable { slot: record.slot, digest: digest(&record.value) };
    let (task, before) = (state.history().task.clone(), state.history().manifest.clone());
    let effect = state.apply(record.slot, &record.value).map_err(undecodable)?;
    let has_new_manifest = state.history().manifest.version > before.version;
    if has_new_manifest && let Some(task) = task {
        tasks.drain(..tasks.len().saturating_sub(MAX_TASKS - 1));
        tasks.push(CommittedTask { task, before, after: state.history().manifest.clone() });
    }
    Ok(effect)
}

impl Plan {
    /// This plan with one more slot, by which the cluster of [`Plan::bootstrap`] takes its fencing epochs from `time`.
    #[must_use]
    pub fn with_epoch_time(mut self, time: crate::types::Time) -> Plan {
        let (slot, ballot) = (self.kept_through.next(), self.state.highest_ballot());
        let batch = Value::internal_batch(ballot, [crate::log::HistoryOperation::SetEpochTime(time).into()]);
        let value = batch.encode();
        self.state.apply_decoded(slot, &value, batch);
        let checksum = slot_record::checksum(self.genesis.cluster, slot, ballot, &value);
        self.records.push(SlotRecord { slot, ballot, chosen: true, value, checksum });
        self.kept_through = slot;
        self
    }

    /// Returns the disks of a new cluster whose log continues where this plan's ends. `members` must have ids
    /// that were never used.
    ///
    /// # Errors
    /// Returns an error if ids or names are rejected, or if the number of members is out of bounds.
    ///
    /// # Panics
    /// Panics if records were streamed: the plan does not have them.
    pub fn bootstrap(
        &self,
        cluster: ClusterId,
        members: &BTreeMap<MemberId, String>,
    ) -> Result<Vec<DurableState>, RecoveryError> {
        assert!(
            self.trim_through.plus(self.records.len() as u64) == self.kept_through,
            "records were streamed"
        );
        let genesis = Genesis { cluster, ..self.genesis.clone() };
        let used = |member: &MemberId| genesis.members.contains_key(member) || *member == MemberId::NONE;
        if members.is_empty() || members.len() > limits::MEMBERS || members.keys().any(used) {
            return Err(RecoveryError::Members);
        }
        members.values().try_for_each(|name| names::check(name))?;
        let slot = self.kept_through.next();
        let recovered = Value::Recovered { members: members.clone() }.encode();
        let mut records = BTreeMap::new();
        let kept = self.records.iter().map(|record| (record.slot, record.ballot, record.value.clone()));
        for (slot, ballot, value) in kept.chain([(slot, self.promised, recovered)]) {
            // A checksum covers the cluster id, so every record needs a new one.
            let checksum = slot_record::checksum(cluster, slot, ballot, &value);
            records.insert(slot, SlotRecord { slot, ballot, chosen: true, value, checksum });
        }
        let disk = |member: &MemberId| {
            let mut disk = DurableState::empty(*member);
            disk.written = WriteCounter(1);
            disk.promised = self.promised;
            disk.genesis = Some(genesis.clone());
            disk.genesis_confirmed = true;
            disk.chosen_through = slot;
            disk.trim_through = self.trim_through;
            if self.trim_through > Slot(0) {
                disk.applied = self.trim_through;
                disk.system = self.snapshot.clone();
                disk.snapshots.insert(self.trim_through, self.snapshot.clone());
            }
            disk.records = records.clone();
            disk
        };
        Ok(members.keys().map(disk).collect())
    }

    /// The kept records after a slot, as a survivor has them in memory.
    pub fn retained_records_after(&self, slot: Slot) -> impl Iterator<Item = &SlotRecord> {
        self.records.iter().filter(move |record| record.slot > slot)
    }

    /// A code that changes with everything that would be kept, lost or destroyed. An administrator who enters it has
    /// seen exactly this plan.
    pub fn fingerprint(&self) -> u64 {
        let mut hash = Xxh3::new();
        hash.update(&self.genesis.digest().0);
        hash.update(&self.snapshot);
        let mut number = |number: u64| hash.update(&number.to_le_bytes());
        number(self.base.0);
        number(self.trim_through.0);
        number(self.kept_through.0);
        number(self.promised.round);
        number(self.promised.member.0);
        number(self.records_hash);
        for lost in &self.lost {
            number(lost.slot.0 << 2 | u64::from(lost.chosen) << 1 | u64::from(lost.held));
        }
        for member in &self.missing {
            number(member.0);
        }
        for slot in self.skipped.keys() {
            number(slot.0);
        }
        for range in &self.lost_history {
            number(range.through.0);
        }
        hash.digest()
    }

    /// The digest of the genesis that the new cluster's members have.
    pub fn genesis_digest(&self, cluster: ClusterId) -> Digest {
        Genesis { cluster, ..self.genesis.clone() }.digest()
    }
}

fn common_genesis(survivors: &[DurableState]) -> Result<Genesis, RecoveryError> {
    let mut common: Option<(MemberId, &Genesis)> = None;
    for disk in survivors {
        if disk.quarantined.is_some() {
            return Err(RecoveryError::Quarantined(disk.member));
        }
        let genesis = disk.genesis.as_ref().ok_or(RecoveryError::NoCluster(disk.member))?;
        match common {
            Some((one, held)) if held != genesis => {
                return Err(RecoveryError::OtherCluster { one, other: disk.member });
            }
            _ => common = Some((disk.member, genesis)),
        }
    }
    common.map(|(_, genesis)| genesis.clone()).ok_or(RecoveryError::NoSurvivors)
}

fn starting_state(
    genesis: &Genesis,
    survivors: &[DurableState],
    trim_through: Slot,
) -> Result<(bytes::Bytes, SystemState), RecoveryError> {
    if trim_through == Slot(0) {
        return Ok((bytes::Bytes::new(), SystemState::new(genesis)));
    }
    // All members have the same snapshot at a slot, so any intact copy will do.
    for disk in survivors {
        if let Some(snapshot) = disk.snapshots.get(&trim_through)
            && let Ok(state) = SystemState::decode(snapshot.clone())
            && state.applied() == trim_through
        {
            return Ok((snapshot.clone(), state));
        }
    }
    Err(RecoveryError::NoSnapshot(trim_through))
}

fn digest(value: &[u8]) -> Digest {
    Digest(Sha256::digest(value).into())
}

/// Returns the value to keep in a slot: one known to be chosen, or else the one accepted under the highest
/// ballot.
fn select_record_to_keep(
    survivors: &[DurableState],
    stream: &mut dyn RecordStream,
    cluster: ClusterId,
    slot: Slot,
) -> Option<SlotRecord> {
    let copies = survivors.iter().enumerate().filter_map(|(position, disk)| {
        let is_in_chosen_prefix = slot <= disk.chosen_through;
        let record = match disk.records.get(&slot) {
            Some(record) => record.clone(),
            None if is_in_chosen_prefix => stream.record(position, slot)?,
            None => return None,
        };
        let is_chosen = record.chosen || is_in_chosen_prefix;
        record.is_intact(cluster).then_some((is_chosen, record))
    });
    let (chosen, record) = copies.max_by_key(|(is_chosen, record)| (*is_chosen, record.ballot))?;
    // A disk that knows the slot to be chosen has lost its record. An older vote on another disk need not be the
    // chosen value.
    let lost = survivors.iter().any(|disk| disk.chosen_through >= slot && disk.trim_through < slot);
    (chosen || !lost).then_some(record)
}
