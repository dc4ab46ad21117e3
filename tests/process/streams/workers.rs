//! The SDK's worker loop under faults.

use super::*;
use std::collections::HashMap;
use synod_client::{JobError, WorkOptions};
use tokio::task::JoinHandle;

/// The number of ordered groups.
const GROUPS: u64 = 500;
const JOBS: u64 = 30_000;
const KILLS: u64 = 5;

/// Starts a worker that appends each job's index as its result. Some first attempts fail or panic.
fn start_worker(member: &Member) -> JoinHandle<()> {
    let client = connect(member);
    let queue = client.queue("jobs");
    let handler = move |job: Job| {
        let client = client.clone();
        async move {
            match (job.entry.index % 1_000, job.attempt) {
                (1..10, 1) => Err(JobError::from("a first attempt fails")),
                // Unlike `panic!`, this prints nothing.
                (10, 1) => std::panic::resume_unwind(Box::new("a first attempt panics")),
                _ => Ok(complete(&client, &job).await.map(drop)?),
            }
        }
    };
    let options = WorkOptions { concurrency: 100 };
    tokio::spawn(async move { queue.work_with(options, std::future::pending(), handler).await.unwrap() })
}

/// Property: every job has exactly one result, and the results of a group are in its order.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn each_job_has_one_result_while_workers_and_leaders_die() {
    let mut cluster = Cluster::start_formed(3).await;
    let client = connect(&cluster.members[0]);
    let options = QueueOptions {
        lease: Some(Duration::from_secs(2)),
        backoff: Some(Duration::from_millis(1)),
        max_attempts: Some(1_000),
        order_by: Some("group:".into()),
        max_in_flight: Some(10_000),
        ..QueueOptions::default()
    };
    let queue = create_queue(&client, options).await;
    for first in (1..=JOBS).step_by(2_000) {
        let job = |index| NewEntry::new("").event_type("job").tag(format!("group:{}", index % GROUPS));
        client
            .append_entries((first..=JOBS).take(2_000).map(job).collect(), AppendOptions::default())
            .await
            .unwrap();
    }
    let mut workers = Vec::from_iter(cluster.members.iter().map(start_worker));
    let await_results = async |count: u64| {
        // In steps, each of which must end within the timeout.
        for step in (0..count).step_by(5_000).chain([count]) {
            let has_them = |tail: &u64| *tail >= JOBS + step;
            until("jobs are done", || async {
                client.tail(Consistency::Linearizable).await.ok().filter(has_them).ok_or(step)
            })
            .await;
        }
    };
    for kill in 1..=KILLS {
        await_results(JOBS * kill / (KILLS + 1)).await;
        // A worker that is dropped settles nothing, like one that crashed.
        let number = kill as usize % 3;
        let killed = std::mem::replace(&mut workers[number], start_worker(&cluster.members[number]));
        killed.abort();
        assert!(killed.await.unwrap_err().is_cancelled());
        kill_leader(&mut cluster).await;
    }
    await_results(JOBS).await;
    let status = queue.get(Consistency::Linearizable).await.unwrap();
    assert_eq!((status.acknowledged, status.backlog, status.dead_letters), (JOBS, 0, 0));
    assert!(!workers.iter().any(JoinHandle::is_finished));

    let (mut results, mut last_of_group, mut count) =
        (client.read(JOBS + 1, ReadOptions::default()), HashMap::new(), 0);
    while let Some(result) = results.try_next().await.unwrap() {
        let job: u64 = result.text().unwrap().parse().unwrap();
        let previous = last_of_group.insert(job % GROUPS, job);
        assert_eq!(
            previous,
            job.checked_sub(GROUPS).filter(|index| *index > 0),
            "the result before that of job {job}"
        );
        count += 1;
    }
    assert_eq!(count, JOBS);
    println!("{JOBS} jobs, {count} results, {KILLS} workers and {KILLS} leaders killed");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn a_hung_handler_is_cancelled_and_later_jobs_run() {
    let cluster = Cluster::start_formed(1).await;
    let client = connect(&cluster.members[0]);
    let timeout = Some(Duration::from_secs(1));
    let queue =
        create_queue(&client, QueueOptions { timeout, max_attempts: Some(1), ..QueueOptions::default() })
            .await;
    let jobs = ["hangs", "four", "4"].map(|text| NewEntry::new(text).event_type("job"));
    client.append_entries(jobs.into(), AppendOptions::default()).await.unwrap();
    let handler = |job: Job| async move {
        if job.entry.index == 1 {
            std::future::pending::<()>().await;
        }
        job.entry.text()?.parse::<u32>()?;
        Ok(())
    };
    let is_done =
        async { drop(queue_until(&queue, "the last job is done", |status| status.acknowledged == 1).await) };
    queue.work_with(WorkOptions::default(), is_done, handler).await.unwrap();
    let dead: Vec<_> = queue.jobs(Some(synod_client::JobState::Dead)).try_collect().await.unwrap();
    assert!(dead[1].error.as_ref().unwrap().contains("ParseIntError: invalid digit"), "{dead:?}");
}

/// The old worker waits first, so the new one would never wake if both stood in one line.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn workers_of_three_releases_get_only_what_they_have_declared() {
    let cluster = Cluster::start_formed(1).await;
    let client = connect(&cluster.members[0]);
    let [mail, sms, fax] = [(); 3].map(|()| connect(&cluster.members[0]).queue("messages"));
    for (queue, event_type) in [(&mail, "mail"), (&sms, "sms"), (&fax, "fax")] {
        let options = QueueOptions { max_in_flight: Some(10), ..QueueOptions::default() };
        queue.create_with(Query::types([event_type]), options).await.unwrap();
    }
    let append = async |event_type: &str, count: usize| {
        let entries = vec![NewEntry::new("").event_type(event_type); count];
        client.append_entries(entries, AppendOptions::default()).await.unwrap();
    };
    append("fax", 500).await;
    let waiting = tokio::spawn({
        let mail = mail.clone();
        async move { mail.claim(5, TIMEOUT).await.unwrap() }
    });
    let status =
        queue_until(&mail, "all are passed over", |status| status.records == 500 && status.stalled.is_some())
            .await;
    assert!(status.stalled.unwrap().contains(r#"entry 1 of the type "fax""#));

    let (claimed, ()) = tokio::join!(sms.claim(5, TIMEOUT), append("sms", 1));
    assert_eq!(super::queues::indexes(&claimed.unwrap()), [501]);
    append("mail", 1).await;
    assert_eq!(super::queues::indexes(&waiting.await.unwrap()), [502]);
    assert_eq!(super::queues::indexes(&fax.claim(2, TIMEOUT).await.unwrap()), [1, 2]);
    assert_eq!(mail.get(Consistency::Linearizable).await.unwrap().stalled, None);
}
