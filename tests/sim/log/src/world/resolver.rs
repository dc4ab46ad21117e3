//! Runs the real resolver between the clients and the core, as a member's driver does.

use super::{Effect, World};
use crate::action;
use crate::coverage::Rule;
use crate::files::LogView;
use crate::resolver::{ATTEMPT_STEP, Batch, PendingClaim, entries};
use crate::streams::requests::{QueueRequest, queue_config, queue_name};
use crate::violation::{Violation, violation};
use std::collections::BTreeMap;
use synod_log::appends::{Cancellation, Completion, SearchResult, Step};
use synod_log::queues::{
    ClaimDemand, ClaimStep, JobPage, JobPosition, QueueAction, QueueOperation, QueueProgress, QueueReply,
    Scan,
};
use synod_log::value::Operation;
use synod_log::{ApplyError, Reply, Time};
use synod_paxos::{Index, Input, MemberId, Node, Rejection, RequestId};

/// Number of entries that one page of a claim's search examines.
const CLAIM_PAGE: u64 = 32;

impl World {
    /// Passes a client's operation to a member.
    pub(super) fn submit(
        &mut self,
        id: MemberId,
        request: RequestId,
        operation: Operation,
    ) -> Result<(), Violation> {
        let Some(member) = self.members.get_mut(&id) else { return Ok(()) };
        let state = member.node.as_ref().and_then(Node::system);
        let step = member.resolver.appends.submit(request, operation, state);
        // Each client has one request in flight.
        if member.resolver.appends.pending() > self.clients.len() + member.resolver.in_flight.len() {
            return violation(
                "the resolver forgets finished requests",
                format!("{:?}", member.resolver.appends),
            );
        }
        self.start_searches(id);
        step.map_or(Ok(()), |step| self.take_step(id, step))
    }

    /// Makes a member read the queue of a claim. The claim continues when the member's searches end.
    pub(super) fn submit_claim(&mut self, id: MemberId, request: RequestId, claim: &action::Operation) {
        let Some(member) = self.members.get_mut(&id) else { return };
        let action::Operation::Queue { queue, request: QueueRequest::Claim { max, gap } } = *claim else {
            return;
        };
        let progress =
            member.node.as_ref().and_then(Node::system).and_then(|state| {
                Some(QueueProgress::new(state.queues().all().get(&queue_name(queue))?, state))
            });
        member.resolver.claims.push(PendingClaim { request, queue, max, gap, progress });
        self.start_searches(id);
    }

    pub(super) fn cancel_request(&mut self, id: MemberId, request: RequestId) -> Result<(), Violation> {
        let Some(member) = self.members.get_mut(&id) else { return Ok(()) };
        member.resolver.claims.retain(|claim| claim.request != request);
        match member.resolver.appends.cancel(request) {
            Cancellation::Withdrawn => {
                self.take_step(id, Step::Reply { request, outcome: Err(ApplyError::Recheck) })
            }
            Cancellation::Proposed(attempt) => self.input(id, Input::Cancel(attempt)),
        }
    }

    /// Takes the core's reply to a proposal.
    pub(super) fn complete(
        &mut self,
        id: MemberId,
        attempt: RequestId,
        outcome: Result<Reply, Rejection>,
    ) -> Result<(), Violation> {
        if let (Err(Rejection::Invalid(_)), Some(models)) = (&outcome, &mut self.reference.models) {
            models.groups.leave_out(attempt);
        }
        let Some(member) = self.members.get_mut(&id) else { return Ok(()) };
        let is_undecided = outcome == Err(Rejection::State(ApplyError::Recheck));
        match member.resolver.appends.complete(attempt, is_undecided, || RequestId(attempt.0 + ATTEMPT_STEP))
        {
            Completion::Respond(request) => {
                self.finish_request(id, request, &outcome);
                self.respond(id, request, &outcome.into())
            }
            Completion::Recheck => Ok(()),
        }
    }

    /// Starts a batch of searches, if requests wait and none is in flight.
    pub(super) fn start_searches(&mut self, id: MemberId) {
        let Some(member) = self.members.get_mut(&id).filter(|m| m.resolver.batch.is_none()) else { return };
        let has_claims = !member.resolver.claims.is_empty();
        let Some(searches) = member.resolver.appends.next_searches().or(has_claims.then(Vec::new)) else {
            return;
        };
        let through =
            member.node.as_ref().and_then(Node::system).map_or(Index(0), |state| state.last_index());
        member.resolver.batch = Some(Batch { searches, through });
        self.effects.push(Effect::Searching(id));
    }

