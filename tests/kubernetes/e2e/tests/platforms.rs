//! Constraints of production platforms, simulated on the test cluster: assigned UIDs, quotas and limits, zones,
//! default-deny network policies, GitOps. `ipv6.rs` covers IPv6 and custom cluster domains.

use std::collections::BTreeSet;
use std::fs;

use serde_json::{Value, json};
use synod_cluster::{BUSYBOX_IMAGE, Kubernetes, run};
use synod_e2e::Test;
use synod_e2e::external::ExternalObjects;
use synod_e2e::load::Load;
use synod_e2e::nodes::PolicyEnforcement;
use synod_e2e::remote_clients::RemoteClients;
use synod_e2e::synod::{PODS, SYSTEM, condition};

use crate::guides::file_on_page;

/// Admission policies that assign users to the pods of one namespace and reject all others.
const PLATFORM: &str = include_str!("platforms/platform.yaml");
/// The first user and group of the namespace's range.
const FIRST_UID: i64 = 1_000_680_000;

/// What Pod Security `restricted` demands of each container.
fn restricted_security_context() -> Value {
    json!({"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}})
}

/// The user that a pod would get, or why it is rejected.
fn user_of_a_pod(test: &Test, wanted: Option<i64>) -> synod_cluster::Result<Value> {
    let container = json!({"name": "a", "image": "a", "securityContext": restricted_security_context()});
    let security = wanted.map_or(json!({}), |user| json!({"runAsUser": user}));
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "asks"},
        "spec": {"securityContext": security, "containers": [container]},
    });
    let create = ["create", "--dry-run=server", "-o", "json", "-f", "-"];
    let created = test.try_kubectl_with_input(&create, pod.to_string().as_bytes())?;
    let created: Value = serde_json::from_str(&created).expect("kubectl prints JSON");
    Ok(created["spec"]["securityContext"]["runAsUser"].clone())
}

/// The platform assigns users and groups and denies others, as OpenShift does. The status quotes the denial;
/// `podSecurity: Platform` fixes it. The chart needs no setting.
#[test]
#[ignore = "suite: e2e, needs: host access"]
fn log_and_operator_run_with_platform_assigned_uids() {
    let test = Test::new("platform");
    test.install_operator();
    let version = test.local().layout().config.kubernetes.mutating_policy_version();
    let policies = PLATFORM.replace("NAMESPACE", &test.namespace);
    let policies = policies.replace("/v1\nkind: Mutating", &format!("/{version}\nkind: Mutating"));
    let _policies = ExternalObjects::new(&test, policies);
    test.wait("the platform to assign users", 60, || {
        let assigned = user_of_a_pod(&test, None).is_ok_and(|user| user == FIRST_UID);
        (assigned && user_of_a_pod(&test, Some(65_532)).is_err()).then_some(())
    });

    test.apply_journal("log", 3, "", "");
    test.wait_condition(
        "Ready",
        "FailedCreate",
        "unable to validate against any security context constraint",
    );
    test.patch_application("securityContext", restricted_security_context());
    test.patch("paxos", "log", &json!({"spec": {"podSecurity": "Platform"}}));
    test.wait_log("log", 3);
    for container in ["synod", "journal"] {
        let pid = test.local().container(&test.namespace, "log-1", container).expect("it runs").pid;
        let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("the process runs");
        assert!(status.contains(&format!("Uid:\t{FIRST_UID}\t")), "{container}: {status}");
    }
    assert_eq!(test.append("log-0", &["one"]), [1]);
    assert_eq!(test.exec("log-2", "journal", &["journal", "cat"]).trim(), "one", "the application may call");
    let load = Load::start(&test, &PODS[..1]);

    let install = ["install", "own", "charts/synod", "--values", "-"];
    test.helm(&[&install[..], &["--wait", "--timeout", "120s"]].concat());
    let reported = test.helm(&["test", "own", "--timeout", "120s"]);
    assert!(reported.contains("Succeeded"), "{reported}");
    test.helm(&["uninstall", "own", "--wait"]);
    load.finish(&test, &PODS);
}

