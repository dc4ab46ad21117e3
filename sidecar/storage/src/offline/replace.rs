//! Replacing a member's log by another one that was written beside it: a recovery replaces a survivor's log with the
//! initial log of a new cluster (docs: design/recovery.md, "Recovery in place").
//!
//! ```text
//!  successor/log      the new log while it is written; removed if the process ends, unless it is resumable
//!  log.next.MEMBER    the new log, complete: from here on it replaces that of MEMBER
//!  log.MEMBER         the old log, kept until the disk needs the space
//!  log                the log that is in use
//! ```
//! Each step between these names is one rename, and every start finishes what the last process began: a
//! kill at any point leaves the old log in use, or the new one.

use crate::StorageError;
use crate::files::{DIRECTORY, Directory, LOCK, explain_io_error};
use crate::offline::create::{check_empty, create};
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use synod_paxos::{DurableState, MemberId};

/// Where the new log is written.
pub(crate) const DRAFT_DIRECTORY: &str = "successor";
/// An empty file beside a draft that is incomplete, and that the next process may continue.
const RESUMABLE: &str = "resumable";
/// Prefix of the name of a new log that is complete; the member whose log it replaces follows.
const NEXT: &str = "log.next.";

/// Writes the log that will replace this directory's. Nothing changes for the log in use, and a log that an
/// earlier attempt left unfinished is removed.
///
/// # Errors
/// Returns an error if the log cannot be written; then no part of it is left.
pub fn draft(dir: &Path, state: &DurableState) -> Result<(), StorageError> {
    discard_draft(dir)?;
    create(&dir.join(DRAFT_DIRECTORY), state).inspect_err(|_| {
        if let Err(error) = discard_draft(dir) {
            tracing::warn!(%error, "an unfinished log cannot be removed: the next start tries again");
        }
    })
}

/// Removes a log that was written by [`draft`] and is not wanted any more.
///
/// # Errors
/// Returns an error if it cannot be removed.
pub fn discard_draft(dir: &Path) -> Result<(), StorageError> {
    // First, so that a partly removed draft is never resumed.
    set_draft_resumable(dir, false)?;
    match fs::remove_dir_all(dir.join(DRAFT_DIRECTORY)) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(explain_io_error(dir, error)),
        _ => Ok(()),
    }
}

/// Whether the directory has a draft for [`Draft::resume`](crate::Draft::resume).
pub fn is_draft_resumable(dir: &Path) -> bool {
    dir.join(DRAFT_DIRECTORY).join(RESUMABLE).exists()
}

pub(super) fn set_draft_resumable(dir: &Path, is_resumable: bool) -> Result<(), StorageError> {
    let draft = dir.join(DRAFT_DIRECTORY);
    let changed = match (is_draft_resumable(dir), is_resumable) {
        (false, true) => fs::write(draft.join(RESUMABLE), []),
        (true, false) => fs::remove_file(draft.join(RESUMABLE)),
        _ => return Ok(()),
    };
    changed.and_then(|()| sync(&draft)).and_then(|()| sync(dir)).map_err(|error| explain_io_error(dir, error))
}

/// Moves the draft's log to a name under which a member uses it.
fn move_draft(dir: &Path, to: &Path) -> io::Result<()> {
    if is_draft_resumable(dir) {
        return Err(io::Error::other("the new log is incomplete"));
    }
    fs::rename(dir.join(DRAFT_DIRECTORY).join(DIRECTORY), to)
}

/// Makes the log that [`draft`] wrote the log of a directory that has none.
///
/// # Errors
/// Returns an error if the directory has a member, or a file cannot be renamed.
pub fn install_draft(dir: &Path) -> Result<(), StorageError> {
    check_empty(dir)?;
    let log = dir.join(DIRECTORY);
    let rename = || {
        // An attempt that failed before it wrote a log may have left its lock.
        match fs::remove_file(log.join(LOCK)) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        move_draft(dir, &log)
    };
    rename().map_err(|error| explain_io_error(dir, error))?;
    // This also makes the new names durable.
    drop(Directory::open(dir)?);
    discard_draft(dir)
}

