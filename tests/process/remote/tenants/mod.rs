//! Isolation between grants, on small volumes and with small tables: no client stops the log for the others, and every bound
//! has a way out.

mod bounded_tables;
mod bounds;
mod categories;
mod collisions;
mod consume_only;
mod coordination;
mod expensive;
mod hostile;
mod leases;
mod messages;
mod queue_owners;
mod special_names;

use super::{ALL, SecuredCluster, grant, with_token};
use crate::common::mounts::Mounts;
use crate::common::{Member, TIMEOUT, command, stderr, until};
use prost::Message;
use ring::rand::{SecureRandom, SystemRandom};
use serde_json::Value;
use synod_proto::ErrorKind;
use synod_proto::v1::*;
use tonic::transport::Channel;
use tonic::{Request, Status};

const VOLUME_MIB: u64 = 48;
/// The default for such a volume, in bytes.
const RESERVE: u64 = 16 << 20;

type Outcome<T> = Result<T, Box<Failure>>;

struct Lab {
    secured: SecuredCluster,
    _mounts: Mounts,
}

impl Lab {
    async fn start(count: usize, grants: &[Value]) -> Lab {
        Lab::with_volumes(count, VOLUME_MIB, grants).await
    }

    async fn with_volumes(count: usize, mebibytes: u64, grants: &[Value]) -> Lab {
        let mounts = Mounts::new();
        let prepare = |member: &mut Member| {
            member.data_dir = mounts.mount_tmpfs(&member.data_dir, mebibytes);
            member.extra.extend(["--max-subscriptions=8".to_owned(), format!("--disk-reserve={RESERVE}")]);
        };
        let lab =
            Lab { secured: SecuredCluster::start_prepared(count, 0, grants, prepare).await, _mounts: mounts };
        // Recent keys hold back retention for the length of the window, whoever has sent them.
        let settings = ["settings", "--retain-bytes=1MiB", "--session-rows=64", "--deduplication-window=0s"];
        let output = lab.members()[0].admin(&settings);
        assert!(output.status.success(), "{}", stderr(&output));
        lab
    }

    fn members(&self) -> &[Member] {
        &self.secured.cluster.members
    }

    fn tenant(&self, name: &str, member: usize) -> Tenant {
        Tenant {
            name: name.to_owned(),
            token: self.secured.token(name),
            channel: self.secured.channel_to(member),
        }
    }

    /// Runs `synod admin grants` at the leader.
    async fn grants(&self, arguments: &[&str]) -> Result<Value, String> {
        let dir =
            format!("--data-dir={}", self.members()[self.secured.cluster.leader().await].data_dir.display());
        let output = command(&[&["admin", "grants"], arguments, &[&dir, "-o", "json"]].concat());
        if output.status.success() {
            Ok(serde_json::from_slice(&output.stdout).unwrap())
        } else {
            Err(stderr(&output))
        }
    }

    fn stored_bytes(&self) -> u64 {
        self.members().iter().map(|member| member.metric("synod_stored_bytes_total")).max().unwrap()
    }

    fn assert_no_exit(&mut self) {
        for member in &mut self.secured.cluster.members {
            assert!(!member.has_ended(), "{} has exited: {:?}", member.name, member.log_tail());
        }
    }
}

/// A client with one grant, at one member. It does not retry.
#[derive(Clone)]
struct Tenant {
    name: String,
    token: String,
    channel: Channel,
}

fn to_failure(status: Status) -> Box<Failure> {
    Box::new(
        Failure::from_status(&status).unwrap_or_else(|| Failure::new(Reason::Transport, status.to_string())),
    )
}

fn of_type(name: &str) -> Option<Query> {
    Some(Query { items: vec![QueryItem { types: vec![name.to_owned()], ..Default::default() }] })
}