/// The status quotes the API server. Bootstrap continues by itself once the log fits.
#[test]
#[ignore = "suite: e2e"]
fn exceeded_quota_is_reported_until_raised() {
    let test = Test::new("quota");
    test.install_operator();
    let quota = |pods: u32| {
        test.apply(&format!(
            "{{apiVersion: v1, kind: ResourceQuota, metadata: {{name: room}}, spec: {{hard: {{pods: {pods}, \
             limits.memory: 2Gi}}}}}}"
        ));
    };
    quota(2);
    test.apply(
        "{apiVersion: v1, kind: LimitRange, metadata: {name: sizes}, \
         spec: {limits: [{type: Container, min: {cpu: 100m}}]}}",
    );
    test.apply_log("log", 3, "");
    test.wait_condition("Ready", "FailedCreate", "minimum cpu usage per Container is 100m");
    let resources = json!({"requests": {"cpu": "100m"}, "limits": {"cpu": "1", "memory": "256Mi"}});
    test.patch("paxos", "log", &json!({"spec": {"resources": resources}}));
    test.wait_condition("Ready", "FailedCreate", "exceeded quota: room, requested: ");
    quota(3);
    test.wait_log("log", 3);
    let sidecar = test.get("pod", "log-0")["spec"]["containers"][0]["resources"].clone();
    assert_eq!(sidecar["limits"], resources["limits"]);
}

/// Labels each node with a zone of its own, until dropped.
struct Zones<'a>(&'a Test);

impl Zones<'_> {
    fn new(test: &Test) -> Zones<'_> {
        for node in test.local().nodes() {
            let zone = format!("topology.kubernetes.io/zone=zone-of-{}", node.name);
            test.kubectl(&["label", "node", &node.name, &zone, "--overwrite"]);
        }
        Zones(test)
    }
}

impl Drop for Zones<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.0.try_kubectl(&["label", "node", "--all", "topology.kubernetes.io/zone-"]) {
            eprintln!("the nodes keep their zones: {error}");
        }
    }
}

/// The status lists the zones if this Kubernetes version labels pods with them.
#[test]
#[ignore = "suite: e2e, needs: the local cluster"]
fn exclusive_voters_are_spread_over_three_zones() {
    let test = Test::new("zones");
    test.install_operator();
    let _zones = Zones::new(&test);
    test.apply_log("log", 3, "");
    test.wait_log("log", 3);
    let log = test.get("paxos", "log");
    let members = log["status"]["members"].as_array().expect("a log has members");
    let mut nodes = BTreeSet::new();
    for member in members {
        let node = test.node_of(member["pod"].as_str().expect("a member has a pod"));
        let zone = match test.local().layout().config.kubernetes {
            Kubernetes::V1_36 => json!(format!("zone-of-{node}")),
            Kubernetes::V1_33 | Kubernetes::V1_34 => Value::Null,
        };
        assert_eq!(member["zone"], zone);
        nodes.insert(node);
    }
    assert_eq!(nodes.len(), 3, "{members:?}");
}

/// Three nodes in two zones would satisfy a spread over hosts. With the manual's constraints, the third member waits for a third zone.
#[test]
#[ignore = "suite: e2e, needs: the local cluster"]
fn exclusive_recipe_of_the_manual_requires_three_zones() {
    let test = Test::new("required-zones");
    test.install_operator();
    let _zones = Zones::new(&test);
    test.kubectl(&["label", "node", "node2", "topology.kubernetes.io/zone=zone-of-node1", "--overwrite"]);
    test.apply(&file_on_page("docs/operate/zones.md", "spread.yaml").replace("orders", "log"));

    let used = test.wait("two scheduled pods, and one that the constraints keep pending", 120, || {
        let (mut used, mut is_one_held) = (BTreeSet::new(), false);
        for name in PODS {
            let pod = test.find("pod", name)?;
            match pod["spec"]["nodeName"].as_str() {
                Some(node) => assert!(used.insert(node.to_owned()), "two members share {node}"),
                None => {
                    let message = condition(&pod, "PodScheduled")?["message"].as_str()?;
                    is_one_held |= message.contains("topology spread constraints");
                }
            }
        }
        assert!(!(used.contains("node1") && used.contains("node2")), "two members share a zone");
        (is_one_held && used.len() == 2).then_some(used)
    });

    let free = if used.contains("node1") { "node2" } else { "node1" };
    test.kubectl(&["label", "node", free, "topology.kubernetes.io/zone=third", "--overwrite"]);
    test.wait_log("log", 3);
    test.wait_condition("ZoneRedundant", "Healthy", "survives");
}

