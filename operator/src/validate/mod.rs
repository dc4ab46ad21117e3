//! Validates a PaxosCluster and converts it to a [`Desired`] that later stages can rely on. Pure.
//!
//! The API server has already checked the schema and its rules. This stage checks what CEL cannot see (raw
//! parts of the template), and what an object may still contain that was stored before a rule existed.

mod access;
mod backup;
mod history;
mod memory;
mod metadata;
mod quantity;
mod retention;
mod sites;
mod template;

use std::time::Duration;

use serde_json::Value;
use synod_types::ElectionSettings;
use synod_types::retention::{Policy, PolicyError};
use synod_types::settings::MAX_DURATION;
use thiserror::Error;

use crate::crd::{
    AutoGrow, BlockedScaleDown, CustomMetadata, PaxosCluster, PaxosClusterSpec, Scrub, Sidecar, TlsMode,
};
use crate::model::backup::ArchiveLocation;
use crate::model::backup::ForcedTakeover;
use crate::model::names::ClusterName;
use crate::model::settings::{Retention, Settings, Tiering};
use crate::model::sites::PodRef;

pub use access::{AccessRules, ResolvedGrant};
pub use backup::{BackupPolicy, RestoreSource};
pub(crate) use memory::DEFAULT_MEMORY_REQUEST_MIB;
pub use quantity::parse_quantity;
pub use sites::{OtherSite, SiteLayout};

/// Smallest volume that holds a log and the disk reserve, in bytes.
const MIN_STORAGE: u64 = 64 << 20;

/// The validated spec.
#[derive(Clone, Debug, PartialEq)]
pub struct Desired {
    /// The cluster's location and names.
    pub name: ClusterName,
    /// The spec as written, but with the backup that a tiered log depends on, or that all sites use.
    pub spec: PaxosClusterSpec,
    /// Desired number of members, 0 to 15, including a spare.
    pub replicas: u32,
    /// Maximum number of voters at this site, including a spare.
    pub max_voters: u32,
    /// The sites of the log; `None` if it has none.
    pub sites: Option<SiteLayout>,
    /// Whether the last member is the spare of a storage migration.
    pub has_spare: bool,
    /// Why `replicas` is higher than in the spec, apart from a spare.
    pub blocked_scale_down: Option<BlockedScaleDown>,
    /// Image of the sidecar.
    pub image: String,
    /// The installation's pull secrets, for pods whose template names none.
    pub default_pull_secrets: Vec<String>,
    /// Size of each volume in bytes.
    pub storage_bytes: u64,
    /// Environment variables of the sidecars from `spec.sidecar` and `spec.resources`.
    pub sidecar: Vec<(&'static str, String)>,
    /// Who has remote access; `None` if the client port is closed.
    pub access: Option<AccessRules>,
    /// The continuous backup; `None` if there is none.
    pub backup: Option<BackupPolicy>,
    /// The annotation `synod.dev/successor`.
    pub takeover: Option<ForcedTakeover>,
    /// The archive from which a new log is created; `None` also if `restoreFrom` is invalid.
    pub restore: Option<RestoreSource>,
    /// Automatic volume expansion; `None` if it is off.
    pub auto_grow: Option<AutoGrowRule>,
    /// The desired settings of the log.
    pub settings: Settings,
    /// The desired retention rules.
    pub policy: Policy,
    /// The desired tiering settings; `None` if they are invalid.
    pub tiering: Option<Tiering>,
    /// Seconds a step may take before the cluster is reported as stalled.
    pub deadline_seconds: i64,
    /// How long the node of a bound volume must have been gone before its member is
    /// replaced, in milliseconds.
    pub replace_after_ms: u64,
    /// The valid labels and annotations for every object.
    pub metadata: CustomMetadata,
    /// Those for the PVCs, including the common ones.
    pub pvc_metadata: CustomMetadata,
    /// Whether the StatefulSet is an orphan from this namespace. If so, orphans that record no namespace are adopted too.
    pub has_orphaned_set: bool,
    /// Whether the spec adds or removes a claim of the application, so that its pod template is only for the next StatefulSet.
    pub awaits_claims: bool,
    /// Whether the PaxosCluster and its objects were read by an earlier reconcile. A broken watch would not have reported
    /// a change since then, so a write that is due needs fresh reads first. docs: design/operator-rules.md,
    /// "Idle clusters".
    pub is_cached: bool,
    /// Invalid parts of the spec. They are reported and keep their current state,
    /// while everything else continues.
    pub errors: Vec<SpecError>,
}

/// The thresholds of automatic volume expansion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AutoGrowRule {
    /// Usage in percent that triggers an expansion.
    pub percent: u64,
    /// Maximum size in bytes.
    pub max: u64,
}

