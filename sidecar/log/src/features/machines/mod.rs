//! Replicated state machines: what the log knows about the replicas of an application (docs: design/machines.md).
//!
//! Two running replicas at one index must have the same state, and a replica that cannot have it must stop. The log therefore stores
//! a record for each checkpoint name that a replica follows. The record decides which entries are the machine's input, so that all
//! replicas get the same ones, and it collects the evidence by which replicas are compared.
//!
//! | file | content |
//! |---|---|
//! | `input`, `coverage` | which entries a machine gets, and how its query grows |
//! | `roster` | the live replicas, their releases, and those that have stopped |
//! | `observation`, `comparison`, `skips` | the rounds in which replicas are compared |
//! | `command`, `apply`, `error` | the operations on a record |
//! | [`hosting`] | what a member decides for the replicas that it serves; this is not replicated |

mod apply;
mod bounded_lists;
mod builders;
mod command;
mod comparison;
mod coverage;
mod error;
pub mod hosting;
mod input;
mod needs;
mod observation;
mod roster;
mod skips;

pub(crate) use apply::{Discard, Log};
pub use command::{Change, Event, EventKind, MachineAction, MachineOperation, Ticket};
pub use error::MachineError;
pub(crate) use error::MachineRejection;
pub use input::{Input, Search, Survey};
pub use needs::{CheckpointList, RemovalRecord};
pub use observation::{Fingerprint, Observation};
pub use roster::{Cause, Group, Listed, ReplicaName, Roster, Standing, Stop};

