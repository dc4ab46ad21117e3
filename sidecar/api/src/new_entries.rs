//! Validates the entries of a request, and converts them to the log's form.

use crate::failure::{self, Result};
use std::time::Duration;
use synod_log::limits;
use synod_log::queues::DEAD_LETTER_HEADER;
use synod_log::schedules::TICK_HEADERS;
use synod_log::timers::due::Due;
use synod_log::value::{Entries, Entry, SystemEntryKind};
use synod_proto::EntryView;
use synod_proto::v1::{self, Reason, Resource};

/// The longest delay of an entry: 100 years.
const MAX_DELAY: Duration = Duration::from_secs(36_525 * 86_400);
/// The beginning of the year 2200, in microseconds. A later due time is more likely in the wrong unit.
const DUE_TIME_END: u64 = 7_258_118_400_000_000;

/// Converts the entries of one append.
pub(crate) fn convert_all(entries: &mut [EntryView<'_>]) -> Result<Entries> {
    check_header_count(entries.iter().map(|entry| entry.headers.len()).sum())?;
    let mut converted = Entries::with_capacity(entries.len());
    for entry in entries {
        converted.push(convert(std::mem::take(entry))?);
    }
    Ok(converted)
}

/// Converts one entry.
pub(crate) fn convert(entry: EntryView<'_>) -> Result<Entry> {
    let EntryView { payload, headers, event_type, mut tags, tombstone, due } = entry;
    if tombstone != 0 {
        let has_only_tags =
            payload.is_empty() && headers.is_empty() && event_type.is_empty() && due.is_none();
        return new_tombstone(tombstone, &tags, has_only_tags);
    }
    check_not_reserved(event_type, &headers)?;
    // Tags are a set, but their limit applies to the list that was sent.
    if tags.len() <= limits::TAGS {
        tags.sort_unstable();
        tags.dedup();
    }
    let entry = Entry::compose(payload, &headers, event_type, &tags).map_err(failure::invalid)?;
    Ok(match due {
        Some(due) => entry.with_due(new_due(due)?),
        None => entry,
    })
}

fn check_header_count(headers: usize) -> Result<()> {
    let max = limits::REQUEST_HEADERS;
    if headers <= max {
        return Ok(());
    }
    let message = format!(
        "an append has at most {max} headers, not {headers}: split it into several requests, which are not atomic together"
    );
    Err(failure::Error::new(failure::rejected(Reason::TooLarge.of(Resource::Request), message)))
}

/// Rejects the types and headers by which the log's own entries are recognized.
fn check_not_reserved(event_type: &str, headers: &[(&str, &str)]) -> Result<()> {
    let is_reserved = |name: &str| TICK_HEADERS.contains(&name) || name == DEAD_LETTER_HEADER;
    if let Some((name, _)) = headers.iter().find(|(name, _)| is_reserved(name)) {
        return Err(failure::invalid(format!(
            "only the log itself sets the header `{name}`: remove it, or give it another name"
        )));
    }
    let prefix = Entry::SYSTEM_TYPE_PREFIX;
    if Entry::is_system_type(event_type) {
        let message = format!(
            "types that begin with {prefix:?} are reserved for system entries: choose another `type`"
        );
        return Err(failure::invalid(message));
    }
    Ok(())
}

fn new_due(due: v1::new_entry::Due) -> Result<Due> {
    match due {
        v1::new_entry::Due::Delay(delay) => synod_proto::span(&delay)
            .filter(|delay| *delay <= MAX_DELAY)
            .map(Due::After)
            .ok_or_else(|| failure::invalid("`delay` must be between 0 and 100 years")),
        v1::new_entry::Due::DueTime(time) => synod_proto::micros(&time)
            .filter(|micros| *micros < DUE_TIME_END)
            .map(|micros| Due::At(synod_log::Time(micros)))
            .ok_or_else(|| failure::invalid("`due_time` must be a valid time in the years 1970 to 2199")),
    }
}

fn new_tombstone(kind: i32, tags: &[&str], has_only_tags: bool) -> Result<Entry> {
    let marker = match v1::Tombstone::try_from(kind) {
        Ok(v1::Tombstone::Delete) => SystemEntryKind::Delete,
        Ok(v1::Tombstone::Erase) => SystemEntryKind::Erase,
        _ => return Err(failure::invalid("`tombstone` must be DELETE or ERASE")),
    };
    match tags {
        // An erasure by digest would miss whatever is found by the stream's name, such as its schedules.
        [tag] if marker == SystemEntryKind::Erase && synod_log::query::erased_digests(tag).count() > 1 => {
            Err(failure::invalid("only a restore may erase `synod.digest.HEX`: erase the stream by its name"))
        }
        [tag] if has_only_tags => Entry::tombstone(tag, marker).map_err(failure::invalid),
        _ => Err(failure::invalid(
            "a tombstone has exactly one tag, and no payload, headers or type, and no due time",
        )),
    }
}