/// An invalid part of the spec.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpecError {
    /// The part.
    pub part: Part,
    /// Why, and what to do.
    pub why: Invalid,
}

/// Parts of the spec that can be invalid independently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// `replicas`: the log keeps its redundancy.
    Replicas,
    /// `template`: the pods stay as they are.
    Template,
    /// `election`, `reads`, `retention`: the log's settings stay as they are.
    Settings,
    /// `storage`: no volume is changed, and none is given up.
    Storage,
    /// `tls`.
    Tls,
    /// `access`: the invalid entries are left out.
    Access,
    /// `backup`: an invalid field has its default.
    Backup,
    /// `restoreFrom`: no log is created.
    Restore,
    /// `history`: tiering and the backup that it needs stay as they are.
    History,
    /// `sites`: the list in force stays, and no log is created or joined.
    Sites,
}

impl Desired {
    /// Whether the log has members at other sites, or is to get them.
    pub fn has_other_sites(&self) -> bool {
        self.sites.as_ref().is_some_and(|sites| !sites.others.is_empty())
    }

    /// The name of a pod at any site.
    pub fn pod_name(&self, pod: PodRef) -> String {
        match pod {
            PodRef::Own(ordinal) => self.name.pod(ordinal),
            PodRef::Remote(pod) => {
                let site = self.sites.as_ref().and_then(|sites| sites.others.get(pod.site));
                site.map(|site| site.name.pod(pod.ordinal)).unwrap_or_default()
            }
        }
    }

    /// The pod of this name at any site.
    pub fn find_pod(&self, name: &str) -> Option<PodRef> {
        match self.name.ordinal_of_pod(name) {
            Some(ordinal) => Some(PodRef::Own(ordinal)),
            None => self.sites.as_ref()?.remote_pod(name).map(PodRef::Remote),
        }
    }

    /// Desired number of voters at this site.
    pub fn voters(&self) -> u32 {
        self.replicas.min(self.max_voters)
    }

    /// Desired number of members without a spare.
    pub fn permanent_replicas(&self) -> u32 {
        self.replicas - u32::from(self.has_spare)
    }

    /// The settings of a new log. If there are rules, the default retention is set after them, so that it takes none of their entries.
    pub fn initial_settings(&self) -> Settings {
        let retention =
            if self.policy.rules.is_empty() { self.settings.retention } else { Retention::default() };
        Settings { retention, ..self.settings }
    }

    /// The directories that the members need access to.
    pub fn archive_locations(&self) -> impl Iterator<Item = &ArchiveLocation> {
        let own = self.backup.iter().map(|backup| &backup.location);
        own.chain(self.restore.iter().map(|source| &source.location))
    }

    /// Whether the spec validly asks for tiering.
    pub fn is_tiered(&self) -> bool {
        self.tiering.is_some_and(|tiering| tiering.is_enabled)
    }

    /// The zones in which the leader should run, best first.
    pub fn preferred_zones(&self) -> &[String] {
        self.spec.leader.as_ref().map_or(&[], |leader| &leader.preferred_zones)
    }

