//! Inputs and outputs of the core.

pub use crate::admin::{AdminCommand, AdminOutcome};

use crate::log::{
    ApplyError, ChangeRejected, CommandError, Configuration, Entry, GenesisError, IdentityRejected,
    Operation, Reply, SettingsError,
};
use crate::messages::{Incoming, Outgoing, ViewId};
use crate::slot_record::SlotRecord;
use crate::space::{SpaceEvent, Volume};
use crate::status::MemberState;
use crate::storage::{Completed, WriteBatch};
use crate::types::{Ballot, ClusterId, Incarnation, Index, MemberId, RequestId, Slot, Time};
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;

/// An input of the core.
#[derive(Debug)]
pub enum Input {
    /// The deadline of [`crate::Node::next_deadline`] has passed.
    Timeout,
    /// A message arrived.
    Message(Incoming),
    /// The members at the addresses that this process was configured with, once every address has been reached. Without
    /// this input, a restart waits for the timeout of its handshake.
    ListedPeers(BTreeSet<MemberId>),
    /// A connection to a peer is open, and its greeting named this member.
    PeerConnected(MemberId),
    /// The connection to a peer broke.
    PeerDisconnected(MemberId),
    /// The connection to a peer broke, and its address refuses new ones: the process there is gone. This may
    /// be wrong. Any message of a leader and [`Input::PeerConnected`] withdraw it.
    PeerGone {
        /// The member whose process is gone.
        member: MemberId,
        /// Its incarnation, from the greeting of the broken connection.
        incarnation: Incarnation,
    },
    /// Writes became durable.
    Persisted(Completed),
    /// The response to [`Output::ReadView`].
    ViewRecords {
        /// The view that was read.
        view: ViewId,
        /// The next records, in ascending order.
        records: Vec<SlotRecord>,
        /// The view has no records after these.
        end: bool,
    },
    /// The response to [`Output::ReadSnapshot`].
    SnapshotRead {
        /// The snapshot's slot.
        slot: Slot,
        /// The snapshot's bytes; `None` if they cannot be read now. Damage is reported by
        /// [`Input::DamagedSnapshot`] instead.
        state: Option<Bytes>,
    },
    /// The record of this slot was found damaged on the disk, or is missing although the slot is known to be
    /// chosen.
    Damaged(Slot),
    /// The snapshot at this slot was found damaged on the disk, or is missing although it is listed.
    DamagedSnapshot(Slot),
    /// The peers whose disks are too full for appends. Leadership is transferred to them only if no other
    /// member can lead.
    FullDisks(BTreeSet<MemberId>),
    /// This member's volume, at the start and whenever its level of free space or its size has changed.
    Volume(Volume),
    /// A client's command, answered by [`Output::CommandReply`].
    Command {
        /// Chosen by the driver, unique while this incarnation lives.
        request: RequestId,
        /// The operation that the client asks for.
        operation: Operation,
    },
    /// Commands of one client, in order, each as in [`Input::Command`] and with its own response. Consecutive appends travel
    /// together, so a [`Input::Cancel`] may cancel several of them, or have no effect: cancel all or none.
    Group(Vec<(RequestId, Operation)>),
    /// The client cancelled a command, a read or an admin command. A command that was not proposed yet never will be.
    Cancel(RequestId),
    /// A client's read, answered by [`Output::ReadReady`].
    Read {
        /// Chosen by the driver, unique while this incarnation lives.
        request: RequestId,
        /// How fresh the read must be.
        consistency: Consistency,
    },
    /// An administrator's command, answered by [`Output::AdminReply`].
    Admin {
        /// Chosen by the driver, unique while this incarnation lives.
        request: RequestId,
        /// The command to carry out.
        command: AdminCommand,
    },
}

/// How fresh a read must be. A *sequential* read does not involve the core: it reads what is applied at this
/// member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consistency {
    /// Sees every append that was acknowledged before the read began.
    Linearizable,
    /// Sees every append that was acknowledged at least this long before the read began (docs:
    /// design/protocol.md, "Bounded staleness").
    StaleBounded(Duration),
}

