//! Inodes: a file system without free inodes is full, even if it has free bytes.

use rustix::fs::statvfs;
use std::path::Path;

/// Number of files that can still be created on the disk of `dir`; `None` if its file system has no such
/// limit.
pub fn free_count(dir: &Path) -> Option<u64> {
    let space = statvfs(dir).ok()?;
    (space.f_files > 0).then_some(space.f_favail)
}

/// Advice to add to the error of a full disk.
pub fn advice(dir: &Path) -> &'static str {
    match free_count(dir) {
        Some(0) => {
            " (no inode is left: remove files that are not needed, or use a file system with more inodes)"
        }
        _ => "",
    }
}
