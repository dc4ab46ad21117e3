//! The access file: issuers and grants, as JSON (docs: reference/remote-access.md, "The access file").
//!
//! Unknown fields are errors: one from a later version may be a restriction, which must not be ignored.

use super::categories::CategoryLimits;
use super::quota::Quota;
use serde::Deserialize;
use std::collections::{BTreeSet, HashSet};
use std::fmt;
use std::path::PathBuf;

/// Largest number of grants.
const MAX_GRANTS: usize = synod_log::limits::GRANTS;
/// Largest number of issuers.
const MAX_ISSUERS: usize = 16;
/// Longest name of a grant, in bytes.
const MAX_NAME_BYTES: usize = synod_log::limits::GRANT_NAME_BYTES;

/// What a grant can allow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, strum::Display)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum Permission {
    /// Entries, checkpoints and the status.
    Read,
    /// Appends and sessions.
    Append,
    /// The grant's own consumers.
    Consume,
    /// Saving checkpoints. It is separate because a checkpoint replaces the application's state and lets the log be trimmed.
    Checkpoint,
    /// Appends of tombstones, which delete or erase streams.
    Delete,
    /// Reads that show the entries of deleted streams until they are removed: those of replicas, and exports.
    Raw,
    /// The grant's own locks.
    Lock,
    /// The grant's own schedules. Their entries need `Append`.
    Schedule,
}

/// An identity: the `sub` of a token, and the name of its issuer in the file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Subject {
    pub(super) issuer: String,
    pub(super) subject: String,
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.issuer.is_empty() {
            true => f.write_str("an anonymous client"),
            false => write!(f, "{:?} of issuer {}", self.subject, self.issuer),
        }
    }
}

/// The permissions of some subjects.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Grant {
    /// Scopes idempotency keys, sessions, consumers and quotas.
    pub name: String,
    pub(super) subjects: Vec<Subject>,
    /// The kinds of request that are permitted.
    pub allow: BTreeSet<Permission>,
    /// Whether `consume` covers every consumer, and not only those named `NAME/...`.
    #[serde(default)]
    pub all_consumers: bool,
    /// The categories that may be read and written.
    #[serde(default)]
    pub categories: CategoryLimits,
    /// The grant's rates and its share of the member's resources.
    #[serde(default)]
    pub quota: Quota,
}

impl Grant {
    pub(super) fn anonymous() -> Grant {
        use Permission::*;
        let allow = [Read, Append, Consume, Checkpoint, Delete, Raw, Lock, Schedule].into();
        Grant {
            name: "anonymous".to_owned(),
            subjects: Vec::new(),
            allow,
            all_consumers: true,
            categories: CategoryLimits::default(),
            quota: Quota::default(),
        }
    }

    /// Whether the consumer with this name belongs to the grant.
    pub fn owns_consumer(&self, name: &str) -> bool {
        self.all_consumers || name.strip_prefix(&self.name).is_some_and(|rest| rest.starts_with('/'))
    }
}

/// A trusted issuer of tokens, and where its keys are.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Issuer {
    /// The name by which grants refer to it.
    pub(super) name: String,
    /// The `iss` of its tokens; by default that of the token in `token_file`.
    pub(super) issuer: Option<String>,
    /// What the `aud` of its tokens must contain; by default the file's `audience`.
    audience: Option<String>,
    /// The HTTPS address of its JWKS. Without this and `jwks_file`, OpenID Connect discovery at `issuer` finds it.
    pub(super) jwks_url: Option<String>,
    /// A file with its JWKS.
    pub(super) jwks_file: Option<PathBuf>,
    /// A file with the CAs of its server. Without this and `ca_bundle`, the public CAs are trusted.
    pub(super) ca_file: Option<PathBuf>,
    /// The same in the access file itself, as PEM.
    pub(super) ca_bundle: Option<String>,
    /// A file with the bearer token for `jwks_url`.
    pub(super) token_file: Option<PathBuf>,
}

impl Issuer {
    pub(super) fn audience_or<'a>(&'a self, default: &'a str) -> &'a str {
        self.audience.as_deref().unwrap_or(default)
    }
}

/// The content of the file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AccessFile {
    /// Any text; the status reports it.
    pub(super) version: String,
    /// What the `aud` of a token must contain.
    pub(super) audience: String,
    pub(super) issuers: Vec<Issuer>,
    pub(super) grants: Vec<Grant>,
}