/// Why a request was rejected. "Not appended" is certain where it says so.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// Not appended: no leader is known or reachable now.
    #[error("no leader right now: try again shortly")]
    NoLeader,
    /// A read was cancelled before the leader confirmed how far the log reaches.
    #[error("the deadline passed before the leader confirmed the read index: retry with a longer timeout")]
    NotConfirmed,
    /// The command was proposed, and this member can no longer learn whether it is chosen.
    #[error("the outcome is unknown: the request may have been applied, or may still be")]
    OutcomeUnknown,
    /// Not appended: the newest leadership is not the one that the command is fenced to.
    #[error(
        "the fence is outdated, the current fencing epoch is {epoch}: only the current leader may append"
    )]
    Fenced {
        /// The fencing epoch of the newest leadership.
        epoch: Slot,
    },
    /// Not appended: too many commands are waiting at this member.
    #[error("too many appends are waiting: slow down and try again")]
    Backpressure,
    /// Not appended: the voters that are up and have disk space are no quorum.
    #[error("too few members are up and have disk space")]
    QuorumFull,
    /// Not appended: the command exceeds a limit.
    #[error(transparent)]
    Invalid(#[from] CommandError),
    /// Not appended: its session or idempotency key is rejected.
    #[error(transparent)]
    Identity(#[from] IdentityRejected),
    /// The new settings are rejected.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// The state machine rejected it for another reason.
    #[error("{0}")]
    State(ApplyError),
    /// This member belongs to no cluster, or is not active in it.
    #[error("{}", .0.explanation())]
    NotActive(MemberState),
    /// The membership change is rejected.
    #[error(transparent)]
    Change(#[from] ChangeRejected),
    /// The learner to promote has not caught up.
    #[error("{member} has not caught up yet ({behind} slots behind): retry later")]
    NotCaughtUp {
        /// The learner.
        member: MemberId,
        /// Number of slots that its durable prefix is behind.
        behind: u64,
    },
    /// Only a leader can do this, and another member leads.
    #[error("{leader} is the leader: send the request there")]
    NotLeader {
        /// The current leader.
        leader: MemberId,
    },
    /// The request names another cluster.
    #[error("this member belongs to cluster {actual}")]
    OtherCluster {
        /// The cluster of this member.
        actual: ClusterId,
    },
    /// Initialize: the disk already holds another genesis.
    #[error("this member holds another genesis already: a disk is initialised once")]
    OtherGenesis,
    /// Initialize: the genesis does not list this member.
    #[error("the genesis does not list this member, {0}")]
    NotListed(MemberId),
    /// The genesis exceeds a limit.
    #[error(transparent)]
    Genesis(#[from] GenesisError),
    /// Not appended: the log's format level is too low.
    #[error(
        "this needs format level {needed}, and the log is at {actual}: when every member runs a version that reads it, \
         raise the level with `synod admin settings --format-level {needed}`"
    )]
    FormatLevel {
        /// The level that the request needs.
        needed: u32,
        /// The level in force.
        actual: u32,
    },
    /// The format level cannot rise: a member might be unable to read the log afterwards.
    #[error(
        "{member} has not recently reported that it reads format level {level}: run this version on every member, learners \
         included, wait until all are connected, and retry"
    )]
    NotEveryMember {
        /// A member that did not report that it reads the level.
        member: MemberId,
        /// The level that was requested, or the one in force.
        level: u32,
    },
    /// Not appended: no member could read the entry back unchanged.
    #[error("the entry could not be decoded after encoding, so nothing was appended: this is a bug in Synod")]
    Unreadable,
    /// No other member took over leadership in time.
    #[error("no other member took over the leadership: this member may still be the leader")]
    NotTransferred,
}

impl From<ApplyError> for Rejection {
    fn from(rejected: ApplyError) -> Rejection {
        match rejected {
            ApplyError::Fenced { epoch } => Rejection::Fenced { epoch },
            ApplyError::Identity(why) => Rejection::Identity(why),
            ApplyError::Invalid(why) => Rejection::Invalid(why),
            ApplyError::Settings(why) => Rejection::Settings(why),
            other => Rejection::State(other),
        }
    }
}

/// An output of the core.
#[derive(Debug)]
pub enum Output {
    /// Send this message; it may be lost.
    Send(Outgoing),
    /// Make this batch durable, in order, then answer with [`Input::Persisted`] (see
    /// [`crate::storage::commit`]).
    Persist(WriteBatch),
    /// Open a view of the records that are durable now.
    OpenView {
        /// The id that later outputs use for this view.
        view: ViewId,
    },
    /// Read records of a view, ascending from `from`: about `bytes` of values, but at least one record if there is
    /// one. Answered by [`Input::ViewRecords`].
    ReadView {
        /// The view to read.
        view: ViewId,
        /// The first slot to return.
        from: Slot,
        /// Stop before the values exceed this many bytes.
        bytes: usize,
    },
    /// Close this view: the core does not need it any more.
    CloseView(ViewId),
    /// Read a snapshot from the disk. Answered by [`Input::SnapshotRead`].
    ReadSnapshot {
        /// The snapshot's slot.
        slot: Slot,
    },
    /// A slot was applied; slots come in order, without a gap.
    Applied(Applied),
    /// A snapshot replaced the system state. This member's log has no entries up to the snapshot's index.
    Installed {
        /// The snapshot's slot.
        slot: Slot,
        /// The last index in it.
        index: Index,
    },
    /// The log now begins after this snapshot point. Records up to it may be deleted from this disk.
    Trimmed {
        /// The slot of the snapshot point.
        slot: Slot,
        /// The last index that was trimmed.
        index: Index,
    },
    /// The response to [`Input::Command`].
    CommandReply {
        /// The command that is answered.
        request: RequestId,
        /// Its result.
        outcome: Result<Reply, Rejection>,
    },
    /// The response to [`Input::Read`]. The applied state now covers every append acknowledged before the read.
    ReadReady {
        /// The read that is answered.
        request: RequestId,
        /// The last index that is applied at this member.
        outcome: Result<Index, Rejection>,
    },
    /// The response to [`Input::Admin`].
    AdminReply {
        /// The admin command that is answered.
        request: RequestId,
        /// Its result.
        outcome: Result<AdminOutcome, Rejection>,
    },
    /// The leader that this member knows has changed.
    LeaderChanged {
        /// The leader's ballot; `None` if no leader is known.
        leader: Option<Ballot>,
    },
    /// An event for the operator's log.
    Notice(Notice),
}

