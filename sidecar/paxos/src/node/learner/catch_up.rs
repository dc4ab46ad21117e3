//! Catching up: a lagging member fetches chosen values from the logs of others.

use super::catch_up_rate::CatchUpRequest;
use crate::io::Notice;
use crate::messages::{LearnRequest, Learned};
use crate::node::Node;
use crate::node::shared::Shared;
use crate::row::Row;
use crate::storage::Write;
use crate::types::{Ballot, Instant, MemberId, Slot};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// The state of catch-up: the chosen slots that this member lacks.
#[derive(Debug, Default)]
pub(crate) struct CatchUp {
    /// The highest chosen prefix that was reported, and the one that each member reported.
    known: Slot,
    holders: BTreeMap<MemberId, Slot>,
    outstanding: Option<(MemberId, Instant)>,
    /// Bytes of values in the last part: on a slow link, the next may take as long.
    last_part_bytes: usize,
    /// The member that the leader named as the source.
    source: Option<MemberId>,
    /// The member to ask next, once this disk has written enough of what arrived.
    next: Option<MemberId>,
    /// Number of installed snapshots since this member last had everything that is known to be chosen.
    installs: u32,
    /// Heartbeat intervals without progress while slots are missing.
    idle_beats: u32,
    attempts: u64,
    caught_up_once: bool,
}

impl CatchUp {
    pub(crate) fn reset(&mut self) {
        self.outstanding = None;
    }

    pub(crate) fn note_progress(&mut self) {
        self.idle_beats = 0;
    }

    pub(crate) fn note_installed(&mut self) {
        self.installs = self.installs.saturating_add(1);
    }

    pub(crate) fn note_source(&mut self, source: Option<MemberId>) {
        self.source = source;
    }

    /// Forgets requests to a disconnected member, so that another is asked at the next heartbeat interval.
    pub(crate) fn note_disconnected(&mut self, member: MemberId) {
        self.outstanding = self.outstanding.filter(|(outstanding, _)| *outstanding != member);
        self.next = self.next.filter(|next| *next != member);
    }

    /// Records the report of `member` that it knows every slot up to `through` to be chosen.
    pub(crate) fn note_chosen(&mut self, member: MemberId, through: Slot) {
        let held = self.holders.entry(member).or_default();
        *held = (*held).max(through);
        self.known = self.known.max(through);
    }

    /// Whether this member has, since it started, reached what a leader or peer reported to be chosen.
    pub(crate) fn has_ever_caught_up(&self) -> bool {
        self.caught_up_once
    }

    /// Counts a request, for round-robin selection of a peer.
    pub(crate) fn next_attempt(&mut self) -> u64 {
        self.attempts += 1;
        self.attempts
    }

    /// Whether more is missing than can still be in transit.
    fn is_far_behind(&self, shared: &Shared) -> bool {
        self.known.0 > shared.chosen_through.0 + shared.state().configurations().alpha()
    }

    /// Requests missing slots. A short gap first gets a heartbeat interval, since its Accepts may still be in
    /// transit; a gap wider than the window does not. `has_leader` says whether this member follows a leader.
    fn tick(&mut self, shared: &mut Shared, now: Instant, leader: Option<Ballot>, has_leader: bool) {
        if self.known <= shared.chosen_through {
            self.caught_up_once |= has_leader;
            (self.outstanding, self.next) = (None, None);
            self.installs = 0;
            return;
        }
        if self.next.is_some() {
            return self.request_more(shared, now, leader);
        }
        self.idle_beats += 1;
        let timeout = shared.settings().heartbeat * 3 + shared.bounds.max_transit_time(self.last_part_bytes);
        let waiting = self.outstanding.is_some_and(|(_, at)| now.since(at) < timeout);
        if !waiting && (self.is_far_behind(shared) || self.idle_beats >= 2) {
            self.request(shared, now, leader, None);
        }
    }

