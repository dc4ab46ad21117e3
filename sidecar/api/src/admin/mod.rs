//! The admin service: what the operator and the sidecar's own commands request from one member.
//!
//! It has two listeners: a Unix socket in the data directory, which only the sidecar's own user can open, and
//! the admin port, which accepts only this cluster's operator. Every request passes the same check.

mod audited;
pub mod backup;
mod demotion;
pub(crate) mod grants;
mod lost_erasures;
mod retention;
mod stop_permit;

use super::convert;
use super::grpc::split_request;
use super::service::declarations::Mode;
use super::service::{RequestContext, Service, cluster};
use crate::failure;
use audited::Audited;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use stop_permit::StopPermit;
use synod_log::Genesis;
use synod_log::membership::Change;
use synod_log::settings::SettingsError;
use synod_log::state_machine::Reply;
use synod_log::value::Operation;
use synod_member::maintenance::recovery::{ApprovedRecovery, Recovery, Rejected, Survivor};
use synod_member::replica::driver::RequestError;
use synod_member::replica::shared::Shared;
use synod_member::space::DiskUsage;
use synod_member::transport::Context;
use synod_member::transport::wire;
use synod_net::audit::Event;
use synod_net::connections::Caller;
use synod_net::tls::{CertificateRole, Tls};
use synod_paxos::{AdminCommand, AdminOutcome, ClusterId, MemberId, Rejection};
use synod_proto::admin::v1::admin_server::{Admin, AdminServer};
use synod_proto::admin::v1::local_server::{Local, LocalServer};
use synod_proto::admin::v1::{
    AbandonFileRequest, AbandonFileResponse, AcceptLossRequest, AcceptLossResponse, ChangeRequest,
    ChangeResponse, ChangeSettingsRequest, ChangeSettingsResponse, HoldStopPermitRequest, InitializeRequest,
    InitializeResponse, InspectVolumeRequest, InspectVolumeResponse, JobDeclarationResults, JobDeclarations,
    JoinRequest, JoinResponse, ListGrantsRequest, ListGrantsResponse, PlanRecoveryRequest,
    PlanRecoveryResponse, PlanRetentionRequest, PlanRetentionResponse, PrepareStopRequest,
    PrepareStopResponse, PurgeRequest, PurgeResponse, PutSpecRecordRequest, PutSpecRecordResponse,
    RecoverRequest, RecoverResponse, ReleaseGrantRequest, ReleaseGrantResponse, RenewRequest, RenewResponse,
    ResetClockRequest, ResetClockResponse, SetRetentionRequest, SetRetentionResponse, SetTieringRequest,
    SetTieringResponse, StopPermitRequest, StopPermitResponse, TransferLeaderRequest, TransferLeaderResponse,
};
use synod_proto::v1::{
    HistoryRequest, HistoryResponse, ListMachinesRequest, ListMachinesResponse, Reason, Resource,
    StatusRequest, StatusResponse,
};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tonic::service::interceptor::InterceptedService;
use tonic::service::{Interceptor, Routes};
use tonic::{Request, Response, Status};

/// Timeout for the leadership transfer in the preStop hook (docs: design/operator-rules.md, "Pod"). It is constant, like the pod's
/// grace period.
const PREPARE_STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Time after which `InspectVolume` returns the previous measurement. It is shorter than the operator's timeout.
const SCAN_TIMEOUT: Duration = Duration::from_secs(1);

/// Rules for who may call.
#[derive(Clone, Debug)]
pub enum Access {
    /// Everyone who can open the listener: the file's mode or the loopback address protects it.
    Listener,
    /// Only the operator, identified by its certificate.
    Operator(Box<Tls>),
}

impl Access {
    /// The rule of the admin port of a member with these certificates.
    pub fn for_port(tls: Option<&Tls>) -> Access {
        tls.map_or(Access::Listener, |tls| Access::Operator(Box::new(tls.clone())))
    }

    /// The admin service of a member that is waiting for disk space: it rejects every request with `DISK_FULL` and this message.
    pub fn disk_full_service(self, why: String) -> InterceptedService<Routes, impl Interceptor + Clone> {
        InterceptedService::new(Routes::default(), move |request: Request<()>| {
            self.check(&request)?;
            Err(Status::from(failure::rejected(Reason::DiskFull, &why)))
        })
    }

