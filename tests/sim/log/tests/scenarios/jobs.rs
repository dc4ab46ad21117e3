//! Turns, rows, outcomes, reports of deaths, seeks and wrong clocks.

use super::*;
use synod_log::limits;
use synod_log::queues::{
    Choice, ClaimId, JobOutcome, JobStatus, Lease, Lookahead, QueueUpdate, Scan, Seek, Settlement,
};
use synod_sim::maintenance::{choose_jobs, claim_scan, death_reports};

const DAY: Duration = Duration::from_secs(86_400);

/// A log with one queue, and the member through which its workers claim.
struct Workers {
    log: Log,
    lookahead: Lookahead,
}

impl Workers {
    fn new(change: impl FnOnce(&mut QueueConfig)) -> Workers {
        let query = Query { items: vec![QueryItem { types: vec!["job".into()], tags: Vec::new() }] };
        let mut config = QueueConfig { order_by: "a:".into(), ..QueueConfig::new(query) };
        change(&mut config);
        let mut log = Log::new();
        log.on_queue(QueueAction::Create { config, after: None }).unwrap();
        Workers { log, lookahead: Lookahead::default() }
    }

    fn enqueue(&mut self, tag: &str, count: usize) {
        let entries = vec![event("job", tag); count];
        self.log.apply(Operation::Append(Append::of(entries))).unwrap();
    }

    fn claim(&mut self, max: u32) -> Vec<Lease> {
        let progress = QueueProgress::new(queue(&self.log), &self.log.state);
        let Some(scan) = claim_scan(&self.log.view(), &progress, &mut self.lookahead, max as usize) else {
            return Vec::new();
        };
        match self.log.on_queue(QueueAction::Claim { max, scan, worker: String::new(), id: None }) {
            Ok(Reply::Queue(QueueReply::Claimed(leases, _))) => leases,
            other => panic!("{other:?}"),
        }
    }

    /// A claim of a worker that has declared only the type `job`. Returns the indexes of its jobs.
    fn claim_declared(&mut self, max: u32) -> Vec<u64> {
        let (view, queue) = (self.log.view(), queue(&self.log));
        let progress = QueueProgress::new(queue, &self.log.state);
        let Some(scan) = claim_scan(&view, &progress, &mut self.lookahead, max as usize) else {
            return Vec::new();
        };
        let choice = choose_jobs(&view, queue, &of_types(&["job"]), &scan, max as usize);
        drop(view);
        self.propose(max, Scan { choice: Some(choice), ..scan })
    }

    fn propose(&mut self, max: u32, scan: Scan) -> Vec<u64> {
        match self.log.on_queue(QueueAction::Claim { max, scan, worker: String::new(), id: None }) {
            Ok(Reply::Queue(QueueReply::Claimed(leases, _))) => {
                leases.iter().map(|lease| lease.receipt.index.0).collect()
            }
            other => panic!("{other:?}"),
        }
    }

    /// One arrival of the claim with this id.
    fn claim_as(&mut self, id: u64) -> Vec<Lease> {
        self.claim(0);
        let scan = Scan::new(0, Index(0), Index(0), Vec::new());
        match self.log.on_queue(QueueAction::Claim {
            max: 1,
            scan,
            worker: String::new(),
            id: Some(ClaimId(id)),
        }) {
            Ok(Reply::Queue(QueueReply::Claimed(leases, _))) => leases,
            other => panic!("{other:?}"),
        }
    }

    fn wait(&mut self, seconds: u64) {
        self.log.choose(&Value::Batch {
            ballot: BALLOT,
            advance: Duration::from_secs(seconds),
            time: None,
            commands: Vec::new(),
        });
    }

    fn settle(&mut self, leases: &[Lease], settlement: Settlement) {
        let receipts = leases.iter().map(|lease| lease.receipt).collect();
        self.log.on_queue(QueueAction::Settle(receipts, settlement)).unwrap();
    }

    /// Claims and settles jobs one by one, until there is none. Returns their indexes.
    fn drain(&mut self, settlement: &Settlement) -> Vec<u64> {
        let mut indexes = Vec::new();
        while let [lease] = self.claim(1)[..] {
            indexes.push(lease.receipt.index.0);
            self.settle(&[lease], settlement.clone());
        }
        indexes
    }

    fn update(&mut self, change: impl FnOnce(&mut QueueUpdate)) -> Result<Reply, ApplyError> {
        let Queue { revision, config, is_paused, .. } = queue(&self.log).clone();
        let mut update = QueueUpdate { revision, config, is_paused, may_drop_query: false, seek: None };
        change(&mut update);
        self.log.on_queue(QueueAction::Update(update))
    }

