//! Membership changes, retirement of removed members, and leadership transfer (docs: design/protocol.md,
//! "Configurations", "Leases and reads", leadership transfer).

use super::Node;
use super::shared::Shared;
use crate::io::{AdminOutcome, Notice, Output, Rejection};
use crate::log::{Change, ChangeRejected, Configuration, ConfigurationEntry, OperationId};
use crate::messages::{LeaderTransfer, Retire};
use crate::status::MemberState;
use crate::types::{Ballot, ClusterId, Instant, MemberId, RequestId, Slot};
use alloc::vec::Vec;
use core::time::Duration;

/// A configuration entry that is not applied yet.
#[derive(Debug)]
pub(crate) struct PendingChange {
    pub(crate) entry: ConfigurationEntry,
    /// The slot in which it is proposed; `None` while it waits.
    pub(crate) slot: Option<Slot>,
    request: RequestId,
}

/// A leadership transfer in progress at the leader.
#[derive(Debug)]
struct Transfer {
    ballot: Ballot,
    to: MemberId,
    deadline: Instant,
    /// Whether the target was asked to take over.
    requested: bool,
    /// Whether the heartbeat was sent that tells the target what is chosen.
    announced: bool,
}

/// A request that waits for the leadership transfer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TransferRequest {
    request: RequestId,
    /// Whether it announced a stop.
    stopping: bool,
}

/// The leadership transfer and the requests that wait for it.
#[derive(Debug, Default)]
pub(crate) struct Membership {
    leader_transfer: Option<Transfer>,
    transfer_requests: Vec<TransferRequest>,
    /// Requests to make this member the leader, which the current leader must agree to, and their deadline.
    takeover_requests: Option<(Instant, Vec<RequestId>)>,
}

/// How long a leadership transfer between this member and `peer` may take: an election timeout, and the time of its five steps.
/// The leader finishes its slots and tells the target, the target writes its promise, the voters write theirs, and the target
/// announces itself. Nothing is proposed meanwhile, so the speed of any other member must not count.
fn transfer_timeout(shared: &Shared, peer: MemberId) -> Duration {
    let reported = shared.latency.report(peer).and_then(|report| report.commit_time);
    shared.settings().timeout + 5 * shared.commit_time().max(reported).unwrap_or_default()
}

impl Membership {
    /// Begins a leadership transfer, unless the same one is in progress.
    fn begin_transfer(&mut self, shared: &Shared, now: Instant, ballot: Ballot, to: MemberId) {
        // A repeated request must not extend the deadline, since nothing is proposed until then.
        if let Some(current) = &self.leader_transfer
            && current.ballot == ballot
            && current.to == to
        {
            return;
        }
        let deadline = now.after(transfer_timeout(shared, to));
        self.leader_transfer = Some(Transfer { ballot, to, deadline, requested: false, announced: false });
    }

    /// Ends requests that have timed out. Returns whether a leadership transfer did.
    fn expire_requests(&mut self, shared: &mut Shared, now: Instant) -> bool {
        if self.takeover_requests.as_ref().is_some_and(|(until, _)| now >= *until) {
            self.reply_to_takeovers(shared, &Err(Rejection::NotTransferred));
        }
        let Some(leader_transfer) = self.leader_transfer.as_mut() else { return false };
        if now < leader_transfer.deadline {
            // Either message may have been lost, so both may be sent again in each heartbeat interval.
            leader_transfer.requested = false;
            leader_transfer.announced = false;
            return false;
        }
        self.leader_transfer = None;
        self.reply_to_transfers(shared, |_| Err(Rejection::NotTransferred));
        true
    }

    /// Answers every request for the leadership transfer; `outcome` gets whether the requester announced a stop.
    fn reply_to_transfers(
        &mut self,
        shared: &mut Shared,
        outcome: impl Fn(bool) -> Result<AdminOutcome, Rejection>,
    ) {
        for TransferRequest { request, stopping } in core::mem::take(&mut self.transfer_requests) {
            shared.output(Output::AdminReply { request, outcome: outcome(stopping) });
        }
    }

    fn reply_to_takeovers(&mut self, shared: &mut Shared, outcome: &Result<AdminOutcome, Rejection>) {
        let Some((_, requests)) = self.takeover_requests.take() else { return };
        for request in requests {
            shared.output(Output::AdminReply { request, outcome: outcome.clone() });
        }
    }

