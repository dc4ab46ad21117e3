//! Where archives are, and the files that give access to them.

use crate::error::{Error, Result};
use crate::objects::keys::Keys;
use crate::provider::directory::Directory;
use crate::provider::http_client::Connector;
use crate::provider::settings::{check_azure, check_endpoint, check_gcs, check_s3};
use crate::store::archive::Repository;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::path::Path as ObjectPath;
use object_store::{BackoffConfig, ObjectStore, RetryConfig};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};
use std::time::Duration;
use synod_input::text;
use xxhash_rust::xxh3::xxh3_64;

/// The files of a credentials directory that are used. Others could redirect requests or name local files.
const CREDENTIALS: [&str; 7] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "GOOGLE_SERVICE_ACCOUNT_KEY",
    "AZURE_STORAGE_ACCOUNT_NAME",
    "AZURE_STORAGE_ACCOUNT_KEY",
    "AZURE_STORAGE_SAS_KEY",
];

/// Longest URL with its name, in bytes: the longest key of S3, GCS and Azure.
const MAX_URL_BYTES: usize = 1_024;

/// For how long a request is repeated while the store is overloaded or does not respond.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryPolicy {
    /// Twice, because the caller repeats its short step itself, and reports the error meanwhile.
    Step,
    /// For a member's work of many requests, such as a restore: long enough for one stalled request, and short enough for its
    /// status to show an outage.
    Task,
    /// For a command, which has nobody to start it again: as long as the library's default.
    Command,
}

impl RetryPolicy {
    fn retry_config(self) -> RetryConfig {
        let default = RetryConfig::default();
        // The library's own pauses hardly grow, so that its ten retries may be over after one second.
        let backoff =
            BackoffConfig { base: 4.0, max_backoff: Duration::from_secs(5), ..BackoffConfig::default() };
        let persistent = RetryConfig { backoff, max_retries: usize::MAX, ..default.clone() };
        match self {
            RetryPolicy::Step => {
                RetryConfig { max_retries: 2, retry_timeout: Duration::from_secs(10), ..default }
            }
            RetryPolicy::Task => RetryConfig { retry_timeout: Duration::from_secs(25), ..persistent },
            RetryPolicy::Command => persistent,
        }
    }
}

/// A directory of archives, one for each cluster id that a log has had.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Location {
    /// `s3://BUCKET/PATH`, `gs://BUCKET/PATH`, `az://CONTAINER/PATH`, `file:///PATH`, or the path of a directory.
    pub url: String,
    /// The directory below the URL; may be empty.
    #[serde(default)]
    pub name: String,
    /// The URL of a compatible server, instead of the provider's own.
    pub endpoint: Option<String>,
    /// The region of an S3 bucket.
    pub region: Option<String>,
    /// A PEM file with CAs to trust in addition to the public ones.
    pub ca_file: Option<PathBuf>,
    /// A directory with a file for each credential; `None`: the environment.
    pub credentials_dir: Option<PathBuf>,
    /// A directory of keys, as [`Keys::parse`] reads them; `None`: no encryption.
    pub keys_dir: Option<PathBuf>,
    /// S3: whether to address the bucket as `BUCKET.HOST` instead of `HOST/BUCKET`.
    #[serde(default)]
    pub virtual_hosted: bool,
    /// S3: the KMS key for server-side encryption (SSE-KMS); `None`: the bucket's default.
    pub kms_key_id: Option<String>,
    /// S3: whether to omit the checksum header of uploads, which a bucket with Object Lock requires.
    #[serde(default)]
    pub disable_checksums: bool,
}

/// The contents of a location's files.
struct Secrets {
    credentials: BTreeMap<String, String>,
    ca: Option<String>,
    keys: Keys,
}

fn unreadable(field: &'static str, path: &Path, error: &std::io::Error) -> Error {
    Error::config(field, format!("{} cannot be read: {error}", path.display()))
}

/// Reads the files of a directory by name, without the hidden ones, which a Secret's volume has.
fn read_dir(
    field: &'static str,
    dir: &Path,
    is_wanted: fn(&str) -> bool,
) -> Result<BTreeMap<String, String>> {
    let mut files = BTreeMap::new();
    for entry in std::fs::read_dir(dir).map_err(|error| unreadable(field, dir, &error))? {
        let name =
            entry.map_err(|error| unreadable(field, dir, &error))?.file_name().to_string_lossy().into_owned();
        if !name.starts_with('.') && is_wanted(&name) {
            let path = dir.join(&name);
            let content = text::read_file(&path).map_err(|error| unreadable(field, &path, &error))?;
            files.insert(name, content.trim().to_owned());
        }
    }
    Ok(files)
}

