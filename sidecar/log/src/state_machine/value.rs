//! The value of a slot, and every type that it contains. Its encoding is the same on the wire and on disk.

pub use super::appends::{Append, Entries, FurtherCondition, JobCheck, Preconditions, Stub};
pub use super::command::{Command, Operation};
pub use super::grants::GrantOperation;
pub use super::outcome::Origin;
pub use crate::features::checkpoints::CheckpointOperation;
pub use crate::features::consumers::ConsumerOperation;
pub use crate::features::demotion::DemotionOperation;
pub use crate::features::sessions::{Identity, SessionOperation};
pub use crate::features::timers::ClockOperation;
pub use crate::life_cycle::{ArchiveOperation, HistoryOperation};
pub use crate::model::checkpoint::Checkpoint;
pub use crate::model::conditions::{Condition, IndexCheck};
pub use crate::model::entry::{Entry, FieldError, HeaderError, KeyRecord, LogEntry, SystemEntryKind, TRACE};
pub use crate::model::errors::CommandError;

use super::batch;
use super::batch::EntryList;
use crate::features::membership::{Change, ConfigurationEntry};
use crate::model::encoding::{DecodeError, Reader, Writer};
use crate::model::limits;
use crate::model::terms::TermKey;
use crate::types::{Ballot, Incarnation, MemberId, RequestId, Slot, Time};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::RangeInclusive;
use core::time::Duration;
use minicbor::{Decode, Encode};

/// The value that a slot decides.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum Value {
    /// Fills a slot that has no other value; no effect.
    #[n(0)]
    NoOp,
    /// The first new entry of a leader; its slot is the fencing epoch.
    #[n(1)]
    LeaderStart {
        /// The leader's ballot.
        #[n(0)]
        ballot: Ballot,
        /// A random key. That of the log's first leader becomes the key of its terms (docs: design/appends.md, "Keyed hashes").
        #[n(1)]
        key: TermKey,
    },
    /// Clients' commands, in order.
    #[n(2)]
    Batch {
        /// The ballot of the leader that took the commands. After a LeaderStart of a higher ballot the batch is
        /// void (docs: design/protocol.md, "Settling earlier requests").
        #[n(0)]
        ballot: Ballot,
        /// How far the batch advances log time: the leader's clock since its previous batch. For its first
        /// batch, the time since it saw an earlier leader's last one applied, or 0.
        #[n(1)]
        advance: Duration,
        /// When it was proposed, by the leader's wall clock; at most [`Time::LATEST`]. It becomes the time of its entries.
        #[n(2)]
        time: Option<Time>,
        /// The commands, which are encoded after the other fields.
        #[cbor(skip)]
        commands: Vec<Command>,
    },
    /// A membership change.
    #[n(3)]
    Configuration(#[n(0)] ConfigurationEntry),
    /// Every member takes a snapshot of its system state at this slot, to which the log may be trimmed later.
    #[n(4)]
    SnapshotPoint,
    /// Slots up to a snapshot point may be deleted.
    #[n(5)]
    Trim {
        /// The slot of the snapshot point.
        #[n(0)]
        through: Slot,
    },
    /// A quorum was lost permanently: from the next slot on only these members vote (docs: design/recovery.md, "Disaster
    /// recovery"). Only a recovery creates this value; no leader proposes it.
    #[n(6)]
    Recovered {
        /// The new cluster's voters and their names.
        #[n(0)]
        members: BTreeMap<MemberId, String>,
    },
}

impl Value {
    /// A batch of operations that no client requested, and so none waits for. It does not advance log time.
    pub fn internal_batch(ballot: Ballot, operations: impl IntoIterator<Item = Operation>) -> Value {
        let origin = Origin { member: MemberId::NONE, incarnation: Incarnation(0), request: RequestId(0) };
        let commands = operations.into_iter().map(|operation| Command { origin, operation }).collect();
        Value::Batch { ballot, advance: Duration::ZERO, time: None, commands }
    }

    /// Encodes the value as it is proposed, stored and chained.
    pub fn encode(&self) -> Bytes {
        let payload = match self {
            Value::Batch { commands, .. } => commands.iter().map(Command::encoded_bytes).sum(),
            _ => 64,
        };
        let mut w = Writer::with_capacity(64 + payload);
        w.derived(self);
        if let Value::Batch { commands, .. } = self {
            batch::write(commands, &mut w);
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
        let mut value: Value = r.derived()?;
        value.check_bounds()?;
        if let Value::Batch { commands, .. } = &mut value {
            *commands = batch::read(&mut r)?;
        }
        r.end()?;
        Ok(value)
    }

    fn check_bounds(&self) -> Result<(), DecodeError> {
        let check = |what, found: usize, bounds: RangeInclusive<usize>| {
            if bounds.contains(&found) {
                Ok(())
            } else {
                Err(DecodeError::OutOfBounds { what, found: found as u64 })
            }
        };
        let check_name = |name: &String| check("name", name.len(), 0..=limits::NAME_BYTES);
        match self {
            Value::Batch { time: Some(time), .. } if *time > Time::LATEST => {
                Err(DecodeError::OutOfBounds { what: "time", found: time.0 })
            }
            Value::Configuration(ConfigurationEntry { change: Change::AddLearner { name, .. }, .. }) => {
                check_name(name)
            }
            Value::Recovered { members } => {
                check("members", members.len(), 1..=limits::MEMBERS)?;
                members.values().try_for_each(check_name)
            }
            _ => Ok(()),
        }
    }

    /// When the value was proposed, by the leader's wall clock; `None` if it has no time.
    pub fn time(&self) -> Option<Time> {
        match self {
            Value::Batch { time, .. } => *time,
            _ => None,
        }
    }
}

/// The beginning of an encoded batch, before its first entry: all that is needed to read any one of its entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchHead {
    /// The time of the entries.
    pub time: Option<Time>,
    /// Decodes the entries.
    pub entries: EntryList,
    /// The length of the head, in bytes.
    pub length: usize,
}

impl BatchHead {
    /// Decodes the head of a value, whose other bytes may be missing. Returns `None` if the value is no batch.
    ///
    /// # Errors
    /// Returns an error if the bytes do not begin like a value.
    pub fn decode(value: &Bytes) -> Result<Option<BatchHead>, DecodeError> {
        let mut r = Reader::new(value.clone());
        let head: Value = r.derived()?;
        head.check_bounds()?;
        let Value::Batch { time, .. } = head else { return Ok(None) };
        let entries = EntryList::read_head(&mut r)?;
        Ok(Some(BatchHead { time, entries, length: value.len() - r.remaining().len() }))
    }
}

/// Returns the entries that a batch added to the log: all but those in `skipped`, which are ascending positions among the
/// batch's entries (see [`super::Effect::Batch`]). Other values add none. The commands are not decoded.
///
/// # Errors
/// Returns an error if the bytes do not begin like a value, or if an entry is invalid.
pub fn entries_added(value: Bytes, skipped: &[u32]) -> Result<Vec<LogEntry>, DecodeError> {
    let Some(BatchHead { time, entries: list, length }) = BatchHead::decode(&value)? else {
        return Ok(Vec::new());
    };
    let mut r = Reader::new(value.slice(length..));
    let (mut entries, mut skipped) = (Vec::with_capacity(list.count()), skipped.iter().peekable());
    for position in (0..).take(list.count()) {
        let entry = list.read_entry(&mut r)?;
        if skipped.next_if_eq(&&position).is_none() {
            entries.push(LogEntry { time, entry });
        }
    }
    Ok(entries)
}
