//! Bad input: every case gets a clear error that says what to do, and changes nothing.

use crate::common::{Cluster, Member, TIMEOUT, binary, command, id, stderr, until};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use prost::Message;
use std::time::Duration;
use synod_client::wire::channel;
use synod_client::{
    AppendError, AppendOptions, Consistency, Deduplication, IdempotencyKey, Outcome, Reason, RequestError,
    Resource,
};
use synod_proto::v1::log_client::LogClient;
use synod_proto::v1::subscribe_request::Start;
use synod_proto::v1::{
    AppendRequest, AppendStreamRequest, AppendStreamResponse, Failure, NewEntry, SubscribeRequest,
    TailRequest,
};
use tonic::Code;
use tonic::codec::{BufferSettings, Codec, EncodeBuf, Encoder};
use tonic_prost::ProstDecoder;

async fn append_expecting_error(cluster: &Cluster, entries: Vec<Bytes>) -> RequestError {
    // Rejections that may be temporary are retried until the deadline.
    let options = AppendOptions { timeout: Some(Duration::from_secs(1)), ..AppendOptions::default() };
    match cluster.members[0].client().append_with(entries, options).await {
        Err(AppendError::NotAppended(error)) => error,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn each_service_names_its_own_limit() {
    use synod_proto::v1::{AcquireLockRequest, ClaimRequest, GetRowsRequest};
    use synod_proto::v1::{
        locks_client::LocksClient, queues_client::QueuesClient, tables_client::TablesClient,
    };
    let cluster = Cluster::start_formed(1).await;
    let (socket, name) = (|| channel(&cluster.members[0].socket).unwrap(), || "n".repeat(200_000));
    let claim = ClaimRequest { queues: vec![name()], ..Default::default() };
    let get = GetRowsRequest { table: name(), ..Default::default() };
    let acquire = AcquireLockRequest { name: name(), ..Default::default() };
    for (status, limit) in [
        (QueuesClient::new(socket()).claim(claim).await.unwrap_err(), 128 << 10),
        (TablesClient::new(socket()).get_rows(get).await.unwrap_err(), 128 << 10),
        (LocksClient::new(socket()).acquire_lock(acquire).await.unwrap_err(), 32 << 10),
    ] {
        let error = synod_client::wire::error(&status);
        assert_eq!(error.kind(), Reason::TooLarge.of(Resource::Request));
        assert!(error.to_string().contains(&format!("the limit is: {limit} bytes")), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn oversized_requests_are_rejected() {
    let cluster = Cluster::start_formed(1).await;
    let large = Bytes::from(vec![b'x'; (1 << 20) + 1]);
    let error = append_expecting_error(&cluster, vec![large]).await;
    assert_eq!(error.kind(), Reason::TooLarge.of(Resource::Entry));
    let error = append_expecting_error(&cluster, vec![Bytes::from(vec![b'x'; 600 << 10]); 2]).await;
    assert_eq!(error.kind(), Reason::TooLarge.of(Resource::Request));
    let error = append_expecting_error(&cluster, vec![Bytes::new(); 4_097]).await;
    assert_eq!(error.kind(), Reason::TooLarge.of(Resource::Request));
    let error = append_expecting_error(&cluster, vec![Bytes::from(vec![b'x'; 5 << 20])]).await;
    assert_eq!(error.kind(), Reason::TooLarge.of(Resource::Request));
    let error = append_expecting_error(&cluster, Vec::new()).await;
    assert_eq!(error.kind(), Reason::Invalid.of(Resource::Entry));
    assert_eq!(error.outcome, Outcome::NotAppended);
    // Far beyond the bounds: not even decoded.
    let mut log = LogClient::new(channel(&cluster.members[0].socket).unwrap());
    let huge = || AppendRequest { entries: vec![vec![b'x'; 5 << 20].into()], ..Default::default() };
    let error = synod_client::wire::error(&log.append(huge()).await.unwrap_err());
    assert_eq!(error.kind(), Reason::TooLarge.of(Resource::Request), "{error}");
    assert_eq!(error.outcome, Outcome::NotAppended);
    let request = AppendStreamRequest::new(1, 0, [huge()]);
    let mut status = log.append_stream(futures::stream::iter([request])).await.unwrap().into_inner();
    let error = synod_client::wire::error(&status.message().await.unwrap_err());
    assert_eq!(error.kind(), Reason::TooLarge.of(Resource::Request), "{error}");
    let status = log
        .subscribe(SubscribeRequest {
            start: Some(Start::From(0)),
            query: None,
            end: None,
            ..Default::default()
        })
        .await
        .unwrap_err();
    assert!(status.message().contains("indexes begin at 1"), "{status}");
    let client = cluster.members[0].client();
    assert_eq!(client.tail(Consistency::Linearizable).await.unwrap(), 0, "nothing reached the log");
    // Calls just within the bounds are accepted, also with empty entries.
    let exact = client.append_many(vec![Bytes::from(vec![b'x'; 1 << 20])]).await.unwrap();
    assert_eq!(exact.first_index, 1);
    client.append_many(vec![Bytes::new(); 4_096]).await.unwrap();
    let count = client.read(1, Default::default()).try_collect::<Vec<_>>().await.unwrap().len();
    assert_eq!(count, 4_097);
}

/// A stream of appends that a stopping member does not read to its end does not look as if all of it were appended.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn unfinished_stream_reports_an_error() {
    let mut cluster = Cluster::start_formed(1).await;
    let mut log = LogClient::new(channel(&cluster.members[0].socket).unwrap());
    let append = AppendRequest { entries: vec!["one".into()], ..Default::default() };
    let first = AppendStreamRequest::new(1, 0, [append]);
    // The client has more to send.
    let requests = futures::stream::iter([first]).chain(futures::stream::pending());
    let mut status = log.append_stream(requests).await.unwrap().into_inner();
    assert_eq!(status.message().await.unwrap().map(|response| response.request_id), Some(1));
    assert_eq!(cluster.members[0].terminate(), Some(0));
    let ended = status.message().await.expect_err("not all was read");
    assert_eq!(synod_client::wire::error(&ended).kind(), Reason::Interrupted.of(Resource::Member), "{ended}");
}

/// Every bound of headers, over gRPC and HTTP; headers just within the bounds are accepted.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn headers_out_of_their_bounds() {
    let cluster = Cluster::start_formed(1).await;
    let mut log = LogClient::new(channel(&cluster.members[0].socket).unwrap());
    let entry = |payload: usize, headers: &[(&str, usize)]| {
        let headers = headers.iter().map(|(name, value)| ((*name).to_owned(), "v".repeat(*value))).collect();
        NewEntry { payload: vec![b'x'; payload].into(), headers, ..NewEntry::default() }
    };
    let many = |count: usize| {
        let headers = (0..count).map(|n| (format!("h{n}"), String::new())).collect();
        NewEntry { payload: Bytes::new(), headers, ..NewEntry::default() }
    };
    let (longest, longer) = ("n".repeat(64), "n".repeat(65));
    let mib = 1 << 20;
    let new = |entries| AppendRequest { entries, ..AppendRequest::default() };
    for (request, reason) in [
        (new(vec![entry(1, &[("", 1)])]), Reason::Invalid.into()),
        (new(vec![entry(1, &[(&longer, 1)])]), Reason::Invalid.into()),
        (new(vec![entry(1, &[("two words", 1)])]), Reason::Invalid.into()),
        (new(vec![entry(1, &[("line\n", 1)])]), Reason::Invalid.into()),
        (new(vec![entry(1, &[("a", 1_025)])]), Reason::Invalid.into()),
        (new(vec![many(33)]), Reason::Invalid.into()),
        (new(vec![many(32); 257]), Reason::TooLarge.of(Resource::Request)),
        (new(vec![many(2); 4_097]), Reason::TooLarge.of(Resource::Request)),
        (new(vec![entry(mib, &[("a", 1)])]), Reason::TooLarge.of(Resource::Entry)),
        (new(vec![entry(mib / 2, &[("a", 1)]); 2]), Reason::TooLarge.of(Resource::Request)),
    ] {
        let status = log.append(request.clone()).await.unwrap_err();
        let failure = Failure::from_status(&status).unwrap();
        let reported = (failure.kind(), failure.outcome());
        assert_eq!(reported, (reason, Outcome::NotAppended), "{status}");
        let request = AppendStreamRequest::new(1, 0, [request]);
        let mut status = log.append_stream(futures::stream::iter([request])).await.unwrap().into_inner();
        let reported = match status.message().await {
            Ok(Some(AppendStreamResponse { outcomes, .. })) => outcomes[0].failure.as_ref().unwrap().kind(),
            Err(status) => Failure::from_status(&status).unwrap().kind(),
            other => panic!("{other:?}"),
        };
        assert_eq!(reported, reason);
    }
    let client = cluster.members[0].client();
    assert_eq!(client.tail(Consistency::Linearizable).await.unwrap(), 0, "nothing reached the log");
    let within =
        [entry(0, &[(&longest, 1_024), ("a", 0)]), many(32), entry(mib - 10_000, &[("az-09", 1_000)])];
    let response = log.append(new(within.to_vec())).await.unwrap().into_inner();
    assert_eq!(response.last_index, 3);
    let read: Vec<_> = client.read(1, Default::default()).try_collect().await.unwrap();
    let began = std::time::SystemTime::now() - TIMEOUT;
    for (entry, sent) in read.iter().zip(&within) {
        assert_eq!((&entry.payload, &entry.headers), (&sent.payload, &sent.headers));
        assert!(entry.time.is_some_and(|time| time > began), "{entry:?}");
    }
}

/// Sends bytes without encoding them.
#[derive(Clone, Default)]
struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = AppendStreamResponse;
    type Encoder = Raw;
    type Decoder = ProstDecoder<AppendStreamResponse>;
    fn encoder(&mut self) -> Raw {
        Raw
    }
    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::default()
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = tonic::Status;
    fn encode(&mut self, item: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), tonic::Status> {
        bytes::BufMut::put(buffer, item);
        Ok(())
    }
    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::default()
    }
}

/// Version 0.1.0 sent payloads in field 1. One that is itself a message must not be taken for an entry.
#[tokio::test(flavor = "multi_thread")]
async fn append_of_version_0_1_0_is_rejected() {
    let cluster = Cluster::start_formed(1).await;
    let mut client = tonic::client::Grpc::new(channel(&cluster.members[0].socket).unwrap());
    client.ready().await.unwrap();
    let request = tonic::Request::new(Bytes::from_static(b"\x0a\x07\x0a\x05alice"));
    let status = client.unary(request, "/synod.v1.Log/Append".parse().unwrap(), Raw).await.unwrap_err();
    assert_eq!(
        Failure::from_status(&status).unwrap().kind(),
        Reason::Invalid.of(Resource::Request),
        "{status}"
    );
}

/// docs: reference/reliability.md, fault 53: malformed protobuf ends its request, not the member.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn malformed_messages() {
    let cluster = Cluster::start_formed(1).await;
    for garbage in [&b"\xff\xff\xff\xff"[..], b"\x52\xff\xff\xff\xff\x0f", b"\x52\x05ab"] {
        let mut client = tonic::client::Grpc::new(channel(&cluster.members[0].socket).unwrap());
        client.ready().await.unwrap();
        let path = "/synod.v1.Log/Append".parse().unwrap();
        let request = tonic::Request::new(Bytes::from_static(garbage));
        let status = client.unary(request, path, Raw).await.unwrap_err();
        let failure = Failure::from_status(&status).unwrap();
        assert_eq!(
            (status.code(), failure.kind()),
            (Code::InvalidArgument, Reason::Invalid.of(Resource::Request)),
            "{status}"
        );
        assert_eq!(failure.outcome(), Outcome::NotAppended);
    }
    assert_eq!(cluster.members[0].client().append("fine").await.unwrap().first_index, 1);
}

