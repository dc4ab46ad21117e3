//! Candidate and leader: collect promises, recover, propose LeaderStart, then one round trip per batch (docs:
//! design/protocol.md, "Leader" rules 2 to 6).

pub(crate) mod batches;
pub(crate) mod divergence;
mod due_clock;
pub(crate) mod forwards;
pub(crate) mod heartbeat;
pub(crate) mod phase_one;
pub(crate) mod pipeline;
pub(crate) mod read_rounds;
pub(crate) mod retention;
pub(crate) mod slow_leader;
pub(crate) mod stall;
mod watermarks;
pub(crate) mod window_budget;

use super::Node;
use crate::log::{Configuration, Value};
use crate::messages::{Accept, ChainPoint};
use crate::slot_record::{self, SlotRecord};
use crate::storage::Gated;
use crate::types::{Ballot, Instant, MemberId, Slot, Time};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use batches::PendingCommands;
use bytes::Bytes;
use forwards::ReceivedForwards;
use heartbeat::{PeerProgress, SentHeartbeats};
use phase_one::PartialPromise;
use pipeline::Pipeline;
use read_rounds::LeaderReads;
use retention::{Housekeeping, TrimContext};
use slow_leader::DiskMonitor;
use stall::StallMonitor;
use window_budget::WindowBudget;

/// Progress of a proposer up to its first new entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Phase 1 is not complete.
    Preparing,
    /// Phase 1 is complete, and slots are being recovered.
    Recovering,
    /// LeaderStart is proposed in this slot.
    Proposed(Slot),
    /// LeaderStart is applied in this slot, which is the fencing epoch.
    Serving(Slot),
}

/// A slot that is proposed under this ballot and not yet known to be chosen.
#[derive(Debug)]
pub(crate) struct InFlight {
    pub(crate) votes: BTreeSet<MemberId>,
    /// Size of the value.
    pub(crate) bytes: usize,
}

/// The state of a candidate or leader. It lasts as long as its ballot.
#[derive(Debug)]
pub(crate) struct Proposer {
    pub(crate) ballot: Ballot,
    /// The ballot of the leader that transferred leadership to this member, if one did.
    pub(crate) leader_transfer: Option<Ballot>,
    pub(crate) since: Instant,
    pub(crate) phase: Phase,
    pub(crate) partial: BTreeMap<MemberId, PartialPromise>,
    /// Members whose promise is complete, with their trim points.
    pub(crate) promised: BTreeMap<MemberId, Slot>,
    /// Those of them that may have forgotten votes; empty once LeaderStart is proposed.
    pub(crate) undecided: BTreeSet<MemberId>,
    /// From complete promises: the record with the highest ballot for each slot.
    pub(crate) reports: BTreeMap<Slot, SlotRecord>,
    /// For each slot, the members that reported a value that this member cannot read.
    pub(crate) unreadable: BTreeMap<Slot, BTreeSet<MemberId>>,
    /// The highest chosen prefix in a complete promise. No slot at or below it gets a no-op.
    pub(crate) reported_chosen: Slot,
    /// The last slot that was reported as withheld, and the first heartbeat at which it blocked recovery.
    pub(crate) withheld: Slot,
    pub(crate) withheld_since: Option<Instant>,
    /// The next slot to propose in. Invariant: `chosen_through < next_slot` once recovery has begun.
    pub(crate) next_slot: Slot,
    pub(crate) in_flight: BTreeMap<Slot, InFlight>,
    /// Total size of the values in flight.
    pub(crate) in_flight_bytes: usize,
    pub(crate) pipelines: BTreeMap<MemberId, Pipeline>,
    pub(crate) queue: PendingCommands,
    pub(crate) terms: WindowBudget,
    /// The forwarded commands that were taken from each peer's incarnation.
    pub(crate) taken: BTreeMap<(MemberId, crate::types::Incarnation), ReceivedForwards>,
    pub(crate) progress: BTreeMap<MemberId, PeerProgress>,
    pub(crate) sequence: u64,
    /// When recent heartbeats were sent.
    pub(crate) sent: SentHeartbeats,
    pub(crate) reads: LeaderReads,
    /// This leader's own votes are durable up to this slot.
    voted_through: Slot,
    /// The last of those votes that was announced to any follower, which may have acknowledged the slot since.
    announced: Slot,
    /// A configuration entry that is proposed or waiting to be.
    pub(crate) pending_change: Option<super::membership::PendingChange>,
    pub(crate) housekeeping: Housekeeping,
    /// When the previous batch was formed: the next one advances log time by the time since then.
    pub(crate) last_batch_at: Option<Instant>,
    /// The time of the newest entries proposed under this ballot.
    pub(crate) entry_time: Time,
    /// No value that it has proposed takes the due clock beyond this time.
    due_clock: Time,
    /// When and at which slot the members' chains were first seen to differ, until a quorum agrees.
    pub(crate) diverged_since: Option<(Instant, Slot)>,
    /// The recent chain that heartbeats ask members to compare, and when it was picked.
    pub(crate) probe: Option<(Instant, ChainPoint)>,
    pub(crate) disk_monitor: DiskMonitor,
    pub(crate) stall_monitor: StallMonitor,
    /// Since when another voter reaches a quorum much sooner than this member.
    pub(crate) distant_since: Option<Instant>,
}

