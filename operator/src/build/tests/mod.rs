//! Tests of the built objects: data in, data out.

mod backup;
mod fields;

use serde_json::{Value, json};

use super::*;
use crate::crd::{AppNetworkPolicy, ClientService, PaxosClusterSpec, PodSecurity, TlsMode};
use crate::plan::tests::fixture::desired;

fn template(value: Value) -> impl FnOnce(&mut PaxosClusterSpec) {
    move |spec| spec.template = value.as_object().cloned()
}

fn pod(change: impl FnOnce(&mut PaxosClusterSpec)) -> Value {
    let set = stateful_set(&desired(3, change), 3, None).value;
    set["spec"]["template"].clone()
}

fn application() -> Value {
    json!({ "spec": {
        "containers": [{ "name": "app", "image": "app:1" }],
        "initContainers": [{ "name": "migrate", "image": "app:1" }],
    }})
}

#[test]
fn sidecar_is_the_first_init_container_and_stays() {
    let pod = pod(template(application()));
    let init = pod["spec"]["initContainers"].as_array().unwrap();
    assert_eq!(
        (init[0]["name"].as_str(), init[0]["restartPolicy"].as_str()),
        (Some("synod"), Some("Always"))
    );
    assert_eq!(init[1]["name"], "migrate");
    assert_eq!(pod["spec"]["containers"].as_array().unwrap().len(), 1);
}

#[test]
fn without_a_template_the_sidecar_is_the_one_container() {
    let pod = pod(|_| {});
    assert_eq!(pod["spec"]["containers"][0]["name"], "synod");
    assert_eq!(pod["spec"]["containers"][0]["restartPolicy"], Value::Null);
    assert_eq!(pod["spec"]["initContainers"], Value::Null);
}

#[test]
fn the_application_keeps_its_port_names() {
    let container = json!({ "name": "app", "ports": [{ "name": "admin", "containerPort": 80 }] });
    let pod = pod(template(json!({ "spec": { "containers": [container] } })));
    let ports = pod["spec"]["initContainers"][0]["ports"].as_array().unwrap();
    assert_eq!(Vec::from_iter(ports.iter().map(|port| &port["name"])), ["peer", "synod-admin", "health"]);
}

#[test]
fn the_memory_budget_follows_the_resources() {
    let sidecar = |resources: Value| {
        pod(|spec| spec.resources = resources.as_object().cloned())["spec"]["containers"][0].clone()
    };
    assert_eq!(sidecar(Value::Null)["resources"]["requests"]["memory"], "256Mi");
    for (resources, budget) in [(Value::Null, "64MiB"), (json!({ "limits": { "memory": "2Gi" } }), "512MiB")]
    {
        let variable = json!({ "name": "SYNOD_MEMORY_BUDGET", "value": budget });
        assert!(sidecar(resources)["env"].as_array().unwrap().contains(&variable), "{budget}");
    }
}

#[test]
fn every_application_container_gets_the_socket_read_only() {
    let pod = pod(template(application()));
    for container in [&pod["spec"]["containers"][0], &pod["spec"]["initContainers"][1]] {
        let env = container["env"].as_array().unwrap();
        assert!(env.contains(&json!({ "name": "SYNOD_SOCKET", "value": "/run/synod/synod.sock" })));
        assert!(env.contains(&json!({ "name": "SYNOD_ENDPOINT", "value": "unix:///run/synod/synod.sock" })));
        let mount = &container["volumeMounts"][0];
        assert_eq!(
            (mount["mountPath"].as_str(), mount["readOnly"].as_bool()),
            (Some("/run/synod"), Some(true))
        );
        let mounts = container["volumeMounts"].as_array().unwrap();
        assert!(mounts.iter().all(|m| m["name"] == "synod-socket"), "neither data nor keys: {mounts:?}");
    }
}

