//! Settings that every member must apply alike and that an administrator may change. They are replicated and
//! versioned, and a log entry changes them (docs: design/appends.md, "Sessions": limits are part of the replicated
//! configuration, never a flag).

use core::time::Duration;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// Maximum size of an application entry, in bytes: its payload plus its headers as they are stored.
pub const ENTRY_BYTES: usize = 1 << 20;
/// Maximum size of the entries of one call, and of one slot's batch, in bytes.
pub const BATCH_BYTES: usize = 1 << 20;
/// Maximum number of rows in the session table.
pub const SESSION_ROWS: usize = 1_000_000;
/// Maximum number of terms in the conflict window.
pub const CONFLICT_WINDOW: usize = 32_768;

/// The default and the highest distance between two seals, in bytes.
pub const SEAL_BYTES: u64 = 64 << 20;
/// The longest duration that settings may have: 100 years. In nanoseconds it fits into 64 bits.
pub const MAX_DURATION: Duration = Duration::from_secs(100 * 365 * 24 * 3_600);

/// With 20 ms, a leader whose disk needs 20 ms for a sync still sends its heartbeats in time, and ten
/// heartbeats leave enough time for an election and for the entry that changes these settings back.
const MIN_HEARTBEAT: Duration = Duration::from_millis(20);
/// After a leader is lost, the log may have none for up to two timeouts.
const MAX_ELECTION_TIMEOUT: Duration = Duration::from_secs(60);

/// Election timing. It is replicated, so that all members use the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ElectionSettings {
    /// Interval of the leader's heartbeats; at least 20 ms. Default 100 ms.
    #[n(0)]
    pub heartbeat: Duration,
    /// How long a follower waits for a silent leader before it campaigns, and the longest lease; 10
    /// heartbeats to 60 s. Default 1 s.
    #[n(1)]
    pub timeout: Duration,
}

impl Default for ElectionSettings {
    fn default() -> Self {
        ElectionSettings { heartbeat: Duration::from_millis(100), timeout: Duration::from_secs(1) }
    }
}

impl ElectionSettings {
    /// Checks requested timing.
    ///
    /// # Errors
    /// If it is out of bounds.
    pub fn validate(&self) -> Result<(), SettingsError> {
        let ElectionSettings { heartbeat, timeout } = *self;
        if heartbeat < MIN_HEARTBEAT || timeout < heartbeat * 10 || timeout > MAX_ELECTION_TIMEOUT {
            return Err(SettingsError::Election);
        }
        Ok(())
    }
}

/// Limits that decide how an entry is applied. They lie within the bounds above.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// Maximum payload of an entry, in bytes. The default, [`ENTRY_BYTES`], is also the highest
    /// value.
    #[n(0)]
    pub entry_bytes: u32,
    /// Maximum payload of a call, in bytes. The default, [`BATCH_BYTES`], is also the highest value.
    #[n(1)]
    pub request_bytes: u32,
    /// Maximum number of sessions, remembered calls and idempotency keys together. Default 100,000.
    #[n(2)]
    pub session_rows: u32,
    /// A session expires when it was not used for this long, in log time. Default 1 h.
    #[n(3)]
    pub session_idle: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            entry_bytes: ENTRY_BYTES as u32,
            request_bytes: BATCH_BYTES as u32,
            session_rows: 100_000,
            session_idle: Duration::from_secs(3_600),
        }
    }
}

/// The default retention, for entries without a rule. Those beyond any of these bounds may be removed; without a bound none are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Retention {
    /// Number of newest entries to keep.
    #[n(0)]
    pub entries: Option<u64>,
    /// Bytes of the newest entries to keep, as their slots store them.
    #[n(1)]
    pub bytes: Option<u64>,
    /// Maximum age of the entries to keep, in log time.
    #[n(2)]
    pub age: Option<Duration>,
}

