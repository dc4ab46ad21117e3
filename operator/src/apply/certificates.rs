//! Maintains the two Secrets of a cluster with managed TLS: the CA's, which no pod mounts, and the one with a certificate
//! and key for each ordinal. docs: design/operator-rules.md, "TLS".
//!
//! The CA is rotated in three steps, each after every member has completed the previous one: add the new CA to the trust
//! bundle; reissue all certificates from it; remove the old CA from the bundle. The second step also waits for remote
//! clients.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Patch, PostParams};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};

use crate::build::{self, client_hosts, content_hash, provisioned_ordinal_count};
use crate::context::Context;
use crate::error::Error;
use crate::members::Access;
use crate::model::names::{ANNOTATION_ISSUER, ANNOTATION_ROTATE};
use crate::model::observation::Observed;
use crate::model::report::Trust;
use crate::observe::{Observation, ca, read_secret, secret_field, to_offset_date_time};
use crate::tls::{CertificateAuthority, has_hosts, is_renewal_due, is_stale, split_bundle};
use crate::validate::Desired;

use super::access::PUBLICATION_KEY;
use super::adoption::check_owner_or_adopt;

use super::api::{apply_params, merge_params};

/// Seconds between two reads of the Secrets, which are read by name only and never watched.
const SECRET_CHECK_INTERVAL_SECONDS: i64 = 60;
/// The component labels of the two Secrets.
const CA_COMPONENT: &str = "authority";
const TLS_COMPONENT: &str = "tls";

/// Issues missing and expiring certificates, and takes the next step of a CA rotation.
pub(super) async fn ensure(
    ctx: &Context,
    desired: &Desired,
    observation: &Observation,
    size: u32,
) -> Result<(), Error> {
    let count = provisioned_ordinal_count(desired, size);
    let rotate = observation.observed.rotate.clone().unwrap_or_default();
    let hash = format!("{count}/{rotate}/{:?}/{:?}", desired.metadata, client_hosts(desired));
    let (uid, key) = (&desired.name.uid, "Certificates");
    if ctx.was_applied_within(uid, key, &hash, SECRET_CHECK_INTERVAL_SECONDS) {
        return Ok(());
    }
    let mut stored = ca(ctx, desired).await?;
    let mut live = read_secret(ctx, desired, &desired.name.tls_secret()).await?;
    let secrets =
        [(stored.as_mut().map(|stored| &mut stored.secret), CA_COMPONENT), (live.as_mut(), TLS_COMPONENT)];
    for (secret, component) in secrets {
        if let Some(secret) = secret {
            update_metadata(ctx, desired, secret, component).await?;
        }
    }
    let mounted = MountedCertificates::of(live.as_ref());
    let (ca, previous) = match stored {
        None if is_site(desired, &observation.observed) => return Err(missing_ca(desired)),
        None => (create_ca(ctx, desired, &rotate).await?, None),
        Some(stored) => {
            let done = stored.secret.annotations().get(ANNOTATION_ROTATE).cloned().unwrap_or_default();
            let requested = !rotate.is_empty() && rotate != done;
            let is_expiring =
                is_renewal_due(&stored.ca.key_pair().certificate, to_offset_date_time(ctx.now()));
            // One rotation at a time: the members must complete the previous one first.
            let settled = mounted.bundle == split_bundle(&stored.ca.key_pair().certificate);
            match (requested || is_expiring) && settled && may_rotate(desired) {
                true => (rotate_ca(ctx, desired, &stored, &rotate).await?, Some(stored.ca)),
                false => (stored.ca, stored.previous),
            }
        }
    };
    let cas = Issuers { ca: &ca, previous: previous.as_ref() };
    let settled = issue_certificates(ctx, desired, cas, mounted, live.as_ref(), observation, count).await?;
    if settled {
        ctx.record_applied(uid, key, &hash, None);
    } else {
        // The members must be queried again, with credentials from the updated Secrets.
        ctx.invalidate_reads(&desired.name.namespace, &desired.name.name);
    }
    Ok(())
}

