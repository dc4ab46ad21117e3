//! Injects faults, and offers ways to observe a cluster from outside while they last.
//!
//! | fault | what is cut | observable with |
//! |---|---|---|
//! | [`Cluster::partition_node`] | everything between the node and the rest | [`Cluster::exec_on_node`], [`Cluster::container_logs`] |
//! | [`Cluster::isolate_pod`] | one pod from everything but its own node | kubectl |
//! | [`Cluster::block_port`] | one port of one pod, in both directions | kubectl |
//! | [`Cluster::kill_container`] | one container's process, by SIGKILL | kubectl |
//! | [`Cluster::stop_node`] | the machine loses power | - |
//!
//! Every fault may be injected twice, and healed twice.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::cluster::Cluster;
use crate::error::{Error, IoContext, Result};
use crate::layout::Node;
use crate::process::{self, ProcessGroup};
use crate::{network, node, run};

/// A running container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Container {
    /// The node it runs on.
    pub node: String,
    /// containerd's id.
    pub id: String,
    /// Process id of its first process on this machine.
    pub pid: u32,
}

impl Container {
    /// The container's root directory, as this machine sees it.
    pub fn root(&self) -> PathBuf {
        format!("/proc/{}/root", self.pid).into()
    }

    /// The socket of the pod's member or proxy, as this machine sees it.
    pub fn socket(&self) -> PathBuf {
        self.root().join("run/synod/synod.sock")
    }
}

/// A program that is ready to run in a container: see [`Cluster::exec_on_node`].
#[derive(Debug)]
pub struct Exec {
    /// Runs the program, and ends with its status.
    pub command: Command,
    /// Sends it SIGTERM. If `command` is killed instead, the program continues to run in the container.
    pub terminate: Command,
}

/// Number of the next program that this process runs in a container.
static EXECS: AtomicU64 = AtomicU64::new(0);

/// The part of a pod to look for.
enum Part<'a> {
    Named(&'a str),
    Sandbox,
}

impl Cluster {
    /// Disconnects a node from the API server, the other nodes and their pods. Its processes continue to run.
    ///
    /// # Errors
    /// If the node does not exist, or its link cannot be changed.
    pub fn partition_node(&self, name: &str) -> Result<()> {
        let node = self.node(name)?;
        network::run_ip(Some(&self.layout().netns()), &["link", "set", &node.port, "down"])
    }

    /// Reconnects a node.
    ///
    /// # Errors
    /// As [`Cluster::partition_node`].
    pub fn heal_node(&self, name: &str) -> Result<()> {
        let node = self.node(name)?;
        network::run_ip(Some(&self.layout().netns()), &["link", "set", &node.port, "up"])
    }

    /// Disconnects one pod from everything except its own node, whose kubelet can still probe it. `kubectl
    /// exec`, `logs` and `port-forward` still work, because they do not use the pod's network.
    ///
    /// # Errors
    /// If the pod does not run or a rule cannot be set.
    pub fn isolate_pod(&self, namespace: &str, pod: &str) -> Result<()> {
        self.set_isolation(namespace, pod, true)
    }

    /// Reverts [`Cluster::isolate_pod`].
    ///
    /// # Errors
    /// As [`Cluster::isolate_pod`].
    pub fn reconnect_pod(&self, namespace: &str, pod: &str) -> Result<()> {
        self.set_isolation(namespace, pod, false)
    }

    fn set_isolation(&self, namespace: &str, pod: &str, cut: bool) -> Result<()> {
        let sandbox = self.find(namespace, pod, &Part::Sandbox)?;
        let gateway = self.node(&sandbox.node)?.gateway.to_string();
        let target = format!("--net=/proc/{}/ns/net", sandbox.pid);
        set_drop_rule(&target, cut, &["INPUT", "-i", "eth0", "!", "-s", &gateway])?;
        set_drop_rule(&target, cut, &["OUTPUT", "-o", "eth0", "!", "-d", &gateway])
    }

    /// Blocks one TCP port of a pod in both directions: inbound to that port, and outbound to that port of other pods.
    ///
    /// # Errors
    /// As [`Cluster::isolate_pod`].
    pub fn block_port(&self, namespace: &str, pod: &str, port: u16) -> Result<()> {
        self.set_port_rules(namespace, pod, port, true)
    }

