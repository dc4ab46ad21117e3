//! Locks and tables over HTTP.

use super::*;
use crate::coordination::await_waiters;

const POST: [&str; 2] = ["-X", "POST"];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn waiter_that_disconnects_is_not_given_the_lock() {
    let cluster = Cluster::start_formed(1).await;
    let (socket, lock) = (&cluster.members[0].socket, cluster.members[0].client().lock("l"));
    let acquire = "/v1/locks/l/acquire?ttl_ms=3600000&wait_ms=300000";
    assert_eq!(curl_ok(socket, acquire, &POST).await["lock"]["token"], 1);
    for version in HTTP_VERSIONS {
        let mut waiter = curl_command(socket, acquire, &[version, "-X", "POST"]).spawn().unwrap();
        await_waiters(&lock, 1).await;
        waiter.kill().await.unwrap();
        await_waiters(&lock, 0).await;
    }
    let (row, put) =
        ("/v1/tables/t/row?key=a/b&lock=l&lock_token=1", ["-X", "PUT", JSON[0], JSON[1], "-d", "{}"]);
    curl_ok(socket, row, &put).await;
    assert_eq!(curl_ok(socket, "/v1/locks/l/release?token=1", &POST).await["released"], true);
    assert_eq!(curl_ok(socket, "/v1/locks/l", &[]).await["token"], 0);
    assert_eq!(curl(socket, row, &put).await.reason(), (409, "LOCK_LOST"));
    assert_eq!(curl_ok(socket, "/v1/tables/t/row?key=a/b", &[]).await["text"], "{}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn lock_expires_in_an_idle_log() {
    let cluster = Cluster::start_formed(1).await;
    let socket = &cluster.members[0].socket;
    curl_ok(socket, "/v1/locks/l/acquire?ttl_ms=1000", &POST).await;
    let next = curl_ok(socket, "/v1/locks/l/acquire?ttl_ms=3600000&wait_ms=300000", &POST).await;
    assert_eq!((&next["acquired"], &next["lock"]["token"]), (&json!(true), &json!(2)));
}
