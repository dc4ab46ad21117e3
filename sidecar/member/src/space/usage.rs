//! The space that a member's data directory takes, by category.

use parking_lot::Mutex;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use synod_net::runtime::blocking::run_blocking;

/// Names of the parts, as metrics show them: those of the files and folders in the data directory.
const PARTS: [&str; 7] = ["log", "history", "index", "checkpoints", "reserve", "former_logs", "other"];

/// Bytes on the disk for each of [`PARTS`].
type Bytes = [u64; PARTS.len()];

/// Measures a data directory. One scan at a time, so a hung disk cannot pile up blocked threads.
#[derive(Clone, Debug)]
pub struct DiskUsage(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    dir: PathBuf,
    is_scanning: AtomicBool,
    last: Mutex<Option<Bytes>>,
}

impl DiskUsage {
    /// Measures the data directory `dir`.
    pub fn new(dir: &Path) -> DiskUsage {
        DiskUsage(Arc::new(Inner {
            dir: dir.to_owned(),
            is_scanning: AtomicBool::new(false),
            last: Mutex::default(),
        }))
    }

    /// Bytes by part. If the scan times out, returns the result of the previous one, or nothing if there is none.
    pub async fn scan(&self, timeout: Duration) -> Vec<(&'static str, u64)> {
        if !self.0.is_scanning.swap(true, Ordering::AcqRel) {
            let inner = self.0.clone();
            let scanning = run_blocking(move || {
                let found = measure(&inner.dir);
                inner.is_scanning.store(false, Ordering::Release);
                *inner.last.lock() = found.ok();
            });
            // After a timeout the scan continues, and the next scrape gets its result.
            drop(tokio::time::timeout(timeout, scanning).await);
        }
        let last = *self.0.last.lock();
        last.map_or_else(Vec::new, |bytes| PARTS.into_iter().zip(bytes).collect())
    }

    /// The bytes that a successor of this member would store; `None` if no scan has completed.
    pub async fn data_bytes(&self, timeout: Duration) -> Option<u64> {
        let mut parts = self.scan(timeout).await;
        parts.retain(|(part, _)| matches!(*part, "log" | "history" | "index" | "checkpoints"));
        (!parts.is_empty()).then(|| parts.iter().map(|(_, bytes)| bytes).sum())
    }
}

fn measure(dir: &Path) -> io::Result<Bytes> {
    let mut bytes = Bytes::default();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        let part = match name.to_str() {
            // Moved aside by `renew` or a recovery.
            Some(name) if name.starts_with("log.") => 5,
            // All derived indexes count as one part.
            Some(synod_files::history::LOOKUP_FOLDER) => 2,
            name => PARTS[..5].iter().position(|part| name == Some(*part)).unwrap_or(6),
        };
        bytes[part] += allocated_bytes(&entry.path())?;
    }
    Ok(bytes)
}

/// Bytes that a file, or everything in a folder, takes on the disk. Files that are removed meanwhile take none.
fn allocated_bytes(path: &Path) -> io::Result<u64> {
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
    entries.map(|entry| allocated_bytes(&entry?.path())).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn usage_is_reported_by_category() {
        let dir = tempfile::tempdir().unwrap();
        for (file, kibibytes) in [
            ("log/a", 64),
            ("log/b", 64),
            ("lookup/a", 64),
            ("log.00a1/a", 256),
            ("checkpoints/1/c", 512),
            ("reserve", 1024),
        ] {
            let path = dir.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, vec![1; kibibytes << 10]).unwrap();
        }
        let usage = DiskUsage::new(dir.path());
        let found = usage.scan(Duration::from_secs(60)).await;
        // Folders take some blocks of their own.
        let found: Vec<_> = found.into_iter().map(|(part, bytes)| (part, bytes >> 16)).collect();
        let expected = [
            ("log", 2),
            ("history", 0),
            ("index", 1),
            ("checkpoints", 8),
            ("reserve", 16),
            ("former_logs", 4),
            ("other", 0),
        ];
        assert_eq!(found, expected);
        fs::remove_dir_all(dir.path()).unwrap();
        assert_eq!(usage.scan(Duration::from_secs(60)).await, []);
    }
}
