//! The client for a member's admin port: dials the pod's address, checks the pod's name in its certificate,
//! and converts the messages to the types of [`crate::model::observation`].

mod access;
mod backup;
mod convert;
mod jobs;
mod rpc;

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use synod_proto::admin::v1::{
    ChangeRequest, GenesisMember, InitializeRequest, InspectVolumeRequest, JobDeclarationResults,
    JobDeclarations, JoinRequest, PlanRecoveryRequest, PlanRecoveryResponse, RecoverRequest, RenewRequest,
    SpecRecord, StopPermitRequest, TransferLeaderRequest,
};
use synod_proto::v1::{Failure, ListMachinesRequest, ListMachinesResponse, Reason, Resource, StatusRequest};

use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};

use crate::model::backup::{ArchiveListing, ArchiveLocation, BackupReport, ForcedTakeover, RestoreRequest};
use crate::model::names::{ClusterId, MemberId, PORT_ADMIN};
use crate::model::report::{Report, VolumeReport};
use crate::model::settings::{RetentionSettings, Settings, Tiering};
use crate::plan::{Change, StopPermit};
use crate::tls::CertifiedKey;

pub(crate) use access::remote_target;
pub use access::{Access, MemberAccess, target};
pub use convert::report;
pub use jobs::job_declarations;
pub(crate) use jobs::{permitted_declarations, placeholder_declarations};
pub use rpc::MemberError;
pub(crate) use rpc::format_error_chain;
use rpc::{STATUS_TIMEOUT, rpc_error, with_timeout};

type AdminClient = synod_proto::admin::v1::admin_client::AdminClient<Channel>;

/// Interval and timeout of HTTP/2 keepalive pings.
const KEEPALIVE: Duration = Duration::from_secs(15);
/// Timeout of the TCP handshake, and again of TLS. It is constant: each takes one round trip, and needs neither DNS nor a disk.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of connections that are kept.
const MAX_CONNECTIONS: usize = 4096;
/// Timeout for a change, which a quorum has to accept. It is constant, so that a slow log does not hold up the reconcile: a
/// change that was proposed takes effect all the same, and the next reconcile observes it.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a leadership transfer: 10 s for the transfer itself, plus a margin.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout for a request that reads and writes a whole log.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(3_600);

/// The operator's credentials for a cluster's members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credentials {
    /// The CA's certificate.
    pub ca: String,
    /// The operator's client certificate and key.
    pub key_pair: CertifiedKey,
}

/// Address and credentials for one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// Name of the pod.
    pub pod: String,
    /// The pod's address, or its DNS name if it is at another site.
    pub ip: String,
    /// The host name that its certificate must contain.
    pub host: String,
    /// `None`: connect without TLS.
    pub credentials: Option<Credentials>,
}

