//! Views of this member's disk, from which it sends promises and chosen values (docs: design/protocol.md, "Acceptor").

use crate::io::Output;
use crate::messages::{LearnRequest, Promise, PromiseMore, ViewId};
use crate::node::Node;
use crate::node::shared::Shared;
use crate::slot_record::{SlotRecord, value_bytes};
use crate::types::{Ballot, Instant, MemberId, Slot};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use xxhash_rust::xxh3::xxh3_128;

/// The purpose of an open storage view.
#[derive(Debug)]
pub(crate) enum ViewPurpose {
    /// Sends the chunks of a promise.
    Promise {
        to: MemberId,
        ballot: Ballot,
        from: Slot,
        /// The view has a record for every slot up to this one that is not trimmed.
        chosen: Slot,
        /// The number of the next chunk.
        chunk: u32,
        next: Slot,
        reading: bool,
        /// Whether the view may lack votes that this member has forgotten.
        undecided: bool,
    },
    /// Answers a learn request.
    Learn { to: MemberId, request: LearnRequest },
}

/// An open view of the disk.
#[derive(Debug)]
struct View {
    purpose: ViewPurpose,
    /// When the view was opened or last read.
    last_activity: Instant,
    /// Bytes of values in the last message sent from it, which may still be in transit on a slow link.
    sent: usize,
    /// The durable watermark when the view was opened. A record at or below it has the chosen value. Above it,
    /// the disk may still have what an earlier ballot proposed, even if this member knows the chosen value.
    chosen: Slot,
}

/// All open views.
#[derive(Debug, Default)]
pub(crate) struct Views {
    last_id: u64,
    open: BTreeMap<ViewId, View>,
}

impl Views {
    pub(crate) fn is_serving_learn(&self, member: MemberId) -> bool {
        self.open.values().any(|view| matches!(view.purpose, ViewPurpose::Learn { to, .. } if to == member))
    }

    /// Whether chunks of this promise, or of one from an earlier slot, may still be in transit on the slowest
    /// link.
    fn is_sending_promise(
        &self,
        shared: &Shared,
        now: Instant,
        candidate: MemberId,
        under: Ballot,
        slot: Slot,
    ) -> bool {
        inject!(PromiseStartedOver, return false);
        self.open.values().any(|view| {
            let ViewPurpose::Promise { to, ballot, from, .. } = view.purpose else { return false };
            let covers_request = to == candidate && ballot == under && from <= slot;
            covers_request && now.since(view.last_activity) < shared.response_timeout(candidate, view.sent)
        })
    }

    /// Opens a view and reads its first `bytes` of records from slot `from` on.
    fn open(&mut self, shared: &mut Shared, now: Instant, from: Slot, bytes: usize, purpose: ViewPurpose) {
        self.last_id += 1;
        let view = ViewId(self.last_id);
        shared.output(Output::OpenView { view });
        shared.output(Output::ReadView { view, from, bytes });
        let chosen = shared.disk.durable_chosen_through();
        self.open.insert(view, View { purpose, last_activity: now, sent: 0, chosen });
    }

    /// Opens a view to answer a learn request.
    pub(crate) fn open_learn_view(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        bytes: usize,
        to: MemberId,
        request: LearnRequest,
    ) {
        self.open(shared, now, request.from, bytes, ViewPurpose::Learn { to, request });
    }

    /// Reads the next chunk of a promise at the candidate's request. Returns false if the request is out of order.
    fn read_next_promise_chunk(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        candidate: MemberId,
        request: PromiseMore,
    ) -> bool {
        let view = request.view;
        let Some(open) = self.open.get_mut(&view) else { return false };
        let ViewPurpose::Promise { to, ballot, chunk, next, reading, .. } = &mut open.purpose else {
            return false;
        };
        if *to != candidate || *ballot != request.ballot || *chunk != request.chunk || *reading {
            return false;
        }
        *reading = true;
        (open.last_activity, open.sent) = (now, 0);
        shared.output(Output::ReadView { view, from: *next, bytes: shared.bounds.chunk });
        true
    }

    fn close(&mut self, shared: &mut Shared, view: ViewId) {
        self.open.remove(&view);
        shared.output(Output::CloseView(view));
    }

