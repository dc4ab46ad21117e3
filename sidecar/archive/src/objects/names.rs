//! The names of objects within the directory of one cluster id. A listing is all that is needed to plan a restore.

use crate::objects::records::{Position, Prefix, Slots};
use std::fmt;
use synod_log::history::{HistoryFile, Manifest};
use synod_log::value::Checkpoint;
use synod_log::{ClusterId, Digest, Index, MemberId, Slot, Time};

/// Size of each part of a checkpoint but the last, in bytes.
pub(crate) const PART_BYTES: u64 = 8 << 20;
/// Names with larger numbers are ignored, so that arithmetic on them cannot overflow.
const MAX_NUMBER: u64 = 1 << 62;

/// The name of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Name {
    /// A part of a checkpoint.
    Checkpoint(CheckpointPart),
    /// The id of the log of which this one is a copy.
    CopyOf,
    /// A part of the erasure ledger, with erasures of this log.
    Ledger(LedgerName),
    /// The erasure ledger with which a restored log began.
    InheritedLedger,
    /// How far the standby with this id has purged its volume.
    Standby(ClusterId),
    /// The last [`Heartbeat`](crate::Heartbeat).
    Heartbeat,
    /// A part of a history file, after the first version of the manifest that lists it.
    History(u64, CheckpointPart),
    /// The genesis, with the log's recovery count. The count is in the name, so that reading it needs no key.
    Origin(u32),
    /// The values of consecutive slots.
    Slots(SlotsName),
    /// The replicated state at a snapshot point.
    Snapshot(Prefix),
    /// The marker of a member that has shut down.
    Stop(MemberId),
    /// The [`TakeoverMarker`](crate::TakeoverMarker) of the log with this id.
    Successor(ClusterId),
    /// The [`Termination`](crate::Termination) of an archive that its log has left.
    Termination,
    /// The last [`Verification`](crate::Verification).
    Verification,
    /// Says that a member has run on the volume with this fingerprint: see [`Archive::register_volume`](crate::Archive::register_volume).
    Volume(MemberId, u64),
}

/// Names a part of the erasure ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LedgerName {
    /// A prefix of the log that has all its erasures. It tells which branch they belong to.
    pub end: Prefix,
    /// A hash of the content, so that two writers never replace each other's records.
    pub(crate) content: u64,
    /// Whether it is the result of a merge, which has checked the branch of its inputs.
    pub(crate) is_merged: bool,
}

/// The slots of an object, and the position of the log after the last one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SlotsName {
    /// The last slot. It leads the name, so that a listing from an offset returns what is new.
    pub last: Slot,
    /// The first slot, at least 1.
    pub first: Slot,
    /// The last index.
    pub index: Index,
    /// The time of the newest entry.
    pub time: Time,
    /// Log time, in milliseconds.
    pub log_millis: u64,
    /// The trim point in force.
    pub base: Slot,
    /// The log digest before the first slot.
    pub parent: u64,
    /// The log digest after the last slot.
    pub digest: u64,
    /// Whether the object is large or the result of a merge, and so is not merged again.
    pub is_final: bool,
}

impl SlotsName {
    /// The name of an object with this content, which has at least one value and at most one for each slot of the log.
    pub(crate) fn of(slots: &Slots, is_final: bool) -> SlotsName {
        let slot = Slot(slots.end.slot.0.saturating_sub(slots.values.len() as u64));
        // The log digest is a sum over the slots, so the digest before the object follows by subtraction.
        let added = Prefix { slot, digest: 0 }.extend(&slots.values).digest;
        SlotsName::new(Prefix { slot, digest: slots.end.digest.wrapping_sub(added) }, &slots.end, is_final)
    }

    fn new(start: Prefix, end: &Position, is_final: bool) -> SlotsName {
        let Position { slot: last, index, time, log_millis, base, digest, chain: _ } = *end;
        let (first, parent) = (start.slot.next(), start.digest);
        SlotsName { last, first, index, time, log_millis, base, parent, digest, is_final }
    }

