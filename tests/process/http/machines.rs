//! A replica that has only curl.

use super::*;

const FOLLOW: &str = "/v1/machines/follow?name=tickets&release=one&applied=0";

async fn post(socket: &Path, action: &str, body: Value) -> HttpResponse {
    curl(socket, &format!("/v1/machines/{action}"), &[JSON[0], JSON[1], "-d", &body.to_string()]).await
}

/// A replica whose state is the number of its commands.
struct Replica<'a> {
    socket: &'a Path,
    id: u64,
    events: Events,
    count: usize,
    applied: u64,
}

impl<'a> Replica<'a> {
    fn open(socket: &'a Path, id: u64, types: &str) -> Replica<'a> {
        let events = Events::open(socket, &format!("{FOLLOW}&replica={id}&{types}"), &[]);
        Replica { socket, id, events, count: 0, applied: 0 }
    }

    /// Executes instructions up to the first for which `is_last` is true, and returns that one.
    async fn run_until(&mut self, is_last: impl Fn(&Value) -> bool) -> Value {
        loop {
            let line =
                tokio::time::timeout(TIMEOUT, self.events.lines.next_line()).await.unwrap().unwrap().unwrap();
            let Some(data) = line.strip_prefix("data: ") else { continue };
            let instruction: Value = serde_json::from_str(data).unwrap();
            if instruction.get("reason").is_none() {
                self.execute(&instruction).await;
            }
            if is_last(&instruction) {
                return instruction;
            }
            assert!(instruction.get("reason").is_none(), "{instruction}");
        }
    }

    async fn execute(&mut self, instruction: &Value) {
        if let Some(page) = instruction.get("entries") {
            self.count += page["entries"].as_array().unwrap().len();
            self.applied = page["through"].as_u64().unwrap();
        } else if let Some(restore) = instruction.get("restore") {
            self.applied = restore["checkpoint"]["index"].as_u64().unwrap();
            let path = format!("/v1/checkpoints/{}?name=tickets", self.applied);
            let state = curl_command(self.socket, &path, &[]).output().await.unwrap().stdout;
            self.count = serde_json::from_slice(&state).unwrap();
        } else if let Some(save) = instruction.get("save") {
            let ticket = save["ticket"].as_str().unwrap();
            let path = format!("/v1/checkpoints/{}?name=tickets&ticket={ticket}", self.applied);
            curl_ok(self.socket, &path, &["-X", "PUT", "--data-binary", &self.count.to_string()]).await;
        }
        if let Some(id) = instruction["id"].as_u64().filter(|id| *id > 0) {
            let answer =
                post(self.socket, "report", json!({"name": "tickets", "replica": self.id, "id": id})).await;
            // The stream may have ended with a stop that the replica has yet to read.
            assert!(answer.status == 200 || answer.error == "NOT_FOUND/MACHINE", "{answer:?}");
        }
    }

    async fn catch_up(&mut self) {
        self.run_until(|instruction| instruction["status"]["caught_up"] == true).await;
    }
}

async fn append(socket: &Path, event_type: &str) {
    let body = json!({"entries": [{"text": "", "type": event_type}]}).to_string();
    curl_ok(socket, "/v1/entries", &[JSON[0], JSON[1], "-d", &body]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn replica_gets_its_commands_and_stops_before_an_unknown_one() {
    let cluster = Cluster::start_formed(1).await;
    let socket = &cluster.members[0].socket;
    let mut old = Replica::open(socket, 1, "types=take");
    old.catch_up().await;
    for event_type in ["take", "other", "take"] {
        append(socket, event_type).await;
    }
    let synced = post(socket, "sync", json!({"name": "tickets", "replica": 1})).await;
    old.run_until(|instruction| instruction["entries"]["through"] == synced.body["index"]).await;
    assert_eq!((old.count, old.applied), (2, 3));
    let plain = curl(socket, "/v1/checkpoints/3?name=tickets", &["-X", "PUT", "--data-binary", "7"]).await;
    assert_eq!(plain.reason(), (409, "CONFLICT/CHECKPOINT"));

    let mut new = Replica::open(socket, 2, "types=take&types=give");
    new.catch_up().await;
    assert_eq!(new.count, 2);
    let refused = post(socket, "admit?timeout_ms=300", json!({"name": "tickets", "type": "give"})).await;
    assert_eq!(refused.reason(), (503, "UNAVAILABLE/MACHINE"));
    append(socket, "give").await;
    let stop = old.run_until(|instruction| instruction.get("reason").is_some()).await;
    assert_eq!(
        json!([stop["reason"], stop["resource"], stop["conflict"], old.count]),
        json!(["CONFLICT", "MACHINE", 4, 2])
    );
    assert_eq!(post(socket, "admit", json!({"name": "tickets", "type": "give"})).await.status, 200);
    let unknown = post(socket, "report", json!({"name": "tickets", "replica": 9})).await;
    assert_eq!(unknown.reason(), (404, "NOT_FOUND/MACHINE"));
}

/// A member that is down cannot report that its replica has gone.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn replica_of_a_dead_member_does_not_block_a_new_command() {
    let mut cluster = Cluster::start_formed(3).await;
    let sockets = [0, 1].map(|n| cluster.members[n].socket.clone());
    let mut old = Replica::open(&sockets[0], 1, "types=take");
    old.catch_up().await;
    let mut new = Replica::open(&sockets[1], 2, "types=take&types=give");
    new.catch_up().await;
    let admit =
        |timeout: &'static str| post(&sockets[1], timeout, json!({"name": "tickets", "type": "give"}));
    assert_eq!(admit("admit?timeout_ms=300").await.reason(), (503, "UNAVAILABLE/MACHINE"));
    cluster.members[0].kill();
    tokio::select! {
        admitted = admit("admit?timeout_ms=60000") => assert_eq!(admitted.status, 200, "{admitted:?}"),
        _ = new.run_until(|_| false) => {}
    }
}
