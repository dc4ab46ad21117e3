//! The log that is uploaded.

use crate::error::{Error, Result};
use crate::limits::memory_bytes;
use crate::objects::names::CheckpointPart;
use crate::objects::records::Position;
use bytes::Bytes;
use std::ops::RangeInclusive;
use synod_log::Slot;
use synod_log::value::Checkpoint;

/// A member's log. Each method fails with [`Error::Local`] if the data is trimmed, damaged or unreachable.
#[allow(async_fn_in_trait, reason = "the futures are polled on one thread")]
pub trait Source {
    /// Returns the values of the first few of these chosen slots, at least one, with their checksums verified.
    async fn slots(&self, slots: RangeInclusive<Slot>) -> Result<Vec<Bytes>>;

    /// Returns the encoded state at a snapshot point.
    async fn snapshot(&self, slot: Slot) -> Result<Bytes>;

    /// Returns the next few bytes of a checkpoint, or of the history file with its digest, from `offset` on, at least one.
    async fn checkpoint(&self, checkpoint: Checkpoint, offset: u64) -> Result<Bytes>;

    /// The last position among these slots that the member remembers. An object that ends there needs no replay.
    fn known_position(&self, _slots: RangeInclusive<Slot>) -> Option<Position> {
        None
    }
}

/// Reads the first of these slots, at least one, until they have `limit` bytes.
pub(super) async fn read_values(
    slots: RangeInclusive<Slot>,
    limit: usize,
    source: &impl Source,
) -> Result<Vec<Bytes>> {
    let (mut next, last) = slots.into_inner();
    let (mut values, mut bytes) = (Vec::new(), 0);
    while next <= last && bytes < limit {
        let more = source.slots(next..=last).await?;
        if more.is_empty() || more.len() as u64 > last.0 - next.0 + 1 {
            return Err(Error::Local(format!(
                "the member returned {} values for slots {next} to {last}",
                more.len()
            )));
        }
        next = next.plus(more.len() as u64);
        bytes += memory_bytes(&more);
        values.extend(more);
    }
    Ok(values)
}

pub(super) async fn read_part(part: CheckpointPart, source: &impl Source) -> Result<Bytes> {
    let range = part.bytes();
    let length = usize::try_from(range.end - range.start).unwrap_or(usize::MAX);
    let mut bytes = Vec::with_capacity(length);
    while bytes.len() < length {
        let chunk = source.checkpoint(part.checkpoint(), range.start + bytes.len() as u64).await?;
        if chunk.is_empty() {
            return Err(Error::Local(format!("checkpoint {} ends early", part.index)));
        }
        bytes.extend_from_slice(&chunk[..chunk.len().min(length - bytes.len())]);
    }
    Ok(bytes.into())
}
