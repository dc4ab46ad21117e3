//! Appends: the operation that adds entries to the log, with its conditions and its duplicate detection.

use super::SystemState;
use super::outcome::{ApplyError, CommandError, Reply};
use super::sessions::{Identity, Lookup, Outcome};
use crate::codec::{DecodeError, Reader, Writer};
use crate::entry::{Entry, Fields};
use crate::limits;
use crate::settings::{Limits, Settings};
use crate::types::{Index, SessionId, Slot};
use alloc::vec::Vec;
use bytes::Bytes;
use xxhash_rust::xxh3::Xxh3;

// The flags in the first byte of an encoded append.
const EXPECTED_INDEX: u8 = 1;
const WITH_SESSION: u8 = 2;
const WITH_KEY: u8 = 4;
const MINTED_AT: u8 = 8;
const WITH_FIELDS: u8 = 16;

/// Entries that share a slot and get consecutive indexes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Append {
    /// How duplicates of this command are detected.
    pub identity: Identity,
    /// The last index that the client expects before the command, if any; checked at apply.
    pub expected_index: Option<Index>,
    /// At least one entry.
    pub entries: Vec<Entry>,
}

impl Append {
    /// Returns an append without an identity, condition or headers.
    pub fn plain(payloads: Vec<Bytes>) -> Append {
        let entries = payloads.into_iter().map(Entry::from).collect();
        Append { identity: Identity::None, expected_index: None, entries }
    }

    /// Whether any entry has optional fields, such as headers.
    pub fn has_fields(&self) -> bool {
        self.entries.iter().any(Entry::has_fields)
    }

    /// Total size of the entries, in bytes.
    pub fn size(&self) -> usize {
        self.entries.iter().map(Entry::size).sum()
    }

    /// Distinguishes a duplicate from other content under the same key or number: the xxh3-128 of the condition,
    /// the payloads with their lengths, and the optional fields without [`TRACE`](crate::value::TRACE).
    pub fn digest(&self) -> u128 {
        let mut hash = Xxh3::new();
        hash.update(&self.expected_index.map_or(u64::MAX, |index| index.0).to_le_bytes());
        for entry in &self.entries {
            hash.update(&(entry.payload.len() as u64).to_le_bytes());
            hash.update(&entry.payload);
        }
        let compared: Vec<Fields> = match self.has_fields() {
            true => self.entries.iter().map(Entry::comparable_fields).collect(),
            false => Vec::new(),
        };
        if compared.iter().any(|fields| !fields.is_empty()) {
            // No payload has this length.
            hash.update(&u64::MAX.to_le_bytes());
            for fields in &compared {
                hash.update(&(fields.len() as u64).to_le_bytes());
                hash.update(fields.bytes());
            }
        }
        hash.digest128()
    }

    /// Checks the limits that no settings can exceed.
    pub(super) fn validate(&self) -> Result<(), CommandError> {
        if self.entries.is_empty() {
            return Err(CommandError::Empty);
        }
        if let Some(bytes) = self.entries.iter().map(Entry::size).find(|&n| n > limits::ENTRY_BYTES) {
            return Err(CommandError::EntryTooLarge { bytes, limit: limits::ENTRY_BYTES });
        }
        let bytes = self.size();
        if bytes > limits::BATCH_BYTES || self.entries.len() > limits::BATCH_ENTRIES {
            let limit = limits::BATCH_BYTES;
            return Err(CommandError::TooLarge { bytes, entries: self.entries.len(), limit });
        }
        match &self.identity {
            Identity::Key { key, .. } if key.is_empty() || key.len() > limits::KEY_BYTES => {
                Err(CommandError::Key { bytes: key.len() })
            }
            Identity::Session { sequence: 0, .. } => Err(CommandError::Sequence),
            _ => Ok(()),
        }
    }

    /// Returns the size of the entries in bytes, if the limits in force allow it.
    pub(super) fn check_limits(&self, limits: &Limits) -> Result<u64, CommandError> {
        let (entry_limit, limit) = (limits.entry_bytes as usize, limits.call_bytes as usize);
        let mut bytes = 0;
        for entry in &self.entries {
            if entry.size() > entry_limit {
                return Err(CommandError::EntryTooLarge { bytes: entry.size(), limit: entry_limit });
            }
            bytes += entry.size();
        }
        if bytes > limit {
            return Err(CommandError::TooLarge { bytes, entries: self.entries.len(), limit });
        }
        Ok(bytes as u64)
    }

    pub(super) fn write(&self, w: &mut Writer) {
        let identity = match &self.identity {
            Identity::None => 0,
            Identity::Session { .. } => WITH_SESSION,
            Identity::Key { minted_at, .. } => WITH_KEY | if minted_at.is_some() { MINTED_AT } else { 0 },
        };
        let expected = if self.expected_index.is_some() { EXPECTED_INDEX } else { 0 };
        let with_fields = self.has_fields();
        w.u8(identity | expected | if with_fields { WITH_FIELDS } else { 0 });
        if let Some(index) = self.expected_index {
            w.u64(index.0);
        }
        match &self.identity {
            Identity::None => {}
            Identity::Session { session, sequence, acknowledged } => {
                w.u64(session.0);
                w.u64(*sequence);
                w.u64(*acknowledged);
            }
            Identity::Key { key, minted_at } => {
                w.bytes(key);
                if let Some(index) = minted_at {
                    w.u64(index.0);
                }
            }
        }
        w.length(self.entries.len());
        for entry in &self.entries {
            w.bytes(&entry.payload);
            if with_fields {
                entry.fields().write(w);
            }
        }
    }

