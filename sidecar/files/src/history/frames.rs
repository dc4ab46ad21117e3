//! Blocks of entries that consist of several small zstd frames, so that a load decompresses only the frame of its entry.
//!
//! ```text
//!   divided block   0 | the number of frames (1) | for each, how far its last index is before the block's (2) | the frames
//! ```
//! An undivided block is a single frame, which never begins with 0. The content of each frame is that of a block of its own. Frames
//! of this size compress well only with a dictionary, which is trained on the first blocks of their file.

use std::io;
use synod_log::{Index, limits};
use zstd::zstd_safe::{find_frame_compressed_size, get_frame_content_size};

/// No block is larger, compressed or not: the largest has one entry.
pub(crate) const MAX_BYTES: u64 = 2 * limits::ENTRY_BYTES as u64;
const MARKER: u8 = 0;

/// Joins compressed frames, each with the index of its last entry. `None` if they are too many or too far apart.
pub(crate) fn join(frames: &[(Index, Vec<u8>)]) -> Option<Vec<u8>> {
    let (block_end, _) = frames.last()?;
    let mut stored = vec![MARKER, u8::try_from(frames.len()).ok()?];
    for (last, _) in frames {
        stored.extend(u16::try_from(block_end.0 - last.0).ok()?.to_le_bytes());
    }
    for (_, frame) in frames {
        stored.extend_from_slice(frame);
    }
    Some(stored)
}

/// A divided block as it is stored, without its checksum.
#[derive(Clone, Copy)]
pub(crate) struct DividedBlock<'a> {
    distances: &'a [[u8; 2]],
    pub(crate) frames: &'a [u8],
}

impl<'a> DividedBlock<'a> {
    /// `None` if the block is not divided.
    pub(crate) fn parse(stored: &'a [u8]) -> Option<DividedBlock<'a>> {
        let [MARKER, count, rest @ ..] = stored else { return None };
        let (distances, frames) = rest.split_at_checked(2 * usize::from(*count))?;
        Some(DividedBlock { distances: distances.as_chunks().0, frames })
    }

    /// The only frame that can have the entry which is `distance` indexes before the block's last.
    pub(crate) fn frame_at(self, distance: u64) -> io::Result<&'a [u8]> {
        let earlier = self.distances.partition_point(|last| u64::from(u16::from_le_bytes(*last)) > distance);
        let mut rest = self.frames;
        for _ in 0..earlier {
            (_, rest) = split_frame(rest)?;
        }
        Ok(split_frame(rest)?.0)
    }
}

fn split_frame(frames: &[u8]) -> io::Result<(&[u8], &[u8])> {
    let length = find_frame_compressed_size(frames).ok();
    length.and_then(|length| frames.split_at_checked(length)).ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// The length of the content of consecutive frames.
pub(crate) fn content_length(mut frames: &[u8]) -> io::Result<usize> {
    let mut total: u64 = 0;
    while !frames.is_empty() {
        let length = get_frame_content_size(frames).ok().flatten().ok_or(io::ErrorKind::InvalidData)?;
        total = total.saturating_add(length);
        (_, frames) = split_frame(frames)?;
    }
    if total <= MAX_BYTES { Ok(total as usize) } else { Err(io::ErrorKind::InvalidData.into()) }
}
