//! The generated gRPC clients and messages on this crate's connection, for tests, tools, and requests that the
//! SDK does not support. Needs the feature `wire`.
//!
//! This module exposes types of tonic and of the generated messages, which change with their versions. A
//! minor version of this crate may therefore break code that uses it. No other part of the crate exposes
//! them.

use crate::connect::{self, Target};
use crate::error::status_to_error;
use crate::events::EventSender;
use crate::retry::{ATTEMPT_TIMEOUT, deadline_after, with_retries};
use crate::{Client, ConnectError, RequestError};
use std::path::Path;
use synod_proto::admin::v1::export_client::ExportClient;
use synod_proto::v1::cluster_client::ClusterClient;
use synod_proto::v1::{
    HistoryRequest, HistoryResponse, Reason, StatusRequest, StatusResponse, WatchRoleRequest,
    WatchRoleResponse,
};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::client::GrpcService;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

pub use crate::transport::Transport;

/// Returns a channel to the socket at `path`, which connects with the first request and again after it broke.
///
/// # Errors
/// Returns an error if the path is invalid for a socket.
pub fn channel(path: &Path) -> Result<Channel, ConnectError> {
    Ok(connect::channel(&Target::socket(path)?, &EventSender::new(), &CancellationToken::new()))
}

/// Returns a client of the service that exports the log's slots, on the connection of `client`.
pub fn export(client: &Client) -> ExportClient<impl GrpcService<Body, ResponseBody = Body> + use<>> {
    ExportClient::new(client.channels.requests.clone())
}

/// Sends an idempotent request with a generated client, and retries it as the SDK does, within the client's timeout.
///
/// # Errors
/// See [`RequestError`].
pub async fn call<Q: Clone, A, F>(
    client: &Client,
    request: Q,
    send: impl Fn(Transport, Request<Q>) -> F,
) -> Result<A, RequestError>
where
    F: Future<Output = Result<Response<A>, Status>>,
{
    with_retries(client.timeout, request, |request| send(client.channels.requests.clone(), request)).await
}

/// Converts the status of a failed request into an error.
pub fn error(status: &Status) -> RequestError {
    RequestError::from_status(status)
}

/// Returns a request for a single attempt, with the client's timeout, but at most ten seconds.
fn once<Q>(client: &Client, request: Q) -> Request<Q> {
    let mut request = Request::new(request);
    request.set_timeout(client.timeout.min(ATTEMPT_TIMEOUT));
    request
}

/// Returns the complete status of a member, with a single attempt.
///
/// # Errors
/// See [`RequestError`].
pub async fn status(client: &Client) -> Result<StatusResponse, RequestError> {
    let response =
        ClusterClient::new(client.channels.requests.clone()).status(once(client, StatusRequest {})).await;
    response.map(tonic::Response::into_inner).map_err(status_to_error)
}

/// Returns the history of configurations and leaderships, with a single attempt.
///
/// # Errors
/// See [`RequestError`].
pub async fn history(client: &Client) -> Result<HistoryResponse, RequestError> {
    let response =
        ClusterClient::new(client.channels.requests.clone()).history(once(client, HistoryRequest {})).await;
    response.map(tonic::Response::into_inner).map_err(status_to_error)
}

/// Returns whether the member leads, with a single attempt. Unlike [`Client::watch_role`], this fails if the
/// member does not say it.
///
/// # Errors
/// See [`RequestError`]; `Reason::NoLeader` if the member does not know of any leadership in time.
pub async fn role(client: &Client) -> Result<WatchRoleResponse, RequestError> {
    let mut service = ClusterClient::new(client.channels.requests.clone());
    let deadline = deadline_after(client.timeout.min(ATTEMPT_TIMEOUT));
    let mut roles =
        service.watch_role(once(client, WatchRoleRequest {})).await.map_err(status_to_error)?.into_inner();
    match tokio::time::timeout_at(deadline, roles.message()).await {
        Ok(Ok(Some(role))) => Ok(role),
        Ok(Ok(None)) => Err(RequestError::local(Reason::Transport, "the member ended the stream")),
        Ok(Err(status)) => Err(status_to_error(status)),
        Err(_) => Err(RequestError::local(Reason::NoLeader, "this member does not know of any leader yet")),
    }
}
