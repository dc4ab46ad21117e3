//! Grants, as far as the log knows them: each one's share of the tables, and how long it may hold back retention (docs:
//! remote-access.md, "Quotas").
//!
//! Members load the access file at different times, so apply never reads it. A command carries its grant's share, and
//! the leader replicates the limits of holds.

pub use crate::owner::{GrantName, Owner};
pub(super) use crate::owner::{read_owner, write_owner};

use crate::codec::{DecodeError, Reader, Writer};
use crate::limits;
use crate::owner::read_grant_name;
use crate::settings::nanos;
use crate::violation::{Violation, ensure_le};
use alloc::collections::BTreeMap;
use core::time::Duration;

const SET_HOLD_LIMITS: u8 = 89;
const RELEASE: u8 = 90;

/// A grant, and its share of each table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Share {
    /// The grant.
    pub grant: GrantName,
    /// 1 to 100: the part of the rows that all others leave free. Below 100 a table always has room for one more owner
    /// (dynamic thresholds, after Choudhury and Hahne).
    pub percent: u8,
}

impl Share {
    /// The rows that an owner with this share may have, in a table in which others have `others`.
    pub(super) fn rows(share: Option<&Share>, others: usize, capacity: usize) -> usize {
        // The capacity of a table can be lowered below its rows.
        let free = capacity.saturating_sub(others);
        share.map_or(free, |share| Share::part(free, share.percent.into()))
    }

    /// This percentage of the `free` rows, and at least one unless that is the last.
    pub(super) fn part(free: usize, percent: usize) -> usize {
        (free * percent / 100).max(usize::from(free > 1))
    }

    pub(super) fn write(&self, w: &mut Writer) {
        w.short_bytes(self.grant.as_bytes());
        w.u8(self.percent);
    }

    pub(super) fn read(r: &mut Reader) -> Result<Share, DecodeError> {
        match (read_grant_name(r)?, r.u8()?) {
            (grant, percent @ 1..=100) => Ok(Share { grant, percent }),
            (_, found) => Err(DecodeError::OutOfBounds { what: "share", found: found.into() }),
        }
    }
}

/// An administrative operation on grants. Each is idempotent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GrantOperation {
    /// Replaces the limits of retention holds, at most [`limits::GRANTS`]. Other grants have none.
    SetHoldLimits(BTreeMap<GrantName, Duration>),
    /// Deletes the sessions, consumers, queues, locks, schedules and checkpoints that a grant has created.
    Release(GrantName),
}

impl GrantOperation {
    /// An upper bound of the encoded size beyond that of any command, in bytes.
    pub(super) fn size(&self) -> usize {
        match self {
            Self::SetHoldLimits(holds) => holds.len() * (limits::GRANT_NAME_BYTES + 9),
            Self::Release(_) => 0,
        }
    }

    pub(super) fn write(&self, w: &mut Writer) {
        match self {
            Self::SetHoldLimits(holds) => {
                w.u8(SET_HOLD_LIMITS);
                w.list(holds, |w, (grant, limit)| {
                    w.short_bytes(grant.as_bytes());
                    w.u64(nanos(*limit));
                });
            }
            Self::Release(grant) => {
                w.u8(RELEASE);
                w.short_bytes(grant.as_bytes());
            }
        }
    }

    pub(super) fn read(tag: u8, r: &mut Reader) -> Result<Self, DecodeError> {
        match tag {
            SET_HOLD_LIMITS => {
                let holds: alloc::vec::Vec<_> =
                    r.list("holds", limits::GRANTS, 10, |r| Ok((read_grant_name(r)?, read_duration(r)?)))?;
                match holds.is_sorted_by(|a, b| a.0 < b.0) {
                    true => Ok(Self::SetHoldLimits(holds.into_iter().collect())),
                    false => Err(DecodeError::OutOfOrder),
                }
            }
            RELEASE => read_grant_name(r).map(Self::Release),
            _ => Err(DecodeError::Unknown { what: "operation", found: tag.into() }),
        }
    }
}

fn read_duration(r: &mut Reader) -> Result<Duration, DecodeError> {
    r.u64().map(Duration::from_nanos)
}

/// How long a grant may hold back retention.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct HoldLimit {
    pub(super) limit: Duration,
    /// The log time at which the limit was set or restarted. Earlier time does not count, so that an alert comes before any trim.
    pub(super) since: Duration,
}

/// The grants whose retention holds are limited.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HoldLimits(BTreeMap<GrantName, HoldLimit>);

impl HoldLimits {
    /// The limits, as [`GrantOperation::SetHoldLimits`] has them.
    pub fn all(&self) -> BTreeMap<GrantName, Duration> {
        self.0.iter().map(|(grant, hold)| (grant.clone(), hold.limit)).collect()
    }

    pub(super) fn of(&self, owner: &Owner) -> Option<HoldLimit> {
        self.0.get(owner.as_ref()?).copied()
    }

    pub(super) fn restart(&mut self, grant: &GrantName, now: Duration) {
        self.0.entry(grant.clone()).and_modify(|hold| hold.since = now);
    }

    pub(super) fn set(&mut self, limits: BTreeMap<GrantName, Duration>, now: Duration) {
        self.0.retain(|grant, hold| limits.get(grant) == Some(&hold.limit));
        for (grant, limit) in limits {
            self.0.entry(grant).or_insert(HoldLimit { limit, since: now });
        }
    }

    pub(super) fn check_invariants(&self, log_time: Duration) -> Result<(), Violation> {
        const PART: &str = "hold limits";
        ensure_le!(PART, self.0.len(), limits::GRANTS);
        for hold in self.0.values() {
            ensure_le!(PART, hold.since, log_time);
        }
        Ok(())
    }

    pub(super) fn write(&self, w: &mut Writer) {
        w.list(&self.0, |w, (grant, hold)| {
            w.short_bytes(grant.as_bytes());
            w.u64(nanos(hold.limit));
            w.u64(nanos(hold.since));
        });
    }

    pub(super) fn read(r: &mut Reader) -> Result<HoldLimits, DecodeError> {
        let read = |r: &mut Reader| {
            Ok((read_grant_name(r)?, HoldLimit { limit: read_duration(r)?, since: read_duration(r)? }))
        };
        r.list("holds", limits::GRANTS, 18, read).map(HoldLimits)
    }
}