/// An applied slot. Its entries are those that [`synod_log::value::entries_added`] returns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// The slot.
    pub slot: Slot,
    /// The index of the first of `entries`, if there are any.
    pub first: Index,
    /// When the entries were proposed, if the log says so.
    pub time: Option<Time>,
    /// The application entries that the slot added to the log.
    pub entries: Vec<Entry>,
    /// The entries of rejected and duplicate appends: their positions among those of the batch, ascending from 0.
    pub skipped: Vec<u32>,
}

/// An event worth a line in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// This member started an election with this ballot.
    Campaigning(Ballot),
    /// This member leads; its LeaderStart is applied.
    Leading {
        /// The leader's ballot.
        ballot: Ballot,
        /// The fencing epoch.
        epoch: Slot,
    },
    /// This member stopped leading.
    SteppedDown {
        /// The ballot under which it led.
        ballot: Ballot,
        /// The reason.
        why: &'static str,
    },
    /// This leader transfers leadership, because appends waited for its disk and not for those of other voters.
    DiskSlow {
        /// The ballot under which it leads.
        ballot: Ballot,
        /// The member that shall lead.
        to: MemberId,
    },
    /// This leader transfers leadership, because another voter reaches a quorum much sooner.
    LinksSlow {
        /// The ballot under which it leads.
        ballot: Ballot,
        /// The member that shall lead.
        to: MemberId,
    },
    /// A quorum answers this leader's heartbeats, but not its Accept. It lets the others elect another leader.
    Stalled {
        /// The slot that is not chosen.
        slot: Slot,
    },
    /// A peer's log has other configurations than this member's, so its messages are ignored.
    Forked {
        /// The peer.
        peer: MemberId,
        /// The logs differ at or before this slot.
        slot: Slot,
    },
    /// This leader has decided something because of full disks.
    Space(SpaceEvent),
    /// A configuration was applied.
    Configured(Configuration),
    /// This member was removed, and its vote is no longer needed.
    Removed,
    /// This member's disk is behind the counters that its peers remember.
    Quarantined(String),
    /// The end of this member's WAL is unreadable, so it may have forgotten votes.
    Undecided,
    /// Whatever the unreadable end of the WAL held is settled.
    Decided {
        /// Whether there was no other voter to ask, so that the records were dropped unverified.
        alone: bool,
    },
    /// A record or a message has a wrong checksum.
    Damaged {
        /// The slot of the damaged value.
        slot: Slot,
        /// The sender of the message; `None` if the record is on this disk.
        from: Option<MemberId>,
    },
    /// The members' chains differ: at least one member applied the same log to a different result.
    Diverged {
        /// The slot at which they were compared.
        slot: Slot,
    },
    /// This member installed a snapshot instead of the log up to that slot.
    Installed {
        /// The snapshot's slot.
        slot: Slot,
        /// The member that sent it.
        from: MemberId,
    },
    /// A damaged record of this disk was replaced by an intact one.
    Healed {
        /// The record's slot.
        slot: Slot,
    },
    /// A snapshot on this disk is damaged.
    DamagedSnapshot {
        /// The snapshot's slot.
        slot: Slot,
        /// Whether it was replaced by an intact one. If not, it was not read when this member started, and
        /// stays damaged until a trim deletes it.
        healed: bool,
    },
    /// This member gives no vote to a peer's proposal, because it could not apply the value.
    Unreadable {
        /// The proposal's slot.
        slot: Slot,
        /// The leader that proposed it.
        from: MemberId,
        /// Whether it was received before. Duplicates are counted, but logged only once.
        again: bool,
    },
    /// A command was rejected just before it was proposed, because its bytes could not be read back unchanged.
    NotProposed {
        /// The slot that it would have had.
        slot: Slot,
    },
    /// This leader cannot read a value that others accepted and that may be chosen. It proposes nothing from
    /// that slot on until enough members have reported.
    Withheld {
        /// The value's slot.
        slot: Slot,
    },
    /// A chosen value cannot be decoded. This member halts rather than guess.
    Undecodable {
        /// The value's slot.
        slot: Slot,
    },
}