    fn seek(&mut self, after: u64) {
        let seek = |update: &mut QueueUpdate| update.seek = Some(Seek::After(Index(after)));
        assert!(self.update(seek).is_err(), "the queue is not paused");
        self.update(|update| update.is_paused = true).unwrap();
        self.update(seek).unwrap();
        self.update(|update| update.is_paused = false).unwrap();
    }

    /// The operation on untracked jobs.
    fn withdrawal(&self, action: JobAction, indexes: impl IntoIterator<Item = u64>) -> Operation {
        let (view, queue, state) = (self.log.view(), queue(&self.log), &self.log.state);
        let request = Withdrawal::new("jobs".into(), action, indexes.into_iter().map(Index).collect());
        let job =
            |index: &Index| queue.filter.job(*index, view.stored(*index).unwrap(), state.hasher()).unwrap();
        let pending = request.indexes.iter().map(job).collect();
        Withdrawal {
            id: queue.id,
            last_seek: queue.last_seek,
            pending,
            checked: state.last_index(),
            ..request
        }
        .into()
    }

    fn outcome(&self, index: u64) -> Option<JobOutcome> {
        queue(&self.log).outcome(Index(index), true)
    }

    fn next_report(&self) -> Operation {
        death_reports(&self.log.view(), &self.log.state).remove(0)
    }
}

fn of_types(types: &[&str]) -> Query {
    Query {
        items: vec![QueryItem { types: types.iter().map(|name| (*name).into()).collect(), tags: Vec::new() }],
    }
}

fn dead() -> Settlement {
    Settlement::DeadLetter("rejected".into())
}

#[test]
fn a_tenants_only_job_overtakes_a_backlog_that_keeps_all_workers_busy() {
    let mut workers = Workers::new(|config| config.max_per_group = 8);
    workers.enqueue("a:big", 100);
    let running = workers.claim(20);
    assert_eq!(running.len(), 8);
    workers.enqueue("a:small", 1);
    workers.settle(&running, Settlement::Ack);
    assert_eq!(workers.drain(&Settlement::Ack)[..3], [9, 101, 10]);
}

#[test]
fn groups_take_turns_at_their_backlogs() {
    let mut workers = Workers::new(|_| {});
    (0..5).for_each(|group| workers.enqueue(&format!("a:{group}"), 10));
    let first = workers.claim(5);
    workers.settle(&first, Settlement::Ack);
    let order = workers.drain(&Settlement::Ack);
    assert_eq!(order.len(), 45);
    for round in order.chunks(5) {
        let groups = std::collections::BTreeSet::from_iter(round.iter().map(|index| (index - 1) / 10));
        assert_eq!(groups.len(), 5, "{order:?}");
    }
}

#[test]
fn requeued_jobs_obey_a_lowered_limit_of_their_group() {
    let mut workers = Workers::new(|config| config.max_per_group = 4);
    workers.enqueue("a:1", 6);
    assert_eq!(workers.drain(&dead()).len(), 6);
    workers.log.on_queue(QueueAction::Requeue(None)).unwrap();
    workers.update(|update| update.config.max_per_group = 2).unwrap();
    assert_eq!(workers.claim(6).len(), 2);
}

#[test]
fn requeued_jobs_of_a_few_groups_leave_a_turn_for_a_new_one() {
    let mut workers = Workers::new(|config| (config.max_in_flight, config.max_per_group) = (10, 8));
    workers.enqueue("a:1", 20);
    workers.enqueue("a:2", 20);
    workers.drain(&dead());
    workers.log.on_queue(QueueAction::Requeue(None)).unwrap();
    workers.enqueue("a:3", 1);
    assert_eq!(workers.drain(&Settlement::Ack)[..3], [1, 21, 41]);
}

#[test]
fn a_report_replaces_no_row_of_a_table() {
    let mut workers = Workers::new(|config| {
        config.query.items[0] = QueryItem { types: Vec::new(), tags: vec!["table:key".into()] }
    });
    workers.log.append(event("", "table:key"));
    let leases = workers.claim(1);
    let mut config = QueueConfig { dead_letter_type: "failed".into(), ..queue(&workers.log).config.clone() };
    let action = QueueAction::Create { config: config.clone(), after: None };
    assert!(Operation::Queue(Box::new(QueueOperation { name: "jobs".into(), action })).validate().is_err());
    config.query.items[0].types.push("job".into());
    workers.update(|update| update.config = config).unwrap();
    workers.settle(&leases, dead());
    workers.log.apply(workers.next_report()).unwrap();
    assert_eq!(workers.log.view().stored(Index(2)).unwrap().tags().count(), 0);
}

