//! Remote access: pods in other namespaces use the log through the proxy (docs: reference/remote-access.md, "On Kubernetes").

use std::io::Read;
use std::process::Stdio;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use synod_cluster::run;
use synod_e2e::external::ExternalObjects;
use synod_e2e::load::Load;
use synod_e2e::nodes::PolicyEnforcement;
use synod_e2e::remote_clients::RemoteClients;
use synod_e2e::synod::{PODS, SYSTEM, condition, volume};
use synod_e2e::{Test, root};

/// A log, and a second namespace whose ServiceAccount `default` may read and append.
pub(super) struct Remote {
    pub(super) log: Test,
    pub(super) clients: Test,
}

impl Remote {
    /// `spec` is merged into the log's.
    fn new(name: &str, spec: Value) -> Remote {
        let remote = Remote { clients: Test::new(&format!("{name}-app")).restricted(), log: Test::new(name) };
        remote.log.install_operator();
        remote.create_log("log", 3, spec);
        remote
    }

    fn create_log(&self, name: &str, replicas: u32, mut spec: Value) {
        let account = json!({ "namespace": self.clients.namespace, "name": "default" });
        // It is never reached, but the members must accept every field.
        let quota = json!({
            "bytesPerSecond": "1Gi", "requestsPerSecond": 100_000, "rowsPercent": 90, "subscriptions": 99, "retentionHold": "1h",
        });
        let workers = json!({ "name": "workers", "serviceAccounts": [account], "allow": ["read", "append"], "quota": quota });
        spec["access"]["grants"] = json!([workers, RemoteClients::grant()]);
        let fields = spec.to_string();
        self.log.apply_log(name, replicas, &format!(", {}", &fields[1..fields.len() - 1]));
        self.log.wait_log(name, replicas.into());
        self.wait_for_grants(name);
    }

    fn wait_for_grants(&self, name: &str) {
        self.log.wait("the members to load the grants", 120, || {
            let log = self.log.get("paxos", name);
            let ready = condition(&log, "AccessReady")?;
            (ready["status"] == "True" && ready["observedGeneration"] == log["metadata"]["generation"])
                .then_some(())
        });
    }

    /// A pod template that meets Pod Security `restricted`, labelled for the log, whose application is `journal ARGS`.
    fn template(&self, app: &str, args: &[&str]) -> Value {
        json!({
            "metadata": { "labels": { "app": app, "synod.dev/log": "log", "synod.dev/log-namespace": self.log.namespace } },
            "spec": {
                "securityContext": { "runAsNonRoot": true, "seccompProfile": { "type": "RuntimeDefault" } },
                "containers": [{
                    "name": "journal", "image": self.log.image("journal"), "args": args,
                    "env": [{ "name": "POD", "valueFrom": { "fieldRef": { "fieldPath": "metadata.name" } } }],
                    "securityContext": { "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] } },
                }],
            },
        })
    }

    /// The Deployment `writers`, whose pods each append `rate` entries per second.
    pub(super) fn deployment(&self, replicas: u32, rate: &str) -> Value {
        let mut template = self.template(
            "writers",
            &["write", "--id=$(POD)", "--until-signal", "--timeout=120", "--rate", rate],
        );
        // Time to learn the outcome of the last append.
        template["spec"]["terminationGracePeriodSeconds"] = 150.into();
        let spec = json!({ "replicas": replicas, "selector": { "matchLabels": { "app": "writers" } }, "template": template });
        json!({ "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": "writers" }, "spec": spec })
    }

    /// The spec of a Job that appends ten entries.
    fn job_spec(&self) -> Value {
        let mut template = self.template("job", &["write", "--id=$(POD)", "--count=10", "--timeout=120"]);
        template["spec"]["restartPolicy"] = "Never".into();
        json!({ "backoffLimit": 0, "template": template })
    }