impl AccessFile {
    /// Parses and validates a file. The error says what to change.
    pub(super) fn parse(bytes: &[u8]) -> Result<AccessFile, String> {
        let file: AccessFile = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
        if file.audience.is_empty()
            || file.issuers.iter().any(|issuer| issuer.audience.as_deref() == Some(""))
        {
            return Err("audience is empty: tokens for any service would be accepted".to_owned());
        }
        if file.grants.len() > MAX_GRANTS || file.issuers.len() > MAX_ISSUERS {
            return Err(format!("at most {MAX_GRANTS} grants and {MAX_ISSUERS} issuers are allowed"));
        }
        let issuers = unique_names("issuer", file.issuers.iter().map(|issuer| issuer.name.as_str()))?;
        unique_names("grant", file.grants.iter().map(|grant| grant.name.as_str()))?;
        let mut claims = HashSet::new();
        for Issuer { name, issuer, jwks_url, token_file, .. } in &file.issuers {
            if issuer.as_ref().is_some_and(|iss| !claims.insert(iss)) {
                return Err(format!("issuer {name} has the `issuer` of another one: keep one of them"));
            }
            if issuer.is_none() && token_file.is_none() {
                return Err(format!("issuer {name} needs `issuer` or `tokenFile`"));
            }
            // A discovery document could otherwise send the token anywhere.
            if token_file.is_some() && jwks_url.is_none() {
                return Err(format!("issuer {name} has `tokenFile`, which needs `jwksUrl`"));
            }
        }
        if let Some(grant) = file.grants.iter().find(|grant| !(1..=100).contains(&grant.quota.rows_percent()))
        {
            return Err(format!("quota.rowsPercent of grant {} must be 1 to 100", grant.name));
        }
        let sees_all = |grant: &Grant| grant.all_consumers || grant.allow.contains(&Permission::Raw);
        if let Some(grant) =
            file.grants.iter().find(|grant| grant.categories.read.is_some() && sees_all(grant))
        {
            return Err(format!(
                "grant {} has `categories.read`, which `raw` and `allConsumers` would bypass: remove them",
                grant.name
            ));
        }
        let mut subjects = HashSet::new();
        for subject in file.grants.iter().flat_map(|grant| &grant.subjects) {
            if !issuers.contains(subject.issuer.as_str()) {
                return Err(format!("issuer {:?} of a grant is not among `issuers`", subject.issuer));
            }
            if !subjects.insert(subject) {
                return Err(format!("{subject} is listed twice: a subject can have only one grant"));
            }
        }
        Ok(file)
    }
}

fn unique_names<'a>(kind: &str, names: impl Iterator<Item = &'a str>) -> Result<HashSet<&'a str>, String> {
    let mut unique = HashSet::new();
    for name in names {
        let is_valid = name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
        if !is_valid || !(1..=MAX_NAME_BYTES).contains(&name.len()) {
            return Err(format!(
                "{kind} name {name:?} must have 1 to {MAX_NAME_BYTES} characters of a-z, 0-9 and '-'"
            ));
        }
        if !unique.insert(name) {
            return Err(format!("there are two {kind}s named {name}"));
        }
    }
    Ok(unique)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn valid() -> Value {
        json!({
            "version": "1",
            "audience": "synod.dev/prod/shop",
            "issuers": [{"name": "corp", "issuer": "https://id.example"}],
            "grants": [
                {"name": "bill", "subjects": [{"issuer": "corp", "subject": "a"}], "allow": ["consume"]},
                {"name": "billing", "subjects": [{"issuer": "corp", "subject": "b"}], "allow": ["consume"], "quota": {},
                 "categories": {"read": ["invoice"]}, "allConsumers": false},
            ],
        })
    }

    #[test]
    fn consumer_prefix_ends_at_the_slash() {
        let file = AccessFile::parse(valid().to_string().as_bytes()).unwrap();
        let owned =
            ["bill/x", "billing/x", "bill", "x/bill/", ""].map(|name| file.grants[0].owns_consumer(name));
        assert_eq!(owned, [true, false, false, false, false]);
    }

    #[test]
    fn invalid_files_are_rejected() {
        for (pointer, value, expected) in [
            ("/audience", json!(""), "audience is empty"),
            ("/grants/1/name", json!("bill"), "two grants"),
            ("/grants/1/name", json!("bill/x"), "characters of a-z"),
            ("/grants/1/subjects/0/subject", json!("a"), "only one grant"),
            ("/grants/1/subjects/0/issuer", json!("other"), "not among"),
            ("/grants/1/quota", json!({"rowsPercent": 0}), "1 to 100"),
            ("/grants/1/quota", json!({"bytesPerSecond": 0}), "nonzero"),
            ("/grants/1/quota", json!({"bytes": 1}), "unknown field"),
            ("/grants/1/categories/read/0", json!("invoice:*"), "before its colon"),
            ("/grants/1/categories", json!({"write": []}), "unknown field"),
            ("/grants/1/allConsumers", json!(true), "would bypass"),
            ("/grants/1/allow/0", json!("raw"), "would bypass"),
            ("/grants/1/allow/0", json!("admin"), "unknown variant"),
            ("/issuers", json!([{"name": "corp", "issuer": "x"}, {"name": "b", "issuer": "x"}]), "keep one"),
            ("/issuers/0", json!({"name": "corp", "issuer": "x", "audience": ""}), "audience is empty"),
            ("/issuers/0", json!({"name": "corp"}), "needs `issuer`"),
            ("/issuers/0", json!({"name": "corp", "tokenFile": "/t"}), "needs `jwksUrl`"),
            ("/issuers/0", json!({"name": "corp", "issuer": "x", "only": 1}), "unknown field"),
        ] {
            let mut file = valid();
            *file.pointer_mut(pointer).unwrap() = value;
            let error = AccessFile::parse(file.to_string().as_bytes()).unwrap_err();
            assert!(error.contains(expected), "{pointer}: {error}");
        }
    }
}
