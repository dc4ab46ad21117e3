//! The database's reference to the WAL in front of it.

use crate::encoding::name;

/// How records are stored in a WAL file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WalLayout {
    /// Format 4: records alone, which the previous version can replay after a rollback.
    Plain,
    /// Format 5: a header, and a checksum in every sector.
    Sectors,
}

impl WalLayout {
    /// The name of the meta row with the position in a WAL of this layout.
    pub(crate) fn meta_name(self) -> &'static str {
        match self {
            WalLayout::Plain => name::PLAIN_WAL,
            WalLayout::Sectors => name::WAL,
        }
    }
}

/// How much of which WAL is in the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WalPosition {
    /// The key of the WAL's records.
    pub(crate) key: u64,
    /// The last record that is in the database.
    pub(crate) moved: u64,
    pub(crate) layout: WalLayout,
}
