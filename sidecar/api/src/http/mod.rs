//! The client API over HTTP and JSON, for clients without a gRPC library: an adapter that turns each request into a request
//! of the [`Service`] (docs: socket.md, "With curl").

mod append_body;
mod checkpoints;
mod consumers;
mod entries;
mod events;
mod filter;
mod info;
mod input;
mod locks;
mod openapi;
mod parameters;
mod problem;
mod queues;
mod role;
mod routes;
mod schedules;
mod streams;
mod subscription;
mod tables;

use super::log_id::LogHeader;
use super::service::{RequestContext, Service};
use crate::views;
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Response, header};
use axum::response::IntoResponse;
use problem::Problem;
use routes::{Endpoint, Route};
use serde::Serialize;
use std::sync::Arc;
use synod_net::connections::{HttpApi, ResponseMemory};
use synod_proto::v1::{Failure, HistoryRequest, Reason, StatusRequest};
use tonic::Status;
use tonic::service::Routes;

/// The parts of a request.
struct ApiRequest {
    /// The name at the end of the path; empty if there is none.
    name: String,
    query: input::Query,
    headers: HeaderMap,
    context: RequestContext,
    body: Body,
}

pub(crate) use events::failure_event;
pub(crate) use problem::FailureReason;
pub(crate) use routes::route_name;

type ApiResult = Result<Response<Body>, Problem>;

/// The interface that a member serves besides gRPC.
pub(crate) fn http_api(service: &Arc<Service>) -> HttpApi {
    let router = Router::new().fallback(serve).with_state(service.clone());
    HttpApi { routes: Routes::from(router), problem: rejection_response, is_streaming }
}

fn rejection_response(status: &Status) -> Response<tonic::body::Body> {
    Problem::from_status(status).into_response().map(tonic::body::Body::new)
}

/// The response for a failure. `is_http` is unset for gRPC.
pub(crate) fn error_response(failure: Failure, is_http: bool) -> Response<Body> {
    if is_http { Problem::from(failure).into_response() } else { failure.to_status().into_http() }
}

/// The path of the RPC whose permission a request needs. A request without a route needs only a grant, and then gets its
/// 404 or 405 from [`dispatch`].
pub(crate) fn rpc_path(request: &Parts) -> &'static str {
    routes::find(&request.method, request.uri.path())
        .map_or(Endpoint::Openapi, |(route, _)| route.endpoint)
        .rpc()
}

/// Whether a request's body is consumed as it arrives, and is never in memory as a whole.
fn is_streaming(request: &Parts) -> bool {
    routes::find(&request.method, request.uri.path())
        .is_ok_and(|(route, _)| route.endpoint == Endpoint::SaveCheckpoint)
}

async fn serve(State(service): State<Arc<Service>>, request: Request) -> Response<Body> {
    let log = LogHeader::new(service.shared.clone()).for_request(request.headers());
    let mut response = dispatch(&service, &log, request).await.unwrap_or_else(Problem::into_response);
    log.add_to_response(response.headers_mut());
    response
}

async fn dispatch(service: &Arc<Service>, log: &LogHeader, request: Request) -> ApiResult {
    let (parts, body) = request.into_parts();
    let found = parse_request(&parts);
    let endpoint = found.as_ref().ok().map(|(route, ..)| route.endpoint);
    let rejected = log.rejection(&parts.headers).or_else(|| unsupported_precondition(&parts));
    // A client that gets its response while it still sends may mistake that for a broken connection.
    let body = match endpoint {
        Some(
            Endpoint::Append
            | Endpoint::AppendToStream
            | Endpoint::PutRow
            | Endpoint::PutSchedule
            | Endpoint::SaveCheckpoint,
        ) if rejected.is_none() => body,
        Some(Endpoint::SaveCheckpoint) => checkpoints::discard(body).await,
        _ => {
            // Ignoring it would create a queue of every entry, or settle jobs or delete a stream with other options than
            // were meant.
            if input::discard_body(body).await
                && endpoint.is_some()
                && (["/v1/queues/", "/v1/locks/", "/v1/tables/"]
                    .iter()
                    .any(|path| parts.uri.path().starts_with(path))
                    || endpoint == Some(Endpoint::DeleteStream))
            {
                return Err(Problem::invalid("this request has no body: pass its options as URL parameters"));
            }
            Body::empty()
        }
    };
    let (route, name, query) = found?;
    let with_outcome =
        |problem: Problem| if route.endpoint.is_append() { problem.of_append() } else { problem };
    if let Some(failure) = rejected {
        return Err(with_outcome(failure.into()));
    }
    let mut context = RequestContext::new(&parts.extensions, Some(query.timeout().map_err(with_outcome)?));
    context.on_behalf_of =
        parts.headers.get("synod-on-behalf-of").map(|name| String::from_utf8_lossy(name.as_bytes()).into());
    let incoming = ApiRequest { name, query, headers: parts.headers, context, body };
    handle(service, route.endpoint, incoming).await.map_err(with_outcome)
}

