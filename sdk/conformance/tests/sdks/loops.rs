//! Aggregates, projections and the last entries in the Rust SDK. Each other SDK has the same tests.

use crate::synod_binary;
use futures::TryStreamExt;
use std::time::Duration;
use synod_client::testing::{Cluster, ClusterOptions};
use synod_client::{
    Aggregate, Batch, Client, Consistency, DecideError, Entry, NewEntry, ProjectOptions, Query, ReadModel,
    Reason, RequestError, Snapshot, Start, SubscribeOptions, Until,
};

#[derive(Clone, Debug, Default)]
struct Count(u32);

impl Aggregate for Count {
    fn evolve(&mut self, _: &Entry) {
        self.0 += 1;
    }
}

async fn start() -> (Cluster, Client) {
    let cluster = Cluster::start_with(synod_binary(), 1).await.expect("a cluster");
    let log = cluster.client(0).expect("a client");
    (cluster, log)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: sdk"]
async fn racing_decisions_each_see_all_earlier_ones() {
    let (_cluster, log) = start().await;
    let book =
        |count: &Count| if count.0 < 5 { Ok(vec![NewEntry::new(count.0.to_string())]) } else { Err("full") };
    let writers = (0..8)
        .map(|_| log.stream("seats"))
        .map(|seats| tokio::spawn(async move { seats.decide(book).await }));
    let results = futures::future::try_join_all(writers).await.unwrap();
    assert_eq!(
        results.iter().filter(|result| matches!(result, Err(DecideError::Rejected("full")))).count(),
        3
    );
    let (entries, _) = log.stream("seats").load().await.unwrap();
    assert_eq!(entries.iter().map(|entry| entry.text().unwrap()).collect::<String>(), "01234");
    let nothing = log.stream("seats").decide(|_: &Count| Ok::<_, ()>(Vec::new())).await.unwrap();
    assert!(nothing.appended.is_none() && nothing.snapshot.version == 5);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: sdk"]
async fn snapshot_is_used_only_while_it_is_valid() {
    let (_cluster, log) = start().await;
    let stream = log.stream("seats");
    stream.append("", None).await.unwrap();
    let marked = Snapshot { state: Count(100), ..stream.fold::<Count>(None).await.unwrap() };
    stream.append("", None).await.unwrap();
    assert_eq!(stream.fold(Some(marked.clone())).await.unwrap().state.0, 101);
    let (_other_cluster, other) = start().await;
    assert_eq!(other.stream("seats").fold(Some(marked.clone())).await.unwrap().state.0, 0);
    stream.delete(None).await.unwrap();
    stream.append("", 0).await.unwrap();
    assert_eq!(stream.fold(Some(marked)).await.unwrap().state.0, 1);
}

/// Has the indexes of its entries, and fails at the index `fails_at`.
#[derive(Default)]
struct Model {
    position: String,
    indexes: Vec<u64>,
    fails_at: u64,
}

impl ReadModel for Model {
    type Error = anyhow::Error;

    async fn position(&mut self) -> anyhow::Result<String> {
        Ok(self.position.clone())
    }

    async fn apply(&mut self, batch: Batch) -> anyhow::Result<bool> {
        self.indexes.extend(batch.entries.iter().map(|entry| entry.index));
        anyhow::ensure!(!self.indexes.contains(&self.fails_at), "failed");
        self.position = batch.position;
        Ok(true)
    }

    async fn reset(&mut self, _: String) -> anyhow::Result<bool> {
        anyhow::bail!("reset")
    }
}

async fn project(log: Client, fails_at: u64, options: ProjectOptions) -> (Vec<u64>, anyhow::Result<()>) {
    let mut model = Model { fails_at, ..Model::default() };
    let options = ProjectOptions { consumer: Some("report".to_owned()), ..options };
    let result = log.project(Query::tags(["a"]), &mut model, options).await;
    (model.indexes, result)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: sdk"]
async fn projection_continues_after_a_restart_of_its_member() {
    let (cluster, log) = start().await;
    log.stream("a").append("", None).await.unwrap();
    let projection = tokio::spawn(project(log.clone(), 2, ProjectOptions::default()));
    while !log
        .consumers()
        .get("report", Consistency::Linearizable)
        .await
        .is_ok_and(|consumer| consumer.index == 1)
    {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    cluster.kill(0).await.unwrap();
    cluster.restart(0).await.unwrap();
    log.stream("a").append("", None).await.unwrap();
    assert_eq!(projection.await.unwrap().0, [1, 2]);
    assert_eq!(log.locks(Consistency::Linearizable).await.unwrap(), []);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: sdk"]
async fn last_entries_are_followed_by_new_ones() {
    let (_cluster, log) = start().await;
    let (stream, mut subscriptions) = (log.stream("a"), Vec::new());
    for tag in ["a", "b", "a", "a", "a"] {
        let options = SubscribeOptions { until: Until::Index(5), ..SubscribeOptions::default() };
        subscriptions.push(stream.subscribe_with(Start::Last(2), options).await.unwrap());
        log.stream(tag).append("", None).await.unwrap();
    }
    for (number, subscription) in subscriptions.into_iter().enumerate() {
        let indexes: Vec<u64> = subscription.map_ok(|entry| entry.index).try_collect().await.unwrap();
        assert_eq!(indexes, if number < 4 { vec![1, 3, 4, 5] } else { vec![3, 4, 5] });
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: sdk"]
async fn loops_start_after_retention_has_passed_a_timer() {
    let (retention, program) =
        (Some("{maxAge: 1d, rules: [{truncate: true}]}".to_owned()), synod_binary().into());
    let cluster = ClusterOptions { retention, program, ..ClusterOptions::default() }.start().await.unwrap();
    let (log, day) = (cluster.client(0).unwrap(), Duration::from_hours(24));
    let stream = log.stream("a");
    let append_and_expire = async || {
        let index = stream.append("", None).await.unwrap().last_index;
        while log.bounds(Consistency::Linearizable).await.unwrap().first_index <= index {
            cluster.advance_time(2 * day).await.unwrap();
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    append_and_expire().await;
    stream.append(NewEntry::new("").delay(10_000 * day), None).await.unwrap();
    append_and_expire().await;
    stream.append("", None).await.unwrap();
    for (retained_only, first) in [(false, 4), (true, 2)] {
        let options = SubscribeOptions { retained_only, ..SubscribeOptions::default() };
        let mut subscription = stream.subscribe_with(Start::Last(20), options).await.unwrap();
        assert_eq!(subscription.recv().await.unwrap().unwrap().index, first);
    }

    let error = project(log.clone(), 0, ProjectOptions::default()).await.1.unwrap_err();
    assert_eq!(error.downcast::<RequestError>().unwrap().reason, Reason::Compacted);
    let options = ProjectOptions { retained_only: true, until: Until::Tail, ..ProjectOptions::default() };
    assert_eq!(project(log.clone(), 0, options.clone()).await.0, [2, 4]);
    // A rebuild.
    assert_eq!(project(log.clone(), 2, options).await.1.unwrap_err().to_string(), "failed");
    assert_eq!(log.consumers().get("report", Consistency::Linearizable).await.unwrap().index, 1);
}
