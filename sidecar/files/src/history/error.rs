//! Errors.

use std::io;
use std::path::{Path, PathBuf};

/// Why a history file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file is not on this disk.
    #[error("the history file {} is missing", file.display())]
    Missing {
        /// Its path.
        file: PathBuf,
    },
    /// The file is unreadable, or has other bytes than were written.
    #[error("the history file {} is damaged: {why}", file.display())]
    Damaged {
        /// Its path.
        file: PathBuf,
        /// What is wrong with it.
        why: String,
    },
    /// Only the file's tables are on this disk.
    #[error("the entries of the history file {} are only in object storage: they need the archive", file.display())]
    Evicted {
        /// Its path.
        file: PathBuf,
    },
    /// The system cannot read or write at the moment, which says nothing about the file.
    #[error("{} cannot be used now: {error}", file.display())]
    Io {
        /// The file or folder.
        file: PathBuf,
        /// The system's error.
        error: io::Error,
    },
}

impl Error {
    pub(crate) fn damaged(file: &Path, why: impl ToString) -> Error {
        Error::Damaged { file: file.to_owned(), why: why.to_string() }
    }

    pub(crate) fn io(file: &Path, error: io::Error) -> Error {
        Error::Io { file: file.to_owned(), error }
    }

    /// Classifies a failed read.
    pub fn of_read(file: &Path, error: io::Error) -> Error {
        const ENOMEM: i32 = 12;
        const ENFILE: i32 = 23;
        const EMFILE: i32 = 24;
        match error.raw_os_error() {
            Some(ENOMEM | ENFILE | EMFILE) => Error::io(file, error),
            _ if error.kind() == io::ErrorKind::NotFound => Error::Missing { file: file.to_owned() },
            _ => Error::damaged(file, error),
        }
    }
}
