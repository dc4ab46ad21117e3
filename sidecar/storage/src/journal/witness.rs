//! The witness: a small file that names the last WAL record that was synced (docs: decisions/0103).
//!
//! It is written after each record's sync and is not synced itself. So it is exact after a process was killed,
//! and a lower bound after a power cut. It reveals a WAL that lacks acknowledged records although nothing in it
//! is invalid, such as an older copy of a file, and a database that is older than its WAL.

use crate::StorageError;
use crate::files::Files;
use crate::segment::file_name;
use redb::StorageBackend;
use synod_paxos::WriteCounter;
use xxhash_rust::xxh3::xxh3_64;

pub(super) const NAME: &str = "journal-witness";
const LENGTH: usize = 32;

/// The last record that is known to have been synced.
#[derive(Clone, Copy, Debug)]
pub(super) struct Witness {
    /// The record's sequence number; 0 before the first.
    pub(super) sequence: u64,
    /// The write counter in the record; before the first, that of the database.
    pub(super) written: WriteCounter,
}

impl Witness {
    /// Overwrites `file`, without a sync.
    pub(super) fn write(self, file: &dyn StorageBackend, key: u64) -> std::io::Result<()> {
        file.write(0, &self.encode(key))
    }

    /// Returns the key of the last WAL, and its witness; `None` if the file is missing or damaged.
    pub(super) fn read(files: &dyn Files) -> Option<(u64, Witness)> {
        let mut bytes = [0; LENGTH];
        files.open(NAME, false).ok()?.read(0, &mut bytes).ok()?;
        let number = |from: usize| bytes[from..].first_chunk().copied().map(u64::from_le_bytes);
        let (key, witness) =
            (number(0)?, Witness { sequence: number(8)?, written: WriteCounter(number(16)?) });
        (witness.encode(key) == bytes).then_some((key, witness))
    }

    fn encode(self, key: u64) -> [u8; LENGTH] {
        let mut bytes = [0; LENGTH];
        for (field, number) in bytes.chunks_exact_mut(8).zip([key, self.sequence, self.written.0]) {
            field.copy_from_slice(&number.to_le_bytes());
        }
        let checksum = xxh3_64(&bytes[..24]);
        bytes[24..].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }
}

/// Checks that the newest segment, which has the write counter `written` after the replay, lacks no write that the
/// witness has seen.
///
/// # Errors
/// Returns an error if it does: a newer segment was deleted, or this one was replaced by an older copy.
pub(crate) fn check_segment(
    files: &dyn Files,
    number: u64,
    written: WriteCounter,
) -> Result<(), StorageError> {
    match Witness::read(files) {
        Some((_, witness)) if witness.written > written && !planted!(WalDamageIgnored) => {
            let why = format!(
                "it ends at write {written}, but the WAL has reached write {}: it was replaced by an older copy, \
                 or a newer segment is missing",
                witness.written
            );
            Err(StorageError::file(files, &file_name(number), why))
        }
        _ => Ok(()),
    }
}
