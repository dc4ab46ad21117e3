//! The contents of objects, and their encodings as blocks.

use crate::limits::BLOCK_BYTES;
use bytes::Bytes;
use std::sync::Arc;
use synod_log::backup::Demotions;
use synod_log::checkpoints::Checkpoints;
use synod_log::encoding::{DecodeError, Reader, Writer};
use synod_log::history::Manifest;
use synod_log::state_machine::Chain;
use synod_log::{ClusterId, Genesis, Index, MemberId, Slot, SystemState, Time, limits};

/// Longest error of a verification, in bytes.
const MAX_ERROR_BYTES: usize = 4 << 10;

/// Identifies the values of a log's slots up to one of them. Two copies of a log have the same prefixes until they fork.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Prefix {
    /// The last slot.
    pub slot: Slot,
    /// The log digest after it; see [`Chain::digest`].
    pub digest: u64,
}

impl Prefix {
    /// The prefix that a state has applied.
    pub fn of(state: &SystemState) -> Prefix {
        Prefix { slot: state.applied(), digest: state.chain().digest }
    }

    /// This prefix with the values of the next slots.
    pub(crate) fn extend(mut self, values: &[Bytes]) -> Prefix {
        for value in values {
            self.slot = self.slot.next();
            self.digest = self.digest.wrapping_add(Chain::summand(self.slot, value));
        }
        self
    }

    pub(crate) fn write(&self, w: &mut Writer) {
        w.u64(self.slot.0);
        w.u64(self.digest);
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Prefix, DecodeError> {
        Ok(Prefix { slot: Slot(r.position("slot")?), digest: r.u64()? })
    }
}

/// Where the log stands after a slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The slot.
    pub slot: Slot,
    /// The last index.
    pub index: Index,
    /// The time of the newest entry.
    pub time: Time,
    /// Log time, in milliseconds.
    pub log_millis: u64,
    /// The trim point in force.
    pub base: Slot,
    /// The hash chain over all slots so far and their outcomes.
    pub chain: u128,
    /// The log digest.
    pub digest: u64,
}

impl Position {
    /// The position of a state.
    pub fn of(state: &SystemState) -> Position {
        Position {
            slot: state.applied(),
            index: state.last_index(),
            time: state.entry_time(),
            log_millis: u64::try_from(state.log_time().as_millis()).unwrap_or(u64::MAX),
            base: state.trimming().base.slot,
            chain: state.chain().head,
            digest: state.chain().digest,
        }
    }

    /// The prefix that ends here.
    pub fn prefix(&self) -> Prefix {
        Prefix { slot: self.slot, digest: self.digest }
    }

    fn write(&self, w: &mut Writer) {
        w.u64(self.slot.0);
        w.u64(self.index.0);
        w.u64(self.time.0);
        w.u64(self.log_millis);
        w.u64(self.base.0);
        w.array(&self.chain.to_le_bytes());
        w.u64(self.digest);
    }

    fn read(r: &mut Reader) -> Result<Position, DecodeError> {
        Ok(Position {
            slot: Slot(r.position("slot")?),
            index: Index(r.position("index")?),
            time: Time(r.position("time")?),
            log_millis: r.position("log time")?,
            base: Slot(r.position("slot")?),
            chain: u128::from_le_bytes(r.array()?),
            digest: r.u64()?,
        })
    }
}

pub(crate) fn encode(write: impl FnOnce(&mut Writer)) -> Bytes {
    let mut w = Writer::default();
    write(&mut w);
    w.finish()
}

pub(crate) fn decode<T>(
    bytes: Bytes,
    read: impl FnOnce(&mut Reader) -> Result<T, DecodeError>,
) -> Result<T, DecodeError> {
    let mut r = Reader::new(bytes);
    let record = read(&mut r)?;
    r.end().map(|()| record)
}

fn write_members(members: &[MemberId], w: &mut Writer) {
    w.list(members, |w, member| w.u64(member.0));
}

