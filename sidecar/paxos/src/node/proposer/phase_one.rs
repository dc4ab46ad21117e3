//! Phase 1: collecting promises, and repeating requests that were not answered (docs: design/protocol.md, "Leader"
//! rules 2 and 3).

use super::{Phase, Proposer};
use crate::messages::{Prepare, Promise, PromiseMore, ViewId};
use crate::node::Node;
use crate::slot_record::{SlotRecord, value_bytes};
use crate::types::{Ballot, Instant, MemberId, Slot};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// A promise of which some chunks are missing.
#[derive(Debug)]
pub(crate) struct PartialPromise {
    view: ViewId,
    next_chunk: u32,
    records: Vec<SlotRecord>,
    last_activity: Instant,
    /// The largest expected size of the next chunk's values, in bytes.
    expected: usize,
}

impl Node {
    /// Counts the candidate's own promise, which is now on disk.
    pub(crate) fn handle_own_promise(&mut self, now: Instant, ballot: Ballot) {
        let records: Vec<SlotRecord> = self.records.all().cloned().collect();
        let (trim, chosen_through, me) =
            (self.shared.trim_through, self.shared.chosen_through, self.shared.me);
        self.note_undecided_promise(me, ballot, self.undecided.is_some());
        self.complete_promise(now, me, ballot, trim, chosen_through, records);
    }

    pub(crate) fn handle_promise(&mut self, now: Instant, from: MemberId, promise: Promise) {
        let Some(cluster) = self.shared.cluster else { return };
        let bounds = self.shared.bounds;
        let Promise {
            ballot,
            from: first,
            view,
            chunk,
            last,
            trim_through,
            chosen_through,
            records,
            undecided,
        } = promise;
        if first > self.shared.chosen_through.next() {
            // It omits slots that this member lacks. Only a ballot that is used again after an undetected rollback leads here.
            return;
        }
        let Some(proposer) = &mut self.proposer else { return };
        if proposer.ballot != ballot {
            return;
        }
        if proposer.promised.contains_key(&from) || records.iter().any(|record| !record.is_intact(cluster)) {
            return;
        }
        // Chunks of different views are never mixed: each view shows the disk at another moment.
        if chunk == 0 && proposer.partial.get(&from).is_none_or(|partial| partial.view != view) {
            let partial =
                PartialPromise { view, next_chunk: 0, records: Vec::new(), last_activity: now, expected: 0 };
            proposer.partial.insert(from, partial);
        }
        let Some(partial) = proposer.partial.get_mut(&from) else { return };
        // Only the first and the last chunk of a promise may be empty.
        let is_empty_middle = records.is_empty() && chunk > 0 && !last;
        if partial.view != view || partial.next_chunk != chunk || is_empty_middle {
            return;
        }
        partial.next_chunk += 1;
        partial.last_activity = now;
        let bytes = value_bytes(&records);
        // An empty chunk announces large ones.
        partial.expected =
            if records.is_empty() || bytes > bounds.small_chunk { bounds.chunk } else { bytes };
        partial.records.extend(records);
        inject!(LastChunkOptional, last = true);
        if !last {
            return self.shared.send(from, PromiseMore { ballot, view, chunk: chunk + 1 });
        }
        let records = core::mem::take(&mut partial.records);
        proposer.partial.remove(&from);
        if lacks_chosen_record(&records, first.max(trim_through.next()), chosen_through) {
            // The member has lost a value that it knows to be chosen, and a quorum may not hear of what others voted for in that
            // slot. The promise is asked for again, but its `chosen_through` is valid.
            return self.catch_up.note_chosen(from, chosen_through);
        }
        self.note_undecided_promise(from, ballot, undecided);
        self.complete_promise(now, from, ballot, trim_through, chosen_through, records);
    }

    /// Whether this member is a candidate that is receiving a promise in chunks.
    pub(crate) fn is_receiving_promise(&self, now: Instant) -> bool {
        let timeout = self.shared.settings().timeout;
        let Some(proposer @ Proposer { phase: Phase::Preparing, .. }) = &self.proposer else { return false };
        proposer.partial.iter().any(|(from, part)| {
            let in_transit = self.shared.latency.round_trip(*from) + self.shared.transit_time(part.expected);
            now.since(part.last_activity) < timeout + in_transit
        })
    }

