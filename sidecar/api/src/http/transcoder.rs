//! Serves any unary RPC over HTTP, with the same size limits, validation and errors as over gRPC.

use super::problem::Problem;
use super::{ApiRequest, ApiResult, Service, json_response};
use bytes::Bytes;
use prost_reflect::DynamicMessage;
use std::sync::Arc;
use std::time::Duration;
use synod_proto::json::{Encoded, Shape};

/// More than any service accepts, and too little to overflow a deadline.
const MAX_WAIT: Duration = Duration::from_secs(3_600);

/// A body is JSON whatever its media type, since `curl -d` calls everything a form.
pub(super) async fn call(service: &Arc<Service>, request: ApiRequest, body: Bytes) -> ApiResult {
    let message = request.encode((!body.is_empty()).then_some(&body))?;
    // No budget counts the body any more, so it must not stay in memory while the request waits.
    drop(body);
    let ApiRequest { route, mut context, .. } = request;
    context.deadline += requested_wait(route.request, &message).unwrap_or_default().min(MAX_WAIT);
    let rpc = route.direct.ok_or_else(|| Problem::internal("the route's RPC is not unary"))?;
    let response = rpc.run(service, &context, message).await?;
    json_response(&Encoded { shape: route.response, bytes: &response })
}

/// The field `wait`, as of a claim. It is added to the timeout, whose default would otherwise cut it short.
fn requested_wait(shape: &Shape, message: &Bytes) -> Option<Duration> {
    let field = &shape.field("wait_ms")?.descriptor;
    let message = DynamicMessage::decode(shape.descriptor.clone(), message.clone()).ok()?;
    synod_proto::span(&message.get_field(field).as_message()?.transcode_to().ok()?)
}
