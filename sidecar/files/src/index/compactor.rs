//! Loads, writes, merges and deletes the files of the index.

use crate::index::part::{Memtable, Part, Version};
use crate::index::run::{Run, RunName, RunScan, RunWriter};
use crate::index::tree::Index;
use crate::index::types::{Error, Options};
use crate::search::BloomFilter;
use crate::search::{Posting, Span};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A run is merged with the following ones once they are this many times as large: tiered compaction with a fan-in of 4.
const SIZE_RATIO: u64 = 3;
const MAX_MERGE_INPUTS: usize = 16;
/// Upper bound of the bytes that a posting takes in a small run, with its share of the filter.
const POSTING_BYTES: u64 = 16;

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
#[derive(Debug)]
struct Merge {
    inputs: Vec<Part>,
    scans: Vec<RunScan>,
    /// The next posting of each scan.
    heads: BinaryHeap<Reverse<(Posting, usize)>>,
    span: Span,
    output: RunWriter,
}

/// The owner of the index's folder. Its methods block.
#[derive(Debug)]
pub struct Compactor {
    index: Index,
    dir: PathBuf,
    owner: Vec<u8>,
    generation: u64,
    /// Every run that has a file. One that no version or merge refers to is deleted.
    runs: Vec<Arc<Run>>,
    merge: Option<Merge>,
}

impl Compactor {
    /// Adds the runs in `dir` to an empty index, and deletes every other file there. Creates nothing. Also returns why
    /// runs were rejected.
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
            match name.map(|name| Run::load(dir, name, owner, filter_bytes)) {
                Some(Ok((run, filter))) => {
                    filter_bytes -= filter.as_ref().map_or(0, |filter| filter.bytes().len());
                    parts.push(Part::of_run(run, filter));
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
        Ok((Compactor { index, dir, owner, generation, runs, merge: None }, damage))
    }

    /// Whether a file in `dir` may have postings of entries up to `index`.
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
        while let Some(unused) = self.runs.iter().position(|run| Arc::strong_count(run) == 1) {
            remove(&self.runs[unused].path)?;
            self.runs.swap_remove(unused);
        }
        let version = self.index.version();
        let frozen = version.parts.iter().find_map(|part| Some((part, part.frozen_table()?)));
        if let Some((part, table)) = frozen
            && table.read().len() as u64 * POSTING_BYTES < space.flush
        {
            return self.flush(part, table).map(|()| Progress::Busy);
        }
        if let Some(merge) = self.merge.take() {
            self.continue_merge(merge).map_err(|error| self.index.record_error(error))?;
            return Ok(Progress::Busy);
        }
        let inputs = select_merge(&version, self.index.options());
        if let Some(inputs) = inputs.filter(|inputs| sum(inputs, |run| run.file_bytes) < space.merge) {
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

    fn create_run(&mut self, span: Span, terms: u64) -> Result<RunWriter, Error> {
        self.generation += 1;
        let filter = (terms <= self.index.options().filter_terms).then(|| BloomFilter::with_capacity(terms));
        RunWriter::create(&self.dir, RunName { span, generation: self.generation }, &self.owner, filter)
    }

    fn flush(&mut self, part: &Part, table: &Memtable) -> Result<(), Error> {
        // A frozen table has no writer that could wait for this lock.
        let table = table.read();
        let mut last = None;
        let terms = table.iter().filter(|posting| last.replace(posting.term) != Some(posting.term)).count();
        let mut output = self.create_run(part.span, terms as u64)?;
        table.iter().try_for_each(|posting| output.push(*posting))?;
        self.replace(std::slice::from_ref(part), output)
    }

    fn begin_merge(&mut self, inputs: &[Part], floor: u64) -> Result<Merge, Error> {
        let span =
            Span { first: inputs[0].span.first.max(floor + 1), last: inputs[inputs.len() - 1].span.last };
        let mut scans: Vec<_> = inputs.iter().filter_map(Part::run).cloned().map(RunScan::new).collect();
        let mut heads = BinaryHeap::new();
        for (input, scan) in scans.iter_mut().enumerate() {
            heads.extend(scan.next_posting()?.map(|posting| Reverse((posting, input))));
        }
        // A filter that is too small only has more false positives, so an estimate of what is retained will do.
        let retained = |run: &Run| {
            let part = run.name.span.intersect(span).map_or(0, Span::len) as f64 / run.name.span.len() as f64;
            run.terms.min((run.postings as f64 * part).ceil() as u64)
        };
        let output = self.create_run(span, sum(inputs, retained))?;
        Ok(Merge { inputs: inputs.to_vec(), scans, heads, span, output })
    }

    /// Merges a few memtables' worth of postings, so that a flush never waits long.
    fn continue_merge(&mut self, mut merge: Merge) -> Result<(), Error> {
        for _ in 0..4 * self.index.options().memtable_postings {
            let Some(mut head) = merge.heads.peek_mut() else { break };
            let Reverse((posting, input)) = *head;
            if merge.span.contains(posting.index) {
                merge.output.push(posting)?;
            }
            match merge.scans[input].next_posting()? {
                Some(next) => *head = Reverse((next, input)),
                None => drop(PeekMut::pop(head)),
            }
        }
        if merge.heads.is_empty() {
            return self.replace(&merge.inputs, merge.output);
        }
        self.merge = Some(merge);
        Ok(())
    }

    /// Puts a new run in the place of its inputs, unless one of them was discarded meanwhile.
    fn replace(&mut self, inputs: &[Part], output: RunWriter) -> Result<(), Error> {
        let (run, filter) = output.finish()?;
        let output = Part::of_run(run, filter);
        self.runs.extend(output.run().cloned());
        self.index.update(|version| {
            let is_valid = |input: &Part| {
                input.span.last <= version.floor || version.parts.iter().any(|part| part.is_same(input))
            };
            if inputs.iter().all(is_valid) {
                version.parts.retain(|part| !inputs.iter().any(|input| input.is_same(part)));
                version.parts.push(output);
            }
        });
        Ok(())
    }
}

fn sum(parts: &[Part], of: impl Fn(&Run) -> u64) -> u64 {
    parts.iter().filter_map(Part::run).map(|run| of(run)).sum()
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
        let size = |run: &Run| run.postings.max(1);
        // A larger run has no filter, so it is made only of runs that have lost theirs.
        let keeps_filters = sum(inputs, |run| run.terms) <= options.filter_terms
            || inputs.iter().all(|part| part.filter().is_none());
        sum(&inputs[..1], size) * SIZE_RATIO <= sum(&inputs[1..], size)
            && sum(inputs, size) <= options.run_postings
            && keeps_filters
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
