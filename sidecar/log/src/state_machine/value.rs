//! The value of a slot, and every type that it contains. Its encoding is the same on the wire and on disk.

pub use super::appends::Append;
pub use super::archive::ArchiveOperation;
pub use super::checkpoints::{Checkpoint, CheckpointOperation};
pub use super::clock::ClockOperation;
pub use super::command::{Command, Operation};
pub use super::consumers::ConsumerOperation;
pub use super::demotion::DemotionOperation;
pub use super::grants::GrantOperation;
pub use super::history::HistoryOperation;
pub use super::outcome::{CommandError, Origin};
pub use super::preconditions::{Condition, FurtherCondition, IndexCheck, JobCheck, Preconditions, Stub};
pub use super::sessions::{Identity, SessionOperation};
pub use crate::entry::{Entry, Fields, HeaderError, KeyRecord, LogEntry, SystemEntryKind, TRACE};

use super::batch_encoding;
use crate::codec::{DecodeError, Reader, Writer};
use crate::configuration::{Change, ConfigurationEntry};
use crate::terms::TermKey;
use crate::types::{Ballot, Incarnation, MemberId, RequestId, Slot, Time};
use crate::{entry, limits};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;

/// Version of the encoding; the first byte of every value.
const VERSION: u8 = 1;
/// Version of the encoding of a batch with optional fields.
const WITH_FIELDS: u8 = 2;
/// Version of the encoding of a batch whose commands are compact.
const COMPACT: u8 = 3;

const NO_OP: u8 = 0;
const BATCH: u8 = 2;
const CONFIGURATION: u8 = 3;
const SNAPSHOT_POINT: u8 = 4;
const TRIM: u8 = 5;
const RECOVERED: u8 = 6;
const LEADER_START: u8 = 7;

const ADD_LEARNER: u8 = 0;
const PROMOTE: u8 = 1;
const REMOVE: u8 = 2;

/// The value that a slot decides.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// Fills a slot that has no other value; no effect.
    NoOp,
    /// The first new entry of a leader; its slot is the fencing epoch.
    LeaderStart {
        /// The leader's ballot.
        ballot: Ballot,
        /// A random key. That of the log's first leader becomes the key of its terms (docs: decisions/0195).
        key: TermKey,
    },
    /// Clients' commands, in order.
    Batch {
        /// The ballot of the leader that took the commands. After a LeaderStart of a higher ballot the batch is
        /// void (docs: decisions/0002).
        ballot: Ballot,
        /// How far the batch advances log time: the leader's clock since its previous batch. For its first
        /// batch, the time since it saw an earlier leader's last one applied, or 0.
        advance: Duration,
        /// Optional fields, see [`Value::time`].
        fields: Fields,
        /// The commands.
        commands: Vec<Command>,
    },
    /// A membership change.
    Configuration(ConfigurationEntry),
    /// Every member takes a snapshot of its system state at this slot, to which the log may be trimmed later.
    SnapshotPoint,
    /// Slots up to a snapshot point may be deleted.
    Trim {
        /// The slot of the snapshot point.
        through: Slot,
    },
    /// A quorum was lost permanently: from the next slot on only these members vote (docs: protocol.md, "Disaster
    /// recovery"). Only a recovery creates this value; no leader proposes it.
    Recovered {
        /// The new cluster's voters and their names.
        members: BTreeMap<MemberId, String>,
    },
}

impl Value {
    /// A batch of operations that no client requested, and so none waits for. It does not advance log time.
    pub fn internal_batch(ballot: Ballot, operations: impl IntoIterator<Item = Operation>) -> Value {
        let origin = Origin { member: MemberId::NONE, incarnation: Incarnation(0), request: RequestId(0) };
        let commands = operations.into_iter().map(|operation| Command { origin, operation }).collect();
        Value::Batch { ballot, advance: Duration::ZERO, fields: Fields::NONE, commands }
    }