/// Whether the log has other sites, or this one has yet to join it. With a CA of its own it would reach none of them.
fn is_site(desired: &Desired, observed: &Observed) -> bool {
    inject!(SiteCreatesCa, return false);
    desired.has_other_sites() || (desired.spec.sites.is_some() && observed.status.cluster_id.is_none())
}

fn missing_ca(desired: &Desired) -> Error {
    Error::Secret {
        secret: desired.name.ca_secret(),
        why: "does not exist".into(),
        hint: "all sites share one CA, so copy it from another site with `kubectl synod admin site ca`",
    }
}

/// Only the primary site makes a new CA. The user copies that to the others.
fn may_rotate(desired: &Desired) -> bool {
    let record = desired.sites.as_ref().and_then(|sites| sites.recorded.as_ref());
    !desired.has_other_sites() || record.is_some_and(|record| record.is_primary(&desired.name.uid))
}

/// Adopts a Secret if it is an orphan, and updates its labels and annotations. Its data may not be written for months.
async fn update_metadata(
    ctx: &Context,
    desired: &Desired,
    secret: &mut Secret,
    component: &str,
) -> Result<(), Error> {
    let name = secret.name_any();
    let is_adopted = check_owner_or_adopt(ctx, desired, build::Kind::Secret, &secret.metadata).await?;
    let patch = build::metadata_patch(&build::metadata(desired, &name, component), &secret.metadata);
    let api: Api<Secret> = Api::namespaced(ctx.client.clone(), &desired.name.namespace);
    let updated = match patch {
        Some(mut patch) => {
            patch["uid"] = secret.uid().into();
            api.patch(&name, &merge_params(), &Patch::Merge(json!({ "metadata": patch }))).await
        }
        None if is_adopted => api.get(&name).await,
        None => return Ok(()),
    };
    let updated = updated.map_err(Error::api(format!("updating the metadata of the Secret {name}")))?;
    // Later writes are conditional on the new version, and must not overwrite data that was not read.
    if updated.data != secret.data {
        return Err(Error::Changed { object: format!("Secret {name}") });
    }
    *secret = updated;
    Ok(())
}

/// The trust bundle and the issuer of the certificates that the members mount.
struct MountedCertificates {
    /// The trusted CAs.
    bundle: Vec<String>,
    /// Hash of the CA that issued all certificates; `None` if that is not recorded.
    issuer: Option<String>,
}

impl MountedCertificates {
    fn of(live: Option<&Secret>) -> MountedCertificates {
        MountedCertificates {
            bundle: live.map(|s| split_bundle(&secret_field(s, "ca.crt"))).unwrap_or_default(),
            issuer: live.and_then(|s| s.annotations().get(ANNOTATION_ISSUER).cloned()),
        }
    }
}

/// The next step of a CA rotation.
#[derive(Clone, Debug, PartialEq, Eq)]
struct RotationStep {
    /// The CAs to trust.
    bundle: Vec<String>,
    /// Whether to issue all certificates from the newest CA, not only those that are missing or due.
    reissue: bool,
    /// Whether all certificates are from the newest CA afterwards.
    issued: bool,
    /// Whether the rotation is complete.
    settled: bool,
}

/// Chooses the next step, without side effects. `newest` is the CA's certificate; `least_trust` is the least progress of any
/// member, or `None` if that of some member is unknown.
fn next_rotation_step(
    mounted: &MountedCertificates,
    newest: &str,
    least_trust: Option<Trust>,
) -> RotationStep {
    let own = split_bundle(newest);
    let issued = mounted.issuer == Some(fingerprint(newest));
    let old = mounted.bundle.iter().filter(|c| !own.contains(c)).cloned();
    let both: Vec<String> = own.iter().cloned().chain(old).collect();
    let stay = |bundle, issued| RotationStep { bundle, reissue: false, issued, settled: false };
    if mounted.bundle.is_empty() {
        return RotationStep { bundle: own, reissue: true, issued: true, settled: true };
    }
    if !mounted.bundle.contains(&own[0]) {
        return stay(both, false);
    }
    if !issued {
        return match least_trust {
            Some(Trust::Both | Trust::Newest) => RotationStep { reissue: true, ..stay(both, true) },
            _ => stay(both, false),
        };
    }
    match least_trust {
        _ if mounted.bundle == own => RotationStep { settled: true, ..stay(own, true) },
        Some(Trust::Newest) => RotationStep { settled: true, ..stay(own, true) },
        _ => stay(both, true),
    }
}

