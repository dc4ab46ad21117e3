//! The certificates of a cluster with managed TLS: its CA, one for each ordinal, and the operator's client certificate.
//!
//! Certificates separate clusters, since each cluster has its own CA. Members are identified by member id, never by
//! certificate. docs: design/operator-rules.md, "TLS"; reference/remote-access.md, "Who is trusted".

use std::net::Ipv4Addr;
use std::ops::Range;

use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType,
};
use thiserror::Error;
use time::{Duration, OffsetDateTime};
use x509_parser::extensions::GeneralName;

use crate::model::names::ClusterName;

/// Validity of a CA.
const CA_LIFETIME: Duration = Duration::days(3650);
/// Validity of a member's certificate, which is renewed after two thirds of that time.
const MEMBER_LIFETIME: Duration = Duration::days(90);
/// Validity of the operator's client certificate. docs: design/operator-rules.md, "TLS".
const OPERATOR_LIFETIME: Duration = Duration::hours(24);
/// Largest expected difference between clocks: certificates are valid from this long before they are issued.
const MAX_CLOCK_SKEW: Duration = Duration::hours(1);

/// What precedes [`ClusterName::tls_id`] in the common name of a CA.
const CA_NAME_PREFIX: &str = "synod ";

/// A certificate could not be created or read.
#[derive(Debug, Error)]
pub enum TlsError {
    /// The library reported an error.
    #[error("cannot issue a certificate for {name}: {source}")]
    Make {
        /// The holder of the certificate.
        name: String,
        /// The error.
        source: rcgen::Error,
    },
    /// A stored key or certificate cannot be parsed.
    #[error(
        "the Secret {secret} does not hold a usable CA ({why}): restore it, or delete it to have a new CA rotated in \
         without a restart"
    )]
    Stored {
        /// The Secret.
        secret: String,
        /// The reason.
        why: String,
    },
}

/// A certificate and its key, in PEM format.
#[derive(Clone, PartialEq, Eq)]
pub struct CertifiedKey {
    /// The certificate.
    pub certificate: String,
    /// The key.
    pub key: String,
}

impl std::fmt::Debug for CertifiedKey {
    // A key must never appear in a log line.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pair").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}

/// The CA of one cluster.
pub struct CertificateAuthority {
    name: ClusterName,
    key_pair: CertifiedKey,
    issuer: Issuer<'static, KeyPair>,
}

impl CertificateAuthority {
    /// Creates a CA.
    ///
    /// # Errors
    /// If the system cannot provide random bytes.
    pub fn new(name: &ClusterName, now: OffsetDateTime) -> Result<CertificateAuthority, TlsError> {
        let failed = |source| TlsError::Make { name: name.name.clone(), source };
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(failed)?;
        let mut params = ca_params(name);
        params.not_before = now - MAX_CLOCK_SKEW;
        params.not_after = now + CA_LIFETIME;
        let certificate = params.self_signed(&key).map_err(failed)?.pem();
        let key_pair = CertifiedKey { certificate, key: key.serialize_pem() };
        Ok(CertificateAuthority { name: name.clone(), key_pair, issuer: Issuer::new(params, key) })
    }

    /// Loads a stored CA.
    ///
    /// # Errors
    /// If the key or the certificate cannot be parsed, or they do not match.
    pub fn load(name: &ClusterName, key_pair: CertifiedKey) -> Result<CertificateAuthority, TlsError> {
        let failed = |why: String| TlsError::Stored { secret: name.ca_secret(), why };
        let key = KeyPair::from_pem(&key_pair.key).map_err(|e| failed(e.to_string()))?;
        let (_, pem) = x509_parser::pem::parse_x509_pem(key_pair.certificate.as_bytes())
            .map_err(|e| failed(format!("ca.crt is not PEM: {e}")))?;
        let parsed = pem.parse_x509().map_err(|e| failed(format!("ca.crt is not a certificate: {e}")))?;
        if parsed.public_key().subject_public_key.data.as_ref() != key.public_key_raw() {
            return Err(failed("ca.key does not belong to ca.crt".into()));
        }
        let tls_id = tls_id(&key_pair.certificate).unwrap_or_else(|| name.tls_id.clone());
        let name = ClusterName { tls_id, ..name.clone() };
        Ok(CertificateAuthority { issuer: Issuer::new(ca_params(&name), key), name, key_pair })
    }

