//! One cluster: starts it, finds it again, and removes it.

mod descriptor;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use serde::Serialize;

use crate::components::Components;
use crate::error::{Error, IoContext, Result};
use crate::image::Image;
use crate::layout::{ClusterConfig, Layout, Link, MAX_NODES, Node};
use crate::lock::Lock;
use crate::process::ProcessGroup;
use crate::programs::Programs;
use crate::progress::Progress;
use crate::{cgroup, config, images, machine, network, node, pki, process, run, sysctl};

/// Settings of a cluster.
#[derive(Debug, Clone)]
pub struct Options {
    /// Its name, such as `demo` or `test`.
    pub name: String,
    /// Number of nodes, 1 to [`MAX_NODES`].
    pub nodes: u8,
    /// The checkout it belongs to.
    pub root: PathBuf,
    /// The four addresses of its link with this machine; `None` to derive them.
    pub link: Option<Link>,
    /// Its Kubernetes, domain and addresses.
    pub config: ClusterConfig,
}

/// The paths and programs of a cluster, whether it runs or not.
#[derive(Debug, Clone)]
pub struct Cluster {
    layout: Layout,
    nodes: Vec<Node>,
    programs: Programs,
}

/// The state of a cluster.
#[derive(Debug, Clone, Serialize)]
pub struct Status {
    /// Its name.
    pub name: String,
    /// Whether all its processes run and its API server responds.
    pub up: bool,
    /// The version that the API server reports; empty if it does not respond.
    pub kubernetes_version: String,
    /// The user's kubeconfig.
    pub kubeconfig: PathBuf,
    /// Its nodes.
    pub nodes: Vec<NodeStatus>,
    /// Its processes, and whether each one runs.
    pub processes: Vec<ProcessStatus>,
}

/// The state of one node.
#[derive(Debug, Clone, Serialize)]
pub struct NodeStatus {
    /// Its name.
    pub name: String,
    /// Whether Kubernetes reports it as Ready.
    pub ready: bool,
}

/// The state of one process.
#[derive(Debug, Clone, Serialize)]
pub struct ProcessStatus {
    /// Its name.
    pub name: String,
    /// Its process id, if it runs.
    pub pid: Option<u32>,
    /// Its log.
    pub log: PathBuf,
}

impl Cluster {
    /// The cluster that these options describe. This neither checks nor changes anything.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an invalid name or number of nodes, [`Error::Missing`]
    /// without a home directory.
    pub fn new(options: &Options) -> Result<Self> {
        if !(1..=MAX_NODES).contains(&options.nodes) {
            return Err(Error::Invalid(format!(
                "a cluster has 1 to {MAX_NODES} nodes, not {}",
                options.nodes
            )));
        }
        let layout = Layout::new(&options.root, &options.name, options.link)?.with_config(&options.config)?;
        let nodes = layout.nodes(options.nodes);
        Ok(Cluster { layout, nodes, programs: Programs::cached_for(options.config.kubernetes)? })
    }

    /// The running cluster `name` of the checkout `root`.
    ///
    /// # Errors
    /// [`Error::NotUp`] with `hint`, the command that starts the cluster, if it does not run.
    pub fn attach(root: &Path, name: &str, hint: &str) -> Result<Self> {
        let layout = Layout::new(root, name, None)?;
        let stored = descriptor::read(&layout).filter(|_| layout.kubeconfig().is_file());
        let Some(stored) = stored else {
            return Err(Error::NotUp { name: name.into(), root: root.into(), hint: hint.into() });
        };
        let link = Some(Link::parse(&stored.link)?);
        let root = root.to_path_buf();
        Cluster::new(&Options { name: name.into(), nodes: stored.nodes, root, link, config: stored.config })
    }

    /// The paths and names of the cluster.
    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Its nodes.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// The node with this name.
    ///
    /// # Errors
    /// [`Error::Invalid`] with the existing names.
    pub fn node(&self, name: &str) -> Result<&Node> {
        self.nodes.iter().find(|node| node.name == name).ok_or_else(|| {
            let names: Vec<&str> = self.nodes.iter().map(|node| node.name.as_str()).collect();
            Error::Invalid(format!("no node is named `{name}`; there are {}", names.join(", ")))
        })
    }

