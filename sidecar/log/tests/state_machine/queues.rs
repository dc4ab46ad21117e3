//! The bounds and limits of queues, and recoveries. The simulator compares their other behaviour with a model.

use super::conditions::{query, run, tagged, trim_all};
use super::*;
use synod_log::query::TermHash;
use synod_log::queues::{
    Match, QueueAction, QueueConfig, QueueOperation, QueueReply, QueueUpdate, Receipt, Scan, Settlement,
};
use synod_log::timers::due::{ClockReading, Due};
use synod_log::{Time, limits};

pub(super) fn act(
    state: &mut SystemState,
    name: &str,
    action: QueueAction,
) -> Result<QueueReply, ApplyError> {
    match command(state, Operation::Queue(Box::new(QueueOperation { name: name.into(), action }))).0? {
        Reply::Queue(reply) => Ok(reply),
        other => panic!("{other:?}"),
    }
}

fn create(state: &mut SystemState, name: &str, tag: &str, quota: u32) -> Result<QueueReply, ApplyError> {
    let config =
        QueueConfig { max_in_flight: quota, max_dead_letters: quota, ..QueueConfig::new(query(&[tag])) };
    act(state, name, QueueAction::Create { config, after: None })
}

/// Claims from a queue of which every entry is a job of `bytes`.
pub(super) fn claim(state: &mut SystemState, max: u32, bytes: u32) -> Vec<Receipt> {
    let matches = (1..=state.last_index().0)
        .map(|index| Match { index: Index(index), jiffy: 0, group: None, bytes })
        .collect();
    let scan = Scan::new(state.queues().all()["jobs"].id, Index(0), state.last_index(), matches);
    match act(state, "jobs", QueueAction::Claim { max, scan, worker: String::new(), id: None }) {
        Ok(QueueReply::Claimed(leases, _)) => leases.iter().map(|lease| lease.receipt).collect(),
        other => panic!("{other:?}"),
    }
}

pub(super) fn with_jobs(count: usize, quota: u32) -> SystemState {
    let mut state = state(Limits::default());
    (0..count).for_each(|_| drop(run(&mut state, tagged(&["job"])).unwrap()));
    create(&mut state, "jobs", "job", quota).unwrap();
    state
}

#[test]
fn empty_queues_reserve_nothing_and_their_limits_can_be_lowered() {
    let mut state = state(Limits::default());
    for number in 0..limits::QUEUES {
        assert_eq!(create(&mut state, &number.to_string(), "job", 65_536), Ok(QueueReply::Created(true)));
    }
    assert_eq!(create(&mut state, "more", "job", 1), Err(ApplyError::TooManyQueues));
    create(&mut state, "1", "job", 1).unwrap();
    assert_eq!(state.queues().all()["1"].config.max_in_flight, 1);
}

#[test]
fn a_claim_has_at_most_a_batch_of_bytes_beyond_its_first_job() {
    let mut state = with_jobs(3, 10);
    assert_eq!(claim(&mut state, 3, limits::BATCH_BYTES as u32 / 2).len(), 2);
}

#[test]
fn dead_letters_stall_the_queue_and_hold_back_the_trim_until_they_are_discarded() {
    let mut state = with_jobs(3, 2);
    let receipts = claim(&mut state, 3, 1);
    assert_eq!(receipts.len(), 2);
    act(&mut state, "jobs", QueueAction::Settle(receipts, Settlement::DeadLetter("bad".into()))).unwrap();
    assert_eq!(claim(&mut state, 1, 1), []);
    assert_eq!(
        act(&mut state, "jobs", QueueAction::Discard(Some(vec![Index(1), Index(3)]))),
        Ok(QueueReply::Count(1))
    );
    let receipts = claim(&mut state, 1, 1);
    assert_eq!(
        act(&mut state, "jobs", QueueAction::Settle(receipts, Settlement::Ack)),
        Ok(QueueReply::Settled(vec![]))
    );
    assert!(!trim_all(&mut state));
    act(&mut state, "jobs", QueueAction::Discard(None)).unwrap();
    assert!(trim_all(&mut state));
}

