//! Exact sequences that random runs reach too rarely, or whose results the models only bound.

mod jobs;
mod readers;
mod removal;

use std::time::Duration;
use synod_log::appends::{Resolver, Step};
use synod_log::history::{AcceptedLoss, Local, Report, Work};
use synod_log::membership::{Change, ConfigurationEntry};
use synod_log::query::{Query, QueryItem};
use synod_log::queues::{
    Acknowledgement, JobAction, Match, Queue, QueueAction, QueueConfig, QueueOperation, QueueProgress,
    QueueReply, Scan, Withdrawal,
};
use synod_log::retention::{Lifetime, Policy, Rule, Selector};
use synod_log::schedules::{MissedTicks, ScheduleAction, ScheduleConfig, ScheduleOperation};
use synod_log::state_machine::Effect;
use synod_log::timers::due::{ClockReading, Due, delay_start};
use synod_log::value::{
    Append, ClockOperation, Condition, ConsumerOperation, Entry, GrantOperation, HistoryOperation, LogEntry,
    Operation, SystemEntryKind, Value,
};
use synod_log::{
    ApplyError, Ballot, ClusterId, Genesis, Index, Instant, MemberId, Reply, RequestId, Settings,
    SystemState, Time,
};
use synod_sim::files::{Files, LogView, Segment, TaskStorage};
use synod_sim::maintenance::{HistoryWorker, deletion_step, expiry_step, ticks};
use synod_sim::terms::TERM_KEY;

const BALLOT: Ballot = Ballot { round: 1, member: MemberId(1) };
const START: Time = Time(1_800_000_000_000_000);

/// The state and the storage of a single member, whose default retention keeps two entries.
struct Log {
    state: SystemState,
    slots: Segment,
    files: Files,
    worker: HistoryWorker,
    now: Time,
}

impl Log {
    fn new() -> Log {
        Log::at_level(Settings::FORMAT_LEVEL)
    }

    fn at_level(format_level: u32) -> Log {
        crate::mutant_switch::enable();
        let mut genesis = Genesis::new(ClusterId([1; 16]), [(BALLOT.member, "m1".to_owned())].into());
        genesis.settings.retention.entries = Some(2);
        genesis.settings.format_level = format_level;
        let (slots, files, worker) = Default::default();
        let mut log = Log { state: SystemState::new(&genesis), slots, files, worker, now: START };
        log.choose(&Value::LeaderStart { ballot: BALLOT, key: TERM_KEY });
        log
    }

    fn choose(&mut self, value: &Value) -> Effect {
        let effect = self.state.apply(self.state.applied().next(), &value.encode()).unwrap();
        self.state.check_invariants().unwrap();
        effect
    }

    fn apply(&mut self, mut operation: Operation) -> Result<Reply, ApplyError> {
        operation.resolve_times(ClockReading { reached: self.now, delay_start: self.now });
        let batch = Value::internal_batch(BALLOT, [operation]);
        let Effect::Batch { first, entries, mut commands, .. } = self.choose(&batch) else { unreachable!() };
        for (index, entry) in (first.0..).zip(entries) {
            self.slots.push(Index(index), LogEntry { time: Some(self.now), entry });
        }
        commands.remove(0).result
    }

    fn append(&mut self, entry: Entry) {
        self.apply(Operation::Append(Append::of([entry]))).unwrap();
    }

    fn advance_clock(&mut self, span: Duration) {
        self.now.0 += span.as_micros() as u64;
        self.apply(Operation::Clock(ClockOperation::Advance(self.now))).unwrap();
    }

    fn on_queue(&mut self, action: QueueAction) -> Result<Reply, ApplyError> {
        self.apply(Operation::Queue(Box::new(QueueOperation { name: "jobs".into(), action })))
    }

    /// Does all follow-up work that is due.
    fn follow_up(&mut self) {
        while let Some(step) = expiry_step(&self.view(), &self.state, 0, 100) {
            self.apply(step).unwrap();
        }
        while self.state.has_unfollowed_deletions() {
            for operation in deletion_step(&self.view(), &self.state, 100) {
                self.apply(operation).unwrap();
            }
        }
    }