impl Proposer {
    pub(crate) fn new(ballot: Ballot, from: Slot, leader_transfer: Option<Ballot>, now: Instant) -> Proposer {
        Proposer {
            ballot,
            leader_transfer,
            since: now,
            phase: Phase::Preparing,
            partial: BTreeMap::new(),
            promised: BTreeMap::new(),
            undecided: BTreeSet::new(),
            reports: BTreeMap::new(),
            unreadable: BTreeMap::new(),
            withheld: Slot(0),
            withheld_since: None,
            reported_chosen: Slot(0),
            next_slot: from,
            in_flight: BTreeMap::new(),
            in_flight_bytes: 0,
            pipelines: BTreeMap::new(),
            queue: PendingCommands::default(),
            terms: WindowBudget::default(),
            taken: BTreeMap::new(),
            progress: BTreeMap::new(),
            sequence: 0,
            sent: SentHeartbeats::new(),
            reads: LeaderReads::default(),
            voted_through: Slot(0),
            announced: Slot(0),
            pending_change: None,
            housekeeping: Housekeeping::default(),
            last_batch_at: None,
            entry_time: Time(0),
            due_clock: Time(0),
            diverged_since: None,
            probe: None,
            disk_monitor: DiskMonitor::new(now),
            stall_monitor: StallMonitor::default(),
            distant_since: None,
        }
    }

    /// Whether phase 1 is complete for the next slot.
    pub(crate) fn is_leading(&self) -> bool {
        self.phase != Phase::Preparing
    }

    pub(crate) fn is_serving(&self) -> bool {
        matches!(self.phase, Phase::Serving(_))
    }

    /// Whether a member keeps up with the log; see [`PeerProgress::caught_up`].
    pub(crate) fn is_caught_up(&self, member: MemberId) -> bool {
        self.progress.get(&member).is_some_and(|peer| peer.caught_up)
    }

    /// The members whose progress meets a condition.
    pub(crate) fn members_with(&self, condition: impl Fn(&PeerProgress) -> bool) -> BTreeSet<MemberId> {
        let selected = self.progress.iter().filter(|(_, peer)| condition(peer));
        selected.map(|(member, _)| *member).collect()
    }

    /// Members whose promise counts: it is complete, and the candidate's chosen prefix reaches that member's
    /// trim point.
    pub(crate) fn promised_members(&self, chosen_through: Slot) -> BTreeSet<MemberId> {
        // A promise shows no votes in trimmed slots, so the candidate must know their values already.
        let usable = self.promised.iter().filter(|(_, trim_through)| **trim_through <= chosen_through);
        usable.map(|(member, _)| *member).collect()
    }