/// A request to one member.
#[derive(Clone, Debug, PartialEq)]
pub enum MemberRequest {
    /// Requests its status.
    Status,
    /// Bootstraps the cluster. Every bootstrap member gets the same list.
    Initialize {
        /// The cluster's id.
        cluster: ClusterId,
        /// Pods and ids of the bootstrap members.
        members: Vec<(String, MemberId)>,
        /// The first settings.
        settings: Settings,
    },
    /// Tells an empty member which cluster it will join.
    Join {
        /// The cluster's id.
        cluster: ClusterId,
        /// Digest of its genesis.
        digest: Vec<u8>,
    },
    /// Adds a learner, a member without a vote, under the name of its pod.
    AddLearner(Change, String),
    /// Makes a learner a voter.
    Promote(Change),
    /// Makes a voter a learner.
    DemoteVoter(Change),
    /// Removes a member.
    Remove(Change),
    /// Changes the replicated settings with an entry in the log, based on `version`.
    ChangeSettings {
        /// The cluster's id.
        cluster: ClusterId,
        /// The version that the change is based on.
        version: u64,
        /// The new settings.
        settings: Settings,
    },
    /// Replaces the retention rules and the default retention.
    SetRetention(ClusterId, RetentionSettings),
    /// Replaces the operator's record in the log.
    PutRecord(ClusterId, SpecRecord),
    /// Demotes the log, unless a user has resumed it since this takeover.
    Demote(ForcedTakeover),
    /// Changes the tiering settings.
    SetTiering(ClusterId, Tiering),
    /// Compares declared queues and schedules with those of the log.
    CheckJobs(JobDeclarations),
    /// Applies them.
    ApplyJobs(JobDeclarations),
    /// Transfers leadership to a voter.
    Transfer {
        /// The cluster's id.
        cluster: ClusterId,
        /// The new leader.
        to: MemberId,
    },
    /// Resets a member to an empty disk and a new id. It must have been removed, or belong to the given log, which a
    /// recovery has replaced.
    Renew(MemberId, Option<ClusterId>),
    /// Asks what a recovery from a lost quorum would keep and lose.
    PlanRecovery {
        /// The log's id.
        cluster: ClusterId,
        /// The surviving members.
        survivors: Vec<MemberId>,
        /// Whether erased streams may come back.
        undo_erasures: bool,
    },
    /// Has the member execute an approved recovery.
    Recover {
        /// The log's id.
        cluster: ClusterId,
        /// The surviving members.
        survivors: Vec<MemberId>,
        /// Whether erased streams may come back.
        undo_erasures: bool,
        /// The approved digest.
        digest: String,
        /// The voters that are destroyed.
        destroyed: Vec<MemberId>,
        /// The new log's id.
        new: ClusterId,
    },
    /// Asks whether a voter may stop now.
    RequestStopPermit(StopPermit),
    /// Requests the content of its volume.
    InspectVolume,
    /// Requests the state machines and their replicas.
    ListMachines,
    /// Requests the state of its backup and restore.
    BackupStatus,
    /// Has it list the archives in a directory.
    ListArchives(ArchiveLocation),
    /// Starts or changes the restore of an empty member.
    Restore(Box<RestoreRequest>),
    /// Ends its restore.
    CancelRestore,
}

impl MemberRequest {
    /// Whether the request reads or writes the whole log, or waits for an object store.
    fn is_long_running(&self) -> bool {
        matches!(
            self,
            MemberRequest::PlanRecovery { .. }
                | MemberRequest::Recover { .. }
                | MemberRequest::ListArchives(_)
        )
    }
}

/// A member's response.
#[derive(Clone, Debug, PartialEq)]
pub enum MemberResponse {
    /// Its status.
    Report(Box<Report>),
    /// The content of its volume.
    Volume(VolumeReport),
    /// What a recovery would do.
    Recovery(Box<PlanRecoveryResponse>),
    /// The state of its backup and restore.
    Backup(Box<BackupReport>),
    /// The archives in a directory.
    Archives(ArchiveListing),
    /// The state of declared queues and schedules.
    Jobs(JobDeclarationResults),
    /// The state machines and their replicas.
    Machines(ListMachinesResponse),
    /// Why a voter may not stop now.
    Objection(String),
    /// The request succeeded.
    Done,
}

/// Sends requests to members. The simulator replaces the gRPC implementation.
pub trait Members: Send + Sync {
    /// Sends a request to one member.
    ///
    /// # Errors
    /// If the member cannot be reached, rejects the request, or sends an invalid response.
    fn send<'a>(
        &'a self,
        target: &'a Target,
        member_request: MemberRequest,
    ) -> BoxFuture<'a, Result<MemberResponse, MemberError>>;
}

/// The gRPC client, with a pool of connections.
#[derive(Default)]
pub struct GrpcMembers {
    open: Mutex<BTreeMap<String, (Target, Channel)>>,
}

