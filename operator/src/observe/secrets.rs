//! Reads a cluster's CA, and issues the operator's client certificate from it.

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;
use kube::{Api, ResourceExt};
use time::OffsetDateTime;

use crate::build::Kind;
use crate::context::Context;
use crate::crd::TlsMode;
use crate::error::Error;
use crate::model::report::Trust;
use crate::observe::ownership::check_owner;
use crate::tls::{CertificateAuthority, CertifiedKey, has_hosts, needs_reissue, split_bundle, tls_id, uris};
use crate::validate::Desired;

use crate::members::{Access, MemberAccess};

/// The operator's credentials for the members of this cluster, and the id in its managed certificates, if there are any.
pub(super) async fn load_access(ctx: &Context, desired: &Desired) -> Result<(Access, Option<String>), Error> {
    match desired.spec.tls.mode {
        TlsMode::Disabled => Ok((Access::Plain, None)),
        TlsMode::Provided => Ok((provided_access(ctx, desired).await?, None)),
        TlsMode::Managed => {
            let stored = ca(ctx, desired).await?;
            let pairs = read_secret(ctx, desired, &desired.name.tls_secret()).await?;
            let trusted = pairs.map(|secret| secret_field(&secret, "ca.crt")).unwrap_or_default();
            let id = stored.as_ref().map(|stored| stored.ca.cluster().tls_id.clone());
            Ok((
                managed_access(ctx, desired, stored, split_bundle(&trusted))?,
                id.or_else(|| tls_id(&trusted)),
            ))
        }
    }
}

/// Credentials for the members of a cluster with managed TLS, newest first. During a CA rotation, the credentials that a
/// member accepts show how far it is. docs: design/operator-rules.md, "TLS".
fn managed_access(
    ctx: &Context,
    desired: &Desired,
    stored: Option<StoredCa>,
    mounted: Vec<String>,
) -> Result<Access, Error> {
    let name = &desired.name;
    let Some(stored) = stored else {
        let key_pair = ctx.last_key_pair(&name.uid);
        return Ok(match (key_pair, mounted.is_empty()) {
            (Some(key_pair), false) => {
                Access::Tls(vec![MemberAccess::new(Trust::Old, mounted.concat(), key_pair)])
            }
            _ => Access::NotYet,
        });
    };
    let newest = stored.ca.key_pair().certificate.clone();
    let now = to_offset_date_time(ctx.now());
    let old = match &stored.previous {
        Some(previous) => Some(previous.issue_operator_certificate(now)?),
        None => ctx.last_key_pair(&name.uid),
    };
    let key_pair = match ctx.key_pair(&name.uid, &newest).filter(|p| !needs_reissue(&p.certificate, now)) {
        Some(key_pair) => key_pair,
        None => stored.ca.issue_operator_certificate(now)?,
    };
    let settled = mounted.is_empty() || mounted == split_bundle(&newest);
    let mut candidates = vec![MemberAccess::new(Trust::Newest, newest.clone(), key_pair.clone())];
    if settled {
        ctx.cache_key_pair(&name.uid, &newest, key_pair);
    } else {
        let mut both = split_bundle(&newest);
        both.extend(mounted.into_iter().filter(|c| !split_bundle(&newest).contains(c)));
        candidates.push(MemberAccess::new(Trust::Both, both.concat(), key_pair));
        candidates.extend(old.map(|key_pair| MemberAccess::new(Trust::Old, both.concat(), key_pair)));
    }
    Ok(Access::Tls(candidates))
}

/// The stored CA of a cluster.
pub(crate) struct StoredCa {
    /// The newest one.
    pub(crate) ca: CertificateAuthority,
    /// The previous one, during a rotation.
    pub(crate) previous: Option<CertificateAuthority>,
    /// The Secret.
    pub(crate) secret: Secret,
}

/// The stored CA of a cluster, if there is one.
pub(crate) async fn ca(ctx: &Context, desired: &Desired) -> Result<Option<StoredCa>, Error> {
    let Some(secret) = read_secret(ctx, desired, &desired.name.ca_secret()).await? else { return Ok(None) };
    let key_pair =
        |crt, key| CertifiedKey { certificate: secret_field(&secret, crt), key: secret_field(&secret, key) };
    let ca = CertificateAuthority::load(&desired.name, key_pair("ca.crt", "ca.key"))?;
    let previous = key_pair("previous.crt", "previous.key");
    let previous = Some(previous).filter(|p| !p.key.is_empty());
    let previous = previous.and_then(|key_pair| CertificateAuthority::load(&desired.name, key_pair).ok());
    Ok(Some(StoredCa { ca, previous, secret }))
}

/// A Secret of this cluster, if there is one.
pub(crate) async fn read_secret(
    ctx: &Context,
    desired: &Desired,
    name: &str,
) -> Result<Option<Secret>, Error> {
    let secrets: Api<Secret> = Api::namespaced(ctx.client.clone(), &desired.name.namespace);
    let secret = secrets.get_opt(name).await.map_err(Error::api(format!("reading the Secret {name}")))?;
    if let Some(secret) = &secret {
        check_owner(&secret.metadata, desired, Kind::Secret)?;
    }
    Ok(secret)
}

