//! Translates the stored entries, including the system entries and those that are deleted or expired but not yet removed.

use super::erased::Appends;
use super::terms::Terms;
use crate::export_log::Warnings;
use crate::export_log::lines::{EntryLine, Lines, format_time};
use crate::export_log::volume::Volume;
use anyhow::{Context, ensure};
use serde_json::json;
use std::collections::{BTreeSet, HashMap};
use synod_history::{Cache, FileReader};
use synod_log::history::{Range, Source, Storage};
use synod_log::query::{NameDigest, TermHash, erased_digests, name_digest};
use synod_log::value::{Entry, LogEntry, SystemEntryKind};
use synod_log::{Index, SystemState};
use synod_member::maintenance::history::Disks;

const UNREADABLE: &str = "this volume is damaged: migrate that of another member or the backup";
/// The most entries that one redaction marker lists. Each takes 16 bytes, and an entry has at most 1 MiB.
const MARKER_ENTRIES: usize = 60_000;

/// The erasures that are not purged, each with the digest of its stream.
pub(super) type Erasures = BTreeSet<(NameDigest, Index)>;

/// What the state needs to know of the entries.
#[derive(Default)]
pub(super) struct Summary {
    pub(super) has_tags: bool,
    pub(super) has_types: bool,
    /// The last entry whose idempotency key is not kept.
    pub(super) last_lost_key: Index,
    /// The number of such entries, by the cause.
    outdated_keys: u64,
    erased_keys: u64,
}

/// The entries after the history files.
fn unsealed<'a>(
    volume: &'a Volume,
    disks: &'a Disks,
) -> impl Iterator<Item = anyhow::Result<(Index, LogEntry)>> {
    let after = volume.state.history().manifest.sealed_through;
    let stored = disks.entries(Source::Slots(Range { after, through: volume.stored_through.max(after) }));
    let replayed = volume.replayed.iter().filter(move |(index, _)| *index > after).cloned();
    stored.map(|read| read.context(UNREADABLE)).chain(replayed.map(Ok))
}

fn disks(volume: &Volume) -> Disks {
    Disks::new(&volume.dir, &[], vec![volume.offline.reader()])
}

/// Also checks that the volume has all history files, so that the export fails before its first line, and not after hours.
pub(super) fn find_erasures(volume: &Volume) -> anyhow::Result<Erasures> {
    let (history, mut erasures) = (volume.state.history(), Erasures::new());
    let mut add = |index: Index, entry: &Entry| {
        if entry.system_kind() == Some(SystemEntryKind::Erase) && index > history.manifest.purged_through {
            erasures.extend(entry.tags().flat_map(erased_digests).map(|digest| (digest, index)));
        }
    };
    for file in &history.manifest.files {
        let reader = FileReader::open(&volume.dir, &file.digest, &Cache::default()).context(UNREADABLE)?;
        ensure!(
            !reader.is_evicted(),
            "the log is tiered, and only its backup has the entries {}: migrate the backup, with --archive",
            file.range()
        );
        for read in reader.tombstones(history.deletions.last) {
            let (index, entry) = read.context(UNREADABLE)?;
            add(index, &entry);
        }
    }
    for read in unsealed(volume, &disks(volume)) {
        let (index, logged) = read?;
        add(index, &logged.entry);
    }
    Ok(erasures)
}

