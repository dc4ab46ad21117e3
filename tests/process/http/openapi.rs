//! Everything in /openapi.json exists, and responds as described.

use super::*;

const OPERATIONS: &[&str] = &[
    "delete /v1/checkpoints",
    "delete /v1/consumers/{name}",
    "delete /v1/queues/{name}",
    "delete /v1/schedules/{name}",
    "delete /v1/streams/{tag}",
    "delete /v1/tables/{name}/row",
    "get /openapi.json",
    "get /v1/checkpoints",
    "get /v1/checkpoints/newest",
    "get /v1/checkpoints/{index}",
    "get /v1/checkpoints/{index}/upload",
    "get /v1/consumers",
    "get /v1/consumers/{name}",
    "get /v1/entries",
    "get /v1/entries/stream",
    "get /v1/history",
    "get /v1/info",
    "get /v1/lock-changes",
    "get /v1/locks",
    "get /v1/locks/{name}",
    "get /v1/locks/{name}/watch",
    "get /v1/queues",
    "get /v1/queues/{name}",
    "get /v1/queues/{name}/dead-letters",
    "get /v1/queues/{name}/job",
    "get /v1/queues/{name}/jobs",
    "get /v1/role",
    "get /v1/schedules",
    "get /v1/schedules/{name}",
    "get /v1/status",
    "get /v1/streams",
    "get /v1/streams/{tag}",
    "get /v1/tables/{name}",
    "get /v1/tables/{name}/row",
    "get /v1/tables/{name}/watch",
    "get /v1/tail",
    "get /v1/types",
    "patch /v1/consumers/{name}",
    "post /v1/consumers/{name}",
    "post /v1/entries",
    "post /v1/locks/{name}/acquire",
    "post /v1/locks/{name}/release",
    "post /v1/locks/{name}/renew",
    "post /v1/queues/{name}/ack",
    "post /v1/queues/{name}/cancel",
    "post /v1/queues/{name}/claim",
    "post /v1/queues/{name}/dead-letters",
    "post /v1/queues/{name}/discard",
    "post /v1/queues/{name}/extend",
    "post /v1/queues/{name}/release",
    "post /v1/queues/{name}/requeue",
    "post /v1/queues/{name}/retry",
    "post /v1/queues/{name}/retry-now",
    "post /v1/queues/{name}/update",
    "post /v1/streams/{tag}",
    "put /v1/checkpoints/{index}",
    "put /v1/consumers/{name}",
    "put /v1/queues/{name}",
    "put /v1/schedules/{name}",
    "put /v1/tables/{name}/row",
];

/// Describes how a value violates a schema, as far as these schemas need it.
fn differs(document: &Value, schema: &Value, value: &Value) -> Option<String> {
    if let Some(place) = schema["$ref"].as_str() {
        let found = document.pointer(place.strip_prefix('#').unwrap()).expect("a reference leads somewhere");
        return differs(document, found, value);
    }
    let is_of = |kind: &Value| match kind.as_str().unwrap() {
        "object" => value.is_object(),
        "array" => value.is_array(),
        "string" => value.is_string(),
        "integer" => value.is_u64(),
        "number" => value.is_number(),
        "boolean" => value.is_boolean(),
        "null" => value.is_null(),
        other => panic!("an unknown type: {other}"),
    };
    let is_of_type = match &schema["type"] {
        Value::Array(kinds) => kinds.iter().any(is_of),
        kind => is_of(kind),
    };
    if !is_of_type {
        return Some(format!("{value} is no {}", schema["type"]));
    }
    if let (Value::Array(values), items @ Value::Object(_)) = (value, &schema["items"]) {
        return values.iter().find_map(|value| differs(document, items, value));
    }
    let (Value::Object(fields), Value::Object(properties)) = (value, &schema["properties"]) else {
        return None;
    };
    let missing = schema["required"].as_array().into_iter().flatten();
    let mut missing = missing.filter(|name| !fields.contains_key(name.as_str().unwrap()));
    if let Some(missing) = missing.next() {
        return Some(format!("{missing} is missing in {value}"));
    }
    fields.iter().find_map(|(name, value)| match properties.get(name) {
        Some(schema) => differs(document, schema, value),
        None => Some(format!("{name} is not described")),
    })
}

