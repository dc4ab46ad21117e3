//! What the default retention has removed, and what is lost, gives errors until somebody accepts it.

use super::*;

async fn truncate(log: &Log, index: u64) {
    log.age_until("the entry is removed", async || {
        log.client.bounds(Consistency::Linearizable).await.unwrap().first_index > index
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn rule_that_matches_nothing_hides_no_gap() {
    for rules in ["", "{types: [never-appended], keep: forever}"] {
        let log = Log::start(&format!("maxAge: 1h, rules: [{rules}]")).await;
        log.run("append --delay 1000d held");
        truncate(&log, log.append("click", &[]).await).await;
        assert_eq!(log.read(ReadOptions::default()).await, Err(Reason::Compacted), "{rules}");
        assert_eq!(
            log.read(ReadOptions { retained_only: true, ..ReadOptions::default() }).await,
            Ok(vec![1])
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn only_a_truncated_table_is_rejected_and_needs_its_loss_accepted() {
    let log = Log::start("maxAge: 1h, rules: [{category: config, truncate: true}]").await;
    let config = log.client.table("config");
    let error = config.put("theme", "dark", None).await.unwrap_err().to_string();
    assert!(error.contains("truncates") && error.contains("INVALID"), "{error}");
    truncate(&log, log.append("put", &["config:theme"]).await).await;

    log.set_retention("maxAge: 1h");
    assert_eq!(config.get("theme").await.unwrap_err().reason, Reason::Compacted);
    log.run("admin accept-loss --category config");
    assert!(config.get("theme").await.unwrap().is_none());
    config.put("theme", "dark", 0).await.unwrap();
    log.client.table("other").put("1", "new", 0).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn every_reader_of_an_abandoned_file_fails_until_the_loss_is_accepted() {
    let log = Log::start("rules: [{category: account, keep: forever}, {types: [job], keep: forever}]").await;
    let (account, queue) = (log.client.stream("account:1"), log.client.queue("jobs"));
    queue.create(Query::types(["job"])).await.unwrap();
    log.client.consumers().register("report").await.unwrap();
    log.append("job", &["account:1", "account:2"]).await;
    log.age_until("the entry is sealed", async || {
        let status = synod_client::wire::status(&log.client).await.unwrap();
        status.history.unwrap().sealed_through > 0 && status.trim_through > 0
    })
    .await;
    let later = log.append("job", &["account:1"]).await;
    log.cluster.kill(0).await.unwrap();
    let file = log.history_files().remove(0);
    std::fs::remove_file(&file).unwrap();
    log.cluster.restart(0).await.unwrap();
    until("the file is abandoned", || async {
        let output = log.try_run(&format!("admin abandon-file {}", file.file_name().unwrap().display()));
        output.status.success().then_some(()).ok_or(stderr(&output))
    })
    .await;

    let errors = [
        account.load().await.unwrap_err(),
        account.subscribe(Start::First).await.unwrap_err(),
        log.client.read(None, ReadOptions::default()).try_next().await.unwrap_err(),
        log.client.table("account").get("2").await.unwrap_err(),
        log.client.table("account").list("").await.unwrap_err(),
        log.client.subscribe(Start::Consumer("report".into())).await.unwrap_err(),
        queue.claim(1, Duration::ZERO).await.unwrap_err(),
    ];
    assert!(errors.iter().all(|error| error.reason == Reason::Compacted), "{errors:?}");
    assert_eq!(rejection(log.client.stream("account:2").append("again", 0).await), Reason::Compacted.into());
    assert!(stderr(&log.try_run("admin export --format parquet --to lake")).contains("COMPACTED"));
    log.run("admin export --format parquet --to partial --retained-only");

    log.run("admin accept-loss --lost-files");
    assert_eq!(log.load("account:1").await, [later]);
    assert_eq!(claim_one(&queue).await.entry.index, later);
    log.run("admin export --format parquet --to lake");
}
