//! Streams, conditions, idempotency keys and queues on real members (docs: reference/api.md).

mod advice;
mod bad_input;
mod caches;
mod commands;
mod conditions;
mod declarations;
mod defaults;
pub(crate) mod groups;
mod jobs;
mod keys;
mod outside;
mod queues;
mod workers;

use crate::common::{Cluster, Member, TIMEOUT, stderr, until};
use futures::TryStreamExt;
use std::time::Duration;
use synod_client::{
    AppendError, AppendOptions, Appended, Client, Consistency, Deduplication, Entry, ErrorKind,
    IdempotencyKey, Job, NewEntry, Query, Queue, QueueOptions, QueueStatus, ReadOptions, Reason, Resource,
};

/// A client that outlasts any fault of a test.
pub(crate) fn connect(member: &Member) -> Client {
    member.client().timeout(TIMEOUT)
}

pub(crate) fn with_key(key: &str) -> AppendOptions {
    AppendOptions {
        deduplication: Deduplication::Key(IdempotencyKey::new(key.to_owned())),
        ..AppendOptions::default()
    }
}

/// The reason for which an append was certainly not appended.
#[track_caller]
pub(crate) fn rejection(result: Result<Appended, AppendError>) -> ErrorKind {
    match result {
        Err(AppendError::NotAppended(error)) => error.kind(),
        other => panic!("{other:?}"),
    }
}

/// The entry because of which an append's condition failed.
#[track_caller]
pub(crate) fn conflict(result: Result<Appended, AppendError>) -> u64 {
    match result {
        Err(AppendError::ConditionFailed { conflict }) => conflict,
        other => panic!("{other:?}"),
    }
}

/// Appends more tags than the conflict window holds, so that only the tag index knows the entries before them.
pub(crate) async fn overrun_conflict_window(client: &Client) {
    let (tags, entries) = (64, 128);
    for request in 0..=synod_log::limits::CONFLICT_WINDOW / (tags * entries) {
        let entry = |entry| {
            (0..tags)
                .map(|tag| format!("{request}/{entry}/{tag}"))
                .fold(NewEntry::new("filler"), NewEntry::tag)
        };
        client.append_entries((0..entries).map(entry).collect(), AppendOptions::default()).await.unwrap();
    }
}

/// Appends an entry of type `job` for each payload.
pub(crate) async fn add_jobs(client: &Client, payloads: &[&'static str]) {
    let jobs = payloads.iter().map(|payload| NewEntry::new(*payload).event_type("job"));
    client.append_entries(jobs.collect(), AppendOptions::default()).await.unwrap();
}

/// Creates the queue `jobs` of the entries of type `job`. Unless `options` says otherwise, no lease ends during a test.
pub(crate) async fn create_queue(client: &Client, options: QueueOptions) -> Queue {
    let (queue, lease) = (client.queue("jobs"), options.lease.or(Some(Duration::from_hours(1))));
    assert!(queue.create_with(Query::types(["job"]), QueueOptions { lease, ..options }).await.unwrap());
    queue
}

fn starting_after(index: u64) -> QueueOptions {
    QueueOptions { after: Some(index), ..QueueOptions::default() }
}

/// Waits for a job.
pub(crate) async fn claim_one(queue: &Queue) -> Job {
    queue.claim(1, TIMEOUT).await.unwrap().pop().expect("a job becomes available")
}

/// Appends the result of a job, and acknowledges the job with it.
#[expect(clippy::result_large_err, reason = "it passes on the SDK's error")]
pub(crate) async fn complete(client: &Client, job: &Job) -> Result<Appended, AppendError> {
    let result = NewEntry::new(job.entry.index.to_string()).event_type("result");
    client.append_entries(vec![result], AppendOptions::default().with_ack(job)).await
}

pub(crate) async fn queue_until(
    queue: &Queue,
    what: &str,
    holds: impl Fn(&QueueStatus) -> bool,
) -> QueueStatus {
    until(what, || async {
        let status = queue.get(Consistency::Linearizable).await.unwrap();
        if holds(&status) { Ok(status) } else { Err(status) }
    })
    .await
}

async fn change_settings(cluster: &Cluster, options: &[&str]) {
    let output = cluster.members[cluster.leader().await].admin(&[&["settings"], options].concat());
    assert!(output.status.success(), "{}", stderr(&output));
}

async fn first_index(client: &Client) -> u64 {
    client.bounds(Consistency::Linearizable).await.unwrap().first_index
}

/// Appends plain entries until the log begins after `index`.
async fn trim_past(client: &Client, index: u64) {
    until("the log is trimmed", || async {
        client.append("filler").await.unwrap();
        Some(first_index(client).await).filter(|first| *first > index).ok_or("it is not")
    })
    .await;
}

/// Appends plain entries for twenty heartbeats. The leader considers a trim at each.
async fn invite_trims(client: &Client) {
    for _ in 0..20 {
        client.append("filler").await.unwrap();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// The whole log, read without the tag index.
async fn scan(client: &Client) -> Vec<Entry> {
    client.read(1, ReadOptions::default()).try_collect().await.unwrap()
}

/// Kills the leader, and starts it again once another member leads.
async fn kill_leader(cluster: &mut Cluster) {
    let leader = cluster.leader().await;
    cluster.members[leader].kill();
    cluster.leader().await;
    cluster.members[leader].start();
    cluster.members[leader].ready().await;
}

async fn restart_all(cluster: &mut Cluster) {
    cluster.members.iter_mut().for_each(Member::kill);
    cluster.members.iter_mut().for_each(Member::start);
    for member in &cluster.members {
        member.ready().await;
    }
}

/// Waits until the log has grown by `count` entries.
async fn await_growth(client: &Client, count: u64) {
    let tail = || client.tail(Consistency::Linearizable);
    let target = tail().await.unwrap() + count;
    until("the log grows", || async {
        Some(tail().await.unwrap()).filter(|tail| *tail >= target).ok_or(target)
    })
    .await;
}
