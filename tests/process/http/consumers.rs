//! Consumers, trimming, inactive members, and responses that are not read.

use super::*;
use crate::common::{Member, stderr};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn consumers_block_trimming_and_trims_are_reported() {
    let cluster = Cluster::start_formed(1).await;
    let socket = &cluster.members[0].socket;
    let many = json!({"entries": vec![json!({"text": "x"}); 50]}).to_string();
    for _ in 0..2 {
        curl_ok(socket, "/v1/entries", &[JSON[0], JSON[1], "-d", &many]).await;
    }
    let name = "/v1/consumers/a%2Fb%20c";
    for version in HTTP_VERSIONS {
        let response = curl(socket, "/v1/consumers/nobody/advance?index=1", &[version, "-X", "POST"]).await;
        assert_eq!(response.reason(), (404, "NOT_FOUND/CONSUMER"));
        let response = curl(socket, "/v1/consumers/nobody", &[version]).await;
        assert_eq!(response.reason(), (404, "NOT_FOUND/CONSUMER"));
    }
    let registered = |created| json!({"index": 0, "created": created, "lag": 100});
    assert_eq!(curl_ok(socket, name, &["-X", "PUT"]).await, registered(true));
    assert_eq!(curl_ok(socket, name, &["-X", "PUT"]).await, registered(false));
    // An advance never moves it back; a seek does.
    for (verb, requested, index) in
        [("advance", 60, 60), ("advance", 7, 60), ("seek", 7, 7), ("seek", 60, 60)]
    {
        let moved = curl_ok(socket, &format!("{name}/{verb}?index={requested}"), &["-X", "POST"]).await;
        assert_eq!(moved, json!({"index": index, "lag": 100 - index}));
    }
    let put = curl_ok(socket, &format!("{name}?expiry_ms=60000"), &["-X", "PUT"]).await;
    assert_eq!(put, json!({"index": 60, "created": false, "lag": 40}));
    assert_eq!(curl_ok(socket, name, &[]).await["consumer"]["expiry_ms"], 60_000);
    curl_ok(socket, &format!("{name}?expiry_ms=0"), &["-X", "PUT"]).await;
    let consumer = json!({"name": "a/b c", "index": 60, "lag": 40});
    assert_eq!(curl_ok(socket, name, &[]).await["consumer"], consumer);
    let all = curl_ok(socket, "/v1/consumers", &[]).await;
    assert_eq!(all, json!({"consumers": [consumer], "first_index": 1, "last_index": 100}));
    for (path, arguments, status, reason) in [
        ("/advance?index=101", &["-X", "POST"][..], 409, "BEYOND_TAIL"),
        ("?index=101", &["-X", "PUT"], 409, "BEYOND_TAIL"),
        ("?index=x", &["-X", "PUT"], 400, "INVALID"),
        ("?expiry_ms=9999", &["-X", "PUT"], 400, "INVALID"),
        ("/seek?index=101", &["-X", "POST"], 409, "BEYOND_TAIL"),
        ("/seek", &["-X", "POST"], 400, "INVALID"),
        ("x/seek?index=1", &["-X", "POST"], 404, "NOT_FOUND/CONSUMER"),
        ("?index=1", &["-X", "POST"], 405, "INVALID"),
        ("/x", &["-X", "PUT"], 404, "INVALID"),
        ("%ff", &["-X", "PUT"], 400, "INVALID"),
        ("%0a", &["-X", "PUT"], 400, "INVALID"),
    ] {
        let response = curl(socket, &format!("{name}{path}"), arguments).await;
        assert_eq!(response.reason(), (status, reason), "{path} {arguments:?}");
    }
    let output = cluster.members[0].admin(&["settings", "--retain-entries", "1"]);
    assert!(output.status.success(), "{}", stderr(&output));
    let first = until("the log is trimmed", || async {
        let appended = curl_ok(socket, "/v1/entries", &[JSON[0], JSON[1], "-d", &many]).await;
        curl_ok(socket, &format!("{name}/advance?index={}", appended["first_index"]), &["-X", "POST"]).await;
        let first = curl_ok(socket, "/v1/tail", &[]).await["first_index"].as_u64().unwrap();
        if first > 1 { Ok(first) } else { Err(first) }
    })
    .await;
    let position = curl_ok(socket, name, &[]).await["consumer"]["index"].as_u64().unwrap();
    assert!(first <= position, "{first} {position}");
    for path in ["/v1/entries?from=1", "/v1/entries/stream?from=1"] {
        let response = curl(socket, path, &[]).await;
        assert_eq!(response.reason(), (410, "COMPACTED"), "{path}");
        assert!(response.body["first_index"].as_u64().unwrap() >= first, "{response:?}");
    }
    let page = curl_ok(socket, "/v1/entries?limit=1", &[]).await;
    // The log is trimmed further.
    let index = page["entries"][0]["index"].as_u64().unwrap();
    let now = curl_ok(socket, "/v1/tail", &[]).await["first_index"].as_u64().unwrap();
    assert!((first..=now).contains(&index), "{page}");
    assert_eq!(curl_ok(socket, name, &["-X", "DELETE"]).await, json!({}));
    assert_eq!(curl_ok(socket, name, &["-X", "DELETE"]).await, json!({}));
    assert_eq!(curl(socket, name, &[]).await.reason(), (404, "NOT_FOUND/CONSUMER"));
    assert_eq!(curl_ok(socket, "/v1/checkpoints", &[]).await, json!({"checkpoints": []}));
}