    /// Whether phase 1 is complete for a configuration. The promise of a member that may have forgotten a vote
    /// counts only together with those of all voters, among which is every intact copy of that vote.
    fn has_promise_quorum(&self, configuration: &Configuration, chosen_through: Slot) -> bool {
        let mut promisers = self.promised_members(chosen_through);
        let have_all_promised = configuration.voters().all(|voter| promisers.contains(&voter));
        if !have_all_promised {
            promisers.retain(|member| !self.undecided.contains(member));
        }
        configuration.has_quorum(&promisers)
    }

    /// Records that a slot is proposed.
    fn add_in_flight(&mut self, slot: Slot, bytes: usize) {
        debug_assert!(!self.in_flight.contains_key(&slot), "a ballot proposes once in {slot:?}");
        self.in_flight_bytes += bytes;
        self.in_flight.insert(slot, InFlight { votes: BTreeSet::new(), bytes });
    }

    /// Records that a slot is known to be chosen.
    pub(crate) fn remove_in_flight(&mut self, slot: Slot) {
        if let Some(flight) = self.in_flight.remove(&slot) {
            self.in_flight_bytes -= flight.bytes;
        }
        debug_assert!(!self.in_flight.is_empty() || self.in_flight_bytes == 0, "bytes without a slot");
    }

    pub(crate) fn has_promise_of(&self, member: MemberId) -> bool {
        self.promised.contains_key(&member)
    }

    /// Merges the records of a complete promise into [`Proposer::reports`].
    pub(crate) fn report(&mut self, records: impl IntoIterator<Item = SlotRecord>) {
        for record in records {
            if self.reports.get(&record.slot).is_none_or(|held| outranks(&record, held)) {
                self.reports.insert(record.slot, record);
            }
        }
    }
}

/// Whether a leader must prefer `record` to `held`, which another member has reported for the same slot.
fn outranks(record: &SlotRecord, held: &SlotRecord) -> bool {
    debug_assert_eq!(record.slot, held.slot);
    if held.chosen {
        return false;
    }
    inject!(LowestBallotAdopted, return true);
    // The central rule of Paxos: if a value was chosen, the vote with the highest ballot in any quorum has that value.
    record.chosen || record.ballot > held.ballot
}

impl Node {
    /// The proposer, once its phase 1 is complete.
    pub(crate) fn leading_proposer(&self) -> Option<&Proposer> {
        self.proposer.as_ref().filter(|proposer| proposer.is_leading())
    }

    /// The proposer, once its LeaderStart is applied.
    pub(crate) fn serving_proposer(&self) -> Option<&Proposer> {
        self.proposer.as_ref().filter(|proposer| proposer.is_serving())
    }

    pub(crate) fn is_leading(&self) -> bool {
        self.leading_proposer().is_some()
    }

    pub(crate) fn is_serving(&self) -> bool {
        self.serving_proposer().is_some()
    }

    /// What this candidate or leader knows about a member.
    pub(crate) fn peer_progress(&self, member: MemberId) -> Option<&PeerProgress> {
        self.proposer.as_ref()?.progress.get(&member)
    }

    /// Does everything that a proposer can do now. It is called before every flush, so that inputs that
    /// arrive together share slots and writes.
    pub(crate) fn drive_proposer(&mut self, now: Instant) {
        self.step_down_if_superseded(now);
        self.become_leader(now);
        self.dispatch_queued(now);
        self.drive_leader_transfer(now);
        while self.drive_next_slot(now) {
            // Recovery learns and applies slots within this loop.
            self.step_down_if_superseded(now);
        }
        self.drive_reads(now);
        self.send_watermarks();
    }

    /// Steps down if the applied log has the LeaderStart of a higher ballot, as after a Nack. That entry made this
    /// ballot's commands void and their clients may know it, so a LeaderStart of this ballot must never follow it.
    fn step_down_if_superseded(&mut self, now: Instant) {
        if self.proposer.as_ref().is_some_and(|proposer| self.is_superseded(proposer.ballot)) {
            self.step_down("a leader with a higher ballot has started");
            self.reset_election_timer(now);
        }
    }