/// The settings in force after an applied slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Settings {
    /// 1 in the genesis, raised by 1 with each change.
    #[n(0)]
    pub version: u64,
    /// Election timing.
    #[n(1)]
    pub election: ElectionSettings,
    /// Whether leaders read locally under a lease. Default false, since leases trust the rates of clocks.
    #[n(2)]
    pub leases: bool,
    /// How far the clock rates of two members may differ, in percent. The leader shortens its leases by it.
    /// Default 5, at most 20.
    #[n(3)]
    pub clock_drift_percent: u32,
    /// Limits of entries, calls and sessions.
    #[n(4)]
    pub limits: Limits,
    /// What the log keeps.
    #[n(5)]
    pub retention: Retention,
    /// Entries with an idempotency key are kept for at least this long, in log time, whatever the retention. Default
    /// 10 minutes.
    #[n(6)]
    pub deduplication_window: Duration,
    /// Number of terms in the conflict window. The default, [`CONFLICT_WINDOW`], is also the highest value; simulations
    /// lower it.
    #[n(7)]
    pub conflict_window: u32,
    /// Bytes of slots after which their entries are sealed into a history file; at most a sixteenth of the volume counts.
    /// The default, [`SEAL_BYTES`], is also the highest value.
    #[n(8)]
    pub seal_bytes: u64,
    /// Number of slots between two points at which members compare their chains. Default 1,024.
    #[n(9)]
    pub chain_interval: u32,
    /// The format level that entries may use; it never falls.
    #[n(10)]
    pub format_level: u32,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            version: 1,
            election: ElectionSettings::default(),
            leases: false,
            clock_drift_percent: 5,
            limits: Limits::default(),
            retention: Retention::default(),
            deduplication_window: Duration::from_secs(600),
            conflict_window: CONFLICT_WINDOW as u32,
            seal_bytes: SEAL_BYTES,
            chain_interval: 1_024,
            format_level: Settings::FORMAT_LEVEL,
        }
    }
}

/// Why settings are rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    /// Election timing that is too short for a slow disk or link, or that leaves the log without a leader for
    /// too long.
    #[error(
        "a heartbeat must be at least 20 ms, and the election timeout between ten heartbeats and 60 s: with less, a slow \
         disk or link causes repeated elections; with more, there is no leader for minutes after a failure"
    )]
    Election,
    /// The size limit of an entry is out of range.
    #[error("the size limit of an entry must be between 1 and {ENTRY_BYTES} bytes")]
    EntryBytes,
    /// The size limit of a request is out of range.
    #[error("the size limit of a request must be between that of an entry and {BATCH_BYTES} bytes")]
    RequestBytes,
    /// The size of the session table is out of range.
    #[error("session rows must be between 16 and {SESSION_ROWS}")]
    SessionRows,
    /// The idle timeout of sessions is out of range.
    #[error("the idle time of a session must be between 1 s and 100 years")]
    SessionIdle,
    /// A retention that is out of range.
    #[error("a retention must be below 2^64 - 1 entries or bytes, and at most 100 years")]
    Retention,
    /// A deduplication window that is too long.
    #[error("the deduplication window is at most 100 years")]
    DeduplicationWindow,
    /// A conflict window that is out of range.
    #[error("the conflict window has 1 to {CONFLICT_WINDOW} terms")]
    ConflictWindow,
    /// A distance between seals that is out of range.
    #[error("the distance between seals must be between 1 KiB and 64 MiB")]
    SealBytes,
    /// A clock drift that is too large for leases.
    #[error("the clock drift must be between 0 and 20 percent")]
    ClockDrift,
    /// An interval of the chain comparison out of range.
    #[error("the chain interval must be between 1 and 1,048,576 slots")]
    ChainInterval,
    /// The change is based on another version than the one in force.
    #[error("the settings are at version {actual} now: read them again and retry")]
    VersionConflict {
        /// The version in force.
        actual: u64,
    },
    /// A format level that is lower, more than one higher, or not readable by this program.
    #[error("the format level is {actual} and rises by one at a time, when every member can read it")]
    FormatLevel {
        /// The level in force.
        actual: u32,
    },
}

