//! The directory that holds this member's checkpoints.

use super::Error;
use super::file::{
    COMPLETE_EXTENSION, CheckpointReader, CheckpointWriter, DAMAGED, FileId, PART_EXTENSION, ReadError,
    WriteLock,
};
use crate::space;
use crate::storage::StorageError;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use synod_descriptors as descriptors;
use synod_files::store::{Folder, FolderEntry};
use synod_log::Index;
use synod_log::value::Checkpoint;

/// Name of the directory in the data directory.
pub const FOLDER: &str = "checkpoints";
/// Age at which an abandoned part is removed.
const PART_TIMEOUT: Duration = Duration::from_secs(3_600);
/// Number of abandoned parts that may wait to be resumed: each crash of an application during an upload can leave one.
const MAX_ABANDONED_PARTS: usize = 4;
/// Age at which a complete checkpoint that the log has never named becomes a candidate for removal: until
/// then its entry may be in progress.
pub(super) const PENDING_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Files of checkpoints, and who writes which of them. Functions that touch files block.
#[derive(Debug)]
pub(super) struct Store {
    folder: Folder,
    /// Free bytes that are left for the log.
    reserve: u64,
    write_locks: Mutex<HashMap<FileId, Arc<tokio::sync::Mutex<()>>>>,
    references: Mutex<References>,
}

/// What decides when a complete file is removed.
#[derive(Debug, Default)]
struct References {
    /// Saves that may be in progress: the file, the name that is to list it, and when that was last announced.
    expected: HashMap<(FileId, String), Instant>,
    /// Files that the log has listed, or whose save was overtaken. They are removed once nothing lists or expects them.
    decided: HashSet<FileId>,
    /// Other files that the log does not list, and when each was first seen.
    pending: HashMap<FileId, Instant>,
}

/// The checkpoints that the log lists, by name.
type Listed<'a> = BTreeMap<&'a str, &'a [Checkpoint]>;

impl References {
    /// Ends the expectations that the log has met or overtaken, and returns the files that are still expected.
    fn settle(&mut self, listed: &Listed<'_>) -> HashSet<FileId> {
        self.expected.retain(|(file, name), since| {
            let own = listed.get(name.as_str()).copied().unwrap_or_default();
            let is_decided = own.iter().any(|other| other.index > file.index || FileId::of(other) == *file);
            self.decided.extend(is_decided.then_some(*file));
            // Longer than `pending`, which confirms with a read point that the log does not list the file.
            !is_decided && (self.pending.contains_key(file) || since.elapsed() < PENDING_TIMEOUT)
        });
        self.expected.keys().map(|(file, _)| *file).collect()
    }
}

/// Makes the checkpoints in `data_dir` durable. The last process may not have synced its last renames, and a running
/// member counts every file that it sees as durable.
///
/// # Errors
/// Returns an error if a directory cannot be synced. The member must not start then.
pub fn sync_existing(data_dir: &Path) -> Result<(), StorageError> {
    let folder = folder(data_dir);
    descriptors::wait("the checkpoints", || folder.sync())
        .map_err(|error| StorageError::Unusable { dir: folder.path().to_owned(), error })
}

/// The folder of the checkpoints in a data directory.
pub(super) fn folder(data_dir: &Path) -> Folder {
    Folder::new(data_dir, FOLDER)
}

impl Store {
    /// Opens the directory in `data_dir`, and removes the temporary files that the last process left.
    pub(super) fn open(data_dir: &Path, reserve: u64) -> Store {
        let folder = folder(data_dir);
        if let Err(error) = descriptors::wait("the checkpoints", || folder.remove_unfinished()) {
            tracing::warn!(%error, path = %folder.path().display(), "a leftover file cannot be removed");
        }
        Store { folder, reserve, write_locks: Mutex::default(), references: Mutex::default() }
    }

    fn dir(&self) -> &Path {
        self.folder.path()
    }

    /// All files; none if the directory cannot be read.
    fn list(&self) -> Vec<FolderEntry> {
        descriptors::wait("the checkpoints", || self.folder.list()).unwrap_or_default()
    }

    fn path(&self, name: &FileId, kind: &str) -> PathBuf {
        self.dir().join(name.file(kind))
    }

