//! What a grant holds across all features, and its release (docs: reference/remote-access.md, "Quotas").

use super::SystemState;
use super::outcome::Reply;
use crate::model::errors::CommandError;
use crate::model::grants::{GrantName, Owner, Share};
use crate::model::limits;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;
use minicbor::{Decode, Encode};

/// An administrative operation on grants. Each is idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum GrantOperation {
    /// Replaces the limits of retention holds, at most [`limits::GRANTS`]. Other grants have none.
    #[n(0)]
    SetHoldLimits(#[cbor(n(0), with = "crate::model::encoding::shared")] BTreeMap<GrantName, Duration>),
    /// Deletes the sessions, consumers, queues, locks, schedules and checkpoints that a grant has created.
    #[n(1)]
    Release(#[cbor(n(0), with = "crate::model::encoding::shared")] GrantName),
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

/// What a grant holds in the log's tables.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holdings {
    /// Its sessions and their remembered outcomes.
    pub session_rows: usize,
    /// The names of its consumers.
    pub consumers: Vec<String>,
    /// The names of its queues.
    pub queues: Vec<String>,
    /// The records that its queues use.
    pub queue_rows: usize,
    /// The names of its checkpoints.
    pub checkpoints: Vec<String>,
    /// The number of locks that it holds or waits for.
    pub lock_rows: usize,
    /// The names of its schedules.
    pub schedules: Vec<String>,
    /// Its deletions that await their purge. A release does not remove them.
    pub deletions: u64,
    /// For how much log time it has needed entries that retention would delete; `None` if it needs none.
    pub retention_hold: Option<Duration>,
}

impl SystemState {
    /// What each grant holds, for those that hold anything.
    pub fn holdings(&self) -> BTreeMap<GrantName, Holdings> {
        let mut all = BTreeMap::<Owner, Holdings>::new();
        for (grant, records) in self.sessions.records_by_grant() {
            all.entry(Some(grant.clone())).or_default().session_rows = records;
        }
        for (name, owner, _) in self.consumers.holds() {
            all.entry(owner.clone()).or_default().consumers.push(name.into());
        }
        for (name, queue) in self.queues.all() {
            let holdings = all.entry(queue.owner.clone()).or_default();
            holdings.queues.push(name.clone());
            holdings.queue_rows += queue.used_records();
        }
        for (owner, records) in self.locks.records_by_owner() {
            all.entry(owner.clone()).or_default().lock_rows = *records;
        }
        for (grant, pending) in self.deletion_shares().pending() {
            all.entry(Some(grant.clone())).or_default().deletions = pending;
        }
        for (name, schedule) in self.schedules.all() {
            all.entry(schedule.owner.clone()).or_default().schedules.push(name.clone());
        }
        for (name, owner, _) in self.checkpoints.holds() {
            all.entry(owner.clone()).or_default().checkpoints.push(name.into());
        }
        let holds = self.holds();
        for (owner, duration) in self.life_cycle.hold_durations(&self.log_view(), &holds) {
            let longest = &mut all.entry(owner.clone()).or_default().retention_hold;
            *longest = duration.max(*longest);
        }
        all.into_iter().filter_map(|(owner, holdings)| Some((owner?, holdings))).collect()
    }

    pub(crate) fn change_grants(&mut self, operation: GrantOperation) -> Reply {
        match operation {
            GrantOperation::SetHoldLimits(limits) => self.life_cycle.set_hold_limits(limits, self.log_time),
            GrantOperation::Release(grant) => {
                let holdings = self.holdings().remove(&grant).unwrap_or_default();
                self.sessions.close_all(&grant);
                if self.clock.release(&grant, self.last_index) {
                    self.life_cycle.note_released_timers();
                }
                self.locks.remove_owner(&Some(grant.clone()));
                holdings.schedules.iter().for_each(|name| self.schedules.remove(name));
                holdings.consumers.iter().for_each(|name| self.consumers.remove(name));
                holdings.queues.iter().for_each(|name| _ = self.queues.remove(name, self.hasher));
                self.machines.remove_owner(&Some(grant.clone()));
                for name in &holdings.checkpoints {
                    self.checkpoints.remove(name);
                    self.machines.remove(name);
                }
            }
        }
        Reply::Done
    }
}

impl Share {
    pub(crate) fn validate(&self) -> Result<(), CommandError> {
        if !(1..=100).contains(&self.percent) {
            return Err(CommandError::Field("the share of a grant must be between 1 and 100 percent"));
        }
        check_grant_name(&self.grant)
    }
}

fn check_grant_name(name: &GrantName) -> Result<(), CommandError> {
    if name.is_empty() || name.len() > limits::GRANT_NAME_BYTES {
        return Err(CommandError::Field("the name of a grant has 1 to 63 bytes"));
    }
    Ok(())
}