async fn handle(service: &Arc<Service>, endpoint: Endpoint, incoming: ApiRequest) -> ApiResult {
    match endpoint {
        Endpoint::Append | Endpoint::AppendToStream => entries::append(service, incoming).await,
        Endpoint::ReadStream => streams::read(service, incoming).await,
        Endpoint::DeleteStream => streams::delete(service, incoming).await,
        Endpoint::ListStreams => streams::list(service, incoming).await,
        Endpoint::ListTypes => streams::list_types(service, incoming).await,
        Endpoint::Read => entries::read(service, incoming).await,
        Endpoint::Follow => subscription::follow(service, incoming).await,
        Endpoint::Tail => entries::tail(service, incoming).await,
        Endpoint::Status => status(service, incoming).await,
        Endpoint::History => history(service, incoming).await,
        Endpoint::Info => info::get(service, incoming).await,
        Endpoint::Role => role::watch(service, incoming).await,
        Endpoint::ListConsumers => consumers::list(service, incoming).await,
        Endpoint::GetConsumer => consumers::get(service, incoming).await,
        Endpoint::RegisterConsumer => consumers::register(service, incoming).await,
        Endpoint::AdvanceConsumer => consumers::advance(service, incoming).await,
        Endpoint::SeekConsumer => consumers::seek(service, incoming).await,
        Endpoint::RemoveConsumer => consumers::remove(service, incoming).await,
        Endpoint::ListQueues => queues::list(service, incoming).await,
        Endpoint::GetQueue => queues::get(service, incoming).await,
        Endpoint::CreateQueue => queues::create(service, incoming).await,
        Endpoint::DeleteQueue => queues::delete(service, incoming).await,
        Endpoint::ClaimJobs => queues::claim(service, incoming).await,
        Endpoint::AckJobs => queues::ack(service, incoming).await,
        Endpoint::RetryJobs => queues::retry(service, incoming).await,
        Endpoint::ExtendJobs => queues::extend(service, incoming).await,
        Endpoint::DeadLetterJobs => queues::dead_letter(service, incoming).await,
        Endpoint::ListDeadLetters => queues::list_dead_letters(service, incoming).await,
        Endpoint::RequeueDeadLetters => queues::requeue(service, incoming).await,
        Endpoint::DiscardDeadLetters => queues::discard(service, incoming).await,
        Endpoint::UpdateQueue => queues::update(service, incoming).await,
        Endpoint::ReleaseJobs => queues::release(service, incoming).await,
        Endpoint::ListJobs => queues::list_jobs(service, incoming).await,
        Endpoint::GetJob => queues::get_job(service, incoming).await,
        Endpoint::CancelJobs => queues::cancel(service, incoming).await,
        Endpoint::RetryJobsNow => queues::retry_now(service, incoming).await,
        Endpoint::ListLocks => locks::list(service, incoming).await,
        Endpoint::GetLock => locks::get(service, incoming).await,
        Endpoint::AcquireLock => locks::acquire(service, incoming).await,
        Endpoint::RenewLock => locks::renew(service, incoming).await,
        Endpoint::ReleaseLock => locks::release(service, incoming).await,
        Endpoint::WatchLockPrefix => locks::watch_prefix(service, incoming).await,
        Endpoint::WatchLock => locks::watch(service, incoming).await,
        Endpoint::ListRows => tables::list(service, incoming).await,
        Endpoint::GetRow => tables::get(service, incoming).await,
        Endpoint::PutRow => tables::put(service, incoming).await,
        Endpoint::DeleteRow => tables::delete(service, incoming).await,
        Endpoint::WatchTable => tables::watch(service, incoming).await,
        Endpoint::ListSchedules => schedules::list(service, incoming).await,
        Endpoint::GetSchedule => schedules::get(service, incoming).await,
        Endpoint::PutSchedule => schedules::put(service, incoming).await,
        Endpoint::DeleteSchedule => schedules::delete(service, incoming).await,
        Endpoint::ListCheckpoints => checkpoints::list(service, incoming).await,
        Endpoint::FetchCheckpoint | Endpoint::FetchNewestCheckpoint => {
            checkpoints::fetch(service, incoming).await
        }
        Endpoint::SaveCheckpoint => checkpoints::save(service, incoming).await,
        Endpoint::DeleteCheckpoints => checkpoints::delete(service, incoming).await,
        Endpoint::ResumeCheckpoint => checkpoints::upload_progress(service, incoming).await,
        Endpoint::Openapi => json_response(&openapi::document()),
    }
}

/// Rejects a write with a precondition of RFC 9110. Ignoring it would make the write unconditional.
fn unsupported_precondition(request: &Parts) -> Option<Failure> {
    let preconditions = [header::IF_MATCH, header::IF_NONE_MATCH, header::IF_UNMODIFIED_SINCE];
    let name = preconditions
        .into_iter()
        .find(|name| !request.method.is_safe() && request.headers.contains_key(name))?;
    let advice = "for a conditional append, pass ?expected=VERSION, which is 0 for a new stream";
    Some(Failure::new(Reason::Invalid, format!("the header {name} is not supported: {advice}")))
}

/// Parses the route, the name in the path, and the parameters.
fn parse_request(parts: &Parts) -> Result<(&'static Route, String, input::Query), Problem> {
    let (route, name) = routes::find(&parts.method, parts.uri.path())?;
    let query = input::Query::parse(parts.uri.query(), &route.parameters());
    let query =
        query.map_err(|problem| if route.endpoint.is_append() { problem.of_append() } else { problem })?;
    if let Some(missing) = route.missing_parameter(&query) {
        return Err(Problem::invalid(format!("{} is missing: {}", missing.name, missing.description)));
    }
    Ok((route, name, query))
}

fn json_response(value: &impl Serialize) -> ApiResult {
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

async fn status(service: &Service, incoming: ApiRequest) -> ApiResult {
    let status = service.status(&incoming.context, StatusRequest {}).await?;
    json_response(&views::status(&status).map_err(|error| Problem::new(Reason::Internal, error))?)
}

async fn history(service: &Service, incoming: ApiRequest) -> ApiResult {
    json_response(&views::History::from(&service.history(&incoming.context, HistoryRequest {}).await?))
}
