//! What each permission allows, and what separates one grant from another.

use super::*;
use futures::TryStreamExt;
use prost::Message;
use std::fmt::Write;
use synod_proto::v1::append_request::Identity;
use synod_proto::v1::cluster_client::ClusterClient;
use synod_proto::v1::consumers_client::ConsumersClient;
use synod_proto::v1::subscribe_request::Start;
use synod_proto::v1::*;
use tonic::codegen::http;
use tower::ServiceExt;

/// Sends an empty request, and returns the response. gRPC if `method` is empty.
pub(super) async fn send(
    channel: Channel,
    token: Option<&str>,
    method: &str,
    path: &str,
) -> http::Response<axum::body::Body> {
    let mut request =
        http::Request::builder().uri(path).method(if method.is_empty() { "POST" } else { method });
    if let Some(token) = token {
        request = request.header("authorization", format!("Bearer {token}"));
    }
    let request = match method {
        "" => request.header("content-type", "application/grpc").body(axum::body::Body::from(vec![0; 5])),
        _ => request.body(axum::body::Body::empty()),
    };
    channel.oneshot(request.unwrap().map(tonic::body::Body::new)).await.unwrap().map(axum::body::Body::new)
}

pub(super) async fn body_text(response: http::Response<axum::body::Body>) -> String {
    let parts: Vec<_> = response.into_body().into_data_stream().try_collect().await.unwrap();
    String::from_utf8(parts.concat()).unwrap()
}

/// Every RPC of every package, and every HTTP route that the member describes.
async fn all_requests(secured: &SecuredCluster) -> Vec<(String, String)> {
    let mut requests = Vec::new();
    for file in prost_types::FileDescriptorSet::decode(synod_proto::DESCRIPTORS).unwrap().file {
        for service in &file.service {
            let path = |method: &prost_types::MethodDescriptorProto| {
                format!("/{}.{}/{}", file.package(), service.name(), method.name())
            };
            requests.extend(service.method.iter().map(|method| (String::new(), path(method))));
        }
    }
    let document =
        body_text(send(secured.channel(), Some(&secured.token("read")), "GET", "/openapi.json").await).await;
    for (path, methods) in serde_json::from_str::<Value>(&document).unwrap()["paths"].as_object().unwrap() {
        requests
            .extend(methods.as_object().unwrap().keys().map(|method| (method.to_uppercase(), path.clone())));
    }
    requests.sort();
    requests
}

