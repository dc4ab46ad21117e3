//! Everything that can happen to the simulated members, as typed events.
//!
//! A run is a list of steps, generated randomly or read from a file. A step that is impossible when its time
//! comes (a crash of a stopped process, a message that is not in transit) does nothing. So every part of a
//! list is also a valid list, which shrinking needs.

use crate::coverage::MessageKind;
use crate::random::nanos;
use crate::streams::requests::{Events, QueueRequest};
use crate::wal::WalDamage;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use synod_log::{ElectionSettings, Settings};

/// An event and its simulated time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// Nanoseconds of simulated time since the run began.
    pub at: u64,
    /// The event.
    #[serde(flatten)]
    pub action: Action,
}

/// An event. Members are identified by the number of their id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "snake_case")]
pub enum Action {
    /// An empty volume is created.
    Add {
        /// The volume's member.
        member: u64,
    },
    /// A process starts on a volume.
    Start {
        /// The member.
        member: u64,
        /// Seed of the core's random timeouts.
        seed: u64,
        /// What its clock shows at simulated time 0, in nanoseconds.
        offset: u64,
        /// How much faster than simulated time its clock runs, in parts per million.
        drift: i64,
    },
    /// The searches of a member's tag index end.
    Search {
        /// The member.
        member: u64,
    },
    /// An actor of the workloads acts at a member.
    Turn {
        /// The member.
        member: u64,
        /// The actor.
        actor: Actor,
        /// Random number that determines what it does, given the member's state.
        chance: u64,
    },
    /// A process dies.
    Crash {
        /// The member.
        member: u64,
        /// How many batches of the unfinished transaction are on disk afterwards.
        kept: usize,
        /// Whether the last record of these is torn.
        torn: bool,
    },
    /// One end of a connection sees it open.
    Connect {
        /// The member at this end.
        member: u64,
        /// The member at the other end.
        peer: u64,
    },
    /// One end of a connection sees it break.
    Disconnect {
        /// The member at this end.
        member: u64,
        /// The member at the other end.
        peer: u64,
    },
    /// A broken connection cannot be opened again, because the address refuses it.
    ConnectionRefused {
        /// The member that tries to connect.
        member: u64,
        /// The member that was at the address.
        peer: u64,
        /// The incarnation of that member.
        incarnation: u64,
    },
    /// A message arrives.
    Deliver {
        /// The sender.
        from: u64,
        /// The receiver.
        to: u64,
        /// The kind of the message.
        kind: MessageKind,
        /// Position among the messages of this kind on this link that are in transit, oldest first.
        nth: usize,
        /// Whether a copy stays in transit, which arrives later or is lost.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        again: bool,
    },
    /// A message is lost.
    Drop {
        /// The sender.
        from: u64,
        /// The receiver.
        to: u64,
        /// The kind of the message.
        kind: MessageKind,
        /// As in Deliver.
        nth: usize,
    },
    /// A member's timer fires.
    Wake {
        /// The member.
        member: u64,
    },
    /// The unfinished transaction becomes durable, and the member is notified.
    Synced {
        /// The member.
        member: u64,
    },
    /// The disk answers the oldest read of a view.
    Read {
        /// The member.
        member: u64,
        /// Maximum number of records.
        records: usize,
    },
    /// A client calls a member.
    Call {
        /// The client.
        client: usize,
        /// The member.
        member: u64,
        /// The id of the call at that member.
        request: u64,
        /// The requested operation.
        operation: Operation,
    },
    /// A client cancels a call.
    Cancel {
        /// The client.
        client: usize,
        /// The id of the call.
        request: u64,
    },
    /// An operator calls a member.
    Admin {
        /// The member.
        member: u64,
        /// The id of the call at that member.
        request: u64,
        /// The command.
        command: Command,
    },
    /// A volume is destroyed, together with the process on it.
    Destroy {
        /// The member.
        member: u64,
    },
    /// A bit of a stored record flips.
    Flip {
        /// The member with the disk.
        member: u64,
        /// The record's slot.
        slot: u64,
    },
    /// The bit of a stored record that says whether it is chosen flips.
    FlipFlag {
        /// The member with the disk.
        member: u64,
        /// The record's slot.
        slot: u64,
    },
    /// A stored record that the disk knows to be chosen disappears.
    Lose {
        /// The member with the disk.
        member: u64,
        /// The record's slot.
        slot: u64,
    },
    /// One bit of a member's files flips.
    FlipByte {
        /// The member.
        member: u64,
        /// Random number that determines the file and the position in it.
        chance: u64,
    },
    /// A scrubber finds a damaged or missing record.
    Scrub {
        /// The member with the disk.
        member: u64,
        /// The record's slot.
        slot: u64,
    },
    /// A record is also written in the place of another.
    Misdirect {
        /// The member with the disk.
        member: u64,
        /// The slot of the record.
        slot: u64,
        /// The slot of the record that it replaces.
        over: u64,
    },
    /// From now on, syncs are acknowledged but not durable.
    LoseSyncs {
        /// The member with the disk.
        member: u64,
    },
    /// Syncs are durable again, including the earlier ones.
    KeepSyncs {
        /// The member with the disk.
        member: u64,
    },
    /// A copy of the volume is saved.
    Copy {
        /// The member.
        member: u64,
    },
    /// The volume of a stopped member is replaced by the earlier copy.
    Restore {
        /// The member.
        member: u64,
    },
    /// The end of a stopped member's WAL is damaged.
    DamageWal {
        /// The member.
        member: u64,
        /// The kind of damage.
        damage: WalDamage,
        /// Random number that determines its position.
        chance: u64,
    },
    /// A second process starts on a copy of a member's volume, sends its first messages, and ends.
    StartCopy {
        /// The member.
        member: u64,
        /// Seed of that process's core.
        seed: u64,
    },
    /// The state of a stopped member changes, and no checksum shows it.
    Diverge {
        /// The member.
        member: u64,
    },
    /// Something happens to a member's free space.
    Space {
        /// The member.
        member: u64,
        /// What happens.
        action: SpaceAction,
    },
    /// A clock jumps forward.
    Jump {
        /// The member.
        member: u64,
        /// Length of the jump, in nanoseconds.
        by: u64,
    },
    /// Explains the next steps; it has no effect on the members.
    Note {
        /// The member that the note is about; 0 for all.
        member: u64,
        /// The note.
        text: String,
    },
}