/// docs: design/operator-rules.md, "Pod": PSS restricted. The list follows the Pod Security Standards.
#[test]
fn sidecar_fits_pod_security_restricted() {
    let (alone, beside) = (pod(|_| {}), pod(template(application())));
    for sidecar in [&alone["spec"]["containers"][0], &beside["spec"]["initContainers"][0]] {
        let context = &sidecar["securityContext"];
        assert_eq!(context["runAsNonRoot"], true);
        assert_eq!(context["runAsUser"], 65532);
        assert_eq!(context["seccompProfile"]["type"], "RuntimeDefault");
        assert_eq!(context["allowPrivilegeEscalation"], false);
        assert_eq!(context["capabilities"]["drop"], json!(["ALL"]));
    }
    assert_eq!(alone["spec"]["automountServiceAccountToken"], false);
    assert_eq!(alone["spec"]["enableServiceLinks"], false);
}

/// Lists every field, so that a new default for the application cannot go unnoticed.
#[test]
fn application_runs_as_in_a_stateful_set() {
    let spec = pod(template(application()))["spec"].take();
    let keys = |value: &Value| value.as_object().unwrap().keys().cloned().collect::<Vec<_>>().join(" ");
    assert_eq!(
        keys(&spec),
        "affinity containers initContainers securityContext terminationGracePeriodSeconds volumes"
    );
    assert_eq!(keys(&spec["securityContext"]), "fsGroup fsGroupChangePolicy");
    assert_eq!(spec["terminationGracePeriodSeconds"], 30);
    for container in [&spec["containers"][0], &spec["initContainers"][1]] {
        assert_eq!(keys(container), "env image name volumeMounts");
    }
}

#[test]
fn adjustments_are_reported_by_name() {
    let adjustments = |spec: Value| template_adjustments(&desired(3, template(json!({ "spec": spec }))));
    let containers = json!([{ "name": "app" }]);
    let both = adjustments(json!({ "containers": containers, "terminationGracePeriodSeconds": 1 }));
    assert!(both[0].contains("fsGroup") && both[1].contains("from 1 to 15"), "{both:?}");
    assert_eq!(
        adjustments(json!({ "containers": containers, "securityContext": { "fsGroup": 7 } })),
        [""; 0]
    );
}

#[test]
fn user_ids_of_the_application_and_the_sidecar_are_independent() {
    let pod = pod(template(json!({ "spec": {
        "securityContext": { "runAsUser": 1000, "fsGroup": 1000 },
        "terminationGracePeriodSeconds": 5,
        "containers": [{ "name": "app", "image": "app:1" }],
    }})));
    let context = &pod["spec"]["securityContext"];
    assert_eq!((context["runAsUser"].as_i64(), context["fsGroup"].as_i64()), (Some(1000), Some(1000)));
    assert_eq!(pod["spec"]["initContainers"][0]["securityContext"]["runAsUser"], 65532);
    assert_eq!(pod["spec"]["terminationGracePeriodSeconds"], 15);
}

#[test]
fn platform_leaves_the_ids_to_the_platform() {
    let pod = pod(|spec| spec.pod_security = PodSecurity::Platform);
    assert_eq!(pod["spec"]["securityContext"], Value::Null);
    assert_eq!(pod["spec"]["containers"][0]["securityContext"]["runAsUser"], Value::Null);
}

/// `kubectl exec` runs the sidecar's commands as its own user, which only the platform knows if it chooses.
#[test]
fn sidecars_own_user_may_always_use_the_socket() {
    for (security, allowed) in [(PodSecurity::Restricted, "1000,65532"), (PodSecurity::Platform, "1000,self")]
    {
        let pod = pod(|spec| {
            spec.pod_security = security;
            spec.socket.allowed_uids = vec![1000];
        });
        let env = pod["spec"]["containers"][0]["env"].as_array().unwrap();
        let found = env.iter().find(|variable| variable["name"] == "SYNOD_ALLOWED_UIDS").unwrap();
        assert_eq!(found["value"], allowed);
    }
}