    /// A pod whose application only waits, for `kubectl exec`.
    fn idle_pod(&self, name: &str) -> Value {
        let mut pod = self.template(name, &[]);
        pod["spec"]["containers"][0]["name"] = "cli".into();
        pod["spec"]["containers"][0]["image"] = self.log.image("synod-sidecar").into();
        pod["spec"]["containers"][0]["args"] =
            json!(["proxy", "--socket=/dev/shm/unused", "--endpoint=http://[::1]:1"]);
        (pod["apiVersion"], pod["kind"], pod["metadata"]["name"]) = ("v1".into(), "Pod".into(), name.into());
        pod
    }

    /// The output of `kubectl synod inject` for an object in the clients' namespace.
    fn inject(&self, object: &Value, flags: &[&str]) -> String {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, object.to_string()).unwrap();
        self.clients.plugin(&[&["inject", "-f", file.path().to_str().unwrap()], flags].concat())
    }

    pub(super) fn apply_injected(&self, object: &Value) {
        self.clients.apply(&self.inject(object, &[]));
    }

    fn wait_until_ready(&self, object: &str) {
        let condition =
            if object.starts_with("pod/") { "--for=condition=Ready" } else { "--for=condition=Available" };
        self.clients.kubectl(&["wait", object, condition, "--timeout=240s"]);
    }

    pub(super) fn scale_writers(&self, replicas: u32) {
        self.clients.kubectl(&["scale", "deployment/writers", &format!("--replicas={replicas}")]);
        self.clients.wait(&format!("{replicas} writers"), 400, || {
            let pods = self.clients.kubectl(&["get", "pods", "-l", "app=writers", "--no-headers"]);
            let count = usize::try_from(replicas).unwrap();
            (pods.lines().count() == count && pods.matches(" 2/2 ").count() == count).then_some(())
        });
    }

    /// The error of an append in an idle pod.
    fn append_error(&self, pod: &str) -> String {
        let append = ["exec", pod, "-c", "cli", "--", "synod", "append", "--timeout=3s", "denied"];
        self.clients.try_kubectl(&append).expect_err("the append must fail").to_string()
    }

    /// Stops the writers. No append may have failed, and every member must have each acknowledged entry once, at its index.
    fn finish(&self, load: Load) {
        load.wait_for_progress(&self.log);
        self.scale_writers(0);
        load.verify(&self.log, &PODS).assert_no_failures();
    }

    /// Installs the chart's admission policy for the clients' namespace, and waits until it is in force.
    fn install_policy(&self) -> ExternalObjects<'_> {
        let version = self.log.local().layout().config.kubernetes.mutating_policy_version();
        let api = format!("admissionregistration.k8s.io/{version}/MutatingAdmissionPolicy");
        let mut values =
            Test::image_values(&self.log.image("synod-operator"), &self.log.image("synod-sidecar"));
        values["watchNamespaces"] = json!([self.clients.namespace]);
        // Kubernetes 1.33 has only the alpha version, which the chart does not use.
        let beta = api.replace("v1alpha1", "v1beta1");
        let render = [
            "template",
            "synod",
            "charts/synod",
            "--values=-",
            "--show-only=templates/injection.yaml",
            "--api-versions",
            &beta,
        ];
        let manifest = self.clients.try_helm(&render, &values).unwrap();
        let policy = ExternalObjects::new(
            &self.clients,
            manifest.replace("k8s.io/v1beta1", &format!("k8s.io/{version}")),
        );
        self.clients.wait("the policy to be in force", 60, || {
            self.admit(&self.idle_pod("probe"))["initContainers"].is_array().then_some(())
        });
        policy
    }

    /// The `spec` that the API server would store for a pod.
    fn admit(&self, pod: &impl ToString) -> Value {
        let create = ["create", "--dry-run=server", "-o", "json", "-f", "-"];
        let created = self.clients.try_kubectl_with_input(&create, pod.to_string().as_bytes()).unwrap();
        serde_json::from_str::<Value>(&created).unwrap()["spec"].take()
    }
}

