//! What must hold for an append to take effect, and its encoding.

use super::outcome::CommandError;
use super::queues::Acknowledgement;
use crate::codec::{DecodeError, Reader, Writer};
use crate::query::{Query, TermHash, TermQuery};
use crate::types::Index;
use alloc::vec::Vec;

/// No entry after `after` may match `fail_if`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    /// The conflicting entries.
    pub fail_if: TermQuery,
    /// The client has seen the matches up to this index.
    pub after: Index,
    /// Ignore trimmed entries, instead of failing if any of them is after `after`.
    pub retained_only: bool,
    /// The entry at `after` must match `fail_if` too, unless `after` is 0 or trimmed: it is a stream's version.
    pub exact: bool,
}

impl Condition {
    /// The conflict of an `exact` condition whose entry at `after` does not match, if no later entry does.
    pub const UNKNOWN_VERSION: Index = Index(0);

    /// The condition that `last_index` is the last index of the log.
    pub fn at_tail(last_index: Index) -> Condition {
        Condition {
            fail_if: Query { items: Vec::new() },
            after: last_index,
            retained_only: false,
            exact: false,
        }
    }
}

/// The result of a search of a member's tag index, in the entries after `trimmed` up to `through`: none of them has the
/// append's key, and none but `conflict` was found to match its condition. If the version of an `exact` condition is
/// in that range, it was checked too. Clients cannot set it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IndexCheck {
    /// The last index that was trimmed at that member when the search ended.
    pub trimmed: Index,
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
    /// The client's condition.
    pub condition: Option<Condition>,
    /// Jobs that are acknowledged if and only if the entries are appended.
    pub ack: Option<Acknowledgement>,
    /// The first step's result; by default nothing was searched. It differs between retries, so it is not part of the
    /// request's digest.
    pub check: IndexCheck,
    /// The end of the first search. If a key was trimmed after it, that may have been a concurrent attempt of this request.
    pub first_checked: Option<Index>,
    /// Set if the entries were left out. Clients cannot set it.
    pub stub: Option<Stub>,
}

impl Preconditions {
    /// An upper bound of the encoded size, in bytes. The checks have a fixed size, which every command is allowed.
    #[inline(never)]
    pub(super) fn size(&self) -> usize {
        let condition = self.condition.as_ref().map_or(0, |condition| 12 * condition.fail_if.term_count());
        condition + self.ack.as_ref().map_or(0, Acknowledgement::size)
    }

    pub(super) fn validate(&self) -> Result<(), CommandError> {
        self.condition.iter().try_for_each(|condition| condition.fail_if.check_shape())?;
        self.ack.iter().try_for_each(Acknowledgement::validate)
    }

    /// Encodes the part that the client chose.
    pub(super) fn write_request(&self, w: &mut Writer) {
        w.option(self.condition.as_ref(), |w, condition| {
            condition.fail_if.write(w, |w, term| w.u64(term.0));
            w.varint(condition.after.0);
            w.bool(condition.retained_only);
            w.bool(condition.exact);
        });
        w.option(self.ack.as_ref(), |w, ack| ack.write(w));
    }

    pub(super) fn write(&self, w: &mut Writer) {
        self.write_request(w);
        w.varint(self.check.trimmed.0);
        w.varint(self.check.through.0);
        w.option(self.check.conflict, |w, index| w.varint(index.0));
        w.option(self.first_checked, |w, index| w.varint(index.0));
        w.option(self.stub, |w, stub| stub.write(w));
    }

    pub(super) fn read(r: &mut Reader) -> Result<Preconditions, DecodeError> {
        let index = |r: &mut Reader| Ok(Index(r.varint()?));
        let condition = |r: &mut Reader| {
            let fail_if = Query::read(r, |r| Ok(TermHash(r.u64()?)))?;
            Ok(Condition { fail_if, after: index(r)?, retained_only: r.bool()?, exact: r.bool()? })
        };
        Ok(Preconditions {
            condition: r.option(condition)?,
            ack: r.option(Acknowledgement::read)?,
            check: IndexCheck { trimmed: index(r)?, through: index(r)?, conflict: r.option(index)? },
            first_checked: r.option(index)?,
            stub: r.option(Stub::read)?,
        })
    }
}
