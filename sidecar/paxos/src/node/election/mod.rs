//! Elections: leader contact, pre-vote, prepare, stepping down (docs: design/protocol.md, "Leader" rules 1, 2 and
//! 7, "Election under partial connectivity").

pub(crate) mod leader_failure;

use super::Node;
use super::proposer::Proposer;
use super::proposer::slow_leader::Abdication;
use crate::io::{Notice, Output};
use crate::messages::{Nack, PreVote, PreVoteReply, Prepare};
use crate::storage::Gated;
use crate::types::{Ballot, Incarnation, Instant, MemberId};
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;
use leader_failure::FailureEvidence;

/// What this member knows about leaders, and its own pre-vote.
#[derive(Debug)]
pub(crate) struct Election {
    /// The ballot of the leader that it follows: that of the last Accept or heartbeat at a ballot >=
    /// promised.
    pub(crate) leader: Option<Ballot>,
    /// When a leader with a quorum was last heard; initially the start time.
    heard: Instant,
    /// The promise that this member is giving to a candidate, or to itself.
    promise_in_transit: Option<PromiseInTransit>,
    /// When it campaigns unless it hears a leader.
    pub(crate) deadline: Instant,
    /// The highest round seen in any message.
    round: u64,
    /// The pre-votes that may still be answered, oldest first. A retry does not invalidate an earlier one.
    pre_votes: VecDeque<PreVoteTally>,
    last_pre_vote: u64,
    /// Set while an announced stop prevents campaigns.
    campaign_ban: Option<CampaignBan>,
    /// Time of the last message from the leader that it follows.
    pub(crate) last_contact: Instant,
    /// Whether this member has given up leadership because of its disk or its links.
    pub(crate) abdication: Abdication,
    /// Evidence that the process of the last heard leader is gone.
    pub(crate) evidence: FailureEvidence,
}

/// A promise on its way to its candidate: to the disk, and then over the link.
#[derive(Clone, Copy, Debug)]
struct PromiseInTransit {
    ballot: Ballot,
    /// Until when its next step may take; `None` while it is being written.
    deadline: Option<Instant>,
    /// The furthest chunk that was requested or sent, and whether it was sent.
    chunk: (u32, bool),
    /// Whether this member has stopped waiting for that chunk.
    has_timed_out: bool,
}

/// An announced stop of this member's pod.
#[derive(Clone, Copy, Debug)]
struct CampaignBan {
    since: Instant,
    until: Instant,
}

/// How long a member does not campaign after its stop was announced: longer than a pod's grace period, after
/// which the pod is gone.
const STOP_BAN_DURATION: Duration = Duration::from_secs(120);
/// An announced stop no longer prevents campaigns after this many election timeouts without a leader: any
/// other member that could lead would have started an election.
const STOP_BAN_TIMEOUTS: u32 = 4;
/// Number of silent heartbeat intervals after which commands are held instead of being sent to the leader.
const MAX_MISSED_HEARTBEATS: u32 = 3;

/// This member's pre-vote, and who is willing to promise.
#[derive(Debug)]
struct PreVoteTally {
    id: u64,
    sent: Instant,
    willing: BTreeSet<MemberId>,
    /// The ballot whose followers may agree although they still hear its leader.
    leader_transfer: Option<Ballot>,
}

impl Election {
    pub(crate) fn new(now: Instant, incarnation: Incarnation) -> Election {
        Election {
            leader: None,
            heard: now,
            promise_in_transit: None,
            deadline: now,
            round: 0,
            pre_votes: VecDeque::new(),
            last_pre_vote: incarnation.0 << 40,
            campaign_ban: None,
            last_contact: now,
            abdication: Abdication::default(),
            evidence: FailureEvidence::none(),
        }
    }

    /// Records that this member's own election has ended in its favour.
    pub(crate) fn note_won(&mut self) {
        self.promise_in_transit = None;
    }

    pub(crate) fn note_round(&mut self, round: u64) {
        self.round = self.round.max(round);
    }
}

