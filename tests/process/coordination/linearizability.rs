//! Porcupine checks a history of locks and rows under kills, pauses and partitions.

use super::*;
use futures::future::join_all;
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::path::Path;
use std::time::Instant;
use synod_client::testing;
use synod_proto::v1::locks_client::LocksClient;
use synod_proto::v1::{AcquireLockRequest, Failure, ReleaseLockRequest, RenewLockRequest};
use tokio::time::sleep;

const TTL: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(15);

struct Recorder {
    began: Instant,
    operations: RefCell<Vec<Value>>,
    is_over: Cell<bool>,
}

fn once<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.set_timeout(TTL);
    request
}

impl Recorder {
    fn steps(&self) -> impl Iterator<Item = usize> {
        (0..).take_while(|_| !self.is_over.get())
    }

    /// Pauses, and returns the time at which the next operation begins.
    async fn begin(&self) -> Duration {
        sleep(PAUSE).await;
        self.began.elapsed()
    }

    fn record(&self, object: &str, op: &str, call: Duration, mut fields: Value) {
        let ttl = if object.starts_with("lock") { TTL } else { Duration::ZERO };
        for (name, time) in [("call", call), ("return", self.began.elapsed()), ("ttl", ttl)] {
            fields[name] = json!(time.as_micros());
        }
        (fields["object"], fields["op"]) = (object.into(), op.into());
        self.operations.borrow_mut().push(fields);
    }

    fn count(&self, op: &str, ok: bool) -> usize {
        self.operations.borrow().iter().filter(|fields| fields["op"] == op && fields["ok"] == ok).count()
    }

    /// Sends each request for a lock once, and lets every tenth lock expire.
    async fn contend(&self, socket: &Path, number: usize) {
        let mut locks = LocksClient::new(synod_client::wire::channel(socket).unwrap());
        let (client, lock) =
            (Client::connect(socket).unwrap().timeout(TIMEOUT), format!("lock-{}", number % 2));
        for step in self.steps() {
            let (holder, call) = (format!("{number}/{step}"), self.begin().await);
            let [ttl, wait] = [TTL, PAUSE * 5 * (step as u32 % 2)].map(synod_proto::duration).map(Some);
            let request = AcquireLockRequest {
                name: lock.clone(),
                holder: holder.clone(),
                ttl,
                wait,
                ..Default::default()
            };
            let Ok(response) = locks.acquire_lock(once(request)).await.map(tonic::Response::into_inner)
            else {
                self.record(&lock, "acquire", call, json!({"unknown": true, "value": holder}));
                continue;
            };
            let synod_proto::v1::Lock { token, holder, .. } = response.lock.or(response.held_by).unwrap();
            let op = if response.acquired { "acquire" } else { "observe" };
            self.record(&lock, op, call, json!({"ok": true, "version": token, "value": holder}));
            if !response.acquired {
                continue;
            }
            if token % 10 == 0 {
                sleep(TTL * 3 / 2).await;
            }
            let outcome = |ok: bool| json!({"ok": ok, "version": token});
            let call = self.begin().await;
            match locks
                .renew_lock(once(RenewLockRequest { name: lock.clone(), token, ttl: None, value: None }))
                .await
            {
                Err(status)
                    if Failure::from_status(&status)
                        .is_none_or(|why| why.kind() != Reason::LeaseLost.of(Resource::Lock)) => {}
                result => self.record(&lock, "renew", call, outcome(result.is_ok())),
            }
            let (call, result) = (self.begin().await, append_under(&client, &lock, token).await);
            self.record(&lock, "append", call, outcome(result.is_ok()));
            assert!(result.is_ok() || rejection(result) == Reason::LeaseLost.of(Resource::Lock));
            let call = self.begin().await;
            match locks
                .release_lock(once(ReleaseLockRequest { name: lock.clone(), token, holder: String::new() }))
                .await
            {
                Ok(response) => self.record(&lock, "release", call, outcome(response.get_ref().released)),
                Err(_) => self.record(&lock, "release", call, json!({"unknown": true, "version": token})),
            }
        }
    }