    /// Whether this part of the spec is invalid.
    pub fn is_invalid(&self, part: Part) -> bool {
        self.errors.iter().any(|f| f.part == part)
    }

    /// Whether the pods contain containers of the user's.
    pub fn has_application(&self) -> bool {
        let spec = self.spec.template.as_ref().and_then(|t| t.get("spec")).and_then(Value::as_object);
        spec.is_some_and(|spec| objects_in_array(spec, "containers").next().is_some())
    }
}

/// Why a spec is invalid, and what to do.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum Invalid {
    /// The object lacks a field that the API server always sets.
    #[error("the object has no {0}: it does not come from an API server")]
    NoMetadata(&'static str),
    /// A number is out of bounds.
    #[error("spec.{field} is {value}: it must be between {low} and {high}; edit the PaxosCluster")]
    OutOfBounds {
        /// The field.
        field: &'static str,
        /// Its value.
        value: i64,
        /// Smallest value.
        low: i64,
        /// Largest value.
        high: i64,
    },
    /// A text cannot be parsed.
    #[error("spec.{field} is '{value}': {hint}; edit the PaxosCluster")]
    Malformed {
        /// The field.
        field: &'static str,
        /// Its value.
        value: String,
        /// The expected format.
        hint: &'static str,
    },
    /// Election timing that a slow disk or link cannot meet, or that leaves a log without a
    /// leader for too long.
    #[error(
        "spec.election.heartbeat must be at least 20ms, and spec.election.timeout between ten heartbeats and 60s; \
         edit the PaxosCluster"
    )]
    Election,
    /// The template uses something reserved or forbidden.
    #[error("spec.template: {0}")]
    Template(String),
    /// A claim template of the application is invalid, or cannot be added or removed now.
    #[error("spec.volumeClaimTemplates: {0}")]
    Claims(String),
    /// The operator cannot tell whether a person asks for fewer than three members.
    #[error(
        "spec.replicas may be an autoscaler's ({0}): to apply it anyway, set the annotation synod.dev/min-replicas=1"
    )]
    AutoscalersUnknown(String),
    /// A retention rule is invalid.
    #[error("spec.retention.{0}; edit the PaxosCluster")]
    Retention(PolicyError),
    /// A grant is invalid.
    #[error("spec.access: {0}")]
    Access(String),
    /// The sites are invalid.
    #[error("spec.sites: {0}; edit the PaxosCluster")]
    Sites(String),
    /// `restoreFrom` names no store.
    #[error(
        "spec.restoreFrom.url is missing, and there is no spec.backup to take it from; edit the PaxosCluster"
    )]
    NoRestoreUrl,
    /// Tiering without an archive that has every entry.
    #[error("spec.history.tiered needs spec.backup with whenBehind Hold; edit the PaxosCluster")]
    TieredWithoutBackup,
    /// The spec would take away the archive of evicted entries.
    #[error(
        "the backup stays at {url} (status.history.pinnedBackup), which may have the only copy of older entries: {advice}"
    )]
    BackupPinned {
        /// The URL of that backup.
        url: String,
        /// What to do.
        advice: &'static str,
    },
    /// A store's Secret is one of the cluster's own.
    #[error("the Secret {0} holds the cluster's private keys: name another one for the object store")]
    ReservedSecret(String),
    /// `Provided` without a Secret.
    #[error(
        "spec.tls.mode Provided needs spec.tls.secretName; name the Secret that holds the certificates and keys"
    )]
    NoSecret,
}