/// Replaces the log of `member` with the one that [`draft`] wrote. The old log is kept under another name. The caller has
/// the directory open and no longer writes to the old log.
///
/// # Errors
/// Returns an error if a file cannot be renamed. The next start finishes what was decided.
pub fn replace_with_draft(dir: &Path, member: MemberId) -> Result<(), StorageError> {
    let next = commit_replacement(dir, member).map_err(|error| explain_io_error(dir, error))?;
    replace(dir, &next, member)
}

/// The commit point: the old log is valid before this rename, and the new one after it.
fn commit_replacement(dir: &Path, member: MemberId) -> io::Result<PathBuf> {
    let next = dir.join(format!("{NEXT}{member}"));
    move_draft(dir, &next)?;
    sync(dir)?;
    Ok(next)
}

/// Performs the renames that are still outstanding.
fn replace(dir: &Path, next: &Path, member: MemberId) -> Result<(), StorageError> {
    let rename = || {
        let log = dir.join(DIRECTORY);
        // Missing: the last process ended between the two renames.
        if log.try_exists()? {
            fs::rename(&log, former_log_path(dir, member))?;
            sync(dir)?;
        }
        fs::rename(next, &log)?;
        sync(dir)
    };
    rename().map_err(|error| explain_io_error(dir, error))?;
    tracing::warn!(%member, "a recovered log has replaced this member's log, which is retained next to it");
    discard_draft(dir)
}

/// Finishes a replacement that was decided when the last process ended, and removes a log that it left
/// unfinished and not resumable. A start calls this before it opens the directory.
///
/// # Errors
/// Returns an error if the directory is in use or a file cannot be renamed.
pub fn finish_replacement(dir: &Path) -> Result<(), StorageError> {
    match pending_replacement(dir).map_err(|error| explain_io_error(dir, error))? {
        Some((next, member)) => {
            // The lock of the old log: another process may still use it.
            let _old = Directory::open_read_only(dir)?;
            replace(dir, &next, member)
        }
        None => {
            // Another process may be writing it.
            let _lock = Directory::open_read_only(dir)?;
            if is_draft_resumable(dir) { Ok(()) } else { discard_draft(dir) }
        }
    }
}

/// The complete log that waits to be used, and the member that it replaces.
fn pending_replacement(dir: &Path) -> io::Result<Option<(PathBuf, MemberId)>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name();
        let member = name.to_str().and_then(|name| name.strip_prefix(NEXT)?.parse::<MemberId>().ok());
        if let Some(member) = member {
            return Ok(Some((entry.path(), member)));
        }
    }
    Ok(None)
}

/// The path at which the log of a former member of this directory is kept.
pub(crate) fn former_log_path(dir: &Path, member: MemberId) -> PathBuf {
    dir.join(format!("{DIRECTORY}.{member}"))
}

/// Renames the log of `member`, in one step, which leaves an empty data directory. Returns the new path.
///
/// # Errors
/// Returns an error if the log cannot be renamed.
pub fn move_aside(dir: &Path, member: MemberId) -> Result<PathBuf, StorageError> {
    let aside = former_log_path(dir, member);
    std::fs::rename(dir.join(DIRECTORY), &aside).map_err(|error| explain_io_error(dir, error))?;
    Ok(aside)
}

/// Returns the logs of former members that are kept in a data directory, the oldest first.
///
/// # Errors
/// Returns an error if the directory cannot be read.
pub fn former_logs(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        let of = name.to_str().and_then(|name| name.strip_prefix(DIRECTORY)?.strip_prefix('.'));
        if of.is_some_and(|of| of.parse::<MemberId>().is_ok()) {
            // The rename was the last change of the directory's ctime.
            let since = std::os::unix::fs::MetadataExt::ctime(&entry.metadata()?);
            found.push((since, entry.path()));
        }
    }
    found.sort();
    Ok(found.into_iter().map(|(_, path)| path).collect())
}