    /// Rejects every request, because this member is no longer active.
    pub(crate) fn reject_all(&mut self, shared: &mut Shared, lifecycle: &MemberState) {
        self.reply_to_takeovers(shared, &Err(Rejection::NotActive(lifecycle.clone())));
        self.reply_to_transfers(shared, |_| Err(Rejection::NotActive(lifecycle.clone())));
    }

    /// Completes a leadership transfer when the next member leads.
    pub(crate) fn note_leader(&mut self, shared: &mut Shared, leader: MemberId) {
        if leader == shared.me {
            return self.reply_to_takeovers(shared, &Ok(AdminOutcome::Transferred(leader)));
        }
        self.leader_transfer = None;
        self.reply_to_transfers(shared, |stopping| {
            Ok(if stopping { AdminOutcome::StopPrepared } else { AdminOutcome::Transferred(leader) })
        });
    }
}

impl Node {
    pub(crate) fn change(
        &mut self,
        now: Instant,
        request: RequestId,
        cluster: ClusterId,
        expected_version: u64,
        operation: OperationId,
        change: Change,
    ) {
        let entry = ConfigurationEntry { expected_version, operation, change };
        if let Err(rejection) = self.try_queue_change(now, request, cluster, entry) {
            self.shared.output(Output::AdminReply { request, outcome: Err(rejection) });
        }
    }

    /// Queues a membership change, or responds at once if the log has it already.
    fn try_queue_change(
        &mut self,
        now: Instant,
        request: RequestId,
        cluster: ClusterId,
        entry: ConfigurationEntry,
    ) -> Result<(), Rejection> {
        let (Some(system), MemberState::Active) = (&self.shared.system, &self.lifecycle) else {
            return Err(Rejection::NotActive(self.lifecycle.clone()));
        };
        if let Some(actual) = self.shared.cluster
            && actual != cluster
        {
            return Err(Rejection::OtherCluster { actual });
        }
        // A retry gets the original outcome from any member, also after a change of leader.
        if let Some(created) = system.configurations().find_by_operation(&entry.operation) {
            let outcome = Ok(self.changed_outcome(created.clone()));
            self.shared.output(Output::AdminReply { request, outcome });
            return Ok(());
        }
        self.check_change(now, &entry)?;
        if let Some(proposer) = self.proposer.as_mut() {
            proposer.pending_change = Some(PendingChange { entry, slot: None, request });
        }
        Ok(())
    }

    /// Checks that this member may propose a membership change now.
    fn check_change(&self, now: Instant, entry: &ConfigurationEntry) -> Result<(), Rejection> {
        let system = self.shared.state();
        let Some(proposer) = self.serving_proposer() else { return Err(self.not_leader_rejection()) };
        if proposer.pending_change.is_some() {
            let version = system.configurations().latest().version + 1;
            return Err(Rejection::Change(ChangeRejected::Pending { version }));
        }
        entry.validate().map_err(Rejection::Change)?;
        let (needed, actual) = (entry.change.level(), system.settings().format_level);
        if needed > actual {
            return Err(Rejection::FormatLevel { needed, actual });
        }
        // Apply decides. Checking here as well saves the slot of a change that apply would reject.
        let earliest_slot = proposer.next_slot.max(self.shared.chosen_through.next());
        system.configurations().check_change(earliest_slot, entry).map_err(Rejection::Change)?;
        if let Change::Promote { member } = &entry.change {
            self.check_promotion(now, *member)?;
        }
        Ok(())
    }

    /// Checks that a learner can vote at once. The next quorum may need it, and the log would stall while it catches up.
    fn check_promotion(&self, now: Instant, member: MemberId) -> Result<(), Rejection> {
        let system = self.shared.state();
        let Some(proposer) = self.serving_proposer() else { return Err(self.not_leader_rejection()) };
        let is_ready = proposer.is_caught_up(member) && proposer.has_promise_of(member);
        if !is_ready || !system.history().is_fetched_by(member) {
            let durable = proposer.progress.get(&member).map_or(0, |peer| peer.durable_through.0);
            let behind = self.shared.chosen_through.0.saturating_sub(durable);
            return Err(Rejection::NotCaughtUp { member, behind });
        }
        inject!(LevelIgnored, return Ok(()));
        // A member that would halt at an unreadable entry must not be needed for a quorum.
        let level = system.settings().format_level;
        if !self.member_supports_level(now, member, level) {
            return Err(Rejection::NotEveryMember { member, level });
        }
        Ok(())
    }

