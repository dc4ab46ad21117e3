//! Reads and checks the lines of an import, and builds the new log's files in a local directory.

use super::lines::{Lines, parse};
use super::records::{EntryLine, FORMAT, Header, Record, format_of, is_record};
use super::sealer::Sealer;
use ring::digest::{Context, SHA256};
use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::{self, BufRead, Write};
use std::path::{Path, PathBuf};
use synod_log::export::{Assembly, AssemblyError, EntriesOnly};
use synod_log::query::TermHasher;
use synod_log::value::Checkpoint;
use synod_log::{ClusterId, Digest, Genesis, Index, MemberId, SystemState, Time, limits};

/// The longest line of an entry, in bytes. JSON takes up to six for each byte of a payload.
const ENTRY_LINE_BYTES: u64 = 16 << 20;
/// The longest line of a whole log. A part of the state is one line, with a name for each field.
const STATE_LINE_BYTES: u64 = 16 * limits::SNAPSHOT_BYTES;

/// What an import cannot take from its file.
#[derive(Clone, Debug)]
pub struct ImportOptions {
    /// The id of the archive.
    pub cluster: ClusterId,
    /// The only member of the archived log, which a restore replaces.
    pub member: MemberId,
    /// For a file of only entries, a random key for the hashes of their names.
    pub hasher: TermHasher,
    /// The wall clock.
    pub now: Time,
    /// Whether the entries of such a file are numbered from 1, whatever their indexes.
    pub renumbers: bool,
    /// The size of the first history files before compression, in bytes.
    pub file_bytes: u64,
}

/// Why an import has failed.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// A line is invalid.
    #[error("line {line}: {cause}")]
    Line {
        /// Its number, from 1.
        line: u64,
        /// What is wrong with it.
        cause: String,
    },
    /// There is no line. An export that has failed leaves such a file.
    #[error("the file is empty")]
    Empty,
    /// The export of a whole log lacks its last line.
    #[error(
        "the file is truncated: it ends after line {0} without the record `end`. Export or copy it again"
    )]
    Truncated(u64),
    /// The lines are valid, but contradict each other.
    #[error("the file is inconsistent: {0}")]
    State(AssemblyError),
    /// The settings have a lower format level than the first line.
    #[error(
        "the file is inconsistent: its first line has the format level {0}, and its settings have a lower one"
    )]
    FormatLevel(u32),
    /// The state lists a checkpoint whose bytes the file lacks.
    #[error("the bytes of the checkpoint at index {} are missing, or do not have its digest {}", .0.index, .0.digest)]
    Checkpoint(Checkpoint),
    /// The input fails.
    #[error("the file cannot be read: {0}")]
    Input(io::Error),
    /// The local directory fails.
    #[error("the temporary files cannot be written; set TMPDIR to a directory with enough space: {0}")]
    Scratch(io::Error),
}

/// A log that is ready to be uploaded.
#[derive(Debug)]
pub struct StagedLog {
    pub(super) genesis: Genesis,
    /// Its state, in which all entries are sealed.
    pub state: SystemState,
    /// Whether the file had a state, and not only entries.
    pub is_whole: bool,
    /// The directory with its history files and checkpoints.
    pub(super) dir: PathBuf,
}

pub(super) fn checkpoint_path(dir: &Path, digest: &Digest) -> PathBuf {
    dir.join(format!("checkpoint-{digest}"))
}

/// Why a line was not taken.
enum Rejection {
    Invalid(String),
    Scratch(io::Error),
}

fn invalid(cause: impl ToString) -> Rejection {
    Rejection::Invalid(cause.to_string())
}

impl Rejection {
    fn at(self, line: u64) -> ImportError {
        match self {
            Rejection::Invalid(cause) => ImportError::Line { line, cause },
            Rejection::Scratch(error) => ImportError::Scratch(error),
        }
    }
}

/// Reads all of `input`, and writes the log's files to the empty directory `dir`. It blocks.
///
/// # Errors
/// At the first line that is invalid, or if the lines together are no log.
pub fn stage(input: impl BufRead, dir: &Path, options: &ImportOptions) -> Result<StagedLog, ImportError> {
    let mut lines = Lines::new(input);
    if !lines.advance(ENTRY_LINE_BYTES).map_err(ImportError::Input)? {
        return Err(ImportError::Empty);
    }
    let first = lines.object(ENTRY_LINE_BYTES).map_err(invalid);
    let mut staging =
        first.and_then(|line| Staging::begin(line, dir, options)).map_err(|why| why.at(lines.number))?;
    let limit = if staging.entries_only.is_some() { ENTRY_LINE_BYTES } else { STATE_LINE_BYTES };
    while lines.advance(limit).map_err(ImportError::Input)? {
        let taken = lines.object(limit).map_err(invalid).and_then(|line| staging.take(line));
        taken.map_err(|why| why.at(lines.number))?;
    }
    if staging.entries_only.is_none() && !staging.has_ended {
        return Err(ImportError::Truncated(lines.number));
    }
    staging.finish()
}

/// What the lines so far have given.
struct Staging<'a> {
    dir: &'a Path,
    renumbers: bool,
    genesis: Genesis,
    /// The format level for which the entries are sealed.
    format_level: u32,
    sealer: Sealer,
    assembly: Assembly,
    /// Set if the file has no header.
    entries_only: Option<EntriesOnly>,
    /// The length and the hash of the bytes of each checkpoint so far.
    checkpoints: BTreeMap<Digest, (u64, Context)>,
    lines: u64,
    has_ended: bool,
}

