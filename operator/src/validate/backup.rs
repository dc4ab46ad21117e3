//! Validates `spec.backup` and `spec.restoreFrom`. A mistake never stops a running backup or shortens what it keeps, and no
//! log is created while there is one.

use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use synod_types::settings::MAX_DURATION;

use super::{Invalid, parse_age};
use crate::crd::{
    Backup, IfEmpty, PaxosCluster, PaxosClusterSpec, RestoreFrom, StoreAccess, Until, WhenBehind,
    default_interval,
};
use crate::model::backup::{ArchiveLocation, ForcedTakeover, RestoreTarget};
use crate::model::names::{ANNOTATION_SUCCESSOR, ClusterId, ClusterName};

/// The valid part of `spec.backup`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupPolicy {
    /// Where the members upload.
    pub location: ArchiveLocation,
    /// Longest wait before an upload, in milliseconds.
    pub interval_ms: u64,
    /// How far back the log stays restorable, in hours; `None` if nothing expires.
    pub keep_hours: Option<u32>,
    /// What happens while the archive is behind.
    pub when_behind: WhenBehind,
}

/// The takeover that `kubectl synod admin promote --force` has recorded on its source.
pub(super) fn resolve_takeover(cluster: &PaxosCluster) -> Option<ForcedTakeover> {
    ForcedTakeover::parse(cluster.metadata.annotations.as_ref()?.get(ANNOTATION_SUCCESSOR)?)
}

/// `spec.restoreFrom`, with its defaults filled in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreSource {
    /// The source's archives.
    pub location: ArchiveLocation,
    /// The one to read.
    pub cluster: Option<ClusterId>,
    /// `None` for the end of the archive.
    pub until: Option<RestoreTarget>,
    /// Whether to follow the archive without creating a log.
    pub standby: bool,
    /// The branch to read, if the archive has forked.
    pub branch: Option<String>,
    /// What happens if there is no archive.
    pub if_empty: IfEmpty,
}

/// The backup of a cluster, if it has one. Each mistake is passed to `report`, and replaced by the default.
pub(super) fn resolve_backup(
    spec: &PaxosClusterSpec,
    name: &ClusterName,
    mut report: impl FnMut(Invalid),
) -> Option<BackupPolicy> {
    let Backup { url, name: _, access, interval, keep, when_behind } = spec.backup.as_ref()?;
    let interval_ms = parse_age(interval).filter(|ms| (100..=3_600_000).contains(ms)).or_else(|| {
        report(malformed("backup.interval", interval, "it must be a duration from 100ms to 1h, such as 5s"));
        parse_age(&default_interval())
    })?;
    let keep_hours = keep.as_deref().and_then(|text| {
        parse_hours(text).or_else(|| {
            report(malformed("backup.keep", text, "it must be a duration from 1h to 100 years, such as 30d"));
            None
        })
    });
    let location = location(url, format!("{}/{}", name.namespace, archive_name(spec, name)), access.clone());
    Some(BackupPolicy { location, interval_ms, keep_hours, when_behind: *when_behind })
}

/// The name under which a cluster archives its log.
fn archive_name<'a>(spec: &'a PaxosClusterSpec, own: &'a ClusterName) -> &'a str {
    spec.backup.as_ref().and_then(|backup| backup.name.as_deref()).unwrap_or(&own.name)
}

/// The source of a cluster's log, if the spec names one.
pub(super) fn resolve_restore(
    spec: &PaxosClusterSpec,
    own: &ClusterName,
) -> Result<Option<RestoreSource>, Invalid> {
    let Some(from) = &spec.restore_from else { return Ok(None) };
    let RestoreFrom { name, namespace, url, access, cluster_id, until, standby, branch, if_empty } = from;
    let name = name.as_deref().unwrap_or(archive_name(spec, own));
    let name = format!("{}/{name}", namespace.as_ref().unwrap_or(&own.namespace));
    let location = match (url, &spec.backup) {
        (Some(url), _) => location(url, name, access.clone()),
        (None, Some(backup)) => location(&backup.url, name, inherit(access.clone(), backup.access.clone())),
        (None, None) => return Err(Invalid::NoRestoreUrl),
    };
    let cluster = cluster_id.as_deref().map(|id| {
        id.parse()
            .map_err(|_| malformed("restoreFrom.clusterId", id, "it must be the UUID of the source's log"))
    });
    Ok(Some(RestoreSource {
        location,
        cluster: cluster.transpose()?,
        until: until.as_ref().map(target).transpose()?,
        standby: *standby,
        branch: branch.clone(),
        if_empty: *if_empty,
    }))
}