    /// Rejects the waiting change, because it could not be read back unchanged. It never reaches the log.
    pub(crate) fn reject_unreadable_change(&mut self, slot: Slot) {
        let Some(proposer) = &mut self.proposer else { return };
        let Some(PendingChange { request, .. }) = proposer.pending_change.take() else { return };
        self.shared.emit_notice(Notice::NotProposed { slot });
        self.shared.output(Output::AdminReply { request, outcome: Err(Rejection::Unreadable) });
    }

    /// Whether a configuration governs the next slot. The leader also waits until the voter that it made a learner is no
    /// longer needed, as it does before a removed member retires. That learner may then stop permanently.
    pub(crate) fn is_in_force(&self, configuration: &Configuration) -> bool {
        let awaits_release = self.is_leading()
            && self.shared.state().configurations().is_demotion(configuration)
            && !self.can_retire(configuration);
        inject!(DemotedVoterReleasedEarly, awaits_release = false);
        self.shared.chosen_through.next() >= configuration.effective_from && !awaits_release
    }

    fn changed_outcome(&self, configuration: Configuration) -> AdminOutcome {
        let in_force = self.is_in_force(&configuration);
        let retired = configuration.removed.is_some() && self.can_retire(&configuration);
        AdminOutcome::Changed { configuration, in_force, retired }
    }

    /// Handles an applied configuration entry, whose result is the same on every member.
    pub(crate) fn apply_configuration(
        &mut self,
        operation: OperationId,
        result: Result<Configuration, ChangeRejected>,
    ) {
        self.shared.disk.note_system_changed();
        if let Ok(configuration) = &result {
            self.shared.emit_notice(Notice::Configured(configuration.clone()));
            inject!(
                RemovedStopsEarly,
                if matches!(configuration.removed, Some((member, _)) if member == self.shared.me) {
                    self.lifecycle = MemberState::Removed;
                }
            );
        }
        let Some(proposer) = self.proposer.as_mut() else { return };
        let Some(pending) = proposer.pending_change.take_if(|pending| pending.entry.operation == operation)
        else {
            return;
        };
        let outcome = match result {
            Ok(configuration) => Ok(self.changed_outcome(configuration)),
            Err(rejected) => Err(Rejection::Change(rejected)),
        };
        self.shared.output(Output::AdminReply { request: pending.request, outcome });
    }

    /// Answers a change that was not applied when the leadership ended. A retry of the request gets the
    /// outcome from the log.
    pub(crate) fn fail_pending_change(&mut self, pending: Option<PendingChange>) {
        let Some(pending) = pending else { return };
        let rejection = if pending.slot.is_some() { Rejection::OutcomeUnknown } else { Rejection::NoLeader };
        self.shared.output(Output::AdminReply { request: pending.request, outcome: Err(rejection) });
    }

    /// Whether the member that `configuration` removed or demoted may retire. Every slot in which it voted must be
    /// chosen, and a quorum of a configuration in force without it must durably have that prefix and know it
    /// to be chosen. A later configuration also counts, since the members of the first one without it may be
    /// gone by then. A quorum of the newest one must have the history files.
    pub(crate) fn can_retire(&self, configuration: &Configuration) -> bool {
        let Some(proposer) = self.serving_proposer() else { return false };
        let last_voted = configuration.effective_from.previous();
        if self.shared.chosen_through < last_voted {
            return false;
        }
        let system = self.shared.state();
        let has_history = system.history().is_intact(system.configurations().latest());
        inject!(RetiredWithoutHistory, has_history = true);
        if !has_history {
            return false;
        }
        inject!(RetiredEarly, return true);
        let holders = proposer.members_with(|peer| peer.durable_through >= last_voted);
        let next = self.shared.chosen_through.next();
        // The newest ones first: the members of old ones are gone, and the status asks this for every removal.
        let successors = system.configurations().since(configuration.version);
        successors.iter().rev().any(|later| later.effective_from <= next && later.has_quorum(&holders))
    }

    /// Tells connected removed members that may retire that their vote is no longer needed.
    pub(crate) fn send_retirements(&mut self) {
        let configurations = self.shared.state().configurations().all();
        let mut retired = Vec::new();
        for configuration in configurations {
            if let Some((member, _)) = &configuration.removed
                && *member != self.shared.me
                && self.shared.connected.contains(member)
                && self.can_retire(configuration)
            {
                retired.push((*member, configuration.version, configuration.slot));
            }
        }
        for (member, version, slot) in retired {
            self.shared.send(member, Retire { version, slot });
        }
    }

