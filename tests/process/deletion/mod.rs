//! What clients see of deletion and retention, in the Paxos log and in history files (docs: reference/api.md).

mod model;
mod queues;
mod reads;

use crate::common::{Cluster, Member, command, stderr, until};
use crate::streams::connect;
use futures::TryStreamExt;
use synod_client::{
    AppendOptions, Client, Consistency, Entry, ListOptions, NewEntry, Query, ReadOptions, Reason,
    RequestError, Resource, SubscribeOptions, Tombstone, Until,
};

/// The distance of seals, in bytes.
const SEAL_BYTES: usize = 64 << 10;

fn administer(member: &Member, arguments: &[&str]) {
    let output = command(&[arguments, &["--data-dir", member.data_dir.to_str().unwrap()]].concat());
    assert!(output.status.success(), "{arguments:?}: {}", stderr(&output));
}

async fn start(members: usize) -> (Cluster, Client) {
    let cluster = Cluster::start_formed(members).await;
    administer(&cluster.members[0], &["admin", "settings", &format!("--seal-bytes={SEAL_BYTES}")]);
    let client = connect(&cluster.members[0]);
    (cluster, client)
}

fn purge(member: &Member) {
    administer(member, &["admin", "purge", "--timeout=60s"]);
}

async fn append(client: &Client, event_type: &str, tags: &[&str]) -> u64 {
    let entry = tags.iter().copied().fold(NewEntry::new("data").event_type(event_type), NewEntry::tag);
    client.append_entries(vec![entry], AppendOptions::default()).await.unwrap().last_index
}

/// Appends entries without tags until all earlier entries are in history files.
async fn seal(member: &Member) {
    let client = connect(member);
    let last = client.tail(Consistency::Linearizable).await.unwrap();
    until("the entries are sealed", || async {
        client.append(vec![0; SEAL_BYTES / 4]).await.unwrap();
        let sealed = member.status().await.history.unwrap().sealed_through;
        if sealed >= last { Ok(()) } else { Err(sealed) }
    })
    .await;
}

fn matching(query: Query) -> ReadOptions {
    ReadOptions { query: Some(query), ..ReadOptions::default() }
}

/// Reads the whole log.
async fn read(client: &Client, options: ReadOptions) -> Result<Vec<Entry>, RequestError> {
    client.read((!options.reverse).then_some(1), options).try_collect().await
}

/// The same by a subscription.
async fn replay(client: &Client, options: SubscribeOptions) -> Result<Vec<Entry>, RequestError> {
    let mut subscription =
        client.subscribe_with(1, SubscribeOptions { until: Until::Tail, ..options }).await?;
    let mut entries = Vec::new();
    while let Some(entry) = subscription.recv().await? {
        entries.push(entry);
    }
    Ok(entries)
}

fn indexes(entries: Result<Vec<Entry>, RequestError>) -> Vec<u64> {
    entries.unwrap().iter().map(|entry| entry.index).collect()
}
