//! Aggregates, projections and the last entries in the Rust SDK. Each other SDK has the same tests.

use crate::synod_binary;
use futures::TryStreamExt;
use std::time::Duration;
use synod_client::testing::{Cluster, ClusterOptions};
use synod_client::{
    Aggregate, Client, Consistency, DecideError, Entry, NewEntry, Position, ProjectOptions, Query, Reason,
    RequestError, Snapshot, Start, SubscribeOptions, Until,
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
    let foreign = Snapshot { log_id: "other".to_owned(), ..marked.clone() };
    assert_eq!(stream.fold(Some(foreign)).await.unwrap().state.0, 2);
    stream.delete(None).await.unwrap();
    stream.append("", 0).await.unwrap();
    assert_eq!(stream.fold(Some(marked)).await.unwrap().state.0, 1);
}

async fn project(
    log: &Client,
    position: Option<Position>,
    retained_only: bool,
) -> Result<(Vec<u64>, Option<Position>), RequestError> {
    let (mut indexes, mut stored) = (Vec::new(), None);
    let consumer = Some("report".to_owned());
    let options =
        ProjectOptions { position, consumer, retained_only, until: Until::Tail, ..ProjectOptions::default() };
    let apply = |entries: Vec<Entry>, position: Position| {
        assert!(entries.len() <= 500 && entries.iter().all(|entry| entry.index <= position.index));
        indexes.extend(entries.iter().map(|entry| entry.index));
        stored = Some(position);
        std::future::ready(Ok::<(), RequestError>(()))
    };
    log.project(Query::tags(["a"]), options, apply).await?;
    Ok((indexes, stored))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: sdk"]
async fn projection_resumes_at_its_position() {
    let (_cluster, log) = start().await;
    log.stream("a").append_with(vec![NewEntry::new(""); 1_200], None, Default::default()).await.unwrap();
    log.append("no match").await.unwrap();
    let (indexes, position) = project(&log, None, false).await.unwrap();
    assert_eq!(indexes, Vec::from_iter(1..=1_200_u64));
    assert_eq!(log.consumers().get("report", Consistency::Linearizable).await.unwrap().index, 1_201);
    log.stream("a").append("", None).await.unwrap();
    assert_eq!(project(&log, position, false).await.unwrap().0, [1_202]);
    let foreign = Position { log_id: "other".to_owned(), index: 1 };
    assert_eq!(project(&log, Some(foreign), false).await.unwrap_err().reason, Reason::OtherLog);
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
    let (retention, program) = (Some("maxAge: 1d".to_owned()), synod_binary().into());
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

    let fail = |_, _| std::future::ready(Err(Box::<dyn std::error::Error>::from("applied")));
    let error = log.project(Query::tags(["a"]), ProjectOptions::default(), fail).await.unwrap_err();
    assert_eq!(error.downcast::<RequestError>().unwrap().reason, Reason::Compacted);
    assert_eq!(project(&log, None, true).await.unwrap().0, [2, 4]);
    let consumer = Some("report".to_owned());
    let rebuild = ProjectOptions { consumer, retained_only: true, ..ProjectOptions::default() };
    assert_eq!(log.project(Query::tags(["a"]), rebuild, fail).await.unwrap_err().to_string(), "applied");
    assert_eq!(log.consumers().get("report", Consistency::Linearizable).await.unwrap().index, 1);
}
