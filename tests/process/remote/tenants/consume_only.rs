//! What a grant without `append` writes to the log reaches no other tenant.

use super::*;
use crate::read_stream::batch_of;
use subscribe_request::Start;
use synod_client::machine::{ApplyError, Machine, Replica};

/// Appends a system entry: the record of a cancelled job that a new queue has no row for.
async fn cancel_first_entry(tenant: &Tenant) {
    let name = || tenant.own("jobs");
    tenant.create_queue(Some(0)).await.unwrap();
    tenant
        .call::<()>(
            "Queues/CancelJobs",
            CancelJobsRequest { queue: name(), indexes: vec![1], all_dead: false, ..Default::default() },
        )
        .await
        .unwrap();
    tenant
        .call::<()>("Queues/DeleteQueue", DeleteQueueRequest { name: name(), if_empty: false })
        .await
        .unwrap();
}

fn indexes(entries: &[Entry]) -> Vec<(u64, bool)> {
    entries.iter().map(|entry| (entry.index, entry.system)).collect()
}

#[tokio::test]
async fn system_entries_cannot_be_forged_and_reach_only_readers_that_ask() {
    let grants =
        [grant("app", &["read", "append", "raw", "schedule"]), grant("worker", &["read", "consume"])];
    let secured = SecuredCluster::start(1, &grants).await;
    let [app, worker] = ["app", "worker"].map(|name| Tenant::connect(&secured, name));
    app.append(append_of("job", 1)).await.unwrap();
    cancel_first_entry(&worker).await;
    app.append(append_of("job", 1)).await.unwrap();

    let (all, own) = ([(1, false), (2, true), (3, false)], [(1, false), (3, false)]);
    // Raw and other subscribers alternate, because they share a cache of pages.
    let readers = [
        (true, None, &all[..]),
        (false, None, &own),
        (true, None, &all),
        (false, of_type("synod.cancel"), &all[1..2]),
    ];
    for (raw, query, expected) in readers {
        let mode = if raw { ReadMode::Raw } else { ReadMode::Events }.into();
        let read = ReadRequest { from: 1, mode, query: query.clone(), ..Default::default() };
        assert_eq!(indexes(&app.call::<ReadResponse>("Log/Read", read).await.unwrap().entries), expected);
        let subscribe = SubscribeRequest { start: Some(Start::From(1)), mode, query, ..Default::default() };
        let mut messages = secured.log().subscribe(app.request(subscribe)).await.unwrap().into_inner();
        assert_eq!(indexes(&messages.message().await.unwrap().unwrap().entries), expected);
    }
    let batch = batch_of([ReadRequest { from: 1, ..Default::default() }]);
    let pages = app.call::<ReadStreamResponse>("Log/ReadStream", batch).await.unwrap().pages;
    assert_eq!(indexes(&pages[0].entries), own);
    assert_eq!(app.call::<ListTypesResponse>("Log/ListTypes", ()).await.unwrap().types, ["job"]);

    for forged in ["synod.cancel", "synod.retry", "synod.other"].map(|name| append_of(name, 0)) {
        let config = ScheduleConfig {
            cron: "@daily".into(),
            entry: forged.entries.first().cloned(),
            ..Default::default()
        };
        let schedule = PutScheduleRequest { name: app.own("forged"), config: Some(config) };
        assert_eq!(reason(app.call::<()>("Schedules/PutSchedule", schedule).await), Reason::Invalid.into());
        assert_eq!(reason(app.append(forged).await), Reason::Invalid.into());
    }
}

#[tokio::test]
async fn requests_and_system_entries_are_trimmed_but_expire_no_entry() {
    let secured =
        SecuredCluster::start(1, &[grant("app", &ALL), grant("worker", &["read", "consume"])]).await;
    let [app, worker] = ["app", "worker"].map(|name| Tenant::connect(&secured, name));
    let member = &secured.cluster.members[0];
    let output =
        member.admin(&["settings", "--retain-bytes=1KiB", "--retain-entries=2", "--seal-bytes=4096"]);
    assert!(output.status.success(), "{}", stderr(&output));
    app.append(append_of("job", 1)).await.unwrap();
    for _ in 0..2 {
        let written = member.status().await.applied_slot;
        until("the slots are trimmed", || async {
            cancel_first_entry(&worker).await;
            (member.status().await.trim_through > written).then_some(()).ok_or(())
        })
        .await;
    }
    let read = ReadRequest { from: 1, ..Default::default() };
    assert_eq!(indexes(&app.call::<ReadResponse>("Log/Read", read).await.unwrap().entries), [(1, false)]);
}

/// Counts its entries.
struct Counter(u8);

impl Machine for Counter {
    type Output = ();

    fn apply(&mut self, _: &synod_client::Entry) -> Result<(), ApplyError> {
        self.0 += 1;
        Ok(())
    }

    fn snapshot(&self) -> Vec<u8> {
        vec![self.0]
    }

    fn restore(&mut self, state: &[u8]) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        self.0 = state[0];
        Ok(())
    }
}

#[tokio::test]
async fn replica_skips_system_entries() {
    let secured = SecuredCluster::start(1, &[grant("app", &ALL)]).await;
    let replica = Replica::start(secured.cluster.members[0].client(), Counter(0)).await.unwrap();
    let app = Tenant::connect(&secured, "app");
    app.append(append_of("job", 1)).await.unwrap();
    cancel_first_entry(&app).await;
    assert_eq!(replica.query(|counter| counter.0).await.unwrap(), 1);
}