    /// The log before the object.
    pub(crate) fn start(&self) -> Prefix {
        Prefix { slot: self.first.previous(), digest: self.parent }
    }

    /// The log after the object.
    pub(crate) fn end(&self) -> Prefix {
        Prefix { slot: self.last, digest: self.digest }
    }

    /// Whether the name describes this position.
    pub(crate) fn ends_at(&self, position: &Position) -> bool {
        *self == SlotsName::new(self.start(), position, self.is_final)
    }
}

/// Names a branch of a forked archive: the log digest at the end of an object that no other branch has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BranchId(pub u64);

impl fmt::Display for BranchId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl std::str::FromStr for BranchId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<BranchId, &'static str> {
        let id = u64::from_str_radix(text, 16).ok().filter(|_| text.len() == 16);
        id.map(BranchId)
            .ok_or("a branch id has 16 hexadecimal digits, as `synod admin backup list` shows them")
    }
}

/// A part of a checkpoint. Parts are objects of their own, so that an upload resumes and needs no multipart API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CheckpointPart {
    /// The checkpoint's index.
    pub index: Index,
    digest: Digest,
    length: u64,
    number: u64,
}

impl CheckpointPart {
    /// All parts of a checkpoint, in order. An empty checkpoint has one.
    pub(crate) fn all(checkpoint: Checkpoint) -> impl Iterator<Item = CheckpointPart> {
        let Checkpoint { index, length, digest } = checkpoint;
        (0..length.div_ceil(PART_BYTES).max(1)).map(move |number| CheckpointPart {
            index,
            digest,
            length,
            number,
        })
    }

    pub(crate) fn checkpoint(&self) -> Checkpoint {
        Checkpoint { index: self.index, length: self.length, digest: self.digest }
    }

    /// The bytes of the checkpoint that this part holds.
    pub(crate) fn bytes(&self) -> std::ops::Range<u64> {
        let start = self.number.saturating_mul(PART_BYTES).min(self.length);
        start..(start + PART_BYTES).min(self.length)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Name::Checkpoint(CheckpointPart { index, digest, length, number }) => {
                write!(f, "checkpoints/{:020}-{digest}-{length}-{number}", index.0)
            }
            Name::History(version, CheckpointPart { index, digest, length, number }) => {
                write!(f, "history/{version:020}-{index}-{digest}-{length}-{number}")
            }
            Name::CopyOf => f.write_str("copy-of"),
            Name::Ledger(LedgerName { end, content, is_merged }) => {
                let kind = if *is_merged { "merged" } else { "small" };
                write!(f, "erasures/{:020}-{:016x}-{content:016x}-{kind}", end.slot.0, end.digest)
            }
            Name::InheritedLedger => f.write_str("erasures/inherited"),
            Name::Standby(cluster) => write!(f, "standbys/{cluster}"),
            Name::Heartbeat => f.write_str("heartbeat"),
            Name::Origin(recoveries) => write!(f, "origin-{recoveries}"),
            Name::Slots(SlotsName {
                last,
                first,
                index,
                time,
                log_millis,
                base,
                parent,
                digest,
                is_final,
            }) => {
                let kind = if *is_final { "final" } else { "small" };
                write!(f, "slots/{:020}-{first}-{index}-{}-{log_millis}-{base}-", last.0, time.0)?;
                write!(f, "{parent:016x}-{digest:016x}-{kind}")
            }
            Name::Snapshot(Prefix { slot, digest }) => {
                write!(f, "snapshots/{:020}-{digest:016x}", slot.0)
            }
            Name::Successor(cluster) => write!(f, "successors/{cluster}"),
            Name::Stop(member) => write!(f, "stops/{member}"),
            Name::Termination => f.write_str("termination"),
            Name::Verification => f.write_str("verification"),
            Name::Volume(member, fingerprint) => write!(f, "volumes/{member}-{fingerprint:016x}"),
        }
    }
}

