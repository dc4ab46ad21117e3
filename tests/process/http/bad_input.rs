//! Invalid requests: each one gets its reason, and changes nothing.

use super::*;

/// Path, further arguments for curl, expected status and reason.
type Case<'a> = (&'a str, &'a [&'a str], u16, &'a str);

const CASES: &[Case<'static>] = &[
    ("/", &[], 404, "INVALID"),
    ("/v1/entry", &[], 404, "INVALID"),
    ("/v1/entries/", &[], 404, "INVALID"),
    ("/synod.v1.Log/Append", &["-d", "x"], 404, "INVALID"),
    ("/v1/entries", &["-X", "DELETE"], 405, "INVALID"),
    ("/v1/tail", &["-d", "x"], 405, "INVALID"),
    // Reads.
    ("/v1/entries?from=", &[], 400, "INVALID"),
    ("/v1/entries?from=-1", &[], 400, "INVALID"),
    ("/v1/entries?from=18446744073709551616", &[], 400, "INVALID"),
    ("/v1/entries?from=one", &[], 400, "INVALID"),
    ("/v1/entries?from=1&from=2", &[], 400, "INVALID"),
    ("/v1/entries?form=1", &[], 400, "INVALID"),
    ("/v1/entries?from=%ff", &[], 400, "INVALID"),
    ("/v1/entries?consistency=strong", &[], 400, "INVALID"),
    ("/v1/entries?at_least=1", &[], 400, "INVALID"),
    ("/v1/entries?consistency=stale_bounded", &[], 400, "INVALID"),
    ("/v1/tail?max_ms=1", &[], 400, "INVALID"),
    ("/v1/tail?timeout_ms=0", &[], 400, "INVALID"),
    ("/v1/tail?timeout_ms=600001", &[], 400, "INVALID"),
    ("/v1/tail?from=1", &[], 400, "INVALID"),
    ("/v1/entries/stream?from=0", &[], 400, "INVALID/INDEX"),
    ("/v1/entries/stream?time=yesterday", &[], 400, "INVALID"),
    ("/v1/entries/stream?time=1764590147", &[], 400, "INVALID"),
    ("/v1/entries/stream?time=2026-12-01T09:30:00Z&from=1", &[], 400, "INVALID"),
    ("/v1/entries/stream?from=tail", &[], 400, "INVALID"),
    ("/v1/entries/stream?until=now", &[], 400, "INVALID"),
    ("/v1/entries/stream?from=1&now=true", &[], 400, "INVALID"),
    ("/v1/entries/stream?consumer=a", &[], 404, "NOT_FOUND/CONSUMER"),
    ("/v1/entries/stream", &["-H", "Last-Event-ID: x"], 400, "INVALID"),
    ("/v1/entries/stream", &["-H", "Last-Event-ID: 18446744073709551615"], 400, "INVALID"),
    // Bodies of other requests than appends.
    ("/v1/tail", &["-X", "GET", "-d", "{}"], 400, "INVALID"),
    ("/v1/consumers/a", &["-X", "PUT", "-d", "index=1"], 400, "INVALID/REQUEST"),
    ("/v1/consumers/a", &["-X", "PUT", "-d", r#"{"name": "b"}"#], 400, "INVALID/REQUEST"),
    ("/v1/queues/q/fail?receipts=1-1-1", &["-d", r#"{"ack": {}}"#], 400, "INVALID"),
    // Requests of 0.3.0, whose paths have other meanings now.
    ("/v1/queues/q/retry?receipt=1-1-1", &["-X", "POST"], 400, "INVALID"),
    ("/v1/queues/q", &["-X", "PUT"], 400, "INVALID"),
    ("/v1/entries?tag=a:*", &[], 400, "INVALID"),
    // Preconditions.
    ("/v1/entries", &["-d", "x", "-H", "If-Match: \"7\""], 400, "INVALID"),
    ("/v1/streams/a", &["-d", "x", "-H", "If-None-Match: *"], 400, "INVALID"),
    ("/v1/consumers/a", &["-X", "PUT", "-H", "If-None-Match: *"], 400, "INVALID"),
    // Appends.
    ("/v1/entries", &["-X", "POST"], 400, "INVALID/ENTRY"),
    ("/v1/entries", &["-d", ""], 400, "INVALID/ENTRY"),
    ("/v1/entries?expected=x", &["-d", "x"], 400, "INVALID"),
    ("/v1/entries?key.minted_at=1", &["-d", "x"], 400, "INVALID"),
    ("/v1/entries?index=1", &["-d", "x"], 400, "INVALID"),
    ("/v1/entries", &["-d", "x", "-H", "Idempotency-Key;"], 400, "INVALID"),
    ("/v1/entries", &["-d", "x", "-H", "Idempotency-Key: \"\""], 400, "INVALID"),
    ("/v1/entries", &["-d", "x", "-H", "Idempotency-Key: a", "-H", "Idempotency-Key: a"], 400, "INVALID"),
    ("/v1/entries", &[JSON[0], JSON[1], "-X", "POST"], 400, "INVALID/REQUEST"),
    ("/v1/entries", &[JSON[0], JSON[1], "-d", ""], 400, "INVALID/REQUEST"),
    ("/v1/entries", &[JSON[0], JSON[1], "-d", "{}"], 400, "INVALID/ENTRY"),
    ("/v1/entries", &[JSON[0], JSON[1], "-d", "[]"], 400, "INVALID/REQUEST"),
    ("/v1/entries", &[JSON[0], JSON[1], "-d", "7"], 400, "INVALID/REQUEST"),
    ("/v1/entries", &[JSON[0], JSON[1], "-d", r#"{"entries": []}"#], 400, "INVALID/ENTRY"),
    ("/v1/entries", &[JSON[0], JSON[1], "-d", r#"{"entries": ["x"]}"#], 400, "INVALID/REQUEST"),
    ("/v1/entries", &[JSON[0], JSON[1], "-d", r#"{"entries": [{"text": 7}]}"#], 400, "INVALID/REQUEST"),
    (
        "/v1/entries",
        &[JSON[0], JSON[1], "-d", r#"{"entries": [{"text": "", "headers": []}]}"#],
        400,
        "INVALID/REQUEST",
    ),
    (
        "/v1/entries",
        &[JSON[0], JSON[1], "-d", r#"{"entries": [{"text": "", "headers": {"a": 1}}]}"#],
        400,
        "INVALID/REQUEST",
    ),
    (
        "/v1/entries",
        &[JSON[0], JSON[1], "-d", r#"{"entries": [{"text": "", "headers": {"a": "", "a": ""}}]}"#],
        400,
        "INVALID/REQUEST",
    ),
    (
        "/v1/entries",
        &[JSON[0], JSON[1], "-d", r#"{"entries": [{"text": "", "headers": {"": ""}}]}"#],
        400,
        "INVALID",
    ),
    (
        "/v1/entries",
        &[JSON[0], JSON[1], "-d", r#"{"entries": [{"text": "", "headers": {"a b": ""}}]}"#],
        400,
        "INVALID",
    ),
    (
        "/v1/entries",
        &[JSON[0], JSON[1], "-d", r#"{"entries": [{"text": ""}]}"#, "-H", "synod-header-a: b"],
        400,
        "INVALID",
    ),
    ("/v1/entries", &["-d", "x", "-H", "synod-header-: c"], 400, "INVALID"),
    ("/v1/entries", &["-d", "x", "-H", "synod-header-a: b", "-H", "synod-header-a: b"], 400, "INVALID"),
    ("/v1/entries", &[JSON[0], JSON[1], "-d", r#"{"entries": [{"text": null}]}"#], 400, "INVALID/REQUEST"),
    (
        "/v1/entries",
        &[JSON[0], JSON[1], "-d", r#"{"entries": [{"text": "a", "base64": "YQ=="}]}"#],
        400,
        "INVALID/REQUEST",
    ),
    ("/v1/entries", &[JSON[0], JSON[1], "-d", r#"{"entries": [{"bytes": "a"}]}"#], 400, "INVALID/REQUEST"),
    ("/v1/entries", &[JSON[0], JSON[1], "-d", r#"{"entries": [{"base64": "a"}]}"#], 400, "INVALID/REQUEST"),
    ("/v1/entries", &[JSON[0], JSON[1], "-d", r#"{"entries": [{"base64": "YQ"}]}"#], 400, "INVALID/REQUEST"),
    (
        "/v1/entries",
        &[JSON[0], JSON[1], "-d", r#"{"entries": [{"base64": "Y Q="}]}"#],
        400,
        "INVALID/REQUEST",
    ),
    (
        "/v1/entries",
        &[JSON[0], JSON[1], "-d", r#"{"entries": [{"text": "\ud800"}]}"#],
        400,
        "INVALID/REQUEST",
    ),
    ("/v1/entries", &[JSON[0], JSON[1], "-d", r#"{"entries": [{"text": "a"}]} {}"#], 400, "INVALID/REQUEST"),
    ("/v1/entries", &[JSON[0], JSON[1], "-d", r#"{"entries": [{"text": "a"}]"#], 400, "INVALID/REQUEST"),
    (
        "/v1/entries",
        &[JSON[0], JSON[1], "-d", r#"{"entries": [{"text": "a"}], "entries": []}"#],
        400,
        "INVALID/REQUEST",
    ),
    (
        "/v1/entries",
        &[JSON[0], JSON[1], "-d", r#"{"entries": [{"text": "a"}], "expected": 0}"#],
        400,
        "INVALID/REQUEST",
    ),
];

/// A file to send, in the notation of curl.
fn file(dir: &Path, name: &str, content: &[u8]) -> String {
    std::fs::write(dir.join(name), content).unwrap();
    format!("@{}", dir.join(name).display())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn bad_requests_have_reasons_and_change_nothing() {
    let cluster = Cluster::start_formed(1).await;
    let (socket, dir) = (&cluster.members[0].socket, cluster.dir.path());
    let large = file(dir, "large", &vec![b'x'; (1 << 20) + 1]);
    let huge = file(dir, "huge", &vec![b'x'; (4 << 20) + 1]);
    let one = r#"{"text": ""}"#;
    let long = file(dir, "long", format!("{{\"entries\": [{}]}}", [one; 4_097].join(",")).as_bytes());
    let no_text = file(dir, "no_text", b"{\"entries\": [{\"text\": \"\xff\"}]}");
    let key = format!("Idempotency-Key: {}", "k".repeat(65));
    let name = format!("synod-header-{}: v", "n".repeat(65));
    let value = format!("synod-header-n: {}", "v".repeat(1_025));
    let most = |entries: usize, headers: usize| {
        let headers: serde_json::Map<_, _> = (0..headers).map(|n| (format!("h{n}"), json!(""))).collect();
        json!({"entries": vec![json!({"text": "", "headers": headers}); entries]}).to_string()
    };
    let headers = file(dir, "headers", most(1, 33).as_bytes());
    let all_headers = file(dir, "all_headers", most(300, 32).as_bytes());
    // Each element takes two bytes when it is encoded, and a hundred when it is decoded.
    let items = json!({"items": vec![json!({}); 50_000]});
    let guarded = json!({"entries": [{"text": ""}], "conditions": [{"fail_if": items}]});
    let guarded = file(dir, "guarded", guarded.to_string().as_bytes());
    let chunked = ["-H", "transfer-encoding: chunked"];
    let sent: &[Case<'_>] = &[
        ("/v1/entries", &[JSON[0], JSON[1], "--data-binary", &guarded], 413, "TOO_LARGE/REQUEST"),
        ("/v1/entries", &["--data-binary", &large], 413, "TOO_LARGE/ENTRY"),
        ("/v1/entries", &["--data-binary", &huge], 413, "TOO_LARGE/REQUEST"),
        ("/v1/entries", &[JSON[0], JSON[1], "--data-binary", &long], 413, "TOO_LARGE/REQUEST"),
        ("/v1/entries", &[JSON[0], JSON[1], "--data-binary", &no_text], 400, "INVALID/REQUEST"),
        ("/v1/entries", &["-d", "x", "-H", &key], 400, "INVALID"),
        ("/v1/entries", &["-d", "x", "-H", &name], 400, "INVALID"),
        ("/v1/entries", &["-d", "x", "-H", &value], 400, "INVALID"),
        ("/v1/entries", &[JSON[0], JSON[1], "--data-binary", &headers], 400, "INVALID"),
        ("/v1/entries", &[JSON[0], JSON[1], "--data-binary", &all_headers], 413, "TOO_LARGE/REQUEST"),
    ];
    for version in HTTP_VERSIONS {
        for (path, arguments, status, reason) in CASES.iter().chain(sent) {
            let response = curl(socket, path, &[&[version][..], arguments].concat()).await;
            assert_eq!(response.reason(), (*status, *reason), "{version} {path} {arguments:?}: {response:?}");
            let is_append =
                arguments.contains(&"POST") || arguments.iter().any(|response| response.starts_with("-d"));
            if is_append && path.starts_with("/v1/entries") {
                assert_eq!(response.body["outcome"], "NOT_APPENDED", "{path} {arguments:?}: {response:?}");
            }
        }
    }
    let huge =
        curl(socket, "/v1/entries", &[&chunked[..], &["--http1.1", "--data-binary", &huge]].concat()).await;
    assert_eq!(huge.reason(), (413, "TOO_LARGE/REQUEST"));
    assert_eq!(curl_ok(socket, "/v1/tail", &[]).await["last_index"], 0, "nothing reached the log");
    let taken = [&chunked[..], &["--http1.1", "-d", "in chunks"]].concat();
    assert_eq!(curl_ok(socket, "/v1/entries", &taken).await["last_index"], 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn broken_requests_end_their_connection_only() {
    let cluster = Cluster::start_formed(1).await;
    let socket = &cluster.members[0].socket;
    for (request, status) in [
        ("nonsense\r\n\r\n", "400 Bad Request"),
        ("GET /v1/tail HTTP/1.1\r\nbad header\r\n\r\n", "400 Bad Request"),
        ("POST /v1/entries HTTP/1.1\r\ncontent-length: x\r\n\r\n", "400 Bad Request"),
        (
            "POST /v1/entries HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\nzz\r\n",
            "400 Bad Request",
        ),
    ] {
        let response = raw_exchange(socket, request.as_bytes(), false).await;
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{request}: {response}");
    }
    let many = format!("GET /v1/tail HTTP/1.1\r\n{}\r\n", "a: b\r\n".repeat(65));
    let long = format!("GET /v1/tail HTTP/1.1\r\na: {}\r\n\r\n", "b".repeat(17 << 10));
    for request in [many, long] {
        let response = raw_exchange(socket, request.as_bytes(), false).await;
        assert!(response.starts_with("HTTP/1.1 431"), "{response}");
    }
    // Half of a body is not an entry.
    let half = b"POST /v1/entries HTTP/1.1\r\nhost: a\r\ncontent-length: 10\r\n\r\nhalf";
    let response = raw_exchange(socket, half, true).await;
    assert!(response.is_empty() || response.contains("INVALID"), "{response}");
    // A request that takes too long gets a reason.
    let response = raw_exchange(socket, half, false).await;
    assert!(response.starts_with("HTTP/1.1 408") && response.contains("DEADLINE"), "{response}");
    assert_eq!(curl_ok(socket, "/v1/tail", &[]).await["last_index"], 0, "nothing reached the log");
}