/// Regression: an unreadable append ended the stream with all other requests on it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn malformed_append_fails_only_its_request() {
    let cluster = Cluster::start_formed(1).await;
    let good = |request_id| {
        let append = AppendRequest { entries: vec!["fine".into()], ..AppendRequest::default() };
        Bytes::from(AppendStreamRequest::new(request_id, 0, [append]).encode_to_vec())
    };
    // Request 2, and three bytes that are not an append.
    let bad = Bytes::from_static(b"\x08\x02\x12\x03\x52\xff\xff");
    let mut client = tonic::client::Grpc::new(channel(&cluster.members[0].socket).unwrap());
    client.ready().await.unwrap();
    let path = "/synod.v1.Log/AppendStream".parse().unwrap();
    let requests = tonic::Request::new(futures::stream::iter([good(1), bad, good(3)]));
    let status = client.streaming(requests, path, Raw).await.unwrap().into_inner();
    let mut status: Vec<AppendStreamResponse> = status.try_collect().await.unwrap();
    status.sort_by_key(|response| response.request_id);
    assert_eq!(status.iter().map(|response| response.request_id).collect::<Vec<_>>(), [1, 2, 3]);
    for n in [0, 2] {
        assert!(status[n].outcomes[0].appended.is_some(), "{status:?}");
    }
    let Some(failure) = &status[1].failure else { panic!("{status:?}") };
    assert_eq!(
        (failure.kind(), failure.outcome()),
        (Reason::Invalid.of(Resource::Request), Outcome::NotAppended)
    );
}