    /// Records that a complete promise may lack forgotten votes. That matters only until LeaderStart is proposed,
    /// since later reports are not used.
    fn note_undecided_promise(&mut self, from: MemberId, ballot: Ballot, undecided: bool) {
        inject!(UndecidedPromiseCounts, return);
        let Some(proposer) = &mut self.proposer else { return };
        let uses_reports = matches!(proposer.phase, Phase::Preparing | Phase::Recovering);
        if undecided && proposer.ballot == ballot && uses_reports {
            proposer.undecided.insert(from);
        }
    }

    fn complete_promise(
        &mut self,
        now: Instant,
        from: MemberId,
        ballot: Ballot,
        trim_through: Slot,
        chosen_through: Slot,
        records: Vec<SlotRecord>,
    ) {
        let unreadable = records.iter().filter(|record| self.read_value(&record.value).is_err());
        let unreadable: Vec<Slot> = unreadable.map(|record| record.slot).collect();
        let Some(proposer) = &mut self.proposer else { return };
        if proposer.ballot != ballot {
            return;
        }
        proposer.promised.insert(from, trim_through);
        proposer.reported_chosen = proposer.reported_chosen.max(chosen_through);
        // Once LeaderStart is proposed, every configuration that an earlier ballot could have proposed in has
        // promised. What a later promise reports was not chosen, and adopting it would contradict what
        // LeaderStart settled (docs: design/protocol.md, "Settling earlier requests").
        let uses_reports = matches!(proposer.phase, Phase::Preparing | Phase::Recovering);
        inject!(LaterReportsIgnored, uses_reports = proposer.phase == Phase::Preparing);
        inject!(LateReport, uses_reports = true);
        if uses_reports {
            for slot in unreadable {
                proposer.unreadable.entry(slot).or_default().insert(from);
            }
            proposer.report(records);
        }
        proposer.progress.entry(from).or_default().note_response(now);
        self.catch_up.note_chosen(from, chosen_through);
    }

    /// Asks `member` again for its promise and sends unanswered Accepts again, because its connection is new.
    pub(crate) fn resend_to(&mut self, now: Instant, member: MemberId) {
        self.request_promise(now, member);
        self.restart_pipeline(now, member);
    }

    /// Asks for a promise that is needed and has not begun to arrive. The acceptor does not restart a promise
    /// that it is already sending.
    fn request_promise(&mut self, now: Instant, member: MemberId) {
        let Some(proposer) = &self.proposer else { return };
        // Do not interrupt a promise whose chunks are still arriving.
        if let Some(partial) = proposer.partial.get(&member)
            && now.since(partial.last_activity) < self.shared.response_timeout(member, 0)
        {
            return;
        }
        if proposer.has_promise_of(member) || !self.needs_promise_of(member) {
            return;
        }
        // No Prepare may leave before this candidate's own promise is on disk.
        if !proposer.has_promise_of(self.shared.me) {
            return;
        }
        // An acceptor refuses a candidate that is behind, so the Prepare shows what this member has learnt since.
        let from = self.shared.chosen_through.next();
        // The Prepare waits for no further write. If it did, the repeated ones to a voter that never promises would keep a slow
        // disk busy, and no batch would be formed.
        self.shared.emit(
            member,
            Prepare { ballot: proposer.ballot, from, leader_transfer: proposer.leader_transfer },
        );
    }

    /// Whether the promise of `member` may be needed: it is a voter in force or pending, or a learner that is
    /// about to vote.
    fn needs_promise_of(&self, member: MemberId) -> bool {
        if self.shared.is_current_or_future_voter(member) {
            return true;
        }
        let is_learner = self.shared.state().configurations().latest().members.contains_key(&member);
        is_learner && self.peer_progress(member).is_some_and(|peer| peer.caught_up)
    }

    /// Resends unanswered requests on a timer. A new connection also resends them.
    pub(crate) fn resend_unanswered(&mut self, now: Instant) {
        if self.proposer.is_none() {
            return;
        }
        let configurations = self.shared.state().configurations();
        let mut peers: BTreeSet<MemberId> = configurations.latest().members.keys().copied().collect();
        peers.extend(self.phase_one_voters());
        peers.remove(&self.shared.me);
        for peer in peers {
            self.request_promise(now, peer);
            self.resend_overdue_accepts(now, peer);
        }
    }
}

/// Whether a promise from `first` on lacks the record of a slot that its sender knows to be chosen. The sender
/// cannot report what it has lost, so the promise is not complete (docs: design/recovery.md, "Missing slot records").
fn lacks_chosen_record(records: &[SlotRecord], first: Slot, chosen_through: Slot) -> bool {
    inject!(MissingPromised, return false);
    let mut next = first;
    for record in records {
        if record.slot == next {
            next = next.next();
        }
    }
    next <= chosen_through
}
