//! Verifies the copy of a history file that members rely on, and repairs it from any other (docs: design/backup.md).

use super::source::{Source, read_part};
use crate::error::Result;
use crate::store::archive::Archive;
use crate::store::history::parts;
use synod_log::history::{HistoryFile, RemoteCopy};

/// Returns whether the archive has the file intact. It repairs the file from `local`, a member that has all of it, or else from
/// the other archives in the directory; but a verified file only after its damage is in the log, so that evictions stop first.
///
/// # Errors
/// If the store or the source fails.
pub async fn check_remote_copy(
    archive: &Archive,
    file: &HistoryFile,
    local: Option<&impl Source>,
) -> Result<bool> {
    let is_intact = archive.is_history_intact(file).await?;
    if is_intact || file.remote == RemoteCopy::Verified {
        return Ok(is_intact);
    }
    match local {
        None => archive.repair_history_from_others(file).await?,
        Some(source) => {
            for part in parts(file) {
                archive.put_history_part(file, part, read_part(part, source).await?).await?;
            }
        }
    }
    archive.is_history_intact(file).await
}