    /// Whether the applied log has the LeaderStart of a ballot above `ballot`.
    pub(crate) fn is_superseded(&self, ballot: Ballot) -> bool {
        inject!(HigherLeaderStartIgnored, return false);
        self.shared.system.as_ref().is_some_and(|system| system.highest_ballot() > ballot)
    }

    fn become_leader(&mut self, now: Instant) {
        let next = self.shared.chosen_through.next();
        let Some(proposer) = &mut self.proposer else { return };
        if proposer.is_leading() {
            return;
        }
        let Some(system) = &self.shared.system else { return };
        if !proposer.has_promise_quorum(system.configurations().at(next), self.shared.chosen_through) {
            return;
        }
        debug_assert!(proposer.in_flight.is_empty(), "nothing is proposed before phase 1 is complete");
        proposer.phase = Phase::Recovering;
        proposer.since = now;
        // The first promises may be old by now, and no heartbeat can be answered before a round trip has passed.
        for (member, progress) in &mut proposer.progress {
            if *member != self.shared.me {
                progress.note_response(now.after(self.shared.latency.round_trip(*member)));
            }
        }
        let ballot = proposer.ballot;
        self.election.leader = Some(ballot);
        self.election.note_won();
        self.shared.output(crate::Output::LeaderChanged { leader: Some(ballot) });
        self.membership.note_leader(&mut self.shared, ballot.member);
        self.check_space(now);
        self.send_heartbeats(now);
    }

    /// Proposes in the next slot, if possible. Returns false if there is nothing more to do now.
    fn drive_next_slot(&mut self, now: Instant) -> bool {
        let chosen_through = self.shared.chosen_through;
        let Some(proposer) = &mut self.proposer else { return false };
        if !proposer.is_leading() {
            return false;
        }
        // Slots that were learnt meanwhile need no proposal, and the reports about earlier slots are of no more use.
        let slot = proposer.next_slot.max(chosen_through.next());
        proposer.next_slot = slot;
        proposer.reports = proposer.reports.split_off(&slot);
        let Some(system) = &self.shared.system else { return false };
        // The alpha-window: no proposal in slot j before every slot up to j - alpha is chosen. Until then, the configuration of
        // slot j is not known.
        let is_in_window = slot.0 <= chosen_through.0 + system.configurations().alpha();
        inject!(AlphaUnchecked, is_in_window = is_in_window || proposer.phase == Phase::Recovering);
        if !is_in_window {
            return false;
        }
        if !system.configurations().at(slot).is_voter(self.shared.me) {
            // A removed leader finishes what it may propose, then transfers leadership. It does not wait for promises
            // here: members that know of its removal give none.
            self.transfer_leadership_when_removed(now);
            return false;
        }
        // Phase 1 for a slot needs a quorum of the slot's own configuration.
        if !proposer.has_promise_quorum(system.configurations().at(slot), chosen_through) {
            return false;
        }
        if self.records.get(slot).is_some_and(|record| record.chosen) {
            proposer.next_slot = slot.next();
            return true;
        }
        if let Some(report) = proposer.reports.get(&slot).cloned() {
            if report.chosen {
                self.learn(report);
                return true;
            }
            // The reported value may have been chosen, so it is proposed again under this ballot.
            let Some(value) = self.value_to_adopt(slot, report.value) else { return false };
            self.propose(now, value);
            return true;
        }
        let is_known_chosen = slot <= proposer.reported_chosen;
        inject!(NoOpBelowChosen, is_known_chosen = false);
        if is_known_chosen {
            // Others know that the slot is chosen: learn its value, never propose a no-op.
            return false;
        }
        if proposer.reports.last_key_value().is_some_and(|(top, _)| slot < *top) {
            // No member of the quorum has voted here, so nothing was chosen. Fill the hole, or later slots could not be applied.
            self.propose(now, Value::NoOp.encode());
            return true;
        }
        self.drive_new_slot(now, slot)
    }

