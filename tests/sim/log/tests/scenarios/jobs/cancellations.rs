//! Cancellations and seeks.

use super::*;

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
