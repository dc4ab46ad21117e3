//! A demoted log, as its clients and its administrator see it. The conformance suite covers workers and replicas.

use super::*;
use crate::common::mounts::{Filler, Mounts};
use crate::common::{append_numbers, binary, id};
use crate::streams::{add_jobs, claim_one, complete, connect, create_queue, rejection, with_key};
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::Duration;
use synod_client::{Consistency, QueueOptions, Reason, Resource};
use synod_proto::v1::log_client::LogClient;
use synod_proto::v1::queues_client::QueuesClient;
use synod_proto::v1::{AppendRequest, ClaimRequest, Failure, NewEntry, Outcome};

const SUCCESSOR: &str = "--successor=aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa";

fn demotion(member: &Member, arguments: &[&str]) -> Value {
    run_json(&[&["admin", "demotion"], arguments, &["--data-dir", text(&member.data_dir)]].concat())
}

fn failing(member: &Member, arguments: &[&str]) -> String {
    run_failing(&[&["admin", "demotion"], arguments, &["--data-dir", text(&member.data_dir)]].concat())
}

/// Makes one attempt, where an SDK would retry.
async fn assert_rejects_appends(member: &Member) {
    let request = AppendRequest { entries: vec![NewEntry::default()], ..AppendRequest::default() };
    let status = LogClient::new(channel(&member.socket).unwrap()).append(request).await.unwrap_err();
    let failure = Failure::from_status(&status).unwrap();
    assert_eq!((failure.reason(), failure.outcome()), (Reason::Demoted, Outcome::NotAppended));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_demotion_survives_restarts_and_allows_reads_duplicates_and_new_members() {
    let mut cluster = Cluster::start_formed(3).await;
    let follower = &cluster.members[(cluster.leader().await + 1) % 3];
    let client = connect(follower);
    client.append_with(vec!["once".into()], with_key("key")).await.unwrap();
    let prepared = demotion(follower, &["prepare", SUCCESSOR]);
    assert_eq!((&prepared["phase"], &prepared["index"]), (&json!("prepared"), &json!(1)));
    cluster.members.iter_mut().for_each(Member::kill);
    cluster.members.iter_mut().for_each(Member::start);
    let (new, leader) = (cluster.add().await, cluster.leader().await);
    cluster.join(new, leader).await;
    let learner = id(cluster.members[new].status().await.member);
    let added = cluster.members[leader].admin(&[
        "add-learner",
        "--member",
        &learner,
        "--name",
        &cluster.members[new].name,
    ]);
    assert!(added.status.success(), "{}", stderr(&added));
    for member in &cluster.members {
        member.ready().await;
        assert_eq!(demotion(member, &["status"]), prepared);
        assert_rejects_appends(member).await;
        assert_eq!(read_all(&member.client()).await, ["once"]);
        assert!(connect(member).append_with(vec!["once".into()], with_key("key")).await.unwrap().duplicate);
    }

    let member = &cluster.members[0];
    assert_eq!(demotion(member, &["commit", SUCCESSOR])["phase"], "committed");
    assert!(failing(member, &["abort", SUCCESSOR]).contains("CONFLICT/DEMOTION"));
    assert_eq!(demotion(member, &["resume"])["only_here"], Value::Null);
    assert_eq!(append_numbers(&client, 1).await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_appends_take_no_slot_and_resume_reports_what_the_successor_lacks() {
    let cluster = Cluster::start_formed(1).await;
    let (member, client) = (&cluster.members[0], connect(&cluster.members[0]));
    append_numbers(&client, 5).await;
    assert!(failing(member, &["commit", SUCCESSOR]).contains("prepare it first"));
    assert!(failing(member, &["prepare", &format!("--successor={}", cluster.cluster_id)]).contains("itself"));
    assert_eq!(demotion(member, &["force", SUCCESSOR, "--index=3"])["phase"], "forced");
    let slot = member.status().await.chosen_through;
    assert_rejects_appends(member).await;
    assert_eq!(member.status().await.chosen_through, slot);

    assert!(failing(member, &["resume", &SUCCESSOR.replace('a', "b")]).contains("still demoted"));
    let resumed = demotion(member, &["resume"]);
    assert_eq!((&resumed["phase"], &resumed["only_here"]), (&Value::Null, &json!({"first": 4, "last": 5})));
    assert!(failing(member, &["force", SUCCESSOR, "--index=3"]).contains("still accepts writes"));
    assert_eq!(append_numbers(&client, 1).await, 6);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_waiting_claim_ends_and_a_subscriber_waits_for_the_abort() {
    let cluster = Cluster::start_formed(1).await;
    let (member, client) = (&cluster.members[0], connect(&cluster.members[0]));
    create_queue(&client, QueueOptions::default()).await;
    let mut queues = QueuesClient::new(channel(&member.socket).unwrap());
    let request = ClaimRequest {
        queues: vec!["jobs".into()],
        weights: Vec::new(),
        max: 1,
        wait: Some(synod_proto::duration(TIMEOUT)),
        worker: String::new(),
        ..Default::default()
    };
    let claim = tokio::spawn(async move { queues.claim(request).await });
    client.append("no job").await.unwrap();
    // The subscriber's command demotes the log, so the consumer cannot advance after it.
    let mut subscribe = binary();
    subscribe.args([
        "consumer",
        "subscribe",
        "reader",
        "--timeout=2s",
        "--socket",
        text(&member.socket),
        "--",
    ]);
    subscribe.args([
        env!("CARGO_BIN_EXE_synod"),
        "admin",
        "demotion",
        "prepare",
        SUCCESSOR,
        "--data-dir",
        text(&member.data_dir),
    ]);
    let mut subscriber = subscribe.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut messages = BufReader::new(subscriber.stderr.take().unwrap()).lines();
    assert!(messages.any(|line| line.unwrap().contains("DEMOTED")));
    assert_eq!(synod_client::wire::error(&claim.await.unwrap().unwrap_err()).reason, Reason::Demoted);
    demotion(member, &["abort", SUCCESSOR]);
    until("the consumer advances", || async {
        let consumer = client.consumers().get("reader", Consistency::Linearizable).await.unwrap();
        if consumer.index == 1 { Ok(()) } else { Err(consumer) }
    })
    .await;
    subscriber.kill().unwrap();
    subscriber.wait().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_recovery_keeps_the_demotion_and_releases_a_job_on_its_last_attempt() {
    let mut old = Cluster::start_formed(1).await;
    let client = connect(&old.members[0]);
    let queue =
        create_queue(&client, QueueOptions { max_attempts: Some(1), ..QueueOptions::default() }).await;
    add_jobs(&client, &["leased"]).await;
    let job = claim_one(&queue).await;
    demotion(&old.members[0], &["prepare", SUCCESSOR]);
    assert_eq!(old.members[0].terminate(), Some(0));
    let new = Cluster::start_with(1, |member| {
        let recover = [
            "admin",
            "recover",
            "--from",
            text(&old.members[0].data_dir),
            "--to",
            text(&member.data_dir),
            "--name",
            &member.name,
        ];
        let plan: Value =
            serde_json::from_slice(&command(&[&recover[..], &["-ojson"]].concat()).stdout).unwrap();
        run_json(&[&recover[..], &["--approve", plan["approve"].as_str().unwrap()]].concat());
    })
    .await;
    let (member, client) = (&new.members[0], connect(&new.members[0]));
    member.ready().await;
    assert_rejects_appends(member).await;
    demotion(member, &["abort", SUCCESSOR]);
    assert_eq!(rejection(complete(&client, &job).await), Reason::LeaseLost.of(Resource::Job));
    let again = client.queue("jobs").claim(1, Duration::ZERO).await.unwrap();
    assert_eq!((&again[0].entry, again[0].attempt), (&job.entry, 1));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_log_with_a_full_disk_is_demoted_and_resumed() {
    const RESERVE: u64 = 16 << 20;
    let mounts = Mounts::new();
    let cluster = Cluster::start_with(1, |member| {
        member.extra = vec![format!("--disk-reserve={RESERVE}")];
        member.data_dir = mounts.mount_tmpfs(&member.data_dir, 96);
    })
    .await;
    cluster.form().await;
    let member = &cluster.members[0];
    let _filler = Filler::new(&member.data_dir, RESERVE * 3 / 4);
    until("the disk is full", || async {
        (member.metric("synod_appends_rejected_disk_full") == 1).then_some(()).ok_or(())
    })
    .await;
    for (action, phase) in [("prepare", Some("prepared")), ("commit", Some("committed")), ("resume", None)] {
        demotion(member, &[action, SUCCESSOR]);
        assert_eq!(demotion(member, &["status"])["phase"].as_str(), phase);
    }
}
