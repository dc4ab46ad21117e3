//! What the driver does with each command of its servers and threads.

use super::disk::{DiskEvent, WriterJob};
use super::pending::{Pending, Reply};
use super::{Command, Driver, Fatal};
use crate::space::SpaceEstimate;
use synod_log::appends::Step;
use synod_log::value::{Operation, SessionOperation};
use synod_net::runtime::clock;
use synod_paxos::{Input, Instant, MemberId, RequestId, SessionId};

impl Driver {
    pub(super) fn handle_command(&mut self, command: Command) -> Result<(), Fatal> {
        match command {
            Command::Propose { request, operation, reply, permit } => {
                let is_append = operation.as_append().is_some();
                self.pending.insert(request, Pending::Proposal { reply, is_append, _permit: permit });
                self.submit(request, vec![Self::with_random_session_id(operation)]);
            }
            Command::ProposeGroup(first, appends, group) => {
                self.groups.insert(first, group);
                self.submit(first, appends);
            }
            Command::SearchResults(results, searcher) => {
                self.searcher = Some(searcher);
                let now = self.read_clocks();
                for step in self.resolver.finish_searches(results, self.node.system()) {
                    self.take_step(now, step);
                }
            }
            Command::Inspect(inspection) => (inspection.0)(self.node.system()),
            Command::Read(request, consistency, reply) => {
                self.pending.insert(request, Pending::Read(reply));
                self.handle(Input::Read { request, consistency });
            }
            Command::Admin(request, command, reply) => {
                self.pending.insert(request, Pending::Admin(reply));
                self.handle(Input::Admin { request, command });
            }
            Command::Cancel(request) => self.cancel(request),
            Command::Damaged(slot) => self.handle(Input::Damaged(slot)),
            Command::DamagedSnapshot(slot) => self.handle(Input::DamagedSnapshot(slot)),
            Command::Space { measured, reserve, full_peers } => {
                self.space = SpaceEstimate::new(measured, reserve, self.pending_bytes_of_peers());
                self.handle(Input::Volume(self.space.volume()));
                self.handle(Input::FullDisks(full_peers));
            }
            Command::Status(reply) => drop(reply.send(self.report())),
            Command::History(reply) => drop(reply.send(self.history())),
            Command::ApplicationState(reply) => drop(reply.send(self.application())),
            Command::LogView(reply) => drop(reply.send(self.log_view())),
            Command::ListedPeers(members) => self.handle(Input::ListedPeers(members)),
            Command::LinkUp(member, link) => {
                let links = self.links.entry(member).or_default();
                links.push(link);
                if links.len() == 1 {
                    self.handle(Input::PeerConnected(member));
                }
            }
            Command::LinkDown(member, id) => self.on_link_down(member, id),
            Command::PeerGone(member, incarnation) => {
                // The peer's last messages must be handled before its end.
                self.take_messages();
                self.handle(Input::PeerGone { member, incarnation });
            }
            Command::Disk(event) => self.handle_disk_event(event)?,
            // A writer that has failed reports that itself.
            Command::Purge(job) => drop(self.writer.send(WriterJob::Purge(job))),
            Command::SkipLogTime(span) => self.node.skip_log_time(span),
            Command::SkipElectionTimeout => self.node.skip_election_timeout(clock::now()),
            Command::Stop => self.stopping = true,
        }
        Ok(())
    }

    /// Gives a new session a number that no one can guess.
    fn with_random_session_id(operation: Operation) -> Operation {
        if matches!(operation, Operation::Session(SessionOperation::Open))
            && let Ok(number @ 1..) = clock::random_seed()
        {
            return Operation::Session(SessionOperation::OpenAs { session: SessionId(number) });
        }
        operation
    }

    /// Passes a client's operations with consecutive ids to the resolver. Those that need not wait go to the core together.
    fn submit(&mut self, first: RequestId, operations: Vec<Operation>) {
        let now = self.read_clocks();
        let mut group = Vec::with_capacity(operations.len());
        for (request, operation) in (first.0..).map(RequestId).zip(operations) {
            if let Some(append) = operation.as_append() {
                self.metrics.append_requests.inc();
                self.metrics.append_entries.inc_by(append.entries.len() as u64);
            }
            match self.resolver.submit(request, operation, self.node.system()) {
                Some(Step::Propose { request, operation }) => group.push((request, operation)),
                Some(reply) => self.take_step(now, reply),
                None => {}
            }
        }
        self.node.handle(now, Input::Group(group));
    }

    fn take_step(&mut self, now: Instant, step: Step) {
        match step {
            Step::Propose { request, operation } => {
                self.node.handle(now, Input::Command { request, operation })
            }
            Step::Reply { request, outcome } => {
                self.replies.push((request, Reply::Proposal(outcome.map_err(Into::into))));
            }
        }
    }

    fn handle_disk_event(&mut self, event: DiskEvent) -> Result<(), Fatal> {
        match event {
            DiskEvent::Persisted(completed, indexed_through) => {
                self.extents.durable = self.extents.durable.max(indexed_through);
                if self.healing > 0 {
                    self.healing -= 1;
                    self.healed.send_modify(|times| *times += 1);
                }
                self.node.set_tail_readers(self.tail_readers.receiver_count() > 0);
                self.handle(Input::Persisted(completed));
            }
            DiskEvent::ViewRecords { view, records, end } => {
                self.handle(Input::ViewRecords { view, records, end });
            }
            DiskEvent::Snapshot { slot, state, damaged } => {
                self.handle(Input::SnapshotRead { slot, state });
                if damaged {
                    self.handle(Input::DamagedSnapshot(slot));
                }
            }
            DiskEvent::Failed(error) => return Err(error.into()),
        }
        Ok(())
    }

    fn on_link_down(&mut self, member: MemberId, id: u64) {
        let Some(links) = self.links.get_mut(&member) else { return };
        links.retain(|link| link.id() != id);
        if links.is_empty() {
            self.links.remove(&member);
            self.handle(Input::PeerDisconnected(member));
        }
    }
}
