//! Dead letters: their reports, and their expiry.

use super::*;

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