#[test]
#[ignore = "suite: kubernetes, needs: host access"]
fn deployment_and_job_in_another_namespace_use_the_log() {
    let remote = Remote::new("remote", json!({}));
    let Remote { log, clients } = &remote;
    clients.kubectl(&["create", "serviceaccount", "stranger"]);
    let (mut stranger, mut mislabelled) = (remote.idle_pod("stranger"), remote.idle_pod("mislabelled"));
    stranger["spec"]["serviceAccountName"] = "stranger".into();
    mislabelled["metadata"]["labels"]["synod.dev/log"] = "other".into();
    let job = json!({ "apiVersion": "batch/v1", "kind": "Job", "metadata": { "name": "job" }, "spec": remote.job_spec() });
    let items = [remote.deployment(1, "20"), job, stranger, mislabelled, remote.idle_pod("granted")];
    remote.apply_injected(&json!({ "apiVersion": "v1", "kind": "List", "items": items }));
    let load = Load::follow_pods(clients);
    clients.kubectl(&["wait", "job/job", "--for=condition=Complete", "--timeout=240s"]);

    ["pod/stranger", "pod/mislabelled", "pod/granted"]
        .into_iter()
        .for_each(|pod| remote.wait_until_ready(pod));
    let denied = remote.append_error("stranger");
    assert!(denied.contains(":stranger") && denied.contains("spec.access.grants"), "{denied}");
    let unknown = remote.append_error("mislabelled");
    assert!(unknown.contains(&format!("PaxosCluster {}/other exists", log.namespace)), "{unknown}");
    remote.finish(load);
    let entries = clients.exec("granted", "cli", &["synod", "read", "--from=1"]);
    assert_eq!(entries.matches("writer=job-").count(), 10);

    // A revocation ends a running subscription, and restarts no member.
    let members = log.pod_uids(&PODS);
    let follow = ["synod", "read", "--follow", "-n", "1"];
    let mut follow = log.local().exec_on_node(&clients.namespace, "granted", "cli", &follow).unwrap().command;
    let mut follower = follow.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    follower.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    log.patch("paxos", "log", &json!({ "spec": { "access": { "grants": [] } } }));
    remote.wait_for_grants("log");
    log.wait("the subscription to end", 60, || follower.try_wait().unwrap());
    let ended = String::from_utf8(follower.wait_with_output().unwrap().stderr).unwrap();
    assert!(ended.contains("has no grant"), "{ended}");
    assert!(clients.find("configmap", &format!("synod.{}.log", log.namespace)).is_none());
    assert_eq!(log.pod_uids(&PODS), members);
    log.plugin(&["admin", "grants", "log", "--release", "workers"]);
    assert!(!log.plugin(&["admin", "grants", "log"]).contains("workers"));
    let audit = log.kubectl(&["logs", "-l", "synod.dev/cluster=log", "-c", "synod", "--tail=-1"]);
    assert!(audit.contains("Admin.ReleaseGrant") && audit.contains(r#""subject":"operator""#), "{audit}");
}

/// Compares the pods as the API server would store them, with its defaults.
#[test]
#[ignore = "suite: kubernetes, needs: the local cluster"]
fn admission_policy_and_inject_make_the_same_pod() {
    let remote = Remote { log: Test::new("policy"), clients: Test::new("policy-app") };
    remote.clients.kubectl(&[
        "label",
        "namespace",
        &remote.clients.namespace,
        "pod-security.kubernetes.io/enforce-",
    ]);
    remote.clients.wait("the ServiceAccount", 60, || remote.clients.find("serviceaccount", "default"));
    let _policy = remote.install_policy();
    let bare = json!({ "name": "bare", "image": "a" });
    let full = json!({
        "name": "full", "image": "a", "env": [{ "name": "A", "value": "off" }, { "name": "SYNOD_ENDPOINT", "value": "1_000" }],
        "resources": { "limits": { "cpu": "1" } },
        "volumeMounts": [{ "name": "files", "mountPath": "/files" }],
    });
    let volumes = json!([{ "name": "files", "emptyDir": {} }]);
    let specs = [
        json!({ "containers": [bare] }),
        json!({ "containers": [full], "volumes": volumes }),
        json!({ "containers": [bare, full], "volumes": volumes, "securityContext": { "runAsUser": 0 } }),
        json!({ "containers": [bare], "initContainers": [full], "volumes": volumes, "securityContext": { "runAsUser": 7 } }),
    ];
    let image = format!("--image={}", remote.log.image("synod-sidecar"));
    for mut spec in specs {
        // That volume has a random name.
        spec["automountServiceAccountToken"] = false.into();
        for labels in
            [json!({ "synod.dev/log": "a" }), json!({ "synod.dev/log": "b", "synod.dev/log-namespace": "c" })]
        {
            let pod = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "a", "labels": labels }, "spec": spec });
            let by_policy = remote.admit(&pod);
            assert_eq!(by_policy["initContainers"][0]["name"], "synod");
            assert_eq!(by_policy, remote.admit(&remote.inject(&pod, &[&image])), "{pod}");
        }
        let unlabelled =
            json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "a" }, "spec": spec });
        assert!(!remote.admit(&unlabelled).to_string().contains("synod"));
    }
}

