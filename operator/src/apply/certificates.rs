//! Maintains the two Secrets of a cluster with managed TLS: the CA's, which no pod mounts, and the one
//! with a certificate and key for each ordinal. docs: operator-rules.md, "TLS".
//!
//! The CA is replaced in three steps, each after every member has shown that it followed the previous
//! one: add the new certificate to the bundle beside the old one; issue all pairs from the new CA;
//! remove the old certificate from the bundle.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Patch, PostParams};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};

use crate::build::{self, content_hash, prepared_ordinals};
use crate::context::Context;
use crate::error::Error;
use crate::members::Access;
use crate::model::names::{ANNOTATION_ISSUER, ANNOTATION_ROTATE};
use crate::model::observed::{Observed, Trust};
use crate::observe::{Dereferenced, ca, offset, secret, text};
use crate::tls::{CertificateAuthority, bundle, is_due, is_stale};
use crate::validate::Desired;

use super::adoption::acquire;

use super::api::{applying, merging};

/// Seconds between two reads of the Secrets, which are read by name only and never watched.
const CHECK_SECONDS: i64 = 60;
/// The component labels of the two Secrets.
const CA_COMPONENT: &str = "authority";
const TLS_COMPONENT: &str = "tls";

/// Creates what is missing or due, and takes the next step of a change of the CA.
pub(super) async fn ensure(
    ctx: &Context,
    desired: &Desired,
    read: &Dereferenced,
    size: u32,
) -> Result<(), Error> {
    let count = prepared_ordinals(desired, size);
    let rotate = read.observed.rotate.clone().unwrap_or_default();
    let (uid, key, hash) =
        (&desired.name.uid, "Certificates", format!("{count}/{rotate}/{:?}", desired.metadata));
    if ctx.applied_within(uid, key, &hash, CHECK_SECONDS) {
        return Ok(());
    }
    let mut stored = ca(ctx, desired).await?;
    let mut live = secret(ctx, desired, &desired.name.tls_secret()).await?;
    let secrets =
        [(stored.as_mut().map(|stored| &mut stored.secret), CA_COMPONENT), (live.as_mut(), TLS_COMPONENT)];
    for (secret, component) in secrets {
        if let Some(secret) = secret {
            update_metadata(ctx, desired, secret, component).await?;
        }
    }
    let standing = MountedCertificates::of(live.as_ref());
    let ca = match stored {
        None => found(ctx, desired, &rotate).await?,
        Some(stored) => {
            let done = stored.secret.annotations().get(ANNOTATION_ROTATE).cloned().unwrap_or_default();
            let asked = !rotate.is_empty() && rotate != done;
            let ends = is_due(&stored.ca.pair().certificate, offset(ctx.now()));
            // One change after the other: the members must follow the last one first.
            let settled = standing.bundle == bundle(&stored.ca.pair().certificate);
            match (asked || ends) && settled {
                true => renew(ctx, desired, &stored, &rotate).await?,
                false => stored.ca,
            }
        }
    };
    let settled = pairs(ctx, desired, &ca, standing, live.as_ref(), read, count).await?;
    if settled {
        ctx.applied(uid, key, &hash, None);
    } else {
        // The members must be asked again, based on the Secrets as they are now.
        ctx.invalidate_reads(&desired.name.namespace, &desired.name.name);
    }
    Ok(())
}

/// Adopts a Secret if it is an orphan, and updates its labels and annotations. Its data may not be written for months.
async fn update_metadata(
    ctx: &Context,
    desired: &Desired,
    secret: &mut Secret,
    component: &str,
) -> Result<(), Error> {
    let name = secret.name_any();
    let is_adopted = acquire(ctx, desired, build::Kind::Secret, &secret.metadata).await?;
    let patch = build::metadata_patch(&build::metadata(desired, &name, component), &secret.metadata);
    let api: Api<Secret> = Api::namespaced(ctx.client.clone(), &desired.name.namespace);
    let updated = match patch {
        Some(mut patch) => {
            patch["uid"] = secret.uid().into();
            api.patch(&name, &merging(), &Patch::Merge(json!({ "metadata": patch }))).await
        }
        None if is_adopted => api.get(&name).await,
        None => return Ok(()),
    };
    let updated = updated.map_err(Error::api(format!("updating the metadata of the Secret {name}")))?;
    // Later writes are conditional on the new version, and must not overwrite data that was not read.
    if updated.data != secret.data {
        return Err(Error::Moved { object: format!("Secret {name}") });
    }
    *secret = updated;
    Ok(())
}

