//! Quotas, and the way out at each bound.

use super::*;
use crate::common::mounts::Filler;
use serde_json::json;

fn with_quota(name: &str, quota: Value) -> Value {
    let mut grant = grant(name, &ALL);
    grant["quota"] = quota;
    grant
}

/// Appends until the tenant holds back retention.
async fn exceed_retention(lab: &Lab, tenant: &Tenant) {
    let metric = format!("synod_grant_retention_hold_seconds{{grant=\"{}\"}}", tenant.name);
    until("retention is held back", || async {
        tenant.append(append_of("job", 200 << 10)).await.unwrap();
        (lab.members()[0].metric(&metric) > 0).then_some(()).ok_or(())
    })
    .await;
}

/// Leaves `left` bytes free, and waits until the member reports a full disk.
async fn fill_disk(member: &Member, left: u64) -> Filler {
    let filler = Filler::new(&member.data_dir, left);
    grow_until_full(&filler, member).await;
    filler
}

async fn grow_until_full(filler: &Filler, member: &Member) {
    let is_full = || async { (member.metric("synod_disk_full") == 1).then_some(()).ok_or(()) };
    filler.grow_until(until("the disk is full", is_full)).await;
}

async fn wait_for_trim(tenant: &Tenant) {
    until("the log is trimmed", || async {
        let tail: TailResponse = tenant.call("Log/Tail", TailRequest::default()).await.unwrap();
        (tail.first_index > 1).then_some(()).ok_or(tail)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn requests_without_entries_are_trimmed() {
    let lab = Lab::start(1, &[grant("app", &ALL)]).await;
    let app = lab.tenant("app", 0);
    app.append(append_of("job", 1)).await.unwrap();
    let appended = lab.members()[0].status().await.applied_slot;
    let tags = (0..60).map(|tag| format!("{tag:-<255}")).collect();
    let query = Some(Query { items: vec![QueryItem { tags, ..Default::default() }] });
    until("the log is trimmed", || async {
        for max_attempts in 1..=20 {
            let config = Some(QueueConfig { query: query.clone(), max_attempts, ..QueueConfig::default() });
            let request = CreateQueueRequest { name: app.own("jobs"), config, after: Some(1) };
            app.call::<()>("Queues/CreateQueue", request).await.unwrap();
        }
        (lab.members()[0].status().await.trim_through > appended).then_some(()).ok_or(())
    })
    .await;
    assert_eq!(app.call::<TailResponse>("Log/Tail", TailRequest::default()).await.unwrap().first_index, 1);
}

/// Works off all jobs in a new session, with a result of this size for each claim.
async fn work_off(app: &Tenant, mut jobs: u64, result_bytes: usize) {
    let session = app.open_session().await.unwrap();
    for sequence in 1.. {
        let claimed = app.claim(4).await.unwrap();
        assert!(claimed.iter().all(|job| job.attempt == 1));
        let identity =
            Some(append_request::Identity::Session(SessionCall { session, sequence, acknowledged: 0 }));
        let request = AppendRequest { identity, ..app.result(&claimed, result_bytes) };
        until("the result is appended", || app.append(request.clone())).await;
        jobs -= claimed.len() as u64;
        if jobs == 0 {
            break;
        }
    }
    until("producers are accepted again", || app.append(append_of("job", 1))).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn backlog_that_fills_the_disk_is_worked_off() {
    let lab = Lab::with_volumes(1, 160, &[grant("app", &ALL)]).await;
    let app = lab.tenant("app", 0);
    app.create_queue(None).await.unwrap();
    let (jobs, failure) = app.fill("job", 250 << 10).await;
    assert!(failure.message.contains("backlog"), "{failure:?}");
    work_off(&app, jobs, 50 << 10).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn workers_use_the_reserve() {
    let lab = Lab::start(1, &[grant("app", &ALL)]).await;
    let (app, member) = (lab.tenant("app", 0), &lab.members()[0]);
    app.create_queue(None).await.unwrap();
    let (mut jobs, _) = app.fill("job", 100 << 10).await;
    let filler = fill_disk(member, RESERVE - (1 << 20)).await;
    // A seal may free space at any time. A result has used the reserve only if a producer is still rejected after it.
    loop {
        let result = app.result(&app.claim(1).await.unwrap(), 100);
        until("the result is appended", || app.append(result.clone())).await;
        jobs -= 1;
        if app.append(append_of("other", 1)).await.is_err_and(|failure| failure.reason() == Reason::DiskFull)
        {
            break;
        }
        grow_until_full(&filler, member).await;
    }
    work_off(&app, jobs, 100).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn member_that_does_not_apply_takes_no_jobs_and_sends_clients_away() {
    let lab = Lab::start(3, &[grant("app", &ALL)]).await;
    let leader = lab.secured.cluster.leader().await;
    let (app, stuck) = (lab.tenant("app", leader), lab.tenant("app", (leader + 1) % 3));
    let member = &lab.members()[(leader + 1) % 3];
    app.create_queue(None).await.unwrap();
    app.register("view").await.unwrap();
    app.append(append_of("job", 1)).await.unwrap();
    let mut events = stuck.subscribe(subscribe_request::Start::Now(Now {})).await.unwrap();
    let _filler = fill_disk(member, RESERVE / 3).await;
    let ended = async {
        loop {
            app.append(append_of("other", 1)).await.unwrap();
            if let Ok(Err(status)) = tokio::time::timeout(TIMEOUT / 300, events.message()).await {
                return to_failure(status).reason();
            }
        }
    };
    assert_eq!(tokio::time::timeout(TIMEOUT, ended).await, Ok(Reason::Behind));
    assert_eq!(reason(lab.tenant("app", (leader + 1) % 3).claim(1).await), Reason::Behind.into());
    let local = member.client().timeout(TIMEOUT / 60);
    assert!(local.queue("app/jobs").claim(1, Default::default()).await.is_err());
    assert!(local.consumers().delete("app/view").await.is_err());
    assert_eq!(app.claim(1).await.unwrap()[0].attempt, 1);
    app.call::<()>("Consumers/GetConsumer", GetConsumerRequest { name: app.own("view"), consistency: None })
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn revoked_grant_is_reported_and_released() {
    let lab = Lab::start(1, &[grant("old", &ALL), grant("new", &ALL)]).await;
    let (old, new) = (lab.tenant("old", 0), lab.tenant("new", 0));
    old.register("view").await.unwrap();
    while old.open_session().await.is_ok() {}
    new.open_session().await.unwrap();
    exceed_retention(&lab, &old).await;
    assert!(lab.grants(&["release", "old"]).await.unwrap_err().contains("not revoked"));
    lab.secured.set_grants(&[grant("new", &ALL)]).await;
    let listed = &lab.grants(&["list"]).await.unwrap()["grants"][1];
    assert_eq!(
        json!([listed["revoked"], listed["session_rows"], listed["consumers"]]),
        json!([true, 16, ["old/view"]])
    );
    assert!(listed["retention_hold_ms"].is_number());
    lab.grants(&["release", "old"]).await.unwrap();
    wait_for_trim(&new).await;
    assert_eq!(lab.grants(&["list"]).await.unwrap()["grants"].as_array().unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn consumer_and_queue_beyond_their_hold_are_compacted() {
    let lab = Lab::start(1, &[grant("app", &ALL)]).await;
    let app = lab.tenant("app", 0);
    app.register("view").await.unwrap();
    app.create_queue(None).await.unwrap();
    exceed_retention(&lab, &app).await;
    lab.secured.set_grants(&[with_quota("app", json!({"retentionHoldSeconds": 1}))]).await;
    wait_for_trim(&app).await;
    // An application does this whenever it starts.
    app.register("view").await.unwrap();
    let first = async { app.subscribe_as("view").await?.message().await.map_err(to_failure) };
    assert_eq!([reason(first.await), reason(app.claim(1).await)], [Reason::Compacted.into(); 2]);
    let listed: ListQueuesResponse =
        app.call("Queues/ListQueues", ListQueuesRequest::default()).await.unwrap();
    assert!(listed.queues[0].stalled.contains("retention hold"), "{listed:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn rates_limit_their_own_grant_only() {
    let limited = [
        with_quota("bytes", json!({"bytesPerSecond": 2_000})),
        with_quota("requests", json!({"requestsPerSecond": 1})),
    ];
    let lab = Lab::start(1, &[&limited[..], &[grant("free", &ALL)]].concat()).await;
    let [bytes, requests, free] = ["bytes", "requests", "free"].map(|name| lab.tenant(name, 0));
    bytes.create_queue(None).await.unwrap();
    free.append(append_of("job", 1)).await.unwrap();
    let receipts = vec![bytes.claim(1).await.unwrap().remove(0).receipt];
    bytes.append(append_of("", 1_000_000)).await.unwrap();
    let action = Some(settle_request::Action::Extend(Default::default()));
    bytes
        .call::<()>("Queues/Settle", SettleRequest { queue: bytes.own("jobs"), receipts, action })
        .await
        .unwrap();
    let failure = bytes.append(append_of("", 1)).await.unwrap_err();
    assert!(failure.reason() == Reason::QuotaExceeded && failure.retry_after.is_some(), "{failure:?}");
    for (tenant, is_limited) in [(&requests, true), (&free, false), (&bytes, false)] {
        let tails = futures::future::join_all(
            (0..100).map(|_| tenant.call::<()>("Log/Tail", TailRequest::default())),
        )
        .await;
        let failed = tails.into_iter().find_map(Result::err).map(|failure| failure.reason());
        assert_eq!(failed, is_limited.then_some(Reason::QuotaExceeded));
    }
    assert_eq!(lab.members()[0].metric("synod_grant_throttled_total{grant=\"bytes\"}"), 1);
    lab.secured.set_grants(&[grant("bytes", &ALL)]).await;
    assert_eq!(bytes.append(append_of("", 1)).await.unwrap().last_index, 3);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn duplicate_result_finishes_its_job_and_entries_keep_their_grant() {
    let mut lab = Lab::start(1, &[grant("app", &ALL)]).await;
    let app = lab.tenant("app", 0);
    app.create_queue(None).await.unwrap();
    for duplicate in [false, true] {
        let last = app.append(append_of("job", 1)).await.unwrap().last_index;
        let identity =
            Some(append_request::Identity::Key(IdempotencyKey { key: "order".into(), minted_at: None }));
        let mut result = app.result(&app.claim(1).await.unwrap(), 1);
        result.entries[0].payload = "the same".into();
        let request = AppendRequest { identity, conditions: vec![Condition::last_index_is(last)], ..result };
        assert_eq!(
            app.append(request.clone()).await.unwrap(),
            AppendResponse { first_index: 2, last_index: 2, duplicate }
        );
        assert!(app.append(request.clone()).await.unwrap().duplicate);
        assert_eq!(
            reason(app.append(AppendRequest { entries: vec!["other".into()], ..request }).await),
            Reason::Conflict.of(Resource::Key)
        );
    }
    let listed: ListQueuesResponse =
        app.call("Queues/ListQueues", ListQueuesRequest::default()).await.unwrap();
    assert_eq!((listed.queues[0].acknowledged, listed.queues[0].backlog), (2, 0));
    let member = &mut lab.secured.cluster.members[0];
    member.client().append("local").await.unwrap();
    member.terminate();
    member.start();
    member.ready().await;
    let (_, entries) = crate::common::read_retained(&member.client(), 1).await;
    assert_eq!(
        Vec::from_iter(entries.iter().map(|entry| entry.grant.as_deref())),
        [Some("app"), Some("app"), Some("app"), None]
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn one_grant_takes_neither_a_table_nor_the_last_space() {
    let lab = Lab::start(1, &[grant("greedy", &ALL), grant("app", &ALL)]).await;
    let (greedy, app, member) = (lab.tenant("greedy", 0), lab.tenant("app", 0), &lab.members()[0]);
    let session = greedy.open_session().await.unwrap();
    while greedy.open_session().await.is_ok() {}
    assert_eq!(reason(greedy.open_session().await), Reason::QuotaExceeded.of(Resource::Session));
    app.open_session().await.unwrap();

    let tags = (0..60).map(|tag| format!("{tag:-<255}")).collect();
    let query = Some(Query { items: vec![QueryItem { tags, ..Default::default() }] });
    let update = async |tenant: &Tenant, max_attempts| {
        let config = Some(QueueConfig { query: query.clone(), max_attempts, ..QueueConfig::default() });
        tenant
            .call::<()>(
                "Queues/CreateQueue",
                CreateQueueRequest { name: tenant.own("jobs"), config, after: None },
            )
            .await
    };
    update(&greedy, 1).await.unwrap();
    update(&app, 1).await.unwrap();

    // These appends are rejected, so the disk stays low without becoming full.
    let filler = Filler::new(&member.data_dir, RESERVE + (1 << 20));
    let identity =
        Some(append_request::Identity::Session(SessionCall { session, sequence: 1 << 30, acknowledged: 0 }));
    let request = AppendRequest { identity, ..append_of("job", 500 << 10) };
    until("writes are slowed down", || async {
        let outcomes = futures::future::join_all((0..24).map(|_| greedy.append(request.clone()))).await;
        let is_slowed =
            |failure: &Failure| failure.reason() == Reason::Backpressure && failure.message.contains("disk");
        outcomes
            .iter()
            .any(|outcome| outcome.as_ref().is_err_and(|failure| is_slowed(failure)))
            .then_some(())
            .ok_or(outcomes)
    })
    .await;

    drop(filler);
    let _filler = fill_disk(member, RESERVE - (1 << 20)).await;
    let mut updates = 0;
    while update(&greedy, 2 + updates % 2).await.is_ok() {
        updates += 1;
        assert!(u64::from(updates) * (15 << 10) < RESERVE / 8, "the budget does not end");
    }
    assert_eq!(reason(update(&greedy, 4).await), Reason::DiskFull.into());
    update(&app, 2).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn consumer_that_a_rule_has_passed_is_compacted_until_a_seek() {
    let lab = Lab::start(1, &[with_quota("app", json!({"retentionHoldSeconds": 1}))]).await;
    let (app, rules) = (lab.tenant("app", 0), json!({"rules": [{"types": ["job"], "maxAge": "1s"}]}));
    crate::history::set_retention(&lab.secured.cluster, rules).await;
    app.register("view").await.unwrap();
    app.append(append_of("job", 1)).await.unwrap();
    let subscribe = async || app.subscribe_as("view").await?.message().await.map_err(to_failure);
    let failure = until("the entry expires", || async { subscribe().await.err().ok_or(()) }).await;
    let advance = app
        .call::<()>("Consumers/AdvanceConsumer", AdvanceConsumerRequest { name: app.own("view"), index: 1 })
        .await;
    for failure in [failure, advance.unwrap_err()] {
        assert!(
            failure.reason() == Reason::Compacted
                && failure.message.contains("seek it to index 1, which skips them, and rebuild"),
            "{failure:?}"
        );
    }
    app.call::<()>("Consumers/SeekConsumer", SeekConsumerRequest { name: app.own("view"), index: Some(1) })
        .await
        .unwrap();
    subscribe().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn hold_limits_delays_and_is_reported_in_a_log_with_timers() {
    use new_entry::Due::{Delay, DueTime};
    let lab = Lab::start(1, &[with_quota("app", json!({"retentionHoldSeconds": 3_600}))]).await;
    let app = lab.tenant("app", 0);
    let append = async |due| {
        let entries = vec![NewEntry::default(), NewEntry { due: Some(due), ..NewEntry::default() }];
        app.append(AppendRequest { entries, ..AppendRequest::default() }).await
    };
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let timers = |seconds| {
        let delay = synod_proto::duration(std::time::Duration::from_secs(seconds));
        [Delay(delay), DueTime(synod_proto::timestamp((now + seconds) * 1_000_000))]
    };
    for (near, far) in timers(3_600).into_iter().zip(timers(7_200)) {
        append(near).await.unwrap();
        let failure = append(far).await.unwrap_err();
        assert!(
            failure.reason() == Reason::PermissionDenied && failure.message.contains("retentionHold"),
            "{failure:?}"
        );
    }

    // Retention now removes the entries around a job.
    crate::history::set_retention(&lab.secured.cluster, json!({"maxEntries": 1})).await;
    app.create_queue(None).await.unwrap();
    app.append(append_of("job", 1)).await.unwrap();
    until("the hold grows", || async {
        app.append(append_of("other", 1)).await.unwrap();
        let held = lab.members()[0].metric("synod_grant_retention_hold_seconds{grant=\"app\"}");
        (held >= 5).then_some(()).ok_or(held)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn running_job_appends_on_a_full_disk_without_a_receipt() {
    let lab = Lab::start(1, &[grant("app", &ALL), grant("producer", &["append"])]).await;
    let append_as_worker = async |tenant: &Tenant| {
        let ack =
            Some(Acknowledgement { queue: tenant.own("jobs"), receipts: Vec::new(), keep_leases: true });
        tenant.append(AppendRequest { ack, ..append_of("job", 1) }).await
    };
    let app = lab.tenant("app", 0);
    app.create_queue(None).await.unwrap();
    let _filler = fill_disk(&lab.members()[0], RESERVE - (1 << 20)).await;
    assert_eq!(reason(app.append(append_of("job", 1)).await), Reason::DiskFull.into());
    assert_eq!(
        append_as_worker(&lab.tenant("producer", 0)).await.unwrap_err().reason(),
        Reason::PermissionDenied
    );
    append_as_worker(&app).await.unwrap();
    assert_eq!(app.claim(9).await.unwrap().len(), 1);
}