#[test]
fn unknown_template_fields_reach_the_pod() {
    let movable = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes";
    let pod = pod(template(json!({
        "metadata": { "labels": { "app": "x" }, "annotations": { "a": "b", movable: "cache" } },
        "spec": { "fieldOfTheFuture": { "deep": [1] }, "containers": [{ "name": "app", "image": "app:1", "novel": 7 }] },
    })));
    assert_eq!(pod["spec"]["fieldOfTheFuture"], json!({ "deep": [1] }));
    assert_eq!(pod["spec"]["containers"][0]["novel"], 7);
    assert_eq!(
        (pod["metadata"]["labels"]["app"].as_str(), pod["metadata"]["annotations"]["a"].as_str()),
        (Some("x"), Some("b"))
    );
    assert_eq!(pod["metadata"]["labels"]["synod.dev/cluster"], "demo");
    assert_eq!(pod["metadata"]["annotations"][movable], "cache,synod-socket");
}

#[test]
fn duplicate_variables_are_merged() {
    let variable = |name: &str, value: &str| json!({ "name": name, "value": value });
    let env = json!([variable("A", "1"), variable("B", "2"), variable("A", "3")]);
    let pod =
        pod(template(json!({ "spec": { "containers": [{ "name": "app", "image": "a", "env": env }] } })));
    let built = pod["spec"]["containers"][0]["env"].as_array().unwrap();
    assert_eq!(built[..2], [variable("B", "2"), variable("A", "3")]);
}

/// Kubernetes accepts duplicates when it creates a StatefulSet, but rejects every later update.
#[test]
fn duplicate_host_aliases_and_pull_secrets_are_merged() {
    let alias = |ip: &str, names: &[&str]| json!({ "ip": ip, "hostnames": names });
    let pod = pod(template(json!({ "spec": {
        "containers": [{ "name": "app", "image": "a" }],
        "imagePullSecrets": [{ "name": "a" }, { "name": "b" }, { "name": "a" }],
        "hostAliases": [alias("10.0.0.1", &["x"]), alias("10.0.0.2", &["y"]), alias("10.0.0.1", &["z"])],
    } })));
    assert_eq!(pod["spec"]["imagePullSecrets"], json!([{ "name": "a" }, { "name": "b" }]));
    assert_eq!(
        pod["spec"]["hostAliases"],
        json!([alias("10.0.0.1", &["x", "z"]), alias("10.0.0.2", &["y"])])
    );
}

#[test]
fn sidecar_gets_the_expected_flags() {
    let pod = pod(|_| {});
    let args: Vec<&str> =
        pod["spec"]["containers"][0]["args"].as_array().unwrap().iter().filter_map(Value::as_str).collect();
    assert_eq!(
        args,
        [
            "run",
            "--data-dir=/data",
            "--socket=/run/synod/synod.sock",
            "--peer-listen=[::]:7400",
            "--admin-listen=[::]:7401",
            "--health-listen=[::]:7402",
            "--name=$(POD_NAME)",
            "--advertise=$(POD_NAME).demo-peers.ns.svc.cluster.local:7400",
            "--peers-file=/etc/synod/config/peers",
            "--tls-dir=/etc/synod/tls",
        ]
    );
}

#[test]
fn without_tls_no_secret_is_mounted() {
    let text = pod(|spec| spec.tls.mode = TlsMode::Disabled).to_string();
    assert!(!text.contains("synod-tls") && !text.contains("--tls-dir") && text.contains("--insecure"));
}

#[test]
fn ca_key_is_not_mounted() {
    let pod = pod(template(application())).to_string();
    assert!(pod.contains("demo-synod-tls") && !pod.contains("demo-synod-ca"));
}