    fn close_all(&mut self, shared: &mut Shared, should_close: impl Fn(&Shared, &View) -> bool) {
        self.open.retain(|id, view| {
            let closes = should_close(shared, view);
            if closes {
                shared.output(Output::CloseView(*id));
            }
            !closes
        });
    }

    /// Drops the promises that were being sent to `member`, because its connection is new or broken.
    pub(crate) fn close_promises_to(&mut self, shared: &mut Shared, member: MemberId) {
        self.close_all(
            shared,
            |_, view| matches!(view.purpose, ViewPurpose::Promise { to, .. } if to == member),
        );
    }

    /// Closes views that are no longer read: a candidate that went away must not keep one open.
    pub(crate) fn expire(&mut self, shared: &mut Shared, now: Instant) {
        let timeout = shared.settings().timeout * 8 + 2 * shared.latency.longest_round_trip();
        self.close_all(shared, |shared, view| {
            now.since(view.last_activity) > timeout + shared.transit_time(view.sent)
        });
    }
}

impl Node {
    /// Opens the view for a promise. The promise must already be on disk, so that the view has every record that
    /// it covers. A repeated request does not restart a promise that is still being sent.
    pub(crate) fn open_promise_view(
        &mut self,
        now: Instant,
        to: MemberId,
        ballot: Ballot,
        from: Slot,
        chosen: Slot,
    ) {
        // While the promise was written, this member may have promised a higher ballot, or have been quarantined.
        if self.promised != ballot || !self.is_active() {
            return;
        }
        if self.views.is_sending_promise(&self.shared, now, to, ballot, from) {
            return;
        }
        self.views.close_promises_to(&mut self.shared, to);
        let undecided = self.undecided.is_some();
        let purpose =
            ViewPurpose::Promise { to, ballot, from, chosen, chunk: 0, next: from, reading: true, undecided };
        let bytes = self.shared.bounds.chunk;
        self.views.open(&mut self.shared, now, from, bytes, purpose);
    }

    pub(crate) fn handle_promise_more(&mut self, now: Instant, from: MemberId, more: PromiseMore) {
        if self.views.read_next_promise_chunk(&mut self.shared, now, from, more) {
            self.note_promise_chunk(now, more.ballot, more.chunk, None);
        }
    }

    pub(crate) fn handle_view_records(
        &mut self,
        now: Instant,
        view: ViewId,
        mut records: Vec<SlotRecord>,
        end: bool,
    ) {
        let Some(open) = self.views.open.get(&view) else { return };
        // Only the watermark that was on disk when the view was opened vouches for the view's records.
        let chosen_through = open.chosen;
        inject!(WatermarkNotDurable, chosen_through = self.shared.chosen_through);
        for record in &mut records {
            record.chosen |= record.slot <= chosen_through;
            if record.chosen
                && let Some(applied) = self.records.applied_value_hash(record.slot)
                && applied != xxh3_128(&record.value)
            {
                // This member applied another value: the disk has lost the record that replaced this one.
                // With a wrong checksum, the record is repaired like any other damaged one.
                record.checksum = !record.checksum;
            }
        }
        let durable = open.chosen;
        match open.purpose {
            ViewPurpose::Promise { .. } => self.send_promise_chunk(now, view, records, end),
            ViewPurpose::Learn { to, request } => {
                self.views.close(&mut self.shared, view);
                let bytes = value_bytes(&records);
                self.rate_limiter.charge(&self.shared, now, bytes, request.retries);
                self.handle_missing_record(request.from, &records, end, durable);
                self.send_learned(now, to, request, records);
                self.serve_due_requests(now);
            }
        }
    }

    /// Returns the first slot between `from` and `chosen` that has no record, although it must have one. `records`
    /// are the next records of a view, or all remaining ones if `end` is set.
    fn first_missing_slot(
        &self,
        from: Slot,
        records: &[SlotRecord],
        end: bool,
        chosen: Slot,
    ) -> Option<Slot> {
        inject!(MissingPromised, return None);
        let first = from.max(self.shared.trim_through.next());
        let mut next = first;
        for record in records.iter().filter(|record| record.slot >= first) {
            if record.slot > next {
                break;
            }
            next = next.next();
        }
        // A slot after the last record may still come with the next part of the view.
        let expected_through = if end { chosen } else { records.last()?.slot.min(chosen) };
        (next <= expected_through).then_some(next)
    }

