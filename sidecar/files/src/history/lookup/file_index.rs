//! Selects the history files that a search must visit (docs: design/storage.md, "The file index").

use super::file_run::{FileRun, FileTerm};
use crate::history::error::Error;
use crate::history::reader::FileReader;
use crate::history::table::Records;
use crate::search::{Fingerprint, Item, Posting};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use synod_log::Digest;
use synod_log::history::{HistoryFile, Manifest, Range};

/// Searching this many files costs no more than a lookup that might exclude them.
const FEW_FILES: usize = 2;
/// A clause with more records in a run is read only if its item has no rarer clause. Most types are in every file.
const RARE_RECORDS: usize = 32;
/// Records that one step of a [`RunCheck`] reads, and their approximate size.
const CHECK_RECORDS: usize = 65_536;
const RECORD_BYTES: usize = 5;

/// The history files on this disk.
pub trait FileSource {
    /// `None` if the file's tables are missing or damaged.
    fn open(&self, file: &HistoryFile) -> Option<FileReader>;
}

/// A run, and the files of one manifest for which it is used.
#[derive(Debug)]
pub(super) struct MappedRun {
    pub(super) run: Arc<FileRun>,
    /// For each of the run's files, its position in the manifest; `None` if it is not listed, or another run is used for it.
    pub(super) positions: Vec<Option<usize>>,
    /// Those positions, ascending.
    pub(super) covered: Vec<usize>,
}

/// Assigns each file of a manifest to one run or to none. It is computed once, so that no lookup iterates over all files.
#[derive(Debug)]
pub(super) struct Coverage {
    pub(super) manifest: Arc<Manifest>,
    /// The largest first.
    pub(super) runs: Vec<MappedRun>,
    /// The positions of the files in no run, ascending.
    pub(super) unindexed: Vec<usize>,
}

impl Coverage {
    fn new(manifest: Arc<Manifest>, runs: &[Arc<FileRun>]) -> Coverage {
        let mut unassigned: HashMap<Digest, usize> =
            manifest.files.iter().map(|file| file.digest).zip(0..).collect();
        let mut is_covered = vec![false; manifest.files.len()];
        let mut mapped = Vec::new();
        for run in runs {
            let positions = Vec::from_iter(run.files().iter().map(|digest| unassigned.remove(digest)));
            let covered = sorted_set(positions.iter().flatten().copied().collect());
            covered.iter().for_each(|position| is_covered[*position] = true);
            mapped.push(MappedRun { run: run.clone(), positions, covered });
        }
        let unindexed = (0..is_covered.len()).filter(|position| !is_covered[*position]).collect();
        Coverage { manifest, runs: mapped, unindexed }
    }
}

pub(super) fn sorted_set(mut positions: Vec<usize>) -> Vec<usize> {
    positions.sort_unstable();
    positions.dedup();
    positions
}

fn within<'a>(sorted: &'a [usize], wanted: &std::ops::Range<usize>) -> &'a [usize] {
    &sorted[sorted.partition_point(|at| *at < wanted.start)..sorted.partition_point(|at| *at < wanted.end)]
}

impl MappedRun {
    pub(super) fn position_of(&self, record: FileTerm) -> Option<usize> {
        self.positions.get(record.file()).copied().flatten()
    }

    /// The files that may have any of the terms; `None` if that takes more than `max_records`.
    fn files_with_any(
        &self,
        terms: &[u64],
        max_records: usize,
        cost: &mut usize,
    ) -> Result<Option<Vec<usize>>, Error> {
        let (mut files, mut records) = (Vec::new(), 0);
        for &term in terms {
            *cost += 1;
            for record in self.run.records_from(term) {
                let record = record?;
                if record != FileTerm::new(term, record.file()) {
                    break;
                }
                if records == max_records {
                    return Ok(None);
                }
                records += 1;
                files.extend(self.position_of(record));
            }
        }
        *cost += records / RARE_RECORDS;
        Ok(Some(sorted_set(files)))
    }

    /// Intersects the files of the item's clauses. A clause that is left out only makes the result larger.
    fn files_of_item(&self, item: &Item, cost: &mut usize) -> Result<Vec<usize>, Error> {
        for max_records in [RARE_RECORDS, usize::MAX] {
            let clauses = item.all_of.chunks(1).chain([&item.any_of[..]]).filter(|terms| !terms.is_empty());
            let mut common: Option<Vec<usize>> = None;
            for terms in clauses {
                let Some(mut files) = self.files_with_any(terms, max_records, cost)? else { continue };
                if let Some(earlier) = &common {
                    files.retain(|file| earlier.binary_search(file).is_ok());
                }
                if files.len() <= 1 {
                    return Ok(files);
                }
                common = Some(files);
            }
            if let Some(files) = common {
                return Ok(files);
            }
        }
        // An item without terms matches nothing.
        Ok(Vec::new())
    }

    /// The files that may match any item; `None` if the run cannot be read.
    fn files_of_query(&self, items: &[Item], cost: &mut usize) -> Option<Vec<usize>> {
        if self.run.is_discarded() {
            return None;
        }
        let mut files = Vec::new();
        for item in items {
            files.extend(self.files_of_item(item, cost).inspect_err(|error| self.run.report(error)).ok()?);
        }
        Some(files)
    }
}

