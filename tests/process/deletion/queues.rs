//! Jobs whose streams are deleted.

use super::*;
use crate::common::TIMEOUT;
use crate::streams::{claim_one, complete, rejection};

#[tokio::test]
async fn jobs_of_a_deleted_stream_are_cancelled() {
    let (cluster, client) = start(1).await;
    for tags in
        [&["mail:1"][..], &["mail:1"], &["mail:1"], &["mail:2", "user:7"], &["mail:1", "audit"], &["mail:3"]]
    {
        append(&client, "send", tags).await;
    }
    let queue = client.queue("mails");
    queue.create(Query::category("mail")).await.unwrap();
    seal(&cluster.members[0]).await;
    let leased = claim_one(&queue).await;
    queue.dead_letter(&[claim_one(&queue).await], "bounced").await.unwrap();
    // The queue has not scanned this one.
    append(&client, "send", &["mail:1"]).await;
    client.stream("mail:1").delete(None).await.unwrap();
    client.stream("user:7").erase(None).await.unwrap();

    assert_eq!(rejection(complete(&client, &leased).await), Reason::LeaseLost.of(Resource::Job));
    assert!(queue.jobs(Some(synod_client::JobState::Dead)).try_next().await.unwrap().is_none());
    assert_eq!(claim_one(&queue).await.entry.index, 6);
    let new = append(&client, "send", &["mail:1"]).await;
    let jobs = queue.claim(10, TIMEOUT).await.unwrap();
    assert_eq!(jobs.iter().map(|job| job.entry.index).collect::<Vec<_>>(), [new]);
}