#[test]
#[ignore = "suite: e2e, needs: host access"]
fn exclusive_deployment_and_log_scale_at_once_while_a_cron_job_runs() {
    let remote = Remote::new("remote-scale", json!({}));
    let _policy = remote.install_policy();
    remote.clients.apply(&remote.deployment(1, "2").to_string());
    let spec = json!({ "schedule": "* * * * *", "jobTemplate": { "spec": remote.job_spec() } });
    let cron =
        json!({ "apiVersion": "batch/v1", "kind": "CronJob", "metadata": { "name": "cron" }, "spec": spec });
    remote.clients.apply(&cron.to_string());
    let load = Load::follow_pods(&remote.clients);
    let mut clients = RemoteClients::start(&remote.log);
    for (writers, voters) in [(20, 5), (1, 3)] {
        remote.log.kubectl(&["scale", "paxos/log", &format!("--replicas={voters}")]);
        remote.scale_writers(writers);
        remote.log.wait_log("log", voters);
        load.wait_for_progress(&remote.log);
        clients.probe();
        if voters == 5 {
            clients.spread_to(&["log-3", "log-4"]);
        }
    }
    remote.clients.patch("cronjob", "cron", &json!({ "spec": { "suspend": true } }));
    remote.clients.kubectl(&["wait", "jobs", "--all", "--for=condition=Complete", "--timeout=240s"]);
    assert!(remote.clients.get("cronjob", "cron")["status"]["lastSuccessfulTime"].is_string());
    remote.finish(load);
}

/// The writers' tokens have the shortest lifetime that Kubernetes allows, and the test outlasts it.
#[test]
#[ignore = "suite: e2e, needs: the local cluster"]
fn exclusive_token_signing_key_and_ca_rotate_without_a_failed_request() {
    const TOKEN_LIFETIME: Duration = Duration::from_secs(600);
    let remote = Remote::new("remote-rotate", json!({ "access": { "caRotationDelay": "30s" } }));
    let Remote { log, clients } = &remote;
    let mut deployment: Value =
        serde_yaml::from_str(&remote.inject(&remote.deployment(2, "2"), &[])).unwrap();
    let token = "/spec/template/spec/volumes/1/projected/sources/0/serviceAccountToken/expirationSeconds";
    *deployment.pointer_mut(token).unwrap() = TOKEN_LIFETIME.as_secs().into();
    clients.apply(&deployment.to_string());
    let load = Load::follow_pods(clients);
    remote.wait_until_ready("deployment/writers");
    let issued = Instant::now();

    log.local().rotate_signing_key().unwrap();
    let published =
        || clients.get("configmap", &format!("synod.{}.log", log.namespace))["data"]["ca.crt"].to_string();
    let old = published();
    log.plugin(&["admin", "rotate-certificates", "log"]);
    log.wait("a bundle with only the new CA", 400, || {
        let bundle = published();
        (bundle != old && bundle.matches("BEGIN").count() == 1).then_some(())
    });
    // Established connections would hide a CA that clients do not trust.
    log.replace_pod(&log.leader("log"));
    log.plugin(&["admin", "restart", "log"]);
    std::thread::sleep((TOKEN_LIFETIME + Duration::from_secs(15)).saturating_sub(issued.elapsed()));
    log.wait_log("log", 3);
    let restarts = clients.kubectl(&["get", "pods", "-o", "jsonpath={..restartCount}"]);
    assert_eq!(restarts, "0 0 0 0");
    remote.finish(load);
}

