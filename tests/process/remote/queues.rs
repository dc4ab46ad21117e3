//! Queues belong to their grant, and neither they nor conditions reveal entries to a grant without `read`.

use super::*;
use synod_proto::v1::queues_client::QueuesClient;
use synod_proto::v1::settle_request::{Ack, Action};
use synod_proto::v1::*;

const QUEUE: &str = "billing/mail";

fn create() -> CreateQueueRequest {
    let config = Some(QueueConfig { all_entries: true, ..QueueConfig::default() });
    CreateQueueRequest { name: QUEUE.into(), config, after: None }
}

fn append(condition: Option<Condition>, ack: Option<Acknowledgement>) -> AppendRequest {
    let entries = vec![NewEntry { tags: vec!["tag".into()], ..NewEntry::default() }];
    AppendRequest { entries, conditions: Vec::from_iter(condition), ack, ..AppendRequest::default() }
}

#[track_caller]
fn assert_denied<T: std::fmt::Debug>(result: Result<T, Status>) {
    assert_eq!(failure(result).reason(), Reason::PermissionDenied);
}

#[tokio::test]
async fn queues_belong_to_their_grant() {
    let secured = SecuredCluster::start(1, &[grant("bill", &ALL), grant("billing", &ALL)]).await;
    let (bill, billing) = (secured.token("bill"), secured.token("billing"));
    let (mut log, mut queues, name) =
        (secured.log(), QueuesClient::new(secured.channel()), || QUEUE.to_owned());
    queues.create_queue(with_token(&billing, create())).await.unwrap();
    log.append(with_token(&bill, entry("job"))).await.unwrap();
    let claim = || ClaimRequest { queues: vec![name()], max: 1, ..Default::default() };
    let receipts =
        vec![queues.claim(with_token(&billing, claim())).await.unwrap().get_ref().jobs[0].receipt.clone()];
    let acknowledging =
        append(None, Some(Acknowledgement { queue: name(), receipts: receipts.clone(), keep_leases: false }));
    let settle = SettleRequest { queue: name(), receipts, action: Some(Action::Ack(Ack {})) };
    let dead = || ListJobsRequest { queue: name(), state: JobState::Dead.into(), ..Default::default() };
    let cancel =
        CancelJobsRequest { queue: name(), indexes: Vec::new(), all_dead: true, ..Default::default() };
    let all =
        || RetryJobsRequest { queue: name(), indexes: Vec::new(), all_dead: true, ..Default::default() };
    assert_denied(queues.create_queue(with_token(&bill, create())).await);
    assert_denied(queues.claim(with_token(&bill, claim())).await);
    assert_denied(queues.settle(with_token(&bill, settle)).await);
    assert_denied(
        queues.get_queue(with_token(&bill, GetQueueRequest { name: name(), consistency: None })).await,
    );
    assert_denied(queues.list_jobs(with_token(&bill, dead())).await);
    assert_denied(queues.retry_jobs(with_token(&bill, all())).await);
    assert_denied(queues.cancel_jobs(with_token(&bill, cancel)).await);
    assert_denied(
        queues.delete_queue(with_token(&bill, DeleteQueueRequest { name: name(), if_empty: false })).await,
    );
    assert_denied(log.append(with_token(&bill, acknowledging.clone())).await);
    for (token, count) in [(&bill, 0), (&billing, 1)] {
        let listed = queues.list_queues(with_token(token, ListQueuesRequest::default())).await.unwrap();
        assert_eq!(listed.get_ref().queues.len(), count);
    }

    secured.set_grants(&[grant("billing", &["append", "read"])]).await;
    assert_denied(log.append(with_token(&billing, acknowledging.clone())).await);
    secured.set_grants(&[grant("billing", &["append", "consume"])]).await;
    assert_denied(queues.create_queue(with_token(&billing, create())).await);
    assert_denied(queues.claim(with_token(&billing, claim())).await);
    assert_denied(queues.list_jobs(with_token(&billing, dead())).await);
    let condition = Condition::last_index_is(1);
    assert_denied(log.append(with_token(&billing, append(Some(condition), None))).await);
    assert_eq!(log.append(with_token(&billing, acknowledging)).await.unwrap().get_ref().first_index, 2);
}

#[tokio::test]
#[ignore = "suite: streams"]
async fn waiting_claim_gets_no_job_after_its_grant_is_revoked() {
    let secured = SecuredCluster::start(1, &[grant("billing", &ALL)]).await;
    let (billing, mut queues) = (secured.token("billing"), QueuesClient::new(secured.channel()));
    queues.create_queue(with_token(&billing, create())).await.unwrap();
    let claim = ClaimRequest {
        queues: vec![QUEUE.into()],
        max: 1,
        wait: Some(synod_proto::duration(TIMEOUT)),
        ..Default::default()
    };
    let revoke = async {
        secured.set_grants(&[grant("billing", &["consume"])]).await;
        secured.cluster.members[0].client().append("secret").await.unwrap();
    };
    assert_denied(tokio::join!(queues.claim(with_token(&billing, claim)), revoke).0);
}
