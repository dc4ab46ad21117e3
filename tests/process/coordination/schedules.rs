//! Schedules.

use super::*;
use futures::TryStreamExt;
use synod_client::{Entry, MissedTicks, NewEntry, ReadOptions, ScheduleConfig, Tombstone};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn invalid_schedule_is_rejected_by_name_and_changes_nothing() {
    let cluster = Cluster::start_formed(1).await;
    let client = connect(&cluster.members[0]);
    let valid = ScheduleConfig { time_zone: "Asia/Tokyo".into(), ..ScheduleConfig::new("* * * * * *", "x") };
    assert!(client.put_schedule("s", valid.clone()).await.unwrap());
    for cron in [
        "",
        "* * *",
        "61 * * * *",
        "*/0 * * * *",
        "0 0 30 2 *",
        "@reboot",
        "0\n0 * * *",
        "* * * * * * 2030",
        "\u{df} * * * *",
    ] {
        assert_invalid(client.put_schedule("s", ScheduleConfig::new(cron, "x")).await, "`cron`");
    }
    let zone = ScheduleConfig { time_zone: "../etc/passwd".into(), ..valid.clone() };
    assert_invalid(client.put_schedule("s", zone).await, "`time_zone`");
    for entry in [
        NewEntry::new(vec![0; 8_193]),
        NewEntry::new("x").delay(TIMEOUT),
        NewEntry::tombstone("a", Tombstone::Delete),
    ] {
        assert_invalid(client.put_schedule("s", ScheduleConfig::new("@daily", entry)).await, "`entry`");
    }
    for header in ["schedule", "tick", "synod.dead-letter"] {
        let forged = NewEntry::new("x").header(header, "1");
        assert_invalid(client.put_schedule("s", ScheduleConfig::new("@daily", forged.clone())).await, header);
        assert_eq!(
            rejection(client.append_entries(vec![forged], AppendOptions::default()).await),
            Reason::Invalid.into()
        );
    }
    assert_eq!(client.schedule("s", Linearizable).await.unwrap().config, valid);
    await_tick(&client, "s").await;
    client.delete_schedule("s").await.unwrap();
    assert_eq!(
        client.schedule("s", Linearizable).await.unwrap_err().kind(),
        Reason::NotFound.of(Resource::Schedule)
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn each_tick_is_appended_once_across_failovers() {
    let mut cluster = Cluster::start_formed(3).await;
    let client = connect(&cluster.members[0]);
    for round in 0..3 {
        let config = ScheduleConfig {
            missed: MissedTicks::All,
            ..ScheduleConfig::new("* * * * * *", round.to_string())
        };
        client.put_schedule("s", config).await.unwrap();
        await_tick(&client, "s").await;
        let leader = cluster.leader().await;
        cluster.members[leader].kill();
        await_tick(&connect(&cluster.members[(leader + 1) % 3]), "s").await;
        cluster.members[leader].start();
        cluster.members[leader].ready().await;
    }
    let entries: Vec<Entry> = client.read(1, ReadOptions::default()).try_collect().await.unwrap();
    let tick = |entry: &Entry| humantime::parse_rfc3339(&entry.headers["tick"]).unwrap();
    assert!(entries.len() >= 6 && entries.iter().all(|entry| entry.time >= Some(tick(entry))), "{entries:?}");
    assert!(entries.is_sorted_by(|a, b| tick(a) + Duration::from_secs(1) == tick(b)), "{entries:?}");
}
