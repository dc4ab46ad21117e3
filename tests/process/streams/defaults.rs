//! What a client gets that has only generated stubs, and sets as few fields as it can.

use super::caches::tombstone;
use super::groups::{at_version, connect, event};
use crate::common::Cluster;
use crate::read_stream::read_batch;
use synod_proto::v1::log_client::LogClient;
use synod_proto::v1::subscribe_request::End;
use synod_proto::v1::*;
use tonic::Status;
use tonic::transport::Channel;

fn load(stream: &str) -> ReadRequest {
    ReadRequest { stream: Some(stream.into()), ..ReadRequest::default() }
}

fn failure<T: std::fmt::Debug>(result: Result<T, Status>) -> Failure {
    Failure::from_status(&result.unwrap_err()).unwrap()
}

/// The indexes of all pages, read one entry at a time, and the last position.
async fn read_all(log: &mut LogClient<Channel>, mut request: ReadRequest) -> (Vec<u64>, String) {
    let mut indexes = Vec::new();
    loop {
        let page = log.read(ReadRequest { limit: 1, ..request.clone() }).await.unwrap().into_inner();
        indexes.extend(page.entries.iter().map(|entry| entry.index));
        if !page.more {
            return (indexes, page.position);
        }
        request.position = page.position;
    }
}

/// The same for a subscription to `a:1`, up to the tail.
async fn follow(log: &mut LogClient<Channel>, mut position: String) -> Result<(Vec<u64>, String), Status> {
    let request = SubscribeRequest {
        stream: Some("a:1".into()),
        position: position.clone(),
        start: Some(subscribe_request::Start::From(1)),
        end: Some(End::Tail(AtTail {})),
        ..Default::default()
    };
    let (mut messages, mut indexes) = (log.subscribe(request).await?.into_inner(), Vec::new());
    while let Some(message) = messages.message().await? {
        indexes.extend(message.entries.iter().map(|entry| entry.index));
        position = message.position;
    }
    Ok((indexes, position))
}

