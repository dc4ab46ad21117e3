//! Refuses a data directory of an unknown format before anything writes to it (docs: design/storage.md, "Older formats").
//!
//! A segment records its format, but that of a killed member can be read only after a repair, which would change it. So the files
//! beside the segments are checked first. The check knows only what this version writes.

use crate::StorageError;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// The two files of the WAL.
pub(crate) const WAL_FILE_NAMES: [&str; 2] = ["wal-0", "wal-1"];
/// Each begins with this, and then its version in 8 bytes.
pub(crate) const WAL_MAGIC: &[u8; 8] = b"synodwal";
pub(crate) const WAL_VERSION: u64 = 2;

/// Checks the folder `log` of the data directory `dir`. What cannot be read is reported when it is opened.
pub(crate) fn reject_unknown(dir: &Path, log: &Path) -> Result<(), StorageError> {
    let found = match WAL_FILE_NAMES.map(|name| wal_version(&log.join(name))) {
        // Damage to one file cannot imitate another version in both.
        [Some(version), Some(other)] if version == other && version != WAL_VERSION => {
            Some(format!("a WAL of version {version}"))
        }
        [None, None] => foreign_file(log).map(|name| format!("the file {name} in place of a WAL")),
        _ => None,
    };
    found.map_or(Ok(()), |found| Err(StorageError::UnknownFormat { dir: dir.to_owned(), found }))
}

fn wal_version(path: &Path) -> Option<u64> {
    let mut header = [0; 16];
    File::open(path).ok()?.read_exact_at(&mut header, 0).ok()?;
    Some(u64::from_le_bytes(header.strip_prefix(WAL_MAGIC)?.try_into().ok()?))
}

/// A file that this version does not write, beside segments that have no WAL. It may have their last writes.
fn foreign_file(log: &Path) -> Option<String> {
    let files = std::fs::read_dir(log).ok()?.flatten().filter(|file| file.path().is_file());
    let names = Vec::from_iter(files.map(|file| file.file_name().to_string_lossy().into_owned()));
    let has_any = |prefix: &str| names.iter().any(|name| name.starts_with(prefix));
    if !has_any("segment-") || has_any("wal-") {
        return None;
    }
    // File systems and their tools leave hidden files.
    let is_known = |name: &String| ["segment-", "LOCK", "."].iter().any(|prefix| name.starts_with(prefix));
    names.into_iter().filter(|name| !is_known(name)).min()
}
