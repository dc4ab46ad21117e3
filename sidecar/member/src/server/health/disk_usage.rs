//! The space that a member's data directory takes, by what it is kept for.

use crate::checkpoints::blocking;
use parking_lot::Mutex;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Names of the parts, as metrics show them: those of the files and folders in the data directory.
const PARTS: [&str; 5] = ["log", "checkpoints", "reserve", "former_logs", "other"];

/// Bytes on the disk for each of [`PARTS`].
type Bytes = [u64; PARTS.len()];

/// Measures a data directory, one look at a time: a disk that hangs must not collect threads.
#[derive(Clone, Debug)]
pub(crate) struct Kept(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    dir: PathBuf,
    is_looking: AtomicBool,
    last: Mutex<Option<Bytes>>,
}

impl Kept {
    pub(crate) fn new(dir: &Path) -> Kept {
        Kept(Arc::new(Inner {
            dir: dir.to_owned(),
            is_looking: AtomicBool::new(false),
            last: Mutex::default(),
        }))
    }

    /// Bytes by part. If the disk does not answer in time, the result of the last look; nothing if there is none.
    pub(crate) async fn look(&self, timeout: Duration) -> Vec<(&'static str, u64)> {
        if !self.0.is_looking.swap(true, Ordering::AcqRel) {
            let inner = self.0.clone();
            let looked = blocking(move || {
                let found = measure(&inner.dir);
                inner.is_looking.store(false, Ordering::Release);
                *inner.last.lock() = found.ok();
            });
            // It continues, and the next scrape has its result.
            drop(tokio::time::timeout(timeout, looked).await);
        }
        let last = *self.0.last.lock();
        last.map_or_else(Vec::new, |bytes| PARTS.into_iter().zip(bytes).collect())
    }
}

fn measure(dir: &Path) -> io::Result<Bytes> {
    let mut bytes = Bytes::default();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        let part = match name.to_str() {
            // Moved aside by `renew` or a recovery.
            Some(name) if name.starts_with("log.") => 3,
            name => PARTS[..3].iter().position(|part| name == Some(*part)).unwrap_or(4),
        };
        bytes[part] += taken(&entry.path())?;
    }
    Ok(bytes)
}

/// Bytes that a file, or everything in a folder, takes on the disk. Files that are removed meanwhile take none.
fn taken(path: &Path) -> io::Result<u64> {
    let gone = |error: &io::Error| error.kind() == io::ErrorKind::NotFound;
    let own = |metadata: &Metadata| metadata.blocks() * 512;
    let metadata = match fs::symlink_metadata(path) {
        Err(error) if gone(&error) => return Ok(0),
        found => found?,
    };
    if !metadata.is_dir() {
        return Ok(own(&metadata));
    }
    let entries = match fs::read_dir(path) {
        Err(error) if gone(&error) => return Ok(0),
        found => found?,
    };
    entries.map(|entry| taken(&entry?.path())).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_takes_the_space_is_told_apart() {
        let dir = tempfile::tempdir().unwrap();
        for (file, kibibytes) in
            [("log/a", 64), ("log/b", 64), ("log.00a1/a", 256), ("checkpoints/1/c", 512), ("reserve", 1024)]
        {
            let path = dir.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, vec![1; kibibytes << 10]).unwrap();
        }
        let kept = Kept::new(dir.path());
        let found = kept.look(Duration::from_secs(60)).await;
        // Folders take some blocks of their own.
        let found: Vec<_> = found.into_iter().map(|(part, bytes)| (part, bytes >> 16)).collect();
        let expected = [("log", 2), ("checkpoints", 8), ("reserve", 16), ("former_logs", 4), ("other", 0)];
        assert_eq!(found, expected);
        fs::remove_dir_all(dir.path()).unwrap();
        assert_eq!(kept.look(Duration::from_secs(60)).await, []);
    }
}
