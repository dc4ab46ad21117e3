//! Levels of free disk space, and the reasons for rejecting appends (docs: design/storage.md, "A full disk").
//!
//! ```text
//!  free space    plenty   | low         | full       | spent
//!                         4 x reserve   reserve      reserve / 2
//!  appends       accepted | accepted    | rejected   | rejected
//!  peers' records   stored   | stored      | stored     | dropped, unless the quorum needs this member
//! ```

/// The level is low if less than this multiple of the reserve is free.
pub const LOW: u64 = 4;

/// Levels of free space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum SpaceLevel {
    /// Enough.
    #[default]
    Plenty,
    /// Less than four times the reserve: time to make the volume larger or to trim.
    Low,
    /// Less than the reserve: appends are rejected.
    Full,
    /// Less than half of the reserve: records from peers are rejected as well while they
    /// can do without this member.
    Spent,
}

impl SpaceLevel {
    /// All levels, in the order of their numbers.
    pub const ALL: [SpaceLevel; 4] =
        [SpaceLevel::Plenty, SpaceLevel::Low, SpaceLevel::Full, SpaceLevel::Spent];

    /// The level for `free` bytes. Leaving a level takes an eighth more free space than entering it, so that
    /// a disk close to a bound is reported once.
    pub fn of(free: u64, reserve: u64, before: SpaceLevel) -> SpaceLevel {
        let below = |bound: u64, level: SpaceLevel| {
            free < if before >= level { bound.saturating_add(bound / 8) } else { bound }
        };
        match () {
            () if below(reserve / 2, SpaceLevel::Spent) => SpaceLevel::Spent,
            () if below(reserve, SpaceLevel::Full) => SpaceLevel::Full,
            () if below(reserve.saturating_mul(LOW), SpaceLevel::Low) => SpaceLevel::Low,
            () => SpaceLevel::Plenty,
        }
    }
}

/// A measurement of a member's own volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Volume {
    /// The level of free space.
    pub level: SpaceLevel,
    /// Free bytes.
    pub free: u64,
    /// Size of the file system in bytes; 0 if it is unknown.
    pub size: u64,
}

/// Reasons why appends are rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFull {
    /// This member's disk is full.
    Own,
    /// The leader's disk is full.
    Leader,
    /// The voters that are up and have space are no quorum.
    Quorum,
    /// The rest of this member's disk is kept for the workers of a queue whose backlog holds back retention.
    Backlog,
}

/// A leader's decision about full disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpaceEvent {
    /// The voters that are up and have space are no quorum: appends are rejected.
    QuorumFull,
    /// They are a quorum again.
    QuorumHasSpace,
    /// The leader's own disk is full, and it transfers leadership to this member.
    Transfer(crate::types::MemberId),
}
