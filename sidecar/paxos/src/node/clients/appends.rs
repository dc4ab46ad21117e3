//! Clients' calls: queued here, then forwarded to the leader or proposed, and answered when they are applied.
//!
//! ```text
//!   Queued --another member leads--> Forwarded{ballot} --applied--> answered
//!     |                                  +--that leader steps down before it proposes--> Returned(ballot)
//!     +--this member leads--> Waiting(ballot) --> Proposed(ballot) --applied--> answered
//!
//!   Forwarded, Returned or Proposed --the LeaderStart of a higher ballot is applied--> Queued
//!   Returned --a higher ballot leads, and no other call is unsettled--> Queued
//! ```
//!
//! A call is passed to one leadership at a time, and the leader takes each forwarded call of a peer once. So after a
//! LeaderStart of a higher ballot, a call that is not applied certainly never will be, and is retried (docs:
//! design/protocol.md, "Settling earlier requests"). The leader takes the calls in order. If a client cancels a
//! forwarded call, an empty one is resent in its place, since the calls after it would wait forever otherwise.
//!
//! A call is a [`Group`] of commands, and is known by the request id of the first.

mod forwarding;
mod retries;

use crate::bounds::{Bounds, REQUEST_ITEMS};
use crate::io::{Notice, Output, Rejection};
use crate::log::{Command, CommandOutcome, Operation, Origin, Reply, SettingsError};
use crate::messages::{ForwardOutcome, ForwardReply};
use crate::node::Node;
use crate::node::group::{self, Group};
use crate::node::proposer::batches::{PendingCommands, QueuedGroup};
use crate::node::proposer::window_budget::WindowBudget;
use crate::node::shared::Shared;
use crate::status::MemberState;
use crate::types::{Ballot, Instant, MemberId, RequestId, Slot};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::ToString;
use alloc::vec::Vec;

/// Progress of a command that this member took from a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Waits for a leader.
    Queued,
    /// In this member's queue as a leader, not proposed yet.
    Waiting(Ballot),
    /// Sent to the leader under this ballot, with this sequence number.
    Forwarded { ballot: Ballot, sequence: u64 },
    /// Forwarded to the leader under this ballot, which has stepped down without proposing it.
    Returned(Ballot),
    /// Proposed by this member.
    Proposed(Ballot),
}

#[derive(Debug)]
struct OwnGroup {
    /// The id of each command.
    requests: Vec<RequestId>,
    /// The commands as the client sent them. A leader gets a copy, because it rewrites fences and times, and strips
    /// the entries of appends that it expects to fail.
    group: Group,
    /// The position in the order of arrival, which a retry keeps.
    arrival: u64,
    stage: Stage,
}

impl OwnGroup {
    fn reject(&self, shared: &mut Shared, rejection: &Rejection) {
        for request in &self.requests {
            reply(shared, *request, Err(rejection.clone()));
        }
    }
}

/// A forwarded command that may still be in transit.
#[derive(Clone, Copy, Debug)]
struct InFlight {
    request: RequestId,
    sequence: u64,
    bytes: usize,
    commands: usize,
    sent: Instant,
}

/// All unanswered commands of this member's clients.
#[derive(Debug, Default)]
pub(crate) struct Appends {
    groups: BTreeMap<RequestId, OwnGroup>,
    /// The number of their commands.
    commands: usize,
    /// The number of groups that have arrived.
    arrivals: u64,
    /// The ballot of every group that is not in stage Queued.
    dispatched_under: Option<Ballot>,
    /// Requests in stage Queued, oldest first. Cancelled ones are skipped when they reach the front.
    queued: VecDeque<RequestId>,
    /// The ballot under which commands are forwarded, and how many were.
    forwarded: Option<(Ballot, u64)>,
    /// Commands forwarded under that ballot that the leader is not known to have taken, oldest first.
    in_flight: VecDeque<InFlight>,
    in_flight_bytes: usize,
    in_flight_commands: usize,
    resend_timer: forwarding::ResendTimer,
}

impl Appends {
    pub(crate) fn len(&self) -> usize {
        self.commands
    }

    fn add(&mut self, requests: Vec<RequestId>, group: Group) {
        let first = group.origin().request;
        self.arrivals += 1;
        self.commands += requests.len();
        self.groups.insert(first, OwnGroup { requests, group, arrival: self.arrivals, stage: Stage::Queued });
        self.queued.push_back(first);
    }

    fn remove(&mut self, request: RequestId) -> Option<OwnGroup> {
        let own = self.groups.remove(&request)?;
        self.commands -= own.requests.len();
        Some(own)
    }