fn read_members(r: &mut Reader) -> Result<Vec<MemberId>, DecodeError> {
    r.list("members", limits::MEMBERS, 8, |r| r.u64().map(MemberId))
}

/// The content of an object of slots.
#[derive(Clone, Debug)]
pub(crate) struct Slots {
    pub(crate) end: Position,
    /// The values of consecutive slots, through that of `end`.
    pub(crate) values: Vec<Bytes>,
}

impl Slots {
    /// The position, then blocks of whole values. Each value is freed when its block is encoded.
    pub(crate) fn into_blocks(self) -> impl Iterator<Item = Bytes> {
        let mut values = self.values.into_iter().peekable();
        let blocks = std::iter::from_fn(move || {
            values.peek()?;
            let mut bytes = 0;
            Some(encode(|w| {
                while let Some(value) = values.next_if(|_| bytes < BLOCK_BYTES) {
                    bytes += value.len() + 4;
                    w.bytes(&value);
                }
            }))
        });
        std::iter::once(encode(|w| self.end.write(w))).chain(blocks)
    }

    pub(crate) fn from_blocks(blocks: Vec<Bytes>) -> Result<Slots, DecodeError> {
        let mut blocks = blocks.into_iter();
        let end = decode(blocks.next().unwrap_or_default(), Position::read)?;
        let mut values = Vec::new();
        for mut r in blocks.map(Reader::new) {
            while !r.is_at_end() {
                values.push(r.bytes("value", limits::VALUE_BYTES)?);
            }
        }
        Ok(Slots { end, values })
    }
}

/// States that at `time` the log ended at `end`, which the archive had by then. A member's stop marker has the same
/// fields, and says that the member acknowledged nothing after `end`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// The writer's wall clock.
    pub time: Time,
    /// The log at that time.
    pub end: Prefix,
    /// The members of the newest configuration, learners included.
    pub members: Vec<MemberId>,
    /// The successors whose markers a user has dismissed.
    pub dismissed: Vec<ClusterId>,
}

impl Heartbeat {
    pub(crate) fn new(time: Time, view: &LogView) -> Heartbeat {
        let (members, dismissed) = (view.members.clone(), view.demotions.dismissed().to_vec());
        Heartbeat { time, end: view.end.prefix(), members, dismissed }
    }

    pub(crate) fn encode(&self) -> Bytes {
        encode(|w| {
            w.u64(self.time.0);
            self.end.write(w);
            write_members(&self.members, w);
            w.list(&self.dismissed, |w, successor| w.array(&successor.0));
        })
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Heartbeat, DecodeError> {
        decode(bytes, |r| {
            Ok(Heartbeat {
                time: Time(r.position("time")?),
                end: Prefix::read(r)?,
                members: read_members(r)?,
                dismissed: r
                    .list("successors", limits::DISMISSED_SUCCESSORS, 16, |r| r.array().map(ClusterId))?,
            })
        })
    }
}

/// The result of a member's verification.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verification {
    /// When it ended.
    pub time: Time,
    /// The next verification may skip the slots up to this one.
    pub slot: Slot,
    /// The last index that it replayed.
    pub index: Index,
    /// The next verification passes this to [`scrub`](crate::scrub).
    pub round: u64,
    /// What is wrong; empty if nothing is. The first 4 KiB are stored.
    pub error: String,
}

