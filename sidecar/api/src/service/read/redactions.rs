//! Turns redaction markers into the entries that a projection must redact. The work follows the erased entries, not the log.

use super::pages::PAGE;
use super::selection::Selection;
use std::collections::BTreeSet;
use synod_log::Index;
use synod_log::value::LogEntry;
use synod_member::replica::driver::Handle;
use synod_member::replica::log_view::{ReadError, ReadView, with_view};
use tokio::time::Instant;

/// A message ends before the next marker once the markers have listed this many entries. One step of the follow-up lists at most a
/// thousand tags, which bounds the size of a marker's entries.
const MAX_LISTED: usize = 64;

/// What a subscription has delivered redacted in the first place, and so need not report.
pub(super) struct Redactions {
    /// The first index that it has searched, and the last index of the log at that time.
    first: Index,
    began_at: Index,
}

impl Redactions {
    pub(super) fn new(first: Index, began_at: Index) -> Redactions {
        Redactions { first, began_at }
    }

    /// Takes the markers out of a page that ends at `through`, which it may shorten. Returns the indexes that they list, ascending.
    pub(super) fn take_markers(entries: &mut Vec<(Index, LogEntry)>, through: &mut Index) -> Vec<Index> {
        let mut listed = BTreeSet::new();
        for (index, marker) in entries.iter().filter(|(_, logged)| logged.entry.redacted_stream().is_some()) {
            if listed.len() >= MAX_LISTED {
                *through = index.previous();
                break;
            }
            listed.extend(marker.entry.redacted_entries());
        }
        entries.retain(|(index, logged)| index <= through && logged.entry.redacted_stream().is_none());
        // The page itself has its entries as they are now.
        listed.retain(|index| entries.binary_search_by_key(index, |(own, _)| *own).is_err());
        listed.into_iter().collect()
    }

    /// Those of the listed entries that match, and whose payload the reader may have.
    pub(super) async fn read(
        &self,
        selection: &Selection,
        mut listed: &[Index],
        own_view: impl Fn(ReadView) -> ReadView,
        handle: &Handle,
        deadline: Instant,
    ) -> Result<Vec<(Index, LogEntry)>, ReadError> {
        let reported = selection.feed.unwrap_or_default().token.erasures;
        let mut redacted = Vec::new();
        while !listed.is_empty() {
            let attempt = |view| read_visible(own_view(view), listed);
            let (visible, examined) = with_view(handle, deadline, attempt).await?;
            for (index, logged) in visible {
                let known = if index >= self.first { reported.max(self.began_at) } else { reported };
                if logged.entry.redacted_by() > known && selection.query.matches(&logged.entry) {
                    redacted.push((index, logged));
                }
            }
            listed = &listed[examined..];
        }
        Ok(redacted)
    }
}

async fn read_visible(
    view: ReadView,
    indexes: &[Index],
) -> Result<(Vec<(Index, LogEntry)>, usize), ReadError> {
    let (stored, examined) = view.read_at(indexes, PAGE.bytes).await?;
    Ok((view.hide_deleted(stored)?, examined))
}