    fn step_worker(&mut self) {
        self.follow_up();
        let local = Local {
            now: Instant(0),
            member: BALLOT.member,
            is_leader: true,
            peers: Vec::new(),
            volume: 0,
            cleared_through: Index(0),
            excess_bytes: 0,
        };
        let written = self.worker.finish_task(&self.slots, &self.files, &self.state, &local, None);
        self.files.extend(written);
        if let Some(operation) = self.worker.step(&self.files, &self.state, &local) {
            self.apply(operation).unwrap();
        }
    }

    /// Appends until the default retention has passed all earlier entries, and runs the tasks that become due.
    fn outgrow_retention(&mut self) {
        for _ in 0..8 {
            self.append(entry("filler"));
            self.choose(&Value::SnapshotPoint);
            (0..9).for_each(|_| self.step_worker());
        }
    }

    /// Seals the whole log, and runs the tasks that become due.
    fn seal(&mut self) {
        self.choose(&Value::SnapshotPoint);
        let point = self.state.applied();
        self.apply(HistoryOperation::Begin(Work::Seal(point)).into()).unwrap();
        while self.state.history().task.is_some() || !self.state.due_tasks(0).is_empty() {
            self.step_worker();
        }
        self.choose(&Value::Trim { through: point });
    }

    fn purge(&mut self) {
        self.follow_up();
        self.apply(HistoryOperation::Purge.into()).unwrap();
        self.seal();
    }

    fn view(&self) -> LogView<'_> {
        LogView::of(&self.slots, &self.files, &self.state).unwrap()
    }

    fn stored_through(&self, last: u64) -> Vec<u64> {
        (1..=last).filter(|index| self.view().stored(Index(*index)).is_some()).collect()
    }
}

fn entry(event_type: &str) -> Entry {
    Entry::default().with_tags(event_type, &[]).unwrap()
}

fn create_queue() -> QueueAction {
    let query = Query::new(vec![QueryItem { types: vec!["job".into()], tags: Vec::new() }]).unwrap();
    QueueAction::Create {
        config: QueueConfig { order_by: "a:".into(), ..QueueConfig::new(query) },
        after: None,
    }
}

#[test]
fn timers_of_a_released_grant_expire_unless_they_are_jobs() {
    let mut log = Log::new();
    log.on_queue(create_queue()).unwrap();
    for (grant, event_type) in [("gone", "job"), ("gone", "other"), ("present", "other")] {
        let mut timer = entry(event_type).with_due(Due::At(Time(2 * START.0)));
        timer.grant = Some(grant.to_owned().into());
        log.append(timer);
    }
    log.outgrow_retention();
    assert_eq!(log.stored_through(4), [1, 2, 3]);
    log.apply(Operation::Grants(GrantOperation::Release("gone".to_owned().into()))).unwrap();
    log.outgrow_retention();
    assert_eq!(log.stored_through(4), [1, 3]);
}

/// The outage has fifty ticks, of which the thirty in its last minute are not missed.
#[test]
fn the_policy_decides_which_ticks_of_an_outage_are_appended() {
    for (missed, expected) in [(MissedTicks::Skip, 30), (MissedTicks::Once, 31), (MissedTicks::All, 50)] {
        let mut log = Log::new();
        let put = |event_type| {
            let config = ScheduleConfig {
                skip_if_unfinished_in: None,
                cron: "periodic".into(),
                time_zone: "UTC".into(),
                entry: entry(event_type),
                missed,
            };
            let action = ScheduleAction::Put { config, next: START, start: None };
            Operation::Schedule(Box::new(ScheduleOperation { name: "ticks".into(), action }))
        };
        log.apply(put("job")).unwrap();
        log.advance_clock(Duration::from_secs(100));
        // Another entry does not change which ticks are due.
        log.apply(put("other")).unwrap();
        for _ in 0..60 {
            for tick in ticks(&log.view(), &log.state) {
                log.apply(tick.clone()).unwrap();
                assert_eq!(log.apply(tick), Err(ApplyError::StaleTick));
            }
        }
        assert_eq!(
            (log.state.last_index().0, ticks(&log.view(), &log.state).len()),
            (expected, 0),
            "{missed:?}"
        );
    }
}

fn event(event_type: &str, tag: &str) -> Entry {
    Entry::default().with_tags(event_type, &[tag.into()]).unwrap()
}

