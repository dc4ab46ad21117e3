//! What must hold for an append to take effect.

use crate::features::locks::LockToken;
use crate::features::queues::{Acknowledgement, Withdrawal};
use crate::features::schedules::Tick;
use crate::model::conditions::{Condition, IndexCheck, StateCheck};
use crate::model::errors::CommandError;
use crate::model::query::Query;
use crate::model::terms::TermHash;
use crate::model::{limits, names};
use crate::types::Index;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use minicbor::{Decode, Encode};

/// A condition after an append's first. All are searched in the same view of the log, so they share the rest of the [`IndexCheck`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FurtherCondition {
    /// What must hold.
    pub condition: Condition,
    /// As [`Preconditions::names`].
    pub names: Option<Arc<Query>>,
    /// As [`IndexCheck::conflict`].
    pub conflict: Option<Index>,
}

/// Any condition of an append, with the result of the last search for it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CheckedCondition<'a> {
    pub(crate) condition: &'a Condition,
    pub(crate) names: Option<&'a Arc<Query>>,
    pub(crate) check: IndexCheck,
    pub(crate) dependencies: Option<&'a Dependencies>,
}

/// What a member has found of the entries of an acknowledgement's jobs, up to the `through` of the [`IndexCheck`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct JobCheck {
    /// A job whose entry is gone or redacted.
    #[n(0)]
    pub deleted: Option<Index>,
    /// The terms of the tombstones that may delete another; at most [`limits::QUERY_TERMS`].
    #[n(1)]
    pub tombstones: Vec<TermHash>,
}

/// What else the result of a member's search depends on. With it, apply ignores the entries and deletions of other streams.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Dependencies {
    /// For a decision on a cached state.
    #[n(0)]
    pub(crate) state: Option<StateCheck>,
    /// For each conflict of a condition that expects no entry: the terms of the streams by which it matches.
    #[n(1)]
    pub(crate) conflicts: BTreeMap<Index, Vec<TermHash>>,
}

impl Dependencies {
    /// An upper bound of the encoded size, in bytes.
    fn size(&self) -> usize {
        let lists = self.conflicts.values().chain(self.state.iter().map(|state| &state.tombstones));
        lists.map(|terms| 24 + 9 * terms.len()).sum()
    }
}

/// Why an append is stored without its entries. It has one empty entry instead, which is never added to the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum Stub {
    /// The leader expects it to be rejected, or to be a duplicate in its session. Otherwise it needs a recheck.
    #[n(0)]
    Rejected {
        /// The digest of the whole append, which its session remembers.
        #[n(0)]
        digest: u128,
    },
    /// Its key is that of these entries. Only its acknowledgement remains to be applied.
    #[n(1)]
    Duplicate {
        /// The index of the first entry.
        #[n(0)]
        first: Index,
        /// The index of the last entry.
        #[n(1)]
        last: Index,
    },
}

/// What must hold for an append to take effect, beyond its fence.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Preconditions {
    /// The client's first condition.
    pub condition: Option<Condition>,
    /// Its other conditions. Most appends have none.
    pub further: Vec<FurtherCondition>,
    /// The condition's query. The resolver keeps it, and does not propose it.
    pub names: Option<Arc<Query>>,
    /// Jobs that are acknowledged if and only if the entries are appended.
    pub ack: Option<Acknowledgement>,
    /// Set if a remote client deletes streams: its grant's share of the pending deletions, in percent.
    pub deletion_share: Option<u8>,
    /// The lock that the client must hold.
    pub lock: Option<LockToken>,
    /// The queues that must exist. They are not part of the digest.
    pub queues: Vec<String>,
    /// Set if the append is a tick of a schedule. Clients cannot set it.
    pub tick: Option<Tick>,
    /// Jobs that are withdrawn if and only if the entries are appended. It is not part of the digest.
    pub withdrawal: Option<Withdrawal>,
    /// The first step's result; by default nothing was searched. It differs between retries, so it is not part of the
    /// request's digest.
    pub check: IndexCheck,
    /// The first step's result for `ack`. It is needed only if a stream was deleted after one of the jobs.
    pub jobs: Option<JobCheck>,
    /// The rest of the first step's result. Few appends have any.
    pub dependencies: Option<Box<Dependencies>>,
    /// The end of the first search. If a key was trimmed after it, that may have been a concurrent attempt of this request.
    pub first_checked: Option<Index>,
    /// Set if the entries were left out. Clients cannot set it.
    pub stub: Option<Stub>,
}

impl Preconditions {
    pub(crate) fn checked_conditions(&self) -> impl Iterator<Item = CheckedCondition<'_>> {
        let first = self.condition.iter().map(|condition| CheckedCondition {
            condition,
            names: self.names.as_ref(),
            check: self.check,
            dependencies: self.dependencies.as_deref(),
        });
        first.chain(self.further.iter().map(|further| CheckedCondition {
            condition: &further.condition,
            names: further.names.as_ref(),
            check: IndexCheck { conflict: further.conflict, ..self.check },
            dependencies: self.dependencies.as_deref(),
        }))
    }

    pub(crate) fn conditions(&self) -> impl Iterator<Item = &Condition> {
        self.checked_conditions().map(|checked| checked.condition)
    }

    fn condition_terms(&self) -> usize {
        self.conditions().map(|condition| condition.fail_if.term_count()).sum()
    }

    /// Drops the names of the conditions, which serve only the member's own search.
    pub fn clear_names(&mut self) {
        self.names = None;
        self.further.iter_mut().for_each(|further| further.names = None);
    }

    /// An upper bound of the encoded size, in bytes. The checks have a fixed size, which every command is allowed.
    #[inline(never)]
    pub(crate) fn size(&self) -> usize {
        let tokens = self.conditions().filter(|condition| condition.state_token != 0).count();
        let condition = 22 * self.condition_terms()
            + 32 * self.further.len()
            + 20 * tokens
            + self.dependencies.as_deref().map_or(0, Dependencies::size);
        let jobs = self.jobs.as_ref().map_or(0, |jobs| 9 * jobs.tombstones.len());
        let lock = self.lock.as_ref().map_or(0, |lock| lock.name.len() + 12);
        let tick = self.tick.as_ref().map_or(0, |tick| tick.name.len() + 32);
        let queues: usize = self.queues.iter().map(|name| name.len() + 2).sum();
        condition
            + queues
            + lock
            + tick
            + jobs
            + self.withdrawal.as_ref().map_or(0, Withdrawal::size)
            + self.ack.as_ref().map_or(0, Acknowledgement::size)
    }

    pub(crate) fn validate(&self) -> Result<(), CommandError> {
        self.conditions().try_for_each(|condition| condition.fail_if.check_shape())?;
        let items: usize = self.conditions().map(|condition| condition.fail_if.items.len()).sum();
        if self.further.len() >= limits::CONDITIONS
            || items > limits::QUERY_ITEMS
            || self.condition_terms() > limits::QUERY_TERMS
        {
            return Err(CommandError::Field(
                "an append has at most 16 `conditions`, with 128 items and 1,024 types and tags together",
            ));
        }
        if self.queues.len() > limits::REQUIRED_QUEUES {
            return Err(CommandError::Field("an append has at most 64 `required_queues`"));
        }
        self.queues.iter().try_for_each(|name| names::check(name))?;
        self.lock.iter().try_for_each(|lock| names::check(&lock.name))?;
        self.withdrawal.iter().try_for_each(Withdrawal::validate)?;
        self.ack.iter().try_for_each(Acknowledgement::validate)
    }
}