impl Members for GrpcMembers {
    fn send<'a>(
        &'a self,
        target: &'a Target,
        member_request: MemberRequest,
    ) -> BoxFuture<'a, Result<MemberResponse, MemberError>> {
        Box::pin(async move {
            if member_request.is_long_running() {
                return dispatch(connect(target, RECOVERY_TIMEOUT).await?, target, member_request).await;
            }
            // A pod that returns with another address replaces its earlier connection.
            let key = target.host.clone();
            let known =
                self.with_pool(|open| open.get(&key).filter(|(t, _)| t == target).map(|(_, c)| c.clone()));
            let channel = match known {
                Some(channel) => channel,
                None => {
                    let channel = connect(target, TRANSFER_TIMEOUT).await?;
                    self.with_pool(|open| {
                        if open.len() >= MAX_CONNECTIONS {
                            // Most of these belong to deleted clusters; the others connect again.
                            open.clear();
                        }
                        open.insert(key.clone(), (target.clone(), channel.clone()))
                    });
                    channel
                }
            };
            let response = dispatch(channel, target, member_request).await;
            if matches!(&response, Err(e) if e.should_close_connection()) {
                self.with_pool(|open| open.remove(&key));
            }
            response
        })
    }
}

impl GrpcMembers {
    fn with_pool<T>(&self, act: impl FnOnce(&mut BTreeMap<String, (Target, Channel)>) -> T) -> T {
        act(&mut self.open.lock())
    }
}

impl MemberError {
    /// Whether the connection should be closed.
    fn should_close_connection(&self) -> bool {
        match self {
            MemberError::Unreachable { .. } | MemberError::Malformed(_) => true,
            MemberError::NotCaughtUp(_) => false,
            // A member that starts closes this connection.
            MemberError::DiskFull => true,
            MemberError::Rejected { code, .. } => matches!(
                code,
                tonic::Code::Unavailable
                    | tonic::Code::Unknown
                    | tonic::Code::Cancelled
                    | tonic::Code::DeadlineExceeded
                    | tonic::Code::Internal
            ),
        }
    }
}

/// Connects to the pod's address, and checks that the certificate belongs to that pod. No request on the
/// connection may take longer than `timeout`.
async fn connect(target: &Target, timeout: Duration) -> Result<Channel, MemberError> {
    let host = if target.ip.contains(':') { format!("[{}]", target.ip) } else { target.ip.clone() };
    let scheme = if target.credentials.is_some() { "https" } else { "http" };
    let address = format!("{scheme}://{host}:{PORT_ADMIN}");
    let unreachable = |why: String| MemberError::Unreachable { address: address.clone(), why };
    let mut endpoint = Endpoint::from_shared(address.clone())
        .map_err(|e| unreachable(format_error_chain(&e)))?
        .connect_timeout(CONNECT_TIMEOUT)
        // A recovery may take an hour, so keepalives must detect a node that has lost power.
        .http2_keep_alive_interval(KEEPALIVE)
        .keep_alive_timeout(KEEPALIVE)
        .timeout(timeout);
    if let Some(credentials) = &target.credentials {
        let tls = ClientTlsConfig::new()
            .ca_certificate(Certificate::from_pem(&credentials.ca))
            .identity(Identity::from_pem(&credentials.key_pair.certificate, &credentials.key_pair.key))
            .domain_name(&target.host)
            .timeout(CONNECT_TIMEOUT);
        endpoint = endpoint.tls_config(tls).map_err(|e| unreachable(format_error_chain(&e)))?;
    }
    endpoint.connect().await.map_err(|e| unreachable(format_error_chain(&e)))
}

async fn inspect_volume(mut client: AdminClient) -> Result<MemberResponse, MemberError> {
    let response = client.inspect_volume(with_timeout(InspectVolumeRequest {}, STATUS_TIMEOUT)).await;
    let volume = response.map_err(rpc_error("InspectVolume"))?.into_inner();
    Ok(MemberResponse::Volume(VolumeReport {
        data_bytes: volume.data_bytes,
        missing_files: volume.missing_files,
    }))
}

async fn list_machines(mut client: AdminClient) -> Result<MemberResponse, MemberError> {
    let response = client.list_machines(with_timeout(ListMachinesRequest::default(), STATUS_TIMEOUT)).await;
    Ok(MemberResponse::Machines(response.map_err(rpc_error("ListMachines"))?.into_inner()))
}

async fn request_stop_permit(
    mut client: AdminClient,
    permit: StopPermit,
) -> Result<MemberResponse, MemberError> {
    let request = StopPermitRequest {
        cluster_id: convert::cluster_id_bytes(permit.cluster).into(),
        member: permit.member.0,
        requires_all: permit.requires_all,
    };
    let response = client.request_stop_permit(with_timeout(request, CHANGE_TIMEOUT)).await;
    let objection = response.map_err(rpc_error("RequestStopPermit"))?.into_inner().objection;
    Ok(if objection.is_empty() { MemberResponse::Done } else { MemberResponse::Objection(objection) })
}

