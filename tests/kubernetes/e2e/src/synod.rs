//! Synod on the tests' Kubernetes: one operator for all tests, and logs for each.

use crate::OrPanic;
use crate::{Test, root};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use synod_cluster::run;

/// The operator's namespace in manifests/install.yaml.
pub const SYSTEM: &str = "synod-system";

/// The pods of a log with three members, which most tests use.
pub const PODS: [&str; 3] = ["log-0", "log-1", "log-2"];

impl Test {
    /// Installs the operator from `manifests/install.yaml` alone, as a user without Helm would; an existing
    /// installation is left as it is. Since tests run in parallel, only one at a time may do this.
    ///
    /// # Panics
    /// If it does not become available within three minutes.
    pub fn install_operator(&self) {
        let folder = root().join("target/e2e");
        fs::create_dir_all(&folder).expect("the target folder is writable");
        let lock = File::create(folder.join("install.lock")).expect("the target folder is writable");
        lock.lock().expect("a file on a local disk can be locked");
        self.install(&self.operator_manifest(), &["--force-conflicts"]);
    }

    /// Applies an install manifest with these flags of `kubectl apply`, and waits for its operator.
    ///
    /// # Panics
    /// If the API server rejects it, or the operator does not become available within three minutes.
    pub fn install(&self, manifest: &str, flags: &[&str]) {
        let mut apply = self.cluster.kubectl();
        apply.args(["apply", "--server-side", "-f", "-"]).args(flags);
        run::output_with_input(&mut apply, manifest.as_bytes()).or_panic();
        self.kubectl(&["-n", SYSTEM, "rollout", "status", "deployment/synod-operator", "--timeout=180s"]);
    }

    /// Waits up to `seconds` for each of the pods to run this sidecar and be ready. Asserts that they restarted one at a time.
    ///
    /// # Panics
    /// If one takes longer, or two restarted at a time.
    pub fn wait_restarted(&self, pods: &[&str], sidecar: &str, seconds: u64) {
        // The creation and readiness times of each new pod.
        let times = pods.iter().map(|name| {
            self.wait(&format!("{name} with {sidecar}"), seconds, || {
                let pod = self.find("pod", name)?;
                let ready = condition(&pod, "Ready").filter(|reported| reported["status"] == "True")?;
                let times = [&pod["metadata"]["creationTimestamp"], &ready["lastTransitionTime"]];
                // Beside an application it is the first init container, else the only container.
                let first = pod["spec"]["initContainers"].get(0).unwrap_or(&pod["spec"]["containers"][0]);
                (first["image"] == sidecar).then(|| times.map(ToString::to_string))
            })
        });
        let mut times: Vec<_> = times.collect();
        times.sort();
        assert!(times.is_sorted_by(|[_, ready], [made, _]| ready <= made), "two at a time: {times:?}");
    }

    /// Removes the operator and the resource definitions, as on a Kubernetes that has never seen Synod. Every log of
    /// other tests ends: the name of a test that does this begins with `exclusive`.
    pub fn uninstall_operator(&self) {
        // Also one that a test has left in a namespace of its own.
        let (label, each) = (
            "app.kubernetes.io/name=synod-operator",
            r#"jsonpath={range .items[*]}{.metadata.namespace}{"\n"}{end}"#,
        );
        let found = self.kubectl(&["get", "deployments", "-A", "-l", label, "-o", each]);
        for namespace in found.lines() {
            self.kubectl(&["-n", namespace, "delete", "deployment", "-l", label]);
        }
        let definitions = ["crd/paxosclusters.synod.dev", "crd/paxosrecoveries.synod.dev"];
        self.kubectl(&[&["delete", "--ignore-not-found"][..], &definitions].concat());
    }

    /// `manifests/install.yaml` with the images that are on the nodes.
    ///
    /// # Panics
    /// If the manifest does not name both images.
    pub fn operator_manifest(&self) -> String {
        let manifest =
            fs::read_to_string(root().join("manifests/install.yaml")).expect("the manifest is there");
        with_images(&manifest, &self.image("synod-operator"), &self.image("synod-sidecar"))
    }

    /// Waits until a condition of the log `log` has this reason, and its message contains `text`. Returns the log.
    ///
    /// # Panics
    /// If that takes longer than two minutes.
    pub fn wait_condition(&self, kind: &str, reason: &str, text: &str) -> Value {
        self.wait(&format!("{kind} {reason} that mentions {text:?}"), 120, || {
            let log = self.get("paxos", "log");
            let reported = condition(&log, kind)?;
            (reported["reason"] == reason && reported["message"].as_str()?.contains(text)).then_some(log)
        })
    }

