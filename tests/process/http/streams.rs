//! Streams, conditions, filters and queues over HTTP.

use super::*;

fn indexes(page: &Value) -> Vec<u64> {
    page["entries"].as_array().unwrap().iter().map(|entry| entry["index"].as_u64().unwrap()).collect()
}

async fn post_json(socket: &Path, path: &str, body: &Value) -> HttpResponse {
    curl(socket, path, &[JSON[0], JSON[1], "-d", &body.to_string()]).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn streams_conditions_and_filters() {
    let cluster = Cluster::start_formed(1).await;
    let socket = &cluster.members[0].socket;
    assert_eq!(
        curl_ok(socket, "/v1/streams/a%2F1", &[]).await,
        json!({"entries": [], "version": 0, "through": 0})
    );
    curl_ok(socket, "/v1/streams/a%2F1?expected=0&type=opened&tag=eu", &["-d", "one"]).await;
    let stale = curl(socket, "/v1/streams/a%2F1?expected=0", &["-d", "again"]).await;
    assert_eq!(stale.reason(), (412, "CONDITION_FAILED"));
    assert_eq!((&stale.body["conflict"], &stale.body["outcome"]), (&json!(1), &json!("NOT_APPENDED")));
    let transfer = json!({
        "entries": [{"text": "two", "type": "paid", "tags": ["b", "a/1"]}, {"text": "plain"}],
        "condition": {"fail_if": [{"tags": ["a/1"]}, {"tags": ["b"]}], "after": 1},
    });
    assert_eq!(post_json(socket, "/v1/entries", &transfer).await.body["last_index"], 3);
    assert_eq!(post_json(socket, "/v1/entries", &transfer).await.body["conflict"], 2);

    let mut page = curl_ok(socket, "/v1/streams/a%2F1?limit=1", &[]).await;
    without_times(&mut page["entries"]);
    assert_eq!(
        page["entries"],
        json!([{"index": 1, "text": "one", "type": "opened", "tags": ["a/1", "eu"]}])
    );
    assert_eq!([&page["next"], &page["version"]], [&json!(2), &Value::Null]);
    assert_eq!(curl_ok(socket, "/v1/streams/a%2F1?from=2", &[]).await["version"], 2);
    for (query, expected) in [
        ("tag=a/1&tag=b", &[2][..]),
        ("type=opened&type=paid&reverse=true", &[2, 1]),
        (r#"query=[{"tags":["eu"]},{"types":["paid"]}]"#, &[1, 2]),
        ("tag=none", &[]),
    ] {
        let page =
            curl_ok(socket, &format!("/v1/entries?{}", query.replace('"', "%22")), &["--globoff"]).await;
        assert_eq!((&*indexes(&page), &page["through"]), (expected, &json!(3)), "{query}");
    }
    let events = curl_command(socket, "/v1/entries/stream?tag=eu&until=tail", &[]).output().await.unwrap();
    let events = String::from_utf8(events.stdout).unwrap();
    let progress = format!("id: 3@{}\nevent: progress\ndata: {{\"through\":3}}", cluster.cluster_id);
    assert!(events.contains(&progress) && events.matches("\"index\"").count() == 1, "{events}");

    for path in
        ["/v1/entries?tag=", "/v1/entries?query=x", "/v1/entries?query=[{}]", "/v1/entries?query=[]&tag=a"]
    {
        assert_eq!(curl(socket, path, &["--globoff"]).await.reason(), (400, "INVALID"), "{path}");
    }
    // None of these may append without its condition.
    let with = |name: &str, value: Value| json!({"entries": [{"text": "x"}], name: value});
    for (path, body) in [
        ("/v1/entries?expected=3", with("condition", json!({"fail_if": []}))),
        ("/v1/streams/b?expected=", json!({"entries": [{"text": "x"}]})),
        ("/v1/streams/b?expected=2", with("condition", json!({"fail_if": []}))),
        ("/v1/entries", with("conditions", json!({"fail_if": []}))),
        ("/v1/entries", with("condition", json!({"after": 0}))),
        ("/v1/entries", with("condition", json!({"fail_if": [{"tag": "b"}]}))),
        ("/v1/entries", with("condition", json!({"fail_if": vec![json!({"tags": ["b"]}); 129]}))),
    ] {
        let rejected = post_json(socket, path, &body).await;
        assert_eq!(
            (rejected.status, &rejected.body["outcome"]),
            (400, &json!("NOT_APPENDED")),
            "{path} {body}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn expected_version_is_exact() {
    let cluster = Cluster::start_formed(1).await;
    let socket = &cluster.members[0].socket;
    for stream in ["a", "b", "b"] {
        curl_ok(socket, &format!("/v1/streams/{stream}"), &["-d", "x"]).await;
    }
    let condition = json!({"fail_if": [{"tags": ["a"]}], "after": 2, "exact": true});
    for (path, body) in [
        ("/v1/streams/a?expected=2", json!({"entries": [{"text": "x"}]})),
        ("/v1/streams/new?expected=3", json!({"entries": [{"text": "x"}]})),
        ("/v1/entries", json!({"entries": [{"text": "x"}], "condition": condition})),
    ] {
        let rejected = post_json(socket, path, &body).await;
        assert_eq!(
            (rejected.reason(), rejected.body.get("conflict")),
            ((412, "CONDITION_FAILED"), None),
            "{path}"
        );
    }
    let beyond = curl(socket, "/v1/streams/a?from=5", &[]).await;
    assert_eq!((beyond.reason(), &beyond.body["tail"]), ((409, "BEYOND_TAIL"), &json!(3)));
    for (stream, version) in [("a", 1), ("new", 0)] {
        let page = curl_ok(socket, &format!("/v1/streams/{stream}?from=4"), &[]).await;
        assert_eq!([&page["entries"], &page["version"]], [&json!([]), &json!(version)]);
        curl_ok(socket, &format!("/v1/streams/{stream}?expected={version}"), &["-d", "x"]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn jobs_are_claimed_and_settled() {
    let cluster = Cluster::start_formed(1).await;
    let socket = &cluster.members[0].socket;
    let post = async |path: &str| curl_ok(socket, &format!("/v1/queues/q/{path}"), &["-X", "POST"]).await;
    let claim = async || post("claim?wait_ms=60000").await["jobs"][0]["receipt"].as_str().unwrap().to_owned();
    assert_eq!(curl(socket, "/v1/queues/q", &[]).await.reason(), (404, "UNKNOWN_QUEUE"));
    assert_eq!(
        curl_ok(socket, "/v1/queues/q?type=job&lease_ms=3600000", &["-X", "PUT"]).await,
        json!({"created": true})
    );
    assert_eq!(curl(socket, "/v1/queues/new", &["-X", "PUT", "-d", "{}"]).await.reason(), (400, "INVALID"));
    assert_eq!(curl(socket, "/v1/queues/q?type=other", &["-X", "PUT"]).await.reason(), (409, "QUEUE_EXISTS"));
    assert_eq!(post("claim").await, json!({"jobs": [], "lease_ms": 3_600_000, "job_timeout_ms": 3_600_000}));
    let (first, _) = tokio::join!(claim(), curl_ok(socket, "/v1/entries?type=job", &["-d", "resize"]));
    assert_eq!(post(&format!("extend?receipt={first}&lease_ms=60000")).await, json!({"lost": []}));
    post(&format!("retry?receipt={first}&delay_ms=0")).await;
    post(&format!("dead-letters?receipt={}&error=no+such+file", claim().await)).await;
    let dead = &curl_ok(socket, "/v1/queues/q/dead-letters", &[]).await["dead_letters"][0];
    assert_eq!(
        (&dead["entry"]["text"], &dead["attempts"], &dead["error"]),
        (&json!("resize"), &json!(2), &json!("no such file"))
    );
    assert_eq!(curl(socket, "/v1/queues/q/discard", &["-X", "POST"]).await.reason(), (400, "INVALID"));
    assert_eq!(post("requeue?index=1").await, json!({"count": 1}));

    let result = json!({"entries": [{"text": "done"}], "ack": {"queue": "q", "receipts": [claim().await]}});
    assert_eq!(post_json(socket, "/v1/entries", &result).await.status, 200);
    assert_eq!(post_json(socket, "/v1/entries", &result).await.reason(), (409, "LEASE_LOST"));
    assert_eq!(post(&format!("ack?receipt={first}")).await, json!({"lost": [first]}));
    let queue = &curl_ok(socket, "/v1/queues", &[]).await["queues"][0];
    assert_eq!(
        (&queue["acknowledged"], &queue["query"]),
        (&json!(1), &json!([{"types": ["job"], "tags": []}]))
    );
    // The command prints the same.
    let printed =
        crate::common::command(&["queue", "get", "q", "-o", "json", "--socket", socket.to_str().unwrap()]);
    assert_eq!(&serde_json::from_slice::<Value>(&printed.stdout).unwrap(), queue);
}

#[tokio::test]
#[ignore = "suite: process"]
async fn streams_are_listed_and_deleted() {
    let cluster = Cluster::start_formed(1).await;
    let (socket, delete) = (&cluster.members[0].socket, ["-X", "DELETE"]);
    curl_ok(socket, "/v1/streams/user:1?type=joined", &["-d", "Ada"]).await;
    curl_ok(socket, "/v1/streams/user:1?type=met&tag=user:2", &["-d", "Ada, Bob"]).await;
    let page = curl_ok(socket, "/v1/streams?category=user&limit=1", &[]).await;
    assert_eq!((&page["streams"][0]["version"], &page["next"]), (&json!(2), &json!("user:1")));
    assert_eq!(curl_ok(socket, "/v1/types?after=joined", &[]).await, json!({"types": ["met"]}));
    for (filter, count) in [("stream=user:2", 1), ("category=user", 2), ("category=*", 0), ("tag=user:*", 2)]
    {
        let page = curl_ok(socket, &format!("/v1/entries?{filter}"), &[]).await;
        assert_eq!(page["entries"].as_array().unwrap().len(), count, "{filter}");
    }

    assert_eq!(
        curl(socket, "/v1/streams/user:1?expected=1", &delete).await.reason(),
        (412, "CONDITION_FAILED")
    );
    for (path, arguments) in [
        ("/v1/streams/user:*", &delete[..]),
        ("/v1/streams/user:*", &[]),
        ("/v1/streams/user%3A%2A", &[]),
        ("/v1/entries?stream=user:*", &[]),
        ("/v1/entries?stream=", &[]),
        ("/v1/entries/stream?stream=user:*", &[]),
        ("/v1/entries", &["-G", "--data-urlencode", r#"query=[{"streams":["user:*"]}]"#]),
        ("/v1/entries?category=", &[]),
        ("/v1/entries?category=user:1", &[]),
        ("/v1/queues/q?stream=user:*", &["-X", "PUT"]),
        ("/v1/queues/q?category=user&order_by=user:*", &["-X", "PUT"]),
        ("/v1/tables/user/row?key=*", &[]),
        ("/v1/streams/user:1", &["-X", "DELETE", "-d", "erase=true"]),
        ("/v1/streams?category=user:", &[]),
        ("/v1/streams?category=", &[]),
        ("/v1/entries?raw=true&retained_only=true", &[]),
    ] {
        assert_eq!(curl(socket, path, arguments).await.reason(), (400, "INVALID"), "{path}");
    }
    for entry in
        [json!({"tombstone": "erase"}), json!({"tombstone": "erase", "tags": ["user:1"], "text": "x"})]
    {
        assert_eq!(
            post_json(socket, "/v1/entries", &json!({"entries": [entry]})).await.reason(),
            (400, "INVALID")
        );
    }
    curl_ok(socket, "/v1/streams/user:1?expected=2&erase=true", &delete).await;
    let page = curl_ok(socket, "/v1/streams/user:1", &[]).await;
    assert_eq!([&page["entries"], &page["version"]], [&json!([]), &json!(0)]);
    assert_eq!(curl_ok(socket, "/v1/streams/user:1?from=4", &[]).await["version"], 0);
    let mut page = curl_ok(socket, "/v1/entries", &[]).await;
    without_times(&mut page["entries"]);
    let redacted = json!({"index": 2, "text": "", "type": "met", "tags": ["user:2"], "redacted": true});
    assert_eq!(
        page["entries"],
        json!([redacted, {"index": 3, "text": "", "tags": ["user:1"], "tombstone": "erase"}])
    );
    assert_eq!(indexes(&curl_ok(socket, "/v1/entries?raw=true&limit=3", &[]).await), [1, 2, 3]);
    assert_eq!(curl_ok(socket, "/v1/streams", &[]).await["streams"][0]["name"], "user:2");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn jobs_are_scheduled_listed_and_cancelled() {
    let cluster = Cluster::start_formed(1).await;
    let socket = &cluster.members[0].socket;
    let get = async |path: &str| curl_ok(socket, &format!("/v1/queues/q{path}"), &[]).await;
    let post = async |path: &str| curl_ok(socket, &format!("/v1/queues/q/{path}"), &["-X", "POST"]).await;
    curl_ok(socket, "/v1/queues/q?type=job&order_by=user:&max_attempts=7", &["-X", "PUT"]).await;
    for due in [
        "delay_ms=9999999999999",
        "due_time=2200-01-01T00:00:00Z",
        "delay_ms=1&due_time=2030-01-01T00:00:00Z",
    ] {
        assert_eq!(
            curl(socket, &format!("/v1/entries?{due}"), &["-d", "x"]).await.reason(),
            (400, "INVALID")
        );
    }
    for due in ["delay_ms=50", "delay_ms=3600000", "due_time=2199-01-01T00:00:00Z"] {
        curl_ok(socket, &format!("/v1/streams/user:1?type=job&{due}"), &["-d", "x"]).await;
    }
    let claimed = post("claim?wait_ms=60000&worker=w").await;
    assert_eq!(get("/job?index=1").await["job"]["worker"], "w");
    assert_eq!(get("/jobs?state=scheduled").await["jobs"][1]["next_time"], "2199-01-01T00:00:00Z");
    assert_eq!(post("retry-now?index=2").await["count"], 1);
    assert_eq!(get("/job?index=2").await["job"]["state"], "blocked");
    assert_eq!(get("").await["scheduled"], 1);
    let paid = json!({"entries": [{"text": "paid"}], "cancel": {"queue": "q", "indexes": [3]}});
    assert_eq!(post_json(socket, "/v1/entries", &paid).await.status, 200);
    assert_eq!(post("cancel?index=1&index=3").await["count"], 1);
    assert_eq!(post("claim").await["jobs"], json!([]), "the cancelled job still runs");
    let receipt = claimed["jobs"][0]["receipt"].as_str().unwrap();
    assert_eq!(post(&format!("release?receipt={receipt}")).await["lost"], json!([receipt]));
    assert_eq!(post("claim").await["jobs"][0]["entry"]["index"], 2);

    for number in 2..=8 {
        post(&format!("update?type=t{number}")).await;
    }
    assert_eq!(curl(socket, "/v1/queues/q/update?type=t9", &["-X", "POST"]).await.reason(), (400, "INVALID"));
    post("cancel?index=2").await;
    post("update?type=t9&paused=true&rate=0.5").await;
    let queue = get("").await;
    let fields = ["max_attempts", "paused", "rate", "backlog", "scheduled", "cancelled"];
    assert_eq!(json!(fields.map(|name| &queue[name])), json!([7, true, 0.5, 0, 0, 3]));
}
