//! Validates `spec.access`. An invalid entry is left out, and the rest takes effect: a mistake in one grant must neither
//! delay the revocation of another nor give anyone access.

use std::collections::{BTreeMap, BTreeSet};

use super::{Invalid, parse_age, parse_quantity};
use crate::crd::{
    Categories, ExternalService, Grant, Issuer, KUBERNETES_ISSUER, PaxosClusterSpec, Permission, Quota,
    Subject, TlsMode,
};

/// Largest number of namespaces with a granted ServiceAccount. The operator maintains a ConfigMap in each.
const MAX_NAMESPACES: usize = 256;

/// Largest size of all subjects in the access file, in bytes. If the ConfigMap exceeded 1 MiB, no revocation would reach the members.
const MAX_SUBJECT_BYTES: usize = 512 << 10;

/// Shortest `retentionHold`, in seconds: an alert must be able to fire first.
const MIN_HOLD_SECONDS: u64 = 600;

/// Longest `caRotationDelay`, in milliseconds: 30 days.
const MAX_CA_ROTATION_DELAY_MS: u64 = 30 * 86_400_000;

/// The valid part of `spec.access`.
#[derive(Clone, Debug, PartialEq)]
pub struct AccessRules {
    /// The grants, without invalid subjects.
    pub grants: Vec<ResolvedGrant>,
    /// The issuers other than the API server.
    pub issuers: Vec<Issuer>,
    /// The public issuer of ServiceAccount tokens; `None` to ask the API server for their keys.
    pub service_account_issuer: Option<String>,
    /// The namespaces of the granted ServiceAccounts.
    pub namespaces: BTreeSet<String>,
    /// The Service for clients outside Kubernetes.
    pub external: Option<ExternalService>,
    /// Seconds for which a new CA is published before the members use it.
    pub ca_rotation_delay_seconds: i64,
}

/// A grant whose ServiceAccounts are subjects, as in the members' access file.
#[derive(Clone, Debug, PartialEq, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ResolvedGrant {
    name: String,
    subjects: BTreeSet<Subject>,
    allow: Vec<Permission>,
    all_consumers: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    categories: Option<Categories>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    quota: BTreeMap<&'static str, u64>,
}

/// The fields of a quota in the access file; `None` if one is out of range, for which the members would reject the whole file.
fn resolve_quota(quota: Option<&Quota>) -> Option<BTreeMap<&'static str, u64>> {
    let Some(Quota { bytes_per_second, requests_per_second, rows_percent, subscriptions, retention_hold }) =
        quota
    else {
        return Some(BTreeMap::new());
    };
    let number = |value: i32| u64::try_from(value).ok();
    let fields = [
        ("bytesPerSecond", bytes_per_second.as_deref().map(parse_quantity)),
        ("requestsPerSecond", requests_per_second.map(number)),
        ("rowsPercent", rows_percent.map(|percent| number(percent).filter(|percent| *percent <= 100))),
        ("subscriptions", subscriptions.map(number)),
        ("retentionHoldSeconds", retention_hold.as_deref().map(|hold| Some(parse_age(hold)? / 1_000))),
    ];
    let given = fields.into_iter().filter_map(|(name, value)| Some((name, value?)));
    given.map(|(name, value)| Some((name, value.filter(|value| *value > 0)?))).collect()
}

/// The members would reject the whole file for one invalid category.
fn has_valid_categories(grant: &Grant) -> bool {
    let Some(Categories { read, append }) = &grant.categories else { return true };
    let is_name = |name: &String| {
        (1..=253).contains(&name.len()) && !name.contains(|c: char| c.is_control() || ":*".contains(c))
    };
    let reveals_others = grant.all_consumers || grant.allow.contains(&Permission::Raw);
    read.iter().chain(append).flatten().all(is_name) && !(read.is_some() && reveals_others)
}

/// Leaves out each issuer that has the `iss` of an earlier one, since a token could not tell them apart.
fn distinct_issuers(all: &[Issuer], report: &mut impl FnMut(String)) -> Vec<Issuer> {
    let mut distinct: Vec<Issuer> = Vec::new();
    for issuer in all {
        match distinct.iter().find(|first| first.issuer == issuer.issuer) {
            Some(Issuer { name, .. }) => report(format!(
                "the issuers {name} and {} have the same `issuer`, so the subjects of the second are denied: keep one",
                issuer.name
            )),
            None => distinct.push(issuer.clone()),
        }
    }
    distinct
}