    /// Reverts [`Cluster::block_port`].
    ///
    /// # Errors
    /// As [`Cluster::isolate_pod`].
    pub fn unblock_port(&self, namespace: &str, pod: &str, port: u16) -> Result<()> {
        self.set_port_rules(namespace, pod, port, false)
    }

    fn set_port_rules(&self, namespace: &str, pod: &str, port: u16, cut: bool) -> Result<()> {
        let sandbox = self.find(namespace, pod, &Part::Sandbox)?;
        let target = format!("--net=/proc/{}/ns/net", sandbox.pid);
        let port = port.to_string();
        for (chain, way) in [("INPUT", "-i"), ("OUTPUT", "-o")] {
            for end in ["--sport", "--dport"] {
                set_drop_rule(&target, cut, &[chain, way, "eth0", "-p", "tcp", end, &port])?;
            }
        }
        Ok(())
    }

    /// Kills a node's kubelet, runtime and containers at once and disconnects it, like a machine that loses
    /// power. Its disks stay.
    ///
    /// # Errors
    /// If the node does not exist, or a process cannot be killed.
    pub fn stop_node(&self, name: &str) -> Result<()> {
        let node = self.node(name)?;
        self.partition_node(name)?;
        ProcessGroup::of_node(node).kill()?;
        network::remove_mount_namespace(node)?;
        match fs::remove_dir_all(&node.run) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error).at("remove", &node.run),
            _ => Ok(()),
        }
    }

    /// Starts a stopped node, and returns before it is Ready.
    ///
    /// # Errors
    /// If a process does not start.
    pub fn start_node(&self, name: &str) -> Result<()> {
        let node = self.node(name)?;
        network::ensure_mount_namespace(node)?;
        node::write_files(&self.components(), node)?;
        node::start(&self.components(), node, &[])?;
        self.heal_node(name)
    }

    /// Mounts an empty file system of this size in a node's memory, for a volume that can really become full, and
    /// returns its path on the node. One that is there already gets this size and keeps its files. Other mount
    /// namespaces see an empty directory there. It ends with the node.
    ///
    /// # Errors
    /// If the node does not exist, or the file system cannot be mounted.
    pub fn mount_small_disk(&self, node: &str, name: &str, mebibytes: u64) -> Result<PathBuf> {
        let node = self.node(node)?;
        let at = node.state.join("volumes").join(name);
        fs::create_dir_all(&at).at("create", &at)?;
        let on_node = |program: &str| {
            let mut command = Command::new("nsenter");
            command.arg(format!("--mount={}", node.mountns.display())).arg(program);
            command
        };
        let again = if run::succeeds(on_node("mountpoint").arg("-q").arg(&at)) { "remount," } else { "" };
        let size = format!("{again}size={mebibytes}m");
        run::output(on_node("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(&at))?;
        Ok(at)
    }

    /// Kills only a node's kubelet; its containers continue. [`Cluster::start_kubelet`] starts it again.
    ///
    /// # Errors
    /// If the node does not exist, or the process cannot be killed.
    pub fn stop_kubelet(&self, name: &str) -> Result<()> {
        let node = self.node(name)?;
        self.components().kubelet(node).kill()
    }

    /// Starts a node's kubelet.
    ///
    /// # Errors
    /// If it does not start.
    pub fn start_kubelet(&self, name: &str) -> Result<()> {
        let node = self.node(name)?;
        self.components().kubelet(node).ensure(self.layout()).map(drop)
    }

    /// Kills the API server. Everything else continues.
    ///
    /// # Errors
    /// If the process cannot be killed.
    pub fn stop_api_server(&self) -> Result<()> {
        self.components().api_server().kill()
    }

    /// Starts the API server and waits until it responds.
    ///
    /// # Errors
    /// If it does not start or respond.
    pub fn start_api_server(&self) -> Result<()> {
        self.start_control_plane()
    }

    /// Restarts the API server with a new key for signing ServiceAccount tokens. The previous keys stay valid.
    ///
    /// # Errors
    /// If the key cannot be written, or the API server does not start again.
    pub fn rotate_signing_key(&self) -> Result<()> {
        crate::pki::add_signing_key(&self.layout().pki())?;
        self.stop_api_server()?;
        self.start_api_server()?;
        self.restart_exited()
    }

    /// Restarts the controllers of the control plane that have exited, as a kubelet does where they run in
    /// pods. The scheduler exits when a pod runs on another node than it remembers, which happens after the API
    /// server was unavailable.
    ///
    /// # Errors
    /// If one does not start.
    pub fn restart_exited(&self) -> Result<()> {
        let components = self.components();
        for process in components.controllers().iter().chain([&components.provisioner()]) {
            process.ensure(self.layout())?;
        }
        Ok(())
    }

    /// Waits until Kubernetes reports a node as Ready, or as not Ready if `ready` is false.
    ///
    /// # Errors
    /// [`Error::Timeout`].
    pub fn wait_node(&self, name: &str, ready: bool, limit: Duration) -> Result<()> {
        let what = format!("{name} to be {}", if ready { "Ready" } else { "not Ready" });
        process::wait_until(limit, &what, || self.ready_nodes().iter().any(|node| node == name) == ready)
    }

    /// Finds a running container. This asks the nodes themselves, so it works while a node is cut off.
    ///
    /// # Errors
    /// [`Error::Invalid`] if no node runs it.
    pub fn container(&self, namespace: &str, pod: &str, container: &str) -> Result<Container> {
        self.find(namespace, pod, &Part::Named(container))
    }

    /// Kills a container's first process with SIGKILL. kubelet restarts the container.
    ///
    /// # Errors
    /// If the container does not run.
    pub fn kill_container(&self, namespace: &str, pod: &str, container: &str) -> Result<Container> {
        let found = self.container(namespace, pod, container)?;
        let node = ProcessGroup::of_node(self.node(&found.node)?);
        if process::kill_if(found.pid, || node.contains_pid(found.pid)) {
            return Ok(found);
        }
        Err(Error::Invalid(format!("process {} of container {container} of {pod} has ended", found.pid)))
    }

    /// Prepares to run `args` in a running container through the node's own socket, with its streams on this
    /// machine. The program starts and continues to run even while the node is cut off the network.
    ///
    /// # Errors
    /// If the container does not run.
    pub fn exec_on_node(&self, namespace: &str, pod: &str, container: &str, args: &[&str]) -> Result<Exec> {
        let found = self.container(namespace, pod, container)?;
        let node = self.node(&found.node)?;
        let fifos = node.run.join("fifo");
        fs::create_dir_all(&fifos).at("create", &fifos)?;
        let id = format!("synod-{}-{}", std::process::id(), EXECS.fetch_add(1, Ordering::Relaxed));
        let ctr = || node::ctr(&self.components(), node);
        let mut command = ctr();
        command.args(["tasks", "exec", "--exec-id", &id, "--fifo-dir"]).arg(fifos).arg(&found.id).args(args);
        let mut terminate = ctr();
        terminate.args(["tasks", "kill", "--signal", "SIGTERM", "--exec-id", &id, &found.id]);
        Ok(Exec { command, terminate })
    }

    /// The log files of a container on this machine's disk, oldest first: one for each start. Each line
    /// contains the time, the stream and `F` before the text.
    pub fn container_logs(&self, namespace: &str, pod: &str, container: &str) -> Vec<PathBuf> {
        self.logs_of_pods(&format!("{namespace}_{pod}_"), container)
    }

    /// As [`Cluster::container_logs`], for all pods of a namespace.
    pub fn namespace_logs(&self, namespace: &str, container: &str) -> Vec<PathBuf> {
        self.logs_of_pods(&format!("{namespace}_"), container)
    }

    fn logs_of_pods(&self, prefix: &str, container: &str) -> Vec<PathBuf> {
        let mut files = Vec::new();
        for node in self.nodes() {
            let pods = node.state.join("pods");
            for folder in process::dir_entry_names(&pods).iter().filter(|name| name.starts_with(prefix)) {
                let folder = pods.join(folder).join(container);
                for name in process::dir_entry_names(&folder) {
                    let number: Option<u32> = name.strip_suffix(".log").and_then(|n| n.parse().ok());
                    files.extend(number.map(|number| (number, folder.join(name))));
                }
            }
        }
        files.sort();
        files.into_iter().map(|(_, file)| file).collect()
    }

    fn find(&self, namespace: &str, pod: &str, part: &Part<'_>) -> Result<Container> {
        let filter = container_filter(namespace, pod, part);
        for node in self.nodes() {
            if let Some(found) = self.find_on_node(node, &filter)? {
                return Ok(found);
            }
        }
        let what = match part {
            Part::Named(container) => format!("container `{container}` of pod"),
            Part::Sandbox => "pod".to_owned(),
        };
        Err(Error::Invalid(format!("no node runs {what} {namespace}/{pod}")))
    }

    fn find_on_node(&self, node: &Node, filter: &str) -> Result<Option<Container>> {
        if !node.socket().exists() {
            return Ok(None);
        }
        let ctr = |args: &[&str]| run::output(node::ctr(&self.components(), node).args(args));
        let ids = ctr(&["containers", "ls", "-q", filter])?;
        if ids.trim().is_empty() {
            return Ok(None);
        }
        let tasks = ctr(&["tasks", "ls"])?;
        Ok(first_running_task(&ids, &tasks).map(|(id, pid)| Container { node: node.name.clone(), id, pid }))
    }
}

/// containerd's filter for one container of one pod, by the labels that kubelet sets.
fn container_filter(namespace: &str, pod: &str, part: &Part<'_>) -> String {
    let kind = match part {
        Part::Named(container) => format!(
            "labels.\"io.cri-containerd.kind\"==container,labels.\"io.kubernetes.container.name\"==\"{container}\""
        ),
        Part::Sandbox => "labels.\"io.cri-containerd.kind\"==sandbox".to_owned(),
    };
    format!(
        "labels.\"io.kubernetes.pod.namespace\"==\"{namespace}\",labels.\"io.kubernetes.pod.name\"==\"{pod}\",{kind}"
    )
}

/// The first of `ids` that the task table (`TASK PID STATUS`) shows running.
fn first_running_task(ids: &str, tasks: &str) -> Option<(String, u32)> {
    tasks.lines().find_map(|line| {
        let mut fields = line.split_whitespace();
        let (id, pid, status) = (fields.next()?, fields.next()?, fields.next()?);
        let wanted = status == "RUNNING" && ids.lines().any(|wanted| wanted == id);
        wanted.then(|| pid.parse().ok().map(|pid| (id.to_owned(), pid)))?
    })
}

/// Adds (at the top) or removes a rule that drops the packets that match, in the namespace `target`.
fn set_drop_rule(target: &str, add: bool, matching: &[&str]) -> Result<()> {
    let program = if matching.iter().any(|word| word.contains(':')) { "ip6tables" } else { "iptables" };
    let iptables = |verb: &str| {
        let mut command = Command::new("nsenter");
        command.args([target, "--", program, "-w", verb]).args(matching).args(["-j", "DROP"]);
        command
    };
    let present = run::succeeds(&mut iptables("-C"));
    match (present, add) {
        (false, true) => run::output(&mut iptables("-I")).map(drop),
        (true, false) => run::output(&mut iptables("-D")).map(drop),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_running_task_is_found() {
        let tasks = "TASK    PID    STATUS\naaa     10     STOPPED\nbbb     20     RUNNING\nccc 30 RUNNING\n";
        assert_eq!(first_running_task("aaa\nbbb\n", tasks), Some(("bbb".into(), 20)));
        assert_eq!(first_running_task("aaa\n", tasks), None);
        assert_eq!(first_running_task("", tasks), None);
    }

    #[test]
    fn container_and_sandbox_filters_differ() {
        let named = container_filter("ns", "pod-0", &Part::Named("synod"));
        assert!(named.contains("\"io.kubernetes.container.name\"==\"synod\""));
        assert!(!container_filter("ns", "pod-0", &Part::Sandbox).contains("container.name"));
    }
}