#[test]
fn snoozed_jobs_use_the_slots_of_their_group_but_no_attempt_and_stop_no_others() {
    let mut workers = Workers::new(|config| (config.max_in_flight, config.max_per_group) = (2, 3));
    workers.enqueue("a:down", 10);
    workers.enqueue("b:ungrouped", 5);
    assert_eq!(workers.drain(&Settlement::Snooze(DAY)).len(), 3 + 5);
    workers.log.choose(&Value::Batch { ballot: BALLOT, advance: DAY, time: None, commands: Vec::new() });
    assert_eq!(Vec::from_iter(workers.claim(8).iter().map(|lease| lease.attempt)), [1, 1]);
}

#[test]
fn an_append_can_require_a_lease_and_keep_it() {
    let mut log = Log::new();
    let result = lease_first_job(&mut log);
    let mut progress = result.clone();
    progress.as_append_mut().unwrap().preconditions.as_mut().unwrap().ack.as_mut().unwrap().keeps_leases =
        true;
    log.apply(progress.clone()).unwrap();
    log.apply(result).unwrap();
    assert_eq!(log.apply(progress), Err(ApplyError::LeaseLost { index: Index(1) }));
}

#[test]
fn a_job_whose_record_was_dropped_is_not_called_done() {
    let mut workers = Workers::new(|_| {});
    workers.enqueue("b:1", 1);
    workers.drain(&Settlement::Ack);
    workers.enqueue("b:1", 1);
    workers.drain(&dead());
    workers.log.on_queue(QueueAction::Discard(None)).unwrap();
    assert_eq!([1, 2].map(|job| workers.outcome(job)), [Some(JobOutcome::Done), Some(JobOutcome::Dead)]);
    for _ in 0..=limits::QUEUE_OUTCOMES / 1_000 {
        let first = workers.log.state.last_index().0 + 1;
        workers.enqueue("b:1", 1_000);
        workers.log.apply(workers.withdrawal(JobAction::Cancel, first..first + 1_000)).unwrap();
        assert_eq!(workers.outcome(first), Some(JobOutcome::Cancelled));
    }
    assert_eq!([1, 2, 3].map(|job| workers.outcome(job)), [Some(JobOutcome::Unknown); 3]);
}

