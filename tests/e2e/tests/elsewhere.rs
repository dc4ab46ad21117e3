//! What other people's clusters demand, each imitated on the tests' own: users that the platform assigns, quotas and limits,
//! zones, namespaces that deny by default, GitOps. Another domain and IPv6 need a second cluster: `another.rs`.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use synod_cluster::{BUSYBOX_IMAGE, Kubernetes, run};
use synod_e2e::Test;
use synod_e2e::lent::Lent;
use synod_e2e::load::Load;
use synod_e2e::synod::{PODS, SYSTEM, condition};

/// Admission policies that assign users to the pods of one namespace and refuse all others.
const PLATFORM: &str = include_str!("elsewhere/platform.yaml");
/// The first user and group of the namespace's range.
const FIRST: i64 = 1_000_680_000;

/// What Pod Security `restricted` demands of each container.
fn restricted() -> Value {
    json!({"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}})
}

/// The user that a pod would get, or why it is refused.
fn user_of_a_pod(test: &Test, wanted: Option<i64>) -> synod_cluster::Result<Value> {
    let container = json!({"name": "a", "image": "a", "securityContext": restricted()});
    let security = wanted.map_or(json!({}), |user| json!({"runAsUser": user}));
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "asks"},
        "spec": {"securityContext": security, "containers": [container]},
    });
    let create = ["create", "--dry-run=server", "-o", "json", "-f", "-"];
    let created = test.try_kubectl_with(&create, pod.to_string().as_bytes())?;
    let created: Value = serde_json::from_str(&created).expect("kubectl prints JSON");
    Ok(created["spec"]["securityContext"]["runAsUser"].clone())
}

/// O23: a platform assigns users and groups and refuses others, as OpenShift does. A log that wants its own user says so in
/// the platform's words; with `podSecurity: Platform` it runs as the one it gets, and so does the operator by the chart.
#[test]
#[ignore = "suite: e2e"]
fn o23_a_platform_that_assigns_users_runs_log_and_operator() {
    let test = Test::new("platform");
    test.install_operator();
    let version = test.cluster.layout().inside.kubernetes.mutating_policy_version();
    let policies = PLATFORM.replace("NAMESPACE", &test.namespace);
    let policies = policies.replace("/v1\nkind: Mutating", &format!("/{version}\nkind: Mutating"));
    let _policies = Lent::new(&test, policies);
    test.wait("the platform to assign users", 60, || {
        let assigned = user_of_a_pod(&test, None).is_ok_and(|user| user == FIRST);
        (assigned && user_of_a_pod(&test, Some(65_532)).is_err()).then_some(())
    });

    test.apply_journal("log", 3, "", "");
    test.wait_told("Ready", "FailedCreate", "unable to validate against any security context constraint");
    test.patch_application("securityContext", restricted());
    test.patch("paxos", "log", &json!({"spec": {"podSecurity": "Platform"}}));
    test.wait_log("log", 3);
    for container in ["synod", "journal"] {
        let pid = test.cluster.container(&test.namespace, "log-1", container).expect("it runs").pid;
        let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("the process runs");
        assert!(status.contains(&format!("Uid:\t{FIRST}\t")), "{container}: {status}");
    }
    assert_eq!(test.append("log-0", &["one"]), [1]);
    assert_eq!(test.exec("log-2", "journal", &["journal", "cat"]).trim(), "one", "the application may call");
    let load = Load::start(&test, &PODS[..1]);

    let install = ["install", "own", "charts/synod", "--values", "-", "--set", "podSecurity=Platform"];
    test.helm(&[&install[..], &["--wait", "--timeout", "120s"]].concat());
    let told = test.helm(&["test", "own", "--timeout", "120s"]);
    assert!(told.contains("Succeeded"), "{told}");
    test.helm(&["uninstall", "own", "--wait"]);
    load.ends(&test, &PODS);
}

