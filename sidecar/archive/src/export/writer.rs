//! Writes the lines of an export.

use super::records::{EntryLine, FORMAT, Header, Record};
use bytes::Bytes;
use serde::Serialize;
use std::io::{self, Write};
use synod_log::export::{Base64, Export};
use synod_log::value::LogEntry;
use synod_log::{ClusterId, Digest, Index};

/// The most bytes of a checkpoint in one line.
const CHECKPOINT_LINE_BYTES: usize = 48 << 10;

/// An export in progress. It must get all stored entries in order, and then the checkpoints that its state lists.
#[derive(Debug)]
pub struct LogWriter<W> {
    lines: Output<W>,
    export: Export,
}

#[derive(Debug)]
struct Output<W> {
    out: W,
    count: u64,
}

impl<W: Write> Output<W> {
    fn write(&mut self, line: &impl Serialize) -> io::Result<()> {
        serde_json::to_writer(&mut self.out, line)?;
        self.count += 1;
        self.out.write_all(b"\n")
    }
}

impl<W: Write> LogWriter<W> {
    /// Writes the header of the log `id`.
    ///
    /// # Errors
    /// If `out` fails; likewise for the other methods.
    pub fn begin(out: W, id: ClusterId, export: Export) -> io::Result<LogWriter<W>> {
        let (state, mut lines) = (export.state(), Output { out, count: 0 });
        let first_index = state.history().manifest.empty_through().next();
        lines.write(&Record::Log(Header {
            format: FORMAT,
            id: Some(id),
            first_index,
            hash_key: state.hasher(),
            format_level: state.settings().format_level,
        }))?;
        Ok(LogWriter { lines, export })
    }

    /// Writes the next stored entry, without what an erasure has taken from it.
    pub fn push_entry(&mut self, index: Index, logged: LogEntry) -> io::Result<()> {
        self.export.push_entry(index, logged);
        self.write_entries()
    }

    fn write_entries(&mut self) -> io::Result<()> {
        while let Some((index, LogEntry { time, entry })) = self.export.pop_entry() {
            self.lines.write(&EntryLine::new(Some(index), time, &entry))?;
        }
        Ok(())
    }

    fn end_entries(&mut self) -> io::Result<()> {
        self.export.end_entries();
        self.write_entries()
    }

    /// Writes the next bytes of the checkpoint with this digest.
    pub fn push_checkpoint(&mut self, digest: Digest, bytes: &[u8]) -> io::Result<()> {
        self.end_entries()?;
        for chunk in bytes.chunks(CHECKPOINT_LINE_BYTES) {
            self.lines
                .write(&Record::Checkpoint { digest, base64: Base64(Bytes::copy_from_slice(chunk)) })?;
        }
        Ok(())
    }

    /// Writes the state and the last line, without which an import rejects the file. Returns [`Export::forgotten_keys`].
    pub fn finish(mut self) -> io::Result<u64> {
        self.end_entries()?;
        let LogWriter { mut lines, export } = self;
        let forgotten_keys = export.forgotten_keys();
        for part in export.into_parts() {
            lines.write(&Record::State(Box::new(part)))?;
        }
        lines.write(&Record::End { lines: lines.count })?;
        lines.out.flush()?;
        Ok(forgotten_keys)
    }
}
