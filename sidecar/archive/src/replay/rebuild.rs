//! Rebuilds a history file that the archive has lost, from the slots or the older files that it was made of.
//!
//! A file is a function of its task and that task's inputs, and the archived slots have the task. So the rebuild runs it
//! again. The output counts only if it has the digest that the manifest lists, so it can bring back nothing that was removed.

use crate::error::{Error, Result};
use crate::replay::scratch::{Interruption, Scratch, Step};
use crate::replay::slots::{ObjectReader, Replay};
use crate::replay::tail::track_unsealed;
use crate::replay::target::Target;
use crate::store::archive::Archive;
use crate::store::catalog::Catalog;
use crate::store::history::parts;
use crate::survey::listing::Listing;
use bytes::Bytes;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use synod_log::SystemState;
use synod_log::deletion::Tombstones;
use synod_log::history::{HistoryFile, LocalCopy, Manifest, Range, Task};
use synod_log::query::TermHasher;

/// Reads history files from wherever a directory of archives still has their entries.
#[derive(Clone, Debug)]
pub struct HistoryFinder {
    scratch: Option<PathBuf>,
}

impl HistoryFinder {
    /// The folder of a data directory in which files are rebuilt.
    const FOLDER: &str = "rebuild";

    /// Removes what a crash has left in a data directory, which may include erased entries. A rebuild in progress fails.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn remove_leftovers(data_dir: &Path) -> std::io::Result<()> {
        let folder = data_dir.join(Self::FOLDER);
        if folder.exists() { std::fs::remove_dir_all(folder) } else { Ok(()) }
    }

    /// A finder that works in this data directory. Without one, it rebuilds nothing.
    pub fn new(data_dir: Option<PathBuf>) -> HistoryFinder {
        HistoryFinder { scratch: data_dir.map(|dir| dir.join(Self::FOLDER)) }
    }

    /// Returns a directory that has the whole file. An error of one object means that it cannot be rebuilt either.
    pub(crate) async fn fetch(&self, archive: &Archive, file: &HistoryFile) -> Result<Scratch> {
        let parent = self.scratch.as_ref().ok_or_else(|| Error::local("there is no directory to work in"))?;
        let mut scratch = Scratch::create(parent)?;
        match scratch.download(archive, file, LocalCopy::Whole).await {
            Err(error) if error.is_of_one_object() => {
                inject!(LostFileNotRebuilt, return Err(error));
                if !rebuild(archive, file, &mut scratch).await? {
                    return Err(error);
                }
                tracing::warn!(%error, range = %file.range(), "a history file was rebuilt from older objects");
            }
            downloaded => downloaded?,
        }
        Ok(scratch)
    }

    /// Reads these bytes of a file. `rebuilt` keeps the file for the next call, if it had to be rebuilt.
    pub(crate) async fn read(
        &self,
        archive: &Archive,
        file: &HistoryFile,
        bytes: std::ops::Range<u64>,
        rebuilt: &mut Option<Scratch>,
    ) -> Result<Bytes> {
        if let Some(scratch) = rebuilt {
            return scratch.read(file, bytes);
        }
        match archive.find_history(file, bytes.clone()).await {
            Err(error) if error.is_of_one_object() && self.scratch.is_some() => {
                rebuilt.insert(self.fetch(archive, file).await?).read(file, bytes)
            }
            found => found,
        }
    }

    /// As [`Archive::get_history_file`]. After a rebuild, `each` gets the file again from offset 0.
    pub(crate) async fn read_file(
        &self,
        archive: &Archive,
        file: &HistoryFile,
        mut each: impl FnMut(u64, &[u8]) -> Result<()>,
    ) -> Result<()> {
        match archive.find_history_file(file, &mut each).await {
            Err(error) if error.is_of_one_object() && self.scratch.is_some() => {
                let scratch = self.fetch(archive, file).await?;
                parts(file).try_for_each(|part| each(part.bytes().start, &scratch.read(file, part.bytes())?))
            }
            read => read,
        }
    }

    /// Uploads a lost file again if it can be rebuilt, and returns whether the archive has it now.
    ///
    /// # Errors
    /// If the store or the disk fails.
    pub async fn repair(&self, archive: &Archive, file: &HistoryFile) -> Result<bool> {
        let scratch = match self.fetch(archive, file).await {
            Err(error) if error.is_of_one_object() => return Ok(false),
            fetched => fetched?,
        };
        for part in parts(file) {
            archive.put_history_part(file, part, scratch.read(file, part.bytes())?).await?;
        }
        archive.is_history_intact(file).await
    }
}

/// A task, with the state in which it was committed.
struct Recipe {
    task: Arc<Task>,
    manifest: Arc<Manifest>,
    hasher: TermHasher,
}

impl Recipe {
    fn of(state: &SystemState) -> Option<Recipe> {
        let history = state.history();
        Some(Recipe {
            task: history.task.clone()?,
            manifest: history.manifest.clone(),
            hasher: state.hasher(),
        })
    }

    fn run(&self, scratch: &Scratch) -> Step<()> {
        let mut tombstones = Tombstones::default();
        // A tombstone hides only earlier entries.
        let after = self.manifest.purged_through.max(self.task.range.after);
        if after < self.task.purge {
            for file in self.manifest.files_in(Range { after, through: self.task.purge }) {
                for read in scratch.open(file, LocalCopy::Tables)?.tombstones(file.through) {
                    let (index, entry) = read?;
                    tombstones.add(index, &entry);
                }
            }
            for (index, logged) in &scratch.unsealed {
                tombstones.add(*index, &logged.entry);
            }
        }
        self.task.run(&self.manifest, &tombstones, self.hasher, scratch).map(drop)
    }
}

