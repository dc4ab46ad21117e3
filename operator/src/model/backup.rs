//! Archives as the operator names them, and what members report about them.

use sha2::{Digest, Sha256};

use crate::crd::{
    Demotion, RestorableRange, RestoreMode, RestorePhase, RestoreProgress, SecretRef, StoreAccess,
    Verification,
};
use crate::model::names::ClusterId;

/// What a Secret of an object store is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum SecretPurpose {
    /// The CA of the store.
    Ca,
    /// The credentials for the store.
    Credentials,
    /// The encryption keys.
    Keys,
}

impl SecretPurpose {
    /// Where the sidecar mounts a Secret. The path has the Secret's name, so a pod of an earlier spec cannot take one Secret
    /// for another.
    pub fn mount_path(self, secret: &str) -> String {
        format!("/etc/synod/backup/{}/{secret}", <&str>::from(self))
    }
}

/// The directory with the archives of one PaxosCluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchiveLocation {
    /// The URL of the store, without a trailing slash.
    pub url: String,
    /// `NAMESPACE/NAME`.
    pub name: String,
    /// How members reach the store.
    pub access: StoreAccess,
}

impl ArchiveLocation {
    /// The names of its Secrets.
    pub fn secrets(&self) -> impl Iterator<Item = (SecretPurpose, &str)> {
        let StoreAccess { ca, credentials, encryption, .. } = &self.access;
        [
            (SecretPurpose::Ca, ca),
            (SecretPurpose::Credentials, credentials),
            (SecretPurpose::Keys, encryption),
        ]
        .into_iter()
        .filter_map(|(purpose, secret)| {
            secret.as_ref().map(|SecretRef { secret_name }| (purpose, secret_name.as_str()))
        })
    }

    /// The path that a member reads: the file of the CA, or the directory of another Secret.
    pub fn path(&self, wanted: SecretPurpose) -> Option<String> {
        let (_, secret) = self.secrets().find(|(purpose, _)| *purpose == wanted)?;
        let file = if wanted == SecretPurpose::Ca { "/ca.crt" } else { "" };
        Some(wanted.mount_path(secret) + file)
    }

    /// Whether both are the same directory, whatever the credentials.
    pub fn is_same_directory(&self, other: &ArchiveLocation) -> bool {
        (&self.url, &self.name, &self.access.endpoint) == (&other.url, &other.name, &other.access.endpoint)
    }
}

impl std::fmt::Display for ArchiveLocation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.url, self.name)
    }
}

/// The last entry to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreTarget {
    /// Its index.
    Index(u64),
    /// Its latest time, in microseconds since 1970.
    Time(u64),
}

/// A user's permission for one restore to bring erased streams back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErasureOverride {
    /// Those whose records cannot be read.
    SkipUnreadable,
    /// All that were erased after the target.
    Undo,
}

impl ErasureOverride {
    /// Parses the annotation. It names the new log, so that it cannot decide for the next disaster too. A copy does not
    /// wait until a user could learn its id, so the word `copy` stands for that.
    pub fn parse(annotation: &str, request: &RestoreRequest) -> Option<ErasureOverride> {
        let (restore, choice) = annotation.split_once('/')?;
        let is_named =
            restore == request.cluster.to_string() || restore == "copy" && request.mode == RestoreMode::Copy;
        match choice {
            _ if !is_named => None,
            "skip-unreadable" => Some(ErasureOverride::SkipUnreadable),
            "undo" => Some(ErasureOverride::Undo),
            _ => None,
        }
    }
}

/// A request to restore a log on an empty disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreRequest {
    /// The source's archives.
    pub location: ArchiveLocation,
    /// The one to read; `None` for that of the newest log.
    pub source: Option<ClusterId>,
    /// `None` for the end of the archive.
    pub until: Option<RestoreTarget>,
    /// The branch to read, if the archive has forked.
    pub branch: Option<String>,
    /// How the new log relates to its source.
    pub mode: RestoreMode,
    /// Whether the user has chosen `source`, `branch` and `until` for this very restore.
    pub confirmed: bool,
    /// Whether evicted history is copied into the cluster's own archive, instead of being downloaded.
    pub tiered: bool,
    /// `None` applies every later erasure.
    pub erasures: Option<ErasureOverride>,
    /// The new log's id.
    pub cluster: ClusterId,
}

impl RestoreRequest {
    /// Changes with every field.
    pub fn digest(&self) -> String {
        short_hash(&format!("{self:?}"))
    }

    /// Names this restore and its choice, so that a confirmation holds for no other.
    pub fn confirmation(&self) -> String {
        let RestoreRequest { location, source, branch, until, cluster, .. } = self;
        format!("{cluster}/{}", short_hash(&format!("{location} {source:?} {branch:?} {until:?}")))
    }
}

