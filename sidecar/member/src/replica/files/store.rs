//! The history files on this disk: which are here and intact, and their shared cache.

use super::cold::ColdStore;
use crate::replica::memory_budget::MemoryBudget;
use crate::replica::telemetry::Metrics;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use synod_files::history::{Cache, Error, FileCompactor, FileIndex, FileReader, FileSource, WriteCheck};
use synod_log::Digest;
use synod_log::history::{Content, HistoryFile, LocalCopy, Range};
use tokio::sync::watch;

#[derive(Debug)]
struct LocalFile {
    length: u64,
    /// A damaged file stays until it is replaced, and its intact blocks are still read: it may be the only copy.
    is_damaged: bool,
    reader: Option<FileReader>,
}

#[derive(Debug)]
struct Inner {
    data_dir: PathBuf,
    /// Never locked during I/O, because the driver's thread reads it.
    files: Mutex<BTreeMap<Digest, LocalFile>>,
    cache: Cache,
    cold: Arc<ColdStore>,
    file_index: FileIndex,
    changes: watch::Sender<()>,
    metrics: Arc<Metrics>,
}

/// The durable files of one data directory; clones share it.
#[derive(Clone, Debug)]
pub struct HistoryStore(Arc<Inner>);

impl FileSource for HistoryStore {
    fn open(&self, file: &HistoryFile) -> Option<FileReader> {
        if self.local_copy(file) == LocalCopy::Missing {
            return None;
        }
        self.read(file, |reader| Ok(reader.clone())).ok()
    }
}

impl HistoryStore {
    /// Lists the files. Blocks.
    pub(crate) fn open(
        data_dir: &Path,
        budget: MemoryBudget,
        metrics: Arc<Metrics>,
    ) -> io::Result<HistoryStore> {
        let (files, changes) = Default::default();
        let cache = Cache::new(budget.history_blocks());
        let cold = ColdStore::new(metrics.clone());
        let store = HistoryStore(Arc::new(Inner {
            data_dir: data_dir.to_owned(),
            file_index: FileIndex::default(),
            files,
            cache,
            cold,
            changes,
            metrics,
        }));
        let found = synod_descriptors::wait("the history", || {
            // A killed process may have renamed a file without making its name durable.
            synod_files::history::folder(data_dir).sync()?;
            synod_files::history::list(data_dir)
        })?;
        found.into_iter().for_each(|content| store.add(content));
        Ok(store)
    }

    pub(crate) fn data_dir(&self) -> &Path {
        &self.0.data_dir
    }

    /// The member's metrics.
    pub fn metrics(&self) -> &Metrics {
        &self.0.metrics
    }

    /// The reader of evicted blocks.
    pub fn cold(&self) -> &Arc<ColdStore> {
        &self.0.cold
    }

    /// The memory that cached blocks use, in bytes.
    pub fn cache_bytes(&self) -> usize {
        self.0.cache.bytes()
    }

    /// The index that says which files have a term.
    pub fn file_index(&self) -> &FileIndex {
        &self.0.file_index
    }

    /// Loads the file index, and returns its writer. Blocks.
    pub(crate) fn open_file_index(&self, check: WriteCheck) -> Result<FileCompactor, Error> {
        FileCompactor::open(self.file_index(), self.data_dir(), &self.0.cache, check)
    }

    /// The cache of blocks and descriptors, which also serves the runs of the tag index.
    pub(crate) fn cache(&self) -> &Cache {
        &self.0.cache
    }