async fn join(mut client: AdminClient, cluster: ClusterId, digest: Vec<u8>) -> Result<(), MemberError> {
    let request =
        JoinRequest { cluster_id: convert::cluster_id_bytes(cluster).into(), genesis_digest: digest.into() };
    client.join(with_timeout(request, STATUS_TIMEOUT)).await.map(drop).map_err(rpc_error("Join"))
}

async fn transfer(mut client: AdminClient, request: TransferLeaderRequest) -> Result<(), MemberError> {
    let request = with_timeout(request, TRANSFER_TIMEOUT);
    client.transfer_leader(request).await.map(drop).map_err(rpc_error("TransferLeader"))
}

async fn renew(
    mut client: AdminClient,
    member: MemberId,
    left: Option<ClusterId>,
) -> Result<(), MemberError> {
    let left_cluster_id = left.map(convert::cluster_id_bytes).unwrap_or_default().into();
    let request = with_timeout(RenewRequest { member: member.0, left_cluster_id }, CHANGE_TIMEOUT);
    client.renew(request).await.map(drop).map_err(rpc_error("Renew"))
}

async fn dispatch(
    channel: Channel,
    target: &Target,
    member_request: MemberRequest,
) -> Result<MemberResponse, MemberError> {
    let (mut client, bytes) = (AdminClient::new(channel.clone()), convert::cluster_id_bytes);
    let request_for = |change: &_| with_timeout(change_request(change, String::new()), CHANGE_TIMEOUT);
    match member_request {
        MemberRequest::Status => return status(client, target).await,
        MemberRequest::InspectVolume => return inspect_volume(client).await,
        MemberRequest::ListMachines => return list_machines(client).await,
        MemberRequest::RequestStopPermit(permit) => return request_stop_permit(client, permit).await,
        MemberRequest::BackupStatus => return backup::status(channel).await.map(MemberResponse::Backup),
        MemberRequest::ListArchives(at) => {
            return backup::list(channel, &at).await.map(MemberResponse::Archives);
        }
        MemberRequest::CheckJobs(jobs) => return jobs::check(client, jobs).await,
        MemberRequest::ApplyJobs(jobs) => return jobs::apply(client, jobs).await,
        MemberRequest::Restore(request) => backup::restore(channel, &request).await?,
        MemberRequest::CancelRestore => backup::cancel_restore(channel).await?,
        MemberRequest::Initialize { cluster, members, settings } => {
            let request = with_timeout(initialize_request(cluster, members, &settings), CHANGE_TIMEOUT);
            client.initialize(request).await.map_err(rpc_error("Initialize"))?;
        }
        MemberRequest::Join { cluster, digest } => join(client, cluster, digest).await?,
        MemberRequest::AddLearner(change, pod) => {
            let request = with_timeout(change_request(&change, pod), CHANGE_TIMEOUT);
            client.add_learner(request).await.map_err(rpc_error("AddLearner"))?;
        }
        MemberRequest::Promote(change) => {
            client.promote(request_for(&change)).await.map_err(promotion_error)?;
        }
        MemberRequest::DemoteVoter(change) => {
            client.demote_voter(request_for(&change)).await.map_err(rpc_error("DemoteVoter"))?;
        }
        MemberRequest::Remove(change) => {
            client.remove_member(request_for(&change)).await.map_err(rpc_error("RemoveMember"))?;
        }
        MemberRequest::ChangeSettings { cluster, version, settings } => {
            let request =
                with_timeout(convert::settings_request(cluster, version, &settings), CHANGE_TIMEOUT);
            client.change_settings(request).await.map_err(rpc_error("ChangeSettings"))?;
        }
        MemberRequest::PutRecord(cluster, record) => jobs::put_record(client, cluster, record).await?,
        MemberRequest::Demote(takeover) => backup::demote(channel, takeover).await?,
        MemberRequest::SetRetention(cluster, retention) => {
            let request = with_timeout(convert::retention_request(cluster, &retention), CHANGE_TIMEOUT);
            client.set_retention(request).await.map_err(rpc_error("SetRetention"))?;
        }
        MemberRequest::SetTiering(cluster, tiering) => {
            let request = with_timeout(convert::tiering_request(cluster, tiering), CHANGE_TIMEOUT);
            client.set_tiering(request).await.map_err(rpc_error("SetTiering"))?;
        }
        MemberRequest::Transfer { cluster, to } => {
            transfer(client, TransferLeaderRequest { cluster_id: bytes(cluster).into(), to: Some(to.0) })
                .await?;
        }
        MemberRequest::Renew(member, left) => renew(client, member, left).await?,
        MemberRequest::PlanRecovery { cluster, survivors, undo_erasures } => {
            return plan_recovery(client, cluster, &survivors, undo_erasures).await;
        }
        MemberRequest::Recover { cluster, survivors, undo_erasures, digest, destroyed, new } => {
            let [survivors, destroyed] =
                [&survivors, &destroyed].map(|ids| ids.iter().map(|id| id.0).collect());
            let (cluster_id, new_cluster_id) = (bytes(cluster).into(), bytes(new).into());
            let request =
                RecoverRequest { cluster_id, survivors, digest, destroyed, new_cluster_id, undo_erasures };
            client.recover(with_timeout(request, RECOVERY_TIMEOUT)).await.map_err(rpc_error("Recover"))?;
        }
    }
    Ok(MemberResponse::Done)
}

