//! Clients that try to exhaust a member or a proxy.

use super::*;
use crate::common::Member;
use crate::remote::permissions::send;
use synod_client::wire::channel;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio_util::either::Either;
use tonic::codegen::http;
use tower::ServiceExt;

/// Hundreds of requests at the start of a connection: all are served with a token, and only a few are looked at without one.
#[tokio::test]
async fn connection_without_a_token_gets_few_requests() {
    let secured = SecuredCluster::start(1, &[grant("app", &ALL)]).await;
    for (token, succeeds) in [(secured.token("app"), true), ("invalid".to_owned(), false)] {
        let log = secured.log();
        let appends =
            (0..300).map(async |_| log.clone().append(with_token(&token, entry("x"))).await.is_ok());
        assert!(futures::future::join_all(appends).await.iter().all(|is_ok| *is_ok == succeeds));
    }
    let (dir, port) = (tempfile::tempdir().unwrap(), free_address());
    let member = without_grants(dir.path(), port).await;
    // One write, so that all requests arrive before the first response: the preface, SETTINGS, and HEADERS of `GET /`.
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0".to_vec();
    for stream in (1_u32..2_000).step_by(2) {
        bytes.extend([&[0, 0, 3, 1, 5][..], &stream.to_be_bytes(), &[0x82, 0x86, 0x84]].concat());
    }
    let mut stream = TcpStream::connect(port).await.unwrap();
    stream.write_all(&bytes).await.unwrap();
    // A reset is as good as an end.
    drop(tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut Vec::new())).await.unwrap());
    assert_eq!(member.metric(r#"synod_remote_denials_total{grant="",reason="UNAUTHENTICATED"}"#), 16);
}

/// A member with a plaintext client port, on which nobody has access.
pub(super) async fn without_grants(dir: &std::path::Path, port: SocketAddr) -> Member {
    let mut member = Member::new(dir, "plain");
    member.extra = vec![format!("--client-listen={port}"), format!("--access-file={}/none", dir.display())];
    member.log_file = Some(dir.join("log"));
    member.start();
    member.status().await;
    member
}

/// Regression: the client saw a broken connection, so a rejected append had an unknown outcome.
#[tokio::test]
async fn denied_http_client_can_finish_sending() {
    let (secured, dir, port) =
        (SecuredCluster::start(1, &[]).await, tempfile::tempdir().unwrap(), free_address());
    let (_member, _proxy) = (without_grants(dir.path(), port).await, secured.proxy("stranger"));
    let proxied = until("the proxy listens", || UnixStream::connect(secured.path("proxy.sock"))).await;
    let direct = TcpStream::connect(port).await.unwrap();
    for (mut stream, expected) in [(Either::Left(direct), "401"), (Either::Right(proxied), "403")] {
        let body = vec![b'x'; 4 << 20];
        let head = format!(
            "POST /v1/entries HTTP/1.1\r\nconnection: close\r\ncontent-length: {}\r\n\r\n",
            body.len()
        );
        stream.write_all(&[head.as_bytes(), &body].concat()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        assert!(
            response.starts_with(&format!("HTTP/1.1 {expected}")) && response.contains("NOT_APPENDED"),
            "{response}"
        );
    }
}

#[tokio::test]
async fn stalled_uploads_leave_slots_for_the_own_pod() {
    let secured = SecuredCluster::start(1, &[grant("app", &ALL)]).await;
    let token = secured.token("app");
    let start_stalled_upload = || {
        let request =
            http::Request::put("/v1/checkpoints/0").header("authorization", format!("Bearer {token}"));
        let body = axum::body::Body::from_stream(futures::stream::pending::<std::io::Result<Vec<u8>>>());
        tokio::spawn(secured.channel().oneshot(request.body(tonic::body::Body::new(body)).unwrap()))
    };
    until("the grant has used up its uploads", || async {
        start_stalled_upload();
        let status = send(secured.channel(), Some(&token), "PUT", "/v1/checkpoints/0").await.status();
        if status == 429 { Ok(()) } else { Err(status) }
    })
    .await;
    let own =
        send(channel(&secured.cluster.members[0].socket).unwrap(), None, "PUT", "/v1/checkpoints/0").await;
    assert_eq!(own.status(), 200);
}

#[tokio::test]
#[ignore = "suite: process"]
async fn full_proxy_responds_with_an_error() {
    let secured = SecuredCluster::start(1, &[grant("app", &ALL)]).await;
    let (_proxy, socket, mut idle) = (secured.proxy("app"), secured.path("proxy.sock"), Vec::new());
    for _ in 0..256 {
        let mut stream = until("the proxy listens", || UnixStream::connect(&socket)).await;
        stream.write_all(b"GET /v1/tail HTTP/1.1\r\n\r\n").await.unwrap();
        stream.read_u8().await.unwrap();
        idle.push(stream);
    }
    let rejected = LogClient::new(channel(&socket).unwrap()).append(entry("x")).await;
    assert_eq!(failure(rejected).kind(), Reason::NoCapacity.of(Resource::Connection));
}
