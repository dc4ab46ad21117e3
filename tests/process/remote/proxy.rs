//! The proxy between an SDK and real members.

use super::*;
use crate::common::{command, id, read_all};
use rustix::process::Signal;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use synod_client::Consistency;
use synod_client::wire::channel;
use synod_proto::v1::subscribe_request::Start;
use synod_proto::v1::{Outcome, Role, SubscribeRequest, SubscribeResponse};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

/// Appends the numbers from 1, in batches of 8 in flight, until `stop` is set. Returns how many it appended.
async fn append_until(client: Client, stop: Arc<AtomicBool>) -> u64 {
    let mut count = 0;
    while !stop.load(Ordering::Relaxed) {
        let appends = (count + 1..=count + 8).map(|number: u64| client.append(number.to_string()));
        for appended in futures::future::join_all(appends).await {
            count += 1;
            assert_eq!(appended.unwrap().first_index, count);
        }
    }
    count
}

/// A subscription through the proxy that gets no entries, and that no SDK resumes.
async fn plain_stream(secured: &SecuredCluster) -> tonic::Streaming<SubscribeResponse> {
    let request =
        SubscribeRequest { start: Some(Start::From(u64::MAX)), query: None, end: None, ..Default::default() };
    LogClient::new(channel(&secured.path("proxy.sock")).unwrap())
        .subscribe(request)
        .await
        .unwrap()
        .into_inner()
}

/// A writer and a subscriber behind the proxy, which must never see an error, a gap or a duplicate.
struct Load {
    stop: Arc<AtomicBool>,
    writer: tokio::task::JoinHandle<u64>,
    entries: synod_client::Subscription,
    received: u64,
}

impl Load {
    async fn start(secured: &SecuredCluster) -> Load {
        let (client, stop) = (secured.proxied_client(), Arc::<AtomicBool>::default());
        let entries = client.subscribe(1).await.unwrap();
        Load { writer: tokio::spawn(append_until(client, stop.clone())), stop, entries, received: 0 }
    }

    async fn receive_through(&mut self, index: u64) {
        while self.received < index {
            let entry = tokio::time::timeout(TIMEOUT, self.entries.recv()).await.unwrap().unwrap().unwrap();
            self.received += 1;
            assert_eq!((entry.index, entry.payload), (self.received, self.received.to_string().into()));
        }
    }

    /// Waits for entries that are appended after now.
    async fn advance(&mut self, secured: &SecuredCluster) {
        let tail = secured.proxied_client().tail(Consistency::Linearizable).await.unwrap();
        self.receive_through(tail + 9).await;
    }

    async fn verify(mut self, secured: &SecuredCluster) {
        self.stop.store(true, Ordering::Relaxed);
        let count = (&mut self.writer).await.unwrap();
        self.receive_through(count).await;
        assert_eq!(read_all(&secured.proxied_client()).await.len() as u64, count);
    }
}

#[tokio::test]
async fn requests_fail_with_the_cause_until_the_proxy_can_connect() {
    let secured = SecuredCluster::start(1, &[grant("app", &ALL)]).await;
    let _proxy = secured.spawn_proxy();
    assert!(
        command(&["proxy", "--wait", "--socket", secured.path("proxy.sock").to_str().unwrap()])
            .status
            .success()
    );
    let append =
        async || LogClient::new(channel(&secured.path("proxy.sock")).unwrap()).append(entry("x")).await;
    let endpoint = format!("https://{}", secured.ports[0]);
    for (file, content, reason, expected) in [
        (
            "unrelated",
            String::new(),
            Reason::Unavailable.of(Resource::Connection),
            "cannot read the log's address",
        ),
        ("endpoint", "shop".to_owned(), Reason::Unavailable.of(Resource::Connection), "not an endpoint"),
        (
            "endpoint",
            format!("https://{}", free_address()),
            Reason::Unavailable.of(Resource::Connection),
            "cannot read its token",
        ),
        ("token", String::new(), Reason::Unavailable.of(Resource::Connection), "token file is empty"),
        (
            "token",
            "a.b.c".to_owned(),
            Reason::Unavailable.of(Resource::Connection),
            "cannot read the log's CA",
        ),
        ("proxy-ca.crt", Ca::new("other").pem, Reason::Unavailable.of(Resource::Connection), "refused"),
        ("endpoint", endpoint, Reason::Unavailable.of(Resource::Connection), "invalid peer certificate"),
        ("proxy-ca.crt", secured.ca.pem.clone(), Reason::Unauthenticated.into(), "not a signed JWT"),
        ("token", "a\r\nx: y".to_owned(), Reason::Unauthenticated.into(), "one token only"),
        ("token", secured.token("stranger"), Reason::PermissionDenied.into(), "has no grant"),
    ] {
        secured.write(file, &content);
        let failure = failure(append().await);
        assert_eq!((failure.kind(), failure.outcome()), (reason, Outcome::NotAppended), "{failure:?}");
        assert!(failure.message.contains(expected), "{expected}: {failure:?}");
    }
    secured.write("token", &secured.token("app"));
    assert_eq!(append().await.unwrap().get_ref().first_index, 1);
}

