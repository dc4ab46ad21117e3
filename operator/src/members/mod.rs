//! The client for a member's admin port: dials the pod's address, checks the pod's name in its certificate,
//! and converts the messages to the types of [`crate::model::observed`].

mod access;
mod convert;

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use synod_proto::admin::v1::{
    ChangeRequest, ChangeSettingsRequest, GenesisMember, InitializeRequest, JoinRequest, PlanRecoveryRequest,
    PlanRecoveryResponse, RecoverRequest, RenewRequest, TransferLeaderRequest,
};
use synod_proto::v1::{Failure, Reason, StatusRequest};
use thiserror::Error;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};

use crate::model::names::{ClusterId, MemberId, PORT_ADMIN};
use crate::model::observed::Report;
use crate::model::settings::Settings;
use crate::plan::Change;
use crate::tls::Pair;

pub use access::{Access, MemberAccess, target};

type AdminClient = synod_proto::admin::v1::admin_client::AdminClient<tonic::transport::Channel>;

/// Time between two signs of life on a connection, and until one without them is broken.
const ALIVE: Duration = Duration::from_secs(15);
/// Time limit for a connection. Pods answer within milliseconds or not at all.
const CONNECT: Duration = Duration::from_secs(2);
/// Largest number of connections that are kept.
const MAX_CONNECTIONS: usize = 4096;
/// Time limit for a status request.
const ASK: Duration = Duration::from_secs(3);
/// Time limit for a change, which a quorum has to accept.
const CHANGE: Duration = Duration::from_secs(10);
/// Time limit for a hand-over: 10 s for the transfer itself, and some for the request.
const HAND_OVER: Duration = Duration::from_secs(15);
/// Time limit for a request that reads and writes a whole log.
const WHOLE_LOG: Duration = Duration::from_secs(3_600);

/// Reasons why a request to a member failed.
#[derive(Debug, Error)]
pub enum MemberError {
    /// No connection.
    #[error("cannot be reached at {address}: {why}")]
    Unreachable {
        /// The address.
        address: String,
        /// The reason, with its causes.
        why: String,
    },
    /// The member rejected the request.
    #[error("{call} was refused ({code:?}): {message}")]
    Refused {
        /// Name of the request.
        call: &'static str,
        /// The gRPC status.
        code: tonic::Code,
        /// The member's message.
        message: String,
    },
    /// The member has not started, and waits for space on its disk.
    #[error("its disk is full, and it starts when there is space")]
    DiskFull,
    /// The answer is invalid.
    #[error("its answer cannot be read: {0}")]
    Malformed(String),
}

/// The operator's credentials for a cluster's members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credentials {
    /// The CA's certificate.
    pub ca: String,
    /// The operator's own pair.
    pub pair: Pair,
}

/// Address and credentials for one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// Name of the pod.
    pub pod: String,
    /// The pod's address.
    pub ip: String,
    /// The host name that its certificate must contain.
    pub host: String,
    /// `None`: connect without TLS.
    pub credentials: Option<Credentials>,
}

/// A request to one member.
#[derive(Clone, Debug, PartialEq)]
pub enum MemberRequest {
    /// Asks for its status.
    Status,
    /// Forms the cluster. Every bootstrap member gets the same list.
    Initialize {
        /// The cluster's id.
        cluster: ClusterId,
        /// Pods and ids of the first members.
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
    /// Transfers leadership to a voter.
    Transfer {
        /// The cluster's id.
        cluster: ClusterId,
        /// The new leader.
        to: MemberId,
    },
    /// Makes a member start again with an empty disk and a new id: one that was removed, or that belongs to
    /// the given log, which a recovery has replaced.
    Renew(MemberId, Option<ClusterId>),
    /// Asks what a recovery from a lost quorum would keep and lose.
    PlanRecovery {
        /// The log's id.
        cluster: ClusterId,
        /// The members that are left.
        survivors: Vec<MemberId>,
    },
    /// Has the member carry out an approved recovery.
    Recover {
        /// The log's id.
        cluster: ClusterId,
        /// The members that are left.
        survivors: Vec<MemberId>,
        /// The approved digest.
        digest: String,
        /// The voters that are destroyed.
        destroyed: Vec<MemberId>,
        /// The new log's id.
        new: ClusterId,
    },
}

impl MemberRequest {
    /// Whether the answer may take as long as it takes to read and write a whole log.
    fn is_long(&self) -> bool {
        matches!(self, MemberRequest::PlanRecovery { .. } | MemberRequest::Recover { .. })
    }
}

/// A member's answer.
#[derive(Clone, Debug, PartialEq)]
pub enum MemberResponse {
    /// Its status.
    Report(Box<Report>),
    /// What a recovery would do.
    Recovery(Box<PlanRecoveryResponse>),
    /// It was done.
    Done,
}

/// Sends requests to members. The operator connects to them; tests replace this.
pub trait Members: Send + Sync {
    /// Sends a request to one member.
    ///
    /// # Errors
    /// If the member cannot be reached, rejects the request, or sends an invalid answer.
    fn ask<'a>(
        &'a self,
        target: &'a Target,
        ask: MemberRequest,
    ) -> BoxFuture<'a, Result<MemberResponse, MemberError>>;
}