/// Regression: at the deadline, a unary append returned UNAVAILABLE and a streamed one DEADLINE_EXCEEDED.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn deadline_has_the_same_code_on_every_rpc() {
    let mut cluster = Cluster::start_formed(3).await;
    let stays = cluster.leader().await;
    for n in (0..3).filter(|n| *n != stays) {
        cluster.members[n].kill();
    }
    let member = &cluster.members[stays];
    until("the member knows of no leader", || async {
        let leader = member.status().await.leader;
        if leader.is_none() { Ok(()) } else { Err(leader) }
    })
    .await;
    let append = || AppendRequest { entries: vec!["x".into()], ..AppendRequest::default() };
    let mut log = LogClient::new(channel(&member.socket).unwrap());
    let timely = |timeout| Duration::from_millis(timeout);
    let mut request = tonic::Request::new(append());
    request.set_timeout(timely(2_000));
    let unary = log.append(request).await.unwrap_err();
    let request = AppendStreamRequest::new(1, 2_000, [append()]);
    let mut status = log.append_stream(futures::stream::iter([request])).await.unwrap().into_inner();
    let Some(streamed) = status.message().await.unwrap().unwrap().outcomes.remove(0).failure else {
        panic!("it was appended without a quorum");
    };
    let mut request = tonic::Request::new(TailRequest::default());
    request.set_timeout(timely(2_000));
    let tail = log.tail(request).await.unwrap_err();
    let unary_failure = Failure::from_status(&unary).unwrap();
    assert_eq!(unary_failure, streamed);
    assert_eq!(
        (unary_failure.kind(), unary_failure.outcome()),
        (Reason::NoLeader.into(), Outcome::NotAppended)
    );
    let tail_failure = Failure::from_status(&tail).unwrap();
    assert_eq!(
        (tail_failure.kind(), tail_failure.outcome()),
        (Reason::NoLeader.into(), Outcome::Unspecified)
    );
    assert_eq!((unary.code(), tail.code()), (Code::Unavailable, Code::Unavailable));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn socket_paths() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::new(dir.path(), "m");
    std::fs::write(&member.peers_file, "").unwrap();
    member.socket = dir.path().join("x".repeat(108));
    let output = member.run_to_end();
    assert!(!output.status.success() && stderr(&output).contains("at most 107 bytes"), "{}", stderr(&output));
    // A file that is not a socket is left alone.
    member.socket = dir.path().join("file");
    std::fs::write(&member.socket, "mine").unwrap();
    let output = member.run_to_end();
    assert!(stderr(&output).contains("is not a socket"), "{}", stderr(&output));
    assert_eq!(std::fs::read(&member.socket).unwrap(), b"mine");
    // The socket of a dead process is replaced.
    member.socket = dir.path().join("m.sock");
    member.start();
    member.status().await;
    member.kill();
    assert!(member.socket.exists());
    member.start();
    member.status().await;
    // The socket of a running process is not.
    let mut other = Member::new(dir.path(), "other");
    other.socket = member.socket.clone();
    let output = other.run_to_end();
    assert!(stderr(&output).contains("in use by a running process"), "{}", stderr(&output));
    member.status().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn data_directories() {
    let cluster = Cluster::start_formed(1).await;
    let owner = &cluster.members[0];
    let mut second = Member::new(cluster.dir.path(), "second");
    second.data_dir = owner.data_dir.clone();
    let output = second.run_to_end();
    assert!(
        !output.status.success() && stderr(&output).contains("in use by another process"),
        "{}",
        stderr(&output)
    );
    owner.status().await;

    let mut cluster = cluster;
    cluster.members[0].kill();
    second.extra = vec![format!("--cluster-id={}", uuid::Uuid::new_v4())];
    let output = second.run_to_end();
    assert!(stderr(&output).contains("belongs to cluster"), "{}", stderr(&output));
    second.extra = vec![format!("--cluster-id={}", cluster.cluster_id)];
    second.start();
    second.ready().await;

    let mut unwritable = Member::new(cluster.dir.path(), "unwritable");
    unwritable.data_dir = "/proc/synod".into();
    let output = unwritable.run_to_end();
    assert!(stderr(&output).contains("cannot be used"), "{}", stderr(&output));
}

