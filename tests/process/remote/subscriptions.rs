//! What subscriptions may use, and what they cost (docs: operate/sizing.md).

use super::*;
use futures::{StreamExt, stream};
use std::time::{Duration, Instant};
use synod_client::wire::channel;
use synod_proto::v1::queues_client::QueuesClient;
use synod_proto::v1::subscribe_request::Start;
use synod_proto::v1::*;
use tokio::sync::mpsc;
use tonic::Streaming;

/// A member with this limit, and the grants `app`, with this quota, and `other`.
async fn start(limit: usize, quota: usize) -> SecuredCluster {
    let mut grants = [grant("app", &ALL), grant("other", &ALL)];
    grants[0]["quota"] = json!({"subscriptions": quota});
    SecuredCluster::start_prepared(1, 0, &grants, |member| {
        member.extra.push(format!("--max-subscriptions={limit}"))
    })
    .await
}

/// Subscribes to the stream of one user. The socket ignores the token.
async fn subscribe(
    channel: &Channel,
    token: &str,
    user: usize,
) -> Result<Streaming<SubscribeResponse>, Status> {
    let query =
        Some(Query { items: vec![QueryItem { tags: vec![format!("user-{user}")], ..Default::default() }] });
    let request = SubscribeRequest { start: Some(Start::From(1)), query, end: None, ..Default::default() };
    Ok(LogClient::new(channel.clone()).subscribe(with_token(token, request)).await?.into_inner())
}

fn entry_for(user: usize, bytes: usize) -> AppendRequest {
    let entry = NewEntry {
        tags: vec![format!("user-{user}")],
        payload: vec![0; bytes].into(),
        ..NewEntry::default()
    };
    AppendRequest { entries: vec![entry], ..AppendRequest::default() }
}

#[tokio::test]
#[ignore = "suite: process"]
async fn subscriptions_have_a_quota_that_claims_do_not_use() {
    let secured = start(10, 3).await;
    let (member, mut open) = (&secured.cluster.members[0], Vec::new());
    member.client().append("job").await.unwrap();
    for (channel, name, limit) in [
        (secured.channel(), "app", 3),
        (secured.channel(), "other", 5),
        (channel(&member.socket).unwrap(), "local", 10),
    ] {
        let token = secured.token(name);
        for user in 0..limit {
            open.push(subscribe(&channel, &token, user).await.unwrap());
        }
        assert_eq!(
            failure(subscribe(&channel, &token, limit).await).kind(),
            Reason::NoCapacity.of(Resource::Subscription)
        );
        let (mut queues, name) = (QueuesClient::new(channel), format!("{name}/jobs"));
        let config = Some(QueueConfig { all_entries: true, ..QueueConfig::default() });
        queues
            .create_queue(with_token(
                &token,
                CreateQueueRequest { name: name.clone(), config, after: Some(0) },
            ))
            .await
            .unwrap();
        let claim = ClaimRequest {
            queues: vec![name],
            weights: Vec::new(),
            max: 1,
            wait: Some(synod_proto::duration(TIMEOUT)),
            worker: String::new(),
            ..Default::default()
        };
        assert_eq!(queues.claim(with_token(&token, claim)).await.unwrap().get_ref().jobs.len(), 1);
    }
    assert_eq!(member.metric("synod_grant_subscriptions{grant=\"app\"}"), 3);
}

/// Regression: the next message of each waited with a page permit, and four of them stopped all reads.
#[tokio::test]
#[ignore = "suite: process"]
async fn stalled_subscribers_do_not_block_reads() {
    let secured = SecuredCluster::start(1, &[grant("app", &ALL)]).await;
    let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(&secured.ca.pem));
    let endpoint =
        Endpoint::from_shared(format!("https://{}", secured.ports[0])).unwrap().tls_config(tls).unwrap();
    let (stalled, token) = (endpoint.initial_stream_window_size(1).connect_lazy(), secured.token("app"));
    let _open = futures::future::try_join_all((0..16).map(|_| subscribe(&stalled, &token, 0))).await.unwrap();
    let mut log = LogClient::new(channel(&secured.cluster.members[0].socket).unwrap());
    for from in 1..20 {
        log.append(entry_for(0, 10)).await.unwrap();
        let read = log.read(ReadRequest { from, ..ReadRequest::default() });
        // Stalled readers are ended after a minute.
        tokio::time::timeout(TIMEOUT / 2, read).await.expect("the read waits for the subscribers").unwrap();
    }
}

