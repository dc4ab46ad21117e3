//! A replicated state machine shares its log.

use super::*;
use synod_client::machine::{ApplyError, Machine, Replica, ReplicaOptions};

struct Counter(usize);

impl Machine for Counter {
    type Output = usize;

    fn apply(&mut self, _: &Entry) -> Result<usize, ApplyError> {
        self.0 += 1;
        Ok(self.0)
    }

    fn snapshot(&self) -> Vec<u8> {
        vec![0; self.0]
    }

    fn restore(&mut self, state: &[u8]) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        self.0 = state.len();
        Ok(())
    }
}

fn options() -> ReplicaOptions {
    ReplicaOptions {
        query: Some(Query::types(["add"])),
        checkpoint_name: "counter".into(),
        checkpoint_every: Some(1),
        ..ReplicaOptions::default()
    }
}

async fn await_removal(log: &Log, index: u64) {
    let remaining = ReadOptions { retained_only: true, ..ReadOptions::default() };
    log.age_until("the entry is removed", async || {
        log.read(remaining.clone()).await.is_ok_and(|left| !left.contains(&index))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn only_removals_within_its_query_concern_a_replica() {
    let log =
        Log::start("maxAge: 1h, rules: [{category: config, keepLast: 1}, {types: [add], keep: forever}]")
            .await;
    let truncated = log.append("click", &[]).await;
    let superseded = log.append("put", &["config:theme"]).await;
    log.append("put", &["config:theme"]).await;
    await_removal(&log, truncated).await;
    await_removal(&log, superseded).await;
    let error = Replica::start(log.client.clone(), Counter(0)).await.unwrap_err();
    assert!(error.to_string().contains("a query"), "{error}");

    let replica = Replica::start_with(log.client.clone(), Counter(0), options()).await.unwrap();
    assert!(!log.client.checkpoints().named("counter").list().await.unwrap().is_empty());
    assert_eq!(replica.propose(NewEntry::new("").event_type("add")).await.unwrap(), 1);
    assert!(replica.propose("no type").await.unwrap_err().to_string().contains("does not match"));
    // Its checkpoints pass the entries of others, although no command follows them.
    await_removal(&log, log.append("click", &[]).await).await;
    assert_eq!(replica.query(|counter| counter.0).await.unwrap(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn replica_resumes_from_its_position_unless_later_commands_are_gone() {
    let log = Log::start("rules: [{types: [add], maxAge: 1h}]").await;
    let _saving = Replica::start_with(log.client.clone(), Counter(0), options()).await.unwrap();
    let position = log.position(log.append("add", &[]).await).await;
    let second = log.append("add", &[]).await;
    log.append("other", &[]).await;
    let resume = async || {
        let options = ReplicaOptions { position: position.clone(), checkpoint_every: None, ..options() };
        let replica = Replica::start_with(log.client.clone(), Counter(100), options).await.unwrap();
        replica.query(|counter| counter.0).await.unwrap()
    };
    assert_eq!(resume().await, 101);
    await_removal(&log, second).await;
    assert_eq!(resume().await, 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn replica_with_a_query_applies_the_erasure_of_a_command() {
    let log = Log::start("rules: [{types: [add], keep: forever}]").await;
    let replica = Replica::start_with(log.client.clone(), Counter(0), options()).await.unwrap();
    let version = log.append("add", &["user:1"]).await;
    log.client.stream("user:1").erase(version).await.unwrap();
    // The counter counts every entry that it gets: two commands and the tombstone.
    assert_eq!(replica.propose(NewEntry::new("").event_type("add")).await.unwrap(), 3);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn purge_does_not_wait_for_the_interval_of_checkpoints() {
    let log = Log::start("rules: [{types: [add], keep: forever}]").await;
    let options =
        ReplicaOptions { checkpoint_every: ReplicaOptions::default().checkpoint_every, ..options() };
    let replica = Replica::start_with(log.client.clone(), Counter(0), options).await.unwrap();
    replica.propose(NewEntry::new("").event_type("add")).await.unwrap();
    log.purge().await;
}
