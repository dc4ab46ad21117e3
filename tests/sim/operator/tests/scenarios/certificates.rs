//! Managed TLS.

use k8s_openapi::api::core::v1::Secret;
use serde_json::json;
use std::collections::BTreeMap;
use synod_operator::tls::split_bundle;
use synod_opsim::api::{CLUSTER, SET};
use synod_opsim::run::Scenario;
use x509_parser::extensions::ParsedExtension;

use super::{CA, KEY_PAIRS, annotate, new, with_tls};

/// The CA bundle and the certificate that each member has loaded, by pod.
pub(super) type LoadedCertificates = BTreeMap<String, (String, String)>;

/// A field of a Secret as text.
pub(super) fn secret_field(s: &Scenario, secret: &str, name: &str) -> String {
    let secret: Secret = serde_json::from_value(s.object(secret)).unwrap();
    String::from_utf8(secret.data.unwrap()[name].0.clone()).unwrap()
}

/// The key identifiers of a certificate's subject and issuer.
fn key_ids(pem: &str) -> (Vec<u8>, Vec<u8>) {
    let (_, pem) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).unwrap();
    let (mut subject, mut issuer) = (Vec::new(), Vec::new());
    for extension in pem.parse_x509().unwrap().extensions() {
        match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => subject = id.0.to_vec(),
            ParsedExtension::AuthorityKeyIdentifier(id) => {
                issuer = id.key_identifier.as_ref().unwrap().0.to_vec()
            }
            _ => {}
        }
    }
    (subject, issuer)
}

pub(super) fn trusts(cas: &str, certificate: &str) -> bool {
    let (_, issuer) = key_ids(certificate);
    !issuer.is_empty() && split_bundle(cas).iter().any(|ca| key_ids(ca).0 == issuer)
}

/// The kubelet updates the files of a pod, and its member loads them.
pub(super) fn reload(s: &mut Scenario, loaded: &mut LoadedCertificates, ordinal: u32) {
    let files =
        (secret_field(s, KEY_PAIRS, "ca.crt"), secret_field(s, KEY_PAIRS, &format!("demo-{ordinal}.crt")));
    loaded.insert(format!("demo-{ordinal}"), files);
    let loaded = loaded.clone();
    s.handshake = Box::new(move |target| {
        let ((cas, certificate), operator) = (&loaded[&target.pod], target.credentials.as_ref().unwrap());
        trusts(cas, &operator.key_pair.certificate) && trusts(&operator.ca, certificate)
    });
}

#[test]
fn certificates_are_issued_while_paused() {
    let mut s = new(json!({ "tls": { "mode": "Managed" }, "paused": true }));
    s.settle();
    assert!(s.server.get(CA).is_some() && s.server.get(KEY_PAIRS).is_some() && s.server.get(SET).is_none());
    assert_eq!(s.condition("Reconciling").1, "Paused");
}

/// Kubelets update the pods' files one after the other, and the operator may restart meanwhile.
#[test]
fn ca_rotation_never_breaks_trust_between_members() {
    for (is_deleted, restarts) in [(true, false), (true, true), (false, false), (false, true)] {
        let (mut s, mut loaded) = (with_tls(), LoadedCertificates::new());
        let (pods, old) = (s.pods(), secret_field(&s, CA, "ca.crt"));
        (0..3).for_each(|ordinal| reload(&mut s, &mut loaded, ordinal));
        if is_deleted {
            s.server.remove(CA);
        } else {
            annotate(&mut s, CLUSTER, "synod.dev/rotate-ca", "1");
        }
        let mut sizes = Vec::new();
        for round in 0..18 {
            if restarts && round % 5 == 3 {
                s.restart_operator();
            }
            s.run_for(20);
            reload(&mut s, &mut loaded, round % 3);
            let is_trusted = |certificate: &str| loaded.values().all(|(cas, _)| trusts(cas, certificate));
            assert!(loaded.values().all(|(_, certificate)| is_trusted(certificate)), "round {round}");
            sizes.push(loaded.values().map(|(cas, _)| split_bundle(cas).len()).collect::<Vec<_>>());
        }
        assert!(sizes.contains(&vec![2; 3]) && sizes.last() == Some(&vec![1; 3]), "{sizes:?}");
        assert_ne!(secret_field(&s, CA, "ca.crt"), old);
        assert_eq!(s.pods(), pods);
        s.assert_ready();
    }
}

/// Regression: the operator kept the reads from before its new CA for half an hour, and queried no member.
#[test]
fn members_are_queried_again_after_both_secrets_were_deleted() {
    let mut s = with_tls();
    s.server.remove(CA);
    s.server.remove(KEY_PAIRS);
    for _ in 0..2 {
        s.run_for(90);
        s.assert_ready();
    }
}