/// Connects to members, and keeps the connections that work.
#[derive(Default)]
pub struct GrpcMembers {
    open: Mutex<BTreeMap<String, (Target, AdminClient)>>,
}

impl Members for GrpcMembers {
    fn ask<'a>(
        &'a self,
        target: &'a Target,
        ask: MemberRequest,
    ) -> BoxFuture<'a, Result<MemberResponse, MemberError>> {
        Box::pin(async move {
            if ask.is_long() {
                return answer(connect(target, WHOLE_LOG).await?, target, ask).await;
            }
            // A pod that returns with another address replaces its earlier connection.
            let key = target.host.clone();
            let known = self.with(|open| open.get(&key).filter(|(t, _)| t == target).map(|(_, c)| c.clone()));
            let client = match known {
                Some(client) => client,
                None => {
                    let client = connect(target, HAND_OVER).await?;
                    self.with(|open| {
                        if open.len() >= MAX_CONNECTIONS {
                            // Most of these belong to deleted clusters; the others connect again.
                            open.clear();
                        }
                        open.insert(key.clone(), (target.clone(), client.clone()))
                    });
                    client
                }
            };
            let answer = answer(client, target, ask).await;
            if matches!(&answer, Err(e) if e.is_lost()) {
                self.with(|open| open.remove(&key));
            }
            answer
        })
    }
}

impl GrpcMembers {
    fn with<T>(&self, act: impl FnOnce(&mut BTreeMap<String, (Target, AdminClient)>) -> T) -> T {
        act(&mut self.open.lock())
    }
}

