//! The certificates of a cluster with managed TLS: its CA, a pair for each ordinal, and
//! the operator's own pair.
//!
//! Certificates separate clusters, since each cluster has its own CA. Members are told apart by member
//! id, never by certificate. docs: operator-rules.md, "TLS"; security.md, "Who is trusted".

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
/// Validity of a member's pair, which is renewed after two thirds of that time.
const MEMBER_LIFE: Duration = Duration::days(90);
/// Validity of the operator's own pair. docs: operator-rules.md, "TLS".
const OPERATOR_LIFE: Duration = Duration::hours(24);
/// Largest expected difference between clocks: certificates are valid from this long before they are issued.
const SKEW: Duration = Duration::hours(1);

/// What precedes [`ClusterName::tls_id`] in the common name of a CA.
const CA_NAME_PREFIX: &str = "synod ";

/// A certificate could not be created or read.
#[derive(Debug, Error)]
pub enum TlsError {
    /// The library reported an error.
    #[error("cannot make a certificate for {name}: {source}")]
    Make {
        /// The holder of the certificate.
        name: String,
        /// The error.
        source: rcgen::Error,
    },
    /// A stored key or certificate cannot be parsed.
    #[error(
        "the Secret {secret} does not hold a usable authority ({why}): restore it, or delete it; a new authority is \
         then brought in beside the old one, without a restart"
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
pub struct Pair {
    /// The certificate.
    pub certificate: String,
    /// The key.
    pub key: String,
}

impl std::fmt::Debug for Pair {
    // A key must never appear in a log line.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pair").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}

/// The CA of one cluster.
pub struct CertificateAuthority {
    name: ClusterName,
    pair: Pair,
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
        params.not_before = now - SKEW;
        params.not_after = now + CA_LIFETIME;
        let certificate = params.self_signed(&key).map_err(failed)?.pem();
        let pair = Pair { certificate, key: key.serialize_pem() };
        Ok(CertificateAuthority { name: name.clone(), pair, issuer: Issuer::new(params, key) })
    }

    /// Loads a stored CA.
    ///
    /// # Errors
    /// If the key or the certificate cannot be parsed, or they do not match.
    pub fn stored(name: &ClusterName, pair: Pair) -> Result<CertificateAuthority, TlsError> {
        let failed = |why: String| TlsError::Stored { secret: name.ca_secret(), why };
        let key = KeyPair::from_pem(&pair.key).map_err(|e| failed(e.to_string()))?;
        let (_, pem) = x509_parser::pem::parse_x509_pem(pair.certificate.as_bytes())
            .map_err(|e| failed(format!("ca.crt is no PEM: {e}")))?;
        let parsed = pem.parse_x509().map_err(|e| failed(format!("ca.crt is no certificate: {e}")))?;
        if parsed.public_key().subject_public_key.data.as_ref() != key.public_key_raw() {
            return Err(failed("ca.key does not belong to ca.crt".into()));
        }
        let tls_id = tls_id(&pair.certificate).unwrap_or_else(|| name.tls_id.clone());
        let name = ClusterName { tls_id, ..name.clone() };
        Ok(CertificateAuthority { issuer: Issuer::new(ca_params(&name), key), name, pair })
    }

    /// The cluster for which it issues certificates, with the id that is in its own certificate.
    pub fn cluster(&self) -> &ClusterName {
        &self.name
    }

    /// Its certificate and key.
    pub fn pair(&self) -> &Pair {
        &self.pair
    }

    /// Issues a pair for the pod at an ordinal: server and client certificate, for the peer
    /// and the admin port.
    ///
    /// # Errors
    /// If the system cannot provide random bytes.
    pub fn member(&self, ordinal: u32, now: OffsetDateTime) -> Result<Pair, TlsError> {
        let names = member_hosts(&self.name, ordinal);
        let usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let pod = self.name.pod(ordinal);
        self.issue(&pod, &self.name.member_uri(ordinal), &names, usages, MEMBER_LIFE, now)
    }

