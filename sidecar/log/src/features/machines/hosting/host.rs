//! The sessions of one machine at one member, and what the member proposes for them.
//!
//! The host compares what the record says of its replicas with what is so, and proposes the difference. A proposal may therefore be
//! lost or repeated, and a member that restarts corrects the record by the same rule.

use super::View;
use super::protocol::{Answer, Report, Spec, Step};
use super::session::{Need, SILENCE, Session};
use crate::features::machines::Machine;
use crate::features::machines::command::{Event, MachineAction};
use crate::features::machines::input::Search;
use crate::features::machines::roster::{Group, Stop};
use crate::model::entry::LogEntry;
use crate::model::range::Range;
use crate::types::{Index, Instant, MemberId};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

/// How long a round waits for the replicas, beyond twice the time that their last fingerprints took.
const ROUND_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause between rounds with fingerprints, as a multiple of the time that the slowest took.
const PAUSE_PER_COST: u32 = 50;
/// What one report can have, so that it stays below [`limits::MACHINE_OPERATION_BYTES`](crate::limits::MACHINE_OPERATION_BYTES).
/// Further replicas are served, but not listed.
const MAX_GROUPS: usize = 4;
const MAX_LISTED: usize = 256;
/// An answer to a round may have 10 KiB, and a report must fit into an operation.
const MAX_REPORTED_EVENTS: usize = 24;
/// Without a quorum, older events are dropped.
const MAX_EVENTS: usize = 1_024;

/// The sessions of one machine. Each is known by the key that [`Host::open`] was given.
#[derive(Debug, Default)]
pub struct Host {
    sessions: BTreeMap<u32, Session>,
    events: Vec<Event>,
    /// The number of events in the report that is being proposed.
    reported: usize,
    /// The open round, and when this member first saw it.
    round: Option<(u64, Instant)>,
    /// The same for the newest verdict.
    verdict: Option<(u64, Instant)>,
    /// The cost of the fingerprints before the newest round.
    earlier_cost: Duration,
}

impl Host {
    /// Begins a session, which replaces any earlier one of the same replica. The key must be new in this process.
    pub fn open(&mut self, key: u32, spec: Spec, now: Instant) {
        self.collect_events();
        let previous = self.find(spec.name.id).map(|(key, _)| key);
        let mut session = Session::new(spec, u64::from(key) << 32, now);
        if let Some(previous) = previous.and_then(|key| self.sessions.remove(&key)) {
            session.succeed(previous);
        }
        session.note_unreported_skips();
        self.sessions.insert(key, session);
    }

    /// The session's stream has ended.
    pub fn close(&mut self, key: u32, now: Instant) {
        if let Some(session) = self.sessions.get_mut(&key) {
            session.close(now);
        }
    }

    /// Whether there is nothing to remember.
    pub fn is_empty(&self) -> bool {
        self.sessions.is_empty() && self.events.is_empty()
    }

    /// The key of a replica's session, and its pod.
    pub fn find(&self, replica: u64) -> Option<(u32, &str)> {
        let mut sessions = self.sessions.iter();
        let (key, session) = sessions.find(|(_, session)| session.spec.name.id == replica)?;
        Some((*key, &session.spec.name.pod))
    }

    /// What to do next for a session; `None` if another has replaced it.
    pub fn next(&mut self, key: u32, view: &View<'_>) -> Option<Step> {
        // With a record, the roster names the one saver.
        let may_snapshot = view.machine().is_some() || !self.sessions.values().any(Session::is_saving);
        Some(self.sessions.get_mut(&key)?.next(view, may_snapshot))
    }

    /// Takes the result of [`Step::Read`]: the candidates in `range`, which begins where that of the step does. The view must be
    /// from after the read.
    pub fn deliver(
        &mut self,
        key: u32,
        search: &Search,
        range: Range,
        page: Vec<(Index, LogEntry)>,
        view: &View<'_>,
    ) -> Option<Step> {
        self.sessions.get_mut(&key)?.deliver(search, range, page, view)
    }

    /// Takes a linearizable read point. The session then tells its replica promptly when it has reached that index.
    pub fn note_read_point(&mut self, key: u32, index: Index) {
        if let Some(session) = self.sessions.get_mut(&key) {
            session.read_point.get_or_insert(index);
            session.wanted = session.wanted.max(index);
        }
    }

    /// Takes a replica's answer.
    pub fn report(&mut self, key: u32, report: &Report, view: &View<'_>) -> Answer {
        self.sessions.get_mut(&key).map(|session| session.report(report, view)).unwrap_or_default()
    }

    /// A replica has rejected entries as invalid. It waits until [`Host::skip_verdict`] has an outcome for the last.
    pub fn note_skips(&mut self, key: u32, indexes: &[Index], view: &View<'_>) {
        if let Some(session) = self.sessions.get_mut(&key) {
            session.note_skips(indexes, view);
        }
    }

