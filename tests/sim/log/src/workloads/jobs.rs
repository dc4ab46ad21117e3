//! Producers, workers and administrators of queues.

use super::client::{Client, GROUP, Request, Requests, append_of};
use crate::clocks::SPANS;
use crate::maintenance::{choose_jobs, death_reports};
use crate::models::Intent;
use crate::random::Random;
use crate::resolver::{find_job, job_page, on_queue};
use std::time::Duration;
use synod_log::query::{Query, QueryItem};
use synod_log::queues::{
    Acknowledgement, Choice, ClaimDemand, ClaimId, ClaimStep, JobAction, Queue, QueueAction, QueueConfig,
    QueueProgress, QueueUpdate, Scan, Seek, Settlement, Withdrawal,
};
use synod_log::timers::due::Due;
use synod_log::value::{ClockOperation, Entry, Operation};
use synod_log::{Index, Settings, Time};

/// No claim needs as many searches, unless they make no progress.
const MAX_SEARCHES: usize = 2_000;

/// The highest `max_in_flight`.
const MAX_IN_FLIGHT: u64 = 8;

/// Short enough to pass in a run, and long enough to race with reports and retries.
const DEAD_LETTER_TTLS: [Option<Duration>; 3] =
    [None, Some(Duration::from_secs(1)), Some(Duration::from_secs(3))];

pub(super) const JOBS: Requests = &[
    (30, enqueue),
    (40, claim_or_create),
    (10, claim_after_earlier_read),
    (8, repeat_claim),
    (4, cancel_claim),
    (30, settle),
    (12, append_result),
    (8, cancel),
    (3, replace),
    (6, retry_now),
    (4, repeat_withdrawal),
    (3, requeue),
    (1, discard),
    (3, report_deaths),
    (3, seek),
    (2, update),
    (2, create),
    (1, delete),
];

pub(super) const TIMERS: Requests = &[(20, enqueue_with_delay), (15, enqueue_for_a_time), (2, rewind_clock)];

fn queue_name(client: &mut Client<'_>) -> String {
    format!("queue-{}", client.random.below(client.mix.queues))
}

fn any_queue<'a>(client: &mut Client<'a>) -> Option<(&'a String, &'a Queue)> {
    let name = queue_name(client);
    client.state.queues().all().get_key_value(&name)
}

fn query(second_type: &str) -> Query {
    Query { items: vec![QueryItem { types: vec!["job".into(), second_type.into()], tags: Vec::new() }] }
}

/// Whether workers of several releases share the queues of this run.
fn has_releases(client: &Client<'_>) -> bool {
    client.mix.seed.is_multiple_of(3) && client.state.settings().format_level >= Settings::DECLARATIONS_LEVEL
}

/// What a worker declares. The first release knows one type, and the second has added another. Some workers declare nothing.
fn declaration(client: &mut Client<'_>) -> Option<Query> {
    if !has_releases(client) {
        return None;
    }
    match client.random.below(5) {
        0 => None,
        1 | 2 => Some(Query { items: vec![QueryItem { types: vec!["job".into()], tags: Vec::new() }] }),
        _ => Some(query("mail")),
    }
}

fn create(client: &mut Client<'_>) -> Option<Request> {
    // A queue is always created with the same options.
    let number = client.random.below(client.mix.queues);
    let mut fixed = Random::new(client.mix.seed ^ (number + 1));
    let has_groups = fixed.chance(800);
    let mut config = QueueConfig {
        order_by: if has_groups { format!("{GROUP}:") } else { String::new() },
        lease: Duration::from_secs(2),
        max_attempts: 1_000,
        backoff: Duration::from_millis(200),
        max_backoff: Duration::from_secs(2),
        max_in_flight: 1 + fixed.below(MAX_IN_FLIGHT) as u32,
        max_dead_letters: 3,
        max_leased: fixed.one_of(&[0, 0, 2]),
        blocks_on_dead_letter: fixed.chance(500),
        runs_redacted: fixed.chance(400),
        max_per_group: if has_groups { fixed.one_of(&[1, 1, 2, 3]) } else { 1 },
        // A report of the type "mail" is a job itself.
        dead_letter_type: fixed.one_of(&["", "y", "mail"]).into(),
        ..QueueConfig::new(query("mail"))
    };
    if !config.blocks_on_dead_letter {
        config.dead_letter_ttl = fixed.one_of(&DEAD_LETTER_TTLS);
    }
    let after = client.random.chance(200).then(|| client.index());
    Some(on_queue(&format!("queue-{number}"), QueueAction::Create { config, after }).into())
}

