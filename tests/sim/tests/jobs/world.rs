//! One run: clients, workers, clocks and retention around one queue.

use super::model::Model;
use super::store::Store;
use crate::history::member::Member;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use synod_log::due::{self, ClockReading, Due};
use synod_log::history::{LocalCopy, Tombstones};
use synod_log::query::{Query, QueryItem};
use synod_log::resolver::{ClaimDemand, ClaimStep, Lookahead, QueueProgress, TimerSearch};
use synod_log::state_machine::Effect;
use synod_log::state_machine::history::{Local, Step};
use synod_log::state_machine::queues::{
    Acknowledgement, JobAction, Queue, QueueAction, QueueConfig, QueueOperation, QueueReply, QueueUpdate,
    Receipt, Settlement, Withdrawal,
};
use synod_log::value::{Append, ClockOperation, Entry, GrantOperation, Operation, SystemEntryKind, Value};
use synod_log::{ApplyError, Ballot, ClusterId, Genesis, Index, Instant, MemberId, Reply, SystemState, Time};
use synod_sim::random::Random;

const NAME: &str = "jobs";
const START: u64 = 1_800_000_000_000_000;
/// The ranges of delays and of clock errors, in microseconds: from a few ticks to ten years.
const SPANS: [u64; 6] = [300_000, 2_000_000, 5_000_000, 40_000_000, 9_000_000_000, 315_000_000_000_000];

pub(super) struct World {
    random: Random,
    member: Member,
    store: Store,
    model: Model,
    /// The true time, and that of the last batch.
    now: Time,
    last_batch: Time,
    /// The error of the wrong clock.
    skew: i64,
    reached: Time,
    /// The time of each entry, and when each is truly due.
    times: Vec<Time>,
    dues: BTreeMap<Index, Time>,
    /// Each with the due time that its entry requests.
    proposals: Vec<(Operation, Option<Due>)>,
    /// The claims that have read the queue, and not searched yet.
    claims: Vec<QueueProgress>,
    lookaheads: [Lookahead; 2],
    receipts: Vec<Receipt>,
    coverage: BTreeSet<&'static str>,
}

fn on_queue(action: QueueAction) -> Operation {
    Operation::Queue(Box::new(QueueOperation { name: NAME.into(), action }))
}

fn query(types: &[&str]) -> Query {
    Query::new(vec![QueryItem { types: types.iter().map(|name| (*name).into()).collect(), tags: Vec::new() }])
        .unwrap()
}

impl World {
    pub(super) fn new(seed: u64) -> World {
        let mut random = Random::new(seed);
        let mut genesis = Genesis::new(ClusterId([1; 16]), [(MemberId(1), "m1".to_owned())].into());
        genesis.settings.retention.entries = Some(2);
        genesis.settings.conflict_window = *random.pick(&[16, 1_024]).unwrap();
        let config = QueueConfig {
            order_by: if random.chance(800) { "group:".into() } else { String::new() },
            lease: Duration::from_secs(2),
            max_attempts: 1_000,
            max_in_flight: 1 + random.below(8) as u32,
            max_dead_letters: 3,
            max_leased: *random.pick(&[0, 0, 2]).unwrap(),
            blocks_on_dead_letter: random.chance(500),
            ..QueueConfig::new(query(&["a", "b"]))
        };
        World {
            random,
            member: Member::new(SystemState::new(&genesis), BTreeMap::new()),
            store: Store::default(),
            model: Model::new(config),
            now: Time(START),
            last_batch: Time(START),
            skew: 0,
            reached: Time(0),
            times: Vec::new(),
            dues: BTreeMap::new(),
            proposals: Vec::new(),
            claims: Vec::new(),
            lookaheads: Default::default(),
            receipts: Vec::new(),
            coverage: BTreeSet::new(),
        }
    }