impl Verification {
    pub(crate) fn encode(&self) -> Bytes {
        encode(|w| {
            w.u64(self.time.0);
            w.u64(self.slot.0);
            w.u64(self.index.0);
            w.u64(self.round);
            w.bytes(&self.error.as_bytes()[..self.error.floor_char_boundary(MAX_ERROR_BYTES)]);
        })
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Verification, DecodeError> {
        decode(bytes, |r| {
            Ok(Verification {
                time: Time(r.position("time")?),
                slot: Slot(r.position("slot")?),
                index: Index(r.position("index")?),
                round: r.position("round")?,
                error: r.text("error", MAX_ERROR_BYTES)?,
            })
        })
    }
}

/// A member's log at one moment, as an upload needs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogView {
    /// The log's genesis.
    pub genesis: Genesis,
    /// Its recovery count.
    pub recoveries: u32,
    /// The members of the newest configuration.
    pub members: Vec<MemberId>,
    /// The member's log begins after this slot.
    pub trimmed: Slot,
    /// The history files.
    pub manifest: Arc<Manifest>,
    /// The last slot that is applied and durable.
    pub end: Position,
    /// The snapshot points after `trimmed`, ascending, each with its last index.
    pub points: Vec<(Slot, Index)>,
    /// The checkpoints that the log lists.
    pub checkpoints: Checkpoints,
    /// See [`SystemState::trim_limit`]. A name whose newest checkpoint is before it has exceeded its retention hold.
    pub trim_limit: Index,
    /// Whether the log is demoted, and the successors whose markers it ignores.
    pub demotions: Demotions,
    /// The newest tombstone that deletes or erases.
    pub last_deletion: Index,
    /// The log of which this one is a copy.
    pub copy_of: Option<ClusterId>,
}

impl LogView {
    /// The view of a member that has applied `state`, and whose log begins after `trimmed`.
    pub fn new(genesis: &Genesis, state: &SystemState, trimmed: Slot) -> LogView {
        let base = state.trimming().point_at(trimmed).unwrap_or(state.trimming().base);
        let trimmed = trimmed.max(base.slot);
        let points = state.trimming().points.iter().filter(|point| point.slot > trimmed);
        LogView {
            genesis: genesis.clone(),
            recoveries: state.recoveries(),
            members: state.configurations().latest().members.keys().copied().collect(),
            trimmed,
            manifest: state.history().manifest.clone(),
            end: Position::of(state),
            points: points.map(|point| (point.slot, point.index)).collect(),
            checkpoints: state.checkpoints().clone(),
            trim_limit: state.trim_limit(),
            demotions: state.demotions().clone(),
            last_deletion: state.history().deletions.last,
            copy_of: state.copies().copy_of,
        }
    }

    /// Encodes the view for a response.
    pub fn encode(&self) -> Bytes {
        encode(|w| {
            w.bytes(&self.genesis.encode());
            w.u32(self.recoveries);
            write_members(&self.members, w);
            w.u64(self.trimmed.0);
            w.derived(&*self.manifest);
            self.end.write(w);
            w.list(&self.points, |w, (slot, index)| [slot.0, index.0].into_iter().for_each(|n| w.u64(n)));
            w.derived(&self.checkpoints);
            w.u64(self.trim_limit.0);
            w.derived(&self.demotions);
            w.u64(self.last_deletion.0);
            w.option(self.copy_of, |w, source| w.array(&source.0));
        })
    }

    /// Decodes the output of [`LogView::encode`].
    ///
    /// # Errors
    /// If the bytes are not a view within its bounds.
    pub fn decode(bytes: Bytes) -> Result<LogView, DecodeError> {
        let point = |r: &mut Reader| Ok((Slot(r.position("slot")?), Index(r.position("index")?)));
        decode(bytes, |r| {
            Ok(LogView {
                genesis: Genesis::decode(r.bytes("genesis", BLOCK_BYTES)?)?,
                recoveries: r.u32()?,
                members: read_members(r)?,
                trimmed: Slot(r.position("slot")?),
                manifest: Arc::new(r.derived()?),
                end: Position::read(r)?,
                points: r.list("snapshot points", limits::SNAPSHOT_POINTS, 16, point)?,
                checkpoints: r.derived()?,
                trim_limit: Index(r.u64()?),
                demotions: r.derived()?,
                last_deletion: Index(r.position("index")?),
                copy_of: r.option(|r| r.array().map(ClusterId))?,
            })
        })
    }
}