#[test]
#[ignore = "suite: e2e, needs: the local cluster"]
fn exclusive_clients_are_served_without_the_operator_and_the_api_server() {
    let remote = Remote::new("remote-down", json!({}));
    let Remote { log, clients } = &remote;
    let _policy = remote.install_policy();
    log.kubectl(&["-n", SYSTEM, "scale", "deployment/synod-operator", "--replicas=0"]);
    log.wait("the operator to stop", 120, || log.operator_pods().is_empty().then_some(()));
    clients.apply(&remote.deployment(1, "10").to_string());
    let load = Load::follow_pods(clients);
    let writer = clients.kubectl(&["get", "pods", "-o", "jsonpath={.items[0].metadata.name}"]);

    log.local().stop_api_server().unwrap();
    // A restarted member has only its cached keys, and the proxy must reach one.
    for (namespace, pod) in
        PODS.map(|pod| (&log.namespace, pod)).into_iter().chain([(&clients.namespace, &*writer)])
    {
        let killed = log.local().kill_container(namespace, pod, "synod").unwrap();
        log.wait("the container to restart", 120, || {
            log.local().container(namespace, pod, "synod").ok().filter(|now| now.id != killed.id)
        });
        load.wait_for_progress(log);
    }
    log.local().start_api_server().unwrap();
    log.local().restart_exited().unwrap();
    log.kubectl(&["-n", SYSTEM, "scale", "deployment/synod-operator", "--replicas=1"]);
    remote.finish(load);
}

#[test]
#[ignore = "suite: e2e, needs: the local cluster"]
fn exclusive_only_granted_namespaces_reach_the_log_in_a_default_deny_network() {
    let remote =
        Remote::new("remote-deny", json!({ "networkPolicy": { "appIngress": [], "appEgress": [] } }));
    let Remote { log, clients } = &remote;
    let deny = "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: deny}, \
                spec: {podSelector: {}, policyTypes: [Ingress, Egress]}}";
    log.apply(deny);
    clients.apply(deny);
    let _enforcement = PolicyEnforcement::start(log);
    remote.apply_injected(&remote.idle_pod("granted"));
    remote.wait_until_ready("pod/granted");
    let status = ["exec", "granted", "-c", "cli", "--", "synod", "status", "--timeout=12s"];
    log.wait("the policies to be in force", 120, || clients.try_kubectl(&status).err());

    let allow =
        std::fs::read_to_string(root().join("manifests/examples/client-network-policy.yaml")).unwrap();
    clients.apply(&allow);
    remote.apply_injected(&remote.deployment(2, "10"));
    let load = Load::follow_pods(clients);
    // A new member has no cached keys, so it must reach the API server.
    log.scale(5);
    log.wait("the new member's keys", 60, || {
        std::fs::read_dir(volume(log, "data-log-4").join("jwks")).ok()?.next()?.ok()
    });
    remote.finish(load);

    // A pod in another namespace does not reach the port, even with the address and the CA.
    let other = Test::new("remote-deny-other");
    let name = format!("synod.{}.log", log.namespace);
    let data = log.get("configmap", &name)["data"].clone();
    other.apply(
        &json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": name }, "data": data })
            .to_string(),
    );
    other.wait("the ServiceAccount", 60, || other.find("serviceaccount", "default"));
    other.apply(&remote.inject(&remote.idle_pod("outsider"), &[]));
    other.kubectl(&["wait", "pod/outsider", "--for=condition=Ready", "--timeout=240s"]);
    let blocked =
        other.try_kubectl(&["exec", "outsider", "-c", "cli", "--", "synod", "append", "--timeout=10s", "a"]);
    assert!(
        blocked.as_ref().is_err_and(|error| error.to_string().contains("NetworkPolicies")),
        "{blocked:?}"
    );
}

