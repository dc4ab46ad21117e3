//! What must hold for an append to take effect, and its encoding.

use super::locks::LockToken;
use super::outcome::CommandError;
use super::queues::{Acknowledgement, Withdrawal};
use super::schedules::Tick;
use crate::codec::{DecodeError, Reader, Writer};
use crate::history::Footprint;
use crate::history::stored::Stored;
use crate::limits;
use crate::query::{Query, TermHash, TermHasher, TermQuery};
use crate::types::Index;
use alloc::sync::Arc;
use alloc::vec::Vec;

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
    /// The [token](super::history::History::state_token) of the remembered state that has this version; 0 for none.
    pub state_token: u64,
}

/// The flags of an encoded condition.
const EXACT: u8 = 1;
const WITH_STATE_TOKEN: u8 = 2;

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

    pub(super) fn footprint(&self, hasher: TermHasher) -> Footprint {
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
        }
    }

    fn write(&self, w: &mut Writer) {
        self.fail_if.write(w, |w, term| w.u64(term.0));
        w.varint(self.categories.len() as u64);
        self.categories.iter().for_each(|terms| write_terms(w, terms));
        w.varint(self.after.0);
        w.bool(self.retained_only);
        let has_token = self.state_token != 0;
        w.u8(if self.exact { EXACT } else { 0 } | if has_token { WITH_STATE_TOKEN } else { 0 });
        if has_token {
            w.varint(self.state_token);
        }
    }

    fn read(r: &mut Reader) -> Result<Condition, DecodeError> {
        let fail_if = Query::read(r, |r| Ok(TermHash(r.u64()?)))?;
        let items = r.short_length("query items", limits::QUERY_ITEMS, 1)?;
        let categories = (0..items).map(|_| read_terms(r)).collect::<Result<_, _>>()?;
        let (after, retained_only, flags) = (Index(r.varint()?), r.bool()?, r.u8()?);
        let has_token = flags & WITH_STATE_TOKEN != 0;
        let state_token = if has_token { r.varint()? } else { 0 };
        if flags > EXACT | WITH_STATE_TOKEN || has_token && state_token == 0 {
            return Err(DecodeError::Unknown { what: "condition flags", found: u64::from(flags) });
        }
        Ok(Condition { fail_if, categories, after, retained_only, exact: flags & EXACT != 0, state_token })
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
}

fn write_terms(w: &mut Writer, terms: &[TermHash]) {
    w.varint(terms.len() as u64);
    terms.iter().for_each(|term| w.u64(term.0));
}

fn read_terms(r: &mut Reader) -> Result<Vec<TermHash>, DecodeError> {
    (0..r.short_length("terms", limits::QUERY_TERMS, 8)?).map(|_| r.u64().map(TermHash)).collect()
}

/// What a member has found of the entries of an acknowledgement's jobs, up to the `through` of the [`IndexCheck`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobCheck {
    /// A job whose entry is gone or redacted.
    pub deleted: Option<Index>,
    /// The terms of the tombstones that may delete another; at most [`limits::QUERY_TERMS`].
    pub tombstones: Vec<TermHash>,
}

/// The result of a search of a member's tag index, in the entries up to `through`: none of them has the
/// append's key, and none but `conflict` was found to match its condition. If the version of an `exact` condition is
/// in that range, it was checked too. Clients cannot set it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IndexCheck {
    /// [`History::change_count`](super::history::History::change_count) of the entries that were searched.
    pub change_count: u64,
    /// The end of the search.
    pub through: Index,
    /// An entry that matches the condition, or [`Condition::UNKNOWN_VERSION`].
    pub conflict: Option<Index>,
}

/// Why an append is stored without its entries. It has one empty entry instead, which is never added to the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stub {
    /// The leader expects it to be rejected, or to be a duplicate in its session. Otherwise it needs a recheck.
    Rejected {
        /// The digest of the whole append, which its session remembers.
        digest: u128,
    },
    /// Its key is that of these entries. Only its acknowledgement remains to be applied.
    Duplicate {
        /// The index of the first entry.
        first: Index,
        /// The index of the last entry.
        last: Index,
    },
}

impl Stub {
    fn write(self, w: &mut Writer) {
        w.bool(matches!(self, Stub::Rejected { .. }));
        match self {
            Stub::Rejected { digest } => w.array(&digest.to_le_bytes()),
            Stub::Duplicate { first, last } => [first, last].iter().for_each(|index| w.u64(index.0)),
        }
    }

