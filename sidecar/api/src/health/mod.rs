//! The health port: /startupz, /readyz, /livez and /metrics.

pub(crate) mod backup;
mod coordination;
mod grants;
mod history;
mod machines;
mod peers;
mod queues;
mod tag_index;

use super::convert;
use super::maintenance::QueueStats;
use crate::failure;
use crate::service::machines::describe_all;
use axum::Router;
use axum::extract::State;
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::map_response;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::serve::Listener;
use parking_lot::Mutex;
use prometheus_client::encoding::text::{encode_eof, encode_registry};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use synod_descriptors as descriptors;
use synod_member::maintenance::backup::Backup;
use synod_member::replica::driver::{ApplicationState, StatusReport};
use synod_member::replica::shared::Shared;
use synod_member::replica::telemetry::Metrics;
use synod_member::space::DiskUsage;
use synod_member::space::{Space, SpaceLevel};
use synod_member::transport::{Context, Outbox};
use synod_net::access::AccessMetrics;
use synod_net::connections::{Connection, Incoming, SocketMetrics};
use synod_net::tls::{Tls, Validity};
use synod_paxos::bounds;
use synod_paxos::status::{MemberState, Role};
use tokio::net::{TcpListener, TcpStream};

/// Timeout for one iteration of the driver's loop, after which the member counts as hung. It is constant, because the
/// loop waits neither for the disk nor for peers.
const LOOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of consumers that have a metric of their own.
const MAX_CONSUMER_METRICS: usize = 20;

/// The state behind the health port. The port opens before the disk does, because recovery may take long.
#[derive(Clone, Debug, Default)]
pub struct Health {
    running: Arc<OnceLock<Running>>,
    /// What the member waits for before it opens its disk.
    wait_reason: Arc<Mutex<Option<String>>>,
    /// The queues as the leader's loop sampled them last.
    pub queue_stats: QueueStats,
}

#[derive(Debug)]
struct Running {
    shared: Arc<Shared>,
    outbox: Arc<Outbox>,
    usage: DiskUsage,
    backup: Backup,
    tls: Option<Tls>,
    /// Metrics that are updated while the member runs.
    live_registry: Registry,
}

impl Health {
    /// Records why the disk cannot be opened yet; `None` when it is tried again.
    pub fn set_wait_reason(&self, why: Option<String>) {
        *self.wait_reason.lock() = why;
    }

    /// Records that the disk is recovered and the socket is open.
    pub fn mark_started(&self, context: &Context, metrics: &Metrics, backup: Backup) {
        let Context { shared, tls, outbox, .. } = context.clone();
        // This happens once; a second call has no effect.
        let live_registry = live_metrics(metrics);
        let usage = DiskUsage::new(shared.space().dir());
        drop(self.running.set(Running { shared, outbox, usage, backup, tls, live_registry }));
    }

    async fn report(&self) -> Option<StatusReport> {
        let running = self.running.get()?;
        let handle = running.shared.handle();
        tokio::time::timeout(LOOP_TIMEOUT, handle.status()).await.ok()?.ok()
    }

    async fn application(&self) -> Option<ApplicationState> {
        let running = self.running.get()?;
        let handle = running.shared.handle();
        tokio::time::timeout(LOOP_TIMEOUT, handle.application()).await.ok()?.ok()
    }
}

/// Passes the admitted connections to axum.
struct HealthListener(Incoming<TcpListener>);

impl Listener for HealthListener {
    type Io = Connection<TcpStream>;
    type Addr = ();

    async fn accept(&mut self) -> (Connection<TcpStream>, ()) {
        (self.0.next().await, ())
    }