/// docs: reference/api.md, "With curl": a stream has the same beginnings and ends as over gRPC, and says that it ended.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_stream_goes_from_a_position_to_an_end() {
    let cluster = Cluster::start_formed(1).await;
    let socket = &cluster.members[0].socket;
    for text in ["a", "b", "c", "d"] {
        curl_ok(socket, "/v1/entries", &["-d", text]).await;
    }
    curl_ok(socket, "/v1/consumers/billing?index=2", &["-X", "PUT"]).await;
    let read = async |path: &str, arguments: &[&str]| {
        let mut events = Events::open(socket, &format!("/v1/entries/stream?{path}"), arguments);
        let mut ids = Vec::new();
        while let Some((id, _)) = events.next().await {
            ids.push(id);
        }
        ids.join(" ")
    };
    for (path, ids) in [
        ("tail=true", "1 2 3 4 end"),
        ("from=2&until=3", "2 3 end"),
        ("consumer=billing&tail=true", "3 4 end"),
        ("time=2020-01-01T00:00:00Z&until=1", "1 end"),
        ("now=true&tail=true", "end"),
        ("from=3&until=0", "end"),
    ] {
        for version in HTTP_VERSIONS {
            assert_eq!(read(path, &[version]).await, ids, "{path}");
        }
    }
    assert_eq!(read("consumer=billing&tail=true", &["-H", "Last-Event-ID: 3"]).await, "4 end");
}

/// Everything that `Cluster.ServerInfo` and `Cluster.History` tell over gRPC.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn member_reports_features_limits_and_history() {
    use synod_proto::v1::ServerInfoRequest;
    use synod_proto::v1::cluster_client::ClusterClient;
    let cluster = Cluster::start_formed(1).await;
    let socket = &cluster.members[0].socket;
    let info = curl_ok(socket, "/v1/info", &[]).await;
    let mut grpc = ClusterClient::new(synod_client::wire::channel(socket).unwrap());
    let response = grpc.server_info(ServerInfoRequest {}).await.unwrap().into_inner();
    assert_eq!((&info["features"], &info["log"]), (&json!(response.features), &json!(response.log)));
    let limits = response.limits.unwrap();
    assert_eq!(info["limits"]["request_entries"], limits.request_entries);
    assert_eq!(info["limits"]["header_value_bytes"], limits.header_value_bytes);
    let history = curl_ok(socket, "/v1/history", &[]).await;
    assert_eq!(history["configurations"][0]["version"], 1);
    assert!(history["leaders"][0]["fencing_epoch"].as_u64().is_some_and(|epoch| epoch > 0), "{history}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn member_without_cluster_reports_its_state() {
    let cluster = Cluster::start_uninitialized(1).await;
    let socket = &cluster.members[0].socket;
    assert_eq!(curl_ok(socket, "/v1/status", &[]).await["state"], "uninitialized");
    let info = curl_ok(socket, "/v1/info", &[]).await;
    assert_eq!(info["log"], "", "{info}");
    assert_eq!(info["state"], "uninitialized");
    assert_eq!(curl_ok(socket, "/v1/history", &[]).await, json!({"configurations": [], "leaders": []}));
    let response = curl(socket, "/v1/entries?timeout_ms=500", &["-d", "x"]).await;
    assert_eq!((response.reason(), &response.body["outcome"]), ((503, "NOT_ACTIVE"), &json!("NOT_APPENDED")));
}