fn read_header(line: &[u8]) -> Result<Option<Header>, Rejection> {
    if let Some(format) = format_of(line).filter(|format| *format != FORMAT) {
        return Err(invalid(format!(
            "the export has format {format}, and this version reads {FORMAT}: use a newer one"
        )));
    }
    if is_record(line)
        && let Record::Log(header) = parse(line).map_err(invalid)?
    {
        return Ok(Some(header));
    }
    Ok(None)
}

impl<'a> Staging<'a> {
    /// Takes the first line, which decides what kind of file this is.
    fn begin(line: &[u8], dir: &'a Path, options: &ImportOptions) -> Result<Staging<'a>, Rejection> {
        let header = read_header(line)?;
        if header.is_some() && options.renumbers {
            return Err(invalid("the state of a whole log refers to its indexes: remove --renumber"));
        }
        let genesis = Genesis::new(options.cluster, [(options.member, "import".to_owned())].into());
        let (hasher, after, format_level) = match &header {
            Some(header) => (header.hash_key, header.first_index.previous(), header.format_level),
            None => (options.hasher, Index(0), genesis.settings.format_level),
        };
        let sealer = Sealer::new(dir, hasher, after, format_level, options.file_bytes);
        let mut staging = Staging {
            dir,
            renumbers: options.renumbers,
            format_level,
            sealer: sealer.map_err(Rejection::Scratch)?,
            assembly: Assembly::new(&genesis, hasher),
            entries_only: header.is_none().then(|| EntriesOnly::new(&genesis, hasher, options.now)),
            genesis,
            checkpoints: BTreeMap::new(),
            lines: u64::from(header.is_some()),
            has_ended: false,
        };
        if header.is_none() {
            staging.take(line)?;
        }
        Ok(staging)
    }

    fn take(&mut self, line: &[u8]) -> Result<(), Rejection> {
        if self.has_ended {
            return Err(invalid("it follows the record `end`"));
        }
        if !is_record(line) {
            self.take_entry(parse(line).map_err(invalid)?)?;
        } else if self.entries_only.is_some() {
            return Err(invalid("it is no entry, and the file does not begin with the record `log`"));
        } else {
            self.take_record(parse(line).map_err(invalid)?)?;
        }
        self.lines += 1;
        Ok(())
    }

    fn take_entry(&mut self, record: EntryLine) -> Result<(), Rejection> {
        let lowest = self.sealer.last_index().next();
        let index = record.index.filter(|_| !self.renumbers).unwrap_or(lowest);
        if index < lowest || index.0 > limits::COUNTER {
            let advice = if self.entries_only.is_some() { ": pass --renumber to ignore them" } else { "" };
            return Err(invalid(format!(
                "its index is {index}, but indexes must ascend, from {lowest} here to at most {}{advice}",
                limits::COUNTER
            )));
        }
        if self.entries_only.is_some() && record.has_internal_fields() {
            return Err(invalid("it has `internal`, but the file does not begin with the record `log`"));
        }
        let mut logged = record.into_entry().map_err(invalid)?;
        if let Some(entries_only) = &mut self.entries_only {
            logged = entries_only.add(index, logged).map_err(invalid)?;
        } else if logged.entry.size() > limits::VALUE_BYTES {
            return Err(invalid("the entry is larger than any log can store"));
        }
        self.sealer.push(index, &logged).map_err(Rejection::Scratch)
    }

    fn take_record(&mut self, record: Record) -> Result<(), Rejection> {
        match record {
            Record::Log(_) => Err(invalid("a second log begins here")),
            Record::State(part) => self.assembly.add(*part).map_err(invalid),
            Record::Checkpoint { digest, base64 } => {
                self.take_checkpoint(digest, &base64.0).map_err(Rejection::Scratch)
            }
            Record::End { lines } if lines != self.lines => Err(invalid(format!(
                "the export had {lines} lines before this one, but the file has {}",
                self.lines
            ))),
            Record::End { .. } => {
                self.has_ended = true;
                Ok(())
            }
        }
    }

    fn take_checkpoint(&mut self, digest: Digest, bytes: &[u8]) -> io::Result<()> {
        let (length, hash) = self.checkpoints.entry(digest).or_insert_with(|| (0, Context::new(&SHA256)));
        *length += bytes.len() as u64;
        hash.update(bytes);
        OpenOptions::new()
            .create(true)
            .append(true)
            .open(checkpoint_path(self.dir, &digest))?
            .write_all(bytes)
    }

    fn finish(self) -> Result<StagedLog, ImportError> {
        let Staging { dir, genesis, format_level, sealer, mut assembly, entries_only, checkpoints, .. } =
            self;
        let is_whole = entries_only.is_none();
        for part in entries_only.into_iter().flat_map(EntriesOnly::into_parts) {
            assembly.add(part).map_err(ImportError::State)?;
        }
        let entries = sealer.finish().map_err(ImportError::Scratch)?;
        let state = assembly.finish(entries).map_err(ImportError::State)?;
        if state.settings().format_level < format_level {
            return Err(ImportError::FormatLevel(format_level));
        }
        for listed in state.checkpoints().states() {
            // An empty checkpoint has no line.
            let (length, hash) =
                checkpoints.get(&listed.digest).cloned().unwrap_or_else(|| (0, Context::new(&SHA256)));
            if length != listed.length || hash.finish().as_ref() != listed.digest.0 {
                return Err(ImportError::Checkpoint(listed));
            }
        }
        // A member begins with the settings of its genesis, which must not have a higher format level than the log.
        let genesis = Genesis { settings: *state.settings(), ..genesis };
        Ok(StagedLog { genesis, state, is_whole, dir: dir.to_owned() })
    }
}
