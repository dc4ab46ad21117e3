//! Delayed jobs, blocked groups, and the operations on jobs.

use super::queues::{claim_all, indexes};
use super::*;
use crate::history::{administer, seal, set_retention};
use serde_json::json;
use std::time::SystemTime;
use synod_client::{JobState, OnDeadLetter};

const HOUR: Duration = Duration::from_hours(1);

fn job() -> NewEntry {
    NewEntry::new("").event_type("job")
}

async fn add(client: &Client, jobs: impl Into<Vec<NewEntry>>) -> u64 {
    client.append_entries(jobs.into(), AppendOptions::default()).await.unwrap().last_index
}

async fn states(queue: &Queue) -> Vec<(u64, JobState)> {
    queue.jobs(None).map_ok(|job| (job.entry.index, job.state)).try_collect().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn timers_block_nothing_and_are_never_early() {
    let cluster = Cluster::start_formed(1).await;
    let client = connect(&cluster.members[0]);
    let queue =
        create_queue(&client, QueueOptions { max_in_flight: Some(2), ..QueueOptions::default() }).await;
    add(&client, vec![job().delay(HOUR); 1_500]).await;
    let soon = add(&client, [job().delay(Duration::from_millis(300))]).await;
    let due = claim_one(&queue).await;
    assert_eq!((due.entry.index, due.attempt), (soon, 1));
    assert!(due.entry.due_time.unwrap() <= SystemTime::now());

    let paid = AppendOptions::default().with_cancel("jobs", [1]);
    let stale = paid.clone().with_condition(Query::types(["job"]), 0);
    conflict(client.append_with(vec!["paid".into()], stale).await);
    assert_eq!(queue.job(1).await.unwrap().unwrap().state, JobState::Scheduled);
    client.append_with(vec!["paid".into()], paid).await.unwrap();
    assert_eq!(queue.cancel(&[1, 2, soon]).await.unwrap(), 2);
    assert_eq!(rejection(complete(&client, &due).await), Reason::LeaseLost.of(Resource::Job));
    assert_eq!(queue.retry(&[1, 2, 3]).await.unwrap(), 1);
    assert_eq!(claim_one(&queue).await.entry.index, 3);
    let status = queue.get(Consistency::Linearizable).await.unwrap();
    assert_eq!((status.scheduled, status.cancelled, states(&queue).await.len()), (1_497, 3, 1_498));

    let error = client
        .append_entries(vec![job().delay(HOUR * 1_000_000)], AppendOptions::default())
        .await
        .unwrap_err();
    assert!(error.to_string().contains("delay"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn group_waits_behind_its_dead_letter_and_delays_no_other() {
    let cluster = Cluster::start_formed(1).await;
    let client = connect(&cluster.members[0]);
    let options = QueueOptions {
        order_by: Some("customer:".into()),
        on_dead_letter: Some(OnDeadLetter::Block),
        max_in_flight: Some(4),
        ..QueueOptions::default()
    };
    let queue = create_queue(&client, options).await;
    add(&client, vec![job().tag("customer:a"); 2_000]).await;
    queue.dead_letter(&[claim_one(&queue).await], "unreachable").await.unwrap();
    let other = add(&client, [job().tag("customer:b")]).await;
    assert_eq!(claim_one(&queue).await.entry.index, other);
    assert_eq!(states(&queue).await[..2], [(1, JobState::Dead), (2, JobState::Blocked)]);
    assert_eq!((queue.cancel(&[3]).await.unwrap(), queue.retry(&[1]).await.unwrap()), (1, 1));
    for index in [1, 2, 4, 5, 6, 7] {
        let jobs = queue.claim(10, TIMEOUT).await.unwrap();
        assert_eq!(indexes(&jobs), [index]);
        queue.ack(&jobs).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn handler_is_stopped_by_a_timeout_and_by_a_cancellation() {
    let cluster = Cluster::start_formed(1).await;
    let client = connect(&cluster.members[0]);
    let seconds = Some(Duration::from_secs(3));
    let queue = create_queue(
        &client,
        QueueOptions { lease: seconds, timeout: seconds, max_attempts: Some(1), ..QueueOptions::default() },
    )
    .await;
    let ((sender, mut stops), worker) = (tokio::sync::mpsc::unbounded_channel(), queue.clone());
    let hang = move |job: Job| {
        let sender = sender.clone();
        async move {
            job.lease_lost().await;
            Ok(sender.send(job.entry.index)?)
        }
    };
    tokio::spawn(async move { worker.work(hang).await });
    add(&client, [job()]).await;
    queue_until(&queue, "the job times out", |status| status.dead_letters == 1).await;
    queue.update(None, QueueOptions { timeout: Some(HOUR), ..QueueOptions::default() }).await.unwrap();
    add(&client, [job()]).await;
    queue_until(&queue, "the next job runs", |status| status.leased == 1).await;
    assert_eq!(queue.cancel(&[2]).await.unwrap(), 1);
    for index in [1, 2] {
        assert_eq!(tokio::time::timeout(TIMEOUT, stops.recv()).await.unwrap(), Some(index));
    }
    assert_eq!(states(&queue).await, [(1, JobState::Dead)]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn timers_and_cancellations_outlive_retention_but_not_erasure() {
    let mut cluster = Cluster::start_formed(3).await;
    let client = connect(&cluster.members[0]);
    administer(&cluster, &["admin", "settings", "--seal-bytes=32768"]).await;
    set_retention(&cluster, json!({"rules": [{"truncate": true}], "maxEntries": 1, "gracePeriod": "0s"}))
        .await;
    let queue = create_queue(&client, QueueOptions::default()).await;
    queue.pause().await.unwrap();
    let timer = |tag| job().tag(tag).delay(Duration::from_secs(2));
    add(&client, [job().delay(HOUR), timer("user:cancelled"), timer("user:erased"), timer("user:due")]).await;
    assert_eq!(queue.cancel(&[2]).await.unwrap(), 1);
    seal(&cluster).await;
    client.stream("user:erased").erase(None).await.unwrap();
    administer(&cluster, &["admin", "purge"]).await;
    restart_all(&mut cluster).await;
    queue.resume().await.unwrap();
    assert_eq!(claim_one(&queue).await.entry.index, 4);
    assert!(claim_all(&queue).await.is_empty());
    assert_eq!(states(&queue).await, [(1, JobState::Scheduled), (4, JobState::Leased)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_finds_a_tenants_job_behind_a_backlog_without_any_claim() {
    let cluster = Cluster::start_formed(1).await;
    let client = connect(&cluster.members[0]);
    let options =
        QueueOptions { order_by: Some("tenant:".into()), max_per_group: Some(8), ..QueueOptions::default() };
    let queue = create_queue(&client, options).await;
    add(&client, vec![job().tag("tenant:big"); 3_000]).await;
    let small = add(&client, [job().tag("tenant:small")]).await;
    until("the scan has passed the backlog", || async {
        let scanned = queue.get(Consistency::Linearizable).await.unwrap().scanned;
        if scanned >= 3_000 { Ok(()) } else { Err(scanned) }
    })
    .await;
    assert_eq!(indexes(&claim_all(&queue).await), [1, small, 2, 3, 4, 5, 6, 7, 8]);
}

#[tokio::test(flavor = "multi_thread")]
async fn count_is_exact_or_marked_as_an_estimate() {
    let cluster = Cluster::start_formed(1).await;
    let client = connect(&cluster.members[0]);
    let queue = create_queue(&client, QueueOptions::default()).await;
    let count = async || {
        let status = queue.get(Consistency::Linearizable).await.unwrap();
        (status.backlog, status.estimated)
    };
    add(&client, vec![job(); 2_500]).await;
    queue.cancel(&[1]).await.unwrap();
    let last = add(&client, vec![job(); 2_500]).await;
    assert_eq!(count().await, (4_999, false));
    queue.cancel(&[last]).await.unwrap();
    assert_eq!(count().await, (4_999, true));
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_count_follows_the_timers_of_its_queue_and_ignores_others() {
    let cluster = Cluster::start_formed(1).await;
    let client = connect(&cluster.members[0]);
    let queue = create_queue(&client, QueueOptions::default()).await;
    let count = async || {
        let status = queue.get(Consistency::Linearizable).await.unwrap();
        (status.backlog, status.scheduled, status.estimated)
    };
    let timers =
        |entry: NewEntry| (1..=2_500).map(move |hours| entry.clone().delay(Duration::from_hours(hours)));
    for round in 0..4 {
        add(&client, Vec::from_iter(timers(NewEntry::new("").event_type("other")))).await;
        add(&client, [job()]).await;
        assert_eq!(count().await, (round + 1, round * 2_500, false));
        add(&client, Vec::from_iter(timers(job()))).await;
        assert_eq!(count().await, (round + 1, (round + 1) * 2_500, false));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_claim_is_not_woken_by_other_entries() {
    let cluster = Cluster::start_formed(1).await;
    let client = connect(&cluster.members[0]);
    let queue = create_queue(&client, QueueOptions::default()).await;
    let began = std::time::Instant::now();
    let append = async {
        for _ in 0..100 {
            add(&client, [NewEntry::new("").event_type("other")]).await;
        }
        add(&client, [job()]).await
    };
    let (claimed, index) = tokio::join!(claim_one(&queue), append);
    assert_eq!(claimed.entry.index, index);
    // It also looks once a second, and a few times while the tag index starts.
    let wakeups = cluster.members[0].metric("synod_claim_wakeups_total");
    assert!(wakeups <= 10 + began.elapsed().as_secs(), "{wakeups}");
}
