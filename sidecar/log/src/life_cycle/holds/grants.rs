//! How long a grant may hold back retention (docs: reference/remote-access.md, "Quotas").
//!
//! A local client may hold entries indefinitely. A grant can have a *hold limit*, so that one tenant cannot fill the disk of all. With
//! a retention of 7 days and a limit of 1 day, an entry is *due* after 7 days, and *overdue* after 8: then it is removed although the
//! tenant needs it.

use super::Holds;
use super::jobs::JobHolder;
use crate::life_cycle::LifeCycle;
use crate::life_cycle::log_view::LogView;
use crate::model::arithmetic::Minus;
use crate::model::grants::{GrantName, Owner};
use crate::model::limits;
use crate::model::violation::{Violation, ensure_le};
use crate::types::Index;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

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
pub struct HoldLimits(#[cbor(n(0), with = "crate::model::encoding::shared")] BTreeMap<GrantName, HoldLimit>);

impl HoldLimits {
    /// The limits, as [`GrantOperation::SetHoldLimits`](crate::grants::GrantOperation::SetHoldLimits) has them.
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

impl LifeCycle {
    /// The due snapshot points after `index`, each with the time for which `owner` has held it.
    fn held_points(
        &self,
        owner: &Owner,
        index: Index,
        log: &LogView<'_>,
    ) -> impl Iterator<Item = (Index, Duration)> {
        // The time before the limit was set does not count.
        let limited_since = self.hold_limits.of(owner).map_or(Duration::ZERO, |hold| hold.since);
        let held = self.timeline.due_points().filter(move |(point, _)| point.index > index);
        held.map(move |(point, due_since)| (point.index, log.log_time.minus(due_since.max(limited_since))))
    }

    /// For how long `owner` has held the oldest due entries after `index`; `None` if none of them is due.
    pub(super) fn hold_duration(&self, owner: &Owner, index: Index, log: &LogView<'_>) -> Option<Duration> {
        let (_, duration) = self.held_points(owner, index, log).next()?;
        Some(duration)
    }

    /// The index up to which `owner` has held entries for as long as it may.
    pub(super) fn overdue_through(&self, owner: &Owner, log: &LogView<'_>) -> Index {
        let Some(hold) = self.hold_limits.of(owner) else { return Index(0) };
        let overdue = self.held_points(owner, Index(0), log).take_while(|(_, held)| *held >= hold.limit);
        overdue.last().map_or(Index(0), |(point, _)| point)
    }

    /// Restarts a grant's hold limit before it creates a consumer, queue or checkpoint, if only others have kept the oldest due entries.
    ///
    /// Suppose that a local consumer has held them for a week. A tenant with a limit of a day would otherwise be overdue as soon
    /// as it begins to read.
    pub(crate) fn restart_hold_behind_others(
        &mut self,
        grant: &GrantName,
        log: &LogView<'_>,
        holds: &impl Holds,
    ) {
        let last_changed = self.history.manifest.last_changed;
        let Some((oldest, _)) = self.timeline.due_points().find(|(point, _)| point.index > last_changed)
        else {
            return;
        };
        let is_held_by_grant =
            self.positions(holds).any(|(owner, index)| owner.as_ref() == Some(grant) && index < oldest.index);
        if is_held_by_grant {
            return;
        }
        // If nobody holds them, the time keeps running. Otherwise a grant could renew its hold by creating its consumer again.
        let is_held_by_others =
            self.trim_limit(log, holds) < oldest.index || self.awaits_archive(oldest.slot);
        if is_held_by_others {
            self.hold_limits.restart(grant, log.log_time);
        }
    }

    /// The shortest limit of a grant that holds back retention now. Log time must advance for it to end.
    pub(crate) fn hold_wait(&self, holds: &impl Holds) -> Option<Duration> {
        let (newest, _) = self.timeline.due_points().last()?;
        let holds = self.positions(holds).filter(|(_, index)| *index < newest.index);
        holds.filter_map(|(owner, _)| Some(self.hold_limits.of(owner)?.limit)).min()
    }

    /// The owner of each hold, with the time for which it has kept the oldest entries that retention would remove, if it keeps any.
    pub(crate) fn hold_durations<'a>(
        &self,
        log: &LogView<'_>,
        holds: &'a impl Holds,
    ) -> Vec<(&'a Owner, Option<Duration>)> {
        let last_changed = self.history.manifest.last_changed;
        let mut durations = Vec::new();
        for (owner, index) in self.positions(holds) {
            durations.push((owner, self.hold_duration(owner, index.max(last_changed), log)));
        }
        for queue in holds.queues() {
            durations.push((queue.owner(), self.sealed_job_hold(queue, log)));
        }
        durations
    }

    pub(crate) fn set_hold_limits(&mut self, limits: BTreeMap<GrantName, Duration>, now: Duration) {
        self.hold_limits.set(limits, now);
    }
}
