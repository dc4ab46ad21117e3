//! A stream's version never returns to an earlier entry, and rewrites change no state.

use super::*;
use crate::history::random_bytes;
use crate::streams::with_key;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn stream_whose_recent_entries_expire_by_type_is_not_idle() {
    let log = Log::start("rules: [{category: cart, maxIdle: 24h}, {types: [viewed], maxAge: 10m}]").await;
    let added = log.append("added", &["cart:used"]).await;
    log.append("added", &["cart:left"]).await;
    log.age_until("the other cart has expired", async || {
        log.append("viewed", &["cart:used"]).await;
        log.advance(6 * HOUR).await;
        log.purge().await;
        log.load("cart:left").await.is_empty()
    })
    .await;
    assert_eq!(log.load("cart:used").await[0], added);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn rule_for_a_type_never_removes_the_head_of_a_kept_stream() {
    let log = Log::start("rules: [{category: order, keep: forever}, {category: role, keepLast: 1}, {types: [job], maxAge: 1h}]").await;
    let streams = ["order:1", "role:ada", "unruled:1"];
    let first = log.append("placed", &streams).await;
    let middle = log.append("job", &streams).await;
    let head = log.append("job", &streams).await;
    log.append("job", &["only:jobs"]).await;
    log.age_until("the jobs have expired", async || {
        log.load("only:jobs").await.is_empty() && log.load("order:1").await.len() < 3
    })
    .await;
    for _ in 0..2 {
        for (tag, state) in streams.into_iter().zip([&[first, head][..], &[head], &[first, head]]) {
            assert_eq!(log.load(tag).await, state, "{tag}");
            for stale in [0, first, middle] {
                conflict(log.client.stream(tag).append("stale", stale).await);
            }
        }
        assert_eq!(log.client.table("role").get("ada").await.unwrap().unwrap().version, head);
        log.purge().await;
    }
    for tag in streams {
        log.client.stream(tag).append("current", head).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn entry_that_the_log_keeps_for_another_reason_does_not_return_to_its_row() {
    let log = Log::start("rules: [{category: role, maxAge: 1h}, {types: [audited], keep: forever}]").await;
    log.client.queue("held").create(Query::types(["job"])).await.unwrap();
    log.append("admin", &["role:ada", "user:ada"]).await;
    log.append("audited", &["role:ada"]).await;
    log.append("job", &["role:ada"]).await;
    let revoked = log.append("revoked", &["role:ada"]).await;
    let roles = log.client.table("role");
    log.age_until("the row has expired", async || {
        roles.get("ada").await.unwrap().inspect(|row| assert_eq!(row.version, revoked)).is_none()
    })
    .await;
    log.set_retention("rules: [{category: role, keep: forever}]");
    for _ in 0..2 {
        assert!(roles.list("").await.unwrap().is_empty() && log.load("role:ada").await.is_empty());
        for stale in 1..=revoked {
            conflict(log.client.stream("role:ada").append("stale", stale).await);
        }
        log.purge().await;
    }
    assert_eq!(log.load("user:ada").await, [1]);
    roles.put("ada", "guest", 0).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn last_entries_and_retried_keys_are_the_same_before_and_after_a_purge() {
    let log = Log::start("").await;
    log.append("placed", &["order:1"]).await;
    let keyed = async || {
        log.client.stream("order:2").append_with(vec!["x".into()], 0, with_key("k")).await.unwrap().last_index
    };
    assert_eq!(keyed().await, 2);
    for _ in 0..3 {
        log.client.stream("order:2").delete(None).await.unwrap();
    }
    for _ in 0..2 {
        let options = SubscribeOptions {
            query: Some(Query::category("order")),
            until: Until::Tail,
            ..Default::default()
        };
        let mut last = log.client.subscribe_with(Start::Last(3), options).await.unwrap();
        assert_eq!(last.recv().await.unwrap().unwrap().index, 1);
        assert_eq!(keyed().await, 2);
        assert!(log.load("order:2").await.is_empty());
        log.purge().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn small_updates_of_rows_do_not_rewrite_a_large_file() {
    let log = Log::start("rules: [{category: order, keep: forever}, {category: profile, keepLast: 1}]").await;
    log.run("admin settings --seal-bytes=65536 --deduplication-window=0s");
    let profiles = log.client.table("profile");
    let entries = vec![profiles.entry("ada", "0"), NewEntry::new(random_bytes(900_000)).tag("order:1")];
    log.client.append_entries(entries, AppendOptions::default()).await.unwrap();
    log.age_until("the entries are sealed", async || !log.history_files().is_empty()).await;
    let large = log.history_files().remove(0);
    for _ in 0..3 {
        // Its removal shows that maintenance has run.
        let superseded = profiles.put("ada", "1", None).await.unwrap();
        let head = profiles.put("ada", "2", None).await.unwrap();
        log.age_until("a new file drops its old value", async || {
            !log.read(ReadOptions::default()).await.unwrap().contains(&superseded)
        })
        .await;
        assert_eq!(log.load("profile:ada").await, [head]);
    }
    assert!(large.exists());
}
