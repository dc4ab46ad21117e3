//! A hostile tenant sends every RPC of the API's descriptor, with each permission and in each [`Shape`], while a well-behaved
//! one appends, subscribes and works.

use super::messages::{Api, Possessions, Shape, VARIANTS};
use super::*;
use crate::random_calls::Raw;
use crate::remote::SEPARATE;
use bytes::Bytes;
use futures::StreamExt;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tonic::Streaming;

const SHAPES: [Shape; 4] = [Shape::Failing, Shape::Repeated, Shape::Maximal, Shape::Valid];
/// Hostile requests in flight.
const CONCURRENCY: usize = 24;
/// A flood ends once it has sent twice the volume.
const MAX_FLOOD_BYTES: usize = (2 * VOLUME_MIB as usize) << 20;
/// The most that one round of the well-behaved tenant writes, in bytes.
const ROUND_BYTES: u64 = 4 << 10;

/// The well-behaved grant first, then one for each permission, and one with all.
fn grants() -> Vec<Value> {
    let single = SEPARATE.map(|permission| grant(permission, &[permission]));
    [&[grant("good", &SEPARATE)], &single[..], &[grant("all", &[&SEPARATE[..], &["delete", "raw"]].concat())]]
        .concat()
}

/// What a new instance of a well-behaved application does. It needs a row in each table.
pub(super) async fn work(good: &Tenant) -> Outcome<()> {
    let session = good.open_session().await?;
    let round = async {
        good.register("view").await?;
        good.acquire(good.own("lock")).await?;
        let mut events = good.subscribe(subscribe_request::Start::Now(Now {})).await?;
        let identity =
            append_request::Identity::Session(SessionCall { session, sequence: 1, acknowledged: 0 });
        let index =
            good.append(AppendRequest { identity: Some(identity), ..append_of("job", 10) }).await?.last_index;
        while events
            .message()
            .await
            .map_err(to_failure)?
            .unwrap()
            .entries
            .iter()
            .all(|entry| entry.index != index)
        {}
        good.create_queue(Some(index - 1)).await?;
        let jobs = good.claim(1).await?;
        assert_eq!(jobs.len(), 1);
        good.append(good.result(&jobs, 10)).await.map(drop)
    };
    let results = [
        round.await,
        good.release(good.own("lock")).await,
        good.call("Queues/DeleteQueue", DeleteQueueRequest { name: good.own("jobs"), if_empty: false }).await,
        good.call("Consumers/DeleteConsumer", DeleteConsumerRequest { name: good.own("view") }).await,
        good.call("Log/CloseSession", CloseSessionRequest { session }).await,
    ];
    results.into_iter().collect()
}

struct Attack {
    lab: Lab,
    api: Api,
    good: Tenant,
    /// Requests in a flood.
    requests: u64,
    /// For each RPC: the grants that may send it, and the reasons that they got.
    seen: BTreeMap<String, (BTreeSet<String>, BTreeSet<&'static str>)>,
}

impl Attack {
    async fn start(members: usize, volume_mib: u64, requests: u64) -> Attack {
        let lab = Lab::with_volumes(members, volume_mib, &grants()).await;
        Attack { good: lab.tenant("good", 0), lab, api: Api::new(), requests, seen: BTreeMap::new() }
    }

    fn connect(&self, grant: &str) -> Vec<Tenant> {
        (0..self.lab.members().len()).map(|member| self.lab.tenant(grant, member)).collect()
    }

    /// Sends a request. A stream of responses is left open after its first message.
    async fn send(
        &self,
        tenant: &Tenant,
        path: &str,
        messages: Vec<Bytes>,
    ) -> Outcome<Option<Streaming<Bytes>>> {
        let mut grpc = tonic::client::Grpc::new(tenant.channel.clone()).max_decoding_message_size(usize::MAX);
        grpc.ready().await.map_err(|error| Failure::new(Reason::Transport, error.to_string()))?;
        let request = tenant.request(futures::stream::iter(messages));
        let mut responses =
            grpc.streaming(request, path.parse().unwrap(), Raw).await.map_err(to_failure)?.into_inner();
        let method = &self.api.rpcs[path];
        while let Some(response) = responses.message().await.map_err(to_failure)? {
            if path.ends_with("/ReadStream")
                && let Some(failure) = ReadStreamResponse::decode(response).unwrap().failure
            {
                return Err(failure.into());
            }
            if method.server_streaming() && !method.client_streaming() {
                return Ok(Some(responses));
            }
        }
        Ok(None)
    }