    /// Runs Helm on this test's namespace, with values for an operator that watches nothing else.
    ///
    /// # Panics
    /// If Helm fails.
    pub fn helm(&self, arguments: &[&str]) -> String {
        let values = json!({
            "image": image_value(&self.image("synod-operator")),
            "watchNamespaces": [self.namespace],
            "readNodes": false,
            // The definition is there for all tests.
            "crd": { "install": false },
        });
        self.try_helm(arguments, &values).or_panic()
    }

    /// Runs Helm on this test's namespace, with these values as its input.
    ///
    /// # Errors
    /// Helm's error.
    pub fn try_helm(&self, arguments: &[&str], values: &Value) -> synod_cluster::Result<String> {
        let mut helm = self.cluster.helm();
        helm.current_dir(root()).args(arguments).args(["--namespace", &self.namespace]);
        run::output_with_input(&mut helm, values.to_string().as_bytes())
    }

    /// Values of the chart for the operator and the sidecar in these images.
    pub fn image_values(operator: &str, sidecar: &str) -> Value {
        json!({ "image": image_value(operator), "sidecarImage": image_value(sidecar) })
    }

    /// Creates a test with the log `log` of three members, in a restricted namespace.
    pub fn with_log(name: &str) -> Test {
        let test = Test::new(name).restricted();
        test.install_operator();
        test.apply_log("log", 3, "");
        test.wait_log("log", 3);
        test
    }

    /// Creates a test with the log `log` of three members, and `journal` as the application.
    pub fn with_journal(name: &str) -> Test {
        let test = Test::new(name);
        test.install_operator();
        test.apply_journal("log", 3, "", "");
        test.wait_log("log", 3);
        test
    }

    /// Scales the log `log`, and waits until it is Ready with that many voters.
    pub fn scale(&self, voters: u64) {
        self.kubectl(&["scale", "paxos/log", &format!("--replicas={voters}")]);
        self.wait_log("log", voters);
    }

    /// Waits until any condition of the log `log` mentions `text`.
    pub fn wait_any_condition(&self, text: &str, seconds: u64) {
        self.wait(&format!("a condition that mentions {text:?}"), seconds, || {
            self.get("paxos", "log")["status"]["conditions"].to_string().contains(text).then_some(())
        });
    }

    /// The output of `synod admin cluster-history` in a pod.
    pub fn history(&self, pod: &str) -> Value {
        serde_json::from_str(&self.exec(pod, "synod", &["synod", "admin", "cluster-history", "-o", "json"]))
            .or_panic()
    }

    /// Applies a PaxosCluster without a template, with `more` added to its spec.
    pub fn apply_log(&self, name: &str, replicas: u32, more: &str) {
        self.apply(&log_manifest(name, replicas, more));
    }

    /// Waits until a PaxosCluster is Ready at its newest generation, with this many voters. Members are added one after
    /// the other, so that many take longer.
    pub fn wait_log(&self, name: &str, voters: u64) {
        self.wait(&format!("{name} with {voters} voters"), (45 * voters).max(480), || {
            is_ready(&self.get("paxos", name), voters).then_some(())
        });
    }

    /// Appends entries through a pod's socket, and returns their indexes.
    pub fn append(&self, pod: &str, entries: &[&str]) -> Vec<u64> {
        let output = self.exec(pod, "synod", &[&["synod", "append"][..], entries].concat());
        output.lines().map(|line| line.trim().parse().expect("an index a line")).collect()
    }

    /// The whole log from a linearizable read at a pod's own member, with index, tab and entry in each line.
    pub fn log(&self, pod: &str) -> String {
        let printed = self.exec(pod, "synod", &["synod", "read"]);
        let index_and_payload = |line: &str| match line.splitn(4, '\t').collect::<Vec<_>>()[..] {
            [index, _type, _streams, payload] => format!("{index}\t{payload}\n"),
            _ => panic!("not an entry: {line:?}"),
        };
        printed.lines().map(index_and_payload).collect()
    }

    /// The entries of a pod's log in their order, without those of a load's writers.
    pub fn test_entries(&self, pod: &str) -> Vec<String> {
        let log = self.log(pod);
        let entries = log.lines().map(|line| line.split_once('\t').map_or(line, |(_, entry)| entry));
        entries.filter(|entry| !entry.starts_with("writer=")).map(str::to_owned).collect()
    }