fn delete(client: &mut Client<'_>) -> Option<Request> {
    Some(on_queue(&queue_name(client), QueueAction::Delete).into())
}

fn update(client: &mut Client<'_>) -> Option<Request> {
    let (name, queue) = any_queue(client)?;
    let mut config =
        QueueConfig { query: query(client.random.one_of(&["mail", "x"])), ..queue.config.clone() };
    if config.max_per_group > 1 {
        config.max_per_group = 1 + client.random.below(3) as u32;
        config.max_in_flight = 1 + client.random.below(MAX_IN_FLIGHT) as u32;
    }
    if !config.blocks_on_dead_letter {
        config.dead_letter_ttl = client.random.one_of(&DEAD_LETTER_TTLS);
    }
    let is_paused = !queue.is_paused && client.random.chance(100);
    let update =
        QueueUpdate { revision: queue.revision, config, is_paused, may_drop_query: false, seek: None };
    Some(on_queue(name, QueueAction::Update(update)).into())
}

/// Takes one step of an administrator who pauses a queue, seeks, and resumes it.
fn seek(client: &mut Client<'_>) -> Option<Request> {
    let (name, queue) = any_queue(client)?;
    let has_sought = queue.last_seek == queue.revision;
    if !queue.is_paused && !client.random.chance(200) {
        return None;
    }
    let seek = (queue.is_paused && !has_sought).then(|| Seek::After(client.index()));
    let (revision, config) = (queue.revision, queue.config.clone());
    let update = QueueUpdate { revision, config, is_paused: !has_sought, may_drop_query: false, seek };
    Some(on_queue(name, QueueAction::Update(update)).into())
}

/// What a leader proposes while the clocks of most voters are behind.
fn rewind_clock(client: &mut Client<'_>) -> Option<Request> {
    let time = Time(client.state.due_clock().0.checked_sub(span(client))?);
    Some(Operation::Clock(ClockOperation::Rewind(time)).into())
}

/// Any member does this before it requeues or discards, and so races with the leader.
fn report_deaths(client: &mut Client<'_>) -> Option<Request> {
    death_reports(client.log?, client.state).pop().map(Request::from)
}

fn discard(client: &mut Client<'_>) -> Option<Request> {
    Some(on_queue(&queue_name(client), QueueAction::Discard(None)).into())
}

fn requeue(client: &mut Client<'_>) -> Option<Request> {
    Some(on_queue(&queue_name(client), QueueAction::Requeue(None)).into())
}

fn job(client: &mut Client<'_>) -> Entry {
    let mut tags = Vec::new();
    tags.extend(client.random.chance(800).then(|| client.group()));
    tags.extend(client.random.chance(200).then(|| client.stream()));
    let event_type = client.name(&["job", "job", "job", "mail", "x"]);
    client.entry(&event_type, &tags)
}

fn enqueue(client: &mut Client<'_>) -> Option<Request> {
    Some(Operation::Append(append_of(job(client))).into())
}

fn span(client: &mut Client<'_>) -> u64 {
    let range = client.random.one_of(&SPANS);
    client.random.below(range)
}

fn timer(client: &mut Client<'_>, due: Due) -> Request {
    let operation = Operation::Append(append_of(job(client).with_due(due)));
    Request { operation, intent: Intent { due: Some(due), ..Intent::default() } }
}