/// The Secrets with credentials and encryption keys, which only the sidecar may read.
pub(super) fn confidential_secrets(spec: &PaxosClusterSpec) -> Vec<String> {
    let stores = spec.backup.iter().map(|b| &b.access).chain(spec.restore_from.iter().map(|r| &r.access));
    let secrets = stores.flat_map(|access| access.credentials.iter().chain(&access.encryption));
    secrets.map(|secret| secret.secret_name.clone()).collect()
}

fn location(url: &str, name: String, access: StoreAccess) -> ArchiveLocation {
    ArchiveLocation { url: url.trim_end_matches('/').to_owned(), name, access }
}

fn inherit(own: StoreAccess, defaults: StoreAccess) -> StoreAccess {
    StoreAccess {
        endpoint: own.endpoint.or(defaults.endpoint),
        region: own.region.or(defaults.region),
        virtual_hosted: own.virtual_hosted.or(defaults.virtual_hosted),
        kms_key_id: own.kms_key_id.or(defaults.kms_key_id),
        disable_checksums: own.disable_checksums.or(defaults.disable_checksums),
        ca: own.ca.or(defaults.ca),
        credentials: own.credentials.or(defaults.credentials),
        encryption: own.encryption.or(defaults.encryption),
    }
}

fn target(until: &Until) -> Result<RestoreTarget, Invalid> {
    match (until.index, &until.time) {
        (Some(index), None) => u64::try_from(index)
            .map(RestoreTarget::Index)
            .map_err(|_| malformed("restoreFrom.until.index", &index.to_string(), "it must be 0 or more")),
        (None, Some(text)) => {
            let micros =
                text.parse::<Timestamp>().ok().and_then(|at| u64::try_from(at.as_microsecond()).ok());
            let hint = "it must be a time after 1970 with its offset, such as 2026-12-24T14:00:00Z";
            micros.map(RestoreTarget::Time).ok_or_else(|| malformed("restoreFrom.until.time", text, hint))
        }
        _ => Err(malformed("restoreFrom.until", "ambiguous", "it needs either index or time")),
    }
}

/// Parses a duration of at least an hour, and rounds it up to whole hours.
fn parse_hours(text: &str) -> Option<u32> {
    const HOUR: Duration = Duration::from_hours(1);
    let duration =
        synod_input::parse_duration(text).ok().filter(|span| (HOUR..=MAX_DURATION).contains(span))?;
    duration.as_millis().div_ceil(HOUR.as_millis()).try_into().ok()
}

