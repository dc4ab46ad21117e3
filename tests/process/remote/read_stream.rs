//! The client port sees a read stream once, but its rules hold for every batch.

use super::*;
use crate::read_stream::{ReadStream, load};

#[tokio::test]
async fn no_batch_is_served_after_a_revocation() {
    let secured = SecuredCluster::start(1, &[grant("app", &ALL)]).await;
    let mut stream = ReadStream::open(&mut secured.log(), Some(&secured.token("app"))).await;
    assert_eq!(stream.exchange(load(1)).await.failure, None);
    secured.set_grants(&[grant("app", &["append"])]).await;
    assert_eq!(stream.next().await.unwrap_err().reason(), Reason::PermissionDenied);
}

#[tokio::test]
async fn each_batch_counts_against_the_quota() {
    let mut limited = grant("app", &ALL);
    limited["quota"] = json!({"requestsPerSecond": 1});
    let secured = SecuredCluster::start(1, &[limited]).await;
    let mut stream = ReadStream::open(&mut secured.log(), Some(&secured.token("app"))).await;
    (0..100).for_each(|id| stream.send(load(id)));
    let mut reasons = Vec::new();
    for _ in 0..100 {
        reasons.push(stream.next().await.unwrap().failure.map(|failure| failure.reason()));
    }
    assert!(reasons.contains(&None) && reasons.contains(&Some(Reason::QuotaExceeded)), "{reasons:?}");
}

#[tokio::test]
async fn an_idle_stream_ends_with_a_transient_failure_before_its_token() {
    let secured = SecuredCluster::start(1, &[grant("app", &ALL)]).await;
    let mut short = claims("app");
    short["exp"] = (now() + 4).into();
    let mut stream = ReadStream::open(&mut secured.log(), Some(&secured.signer.sign(&short).unwrap())).await;
    assert_eq!(stream.next().await.unwrap_err().kind(), Reason::Interrupted.of(Resource::Token));
}