fn enqueue_with_delay(client: &mut Client<'_>) -> Option<Request> {
    let delay = Duration::from_micros(1 + span(client));
    Some(timer(client, Due::After(delay)))
}

fn enqueue_for_a_time(client: &mut Client<'_>) -> Option<Request> {
    // Whole seconds, so that timers share ticks. Some are in the past.
    let seconds = (client.clocks.true_time().0 + span(client)) / 1_000_000;
    Some(timer(client, Due::At(Time(seconds * 1_000_000))))
}

fn claim_or_create(client: &mut Client<'_>) -> Option<Request> {
    let Some((name, queue)) = any_queue(client) else { return create(client) };
    declared_claim(client, name, &QueueProgress::new(queue, client.state))
}

/// Reads a queue for the next claim of this kind, and continues the last one, whose read is out of date by now.
fn claim_after_earlier_read(client: &mut Client<'_>) -> Option<Request> {
    let (name, queue) = any_queue(client)?;
    let read = (name.clone(), QueueProgress::new(queue, client.state));
    let (name, progress) = client.resolver.slow_claim.replace(read)?;
    declared_claim(client, &name, &progress)
}

/// The claim of a worker of any release.
fn declared_claim(client: &mut Client<'_>, name: &str, progress: &QueueProgress) -> Option<Request> {
    let mut request = claim(client, name, progress)?;
    let Some(declared) = declaration(client) else { return Some(request) };
    let Operation::Queue(operation) = &mut request.operation else { return None };
    let QueueAction::Claim { scan, max, .. } = &mut operation.action else { return None };
    scan.choice = Some(if progress.filter.is_within(&declared) {
        Choice::Any { revision: progress.revision }
    } else {
        choose_jobs(client.log?, client.state.queues().all().get(name)?, &declared, scan, *max as usize)
    });
    request.intent.declared = Some(declared);
    Some(request)
}

/// Runs the member's real lookahead for a claim. Returns `None` if that finds no job.
pub(super) fn claim(client: &mut Client<'_>, name: &str, queue: &QueueProgress) -> Option<Request> {
    let (log, max) = (client.log?, 1 + client.random.below(3) as u32);
    let lookahead = client.resolver.lookaheads.entry(queue.id).or_default();
    for searches in 0..MAX_SEARCHES {
        match lookahead.resolve(queue, searches > 0, ClaimDemand { max: max as usize, reserved: 0 }) {
            ClaimStep::Search(search) => {
                let limit = 1 + client.random.below(5) as usize;
                lookahead.record(queue, search, job_page(log, queue, search, limit));
            }
            ClaimStep::Propose(scan) => {
                let id = client.random.chance(800).then(|| ClaimId(client.random.bits()));
                client.memory.claims.extend(id);
                return Some(
                    on_queue(name, QueueAction::Claim { max, scan, worker: "worker".into(), id }).into(),
                );
            }
            ClaimStep::NoJob => return None,
        }
    }
    panic!("the search of a claim makes no progress: {queue:?}")
}

/// A claim that may be in flight, lost or answered.
fn recent_claim(client: &mut Client<'_>) -> Option<ClaimId> {
    client.memory.claims.iter().copied().nth_back(client.random.below(4) as usize)
}

/// A retry or a delayed copy, which may come to another queue of its set first.
fn repeat_claim(client: &mut Client<'_>) -> Option<Request> {
    let (id, scan) = (Some(recent_claim(client)?), Scan::new(0, Index(0), Index(0), Vec::new()));
    Some(
        on_queue(&queue_name(client), QueueAction::Claim { max: 2, scan, worker: "worker".into(), id })
            .into(),
    )
}

fn cancel_claim(client: &mut Client<'_>) -> Option<Request> {
    Some(on_queue(&queue_name(client), QueueAction::CancelClaim(recent_claim(client)?)).into())
}

