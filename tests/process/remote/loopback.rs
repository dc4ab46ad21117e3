//! The loopback port of a member and of a proxy (docs: reference/api.md, "The loopback port").

use super::*;
use crate::common::{command, free_loopback_ports, read_all, stderr};
use std::path::Path;
use synod_proto::v1::subscribe_request::Start;
use synod_proto::v1::{SubscribeRequest, TailRequest};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

struct Port {
    number: u16,
    token: String,
}

impl Port {
    /// Waits for the socket, as the kubelet does before it starts the application.
    async fn beside(socket: &Path, number: u16) -> Port {
        until("the socket", || tokio::net::UnixStream::connect(socket)).await;
        Port { number, token: std::fs::read_to_string(socket.with_extension("sock.token")).unwrap() }
    }

    fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.number)
    }

    fn log(&self) -> LogClient<Channel> {
        LogClient::new(Channel::from_shared(self.url()).unwrap().connect_lazy())
    }

    async fn connect(&self) -> TcpStream {
        TcpStream::connect(("127.0.0.1", self.number)).await.unwrap()
    }

    /// Appends over HTTP/1.1, and returns the response.
    async fn post(&self, token: &str, body: &str) -> String {
        let (mut stream, mut response) = (self.connect().await, String::new());
        let request = format!(
            "POST /v1/entries HTTP/1.1\r\nHost: x\r\nConnection: close\r\nAuthorization: Bearer {token}\r\n\
             Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.read_to_string(&mut response).await.unwrap();
        response
    }

    /// Appends with both protocols, with and without the token. The log must be empty.
    async fn assert_only_the_token_is_served(&self, reader: &Client) {
        let mut log = self.log();
        log.append(with_token(&self.token, entry("grpc"))).await.unwrap();
        // On the connection that has just presented the token.
        assert_eq!(failure(log.append(entry("forged")).await).reason(), Reason::Unauthenticated);
        for wrong in ["", &self.token[1..], &"0".repeat(64)] {
            assert_eq!(
                failure(log.append(with_token(wrong, entry("forged"))).await).reason(),
                Reason::Unauthenticated
            );
            let response = self.post(wrong, "forged").await;
            assert!(response.starts_with("HTTP/1.1 401"), "{response}");
        }
        let large = "x".repeat(200_000);
        let response = self.post(&self.token, &large).await;
        assert!(response.starts_with("HTTP/1.1 20"), "{response}");
        assert!(read_all(reader).await == ["grpc", &large]);
        let invalid = log.append(with_token(&self.token, AppendRequest::default())).await;
        assert_eq!(invalid.unwrap_err().code(), tonic::Code::InvalidArgument);
        assert!(TcpStream::connect(("127.0.0.2", self.number)).await.is_err());
    }
}

async fn start_member() -> (Cluster, Port) {
    let number = free_loopback_ports();
    let cluster =
        Cluster::start_with(1, |member| member.extra.push(format!("--loopback-port={number}"))).await;
    cluster.form().await;
    let port = Port::beside(&cluster.members[0].socket, number).await;
    (cluster, port)
}

#[tokio::test(flavor = "multi_thread")]
async fn member_serves_only_requests_with_the_token_which_outlives_a_restart() {
    let (mut cluster, port) = start_member().await;
    let member = &mut cluster.members[0];
    port.assert_only_the_token_is_served(&member.client()).await;
    member.kill();
    member.start();
    member.ready().await;
    port.log().tail(with_token(&port.token, TailRequest::default())).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn proxy_serves_only_requests_with_the_token_and_reports_a_lost_member_as_unavailable() {
    let mut secured = SecuredCluster::start(1, &[grant("app", &ALL)]).await;
    let number = free_loopback_ports();
    secured.write_proxy_files("app");
    let _proxy = secured.proxy_command().arg(format!("--loopback-port={number}")).spawn().unwrap();
    let port = Port::beside(&secured.path("proxy.sock"), number).await;
    port.assert_only_the_token_is_served(&secured.proxied_client()).await;

    let mut log = port.log();
    let request = SubscribeRequest { start: Some(Start::From(1)), ..Default::default() };
    let mut entries = log.subscribe(with_token(&port.token, request)).await.unwrap().into_inner();
    entries.message().await.unwrap();
    let member = &mut secured.cluster.members[0];
    member.kill();
    let ended = loop {
        match entries.message().await {
            Ok(message) => assert!(message.is_some(), "the subscription looks complete"),
            Err(status) => break status,
        }
    };
    assert_eq!(ended.code(), tonic::Code::Unavailable, "{ended}");
    member.start();
    member.ready().await;
    until("the same connection to be served", || async {
        log.clone().tail(with_token(&port.token, TailRequest::default())).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn request_that_breaks_off_appends_nothing() {
    let (cluster, port) = start_member().await;
    let (mut sender, connection) = h2::client::handshake(port.connect().await).await.unwrap();
    tokio::spawn(connection);
    let mut post = |text: &'static str, is_complete| {
        let request = tonic::codegen::http::Request::post(format!("{}/v1/entries", port.url()));
        let request = request.header("authorization", format!("Bearer {}", port.token));
        let (response, mut body) = sender.send_request(request.body(()).unwrap(), false).unwrap();
        body.send_data(text.into(), is_complete).unwrap();
        (response, body)
    };
    for reason in [h2::Reason::NO_ERROR, h2::Reason::CANCEL] {
        let (_response, mut body) = post("half", false);
        // Each complete append on the same connection shows that what was sent before has arrived.
        post("whole", true).0.await.unwrap();
        body.send_reset(reason);
        post("whole", true).0.await.unwrap();
    }
    assert_eq!(read_all(&cluster.members[0].client()).await, ["whole"; 4]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn connections_without_the_token_do_not_lock_the_application_out() {
    let (_cluster, port) = start_member().await;
    let mut strangers = Vec::new();
    for _ in 0..300 {
        strangers.push(port.connect().await);
    }
    port.log().append(with_token(&port.token, entry("served"))).await.unwrap();
    assert_eq!(strangers[0].read(&mut [0]).await.unwrap_or(0), 0, "the oldest one is closed");
}

#[test]
fn port_excludes_allowed_users() {
    let output = command(&[
        "run",
        "--data-dir=/dev/null",
        "--socket=/dev/null/s",
        "--loopback-port=7404",
        "--allowed-uids=1000",
    ]);
    assert!(stderr(&output).contains("cannot be used with"), "{}", stderr(&output));
}