    /// The only access check. It denies by default.
    fn check(&self, request: &Request<()>) -> Result<(), Status> {
        let caller = Caller::of(request.extensions())?;
        let admit = || caller.admit().map_err(|limit| failure::rejection_status(limit.into()));
        let Access::Operator(tls) = self else { return admit() };
        match tls.certificate_role(caller.certificates()) {
            CertificateRole::Operator => admit(),
            CertificateRole::Member | CertificateRole::Unknown => {
                let message = "the admin service is for this cluster's operator only";
                caller.actor().record(
                    Event::Denial,
                    "admin port",
                    Reason::PermissionDenied.of(Resource::Member).word(),
                    message,
                );
                Err(Status::from(failure::rejected(Reason::PermissionDenied.of(Resource::Member), message)))
            }
        }
    }
}

/// A request to give up this disk's identity.
#[derive(Debug)]
pub struct Renewal {
    /// The id that is given up, which protects against renewing the wrong disk.
    pub member: MemberId,
    /// The cluster that a recovery has replaced: the member may leave it even though it is a voter.
    pub left_cluster: Option<ClusterId>,
    /// Receives the new id, or why the request was rejected.
    pub reply: oneshot::Sender<Result<MemberId, String>>,
}

/// The admin service of one member.
#[derive(Clone)]
pub struct AdminService {
    peers: Context,
    shared: Arc<Shared>,
    renewals: mpsc::Sender<Renewal>,
    recovery: Recovery,
    clients: Arc<Service>,
    usage: DiskUsage,
}

/// The access check as an interceptor.
#[derive(Clone, Debug)]
pub struct AccessInterceptor(pub(crate) Access);

impl Interceptor for AccessInterceptor {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        self.0.check(&request)?;
        Ok(request)
    }
}

impl AdminService {
    /// A service that passes renewals to the member's supervisor.
    pub fn new(
        peers: Context,
        renewals: mpsc::Sender<Renewal>,
        recovery: Recovery,
        clients: Arc<Service>,
    ) -> AdminService {
        let usage = DiskUsage::new(peers.shared.space().dir());
        AdminService { shared: peers.shared.clone(), peers, renewals, recovery, clients, usage }
    }

    async fn declare_jobs(
        &self,
        request: Request<JobDeclarations>,
        mode: Mode,
    ) -> Result<Response<JobDeclarationResults>, Status> {
        let (context, jobs) = split_request(request);
        retention::ensure_cluster(&self.shared, parse_cluster_id(&jobs.cluster_id)?).await?;
        Ok(Response::new(self.clients.declare_jobs(&context, jobs, mode).await?))
    }

    /// The service behind the access check, for a router.
    pub fn server(
        &self,
        access: Access,
    ) -> InterceptedService<AdminServer<Audited<AdminService>>, AccessInterceptor> {
        AdminServer::with_interceptor(Audited(self.clone()), AccessInterceptor(access))
    }

    /// The requests that only the commands in the sidecar's own container use.
    pub fn local_server(&self) -> LocalServer<Audited<AdminService>> {
        LocalServer::new(Audited(self.clone()))
    }

    async fn execute(&self, command: AdminCommand, deadline: Instant) -> Result<AdminOutcome, Status> {
        let handle = self.shared.handle();
        let error = match handle.admin(command, deadline).await {
            Ok(outcome) => return Ok(outcome),
            Err(error) => error,
        };
        let mut failure = failure::request_error(&error);
        // The core's rejection has only the leader's id, but an administrator finds a member by its name.
        if let RequestError::Rejected(Rejection::NotLeader { leader }) = error
            && let Ok(report) = handle.status().await
        {
            failure.message = format!("{} is the leader: send the request there", report.name_of(leader));
        }
        Err(failure.into())
    }