impl MemberError {
    /// Whether the connection should be closed.
    fn is_lost(&self) -> bool {
        match self {
            MemberError::Unreachable { .. } | MemberError::Malformed(_) => true,
            // A member that starts closes this connection.
            MemberError::DiskFull => true,
            MemberError::Refused { code, .. } => matches!(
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
async fn connect(target: &Target, timeout: Duration) -> Result<AdminClient, MemberError> {
    let host = if target.ip.contains(':') { format!("[{}]", target.ip) } else { target.ip.clone() };
    let scheme = if target.credentials.is_some() { "https" } else { "http" };
    let address = format!("{scheme}://{host}:{PORT_ADMIN}");
    let unreachable = |why: String| MemberError::Unreachable { address: address.clone(), why };
    let mut endpoint = Endpoint::from_shared(address.clone())
        .map_err(|e| unreachable(chain(&e)))?
        .connect_timeout(CONNECT)
        // A recovery may take an hour; a node that has lost its power must not take as long.
        .http2_keep_alive_interval(ALIVE)
        .keep_alive_timeout(ALIVE)
        .timeout(timeout);
    if let Some(credentials) = &target.credentials {
        let tls = ClientTlsConfig::new()
            .ca_certificate(Certificate::from_pem(&credentials.ca))
            .identity(Identity::from_pem(&credentials.pair.certificate, &credentials.pair.key))
            .domain_name(&target.host)
            .timeout(CONNECT);
        endpoint = endpoint.tls_config(tls).map_err(|e| unreachable(chain(&e)))?;
    }
    let channel = endpoint.connect().await.map_err(|e| unreachable(chain(&e)))?;
    Ok(AdminClient::new(channel))
}

async fn answer(
    mut client: AdminClient,
    target: &Target,
    ask: MemberRequest,
) -> Result<MemberResponse, MemberError> {
    let bytes = convert::cluster_bytes;
    match ask {
        MemberRequest::Status => return status(client, target).await,
        MemberRequest::Initialize { cluster, members, settings } => {
            let members =
                members.into_iter().map(|(name, id)| GenesisMember { member: id.0, name }).collect();
            let settings = Some(convert::settings(&settings));
            let cluster_id = bytes(cluster).into();
            let request = InitializeRequest { cluster_id, members, alpha: 0, settings };
            client.initialize(asked(request, CHANGE)).await.map_err(rejected("Initialize"))?;
        }
        MemberRequest::Join { cluster, digest } => {
            let request = JoinRequest { cluster_id: bytes(cluster).into(), genesis_digest: digest.into() };
            client.join(asked(request, ASK)).await.map_err(rejected("Join"))?;
        }
        MemberRequest::AddLearner(change, pod) => {
            let request = asked(change_request(&change, pod), CHANGE);
            client.add_learner(request).await.map_err(rejected("AddLearner"))?;
        }
        MemberRequest::Promote(change) => {
            let request = asked(change_request(&change, String::new()), CHANGE);
            client.promote(request).await.map_err(rejected("Promote"))?;
        }
        MemberRequest::Remove(change) => {
            let request = asked(change_request(&change, String::new()), CHANGE);
            client.remove_member(request).await.map_err(rejected("RemoveMember"))?;
        }
        MemberRequest::ChangeSettings { cluster, version, settings } => {
            let settings = Some(convert::settings(&settings));
            let cluster_id = bytes(cluster).into();
            let request = ChangeSettingsRequest { cluster_id, expected_version: version, settings };
            client.change_settings(asked(request, CHANGE)).await.map_err(rejected("ChangeSettings"))?;
        }
        MemberRequest::Transfer { cluster, to } => {
            let request = TransferLeaderRequest { cluster_id: bytes(cluster).into(), to: Some(to.0) };
            let request = asked(request, HAND_OVER);
            client.transfer_leader(request).await.map_err(rejected("TransferLeader"))?;
        }
        MemberRequest::Renew(member, left) => {
            let left_cluster_id = left.map(bytes).unwrap_or_default().into();
            let request = asked(RenewRequest { member: member.0, left_cluster_id }, CHANGE);
            client.renew(request).await.map_err(rejected("Renew"))?;
        }
        MemberRequest::PlanRecovery { cluster, survivors } => {
            let survivors = survivors.iter().map(|member| member.0).collect();
            let request = PlanRecoveryRequest { cluster_id: bytes(cluster).into(), survivors };
            let planned = client.plan_recovery(asked(request, WHOLE_LOG)).await;
            return Ok(MemberResponse::Recovery(Box::new(
                planned.map_err(rejected("PlanRecovery"))?.into_inner(),
            )));
        }
        MemberRequest::Recover { cluster, survivors, digest, destroyed, new } => {
            let request = RecoverRequest {
                cluster_id: bytes(cluster).into(),
                survivors: survivors.iter().map(|member| member.0).collect(),
                digest,
                destroyed: destroyed.iter().map(|member| member.0).collect(),
                new_cluster_id: bytes(new).into(),
            };
            client.recover(asked(request, WHOLE_LOG)).await.map_err(rejected("Recover"))?;
        }
    }
    Ok(MemberResponse::Done)
}

async fn status(mut client: AdminClient, target: &Target) -> Result<MemberResponse, MemberError> {
    let answer = client.status(asked(StatusRequest {}, ASK)).await;
    let answer = answer.map_err(no_status)?.into_inner();
    if answer.name != target.pod {
        let why = format!("it calls itself '{}', not '{}'", answer.name, target.pod);
        return Err(MemberError::Malformed(why));
    }
    Ok(MemberResponse::Report(Box::new(convert::report(answer)?)))
}

fn change_request(change: &Change, name: String) -> ChangeRequest {
    ChangeRequest {
        cluster_id: convert::cluster_bytes(change.cluster).into(),
        expected_version: change.version,
        operation_id: change.operation.as_bytes().to_vec().into(),
        member: change.member.0,
        name,
    }
}

fn asked<T>(message: T, timeout: Duration) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.set_timeout(timeout);
    request
}

fn rejected(call: &'static str) -> impl Fn(tonic::Status) -> MemberError {
    move |status| MemberError::Refused { call, code: status.code(), message: status.message().to_owned() }
}

/// Why a member has told no status. One that runs tells it with a full disk, too.
fn no_status(status: tonic::Status) -> MemberError {
    match Failure::from_status(&status) {
        Some(failure) if failure.reason() == Reason::DiskFull => MemberError::DiskFull,
        _ => rejected("Status")(status),
    }
}

/// Formats an error and its causes on one line.
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            text.push_str(": ");
            text.push_str(&cause_text);
        }
        next = cause.source();
    }
    text
}
