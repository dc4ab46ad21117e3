//! Faults on command: HTTP on the cluster's control socket, for any program, and the commands that use it.

use super::cluster::{Action, Cluster, FaultError};
use super::{Fault, Member, Target, http, membership};
use axum::Router;
use axum::extract::{Path as Segments, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UnixListener;

/// Serves `POST /members/N/FAULT`, `POST /members/N/slow/MS`, `POST /advance/MS`, `POST /scale/N`, `POST /backup`,
/// `POST /restore` and `GET /members`. N may be `leader` or `follower`; the response then has the member's number.
pub(super) async fn serve(listener: UnixListener, cluster: Arc<Cluster>) {
    let router = Router::new()
        .route("/members", get(show))
        .route("/members/{number}/{fault}", post(inject_fault))
        .route("/members/{number}/slow/{by}", post(slow_down_links))
        .route("/scale/{replicas}", post(scale))
        .route("/advance/{by}", post(advance_time))
        .route(
            "/backup",
            post(async |State(cluster): State<Arc<Cluster>>| {
                run_detached(async move { cluster.backup().await.map(no_content) }).await
            }),
        )
        .route(
            "/restore",
            post(async |State(cluster): State<Arc<Cluster>>| {
                run_detached(async move { cluster.restore().await.map(no_content) }).await
            }),
        )
        .with_state(cluster);
    if let Err(error) = axum::serve(listener, router).await {
        tracing::error!(%error, "the control socket ended");
    }
}

async fn show(State(cluster): State<Arc<Cluster>>) -> Response {
    match serde_json::to_string(&cluster.show().await) {
        Ok(formatted) => ([("content-type", "application/json")], formatted + "\n").into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

/// Runs `work` to its end even if the caller disconnects: it must not be left half done.
async fn run_detached<T: IntoResponse + Send + 'static>(
    work: impl Future<Output = anyhow::Result<T>> + Send + 'static,
) -> Response {
    match tokio::spawn(work).await.unwrap_or_else(|error| Err(error.into())) {
        Ok(done) => done.into_response(),
        Err(error) => match error.downcast_ref() {
            Some(why) => rejection(why),
            None => (StatusCode::CONFLICT, format!("{error:#}\n")).into_response(),
        },
    }
}

fn no_content((): ()) -> StatusCode {
    StatusCode::NO_CONTENT
}

async fn scale(State(cluster): State<Arc<Cluster>>, Segments(replicas): Segments<u8>) -> Response {
    run_detached(async move { membership::scale(&cluster, replicas).await }).await
}

async fn wipe(cluster: Arc<Cluster>, target: &str) -> Response {
    let target = match target.parse() {
        Ok(target) => target,
        Err(message) => return (StatusCode::BAD_REQUEST, message).into_response(),
    };
    run_detached(async move {
        let number = cluster.resolve(target).await?;
        membership::wipe(&cluster, number).await?;
        Ok(confirmation(target, number))
    })
    .await
}

async fn advance_time(State(cluster): State<Arc<Cluster>>, Segments(by): Segments<u64>) -> Response {
    run_detached(async move { cluster.advance_time(Duration::from_millis(by)).await.map(no_content) }).await
}

async fn inject_fault(
    State(cluster): State<Arc<Cluster>>,
    Segments((target, name)): Segments<(String, String)>,
) -> Response {
    let action = match name.as_str() {
        "kill" => Action::Kill,
        "start" => Action::Start,
        "wipe" => return wipe(cluster, &target).await,
        "pause" => Action::Pause,
        "resume" => Action::Resume,
        "cut" => Action::Cut,
        "heal" => Action::Heal,
        "slow" => Action::Slow(100),
        _ => {
            let message =
                format!("{name} is not a fault: use kill, start, wipe, pause, resume, cut, heal or slow\n");
            return (StatusCode::NOT_FOUND, message).into_response();
        }
    };
    apply(&cluster, &target, action).await
}

async fn slow_down_links(
    State(cluster): State<Arc<Cluster>>,
    Segments((target, by)): Segments<(String, u32)>,
) -> Response {
    apply(&cluster, &target, Action::Slow(by)).await
}

async fn apply(cluster: &Cluster, target: &str, action: Action) -> Response {
    let target = match target.parse() {
        Ok(target) => target,
        Err(message) => return (StatusCode::BAD_REQUEST, message).into_response(),
    };
    let applied = async {
        let number = cluster.resolve(target).await?;
        cluster.inject_fault(number, action).await.map(|()| number)
    };
    match applied.await {
        Ok(number) => confirmation(target, number),
        Err(why) => rejection(&why),
    }
}

/// A caller that has named a role learns which member had it.
fn confirmation(target: Target, number: usize) -> Response {
    match target {
        Target::Number(_) => StatusCode::NO_CONTENT.into_response(),
        Target::Leader | Target::Follower => format!("{number}\n").into_response(),
    }
}

fn rejection(why: &FaultError) -> Response {
    let code = match why {
        FaultError::NoMember { .. } => StatusCode::NOT_FOUND,
        FaultError::State { .. } | FaultError::NoRole(_) => StatusCode::CONFLICT,
        FaultError::System { .. } => StatusCode::INTERNAL_SERVER_ERROR,
    };
    (code, format!("{why}\n")).into_response()
}

/// Asks the cluster behind this socket for a fault; prints what it says.
pub(super) async fn call(socket: &Path, fault: Fault) -> anyhow::Result<()> {
    let (method, path) = match fault {
        Fault::Show => ("GET", "/members".to_owned()),
        Fault::AdvanceTime { by } => ("POST", format!("/advance/{}", by.as_millis())),
        Fault::Backup => ("POST", "/backup".to_owned()),
        Fault::Restore => ("POST", "/restore".to_owned()),
        Fault::Kill(Member { target }) => ("POST", format!("/members/{target}/kill")),
        Fault::Start(Member { target }) => ("POST", format!("/members/{target}/start")),
        Fault::Wipe(Member { target }) => ("POST", format!("/members/{target}/wipe")),
        Fault::Scale { replicas } => ("POST", format!("/scale/{replicas}")),
        Fault::Pause(Member { target }) => ("POST", format!("/members/{target}/pause")),
        Fault::Resume(Member { target }) => ("POST", format!("/members/{target}/resume")),
        Fault::Cut(Member { target }) => ("POST", format!("/members/{target}/cut")),
        Fault::Heal(Member { target }) => ("POST", format!("/members/{target}/heal")),
        Fault::Slow { member: Member { target }, by } => {
            ("POST", format!("/members/{target}/slow/{}", by.as_millis()))
        }
    };
    print!("{}", http::request(socket, method, &path).await?);
    Ok(())
}
