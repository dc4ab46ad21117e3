//! The history of data directories without a running log: for copies, exports and recoveries. Everything here blocks.

use super::storage::{Items, TaskError};
use crate::storage::LogReader;
use std::path::{Path, PathBuf};
use synod_files::history::{Cache, Direction, FileReader, FileWriter, WriteOptions, folder};
use synod_log::Index;
use synod_log::deletion::Tombstones;
use synod_log::history::{
    Content, FileFormat, HistoryFile, Layout, Manifest, Range, Source, Storage, StreamSummary,
};
use synod_log::query::TermHasher;
use synod_log::value::LogEntry;
use synod_paxos::recovery::{CommittedTask, Plan};

/// Limits of one read of slots.
const PAGE_ENTRIES: usize = 4_096;
const PAGE_BYTES: usize = 4 << 20;

/// Copies all history files from one data directory to another, as they are.
///
/// # Errors
/// If a file cannot be read or written.
pub fn copy_all(from: &Path, to: &Path) -> std::io::Result<()> {
    for Content { digest, .. } in synod_files::history::list(from)? {
        folder(from).copy(&hex::encode(digest.0), &folder(to))?;
    }
    Ok(())
}

/// The slots and files of one or more members of a log.
pub struct Disks {
    /// The data directory that gets new files.
    dir: PathBuf,
    others: Vec<PathBuf>,
    slots: Vec<LogReader>,
    cache: Cache,
}

impl Disks {
    /// Reads files from `dir` and `others`, and writes them to `dir`.
    pub fn new(dir: &Path, others: &[PathBuf], slots: Vec<LogReader>) -> Disks {
        Disks { dir: dir.to_owned(), others: others.to_vec(), slots, cache: Cache::default() }
    }

    /// The first directory that has what a member needs of the file.
    fn find(&self, file: &HistoryFile) -> Option<&PathBuf> {
        self.others
            .iter()
            .chain([&self.dir])
            .find(|dir| synod_files::history::verify_any(dir, file).is_ok_and(|copy| copy >= file.minimum()))
    }

    fn read_file<'a, T: 'a, I: Iterator<Item = Result<T, synod_files::history::Error>> + 'a>(
        &self,
        file: &HistoryFile,
        items: impl FnOnce(&FileReader) -> I,
    ) -> Items<'a, T> {
        let open = |dir: &PathBuf| FileReader::open(dir, &file.digest, &self.cache);
        let copies = self.others.iter().chain([&self.dir]).flat_map(open);
        match copies.min_by_key(FileReader::is_evicted).map_or_else(|| open(&self.dir), Ok) {
            Ok(reader) => Box::new(items(&reader).map(|item| Ok(item?))),
            Err(error) => Box::new(std::iter::once(Err(error.into()))),
        }
    }

    fn read_slots(&self, Range { after, through }: Range) -> Items<'_, (Index, LogEntry)> {
        let mut page = Vec::new().into_iter();
        Box::new((after.next().0..=through.0).map(Index).map(move |index| {
            let mut failure = TaskError::Trimmed(index);
            for reader in &self.slots {
                if page.len() == 0 {
                    match reader.entries(index, through, PAGE_ENTRIES, PAGE_BYTES) {
                        Ok(entries) => page = entries.into_iter(),
                        Err(error) => failure = error.into(),
                    }
                }
            }
            Ok((index, page.next().ok_or(failure)?))
        }))
    }

    /// The deletions up to `through` that the manifest's files do not reflect yet.
    ///
    /// # Errors
    /// If a file or slot that may have one cannot be read.
    pub fn tombstones(&self, manifest: &Manifest, through: Index) -> Result<Tombstones, TaskError> {
        let mut tombstones = Tombstones::default();
        let files = manifest.files_in(Range { after: manifest.purged_through, through }).iter();
        let sealed = files.flat_map(|file| self.read_file(file, |reader| reader.tombstones(file.through)));
        let slots = self.read_slots(Range { after: manifest.sealed_through, through });
        for read in sealed.chain(slots.map(|read| read.map(|(index, logged)| (index, logged.entry)))) {
            let (index, entry) = read?;
            tombstones.add(index, &entry);
        }
        Ok(tombstones)
    }

    /// Rebuilds the `missing` files of a recovery from their inputs or slots, and gives up the others in its plan. A rebuilt file
    /// has the digest that the manifest lists, so it is known to be right.
    pub fn rebuild(&self, plan: &mut Plan, missing: &[HistoryFile]) {
        for CommittedTask { task, before, after } in &plan.tasks {
            let is_needed = |output: &HistoryFile| {
                missing.iter().any(|file| file.range().contains(output.through))
                    && self.find(output).is_none()
            };
            if after.files_in(task.range).iter().any(is_needed)
                && let Err(error) = self
                    .tombstones(before, task.purge)
                    .and_then(|deleted| task.run(before, &deleted, plan.state.hasher(), self))
            {
                tracing::warn!(%error, range = %task.range, "a history file cannot be rebuilt");
            }
        }
        plan.lost_history =
            missing.iter().filter(|file| self.find(file).is_none()).map(HistoryFile::range).collect();
    }
}

impl Storage for Disks {
    type Error = TaskError;

    fn entries(&self, source: Source<'_>) -> impl Iterator<Item = Result<(Index, LogEntry), TaskError>> {
        match source {
            Source::Slots(range) => self.read_slots(range),
            Source::File(file) => self.read_file(file, |reader| {
                reader.entries(file.after.next()..=file.through, Direction::Forward)
            }),
        }
    }

    fn streams(
        &self,
        file: &HistoryFile,
        from: &str,
    ) -> impl Iterator<Item = Result<StreamSummary, TaskError>> {
        self.read_file(file, |reader| reader.streams(from))
    }

    fn write(
        &self,
        range: Range,
        format: FileFormat,
        hasher: TermHasher,
        entries: impl Iterator<Item = Result<(Index, LogEntry), TaskError>>,
    ) -> Result<(Content, Layout), TaskError> {
        let mut writer =
            FileWriter::create(&self.dir, range, hasher, WriteOptions { format, ..Default::default() })?;
        for read in entries {
            let (index, logged) = read?;
            writer.push(index, &logged)?;
        }
        Ok(writer.finish()?)
    }
}
