//! The newest status and metrics of each member. A request of the page starts a refresh, but waits for it only briefly, so
//! that a member that hangs does not freeze the view of the others.

use crate::backend::{Backend, Member, Port};
use crate::client::Client;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

/// How long a request waits for the refreshes that it has started.
const REFRESH_WAIT: Duration = Duration::from_millis(500);
/// Minimum time between two refreshes of a member, however many pages are open.
const REFRESH_INTERVAL: Duration = Duration::from_millis(200);
/// The prefixes of the metrics that the page uses.
const METRICS: [&str; 6] = [
    "synod_backup_",
    "synod_request_seconds_",
    "synod_commit_seconds_sum",
    "synod_commit_seconds_count",
    "synod_first_index",
    "synod_disk_usage_bytes",
];

/// The result of the last refresh.
#[derive(Clone, Debug, Default, Serialize)]
struct Sample {
    /// The last response to `GET /v1/status`. It is retained after an error.
    status: Option<Value>,
    /// When the status was received, in milliseconds since the server started.
    time_ms: u128,
    /// Why the last request for the status failed.
    error: Option<String>,
    /// Values by series, as in the exposition format: `name{label="value"}`.
    metrics: BTreeMap<String, f64>,
    /// Why the last request for the metrics failed.
    metrics_error: Option<String>,
}

/// A member in the response to `GET /api/cluster`.
#[derive(Debug, Serialize)]
pub(crate) struct MemberReport {
    #[serde(flatten)]
    member: Member,
    #[serde(flatten)]
    sample: Sample,
    /// For how long a request for the status has been in flight, in milliseconds.
    pending_ms: Option<u128>,
}

/// The connections to one member, and its last sample.
pub(crate) struct Source {
    pub(crate) api: Client,
    metrics: Client,
    state: Mutex<SourceState>,
}

#[derive(Default)]
struct SourceState {
    sample: Sample,
    refresh_start: Option<Instant>,
    is_status_pending: bool,
    are_metrics_pending: bool,
}

/// The sources of a backend's members.
pub(crate) struct Sampler {
    backend: Arc<dyn Backend>,
    start: Instant,
    sources: Mutex<BTreeMap<String, Arc<Source>>>,
}

impl Sampler {
    pub(crate) fn new(backend: Arc<dyn Backend>) -> Sampler {
        Sampler { backend, start: Instant::now(), sources: Mutex::default() }
    }

    /// Returns the backend's current members, and closes the connections to former ones.
    async fn members(&self) -> Vec<(Member, Arc<Source>)> {
        let members = self.backend.members().await;
        let mut sources = self.sources.lock();
        sources.retain(|name, _| members.iter().any(|member| member.name == *name));
        let with_source = |member: Member| {
            let client = |port| Client::new(self.backend.clone(), &member.name, port);
            let source = sources.entry(member.name.clone()).or_insert_with(|| {
                let (api, metrics) = (client(Port::Api), client(Port::Metrics));
                Arc::new(Source { api, metrics, state: Mutex::default() })
            });
            let source = source.clone();
            (member, source)
        };
        members.into_iter().map(with_source).collect()
    }

    /// Returns the source of a member; `None` if the backend has no such member.
    pub(crate) async fn source(&self, name: &str) -> Option<Arc<Source>> {
        self.members().await.into_iter().find(|(member, _)| member.name == name).map(|(_, source)| source)
    }

    /// Refreshes all members, and returns what is known after at most [`REFRESH_WAIT`].
    pub(crate) async fn report(&self) -> Vec<MemberReport> {
        let members = self.members().await;
        let deadline = Instant::now() + REFRESH_WAIT;
        let refreshes: Vec<_> =
            members.iter().flat_map(|(member, source)| source.refresh(member, self.start)).collect();
        for refresh in refreshes {
            // A late refresh continues, and a later request gets its result.
            drop(timeout_at(deadline, refresh).await);
        }
        let report = |(member, source): (Member, Arc<Source>)| {
            let state = source.state.lock();
            let pending_since = state.refresh_start.filter(|_| state.is_status_pending);
            let pending_ms = pending_since.map(|start| start.elapsed().as_millis());
            MemberReport { member, sample: state.sample.clone(), pending_ms }
        };
        members.into_iter().map(report).collect()
    }
}

impl Source {
    /// Starts the requests that are not in flight already.
    fn refresh(self: &Arc<Self>, member: &Member, server_start: Instant) -> Vec<JoinHandle<()>> {
        let mut state = self.state.lock();
        let is_recent = state.refresh_start.is_some_and(|start| start.elapsed() < REFRESH_INTERVAL);
        if state.is_status_pending || is_recent {
            return Vec::new();
        }
        (state.refresh_start, state.is_status_pending) = (Some(Instant::now()), true);
        let mut tasks = vec![tokio::spawn(self.clone().refresh_status(server_start))];
        if member.has_metrics && !state.are_metrics_pending && state.sample.error.is_none() {
            state.are_metrics_pending = true;
            tasks.push(tokio::spawn(self.clone().refresh_metrics()));
        }
        tasks
    }

    async fn refresh_status(self: Arc<Self>, server_start: Instant) {
        let status = self.api.get("/v1/status").await.and_then(|(code, body)| {
            let body: Value = serde_json::from_slice(&body).map_err(|_| format!("{code}, without JSON"))?;
            if code.is_success() {
                return Ok(body);
            }
            Err(body["detail"].as_str().map_or_else(|| code.to_string(), str::to_owned))
        });
        let mut state = self.state.lock();
        state.is_status_pending = false;
        state.sample.error = status.as_ref().err().cloned();
        if let Ok(status) = status {
            (state.sample.status, state.sample.time_ms) = (Some(status), server_start.elapsed().as_millis());
        }
    }

    async fn refresh_metrics(self: Arc<Self>) {
        let metrics = self.metrics.get("/metrics").await.and_then(|(code, body)| match code.is_success() {
            true => Ok(parse_metrics(&String::from_utf8_lossy(&body))),
            false => Err(code.to_string()),
        });
        let mut state = self.state.lock();
        state.are_metrics_pending = false;
        state.sample.metrics_error = metrics.as_ref().err().cloned();
        state.sample.metrics = metrics.unwrap_or_default();
    }
}

/// Returns the series of [`METRICS`] in the Prometheus text format.
fn parse_metrics(text: &str) -> BTreeMap<String, f64> {
    let series = |line: &str| {
        // A label's value may contain spaces.
        let (name, value) = line.rsplit_once(' ')?;
        Some((name.to_owned(), value.parse().ok()?))
    };
    text.lines().filter(|line| METRICS.iter().any(|name| line.starts_with(name))).filter_map(series).collect()
}
