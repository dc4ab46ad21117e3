//! Finds the position of a time in the log.

use super::pages::acquire_permit;
use crate::failure::Result;
use synod_log::history::Range;
use synod_log::{Index, Time};
use synod_member::replica::driver::Handle;
use synod_member::replica::log_view::{ReadView, with_view};
use synod_proto::v1::Entry;
use tokio::time::Instant;

/// Returns the index after the last stored entry that is older than `time`. Times never decrease along the log, so a binary
/// search reads only a few entries.
pub(crate) async fn index_at(handle: &Handle, time: Time, deadline: Instant) -> Result<Index> {
    let (mut older, mut through) = (Index(0), handle.position().index);
    while older < through {
        let upper_half = Range { after: Index(older.0.midpoint(through.0)), through };
        let read = |view: ReadView| async move {
            let _permit = acquire_permit().await;
            view.first_time(upper_half).await
        };
        match with_view(handle, deadline, read).await? {
            Some((index, found)) if found < Some(time) => older = index,
            _ => through = upper_half.after,
        }
    }
    Ok(older.next())
}

/// Whether an entry has `time` or a later one. An entry without a time precedes all others.
pub(crate) fn is_at_or_after(entry: &Entry, time: Time) -> bool {
    entry.time.as_ref().and_then(synod_proto::micros).is_some_and(|micros| Time(micros) >= time)
}
