//! A queue loses no job while its grant changes.

use super::categories::{claim_indexes, limited, tagged};
use super::*;
use serde_json::json;
use std::time::Duration;

/// Returns a new client of `shop`, once that is the only grant and has these categories.
async fn shop_with(secured: &SecuredCluster, categories: &[&str]) -> Tenant {
    secured.set_grants(&[limited(categories)]).await;
    Tenant::connect(secured, "shop")
}

/// A client of the same queue on the member's own socket.
fn on_socket(secured: &SecuredCluster) -> Tenant {
    let channel = synod_client::wire::channel(&secured.cluster.members[0].socket).unwrap();
    Tenant { channel, ..Tenant::connect(secured, "shop") }
}

/// Changes the query, and gives each job one long attempt.
async fn select_type(tenant: &Tenant, r#type: &str) -> Outcome<()> {
    let lease = Some(synod_proto::duration(TIMEOUT * 60));
    let config = Some(QueueConfig { query: of_type(r#type), max_attempts: 1, lease, ..Default::default() });
    tenant
        .call(
            "Queues/UpdateQueue",
            UpdateQueueRequest { name: tenant.own("jobs"), config, ..Default::default() },
        )
        .await
}

async fn requeue_and_claim(tenant: &Tenant) -> Vec<u64> {
    let all = RetryJobsRequest {
        queue: tenant.own("jobs"),
        indexes: Vec::new(),
        all_dead: true,
        ..Default::default()
    };
    tenant.call::<()>("Queues/RetryJobs", all).await.unwrap();
    let mut indexes = claim_indexes(tenant, 9).await;
    indexes.sort_unstable();
    indexes
}

#[tokio::test]
async fn member_with_the_former_access_file_skips_no_job_of_the_grant() {
    let secured = SecuredCluster::start(1, &[limited(&["order", "refund", "outbox"])]).await;
    let shop = Tenant::connect(&secured, "shop");
    shop.create_queue(None).await.unwrap();
    select_type(&shop, "job").await.unwrap();
    let timer = |tag| {
        let mut request = tagged(&[tag]);
        request.entries[0].due =
            Some(new_entry::Due::Delay(synod_proto::duration(Duration::from_millis(200))));
        request
    };
    shop.append(tagged(&["refund:1"])).await.unwrap();
    shop.append(timer("refund:2")).await.unwrap();
    // Neither the entry of another client is a job, nor one in a category that the grant only writes.
    on_socket(&secured).append(tagged(&["salary:1"])).await.unwrap();
    shop.append(tagged(&["outbox:1"])).await.unwrap();
    shop.append(timer("order:1")).await.unwrap();

    // The member now has the log and the file of one that the change has not reached.
    let mut former = limited(&["order"]);
    former["categories"]["append"] = json!(["order", "outbox"]);
    secured.set_grants(&[former]).await;
    let shop = Tenant::connect(&secured, "shop");
    let claimed = until("the last timer is due", || async {
        let indexes = claim_indexes(&shop, 9).await;
        if indexes.is_empty() { Err("no job") } else { Ok(indexes) }
    });
    assert_eq!(claimed.await, [5]);

    let shop = shop_with(&secured, &["order", "refund", "outbox", "salary"]).await;
    assert_eq!(requeue_and_claim(&shop).await, [1, 2]);
}

#[tokio::test]
async fn oldest_query_is_kept_for_jobs_that_the_grant_may_not_read() {
    let secured = SecuredCluster::start(1, &[limited(&["order", "refund"])]).await;
    let shop = Tenant::connect(&secured, "shop");
    shop.create_queue(None).await.unwrap();
    shop.append(tagged(&["refund:1"])).await.unwrap();
    for version in 1..synod_log::limits::QUEUE_QUERIES {
        select_type(&shop, &format!("job-{version}")).await.unwrap();
    }

    secured.set_grants(&[]).await;
    assert_eq!(reason(select_type(&on_socket(&secured), "last").await), Reason::PermissionDenied.into());

    let shop = shop_with(&secured, &["order"]).await;
    assert_eq!(reason(select_type(&shop, "last").await), Reason::Invalid.into());
    assert!(claim_indexes(&shop, 9).await.is_empty());
    assert_eq!(reason(select_type(&shop, "last").await), Reason::Invalid.into());

    assert_eq!(requeue_and_claim(&shop_with(&secured, &["refund"]).await).await, [1]);
}

#[tokio::test]
async fn member_with_an_older_access_file_skips_no_job_of_other_clients() {
    let before_the_change = std::time::SystemTime::now();
    let mut secured = SecuredCluster::start(1, &[limited(&["order", "refund"])]).await;
    let shop = Tenant::connect(&secured, "shop");
    shop.create_queue(None).await.unwrap();
    select_type(&shop, "job").await.unwrap();
    on_socket(&secured).append(tagged(&["refund:1"])).await.unwrap();
    assert_eq!(claim_indexes(&shop, 9).await, [1]);

    // A restart does not make the older file count as newer.
    secured.set_grants_at(&[limited(&["order"])], before_the_change).await;
    secured.cluster.members[0].terminate();
    secured.cluster.members[0].start();
    secured.cluster.members[0].ready().await;
    on_socket(&secured).append(tagged(&["refund:1"])).await.unwrap();
    on_socket(&secured).append(tagged(&["order:1"])).await.unwrap();
    assert_eq!(reason(on_socket(&secured).claim(9).await), Reason::Behind.into());

    let shop = shop_with(&secured, &["order", "refund"]).await;
    assert_eq!(claim_indexes(&shop, 9).await, [2, 3]);
}

#[tokio::test]
async fn job_policies_reach_no_further_than_the_grant() {
    let mut grant = limited(&["order", "audit"]);
    grant["categories"]["append"] = json!(["order"]);
    let secured = SecuredCluster::start(1, &[grant]).await;
    let (shop, local) = (Tenant::connect(&secured, "shop"), on_socket(&secured));
    let report_deaths = |name| {
        let config = Some(QueueConfig { dead_letter_type: Some("failed".into()), ..Default::default() });
        shop.call::<()>(
            "Queues/UpdateQueue",
            UpdateQueueRequest { name: shop.own(name), config, ..Default::default() },
        )
    };
    let query =
        Some(Query { items: vec![QueryItem { categories: vec!["audit".into()], ..Default::default() }] });
    let config = Some(QueueConfig { query, ..Default::default() });
    local
        .call::<()>(
            "Queues/CreateQueue",
            CreateQueueRequest { name: shop.own("declared"), config, after: None },
        )
        .await
        .unwrap();
    assert_eq!(reason(report_deaths("declared").await), Reason::PermissionDenied.into());

    let name = || shop.own("jobs");
    shop.create_queue(None).await.unwrap();
    report_deaths("jobs").await.unwrap();
    local.append(tagged(&["order:1", "audit:1", "salary:1"])).await.unwrap();
    local.append(tagged(&["salary:2"])).await.unwrap();
    let claim_from = |names: Vec<String>| {
        shop.call::<ClaimResponse>("Queues/Claim", ClaimRequest { queues: names, ..Default::default() })
    };
    assert_eq!(reason(claim_from(vec![name(), "other/jobs".into()]).await), Reason::PermissionDenied.into());
    let list = ListJobsRequest { queue: name(), stream: "salary:1".into(), ..Default::default() };
    assert_eq!(reason(shop.call::<()>("Queues/ListJobs", list).await), Reason::PermissionDenied.into());

    let receipts = vec![claim_from(vec![name()]).await.unwrap().jobs.remove(0).receipt];
    let action = Some(settle_request::Action::DeadLetter(Default::default()));
    shop.call::<()>("Queues/Settle", SettleRequest { queue: name(), receipts, action }).await.unwrap();
    shop.call::<()>(
        "Queues/CancelJobs",
        CancelJobsRequest { queue: name(), indexes: Vec::new(), all_dead: true, ..Default::default() },
    )
    .await
    .unwrap();
    let read = ReadRequest { from: 3, ..Default::default() };
    assert_eq!(local.call::<ReadResponse>("Log/Read", read).await.unwrap().entries[0].tags, ["order:1"]);
    for (index, outcome) in [(1, JobOutcome::Dead), (2, JobOutcome::Unknown)] {
        let get = GetJobRequest { queue: name(), index, consistency: None };
        assert_eq!(shop.call::<GetJobResponse>("Queues/GetJob", get).await.unwrap().outcome(), outcome);
    }
}

#[tokio::test]
async fn claim_id_is_bound_to_its_grant() {
    let secured = SecuredCluster::start(1, &[grant("shop", &ALL), grant("rival", &ALL)]).await;
    let [shop, rival] = ["shop", "rival"].map(|name| Tenant::connect(&secured, name));
    for tenant in [&shop, &rival] {
        tenant.create_queue(None).await.unwrap();
        select_type(tenant, "job").await.unwrap();
    }
    shop.append(append_of("job", 1)).await.unwrap();
    let claim = async |tenant: &Tenant, cancel| {
        let request = ClaimRequest {
            queues: vec![tenant.own("jobs")],
            id: "same".into(),
            cancel,
            ..Default::default()
        };
        let jobs = tenant.call::<ClaimResponse>("Queues/Claim", request).await.unwrap().jobs;
        Vec::from_iter(jobs.into_iter().map(|job| job.receipt))
    };
    let receipts = claim(&shop, false).await;
    assert_eq!(receipts.len(), 1);

    // The rival gets the job of its own queue. A client of the same queue gets nothing.
    for (other, jobs) in [(&rival, 1), (&on_socket(&secured), 0)] {
        assert_eq!(claim(other, false).await.len(), jobs);
        claim(other, true).await;
        assert_eq!(claim(&shop, false).await, receipts);
    }
    claim(&shop, true).await;
    assert_eq!(claim_indexes(&shop, 9).await, [1]);
}
