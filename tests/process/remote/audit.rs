//! Who did it: the audit log, and the grant of an entry.

use super::*;
use crate::common::command;
use synod_proto::v1::RegisterConsumerRequest;
use synod_proto::v1::consumers_client::ConsumersClient;

async fn start() -> SecuredCluster {
    let mut secured = SecuredCluster::start(1, &[grant("app", &ALL), grant("reader", &["read"])]).await;
    let member = &mut secured.cluster.members[0];
    member.kill();
    std::fs::remove_file(member.log_file.as_ref().unwrap()).unwrap();
    member.extra.extend(["--log=synod::audit=info".into(), "--log-format=json".into()]);
    member.start();
    member.ready().await;
    secured
}

/// The events that have all fields of `pattern`.
fn events(secured: &SecuredCluster, pattern: &Value) -> Vec<Value> {
    let log = std::fs::read_to_string(secured.cluster.members[0].log_file.as_ref().unwrap()).unwrap();
    let matches =
        |event: &Value| pattern.as_object().unwrap().iter().all(|(name, value)| event[name] == *value);
    log.lines().filter_map(|line| serde_json::from_str(line).ok()).filter(matches).collect()
}

async fn register(secured: &SecuredCluster) {
    let request = RegisterConsumerRequest { name: "app/mailer".into(), ..Default::default() };
    ConsumersClient::new(secured.channel())
        .register_consumer(with_token(&secured.token("app"), request))
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn events_name_the_client_and_the_result_but_no_payload_or_token() {
    let secured = start().await;
    let (member, uid) = (&secured.cluster.members[0], rustix::process::getuid().as_raw());
    let synod = |arguments: &[&str]| {
        let output = command(&[arguments, &["--socket", member.socket.to_str().unwrap()]].concat());
        String::from_utf8(output.stdout).unwrap()
    };
    for token in [secured.token("app"), secured.token("reader"), secured.token("app") + "x"] {
        drop(secured.log().append(with_token(&token, entry("secret"))).await);
    }
    register(&secured).await;
    for arguments in [
        &["queue", "create", "q", "--all-entries"][..],
        &["queue", "delete", "q"],
        &["consumer", "delete", "app/mailer"],
    ] {
        synod(arguments);
    }
    member.admin(&["settings", "--retain-age=1h"]);
    member.admin(&["settings", "--session-rows=999999999"]);
    let all = json!(events(&secured, &json!({}))).to_string();
    for pattern in [
        json!({"event": "admin", "action": "LoadAccessFile", "result": "OK"}),
        json!({"event": "connection", "grant": "reader", "subject": "test/reader"}),
        json!({"event": "denial", "subject": "test/reader", "result": "PERMISSION_DENIED"}),
        json!({"event": "denial", "subject": null, "result": "UNAUTHENTICATED"}),
        json!({"event": "change", "action": "Consumers.RegisterConsumer", "subject": "test/app", "detail": "app/mailer"}),
        json!({"event": "change", "action": "Consumers.DeleteConsumer", "uid": uid, "result": "OK"}),
        json!({"event": "change", "action": "Queues.CreateQueue", "detail": "q", "result": "OK"}),
        json!({"event": "change", "action": "Queues.DeleteQueue", "detail": "q", "result": "OK"}),
        json!({"event": "admin", "action": "Admin.ChangeSettings", "uid": uid, "result": "OK"}),
        json!({"event": "admin", "action": "Admin.ChangeSettings", "result": "INVALID/SETTINGS"}),
    ] {
        let [event] = &events(&secured, &pattern)[..] else { panic!("not one {pattern} in {all}") };
        assert_eq!(event["address"].is_string(), pattern.get("subject").is_some(), "{event}");
    }
    // Every JWT begins like this.
    assert!(!all.contains("secret") && !all.contains("eyJ"), "{all}");

    synod(&["append", "own"]);
    assert_eq!(synod(&["read", "--show-grant"]), "1\tapp\t-\t-\tsecret\n2\t(local)\t-\t-\town\n");
    assert!(synod(&["read", "--to=1", "-o", "json"]).contains(r#""grant":"app""#));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn flood_of_denials_is_counted_and_hides_nothing_else() {
    const DENIALS: u64 = 500;
    let secured = start().await;
    let (mut log, token) = (secured.log(), secured.token("reader"));
    for _ in 0..DENIALS {
        log.append(with_token(&token, entry("denied"))).await.unwrap_err();
    }
    secured.denial_reason("invalid").await;
    register(&secured).await;
    secured.cluster.members[0].admin(&["settings", "--retain-age=1h"]);
    for pattern in [
        json!({"result": "UNAUTHENTICATED"}),
        json!({"event": "change"}),
        json!({"action": "Admin.ChangeSettings"}),
    ] {
        assert_eq!(events(&secured, &pattern).len(), 1, "{pattern}");
    }
    let lines = until("every denial is logged or counted", || async {
        let lines = events(&secured, &json!({"event": "denial", "grant": "reader"}));
        let count: u64 = lines.iter().map(|line| line["suppressed"].as_u64().unwrap_or(1)).sum();
        if count == DENIALS { Ok(lines) } else { Err(count) }
    })
    .await;
    assert!(lines.iter().any(|line| line["suppressed"].is_u64()));
}
