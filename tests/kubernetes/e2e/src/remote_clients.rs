//! Remote subscribers and workers that must outlive whatever happens to the members of the log `log`.
//!
//! They are the CLI behind the proxy, in pods that Kubernetes does not restart. They receive only *probes*: entries of one type.

use serde_json::{Value, json};

use crate::{OrPanic, Test};

/// The member through which probes are appended.
const MEMBER: &str = "log-0";
const FILTER: &str = "--type=probe";
/// Time for a probe to reach the clients, in seconds. It includes the lease of a claim whose response was lost.
const TIMEOUT_SECONDS: u64 = 240;

/// Pods in the log's namespace, each with a subscriber, and a worker of its own queue.
pub struct RemoteClients<'a> {
    test: &'a Test,
    pods: Vec<String>,
    started: usize,
    /// The index and payload of each probe so far.
    pub probes: Vec<(u64, String)>,
}

impl<'a> RemoteClients<'a> {
    /// The grant that the log must have.
    pub fn grant() -> Value {
        json!({ "name": "probes", "serviceAccounts": [{ "name": "default" }], "allow": ["read", "consume"] })
    }

    /// Starts one pod.
    pub fn start(test: &'a Test) -> RemoteClients<'a> {
        let mut clients = RemoteClients { test, pods: Vec::new(), started: 0, probes: Vec::new() };
        clients.add_pod();
        clients
    }

    /// Starts another pod, and waits until its clients work.
    ///
    /// # Panics
    /// As [`RemoteClients::probe`].
    pub fn add_pod(&mut self) {
        self.started += 1;
        let (test, name) = (self.test, format!("clients-{}", self.started));
        let queue = format!("probes/{name}");
        // Each pod's worker runs all probes, also those that other queues have finished.
        self.synod(&["queue", "create", &queue, FILTER, "--after=0"]);
        let container = |name: &str, args: &[&str]| {
            let security = json!({ "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] } });
            json!({ "name": name, "image": test.image("synod-sidecar"), "args": args, "securityContext": security })
        };
        let containers = [
            container("subscriber", &["read", "--follow", "--from=1", "--timeout=1m", FILTER]),
            container("worker", &["queue", "work", &queue, "--timeout=1m", "--", "synod", "--version"]),
        ];
        let security = json!({ "runAsNonRoot": true, "seccompProfile": { "type": "RuntimeDefault" } });
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name, "labels": { "synod.dev/log": "log" } },
            "spec": { "restartPolicy": "Never", "securityContext": security, "containers": containers },
        });
        let file = tempfile::NamedTempFile::new().or_panic();
        std::fs::write(&file, pod.to_string()).or_panic();
        test.apply(&test.plugin(&["inject", "-f", &file.path().to_string_lossy()]));
        self.pods.push(name);
        self.probe();
    }

    /// Adds pods until a subscriber and a worker have connected to one of these members. The proxy chooses at random.
    pub fn spread_to(&mut self, members: &[&str]) {
        let test = self.test;
        let has_served = |member: &str, method: &str| {
            let path = format!("/api/v1/namespaces/{}/pods/{member}:7402/proxy/metrics", test.namespace);
            test.kubectl(&["get", "--raw", &path]).contains(&format!("method=\"{method}\""))
        };
        for method in ["Log.Subscribe", "Queues.Claim"] {
            test.wait(&format!("{method} at one of {members:?}"), 600, || {
                if members.iter().any(|member| has_served(member, method)) {
                    return Some(());
                }
                self.add_pod();
                None
            });
        }
    }

    /// Replaces the pods of nodes that have lost their power.
    pub fn replace_pods_on(&mut self, nodes: &[String]) {
        let is_lost = |pod: &mut String| {
            nodes.iter().any(|node| self.test.get("pod", pod)["spec"]["nodeName"] == **node)
        };
        for pod in self.pods.extract_if(.., is_lost).collect::<Vec<_>>() {
            self.test.kubectl(&["delete", "pod", &pod, "--wait=false"]);
            self.add_pod();
        }
    }

    /// Appends a probe, and waits until every subscriber has printed all probes once and in order, and every worker has
    /// finished them.
    ///
    /// # Panics
    /// If a client has ended, or does not get there.
    pub fn probe(&mut self) {
        let payload = format!("probe-{}", self.probes.len());
        let index = self.synod(&["append", FILTER, "--key", &payload, &payload]).trim().parse().or_panic();
        self.probes.push((index, payload));
        let expected: Vec<String> =
            self.probes.iter().map(|(index, payload)| format!("{index}\tprobe\t-\t{payload}")).collect();
        for pod in &self.pods {
            let output = |container: &str| self.test.try_kubectl(&["logs", pod, "-c", container]);
            self.test.wait(&format!("the clients in {pod} to get {expected:?}"), TIMEOUT_SECONDS, || {
                let states = self.test.find("pod", pod)?["status"]["containerStatuses"].to_string();
                assert!(
                    !states.contains("terminated"),
                    "a client ended: {:?}",
                    ["subscriber", "worker"].map(output)
                );
                let queue = self.synod(&["queue", "get", &format!("probes/{pod}"), "-o", "json"]);
                let is_done = serde_json::from_str::<Value>(&queue).or_panic()["queue"]["acknowledged"]
                    == expected.len();
                (is_done && output("subscriber").ok()?.lines().eq(&expected)).then_some(())
            });
        }
    }

    /// Runs an idempotent command at a member, whose kubelet may just be starting.
    fn synod(&self, args: &[&str]) -> String {
        let command = [&["exec", MEMBER, "-c", "synod", "--", "synod"], args].concat();
        self.test.wait(&format!("synod {args:?}"), TIMEOUT_SECONDS, || {
            self.test.try_kubectl(&command).inspect_err(|error| eprintln!("{error}")).ok()
        })
    }
}
