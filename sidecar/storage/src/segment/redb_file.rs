//! A file as redb uses it.
//!
//! The layers below redb, and the WAL, decide by the system's own errors, such as a full disk or a bad sector. So they keep
//! [`std::io::Error`], and only this adapter converts it. It offers no locks, because the directory's lock covers all files.

use crate::files::RandomAccessFile;
use redb::{BackendError, StorageBackend};

#[derive(Debug)]
pub(super) struct RedbFile<F>(pub(super) F);

impl<F: RandomAccessFile> StorageBackend for RedbFile<F> {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.len()?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.0.read(offset, out)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.0.set_len(len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.0.sync_data()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.0.write(offset, data)?)
    }

    fn close(&self) -> Result<(), BackendError> {
        Ok(self.0.close()?)
    }
}