    /// Encodes the value as it is proposed, stored and chained.
    pub fn encode(&self) -> Bytes {
        let payload = match self {
            Value::Batch { commands, .. } => commands.iter().map(Command::encoded_bytes).sum(),
            _ => 64,
        };
        let mut w = Writer::with_capacity(64 + payload);
        w.u8(match self {
            Value::Batch { fields, .. } if fields.is_compact() => COMPACT,
            Value::Batch { fields, .. } if !fields.is_empty() => WITH_FIELDS,
            _ => VERSION,
        });
        match self {
            Value::NoOp => w.u8(NO_OP),
            Value::LeaderStart { ballot, key } => {
                write_ballot(LEADER_START, *ballot, &mut w);
                w.array(&key.0);
            }
            Value::Batch { ballot, advance, fields, commands } if !fields.is_empty() => {
                w.u8(BATCH);
                w.varint(ballot.round);
                w.u64(ballot.member.0);
                w.varint(crate::settings::nanos(*advance));
                fields.write(&mut w);
                w.varint(commands.len() as u64);
                match fields.is_compact() {
                    true => batch_encoding::write(commands, &mut w),
                    false => commands.iter().for_each(|command| command.write(&mut w)),
                }
            }
            Value::Batch { ballot, advance, fields: _, commands } => {
                write_ballot(BATCH, *ballot, &mut w);
                w.u64(crate::settings::nanos(*advance));
                w.length(commands.len());
                commands.iter().for_each(|command| command.write(&mut w));
            }
            Value::Configuration(entry) => {
                w.u8(CONFIGURATION);
                w.u64(entry.expected_version);
                w.array(&entry.operation);
                let (kind, member) = match &entry.change {
                    Change::AddLearner { member, .. } => (ADD_LEARNER, member),
                    Change::Promote { member } => (PROMOTE, member),
                    Change::Remove { member } => (REMOVE, member),
                };
                w.u8(kind);
                w.u64(member.0);
                if let Change::AddLearner { name, .. } = &entry.change {
                    w.bytes(name.as_bytes());
                }
            }
            Value::SnapshotPoint => w.u8(SNAPSHOT_POINT),
            Value::Trim { through } => {
                w.u8(TRIM);
                w.u64(through.0);
            }
            Value::Recovered { members } => {
                w.u8(RECOVERED);
                w.length(members.len());
                for (member, name) in members {
                    w.u64(member.0);
                    w.bytes(name.as_bytes());
                }
            }
        }
        w.finish()
    }

    /// Encodes the value if every member can read it back unchanged. `None` means that it must not be
    /// proposed.
    pub fn encode_checked(&self) -> Option<Bytes> {
        self.encode_and_decode().map(|(bytes, _)| bytes)
    }

    /// Like [`Value::encode_checked`], with the value that was read back.
    pub fn encode_and_decode(&self) -> Option<(Bytes, Result<Value, DecodeError>)> {
        let bytes = self.encode();
        let read = Value::decode(bytes.clone());
        let same = bytes.len() <= limits::VALUE_BYTES && read.as_ref().is_ok_and(|read| read == self);
        inject!(UndecodableProposed, same = true);
        same.then_some((bytes, read))
    }

    /// Decodes the output of [`Value::encode`]; payloads share its bytes.
    ///
    /// # Errors
    /// Returns an error if the bytes are not a value that this program knows.
    pub fn decode(bytes: Bytes) -> Result<Value, DecodeError> {
        let mut r = Reader::new(bytes);
        let version = r.u8()?;
        let value = match version {
            VERSION => Value::read(&mut r)?,
            WITH_FIELDS | COMPACT => Value::read_with_fields(&mut r, version == COMPACT)?,
            _ => return Err(DecodeError::Unknown { what: "value version", found: u64::from(version) }),
        };
        r.end()?;
        Ok(value)
    }

