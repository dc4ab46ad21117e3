//! The replicated state machine: what changes when a slot is applied.
//!
//! [`SystemState`] is a pure function of the chosen values, so all members that have applied the same prefix hold the same bytes. A
//! snapshot is this state, encoded at a snapshot point. It consists of the features and the life cycle of entries, which do not know
//! each other. This module passes each operation to its owner, and has every rule that concerns more than one of them.
//!
//! | file | content |
//! |---|---|
//! | [`value`], `command`, `levels`, `batch` | what a slot contains, the format level that it needs, and its encoding |
//! | `dispatch`, `outcome`, `errors` | which feature applies an operation, and the response that its client gets |
//! | `appends` | the steps of an append, which involve most features |
//! | `life_cycle`, `follow_up` | what retention sees of the features, and what its removals do to them |
//! | `clock`, `epochs`, `grants`, `machines` | the other places where features meet |
//! | `resolve`, `dry_run`, `housekeeping` | what a member looks up before it proposes, and what a leader proposes by itself |
//! | `parts`, `snapshot_format`, [`export`] | the state for readers, as a snapshot, and as text |
//! | `chain`, `invariants` | how members detect divergence and damage |
//!
//! A new operation is a variant in its feature's command, with a new format level. A new feature has a folder in `features`, and needs
//! these here:
//!
//! 1. a field of [`SystemState`], with a number in `snapshot_format`, a getter in `parts`, a line in `invariants` and a
//!    [`Part`](export::Part) of an export;
//! 2. a variant of [`Operation`] in `command`, and its arm in `dispatch`;
//! 3. the conversions of its replies in `outcome`, and of its errors in `errors`.
//!
//! The compiler finds most of those. It does not find these, because they have a default: the operation's format level, its size and
//! `may_add_records` in `command`; what a grant holds and releases in `grants`; and the answers without a slot in `dry_run`.

pub(crate) mod appends;
pub(crate) mod batch;
mod chain;
mod clock;
mod command;
mod dispatch;
mod dry_run;
mod epochs;
mod errors;
pub mod export;
mod follow_up;
mod grants;
mod housekeeping;
mod invariants;
mod levels;
mod life_cycle;
mod machines;
mod outcome;
mod parts;
pub(crate) mod resolve;
mod snapshot_format;
pub mod value;

pub use crate::features::locks::{LockReply, LockStatus};
pub use crate::features::queues::{Lease, QueueReply, Receipt};
pub use crate::features::sessions::IdentityRejected;
pub use crate::life_cycle::Trimming;
pub use crate::model::errors::CommandError;
pub use chain::Chain;
pub use command::{Command, Operation};
pub use errors::ApplyError;
pub use grants::{GrantOperation, Holdings};
pub use outcome::{CommandOutcome, Origin, Reply};
pub use parts::MutableParts;

use crate::features::checkpoints::Checkpoints;
use crate::features::consumers::Consumers;
use crate::features::demotion::Demotions;
use crate::features::keys::IndexedKeys;
use crate::features::locks::Locks;
use crate::features::machines::Machines;
use crate::features::membership::{ChangeRejected, Configurations, Genesis, Leaders};
use crate::features::provenance::Provenance;
use crate::features::queues::Queues;
use crate::features::schedules::Schedules;
use crate::features::sessions::Sessions;
use crate::features::timers::DueClock;
use crate::life_cycle::LifeCycle;
use crate::life_cycle::retention::SnapshotPoint;
use crate::model::arithmetic::log_time_after;
use crate::model::configuration::{Configuration, OperationId};
use crate::model::conflicts::ConflictWindow;
use crate::model::context::Context;
use crate::model::encoding::{DecodeError, Writer};
use crate::model::entry::Entry;
use crate::model::grants::Share;
use crate::model::terms::TermHasher;
use crate::model::{encoding, settings};
use crate::types::settings::Settings;
use crate::types::{Ballot, Index, MemberId, Slot, Time};
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;
use value::Value;

/// Approximate disk space of a slot beside its value, in bytes.
pub const SLOT_OVERHEAD_BYTES: u64 = 64;
/// What the outcome of an append adds to the input of the hash chain, in bytes.
const APPEND_OUTCOME_BYTES: usize = 18;

/// The state after every slot up to `applied`. Each field is described at its getter, and
/// [`SystemState::check_invariants`] says how the fields relate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SystemState {
    // The log itself.
    applied: Slot,
    last_index: Index,
    stored_bytes: u64,
    log_time: Duration,
    entry_time: Time,
    recoveries: u32,
    settings: Settings,
    hasher: TermHasher,
    conflicts: ConflictWindow,
    chain: Chain,

    // The features.
    configurations: Configurations,
    leaders: Leaders,
    sessions: Sessions,
    keys: IndexedKeys,
    consumers: Consumers,
    checkpoints: Checkpoints,
    machines: Machines,
    clock: DueClock,
    queues: Queues,
    schedules: Schedules,
    locks: Locks,
    demotions: Demotions,
    provenance: Provenance,

    life_cycle: LifeCycle,
}

