//! What every member does with a chosen append.

use super::command::Append;
use super::preconditions::{Preconditions, Stub};
use crate::features::queues::QueueReply;
use crate::features::sessions::{CachedOutcome, Identity, IdentityRejected, Outcome};
use crate::model::entry::Entry;
use crate::model::errors::Undecided;
use crate::state_machine::SystemState;
use crate::state_machine::errors::ApplyError;
use crate::state_machine::outcome::Reply;
use crate::types::{Index, Slot};
use alloc::vec::Vec;

impl SystemState {
    /// Applies an append, and adds its entries to `entries`. The lookup comes before every condition, so that a
    /// duplicate gets the first response (docs: design/appends.md, "Sessions").
    pub(crate) fn append(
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
                    if let Some(rejection) = self.checker().decide_condition(&append)? {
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
    pub(crate) fn check_key(&self, append: &Append, minted_at: Option<Index>) -> Result<(), ApplyError> {
        // Such a key would pass the check for trimmed keys, and a retry could append it twice.
        if minted_at > Some(self.last_index) {
            return Err(ApplyError::BeyondTail { tail: self.last_index });
        }
        // Without its record, no retry could find this attempt. The resolver adds it.
        if append.indexed_key().is_none() {
            return Err(ApplyError::Recheck);
        }
        self.checker().check_key_unused(append)?;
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

    pub(crate) fn check_fence(&self, fence: Option<Slot>) -> Result<(), ApplyError> {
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
        mut append: Append,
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
        let timers =
            if has_fields { Some(self.clock.timers_with(tail.next(), &append.entries)?) } else { None };
        let withdrawn =
            append.withdrawal().map(|withdrawal| self.check_withdrawal(withdrawal)).transpose()?;
        if has_fields && append.entries.iter().any(|entry| entry.system_kind().is_some()) {
            self.admit_tombstones(&append.entries, append.deletion_share())?;
        }
        if let Some(ack) = append.ack() {
            self.queues.acknowledge(ack, self.log_time);
        }
        if let Some(preconditions) = &append.preconditions {
            self.queues.note_required(&preconditions.queues, tail.next());
        }
        if let Some(timers) = timers {
            self.clock.note_appended(timers);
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
        // The leader may apply a value that it has not decoded.
        Entry::link(&mut append.entries);
        entries.extend(append.entries);
        Ok(Outcome::Appended { first: tail.next(), last: self.last_index })
    }

    /// Returns why the append's lock, condition or acknowledgement fails, if it does.
    pub(crate) fn find_rejection(&self, append: &Append) -> Result<Option<Outcome>, ApplyError> {
        let Some(Preconditions { lock, tick, queues, .. }) = append.preconditions.as_deref() else {
            return Ok(None);
        };
        self.queues.check_required(queues)?;
        if let Some(tick) = tick {
            self.schedules.check_advance(&tick.name, tick.advance)?;
        }
        if lock.as_ref().is_some_and(|lock| !self.locks.is_current(lock)) {
            return Ok(Some(Outcome::LockLost));
        }
        let lost = self.find_lost_job(append)?;
        Ok(self.checker().decide_condition(append)?.or(lost.map(|index| Outcome::LeaseLost { index })))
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
    pub(crate) fn index_entries(&mut self, first: Index, entries: &[Entry]) {
        let count = entries.len();
        inject!(OnlyFirstEntryInWindow, count = 1);
        for (index, entry) in (first.0..).map(Index).zip(entries).take(count) {
            self.conflicts.add(index, entry, self.hasher, self.settings.conflict_window);
            self.note_entry(index, entry);
        }
    }

    /// Tells the features of an appended entry.
    #[inline]
    pub(crate) fn note_entry(&mut self, index: Index, entry: &Entry) {
        self.life_cycle.note_entry(entry);
        self.machines.note_entry(index, entry);
        if entry.is_transient() {
            self.change_life_cycle(|life_cycle, log, _, _| life_cycle.note_transient_entry(log));
        }
        if entry.key_record().is_some() {
            self.keys.record(index, self.log_time);
        }
    }

    /// Whether an earlier attempt of a keyed append may have been appended and trimmed.
    pub(crate) fn is_key_expired(&self, append: &Append) -> bool {
        append.key_origins().any(|index| self.keys.may_be_trimmed(index))
    }

    /// Whether a key that was made at this index may have been used and trimmed.
    pub(crate) fn may_have_forgotten_key(&self, minted_at: Index) -> bool {
        self.keys.may_be_trimmed(minted_at)
    }

    /// The first job that the append cannot acknowledge, because its receipt is not valid or its entry is deleted.
    pub(crate) fn find_lost_job(&self, append: &Append) -> Result<Option<Index>, Undecided> {
        let Some(ack) = append.ack() else { return Ok(None) };
        let (lost, last_deletion) = (self.queues.find_lost(ack), self.history().deletions.last);
        // The follow-up of a deletion invalidates the receipts of its jobs.
        let is_followed = self.history().removals.followed.through >= last_deletion;
        if lost.is_some() || is_followed || ack.receipts.iter().all(|job| job.index > last_deletion) {
            return Ok(lost);
        }
        inject!(DeletedJobAcknowledged, return Ok(None));
        self.checker().find_deleted_job(append)
    }
}
