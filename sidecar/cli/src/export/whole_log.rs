//! `export --format log`: all of a log, from a volume or an archive. Of an archive, one history file at a time is on the local disk.

use super::archive::{check_no_later_erasures, download};
use super::volume::{self, Volume};
use crate::status::byte_progress_bar;
use anyhow::{Context, anyhow, bail};
use indicatif::ProgressFinish;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use synod_archive::export::LogWriter;
use synod_archive::{Archive, Catalog, Repository, Tail};
use synod_files::history::{Cache, Direction, FileReader};
use synod_log::deletion::Tombstones;
use synod_log::export::{Export, ExportError};
use synod_log::history::{self, HistoryFile, LocalCopy, Range, Storage};
use synod_log::value::{Checkpoint, LogEntry};
use synod_log::{ClusterId, Index, SystemState};
use synod_member::maintenance::checkpoints::{self, Integrity};
use tempfile::TempDir;

const BUFFER_BYTES: usize = 256 << 10;
const UNREADABLE: &str = "this volume cannot be exported: run `synod admin fsck` for details";

/// A log that does not change.
pub(super) struct Source {
    state: SystemState,
    /// The last entries, which a replay has found.
    replayed: VecDeque<(Index, LogEntry)>,
    store: Store,
}

/// Where the history files and the checkpoints are.
enum Store {
    /// With the archive, if that was named, for the files that the volume has evicted.
    Volume(Box<Volume>, Option<Archive>),
    Archive(Archive, Catalog),
}

impl Source {
    pub(super) async fn of_volumes(
        dirs: &[PathBuf],
        copy_to: Option<&Path>,
        backup: Option<Repository>,
    ) -> anyhow::Result<Source> {
        let (volume, Tail { state, unsealed }) = volume::open_newest(dirs, copy_to)?;
        // A location without this log's archive would seem to have no later erasures.
        let archive = match backup {
            Some(repository) => Some(repository.select(Some(volume.cluster)).await?),
            None => None,
        };
        // Fail before the first line, and not after hours.
        for file in state.history().manifest.files.iter().filter(|_| archive.is_none()) {
            if local_copy(&volume, file) < LocalCopy::Whole {
                bail!(
                    "{} lacks the entries {}, which it has evicted or not fetched yet: add --archive with the URL of the \
                     backup, or name the volume of another member first",
                    volume.dir.display(),
                    file.range()
                );
            }
        }
        Ok(Source { state, replayed: unsealed, store: Store::Volume(Box::new(volume), archive) })
    }

    pub(super) async fn of_archive(archive: Archive) -> anyhow::Result<Source> {
        let Tail { state, unsealed } = synod_archive::read_tail(&archive).await?;
        let catalog = archive.list().await?;
        Ok(Source { state, replayed: unsealed, store: Store::Archive(archive, catalog) })
    }

    pub(super) fn cluster(&self) -> ClusterId {
        self.store.cluster()
    }

    /// Writes the log to standard output.
    pub(super) async fn export(self) -> anyhow::Result<()> {
        if let Store::Archive(archive, _) | Store::Volume(_, Some(archive)) = &self.store {
            check_no_later_erasures(archive, &self.state).await?;
        }
        let erasures = self.find_erasures().await?;
        let Source { state, replayed, store } = self;
        let export = Export::new(state, erasures, |checkpoint| store.has_checkpoint(checkpoint));
        let export = export.map_err(|error| store.explain(error))?;
        let manifest = export.state().history().manifest.clone();
        // Several names or indexes may have the same bytes.
        let listed = export.state().checkpoints().states();
        let checkpoints =
            BTreeMap::from_iter(listed.into_iter().map(|checkpoint| (checkpoint.digest, checkpoint)));

        let file_bytes: u64 = manifest.files.iter().map(|file| file.entry_bytes).sum();
        let checkpoint_bytes: u64 = checkpoints.values().map(|checkpoint| checkpoint.length).sum();
        let bar = byte_progress_bar(file_bytes + checkpoint_bytes)?;
        let bar = bar.with_message("exporting").with_finish(ProgressFinish::AndClear);
        let out = BufWriter::with_capacity(BUFFER_BYTES, io::stdout());
        let mut writer = LogWriter::begin(out, store.cluster(), export)?;
        for file in &manifest.files {
            let (reader, _dir) = store.open(file, LocalCopy::Whole).await?;
            for read in reader.entries(file.after.next()..=file.through, Direction::Forward) {
                let (index, logged) =
                    read.with_context(|| format!("entries {} cannot be read", file.range()))?;
                writer.push_entry(index, logged)?;
            }
            bar.inc(file.entry_bytes);
        }
        for read in store.stored_slots().chain(replayed.into_iter().map(Ok)) {
            let (index, logged) = read?;
            writer.push_entry(index, logged)?;
        }
        for checkpoint in checkpoints.values() {
            store.copy_checkpoint(checkpoint, &mut writer).await?;
            bar.inc(checkpoint.length);
        }
        if let forgotten @ 1.. = writer.finish()? {
            eprintln!(
                "warning: the export lacks {forgotten} recent idempotency keys of erased or removed entries, because they could \
                 confirm erased data. A retry of such an append is appended again, unless it has `minted_at`"
            );
        }
        Ok(())
    }

