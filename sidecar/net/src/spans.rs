//! Spans of requests, sent to an OTLP collector if one is configured (docs: operate/monitor.md).

use opentelemetry::propagation::{Extractor, TextMapPropagator};
use opentelemetry::trace::{
    Link, Span as _, SpanContext, SpanKind, Status, TraceContextExt, Tracer, TracerProvider,
};
use opentelemetry::{Context, KeyValue};
use opentelemetry_otlp::{ExporterBuildError, SpanExporter, WithExportConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{Sampler, SdkTracer, SdkTracerProvider};
use std::collections::HashMap;
use std::sync::OnceLock;
use std::time::Duration;
use tonic::codegen::http::HeaderMap;

/// The header that names the caller's span (W3C Trace Context).
pub const TRACEPARENT: &str = "traceparent";
/// Name of the span for the delivery of a traced entry to a subscriber.
const DELIVERY_SPAN: &str = "Log.Subscribe (one entry)";
/// Timeout for flushing spans at exit.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Unset while tracing is off, which then costs nothing.
static TRACER: OnceLock<SdkTracer> = OnceLock::new();

/// Exports spans until [`ExportGuard::end`].
#[derive(Debug)]
pub struct ExportGuard(SdkTracerProvider);

/// Starts to send spans to the collector at `endpoint`, over plain gRPC, under the member's name. Callers
/// decide what is traced: a request without a sampled `traceparent` makes no span.
///
/// # Errors
/// If `endpoint` is not a valid address.
pub fn export(endpoint: &str, member: &str) -> Result<ExportGuard, ExporterBuildError> {
    let exporter = SpanExporter::builder().with_tonic().with_endpoint(endpoint).build()?;
    let resource = Resource::builder_empty()
        .with_service_name("synod")
        .with_attribute(KeyValue::new("service.instance.id", member.to_owned()))
        .with_attribute(KeyValue::new("service.version", env!("CARGO_PKG_VERSION")))
        .build();
    let provider = SdkTracerProvider::builder()
        .with_batch_exporter(exporter)
        .with_resource(resource)
        .with_sampler(Sampler::ParentBased(Box::new(Sampler::AlwaysOff)))
        .build();
    // A process has one member.
    drop(TRACER.set(provider.tracer("synod")));
    Ok(ExportGuard(provider))
}

impl ExportGuard {
    /// Sends the remaining spans.
    pub async fn end(self) {
        // The shutdown blocks until the collector has responded, so it runs on a thread that may block.
        let ended = tokio::task::spawn_blocking(move || self.0.shutdown_with_timeout(FLUSH_TIMEOUT)).await;
        if !matches!(ended, Ok(Ok(()))) {
            tracing::warn!("the last spans could not be sent");
        }
    }
}

struct Headers<'a>(&'a HeaderMap);

impl Extractor for Headers<'_> {
    fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.to_str().ok()
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(|name| name.as_str()).collect()
    }
}

/// The span of one call; it ends when it is dropped.
#[derive(Debug)]
pub struct Span(opentelemetry_sdk::trace::Span);

impl Span {
    /// Starts the span of a request; `None` if its caller does not trace it.
    pub(crate) fn for_request(call: &'static str, headers: &HeaderMap) -> Option<Span> {
        let tracer = TRACER.get()?;
        headers.get(TRACEPARENT)?;
        let parent = TraceContextPropagator::new().extract_with_context(&Context::new(), &Headers(headers));
        let sampled = parent.span().span_context().is_sampled();
        let builder = || tracer.span_builder(call).with_kind(SpanKind::Server);
        sampled.then(|| Span(builder().start_with_context(tracer, &parent)))
    }

    /// Ends the span with the outcome of the request.
    pub(crate) fn end(mut self, reason: &'static str, is_ok: bool) {
        self.0.set_attribute(KeyValue::new("synod.reason", reason));
        self.0.set_status(if is_ok { Status::Ok } else { Status::error(reason) });
        self.0.end();
    }
}

/// The `traceparent` that a request passes on: that of its span here, or else the one that its caller sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trace(pub String);

impl Trace {
    pub(crate) fn of(span: Option<&Span>, headers: &HeaderMap) -> Option<Trace> {
        match span {
            Some(span) => Some(Trace(format_traceparent(span.0.span_context()))),
            None => Some(Trace(headers.get(TRACEPARENT)?.to_str().ok()?.to_owned())),
        }
    }
}

impl Trace {
    /// Whether the trace is valid and sampled.
    pub fn is_sampled(&self) -> bool {
        parse_traceparent(&self.0).is_some_and(|context| context.span().span_context().is_sampled())
    }
}

fn parse_traceparent(traceparent: &str) -> Option<Context> {
    let carrier = HashMap::from([(TRACEPARENT.to_owned(), traceparent.to_owned())]);
    let context = TraceContextPropagator::new().extract_with_context(&Context::new(), &carrier);
    context.span().span_context().is_valid().then_some(context)
}

/// Whether spans are exported.
pub fn is_exporting() -> bool {
    TRACER.get().is_some()
}

/// Records the delivery of an entry to a subscriber. If the entry's append was traced, this is a span of that
/// trace, linked to the subscriber's own request.
pub fn record_delivery(traceparent: &str, index: u64, call: Option<&Trace>) {
    let (Some(tracer), Some(parent)) = (TRACER.get(), parse_traceparent(traceparent)) else { return };
    if !parent.span().span_context().is_sampled() {
        return;
    }
    let of_request = call.and_then(|call| parse_traceparent(&call.0));
    let links = of_request.map(|call| Link::with_context(call.span().span_context().clone()));
    let index = i64::try_from(index).unwrap_or(i64::MAX);
    let builder = tracer.span_builder(DELIVERY_SPAN).with_kind(SpanKind::Consumer);
    let builder = builder.with_attributes([KeyValue::new("synod.index", index)]);
    builder.with_links(links.into_iter().collect()).start_with_context(tracer, &parent).end();
}

/// The `traceparent` of a span: W3C Trace Context, version 00.
fn format_traceparent(span: &SpanContext) -> String {
    format!("00-{}-{}-{:02x}", span.trace_id(), span.span_id(), span.trace_flags().to_u8())
}
