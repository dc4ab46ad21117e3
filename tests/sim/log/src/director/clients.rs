//! The choices of the simulated applications: what they ask, where, and when.

use super::swarm::InjectedFault;
use super::{Event, FaultScheduler};
use crate::action::{Action, Identity, Operation, RequestedSettings};
use crate::coverage::Rule;
use crate::faults::Fault;
use crate::violation::Violation;
use std::time::Duration;
use synod_log::{MemberId, Settings, limits};

impl FaultScheduler {
    pub(crate) fn schedule_client(&mut self, client: usize) {
        let pause = match client < self.swarm.clients {
            true => self.random.between(Duration::from_micros(200), self.swarm.think),
            false => self.random.between(self.swarm.heartbeat / 4, self.swarm.heartbeat * 6),
        };
        self.schedule(pause, Event::Client(client));
    }

    /// The client whose requests [`crate::availability`] makes. Only runs with lasting conditions have it.
    pub(crate) fn probe_client(&self) -> usize {
        self.swarm.clients + self.swarm.watchers
    }

    /// Makes a client without an open operation start one at a running member.
    pub(crate) fn step_client(&mut self, client: usize) -> Result<(), Violation> {
        let state = &self.world.clients[client];
        let is_finished = self.settling && state.unresolved.is_none();
        if state.open.is_some() || is_finished || client == self.probe_client() {
            return Ok(());
        }
        let Some(at) = self.choose_member(client) else {
            self.schedule_client(client);
            return Ok(());
        };
        self.truncate_streams(at)?;
        let operation = self.new_operation(client, at);
        let full = self.conditions.get(&at).is_some_and(|condition| condition.full)
            || self.world.node(at).is_some_and(|node| node.disk_full().is_some());
        if full && matches!(operation, Operation::Append { .. }) {
            // The call was rejected before it reached the core, so it had no effect.
            self.world.coverage.count_rule(Rule::AppendDiskFull);
            self.schedule_client(client);
            return Ok(());
        }
        let request = self.new_request();
        self.record(|| Action::Call {
            client,
            member: at.0,
            request: request.0,
            operation: operation.clone(),
        });
        self.world.call(client, at, request, &operation)?;
        let timeout = self.random.between(self.swarm.client_timeouts.0, self.swarm.client_timeouts.1);
        self.schedule(timeout, Event::ClientTimeout { client, request });
        Ok(())
    }

    /// Chooses a member for a client. Some clients stay with a member as long as it runs; others use any.
    fn choose_member(&mut self, client: usize) -> Option<MemberId> {
        if self.environment.is_some() {
            // The load must not end because its clients wait at members that are cut off.
            return self.serving_leader();
        }
        // At the end of a run, only a member that is active can respond.
        let serves = |home: &MemberId| {
            let votes = || self.world.configurations().iter().any(|voters| voters.contains(home));
            !self.settling || votes() && !self.needs_replacement(*home)
        };
        let home = self.homes[client].filter(|home| self.world.is_running(*home)).filter(serves);
        if let Some(home) = home.filter(|_| !self.random.chance(10)) {
            return Some(home);
        }
        let at = self.random.pick(&self.world.running()).copied();
        let stays = client >= self.swarm.clients
            || (client as u64) * 1_000 < self.swarm.bound * (self.swarm.clients as u64);
        self.homes[client] = at.filter(|_| stays);
        at
    }

    fn new_operation(&mut self, client: usize, at: MemberId) -> Operation {
        if let Some(unresolved) = &self.world.clients[client].unresolved {
            return unresolved.operation.clone();
        }
        if client >= self.swarm.clients || self.random.chance(self.swarm.reads) {
            return self.new_read();
        }
        if let Some(request) = self.new_queue_request(client, at) {
            return request;
        }
        let seen = self.world.last_seen_index(client);
        // In a mix, a workload has the consumers. These move so rarely that nothing would expire.
        if self.swarm.retention.is_some() && self.swarm.mix.is_none() && self.random.chance(60) {
            return Operation::SetConsumer { index: seen };
        }
        if self.random.chance(self.swarm.checkpoints) {
            return Operation::SaveCheckpoint { index: seen };
        }
        if self.random.chance(self.swarm.settings)
            && let Some(change) = self.new_settings(at)
        {
            return change;
        }
        let identity = match self.identities[client] {
            DeduplicationMode::None => None,
            DeduplicationMode::Keys => Some(Identity::Key { minted: seen }),
            DeduplicationMode::Session => match self.world.clients[client].session {
                // Sometimes a client does not close its session and opens another.
                Some((session, last)) if !self.random.chance(30) => {
                    Some(Identity::Session { session, sequence: last + 1 })
                }
                _ => return Operation::OpenSession,
            },
        };
        self.begun[client] += 1;
        let number = self.begun[client];
        let entries = if self.random.chance(self.swarm.several) { 3 } else { 1 };
        let events = self.new_events(client, at, identity);
        // An append has one condition.
        let has_condition = events.is_some_and(|events| events.after.is_some());
        let expected = (self.random.chance(self.swarm.conditions) && !has_condition).then_some(seen);
        Operation::Append { number, entries, expected, identity, events }
    }

