//! Loads, writes, merges and deletes the files of the index.

use crate::history::Cache;
use crate::history::table_set::{RecordSet, TableSet, TableSetWriter};
use crate::index::part::{Memtable, Part, Version};
use crate::index::run::{Run, RunFile, RunName, RunWriter};
use crate::index::tree::Index;
use crate::index::types::{Error, Options};
use crate::search::Span;
use std::cmp::Reverse;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const MAX_MERGE_INPUTS: usize = 16;

/// Bytes that new files may take.
#[derive(Clone, Copy, Debug)]
pub struct SpaceBudget {
    /// For a memtable. Without space it stays in memory.
    pub flush: u64,
    /// For a merge, which frees about as much when it ends. Without space searches read more runs.
    pub merge: u64,
}

/// What a step of the compactor left to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// There may be more work now.
    Busy,
    /// Work waits for disk space, or for the end of a view.
    Blocked,
    /// Nothing, until the index changes.
    Idle,
}

/// A merge in progress.
struct Merge {
    inputs: Vec<Part>,
    tables: TableSetWriter<'static>,
    output: RunWriter,
}

/// The owner of the index's folder. Its methods block.
pub struct Compactor {
    index: Index,
    dir: PathBuf,
    owner: Vec<u8>,
    cache: Cache,
    generation: u64,
    /// Every run that has a file. One that no version or merge refers to is deleted.
    runs: Vec<Arc<Run>>,
    merge: Option<Merge>,
}

impl Compactor {
    /// Adds the runs in `dir` to an empty index, and deletes every other file there. Creates nothing. Also returns why
    /// runs were rejected. Searches and listings read the runs through `cache`.
    ///
    /// `owner` identifies the log; runs of another owner count as damaged. `applied` is the log's last index. Runs that
    /// reach beyond it are deleted, because a log that was rolled back may continue differently.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the folder cannot be read or a file cannot be deleted; the index is unchanged.
    pub fn open(
        index: &Index,
        dir: &Path,
        owner: &[u8],
        applied: u64,
        cache: &Cache,
    ) -> Result<(Compactor, Vec<Error>), Error> {
        let mut files = list(dir).map_err(|error| Error::unavailable(dir, error))?;
        // The newest first: a crash after a merge leaves its inputs.
        files.sort_by_key(|(_, name)| Reverse(name.map(|name| name.generation)));
        let generation = files.first().and_then(|(_, name)| *name).map_or(0, |name| name.generation);
        let (mut parts, mut damage) = (Vec::<Part>::new(), Vec::new());
        let mut filter_bytes = index.options().filter_bytes;
        for (path, name) in files {
            let is_new = |name: &RunName| parts.iter().all(|part| part.span.intersect(name.span).is_none());
            let name = name.filter(|name| name.span.last <= applied && is_new(name));
            let load = |name| {
                let run = Run::open(RunFile::new(dir, name, owner), cache)?;
                Ok((run.load_filters(filter_bytes)?, run))
            };
            match name.map(load) {
                Some(Ok((filters, run))) => {
                    filter_bytes -= filters.as_ref().map_or(0, |filters| filters.bytes);
                    parts.push(Part::of_run(run, filters));
                    continue;
                }
                Some(Err(error @ Error::Unavailable { .. })) => return Err(error),
                Some(Err(error)) => damage.push(error),
                None => {}
            }
            remove(&path)?;
        }
        let runs = parts.iter().filter_map(Part::run).cloned().collect();
        index.update(|version| version.parts = parts);
        let (index, dir, owner) = (index.clone(), dir.to_owned(), owner.to_vec());
        Ok((Compactor { index, dir, owner, cache: cache.clone(), generation, runs, merge: None }, damage))
    }

    /// Whether a file in `dir` may have terms or names of entries up to `index`.
    ///
    /// # Errors
    /// If the folder cannot be read.
    pub fn has_files_through(dir: &Path, index: u64) -> io::Result<bool> {
        Ok(list(dir)?.iter().any(|(_, name)| name.is_none_or(|name| name.span.first <= index)))
    }

    /// Does a bounded amount of work: deletes unused files, then writes a memtable or continues a merge.
    ///
    /// # Errors
    /// If a file cannot be written, or a merge finds damage. The next step tries again.
    pub fn step(&mut self, space: SpaceBudget) -> Result<Progress, Error> {
        // A merge that has lost an input is useless, and a purge may be waiting for its files.
        self.merge.take_if(|merge| !are_current(&merge.inputs, &self.index.version()));
        while let Some(unused) = self.runs.iter().position(|run| Arc::strong_count(run) == 1) {
            remove(&self.runs[unused].file.path)?;
            self.runs.swap_remove(unused);
        }
        let version = self.index.version();
        let frozen = version.parts.iter().find_map(|part| Some((part, part.frozen_table()?)));
        // Tables take less space in a file than in memory.
        if let Some((part, table)) = frozen
            && (table.read().bytes() as u64) < space.flush
        {
            return self.flush(part, table).map(|()| Progress::Busy);
        }
        if let Some(merge) = self.merge.take() {
            self.continue_merge(merge).map_err(|error| self.index.record_error(error))?;
            return Ok(Progress::Busy);
        }
        let inputs = select_merge(&version, self.index.options());
        if let Some(inputs) = inputs.filter(|inputs| bytes(inputs) < space.merge) {
            let merge = self.begin_merge(inputs, version.floor);
            self.merge = Some(merge.map_err(|error| self.index.record_error(error))?);
            return Ok(Progress::Busy);
        }
        let has_garbage = self.runs.len() > version.parts.iter().filter_map(Part::run).count();
        Ok(if frozen.is_some() || inputs.is_some() || has_garbage {
            Progress::Blocked
        } else {
            Progress::Idle
        })
    }