fn fingerprint(certificate: &str) -> String {
    content_hash(&Value::String(split_bundle(certificate).concat()))
}

/// The least progress of any running member in the CA rotation; `None` if a member is unreachable, or if the members were
/// queried before this CA was the newest.
fn slowest_rotation_progress(access: &Access, observed: &Observed, newest: &str) -> Option<Trust> {
    match access {
        Access::Tls(candidates)
            if candidates.first().is_some_and(|candidate| candidate.credentials.ca == newest) => {}
        Access::Tls(_) => return None,
        // The members could not be queried, which is safe only if no pod runs.
        Access::Plain | Access::NotYet if observed.pods.is_empty() => {}
        Access::Plain | Access::NotYet => return None,
    }
    let trusts = observed.pods.keys().map(|ordinal| observed.reports.get(ordinal).map(|r| r.trust));
    let remote =
        observed.status.remote_members.iter().filter(|_| !mutant!(RotationIgnoresOtherSites)).map(|member| {
            let (_, report) = observed.report_of(member.member_id.as_ref()?.parse().ok()?)?;
            Some(report.trust)
        });
    trusts.chain(remote).min().unwrap_or(Some(Trust::Newest))
}

/// Whether the remote clients, if there are any, have had time to load a bundle with this CA.
fn do_clients_trust(ctx: &Context, desired: &Desired, ca: &str) -> bool {
    let Some(rules) = desired.access.as_ref().filter(|_| !mutant!(CaUsedBeforeClientsTrustIt)) else {
        return true;
    };
    ctx.publication(&desired.name.uid).is_some_and(|publication| {
        split_bundle(ca).iter().all(|ca| publication.bundle.contains(ca))
            && publication.has_propagated(rules.ca_rotation_delay_seconds, ctx.now())
    })
}

/// Creates a first CA, or a replacement for one whose Secret is gone. It uses create, not apply: if
/// two operators do this, one fails here and then reads the other's CA.
async fn create_ca(ctx: &Context, desired: &Desired, rotate: &str) -> Result<CertificateAuthority, Error> {
    let name = &desired.name;
    let new_ca = CertificateAuthority::new(name, to_offset_date_time(ctx.now()))?;
    let secret = ca_secret(desired, &new_ca, None, rotate);
    let api: Api<Secret> = Api::namespaced(ctx.client.clone(), &name.namespace);
    let params = PostParams {
        field_manager: Some(crate::model::names::FIELD_MANAGER.into()),
        ..PostParams::default()
    };
    let operation = || format!("creating the Secret {}", name.ca_secret());
    api.create(&params, &secret).await.map_err(Error::api(operation()))?;
    Ok(new_ca)
}

/// Creates a new CA. The previous one is kept in the Secret during the rotation.
async fn rotate_ca(
    ctx: &Context,
    desired: &Desired,
    stored: &crate::observe::StoredCa,
    rotate: &str,
) -> Result<CertificateAuthority, Error> {
    let name = &desired.name;
    let new_ca = CertificateAuthority::new(stored.ca.cluster(), to_offset_date_time(ctx.now()))?;
    let mut value = ca_secret(desired, &new_ca, Some(&stored.ca), rotate);
    value.metadata.resource_version = stored.secret.resource_version();
    let api: Api<Secret> = Api::namespaced(ctx.client.clone(), &name.namespace);
    let operation = format!("writing the Secret {}", name.ca_secret());
    let applied = api.patch(&name.ca_secret(), &apply_params(), &Patch::Apply(&value)).await;
    applied.map_err(Error::api(operation))?;
    tracing::info!(cluster = name.name, "added a new certificate authority beside the old one");
    Ok(new_ca)
}