#[tokio::test]
async fn rejection_of_a_replaced_token_is_not_repeated() {
    let secured = SecuredCluster::start(1, &[grant("app", &ALL)]).await;
    let _proxy = secured.proxy("app");
    secured.proxied_client().tail(Consistency::Linearizable).await.unwrap();
    let valid = secured.token("app");
    secured.write("token", "a.b.c");
    let socket = UnixStream::connect(secured.path("proxy.sock")).await.unwrap();
    let (mut sender, mut connection) = h2::client::handshake(socket).await.unwrap();
    let mut pings = connection.ping_pong().unwrap();
    tokio::spawn(connection);
    // The proxy responds only after the member has rejected the token.
    pings.ping(h2::Ping::opaque()).await.unwrap();
    secured.write("token", &valid);
    let request = tonic::codegen::http::Request::get("http://localhost/v1/entries").body(()).unwrap();
    let response = async { sender.send_request(request, true)?.0.await };
    match response.await {
        Ok(response) => assert_eq!(response.status(), 503),
        // On a stalled machine the proxy closes the idle connection first, after which clients also retry.
        Err(error) => assert!(error.is_go_away() || error.is_io(), "{error}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn token_rotation_fails_no_request() {
    let secured = SecuredCluster::start(1, &[grant("app", &ALL)]).await;
    let rotate = || {
        let mut claims = claims("app");
        claims["exp"] = (now() + 4).into();
        secured.write("token", &secured.signer.sign(&claims).unwrap());
    };
    let _proxy = secured.proxy("app");
    rotate();
    let mut load = Load::start(&secured).await;
    // A tunnel does not outlive its token, although its requests carry none.
    let mut plain = plain_stream(&secured).await;
    let rotating = async {
        loop {
            tokio::time::sleep(Duration::from_millis(200)).await;
            rotate();
        }
    };
    let running = async {
        let end = now() + 9;
        while now() < end {
            load.advance(&secured).await;
        }
        load.verify(&secured).await;
    };
    tokio::select! {
        () = rotating => {}
        () = running => {}
    }
    plain.message().await.unwrap();
    assert_eq!(stream_failure(&mut plain).await.kind(), Reason::Interrupted.of(Resource::Token));
}

/// Only the client knows what it may send again, so the proxy must not continue its connection at another member.
#[tokio::test]
async fn connection_ends_with_its_tunnel() {
    let mut secured = SecuredCluster::start(1, &[grant("app", &ALL)]).await;
    let _proxy = secured.proxy("app");
    let mut stream = until("the proxy listens", || UnixStream::connect(secured.path("proxy.sock"))).await;
    let request = b"GET /v1/info HTTP/1.1\r\n\r\n";
    stream.write_all(request).await.unwrap();
    let mut responses = vec![stream.read_u8().await.unwrap()];
    let member = &mut secured.cluster.members[0];
    member.kill();
    member.start();
    member.ready().await;
    // Both may fail, since the connection is closed.
    drop(stream.write_all(request).await);
    drop(
        tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut responses))
            .await
            .expect("the connection is open"),
    );
    assert_eq!(String::from_utf8_lossy(&responses).matches("HTTP/1.1 ").count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn readers_go_to_a_learner_while_there_is_one() {
    let mut secured = SecuredCluster::start_with_spares(1, 1, &[grant("reader", &["read"])]).await;
    secured.cluster.join(1, 0).await;
    let learner = id(secured.cluster.members[1].status().await.member);
    assert!(
        secured.cluster.members[0]
            .admin(&["add-learner", "--member", &learner, "--name", "n1"])
            .status
            .success()
    );
    secured.cluster.members[1].ready().await;
    let _proxy = secured.proxy("reader");
    let role = async |secured: &SecuredCluster| {
        synod_client::wire::status(&secured.proxied_client()).await.unwrap().role()
    };
    secured.proxied_client().tail(Consistency::Sequential).await.unwrap();
    // The order of the addresses is random.
    for _ in 0..20 {
        assert_eq!(role(&secured).await, Role::Learner);
    }
    secured.cluster.members[1].kill();
    assert_eq!(role(&secured).await, Role::Leader);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn proxy_uses_its_own_zone_while_a_member_there_responds() {
    let secured = SecuredCluster::start_prepared(3, 0, &[grant("app", &ALL)], |member| {
        member.extra.push(format!("--zone=zone-of-{}", member.name));
    })
    .await;
    let near = &secured.cluster.members[(secured.cluster.leader().await + 1) % 3];
    let _proxy = secured.proxy_in_zone("app", &format!("zone-of-{}", near.name));
    let chosen = async || synod_client::wire::status(&secured.proxied_client()).await.unwrap().name;
    secured.proxied_client().append("near").await.unwrap();
    // The order of the addresses is random.
    for _ in 0..10 {
        assert_eq!(chosen().await, near.name);
    }
    near.signal(Signal::STOP);
    assert_ne!(chosen().await, near.name);
}

/// `SYNOD_PROXY_KILLS` sets the number of kills.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn killed_proxies_and_members_lose_and_duplicate_nothing() {
    let kills: usize = std::env::var("SYNOD_PROXY_KILLS").map_or(12, |kills| kills.parse().unwrap());
    let mut secured = SecuredCluster::start(3, &[grant("app", &ALL)]).await;
    let mut proxy = secured.proxy("app");
    let mut load = Load::start(&secured).await;
    for kill in 0..kills {
        load.advance(&secured).await;
        if kill % 2 == 0 {
            proxy.kill().await.unwrap();
            proxy = secured.spawn_proxy();
        } else {
            let member = &mut secured.cluster.members[kill / 2 % 3];
            member.kill();
            member.start();
            member.ready().await;
        }
    }
    load.verify(&secured).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn clients_leave_a_member_without_a_leader() {
    let secured = SecuredCluster::start(3, &[grant("app", &ALL)]).await;
    let _proxy = secured.proxy("app");
    secured.write_endpoint([0]);
    let mut load = Load::start(&secured).await;
    load.advance(&secured).await;
    let mut plain = plain_stream(&secured).await;
    secured.cluster.members[1..].iter().for_each(crate::common::Member::pause);
    // Waiting for this member's leader would take the request's whole timeout.
    let waiting = async {
        let mut log = LogClient::new(channel(&secured.path("proxy.sock")).unwrap());
        let mut never = Request::new(AppendRequest {
            conditions: vec![synod_proto::v1::Condition::last_index_is(0)],
            ..entry("never")
        });
        never.set_timeout(TIMEOUT * 10);
        tokio::time::timeout(TIMEOUT, log.append(never)).await.unwrap()
    };
    assert!(matches!(failure(waiting.await).reason(), Reason::NoLeader | Reason::OutcomeUnknown));
    let ended = loop {
        if let ended @ Err(_) = plain.message().await {
            break failure(ended);
        }
    };
    assert_eq!(ended.reason(), Reason::NoLeader);
    // In the second pass it accepts again, since no member is better: reads that need no leader still work.
    secured.proxied_client().tail(Consistency::Sequential).await.unwrap();
    // A member that does not respond at all delays a connection, but does not prevent it.
    secured.cluster.members[1].signal(Signal::CONT);
    secured.write_endpoint(0..3);
    for _ in 0..4 {
        load.advance(&secured).await;
    }
    load.verify(&secured).await;
}

#[tokio::test]
async fn proxy_stops_dialing_for_a_client_that_has_left() {
    let secured = SecuredCluster::start(1, &[grant("app", &ALL)]).await;
    let _proxy = secured.proxy("app");
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    secured.write("endpoint", &format!("https://{}", silent.local_addr().unwrap()));
    let mut client = until("the proxy listens", || UnixStream::connect(secured.path("proxy.sock"))).await;
    client.write_all(b"GET /v1/info HTTP/1.1\r\n\r\n").await.unwrap();
    let (mut dial, _) = silent.accept().await.unwrap();
    drop(client);
    // It may end with a reset.
    drop(dial.read_to_end(&mut Vec::new()).await);
    let second_pass = tokio::time::timeout(Duration::from_millis(500), silent.accept()).await;
    assert!(second_pass.is_err(), "the proxy dialed again");
}