impl Node {
    /// Ends the election timeout now, unless this member leads or campaigns. A dev cluster of one starts faster with it.
    pub fn skip_election_timeout(&mut self, now: Instant) {
        if self.proposer.is_none() {
            self.election.deadline = now;
        }
    }

    pub(crate) fn reset_election_timer(&mut self, now: Instant) {
        let timeout = self.shared.settings().timeout;
        // A member that has given up leadership lets the others campaign first.
        let least = if self.election.abdication.is_recent(now) { 2 * timeout } else { timeout };
        self.election.deadline = now.after(least + self.shared.random.duration_up_to(timeout));
    }

    /// Records a leader's Accept or heartbeat at `ballot` >= promised. Only a leader with a quorum counts as
    /// heard: one that cannot reach a quorum must not block members that can.
    pub(crate) fn note_leader_contact(&mut self, now: Instant, ballot: Ballot, has_quorum: bool) {
        self.election.note_round(ballot.round);
        self.election.evidence.note_leader_message(ballot, has_quorum);
        self.election.last_contact = now;
        if self.proposer.as_ref().is_some_and(|proposer| proposer.ballot < ballot) {
            self.step_down("another member leads under a higher ballot");
        }
        if self.election.leader.is_none_or(|leader| leader < ballot) {
            self.election.leader = Some(ballot);
            self.shared.output(Output::LeaderChanged { leader: Some(ballot) });
            self.catch_up.reset();
            self.membership.note_leader(&mut self.shared, ballot.member);
        }
        if has_quorum {
            self.election.promise_in_transit = None;
            self.election.heard = now;
            self.election.pre_votes.clear();
            self.reset_election_timer(now);
        }
    }

    pub(crate) fn forget_leader(&mut self) {
        if self.election.leader.take().is_some() {
            self.shared.output(Output::LeaderChanged { leader: None });
        }
    }

    /// Records that this member begins to write a promise of `ballot`. Until that has reached its candidate, this member
    /// neither campaigns nor agrees to other candidates. Otherwise no election would end on disks that take longer than an
    /// election timeout, or with a backlog that does, because each would be interrupted by the next.
    pub(crate) fn note_promise_begun(&mut self, ballot: Ballot) {
        debug_assert_eq!(ballot, self.promised);
        self.election.promise_in_transit =
            Some(PromiseInTransit { ballot, deadline: None, chunk: (0, false), has_timed_out: false });
        self.election.pre_votes.clear();
    }

    /// Records that a promise is on disk. The candidate's time begins only now.
    pub(crate) fn note_promise_durable(&mut self, now: Instant, ballot: Ballot) {
        let is_written = |promise: PromiseInTransit| promise.ballot == ballot && promise.deadline.is_none();
        if self.election.promise_in_transit.is_some_and(is_written) {
            self.wait_for_candidate(now, ballot, (0, false), 0);
        }
    }

    /// Records that a chunk of this member's promise was requested, or that its `sent` bytes are in transit. A promise that
    /// starts over gains no time: its candidate may be unable to receive large messages.
    pub(crate) fn note_promise_chunk(
        &mut self,
        now: Instant,
        ballot: Ballot,
        number: u32,
        sent: Option<usize>,
    ) {
        let chunk = (number, sent.is_some());
        let is_repeated = |promise: PromiseInTransit| promise.ballot == ballot && promise.chunk >= chunk;
        if ballot == self.promised && !self.election.promise_in_transit.is_some_and(is_repeated) {
            self.wait_for_candidate(now, ballot, chunk, sent.unwrap_or(0));
        }
    }

    fn wait_for_candidate(&mut self, now: Instant, ballot: Ballot, chunk: (u32, bool), bytes: usize) {
        let in_transit = self.shared.latency.longest_round_trip() + self.shared.transit_time(bytes);
        let deadline = Some(now.after(self.shared.settings().timeout + in_transit));
        self.election.promise_in_transit =
            Some(PromiseInTransit { ballot, deadline, chunk, has_timed_out: false });
        inject!(
            LongPromiseOvertaken,
            if chunk.0 > 0 {
                return;
            }
        );
        // Each chunk restarts the timer, or this member would campaign against the candidate that it is still answering.
        self.reset_election_timer(now);
        self.election.deadline = self.election.deadline.after(in_transit);
    }

