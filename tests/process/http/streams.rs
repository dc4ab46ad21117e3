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
    assert_eq!(curl_ok(socket, "/v1/streams/a%2F1", &[]).await["entries"], json!([]));
    curl_ok(socket, "/v1/streams/a%2F1?expected=0&type=opened&tags=eu", &["-d", "one"]).await;
    let stale = curl(socket, "/v1/streams/a%2F1?expected=0", &["-d", "again"]).await;
    assert_eq!(stale.reason(), (412, "CONDITION_FAILED"));
    assert_eq!((&stale.body["conflict"], &stale.body["outcome"]), (&json!(1), &json!("NOT_APPENDED")));
    let transfer = json!({
        "entries": [{"text": "two", "type": "paid", "tags": ["b", "a/1"]}, {"text": "plain"}],
        "conditions": [{"fail_if": {"items": [{"tags": ["a/1"]}, {"tags": ["b"]}]}, "after": 1}],
    });
    assert_eq!(post_json(socket, "/v1/entries", &transfer).await.body["last_index"], 3);
    assert_eq!(post_json(socket, "/v1/entries", &transfer).await.body["conflict"], 2);

    let mut page = curl_ok(socket, "/v1/streams/a%2F1?limit=1", &[]).await;
    without_times(&mut page["entries"]);
    assert_eq!(
        page["entries"],
        json!([{"index": 1, "text": "one", "type": "opened", "tags": ["a/1", "eu"]}])
    );
    assert_eq!([&page["next"], &page["more"]], [&json!(2), &json!(true)]);
    assert_eq!(indexes(&curl_ok(socket, "/v1/streams/a%2F1?from=2", &[]).await), [2]);
    for (query, expected) in [
        ("tags=a/1&tags=b", &[2][..]),
        ("types=opened&types=paid&reverse=true", &[2, 1]),
        (r#"query={"items":[{"tags":["eu"]},{"types":["paid"]}]}"#, &[1, 2]),
        ("tags=none", &[]),
    ] {
        let page =
            curl_ok(socket, &format!("/v1/entries?{}", query.replace('"', "%22")), &["--globoff"]).await;
        assert_eq!((&*indexes(&page), &page["through"]), (expected, &json!(3)), "{query}");
    }
    let events = curl_command(socket, "/v1/entries/stream?tags=eu&tail=true", &[]).output().await.unwrap();
    let events = String::from_utf8(events.stdout).unwrap();
    let progress = "data: {\"through\":3}";
    assert!(events.contains(progress) && events.matches("\"index\"").count() == 1, "{events}");

    for path in [
        "/v1/entries?tags=",
        "/v1/entries?query=x",
        "/v1/entries?query={%22items%22:[{}]}",
        "/v1/entries?query={}&tags=a",
    ] {
        assert_eq!(curl(socket, path, &["--globoff"]).await.reason(), (400, "INVALID"), "{path}");
    }
    // None of these may append without its condition.
    let with = |name: &str, value: Value| json!({"entries": [{"text": "x"}], name: value});
    for (path, body) in [
        ("/v1/streams/b?expected=", json!({"entries": [{"text": "x"}]})),
        ("/v1/entries", with("condition", json!({"fail_if": {}}))),
        ("/v1/entries", with("conditions", json!({"fail_if": {}}))),
        ("/v1/entries", with("conditions", Value::Null)),
        ("/v1/entries", with("conditions", json!([{"after": 0}]))),
        ("/v1/entries", with("conditions", json!([{"fail_if": {"items": [{"tag": "b"}]}}]))),
        (
            "/v1/entries",
            with("conditions", json!([{"fail_if": {"items": vec![json!({"tags": ["b"]}); 129]}}])),
        ),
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
    let condition = json!({"stream": "a", "version": 2});
    for (path, body) in [
        ("/v1/streams/a?expected=2", json!({"entries": [{"text": "x"}]})),
        // The parameter and the body must both hold.
        ("/v1/streams/b?expected=3", json!({"entries": [{"text": "x"}], "conditions": [condition]})),
        ("/v1/streams/new?expected=3", json!({"entries": [{"text": "x"}]})),
        ("/v1/entries", json!({"entries": [{"text": "x"}], "conditions": [condition]})),
    ] {
        let rejected = post_json(socket, path, &body).await;
        assert_eq!(
            (rejected.reason(), rejected.body.get("conflict")),
            ((412, "CONDITION_FAILED"), None),
            "{path}"
        );
    }
    for (stream, version) in [("a", 1), ("new", 0)] {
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
    assert_eq!(curl(socket, "/v1/queues/q", &[]).await.reason(), (404, "NOT_FOUND/QUEUE"));
    assert_eq!(
        curl_ok(socket, "/v1/queues/q?types=job&config.lease_ms=3600000", &["-X", "PUT"]).await,
        json!({"created": true})
    );
    assert_eq!(curl(socket, "/v1/queues/new", &["-X", "PUT", "-d", "{}"]).await.reason(), (400, "INVALID"));
    assert_eq!(
        curl(socket, "/v1/queues/q?types=job&config.order_by=a:", &["-X", "PUT"]).await.reason(),
        (409, "CONFLICT/QUEUE")
    );
    let idle = post("claim").await;
    assert_eq!(
        json!([idle["jobs"], idle["lease_ms"], idle["timeout_ms"]]),
        json!([[], 3_600_000, 3_600_000])
    );
    let (first, _) = tokio::join!(claim(), curl_ok(socket, "/v1/entries?type=job", &["-d", "resize"]));
    assert_eq!(post(&format!("extend?receipts={first}&lease_ms=60000")).await, json!({"lost": []}));
    post(&format!("fail?receipts={first}&delay_ms=0")).await;
    post(&format!("dead-letter?receipts={}&error=no+such+file", claim().await)).await;
    let dead = &curl_ok(socket, "/v1/queues/q/jobs?state=dead", &[]).await["jobs"][0];
    assert_eq!(
        (&dead["entry"]["text"], &dead["attempts"], &dead["error"]),
        (&json!("resize"), &json!(2), &json!("no such file"))
    );
    assert_eq!(curl(socket, "/v1/queues/q/cancel", &["-X", "POST"]).await.reason(), (400, "INVALID"));
    assert_eq!(post("retry?indexes=1").await, json!({"count": 1}));

    let result = json!({"entries": [{"text": "done"}], "ack": {"queue": "q", "receipts": [claim().await]}});
    assert_eq!(post_json(socket, "/v1/entries", &result).await.status, 200);
    assert_eq!(post_json(socket, "/v1/entries", &result).await.reason(), (409, "LEASE_LOST/JOB"));
    assert_eq!(post(&format!("ack?receipts={first}")).await, json!({"lost": [first]}));
    let queue = &curl_ok(socket, "/v1/queues", &[]).await["queues"][0];
    assert_eq!(
        (&queue["acknowledged"], &queue["config"]["query"]["items"]),
        (&json!(1), &json!([{"types": ["job"], "tags": [], "categories": []}]))
    );
    // The command prints the same.
    let printed =
        crate::common::command(&["queue", "get", "q", "-o", "json", "--socket", socket.to_str().unwrap()]);
    assert_eq!(&serde_json::from_slice::<Value>(&printed.stdout).unwrap()["queue"], queue);
}

#[tokio::test]
#[ignore = "suite: process"]
async fn streams_are_listed_and_deleted() {
    let cluster = Cluster::start_formed(1).await;
    let (socket, delete) = (&cluster.members[0].socket, ["-X", "DELETE"]);
    curl_ok(socket, "/v1/streams/user:1?type=joined", &["-d", "Ada"]).await;
    curl_ok(socket, "/v1/streams/user:1?type=met&tags=user:2", &["-d", "Ada, Bob"]).await;
    let page = curl_ok(socket, "/v1/streams?category=user&limit=1", &[]).await;
    assert_eq!((&page["streams"][0]["version"], &page["next"]), (&json!(2), &json!("user:1")));
    assert_eq!(curl_ok(socket, "/v1/types?after=joined", &[]).await, json!({"types": ["met"], "next": ""}));
    for (filter, count) in [("stream=user:2", 1), ("categories=user", 2), ("categories=*", 0)] {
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
        ("/v1/entries", &["-G", "--data-urlencode", r#"query={"items":[{"tags":["user:*"]}]}"#]),
        ("/v1/entries?categories=", &[]),
        ("/v1/entries?categories=user:1", &[]),
        ("/v1/queues/q?tags=user:*", &["-X", "PUT"]),
        ("/v1/queues/q?categories=user&config.order_by=user:*", &["-X", "PUT"]),
        ("/v1/tables/user/rows?keys=*", &[]),
        ("/v1/streams/user:1", &["-X", "DELETE", "-d", "erase=true"]),
        ("/v1/streams?category=user:", &[]),
        ("/v1/streams?category=", &[]),
        ("/v1/entries?mode=raw&retained_only=true", &[]),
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
    assert_eq!(page["entries"], json!([]));
    let mut page = curl_ok(socket, "/v1/entries", &[]).await;
    without_times(&mut page["entries"]);
    let redacted = json!({"index": 2, "text": "", "type": "met", "tags": ["user:2"], "redacted": true});
    assert_eq!(
        page["entries"],
        json!([redacted, {"index": 3, "text": "", "tags": ["user:1"], "tombstone": "erase"}])
    );
    assert_eq!(indexes(&curl_ok(socket, "/v1/entries?mode=raw&limit=3", &[]).await), [1, 2, 3]);
    assert_eq!(curl_ok(socket, "/v1/streams", &[]).await["streams"][0]["name"], "user:2");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn jobs_are_scheduled_listed_and_cancelled() {
    let cluster = Cluster::start_formed(1).await;
    let socket = &cluster.members[0].socket;
    let get = async |path: &str| curl_ok(socket, &format!("/v1/queues/q{path}"), &[]).await;
    let post = async |path: &str| curl_ok(socket, &format!("/v1/queues/q/{path}"), &["-X", "POST"]).await;
    curl_ok(socket, "/v1/queues/q?types=job&config.order_by=user:&config.max_attempts=7", &["-X", "PUT"])
        .await;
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
    assert_eq!(post("retry?indexes=2").await["count"], 1);
    assert_eq!(get("/job?index=2").await["job"]["state"], "blocked");
    assert_eq!(get("").await["queue"]["scheduled"], 1);
    let paid = json!({"entries": [{"text": "paid"}], "cancel": {"queue": "q", "indexes": [3]}});
    assert_eq!(post_json(socket, "/v1/entries", &paid).await.status, 200);
    assert_eq!(post("cancel?indexes=1&indexes=3").await["count"], 1);
    assert_eq!(post("claim").await["jobs"], json!([]), "the cancelled job still runs");
    let receipt = claimed["jobs"][0]["receipt"].as_str().unwrap();
    assert_eq!(post(&format!("release?receipts={receipt}")).await["lost"], json!([receipt]));
    assert_eq!(post("claim").await["jobs"][0]["entry"]["index"], 2);

    for number in 2..=8 {
        post(&format!("update?types=t{number}")).await;
    }
    assert_eq!(
        curl(socket, "/v1/queues/q/update?types=t9", &["-X", "POST"]).await.reason(),
        (400, "INVALID")
    );
    post("cancel?indexes=2").await;
    post("update?types=t9&paused=true&config.rate=0.5").await;
    let queue = get("").await["queue"].take();
    let fields = ["/config/max_attempts", "/paused", "/config/rate", "/backlog", "/scheduled", "/cancelled"];
    assert_eq!(json!(fields.map(|name| queue.pointer(name))), json!([7, true, 0.5, 0, 0, 3]));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn append_requires_its_queue_which_is_deleted_only_if_empty() {
    let cluster = Cluster::start_formed(1).await;
    let socket = &cluster.members[0].socket;
    let body = json!({"entries": [{"text": "x", "type": "job"}], "required_queues": ["q"]}).to_string();
    let (append, delete) = ([JSON[0], JSON[1], "-d", &body], "/v1/queues/q?if_empty=true");
    curl_ok(socket, "/v1/queues/q?types=job", &["-X", "PUT"]).await;
    curl_ok(socket, "/v1/entries", &append).await;
    assert_eq!(curl(socket, delete, &["-X", "DELETE"]).await.reason(), (409, "CONFLICT/QUEUE"));
    curl_ok(socket, "/v1/queues/q/cancel?indexes=1", &["-X", "POST"]).await;
    curl_ok(socket, delete, &["-X", "DELETE"]).await;
    assert_eq!(curl(socket, "/v1/entries", &append).await.reason(), (404, "NOT_FOUND/QUEUE"));
}
