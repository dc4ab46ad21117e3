//! Checks every response that a client gets. An append that timed out is *unknown*: its entries may or may not
//! be in the log.
//!
//! Checking a log takes almost linear time (docs: design/testing.md, "Layers of testing"): each entry is at
//! exactly one index; an append that was acknowledged before another began has the smaller index; a
//! linearizable read includes every append that was acknowledged before it began.

use crate::action::Operation;
use crate::client::PendingRequest;
use crate::violation::{Violation, violation};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use synod_log::queues::{QueueReply, Receipt};
use synod_log::sessions::IdentityRejected;
use synod_log::value::Entry;
use synod_log::{ApplyError, Reply};
use synod_paxos::{Applied, Index, MemberId, Rejection, Slot, Time};

/// The result of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The first and last index of an append.
    Appended(Index, Index),
    /// The last index that a read saw.
    Read(Index),
    /// The id of an opened session.
    Session(u64),
    /// The position of a consumer.
    Consumer(Index),
    /// The checkpoint is registered.
    Checkpoint,
    /// The version of the settings in force.
    Settings(u64),
    /// An operation on a queue took effect, and leased these jobs.
    Queue(Vec<Receipt>),
    /// Rejected, and certainly not appended.
    Rejected(Rejection),
    /// The outcome is unknown.
    Unknown,
}

impl From<Result<Reply, Rejection>> for Outcome {
    fn from(outcome: Result<Reply, Rejection>) -> Outcome {
        match outcome {
            Ok(Reply::Appended { first, last, .. }) => Outcome::Appended(first, last),
            Ok(Reply::SessionOpened(session)) => Outcome::Session(session.0),
            Ok(Reply::ConsumerSet(index) | Reply::ConsumerCreated(index)) => Outcome::Consumer(index),
            Ok(Reply::CheckpointSaved | Reply::CheckpointReplaced) => Outcome::Checkpoint,
            Ok(Reply::SettingsChanged(settings)) => Outcome::Settings(settings.version),
            Ok(Reply::Queue(QueueReply::Claimed(leases, _))) => {
                Outcome::Queue(leases.iter().map(|lease| lease.receipt).collect())
            }
            Ok(Reply::Queue(_)) => Outcome::Queue(Vec::new()),
            Ok(_) | Err(Rejection::OutcomeUnknown) => Outcome::Unknown,
            Err(rejection) => Outcome::Rejected(rejection),
        }
    }
}

/// Whether the log has the entry that a client sent. The first one of a keyed append also records its key.
fn is_same_entry(held: &Entry, sent: &Entry) -> bool {
    held == sent
        || held.key_record().is_some()
            && (&held.payload, held.headers(), held.event_type())
                == (&sent.payload, sent.headers(), sent.event_type())
            && held.tags().eq(sent.tags())
}

/// The log as members applied it, and the responses to clients.
#[derive(Debug, Default)]
pub struct Oracle {
    /// The entry and time at each index, from the member that applied it first.
    pub(crate) log: BTreeMap<Index, (Entry, Option<Time>)>,
    /// The index of each payload.
    indexes: BTreeMap<Bytes, Index>,
    /// Payloads whose appends were certainly rejected.
    rejected: BTreeSet<Bytes>,
    /// The highest index in any response.
    floor: Index,
    /// Every increase of `floor` with its time, ascending.
    floors: Vec<(u64, Index)>,
    /// Acknowledged appends that no live member has applied yet.
    unverified: Vec<(Index, Vec<Entry>)>,
    /// Number of checked operations.
    pub checked: u64,
    /// Number of operations with an unknown outcome.
    pub unknown: u64,
}

impl Oracle {
    /// The highest index in any response so far, which every new operation must respect.
    pub fn highest_reported_index(&self) -> Index {
        self.floor
    }