impl Location {
    /// Identifies the archive of `cluster` at this location, for the trim hold. Credentials and keys are no part of it.
    pub fn destination(&self, cluster: synod_paxos::ClusterId) -> u64 {
        let (url, endpoint) = (self.url.trim_end_matches('/'), self.endpoint.as_deref().unwrap_or_default());
        xxh3_64(format!("{endpoint} {url} {} {cluster}", self.name).as_bytes())
    }

    fn read_secrets(&self) -> Result<Secrets> {
        let mut credentials = BTreeMap::new();
        if let Some(dir) = &self.credentials_dir {
            credentials = read_dir("credentials", dir, |name| CREDENTIALS.contains(&name))?;
            if credentials.is_empty() {
                let message = format!("{} has none of the files {}", dir.display(), CREDENTIALS.join(", "));
                return Err(Error::config("credentials", message));
            }
        }
        let ca = match &self.ca_file {
            Some(path) => Some(text::read_pem_file(path).map_err(|error| unreadable("ca", path, &error))?),
            None => None,
        };
        let keys = match &self.keys_dir {
            Some(dir) => Keys::parse(read_dir("encryption", dir, |_| true)?)?,
            None => Keys::default(),
        };
        Ok(Secrets { credentials, ca, keys })
    }

    /// Reads the location's files and prepares a client. Sends no request.
    ///
    /// # Errors
    /// [`Error::Config`] if a setting or a file cannot be used.
    pub fn open(&self) -> Result<Repository> {
        self.open_with(RetryPolicy::Step)
    }

    /// Like [`Location::open`], for work that a short failure of the store must not end.
    ///
    /// # Errors
    /// [`Error::Config`] if a setting or a file cannot be used.
    pub fn open_with(&self, retries: RetryPolicy) -> Result<Repository> {
        let secrets = self.read_secrets()?;
        let (store, path) = self.connect(&secrets, retries)?;
        let path = format!("{}/{}", path.trim_matches('/'), self.name.trim_matches('/'));
        let prefix =
            ObjectPath::parse(path.trim_matches('/')).map_err(|error| Error::config("url", error))?;
        let mut repository = Repository::new(store, prefix, secrets.keys.clone());
        repository.label =
            format!("{}/{}", self.url.trim_end_matches('/'), self.name).trim_end_matches('/').to_owned();
        repository.redactions =
            secrets.credentials.values().filter(|value| value.len() >= 8).cloned().collect();
        repository.endpoint.clone_from(&self.endpoint);
        repository.fingerprint = secrets.fingerprint();
        repository.is_file_system = self.scheme_and_rest().0 == "file";
        Ok(repository)
    }

    /// Whether the files have changed since `repository` was opened, or can no longer be used.
    pub fn has_changed(&self, repository: &Repository) -> bool {
        !self.read_secrets().is_ok_and(|secrets| secrets.fingerprint() == repository.fingerprint)
    }

    /// Rejects a mistyped URL, which would put the archive on this machine's own disk.
    fn check_directory(&self, path: &str) -> Result<()> {
        let first = path.split('/').next().unwrap_or_default();
        // For example `s3:/bucket`, `~/backups` and `file://backups`.
        let has_host = self.url.contains("://") && !first.is_empty();
        if first.contains(':') || first.starts_with('~') || has_host {
            return Err(Error::config(
                "url",
                "write it as s3://BUCKET/PATH, file:///PATH or the path of a directory",
            ));
        }
        if self.endpoint.is_some() || self.region.is_some() {
            return Err(Error::config(
                "url",
                "it names a directory, which has no endpoint or region: begin it with s3://",
            ));
        }
        Ok(())
    }

    /// Splits the URL at `://`. A plain path has the scheme `file`.
    fn scheme_and_rest(&self) -> (&str, &str) {
        self.url.split_once("://").unwrap_or(("file", &self.url))
    }