fn settle(client: &mut Client<'_>) -> Option<Request> {
    let (name, receipt) = client.random.pick(&client.memory.receipts)?.clone();
    let settlement = match client.random.below(14) {
        0 => Settlement::Release,
        1 | 4 => Settlement::DeadLetter("rejected".into()),
        2 => Settlement::Retry { delay: None, error: "failed".into() },
        3 => Settlement::Extend(None),
        5 => Settlement::Snooze(Duration::from_millis(300)),
        _ => Settlement::Ack,
    };
    if settlement != Settlement::Extend(None) {
        client.memory.receipts.retain(|(_, held)| *held != receipt);
    }
    Some(on_queue(&name, QueueAction::Settle(vec![receipt], settlement)).into())
}

/// Finishes a job by an append. The worker keeps the receipt, and may use it again.
fn append_result(client: &mut Client<'_>) -> Option<Request> {
    let (queue, receipt) = client.random.pick(&client.memory.receipts)?.clone();
    let stream = client.stream();
    let mut append = append_of(client.entry("y", &[stream]));
    append.preconditions.get_or_insert_default().ack =
        Some(Acknowledgement { queue, receipts: vec![receipt], keeps_leases: client.random.chance(250) });
    Some(Operation::Append(append).into())
}

/// Chooses jobs that wait, that run, or that are none, and finds out which of them need a marker, as a member does.
fn withdrawal(client: &mut Client<'_>, action: JobAction) -> Option<Withdrawal> {
    let ((name, queue), log) = (any_queue(client)?, client.log?);
    let count = if action == JobAction::Cancel { 1 + client.random.below(2) } else { 1 };
    let mut indexes = Vec::new();
    for _ in 0..count {
        indexes.push(match client.random.below(5) {
            0 => client.index(),
            1 => client.random.pick(&client.memory.receipts)?.1.index,
            _ => client.random.pick(&client.models.jobs.unfinished(name))?.0,
        });
    }
    // A member waits until it has the entries.
    if !indexes.iter().all(|index| (Index(1)..=client.state.last_index()).contains(index)) {
        return None;
    }
    let (request, progress) =
        (Withdrawal::new(name.clone(), action, indexes), QueueProgress::new(queue, client.state));
    let untracked = request.indexes.iter().filter(|index| queue.record(**index).is_none());
    let jobs = untracked.filter_map(|index| find_job(log, &progress, *index));
    let mut pending = Vec::from_iter(jobs.filter(|job| queue.needs_marker(action, job, progress.end)));
    // Every third request requires the status that its first job has now, which may change before the request is applied.
    let first_pending = pending.first().and_then(|job| queue.status_of(job, progress.end));
    let checks_status = client.state.settings().format_level >= Settings::JOB_STATUS_LEVEL
        && client.state.last_index().0.is_multiple_of(3);
    let if_status = queue.tracked_status(request.indexes[0]).or(first_pending).filter(|_| checks_status);
    pending.retain(|job| if_status.is_none() || queue.status_of(job, progress.end) == if_status);
    Some(Withdrawal {
        id: queue.id,
        last_seek: queue.last_seek,
        pending,
        checked: progress.end.index,
        if_status,
        ..request
    })
}

fn withdraw(client: &mut Client<'_>, action: JobAction) -> Option<Request> {
    let withdrawal = withdrawal(client, action)?;
    let intent = Intent { queue: Some(withdrawal.id.max(withdrawal.last_seek)), ..Intent::default() };
    Some(client.memory.last_withdrawal.insert(Request { operation: withdrawal.into(), intent }).clone())
}

fn cancel(client: &mut Client<'_>) -> Option<Request> {
    withdraw(client, JobAction::Cancel)
}

fn retry_now(client: &mut Client<'_>) -> Option<Request> {
    withdraw(client, JobAction::RetryNow)
}

fn repeat_withdrawal(client: &mut Client<'_>) -> Option<Request> {
    client.memory.last_withdrawal.take()
}

/// Appends a job, and cancels others with it.
fn replace(client: &mut Client<'_>) -> Option<Request> {
    let mut append = append_of(job(client));
    append.set_withdrawal(withdrawal(client, JobAction::Cancel)?);
    Some(Operation::Append(append).into())
}