/// Validates a PaxosCluster. `image` is the default image of the sidecar, `domain` the DNS domain. An error in one part of
/// the spec affects only that part: an invalid template must not keep a lost disk from being replaced.
///
/// # Errors
/// If no part of the spec can be executed; says what to do about it.
pub fn validate(cluster: &PaxosCluster, image: &str, domain: &str) -> Result<Desired, Invalid> {
    let mut spec = cluster.spec.clone();
    let name = cluster_name(cluster, domain)?;
    let replicas = check_range("replicas", spec.replicas.into(), 0, 15)?;
    let max_voters = check_range("maxVoters", spec.max_voters.into(), 1, 15)?;
    let mut errors = Vec::new();
    let mut spec_error = |part, why| errors.push(SpecError { part, why });
    let tiering = history::resolve(&mut spec, &name.name, cluster.status.as_ref(), |why| {
        spec_error(Part::History, why)
    });
    let sites = sites::resolve(&mut spec, &name, cluster.status.as_ref(), |why| spec_error(Part::Sites, why));
    let storage_bytes = storage_bytes(&spec).unwrap_or_else(|why| {
        spec_error(Part::Storage, why);
        0
    });
    let sidecar = sidecar_variables(&spec).unwrap_or_else(|why| {
        spec_error(Part::Template, why);
        Vec::new()
    });
    let auto_grow = auto_grow(&spec).unwrap_or_else(|why| {
        spec_error(Part::Storage, why);
        None
    });
    let replace_after_ms = replace_after(&spec).unwrap_or_else(|why| {
        spec_error(Part::Storage, why);
        u64::MAX
    });
    let (settings, policy) = settings(&spec).unwrap_or_else(|why| {
        spec_error(Part::Settings, why);
        (Settings::default(), Policy::default())
    });
    if spec.tls.mode == TlsMode::Provided && spec.tls.secret_name.is_none() {
        spec_error(Part::Tls, Invalid::NoSecret);
    }
    if let Err(why) = check_template(&spec, &name) {
        spec_error(Part::Template, why);
    }
    let access = access::resolve(&spec, &name.namespace, |why| spec_error(Part::Access, why));
    let backup = backup::resolve_backup(&spec, &name, |why| spec_error(Part::Backup, why));
    let restore = backup::resolve_restore(&spec, &name).map_err(|why| spec_error(Part::Restore, why));
    let (metadata, pvc_metadata) = metadata::resolve(&spec, spec_error);
    Ok(Desired {
        replicas: sites.as_ref().map_or(replicas, |sites| sites.min_replicas.max(replicas)),
        max_voters: sites.as_ref().and_then(|sites| sites.own_voters(&name)).unwrap_or(max_voters),
        sites,
        has_spare: false,
        blocked_scale_down: None,
        image: spec.image.clone().unwrap_or_else(|| image.to_owned()),
        storage_bytes,
        sidecar,
        access,
        backup,
        takeover: backup::resolve_takeover(cluster),
        restore: restore.ok().flatten(),
        auto_grow,
        settings,
        policy,
        tiering,
        deadline_seconds: spec.progress_deadline_seconds,
        replace_after_ms,
        metadata,
        pvc_metadata,
        default_pull_secrets: Vec::new(),
        has_orphaned_set: false,
        awaits_claims: false,
        is_cached: false,
        errors,
        name,
        spec,
    })
}

fn cluster_name(cluster: &PaxosCluster, domain: &str) -> Result<ClusterName, Invalid> {
    let meta = &cluster.metadata;
    Ok(ClusterName::new(
        meta.namespace.as_deref().ok_or(Invalid::NoMetadata("namespace"))?,
        meta.name.as_deref().ok_or(Invalid::NoMetadata("name"))?,
        meta.uid.as_deref().ok_or(Invalid::NoMetadata("uid"))?,
        domain,
    ))
}