/// What the members mount now.
struct MountedCertificates {
    /// The CAs that they are to trust.
    bundle: Vec<String>,
    /// Hash of the CA that issued all pairs; `None` if that is not recorded.
    issuer: Option<String>,
}

impl MountedCertificates {
    fn of(live: Option<&Secret>) -> MountedCertificates {
        MountedCertificates {
            bundle: live.map(|s| bundle(&text(s, "ca.crt"))).unwrap_or_default(),
            issuer: live.and_then(|s| s.annotations().get(ANNOTATION_ISSUER).cloned()),
        }
    }
}

/// The next step, based on the current Secrets and on what every member shows.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Move {
    /// The CAs to trust.
    bundle: Vec<String>,
    /// Whether to issue all pairs from the newest CA, not only those that are missing or due.
    reissue: bool,
    /// Whether all pairs are from the newest CA afterwards.
    issued: bool,
    /// Whether the change is complete.
    settled: bool,
}

/// Chooses the next step, without side effects. `newest` is the CA's certificate; `everyone` is the
/// least trust that any member shows, or `None` if one shows none.
fn next_move(standing: &MountedCertificates, newest: &str, everyone: Option<Trust>) -> Move {
    let own = bundle(newest);
    let issued = standing.issuer == Some(fingerprint(newest));
    let old = standing.bundle.iter().filter(|c| !own.contains(c)).cloned();
    let both: Vec<String> = own.iter().cloned().chain(old).collect();
    let stay = |bundle, issued| Move { bundle, reissue: false, issued, settled: false };
    if standing.bundle.is_empty() {
        return Move { bundle: own, reissue: true, issued: true, settled: true };
    }
    if !standing.bundle.contains(&own[0]) {
        return stay(both, false);
    }
    if !issued {
        return match everyone {
            Some(Trust::Both | Trust::Newest) => Move { reissue: true, ..stay(both, true) },
            _ => stay(both, false),
        };
    }
    match everyone {
        _ if standing.bundle == own => Move { settled: true, ..stay(own, true) },
        Some(Trust::Newest) => Move { settled: true, ..stay(own, true) },
        _ => stay(both, true),
    }
}

fn fingerprint(certificate: &str) -> String {
    content_hash(&Value::String(bundle(certificate).concat()))
}

/// The least trust that the member of any running pod shows; `None` if one shows none, or if the members were
/// asked before this CA was the newest.
fn everyone(access: &Access, observed: &Observed, newest: &str) -> Option<Trust> {
    match access {
        Access::Tls(ways) if ways.first().is_some_and(|way| way.credentials.ca == newest) => {}
        Access::Tls(_) => return None,
        // The members could not be asked. Only if no pod runs, no member can be left behind.
        Access::Plain | Access::NotYet if observed.pods.is_empty() => {}
        Access::Plain | Access::NotYet => return None,
    }
    let shown = observed.pods.keys().map(|ordinal| observed.reports.get(ordinal).map(|r| r.trust));
    shown.min().unwrap_or(Some(Trust::Newest))
}

/// Creates a first CA, or a replacement for one whose Secret is gone. It uses create, not apply: if
/// two operators do this, one fails here and then reads the other's CA.
async fn found(ctx: &Context, desired: &Desired, rotate: &str) -> Result<CertificateAuthority, Error> {
    let name = &desired.name;
    let made = CertificateAuthority::new(name, offset(ctx.now()))?;
    let value = ca_secret(desired, &made, None, rotate);
    let api: Api<Secret> = Api::namespaced(ctx.client.clone(), &name.namespace);
    let params = PostParams {
        field_manager: Some(crate::model::names::FIELD_MANAGER.into()),
        ..PostParams::default()
    };
    let doing = || format!("making the Secret {}", name.ca_secret());
    let secret: Secret = serde_json::from_value(value)
        .map_err(|e| Error::Api { doing: doing(), source: kube::Error::SerdeError(e) })?;
    api.create(&params, &secret).await.map_err(Error::api(doing()))?;
    Ok(made)
}

