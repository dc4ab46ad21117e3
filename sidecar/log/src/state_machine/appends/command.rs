//! Appends: the operation that adds entries to the log, with its conditions and its duplicate detection.

use super::preconditions::{FurtherCondition, Preconditions, Stub};
use crate::features::queues::Acknowledgement;
use crate::features::sessions::Identity;
use crate::model::conditions::Condition;
use crate::model::encoding::Writer;
use crate::model::entry::Entry;
use crate::model::errors::CommandError;
use crate::model::grants::{GrantName, Share};
use crate::model::limits;
use crate::model::query::Query;
use crate::types::settings::Limits;
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use smallvec::SmallVec;
use xxhash_rust::xxh3::Xxh3Default;

/// The entries of an append. Most appends have one, which needs no allocation.
pub type Entries = SmallVec<Entry, 1>;

/// Entries that share a slot and get consecutive indexes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Append {
    /// How duplicates of this command are detected.
    pub identity: Identity,
    /// At least one entry.
    pub entries: Entries,
    /// A condition, an acknowledgement or the check of an indexed key, if it has any.
    pub preconditions: Option<Box<Preconditions>>,
}

impl Append {
    /// Returns an append without an identity, condition or headers.
    pub fn plain(payloads: Vec<Bytes>) -> Append {
        Append::of(payloads.into_iter().map(Entry::from))
    }

    /// Returns an append of these entries, without an identity or a condition.
    pub fn of(entries: impl IntoIterator<Item = Entry>) -> Append {
        Append { identity: Identity::None, entries: entries.into_iter().collect(), preconditions: None }
    }

    /// Returns this append with the condition, if there is one.
    #[must_use]
    pub fn with_condition(mut self, condition: Option<Condition>) -> Append {
        if condition.is_some() {
            self.preconditions.get_or_insert_default().condition = condition;
        }
        self
    }

    /// Returns this append with the query of its condition. Floors are found by name.
    #[must_use]
    pub fn with_names(mut self, query: Query) -> Append {
        if let Some(preconditions) = &mut self.preconditions {
            preconditions.names = Some(Arc::new(query));
        }
        self
    }

    /// Returns this append with one more condition, which was made of `query`.
    #[must_use]
    pub fn and_condition(mut self, condition: Condition, query: Query) -> Append {
        if self.condition().is_none() {
            return self.with_condition(Some(condition)).with_names(query);
        }
        let further = FurtherCondition { condition, names: Some(Arc::new(query)), conflict: None };
        self.preconditions.get_or_insert_default().further.push(further);
        self
    }

    /// The grant that the entries are appended with.
    pub fn grant(&self) -> Option<&GrantName> {
        self.entries.first()?.grant.as_ref()
    }

    /// Records the grant in every entry.
    pub fn set_grant(&mut self, grant: &GrantName) {
        self.entries.iter_mut().for_each(|entry| entry.grant = Some(grant.clone()));
    }

    /// Records the grant, and its share if the entries delete streams.
    pub(crate) fn set_share(&mut self, share: &Share) {
        self.set_grant(&share.grant);
        if self.entries.iter().any(Entry::is_tombstone) {
            self.preconditions.get_or_insert_default().deletion_share = Some(share.percent);
        }
    }

    pub(super) fn deletion_share(&self) -> Option<Share> {
        Some(Share { percent: self.preconditions.as_ref()?.deletion_share?, grant: self.grant()?.clone() })
    }

    /// The jobs that the append completes, if there are any.
    pub fn ack(&self) -> Option<&Acknowledgement> {
        self.preconditions.as_ref()?.ack.as_ref()
    }

    /// Whether a worker needs this append to finish jobs: it acknowledges some, says so, or is the empty conditional append with
    /// which an SDK uses up the sequence number of a rejected one. Likewise, dead letters can be discarded only after their reports.
    pub fn is_needed_by_worker(&self) -> bool {
        let is_filler = matches!(self.identity, Identity::Session { .. })
            && self.condition().is_some()
            && matches!(&self.entries[..], [entry] if entry.size() == 0);
        self.ack().is_some_and(|ack| !ack.keeps_leases || ack.is_worker_mark())
            || is_filler
            || self.entries.first().is_some_and(Entry::is_death_report)
    }