/// The effect of applying a slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// No visible effect.
    None,
    /// A leader may serve requests under this ballot.
    LeaderStart(Ballot),
    /// The commands of a batch were applied.
    Batch {
        /// The index of the first added entry.
        first: Index,
        /// When the entries were proposed, if the log says so.
        time: Option<Time>,
        /// The added entries.
        entries: Vec<Entry>,
        /// The entries that were not added: their positions among those of the batch, ascending from 0.
        skipped: Vec<u32>,
        /// One outcome for each command.
        commands: Vec<CommandOutcome>,
    },
    /// A configuration entry was applied.
    Configuration {
        /// The operation of the entry.
        operation: OperationId,
        /// The configuration that it created, or why it has no effect.
        result: Result<Configuration, ChangeRejected>,
    },
    /// Every member takes a snapshot at this slot.
    SnapshotPoint,
    /// The log now begins after this snapshot point.
    Trim(SnapshotPoint),
}

impl SystemState {
    /// Returns the state before the first slot.
    pub fn new(genesis: &Genesis) -> SystemState {
        SystemState {
            applied: Slot(0),
            last_index: Index(0),
            stored_bytes: 0,
            log_time: Duration::ZERO,
            entry_time: Time(0),
            clock: DueClock::default(),
            settings: genesis.settings,
            configurations: Configurations::new(genesis),
            leaders: Leaders::new(Vec::new()),
            recoveries: 0,
            sessions: Sessions::default(),
            hasher: TermHasher(genesis.fallback_key()),
            conflicts: ConflictWindow::default(),
            keys: IndexedKeys::default(),
            queues: Queues::default(),
            locks: Locks::default(),
            schedules: Schedules::default(),
            consumers: Consumers::default(),
            checkpoints: Checkpoints::default(),
            life_cycle: LifeCycle::default(),
            demotions: Demotions::default(),
            provenance: Provenance::default(),
            chain: Chain::default(),
            machines: Machines::default(),
        }
    }

    /// Applies the value that was chosen in the next slot.
    ///
    /// # Errors
    /// Returns an error if the value cannot be decoded: an unknown entry kind halts the member.
    ///
    /// # Panics
    /// Panics if `slot` is not the next one: members that apply out of order would diverge.
    pub fn apply(&mut self, slot: Slot, bytes: &Bytes) -> Result<Effect, DecodeError> {
        Ok(self.apply_decoded(slot, bytes, Value::decode(bytes.clone())?))
    }

    /// Like [`SystemState::apply`], for a caller that has decoded `value` from `bytes`.
    pub fn apply_decoded(&mut self, slot: Slot, bytes: &Bytes, value: Value) -> Effect {
        assert!(slot == self.applied.next(), "applied {slot:?} after {:?}", self.applied);
        let (first, time) = (self.last_index.next(), value.time());
        let mut outcomes = Writer::default();
        let slot_bytes = bytes.len() as u64 + SLOT_OVERHEAD_BYTES;
        self.stored_bytes = self.stored_bytes.saturating_add(slot_bytes);
        let effect = match value {
            Value::NoOp => Effect::None,
            Value::LeaderStart { ballot, key } => {
                // A leader takes no request before its start is applied, so no name has been hashed without the key.
                if self.final_hasher().is_none() {
                    self.hasher = TermHasher(key);
                }
                self.leaders.start(slot, ballot);
                Effect::LeaderStart(ballot)
            }
            // Its clients got the response that nothing was appended, so nothing may be.
            Value::Batch { ballot, .. } if self.leaders.is_void(ballot) => Effect::None,
            Value::Batch { advance, commands, .. } => {
                self.apply_batch(advance, time, commands, &mut outcomes)
            }
            Value::Configuration(entry) => Effect::Configuration {
                operation: entry.operation,
                result: self.configurations.apply(slot, &entry).cloned(),
            },
            Value::SnapshotPoint => self.add_snapshot_point(slot),
            Value::Trim { through } => self.trim(through).map_or(Effect::None, Effect::Trim),
            Value::Recovered { members } => {
                self.recoveries += 1;
                self.life_cycle.recover();
                self.locks.recover(self.token_floor(), self.log_time);
                // The log has a new id, which invalidates every receipt.
                self.queues.release_leases();
                self.machines.forget_replicas();
                Effect::Configuration {
                    operation: [0; 16],
                    result: Ok(self.configurations.recover(slot, members).clone()),
                }
            }
        };
        self.applied = slot;
        self.note_applied_slot(slot_bytes, &effect);
        self.chain.extend(slot, bytes, first, self.last_index, &outcomes.finish());
        if slot.0.is_multiple_of(u64::from(self.settings.chain_interval)) {
            self.chain.add_point(slot);
        }
        effect
    }