#[derive(Debug, Default)]
struct State {
    /// The largest first.
    runs: Vec<Arc<FileRun>>,
    /// For the manifest that was used last.
    coverage: Option<Arc<Coverage>>,
}

/// An index from terms to the history files that have them; clones share it. A [`FileCompactor`](super::FileCompactor) fills it.
#[derive(Clone, Debug, Default)]
pub struct FileIndex(Arc<Mutex<State>>);

impl FileIndex {
    /// The files in `range` that may have a match, in the order of the log. They include each file that is not indexed, or whose
    /// run cannot be read. It takes at most half of the budget, so that some is left for those files.
    pub fn select<'a>(
        &self,
        manifest: &'a Arc<Manifest>,
        range: Range,
        items: &[Item],
        budget: &mut usize,
    ) -> Vec<&'a HistoryFile> {
        let overlapping = manifest.files_in(range);
        if overlapping.len() <= FEW_FILES {
            return overlapping.iter().collect();
        }
        let first = manifest.files.partition_point(|file| file.after < overlapping[0].after);
        let wanted = first..first + overlapping.len();
        let coverage = self.coverage(manifest);
        let mut selected = within(&coverage.unindexed, &wanted).to_vec();
        let mut cost = 0;
        for run in &coverage.runs {
            let covered = within(&run.covered, &wanted);
            let found = if covered.len() > 1 { run.files_of_query(items, &mut cost) } else { None };
            selected.extend(found.as_deref().unwrap_or(covered));
        }
        *budget -= cost.min(*budget / 2);
        within(&sorted_set(selected), &wanted).iter().map(|position| &manifest.files[*position]).collect()
    }

    /// The number of the manifest's files that no search can skip.
    pub fn unindexed_files(&self, manifest: &Arc<Manifest>) -> usize {
        let coverage = self.coverage(manifest);
        let discarded = coverage.runs.iter().filter(|mapped| mapped.run.is_discarded());
        coverage.unindexed.len() + discarded.map(|mapped| mapped.covered.len()).sum::<usize>()
    }

    /// Stops using what was derived from a copy of this file, which has turned out to be damaged. Does no I/O.
    pub fn distrust(&self, digest: &Digest) {
        self.0.lock().runs.iter().filter(|run| run.files().contains(digest)).for_each(|run| run.discard());
    }

    /// Begins a check of the run with this rank by size; `None` if there are fewer runs.
    pub fn check(&self, manifest: &Arc<Manifest>, rank: usize) -> Option<RunCheck> {
        let coverage = self.coverage(manifest);
        let MappedRun { run, positions, .. } = coverage.runs.get(rank)?;
        let file =
            |position: &Option<usize>| Some((manifest.files[(*position)?].clone(), Fingerprint::default()));
        Some(RunCheck {
            records: run.records_from(0),
            run: run.clone(),
            files: positions.iter().map(file).collect(),
        })
    }

    pub(super) fn coverage(&self, manifest: &Arc<Manifest>) -> Arc<Coverage> {
        let State { runs, coverage } = &mut *self.0.lock();
        coverage.take_if(|known| !Arc::ptr_eq(&known.manifest, manifest));
        coverage.get_or_insert_with(|| Arc::new(Coverage::new(manifest.clone(), runs))).clone()
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut Vec<Arc<FileRun>>)) {
        let mut state = self.0.lock();
        change(&mut state.runs);
        state.runs.sort_by_key(|run| std::cmp::Reverse(run.bytes));
        state.coverage = None;
    }
}

/// Compares a run with its files. Checksums find damage; only this finds a run that is intact but wrong.
pub struct RunCheck {
    run: Arc<FileRun>,
    records: Records<FileTerm>,
    /// By number: the listed files that remain to be compared, each with the terms that the run has for it.
    files: Vec<Option<(HistoryFile, Fingerprint)>>,
}

impl RunCheck {
    /// Reads a part of the run, or one file's terms. Returns about how many bytes that were; `None` at the end.
    ///
    /// # Errors
    /// If a read fails, or the run differs from a file. A run that is damaged or differs is discarded.
    pub fn step(&mut self, source: &dyn FileSource) -> Result<Option<usize>, Error> {
        if self.run.is_discarded() {
            return Ok(None);
        }
        let posting = |record: FileTerm| Posting { term: record.short_term(), index: 1 };
        let mut records = 0;
        for record in self.records.by_ref().take(CHECK_RECORDS) {
            let record = record.inspect_err(|error| self.run.report(error))?;
            if let Some(Some((_, stored))) = self.files.get_mut(record.file()) {
                stored.add(posting(record));
            }
            records += 1;
        }
        if records > 0 {
            return Ok(Some(records * RECORD_BYTES));
        }
        let Some((file, stored)) = self.files.iter_mut().find_map(Option::take) else { return Ok(None) };
        let Some(reader) = source.open(&file) else { return Ok(Some(0)) };
        let (mut expected, mut previous) = (Fingerprint::default(), None);
        for term in reader.terms() {
            let record = FileTerm::new(term?, 0);
            if previous.replace(record) != Some(record) {
                expected.add(posting(record));
            }
            records += 1;
        }
        if expected != stored {
            self.run.discard();
            return Err(Error::damaged(
                &self.run.path,
                format!("it differs from the file of {}", file.range()),
            ));
        }
        Ok(Some(records * RECORD_BYTES))
    }
}
