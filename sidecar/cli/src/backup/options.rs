//! The options that give access to an archive, and those that turn on a member's backup.

use crate::logging::{LogFormat, start_logging};
use clap::Args;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;
use synod_archive::{Location, Repository, RetryPolicy};
use synod_member::maintenance::backup::{BackupConfig, WhenBehind};

/// How to reach the object store.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Object store")]
pub(crate) struct StoreOptions {
    /// The URL of a server that is compatible with S3 or Azure, instead of the provider's own.
    #[arg(long, env = "SYNOD_BACKUP_ENDPOINT", value_name = "URL")]
    backup_endpoint: Option<String>,
    /// The bucket's region.
    #[arg(long, env = "SYNOD_BACKUP_REGION", value_name = "REGION")]
    backup_region: Option<String>,
    /// A PEM file with CAs to trust for the server, in addition to the public ones.
    #[arg(long, env = "SYNOD_BACKUP_CA_FILE", value_name = "FILE")]
    backup_ca_file: Option<PathBuf>,
    /// A directory with a file for each credential, such as AWS_ACCESS_KEY_ID. Default: the provider's environment
    /// variables, or the machine's identity.
    #[arg(long, env = "SYNOD_BACKUP_CREDENTIALS_DIR", value_name = "DIR")]
    backup_credentials_dir: Option<PathBuf>,
    /// A directory with a file for each encryption key, as `openssl rand -hex 32` prints one. Default: no encryption.
    #[arg(long, env = "SYNOD_BACKUP_KEYS_DIR", value_name = "DIR")]
    backup_keys_dir: Option<PathBuf>,
    /// Address an S3 bucket as BUCKET.HOST instead of HOST/BUCKET.
    #[arg(long, env = "SYNOD_BACKUP_VIRTUAL_HOSTED")]
    backup_virtual_hosted: bool,
    /// The KMS key with which S3 encrypts uploads (SSE-KMS). Default: the bucket's setting.
    #[arg(long, env = "SYNOD_BACKUP_KMS_KEY_ID", value_name = "ID")]
    backup_kms_key_id: Option<String>,
    /// Upload to S3 without a checksum header, for a server that rejects it.
    #[arg(long, env = "SYNOD_BACKUP_DISABLE_CHECKSUMS")]
    backup_disable_checksums: bool,
}

impl StoreOptions {
    pub(crate) fn location(&self, url: &str) -> Location {
        Location {
            url: url.to_owned(),
            name: String::new(),
            endpoint: self.backup_endpoint.clone(),
            region: self.backup_region.clone(),
            ca_file: self.backup_ca_file.clone(),
            credentials_dir: self.backup_credentials_dir.clone(),
            keys_dir: self.backup_keys_dir.clone(),
            virtual_hosted: self.backup_virtual_hosted,
            kms_key_id: self.backup_kms_key_id.clone(),
            disable_checksums: self.backup_disable_checksums,
        }
    }

    pub(crate) fn open(&self, url: &str) -> synod_archive::Result<Repository> {
        // Shows the warnings about foreign objects, and the progress of a long listing. It fails only if logging has started already.
        drop(start_logging(LogFormat::Text, "synod_archive=warn,synod::progress=info"));
        self.location(url).open_with(RetryPolicy::Command)
    }
}

/// A member's continuous backup.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Backup")]
pub(crate) struct BackupOptions {
    /// Archive the log continuously to s3://BUCKET/PATH, gs://, az:// or a directory (docs/reference/backup.md). Give all members
    /// the same.
    #[arg(long, env = "SYNOD_BACKUP", value_name = "URL")]
    backup: Option<String>,
    /// How long the archive may lack an entry, from 100ms to 1h. Default: 5s.
    #[arg(long, env = "SYNOD_BACKUP_INTERVAL", requires = "backup", value_name = "DURATION", value_parser = crate::units::parse_duration)]
    backup_interval: Option<Duration>,
    /// How far back the log stays restorable, such as 30d. Default: for ever.
    #[arg(long, env = "SYNOD_BACKUP_KEEP", requires = "backup", value_name = "DURATION", value_parser = crate::units::parse_duration)]
    backup_keep: Option<Duration>,
    /// If the archive is behind and the disk is low, trim the log anyway, which leaves a gap in the archive. By default the
    /// log waits for the archive, and rejects appends when the disk is full.
    #[arg(long, env = "SYNOD_BACKUP_SKIP_WHEN_BEHIND", requires = "backup")]
    backup_skip_when_behind: bool,
    #[command(flatten)]
    store: StoreOptions,
}

impl BackupOptions {
    /// The settings, if a backup was requested.
    pub(crate) fn config(&self) -> synod_archive::Result<Option<BackupConfig>> {
        let Some(url) = &self.backup else {
            let unused = synod_archive::Error::config("--backup", "the options of the object store need it");
            return if self.store.location("") == Location::default() { Ok(None) } else { Err(unused) };
        };
        let default = BackupConfig::default();
        let config = BackupConfig {
            location: self.store.location(url),
            interval: self.backup_interval.unwrap_or(default.interval),
            keep: self.backup_keep,
            when_behind: if self.backup_skip_when_behind { WhenBehind::Skip } else { WhenBehind::Hold },
            ..default
        };
        config.validate()?;
        match config.location.open() {
            // These are in files, which the member reads again and reports in its status. The log must serve meanwhile.
            Err(error) if ["credentials", "ca", "encryption"].contains(&error.field()) => {}
            opened => drop(opened?),
        }
        Ok(Some(config))
    }

    /// The environment that gives a member of a dev cluster the same options.
    pub(crate) fn member_environment(&self) -> impl Iterator<Item = (String, OsString)> {
        let (text, path) = (
            |text: &Option<String>| text.clone().map(OsString::from),
            |path: &Option<PathBuf>| path.clone().map(OsString::from),
        );
        let variables = [
            ("", text(&self.backup)),
            (
                "_INTERVAL",
                text(&self.backup_interval.map(|interval| humantime::format_duration(interval).to_string())),
            ),
            ("_KEEP", text(&self.backup_keep.map(|keep| humantime::format_duration(keep).to_string()))),
            ("_SKIP_WHEN_BEHIND", self.backup_skip_when_behind.then(|| "true".into())),
            ("_ENDPOINT", text(&self.store.backup_endpoint)),
            ("_REGION", text(&self.store.backup_region)),
            ("_CA_FILE", path(&self.store.backup_ca_file)),
            ("_CREDENTIALS_DIR", path(&self.store.backup_credentials_dir)),
            ("_KEYS_DIR", path(&self.store.backup_keys_dir)),
            ("_VIRTUAL_HOSTED", self.store.backup_virtual_hosted.then(|| "true".into())),
            ("_KMS_KEY_ID", text(&self.store.backup_kms_key_id)),
            ("_DISABLE_CHECKSUMS", self.store.backup_disable_checksums.then(|| "true".into())),
        ];
        variables.into_iter().filter_map(|(suffix, value)| Some((format!("SYNOD_BACKUP{suffix}"), value?)))
    }
}