    /// Runs the kubectl plugin for the tests' cluster, and returns its output.
    ///
    /// # Panics
    /// If it fails.
    pub fn plugin(&self, args: &[&str]) -> String {
        let mut command = self.command_with_plugin(&root().join("target/debug/kubectl-synod"));
        command.args(args).args(["-n", &self.namespace]);
        run::output(&mut command).or_panic()
    }

    /// Prints the conditions of the log `log` and the output of `kubectl synod why`, and returns that output.
    pub fn why(&self) -> String {
        let conditions = r#"jsonpath={range .status.conditions[*]}{.type}={.status}/{.reason} {end}"#;
        let why = self.plugin(&["why", "log"]);
        println!("{}\n{why}", self.kubectl(&["get", "paxos", "log", "-o", conditions]));
        why
    }

    /// Runs the command in the output of `why` that starts with `start`, as a user who copies it.
    ///
    /// # Panics
    /// If there is no such command, or it fails.
    pub fn follow_advice(&self, start: &str) {
        let why = self.why();
        let command = why.split('`').find(|part| part.starts_with(start)).expect("why advises the command");
        let (succeeded, output) = self.shell(&format!("{command} -n {}", self.namespace));
        assert!(succeeded, "{command}: {output}");
    }

    /// Runs a line in a shell, with `kubectl synod` and the tests' cluster. Returns whether it succeeded, and its
    /// combined output.
    ///
    /// # Panics
    /// If there is no shell.
    pub fn shell(&self, line: &str) -> (bool, String) {
        let mut shell = self.command_with_plugin(Path::new("bash"));
        let ended = shell.args(["-c", &format!("exec 2>&1; {line}")]).output().expect("bash can be run");
        (ended.status.success(), String::from_utf8_lossy(&ended.stdout).into_owned())
    }

    /// A program that finds the tests' cluster, its version of kubectl, and the plugin.
    fn command_with_plugin(&self, program: &Path) -> Command {
        let kubectl = self.cluster.kubectl();
        let mut command = Command::new(program);
        for (name, value) in kubectl.get_envs() {
            if let Some(value) = value {
                command.env(name, value);
            }
        }
        let folder = Path::new(kubectl.get_program()).parent().filter(|folder| folder.is_absolute());
        let prefix = folder.map(|folder| format!("{}:", folder.display())).unwrap_or_default();
        let path = std::env::var("PATH").unwrap_or_default();
        let plugin = root().join("target/debug");
        command.env("PATH", format!("{prefix}{}:{path}", plugin.display()));
        command
    }
}

/// An install manifest with these images.
///
/// # Panics
/// If the manifest does not name both images.
pub fn with_images(manifest: &str, operator: &str, sidecar: &str) -> String {
    let manifest = manifest
        .replace("registry.invalid/synod-operator:0.6.0", operator)
        .replace("registry.invalid/synod-sidecar:0.6.0", sidecar);
    assert!(manifest.contains(operator) && manifest.contains(sidecar), "the manifest names both images");
    manifest
}

/// An image as the chart's values have it.
fn image_value(image: &str) -> Value {
    let (repository, tag) = image.rsplit_once(':').expect("an image has a tag");
    json!({ "repository": repository, "tag": tag })
}

/// A PaxosCluster without a template.
pub fn log_manifest(name: &str, replicas: u32, more: &str) -> String {
    format!(
        "{{apiVersion: synod.dev/v1alpha1, kind: PaxosCluster, metadata: {{name: {name}}}, \
         spec: {{replicas: {replicas}, storage: {{size: 64Mi}} {more}}}}}"
    )
}

/// Whether a PaxosCluster is Ready at its current generation, with this many voters.
pub fn is_ready(log: &Value, voters: u64) -> bool {
    log["status"]["observedGeneration"] == log["metadata"]["generation"]
        && condition(log, "Ready").is_some_and(|ready| ready["status"] == "True")
        && log["status"]["voters"] == voters
}

/// A condition of an object's status.
pub fn condition<'a>(object: &'a Value, kind: &str) -> Option<&'a Value> {
    object["status"]["conditions"].as_array()?.iter().find(|c| c["type"] == kind)
}

impl Test {
    /// Applies a PaxosCluster with the journal as its application; `storage` and `more` are added to
    /// its storage and spec.
    pub fn apply_journal(&self, name: &str, replicas: u32, storage: &str, more: &str) {
        let image = self.image("journal");
        self.apply(&format!(
            "{{apiVersion: synod.dev/v1alpha1, kind: PaxosCluster, metadata: {{name: {name}}}, spec: {{\
             replicas: {replicas}, storage: {{size: 64Mi {storage}}}, template: {{spec: {{containers: [{{\
             name: journal, image: \"{image}\", imagePullPolicy: IfNotPresent, args: [run]}}]}}}} {more}}}}}"
        ));
    }