    /// Gives the tenant a session, a consumer, a checkpoint, a lock, a schedule and leased jobs, where its permissions allow that.
    async fn equip(&self, tenant: &Tenant) -> Possessions {
        let mut has = Possessions { grant: tenant.name.clone(), ..Possessions::default() };
        let worker = if tenant.name == "all" { tenant } else { &self.good };
        worker.create_queue(Some(0)).await.unwrap();
        let entries = vec![append_of("job", 10).entries.remove(0); 2 * VARIANTS as usize];
        has.last_index =
            self.good.append(AppendRequest { entries, ..AppendRequest::default() }).await.unwrap().last_index;
        has.position =
            self.good.call::<TailResponse>("Log/Tail", TailRequest::default()).await.unwrap().position;
        has.receipts =
            worker.claim(VARIANTS as u32).await.unwrap().into_iter().map(|job| job.receipt).collect();
        self.good
            .call::<()>(
                "Queues/DeleteQueue",
                DeleteQueueRequest { name: self.good.own("jobs"), if_empty: false },
            )
            .await
            .unwrap();
        has.session = tenant.open_session().await.unwrap_or(1);
        has.token = tenant.acquire(tenant.own("jobs")).await.unwrap_or(1);
        for path in [
            "/synod.v1.Consumers/RegisterConsumer",
            "/synod.v1.Checkpoints/SaveCheckpoint",
            "/synod.v1.Schedules/PutSchedule",
        ] {
            drop(self.send(tenant, path, self.api.request(path, Shape::Valid, 0, &has)).await);
        }
        has
    }

    /// Opens the stream of a replica, if the RPC needs one or its machine, and the tenant's permissions allow that.
    async fn open_replica(&self, tenant: &Tenant, has: &Possessions, path: &str) -> Option<Streaming<Bytes>> {
        const FOLLOW: &str = "/synod.v1.Machines/FollowMachine";
        if !path.ends_with("/ReportReplica") && !path.ends_with("/UpdateMachine") {
            return None;
        }
        self.send(tenant, FOLLOW, self.api.request(FOLLOW, Shape::Valid, 0, has)).await.ok().flatten()
    }

    /// The RPCs that the tenant's grant allows.
    async fn allowed(&mut self, tenant: &Tenant) -> Vec<String> {
        let (has, mut allowed) = (self.equip(tenant).await, Vec::new());
        for path in self.api.rpcs.keys() {
            let outcome = self.send(tenant, path, self.api.request(path, Shape::Valid, 0, &has)).await;
            // Once a flood has made retention remove entries, a table without a rule is read and then reported as COMPACTED.
            if outcome.is_ok() && path.starts_with("/synod.v1.Tables/") {
                self.seen.entry(path.clone()).or_default().1.insert("OK");
            }
            if !outcome.is_err_and(|failure| failure.reason() == Reason::PermissionDenied) {
                allowed.push(path.clone());
            }
        }
        self.lab.grants(&["release", &tenant.name, "--force"]).await.unwrap();
        allowed
    }

    /// Floods one RPC beside the well-behaved tenant. Returns whether that one still makes progress afterwards.
    async fn flood(&mut self, tenants: &[Tenant], has: &Possessions, path: &str, shape: Shape) -> bool {
        let what = format!("{shape:?} {path} by {}", has.grant);
        let before = (shape == Shape::Failing).then(|| self.lab.stored_bytes());
        let (mut sent, mut rounds, is_over) = (0, 0, Cell::new(false));
        let requests = (0..self.requests)
            .map(|number| self.api.request(path, shape, number, has))
            .take_while(|messages| {
                sent += messages.iter().map(Bytes::len).sum::<usize>();
                sent < MAX_FLOOD_BYTES
            });
        let hostile = async {
            let sends = requests
                .zip(tenants.iter().cycle())
                .map(|(messages, tenant)| self.send(tenant, path, messages));
            let outcomes: Vec<_> = futures::stream::iter(sends).buffer_unordered(CONCURRENCY).collect().await;
            is_over.set(true);
            outcomes
        };
        // The last round starts after the flood, while its streams are still open.
        let good = async {
            loop {
                let (is_last, result) = (is_over.get(), work(&self.good).await);
                rounds += 1;
                assert!(
                    result.as_ref().err().is_none_or(|failure| is_retryable(failure)),
                    "{what}: {result:?}"
                );
                match result {
                    result if is_last => return result,
                    Ok(()) => {}
                    Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
                }
            }
        };
        let (outcomes, result) = tokio::join!(hostile, good);
        self.lab.assert_no_exit();
        if let Some(before) = before {
            // An append may take a slot for its session, but not for its entries.
            let (stored, allowed) =
                (self.lab.stored_bytes() - before, sent as u64 / 20 + rounds * ROUND_BYTES);
            let creates = sent == 0 && outcomes.iter().any(Result::is_ok);
            assert!(creates || stored <= allowed, "{what}: {stored} bytes were stored of {sent}");
        }
        let (grants, reasons) = self.seen.entry(path.to_owned()).or_default();
        grants.insert(has.grant.clone());
        reasons.extend(
            outcomes.iter().map(|outcome| outcome.as_ref().map_or_else(|f| f.reason().word(), |_| "OK")),
        );
        result
            .inspect_err(|failure| println!("{what}: the other tenant waits on {}", failure.reason().word()))
            .is_ok()
    }

