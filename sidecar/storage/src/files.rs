//! The file system of a data directory: the operations that the storage needs, and the real implementation.

use crate::StorageError;
use crate::format;
use rustix::fs::{AtFlags, Dir, Mode, OFlags, openat, renameat, statvfs, unlinkat};
use rustix::io::Errno;
use std::fmt::Debug;
use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use synod_descriptors as descriptors;

/// The log's directory inside a data directory. Renaming it moves everything of a member aside at once.
pub const DIRECTORY: &str = "log";
/// File that is locked while the directory is open.
pub(crate) const LOCK: &str = "LOCK";

/// An open file of a [`Files`] directory. Each method fails with the error of the system.
#[expect(clippy::len_without_is_empty, reason = "a file is no collection")]
pub trait RandomAccessFile: Debug + Send + Sync + 'static {
    /// The length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Fills all of `out` from this offset on.
    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()>;
    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Makes all earlier writes durable.
    fn sync_data(&self) -> io::Result<()>;
    /// Writes all of `data` at this offset.
    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()>;
    /// Called by redb once, when it has finished with the file.
    fn close(&self) -> io::Result<()> {
        Ok(())
    }
}

/// A flat directory of files that one process uses.
///
/// Creating, renaming or removing a file is durable only after [`Files::sync`].
pub trait Files: Debug + Send + Sync {
    /// The directory's path, for messages.
    fn path(&self) -> &Path;
    /// Number of bytes that new files may take; `u64::MAX` if unknown.
    fn free_bytes(&self) -> u64 {
        u64::MAX
    }
    /// Asks the system to drop its cached pages of a file. After large reads or writes it keeps large pages,
    /// and each small write would count as one of those.
    fn drop_cached(&self, _name: &str) {}
    /// Returns the names of all files.
    ///
    /// # Errors
    /// Returns an error if the directory cannot be read.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Opens an existing file, read-only unless `write` is set.
    ///
    /// # Errors
    /// Returns an error if the file does not exist or may not be opened.
    fn open(&self, name: &str, write: bool) -> io::Result<Box<dyn RandomAccessFile>>;
    /// Creates an empty file, and replaces an existing one.
    ///
    /// # Errors
    /// Returns an error if the file cannot be created.
    fn create(&self, name: &str) -> io::Result<Box<dyn RandomAccessFile>>;
    /// Renames a file, and replaces an existing one with the new name.
    ///
    /// # Errors
    /// Returns an error if the file cannot be renamed.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file. Processes that have it open can still read it.
    ///
    /// # Errors
    /// Returns an error if the file cannot be removed.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes all earlier creations, renames and removals durable.
    ///
    /// # Errors
    /// Returns an error if the disk fails.
    fn sync(&self) -> io::Result<()>;
}

/// A data directory on the real file system.
#[derive(Debug)]
pub(crate) struct Directory {
    dir: PathBuf,
    /// [`DIRECTORY`], as it was when it was opened; `None` if there was none. Files are found through it and not by their
    /// paths: a recovered log can take the name while this one is still read and closed.
    log: Option<File>,
    /// The locked file; closing it releases the lock.
    _lock: Option<File>,
}

impl Directory {
    /// Opens `dir`, creates it and its [`DIRECTORY`] if they are missing, and takes the lock.
    pub(crate) fn open(dir: &Path) -> Result<Directory, StorageError> {
        let explain = |error| explain_io_error(dir, error);
        format::reject_unknown(dir, &dir.join(DIRECTORY))?;
        std::fs::create_dir_all(dir.join(DIRECTORY)).map_err(explain)?;
        let log = descriptors::wait("the log", || File::open(dir.join(DIRECTORY))).map_err(explain)?;
        let lock = OFlags::RDWR | OFlags::CREATE;
        let lock = descriptors::wait("the lock", || open_at(&log, LOCK, lock)).map_err(explain)?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(StorageError::InUse { dir: dir.to_owned() }),
            Err(TryLockError::Error(error)) => return Err(explain(error)),
        }
        let directory = Directory { dir: dir.to_owned(), log: Some(log), _lock: Some(lock) };
        // A power cut must not lose the directories in which files are then created.
        directory.sync().map_err(explain)?;
        Ok(directory)
    }

    /// Opens `dir` for inspection: creates nothing, and fails if a process has the directory open.
    pub(crate) fn open_read_only(dir: &Path) -> Result<Directory, StorageError> {
        let explain = |error| explain_io_error(dir, error);
        format::reject_unknown(dir, &dir.join(DIRECTORY))?;
        let log = none_if_missing(descriptors::wait("the log", || File::open(dir.join(DIRECTORY))))
            .map_err(explain)?;
        // A copy of the segments has no lock file, and no process can have it open.
        let lock = match &log {
            Some(log) => {
                none_if_missing(descriptors::wait("the lock", || open_at(log, LOCK, OFlags::RDONLY)))
            }
            None => Ok(None),
        };
        let lock = lock.map_err(explain)?;
        match lock.as_ref().map_or(Ok(()), File::try_lock_shared) {
            Ok(()) => Ok(Directory { dir: dir.to_owned(), log, _lock: lock }),
            Err(TryLockError::WouldBlock) => Err(StorageError::InUse { dir: dir.to_owned() }),
            Err(TryLockError::Error(error)) => Err(explain(error)),
        }
    }

    fn log(&self) -> io::Result<&File> {
        self.log.as_ref().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn open_file(&self, name: &str, flags: OFlags) -> io::Result<File> {
        descriptors::wait(name, || open_at(self.log()?, name, flags))
    }
}