use crate::model::entry::{Entry, SystemEntryKind};
use crate::model::grants::Owner;
use crate::model::limits;
use crate::model::violation::{Violation, ensure, ensure_le};
use crate::types::{Digest, Index, Time};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use comparison::Comparisons;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// The machines, in the order of their names. A clone is cheap to make and to compare with its source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(transparent)]
#[cbor(transparent)]
pub struct Machines(#[n(0)] Vec<Machine>);

/// One machine. The fields that change with every command are outside the shared record, so that an append copies nothing.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Machine {
    #[cbor(n(0), with = "crate::model::encoding::shared")]
    record: Arc<Record>,
    /// No later entry is input. It is not maintained while every entry is a command.
    #[n(1)]
    last_input: Index,
    /// No later erasure is input, with the same exception.
    #[n(2)]
    last_erasure: Index,
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Record {
    #[n(0)]
    name: String,
    #[n(1)]
    #[cbor(with = "crate::model::encoding::shared")]
    owner: Owner,
    #[n(2)]
    input: Input,
    #[n(3)]
    registration: Registration,
    #[n(4)]
    roster: Roster,
    #[n(5)]
    comparisons: Comparisons,
    /// By the index of the checkpoint.
    #[n(6)]
    origins: BTreeMap<Index, Origin>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Registration {
    /// The last index at that time. Apply has seen only the later entries, so a member must survey the earlier ones.
    #[n(0)]
    index: Index,
    /// Whether states of the machine existed already, which were built from a raw subscription.
    #[n(1)]
    is_adopted: bool,
    #[n(2)]
    is_surveyed: bool,
    /// Whether a release or an administrator has changed the query since.
    #[n(3)]
    has_changed: bool,
}

/// Where a checkpoint came from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Origin {
    /// `None` if a client has saved it without a ticket.
    #[n(0)]
    author: Option<ReplicaName>,
    #[n(1)]
    time: Option<Time>,
    /// The fingerprint of the author's digest.
    #[n(2)]
    fingerprint: Option<Digest>,
    #[n(3)]
    was_restored: bool,
    /// The last replicas of different releases that have restored it, and have got another digest than the author's.
    #[n(4)]
    readers: Vec<(ReplicaName, Digest)>,
}

impl Machines {
    /// The machine with this name.
    pub fn get(&self, name: &str) -> Option<&Machine> {
        self.0.get(self.position(name).ok()?)
    }

    /// All machines, in the order of their names.
    pub fn all(&self) -> &[Machine] {
        &self.0
    }

    fn position(&self, name: &str) -> Result<usize, usize> {
        self.0.binary_search_by(|machine| machine.name().cmp(name))
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.0.retain(|machine| machine.name() != name);
    }

    pub(crate) fn remove_owner(&mut self, owner: &Owner) {
        self.0.retain(|machine| machine.record.owner != *owner);
    }

    /// After a restore or a recovery, no replica of the former log is connected.
    pub(crate) fn forget_replicas(&mut self) {
        for machine in &mut self.0 {
            let record = Arc::make_mut(&mut machine.record);
            record.roster.forget_replicas();
            record.comparisons.abandon_round();
        }
    }

    /// Forgets the fingerprints of states that may have had erased data, given the last erasure of the whole log.
    pub(crate) fn forget_erased_fingerprints(&mut self, last_erasure: Index) {
        for machine in &mut self.0 {
            let erasure = machine.last_erasure(last_erasure);
            let Record { comparisons, origins, .. } = Arc::make_mut(&mut machine.record);
            comparisons.open.take_if(|round| round.index < erasure);
            comparisons.verdict.take_if(|verdict| verdict.index < erasure);
            origins.retain(|index, _| *index >= erasure);
        }
    }

    /// Takes note of an appended entry. Entries without a type or tags may be left out.
    #[inline]
    pub(crate) fn note_entry(&mut self, index: Index, entry: &Entry) {
        for machine in &mut self.0 {
            machine.note_entry(index, entry);
        }
    }

    pub(crate) fn check_bounds(&self) -> Result<(), Violation> {
        for machine in &self.0 {
            ensure!("machines", machine.input().has_era(), "{} has no query", machine.name());
        }
        Ok(())
    }

    pub(crate) fn check_invariants(&self, last_index: Index) -> Result<(), Violation> {
        const PART: &str = "machines";
        self.check_bounds()?;
        ensure_le!(PART, self.0.len(), limits::CHECKPOINT_NAMES);
        ensure!(PART, self.0.is_sorted_by(|one, next| one.name() < next.name()), "they are out of order");
        for machine in &self.0 {
            ensure_le!(PART, machine.last_input, last_index);
            ensure_le!(PART, machine.last_erasure, last_index);
            ensure_le!(PART, machine.registered_at(), last_index);
            ensure_le!(PART, machine.record.origins.len(), limits::CHECKPOINTS);
        }
        Ok(())
    }
}

impl Machine {
    /// Its name, which is also that of its checkpoints.
    pub fn name(&self) -> &str {
        &self.record.name
    }

    /// Which entries it gets.
    pub fn input(&self) -> &Input {
        &self.record.input
    }

    /// Its replicas.
    pub fn roster(&self) -> &Roster {
        &self.record.roster
    }

    /// What is known of a live replica's state. An agreement of snapshots lapses once they are too large or too slow to be compared.
    pub fn standing(&self, replica: u64) -> &Standing {
        let verdict = self.record.comparisons.verdict.as_ref().filter(|verdict| !verdict.has_digests());
        match self.roster().standing(replica) {
            Standing::Agreed(index) if verdict.is_some_and(|verdict| verdict.index > *index) => {
                &Standing::Unverified
            }
            standing => standing,
        }
    }

    /// The last index of the log when it was registered.
    pub fn registered_at(&self) -> Index {
        self.record.registration.index
    }

    /// When a replica saved the checkpoint at this index.
    pub fn checkpoint_time(&self, index: Index) -> Option<Time> {
        self.record.origins.get(&index)?.time
    }

    /// An index after which a log that ends at `last_index` has no input.
    pub fn last_input(&self, last_index: Index) -> Index {
        if self.input().query().matches_all() { last_index } else { self.last_input }
    }

    /// An index after which no erasure is input, given the last erasure of the whole log.
    pub(crate) fn last_erasure(&self, of_log: Index) -> Index {
        if self.input().query().matches_all() { of_log } else { self.last_erasure }
    }

    /// Whether the machine's state is known to be the same at `index` and at the end of the log.
    pub(crate) fn is_idle_after(&self, index: Index, last_index: Index) -> bool {
        self.record.registration.is_surveyed && self.last_input(last_index) <= index
    }

    fn note_entry(&mut self, index: Index, entry: &Entry) {
        if self.input().query().matches_all() {
            return;
        }
        if self.input().is_changed_by(entry) {
            Arc::make_mut(&mut self.record).input.learn(index, entry);
        }
        if self.input().contains(index, entry) {
            self.last_input = index;
            if entry.system_kind() == Some(SystemEntryKind::Erase) {
                self.last_erasure = index;
            }
        }
    }
}