/// Only allowed users may use the socket: others get the same error as over gRPC.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn other_users_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("peers"), "").unwrap();
    let mut member = Member::new(dir.path(), "n0");
    member.extra = vec!["--allowed-uids".to_owned(), "4242".to_owned()];
    member.start();
    until("the socket is there", || async { UnixStream::connect(&member.socket).await }).await;
    for version in HTTP_VERSIONS {
        let response = curl(&member.socket, "/v1/info", &[version]).await;
        assert_eq!(response.reason(), (403, "PERMISSION_DENIED/CONNECTION"));
    }
}

fn open_descriptor_count(member: &Member) -> usize {
    std::fs::read_dir(format!("/proc/{}/fd", member.process())).unwrap().count()
}

/// Followers that disconnect leave nothing behind, over either protocol.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn stream_ends_when_client_disconnects() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    curl_ok(&member.socket, "/v1/entries", &["-d", "x"]).await;
    let mut streams = Vec::new();
    for number in 0..20 {
        let mut events =
            Events::open(&member.socket, "/v1/entries/stream?from=1", &[HTTP_VERSIONS[number % 2]]);
        assert_eq!(events.next().await.unwrap().0, "1");
        streams.push(events);
    }
    // A few other descriptors come and go: files, and calls that have just ended.
    let held = open_descriptor_count(member);
    drop(streams);
    until("their connections end", || async {
        let now = open_descriptor_count(member);
        if now + 15 <= held { Ok(()) } else { Err((now, held)) }
    })
    .await;
}

/// Unread responses over HTTP/1.1 make room for those of others: the request ends, and so does its connection.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn unread_responses_are_evicted() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    let dir = cluster.dir.path();
    for size in [1_000, 800] {
        let entry = dir.join("entry");
        std::fs::write(&entry, vec![b'x'; size << 10]).unwrap();
        curl_ok(&member.socket, "/v1/entries", &["--data-binary", &format!("@{}", entry.display())]).await;
    }
    let before = open_descriptor_count(member);
    let ended = || member.metric("synod_socket_responses_aborted_total");
    let rejected = || member.metric("synod_socket_responses_rejected_total");
    let mut held = Vec::new();
    while rejected() == 0 {
        assert!(held.len() < 100, "more than 20 MiB are held");
        let mut stream = UnixStream::connect(&member.socket).await.unwrap();
        stream.write_all(b"GET /v1/entries?from=1&limit=1 HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
        // The response has begun, or the request was rejected.
        tokio::time::timeout(TIMEOUT, stream.readable()).await.expect("something comes").unwrap();
        held.push(stream);
    }
    // A smaller response takes precedence.
    assert_eq!(ended(), 0);
    let page = curl_ok(&member.socket, "/v1/entries?from=2", &[]).await;
    assert_eq!(page["entries"][0]["text"].as_str().map(str::len), Some(800 << 10));
    assert_eq!(ended(), 1);
    until("one that was refused and one that was ended are closed", || async {
        let now = open_descriptor_count(member);
        if now <= before + held.len() - 2 { Ok(()) } else { Err((now, before, held.len())) }
    })
    .await;
}
