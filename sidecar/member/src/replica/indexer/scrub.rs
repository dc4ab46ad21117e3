//! Compares the index with the log. Checksums find damage; only this finds an index that is intact but wrong, which
//! would let a condition pass.

use super::page::Page;
use crate::replica::driver::Handle;
use crate::storage::StorageError;
use synod_files::index::{Fingerprint, Span};
use synod_net::runtime::blocking::run_blocking;
use synod_net::runtime::rate_limit::RateLimiter;

/// What reading an entry counts for against the rate limit, besides its size, in bytes.
const ENTRY_OVERHEAD: usize = 32;

/// Checks each part that exists now, up to the first hole, and discards those that differ from the log.
///
/// # Errors
/// If the log cannot be read.
pub(crate) async fn compare_with_log(handle: &Handle, limiter: &RateLimiter) -> Result<(), StorageError> {
    let state = handle.tag_index().state();
    let (mut after, end) = (0, state.index.through());
    while after < end {
        let view = state.index.view();
        let (span, stored) = match run_blocking(move || view.verify_part(after)).await {
            Ok(Some(part)) => part,
            Ok(None) => break,
            Err(error) => {
                state.report(&error);
                break;
            }
        };
        match fingerprint_of_log(handle, span, limiter).await {
            Ok(expected) if expected == stored => {}
            // The next pass compares what is left of the part.
            _ if handle.first_unsealed().0 > span.first => {}
            Ok(_) => {
                tracing::error!(
                    span.first,
                    span.last,
                    "a part of the tag index differs from the log, and is rebuilt"
                );
                state.metrics.index_mismatches.inc();
                state.index.discard(span);
                state.feeder.notify_one();
                break;
            }
            Err(error) => return Err(error),
        }
        after = span.last;
    }
    Ok(())
}

async fn fingerprint_of_log(
    handle: &Handle,
    mut span: Span,
    limiter: &RateLimiter,
) -> Result<Fingerprint, StorageError> {
    let mut fingerprint = Fingerprint::default();
    while span.first <= span.last {
        let page = handle.with_repair(|| Page::read(handle, span)).await?;
        limiter.acquire(page.bytes + page.postings.len() * ENTRY_OVERHEAD).await;
        page.postings.into_iter().for_each(|posting| fingerprint.add(posting));
        span.first = page.span.last + 1;
    }
    Ok(fingerprint)
}