fn operations(document: &Value) -> Vec<(String, String, Value)> {
    let paths = document["paths"].as_object().unwrap().iter();
    let operations = paths.flat_map(|(path, methods)| {
        let methods = methods.as_object().unwrap().iter();
        methods.map(|(method, operation)| (method.clone(), path.clone(), operation.clone()))
    });
    operations.collect()
}

#[test]
#[ignore = "suite: process"]
fn a_difference_is_found() {
    let document =
        json!({"a": {"type": "object", "properties": {"n": {"type": "integer"}}, "required": ["n"]}});
    let schema = json!({"$ref": "#/a"});
    let differs = |value| differs(&document, &schema, &value);
    assert_eq!(differs(json!({"n": 1})), None);
    for bad in [json!({}), json!({"n": "1"}), json!({"n": 1, "m": 1}), json!([])] {
        assert!(differs(bad.clone()).is_some(), "{bad}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn responses_match_the_api_description() {
    let cluster = Cluster::start_formed(1).await;
    let socket = &cluster.members[0].socket;
    let document = curl_ok(socket, "/openapi.json", &[]).await;
    assert_eq!(document["openapi"], "3.1.0");
    let operations = operations(&document);
    let mut names: Vec<_> = operations.iter().map(|(method, path, _)| format!("{method} {path}")).collect();
    names.sort();
    assert_eq!(names, OPERATIONS);
    curl_ok(socket, "/v1/consumers/billing?index=0", &["-X", "PUT"]).await;
    curl_ok(socket, "/v1/entries", &["-d", "x"]).await;
    curl_ok(socket, "/v1/queues/billing", &["-X", "PUT"]).await;
    curl_ok(socket, "/v1/schedules/billing?cron=@yearly", &["-X", "PUT"]).await;
    let saved = curl_ok(socket, "/v1/checkpoints/1", &["-X", "PUT", "-d", "x"]).await;
    let named = format!("?length=1&digest={}", saved["digest"].as_str().unwrap());
    // Deletions come last.
    let (last, first): (Vec<_>, Vec<_>) = operations.iter().partition(|(method, ..)| method == "delete");
    for (method, path, operation) in first.into_iter().chain(last) {
        let real = path.replace("{name}", "billing").replace("{tag}", "billing").replace("{index}", "1");
        let method = method.to_ascii_uppercase();
        let moves = matches!(&*method, "POST" | "PATCH") && real == "/v1/consumers/billing";
        let query = match &*real {
            "/v1/checkpoints/1/upload" => &*named,
            "/v1/locks/billing/renew" => "?token=1",
            "/v1/locks/billing/release" => "?token=2",
            "/v1/tables/billing/row" => "?key=k",
            "/v1/schedules/billing" if method == "PUT" => "?cron=@yearly",
            _ if moves => "?index=0",
            _ if operation.to_string().contains(r#""name":"receipt""#) => "?receipt=1-1-1",
            "/v1/queues/billing/requeue" | "/v1/queues/billing/discard" => "?all=true",
            "/v1/queues/billing/job" | "/v1/queues/billing/cancel" | "/v1/queues/billing/retry-now" => {
                "?index=1"
            }
            _ => "",
        };
        let mut arguments = vec!["-X", &method];
        if operation["requestBody"].is_object() {
            arguments.extend(["-d", "x"]);
        }
        let content = operation["responses"]["200"]["content"].as_object().unwrap();
        if content.contains_key("text/event-stream") {
            let head =
                response_headers(socket, &format!("{method} {real} HTTP/1.1\r\nhost: a\r\n\r\n")).await;
            assert!(head.contains("content-type: text/event-stream"), "{head}");
        } else if content.contains_key("application/octet-stream") {
            let output = curl_command(socket, &format!("{real}{query}"), &arguments).output().await.unwrap();
            assert_eq!(output.stdout, b"x", "{method} {path}");
        } else {
            let value = curl_ok(socket, &format!("{real}{query}"), &arguments).await;
            let schema = &content["application/json"]["schema"];
            assert_eq!(differs(&document, schema, &value), None, "{method} {path}");
        }
        let failed = curl(socket, &format!("{real}?unheard=1"), &arguments).await;
        failed.reason();
        assert!(
            failed.body["detail"].as_str().unwrap().contains("unheard is not known here; known: "),
            "{failed:?}"
        );
        let schema = &operation["responses"]["default"]["content"]["application/problem+json"]["schema"];
        assert_eq!(differs(&document, schema, &failed.body), None, "{method} {path}");
        check_parameters(socket, operation, &real, query, &arguments).await;
    }
}

/// Checks that an operation rejects each missing or invalid parameter by its name.
async fn check_parameters(socket: &Path, operation: &Value, real: &str, query: &str, arguments: &[&str]) {
    let parameters = operation["parameters"].as_array().unwrap().iter();
    for response in parameters.filter(|response| response["in"] == "query") {
        if response["required"] == true {
            let rejected = curl(socket, real, arguments).await;
            assert_eq!(rejected.reason(), (400, "INVALID"), "{arguments:?} {real}");
            assert!(rejected.body["detail"].as_str().unwrap().contains(" is missing: "), "{rejected:?}");
        }
        // Not a number: the request is rejected for that, and has no other effect.
        let name = response["name"].as_str().unwrap();
        let is_name = name == "after" && response["schema"]["type"] == "string";
        if is_name
            || name == "stream"
            || ["type", "tag", "order_by", "worker", "error", "name", "category", "holder", "value", "prefix"]
                .contains(&name)
        {
            continue;
        }
        let query = if query.is_empty() { "?".to_owned() } else { format!("{query}&") };
        let rejected = curl(socket, &format!("{real}{query}{name}=x"), arguments).await;
        rejected.reason();
        assert!(!rejected.body["detail"].as_str().unwrap().contains("; known: "), "{rejected:?}");
        assert!(rejected.body["detail"].as_str().unwrap().contains(name), "{name}: {rejected:?}");
    }
}

/// The headers of an endless response.
async fn response_headers(socket: &Path, request: &str) -> String {
    let mut stream = BufReader::new(UnixStream::connect(socket).await.unwrap());
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        let line = tokio::time::timeout(TIMEOUT, stream.read_line(&mut head)).await.expect("a head comes");
        assert_ne!(line.unwrap(), 0, "{head}");
    }
    head
}

/// The block of commands in docs/socket.md, "With curl": each one does what it is for.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn the_documented_commands_work() {
    let cluster = Cluster::start_formed(1).await;
    let (socket, dir) = (&cluster.members[0].socket, cluster.dir.path());
    std::fs::write(dir.join("file"), b"from a file").unwrap();
    let documented =
        std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/socket.md")).unwrap();
    let (_, block) = documented.split_once("## With curl").unwrap();
    let block = block.split("```").nth(1).unwrap().replace("\\\n", " ");
    let mut lines = block.trim().lines();
    let variable = lines.next().unwrap();
    let (mut count, mut receipt) = (0, String::new());
    for line in lines {
        let (command, _) = line.split_once(" #").unwrap_or((line, ""));
        let command = command.strip_prefix("curl").unwrap();
        let mut shell = Command::new("bash");
        let script = format!("set -f; {variable}; exec curl -sS --fail-with-body {command}");
        shell
            .arg("-c")
            .arg(script)
            .current_dir(dir)
            .env("SYNOD_SOCKET", socket)
            .env("RECEIPT", &receipt)
            .kill_on_drop(true);
        if command.contains("-N") {
            let mut child = shell.stdout(Stdio::piped()).spawn().unwrap();
            let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
            let line = tokio::time::timeout(TIMEOUT, lines.next_line()).await.expect("an event comes");
            let begins = match command {
                role if role.contains("/v1/role") => "event: role",
                consumer if consumer.contains("consumer=billing") => "id: 5@",
                _ => "id: 1@",
            };
            let line = line.unwrap().unwrap();
            assert!(line.starts_with(begins), "{line}");
        } else {
            let output = shell.output().await.unwrap();
            let (response, errors) =
                (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
            assert!(output.status.success(), "{line}: {response} {errors}");
            if command.contains("/claim") {
                let claimed: Value = serde_json::from_str(&response).unwrap();
                claimed["jobs"][0]["receipt"].as_str().unwrap().clone_into(&mut receipt);
            }
        }
        count += 1;
    }
    assert_eq!(count, 35);
    // Not the tail: a redaction marker follows the erasure.
    assert_eq!(curl_ok(socket, "/v1/entries?reverse=true", &[]).await["entries"][0]["index"], 9);
    assert_eq!(curl_ok(socket, "/v1/queues/welcome", &[]).await["acknowledged"], 1);
}