    pub(crate) fn transfer_leader(
        &mut self,
        now: Instant,
        request: RequestId,
        cluster: ClusterId,
        to: Option<MemberId>,
    ) {
        if let Some(actual) = self.shared.cluster
            && actual != cluster
        {
            let outcome = Err(Rejection::OtherCluster { actual });
            return self.shared.output(Output::AdminReply { request, outcome });
        }
        let is_target = to == Some(self.shared.me);
        if !self.is_leading() {
            // A follower can ask for the leadership, but cannot give it to a third member.
            if is_target
                && let Some(leader) = self.election.leader
                && leader.member != self.shared.me
            {
                return self.request_takeover(now, request, leader);
            }
            let outcome = Err(self.not_leader_rejection());
            return self.shared.output(Output::AdminReply { request, outcome });
        }
        if is_target {
            let outcome = Ok(AdminOutcome::Transferred(self.shared.me));
            return self.shared.output(Output::AdminReply { request, outcome });
        }
        self.begin_leader_transfer(now, to, Some(TransferRequest { request, stopping: false }));
    }

    /// Rejects what only the leader can do.
    fn not_leader_rejection(&self) -> Rejection {
        match self.election.leader {
            Some(ballot) if ballot.member != self.shared.me => Rejection::NotLeader { leader: ballot.member },
            // A member that is elected but does not serve yet must not redirect the client to itself.
            _ => Rejection::NoLeader,
        }
    }

    /// Asks the leader to transfer leadership to this member. Whoever requests this may be unable to reach the leader.
    fn request_takeover(&mut self, now: Instant, request: RequestId, leader: Ballot) {
        if !self.may_campaign(now, Some(leader)) {
            let outcome = Err(Rejection::NotTransferred);
            return self.shared.output(Output::AdminReply { request, outcome });
        }
        // The leader's own timeout begins later, and must end first.
        let until = now.after(2 * transfer_timeout(&self.shared, leader.member));
        let (timeout, requests) =
            self.membership.takeover_requests.get_or_insert_with(|| (until, Vec::new()));
        *timeout = until;
        requests.push(request);
        self.shared.send(leader.member, LeaderTransfer { ballot: leader });
    }

    /// Handles an announced stop: this member does not campaign for a while, and transfers leadership if it
    /// leads.
    pub(crate) fn prepare_stop(&mut self, now: Instant, request: RequestId) {
        self.announce_stop(now);
        if self.is_leading() {
            return self.begin_leader_transfer(now, None, Some(TransferRequest { request, stopping: true }));
        }
        self.step_down("stopping");
        self.shared.output(Output::AdminReply { request, outcome: Ok(AdminOutcome::StopPrepared) });
    }

    pub(crate) fn begin_leader_transfer(
        &mut self,
        now: Instant,
        to: Option<MemberId>,
        requester: Option<TransferRequest>,
    ) {
        let target = match to {
            Some(named) => (self.can_take_over(named) && !self.is_stopping(named)).then_some(named),
            None => self.best_successor(|_| true),
        };
        let Some(to) = target else {
            if let Some(TransferRequest { request, .. }) = requester {
                self.shared.output(Output::AdminReply { request, outcome: Err(Rejection::NotTransferred) });
            }
            return;
        };
        debug_assert_ne!(to, self.shared.me);
        let Some(proposer) = &self.proposer else { return };
        let ballot = proposer.ballot;
        self.membership.transfer_requests.extend(requester);
        // For the rest of this ballot, the leader must not rely on leases that its successor may override.
        self.leases.relinquish(ballot);
        self.membership.begin_transfer(&self.shared, now, ballot, to);
    }

    fn is_stopping(&self, member: MemberId) -> bool {
        inject!(StoppingSuccessorChosen, return false);
        self.peer_progress(member).is_some_and(|peer| peer.is_stopping)
    }

    /// Chooses another successor if the chosen one turns out to be stopping, as when two pods of a node are evicted together.
    /// It would not campaign, and nothing is proposed until the transfer times out.
    fn replace_stopping_successor(&mut self, now: Instant) {
        let Some(&Transfer { ballot, to, .. }) = self.membership.leader_transfer.as_ref() else { return };
        if self.is_stopping(to)
            && self.is_transferring()
            && let Some(other) = self.best_successor(|voter| !self.is_stopping(voter))
        {
            self.membership.begin_transfer(&self.shared, now, ballot, other);
        }
    }

