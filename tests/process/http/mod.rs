//! HTTP and JSON on the socket, tested with real curl over HTTP/1.1 and HTTP/2.

use crate::common::{Cluster, TIMEOUT, until};
use serde_json::{Value, json};
use std::path::Path;
use std::process::Stdio;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::process::Command;

mod bad_input;
mod checkpoints;
mod consumers;
mod coordination;
mod machines;
mod openapi;
mod property;
mod removal;
mod streams;

/// curl's options for the two protocols.
const HTTP_VERSIONS: [&str; 2] = ["--http1.1", "--http2-prior-knowledge"];
const JSON: [&str; 2] = ["-H", "content-type: application/json"];

/// A response to curl: status, media type, and the body as JSON.
#[derive(Debug, PartialEq)]
struct HttpResponse {
    status: u16,
    kind: String,
    body: Value,
    /// The reason of a problem, with its resource as in `NOT_FOUND/QUEUE`.
    error: String,
}

impl HttpResponse {
    fn reason(&self) -> (u16, &str) {
        assert_eq!(self.kind, "application/problem+json", "{self:?}");
        assert_eq!(self.body["status"], self.status, "{self:?}");
        (self.status, &self.error)
    }
}

/// Replaces the part of a route's path that is in braces.
pub(crate) fn with_variable(path: &str, value: &str) -> String {
    Vec::from_iter(path.split('/').map(|part| if part.starts_with('{') { value } else { part })).join("/")
}

fn curl_command(socket: &Path, path: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new("curl");
    command.args(["-sS", "-N", "--unix-socket"]).arg(socket).args(arguments);
    command.arg(format!("http://localhost{path}")).stdin(Stdio::null()).kill_on_drop(true);
    command
}

async fn curl(socket: &Path, path: &str, arguments: &[&str]) -> HttpResponse {
    let mut command = curl_command(socket, path, arguments);
    command.args(["-w", "\n%{http_code} %{content_type}"]);
    let output = tokio::time::timeout(TIMEOUT, command.output()).await.expect("curl ends").unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{path} {arguments:?}: {errors}");
    let text = String::from_utf8(output.stdout).unwrap();
    let (body, response) = text.rsplit_once('\n').unwrap();
    let (status, kind) = response.split_once(' ').unwrap();
    let body: Value = serde_json::from_str(body).unwrap_or_else(|error| panic!("{error}: {text}"));
    let error =
        Vec::from_iter(["reason", "resource"].iter().filter_map(|name| body[name].as_str())).join("/");
    HttpResponse { status: status.parse().unwrap(), kind: kind.to_owned(), body, error }
}

/// The body of a successful response.
async fn curl_ok(socket: &Path, path: &str, arguments: &[&str]) -> Value {
    let response = curl(socket, path, arguments).await;
    assert_eq!((response.status, response.kind.as_str()), (200, "application/json"), "{response:?}");
    response.body
}

/// Everything that the member sends on one connection until it closes it.
async fn raw_exchange(socket: &Path, request: &[u8], closes: bool) -> String {
    let mut stream = UnixStream::connect(socket).await.unwrap();
    stream.write_all(request).await.unwrap();
    if closes {
        stream.shutdown().await.unwrap();
    }
    let mut response = Vec::new();
    // A member that closes the connection with unread data resets it.
    drop(tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut response)).await.expect("it is closed"));
    String::from_utf8(response).unwrap()
}

/// Removes the position, which is opaque.
fn without_position(mut response: Value) -> Value {
    assert_ne!(response.as_object_mut().unwrap().remove("position").unwrap(), "");
    response
}