fn short_hash(text: &str) -> String {
    hex::encode(&Sha256::digest(text)[..8])
}

/// The annotation `synod.dev/successor`. It names the source's log, so it means nothing to a later log of that PaxosCluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ForcedTakeover {
    /// The log that was replaced.
    pub source: ClusterId,
    /// The log that has taken over.
    pub successor: ClusterId,
    /// The last index that the successor has of the source.
    pub index: u64,
}

impl ForcedTakeover {
    /// Parses `SOURCE/SUCCESSOR/INDEX`.
    pub fn parse(text: &str) -> Option<ForcedTakeover> {
        let (source, rest) = text.split_once('/')?;
        let (successor, index) = rest.split_once('/')?;
        Some(ForcedTakeover {
            source: source.parse().ok()?,
            successor: successor.parse().ok()?,
            index: index.parse().ok()?,
        })
    }
}

/// Why a backup or a restore cannot proceed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupProblem {
    /// The field to correct, below `spec.backup` or `spec.restoreFrom`; empty if none.
    pub field: String,
    /// The cause in one word.
    pub reason: String,
    /// What happened and what to do. It has no credentials.
    pub message: String,
}

impl BackupProblem {
    /// The reason of a problem that may end by itself.
    pub const STORE_UNAVAILABLE: &str = "StoreUnavailable";
    /// The reason of a listing that has not ended yet.
    pub const LISTING: &str = "Listing";
    /// The reason of a restore that would discard something, and was not confirmed.
    pub const CONFIRMATION_REQUIRED: &str = "ConfirmationRequired";

    /// The message, with the field to correct below `parent`, such as `spec.backup`.
    pub fn describe(&self, parent: &str) -> String {
        match self.field.as_str() {
            "" => self.message.clone(),
            "config" => format!("{} (check {parent})", self.message),
            field => format!("{} (check {parent}.{field})", self.message),
        }
    }
}

/// The archive of one log.
#[derive(Clone, Debug, PartialEq)]
pub struct ArchiveSummary {
    /// The log's id.
    pub cluster: ClusterId,
    /// What can be restored, oldest first.
    pub ranges: Vec<RestorableRange>,
    /// The last archived index.
    pub last_index: i64,
    /// The last archived slot.
    pub last_slot: u64,
    /// Number of objects.
    pub objects: i64,
    /// Their size in bytes.
    pub bytes: i64,
    /// Whether another log is known to have taken over. Only a listing says so.
    pub is_superseded: bool,
}

/// The archives in a directory, oldest first. Only an empty list means that there is none; a problem never does.
pub type ArchiveListing = Result<Vec<ArchiveSummary>, BackupProblem>;

/// The directories that were listed because the cluster has no log yet.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ArchiveListings {
    /// That of `spec.backup`.
    pub own: Option<ArchiveListing>,
    /// That of `spec.restoreFrom`.
    pub source: Option<ArchiveListing>,
}

/// Whether trimming waits for the archive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TrimHold {
    /// Nothing is held back.
    #[default]
    Clear,
    /// The archive lacks something that could otherwise be trimmed.
    Behind,
}

/// A member's view of its log's backup.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct BackupState {
    /// The version of the backup file that it has loaded.
    pub version: String,
    /// `None` until it has listed the archive.
    pub archive: Option<ArchiveSummary>,
    /// Age of the oldest slot that the archive lacks, in milliseconds.
    pub lag_ms: u64,
    /// Why its last attempt failed.
    pub problem: Option<BackupProblem>,
    /// For how long attempts have failed, in milliseconds.
    pub failing_ms: u64,
    /// Whether trimming waits.
    pub hold: TrimHold,
    /// The last verification by any member.
    pub verification: Option<Verification>,
    /// Another branch or log that competes with this one.
    pub conflict: Option<BackupProblem>,
}

/// A member's progress in a restore.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RestoreState {
    /// Its phase.
    pub phase: RestorePhase,
    /// Why it is blocked.
    pub problem: Option<BackupProblem>,
    /// The log whose archive it reads.
    pub source: Option<ClusterId>,
    /// How far it is.
    pub progress: RestoreProgress,
    /// Indexes of the checkpoints that the archive lacked.
    pub lost_checkpoints: Vec<i64>,
    /// Time since it last had everything that the archive had.
    pub lag_seconds: i64,
    /// For how long the archive has shown no sign of the source.
    pub source_silence_seconds: i64,
    /// The source's demotion, as far as it was replayed.
    pub source_demotion: Option<Demotion>,
    /// What the user should know.
    pub warnings: Vec<String>,
}

/// What one member reported about backup and restore.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct BackupReport {
    /// `None` if it has no backup file.
    pub backup: Option<BackupState>,
    /// `None` if its process was not asked to restore.
    pub restore: Option<RestoreState>,
    /// `None` if its log accepts writes.
    pub demotion: Option<Demotion>,
}
