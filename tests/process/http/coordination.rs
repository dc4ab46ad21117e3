//! Locks and tables over HTTP.

use super::*;
use crate::coordination::{await_waiters, lasting};

const POST: [&str; 2] = ["-X", "POST"];

/// Acquires a lock for an hour, as the holder `first`.
async fn hold(socket: &std::path::Path, name: &str) {
    let response = curl_ok(socket, &format!("/v1/locks/{name}/acquire?holder=first"), &POST).await;
    let renew = format!("/v1/locks/{name}/renew?ttl_ms=3600000&token={}", response["lock"]["token"]);
    assert_eq!(curl_ok(socket, &renew, &POST).await["ttl_ms"], 3_600_000);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn waiter_whose_timeout_has_passed_is_not_given_the_lock() {
    let cluster = Cluster::start_formed(1).await;
    let (socket, lock) = (&cluster.members[0].socket, cluster.members[0].client().lock("l"));
    assert_eq!(curl(socket, "/v1/locks/l/acquire?ttl_ms=15001", &POST).await.reason(), (400, "INVALID"));
    hold(socket, "l").await;
    let waiting =
        curl_ok(socket, "/v1/locks/l/acquire?holder=gone&keep_waiting=true&timeout_ms=4000", &POST).await;
    assert_eq!((&waiting["lock"], &waiting["held_by"]["waiters"]), (&json!(null), &json!(1)));
    await_waiters(&lock, 0).await;
    let (row, put) =
        ("/v1/tables/t/row?key=a/b&lock.name=l&lock.token=1", ["-X", "PUT", JSON[0], JSON[1], "-d", "{}"]);
    curl_ok(socket, row, &put).await;
    assert_eq!(curl_ok(socket, "/v1/locks/l/release?token=1", &POST).await["released"], true);
    assert_eq!(curl_ok(socket, "/v1/locks/l", &[]).await["lock"]["token"], 0);
    assert_eq!(curl(socket, row, &put).await.reason(), (409, "LEASE_LOST/LOCK"));
    assert_eq!(curl_ok(socket, "/v1/tables/t/rows?keys=a/b", &[]).await["rows"][0]["text"], "{}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn acquisition_that_is_chosen_after_its_timeout_expires() {
    let cluster = Cluster::start_formed(3).await;
    let leader = cluster.leader().await;
    let followers = [1, 2].map(|offset| &cluster.members[(leader + offset) % 3]);
    let socket = &cluster.members[leader].socket;
    followers.iter().for_each(|member| member.pause());
    let response = curl(socket, "/v1/locks/l/acquire?ttl_ms=1000&timeout_ms=300", &POST).await;
    // The second if this machine is so slow that the leader has stepped down by then.
    assert!(matches!(response.reason().1, "OUTCOME_UNKNOWN" | "NO_LEADER"), "{:?}", response.reason());
    followers.iter().for_each(|member| member.signal(rustix::process::Signal::CONT));
    let lock = crate::streams::connect(&cluster.members[leader]).lock("l");
    assert!(lock.try_acquire(lasting("next"), TIMEOUT).await.unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn request_whose_waiter_was_removed_or_replaced_gets_the_lock() {
    let cluster = Cluster::start_formed(1).await;
    let (socket, lock) = (&cluster.members[0].socket, cluster.members[0].client().lock("l"));
    let acquire = "/v1/locks/l/acquire?holder=second&wait_ms=300000&timeout_ms=300000";
    for is_replaced in [false, true] {
        hold(socket, "l").await;
        let other_attempts = async {
            await_waiters(&lock, 1).await;
            // This removes the waiter, as a delayed earlier attempt can.
            curl_ok(socket, "/v1/locks/l/release?holder=second", &POST).await;
            let attempt = is_replaced.then(|| curl_command(socket, acquire, &POST).spawn().unwrap());
            await_waiters(&lock, is_replaced.into()).await;
            curl_ok(socket, "/v1/locks/l/release?holder=first", &POST).await;
            if let Some(mut attempt) = attempt {
                attempt.wait().await.unwrap();
            }
        };
        let waiting = tokio::time::timeout(TIMEOUT, curl_ok(socket, acquire, &POST));
        let response = tokio::join!(waiting, other_attempts).0.unwrap();
        assert_eq!(response["acquired"], true);
        curl_ok(socket, "/v1/locks/l/release?holder=second", &POST).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn lock_expires_in_an_idle_log() {
    let cluster = Cluster::start_formed(1).await;
    let socket = &cluster.members[0].socket;
    curl_ok(socket, "/v1/locks/l/acquire?ttl_ms=1000", &POST).await;
    let next = curl_ok(socket, "/v1/locks/l/acquire", &["-d", r#"{"wait_ms": 300000}"#]).await;
    assert_eq!((&next["acquired"], &next["lock"]["token"]), (&json!(true), &json!(2)));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn holders_with_a_prefix_come_as_events() {
    let cluster = Cluster::start_formed(1).await;
    let socket = &cluster.members[0].socket;
    for name in ["s1", "t1"] {
        hold(socket, name).await;
    }
    assert_eq!(curl_ok(socket, "/v1/locks?prefix=t", &[]).await["locks"][0]["name"], "t1");
    let mut events = Events::open(socket, "/v1/lock-changes?prefix=s", &[]);
    for expected in ["restart", "acquired", "complete"] {
        assert_eq!(events.next().await.unwrap().0, expected);
    }
    curl_ok(socket, "/v1/locks/s1/release?token=1", &POST).await;
    let (event, lock) = loop {
        if let Some(change) = Some(events.next().await.unwrap()).filter(|(event, _)| event != "complete") {
            break change;
        }
    };
    assert_eq!((event.as_str(), &lock["name"]), ("ended", &json!("s1")));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn two_rows_change_only_at_their_versions() {
    let cluster = Cluster::start_formed(1).await;
    let socket = &cluster.members[0].socket;
    let absent = |stream| json!({"stream": stream});
    let body =
        json!({"entries": [{"text": "x", "tags": ["t:b"]}], "conditions": [absent("t:a"), absent("t:b")]})
            .to_string();
    let arguments = [JSON[0], JSON[1], "-d", &body];
    curl_ok(socket, "/v1/entries", &arguments).await;
    assert_eq!(curl(socket, "/v1/entries", &arguments).await.reason().1, "CONDITION_FAILED");
}
