//! A client's command, and what can be said of its operation without the state: its size, its bounds and its format level.

use super::appends::Append;
use super::grants::GrantOperation;
use super::outcome::Origin;
use crate::features::checkpoints::CheckpointOperation;
use crate::features::consumers::ConsumerOperation;
use crate::features::demotion::DemotionOperation;
use crate::features::locks::{LockAction, LockOperation};
use crate::features::machines::{MachineAction, MachineOperation};
use crate::features::provenance::ProvenanceOperation;
use crate::features::queues::{JobAction, QueueAction, QueueOperation, Withdrawal};
use crate::features::schedules::{ScheduleAction, ScheduleOperation};
use crate::features::sessions::SessionOperation;
use crate::features::timers::ClockOperation;
use crate::life_cycle::deletion::FollowUp;
use crate::life_cycle::{ArchiveOperation, HistoryOperation};
use crate::model::due::ClockReading;
use crate::model::encoding::Decoded;
use crate::model::entry::{Entry, SystemEntryKind};
use crate::model::errors::CommandError;
use crate::model::grants::Share;
use crate::types::Slot;
use crate::types::settings::Settings;
use alloc::boxed::Box;
use alloc::vec::Vec;
use minicbor::{Decode, Decoder, Encode};

/// A client's request, as the log stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// The member that responds to the client, and its id of the request. The commands of a group share that of the first.
    pub origin: Origin,
    /// The requested operation.
    pub operation: Operation,
}