/// Keeps one category, and truncates all others.
fn keep_forever(category: &str) -> Operation {
    let rules = vec![
        Rule { selector: Selector::Category(category.into()), lifetime: Lifetime::Forever },
        Rule::TRUNCATE_OTHERS,
    ];
    HistoryOperation::SetPolicy(Policy { rules, grace_period: Duration::ZERO, ..Policy::default() }).into()
}

/// Whether an expired job is still stored if `change` comes between the beginning and the commit of the seal that removes it.
fn survives_a_seal(change: impl FnOnce(&mut Log)) -> bool {
    let mut log = Log::new();
    log.apply(keep_forever("unused")).unwrap();
    log.append(event("job", "a:1"));
    log.choose(&Value::SnapshotPoint);
    (0..2).for_each(|_| log.append(entry("filler")));
    log.step_worker();
    assert!(log.state.history().task.is_some());
    change(&mut log);
    log.outgrow_retention();
    log.stored_through(1) == [1]
}

#[test]
fn a_commit_respects_what_began_to_hold_its_entries_during_the_task() {
    let consumer = Operation::Consumer(ConsumerOperation::Set { name: "reader".into(), index: Index(0) });
    assert!(!survives_a_seal(|_| {}));
    assert!(survives_a_seal(|log| _ = log.apply(keep_forever("a")).unwrap()), "a rule");
    assert!(survives_a_seal(|log| _ = log.apply(consumer).unwrap()), "a consumer");
    assert!(survives_a_seal(|log| _ = log.on_queue(create_queue()).unwrap()), "a queue");
}

/// The append that expects the stream `a:1` to be empty.
fn first_of_stream(log: &Log, retained_only: bool) -> Append {
    let query = Query::new(vec![QueryItem { types: Vec::new(), tags: vec!["a:1".into()] }]).unwrap();
    let condition =
        Condition { retained_only, exact: true, ..Condition::new(&query, Index(0), log.state.hasher()) };
    Append::plain(vec!["first".into()]).with_condition(Some(condition))
}

#[test]
fn a_condition_is_searched_when_a_new_rule_covers_it() {
    let mut log = Log::new();
    log.apply(keep_forever("unused")).unwrap();
    log.append(event("x", "a:2"));
    log.outgrow_retention();
    log.append(event("x", "a:1"));
    let mut append = first_of_stream(&log, false);
    assert!(log.state.refresh_check(&mut append));
    log.apply(keep_forever("a")).unwrap();
    assert!(matches!(log.apply(Operation::Append(append.clone())), Err(ApplyError::Compacted { .. })));
    let loss = AcceptedLoss { categories: vec!["a".into()], ..AcceptedLoss::default() };
    log.apply(HistoryOperation::AcceptLoss(loss).into()).unwrap();
    assert_eq!(log.apply(Operation::Append(append)), Err(ApplyError::Recheck));
}

#[test]
fn a_conflict_is_searched_again_after_its_removal() {
    let mut log = Log::new();
    log.apply(keep_forever("unused")).unwrap();
    log.append(event("x", "a:1"));
    let mut append = first_of_stream(&log, true);
    assert!(log.state.refresh_check(&mut append));
    log.outgrow_retention();
    assert_eq!(log.apply(Operation::Append(append)), Err(ApplyError::Recheck));
}

fn tombstone(tag: &str, kind: SystemEntryKind) -> Entry {
    Entry::tombstone(tag, kind).unwrap()
}

/// Another member may have deleted the stream and acknowledged that, so only the log can reject the append.
#[test]
fn a_member_does_not_reject_a_new_stream_by_itself() {
    let mut log = Log::new();
    log.append(event("x", "a:1"));
    let append = Operation::Append(first_of_stream(&log, false));
    let step = Resolver::default().submit(RequestId(1), append, Some(&log.state));
    assert!(matches!(step, Some(Step::Propose { .. })), "{step:?}");
}

#[test]
fn an_erasure_reaches_the_entries_of_a_stream_that_was_purged_before() {
    let mut log = Log::new();
    log.apply(keep_forever("b")).unwrap();
    log.append(
        Entry::from(bytes::Bytes::from("secret")).with_tags("x", &["a:1".into(), "b:1".into()]).unwrap(),
    );
    log.outgrow_retention();
    for (kind, payload) in [(SystemEntryKind::Delete, "secret"), (SystemEntryKind::Erase, "")] {
        log.append(tombstone("a:1", kind));
        log.apply(HistoryOperation::Purge.into()).unwrap();
        log.outgrow_retention();
        assert_eq!(log.view().stored(Index(1)).unwrap().payload, payload);
    }
}

