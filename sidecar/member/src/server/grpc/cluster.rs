//! The cluster service on the socket: the status of this member and its view of the cluster. The admin service uses its
//! status and history, too.

use crate::driver::StatusSummary;
use crate::server::middleware::WithErrorDetails;
use crate::server::{Guard, convert, ensure_active, failure};
use crate::shared::Shared;
use futures::Stream;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use synod_paxos::limits;
use synod_paxos::settings::Settings;
use synod_proto::v1::cluster_server::{Cluster, ClusterServer};
use synod_proto::v1::{
    self, HistoryRequest, HistoryResponse, Member, MembersRequest, MembersResponse, ServerInfoRequest,
    ServerInfoResponse, StatusRequest, StatusResponse, WatchRoleRequest, WatchRoleResponse,
};
use tokio::sync::watch;
use tonic::{Request, Response, Status};

/// Features that a client may rely on besides the calls themselves. Names are added and never removed.
const FEATURES: [&str; 10] = [
    "consumers",
    "checkpoints",
    "entry-time",
    "fence",
    "headers",
    "http",
    "log-name",
    "read-reverse",
    "subscribe-time",
    "watch-role",
];
/// Largest message that is read, in bytes: the requests are empty.
const MAX_MESSAGE_BYTES: usize = 4 << 10;
/// Time without a change after which a stream repeats its last message.
const RESEND_INTERVAL: Duration = Duration::from_secs(10);

/// The service on one member's socket.
#[derive(Clone)]
pub struct ClusterService {
    shared: Arc<Shared>,
    guard: Guard,
}

impl ClusterService {
    /// The service, for a router.
    pub fn server(shared: Arc<Shared>, guard: Guard) -> WithErrorDetails<ClusterServer<ClusterService>> {
        let service = ClusterServer::new(ClusterService::new(shared.clone(), guard));
        WithErrorDetails::new(service.max_decoding_message_size(MAX_MESSAGE_BYTES), shared)
    }

    /// The service itself, for callers in this process.
    pub(crate) fn new(shared: Arc<Shared>, guard: Guard) -> ClusterService {
        ClusterService { shared, guard }
    }
}

pub(crate) async fn status(shared: &Shared) -> Result<StatusResponse, Status> {
    let report = shared.handle().status().await;
    let report = report.map_err(|error| failure::status(failure::request_error(&error)))?;
    let identity = shared.identity().borrow().clone();
    let mut status = convert::status(&report, &identity, shared.space());
    if status.state() == v1::MemberState::Recovering
        && let Some(duplicate) = shared.duplicate()
    {
        status.reason = duplicate;
    }
    Ok(status)
}

pub(crate) async fn history(shared: &Shared) -> Result<HistoryResponse, Status> {
    let history = shared.handle().history().await;
    let history = history.map_err(|error| failure::status(failure::request_error(&error)))?;
    Ok(convert::history(&history))
}

/// A member's role, as applications use it.
fn role(summary: &StatusSummary) -> WatchRoleResponse {
    WatchRoleResponse {
        role: convert::role(summary.role).into(),
        leads: summary.leads,
        fencing_epoch: summary.epoch.0,
        leader: summary.leader.map(|leader| leader.0),
    }
}

type Roles = Pin<Box<dyn Stream<Item = Result<WatchRoleResponse, Status>> + Send>>;

/// Reports the current role and each change.
struct RoleWatcher {
    shared: Arc<Shared>,
    summary: watch::Receiver<StatusSummary>,
    last: Option<WatchRoleResponse>,
}

impl RoleWatcher {
    async fn next(&mut self) -> Result<WatchRoleResponse, Status> {
        loop {
            let now = role(&self.summary.borrow_and_update());
            ensure_active(&self.shared)?;
            // Before it has applied any leadership, as after a start, the member knows neither its
            // own role nor another's.
            let is_known = now.fencing_epoch > 0;
            if is_known && self.last != Some(now) {
                self.last = Some(now);
                return Ok(now);
            }
            tokio::select! {
                changed = self.summary.changed() => {
                    changed.map_err(|_| failure::status(failure::stopping()))?;
                }
                () = self.shared.stopped() => return Err(failure::status(failure::stopping())),
                () = tokio::time::sleep(RESEND_INTERVAL), if is_known => return Ok(now),
            }
        }
    }
}

#[tonic::async_trait]
impl Cluster for ClusterService {
    type WatchRoleStream = Roles;

    async fn status(&self, _: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        Ok(Response::new(status(&self.shared).await?))
    }

    async fn history(&self, _: Request<HistoryRequest>) -> Result<Response<HistoryResponse>, Status> {
        Ok(Response::new(history(&self.shared).await?))
    }

    async fn members(&self, _: Request<MembersRequest>) -> Result<Response<MembersResponse>, Status> {
        ensure_active(&self.shared)?;
        let report = self.shared.handle().status().await;
        let report = report.map_err(|error| failure::status(failure::request_error(&error)))?;
        let leader = report.status.leader.map(|ballot| ballot.member);
        let connected =
            |member| report.status.peers.iter().any(|peer| peer.member == member && peer.connected);
        let members = report.configuration.iter().flat_map(|(configuration, _)| &configuration.members);
        let members = members.map(|(id, configured)| Member {
            member: id.0,
            name: configured.name.clone(),
            voter: configured.voter,
            leads: Some(*id) == leader,
            asked: *id == report.status.member,
            connected: *id == report.status.member || connected(*id),
        });
        Ok(Response::new(MembersResponse { members: members.collect() }))
    }

    async fn server_info(
        &self,
        _: Request<ServerInfoRequest>,
    ) -> Result<Response<ServerInfoResponse>, Status> {
        let summary = self.shared.handle().summary().clone();
        let limits = v1::ServerLimits {
            entry_bytes: limits::ENTRY_BYTES as u64,
            call_bytes: limits::BATCH_BYTES as u64,
            call_entries: limits::BATCH_ENTRIES as u64,
            headers: limits::HEADERS as u64,
            call_headers: limits::CALL_HEADERS as u64,
            header_name_bytes: limits::HEADER_NAME_BYTES as u64,
            header_value_bytes: limits::HEADER_VALUE_BYTES as u64,
            key_bytes: limits::KEY_BYTES as u64,
            name_bytes: limits::NAME_BYTES as u64,
            consumers: limits::CONSUMERS as u64,
            checkpoints: limits::CHECKPOINTS as u64,
        };
        Ok(Response::new(ServerInfoResponse {
            version: convert::VERSION.to_owned(),
            features: FEATURES.map(str::to_owned).into(),
            limits: Some(limits),
            reads_format_level: Settings::FORMAT_LEVEL,
            log: crate::server::log_id::log_id(&self.shared).unwrap_or_default(),
            state: failure::state(&summary.state).into(),
        }))
    }

    async fn watch_role(&self, _: Request<WatchRoleRequest>) -> Result<Response<Roles>, Status> {
        ensure_active(&self.shared)?;
        let permit = self.guard.subscriber_permit().map_err(|failure| failure::status(*failure))?;
        let summary = self.shared.handle().watch_summary();
        let watcher = RoleWatcher { shared: self.shared.clone(), summary, last: None };
        let roles = futures::stream::try_unfold((watcher, permit), |(mut watcher, permit)| async move {
            Ok(Some((watcher.next().await?, (watcher, permit))))
        });
        Ok(Response::new(Box::pin(roles)))
    }
}
