//! Consumers: durable named positions that hold back trimming (docs: reference/api.md, "Consumers").

use crate::common::append_numbers;
use crate::common::{Cluster, Member, binary, stderr, until};
use futures::TryStreamExt;
use serde_json::Value;
use synod_client::{Consistency, Consumer, ErrorKind, ReadOptions, Reason, RequestError, Resource};

async fn set_retention(cluster: &Cluster, entries: &str) {
    let output = cluster.members[0].admin(&["settings", "--retain-entries", entries]);
    assert!(output.status.success(), "{}", stderr(&output));
}

async fn first_index(member: &Member) -> u64 {
    member.client().consumers().list(Consistency::Sequential).await.unwrap().first_index
}

/// Appends until the log is trimmed past `index` at every member.
async fn append_until_trimmed_past(cluster: &Cluster, index: u64) {
    let client = cluster.members[0].client();
    until("the log is trimmed", || async {
        append_numbers(&client, 10).await;
        let mut first = Vec::new();
        for member in &cluster.members {
            first.push(first_index(member).await);
        }
        if first.iter().all(|first| *first > index) { Ok(()) } else { Err(first) }
    })
    .await;
}

fn reason<T: std::fmt::Debug>(outcome: Result<T, RequestError>) -> ErrorKind {
    outcome.unwrap_err().kind()
}

/// Name, position and lag of each consumer, none of which expires.
fn consumer_rows(consumers: &[Consumer]) -> Vec<(&str, u64, u64)> {
    assert!(consumers.iter().all(|consumer| consumer.expiry.is_none()), "{consumers:?}");
    consumers.iter().map(|consumer| (consumer.name.as_str(), consumer.index, consumer.lag)).collect()
}

/// docs: reference/api.md, "Consumers": a position is the same at every member and never moves back.
#[tokio::test(flavor = "multi_thread")]
async fn positions_are_durable_and_only_advance() {
    let mut cluster = Cluster::start_formed(3).await;
    append_numbers(&cluster.members[0].client(), 20).await;
    let consumers: Vec<_> = cluster.members.iter().map(|member| member.client().consumers()).collect();
    assert_eq!(consumers[0].register("b").await.unwrap(), 0);
    // Through another member, which may be behind: it finds what was acknowledged.
    assert_eq!(consumers[1].advance("b", 7).await.unwrap(), 7);
    assert_eq!(consumers[2].advance("b", 5).await.unwrap(), 7);
    assert_eq!(consumers[2].register("b").await.unwrap(), 7);
    assert_eq!(consumers[0].register_at("b", 9).await.unwrap(), 9);
    assert_eq!(consumers[1].register_at("a", 20).await.unwrap(), 20);
    for member in &mut cluster.members {
        member.kill();
    }
    for member in &mut cluster.members {
        member.start();
    }
    for member in &cluster.members {
        member.ready().await;
    }
    for consumers in &consumers {
        let list = consumers.list(Consistency::Linearizable).await.unwrap();
        assert_eq!(consumer_rows(&list.consumers), [("a", 20, 0), ("b", 9, 11)]);
        assert_eq!((list.first_index, list.last_index), (1, 20));
    }
    consumers[0].delete("a").await.unwrap();
    // A repeat, as after a lost response.
    consumers[1].delete("a").await.unwrap();
    let list = consumers[2].list(Consistency::Linearizable).await.unwrap();
    assert_eq!(consumer_rows(&list.consumers), [("b", 9, 11)]);
}

/// Invalid input never reaches the log, and each rejection has a reason (docs: reference/api.md).
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn rejections_have_reasons() {
    let cluster = Cluster::start_formed(1).await;
    let client = cluster.members[0].client();
    append_numbers(&client, 3).await;
    let consumers = client.consumers();
    let before = synod_client::wire::status(&client).await.unwrap().applied_slot;
    assert_eq!(reason(consumers.register("").await), Reason::Invalid.into());
    assert_eq!(reason(consumers.register("n".repeat(254)).await), Reason::Invalid.into());
    assert_eq!(reason(consumers.register("n".repeat(5_000)).await), Reason::TooLarge.of(Resource::Request));
    assert_eq!(synod_client::wire::status(&client).await.unwrap().applied_slot, before);
    // Only the log decides whether a consumer is registered.
    assert_eq!(reason(consumers.advance("x", 1).await), Reason::NotFound.of(Resource::Consumer));
    assert_eq!(consumers.register("n".repeat(253)).await.unwrap(), 0);
    let beyond = consumers.register_at("x", 4).await.unwrap_err();
    assert_eq!(beyond.kind(), Reason::BeyondTail.into());
    assert_eq!(beyond.tail, Some(3));
    let many = futures::future::join_all((1..1_024).map(|n| consumers.register(format!("c{n}")))).await;
    assert!(many.iter().all(Result::is_ok));
    let rejected = Reason::TooMany.of(Resource::Consumer);
    assert_eq!(reason(consumers.register("one more").await), rejected);
    assert_eq!(consumers.register("c1").await.unwrap(), 0);
}