#[test]
#[ignore = "suite: e2e, needs: the local cluster"]
fn exclusive_leader_and_proxy_prefer_their_zones() {
    let test = Test::new("preferred-zones");
    test.install_operator();
    let _zones = Zones::new(&test);
    test.apply_log("log", 3, &format!(", leader: {{}}, access: {{grants: [{}]}}", RemoteClients::grant()));
    test.wait_log("log", 3);
    test.wait_condition("ZoneRedundant", "Healthy", "survives");

    // Earlier versions do not tell a pod its zone.
    if matches!(test.local().layout().config.kubernetes, Kubernetes::V1_36) {
        RemoteClients::start(&test);
        let near = PODS.into_iter().find(|pod| test.node_of(pod) == test.node_of("clients-1")).unwrap();
        for _ in 0..8 {
            let status = test.exec("clients-1", "subscriber", &["synod", "status", "-o", "json"]);
            assert_eq!(serde_json::from_str::<Value>(&status).unwrap()["name"], near);
        }
    }

    let first = test.leader("log");
    let preferred = PODS.into_iter().find(|pod| *pod != first).unwrap();
    let zone = format!("zone-of-{}", test.node_of(preferred));
    test.patch("paxos", "log", &json!({ "spec": { "leader": { "preferredZones": [zone] } } }));
    let wait_for_leader = |what: &str, is_preferred: bool| {
        test.wait(what, 180, || ((test.leader("log") == preferred) == is_preferred).then_some(()));
    };
    wait_for_leader("a leader in the preferred zone", true);
    test.kubectl(&["delete", "pod", preferred, "--wait=false"]);
    wait_for_leader("a leader in another zone", false);
    wait_for_leader("the return of the leadership", true);
}

/// A policy that denies all connections of a namespace's pods.
fn deny_all_policy(namespace: &str) -> String {
    format!(
        "{{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {{name: deny, namespace: {namespace}}}, \
         spec: {{podSelector: {{}}, policyTypes: [Ingress, Egress]}}}}"
    )
}

/// Uses the shipped policy and `spec.networkPolicy`. Other pods reach only the health port.
#[test]
#[ignore = "suite: e2e, needs: the local cluster"]
fn exclusive_log_works_under_default_deny_policies() {
    let test = Test::new("deny");
    test.install_operator();
    let _enforcement = PolicyEnforcement::start(&test);
    let root = synod_e2e::root();
    let shipped = fs::read_to_string(root.join("manifests/network-policy.yaml")).expect("it is shipped");
    let _operators = ExternalObjects::new(&test, format!("{shipped}---\n{}", deny_all_policy(SYSTEM)));
    test.apply(&deny_all_policy(&test.namespace));

    test.apply_log("log", 3, "");
    test.wait_condition("Ready", "Bootstrapping", "deadline has elapsed");
    test.patch("paxos", "log", &json!({"spec": {"networkPolicy": {"appIngress": [], "appEgress": []}}}));
    test.wait_log("log", 3);
    assert_eq!(test.append("log-0", &["one"]), [1]);
    assert_eq!(test.log("log-2"), "1\tone\n");

    let free = "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: outsider}, spec: {podSelector: \
                {matchLabels: {app: outsider}}, policyTypes: [Egress], egress: [{}]}}";
    test.apply(free);
    let outsider = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "outsider", "labels": {"app": "outsider"}},
        "spec": {
            "securityContext": {"runAsNonRoot": true, "runAsUser": 1000, "seccompProfile": {"type": "RuntimeDefault"}},
            "containers": [{
                "name": "outsider", "image": BUSYBOX_IMAGE, "command": ["sleep", "3600"],
                "securityContext": restricted_security_context(),
            }],
        },
    });
    test.apply(&outsider.to_string());
    test.kubectl(&["wait", "--for=condition=Ready", "pod/outsider", "--timeout=60s"]);
    let address = test.get("pod", "log-0")["status"]["podIP"].as_str().expect("it runs").to_owned();
    let reaches = |port: &str| {
        let connect = ["exec", "outsider", "--", "nc", "-w", "3", &address, port, "-e", "true"];
        test.try_kubectl(&connect).is_ok()
    };
    assert_eq!(["7400", "7401", "7402"].map(reaches), [false, false, true]);
}

