//! The driver's responses: outcomes of requests, and reports on the core's state.

use super::Driver;
use super::pending::{Pending, Reply};
use super::reports::{ApplicationState, ClusterHistory, StatusReport};
use std::sync::atomic::Ordering;
use synod_log::ApplyError;
use synod_log::appends::{Cancellation, Completion};
use synod_net::runtime::clock;
use synod_paxos::{Input, Rejection, RequestId};

impl Driver {
    pub(super) fn cancel(&mut self, request: RequestId) {
        if self.pending.contains_key(&request) {
            self.cancel_pending(request);
        }
        // The last one first: otherwise each cancellation could release the next append of its session.
        for append in self.groups.pending_of(request).into_iter().rev() {
            self.cancel_pending(append);
        }
    }

    fn cancel_pending(&mut self, request: RequestId) {
        match self.resolver.cancel(request) {
            Cancellation::Withdrawn => {
                self.replies.push((request, Reply::Proposal(Err(ApplyError::Recheck.into()))));
            }
            Cancellation::Proposed(attempt) => self.handle(Input::Cancel(attempt)),
        }
        self.cancelled.push(request);
    }

    pub(super) fn respond(&mut self, attempt: RequestId, reply: Reply) {
        let is_undecided = matches!(reply, Reply::Proposal(Err(Rejection::State(ApplyError::Recheck))));
        let next_id = || RequestId(self.next_request.fetch_add(1, Ordering::Relaxed));
        let Completion::Respond(request) = self.resolver.complete(attempt, is_undecided, next_id) else {
            self.metrics.append_rechecks.inc();
            return;
        };
        if let Reply::Proposal(outcome) = &reply
            && self.groups.complete(request, outcome)
        {
            return self.metrics.count_append(outcome);
        }
        // A cancelled request needs no response.
        let Some(pending) = self.pending.remove(&request) else { return };
        match (pending, reply) {
            (Pending::Proposal { reply, is_append, .. }, Reply::Proposal(outcome)) => {
                if is_append {
                    self.metrics.count_append(&outcome);
                }
                drop(reply.send(outcome));
            }
            (Pending::Read(waiting), Reply::Read(outcome)) => drop(waiting.send(outcome)),
            (Pending::Admin(waiting), Reply::Admin(outcome)) => drop(waiting.send(outcome)),
            (Pending::Proposal { .. } | Pending::Read(_) | Pending::Admin(_), _) => {
                unreachable!("the core sent the wrong kind of response to {request:?}")
            }
        }
    }

    pub(super) fn report(&self) -> StatusReport {
        let status = self.node.status(clock::now());
        let configuration = self
            .node
            .system()
            .map(|system| (system.configurations().latest().clone(), status.is_configuration_in_force));
        let system = self.node.system();
        let entry_time_ahead = system.map(|s| clock::ahead_of_wall_clock(s.entry_time())).unwrap_or_default();
        let last_tick =
            system.and_then(|s| s.schedules().all().values().map(|schedule| schedule.cursor.through).max());
        let schedule_ahead = last_tick.map(clock::ahead_of_wall_clock).unwrap_or_default();
        StatusReport { status, configuration, entry_time_ahead, schedule_ahead }
    }

    pub(super) fn application(&self) -> ApplicationState {
        let (first_index, last_index) = (self.cache.first_index(), self.cache.position().index);
        let Some(system) = self.node.system() else {
            return ApplicationState { first_index, last_index, ..ApplicationState::default() };
        };
        ApplicationState {
            consumers: system.consumers().positions().clone(),
            consumer_expiry: system
                .consumers()
                .expiries()
                .map(|(name, expiry)| (name.clone(), expiry))
                .collect(),
            checkpoints: system.checkpoints().clone(),
            configuration: Some(system.configurations().latest().clone()),
            first_index,
            last_index,
        }
    }

    pub(super) fn log_view(&self) -> Option<synod_archive::LogView> {
        let status = self.node.status(synod_net::runtime::clock::now());
        let (genesis, system) = (self.node.genesis()?, self.node.system()?);
        let is_trusted = status.state == synod_paxos::status::MemberState::Active && status.caught_up_once;
        is_trusted.then(|| synod_archive::LogView::new(genesis, system, status.trim_through))
    }

    pub(super) fn history(&self) -> ClusterHistory {
        self.node.system().map_or_else(ClusterHistory::default, |system| ClusterHistory {
            configurations: system.configurations().all().to_vec(),
            leaders: system.leaderships(),
        })
    }
}
