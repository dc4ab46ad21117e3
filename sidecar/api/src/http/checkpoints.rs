//! Checkpoints over HTTP: states as the bodies of requests and responses.

use super::problem::Problem;
use super::{ApiRequest, ApiResult, Service, input, json_response};
use crate::failure;
use crate::service::checkpoints::{CHUNK_TIMEOUT, parse_digest, stalled};
use crate::service::{RequestContext, ResponseStream};
use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt};
use std::future::ready;
use std::ops::Range;
use synod_log::Digest;
use synod_log::value::Checkpoint as CheckpointId;
use synod_member::maintenance::checkpoints::{CHUNK_BYTES, to_proto};
use synod_proto::json::Json;
use synod_proto::v1::{
    self, FetchCheckpointRequest, FetchCheckpointResponse, Reason, SaveBegin, SaveCheckpointResponse,
};
use tonic::Status;

/// Bytes of a state that are collected before they are written to the disk.
const WRITE_BUFFER_BYTES: usize = 256 << 10;
const _: () = assert!(WRITE_BUFFER_BYTES < CHUNK_BYTES);

/// Saves the body as a state.
pub(super) async fn save(service: &Service, incoming: ApiRequest, body: Body) -> ApiResult {
    let parsed = parse_save(&incoming);
    let mut parts = body.into_data_stream();
    let shared = service.shared.clone();
    let saved = async {
        let (begin, digest) = parsed?;
        tokio::select! {
            saved = receive_state(service, &incoming.context, begin, digest, &mut parts) => saved,
            () = shared.stopped() => Err(failure::stopping().into()),
        }
    };
    match saved.await {
        Ok(saved) => json_response(&Json(&SaveCheckpointResponse { checkpoint: Some(to_proto(&saved)) })),
        Err(problem) => {
            input::drain(&mut parts).await;
            Err(problem)
        }
    }
}

type Parts = axum::body::BodyDataStream;

/// The checkpoint to save, and its digest. If the length is given as well, an interrupted
/// transfer can be resumed.
fn parse_save(incoming: &ApiRequest) -> Result<(SaveBegin, Option<Digest>), Problem> {
    let begin: SaveBegin = incoming.message(None)?;
    let (digest, offset) = (parse_digest(&begin.digest)?, begin.offset);
    let length =
        incoming.headers.get(header::CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
    let length = length.and_then(|rest: u64| offset.checked_add(rest));
    let (length, announced) = match (length, digest) {
        (Some(length), Some(digest)) => (Some(length), Bytes::copy_from_slice(&digest.0)),
        _ if offset > 0 => {
            return Err(Problem::invalid("offset requires digest and a Content-Length"));
        }
        _ => (None, Bytes::new()),
    };
    Ok((SaveBegin { length, digest: announced, ..begin }, digest))
}

async fn receive_state(
    service: &Service,
    context: &RequestContext,
    begin: SaveBegin,
    digest: Option<Digest>,
    parts: &mut Parts,
) -> Result<CheckpointId, Problem> {
    let mut length = begin.offset;
    let (mut upload, _permit) = service.begin_checkpoint(context, begin).await?;
    let mut buffer = BytesMut::new();
    loop {
        let part = tokio::time::timeout(CHUNK_TIMEOUT, parts.next()).await.map_err(|_| stalled())?;
        let Some(part) = part else { break };
        let part = part.map_err(|error| Problem::from_body_error(&error))?;
        upload.check_rate(part.len())?;
        context.charge_bytes(part.len()).await?;
        length += part.len() as u64;
        buffer.extend_from_slice(&part);
        while buffer.len() >= WRITE_BUFFER_BYTES {
            let bytes = buffer.split_to(WRITE_BUFFER_BYTES).freeze();
            upload.push(bytes).await?;
        }
    }
    if !buffer.is_empty() {
        upload.push(buffer.freeze()).await?;
    }
    Ok(upload.finish(length, digest).await?)
}

type Chunks = ResponseStream<FetchCheckpointResponse>;

async fn open(
    service: &Service,
    context: &RequestContext,
    request: FetchCheckpointRequest,
) -> Result<(v1::Checkpoint, Chunks), Problem> {
    let mut chunks = service.fetch_checkpoint(context, request).await?;
    let head = chunks.next().await.transpose()?.and_then(|head| head.checkpoint);
    let head = head.ok_or_else(|| Problem::new(Reason::Internal, "the state has no name"))?;
    Ok((head, chunks))
}

/// Returns a state, or the requested range of it.
pub(super) async fn fetch(service: &Service, incoming: ApiRequest) -> ApiResult {
    let request: FetchCheckpointRequest = incoming.message(None)?;
    let context = &incoming.context;
    let (found, chunks) = open(service, context, request.clone()).await?;
    let tag = format!("\"{}\"", hex::encode(&found.digest));
    let wanted = requested_range(&incoming.headers, &tag, found.length)?;
    let all = 0..found.length;
    let Range { start, end } = wanted.clone().unwrap_or(all);
    let chunks = match start {
        0 => chunks,
        _ => {
            let (index, digest) = (Some(found.index), found.digest.clone());
            open(service, context, FetchCheckpointRequest { index, digest, offset: start, ..request })
                .await?
                .1
        }
    };
    let mut response = Response::new(Body::from_stream(take_bytes(chunks, end - start)));
    let mut head = |name: &'static str, value: &str| {
        if let Ok(value) = HeaderValue::from_str(value) {
            response.headers_mut().insert(name, value);
        }
    };
    head("content-type", "application/octet-stream");
    head("content-length", &(end - start).to_string());
    head("accept-ranges", "bytes");
    head("etag", &tag);
    head(INDEX_HEADER, &found.index.to_string());
    if wanted.is_some() {
        head("content-range", &format!("bytes {start}-{}/{}", end - 1, found.length));
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
    }
    Ok(response)
}

