//! Progress during lasting conditions (docs: design/protocol.md, "Slow disks and networks").
//!
//! The model is what a user expects: if a majority can sync and exchange messages of every size, however slowly, then each
//! kind of work takes a bounded number of *steps*. A step is one round trip, one write, and the transfer of one batch. The
//! election timeout adds a constant, because a failure must first be detected.

use crate::action::{Action, Change, Command, Operation};
use crate::director::environment::{Conditions, Environment, GrayLink, MEGABYTE};
use crate::director::{Event, FaultScheduler};
use crate::random::nanos;
use crate::violation::{Violation, violation};
use std::time::Duration;
use synod_log::membership::Configuration;
use synod_paxos::status::Role;
use synod_paxos::{MemberId, Slot};

/// A bound on the duration of some work.
#[derive(Clone, Copy, Debug)]
struct Bound {
    property: &'static str,
    timeouts: u32,
    steps: u32,
}

const FIRST_APPEND: Bound =
    Bound { property: "appends continue under lasting conditions", timeouts: 10, steps: 12 };
const ELECTION: Bound =
    Bound { property: "a leader is elected under lasting conditions", timeouts: 10, steps: 12 };
const APPEND: Bound = Bound { property: "a member that reaches the leader appends", timeouts: 1, steps: 5 };
const READ: Bound = Bound { property: "a member that reaches the leader reads", timeouts: 1, steps: 5 };
const CATCH_UP: Bound =
    Bound { property: "a member catches up while appends continue", timeouts: 10, steps: 25 };
const CHANGE: Bound =
    Bound { property: "membership changes under lasting conditions", timeouts: 10, steps: 25 };
const RESEND: Bound =
    Bound { property: "an abandoned append does not block later ones", timeouts: 4, steps: 10 };
const STALE_CANDIDATE: Bound =
    Bound { property: "a stale candidate pauses appends only for an election", timeouts: 2, steps: 12 };
/// Within this time, leadership may move once more: away from a member that is slower than the others.
const SETTLED: Bound = Bound { property: "leadership settles", timeouts: 30, steps: 10 };

/// How long a follower is cut off before it has to catch up.
const CUT: Duration = Duration::from_secs(8);
/// The same for a successor. Its backlog must take much longer than an election.
const LONG_CUT: Duration = Duration::from_secs(30);
/// A member that catches up must gain on the appends by at least one part in this many of its link.
const CATCH_UP_SHARE: u32 = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Bytes of a command beside its entry.
const COMMAND_BYTES: u64 = 100;

/// Forms a cluster, puts the conditions in force, and requires every kind of progress while they last.
///
/// # Errors
/// Returns the first violation.
pub(crate) fn check(director: &mut FaultScheduler, conditions: Conditions) -> Result<(), Violation> {
    let mut run = Run { director, conditions };
    run.begin()?;
    run.append_somewhere(FIRST_APPEND)?;
    run.use_every_member()?;
    run.abandon_large_appends()?;
    run.cut_off_follower()?;
    run.cut_off_successor()?;
    run.restart_leader()?;
    run.use_every_member()?;
    run.replace_voter()?;
    run.append_somewhere(FIRST_APPEND)?;
    run.keep_leader()
}

/// A request with which progress is checked.
#[derive(Clone, Copy)]
enum Probe {
    Read,
    Append { entries: usize },
}

const ONE_ENTRY: Probe = Probe::Append { entries: 1 };

struct Run<'a> {
    director: &'a mut FaultScheduler,
    conditions: Conditions,
}