/// The operation of a command. Its outcome is decided when it is applied. An [`Append`] in it is encoded separately.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum Operation {
    /// Appends entries.
    #[n(0)]
    Append(#[cbor(skip)] Append),
    /// Appends entries, unless a later leadership than `fence` has started.
    #[n(1)]
    FencedAppend {
        /// The fencing epoch of the leadership that the client relies on. In the log: the slot of its LeaderStart.
        #[n(0)]
        fence: Slot,
        /// The entries.
        #[cbor(skip)]
        append: Append,
    },
    /// A step of the leader's follow-up work, together with the expiry or redaction markers that it needs.
    #[n(2)]
    Markers {
        /// The step.
        #[n(0)]
        step: Box<FollowUp>,
        /// The markers, without an identity or a condition.
        #[cbor(skip)]
        append: Append,
    },
    /// Opens or closes a session.
    #[n(3)]
    Session(#[n(0)] SessionOperation),
    /// Registers, moves or removes a consumer.
    #[n(4)]
    Consumer(#[n(0)] ConsumerOperation),
    /// Replaces the settings, if they are still at a version (compare-and-swap).
    #[n(5)]
    ChangeSettings {
        /// The settings version that the change is based on.
        #[n(0)]
        expected_version: u64,
        /// The complete new settings; their `version` is ignored.
        #[n(1)]
        settings: Settings,
    },
    /// Saves or deletes checkpoints of an application.
    #[n(6)]
    Checkpoint(#[n(0)] CheckpointOperation),
    /// Changes the trim hold of the archive.
    #[n(7)]
    Archive(#[n(0)] ArchiveOperation),
    /// Stops or resumes the writes of clients.
    #[n(8)]
    Demotion(#[n(0)] DemotionOperation),
    /// Creates, deletes or works on a queue.
    #[n(9)]
    Queue(#[n(0)] Box<QueueOperation>),
    /// Acquires, renews or releases a lock.
    #[n(10)]
    Lock(#[n(0)] Box<LockOperation>),
    /// Creates, changes or deletes a schedule.
    #[n(11)]
    Schedule(#[n(0)] Box<ScheduleOperation>),
    /// Records that the log begins after this snapshot point, whatever holds back a trim: a recovery or a restore has left out
    /// the entries up to it. Only a leader proposes it.
    #[n(12)]
    ForceTrim(#[n(0)] Slot),
    /// A remote client's operation that may add records to a table; see [`Operation::with_grant`].
    #[n(13)]
    Granted(#[n(0)] Share, #[cbor(n(1), decode_with = "decode_granted")] Box<Operation>),
    /// Limits or releases what grants hold.
    #[n(14)]
    Grants(#[n(0)] GrantOperation),
    /// Advances the due clock, or says when it must advance next.
    #[n(15)]
    Clock(#[n(0)] ClockOperation),
    /// Changes the retention rules or the history files.
    #[n(16)]
    History(#[n(0)] Box<HistoryOperation>),
    /// Records a switchover, or what the spec owns.
    #[n(17)]
    Provenance(#[n(0)] ProvenanceOperation),
    /// Registers, compares or changes the replicas of an application.
    #[n(18)]
    Machine(#[n(0)] Box<MachineOperation>),
    /// Does nothing, and needs [`Settings::TEST_FORMAT_LEVEL`]. No client can request it, and a release cannot decode it.
    #[n(255)]
    TestOnly,
}

/// Decodes the operation inside [`Operation::Granted`]. It cannot be another `Granted`, or hostile input could overflow the stack.
fn decode_granted<C>(d: &mut Decoder<'_>, context: &mut C) -> Decoded<Box<Operation>> {
    const GRANTED: i64 = 13;
    let mut ahead = d.clone();
    ahead.array()?;
    if ahead.i64()? == GRANTED {
        return Err(minicbor::decode::Error::message("an operation has two grants"));
    }
    d.decode_with(context)
}

impl From<HistoryOperation> for Operation {
    fn from(operation: HistoryOperation) -> Operation {
        Operation::History(Box::new(operation))
    }
}

impl From<MachineOperation> for Operation {
    fn from(operation: MachineOperation) -> Operation {
        Operation::Machine(Box::new(operation))
    }
}

impl Operation {
    /// The operation of a client with this grant, or of a local one. The entries or records that it adds belong to the grant.
    #[must_use]
    pub fn with_grant(mut self, share: Option<Share>) -> Operation {
        let Some(share) = share else { return self };
        if let Some(append) = self.as_append_mut() {
            append.set_share(&share);
        }
        if self.may_add_records() { Operation::Granted(share, Box::new(self)) } else { self }
    }

    fn may_add_records(&self) -> bool {
        match self {
            Operation::Session(SessionOperation::Open | SessionOperation::OpenAs { .. })
            | Operation::Consumer(ConsumerOperation::Set { .. } | ConsumerOperation::Lease { .. })
            | Operation::Checkpoint(CheckpointOperation::Save { .. }) => true,
            Operation::Lock(operation) => matches!(operation.action, LockAction::Acquire { .. }),
            Operation::Machine(operation) => {
                matches!(operation.action, MachineAction::Register { .. } | MachineAction::Save { .. })
            }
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
            Operation::Machine(operation) => operation.size(),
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
            Operation::Lock(operation) => operation.level(),
            Operation::Granted(_, operation) => operation.level(),
            Operation::Append(append) => {
                append.withdrawal().map_or(Settings::MIN_FORMAT_LEVEL, |jobs| jobs.level())
            }
            Operation::Grants(_)
            | Operation::Provenance(_)
            | Operation::FencedAppend { .. }
            | Operation::Markers { .. }
            | Operation::ChangeSettings { .. }
            | Operation::Checkpoint(_)
            | Operation::Archive(_)
            | Operation::Demotion(_)
            | Operation::Schedule(_)
            | Operation::History(_)
            | Operation::Clock(_)
            | Operation::ForceTrim(_) => Settings::MIN_FORMAT_LEVEL,
            Operation::Machine(_) => Settings::MACHINES_LEVEL,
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
            | Operation::Machine(_)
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

    /// Checks the bounds of a decoded operation, which are wider than those of [`Command::validate`].
    pub(crate) fn check_readable(&self) -> Result<(), CommandError> {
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
            Operation::Granted(_, operation) if !operation.may_add_records() => {
                Err(CommandError::Field("this operation takes no grant"))
            }
            Operation::Granted(share, operation) => {
                share.validate()?;
                operation.check_readable()
            }
            Operation::Grants(operation) => operation.validate(),
            Operation::Provenance(operation) => operation.validate(),
            Operation::Checkpoint(operation) => operation.validate(),
            Operation::Machine(operation) => operation.validate(),
            Operation::ChangeSettings { settings, .. } => Ok(settings.check_readable()?),
            Operation::Session(_)
            | Operation::ForceTrim(_)
            | Operation::TestOnly
            | Operation::Demotion(_)
            | Operation::Clock(_)
            | Operation::Archive(_) => Ok(()),
        }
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
    pub(crate) fn encoded_bytes(&self) -> usize {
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
}

impl From<Withdrawal> for Operation {
    /// The withdrawal on its own. It appends an entry only if it needs a marker.
    fn from(withdrawal: Withdrawal) -> Operation {
        if withdrawal.pending.is_empty() {
            let action = QueueAction::Jobs {
                action: withdrawal.action,
                indexes: withdrawal.indexes,
                generation: withdrawal.id.max(withdrawal.last_seek),
                if_status: withdrawal.if_status,
            };
            return Operation::Queue(Box::new(QueueOperation { name: withdrawal.queue, action }));
        }
        let event_type = match withdrawal.action {
            JobAction::Cancel => "synod.cancel",
            JobAction::RetryNow => "synod.retry",
        };
        // Both types are valid.
        let entry = Entry::default().with_tags(event_type, &[]).unwrap_or_default();
        let mut append = Append {
            entries: [entry.with_system_kind(SystemEntryKind::Withdrawal)].into(),
            ..Append::plain(Vec::new())
        };
        append.set_withdrawal(withdrawal);
        Operation::Append(append)
    }
}
