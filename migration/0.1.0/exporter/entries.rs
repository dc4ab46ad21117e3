//! Translates the entries and their idempotency keys.

use super::queues::Groups;
use crate::export_log::Warnings;
use crate::export_log::lines::{EntryLine, Lines};
use crate::export_log::volume::Volume;
use anyhow::{Context, ensure};
use std::collections::{BTreeMap, VecDeque};
use synod_paxos::value::{Entry, LogEntry};
use synod_paxos::{Index, limits};
use xxhash_rust::xxh3::Xxh3;

const UNREADABLE: &str = "this volume is damaged: migrate that of another member or the backup";
const PAGE_BYTES: usize = 4 << 20;

/// What the state needs to know of the entries.
#[derive(Default)]
pub(super) struct Summary {
    /// The last entry with an idempotency key.
    pub(super) last_key: Index,
    /// No key is forgotten that was used after this index.
    pub(super) last_lost_key: Index,
}

/// Reads the retained entries in ascending order.
struct Reader<'a> {
    volume: &'a Volume,
    next: Index,
    page: VecDeque<LogEntry>,
}

impl Reader<'_> {
    fn read(&mut self) -> anyhow::Result<LogEntry> {
        let (volume, index) = (self.volume, self.next);
        self.next = index.next();
        if index > volume.stored_through {
            let position = (index.0 - volume.stored_through.0 - 1) as usize;
            return Ok(volume.replayed.get(position).context(UNREADABLE)?.1.clone());
        }
        if self.page.is_empty() {
            let page = volume.offline.reader().entries(
                (index, volume.stored_through),
                limits::BATCH_ENTRIES,
                PAGE_BYTES,
            );
            self.page = page.context(UNREADABLE)?.into();
        }
        self.page.pop_front().context(UNREADABLE)
    }
}

pub(super) fn write(
    volume: &Volume,
    groups: &mut Groups,
    lines: &mut Lines,
    warnings: &mut Warnings,
) -> anyhow::Result<Summary> {
    let (state, trimmed) = (&volume.state, volume.state.trimming.base.index);
    // Below format level 8, keys were in the table of sessions, and not in their entries.
    let mut table =
        BTreeMap::from_iter(state.sessions.appended_keys().map(|(key, first, last)| (first, (key, last))));
    let retained = table.split_off(&trimmed.next());
    let last_lost_key = table.keys().copied().fold(state.sessions.key_horizon(), Index::max);
    if !table.is_empty() {
        warnings.push(format!(
            "the idempotency keys of {} trimmed entries are not kept: a retry may be appended again",
            table.len()
        ));
    }

    let (mut summary, mut renamed) = (Summary { last_lost_key, ..Summary::default() }, 0);
    let mut reader = Reader { volume, next: trimmed.next(), page: VecDeque::new() };
    while reader.next <= state.last_index {
        let (first, head) = (reader.next, reader.read()?);
        let indexed = head.entry.key_record().map(|record| (record.key.to_vec(), u64::from(record.entries)));
        let key =
            indexed.or_else(|| retained.get(&first).map(|(key, last)| (key.to_vec(), last.0 - first.0 + 1)));
        let mut append = vec![head];
        for _ in 1..key.as_ref().map_or(1, |(_, entries)| *entries) {
            append.push(reader.read()?);
        }
        ensure!(append.len() <= limits::BATCH_ENTRIES, UNREADABLE);
        for (index, LogEntry { time, entry }) in (first.0..).map(Index).zip(&append) {
            groups.learn(entry);
            let mut line = EntryLine::new(Some(index), *time, entry);
            renamed += usize::from(line.tags.iter().any(|tag| is_wildcard(tag)));
            line.tags = entry.tags().map(literal_tag).collect();
            if let Some((key, _)) = key.as_ref().filter(|_| index == first) {
                line.set_key(key, digest(append.iter().map(|logged| &logged.entry)), append.len() as u16);
                summary.last_key = first;
            }
            lines.entry(&line)?;
        }
    }
    if renamed > 0 {
        warnings.push(format!("{renamed} entries had a tag such as `order:*`, which now stands for a category: it has become `order:%2A`"));
    }
    Ok(summary)
}

fn is_wildcard(tag: &str) -> bool {
    tag.split_once(':').is_some_and(|(category, id)| !category.is_empty() && id == "*")
}

/// The tag as today's log can store it.
pub(super) fn literal_tag(tag: &str) -> String {
    if is_wildcard(tag) { format!("{}%2A", &tag[..tag.len() - 1]) } else { tag.to_owned() }
}

/// The digest by which today's log recognizes the retry of an append with a key. That of 0.1.0 also covered the conditions.
fn digest<'a>(entries: impl Iterator<Item = &'a Entry> + Clone) -> u128 {
    let mut hash = Xxh3::new();
    for entry in entries.clone() {
        hash.update(&(entry.payload.len() as u64).to_le_bytes());
        hash.update(&entry.payload);
    }
    let compared = Vec::from_iter(entries.map(Entry::comparable_fields));
    if compared.iter().any(|fields| !fields.is_empty()) {
        hash.update(&u64::MAX.to_le_bytes());
        for fields in compared {
            hash.update(&(fields.len() as u64).to_le_bytes());
            hash.update(fields.bytes());
        }
    }
    hash.digest128()
}