/// A history file as the checkpoint with the same bytes.
pub(crate) fn as_checkpoint(file: &HistoryFile) -> Checkpoint {
    Checkpoint { index: file.through, length: file.length, digest: file.digest }
}

impl Name {
    /// Whether the object stays when the archive of a former log expires. None of these has an entry.
    pub(crate) fn is_permanent(&self) -> bool {
        matches!(self, Name::Successor(_) | Name::Ledger(_) | Name::InheritedLedger | Name::Standby(_))
    }

    /// The parts of a history file, in order.
    pub(crate) fn parts_of(file: &HistoryFile) -> impl Iterator<Item = Name> {
        CheckpointPart::all(as_checkpoint(file)).map(|part| Name::History(file.version, part))
    }

    /// The listed history file of which this object is a part.
    pub fn file_in(self, manifest: &Manifest) -> Option<&HistoryFile> {
        let Name::History(version, part) = self else { return None };
        manifest.files.iter().find(|file| file.version == version && as_checkpoint(file) == part.checkpoint())
    }

    /// Parses a path relative to the archive; `None` for an object that is not ours.
    pub fn parse(text: &str) -> Option<Name> {
        let number = |text: &str| text.parse().ok().filter(|number| *number <= MAX_NUMBER);
        let digest = |text: &str| u64::from_str_radix(text, 16).ok();
        let fields: Vec<&str> = text.split(['/', '-']).collect();
        let part = |fields: &[&str]| {
            let [index, digest, length, part] = *fields else { return None };
            Some(CheckpointPart {
                index: Index(number(index)?),
                digest: digest.parse().ok()?,
                length: number(length)?,
                number: number(part)?,
            })
        };
        let name = match fields[..] {
            ["checkpoints", ..] => Name::Checkpoint(part(&fields[1..])?),
            ["history", version, ..] => Name::History(number(version)?, part(&fields[2..])?),
            ["copy", "of"] => Name::CopyOf,
            ["erasures", "inherited"] => Name::InheritedLedger,
            ["erasures", slot, log_digest, content, kind] => Name::Ledger(LedgerName {
                end: Prefix { slot: Slot(number(slot)?), digest: digest(log_digest)? },
                content: digest(content)?,
                is_merged: kind == "merged",
            }),
            ["standbys", ..] => Name::Standby(text.split_once('/')?.1.parse().ok()?),
            ["heartbeat"] => Name::Heartbeat,
            ["origin", recoveries] => Name::Origin(recoveries.parse().ok()?),
            ["slots", last, first, index, time, log_millis, base, parent, log_digest, kind] => {
                Name::Slots(SlotsName {
                    last: Slot(number(last)?),
                    first: Slot(number(first).filter(|first| *first > 0 && Some(*first) <= number(last))?),
                    index: Index(number(index)?),
                    time: Time(number(time)?),
                    log_millis: number(log_millis)?,
                    base: Slot(number(base)?),
                    parent: digest(parent)?,
                    digest: digest(log_digest)?,
                    is_final: kind == "final",
                })
            }
            ["snapshots", slot, log_digest] => Name::Snapshot(Prefix {
                slot: Slot(number(slot).filter(|slot| *slot > 0)?),
                digest: digest(log_digest)?,
            }),
            ["successors", ..] => Name::Successor(text.split_once('/')?.1.parse().ok()?),
            ["stops", member] => Name::Stop(member.parse().ok()?),
            ["termination"] => Name::Termination,
            ["verification"] => Name::Verification,
            ["volumes", member, fingerprint] => Name::Volume(member.parse().ok()?, digest(fingerprint)?),
            _ => return None,
        };
        // Only the canonical spelling counts. Otherwise two objects could have one name, and a read would get the wrong one.
        (name.to_string() == text).then_some(name)
    }
}
