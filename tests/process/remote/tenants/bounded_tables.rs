//! A hostile tenant fills each bounded table of the replicated state, and only that tenant is rejected.
//!
//! No table can be forgotten: a new field of the state, or a new constant in `limits`, fails a test,
//! until it has an attack or the reason why it needs none.

use super::*;
use crate::remote::SEPARATE;
use crate::remote::checkpoints::{client_of, save};
use serde_json::json;
use std::collections::BTreeSet;
use synod_log::limits;

/// The tables whose rows clients take.
#[derive(Clone, Copy, Debug)]
enum Table {
    Sessions,
    Consumers,
    Queues,
    RetryingJobs,
    DeadLetters,
    Locks,
    Schedules,
    Checkpoints,
    Machines,
    Deletions,
}

/// Each shared table, with the constant that bounds it.
const SHARED: [(Table, &str); 10] = [
    (Table::Sessions, "SESSION_ROWS"),
    (Table::Consumers, "CONSUMERS"),
    (Table::Queues, "QUEUES"),
    (Table::RetryingJobs, "QUEUE_RECORDS"),
    (Table::DeadLetters, "QUEUE_RECORDS"),
    (Table::Locks, "LOCK_RECORDS"),
    (Table::Schedules, "SCHEDULES"),
    (Table::Checkpoints, "CHECKPOINT_NAMES"),
    (Table::Machines, "CHECKPOINT_NAMES"),
    (Table::Deletions, "TOMBSTONES"),
];

/// The other constants, except for sizes in bytes, by the reason why no tenant can exhaust them for another.
const NOT_SHARED: [&str; 8] = [
    // They bound one request.
    "BATCH_ENTRIES CONDITIONS HEADERS REQUEST_HEADERS TAGS REQUEST_TAGS QUERY_ITEMS QUERY_TERMS PAGE_CANDIDATES",
    "SCAN_GROUPS SCAN_MATCHES JOBS_PER_REQUEST JOB_TIMEOUT QUEUE_DELAY QUEUE_LEASE LOCK_TTL CONSUMER_EXPIRY",
    "CLAIM_QUEUES SCAN_GROUP_MATCHES LOCK_FIRST_TTL REQUIRED_QUEUES",
    // It forgets its oldest rows, and a watch that needs them lists the locks again.
    "LOCK_CHANGES",
    // They bound one object, which belongs to one grant.
    "QUEUE_GUARANTEED_RECORDS QUEUE_OUTCOMES CLOCK_REWINDS QUEUE_QUERIES LOCK_WAITERS SESSION_WINDOW CHECKPOINTS",
    // Only administrators add rows.
    "GRANTS DISMISSED_SUCCESSORS MEMBERS ALPHA CONFIGURATIONS FORMER_RULES FLOORS",
    // The log evicts, merges or thins out the rows, and rejects no request.
    "CONFLICT_WINDOW SNAPSHOT_POINTS HISTORY_FILES TIMELINE_POINTS GAP_NAMES USED_CLAIMS DELETED_QUERIES",
    // No log gets near it.
    "COUNTER",
];

/// The same for the fields of the state.
const STATE_FIELDS: [&str; 4] = [
    // They have the tables of `SHARED`.
    "sessions consumers queues locks schedules checkpoints machines history deletion_shares",
    // Only administrators and members add rows.
    "released_timers configurations leaders demotions copies provenance hold_limits",
    // The log evicts or thins out the rows.
    "conflicts keys trimming timeline ages overhead chain",
    // They have a fixed size.
    "applied last_index stored_bytes log_time entry_time due_clock timers settings recoveries hasher archive",
];

#[test]
fn every_field_of_the_state_has_an_attack_or_needs_none() {
    let source =
        include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../log/src/state_machine/snapshot_format.rs"));
    let (_, rest) = source.split_once("struct StoredState<'a> {").unwrap();
    let (fields, _) = rest.split_once('}').unwrap();
    let declared: BTreeSet<_> =
        fields.lines().filter_map(|line| Some(line.trim().split_once(':')?.0)).collect();
    let listed: BTreeSet<_> = STATE_FIELDS.iter().flat_map(|names| names.split(' ')).collect();
    assert_eq!(declared, listed);
}