/// Limits and a quota that the log does not fit in are told in the API server's words. When it fits, it is formed without
/// further help.
#[test]
#[ignore = "suite: e2e"]
fn a_log_that_fits_no_quota_says_so_and_is_formed_when_it_does() {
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
    test.wait_told("Ready", "FailedCreate", "minimum cpu usage per Container is 100m");
    let resources = json!({"requests": {"cpu": "100m"}, "limits": {"cpu": "1", "memory": "256Mi"}});
    test.patch("paxos", "log", &json!({"spec": {"resources": resources}}));
    test.wait_told("Ready", "FailedCreate", "exceeded quota: room, requested: ");
    quota(3);
    test.wait_log("log", 3);
    let sidecar = test.get("pod", "log-0")["spec"]["containers"][0]["resources"].clone();
    assert_eq!(sidecar["limits"], resources["limits"]);
}

/// Zones on the nodes while the test runs. To other tests they change nothing: there is a zone for each node.
struct Zones<'a>(&'a Test);

impl Zones<'_> {
    fn new(test: &Test) -> Zones<'_> {
        for node in test.cluster.nodes() {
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

/// In three zones, the voters are in three, and the status names them where Kubernetes labels pods with their zones.
#[test]
#[ignore = "suite: e2e"]
fn alone_voters_are_in_three_zones_and_the_status_names_them() {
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
        let zone = match test.cluster.layout().inside.kubernetes {
            Kubernetes::V1_36 => json!(format!("zone-of-{node}")),
            Kubernetes::V1_33 | Kubernetes::V1_34 => Value::Null,
        };
        assert_eq!(member["zone"], zone);
        nodes.insert(node);
    }
    assert_eq!(nodes.len(), 3, "{members:?}");
}

/// A policy that denies all connections of a namespace's pods.
fn deny_all(namespace: &str) -> String {
    format!(
        "{{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {{name: deny, namespace: {namespace}}}, \
         spec: {{podSelector: {{}}, policyTypes: [Ingress, Egress]}}}}"
    )
}

/// Policies are in force while it exists.
struct Enforced<'a>(&'a Test);

impl Drop for Enforced<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.0.cluster.policies_ignore() {
            eprintln!("NetworkPolicies stay in force: {error}");
        }
    }
}

/// The namespaces of operator and log deny by default. With the policy that is shipped and `networkPolicy` the log is formed,
/// and others reach nothing but the health port.
#[test]
#[ignore = "suite: e2e"]
fn alone_a_log_is_formed_where_the_network_denies_by_default() {
    let test = Test::new("deny");
    test.install_operator();
    let _enforced = Enforced(&test);
    test.cluster.policies_enforce().expect("the nodes run");
    let root = synod_cluster::find_root(Path::new(env!("CARGO_MANIFEST_DIR"))).expect("this is a checkout");
    let shipped = fs::read_to_string(root.join("manifests/network-policy.yaml")).expect("it is shipped");
    let _operators = Lent::new(&test, format!("{shipped}---\n{}", deny_all(SYSTEM)));
    test.apply(&deny_all(&test.namespace));

    test.apply_log("log", 3, "");
    test.wait_told("Ready", "Bootstrapping", "deadline has elapsed");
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
                "securityContext": restricted(),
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

/// What kstatus makes of an object: Flux and others wait until it is `Current`. Source: sigs.k8s.io/cli-utils,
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
fn difference(test: &Test, manifest: &str) -> String {
    let mut diff = test.cluster.kubectl();
    diff.args(["diff", "--server-side", "-f", "-"]);
    run::output_with_input(&mut diff, manifest.as_bytes()).unwrap_or_else(|error| error.to_string())
}

/// GitOps: neither the API server nor the operator changes what was applied, and the health is that of kstatus, also of a
/// hibernated log.
#[test]
#[ignore = "suite: e2e"]
fn gitops_sees_no_difference_and_the_health() {
    let test = Test::new("gitops");
    test.install_operator();
    assert_eq!(difference(&test, &test.operator_manifest()), "");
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
        assert_eq!(difference(&test, &manifest(replicas)), "");
    }
}
