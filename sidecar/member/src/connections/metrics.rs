//! Outcomes of the calls on a member's sockets: counted by call and reason, timed, and traced.

use crate::spans::Span;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use tokio::time::Instant;
use tonic::codegen::http::request::Parts;
use tonic::codegen::http::{Extensions, HeaderMap};

/// The reason of a successful call.
pub(crate) const DONE: &str = "OK";
/// The reason of a call whose caller went away or was disconnected before it had the whole answer.
const GONE: &str = "GONE";

/// The labels `call` and `reason`.
type ByReason = [(&'static str, &'static str); 2];
/// The label `call`.
type ByCall = [(&'static str, &'static str); 1];

/// Counts and times calls. Clones share the counters.
#[derive(Clone, Debug)]
pub struct Calls {
    /// Calls that have ended, by call and reason.
    pub answered: Family<ByReason, Counter>,
    /// Seconds until a call was answered; for a stream, until the response began.
    pub seconds: Family<ByCall, Histogram, fn() -> Histogram>,
    /// Calls that have not ended.
    pub open: Gauge,
}

fn seconds() -> Histogram {
    Histogram::new(exponential_buckets(0.000_25, 4.0, 9))
}

impl Default for Calls {
    fn default() -> Calls {
        Calls {
            answered: Family::default(),
            seconds: Family::new_with_constructor(seconds),
            open: Gauge::default(),
        }
    }
}

impl Calls {
    /// Counts a call that has ended.
    pub(crate) fn count(&self, call: &'static str, reason: &'static str) {
        self.answered.get_or_create(&[("call", call), ("reason", reason)]).inc();
    }

    /// Records how long a call took that began at `began` and is answered now.
    pub(crate) fn time(&self, call: &'static str, began: Instant) {
        self.seconds.get_or_create(&[("call", call)]).observe(began.elapsed().as_secs_f64());
    }
}

/// How calls are named, and how the reason is read from a response. Both give one of a few fixed labels,
/// whatever the request contains.
#[derive(Clone, Debug)]
pub struct Observed {
    /// The counters.
    pub calls: Calls,
    /// Returns the name of a call; the flag says whether it came over gRPC.
    pub name: fn(&Parts, bool) -> &'static str,
    /// Returns the reason in a response's headers or trailers; `None` if they do not yet say
    /// how the call ends.
    pub reason: fn(&HeaderMap, &Extensions) -> Option<&'static str>,
}

impl Observed {
    /// Starts to observe a call.
    pub(super) fn begin(&self, request: &mut Parts, is_plain: bool) -> Seen {
        let call = (self.name)(request, is_plain);
        self.calls.open.inc();
        let span = Span::of_call(call, &request.headers);
        if let Some(trace) = crate::spans::Trace::of(span.as_ref(), &request.headers) {
            request.extensions.insert(trace);
        }
        Seen { observed: self.clone(), call, span, began: Instant::now(), ended: false }
    }
}

/// Observes a call until it ends.
#[derive(Debug)]
pub(super) struct Seen {
    observed: Observed,
    call: &'static str,
    span: Option<Span>,
    began: Instant,
    ended: bool,
}

impl Seen {
    /// Handles the headers of the response.
    pub(super) fn answered(&mut self, headers: &HeaderMap, extensions: &Extensions) {
        self.observed.calls.time(self.call, self.began);
        if let Some(reason) = (self.observed.reason)(headers, extensions) {
            self.end(reason);
        }
    }

    /// Handles the end of the response.
    pub(super) fn trailers(&mut self, trailers: &HeaderMap) {
        let reason = (self.observed.reason)(trailers, &Extensions::new());
        self.end(reason.unwrap_or(DONE));
    }

    pub(super) fn end(&mut self, reason: &'static str) {
        if std::mem::replace(&mut self.ended, true) {
            return;
        }
        self.observed.calls.open.dec();
        self.observed.calls.count(self.call, reason);
        if let Some(span) = self.span.take() {
            span.end(reason, reason == DONE);
        }
    }
}

impl Drop for Seen {
    fn drop(&mut self) {
        self.end(GONE);
    }
}