fn check_template(spec: &PaxosClusterSpec, name: &ClusterName) -> Result<(), Invalid> {
    let mut secrets = vec![name.tls_secret(), name.ca_secret()];
    secrets.extend(spec.tls.operator_secret_name.clone());
    let of_stores = backup::confidential_secrets(spec);
    if let Some(reserved) = of_stores.iter().find(|secret| secrets.contains(secret)) {
        return Err(Invalid::ReservedSecret(reserved.clone()));
    }
    let claims = template::claim_names(&spec.volume_claim_templates).map_err(Invalid::Claims)?;
    let Some(template) = &spec.template else { return Ok(()) };
    secrets.extend(of_stores.into_iter().chain(spec.tls.secret_name.clone()));
    template::check(template, name, &secrets, &claims).map_err(Invalid::Template)
}

fn storage_bytes(spec: &PaxosClusterSpec) -> Result<u64, Invalid> {
    parse_quantity(&spec.storage.size).filter(|b| *b >= MIN_STORAGE).ok_or_else(|| Invalid::Malformed {
        field: "storage.size",
        value: spec.storage.size.clone(),
        hint: "it must be a quantity of at least 64Mi, such as 10Gi",
    })
}

fn sidecar_variables(spec: &PaxosClusterSpec) -> Result<Vec<(&'static str, String)>, Invalid> {
    let budget = memory::budget_mib(spec.resources.as_ref())?;
    let mut variables = vec![("SYNOD_MEMORY_BUDGET", format!("{budget}MiB"))];
    let Some(Sidecar { log_level, disk_reserve, max_subscriptions, scrub }) = &spec.sidecar else {
        return Ok(variables);
    };
    let Scrub { every, rate } = scrub.clone().unwrap_or_default();
    let number = |field, text: &String, unit: u64, value: Option<u64>, hint| {
        let number = value.map(|value| value / unit).filter(|number| *number > 0);
        let malformed = || Invalid::Malformed { field, value: text.clone(), hint };
        number.map(|number| number.to_string()).ok_or_else(malformed)
    };
    let bytes = "it must be a quantity of at least 1Mi, such as 64Mi";
    if let Some(level) = log_level {
        let audit = if level.contains("synod::audit=") { "" } else { ",synod::audit=info" };
        variables.push(("SYNOD_LOG", format!("{level}{audit}")));
    }
    variables.extend(max_subscriptions.map(|limit| ("SYNOD_MAX_SUBSCRIPTIONS", limit.to_string())));
    if let Some(text) = disk_reserve {
        let sizes = [Some(&spec.storage.size), spec.storage.auto_grow.as_ref().map(|rule| &rule.max)];
        let whole = sizes.into_iter().flatten().filter_map(|size| parse_quantity(size)).max();
        let fits = parse_quantity(text).filter(|reserve| whole.is_none_or(|whole| *reserve < whole));
        let bytes = "it must be a quantity of at least 1Mi, such as 64Mi, and less than the volume's maximum size: with \
                     less free space a member rejects appends";
        let value = number("sidecar.diskReserve", text, 1, fits, bytes)?;
        variables.push(("SYNOD_DISK_RESERVE", value));
    }
    if let Some(text) = &every {
        let hint = "it must be a duration of at least 1s, such as 6h";
        let seconds = number("sidecar.scrub.every", text, 1_000, parse_age(text), hint)?;
        variables.push(("SYNOD_SCRUB_EVERY", format!("{seconds}s")));
    }
    if let Some(text) = &rate {
        let value = number("sidecar.scrub.rate", text, 1 << 20, parse_quantity(text), bytes)?;
        variables.push(("SYNOD_SCRUB_RATE", value));
    }
    Ok(variables)
}

fn auto_grow(spec: &PaxosClusterSpec) -> Result<Option<AutoGrowRule>, Invalid> {
    let Some(AutoGrow { at, max }) = &spec.storage.auto_grow else { return Ok(None) };
    let percent = at.strip_suffix('%').and_then(|n| n.parse().ok()).filter(|n| (50..=95).contains(n));
    let malformed = |field, value: &String, hint| Invalid::Malformed { field, value: value.clone(), hint };
    Ok(Some(AutoGrowRule {
        percent: percent.ok_or_else(|| {
            malformed("storage.autoGrow.at", at, "it must be a whole percentage from 50% to 95%, such as 80%")
        })?,
        max: parse_quantity(max)
            .ok_or_else(|| malformed("storage.autoGrow.max", max, "it must be a quantity, such as 100Gi"))?,
    }))
}

