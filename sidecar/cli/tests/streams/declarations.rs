//! The requests with which the operator applies `spec.queues` and `spec.schedules`.

use super::*;
use synod_client::wire::channel;
use synod_proto::admin::v1::JobDeclarations;
use synod_proto::admin::v1::admin_client::AdminClient;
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
    let items = vec![v1::QueryItem { types: vec!["mail".into(), "job".into()], tags: Vec::new() }];
    let config =
        Some(v1::QueueConfig { query: Some(v1::Query { items }), rate: Some(0.3), ..Default::default() });
    let mut jobs = JobDeclarations {
        cluster_id: cluster.cluster_id.as_bytes().to_vec().into(),
        queues: ["jobs", "new"]
            .map(|name| v1::CreateQueueRequest { name: name.into(), config: config.clone(), after: None })
            .into(),
        schedules: vec![schedule("invalid", "61 * * * *"), schedule("yearly", "@yearly")],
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
    assert_eq!((status.backlog, status.max_leased, status.max_in_flight), (1, 0, 2_000));
}
