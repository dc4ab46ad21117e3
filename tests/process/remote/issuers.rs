//! Keys from an OpenID Connect issuer over HTTPS: discovery, rotation, and an outage.

use super::*;
use crate::common::ca::LONG_VALIDITY;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

/// Time that the issuer takes for a response.
const LATENCY: std::time::Duration = std::time::Duration::from_millis(200);

/// Serves a discovery document and `keys`, and counts the requests for the keys.
async fn serve(listener: TcpListener, certificate: String, key: String, keys: Arc<Mutex<(Value, u32)>>) {
    let issuer = format!("https://{}", listener.local_addr().unwrap());
    let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()];
    let config = rustls::ServerConfig::builder_with_provider(synod_net::tls::provider());
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config =
        config.with_single_cert(chain, PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap()).unwrap();
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
    loop {
        let Ok(stream) = acceptor.accept(listener.accept().await.unwrap().0).await else { continue };
        let (mut stream, mut head) = (BufReader::new(stream), String::new());
        while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).await.is_ok_and(|bytes| bytes > 0) {}
        let body = if head.starts_with("GET /.well-known/openid-configuration ") {
            json!({"issuer": issuer, "jwks_uri": format!("{issuer}/keys")}).to_string()
        } else {
            let mut keys = keys.lock().unwrap();
            keys.1 += 1;
            json!({"keys": keys.0}).to_string()
        };
        tokio::time::sleep(LATENCY).await;
        let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        drop(stream.write_all(response.as_bytes()).await);
        drop(stream.shutdown().await);
    }
}

#[tokio::test]
#[ignore = "suite: process"]
async fn rotated_keys_are_fetched_and_survive_a_restart() {
    let mut secured = SecuredCluster::start(1, &[]).await;
    let (address, mut ca) = (free_address(), Ca::new("issuer"));
    ca.address = Some(address.ip());
    let keys = Arc::new(Mutex::new((json!([secured.signer.jwk()]), 0)));
    let (certificate, key) = ca.issue_key_pair("issuer", LONG_VALIDITY);
    let server =
        tokio::spawn(serve(TcpListener::bind(address).await.unwrap(), certificate, key, keys.clone()));
    let mut claims = claims("app");
    claims["iss"] = format!("https://{address}").into();
    secured.issuer = json!({"name": "test", "issuer": claims["iss"], "caBundle": ca.pem});
    secured.set_grants(&[grant("app", &ALL)]).await;
    let old = secured.signer.sign(&claims).unwrap();
    secured.log().append(with_token(&old, entry("old key"))).await.unwrap();

    let rotated = Signer::generate().unwrap();
    keys.lock().unwrap().0 = json!([{"kty": "unknown"}, rotated.jwk()]);
    let new = rotated.sign(&claims).unwrap();
    // Regression: the fetch ended with the request that caused it, so a client without a token could prevent every fetch.
    let (log, unknown) = (secured.log(), Signer::generate().unwrap().sign(&claims).unwrap());
    log.clone().append(with_token(&old, entry("connected"))).await.unwrap();
    let attack = tokio::spawn(async move {
        loop {
            drop(
                tokio::time::timeout(LATENCY / 10, log.clone().append(with_token(&unknown, entry("x"))))
                    .await,
            );
        }
    });
    until("the new key is fetched", || async {
        let appended = secured.log().append(with_token(&new, entry("new key"))).await;
        appended.inspect_err(|status| {
            assert_eq!(failure::<()>(Err(status.clone())).kind(), Reason::Unavailable.of(Resource::Token))
        })
    })
    .await;
    attack.abort();
    assert_eq!(keys.lock().unwrap().1, 2, "each request with an unknown key id caused a fetch");

    server.abort();
    secured.cluster.members[0].kill();
    secured.cluster.members[0].start();
    secured.cluster.members[0].ready().await;
    secured.log().append(with_token(&new, entry("cached key"))).await.unwrap();
    assert_eq!(secured.denial_reason(&old).await, Reason::Unavailable.of(Resource::Token));
}

/// Most cloud providers use RS256. The key and the token are from OpenSSL.
#[tokio::test]
async fn rs256_is_accepted() {
    let fixture: Value = serde_json::from_str(include_str!("rs256.json")).unwrap();
    let mut secured = SecuredCluster::start(1, &[]).await;
    secured.write("rsa.json", &json!({"keys": [fixture["key"]]}).to_string());
    secured.issuer["jwksFile"] = json!(secured.path("rsa.json"));
    secured.set_grants(&[grant("app", &ALL)]).await;
    let token = fixture["token"].as_str().unwrap();
    secured.log().append(with_token(token, entry("x"))).await.unwrap();
    assert_eq!(
        secured.denial_reason(&format!("{}AAAA", &token[..token.len() - 4])).await,
        Reason::Unauthenticated.into()
    );
}

#[tokio::test]
async fn an_issuers_own_audience_replaces_that_of_the_file() {
    let grants = [grant("app", &ALL)];
    let mut secured = SecuredCluster::start(1, &grants).await;
    let (mut log, shared, mut own) = (secured.log(), secured.token("app"), claims("app"));
    log.append(with_token(&shared, entry("x"))).await.unwrap();
    (secured.issuer["audience"], own["aud"]) = ("production".into(), "production".into());
    secured.set_grants(&grants).await;
    log.append(with_token(&shared, entry("on the old connection"))).await.unwrap_err();
    assert_eq!(secured.denial_reason(&shared).await, Reason::Unauthenticated.into());
    secured.log().append(with_token(&secured.signer.sign(&own).unwrap(), entry("x"))).await.unwrap();
}

#[tokio::test]
async fn an_issuer_with_the_iss_of_the_api_server_works() {
    let secured = SecuredCluster::start(1, &[]).await;
    secured.write("own-token", &Signer::generate().unwrap().sign(&claims("member")).unwrap());
    let api_server = json!({"name": "kubernetes", "tokenFile": secured.path("own-token"), "jwksUrl": "https://127.0.0.1:1"});
    let file = json!({"version": "2", "audience": AUDIENCE, "issuers": [api_server, secured.issuer], "grants": [grant("app", &ALL)]});
    secured.write("access.json", &file.to_string());
    until("the grant works", || async {
        secured.log().append(with_token(&secured.token("app"), entry("x"))).await
    })
    .await;
}