    /// Requests more from the member that answered last, unless too much is still waiting for the disk. This
    /// bounds memory however fast the others are.
    fn request_more(&mut self, shared: &mut Shared, now: Instant, leader: Option<Ballot>) {
        if self.next.is_none() || shared.has_learn_backlog() {
            return;
        }
        let next = self.next.take();
        if self.known > shared.chosen_through {
            self.request(shared, now, leader, next);
        }
    }

    /// Requests missing slots from one member that has them, then from each in turn. For a short gap the
    /// leader is asked first, since it certainly has the values. For a long one it is the member that the
    /// leader names, or else any other, since the leader is the busiest.
    pub(crate) fn request(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        leader: Option<Ballot>,
        preferred: Option<MemberId>,
    ) {
        if shared.has_learn_backlog() {
            return;
        }
        let from = shared.chosen_through.next();
        let holding =
            self.holders.iter().filter(|(member, through)| **through >= from && **member != shared.me);
        let mut holders: Vec<MemberId> = holding.map(|(member, _)| *member).collect();
        if holders.iter().any(|member| shared.connected.contains(member)) {
            holders.retain(|member| shared.connected.contains(member));
        }
        if self.outstanding.is_some() {
            // The last member that was asked did not help, perhaps because its own row is damaged. All others
            // may have more than they reported.
            let others =
                shared.connected.iter().filter(|m| !holders.contains(m)).copied().collect::<Vec<_>>();
            holders.extend(others);
        }
        let leader = leader.map(|b| b.member);
        let (mut preferred, mut first) = (preferred, leader.filter(|leader| holders.contains(leader)));
        if self.is_far_behind(shared) {
            // The source answered a heartbeat of the leader, so it is alive, and the leader knows what it
            // has.
            first = self.source.filter(|source| shared.connected.contains(source));
            preferred = preferred.filter(|member| first.is_none() || Some(*member) != leader);
            if self.outstanding.is_none() && holders.iter().any(|member| Some(*member) != leader) {
                holders.retain(|member| Some(*member) != leader);
            }
        }
        let first = first.filter(|_| self.outstanding.is_none());
        let turn = self.attempts.checked_rem(holders.len() as u64).unwrap_or(0);
        let turn = usize::try_from(turn).unwrap_or(0);
        let Some(to) = preferred.or(first).or(holders.get(turn).copied()) else { return };
        self.attempts += 1;
        self.outstanding = Some((to, now));
        let (through, retries) = (self.known, self.installs.saturating_sub(1));
        shared.send(to, LearnRequest { from, through, retries });
    }
}

impl Node {
    pub(crate) fn tick_catch_up(&mut self, now: Instant) {
        if self.shared.system.is_none() {
            return;
        }
        self.row_repair.tick(&mut self.shared, now, &mut self.catch_up);
        let leader = self.election.leader;
        let has_leader = leader.is_some() && self.is_active();
        self.catch_up.tick(&mut self.shared, now, leader, has_leader);
    }

    /// Requests more of what is missing, as far as the disk keeps up.
    pub(crate) fn continue_catch_up(&mut self, now: Instant) {
        self.row_repair.fetch_more(&mut self.shared, now, &mut self.catch_up);
        self.catch_up.request_more(&mut self.shared, now, self.election.leader);
    }

    /// Requests at once what a new leader knows to be chosen and does not propose again. `slot` is that of an Accept
    /// under its `ballot`, which arrive in order: if this is the first, none for an earlier slot follows.
    pub(crate) fn request_chosen_before(&mut self, now: Instant, slot: Slot, ballot: Ballot, through: Slot) {
        let next = self.shared.chosen_through.next();
        if next > through || next >= slot || self.catch_up.outstanding.is_some() {
            return;
        }
        let is_first = || self.rows.range(next..slot).all(|(_, row)| row.ballot < ballot);
        if !self.catch_up.is_far_behind(&self.shared) && is_first() {
            self.catch_up.request(&mut self.shared, now, self.election.leader, Some(ballot.member));
        }
    }

