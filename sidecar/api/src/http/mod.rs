//! The client API over HTTP and JSON, for clients without a gRPC library (docs: reference/api.md, "With curl").
//!
//! [`routes`] gives each RPC a method and a path. Parameters, bodies, responses and the OpenAPI document are derived from the
//! RPC's messages, and [`transcoder`] calls it. Only raw bodies and event streams have handlers of their own.

mod appends;
mod checkpoints;
mod events;
mod handler;
mod input;
mod openapi;
mod parameters;
mod problem;
mod routes;
mod transcoder;

use super::log_id::LogHeader;
use super::service::{RequestContext, Service};
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Response, header};
use axum::response::IntoResponse;
use bytes::Bytes;
use handler::Handler;
use input::ApiRequest;
use problem::Problem;
use routes::Route;
use serde::Serialize;
use std::sync::Arc;
use synod_net::connections::{HttpApi, ResponseMemory};
use synod_proto::v1::{Failure, Reason};
use tonic::Status;
use tonic::service::Routes;

pub(crate) use events::failure_event;
pub(crate) use problem::FailureReason;
pub(crate) use routes::route_name;

type ApiResult = Result<Response<Body>, Problem>;

/// The interface that a member serves besides gRPC.
pub fn http_api(service: &Arc<Service>) -> HttpApi {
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
        .map_or("/synod.v1.Cluster/ServerInfo", |route| route.rpc_path.as_str())
}

/// Whether a request's body is consumed as it arrives, and is never in memory as a whole.
fn is_streaming(request: &Parts) -> bool {
    routes::find(&request.method, request.uri.path())
        .is_ok_and(|route| route.handler == Handler::SaveCheckpoint)
}

async fn serve(State(service): State<Arc<Service>>, request: Request) -> Response<Body> {
    let log = LogHeader::new(service.shared.clone()).for_request(request.headers());
    let mut response = dispatch(service, &log, request).await.unwrap_or_else(Problem::into_response);
    log.add_to_response(response.headers_mut());
    response
}

async fn dispatch(service: Arc<Service>, log: &LogHeader, request: Request) -> ApiResult {
    let (parts, body) = request.into_parts();
    let route = routes::find(&parts.method, parts.uri.path());
    let is_append = route.as_ref().is_ok_and(|route| route.rpc.name() == "Append");
    let result = match route.and_then(|route| parse_head(route, log, parts)) {
        Ok(request) => handle(service, request, body).await,
        Err(problem) => {
            input::drain(&mut body.into_data_stream()).await;
            Err(problem)
        }
    };
    result.map_err(|problem| if is_append { problem.of_append() } else { problem })
}

/// Checks everything but the body.
fn parse_head(route: &'static Route, log: &LogHeader, parts: Parts) -> Result<ApiRequest, Problem> {
    let arguments = input::parse_url(route, &parts.uri)?;
    if let Some(failure) = log.rejection(&parts.headers).or_else(|| unsupported_precondition(&parts)) {
        return Err(failure.into());
    }
    let mut context = RequestContext::new(&parts.extensions, Some(input::timeout(&arguments)?));
    context.on_behalf_of =
        parts.headers.get("synod-on-behalf-of").map(|name| String::from_utf8_lossy(name.as_bytes()).into());
    Ok(ApiRequest { route, arguments, headers: parts.headers, context })
}

async fn handle(service: Arc<Service>, request: ApiRequest, body: Body) -> ApiResult {
    let route = request.route;
    if route.handler == Handler::SaveCheckpoint {
        return Box::pin(checkpoints::save(&service, request, body)).await;
    }
    let body = input::read_body(body).await?;
    // Ignoring it would, for example, only delete a stream that was meant to be erased.
    if !route.has_body() && !body.is_empty() {
        return Err(Problem::invalid("this request has no body: pass its options as URL parameters"));
    }
    match route.handler {
        Handler::Unary | Handler::UnaryWith(_) => transcoder::call(&service, request, body).await,
        Handler::Append => appends::append(&service, request, body).await,
        Handler::DeleteStream => appends::delete_stream(&service, request).await,
        Handler::PutRow => appends::put_row(&service, request, body).await,
        Handler::DeleteRow => appends::delete_row(&service, request).await,
        Handler::Subscribe => events::subscribe(&service, request).await,
        Handler::WatchRole => events::watch_role(&service, request).await,
        Handler::WatchLock => events::watch_lock(&service, request).await,
        Handler::WatchLocks => events::watch_locks(&service, request).await,
        Handler::WatchTable => events::watch_table(&service, request).await,
        Handler::FollowMachine => events::follow_machine(&service, request).await,
        Handler::FetchCheckpoint => checkpoints::fetch(&service, request).await,
        Handler::SaveCheckpoint => unreachable!("its body is streamed above"),
        Handler::Openapi => Ok(json_text_response(openapi::document())),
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

fn json_response(value: &impl Serialize) -> ApiResult {
    let mut text = serde_json::to_vec(value).map_err(|error| Problem::new(Reason::Internal, error))?;
    // curl prints the response as it is, and the shell puts its next prompt right after it.
    text.push(b'\n');
    Ok(json_text_response(text.into()))
}

fn json_text_response(text: Bytes) -> Response<Body> {
    let memory = ResponseMemory { bytes: text.len(), read_permit: None };
    let mut response = Response::new(Body::from(text));
    response.extensions_mut().insert(memory);
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    response
}
