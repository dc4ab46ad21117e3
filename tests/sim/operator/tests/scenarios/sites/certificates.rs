//! The sites share one CA.

use k8s_openapi::api::core::v1::Secret;
use synod_operator::model::names::site_of_pod;
use synod_operator::tls::split_bundle;
use synod_opsim::api::{Server, of_site};

use super::super::certificates::trusts;
use super::super::{CA, KEY_PAIRS};
use super::*;

fn field(server: &Server, site: &str, name: &str) -> Option<String> {
    let secret: Secret = serde_json::from_value(server.get(&of_site(KEY_PAIRS, site))?.clone()).unwrap();
    Some(String::from_utf8(secret.data?.get(name)?.0.clone()).unwrap())
}

/// Does what `kubectl synod admin site ca demo --for west | kubectl apply -f -` does.
fn copy_ca(s: &mut Sites) {
    let (server, path) = (&mut s.world.server, of_site(CA, "west"));
    let data = server.get(CA).unwrap()["data"].clone();
    if server.get(&path).is_some() {
        return server.update(&path, |secret| secret["data"] = data);
    }
    let metadata = json!({
        "name": "west-synod-ca", "namespace": "ns", "annotations": { "synod.dev/namespace": "ns" },
        "labels": { "synod.dev/cluster": "west", "app.kubernetes.io/managed-by": "synod-operator" },
    });
    server.insert(&path, json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data }));
}

/// `west` is created, and has no CA yet. Members load their certificates at once.
fn with_tls() -> Sites {
    let mut s = formed(&json!({ "tls": { "mode": "Managed" } }));
    s.handshake = Box::new(|server, target| {
        let (site, operator) = (site_of_pod(&target.pod), target.credentials.as_ref().unwrap());
        let files = field(server, site, "ca.crt").zip(field(server, site, &format!("{}.crt", target.pod)));
        files.is_some_and(|(cas, own)| {
            trusts(&cas, &operator.key_pair.certificate) && trusts(&operator.ca, &own)
        })
    });
    s.set_list("demo", BEFORE);
    s.create("west", BEFORE, &json!({}));
    s
}

#[test]
fn site_waits_for_the_ca() {
    let mut s = with_tls();
    run(&mut s, 100);
    assert_condition(&s, "west", "Ready", "InvalidSpec", "kubectl synod admin site ca");
    assert!(s.world.server.get(&of_site(CA, "west")).is_none() && s.pods("west").is_empty());
    copy_ca(&mut s);
    settle(&mut s, BEFORE);
}

#[test]
fn rotation_waits_until_the_other_site_has_the_new_ca() {
    let mut s = with_tls();
    copy_ca(&mut s);
    settle(&mut s, BEFORE);
    let read = |s: &Sites, site: &str, name: &str| field(&s.world.server, site, name).unwrap();
    let old = read(&s, "demo", "ca.crt");
    let is_rotated = |s: &Sites| {
        for (site, other) in [("demo", "west"), ("west", "demo")] {
            assert!(
                trusts(&read(s, site, "ca.crt"), &read(s, other, &format!("{other}-0.crt"))),
                "{site} rejects {other}"
            );
        }
        ["demo", "west"]
            .map(|site| read(s, site, "ca.crt"))
            .iter()
            .all(|cas| split_bundle(cas).len() == 1 && *cas != old)
    };
    s.annotate("demo", "synod.dev/rotate-ca", "1");
    s.annotate("west", "synod.dev/rotate-ca", "1");
    assert!(!s.run_until(300, is_rotated));
    s.isolate("west");
    copy_ca(&mut s);
    assert!(!s.run_until(300, is_rotated), "it waits for a site that is cut off");
    s.heal();
    wait(&mut s, is_rotated);
}