#[test]
fn each_death_has_one_report_whose_own_death_has_none() {
    let mut workers = Workers::new(|config| config.dead_letter_type = "job".into());
    workers.enqueue("a:1", 1);
    workers.drain(&dead());
    assert_eq!(workers.log.on_queue(QueueAction::Requeue(None)), Ok(Reply::Queue(QueueReply::Count(0))));
    let report = workers.next_report();
    workers.log.apply(report.clone()).unwrap();
    assert_eq!(workers.log.apply(report), Err(ApplyError::Recheck));
    let entry = workers.log.view().stored(Index(2)).unwrap().clone();
    assert_eq!(entry.payload, r#"{"queue":"jobs","job":1,"attempts":1}"#);
    assert!(entry.tags().eq(["a:1"]));

    assert_eq!(workers.drain(&dead()), [2]);
    workers.log.apply(workers.next_report()).unwrap();
    assert_eq!(workers.log.state.last_index(), Index(2));
}

#[test]
fn a_report_revives_no_stream_that_ends_after_its_search() {
    let mut workers = Workers::new(|config| config.dead_letter_type = "failed".into());
    let rules = vec![Rule { selector: Selector::Category("b".into()), lifetime: Lifetime::MaxIdle(DAY) }];
    workers.log.apply(HistoryOperation::SetPolicy(Policy { rules, ..Policy::default() }).into()).unwrap();
    workers
        .log
        .append(Entry::default().with_tags("job", &["a:1".into(), "b:1".into(), "c:1".into()]).unwrap());
    workers.drain(&dead());

    let before_deletion = workers.next_report();
    workers.log.append(tombstone("c:1", SystemEntryKind::Delete));
    assert_eq!(workers.log.apply(before_deletion), Err(ApplyError::Recheck));

    let before_expiry = workers.next_report();
    workers.log.choose(&Value::Batch { ballot: BALLOT, advance: 2 * DAY, time: None, commands: Vec::new() });
    workers.log.follow_up();
    assert_eq!(workers.log.apply(before_expiry), Err(ApplyError::Recheck));

    workers.log.apply(workers.next_report()).unwrap();
    assert!(workers.log.view().stored(workers.log.state.last_index()).unwrap().tags().eq(["a:1"]));
}

const MINUTE: Option<Duration> = Some(Duration::from_secs(60));

/// The queue's dead letters, and the number of those that have expired. A member that starts from a snapshot must agree.
fn dead_and_expired(workers: &Workers) -> (Vec<u64>, u64) {
    assert!(SystemState::decode(workers.log.state.encode()).unwrap() == workers.log.state);
    let queue = queue(&workers.log);
    (queue.dead_letters.keys().map(|index| index.0).collect(), queue.expired_dead_letters())
}

#[test]
fn a_dead_letter_expires_at_its_age_and_frees_its_queue_and_the_trim() {
    let mut workers = Workers::new(|config| {
        (config.dead_letter_ttl, config.max_dead_letters, config.max_in_flight) = (MINUTE, 1, 1);
    });
    workers.enqueue("b:1", 2);
    assert_eq!(workers.drain(&dead()), [1]);
    workers.wait(59);
    assert_eq!((dead_and_expired(&workers), queue(&workers.log).trim_limit()), ((vec![1], 0), Index(0)));
    assert_eq!(workers.log.state.queues().next_due(), MINUTE, "an idle log wakes up for the expiry");
    workers.wait(1);
    assert_eq!(dead_and_expired(&workers), (vec![], 1));
    assert_eq!((workers.outcome(1), queue(&workers.log).trim_limit()), (Some(JobOutcome::Dead), Index(1)));
    assert_eq!(workers.drain(&Settlement::Ack), [2]);
}

#[test]
fn an_earlier_dead_letter_ages_from_when_the_ttl_is_set() {
    let mut workers = Workers::new(|_| {});
    workers.enqueue("b:1", 1);
    workers.drain(&dead());
    // Clearing the option forgets the age.
    for ttl in [MINUTE, None] {
        workers.update(|update| update.config.dead_letter_ttl = ttl).unwrap();
        workers.wait(50);
    }
    workers.update(|update| update.config.dead_letter_ttl = Some(DAY)).unwrap();
    workers.wait(30);
    // Changing it does not.
    workers.update(|update| update.config.dead_letter_ttl = MINUTE).unwrap();
    workers.wait(29);
    assert_eq!(dead_and_expired(&workers), (vec![1], 0));
    workers.wait(1);
    assert_eq!(dead_and_expired(&workers), (vec![], 1));
}

#[test]
fn a_retried_or_replayed_dead_letter_has_a_new_age_when_it_dies_again() {
    let mut workers = Workers::new(|config| config.dead_letter_ttl = MINUTE);
    workers.enqueue("b:1", 1);
    workers.drain(&dead());
    workers.wait(50);
    workers.log.on_queue(QueueAction::Requeue(None)).unwrap();
    workers.wait(50);
    assert_eq!(workers.drain(&dead()), [1]);
    workers.wait(50);
    workers.seek(0);
    assert_eq!(workers.drain(&dead()), [1]);
    workers.wait(59);
    assert_eq!(dead_and_expired(&workers), (vec![1], 0));
    workers.wait(1);
    assert_eq!(dead_and_expired(&workers), (vec![], 1));
}

/// Regression: the expiries took the place of the cancellation, so the seek ran the cancelled job.
#[test]
fn many_expiries_do_not_revive_a_cancelled_job() {
    let mut workers = Workers::new(|config| config.dead_letter_ttl = MINUTE);
    workers.enqueue("b:1", 1);
    let leases = workers.claim(1);
    workers.settle(&leases, Settlement::Release);
    let cancel = QueueAction::Jobs {
        action: JobAction::Cancel,
        indexes: vec![Index(1)],
        generation: 0,
        if_status: None,
    };
    workers.log.on_queue(cancel).unwrap();
    while queue(&workers.log).expired_dead_letters() <= limits::QUEUE_OUTCOMES as u64 {
        workers.enqueue("b:1", 256);
        let leases = workers.claim(256);
        assert!(!leases.is_empty());
        workers.settle(&leases, dead());
        workers.wait(60);
    }
    let last_expired = 1 + queue(&workers.log).expired_dead_letters();
    let outcomes = [1, 2, last_expired].map(|job| workers.outcome(job).unwrap());
    assert_eq!(outcomes, [JobOutcome::Cancelled, JobOutcome::Unknown, JobOutcome::Dead]);

    workers.seek(0);
    assert_eq!(workers.claim(2)[0].receipt.index, Index(2));
    assert_ne!(workers.outcome(last_expired), Some(JobOutcome::Dead), "it runs again");
}

#[test]
fn a_dead_letter_expires_only_after_its_report() {
    let mut workers =
        Workers::new(|config| (config.dead_letter_ttl, config.dead_letter_type) = (MINUTE, "failed".into()));
    workers.enqueue("a:1", 1);
    workers.drain(&dead());
    workers.wait(600);
    assert_eq!(dead_and_expired(&workers), (vec![1], 0));
    assert_eq!(workers.log.state.queues().next_due(), None, "no empty batch would remove it");
    workers.log.apply(workers.next_report()).unwrap();
    workers.wait(0);
    assert_eq!(dead_and_expired(&workers), (vec![], 1));
}

#[test]
fn a_ttl_has_bounds_needs_its_format_level_and_excludes_blocking() {
    let plain = queue(&Workers::new(|_| {}).log).config.clone();
    let create = |dead_letter_ttl, blocks_on_dead_letter| {
        let config = QueueConfig { dead_letter_ttl, blocks_on_dead_letter, ..plain.clone() };
        let action = QueueAction::Create { config, after: None };
        Operation::Queue(Box::new(QueueOperation { name: "jobs".into(), action }))
    };
    assert_eq!([None, MINUTE].map(|ttl| create(ttl, false).level()), [11, 12]);
    assert!(create(MINUTE, false).validate().is_ok() && create(None, true).validate().is_ok());
    assert!(create(MINUTE, true).validate().is_err());
    for ttl in [Duration::from_millis(999), 366 * DAY] {
        assert!(create(Some(ttl), false).validate().is_err(), "{ttl:?}");
    }
}

/// Regression: it cancelled the job that had the same index by then.
#[test]
fn a_delayed_cancellation_does_not_reach_the_next_generation_of_its_queue() {
    for is_recreated in [false, true] {
        let mut workers = Workers::new(|_| {});
        workers.enqueue("a:1", 1);
        let leases = workers.claim(1);
        workers.settle(&leases, Settlement::Release);
        let Queue { id, last_seek, config, .. } = queue(&workers.log).clone();
        let delayed =
            Withdrawal { id, last_seek, ..Withdrawal::new("jobs".into(), JobAction::Cancel, vec![Index(1)]) };
        if is_recreated {
            workers.log.on_queue(QueueAction::Delete).unwrap();
            workers.log.on_queue(QueueAction::Create { config, after: None }).unwrap();
        } else {
            workers.seek(0);
        }
        let leases = workers.claim(1);
        workers.settle(&leases, Settlement::Release);
        assert_eq!(workers.log.apply(delayed.into()), Err(ApplyError::Recheck));
        assert_eq!(workers.drain(&Settlement::Ack), [1]);
    }
}

#[test]
fn a_cancellation_reaches_only_the_jobs_in_its_required_status() {
    let mut workers = Workers::new(|_| {});
    workers.enqueue("b:1", 3);
    workers.enqueue("a:1", 3);
    let leases = workers.claim(4);
    workers.settle(&leases[..1], dead());
    workers.settle(&leases[1..2], Settlement::Snooze(DAY));
    let cancel = |status| {
        let request = Withdrawal::new("jobs".into(), JobAction::Cancel, (1..=6).map(Index).collect());
        Operation::from(Withdrawal { id: queue(&workers.log).id, if_status: Some(status), ..request })
    };
    let steps = [
        (cancel(JobStatus::Scheduled), 0),
        (cancel(JobStatus::Dead), 1),
        (cancel(JobStatus::Dead), 0),
        (cancel(JobStatus::Retrying), 1),
        (cancel(JobStatus::Leased), 2),
    ];
    for (operation, count) in steps {
        assert_eq!(operation.level(), 13);
        assert_eq!(workers.log.apply(operation), Ok(Reply::Queue(QueueReply::Count(count))));
    }
    assert_eq!(queue(&workers.log).cancelled, 4);
    assert!(
        [5, 6].iter().all(|index| !queue(&workers.log).was_cancelled(Index(*index))),
        "they were blocked"
    );
}

#[test]
fn a_marker_does_not_hide_a_job_that_has_left_its_required_status() {
    let mut workers = Workers::new(|_| {});
    workers.enqueue("b:1", 1);
    let Operation::Append(mut cancel) = workers.withdrawal(JobAction::Cancel, [1]) else {
        panic!("no marker")
    };
    cancel.set_withdrawal(Withdrawal {
        if_status: Some(JobStatus::Available),
        ..cancel.withdrawal().unwrap().clone()
    });
    let cancel = Operation::Append(cancel);
    assert_eq!(cancel.level(), 13);
    let leases = workers.claim(1);
    assert_eq!(workers.log.apply(cancel), Err(ApplyError::Recheck));
    workers.settle(&leases, Settlement::Ack);
    assert_eq!(workers.outcome(1), Some(JobOutcome::Done));
}

#[test]
fn a_seek_repeats_finished_jobs_but_no_cancelled_ones() {
    let mut workers = Workers::new(|_| {});
    workers.enqueue("b:1", 4);
    workers.log.append(entry("job").with_due(Due::After(DAY)));
    workers.log.apply(workers.withdrawal(JobAction::Cancel, [5])).unwrap();
    let leases = workers.claim(4);
    workers
        .log
        .on_queue(QueueAction::Jobs {
            action: JobAction::Cancel,
            indexes: vec![Index(3)],
            generation: 0,
            if_status: None,
        })
        .unwrap();
    workers.settle(&leases, Settlement::Ack);
    assert!(workers.claim(1).is_empty());
    workers.seek(1);
    workers.log.advance_clock(2 * DAY);
    assert_eq!(workers.drain(&Settlement::Ack), [2, 4]);
    assert_eq!(workers.outcome(1), Some(JobOutcome::Unknown));
}

#[test]
fn a_seek_keeps_the_timers_that_a_marker_hides_from_the_scan() {
    let mut workers = Workers::new(|_| {});
    for days in [1, 9] {
        workers.log.append(entry("job").with_due(Due::After(days * DAY)));
    }
    let retry = workers.withdrawal(JobAction::RetryNow, [1, 2]);
    workers.log.advance_clock(2 * DAY);
    workers.claim(0);
    workers.log.apply(retry).unwrap();
    workers.seek(0);
    assert_eq!(workers.drain(&dead()), [1, 2]);
    workers.seek(1);
    assert_eq!(workers.drain(&Settlement::Ack), [2]);
    assert_eq!(workers.outcome(1), Some(JobOutcome::Dead));
    assert!(queue(&workers.log).was_cancelled(Index(1)));
}

#[test]
fn a_running_job_counts_against_max_leased_after_its_purge() {
    let mut workers = Workers::new(|config| config.max_leased = 1);
    workers.enqueue("a:1", 1);
    workers.enqueue("a:2", 1);
    let running = workers.claim(1);
    workers.log.append(tombstone("a:1", SystemEntryKind::Delete));
    workers.log.purge();
    assert!(workers.log.view().stored(Index(1)).is_none());
    assert!(workers.claim(1).is_empty());
    workers.settle(&running, Settlement::Ack);
    assert_eq!(workers.drain(&Settlement::Ack), [2]);
}

#[test]
fn a_running_job_counts_against_max_leased_after_the_log_starts_behind_it() {
    let mut workers = Workers::new(|config| config.max_leased = 1);
    workers.enqueue("a:1", 1);
    let running = workers.claim(1);
    workers.log.append(tombstone("a:1", SystemEntryKind::Delete));
    workers.log.purge();
    workers.log.outgrow_retention();
    assert!(workers.log.state.history().manifest.min_reader_position() >= Index(1));
    workers.enqueue("a:2", 1);
    assert!(workers.claim(1).is_empty());
    workers.settle(&running, Settlement::Ack);
    assert_eq!(workers.claim(1).len(), 1);
}

/// A queue that runs one job at a time, and whose first job was cancelled while it ran.
fn with_a_cancelled_running_job() -> Workers {
    let mut workers = Workers::new(|config| config.max_leased = 1);
    workers.log.apply(keep_forever("unused")).unwrap();
    workers.enqueue("a:1", 1);
    assert_eq!(workers.claim(1).len(), 1);
    let cancel = QueueAction::Jobs {
        action: JobAction::Cancel,
        indexes: vec![Index(1)],
        generation: 0,
        if_status: None,
    };
    workers.log.on_queue(cancel).unwrap();
    // A file of its own, which the next job does not hold.
    workers.log.seal();
    workers.enqueue("a:2", 1);
    workers
}

#[test]
fn a_cancelled_running_job_holds_its_lease_but_not_its_entry() {
    let mut workers = with_a_cancelled_running_job();
    workers.log.outgrow_retention();
    assert_eq!(workers.log.stored_through(2), [2]);
    assert_eq!(queue(&workers.log).finished_through(), Index(1));
    assert!(workers.claim(1).is_empty());
}

#[test]
fn a_recovery_ends_the_lease_of_a_cancelled_job() {
    let mut workers = with_a_cancelled_running_job();
    workers.log.choose(&Value::Recovered { members: [(MemberId(2), "m2".to_owned())].into() });
    assert_eq!(workers.drain(&Settlement::Ack), [2]);
}

#[test]
fn after_wrong_clocks_each_timer_fires_once_and_the_rest_on_time() {
    let mut workers = Workers::new(|_| {});
    for days in [10, 20, 60] {
        workers.log.append(event("job", "a:1").with_due(Due::After(days * DAY)));
    }
    workers.log.advance_clock(30 * DAY);
    let early = workers.claim(3);
    workers.log.now = START;
    workers.log.apply(Operation::Clock(ClockOperation::Rewind(START))).unwrap();
    workers.settle(&early, Settlement::Ack);
    workers.log.append(event("job", "a:1").with_due(Due::After(5 * DAY)));
    workers.log.advance_clock(Duration::from_secs(1));
    let mut fired = Vec::new();
    for day in 0..70 {
        fired.extend(workers.drain(&Settlement::Ack).into_iter().map(|job| (job, day)));
        workers.log.advance_clock(DAY);
    }
    assert_eq!(fired, [(4, 5), (2, 20), (3, 60)]);
    assert_eq!(SystemState::decode(workers.log.state.encode()).unwrap(), workers.log.state);
}

#[test]
fn a_schedule_skips_its_ticks_while_the_previous_job_is_unfinished() {
    let mut workers = Workers::new(|_| {});
    let config = ScheduleConfig {
        cron: "periodic".into(),
        time_zone: "UTC".into(),
        entry: entry("job"),
        missed: MissedTicks::All,
        skip_if_unfinished_in: Some("jobs".into()),
    };
    let action = ScheduleAction::Put { config, next: START, start: None };
    workers.log.apply(Operation::Schedule(Box::new(ScheduleOperation { name: "s".into(), action }))).unwrap();
    let wait_and_count_ticks = |log: &mut Log| {
        log.advance_clock(Duration::from_secs(10));
        while let Some(step) = ticks(&log.view(), &log.state).pop() {
            log.apply(step).unwrap();
        }
        log.state.last_index().0
    };
    assert_eq!(wait_and_count_ticks(&mut workers.log), 1, "the job is not tracked yet");
    let running = workers.claim(1);
    assert_eq!(wait_and_count_ticks(&mut workers.log), 1, "the job is leased");
    workers.settle(&running, dead());
    assert_eq!(wait_and_count_ticks(&mut workers.log), 2);
}

#[test]
fn jobs_that_always_return_starve_no_other() {
    let fail = Settlement::Retry { delay: Some(Duration::ZERO), error: String::new() };
    for settlement in [Settlement::Snooze(Duration::from_millis(1)), fail, Settlement::Release] {
        for (order_by, max_in_flight) in [("", 1), ("", 3), ("", 100), ("a:", 1), ("a:", 100)] {
            let mut workers = Workers::new(|config| {
                (config.order_by, config.max_in_flight, config.max_attempts) =
                    (order_by.into(), max_in_flight, 1_000)
            });
            (0..6).for_each(|group| workers.enqueue(&format!("a:{group}"), 1));
            let mut started = std::collections::BTreeSet::new();
            for _ in 0..40 {
                let leases = workers.claim(1);
                started.insert(leases[0].receipt.index);
                workers.settle(&leases, settlement.clone());
                workers.wait(1);
            }
            assert_eq!(started.len(), 6, "{settlement:?} with {order_by:?} and {max_in_flight}");
        }
    }
}

#[test]
fn a_retried_claim_gets_its_jobs_with_a_whole_lease() {
    let mut workers = Workers::new(|config| config.max_attempts = 1);
    workers.enqueue("b:1", 2);
    let lost = workers.claim_as(1);
    assert_eq!(lost.len(), 1);
    for _ in 0..2 {
        workers.wait(29);
        assert_eq!(workers.claim_as(1), lost);
    }
    assert_eq!(SystemState::decode(workers.log.state.encode()).unwrap(), workers.log.state);
}

#[test]
fn a_late_copy_of_a_claim_gets_no_job_that_its_worker_has_received() {
    for settlement in [Settlement::Extend(Some(DAY)), Settlement::Ack, Settlement::Release] {
        let mut workers = Workers::new(|_| {});
        workers.enqueue("b:1", 2);
        let leases = workers.claim_as(1);
        workers.settle(&leases, settlement);
        let before = queue(&workers.log).jobs.clone();
        assert_eq!(workers.claim_as(1), []);
        assert_eq!(queue(&workers.log).jobs, before);
    }
}

#[test]
fn a_cancelled_claim_uses_no_attempt_whichever_comes_first() {
    let mut workers = Workers::new(|config| config.max_attempts = 1);
    workers.enqueue("b:1", 1);
    assert_eq!(workers.claim_as(1).len(), 1);
    for id in [1, 2] {
        workers.log.on_queue(QueueAction::CancelClaim(ClaimId(id))).unwrap();
    }
    assert_eq!(workers.claim_as(2), []);
    assert_eq!(workers.claim_as(3)[0].attempt, 1);
}

#[test]
fn a_dead_letter_stays_dead_however_it_is_removed() {
    let mut workers = Workers::new(|_| {});
    workers.enqueue("b:1", 2);
    workers.drain(&dead());
    workers
        .log
        .on_queue(QueueAction::Jobs {
            action: JobAction::Cancel,
            indexes: vec![Index(1)],
            generation: 0,
            if_status: None,
        })
        .unwrap();
    workers.log.on_queue(QueueAction::Discard(None)).unwrap();
    assert_eq!([1, 2].map(|job| workers.outcome(job)), [Some(JobOutcome::Dead); 2]);
}

#[test]
fn an_append_that_requires_a_queue_and_its_deletion_as_empty_exclude_each_other() {
    for is_append_first in [false, true] {
        let mut log = Workers::new(|_| {}).log;
        let delete = QueueAction::DeleteEmpty { revision: queue(&log).revision, checked: Index(0) };
        let mut append = Append::of([entry("job")]);
        append.preconditions.get_or_insert_default().queues = vec!["jobs".into()];
        if is_append_first {
            log.apply(Operation::Append(append.clone())).unwrap();
        }
        assert_eq!(log.on_queue(delete), Ok(Reply::Queue(QueueReply::Count((!is_append_first).into()))));
        assert_eq!(log.apply(Operation::Append(append)).is_ok(), is_append_first);
    }
}

#[test]
fn undeclared_jobs_block_only_their_groups_and_use_no_max_in_flight() {
    let mut workers =
        Workers::new(|config| (config.query, config.max_in_flight) = (of_types(&["job", "sms"]), 2));
    let entries = [("sms", "a:1"), ("sms", "b:1"), ("sms", "b:1"), ("job", "a:1"), ("job", "a:2")];
    let entries = entries.map(|(event_type, tag)| event(event_type, tag));
    workers.log.apply(Operation::Append(Append::of(entries.to_vec()))).unwrap();
    let leased = Vec::from_iter((0..5).flat_map(|_| workers.claim_declared(5)));
    assert_eq!(leased, [5]);
    assert_eq!(queue(&workers.log).undeclared_jobs(), Some((Index(1), 3)));

    // A worker that knows them gets them in their order, and the group continues.
    let first = workers.claim(1);
    assert_eq!(first[0].receipt.index, Index(1));
    assert_eq!(queue(&workers.log).undeclared_jobs(), None);
    workers.settle(&first, Settlement::Ack);
    assert_eq!(workers.drain(&Settlement::Ack), [2, 3, 4]);
}

#[test]
fn a_claim_from_before_a_widening_gets_no_job_of_the_added_type() {
    let mut workers = Workers::new(|_| {});
    let choice = Some(Choice::Any { revision: queue(&workers.log).revision });
    let delayed = Scan { choice, ..Scan::new(0, Index(0), Index(0), Vec::new()) };
    workers.update(|update| update.config.query = of_types(&["job", "sms"])).unwrap();
    workers.log.apply(Operation::Append(Append::of(vec![event("sms", "a:1")]))).unwrap();
    workers.claim(0);
    assert_eq!(queue(&workers.log).jobs.available(), 1);
    assert!(workers.propose(1, delayed).is_empty());
}

#[test]
fn only_an_update_replaces_a_declaration() {
    let [old, new, other] = [&["job"][..], &["job", "sms"], &["fax"]].map(of_types);
    let mut config = QueueConfig::new(new.clone());
    assert_eq!([&old, &new].map(|query| config.has_replaced(query)), [true, false]);

    // A later release adds a type to the query of the update.
    config.query = new.union(&other);
    config.note_created(&other);
    assert_eq!([&old, &new, &other].map(|query| config.has_replaced(query)), [true, false, false]);

    // The newer release has created the queue.
    let mut config = QueueConfig::new(new.clone());
    config.note_created(&new);
    assert!(!config.has_replaced(&old));
}

#[test]
fn by_default_a_job_is_retried_for_hours_and_its_death_has_a_time() {
    let mut workers = Workers::new(|_| {});
    workers.enqueue("a:1", 1);
    let failure = Settlement::Retry { delay: None, error: "the database is down".into() };
    let mut minutes = 0;
    while queue(&workers.log).dead_letters.is_empty() {
        workers.wait(60);
        workers.drain(&failure);
        minutes += 1;
    }
    assert!((150..300).contains(&minutes), "{minutes}");
    assert_eq!(queue(&workers.log).dead_letters[&Index(1)].died, Some(workers.log.state.log_time()));
}