    /// The user's kubeconfig.
    pub fn kubeconfig(&self) -> PathBuf {
        self.layout.kubeconfig()
    }

    /// The programs that it runs, and kubectl and helm.
    pub fn programs(&self) -> &Programs {
        &self.programs
    }

    /// `kubectl` for this cluster.
    pub fn kubectl(&self) -> Command {
        let mut command = Command::new(self.programs.path("kubectl"));
        command.env("KUBECONFIG", self.kubeconfig());
        command
    }

    /// `helm` for this cluster.
    pub fn helm(&self) -> Command {
        let mut command = Command::new(self.programs.path("helm"));
        command.env("KUBECONFIG", self.kubeconfig());
        command
    }

    pub(crate) fn components(&self) -> Components<'_> {
        Components { layout: &self.layout, programs: &self.programs }
    }

    /// Starts the cluster and waits until all nodes are Ready. It installs and builds missing packages and
    /// programs, repairs or removes what an interrupted run left, and keeps what already runs.
    ///
    /// # Errors
    /// [`Error::Invalid`] if it runs with another version of Kubernetes. [`Error::Step`] with the step, the reason and
    /// the log; started processes then stay for inspection, and the next `up` or `down` handles them.
    pub fn up(&self, progress: &Progress) -> Result<()> {
        self.check_kubernetes()?;
        self.prepare_machine(progress)?;
        let _lock = self.lock()?;
        self.clear_if_changed(progress)?;
        let log = |name: &str| Some(self.layout.log(name));
        let base =
            progress.step("Base images", None, |_| images::base_images(&self.programs, &self.layout))?;
        progress.step("Network namespaces and cgroups", None, |_| {
            network::ensure(&self.layout, &self.nodes)?;
            self.write_descriptor()?;
            sysctl::save()?;
            cgroup::ensure(&self.layout, &self.nodes)
        })?;
        progress.step("Certificates", None, |_| pki::ensure(&self.layout, &self.nodes))?;
        progress.step("Control plane", log("apiserver"), |_| self.start_control_plane())?;
        progress.step("Nodes", log("kubelet-node1"), |_| self.start_nodes(&base))?;
        progress.step("DNS and storage", log("local-path-provisioner"), |_| self.start_add_ons())?;
        progress.step("Nodes Ready", log("kubelet-node1"), |step| self.wait_ready(|text| step.at(text)))
    }

    /// Checks that the cluster's addresses are free, then installs the missing packages and programs.
    ///
    /// # Errors
    /// [`Error::Step`] with the step and the reason, such as the current user of the addresses.
    pub fn prepare_machine(&self, progress: &Progress) -> Result<()> {
        progress.step("Root and addresses", None, |step| {
            machine::ensure_ip(step)?;
            network::check_addresses_free(&self.layout)
        })?;
        progress.step("Machine: Go, packages", None, |step| machine::ensure(&self.programs, step))?;
        self.programs.ensure(progress)
    }

    /// Removes the cluster with all its processes, mounts, links, namespaces, cgroups and rules. Its logs
    /// stay until the next `up`.
    ///
    /// # Errors
    /// [`Error::Step`] with what could not be removed.
    pub fn down(&self, progress: &Progress) -> Result<()> {
        machine::check_root()?;
        let _lock = self.lock()?;
        self.clear(progress)
    }

    /// The current state of the cluster.
    ///
    /// # Errors
    /// If the system's tables cannot be read.
    pub fn status(&self) -> Result<Status> {
        let mut processes = Vec::new();
        for process in self.components().all(&self.nodes) {
            let pid = process.running_pids()?.first().copied();
            processes.push(ProcessStatus { log: self.layout.log(&process.name), name: process.name, pid });
        }
        let version =
            if processes.iter().any(|process| process.pid.is_some()) { self.version() } else { None };
        let ready = if version.is_some() { self.ready_nodes() } else { Vec::new() };
        let nodes = self
            .nodes
            .iter()
            .map(|node| NodeStatus { name: node.name.clone(), ready: ready.contains(&node.name) })
            .collect();
        Ok(Status {
            name: self.layout.name.clone(),
            up: version.is_some() && processes.iter().all(|process| process.pid.is_some()),
            kubernetes_version: version.unwrap_or_default(),
            kubeconfig: self.kubeconfig(),
            nodes,
            processes,
        })
    }

    /// Loads an image archive on every node.
    ///
    /// # Errors
    /// If a node's runtime rejects it.
    pub fn load_archive(&self, archive: &Path) -> Result<()> {
        let archive = fs::canonicalize(archive).at("read", archive)?;
        self.for_each_node(|node| node::import(&self.components(), node, &archive))
    }

    /// Loads images on every node that lacks them.
    ///
    /// # Errors
    /// If a node's runtime rejects one.
    pub fn load_images(&self, images: &[Image]) -> Result<()> {
        self.for_each_node(|node| node::load(&self.components(), node, images))
    }

    pub(crate) fn start_control_plane(&self) -> Result<()> {
        let components = self.components();
        components.etcd().ensure(&self.layout)?;
        let api_server = components.api_server();
        api_server.ensure(&self.layout)?;
        let deadline = Instant::now() + Duration::from_secs(120);
        while !run::succeeds(self.kubectl().args(["get", "--raw", "/readyz", "--request-timeout=5s"])) {
            components.etcd().check(&self.layout)?;
            api_server.check(&self.layout)?;
            if Instant::now() > deadline {
                return Err(Error::Timeout {
                    what: "the API server to respond".into(),
                    seconds: 120,
                    state: "it runs but is not ready".into(),
                });
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        for process in components.controllers() {
            process.ensure(&self.layout)?;
        }
        Ok(())
    }

    fn start_nodes(&self, base: &[Image]) -> Result<()> {
        let components = self.components();
        self.for_each_node(|node| {
            node::write_files(&components, node)?;
            node::start(&components, node, base)
        })
    }

    fn start_add_ons(&self) -> Result<()> {
        let file = self.layout.state.join("local-path.json");
        self.link_tools()?;
        fs::write(&file, config::local_path(&self.nodes).to_string()).at("write", &file)?;
        for manifest in [config::coredns(&self.layout), include_str!("../../manifests/storage.yaml").into()] {
            let mut command = self.kubectl();
            command.args([
                "apply",
                "--server-side",
                "--force-conflicts",
                "--field-manager=synod-cluster",
                "-f",
                "-",
            ]);
            run::output_with_input(&mut command, manifest.as_bytes())?;
        }
        self.components().provisioner().ensure(&self.layout).map(drop)
    }

    /// Creates `bin` in the cluster's directory, for the user's PATH.
    fn link_tools(&self) -> Result<()> {
        for program in ["kubectl", "helm", "etcdctl"] {
            self.link_tool(program, &self.programs.path(program))?;
        }
        Ok(())
    }

    /// The directory with links to kubectl, helm and the programs that [`Cluster::link_tool`] added.
    pub fn tools_dir(&self) -> PathBuf {
        self.layout.state.join("bin")
    }

    /// Adds a link to a program in the cluster's `bin`.
    ///
    /// # Errors
    /// If the link cannot be created.
    pub fn link_tool(&self, name: &str, program: &Path) -> Result<()> {
        fs::create_dir_all(self.tools_dir()).at("create", &self.tools_dir())?;
        let link = self.tools_dir().join(name);
        let _ = fs::remove_file(&link);
        std::os::unix::fs::symlink(program, &link).at("create", &link)
    }

    /// Waits until every node is Ready and DNS responds on each. Fails if a process has ended.
    fn wait_ready(&self, at: impl Fn(&str)) -> Result<()> {
        let limit = Duration::from_secs(180);
        let deadline = Instant::now() + limit;
        loop {
            let ready = self.ready_nodes();
            let dns = self.count_ready_dns_pods();
            if ready.len() == self.nodes.len() && dns >= self.nodes.len() {
                return Ok(());
            }
            for process in self.components().all(&self.nodes) {
                process.check(&self.layout)?;
            }
            let state = format!("{} of {} nodes Ready, DNS on {dns}", ready.len(), self.nodes.len());
            at(&state);
            if Instant::now() > deadline {
                let what = "the nodes to be Ready".into();
                return Err(Error::Timeout { what, seconds: limit.as_secs(), state });
            }
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    fn version(&self) -> Option<String> {
        let text =
            run::output(self.kubectl().args(["get", "--raw", "/version", "--request-timeout=5s"])).ok()?;
        let value: serde_json::Value = serde_json::from_str(&text).ok()?;
        value["gitVersion"].as_str().map(str::to_owned)
    }

    /// The names of the nodes that are Ready now; empty if the API server does not respond.
    pub fn ready_nodes(&self) -> Vec<String> {
        let template = "{range .items[*]}{.metadata.name}{range .status.conditions[?(@.type==\"Ready\")]} \
                        {.status}{end}{\"\\n\"}{end}";
        let mut command = self.kubectl();
        command.args(["get", "nodes", "--request-timeout=5s", "-o", &format!("jsonpath={template}")]);
        let text = run::output(&mut command).unwrap_or_default();
        text.lines()
            .filter_map(|line| line.strip_suffix(" True"))
            .map(|name| name.trim().to_owned())
            .collect()
    }

    fn count_ready_dns_pods(&self) -> usize {
        let mut command = self.kubectl();
        command.args(["-n", "kube-system", "get", "daemonset", "coredns", "--request-timeout=5s"]);
        command.args(["-o", "jsonpath={.status.numberAvailable}"]);
        run::output(&mut command).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0)
    }

    pub(crate) fn for_each_node(&self, work: impl Fn(&Node) -> Result<()> + Sync) -> Result<()> {
        std::thread::scope(|scope| {
            let running: Vec<_> = self.nodes.iter().map(|node| scope.spawn(|| work(node))).collect();
            running.into_iter().try_for_each(|thread| match thread.join() {
                Ok(result) => result,
                Err(panic) => std::panic::resume_unwind(panic),
            })
        })
    }

    fn lock(&self) -> Result<Lock> {
        let path = PathBuf::from("/run/lock").join(format!("synod-{}.lock", self.layout.id));
        Lock::try_acquire(&path, &format!("cluster `{}`", self.layout.name))
    }

    /// Removes an existing cluster unless it has the same programs and configuration and was started since
    /// the last boot. Any other one cannot be converted.
    fn clear_if_changed(&self, progress: &Progress) -> Result<()> {
        let known = descriptor::read(&self.layout).is_some_and(|stored| stored == self.descriptor());
        let certified = self.layout.pki().is_dir();
        if known && certified {
            return Ok(());
        }
        if self.layout.run.exists() || self.layout.state.exists() {
            self.clear(progress)?;
            let logs = self.layout.state.join("log");
            let _ = fs::remove_dir_all(&logs);
        }
        fs::create_dir_all(&self.layout.state).at("create", &self.layout.state)
    }

    fn clear(&self, progress: &Progress) -> Result<()> {
        let name = format!("Remove cluster {}", self.layout.name);
        progress.step(&name, None, |_| {
            ProcessGroup::of_cluster(&self.layout).kill()?;
            network::remove(&self.layout)?;
            cgroup::remove(&self.layout)?;
            for name in process::dir_entry_names(&self.layout.state) {
                if name != "log" {
                    remove_all(&self.layout.state.join(name))?;
                }
            }
            remove_all(&self.layout.run)?;
            if !is_any_cluster_running() {
                sysctl::restore()?;
                network::remove_node_paths();
            }
            Ok(())
        })
    }
}

/// Whether any cluster of any checkout runs on this machine.
fn is_any_cluster_running() -> bool {
    process::dir_entry_names(Path::new("/run"))
        .iter()
        .any(|name| name.starts_with("synod-") && Path::new("/run").join(name).join("about.json").is_file())
}

fn remove_all(path: &Path) -> Result<()> {
    let result =
        if path.is_dir() && !path.is_symlink() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match result {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error).at("remove", path),
        _ => Ok(()),
    }
}