/// A new RPC or route changes the table, and so fails this test until its rule is reviewed. `SYNOD_WRITE=1` rewrites it.
#[tokio::test]
async fn member_exports_what_the_permission_table_says() {
    let mut grants = SEPARATE.map(|permission| grant(permission, &[permission])).to_vec();
    grants.push(grant("worker", &["read", "consume"]));
    grants.push(grant("deleter", &["append", "delete"]));
    grants.push(grant("scheduler", &["append", "schedule"]));
    grants
        .iter_mut()
        .filter(|grant| {
            ["consume", "lock", "schedule"].iter().any(|name| grant["allow"].to_string().contains(name))
        })
        .for_each(|grant| grant["allConsumers"] = true.into());
    let secured = SecuredCluster::start(1, &grants).await;
    let mut table = format!("| request | {} |\n|---|---|---|---|---|---|---|\n", SEPARATE.join(" | "));
    for (method, path) in all_requests(&secured).await {
        let uri = crate::http::with_variable(&path, if path.contains("{index}") { "0" } else { "x" });
        let uri = match (&*method, &*uri) {
            ("PUT", "/v1/schedules/x") => uri + "?config.cron=@yearly&config.entry.text=x",
            (_, "/v1/tables/x/row") => uri + "?key=k",
            _ => uri,
        };
        let status = async |subject: Option<&str>| {
            let token = subject.map(|subject| secured.token(subject));
            let response = send(secured.channel(), token.as_deref(), &method, &uri).await;
            match Status::from_header_map(response.headers()).map(|status| status.code()) {
                Some(tonic::Code::Unauthenticated) => 401,
                Some(tonic::Code::PermissionDenied) => 403,
                _ => response.status().as_u16(),
            }
        };
        assert_eq!((status(None).await, status(Some("stranger")).await), (401, 403), "{method} {path}");
        let mut cells = String::new();
        for permission in SEPARATE {
            cells.push_str(if status(Some(permission)).await == 403 { " |" } else { " yes |" });
        }
        if !cells.contains("yes") && status(Some("worker")).await != 403 {
            cells = " with `consume` | | with `read` | | | |".to_owned();
        }
        if cells == " | | | | | |" && status(Some("deleter")).await != 403 {
            cells = " | with `delete` | | | | |".to_owned();
        }
        if cells == " | | | | | |" && status(Some("scheduler")).await != 403 {
            cells = " | with `schedule` | | | | with `append` |".to_owned();
        }
        let row = format!("| `{}` |{cells}", format!("{method} {path}").trim());
        match path.starts_with("/synod.") && !path.starts_with("/synod.v1.") {
            true => assert_eq!(cells, " | | | | | |", "{row}"),
            false => writeln!(table, "{row}").unwrap(),
        }
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/process/remote/permissions.txt");
    if std::env::var_os("SYNOD_WRITE").is_some() {
        std::fs::write(path, &table).unwrap();
    } else {
        let reviewed = std::fs::read_to_string(path).unwrap();
        assert!(
            reviewed == table,
            "run `make fix`, and review {path} and docs/reference/remote-access.md\n{table}"
        );
    }
}

#[tokio::test]
async fn keys_sessions_and_consumers_belong_to_their_grant() {
    let secured = SecuredCluster::start(1, &[grant("bill", &ALL), grant("billing", &ALL)]).await;
    let (bill, billing, mut log) = (secured.token("bill"), secured.token("billing"), secured.log());
    let key = |key: &'static str| Some(Identity::Key(IdempotencyKey { key: key.into(), minted_at: None }));
    for (token, index) in [(&bill, 1), (&billing, 2), (&bill, 1)] {
        let appended =
            log.append(with_token(token, AppendRequest { identity: key("k"), ..entry("x") })).await;
        assert_eq!(appended.unwrap().get_ref().first_index, index);
    }
    let empty_key = log.append(with_token(&bill, AppendRequest { identity: key(""), ..entry("x") })).await;
    assert_eq!(failure(empty_key).reason(), Reason::Invalid);

    let session = log.open_session(with_token(&bill, OpenSessionRequest {})).await.unwrap().get_ref().session;
    let identity = Some(Identity::Session(SessionCall { session, sequence: 1, acknowledged: 0 }));
    let in_session = AppendRequest { identity, ..entry("x") };
    assert_eq!(
        failure(log.append(with_token(&billing, in_session.clone())).await).kind(),
        Reason::Forgotten.of(Resource::Session)
    );
    assert!(log.close_session(with_token(&billing, CloseSessionRequest { session })).await.is_err());
    assert_eq!(log.append(with_token(&bill, in_session)).await.unwrap().get_ref().first_index, 3);

    let mut consumers = ConsumersClient::new(secured.channel());
    let name = || "billing/mail".to_owned();
    let register = RegisterConsumerRequest { name: name(), ..Default::default() };
    consumers.register_consumer(with_token(&billing, register.clone())).await.unwrap();
    for denied in [
        failure(consumers.register_consumer(with_token(&bill, register)).await),
        failure(
            consumers
                .advance_consumer(with_token(&bill, AdvanceConsumerRequest { name: name(), index: 1 }))
                .await,
        ),
        failure(
            consumers
                .seek_consumer(with_token(&bill, SeekConsumerRequest { name: name(), index: Some(1) }))
                .await,
        ),
        failure(
            consumers
                .get_consumer(with_token(&bill, GetConsumerRequest { name: name(), consistency: None }))
                .await,
        ),
        failure(consumers.delete_consumer(with_token(&bill, DeleteConsumerRequest { name: name() })).await),
        failure(
            log.subscribe(with_token(
                &bill,
                SubscribeRequest { consumer: name(), query: None, end: None, ..Default::default() },
            ))
            .await,
        ),
    ] {
        assert_eq!(denied.reason(), Reason::PermissionDenied, "{denied:?}");
    }
    for (token, positions) in [(&bill, vec![]), (&billing, vec![0])] {
        let listed = consumers
            .list_consumers(with_token(token, ListConsumersRequest::default()))
            .await
            .unwrap()
            .into_inner();
        assert_eq!(listed.consumers.iter().map(|consumer| consumer.index).collect::<Vec<_>>(), positions);
    }
    let member = &secured.cluster.members[0];
    assert_eq!(member.metric(r#"synod_remote_denials_total{grant="bill",reason="PERMISSION_DENIED"}"#), 6);
    let logged = std::fs::read_to_string(member.log_file.as_ref().unwrap()).unwrap();
    assert!(logged.contains("(grant bill) may not use consumer") && !logged.contains(&bill), "{logged}");
}

#[tokio::test]
async fn remote_client_is_never_the_leader() {
    let secured = SecuredCluster::start(1, &[grant("app", &ALL), grant("writer", &["append"])]).await;
    let (app, mut log) = (secured.token("app"), secured.log());
    secured.cluster.leader().await;
    let roles = ClusterClient::new(secured.channel()).watch_role(with_token(&app, WatchRoleRequest {})).await;
    let role = roles.unwrap().get_mut().message().await.unwrap().unwrap();
    assert_eq!((role.leads, role.role(), role.remote), (false, Role::Follower, true));
    let fenced = AppendRequest { fence: Some(role.fencing_epoch), ..entry("x") };
    let conditional = AppendRequest { conditions: vec![Condition::last_index_is(0)], ..entry("x") };
    for (token, request) in [(&app, fenced), (&secured.token("writer"), conditional)] {
        let denied = failure(log.append(with_token(token, request.clone())).await);
        assert_eq!((denied.reason(), denied.outcome()), (Reason::PermissionDenied, Outcome::NotAppended));
        let streamed = tokio_stream::iter([AppendStreamRequest::new(1, 0, [request])]);
        let response =
            log.append_stream(with_token(token, streamed)).await.unwrap().get_mut().message().await;
        assert_eq!(response.unwrap().unwrap().outcomes[0].failure, Some(denied));
    }
    assert_eq!(secured.cluster.members[0].status().await.last_index, 0);
}

#[tokio::test]
async fn streams_end_with_their_permission() {
    let secured = SecuredCluster::start(1, &[grant("app", &ALL), grant("other", &ALL)]).await;
    let (app, other) = (secured.token("app"), secured.token("other"));
    let subscribe =
        SubscribeRequest { start: Some(Start::From(1)), query: None, end: None, ..Default::default() };
    let mut entries = secured.log().subscribe(with_token(&app, subscribe)).await.unwrap().into_inner();
    let mut unaffected = secured
        .log()
        .subscribe(with_token(
            &other,
            SubscribeRequest { start: Some(Start::From(1)), query: None, end: None, ..Default::default() },
        ))
        .await
        .unwrap()
        .into_inner();
    let events = send(secured.channel(), Some(&app), "GET", "/v1/entries/stream").await;
    let mut appends =
        secured.log().append_stream(with_token(&app, futures::stream::pending())).await.unwrap().into_inner();
    for stream in [&mut entries, &mut unaffected] {
        assert!(stream.message().await.unwrap().unwrap().entries.is_empty());
    }

    secured.set_grants(&[grant("app", &["append"]), grant("other", &ALL)]).await;
    secured.log().append(with_token(&app, entry("secret"))).await.unwrap();
    assert_eq!(stream_failure(&mut entries).await.reason(), Reason::PermissionDenied);
    let events = body_text(events).await;
    assert!(
        events.contains("event: failure")
            && events.contains("PERMISSION_DENIED")
            && !events.contains("secret"),
        "{events}"
    );
    assert_eq!(unaffected.message().await.unwrap().unwrap().entries.len(), 1);

    // An invalid file changes nothing, and a missing one removes every grant.
    secured.write("access.json", "{");
    let log_file = secured.cluster.members[0].log_file.as_ref().unwrap();
    until("the error is logged", || async {
        std::fs::read_to_string(log_file).unwrap().find("cannot load the access file").ok_or(())
    })
    .await;
    secured.log().append(with_token(&app, entry("still allowed"))).await.unwrap();
    std::fs::remove_file(secured.path("access.json")).unwrap();
    let ended = stream_failure(&mut appends).await;
    assert_eq!((ended.reason(), ended.outcome()), (Reason::PermissionDenied, Outcome::Unknown));
    assert_eq!(secured.denial_reason(&app).await, Reason::Unauthenticated.into());
}
