//! A client's command, and the dispatch of its operation to the state machine that owns it.
//!
//! An encoded operation begins with a one-byte tag. [`Operation::read_tagged`] assigns the tags to the machines.

use super::SystemState;
use super::appends::Append;
use super::archive::ArchiveOperation;
use super::checkpoints::CheckpointOperation;
use super::clock::ClockOperation;
use super::consumers::ConsumerOperation;
use super::demotion::DemotionOperation;
use super::grants::{GrantOperation, Share};
use super::history::{FollowUp, HistoryOperation};
use super::locks::{LockAction, LockOperation};
use super::outcome::{ApplyError, CommandError, Origin, Reply};
use super::provenance::ProvenanceOperation;
use super::queues::{LogEnd, QueueAction, QueueOperation};
use super::schedules::{ScheduleAction, ScheduleOperation};
use super::sessions::SessionOperation;
use crate::codec::{DecodeError, Reader, Writer};
use crate::due::ClockReading;
use crate::entry::Entry;
use crate::history::stored::Stored;
use crate::settings::{self, Settings};
use crate::types::{Incarnation, MemberId, RequestId, Slot};
use alloc::boxed::Box;
use alloc::vec::Vec;
use bytes::Bytes;

const APPEND: u8 = 0;
const CHANGE_SETTINGS: u8 = 5;
const FENCED_APPEND: u8 = 9;
const MARKERS: u8 = 15;
const FORCE_TRIM: u8 = 72;
const GRANTED: u8 = 88;
const TEST_ONLY: u8 = 255;

/// A client's request, as the log stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// The member that responds to the client, and its id of the request.
    pub origin: Origin,
    /// The requested operation.
    pub operation: Operation,
}

/// The operation of a command. Its outcome is decided when it is applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Appends entries.
    Append(Append),
    /// Appends entries, unless a later leadership than `fence` has started.
    FencedAppend {
        /// The fencing epoch of the leadership that the client relies on. In the log: the slot of its LeaderStart.
        fence: Slot,
        /// The entries.
        append: Append,
    },
    /// A step of the leader's follow-up work, together with the expiry or redaction markers that it needs.
    Markers {
        /// The step.
        step: Box<FollowUp>,
        /// The markers, without an identity or a condition.
        append: Append,
    },
    /// Opens or closes a session.
    Session(SessionOperation),
    /// Registers, moves or removes a consumer.
    Consumer(ConsumerOperation),
    /// Replaces the settings, if they are still at a version (compare-and-swap).
    ChangeSettings {
        /// The settings version that the change is based on.
        expected_version: u64,
        /// The complete new settings; their `version` is ignored.
        settings: Settings,
    },
    /// Saves or deletes checkpoints of an application.
    Checkpoint(CheckpointOperation),
    /// Changes the trim hold of the archive.
    Archive(ArchiveOperation),
    /// Stops or resumes the writes of clients.
    Demotion(DemotionOperation),
    /// Creates, deletes or works on a queue.
    Queue(Box<QueueOperation>),
    /// Acquires, renews or releases a lock.
    Lock(Box<LockOperation>),
    /// Creates, changes or deletes a schedule.
    Schedule(Box<ScheduleOperation>),
    /// Records that the log begins after this snapshot point, whatever holds back a trim: a recovery or a restore has left out
    /// the entries up to it. Only a leader proposes it.
    ForceTrim(Slot),
    /// A remote client's operation that may add rows to a table; see [`Operation::with_grant`].
    Granted(Share, Box<Operation>),
    /// Limits or releases what grants hold.
    Grants(GrantOperation),
    /// Advances the due clock, or says when it must advance next.
    Clock(ClockOperation),
    /// Changes the retention rules or the history files.
    History(Box<HistoryOperation>),
    /// Records a switchover, or what the spec owns.
    Provenance(ProvenanceOperation),
    /// Does nothing, and needs [`Settings::TEST_FORMAT_LEVEL`]. No client can request it, and a release cannot decode it.
    TestOnly,
}

impl From<HistoryOperation> for Operation {
    fn from(operation: HistoryOperation) -> Operation {
        Operation::History(Box::new(operation))
    }
}

