//! Slot records of applied slots that this disk has lost, fetched from other members (docs: design/recovery.md, "Integrity";
//! design/recovery.md, "Missing slot records").

use super::catch_up::CatchUp;
use crate::messages::{LearnRequest, Window};
use crate::node::shared::Shared;
use crate::types::{Instant, MemberId, Slot};
use alloc::collections::BTreeSet;

/// Lost records are requested together if at most this number of other records is between them.
const MAX_GAP_RECORDS: u64 = 8;
/// Maximum number of lost records in one request. A response holds no more, and each request visits them all.
const MAX_RECORDS_PER_REQUEST: usize = 16_384;
/// Maximum number of times that a leader doubles its wait before it steps down because of a lost record.
const MAX_DOUBLINGS: u32 = 8;

/// The repair of records at or below the applied slot that this disk has lost.
#[derive(Debug, Default)]
pub(crate) struct RecordRepair {
    slots: BTreeSet<Slot>,
    /// The next slot to request. Lower ones are skipped for now, since no peer could supply them.
    resume_at: Slot,
    /// Number of requests since records last arrived.
    failed_attempts: usize,
    /// The member to ask next, once this disk has written enough of what arrived.
    next: Option<MemberId>,
    /// When the response to the last request should have arrived.
    response_due: Instant,
    /// Since when records are missing.
    since: Option<Instant>,
    /// Number of times that this member gave up leadership because of them.
    step_downs: u32,
}

impl RecordRepair {
    pub(crate) fn slots(&self) -> &BTreeSet<Slot> {
        &self.slots
    }

    pub(crate) fn add(&mut self, slot: Slot) {
        self.slots.insert(slot);
    }

    /// Returns whether the record of the slot was missing. The caller writes it again.
    pub(crate) fn remove(&mut self, slot: Slot) -> bool {
        self.slots.remove(&slot)
    }

    /// The first and last of the next records to request together. At least one record must be missing.
    fn next_missing_range(&self) -> (Slot, Slot) {
        debug_assert!(!self.slots.is_empty());
        // After the last range, the search wraps around to those that were skipped.
        let first = self.slots.range(self.resume_at..).next().or(self.slots.first());
        let first = first.copied().unwrap_or_default();
        let mut last = first;
        for slot in self.slots.range(first..).take(MAX_RECORDS_PER_REQUEST) {
            if slot.0 > last.0 + MAX_GAP_RECORDS {
                break;
            }
            last = *slot;
        }
        (first, last)
    }

    /// Requests records once per heartbeat interval, unless a response may be on its way, or a fetch is paused until this disk
    /// catches up.
    pub(crate) fn handle_timeout(&mut self, shared: &mut Shared, now: Instant, catch_up: &mut CatchUp) {
        if self.next.is_none() && now >= self.response_due {
            self.fetch(shared, now, catch_up, None);
        }
    }

    /// Records that `source` sent records. It is asked for more, as fast as this disk can write them.
    pub(crate) fn note_received(&mut self, source: MemberId) {
        (self.since, self.failed_attempts) = (None, 0);
        self.next = Some(source);
    }

    /// Requests more records, unless too much is still waiting for the disk.
    pub(crate) fn fetch_more(&mut self, shared: &mut Shared, now: Instant, catch_up: &mut CatchUp) {
        if !shared.has_learn_backlog()
            && let Some(from) = self.next.take()
        {
            self.fetch(shared, now, catch_up, Some(from));
        }
    }

    /// Requests records from `source`, or else from each peer in turn.
    fn fetch(&mut self, shared: &mut Shared, now: Instant, catch_up: &mut CatchUp, source: Option<MemberId>) {
        // A trimmed slot needs no repair.
        self.slots = self.slots.split_off(&shared.trim_through.next());
        if self.slots.is_empty() || shared.connected.is_empty() {
            (self.since, self.step_downs, self.failed_attempts) = (None, 0, 0);
            return;
        }
        self.since.get_or_insert(now);
        if self.failed_attempts >= shared.connected.len() {
            // No peer has supplied this range. It must not hold up the repair of later ones.
            let (_, through) = self.next_missing_range();
            (self.resume_at, self.failed_attempts) = (through.next(), 0);
        }
        let (from, through) = self.next_missing_range();
        let turn = usize::try_from(catch_up.next_attempt() % shared.connected.len() as u64).unwrap_or(0);
        let source = match source {
            Some(source) if shared.connected.contains(&source) => Some(source),
            _ => shared.connected.iter().nth(turn).copied(),
        };
        if let Some(to) = source {
            self.failed_attempts += 1;
            self.response_due = now.after(2 * shared.latency.round_trip(to));
            shared.send(to, LearnRequest { from, through, retries: 0, window: Window::default() });
        }
    }

    /// Whether this leader should step down, because for two election timeouts no member could supply a record
    /// that it has lost. It may be the only member that knows the slot to be chosen, while others have the
    /// value only as accepted: then a new leader's phase 1 brings it back. This member may be elected again
    /// before the others are ready, so it steps down again, but later each time: if no member has the value,
    /// another leader does not help.
    pub(crate) fn check_step_down(&mut self, shared: &Shared, now: Instant) -> bool {
        let timeout = shared.settings().timeout * (2 << self.step_downs.min(MAX_DOUBLINGS));
        let timed_out = self.since.is_some_and(|since| now.since(since) >= timeout);
        if !timed_out || self.slots.is_empty() {
            return false;
        }
        self.step_downs += 1;
        self.since = None;
        true
    }
}
