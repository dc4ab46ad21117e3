//! Invalid credentials, and the expiry of valid ones.

use super::*;
use crate::common::{command, read_all, stderr};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use synod_proto::v1::subscribe_request::Start;
use synod_proto::v1::{Outcome, SubscribeRequest};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Tokens that must be rejected, and a part of the message for each.
fn invalid_tokens(secured: &SecuredCluster) -> Vec<(String, &'static str)> {
    let with = |name: &str, value: Value| {
        let mut claims = claims("app");
        claims[name] = value;
        claims.as_object_mut().unwrap().retain(|_, value| !value.is_null());
        secured.signer.sign(&claims).unwrap()
    };
    let (valid, jwk) = (secured.token("app"), secured.signer.jwk());
    let encode = |value: Value| URL_SAFE_NO_PAD.encode(value.to_string());
    let unsigned = |algorithm: &str| {
        format!("{}.{}", encode(json!({"alg": algorithm, "kid": jwk["kid"]})), encode(claims("app")))
    };
    // RFC 8725, section 2.1: the public key as the secret of a symmetric algorithm.
    let coordinate = |name: &str| URL_SAFE_NO_PAD.decode(jwk[name].as_str().unwrap()).unwrap();
    let secret =
        ring::hmac::Key::new(ring::hmac::HMAC_SHA256, &[vec![4], coordinate("x"), coordinate("y")].concat());
    let mac = URL_SAFE_NO_PAD.encode(ring::hmac::sign(&secret, unsigned("HS256").as_bytes()));
    let other_signature = secured.token("other").rsplit('.').next().unwrap().to_owned();
    vec![
        (with("exp", json!(now() - 1)), "expired"),
        (with("exp", json!(now() - 3_600)), "expired"),
        (with("exp", Value::Null), "needs valid claims"),
        (with("nbf", json!(now() + 3_600)), "not valid yet"),
        (with("nbf", json!("never")), "needs valid claims"),
        (with("aud", json!(["synod.dev/test/other"])), "another audience"),
        (with("aud", json!([])), "another audience"),
        (with("aud", Value::Null), "needs valid claims"),
        (with("iss", json!("https://other.test")), "does not trust"),
        (with("padding", json!("x".repeat(8 << 10))), "larger than"),
        (format!("{}.", unsigned("none")), "not a signed JWT"),
        (format!("{}.{mac}", unsigned("HS256")), "signed with HS256"),
        (format!("{}.{other_signature}", unsigned("RS256")), "signature is invalid"),
        (format!("{}.{other_signature}", unsigned("ES256")), "signature is invalid"),
        (format!("{}.", unsigned("ES256")), "signature is invalid"),
        (valid[..valid.len() - 8].to_owned(), "signature is invalid"),
        (valid[..valid.len() / 2].to_owned(), "not a signed JWT"),
    ]
}

#[tokio::test]
async fn invalid_tokens_have_a_clear_error_and_no_effect() {
    let secured = SecuredCluster::start(1, &[grant("app", &ALL)]).await;
    // On a connection that a valid token has used before.
    let mut log = secured.log();
    log.append(with_token(&secured.token("app"), entry("valid"))).await.unwrap();
    let missing = failure(log.append(entry("anonymous")).await);
    assert!(missing.message.contains("no bearer token"), "{missing:?}");
    for (token, expected) in invalid_tokens(&secured) {
        let denied = failure(log.append(with_token(&token, entry("forged"))).await);
        assert_eq!(
            (denied.reason(), denied.outcome()),
            (Reason::Unauthenticated, Outcome::NotAppended),
            "{denied:?}"
        );
        assert!(denied.message.contains(expected), "{expected}: {denied:?}");
    }
    assert_eq!(read_all(&secured.cluster.members[0].client()).await, ["valid"]);
}

#[tokio::test]
async fn stream_ends_with_its_token() {
    let secured = SecuredCluster::start(1, &[grant("app", &ALL)]).await;
    let mut short = claims("app");
    short["exp"] = (now() + 4).into();
    let (token, mut log) = (secured.signer.sign(&short).unwrap(), secured.log());
    let subscribe =
        SubscribeRequest { start: Some(Start::From(1)), query: None, end: None, ..Default::default() };
    let mut entries = log.subscribe(with_token(&token, subscribe)).await.unwrap().into_inner();
    let mut appends =
        log.append_stream(with_token(&token, futures::stream::pending())).await.unwrap().into_inner();
    entries.message().await.unwrap();
    assert_eq!(stream_failure(&mut entries).await.kind(), Reason::Interrupted.of(Resource::Token));
    assert_eq!(stream_failure(&mut appends).await.kind(), Reason::Interrupted.of(Resource::Token));
    until("the token has expired", || async {
        (Some(now()) >= short["exp"].as_u64()).then_some(()).ok_or(())
    })
    .await;
    assert_eq!(
        failure(log.append(with_token(&token, entry("late"))).await).reason(),
        Reason::Unauthenticated
    );
}

#[tokio::test]
#[ignore = "suite: process"]
async fn connection_without_a_token_is_closed() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_address());
    let _member = super::hostile::without_grants(dir.path(), port).await;
    let oversized = format!("CONNECT a:1 HTTP/1.1\r\nauthorization: {}", "x".repeat(16 << 10));
    let beginnings = [
        "",
        "CONNECT a:1 HTTP/1.1\r\nauthorization: Bea",
        "GET /v1/status HTTP/1.1\r\n",
        "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        &oversized,
    ];
    futures::future::join_all(beginnings.map(async |beginning| {
        let mut stream = TcpStream::connect(port).await.unwrap();
        stream.write_all(beginning.as_bytes()).await.unwrap();
        // A reset is as good as an end. The idle timeout of HTTP/1.1 is as long as `TIMEOUT`.
        drop(tokio::time::timeout(TIMEOUT / 2, stream.read_to_end(&mut Vec::new())).await.expect(beginning));
    }))
    .await;
}

#[test]
fn unprotected_client_port_needs_an_explicit_flag() {
    let dir = tempfile::tempdir().unwrap();
    let (data, dev) =
        (format!("--data-dir={}", dir.path().display()), format!("--dir={}", dir.path().display()));
    for (arguments, expected) in [
        (&["run", &data, "--client-listen=0.0.0.0:1"][..], "give --access-file"),
        (&["run", &data, "--client-listen=0.0.0.0:1", "--access-file=x"], "give --tls-dir"),
        (&["dev", &dev, "--listen=0.0.0.0:1"], "add --auth"),
    ] {
        let output = command(arguments);
        assert!(!output.status.success() && stderr(&output).contains(expected), "{}", stderr(&output));
    }
}