impl Operation {
    /// The operation of a client with this grant, or of a local one. The entries or rows that it adds belong to the grant.
    #[must_use]
    pub fn with_grant(mut self, share: Option<Share>) -> Operation {
        let Some(share) = share else { return self };
        if let Some(append) = self.as_append_mut() {
            append.set_share(&share);
        }
        if self.may_add_rows() { Operation::Granted(share, Box::new(self)) } else { self }
    }

    fn may_add_rows(&self) -> bool {
        match self {
            Operation::Session(SessionOperation::Open | SessionOperation::OpenAs { .. })
            | Operation::Consumer(ConsumerOperation::Set { .. } | ConsumerOperation::Lease { .. })
            | Operation::Checkpoint(CheckpointOperation::Save { .. }) => true,
            Operation::Lock(operation) => matches!(operation.action, LockAction::Acquire { .. }),
            Operation::Schedule(operation) => matches!(operation.action, ScheduleAction::Put { .. }),
            Operation::Queue(operation) => {
                matches!(operation.action, QueueAction::Create { .. } | QueueAction::Update(_))
            }
            _ => false,
        }
    }

    /// The share of an [`Operation::Granted`], and the operation without it.
    pub fn split(&self) -> (Option<&Share>, &Operation) {
        match self {
            Operation::Granted(share, operation) => (Some(share), operation),
            operation => (None, operation),
        }
    }

    /// The entries to append, fenced or not; `None` for other operations.
    pub fn as_append(&self) -> Option<&Append> {
        match self {
            Operation::Append(append)
            | Operation::FencedAppend { append, .. }
            | Operation::Markers { append, .. } => Some(append),
            _ => None,
        }
    }

    /// Like [`Operation::as_append`], to record a check.
    pub fn as_append_mut(&mut self) -> Option<&mut Append> {
        match self {
            Operation::Append(append)
            | Operation::FencedAppend { append, .. }
            | Operation::Markers { append, .. } => Some(append),
            _ => None,
        }
    }

    /// Whether the leader must call [`Operation::resolve_times`].
    #[inline]
    pub fn needs_clock(&self) -> bool {
        matches!(self.split().1, Operation::Clock(ClockOperation::Advance(_)) | Operation::Schedule(_))
            || self.as_append().is_some_and(|append| append.entries.iter().any(Entry::has_due))
    }

    /// Fills in the times that depend on the clocks of the voters.
    pub fn resolve_times(&mut self, clock: ClockReading) {
        if let Operation::Clock(ClockOperation::Advance(time)) = self {
            *time = clock.reached;
        } else if let Operation::Schedule(operation) = self {
            operation.set_start(clock.delay_start);
        } else if let Operation::Granted(_, operation) = self {
            operation.resolve_times(clock);
        } else if let Some(append) = self.as_append_mut() {
            append.entries.iter_mut().for_each(|entry| entry.resolve_due(clock));
        }
    }

    /// Size of the entries and of everything else of variable size, in bytes.
    #[inline]
    pub fn size(&self) -> usize {
        match self {
            Operation::Append(append) | Operation::FencedAppend { append, .. } => {
                append.size() + append.preconditions.as_ref().map_or(0, |preconditions| preconditions.size())
            }
            _ => self.size_without_entries(),
        }
    }

    #[inline(never)]
    fn size_without_entries(&self) -> usize {
        match self.split().1 {
            Operation::Queue(operation) => operation.size(),
            Operation::Lock(operation) => operation.size(),
            Operation::Schedule(operation) => operation.size(),
            Operation::Consumer(operation) => operation.name().len(),
            Operation::Grants(operation) => operation.size(),
            Operation::Provenance(operation) => operation.size(),
            Operation::History(operation) => operation.size(),
            Operation::Markers { step, append } => step.size() + append.size(),
            _ => 0,
        }
    }

    /// The format level that the log must have before this is proposed.
    pub fn level(&self) -> u32 {
        match self {
            Operation::Session(operation) => operation.level(),
            Operation::Consumer(operation) => operation.level(),
            Operation::Queue(operation) => operation.level(),
            Operation::Granted(_, operation) => operation.level(),
            Operation::Append(_)
            | Operation::Grants(_)
            | Operation::Provenance(_)
            | Operation::FencedAppend { .. }
            | Operation::Markers { .. }
            | Operation::ChangeSettings { .. }
            | Operation::Checkpoint(_)
            | Operation::Archive(_)
            | Operation::Demotion(_)
            | Operation::Lock(_)
            | Operation::Schedule(_)
            | Operation::History(_)
            | Operation::Clock(_)
            | Operation::ForceTrim(_) => Settings::MIN_FORMAT_LEVEL,
            Operation::TestOnly => Settings::TEST_FORMAT_LEVEL,
        }
    }

