//! The entry point of the fuzz target.

use crate::ledger::Ledger;
use crate::limits::BLOCK_BYTES;
use crate::objects::format::{open, seal};
use crate::objects::frames::{FrameCodec, frames_of};
use crate::objects::keys::Keys;
use crate::objects::marker::TakeoverMarker;
use crate::objects::names::Name;
use crate::objects::records::{Heartbeat, LogView, Slots, Verification};
use bytes::Bytes;
use synod_log::Digest;
use synod_log::history::{Content, HistoryFile, Layout, Range};

/// Passes arbitrary bytes to every decoder of this crate, for fuzzing.
///
/// # Panics
/// If a decoder panics, or a sealed block is not read back unchanged.
pub fn check_decoders(data: &[u8]) {
    let (bytes, keys) = (Bytes::copy_from_slice(&data[..data.len().min(BLOCK_BYTES)]), Keys::default());
    drop(open(&keys, "fuzz", bytes.clone(), BLOCK_BYTES));
    let sealed = seal(&keys, "fuzz", std::iter::once(bytes.clone())).map(|pieces| pieces.concat());
    assert_eq!(
        sealed.and_then(|sealed| open(&keys, "fuzz", sealed.into(), BLOCK_BYTES)),
        Ok(vec![bytes.clone()])
    );
    let length = bytes.len() as u64;
    let file =
        HistoryFile::new(Range::default(), Content { length, digest: Digest([0; 32]) }, Layout::default());
    for codec in [false, true].into_iter().flat_map(|is_encrypted| FrameCodec::new(&file, is_encrypted)) {
        drop(codec.decode(0..length, &bytes));
        let object = codec.encode(0, &bytes).unwrap_or_default();
        assert_eq!(
            frames_of(&object).and_then(|frames| codec.decode(0..length, frames)),
            Some(bytes.to_vec())
        );
    }
    // Random input never passes a checksum, so what follows the checksum gets it directly.
    drop(lz4_flex::block::decompress(&bytes, 4_096));
    let (position, values) = bytes.split_at(bytes.len().min(64));
    drop(Slots::from_blocks(vec![bytes.slice_ref(position), bytes.slice_ref(values)]));
    drop(Ledger::decode(bytes.clone()));
    drop(TakeoverMarker::decode(bytes.clone()));
    drop((Heartbeat::decode(bytes.clone()), Verification::decode(bytes.clone()), LogView::decode(bytes)));
    if let Some(Name::Checkpoint(part)) = Name::parse(&String::from_utf8_lossy(data)) {
        assert!(part.bytes().start <= part.bytes().end);
    }
}
