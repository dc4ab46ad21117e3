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
    report: Report,
    progress: ProgressBar,
}

/// The last index that the files cover. Gaps are no error, because users may delete old files.
async fn find_end(directory: &Repository, log: ClusterId) -> anyhow::Result<u64> {
    let names = directory.list_files().await.context("the destination cannot be listed")?;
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
        let last_index = find_end(&directory, source.log).await?;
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

    /// Adds the next entry.
    pub(super) async fn push(&mut self, entry: &Entry) -> anyhow::Result<()> {
        self.rows.push(entry);
        self.buffered = Some(entry.index);
        self.report.entries += 1;
        if self.rows.bytes >= ROW_GROUP_BYTES.min(self.file_bytes) {
            mem::take(&mut self.rows).write(&mut self.file)?;
            self.progress.set_position(entry.index);
            if self.file.bytes_written() as u64 >= self.file_bytes {
                self.store_file().await?;
            }
        }
        Ok(())
    }

    async fn store_file(&mut self) -> anyhow::Result<()> {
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
        find_end(&self.directory, self.log).await?;
        Ok(self.report)
    }
}