/// Who acts in an [`Action::Turn`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Actor {
    /// A client makes a request of one of the workloads.
    Client,
    /// The member does its background work.
    Maintenance,
    /// The member's wall clock jumps.
    WrongClock,
    /// The true time jumps forward.
    Outage,
    /// An administrator brings the workloads to their end.
    Cleanup,
}

/// A client's operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
pub enum Operation {
    /// Append entries.
    Append {
        /// Identifies the call among those of its client.
        number: u64,
        /// Number of entries.
        entries: usize,
        /// The expected last index, if the append is conditional.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        expected: Option<u64>,
        /// Distinguishes a retry from a new call.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        identity: Option<Identity>,
        /// The entries' tags, and the preconditions.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        events: Option<Events>,
    },
    /// Use a queue.
    Queue {
        /// Its number.
        queue: u64,
        /// The request.
        request: QueueRequest,
    },
    /// Read linearizably.
    Read,
    /// Read with bounded staleness.
    ReadStale {
        /// The bound, in nanoseconds.
        bound: u64,
    },
    /// Open a session.
    OpenSession,
    /// Move the client's consumer to the last index that it has seen.
    SetConsumer {
        /// The new position.
        index: u64,
    },
    /// Register a saved state of the application.
    SaveCheckpoint {
        /// The index of the state.
        index: u64,
    },
    /// Change the settings.
    ChangeSettings {
        /// The settings version that the change is based on.
        version: u64,
        /// The new settings.
        wanted: RequestedSettings,
    },
}

/// The settings that a client requests; all others have their defaults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestedSettings {
    /// Heartbeat interval, in nanoseconds.
    pub heartbeat: u64,
    /// Election timeout, in nanoseconds.
    pub timeout: u64,
    /// Whether leaders read locally under a lease.
    pub leases: bool,
    /// Number of entries that the log retains; `None` for all.
    pub retention: Option<u64>,
    /// Number of slots between two comparisons of chains.
    pub chain_interval: u32,
    /// Maximum number of records in the session table.
    pub session_rows: u32,
    /// Log time after which an idle session expires, in nanoseconds.
    pub session_idle: u64,
    /// The format level that entries may use.
    #[serde(default = "newest_level")]
    pub format_level: u32,
    /// Settings of runs with streams; `None` for their defaults.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub streams: Option<StreamSettings>,
    /// Settings of runs with workloads; `None` for their defaults.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<HistorySettings>,
}

/// The settings by which entries are sealed and expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistorySettings {
    /// The default retention's age, in nanoseconds.
    pub age: Option<u64>,
    /// The distance between two seals, in bytes.
    pub seal_bytes: u64,
}