    fn create_run(&mut self, span: Span) -> Result<RunWriter, Error> {
        self.generation += 1;
        let name = RunName { span, generation: self.generation };
        RunWriter::create(&self.dir, RunFile::new(&self.dir, name, &self.owner))
    }

    fn flush(&mut self, part: &Part, table: &Memtable) -> Result<(), Error> {
        let mut output = self.create_run(part.span)?;
        // A purge discards parts, and then looks for files. Either it sees the new file, or this sees the discard: no
        // purged name is written after the purge has ended.
        if !self.index.version().contains(part) {
            return Ok(());
        }
        // A frozen table has no writer that could wait for this lock.
        let tables = table.read().records().write(&mut output.out)?;
        self.replace(std::slice::from_ref(part), output, tables)
    }

    fn begin_merge(&mut self, inputs: &[Part], floor: u64) -> Result<Merge, Error> {
        let span =
            Span { first: inputs[0].span.first.max(floor + 1), last: inputs[inputs.len() - 1].span.last };
        let runs = inputs.iter().filter_map(Part::run);
        let records = RecordSet::merge(runs.map(|run| run.tables.records(&run.blocks).after(floor)))?;
        Ok(Merge {
            inputs: inputs.to_vec(),
            tables: TableSetWriter::new(records),
            output: self.create_run(span)?,
        })
    }

    /// Merges a few memtables' worth of records, so that a flush never waits long.
    fn continue_merge(&mut self, mut merge: Merge) -> Result<(), Error> {
        let records = 4 * self.index.options().memtable_postings;
        if let Some(tables) = merge.tables.advance(&mut merge.output.out, records)? {
            return self.replace(&merge.inputs, merge.output, tables);
        }
        merge.output.sync_if_due()?;
        self.merge = Some(merge);
        Ok(())
    }

    /// Puts a new run in the place of its inputs, unless one of them was discarded meanwhile.
    fn replace(&mut self, inputs: &[Part], output: RunWriter, tables: TableSet) -> Result<(), Error> {
        let run = output.finish(tables, &self.cache)?;
        // After a failure, searches read the filters from the file, and report it if it is damaged.
        let filters = run.load_filters(self.index.options().filter_bytes).unwrap_or_default();
        let output = Part::of_run(run, filters);
        self.runs.extend(output.run().cloned());
        self.index.update(|version| {
            if are_current(inputs, version) {
                version.parts.retain(|part| !inputs.iter().any(|input| input.is_same(part)));
                version.parts.push(output);
            }
        });
        Ok(())
    }
}

/// Whether each part is still in the index, or was trimmed from it.
fn are_current(parts: &[Part], version: &Version) -> bool {
    parts.iter().all(|part| part.span.last <= version.floor || version.contains(part))
}

fn bytes(parts: &[Part]) -> u64 {
    parts.iter().filter_map(Part::run).map(|run| run.bytes).sum()
}

/// Selects adjacent runs to merge, or one that is mostly trimmed to rewrite.
///
/// The newest run is left alone. A crash may take the log back to before its end, and then only a small run is lost.
fn select_merge<'a>(version: &'a Version, options: &Options) -> Option<&'a [Part]> {
    let is_settled = |part: &&Part| part.run().is_some() && part.span.last <= version.through;
    let runs = &version.parts[..version.parts.iter().take_while(is_settled).count()];
    let oldest = runs.first()?;
    if (version.floor + 1).saturating_sub(oldest.span.first) > oldest.span.len() / 2 {
        return Some(&runs[..1]);
    }
    let runs = &runs[..runs.len() - 1];
    let is_worthwhile = |inputs: &&[Part]| {
        bytes(&inputs[..1]) * options.merge_ratio <= bytes(&inputs[1..]) && bytes(inputs) <= options.run_bytes
    };
    (0..runs.len()).find_map(|first| {
        let ends = first + 2..=runs.len().min(first + MAX_MERGE_INPUTS);
        ends.rev().map(|end| &runs[first..end]).find(is_worthwhile)
    })
}

/// The files in `dir`, with their names if they are runs.
fn list(dir: &Path) -> io::Result<Vec<(PathBuf, Option<RunName>)>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut files = Vec::new();
    for entry in entries {
        let entry = entry?;
        if !entry.file_type()?.is_dir() {
            files.push((entry.path(), entry.file_name().to_str().and_then(RunName::parse)));
        }
    }
    Ok(files)
}

fn remove(file: &Path) -> Result<(), Error> {
    match fs::remove_file(file) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Error::unavailable(file, error)),
        _ => Ok(()),
    }
}
