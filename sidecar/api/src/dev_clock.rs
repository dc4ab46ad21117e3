//! The socket on which `synod dev` advances the clocks of its members. No other member has it
//! (docs: design/state.md,
//! "Time in a dev cluster").
//!
//! | `POST` | member | effect |
//! |---|---|---|
//! | `/log-time/MILLISECONDS` | the leader | advances log time, and waits until all that is due by then has expired |
//! | `/wall-clock` | each | reads the file of the offset again |
//! | `/due-clock` | the leader | brings the due clock up to the wall clock |
//! | `/election` | a sole voter | ends its election timeout |

use axum::Router;
use axum::extract::{Path as Segment, State};
use axum::http::StatusCode;
use axum::routing::post;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use synod_log::timers::due;
use synod_log::value::{ClockOperation, Operation};
use synod_log::{SystemState, Time};
use synod_member::replica::driver::Handle;
use synod_member::replica::shared::Shared;
use synod_net::runtime::clock;
use tokio::net::UnixListener;
use tokio::time::Instant;

/// The file in the cluster's directory with the sum of all advances, in milliseconds. It outlasts restarts.
const OFFSET_FILE: &str = "clock-offset";
const TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

type Failure = (StatusCode, String);

fn failure(error: impl std::fmt::Display) -> Failure {
    (StatusCode::CONFLICT, error.to_string())
}

/// The socket of the member `name`, in the cluster's directory.
pub fn socket_path(dir: &Path, name: &str) -> PathBuf {
    dir.join(format!("clock-{name}"))
}

/// How far the cluster in `dir` is ahead of the system's clock.
///
/// # Errors
/// If the file exists, but cannot be read.
pub fn read_offset(dir: &Path) -> io::Result<Duration> {
    match std::fs::read_to_string(dir.join(OFFSET_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Duration::ZERO),
        text => text?.parse().map(Duration::from_millis).map_err(io::Error::other),
    }
}

/// Replaces the offset atomically, because a member may be starting.
///
/// # Errors
/// If the file cannot be written.
pub fn write_offset(dir: &Path, offset: Duration) -> io::Result<()> {
    let temporary = dir.join(OFFSET_FILE).with_extension("new");
    std::fs::write(&temporary, offset.as_millis().to_string())?;
    std::fs::rename(temporary, dir.join(OFFSET_FILE))
}

/// Sets the wall clock of this process to that of the cluster in `dir`.
///
/// # Errors
/// See [`read_offset`].
pub fn load_offset(dir: &Path) -> io::Result<()> {
    read_offset(dir).map(clock::set_dev_offset)
}

/// Serves the requests until the future is dropped.
pub async fn serve(listener: UnixListener, dir: PathBuf, shared: Arc<Shared>) {
    let router = Router::new()
        .route("/log-time/{milliseconds}", post(skip_log_time))
        .route("/wall-clock", post(reload_offset).with_state(dir))
        .route("/due-clock", post(advance_due_clock))
        .route("/election", post(skip_election_timeout))
        .with_state(shared);
    if let Err(error) = axum::serve(listener, router).await {
        tracing::error!(%error, "the socket of the dev clock ended");
    }
}

async fn reload_offset(State(dir): State<PathBuf>) -> Result<(), Failure> {
    load_offset(&dir).map_err(failure)
}

async fn skip_election_timeout(State(shared): State<Arc<Shared>>) {
    shared.handle().skip_election_timeout();
}

async fn skip_log_time(
    State(shared): State<Arc<Shared>>,
    Segment(milliseconds): Segment<u64>,
) -> Result<(), Failure> {
    let (handle, span) = (shared.handle(), Duration::from_millis(milliseconds));
    let target = handle.inspect(|state| state.log_time()).await.map_err(failure)?.unwrap_or_default() + span;
    handle.skip_log_time(span);
    advance_until(&handle, move |state| state.log_time() >= target).await?;
    // A test can then check a TTL without polling. The time has advanced even if expiry is stuck, so that is no error.
    let deadline = Instant::now() + TIMEOUT / 2;
    let is_expiring = |state: &SystemState| !state.due_expiry_scans().is_empty();
    while handle.inspect(is_expiring).await.map_err(failure)? == Some(true) && Instant::now() < deadline {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

async fn advance_due_clock(State(shared): State<Arc<Shared>>) -> Result<(), Failure> {
    // Due times are rounded up to a tick.
    let target = Time(clock::wall_time().0.next_multiple_of(due::jiffy_time(1).0));
    advance_until(&shared.handle(), move |state| state.due_clock() >= target).await
}

/// Proposes batches, each of which reads the clocks, until the applied state has reached a time.
async fn advance_until(
    handle: &Handle,
    is_reached: impl Fn(&SystemState) -> bool + Copy + Send + 'static,
) -> Result<(), Failure> {
    let deadline = Instant::now() + TIMEOUT;
    while Instant::now() < deadline {
        let advance = Operation::Clock(ClockOperation::Advance(Time(0)));
        handle.propose_and_wait(advance, Some(deadline)).await.map_err(failure)?;
        if handle.inspect(is_reached).await.map_err(failure)? == Some(true) {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(failure("the time was not reached: advance it while the cluster has a stable leader"))
}