    /// Whether a promise is in transit: from this member to the candidate that it promised, or in chunks to this member as the
    /// candidate.
    fn is_promise_in_transit(&self, now: Instant) -> bool {
        let is_current = |promise: PromiseInTransit| {
            promise.ballot == self.promised && promise.deadline.is_none_or(|deadline| now < deadline)
        };
        self.election.promise_in_transit.is_some_and(is_current) || self.is_receiving_promise(now)
    }

    /// Whether a leader was heard within an election timeout, without later evidence that it is gone.
    pub(crate) fn has_recent_leader(&self, now: Instant) -> bool {
        now.since(self.election.heard) < self.shared.settings().timeout
            && !self.election.evidence.is_leader_suspected()
    }

    /// Records that this member's pod is about to stop, so that it leaves campaigning to others for a while.
    pub(crate) fn announce_stop(&mut self, now: Instant) {
        self.election.campaign_ban = Some(CampaignBan { since: now, until: now.after(STOP_BAN_DURATION) });
    }

    /// Whether an announced stop prevents a campaign. This expires, since the stop may have been cancelled.
    /// It also ends after several election timeouts without a leader, when no other member seems able to
    /// lead.
    pub(crate) fn is_campaign_banned(&self, now: Instant) -> bool {
        let Some(CampaignBan { since, until }) = self.election.campaign_ban else { return false };
        inject!(StopBlocksForever, return true);
        let leaderless_for = now.since(self.election.heard.max(since));
        now < until && leaderless_for < self.shared.settings().timeout * STOP_BAN_TIMEOUTS
    }

    /// Whether the leader appears able to take commands. A command that is sent to a dead leader is settled only by
    /// the next LeaderStart, whereas a held command can go to the next leader.
    pub(crate) fn is_leader_reachable(&self, now: Instant, leader: Ballot) -> bool {
        inject!(ForwardedToDeadLeader, return true);
        let silence = self.shared.settings().heartbeat * MAX_MISSED_HEARTBEATS;
        let is_silent = now.since(self.election.last_contact) >= silence;
        // A superseded leader may still send heartbeats, but its batches are void.
        let is_able = self.shared.connected.contains(&leader.member) && !self.is_superseded(leader);
        is_able && !is_silent
    }

    /// Whether this member may campaign: it granted no lease to another that is still valid, it is a voter of
    /// conf(chosen_through + 1), and everything chosen is applied.
    pub(crate) fn may_campaign(&self, now: Instant, leader_transfer: Option<Ballot>) -> bool {
        if !self.is_active() || self.is_campaign_banned(now) {
            return false;
        }
        // A candidate promises to itself, so whatever prevents a promise also prevents a campaign.
        if !self.records.damaged_slots().is_empty() {
            return false;
        }
        if self.remaining_lease_wait(now, self.shared.me, leader_transfer).is_some() {
            return false;
        }
        let Some(system) = &self.shared.system else { return false };
        system.applied() == self.shared.chosen_through
            && self.shared.current_configuration().is_voter(self.shared.me)
    }

    pub(crate) fn handle_election_timeout(&mut self, now: Instant) {
        self.reset_election_timer(now);
        // Phase 1 has no timeout. A candidate repeats its Prepare until it leads or is preempted: a higher ballot could get no
        // promise that this one cannot, and would invalidate those that are on their way.
        if self.proposer.is_some() {
            return;
        }
        match self.election.promise_in_transit.as_mut() {
            // The promise is still being written, so its candidate has not had its chance yet.
            Some(PromiseInTransit { deadline: None, .. }) => return,
            // A chunk has not arrived in time. The next election allows for a slower link.
            Some(PromiseInTransit { chunk: (1.., true), has_timed_out: timed_out @ false, .. }) => {
                *timed_out = true;
                self.shared.latency.note_transit_timeout();
            }
            _ => {}
        }
        if now.since(self.election.last_contact) >= self.shared.settings().timeout {
            // A member that may not campaign also stops following a leader that is silent.
            self.forget_leader();
        }
        if !self.may_campaign(now, None) {
            return;
        }
        self.forget_leader();
        self.start_pre_vote(now, None);
    }