    /// Checks a slot that a member applied.
    ///
    /// # Errors
    /// Returns a violation if it differs from what another member applied, repeats an entry, or contains a
    /// rejected one.
    pub fn check_applied(&mut self, by: MemberId, applied: &Applied) -> Result<(), Violation> {
        for (i, entry) in applied.entries.iter().enumerate() {
            let index = applied.first.plus(i as u64);
            let (payload, time) = (&entry.payload, applied.time);
            match self.log.get(&index) {
                Some((held, at)) if held == entry && *at == time => continue,
                Some(held) => {
                    return violation(
                        "one log",
                        format!("{index:?}: {by:?} applied {entry:?} of {time:?}, before it was {held:?}"),
                    );
                }
                None => {}
            }
            // `None` is before any time.
            if let Some((_, before)) = self.log.get(&index.previous())
                && *before > time
            {
                return violation(
                    "entry times are monotonic",
                    format!("{index:?} is of {time:?}, the entry in front of it of {before:?}"),
                );
            }
            // Tombstones, ticks and reports of deaths have no payloads of their own. The models check that none is repeated.
            let is_unique = || {
                entry.system_kind().is_none()
                    && !entry.is_death_report()
                    && !entry.headers().contains_key("tick")
            };
            if let Some(other) = self.indexes.get(payload).filter(|_| is_unique()) {
                return violation("no duplicates", format!("{payload:?} at {other:?} and at {index:?}"));
            }
            if self.rejected.contains(payload) {
                return violation("rejected means not appended", format!("{payload:?} at {index:?}"));
            }
            self.log.insert(index, (entry.clone(), time));
            self.indexes.insert(payload.clone(), index);
        }
        Ok(())
    }

    /// Checks that indexes are dense: an applied batch continues where the log ended.
    ///
    /// # Errors
    /// Returns a violation if an index below the newest is missing.
    pub fn check_dense(&self, slot: Slot) -> Result<(), Violation> {
        match self.log.last_key_value() {
            Some((last, _)) if last.0 != self.log.len() as u64 => violation(
                "dense indexes",
                format!("after {slot:?}: {} entries, last {last:?}", self.log.len()),
            ),
            _ => Ok(()),
        }
    }

    /// Checks a response to a client, or records that it gave up.
    ///
    /// # Errors
    /// Returns a violation if the response cannot be right.
    pub fn record_response(
        &mut self,
        open: &PendingRequest,
        outcome: &Outcome,
        now: u64,
    ) -> Result<(), Violation> {
        self.checked += 1;
        self.check_response(open, outcome)?;
        if self.floors.last().is_none_or(|(_, floor)| *floor < self.floor) {
            self.floors.push((now, self.floor));
        }
        Ok(())
    }

    /// The highest index in any response up to `moment`.
    fn highest_reported_index_at(&self, moment: u64) -> Index {
        let before = self.floors.partition_point(|(at, _)| *at <= moment);
        before.checked_sub(1).map_or(Index(0), |position| self.floors[position].1)
    }

    fn check_response(&mut self, open: &PendingRequest, outcome: &Outcome) -> Result<(), Violation> {
        match (&open.operation, outcome) {
            (_, Outcome::Unknown) => self.unknown += 1,
            (Operation::Append { expected, .. }, Outcome::Appended(first, last)) => {
                self.check_append(open, &open.entries, expected.map(Index), *first, *last)?;
            }
            (Operation::Append { .. }, Outcome::Rejected(Rejection::Identity(why))) => {
                if matches!(why, IdentityRejected::SequenceGap { .. } | IdentityRejected::Reused) {
                    return violation("sessions remember", format!("{:?}: {why}", open.operation));
                }
                // The outcome of an earlier attempt is no longer known.
                self.unknown += 1;
            }
            (Operation::Append { expected, .. }, Outcome::Rejected(rejection)) => {
                self.check_rejection(open, &open.entries, expected.map(Index), rejection)?;
            }
            (Operation::Read, Outcome::Read(index)) => {
                if *index < open.floor {
                    let evidence = format!("read {index:?} after {:?} had been returned", open.floor);
                    return violation("linearizable reads", evidence);
                }
                self.floor = self.floor.max(*index);
            }
            (Operation::ReadStale { bound }, Outcome::Read(index)) => {
                // The bound is measured by the member's own clock, which is at most 1 % slow.
                let floor = self.highest_reported_index_at(open.begun.saturating_sub(bound + bound / 100));
                if *index < floor {
                    let evidence = format!("read {index:?}, {floor:?} had been returned {bound} ns before");
                    return violation("reads of bounded staleness", evidence);
                }
            }
            (Operation::SetConsumer { index }, Outcome::Consumer(position)) if position >= &Index(*index) => {
            }
            (Operation::OpenSession, Outcome::Session(_))
            | (Operation::Queue { .. }, Outcome::Queue(_))
            | (Operation::SaveCheckpoint { .. }, Outcome::Checkpoint) => {}
            (Operation::ChangeSettings { version, .. }, Outcome::Settings(made)) if *made == version + 1 => {}
            (
                Operation::Read
                | Operation::ReadStale { .. }
                | Operation::OpenSession
                | Operation::Queue { .. }
                | Operation::SetConsumer { .. }
                | Operation::SaveCheckpoint { .. }
                | Operation::ChangeSettings { .. },
                Outcome::Rejected(_),
            ) => {}
            (operation, outcome) => {
                return violation("answers fit", format!("{operation:?} was answered {outcome:?}"));
            }
        }
        Ok(())
    }

