//! Everything in /openapi.json exists, and responds as described.

use super::*;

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
    let described = &document["components"]["schemas"]["Entry"]["properties"]["index"]["description"];
    assert_ne!(described.as_str().unwrap(), "");
    curl_ok(socket, "/v1/consumers/billing?index=0", &["-X", "PUT"]).await;
    curl_ok(socket, "/v1/entries", &["-d", "x"]).await;
    curl_ok(socket, "/v1/queues/billing?types=job", &["-X", "PUT"]).await;
    curl_ok(socket, "/v1/schedules/billing?config.cron=@yearly&config.entry.text=x", &["-X", "PUT"]).await;
    let saved = curl_ok(socket, "/v1/checkpoints/1", &["-X", "PUT", "-d", "x"]).await;
    let named = format!("?length=1&digest={}", saved["checkpoint"]["digest"].as_str().unwrap());
    // The first instruction comes when the machine is registered. Reports need the stream to stay open.
    let mut replica =
        Events::open(socket, "/v1/machines/follow?name=billing&types=job&release=1&applied=0&replica=1", &[]);
    assert!(replica.lines.next_line().await.unwrap().unwrap().contains("\"save\""));
    // Deletions come last.
    let (last, first): (Vec<_>, Vec<_>) = operations.iter().partition(|(method, ..)| method == "delete");
    for (method, path, operation) in first.into_iter().chain(last) {
        let real = with_variable(path, variable_of(path));
        let method = method.to_ascii_uppercase();
        let query = required_parameters(&real, operation, &named);
        let mut arguments = vec!["-X", &method];
        let bodies = &operation["requestBody"]["content"];
        match (&*method, &*real) {
            ("PUT", "/v1/schedules/billing") => {
                arguments.extend(["-d", r#"{"config": {"cron": "@yearly", "entry": {"text": "x"}}}"#])
            }
            ("PUT", "/v1/queues/billing") => {
                arguments.extend(["-d", r#"{"config": {"query": {"items": [{"types": ["job"]}]}}}"#])
            }
            _ if bodies["application/octet-stream"].is_object() => arguments.extend(["-d", "x"]),
            _ => {}
        }
        if bodies["application/json"].is_object() {
            let rejected =
                curl(socket, &real, &["-X", &method, JSON[0], JSON[1], "-d", r#"{"unheard": 1}"#]).await;
            assert!(
                rejected.body["detail"].as_str().unwrap().contains("unknown field `unheard`"),
                "{rejected:?}"
            );
        }
        let content = operation["responses"]["200"]["content"].as_object().unwrap();
        if content.contains_key("text/event-stream") {
            let head =
                response_headers(socket, &format!("{method} {real}{query} HTTP/1.1\r\nhost: a\r\n\r\n"))
                    .await;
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

/// Checks that an operation rejects each invalid parameter by its name.
async fn check_parameters(socket: &Path, operation: &Value, real: &str, query: &str, arguments: &[&str]) {
    for parameter in operation["parameters"].as_array().unwrap() {
        let schema = parameter["schema"].get("items").unwrap_or(&parameter["schema"]);
        if parameter["in"] != "query" || *schema == json!({"type": "string"}) {
            continue;
        }
        let (name, query) = (parameter["name"].as_str().unwrap(), query.trim_start_matches('?'));
        let rejected = curl(socket, &format!("{real}?{name}=x&{query}"), arguments).await;
        assert_eq!(rejected.reason(), (400, "INVALID"), "{real} {name}");
        let (detail, field) = (rejected.body["detail"].as_str().unwrap(), name.rsplit('.').next().unwrap());
        assert!(detail.contains(field) && !detail.contains("; known: "), "{real} {name}: {detail}");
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

/// The block of commands in docs/reference/api.md, "With curl": each one does what it is for.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn the_documented_commands_work() {
    let cluster = Cluster::start_formed(1).await;
    let (socket, dir) = (&cluster.members[0].socket, cluster.dir.path());
    std::fs::write(dir.join("file"), b"from a file").unwrap();
    let documented =
        std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/api.md"))
            .unwrap();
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
    assert_eq!(count, 38);
    // Not the tail: a redaction marker follows the erasure.
    assert_eq!(curl_ok(socket, "/v1/entries?reverse=true", &[]).await["entries"][0]["index"], 10);
    assert_eq!(curl_ok(socket, "/v1/queues/welcome", &[]).await["queue"]["acknowledged"], 1);
}

/// A value for the variable in a path.
fn variable_of(path: &str) -> &'static str {
    if path.contains("{session}") {
        "0000000000000001"
    } else if path.contains("{index}") {
        "1"
    } else {
        "billing"
    }
}

/// The query string that an operation needs. `named` is that of the saved checkpoint.
fn required_parameters<'a>(real: &str, operation: &Value, named: &'a str) -> &'a str {
    match real.rsplit('/').next().unwrap() {
        "upload" => named,
        _ if operation.to_string().contains(r#""name":"receipts""#) => "?receipts=1-1-1",
        "follow" => "?name=billing&types=job&release=1&applied=0&replica=2",
        "report" | "sync" => "?name=billing&replica=1",
        "update" if real.contains("machines") => "?name=billing&clear_stops=true",
        "renew" => "?token=1",
        "release" => "?token=2",
        "row" => "?key=k",
        "rows" => "?keys=k",
        "keys" => "?text=k",
        "job" | "seek" => "?index=1",
        "cancel" | "retry" => "?indexes=1",
        _ => "",
    }
}
