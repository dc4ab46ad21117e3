//! The operations on history.

use super::deletion::{FollowUp, Inventory, RestoreRecord};
use super::history::{Outcome, Progress};
use crate::model::encoding;
use crate::model::range::Range;
use crate::types::retention::Policy;
use crate::types::{Index, MemberId, Slot, Time};
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use minicbor::{Decode, Encode};

/// What a task does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum Work {
    /// Seals the entries up to the snapshot point at this slot.
    #[n(0)]
    Seal(#[n(0)] Slot),
    /// Rewrites the files that make up this range.
    #[n(1)]
    Rewrite(#[n(0)] Range),
}

/// A member's result of a task.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Report {
    /// The task's id.
    #[n(0)]
    pub task: u64,
    /// The member.
    #[n(1)]
    pub member: MemberId,
    /// The outcome, whose file is durable there; `None` if the task failed.
    #[n(2)]
    pub outcome: Option<Outcome>,
    /// The members that it is connected to. The commit waits for them, so that they need not fetch the file.
    #[n(3)]
    pub peers: Vec<MemberId>,
    /// Whether it has waited long enough, so that a quorum suffices.
    #[n(4)]
    pub is_overdue: bool,
}

/// The result of reading a file back from an archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct RemoteCheck {
    /// See [`ArchiveHold::destination`](crate::backup::ArchiveHold::destination).
    #[n(0)]
    pub destination: u64,
    /// The file's version.
    #[n(1)]
    pub version: u64,
    /// Whether it matches its digest.
    #[n(2)]
    pub is_intact: bool,
}

/// The missing entries that readers are to do without.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct AcceptedLoss {
    /// Those that the default retention has removed from these categories.
    #[n(0)]
    pub categories: Vec<String>,
    /// The same for types.
    #[n(1)]
    pub types: Vec<String>,
    /// Those of the files that were given up.
    #[n(2)]
    pub lost_files: bool,
}

/// An operation on history. One that is out of date has no effect.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum HistoryOperation {
    /// Replaces the retention rules.
    #[n(0)]
    SetPolicy(#[n(0)] Policy),
    /// Starts to purge all deletions so far.
    #[n(1)]
    Purge,
    /// Begins a task, unless one is in progress.
    #[n(2)]
    Begin(#[n(0)] Work),
    /// Reports on the task, and commits or abandons it if that decides it.
    #[n(3)]
    Report(#[n(0)] Box<Report>),
    /// Records what a member's volume has.
    #[n(4)]
    Progress(#[n(0)] MemberId, #[n(1)] Progress),
    /// Records that an archive has the listed files up to a version of the manifest.
    #[n(5)]
    Archived {
        /// See [`ArchiveHold::destination`](crate::backup::ArchiveHold::destination).
        #[n(0)]
        destination: u64,
        /// The version.
        #[n(1)]
        version: u64,
    },
    /// Records how far deletions have left an archive.
    #[n(6)]
    ArchivePurged {
        /// As for `Archived`.
        #[n(0)]
        destination: u64,
        /// See [`Deletions::archive_purged`](crate::history::Deletions::archive_purged).
        #[n(1)]
        through: Index,
    },
    /// Gives the wall-clock time to the recovery in the next slot, for its fencing epochs. No leader proposes it.
    #[n(7)]
    SetEpochTime(#[n(0)] Time),
    /// Records where a restored log has come from. Only a restore writes this.
    #[n(8)]
    Restored(#[n(0)] RestoreRecord),
    /// Records the archives and standbys in the log's directory.
    #[n(9)]
    Inventory(#[n(0)] Inventory),
    /// Records an administrator's confirmation that the copy with this name is destroyed.
    #[n(10)]
    ForgetCopy(#[n(0)] String),
    /// Gives up the lost files that make up this range.
    #[n(11)]
    Abandon(#[n(0)] Range),
    /// Lets readers continue without missing entries.
    #[n(12)]
    AcceptLoss(#[n(0)] AcceptedLoss),
    /// A step of the leader's follow-up work that needs no markers.
    #[n(13)]
    FollowUp(#[n(0)] FollowUp),
    /// Changes the settings of [`Tiering`](crate::history::Tiering).
    #[n(14)]
    SetTiering {
        /// Turning it off begins a recall.
        #[n(0)]
        is_enabled: bool,
        /// See [`Tiering::local_bytes`](crate::history::Tiering::local_bytes).
        #[n(1)]
        local_bytes: Option<u64>,
    },
    /// Records the state of a file's remote copy.
    #[n(15)]
    Checked(#[n(0)] RemoteCheck),
    /// Turns tiering off without a recall, at the end of a restore that has downloaded every file.
    #[n(16)]
    ResetTiering,
}

impl HistoryOperation {
    /// The encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        encoding::encode(self).len()
    }
}
