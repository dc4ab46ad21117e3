//! Decompression with contexts and buffers that are reused.

use bytes::Bytes;
use parking_lot::Mutex;
use std::io;
use synod_log::limits;
use zstd::bulk::Decompressor;

/// No block is larger, compressed or not: the largest has one entry.
pub(crate) const MAX_BYTES: u64 = 2 * limits::ENTRY_BYTES as u64;
/// Contexts that are kept for reuse, of about 100 KiB each.
const MAX_IDLE: usize = 8;
/// The largest buffer that is kept with a context, in bytes.
const MAX_BUFFER_BYTES: usize = 32 << 10;

struct Context {
    decompressor: Decompressor<'static>,
    buffer: Vec<u8>,
}

/// Runs `work` with a context and the length of the frame's content.
fn with_context<T>(frame: &[u8], work: impl FnOnce(&mut Context, usize) -> io::Result<T>) -> io::Result<T> {
    static IDLE: Mutex<Vec<Context>> = Mutex::new(Vec::new());
    let length = zstd::zstd_safe::get_frame_content_size(frame).ok().flatten();
    let length = length.filter(|length| *length <= MAX_BYTES).ok_or(io::ErrorKind::InvalidData)?;
    let reused = IDLE.lock().pop();
    let mut context = match reused {
        Some(context) => context,
        None => Context { decompressor: Decompressor::new()?, buffer: Vec::new() },
    };
    let result = work(&mut context, length as usize)?;
    let mut idle = IDLE.lock();
    if idle.len() < MAX_IDLE {
        idle.push(context);
    }
    Ok(result)
}

pub(crate) fn decompress(frame: &[u8]) -> io::Result<Vec<u8>> {
    with_context(frame, |context, length| context.decompressor.decompress(frame, length))
}

/// Passes the content to `read`, and reuses its buffer unless `read` keeps it. Allocations of this size take the lock of
/// the allocator, for which concurrent loads would contend.
pub(crate) fn with_content<T>(frame: &[u8], read: impl FnOnce(Bytes) -> T) -> io::Result<T> {
    with_context(frame, |Context { decompressor, buffer }, length| {
        buffer.clear();
        buffer.reserve_exact(length);
        decompressor.decompress_to_buffer(frame, buffer)?;
        let content = Bytes::from(std::mem::take(buffer));
        let result = read(content.clone());
        if content.is_unique() && length <= MAX_BUFFER_BYTES {
            *buffer = content.into();
        }
        Ok(result)
    })
}
