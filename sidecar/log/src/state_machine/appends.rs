//! Appends: the operation that adds entries to the log, with its conditions and its duplicate detection.

use super::SystemState;
use super::grants::Share;
use super::outcome::{ApplyError, CommandError, QueueReply, Reply};
use super::preconditions::{Condition, FurtherCondition, Preconditions, Stub};
use super::queues::Acknowledgement;
use super::sessions::{CachedOutcome, Identity, IdentityRejected, Outcome};
use crate::codec::Writer;
use crate::entry::Entry;
use crate::limits;
use crate::owner::GrantName;
use crate::query::Query;
use crate::settings::Limits;
use crate::types::{Index, Slot};
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use xxhash_rust::xxh3::Xxh3Default;

/// Entries that share a slot and get consecutive indexes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Append {
    /// How duplicates of this command are detected.
    pub identity: Identity,
    /// At least one entry.
    pub entries: Vec<Entry>,
    /// A condition, an acknowledgement or the check of an indexed key, if it has any.
    pub preconditions: Option<Box<Preconditions>>,
}

impl Append {
    /// Returns an append without an identity, condition or headers.
    pub fn plain(payloads: Vec<Bytes>) -> Append {
        let entries = payloads.into_iter().map(Entry::from).collect();
        Append { identity: Identity::None, entries, preconditions: None }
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
    pub(super) fn set_share(&mut self, share: &Share) {
        self.set_grant(&share.grant);
        if self.entries.iter().any(Entry::is_tombstone) {
            self.preconditions.get_or_insert_default().deletion_share = Some(share.percent);
        }
    }

    fn deletion_share(&self) -> Option<Share> {
        Some(Share { percent: self.preconditions.as_ref()?.deletion_share?, grant: self.grant()?.clone() })
    }

    /// The jobs that the append completes, if there are any.
    pub fn ack(&self) -> Option<&Acknowledgement> {
        self.preconditions.as_ref()?.ack.as_ref()
    }

    /// Whether a worker needs this append to finish jobs: it acknowledges some, or it is the empty conditional append with
    /// which an SDK uses up the sequence number of a rejected one. Likewise, dead letters can be discarded only after their reports.
    pub fn is_needed_by_worker(&self) -> bool {
        let is_filler = matches!(self.identity, Identity::Session { .. })
            && self.condition().is_some()
            && matches!(&self.entries[..], [entry] if entry.size() == 0);
        self.ack().is_some_and(|ack| !ack.keeps_leases)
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
        let compared = || self.entries.iter().map(Entry::comparable_fields);
        if compared().any(|fields| !fields.is_empty()) {
            // No payload has this length.
            hash.update(&u64::MAX.to_le_bytes());
            for fields in compared() {
                hash.update(&(fields.len() as u64).to_le_bytes());
                hash.update(fields.bytes());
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
    pub(super) fn check_limits(&self, limits: &Limits) -> Result<(), CommandError> {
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

impl SystemState {
    /// Applies an append, and adds its entries to `entries`. The lookup comes before every condition, so that a
    /// duplicate gets the first response (docs: protocol.md, "Sessions").
    pub(super) fn append(
        &mut self,
        append: Append,
        fence: Option<Slot>,
        entries: &mut Vec<Entry>,
    ) -> Result<Reply, ApplyError> {
        match append.identity {
            Identity::None => match (append.stub(), append.ack()) {
                (Some(Stub::Duplicate { first, last }), Some(ack)) => {
                    self.check_writable()?;
                    self.queues.acknowledge(ack, self.log_time);
                    Outcome::Appended { first, last }.reply(true)
                }
                _ if append.is_withdrawal_record() => {
                    let count = self.count_withdrawn(&append)?;
                    self.add_entries(append, fence, entries)?.reply(false)?;
                    Ok(Reply::Queue(QueueReply::Count(count)))
                }
                _ => self.add_entries(append, fence, entries)?.reply(false),
            },
            Identity::Key { minted_at, .. } => {
                self.check_key(&append, minted_at)?;
                self.add_entries(append, fence, entries)?.reply(false)
            }
            Identity::Session { session, sequence, acknowledged } => {
                inject!(
                    ConditionBeforeDeduplication,
                    if let Some(rejection) = self.decide_condition(&append)? {
                        return rejection.reply(false);
                    }
                );
                let digest = append.digest();
                self.sessions.touch(session, acknowledged, self.log_time);
                let earlier = self.sessions.lookup(session, sequence, digest)?;
                inject!(DedupWhenProposing, earlier = None);
                if let Some(outcome) = earlier {
                    return outcome.reply(true);
                }
                let outcome = self.add_entries(append, fence, entries)?;
                self.sessions.record_outcome(
                    session,
                    sequence,
                    CachedOutcome { digest, outcome },
                    &self.settings.limits,
                );
                outcome.reply(false)
            }
        }
    }

    /// Fails unless it is certain that no earlier attempt with the append's key was appended.
    pub(super) fn check_key(&self, append: &Append, minted_at: Option<Index>) -> Result<(), ApplyError> {
        // Such a key would pass the check for trimmed keys, and a retry could append it twice.
        if minted_at > Some(self.last_index) {
            return Err(ApplyError::BeyondTail { tail: self.last_index });
        }
        // Without its record, no retry could find this attempt. The resolver adds it.
        if append.indexed_key().is_none() {
            return Err(ApplyError::Recheck);
        }
        self.check_key_unused(append)?;
        if self.is_key_expired(append) { Err(IdentityRejected::KeyExpired.into()) } else { Ok(()) }
    }

    /// The earlier response to an append, if its session has appended its entries already. Changes nothing.
    pub fn duplicate_reply(&self, append: &Append) -> Option<Reply> {
        self.cached_outcome(append)?.ok()
    }

    /// The earlier response to an append or its rejection, if its session remembers one.
    pub(crate) fn cached_outcome(&self, append: &Append) -> Option<Result<Reply, ApplyError>> {
        let Identity::Session { session, sequence, .. } = append.identity else { return None };
        Some(self.sessions.lookup(session, sequence, append.digest()).ok()??.reply(true))
    }

    pub(super) fn check_fence(&self, fence: Option<Slot>) -> Result<(), ApplyError> {
        // A fence above the newest leadership belongs to a log that was lost, or is invented. It must not
        // admit commands of every leadership until the log reaches that slot.
        let newest = self.newest_leader().map_or(Slot(0), |(slot, _)| slot);
        if fence.is_some_and(|fence| fence != newest) {
            return Err(ApplyError::Fenced { epoch: self.fencing_epoch() });
        }
        Ok(())
    }

    fn add_entries(
        &mut self,
        append: Append,
        fence: Option<Slot>,
        entries: &mut Vec<Entry>,
    ) -> Result<Outcome, ApplyError> {
        self.check_writable()?;
        let tail = self.last_index;
        self.check_fence(fence)?;
        if append.preconditions.is_some()
            && let Some(rejection) = self.decide_preconditions(&append)?
        {
            inject!(
                RejectedRequestIndexed,
                if tail > self.conflicts.start() {
                    self.index_entries(tail, &append.entries[..1]);
                }
            );
            return Ok(rejection);
        }
        append.check_limits(&self.settings.limits)?;
        let has_fields = append.has_fields();
        let timers = if has_fields { Some(self.timers_with(&append.entries)?) } else { None };
        let withdrawn =
            append.withdrawal().map(|withdrawal| self.check_withdrawal(withdrawal)).transpose()?;
        if has_fields && append.entries.iter().any(|entry| entry.system_kind().is_some()) {
            self.admit_tombstones(&append.entries, append.deletion_share())?;
        }
        if let Some(ack) = append.ack() {
            self.queues.acknowledge(ack, self.log_time);
        }
        if let Some(timers) = timers {
            self.timers = timers;
        }
        if let Some((withdrawal, pending)) = append.withdrawal().zip(withdrawn) {
            self.queues.withdraw(withdrawal, &pending, self.due_end());
        }
        if let Some(tick) =
            append.preconditions.as_ref().and_then(|preconditions| preconditions.tick.as_ref())
        {
            self.schedules.advance(&tick.name, tick.advance, Some(tail.next()));
        }
        inject!(BatchUnseen, has_fields = false);
        if has_fields {
            self.index_entries(tail.next(), &append.entries);
        }
        self.last_index = tail.plus(append.entries.len() as u64);
        entries.extend(append.entries);
        Ok(Outcome::Appended { first: tail.next(), last: self.last_index })
    }

    /// Returns why the append's lock, condition or acknowledgement fails, if it does.
    pub(super) fn find_rejection(&self, append: &Append) -> Result<Option<Outcome>, ApplyError> {
        let Some(Preconditions { lock, tick, .. }) = append.preconditions.as_deref() else { return Ok(None) };
        tick.iter().try_for_each(|tick| self.schedules.check_advance(&tick.name, tick.advance))?;
        if lock.as_ref().is_some_and(|lock| !self.locks.is_current(lock)) {
            return Ok(Some(Outcome::LockLost));
        }
        let lost = self.find_lost_job(append)?;
        Ok(self.decide_condition(append)?.or(lost.map(|index| Outcome::LeaseLost { index })))
    }

    /// As [`SystemState::find_rejection`], but a stub never passes: its member must send the entries.
    #[inline(never)]
    fn decide_preconditions(&mut self, append: &Append) -> Result<Option<Outcome>, ApplyError> {
        let rejection = self.find_rejection(append)?;
        inject!(
            AckWithoutAppend,
            if let Some(ack) = append.ack() {
                self.queues.acknowledge(ack, self.log_time);
            }
        );
        if rejection.is_some() || append.stub().is_none() {
            return Ok(rejection);
        }
        let error = append.withdrawal().and_then(|withdrawal| self.check_withdrawal(withdrawal).err());
        Err(error.unwrap_or(ApplyError::Recheck))
    }

    /// Adds the terms of appended entries, of which the first is at `first`, to the conflict window.
    #[inline(never)]
    pub(super) fn index_entries(&mut self, first: Index, entries: &[Entry]) {
        let count = entries.len();
        inject!(OnlyFirstEntryInWindow, count = 1);
        for (index, entry) in (first.0..).map(Index).zip(entries).take(count) {
            self.conflicts.add(index, entry, self.hasher, self.settings.conflict_window);
            if entry.key_record().is_some() {
                self.keys.record(index, self.log_time);
            }
        }
    }
}