    /// Serves chosen values to any member of this cluster, with one response at a time for each.
    pub(crate) fn handle_learn_request(&mut self, now: Instant, from: MemberId, request: LearnRequest) {
        let slot = request.from;
        if self.views.is_serving_learn(from) {
            return;
        }
        if slot <= self.shared.trim_through
            || slot > self.shared.chosen_through.min(self.last_slot_readable_by(from))
        {
            return self.send_learned(now, from, request, Vec::new());
        }
        self.serve_or_enqueue(now, from, CatchUpRequest::Rows(request));
    }

    /// The last slot that `member` may learn. A removed member gets the entry that removed it and the slots in which it
    /// still votes, and no later entry (docs: security.md, "Who is trusted").
    fn last_slot_readable_by(&self, member: MemberId) -> Slot {
        let removed =
            self.shared.system.as_ref().and_then(|system| system.configurations().removal_slot(member));
        match (removed, &self.genesis) {
            (Some(slot), Some(genesis)) => Slot(slot.0.saturating_add(u64::from(genesis.alpha))).previous(),
            _ => Slot(u64::MAX),
        }
    }

    /// Sends the rows of a view that are known to be chosen, from slot `from` up to the first gap.
    pub(crate) fn send_learned(&mut self, now: Instant, to: MemberId, request: LearnRequest, rows: Vec<Row>) {
        let (from, through) = (request.from, request.through.min(self.last_slot_readable_by(to)));
        let Some(cluster) = self.shared.cluster else { return };
        let (trim_through, chosen_through) = (self.shared.trim_through, self.shared.chosen_through);
        let mut next = from;
        let mut chosen = Vec::new();
        for row in rows {
            if row.slot != next || !row.chosen || row.slot > through {
                break;
            }
            if !row.is_intact(cluster) {
                self.repair_or_flag_row(row.slot);
                break;
            }
            next = next.next();
            chosen.push(row);
        }
        let bytes = chosen.iter().map(|row| row.value.len()).sum();
        self.rate_limiter.note_served(&self.shared.bounds, now, to, CatchUpRequest::Rows(request), bytes);
        self.shared.emit(to, Learned { from, trim_through, chosen_through, rows: chosen });
    }

    pub(crate) fn handle_learned(
        &mut self,
        now: Instant,
        from: MemberId,
        Learned { from: slot, trim_through, chosen_through, rows }: Learned,
    ) {
        let Some(cluster) = self.shared.cluster else { return };
        self.catch_up.note_chosen(from, chosen_through);
        let is_response = self.catch_up.outstanding.is_some_and(|(outstanding, _)| outstanding == from);
        let mut gained = !rows.is_empty();
        self.catch_up.last_part_bytes = rows.iter().map(|row| row.value.len()).sum();
        let mut healed = false;
        for row in rows {
            if !row.chosen || !row.is_intact(cluster) {
                self.shared.emit_notice(Notice::Damaged { slot: row.slot, from: Some(from) });
                // Let the next member be asked for it.
                gained = false;
                break;
            }
            if !self.has_space_to_learn(&row) {
                gained = false;
                break;
            }
            if self.shared.disk.excess_state_bytes() > self.shared.bounds.learn_backlog {
                // A small part can have many snapshot points, each with a large snapshot. The rest is requested again.
                break;
            }
            if self.row_repair.remove(row.slot) {
                // The slot is chosen and applied here, so the value is the same. Only the disk needs it
                // again.
                let slot = row.slot;
                self.shared.disk.write(Write::Row(row));
                self.shared.emit_notice(Notice::Healed { slot });
                healed = true;
                continue;
            }
            self.learn(row);
        }
        self.note_peer_trimmed(trim_through);
        if healed {
            self.row_repair.note_received(from);
            self.continue_catch_up(now);
        }
        if is_response && trim_through > self.shared.chosen_through {
            self.catch_up.outstanding = None;
            self.snapshots.request(&mut self.shared, now, from);
        } else if is_response && slot > trim_through && gained {
            // Send the next request when this response has arrived, as long as the disk keeps up.
            self.catch_up.outstanding = None;
            self.catch_up.next = Some(from);
            self.continue_catch_up(now);
        }
    }
}