    /// The ids of a PaxosCluster's members by pod, from its status.
    pub fn members(&self, name: &str) -> BTreeMap<String, String> {
        let log = self.get("paxos", name);
        let members = log["status"]["members"].as_array().cloned().unwrap_or_default();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        members.iter().map(|member| (text(&member["pod"]), text(&member["memberId"]))).collect()
    }

    /// Requests the eviction of a pod, as a drain does.
    ///
    /// # Errors
    /// The API server's rejection.
    pub fn evict(&self, pod: &str) -> synod_cluster::Result<String> {
        let path = format!("/api/v1/namespaces/{}/pods/{pod}/eviction", self.namespace);
        let eviction =
            format!(r#"{{"apiVersion":"policy/v1","kind":"Eviction","metadata":{{"name":"{pod}"}}}}"#);
        self.try_kubectl_with_input(&["create", "--raw", &path, "-f", "-"], eviction.as_bytes())
    }

    /// The UIDs of the existing pods.
    pub fn pod_uids(&self, pods: &[&str]) -> Vec<String> {
        let uid = |pod: &&str| {
            let get = ["get", "pod", *pod, "-o", "jsonpath={.metadata.uid}"];
            self.try_kubectl(&get).unwrap_or_default()
        };
        pods.iter().map(uid).filter(|uid| !uid.is_empty()).collect()
    }

    /// How many pods of the log of three are still those with these UIDs.
    pub fn count_unreplaced(&self, before: &[String]) -> usize {
        self.pod_uids(&PODS).iter().filter(|uid| before.contains(uid)).count()
    }

    /// Waits until each of the pods was replaced.
    ///
    /// # Panics
    /// If that takes longer than eight minutes.
    pub fn wait_replaced(&self, pods: &[&str], before: &[String]) {
        self.wait("every pod to be replaced", 480, || {
            let now = self.pod_uids(pods);
            (now.len() == pods.len() && now.iter().all(|uid| !before.contains(uid))).then_some(())
        });
    }

    /// The leader's pod.
    ///
    /// # Panics
    /// If there is no leader within a minute.
    pub fn leader(&self, name: &str) -> String {
        self.wait("a leader", 60, || {
            let leader = self.get("paxos", name)["status"]["leader"].as_str().map(str::to_owned);
            leader.filter(|leader| !leader.is_empty())
        })
    }
}

/// Changes and faults that affect the log `log`, and the expected effects.
impl Test {
    /// Applies a merge patch to an object.
    ///
    /// # Panics
    /// If the API server rejects it.
    pub fn patch(&self, kind: &str, name: &str, change: &Value) {
        self.kubectl(&["patch", kind, name, "--type=merge", "-p", &change.to_string()]);
    }

    /// Changes a field of the log's first application container.
    pub fn patch_application(&self, field: &str, value: Value) {
        let mut template = self.get("paxos", "log")["spec"]["template"].clone();
        template["spec"]["containers"][0][field] = value;
        self.patch("paxos", "log", &json!({ "spec": { "template": template } }));
    }

    /// Scales the log to zero, and waits until its pods are gone.
    ///
    /// # Panics
    /// If that takes longer than two minutes.
    pub fn hibernate(&self) {
        self.kubectl(&["scale", "paxos/log", "--replicas=0"]);
        self.wait_condition("Ready", "Hibernated", "");
    }

    /// Waits up to four minutes until the log has this many voters, whether or not it is Ready.
    pub fn wait_voters(&self, voters: u64) {
        self.wait(&format!("{voters} voters"), 240, || {
            (self.get("paxos", "log")["status"]["voters"] == voters).then_some(())
        });
    }

    /// Waits up to a minute until the log's budget allows this many disruptions.
    pub fn wait_budget(&self, allowed: u64) {
        self.wait(&format!("a budget that allows {allowed} disruptions"), 60, || {
            (self.get("pdb", "log")["status"]["disruptionsAllowed"] == allowed).then_some(())
        });
    }

    /// Deletes a pod, and waits until it was replaced and the log of three is Ready.
    pub fn replace_pod(&self, pod: &str) {
        let before = self.pod_uids(&[pod]);
        self.kubectl(&["delete", "pod", pod, "--wait=false"]);
        self.wait_replaced(&[pod], &before);
        self.wait_log("log", 3);
    }