/// The rules of a PaxosCluster in `namespace`; `None` if the client port stays closed. Each mistake is passed to `report`.
pub(super) fn resolve(
    spec: &PaxosClusterSpec,
    namespace: &str,
    mut report: impl FnMut(Invalid),
) -> Option<AccessRules> {
    let access = spec.access.as_ref()?;
    let mut report = |message: String| report(Invalid::Access(message));
    if spec.tls.mode == TlsMode::Disabled {
        report("it needs TLS, because clients send tokens: remove it, or change tls.mode".into());
        return None;
    }
    let issuers = distinct_issuers(&access.issuers, &mut report);
    let mut namespaces = BTreeSet::new();
    let mut grants = Vec::new();
    for grant in &access.grants {
        let Grant { name, service_accounts, subjects, allow, all_consumers, categories, quota } = grant;
        if !has_valid_categories(grant) {
            report(format!("grant {name} is denied, because its categories are invalid: correct them"));
            continue;
        }
        let Some(mut quota) = resolve_quota(quota.as_ref()) else {
            report(format!("grant {name} is denied, because a value of its quota is invalid: correct it"));
            continue;
        };
        if let Some(hold) = quota.get_mut("retentionHoldSeconds").filter(|hold| **hold < MIN_HOLD_SECONDS) {
            report(format!("the retentionHold of grant {name} is too short, so 10m applies: raise it"));
            *hold = MIN_HOLD_SECONDS;
        }
        let mut valid = BTreeSet::new();
        for account in service_accounts {
            let namespace = account.namespace.as_deref().unwrap_or(namespace);
            if namespaces.len() == MAX_NAMESPACES && !namespaces.contains(namespace) {
                report(format!(
                    "ServiceAccounts beyond the first {MAX_NAMESPACES} namespaces are denied: remove some"
                ));
                continue;
            }
            namespaces.insert(namespace.to_owned());
            let subject = format!("system:serviceaccount:{namespace}:{}", account.name);
            valid.insert(Subject { issuer: KUBERNETES_ISSUER.into(), subject });
        }
        for subject in subjects {
            if issuers.iter().any(|issuer| issuer.name == subject.issuer) {
                valid.insert(subject.clone());
            } else if access.issuers.iter().all(|issuer| issuer.name != subject.issuer) {
                report(format!(
                    "grant {name} names the issuer '{}', which is not in `issuers`: add it there, or use `serviceAccounts` \
                     for this Kubernetes cluster",
                    subject.issuer
                ));
            }
        }
        let (name, allow, categories) = (name.clone(), allow.clone(), categories.clone());
        let all_consumers = *all_consumers;
        grants.push(ResolvedGrant { name, subjects: valid, allow, all_consumers, categories, quota });
    }
    remove_ambiguous_subjects(&mut grants, &mut report);
    remove_excess_subjects(&mut grants, &mut report);
    let delay_ms = parse_age(&access.ca_rotation_delay).filter(|ms| *ms <= MAX_CA_ROTATION_DELAY_MS);
    let delay_ms = delay_ms.unwrap_or_else(|| {
        report("caRotationDelay is no duration of at most 30d, so 30d applies: correct it".into());
        MAX_CA_ROTATION_DELAY_MS
    });
    Some(AccessRules {
        grants,
        issuers,
        namespaces,
        external: access.external.clone(),
        service_account_issuer: access.service_account_issuer.clone(),
        ca_rotation_delay_seconds: i64::try_from(delay_ms / 1_000).unwrap_or(i64::MAX),
    })
}

fn remove_excess_subjects(grants: &mut [ResolvedGrant], report: &mut impl FnMut(String)) {
    let mut bytes = 0;
    for grant in grants {
        grant.subjects.retain(|subject| {
            bytes += serde_json::json!(subject).to_string().len();
            bytes <= MAX_SUBJECT_BYTES
        });
    }
    if bytes > MAX_SUBJECT_BYTES {
        report(format!(
            "the subjects take {} KiB, and those beyond {} KiB are denied: remove some",
            bytes >> 10,
            MAX_SUBJECT_BYTES >> 10
        ));
    }
}

