//! Pages and subscriptions that a deletion overtakes.

use super::*;
use crate::history::administer;

const DELETE: [&str; 2] = ["-X", "DELETE"];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn pages_of_a_stream_restart_only_if_it_has_ended() {
    let cluster = Cluster::start_formed(1).await;
    let socket = &cluster.members[0].socket;
    let get = async |query: &str| curl_ok(socket, &format!("/v1/streams/cart:1?limit=1&{query}"), &[]).await;
    for path in ["/v1/streams/cart:1?tags=user:1", "/v1/streams/cart:1"] {
        curl_ok(socket, path, &["-d", "old"]).await;
    }
    curl_ok(socket, "/v1/streams/user:1?erase=true", &DELETE).await;
    administer(&cluster, &["admin", "purge", "--timeout=60s"]).await;
    let first = get("").await;
    let continuation = format!("position={}", first["position"].as_str().unwrap());
    assert_eq!(get(&continuation).await["entries"][0]["index"], 2);
    curl_ok(socket, "/v1/streams/cart:1", &DELETE).await;
    curl_ok(socket, "/v1/streams/cart:1", &["-d", "new"]).await;
    assert_eq!(get(&continuation).await["entries"][0]["text"], "old", "all pages show one state");
    for queries in [&["from=2"][..], &["from=2", &continuation]] {
        for query in queries {
            let stale = curl(socket, &format!("/v1/streams/cart:1?{query}"), &[]).await;
            assert_eq!(
                (stale.reason(), &stale.body["can_reload"]),
                ((410, "COMPACTED"), &json!(true)),
                "{query}"
            );
        }
        assert_eq!(get("").await["entries"][0]["text"], "new");
        administer(&cluster, &["admin", "purge", "--timeout=60s"]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn subscription_resumes_only_if_it_has_missed_no_tombstone() {
    let cluster = Cluster::start_formed(1).await;
    let socket = &cluster.members[0].socket;
    let follow = async |arguments: &[&str]| {
        let output =
            curl_command(socket, "/v1/entries/stream?categories=cart&tail=true", arguments).output().await;
        String::from_utf8(output.unwrap().stdout).unwrap()
    };
    let after_first_event = async || {
        let events = follow(&[]).await;
        format!("Last-Event-ID: {}", events.lines().find_map(|line| line.strip_prefix("id: ")).unwrap())
    };
    for path in ["/v1/streams/cart:1", "/v1/streams/cart:2"] {
        curl_ok(socket, path, &["-d", "x"]).await;
    }
    let before_deletion = after_first_event().await;
    curl_ok(socket, "/v1/streams/cart:1", &DELETE).await;
    administer(&cluster, &["admin", "purge", "--timeout=60s"]).await;
    assert!(follow(&["-H", &before_deletion]).await.contains("COMPACTED"));
    assert!(follow(&["-H", &after_first_event().await]).await.contains("event: end"));
}