/// The settings of runs with streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamSettings {
    /// Number of terms in the conflict window.
    pub conflict_window: u32,
    /// Log time for which keyed entries are not trimmed, in nanoseconds.
    pub deduplication_window: u64,
}

fn newest_level() -> u32 {
    Settings::FORMAT_LEVEL
}

impl RequestedSettings {
    /// Returns the requestable part of a member's settings.
    pub fn of(settings: &Settings) -> RequestedSettings {
        RequestedSettings {
            heartbeat: nanos(settings.election.heartbeat),
            timeout: nanos(settings.election.timeout),
            leases: settings.leases,
            retention: settings.retention.entries,
            chain_interval: settings.chain_interval,
            session_rows: settings.limits.session_rows,
            session_idle: nanos(settings.limits.session_idle),
            format_level: settings.format_level,
            history: (settings.seal_bytes != Settings::default().seal_bytes).then(|| HistorySettings {
                age: settings.retention.age.map(nanos),
                seal_bytes: settings.seal_bytes,
            }),
            streams: (settings.conflict_window != Settings::default().conflict_window).then(|| {
                StreamSettings {
                    conflict_window: settings.conflict_window,
                    deduplication_window: nanos(settings.deduplication_window),
                }
            }),
        }
    }

    /// Converts them to the core's settings.
    pub fn settings(&self) -> Settings {
        let mut settings = Settings {
            leases: self.leases,
            chain_interval: self.chain_interval,
            format_level: self.format_level,
            election: ElectionSettings {
                heartbeat: Duration::from_nanos(self.heartbeat),
                timeout: Duration::from_nanos(self.timeout),
            },
            ..Settings::default()
        };
        settings.retention.entries = self.retention;
        if let Some(history) = self.history {
            settings.retention.age = history.age.map(Duration::from_nanos);
            settings.seal_bytes = history.seal_bytes;
        }
        settings.limits.session_rows = self.session_rows;
        settings.limits.session_idle = Duration::from_nanos(self.session_idle);
        // Every run has keys, and the defaults would keep them from being trimmed for as long as it lasts.
        let streams =
            self.streams.unwrap_or(StreamSettings { conflict_window: 64, deduplication_window: 200_000_000 });
        settings.conflict_window = streams.conflict_window;
        settings.deduplication_window = Duration::from_nanos(streams.deduplication_window);
        settings
    }
}

/// The identity of an append, which its client retries until it knows the outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Identity {
    /// By its sequence number in the client's session.
    Session {
        /// The session's id.
        session: u64,
        /// The sequence number.
        sequence: u64,
    },
    /// By a unique key.
    Key {
        /// An index that the client had seen when it chose the key.
        minted: u64,
    },
}

/// An operator's command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "command", rename_all = "snake_case")]
pub enum Command {
    /// Form the cluster of this run.
    Initialize,
    /// Wait to be added to the cluster.
    Join,
    /// Change the membership.
    Change {
        /// The configuration version that the change is based on.
        version: u64,
        /// The id of the operation; a retry has the same one.
        operation: u64,
        /// The change.
        change: Change,
        /// The member that the change concerns.
        subject: u64,
        /// Length of a new member's name, in bytes; `None` for a normal name.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        name: Option<u32>,
    },
    /// Transfer leadership.
    Transfer {
        /// The next leader; `None` for the most suitable one.
        to: Option<u64>,
    },
    /// Prepare to stop.
    PrepareStop,
}

/// A kind of membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// Add a learner.
    AddLearner,
    /// Make a learner a voter.
    Promote,
    /// Remove a member.
    Remove,
    /// Make a voter a learner.
    Demote,
}

/// An event that concerns a member's volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SpaceAction {
    /// The member measures its free space.
    Measure,
    /// From now on, another program takes this many bytes of the volume.
    Fill(u64),
    /// The volume grows so far that it never fills.
    Grow,
    /// An administrator registers a consumer at the end of the log.
    AddConsumer {
        /// The id of the request.
        request: u64,
        /// The consumer's name.
        name: String,
    },
    /// An administrator removes a consumer.
    RemoveConsumer {
        /// The id of the request.
        request: u64,
        /// The consumer's name.
        name: String,
    },
    /// An administrator puts all streams under the default retention.
    TruncateStreams {
        /// The id of the request.
        request: u64,
    },
    /// An administrator lowers the retention to one entry.
    RetainOne {
        /// The id of the request.
        request: u64,
    },
}
