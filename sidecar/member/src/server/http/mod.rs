//! HTTP and JSON on the socket, for clients without a gRPC library. Each request is handled by the service
//! that handles the gRPC call, with the same bounds and reasons (docs: socket.md, "With curl").

mod checkpoints;
mod consumers;
mod entries;
mod events;
mod info;
mod input;
mod openapi;
mod problem;
mod role;
mod routes;

use super::grpc::cluster;
use super::grpc::cluster::ClusterService;
use super::log_id::LogHeader;
use super::{CheckpointsService, ConsumersService, Guard, LogService, failure};
use crate::checkpoints::Checkpoints;
use crate::connections::{HttpApi, ResponseMemory};
use crate::shared::Shared;
use crate::spans::Trace;
use crate::views;
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Response, header};
use axum::response::IntoResponse;
use problem::Problem;
use routes::{Call, Route};
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;
use synod_proto::v1::Reason;
use tonic::Status;
use tonic::service::Routes;

/// The services that handle the requests.
#[derive(Clone)]
struct Api {
    log: LogService,
    consumers: ConsumersService,
    checkpoints: CheckpointsService,
    cluster: ClusterService,
    shared: Arc<Shared>,
}

/// The parts of a request.
struct ApiRequest {
    /// The name at the end of the path; empty if there is none.
    name: String,
    query: input::Query,
    headers: HeaderMap,
    /// The trace that the request belongs to.
    trace: Option<Trace>,
    body: Body,
}

pub(super) use problem::FailureReason;
pub(super) use routes::call_name;

type ApiResult = Result<Response<Body>, Problem>;

/// The interface that a member serves besides gRPC.
pub fn http_api(shared: &Arc<Shared>, guard: &Guard, manager: &Checkpoints) -> HttpApi {
    let api = Api {
        log: LogService::new(shared.clone(), guard.clone()),
        consumers: ConsumersService::new(shared.clone(), guard.clone()),
        checkpoints: CheckpointsService::new(manager.clone()),
        cluster: ClusterService::new(shared.clone(), guard.clone()),
        shared: shared.clone(),
    };
    let router = Router::new().fallback(serve).with_state(api);
    HttpApi { routes: Routes::from(router), problem: rejection, is_streaming }
}

fn rejection(status: &Status) -> Response<tonic::body::Body> {
    Problem::from(status).into_response().map(tonic::body::Body::new)
}

/// Whether a request's body is consumed as it arrives, and is never in memory as a whole.
fn is_streaming(request: &Parts) -> bool {
    routes::find(&request.method, request.uri.path())
        .is_ok_and(|(route, _)| route.call == Call::SaveCheckpoint)
}

async fn serve(State(api): State<Api>, request: Request) -> Response<Body> {
    let log = LogHeader::new(api.shared.clone());
    let mut response = dispatch(&api, &log, request).await.unwrap_or_else(Problem::into_response);
    log.put(response.headers_mut());
    response
}

async fn dispatch(api: &Api, log: &LogHeader, request: Request) -> ApiResult {
    let (parts, body) = request.into_parts();
    let found = parse_request(&parts);
    let call = found.as_ref().ok().map(|(route, ..)| route.call);
    let rejected = log.rejection(&parts.headers);
    // A client that gets its response while it still sends may mistake that for a broken connection.
    let body = match call {
        Some(Call::Append | Call::SaveCheckpoint) if rejected.is_none() => body,
        Some(Call::SaveCheckpoint) => checkpoints::discard(body).await,
        _ => input::discard(body).await,
    };
    let (route, name, query) = found?;
    if let Some(failure) = rejected {
        let problem = Problem::from(failure::status(failure));
        return Err(if route.call == Call::Append { problem.of_append() } else { problem });
    }
    let trace = parts.extensions.get().cloned();
    let incoming = ApiRequest { name, query, headers: parts.headers, trace, body };
    match route.call {
        Call::Append => entries::append(api, incoming).await,
        Call::Read => entries::read(api, incoming).await,
        Call::Follow => entries::follow(api, incoming).await,
        Call::Tail => entries::tail(api, incoming).await,
        Call::Status => status(api).await,
        Call::History => history(api).await,
        Call::Info => info::get(api).await,
        Call::Role => role::watch(api).await,
        Call::ListConsumers => consumers::list(api, incoming).await,
        Call::GetConsumer => consumers::get(api, incoming).await,
        Call::RegisterConsumer => consumers::register(api, incoming).await,
        Call::AdvanceConsumer => consumers::advance(api, incoming).await,
        Call::SeekConsumer => consumers::seek(api, incoming).await,
        Call::RemoveConsumer => consumers::remove(api, incoming).await,
        Call::ListCheckpoints => checkpoints::list(api, incoming).await,
        Call::FetchCheckpoint | Call::FetchNewestCheckpoint => checkpoints::fetch(api, incoming).await,
        Call::SaveCheckpoint => checkpoints::save(api, incoming).await,
        Call::ResumeCheckpoint => checkpoints::resume(api, incoming).await,
        Call::Openapi => json(&openapi::document()),
    }
}

/// Parses the route, the name in the path, and the parameters.
fn parse_request(parts: &Parts) -> Result<(&'static Route, String, input::Query), Problem> {
    let (route, name) = routes::find(&parts.method, parts.uri.path())?;
    let query = input::Query::parse(parts.uri.query(), &route.parameters());
    let query = query.map_err(|problem| match route.call {
        Call::Append => problem.of_append(),
        _ => problem,
    })?;
    if let Some((missing, _, meaning)) = route.missing(&query) {
        return Err(Problem::invalid(format!("{missing} is missing: {meaning}")));
    }
    Ok((route, name, query))
}

impl Api {
    /// The first index that can be read here.
    fn first_index(&self) -> u64 {
        self.shared.handle().first_index().0
    }
}

/// A request to a service, with its deadline.
fn request<T>(message: T, timeout: Duration) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.set_timeout(timeout);
    request
}

/// Adds a trace to a request.
fn with_trace<T>(mut request: tonic::Request<T>, trace: Option<Trace>) -> tonic::Request<T> {
    if let Some(trace) = trace {
        request.extensions_mut().insert(trace);
    }
    request
}

fn json(value: &impl Serialize) -> ApiResult {
    let mut text = serde_json::to_vec(value).map_err(|error| Problem::new(Reason::Internal, error))?;
    // curl prints the response as it is, and the shell puts its next prompt right after it.
    text.push(b'\n');
    let memory = ResponseMemory { bytes: text.len(), read_permit: None };
    let mut response = Response::new(Body::from(text));
    response.extensions_mut().insert(memory);
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    Ok(response)
}

async fn status(api: &Api) -> ApiResult {
    let status = cluster::status(&api.shared).await?;
    json(&views::status(&status).map_err(|error| Problem::new(Reason::Internal, error))?)
}

async fn history(api: &Api) -> ApiResult {
    json(&views::History::from(&cluster::history(&api.shared).await?))
}