/// Denies the subjects that are in several grants, since each grant has its own idempotency keys and sessions. CEL cannot
/// check this within its cost limit.
fn remove_ambiguous_subjects(grants: &mut [ResolvedGrant], report: &mut impl FnMut(String)) {
    let mut grants_of: BTreeMap<Subject, Vec<String>> = BTreeMap::new();
    for grant in grants.iter() {
        for subject in &grant.subjects {
            grants_of.entry(subject.clone()).or_default().push(grant.name.clone());
        }
    }
    grants_of.retain(|_, names| names.len() > 1);
    for grant in grants {
        grant.subjects.retain(|subject| !grants_of.contains_key(subject));
    }
    for (Subject { subject, .. }, names) in grants_of {
        report(format!(
            "{subject} is denied, because it is in the grants {}: keep it in one",
            names.join(" and ")
        ));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The subjects of each grant, and the reported mistakes.
    fn resolve_spec(spec: Value) -> (Option<Vec<Vec<String>>>, Vec<String>) {
        let mut errors = Vec::new();
        let rules =
            resolve(&serde_json::from_value(spec).unwrap(), "prod", |error| errors.push(error.to_string()));
        let subjects = |grant: ResolvedGrant| grant.subjects.into_iter().map(|s| s.subject).collect();
        (rules.map(|rules| rules.grants.into_iter().map(subjects).collect()), errors)
    }

    #[test]
    fn invalid_subjects_are_denied_and_the_others_stay() {
        let (subjects, errors) = resolve_spec(json!({ "access": { "grants": [
            { "name": "a", "allow": ["read"], "serviceAccounts": [{ "name": "web" }, { "name": "both" }] },
            { "name": "b", "allow": ["append"], "serviceAccounts": [{ "namespace": "prod", "name": "both" }],
              "subjects": [{ "issuer": "kubernetes", "subject": "system:serviceaccount:prod:other" }] },
        ] } }));
        assert_eq!(subjects.unwrap(), [vec!["system:serviceaccount:prod:web"], vec![]]);
        assert!(errors[0].contains("not in `issuers`") && errors[1].contains("grants a and b"), "{errors:?}");
    }

    #[test]
    fn second_issuer_with_one_iss_is_reported() {
        let issuers = ["a", "b"].map(|name| json!({ "name": name, "issuer": "https://id.example" }));
        let subjects = ["a", "b"].map(|name| json!({ "issuer": name, "subject": name }));
        let grants = json!([{ "name": "g", "allow": ["read"], "subjects": subjects }]);
        let (subjects, errors) = resolve_spec(json!({ "access": { "issuers": issuers, "grants": grants } }));
        assert_eq!(subjects.unwrap(), [["a"]]);
        assert!(errors.len() == 1 && errors[0].contains("issuers a and b"), "{errors:?}");
    }

    #[test]
    fn quotas_reach_the_access_file_and_an_invalid_one_denies_only_its_grant() {
        let quota = json!({
            "bytesPerSecond": "1.5Ki", "requestsPerSecond": 2, "rowsPercent": 3, "subscriptions": 4, "retentionHold": "1h",
        });
        let grants = [quota, json!({ "rowsPercent": 101 }), json!({ "bytesPerSecond": "0" })]
            .map(|quota| json!({ "name": "a", "allow": ["read"], "quota": quota }));
        let (spec, mut errors) =
            (serde_json::from_value(json!({ "access": { "grants": grants } })).unwrap(), 0);
        let grants = resolve(&spec, "prod", |_| errors += 1).unwrap().grants;
        let expected = json!({
            "bytesPerSecond": 1_536, "requestsPerSecond": 2, "rowsPercent": 3, "subscriptions": 4, "retentionHoldSeconds": 3_600,
        });
        assert_eq!((&json!(grants[0])["quota"], grants.len(), errors), (&expected, 1, 2));
    }

    #[test]
    fn empty_list_of_categories_stays_a_limit() {
        let limits = json!({ "read": ["order"], "append": [] });
        let grants = json!([
            { "name": "a", "allow": ["read"], "categories": limits },
            { "name": "b", "allow": ["raw"], "categories": limits },
            { "name": "c", "allow": ["read"], "categories": { "append": ["a\nb"] } },
        ]);
        let spec = serde_json::from_value(json!({ "access": { "grants": grants } })).unwrap();
        let grants = resolve(&spec, "prod", drop).unwrap().grants;
        assert_eq!((&json!(grants[0])["categories"], grants.len()), (&limits, 1));
    }

    #[test]
    fn client_port_stays_closed_without_tls() {
        let (subjects, errors) = resolve_spec(json!({ "access": {}, "tls": { "mode": "Disabled" } }));
        assert!(subjects.is_none() && errors[0].contains("needs TLS"), "{errors:?}");
    }

    #[test]
    fn subjects_fit_into_a_config_map() {
        let accounts: Vec<Value> = (0..256 * 64).map(|n| json!({ "name": format!("a{n}") })).collect();
        let grant = json!({ "name": "a", "allow": ["read"], "serviceAccounts": accounts });
        let (subjects, errors) = resolve_spec(json!({ "access": { "grants": [grant] } }));
        assert!(
            (5_000..10_000).contains(&subjects.unwrap()[0].len()) && errors[0].contains("KiB"),
            "{errors:?}"
        );
    }

    #[test]
    fn namespaces_are_limited() {
        let accounts: Vec<Value> =
            (0..=MAX_NAMESPACES).map(|n| json!({ "namespace": format!("n{n}"), "name": "web" })).collect();
        let grant = json!({ "name": "a", "allow": ["read"], "serviceAccounts": accounts });
        let (subjects, errors) = resolve_spec(json!({ "access": { "grants": [grant] } }));
        assert_eq!((subjects.unwrap()[0].len(), errors.len()), (MAX_NAMESPACES, 1));
    }
}
