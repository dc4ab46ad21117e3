//! What can happen to a log on Kubernetes, and how long it may take until everything is well again.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use synod_cluster::{Cluster, Result, run};

use super::Dice;
use crate::Test;
use crate::synod::SYSTEM;

/// What is done to a node.
type Change = fn(&Cluster, &str) -> Result<()>;

/// A fault or a change. Each ends by itself or is ended by [`Ongoing::end`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// A member's process gets SIGKILL.
    MemberKilled,
    /// A member's process stands still.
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
    /// Somebody changes the number of replicas.
    Scaled,
    /// Somebody changes the application's template, so that all pods are restarted.
    Rolled,
    /// Somebody sets an image that does not exist, and the right one again.
    BadImage,
    /// Somebody changes the retention.
    RetentionChanged,
    /// The Secret with the members' certificates is deleted.
    CertificatesDeleted,
    /// Somebody installs other images of the operator and the sidecar, or those of before again.
    Upgraded,
}

/// What people have asked for so far.
#[derive(Debug)]
pub struct Wanted {
    /// The number of the log's members.
    pub replicas: u64,
    /// Images of the operator and the sidecar: those that are installed, then those of the next upgrade.
    versions: [[String; 2]; 2],
}

impl Wanted {
    /// Three members of the installed version. Loads the images of another version, which needs all nodes.
    pub fn at_first(test: &Test) -> Wanted {
        let installed = ["synod-operator", "synod-sidecar"].map(|name| test.image(name));
        let next = [
            test.next_version("synod-operator", "synod-operator-next"),
            test.next_version("synod-sidecar", "synod-sidecar-next"),
        ];
        Wanted { replicas: 3, versions: [installed, next] }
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

/// What shows that Kubernetes or the operator has reacted to a fault. Until then a status may be of the time before.
#[derive(Clone, Debug)]
pub enum Reaction {
    /// Another process runs in a container.
    Process(String, &'static str, u32),
    /// There is another pod of this name than the one with these UIDs.
    Pod(String, Vec<String>),
    /// The pod has another member.
    Member(String, String),
    /// The node is Ready again.
    Node(String),
    /// Every pod has the sidecar that is installed.
    Sidecars,
}

impl Reaction {
    /// Whether it can be seen, or never will because the pod is not wanted any more.
    pub fn is_seen(&self, test: &Test, wanted: &Wanted) -> bool {
        let (pod, seen) = match self {
            Reaction::Process(pod, container, old) => {
                let now = test.cluster.container(&test.namespace, pod, container);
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
            Reaction::Node(node) => return test.cluster.ready_nodes().contains(node),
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
pub struct Ongoing {
    /// What was hit.
    pub victim: String,
    /// What has to be seen before the log is looked at.
    pub reaction: Option<Reaction>,
    undo: Option<Box<dyn FnOnce() -> Result<()>>>,
}

impl Ongoing {
    fn done(victim: impl Into<String>) -> Ongoing {
        Ongoing { victim: victim.into(), reaction: None, undo: None }
    }

    fn seen_by(victim: String, reaction: Reaction) -> Ongoing {
        Ongoing { victim, reaction: Some(reaction), undo: None }
    }

    fn until(victim: impl Into<String>, undo: impl FnOnce() -> Result<()> + 'static) -> Ongoing {
        Ongoing { victim: victim.into(), reaction: None, undo: Some(Box::new(undo)) }
    }

    /// Whether somebody has to end it.
    pub fn lasts(&self) -> bool {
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

    /// What happens, for the log of the run.
    pub fn says(self) -> &'static str {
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
    pub fn bound(self) -> u64 {
        match self {
            Fault::MemberPaused | Fault::PodCut | Fault::RetentionChanged | Fault::ApiServerStopped => 90,
            Fault::MemberKilled | Fault::ApplicationKilled | Fault::OperatorKilled => 180,
            Fault::PodDeleted | Fault::PodForced | Fault::NodeCut | Fault::KubeletStopped => 180,
            Fault::NodeStopped | Fault::DiskEmptied | Fault::CertificatesDeleted => 300,
            Fault::Scaled | Fault::Rolled | Fault::BadImage | Fault::Upgraded => 400,
        }
    }

    /// Begins the fault. A change by a person updates `wanted`.
    ///
    /// # Errors
    /// If it cannot be caused now, for example because the pod does not run.
    pub fn begin(self, test: &Test, dice: &mut Dice, wanted: &mut Wanted) -> Result<Ongoing> {
        let pod = format!("log-{}", dice.below(wanted.replicas));
        let (cluster, namespace) = (test.cluster.clone(), test.namespace.clone());
        Ok(match self {
            Fault::MemberKilled | Fault::ApplicationKilled => {
                let container = if self == Fault::MemberKilled { "synod" } else { "journal" };
                let killed = cluster.container_kill(&namespace, &pod, container)?;
                Ongoing::seen_by(pod.clone(), Reaction::Process(pod, container, killed.pid))
            }
            Fault::MemberPaused => {
                let pid = cluster.container(&namespace, &pod, "synod")?.pid;
                signal("STOP", pid)?;
                Ongoing::until(pod, move || match Path::new(&format!("/proc/{pid}")).exists() {
                    true => signal("CONT", pid),
                    // Its kubelet has ended it.
                    false => Ok(()),
                })
            }
            Fault::PodDeleted | Fault::PodForced => {
                let by_force: &[&str] =
                    if self == Fault::PodForced { &["--force", "--grace-period=0"] } else { &[] };
                let uid = test.try_kubectl(&["get", "pod", &pod, "-o", "jsonpath={.metadata.uid}"])?;
                test.try_kubectl(&[&["delete", "pod", &pod, "--wait=false"], by_force].concat())?;
                Ongoing::seen_by(pod.clone(), Reaction::Pod(pod, vec![uid]))
            }
            Fault::PodCut => {
                cluster.pod_isolate(&namespace, &pod)?;
                let cut = pod.clone();
                Ongoing::until(pod, move || match cluster.container(&namespace, &cut, "synod") {
                    Ok(_) => cluster.pod_rejoin(&namespace, &cut),
                    // The network went with the pod.
                    Err(_) => Ok(()),
                })
            }
            Fault::NodeCut | Fault::NodeStopped | Fault::KubeletStopped => self.on_a_node(test, dice)?,
            Fault::ApiServerStopped => {
                cluster.api_server_stop()?;
                Ongoing::until("", move || cluster.api_server_start())
            }
            Fault::OperatorKilled => {
                let by_force = ["--force", "--grace-period=0", "--wait=false"];
                let operators =
                    ["-n", SYSTEM, "delete", "pods", "-l", "app.kubernetes.io/name=synod-operator"];
                test.try_kubectl(&[&operators[..], &by_force].concat())?;
                Ongoing::done("")
            }
            Fault::DiskEmptied => {
                // Without its container the disk is not in use, and emptying it shows nothing.
                cluster.container(&namespace, &pod, "synod")?;
                let member = r#"jsonpath={.status.members[?(@.pod=="POD")].memberId}"#.replace("POD", &pod);
                let old = test.try_kubectl(&["get", "paxos", "log", "-o", &member])?;
                test.empty_disk(&pod);
                Ongoing::seen_by(pod.clone(), Reaction::Member(pod, old))
            }
            Fault::Scaled | Fault::Rolled | Fault::BadImage | Fault::RetentionChanged => {
                self.by_a_person(test, dice, &mut wanted.replicas)?
            }
            Fault::CertificatesDeleted => {
                test.try_kubectl(&["delete", "secret", "log-synod-tls"])?;
                Ongoing::done("log-synod-tls")
            }
            Fault::Upgraded => Ongoing::seen_by(wanted.upgrade(test)?, Reaction::Sidecars),
        })
    }

    fn on_a_node(self, test: &Test, dice: &mut Dice) -> Result<Ongoing> {
        let cluster = test.cluster.clone();
        let nodes = cluster.nodes();
        let node = nodes[usize::try_from(dice.below(nodes.len() as u64)).unwrap_or(0)].name.clone();
        let (begin, end): (Change, Change) = match self {
            Fault::NodeCut => (Cluster::node_cut, Cluster::node_heal),
            Fault::NodeStopped => (Cluster::node_stop, Cluster::node_start),
            _ => (Cluster::kubelet_stop, Cluster::kubelet_start),
        };
        begin(&cluster, &node)?;
        // The API server may be away, too, and starts after this node: its state can be awaited only then.
        let reaction = Some(Reaction::Node(node.clone()));
        let undo = Ongoing::until(node.clone(), move || end(&cluster, &node));
        Ok(Ongoing { reaction, ..undo })
    }

    fn by_a_person(self, test: &Test, dice: &mut Dice, replicas: &mut u64) -> Result<Ongoing> {
        let patch = |change: Value| {
            test.try_kubectl(&["patch", "paxos", "log", "--type=merge", "-p", &change.to_string()]).map(drop)
        };
        let number = dice.below(1_000_000);
        // The API server may be away at the same time.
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
                Ongoing::done(wanted.to_string())
            }
            Fault::Rolled => {
                let value = number.to_string();
                patch(template("env", json!([{ "name": "CHANGED", "value": value }]))?)?;
                Ongoing::done(format!("CHANGED={value}"))
            }
            Fault::BadImage => {
                let right = template("image", test.image("journal").into())?.to_string();
                patch(template("image", "localhost/not-there:1".into())?)?;
                let mut back = test.cluster.kubectl();
                back.args(["-n", &test.namespace, "patch", "paxos", "log", "--type=merge", "-p", &right]);
                Ongoing::until("", move || run::output(&mut back).map(drop))
            }
            _ => {
                let entries = 1_000_000 + number;
                patch(json!({ "spec": { "retention": { "maxEntries": entries } } }))?;
                Ongoing::done(format!("{entries} entries"))
            }
        })
    }
}

fn signal(name: &str, pid: u32) -> Result<()> {
    run::output(Command::new("sh").args(["-c", &format!("kill -{name} {pid}")])).map(drop)
}
