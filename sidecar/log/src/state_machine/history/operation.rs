//! The operations on history, and their encoding.

use super::copies::{Inventory, RestoreRecord};
use super::follow_up::FollowUp;
use super::state::Progress;
use crate::codec::{DecodeError, Reader, Writer};
use crate::history::stored::{Stored, stored};
use crate::history::{Outcome, Policy, Range};
use crate::types::{Index, MemberId, Slot, Time};
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

const SET_POLICY: u8 = 96;
const PURGE: u8 = 97;
const SEAL: u8 = 98;
const REWRITE: u8 = 99;
const REPORT: u8 = 100;
const PROGRESS: u8 = 101;
const ARCHIVED: u8 = 102;
const ARCHIVE_PURGED: u8 = 103;
const ABANDON: u8 = 104;
const SET_TIERING: u8 = 105;
const CHECKED: u8 = 106;
const RESET_TIERING: u8 = 107;
const FOLLOW_UP: u8 = 108;
const ACCEPT_LOSS: u8 = 109;
const RESTORED: u8 = 122;
const INVENTORY: u8 = 123;
const FORGET_COPY: u8 = 124;
const SET_EPOCH_TIME: u8 = 125;

/// What a task does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// Seals the entries up to the snapshot point at this slot.
    Seal(Slot),
    /// Rewrites the files that make up this range.
    Rewrite(Range),
}

/// A member's result of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The task's id.
    pub task: u64,
    /// The member.
    pub member: MemberId,
    /// The outcome, whose file is durable there; `None` if the task failed.
    pub outcome: Option<Outcome>,
    /// The members that it is connected to. The commit waits for them, so that they need not fetch the file.
    pub peers: Vec<MemberId>,
    /// Whether it has waited long enough, so that a quorum suffices.
    pub is_overdue: bool,
}
stored!(Report: task, member, outcome, peers, is_overdue);

/// The result of reading a file back from an archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemoteCheck {
    /// See [`ArchiveHold::destination`](crate::state_machine::ArchiveHold::destination).
    pub destination: u64,
    /// The file's version.
    pub version: u64,
    /// Whether it matches its digest.
    pub is_intact: bool,
}
stored!(RemoteCheck: destination, version, is_intact);

/// The missing entries that readers are to do without.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AcceptedLoss {
    /// Those that the default retention removed before these categories had their rules.
    pub categories: Vec<String>,
    /// The same for types.
    pub types: Vec<String>,
    /// Those of the files that were given up.
    pub lost_files: bool,
}
stored!(AcceptedLoss: categories, types, lost_files);

/// An operation on history. One that is out of date has no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HistoryOperation {
    /// Replaces the retention rules.
    SetPolicy(Policy),
    /// Starts to purge all deletions so far.
    Purge,
    /// Begins a task, unless one is in progress.
    Begin(Work),
    /// Reports on the task, and commits or abandons it if that decides it.
    Report(Box<Report>),
    /// Records what a member's volume has.
    Progress(MemberId, Progress),
    /// Records that an archive has the listed files up to a version of the manifest.
    Archived {
        /// See [`ArchiveHold::destination`](crate::state_machine::ArchiveHold::destination).
        destination: u64,
        /// The version.
        version: u64,
    },
    /// Records how far deletions have left an archive.
    ArchivePurged {
        /// As for `Archived`.
        destination: u64,
        /// See [`Deletions::archive_purged`](super::Deletions::archive_purged).
        through: Index,
    },
    /// Gives the wall-clock time to the recovery in the next slot, for its fencing epochs. No leader proposes it.
    SetEpochTime(Time),
    /// Records where a restored log has come from. Only a restore writes this.
    Restored(RestoreRecord),
    /// Records the archives and standbys in the log's directory.
    Inventory(Inventory),
    /// Records an administrator's confirmation that the copy with this name is destroyed.
    ForgetCopy(String),
    /// Gives up the lost files that make up this range.
    Abandon(Range),
    /// Lets readers continue without missing entries.
    AcceptLoss(AcceptedLoss),
    /// A step of the leader's follow-up work that needs no markers.
    FollowUp(FollowUp),
    /// Changes the settings of [`Tiering`](super::Tiering).
    SetTiering {
        /// Turning it off begins a recall.
        is_enabled: bool,
        /// See [`Tiering::local_bytes`](super::Tiering::local_bytes).
        local_bytes: Option<u64>,
    },
    /// Records the state of a file's remote copy.
    Checked(RemoteCheck),
    /// Turns tiering off without a recall, at the end of a restore that has downloaded every file.
    ResetTiering,
}

