//! The runs in which clients use tags, conditions, indexed keys and queues.

use super::FaultScheduler;
use super::swarm::{InjectedFault, StreamOptions, Swarm};
use crate::action::{Identity, Operation, SpaceAction, StreamSettings};
use crate::random::{Random, nanos};
use crate::streams::requests::{Events, HeldJob, QUEUES, QueueRequest};
use crate::violation::Violation;
use std::time::Duration;
use synod_paxos::{Index, MemberId};

/// One seed in this many is such a run, unless its volumes are small.
const STREAMS_ONE_IN: u64 = 5;

impl Swarm {
    /// Makes some seeds runs with streams. Their conflict window is small enough to overrun.
    #[must_use]
    pub fn with_random_streams(mut self, seed: u64) -> Swarm {
        if seed % STREAMS_ONE_IN != 3 || self.space.is_some() {
            return self;
        }
        let mut random = Random::new(seed.rotate_left(32));
        let settings = StreamSettings {
            conflict_window: 8 << (2 * random.below(3)),
            deduplication_window: nanos(Duration::from_millis(400 * random.below(4))),
        };
        self.streams = Some(StreamOptions { settings, queue_requests: 250 * random.below(3) });
        // A state that differs would give a member's checks another meaning.
        self.weights[InjectedFault::Diverge as usize] = 0;
        self.reads = 100;
        self
    }
}

impl FaultScheduler {
    /// The options, if this is a run with streams and the member knows the log.
    fn stream_options(&self, at: MemberId) -> Option<StreamOptions> {
        self.world.node(at)?.system().and(self.swarm.streams)
    }

    /// These runs have no history files, so their log is trimmed only if a rule allows that for streams.
    pub(super) fn truncate_streams(&mut self, at: MemberId) -> Result<(), Violation> {
        let lacks_rule = self.stream_options(at).is_some()
            && self.leader_state().is_some_and(|state| state.history().rules.is_empty());
        if lacks_rule && self.random.chance(200) {
            self.request(|request| SpaceAction::TruncateStreams { request })?;
        }
        Ok(())
    }

    /// One of the client's receipts. Sometimes it keeps it, and uses it again when it is no longer valid.
    fn pick_job(&mut self, client: usize) -> Option<HeldJob> {
        let jobs = &mut self.world.clients[client].jobs;
        let position = self.random.below(jobs.len() as u64) as usize;
        let job = *jobs.get(position)?;
        if self.random.chance(800) {
            jobs.remove(position);
        }
        Some(job)
    }

    pub(super) fn new_queue_request(&mut self, client: usize, at: MemberId) -> Option<Operation> {
        self.stream_options(at).filter(|options| self.random.chance(options.queue_requests))?;
        if let Some(job) = self.random.chance(600).then(|| self.pick_job(client)).flatten() {
            return Some(Operation::Queue {
                queue: job.queue,
                request: QueueRequest::Settle(job, self.random.below(10)),
            });
        }
        let request = match self.random.below(100) {
            0 => QueueRequest::Delete,
            1..12 => QueueRequest::Create,
            12..17 => QueueRequest::Requeue,
            17..22 => QueueRequest::Discard,
            _ => {
                let gap = if self.random.chance(100) { 1 + self.random.below(3) } else { 0 };
                QueueRequest::Claim { max: self.random.below(4) as u32, gap }
            }
        };
        Some(Operation::Queue { queue: self.random.below(QUEUES), request })
    }

    pub(super) fn new_events(
        &mut self,
        client: usize,
        at: MemberId,
        identity: Option<Identity>,
    ) -> Option<Events> {
        self.stream_options(at).filter(|_| self.random.chance(850))?;
        let seen = self.world.last_seen_index(client);
        let after = match self.random.below(20) {
            0..6 => None,
            6 => Some(0),
            7 => Some(seen + self.random.below(8)),
            8..12 => Some(seen.saturating_sub(self.random.below(16))),
            _ => Some(seen),
        };
        // With a key, a delayed attempt may pass once its conflict is trimmed (docs: design/appends.md, "Conditions and keys").
        let retained_only = self.random.chance(200) && !matches!(identity, Some(Identity::Key { .. }));
        let ack = self.random.chance(300).then(|| self.pick_job(client)).flatten();
        let mut events =
            Events { seed: self.random.bits(), after, retained_only, exact: self.random.chance(400), ack };
        // A trim can make a wrong version pass, too, so a keyed append expects only versions that exist.
        if events.exact && (self.random.chance(700) || matches!(identity, Some(Identity::Key { .. }))) {
            let (query, log) = (events.query(), &self.world.oracle.log);
            let last_match = |after| log.range(..=Index(after)).rfind(|(_, (entry, _))| query.matches(entry));
            events.after = after.map(|after| last_match(after).map_or(0, |(index, _)| index.0));
        }
        Some(events)
    }
}
