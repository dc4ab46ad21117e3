//! Certificate authorities for tests, and the certificates that they sign.

use rcgen::{BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, SanType};
use std::path::Path;
use time::{Duration, OffsetDateTime};
use tonic::transport::{Certificate, ClientTlsConfig, Identity};

/// DNS name in a server's certificate, besides its role: members listen on many addresses here.
const SERVER: &str = "member.synod.test";
/// Validity of a pair that must not expire during a test.
pub const LONG_VALIDITY: Duration = Duration::days(1);

/// A cluster's certificate authority.
pub struct Ca {
    pub pem: String,
    /// An IP address that the next certificates are also valid for.
    pub address: Option<std::net::IpAddr>,
    issuer: Issuer<'static, KeyPair>,
    prefix: String,
}

impl Ca {
    pub fn new(uid: &str) -> Ca {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let pem = params.self_signed(&key).unwrap().pem();
        let prefix = format!("spiffe://synod.dev/ns/test/cluster/{uid}");
        Ca { pem, address: None, issuer: Issuer::new(params, key), prefix }
    }

    /// A certificate and its key, valid from now on for this time.
    pub fn issue_key_pair(&self, role: &str, valid: Duration) -> (String, String) {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
        params.not_before = OffsetDateTime::now_utc() - Duration::hours(1);
        params.not_after = OffsetDateTime::now_utc() + valid;
        let uri = format!("{}/{role}", self.prefix);
        params.subject_alt_names =
            vec![SanType::URI(uri.try_into().unwrap()), SanType::DnsName(SERVER.try_into().unwrap())];
        params.subject_alt_names.extend(self.address.map(SanType::IpAddress));
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        (certificate.pem(), key.serialize_pem())
    }

    /// The client configuration for this role.
    pub fn client(&self, role: &str) -> ClientTlsConfig {
        let (certificate, key) = self.issue_key_pair(role, LONG_VALIDITY);
        ClientTlsConfig::new()
            .ca_certificate(Certificate::from_pem(&self.pem))
            .domain_name(SERVER)
            .identity(Identity::from_pem(certificate, key))
    }

    /// Writes a member's files.
    pub fn write(&self, dir: &Path, name: &str) {
        self.write_valid(dir, name, LONG_VALIDITY, &self.pem);
    }

    /// Writes a member's files: a pair with this validity, and a bundle of authorities.
    pub fn write_valid(&self, dir: &Path, name: &str, valid: Duration, bundle: &str) {
        std::fs::create_dir_all(dir).unwrap();
        let (certificate, key) = self.issue_key_pair(&format!("member/{name}"), valid);
        std::fs::write(dir.join("ca.crt"), bundle).unwrap();
        std::fs::write(dir.join(format!("{name}.crt")), certificate).unwrap();
        std::fs::write(dir.join(format!("{name}.key")), key).unwrap();
    }
}