pub(super) fn write(
    volume: &Volume,
    erasures: Erasures,
    terms: &mut Terms,
    lines: &mut Lines,
    warnings: &mut Warnings,
) -> anyhow::Result<Summary> {
    let (state, disks) = (&volume.state, disks(volume));
    let mut translator = Translator {
        state,
        erasures,
        terms,
        unreported: HashMap::new(),
        summary: Summary::default(),
        warnings,
    };
    let mut appends = Appends::new(state);
    let sealed = state.history().manifest.files.iter().flat_map(|file| disks.entries(Source::File(file)));
    for read in sealed.map(|read| read.context(UNREADABLE)).chain(unsealed(volume, &disks)) {
        let (index, logged) = read?;
        let (line, has_content) = translator.translate(index, &logged);
        appends.push(line, has_content, lines)?;
    }
    appends.write_through(u64::MAX, lines)?;
    let Translator { summary, .. } = translator;
    if summary.outdated_keys > 0 {
        warnings.push(format!(
            "the idempotency keys of {} removed or purged entries are not kept, because a log that began with 0.2.0 has only an \
             outdated hash of them. A retry of such an append may be appended again",
            summary.outdated_keys
        ));
    }
    if summary.erased_keys > 0 {
        warnings.push(format!(
            "the idempotency keys of {} erased or removed entries are not kept, because they could confirm erased data. A retry of \
             such an append is appended again, unless it has `minted_at`",
            summary.erased_keys
        ));
    }
    Ok(summary)
}

/// The entry of a schedule, whose due time would be a number.
pub(super) fn line_of_schedule(entry: &Entry) -> EntryLine {
    let mut line = EntryLine::new(None, None, entry);
    add_due_request(&mut line, entry);
    line
}

fn add_due_request(line: &mut EntryLine, entry: &Entry) {
    if let Some(due) = entry.due_field() {
        line.internal.insert("due".into(), json!(due));
    }
}

/// A redacted entry that no marker lists yet.
struct Redaction {
    index: Index,
    event_type: TermHash,
    erasure: Index,
}

/// Gets the entries in ascending order.
struct Translator<'a> {
    state: &'a SystemState,
    erasures: Erasures,
    terms: &'a mut Terms,
    /// By stream.
    unreported: HashMap<String, Vec<Redaction>>,
    summary: Summary,
    warnings: &'a mut Warnings,
}