impl HistoryOperation {
    /// The encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        let mut w = Writer::default();
        self.write(&mut w);
        w.finish().len()
    }

    pub(crate) fn write(&self, w: &mut Writer) {
        fn tagged(w: &mut Writer, tag: u8, first: &impl Stored) {
            w.u8(tag);
            first.write(w);
        }
        match self {
            Self::SetPolicy(policy) => tagged(w, SET_POLICY, policy),
            Self::Purge => w.u8(PURGE),
            Self::Begin(Work::Seal(slot)) => tagged(w, SEAL, slot),
            Self::Begin(Work::Rewrite(range)) => tagged(w, REWRITE, range),
            Self::Report(report) => tagged(w, REPORT, &**report),
            Self::Progress(member, progress) => {
                tagged(w, PROGRESS, member);
                progress.write(w);
            }
            Self::Archived { destination, version } => {
                tagged(w, ARCHIVED, destination);
                version.write(w);
            }
            Self::ArchivePurged { destination, through } => {
                tagged(w, ARCHIVE_PURGED, destination);
                through.write(w);
            }
            Self::SetEpochTime(time) => tagged(w, SET_EPOCH_TIME, time),
            Self::Restored(record) => tagged(w, RESTORED, record),
            Self::Inventory(inventory) => tagged(w, INVENTORY, inventory),
            Self::ForgetCopy(name) => tagged(w, FORGET_COPY, name),
            Self::Abandon(range) => tagged(w, ABANDON, range),
            Self::AcceptLoss(loss) => tagged(w, ACCEPT_LOSS, loss),
            Self::FollowUp(step) => tagged(w, FOLLOW_UP, step),
            Self::SetTiering { is_enabled, local_bytes } => {
                tagged(w, SET_TIERING, is_enabled);
                local_bytes.write(w);
            }
            Self::Checked(check) => tagged(w, CHECKED, check),
            Self::ResetTiering => w.u8(RESET_TIERING),
        }
    }

    pub(crate) fn read(tag: u8, r: &mut Reader) -> Result<Self, DecodeError> {
        Ok(match tag {
            SET_POLICY => Self::SetPolicy(Stored::read(r)?),
            PURGE => Self::Purge,
            SEAL => Self::Begin(Work::Seal(Stored::read(r)?)),
            REWRITE => Self::Begin(Work::Rewrite(Stored::read(r)?)),
            REPORT => Self::Report(Report::read(r)?.into()),
            PROGRESS => Self::Progress(Stored::read(r)?, Stored::read(r)?),
            ARCHIVED => Self::Archived { destination: Stored::read(r)?, version: Stored::read(r)? },
            ARCHIVE_PURGED => {
                Self::ArchivePurged { destination: Stored::read(r)?, through: Stored::read(r)? }
            }
            SET_EPOCH_TIME => Self::SetEpochTime(Stored::read(r)?),
            RESTORED => Self::Restored(Stored::read(r)?),
            INVENTORY => Self::Inventory(Stored::read(r)?),
            FORGET_COPY => Self::ForgetCopy(Stored::read(r)?),
            ABANDON => Self::Abandon(Stored::read(r)?),
            ACCEPT_LOSS => Self::AcceptLoss(Stored::read(r)?),
            FOLLOW_UP => Self::FollowUp(Stored::read(r)?),
            SET_TIERING => Self::SetTiering { is_enabled: Stored::read(r)?, local_bytes: Stored::read(r)? },
            CHECKED => Self::Checked(Stored::read(r)?),
            RESET_TIERING => Self::ResetTiering,
            _ => return Err(DecodeError::Unknown { what: "operation", found: tag.into() }),
        })
    }
}