fn ca_secret(
    desired: &Desired,
    new_ca: &CertificateAuthority,
    previous: Option<&CertificateAuthority>,
    rotate: &str,
) -> Secret {
    let mut data = BTreeMap::new();
    for (name, ca) in [("ca", Some(new_ca)), ("previous", previous)] {
        if let Some(pair) = ca.map(CertificateAuthority::key_pair) {
            data.insert(format!("{name}.crt"), pair.certificate.clone());
            data.insert(format!("{name}.key"), pair.key.clone());
        }
    }
    let mut secret = secret_manifest(desired, &desired.name.ca_secret(), CA_COMPONENT, data);
    if !rotate.is_empty() {
        secret.annotations_mut().insert(ANNOTATION_ROTATE.into(), rotate.into());
    }
    secret
}

/// The CAs that may issue a member's certificate.
#[derive(Clone, Copy)]
struct Issuers<'a> {
    ca: &'a CertificateAuthority,
    /// The CA that a rotation replaces.
    previous: Option<&'a CertificateAuthority>,
}

/// Issues certificates for all ordinals that may exist soon. Existing ones stay until they are due or the CA changes.
/// Returns whether nothing is left to do.
async fn issue_certificates(
    ctx: &Context,
    desired: &Desired,
    Issuers { ca, previous }: Issuers<'_>,
    mounted: MountedCertificates,
    live: Option<&Secret>,
    observation: &Observation,
    count: u32,
) -> Result<bool, Error> {
    let name = &desired.name;
    let newest = &ca.key_pair().certificate;
    let may_continue = mounted.issuer == Some(fingerprint(newest)) || do_clients_trust(ctx, desired, newest);
    let progress = slowest_rotation_progress(&observation.access, &observation.observed, newest);
    let next = next_rotation_step(&mounted, newest, progress.filter(|_| may_continue));
    // Until the certificates are reissued, only the previous CA is known to be trusted by everyone.
    let is_issuer =
        |ca: &&CertificateAuthority| mounted.issuer == Some(fingerprint(&ca.key_pair().certificate));
    let trusted_ca = if next.issued { Some(ca) } else { previous.filter(is_issuer) };
    let hosts = client_hosts(desired);
    let now = to_offset_date_time(ctx.now());
    let mut data = BTreeMap::from([("ca.crt".to_owned(), next.bundle.concat())]);
    let mut changed = next.bundle != mounted.bundle || next.reissue;
    for ordinal in 0..count {
        let (crt, key) = (format!("{}.crt", name.pod(ordinal)), format!("{}.key", name.pod(ordinal)));
        let existing = |field: &str| live.map(|s| secret_field(s, field)).unwrap_or_default();
        let (old_crt, old_key) = (existing(&crt), existing(&key));
        let lacks_hosts = trusted_ca.is_some() && !has_hosts(&old_crt, &hosts);
        let stale = old_key.is_empty() || lacks_hosts || is_stale(&old_crt, ca.cluster(), ordinal, now);
        let (new_crt, new_key) = if next.reissue || stale {
            changed = true;
            let key_pair = trusted_ca.unwrap_or(ca).issue_member_certificate(ordinal, &hosts, now)?;
            (key_pair.certificate, key_pair.key)
        } else {
            (old_crt, old_key)
        };
        data.extend([(crt, new_crt), (key, new_key)]);
    }
    if !changed {
        return Ok(next.settled);
    }
    let secret = name.tls_secret();
    let mut value = secret_manifest(desired, &secret, TLS_COMPONENT, data);
    let issuer = if next.issued { Some(fingerprint(newest)) } else { mounted.issuer };
    value.annotations_mut().extend(issuer.map(|issuer| (ANNOTATION_ISSUER.into(), issuer)));
    value.metadata.resource_version = live.and_then(ResourceExt::resource_version);
    let api: Api<Secret> = Api::namespaced(ctx.client.clone(), &name.namespace);
    let operation = format!("writing the Secret {secret}");
    api.patch(&secret, &apply_params(), &Patch::Apply(&value)).await.map_err(Error::api(operation))?;
    // The bundle may have changed, so it is published at once.
    ctx.record_applied(&name.uid, PUBLICATION_KEY, "", None);
    Ok(next.settled)
}