    fn check_append(
        &mut self,
        open: &PendingRequest,
        entries: &[Entry],
        expected: Option<Index>,
        first: Index,
        last: Index,
    ) -> Result<(), Violation> {
        if last.0 + 1 != first.0 + entries.len() as u64 {
            return violation(
                "the entries of an append are consecutive",
                format!("{first:?}..{last:?} for {}", entries.len()),
            );
        }
        if first <= open.floor {
            let evidence =
                format!("{entries:?} at {first:?}, but {:?} had been returned before it began", open.floor);
            return violation("real-time order", evidence);
        }
        if expected.is_some_and(|expected| expected.next() != first) {
            return violation("conditions on the tail", format!("{first:?}, expected after {expected:?}"));
        }
        self.floor = self.floor.max(last);
        self.unverified.push((first, entries.to_vec()));
        self.check_acknowledged()
    }

    fn check_rejection(
        &mut self,
        open: &PendingRequest,
        entries: &[Entry],
        expected: Option<Index>,
        rejection: &Rejection,
    ) -> Result<(), Violation> {
        if let Rejection::State(ApplyError::ConditionFailed { conflict: tail }) = rejection
            && expected.is_some_and(|expected| expected >= *tail || *tail < open.floor)
        {
            return violation(
                "conditions on the tail",
                format!("rejected at tail {tail:?}, expected {expected:?}"),
            );
        }
        for Entry { payload, .. } in entries {
            if let Some(index) = self.indexes.get(payload) {
                let evidence = format!("{payload:?} was rejected ({rejection}) but is at {index:?}");
                return violation("rejected means not appended", evidence);
            }
            self.rejected.insert(payload.clone());
        }
        Ok(())
    }

    /// Compares acknowledged appends with the log, as far as members have applied it.
    ///
    /// # Errors
    /// Returns a violation if an acknowledged entry is not at the returned index.
    pub fn check_acknowledged(&mut self) -> Result<(), Violation> {
        let newest = self.log.last_key_value().map_or(Index(0), |(last, _)| *last);
        let mut open = Vec::new();
        for (first, entries) in std::mem::take(&mut self.unverified) {
            if first.plus(entries.len() as u64 - 1) > newest {
                open.push((first, entries));
                continue;
            }
            for (i, entry) in entries.iter().enumerate() {
                let index = first.plus(i as u64);
                if !self.log.get(&index).is_some_and(|(held, _)| is_same_entry(held, entry)) {
                    let evidence =
                        format!("{entry:?} acknowledged at {index:?}, there is {:?}", self.log.get(&index));
                    return violation("acknowledged is durable", evidence);
                }
            }
        }
        self.unverified = open;
        Ok(())
    }

    /// Checks at the end of a healed run that nothing acknowledged is missing.
    ///
    /// # Errors
    /// Returns a violation if something is.
    pub fn finish(&mut self) -> Result<(), Violation> {
        self.check_acknowledged()?;
        match self.unverified.first() {
            Some((first, entries)) => violation(
                "acknowledged is durable",
                format!("{entries:?} acknowledged at {first:?} is not in the log"),
            ),
            None => Ok(()),
        }
    }

    /// Number of entries in the log.
    pub fn len(&self) -> usize {
        self.log.len()
    }

    /// Whether the log is empty.
    pub fn is_empty(&self) -> bool {
        self.log.is_empty()
    }
}