    async fn change(
        &self,
        request: Request<ChangeRequest>,
        change: impl FnOnce(MemberId, String) -> Change,
    ) -> Result<Response<ChangeResponse>, Status> {
        let (RequestContext { deadline, .. }, request) = split_request(request);
        let ChangeRequest { cluster_id, expected_version, operation_id, member, name } = request;
        let command = AdminCommand::Change {
            cluster: parse_cluster_id(&cluster_id)?,
            expected_version,
            operation: operation_id
                .as_ref()
                .try_into()
                .map_err(|_| invalid("an operation id has 16 bytes"))?,
            change: change(MemberId(member), name),
        };
        match self.execute(command, deadline).await? {
            AdminOutcome::Changed { configuration, in_force, retired } => Ok(Response::new(ChangeResponse {
                configuration: Some(convert::configuration_to_proto(&configuration)),
                in_force,
                retired,
            })),
            other => Err(unexpected_outcome(&other)),
        }
    }
}

fn invalid(message: &str) -> Status {
    Status::from(failure::rejected(Reason::Invalid, message))
}

pub(crate) fn parse_cluster_id(bytes: &[u8]) -> Result<ClusterId, Status> {
    wire::cluster_from_wire(bytes).map_err(|_| invalid("a cluster id has 16 bytes"))
}

fn unexpected_outcome(outcome: &AdminOutcome) -> Status {
    tracing::error!(?outcome, "the core returned an unexpected kind of response");
    Status::from(failure::rejected(Reason::Internal, "the core returned an unexpected kind of response"))
}

pub(crate) fn genesis_from_request(request: InitializeRequest) -> Result<Genesis, Status> {
    let cluster = parse_cluster_id(&request.cluster_id)?;
    let count = request.members.len();
    let members: BTreeMap<MemberId, String> =
        request.members.into_iter().map(|listed| (MemberId(listed.member), listed.name)).collect();
    if members.len() != count {
        return Err(invalid("the list names a member twice"));
    }
    let mut genesis = Genesis::new(cluster, members);
    if request.alpha != 0 {
        genesis.alpha = request.alpha;
    }
    if let Some(wanted) = &request.settings {
        genesis.settings = convert::changed_settings(genesis.settings, wanted);
    }
    Ok(genesis)
}

#[tonic::async_trait]
impl Admin for AdminService {
    async fn status(&self, _: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        Ok(Response::new(cluster::status(&self.shared).await?))
    }

    async fn inspect_volume(
        &self,
        _: Request<InspectVolumeRequest>,
    ) -> Result<Response<InspectVolumeResponse>, Status> {
        let status = cluster::status(&self.shared).await?;
        let unmeasured = || {
            failure::rejected(Reason::NoCapacity.of(Resource::Disk), "the volume cannot be read now; retry")
        };
        // Each request would leave a blocked thread behind.
        if status.disk.is_some_and(|disk| disk.stalled) {
            return Err(unmeasured().into());
        }
        let data_bytes = self.usage.data_bytes(SCAN_TIMEOUT).await.ok_or_else(unmeasured)?;
        let history_files = status.history.map_or(0, |history| history.missing_files.len());
        let missing_files = (history_files + self.clients.checkpoints.count_missing().await) as u64;
        Ok(Response::new(InspectVolumeResponse { data_bytes, missing_files }))
    }

    async fn list_grants(
        &self,
        request: Request<ListGrantsRequest>,
    ) -> Result<Response<ListGrantsResponse>, Status> {
        let grants = grants::list(&self.shared, split_request(request).0.deadline).await?;
        Ok(Response::new(ListGrantsResponse { grants }))
    }

    async fn list_machines(
        &self,
        _: Request<ListMachinesRequest>,
    ) -> Result<Response<ListMachinesResponse>, Status> {
        Ok(Response::new(crate::service::machines::describe_all(&self.shared.handle())))
    }

    async fn release_grant(
        &self,
        request: Request<ReleaseGrantRequest>,
    ) -> Result<Response<ReleaseGrantResponse>, Status> {
        let (context, request) = split_request(request);
        let released = grants::release(&self.shared, request, context.deadline).await?;
        Ok(Response::new(ReleaseGrantResponse { released }))
    }

    async fn set_retention(
        &self,
        request: Request<SetRetentionRequest>,
    ) -> Result<Response<SetRetentionResponse>, Status> {
        let (context, request) = split_request(request);
        let cluster = parse_cluster_id(&request.cluster_id)?;
        retention::set(&self.shared, cluster, request, context.deadline).await?;
        Ok(Response::new(SetRetentionResponse {}))
    }