/// Regression: each subscription kept a buffer as large as its largest message.
#[tokio::test]
#[ignore = "suite: process"]
async fn an_idle_subscription_keeps_no_buffer() {
    let cluster = Cluster::start_formed(1).await;
    let (member, mut open) = (&cluster.members[0], Vec::new());
    let channel = channel(&member.socket).unwrap();
    LogClient::new(channel.clone()).append(entry_for(0, 1_000_000)).await.unwrap();
    let before = member.peak_memory();
    for _ in 0..100 {
        let mut stream = subscribe(&channel, "", 0).await.unwrap();
        assert_eq!(stream.message().await.unwrap().unwrap().entries.len(), 1);
        open.push(stream);
    }
    let grown = (member.peak_memory() - before) >> 20;
    assert!(grown < 40, "{grown} MiB");
}

/// Regression: the memory for requests was divided among connections, so no large request displaced many small ones.
#[tokio::test]
#[ignore = "suite: process"]
async fn a_grant_with_many_connections_leaves_memory_for_others() {
    let secured = SecuredCluster::start(1, &[grant("app", &ALL), grant("other", &ALL)]).await;
    // Each announces a message of 768 KiB, and never sends it.
    let stalled = (0..70).map(|_| {
        let prefix = stream::iter([Ok::<_, Status>(vec![0_u8, 0, 12, 0, 0])]).chain(stream::pending());
        let request = tonic::codegen::http::Request::post("/synod.v1.Log/Append")
            .header("content-type", "application/grpc")
            .header("authorization", format!("Bearer {}", secured.token("app")))
            .body(tonic::body::Body::new(axum::body::Body::from_stream(prefix)));
        tower::ServiceExt::oneshot(secured.channel(), request.unwrap())
    });
    let (first, _, _open) = futures::future::select_all(stalled).await;
    assert_eq!(
        Status::from_header_map(first.unwrap().headers()).unwrap().code(),
        tonic::Code::ResourceExhausted
    );
    secured.log().append(with_token(&secured.token("other"), entry_for(0, 1_000_000))).await.unwrap();
}

/// Opens `count` subscriptions, and appends to one after the other for longer than a heartbeat interval. Prints the time from
/// each append to its delivery, and returns the member's peak memory in MiB.
#[allow(clippy::print_stdout)]
async fn measure(count: usize, is_remote: bool, connections: usize) -> u64 {
    let secured = start(count, count).await;
    let (member, token) = (&secured.cluster.members[0], secured.token("app"));
    let connect = || if is_remote { secured.channel() } else { channel(&member.socket).unwrap() };
    let channels: Vec<_> = (0..connections).map(|_| connect()).collect();
    let (deliveries, mut delivered) = mpsc::unbounded_channel();
    let open = async |user: usize| {
        let mut stream = subscribe(&channels[user % connections], &token, user).await.unwrap();
        let deliveries = deliveries.clone();
        tokio::spawn(async move {
            while let Ok(Some(message)) = stream.message().await {
                message.entries.iter().for_each(|_| deliveries.send(Some(user)).unwrap());
            }
            deliveries.send(None)
        });
    };
    tokio::time::timeout(TIMEOUT, stream::iter(0..count).for_each_concurrent(100, open)).await.unwrap();
    let (mut log, mut latencies) = (LogClient::new(connect()), Vec::new());
    for user in (0..1_200).map(|n| n * 7_919 % count) {
        let (began, append) = (Instant::now(), log.append(with_token(&token, entry_for(user, 100))));
        let (appended, receiver) = tokio::join!(append, tokio::time::timeout(TIMEOUT, delivered.recv()));
        latencies.push(began.elapsed());
        appended.unwrap();
        assert_eq!(
            receiver.unwrap().unwrap(),
            Some(user),
            "a subscription has ended, or got another's entry"
        );
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    latencies.sort();
    let [median, p99, max] = [50, 99, 100].map(|percent| latencies[(latencies.len() - 1) * percent / 100]);
    let (memory, kind) = (member.peak_memory() >> 20, if is_remote { "remote" } else { "local" });
    println!(
        "{count} {kind} subscriptions on {connections} connections: {memory} MiB at the peak; append to delivery: median \
         {median:.2?}, p99 {p99:.2?}, max {max:.2?}"
    );
    memory
}

/// Also a benchmark: set `SYNOD_TEST_PROGRAM` to a release build, and pass `--nocapture`.
#[tokio::test]
#[ignore = "suite: streams"]
async fn ten_thousand_idle_subscriptions_fit_into_256_mib() {
    for (count, is_remote, connections) in [(1, true, 1), (10_000, false, 1), (10_000, true, 100)] {
        assert!(measure(count, is_remote, connections).await <= 256);
    }
}
