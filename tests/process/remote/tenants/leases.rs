//! What a client holds does not end because of its other requests, or of another client on its connection.

use super::*;
use crate::remote::{SEPARATE, claims, now, stream_failure};
use futures::future::join_all;
use serde_json::json;
use subscribe_request::Start;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn exhausted_rates_delay_no_renewal() {
    let mut limited = grant("app", &SEPARATE);
    let lab = Lab::start(1, std::slice::from_ref(&limited)).await;
    let app = lab.tenant("app", 0);
    app.register("view").await.unwrap();
    app.create_queue(None).await.unwrap();
    let index = app.append(append_of("job", 1)).await.unwrap().last_index;
    let receipts = vec![app.claim(1).await.unwrap().remove(0).receipt];
    let token = app.acquire(app.own("lock")).await.unwrap();
    limited["quota"] = json!({"requestsPerSecond": 1, "bytesPerSecond": 1});
    lab.secured.set_grants(&[limited]).await;

    app.append(append_of("", 1_000)).await.unwrap();
    app.acquire_briefly(app.own("another")).await.unwrap();
    let floods = ["Log/Tail", "Locks/AcquireLock", "Queues/Settle"]
        .map(|rpc| join_all((0..100).map(|_| app.call::<()>(rpc, ()))));
    for outcomes in join_all(floods).await {
        assert!(
            outcomes
                .into_iter()
                .filter_map(Result::err)
                .any(|failure| failure.reason() == Reason::QuotaExceeded)
        );
    }
    let throttled = || lab.members()[0].metric("synod_grant_throttled_total{grant=\"app\"}");
    let before = throttled();
    let renew = RenewLockRequest { name: app.own("lock"), token, ttl: None, value: None };
    let action = Some(settle_request::Action::Extend(Default::default()));
    app.call::<()>("Locks/RenewLock", renew.clone()).await.unwrap();
    app.call::<()>("Queues/Settle", SettleRequest { queue: app.own("jobs"), receipts, action })
        .await
        .unwrap();
    app.call::<()>("Consumers/AdvanceConsumer", AdvanceConsumerRequest { name: app.own("view"), index })
        .await
        .unwrap();
    assert_eq!(throttled(), before);

    // Renewals are limited too.
    let renewals = join_all((0..20).map(|_| app.call::<()>("Locks/RenewLock", renew.clone()))).await;
    assert_eq!(renewals.into_iter().find_map(Result::err).unwrap().reason(), Reason::QuotaExceeded);
}

/// Returns a subscription that has caught up.
async fn follow(tenant: &Tenant) -> tonic::Streaming<SubscribeResponse> {
    let mut stream = tenant.subscribe(Start::Now(Now {})).await.unwrap();
    stream.message().await.unwrap();
    stream
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn token_ends_only_its_own_streams_on_a_shared_connection() {
    let lab = Lab::start(1, &["narrowed", "revoked", "stays"].map(|name| grant(name, &ALL))).await;
    let stays = lab.tenant("stays", 0);
    let sharing = |token| Tenant { token, ..stays.clone() };
    let mut unaffected = follow(&stays).await;

    let mut revoked = follow(&sharing(lab.secured.token("revoked"))).await;
    lab.secured.set_grants(&["narrowed", "stays"].map(|name| grant(name, &ALL))).await;
    assert_eq!(stream_failure(&mut revoked).await.reason(), Reason::PermissionDenied);

    let mut expiring = claims("stays");
    expiring["exp"] = json!(now() + 5);
    let mut expired = follow(&sharing(lab.secured.signer.sign(&expiring).unwrap())).await;
    assert_eq!(stream_failure(&mut expired).await.kind(), Reason::Interrupted.of(Resource::Token));

    let (narrowed, mut narrow_grant) = (sharing(lab.secured.token("narrowed")), grant("narrowed", &ALL));
    let mut changed = follow(&narrowed).await;
    narrow_grant["categories"] = json!({"read": ["order"]});
    lab.secured.set_grants(&[narrow_grant.clone(), grant("stays", &ALL)]).await;
    assert_eq!(stream_failure(&mut changed).await.kind(), Reason::Interrupted.of(Resource::Token));
    narrowed.append(append_of("", 1)).await.unwrap();
    while unaffected.message().await.unwrap().unwrap().entries.is_empty() {}

    // A client that has resumed with the same token keeps the connection open by itself.
    let mut resumed = follow(&narrowed).await;
    lab.secured.set_grants(&[narrow_grant]).await;
    assert_eq!(stream_failure(&mut unaffected).await.reason(), Reason::PermissionDenied);
    let mut order = append_of("", 1);
    order.entries[0].tags.push("order:1".into());
    narrowed.append(order).await.unwrap();
    while resumed.message().await.unwrap().unwrap().entries.is_empty() {}
}