    /// Proposes in a slot that recovery does not have to decide.
    fn drive_new_slot(&mut self, now: Instant, slot: Slot) -> bool {
        let Some(proposer) = self.proposer.as_mut() else { return false };
        let Some(system) = &self.shared.system else { return false };
        match proposer.phase {
            Phase::Preparing | Phase::Proposed(_) => false,
            Phase::Recovering => {
                // LeaderStart settles the commands of every earlier ballot. So everything that recovery proposed
                // must be applied first, and every known configuration must have promised.
                let chosen_through = self.shared.chosen_through;
                let have_all_promised = system
                    .configurations()
                    .from(slot)
                    .all(|configuration| proposer.has_promise_quorum(configuration, chosen_through));
                if slot != chosen_through.next() || !have_all_promised {
                    return false;
                }
                proposer.phase = Phase::Proposed(slot);
                proposer.reports.clear();
                proposer.unreadable.clear();
                proposer.undecided.clear();
                let ballot = proposer.ballot;
                self.propose(now, Value::LeaderStart { ballot, key: self.term_key }.encode());
                true
            }
            Phase::Serving(_) => self.drive_serving_slot(now, slot),
        }
    }

    /// Proposes in the steady state. In order of priority: a membership change, housekeeping, a batch, or a no-op.
    fn drive_serving_slot(&mut self, now: Instant, slot: Slot) -> bool {
        let transferring = self.is_transferring();
        let Some(system) = &self.shared.system else { return false };
        // A new configuration takes effect only alpha slots later. Those slots are filled even if no client appends.
        let filling = system.configurations().latest().effective_from > slot;
        let Some(proposer) = self.proposer.as_mut() else { return false };
        debug_assert!(proposer.is_serving() && slot == proposer.next_slot);
        if transferring && !filling {
            return false;
        }
        if let Some(change) = &mut proposer.pending_change
            && change.slot.is_none()
        {
            let value = Value::Configuration(change.entry.clone());
            let is_level_allowed = value.level() <= system.settings().format_level;
            match value.encode_checked() {
                Some(encoded) if is_level_allowed => {
                    change.slot = Some(slot);
                    self.propose(now, encoded);
                }
                _ => self.reject_unreadable_change(slot),
            }
            return true;
        }
        if !transferring && let Some(value) = proposer.housekeeping.take() {
            let context =
                TrimContext { progress: &proposer.progress, own_snapshot: self.snapshots.durable_through() };
            if context.is_still_due(&self.shared, &value) {
                proposer.housekeeping.note_proposed(slot);
                self.propose(now, value.encode());
            }
            return true;
        }
        let has_capacity =
            self.shared.disk.is_idle() && proposer.in_flight_bytes < self.shared.bounds.proposed;
        let takes_commands = !transferring && !proposer.has_lasting_dispute(&self.shared, now);
        if !proposer.queue.is_empty() && has_capacity && takes_commands {
            if let Some(value) = self.build_batch(now, slot) {
                self.propose(now, value);
            }
            // One batch per write of this member's own disk: the next batch collects commands meanwhile.
            return false;
        }
        if filling && (proposer.queue.is_empty() || transferring) {
            self.propose(now, Value::NoOp.encode());
            return true;
        }
        false
    }

    /// Phase 2a in the next slot. The Accepts are sent while this member's own write is in progress.
    fn propose(&mut self, now: Instant, value: Bytes) {
        let (Some(cluster), Some(proposer)) = (self.shared.cluster, self.proposer.as_mut()) else { return };
        debug_assert!(proposer.is_leading(), "phase 2 follows phase 1");
        let (ballot, slot) = (proposer.ballot, proposer.next_slot);
        proposer.next_slot = slot.next();
        assert!(ballot == self.promised, "proposing under {ballot:?} but promised {:?}", self.promised);
        let checksum = slot_record::checksum(cluster, slot, ballot, &value);
        proposer.add_in_flight(slot, value.len());
        self.records.accept(&mut self.shared, SlotRecord { slot, ballot, chosen: false, value, checksum });
        for to in self.followers_for_slot(slot) {
            self.fill_pipeline(now, to);
        }
        inject!(SelfVoteBeforeSync, return self.handle_accepted(now, self.shared.me, ballot, &[slot]));
        // Like any other vote, the leader's own counts only once it is on disk.
        self.shared.disk.defer_until_durable(Gated::OwnVote(ballot, slot));
    }

