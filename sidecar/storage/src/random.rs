//! Random numbers of the system.

use crate::StorageError;
use synod_paxos::MemberId;

/// Returns a random member id, never 0.
///
/// # Errors
/// Returns an error if the system has no randomness.
pub fn random_member_id() -> Result<MemberId, StorageError> {
    random_u64().map(MemberId)
}

/// Returns a random number, never 0.
pub(crate) fn random_u64() -> Result<u64, StorageError> {
    loop {
        let mut bytes = [0_u8; 8];
        getrandom::fill(&mut bytes).map_err(|error| StorageError::Database(redb::Error::Io(error.into())))?;
        let number = u64::from_le_bytes(bytes);
        if number != 0 {
            return Ok(number);
        }
    }
}
