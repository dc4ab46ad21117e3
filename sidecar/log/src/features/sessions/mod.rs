//! Sessions make a retried append take effect exactly once (docs: design/appends.md, "Sessions: exactly once"; Ongaro's thesis, section
//! 6.3).
//!
//! A client opens a session, and numbers its appends from 1. The table remembers the outcome of each append until the client confirms
//! that it has got it, so a retry finds the first outcome instead of appending again. A gap in the numbers is rejected, which keeps
//! pipelined appends in order. The table is bounded: an idle session expires, and a full one forgets its oldest outcome, after which a
//! retry of that append is rejected rather than repeated.

mod command;
mod error;

pub(crate) use command::SessionReply;
pub use command::{Identity, SessionOperation};
pub use error::IdentityRejected;

use crate::model::arithmetic::Minus;
use crate::model::context::Context;
use crate::model::grants::{GrantName, Share};
use crate::model::limits;
use crate::model::violation::{Violation, ensure, ensure_le};
use crate::types::settings::Limits;
use crate::types::{Index, SessionId};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// Outcomes leave one part in this many of a share free, so that clients which never acknowledge lock no new one out.
const OPEN_RESERVE_DIVISOR: usize = 8;

/// The outcome of an append, remembered if the command is in a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[cbor(flat)]
pub(crate) enum Outcome {
    /// The entries were appended at these indexes.
    #[n(0)]
    Appended {
        /// The index of the first entry.
        #[n(0)]
        first: Index,
        /// The index of the last entry.
        #[n(1)]
        last: Index,
    },
    /// Nothing was appended, because the entry at `conflict` matches the condition.
    #[n(1)]
    ConditionFailed {
        #[n(0)]
        conflict: Index,
    },
    /// Nothing was appended, because the condition covers entries before `first`, which were trimmed.
    #[n(2)]
    Compacted {
        #[n(0)]
        first: Index,
    },
    /// Nothing was appended, because the condition starts after `tail`, the last index.
    #[n(3)]
    BeyondTail {
        #[n(0)]
        tail: Index,
    },
    /// Nothing was appended, because the receipt of the job at `index` is not valid.
    #[n(4)]
    LeaseLost {
        #[n(0)]
        index: Index,
    },
    /// Nothing was appended, because the lock's token is not the current one.
    #[n(5)]
    LockLost,
}

/// An outcome, with the [`digest`](crate::appends::Append::digest) of its append.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct CachedOutcome {
    #[n(0)]
    #[serde(with = "crate::model::encoding::text::digest")]
    pub(crate) digest: u128,
    #[n(1)]
    pub(crate) outcome: Outcome,
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Session {
    /// The grant that opened it.
    #[n(0)]
    share: Option<Share>,
    /// Log time of the session's last command.
    #[n(1)]
    used: Duration,
    /// Sequence number of the session's last command.
    #[n(2)]
    last: u64,
    /// The outcomes that the client has not yet confirmed. They are of consecutive commands, which end at `last`.
    #[n(3)]
    commands: VecDeque<CachedOutcome>,
}

impl Session {
    /// The sequence number of the oldest remembered command, or of the next one if there is none.
    fn oldest(&self) -> u64 {
        self.last.saturating_sub(self.commands.len() as u64).saturating_add(1)
    }
}

/// A grant's part of the table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Usage {
    sessions: usize,
    outcomes: usize,
}

/// The table of sessions. Invariant: `records` counts sessions and their commands. The table exceeds its limit by at most
/// one record per session.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Sessions {
    #[n(0)]
    last_id: u64,
    #[n(1)]
    open: BTreeMap<SessionId, Session>,
    #[cbor(skip)]
    #[serde(skip)]
    records: usize,
    /// Sessions in the order of their last use; derived.
    #[cbor(skip)]
    #[serde(skip)]
    by_use: BTreeSet<(Duration, SessionId)>,
    /// The grants that have a session; derived.
    #[cbor(skip)]
    #[serde(skip)]
    by_grant: BTreeMap<GrantName, Usage>,
}

impl Sessions {
    /// Number of sessions and remembered commands.
    pub fn records(&self) -> usize {
        self.records
    }

    pub(crate) fn records_by_grant(&self) -> impl Iterator<Item = (&GrantName, usize)> {
        self.by_grant.iter().map(|(grant, usage)| (grant, usage.sessions + usage.outcomes))
    }

