//! The CLI and the Rust SDK on a client port, without a proxy. The conformance suite covers tokens in all SDKs.

use super::{ALL, SecuredCluster, failure, grant, with_token};
use crate::common::binary;
use std::time::Duration;
use synod_proto::v1::consistency::Kind;
use synod_proto::v1::{Consistency, Reason, StaleBounded, TailRequest};

/// Runs `synod` with the first member's endpoint in the environment; returns its exit code and all its output.
fn synod(secured: &SecuredCluster, arguments: &[&str]) -> (i32, String) {
    let mut command = binary();
    command
        .env("SYNOD_ENDPOINT", format!("https://{}", secured.ports[0]))
        .env("SYNOD_SOCKET", "/unused.sock");
    command
        .env("SYNOD_TOKEN_FILE", secured.path("token"))
        .env("SYNOD_CA_FILE", secured.path("client-ca.crt"));
    let output = command.args(arguments).output().unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[tokio::test]
async fn commands_use_an_endpoint() {
    let secured = SecuredCluster::start(1, &[grant("writer", &["append"])]).await;
    let token = secured.token("writer");
    secured.write("token", &token);
    secured.write("client-ca.crt", &secured.ca.pem);
    let socket = secured.cluster.members[0].socket.to_str().unwrap();
    for (arguments, code, expected) in [
        (&["append", "hello"][..], 0, "1"),
        (&["read"], 1, "PERMISSION_DENIED"),
        (&["read", "--socket", socket], 0, "hello"),
        (&["read", "--endpoint", &format!("unix://{socket}")], 0, "hello"),
        (
            &["status", "--endpoint", "https://127.0.0.1:1"],
            4,
            "cannot connect to a member at https://127.0.0.1:1",
        ),
        (&["status", "--endpoint", "http://shop.invalid:7402"], 1, "only to loopback"),
        (&["status", "--token-file", "/missing"], 1, "cannot use the token file /missing"),
        (&["status", "--ca-file", "/dev/null"], 1, "no PEM certificate"),
    ] {
        let (actual, output) = synod(&secured, arguments);
        assert!(actual == code && output.contains(expected), "{arguments:?}: {actual}, {output}");
        assert!(!output.contains(&token));
    }
}

/// A client that comes from a member that was further ahead must not see an older state.
#[tokio::test]
async fn stale_read_waits_for_what_the_client_has_seen() {
    let secured = SecuredCluster::start(1, &[grant("app", &ALL)]).await;
    let tail = |at_least| {
        let bound = StaleBounded { max: Some(synod_proto::duration(Duration::from_secs(60))), at_least };
        let consistency = Some(Consistency { kind: Some(Kind::StaleBounded(bound)) });
        let mut request = with_token(&secured.token("app"), TailRequest { consistency });
        request.set_timeout(Duration::from_secs(2));
        request
    };
    assert_eq!(secured.log().tail(tail(0)).await.unwrap().into_inner().last_index, 0);
    assert_eq!(failure(secured.log().tail(tail(1)).await).reason(), Reason::Behind);
}
