//! Writes, merges and removes the runs of the file index.

use super::file_index::{Coverage, FileIndex, FileSource, MappedRun, sorted_set};
use super::file_run::{FileRun, FileTerm};
use super::{LOOKUP_FOLDER, remove_run};
use crate::history::block::WriteCheck;
use crate::history::cache::Cache;
use crate::history::error::Error;
use crate::history::merge::{Source, merge};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};
use synod_log::Digest;
use synod_log::history::Manifest;

/// A log with fewer files is not indexed: their own Bloom filters are about as fast.
const MIN_FILES: usize = 8;
/// The most files that are read at once, so that they share the cache's descriptors with the readers.
const FILES_PER_STEP: usize = 12;
/// Each run is this many times as large as all smaller ones together. So the number of runs is logarithmic, and so is the number
/// of times that a record is copied.
const LEVEL_RATIO: u64 = 8;
/// A run below this size takes in the smaller ones at once.
const SMALL_RUN_BYTES: u64 = 256 << 10;

/// The only writer of a [`FileIndex`].
#[derive(Clone)]
pub struct FileCompactor {
    index: FileIndex,
    folder: PathBuf,
    cache: Cache,
    check: WriteCheck,
}

impl FileCompactor {
    /// Loads the runs into `index`, and removes everything else in the folder. Creates nothing.
    ///
    /// # Errors
    /// If the folder cannot be read, or a file cannot be removed.
    pub fn open(
        index: &FileIndex,
        data_dir: &Path,
        cache: &Cache,
        check: WriteCheck,
    ) -> Result<FileCompactor, Error> {
        let folder = data_dir.join(LOOKUP_FOLDER);
        let entries = match fs::read_dir(&folder).and_then(Iterator::collect) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::<fs::DirEntry>::new(),
            entries => entries.map_err(|error| Error::io(&folder, error))?,
        };
        let mut loaded = Vec::new();
        for entry in entries {
            match FileRun::open(&entry.path(), cache) {
                Ok(run) => loaded.push(Arc::new(run)),
                Err(error @ Error::Io { .. }) => return Err(error),
                Err(_) => remove_run(&entry.path())?,
            }
        }
        index.update(|runs| *runs = loaded);
        Ok(FileCompactor { index: index.clone(), folder, cache: cache.clone(), check })
    }

    /// Removes or writes one run, of at most about `room` bytes. Returns false if nothing is due that fits.
    ///
    /// # Errors
    /// If the disk or the check fails, or an input is damaged. The index stays usable.
    pub fn step(&self, manifest: &Arc<Manifest>, source: &dyn FileSource, room: u64) -> Result<bool, Error> {
        let coverage = self.index.coverage(manifest);
        let runs = &coverage.runs[..];
        if let Some(unused) =
            runs.iter().find(|mapped| mapped.covered.is_empty() || mapped.run.is_discarded())
        {
            return self.remove(&unused.run).map(|()| true);
        }
        for (rank, largest) in runs.iter().enumerate() {
            let smaller: u64 = runs[rank + 1..].iter().map(|mapped| mapped.run.bytes).sum();
            let is_outgrown = smaller > 0 && largest.run.bytes < SMALL_RUN_BYTES.max(smaller * LEVEL_RATIO);
            let is_half_obsolete = 2 * largest.covered.len() <= largest.positions.len();
            if (is_outgrown || is_half_obsolete) && largest.run.bytes + smaller <= room {
                return self.merge(manifest, &runs[rank..]).map(|()| true);
            }
        }
        if manifest.files.len() < MIN_FILES {
            return Ok(false);
        }
        self.add_files(&coverage, source, room)
    }

    /// Leaves no term of a file that the manifest does not list. The caller syncs the folder.
    ///
    /// # Errors
    /// If a run cannot be removed.
    pub fn purge(&self, manifest: &Arc<Manifest>, room: u64) -> Result<(), Error> {
        let coverage = self.index.coverage(manifest);
        for mapped in coverage.runs.iter().filter(|mapped| mapped.positions.contains(&None)) {
            let can_copy = !mapped.covered.is_empty() && mapped.run.bytes <= room;
            // A purge must not wait for space. The files of a removed run are indexed again later.
            if !can_copy || self.merge(manifest, std::slice::from_ref(mapped)).is_err() {
                self.remove(&mapped.run)?;
            }
        }
        Ok(())
    }

    /// Removes all runs.
    ///
    /// # Errors
    /// If one cannot be removed.
    pub fn clear(&self) -> Result<(), Error> {
        self.purge(&Arc::default(), 0)
    }

    fn add_files(&self, coverage: &Coverage, source: &dyn FileSource, mut room: u64) -> Result<bool, Error> {
        let (mut digests, mut inputs) = (Vec::new(), Vec::<Source<FileTerm>>::new());
        for file in coverage.unindexed.iter().map(|position| &coverage.manifest.files[*position]) {
            // A file's records are smaller than its tables.
            let table_bytes = file.length.saturating_sub(file.layout.data_bytes);
            if table_bytes > room || digests.len() == FILES_PER_STEP {
                break;
            }
            let Some(reader) = source.open(file) else { continue };
            let number = digests.len();
            inputs.push(Box::new(reader.terms().map(move |term| Ok(FileTerm::new(term?, number)))));
            digests.push(file.digest);
            room -= table_bytes;
        }
        if digests.is_empty() {
            return Ok(false);
        }
        let run = self.write(digests, inputs)?;
        self.index.update(|runs| runs.push(run));
        Ok(true)
    }

    /// Replaces runs by one that has only their listed files.
    fn merge(&self, manifest: &Manifest, runs: &[MappedRun]) -> Result<(), Error> {
        // Every run numbers its files in the order of the log, so the new numbers keep each input sorted.
        let kept = sorted_set(runs.iter().flat_map(|mapped| &mapped.covered).copied().collect());
        let mut inputs = Vec::<Source<FileTerm>>::new();
        for MappedRun { run, positions, .. } in runs {
            let numbers = Vec::from_iter(positions.iter().map(|at| kept.binary_search(at.as_ref()?).ok()));
            let run = run.clone();
            inputs.push(Box::new(run.records_from(0).filter_map(move |record| match record {
                Ok(record) => Some(Ok(record.with_file((*numbers.get(record.file())?)?))),
                Err(error) => {
                    run.report(&error);
                    Some(Err(error))
                }
            })));
        }
        let merged =
            self.write(kept.iter().map(|position| manifest.files[*position].digest).collect(), inputs)?;
        self.index.update(|all| {
            // An input may have been found wrong meanwhile.
            if runs.iter().any(|mapped| mapped.run.is_discarded()) {
                merged.discard();
            }
            all.push(merged);
        });
        runs.iter().try_for_each(|mapped| self.remove(&mapped.run))
    }

    fn write(&self, files: Vec<Digest>, inputs: Vec<Source<FileTerm>>) -> Result<Arc<FileRun>, Error> {
        FileRun::write(&self.folder, files, merge(inputs)?, self.check.clone(), &self.cache).map(Arc::new)
    }

    /// A run stays listed until its file is gone, so that a purge cannot overlook the file.
    fn remove(&self, run: &Arc<FileRun>) -> Result<(), Error> {
        let removed = remove_run(&run.path);
        if removed.is_ok() {
            self.index.update(|runs| runs.retain(|other| !Arc::ptr_eq(other, run)));
        }
        run.discard();
        removed
    }
}
