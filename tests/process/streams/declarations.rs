//! The requests with which the operator applies `spec.queues` and `spec.schedules`.

use super::*;
use synod_client::wire::channel;
use synod_proto::admin::v1::admin_client::AdminClient;
use synod_proto::admin::v1::{
    Backfill, JobDeclarations, PutSpecRecordRequest, QueryVersion, QueueStart, SpecRecord,
};
use synod_proto::v1;

fn schedule(name: &str, cron: &str) -> v1::PutScheduleRequest {
    let config =
        v1::ScheduleConfig { cron: cron.into(), entry: Some(Default::default()), ..Default::default() };
    v1::PutScheduleRequest { name: name.into(), config: Some(config) }
}

#[tokio::test(flavor = "multi_thread")]
async fn declarations_converge_and_keep_jobs() {
    let cluster = Cluster::start_formed(1).await;
    let client = connect(&cluster.members[0]);
    let mut admin = AdminClient::new(channel(&cluster.members[0].data_dir.join("admin.sock")).unwrap());
    let queue = create_queue(
        &client,
        QueueOptions { max_leased: Some(1), max_in_flight: Some(2_000), ..QueueOptions::default() },
    )
    .await;
    add_jobs(&client, &["unfinished"]).await;
    let items = vec![v1::QueryItem { types: vec!["mail".into(), "job".into()], ..Default::default() }];
    let config =
        Some(v1::QueueConfig { query: Some(v1::Query { items }), rate: Some(0.3), ..Default::default() });
    let mut jobs = JobDeclarations {
        cluster_id: cluster.cluster_id.as_bytes().to_vec().into(),
        queues: ["jobs", "new"]
            .map(|name| v1::CreateQueueRequest { name: name.into(), config: config.clone(), after: None })
            .into(),
        schedules: vec![schedule("invalid", "61 * * * *"), schedule("yearly", "@yearly")],
        ..Default::default()
    };
    let before = admin.check_jobs(jobs.clone()).await.unwrap().into_inner();
    assert!(before.queues.iter().chain(&before.schedules).all(|result| !result.is_current));
    let applied = admin.apply_jobs(jobs.clone()).await.unwrap().into_inner();
    assert!(applied.schedules[0].error.contains("cron"), "{applied:?}");
    assert!(
        applied.queues.iter().chain(&applied.schedules[1..]).all(|result| result.is_current),
        "{applied:?}"
    );
    let after = admin.check_jobs(jobs.clone()).await.unwrap().into_inner();
    assert_eq!((&after.queues, &after.schedules[1]), (&applied.queues, &applied.schedules[1]));

    jobs.queues[0].config = None;
    jobs.schedules.iter_mut().for_each(|schedule| schedule.config = None);
    let removed = admin.apply_jobs(jobs).await.unwrap().into_inner();
    assert_eq!((removed.queues.len(), removed.schedules.len()), (2, 0));
    assert!(client.schedules(Consistency::Linearizable).await.unwrap().is_empty());
    let status = queue.get(Consistency::Linearizable).await.unwrap();
    assert_eq!((status.backlog, status.max_leased, status.max_in_flight), (1, 0, 1_000));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_rejects_invalid_declarations_as_their_application_does() {
    let cluster = Cluster::start_formed(1).await;
    let mut admin = AdminClient::new(channel(&cluster.members[0].data_dir.join("admin.sock")).unwrap());
    create_queue(&connect(&cluster.members[0]), QueueOptions::default()).await;
    let valid = || v1::QueueConfig { query: types(&["job"]), ..Default::default() };
    let days = |days: u64| Some(synod_proto::duration(Duration::from_hours(24 * days)));
    let block = v1::OnDeadLetter::Block.into();
    let queues = [
        ("jobs", v1::QueueConfig { dead_letter_ttl: days(366), ..valid() }),
        ("ungrouped", v1::QueueConfig { max_per_group: 2, ..valid() }),
        ("blocking", v1::QueueConfig { dead_letter_ttl: days(1), on_dead_letter: block, ..valid() }),
    ];
    let jobs = JobDeclarations {
        cluster_id: cluster.cluster_id.as_bytes().to_vec().into(),
        queues: queues
            .map(|(name, config)| v1::CreateQueueRequest {
                name: name.into(),
                config: Some(config),
                after: None,
            })
            .into(),
        schedules: vec![schedule("minute", "61 * * * *"), schedule("never", "0 0 30 2 *")],
        ..Default::default()
    };
    let checked = admin.check_jobs(jobs.clone()).await.unwrap().into_inner();
    let results = Vec::from_iter(checked.queues.iter().chain(&checked.schedules));
    let reasons = ["365 days", "needs `order_by`", "BLOCK", "cron", "no tick"];
    assert_eq!(results.len(), reasons.len());
    for (result, reason) in results.into_iter().zip(reasons) {
        assert!(result.error.contains(reason), "{result:?}");
    }
    let applied = admin.apply_jobs(jobs).await.unwrap().into_inner();
    assert_eq!((applied.queues, applied.schedules), (checked.queues, checked.schedules));
}

/// An operator of 0.4.0 does not know the option, and leaves it unset.
#[tokio::test(flavor = "multi_thread")]
async fn only_a_declaration_that_names_the_dead_letter_ttl_changes_it() {
    let cluster = Cluster::start_formed(1).await;
    let client = connect(&cluster.members[0]);
    let mut admin = AdminClient::new(channel(&cluster.members[0].data_dir.join("admin.sock")).unwrap());
    let day = Some(Duration::from_hours(24));
    let queue = create_queue(&client, QueueOptions { dead_letter_ttl: day, ..QueueOptions::default() }).await;
    for (dead_letter_ttl, expected) in [(None, day), (Some(synod_proto::duration(Duration::ZERO)), None)] {
        let config = Some(v1::QueueConfig { query: types(&["job"]), dead_letter_ttl, ..Default::default() });
        let jobs = JobDeclarations {
            cluster_id: cluster.cluster_id.as_bytes().to_vec().into(),
            queues: vec![v1::CreateQueueRequest { name: "jobs".into(), config, after: None }],
            ..Default::default()
        };
        admin.apply_jobs(jobs.clone()).await.unwrap();
        assert!(admin.check_jobs(jobs).await.unwrap().into_inner().queues[0].is_current);
        assert_eq!(queue.get(Consistency::Linearizable).await.unwrap().dead_letter_ttl, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_replaces_another_only_if_it_gets_exactly_the_unfinished_jobs() {
    let cluster = Cluster::start_formed(1).await;
    let client = connect(&cluster.members[0]);
    let mut admin = AdminClient::new(channel(&cluster.members[0].data_dir.join("admin.sock")).unwrap());
    let old = create_queue(&client, QueueOptions::default()).await;
    add_jobs(&client, &["first", "second", "third"]).await;
    let (first, second) = (claim_one(&old).await, claim_one(&old).await);
    old.ack(&[&second]).await.unwrap();
    old.release(&[&first]).await.unwrap();

    let items = vec![v1::QueryItem { types: vec!["job".into()], ..Default::default() }];
    let config = Some(v1::QueueConfig { query: Some(v1::Query { items }), ..Default::default() });
    let start = QueueStart { source: "jobs".into(), replaces_source: true, confirmed: false };
    let jobs = JobDeclarations {
        cluster_id: cluster.cluster_id.as_bytes().to_vec().into(),
        queues: vec![v1::CreateQueueRequest { name: "new".into(), config, after: None }],
        starts: [("new".into(), start)].into(),
        ..Default::default()
    };
    let preview = admin.check_jobs(jobs.clone()).await.unwrap().into_inner().previews["new"];
    assert_eq!(
        (preview.matching, preview.jobs, preview.is_exact),
        (3, 3, false),
        "the second job would repeat"
    );
    assert!(!admin.apply_jobs(jobs.clone()).await.unwrap().into_inner().queues[0].is_current);

    old.ack(&[&claim_one(&old).await]).await.unwrap();
    assert!(admin.apply_jobs(jobs).await.unwrap().into_inner().queues[0].is_current);
    assert_eq!(claim_one(&client.queue("new")).await.entry.index, 3);
    assert!(old.claim(1, Duration::ZERO).await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_spec_record_is_replaced_only_by_its_next_version() {
    let cluster = Cluster::start_formed(1).await;
    let mut admin = AdminClient::new(channel(&cluster.members[0].data_dir.join("admin.sock")).unwrap());
    for (version, data, is_accepted) in
        [(1, "a", true), (1, "a", true), (1, "b", false), (3, "b", false), (2, "b", true)]
    {
        let record = Some(SpecRecord { version, data: data.into() });
        let request =
            PutSpecRecordRequest { cluster_id: cluster.cluster_id.as_bytes().to_vec().into(), record };
        assert_eq!(admin.put_spec_record(request).await.is_ok(), is_accepted, "{version} {data}");
    }
}

fn types(names: &[&str]) -> Option<v1::Query> {
    let types = names.iter().map(|name| (*name).to_owned()).collect();
    Some(v1::Query { items: vec![v1::QueryItem { types, ..Default::default() }] })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backfill_delivers_the_missed_jobs_and_timers_once() {
    const MISSED: u64 = 1_100;
    let cluster = Cluster::start_formed(1).await;
    let client = connect(&cluster.members[0]);
    let mut admin = AdminClient::new(channel(&cluster.members[0].data_dir.join("admin.sock")).unwrap());
    let queue = create_queue(&client, QueueOptions::default()).await;
    let sms = || NewEntry::new("text").event_type("sms");
    let append = async |entries| client.append_entries(entries, AppendOptions::default()).await.unwrap();
    // The first entry is older than the declaration.
    append(vec![sms(), sms().delay(Duration::from_millis(100)), sms().delay(Duration::from_hours(1))]).await;
    for _ in 0..MISSED / 100 {
        append(vec![sms(); 100]).await;
    }
    // The queue passes them in both lanes.
    let job = || NewEntry::new("mail").event_type("job");
    append(vec![job(), job().delay(Duration::from_millis(200))]).await;
    for _ in 0..2 {
        queue.ack(&[&claim_one(&queue).await]).await.unwrap();
    }

    let lease = Some(synod_proto::duration(Duration::from_hours(1)));
    let config = Some(v1::QueueConfig { query: types(&["job", "sms"]), lease, ..Default::default() });
    let queries = vec![QueryVersion { after: 1, query: types(&["job", "sms"]) }];
    let jobs = JobDeclarations {
        cluster_id: cluster.cluster_id.as_bytes().to_vec().into(),
        queues: vec![v1::CreateQueueRequest { name: "jobs".into(), config, after: None }],
        backfills: [("jobs".into(), Backfill { queries, placeholders: Vec::new() })].into(),
        ..Default::default()
    };
    // The second round is the retry of an operator that has missed the response.
    for expected in [Vec::from_iter([2].into_iter().chain(4..4 + MISSED)), Vec::new()] {
        loop {
            let result = admin.apply_jobs(jobs.clone()).await.unwrap().into_inner().queues.remove(0);
            assert_eq!(result.error, "");
            if result.is_current {
                break;
            }
        }
        let status = queue.get(Consistency::Linearizable).await.unwrap();
        assert_eq!((status.backlog, status.scheduled), (expected.len() as u64, 1));
        let mut delivered = Vec::new();
        while delivered.len() < expected.len() {
            let claimed = queue.claim(500, TIMEOUT).await.unwrap();
            queue.ack(&Vec::from_iter(&claimed)).await.unwrap();
            delivered.extend(claimed.iter().map(|job| job.entry.index));
        }
        assert_eq!(delivered, expected);
    }
}