#[test]
#[ignore = "suite: e2e, needs: host access"]
fn one_pod_uses_two_logs_and_a_direct_client_the_external_service() {
    let external = json!({ "type": "NodePort", "dnsNames": ["shop.example"] });
    let remote = Remote::new("remote-two", json!({ "access": { "external": external } }));
    let Remote { log, clients } = &remote;
    remote.create_log("audit", 1, json!({}));
    let logs = ["log", "audit"].map(|name| format!("--log={}/{name}", log.namespace));
    let mut pod: Value =
        serde_yaml::from_str(&remote.inject(&remote.idle_pod("both"), &[&logs[0], &logs[1]])).unwrap();
    let node = log.local().nodes()[0].address.to_string();
    pod["spec"]["hostAliases"] = json!([{ "ip": node, "hostnames": ["shop.example"] }]);
    clients.apply(&pod.to_string());
    remote.wait_until_ready("pod/both");
    let variable = &pod["spec"]["containers"][0]["env"][2];
    assert_eq!(variable["name"], "SYNOD_SOCKET_AUDIT");
    clients.exec("both", "cli", &["synod", "append", "order"]);
    clients.exec(
        "both",
        "cli",
        &["synod", "append", "--socket", variable["value"].as_str().unwrap(), "login"],
    );

    // The proxies' containers have the tokens and the CAs.
    let port = &log.get("service", "log-external")["spec"]["ports"][0]["nodePort"];
    let endpoint = format!("--endpoint=https://shop.example:{port}");
    clients.exec("both", "synod", &["synod", "append", &endpoint, "direct"]);
    assert_eq!(log.test_entries("log-0"), ["order", "direct"]);
    assert_eq!(log.test_entries("audit-0"), ["login"]);

    log.kubectl(&["delete", "paxos", "audit"]);
    let copy = |name: &str| {
        run::succeeds(log.cluster.kubectl().args(["-n", &clients.namespace, "get", "configmap", name]))
    };
    log.wait("the ConfigMap of the deleted log to go", 300, || {
        (!copy(&format!("synod.{}.audit", log.namespace))).then_some(())
    });
    assert!(copy(&format!("synod.{}.log", log.namespace)));
}

#[test]
#[ignore = "suite: e2e, needs: the local cluster"]
fn member_and_proxy_serve_the_loopback_port_with_a_token() {
    let remote = Remote::new("loopback", json!({ "socket": { "loopback": true } }));
    let Remote { log, clients } = &remote;
    let _policy = remote.install_policy();
    let mut pod = remote.idle_pod("client");
    pod["metadata"]["labels"]["synod.dev/loopback"] = "true".into();
    let (by_policy, by_plugin) = (remote.admit(&pod), remote.admit(&remote.inject(&pod, &[])));
    for list in ["containers", "initContainers"] {
        assert_eq!(by_policy[list][0]["env"], by_plugin[list][0]["env"]);
    }
    clients.apply(&pod.to_string());
    remote.wait_until_ready("pod/client");

    for (test, pod, container) in [(log, "log-0", "synod"), (clients, "client", "cli")] {
        let append =
            ["exec", pod, "-c", container, "--", "synod", "append", "--endpoint=http://127.0.0.1:7404", pod];
        let denied = test.try_kubectl(&append).unwrap_err().to_string();
        assert!(denied.contains("UNAUTHENTICATED"), "{denied}");
        test.kubectl(&[&append[..], &["--token-file=/run/synod/synod.sock.token"]].concat());
    }
    assert_eq!(log.test_entries("log-1"), ["log-0", "client"]);

    (pod["metadata"]["name"], pod["spec"]["hostNetwork"]) = ("on-host".into(), true.into());
    let rejected =
        clients.try_kubectl_with_input(&["create", "-f", "-"], pod.to_string().as_bytes()).unwrap_err();
    assert!(rejected.to_string().contains("excludes hostNetwork"), "{rejected}");
    let patch = json!({ "spec": { "socket": { "allowedUids": [1000] } } }).to_string();
    let rejected = log.try_kubectl(&["patch", "paxos", "log", "--type=merge", "-p", &patch]).unwrap_err();
    assert!(rejected.to_string().contains("excludes socket.allowedUids"), "{rejected}");
}