/// Creates a new CA beside the existing one, whose key is kept while the members change over.
async fn renew(
    ctx: &Context,
    desired: &Desired,
    stored: &crate::observe::Stored,
    rotate: &str,
) -> Result<CertificateAuthority, Error> {
    let name = &desired.name;
    let made = CertificateAuthority::new(stored.ca.cluster(), offset(ctx.now()))?;
    let mut value = ca_secret(desired, &made, Some(&stored.ca), rotate);
    value["metadata"]["resourceVersion"] = stored.secret.resource_version().into();
    let api: Api<Secret> = Api::namespaced(ctx.client.clone(), &name.namespace);
    let doing = format!("writing the Secret {}", name.ca_secret());
    let applied = api.patch(&name.ca_secret(), &applying(), &Patch::Apply(&value)).await;
    applied.map_err(Error::api(doing))?;
    tracing::info!(cluster = name.name, "added a new certificate authority beside the old one");
    Ok(made)
}

fn ca_secret(
    desired: &Desired,
    made: &CertificateAuthority,
    previous: Option<&CertificateAuthority>,
    rotate: &str,
) -> Value {
    let mut data = json!({ "ca.crt": made.pair().certificate, "ca.key": made.pair().key });
    if let Some(previous) = previous {
        data["previous.crt"] = previous.pair().certificate.clone().into();
        data["previous.key"] = previous.pair().key.clone().into();
    }
    let mut value = secret_value(desired, &desired.name.ca_secret(), CA_COMPONENT, data);
    if !rotate.is_empty() {
        value["metadata"]["annotations"][ANNOTATION_ROTATE] = rotate.into();
    }
    value
}

/// Issues pairs for all ordinals that may exist soon. Existing pairs stay until they are due or the CA
/// changes. Returns whether nothing is left to do.
async fn pairs(
    ctx: &Context,
    desired: &Desired,
    ca: &CertificateAuthority,
    standing: MountedCertificates,
    live: Option<&Secret>,
    read: &Dereferenced,
    count: u32,
) -> Result<bool, Error> {
    let name = &desired.name;
    let newest = &ca.pair().certificate;
    let next = next_move(&standing, newest, everyone(&read.access, &read.observed, newest));
    let now = offset(ctx.now());
    let mut data = json!({ "ca.crt": next.bundle.concat() });
    let mut changed = next.bundle != standing.bundle || next.reissue;
    for ordinal in 0..count {
        let (crt, key) = (format!("{}.crt", name.pod(ordinal)), format!("{}.key", name.pod(ordinal)));
        let stands = |field: &str| live.map(|s| text(s, field)).unwrap_or_default();
        let (old_crt, old_key) = (stands(&crt), stands(&key));
        let stale = old_key.is_empty() || is_stale(&old_crt, ca.cluster(), ordinal, now);
        (data[&crt], data[&key]) = if next.reissue || stale {
            changed = true;
            let pair = ca.member(ordinal, now)?;
            (pair.certificate.into(), pair.key.into())
        } else {
            (old_crt.into(), old_key.into())
        };
    }
    if !changed {
        return Ok(next.settled);
    }
    let secret = name.tls_secret();
    let mut value = secret_value(desired, &secret, TLS_COMPONENT, data);
    if next.issued {
        value["metadata"]["annotations"][ANNOTATION_ISSUER] = fingerprint(newest).into();
    } else if let Some(issuer) = standing.issuer {
        value["metadata"]["annotations"][ANNOTATION_ISSUER] = issuer.into();
    }
    if let Some(version) = live.and_then(|s| s.resource_version()) {
        value["metadata"]["resourceVersion"] = version.into();
    }
    let api: Api<Secret> = Api::namespaced(ctx.client.clone(), &name.namespace);
    let doing = format!("writing the Secret {secret}");
    api.patch(&secret, &applying(), &Patch::Apply(&value)).await.map_err(Error::api(doing))?;
    Ok(next.settled)
}