    pub(super) fn read(r: &mut Reader) -> Result<Append, DecodeError> {
        let flags = r.u8()?;
        let unknown = || DecodeError::Unknown { what: "append flags", found: u64::from(flags) };
        let expected_index = if flags & EXPECTED_INDEX != 0 { Some(Index(r.u64()?)) } else { None };
        let with_fields = flags & WITH_FIELDS != 0;
        let identity = match flags & !(EXPECTED_INDEX | WITH_FIELDS) {
            0 => Identity::None,
            WITH_SESSION => {
                Identity::Session { session: SessionId(r.u64()?), sequence: r.u64()?, acknowledged: r.u64()? }
            }
            WITH_KEY => Identity::Key { key: r.bytes("key", limits::KEY_BYTES)?, minted_at: None },
            other if other == WITH_KEY | MINTED_AT => {
                let key = r.bytes("key", limits::KEY_BYTES)?;
                Identity::Key { key, minted_at: Some(Index(r.u64()?)) }
            }
            _ => return Err(unknown()),
        };
        let count = r.length("entries", limits::BATCH_ENTRIES, 4)?;
        let mut entries = Vec::with_capacity(count);
        for _ in 0..count {
            entries.push(Entry::read(r, with_fields)?);
        }
        let append = Append { identity, expected_index, entries };
        // Each append has only one valid encoding.
        if append.has_fields() == with_fields { Ok(append) } else { Err(unknown()) }
    }
}

impl SystemState {
    /// Applies an append, and adds its entries to `entries`. The lookup comes before `expected_index`, so that a
    /// duplicate gets the first response (docs: protocol.md, "Sessions").
    pub(super) fn append(
        &mut self,
        append: Append,
        fence: Option<Slot>,
        entries: &mut Vec<Entry>,
    ) -> Result<Reply, ApplyError> {
        if append.identity == Identity::None {
            return self.add_entries(append, fence, entries)?.reply(false);
        }
        let (tail, digest) = (self.last_index, append.digest());
        if mutant!(ConditionBeforeLookup) && append.expected_index.is_some_and(|expected| expected != tail) {
            return Err(ApplyError::UnexpectedIndex { tail });
        }
        self.sessions.touch(&append.identity, self.log_time);
        if let Lookup::Duplicate(outcome) = self.sessions.lookup(&append.identity, digest)?
            && !mutant!(DedupWhenProposing)
        {
            return outcome.reply(true);
        }
        let (identity, context) = (append.identity.clone(), self.context());
        // Such a key would pass the check for evicted keys, and a retry could append it twice.
        let is_future = matches!(identity, Identity::Key { minted_at: Some(minted), .. } if minted > tail);
        if is_future && context.level >= Settings::SESSION_RESERVE {
            return Err(ApplyError::BeyondTail { tail });
        }
        self.sessions.reserve_row(&identity, &context)?;
        let outcome = self.add_entries(append, fence, entries)?;
        self.sessions.record_outcome(&identity, digest, outcome, &context);
        outcome.reply(false)
    }

    /// The earlier response to an append, if it is a duplicate whose entries were appended. Changes nothing.
    pub fn duplicate_reply(&self, append: &Append) -> Option<Reply> {
        match self.sessions.lookup(&append.identity, append.digest()) {
            Ok(Lookup::Duplicate(outcome)) => outcome.reply(true).ok(),
            Ok(Lookup::New) | Err(_) => None,
        }
    }

    fn add_entries(
        &mut self,
        append: Append,
        fence: Option<Slot>,
        entries: &mut Vec<Entry>,
    ) -> Result<Outcome, ApplyError> {
        let tail = self.last_index;
        // A fence above the newest leadership belongs to a log that was lost, or is invented. It must not
        // admit commands of every leadership until the log reaches that slot.
        let newest = self.newest_leader().map_or(Slot(0), |(slot, _)| slot);
        if fence.is_some_and(|fence| fence != newest) {
            return Err(ApplyError::Fenced { epoch: self.fencing_epoch() });
        }
        if append.expected_index.is_some_and(|expected| expected != tail) {
            return Ok(Outcome::UnexpectedIndex { tail });
        }
        let bytes = append.check_limits(&self.settings.limits)?;
        self.last_index = tail.plus(append.entries.len() as u64);
        self.payload_bytes = self.payload_bytes.saturating_add(bytes);
        entries.extend(append.entries);
        Ok(Outcome::Appended { first: tail.next(), last: self.last_index })
    }
}