    /// Asks whether the quorums that phase 1 needs would promise.
    pub(crate) fn start_pre_vote(&mut self, now: Instant, leader_transfer: Option<Ballot>) {
        self.election.last_pre_vote += 1;
        let id = self.election.last_pre_vote;
        // On a distant link, the responses to one pre-vote arrive after the next has begun. They still count.
        let max_age = self.shared.settings().heartbeat + 2 * self.shared.latency.longest_round_trip();
        let pre_votes = &mut self.election.pre_votes;
        while pre_votes.pop_front_if(|pre_vote| now.since(pre_vote.sent) > max_age).is_some() {}
        pre_votes.push_back(PreVoteTally {
            id,
            sent: now,
            willing: BTreeSet::from([self.shared.me]),
            leader_transfer,
        });
        let ballot = self.next_ballot();
        let from = self.shared.chosen_through.next();
        for voter in self.phase_one_voters() {
            self.shared.send(voter, PreVote { id, ballot, from, leader_transfer });
        }
        self.count_pre_vote(now, id);
    }

    /// Returns a ballot above this member's durable promise and all rounds seen.
    fn next_ballot(&self) -> Ballot {
        let promised = self.promised.round;
        inject!(BallotReused, promised = 0);
        // A member can learn a LeaderStart without ever promising its ballot.
        let started = self.shared.state().highest_ballot().round;
        Ballot { round: self.election.round.max(promised).max(started) + 1, member: self.shared.me }
    }

    /// All other members whose promise may be needed: the voters of every configuration in force or pending.
    pub(crate) fn phase_one_voters(&self) -> Vec<MemberId> {
        let next = self.shared.chosen_through.next();
        let configurations = self.shared.state().configurations().from(next);
        let voters: BTreeSet<_> = configurations.flat_map(|configuration| configuration.voters()).collect();
        voters.into_iter().filter(|voter| *voter != self.shared.me).collect()
    }

    /// Answers whether this member would promise `ballot` now. It changes no promise.
    pub(crate) fn handle_pre_vote(
        &mut self,
        now: Instant,
        from: MemberId,
        PreVote { id, ballot, from: first, leader_transfer }: PreVote,
    ) {
        if !self.is_active() {
            return;
        }
        // A working leader is not disturbed, unless it has asked the candidate to take over.
        let is_transfer = leader_transfer.is_some() && leader_transfer == self.election.leader;
        let has_leader = !is_transfer && (self.has_recent_leader(now) || self.has_responsive_quorum(now));
        // Neither is an election that makes progress.
        let has_candidate = self.is_promise_in_transit(now);
        inject!(LongPromiseInterrupted, has_candidate = false);
        // The remaining conditions are those of `handle_prepare`.
        let is_bound_by_lease = self.remaining_lease_wait(now, from, leader_transfer).is_some();
        let is_intact = self.records.damaged_slots().is_empty() && !self.has_lost_record_from(first);
        let could_promise = ballot > self.promised && is_intact && !is_bound_by_lease;
        let willing = could_promise && !has_leader && !has_candidate;
        // Do not report slots whose records this member has lost: a candidate would wait for them before it
        // campaigns.
        let chosen_through = match self.record_repair.slots().first() {
            Some(first_lost) => first_lost.previous(),
            None => self.shared.chosen_through,
        };
        // A candidate that is behind must learn first, so this member does not wait for it.
        let is_candidate_up_to_date = first > self.shared.chosen_through;
        if willing && is_candidate_up_to_date {
            self.election.evidence.postpone_pre_vote(&mut self.shared, now);
        }
        self.shared.send(from, PreVoteReply { id, willing, promised: self.promised, chosen_through });
    }