    /// Returns the first vote that was on disk before `ballot` was promised and that the same part of a view
    /// does not show.
    fn first_lost_vote(&self, from: Slot, records: &[SlotRecord], end: bool, ballot: Ballot) -> Option<Slot> {
        inject!(MissingPromised, return None);
        let last = if end { Slot(u64::MAX) } else { records.last()?.slot };
        if last < from {
            return None;
        }
        for (slot, vote) in self.records.range(from..=last) {
            // A learnt value, or a vote under this or a later ballot, may have been written after the view was opened.
            if vote.chosen || vote.ballot >= ballot {
                continue;
            }
            // If the disk lost the latest vote, the view may show an older one.
            let position = records.binary_search_by_key(slot, |record| record.slot);
            let is_shown = position.is_ok_and(|position| records[position].ballot == vote.ballot);
            if !is_shown {
                return Some(*slot);
            }
        }
        None
    }

    /// Handles a record that a view should show and does not.
    fn handle_missing_record(&mut self, from: Slot, records: &[SlotRecord], end: bool, chosen: Slot) {
        if let Some(slot) = self.first_missing_slot(from, records, end, chosen) {
            self.handle_damaged(slot);
        }
    }

    /// Sends the records that were read, then waits for a request for more. Before a large first chunk it sends
    /// an empty one, so that the candidate knows that the promise is coming and waits for it.
    fn send_promise_chunk(
        &mut self,
        now: Instant,
        view: ViewId,
        mut records: Vec<SlotRecord>,
        mut last: bool,
    ) {
        let Some(cluster) = self.shared.cluster else { return };
        if records.is_empty() && !last {
            // The disk could not be read. A candidate that kept waiting would prevent others from leading.
            return self.views.close(&mut self.shared, view);
        }
        let trim_through = self.shared.trim_through;
        let still_promised = self.promised;
        let open = self.views.open.get(&view).map(|view| &view.purpose);
        let Some(&ViewPurpose::Promise { next, chosen, ballot, undecided, .. }) = open else { return };
        // A promise must show every vote. If one is missing or corrupt, the promise is never completed: the candidate would take
        // the slot for empty, and could propose another value than the chosen one.
        let missing = self.first_missing_slot(next, &records, last, chosen);
        let missing = missing.or_else(|| self.first_lost_vote(next, &records, last, ballot));
        let Some(open) = self.views.open.get_mut(&view) else { return };
        let ViewPurpose::Promise { to, ballot, from, chosen, chunk, next, reading, .. } = &mut open.purpose
        else {
            return;
        };
        let (to, ballot, from, chosen_through, number) = (*to, *ballot, *from, *chosen, *chunk);
        let corrupt = records.iter().find(|record| !record.is_intact(cluster));
        let damaged = corrupt.map(|record| record.slot).or(missing);
        if number == 0 && value_bytes(&records) > self.shared.bounds.small_chunk {
            // The position does not advance, so the next chunk reads these records again.
            (records, last) = (Vec::new(), false);
        }
        let sent = value_bytes(&records);
        (open.last_activity, open.sent) = (now, sent);
        *chunk += 1;
        *reading = false;
        if let Some(last_sent) = records.last() {
            *next = last_sent.slot.next();
        }
        if last || damaged.is_some() || ballot != still_promised {
            self.views.close(&mut self.shared, view);
        }
        if let Some(slot) = damaged {
            return self.repair_or_flag_record(slot);
        }
        if ballot != still_promised {
            return;
        }
        if number > 0 {
            // The candidate asked for this chunk, and cannot continue before it arrives.
            self.note_promise_chunk(now, ballot, number, Some(sent));
        }
        let chunk = number;
        self.shared.emit(
            to,
            Promise { ballot, from, view, chunk, last, trim_through, chosen_through, records, undecided },
        );
    }
}
