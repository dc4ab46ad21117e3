//! Consumers are named positions in the log, after which entries are kept until their reader has processed them (docs:
//! reference/api.md, "Consumers").
//!
//! A position only moves forward, unless the client seeks, so a delayed request cannot undo progress. A consumer may have a lease in
//! log time, so that a reader that is gone does not fill the disk. This table only stores the positions: the life cycle of entries
//! honours them as holds, and reports back if it had to remove an entry ahead of a consumer, which then fails until it seeks.

mod command;
mod error;

pub use command::ConsumerOperation;
pub(crate) use command::ConsumerReply;
pub(crate) use error::ConsumerError;

use crate::model::arithmetic::Minus;
use crate::model::context::Context;
use crate::model::errors::PositionError;
use crate::model::grants::Owner;
use crate::model::limits;
use crate::model::violation::{Violation, ensure, ensure_le};
use crate::types::Index;
use alloc::collections::BTreeMap;
use alloc::string::String;
use core::time::Duration;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// When a consumer is removed, in log time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Lease {
    #[n(0)]
    expiry: Duration,
    /// Log time of the last operation on the consumer.
    #[n(1)]
    renewed: Duration,
}

/// The registered consumers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Consumers {
    /// The last index that each has processed, by name.
    #[n(0)]
    positions: BTreeMap<String, Index>,
    /// The leases of those that expire.
    #[n(1)]
    leases: BTreeMap<String, Lease>,
    /// The grants that registered them; local clients are left out.
    #[cbor(n(2), with = "crate::model::encoding::shared")]
    owners: BTreeMap<String, Owner>,
    /// For those that have exceeded their grant's retention hold: the last index that was removed ahead of them.
    #[n(3)]
    overrun: BTreeMap<String, Index>,
    /// The last index of the log at each one's registration. Later plain deletions hide nothing from it. A seek raises this over the
    /// deletions that are purged, and so accepts their loss.
    #[n(4)]
    registered_at: BTreeMap<String, Index>,
}

impl Consumers {
    /// The last index that each consumer has processed, by name.
    pub fn positions(&self) -> &BTreeMap<String, Index> {
        &self.positions
    }

    /// For each consumer, the index up to which deletions hide nothing from it.
    pub fn registered_at(&self) -> &BTreeMap<String, Index> {
        &self.registered_at
    }

    /// The two maps above, for tests that damage a state.
    #[doc(hidden)]
    pub fn tamper(&mut self) -> (&mut BTreeMap<String, Index>, &mut BTreeMap<String, Index>) {
        (&mut self.positions, &mut self.registered_at)
    }

    /// The name and the expiry of each consumer that has one.
    pub fn expiries(&self) -> impl Iterator<Item = (&String, Duration)> {
        self.leases.iter().map(|(name, lease)| (name, lease.expiry))
    }

    /// The shortest time after which a consumer expires; `None` if none does.
    pub fn shortest_expiry(&self) -> Option<Duration> {
        self.leases.values().map(|lease| lease.expiry).min()
    }

    /// The name, the owner and the position of each consumer.
    pub(crate) fn holds(&self) -> impl Iterator<Item = (&str, &Owner, Index)> {
        self.positions
            .iter()
            .map(|(name, index)| (name.as_str(), self.owners.get(name).unwrap_or(&None), *index))
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.positions.remove(name);
        self.leases.remove(name);
        self.owners.remove(name);
        self.registered_at.remove(name);
        self.overrun.remove(name);
    }

    /// Marks the consumers that had not reached a removed entry.
    pub(crate) fn note_overrun(&mut self, removed: Index) {
        for (name, _) in self.positions.iter().filter(|(_, position)| **position < removed) {
            let last = self.overrun.entry(name.clone()).or_default();
            *last = removed.max(*last);
        }
    }

    /// Checks that a consumer has missed no entry.
    ///
    /// # Errors
    /// [`PositionError::Compacted`] if it may have, until it is moved by a seek.
    pub fn check_intact(&self, name: &str) -> Result<(), PositionError> {
        self.overrun.get(name).map_or(Ok(()), |last| Err(PositionError::Compacted { first: last.next() }))
    }