#[test]
fn stateful_set_retains_pvcs_and_updates_on_delete() {
    let metadata = kube::api::ObjectMeta { name: Some("data".into()), ..Default::default() };
    let existing = crate::model::observation::PvcTemplate {
        size: "5Gi".into(),
        storage_class: None,
        metadata,
        application: Vec::new(),
    };
    let set = stateful_set(&desired(3, |_| {}), 2, Some(&existing)).value;
    let spec = &set["spec"];
    assert_eq!(
        (spec["replicas"].as_i64(), spec["podManagementPolicy"].as_str()),
        (Some(2), Some("Parallel"))
    );
    assert_eq!(spec["updateStrategy"]["type"], "OnDelete");
    let retention = &spec["persistentVolumeClaimRetentionPolicy"];
    assert_eq!(
        (retention["whenDeleted"].as_str(), retention["whenScaled"].as_str()),
        (Some("Retain"), Some("Retain"))
    );
    let storage = &spec["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"];
    assert_eq!(storage, "5Gi", "the PVC template never changes");
    assert_eq!(set["metadata"]["ownerReferences"][0]["uid"], "uid");
}

#[test]
fn equal_content_has_an_equal_hash_and_a_change_has_another() {
    let a = stateful_set(&desired(3, |_| {}), 3, None);
    let b = stateful_set(&desired(3, |_| {}), 3, None);
    assert_eq!(a.hash(), b.hash());
    assert_ne!(a.hash(), stateful_set(&desired(3, |_| {}), 4, None).hash());
    assert_ne!(a.hash(), stateful_set(&desired(3, |s| s.image = Some("x".into())), 3, None).hash());
}

#[test]
fn peers_file_names_only_the_pods_that_are_expected() {
    let peers = |replicas, size| {
        let objects = supporting_objects(&desired(replicas, |_| {}), size);
        let map = objects.into_iter().find(|o| o.kind == Kind::ConfigMap).unwrap();
        map.value["data"]["peers"].as_str().unwrap().lines().map(str::to_owned).collect::<Vec<_>>()
    };
    assert_eq!([peers(3, 3).len(), peers(5, 3).len(), peers(3, 9).len()], [3, 5, 9]);
    assert_eq!(peers(15, 15).len(), 15);
    assert_eq!(peers(3, 3)[0], "demo-0.demo-peers.ns.svc.cluster.local:7400");
}

#[test]
fn service_and_network_policy_are_optional() {
    let bare = desired(3, |_| {});
    let kinds: Vec<Kind> = supporting_objects(&bare, 3).iter().map(|o| o.kind).collect();
    assert_eq!(kinds, [Kind::ConfigMap, Kind::Service]);
    assert_eq!(obsolete_objects(&bare).len(), 2);
    let full = desired(3, |spec| {
        let port = json!({ "name": "web", "port": 80 }).as_object().cloned().unwrap();
        spec.service = Some(ClientService { ports: vec![port] });
        let rule = json!({ "ports": [{ "port": 80 }] }).as_object().cloned().unwrap();
        spec.network_policy = Some(AppNetworkPolicy {
            app_ingress: vec![rule],
            app_egress: None,
            issuer_egress: None,
            backup_egress: None,
        });
    });
    assert!(obsolete_objects(&full).is_empty());
    let policy =
        supporting_objects(&full, 3).into_iter().find(|o| o.kind == Kind::NetworkPolicy).unwrap().value;
    let ingress = policy["spec"]["ingress"].as_array().unwrap();
    assert_eq!(ingress[0], json!({ "ports": [{ "port": 80 }] }));
    assert_eq!(ingress[2]["ports"][0]["port"], 7401);
    assert_eq!(
        ingress[2]["from"][0]["podSelector"]["matchLabels"]["app.kubernetes.io/name"],
        "synod-operator"
    );
}

/// An empty list of rules is still a list: only the members and the operator have access.
#[test]
fn empty_list_of_ingress_rules_makes_a_policy() {
    let closed = desired(3, |s| s.network_policy = Some(AppNetworkPolicy::default()));
    let policy =
        supporting_objects(&closed, 3).into_iter().find(|o| o.kind == Kind::NetworkPolicy).unwrap().value;
    assert_eq!(policy["spec"]["ingress"].as_array().unwrap().len(), 3, "peers, operator, health: {policy}");
    assert_eq!(policy["spec"]["policyTypes"], json!(["Ingress"]), "the pods reach what they did before");
}