    /// The cluster for which it issues certificates, with the id that is in its own certificate.
    pub fn cluster(&self) -> &ClusterName {
        &self.name
    }

    /// Its certificate and key.
    pub fn key_pair(&self) -> &CertifiedKey {
        &self.key_pair
    }

    /// Issues a certificate for the pod at an ordinal, valid as a server and as a client. `client_hosts` are further DNS
    /// names, which remote clients dial.
    ///
    /// # Errors
    /// If the system cannot provide random bytes.
    pub fn issue_member_certificate(
        &self,
        ordinal: u32,
        client_hosts: &[String],
        now: OffsetDateTime,
    ) -> Result<CertifiedKey, TlsError> {
        let names = [&member_hosts(&self.name, ordinal), client_hosts].concat();
        let usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let pod = self.name.pod(ordinal);
        self.issue(&pod, &self.name.member_uri(ordinal), &names, usages, MEMBER_LIFETIME, now)
    }

    /// Issues the operator's client certificate.
    ///
    /// # Errors
    /// If the system cannot provide random bytes.
    pub fn issue_operator_certificate(&self, now: OffsetDateTime) -> Result<CertifiedKey, TlsError> {
        let usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.issue("synod-operator", &self.name.operator_uri(), &[], usages, OPERATOR_LIFETIME, now)
    }

    fn issue(
        &self,
        common_name: &str,
        uri: &str,
        hosts: &[String],
        usages: Vec<ExtendedKeyUsagePurpose>,
        lifetime: Duration,
        now: OffsetDateTime,
    ) -> Result<CertifiedKey, TlsError> {
        let failed = |source| TlsError::Make { name: common_name.to_owned(), source };
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(failed)?;
        let mut params = CertificateParams::default();
        params.distinguished_name = distinguished_name(common_name);
        params.not_before = now - MAX_CLOCK_SKEW;
        params.not_after = now + lifetime;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = usages;
        params.use_authority_key_identifier_extension = true;
        params.subject_alt_names.push(SanType::URI(to_ia5_string(uri).map_err(failed)?));
        for host in hosts {
            params.subject_alt_names.push(match host.parse() {
                Ok(address) => SanType::IpAddress(address),
                Err(_) => SanType::DnsName(to_ia5_string(host).map_err(failed)?),
            });
        }
        let certificate = params.signed_by(&key, &self.issuer).map_err(failed)?;
        Ok(CertifiedKey { certificate: certificate.pem(), key: key.serialize_pem() })
    }
}

/// The DNS names in a member's certificate. The operator verifies the one without the domain of the Kubernetes cluster, so
/// that the domain can change.
fn member_hosts(name: &ClusterName, ordinal: u32) -> [String; 5] {
    let (pod, service) = (name.pod(ordinal), name.peer_service());
    let namespaced = format!("{pod}.{service}.{}", name.namespace);
    [name.verified_host(ordinal), name.host(ordinal), namespaced, format!("{pod}.{service}"), pod]
}

fn to_ia5_string(text: &str) -> Result<Ia5String, rcgen::Error> {
    Ia5String::try_from(text)
}

fn distinguished_name(common_name: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    // X.520 allows 64 characters; the full name is in the alternative names.
    name.push(DnType::CommonName, common_name.chars().take(64).collect::<String>());
    name
}

/// The parameters of a CA except its dates. They are always the same for a cluster, so that a stored
/// key signs under the name that is in its certificate.
fn ca_params(name: &ClusterName) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = distinguished_name(&format!("{CA_NAME_PREFIX}{}", name.tls_id));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

/// The [`ClusterName::tls_id`] in the first CA certificate of a bundle; `None` if the operator did not issue it.
pub fn tls_id(bundle: &str) -> Option<String> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(bundle.as_bytes()).ok()?;
    let parsed = pem.parse_x509().ok()?;
    let common_name = parsed.subject().iter_common_name().next()?.as_str().ok()?;
    common_name.strip_prefix(CA_NAME_PREFIX).map(str::to_owned)
}

/// When a certificate is valid; `None` if it cannot be parsed.
fn validity(certificate: &str) -> Option<Range<OffsetDateTime>> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(certificate.as_bytes()).ok()?;
    let parsed = pem.parse_x509().ok()?;
    Some(parsed.validity().not_before.to_datetime()..parsed.validity().not_after.to_datetime())
}