#[test]
fn a_receipt_of_a_deleted_queue_is_not_valid_in_its_successor() {
    let mut state = with_jobs(1, 1);
    let old = claim(&mut state, 1, 1);
    act(&mut state, "jobs", QueueAction::Delete).unwrap();
    create(&mut state, "jobs", "job", 1).unwrap();
    assert_eq!(claim(&mut state, 1, 1)[0].index, old[0].index);
    assert_eq!(
        act(&mut state, "jobs", QueueAction::Settle(old.clone(), Settlement::Ack)),
        Ok(QueueReply::Settled(old))
    );
}

pub(super) fn attempts(state: &SystemState) -> Vec<u32> {
    state.queues().all()["jobs"].jobs.records().values().map(|job| job.attempts).collect()
}

#[test]
fn a_recovery_releases_leases_without_using_an_attempt() {
    let mut state = with_jobs(2, 10);
    let retry = |delay| Settlement::Retry { delay: Some(Duration::from_secs(delay)), error: String::new() };
    let first = claim(&mut state, 2, 1);
    act(&mut state, "jobs", QueueAction::Settle(vec![first[0]], retry(0))).unwrap();
    act(&mut state, "jobs", QueueAction::Settle(vec![first[1]], retry(60))).unwrap();
    let old = claim(&mut state, 2, 1);
    assert_eq!(attempts(&state), [2, 1]);
    // A restore may write several.
    (0..2).for_each(|_| recover(&mut state));
    assert_eq!(attempts(&state), [1, 1]);
    assert_eq!(SystemState::decode(state.encode()).unwrap(), state);
    let late = act(&mut state, "jobs", QueueAction::Settle(old.clone(), Settlement::Ack));
    assert_eq!(late, Ok(QueueReply::Settled(old)));
    assert_eq!(claim(&mut state, 2, 1).len(), 1, "the delayed job still waits");
    assert_eq!(attempts(&state), [2, 1]);
}

/// One worker claims all that it can, and dies if the poison job is among them.
#[test]
fn job_that_kills_its_worker_is_the_only_dead_letter() {
    for (max_attempts, poison, pause) in [(2, 1, 31), (5, 1, 99), (5, 8, 99), (5, 4, 1)] {
        let mut state = with_jobs(8, 10);
        let config = QueueConfig { max_attempts, ..QueueConfig::new(query(&["job"])) };
        act(&mut state, "jobs", QueueAction::Create { config, after: None }).unwrap();
        let mut deaths = Vec::new();
        for _ in 0..300 {
            let receipts = claim(&mut state, 8, 1);
            if receipts.iter().any(|receipt| receipt.index == Index(poison)) {
                deaths.push(receipts.len());
            } else if !receipts.is_empty() {
                act(&mut state, "jobs", QueueAction::Settle(receipts, Settlement::Ack)).unwrap();
            }
            apply(&mut state, Duration::from_secs(pause), Operation::TestOnly).0.unwrap();
            assert_eq!(SystemState::decode(state.encode()).unwrap(), state);
        }
        let queue = &state.queues().all()["jobs"];
        assert_eq!(
            (queue.acknowledged, Vec::from_iter(queue.dead_letters.keys())),
            (7, vec![&Index(poison)])
        );
        assert!(pause > 1 || deaths[2] < 8, "redelivered in lockstep: {deaths:?}");
    }
}

fn update(state: &mut SystemState, change: impl FnOnce(&mut QueueUpdate)) -> Result<QueueReply, ApplyError> {
    let queue = &state.queues().all()["jobs"];
    let mut update = QueueUpdate {
        revision: queue.revision,
        config: queue.config.clone(),
        is_paused: false,
        may_drop_query: false,
        seek: None,
    };
    change(&mut update);
    act(state, "jobs", QueueAction::Update(update))
}

fn wait(state: &mut SystemState, millis: u64) {
    apply(state, Duration::from_millis(millis), Operation::TestOnly).0.unwrap();
}