    fn can_take_over(&self, member: MemberId) -> bool {
        // A member whose removal is pending would have to transfer the leadership again.
        let mut configurations = self.shared.state().configurations().from(self.shared.chosen_through.next());
        member != self.shared.me && configurations.all(|configuration| configuration.is_voter(member))
    }

    /// Of the connected voters that `is_eligible` selects, one that keeps up and does not stop, if possible with space on its
    /// disk and without having given up leadership, and then the one that knows the most.
    pub(crate) fn best_successor(&self, is_eligible: impl Fn(MemberId) -> bool) -> Option<MemberId> {
        let proposer = self.proposer.as_ref()?;
        let voters = self.shared.state().configurations().latest().voters();
        let candidates = voters.filter(|voter| {
            is_eligible(*voter) && self.can_take_over(*voter) && self.shared.connected.contains(voter)
        });
        candidates.max_by_key(|voter| {
            let has_space = !self.shared.space.full_peers.contains(voter);
            match proposer.progress.get(voter) {
                Some(peer) => {
                    let is_fit = (!self.is_stopping(*voter), peer.caught_up);
                    (is_fit, has_space, !peer.gave_up_leadership, Some(peer.chosen_through))
                }
                None => ((true, false), has_space, false, None),
            }
        })
    }

    /// Whether a leadership transfer is in progress; meanwhile this member proposes nothing new.
    pub(crate) fn is_transferring(&self) -> bool {
        let (Some(transfer), Some(proposer)) = (&self.membership.leader_transfer, &self.proposer) else {
            return false;
        };
        // A transfer outlives its ballot, because its requests wait for the next leader.
        transfer.ballot == proposer.ballot
    }

    /// Asks the target to take over, once everything proposed is chosen and the target knows it.
    pub(crate) fn drive_leader_transfer(&mut self, now: Instant) {
        self.replace_stopping_successor(now);
        let chosen_through = self.shared.chosen_through;
        let (Some(transfer), Some(proposer)) = (&mut self.membership.leader_transfer, &self.proposer) else {
            return;
        };
        if !proposer.is_leading() || transfer.ballot != proposer.ballot {
            return;
        }
        let has_open_slots = proposer.next_slot != chosen_through.next() && !proposer.in_flight.is_empty();
        if has_open_slots {
            return;
        }
        // A target that has the whole log needs to recover nothing, so the pause is short.
        let is_target_ready =
            proposer.progress.get(&transfer.to).is_some_and(|peer| peer.chosen_through >= chosen_through);
        if is_target_ready && !transfer.requested {
            transfer.requested = true;
            self.shared.send(transfer.to, LeaderTransfer { ballot: transfer.ballot });
        } else if !is_target_ready && !transfer.announced {
            transfer.announced = true;
            self.send_heartbeats(now);
        }
    }

    /// After a leadership transfer that timed out, a voter continues to lead. A removed leader steps down: it can propose
    /// nothing, its heartbeats prevent an election, and its successor may be unable to campaign.
    pub(crate) fn handle_membership_timeout(&mut self, now: Instant) {
        let timed_out = self.membership.expire_requests(&mut self.shared, now);
        if !timed_out || self.shared.system.is_none() {
            return;
        }
        inject!(RemovedLeaderStays, return);
        if !self.shared.current_configuration().is_voter(self.shared.me) {
            self.step_down("it is removed, and its successor did not take over");
        }
    }

    /// Transfers leadership, because this leader is not a voter of the next slot's configuration and has
    /// finished its own slots.
    pub(crate) fn transfer_leadership_when_removed(&mut self, now: Instant) {
        if !self.is_transferring() {
            self.begin_leader_transfer(now, None, None);
        }
    }

    /// The leader asks this member to take over: it campaigns at once, without a pre-vote. Or this member leads,
    /// and another one asks for the leadership.
    pub(crate) fn handle_leader_transfer(
        &mut self,
        now: Instant,
        from: MemberId,
        LeaderTransfer { ballot }: LeaderTransfer,
    ) {
        if let Some(proposer) = self.leading_proposer()
            && proposer.ballot == ballot
        {
            // Nothing is proposed during a leadership transfer, so a member that is far behind gets none.
            if proposer.is_caught_up(from) {
                self.begin_leader_transfer(now, Some(from), None);
            }
            return;
        }
        let follows = self.election.leader == Some(ballot) && ballot.member == from;
        if follows && self.proposer.is_none() {
            self.campaign(now, Some(ballot));
        }
    }
}