    async fn check_jobs(
        &self,
        request: Request<JobDeclarations>,
    ) -> Result<Response<JobDeclarationResults>, Status> {
        self.declare_jobs(request, Mode::Check).await
    }

    async fn apply_jobs(
        &self,
        request: Request<JobDeclarations>,
    ) -> Result<Response<JobDeclarationResults>, Status> {
        self.declare_jobs(request, Mode::Apply).await
    }

    async fn put_spec_record(
        &self,
        request: Request<PutSpecRecordRequest>,
    ) -> Result<Response<PutSpecRecordResponse>, Status> {
        let (context, request) = split_request(request);
        retention::ensure_cluster(&self.shared, parse_cluster_id(&request.cluster_id)?).await?;
        self.clients.put_spec_record(&context, request.record.unwrap_or_default()).await?;
        Ok(Response::new(PutSpecRecordResponse {}))
    }

    async fn request_stop_permit(
        &self,
        request: Request<StopPermitRequest>,
    ) -> Result<Response<StopPermitResponse>, Status> {
        let StopPermitRequest { cluster_id, member, requires_all } = request.into_inner();
        retention::ensure_cluster(&self.shared, parse_cluster_id(&cluster_id)?).await?;
        let permit = StopPermit::new(&self.shared, &self.clients, MemberId(member));
        Ok(Response::new(permit.request(requires_all).await?))
    }

    async fn set_tiering(
        &self,
        request: Request<SetTieringRequest>,
    ) -> Result<Response<SetTieringResponse>, Status> {
        let (context, request) = split_request(request);
        let cluster = parse_cluster_id(&request.cluster_id)?;
        retention::set_tiering(&self.shared, cluster, request, context.deadline).await?;
        Ok(Response::new(SetTieringResponse {}))
    }

    async fn plan_retention(
        &self,
        request: Request<PlanRetentionRequest>,
    ) -> Result<Response<PlanRetentionResponse>, Status> {
        let (context, request) = split_request(request);
        Ok(Response::new(retention::plan(&self.shared, request, context.deadline).await?))
    }

    async fn purge(&self, request: Request<PurgeRequest>) -> Result<Response<PurgeResponse>, Status> {
        let (context, PurgeRequest { destroyed_copy }) = split_request(request);
        if !destroyed_copy.is_empty() {
            retention::forget_copy(&self.shared, destroyed_copy, context.deadline).await?;
            return Ok(Response::new(PurgeResponse::default()));
        }
        let through = retention::purge(&self.shared, context.deadline).await?;
        Ok(Response::new(PurgeResponse { through: through.0 }))
    }

    async fn abandon_file(
        &self,
        request: Request<AbandonFileRequest>,
    ) -> Result<Response<AbandonFileResponse>, Status> {
        let (context, request) = split_request(request);
        let entries =
            retention::abandon_file(&self.peers, &request.name, request.undo_erasures, context.deadline)
                .await?;
        Ok(Response::new(AbandonFileResponse { entries }))
    }

    async fn reset_clock(
        &self,
        request: Request<ResetClockRequest>,
    ) -> Result<Response<ResetClockResponse>, Status> {
        let (context, _) = split_request(request);
        Ok(Response::new(ResetClockResponse { schedules: self.clients.reset_schedules(&context).await? }))
    }

    async fn accept_loss(
        &self,
        request: Request<AcceptLossRequest>,
    ) -> Result<Response<AcceptLossResponse>, Status> {
        let (context, request) = split_request(request);
        retention::accept_loss(&self.shared, request, context.deadline).await?;
        Ok(Response::new(AcceptLossResponse {}))
    }

    async fn history(&self, _: Request<HistoryRequest>) -> Result<Response<HistoryResponse>, Status> {
        Ok(Response::new(cluster::history(&self.shared).await?))
    }

