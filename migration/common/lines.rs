//! Writes the lines of an export.

use super::release::{Checkpoint, ClusterId, Entry, Index, Time, checkpoints};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufWriter, Stdout, Write};
use std::path::Path;
use std::time::{Duration, Instant, UNIX_EPOCH};

/// The new log has at least this format level. Its settings name none, so it gets the newest that the import knows.
const FORMAT_LEVEL: u32 = 13;
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// The most bytes of a checkpoint in one line.
const CHECKPOINT_LINE_BYTES: usize = 48 << 10;

/// An entry, with the names and the forms of the export format. A field that is `null` or empty counts as omitted.
#[derive(Default, Serialize)]
pub(super) struct EntryLine {
    pub(super) index: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) text: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) time: Option<String>,
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub(super) event_type: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) tags: Vec<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) headers: BTreeMap<String, String>,
    /// The fields that only some releases have.
    #[serde(flatten)]
    pub(super) others: Map<String, Value>,
    #[serde(skip_serializing_if = "Map::is_empty")]
    pub(super) internal: Map<String, Value>,
}

impl EntryLine {
    /// The line with the fields that every release has.
    pub(super) fn new(index: Option<Index>, time: Option<Time>, entry: &Entry) -> EntryLine {
        let text = str::from_utf8(&entry.payload).ok().map(String::from);
        EntryLine {
            index: index.map(|index| index.0),
            base64: text.is_none().then(|| BASE64_STANDARD.encode(&entry.payload)),
            text,
            time: time.map(format_time),
            event_type: entry.event_type().map(String::from),
            tags: entry.tags().map(String::from).collect(),
            headers: entry.headers(),
            ..EntryLine::default()
        }
    }

    /// Makes this the first entry of an append with an idempotency key.
    pub(super) fn set_key(&mut self, key: &[u8], digest: u128, entries: u16) {
        let key = json!({"base64": BASE64_STANDARD.encode(key), "digest": format!("{digest:032x}"), "entries": entries});
        self.internal.insert("key".into(), key);
    }
}

pub(super) fn format_time(time: Time) -> String {
    humantime::format_rfc3339_micros(UNIX_EPOCH + Duration::from_micros(time.min(Time::LATEST).0)).to_string()
}

/// An export in progress.
pub(super) struct Lines {
    out: BufWriter<Stdout>,
    count: u64,
    last_index: Index,
    reported_at: Instant,
}

impl Lines {
    pub(super) fn new(out: BufWriter<Stdout>, last_index: Index) -> Lines {
        Lines { out, count: 0, last_index, reported_at: Instant::now() }
    }

    /// The error is one of I/O, so that the program ends quietly if the import has closed the pipe.
    fn write(&mut self, line: &impl Serialize) -> io::Result<()> {
        serde_json::to_writer(&mut self.out, line)?;
        self.count += 1;
        self.out.write_all(b"\n")
    }

    pub(super) fn header(&mut self, id: ClusterId, first_index: Index, hash_key: [u8; 16]) -> io::Result<()> {
        let (id, hash_key) = (id.to_string(), hex::encode(hash_key));
        self.write(&json!({"log": {"format": 1, "id": id, "first_index": first_index, "hash_key": hash_key, "format_level": FORMAT_LEVEL}}))
    }

    pub(super) fn entry(&mut self, line: &EntryLine) -> io::Result<()> {
        // A progress bar would be overwritten by that of the import, which runs at the same time.
        if self.reported_at.elapsed() >= REPORT_INTERVAL {
            eprintln!("exported entry {} of {}", line.index.unwrap_or_default(), self.last_index);
            self.reported_at = Instant::now();
        }
        self.write(line)
    }

    /// Writes the bytes of these checkpoints of a volume. Several names or indexes may have the same bytes.
    pub(super) fn checkpoints<'a>(
        &mut self,
        dir: &Path,
        all: impl Iterator<Item = &'a Checkpoint>,
    ) -> io::Result<()> {
        let mut written = BTreeSet::new();
        for checkpoint in all.filter(|checkpoint| written.insert(checkpoint.digest)) {
            checkpoints::read(dir, checkpoint, |block| {
                block.chunks(CHECKPOINT_LINE_BYTES).try_for_each(|chunk| {
                    let base64 = BASE64_STANDARD.encode(chunk);
                    self.write(&json!({"checkpoint": {"digest": checkpoint.digest, "base64": base64}}))
                })
            })?;
        }
        Ok(())
    }

    /// Writes one part of the replicated state.
    pub(super) fn part(&mut self, name: &str, content: impl Serialize) -> io::Result<()> {
        self.write(&BTreeMap::from([("state", BTreeMap::from([(name, content)]))]))
    }

    pub(super) fn finish(mut self) -> io::Result<()> {
        self.write(&json!({"end": {"lines": self.count}}))?;
        self.out.flush()
    }
}