    /// Whether the sequence numbers of the forwarded commands are those of the leader under `ballot`.
    fn is_forwarding_under(&self, ballot: Ballot) -> bool {
        self.forwarded.is_some_and(|(current, _)| current == ballot)
    }

    /// The sequence number of a command, if it was forwarded under the current ballot.
    fn sequence_of(&self, own: &OwnGroup) -> Option<u64> {
        match own.stage {
            Stage::Forwarded { ballot, sequence } if self.is_forwarding_under(ballot) => Some(sequence),
            _ => None,
        }
    }

    fn requests_in_stage(&self, is_selected: impl Fn(Stage) -> bool) -> Vec<RequestId> {
        let selected = self.groups.iter().filter(|(_, own)| is_selected(own.stage));
        selected.map(|(request, _)| *request).collect()
    }

    pub(crate) fn note_proposed(&mut self, request: RequestId, ballot: Ballot) {
        if let Some(own) = self.groups.get_mut(&request) {
            own.stage = Stage::Proposed(ballot);
        }
    }

    /// Records that the leader has taken the command with this sequence number, and so all earlier ones.
    fn note_accepted_through(&mut self, sequence: u64) {
        while let Some(taken) = self.in_flight.pop_front_if(|command| command.sequence <= sequence) {
            self.in_flight_bytes -= taken.bytes;
            self.in_flight_commands -= taken.commands;
        }
        debug_assert!(!self.in_flight.is_empty() || self.in_flight_bytes == 0, "bytes without a command");
    }

    /// Records that the leader has taken the call `request` of this member.
    fn note_request_accepted(&mut self, request: RequestId) {
        if self.in_flight.is_empty() {
            return;
        }
        if let Some(own) = self.groups.get(&request)
            && let Some(sequence) = self.sequence_of(own)
        {
            self.note_accepted_through(sequence);
        }
    }

    /// Whether the link to the leader has capacity for another command now.
    fn has_capacity(&self, request: RequestId, leader: Ballot, bounds: &Bounds) -> bool {
        // Nothing is in flight to a new leader, and an idle link takes a command of any size.
        if !self.is_forwarding_under(leader) || self.in_flight.is_empty() {
            return true;
        }
        let bytes = self.groups.get(&request).map_or(0, |own| own.group.size().payload_bytes);
        let overhead = self.in_flight_commands * REQUEST_ITEMS * bounds.item;
        self.in_flight_bytes + overhead + bytes <= bounds.pipeline
    }

    /// Answers all commands, because this member is no longer active.
    pub(crate) fn reject_all(&mut self, shared: &mut Shared, lifecycle: &MemberState) {
        self.queued.clear();
        self.commands = 0;
        for own in core::mem::take(&mut self.groups).into_values() {
            let rejection = match own.stage {
                Stage::Queued | Stage::Waiting(_) | Stage::Returned(_) => {
                    Rejection::NotActive(lifecycle.clone())
                }
                Stage::Forwarded { .. } | Stage::Proposed(_) => Rejection::OutcomeUnknown,
            };
            own.reject(shared, &rejection);
        }
    }

    /// Removes cancelled requests from the queue once they are the majority, which is amortized constant work for each.
    fn compact_queue(&mut self) {
        if self.queued.len() > 2 * self.groups.len() {
            self.queued.retain(|request| self.groups.contains_key(request));
        }
    }

    /// Answers each command of a group, if it is not answered yet.
    fn complete(
        &mut self,
        shared: &mut Shared,
        request: RequestId,
        outcomes: impl IntoIterator<Item = Result<Reply, Rejection>>,
    ) {
        let Some(own) = self.remove(request) else { return };
        // A command without an outcome must not wait forever. Only a faulty leader could cause that.
        let mut outcomes = outcomes.into_iter();
        for request in own.requests {
            reply(shared, request, outcomes.next().unwrap_or(Err(Rejection::OutcomeUnknown)));
        }
    }

    /// Rejects all commands of a group, if it is not answered yet.
    fn reject(&mut self, shared: &mut Shared, request: RequestId, rejection: &Rejection) {
        if let Some(own) = self.remove(request) {
            own.reject(shared, rejection);
        }
    }
}

fn reply(shared: &mut Shared, request: RequestId, outcome: Result<Reply, Rejection>) {
    shared.output(Output::CommandReply { request, outcome });
}