    async fn initialize(
        &self,
        request: Request<InitializeRequest>,
    ) -> Result<Response<InitializeResponse>, Status> {
        let (RequestContext { deadline, .. }, request) = split_request(request);
        let command = AdminCommand::Initialize(genesis_from_request(request)?);
        match self.execute(command, deadline).await? {
            AdminOutcome::Initialized(digest) => Ok(Response::new(InitializeResponse {
                genesis_digest: bytes::Bytes::copy_from_slice(&digest.0),
            })),
            other => Err(unexpected_outcome(&other)),
        }
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        let (RequestContext { deadline, .. }, request) = split_request(request);
        let JoinRequest { cluster_id, genesis_digest } = request;
        let command = AdminCommand::Join {
            cluster: parse_cluster_id(&cluster_id)?,
            digest: wire::digest_from_wire(&genesis_digest)
                .map_err(|_| invalid("a genesis digest has 32 bytes"))?,
        };
        match self.execute(command, deadline).await? {
            AdminOutcome::Joined => Ok(Response::new(JoinResponse {})),
            other => Err(unexpected_outcome(&other)),
        }
    }

    async fn add_learner(&self, request: Request<ChangeRequest>) -> Result<Response<ChangeResponse>, Status> {
        self.change(request, |member, name| Change::AddLearner { member, name }).await
    }

    async fn promote(&self, request: Request<ChangeRequest>) -> Result<Response<ChangeResponse>, Status> {
        self.change(request, |member, _| Change::Promote { member }).await
    }

    async fn demote_voter(
        &self,
        request: Request<ChangeRequest>,
    ) -> Result<Response<ChangeResponse>, Status> {
        self.change(request, |member, _| Change::Demote { member }).await
    }

    async fn remove_member(
        &self,
        request: Request<ChangeRequest>,
    ) -> Result<Response<ChangeResponse>, Status> {
        self.change(request, |member, _| Change::Remove { member }).await
    }

    async fn transfer_leader(
        &self,
        request: Request<TransferLeaderRequest>,
    ) -> Result<Response<TransferLeaderResponse>, Status> {
        let (RequestContext { deadline, .. }, request) = split_request(request);
        let TransferLeaderRequest { cluster_id, to } = request;
        let command =
            AdminCommand::TransferLeader { cluster: parse_cluster_id(&cluster_id)?, to: to.map(MemberId) };
        match self.execute(command, deadline).await? {
            AdminOutcome::Transferred(leader) => {
                Ok(Response::new(TransferLeaderResponse { leader: leader.0 }))
            }
            other => Err(unexpected_outcome(&other)),
        }
    }

    async fn change_settings(
        &self,
        request: Request<ChangeSettingsRequest>,
    ) -> Result<Response<ChangeSettingsResponse>, Status> {
        let (RequestContext { deadline, .. }, request) = split_request(request);
        let ChangeSettingsRequest { cluster_id, expected_version, settings } = request;
        let handle = self.shared.handle();
        let failed = |error| Status::from(failure::request_error(&error));
        let current = handle.status().await.map_err(failed)?.status;
        let cluster = parse_cluster_id(&cluster_id)?;
        let (Some(actual), Some(base)) = (current.cluster, current.settings) else {
            let message = "this member knows no settings yet: it belongs to no cluster, or waits for the log";
            return Err(Status::from(failure::rejected(Reason::NotActive, message)));
        };
        if cluster != actual {
            return Err(failed(Rejection::OtherCluster { actual }.into()));
        }
        // Unset fields are taken from the expected version. If it is outdated, the log
        // rejects the change anyway.
        if base.version != expected_version {
            let moved = SettingsError::VersionConflict { actual: base.version };
            return Err(failed(Rejection::Settings(moved).into()));
        }
        let settings = convert::changed_settings(base, &settings.unwrap_or_default());
        settings.validate().map_err(|why| failed(Rejection::Settings(why).into()))?;
        let operation = Operation::ChangeSettings { expected_version, settings };
        match handle.propose_and_wait(operation, Some(deadline)).await.map_err(failed)? {
            Reply::SettingsChanged(settings) => {
                let settings = Some(convert::settings_to_proto(&settings));
                Ok(Response::new(ChangeSettingsResponse { settings }))
            }
            other => unreachable!("the core changed settings with {other:?}"),
        }
    }

