//! Errors, each with the setting that a user can correct.

/// The result of an operation on an archive.
pub type Result<T> = std::result::Result<T, Error>;

/// Why an operation on an archive failed. No message contains a credential or a key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The store cannot be reached, or rejects the request.
    #[error("the object store is unavailable: {0}")]
    Store(String),
    /// The store rejects the credentials.
    #[error("the object store denies access; check the credentials: {0}")]
    Denied(String),
    /// The store responds, but has no bucket for the location with this URL.
    #[error("the object store has no bucket for {0}: create the bucket, or correct the URL")]
    NoBucket(String),
    /// A setting is invalid, or names a file that cannot be used.
    #[error("{field}: {message}")]
    Config {
        /// The setting.
        field: &'static str,
        /// What is wrong with it.
        message: String,
    },
    /// The key of an encrypted object is missing, or is another one.
    #[error("object {object} is encrypted with key {id:?}, which {why}")]
    Key {
        /// The object's path.
        object: String,
        /// The key's id.
        id: String,
        /// What is wrong, and what to do.
        why: &'static str,
    },
    /// Keys are configured, and the object with this path is not encrypted, so anybody may have written it.
    #[error(
        "object {0} is not encrypted, although keys are configured, so it may be forged. To turn encryption on, use a new \
         URL; to read an archive that was never encrypted, give no keys"
    )]
    Unencrypted(String),
    /// An object fails its checks.
    #[error("object {object} is damaged: {why}")]
    Damaged {
        /// The object's path.
        object: String,
        /// The check that fails.
        why: String,
    },
    /// The object with this path is intact, but has an earlier format.
    #[error(
        "object {0} has an unknown format, and is left unchanged. An archive of 0.3.0 or older is read only by \
         `migration/migrate` (docs/operate/upgrade.md), and a log that is to write backups needs another location"
    )]
    UnknownFormat(String),
    /// An object with this path does not exist.
    #[error("object {0} is missing")]
    Missing(String),
    /// Slots that the target needs are in no object.
    #[error("{0}")]
    Gap(String),
    /// An intact object, with this path, belongs to another branch than the objects before it.
    #[error(
        "object {0} disagrees with the log that precedes it: restore to an earlier point, or remove the object"
    )]
    Conflict(String),
    /// There is no such archive.
    #[error("{0}")]
    NoArchive(String),
    /// None of the archives, as listed, is that of the newest log, and none was named.
    #[error(
        "no log under this name is known to have all that the others have; choose one by its cluster id: {0}"
    )]
    SeveralArchives(String),
    /// The archive has several branches, and none was named.
    #[error("{0}")]
    Forked(String),
    /// The log continues as another one.
    #[error("{0}")]
    Superseded(String),
    /// Another log claims to have taken over from this one, which still accepts appends.
    #[error("{0}")]
    SuccessorExists(String),
    /// A takeover would restore less than the newest log has, and the user has not confirmed that.
    #[error("{0}")]
    ConfirmationRequired(String),
    /// The directory to which a restored log will archive cannot be listed, for this reason.
    #[error(
        "the backup of the new log does not work, so it cannot take over; correct or remove that backup: {0}"
    )]
    OwnBackup(String),
    /// A restore cannot tell which streams must stay erased, for this reason.
    #[error(
        "the erasure ledger cannot be read or applied, so this restore might bring erased streams back: {0}. To accept that, \
         use `synod admin restore --skip-unreadable-erasures`, or the annotation synod.dev/erasures (docs/guides/delete.md)"
    )]
    Ledger(String),
    /// The target is not restorable.
    #[error("{0}")]
    Target(String),
    /// The member's log cannot be read, or the restored one cannot be written.
    #[error("{0}")]
    Local(String),
}

impl Error {
    /// An error of the member or its disk.
    pub fn local(error: impl ToString) -> Error {
        Error::Local(error.to_string())
    }

    /// An error in the setting `field`.
    pub fn config(field: &'static str, message: impl ToString) -> Error {
        Error::Config { field, message: message.to_string() }
    }

    /// The setting to correct; empty if there is none.
    pub fn field(&self) -> &'static str {
        match self {
            Error::Store(_) | Error::NoBucket(_) | Error::NoArchive(_) | Error::UnknownFormat(_) => "url",
            Error::Denied(_) => "credentials",
            Error::Config { field, .. } => field,
            Error::Key { .. } | Error::Unencrypted(_) => "encryption",
            Error::SeveralArchives(_) | Error::Superseded(_) => "clusterId",
            Error::Forked(_) => "branch",
            Error::Ledger(_)
            | Error::SuccessorExists(_)
            | Error::ConfirmationRequired(_)
            | Error::OwnBackup(_) => "",
            Error::Target(_) | Error::Gap(_) => "until",
            Error::Damaged { .. } | Error::Missing(_) | Error::Conflict(_) | Error::Local(_) => "",
        }
    }

    /// The kind of error, as one word for a condition.
    pub fn reason(&self) -> &'static str {
        match self {
            Error::Store(_) => "StoreUnavailable",
            Error::Denied(_) => "AccessDenied",
            Error::NoBucket(_) => "NoSuchBucket",
            Error::Config { .. } => "InvalidConfig",
            Error::Key { .. } => "KeyUnavailable",
            Error::Damaged { .. } => "ObjectDamaged",
            Error::UnknownFormat(_) => "UnsupportedFormat",
            Error::Missing(_) | Error::Gap(_) => "ArchiveGap",
            Error::Conflict(_) => "ArchiveConflict",
            Error::NoArchive(_) => "NoArchive",
            Error::SeveralArchives(_) => "SeveralArchives",
            Error::Unencrypted(_) => "ObjectUnencrypted",
            Error::Forked(_) => "ArchiveForked",
            Error::Superseded(_) => "Superseded",
            Error::SuccessorExists(_) => "SuccessorExists",
            Error::ConfirmationRequired(_) => "ConfirmationRequired",
            Error::OwnBackup(_) => "BackupUnavailable",
            Error::Ledger(_) => "LedgerUnreadable",
            Error::Target(_) => "TargetOutOfRange",
            Error::Local(_) => "LocalError",
        }
    }

    /// Whether the store serves no request, so that nothing is known about the archive.
    pub(crate) fn is_outage(&self) -> bool {
        matches!(self, Error::Store(_) | Error::Denied(_) | Error::NoBucket(_))
    }

    /// Whether only one object is unusable, so that another with the same content can replace it.
    pub fn is_of_one_object(&self) -> bool {
        matches!(
            self,
            Error::Damaged { .. }
                | Error::Missing(_)
                | Error::Key { .. }
                | Error::Unencrypted(_)
                | Error::UnknownFormat(_)
        )
    }
}
