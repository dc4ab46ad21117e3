//! Turns redaction markers into the entries that a projection must redact. The work follows the erased entries, not the log.

use super::pages::PAGE;
use super::selection::Selection;
use crate::failure;
use std::collections::BTreeMap;
use synod_log::Index;
use synod_log::history::Range;
use synod_log::query::{Query, QueryItem, TermHash};
use synod_log::reads::Source;
use synod_log::value::{Entry, LogEntry};
use synod_member::replica::driver::Handle;
use synod_member::replica::log_view::{ReadError, ReadView, with_view};
use synod_proto::v1::{self, Failure, Reason};
use tokio::time::Instant;

/// A message ends before the next marker once the markers have listed this many entries. One step of the follow-up lists at most a
/// thousand tags, which bounds the size of a marker's entries.
const MAX_LISTED: usize = 64;

/// Redacted entries by index, each with its marker and the term of its type.
type Listed = BTreeMap<Index, (Entry, TermHash)>;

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

    /// Shortens a consumer's page that ends at `through`, so that it has only markers, only one tombstone that the consumer does not
    /// select, or neither. Takes such a tombstone out, and returns it.
    pub(super) fn separate_notices(
        query: &Query,
        entries: &mut Vec<(Index, LogEntry)>,
        through: &mut Index,
    ) -> Option<(Index, LogEntry)> {
        let is_marker = |(_, logged): &(Index, LogEntry)| logged.entry.redacted_stream().is_some();
        let is_unselected =
            |(_, logged): &(Index, LogEntry)| logged.entry.is_tombstone() && !query.matches(&logged.entry);
        if entries.first().is_some_and(is_unselected) {
            let tombstone = entries.drain(..).next()?;
            *through = tombstone.0;
            return Some(tombstone);
        }
        let begins_with_marker = entries.first().is_some_and(is_marker);
        let is_other = |entry| is_marker(entry) != begins_with_marker || is_unselected(entry);
        if let Some(length) = entries.iter().position(is_other) {
            *through = entries[length].0.previous();
            entries.truncate(length);
        }
        None
    }

    /// Whether a consumer whose query names only types may have got an entry of the stream that this tombstone erases.
    pub(super) async fn has_passed_erased_match(
        &self,
        selection: &Selection,
        (index, tombstone): &(Index, LogEntry),
        handle: &Handle,
        deadline: Instant,
    ) -> Result<bool, ReadError> {
        // An erasure from before the subscription has hidden the entries that it has searched itself.
        let passed = if *index <= self.began_at { self.first.previous() } else { *index };
        let range = Range { after: Index(0), through: passed.min(*index) };
        if range.through == Index(0) || *index <= selection.feed.unwrap_or_default().token.erasures {
            return Ok(false);
        }
        let tags = Vec::from_iter(tombstone.entry.tags().map(String::from));
        let untagged = selection.query.items.iter().filter(|item| item.tags.is_empty());
        let items = untagged.map(|item| QueryItem { types: item.types.clone(), tags: tags.clone() });
        let terms = Query { items: items.collect() }.terms(handle.hasher());
        let search = |view: ReadView| {
            let terms = terms.clone();
            async move {
                let last = view.state_index(range.through)?;
                view.search(last, deadline, move |source| source.last_matches(&terms, range, 1)).await
            }
        };
        Ok(!with_view(handle, deadline, search).await?.is_empty())
    }

    /// Takes the markers out of a page that ends at `through`, which it may shorten. Returns what they list.
    pub(super) fn take_markers(entries: &mut Vec<(Index, LogEntry)>, through: &mut Index) -> Listed {
        let mut listed = Listed::new();
        for (index, marker) in entries.iter().filter(|(_, logged)| logged.entry.redacted_stream().is_some()) {
            if listed.len() >= MAX_LISTED {
                *through = index.previous();
                break;
            }
            listed.extend(
                marker.entry.redacted_entries().map(|(index, term)| (index, (marker.entry.clone(), term))),
            );
        }
        entries.retain(|(index, logged)| index <= through && logged.entry.redacted_stream().is_none());
        // The page itself has its entries as they are now.
        listed.retain(|index, _| entries.binary_search_by_key(index, |(own, _)| *own).is_err());
        listed
    }

    /// Those of the listed entries that match, and whose payload the reader may have.
    pub(super) async fn read(
        &self,
        selection: &Selection,
        listed: &Listed,
        own_view: impl Fn(ReadView) -> ReadView,
        handle: &Handle,
        deadline: Instant,
    ) -> Result<Vec<(Index, LogEntry)>, ReadError> {
        let reported = selection.feed.unwrap_or_default().token.erasures;
        let indexes = Vec::from_iter(listed.keys().copied());
        let (mut redacted, mut unread) = (Vec::new(), &indexes[..]);
        while !unread.is_empty() {
            let attempt = |view| read_matches(own_view(view), &selection.query, listed, unread);
            let (matches, examined) = with_view(handle, deadline, attempt).await?;
            for (index, logged) in matches {
                let known = if index >= self.first { reported.max(self.began_at) } else { reported };
                if logged.entry.redacted_by() > known {
                    redacted.push((index, logged));
                }
            }
            unread = &unread[examined..];
        }
        Ok(redacted)
    }
}

/// The error of a consumer that has reached the markers of these entries, which end at `through`.
pub(super) fn redaction_failure(redacted: &[v1::Entry], through: Index) -> failure::Error {
    let [first, last] = [redacted.first(), redacted.last()].map(|entry| entry.map_or(0, |entry| entry.index));
    let advice = format!(
        "an erasure has redacted entries that this consumer has passed: read the indexes {first} to {last} again, remove what \
         you have copied from the entries that are now `redacted`"
    );
    consumer_failure(&advice, through)
}

/// The error of a consumer that has reached a tombstone which it does not select. The stream's name may be personal data.
pub(super) fn erasure_failure(tombstone: Index) -> failure::Error {
    let advice = format!(
        "a stream of which this consumer has passed entries was erased: read its tombstone at index {}, remove what you have \
         copied from that stream",
        tombstone.0
    );
    consumer_failure(&advice, tombstone)
}

fn consumer_failure(advice: &str, through: Index) -> failure::Error {
    let message = format!(
        "{advice}, and advance the consumer to {}. A projection is told of erasures without stopping. If the consumer keeps no \
         copy, set `retained_only`",
        through.0
    );
    Failure { can_reload: Some(false), ..failure::rejected(Reason::Compacted, message) }.into()
}

/// The matches among the first of these entries, and the number that were examined.
async fn read_matches(
    view: ReadView,
    query: &Query,
    listed: &Listed,
    indexes: &[Index],
) -> Result<(Vec<(Index, LogEntry)>, usize), ReadError> {
    let (stored, examined) = view.read_at(indexes, PAGE.bytes).await?;
    let mut matches = Vec::new();
    // The reader may still have an entry that has expired since its erasure.
    for index in indexes[..examined]
        .iter()
        .filter(|index| stored.binary_search_by_key(*index, |(own, _)| *own).is_err())
    {
        let (marker, event_type) = &listed[index];
        let stand_in = query.redacted_stand_in(marker, *event_type, view.handle.hasher());
        matches.extend(stand_in.map(|entry| (*index, LogEntry { time: None, entry })));
    }
    matches.extend(view.hide_deleted(stored)?.into_iter().filter(|(_, logged)| query.matches(&logged.entry)));
    matches.sort_unstable_by_key(|(index, _)| *index);
    Ok((matches, examined))
}
