//! Certificates provided by a user, on a real Kubernetes and under load (docs: reference/operator.md, "Certificates").
//! `day_two.rs` covers those that the operator issues.

use std::process::Command;

use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, SanType,
};
use serde_json::{Map, Value, json};
use synod_cluster::run::{output, output_with_input};
use synod_e2e::Test;
use synod_e2e::load::Load;
use synod_e2e::synod::PODS;
use time::{Duration, OffsetDateTime};

const DAY: Duration = Duration::days(1);

/// A user-provided CA.
struct Ca {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Ca {
    fn new(name: &str) -> Ca {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
        params.not_after = OffsetDateTime::now_utc() + DAY;
        let pem = params.self_signed(&key).unwrap().pem();
        Ca { pem, issuer: Issuer::new(params, key) }
    }

    /// A certificate and its key. `role` is the end of its URI: `member/POD` or `operator`.
    fn issue(&self, test: &Test, role: &str, life: Duration) -> [String; 2] {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
        let uri = format!("spiffe://cluster.local/ns/{}/cluster/log/{role}", test.namespace);
        params.subject_alt_names.push(SanType::URI(Ia5String::try_from(uri).unwrap()));
        if let Some(pod) = role.strip_prefix("member/") {
            let hosts = [format!("{pod}.log-peers.{}.svc", test.namespace), pod.to_owned()];
            let names = hosts.into_iter().map(|host| SanType::DnsName(Ia5String::try_from(host).unwrap()));
            params.subject_alt_names.extend(names);
        }
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.not_before = OffsetDateTime::now_utc() - Duration::hours(1);
        params.not_after = OffsetDateTime::now_utc() + life;
        [params.signed_by(&key, &self.issuer).unwrap().pem(), key.serialize_pem()]
    }
}

/// Writes the Secret `own`: the trusted CAs, and a key pair for each of `pods` and the operator.
fn write_tls_secret(test: &Test, trusted: &[&Ca], issuer: &Ca, lives: &[(&str, Duration)]) {
    let mut data = Map::new();
    data.insert("ca.crt".into(), trusted.iter().map(|a| a.pem.as_str()).collect::<String>().into());
    let members = lives.iter().map(|(pod, life)| (*pod, format!("member/{pod}"), *life));
    for (name, role, life) in members.chain([("operator", "operator".to_owned(), DAY)]) {
        let [certificate, key] = issuer.issue(test, &role, life);
        data.insert(format!("{name}.crt"), certificate.into());
        data.insert(format!("{name}.key"), key.into());
    }
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "own" }, "stringData": Value::Object(data),
    });
    test.apply(&secret.to_string());
}

/// A number from a member's metrics.
fn metric(test: &Test, pod: &str, name: &str) -> f64 {
    let path = format!("/api/v1/namespaces/{}/pods/{pod}:7402/proxy/metrics", test.namespace);
    test.wait(&format!("{name} of {pod}"), 120, || {
        let text = test.try_kubectl(&["get", "--raw", &path]).ok()?;
        text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
    })
}

/// How often a member has loaded new certificate files.
fn reload_count(test: &Test, pod: &str) -> f64 {
    metric(test, pod, "synod_certificate_reloads_total")
}

/// Writes the Secret again, and waits until every member has loaded it.
fn write_tls_secret_and_wait(test: &Test, trusted: &[&Ca], issuer: &Ca) {
    let before = PODS.map(|pod| reload_count(test, pod));
    write_tls_secret(test, trusted, issuer, &PODS.map(|pod| (pod, DAY)));
    test.wait("every member to reload the Secret", 240, || {
        PODS.iter().zip(before).all(|(pod, before)| reload_count(test, pod) > before).then_some(())
    });
}

fn apply_provided(test: &Test) -> Load {
    test.apply_journal("log", 3, "", ", tls: {mode: Provided, secretName: own}");
    test.wait_log("log", 3);
    Load::start(test, &PODS[..2])
}

/// The usual three steps: trust both CAs, replace the certificates, remove the old CA. No request fails, and a
/// restarted member can rejoin.
#[test]
#[ignore = "suite: e2e"]
fn tls_provided_ca_is_rotated_under_load() {
    let test = Test::new("provided");
    test.install_operator();
    let (old, new) = (Ca::new("old"), Ca::new("new"));
    write_tls_secret(&test, &[&old], &old, &PODS.map(|pod| (pod, DAY)));
    let load = apply_provided(&test);
    write_tls_secret_and_wait(&test, &[&old, &new], &old);
    write_tls_secret_and_wait(&test, &[&old, &new], &new);
    write_tls_secret_and_wait(&test, &[&new], &new);
    test.replace_pod("log-2");
    load.finish(&test, &PODS);
}