    fn local_addr(&self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Allows one request per connection: none stays open, and one without a request is closed.
async fn close_after_response(mut response: Response) -> Response {
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    response
}

/// Serves until the process ends.
pub async fn serve(listener: Incoming<TcpListener>, health: Health) {
    let router = Router::new()
        .route("/startupz", get(startup_probe))
        .route("/readyz", get(readiness_probe))
        .route("/livez", get(liveness_probe))
        .route("/metrics", get(metrics))
        .with_state(health);
    let router =
        router.layer(axum::extract::DefaultBodyLimit::max(0)).layer(map_response(close_after_response));
    if let Err(error) = axum::serve(HealthListener(listener), router).await {
        tracing::error!(%error, "the health port ended");
    }
}

fn probe_response(ok: bool, text: impl Into<String>) -> Response {
    let code = if ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (code, format!("{}\n", text.into())).into_response()
}

/// Reports whether storage is recovered and the socket is open, not whether there is a quorum.
async fn startup_probe(State(health): State<Health>) -> Response {
    match health.running.get() {
        Some(_) => probe_response(true, "started"),
        None => probe_response(
            false,
            health.wait_reason.lock().as_deref().unwrap_or("the disk is being recovered"),
        ),
    }
}

async fn readiness_probe(State(health): State<Health>) -> Response {
    match health.report().await {
        Some(report) => match convert::readiness(&report.status) {
            Ok(()) => probe_response(true, "ready"),
            Err(why) => probe_response(false, why),
        },
        None => probe_response(false, "not started, or stopping"),
    }
}

/// Reports whether the driver's loop makes progress, and nothing else. Before the start, and while another log is read,
/// there is no loop that could hang.
async fn liveness_probe(State(health): State<Health>) -> Response {
    match health.running.get() {
        Some(running) if !running.shared.is_stopping() => match health.report().await {
            Some(_) => probe_response(true, "alive"),
            None if running.shared.is_replacing() => probe_response(true, "another log is being read"),
            None => probe_response(false, "the driver's loop is stalled"),
        },
        _ => probe_response(true, "alive"),
    }
}

async fn metrics(State(health): State<Health>) -> Response {
    let (Some(running), Some(report), Some(application)) =
        (health.running.get(), health.report().await, health.application().await)
    else {
        return probe_response(false, "not started, or stopping");
    };
    let mut text = String::new();
    let mut now = sampled_metrics(running, &report);
    register_consumers(&mut now, &application);
    queues::register_queues(&mut now, &health.queue_stats.lock());
    grants::register_grants(
        &mut now,
        &crate::admin::grants::usage(&running.shared).await.unwrap_or_default(),
    );
    register_replicated_state(&mut now, &report);
    machines::register_machines(&mut now, &describe_all(&running.shared.handle()).machines);
    peers::register_peers(&mut now, &report);
    backup::register_backup(&mut now, &running.backup);
    history::register_history(&mut now, &running.shared).await;
    tag_index::register_tag_index(&mut now, &running.shared.handle());
    register_disk_usage(&mut now, running.usage.scan(LOOP_TIMEOUT).await);
    let encoded = encode_registry(&mut text, &running.live_registry)
        .and_then(|()| encode_registry(&mut text, &now))
        .and_then(|()| encode_eof(&mut text));
    match encoded {
        Ok(()) => {
            let kind = "application/openmetrics-text; version=1.0.0; charset=utf-8";
            ([(header::CONTENT_TYPE, kind)], text).into_response()
        }
        Err(error) => probe_response(false, error.to_string()),
    }
}

fn counter(registry: &mut Registry, name: &str, help: &str, value: u64) {
    let counter = Counter::<u64>::default();
    counter.inc_by(value);
    registry.register(name, help, counter);
}

fn register_access(registry: &mut Registry, access: &AccessMetrics) {
    registry.register(
        "remote_requests",
        "Authorized requests of remote clients, by grant",
        access.requests.clone(),
    );
    registry.register(
        "remote_denials",
        "Denied requests of remote clients, by grant and reason",
        access.denials.clone(),
    );
    registry.register(
        "grant_request_bytes",
        "Bytes that a grant has asked to write through this member",
        access.request_bytes.clone(),
    );
    registry.register(
        "grant_throttled",
        "Requests that a rate quota has delayed or rejected",
        access.throttled.clone(),
    );
    registry.register(
        "key_fetch_failures",
        "Failed attempts to fetch a token issuer's keys",
        access.key_fetch_failures.clone(),
    );
}

/// Metrics that are updated while the member runs, registered once.
fn live_metrics(metrics: &Metrics) -> Registry {
    let mut registry = Registry::with_prefix("synod");
    let requests = &metrics.requests;
    register_access(&mut registry, &metrics.access);
    registry.register(
        "requests",
        "Completed requests, by RPC or route and by reason; OK: success",
        requests.completed.clone(),
    );
    registry.register(
        "request_seconds",
        "Request latency; for a stream, the time until its response began",
        requests.seconds.clone(),
    );
    registry.register("requests_in_flight", "Requests in flight", requests.open.clone());
    registry.register(
        "append_requests",
        "Append requests received from clients",
        metrics.append_requests.clone(),
    );
    registry.register("append_entries", "Entries in append requests", metrics.append_entries.clone());
    registry.register("appended", "Append requests that succeeded", metrics.appended.clone());
    registry.register(
        "append_duplicates",
        "Append requests that were duplicates of an earlier attempt",
        metrics.append_duplicates.clone(),
    );
    registry.register(
        "append_rechecks",
        "Appends that were proposed again, because the check of their condition or key was out of date",
        metrics.append_rechecks.clone(),
    );
    registry.register(
        "append_rejected",
        "Append requests that were rejected and not appended",
        metrics.append_rejected.clone(),
    );
    registry.register(
        "append_unknown",
        "Append requests with unknown outcome",
        metrics.append_unknown.clone(),
    );
    let help = "Times that a waiting claim has looked at its queue again";
    registry.register("claim_wakeups", help, metrics.claim_wakeups.clone());
    let help = "Pages of loads and gets of rows that the stream cache has served";
    registry.register("stream_cache_hits", help, metrics.stream_cache_hits.clone());
    let help = "Loads of streams and gets of rows that had to read the log";
    registry.register("stream_cache_misses", help, metrics.stream_cache_misses.clone());
    registry.register("loop_iterations", "Iterations of the driver's loop", metrics.loop_iterations.clone());
    registry.register("commit_batches", "Write batches of the core", metrics.commit_batches.clone());
    registry.register("commit_seconds", "Time of a disk transaction", metrics.commit_seconds.clone());
    register_slot_records(&mut registry, metrics);
    register_checkpoints(&mut registry, metrics);
    let subscriptions = metrics.grant_subscriptions.clone();
    registry.register("grant_subscriptions", "Open subscriptions and role watches of a grant", subscriptions);
    coordination::register_watches(&mut registry, metrics);
    register_sockets(&mut registry, &metrics.sockets);
    let version = Family::<[(&str, &str); 1], Gauge>::default();
    version.get_or_create(&[("version", env!("CARGO_PKG_VERSION"))]).set(1);
    registry.register("build_info", "1, with the version of this program", version);
    registry
}

/// Gauges of the replicated state that show a problem before requests do.
fn register_replicated_state(registry: &mut Registry, report: &StatusReport) {
    let limit = report.status.settings.map_or(0, |settings| settings.limits.session_rows);
    let gauges = [
        (
            "entry_time_ahead_seconds",
            "How far the newest entry's time is ahead of this clock; 0 up to a minute",
            report.entry_time_ahead.as_secs(),
        ),
        (
            "schedule_ahead_seconds",
            "How far the last tick of a schedule is ahead of this clock; 0 up to a minute",
            report.schedule_ahead.as_secs(),
        ),
        ("session_rows_limit", "Rows at which new sessions are rejected", u64::from(limit)),
    ];
    for (name, help, value) in gauges {
        let gauge = Gauge::<i64>::default();
        gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        registry.register(name, help, gauge);
    }
}

/// Metrics that are read from the core and the system at each scrape.
fn sampled_metrics(running: &Running, report: &StatusReport) -> Registry {
    let mut registry = Registry::with_prefix("synod");
    let mut gauge = |name: &str, help: &str, value: u64| {
        let gauge = Gauge::<i64>::default();
        gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        registry.register(name, help, gauge);
    };
    let status = &report.status;
    gauge("last_index", "The last index applied here", status.last_index.0);
    gauge("applied_slot", "The last slot applied by this member", status.applied.0);
    gauge(
        "chosen_through",
        "The end of the prefix of slots that this member knows to be chosen",
        status.chosen_through.0,
    );
    gauge(
        "durable_through",
        "The end of the prefix of chosen slots that is durable on this disk",
        status.durable_through.0,
    );
    gauge("fencing_epoch", "The fencing epoch of the newest applied leadership", status.fencing_epoch.0);
    gauge("is_leader", "Whether this member leads", u64::from(status.role == Role::Leader));
    gauge("has_leader", "Whether this member knows a leader", u64::from(status.leader.is_some()));
    gauge("ready", "Whether this member is ready", u64::from(convert::readiness(status).is_ok()));
    gauge("incarnation", "Number of times that this member has started", status.incarnation.0);
    gauge(
        "leases",
        "Whether leaders may read under a lease",
        u64::from(status.settings.is_some_and(|s| s.leases)),
    );
    gauge("has_lease", "Whether this leader holds a read lease", u64::from(status.lease));
    gauge("settings_version", "Version of the settings in force", status.settings.map_or(0, |s| s.version));
    gauge(
        "session_rows",
        "Rows of the session table: sessions and their responses",
        status.session_rows as u64,
    );
    gauge("snapshot_points", "Snapshot points that the log can be trimmed to", status.snapshot_points as u64);
    gauge("appends_in_flight", "Appends in flight", status.waiting_appends as u64);
    let connected = status.peers.iter().filter(|peer| peer.connected).count();
    gauge("peers_connected", "Peers with a connection", connected as u64);
    gauge("first_index", "The first index that can be read here", running.shared.handle().first_index().0);
    let waiting = status.damaged.len() as u64;
    gauge("rows_awaiting_repair", "Damaged slot records on this disk that await repair from a peer", waiting);
    let undecided = u64::from(status.undecided.is_some());
    gauge("wal_undecided", "1 while this member may lack votes from an unreadable WAL record", undecided);
    register_peer_counters(&mut registry, running, report);
    register_member_state(&mut registry, &status.state);
    register_disk_space(&mut registry, running.shared.space());
    register_buffers(&mut registry, running, status.unwritten_bytes);
    descriptors(&mut registry);
    registry.register(
        "dropped_log_lines",
        "Diagnostic lines that were dropped because nobody read standard error",
        synod_net::log_queue::dropped_lines(),
    );
    if let Some(tls) = &running.tls {
        register_certificates(&mut registry, tls.validity());
    }
    registry
}

fn register_peer_counters(registry: &mut Registry, running: &Running, report: &StatusReport) {
    counter(
        registry,
        "messages_dropped",
        "Messages to peers dropped at full queues",
        running.outbox.dropped_messages(),
    );
    counter(
        registry,
        "reads_under_lease",
        "Read points that this leader granted under its lease",
        report.status.reads_under_lease,
    );
    counter(
        registry,
        "messages_unknown",
        "Messages of peers of a kind that this version does not know",
        running.shared.unknown_messages(),
    );
    counter(
        registry,
        "duplicate_identities",
        "Peer connections rejected because two processes have one member id",
        running.shared.duplicate_count(),
    );
}

/// Positions of consumers. A log may have a thousand of them; those furthest behind are what keeps entries
/// from being trimmed.
fn register_consumers(registry: &mut Registry, application: &ApplicationState) {
    let count = Gauge::<i64>::default();
    count.set(i64::try_from(application.consumers.len()).unwrap_or(i64::MAX));
    registry.register("consumers", "Registered consumers", count);
    let mut all: Vec<_> = application.consumers.iter().collect();
    all.sort_by_key(|(_, index)| **index);
    let lags = Family::<[(&str, String); 1], Gauge>::default();
    for (name, index) in all.into_iter().take(MAX_CONSUMER_METRICS) {
        let lag = application.last_index.0.saturating_sub(index.0);
        lags.get_or_create(&[("consumer", name.clone())]).set(i64::try_from(lag).unwrap_or(i64::MAX));
    }
    let help = "Consumer lag in entries, for the consumers with the largest lag";
    registry.register("consumer_lag_entries", help, lags);
}

fn register_certificates(registry: &mut Registry, validity: Validity) {
    let Validity { expires, ca_expires, loads, is_stale } = validity;
    let mut gauge = |name: &str, help: &str, value: i64| {
        let gauge = Gauge::<i64>::default();
        gauge.set(value);
        registry.register(name, help, gauge);
    };
    gauge("certificate_expires_seconds", "Seconds until this member's certificate expires", expires);
    gauge(
        "ca_certificate_expires_seconds",
        "Seconds until the last CA certificate of the bundle expires",
        ca_expires,
    );
    gauge(
        "certificate_stale",
        "Whether the certificate files cannot be used and older ones stay in use",
        i64::from(is_stale),
    );
    counter(registry, "certificate_reloads", "Certificate reloads", loads);
}

fn register_sockets(registry: &mut Registry, socket_metrics: &SocketMetrics) {
    let SocketMetrics {
        connections_rejected,
        connections_evicted,
        connections_stalled,
        requests_evicted,
        requests_rejected,
        messages_aborted,
        messages_rejected,
        responses_aborted,
        responses_rejected,
    } = socket_metrics;
    let counters = [
        ("socket_connections_rejected", "Connections rejected at the connection limit", connections_rejected),
        ("socket_connections_evicted", "Idle connections evicted for new ones", connections_evicted),
        (
            "socket_connections_stalled",
            "Connections closed because the client stopped reading",
            connections_stalled,
        ),
        ("socket_requests_evicted", "Requests evicted for those of other connections", requests_evicted),
        (
            "socket_requests_rejected",
            "Requests rejected at the limit of requests in flight",
            requests_rejected,
        ),
        ("socket_messages_aborted", "Request messages that timed out or were evicted", messages_aborted),
        ("socket_messages_rejected", "Request messages rejected for lack of memory", messages_rejected),
        (
            "socket_responses_aborted",
            "Responses that were not read in time or were evicted",
            responses_aborted,
        ),
        ("socket_responses_rejected", "Responses rejected for lack of memory", responses_rejected),
    ];
    for (name, help, counter) in counters {
        registry.register(name, help, counter.clone());
    }
}

fn descriptors(registry: &mut Registry) {
    let gauge = Gauge::<i64>::default();
    gauge.set(i64::try_from(descriptors::limit()).unwrap_or(i64::MAX));
    registry.register("open_files_limit", "Limit of open file descriptors", gauge);
    counter(
        registry,
        "descriptor_waits",
        "Times that a file or a connection had to wait for a descriptor",
        descriptors::wait_count(),
    );
}

/// A gauge with a value for each of `values`, named by `label`.
fn register_labelled_gauge(
    registry: &mut Registry,
    name: &str,
    help: &str,
    label: &'static str,
    values: impl IntoIterator<Item = (&'static str, u64)>,
) {
    let gauges = Family::<[(&str, &str); 1], Gauge>::default();
    for (of, value) in values {
        gauges.get_or_create(&[(label, of)]).set(i64::try_from(value).unwrap_or(i64::MAX));
    }
    registry.register(name, help, gauges);
}

/// The size and the limit of each buffer.
fn register_buffers(registry: &mut Registry, running: &Running, unwritten: usize) {
    let [appends, inbox] = running.shared.handle().queue_usage();
    let writes = (unwritten, bounds::ACCEPT_BACKLOG_BYTES);
    let buffers = [
        ("appends", appends),
        ("inbox", inbox),
        ("writes", writes),
        ("outbox", running.outbox.fullest_queue_usage()),
    ];
    let help = "Buffered bytes: appends in flight, messages from peers, disk writes, and the longest queue to a peer";
    register_labelled_gauge(
        registry,
        "buffer_bytes",
        help,
        "buffer",
        buffers.map(|(name, (bytes, _))| (name, bytes as u64)),
    );
    let help =
        "Buffer limits in bytes; beyond them appends are rejected, and peer messages wait or are resent";
    register_labelled_gauge(
        registry,
        "buffer_limit_bytes",
        help,
        "buffer",
        buffers.map(|(name, (_, limit))| (name, limit as u64)),
    );
}

/// Disk usage by category.
fn register_disk_usage(registry: &mut Registry, bytes: Vec<(&'static str, u64)>) {
    register_labelled_gauge(registry, "disk_usage_bytes", "Disk usage in bytes, by purpose", "part", bytes);
}

fn register_disk_space(registry: &mut Registry, space: &Space) {
    let mut gauge = |name: &str, help: &str, value: u64| {
        let gauge = Gauge::<i64>::default();
        gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        registry.register(name, help, gauge);
    };
    let (free, total) = space.bytes();
    gauge("disk_free_bytes", "Bytes that are free on the disk", free);
    gauge("disk_size_bytes", "Size of the disk", total);
    gauge("disk_reserve_bytes", "Free bytes below which appends are rejected", space.reserve());
    gauge(
        "disk_low",
        "Whether less than four times the reserve is free",
        u64::from(space.level() >= SpaceLevel::Low),
    );
    gauge(
        "disk_full",
        "Whether appends are rejected because of this disk",
        u64::from(space.level() >= SpaceLevel::Full),
    );
    let rejected = u64::from(space.rejection_reason().is_some());
    gauge("appends_rejected_disk_full", "Whether appends are rejected here because of any disk", rejected);
}

/// Reports 1 for the current state, and 0 for each other one.
fn register_member_state(registry: &mut Registry, state: &MemberState) {
    let states = Family::<[(&str, &str); 1], Gauge>::default();
    let now = failure::state_to_proto(state);
    for name in ["UNINITIALIZED", "JOINING", "RECOVERING", "ACTIVE", "QUARANTINED", "REMOVED", "HALTED"] {
        let is_now = now.as_str_name().strip_prefix("MEMBER_STATE_") == Some(name);
        states.get_or_create(&[("state", name)]).set(i64::from(is_now));
    }
    registry.register("member_state", "1 for the state that this member is in", states);
}

fn register_slot_records(registry: &mut Registry, metrics: &Metrics) {
    let mut counter = |name: &str, help: &str, counter: &Counter| {
        registry.register(name, help, counter.clone());
    };
    counter("rows_damaged", "Slot records of this disk found damaged or missing", &metrics.records_damaged);
    counter("rows_repaired", "Damaged slot records that were repaired", &metrics.records_repaired);
    let unreadable = "Proposals not accepted because this version cannot decode them";
    counter("proposals_unreadable", unreadable, &metrics.proposals_unreadable);
    let healed = "Damaged snapshots that were repaired";
    counter("snapshots_repaired", healed, &metrics.snapshots_repaired);
    counter("scrub_passes", "Passes of the scrubber through the whole log", &metrics.scrub_passes);
    counter("scrub_rows", "Slot records that the scrubber read", &metrics.scrub_records);
    counter("scrub_bytes", "Bytes that the scrubber read", &metrics.scrub_bytes);
    counter(
        "scrub_unrepairable",
        "Damage found by the scrubber that peers cannot repair",
        &metrics.scrub_unrepairable,
    );
    registry.register("scrub_slot", "The slot that the scrubber has reached", metrics.scrub_slot.clone());
}

fn register_checkpoints(registry: &mut Registry, metrics: &Metrics) {
    registry.register(
        "checkpoints_missing",
        "Checkpoints that the log lists and this disk lacks",
        metrics.checkpoints_missing.clone(),
    );
    registry.register(
        "checkpoints_saved",
        "Checkpoints saved through this member",
        metrics.checkpoints_saved.clone(),
    );
    registry.register(
        "checkpoints_damaged",
        "Checkpoints that failed a checksum on this disk",
        metrics.checkpoints_damaged.clone(),
    );
    registry.register(
        "checkpoint_sent_bytes",
        "Checkpoint bytes sent to peers",
        metrics.checkpoint_bytes_sent.clone(),
    );
    registry.register(
        "checkpoint_received_bytes",
        "Checkpoint bytes received from peers",
        metrics.checkpoint_bytes_received.clone(),
    );
}