/// Removes the times from entries, and checks that each is valid and none precedes the one before it.
fn without_times(entries: &mut Value) {
    let mut last = String::new();
    for entry in entries.as_array_mut().unwrap() {
        let time = entry.as_object_mut().unwrap().remove("time").expect("it has a time");
        let time = time.as_str().unwrap().to_owned();
        OffsetDateTime::parse(&time, &Rfc3339).unwrap();
        // The fraction has as few digits as possible.
        let padded = format!("{:0<26}", time.trim_end_matches('Z'));
        assert!(padded >= last, "{padded} behind {last}");
        last = padded;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn entries_round_trip() {
    let cluster = Cluster::start_formed(1).await;
    let socket = &cluster.members[0].socket;
    for (round, version) in (0..).zip(HTTP_VERSIONS) {
        let base = round * 4;
        let appended = |first, last| json!({"first_index": first, "last_index": last, "duplicate": false});
        let raw = curl_ok(socket, "/v1/entries", &[version, "--data-binary", "{\"a\": 1}"]).await;
        assert_eq!(raw, appended(base + 1, base + 1));
        let many = r#"{"entries": [{"text": "gr\u00fcn"}, {"base64": "/wA="}, {"text": ""}]}"#;
        let many = curl_ok(socket, "/v1/entries", &[version, JSON[0], JSON[1], "-d", many]).await;
        assert_eq!(many, appended(base + 2, base + 4));
        let mut page = curl_ok(socket, &format!("/v1/entries?from={}", base + 1), &[version]).await;
        without_times(&mut page["entries"]);
        let entries = json!([
            {"index": base + 1, "text": "{\"a\": 1}"},
            {"index": base + 2, "text": "gr\u{fc}n"},
            {"index": base + 3, "base64": "/wA="},
            {"index": base + 4, "text": ""},
        ]);
        let expected = json!({"entries": entries, "next": base + 5, "more": false, "cacheable": false, "through": base + 4, "first_index": 1, "last_index": base + 4});
        assert_eq!(without_position(page), expected);
        let tail = curl_ok(socket, "/v1/tail?consistency=sequential&at_least=1", &[version]).await;
        assert_eq!(without_position(tail), json!({"first_index": 1, "last_index": base + 4}));
    }
    let page = curl_ok(socket, "/v1/entries?limit=2", &[]).await;
    assert_eq!((page["entries"].as_array().unwrap().len(), &page["next"]), (2, &json!(3)));
    // A page has at least one entry, however large.
    let page = curl_ok(socket, "/v1/entries?from=1&max_bytes=1", &[]).await;
    assert_eq!((page["entries"].as_array().unwrap().len(), &page["next"]), (1, &json!(2)));
    let ahead = curl_ok(socket, "/v1/entries?from=100", &[]).await;
    assert_eq!(
        json!([ahead["entries"], ahead["next"], ahead["through"], ahead["more"]]),
        json!([[], 100, 8, false])
    );
    let status = curl_ok(socket, "/v1/status", &[]).await;
    assert_eq!((&status["state"], &status["last_index"]), (&json!("active"), &json!(8)));
    let info = curl_ok(socket, "/v1/info", &[]).await;
    assert_eq!(
        (&info["limits"]["request_entries"], &status["settings"]["limits"]["entry_bytes"]),
        (&json!(4096), &json!(1 << 20))
    );
}

/// docs: reference/api.md, "An entry": the headers of an entry are stored and returned with it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn headers_round_trip() {
    let cluster = Cluster::start_formed(1).await;
    let socket = &cluster.members[0].socket;
    let named = ["-H", "Synod-Header-Content-Type: text/csv", "-H", "synod-header-x: gr\u{fc}n"];
    for (round, version) in (0..).zip(HTTP_VERSIONS) {
        let raw = [&[version, "--data-binary", "1;2"][..], &named].concat();
        curl_ok(socket, "/v1/entries", &raw).await;
        let many =
            r#"{"entries": [{"text": "a", "headers": {"k": "", "b": "\u0000\n"}}, {"base64": "/w=="}]}"#;
        curl_ok(socket, "/v1/entries", &[version, JSON[0], JSON[1], "-d", many]).await;
        let from = round * 3 + 1;
        let mut page = curl_ok(socket, &format!("/v1/entries?from={from}"), &[version]).await;
        without_times(&mut page["entries"]);
        let expected = json!([
            {"index": from, "text": "1;2", "headers": {"content-type": "text/csv", "x": "gr\u{fc}n"}},
            {"index": from + 1, "text": "a", "headers": {"k": "", "b": "\0\n"}},
            {"index": from + 2, "base64": "/w=="},
        ]);
        assert_eq!(page["entries"], expected);
    }
    // The same key with other headers is a different append.
    let keyed = |header: &'static str| ["-H", "Idempotency-Key: k", "-d", "x", "-H", header];
    curl_ok(socket, "/v1/entries", &keyed("synod-header-n: 1")).await;
    assert_eq!(curl_ok(socket, "/v1/entries", &keyed("synod-header-n: 1")).await["duplicate"], true);
    assert_eq!(
        curl(socket, "/v1/entries", &keyed("synod-header-n: 2")).await.reason(),
        (409, "CONFLICT/KEY")
    );
}

/// docs: reference/api.md, "Log id": every response names it, also a rejection, and a request that demands
/// another log is rejected.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn another_log_is_rejected() {
    const OTHER: &str = "00000000-0000-4000-8000-000000000000";
    let cluster = Cluster::start_formed(1).await;
    let socket = &cluster.members[0].socket;
    let named = async |path: &str| {
        let show = ["-o", "/dev/null", "-w", "%header{synod-log}"];
        let output = curl_command(socket, path, &show).output().await.unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    let resume_at_tail = async |socket: &Path| {
        format!("Last-Event-ID: 0@{}", curl_ok(socket, "/v1/tail", &[]).await["position"].as_str().unwrap())
    };
    let own_id = resume_at_tail(socket).await;
    let other_id = resume_at_tail(&Cluster::start_formed(1).await.members[0].socket).await;
    let log = named("/v1/tail").await;
    assert_eq!(log, cluster.cluster_id.to_string());
    assert_eq!(named("/v1/nothing").await, log);
    for version in HTTP_VERSIONS {
        let wants = |log: &str| format!("synod-log: {log}");
        let other = curl(socket, "/v1/entries", &[version, "-H", &wants(OTHER), "-d", "x"]).await;
        assert_eq!(other.reason().1, "OTHER_LOG", "{other:?}");
        assert_eq!(other.body["outcome"], "NOT_APPENDED", "{other:?}");
        let other = curl(socket, "/v1/tail", &[version, "-H", &wants(OTHER)]).await;
        assert_eq!(other.reason().1, "OTHER_LOG", "{other:?}");
        let tail = curl_ok(socket, "/v1/tail", &[version, "-H", &wants(&log)]).await;
        assert_eq!(tail["last_index"], 0);
        let stream = "/v1/entries/stream?tail=true";
        let other = curl(socket, stream, &[version, "-H", &other_id]).await;
        assert_eq!(other.reason().1, "OTHER_LOG", "{other:?}");
        let mut resumed = Events::open(socket, stream, &[version, "-H", &own_id]);
        assert_eq!(resumed.next().await.unwrap().0, "end");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn idempotency_key_deduplicates_retries() {
    let cluster = Cluster::start_formed(1).await;
    let socket = &cluster.members[0].socket;
    for (version, key, duplicate) in
        [(HTTP_VERSIONS[0], "a", false), (HTTP_VERSIONS[1], "a", true), (HTTP_VERSIONS[0], "\"a\"", true)]
    {
        let header = format!("Idempotency-Key: {key}");
        let appended = curl_ok(socket, "/v1/entries", &[version, "-H", &header, "-d", "once"]).await;
        assert_eq!(appended, json!({"first_index": 1, "last_index": 1, "duplicate": duplicate}));
    }
    let other = curl(socket, "/v1/entries", &["-H", "Idempotency-Key: a", "-d", "other"]).await;
    assert_eq!(other.reason(), (409, "CONFLICT/KEY"));
    for version in HTTP_VERSIONS {
        let rejected = curl(socket, "/v1/entries?expected=0", &[version, "-d", "x"]).await;
        assert_eq!(rejected.reason(), (412, "CONDITION_FAILED"));
        assert_eq!(
            (&rejected.body["outcome"], &rejected.body["conflict"]),
            (&json!("NOT_APPENDED"), &json!(1))
        );
    }
    let taken = curl_ok(socket, "/v1/entries?expected=1", &["-d", "x"]).await;
    assert_eq!(taken["first_index"], 2);
}

/// Without a quorum, only known facts are returned, and calls end at the requested deadline.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn exceeded_deadline_is_reported() {
    let mut cluster = Cluster::start_formed(3).await;
    cluster.members[1].kill();
    cluster.members[2].kill();
    let socket = &cluster.members[0].socket;
    let appended = curl(socket, "/v1/entries?timeout_ms=500", &["-d", "x"]).await;
    assert!([(503, "NO_LEADER"), (424, "OUTCOME_UNKNOWN")].contains(&appended.reason()), "{appended:?}");
    assert!(appended.body["outcome"].is_string(), "{appended:?}");
    let tail = curl(socket, "/v1/tail?timeout_ms=500", &[]).await;
    assert!([(503, "NO_LEADER"), (504, "DEADLINE")].contains(&tail.reason()), "{tail:?}");
    let local = curl_ok(socket, "/v1/tail?consistency=sequential", &[]).await;
    assert_eq!(without_position(local), json!({"first_index": 1, "last_index": 0}));
    let ahead = curl(socket, "/v1/tail?consistency=sequential&at_least=9&timeout_ms=100", &[]).await;
    assert_eq!(ahead.reason(), (503, "BEHIND"));
}

/// The events of a stream, in order.
struct Events {
    _curl: tokio::process::Child,
    lines: tokio::io::Lines<BufReader<tokio::process::ChildStdout>>,
}

impl Events {
    fn open(socket: &Path, path: &str, arguments: &[&str]) -> Events {
        let mut curl = curl_command(socket, path, arguments).stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(curl.stdout.take().unwrap()).lines();
        Events { _curl: curl, lines }
    }

    /// Index and data of the next event, or its name if it is not an entry; `None` at the end of the stream.
    async fn next(&mut self) -> Option<(String, Value)> {
        let mut id = None;
        loop {
            let line = tokio::time::timeout(TIMEOUT, self.lines.next_line()).await.expect("something comes");
            let line = line.unwrap()?;
            if let Some(data) = line.strip_prefix("data: ") {
                // Sent whenever all existing entries have been delivered.
                match id.take().unwrap() {
                    id if id == "caught-up" => continue,
                    id => return Some((id, serde_json::from_str(data).unwrap())),
                }
            }
            let index = line.strip_prefix("id: ").map(|id| id.split_once('@').unwrap().0);
            let named = index.or(line.strip_prefix("event: "));
            id = id.or(named.map(str::to_owned));
        }
    }
}

/// docs: reference/api.md, "Leading": an application learns over HTTP when its member leads, with an
/// epoch that only grows.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn roles_come_as_events() {
    let mut cluster = Cluster::start_formed(3).await;
    let leader = cluster.leader().await;
    let watch = |n: usize| Events::open(&cluster.members[n].socket, "/v1/role", &[HTTP_VERSIONS[n % 2]]);
    let (mut old, mut first, mut second) = (watch(leader), watch((leader + 1) % 3), watch((leader + 2) % 3));
    let leading = async |events: &mut Events| {
        let mut last = 0;
        loop {
            let (name, role) = events.next().await.expect("the member stands");
            assert_eq!(name, "role");
            let epoch = role["fencing_epoch"].as_u64().unwrap();
            assert!(epoch >= last, "{role}");
            last = epoch;
            if role["leads"] == true {
                assert_eq!(role["role"], "leader");
                return (epoch, role["leader"].clone());
            }
        }
    };
    let (epoch, id) = leading(&mut old).await;
    let (name, role) = first.next().await.unwrap();
    let follows =
        json!({"role": "follower", "leads": false, "fencing_epoch": epoch, "leader": id, "remote": false});
    assert_eq!((name.as_str(), role), ("role", follows));
    cluster.members[leader].kill();
    let (later, other) = tokio::select! {
        led = leading(&mut first) => led,
        led = leading(&mut second) => led,
    };
    assert!(later > epoch && other != id, "{later} {other}");
}

/// A stream continues while a leader is killed, without gaps or duplicates; after a disconnect it is resumed
/// with the last id.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn events_continue_after_leader_kill() {
    let mut cluster = Cluster::start_formed(3).await;
    let leader = cluster.leader().await;
    let socket = cluster.members[(leader + 1) % 3].socket.clone();
    let mut streams: Vec<_> = HTTP_VERSIONS
        .iter()
        .map(|version| Events::open(&socket, "/v1/entries/stream?from=1", &[version]))
        .collect();
    for number in 1..=20 {
        if number == 10 {
            cluster.members[leader].kill();
            let resumed = Events::open(&socket, "/v1/entries/stream?from=1", &["-H", "Last-Event-ID: 9"]);
            streams.push(resumed);
        }
        let (header, entry) = (format!("Idempotency-Key: {number}"), format!("entry {number}"));
        let arguments = ["-H", &header, "--data-binary", &entry];
        let appended = until("curl appends", || async {
            let response = curl(&socket, "/v1/entries?timeout_ms=2000", &arguments).await;
            if response.status == 200 { Ok(response.body) } else { Err(response) }
        })
        .await;
        assert_eq!(appended["first_index"], number);
        for events in &mut streams {
            let (id, data) = events.next().await.unwrap();
            let mut one = json!([data]);
            without_times(&mut one);
            assert_eq!((id, one), (number.to_string(), json!([{"index": number, "text": entry}])));
        }
    }
    // A member that stops reports it on the stream, and then ends.
    cluster.members[(leader + 1) % 3].terminate();
    for events in &mut streams {
        let (name, problem) = events.next().await.unwrap();
        assert_eq!((name.as_str(), &problem["reason"]), ("failure", &json!("INTERRUPTED")));
        assert_eq!(events.next().await, None);
    }
}