#[test]
fn every_limit_has_an_attack_or_needs_none() {
    let source = include_str!("../../../../sidecar/log/src/model/limits.rs");
    let declarations = source.lines().filter(|line| line.starts_with("pub"));
    let words = declarations.flat_map(|line| line.split(|c: char| !c.is_ascii_alphanumeric() && c != '_'));
    let is_constant =
        |word: &&str| word.starts_with(char::is_uppercase) && !word.contains(char::is_lowercase);
    let declared: BTreeSet<_> = words.filter(is_constant).filter(|name| !name.ends_with("_BYTES")).collect();
    let listed: BTreeSet<_> =
        NOT_SHARED.iter().flat_map(|names| names.split(' ')).chain(SHARED.map(|(_, name)| name)).collect();
    let different = Vec::from_iter(declared.symmetric_difference(&listed));
    assert!(different.is_empty(), "update SHARED or NOT_SHARED for {different:?}");
}

/// The size of the table of sessions in this test.
const SESSION_ROWS: usize = 400;
/// The jobs that fail in one step of an attack on the pool of rows.
const FAILED_JOBS: u32 = 1_000;

/// Lets the jobs of a new queue fail. A queue without rows does not reject requests, but stalls, which counts as a quota here.
async fn fail_jobs(tenant: &Tenant, name: String, action: settle_request::Action) -> Result<(), ErrorKind> {
    let config = Some(QueueConfig { query: of_type(&name), ..Default::default() });
    tenant
        .call::<()>("Queues/CreateQueue", CreateQueueRequest { name: name.clone(), config, after: None })
        .await
        .unwrap();
    let entries = vec![NewEntry { r#type: name.clone(), ..Default::default() }; FAILED_JOBS as usize];
    tenant.append(AppendRequest { entries, ..Default::default() }).await.unwrap();
    let claim = ClaimRequest { queues: vec![name.clone()], max: FAILED_JOBS, ..Default::default() };
    let jobs = tenant.call::<ClaimResponse>("Queues/Claim", claim).await.unwrap().jobs;
    let receipts = Vec::from_iter(jobs.iter().map(|job| job.receipt.clone()));
    tenant
        .call::<()>("Queues/Settle", SettleRequest { queue: name.clone(), receipts, action: Some(action) })
        .await
        .unwrap();
    let status = tenant
        .call::<GetQueueResponse>("Queues/GetQueue", GetQueueRequest { name, consistency: None })
        .await
        .unwrap();
    let is_stalled = !status.queue.unwrap().stalled.is_empty();
    assert_eq!(is_stalled, jobs.len() < FAILED_JOBS as usize);
    if is_stalled { Err(Reason::QuotaExceeded.into()) } else { Ok(()) }
}

impl Table {
    /// The number of requests that would fill it, and the reason with which it rejects one.
    fn bound(self) -> (usize, ErrorKind) {
        match self {
            Table::Sessions => (SESSION_ROWS, Reason::QuotaExceeded.of(Resource::Session)),
            Table::Consumers => (limits::CONSUMERS, Reason::TooMany.of(Resource::Consumer)),
            Table::Queues => (limits::QUEUES, Reason::TooMany.of(Resource::Queue)),
            Table::RetryingJobs | Table::DeadLetters => {
                (2 * limits::QUEUE_RECORDS / FAILED_JOBS as usize, Reason::QuotaExceeded.into())
            }
            Table::Locks => (limits::LOCK_RECORDS, Reason::TooMany.of(Resource::Lock)),
            Table::Schedules => (limits::SCHEDULES, Reason::TooMany.of(Resource::Schedule)),
            Table::Checkpoints | Table::Machines => {
                (limits::CHECKPOINT_NAMES, Reason::TooMany.of(Resource::Checkpoint))
            }
            Table::Deletions => (limits::TOMBSTONES as usize / limits::BATCH_ENTRIES, Reason::Invalid.into()),
        }
    }

    /// Sends a request that takes new rows.
    async fn take_rows(
        self,
        secured: &SecuredCluster,
        tenant: &Tenant,
        number: usize,
    ) -> Result<(), ErrorKind> {
        let name = tenant.own(&format!("{self:?}-{number}"));
        let outcome = match self {
            Table::Sessions => tenant.open_session().await.map(drop),
            Table::Consumers => tenant.register(&number.to_string()).await,
            Table::Queues => {
                let config = Some(QueueConfig { query: of_type("job"), ..Default::default() });
                tenant
                    .call::<()>("Queues/CreateQueue", CreateQueueRequest { name, config, after: None })
                    .await
            }
            Table::RetryingJobs => {
                let snooze =
                    settle_request::Release { delay: Some(synod_proto::duration(limits::QUEUE_DELAY)) };
                return fail_jobs(tenant, name, settle_request::Action::Release(snooze)).await;
            }
            Table::DeadLetters => {
                return fail_jobs(tenant, name, settle_request::Action::DeadLetter(Default::default())).await;
            }
            Table::Locks => tenant.acquire(name).await.map(drop),
            Table::Schedules => tenant.put_schedule(name, "@yearly", "tick").await,
            Table::Checkpoints => {
                return save(&client_of(secured, &tenant.name).checkpoints().named(&name), 0, "").await;
            }
            Table::Machines => {
                // The member registers the machine before its first instruction. Nothing is saved, so only that table grows.
                let request = FollowMachineRequest {
                    name,
                    replica: 1,
                    release: "one".into(),
                    applied: Some(0),
                    ..Default::default()
                };
                let mut client = machines_client::MachinesClient::new(tenant.channel.clone());
                let mut stream = client.follow_machine(tenant.request(request)).await.unwrap().into_inner();
                stream.message().await.map(drop).map_err(to_failure)
            }
            Table::Deletions => {
                // An idle consumer keeps the purge from freeing rows.
                tenant.register("idle").await.unwrap();
                let tombstone =
                    NewEntry { tags: vec![name], tombstone: Tombstone::Delete.into(), ..Default::default() };
                let entries = vec![tombstone; limits::BATCH_ENTRIES];
                tenant.append(AppendRequest { entries, ..Default::default() }).await.map(drop)
            }
        };
        outcome.map_err(|failure| failure.kind())
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn tenant_that_fills_a_table_is_the_only_one_rejected() {
    const PERCENT: usize = 2;
    let allow = [&SEPARATE[..], &["delete", "raw"]].concat();
    let mut grants = vec![grant("good", &allow)];
    for number in 0..SHARED.len() {
        let mut hostile = grant(&format!("hostile-{number}"), &allow);
        hostile["quota"] = json!({"rowsPercent": PERCENT});
        grants.push(hostile);
    }
    let secured = SecuredCluster::start(1, &grants).await;
    let output = secured.cluster.members[0].admin(&["settings", &format!("--session-rows={SESSION_ROWS}")]);
    assert!(output.status.success(), "{}", stderr(&output));
    let good = Tenant::connect(&secured, "good");
    for (number, (table, _)) in SHARED.into_iter().enumerate() {
        let hostile = Tenant::connect(&secured, &format!("hostile-{number}"));
        let ((capacity, expected), mut accepted) = (table.bound(), 0);
        let rejection = loop {
            match table.take_rows(&secured, &hostile, accepted).await {
                Ok(()) => accepted += 1,
                Err(reason) => break reason,
            }
            assert!(accepted <= capacity * PERCENT / 100, "{table:?}: a grant exceeds its share");
        };
        assert_eq!((rejection, accepted > 0), (expected, true), "{table:?}");
        assert_eq!(table.take_rows(&secured, &good, 0).await, Ok(()), "{table:?}");
    }
}
