//! Receives a checkpoint from a client stream: `begin`, chunks, `finish`.

use super::middleware;
use crate::failure::{self, invalid};
use crate::service::checkpoints::{CHUNK_TIMEOUT, parse_digest, stalled};
use crate::service::{RequestContext, Service};
use synod_member::maintenance::checkpoints::{CHUNK_BYTES, to_proto};
use synod_proto::v1::save_checkpoint_request::Part;
use synod_proto::v1::{Reason, Resource, SaveCheckpointRequest, SaveCheckpointResponse, SaveFinish};
use tonic::{Status, Streaming};

pub(super) async fn receive(
    service: &Service,
    context: &RequestContext,
    mut parts: Streaming<SaveCheckpointRequest>,
) -> Result<SaveCheckpointResponse, Status> {
    let upload = async {
        let Part::Begin(begin) = next_part(&mut parts).await? else {
            return Err(invalid("the first message must be `begin`").into());
        };
        let (mut upload, _permit) = service.begin_checkpoint(context, begin).await?;
        loop {
            match next_part(&mut parts).await? {
                Part::Begin(_) => return Err(invalid("only the first message may be `begin`").into()),
                Part::Chunk(chunk) if chunk.len() > CHUNK_BYTES => {
                    let message = format!("a chunk has at most {CHUNK_BYTES} bytes, not {}", chunk.len());
                    return Err(failure::rejected(Reason::TooLarge.of(Resource::Transfer), message).into());
                }
                Part::Chunk(chunk) => {
                    upload.check_rate(chunk.len()).map_err(failure::Error::from)?;
                    context.charge_bytes(chunk.len()).await?;
                    upload.push(chunk).await.map_err(failure::Error::from)?;
                }
                Part::Finish(SaveFinish { length, digest }) => {
                    let saved =
                        upload.finish(length, parse_digest(&digest)?).await.map_err(failure::Error::from)?;
                    return Ok(SaveCheckpointResponse { checkpoint: Some(to_proto(&saved)) });
                }
            }
        }
    };
    tokio::select! {
        saved = upload => saved,
        () = service.shared.stopped() => Err(failure::stopping().into()),
    }
}

async fn next_part(parts: &mut Streaming<SaveCheckpointRequest>) -> Result<Part, Status> {
    let part = tokio::time::timeout(CHUNK_TIMEOUT, parts.message()).await.map_err(|_| stalled())?;
    let part = part.map_err(|status| middleware::add_details(&status).unwrap_or(status))?;
    let part = part.ok_or_else(|| invalid("the stream ended without `finish`: nothing was saved"))?;
    Ok(part.part.ok_or_else(|| invalid("a message contains no part"))?)
}