/// With egress rules of the application, the pods still reach their peers, DNS and the collector of their traces.
#[test]
fn egress_rules_leave_what_members_need() {
    let rule = json!({ "ports": [{ "port": 5432 }] }).as_object().cloned().unwrap();
    let policy = AppNetworkPolicy {
        app_ingress: Vec::new(),
        app_egress: Some(vec![rule]),
        issuer_egress: None,
        backup_egress: None,
    };
    let closed = desired(3, |s| {
        s.network_policy = Some(policy);
        s.tracing = Some(crate::crd::Tracing { endpoint: "http://collector.monitoring:4317".into() });
    });
    let policy =
        supporting_objects(&closed, 3).into_iter().find(|o| o.kind == Kind::NetworkPolicy).unwrap().value;
    assert_eq!(policy["spec"]["policyTypes"], json!(["Ingress", "Egress"]));
    let egress = policy["spec"]["egress"].as_array().unwrap();
    let ports = |rule: &Value| -> Vec<i64> {
        rule["ports"].as_array().unwrap().iter().map(|p| p["port"].as_i64().unwrap()).collect()
    };
    assert_eq!(
        egress.iter().map(ports).collect::<Vec<_>>(),
        [vec![5432], vec![7400], vec![53, 53, 5353, 5353], vec![4317]]
    );
    assert_eq!(egress[1]["to"][0]["podSelector"]["matchLabels"], json!({ "synod.dev/cluster": "demo" }));
}

/// By host first, then by zone, and only as a preference, so that a pod can always be scheduled.
#[test]
fn members_prefer_hosts_of_their_own() {
    let terms = "preferredDuringSchedulingIgnoredDuringExecution";
    let plain = pod(|_| {});
    let preferred = plain["spec"]["affinity"]["podAntiAffinity"][terms].as_array().unwrap();
    let keys: Vec<_> = preferred
        .iter()
        .map(|t| (t["weight"].as_i64().unwrap(), t["podAffinityTerm"]["topologyKey"].as_str().unwrap()))
        .collect();
    assert_eq!(keys, [(100, "kubernetes.io/hostname"), (50, "topology.kubernetes.io/zone")]);
    for term in preferred {
        let selector = &term["podAffinityTerm"]["labelSelector"]["matchLabels"];
        assert_eq!(*selector, json!({ "synod.dev/cluster": "demo" }));
    }
    assert_eq!(plain["spec"]["topologySpreadConstraints"], Value::Null);
    let own = json!({ "requiredDuringSchedulingIgnoredDuringExecution": [] });
    let mut application = application();
    application["spec"]["affinity"] = json!({ "nodeAffinity": {}, "podAntiAffinity": own });
    assert_eq!(
        pod(template(application))["spec"]["affinity"]["podAntiAffinity"],
        own,
        "the user's own stays"
    );
}

/// Pull secrets and placement work without a container of the user's.
#[test]
fn template_without_containers_runs_the_sidecar_alone() {
    let pod = pod(template(json!({
        "spec": { "imagePullSecrets": [{ "name": "s" }], "nodeSelector": { "disk": "fast" } },
    })));
    assert_eq!(pod["spec"]["containers"][0]["name"], "synod");
    assert_eq!(pod["spec"]["containers"].as_array().unwrap().len(), 1);
    assert_eq!(pod["spec"]["initContainers"], Value::Null);
    assert_eq!(pod["spec"]["nodeSelector"]["disk"], "fast");
}

#[test]
fn stateful_set_records_its_size() {
    let set = stateful_set(&desired(3, |_| {}), 2, None).value;
    assert_eq!(set["metadata"]["annotations"]["synod.dev/size"], "2");
}

#[test]
fn headless_service_publishes_members_that_are_not_ready() {
    let objects = supporting_objects(&desired(3, |_| {}), 3);
    let service = &objects.iter().find(|o| o.kind == Kind::Service).unwrap().value;
    assert_eq!(service["spec"]["clusterIP"], "None");
    assert_eq!(service["spec"]["publishNotReadyAddresses"], true);
}

