//! A member's service: it executes the steps of the real [`Host`], and proposes its actions.

use super::environment::{Call, Environment};
use super::log::{Applied, NAME};
use super::situation::Situation;
use crate::terms::HASHER;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;
use synod_log::history::Range;
use synod_log::machines::hosting::{Answer, Host, Instruction, Report, Spec, Step, View};
use synod_log::machines::{MachineAction, MachineOperation, Search, Stop};
use synod_log::value::{Entry, LogEntry, Operation};
use synod_log::{ApplyError, Index, Instant, MemberId};

/// The number of instructions that flow control lets a member send ahead.
const WINDOW: usize = 6;
const LONGEST_WAIT: Duration = Duration::from_millis(500);
/// A member knows that it has lost the leader after this time.
const ELECTION_TIME: Duration = Duration::from_secs(2);

/// What a stream carries.
#[derive(Debug)]
pub(super) enum Message {
    Instruction(u64, Instruction),
    Stop(Stop),
    /// An error that allows a retry.
    End,
}

/// What the task of a stream is doing.
#[derive(Debug)]
enum Activity {
    Ready,
    Waiting { until: Instant, seen: Rc<Applied>, needs_entries: bool },
    Reading(Search, Range, Vec<(Index, LogEntry)>),
    Refreshing,
    Proposing(Call),
    Ended,
}

#[derive(Debug)]
struct Stream {
    sent: VecDeque<Message>,
    activity: Activity,
    /// The number of slots that were chosen when the stream began, until the member has applied them.
    read_point: Option<usize>,
}

/// What a member has applied. It publishes the machines and checkpoints before the rest.
#[derive(Debug)]
struct Knowledge {
    id: MemberId,
    slots: usize,
    newer: Rc<Applied>,
    older: Rc<Applied>,
    leads: bool,
    is_cut_off: bool,
}

impl Knowledge {
    fn view(&self, now: Instant) -> View<'_> {
        View {
            name: NAME,
            machines: &self.newer.machines,
            checkpoints: &self.newer.checkpoints,
            history: &self.older.history,
            hasher: HASHER,
            last_index: self.older.last_index,
            format_level: self.older.format_level,
            member: self.id,
            leads: self.leads,
            is_cut_off: self.is_cut_off,
            now,
        }
    }
}

#[derive(Debug)]
pub(super) struct Member {
    known: Knowledge,
    host: Host,
    streams: BTreeMap<u32, Stream>,
    /// The host's action that is being proposed.
    action: Option<Call>,
    lags_until: Instant,
    /// From when to when it has no link to the leader.
    outage: (Instant, Instant),
}

pub(super) fn on_machine(action: MachineAction) -> Operation {
    MachineOperation { name: NAME.into(), action }.into()
}

impl Member {
    pub(super) fn new(id: MemberId, env: &Environment) -> Member {
        let slots = env.log.applied.len();
        let (newer, older) = (env.log.applied[slots - 1].clone(), env.log.applied[slots - 1].clone());
        Member {
            known: Knowledge { id, slots, newer, older, leads: false, is_cut_off: false },
            host: Host::default(),
            streams: BTreeMap::new(),
            action: None,
            lags_until: Instant(0),
            outage: (Instant(0), Instant(0)),
        }
    }

    pub(super) fn id(&self) -> MemberId {
        self.known.id
    }

    pub(super) fn leads(&self) -> bool {
        self.known.leads
    }

    pub(super) fn has_link(&self, now: Instant) -> bool {
        now >= self.outage.1
    }

    /// The number of slots that it has applied.
    pub(super) fn slots(&self) -> usize {
        self.known.slots
    }

    pub(super) fn applied(&self) -> Rc<Applied> {
        self.known.older.clone()
    }

    pub(super) fn suffer_faults(&mut self, env: &mut Environment) {
        let id = self.id();
        if let Some(end) = env.fault(Situation::MemberLags, 3, Duration::from_secs(4)) {
            env.note(|| format!("{id:?} lags"));
            self.lags_until = end;
        }
        if self.has_link(env.now)
            && let Some(end) = env.fault(Situation::MemberCutOff, 1, Duration::from_secs(25))
        {
            env.note(|| format!("{id:?} is cut off"));
            self.outage = (env.now, end);
        }
        if env.fails(Situation::MemberRestarts, 1) {
            env.note(|| format!("{id:?} restarts"));
            env.evidence.restarts.insert((id, env.now));
            (self.host, self.streams, self.action) = Default::default();
        }
    }

    pub(super) fn step(&mut self, leads: bool, env: &mut Environment) {
        self.learn(leads, env);
        for key in Vec::from_iter(self.streams.keys().copied()) {
            for _ in 0..=env.random.below(8) {
                self.serve(key, env);
            }
        }
        self.propose_action(env);
    }

    fn learn(&mut self, leads: bool, env: &mut Environment) {
        let has_link = self.has_link(env.now);
        let known = &mut self.known;
        known.leads = leads;
        known.is_cut_off = !has_link && env.now.since(self.outage.0) >= ELECTION_TIME;
        // A proposal or a read point ends only when both parts are published.
        known.older = known.newer.clone();
        if has_link && env.now >= self.lags_until && env.random.chance(800) {
            known.newer = env.log.applied[env.log.applied.len() - 1].clone();
            if env.random.chance(800) {
                known.older = known.newer.clone();
            }
        }
        while !Rc::ptr_eq(&env.log.applied[known.slots - 1], &known.older) {
            known.slots += 1;
        }
    }