fn sync(dir: &Path) -> io::Result<()> {
    fs::File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Offline, SlotRecords, open_member};
    use synod_log::Genesis;
    use synod_paxos::{ClusterId, Slot};

    const OLD: MemberId = MemberId(0xa1);
    const NEW: MemberId = MemberId(0xb2);

    fn state(member: MemberId) -> DurableState {
        let cluster = ClusterId([u8::try_from(member.0).unwrap(); 16]);
        let mut state = DurableState::empty(member);
        state.genesis = Some(Genesis::new(cluster, [(member, "m".to_owned())].into()));
        state.genesis_confirmed = true;
        state
    }

    fn stored_member_id(dir: &Path) -> MemberId {
        finish_replacement(dir).unwrap();
        open_member(dir, None, crate::Options::DEFAULT).unwrap().state.member
    }

    /// A directory with the log of `OLD` and, beside it, a draft of that of `NEW`.
    fn directory_with_draft() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        create(dir.path(), &state(OLD)).unwrap();
        draft(dir.path(), &state(NEW)).unwrap();
        dir
    }

    #[test]
    fn a_kill_between_any_two_steps_leaves_one_of_the_logs() {
        // Killed while the new log was written, or right after.
        let dir = directory_with_draft();
        assert_eq!(stored_member_id(dir.path()), OLD);
        assert!(!dir.path().join(DRAFT_DIRECTORY).exists());

        // Killed after the decision.
        let dir = directory_with_draft();
        commit_replacement(dir.path(), OLD).unwrap();
        assert_eq!(stored_member_id(dir.path()), NEW);

        // Killed between the two renames.
        let dir = directory_with_draft();
        commit_replacement(dir.path(), OLD).unwrap();
        fs::rename(dir.path().join(DIRECTORY), former_log_path(dir.path(), OLD)).unwrap();
        assert_eq!(stored_member_id(dir.path()), NEW);
        assert_eq!(stored_member_id(dir.path()), NEW, "it stays");
        let kept = former_logs(dir.path()).unwrap();
        assert_eq!(kept, [former_log_path(dir.path(), OLD)]);
    }

    #[test]
    fn draft_is_installed_atomically_in_an_empty_directory() {
        let dir = tempfile::tempdir().unwrap();
        draft(dir.path(), &state(NEW)).unwrap();
        check_empty(dir.path()).unwrap();
        install_draft(dir.path()).unwrap();
        assert_eq!(stored_member_id(dir.path()), NEW);
        draft(dir.path(), &state(OLD)).unwrap();
        assert!(matches!(install_draft(dir.path()), Err(StorageError::NotEmpty { .. })));
        assert_eq!(stored_member_id(dir.path()), NEW);
    }

    #[test]
    fn the_old_log_is_kept_and_can_be_read() {
        let dir = directory_with_draft();
        replace_with_draft(dir.path(), OLD).unwrap();
        assert_eq!(stored_member_id(dir.path()), NEW);
        let other = tempfile::tempdir().unwrap();
        fs::rename(former_log_path(dir.path(), OLD), other.path().join(DIRECTORY)).unwrap();
        let old = Offline::open(other.path(), None).unwrap().state(SlotRecords::All).unwrap();
        assert_eq!((old.member, old.trim_through), (OLD, Slot(0)));
    }

    /// A client may read the old log until after the new one is in use. What its reader stores when it closes the
    /// files goes where the old log is now.
    #[test]
    fn a_reader_that_closes_late_leaves_the_new_log_alone() {
        let dir = directory_with_draft();
        let crate::Opened { storage, reader, .. } = crate::open(dir.path(), None).unwrap();
        drop(storage);
        replace_with_draft(dir.path(), OLD).unwrap();
        let new = open_member(dir.path(), None, crate::Options::DEFAULT).unwrap();
        drop(reader);
        let checksums = "segment-0000000001.redb.sums";
        assert!(
            !dir.path().join(DIRECTORY).join(checksums).exists()
                && former_log_path(dir.path(), OLD).join(checksums).exists()
        );
        drop(new);
    }

    /// A second process must not remove the draft of the first one.
    #[test]
    fn draft_of_another_process_is_not_removed() {
        let dir = directory_with_draft();
        let open = crate::open(dir.path(), None).unwrap();
        assert!(matches!(finish_replacement(dir.path()), Err(StorageError::InUse { .. })));
        commit_replacement(dir.path(), OLD).unwrap();
        drop(open);
    }

    #[test]
    fn a_log_that_another_process_uses_is_not_replaced() {
        let dir = directory_with_draft();
        let open = crate::open(dir.path(), None).unwrap();
        commit_replacement(dir.path(), OLD).unwrap();
        assert!(matches!(finish_replacement(dir.path()), Err(StorageError::InUse { .. })));
        drop(open);
        assert_eq!(stored_member_id(dir.path()), NEW);
    }
}