async fn plan_recovery(
    mut client: AdminClient,
    cluster: ClusterId,
    survivors: &[MemberId],
    undo_erasures: bool,
) -> Result<MemberResponse, MemberError> {
    let survivors = survivors.iter().map(|member| member.0).collect();
    let request = PlanRecoveryRequest {
        cluster_id: convert::cluster_id_bytes(cluster).into(),
        survivors,
        undo_erasures,
    };
    let planned = client.plan_recovery(with_timeout(request, RECOVERY_TIMEOUT)).await;
    Ok(MemberResponse::Recovery(Box::new(planned.map_err(rpc_error("PlanRecovery"))?.into_inner())))
}

async fn status(mut client: AdminClient, target: &Target) -> Result<MemberResponse, MemberError> {
    let response = client.status(with_timeout(StatusRequest {}, STATUS_TIMEOUT)).await;
    let response = response.map_err(status_error)?.into_inner();
    if response.name != target.pod {
        let why = format!("it calls itself '{}', not '{}'", response.name, target.pod);
        return Err(MemberError::Malformed(why));
    }
    Ok(MemberResponse::Report(Box::new(convert::report(response)?)))
}

fn initialize_request(
    cluster: ClusterId,
    members: Vec<(String, MemberId)>,
    settings: &Settings,
) -> InitializeRequest {
    InitializeRequest {
        cluster_id: convert::cluster_id_bytes(cluster).into(),
        members: members.into_iter().map(|(name, id)| GenesisMember { member: id.0, name }).collect(),
        alpha: 0,
        settings: Some(convert::settings(settings)),
    }
}

fn change_request(change: &Change, name: String) -> ChangeRequest {
    ChangeRequest {
        cluster_id: convert::cluster_id_bytes(change.cluster).into(),
        expected_version: change.version,
        operation_id: change.operation.as_bytes().to_vec().into(),
        member: change.member.0,
        name,
    }
}

/// Why a status request failed. A running member reports its status even with a full disk, so `DiskFull` means that it
/// cannot start.
fn status_error(status: tonic::Status) -> MemberError {
    match rpc_error("Status")(status) {
        MemberError::Rejected { reason: Some(Reason::DiskFull), .. } => MemberError::DiskFull,
        other => other,
    }
}

fn promotion_error(status: tonic::Status) -> MemberError {
    match Failure::from_status(&status) {
        Some(failure) if failure.kind() == Reason::Conflict.of(Resource::Learner) => {
            MemberError::NotCaughtUp(status.message().to_owned())
        }
        _ => rpc_error("Promote")(status),
    }
}