    fn propose_action(&mut self, env: &mut Environment) {
        if let Some(call) = self.action {
            let Some(response) = env.poll(call, self.known.slots) else { return };
            if matches!(response, Some(Ok(_))) {
                self.host.confirm();
            }
        }
        let action = self.host.next_action(&self.known.view(env.now));
        self.action = action.map(|action| env.propose(on_machine(action), self.has_link(env.now)));
    }

    /// Takes one step of a stream's task.
    fn serve(&mut self, key: u32, env: &mut Environment) {
        let has_link = self.has_link(env.now);
        let Member { known, host, streams, .. } = self;
        let Some(stream) = streams.get_mut(&key) else { return };
        if let Some(slots) = stream.read_point.take_if(|slots| has_link && *slots <= known.slots) {
            host.note_read_point(key, env.log.applied[slots - 1].last_index);
        }
        if stream.sent.len() >= WINDOW || !stream.finish_waiting(known, env) {
            return;
        }
        let view = known.view(env.now);
        let step = match std::mem::replace(&mut stream.activity, Activity::Ready) {
            Activity::Reading(search, range, page) => {
                let Some(step) = host.deliver(key, &search, range, page, &view) else { return };
                Some(step)
            }
            _ => host.next(key, &view),
        };
        stream.activity = match step {
            Some(Step::Send(id, instruction)) => {
                stream.sent.push_back(Message::Instruction(id, instruction));
                Activity::Ready
            }
            Some(Step::Read(search, range)) => {
                let limit = env.random.one_of(&[2, 16, 64]);
                let (page, range) = env.log.read(&known.older, &search.terms(HASHER), range, limit);
                Activity::Reading(search, range, page)
            }
            Some(Step::Refresh) => Activity::Refreshing,
            Some(Step::Propose(action)) => Activity::Proposing(env.propose(on_machine(action), has_link)),
            Some(Step::Wait { needs_entries }) => Activity::Waiting {
                until: env.now.after(LONGEST_WAIT),
                seen: known.older.clone(),
                needs_entries,
            },
            Some(Step::Stop(stop)) => stream.end(Message::Stop(stop)),
            None => stream.end(Message::End),
        };
        if matches!(stream.activity, Activity::Ended) {
            host.close(key, env.now);
        }
    }

    /// Opens a stream, and returns its key.
    pub(super) fn open(&mut self, spec: Spec, env: &mut Environment) -> u32 {
        let key = env.next_id() as u32;
        self.host.open(key, spec, env.now);
        let read_point = Some(env.log.applied.len());
        self.streams.insert(key, Stream { sent: VecDeque::new(), activity: Activity::Ready, read_point });
        key
    }

    pub(super) fn close(&mut self, key: u32, now: Instant) {
        if self.streams.remove(&key).is_some_and(|stream| !matches!(stream.activity, Activity::Ended)) {
            self.host.close(key, now);
        }
    }

    pub(super) fn receive(&mut self, key: u32) -> Option<Message> {
        self.streams.get_mut(&key).map_or(Some(Message::End), |stream| stream.sent.pop_front())
    }

    /// The key of a replica's session, whose task a report wakes.
    fn wake(&mut self, replica: u64) -> Option<u32> {
        let (key, _) = self.host.find(replica)?;
        if let Some(Stream { activity: activity @ Activity::Waiting { .. }, .. }) = self.streams.get_mut(&key)
        {
            *activity = Activity::Ready;
        }
        Some(key)
    }

    /// Takes a report; `None` if the member has no session of the replica.
    pub(super) fn report(&mut self, replica: u64, report: &Report, now: Instant) -> Option<Answer> {
        let key = self.wake(replica)?;
        Some(self.host.report(key, report, &self.known.view(now)))
    }

    /// Takes the report of skipped entries, and returns the key under which their verdict is given.
    pub(super) fn report_skips(&mut self, replica: u64, indexes: &[Index], now: Instant) -> Option<u32> {
        let key = self.wake(replica)?;
        self.host.note_skips(key, indexes, &self.known.view(now));
        Some(key)
    }

    pub(super) fn has_stream(&self, key: u32) -> bool {
        self.streams.contains_key(&key)
    }

    pub(super) fn skip_verdict(
        &mut self,
        key: u32,
        index: Index,
        is_impatient: bool,
        now: Instant,
    ) -> Option<Result<Index, Stop>> {
        self.host.skip_verdict(key, index, is_impatient, &self.known.view(now))
    }

    /// Whether every live replica can apply the command, as far as this member knows.
    pub(super) fn admits(&self, command: &Entry) -> bool {
        self.known.newer.machines.get(NAME).is_none_or(|machine| {
            machine.roster().lacking(command).is_none() && machine.input().commands().matches(command)
        })
    }
}

impl Stream {
    /// Whether the task can take its next step.
    fn finish_waiting(&mut self, known: &Knowledge, env: &mut Environment) -> bool {
        match &self.activity {
            Activity::Ready | Activity::Reading(..) => true,
            Activity::Ended => false,
            Activity::Refreshing => self.read_point.is_none(),
            Activity::Waiting { until, seen, needs_entries } => {
                let now = &known.older;
                let has_changed = || {
                    seen.machines != now.machines
                        || seen.checkpoints != now.checkpoints
                        || *needs_entries && seen.last_index < now.last_index
                };
                env.now >= *until || !Rc::ptr_eq(seen, now) && has_changed()
            }
            Activity::Proposing(call) => match env.poll(*call, known.slots) {
                None => false,
                Some(None | Some(Ok(_) | Err(ApplyError::Recheck))) => true,
                Some(Some(Err(error))) => panic!("the log has rejected a step: {error}"),
            },
        }
    }

    fn end(&mut self, last: Message) -> Activity {
        self.sent.push_back(last);
        Activity::Ended
    }
}
