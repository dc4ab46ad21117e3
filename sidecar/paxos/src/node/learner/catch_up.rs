//! Catching up: a lagging member fetches chosen values from the logs of others.

use super::window::{CatchUpRequest, ReceiveWindow};
use crate::io::Notice;
use crate::messages::{LearnRequest, Learned, Lineage, Window};
use crate::node::Node;
use crate::node::shared::Shared;
use crate::slot_record::{SlotRecord, value_bytes};
use crate::storage::Write;
use crate::types::{Ballot, Instant, MemberId, Slot};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;
use xxhash_rust::xxh3::xxh3_128;

/// The timeout of a request doubles at most this often.
const MAX_DOUBLINGS: u32 = 3;

/// The state of catch-up: the chosen slots that this member lacks.
#[derive(Debug, Default)]
pub(crate) struct CatchUp {
    /// The highest chosen prefix that was reported, and the one that each member reported.
    known: Slot,
    holders: BTreeMap<MemberId, Slot>,
    /// The member that was asked, and when.
    outstanding: Option<(MemberId, Instant)>,
    /// Whether it has responded since, even if it could not help.
    has_response: bool,
    /// The last member that did not respond in time, and how often the timeout is doubled.
    unresponsive: Option<MemberId>,
    doublings: u32,
    /// The member whose parts have arrived without a gap, so that the next request acknowledges them.
    streaming: Option<MemberId>,
    window: ReceiveWindow,
    /// The last slot whose Accept may still be in transit from the leader, and when the leader said so.
    in_transit: Option<(Slot, Instant)>,
    /// The slot of the last Accept that arrived. Accepts arrive in order, so no earlier one is in transit.
    last_accept: Slot,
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

    pub(crate) fn note_in_transit(&mut self, now: Instant, last: Option<Slot>) {
        self.in_transit = last.map(|last| (last, now));
    }

    pub(crate) fn note_accept(&mut self, slot: Slot) {
        self.last_accept = slot;
    }

    /// Forgets what a member has reported, because its log is another one.
    pub(crate) fn forget_holder(&mut self, member: MemberId) {
        self.holders.remove(&member);
        self.known = self.holders.values().copied().max().unwrap_or_default();
        self.note_disconnected(member);
    }

