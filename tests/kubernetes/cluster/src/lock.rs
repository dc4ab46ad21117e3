//! A lock that is released when its process ends, for whatever reason.

use std::fs::{self, File, OpenOptions};
use std::io::{Read, Seek, Write};
use std::path::Path;

use rustix::fs::{FlockOperation, flock};

use crate::error::{Error, IoContext, Result};

/// An exclusive lock on a file, released when dropped. The file stays, because removing it would allow two
/// processes to hold a lock with the same name.
pub(crate) struct Lock {
    file: File,
}

impl Drop for Lock {
    /// Closing is not enough: a child that another thread is starting shares the descriptor until its exec.
    fn drop(&mut self) {
        let _ = flock(&self.file, FlockOperation::Unlock);
    }
}

impl Lock {
    /// Waits until the lock is free.
    ///
    /// # Errors
    /// If the file cannot be created or locked.
    pub(crate) fn acquire(path: &Path) -> Result<Self> {
        let file = open(path)?;
        flock(&file, FlockOperation::LockExclusive).map_err(std::io::Error::from).at("lock", path)?;
        Ok(Lock { file })
    }

    /// Takes the lock, or reports who holds it. `what` is the name of the locked thing.
    ///
    /// # Errors
    /// [`Error::Invalid`] with the holder's process id if it is held; otherwise as [`Lock::acquire`].
    pub(crate) fn try_acquire(path: &Path, what: &str) -> Result<Self> {
        let mut file = open(path)?;
        if flock(&file, FlockOperation::NonBlockingLockExclusive).is_err() {
            let mut holder = String::new();
            let _ = file.read_to_string(&mut holder);
            return Err(Error::Invalid(format!(
                "{what} is being started or removed by process {}; wait for it, or end it",
                holder.trim()
            )));
        }
        file.set_len(0).at("write", path)?;
        file.rewind().at("write", path)?;
        write!(file, "{}", std::process::id()).at("write", path)?;
        Ok(Lock { file })
    }
}

fn open(path: &Path) -> Result<File> {
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent).at("create", parent)?;
    }
    OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path).at("open", path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contended_lock_names_its_holder() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("lock");
        let held = Lock::try_acquire(&path, "cluster `demo`").unwrap();
        let rejected = Lock::try_acquire(&path, "cluster `demo`").err().unwrap().to_string();
        assert!(rejected.contains(&std::process::id().to_string()), "{rejected}");
        drop(held);
        assert!(Lock::try_acquire(&path, "cluster `demo`").is_ok());
    }
}
