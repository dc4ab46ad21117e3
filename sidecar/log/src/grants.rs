//! Grants, as far as the log knows them: each one's share of the tables, and how long it may hold back retention (docs:
//! reference/remote-access.md, "Quotas").
//!
//! Members load the access file at different times, so apply never reads it. A command carries its grant's share, and
//! the leader replicates the limits of holds.

pub use crate::owner::{GrantName, Owner};

use crate::limits;
use crate::state_machine::CommandError;
use crate::violation::{Violation, ensure_le};
use alloc::collections::BTreeMap;
use core::time::Duration;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// A grant, and its share of each table.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Share {
    /// The grant.
    #[cbor(n(0), with = "crate::encoding::shared")]
    pub grant: GrantName,
    /// 1 to 100: the part of the records that all others leave free. Below 100 a table always has room for one more owner
    /// (dynamic thresholds, after Choudhury and Hahne).
    #[n(1)]
    pub percent: u8,
}

fn check_grant_name(name: &GrantName) -> Result<(), CommandError> {
    if name.is_empty() || name.len() > limits::GRANT_NAME_BYTES {
        return Err(CommandError::Field("the name of a grant has 1 to 63 bytes"));
    }
    Ok(())
}

impl Share {
    pub(crate) fn validate(&self) -> Result<(), CommandError> {
        if !(1..=100).contains(&self.percent) {
            return Err(CommandError::Field("the share of a grant must be between 1 and 100 percent"));
        }
        check_grant_name(&self.grant)
    }

    /// The records that an owner with this share may have, in a table in which others have `others`.
    pub(crate) fn records(share: Option<&Share>, others: usize, capacity: usize) -> usize {
        // The capacity of a table can be lowered below its records.
        let free = capacity.saturating_sub(others);
        share.map_or(free, |share| Share::part(free, share.percent.into()))
    }

    /// This percentage of the `free` records, and at least one unless that is the last.
    pub(crate) fn part(free: usize, percent: usize) -> usize {
        (free * percent / 100).max(usize::from(free > 1))
    }
}

/// An administrative operation on grants. Each is idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum GrantOperation {
    /// Replaces the limits of retention holds, at most [`limits::GRANTS`]. Other grants have none.
    #[n(0)]
    SetHoldLimits(#[cbor(n(0), with = "crate::encoding::shared")] BTreeMap<GrantName, Duration>),
    /// Deletes the sessions, consumers, queues, locks, schedules and checkpoints that a grant has created.
    #[n(1)]
    Release(#[cbor(n(0), with = "crate::encoding::shared")] GrantName),
}

impl GrantOperation {
    pub(crate) fn validate(&self) -> Result<(), CommandError> {
        match self {
            Self::SetHoldLimits(holds) if holds.len() > limits::GRANTS => {
                Err(CommandError::Field("a log has at most 256 grants"))
            }
            Self::SetHoldLimits(holds) => holds.keys().try_for_each(check_grant_name),
            Self::Release(grant) => check_grant_name(grant),
        }
    }

    /// An upper bound of the encoded size beyond that of any command, in bytes.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::SetHoldLimits(holds) => holds.len() * (limits::GRANT_NAME_BYTES + 17),
            Self::Release(_) => 0,
        }
    }
}

/// How long a grant may hold back retention.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct HoldLimit {
    #[n(0)]
    pub(crate) limit: Duration,
    /// The log time at which the limit was set or restarted. Earlier time does not count, so that an alert comes before any trim.
    #[n(1)]
    pub(crate) since: Duration,
}

/// The grants whose retention holds are limited.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(transparent)]
#[cbor(transparent)]
pub struct HoldLimits(#[cbor(n(0), with = "crate::encoding::shared")] BTreeMap<GrantName, HoldLimit>);

impl HoldLimits {
    /// The limits, as [`GrantOperation::SetHoldLimits`] has them.
    pub fn all(&self) -> BTreeMap<GrantName, Duration> {
        self.0.iter().map(|(grant, hold)| (grant.clone(), hold.limit)).collect()
    }

    pub(crate) fn of(&self, owner: &Owner) -> Option<HoldLimit> {
        self.0.get(owner.as_ref()?).copied()
    }

    pub(crate) fn restart(&mut self, grant: &GrantName, now: Duration) {
        self.0.entry(grant.clone()).and_modify(|hold| hold.since = now);
    }

    pub(crate) fn set(&mut self, limits: BTreeMap<GrantName, Duration>, now: Duration) {
        self.0.retain(|grant, hold| limits.get(grant) == Some(&hold.limit));
        for (grant, limit) in limits {
            self.0.entry(grant).or_insert(HoldLimit { limit, since: now });
        }
    }

    pub(crate) fn check_invariants(&self, log_time: Duration) -> Result<(), Violation> {
        const PART: &str = "hold limits";
        ensure_le!(PART, self.0.len(), limits::GRANTS);
        for hold in self.0.values() {
            ensure_le!(PART, hold.since, log_time);
        }
        Ok(())
    }
}