/// docs: reference/reliability.md, fault 11: a full disk rejects appends with a clear error, and reads continue.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn full_disk() {
    let mut cluster = Cluster::start_formed(1).await;
    let key = || {
        let deduplication = Deduplication::Key(IdempotencyKey::new("once").minted_at(0));
        AppendOptions { deduplication, ..AppendOptions::default() }
    };
    let first = cluster.members[0].client().append_with(vec!["before".into()], key()).await.unwrap();
    assert_eq!(cluster.members[0].terminate(), Some(0));
    cluster.members[0].extra = vec!["--disk-reserve".to_owned(), u64::MAX.to_string()];
    cluster.members[0].start();
    cluster.members[0].ready().await;
    let error = append_expecting_error(&cluster, vec!["after".into()]).await;
    assert_eq!(error.kind(), Reason::DiskFull.into());
    // Regression: a repeat of an append that is in the log needs no space.
    let again = cluster.members[0].client().append_with(vec!["before".into()], key()).await.unwrap();
    assert_eq!((again.first_index, again.duplicate), (first.first_index, true));
    assert_eq!(cluster.members[0].client().tail(Consistency::Linearizable).await.unwrap(), 1);
}

/// docs: reference/reliability.md, fault 8: when a write fails, the process ends and says what to do. The disk is a
/// small one in its own mount namespace.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn a_full_disk_ends_the_process() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::new(dir.path(), "small");
    std::fs::create_dir(&member.data_dir).unwrap();
    std::fs::write(&member.peers_file, "").unwrap();
    let mount = format!("mount -t tmpfs -o size=3m tmpfs {} && exec \"$@\"", member.data_dir.display());
    member.wrapper = vec![
        "unshare".to_owned(),
        "-rm".to_owned(),
        "sh".to_owned(),
        "-c".to_owned(),
        mount,
        "sh".to_owned(),
    ];
    member.start();
    // The admin socket is on the small disk in the other namespace, so the command must run there.
    let own = id(member.status().await.member);
    let admin = binary()
        .args(["admin", "initialize", "--cluster-id", &uuid::Uuid::new_v4().to_string()])
        .arg(format!("--member={own}=small"))
        .arg("--data-dir")
        .arg(format!("/proc/{}/root{}", member.process(), member.data_dir.display()))
        .output()
        .unwrap();
    assert!(admin.status.success(), "{}", stderr(&admin));
    member.ready().await;
    let client = member.client();
    let options = AppendOptions { timeout: Some(Duration::from_secs(5)), ..AppendOptions::default() };
    let mut appended = 0;
    while client.append_with(vec![Bytes::from(vec![b'x'; 300 << 10])], options.clone()).await.is_ok() {
        appended += 1;
        assert!(appended < 100, "the disk never filled up");
    }
    let (code, output) = member.end();
    assert_eq!(code, Some(1));
    assert!(output.contains("is full: make the volume larger"), "{output}");
}