    /// Whether this append lets the log shrink, as the result of a job, a tombstone or a cancellation does.
    pub fn frees_space(&self) -> bool {
        self.is_needed_by_worker() || self.entries.iter().all(|entry| entry.system_kind().is_some())
    }

    /// Why the entries were left out, if they were.
    pub fn stub(&self) -> Option<Stub> {
        self.preconditions.as_ref()?.stub
    }

    /// Whether any entry has optional fields, such as headers.
    pub fn has_fields(&self) -> bool {
        self.entries.iter().any(Entry::has_fields)
    }

    /// Number of types, tags and keys in the entries: what they add to the conflict window.
    pub fn term_count(&self) -> usize {
        self.entries.iter().filter(|entry| entry.has_fields()).map(Entry::term_count).sum()
    }

    /// Total size of the entries, in bytes.
    pub fn size(&self) -> usize {
        self.entries.iter().map(Entry::size).sum()
    }

    /// Distinguishes a duplicate from other content under the same key or number: the xxh3-128 of the payloads with
    /// their lengths, and of the optional fields without [`TRACE`](crate::value::TRACE). In a session the condition and the
    /// acknowledgement count too; a retry under a key may come from a new process, which has other ones.
    pub fn digest(&self) -> u128 {
        if let Some(Stub::Rejected { digest }) = self.stub() {
            return digest;
        }
        let mut hash = Xxh3Default::new();
        for entry in &self.entries {
            hash.update(&(entry.payload.len() as u64).to_le_bytes());
            hash.update(&entry.payload);
        }
        let compared_bytes = |entry: &Entry| {
            let mut bytes = 0;
            entry.for_each_comparable_part(|part| bytes += part.len() as u64);
            bytes
        };
        if self.entries.iter().any(|entry| compared_bytes(entry) > 0) {
            // No payload has this length.
            hash.update(&u64::MAX.to_le_bytes());
            for entry in &self.entries {
                hash.update(&compared_bytes(entry).to_le_bytes());
                entry.for_each_comparable_part(|part| hash.update(part));
            }
        }
        if let Some(preconditions) = &self.preconditions
            && !matches!(self.identity, Identity::Key { .. })
            && (preconditions.condition.is_some()
                || preconditions.ack.is_some()
                || preconditions.lock.is_some())
        {
            // Nor has a payload or a list of fields this length.
            let mut w = Writer::with_capacity(64);
            w.u64(u64::MAX - 1);
            preconditions.write_request(&mut w);
            hash.update(&w.finish());
        }
        hash.digest128()
    }

    /// Checks the limits that no settings can exceed.
    pub(crate) fn validate(&self) -> Result<(), CommandError> {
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
        if self.has_fields() {
            let tags = self.entries.iter().map(|entry| entry.tag_bytes().count()).sum();
            if tags > limits::REQUEST_TAGS {
                return Err(CommandError::TooManyTags { tags });
            }
        }
        if let Some(preconditions) = &self.preconditions {
            preconditions.validate()?;
        }
        match &self.identity {
            Identity::Key { key, .. } if key.is_empty() || key.len() > limits::KEY_BYTES => {
                Err(CommandError::Key { bytes: key.len() })
            }
            Identity::Session { sequence: 0, .. } => Err(CommandError::Sequence),
            _ => Ok(()),
        }
    }

    /// Checks the size of the entries against the limits in force.
    pub(crate) fn check_limits(&self, limits: &Limits) -> Result<(), CommandError> {
        let (entry_limit, limit) = (limits.entry_bytes as usize, limits.request_bytes as usize);
        let mut bytes = 0;
        for entry in &self.entries {
            let size = entry.size();
            if size > entry_limit {
                return Err(CommandError::EntryTooLarge { bytes: size, limit: entry_limit });
            }
            bytes += size;
        }
        if bytes > limit {
            return Err(CommandError::TooLarge { bytes, entries: self.entries.len(), limit });
        }
        Ok(())
    }
}
