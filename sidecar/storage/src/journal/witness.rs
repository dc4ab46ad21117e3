//! The witness: a small file that names the last WAL record that was synced (docs: decisions/0103).
//!
//! It is written after each record's sync and is not synced itself. So it is exact after a process was killed,
//! and a lower bound after a power cut. It reveals a WAL that lacks acknowledged records although nothing in it
//! is invalid, such as an older copy of a file.

use crate::files::Files;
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
    /// The write counter in the record.
    pub(super) written: WriteCounter,
}

impl Witness {
    /// Overwrites `file`, without a sync.
    pub(super) fn write(self, file: &dyn StorageBackend, key: u64) -> std::io::Result<()> {
        file.write(0, &self.encode(key))
    }

    /// Returns the witness of the WAL with this key; `None` if it is missing, damaged or of another key.
    pub(super) fn read(files: &dyn Files, key: u64) -> Option<Witness> {
        let mut bytes = [0; LENGTH];
        files.open(NAME, false).ok()?.read(0, &mut bytes).ok()?;
        let number = |from: usize| bytes[from..].first_chunk().copied().map(u64::from_le_bytes);
        let witness = Witness { sequence: number(8)?, written: WriteCounter(number(16)?) };
        (witness.encode(key) == bytes).then_some(witness)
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