#[test]
#[ignore = "suite: process"]
fn command_lines() {
    let output = command(&["run", "--no-such-flag"]);
    assert_eq!(output.status.code(), Some(2));
    assert!(stderr(&output).contains("--no-such-flag"), "{}", stderr(&output));
    let output = command(&["status", "--socket", "/nowhere/synod.sock"]);
    assert_eq!(output.status.code(), Some(4));
    assert!(stderr(&output).contains("there is no socket at /nowhere/synod.sock"), "{}", stderr(&output));
    let output = command(&["admin", "add-voter", "--member", "xyz"]);
    assert!(stderr(&output).contains("16 hexadecimal digits"), "{}", stderr(&output));
    // An admin port that everyone could reach.
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::new(dir.path(), "open");
    std::fs::write(&member.peers_file, "").unwrap();
    member.extra = vec!["--admin-listen".to_owned(), "0.0.0.0:0".to_owned()];
    let output = member.run_to_end();
    assert!(stderr(&output).contains("open to everybody"), "{}", stderr(&output));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn admin_calls() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    let own = id(member.status().await.member);
    // Another genesis: first another cluster id, then another list.
    let elsewhere = format!("--cluster-id={}", uuid::Uuid::new_v4());
    let listed = format!("--member={own}=n0");
    let output = member.admin(&["initialize", &elsewhere, &listed]);
    assert!(stderr(&output).contains("another genesis"), "{}", stderr(&output));
    let here = format!("--cluster-id={}", cluster.cluster_id);
    let output = member.admin(&["initialize", &here, "--member=00000000000000aa=x", &listed]);
    assert!(stderr(&output).contains("another genesis"), "{}", stderr(&output));
    // Repeating the same one is allowed.
    let output = member.admin(&["initialize", &here, &listed]);
    assert!(output.status.success(), "{}", stderr(&output));
    let output = member.admin(&["remove", "--member", "00000000000000aa"]);
    assert!(stderr(&output).contains("is not a member of this cluster"), "{}", stderr(&output));
    let output = member.admin(&["remove", "--member", &own]);
    assert!(stderr(&output).contains("last voter"), "{}", stderr(&output));
    let output = member.admin(&["renew", "--member", &own]);
    assert!(stderr(&output).contains("remove it first"), "{}", stderr(&output));
    let status = member.ready().await;
    assert_eq!(status.configuration.map(|configuration| configuration.version), Some(1));
}