/// Converts the time to the type that certificates use.
pub(crate) fn to_offset_date_time(now: Timestamp) -> OffsetDateTime {
    OffsetDateTime::from_unix_timestamp(now.as_second()).unwrap_or(OffsetDateTime::UNIX_EPOCH)
}

/// The operator's credentials from the user's Secrets. It reads them again and again, so a renewal needs no action.
async fn provided_access(ctx: &Context, desired: &Desired) -> Result<Access, Error> {
    let tls = &desired.spec.tls;
    let members = provided_secret(ctx, desired, tls.secret_name.as_deref().unwrap_or_default()).await?;
    let ca = required_field(&members, "ca.crt", "use an issuer that writes the certificate of its CA there")?;
    let (own, stem, hint) = match &tls.operator_secret_name {
        Some(name) => {
            (provided_secret(ctx, desired, name).await?, "tls", "it must be of the type kubernetes.io/tls")
        }
        None => (
            members.clone(),
            "operator",
            "set tls.operatorSecretName to a Secret with a client certificate for the operator",
        ),
    };
    let certificate = required_field(&own, &format!("{stem}.crt"), hint)?;
    let key = required_field(&own, &format!("{stem}.key"), hint)?;
    check_names(desired, &members, &own, &certificate)?;
    Ok(Access::Tls(vec![MemberAccess::new(Trust::Newest, ca, CertifiedKey { certificate, key })]))
}

async fn provided_secret(ctx: &Context, desired: &Desired, name: &str) -> Result<Secret, Error> {
    let secrets: Api<Secret> = Api::namespaced(ctx.client.clone(), &desired.name.namespace);
    let secret = secrets.get_opt(name).await.map_err(Error::api(format!("reading the Secret {name}")))?;
    let hint = "create it, or wait for its issuer";
    secret.ok_or_else(|| Error::Secret { secret: name.to_owned(), why: "does not exist".into(), hint })
}

fn required_field(secret: &Secret, field: &str, hint: &'static str) -> Result<String, Error> {
    let unusable = |why, hint| Error::Secret { secret: secret.name_any(), why, hint };
    match read_pem_field(secret, field) {
        Ok(value) if value.is_empty() => Err(unusable(format!("has no {field}"), hint)),
        Ok(value) => Ok(value),
        Err(error) => Err(unusable(format!("has an unreadable {field} ({error})"), "create it again")),
    }
}

/// Names what the members' shared certificate or the operator's lacks. A failed handshake would not say that.
fn check_names(
    desired: &Desired,
    members: &Secret,
    own: &Secret,
    own_certificate: &str,
) -> Result<(), Error> {
    let (name, shared) = (&desired.name, secret_field(members, "tls.crt"));
    if shared.is_empty() {
        return Ok(());
    }
    let lacks = |secret: &Secret, what: String| {
        let why = format!("has a certificate without {what}");
        Err(Error::Secret { secret: secret.name_any(), why, hint: "issue it again with that name" })
    };
    let member_uris = uris(&shared);
    let Some((cluster, _)) = member_uris.iter().find_map(|uri| uri.split_once("/member/")) else {
        return lacks(
            members,
            format!("the URI spiffe://cluster.local/ns/{}/cluster/{}/member/any", name.namespace, name.name),
        );
    };
    if !has_hosts(&shared, &[name.verified_host(0)]) {
        return lacks(members, format!("the DNS name *.{}.{}.svc", name.peer_service(), name.namespace));
    }
    let operator_uri = format!("{cluster}/operator");
    if !uris(own_certificate).contains(&operator_uri) {
        return lacks(own, format!("the URI {operator_uri}"));
    }
    Ok(())
}

/// A field of a Secret as text; empty if it is missing or not text.
pub(crate) fn secret_field(secret: &Secret, field: &str) -> String {
    read_pem_field(secret, field).unwrap_or_default()
}

/// A missing field is empty.
fn read_pem_field(secret: &Secret, field: &str) -> std::io::Result<String> {
    let bytes = secret.data.as_ref().and_then(|data| data.get(field)).map(|bytes| bytes.0.as_slice());
    synod_input::text::read_pem(bytes.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::ByteString;

    fn ca_of(content: &[u8]) -> Result<String, Error> {
        let data = [("ca.crt".to_owned(), ByteString(content.to_vec()))];
        required_field(&Secret { data: Some(data.into()), ..Secret::default() }, "ca.crt", "")
    }

    #[test]
    fn secret_may_be_made_from_files_of_windows() {
        assert_eq!(ca_of(b"\xef\xbb\xbfPEM\r\n").unwrap(), "PEM\n");
        assert!(ca_of(b"\xff\xfeP\0").unwrap_err().to_string().contains("UTF-16"));
    }
}