/// Leases the entry at index 1, which is in a group, and returns the append that acknowledges it.
fn lease_first_job(log: &mut Log) -> Operation {
    log.on_queue(create_queue()).unwrap();
    log.append(event("job", "a:1"));
    let reply = log.on_queue(claim_last(log));
    let Ok(Reply::Queue(QueueReply::Claimed(leases, _))) = reply else { panic!("{reply:?}") };
    let mut append = Append::plain(vec!["result".into()]);
    let ack =
        Acknowledgement { queue: "jobs".into(), receipts: vec![leases[0].receipt], keeps_leases: false };
    append.preconditions.get_or_insert_default().ack = Some(ack);
    Operation::Append(append)
}

#[test]
fn a_result_is_checked_again_after_a_deletion() {
    let mut log = Log::new();
    let result = lease_first_job(&mut log);
    log.append(tombstone("a:1", SystemEntryKind::Delete));
    assert_eq!(log.apply(result), Err(ApplyError::Recheck));
}

/// A trim or a retirement would otherwise count on it for the earlier files.
#[test]
fn a_member_that_writes_a_file_does_not_have_the_earlier_ones() {
    let mut log = Log::new();
    log.apply(keep_forever("a")).unwrap();
    log.append(event("x", "a:1"));
    log.outgrow_retention();
    let learner = MemberId(2);
    let change = Change::AddLearner { member: learner, name: "m2".into() };
    let expected_version = log.state.configurations().latest().version;
    log.choose(&Value::Configuration(ConfigurationEntry { expected_version, operation: [1; 16], change }));
    log.choose(&Value::SnapshotPoint);
    log.apply(HistoryOperation::Begin(Work::Seal(log.state.applied())).into()).unwrap();
    let (task, manifest) = (log.state.history().task.clone().unwrap(), log.state.history().manifest.clone());
    let storage = TaskStorage::new(&log.slots, &log.files, &log.state);
    let outcome = task.run(&manifest, log.view().tombstones(), log.state.hasher(), &storage).ok();
    for member in [learner, BALLOT.member] {
        let (outcome, peers) = (outcome.clone(), vec![learner, BALLOT.member]);
        let report = Report { task: task.id, member, outcome, peers, is_overdue: false };
        log.apply(HistoryOperation::Report(report.into()).into()).unwrap();
    }
    assert_eq!(log.state.history().manifest.version, manifest.version + 1);
    assert_eq!(log.state.history().progress_of(learner).version, 0);
}

#[test]
fn a_waiting_timer_is_not_trimmed() {
    let mut log = Log::new();
    log.append(entry("job").with_due(Due::At(Time(2 * START.0))));
    log.choose(&Value::SnapshotPoint);
    log.choose(&Value::Trim { through: log.state.applied() });
    assert_eq!(log.stored_through(1), [1]);
}

#[test]
fn a_cancelled_job_keeps_its_group_and_appends_no_result() {
    let mut log = Log::new();
    let result = lease_first_job(&mut log);
    log.on_queue(QueueAction::Jobs {
        action: JobAction::Cancel,
        indexes: vec![Index(1)],
        generation: 0,
        if_status: None,
    })
    .unwrap();
    assert!(log.state.queues().all()["jobs"].jobs.is_blocking(log.state.hasher().tag("a:1")));
    assert_eq!(log.apply(result), Err(ApplyError::LeaseLost { index: Index(1) }));
}

/// In most runs something else advances log time, and a merge or a purge rewrites the file.
#[test]
fn a_sealed_entry_expires_in_an_idle_log() {
    let (mut log, age) = (Log::new(), Duration::from_secs(60));
    let rules = vec![Rule { selector: Selector::Category("a".into()), lifetime: Lifetime::MaxAge(age) }];
    log.apply(HistoryOperation::SetPolicy(Policy { rules, ..Policy::default() }).into()).unwrap();
    log.append(event("x", "a:1"));
    log.outgrow_retention();
    assert_eq!(log.stored_through(1), [1]);
    assert!(log.state.longest_pause().is_some(), "the leader must advance log time");
    log.choose(&Value::Batch { ballot: BALLOT, advance: age + age / 8, time: None, commands: Vec::new() });
    (0..9).for_each(|_| log.step_worker());
    assert!(log.stored_through(1).is_empty());
}