/// Whether less than a third of a validity is left.
fn is_in_last_third(valid: &Range<OffsetDateTime>, now: OffsetDateTime) -> bool {
    now > valid.end - (valid.end - valid.start) / 3
}

/// Whether a certificate must be replaced: it cannot be parsed, or less than a third of its validity is left.
pub fn is_renewal_due(certificate: &str, now: OffsetDateTime) -> bool {
    validity(certificate).is_none_or(|valid| is_in_last_third(&valid, now))
}

/// Whether a certificate must be reissued: it is due, or not valid yet because the issuer's clock was ahead.
pub fn needs_reissue(certificate: &str, now: OffsetDateTime) -> bool {
    validity(certificate).is_none_or(|valid| now < valid.start || is_in_last_third(&valid, now))
}

/// Whether a member's certificate must be reissued: for its dates, or because it lacks the expected names.
pub fn is_stale(certificate: &str, name: &ClusterName, ordinal: u32, now: OffsetDateTime) -> bool {
    let Ok((_, pem)) = x509_parser::pem::parse_x509_pem(certificate.as_bytes()) else { return true };
    let Ok(parsed) = pem.parse_x509() else { return true };
    let Ok(Some(names)) = parsed.subject_alternative_name() else { return true };
    let uri = name.member_uri(ordinal);
    let has_uri = names.value.general_names.iter().any(|n| matches!(n, GeneralName::URI(u) if *u == uri));
    needs_reissue(certificate, now) || !has_uri || !has_hosts(certificate, &[name.verified_host(ordinal)])
}

/// Whether a certificate is valid for all these IPv4 addresses and DNS names; wildcards count.
pub fn has_hosts(certificate: &str, hosts: &[String]) -> bool {
    let Ok((_, pem)) = x509_parser::pem::parse_x509_pem(certificate.as_bytes()) else { return false };
    let Ok(parsed) = pem.parse_x509() else { return false };
    let Ok(Some(names)) = parsed.subject_alternative_name() else { return false };
    hosts.iter().all(|host| {
        let wildcard = host.split_once('.').map(|(_, parent)| format!("*.{parent}"));
        names.value.general_names.iter().any(|name| match (name, host.parse::<Ipv4Addr>()) {
            (GeneralName::IPAddress(octets), Ok(address)) => *octets == address.octets(),
            (GeneralName::DNSName(name), Err(_)) => name == host || Some(*name) == wildcard.as_deref(),
            _ => false,
        })
    })
}

/// The URIs among a certificate's subject alternative names.
pub fn uris(certificate: &str) -> Vec<String> {
    let Ok((_, pem)) = x509_parser::pem::parse_x509_pem(certificate.as_bytes()) else { return Vec::new() };
    let Ok(parsed) = pem.parse_x509() else { return Vec::new() };
    let Ok(Some(names)) = parsed.subject_alternative_name() else { return Vec::new() };
    let as_uri = |name: &GeneralName<'_>| {
        if let GeneralName::URI(uri) = name { Some((*uri).to_owned()) } else { None }
    };
    names.value.general_names.iter().filter_map(as_uri).collect()
}

