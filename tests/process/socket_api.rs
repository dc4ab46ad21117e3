//! The requests of the socket, in the form that a client in any language makes them.

use crate::common::{Cluster, Member, until};
use futures::TryStreamExt;
use std::time::Duration;
use synod_client::wire::channel;
use synod_proto::ErrorKind;
use synod_proto::v1::cluster_client::ClusterClient;
use synod_proto::v1::consistency::Kind;
use synod_proto::v1::log_client::LogClient;
use synod_proto::v1::subscribe_request::{End, Start};
use synod_proto::v1::subscribe_response::Event;
use synod_proto::v1::{
    self, AppendRequest, Consistency, Failure, FirstRetained, MemberState, Now, ReadRequest, Reason,
    Resource, ServerInfoRequest, SubscribeRequest, SubscribeResponse, TailRequest, WatchRoleRequest,
};
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Status};

fn log(member: &Member) -> LogClient<Channel> {
    LogClient::new(channel(&member.socket).unwrap())
}

fn cluster_of(member: &Member) -> ClusterClient<Channel> {
    ClusterClient::new(channel(&member.socket).unwrap())
}

fn reason(status: &Status) -> ErrorKind {
    Failure::from_status(status).unwrap().kind()
}

async fn append(member: &Member, entries: usize) {
    let entries = (0..entries).map(|n| n.to_string().into()).collect();
    log(member).append(AppendRequest { entries, ..AppendRequest::default() }).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_read_both_ways_and_report_log_bounds() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    let read = |request| {
        let mut log = log(member);
        async move { log.read(request).await.unwrap().into_inner() }
    };
    let indexes = |page: &v1::ReadResponse| page.entries.iter().map(|e| e.index).collect::<Vec<_>>();
    let empty = read(ReadRequest { from: 1, ..ReadRequest::default() }).await;
    assert_eq!((indexes(&empty), empty.next, empty.first_index, empty.last_index), (vec![], 1, 1, 0));
    let back = read(ReadRequest { reverse: true, ..ReadRequest::default() }).await;
    assert_eq!((indexes(&back), back.next), (vec![], 0));
    append(member, 7).await;
    let page = read(ReadRequest { from: 2, limit: 3, ..ReadRequest::default() }).await;
    assert_eq!((indexes(&page), page.next, page.last_index), (vec![2, 3, 4], 5, 7));
    let small = read(ReadRequest { from: 2, max_bytes: 1, ..ReadRequest::default() }).await;
    assert_eq!((indexes(&small), small.next), (vec![2], 3));
    let beyond = read(ReadRequest { from: 9, ..ReadRequest::default() }).await;
    assert_eq!((indexes(&beyond), beyond.next, beyond.last_index), (vec![], 9, 7));
    let mut from = 0;
    let mut seen = Vec::new();
    loop {
        let page = read(ReadRequest { from, limit: 3, reverse: true, ..ReadRequest::default() }).await;
        seen.extend(indexes(&page));
        from = page.next;
        if from == 0 {
            break;
        }
    }
    assert_eq!(seen, [7, 6, 5, 4, 3, 2, 1]);
    let one = read(ReadRequest { max_bytes: 1, reverse: true, ..ReadRequest::default() }).await;
    assert_eq!((indexes(&one), one.next), (vec![7], 6));
    let tail = log(member).tail(TailRequest::default()).await.unwrap().into_inner();
    assert_eq!((tail.first_index, tail.last_index), (1, 7));
}

async fn subscribe_range(member: &Member, start: Start, end: End) -> Vec<SubscribeResponse> {
    let request = SubscribeRequest { start: Some(start), query: None, end: Some(end), ..Default::default() };
    let messages = log(member).subscribe(request).await.unwrap().into_inner();
    messages.try_collect().await.unwrap()
}