impl Translator<'_> {
    /// Returns the entry's line, and whether that still has the content that was appended.
    fn translate(&mut self, index: Index, LogEntry { time, entry }: &LogEntry) -> (EntryLine, bool) {
        self.terms.learn(entry);
        self.summary.has_tags |= entry.tags().next().is_some();
        self.summary.has_types |= entry.event_type().is_some();

        let mut line = EntryLine::new(Some(index), *time, entry);
        line.others.extend(entry.grant.as_ref().map(|grant| ("grant".into(), json!(grant))));
        line.others.extend(entry.due_time().map(|time| ("due_time".into(), json!(format_time(time)))));
        add_due_request(&mut line, entry);
        if let Some((queue, jobs)) = entry.withdrawn() {
            line.internal.insert("withdrawn".into(), json!({"queue": queue, "jobs": jobs}));
        }
        if entry.is_death_report() {
            line.internal.insert("is_death_report".into(), json!(true));
        }
        if !entry.former_tags().is_empty() {
            line.internal.insert("former_tags".into(), entry.former_tags().iter().map(hex::encode).collect());
        }
        let erasure = self.pending_erasure(index, entry);
        if let Some(erasure) = erasure {
            self.remove_erased_data(&mut line, index, entry, erasure);
        }
        self.add_kind(&mut line, index, entry);
        let is_hashed =
            matches!(entry.system_kind(), Some(SystemEntryKind::Redacted | SystemEntryKind::KeyOnly));
        let has_content = erasure.is_none() && !is_hashed;
        let Some(record) = entry.key_record() else { return (line, has_content) };
        if is_hashed && self.terms.is_rekeyed() {
            (self.summary.last_lost_key, self.summary.outdated_keys) =
                (index, self.summary.outdated_keys + 1);
        } else if !has_content && index < self.state.history().removals.last_erasure {
            (self.summary.last_lost_key, self.summary.erased_keys) = (index, self.summary.erased_keys + 1);
        } else {
            line.set_key(record.key, record.digest, record.entries);
        }
        (line, has_content)
    }

    fn add_kind(&mut self, line: &mut EntryLine, index: Index, entry: &Entry) {
        let Some(kind) = entry.system_kind() else { return };
        match kind {
            SystemEntryKind::Delete => _ = line.others.insert("tombstone".into(), json!("delete")),
            SystemEntryKind::Erase => _ = line.others.insert("tombstone".into(), json!("erase")),
            SystemEntryKind::Idle => _ = line.others.insert("tombstone".into(), json!("idle")),
            SystemEntryKind::KeyOnly => _ = line.internal.insert("kind".into(), json!("key_only")),
            SystemEntryKind::Withdrawal => _ = line.internal.insert("kind".into(), json!("withdrawal")),
            SystemEntryKind::Redaction => self.complete_marker(line, index, entry),
            SystemEntryKind::Redacted => {
                // The purge has dropped the erasure's tombstone. With a later index, a reader is told too often, but never too late.
                let history = self.state.history();
                let purging_through =
                    history.deletions.purge.map_or(history.manifest.purged_through, |purge| purge.target);
                self.mark_redacted(line, index, entry, purging_through.min(history.removals.last_erasure));
            }
        }
    }

    /// The first erasure of an entry that still has its payload.
    fn pending_erasure(&self, index: Index, entry: &Entry) -> Option<Index> {
        if self.erasures.is_empty() || entry.system_kind().is_some() {
            return None;
        }
        let streams = entry.tag_bytes().map(name_digest).chain(entry.former_tags().iter().copied());
        let first_after =
            |stream| self.erasures.range((stream, index.next())..=(stream, Index(u64::MAX))).next();
        streams.filter_map(first_after).map(|(_, erasure)| *erasure).min()
    }

    /// An erased entry keeps its payload on the old volume until the purge, but must not take it to the new log.
    fn remove_erased_data(&mut self, line: &mut EntryLine, index: Index, entry: &Entry, erasure: Index) {
        (line.text, line.base64) = (Some(String::new()), None);
        line.headers.clear();
        // The new leader must still append the markers of a later erasure, and looks only for entries that are not yet redacted.
        if erasure <= self.state.history().removals.followed.through {
            self.mark_redacted(line, index, entry, erasure);
        }
    }

    fn mark_redacted(&mut self, line: &mut EntryLine, index: Index, entry: &Entry, erasure: Index) {
        line.others.insert("redacted".into(), json!(true));
        line.internal.insert("redacted_by".into(), json!(erasure));
        let event_type = self.terms.hasher().event_type(entry.type_bytes());
        for tag in entry.tags() {
            self.unreported.entry(tag.to_owned()).or_default().push(Redaction { index, event_type, erasure });
        }
    }

    /// A marker of 0.3.0 names only its stream. Today's readers need the erasure, and the entries that it has redacted.
    fn complete_marker(&mut self, line: &mut EntryLine, index: Index, marker: &Entry) {
        let stream = marker.redacted_stream().unwrap_or_default();
        let purged_through = self.state.history().manifest.purged_through;
        let unreported = self.unreported.entry(stream.to_owned()).or_default();
        let mut listed = Vec::from_iter(
            unreported.extract_if(.., |entry| entry.erasure < index || entry.erasure <= purged_through),
        );
        if listed.len() > MARKER_ENTRIES {
            listed.truncate(MARKER_ENTRIES);
            self.warnings.push(format!(
                "the redaction marker at index {index} cannot list all of its entries: rebuild the read models whose consumers \
                 have not passed it"
            ));
        }
        let erasure =
            listed.iter().map(|entry| entry.erasure).max().unwrap_or_default().min(index.previous());
        line.internal.insert("kind".into(), json!("redaction"));
        line.internal.insert("redacted_stream".into(), json!(stream));
        line.internal.insert("redacted_by".into(), json!(erasure));
        line.internal.insert(
            "redacted_entries".into(),
            listed.iter().map(|entry| json!([entry.index, entry.event_type])).collect(),
        );
    }
}
