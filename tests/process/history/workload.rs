//! Everything at once: streams with conditions and keys, erasures, a queue, and a rule of each kind.

use super::*;
use crate::streams::{complete, create_queue, with_key};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use synod_client::{Job, QueueOptions, Tombstone, WorkOptions};
use tokio::task::JoinSet;

const STREAMS_PER_WRITER: u64 = 12;

/// What one writer was told.
#[derive(Default)]
pub(super) struct Model {
    /// The entries of each stream since its last erasure.
    streams: BTreeMap<String, Vec<(u64, Bytes)>>,
    /// A stream with `keepLast`, and its last index.
    config: (String, u64),
    jobs: Vec<u64>,
}

pub(super) struct Workload {
    stop: Arc<AtomicBool>,
    writers: JoinSet<Model>,
    workers: JoinSet<()>,
}

/// Appends until the outcome is known. With the key, that is one append.
async fn append(
    clients: &[Client],
    tag: &str,
    entries: Vec<NewEntry>,
    expected: Option<u64>,
    key: &str,
) -> u64 {
    let mut clients = clients.iter().cycle();
    until(key, || {
        let (stream, entries) = (clients.next().unwrap().stream(tag), entries.clone());
        async move {
            let result = stream.append_with(entries, expected, with_key(key)).await;
            assert!(
                !matches!(result, Err(synod_client::AppendError::ConditionFailed { .. })),
                "{tag}: {result:?}"
            );
            result.map(|appended| appended.first_index)
        }
    })
    .await
}

async fn write(clients: Vec<Client>, writer: usize, stop: Arc<AtomicBool>) -> Model {
    let mut model = Model { config: (format!("config:{writer}"), 0), ..Model::default() };
    for n in (1_u64..).take_while(|_| !stop.load(Ordering::Relaxed)) {
        let (tag, key) =
            (format!("order:{writer}-{}", n % STREAMS_PER_WRITER), |what| format!("{what}-{writer}-{n}"));
        let stream = model.streams.entry(tag.clone()).or_default();
        let version = Some(stream.last().map_or(0, |(index, _)| *index));
        // Only a third of the streams is ever erased, so the others reach back to the first file.
        if n.is_multiple_of(15) {
            append(&clients, &tag, vec![NewEntry::tombstone(&tag, Tombstone::Erase)], version, &key("order"))
                .await;
            stream.clear();
        } else {
            let payload = random_bytes(300);
            stream.push((
                append(&clients, &tag, vec![NewEntry::new(payload.clone())], version, &key("order")).await,
                payload,
            ));
        }
        let entries = vec![
            NewEntry::new(random_bytes(2_000)).event_type("job"),
            NewEntry::new("hello").event_type("said"),
        ];
        model.jobs.push(append(&clients, &format!("chat:{writer}-{n}"), entries, None, &key("job")).await);
        let (tag, version) = &mut model.config;
        *version = append(&clients, tag, vec![NewEntry::new("value")], Some(*version), &key("config")).await;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    model
}

impl Workload {
    pub(super) async fn start(cluster: &Cluster) -> Workload {
        let rules = json!([
            {"types": ["job"], "maxAge": "1s"},
            {"category": "order", "keep": "forever"},
            {"category": "config", "keepLast": 1},
            {"category": "chat", "maxIdle": "2s"},
        ]);
        set_retention(cluster, json!({"rules": rules, "purgeWithin": "4s"})).await;
        let lease = Some(Duration::from_secs(2));
        let options = QueueOptions {
            lease,
            max_attempts: Some(1_000),
            backoff: Some(Duration::from_millis(1)),
            ..QueueOptions::default()
        };
        create_queue(&connect(&cluster.members[0]), options).await;
        let mut clients = Vec::from_iter(
            cluster.members.iter().map(|member| member.client().timeout(Duration::from_secs(2))),
        );
        let mut workload =
            Workload { stop: Arc::default(), writers: JoinSet::new(), workers: JoinSet::new() };
        for writer in 0..clients.len() {
            clients.rotate_left(1);
            workload.writers.spawn(write(clients.clone(), writer, workload.stop.clone()));
            let client = clients[0].clone();
            workload.workers.spawn(async move {
                let queue = client.queue("jobs");
                let handler = move |job: Job| {
                    let client = client.clone();
                    async move { Ok(complete(&client, &job).await.map(drop)?) }
                };
                queue
                    .work_with(WorkOptions { concurrency: 8 }, std::future::pending(), handler)
                    .await
                    .unwrap();
            });
        }
        workload
    }

    /// Ends the writers, and waits until all that may expire is gone.
    pub(super) async fn finish(self, cluster: &Cluster) -> Vec<Model> {
        self.stop.store(true, Ordering::Relaxed);
        let (models, client) = (self.writers.join_all().await, connect(&cluster.members[0]));
        until("expired entries are removed", || async {
            let expired = read(&client, Some(Query::types(["job", "said"]))).await.len();
            let configs = read(&client, Some(Query::category("config"))).await.len();
            if (expired, configs) == (0, models.len()) { Ok(()) } else { Err((expired, configs)) }
        })
        .await;
        administer(cluster, &["admin", "purge", "--timeout=60s"]).await;
        models
    }
}

/// Checks that a member has exactly what the writers were told, and one result for each job.
pub(super) async fn verify(member: &Member, models: &[Model]) {
    let client = connect(member);
    for Model { streams, config: (config, version), .. } in models {
        for (tag, expected) in streams {
            assert!(read(&client, Some(Query::tags([tag]))).await == *expected, "{tag} at {}", member.name);
        }
        assert_eq!(client.stream(config).load().await.unwrap().1, *version);
    }
    let results = read(&client, Some(Query::types(["result"]))).await;
    let mut results: Vec<u64> =
        results.iter().map(|(_, job)| str::from_utf8(job).unwrap().parse().unwrap()).collect();
    let mut jobs: Vec<u64> = models.iter().flat_map(|model| model.jobs.clone()).collect();
    results.sort_unstable();
    jobs.sort_unstable();
    assert_eq!(results, jobs);
    println!("{}: {} jobs, {} files", member.name, jobs.len(), member.metric("synod_history_files"));
    await_no_garbage(member).await;
}
