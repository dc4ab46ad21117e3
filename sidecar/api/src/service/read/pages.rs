//! The memory of pages, and the pages that subscribers share.

use super::encoding::encode_page;
use synod_files::index::Direction;
use synod_log::Index;
use synod_log::history::Range;
use synod_log::reads::whole_appends;
use synod_member::replica::driver::PageSize;
use synod_member::replica::log_view::{ReadError, ReadView};
use synod_net::connections::ResponseMemory;
use synod_proto::codec;
use synod_proto::v1::{Entry, ReadResponse};
use tokio::sync::{Semaphore, SemaphorePermit};

/// A page, with the permits that bound the memory of pages.
pub(crate) struct Page<T = ReadResponse> {
    pub(crate) response: T,
    /// To be held until the client has read the page.
    pub(crate) memory: ResponseMemory,
    /// To be held until the page counts against the response budget.
    pub(crate) permit: Option<PagePermit>,
}

/// Approximate limits of one page.
pub(crate) const PAGE: PageSize = PageSize { entries: 1_024, bytes: 256 << 10 };
/// Approximate limits of the largest page that can be requested.
pub(crate) const MAX_PAGE: PageSize = PageSize { entries: 4_096, bytes: 1 << 20 };
/// Those of an encoded page, whose entries take less memory.
const ENCODED_PAGE: PageSize = PageSize { entries: 2_048, ..PAGE };
/// Approximate memory that an entry or a header takes besides its own bytes.
pub(super) const ITEM_OVERHEAD: usize = 96;

/// Permits for pages in this process that are in memory and not counted against another budget: from before they are read
/// until the transport has them.
static PAGE_PERMITS: Semaphore = Semaphore::const_new(4);

/// A permit for one page in memory. It is dropped once the page counts against the response budget.
pub(crate) type PagePermit = SemaphorePermit<'static>;

/// Waits for a permit. Permits are released quickly, except for pages that [`super::flow_control`] has prefetched, and
/// those never hold all of them.
pub(crate) async fn acquire_permit() -> Option<PagePermit> {
    // The semaphore is never closed.
    PAGE_PERMITS.acquire().await.ok()
}

/// Returns placeholders for the encoded pages at the start of `range`, and their last index. Its entries must be
/// [unchanged](ReadView::is_unchanged_from), so that they are the same for all readers. `None` if the first page has a system
/// entry, which only some readers get, or cannot have its first append whole.
pub(super) async fn encoded_pages(
    view: &ReadView,
    range: Range,
) -> Result<Option<(Vec<Entry>, Index)>, ReadError> {
    let (cache, first) = (view.handle.page_cache(), range.after.next());
    let through = match cache.get(first, range.through, PAGE.bytes) {
        Ok((pages, last)) => return Ok(Some((pages.into_iter().map(codec::encoded_page).collect(), last))),
        Err(through) => through,
    };
    let mut page = view.read_range(Range { through, ..range }, Direction::Forward, ENCODED_PAGE).await?;
    // Live subscribers share a large append too. One attempt must not read a second page of the files.
    if let Some((index, logged)) = page.entries.first()
        && *index > view.history.manifest.sealed_through
    {
        let end = logged.entry.append_end(*index).min(range.through);
        while page.through < end {
            let rest = view
                .read_range(Range { after: page.through, through: end }, Direction::Forward, MAX_PAGE)
                .await?;
            page.entries.extend(rest.entries);
            page.through = rest.through;
        }
    }
    if page.entries.iter().any(|(_, logged)| logged.entry.is_system()) {
        return Ok(None);
    }
    page.entries.truncate(whole_appends(&page.entries, page.through));
    let Some(&(last, _)) = page.entries.last() else { return Ok(None) };
    let encoded = encode_page(page.entries);
    cache.insert(first, last, encoded.clone());
    Ok(Some((vec![codec::encoded_page(encoded)], last)))
}

/// A requested limit, where 0 means the default.
pub(crate) fn clamp(wanted: u64, default: usize, max: usize) -> usize {
    match wanted {
        0 => default,
        wanted => usize::try_from(wanted).unwrap_or(max).min(max),
    }
}

/// Approximate memory that an entry of a page takes, in bytes.
pub(crate) fn memory_size(entry: &Entry) -> usize {
    let headers: usize =
        entry.headers.iter().map(|(name, value)| name.len() + value.len() + ITEM_OVERHEAD).sum();
    let tags: usize = entry.tags.iter().map(|tag| tag.len() + ITEM_OVERHEAD).sum();
    entry.payload.len() + ITEM_OVERHEAD + headers + entry.r#type.len() + tags
}