    /// Returns the store, and the path within it.
    fn connect(&self, secrets: &Secrets, retries: RetryPolicy) -> Result<(Arc<dyn ObjectStore>, String)> {
        let (scheme, rest) = self.scheme_and_rest();
        if scheme != "s3" && (self.virtual_hosted || self.kms_key_id.is_some() || self.disable_checksums) {
            return Err(Error::config(
                "url",
                "virtual-hosted addressing, a KMS key and disabled checksums need s3://",
            ));
        }
        if scheme == "file" {
            self.check_directory(rest)?;
            let path = std::path::absolute(rest).map_err(|error| Error::config("url", error))?;
            return Ok((Arc::new(Directory::new()), resolve_dots(&path)));
        }
        let (bucket, path) = rest.split_once('/').unwrap_or((rest, ""));
        let is_name = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        if bucket.is_empty() || !bucket.bytes().all(is_name) || path.contains(['?', '#']) {
            return Err(Error::config("url", "write it as s3://BUCKET/PATH, without credentials or a query"));
        }
        if self.url.len() + self.name.len() > MAX_URL_BYTES {
            return Err(Error::config("url", format!("it is longer than {MAX_URL_BYTES} bytes")));
        }
        if let Some(endpoint) = &self.endpoint {
            check_endpoint(endpoint)?;
        }
        Ok((self.connect_provider(scheme, bucket, secrets, retries)?, path.to_owned()))
    }

    fn connect_provider(
        &self,
        scheme: &str,
        bucket: &str,
        secrets: &Secrets,
        retries: RetryPolicy,
    ) -> Result<Arc<dyn ObjectStore>> {
        let (http, retry) = (Connector::new(secrets.ca.as_deref())?, retries.retry_config());
        // Azure's workload identity supplies everything but the account, whose name alone is no credential.
        let uses_environment =
            secrets.credentials.keys().all(|name| scheme == "az" && name == "AZURE_STORAGE_ACCOUNT_NAME");
        macro_rules! builder {
            ($builder:ident) => {{
                let mut builder = if uses_environment { $builder::from_env() } else { $builder::new() };
                for (name, value) in &secrets.credentials {
                    // The credentials of other providers do not parse.
                    if let Ok(key) = name.to_lowercase().parse() {
                        builder = builder.with_config(key, value);
                    }
                }
                builder.with_http_connector(http).with_retry(retry)
            }};
        }
        // The library's message may quote a malformed credential.
        let invalid =
            |_| Error::config("credentials", format!("they are incomplete or malformed for {scheme}://"));
        Ok(match scheme {
            "s3" => {
                let builder = self.configure_s3(builder!(AmazonS3Builder), bucket)?;
                warn_about_profile(&builder);
                Arc::new(builder.build().map_err(invalid)?)
            }
            "gs" if self.endpoint.is_some() => {
                return Err(Error::config("endpoint", "gs:// takes none; use s3:// for a compatible server"));
            }
            "gs" => {
                let builder = builder!(GoogleCloudStorageBuilder).with_bucket_name(bucket);
                check_gcs(&builder)?;
                Arc::new(builder.build().map_err(invalid)?)
            }
            "az" => {
                let mut builder = builder!(MicrosoftAzureBuilder).with_container_name(bucket);
                if let Some(endpoint) = &self.endpoint {
                    // With AZURE_STORAGE_USE_EMULATOR, the library would ignore the endpoint.
                    builder = builder.with_endpoint(endpoint.clone()).with_use_emulator(false);
                }
                check_azure(&builder)?;
                Arc::new(builder.build().map_err(invalid)?)
            }
            _ => return Err(Error::config("url", "it must begin with s3://, gs://, az:// or file://")),
        })
    }