fn open_at(parent: &File, name: &str, flags: OFlags) -> io::Result<File> {
    // The mode of a new file, as the standard library has it; the process's mask applies.
    Ok(openat(parent, name, flags | OFlags::CLOEXEC, Mode::from_raw_mode(0o666))?.into())
}

/// A file that may be missing.
fn none_if_missing(found: io::Result<File>) -> io::Result<Option<File>> {
    match found {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        found => found.map(Some),
    }
}

impl Files for Directory {
    fn path(&self) -> &Path {
        &self.dir
    }

    fn free_bytes(&self) -> u64 {
        statvfs(&self.dir).map_or(u64::MAX, |space| space.f_bavail.saturating_mul(space.f_frsize))
    }

    #[cfg(not(target_os = "linux"))]
    fn drop_cached(&self, _name: &str) {}

    #[cfg(target_os = "linux")]
    fn drop_cached(&self, name: &str) {
        // Failure is harmless: only how writes are accounted for depends on it.
        if let Ok(file) = self.open_file(name, OFlags::RDONLY) {
            let _ = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed);
        }
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        if let Some(log) = &self.log {
            for entry in descriptors::wait("the directory", || Ok(Dir::read_from(log)?))? {
                // Skip names that are not valid UTF-8, since they are not ours.
                names.extend(entry?.file_name().to_str().ok().map(str::to_owned));
            }
        }
        Ok(names)
    }

    fn open(&self, name: &str, write: bool) -> io::Result<Box<dyn RandomAccessFile>> {
        let file = self.open_file(name, if write { OFlags::RDWR } else { OFlags::RDONLY })?;
        Ok(Box::new(FileBackend(file)))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn RandomAccessFile>> {
        Ok(Box::new(FileBackend(self.open_file(name, OFlags::RDWR | OFlags::CREATE | OFlags::TRUNC)?)))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        descriptors::wait(from, || Ok(renameat(self.log()?, from, self.log()?, to)?))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        descriptors::wait(name, || Ok(unlinkat(self.log()?, name, AtFlags::empty())?))
    }

    fn sync(&self) -> io::Result<()> {
        if let Some(log) = &self.log {
            log.sync_all()?;
        }
        descriptors::wait("the directory", || File::open(&self.dir))?.sync_all()
    }
}

/// A file without its own lock, since the directory has one.
#[derive(Debug)]
pub(crate) struct FileBackend(pub(crate) File);

impl RandomAccessFile for FileBackend {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.0.read_exact_at(out, offset)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.0.write_all_at(data, offset)
    }
}

/// Converts an error of the system into one that says what the user can do.
pub(crate) fn explain_io_error(dir: &Path, error: io::Error) -> StorageError {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            StorageError::Full { dir: dir.to_owned() }
        }
        io::ErrorKind::WouldBlock => StorageError::InUse { dir: dir.to_owned() },
        _ => StorageError::Unusable { dir: dir.to_owned(), error },
    }
}

/// Whether the error is an unreadable sector. Another read of it may succeed.
pub fn is_bad_sector(error: &io::Error) -> bool {
    error.raw_os_error() == Some(Errno::IO.raw_os_error())
}

/// Whether the system temporarily lacked a resource, which says nothing about the contents of the disk.
pub(crate) fn is_shortage(error: &io::Error) -> bool {
    const ENOMEM: i32 = 12;
    const ENFILE: i32 = 23;
    const EMFILE: i32 = 24;
    matches!(error.raw_os_error(), Some(ENOMEM | ENFILE | EMFILE))
}