/// docs: design/protocol.md, "Snapshots": the log is trimmed only as far as the slowest consumer allows.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn the_slowest_consumer_holds_back_the_trim() {
    let cluster = Cluster::start_formed(3).await;
    let client = cluster.members[0].client();
    let consumers = client.consumers();
    append_numbers(&client, 50).await;
    consumers.register_at("slow", 40).await.unwrap();
    consumers.register_at("fast", 50).await.unwrap();
    set_retention(&cluster, "16").await;
    for _ in 0..100 {
        append_numbers(&client, 10).await;
        consumers.advance("fast", client.tail(Consistency::Sequential).await.unwrap()).await.unwrap();
    }
    for member in &cluster.members {
        assert!(first_index(member).await <= 41, "trimmed past a consumer");
        let one = ReadOptions { limit: Some(1), ..ReadOptions::default() };
        let entries: Vec<_> = member.client().read(41, one).try_collect().await.unwrap();
        assert_eq!(entries[0].index, 41);
    }
    consumers.advance("slow", 900).await.unwrap();
    append_until_trimmed_past(&cluster, 50).await;
    assert!(first_index(&cluster.members[0]).await <= 901);
    let gone = consumers.register_at("late", 3).await.unwrap_err();
    assert_eq!(gone.kind(), Reason::Compacted.into());
    assert!(gone.first_index.unwrap() > 50 && gone.checkpoint.is_none());
    consumers.delete("slow").await.unwrap();
    consumers.delete("fast").await.unwrap();
    append_until_trimmed_past(&cluster, 901).await;
    // The consumer begins where the log does, though this member may learn of a trim
    // only during the registration.
    let begins = consumers.register("new").await.unwrap();
    assert!(begins > 900, "{begins}");
}

fn run(member: &Member, arguments: &[&str]) -> std::process::Output {
    binary().arg("consumer").args(arguments).arg("--socket").arg(&member.socket).output().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn cli_matches_the_api() {
    let cluster = Cluster::start_formed(1).await;
    let member = &cluster.members[0];
    append_numbers(&member.client(), 5).await;
    let output = |arguments: &[&str]| {
        let output = run(member, arguments);
        assert!(output.status.success(), "{arguments:?}: {}", stderr(&output));
        String::from_utf8(output.stdout).unwrap()
    };
    assert!(output(&["list"]).contains("No consumer"));
    assert_eq!(output(&["register", "billing"]), "0\n");
    assert_eq!(output(&["advance", "billing", "2"]), "2\n");
    let json = |text: String| serde_json::from_str::<Value>(&text).unwrap();
    assert_eq!(json(output(&["register", "mail", "--index", "5", "-o", "json"]))["index"], 5);
    let list = json(output(&["list", "-o", "json"]));
    assert_eq!(list["consumers"][0]["name"], "billing");
    assert_eq!((&list["consumers"][0]["lag"], &list["last_index"]), (&Value::from(3), &Value::from(5)));
    let text = output(&["list"]);
    assert!(text.contains("billing") && text.lines().all(|line| line.len() <= 80), "{text}");
    assert_eq!(output(&["seek", "billing", "1"]), "1\n");
    assert_eq!(output(&["register", "billing", "--expiry", "3600s"]), "1\n");
    let short = run(member, &["register", "billing", "--expiry", "9s"]);
    assert!(!short.status.success() && stderr(&short).contains("10 s"), "{}", stderr(&short));
    assert_eq!(
        json(output(&["get", "billing", "-o", "json"]))["consumer"],
        json(output(&["list", "-o", "json"]))["consumers"][0]
    );
    output(&["delete", "mail"]);
    let unknown = run(member, &["advance", "mail", "3"]);
    assert!(!unknown.status.success() && stderr(&unknown).contains("register it first"));
    for arguments in [&["consumer", "--help"][..], &["consumer", "register", "--help"]] {
        let help = binary().args(arguments).output().unwrap();
        let help = String::from_utf8(help.stdout).unwrap();
        assert!(help.contains("--help") && help.lines().all(|line| line.len() <= 80), "{help}");
    }
}