fn settings(spec: &PaxosClusterSpec) -> Result<(Settings, Policy), Invalid> {
    let heartbeat_ms = parse_millis("election.heartbeat", &spec.election.heartbeat)?;
    let election_timeout_ms = parse_millis("election.timeout", &spec.election.timeout)?;
    let [heartbeat, timeout] = [heartbeat_ms, election_timeout_ms].map(|ms| Duration::from_millis(ms.into()));
    ElectionSettings { heartbeat, timeout }.validate().map_err(|_| Invalid::Election)?;
    let settings = Settings {
        heartbeat_ms,
        election_timeout_ms,
        leases: spec.reads.leases,
        clock_drift_percent: parse_percent("reads.maxClockDrift", &spec.reads.max_clock_drift, 20)?,
        retention: retention(spec)?,
        deduplication_window_ms: deduplication_window(spec)?,
    };
    Ok((settings, retention::policy(spec.retention.as_ref()).map_err(Invalid::Retention)?))
}

fn replace_after(spec: &PaxosClusterSpec) -> Result<u64, Invalid> {
    let text = &spec.storage.replace_lost.after;
    parse_age(text).ok_or_else(|| Invalid::Malformed {
        field: "storage.replaceLost.after",
        value: text.clone(),
        hint: "it must be a duration, such as 5m",
    })
}

fn check_range(field: &'static str, value: i64, low: u32, high: u32) -> Result<u32, Invalid> {
    let range = i64::from(low)..=i64::from(high);
    match u32::try_from(value) {
        Ok(v) if range.contains(&value) => Ok(v),
        _ => Err(Invalid::OutOfBounds { field, value, low: low.into(), high: high.into() }),
    }
}

fn parse_percent(field: &'static str, text: &str, high: u32) -> Result<u32, Invalid> {
    let number = text.strip_suffix('%').and_then(|n| n.parse::<u32>().ok());
    number.filter(|n| *n <= high).ok_or(Invalid::Malformed {
        field,
        value: text.to_owned(),
        hint: "it must be a whole percentage from 0% to 20%, such as 5%",
    })
}

fn retention(spec: &PaxosClusterSpec) -> Result<Retention, Invalid> {
    let Some(wanted) = &spec.retention else { return Ok(Retention::default()) };
    let malformed = |field, value: &str, hint| Invalid::Malformed { field, value: value.to_owned(), hint };
    let entries = wanted.max_entries.map(|count| match u64::try_from(count) {
        Ok(count @ 1..) => Ok(count),
        _ => Err(malformed("retention.maxEntries", &count.to_string(), "it must be 1 or more")),
    });
    let bytes = wanted.max_bytes.as_deref().map(|text| {
        let hint =
            "it must be a quantity above zero, such as 5Gi or 500M; the suffix m means thousandths of a byte";
        // As a quantity, `500m` would be a retention of one byte.
        let bytes = parse_quantity(text).filter(|n| *n > 0 && !text.ends_with('m'));
        bytes.ok_or_else(|| malformed("retention.maxBytes", text, hint))
    });
    let age_ms = wanted.max_age.as_deref().map(|text| {
        let hint = "it must be a duration above zero, such as 168h, and at most 876000h";
        let fits = |ms: &u64| *ms > 0 && Duration::from_millis(*ms) <= MAX_DURATION;
        parse_age(text).filter(fits).ok_or_else(|| malformed("retention.maxAge", text, hint))
    });
    Ok(Retention { entries: entries.transpose()?, bytes: bytes.transpose()?, age_ms: age_ms.transpose()? })
}