#[test]
fn budget_counts_voters_only() {
    let budget = disruption_budget(&desired(3, |_| {}), 2).value;
    assert_eq!(budget["spec"]["minAvailable"], 2);
    let selector = &budget["spec"]["selector"];
    assert_eq!(selector["matchLabels"]["synod.dev/role"], "voter");
    let expected = json!([{ "key": "synod.dev/counted", "operator": "NotIn", "values": ["false"] }]);
    assert_eq!(selector["matchExpressions"], expected);
    assert_eq!(budget["spec"]["unhealthyPodEvictionPolicy"], "IfHealthyBudget");
}

fn with_access(access: Value) -> impl FnOnce(&mut PaxosClusterSpec) {
    move |spec| {
        spec.access = serde_json::from_value(access).unwrap();
        spec.template = application().as_object().cloned();
        spec.network_policy = serde_json::from_value(json!({ "appEgress": [] })).unwrap();
    }
}

#[test]
fn only_the_sidecar_mounts_the_token_for_the_api_server() {
    let pod = pod(with_access(json!({})))["spec"].take();
    let mounts_token = |container: &Value| container["volumeMounts"].to_string().contains("synod-api");
    assert!(mounts_token(&pod["initContainers"][0]) && !mounts_token(&pod["containers"][0]));
}

#[test]
fn network_policy_admits_the_granted_namespaces_and_reaches_the_issuers() {
    let policy = |access: Value| {
        let objects = supporting_objects(&desired(3, with_access(access)), 3);
        objects.into_iter().find(|object| object.kind == Kind::NetworkPolicy).unwrap().value["spec"].take()
    };
    let last = |rules: &Value| rules.as_array().unwrap().last().unwrap().clone();
    assert!(!policy(json!({})).to_string().contains("7403"), "nobody has a grant");
    let grant =
        json!({ "name": "a", "allow": ["read"], "serviceAccounts": [{ "namespace": "web", "name": "a" }] });
    let rule = last(&policy(json!({ "grants": [grant] }))["ingress"]);
    assert_eq!(rule["from"][0]["namespaceSelector"]["matchExpressions"][0]["values"], json!(["web"]));
    let open = policy(json!({ "issuers": [{ "name": "corp", "issuer": "https://id.example:8443/realm" }] }));
    assert_eq!(last(&open["ingress"]), json!({ "ports": [{ "protocol": "TCP", "port": 7403 }] }));
    let ports = [443, 6443, 8443].map(|port| json!({ "protocol": "TCP", "port": port }));
    assert_eq!(last(&open["egress"]), json!({ "ports": ports }));
}

/// The application may share no group with the sidecar.
#[test]
fn socket_needs_no_shared_group() {
    for (security, mode, expected) in [
        (PodSecurity::Restricted, None, "0666"),
        (PodSecurity::Platform, None, "0666"),
        (PodSecurity::Platform, Some("0660"), "0660"),
    ] {
        let pod = pod(|spec| (spec.pod_security, spec.socket.mode) = (security, mode.map(str::to_owned)));
        let env = pod["spec"]["containers"][0]["env"].as_array().unwrap();
        assert!(env.contains(&json!({ "name": "SYNOD_SOCKET_MODE", "value": expected })), "{env:?}");
    }
}

#[test]
fn logs_of_one_name_in_two_kubernetes_clusters_have_different_audiences() {
    let issuers = json!([{ "name": "a", "issuer": "https://a" }, { "name": "b", "issuer": "https://b", "audience": "own" }]);
    let mut log = desired(3, with_access(json!({ "issuers": issuers })));
    for uid in ["staging", "production"] {
        log.name.uid = uid.into();
        let file = super::access::access_file(&log.name, log.access.as_ref().unwrap());
        assert_eq!(file["issuers"][1]["audience"], format!("synod.dev/ns/demo/{uid}"));
        assert_eq!(file["issuers"][2]["audience"], "own");
    }
}