    fn read(r: &mut Reader) -> Result<Stub, DecodeError> {
        Ok(match r.bool()? {
            true => Stub::Rejected { digest: u128::from_le_bytes(r.array()?) },
            false => Stub::Duplicate { first: Index(r.u64()?), last: Index(r.u64()?) },
        })
    }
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
    /// Set if the append is a tick of a schedule. Clients cannot set it.
    pub tick: Option<Tick>,
    /// Jobs that are withdrawn if and only if the entries are appended. It is not part of the digest.
    pub withdrawal: Option<Withdrawal>,
    /// The first step's result; by default nothing was searched. It differs between retries, so it is not part of the
    /// request's digest.
    pub check: IndexCheck,
    /// The first step's result for `ack`. It is needed only if a stream was deleted after one of the jobs.
    pub jobs: Option<JobCheck>,
    /// The end of the first search. If a key was trimmed after it, that may have been a concurrent attempt of this request.
    pub first_checked: Option<Index>,
    /// Set if the entries were left out. Clients cannot set it.
    pub stub: Option<Stub>,
}

impl Preconditions {
    pub(super) fn checked_conditions(&self) -> impl Iterator<Item = CheckedCondition<'_>> {
        let first = self.condition.iter().map(|condition| CheckedCondition {
            condition,
            names: self.names.as_ref(),
            check: self.check,
        });
        first.chain(self.further.iter().map(|further| CheckedCondition {
            condition: &further.condition,
            names: further.names.as_ref(),
            check: IndexCheck { conflict: further.conflict, ..self.check },
        }))
    }

    fn conditions(&self) -> impl Iterator<Item = &Condition> {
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
    pub(super) fn size(&self) -> usize {
        let tokens = self.conditions().filter(|condition| condition.state_token != 0).count();
        let condition = 22 * self.condition_terms() + 32 * self.further.len() + 10 * tokens;
        let jobs = self.jobs.as_ref().map_or(0, |jobs| 8 * jobs.tombstones.len());
        let lock = self.lock.as_ref().map_or(0, |lock| lock.name.len() + 12);
        let tick = self.tick.as_ref().map_or(0, |tick| tick.name.len() + 28);
        condition
            + lock
            + tick
            + jobs
            + self.withdrawal.as_ref().map_or(0, Withdrawal::size)
            + self.ack.as_ref().map_or(0, Acknowledgement::size)
    }

    pub(super) fn validate(&self) -> Result<(), CommandError> {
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
        self.lock.iter().try_for_each(|lock| crate::names::check(&lock.name))?;
        self.withdrawal.iter().try_for_each(Withdrawal::validate)?;
        self.ack.iter().try_for_each(Acknowledgement::validate)
    }

    /// Encodes the part that the client chose.
    pub(super) fn write_request(&self, w: &mut Writer) {
        w.varint(self.conditions().count() as u64);
        self.conditions().for_each(|condition| condition.write(w));
        w.option(self.ack.as_ref(), |w, ack| ack.write(w));
        w.option(self.lock.as_ref(), |w, lock| lock.write(w));
    }

    pub(super) fn write(&self, w: &mut Writer) {
        self.write_request(w);
        w.option(self.tick.as_ref(), |w, tick| tick.write(w));
        w.varint(self.check.change_count);
        w.varint(self.check.through.0);
        w.option(self.check.conflict, |w, index| w.varint(index.0));
        for further in &self.further {
            w.option(further.conflict, |w, index| w.varint(index.0));
        }
        w.option(self.jobs.as_ref(), |w, jobs| {
            w.option(jobs.deleted, |w, index| w.varint(index.0));
            write_terms(w, &jobs.tombstones);
        });
        w.option(self.first_checked, |w, index| w.varint(index.0));
        self.withdrawal.write(w);
        w.option(self.stub, |w, stub| stub.write(w));
    }

    pub(super) fn read(r: &mut Reader) -> Result<Preconditions, DecodeError> {
        let index = |r: &mut Reader| Ok(Index(r.varint()?));
        let count = r.short_length("conditions", limits::CONDITIONS, 5)?;
        let condition = (count > 0).then(|| Condition::read(r)).transpose()?;
        let further: Vec<Condition> = (1..count).map(|_| Condition::read(r)).collect::<Result<_, _>>()?;
        Ok(Preconditions {
            condition,
            ack: r.option(Acknowledgement::read)?,
            lock: r.option(LockToken::read)?,
            tick: r.option(Tick::read)?,
            check: IndexCheck { change_count: r.varint()?, through: index(r)?, conflict: r.option(index)? },
            further: further
                .into_iter()
                .map(|condition| Ok(FurtherCondition { condition, names: None, conflict: r.option(index)? }))
                .collect::<Result<_, DecodeError>>()?,
            jobs: r.option(|r| Ok(JobCheck { deleted: r.option(index)?, tombstones: read_terms(r)? }))?,
            first_checked: r.option(index)?,
            withdrawal: Stored::read(r)?,
            stub: r.option(Stub::read)?,
            // The others are among the flags of the append.
            ..Preconditions::default()
        })
    }
}