    /// Forgets requests to a disconnected member, so that another is asked at the next heartbeat interval.
    pub(crate) fn note_disconnected(&mut self, member: MemberId) {
        self.outstanding.take_if(|(asked, _)| *asked == member);
        self.next.take_if(|next| *next == member);
        self.streaming.take_if(|streaming| *streaming == member);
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
    fn handle_timeout(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        leader: Option<Ballot>,
        has_leader: bool,
    ) {
        if self.known <= shared.chosen_through {
            // Without a leader, this member may merely not have heard what it lacks.
            self.caught_up_once |= has_leader;
            (self.outstanding, self.next, self.streaming, self.unresponsive) = (None, None, None, None);
            self.installs = 0;
            return;
        }
        if self.next.is_some() {
            return self.request_more(shared, now, leader);
        }
        self.idle_beats += 1;
        if self.is_waiting(shared, now) || self.is_next_slot_in_transit(shared, now) {
            return;
        }
        if self.is_far_behind(shared) || self.idle_beats >= 2 {
            self.note_timeout(shared);
            self.request(shared, now, leader, None);
        }
    }

    fn timeout(&self, shared: &Shared, source: MemberId) -> Duration {
        shared.response_timeout(source, 0) * (1 << self.doublings) + shared.transit_time(self.last_part_bytes)
    }

    /// Whether a request is outstanding, and not overdue.
    fn is_waiting(&self, shared: &Shared, now: Instant) -> bool {
        self.outstanding.is_some_and(|(source, at)| now.since(at) < self.timeout(shared, source))
    }

    /// Whether the leader has just said that the next slot may be on its way. A request would send it over a narrow link twice.
    fn is_next_slot_in_transit(&self, shared: &Shared, now: Instant) -> bool {
        let Some((last, said)) = self.in_transit else { return false };
        let next = shared.chosen_through.next();
        self.last_accept < next && next <= last && now.since(said) < shared.settings().timeout / 2
    }

    /// Backs off if the member that was asked has not responded.
    fn note_timeout(&mut self, shared: &mut Shared) {
        if let Some((source, _)) = self.outstanding
            && !self.has_response
        {
            self.unresponsive = Some(source);
            self.doublings = (self.doublings + 1).min(MAX_DOUBLINGS);
            shared.note_overdue(self.last_part_bytes);
        }
    }

    /// Records a response with `bytes` of values. Returns whether its sender is the member that was asked last. The timeout
    /// shrinks only if half of it would have been ample.
    fn note_response(&mut self, shared: &mut Shared, now: Instant, from: MemberId, bytes: usize) -> bool {
        self.last_part_bytes = bytes;
        if let Some((source, asked)) = self.outstanding
            && source == from
        {
            self.has_response = true;
            if 4 * now.since(asked) < self.timeout(shared, from) {
                self.doublings = self.doublings.saturating_sub(1);
            }
            shared.note_transit(bytes, now.since(asked));
            return true;
        }
        self.next == Some(from)
    }

    /// Requests missing slots from `source`, unless a transfer is in progress.
    pub(crate) fn request_unless_waiting(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        leader: Option<Ballot>,
        source: MemberId,
    ) {
        let awaits_disk = self.next.is_some();
        let awaits_response = !self.has_response && self.is_waiting(shared, now);
        if awaits_disk || awaits_response {
            return;
        }
        self.note_timeout(shared);
        let preferred = if self.unresponsive == Some(source) { None } else { Some(source) };
        self.request(shared, now, leader, preferred);
    }

    /// Plans the next request to `source`. It acknowledges the parts so far if they are complete, and else restarts the transfer.
    fn continue_with(&mut self, source: MemberId, is_complete: bool) {
        (self.outstanding, self.next) = (None, Some(source));
        self.streaming = is_complete.then_some(source);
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

    /// Requests the missing slots, if the disk keeps up and there is a member to ask.
    fn request(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        leader: Option<Ballot>,
        preferred: Option<MemberId>,
    ) {
        if shared.has_learn_backlog() {
            return;
        }
        let leader = leader.map(|ballot| ballot.member);
        let Some(to) = self.select_source(shared, leader, preferred) else { return };
        self.attempts += 1;
        (self.outstanding, self.has_response) = (Some((to, now)), false);
        let continues = self.streaming.take() == Some(to);
        let window = if continues { self.window.acknowledge(shared, now, to) } else { Window::default() };
        // A member that needs a second snapshot was overtaken by a trim. Its source then serves it faster.
        let retries = self.installs.saturating_sub(1);
        let from = shared.chosen_through.next();
        shared.send(to, LearnRequest { from, through: self.known, retries, window });
    }

    /// The member to ask: the `preferred` one, or else the best one, and after that each in turn.
    fn select_source(
        &self,
        shared: &Shared,
        leader: Option<MemberId>,
        mut preferred: Option<MemberId>,
    ) -> Option<MemberId> {
        let is_retry = self.outstanding.is_some();
        let mut candidates = self.possible_sources(shared);
        // For a short gap the leader is best, since it certainly has the values.
        let mut best = leader.filter(|leader| candidates.contains(leader));
        if self.is_far_behind(shared) {
            // A long transfer avoids the leader, which is the busiest member. The source that the leader names has answered its
            // heartbeat, so it is alive, and the leader knows what it has.
            best = self
                .source
                .filter(|source| shared.connected.contains(source) && self.unresponsive != Some(*source));
            if best.is_some() && preferred == leader {
                preferred = None;
            }
            let is_follower = |member: &MemberId| Some(*member) != leader;
            if !is_retry && candidates.iter().any(is_follower) {
                candidates.retain(is_follower);
            }
        }
        if preferred.is_some() {
            return preferred;
        }
        if best.is_some() && !is_retry {
            return best;
        }
        let turn = self.attempts.checked_rem(candidates.len() as u64)?;
        Some(candidates[turn as usize])
    }

    /// The members that may have the next slot, in the order in which they take turns.
    fn possible_sources(&self, shared: &Shared) -> Vec<MemberId> {
        let mut sources = Vec::new();
        for (member, chosen_through) in &self.holders {
            if *chosen_through > shared.chosen_through && *member != shared.me {
                sources.push(*member);
            }
        }
        let is_connected = |member: &MemberId| shared.connected.contains(member);
        if sources.iter().any(is_connected) {
            sources.retain(is_connected);
        }
        if self.outstanding.is_some() {
            // The last member that was asked did not help, perhaps because its own record is damaged. All others
            // may have more than they reported.
            for member in &shared.connected {
                if !sources.contains(member) {
                    sources.push(*member);
                }
            }
        }
        sources
    }
}

impl Node {
    pub(crate) fn handle_catch_up_timeout(&mut self, now: Instant) {
        if self.shared.system.is_none() {
            return;
        }
        self.record_repair.handle_timeout(&mut self.shared, now, &mut self.catch_up);
        let leader = self.election.leader;
        let has_leader = leader.is_some() && self.is_active();
        self.catch_up.handle_timeout(&mut self.shared, now, leader, has_leader);
    }

    /// Requests more of what is missing, as far as the disk keeps up.
    pub(crate) fn continue_catch_up(&mut self, now: Instant) {
        self.record_repair.fetch_more(&mut self.shared, now, &mut self.catch_up);
        self.catch_up.request_more(&mut self.shared, now, self.election.leader);
    }

    /// Requests at once what a new leader knows to be chosen and does not propose again. `slot` is that of an Accept
    /// under its `ballot`, which arrive in order: if this is the first, none for an earlier slot follows.
    pub(crate) fn request_chosen_before(&mut self, now: Instant, slot: Slot, ballot: Ballot, through: Slot) {
        let next = self.shared.chosen_through.next();
        let lacks_chosen_slot = next <= through && next < slot;
        if !lacks_chosen_slot || self.catch_up.outstanding.is_some() {
            return;
        }
        let is_first = || self.records.range(next..slot).all(|(_, record)| record.ballot < ballot);
        if !self.catch_up.is_far_behind(&self.shared) && is_first() {
            self.catch_up.request(&mut self.shared, now, self.election.leader, Some(ballot.member));
        }
    }

    /// Serves chosen values to any member of this cluster, with one read of the disk at a time for each.
    pub(crate) fn handle_learn_request(&mut self, now: Instant, from: MemberId, request: LearnRequest) {
        let slot = request.from;
        let last_available = self.shared.chosen_through.min(self.last_slot_readable_by(from));
        if slot <= self.shared.trim_through || slot > last_available {
            // The empty response has the ends of this log. They tell the member to fetch a snapshot, or to ask elsewhere.
            return self.send_learned(now, from, request, Vec::new());
        }
        self.serve_or_enqueue(now, from, CatchUpRequest::SlotRecords(request));
    }

    /// The last slot that `member` may learn. A removed member gets the entry that removed it and the slots in which it
    /// still votes, and no later entry (docs: reference/remote-access.md, "Who is trusted").
    fn last_slot_readable_by(&self, member: MemberId) -> Slot {
        if let Some(system) = &self.shared.system
            && let Some(removal) = system.configurations().removal_slot(member)
            && let Some(genesis) = &self.genesis
        {
            let effective_from = Slot(removal.0.saturating_add(u64::from(genesis.alpha)));
            return effective_from.previous();
        }
        Slot(u64::MAX)
    }

    /// Sends the records of a view that are known to be chosen, from slot `from` up to the first gap.
    pub(crate) fn send_learned(
        &mut self,
        now: Instant,
        to: MemberId,
        request: LearnRequest,
        records: Vec<SlotRecord>,
    ) {
        let (from, through) = (request.from, request.through.min(self.last_slot_readable_by(to)));
        let Some(cluster) = self.shared.cluster else { return };
        let (trim_through, chosen_through) = (self.shared.trim_through, self.shared.chosen_through);
        let mut next = from;
        let mut chosen = Vec::new();
        for record in records {
            if record.slot != next || !record.chosen || record.slot > through {
                break;
            }
            if !record.is_intact(cluster) {
                self.repair_or_flag_record(record.slot);
                break;
            }
            next = next.next();
            chosen.push(record);
        }
        let bytes = value_bytes(&chosen);
        self.rate_limiter.note_served(
            &self.shared,
            now,
            to,
            CatchUpRequest::SlotRecords(request),
            (next.0, bytes),
        );
        // The lineage lets the receiver check that the records extend its own log, and not a fork.
        let lineage =
            if chosen.is_empty() { None } else { self.shared.lineage(from.previous()).map(Box::new) };
        self.shared.emit(to, Learned { from, trim_through, chosen_through, records: chosen, lineage });
    }

    pub(crate) fn handle_learned(&mut self, now: Instant, from: MemberId, part: Learned) {
        let Learned { from: slot, trim_through, chosen_through, records, lineage } = part;
        let bytes = value_bytes(&records);
        let is_response = self.catch_up.note_response(&mut self.shared, now, from, bytes);
        let next = self.shared.chosen_through.next();
        if slot > next && !records.is_empty() {
            // An earlier part is lost. Without it, nothing shows that this one extends the log.
            if is_response && self.catch_up.window.note_gap(next.0) {
                self.catch_up.continue_with(from, false);
                self.continue_catch_up(now);
            }
            return;
        }
        if !self.is_extended_by(from, lineage.as_deref(), &records) {
            return;
        }
        self.catch_up.note_chosen(from, chosen_through);
        let outcome = self.store_learnt_records(now, from, records);
        self.note_peer_trimmed(trim_through);
        // A late part of another member is stored, but only the member that was asked last continues the transfer.
        if !is_response {
            return;
        }
        if trim_through > self.shared.chosen_through {
            // The source has trimmed the next slot, so only its snapshot can close the gap.
            (self.catch_up.outstanding, self.catch_up.next) = (None, None);
            self.snapshots.request(&mut self.shared, now, from);
        } else if slot > trim_through && outcome != PartOutcome::Useless {
            // Each part is acknowledged by the next request, as long as the disk keeps up.
            self.catch_up.window.note_part(now, bytes);
            self.catch_up.continue_with(from, outcome == PartOutcome::Stored);
            self.continue_catch_up(now);
        }
    }

    /// Whether the records of `source` continue this member's log: they follow the same prefix, and agree where they overlap it.
    fn is_extended_by(
        &mut self,
        source: MemberId,
        lineage: Option<&Lineage>,
        records: &[SlotRecord],
    ) -> bool {
        let Some(cluster) = self.shared.cluster else { return false };
        let differs = |record: &SlotRecord| {
            let applied = self.records.applied_value_hash(record.slot);
            // A record that was damaged on its way differs too, but is no evidence of a fork.
            applied.is_some_and(|applied| applied != xxh3_128(&record.value)) && record.is_intact(cluster)
        };
        !records.iter().any(differs)
            && lineage.is_none_or(|lineage| self.check_source_lineage(source, *lineage))
    }

    /// Learns the records of a part, or heals the disk with them.
    fn store_learnt_records(
        &mut self,
        now: Instant,
        from: MemberId,
        records: Vec<SlotRecord>,
    ) -> PartOutcome {
        let Some(cluster) = self.shared.cluster else { return PartOutcome::Useless };
        let mut outcome = if records.is_empty() { PartOutcome::Useless } else { PartOutcome::Stored };
        let mut healed = false;
        for record in records {
            if !record.chosen || !record.is_intact(cluster) {
                self.shared.emit_notice(Notice::Damaged { slot: record.slot, from: Some(from) });
                // Let the next member be asked for it.
                outcome = PartOutcome::Useless;
                break;
            }
            if !self.has_space_to_learn(&record) {
                outcome = PartOutcome::Useless;
                break;
            }
            if self.shared.disk.excess_state_bytes() > self.shared.bounds.learn_backlog {
                // A small part can have many snapshot points, each with a large snapshot.
                outcome = PartOutcome::Interrupted;
                break;
            }
            if self.record_repair.remove(record.slot) {
                // The slot is chosen and applied here, so the value is the same. Only the disk needs it
                // again.
                let slot = record.slot;
                self.shared.disk.write(Write::Record(record));
                self.shared.emit_notice(Notice::Healed { slot });
                healed = true;
                continue;
            }
            self.learn(record);
        }
        if healed {
            self.record_repair.note_received(from);
            self.continue_catch_up(now);
        }
        outcome
    }
}

/// What became of the records in a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PartOutcome {
    Stored,
    /// The rest must be requested again.
    Interrupted,
    /// Asking the same member again at once would not help.
    Useless,
}
