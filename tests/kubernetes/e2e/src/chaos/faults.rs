//! The faults that `make suite NAME=chaos` injects, and the recovery deadline of each.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use synod_cluster::{Cluster, Result, run};

use super::Rng;
use crate::Test;
use crate::synod::SYSTEM;

/// An operation on a node.
type Change = fn(&Cluster, &str) -> Result<()>;

/// A fault or a change. Each ends by itself or is ended by [`ActiveFault::end`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// A member's process gets SIGKILL.
    MemberKilled,
    /// A member's process is stopped with SIGSTOP.
    MemberPaused,
    /// The application's process gets SIGKILL.
    ApplicationKilled,
    /// A pod is deleted.
    PodDeleted,
    /// A pod is deleted without a grace period.
    PodForced,
    /// A pod's network is cut.
    PodCut,
    /// A node's network is cut.
    NodeCut,
    /// A node loses its power.
    NodeStopped,
    /// A node's kubelet does not run.
    KubeletStopped,
    /// The API server does not run.
    ApiServerStopped,
    /// The operator's pod is deleted by force.
    OperatorKilled,
    /// All files of a volume are deleted.
    DiskEmptied,
    /// A user changes the number of replicas.
    Scaled,
    /// A user changes the application's template, so that all pods are restarted.
    Rolled,
    /// A user sets an image that does not exist, and later reverts that.
    BadImage,
    /// A user changes the retention.
    RetentionChanged,
    /// The Secret with the members' certificates is deleted.
    CertificatesDeleted,
    /// A user upgrades or downgrades the operator and the sidecar.
    Upgraded,
}

/// The desired state after the changes so far.
#[derive(Debug)]
pub struct DesiredState {
    /// The number of the log's members.
    pub replicas: u64,
    /// Images of the operator and the sidecar: those that are installed, then those of the next upgrade.
    versions: [[String; 2]; 2],
}

impl DesiredState {
    /// Three members of the installed version. Loads the images of another version, which needs all nodes.
    pub fn initial(test: &Test) -> DesiredState {
        let installed = ["synod-operator", "synod-sidecar"].map(|name| test.image(name));
        let next = [
            test.load_next_version_image("synod-operator", "synod-operator-next"),
            test.load_next_version_image("synod", "synod-sidecar-next"),
        ];
        DesiredState { replicas: 3, versions: [installed, next] }
    }

    /// Installs the other version, and returns the image of its sidecar.
    fn upgrade(&mut self, test: &Test) -> Result<String> {
        let [operator, sidecar] = self.versions[1].clone();
        let variable = json!({ "name": "SYNOD_SIDECAR_IMAGE", "value": sidecar });
        let container = json!({ "name": "operator", "image": operator, "env": [variable] });
        let patch = json!({ "spec": { "template": { "spec": { "containers": [container] } } } }).to_string();
        test.try_kubectl(&["-n", SYSTEM, "patch", "deployment", "synod-operator", "-p", &patch])?;
        self.versions.swap(0, 1);
        Ok(sidecar)
    }
}

/// Evidence that Kubernetes or the operator has reacted to a fault. Until then the status may be stale.
#[derive(Clone, Debug)]
pub enum Reaction {
    /// Another process runs in a container.
    Process(String, &'static str, u32),
    /// The pod of this name has none of these UIDs.
    Pod(String, Vec<String>),
    /// The pod has another member.
    Member(String, String),
    /// The node is Ready again.
    Node(String),
    /// Every pod has the sidecar that is installed.
    Sidecars,
}

impl Reaction {
    /// Whether it has happened, or never will because the pod was scaled away.
    pub fn has_happened(&self, test: &Test, wanted: &DesiredState) -> bool {
        let (pod, seen) = match self {
            Reaction::Process(pod, container, old) => {
                let now = test.local().container(&test.namespace, pod, container);
                (pod, now.is_ok_and(|now| now.pid != *old))
            }
            Reaction::Pod(pod, old) => {
                let now = test.pod_uids(&[pod]);
                (pod, !now.is_empty() && now != *old)
            }
            Reaction::Member(pod, old) => {
                let now = test.members("log");
                (pod, now.get(pod).is_some_and(|now| !now.is_empty() && now != old))
            }
            Reaction::Node(node) => return test.local().ready_nodes().contains(node),
            Reaction::Sidecars => {
                let [_, sidecar] = &wanted.versions[0];
                let has_it = |pod: Value| pod["spec"]["initContainers"][0]["image"] == *sidecar;
                return (0..wanted.replicas)
                    .all(|n| test.find("pod", &format!("log-{n}")).is_some_and(has_it));
            }
        };
        let number = pod.rsplit('-').next().and_then(|number| number.parse::<u64>().ok());
        seen || number.is_none_or(|number| number >= wanted.replicas)
    }
}

/// A fault that has begun.
pub struct ActiveFault {
    /// The target of the fault.
    pub victim: String,
    /// What to wait for before checking the log.
    pub reaction: Option<Reaction>,
    undo: Option<Box<dyn FnOnce() -> Result<()>>>,
}

impl ActiveFault {
    fn instantaneous(victim: impl Into<String>) -> ActiveFault {
        ActiveFault { victim: victim.into(), reaction: None, undo: None }
    }

