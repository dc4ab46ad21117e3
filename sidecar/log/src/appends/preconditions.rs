//! What must hold for an append to take effect.

use crate::limits;
use crate::locks::LockToken;
use crate::query::{Query, TermHash, TermHasher, TermQuery};
use crate::queues::{Acknowledgement, Withdrawal};
use crate::retention::Footprint;
use crate::schedules::Tick;
use crate::state_machine::CommandError;
use crate::types::Index;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use minicbor::{Decode, Encode};

/// No entry after `after` may match `fail_if`. If `after` is 0, only the entries that a state read returns count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    /// The conflicting entries.
    pub fail_if: TermQuery,
    /// See [`Query::categories`]. Apply finds the retention rules by them.
    pub categories: Vec<Vec<TermHash>>,
    /// The client has seen the matches up to this index.
    pub after: Index,
    /// Ignore the entries that the default retention has removed, instead of failing if any of them is after `after`.
    pub retained_only: bool,
    /// The entry at `after` must match `fail_if` too, unless `after` is 0 or compacted: it is a stream's version.
    pub exact: bool,
    /// The [token](crate::history::History::state_token) of the remembered state that has this version; 0 for none.
    pub state_token: u64,
    /// The last index of the log when that state was read.
    pub state_index: Index,
}

impl Condition {
    /// The conflict of an `exact` condition whose entry at `after` does not match, if no later entry does.
    pub const UNKNOWN_VERSION: Index = Index(0);

    /// Stands for the conflict of a condition that was not searched for, because its range is compacted.
    pub const UNSEARCHED: Index = Index(u64::MAX);

    /// The condition that `last_index` is the last index of the log.
    pub fn at_tail(last_index: Index) -> Condition {
        // It has no name to hash.
        Condition::new(&Query { items: Vec::new() }, last_index, TermHasher::PLACEHOLDER)
    }

    pub(crate) fn footprint(&self, hasher: TermHasher) -> Footprint {
        Footprint::of_terms(&self.fail_if, &self.categories, hasher)
    }

    /// Whether `after` is the version of one stream. A stream always has its head or a later tombstone, whatever has expired.
    pub(crate) fn is_on_version(&self) -> bool {
        self.exact
            && self.fail_if.term_count() == 1
            && self.fail_if.items.iter().all(|item| item.types.is_empty())
    }

    /// The condition that no entry after `after` matches the query.
    pub fn new(query: &Query, after: Index, hasher: TermHasher) -> Condition {
        Condition {
            fail_if: query.terms(hasher),
            categories: query.categories(hasher),
            after,
            retained_only: false,
            exact: false,
            state_token: 0,
            state_index: Index(0),
        }
    }
}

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

/// What a member has found of the deletions since a client read a stream.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct StateCheck {
    /// It covers the deletions up to this index.
    #[n(0)]
    pub(crate) through: Index,
    /// Whether one has taken a tag or the payload from an entry of the stream.
    #[n(1)]
    pub(crate) is_changed: bool,
    /// The terms of the tombstones that would do so later; at most [`limits::QUERY_TERMS`].
    #[n(2)]
    pub(crate) tombstones: Vec<TermHash>,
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

/// The result of a search of a member's tag index, in the entries up to `through`: none of them has the
/// append's key, and none but `conflict` was found to match its condition. If the version of an `exact` condition is
/// in that range, it was checked too. Clients cannot set it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IndexCheck {
    /// [`History::change_count`](crate::history::History::change_count) of the entries that were searched.
    pub change_count: u64,
    /// The end of the search.
    pub through: Index,
    /// An entry that matches the condition, or [`Condition::UNKNOWN_VERSION`].
    pub conflict: Option<Index>,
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
        self.queues.iter().try_for_each(|name| crate::names::check(name))?;
        self.lock.iter().try_for_each(|lock| crate::names::check(&lock.name))?;
        self.withdrawal.iter().try_for_each(Withdrawal::validate)?;
        self.ack.iter().try_for_each(Acknowledgement::validate)
    }
}