    /// The erasures whose entries are still stored.
    async fn find_erasures(&self) -> anyhow::Result<Tombstones> {
        let (history, mut tombstones) = (self.state.history(), Tombstones::default());
        let range = Range { after: history.manifest.purged_through, through: history.removals.last_erasure };
        if range.after >= range.through {
            return Ok(tombstones);
        }
        for file in history.manifest.files_in(range) {
            let (reader, _dir) = self.store.open(file, LocalCopy::Tables).await?;
            for read in reader.tombstones(range.through) {
                let (index, entry) = read?;
                tombstones.add(index, &entry);
            }
        }
        for read in self.store.stored_slots() {
            let (index, logged) = read?;
            tombstones.add(index, &logged.entry);
        }
        for (index, logged) in &self.replayed {
            tombstones.add(*index, &logged.entry);
        }
        Ok(tombstones)
    }
}

fn local_copy(volume: &Volume, file: &HistoryFile) -> LocalCopy {
    let stored = synod_files::history::path(&volume.dir, &file.digest).metadata();
    stored.map_or(LocalCopy::Missing, |stored| synod_files::history::copy_of(file, stored.len()))
}

impl Store {
    fn cluster(&self) -> ClusterId {
        match self {
            Store::Volume(volume, _) => volume.cluster,
            Store::Archive(archive, _) => archive.cluster(),
        }
    }

    /// The advice of these errors is for a log that can be started, and an archive may have none.
    fn explain(&self, error: ExportError) -> anyhow::Error {
        match (self, &error) {
            (
                Store::Archive(..),
                ExportError::UnfinishedErasure(_) | ExportError::ErasedCheckpoint { .. },
            ) => anyhow!(
                "{error}. If no log runs on this archive, as after an import, first create one with `synod admin restore`, and then \
                 export its volume. Otherwise run `synod admin backup flush` before the next export"
            ),
            _ => error.into(),
        }
    }

    /// The reader works for as long as the directory exists, if there is one.
    async fn open(
        &self,
        file: &HistoryFile,
        copy: LocalCopy,
    ) -> anyhow::Result<(FileReader, Option<TempDir>)> {
        let archive = match self {
            Store::Volume(volume, Some(archive)) if local_copy(volume, file) < copy => archive,
            Store::Volume(volume, _) => {
                return Ok((
                    FileReader::open(&volume.dir, &file.digest, &Cache::default()).context(UNREADABLE)?,
                    None,
                ));
            }
            Store::Archive(archive, _) => archive,
        };
        let (reader, dir) = download(archive, file, copy).await?;
        Ok((reader, Some(dir)))
    }

    /// The unsealed entries before those that were replayed.
    fn stored_slots(&self) -> impl Iterator<Item = anyhow::Result<(Index, LogEntry)>> {
        let entries = match self {
            Store::Volume(volume, _) => Some(volume.disks.entries(history::Source::Slots(volume.slots))),
            Store::Archive(..) => None,
        };
        entries.into_iter().flatten().map(|read| read.context(UNREADABLE))
    }

    fn has_checkpoint(&self, checkpoint: &Checkpoint) -> bool {
        match self {
            Store::Volume(volume, _) => {
                checkpoints::verify(&volume.dir, checkpoint, drop) == Integrity::Intact
            }
            Store::Archive(_, catalog) => catalog.has_checkpoint(*checkpoint),
        }
    }

    async fn copy_checkpoint(
        &self,
        checkpoint: &Checkpoint,
        writer: &mut LogWriter<impl Write>,
    ) -> anyhow::Result<()> {
        let mut push = |bytes: &[u8]| writer.push_checkpoint(checkpoint.digest, bytes);
        match self {
            Store::Volume(volume, _) => checkpoints::read(&volume.dir, checkpoint, push)?,
            Store::Archive(archive, _) => {
                archive
                    .get_checkpoint(*checkpoint, |_, bytes| push(bytes).map_err(synod_archive::Error::local))
                    .await?
            }
        }
        Ok(())
    }
}