    /// Waits until no other caller writes this checkpoint.
    pub(super) async fn lock_for_write(&self, name: FileId) -> WriteLock {
        let lock = {
            let mut write_locks = self.write_locks.lock();
            write_locks.retain(|_, lock| Arc::strong_count(lock) > 1);
            write_locks.entry(name).or_default().clone()
        };
        Arc::new(lock.lock_owned().await)
    }

    /// Whether this checkpoint is being written.
    pub(super) fn is_locked(&self, name: &FileId) -> bool {
        let write_locks = self.write_locks.lock();
        write_locks.get(name).is_some_and(|lock| Arc::strong_count(lock) > 1)
    }

    /// Whether another writer is waiting for this checkpoint's lock.
    pub(super) fn has_waiter(&self, name: &FileId) -> bool {
        // The table, the holder and each waiter have a reference.
        self.write_locks.lock().get(name).is_some_and(|lock| Arc::strong_count(lock) > 2)
    }

    /// Whether the complete file is here; its blocks are checked when they are read.
    pub(super) fn has(&self, checkpoint: &Checkpoint) -> bool {
        self.path(&FileId::of(checkpoint), COMPLETE_EXTENSION).is_file()
    }

    /// The complete files, whether the log lists them or not.
    pub(super) fn complete_files(&self) -> Vec<FileId> {
        let complete = |file: FolderEntry| match FileId::parse(&file.name) {
            Some((name, COMPLETE_EXTENSION)) => Some(name),
            _ => None,
        };
        self.list().into_iter().filter_map(complete).collect()
    }

    /// Opens the complete checkpoint.
    pub(super) fn open_reader(&self, name: FileId) -> Result<CheckpointReader, ReadError> {
        CheckpointReader::open(&self.path(&name, COMPLETE_EXTENSION), &name)
    }

