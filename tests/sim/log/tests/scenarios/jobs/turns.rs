//! Groups take turns, and no backlog starves another.

use super::*;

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
fn snoozed_jobs_use_the_slots_of_their_group_but_no_attempt_and_stop_no_others() {
    let mut workers = Workers::new(|config| (config.max_in_flight, config.max_per_group) = (2, 3));
    workers.enqueue("a:down", 10);
    workers.enqueue("b:ungrouped", 5);
    assert_eq!(workers.drain(&Settlement::Snooze(DAY)).len(), 3 + 5);
    workers.log.choose(&Value::Batch { ballot: BALLOT, advance: DAY, time: None, commands: Vec::new() });
    assert_eq!(Vec::from_iter(workers.claim(8).iter().map(|lease| lease.attempt)), [1, 1]);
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
