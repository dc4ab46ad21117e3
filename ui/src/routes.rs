//! The requests that the server accepts.

use crate::access::{self, Token};
use crate::assets;
use crate::backend::{Backend, FaultInjector};
use crate::client::{LOG_ID_HEADER, NoResponse, Write};
use crate::sampler::Sampler;
use axum::Router;
use axum::body::Bytes;
use axum::extract::{Path, Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::middleware::{self, Next};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{get, post};
use serde_json::json;
use std::sync::Arc;

/// The routes of a member's API that the page reads.
const MEMBER_ROUTES: [&str; 14] = [
    "/openapi.json",
    "/v1/entries",
    "/v1/tail",
    "/v1/streams",
    "/v1/types",
    "/v1/consumers",
    "/v1/queues",
    "/v1/queues/{queue}",
    "/v1/queues/{queue}/jobs",
    "/v1/queues/{queue}/job",
    "/v1/tables/{table}",
    "/v1/schedules",
    "/v1/locks",
    "/v1/machines",
];
/// Those that it may post to if actions are allowed. A member records each in its audit log.
const ACTION_ROUTES: [&str; 3] =
    ["/v1/queues/{queue}/retry", "/v1/queues/{queue}/cancel", "/v1/queues/{queue}/update"];
const MEMBERS_PREFIX: &str = "/api/members/";
const JSON: [(axum::http::HeaderName, &str); 1] = [(CONTENT_TYPE, "application/json")];

struct Context {
    title: String,
    actor: Option<String>,
    sampler: Sampler,
}

pub(crate) fn router(
    token: Token,
    backend: Arc<dyn Backend>,
    faults: Option<Arc<dyn FaultInjector>>,
) -> Router {
    let actor = backend.actor().map(str::to_owned);
    let allows_actions = actor.is_some() || faults.is_some();
    let context = Arc::new(Context { actor, title: backend.title(), sampler: Sampler::new(backend) });
    let mut router = Router::new().route("/api/cluster", get(cluster)).route("/assets/{*name}", get(asset));
    for view in assets::VIEWS {
        router = router.route(view, get(Html(assets::PAGE)));
    }
    for route in MEMBER_ROUTES {
        router = router.route(&format!("{MEMBERS_PREFIX}{{member}}{route}"), get(forward_get));
    }
    if let Some(faults) = faults {
        router = router.route("/api/members/{member}/faults/{fault}", post(inject_fault).with_state(faults));
        router = router.route("/api/members/{member}/v1/entries", post(forward_post));
    }
    if allows_actions {
        for route in ACTION_ROUTES {
            router = router.route(&format!("{MEMBERS_PREFIX}{{member}}{route}"), post(forward_post));
        }
    }
    router
        .fallback(async || problem(StatusCode::NOT_FOUND, "there is no such path"))
        .layer(middleware::from_fn_with_state(token, authorize))
        .with_state(context)
}

/// An error in the shape of the members' errors.
fn problem(status: StatusCode, detail: &str) -> Response {
    (status, JSON, json!({ "detail": detail }).to_string()).into_response()
}

async fn authorize(State(token): State<Token>, request: Request, next: Next) -> Response {
    let path = request.uri().path();
    let is_public = assets::VIEWS.contains(&path) || path.starts_with("/assets/");
    let mut response = if !access::has_local_host(request.headers()) {
        problem(StatusCode::FORBIDDEN, "open this page at 127.0.0.1 or localhost")
    } else if !is_public && !token.is_in(request.headers()) {
        problem(StatusCode::UNAUTHORIZED, "the token is missing or wrong: open the address that was printed")
    } else {
        next.run(request).await
    };
    access::add_security_headers(response.headers_mut());
    response
}

async fn asset(Path(name): Path<String>) -> Response {
    match assets::find(&name) {
        Some((media_type, content)) => ([(CONTENT_TYPE, media_type)], content).into_response(),
        None => problem(StatusCode::NOT_FOUND, "there is no such file"),
    }
}

async fn cluster(State(context): State<Arc<Context>>) -> Response {
    let members = context.sampler.report().await;
    (JSON, json!({ "title": context.title, "actor": context.actor, "members": members }).to_string())
        .into_response()
}

async fn forward_get(State(context): State<Arc<Context>>, uri: Uri) -> Response {
    forward(&context, &uri, None).await
}

/// Another site cannot forge this request (CSRF), because a browser never adds the bearer token by itself. axum limits the
/// body to 2 MB.
async fn forward_post(
    State(context): State<Arc<Context>>,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    // An update can also replace a queue's query or position, which the page never does.
    let is_allowed =
        |parameter: &str| matches!(parameter.split_once('='), Some(("paused" | "timeout_ms", _)));
    let is_pause = body.is_empty() && uri.query().is_some_and(|query| query.split('&').all(is_allowed));
    if uri.path().ends_with("/update") && !is_pause {
        return problem(StatusCode::FORBIDDEN, "the page may only pause and resume a queue");
    }
    forward(&context, &uri, Some(Write { body, log_id: headers.get(LOG_ID_HEADER).cloned() })).await
}

/// Sends the path after the member's name, and the query, to that member. Of the browser's headers, only the log id of a
/// write is sent.
async fn forward(context: &Context, uri: &Uri, write: Option<Write>) -> Response {
    let target = uri.path_and_query().and_then(|target| target.as_str().strip_prefix(MEMBERS_PREFIX));
    let (member, path) =
        target.and_then(|target| Some(target.split_at(target.find('/')?))).unwrap_or_default();
    let Some(source) = context.sampler.source(member).await else {
        return problem(StatusCode::NOT_FOUND, "there is no such member");
    };
    // In a task, because the page aborts its requests at each click, and a dropped request closes its connection.
    let path = path.to_owned();
    let response = tokio::spawn(async move { source.api.request(&path, write).await }).await;
    match response.unwrap_or_else(|error| Err(NoResponse::Lost(error.to_string()))) {
        // The page must not mistake a token that the member rejects for its own.
        Ok((StatusCode::UNAUTHORIZED, body)) => (StatusCode::FORBIDDEN, JSON, body).into_response(),
        Ok((status, body)) => (status, JSON, body).into_response(),
        Err(NoResponse::NotSent(why)) => problem(StatusCode::BAD_GATEWAY, &format!("{member}: {why}")),
        Err(NoResponse::Lost(why)) => problem(StatusCode::GATEWAY_TIMEOUT, &format!("{member}: {why}")),
    }
}

async fn inject_fault(
    State(faults): State<Arc<dyn FaultInjector>>,
    Path((member, fault)): Path<(String, String)>,
) -> Response {
    let Ok(fault) = fault.parse() else { return problem(StatusCode::NOT_FOUND, "there is no such fault") };
    // In a task, so that a page that is closed does not leave a fault half injected.
    let injected = tokio::spawn(async move { faults.inject(&member, fault).await }).await;
    match injected.unwrap_or_else(|error| Err(error.to_string())) {
        Ok(()) => StatusCode::NO_CONTENT.into_response(),
        Err(error) => problem(StatusCode::CONFLICT, &error),
    }
}