/// Builds a file in `scratch`, and first those of its inputs that are lost too. Returns false if that is impossible.
async fn rebuild(archive: &Archive, file: &HistoryFile, scratch: &mut Scratch) -> Result<bool> {
    // Each file has a lower version than the one before it, so this ends.
    let mut lost = vec![file.clone()];
    while let Some(next) = lost.last().cloned() {
        let Some(recipe) = find_recipe(archive, &next, scratch).await? else { return Ok(false) };
        match run_with_downloads(archive, &recipe, scratch).await? {
            // That input is lost too, and is rebuilt first.
            Some(input) => lost.push(input),
            None if scratch.open(&next, LocalCopy::Whole).is_ok() => drop(lost.pop()),
            // The output has another digest.
            None => return Ok(false),
        }
    }
    Ok(true)
}

/// Runs a task, and downloads each file that it turns out to need. Returns the first of those that is lost.
async fn run_with_downloads(
    archive: &Archive,
    recipe: &Recipe,
    scratch: &Scratch,
) -> Result<Option<HistoryFile>> {
    loop {
        match recipe.run(scratch) {
            Ok(()) => return Ok(None),
            Err(Interruption::Failed(error)) => return Err(error),
            Err(Interruption::Needs(input, copy)) => match scratch.download(archive, &input, copy).await {
                Err(error) if error.is_of_one_object() => return Ok(Some(*input)),
                downloaded => downloaded?,
            },
        }
    }
}

/// Looks for the task of a file in this archive, and then in the others: a former log may have made the file.
async fn find_recipe(archive: &Archive, file: &HistoryFile, scratch: &mut Scratch) -> Result<Option<Recipe>> {
    let mut clusters = match archive.repository().clusters().await {
        // The credentials may cover only this log's own directory.
        Err(Error::Denied(_)) => vec![archive.cluster()],
        listed => listed?,
    };
    clusters.sort_by_key(|cluster| *cluster != archive.cluster());
    for candidate in clusters.into_iter().map(|cluster| archive.repository().archive(cluster)) {
        for branch in Listing::load(&candidate).await?.catalogs() {
            match replay_to_commit(&candidate, branch, file, scratch).await {
                Ok(None) | Err(Error::Conflict(_)) => {}
                Err(error) if error.is_of_one_object() => {}
                found => return found,
            }
        }
    }
    Ok(None)
}

/// The newest state from which a replay sees both the commit of a file, and the entries that were unsealed then.
async fn find_start(archive: &Archive, branch: &Catalog, file: &HistoryFile) -> Result<Option<SystemState>> {
    let mut starts = Vec::from_iter(branch.runs().into_iter().flat_map(|run| run.starts));
    // A binary search, which drops the snapshots that cannot be read.
    let (mut low, mut before_commit) = (0, None);
    while low < starts.len() {
        let middle = low.midpoint(starts.len());
        match archive.get_state(branch, starts[middle]).await {
            Ok(state) if state.history().manifest.version < file.version => {
                (low, before_commit) = (middle + 1, Some(state));
            }
            Ok(_) => starts.truncate(middle),
            Err(error) if error.is_of_one_object() => drop(starts.remove(middle)),
            Err(error) => return Err(error),
        }
    }
    let Some(state) = before_commit else { return Ok(None) };
    let sealed_at = state.history().sealed_point.slot;
    // If no start is as old as the last seal, the oldest one may do: a later seal may precede the commit.
    let usable = starts.partition_point(|start| *start <= sealed_at).max(1);
    for start in starts[..usable].iter().rev() {
        match archive.get_state(branch, *start).await {
            Err(error) if error.is_of_one_object() => {}
            read => return read.map(Some),
        }
    }
    Ok(Some(state))
}

/// Finds the task of a file in one branch, and leaves the entries that were unsealed at its commit in `scratch`.
async fn replay_to_commit(
    archive: &Archive,
    branch: &Catalog,
    file: &HistoryFile,
    scratch: &mut Scratch,
) -> Result<Option<Recipe>> {
    let Some(start) = find_start(archive, branch, file).await? else { return Ok(None) };
    let (mut recipe, mut is_committed, first_seen) = (Recipe::of(&start), false, start.last_index());
    let mut reader = ObjectReader::new(archive, branch, start.applied());
    let mut replay = Replay::new(start);
    scratch.unsealed.clear();
    while !is_committed && let Some((name, slots)) = reader.next(replay.state.applied()).await? {
        replay.apply(&reader, name, slots, Target::End, &mut |_, effect, state| {
            let manifest = &state.history().manifest;
            if manifest.version < file.version {
                recipe = Recipe::of(state);
                track_unsealed(&mut scratch.unsealed, effect, state);
            } else if !is_committed {
                is_committed = true;
                // Another branch gives the same version to another file.
                if manifest.files.iter().all(|listed| listed.digest != file.digest) {
                    recipe = None;
                }
            }
            Ok(())
        })?;
    }
    let Some(recipe) = recipe else { return Ok(None) };
    // A task that reads slots needs every unsealed entry, so the replay must have begun before the first of them.
    let sealed_through = recipe.manifest.sealed_through;
    let reads_slots = recipe.task.range.through.max(recipe.task.purge) > sealed_through;
    let has_entries = !reads_slots || first_seen <= sealed_through;
    Ok((is_committed && has_entries).then_some(recipe))
}