/// docs: reference/api.md, "Subscribing": begins with the first entry that has this time or a later
/// one, wherever it is.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_subscription_begins_at_a_time() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    for _ in 0..7 {
        append(member, 3).await;
    }
    let read =
        log(member).read(ReadRequest { from: 1, ..ReadRequest::default() }).await.unwrap().into_inner();
    let micros = |entry: &v1::Entry| synod_proto::micros(entry.time.as_ref().unwrap()).unwrap();
    let times: Vec<u64> = read.entries.iter().map(micros).collect();
    assert!(times.len() == 21 && times.is_sorted(), "{times:?}");
    let from = async |micros: u64, end: End| {
        let messages = subscribe_range(member, Start::Time(synod_proto::timestamp(micros)), end).await;
        let entries = messages.iter().flat_map(|message| &message.entries);
        entries.map(|entry| entry.index).collect::<Vec<_>>()
    };
    let mut wanted: Vec<u64> = times.iter().flat_map(|time| [time - 1, *time, time + 1]).collect();
    wanted.extend([0, u64::MAX / 2]);
    for time in wanted {
        let first = times.partition_point(|at| *at < time) as u64 + 1;
        assert_eq!(from(time, End::Tail(v1::AtTail {})).await, (first..=21).collect::<Vec<_>>(), "{time}");
    }
    // Entries before the time are not sent, however long the stream waits for it.
    let (given, ()) = tokio::join!(from(u64::MAX / 2, End::Until(22)), append(member, 1));
    assert_eq!(given, [0_u64; 0]);
    for bad in [(-1, 0), (1, -1), (1, 1_000_000_000)] {
        let time = synod_proto::Timestamp { seconds: bad.0, nanos: bad.1 };
        let request =
            SubscribeRequest { start: Some(Start::Time(time)), query: None, end: None, ..Default::default() };
        assert_eq!(
            reason(&log(member).subscribe(request).await.unwrap_err()),
            Reason::Invalid.into(),
            "{bad:?}"
        );
    }
    // The same with the SDK, also across a disconnect.
    let client = member.client();
    let time = std::time::UNIX_EPOCH + Duration::from_micros(times[9]);
    let first = times.partition_point(|at| *at < times[9]) as u64 + 1;
    let mut entries = client
        .subscribe_until(synod_client::Start::Time(time), synod_client::Until::Index(22))
        .await
        .unwrap();
    let mut indexes = Vec::new();
    while let Some(entry) = entries.try_next().await.unwrap() {
        indexes.push(entry.index);
    }
    assert_eq!(indexes, (first..=22).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_subscription_says_when_it_has_caught_up() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    append(member, 3).await;
    let caught_up = |message: &SubscribeResponse| match &message.event {
        Some(Event::CaughtUp(caught_up)) => Some(caught_up.last_index),
        _ => None,
    };
    let messages = subscribe_range(member, Start::FirstRetained(FirstRetained {}), End::Until(3)).await;
    assert_eq!(messages.iter().map(|m| m.entries.len()).sum::<usize>(), 3);
    let mut live = log(member)
        .subscribe(SubscribeRequest {
            start: Some(Start::Now(Now {})),
            query: None,
            end: None,
            ..Default::default()
        })
        .await
        .unwrap()
        .into_inner();
    // Sent at once: entries appended from now on come after it.
    assert_eq!(caught_up(&live.message().await.unwrap().unwrap()), Some(3));
    append(member, 1).await;
    assert_eq!(live.message().await.unwrap().unwrap().entries[0].index, 4);
    let mut whole = log(member)
        .subscribe(SubscribeRequest {
            start: Some(Start::From(1)),
            query: None,
            end: None,
            ..Default::default()
        })
        .await
        .unwrap()
        .into_inner();
    let mut output = Vec::new();
    while output.last() != Some(&Some(4)) {
        output.push(caught_up(&whole.message().await.unwrap().unwrap()));
    }
    assert_eq!(output.iter().flatten().count(), 1);
    let missing = log(member).subscribe(SubscribeRequest::default()).await.unwrap_err();
    assert_eq!(reason(&missing), Reason::Invalid.of(Resource::Index));
}

/// Regression: members that take no part continued to serve, and a subscription at an uninitialized one hung.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn inactive_member_serves_nothing() {
    let mut cluster = Cluster::start_formed(3).await;
    append(&cluster.members[0], 2).await;
    let leader = cluster.leader().await;
    let (gone, stays) = ((leader + 1) % 3, leader);
    let mut live = log(&cluster.members[gone])
        .subscribe(SubscribeRequest {
            start: Some(Start::From(1)),
            query: None,
            end: None,
            ..Default::default()
        })
        .await
        .unwrap()
        .into_inner();
    let id = crate::common::id(cluster.members[gone].status().await.member);
    let removed = cluster.members[stays].admin(&["remove", "--member", &id]);
    assert!(removed.status.success(), "{}", crate::common::stderr(&removed));
    let ended = loop {
        match live.message().await {
            Ok(Some(_)) => {}
            Ok(None) => panic!("the stream ended without a word"),
            Err(status) => break status,
        }
    };
    assert_eq!(Failure::from_status(&ended).unwrap().state(), MemberState::Removed, "{ended}");
    let mut empty = Member::new(cluster.dir.path(), "empty");
    std::fs::write(&empty.peers_file, "").unwrap();
    empty.start();
    empty.status().await;
    cluster.members.push(empty);
    let last = cluster.members.len() - 1;
    for (n, state) in [(gone, MemberState::Removed), (last, MemberState::Uninitialized)] {
        assert_serves_nothing(&cluster.members[n], state).await;
    }
}