    fn with_reaction(victim: String, reaction: Reaction) -> ActiveFault {
        ActiveFault { victim, reaction: Some(reaction), undo: None }
    }

    fn with_undo(victim: impl Into<String>, undo: impl FnOnce() -> Result<()> + 'static) -> ActiveFault {
        ActiveFault { victim: victim.into(), reaction: None, undo: Some(Box::new(undo)) }
    }

    /// Whether it lasts until [`ActiveFault::end`].
    pub fn needs_explicit_end(&self) -> bool {
        self.undo.is_some()
    }

    /// Ends the fault.
    ///
    /// # Errors
    /// If something cannot be restored.
    pub fn end(self) -> Result<()> {
        self.undo.map_or(Ok(()), |undo| undo())
    }
}

impl Fault {
    /// All of them.
    pub const ALL: [Fault; 18] = [
        Fault::MemberKilled,
        Fault::MemberPaused,
        Fault::ApplicationKilled,
        Fault::PodDeleted,
        Fault::PodForced,
        Fault::PodCut,
        Fault::NodeCut,
        Fault::NodeStopped,
        Fault::KubeletStopped,
        Fault::ApiServerStopped,
        Fault::OperatorKilled,
        Fault::DiskEmptied,
        Fault::Scaled,
        Fault::Rolled,
        Fault::BadImage,
        Fault::RetentionChanged,
        Fault::CertificatesDeleted,
        Fault::Upgraded,
    ];

    /// Describes the fault in the run's output.
    pub fn description(self) -> &'static str {
        match self {
            Fault::MemberKilled => "kill the member in",
            Fault::MemberPaused => "pause the member in",
            Fault::ApplicationKilled => "kill the application in",
            Fault::PodDeleted => "delete pod",
            Fault::PodForced => "delete by force pod",
            Fault::PodCut => "cut the network of pod",
            Fault::NodeCut => "cut the network of",
            Fault::NodeStopped => "cut the power of",
            Fault::KubeletStopped => "stop the kubelet of",
            Fault::ApiServerStopped => "stop the API server",
            Fault::OperatorKilled => "kill the operator",
            Fault::DiskEmptied => "delete all files of",
            Fault::Scaled => "scale to",
            Fault::Rolled => "change the template:",
            Fault::BadImage => "set an image that does not exist",
            Fault::RetentionChanged => "change the retention to",
            Fault::CertificatesDeleted => "delete Secret",
            Fault::Upgraded => "install the operator and the sidecar of",
        }
    }

    /// Longest time until the log is Ready after the end of the fault, in seconds. It includes what Kubernetes takes:
    /// to restart a container with a growing delay, or to update the files of a Secret.
    pub fn deadline_seconds(self) -> u64 {
        match self {
            Fault::MemberPaused | Fault::PodCut | Fault::RetentionChanged | Fault::ApiServerStopped => 90,
            Fault::MemberKilled | Fault::ApplicationKilled | Fault::OperatorKilled => 180,
            Fault::PodDeleted | Fault::PodForced | Fault::NodeCut | Fault::KubeletStopped => 180,
            Fault::NodeStopped | Fault::DiskEmptied | Fault::CertificatesDeleted => 300,
            Fault::Scaled | Fault::Rolled | Fault::BadImage | Fault::Upgraded => 400,
        }
    }