/// Its peers reject it and the status reports it. Renewal needs no restart.
#[test]
#[ignore = "suite: e2e"]
fn tls_member_with_an_expired_certificate_rejoins_after_renewal() {
    let test = Test::new("expired");
    test.install_operator();
    let ca = Ca::new("own");
    write_tls_secret(&test, &[&ca], &ca, &PODS.map(|pod| (pod, DAY)));
    let load = apply_provided(&test);
    let before = reload_count(&test, "log-2");
    let lives = [("log-0", DAY), ("log-1", DAY), ("log-2", -Duration::minutes(1))];
    write_tls_secret(&test, &[&ca], &ca, &lives);
    test.wait("the member to read an expired certificate", 240, || {
        let stale = metric(&test, "log-2", "synod_certificate_stale") > 0.0;
        (reload_count(&test, "log-2") > before || stale).then_some(())
    });
    let uids = test.pod_uids(&PODS[2..]);
    test.kubectl(&["delete", "pod", "log-2", "--wait=false"]);
    test.wait_replaced(&PODS[2..], &uids);
    test.wait("a status that reports the member", 180, || {
        let log = test.get("paxos", "log");
        let conditions = log["status"]["conditions"].to_string();
        (conditions.contains("VoterDown") && conditions.contains("log-2")).then_some(())
    });
    load.wait_for_progress(&test);
    let uids = test.pod_uids(&PODS[2..]);
    write_tls_secret(&test, &[&ca], &ca, &PODS.map(|pod| (pod, DAY)));
    test.wait_log("log", 3);
    assert_eq!(test.pod_uids(&PODS[2..]), uids, "the pod was replaced");
    load.finish(&test, &PODS);
}

/// Writes a Secret as cert-manager's CA issuer does by default: a new RSA key in PKCS #1, no subject, no extended key usage, and
/// a chain whose intermediate CA may expire first.
fn write_issued_secret(test: &Test, root: &Ca, name: &str, role: &str, hosts: &[String]) {
    let (ca_key, mut ca) = (KeyPair::generate().unwrap(), CertificateParams::default());
    ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    ca.not_after = OffsetDateTime::now_utc() + DAY;
    let intermediate = ca.signed_by(&ca_key, &root.issuer).unwrap().pem();

    let key = output(Command::new("openssl").args(["genrsa", "-traditional", "2048"])).unwrap();
    let pkcs8 = output_with_input(Command::new("openssl").arg("pkey"), key.as_bytes()).unwrap();
    let mut params = CertificateParams::new(hosts).unwrap();
    let uri = format!("spiffe://cluster.local/ns/{}/cluster/log/{role}", test.namespace);
    params.subject_alt_names.push(SanType::URI(Ia5String::try_from(uri).unwrap()));
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.not_after = OffsetDateTime::now_utc() + 90 * DAY;
    let leaf = params.signed_by(&KeyPair::from_pem(&pkcs8).unwrap(), &Issuer::new(ca, ca_key)).unwrap().pem();
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name }, "type": "kubernetes.io/tls",
        "stringData": { "ca.crt": root.pem, "tls.crt": format!("{leaf}{intermediate}"), "tls.key": key },
    });
    test.apply(&secret.to_string());
}

#[test]
#[ignore = "suite: e2e"]
fn tls_secrets_of_cert_manager_are_used_and_renewed() {
    let test = Test::new("issued");
    test.install_operator();
    let (root, wildcard) = (Ca::new("root"), [format!("*.log-peers.{}.svc", test.namespace)]);
    let wait_for_advice = |text: &str| {
        test.wait(text, 180, || {
            test.get("paxos", "log")["status"]["conditions"].to_string().contains(text).then_some(())
        });
    };
    write_issued_secret(&test, &root, "members", "member/any", &wildcard);
    write_issued_secret(&test, &root, "operator", "mistake", &[]);
    test.apply_journal("log", 2, "", ", tls: {mode: Provided, secretName: members}");
    wait_for_advice("set tls.operatorSecretName");
    test.patch("paxos", "log", &json!({ "spec": { "tls": { "operatorSecretName": "operator" } } }));
    wait_for_advice("cluster/log/operator");
    write_issued_secret(&test, &root, "operator", "operator", &[]);
    test.wait_log("log", 2);

    let (load, uids) = (Load::start(&test, &PODS[..2]), test.pod_uids(&PODS[..2]));
    write_issued_secret(&test, &root, "members", "member/any", &wildcard);
    write_issued_secret(&test, &root, "operator", "operator", &[]);
    test.wait("every member to reload the Secret", 240, || {
        PODS[..2].iter().all(|pod| reload_count(&test, pod) > 0.0).then_some(())
    });
    // A new member needs no certificate of its own, and all its handshakes use the renewed ones.
    test.patch("paxos", "log", &json!({ "spec": { "replicas": 3 } }));
    test.wait_log("log", 3);
    assert_eq!(test.pod_uids(&PODS[..2]), uids, "a pod was replaced");
    load.finish(&test, &PODS);
}