    /// Whether a demoted log rejects this, because its successor would lack a change that a client relies on.
    pub(crate) fn is_client_write(&self) -> bool {
        match self {
            Operation::Append(_)
            | Operation::FencedAppend { .. }
            | Operation::Markers { .. }
            | Operation::Session(SessionOperation::Open | SessionOperation::OpenAs { .. })
            | Operation::Consumer(_)
            | Operation::Checkpoint(_)
            | Operation::Granted(..)
            | Operation::Grants(_)
            | Operation::Provenance(_)
            | Operation::Lock(_)
            | Operation::Schedule(_)
            | Operation::Queue(_) => true,
            Operation::Session(SessionOperation::Close { .. })
            | Operation::ChangeSettings { .. }
            | Operation::Archive(_)
            | Operation::Demotion(_)
            | Operation::ForceTrim(_)
            | Operation::History(_)
            | Operation::Clock(_)
            | Operation::TestOnly => false,
        }
    }

    /// Applies the operation, and adds what it appends to `entries`.
    pub(super) fn apply(
        self,
        state: &mut SystemState,
        share: Option<Share>,
        entries: &mut Vec<Entry>,
    ) -> Result<Reply, ApplyError> {
        // An append is checked after deduplication.
        if self.as_append().is_none() && self.is_client_write() {
            state.check_writable()?;
        }
        match self {
            Operation::Append(append) => state.append(append, None, entries),
            Operation::FencedAppend { fence, append } => state.append(append, Some(fence), entries),
            Operation::Markers { step, append } => {
                state.follow_up(&step, &append.entries)?;
                entries.extend(append.entries);
                Ok(Reply::Done)
            }
            Operation::Session(operation) => state.sessions.apply(operation, &state.context(share)),
            Operation::Consumer(operation) => state.consumers.apply(operation, &state.context(share)),
            Operation::Checkpoint(operation) => state.checkpoints.apply(operation, &state.context(share)),
            Operation::Archive(ArchiveOperation::Hold { .. } | ArchiveOperation::Release)
                if state.history.is_pinned() =>
            {
                Ok(Reply::Done)
            }
            Operation::Archive(operation) => {
                let former = state.archive;
                let reply = operation.apply(&mut state.archive);
                if state.archive.map(|hold| hold.destination) != former.map(|hold| hold.destination) {
                    state.history.forget_archive();
                    state.note_archive_change(former);
                }
                Ok(reply)
            }
            Operation::History(operation) => {
                state.change_history(*operation)?;
                Ok(Reply::Done)
            }
            Operation::Demotion(operation) => state.change_demotion(operation),
            Operation::ChangeSettings { expected_version, settings } => {
                let retention = state.settings.retention;
                let changed = state.settings.change(expected_version, settings)?;
                state.note_default_retention(retention);
                state.conflicts.resize(changed.conflict_window);
                Ok(Reply::SettingsChanged(changed))
            }
            Operation::ForceTrim(through) => {
                state.force_trim(through);
                Ok(Reply::Done)
            }
            Operation::Granted(share, operation) => {
                if !matches!(*operation, Operation::Session(_) | Operation::Lock(_) | Operation::Schedule(_))
                {
                    state.restart_hold_behind_others(&share.grant);
                }
                operation.apply(state, Some(share), entries)
            }
            Operation::Grants(operation) => Ok(state.change_grants(operation)),
            Operation::TestOnly => Ok(Reply::Done),
            Operation::Provenance(operation) => Ok(state.provenance.apply(operation)),
            Operation::Clock(operation) => {
                state.change_clock(operation);
                Ok(Reply::Done)
            }
            Operation::Lock(operation) => state.locks.apply(&operation, &state.context(share)),
            Operation::Schedule(operation) => {
                state.schedules.apply(*operation, &state.context(share), state.due_clock)
            }
            Operation::Queue(operation) => {
                let log = LogEnd { end: state.due_end(), conflicts: &state.conflicts };
                state.queues.apply(*operation, &state.context(share), log).map(Reply::Queue)
            }
        }
    }