    /// Begins the fault. A change by a user updates `wanted`.
    ///
    /// # Errors
    /// If it cannot be caused now, for example because the pod does not run.
    pub fn begin(self, test: &Test, rng: &mut Rng, wanted: &mut DesiredState) -> Result<ActiveFault> {
        let pod = format!("log-{}", rng.below(wanted.replicas));
        let (cluster, namespace) = (test.local().clone(), test.namespace.clone());
        Ok(match self {
            Fault::MemberKilled | Fault::ApplicationKilled => {
                let container = if self == Fault::MemberKilled { "synod" } else { "journal" };
                let killed = cluster.kill_container(&namespace, &pod, container)?;
                ActiveFault::with_reaction(pod.clone(), Reaction::Process(pod, container, killed.pid))
            }
            Fault::MemberPaused => {
                let pid = cluster.container(&namespace, &pod, "synod")?.pid;
                send_signal("STOP", pid)?;
                ActiveFault::with_undo(pod, move || match Path::new(&format!("/proc/{pid}")).exists() {
                    true => send_signal("CONT", pid),
                    // Its kubelet has ended it.
                    false => Ok(()),
                })
            }
            Fault::PodDeleted | Fault::PodForced => {
                let by_force: &[&str] =
                    if self == Fault::PodForced { &["--force", "--grace-period=0"] } else { &[] };
                let uid = test.try_kubectl(&["get", "pod", &pod, "-o", "jsonpath={.metadata.uid}"])?;
                test.try_kubectl(&[&["delete", "pod", &pod, "--wait=false"], by_force].concat())?;
                ActiveFault::with_reaction(pod.clone(), Reaction::Pod(pod, vec![uid]))
            }
            Fault::PodCut => {
                cluster.isolate_pod(&namespace, &pod)?;
                let cut = pod.clone();
                ActiveFault::with_undo(pod, move || match cluster.container(&namespace, &cut, "synod") {
                    Ok(_) => cluster.reconnect_pod(&namespace, &cut),
                    // The network went with the pod.
                    Err(_) => Ok(()),
                })
            }
            Fault::NodeCut | Fault::NodeStopped | Fault::KubeletStopped => {
                self.begin_node_fault(test, rng)?
            }
            Fault::ApiServerStopped => {
                cluster.stop_api_server()?;
                ActiveFault::with_undo("", move || cluster.start_api_server())
            }
            Fault::OperatorKilled => {
                let by_force = ["--force", "--grace-period=0", "--wait=false"];
                let operators =
                    ["-n", SYSTEM, "delete", "pods", "-l", "app.kubernetes.io/name=synod-operator"];
                test.try_kubectl(&[&operators[..], &by_force].concat())?;
                ActiveFault::instantaneous("")
            }
            Fault::DiskEmptied => {
                // Without its container the disk is not in use, and emptying it shows nothing.
                cluster.container(&namespace, &pod, "synod")?;
                let member = r#"jsonpath={.status.members[?(@.pod=="POD")].memberId}"#.replace("POD", &pod);
                let old = test.try_kubectl(&["get", "paxos", "log", "-o", &member])?;
                test.empty_disk(&pod);
                ActiveFault::with_reaction(pod.clone(), Reaction::Member(pod, old))
            }
            Fault::Scaled | Fault::Rolled | Fault::BadImage | Fault::RetentionChanged => {
                self.begin_user_change(test, rng, &mut wanted.replicas)?
            }
            Fault::CertificatesDeleted => {
                test.try_kubectl(&["delete", "secret", "log-synod-tls"])?;
                ActiveFault::instantaneous("log-synod-tls")
            }
            Fault::Upgraded => ActiveFault::with_reaction(wanted.upgrade(test)?, Reaction::Sidecars),
        })
    }

    fn begin_node_fault(self, test: &Test, rng: &mut Rng) -> Result<ActiveFault> {
        let cluster = test.local().clone();
        let nodes = cluster.nodes();
        let node = nodes[usize::try_from(rng.below(nodes.len() as u64)).unwrap_or(0)].name.clone();
        let (begin, end): (Change, Change) = match self {
            Fault::NodeCut => (Cluster::partition_node, Cluster::heal_node),
            Fault::NodeStopped => (Cluster::stop_node, Cluster::start_node),
            _ => (Cluster::stop_kubelet, Cluster::start_kubelet),
        };
        begin(&cluster, &node)?;
        // The API server may be down, too, and starts after this node: its state can be awaited only then.
        let reaction = Some(Reaction::Node(node.clone()));
        let undo = ActiveFault::with_undo(node.clone(), move || end(&cluster, &node));
        Ok(ActiveFault { reaction, ..undo })
    }

    fn begin_user_change(self, test: &Test, rng: &mut Rng, replicas: &mut u64) -> Result<ActiveFault> {
        let patch = |change: Value| {
            test.try_kubectl(&["patch", "paxos", "log", "--type=merge", "-p", &change.to_string()]).map(drop)
        };
        let number = rng.below(1_000_000);
        // The API server may be down at the same time.
        let template = |field: &str, value: Value| -> Result<Value> {
            let text = test.try_kubectl(&["get", "paxos", "log", "-o", "jsonpath={.spec.template}"])?;
            let mut template: Value = serde_json::from_str(&text).unwrap_or_default();
            template["spec"]["containers"][0][field] = value;
            Ok(json!({ "spec": { "template": template } }))
        };
        Ok(match self {
            Fault::Scaled => {
                let wanted = if *replicas == 3 { 5 } else { 3 };
                patch(json!({ "spec": { "replicas": wanted } }))?;
                *replicas = wanted;
                ActiveFault::instantaneous(wanted.to_string())
            }
            Fault::Rolled => {
                let value = number.to_string();
                patch(template("env", json!([{ "name": "CHANGED", "value": value }]))?)?;
                ActiveFault::instantaneous(format!("CHANGED={value}"))
            }
            Fault::BadImage => {
                let right = template("image", test.image("journal").into())?.to_string();
                patch(template("image", "localhost/not-there:1".into())?)?;
                let mut back = test.cluster.kubectl();
                back.args(["-n", &test.namespace, "patch", "paxos", "log", "--type=merge", "-p", &right]);
                ActiveFault::with_undo("", move || run::output(&mut back).map(drop))
            }
            _ => {
                let entries = 1_000_000 + number;
                patch(json!({ "spec": { "retention": { "maxEntries": entries } } }))?;
                ActiveFault::instantaneous(format!("{entries} entries"))
            }
        })
    }
}

fn send_signal(name: &str, pid: u32) -> Result<()> {
    run::output(Command::new("sh").args(["-c", &format!("kill -{name} {pid}")])).map(drop)
}