    pub(crate) fn send_accept(&mut self, now: Instant, to: MemberId, record: &SlotRecord) {
        let (chosen_through, has_quorum) = (self.shared.chosen_through, self.has_responsive_quorum(now));
        let SlotRecord { slot, ballot, value, checksum, .. } = record.clone();
        if let Some(pipeline) = self.pipeline_mut(to) {
            pipeline.watermarks.note_sent(chosen_through);
        }
        self.shared.send(to, Accept { ballot, slot, value, checksum, chosen_through, has_quorum });
    }

    /// Voters of the slot's configuration and all members of the newest one, without this member.
    pub(crate) fn followers_for_slot(&self, slot: Slot) -> Vec<MemberId> {
        let configurations = self.shared.state().configurations();
        let mut all: BTreeSet<MemberId> = configurations.at(slot).voters().collect();
        all.extend(configurations.latest().members.keys());
        all.remove(&self.shared.me);
        all.into_iter().collect()
    }

    /// Whether `member` is among [`Node::followers_for_slot`] the slot.
    pub(crate) fn is_follower(&self, slot: Slot, member: MemberId) -> bool {
        let configurations = self.shared.state().configurations();
        let follows =
            configurations.at(slot).is_voter(member) || configurations.latest().members.contains_key(&member);
        follows && member != self.shared.me
    }

    /// Phase 2b. Only votes under this ballot from voters of conf(slot) count.
    pub(crate) fn handle_accepted(&mut self, now: Instant, from: MemberId, ballot: Ballot, slots: &[Slot]) {
        let me = self.shared.me;
        let Some(proposer) = &mut self.proposer else { return };
        // A late vote under an earlier ballot of this member may be for another value.
        let is_current = proposer.ballot == ballot;
        inject!(OlderBallotVotes, is_current = true);
        if !is_current {
            return;
        }
        let Some(system) = &self.shared.system else { return };
        if from != me {
            proposer.progress.entry(from).or_default().note_response(now);
        }
        for slot in slots {
            let Some(flight) = proposer.in_flight.get_mut(slot) else { continue };
            flight.votes.insert(from);
            if system.configurations().at(*slot).has_quorum(&flight.votes) {
                let votes = core::mem::take(&mut flight.votes);
                proposer.remove_in_flight(*slot);
                if proposer.in_flight.is_empty() && !votes.contains(&me) {
                    // The followers were faster than this disk, which alone holds up the next batch now.
                    proposer.disk_monitor.note_chosen_before_sync(now, votes);
                }
                self.records.note_quorum(*slot, ballot);
            }
        }
        self.advance();
        if from != me {
            self.note_accepts_answered(now, from, slots);
        }
    }

    /// Compares a learnt record with this leader's own proposal for the slot. The leader may pass the slot only
    /// if exactly its value was chosen; otherwise it steps down first.
    pub(crate) fn check_learnt_against_proposal(&mut self, record: &SlotRecord) {
        let Some(proposer) = self.proposer.as_mut() else { return };
        if !proposer.in_flight.contains_key(&record.slot) {
            return;
        }
        // Followers take their votes under this ballot as chosen once the leader's watermark passes the slot.
        let is_own_value = self.records.get(record.slot).is_some_and(|own| own.value == record.value);
        inject!(LeaderAdopts, is_own_value = true);
        if is_own_value {
            proposer.remove_in_flight(record.slot);
        } else {
            self.step_down("another batch was chosen in a slot of ours");
        }
    }

    /// Stores a learnt record. Its value is chosen, so it replaces any other.
    pub(crate) fn learn(&mut self, record: SlotRecord) {
        if record.slot <= self.shared.chosen_through {
            return;
        }
        self.check_learnt_against_proposal(&record);
        if self.records.learn(&mut self.shared, record) {
            self.advance();
        }
    }
}