/// An entry appended over HTTP/1.1 at one member is read at another. This test needs no curl.
#[tokio::test(flavor = "multi_thread")]
async fn an_append_is_read_at_another_member() {
    let cluster = Cluster::start_formed(3).await;
    let request = async |member: usize, line: &str, body: &str| -> Value {
        let headers = format!("host: a\r\nconnection: close\r\ncontent-length: {}", body.len());
        let request = format!("{line} HTTP/1.1\r\n{headers}\r\n\r\n{body}");
        let response = raw_exchange(&cluster.members[member].socket, request.as_bytes(), false).await;
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap()
    };
    assert_eq!(request(0, "POST /v1/entries", "hello").await["first_index"], 1);
    let mut page = request(1, "GET /v1/entries?from=1", "").await;
    without_times(&mut page["entries"]);
    assert_eq!(page["entries"], json!([{"index": 1, "text": "hello"}]));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn sessions_and_keys_are_transcoded() {
    let cluster = Cluster::start_formed(1).await;
    let socket = &cluster.members[0].socket;
    let opened = curl_ok(socket, "/v1/sessions", &["-X", "POST"]).await;
    let session = opened["session"].as_str().unwrap();
    let in_session = format!("/v1/streams/a?session.session={session}&session.sequence=1");
    for duplicate in [false, true] {
        assert_eq!(curl_ok(socket, &in_session, &["-d", "one"]).await["duplicate"], duplicate);
    }
    curl_ok(socket, &format!("/v1/sessions/{session}"), &["-X", "DELETE"]).await;
    assert_eq!(curl(socket, &in_session, &["-d", "one"]).await.reason(), (409, "FORGOTTEN/SESSION"));

    curl_ok(socket, "/v1/streams/b", &["-d", "two", "-H", "Idempotency-Key: k"]).await;
    assert_eq!(curl_ok(socket, "/v1/keys?text=k", &[]).await["appended"]["first_index"], 2);
}