    /// Deletes an object, and waits until the operator has created a new one with the same name.
    ///
    /// # Panics
    /// If that takes longer than 90 s.
    pub fn delete_and_wait_recreated(&self, kind: &str, name: &str) {
        let uid = self.get(kind, name)["metadata"]["uid"].clone();
        self.kubectl(&["delete", kind, name, "--wait=false"]);
        self.wait(&format!("another {kind} {name}"), 90, || {
            (self.find(kind, name)?["metadata"]["uid"] != uid).then_some(())
        });
    }

    /// Deletes all files on a pod's local volume, and kills its member.
    ///
    /// # Panics
    /// If the volume is not writable, or the member does not run.
    pub fn empty_disk(&self, pod: &str) {
        self.empty_volume(pod);
        self.local().kill_container(&self.namespace, pod, "synod").expect("the member runs");
    }

    /// Deletes all files on a pod's local volume.
    ///
    /// # Panics
    /// If the volume is not writable.
    pub fn empty_volume(&self, pod: &str) {
        let folder = volume(self, &format!("data-{pod}"));
        for entry in fs::read_dir(&folder).expect("the volume is a folder of this machine") {
            let path = entry.expect("the folder can be read").path();
            let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
            removed.expect("the tests may write to their nodes' volumes");
        }
    }

    /// Waits until a pod has another member than `old`.
    ///
    /// # Panics
    /// If that takes longer than `seconds`.
    pub fn wait_member_replaced(&self, pod: &str, old: &str, seconds: u64) {
        self.wait(&format!("another member at {pod}"), seconds, || {
            self.members("log").get(pod).filter(|id| !id.is_empty() && *id != old).map(|_| ())
        });
    }

    /// Applies an invalid manifest of a PaxosCluster. The API server must reject it, or the status must
    /// report the error within 30 s; nothing may be created from it.
    ///
    /// # Panics
    /// If neither message contains `advice`, or there is a StatefulSet.
    pub fn assert_rejected(&self, name: &str, manifest: &str, advice: &str) {
        match self.try_apply(manifest) {
            Err(error) => assert!(error.to_string().contains(advice), "{manifest}\n{error}"),
            // The operator reports in the status what the schema cannot check.
            Ok(_) => self.wait(&format!("a condition that mentions {advice}"), 120, || {
                let found = self.get("paxos", name);
                let stalled = condition(&found, "Stalled")?;
                (stalled["status"] == "True" && stalled["message"].as_str()?.contains(advice)).then_some(())
            }),
        }
        assert!(
            self.try_kubectl(&["get", "statefulset", name]).is_err(),
            "a StatefulSet was created from {manifest}"
        );
    }

    /// The pods of the operator.
    pub fn operator_pods(&self) -> Vec<String> {
        let get = ["-n", SYSTEM, "get", "pods", "-l", "app.kubernetes.io/name=synod-operator", "-o", "name"];
        self.kubectl(&get).lines().map(|line| line.trim_start_matches("pod/").to_owned()).collect()
    }

    /// The pod of the operator that leads, as soon as one does.
    ///
    /// # Panics
    /// If none leads within two minutes.
    pub fn leading_operator(&self) -> String {
        let get = ["-n", SYSTEM, "get", "lease", "-o", r"jsonpath={.items[0].spec.holderIdentity}"];
        self.wait("an operator that leads", 120, || {
            let holder = self.try_kubectl(&get).ok()?;
            self.operator_pods().into_iter().find(|pod| holder.contains(pod.as_str()))
        })
    }
}

/// The directory on this machine that contains a pod's local volume.
///
/// # Panics
/// If its volume is not local.
pub fn volume(test: &Test, pvc: &str) -> std::path::PathBuf {
    // The path of an external cluster's volume must not be used on this machine.
    test.local();
    let pvc = test.get("pvc", pvc);
    let volume = pvc["spec"]["volumeName"].as_str().unwrap_or_default();
    let volume = test.get("pv", volume);
    volume["spec"]["local"]["path"].as_str().expect("the tests' volumes are local").into()
}

/// Waits for an Event that contains `text`.
///
/// # Panics
/// If there is none within a minute.
pub fn wait_event(test: &Test, text: &str) {
    test.wait(&format!("an Event that mentions {text:?}"), 60, || {
        test.kubectl(&["get", "events", "-o", "json"]).contains(text).then_some(())
    });
}

/// Deletes the PVC and the pod of a member, and waits until it was replaced.
pub fn lose_disk(test: &Test, pod: &str) {
    let old = test.members("log")[pod].clone();
    test.kubectl(&["delete", "pvc", &format!("data-{pod}"), "--wait=false"]);
    test.kubectl(&["delete", "pod", pod, "--wait=false"]);
    test.wait_member_replaced(pod, &old, 240);
}