    /// Moves a damaged file aside, so that it is never read again and an intact copy can replace
    /// it. `reader` is the open file in which the damage was found. Returns `false` if another
    /// reader had already moved it.
    pub(super) fn quarantine(
        &self,
        name: FileId,
        reader: Option<&CheckpointReader>,
        why: &str,
    ) -> io::Result<bool> {
        let path = self.path(&name, COMPLETE_EXTENSION);
        // Another reader may have found the damage first, and an intact copy may already be in its place.
        if reader.is_some_and(|reader| !reader.is_same_file(&path)) {
            return Ok(false);
        }
        tracing::error!(path = %path.display(), why, "a checkpoint is damaged: it is fetched again from a peer");
        match fs::rename(&path, self.path(&name, DAMAGED)) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// How many of the checkpoint's bytes are here.
    pub(super) fn received_bytes(&self, checkpoint: &Checkpoint) -> u64 {
        let name = FileId::of(checkpoint);
        if self.has(checkpoint) {
            return checkpoint.length;
        }
        let part = fs::metadata(self.path(&name, PART_EXTENSION));
        part.map_or(0, |part| part.len().min(checkpoint.length))
    }

    /// Creates the file of a locked checkpoint, or resumes its part.
    pub(super) fn resume(
        &self,
        checkpoint: &Checkpoint,
        write_lock: WriteLock,
    ) -> Result<CheckpointWriter, Error> {
        let name = FileId::of(checkpoint).file(PART_EXTENSION);
        let begin = CheckpointWriter::resume(&self.folder, &name, checkpoint.length, write_lock);
        let writer = begin.map_err(|error| self.failed(error))?;
        let rest = checkpoint.length - writer.length();
        let space_check = self.check_space(rest).or_else(|_| {
            self.drop_parts(0);
            self.check_space(rest)
        });
        if let Err(error) = space_check {
            writer.discard();
            return Err(error);
        }
        Ok(writer)
    }

    /// Creates the file of a checkpoint whose digest is not known yet.
    pub(super) fn begin(&self) -> Result<CheckpointWriter, Error> {
        self.check_space(0)?;
        CheckpointWriter::temporary(&self.folder).map_err(|error| self.failed(error))
    }

    /// Appends bytes to a file in progress, if the disk has space. Otherwise the file is removed: nothing incomplete may
    /// remain on a full disk.
    pub(super) fn push(&self, mut writer: CheckpointWriter, bytes: &[u8]) -> Result<CheckpointWriter, Error> {
        if let Err(error) = self.check_space(bytes.len() as u64) {
            writer.discard();
            return Err(error);
        }
        writer.push(bytes).map_err(|error| self.failed(error))?;
        Ok(writer)
    }

    /// Makes a file with all its bytes a durable checkpoint, or removes it if it is not the `expected` one.
    pub(super) fn commit(&self, writer: CheckpointWriter, expected: &Checkpoint) -> Result<(), Error> {
        if writer.length() != expected.length || writer.digest() != expected.digest {
            writer.discard();
            return Err(Error::Mismatch);
        }
        writer.finish(expected.index).map(drop).map_err(|error| self.failed(error))
    }

    /// The free space beyond the log's reserve.
    pub(super) fn free_bytes(&self) -> u64 {
        // The directory does not exist before the first checkpoint.
        self.dir()
            .ancestors()
            .take(2)
            .find_map(space::free_bytes)
            .map_or(u64::MAX, |free| free.saturating_sub(self.reserve))
    }

    /// Checks that `bytes` more leave the log its reserve.
    pub(super) fn check_space(&self, bytes: u64) -> Result<(), Error> {
        let free = self.free_bytes();
        // An empty state takes a file, too.
        if bytes.max(1) > free { Err(Error::Full { needed: bytes, free }) } else { Ok(()) }
    }

    /// Removes the parts of abandoned uploads, except that of `resumed`, if space `is_short` or they take more than is free.
    pub(super) fn drop_abandoned_parts(&self, resumed: Option<Checkpoint>, is_short: bool) {
        let resumed = resumed.map(|checkpoint| self.path(&FileId::of(&checkpoint), PART_EXTENSION));
        let parts = Vec::from_iter(self.idle_parts().filter(|path| Some(path) != resumed.as_ref()));
        let bytes: u64 = parts.iter().filter_map(|path| Some(path.metadata().ok()?.len())).sum();
        if is_short || bytes > self.free_bytes() {
            parts.iter().for_each(|path| self.remove(path));
        }
    }

    /// Removes all parts that are not being written, except for the newest `keep`.
    fn drop_parts(&self, keep: usize) {
        self.idle_parts().skip(keep).for_each(|path| self.remove(&path));
    }

    /// The parts that are not being written, newest first.
    fn idle_parts(&self) -> impl Iterator<Item = PathBuf> {
        let mut parts = self.list();
        parts.retain(|file| {
            FileId::parse(&file.name)
                .is_some_and(|(name, kind)| kind == PART_EXTENSION && !self.is_locked(&name))
        });
        parts.sort_by_key(|file| std::cmp::Reverse(file.modified));
        parts.into_iter().map(|file| self.dir().join(file.name))
    }

    /// Converts an error of the system.
    pub(super) fn failed(&self, source: io::Error) -> Error {
        if matches!(source.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) {
            return Error::Full { needed: 0, free: 0 };
        }
        Error::Disk { dir: self.dir().to_owned(), source }
    }

    /// Removes the files that are no longer needed when the log lists `listed`. Returns complete checkpoints
    /// that have been here for long without being named: they may be removed once it is certain that the log
    /// does not name them.
    ///
    /// A complete checkpoint stays if the log has not listed it yet, whatever its index: this member may have told another one
    /// that it has it, and the entry that lists it, perhaps under a new name, may be in progress or not applied here yet.
    pub(super) fn sweep(&self, listed: &Listed<'_>) -> Vec<FileId> {
        let oldest =
            listed.values().filter_map(|own| own.last()).map(|newest| newest.index).min().unwrap_or(Index(0));
        let named: HashSet<FileId> = listed.values().copied().flatten().map(FileId::of).collect();
        let is_named = |name: &FileId| named.contains(name);
        let mut seen = HashMap::new();
        let mut references = self.references.lock();
        let expected = references.settle(listed);
        let References { decided, pending, .. } = &mut *references;
        for file in self.list() {
            let Some((name, kind)) = FileId::parse(&file.name) else { continue };
            if self.is_locked(&name) {
                continue;
            }
            let superseded = !is_named(&name) && decided.contains(&name) && !expected.contains(&name);
            let gone = match kind {
                COMPLETE_EXTENSION if superseded => true,
                COMPLETE_EXTENSION => {
                    if !is_named(&name) {
                        let since = pending.get(&name).copied().unwrap_or_else(Instant::now);
                        seen.insert(name, since);
                    }
                    false
                }
                PART_EXTENSION => {
                    let is_late = name.index < oldest && !is_named(&name) && !expected.contains(&name);
                    superseded
                        || is_late
                        || self.path(&name, COMPLETE_EXTENSION).is_file()
                        || is_old(file.modified)
                }
                DAMAGED => !is_named(&name) || self.path(&name, COMPLETE_EXTENSION).is_file(),
                _ => false,
            };
            if gone {
                self.remove(&self.path(&name, kind));
            }
        }
        self.drop_parts(MAX_ABANDONED_PARTS);
        decided.retain(|name| self.is_locked(name));
        decided.extend(named);
        *pending = seen;
        pending.iter().filter(|(_, since)| since.elapsed() > PENDING_TIMEOUT).map(|(name, _)| *name).collect()
    }

    /// Protects a checkpoint from removal, because a log entry that lists it under `name` may follow.
    pub(super) fn mark_expected(&self, name: &str, checkpoint: &Checkpoint) {
        self.references.lock().expected.insert((FileId::of(checkpoint), name.to_owned()), Instant::now());
        self.renew(checkpoint);
    }

    /// Restarts the [`PENDING_TIMEOUT`] of a checkpoint.
    pub(super) fn renew(&self, checkpoint: &Checkpoint) {
        self.references.lock().pending.remove(&FileId::of(checkpoint));
    }

    /// Removes a checkpoint that the last sweep has returned, and that the log certainly does not name. Returns whether it
    /// is gone.
    pub(super) fn forget(&self, name: &FileId) -> bool {
        let path = self.path(name, COMPLETE_EXTENSION);
        // A save may have renewed the file since the sweep, and counted it towards its quorum.
        let references = self.references.lock();
        if references.pending.contains_key(name) && !self.is_locked(name) {
            self.remove(&path);
        }
        !path.exists()
    }

    fn remove(&self, path: &Path) {
        match synod_files::store::remove(path) {
            Ok(()) => tracing::info!(path = %path.display(), "a checkpoint that is not needed was removed"),
            Err(error) => tracing::warn!(%error, path = %path.display(), "a checkpoint cannot be removed"),
        }
    }
}

fn is_old(modified: Option<SystemTime>) -> bool {
    let age = modified.and_then(|modified| modified.elapsed().ok());
    age.is_some_and(|age| age > PART_TIMEOUT)
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_log::Digest;

    fn save(store: &Store, index: u64, bytes: &[u8]) -> Checkpoint {
        let mut writer = store.begin().unwrap();
        writer.push(bytes).unwrap();
        writer.finish(Index(index)).unwrap()
    }

    fn file_names(store: &Store) -> Vec<String> {
        let mut names: Vec<_> = store.list().into_iter().map(|file| file.name).collect();
        names.sort();
        names
    }

    fn sweep(store: &Store, listed: &[Checkpoint]) -> Vec<FileId> {
        store.sweep(&[("app", listed)].into())
    }

    #[test]
    fn one_name_does_not_remove_what_another_is_saving() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), 0);
        let (shared, newer) = (save(&store, 0, b"initial"), save(&store, 9, b"newer"));
        store.mark_expected("other", &shared);
        sweep(&store, &[shared]);
        sweep(&store, &[newer]);
        assert!(store.has(&shared));
        // A restart forgets the expectation.
        sweep(&Store::open(dir.path(), 0), &[newer]);
        store.sweep(&[("other", &[shared][..])].into());
        assert!(store.has(&shared) && !store.has(&newer));
        sweep(&store, &[]);
        assert!(!store.has(&shared));
    }

    #[test]
    fn checkpoint_that_is_saved_again_during_its_collection_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), 0);
        let (abandoned, saved_again) = (save(&store, 1, b"one"), save(&store, 2, b"other"));
        sweep(&store, &[]);
        store.mark_expected("app", &saved_again);
        assert!(store.forget(&FileId::of(&abandoned)));
        assert!(!store.forget(&FileId::of(&saved_again)));
    }

    #[test]
    fn an_empty_state_does_not_use_the_reserve() {
        let dir = tempfile::tempdir().unwrap();
        assert!(matches!(Store::open(dir.path(), u64::MAX).begin(), Err(Error::Full { .. })));
    }

    /// A new state at the same index replaces the previous one at once.
    #[test]
    fn replaced_checkpoint_is_removed_at_once() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), 0);
        for round in 0..20_u8 {
            let saved = save(&store, 1, &[round; 100]);
            sweep(&store, &[saved]);
            assert_eq!(file_names(&store), [FileId::of(&saved).file(COMPLETE_EXTENSION)], "round {round}");
        }
        // A state that is saved once more must stay until the log has named it.
        let (one, other) = (save(&store, 1, b"one"), save(&store, 1, b"other"));
        sweep(&store, &[one]);
        store.mark_expected("app", &one);
        sweep(&store, &[other]);
        assert!(store.has(&one) && store.has(&other));
        sweep(&store, &[one]);
        assert!(store.has(&one) && !store.has(&other));
    }

    /// An application that crashes during each upload, with another state each time, must not fill the disk.
    #[tokio::test]
    async fn abandoned_parts_are_bounded() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), 0);
        let part = |digest, length| Checkpoint { index: Index(9), length, digest: Digest([digest; 32]) };
        let used = part(0, 9);
        let write_lock = store.lock_for_write(FileId::of(&used)).await;
        let mut writer = store.resume(&used, write_lock).unwrap();
        writer.push(b"some").unwrap();
        for digest in 1..20 {
            let write_lock = store.lock_for_write(FileId::of(&part(digest, 9))).await;
            drop(store.resume(&part(digest, 9), write_lock).unwrap());
        }
        sweep(&store, &[]);
        assert_eq!((file_names(&store).len(), store.received_bytes(&used)), (MAX_ABANDONED_PARTS + 1, 4));
        // A new upload that lacks space removes them.
        let large = part(99, u64::MAX / 2);
        let write_lock = store.lock_for_write(FileId::of(&large)).await;
        assert!(matches!(store.resume(&large, write_lock), Err(Error::Full { .. })));
        assert_eq!((file_names(&store).len(), store.received_bytes(&used)), (1, 4));
    }

    /// docs: design/protocol.md, "Checkpoints": what a peer may have counted stays until the log certainly does not name it.
    #[tokio::test]
    async fn checkpoint_that_a_peer_may_have_counted_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), 0);
        let old = save(&store, 1, b"old");
        let named = save(&store, 5, b"named");
        let (same, newer) = (save(&store, 5, b"at the same index"), save(&store, 9, b"newer"));
        let file = |checkpoint: &Checkpoint, kind| FileId::of(checkpoint).file(kind);
        for saved in [&old, &named, &same, &newer] {
            store.mark_expected("app", saved);
        }
        // While the log names nothing, no file is old.
        assert!(sweep(&store, &[]).is_empty() && file_names(&store).len() == 4);
        assert!(sweep(&store, &[named]).is_empty());
        let mut expected = [&named, &same, &newer].map(|checkpoint| file(checkpoint, COMPLETE_EXTENSION));
        expected.sort();
        assert_eq!(file_names(&store), expected);
        assert!(!store.has(&old) && store.has(&newer));
        // Parts: of a complete, an old and an expected checkpoint, and of one that is being written.
        let part =
            |index, digest| Checkpoint { index: Index(index), length: 9, digest: Digest([digest; 32]) };
        let (late, coming, written) = (part(2, 1), part(9, 2), part(3, 3));
        for checkpoint in [&named, &late, &coming, &written] {
            fs::write(store.dir().join(file(checkpoint, PART_EXTENSION)), b"some").unwrap();
        }
        fs::write(store.dir().join(file(&named, DAMAGED)), b"bad").unwrap();
        let write_lock = store.lock_for_write(FileId::of(&written)).await;
        sweep(&store, &[named]);
        assert_eq!(file_names(&store).len(), 5);
        assert_eq!(
            (store.received_bytes(&coming), store.received_bytes(&written), store.received_bytes(&late)),
            (4, 4, 0)
        );
        drop(write_lock);
        sweep(&store, &[named, newer]);
        let mut expected = vec![
            file(&named, COMPLETE_EXTENSION),
            file(&newer, COMPLETE_EXTENSION),
            file(&coming, PART_EXTENSION),
        ];
        expected.sort();
        assert_eq!(file_names(&store), expected);
    }
}