impl Node {
    /// Queues a client's commands in as few groups as possible, and rejects the invalid ones.
    pub(crate) fn handle_commands<C>(&mut self, now: Instant, commands: C)
    where
        C: IntoIterator<Item = (RequestId, Operation), IntoIter: ExactSizeIterator>,
    {
        let max_terms = self.shared.system.as_ref().map_or(0, WindowBudget::per_batch);
        let mut commands = commands.into_iter();
        let mut open: Option<(Vec<RequestId>, Group)> = None;
        while let Some((request, operation)) = commands.next() {
            let origin = Origin { member: self.shared.me, incarnation: self.shared.incarnation, request };
            let command = Command { origin, operation };
            if let Some(rejection) = self.check_new_command(now, &command) {
                reply(&mut self.shared, request, Err(rejection));
                continue;
            }
            let mut next = Some(command);
            if let Some((_, group)) = &mut open {
                group.absorb(&mut next, max_terms);
            }
            if let Some(first) = next {
                // Only the first group reserves room for all commands, so that many splits cannot take quadratic memory.
                let capacity = if open.is_none() { 1 + commands.len() } else { 1 };
                let new = (Vec::with_capacity(capacity), Group::new(first, capacity));
                if let Some((requests, full)) = open.replace(new) {
                    self.appends.add(requests, full);
                }
            }
            if let Some((requests, _)) = &mut open {
                requests.push(request);
            }
        }
        if let Some((requests, last)) = open {
            self.appends.add(requests, last);
        }
    }

    fn check_new_command(&self, now: Instant, command: &Command) -> Option<Rejection> {
        let validation = match &self.shared.system {
            Some(system) => system.check_command(command),
            None => command.validate(),
        };
        if let Err(error) = validation {
            return Some(Rejection::Invalid(error));
        }
        // While it joins or recovers, commands wait for their deadline.
        if !matches!(self.lifecycle, MemberState::Joining | MemberState::Recovering | MemberState::Active) {
            return Some(Rejection::NotActive(self.lifecycle.clone()));
        }
        self.check_format_level(now, &command.operation)
    }

    /// Rejects an operation above the log's format level. The level itself may rise only when every member
    /// has recently said that it can read the next one, which only the leader knows.
    pub(crate) fn check_format_level(&self, now: Instant, operation: &Operation) -> Option<Rejection> {
        let actual = self.shared.system.as_ref()?.settings().format_level;
        let needed = operation.level();
        inject!(LevelIgnored, return None);
        if needed > actual {
            return Some(Rejection::FormatLevel { needed, actual });
        }
        let Operation::ChangeSettings { settings, .. } = operation else { return None };
        if settings.format_level == actual {
            return None;
        }
        if settings.format_level != actual + 1 {
            return Some(Rejection::Settings(SettingsError::FormatLevel { actual }));
        }
        let Some(proposer) = self.serving_proposer() else {
            return Some(match self.election.leader {
                Some(ballot) => Rejection::NotLeader { leader: ballot.member },
                None => Rejection::NoLeader,
            });
        };
        // A member that is being added has not reported its level yet.
        let adding = proposer.pending_change.as_ref().map(|pending| pending.entry.change.member());
        let mut members = self.shared.state().configurations().latest().members.keys().copied().chain(adding);
        let level = settings.format_level;
        let outdated = members.find(|member| !self.member_supports_level(now, *member, level))?;
        Some(Rejection::NotEveryMember { member: outdated, level })
    }

    /// Whether `member` has recently told this leader that it can read `level`.
    pub(crate) fn member_supports_level(&self, now: Instant, member: MemberId, level: u32) -> bool {
        if member == self.shared.me {
            return self.readable_level >= level;
        }
        let Some(peer) = self.peer_progress(member) else { return false };
        // An old response proves nothing: the member may have been downgraded since.
        peer.format_level >= level && peer.responded_within(now, self.shared.settings().timeout)
    }

    /// Passes queued commands to the leader, on whatever member it is. They are held while no leader is known or
    /// reachable, because a command that was sent cannot go to another leader until the log has settled it.
    pub(crate) fn dispatch_queued(&mut self, now: Instant) {
        let Some(leader) = self.election.leader else { return };
        if leader.member != self.shared.me && !self.is_leader_reachable(now, leader) {
            return;
        }
        if !self.appends.switch_to(leader) {
            return;
        }
        let bounds = self.shared.bounds;
        let is_remote = leader.member != self.shared.me;
        while let Some(&request) = self.appends.queued.front() {
            // Commands keep their order, so a small one does not pass a large one that waits for the link.
            if is_remote && !self.appends.has_capacity(request, leader, &bounds) {
                return;
            }
            self.appends.queued.pop_front();
            if is_remote {
                self.appends.forward(&mut self.shared, now, request, leader);
                continue;
            }
            // A request without a command was cancelled while it was queued.
            let Some(own) = self.appends.groups.get_mut(&request) else { continue };
            own.stage = Stage::Waiting(leader);
            let group = own.group.clone();
            if !self.enqueue(QueuedGroup { group, forwarded: false }) {
                self.appends.reject(&mut self.shared, request, &Rejection::Backpressure);
            }
        }
    }