    /// Returns a change of one setting, rarely with an outdated base.
    fn new_settings(&mut self, at: MemberId) -> Option<Operation> {
        let held = *self.world.node(at)?.system()?.settings();
        let mut wanted = RequestedSettings::of(&held);
        if self.swarm.upgrades && held.format_level < Settings::MAX_FORMAT_LEVEL && self.random.chance(500) {
            wanted.format_level += 1;
            return Some(Operation::ChangeSettings { version: held.version, wanted });
        }
        match self.random.below(5) {
            0 => {
                let (heartbeat, timeout) = *self.random.pick(&[(20, 200), (50, 500), (100, 1_000)])?;
                (wanted.heartbeat, wanted.timeout) = (heartbeat * 1_000_000, timeout * 1_000_000);
            }
            // A lease relies on clocks that do not jump.
            1 if self.swarm.leases => wanted.leases = !wanted.leases,
            // A snapshot would spread a state that differs.
            2 if self.swarm.weights[InjectedFault::Diverge as usize] == 0 => {
                wanted.retention = *self.random.pick(&[None, Some(8), Some(40)])?;
            }
            3 => {
                self.world.count_fault(Fault::SettingAtBound);
                return self.setting_at_bound(&held);
            }
            _ => wanted.session_rows = *self.random.pick(&[16, 200, 100_000])?,
        }
        let version = if self.random.chance(100) { held.version.saturating_sub(1) } else { held.version };
        Some(Operation::ChangeSettings { version, wanted })
    }

    /// Returns a change of one setting to a bound, one below or one above. Values with which a run could not
    /// continue are not requested.
    fn setting_at_bound(&mut self, held: &Settings) -> Option<Operation> {
        let mut wanted = RequestedSettings::of(held);
        let rows = u32::try_from(limits::SESSION_ROWS).unwrap_or(u32::MAX);
        match self.random.below(5) {
            0 => wanted.heartbeat = *self.random.pick(&[0, 1, 19_999_999, 20_000_000])?,
            1 => {
                wanted.timeout = *self.random.pick(&[
                    0,
                    wanted.heartbeat * 10 - 1,
                    wanted.heartbeat * 10,
                    60_000_000_001,
                    u64::MAX,
                ])?
            }
            2 => wanted.session_rows = *self.random.pick(&[0, 15, 16, 17, rows - 1, rows, rows + 1])?,
            3 => wanted.session_idle = *self.random.pick(&[999_999_999, u64::MAX - 1, u64::MAX])?,
            _ => wanted.chain_interval = *self.random.pick(&[0, 1 << 20, (1 << 20) + 1, u32::MAX])?,
        }
        Some(Operation::ChangeSettings { version: held.version, wanted })
    }

    fn new_read(&mut self) -> Operation {
        if self.random.chance(800) {
            return Operation::Read;
        }
        let bound = self.random.between(self.swarm.timeout / 20, self.swarm.timeout * 3);
        Operation::ReadStale { bound: u64::try_from(bound.as_nanos()).unwrap_or(0) }
    }

    /// Decides for each client how the log deduplicates its retries.
    pub(crate) fn draw_deduplication_modes(&mut self) {
        for client in 0..self.swarm.clients {
            let one = match (self.random.chance(self.swarm.identities), self.random.chance(500)) {
                (false, _) => DeduplicationMode::None,
                (true, true) => DeduplicationMode::Keys,
                (true, false) => DeduplicationMode::Session,
            };
            self.identities[client] = one;
        }
    }
}

/// How the log deduplicates retries of a client's appends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum DeduplicationMode {
    /// Not at all.
    #[default]
    None,
    /// By keys.
    Keys,
    /// In a session.
    Session,
}
