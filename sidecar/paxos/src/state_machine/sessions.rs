//! Exactly-once calls: the table of sessions and keys, with the outcomes of calls that may be retried (docs:
//! protocol.md, "Sessions: exactly once"; the shape of a session's rows follows Ongaro's thesis, section
//! 6.3).
//!
//! It is part of the replicated state: everything is decided when a slot is applied, only from what was
//! applied before.

use crate::codec::{DecodeError, Reader, Writer};
use crate::limits;
use crate::settings::{Limits, Settings};
use crate::types::{Index, SessionId};
use crate::value::{Append, Identity};
use alloc::collections::{BTreeMap, BTreeSet};
use bytes::Bytes;
use core::time::Duration;

/// The outcome of an append, remembered if the call has an identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The entries were appended at these indexes.
    Appended {
        /// The index of the first entry.
        first: Index,
        /// The index of the last entry.
        last: Index,
    },
    /// Nothing was appended, because the last index differs from the expected one.
    UnexpectedIndex {
        /// The actual last index.
        tail: Index,
    },
}

/// Why a call with an identity was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdentityRejected {
    /// The session expired, was closed, or never existed.
    #[error("the session is not known (any more): what it had in flight may or may not have been appended")]
    SessionExpired,
    /// An earlier call of the session is missing.
    #[error("the session's next call has number {expected}: send that one first")]
    SequenceGap {
        /// The next expected number.
        expected: u64,
    },
    /// The outcome was forgotten: the client had confirmed that it has it, or the session had too many.
    #[error("the outcome of this call is not remembered any more")]
    SequenceForgotten,
    /// The same key or number was used with other content.
    #[error("this key or sequence number was used with other content: choose a new one")]
    Reused,
    /// The key may have been used and evicted since.
    #[error(
        "this key may have been used already and forgotten: read the log before appending under a new one"
    )]
    KeyExpired,
    /// The table is full of sessions in use and of keys that are too young to be forgotten.
    #[error(
        "the table of sessions and keys is full, and no key in it is old enough to be forgotten: \
         try again later, or raise the limit of session rows"
    )]
    TooManyKeys,
    /// The table is full of sessions in use.
    #[error("the session table is full: close sessions, or raise the limit of session rows")]
    TooManySessions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct CachedOutcome {
    digest: u128,
    outcome: Outcome,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Session {
    /// Log time of the session's last call.
    used: Duration,
    /// Sequence number of the session's last call.
    last: u64,
    /// Calls whose outcomes the client has not yet confirmed.
    commands: BTreeMap<u64, CachedOutcome>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct KeyRow {
    key: Bytes,
    /// The last index before the call with this key was applied.
    tail: Index,
    /// Log time of the key's first use.
    used: Duration,
    cached: CachedOutcome,
}

/// The result of a lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lookup {
    /// The call was not applied before, and may be applied.
    New,
    /// The call was applied before, with this outcome.
    Duplicate(Outcome),
}

/// The replicated inputs of the table's decisions: the settings in force and log time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SessionRules {
    pub(crate) limits: Limits,
    pub(crate) level: u32,
    pub(crate) now: Duration,
}

impl SessionRules {
    /// Rows that sessions and their outcomes may use however many keys there are.
    fn session_reserve(&self) -> usize {
        if self.level >= Settings::SESSION_RESERVE { self.limits.session_rows as usize / 4 } else { 0 }
    }

    /// A key is remembered for as long as a session may be idle, even if the table is full.
    fn may_evict(&self, key: &KeyRow) -> bool {
        mutant!(IdleKeyEvicted) || self.now.saturating_sub(key.used) > self.limits.session_idle
    }
}

/// The table of sessions and keys. Invariant: `rows` counts sessions, their calls and keys. Old keys are
/// evicted first. The table exceeds its limit by at most the sessions' reserve, plus one row per session.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sessions {
    last_id: u64,
    open: BTreeMap<SessionId, Session>,
    /// Keys by number, which is the order of their first use. They are evicted and encoded in this order.
    keys: BTreeMap<u64, KeyRow>,
    last_key: u64,
    /// No evicted key was used at an index above this one.
    horizon: Index,
    rows: usize,
    /// Sessions in the order of their last use; derived.
    by_use: BTreeSet<(Duration, SessionId)>,
    /// The number of each key; derived.
    numbers: BTreeMap<Bytes, u64>,
}

impl Sessions {
    /// Number of sessions, remembered calls and keys.
    pub fn rows(&self) -> usize {
        self.rows
    }