    /// See [`Command::validate`].
    ///
    /// # Errors
    /// Returns the first limit that is exceeded.
    pub fn validate(&self) -> Result<(), CommandError> {
        match self.split().1 {
            Operation::Consumer(operation) => operation.validate(),
            Operation::ChangeSettings { settings, .. } => Ok(settings.validate()?),
            operation => operation.check_readable(),
        }
    }

    /// Checks the bounds of the decoder, which are wider than those of [`Command::validate`].
    fn check_readable(&self) -> Result<(), CommandError> {
        match self {
            Operation::Append(append)
            | Operation::FencedAppend { append, .. }
            | Operation::Markers { append, .. } => append.validate(),
            Operation::Consumer(operation) => operation.check_readable(),
            Operation::Queue(operation) => operation.validate(),
            Operation::Lock(operation) => operation.validate(),
            Operation::Schedule(operation) => operation.validate(),
            Operation::History(operation) => match &**operation {
                HistoryOperation::SetPolicy(policy) => {
                    policy.validate().map_err(|error| CommandError::Policy(error.into()))
                }
                _ => Ok(()),
            },
            Operation::Granted(_, operation) => operation.check_readable(),
            Operation::Checkpoint(operation) => operation.validate(),
            Operation::ChangeSettings { settings, .. } => Ok(settings.check_readable()?),
            Operation::Session(_)
            | Operation::ForceTrim(_)
            | Operation::TestOnly
            | Operation::Demotion(_)
            | Operation::Grants(_)
            | Operation::Provenance(_)
            | Operation::Clock(_)
            | Operation::Archive(_) => Ok(()),
        }
    }

    pub(super) fn write(&self, w: &mut Writer) {
        match self {
            Operation::Append(append) => {
                w.u8(APPEND);
                append.write(w);
            }
            Operation::FencedAppend { fence, append } => {
                w.u8(FENCED_APPEND);
                w.u64(fence.0);
                append.write(w);
            }
            Operation::Markers { step, append } => {
                w.u8(MARKERS);
                step.write(w);
                append.write(w);
            }
            Operation::Session(operation) => operation.write(w),
            Operation::Consumer(operation) => operation.write(w),
            Operation::ChangeSettings { expected_version, settings } => {
                w.u8(CHANGE_SETTINGS);
                w.u64(*expected_version);
                settings::write(settings, w);
            }
            Operation::Checkpoint(operation) => operation.write(w),
            Operation::Archive(operation) => operation.write(w),
            Operation::Demotion(operation) => operation.write(w),
            Operation::Queue(operation) => operation.write(w),
            Operation::Lock(operation) => operation.write(w),
            Operation::Schedule(operation) => operation.write(w),
            Operation::Granted(share, operation) => {
                w.u8(GRANTED);
                share.write(w);
                operation.write(w);
            }
            Operation::Grants(operation) => operation.write(w),
            Operation::Provenance(operation) => operation.write(w),
            Operation::History(operation) => operation.write(w),
            Operation::Clock(operation) => operation.write(w),
            Operation::TestOnly => w.u8(TEST_ONLY),
            Operation::ForceTrim(through) => {
                w.u8(FORCE_TRIM);
                w.u64(through.0);
            }
        }
    }

    pub(super) fn read(r: &mut Reader) -> Result<Operation, DecodeError> {
        let tag = r.u8()?;
        if tag != GRANTED {
            return Operation::read_tagged(tag, r);
        }
        let (share, tag) = (Share::read(r)?, r.u8()?);
        match Operation::read_tagged(tag, r)? {
            operation if operation.may_add_rows() => Ok(Operation::Granted(share, Box::new(operation))),
            _ => Err(DecodeError::Unknown { what: "operation with a share", found: tag.into() }),
        }
    }