    /// The sequence number that a session expects next; `None` if it is not open.
    pub(crate) fn next_sequence(&self, id: SessionId) -> Option<u64> {
        Some(self.open.get(&id)?.last + 1)
    }

    /// The records that count against an owner's share, and that share.
    fn occupancy(&self, share: Option<&Share>, limits: &Limits) -> (usize, usize) {
        let capacity = limits.session_rows as usize;
        let Some(Share { grant, .. }) = share else { return (self.records, capacity) };
        let Usage { sessions, outcomes } = self.by_grant.get(grant).copied().unwrap_or_default();
        // A session counts twice, because it always keeps its newest outcome.
        (2 * sessions + outcomes, Share::records(share, self.records.minus(sessions + outcomes), capacity))
    }

    pub(crate) fn rebuild_indexes(&mut self) {
        for (id, session) in core::mem::take(&mut self.open) {
            self.insert(id, session);
        }
    }

    fn insert(&mut self, id: SessionId, session: Session) {
        if let Some(share) = &session.share {
            let usage = self.by_grant.entry(share.grant.clone()).or_default();
            usage.sessions += 1;
            usage.outcomes += session.commands.len();
        }
        self.records += 1 + session.commands.len();
        self.by_use.insert((session.used, id));
        self.open.insert(id, session);
    }

    /// Number of open sessions.
    pub fn open_session_count(&self) -> usize {
        self.open.len()
    }

    /// Only for a mutant: loses the last command of one session.
    pub fn drop_one_outcome(&mut self) {
        if let Some(session) = self.open.values_mut().next() {
            session.last = session.last.saturating_sub(1);
            self.records -= usize::from(session.commands.pop_back().is_some());
        }
    }

    pub(crate) fn apply(
        &mut self,
        operation: SessionOperation,
        context: &Context,
    ) -> Result<SessionReply, IdentityRejected> {
        Ok(match operation {
            SessionOperation::Open => SessionReply::Opened(self.open(None, context)?),
            SessionOperation::OpenAs { session } => SessionReply::Opened(self.open(Some(session), context)?),
            SessionOperation::Close { session } => {
                self.close(session);
                SessionReply::Closed
            }
        })
    }

    /// Opens a session under `wanted`, a random number from the member that took the command, or else under the
    /// next number.
    fn open(&mut self, wanted: Option<SessionId>, context: &Context) -> Result<SessionId, IdentityRejected> {
        let id = wanted.unwrap_or(SessionId(self.last_id + 1));
        let (used, allowed) = self.occupancy(context.share.as_ref(), &context.limits);
        // Drawing the same random number twice is as unlikely as guessing one.
        if used >= allowed || self.open.contains_key(&id) {
            return Err(IdentityRejected::TooManySessions);
        }
        if wanted.is_none() {
            self.last_id = id.0;
        }
        let share = context.share.clone();
        self.insert(id, Session { share, used: context.now, last: 0, commands: VecDeque::new() });
        Ok(id)
    }

    fn close(&mut self, id: SessionId) {
        let Some(session) = self.open.remove(&id) else { return };
        self.by_use.remove(&(session.used, id));
        self.records -= 1 + session.commands.len();
        if let Some(Share { grant, .. }) = &session.share
            && let Some(usage) = self.by_grant.get_mut(grant)
        {
            usage.sessions -= 1;
            usage.outcomes -= session.commands.len();
            if usage.sessions == 0 {
                self.by_grant.remove(grant);
            }
        }
    }

    pub(crate) fn close_all(&mut self, grant: &GrantName) {
        let is_own = |session: &Session| session.share.as_ref().is_some_and(|share| share.grant == *grant);
        let own: Vec<_> =
            self.open.iter().filter(|(_, session)| is_own(session)).map(|(id, _)| *id).collect();
        own.into_iter().for_each(|id| self.close(id));
    }

    /// Closes the sessions that were idle for too long at log time `now`.
    pub(crate) fn expire(&mut self, now: Duration, limits: &Limits) {
        while let Some((used, id)) = self.by_use.first().copied() {
            if now.minus(used) <= limits.session_idle {
                break;
            }
            self.close(id);
        }
    }

