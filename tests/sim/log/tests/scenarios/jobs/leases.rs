//! Claims, leases and outcomes.

use super::*;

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