    /// Whether a replica may continue after a skipped entry; `None` while that is open, unless the caller `is_impatient`.
    /// If it may, the result is the index up to which it may skip further entries of the same page before it reports them.
    pub fn skip_verdict(
        &mut self,
        key: u32,
        index: Index,
        is_impatient: bool,
        view: &View<'_>,
    ) -> Option<Result<Index, Stop>> {
        self.sessions
            .get_mut(&key)
            .map_or(Some(Ok(index)), |session| session.skip_verdict(index, is_impatient, view))
    }

    fn collect_events(&mut self) {
        for session in self.sessions.values_mut() {
            self.events.append(&mut session.events);
        }
    }

    /// What the member should propose next. After a success it must call [`Host::confirm`].
    pub fn next_action(&mut self, view: &View<'_>) -> Option<MachineAction> {
        self.reported = 0;
        self.sessions.values_mut().for_each(|session| session.observe_while_held(view));
        self.collect_events();
        self.sessions.retain(|_, session| !session.is_gone(view.now));
        let Some(machine) = view.machine() else {
            self.events.clear();
            return None;
        };
        self.events.drain(..self.events.len().saturating_sub(MAX_EVENTS));
        if machine.record.comparisons.open.is_some() {
            self.earlier_cost = machine.record.comparisons.cost;
        }
        let groups = self.groups(view);
        if groups != machine.roster().groups_of(view.member) || !self.events.is_empty() {
            self.reported = self.events.len().min(MAX_REPORTED_EVENTS);
            return Some(MachineAction::Report {
                member: view.member,
                groups,
                events: self.events[..self.reported].to_vec(),
            });
        }
        self.next_round_action(machine, view)
    }

    /// The last action was applied.
    pub fn confirm(&mut self) {
        self.events.drain(..core::mem::take(&mut self.reported));
    }

    fn groups(&self, view: &View<'_>) -> Vec<Group> {
        let mut groups: Vec<Group> = Vec::new();
        let live =
            self.sessions.values().filter_map(|session| Some((session.listing(view)?, &session.spec.query)));
        for (listed, query) in live.take(MAX_LISTED) {
            if let Some(group) = groups.iter_mut().find(|group| group.query == *query) {
                group.replicas.push(listed);
            } else if groups.len() < MAX_GROUPS {
                groups.push(Group { query: query.clone(), replicas: Vec::from([listed]) });
            }
        }
        groups
    }

    fn next_round_action(&mut self, machine: &Machine, view: &View<'_>) -> Option<MachineAction> {
        let comparisons = &machine.record.comparisons;
        if let Some(round) = &comparisons.open {
            let timeout = ROUND_TIMEOUT.saturating_add(comparisons.cost.saturating_mul(2));
            let is_late = age(&mut self.round, round.id, view.now) >= timeout;
            // A replica waits at a skipped entry only for a while, so one that is silent must not delay its verdict.
            let is_decided = is_late || comparisons.has_contradiction();
            return (is_decided && !self.sessions.is_empty()).then_some(MachineAction::CloseRound(round.id));
        }
        // The id may recur if the machine is registered again, and that round must get its own time.
        self.round = None;
        // One digest that a busy node has delayed must not suspend the comparisons for the rest of a rollout.
        let pause = comparisons.cost.min(self.earlier_cost).saturating_mul(PAUSE_PER_COST);
        let has_fingerprints = comparisons
            .verdict
            .as_ref()
            .is_none_or(|verdict| age(&mut self.verdict, verdict.id, view.now) >= pause);
        let listed =
            self.sessions.values().filter(|session| session.is_open() && session.listing(view).is_some());
        let need = listed.filter_map(|session| session.wants_round(view)).max()?;
        let id = comparisons.rounds.saturating_add(1);
        (has_fingerprints || need == Need::Skips).then_some(MachineAction::OpenRound { id, has_fingerprints })
    }
}

/// The time since this id was first seen.
fn age(seen: &mut Option<(u64, Instant)>, id: u64, now: Instant) -> Duration {
    seen.take_if(|(known, _)| *known != id);
    now.since(seen.get_or_insert((id, now)).1)
}

/// Lets a leader remove the replicas of members that it no longer hears, since those cannot report it themselves.
#[derive(Debug, Default)]
pub struct SilentMembers {
    since: BTreeMap<MemberId, Instant>,
}

impl SilentMembers {
    /// Takes the members that have listed replicas and no link to the leader. Returns those that have had none for long.
    pub fn update(&mut self, unlinked: &BTreeSet<MemberId>, now: Instant) -> Vec<MemberId> {
        self.since.retain(|member, _| unlinked.contains(member));
        let is_silent = |member: &MemberId| now.since(*self.since.entry(*member).or_insert(now)) >= SILENCE;
        unlinked.iter().copied().filter(is_silent).collect()
    }
}
