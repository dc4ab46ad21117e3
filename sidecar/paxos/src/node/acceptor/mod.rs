//! Promises and votes (docs: design/protocol.md, "Acceptor").

pub(crate) mod decode_cache;
pub(crate) mod lease;
pub(crate) mod records;
pub(crate) mod unreadable_values;
pub(crate) mod views;

use super::Node;
use crate::io::Notice;
use crate::messages::{Accept, AlreadyChosen, Busy, Nack, Prepare};
use crate::slot_record::SlotRecord;
use crate::storage::{Gated, Write};
use crate::types::{Ballot, Instant, MemberId, Slot};
use alloc::vec::Vec;
use xxhash_rust::xxh3::xxh3_128;

impl Node {
    /// Phase 1a. A repeated Prepare is answered again, since the first response may have been lost.
    pub(crate) fn handle_prepare(
        &mut self,
        now: Instant,
        from: MemberId,
        Prepare { ballot, from: slot, leader_transfer }: Prepare,
    ) {
        if !self.is_active() || ballot.member != from {
            return;
        }
        self.election.note_round(ballot.round);
        if ballot < self.promised {
            return self.shared.send(from, Nack { ballot, promised: self.promised });
        }
        if !self.records.damaged_slots().is_empty() || self.has_lost_record_from(slot) {
            // A damaged or missing record must not be read as empty: do not promise until it is healed.
            return;
        }
        // A pre-vote may be long past. A candidate that is behind would have to receive its whole backlog in the promise, and
        // nobody could lead meanwhile. So it must learn first. It is told how far, since it may be the only one that can
        // campaign. A ballot that this member has promised or follows needs the promise, however far the log has gone since.
        let is_new_ballot = ballot > self.promised && self.election.leader != Some(ballot);
        let is_behind = slot <= self.shared.chosen_through;
        inject!(StaleCandidatePromised, is_behind = false);
        if is_new_ballot && is_behind {
            return self.send_chosen_position(from);
        }
        if let Some(wait) = self.remaining_lease_wait(now, from, leader_transfer) {
            return self.shared.send(from, Busy { ballot, wait });
        }
        if ballot > self.promised {
            self.raise_promise(now, ballot);
            self.note_promise_begun(ballot);
        }
        let chosen = self.shared.chosen_through;
        inject!(StaleView, return self.open_promise_view(now, from, ballot, slot, chosen));
        self.shared.disk.defer_until_durable(Gated::Promise { to: from, ballot, from: slot, chosen });
    }

    /// Whether this disk has lost a record that a promise from slot `from` on would have to show. The candidate
    /// has all chosen values below `from`.
    pub(crate) fn has_lost_record_from(&self, from: Slot) -> bool {
        inject!(MissingPromised, return false);
        self.record_repair.slots().last().is_some_and(|last_lost| *last_lost >= from)
    }

    /// Raises the promised ballot. A leadership of this member under a lower one ends in the same step.
    pub(crate) fn raise_promise(&mut self, now: Instant, ballot: Ballot) {
        if self.proposer.as_ref().is_some_and(|proposer| proposer.ballot < ballot) {
            self.step_down("promised a higher ballot");
        }
        self.promised = ballot;
        self.shared.disk.write(Write::Promised(ballot));
        if self.election.leader.is_some_and(|leader| leader < ballot) {
            self.forget_leader();
        }
        // Give the candidate a chance before this member campaigns.
        self.reset_election_timer(now);
        self.election.evidence.defer_to_timer();
    }

    /// The driver found the record of a slot damaged on the disk, or missing although the slot is durably known
    /// to be chosen.
    pub(crate) fn handle_damaged(&mut self, slot: Slot) {
        let is_known =
            self.record_repair.slots().contains(&slot) || self.records.damaged_slots().contains(&slot);
        // The report may be older than a trim that has deleted the slot.
        let is_needed = self.shared.system.is_some() && slot > self.shared.trim_through;
        if is_needed && !is_known {
            self.repair_or_flag_record(slot);
        }
    }

    /// Heals a damaged record from memory, or blocks promises until it is healed: it must never be read as
    /// empty.
    pub(crate) fn repair_or_flag_record(&mut self, slot: Slot) {
        self.shared.emit_notice(Notice::Damaged { slot, from: None });
        match self.records.get(slot).cloned() {
            Some(record) => {
                self.shared.disk.write(Write::Record(record));
                self.shared.emit_notice(Notice::Healed { slot });
            }
            None if slot > self.shared.chosen_through => {
                self.records.add_damaged(slot);
            }
            // The slot was applied long ago, so every other member has the same chosen value.
            None => {
                self.record_repair.add(slot);
            }
        }
    }

    /// A peer has already trimmed the slot: the slot is chosen, but this is not a vote.
    pub(crate) fn handle_already_chosen(
        &mut self,
        now: Instant,
        from: MemberId,
        AlreadyChosen { ballot, trim_through }: AlreadyChosen,
    ) {
        inject!(
            AlreadyChosenVotes,
            if let Some(proposer) = &self.proposer {
                let slots: Vec<Slot> =
                    proposer.in_flight.range(..=trim_through).map(|(slot, _)| *slot).collect();
                self.handle_accepted(now, from, ballot, &slots);
            }
        );
        self.catch_up.note_chosen(from, trim_through);
    }