fn append_of(r#type: &str, bytes: usize) -> AppendRequest {
    // Random, or history files would compress it, and no disk would fill.
    let mut payload = vec![0; bytes];
    SystemRandom::new().fill(&mut payload).unwrap();
    let entry = NewEntry { payload: payload.into(), r#type: r#type.to_owned(), ..NewEntry::default() };
    AppendRequest { entries: vec![entry], ..AppendRequest::default() }
}

impl Tenant {
    fn connect(secured: &SecuredCluster, name: &str) -> Tenant {
        Tenant { name: name.to_owned(), token: secured.token(name), channel: secured.channel() }
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = with_token(&self.token, message);
        request.set_timeout(TIMEOUT / 4);
        request
    }

    async fn call<A: Message + Default + 'static>(
        &self,
        rpc: &str,
        message: impl Message + 'static,
    ) -> Outcome<A> {
        let mut grpc = tonic::client::Grpc::new(self.channel.clone());
        grpc.ready().await.map_err(|error| Failure::new(Reason::Transport, error.to_string()))?;
        let (path, codec) =
            (format!("/synod.v1.{rpc}").try_into().unwrap(), tonic_prost::ProstCodec::default());
        Ok(grpc.unary(self.request(message), path, codec).await.map_err(to_failure)?.into_inner())
    }

    /// The name of its consumer, queue or checkpoint.
    fn own(&self, name: &str) -> String {
        format!("{}/{name}", self.name)
    }

    async fn append(&self, request: AppendRequest) -> Outcome<AppendResponse> {
        self.call("Log/Append", request).await
    }

    /// Appends entries of this type until the disk is full. Returns their number, and the last error.
    async fn fill(&self, r#type: &str, bytes: usize) -> (u64, Box<Failure>) {
        let mut count = 0;
        loop {
            match self.append(append_of(r#type, bytes)).await {
                Ok(_) => count += 1,
                // A member whose disk alone is full sends its clients to another, and this one cannot move.
                Err(failure) if matches!(failure.reason(), Reason::DiskFull | Reason::Behind) => {
                    return (count, failure);
                }
                Err(failure) => {
                    assert!(is_retryable(&failure), "{failure:?}");
                    tokio::time::sleep(TIMEOUT / 300).await;
                }
            }
        }
    }

    async fn open_session(&self) -> Outcome<u64> {
        Ok(self.call::<OpenSessionResponse>("Log/OpenSession", OpenSessionRequest {}).await?.session)
    }

    async fn register(&self, name: &str) -> Outcome<()> {
        self.call(
            "Consumers/RegisterConsumer",
            RegisterConsumerRequest { name: self.own(name), index: None, expiry: None },
        )
        .await
    }

    /// Creates the queue `jobs` of the entries with the type `job`.
    async fn create_queue(&self, after: Option<u64>) -> Outcome<()> {
        let config = Some(QueueConfig { query: of_type("job"), ..QueueConfig::default() });
        self.call("Queues/CreateQueue", CreateQueueRequest { name: self.own("jobs"), config, after }).await
    }

    async fn claim(&self, max: u32) -> Outcome<Vec<Job>> {
        let request = ClaimRequest {
            queues: vec![self.own("jobs")],
            max,
            wait: Some(synod_proto::duration(TIMEOUT / 60)),
            ..ClaimRequest::default()
        };
        Ok(self.call::<ClaimResponse>("Queues/Claim", request).await?.jobs)
    }

    /// Returns the token of a lock, which it holds for the default TTL.
    async fn acquire_briefly(&self, name: String) -> Outcome<u64> {
        let request = AcquireLockRequest { name, holder: "holder".into(), ..AcquireLockRequest::default() };
        Ok(self.call::<AcquireLockResponse>("Locks/AcquireLock", request).await?.lock.unwrap().token)
    }

    /// Returns the token of a lock, which it holds for an hour.
    async fn acquire(&self, name: String) -> Outcome<u64> {
        let (token, ttl) =
            (self.acquire_briefly(name.clone()).await?, Some(synod_proto::duration(TIMEOUT * 60)));
        self.call::<()>("Locks/RenewLock", RenewLockRequest { name, token, ttl, value: None }).await?;
        Ok(token)
    }

    async fn release(&self, name: String) -> Outcome<()> {
        self.call("Locks/ReleaseLock", ReleaseLockRequest { name, token: 0, holder: "holder".into() }).await
    }

    async fn put_schedule(&self, name: String, cron: &str, tag: &str) -> Outcome<()> {
        let entry = Some(NewEntry { tags: vec![tag.into()], ..NewEntry::default() });
        let config = Some(ScheduleConfig { cron: cron.into(), entry, ..ScheduleConfig::default() });
        self.call("Schedules/PutSchedule", PutScheduleRequest { name, config }).await
    }

    /// An append that completes these jobs.
    fn result(&self, jobs: &[Job], bytes: usize) -> AppendRequest {
        let receipts = jobs.iter().map(|job| job.receipt.clone()).collect();
        AppendRequest {
            ack: Some(Acknowledgement { queue: self.own("jobs"), receipts, keep_leases: false }),
            ..append_of("result", bytes)
        }
    }

    async fn subscribe(
        &self,
        start: subscribe_request::Start,
    ) -> Outcome<tonic::Streaming<SubscribeResponse>> {
        self.subscribe_with(SubscribeRequest { start: Some(start), ..SubscribeRequest::default() }).await
    }

    async fn subscribe_as(&self, consumer: &str) -> Outcome<tonic::Streaming<SubscribeResponse>> {
        self.subscribe_with(SubscribeRequest { consumer: self.own(consumer), ..SubscribeRequest::default() })
            .await
    }

    async fn subscribe_with(
        &self,
        request: SubscribeRequest,
    ) -> Outcome<tonic::Streaming<SubscribeResponse>> {
        let request = self.request(request);
        Ok(log_client::LogClient::new(self.channel.clone())
            .subscribe(request)
            .await
            .map_err(to_failure)?
            .into_inner())
    }
}

fn is_retryable(failure: &Failure) -> bool {
    failure.reason().code() == tonic::Code::Unavailable
        || matches!(failure.reason(), Reason::Backpressure | Reason::DiskFull | Reason::Deadline)
}

fn reason<T: std::fmt::Debug>(outcome: Outcome<T>) -> ErrorKind {
    outcome.unwrap_err().kind()
}
