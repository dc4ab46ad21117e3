//! The ballast: a file that holds a part of the reserve.
//!
//! If something else has filled the volume to the last byte, the member removes the file, so that a start, reads and a
//! trim still work. If that space is used up too, the member waits for more before it starts.

use super::{MIN_FREE_TO_START, Space, free_bytes};
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;
use std::fs::OpenOptions;
use std::io;
use std::path::{Path, PathBuf};
use synod_storage::inodes;

/// The size of the ballast file is the reserve divided by this.
const BALLAST_DIVISOR: u64 = 4;
/// Name of the ballast file in the data directory.
const BALLAST_FILE: &str = "reserve";

impl Space {
    fn ballast_path_and_size(&self) -> (PathBuf, u64) {
        (self.0.dir.join(BALLAST_FILE), self.0.reserve / BALLAST_DIVISOR)
    }

    /// Whether there is enough free space for a member's first writes. Without a reserve it may always try.
    pub fn is_enough_to_start(&self) -> bool {
        free_bytes(&self.0.dir)
            .is_none_or(|free| free >= (self.ballast_path_and_size().1 / 2).min(MIN_FREE_TO_START))
    }

    /// Removes the ballast file if the disk has less free space than the file takes, or no inode for another
    /// file. Returns whether a file was removed.
    ///
    /// # Errors
    /// If the file cannot be removed.
    pub fn release_ballast(&self) -> io::Result<bool> {
        let (path, size) = self.ballast_path_and_size();
        let has_space = free_bytes(&self.0.dir).is_none_or(|free| free >= size);
        if has_space && inodes::free_count(&self.0.dir) != Some(0) {
            return Ok(false);
        }
        match std::fs::remove_file(&path) {
            Ok(()) => {
                tracing::warn!(bytes = size, "the disk is full: released the ballast file");
                Ok(true)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Creates the ballast file again once there is space for it beside the rest of the reserve. Returns
    /// `false` if the file is missing and could be created later.
    pub fn ensure_ballast(&self) -> bool {
        let (path, size) = self.ballast_path_and_size();
        if size == 0 || path.metadata().is_ok_and(|found| found.len() == size) {
            return true;
        }
        if self.free() < self.0.reserve.saturating_mul(2) {
            return false;
        }
        let made = allocate(&path, size);
        if made.is_err() {
            // A file without allocated space reserves nothing.
            drop(std::fs::remove_file(&path));
        }
        // On a file system that cannot allocate space for a file, free space is the only reserve.
        made.map_or_else(|error| error.kind() == io::ErrorKind::Unsupported, |()| true)
    }
}

fn allocate(path: &Path, size: u64) -> io::Result<()> {
    let file = OpenOptions::new().write(true).create(true).truncate(true).open(path)?;
    match fallocate(&file, FallocateFlags::empty(), 0, size) {
        Ok(()) => Ok(()),
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => Err(io::ErrorKind::Unsupported.into()),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{DISK_RESERVE, DiskFull, SpaceLevel, reserve_for_size};
    use super::*;

    /// Every volume that a PaxosCluster may ask for takes appends and has a ballast, also if its file system keeps a
    /// fifth for itself.
    #[test]
    fn default_reserve_fits_every_volume() {
        for size in (64..=1_024).map(|mebibytes: u64| (mebibytes << 20) / 5 * 4) {
            let reserve = reserve_for_size(size);
            assert!(size >= 2 * reserve, "no ballast on {size} bytes");
            assert!(
                SpaceLevel::of(size - reserve / BALLAST_DIVISOR, reserve, SpaceLevel::Plenty)
                    < SpaceLevel::Full,
                "{size}"
            );
        }
        assert_eq!(reserve_for_size(10 << 30), DISK_RESERVE);
    }

    #[test]
    fn ballast_exists_only_while_there_is_space() {
        let dir = tempfile::tempdir().unwrap();
        let space = Space::new(dir.path(), 4 << 20);
        let path = dir.path().join(BALLAST_FILE);
        space.refresh();
        assert!(space.ensure_ballast());
        assert_eq!(path.metadata().unwrap().len(), 1 << 20);
        assert!(!space.release_ballast().unwrap() && path.exists());
        let huge = Space::new(dir.path(), u64::MAX);
        huge.refresh();
        assert_eq!((huge.level(), huge.rejection_reason()), (SpaceLevel::Spent, Some(DiskFull::Own)));
        assert!(huge.release_ballast().unwrap() && !path.exists());
        assert!(!huge.ensure_ballast() && !path.exists() && !huge.release_ballast().unwrap());
    }
}
