//! Rows of applied slots that this disk has lost, fetched from other members (docs: protocol.md, "Integrity";
//! decisions/0017).

use super::catch_up::CatchUp;
use super::shared::Shared;
use crate::messages::LearnRequest;
use crate::types::{Instant, MemberId, Slot};
use alloc::collections::BTreeSet;

/// Wanted rows are requested together if at most this number of other rows is between them.
const GAP: u64 = 8;
/// Maximum number of wanted rows in one request. A response holds no more, and each request visits them all.
const MAX_RUN: usize = 16_384;
/// Maximum number of times that a leader doubles its wait before it steps down because of a lost row.
const MOST_DOUBLINGS: u32 = 8;

/// Rows at or below the applied slot that this disk has lost.
#[derive(Debug, Default)]
pub(super) struct Wanted {
    slots: BTreeSet<Slot>,
    /// The next row to ask for: no peer could give those below, so later ones have their turn.
    turn: Slot,
    /// Number of requests since rows last arrived.
    in_vain: usize,
    /// The member to ask next, once this disk has written enough of what arrived.
    next: Option<MemberId>,
    /// Since when rows are wanted.
    since: Option<Instant>,
    /// Number of times that this member gave up leadership because of them.
    given_up: u32,
}

impl Wanted {
    pub(super) fn slots(&self) -> &BTreeSet<Slot> {
        &self.slots
    }

    pub(super) fn add(&mut self, slot: Slot) {
        self.slots.insert(slot);
    }

    /// Returns whether the row of the slot was wanted; now it is written again.
    pub(super) fn remove(&mut self, slot: Slot) -> bool {
        self.slots.remove(&slot)
    }

    /// The first and last of the next rows to request together. At least one row must be wanted.
    fn run(&self) -> (Slot, Slot) {
        let first = self.slots.range(self.turn..).next().or(self.slots.first());
        let first = first.copied().unwrap_or_default();
        let mut last = first;
        for slot in self.slots.range(first..).take(MAX_RUN) {
            if slot.0 > last.0 + GAP {
                break;
            }
            last = *slot;
        }
        (first, last)
    }

    /// Requests rows once per heartbeat interval, unless a member that gives them waits for this disk.
    pub(super) fn beat(&mut self, shared: &mut Shared, now: Instant, catch_up: &mut CatchUp) {
        if self.next.is_none() {
            self.fetch(shared, now, catch_up, None);
        }
    }

    /// Records that `giver` gave rows. It is asked for more, as fast as this disk can write them.
    pub(super) fn note_given(&mut self, giver: MemberId) {
        (self.since, self.in_vain) = (None, 0);
        self.next = Some(giver);
    }

    /// Requests more rows, unless too much is still waiting for the disk.
    pub(super) fn fetch_more(&mut self, shared: &mut Shared, now: Instant, catch_up: &mut CatchUp) {
        if !shared.has_learn_backlog()
            && let Some(from) = self.next.take()
        {
            self.fetch(shared, now, catch_up, Some(from));
        }
    }

    /// Requests rows from `giver`, or else from each peer in turn.
    fn fetch(&mut self, shared: &mut Shared, now: Instant, catch_up: &mut CatchUp, giver: Option<MemberId>) {
        self.slots = self.slots.split_off(&shared.trim_through.next());
        if self.slots.is_empty() || shared.connected.is_empty() {
            (self.since, self.given_up, self.in_vain) = (None, 0, 0);
            return;
        }
        self.since.get_or_insert(now);
        if self.in_vain >= shared.connected.len() {
            let (_, through) = self.run();
            (self.turn, self.in_vain) = (through.next(), 0);
        }
        let (from, through) = self.run();
        let turn = usize::try_from(catch_up.next_turn() % shared.connected.len() as u64).unwrap_or(0);
        let giver = giver.filter(|giver| shared.connected.contains(giver));
        if let Some(to) = giver.or_else(|| shared.connected.iter().nth(turn).copied()) {
            self.in_vain += 1;
            shared.send(to, LearnRequest { from, through, retries: 0 });
        }
    }

    /// Whether this leader should step down, because for two election timeouts no member could give it a row
    /// that it has lost. It may be the only member that knows the slot to be chosen, while others have the
    /// value only as accepted: then a new leader's phase 1 brings it back. This member may be elected again
    /// before the others are ready, so it steps down again, but later each time: if no member has the value,
    /// another leader does not help.
    pub(super) fn is_in_vain(&mut self, shared: &Shared, now: Instant) -> bool {
        let timeout = shared.settings().timeout * (2 << self.given_up.min(MOST_DOUBLINGS));
        let in_vain = self.since.is_some_and(|since| now.since(since) >= timeout);
        if !in_vain || self.slots.is_empty() {
            return false;
        }
        self.given_up += 1;
        self.since = None;
        true
    }
}