/// A Secret whose data is given as text.
fn secret_value(desired: &Desired, name: &str, component: &str, data: Value) -> Value {
    let fields = data.as_object().into_iter().flatten();
    let bytes: BTreeMap<String, ByteString> = fields
        .map(|(key, text)| (key.clone(), ByteString(text.as_str().unwrap_or_default().as_bytes().to_vec())))
        .collect();
    json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "type": "Opaque",
        "metadata": build::metadata(desired, name, component),
        "data": bytes,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::names::ClusterName;

    fn ca() -> String {
        let name = ClusterName::new("ns", "demo", "u", "d");
        let now = time::OffsetDateTime::from_unix_timestamp(1_700_000_000).unwrap();
        CertificateAuthority::new(&name, now).unwrap().pair().certificate.clone()
    }

    fn standing(trusted: &[&String], issuer: Option<&String>) -> MountedCertificates {
        MountedCertificates {
            bundle: trusted.iter().flat_map(|c| bundle(c)).collect(),
            issuer: issuer.map(|c| fingerprint(c)),
        }
    }

    /// O5: first the bundle, then the pairs, then the old CA out, each when every member
    /// shows the step before.
    #[test]
    fn a_new_ca_comes_in_three_moves() {
        let (old, new) = (ca(), ca());
        let both = [bundle(&new), bundle(&old)].concat();
        let announced = next_move(&standing(&[&old], Some(&old)), &new, Some(Trust::Old));
        assert_eq!(
            announced,
            Move { bundle: both.clone(), reissue: false, issued: false, settled: false },
            "no pair changes before the bundle is everywhere"
        );
        for waits in [Some(Trust::Old), None] {
            let waiting = next_move(&standing(&[&new, &old], Some(&old)), &new, waits);
            assert_eq!((waiting.reissue, waiting.bundle), (false, both.clone()), "{waits:?}");
        }
        let pairs = next_move(&standing(&[&new, &old], Some(&old)), &new, Some(Trust::Both));
        assert_eq!(pairs, Move { bundle: both.clone(), reissue: true, issued: true, settled: false });
        for waits in [Some(Trust::Both), None] {
            let waiting = next_move(&standing(&[&new, &old], Some(&new)), &new, waits);
            assert_eq!((waiting.reissue, waiting.bundle), (false, both.clone()), "{waits:?}");
        }
        let out = next_move(&standing(&[&new, &old], Some(&new)), &new, Some(Trust::Newest));
        assert_eq!(out, Move { bundle: bundle(&new), reissue: false, issued: true, settled: true });
        let rest = next_move(&standing(&[&new], Some(&new)), &new, None);
        assert_eq!(rest, Move { bundle: bundle(&new), reissue: false, issued: true, settled: true });
    }

    /// What members showed about an older CA says nothing about the newest one.
    #[test]
    fn members_are_judged_by_the_newest_ca_only() {
        let world = crate::plan::tests::fixture::World::formed(3);
        let (old, new) = (ca(), ca());
        let pair = || crate::tls::Pair { certificate: String::new(), key: String::new() };
        let asked = |ca: &String| {
            Access::Tls(vec![crate::members::MemberAccess::new(Trust::Newest, ca.clone(), pair())])
        };
        assert_eq!(everyone(&asked(&new), &world.o, &new), Some(Trust::Newest));
        assert_eq!(everyone(&asked(&old), &world.o, &new), None);
        assert_eq!(everyone(&Access::NotYet, &world.o, &new), None);
        let mut behind = world.o.clone();
        behind.reports.get_mut(&1).unwrap().trust = Trust::Both;
        assert_eq!(everyone(&asked(&new), &behind, &new), Some(Trust::Both));
        behind.reports.remove(&1);
        assert_eq!(everyone(&asked(&new), &behind, &new), None, "one says nothing");
    }

    #[test]
    fn first_ca_needs_no_rotation() {
        let own = ca();
        let first = next_move(&standing(&[], None), &own, None);
        assert_eq!(first, Move { bundle: bundle(&own), reissue: true, issued: true, settled: true });
    }
}