    async fn get(&self, client: &Client, key: &str) -> Option<u64> {
        let (call, row) = (self.begin().await, client.table("t").get(key).await.ok()?);
        let (version, value) = row.map(|row| (row.version, row.value)).unwrap_or_default();
        self.record(
            key,
            "get",
            call,
            json!({"ok": true, "version": version, "value": str::from_utf8(&value).unwrap()}),
        );
        Some(version)
    }

    /// Unlike a writer, it keeps reading at a member that is cut off.
    async fn read(&self, client: Client) {
        for step in self.steps() {
            self.get(&client, &format!("row-{}", step % 3)).await;
            let (name, call) = (format!("lock-{}", step % 2), self.begin().await);
            if let Ok(held) = client.lock(&name).get(Linearizable).await {
                let (token, holder) = held.map(|held| (held.token, held.holder)).unwrap_or_default();
                self.record(&name, "observe", call, json!({"version": token, "value": holder}));
            }
        }
    }

    async fn write(&self, client: Client, number: usize) {
        for step in self.steps() {
            let (table, key, value) =
                (client.table("t"), format!("row-{}", step % 3), format!("{number}/{step}"));
            let expected = self.get(&client, &key).await.filter(|_| step % 4 > 0);
            let call = self.begin().await;
            let (op, result) = match step % 5 {
                0 => ("delete", table.delete(&key, expected).await),
                _ => ("put", table.put(&key, value.clone(), expected).await),
            };
            assert!(matches!(result, Ok(_) | Err(AppendError::ConditionFailed { .. })), "{result:?}");
            let fields = json!({"ok": result.is_ok(), "version": result.unwrap_or(0), "value": value, "expected": expected});
            self.record(&key, op, call, fields);
        }
    }

    async fn await_progress(&self) {
        let target = self.count("acquire", true) + 20;
        until("locks are acquired", || async {
            (self.count("acquire", true) >= target).then_some(()).ok_or(target)
        })
        .await;
    }

    async fn inject_faults(&self, cluster: &testing::Cluster) {
        for round in 0..6 {
            self.await_progress().await;
            let member = (cluster.leader().await.unwrap() + round / 3) % 3;
            match round % 3 {
                0 => cluster.kill(member).await.unwrap(),
                1 => cluster.pause(member).await.unwrap(),
                _ => cluster.cut(member).await.unwrap(),
            }
            self.await_progress().await;
            match round % 3 {
                0 => cluster.restart(member).await.unwrap(),
                1 => cluster.resume(member).await.unwrap(),
                _ => cluster.heal(member).await.unwrap(),
            }
        }
        self.await_progress().await;
        self.is_over.set(true);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn locks_and_tables_are_linearizable() {
    let cluster = testing::Cluster::start_with(crate::common::binary().get_program(), 3).await.unwrap();
    let recorder =
        Recorder { began: Instant::now(), operations: RefCell::default(), is_over: Cell::new(false) };
    let client = |number: usize, timeout| cluster.client(number % 3).unwrap().timeout(timeout);
    tokio::join!(
        join_all((0..6).map(|number| recorder.contend(cluster.socket(number % 3), number))),
        join_all((0..6).map(|number| recorder.write(client(number, TIMEOUT), number))),
        join_all((0..3).map(|number| recorder.read(client(number, TTL / 2)))),
        recorder.inject_faults(&cluster),
    );
    for op in ["renew", "append", "release", "put", "delete"] {
        assert!(recorder.count(op, true) > 0 && recorder.count(op, false) > 0, "{op} has only one outcome");
    }
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join("coordination.jsonl");
    std::fs::write(
        &path,
        String::from_iter(recorder.operations.take().iter().map(|line| format!("{line}\n"))),
    )
    .unwrap();
    println!("{}", synod_linearizability::check_objects(&path).unwrap());
}
