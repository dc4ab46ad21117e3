//! The replicated settings that the custom resource can set. Every member uses them from the log entry that
//! sets them; a ConfigMap would be read at different times by different members.
//!
//! This is not [`synod_types::Settings`]: a resource sets only a part of those, in the units of its API, and
//! the operator must not compare or change the rest.
//!
//! docs: design/operator-rules.md, rule 10.

pub use synod_types::retention::Policy;

use crate::crd::InitialSettings;

/// The settings as comparable values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// `spec.election.heartbeat`, in milliseconds.
    pub heartbeat_ms: u32,
    /// `spec.election.timeout`, in milliseconds; at least ten heartbeats.
    pub election_timeout_ms: u32,
    /// `spec.reads.leases`.
    pub leases: bool,
    /// `spec.reads.maxClockDrift`, in percent.
    pub clock_drift_percent: u32,
    /// `spec.retention`.
    pub retention: Retention,
    /// `spec.retention.deduplicationWindow`, in milliseconds.
    pub deduplication_window_ms: u64,
}

impl Settings {
    /// The deduplication window of a new log, in milliseconds.
    pub const DEFAULT_DEDUPLICATION_WINDOW_MS: u64 = 600_000;
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            heartbeat_ms: 100,
            election_timeout_ms: 1000,
            leases: false,
            clock_drift_percent: 5,
            retention: Retention::default(),
            deduplication_window_ms: Settings::DEFAULT_DEDUPLICATION_WINDOW_MS,
        }
    }
}

/// How much of the log is kept; `None` means no bound.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// Number of newest entries to keep.
    pub entries: Option<u64>,
    /// Size of the newest entries to keep, in bytes.
    pub bytes: Option<u64>,
    /// Age in milliseconds up to which entries are kept.
    pub age_ms: Option<u64>,
}

/// All of `spec.retention`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetentionSettings {
    /// The rules and the grace period.
    pub policy: Policy,
    /// The retention of entries without a rule.
    pub default: Retention,
    /// The deduplication window, in milliseconds.
    pub deduplication_window_ms: u64,
}

impl RetentionSettings {
    /// Combines the two parts in which a log stores it.
    pub fn new(policy: &Policy, settings: &Settings) -> RetentionSettings {
        RetentionSettings {
            policy: policy.clone(),
            default: settings.retention,
            deduplication_window_ms: settings.deduplication_window_ms,
        }
    }
}

/// `spec.history`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tiering {
    /// Whether members may evict history files.
    pub is_enabled: bool,
    /// The most that a member keeps of the data that it may evict; `None` unless it is enabled.
    pub local_bytes: Option<u64>,
}

impl From<Settings> for InitialSettings {
    fn from(settings: Settings) -> InitialSettings {
        InitialSettings {
            heartbeat_ms: settings.heartbeat_ms,
            election_timeout_ms: settings.election_timeout_ms,
            leases: settings.leases,
            clock_drift_percent: settings.clock_drift_percent,
            max_entries: settings.retention.entries,
            max_bytes: settings.retention.bytes,
            max_age_ms: settings.retention.age_ms,
        }
    }
}

impl From<&InitialSettings> for Settings {
    fn from(first: &InitialSettings) -> Settings {
        Settings {
            heartbeat_ms: first.heartbeat_ms,
            election_timeout_ms: first.election_timeout_ms,
            leases: first.leases,
            clock_drift_percent: first.clock_drift_percent,
            retention: Retention {
                entries: first.max_entries,
                bytes: first.max_bytes,
                age_ms: first.max_age_ms,
            },
            // Another one is set once the log has a leader.
            deduplication_window_ms: Settings::DEFAULT_DEDUPLICATION_WINDOW_MS,
        }
    }
}

/// The settings in force, as a member has applied them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VersionedSettings {
    /// Their version. A change names the version that it is based on.
    pub version: u64,
    /// The values.
    pub values: Settings,
}
