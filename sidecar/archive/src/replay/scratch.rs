//! A temporary directory of history files, in which a task of the log is run again.

use crate::error::{Error, Result};
use crate::store::archive::Archive;
use crate::store::history::parts;
use bytes::Bytes;
use std::collections::VecDeque;
use std::os::unix::fs::FileExt;
use std::path::Path;
use synod_files::history::{Cache, Direction, FileReader, FileWriter, Import, WriteOptions};
use synod_log::Index;
use synod_log::history::{
    Content, FileFormat, HistoryFile, Layout, LocalCopy, Range, Source, Storage, StreamSummary,
};
use synod_log::query::TermHasher;
use synod_log::value::LogEntry;
use tempfile::TempDir;

/// Why a task has stopped.
#[derive(Debug)]
pub(crate) enum Interruption {
    /// The directory must get this much of a file first.
    Needs(Box<HistoryFile>, LocalCopy),
    Failed(Error),
}

impl From<synod_files::history::Error> for Interruption {
    fn from(error: synod_files::history::Error) -> Interruption {
        Interruption::Failed(Error::local(error))
    }
}

pub(crate) type Step<T> = std::result::Result<T, Interruption>;
type Items<'a, T> = Box<dyn Iterator<Item = Step<T>> + 'a>;

/// The directory, which is removed when this is dropped.
#[derive(Debug)]
pub(crate) struct Scratch {
    dir: TempDir,
    /// The entries that were unsealed when the task was committed.
    pub(crate) unsealed: VecDeque<(Index, LogEntry)>,
}

impl Scratch {
    pub(crate) fn create(parent: &Path) -> Result<Scratch> {
        let dir = std::fs::create_dir_all(parent).and_then(|()| tempfile::tempdir_in(parent));
        Ok(Scratch { dir: dir.map_err(Error::local)?, unsealed: VecDeque::new() })
    }

    pub(crate) fn open(&self, file: &HistoryFile, copy: LocalCopy) -> Step<FileReader> {
        let stored = synod_files::history::path(self.dir.path(), &file.digest).metadata();
        if stored.is_ok_and(|stored| synod_files::history::copy_of(file, stored.len()) >= copy) {
            return Ok(FileReader::open(self.dir.path(), &file.digest, &Cache::default())?);
        }
        Err(Interruption::Needs(Box::new(file.clone()), copy))
    }

    /// Downloads a file or its tables from any archive in the directory of `archive`.
    pub(crate) async fn download(
        &self,
        archive: &Archive,
        file: &HistoryFile,
        copy: LocalCopy,
    ) -> Result<()> {
        let start = if copy == LocalCopy::Whole { 0 } else { file.layout.data_bytes };
        let mut import = Import::create(self.dir.path()).map_err(Error::local)?;
        for part in parts(file).map(|part| part.bytes()).filter(|part| part.end > start) {
            let bytes = archive.find_history(file, part.start.max(start)..part.end).await?;
            import.push(&bytes).map_err(Error::local)?;
        }
        import.finish(file).map_err(Error::local)
    }

    /// Reads these bytes of a whole file.
    pub(crate) fn read(&self, file: &HistoryFile, bytes: std::ops::Range<u64>) -> Result<Bytes> {
        let mut content = vec![0; (bytes.end - bytes.start) as usize];
        let opened = std::fs::File::open(synod_files::history::path(self.dir.path(), &file.digest));
        opened.and_then(|opened| opened.read_exact_at(&mut content, bytes.start)).map_err(Error::local)?;
        Ok(content.into())
    }

    fn items<'a, T: 'a, I: Iterator<Item = std::result::Result<T, synod_files::history::Error>> + 'a>(
        &self,
        file: &HistoryFile,
        copy: LocalCopy,
        items: impl FnOnce(&FileReader) -> I,
    ) -> Items<'a, T> {
        match self.open(file, copy) {
            Ok(reader) => Box::new(items(&reader).map(|item| Ok(item?))),
            Err(interruption) => Box::new(std::iter::once(Err(interruption))),
        }
    }
}

impl Storage for Scratch {
    type Error = Interruption;

    fn entries(&self, source: Source<'_>) -> impl Iterator<Item = Step<(Index, LogEntry)>> {
        match source {
            Source::File(file) => self.items(file, LocalCopy::Whole, |reader| {
                reader.entries(file.after.next()..=file.through, Direction::Forward)
            }),
            // If an entry is missing, the output does not have the expected digest.
            Source::Slots(range) => Box::new(
                self.unsealed.iter().filter(move |(index, _)| range.contains(*index)).cloned().map(Ok),
            ),
        }
    }

    fn streams(&self, file: &HistoryFile, from: &str) -> impl Iterator<Item = Step<StreamSummary>> {
        self.items(file, LocalCopy::Tables, |reader| reader.streams(from))
    }

    fn write(
        &self,
        range: Range,
        format: FileFormat,
        hasher: TermHasher,
        entries: impl Iterator<Item = Step<(Index, LogEntry)>>,
    ) -> Step<(Content, Layout)> {
        let mut writer = FileWriter::create(
            self.dir.path(),
            range,
            hasher,
            WriteOptions { format, ..Default::default() },
        )?;
        for read in entries {
            let (index, logged) = read?;
            writer.push(index, &logged)?;
        }
        Ok(writer.finish()?)
    }
}
