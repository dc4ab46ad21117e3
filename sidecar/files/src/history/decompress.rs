//! Decompression with contexts and buffers that are reused.

use crate::history::frames::content_length;
use bytes::Bytes;
use parking_lot::Mutex;
use std::io;
use zstd::dict::DecoderDictionary;
use zstd::zstd_safe::{DCtx, get_error_name};

/// Contexts that are kept for reuse, of about 100 KiB each.
const MAX_IDLE: usize = 8;
/// The largest buffer that is kept with a context, in bytes.
const MAX_BUFFER_BYTES: usize = 32 << 10;

/// The dictionary of a file's [divided blocks](super::frames).
pub(crate) struct Dictionary(pub(crate) DecoderDictionary<'static>);

struct Context {
    decoder: DCtx<'static>,
    buffer: Vec<u8>,
}

fn with_context<T>(work: impl FnOnce(&mut Context) -> io::Result<T>) -> io::Result<T> {
    static IDLE: Mutex<Vec<Context>> = Mutex::new(Vec::new());
    let reused = IDLE.lock().pop();
    let mut context = reused.unwrap_or_else(|| Context { decoder: DCtx::create(), buffer: Vec::new() });
    let result = work(&mut context)?;
    let mut idle = IDLE.lock();
    if idle.len() < MAX_IDLE {
        idle.push(context);
    }
    Ok(result)
}

/// Replaces what is in `buffer` by the content of the frames.
fn decompress_into(
    decoder: &mut DCtx<'static>,
    frames: &[u8],
    dictionary: Option<&Dictionary>,
    buffer: &mut Vec<u8>,
) -> io::Result<()> {
    buffer.clear();
    buffer.reserve_exact(content_length(frames)?);
    let result = match dictionary {
        Some(Dictionary(dictionary)) => decoder.decompress_using_ddict(buffer, frames, dictionary.as_ddict()),
        None => decoder.decompress(buffer, frames),
    };
    result.map(drop).map_err(|code| io::Error::other(get_error_name(code)))
}

/// The content of one frame, or of several consecutive ones.
pub(crate) fn decompress(frames: &[u8], dictionary: Option<&Dictionary>) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    with_context(|context| decompress_into(&mut context.decoder, frames, dictionary, &mut content))?;
    Ok(content)
}

/// Passes the content to `read`, and reuses its buffer unless `read` keeps it. Allocations of this size take the lock of
/// the allocator, for which concurrent loads would contend.
pub(crate) fn with_content<T>(
    frame: &[u8],
    dictionary: Option<&Dictionary>,
    read: impl FnOnce(Bytes) -> T,
) -> io::Result<T> {
    with_context(|Context { decoder, buffer }| {
        decompress_into(decoder, frame, dictionary, buffer)?;
        let content = Bytes::from(std::mem::take(buffer));
        let result = read(content.clone());
        if content.is_unique() && content.len() <= MAX_BUFFER_BYTES {
            *buffer = content.into();
        }
        Ok(result)
    })
}
