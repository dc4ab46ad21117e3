//! The logs that former members have left in a data directory, after a renewal or a recovery.

use super::{Space, SpaceLevel};
use std::io;
use std::path::Path;

/// Number of former members' logs that a volume retains. Two, so that the log from before a recovery survives a renewal
/// of the member that succeeds it.
const MAX_FORMER_LOGS: usize = 2;

/// Removes all logs of former members from a data directory except the newest [`MAX_FORMER_LOGS`]. Blocks.
pub fn prune_former_logs(dir: &Path) -> io::Result<()> {
    for log in synod_storage::former_logs(dir)?.iter().rev().skip(MAX_FORMER_LOGS) {
        std::fs::remove_dir_all(log)?;
        tracing::info!(log = %log.display(), "removed the log of a former member");
    }
    Ok(())
}

impl Space {
    /// Removes the oldest log of a former member of this directory if appends are rejected for lack of space: such
    /// logs are kept only as long as nothing else needs the space. Returns whether one was removed. Blocks.
    ///
    /// # Errors
    /// If the log cannot be removed.
    pub fn remove_former_log(&self) -> io::Result<bool> {
        if self.level() < SpaceLevel::Full {
            return Ok(false);
        }
        let Some(oldest) = synod_storage::former_logs(&self.0.dir)?.into_iter().next() else {
            return Ok(false);
        };
        std::fs::remove_dir_all(&oldest)?;
        tracing::warn!(log = %oldest.display(), "the disk is full: the log of a former member was removed");
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn former_logs_are_removed_when_the_disk_is_full() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["log", "log.00000000000000a1", "log.next.00000000000000a1", "log.txt"] {
            std::fs::create_dir(dir.path().join(name)).unwrap();
        }
        let spacious = Space::new(dir.path(), 0);
        spacious.refresh();
        assert!(!spacious.remove_former_log().unwrap());
        let full = Space::new(dir.path(), u64::MAX);
        full.refresh();
        assert!(full.remove_former_log().unwrap() && !full.remove_former_log().unwrap());
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 3);
    }

    #[test]
    fn only_the_newest_former_logs_are_retained() {
        let dir = tempfile::tempdir().unwrap();
        let names = ["log.00000000000000a1", "log.00000000000000a2", "log.00000000000000a3", "log"];
        names.iter().for_each(|name| std::fs::create_dir(dir.path().join(name)).unwrap());
        prune_former_logs(dir.path()).unwrap();
        assert_eq!(names.map(|name| dir.path().join(name).exists()), [false, true, true, true]);
    }
}