    /// Issues the operator's own client pair.
    ///
    /// # Errors
    /// If the system cannot provide random bytes.
    pub fn operator(&self, now: OffsetDateTime) -> Result<Pair, TlsError> {
        let usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.issue("synod-operator", &self.name.operator_uri(), &[], usages, OPERATOR_LIFE, now)
    }

    fn issue(
        &self,
        common_name: &str,
        uri: &str,
        hosts: &[String],
        usages: Vec<ExtendedKeyUsagePurpose>,
        life: Duration,
        now: OffsetDateTime,
    ) -> Result<Pair, TlsError> {
        let failed = |source| TlsError::Make { name: common_name.to_owned(), source };
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(failed)?;
        let mut params = CertificateParams::default();
        params.distinguished_name = distinguished_name(common_name);
        params.not_before = now - SKEW;
        params.not_after = now + life;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = usages;
        params.use_authority_key_identifier_extension = true;
        params.subject_alt_names.push(SanType::URI(ia5(uri).map_err(failed)?));
        for host in hosts {
            params.subject_alt_names.push(SanType::DnsName(ia5(host).map_err(failed)?));
        }
        let certificate = params.signed_by(&key, &self.issuer).map_err(failed)?;
        Ok(Pair { certificate: certificate.pem(), key: key.serialize_pem() })
    }
}

/// The DNS names in a member's certificate. Only the first version's operator, after a roll-back, asks for the name with
/// the domain of the Kubernetes cluster, so that the domain can change.
fn member_hosts(name: &ClusterName, ordinal: u32) -> [String; 5] {
    let (pod, service) = (name.pod(ordinal), name.peer_service());
    let namespaced = format!("{pod}.{service}.{}", name.namespace);
    [name.dialled(ordinal), name.host(ordinal), namespaced, format!("{pod}.{service}"), pod]
}

fn ia5(text: &str) -> Result<Ia5String, rcgen::Error> {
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
fn validity(certificate: &str) -> Option<(OffsetDateTime, OffsetDateTime)> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(certificate.as_bytes()).ok()?;
    let parsed = pem.parse_x509().ok()?;
    Some((parsed.validity().not_before.to_datetime(), parsed.validity().not_after.to_datetime()))
}

/// Whether less than a third of a validity is left.
fn is_late((from, to): (OffsetDateTime, OffsetDateTime), now: OffsetDateTime) -> bool {
    now > to - (to - from) / 3
}

/// Whether a certificate must be replaced: it cannot be parsed, or less than a third of its validity is left.
pub fn is_due(certificate: &str, now: OffsetDateTime) -> bool {
    validity(certificate).is_none_or(|valid| is_late(valid, now))
}

/// Whether a pair must be replaced: its certificate is due, or not valid yet, since the clock of the operator that issued it
/// was ahead.
pub fn is_unfit(certificate: &str, now: OffsetDateTime) -> bool {
    validity(certificate).is_none_or(|valid| now < valid.0 || is_late(valid, now))
}

/// Whether a member's certificate must be replaced: it is unfit, or does not contain the name that the operator expects.
pub fn is_stale(certificate: &str, name: &ClusterName, ordinal: u32, now: OffsetDateTime) -> bool {
    let Ok((_, pem)) = x509_parser::pem::parse_x509_pem(certificate.as_bytes()) else { return true };
    let Ok(parsed) = pem.parse_x509() else { return true };
    let Ok(Some(names)) = parsed.subject_alternative_name() else { return true };
    let has_host = |wanted: &str| {
        names.value.general_names.iter().any(|n| matches!(n, GeneralName::DNSName(host) if *host == wanted))
    };
    let uri = name.member_uri(ordinal);
    let has_uri = names.value.general_names.iter().any(|n| matches!(n, GeneralName::URI(u) if *u == uri));
    is_unfit(certificate, now) || !has_uri || !has_host(&name.dialled(ordinal))
}

/// The certificates of a bundle, each in PEM format. Anything else in the text is ignored.
pub fn bundle(text: &str) -> Vec<String> {
    const END: &str = "-----END CERTIFICATE-----";
    let text = text.replace("\r\n", "\n");
    let parts = text.split_inclusive(END).filter(|part| part.contains(END));
    parts.map(|part| format!("{}\n", part.trim())).collect()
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
    fn a_pair_names_its_pod_and_its_cluster() {
        let ca = CertificateAuthority::new(&name(), at(0)).unwrap();
        let stored = CertificateAuthority::stored(&name(), ca.pair().clone()).unwrap();
        let pair = stored.member(2, at(0)).unwrap();
        let (_, pem) = x509_parser::pem::parse_x509_pem(pair.certificate.as_bytes()).unwrap();
        let cert = pem.parse_x509().unwrap();
        let (_, issuer) = x509_parser::pem::parse_x509_pem(ca.pair().certificate.as_bytes()).unwrap();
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
        assert!(!is_due(&pair.certificate, at(59)));
        assert!(is_due(&pair.certificate, at(61)));
        assert!(!is_stale(&pair.certificate, &name(), 2, at(0)));
        assert!(is_stale(&pair.certificate, &name(), 2, at(-1)), "the clock was ahead");
    }

    /// O35: a certificate is replaced not only when it is about to expire, but also if it has another name.
    #[test]
    fn a_certificate_of_another_name_is_stale() {
        let ca = CertificateAuthority::new(&name(), at(0)).unwrap();
        let pair = ca.member(2, at(0)).unwrap();
        assert!(!is_stale(&pair.certificate, &name(), 2, at(0)));
        assert!(is_stale(&pair.certificate, &name(), 1, at(0)));
        assert!(is_stale(&pair.certificate, &ClusterName { tls_id: "other".into(), ..name() }, 2, at(0)));
        assert!(!is_stale(&pair.certificate, &ClusterName { domain: "other".into(), ..name() }, 2, at(0)));
    }

    #[test]
    fn a_bundle_is_read_certificate_by_certificate() {
        let make = || CertificateAuthority::new(&name(), at(0)).unwrap().pair().certificate.clone();
        let (a, b) = (make(), make());
        assert_eq!(bundle(&format!("{a}{b}")), [a.replace("\r\n", "\n"), b.replace("\r\n", "\n")]);
        assert_eq!(bundle("nothing"), [""; 0]);
    }

    #[test]
    fn the_operators_pair_lives_a_day_and_names_no_host() {
        let ca = CertificateAuthority::new(&name(), at(0)).unwrap();
        let pair = ca.operator(at(0)).unwrap();
        let (_, pem) = x509_parser::pem::parse_x509_pem(pair.certificate.as_bytes()).unwrap();
        let cert = pem.parse_x509().unwrap();
        let names = cert.subject_alternative_name().unwrap().unwrap().value.general_names.clone();
        assert_eq!(names.len(), 1);
        assert!(names[0].to_string().contains("spiffe://synod.dev/ns/ns/cluster/0b9c/operator"));
        assert!(is_due(&pair.certificate, at(1)));
    }

    #[test]
    fn a_key_of_another_ca_is_rejected() {
        let (a, b) = (
            CertificateAuthority::new(&name(), at(0)).unwrap(),
            CertificateAuthority::new(&name(), at(0)).unwrap(),
        );
        let mixed = Pair { certificate: a.pair().certificate.clone(), key: b.pair().key.clone() };
        assert!(matches!(CertificateAuthority::stored(&name(), mixed), Err(TlsError::Stored { .. })));
    }

    #[test]
    fn what_does_not_parse_is_due() {
        assert!(is_due("no certificate", at(0)));
    }

    #[test]
    fn a_key_stays_out_of_debug_output() {
        let ca = CertificateAuthority::new(&name(), at(0)).unwrap();
        assert!(!format!("{:?}", ca.pair()).contains("PRIVATE"));
    }
}