async fn assert_serves_nothing(member: &Member, state: MemberState) {
    let max = Some(synod_proto::duration(Duration::from_secs(60)));
    let kinds = [
        Kind::Linearizable(v1::Linearizable {}),
        Kind::Sequential(v1::Sequential { at_least: 0 }),
        Kind::StaleBounded(v1::StaleBounded { max, at_least: 0 }),
    ];
    let mut rejections = Vec::new();
    for kind in kinds {
        let consistency = Some(Consistency { kind: Some(kind) });
        rejections.push(log(member).tail(TailRequest { consistency }).await.unwrap_err());
        let request = ReadRequest { from: 1, consistency, ..ReadRequest::default() };
        rejections.push(log(member).read(request).await.unwrap_err());
    }
    for start in [Start::From(1), Start::FirstRetained(FirstRetained {}), Start::Now(Now {})] {
        let request = SubscribeRequest { start: Some(start), query: None, end: None, ..Default::default() };
        rejections.push(log(member).subscribe(request).await.unwrap_err());
    }
    let entries = vec!["entry".into()];
    rejections.push(log(member).append(AppendRequest { entries, ..Default::default() }).await.unwrap_err());
    rejections.push(cluster_of(member).watch_role(WatchRoleRequest {}).await.unwrap_err());
    for status in rejections {
        let failure = Failure::from_status(&status).unwrap();
        assert_eq!((failure.reason(), failure.state()), (Reason::NotActive, state), "{status}");
    }
    let info = cluster_of(member).server_info(ServerInfoRequest {}).await.unwrap().into_inner();
    assert_eq!((info.state(), info.reads_format_level > 0), (state, true));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn responses_carry_log_id_and_mismatch_is_rejected() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    append(member, 1).await;
    let name = cluster.cluster_id.to_string();
    let response = log(member).tail(TailRequest::default()).await.unwrap();
    assert_eq!(response.metadata().get("synod-log").unwrap(), name.as_str());
    let wanting = |log: &str| {
        let mut request = Request::new(TailRequest::default());
        request.metadata_mut().insert("synod-log", MetadataValue::try_from(log).unwrap());
        request
    };
    log(member).tail(wanting(&name)).await.unwrap();
    for (other, why) in
        [("00000000-0000-4000-8000-000000000000", Reason::OtherLog), ("no id", Reason::Invalid)]
    {
        let rejected = log(member).tail(wanting(other)).await.unwrap_err();
        assert_eq!(reason(&rejected), why.into(), "{rejected}");
        // A rejection is a response, too.
        assert_eq!(rejected.metadata().get("synod-log").unwrap(), name.as_str());
    }
    let info = cluster_of(member).server_info(ServerInfoRequest {}).await.unwrap().into_inner();
    assert_eq!(info.log, name);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_role_is_watched_across_a_change() {
    let cluster = Cluster::start_formed(3).await;
    let leader = cluster.leader().await;
    let next = (leader + 1) % 3;
    let watch = |n: usize| {
        let mut cluster = cluster_of(&cluster.members[n]);
        async move { cluster.watch_role(WatchRoleRequest {}).await.unwrap().into_inner() }
    };
    let (mut before, mut after) = (watch(leader).await, watch(next).await);
    let first = before.message().await.unwrap().unwrap();
    assert!(first.leads && first.fencing_epoch > 0, "{first:?}");
    assert!(!after.message().await.unwrap().unwrap().leads);
    let to = crate::common::id(cluster.members[next].status().await.member);
    until("leadership is handed over", || async {
        let output = cluster.members[leader].admin(&["transfer-leader", "--to", &to]);
        if output.status.success() { Ok(()) } else { Err(crate::common::stderr(&output)) }
    })
    .await;
    let mut epochs = vec![first.fencing_epoch];
    let led = loop {
        let role = after.message().await.unwrap().unwrap();
        epochs.push(role.fencing_epoch);
        if role.leads {
            break role;
        }
    };
    assert!(led.fencing_epoch > first.fencing_epoch && epochs.is_sorted(), "{epochs:?}");
    // The previous leader may not know about its successor yet: its appends as the leader are rejected, but
    // not its question who leads.
    let fenced =
        |epoch| AppendRequest { entries: vec!["led".into()], fence: Some(epoch), ..Default::default() };
    for n in [leader, next] {
        let rejected = log(&cluster.members[n]).append(fenced(first.fencing_epoch)).await.unwrap_err();
        let failure = Failure::from_status(&rejected).unwrap();
        assert_eq!(
            (failure.reason(), failure.outcome()),
            (Reason::Fenced, v1::Outcome::NotAppended),
            "{rejected}"
        );
        assert_eq!(failure.fencing_epoch, Some(led.fencing_epoch));
        log(&cluster.members[n]).append(fenced(led.fencing_epoch)).await.unwrap();
    }
    while before.message().await.unwrap().unwrap().leads {}
}

/// A member reports only roles that it knows: right after a start, it used to report that there is no
/// leader, with epoch 0.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn restarted_member_reports_no_role_before_a_leader_is_known() {
    let mut cluster = Cluster::start_formed(3).await;
    cluster.leader().await;
    let watch = |member: &Member| {
        let mut cluster = cluster_of(member);
        async move { cluster.watch_role(WatchRoleRequest {}).await?.into_inner().message().await }
    };
    for member in &mut cluster.members {
        assert_eq!(member.terminate(), Some(0));
    }
    for member in &mut cluster.members {
        member.start();
    }
    for member in &cluster.members {
        let role = until("it says something", || async { watch(member).await }).await.unwrap();
        assert!(role.fencing_epoch > 0, "{role:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn consumer_reports_its_lag() {
    use synod_proto::v1::consumers_client::ConsumersClient;
    use synod_proto::v1::{GetConsumerRequest, RegisterConsumerRequest};
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    append(member, 5).await;
    let mut consumers = ConsumersClient::new(channel(&member.socket).unwrap());
    let get = || GetConsumerRequest { name: "one".to_owned(), consistency: None };
    assert_eq!(
        reason(&consumers.get_consumer(get()).await.unwrap_err()),
        Reason::NotFound.of(Resource::Consumer)
    );
    for created in [true, false] {
        let request = RegisterConsumerRequest { name: "one".to_owned(), index: Some(2), expiry: None };
        let registered = consumers.register_consumer(request).await.unwrap().into_inner();
        assert_eq!((registered.index, registered.created, registered.lag), (2, created, 3));
    }
    let got = consumers.get_consumer(get()).await.unwrap().into_inner();
    let consumer = got.consumer.unwrap();
    assert_eq!((consumer.index, consumer.lag, got.first_index, got.last_index), (2, 3, 1, 5));
}

/// Tools can list the services, and ask whether they are healthy.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn health_and_descriptors_are_served() {
    use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};
    use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
    use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
    use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;
    use tonic_reflection::pb::v1::{ServerReflectionRequest, ServerReflectionResponse};

    let mut cluster = Cluster::start_formed(1).await;
    let mut empty = Member::new(cluster.dir.path(), "empty");
    std::fs::write(&empty.peers_file, "").unwrap();
    empty.start();
    empty.status().await;
    cluster.members.push(empty);
    for (member, wanted) in cluster.members.iter().zip([1, 2]) {
        for service in ["", "synod.v1.Log"] {
            let mut health = HealthClient::new(channel(&member.socket).unwrap());
            let request = HealthCheckRequest { service: service.to_owned() };
            until("its health is told", || {
                let (mut health, request) = (health.clone(), request.clone());
                async move {
                    let status = health.check(request).await.unwrap().into_inner().status;
                    if status == wanted { Ok(()) } else { Err(status) }
                }
            })
            .await;
            assert!(health.check(HealthCheckRequest { service: "none".to_owned() }).await.is_err());
        }
    }
    let query = async |question: MessageRequest| {
        let request = ServerReflectionRequest { host: String::new(), message_request: Some(question) };
        let mut reflection = ServerReflectionClient::new(channel(&cluster.members[0].socket).unwrap());
        let status = reflection.server_reflection_info(futures::stream::iter([request])).await.unwrap();
        let status: Vec<ServerReflectionResponse> = status.into_inner().try_collect().await.unwrap();
        status.into_iter().next().unwrap().message_response.unwrap()
    };
    let list = query(MessageRequest::ListServices(String::new())).await;
    let MessageResponse::ListServicesResponse(list) = list else { panic!("{list:?}") };
    let mut names: Vec<_> = list.service.into_iter().map(|service| service.name).collect();
    names.sort();
    // Exactly what the socket serves.
    assert_eq!(
        names,
        [
            "grpc.health.v1.Health",
            "grpc.reflection.v1.ServerReflection",
            "synod.v1.Checkpoints",
            "synod.v1.Cluster",
            "synod.v1.Consumers",
            "synod.v1.Locks",
            "synod.v1.Log",
            "synod.v1.Machines",
            "synod.v1.Queues",
            "synod.v1.Schedules",
            "synod.v1.Tables",
        ]
    );
    // The details of a failure.
    for name in ["google.rpc.Status", "google.rpc.ErrorInfo", "google.rpc.RetryInfo", "synod.v1.Failure"] {
        let file = query(MessageRequest::FileContainingSymbol(name.to_owned())).await;
        assert!(matches!(file, MessageResponse::FileDescriptorResponse(_)), "{name}: {file:?}");
    }
}