    /// The log's hash function; `None` until the first leader has started, and so while the log has no entry.
    pub fn final_hasher(&self) -> Option<TermHasher> {
        (self.newest_leader().is_some() || self.last_index > Index(0)).then_some(self.hasher)
    }

    /// The position of the log after the applied slot.
    pub(crate) fn end_point(&self) -> SnapshotPoint {
        self.log_view().end_point()
    }

    /// Whether the log rejects the writes of clients.
    pub fn is_demoted(&self) -> bool {
        self.demotions.is_demoted()
    }

    pub(crate) fn check_writable(&self) -> Result<(), ApplyError> {
        self.demotions.current().map_or(Ok(()), |demotion| Err(ApplyError::Demoted(demotion)))
    }

    fn apply_batch(
        &mut self,
        advance: Duration,
        time: Option<Time>,
        commands: Vec<Command>,
        outcomes: &mut Writer,
    ) -> Effect {
        if let Some(time) = time {
            self.entry_time = self.entry_time.max(time);
        }
        if !self.is_demoted() {
            self.log_time = log_time_after(self.log_time, advance);
        }
        self.sessions.expire(self.log_time, &self.settings.limits);
        self.consumers.expire(self.log_time);
        let now = self.log_time;
        inject!(LockByWallClock, now = Duration::from_micros(self.entry_time.0));
        self.locks.expire(now);
        self.advance_history();
        let now = self.log_time;
        inject!(LeaseByWallClock, now = Duration::from_micros(self.entry_time.0));
        self.queues.expire(now, self.settings.format_level);
        let first = self.last_index.next();
        let mut entries = Vec::with_capacity(commands.iter().map(Command::entry_count).sum());
        let (mut skipped, mut command_outcomes) = (Vec::new(), Vec::with_capacity(commands.len()));
        outcomes.buffer().reserve(commands.len() * APPEND_OUTCOME_BYTES);
        for command in commands {
            let (count, before) = (command.entry_count(), entries.len());
            let Command { origin, operation } = command;
            let result = operation.apply(self, None, &mut entries);
            // An append is atomic: it adds all of its entries, or none.
            if entries.len() == before {
                skipped.extend(((before + skipped.len()) as u32..).take(count));
            }
            outcome::write_for_chain(&result, outcomes);
            command_outcomes.push(CommandOutcome { origin, result });
        }
        if !entries.is_empty() {
            self.life_cycle.note_batch(self.last_index, self.log_time);
        }
        inject!(BatchUnseen, self.index_entries(first, &entries));
        Effect::Batch { first, time, entries, skipped, commands: command_outcomes }
    }

    pub(crate) fn context(&self, share: Option<Share>) -> Context {
        let manifest = &self.history().manifest;
        Context {
            share,
            now: self.log_time,
            limits: self.settings.limits,
            format_level: self.settings.format_level,
            min_reader_position: manifest.min_reader_position(),
            last_changed: manifest.last_changed,
            purging_through: self.history().purging_through(),
            unfollowed_deletion: if self.has_unfollowed_deletions() {
                self.history().deletions.last
            } else {
                Index(0)
            },
            archived: self
                .archive()
                .and(self.trimming().points.last())
                .map_or(manifest.last_changed, |point| point.index),
            last_index: self.last_index,
        }
    }

    /// The index past which the deduplication window prevents a trim, if it does.
    pub fn key_trim_limit(&self) -> Option<Index> {
        self.keys.trim_limit(self.log_time, self.settings.deduplication_window)
    }

    /// Checks a command against the applied state, without changing it. A command that is out of bounds or certain
    /// to be rejected need not be proposed.
    ///
    /// # Errors
    /// Returns an error if the command is out of bounds or exceeds the limits in force.
    pub fn check_command(&self, command: &Command) -> Result<(), CommandError> {
        command.validate()?;
        match &command.operation {
            Operation::Append(append) | Operation::FencedAppend { append, .. } => {
                append.check_limits(&self.settings.limits)
            }
            _ => Ok(()),
        }
    }

    /// Whether an applied entry removed `member`.
    pub fn is_removed(&self, member: MemberId) -> bool {
        self.configurations.removal_slot(member).is_some()
    }

    /// Encodes the state, as it is stored and as a snapshot contains it.
    pub fn encode(&self) -> Bytes {
        encoding::encode(self)
    }

    /// Decodes the output of [`SystemState::encode`].
    ///
    /// # Errors
    /// Returns an error if the bytes are not the one valid encoding of a system state, or have an unknown field.
    pub fn decode(bytes: Bytes) -> Result<SystemState, DecodeError> {
        let mut state: SystemState = encoding::decode(bytes)?;
        settings::check_decoded(&state.settings)?;
        state.check_bounds().map_err(DecodeError::malformed)?;

        // Indexes and counts are not stored, so they cannot disagree with their tables.
        state.sessions.rebuild_indexes();
        state.locks.rebuild_indexes();
        state.queues.rebuild_indexes();
        state.conflicts.resize(state.settings.conflict_window);
        Ok(state)
    }
}