    /// Returns the outcome of a command that was applied before, or `None` if the command is the session's next one.
    pub(crate) fn lookup(
        &self,
        id: SessionId,
        sequence: u64,
        digest: u128,
    ) -> Result<Option<Outcome>, IdentityRejected> {
        let session = self.open.get(&id).ok_or(IdentityRejected::SessionExpired)?;
        if sequence == session.last + 1 {
            return Ok(None);
        }
        if sequence > session.last {
            return Err(IdentityRejected::SequenceGap { expected: session.last + 1 });
        }
        let position = sequence.checked_sub(session.oldest()).and_then(|position| position.try_into().ok());
        let found = position.and_then(|position| session.commands.get(position));
        let found = found.ok_or(IdentityRejected::SequenceForgotten)?;
        if found.digest == digest { Ok(Some(found.outcome)) } else { Err(IdentityRejected::Reused) }
    }

    /// Records that a session is in use, and which outcomes its client has.
    pub(crate) fn touch(&mut self, id: SessionId, acknowledged: u64, now: Duration) {
        let Some(session) = self.open.get_mut(&id) else { return };
        // The appends of a group have one time and one acknowledged number, so all but the first change nothing here.
        if now > session.used {
            self.by_use.remove(&(session.used, id));
            session.used = now;
            self.by_use.insert((now, id));
        }
        let confirmed = acknowledged.saturating_add(1).saturating_sub(session.oldest());
        let confirmed = confirmed.min(session.commands.len() as u64) as usize;
        if confirmed == 0 {
            return;
        }
        session.commands.drain(..confirmed);
        // Only outcomes count against the table's limit, so a session must not keep the memory of an earlier burst.
        if session.commands.capacity() > 4 * (session.commands.len() + 1) {
            session.commands.shrink_to(2 * (session.commands.len() + 1));
        }
        self.records -= confirmed;
        if let Some(usage) = session.share.as_ref().and_then(|share| self.by_grant.get_mut(&share.grant)) {
            usage.outcomes -= confirmed;
        }
    }

    /// Records the outcome of a command that [`Sessions::lookup`] found new.
    pub(crate) fn record_outcome(
        &mut self,
        id: SessionId,
        sequence: u64,
        cached: CachedOutcome,
        limits: &Limits,
    ) {
        let share = self.open.get(&id).and_then(|session| session.share.as_ref());
        let (used, allowed) = self.occupancy(share, limits);
        let is_full = used >= allowed - allowed / OPEN_RESERVE_DIVISOR;
        let Some(session) = self.open.get_mut(&id) else { return };
        debug_assert_eq!(sequence, session.last + 1, "the commands of a session are consecutive");
        session.last = sequence;
        session.commands.push_back(cached);
        self.records += 1;
        // The table stays within its limit whatever the clients do: the session forgets its oldest
        // outcome, and a retry of that command is rejected.
        if (is_full && session.commands.len() > 1) || session.commands.len() > limits::SESSION_WINDOW {
            session.commands.pop_front();
            self.records -= 1;
        } else if let Some(usage) =
            session.share.as_ref().and_then(|share| self.by_grant.get_mut(&share.grant))
        {
            usage.outcomes += 1;
        }
    }

    /// Forgets each session's outcomes before its first append after `index`, and with them the digests of their content. That
    /// includes rejected appends, whose content a later attempt may have appended. A retry of any of them is rejected.
    pub(crate) fn forget_outcomes_through(&mut self, index: Index) {
        let is_later = |cached: &CachedOutcome| matches!(cached.outcome, Outcome::Appended { first, .. } if first > index);
        let mut open = core::mem::take(&mut self.open);
        for Session { commands, .. } in open.values_mut() {
            commands.drain(..commands.iter().position(is_later).unwrap_or(commands.len()));
        }
        *self = Sessions { last_id: self.last_id, open, ..Sessions::default() };
        self.rebuild_indexes();
    }

    pub(crate) fn check_invariants(&self, last_index: Index, log_time: Duration) -> Result<(), Violation> {
        const PART: &str = "sessions";
        let mut rebuilt = Sessions { last_id: self.last_id, ..Sessions::default() };
        for (id, session) in &self.open {
            ensure_le!(PART, session.used, log_time);
            ensure_le!(PART, session.commands.len(), limits::SESSION_WINDOW);
            ensure_le!(PART, session.commands.len() as u64, session.last);
            for cached in &session.commands {
                // A retry would be told of entries that the log does not have.
                if let Outcome::Appended { last, .. } = cached.outcome {
                    ensure_le!(PART, last, last_index);
                }
            }
            rebuilt.insert(*id, session.clone());
        }
        ensure!(PART, rebuilt == *self, "their counts and indexes differ from their records");
        Ok(())
    }
}
