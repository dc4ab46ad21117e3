//! The settings of a backup, and the file that they are reloaded from (docs: reference/backup.md, "Settings").

use serde::{Deserialize, Deserializer};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;
use synod_archive::{Error, Location};
use synod_log::ClusterId;
use synod_net::runtime::blocking::run_blocking;

const INTERVALS: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_hours(1);
/// The bounds of the other durations.
const PERIODS: RangeInclusive<Duration> = Duration::from_secs(1)..=synod_paxos::types::settings::MAX_DURATION;

/// Where a member gets the settings of its backup.
#[derive(Clone, Debug, Default)]
pub enum ConfigSource {
    /// There is no backup.
    #[default]
    None,
    /// They never change.
    Fixed(Box<BackupConfig>),
    /// A JSON file, which is reloaded. While it does not exist, there is no backup.
    File(PathBuf),
}

/// What happens when the archive falls behind and the disk fills.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub enum WhenBehind {
    /// The log is not trimmed, and rejects appends when the disk is full.
    #[default]
    Hold,
    /// The log is trimmed once the disk is low, which leaves a gap in the archive.
    Skip,
}

/// The settings of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct BackupConfig {
    /// Where the archive is.
    pub location: Location,
    /// How long the archive may lack a slot before the leader uploads it; 100 ms to 1 h, 5 s by default.
    #[serde(deserialize_with = "duration")]
    pub interval: Duration,
    /// How far back the log stays restorable, in log time; `None`: for ever.
    #[serde(deserialize_with = "optional_duration")]
    pub keep: Option<Duration>,
    /// What happens when the archive falls behind.
    pub when_behind: WhenBehind,
    /// Time between two runs of merging and expiry; 1 h by default.
    #[serde(deserialize_with = "duration")]
    pub maintenance_interval: Duration,
    /// Time between two verifications, and for which merged objects are retained; 24 h by default.
    #[serde(deserialize_with = "duration")]
    pub verify_interval: Duration,
    /// About how many bytes of older objects a verification downloads again at most; 4 GiB by default.
    pub verify_bytes: u64,
    /// Tells this deployment from a clone of its volumes. By default, the machine and the place of the data directory do.
    pub owner: Option<String>,
}

impl Default for BackupConfig {
    fn default() -> BackupConfig {
        BackupConfig {
            location: Location::default(),
            interval: Duration::from_secs(5),
            keep: None,
            when_behind: WhenBehind::Hold,
            maintenance_interval: Duration::from_hours(1),
            verify_interval: Duration::from_hours(24),
            verify_bytes: 4 << 30,
            owner: None,
        }
    }
}

fn duration<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    synod_input::parse_duration(&String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
}

fn optional_duration<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    let text = Option::<String>::deserialize(deserializer)?;
    text.map(|text| synod_input::parse_duration(&text).map_err(serde::de::Error::custom)).transpose()
}

impl BackupConfig {
    /// Checks the bounds. The location's files are checked when they are used.
    ///
    /// # Errors
    /// Names the first setting that is out of bounds.
    pub fn validate(&self) -> Result<(), Error> {
        if self.location.url.is_empty() {
            return Err(Error::config("url", "it is missing"));
        }
        if !INTERVALS.contains(&self.interval) {
            return Err(Error::config("interval", "it must be between 100ms and 1h"));
        }
        let periods = [
            ("keep", self.keep),
            ("maintenanceInterval", Some(self.maintenance_interval)),
            ("verifyInterval", Some(self.verify_interval)),
        ];
        match periods.into_iter().find(|(_, period)| period.is_some_and(|period| !PERIODS.contains(&period)))
        {
            Some((field, _)) => Err(Error::config(field, "it must be between 1s and 100 years")),
            None => Ok(()),
        }
    }
}

/// The content of a backup file.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct BackupFile {
    /// Reported in the status, so that the writer can tell when the file is in force.
    pub(super) version: String,
    pub(super) backup: Option<BackupConfig>,
    pub(super) takeover: Option<ForcedTakeover>,
}

/// States that one log has replaced another. Unlike a marker in an unencrypted archive, the backup file can be trusted.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ForcedTakeover {
    #[serde(deserialize_with = "cluster_id")]
    pub(super) source: ClusterId,
    #[serde(deserialize_with = "cluster_id")]
    pub(super) successor: ClusterId,
    /// The last index that the successor has of the source.
    pub(super) index: u64,
}

fn cluster_id<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ClusterId, D::Error> {
    String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
}

impl ConfigSource {
    pub(super) async fn load(&self) -> Result<BackupFile, Error> {
        match self {
            ConfigSource::None => Ok(BackupFile::default()),
            ConfigSource::Fixed(config) => {
                Ok(BackupFile { backup: Some(*config.clone()), ..BackupFile::default() })
            }
            ConfigSource::File(path) => read_file(path).await,
        }
    }
}

async fn read_file(path: &Path) -> Result<BackupFile, Error> {
    let invalid = |why: &dyn std::fmt::Display| Error::config("config", format!("{}: {why}", path.display()));
    let owned_path = path.to_owned();
    let text = match run_blocking(move || synod_input::text::read_file(&owned_path)).await {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(BackupFile::default()),
        read => read.map_err(|error| invalid(&error))?,
    };
    let file: BackupFile = serde_json::from_str(&text).map_err(|error| invalid(&error))?;
    file.backup.iter().try_for_each(BackupConfig::validate)?;
    Ok(file)
}