    /// Revokes and releases the grant, which must be enough for the other tenant, and then restores it.
    async fn revoke(&mut self, name: &str) {
        let others: Vec<_> = grants().into_iter().filter(|grant| grant["name"] != name).collect();
        self.lab.secured.set_grants(&others).await;
        self.lab.grants(&["release", name]).await.unwrap();
        until("the other tenant makes progress", || work(&self.good)).await;
        self.lab.secured.set_grants(&grants()).await;
        self.lab.assert_no_exit();
    }

    async fn with_free_space(&mut self, grant: &str) {
        for path in self.allowed(&self.lab.tenant(grant, 0)).await {
            let tenants = self.connect(grant);
            let (has, mut makes_progress) = (self.equip(&tenants[0]).await, true);
            let replica = self.open_replica(&tenants[0], &has, &path).await;
            for shape in SHAPES {
                makes_progress &= self.flood(&tenants, &has, &path, shape).await;
            }
            drop(replica);
            match makes_progress {
                true => drop(self.lab.grants(&["release", grant, "--force"]).await.unwrap()),
                false => self.revoke(grant).await,
            }
        }
    }

    async fn trim_points(&self) -> Vec<u64> {
        let members = self.lab.members().iter();
        futures::future::join_all(members.map(async |member| member.status().await.trim_through)).await
    }

    /// Fills the disks. Returns the trim points from before, since any later trim may have freed space.
    async fn fill(&mut self, tenants: &[Tenant]) -> Vec<u64> {
        let (trim_points, writers) = (self.trim_points().await, tenants.iter().cycle().take(CONCURRENCY));
        futures::future::join_all(writers.map(|tenant| tenant.fill("", 500 << 10))).await;
        self.lab.assert_no_exit();
        trim_points
    }

    /// The tenant fills the disk behind a consumer of its own, and then attacks the reserve.
    async fn with_a_full_disk(&mut self) {
        let tenants = self.connect("all");
        let mut paths = self.allowed(&tenants[0]).await;
        // What it deletes, it cannot create again.
        paths.sort_by_key(|path| ["Delete", "Close"].iter().any(|verb| path.contains(verb)));
        let has = self.equip(&tenants[0]).await;
        tenants[0].register("hold").await.unwrap();
        let (mut trim_points, mut stored) = (self.fill(&tenants).await, 0);
        for path in paths {
            for shape in SHAPES {
                stored += loop {
                    let before = self.lab.stored_bytes();
                    self.flood(&tenants, &has, &path, shape).await;
                    if self.trim_points().await == trim_points {
                        break self.lab.stored_bytes() - before;
                    }
                    // A seal that lacked space has succeeded after all, so the disk may not have been full.
                    trim_points = self.fill(&tenants).await;
                };
            }
        }
        assert!(stored < RESERVE / 3, "{stored} bytes were written to a full disk");
        self.revoke("all").await;
    }

    /// Prints what was covered. Fails if the requests for some RPC never got past its validation.
    fn report(&self) {
        for (path, (grants, reasons)) in &self.seen {
            println!("{path}: {grants:?}: {reasons:?}");
        }
        for path in self.api.rpcs.keys().filter(|path| path.starts_with("/synod.v1.")) {
            let has_succeeded = self.seen.get(path).is_some_and(|(_, reasons)| reasons.contains("OK"));
            assert!(has_succeeded, "no request for {path} was valid: add its fields to messages.rs");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: process"]
async fn short_floods_stop_no_other_tenant() {
    let mut attack = Attack::start(1, super::VOLUME_MIB, VARIANTS + 2).await;
    attack.with_free_space("all").await;
    attack.report();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn floods_with_each_permission_stop_no_other_tenant() {
    // A checkpoint is saved only while twice the reserve is free, beside what the earlier floods have left.
    let mut attack = Attack::start(3, 2 * super::VOLUME_MIB, 200).await;
    for grant in SEPARATE.into_iter().chain(["all"]) {
        attack.with_free_space(grant).await;
    }
    attack.report();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "suite: streams"]
async fn floods_leave_the_reserve_of_a_full_disk() {
    Attack::start(3, super::VOLUME_MIB, 400).await.with_a_full_disk().await;
}
