//! The replicated state of the core: what changes when a slot is applied.
//!
//! It is a pure function of the chosen values, so all members that have applied the same prefix hold the same
//! bytes. A snapshot is this state, encoded at a snapshot point.

mod encoding;
mod epoch;
mod outcome;
pub mod sessions;

use outcome::note_outcome;
pub use outcome::{ApplyError, CommandOutcome, Effect, Reply};

use crate::codec::{DecodeError, Writer};
use crate::configuration::ConfigurationHistory;
use crate::genesis::Genesis;
use crate::limits;
use crate::settings::Settings;
use crate::state_machine::sessions::{Lookup, Outcome, SessionRules, Sessions};
use crate::types::{Ballot, Index, MemberId, Slot, Time};
use crate::value::{Append, Checkpoint, Command, CommandError, Entry, Identity, Operation, Value};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;
use xxhash_rust::xxh3::Xxh3;

/// Maximum number of leaderships in the history.
const LEADERS: usize = 1_024;
/// Number of chain points that are kept for comparison.
const CHAIN_POINTS: usize = 8;

/// A slot at which every member takes a snapshot, with the position of the log there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotPoint {
    /// The slot.
    pub slot: Slot,
    /// The last index at that slot.
    pub index: Index,
    /// Payload bytes of all entries up to that index.
    pub payload_bytes: u64,
    /// Log time at that slot.
    pub log_time: Duration,
}

/// The state after every slot up to `applied`. Invariant: `last_index` is the number of entries in all
/// applied batches that were not rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SystemState {
    /// The last slot that the state includes.
    pub applied: Slot,
    /// Index of the last application entry; 0 if there is none.
    pub last_index: Index,
    /// Payload bytes of all entries.
    pub payload_bytes: u64,
    /// Log time: each batch advances it, by no more than the clock of the leader that proposed the batch.
    pub log_time: Duration,
    /// The time of the newest entry. Later entries have no earlier time.
    pub entry_time: Time,
    /// The settings in force.
    pub settings: Settings,
    /// The configurations, which say who votes in which slot.
    pub configurations: ConfigurationHistory,
    /// LeaderStart entries, oldest first: slot and ballot. Only the newest `LEADERS` are kept.
    pub leaders: Vec<(Slot, Ballot)>,
    /// The highest ballot in `leaders`. It is cached because every batch needs it, and is not encoded.
    highest_ballot: Ballot,
    /// How often the cluster was recovered from a lost quorum. Fencing epochs are ordered by (recoveries,
    /// slot).
    pub recoveries: u32,
    /// The table of sessions and keys, which makes appends exactly once.
    pub sessions: Sessions,
    /// Named positions past which the log is not trimmed.
    pub consumers: BTreeMap<String, Index>,
    /// Expiry of the consumers that have one, and the log time at which their owner was last heard from.
    pub consumer_expiry: BTreeMap<String, (Duration, Duration)>,
    /// The application's newest checkpoints, ascending by index.
    pub checkpoints: Vec<Checkpoint>,
    /// Snapshot points to which the log may be trimmed: ascending, above `trim`.
    pub snapshot_points: Vec<SnapshotPoint>,
    /// The snapshot point to which the log was trimmed.
    pub trim: SnapshotPoint,
    /// chain(applied): a hash of the previous chain, slot, chosen bytes, first index and outcomes (docs:
    /// protocol.md, "Integrity").
    pub chain: u128,
    /// The chain at the newest slots at which members compare it, ascending.
    pub chain_points: Vec<(Slot, u128)>,
}

