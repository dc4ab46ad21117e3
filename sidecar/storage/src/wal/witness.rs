//! The witness: a small file that names the last commit that was synced (docs: design/storage.md, "Torn writes and damage").
//!
//! It is written after each commit's sync and is not synced itself. So it is exact after a process was killed,
//! and a lower bound after a power cut. It reveals files that lack acknowledged commits although nothing in them
//! is invalid: an older copy of a file, or a database that fell back to its previous transaction.

use crate::StorageError;
use crate::files::{Files, RandomAccessFile, explain_io_error};
use crate::segment::file_name;
use synod_paxos::WriteCounter;
use xxhash_rust::xxh3::xxh3_64;

pub(super) const FILE_NAME: &str = "wal-witness";
const FILE_BYTES: usize = 40;

/// The last commit that is known to have been synced.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Witness {
    /// The key of the WAL; 0 without one.
    pub(super) key: u64,
    /// The commit's sequence number under that key.
    pub(super) sequence: u64,
    /// The write counter after the commit.
    pub(super) written: WriteCounter,
    /// Whether the commit is a WAL record. Otherwise it went directly to the database.
    pub(super) is_record: bool,
}

/// The witness file, open for writing.
#[derive(Debug)]
pub(super) struct WitnessFile(Box<dyn RandomAccessFile>);

impl WitnessFile {
    /// Opens the file, or creates it durably if it is missing or damaged. Returns `None` if there is no space.
    pub(super) fn open(files: &dyn Files) -> Result<Option<WitnessFile>, StorageError> {
        let open = || {
            if Witness::read(files).is_some() {
                return files.open(FILE_NAME, true);
            }
            let file = files.create(FILE_NAME)?;
            file.write(0, &Witness::default().encode())?;
            file.sync_data()?;
            files.sync().map(|()| file)
        };
        match open().map_err(|error| explain_io_error(files.path(), error)) {
            Ok(file) => Ok(Some(WitnessFile(file))),
            Err(StorageError::Full { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Overwrites the file, without a sync.
    pub(super) fn write(&self, witness: Witness) -> std::io::Result<()> {
        self.0.write(0, &witness.encode())
    }
}

impl Witness {
    /// Returns the stored witness; `None` if the file is missing or damaged.
    pub(super) fn read(files: &dyn Files) -> Option<Witness> {
        let mut bytes = [0; FILE_BYTES];
        files.open(FILE_NAME, false).ok()?.read(0, &mut bytes).ok()?;
        let number = |from: usize| bytes[from..].first_chunk().copied().map(u64::from_le_bytes);
        let witness = Witness {
            key: number(0)?,
            sequence: number(8)?,
            written: WriteCounter(number(16)?),
            is_record: number(24)? == 1,
        };
        (witness.encode() == bytes).then_some(witness)
    }

    fn encode(self) -> [u8; FILE_BYTES] {
        let mut bytes = [0; FILE_BYTES];
        let numbers = [self.key, self.sequence, self.written.0, u64::from(self.is_record)];
        for (field, number) in bytes.as_chunks_mut::<8>().0.iter_mut().zip(numbers) {
            *field = number.to_le_bytes();
        }
        let checksum = xxh3_64(&bytes[..32]);
        bytes[32..].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }
}

/// Checks that the newest segment, which has the write counter `written` after the replay, lacks no write that the
/// witness has seen.
///
/// # Errors
/// Returns an error if it does.
pub(crate) fn check_segment(
    files: &dyn Files,
    number: u64,
    written: WriteCounter,
) -> Result<(), StorageError> {
    match Witness::read(files) {
        Some(witness) if witness.written > written && !mutant!(WalDamageIgnored) => {
            let why = format!(
                "it ends at write {written}, but write {} was synced: it is damaged or an older copy, or a newer \
                 segment is missing",
                witness.written
            );
            Err(StorageError::file(files, &file_name(number), why))
        }
        _ => Ok(()),
    }
}