/// Name of the header that contains the index of a state.
const INDEX_HEADER: &str = "synod-checkpoint-index";

/// The first `bytes` bytes of a stream.
fn take_bytes(chunks: Chunks, bytes: u64) -> impl Stream<Item = Result<Bytes, Status>> {
    let parts = chunks.scan(bytes, |left, chunk| {
        let chunk = match chunk {
            Ok(FetchCheckpointResponse { mut chunk, .. }) => {
                chunk.truncate(usize::try_from(*left).unwrap_or(usize::MAX));
                *left -= chunk.len() as u64;
                Ok(chunk)
            }
            Err(failure) => Err(failure.into()),
        };
        ready(Some((chunk, *left)))
    });
    // The stream ends with the last byte, without waiting for more.
    let mut is_over = bytes == 0;
    parts
        .take_while(move |(_, left)| ready(!std::mem::replace(&mut is_over, *left == 0)))
        .map(|(chunk, _)| chunk)
}

/// The requested range (RFC 9110), if there is one and it applies: a client that has the beginning of this
/// state requests the rest. Anything but a single byte range is ignored, as the standard specifies.
fn requested_range(headers: &HeaderMap, tag: &str, length: u64) -> Result<Option<Range<u64>>, Problem> {
    let text = |name: header::HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
    let Some(range) = text(header::RANGE).and_then(|range| range.strip_prefix("bytes=")) else {
        return Ok(None);
    };
    if text(header::IF_RANGE).is_some_and(|known| known != tag) {
        return Ok(None);
    }
    let number = |text: &str| -> Option<u64> {
        text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok())?
    };
    let Some((first, last)) = range.split_once('-') else { return Ok(None) };
    let wanted = match (number(first), number(last)) {
        (Some(first), Some(last)) if first <= last => first..last.saturating_add(1).min(length),
        (Some(first), None) if last.is_empty() => first..length,
        (None, Some(last)) if first.is_empty() => length - last.min(length)..length,
        _ => return Ok(None),
    };
    if wanted.is_empty() {
        let message = format!("the state has {length} bytes: there is nothing in the range {range}");
        return Err(Problem::invalid(message).with_status(StatusCode::RANGE_NOT_SATISFIABLE));
    }
    Ok(Some(wanted))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn ranges_follow_rfc_9110() {
        let of = |range: &str, known: Option<&str>| {
            let mut headers = HeaderMap::new();
            headers.insert(header::RANGE, range.parse().unwrap());
            if let Some(known) = known {
                headers.insert(header::IF_RANGE, known.parse().unwrap());
            }
            requested_range(&headers, "\"t\"", 10).map_err(|_| ())
        };
        for (range, wanted) in [
            ("bytes=0-", 0..10),
            ("bytes=3-", 3..10),
            ("bytes=3-3", 3..4),
            ("bytes=3-99", 3..10),
            ("bytes=-4", 6..10),
            ("bytes=-99", 0..10),
        ] {
            assert_eq!(of(range, None), Ok(Some(wanted.clone())), "{range}");
            assert_eq!(of(range, Some("\"t\"")), Ok(Some(wanted)), "{range}");
            assert_eq!(of(range, Some("\"u\"")), Ok(None), "{range}");
        }
        for ignored in
            ["bytes=", "bytes=-", "bytes=4-3", "bytes=0-1,3-4", "lines=0-1", "bytes=+1-", "bytes=a-b"]
        {
            assert_eq!(of(ignored, None), Ok(None), "{ignored}");
        }
        for beyond in ["bytes=10-", "bytes=11-12", "bytes=-0"] {
            assert_eq!(of(beyond, None), Err(()), "{beyond}");
        }
    }

    #[tokio::test]
    async fn stream_stops_at_the_end_of_the_range() {
        for (bytes, expected) in [(0, ""), (2, "ab"), (3, "abc"), (4, "abcd"), (9, "abcdef")] {
            let chunks = ["abc", "def"].map(|chunk| {
                Ok(FetchCheckpointResponse { checkpoint: None, chunk: Bytes::from_static(chunk.as_bytes()) })
            });
            let received: Vec<_> = take_bytes(Box::pin(futures::stream::iter(chunks)), bytes).collect().await;
            let received: Vec<u8> = received.into_iter().flat_map(|chunk| chunk.unwrap()).collect();
            assert_eq!(received, expected.as_bytes(), "{bytes}");
        }
    }
}