impl SystemState {
    /// Returns the state before the first slot.
    pub fn new(genesis: &Genesis) -> SystemState {
        SystemState {
            applied: Slot(0),
            last_index: Index(0),
            payload_bytes: 0,
            log_time: Duration::ZERO,
            entry_time: Time(0),
            settings: genesis.settings,
            configurations: ConfigurationHistory::new(genesis),
            leaders: Vec::new(),
            highest_ballot: Ballot::ZERO,
            recoveries: 0,
            sessions: Sessions::default(),
            consumers: BTreeMap::new(),
            consumer_expiry: BTreeMap::new(),
            checkpoints: Vec::new(),
            snapshot_points: Vec::new(),
            trim: SnapshotPoint::default(),
            chain: 0,
            chain_points: Vec::new(),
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
    pub(crate) fn apply_decoded(&mut self, slot: Slot, bytes: &Bytes, value: Value) -> Effect {
        assert!(slot == self.applied.next(), "applied {slot:?} behind {:?}", self.applied);
        let (first, time) = (self.last_index.next(), value.time());
        let mut outcomes = Writer::default();
        let effect = match value {
            Value::NoOp => Effect::None,
            Value::LeaderStart { ballot } => {
                self.leaders.push((slot, ballot));
                if self.leaders.len() > LEADERS {
                    self.leaders.remove(0);
                }
                self.highest_ballot = highest_ballot(&self.leaders);
                Effect::LeaderStart(ballot)
            }
            // The batch comes after the LeaderStart of a higher ballot. Its callers were told that nothing
            // was appended, so nothing may be.
            Value::Batch { ballot, .. } if self.is_void(ballot) => Effect::None,
            Value::Batch { advance, commands, .. } => {
                self.apply_batch(advance, time, commands, &mut outcomes)
            }
            Value::Configuration(entry) => Effect::Configuration {
                operation: entry.operation,
                result: self.configurations.apply(slot, &entry).cloned(),
            },
            Value::SnapshotPoint => self.apply_snapshot_point(slot),
            Value::Trim { through } => self.apply_trim(through),
            Value::Recovered { members } => {
                self.recoveries += 1;
                Effect::Configuration {
                    operation: [0; 16],
                    result: Ok(self.configurations.recover(slot, members).clone()),
                }
            }
        };
        self.applied = slot;
        self.chain = self.next_chain(slot, bytes, first, &outcomes.finish());
        if slot.0.is_multiple_of(u64::from(self.settings.chain_interval)) {
            self.chain_points.push((slot, self.chain));
            if self.chain_points.len() > CHAIN_POINTS {
                self.chain_points.remove(0);
            }
        }
        effect
    }

    fn is_void(&self, ballot: Ballot) -> bool {
        let by_highest = self.settings.format_level >= Settings::VOID_BY_HIGHEST && !mutant!(VoidByNewest);
        let newest = self.newest_leader().map_or(Ballot::ZERO, |(_, newest)| newest);
        ballot < if by_highest { self.highest_ballot } else { newest } && !mutant!(VoidBatchApplied)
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
        // Keep log time within the range that is stored, so that a state and its snapshot never differ.
        self.log_time = Duration::from_nanos(crate::settings::nanos(self.log_time.saturating_add(advance)));
        self.sessions.expire(self.log_time, &self.settings.limits);
        self.expire_consumers();
        let first = self.last_index.next();
        let (mut entries, mut skipped, mut command_outcomes) =
            (Vec::new(), Vec::new(), Vec::with_capacity(commands.len()));
        for (position, Command { origin, operation }) in (0..).zip(commands) {
            let result = match operation {
                Operation::Append(append) => {
                    let before = entries.len();
                    let result = self.apply_append(append, None, &mut entries);
                    if entries.len() == before {
                        skipped.push(position);
                    }
                    result
                }
                Operation::FencedAppend { fence, append } => {
                    let before = entries.len();
                    let result = self.apply_append(append, Some(fence), &mut entries);
                    if entries.len() == before {
                        skipped.push(position);
                    }
                    result
                }
                other => self.apply_operation(other),
            };
            note_outcome(&result, outcomes);
            command_outcomes.push(CommandOutcome { origin, result });
        }
        Effect::Batch { first, time, entries, skipped, commands: command_outcomes }
    }

    /// The lookup comes before `expected_index`, so that a duplicate gets the first response (docs: protocol.md,
    /// "Sessions").
    fn apply_append(
        &mut self,
        append: Append,
        fence: Option<Slot>,
        entries: &mut Vec<Entry>,
    ) -> Result<Reply, ApplyError> {
        let tail = self.last_index;
        if append.identity == Identity::None {
            return match self.add_entries(append, fence, entries)? {
                Outcome::Appended { first, last } => Ok(Reply::Appended { first, last, duplicate: false }),
                Outcome::UnexpectedIndex { tail } => Err(ApplyError::UnexpectedIndex { tail }),
            };
        }
        let digest = append.digest();
        let unexpected = append.expected_index.is_some_and(|expected| expected != tail);
        if unexpected && mutant!(ConditionBeforeLookup) {
            return Err(ApplyError::UnexpectedIndex { tail });
        }
        self.sessions.touch(&append.identity, self.log_time);
        let found = match self.sessions.lookup(&append, digest) {
            Ok(Lookup::Duplicate(_)) if mutant!(DedupWhenProposing) => Ok(Lookup::New),
            found => found,
        };
        let (outcome, duplicate) = match found? {
            Lookup::Duplicate(outcome) => (outcome, true),
            Lookup::New => {
                let (identity, rules) = (append.identity.clone(), self.session_rules());
                // Such a key would pass the check for evicted keys, and a retry could append it twice.
                let is_future =
                    matches!(identity, Identity::Key { minted_at: Some(minted), .. } if minted > tail);
                if is_future && rules.level >= Settings::SESSION_RESERVE {
                    return Err(ApplyError::BeyondTail { tail });
                }
                self.sessions.reserve_row(&identity, &rules)?;
                let outcome = self.add_entries(append, fence, entries)?;
                self.sessions.remember(&identity, digest, outcome, tail, &rules);
                (outcome, false)
            }
        };
        match outcome {
            Outcome::Appended { first, last } => Ok(Reply::Appended { first, last, duplicate }),
            Outcome::UnexpectedIndex { tail } => Err(ApplyError::UnexpectedIndex { tail }),
        }
    }

    /// The earlier response to an append, if it is a duplicate whose outcome is cached. Changes nothing.
    pub fn duplicate_reply(&self, append: &Append) -> Option<Reply> {
        match self.sessions.lookup(append, append.digest()) {
            Ok(Lookup::Duplicate(Outcome::Appended { first, last })) => {
                Some(Reply::Appended { first, last, duplicate: true })
            }
            Ok(Lookup::Duplicate(Outcome::UnexpectedIndex { .. }) | Lookup::New) | Err(_) => None,
        }
    }

    fn add_entries(
        &mut self,
        append: Append,
        fence: Option<Slot>,
        entries: &mut Vec<Entry>,
    ) -> Result<Outcome, ApplyError> {
        let tail = self.last_index;
        // A fence above the newest leadership belongs to a log that was lost, or is invented. It must not
        // admit calls of every leadership until the log reaches that slot.
        let newest = self.newest_leader().map_or(Slot(0), |(slot, _)| slot);
        if fence.is_some_and(|fence| fence != newest) {
            return Err(ApplyError::Fenced { epoch: self.fencing_epoch() });
        }
        if append.expected_index.is_some_and(|expected| expected != tail) {
            return Ok(Outcome::UnexpectedIndex { tail });
        }
        let bytes = check_limits(&append, &self.settings)?;
        self.last_index = tail.plus(append.entries.len() as u64);
        self.payload_bytes = self.payload_bytes.saturating_add(bytes);
        entries.extend(append.entries);
        Ok(Outcome::Appended { first: tail.next(), last: self.last_index })
    }

    fn apply_operation(&mut self, operation: Operation) -> Result<Reply, ApplyError> {
        match operation {
            Operation::Append(append) => self.apply_append(append, None, &mut Vec::new()),
            Operation::FencedAppend { fence, append } => {
                self.apply_append(append, Some(fence), &mut Vec::new())
            }
            Operation::OpenSession => {
                Ok(Reply::SessionOpened(self.sessions.open(None, &self.session_rules())?))
            }
            Operation::OpenSessionAs { session } => {
                Ok(Reply::SessionOpened(self.sessions.open(Some(session), &self.session_rules())?))
            }
            Operation::CloseSession { session } => {
                self.sessions.close(session);
                Ok(Reply::SessionClosed)
            }
            Operation::SetConsumer { name, index } => self.set_consumer(name, index),
            Operation::AdvanceConsumer { name, .. } | Operation::SeekConsumer { name, .. }
                if !self.consumers.contains_key(&name) =>
            {
                Err(ApplyError::NoSuchConsumer { name })
            }
            Operation::AdvanceConsumer { name, index } => self.set_consumer(name, index),
            Operation::SeekConsumer { name, index } => self.seek_consumer(&name, index),
            Operation::LeaseConsumer { name, index, expiry } => {
                let reply = self.set_consumer(name.clone(), index)?;
                match expiry.is_zero() {
                    true => self.consumer_expiry.remove(&name),
                    false => self.consumer_expiry.insert(name, (expiry, self.log_time)),
                };
                Ok(reply)
            }
            Operation::RemoveConsumer { name } => {
                self.consumers.remove(&name);
                self.consumer_expiry.remove(&name);
                Ok(Reply::ConsumerRemoved)
            }
            Operation::SaveCheckpoint(checkpoint) => self.save_checkpoint(checkpoint),
            Operation::ChangeSettings { expected_version, settings } => {
                Ok(Reply::SettingsChanged(self.settings.change(expected_version, settings)?))
            }
        }
    }

    fn session_rules(&self) -> SessionRules {
        SessionRules { limits: self.settings.limits, level: self.settings.format_level, now: self.log_time }
    }

    fn set_consumer(&mut self, name: String, index: Index) -> Result<Reply, ApplyError> {
        if index > self.last_index {
            return Err(ApplyError::BeyondTail { tail: self.last_index });
        }
        self.touch_consumer(&name);
        if let Some(stored) = self.consumers.get_mut(&name) {
            *stored = index.max(*stored);
            return Ok(Reply::ConsumerSet(*stored));
        }
        if index < self.trim.index {
            return Err(ApplyError::Compacted { first: self.trim.index.next() });
        }
        if self.consumers.len() >= limits::CONSUMERS {
            return Err(ApplyError::TooManyConsumers);
        }
        self.consumers.insert(name, index);
        Ok(Reply::ConsumerCreated(index))
    }

    /// Moves a consumer forward or back, to any index that the log has.
    fn seek_consumer(&mut self, name: &str, index: Index) -> Result<Reply, ApplyError> {
        if index > self.last_index {
            return Err(ApplyError::BeyondTail { tail: self.last_index });
        }
        if index < self.trim.index {
            return Err(ApplyError::Compacted { first: self.trim.index.next() });
        }
        self.touch_consumer(name);
        if let Some(stored) = self.consumers.get_mut(name) {
            *stored = index;
        }
        Ok(Reply::ConsumerSet(index))
    }

    /// Records that the consumer's owner was heard from.
    fn touch_consumer(&mut self, name: &str) {
        if let Some((_, heard)) = self.consumer_expiry.get_mut(name) {
            *heard = self.log_time;
        }
    }

    /// Removes the consumers whose owner was silent for too long, so that they no longer prevent a trim.
    fn expire_consumers(&mut self) {
        let now = self.log_time;
        let expired = |(expiry, heard): &(Duration, Duration)| now.saturating_sub(*heard) >= *expiry;
        for (name, _) in self.consumer_expiry.extract_if(.., |_, since| expired(since)) {
            self.consumers.remove(&name);
        }
    }

    /// "for an index it has applied; above that it is refused" (docs: protocol.md, "Snapshots").
    fn save_checkpoint(&mut self, checkpoint: Checkpoint) -> Result<Reply, ApplyError> {
        if checkpoint.index > self.last_index {
            return Err(ApplyError::BeyondTail { tail: self.last_index });
        }
        if checkpoint.index < self.trim.index {
            return Err(ApplyError::Compacted { first: self.trim.index.next() });
        }
        let differs =
            self.checkpoints.iter().any(|stored| stored.index == checkpoint.index && *stored != checkpoint);
        self.checkpoints.retain(|stored| stored.index != checkpoint.index);
        self.checkpoints.push(checkpoint);
        self.checkpoints.sort_by_key(|stored| stored.index);
        if self.checkpoints.len() > limits::CHECKPOINTS {
            self.checkpoints.remove(0);
        }
        Ok(if differs { Reply::CheckpointReplaced } else { Reply::CheckpointSaved })
    }

    /// The index past which nothing is trimmed: that of the slowest consumer or of the newest checkpoint,
    /// whichever is lower.
    pub fn trim_limit(&self) -> Index {
        let consumer = self.consumers.values().min().copied().unwrap_or(Index(u64::MAX));
        self.checkpoints.last().map_or(consumer, |newest| newest.index.min(consumer))
    }

    fn apply_snapshot_point(&mut self, slot: Slot) -> Effect {
        if self.snapshot_points.len() >= limits::SNAPSHOT_POINTS {
            return Effect::None;
        }
        let (index, payload_bytes, log_time) = (self.last_index, self.payload_bytes, self.log_time);
        self.snapshot_points.push(SnapshotPoint { slot, index, payload_bytes, log_time });
        Effect::SnapshotPoint
    }

    /// Trims the log, only to a snapshot point and never past a consumer or the newest checkpoint, whatever the proposer
    /// assumed.
    fn apply_trim(&mut self, through: Slot) -> Effect {
        let Some(point) = self.snapshot_points.iter().find(|point| point.slot == through).copied() else {
            return Effect::None;
        };
        if self.trim_limit() < point.index && !mutant!(TrimPastConsumer) {
            return Effect::None;
        }
        self.trim = point;
        self.snapshot_points.retain(|point| point.slot > through);
        Effect::Trim(point)
    }

    fn next_chain(&self, slot: Slot, bytes: &Bytes, first: Index, outcomes: &[u8]) -> u128 {
        let mut hash = Xxh3::new();
        hash.update(&self.chain.to_le_bytes());
        hash.update(&slot.0.to_le_bytes());
        hash.update(bytes);
        hash.update(&first.0.to_le_bytes());
        hash.update(&self.last_index.0.to_le_bytes());
        hash.update(outcomes);
        hash.digest128()
    }

    /// Checks a call against the applied state, without changing it. A call that is out of bounds or certain
    /// to be rejected need not be proposed.
    ///
    /// # Errors
    /// Returns an error if the call is out of bounds or exceeds the limits in force.
    pub fn check_command(&self, command: &Command) -> Result<(), CommandError> {
        match &command.operation {
            Operation::Append(append) | Operation::FencedAppend { append, .. } => {
                command.validate()?;
                check_limits(append, &self.settings).map(|_| ())
            }
            _ => command.validate(),
        }
    }

    /// The newest LeaderStart: its slot and its ballot.
    pub fn newest_leader(&self) -> Option<(Slot, Ballot)> {
        self.leaders.last().copied()
    }

    /// The highest ballot of the last 1,024 LeaderStart entries; [`Ballot::ZERO`] before the first. It differs from
    /// the newest one's only in a log that an earlier version wrote, or that a disaster recovery assembled.
    pub fn highest_ballot(&self) -> Ballot {
        self.highest_ballot
    }

    /// Whether an applied entry removed `member`.
    pub fn is_removed(&self, member: MemberId) -> bool {
        self.configurations.removed_in(member).is_some()
    }

    /// The chain at `slot`, if that point is still kept.
    pub fn chain_at(&self, slot: Slot) -> Option<u128> {
        self.chain_points.iter().find(|(point, _)| *point == slot).map(|(_, chain)| *chain)
    }
}

fn highest_ballot(leaders: &[(Slot, Ballot)]) -> Ballot {
    leaders.iter().map(|(_, ballot)| *ballot).max().unwrap_or(Ballot::ZERO)
}

/// Returns the size of the entries in bytes, if the limits in force allow it.
fn check_limits(append: &Append, settings: &Settings) -> Result<u64, CommandError> {
    let (entry_limit, call_limit) =
        (settings.limits.entry_bytes as usize, settings.limits.call_bytes as usize);
    let mut total = 0;
    for entry in &append.entries {
        if entry.size() > entry_limit {
            return Err(CommandError::EntryTooLarge { bytes: entry.size(), limit: entry_limit });
        }
        total += entry.size();
    }
    if total > call_limit {
        let entries = append.entries.len();
        return Err(CommandError::TooLarge { bytes: total, entries, limit: call_limit });
    }
    Ok(total as u64)
}