fn malformed(field: &'static str, value: &str, hint: &'static str) -> Invalid {
    Invalid::Malformed { field, value: value.to_owned(), hint }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::model::backup::{RestoreTarget, SecretPurpose};
    use crate::plan::tests::fixture::desired;
    use crate::validate::{Desired, Part};

    fn check(spec: Value) -> Desired {
        desired(3, |s| *s = serde_json::from_value(spec).unwrap())
    }

    #[test]
    fn source_inherits_the_store_only_without_a_url_of_its_own() {
        let backup =
            json!({ "url": "s3://b/p/", "endpoint": "http://s3", "credentials": { "secretName": "s3" } });
        let source = |from: Value| check(json!({ "backup": backup, "restoreFrom": from })).restore.unwrap();
        let inherited = source(json!({ "encryption": { "secretName": "old" } })).location;
        assert_eq!(inherited.to_string(), "s3://b/p/ns/demo");
        assert_eq!(inherited.path(SecretPurpose::Credentials).unwrap(), "/etc/synod/backup/credentials/s3");
        assert_eq!(inherited.path(SecretPurpose::Keys).unwrap(), "/etc/synod/backup/keys/old");
        let other = source(json!({ "url": "gs://c", "namespace": "prod", "name": "shop" })).location;
        assert_eq!((other.to_string(), other.access), ("gs://c/prod/shop".into(), Default::default()));
    }

    #[test]
    fn invalid_durations_neither_stop_the_backup_nor_expire_anything() {
        let valid = check(json!({ "backup": { "url": "s3://b", "keep": "30d" } })).backup.unwrap();
        assert_eq!((valid.interval_ms, valid.keep_hours), (5_000, Some(720)));
        let desired = check(json!({ "backup": { "url": "s3://b", "interval": "1ms", "keep": "0d" } }));
        assert_eq!(desired.errors.iter().filter(|error| error.part == Part::Backup).count(), 2);
        assert_eq!(desired.backup.map(|b| (b.interval_ms, b.keep_hours)), Some((5_000, None)));
    }

    #[test]
    fn durations_have_the_grammar_of_the_command_line() {
        let grants = json!([{ "name": "a", "allow": ["read"], "quota": { "retentionHold": "1w" } }]);
        let desired = check(json!({
            "backup": { "url": "s3://b", "interval": "1m30s", "keep": "2w" },
            "election": { "heartbeat": "0.5s", "timeout": "1m" },
            "retention": { "maxAge": "1h 30m", "gracePeriod": "2 days" },
            "access": { "caRotationDelay": "1d", "grants": grants },
        }));
        assert!(desired.errors.is_empty(), "{:?}", desired.errors);
        assert_eq!(desired.backup.map(|b| (b.interval_ms, b.keep_hours)), Some((90_000, Some(336))));
        assert_eq!((desired.settings.heartbeat_ms, desired.settings.election_timeout_ms), (500, 60_000));
        assert_eq!(desired.settings.retention.age_ms, Some(5_400_000));
        assert_eq!(desired.access.unwrap().ca_rotation_delay_seconds, 86_400);
    }

    #[test]
    fn values_that_the_schema_cannot_check_are_reported() {
        let grants = json!([{ "name": "a", "allow": ["read"], "quota": { "retentionHold": "5min" } }]);
        for (spec, expected) in [
            (json!({ "backup": { "url": "s3://b", "keep": "30min" } }), "backup.keep"),
            (json!({ "election": { "heartbeat": "100ms", "timeout": "2min" } }), "election.timeout"),
            (json!({ "access": { "caRotationDelay": "31d" } }), "caRotationDelay"),
            (json!({ "access": { "grants": grants } }), "retentionHold"),
            (json!({ "retention": { "maxBytes": "500m" } }), "thousandths"),
        ] {
            let errors = Vec::from_iter(check(spec).errors.iter().map(|error| error.why.to_string()));
            assert!(matches!(&errors[..], [error] if error.contains(expected)), "{expected}: {errors:?}");
        }
    }

    #[test]
    fn restore_target_is_exact_or_invalid() {
        let until = |until: Value| check(json!({ "restoreFrom": { "url": "s3://b", "until": until } }));
        let time = until(json!({ "time": "1970-01-01T01:00:01.000002+01:00" }));
        assert_eq!(time.restore.unwrap().until, Some(RestoreTarget::Time(1_000_002)));
        for bad in [json!({}), json!({ "index": -1 }), json!({ "time": "2026-12-24T14:00:00" })] {
            assert!(until(bad.clone()).is_invalid(Part::Restore), "{bad}");
        }
        assert!(check(json!({ "restoreFrom": {} })).errors[0].why.to_string().contains("restoreFrom.url"));
    }

    #[test]
    fn only_the_sidecar_reads_the_secrets_of_the_store() {
        let mounts = |field: &str, secret: &str| {
            let volume = json!({ "name": "mine", "secret": { "secretName": "mine" } });
            let store = json!({ "url": "s3://b", field: { "secretName": secret } });
            ["backup", "restoreFrom"].map(|parent| {
                let spec = json!({ parent: store, "template": { "spec": { "volumes": [volume] } } });
                check(spec).is_invalid(Part::Template)
            })
        };
        assert_eq!([mounts("credentials", "mine"), mounts("encryption", "mine")], [[true; 2]; 2]);
        assert_eq!([mounts("ca", "mine"), mounts("credentials", "other")], [[false; 2]; 2]);
        assert_eq!(mounts("credentials", "demo-synod-ca"), [true; 2], "no pod mounts the CA's key");
    }
}