    /// Adds a command to the leader's queue. Returns false if the queue is full or this member does not lead.
    pub(crate) fn enqueue(&mut self, queued: QueuedGroup) -> bool {
        let Some(proposer) = &mut self.proposer else { return false };
        proposer.is_leading() && proposer.queue.add(queued)
    }

    /// Rejects commands that could not be read back unchanged from a batch, so that none of them reaches the
    /// log.
    pub(crate) fn reject_unreadable(&mut self, slot: Slot, groups: Vec<Origin>) {
        for origin in groups {
            self.shared.emit_notice(Notice::NotProposed { slot });
            self.reject_queued(origin, Rejection::Unreadable);
        }
    }

    /// Rejects a queued command that may no longer be proposed.
    pub(crate) fn reject_queued(&mut self, origin: Origin, rejection: Rejection) {
        if origin.member != self.shared.me {
            let ballot = self.proposer.as_ref().map_or(Ballot::ZERO, |proposer| proposer.ballot);
            self.reject_forward(origin, ballot, &rejection.to_string());
        } else {
            self.appends.reject(&mut self.shared, origin.request, &rejection);
        }
    }

    /// Answers an applied group. The member that took it from its client does so. The leader also tells a
    /// forwarding follower at once, before that one applies the slot.
    pub(crate) fn complete_group(&mut self, outcomes: &[CommandOutcome]) {
        let Some(&CommandOutcome { origin, .. }) = outcomes.first() else { return };
        if origin.member != self.shared.me {
            return self.complete_forwarded_group(origin, outcomes);
        }
        // The request ids of an earlier process mean nothing to this one.
        if origin.incarnation == self.shared.incarnation {
            self.appends.note_request_accepted(origin.request);
            let results = outcomes.iter().map(|outcome| outcome.result.clone().map_err(Rejection::from));
            self.appends.complete(&mut self.shared, origin.request, results);
        }
    }

    /// Tells a follower the outcome of its group, if this member leads.
    fn complete_forwarded_group(&mut self, origin: Origin, outcomes: &[CommandOutcome]) {
        let Some(proposer) = self.leading_proposer() else { return };
        let ballot = proposer.ballot;
        self.owe_watermark(origin.member);
        let outcome = match *outcomes {
            [CommandOutcome { result: Ok(Reply::Appended { first, last, duplicate }), .. }] => {
                ForwardOutcome::Appended { first, last, duplicate }
            }
            [CommandOutcome { result: Ok(Reply::SessionOpened(session)), .. }] => {
                ForwardOutcome::SessionOpened(session)
            }
            _ => match group::appended_range(outcomes) {
                Some((first, last)) => ForwardOutcome::Appended { first, last, duplicate: false },
                // The member that took the group answers it when it applies the slot.
                None => return,
            },
        };
        let Origin { member, incarnation, request } = origin;
        self.shared.send(member, ForwardReply { request, incarnation, ballot, outcome });
    }

    /// Returns the queue of an ended leadership to its senders, since it was never proposed.
    pub(crate) fn return_queued_commands(&mut self, ballot: Ballot, queue: PendingCommands) {
        for queued in queue.into_groups().iter().filter(|queued| queued.forwarded) {
            let Origin { member, incarnation, request } = queued.group.origin();
            let outcome = ForwardOutcome::Returned;
            self.shared.send(member, ForwardReply { request, incarnation, ballot, outcome });
        }
        self.appends.requeue(|stage| matches!(stage, Stage::Waiting(_)));
    }

    /// Drops a command that its client cancelled. It is certainly not appended if it was not proposed yet;
    /// otherwise the outcome is unknown.
    pub(crate) fn handle_cancel(&mut self, request: RequestId) {
        self.reads.cancel(&mut self.shared, request, self.election.leader);
        let Some(own) = self.appends.remove(request) else { return };
        let outcome = match own.stage {
            Stage::Queued => {
                self.appends.compact_queue();
                Rejection::NoLeader
            }
            Stage::Waiting(_) => {
                if let Some(proposer) = self.proposer.as_mut() {
                    proposer.queue.cancel(request, own.group.size());
                }
                Rejection::NoLeader
            }
            Stage::Returned(_) => Rejection::NoLeader,
            Stage::Forwarded { .. } | Stage::Proposed(_) => Rejection::OutcomeUnknown,
        };
        own.reject(&mut self.shared, &outcome);
    }
}