/// The kstatus of an object. Flux and others wait until it is `Current`. Source: sigs.k8s.io/cli-utils,
/// pkg/kstatus/status.
fn kstatus(object: &Value) -> &'static str {
    let is_true = |kind| condition(object, kind).is_some_and(|c| c["status"] == "True");
    if object["status"]["observedGeneration"] != object["metadata"]["generation"] || is_true("Reconciling") {
        return "InProgress";
    }
    match (is_true("Stalled"), is_true("Ready")) {
        (true, _) => "Failed",
        (false, true) => "Current",
        (false, false) => "InProgress",
    }
}

/// What a GitOps tool would change if it applied the manifest again.
fn gitops_diff(test: &Test, manifest: &str) -> String {
    let mut diff = test.cluster.kubectl();
    diff.args(["diff", "--server-side", "-f", "-"]);
    run::output_with_input(&mut diff, manifest.as_bytes()).unwrap_or_else(|error| error.to_string())
}

/// Neither the API server nor the operator changes what was applied. Health follows kstatus, also for a hibernated log.
#[test]
#[ignore = "suite: e2e"]
fn gitops_sees_no_drift_and_correct_health() {
    let test = Test::new("gitops");
    test.install_operator();
    assert_eq!(gitops_diff(&test, &test.operator_manifest()), "");
    let image = test.image("journal");
    let manifest = |replicas: u32| {
        let application =
            json!({"name": "journal", "image": image, "args": ["run"], "ports": [{"containerPort": 80}]});
        let spec = json!({
            "replicas": replicas,
            "storage": {"size": "64Mi", "replaceLost": {"after": "10m"}},
            "resources": {"requests": {"cpu": "50m", "memory": "64Mi"}},
            "service": {"ports": [{"port": 80}]},
            "networkPolicy": {"appIngress": [{"ports": [{"port": 80}]}]},
            "retention": {"maxEntries": 1000},
            "template": {"spec": {"containers": [application]}},
        });
        let log = json!({
            "apiVersion": "synod.dev/v1alpha1", "kind": "PaxosCluster",
            "metadata": {"name": "log", "namespace": test.namespace}, "spec": spec,
        });
        log.to_string()
    };
    for (replicas, pods) in [(3, 3), (0, 0)] {
        test.apply(&manifest(replicas));
        test.wait("the log to be Current", 240, || {
            (kstatus(&test.get("paxos", "log")) == "Current").then_some(())
        });
        assert_eq!(test.pod_uids(&PODS).len(), pods);
        assert_eq!(gitops_diff(&test, &manifest(replicas)), "");
    }
}

#[test]
#[ignore = "suite: e2e"]
fn application_reaches_the_socket_if_no_platform_assigns_a_group() {
    let test = Test::new("no-platform");
    test.install_operator();
    test.kubectl(&["label", "namespace", &test.namespace, "pod-security.kubernetes.io/enforce-"]);
    let user = json!({"runAsUser": 1000, "runAsGroup": 1000});
    let container =
        json!({"name": "journal", "image": test.image("journal"), "args": ["run"], "securityContext": user});
    test.apply_log(
        "log",
        1,
        &format!(", podSecurity: Platform, template: {{spec: {{containers: [{container}]}}}}"),
    );
    test.wait_log("log", 1);
    test.append("log-0", &["one"]);
    assert_eq!(test.exec("log-0", "journal", &["journal", "cat"]).trim(), "one");
}
