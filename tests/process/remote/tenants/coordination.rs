//! Locks, tables and schedules of several grants, and on a full disk.

use super::*;
use crate::coordination::await_tick;
use crate::history::await_metric;
use crate::streams::connect;
use serde_json::json;
use synod_client::Consistency::Linearizable;

const ALLOW: [&str; 5] = ["read", "append", "consume", "lock", "schedule"];
const EACH_SECOND: &str = "* * * * * *";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn grant_reaches_only_its_own_and_ticks_end_with_it() {
    let mut limited = grant("b", &ALLOW);
    limited["categories"] = json!({"read": ["b"], "append": ["b"]});
    let lab = Lab::start(1, &[grant("a", &ALLOW), limited.clone()]).await;
    let (a, b, local) = (lab.tenant("a", 0), lab.tenant("b", 0), connect(&lab.members()[0]));
    let name = || a.own("x");
    let token = a.acquire(name()).await.unwrap();
    a.put_schedule(name(), EACH_SECOND, "a:1").await.unwrap();
    let entries = vec![NewEntry { tags: vec!["b:1".into()], ..NewEntry::default() }];
    let get = |table: &str| GetRowsRequest { table: table.into(), keys: vec!["1".into()], consistency: None };
    let denied = [
        b.acquire(name()).await.map(drop),
        b.release(name()).await,
        b.call("Locks/RenewLock", RenewLockRequest { name: name(), token, ttl: None, value: None }).await,
        b.call("Locks/GetLock", GetLockRequest { name: name(), consistency: None }).await,
        b.call("Locks/WatchLock", WatchLockRequest { name: name() }).await,
        b.call(
            "Log/Append",
            AppendRequest { entries, lock: Some(LockToken { name: name(), token }), ..Default::default() },
        )
        .await,
        b.call("Locks/WatchLocks", WatchLocksRequest { prefix: "a/".into() }).await,
        b.call("Locks/ListLocks", ListLocksRequest { prefix: "a/".into(), ..Default::default() }).await,
        b.put_schedule(name(), EACH_SECOND, "b:1").await,
        b.put_schedule(b.own("x"), EACH_SECOND, "a:1").await,
        b.call("Schedules/GetSchedule", GetScheduleRequest { name: name(), consistency: None }).await,
        b.call("Schedules/DeleteSchedule", DeleteScheduleRequest { name: name() }).await,
        b.call("Tables/GetRows", get("a")).await,
        b.call("Tables/ListRows", ListRowsRequest { table: "a".into(), ..Default::default() }).await,
        b.call(
            "Tables/WatchTable",
            WatchTableRequest { table: "a".into(), after: Some(0), ..Default::default() },
        )
        .await,
    ];
    assert_eq!(denied.map(reason), [Reason::PermissionDenied.into(); 15]);
    b.call::<()>("Tables/GetRows", get("b")).await.unwrap();
    assert_eq!(b.call::<ListLocksResponse>("Locks/ListLocks", ()).await.unwrap().locks, []);
    assert_eq!(b.call::<ListSchedulesResponse>("Schedules/ListSchedules", ()).await.unwrap().schedules, []);
    await_tick(&local, &name()).await;
    assert_eq!(local.stream("a:1").load().await.unwrap().0[0].grant.as_deref(), Some("a"));

    b.put_schedule(b.own("x"), EACH_SECOND, "b:1").await.unwrap();
    lab.secured.set_grants(&[limited]).await;
    await_metric(&lab.members()[0], "synod_schedule_overdue_seconds", |overdue| overdue >= 2).await;
    await_tick(&local, "b/x").await;
    lab.grants(&["release", "a"]).await.unwrap();
    assert_eq!(
        (local.locks(Linearizable).await.unwrap().len(), local.schedules(Linearizable).await.unwrap().len()),
        (0, 1)
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn full_disk_keeps_locks_and_rows_and_delays_ticks() {
    let lab = Lab::start(1, &[grant("a", &ALLOW)]).await;
    let (a, local) = (lab.tenant("a", 0), connect(&lab.members()[0]));
    let retention = json!({"maxBytes": "1MiB", "rules": [{"category": "t", "keepLast": 1}]});
    crate::history::set_retention(&lab.secured.cluster, retention).await;
    a.register("hold").await.unwrap();
    let (table, token) = (local.table("t"), a.acquire(a.own("x")).await.unwrap());
    let version = table.put("k", "v", 0).await.unwrap();
    a.put_schedule(a.own("x"), EACH_SECOND, "ticks").await.unwrap();
    let filler = crate::common::mounts::Filler::new(&lab.members()[0].data_dir, RESERVE * 3 / 4);
    await_metric(&lab.members()[0], "synod_schedule_overdue_seconds", |overdue| overdue >= 2).await;

    assert_eq!(reason(a.put_schedule(a.own("y"), EACH_SECOND, "ticks").await), Reason::DiskFull.into());
    a.call::<()>("Locks/RenewLock", RenewLockRequest { name: a.own("x"), token, ttl: None, value: None })
        .await
        .unwrap();
    a.release(a.own("x")).await.unwrap();
    assert!(a.acquire(a.own("x")).await.unwrap() > token);
    assert!(table.put("k", "w", version).await.unwrap_err().to_string().contains("DISK_FULL"));
    assert_eq!(table.list("").await.unwrap()[0].version, version);
    table.delete("k", version).await.unwrap();
    assert_eq!(table.get("k").await.unwrap(), None);
    drop(filler);
    await_tick(&local, "a/x").await;
    await_metric(&lab.members()[0], "synod_schedule_overdue_seconds", |overdue| overdue == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn declared_schedule_outlives_the_grant_that_put_it_first() {
    use synod_proto::admin::v1::{JobDeclarations, admin_client::AdminClient};
    let lab = Lab::start(1, &[grant("a", &ALLOW)]).await;
    let (a, member) = (lab.tenant("a", 0), &lab.members()[0]);
    let config =
        ScheduleConfig { cron: EACH_SECOND.into(), entry: Some(NewEntry::default()), ..Default::default() };
    let put = PutScheduleRequest { name: a.own("x"), config: Some(config) };
    a.call::<()>("Schedules/PutSchedule", put.clone()).await.unwrap();
    let cluster_id = lab.secured.cluster.cluster_id.as_bytes().to_vec().into();
    let mut admin =
        AdminClient::new(synod_client::wire::channel(&member.data_dir.join("admin.sock")).unwrap());
    admin
        .apply_jobs(JobDeclarations { cluster_id, schedules: vec![put], ..Default::default() })
        .await
        .unwrap();
    lab.secured.set_grants(&[grant("b", &ALLOW)]).await;
    await_tick(&connect(member), "a/x").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn watch_of_all_locks_and_further_conditions_reveal_no_other_grant() {
    let mut limited = grant("b", &ALLOW);
    limited["categories"] = json!({"read": ["b"], "append": ["b"]});
    let lab = Lab::start(1, &[grant("a", &ALLOW), limited]).await;
    let (a, b) = (lab.tenant("a", 0), lab.tenant("b", 0));
    a.acquire(a.own("before")).await.unwrap();
    let mut request = tonic::Request::new(WatchLocksRequest::default());
    request.metadata_mut().insert("authorization", format!("Bearer {}", b.token).parse().unwrap());
    let mut watch =
        locks_client::LocksClient::new(b.channel.clone()).watch_locks(request).await.unwrap().into_inner();
    let mut changes = watch.message().await.unwrap().unwrap().changes;
    a.release(a.own("before")).await.unwrap();
    a.acquire(a.own("after")).await.unwrap();
    b.acquire(b.own("x")).await.unwrap();
    while changes.is_empty() {
        changes = watch.message().await.unwrap().unwrap().changes;
    }
    assert_eq!(Vec::from_iter(changes.into_iter().map(|change| change.lock.unwrap().name)), ["b/x"]);

    let absent = |tag: &str| Condition {
        fail_if: Some(Query { items: vec![QueryItem { tags: vec![tag.into()], ..Default::default() }] }),
        ..Condition::default()
    };
    let entries = vec![NewEntry { tags: vec!["b:1".into()], ..NewEntry::default() }];
    let probe =
        AppendRequest { entries, conditions: vec![absent("b:1"), absent("a:1")], ..Default::default() };
    assert_eq!(reason(b.call::<()>("Log/Append", probe).await), Reason::PermissionDenied.into());
}
