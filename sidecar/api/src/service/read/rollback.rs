//! Detects a reader that is ahead of volumes which were restored in place.
//!
//! Such a log keeps its id, and gives the indexes of the lost entries to new ones. Once it has grown past the reader, only the times
//! show the difference: they never decrease along a log, and the new entries are later than all that the reader has seen.

use crate::failure::Result;
use synod_files::index::Direction;
use synod_log::history::Range;
use synod_log::{Index, Time};
use synod_member::replica::driver::{Handle, PageSize};
use synod_member::replica::log_view::{ReadView, with_view};
use tokio::time::Instant;

/// Whether an entry up to `through`, which is applied, is later than `time`.
pub(crate) async fn has_later_entry(
    handle: &Handle,
    through: Index,
    time: Time,
    deadline: Instant,
) -> Result<bool> {
    if through == Index(0) || handle.position().time.is_some_and(|newest| newest <= time) {
        return Ok(false);
    }
    let attempt = |view: ReadView| async move {
        // This needs no object storage, and decides unless the entry was removed or the log was rolled back.
        let from_there = view.first_time(Range { after: through.previous(), through }).await?;
        if from_there.is_some_and(|(_, found)| found <= Some(time)) {
            return Ok(false);
        }
        let range = Range { after: view.history.manifest.empty_through().min(through), through };
        let page = view.read_range(range, Direction::Backward, PageSize { entries: 1, bytes: 1 }).await?;
        Ok(page.entries.first().is_some_and(|(_, logged)| logged.time > Some(time)))
    };
    Ok(with_view(handle, deadline, attempt).await?)
}