impl Settings {
    /// The newest format level, which new logs have. The versions before 0.4.0 used the levels up to 10.
    pub const FORMAT_LEVEL: u32 = 13;
    /// The oldest format level that this program can read: that of 0.4.0.
    pub const MIN_FORMAT_LEVEL: u32 = 11;
    /// The level of 0.5.0, from which a queue may have a `dead_letter_ttl`.
    pub const DEAD_LETTER_TTL_LEVEL: u32 = 12;
    /// The level from which a queue ignores the timers of an abandoned file that a request in flight still carries.
    pub const LOST_TIMERS_LEVEL: u32 = 12;
    /// The level from which an automatic purge spares the newest deletions.
    pub const PARTIAL_PURGE_LEVEL: u32 = 13;
    /// The level of 0.6.0, from which the log registers machines, and a purge removes the checkpoints from before an erasure.
    pub const MACHINES_LEVEL: u32 = 13;
    /// The level from which a claim gets only the jobs that its worker has declared.
    pub const DECLARATIONS_LEVEL: u32 = 13;
    /// The level from which every dead letter has the time of its death.
    pub const TIME_OF_DEATH_LEVEL: u32 = 13;
    /// From this level on, entries of the type `synod.transient` expire without a rule.
    pub const TRANSIENT_LEVEL: u32 = 13;
    /// From this level on, a job whose handler hangs is not delivered again while its worker waits for that handler.
    pub const STOP_TIME_LEVEL: u32 = 13;
    /// The level from which a cancellation or a retry can require that its jobs are in a state.
    pub const JOB_STATUS_LEVEL: u32 = 13;
    /// The level from which a voter can become a learner.
    pub const DEMOTE_VOTER_LEVEL: u32 = 13;
    /// A level that stands for that of the next version in tests of upgrades (docs: design/compatibility.md, "The test level").
    pub const TEST_FORMAT_LEVEL: u32 = Settings::FORMAT_LEVEL + 1;
    /// The highest format level that this build can decode. Only a build with debug assertions has the test level.
    pub const MAX_FORMAT_LEVEL: u32 =
        if cfg!(debug_assertions) { Settings::TEST_FORMAT_LEVEL } else { Settings::FORMAT_LEVEL };

    /// Checks requested settings. Every member can read back valid ones unchanged.
    ///
    /// # Errors
    /// Returns the first bound that is exceeded.
    pub fn validate(&self) -> Result<(), SettingsError> {
        self.election.validate()?;
        self.check_readable()?;
        let Retention { entries, bytes, age } = self.retention;
        let counts = [entries, bytes].into_iter().flatten();
        if counts.max() == Some(u64::MAX) || age.is_some_and(|age| age > MAX_DURATION) {
            return Err(SettingsError::Retention);
        }
        if self.limits.session_idle > MAX_DURATION {
            return Err(SettingsError::SessionIdle);
        }
        Ok(())
    }

    /// Checks the bounds that all versions have in common: every version can read settings within them, and
    /// decides alike by them.
    pub fn check_readable(&self) -> Result<(), SettingsError> {
        let ElectionSettings { heartbeat, timeout } = self.election;
        let spans = Duration::from_millis(1)..=Duration::from_secs(3_600);
        if !spans.contains(&heartbeat) || !spans.contains(&timeout) || timeout < heartbeat * 5 {
            return Err(SettingsError::Election);
        }
        let Limits { entry_bytes, request_bytes, session_rows, session_idle } = self.limits;
        if !(1..=ENTRY_BYTES as u32).contains(&entry_bytes) {
            return Err(SettingsError::EntryBytes);
        }
        if !(entry_bytes..=BATCH_BYTES as u32).contains(&request_bytes) {
            return Err(SettingsError::RequestBytes);
        }
        if !(16..=SESSION_ROWS as u32).contains(&session_rows) {
            return Err(SettingsError::SessionRows);
        }
        if session_idle < Duration::from_secs(1) {
            return Err(SettingsError::SessionIdle);
        }
        if self.deduplication_window > MAX_DURATION {
            return Err(SettingsError::DeduplicationWindow);
        }
        if !(1..=CONFLICT_WINDOW as u32).contains(&self.conflict_window) {
            return Err(SettingsError::ConflictWindow);
        }
        if !(1 << 10..=SEAL_BYTES).contains(&self.seal_bytes) {
            return Err(SettingsError::SealBytes);
        }
        if self.clock_drift_percent > 20 {
            return Err(SettingsError::ClockDrift);
        }
        if !(1..=1 << 20).contains(&self.chain_interval) {
            return Err(SettingsError::ChainInterval);
        }
        if !(Settings::MIN_FORMAT_LEVEL..=Settings::MAX_FORMAT_LEVEL).contains(&self.format_level) {
            return Err(SettingsError::FormatLevel { actual: Settings::FORMAT_LEVEL });
        }
        Ok(())
    }

    /// Replaces these settings by `next` under the next version, if `next` is a valid successor. This is
    /// decided at apply, so two changes with the same base cannot both take effect.
    ///
    /// # Errors
    /// Returns why nothing changes; it is the same on every member.
    pub fn change(&mut self, expected_version: u64, next: Settings) -> Result<Settings, SettingsError> {
        if expected_version != self.version {
            return Err(SettingsError::VersionConflict { actual: self.version });
        }
        next.validate()?;
        if next.format_level != self.format_level && next.format_level != self.format_level + 1 {
            return Err(SettingsError::FormatLevel { actual: self.format_level });
        }
        *self = Settings { version: self.version + 1, ..next };
        Ok(*self)
    }
}
