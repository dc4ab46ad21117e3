//! Outcomes of the requests on a member's sockets: counted by method and reason, timed, and traced.

use crate::spans::Span;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use tokio::time::Instant;
use tonic::codegen::http::request::Parts;
use tonic::codegen::http::{Extensions, HeaderMap};

/// The reason of a successful request.
pub const REASON_OK: &str = "OK";
/// The reason of a request whose caller went away or was disconnected before it had the whole response.
const REASON_GONE: &str = "GONE";

/// The labels `method` and `reason`.
type ByReason = [(&'static str, &'static str); 2];
/// The label `method`.
type ByCall = [(&'static str, &'static str); 1];

/// Counts and times calls. Clones share the counters.
#[derive(Clone, Debug)]
pub struct RequestMetrics {
    /// Requests that have ended, by method and reason.
    pub completed: Family<ByReason, Counter>,
    /// Seconds until the response; for a stream, until the response began.
    pub seconds: Family<ByCall, Histogram, fn() -> Histogram>,
    /// Requests that have not ended.
    pub open: Gauge,
}

fn seconds() -> Histogram {
    Histogram::new(exponential_buckets(0.000_25, 4.0, 9))
}

impl Default for RequestMetrics {
    fn default() -> RequestMetrics {
        RequestMetrics {
            completed: Family::default(),
            seconds: Family::new_with_constructor(seconds),
            open: Gauge::default(),
        }
    }
}

impl RequestMetrics {
    /// Counts requests that have ended.
    pub fn count(&self, method: &'static str, reason: &'static str, requests: u64) {
        self.completed.get_or_create(&[("method", method), ("reason", reason)]).inc_by(requests);
    }

    /// Records the latency of a request that started at `began`.
    pub fn time(&self, method: &'static str, began: Instant) {
        self.seconds.get_or_create(&[("method", method)]).observe(began.elapsed().as_secs_f64());
    }
}

/// How calls are named, and how the reason is read from a response. Both give one of a few fixed labels,
/// whatever the request contains.
#[derive(Clone, Debug)]
pub struct RequestObserver {
    /// The counters.
    pub requests: RequestMetrics,
    /// Returns the name of a request; the flag is set for plain HTTP, and unset for gRPC.
    pub name: fn(&Parts, bool) -> &'static str,
    /// Returns the reason in a response's headers or trailers; `None` if they do not yet say
    /// how the request ends.
    pub reason: fn(&HeaderMap, &Extensions) -> Option<&'static str>,
}

impl RequestObserver {
    /// Starts to observe a request.
    pub(super) fn begin(&self, request: &mut Parts, is_http: bool) -> RequestObservation {
        let method = (self.name)(request, is_http);
        self.requests.open.inc();
        let span = Span::for_request(method, &request.headers);
        if let Some(trace) = crate::spans::Trace::of(span.as_ref(), &request.headers) {
            request.extensions.insert(trace);
        }
        RequestObservation { observer: self.clone(), method, span, began: Instant::now(), ended: false }
    }
}

/// Observes a request until it ends.
#[derive(Debug)]
pub(super) struct RequestObservation {
    observer: RequestObserver,
    method: &'static str,
    span: Option<Span>,
    began: Instant,
    ended: bool,
}

impl RequestObservation {
    /// Handles the headers of the response.
    pub(super) fn on_response(&mut self, headers: &HeaderMap, extensions: &Extensions) {
        self.observer.requests.time(self.method, self.began);
        if let Some(reason) = (self.observer.reason)(headers, extensions) {
            self.end(reason);
        }
    }

    /// Handles the end of the response.
    pub(super) fn trailers(&mut self, trailers: &HeaderMap) {
        let reason = (self.observer.reason)(trailers, &Extensions::new());
        self.end(reason.unwrap_or(REASON_OK));
    }

    pub(super) fn end(&mut self, reason: &'static str) {
        if std::mem::replace(&mut self.ended, true) {
            return;
        }
        self.observer.requests.open.dec();
        self.observer.requests.count(self.method, reason, 1);
        if let Some(span) = self.span.take() {
            span.end(reason, reason == REASON_OK);
        }
    }
}

impl Drop for RequestObservation {
    fn drop(&mut self) {
        self.end(REASON_GONE);
    }
}