    /// Each machine takes the tags of its new operations from its range. Tags from 198 on are free for new machines.
    fn read_tagged(tag: u8, r: &mut Reader) -> Result<Operation, DecodeError> {
        Ok(match tag {
            APPEND => Operation::Append(Append::read(r)?),
            FENCED_APPEND => Operation::FencedAppend { fence: Slot(r.u64()?), append: Append::read(r)? },
            MARKERS => Operation::Markers { step: Box::new(Stored::read(r)?), append: Append::read(r)? },
            tag @ (1 | 2 | 8 | 16..32) => Operation::Session(SessionOperation::read(tag, r)?),
            tag @ (3 | 4 | 7 | 10 | 11 | 32..48) => Operation::Consumer(ConsumerOperation::read(tag, r)?),
            CHANGE_SETTINGS => {
                Operation::ChangeSettings { expected_version: r.u64()?, settings: settings::read(r)? }
            }
            tag @ (6 | 12..=14) => Operation::Checkpoint(CheckpointOperation::read(tag, r)?),
            FORCE_TRIM => Operation::ForceTrim(Slot(r.u64()?)),
            TEST_ONLY if cfg!(debug_assertions) => Operation::TestOnly,
            tag @ 48..56 => Operation::Archive(ArchiveOperation::read(tag, r)?),
            tag @ 56..72 => Operation::Queue(Box::new(QueueOperation::read(tag, r)?)),
            tag @ 80..88 => Operation::Demotion(DemotionOperation::read(tag, r)?),
            tag @ 88..96 => Operation::Grants(GrantOperation::read(tag, r)?),
            tag @ 96..128 => HistoryOperation::read(tag, r)?.into(),
            tag @ 160..176 => Operation::Lock(Box::new(LockOperation::read(tag, r)?)),
            tag @ 176..184 => Operation::Schedule(Box::new(ScheduleOperation::read(tag, r)?)),
            tag @ 194..198 => Operation::Provenance(ProvenanceOperation::read(tag, r)?),
            tag @ 128..136 => Operation::Clock(ClockOperation::read(tag, r)?),
            tag => return Err(DecodeError::Unknown { what: "operation", found: tag.into() }),
        })
    }
}

impl Command {
    /// See [`Operation::size`].
    pub fn payload_bytes(&self) -> usize {
        self.operation.size()
    }

    /// Number of entries that the command appends if it is not rejected.
    pub fn entry_count(&self) -> usize {
        self.operation.as_append().map_or(0, |append| append.entries.len())
    }

    /// Approximate size of the command in a batch, in bytes.
    pub(super) fn encoded_bytes(&self) -> usize {
        192 + self.payload_bytes() + 8 * self.entry_count()
    }

    /// Checks a requested command against the limits that no settings can exceed, and the rule for names. Every
    /// member can decode a valid command unchanged.
    ///
    /// # Errors
    /// Returns the first limit that is exceeded, or that there is no entry.
    pub fn validate(&self) -> Result<(), CommandError> {
        self.operation.validate()
    }

    /// Whether every member can decode this command unchanged.
    pub fn is_readable(&self) -> bool {
        Command::decode(self.encode()).is_ok_and(|read| read == *self)
    }

    /// Encodes the command alone, as it is forwarded.
    pub fn encode(&self) -> Bytes {
        let mut w = Writer::with_capacity(self.encoded_bytes());
        self.write(&mut w);
        w.finish()
    }

    /// Decodes the output of [`Call::encode`].
    ///
    /// # Errors
    /// Returns an error if the bytes are not a command within its bounds.
    pub fn decode(bytes: Bytes) -> Result<Command, DecodeError> {
        let mut r = Reader::new(bytes);
        let command = Command::read(&mut r)?;
        r.end()?;
        Ok(command)
    }

    pub(super) fn write(&self, w: &mut Writer) {
        self.origin.write(w);
        self.operation.write(w);
    }

    pub(super) fn read(r: &mut Reader) -> Result<Command, DecodeError> {
        Command { origin: Origin::read(r)?, operation: Operation::read(r)? }.within_bounds()
    }

    /// Returns a decoded command if it is within the bounds of the decoder.
    pub(super) fn within_bounds(self) -> Result<Command, DecodeError> {
        match self.operation.check_readable() {
            Ok(()) => Ok(self),
            Err(_) => Err(DecodeError::OutOfBounds { what: "command", found: self.payload_bytes() as u64 }),
        }
    }
}

impl Origin {
    pub(super) fn write(&self, w: &mut Writer) {
        w.u64(self.member.0);
        w.u64(self.incarnation.0);
        w.u64(self.request.0);
    }

    pub(super) fn read(r: &mut Reader) -> Result<Origin, DecodeError> {
        Ok(Origin {
            member: MemberId(r.u64()?),
            incarnation: Incarnation(r.u64()?),
            request: RequestId(r.u64()?),
        })
    }
}
