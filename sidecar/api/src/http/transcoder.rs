//! Serves any unary RPC over HTTP, by calling its gRPC service within this process. The request therefore has the same size
//! limits, validation and errors as over gRPC.

use super::problem::Problem;
use super::{ApiRequest, ApiResult, json_response};
use axum::http::Request;
use bytes::{BufMut, Bytes};
use http_body_util::{BodyExt, Full};
use prost_reflect::DynamicMessage;
use std::time::Duration;
use synod_proto::json::{Encoded, Shape};
use tonic::Status;
use tonic::service::Routes;
use tower::ServiceExt;

/// A gRPC message follows a flag for compression and its length.
const PREFIX_BYTES: usize = 5;
/// More than any service accepts, and too little to overflow a deadline.
const MAX_WAIT: Duration = Duration::from_secs(3_600);

/// A body is JSON whatever its media type, since `curl -d` calls everything a form.
pub(super) async fn call(grpc: Routes, request: ApiRequest, body: Bytes) -> ApiResult {
    let shape = request.route.response;
    let Ok(response) = grpc.oneshot(grpc_request(request, body)?).await;
    // The head holds the permit of a page, until the page is JSON.
    let (head, body) = response.into_parts();
    if let Some(status) = Status::from_header_map(&head.headers) {
        return Err(Problem::from_status(&status));
    }
    let frame = body.collect().await.map_err(|status| Problem::from_status(&status))?.to_bytes();
    let bytes = frame.get(PREFIX_BYTES..).ok_or_else(|| Problem::internal("the response has no message"))?;
    json_response(&Encoded { shape, bytes })
}

/// Consumes the body, which no budget counts any more, so that it is not in memory while the request waits.
fn grpc_request(request: ApiRequest, body: Bytes) -> Result<Request<Full<Bytes>>, Problem> {
    let message = request.encode((!body.is_empty()).then_some(&body))?;
    let ApiRequest { route, mut context, .. } = request;
    context.deadline += requested_wait(route.request, &message).unwrap_or_default().min(MAX_WAIT);

    let mut frame = Vec::with_capacity(PREFIX_BYTES + message.len());
    frame.put_u8(0);
    frame.put_u32(u32::try_from(message.len()).map_err(Problem::internal)?);
    frame.put(message);
    let head = Request::post(route.rpc_path.clone()).extension(context);
    head.body(frame.into()).map_err(Problem::internal)
}

/// The field `wait`, as of a claim. It is added to the timeout, whose default would otherwise cut it short.
fn requested_wait(shape: &Shape, message: &Bytes) -> Option<Duration> {
    let field = &shape.field("wait_ms")?.descriptor;
    let message = DynamicMessage::decode(shape.descriptor.clone(), message.clone()).ok()?;
    synod_proto::span(&message.get_field(field).as_message()?.transcode_to().ok()?)
}
