//! Removes the bytes of trimmed slots from the WAL and the segments (docs: design/storage.md, "Purging a volume").

use super::LogStorage;
use super::file::FILE_NAMES;
use crate::StorageError;
use crate::files::explain_io_error;
use crate::segment::parse_name;
use synod_paxos::Slot;

/// A copy may take one part in this many of the free space: redb rounds large values up to a power of two.
const FREE_SPACE_DIVISOR: u64 = 3;

/// A purge that has cleared the WAL.
#[derive(Clone, Copy, Debug)]
pub(super) struct Purge {
    through: Slot,
    /// No later segment has ever held a slot up to `through`.
    last_segment: u64,
}

impl LogStorage {
    /// Works towards a directory in which no file has a byte of a slot up to `through`, and returns whether that is
    /// durably so. Call it again until then: it waits for the trim, and for the readers of old segments.
    ///
    /// It copies the later slots into a new segment if they take at most `max_copy_bytes`. Otherwise it relies on later
    /// trims to remove the old segments.
    ///
    /// # Errors
    /// If the disk fails; nothing more is written then.
    pub fn purge(&mut self, through: Slot, max_copy_bytes: u64) -> Result<bool, StorageError> {
        let done = self.try_purge(through, max_copy_bytes);
        self.shared.record_failure(done)
    }

    fn try_purge(&mut self, through: Slot, max_copy_bytes: u64) -> Result<bool, StorageError> {
        let shared = self.shared.clone();
        let (mut store, files) = (shared.store()?, &*shared.files);
        let explain = |error| explain_io_error(files.path(), error);
        self.take_wal();
        shared.move_pending(&mut store, None)?;
        let names = files.list().map_err(explain)?;
        let is_wal_opening =
            self.wal.is_none() && names.iter().any(|name| FILE_NAMES.contains(&name.as_str()));
        if store.manifest.trim_through < through || is_wal_opening {
            return Ok(false);
        }
        let Purge { last_segment, .. } = match self.purge.filter(|purge| purge.through >= through) {
            Some(purge) => purge,
            None => {
                if let Some(wal) = &mut self.wal {
                    wal.clear(files).map_err(explain)?;
                }
                *self.purge.insert(Purge { through, last_segment: store.current.number })
            }
        };
        if store.segment_numbers().iter().any(|number| *number <= last_segment) {
            store.replace_segments(max_copy_bytes.min(files.free_bytes() / FREE_SPACE_DIVISOR))?;
        }
        if names.iter().filter_map(|name| parse_name(name)).any(|number| number <= last_segment) {
            return Ok(false);
        }
        files.sync().map(|()| true).map_err(explain)
    }
}