fn unless_changed(position: String) -> AppendRequest {
    let condition = Condition { fail_if: Some(Query::of_stream("a:1")), position, ..Condition::default() };
    AppendRequest { conditions: vec![condition], ..event(&["b:1"]) }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_and_a_version_are_exact() {
    let cluster = Cluster::start_formed(1).await;
    let mut log = connect(&cluster.members[0]).await;
    for tag in ["a:1", "a:1", "b:1"] {
        log.append(event(&[tag])).await.unwrap();
    }
    for version in [0, 1, 3] {
        assert_eq!(failure(log.append(at_version("a:1", version)).await).reason(), Reason::ConditionFailed);
    }
    let position = log.read(ReadRequest { limit: 1, ..load("a:1") }).await.unwrap().into_inner().position;
    log.append(tombstone("a:1", Tombstone::Delete)).await.unwrap();
    log.append(at_version("a:1", 0)).await.unwrap();

    assert_eq!(read_all(&mut log, load("a:1")).await.0, [5]);
    assert_eq!(
        read_all(&mut log, ReadRequest { mode: ReadMode::Events.into(), ..load("a:1") }).await.0,
        [4, 5]
    );
    // However the reader continues, it cannot join the old stream and the new one.
    let (old, position) = read_all(&mut log, ReadRequest { position, ..load("a:1") }).await;
    assert_eq!(old, [2], "all pages show one state");
    for rest in [ReadRequest { position, ..load("a:1") }, ReadRequest { from: 2, ..load("a:1") }] {
        let reset = failure(log.read(rest).await);
        assert_eq!((reset.reason(), reset.can_reload), (Reason::Compacted, Some(true)));
    }
    let position = log.tail(TailRequest::default()).await.unwrap().into_inner().position;
    assert_eq!(read_all(&mut log, ReadRequest { from: 2, position, ..load("a:1") }).await.0, [5]);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_reader_accepts_every_position_of_its_log() {
    let (cluster, other) = tokio::join!(Cluster::start_formed(1), Cluster::start_formed(1));
    let (mut log, mut other_log) = (connect(&cluster.members[0]).await, connect(&other.members[0]).await);
    let (_, empty) = read_all(&mut log, load("a:1")).await;
    for tag in ["a:1", "b:1", "a:1"] {
        log.append(event(&[tag])).await.unwrap();
    }
    let mut positions = vec![read_all(&mut log, ReadRequest::default()).await.1];
    for mode in [ReadMode::State, ReadMode::Events, ReadMode::Raw] {
        let request = ReadRequest { mode: mode.into(), ..load("a:1") };
        let (forward, first) = read_all(&mut log, ReadRequest { from: 1, ..request.clone() }).await;
        let (backward, second) = read_all(&mut log, ReadRequest { reverse: true, ..request }).await;
        assert_eq!((forward, backward), (vec![1, 3], vec![3, 1]));
        positions.extend([first, second]);
    }
    positions.push(follow(&mut log, empty).await.unwrap().1);
    for position in &positions {
        log.append(unless_changed(position.clone())).await.unwrap();
    }

    let later = log.append(event(&["a:1"])).await.unwrap().get_ref().last_index;
    for position in positions {
        let rest = ReadRequest { position: position.clone(), ..load("a:1") };
        assert_eq!(read_all(&mut log, rest.clone()).await.0, [later]);
        assert_eq!(follow(&mut log, position.clone()).await.unwrap().0, [later]);
        assert_eq!(failure(log.append(unless_changed(position.clone())).await).conflict, Some(later));
        let elsewhere = [
            failure(other_log.read(rest).await),
            failure(follow(&mut other_log, position.clone()).await),
            failure(other_log.append(unless_changed(position)).await),
        ];
        assert_eq!(elsewhere.map(|failure| failure.reason()), [Reason::OtherLog; 3]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_name_selects_other_streams() {
    let cluster = Cluster::start_formed(1).await;
    let mut log = connect(&cluster.members[0]).await;
    log.append(event(&["a:1"])).await.unwrap();
    for name in ["a:*", ""] {
        let as_query = ReadRequest { query: Some(Query::of_stream(name)), ..ReadRequest::default() };
        for read in [load(name), as_query] {
            assert_eq!(failure(log.read(read.clone()).await).reason(), Reason::Invalid);
            assert_eq!(
                read_batch(&mut log, [read]).await,
                [ReadResponse { more: true, ..ReadResponse::default() }]
            );
        }
    }
}

/// The fields of 0.3.0 that an append with a condition has.
#[derive(Clone, PartialEq, prost::Message)]
struct FormerAppend {
    #[prost(message, repeated, tag = "10")]
    entries: Vec<NewEntry>,
    #[prost(message, optional, tag = "2")]
    condition: Option<Condition>,
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_field_is_never_ignored() {
    let cluster = Cluster::start_formed(1).await;
    let mut client =
        tonic::client::Grpc::new(synod_client::wire::channel(&cluster.members[0].socket).unwrap());
    client.ready().await.unwrap();
    let request = FormerAppend { entries: vec!["x".into()], condition: Some(Condition::last_index_is(7)) };
    let codec = synod_proto::codec::Codec::<_, AppendResponse>::default();
    let rejected = failure(
        client.unary(tonic::Request::new(request), "/synod.v1.Log/Append".parse().unwrap(), codec).await,
    );
    assert!(rejected.message.contains("field 2 of synod.v1.AppendRequest"), "{rejected:?}");
    assert_eq!(rejected.outcome(), Outcome::NotAppended);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_position_that_proves_nothing_is_rejected() {
    let cluster = Cluster::start_formed(1).await;
    let mut log = connect(&cluster.members[0]).await;
    log.append(event(&["a:1"])).await.unwrap();
    let (_, of_other) = read_all(&mut log, load("a:2")).await;
    let mut not_cacheable = at_version("a:1", 1);
    not_cacheable.conditions[0].position =
        read_all(&mut log, ReadRequest { reverse: true, ..load("a:1") }).await.1;
    let failures = [
        failure(log.read(ReadRequest { position: of_other.clone(), ..load("a:1") }).await),
        failure(follow(&mut log, of_other.clone()).await),
        failure(log.append(unless_changed(of_other)).await),
        failure(log.append(not_cacheable).await),
    ];
    assert_eq!(failures.map(|failure| failure.reason()), [Reason::Invalid; 4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_behind_a_position_does_not_continue_it() {
    let mut cluster = Cluster::start_formed(3).await;
    let behind = (cluster.leader().await + 1) % 3;
    connect(&cluster.members[behind]).await.append(event(&["a:1"])).await.unwrap();
    cluster.members[behind].kill();
    let mut log = connect(&cluster.members[(behind + 1) % 3]).await;
    for _ in 0..3 {
        log.append(event(&["a:1"])).await.unwrap();
    }
    let newest = ReadRequest { reverse: true, limit: 1, ..load("a:1") };
    let position = log.read(newest.clone()).await.unwrap().into_inner().position;
    for other in [1, 2] {
        cluster.members[(behind + other) % 3].kill();
    }
    cluster.members[behind].start();

    let consistency = Some(Consistency { kind: Some(consistency::Kind::Sequential(Sequential::default())) });
    let stale = ReadRequest { consistency, ..newest };
    let mut log = LogClient::new(synod_client::wire::channel(&cluster.members[behind].socket).unwrap());
    crate::common::until("the member serves what it has", || async { log.clone().read(stale.clone()).await })
        .await;
    let mut rest = tonic::Request::new(ReadRequest { position, ..stale });
    rest.set_timeout(std::time::Duration::from_secs(1));
    log.read(rest).await.unwrap_err();
}