    /// Returns the position after the operation, or `None` if there is no consumer then.
    fn decide(
        &self,
        operation: &ConsumerOperation,
        context: &Context,
    ) -> Result<Option<Index>, ConsumerError> {
        use ConsumerOperation as Op;
        match (operation, self.positions.get(operation.name())) {
            (Op::Remove { .. }, _) => Ok(None),
            (Op::Advance { name, .. } | Op::Seek { name, .. }, None) => {
                Err(ConsumerError::NotFound { name: name.clone() })
            }
            (Op::Seek { index, .. }, Some(_)) => {
                context.check_retained(*index)?;
                Ok(Some(*index))
            }
            (Op::Set { index, .. } | Op::Advance { index, .. } | Op::Lease { index, .. }, Some(position)) => {
                if index > position {
                    self.check_intact(operation.name())?;
                }
                match *index > context.last_index {
                    true => Err(PositionError::BeyondTail { tail: context.last_index }.into()),
                    false => Ok(Some(*index.max(position))),
                }
            }
            (Op::Set { index, .. } | Op::Lease { index, .. }, None) => {
                context.check_retained(*index)?;
                let owner = context.owner();
                let own = self.owners.values().filter(|other| **other == owner).count();
                match context.admits(own + 1, self.positions.len().minus(own), limits::CONSUMERS) {
                    true => Ok(Some(*index)),
                    false => Err(ConsumerError::TooMany),
                }
            }
        }
    }

    /// The response to an operation that changes nothing.
    pub(crate) fn no_op_outcome(
        &self,
        operation: &ConsumerOperation,
        context: &Context,
    ) -> Option<Result<ConsumerReply, ConsumerError>> {
        let name = operation.name();
        let may_have_gap = self.overrun.contains_key(name)
            || self.registered_at.get(name).is_some_and(|index| *index < context.purging_through);
        let renews = self.leases.contains_key(name)
            || may_have_gap && matches!(operation, ConsumerOperation::Seek { .. })
            || matches!(operation, ConsumerOperation::Lease { expiry, .. } if !expiry.is_zero());
        match self.decide(operation, context) {
            Ok(next) if renews || next.as_ref() != self.positions.get(name) => None,
            unchanged => Some(unchanged.map(|next| next.map_or(ConsumerReply::Removed, ConsumerReply::Set))),
        }
    }

    pub(crate) fn apply(
        &mut self,
        operation: ConsumerOperation,
        context: &Context,
    ) -> Result<ConsumerReply, ConsumerError> {
        let name = operation.name();
        let Some(index) = self.decide(&operation, context)? else {
            self.remove(name);
            return Ok(ConsumerReply::Removed);
        };
        self.renew(name, context.now);
        if matches!(operation, ConsumerOperation::Seek { .. }) {
            // A consumer that starts over builds a new copy, which needs nothing that is deleted by now.
            let starts_over = index == Index(0) && self.positions.get(name) > Some(&index);
            let accepted = if starts_over { context.last_index } else { context.purging_through };
            self.registered_at.entry(name.into()).and_modify(|index| *index = accepted.max(*index));
            self.overrun.remove(name);
        }
        if let ConsumerOperation::Lease { expiry, .. } = operation {
            match expiry.is_zero() {
                true => self.leases.remove(name),
                false => self.leases.insert(name.into(), Lease { expiry, renewed: context.now }),
            };
        }
        if self.positions.insert(name.into(), index).is_some() {
            return Ok(ConsumerReply::Set(index));
        }
        self.owners.extend(context.owner().map(|grant| (name.into(), Some(grant))));
        self.registered_at.insert(name.into(), context.last_index);
        Ok(ConsumerReply::Created(index))
    }

    fn renew(&mut self, name: &str, now: Duration) {
        if let Some(lease) = self.leases.get_mut(name) {
            lease.renewed = now;
        }
    }

    /// Removes the consumers whose lease has expired at log time `now`, so that they no longer prevent a trim.
    pub(crate) fn expire(&mut self, now: Duration) {
        for (name, _) in self.leases.extract_if(.., |_, lease| now.minus(lease.renewed) >= lease.expiry) {
            self.positions.remove(&name);
            self.owners.remove(&name);
            self.registered_at.remove(&name);
            self.overrun.remove(&name);
        }
    }

    pub(crate) fn check_invariants(&self, last_index: Index, log_time: Duration) -> Result<(), Violation> {
        const PART: &str = "consumers";
        ensure_le!(PART, self.positions.len(), limits::CONSUMERS);
        for (name, index) in self.positions.iter().chain(&self.overrun) {
            ensure!(PART, *index <= last_index, "{name} is at {index}, but the log ends at {last_index}");
        }
        ensure!(
            PART,
            self.registered_at.keys().eq(self.positions.keys()),
            "the registrations are not those of the consumers"
        );
        // A new consumer with the same name would inherit them.
        for name in self.leases.keys().chain(self.owners.keys()).chain(self.overrun.keys()) {
            ensure!(
                PART,
                self.positions.contains_key(name),
                "{name} is removed, but has a lease, an owner or a gap"
            );
        }
        for lease in self.leases.values() {
            ensure_le!(PART, lease.renewed, log_time);
        }
        Ok(())
    }
}