    /// Decodes the rest of a value without optional fields.
    fn read(r: &mut Reader) -> Result<Value, DecodeError> {
        Ok(match r.u8()? {
            NO_OP => Value::NoOp,
            LEADER_START => {
                let ballot = Ballot { round: r.u64()?, member: MemberId(r.u64()?) };
                Value::LeaderStart { ballot, key: TermKey(r.array()?) }
            }
            BATCH => {
                let ballot = Ballot { round: r.u64()?, member: MemberId(r.u64()?) };
                let advance = Duration::from_nanos(r.u64()?);
                let count = r.length("calls", limits::BATCH_ENTRIES, 25)?;
                Value::Batch { ballot, advance, fields: Fields::NONE, commands: read_commands(r, count)? }
            }
            CONFIGURATION => {
                let expected_version = r.u64()?;
                let operation = r.array()?;
                let kind = r.u8()?;
                let member = MemberId(r.u64()?);
                let change = match kind {
                    ADD_LEARNER => Change::AddLearner { member, name: r.text("name", limits::NAME_BYTES)? },
                    PROMOTE => Change::Promote { member },
                    REMOVE => Change::Remove { member },
                    found => return Err(DecodeError::Unknown { what: "change", found: u64::from(found) }),
                };
                Value::Configuration(ConfigurationEntry { expected_version, operation, change })
            }
            SNAPSHOT_POINT => Value::SnapshotPoint,
            TRIM => Value::Trim { through: Slot(r.u64()?) },
            RECOVERED => {
                let mut members = BTreeMap::new();
                for _ in 0..r.length("members", limits::MEMBERS, 12)? {
                    let member = MemberId(r.u64()?);
                    // Each value has only one valid encoding, because the bytes of rows are compared and
                    // chained.
                    if members.last_key_value().is_some_and(|(last, _)| member <= *last) {
                        return Err(DecodeError::OutOfBounds { what: "order of members", found: member.0 });
                    }
                    members.insert(member, r.text("name", limits::NAME_BYTES)?);
                }
                if members.is_empty() {
                    return Err(DecodeError::OutOfBounds { what: "members", found: 0 });
                }
                Value::Recovered { members }
            }
            found => return Err(DecodeError::Unknown { what: "entry kind", found: u64::from(found) }),
        })
    }

    /// Decodes the rest of a value with optional fields: a batch whose numbers have variable length.
    fn read_with_fields(r: &mut Reader, is_compact: bool) -> Result<Value, DecodeError> {
        match r.u8()? {
            BATCH => {
                let ballot = Ballot { round: r.varint()?, member: MemberId(r.u64()?) };
                let advance = Duration::from_nanos(r.varint()?);
                let fields = entry::read_batch_fields(r)?;
                if fields.is_compact() != is_compact {
                    return Err(DecodeError::OutOfBounds { what: "fields of a batch", found: 0 });
                }
                let smallest = if is_compact { batch_encoding::MIN_COMMAND_BYTES } else { 25 };
                let count = r.short_length("calls", limits::BATCH_ENTRIES, smallest)?;
                let commands =
                    if is_compact { batch_encoding::read(r, count)? } else { read_commands(r, count)? };
                Ok(Value::Batch { ballot, advance, fields, commands })
            }
            found => Err(DecodeError::Unknown { what: "entry kind", found: u64::from(found) }),
        }
    }

    /// When the value was proposed, by the leader's wall clock; `None` if it has no time.
    pub fn time(&self) -> Option<Time> {
        match self {
            Value::Batch { fields, .. } => entry::batch_time(fields),
            _ => None,
        }
    }
}

/// Writes the kind of a value, and its ballot.
fn write_ballot(kind: u8, ballot: Ballot, w: &mut Writer) {
    w.u8(kind);
    w.u64(ballot.round);
    w.u64(ballot.member.0);
}

fn read_commands(r: &mut Reader, count: usize) -> Result<Vec<Command>, DecodeError> {
    let mut commands = Vec::with_capacity(count);
    for _ in 0..count {
        commands.push(Command::read(r)?);
    }
    Ok(commands)
}

/// Returns the entries that a batch added to the log: all but those of the commands in `skipped`, which are
/// positions in the batch (see [`crate::Applied::skipped`]). Other values add none.
///
/// # Errors
/// Returns an error if the bytes are not a value.
pub fn entries_added(value: Bytes, skipped: &[u32]) -> Result<Vec<LogEntry>, DecodeError> {
    let value = Value::decode(value)?;
    let time = value.time();
    let Value::Batch { commands, .. } = value else { return Ok(Vec::new()) };
    let mut entries = Vec::new();
    for (position, command) in (0..).zip(commands) {
        if let Operation::Append(append)
        | Operation::FencedAppend { append, .. }
        | Operation::Markers { append, .. } = command.operation
            && !skipped.contains(&position)
        {
            entries.extend(append.entries.into_iter().map(|entry| LogEntry { time, entry }));
        }
    }
    Ok(entries)
}