/// The certificates of a bundle, each in PEM format. Anything else in the text is ignored.
pub fn split_bundle(text: &str) -> Vec<String> {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    const END: &str = "-----END CERTIFICATE-----";
    let text = text.replace("\r\n", "\n");
    let bodies = text.split(BEGIN).skip(1).filter_map(|part| Some(part.split_once(END)?.0));
    bodies.filter(|body| !body.contains('-')).map(|body| format!("{BEGIN}{body}{END}\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name() -> ClusterName {
        ClusterName::new("ns", "demo", "0b9c", "cluster.local")
    }

    fn at(days: i64) -> OffsetDateTime {
        OffsetDateTime::UNIX_EPOCH + Duration::days(20_000 + days)
    }

    #[test]
    fn member_certificate_names_its_pod_and_cluster() {
        let ca = CertificateAuthority::new(&name(), at(0)).unwrap();
        let stored = CertificateAuthority::load(&name(), ca.key_pair().clone()).unwrap();
        let key_pair = stored.issue_member_certificate(2, &[], at(0)).unwrap();
        let (_, pem) = x509_parser::pem::parse_x509_pem(key_pair.certificate.as_bytes()).unwrap();
        let cert = pem.parse_x509().unwrap();
        let (_, issuer) = x509_parser::pem::parse_x509_pem(ca.key_pair().certificate.as_bytes()).unwrap();
        let issuer = issuer.parse_x509().unwrap();
        assert_eq!(cert.issuer().to_string(), issuer.subject().to_string());
        let names = cert.subject_alternative_name().unwrap().unwrap().value.general_names.clone();
        let text: Vec<String> = names.iter().map(ToString::to_string).collect();
        assert!(
            text.iter().any(|n| n.contains("spiffe://synod.dev/ns/ns/cluster/0b9c/member/demo-2")),
            "{text:?}"
        );
        assert!(text.iter().any(|n| n.contains("demo-2.demo-peers.ns.svc")), "{text:?}");
        assert!(text.iter().any(|n| n.contains("demo-2.demo-peers.ns.svc.cluster.local")), "{text:?}");
        assert!(!is_renewal_due(&key_pair.certificate, at(59)));
        assert!(is_renewal_due(&key_pair.certificate, at(61)));
        assert!(!is_stale(&key_pair.certificate, &name(), 2, at(0)));
        assert!(is_stale(&key_pair.certificate, &name(), 2, at(-1)), "the clock was ahead");
    }

    /// A certificate is replaced not only when it is about to expire, but also if it has another name.
    #[test]
    fn certificate_of_another_name_is_stale() {
        let ca = CertificateAuthority::new(&name(), at(0)).unwrap();
        let key_pair = ca.issue_member_certificate(2, &[], at(0)).unwrap();
        assert!(!is_stale(&key_pair.certificate, &name(), 2, at(0)));
        assert!(is_stale(&key_pair.certificate, &name(), 1, at(0)));
        assert!(is_stale(&key_pair.certificate, &ClusterName { tls_id: "other".into(), ..name() }, 2, at(0)));
        assert!(!is_stale(
            &key_pair.certificate,
            &ClusterName { domain: "other".into(), ..name() },
            2,
            at(0)
        ));
    }

    #[test]
    fn bundle_is_read_certificate_by_certificate() {
        let make = || CertificateAuthority::new(&name(), at(0)).unwrap().key_pair().certificate.clone();
        let (a, b) = (make(), make());
        assert_eq!(split_bundle(&format!("{a}{b}")), [a.replace("\r\n", "\n"), b.replace("\r\n", "\n")]);
        assert_eq!(split_bundle("nothing"), [""; 0]);
        // Regression: a key in front of a certificate was published to the clients' namespaces.
        let key = CertificateAuthority::new(&name(), at(0)).unwrap().key_pair().key.clone();
        assert_eq!(split_bundle(&format!("{key}{a}{key}{b}{key}")), split_bundle(&format!("{a}{b}")));
    }

    #[test]
    fn operator_certificate_lasts_a_day_and_names_no_host() {
        let ca = CertificateAuthority::new(&name(), at(0)).unwrap();
        let key_pair = ca.issue_operator_certificate(at(0)).unwrap();
        let (_, pem) = x509_parser::pem::parse_x509_pem(key_pair.certificate.as_bytes()).unwrap();
        let cert = pem.parse_x509().unwrap();
        let names = cert.subject_alternative_name().unwrap().unwrap().value.general_names.clone();
        assert_eq!(names.len(), 1);
        assert!(names[0].to_string().contains("spiffe://synod.dev/ns/ns/cluster/0b9c/operator"));
        assert!(is_renewal_due(&key_pair.certificate, at(1)));
    }

    #[test]
    fn key_of_another_ca_is_rejected() {
        let (a, b) = (
            CertificateAuthority::new(&name(), at(0)).unwrap(),
            CertificateAuthority::new(&name(), at(0)).unwrap(),
        );
        let mixed =
            CertifiedKey { certificate: a.key_pair().certificate.clone(), key: b.key_pair().key.clone() };
        assert!(matches!(CertificateAuthority::load(&name(), mixed), Err(TlsError::Stored { .. })));
    }

    #[test]
    fn unparsable_certificate_is_due() {
        assert!(is_renewal_due("no certificate", at(0)));
    }

    #[test]
    fn key_stays_out_of_debug_output() {
        let ca = CertificateAuthority::new(&name(), at(0)).unwrap();
        assert!(!format!("{:?}", ca.key_pair()).contains("PRIVATE"));
    }
}
