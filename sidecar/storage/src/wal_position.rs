//! The database's reference to the WAL in front of it.

/// How much of which WAL is in the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WalPosition {
    /// The key of the WAL's records.
    pub(crate) key: u64,
    /// The last record that is in the database.
    pub(crate) moved: u64,
}