fn deduplication_window(spec: &PaxosClusterSpec) -> Result<u64, Invalid> {
    let text = spec.retention.as_ref().and_then(|retention| retention.deduplication_window.as_deref());
    let text = text.unwrap_or("10m");
    parse_age(text).filter(|ms| Duration::from_millis(*ms) <= MAX_DURATION).ok_or_else(|| {
        Invalid::Malformed {
            field: "retention.deduplicationWindow",
            value: text.to_owned(),
            hint: "it must be a duration, such as 10m, and at most 876000h",
        }
    })
}

/// Parses a duration and returns milliseconds.
fn parse_age(text: &str) -> Option<u64> {
    synod_input::parse_millis(text).ok()
}

fn parse_millis(field: &'static str, text: &str) -> Result<u32, Invalid> {
    let parsed = parse_age(text).and_then(|millis| u32::try_from(millis).ok());
    parsed.filter(|ms| *ms > 0).ok_or(Invalid::Malformed {
        field,
        value: text.to_owned(),
        hint: "it must be a duration above zero, such as 100ms",
    })
}

pub(crate) fn objects_in_array<'a>(
    parent: &'a serde_json::Map<String, Value>,
    key: &str,
) -> impl Iterator<Item = &'a serde_json::Map<String, Value>> {
    parent.get(key).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_object)
}