    pub(super) fn run(mut self) -> BTreeSet<&'static str> {
        self.choose(on_queue(QueueAction::Create { config: self.model.config.clone(), after: None }), None);
        for _ in 0..8 {
            (0..self.random.below(400)).for_each(|_| self.step());
            self.drain();
            self.now.0 += self.random.below(SPANS[1]);
            self.drain();
        }
        for span in SPANS {
            self.now.0 += span;
            self.drain();
        }
        assert_eq!((self.model.jobs.len(), self.queue().jobs.used_rows()), (0, 0));
        assert_eq!(self.member.state.next_wakeup(), None, "the log is idle");
        self.coverage
    }

    fn queue(&self) -> &Queue {
        &self.member.state.queues().all()[NAME]
    }

    fn progress(&self) -> QueueProgress {
        QueueProgress::new(self.queue(), &self.member.state)
    }

    fn span(&mut self) -> u64 {
        let range = *self.random.pick(&SPANS).unwrap();
        self.random.below(range)
    }

    fn step(&mut self) {
        self.now.0 += self.random.below(30_000);
        match self.random.below(100) {
            0..14 => self.append(),
            14..24 => self.claims.push(self.progress()),
            24..35 if !self.claims.is_empty() => {
                let queue = self.claims.swap_remove(self.random.below(self.claims.len() as u64) as usize);
                let claim = self.claim(&queue);
                self.proposals.extend(claim.map(|claim| (claim, None)));
            }
            35..43 => self.settle(),
            43..48 => {
                let action = *self.random.pick(&[JobAction::Cancel, JobAction::RetryNow]).unwrap();
                let operation = Operation::from(self.withdrawal(action));
                // The client may retry.
                self.proposals.extend(vec![(operation, None); 1 + self.random.below(2) as usize]);
            }
            48..54 => self.heartbeat(),
            54 => self.skew = self.span() as i64 * *self.random.pick(&[-1, 1]).unwrap(),
            55..58 => self.retain(),
            58 => self.lookaheads[0] = Lookahead::default(),
            59 if self.random.chance(400) => {
                let query = query(self.random.pick(&[["a", "b"], ["a", "c"]]).unwrap());
                let (revision, config) =
                    (self.queue().revision, QueueConfig { query, ..self.model.config.clone() });
                let update = QueueUpdate { revision, config, is_paused: false, may_drop_query: false };
                self.proposals.push((on_queue(QueueAction::Update(update)), None));
            }
            _ => self.choose_proposal(),
        }
    }

    fn append(&mut self) {
        let tags = Vec::from_iter(self.random.chance(800).then(|| format!("group:{}", self.random.below(3))));
        let entry =
            Entry::default().with_tags(self.random.pick(&["a", "a", "a", "b", "c"]).unwrap(), &tags).unwrap();
        let due = match self.random.below(8) {
            0 | 1 => Some(Due::After(Duration::from_micros(self.span()))),
            // Whole seconds, so that timers share ticks. Some are in the past.
            2 | 3 => Some(Due::At(Time((self.now.0 + self.span()) / 1_000_000 * 1_000_000))),
            _ => None,
        };
        let mut append = Append {
            entries: vec![due.into_iter().fold(entry, Entry::with_due)],
            ..Append::plain(Vec::new())
        };
        if self.random.chance(100) {
            append.set_withdrawal(self.withdrawal(JobAction::Cancel));
        }
        if let Some(&receipt) = self.random.pick(&self.receipts).filter(|_| self.random.chance(200)) {
            append.preconditions.get_or_insert_default().ack =
                Some(Acknowledgement { queue: NAME.into(), receipts: vec![receipt] });
        }
        self.proposals.push((Operation::Append(append), due));
    }

    fn withdrawal(&mut self, action: JobAction) -> Withdrawal {
        if self.times.is_empty() {
            self.choose(Operation::Append(Append::plain(vec!["no job".into()])), None);
        }
        let running = self.receipts.iter().flat_map(|receipt| [receipt.index; 3]);
        let any = Index(1 + self.random.below(self.times.len() as u64));
        let choices = Vec::from_iter(self.model.jobs.keys().copied().chain(running).chain([any; 3]));
        let count = if action == JobAction::Cancel { 1 + self.random.below(2) } else { 1 };
        let request = Withdrawal::new(
            NAME.into(),
            action,
            (0..count).map(|_| *self.random.pick(&choices).unwrap()).collect(),
        );
        let queue = self.progress();
        let jobs = request.indexes.iter().filter_map(|index| self.store.job(&queue, *index));
        let pending = jobs.filter(|job| self.queue().needs_marker(action, job, queue.end)).collect();
        Withdrawal { id: queue.id, pending, checked: queue.end.index, ..request }
    }

    fn claim(&mut self, queue: &QueueProgress) -> Option<Operation> {
        let (lookahead, max) =
            (&mut self.lookaheads[self.random.below(2) as usize], 1 + self.random.below(3));
        for searches in 0..10_000 {
            match lookahead.resolve(queue, searches > 0, ClaimDemand { max: max as usize, reserved: 0 }) {
                ClaimStep::Search(search) => {
                    let page = self.store.page(queue, search, 1 + self.random.below(5) as usize, &self.times);
                    lookahead.record(queue, search, page);
                }
                ClaimStep::Propose(scan) => {
                    return Some(on_queue(QueueAction::Claim { max: max as u32, scan, worker: "w".into() }));
                }
                ClaimStep::NoJob => return None,
            }
        }
        panic!("the search makes no progress")
    }

    fn settle(&mut self) {
        let Some(&receipt) = self.random.pick(&self.receipts) else { return };
        self.receipts.retain(|held| *held != receipt);
        let settlement = match self.random.below(10) {
            0 => Settlement::Release,
            1 => Settlement::DeadLetter("bad".into()),
            2 => Settlement::Retry { delay: None, error: "failed".into() },
            _ => Settlement::Ack,
        };
        self.proposals.push((on_queue(QueueAction::Settle(vec![receipt], settlement)), None));
    }

    fn clocks(&self) -> Vec<Time> {
        vec![self.now, Time(self.now.0.saturating_add_signed(self.skew)), self.now]
    }

    fn read_clocks(&mut self) -> ClockReading {
        self.reached = self.reached.max(due::majority_time(self.clocks(), 3).unwrap());
        ClockReading { reached: self.reached, delay_start: due::delay_start(self.clocks(), 3).unwrap() }
    }

    fn heartbeat(&mut self) {
        if self.member.state.next_wakeup().is_some_and(|wakeup| wakeup <= self.read_clocks().reached) {
            self.choose(Operation::Clock(ClockOperation::Advance(Time(0))), None);
            let end = self.member.state.due_end();
            let Ok(until) = TimerSearch::all(end.timer, end.index).first_tick(&self.store);
            self.proposals
                .push((Operation::Clock(ClockOperation::Sleep { until, checked: end.index }), None));
        }
    }

    /// Lets workers finish all that they can get, without any time passing.
    fn drain(&mut self) {
        (0..self.proposals.len()).for_each(|_| self.choose_proposal());
        self.heartbeat();
        assert_eq!(SystemState::decode(self.member.state.encode()).unwrap(), self.member.state);
        self.store.check_buckets(&TimerSearch::all(
            self.queue().min_cursor().timer,
            self.member.state.last_index(),
        ));
        self.choose(on_queue(QueueAction::Requeue(None)), None);
        for index in Vec::from_iter(self.queue().jobs.rows().keys().copied()) {
            self.choose(on_queue(QueueAction::Jobs(JobAction::RetryNow, vec![index])), None);
        }
        for _ in 0..1_000 {
            for receipt in std::mem::take(&mut self.receipts) {
                self.choose(on_queue(QueueAction::Settle(vec![receipt], Settlement::Ack)), None);
            }
            let Some(claim) = self.claim(&self.progress()) else { return self.model.check_drained(self.now) };
            self.choose(claim, None);
        }
        panic!("claims make no progress")
    }

    /// Trims, seals and rewrites what is due. The reports of tasks are chosen later.
    fn retain(&mut self) {
        self.apply(&Value::SnapshotPoint);
        let state = &self.member.state;
        if let Some(point) = state
            .trimming()
            .points
            .iter()
            .rfind(|point| state.exceeds_retention(point, 1) && state.may_trim(point))
        {
            self.apply(&Value::Trim { through: point.slot });
        }
        let now = Instant((self.now.0 - START) * 1_000);
        let local = Local {
            now,
            member: MemberId(1),
            is_leader: true,
            peers: Vec::new(),
            volume: 0,
            cleared_through: Index(0),
            excess_bytes: 0,
        };
        for _ in 0..3 {
            let member = &mut self.member;
            match member.worker.next(&member.state, &local, |_| LocalCopy::Whole) {
                Some(Step::Run(task)) => {
                    let outcome = task
                        .run(
                            &member.state.history().manifest,
                            &Tombstones::default(),
                            member.state.hasher(),
                            member,
                        )
                        .unwrap();
                    member.worker.finish(task.id, Some(outcome), now);
                }
                Some(Step::Propose(report)) if member.state.history().task.is_some() => {
                    self.proposals.push((report.into(), None))
                }
                Some(Step::Propose(operation)) => self.choose(operation.into(), None),
                _ => {}
            }
        }
    }

    fn choose_proposal(&mut self) {
        if !self.proposals.is_empty() {
            let (operation, due) =
                self.proposals.swap_remove(self.random.below(self.proposals.len() as u64) as usize);
            self.choose(operation, due);
        }
    }

    fn apply(&mut self, value: &Value) -> Effect {
        let state = &mut self.member.state;
        let change_count = state.history().manifest.change_count;
        let effect = state.apply(state.applied().next(), &value.encode_checked().unwrap()).unwrap();
        if state.history().manifest.change_count != change_count {
            self.store = Store::default();
            for (index, entry) in
                self.member.view(&self.member.state.history().manifest).unwrap().after(Index(0))
            {
                self.store.add(index, entry);
                self.coverage.extend(
                    (entry.system_kind() == Some(SystemEntryKind::KeyOnly))
                        .then_some("marker without its entry"),
                );
            }
            let waiting = self.dues.iter().filter(|(_, due)| **due > self.now).map(|(index, _)| index);
            for index in waiting.chain(self.model.jobs.keys()) {
                assert!(
                    self.store.entries.get(index).is_some_and(|entry| entry.system_kind().is_none()),
                    "{index} was removed"
                );
            }
        }
        effect
    }

    fn choose(&mut self, mut operation: Operation, due: Option<Due>) {
        operation.resolve_times(self.read_clocks());
        let mut batch = Value::internal_batch(Ballot { round: 1, member: MemberId(1) }, [operation.clone()]);
        if let Value::Batch { advance, .. } = &mut batch {
            *advance =
                Duration::from_micros(self.now.0 - std::mem::replace(&mut self.last_batch, self.now).0);
        }
        let Effect::Batch { first, entries, mut commands, .. } = self.apply(&batch) else { unreachable!() };
        match commands.remove(0).result {
            Ok(reply) => self.check(operation, &reply),
            Err(ApplyError::Recheck) => _ = self.coverage.insert("recheck"),
            Err(error) => {
                assert!(matches!(error, ApplyError::LeaseLost { .. } | ApplyError::Invalid(_)), "{error}")
            }
        }
        if let Some(entry) = entries.first() {
            let due = match due {
                None => Time(0),
                Some(Due::After(delay)) => Time(self.now.0 + due::micros(delay)),
                Some(Due::At(time)) => time,
            };
            // Any voter may lead.
            let clocks = self.clocks();
            self.times.extend(self.random.pick(&clocks).max(self.times.last()).copied());
            self.dues.insert(first, due);
            self.member.slots.insert(first, entry.clone());
            self.store.add(first, entry);
            self.model.append(first, entry, due);
        }
        self.check_state();
    }

    fn check(&mut self, operation: Operation, reply: &Reply) {
        match (operation, reply) {
            (Operation::Append(append), _) => {
                append
                    .ack()
                    .iter()
                    .for_each(|ack| self.model.settle(ack.receipts[0], &Settlement::Ack, true));
                append
                    .withdrawal()
                    .iter()
                    .for_each(|jobs| self.check_change(jobs.action, &jobs.indexes, reply));
            }
            (Operation::Queue(operation), Reply::Queue(result)) => match (operation.action, result) {
                (QueueAction::Jobs(action, indexes), _) => self.check_change(action, &indexes, reply),
                (QueueAction::Update(update), QueueReply::Count(1)) => self.model.config = update.config,
                (QueueAction::Settle(receipts, settlement), QueueReply::Settled(lost)) => {
                    self.model.settle(receipts[0], &settlement, lost.is_empty());
                }
                (_, QueueReply::Claimed(leases, _)) => {
                    leases.iter().for_each(|lease| self.model.lease(lease.receipt, self.now));
                    self.receipts.extend(leases.iter().map(|lease| lease.receipt));
                }
                _ => {}
            },
            _ => {}
        }
    }

    fn check_change(&mut self, action: JobAction, indexes: &[Index], reply: &Reply) {
        let count = if let Reply::Queue(QueueReply::Count(count)) = reply { Some(*count) } else { None };
        if action == JobAction::Cancel {
            let unfinished = self.model.cancel(indexes);
            assert_eq!(count.unwrap_or(unfinished), unfinished, "cancel of {indexes:?}");
        } else if count == Some(1) {
            self.model.retry_now(indexes[0], self.member.state.last_index());
        }
    }

    fn check_state(&mut self) {
        let queue = self.queue();
        assert!(self.member.state.due_clock() <= self.now, "the due clock is ahead of the majority");
        assert_eq!(queue.cancelled, self.model.cancelled);
        let (jobs, config) = (&queue.jobs, &queue.config);
        let rows = (jobs.rows().len() + queue.dead_letters.len()).max(jobs.backlogs().len());
        assert!(rows <= (config.max_in_flight + config.max_dead_letters) as usize);
        let cases = [
            (jobs.blocked() > 1, "backlog"),
            (
                jobs.backlogs()
                    .values()
                    .any(|backlog| backlog.through.timer.index > backlog.after.timer.index),
                "timer in a backlog",
            ),
            (!queue.expedited.is_empty(), "expedited timer"),
            (jobs.cancelled() > 0, "cancelled while running"),
            (queue.filter.versions.len() > 1, "second query"),
        ];
        self.coverage.extend(cases.into_iter().filter(|(is_reached, _)| *is_reached).map(|(_, case)| case));
    }
}

#[test]
fn timers_of_a_released_grant_expire_unless_they_are_jobs() {
    let mut world = World::new(1);
    world.choose(on_queue(QueueAction::Create { config: world.model.config.clone(), after: None }), None);
    for (grant, event_type) in [("gone", "a"), ("gone", "c"), ("other", "c")] {
        let entry = Entry::default().with_tags(event_type, &[]).unwrap().with_due(Due::At(Time(2 * START)));
        let mut append = Append { entries: vec![entry], ..Append::plain(Vec::new()) };
        append.set_grant(&grant.to_owned().into());
        world.choose(Operation::Append(append), None);
    }
    let remaining = |world: &mut World| {
        for _ in 0..40 {
            world.choose(Operation::Append(Append::plain(vec!["no job".into()])), None);
            world.retain();
            world.choose_proposal();
        }
        Vec::from_iter(world.store.entries.range(..=Index(4)).map(|(index, _)| index.0))
    };
    assert_eq!(remaining(&mut world), [1, 2, 3]);
    world.choose(Operation::Grants(GrantOperation::Release("gone".to_owned().into())), None);
    assert_eq!(remaining(&mut world), [1, 3]);
}
