//! Locks, tables and schedules in a restored log.

use super::*;
use crate::coordination::{append_under, await_tick, lasting};
use crate::streams::{connect, rejection};
use std::time::Duration;
use synod_client::{Reason, Resource, ScheduleConfig};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn tokens_grow_and_rows_and_schedules_survive_a_restore() {
    let bucket = tempfile::tempdir().unwrap();
    let url = text(bucket.path());
    let source = start(1, &settings(url)).await;
    let client = connect(&source.members[0]);
    let held = client.lock("held").acquire(lasting("")).await.unwrap();
    client.put_schedule("ticks", ScheduleConfig::new("* * * * * *", "tick")).await.unwrap();
    let version = client.table("t").put("k", "restored", 0).await.unwrap();
    client.table("t").put("k", "lost", version).await.unwrap();
    let lost = client.lock("later").acquire(lasting("")).await.unwrap();
    flush(&source.members[0]).await;

    let restored = restore(url, &["--until-index", &version.to_string()]).await;
    let client = connect(&restored.members[0]);
    assert_eq!(
        rejection(append_under(&client, "held", held.token()).await),
        Reason::LeaseLost.of(Resource::Lock)
    );
    let acquire = async |name| client.lock(name).try_acquire(lasting(""), Duration::ZERO).await.unwrap();
    assert!(held.is_held() && acquire("held").await.is_none());
    assert!(acquire("later").await.unwrap().token() > lost.token() + 1);
    assert_eq!(client.table("t").get("k").await.unwrap().unwrap().value, "restored");
    client.table("t").put("k", "swapped", version).await.unwrap();
    await_tick(&client, "ticks").await;
}