    /// Phase 2a. Accepts may arrive in any order and more than once.
    pub(crate) fn handle_accept(&mut self, now: Instant, from: MemberId, accept: Accept) {
        let Some(cluster) = self.shared.cluster else { return };
        let Accept { ballot, slot, value, checksum, chosen_through, has_quorum } = accept;
        let record = SlotRecord { slot, ballot, chosen: false, value, checksum };
        if ballot.member != from {
            return;
        }
        if !record.is_intact(cluster) {
            return self.shared.emit_notice(Notice::Damaged { slot, from: Some(from) });
        }
        if !self.is_active() {
            // A member that may not vote yet may still learn.
            return self.catch_up.note_chosen(from, chosen_through);
        }
        if ballot < self.promised {
            return self.shared.send(from, Nack { ballot, promised: self.promised });
        }
        self.note_leader_contact(now, ballot, has_quorum);
        self.catch_up.note_accept(slot);
        if self.is_backlog_full(&record) {
            return self.note_chosen_by_leader(ballot, chosen_through);
        }
        if slot <= self.shared.chosen_through {
            return self.accept_applied_slot(now, from, &record);
        }
        if self.records.get(slot).is_some_and(|held| held.chosen && held.value != record.value) {
            // Only a leader that has been replaced can propose another value than the chosen one. Tell it that it is behind.
            return self.send_chosen_position(from);
        }
        if self.has_space_for_vote(now, &record, chosen_through) && self.check_value_readable(from, &record) {
            if ballot > self.promised {
                self.raise_promise(now, ballot);
            }
            debug_assert_eq!(ballot, self.promised, "a vote is also a promise");
            self.records.accept(&mut self.shared, record);
            self.shared.disk.defer_accepted(from, ballot, slot);
        }
        self.note_chosen_by_leader(ballot, chosen_through);
        self.request_chosen_before(now, slot, ballot, chosen_through);
    }

    /// Whether so many bytes wait for the disk that another vote must be dropped, as if it had been lost. The
    /// leader reaches a quorum without this member, or sends it again. This bounds memory however slow the
    /// disk is. A retry stores no value, but its response waits for the disk, too.
    fn is_backlog_full(&self, record: &SlotRecord) -> bool {
        inject!(BacklogUnbounded, return false);
        let is_retry = record.slot <= self.shared.chosen_through || self.records.has_vote_for(record);
        let added_bytes = if is_retry { 0 } else { record.value.len() };
        let backlog = self.shared.disk.memory_bytes(&self.shared.bounds);
        // An idle disk takes a value of any size, or a large value would never get a vote.
        backlog > 0 && backlog + added_bytes > self.shared.bounds.accept_backlog
    }

    /// Whether this member could apply the value. If not, it does not vote for it: once chosen, the value
    /// would halt every member.
    fn check_value_readable(&mut self, from: MemberId, record: &SlotRecord) -> bool {
        let read = self.read_value(&record.value);
        let is_readable = read.is_ok();
        inject!(UndecodableProposed, is_readable = true);
        if is_readable {
            self.decode_cache.insert(record.slot, &record.value, read);
            return true;
        }
        let (slot, proposal) = (record.slot, Some((record.ballot, record.slot)));
        let again = self.unreadable == proposal;
        self.unreadable = proposal;
        self.shared.emit_notice(Notice::Unreadable { slot, from, again });
        false
    }

    /// Handles an Accept for a slot that is already applied here. A new leader that proposes the chosen value
    /// again gets a vote: the value is on disk, and no ballot changes that it is chosen. But this member may
    /// have learnt the value under a ballot that it never promised. An older leader that does not know of it
    /// may then propose another value, which gets no vote.
    fn accept_applied_slot(&mut self, now: Instant, from: MemberId, record: &SlotRecord) {
        let ballot = record.ballot;
        debug_assert!(record.slot <= self.shared.chosen_through && ballot >= self.promised);
        inject!(ChosenOverwritten, {
            self.shared.disk.write(Write::Record(SlotRecord { chosen: true, ..record.clone() }));
            return self.shared.disk.defer_accepted(from, ballot, record.slot);
        });
        // Only the hashes of recent slots are kept. For an older slot the value cannot be compared, so it gets no vote either.
        if self.records.applied_value_hash(record.slot) != Some(xxh3_128(&record.value)) {
            let trim_through = self.shared.chosen_through;
            return self.shared.send(from, AlreadyChosen { ballot, trim_through });
        }
        if ballot > self.promised {
            self.raise_promise(now, ballot);
        }
        if self.record_repair.remove(record.slot) {
            // This is the value that the disk had lost.
            self.shared.disk.write(Write::Record(SlotRecord { chosen: true, ..record.clone() }));
            self.shared.emit_notice(Notice::Healed { slot: record.slot });
        }
        self.shared.disk.defer_accepted(from, ballot, record.slot);
    }
}
