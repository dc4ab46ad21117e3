//! Work queues: leases, retries, groups and dead letters.

use super::*;
use crate::common::mounts::{Filler, Mounts};
use crate::history::await_metric;
use synod_client::JobInfo;
use synod_proto::v1::ClaimRequest;
use synod_proto::v1::queues_client::QueuesClient;

/// Claims what is available now.
pub(super) async fn claim_all(queue: &Queue) -> Vec<Job> {
    queue.claim(100, Duration::ZERO).await.unwrap()
}

pub(super) fn indexes(jobs: &[Job]) -> Vec<u64> {
    jobs.iter().map(|job| job.entry.index).collect()
}

async fn dead_letters(queue: &Queue) -> Vec<(u64, u32, String)> {
    let summary = |letter: JobInfo| (letter.entry.index, letter.attempts, letter.error.unwrap());
    queue.jobs(Some(synod_client::JobState::Dead)).map_ok(summary).try_collect().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn job_is_failed_dead_lettered_retried_and_completed() {
    let cluster = Cluster::start_formed(1).await;
    let client = connect(&cluster.members[0]);
    let backoff = Some(Duration::from_millis(1));
    let queue =
        create_queue(&client, QueueOptions { max_attempts: Some(2), backoff, ..QueueOptions::default() })
            .await;
    client.append("no job").await.unwrap();
    let (first, ()) = tokio::join!(claim_one(&queue), add_jobs(&client, &["resize"]));
    assert_eq!((first.entry.index, first.entry.text().unwrap(), first.attempt), (2, "resize", 1));
    assert!(claim_all(&queue).await.is_empty());
    assert!(queue.fail(&[&first], None, "first error").await.unwrap().is_empty());

    let second = claim_one(&queue).await;
    assert_eq!(second.attempt, 2);
    assert_eq!(queue.ack(&[&first]).await.unwrap(), [first.receipt.as_str()]);
    assert_eq!(rejection(complete(&client, &first).await), Reason::LeaseLost.of(Resource::Job));
    queue.fail(&[&second], None, "last error").await.unwrap();
    assert_eq!(dead_letters(&queue).await, [(2, 2, "last error".to_owned())]);

    assert_eq!(queue.retry(&[1, 2]).await.unwrap(), 1);
    let third = claim_one(&queue).await;
    assert_eq!(third.attempt, 1);
    // If the condition fails, the job is not acknowledged either.
    let options = AppendOptions::default().with_ack(&third).with_condition(Query::types(["job"]), 0);
    assert_eq!(conflict(client.append_with(vec!["result".into()], options).await), 2);
    assert_eq!(complete(&client, &third).await.unwrap().first_index, 3);
    assert_eq!(rejection(complete(&client, &third).await), Reason::LeaseLost.of(Resource::Job));
    let status = queue.get(Consistency::Linearizable).await.unwrap();
    assert_eq!(
        (status.backlog, status.acknowledged, status.dead_letters, scan(&client).await.len()),
        (0, 1, 0, 3)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn times_of_a_job_do_not_drift_on_an_idle_log() {
    const IDLE: Duration = Duration::from_secs(3);
    let cluster = Cluster::start_formed(2).await;
    let client = connect(&cluster.members[0]);
    let dead_letter_ttl = Some(Duration::from_hours(24));
    let queue = create_queue(
        &client,
        QueueOptions { max_attempts: Some(1), dead_letter_ttl, ..QueueOptions::default() },
    )
    .await;
    add_jobs(&client, &["resize"]).await;
    queue.fail(&[&claim_one(&queue).await], None, "error").await.unwrap();
    let times_at = async |member| {
        let queue = connect(member).queue("jobs");
        let letters: Vec<JobInfo> = queue.jobs(None).try_collect().await.unwrap();
        [letters[0].start_time.unwrap(), letters[0].next_time.unwrap()]
    };
    let first = times_at(&cluster.members[0]).await;
    times_at(&cluster.members[1]).await;
    tokio::time::sleep(IDLE).await;
    for member in &cluster.members {
        for (before, after) in first.into_iter().zip(times_at(member).await) {
            let drift = after.duration_since(before).unwrap_or_default();
            assert!(drift < IDLE / 2, "{}: {drift:?}", member.name);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn a_change_reaches_only_the_jobs_in_its_required_state() {
    use synod_client::JobState::{self, Available, Blocked, Dead, Leased, Retrying, Scheduled};
    let cluster = Cluster::start_formed(1).await;
    let client = connect(&cluster.members[0]);
    let queue =
        create_queue(&client, QueueOptions { order_by: Some("order:".into()), ..QueueOptions::default() })
            .await;
    let job = || NewEntry::new("").event_type("job");
    let hour = Duration::from_secs(3_600);
    let add =
        async |entry| client.append_entries(vec![entry], AppendOptions::default()).await.unwrap().first_index;
    let (dead, retrying, leased) = (add(job()).await, add(job()).await, add(job().tag("order:1")).await);
    let claimed = claim_all(&queue).await;
    let claim_of = |index| claimed.iter().find(|job| job.entry.index == index).unwrap();
    queue.dead_letter(&[claim_of(dead)], "").await.unwrap();
    queue.fail(&[claim_of(retrying)], Some(hour), "").await.unwrap();
    let jobs = [
        (Blocked, add(job().tag("order:1")).await),
        (Available, add(job()).await),
        (Scheduled, add(job().delay(hour)).await),
        (Dead, dead),
        (Retrying, retrying),
        (Leased, leased),
    ];
    for (state, index) in jobs {
        for other in JobState::ALL.into_iter().filter(|other| *other != state) {
            assert_eq!(queue.cancel_if(other, &[index]).await.unwrap(), 0, "{state:?} as {other:?}");
            assert_eq!(queue.retry_if(other, &[index]).await.unwrap(), 0, "{state:?} as {other:?}");
        }
        assert_eq!(queue.job(index).await.unwrap().map(|job| job.state), Some(state));
    }
    for (state, index) in jobs {
        assert_eq!(queue.cancel_if(state, &jobs.map(|(_, index)| index)).await.unwrap(), 1, "{state:?}");
        assert!(queue.job(index).await.unwrap().is_none(), "{state:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn group_is_leased_one_job_at_a_time() {
    let cluster = Cluster::start_formed(1).await;
    let client = connect(&cluster.members[0]);
    let options =
        QueueOptions { order_by: Some("order:".into()), max_in_flight: Some(5), ..QueueOptions::default() };
    let queue = create_queue(&client, options).await;
    let add = async |tags: &[&str]| {
        let jobs = tags.iter().map(|tag| NewEntry::new("").event_type("job").tag(*tag));
        client.append_entries(jobs.collect(), AppendOptions::default()).await.unwrap();
    };
    add(&["order:a", "order:a", "order:b", "none", "none"]).await;
    let jobs = claim_all(&queue).await;
    assert_eq!(indexes(&jobs), [1, 3, 4, 5]);
    queue.ack(&jobs[1..]).await.unwrap();
    queue.dead_letter(&jobs[..1], "a dead letter does not block its group").await.unwrap();
    let second = claim_one(&queue).await;
    assert_eq!(second.entry.index, 2);

    // A delayed job blocks its group, which has more jobs than the queue has rows.
    queue.fail(&[second], Some(Duration::from_hours(1)), "").await.unwrap();
    add(&["order:a", "order:a", "order:a", "order:a", "order:b"]).await;
    assert_eq!(indexes(&claim_all(&queue).await), [10]);
    let status = queue.get(Consistency::Linearizable).await.unwrap();
    assert_eq!((status.backlog, status.retrying, status.oldest_index), (6, 1, Some(2)));
    assert_eq!(status.stalled, None);
    let retries = client.queue("retries");
    let options = QueueOptions { max_in_flight: Some(2), after: Some(0), ..QueueOptions::default() };
    retries.create_with(Query::tags(["order:a"]), options).await.unwrap();
    retries.fail(&claim_all(&retries).await, Some(Duration::from_hours(1)), "").await.unwrap();
    let status = retries.get(Consistency::Linearizable).await.unwrap();
    assert_eq!((status.retrying, status.stalled), (2, None));
    assert_eq!(indexes(&claim_all(&retries).await), [6, 7], "retrying jobs are not in flight");
    // Another queue of the same entries is independent.
    let audit = client.queue("audit");
    audit.create_with(Query::tags(["order:b"]), starting_after(0)).await.unwrap();
    assert_eq!(indexes(&claim_all(&audit).await), [3, 10]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn leases_expire_in_an_idle_log_and_survive_restarts() {
    let mut cluster = Cluster::start_formed(3).await;
    let client = connect(&cluster.members[0]);
    let options = QueueOptions {
        lease: Some(Duration::from_secs(1)),
        max_attempts: Some(3),
        ..QueueOptions::default()
    };
    let (queue, elsewhere) =
        (create_queue(&client, options).await, connect(&cluster.members[1]).queue("jobs"));
    add_jobs(&client, &["abandoned", "late"]).await;
    let jobs = claim_all(&queue).await;
    queue_until(&queue, "the leases expire", |status| status.leased == 0).await;
    assert!(elsewhere.ack(&jobs[1..]).await.unwrap().is_empty(), "a late acknowledgement counts");
    let second = claim_one(&elsewhere).await;
    assert_eq!((second.entry.index, second.attempt), (1, 2));
    assert_eq!(rejection(complete(&client, &jobs[0]).await), Reason::LeaseLost.of(Resource::Job));

    assert!(queue.extend(&[&second], Some(Duration::from_hours(1))).await.unwrap().is_empty());
    restart_all(&mut cluster).await;
    assert!(queue.claim(1, Duration::from_secs(3)).await.unwrap().is_empty());
    assert!(queue.fail(&[&second], Some(Duration::ZERO), "").await.unwrap().is_empty());
    assert_eq!(claim_one(&queue).await.attempt, 3);
    kill_leader(&mut cluster).await;
    queue_until(&queue, "the last lease expires", |status| status.dead_letters == 1).await;

    // A new queue of the same name does not honour the receipts of the old one.
    queue.delete().await.unwrap();
    assert_eq!(
        queue.claim(1, Duration::ZERO).await.unwrap_err().kind(),
        Reason::NotFound.of(Resource::Queue)
    );
    create_queue(&client, starting_after(0)).await;
    assert_eq!(indexes(&claim_all(&queue).await), [1, 2]);
    assert_eq!(queue.ack(&jobs).await.unwrap().len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn only_jobs_and_dead_letters_hold_back_trimming() {
    let cluster = Cluster::start_formed(3).await;
    let client = connect(&cluster.members[0]);
    let queue =
        create_queue(&client, QueueOptions { max_dead_letters: Some(1), ..QueueOptions::default() }).await;
    change_settings(&cluster, &["--retain-entries=4"]).await;
    // Without a worker, the queue must pass the entries that do not match.
    trim_past(&client, 10).await;
    add_jobs(&client, &["poison"]).await;
    invite_trims(&client).await;
    let job = claim_one(&queue).await;
    invite_trims(&client).await;
    queue.dead_letter(&[&job], "cannot parse").await.unwrap();
    add_jobs(&client, &["next"]).await;
    invite_trims(&client).await;
    assert_eq!(dead_letters(&queue).await, [(job.entry.index, 1, "cannot parse".to_owned())]);

    assert!(claim_all(&queue).await.is_empty(), "the quota of dead letters is used up");
    queue_until(&queue, "the status says so", |status| status.stalled.is_some()).await;
    assert_eq!(queue.cancel_all_dead().await.unwrap(), 1);
    let next = claim_one(&queue).await;
    assert_eq!(next.entry.text().unwrap(), "next");
    queue.ack(&[&next]).await.unwrap();
    trim_past(&client, next.entry.index).await;
}

const RESERVE: u64 = 16 << 20;

async fn start_on_small_disk(mounts: &Mounts) -> Cluster {
    let cluster = Cluster::start_with(1, |member| {
        member.extra = vec![format!("--disk-reserve={RESERVE}")];
        member.data_dir = mounts.mount_tmpfs(&member.data_dir, 96);
    })
    .await;
    cluster.form().await;
    cluster
}

/// Takes a quarter of the reserve, and waits until the member rejects appends.
async fn fill_disk(member: &Member) -> Filler {
    let filler = Filler::new(&member.data_dir, RESERVE * 3 / 4);
    until("the disk is full", || async {
        (member.metric("synod_appends_rejected_disk_full") == 1).then_some(()).ok_or(())
    })
    .await;
    filler
}

/// Free space may wait for the expiry, and the expiry waits for the report. So the report must not wait for free space.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn dead_letter_is_reported_and_expires_on_a_full_disk() {
    let mounts = Mounts::new();
    let cluster = start_on_small_disk(&mounts).await;
    let (member, client) = (&cluster.members[0], connect(&cluster.members[0]));
    let options = QueueOptions {
        dead_letter_type: Some("died".into()),
        dead_letter_ttl: Some(Duration::from_secs(1)),
        ..QueueOptions::default()
    };
    let queue = create_queue(&client, options).await;
    add_jobs(&client, &["dead"]).await;
    let _filler = fill_disk(member).await;

    queue.dead_letter(&claim_all(&queue).await, "").await.unwrap();
    until("the dead letter expires", || async {
        let status = queue.get(Consistency::Linearizable).await.unwrap();
        let counts = (status.dead_letters, status.expired_dead_letters);
        if counts == (0, 1) { Ok(()) } else { Err(counts) }
    })
    .await;
    assert_eq!(crate::common::read_all(&client).await.len(), 2, "the job and its report");
    assert_eq!(member.metric("synod_appends_rejected_disk_full"), 1);
}

/// Working off a queue is how the log gets trimmed, so it must not need free space.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn jobs_are_claimed_and_settled_on_a_full_disk() {
    let mounts = Mounts::new();
    let cluster = start_on_small_disk(&mounts).await;
    let (member, client) = (&cluster.members[0], connect(&cluster.members[0]));
    let queue = create_queue(&client, QueueOptions::default()).await;
    add_jobs(&client, &["done", "retried", "dead"]).await;
    let timer = NewEntry::new("").event_type("job").delay(Duration::from_hours(1));
    client.append_entries(vec![timer; 2], AppendOptions::default()).await.unwrap();
    let _filler = fill_disk(member).await;

    let jobs = claim_all(&queue).await;
    assert_eq!(
        rejection(client.append_with(vec!["more".into()], Default::default()).await),
        Reason::DiskFull.into()
    );
    assert!(queue.extend(&jobs, None).await.unwrap().is_empty());
    complete(&client, &jobs[0]).await.unwrap();
    queue.fail(&jobs[1..2], Some(Duration::from_millis(200)), "").await.unwrap();
    queue.dead_letter(&jobs[2..], "").await.unwrap();
    queue.ack(&[claim_one(&queue).await]).await.unwrap();
    assert_eq!(queue.cancel_all_dead().await.unwrap(), 1);
    // Timers hold back retention too.
    assert_eq!((queue.cancel(&[4]).await.unwrap(), queue.retry(&[5]).await.unwrap()), (1, 1));
    queue.ack(&[claim_one(&queue).await]).await.unwrap();
    let status = queue.get(Consistency::Linearizable).await.unwrap();
    assert_eq!((status.backlog, status.scheduled, status.acknowledged, status.dead_letters), (0, 0, 3, 0));
    queue.delete().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_claim_that_is_chosen_after_its_client_has_left_uses_no_attempt() {
    let cluster = Cluster::start_formed(3).await;
    let leader = cluster.leader().await;
    let followers = [1, 2].map(|offset| &cluster.members[(leader + offset) % 3]);
    let client = connect(&cluster.members[leader]);
    let lease = Some(Duration::from_hours(1));
    let queue = create_queue(&client, QueueOptions { lease, ..QueueOptions::default() }).await;
    // The append stream of a client counts as a request, so this one is closed at once.
    add_jobs(&connect(&cluster.members[leader]), &["resize"]).await;
    let await_requests =
        |count| await_metric(&cluster.members[leader], "synod_requests_in_flight", move |open| open == count);
    await_requests(0).await;

    followers.iter().for_each(|member| member.pause());
    let give_up = async {
        await_requests(1).await;
        tokio::time::sleep(Duration::from_millis(500)).await;
    };
    tokio::select! {
        _ = queue.claim(1, TIMEOUT) => panic!("a claim has ended without a quorum"),
        () = give_up => {}
    }
    followers.iter().for_each(|member| member.signal(rustix::process::Signal::CONT));
    // This comes after the abandoned claim in the log.
    client.append("no job").await.unwrap();
    assert_eq!(claim_one(&queue).await.attempt, 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_claim_gets_the_same_jobs_at_every_member_and_from_any_queue_of_its_set() {
    let cluster = Cluster::start_formed(3).await;
    let client = connect(&cluster.members[0]);
    let queue = create_queue(&client, QueueOptions::default()).await;
    client.queue("urgent").create(Query::types(["urgent"])).await.unwrap();
    add_jobs(&client, &["first", "second"]).await;
    let claim = async |member: &Member| {
        let request = ClaimRequest {
            queues: vec!["urgent".into(), "jobs".into()],
            id: "id".into(),
            ..Default::default()
        };
        let queues = QueuesClient::new(synod_client::wire::channel(&member.socket).unwrap());
        until("the member responds", || async { queues.clone().claim(request.clone()).await })
            .await
            .into_inner()
    };
    let lost = claim(&cluster.members[0]).await;
    client
        .append_entries(vec![NewEntry::new("").event_type("urgent")], AppendOptions::default())
        .await
        .unwrap();
    for member in &cluster.members {
        assert_eq!(claim(member).await.jobs, lost.jobs);
    }
    assert!(queue.ack(&[&lost.jobs[0].receipt]).await.unwrap().is_empty());
    let late = claim(&cluster.members[1]).await;
    assert!(late.id_used && late.jobs.is_empty());

    // A cancellation skips the queues that do not exist.
    let mut queues = QueuesClient::new(synod_client::wire::channel(&cluster.members[0].socket).unwrap());
    let request =
        |id: &str| ClaimRequest { queues: vec!["jobs".into()], id: id.into(), ..Default::default() };
    let leased = queues.claim(request("cancelled")).await.unwrap().into_inner();
    let names = vec!["deleted".into(), "jobs".into()];
    queues.claim(ClaimRequest { queues: names, cancel: true, ..request("cancelled") }).await.unwrap();
    let released = queues.claim(request("next")).await.unwrap().into_inner();
    assert_eq!(released.jobs[0].entry, leased.jobs[0].entry);
}
