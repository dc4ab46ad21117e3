//! A directory of Parquet files. Their names are its only state, and each appears atomically, so an export can be killed at
//! any point (docs: design/backup.md, "Parquet export").

use super::columns::{FileWriter, RowGroup, create_file};
use crate::failure::print_stderr;
use anyhow::{Context, ensure};
use indicatif::{ProgressBar, ProgressFinish};
use serde::Serialize;
use std::{fmt, mem};
use synod_archive::Repository;
use synod_client::Entry;
use synod_log::ClusterId;

const ROW_GROUP_BYTES: u64 = 32 << 20;

/// The indexes that a log or a file covers. Its text is the name of such a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Extent {
    pub(super) first: u64,
    pub(super) last: u64,
    pub(super) log: ClusterId,
}

impl fmt::Display for Extent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:020}-{:020}-{}.parquet", self.first, self.last, self.log)
    }
}

impl Extent {
    fn parse(name: &str) -> Option<Extent> {
        let (first, rest) = name.strip_suffix(".parquet")?.split_once('-')?;
        let (last, log) = rest.split_once('-')?;
        Some(Extent { first: first.parse().ok()?, last: last.parse().ok()?, log: log.parse().ok()? })
    }
}

/// The name of an empty file which records that the export does without the tombstones that were purged up to this index. Query
/// engines skip a name that begins with an underscore.
fn accepted_purge_name(through: u64, log: ClusterId) -> String {
    format!("_purged-{through:020}-{log}")
}

fn parse_accepted_purge(name: &str, log: ClusterId) -> Option<u64> {
    let (through, its_log) = name.strip_prefix("_purged-")?.split_once('-')?;
    through.parse().ok().filter(|_| its_log.parse().ok() == Some(log))
}

/// What one run has added.
#[derive(Debug, Default, Serialize)]
pub(super) struct Report {
    log_id: String,
    pub(super) entries: u64,
    pub(super) files: u64,
    bytes: u64,
    /// The files of all runs end with this index.
    pub(super) last_index: u64,
}

/// One run of an export.
pub(super) struct Dataset {
    directory: Repository,
    log: ClusterId,
    file_bytes: u64,
    file: FileWriter,
    rows: RowGroup,
    /// The index of the newest entry in `file` or `rows`.
    buffered: Option<u64>,
    /// The export needs no tombstone that was purged up to this index.
    accepted_purge: u64,
    report: Report,
    progress: ProgressBar,
}

async fn list(directory: &Repository) -> anyhow::Result<Vec<String>> {
    directory.list_files().await.context("the destination cannot be listed")
}

/// The last index that the files cover. Gaps are no error, because users may delete old files.
fn find_end(names: &[String], log: ClusterId) -> anyhow::Result<u64> {
    let mut files: Vec<Extent> = names.iter().filter_map(|name| Extent::parse(name)).collect();
    files.sort_unstable();
    files.into_iter().try_fold(0, |end, file| {
        ensure!(
            file.log == log,
            "the destination has an export of log {}, and this is log {log}: choose another directory",
            file.log
        );
        ensure!(
            file.first > end,
            "two exports ran at once, so some entries are there twice: delete {file} and the files after it, and export again"
        );
        Ok(file.last)
    })
}

impl Dataset {
    pub(super) async fn open(
        directory: Repository,
        source: Extent,
        file_bytes: u64,
    ) -> anyhow::Result<Dataset> {
        let names = list(&directory).await?;
        let last_index = find_end(&names, source.log)?;
        let accepted = names.iter().filter_map(|name| parse_accepted_purge(name, source.log));
        if (1..source.first.saturating_sub(1)).contains(&last_index) {
            print_stderr(format_args!(
                "warning: the last export ended at index {last_index}, and the log now begins at {}: export more often than \
                 retention removes entries",
                source.first
            ));
        }
        Ok(Dataset {
            directory,
            log: source.log,
            file_bytes,
            file: create_file()?,
            rows: RowGroup::default(),
            buffered: None,
            accepted_purge: accepted.max().unwrap_or_default(),
            report: Report { log_id: source.log.to_string(), last_index, ..Report::default() },
            progress: ProgressBar::new(source.last)
                .with_position(last_index)
                .with_finish(ProgressFinish::AndClear),
        })
    }

    /// The last index that the stored files cover.
    pub(super) fn exported(&self) -> u64 {
        self.report.last_index
    }

    /// Fails if the files may lack a deletion of entries that they have, because the log has purged tombstones up to `purged`. An
    /// export without files lacks none, and `accepts_loss` waives them.
    pub(super) async fn check_purge(&mut self, purged: u64, accepts_loss: bool) -> anyhow::Result<()> {
        if purged <= self.exported().max(self.accepted_purge) {
            return Ok(());
        }
        let has_entries = self.exported() > 0 || self.buffered.is_some();
        ensure!(
            accepts_loss || !has_entries,
            "the export ends at index {}, and the log has since purged deletions up to index {purged}, so the export cannot get \
             their tombstones: export into a new directory and delete this one, or pass --retained-only once to keep the deleted data",
            self.exported()
        );
        let name = accepted_purge_name(purged, self.log);
        self.directory
            .put_file(&name, Vec::new().into())
            .await
            .with_context(|| format!("{name} cannot be stored"))?;
        self.accepted_purge = purged;
        Ok(())
    }

    /// Adds the next entry. Returns whether the file is full, and must be [stored](Dataset::store_file).
    pub(super) fn push(&mut self, entry: &Entry) -> anyhow::Result<bool> {
        self.rows.push(entry);
        self.buffered = Some(entry.index);
        self.report.entries += 1;
        if self.rows.bytes >= ROW_GROUP_BYTES.min(self.file_bytes) {
            mem::take(&mut self.rows).write(&mut self.file)?;
            self.progress.set_position(entry.index);
            return Ok(self.file.bytes_written() as u64 >= self.file_bytes);
        }
        Ok(false)
    }

    pub(super) async fn store_file(&mut self) -> anyhow::Result<()> {
        let Some(last) = self.buffered.take() else { return Ok(()) };
        if self.rows.bytes > 0 {
            mem::take(&mut self.rows).write(&mut self.file)?;
        }
        let content = mem::replace(&mut self.file, create_file()?).into_inner()?;
        let name = Extent { first: self.exported() + 1, last, log: self.log }.to_string();
        self.report.bytes += content.len() as u64;
        let stored = self.directory.put_file(&name, content.into()).await;
        stored.with_context(|| format!("{name} cannot be stored; another run continues with it"))?;
        self.report.files += 1;
        self.report.last_index = last;
        Ok(())
    }

    pub(super) async fn finish(mut self) -> anyhow::Result<Report> {
        self.store_file().await?;
        // Of two concurrent runs, the one that ends later sees the overlap.
        find_end(&list(&self.directory).await?, self.log)?;
        Ok(self.report)
    }
}