    /// Ends the searches that are in flight at a member. Returns whether there were any.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn finish_searches(&mut self, id: MemberId) -> Result<bool, Violation> {
        let Some(member) = self.members.get_mut(&id) else { return Ok(false) };
        let Some(Batch { searches, through }) = member.resolver.batch.take() else { return Ok(false) };
        self.trace.step(self.now, 14, id.0, searches.len() as u64);
        let state = member.node.as_ref().and_then(Node::system);
        let history = &state.map(|state| state.history().clone()).unwrap_or_default();
        let mut results = BTreeMap::new();
        let mut log = LogView::new(&self.reference.slots, &member.files, history, through);
        for search in searches {
            let Some(log) = &mut log else {
                // The member has yet to fetch a file.
                results.insert(search.request, SearchResult::Unavailable);
                continue;
            };
            log.is_first_search = !search.is_expensive;
            let Ok(result) = search.run(log);
            if search.is_expensive {
                self.coverage.count_rule(Rule::ExpensiveSearch);
            }
            if matches!(result, SearchResult::KeyFound { .. }) {
                self.coverage.count_rule(Rule::KeyFound);
            }
            results.insert(search.request, result);
        }
        let mut steps = member.resolver.appends.finish_searches(results, state);
        for claim in std::mem::take(&mut member.resolver.claims) {
            steps.push(self.resolve_claim(id, &claim));
        }
        self.take_steps(id, steps)?;
        self.start_searches(id);
        Ok(true)
    }

    fn resolve_claim(&mut self, id: MemberId, claim: &PendingClaim) -> Step {
        let (request, name) = (claim.request, queue_name(claim.queue));
        let (Some(progress), Some(member)) = (&claim.progress, self.members.get_mut(&id)) else {
            return Step::Reply { request, outcome: Err(ApplyError::NoSuchQueue { name }) };
        };
        let (lookahead, config) =
            (member.resolver.lookaheads.entry(progress.id).or_default(), queue_config(claim.queue));
        let mut has_searched = false;
        let scan = loop {
            match lookahead.resolve(
                progress,
                has_searched,
                ClaimDemand { max: claim.max as usize, reserved: 0 },
            ) {
                ClaimStep::Search(search) => {
                    let range = search.range();
                    let index = range.through.min(range.after.plus(CLAIM_PAGE));
                    let jobs = entries(&self.oracle.log, range.after, index)
                        .filter_map(|(index, entry)| Some((progress.job(index, entry)?, Time(0))));
                    lookahead.record(
                        progress,
                        search,
                        JobPage { jobs: jobs.collect(), through: JobPosition { jiffy: 0, index } },
                    );
                    has_searched = true;
                }
                ClaimStep::Propose(scan) => break with_gap(scan, claim.gap),
                ClaimStep::NoJob => {
                    let none = QueueReply::Claimed(Vec::new(), config.lease);
                    return Step::Reply { request, outcome: Ok(Reply::Queue(none)) };
                }
            }
        };
        let action = QueueAction::Claim { max: claim.max, scan, worker: String::new(), id: None };
        Step::Propose { request, operation: Operation::Queue(Box::new(QueueOperation { name, action })) }
    }

    fn take_step(&mut self, id: MemberId, step: Step) -> Result<(), Violation> {
        self.take_steps(id, vec![step])
    }

    /// A simulated client has one request in flight, so the proposals that are ready together stand in for a client's group.
    fn take_steps(&mut self, id: MemberId, steps: Vec<Step>) -> Result<(), Violation> {
        let mut proposals = Vec::new();
        for step in steps {
            match step {
                Step::Propose { request, operation } => {
                    if request.0 >= ATTEMPT_STEP {
                        self.coverage.count_rule(Rule::Resubmitted);
                    }
                    proposals.push((request, operation));
                }
                Step::Reply { request, outcome } => {
                    self.finish_request_locally(id, request, &outcome)?;
                    self.respond(id, request, &outcome.map_err(Rejection::from).into())?;
                }
            }
        }
        self.propose(id, proposals)
    }
}

/// The scan without its first `gap` entries.
fn with_gap(mut scan: Scan, gap: u64) -> Scan {
    let main = &mut scan.main;
    main.after.index = main.after.index.plus(gap).min(main.through.index);
    main.matches.retain(|found| found.index > main.after.index);
    scan
}