/// A name that members could not read back is rejected without harm: the log continues, also after a restart.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn names_are_rejected_before_the_log() {
    let mut cluster = Cluster::start_formed(3).await;
    let leader = cluster.leader().await;
    let long = "x".repeat(254);
    for (name, why) in [
        (long.as_str(), "254 bytes is too long"),
        ("", "must not be empty"),
        ("two\nlines", "control character"),
    ] {
        let member = &cluster.members[leader];
        let add = ["add-learner", "--member", "00000000000000aa", "--name", name, "--timeout", "10s"];
        let output = member.admin(&add);
        assert!(!output.status.success() && stderr(&output).contains(why), "{}", stderr(&output));
        let rejected = member.client().consumers().register_at(name, 0).await.unwrap_err();
        assert!(rejected.to_string().contains(why), "{rejected}");
    }
    cluster.members[leader].client().append("after").await.unwrap();
    for member in &mut cluster.members {
        assert_eq!(member.terminate(), Some(0));
        member.start();
    }
    for member in &cluster.members {
        member.ready().await;
        assert_eq!(member.client().tail(Consistency::Linearizable).await.unwrap(), 1);
    }
}

/// A member responds before it belongs to a cluster, and says what to do.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn uninitialized_member_reports_its_state() {
    let cluster = Cluster::start_uninitialized(1).await;
    let error = append_expecting_error(&cluster, vec!["early".into()]).await;
    assert_eq!(error.kind(), Reason::NotActive.into());
    assert!(error.message.contains("initialize it"), "{error}");
    let health = |path: &'static str| {
        let address = cluster.members[0].health;
        async move { http_get(address, path).await }
    };
    assert!(health("/startupz").await.starts_with("HTTP/1.1 200"));
    assert!(health("/livez").await.starts_with("HTTP/1.1 200"));
    assert!(health("/readyz").await.starts_with("HTTP/1.1 503"));
    // It waits without spinning: each scrape causes one turn, and little else does.
    let turns = |text: String| -> u64 {
        let line = text.lines().find_map(|line| line.strip_prefix("synod_loop_iterations_total ")).unwrap();
        line.parse().unwrap()
    };
    let before = turns(health("/metrics").await);
    for _ in 0..20 {
        health("/metrics").await;
    }
    let turned = turns(health("/metrics").await) - before;
    assert!((21..100).contains(&turned), "an idle member's loop turned {turned} times");
    cluster.initialize().await;
    until("ready on the health port", || async {
        let response = health("/readyz").await;
        if response.starts_with("HTTP/1.1 200") { Ok(()) } else { Err(response) }
    })
    .await;
    assert!(health("/metrics").await.contains("synod_last_index 0"));
}

async fn http_get(address: std::net::SocketAddr, path: &str) -> String {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let requesting = async {
        let mut stream = tokio::net::TcpStream::connect(address).await?;
        let request = format!("GET {path} HTTP/1.1\r\nHost: synod\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        Ok::<_, std::io::Error>(response)
    };
    tokio::time::timeout(Duration::from_secs(10), requesting).await.unwrap().unwrap()
}