#[test]
fn one_slow_clock_does_not_shorten_a_delay() {
    crate::mutant_switch::enable();
    assert_eq!(delay_start(vec![START, Time(1), START], 3), Some(START));
}

fn queue(log: &Log) -> &Queue {
    &log.state.queues().all()["jobs"]
}

fn job_at(log: &Log, index: u64) -> Match {
    queue(log).filter.job(Index(index), log.view().stored(Index(index)).unwrap(), log.state.hasher()).unwrap()
}

/// The claim of the last entry of the log.
fn claim_last(log: &Log) -> QueueAction {
    let last = log.state.last_index();
    let scan = Scan::new(queue(log).id, last.previous(), last, vec![job_at(log, last.0)]);
    QueueAction::Claim { max: 1, scan, worker: String::new(), id: None }
}

/// The withdrawal of the last entry of the log, which is not tracked.
fn withdraw_last(log: &Log, action: JobAction) -> Operation {
    let last = log.state.last_index();
    let request = Withdrawal::new("jobs".into(), action, vec![last]);
    Withdrawal { id: queue(log).id, pending: vec![job_at(log, last.0)], checked: last, ..request }.into()
}

#[test]
fn a_job_behind_its_group_does_not_expire() {
    let mut log = Log::new();
    log.apply(keep_forever("unused")).unwrap();
    lease_first_job(&mut log);
    log.append(event("job", "a:1"));
    log.on_queue(claim_last(&log)).unwrap();
    log.outgrow_retention();
    log.seal();
    assert_eq!((queue(&log).jobs.blocked(), log.stored_through(3)), (1, vec![1, 2]));
}

#[test]
fn a_cancellation_outlives_the_entry_of_its_marker() {
    let mut log = Log::new();
    log.on_queue(create_queue()).unwrap();
    log.append(entry("job").with_due(Due::At(Time(2 * START.0))));
    log.apply(withdraw_last(&log, JobAction::Cancel)).unwrap();
    log.outgrow_retention();
    let markers = QueueProgress::new(queue(&log), &log.state).markers;
    assert_eq!(markers.is_withdrawn(&log.view(), Index(1)), Ok(true));
}

#[test]
fn an_expedited_timer_waits_for_the_earlier_jobs_of_its_group() {
    let mut log = Log::new();
    log.on_queue(create_queue()).unwrap();
    log.append(event("job", "a:1"));
    log.append(event("job", "a:1").with_due(Due::At(Time(2 * START.0))));
    log.apply(withdraw_last(&log, JobAction::RetryNow)).unwrap();
    assert_eq!((queue(&log).expedited.len(), queue(&log).jobs.records().len()), (1, 0));
}

/// The due clock stands still while no timer is due, and is at 1970 before the first one.
#[test]
fn the_first_timer_of_a_log_expires_after_its_due_time() {
    let (mut log, day) = (Log::new(), Duration::from_hours(24));
    log.append(entry("job").with_due(Due::After(day)));
    log.outgrow_retention();
    assert_eq!(log.stored_through(1), [1]);
    log.advance_clock(2 * day);
    log.choose(&Value::Batch { ballot: BALLOT, advance: 2 * day, time: None, commands: Vec::new() });
    (0..30).for_each(|_| log.step_worker());
    assert!(log.stored_through(1).is_empty());
}

#[test]
fn indexes_stay_valid_through_switchovers_but_not_through_a_restore() {
    let [first, second, third, restored, last] = [1, 2, 3, 4, 5].map(|byte| synod_log::ClusterId([byte; 16]));
    let mut log = Log::new();
    let mut switch_over = |source, successor| {
        let operation = synod_log::backup::ProvenanceOperation::Continue { source, successor };
        log.apply(Operation::Provenance(operation)).unwrap();
        log.state.provenance().succession().clone()
    };
    switch_over(first, second);
    let succession = switch_over(second, third);
    assert!(succession.continues(first, third));
    assert!(!succession.continues(third, restored));
    let succession = switch_over(restored, last);
    assert!(succession.continues(restored, last));
    assert!(!succession.continues(first, last));
}