/// A Secret whose data is given as text.
fn secret_manifest(desired: &Desired, name: &str, component: &str, data: BTreeMap<String, String>) -> Secret {
    Secret {
        type_: Some("Opaque".into()),
        metadata: build::metadata(desired, name, component),
        data: Some(data.into_iter().map(|(key, text)| (key, ByteString(text.into_bytes()))).collect()),
        ..Secret::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::names::ClusterName;

    fn ca() -> String {
        let name = ClusterName::new("ns", "demo", "u", "d");
        let now = time::OffsetDateTime::from_unix_timestamp(1_700_000_000).unwrap();
        CertificateAuthority::new(&name, now).unwrap().key_pair().certificate.clone()
    }

    fn mounted(trusted: &[&String], issuer: Option<&String>) -> MountedCertificates {
        MountedCertificates {
            bundle: trusted.iter().flat_map(|c| split_bundle(c)).collect(),
            issuer: issuer.map(|c| fingerprint(c)),
        }
    }

    /// Each step of the rotation waits until every member has completed the previous one.
    #[test]
    fn ca_rotation_takes_three_steps() {
        let (old, new) = (ca(), ca());
        let both = [split_bundle(&new), split_bundle(&old)].concat();
        let first_step = next_rotation_step(&mounted(&[&old], Some(&old)), &new, Some(Trust::Old));
        assert_eq!(
            first_step,
            RotationStep { bundle: both.clone(), reissue: false, issued: false, settled: false },
            "no pair changes before the bundle is everywhere"
        );
        for waits in [Some(Trust::Old), None] {
            let waiting = next_rotation_step(&mounted(&[&new, &old], Some(&old)), &new, waits);
            assert_eq!((waiting.reissue, waiting.bundle), (false, both.clone()), "{waits:?}");
        }
        let pairs = next_rotation_step(&mounted(&[&new, &old], Some(&old)), &new, Some(Trust::Both));
        assert_eq!(pairs, RotationStep { bundle: both.clone(), reissue: true, issued: true, settled: false });
        for waits in [Some(Trust::Both), None] {
            let waiting = next_rotation_step(&mounted(&[&new, &old], Some(&new)), &new, waits);
            assert_eq!((waiting.reissue, waiting.bundle), (false, both.clone()), "{waits:?}");
        }
        let out = next_rotation_step(&mounted(&[&new, &old], Some(&new)), &new, Some(Trust::Newest));
        assert_eq!(
            out,
            RotationStep { bundle: split_bundle(&new), reissue: false, issued: true, settled: true }
        );
        let rest = next_rotation_step(&mounted(&[&new], Some(&new)), &new, None);
        assert_eq!(
            rest,
            RotationStep { bundle: split_bundle(&new), reissue: false, issued: true, settled: true }
        );
    }

    /// What members showed about an older CA says nothing about the newest one.
    #[test]
    fn trust_is_measured_against_the_newest_ca() {
        let f = crate::plan::tests::fixture::Fixture::formed(3);
        let (old, new) = (ca(), ca());
        let key_pair = || crate::tls::CertifiedKey { certificate: String::new(), key: String::new() };
        let requested = |ca: &String| {
            Access::Tls(vec![crate::members::MemberAccess::new(Trust::Newest, ca.clone(), key_pair())])
        };
        assert_eq!(slowest_rotation_progress(&requested(&new), &f.observed, &new), Some(Trust::Newest));
        assert_eq!(slowest_rotation_progress(&requested(&old), &f.observed, &new), None);
        assert_eq!(slowest_rotation_progress(&Access::NotYet, &f.observed, &new), None);
        let mut behind = f.observed.clone();
        behind.reports.get_mut(&1).unwrap().trust = Trust::Both;
        assert_eq!(slowest_rotation_progress(&requested(&new), &behind, &new), Some(Trust::Both));
        behind.reports.remove(&1);
        assert_eq!(slowest_rotation_progress(&requested(&new), &behind, &new), None, "one says nothing");
    }

    #[test]
    fn first_ca_needs_no_rotation() {
        let own = ca();
        let first = next_rotation_step(&mounted(&[], None), &own, None);
        assert_eq!(
            first,
            RotationStep { bundle: split_bundle(&own), reissue: true, issued: true, settled: true }
        );
    }
}