    async fn renew(&self, request: Request<RenewRequest>) -> Result<Response<RenewResponse>, Status> {
        let RenewRequest { member, left_cluster_id } = request.into_inner();
        let member = MemberId(member);
        let left_cluster = match left_cluster_id.is_empty() {
            true => None,
            false => Some(parse_cluster_id(&left_cluster_id)?),
        };
        let (reply, response) = oneshot::channel();
        let stopping = || Status::from(failure::stopping());
        self.renewals.send(Renewal { member, left_cluster, reply }).await.map_err(|_| stopping())?;
        match response.await.map_err(|_| stopping())? {
            Ok(member) => Ok(Response::new(RenewResponse { member: member.0 })),
            Err(why) => Err(Status::from(failure::rejected(Reason::Conflict.of(Resource::Disk), why))),
        }
    }

    async fn plan_recovery(
        &self,
        request: Request<PlanRecoveryRequest>,
    ) -> Result<Response<PlanRecoveryResponse>, Status> {
        let PlanRecoveryRequest { cluster_id, survivors, undo_erasures } = request.into_inner();
        let survivors = survivors.into_iter().map(MemberId).collect();
        let planned = self
            .recovery
            .plan(parse_cluster_id(&cluster_id)?, &survivors, undo_erasures)
            .await
            .map_err(recovery_error)?;
        let plan = &planned.plan;
        let lost = plan.lost.iter().filter(|lost| lost.chosen).count();
        Ok(Response::new(PlanRecoveryResponse {
            digest: planned.digest(),
            survivors: planned.survivors.iter().map(survivor_to_proto).collect(),
            last_index: plan.last_index.0,
            kept_through: plan.kept_through.0,
            chosen_through: plan.chosen_through.0,
            lost_slots: plan.lost.len() as u64,
            lost_chosen_slots: lost as u64,
            must_be_destroyed: plan.missing.iter().map(|member| member.0).collect(),
            lost_history: plan.lost_history.iter().map(ToString::to_string).collect(),
            lost_checkpoints: planned.lost_checkpoints.iter().map(|index| index.0).collect(),
        }))
    }

    async fn recover(&self, request: Request<RecoverRequest>) -> Result<Response<RecoverResponse>, Status> {
        let RecoverRequest { cluster_id, survivors, digest, destroyed, new_cluster_id, undo_erasures } =
            request.into_inner();
        let approval = ApprovedRecovery {
            cluster: parse_cluster_id(&cluster_id)?,
            survivors: survivors.into_iter().map(MemberId).collect(),
            digest,
            destroyed: destroyed.into_iter().map(MemberId).collect(),
            new_cluster: parse_cluster_id(&new_cluster_id)?,
            undo_erasures,
        };
        let member = self.recovery.recover(approval).await.map_err(recovery_error)?;
        Ok(Response::new(RecoverResponse { member: member.0 }))
    }
}

fn survivor_to_proto(survivor: &Survivor) -> synod_proto::admin::v1::Survivor {
    synod_proto::admin::v1::Survivor {
        member: survivor.member.0,
        trim_through: survivor.trim_through.0,
        chosen_through: survivor.chosen_through.0,
        last_slot: survivor.last_slot.0,
    }
}

fn recovery_error(rejected: Rejected) -> Status {
    let reason = match &rejected {
        Rejected::OtherCluster(_) => Reason::OtherLog.of(Resource::Member),
        Rejected::Full { .. } => Reason::DiskFull.into(),
        rejected if rejected.is_transient() => Reason::Interrupted.of(Resource::Member),
        _ => Reason::Conflict.of(Resource::Disk),
    };
    Status::from(failure::rejected(reason, rejected))
}

#[tonic::async_trait]
impl Local for AdminService {
    async fn prepare_stop(
        &self,
        _: Request<PrepareStopRequest>,
    ) -> Result<Response<PrepareStopResponse>, Status> {
        match self.execute(AdminCommand::PrepareStop, Instant::now() + PREPARE_STOP_TIMEOUT).await? {
            AdminOutcome::StopPrepared => Ok(Response::new(PrepareStopResponse {})),
            other => Err(unexpected_outcome(&other)),
        }
    }

    async fn hold_stop_permit(
        &self,
        _: Request<HoldStopPermitRequest>,
    ) -> Result<Response<StopPermitResponse>, Status> {
        let member = self.shared.identity().borrow().member;
        Ok(Response::new(StopPermit::new(&self.shared, &self.clients, member).hold().await?))
    }
}