impl Run<'_> {
    fn begin(&mut self) -> Result<(), Violation> {
        let leader = self.wait_for_leader()?;
        let pause = self.director.random.between(Duration::ZERO, Duration::from_secs(3));
        self.director.run_for(pause)?;
        let followers = Vec::from_iter(self.director.world.running().into_iter().filter(|m| *m != leader));
        let follower = self.director.random.pick(&followers).copied().unwrap_or(leader);
        let conditions = self.conditions;
        self.director.note(leader, || format!("{conditions:?} begin; the follower is {follower:?}"));
        self.director.environment =
            Some(Environment::new(conditions, leader, follower, self.director.swarm.padding));
        Ok(())
    }

    fn batch_bytes(&self) -> u64 {
        let swarm = &self.director.swarm;
        (swarm.clients as u64 + 1) * (swarm.padding as u64 + COMMAND_BYTES)
    }

    fn duration(&self, bound: Bound) -> Duration {
        let conditions = &self.conditions;
        let step = conditions.round_trip_time()
            + conditions.write_time()
            + conditions.transfer_time(self.batch_bytes());
        self.director.swarm.timeout * bound.timeouts + step * bound.steps
    }

    fn now(&self) -> Duration {
        Duration::from_nanos(self.director.world.now)
    }

    fn missed<T>(&self, bound: Bound, began: Duration, what: &str) -> Result<T, Violation> {
        let (waited, conditions) = (self.now() - began, self.conditions);
        let evidence = format!(
            "{what} from {began:.1?} for {waited:.1?}, with {conditions:?}; {}",
            self.director.describe()
        );
        violation(bound.property, evidence)
    }

    fn wait_for_leader(&mut self) -> Result<MemberId, Violation> {
        let began = self.now();
        loop {
            if let Some(leader) = self.director.serving_leader() {
                return Ok(leader);
            }
            if self.now() > began + self.duration(ELECTION) {
                return self.missed(ELECTION, began, "no leader");
            }
            self.director.run_for(POLL_INTERVAL)?;
        }
    }

    /// The number of leaderships so far.
    fn leaderships(&self) -> usize {
        let systems =
            self.director.world.members.values().filter_map(|member| member.node.as_ref()?.system());
        systems.map(|system| system.leaders().as_slice().len()).max().unwrap_or(0)
    }

    fn applied(&self, member: MemberId) -> Slot {
        self.director
            .world
            .node(member)
            .and_then(|node| node.system())
            .map_or(Slot(0), |system| system.applied())
    }

    fn configuration(&self, leader: MemberId) -> Option<Configuration> {
        Some(self.director.world.node(leader)?.system()?.configurations().latest().clone())
    }

    fn is_intact(&self, a: MemberId, b: MemberId) -> bool {
        self.director.environment.as_ref().is_none_or(|environment| environment.is_intact(a, b))
    }

    /// The voters all of whose links are intact.
    fn well_connected_voters(&self, leader: MemberId) -> Vec<MemberId> {
        let voters = self.configuration(leader).map_or(Vec::new(), |latest| latest.voters().collect());
        voters.iter().copied().filter(|a| voters.iter().all(|b| self.is_intact(*a, *b))).collect()
    }

    /// Sends one request, and returns whether it succeeded before `is_over`.
    fn try_request(
        &mut self,
        at: MemberId,
        probe: Probe,
        is_over: impl Fn(&Self) -> bool,
    ) -> Result<bool, Violation> {
        let (client, request) = (self.director.probe_client(), self.director.new_request());
        let operation = match probe {
            Probe::Read => Operation::Read,
            Probe::Append { entries } => {
                Operation::Append { number: request.0, entries, expected: None, identity: None, events: None }
            }
        };
        let successes = self.director.world.clients[client].successes;
        self.director.record(|| Action::Call {
            client,
            member: at.0,
            request: request.0,
            operation: operation.clone(),
        });
        self.director.world.call(client, at, request, &operation)?;
        self.director.schedule_effects();
        self.director.run_for(POLL_INTERVAL)?;
        while self.director.world.clients[client].open.is_some() && !is_over(self) {
            self.director.run_for(POLL_INTERVAL)?;
        }
        self.director.record(|| Action::Cancel { client, request: request.0 });
        self.director.world.cancel(client, request)?;
        self.director.schedule_effects();
        Ok(self.director.world.clients[client].successes > successes)
    }

    /// Appends as a client does that follows the leader.
    fn append_somewhere(&mut self, bound: Bound) -> Result<(), Violation> {
        let began = self.now();
        let deadline = began + self.duration(bound);
        while self.now() < deadline {
            let Some(leader) = self.director.serving_leader() else {
                self.director.run_for(POLL_INTERVAL)?;
                continue;
            };
            let is_over = |run: &Self| run.now() >= deadline || run.director.serving_leader() != Some(leader);
            if self.try_request(leader, ONE_ENTRY, is_over)? {
                return Ok(());
            }
        }
        self.missed(bound, began, "no append")
    }

    /// Appends and reads at each member that reaches the leader, once it has caught up.
    fn use_every_member(&mut self) -> Result<(), Violation> {
        for member in self.director.world.running() {
            self.wait_for_catch_up(member)?;
            self.use_member(member, APPEND, ONE_ENTRY)?;
            self.use_member(member, READ, Probe::Read)?;
        }
        Ok(())
    }

    fn use_member(&mut self, at: MemberId, bound: Bound, probe: Probe) -> Result<(), Violation> {
        loop {
            let (leader, leaderships) = (self.wait_for_leader()?, self.leaderships());
            if !self.is_intact(at, leader) {
                return Ok(());
            }
            let began = self.now();
            let deadline = began + self.duration(bound);
            if self.try_request(at, probe, |run| run.now() >= deadline)? {
                return Ok(());
            }
            // Only a change of the leader excuses a failure. `keep_leader` limits their number.
            self.director.run_for(self.duration(ELECTION))?;
            if self.leaderships() == leaderships || leaderships > MAX_LEADERSHIPS {
                return self.missed(bound, began, &format!("no success at {at:?}"));
            }
        }
    }

    /// Waits until a member that reaches the leader applies what the leader has within the time of an append.
    fn wait_for_catch_up(&mut self, member: MemberId) -> Result<(), Violation> {
        let (leader, began) = (self.wait_for_leader()?, self.now());
        let deadline = began + self.duration(CATCH_UP) + self.backlog_time(member, leader);
        loop {
            let leader = self.wait_for_leader()?;
            if !self.is_intact(member, leader) {
                return Ok(());
            }
            let (target, round_ends) = (self.applied(leader), self.now() + self.duration(APPEND));
            while self.applied(member) < target && self.now() < round_ends {
                self.director.run_for(POLL_INTERVAL)?;
            }
            // A member that has restarted waits for its peers' handshakes before it serves.
            let is_active = self.director.world.node(member).is_some_and(|node| node.role() != Role::None);
            if is_active && self.applied(member) >= target {
                return Ok(());
            }
            if self.now() > deadline {
                return self.missed(CATCH_UP, began, &format!("{member:?} lags"));
            }
            self.director.run_for(POLL_INTERVAL)?;
        }
    }

    /// The time that the entries which `member` lacks may take on its link.
    fn backlog_time(&self, member: MemberId, leader: MemberId) -> Duration {
        let last_index =
            |id| self.director.world.node(id).and_then(|node| node.system()).map_or(0, |s| s.last_index().0);
        let entries = last_index(leader).saturating_sub(last_index(member));
        let bytes = entries * (self.director.swarm.padding as u64 + COMMAND_BYTES);
        self.conditions.transfer_time(bytes) * CATCH_UP_SHARE
    }

    /// Cuts all links of a follower for a while. Each follower takes its turn, since only some may be distant.
    fn cut_off_follower(&mut self) -> Result<(), Violation> {
        for member in self.director.world.running() {
            if member == self.wait_for_leader()? || self.conditions.gray.is_some() {
                // Beside a gray link, the others might be no majority that can exchange every message.
                continue;
            }
            let links = self.cut_off(member);
            self.director.run_for(CUT)?;
            self.director.heal_links(&links);
            self.wait_for_catch_up(member)?;
        }
        Ok(())
    }

    /// Cuts all links of a member, and returns them.
    fn cut_off(&mut self, member: MemberId) -> Vec<(MemberId, MemberId)> {
        let others = self.director.world.running().into_iter().filter(|other| *other != member);
        let links = Vec::from_iter(others.flat_map(|other| [(member, other), (other, member)]));
        for &(at, peer) in &links {
            self.director.network.cut((at, peer));
            self.director.schedule(self.director.swarm.timeout, Event::Connection { at, peer, is_up: false });
        }
        links
    }

    /// Hands over to a follower, and cuts it off as soon as it campaigns. It returns far behind, with the highest ballot.
    fn cut_off_successor(&mut self) -> Result<(), Violation> {
        let leader = self.wait_for_leader()?;
        let follower = self.director.environment.as_ref().map(Environment::follower);
        let Some(successor) = follower.filter(|member| *member != leader && self.conditions.gray.is_none())
        else {
            return Ok(());
        };
        let deadline = self.now() + self.duration(APPEND);
        self.director.admin(leader, Command::Transfer { to: Some(successor.0) })?;
        while self.director.world.node(successor).is_some_and(|node| node.promised().member != successor) {
            if self.now() > deadline {
                return Ok(());
            }
            self.director.step()?;
        }
        let links = self.cut_off(successor);
        self.append_somewhere(FIRST_APPEND)?;
        self.director.run_for(LONG_CUT)?;
        self.director.heal_links(&links);
        let until = self.now() + self.duration(STALE_CANDIDATE);
        while self.now() < until {
            self.append_somewhere(STALE_CANDIDATE)?;
            self.director.run_for(self.director.swarm.timeout / 2)?;
        }
        self.wait_for_catch_up(successor)
    }

    /// At each follower whose large messages do not reach the leader, a client gives up a large append and sends a small one.
    fn abandon_large_appends(&mut self) -> Result<(), Violation> {
        const LARGE: usize = 2;
        let (leader, leaderships) = (self.wait_for_leader()?, self.leaderships());
        if self.conditions.gray != Some(GrayLink::DropsLargeToLeader) {
            return Ok(());
        }
        // A member resends only after the time that its commands would take on the slowest link, of half a megabyte a second.
        let bytes = ((LARGE + 1) * self.director.swarm.padding) as u64;
        let timeout = self.duration(RESEND) + Duration::from_millis(bytes * 2_000 / MEGABYTE);
        for member in self.director.world.running().into_iter().filter(|member| *member != leader) {
            self.try_request(member, Probe::Append { entries: LARGE }, |_| true)?;
            let began = self.now();
            let has_appended = self.try_request(member, ONE_ENTRY, |run| run.now() >= began + timeout)?;
            if !has_appended
                && self.leaderships() == leaderships
                && self.director.serving_leader() == Some(leader)
            {
                return self.missed(RESEND, began, &format!("no success at {member:?}"));
            }
        }
        Ok(())
    }

    fn restart_leader(&mut self) -> Result<(), Violation> {
        let leader = self.wait_for_leader()?;
        self.director.crash(leader, false)?;
        self.director.schedule_effects();
        let pause = self.director.random.between(Duration::from_millis(10), self.director.swarm.timeout);
        self.director.run_for(pause)?;
        self.director.start(leader)?;
        self.director.schedule_effects();
        self.append_somewhere(ELECTION)
    }

    /// Adds a voter, and removes another.
    fn replace_voter(&mut self) -> Result<(), Violation> {
        let leader = self.wait_for_leader()?;
        let mut old = self.well_connected_voters(leader);
        if old.is_empty() {
            old.push(leader);
        }
        let old = self.director.random.pick(&old).copied().unwrap_or(leader);
        let new = self.director.create_member()?;
        self.director.start(new)?;
        self.director.admin(new, Command::Join)?;
        self.change(Change::AddLearner, new, |latest| latest.members.contains_key(&new))?;
        self.wait_for_catch_up(new)?;
        self.change(Change::Promote, new, |latest| latest.is_voter(new))?;
        self.change(Change::Remove, old, |latest| !latest.members.contains_key(&old))
    }

    /// Requests a change until it is in force, as the operator does.
    fn change(
        &mut self,
        change: Change,
        subject: MemberId,
        is_done: impl Fn(&Configuration) -> bool,
    ) -> Result<(), Violation> {
        let (began, operation) = (self.now(), self.director.operator.next_operation_id());
        let leader = self.wait_for_leader()?;
        let deadline = began + self.duration(CHANGE) + self.backlog_time(subject, leader);
        while self.now() < deadline {
            let leader = self.wait_for_leader()?;
            let Some(latest) = self.configuration(leader) else { break };
            if !is_done(&latest) {
                let version = latest.version;
                self.director.admin(
                    leader,
                    Command::Change { version, operation, change, subject: subject.0, name: None },
                )?;
            } else if latest.effective_from <= self.applied(leader).next() {
                return Ok(());
            }
            self.director.run_for(self.director.swarm.timeout / 4)?;
        }
        self.missed(CHANGE, began, &format!("no {change:?} of {subject:?}"))
    }

    fn keep_leader(&mut self) -> Result<(), Violation> {
        let (began, before) = (self.now(), self.leaderships());
        let until = self.director.world.now + nanos(self.duration(SETTLED));
        while self.director.world.now < until {
            self.director.run_for(self.director.swarm.timeout)?;
            let all = self.leaderships();
            if all > before + 1 || all > MAX_LEADERSHIPS {
                return self.missed(SETTLED, began, &format!("{all} leaderships, after {before},"));
            }
        }
        self.append_somewhere(APPEND)
    }
}

/// The most leaderships of a run. The first one ends for a reason seven times: when the conditions begin, at the hand-over, when
/// that successor returns, at the restart, at the removal, and at two changes in which members are fastest. Each time, a slow
/// member may lead in between.
const MAX_LEADERSHIPS: usize = 15;
