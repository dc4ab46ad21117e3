//! The cluster's processes, in the order in which they start.

use std::path::PathBuf;

use crate::config;
use crate::layout::{Layout, Node};
use crate::process::Process;
use crate::programs::Programs;

/// Creates the processes of one cluster.
pub(crate) struct Components<'a> {
    /// The paths and names of the cluster.
    pub layout: &'a Layout,
    /// The programs to run.
    pub programs: &'a Programs,
}

impl Components<'_> {
    /// The store of the control plane.
    pub(crate) fn etcd(&self) -> Process {
        self.control_plane_process("etcd", "etcd", config::etcd(self.layout))
    }

    /// The API server.
    pub(crate) fn api_server(&self) -> Process {
        self.control_plane_process("apiserver", "kube-apiserver", config::api_server(self.layout))
    }

    /// The controllers beside the API server, which can start in any order.
    pub(crate) fn controllers(&self) -> Vec<Process> {
        vec![
            self.control_plane_process(
                "controller-manager",
                "kube-controller-manager",
                config::controller_manager(self.layout),
            ),
            self.control_plane_process("scheduler", "kube-scheduler", config::scheduler(self.layout)),
        ]
    }

    /// The storage provisioner.
    pub(crate) fn provisioner(&self) -> Process {
        let args = config::local_path_provisioner(self.layout);
        self.control_plane_process("local-path-provisioner", "local-path-provisioner", args)
    }

    /// A node's container runtime.
    pub(crate) fn containerd(&self, node: &Node) -> Process {
        let config = node.state.join("containerd.toml").display().to_string();
        self.node_process(node, "containerd", vec!["--config".into(), config])
    }

    /// A node's agent.
    pub(crate) fn kubelet(&self, node: &Node) -> Process {
        self.node_process(node, "kubelet", config::kubelet(self.layout, node))
    }

    /// A node's service proxy.
    pub(crate) fn proxy(&self, node: &Node) -> Process {
        self.node_process(node, "kube-proxy", config::proxy(self.layout, node))
    }

    /// A node's NetworkPolicy agent, which [`crate::Cluster::enforce_policies`] starts.
    pub(crate) fn policies(&self, node: &Node) -> Process {
        let args = config::policies(self.layout, node);
        self.process(format!("policies-{}", node.name), "policies", args, node.netns.clone(), None)
    }

    /// All processes of a node except its containers.
    pub(crate) fn node_processes(&self, node: &Node) -> Vec<Process> {
        vec![self.containerd(node), self.kubelet(node), self.proxy(node)]
    }

    /// All processes of the cluster except the containers.
    pub(crate) fn all(&self, nodes: &[Node]) -> Vec<Process> {
        let mut all = vec![self.etcd(), self.api_server()];
        all.extend(self.controllers());
        all.push(self.provisioner());
        all.extend(nodes.iter().flat_map(|node| self.node_processes(node)));
        all
    }

    fn control_plane_process(&self, name: &str, program: &str, args: Vec<String>) -> Process {
        self.process(name.to_owned(), program, args, self.layout.netns(), None)
    }

    fn node_process(&self, node: &Node, program: &str, args: Vec<String>) -> Process {
        let name = format!("{program}-{}", node.name);
        self.process(name, program, args, node.netns.clone(), Some(node.mountns.clone()))
    }

    fn process(
        &self,
        name: String,
        program: &str,
        args: Vec<String>,
        netns: String,
        mountns: Option<PathBuf>,
    ) -> Process {
        Process {
            name,
            program: self.programs.path(program),
            args,
            netns,
            mountns,
            search_path: self.programs.search_path(),
        }
    }
}