#[test]
fn pause_concurrency_and_rate_limit_claims() {
    let mut state = with_jobs(30, 30);
    update(&mut state, |update| update.is_paused = true).unwrap();
    assert_eq!(update(&mut state, |update| update.revision -= 1), Ok(QueueReply::Count(0)));
    assert_eq!(claim(&mut state, 30, 1), []);
    for (max_leased, leased) in [(2, 2), (1, 0), (3, 1)] {
        update(&mut state, |update| update.config.max_leased = max_leased).unwrap();
        assert_eq!(claim(&mut state, 30, 1).len(), leased);
    }
    update(&mut state, |update| (update.config.max_leased, update.config.millirate) = (0, 4_000)).unwrap();
    for (millis, leased) in [(0, 4), (249, 0), (1, 1), (500, 2), (9_000, 4)] {
        wait(&mut state, millis);
        assert_eq!(claim(&mut state, 30, 1).len(), leased, "after {millis} ms");
    }
    assert_eq!(
        state.queues().next_due(),
        Some(Duration::from_secs(10)),
        "an idle log wakes up for the next lease"
    );
}

#[test]
fn extensions_end_at_the_timeout() {
    let mut state = with_jobs(1, 1);
    update(&mut state, |update| update.config.timeout = Some(Duration::from_secs(40))).unwrap();
    let receipts = claim(&mut state, 1, 1);
    for (settlement, is_lost) in
        [(Settlement::Extend(None), false), (Settlement::Extend(None), true), (Settlement::Release, true)]
    {
        wait(&mut state, 20_000);
        let lost = if is_lost { receipts.clone() } else { Vec::new() };
        assert_eq!(
            act(&mut state, "jobs", QueueAction::Settle(receipts.clone(), settlement)),
            Ok(QueueReply::Settled(lost))
        );
    }
    let job = state.queues().all()["jobs"].record(Index(1)).unwrap();
    assert!(job.attempts == 1 && job.error.contains("`timeout`"), "{job:?}");
    // The timeout was 20 s ago, and the handler has one lease to return.
    assert!(claim(&mut state, 1, 1).is_empty());
    wait(&mut state, 11_000);
    assert_eq!(claim(&mut state, 1, 1).len(), 1);
}

#[test]
fn ninth_query_needs_the_jobs_of_the_first_finished() {
    let mut state = with_jobs(1, 1);
    for number in 2..=9 {
        let changed = update(&mut state, |update| update.config.query = query(&[&number.to_string()]));
        assert_eq!(changed.is_ok(), number <= 8);
    }
    update(&mut state, |update| (update.config.query, update.may_drop_query) = (query(&["9"]), true))
        .unwrap();
    let filter = &state.queues().all()["jobs"].filter;
    assert_eq!((filter.versions.len(), filter.start()), (8, Index(1)));
    assert!(update(&mut state, |update| update.config.order_by = "a".into()).is_err());
}

#[test]
fn blocked_group_takes_one_row() {
    let mut state = with_jobs(100, 2);
    let job = |index| Match { index: Index(index), jiffy: 0, group: Some(TermHash(index / 100)), bytes: 1 };
    let scan = Scan::new(1, Index(0), Index(100), (1..=100).map(job).collect());
    act(&mut state, "jobs", QueueAction::Claim { max: 9, scan, worker: String::new(), id: None }).unwrap();
    let jobs = &state.queues().all()["jobs"].jobs;
    assert_eq!((jobs.used_records(), jobs.leased(), jobs.blocked()), (2, 2, 98));
}

#[test]
fn retry_of_a_delayed_append_is_a_duplicate() {
    let mut state = state(Limits::default());
    let identity = session_identity(open(&mut state), 1);
    let mut attempt = |seconds, now: Option<u64>| {
        let entries = vec![Entry::default().with_due(Due::After(Duration::from_secs(seconds)))];
        let mut operation = Operation::Append(Append { identity: identity.clone(), ..Append::of(entries) });
        if let Some(now) = now.map(Time) {
            operation.resolve_times(ClockReading { reached: now, delay_start: now });
        }
        command(&mut state, operation).0
    };
    assert_eq!(attempt(60, None), Err(ApplyError::Recheck));
    assert_eq!(attempt(60, Some(1)), appended_at(1, false));
    assert_eq!(attempt(60, Some(2)), appended_at(1, true));
    assert_eq!(attempt(61, Some(2)), rejected(IdentityRejected::Reused));
}

#[test]
fn backoff_has_jitter() {
    let config = QueueConfig::new(query(&["job"]));
    let delays =
        std::collections::BTreeSet::from_iter((1..=100).map(|job| config.retry_delay(Index(job), 3)));
    assert_eq!(delays.range(Duration::from_secs(3)..=Duration::from_secs(4)).count(), 100);
}
