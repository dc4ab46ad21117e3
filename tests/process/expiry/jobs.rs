//! A job ends only as done, dead or cancelled.

use super::*;
use synod_client::{OnDeadLetter, Queue, QueueOptions};

async fn create(log: &Log, name: &str, options: QueueOptions) -> Queue {
    let queue = log.client.queue(name);
    queue.create_with(Query::types(["job"]), options).await.unwrap();
    queue
}

/// Waits until so many jobs are cancelled, and no other is left.
async fn await_cancelled(queue: &Queue, count: u64) {
    until("the jobs are cancelled", || async {
        let status = queue.get(Consistency::Linearizable).await.unwrap();
        let counts = (status.cancelled, status.backlog, status.scheduled, status.dead_letters);
        (counts == (count, 0, 0, 0)).then_some(()).ok_or(status)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn deletion_of_a_group_cancels_its_jobs_in_every_state() {
    let log = Log::start("").await;
    let grouped = QueueOptions {
        order_by: Some("cart:".into()),
        on_dead_letter: Some(OnDeadLetter::Block),
        ..QueueOptions::default()
    };
    let unpolled = create(&log, "unpolled", grouped.clone()).await;
    let running = create(&log, "running", grouped.clone()).await;
    let blocked = create(&log, "blocked", grouped).await;
    let ungrouped = create(&log, "ungrouped", QueueOptions::default()).await;
    for _ in 0..10 {
        log.append("job", &["cart:1", "order:1"]).await;
    }
    let leased = claim_one(&running).await;
    blocked.dead_letter(&[claim_one(&blocked).await], "bounced").await.unwrap();

    log.client.stream("cart:1").delete(None).await.unwrap();
    for queue in [&unpolled, &running, &blocked] {
        await_cancelled(queue, 10).await;
    }
    assert_eq!(running.ack(&[leased]).await.unwrap().len(), 1, "the receipt is lost");
    assert_eq!(ungrouped.claim(20, TIMEOUT).await.unwrap().len(), 10);
    let new = log.append("job", &["cart:1"]).await;
    for queue in [&unpolled, &running, &blocked] {
        assert_eq!(claim_one(queue).await.entry.index, new);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn erasure_cancels_or_redacts_a_timer_and_ends_schedules() {
    let log = Log::start("").await;
    let cancelling = create(&log, "cancelling", QueueOptions::default()).await;
    log.run("queue create running --type job --run-redacted true");
    log.run("append --type job --tag seat:7 --tag user:ann --delay 15m ann");
    for user in ["ann", "bob"] {
        let config = synod_client::ScheduleConfig::new(
            "0 8 * * *",
            NewEntry::new("address").tag(format!("user:{user}")),
        );
        log.client.put_schedule(user, config).await.unwrap();
    }
    log.client.stream("user:ann").erase(None).await.unwrap();
    await_cancelled(&cancelling, 1).await;
    log.advance(24 * HOUR).await;
    let job = claim_one(&log.client.queue("running")).await;
    assert!(job.entry.redacted && job.entry.payload.is_empty() && job.entry.tags == ["seat:7"], "{job:?}");
    log.age_until("the other schedule ticks", async || !log.load("user:bob").await.is_empty()).await;
    assert!(log.load("user:ann").await.is_empty());
    assert_eq!(log.client.schedules(Consistency::Linearizable).await.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn timer_keeps_an_idle_stream_and_reports_one_that_has_aged() {
    let log = Log::start("rules: [{category: idle, maxIdle: 1h}, {category: aged, maxAge: 1h}]").await;
    let queue = create(&log, "timers", QueueOptions::default()).await;
    log.run("append --type job --stream aged:1 --delay 100d x");
    log.run("append --type job --stream idle:1 --delay 1000d x");
    log.append("added", &["idle:2"]).await;
    for tag in ["aged:1", "idle:2"] {
        log.age_until("a stream has ended", async || log.load(tag).await.is_empty()).await;
    }
    log.advance(100 * 24 * HOUR).await;
    log.client.stream("aged:1").append("a new stream", 0).await.unwrap();
    assert!(claim_one(&queue).await.stream_ended);
    assert_eq!(log.load("idle:1").await, [2]);
}