    fn configure_s3(&self, builder: AmazonS3Builder, bucket: &str) -> Result<AmazonS3Builder> {
        let mut builder = builder.with_bucket_name(bucket).with_disable_bulk_delete(true);
        if let Some(endpoint) = &self.endpoint {
            // The library prefers the second key, which it takes from AWS_ENDPOINT_URL_S3.
            builder = builder.with_endpoint(endpoint).with_config(AmazonS3ConfigKey::S3Endpoint, endpoint);
        }
        if let Some(region) = &self.region {
            builder = builder.with_region(region);
        }
        check_s3(&builder)?;
        if !self.disable_checksums {
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        if let Some(key) = &self.kms_key_id {
            if key.is_empty() || !key.bytes().all(|byte| byte.is_ascii_graphic()) {
                return Err(Error::config("kmsKeyId", "give the id, alias or ARN of a KMS key"));
            }
            builder = builder.with_sse_kms_encryption(key);
        }
        if self.virtual_hosted {
            // The library adds the bucket only to the host names of AWS, and panics if the result is invalid.
            virtual_host("https://s3.amazonaws.com", bucket)?;
            builder = builder.with_virtual_hosted_style_request(true);
            for key in [AmazonS3ConfigKey::Endpoint, AmazonS3ConfigKey::S3Endpoint] {
                if let Some(endpoint) = builder.get_config_value(&key) {
                    builder = builder.with_config(key, virtual_host(&endpoint, bucket)?);
                }
            }
        }
        Ok(builder)
    }
}

/// The endpoint with the bucket before its host name.
fn virtual_host(endpoint: &str, bucket: &str) -> Result<String> {
    let hosted = endpoint.trim_end_matches('/').replacen("://", &format!("://{bucket}."), 1);
    check_endpoint(&hosted).map(|()| hosted).map_err(|_| {
        Error::config(
            "endpoint",
            "with virtual-hosted addressing, BUCKET.HOST must be a DNS name: use no IP address",
        )
    })
}

/// The library reads no configuration files of AWS, and would silently use the machine's identity instead.
fn warn_about_profile(builder: &AmazonS3Builder) {
    static WARNING: Once = Once::new();
    if std::env::var_os("AWS_PROFILE").is_some()
        && builder.get_config_value(&AmazonS3ConfigKey::AccessKeyId).is_none()
    {
        WARNING.call_once(|| {
            tracing::warn!(
                "AWS_PROFILE is ignored: to use that profile, first run `eval \"$(aws configure export-credentials --format env)\"`"
            );
        });
    }
}

impl Secrets {
    fn fingerprint(&self) -> Vec<u8> {
        let text = format!("{:?} {:?} {:?}", self.credentials, self.ca, self.keys.material());
        ring::digest::digest(&ring::digest::SHA256, text.as_bytes()).as_ref().to_vec()
    }
}

/// An absolute path without `..`, which the paths of objects may not contain.
fn resolve_dots(path: &Path) -> String {
    // Only an existing path can be resolved, and the first upload may still have to create the directory.
    for ancestor in path.ancestors() {
        if let Ok(existing) = ancestor.canonicalize()
            && let Ok(rest) = path.strip_prefix(ancestor)
        {
            return existing.join(rest).to_string_lossy().into_owned();
        }
    }
    path.to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn virtual_hosted_addressing_puts_the_bucket_before_the_host() {
        let configure = |endpoint: &str| {
            let location =
                Location { endpoint: Some(endpoint.to_owned()), virtual_hosted: true, ..Location::default() };
            location.configure_s3(AmazonS3Builder::new(), "backups")
        };
        let builder = configure("https://s3.example.com:9000/").unwrap();
        let value = |key| builder.get_config_value(&key).unwrap();
        assert_eq!(value(AmazonS3ConfigKey::Endpoint), "https://backups.s3.example.com:9000");
        assert_eq!(value(AmazonS3ConfigKey::VirtualHostedStyleRequest), "true");
        for address in ["http://127.0.0.1:9000", "http://[::1]:9000"] {
            assert_eq!(configure(address).unwrap_err().field(), "endpoint");
        }
    }

    #[test]
    fn malformed_credentials_of_each_provider_are_named_and_not_quoted() {
        let long = "stray".repeat(20_000);
        for (url, name, value) in [
            ("az://c", "AZURE_STORAGE_ACCOUNT_NAME", "account\nstray"),
            ("az://c", "AZURE_STORAGE_ACCOUNT_NAME", "stray/../x"),
            ("az://c", "AZURE_STORAGE_SAS_KEY", &long),
            ("az://c", "AZURE_STORAGE_ACCOUNT_KEY", "stray!"),
            ("s3://b", "AWS_ACCESS_KEY_ID", "key\nstray"),
            ("s3://b", "AWS_SESSION_TOKEN", "stray\u{e4}"),
            ("gs://b", "GOOGLE_SERVICE_ACCOUNT_KEY", r#"{"gcs_base_url": "stray"}"#),
        ] {
            let dir = tempfile::tempdir().unwrap();
            std::fs::write(dir.path().join(name), value).unwrap();
            let location =
                Location { url: url.into(), credentials_dir: Some(dir.path().into()), ..Location::default() };
            let error = location.open().unwrap_err();
            assert_eq!(error.field(), "credentials");
            assert!(error.to_string().contains(name) && !error.to_string().contains("stray"), "{error}");
        }
    }

    #[test]
    fn a_kms_key_is_never_ignored() {
        for (url, key, field) in
            [("/backups", "key", "url"), ("gs://b", "key", "url"), ("s3://b", "a\nb", "kmsKeyId")]
        {
            let location = Location { url: url.into(), kms_key_id: Some(key.into()), ..Location::default() };
            assert_eq!(location.open().unwrap_err().field(), field);
        }
    }
}