    pub(crate) fn handle_pre_vote_reply(
        &mut self,
        now: Instant,
        from: MemberId,
        PreVoteReply { id, willing, promised, chosen_through }: PreVoteReply,
    ) {
        self.election.note_round(promised.round);
        self.catch_up.note_chosen(from, chosen_through);
        let behind = chosen_through > self.shared.chosen_through;
        let Some(pre_vote) = self.election.pre_votes.iter_mut().find(|pre_vote| pre_vote.id == id) else {
            return;
        };
        if behind {
            // Learn the chosen values first, then pre-vote again.
            self.election.pre_votes.clear();
            self.catch_up.request_unless_waiting(&mut self.shared, now, self.election.leader, from);
            let pause = self.shared.settings().heartbeat;
            self.election.deadline = now.after(pause + self.shared.random.duration_up_to(pause));
        } else if willing {
            pre_vote.willing.insert(from);
            self.count_pre_vote(now, id);
        }
    }

    fn count_pre_vote(&mut self, now: Instant, id: u64) {
        let Some(pre_vote) = self.election.pre_votes.iter().find(|pre_vote| pre_vote.id == id) else {
            return;
        };
        if self.shared.has_all_quorums(&pre_vote.willing) {
            self.campaign(now, pre_vote.leader_transfer);
        }
    }

    /// Starts an election with a new ballot. `Prepare` is sent only after this member's own promise is
    /// durable.
    pub(crate) fn campaign(&mut self, now: Instant, leader_transfer: Option<Ballot>) {
        self.election.pre_votes.clear();
        if !self.may_campaign(now, leader_transfer) {
            return;
        }
        let ballot = self.next_ballot();
        self.election.note_round(ballot.round);
        self.raise_promise(now, ballot);
        self.note_promise_begun(ballot);
        self.shared.emit_notice(Notice::Campaigning(ballot));
        let from = self.shared.chosen_through.next();
        self.proposer = Some(Proposer::new(ballot, from, leader_transfer, now));
        self.shared.disk.defer_until_durable(Gated::OwnPromise(ballot));
        // If the Prepare left before the promise is on disk, a restart could use the same ballot for other values.
        for voter in self.phase_one_voters() {
            inject!(PrepareBeforeSync, self.shared.emit(voter, Prepare { ballot, from, leader_transfer }));
            self.shared
                .disk
                .defer_until_durable(Gated::Send(voter, Prepare { ballot, from, leader_transfer }.into()));
        }
    }

    /// Handles a rejection: a peer has promised a higher ballot than this member's.
    pub(crate) fn handle_nack(&mut self, now: Instant, Nack { promised, .. }: Nack) {
        self.election.note_round(promised.round);
        let Some(ballot) = self.proposer.as_ref().map(|proposer| proposer.ballot) else { return };
        if promised <= ballot {
            return;
        }
        let is_wanted = self.is_serving() && self.has_responsive_quorum(now) && !self.is_transferring();
        self.step_down("a peer has promised a higher ballot");
        self.reset_election_timer(now);
        // The peer may be a candidate of long ago that has returned, and whom nobody else has promised. The followers need
        // not wait for a timeout then: this member hands over to itself. Its pre-vote fails if they follow another by now.
        if is_wanted && self.may_campaign(now, Some(ballot)) {
            self.start_pre_vote(now, Some(ballot));
        }
    }

    /// Ends a candidacy or leadership, whose ballot is never used again. Calls that were never proposed go to
    /// the next leader. The log settles those that may be chosen.
    pub(crate) fn step_down(&mut self, why: &'static str) {
        let Some(proposer) = self.proposer.take() else { return };
        if proposer.is_leading() {
            self.shared.emit_notice(Notice::SteppedDown { ballot: proposer.ballot, why });
        }
        if proposer.stall_monitor.is_stalled {
            // Either this member cannot replicate, or its links are slower than it allowed for. Prepare for both.
            self.election.abdication.begin(self.clock);
            self.shared.latency.note_transit_timeout();
        }
        if self.election.leader == Some(proposer.ballot) {
            self.forget_leader();
        }
        self.return_queued_commands(proposer.ballot, proposer.queue);
        self.reject_leader_reads(proposer.reads);
        self.fail_pending_change(proposer.pending_change);
    }
}