    /// Changes when a file arrives, is found damaged, or is removed.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.0.changes.subscribe()
    }

    /// Whether the whole file is here, and not known to be damaged.
    pub fn has(&self, file: &HistoryFile) -> bool {
        self.intact_length(&file.digest) == Some(file.length)
    }

    /// What is here of the file, and not known to be damaged.
    pub fn local_copy(&self, file: &HistoryFile) -> LocalCopy {
        self.intact_length(&file.digest)
            .map_or(LocalCopy::Missing, |length| synod_files::history::copy_of(file, length))
    }

    /// The length of a file that is here and not known to be damaged.
    pub fn intact_length(&self, digest: &Digest) -> Option<u64> {
        self.0.files.lock().get(digest).filter(|local| !local.is_damaged).map(|local| local.length)
    }

    /// Whether a copy with the whole length is here, even if it is damaged.
    pub(crate) fn has_data(&self, file: &HistoryFile) -> bool {
        self.0.files.lock().get(&file.digest).is_some_and(|local| local.length == file.length)
    }

    /// All files, whether a manifest lists them or not.
    pub(crate) fn digests(&self) -> Vec<Digest> {
        self.0.files.lock().keys().copied().collect()
    }

    /// The range that a file says it covers. Blocks.
    pub(crate) fn range_of(&self, digest: &Digest) -> Result<Range, Error> {
        self.reader(digest).map(|reader| reader.range())
    }

    fn reader(&self, digest: &Digest) -> Result<FileReader, Error> {
        if let Some(reader) = self.0.files.lock().get(digest).and_then(|local| local.reader.clone()) {
            return Ok(reader);
        }
        let reader = FileReader::open(self.data_dir(), digest, &self.0.cache)?;
        // The file may have been evicted or recalled meanwhile.
        if let Some(local) =
            self.0.files.lock().get_mut(digest).filter(|local| local.length == reader.local_bytes())
        {
            local.reader.get_or_insert_with(|| reader.clone());
        }
        Ok(reader)
    }

    /// Reads from a file, and has it repaired if it is damaged. Blocks.
    ///
    /// A reader keeps no file from being removed. After an error, it must try again with the newest manifest.
    pub fn read<T>(
        &self,
        file: &HistoryFile,
        read: impl FnOnce(&FileReader) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let result = self.reader(&file.digest).and_then(|reader| {
            if reader.range() != file.range() {
                let file = synod_files::history::path(self.data_dir(), &file.digest);
                return Err(Error::Damaged { file, why: "it has the content of another file".into() });
            }
            read(&reader)
        });
        result.inspect_err(|error| self.report(&file.digest, error))
    }

    /// Has a file repaired, if the error is a sign of damage.
    pub(crate) fn report(&self, digest: &Digest, error: &Error) {
        let mark = |local: &mut LocalFile| !std::mem::replace(&mut local.is_damaged, true);
        if !matches!(error, Error::Io { .. } | Error::Evicted { .. })
            && self.0.files.lock().get_mut(digest).is_some_and(mark)
        {
            tracing::error!(%error, "a history file is fetched again, from a peer or the archive");
            self.0.metrics.history_files_damaged.inc();
            self.0.file_index.distrust(digest);
            self.0.changes.send_replace(());
        }
    }

    /// Records that a file, whole or evicted, is durable and intact.
    pub(crate) fn add(&self, Content { length, digest }: Content) {
        let _replaced =
            self.0.files.lock().insert(digest, LocalFile { length, is_damaged: false, reader: None });
        self.0.changes.send_replace(());
    }

    /// Replaces a whole file by its tables. Blocks.
    pub(crate) fn evict(&self, file: &HistoryFile) -> Result<(), Error> {
        // First, so that this never claims more than the disk has.
        self.add(Content { length: file.length - file.layout.data_bytes, ..file.content() });
        synod_files::history::evict(self.data_dir(), file).inspect_err(|error| {
            if let Ok(metadata) = synod_files::history::path(self.data_dir(), &file.digest).metadata() {
                self.add(Content { length: metadata.len(), ..file.content() });
            }
            self.report(&file.digest, error);
        })
    }

    /// Removes a file, without a sync. Blocks.
    pub(crate) fn remove(&self, digest: &Digest) -> io::Result<()> {
        // First, so that a reader that misses the file does not report damage.
        let removed = self.0.files.lock().remove(digest);
        if let Err(error) = synod_files::store::remove(&synod_files::history::path(self.data_dir(), digest)) {
            self.0.files.lock().extend(removed.map(|local| (*digest, local)));
            return Err(error);
        }
        self.0.changes.send_replace(());
        Ok(())
    }
}