    /// Number of rows that cannot be evicted at log time `now`: sessions, their calls, and keys within their horizon.
    pub fn rows_in_use(&self, now: Duration, limits: &Limits) -> usize {
        let Some((&first, _)) = self.keys.first_key_value() else { return self.rows };
        // Keys have consecutive numbers in the order of their age: binary search for the first recent one.
        let (mut low, mut high) = (first, first + self.keys.len() as u64);
        while low < high {
            let middle = low + (high - low) / 2;
            match self.keys.get(&middle).is_some_and(|key| now.saturating_sub(key.used) > limits.session_idle)
            {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        self.rows - usize::try_from(low - first).unwrap_or(0)
    }

    /// Whether sessions may use `more` further rows.
    fn sessions_fit(&self, more: usize, rules: &SessionRules) -> bool {
        self.rows + more <= rules.limits.session_rows as usize
            || self.rows - self.keys.len() + more <= rules.session_reserve()
    }

    /// Number of open sessions.
    pub fn open_sessions(&self) -> usize {
        self.open.len()
    }

    /// Only for a mutant: loses the last call of one session.
    pub(crate) fn lose_one(&mut self) {
        if let Some(session) = self.open.values_mut().next() {
            session.last = session.last.saturating_sub(1);
            self.rows -= usize::from(session.commands.pop_last().is_some());
        }
    }

    /// Opens a session under `wanted`, a random number from the member that took the call, or else under the
    /// next number.
    pub(crate) fn open(
        &mut self,
        wanted: Option<SessionId>,
        rules: &SessionRules,
    ) -> Result<SessionId, IdentityRejected> {
        self.evict_keys(rules, 1);
        let id = wanted.unwrap_or(SessionId(self.last_id + 1));
        // Drawing the same random number twice is as unlikely as guessing one.
        if !self.sessions_fit(1, rules) || self.open.contains_key(&id) {
            return Err(IdentityRejected::TooManySessions);
        }
        if wanted.is_none() {
            self.last_id = id.0;
        }
        self.open.insert(id, Session { used: rules.now, last: 0, commands: BTreeMap::new() });
        self.by_use.insert((rules.now, id));
        self.rows += 1;
        Ok(id)
    }

    /// Makes room for a new key before anything is appended with it.
    pub(crate) fn reserve_row(
        &mut self,
        identity: &Identity,
        rules: &SessionRules,
    ) -> Result<(), IdentityRejected> {
        let Identity::Key { .. } = identity else { return Ok(()) };
        self.evict_keys(rules, 1);
        if self.rows >= rules.limits.session_rows as usize {
            return Err(IdentityRejected::TooManyKeys);
        }
        Ok(())
    }

    pub(crate) fn close(&mut self, id: SessionId) {
        let Some(session) = self.open.remove(&id) else { return };
        self.by_use.remove(&(session.used, id));
        self.rows -= 1 + session.commands.len();
    }

    /// Closes the sessions that were idle for too long at log time `now`.
    pub(crate) fn expire(&mut self, now: Duration, limits: &Limits) {
        while let Some((used, id)) = self.by_use.first().copied() {
            if now.saturating_sub(used) <= limits.session_idle {
                break;
            }
            self.close(id);
        }
    }

    /// Looks up a call in the table, without changing it.
    pub(crate) fn lookup(&self, append: &Append, digest: u128) -> Result<Lookup, IdentityRejected> {
        let found = match &append.identity {
            Identity::None => return Ok(Lookup::New),
            Identity::Session { session, sequence, .. } => {
                let session = self.open.get(session).ok_or(IdentityRejected::SessionExpired)?;
                if *sequence == session.last + 1 {
                    return Ok(Lookup::New);
                }
                if *sequence > session.last {
                    return Err(IdentityRejected::SequenceGap { expected: session.last + 1 });
                }
                *session.commands.get(sequence).ok_or(IdentityRejected::SequenceForgotten)?
            }
            Identity::Key { key, minted_at } => match self.row_of(key) {
                Some(row) => row.cached,
                None if minted_at.is_some_and(|minted| minted < self.horizon) => {
                    return Err(IdentityRejected::KeyExpired);
                }
                None => return Ok(Lookup::New),
            },
        };
        if found.digest == digest {
            Ok(Lookup::Duplicate(found.outcome))
        } else {
            Err(IdentityRejected::Reused)
        }
    }

    fn row_of(&self, key: &Bytes) -> Option<&KeyRow> {
        self.keys.get(self.numbers.get(key)?)
    }

    /// Records that a session is in use, and which outcomes its client has.
    pub(crate) fn touch(&mut self, identity: &Identity, now: Duration) {
        let Identity::Session { session: id, acknowledged, .. } = identity else { return };
        let Some(session) = self.open.get_mut(id) else { return };
        self.by_use.remove(&(session.used, *id));
        session.used = session.used.max(now);
        self.by_use.insert((session.used, *id));
        let unacknowledged = session.commands.split_off(&acknowledged.saturating_add(1));
        self.rows -= session.commands.len();
        session.commands = unacknowledged;
    }

    /// Records the outcome of a call that [`Sessions::lookup`] found new. `tail` is the last index before
    /// the call.
    pub(crate) fn remember(
        &mut self,
        identity: &Identity,
        digest: u128,
        outcome: Outcome,
        tail: Index,
        rules: &SessionRules,
    ) {
        let cached = CachedOutcome { digest, outcome };
        match identity {
            Identity::None => {}
            Identity::Session { session, sequence, .. } => {
                self.evict_keys(rules, 1);
                let full = !self.sessions_fit(1, rules);
                let Some(session) = self.open.get_mut(session) else { return };
                session.last = *sequence;
                session.commands.insert(*sequence, cached);
                self.rows += 1;
                // The table stays within its limit whatever the clients do: the session forgets its oldest
                // outcome, and a retry of that call is rejected.
                if (full && session.commands.len() > 1) || session.commands.len() > limits::SESSION_WINDOW {
                    session.commands.pop_first();
                    self.rows -= 1;
                }
            }
            Identity::Key { key, .. } => {
                self.evict_keys(rules, 1);
                self.last_key += 1;
                // Copy the key's bytes: a slice would keep the whole batch in memory.
                let key = Bytes::copy_from_slice(key);
                self.numbers.insert(key.clone(), self.last_key);
                self.keys.insert(self.last_key, KeyRow { key, tail, used: rules.now, cached });
                self.rows += 1;
            }
        }
    }

    /// Makes room for `wanted` rows by evicting the oldest keys, as long as they are old enough.
    fn evict_keys(&mut self, rules: &SessionRules, wanted: usize) {
        while self.rows + wanted > rules.limits.session_rows as usize {
            let Some(oldest) = self.keys.first_entry().filter(|oldest| rules.may_evict(oldest.get())) else {
                return;
            };
            let row = oldest.remove();
            self.numbers.remove(&row.key);
            // A key that was minted at or below `row.tail` may be this one.
            self.horizon = self.horizon.max(row.tail.next());
            self.rows -= 1;
        }
    }

    /// Encodes the table.
    pub(crate) fn write(&self, w: &mut Writer) {
        w.u64(self.last_id);
        w.u64(self.last_key);
        w.u64(self.horizon.0);
        w.length(self.open.len());
        for (id, session) in &self.open {
            w.u64(id.0);
            w.u64(crate::settings::nanos(session.used));
            w.u64(session.last);
            w.length(session.commands.len());
            for (sequence, cached) in &session.commands {
                w.u64(*sequence);
                cached.write(w);
            }
        }
        w.length(self.keys.len());
        for (number, row) in &self.keys {
            w.u64(*number);
            w.bytes(&row.key);
            w.u64(row.tail.0);
            w.u64(crate::settings::nanos(row.used));
            row.cached.write(w);
        }
    }

    /// Decodes the table. Rows out of order and repeated numbers are detected by the caller, since a system
    /// state has only one encoding.
    pub(crate) fn read(r: &mut Reader) -> Result<Sessions, DecodeError> {
        let mut sessions = Sessions {
            last_id: r.position("session")?,
            last_key: r.position("key")?,
            horizon: Index(r.u64()?),
            ..Sessions::default()
        };
        for _ in 0..r.length("sessions", limits::SESSION_ROWS, 28)? {
            let id = SessionId(r.u64()?);
            let (used, last) = (Duration::from_nanos(r.u64()?), r.u64()?);
            let mut commands = BTreeMap::new();
            for _ in 0..r.length("remembered calls", limits::SESSION_WINDOW, 41)? {
                commands.insert(r.u64()?, CachedOutcome::read(r)?);
            }
            sessions.rows += 1 + commands.len();
            sessions.by_use.insert((used, id));
            sessions.open.insert(id, Session { used, last, commands });
        }
        for _ in 0..r.length("keys", limits::SESSION_ROWS, 53)? {
            let number = r.u64()?;
            let key = Bytes::copy_from_slice(&r.bytes("key", limits::KEY_BYTES)?);
            let tail = Index(r.u64()?);
            let used = Duration::from_nanos(r.u64()?);
            let cached = CachedOutcome::read(r)?;
            if sessions.numbers.insert(key.clone(), number).is_some() {
                return Err(DecodeError::OutOfOrder);
            }
            sessions.keys.insert(number, KeyRow { key, tail, used, cached });
            sessions.rows += 1;
        }
        Ok(sessions)
    }
}

impl CachedOutcome {
    fn write(&self, w: &mut Writer) {
        w.array(&self.digest.to_le_bytes());
        self.outcome.write(w);
    }

    fn read(r: &mut Reader) -> Result<CachedOutcome, DecodeError> {
        Ok(CachedOutcome { digest: u128::from_le_bytes(r.array()?), outcome: Outcome::read(r)? })
    }
}

impl Outcome {
    pub(crate) fn write(&self, w: &mut Writer) {
        match self {
            Outcome::Appended { first, last } => {
                w.u8(0);
                w.u64(first.0);
                w.u64(last.0);
            }
            Outcome::UnexpectedIndex { tail } => {
                w.u8(1);
                w.u64(tail.0);
                w.u64(0);
            }
        }
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Outcome, DecodeError> {
        match (r.u8()?, r.u64()?, r.u64()?) {
            (0, first, last) => Ok(Outcome::Appended { first: Index(first), last: Index(last) }),
            (1, tail, 0) => Ok(Outcome::UnexpectedIndex { tail: Index(tail) }),
            (found, ..) => Err(DecodeError::Unknown { what: "outcome", found: u64::from(found) }),
        }
    }
}