pub(crate) fn string_field<'a>(parent: &'a serde_json::Map<String, Value>, key: &str) -> &'a str {
    parent.get(key).and_then(Value::as_str).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(change: impl FnOnce(&mut PaxosClusterSpec)) -> Result<Desired, Invalid> {
        let mut spec = PaxosClusterSpec::default();
        change(&mut spec);
        let mut cluster = PaxosCluster::new("demo", spec);
        cluster.metadata.namespace = Some("ns".into());
        cluster.metadata.uid = Some("u".into());
        let desired = validate(&cluster, "default:1", "cluster.local")?;
        match desired.errors.first() {
            Some(spec_error) => Err(spec_error.why.clone()),
            None => Ok(desired),
        }
    }

    #[test]
    fn defaults_are_valid_and_take_the_operators_image() {
        let desired = check(|_| {}).unwrap();
        assert_eq!((desired.replicas, desired.voters(), desired.image.as_str()), (3, 3, "default:1"));
        let settings = desired.settings;
        assert_eq!((settings.heartbeat_ms, settings.election_timeout_ms), (100, 1000));
        assert!(!settings.leases && settings.retention == Retention::default());
        assert_eq!(settings.clock_drift_percent, 5);
        assert_eq!(desired.storage_bytes, 10 << 30);
    }

    #[test]
    fn bad_numbers_say_what_to_do() {
        for bad in [-1, 16] {
            let why = check(|s| s.replicas = bad).unwrap_err().to_string();
            assert!(why.contains("between 0 and 15"), "{why}");
        }
        assert!(check(|s| s.storage.size = "0".into()).is_err());
        assert!(check(|s| s.storage.size = "10Xi".into()).is_err());
        assert!(check(|s| s.storage.size = "63Mi".into()).is_err());
        assert!(check(|s| s.storage.size = "64Mi".into()).is_ok());
        let grow = |at: &str, max: &str| {
            let rule = AutoGrow { at: at.into(), max: max.into() };
            check(|s| s.storage.auto_grow = Some(rule))
        };
        assert!(grow("80%", "20Gi").is_ok());
        assert!(grow("80", "20Gi").is_err() && grow("49%", "20Gi").is_err() && grow("80%", "much").is_err());
        assert!(check(|s| s.storage.replace_lost.after = "soon".into()).is_err());
        let reserve = |size: &str| {
            let sidecar = Sidecar { disk_reserve: Some(size.into()), ..Sidecar::default() };
            check(|s| s.sidecar = Some(sidecar))
        };
        assert!(
            reserve("9Gi").is_ok() && reserve("10Gi").is_err(),
            "with 10Gi every append would be rejected"
        );
        for (heartbeat, timeout, good) in [
            ("100ms", "999ms", false),
            ("100ms", "1s", true),
            ("19ms", "1s", false),
            ("20ms", "200ms", true),
            ("20ms", "199ms", false),
            ("6s", "60s", true),
            ("6s", "60001ms", false),
        ] {
            let checked =
                check(|s| (s.election.heartbeat, s.election.timeout) = (heartbeat.into(), timeout.into()));
            assert_eq!(checked.err(), (!good).then_some(Invalid::Election), "{heartbeat} {timeout}");
        }
        for bad in ["21%", "5", "-1%", "%"] {
            assert!(check(|s| s.reads.max_clock_drift = bad.into()).is_err(), "{bad}");
        }
        assert_eq!(check(|s| s.tls.mode = TlsMode::Provided), Err(Invalid::NoSecret));
    }

    #[test]
    fn retention_is_read_in_its_units() {
        let wanted = |max_entries, max_bytes: Option<&str>, max_age: Option<&str>| {
            check(|s| {
                s.retention = Some(crate::crd::Retention {
                    max_entries,
                    max_bytes: max_bytes.map(str::to_owned),
                    max_age: max_age.map(str::to_owned),
                    ..Default::default()
                });
            })
        };
        let read = wanted(Some(7), Some("1Ki"), Some("2h")).unwrap().settings.retention;
        assert_eq!(read, Retention { entries: Some(7), bytes: Some(1024), age_ms: Some(7_200_000) });
        for (text, ms) in [("5ms", 5), ("5s", 5_000), ("5m", 300_000)] {
            assert_eq!(wanted(None, None, Some(text)).unwrap().settings.retention.age_ms, Some(ms));
        }
        assert!(wanted(None, None, Some("876000h")).is_ok());
        for bad in [
            wanted(Some(0), None, None),
            wanted(None, Some("0"), None),
            wanted(None, None, Some("0s")),
            wanted(None, None, Some("876001h")),
        ] {
            assert!(bad.unwrap_err().to_string().contains("spec.retention"));
        }
    }

    #[test]
    fn deduplication_window_defaults_to_that_of_the_log() {
        let window = |text: Option<&str>| {
            let retention =
                crate::crd::Retention { deduplication_window: text.map(str::to_owned), ..Default::default() };
            let settings = check(|s| s.retention = Some(retention)).map(|desired| desired.settings);
            settings.map(|settings| Duration::from_millis(settings.deduplication_window_ms))
        };
        assert_eq!(window(None), Ok(synod_types::Settings::default().deduplication_window));
        assert_eq!(window(Some("0s")), Ok(Duration::ZERO));
        assert!(
            window(Some("876001h")).unwrap_err().to_string().contains("spec.retention.deduplicationWindow")
        );
    }

    /// An error in one part keeps no other part from being executed.
    #[test]
    fn error_in_one_part_leaves_the_others_valid() {
        let mut spec = PaxosClusterSpec { replicas: 5, ..PaxosClusterSpec::default() };
        spec.template = serde_json::json!({ "spec": { "hostNetwork": true } }).as_object().cloned();
        spec.election.timeout = "99999s".into();
        spec.storage.size = "1Ki".into();
        let mut cluster = PaxosCluster::new("demo", spec);
        cluster.metadata.namespace = Some("ns".into());
        cluster.metadata.uid = Some("u".into());
        let desired = validate(&cluster, "default:1", "cluster.local").unwrap();
        assert_eq!(desired.replicas, 5);
        let parts: Vec<Part> = desired.errors.iter().map(|f| f.part).collect();
        assert_eq!(parts, [Part::Storage, Part::Settings, Part::Template]);
        assert!(desired.is_invalid(Part::Template) && !desired.is_invalid(Part::Tls));
    }
}
