//! Enforces NetworkPolicies on request. By default they are ignored, to save CPU in other tests.
//!
//! On each node, iptables queues the first packet of every pod connection to an agent built on
//! sigs.k8s.io/kube-network-policies.

use std::fs;
use std::process::Command;
use std::time::Duration;

use crate::cluster::Cluster;
use crate::config::NETFILTER_QUEUE;
use crate::error::Result;
use crate::layout::Node;
use crate::network::in_namespace;
use crate::process::wait_until;
use crate::progress::Progress;
use crate::run;

impl Cluster {
    /// Enforces all NetworkPolicies from now on. Open connections stay.
    ///
    /// # Errors
    /// If a program cannot be built or does not start, or a rule cannot be set.
    pub fn enforce_policies(&self) -> Result<()> {
        self.programs().ensure_all(&Progress::silent())?;
        for node in self.nodes() {
            let process = self.components().policies(node);
            process.ensure(self.layout())?;
            wait_until(Duration::from_secs(60), &format!("{} to decide", process.name), || {
                process.running_pids().is_ok_and(|pids| pids.iter().any(|pid| has_queue_listener(*pid)))
            })?;
            if !run::succeeds(&mut queue_rule(node, "-C")) {
                run::output(&mut queue_rule(node, "-I"))?;
            }
        }
        Ok(())
    }

    /// Ignores NetworkPolicies again.
    ///
    /// # Errors
    /// If a rule cannot be removed, or a program cannot be ended.
    pub fn ignore_policies(&self) -> Result<()> {
        for node in self.nodes() {
            if run::succeeds(&mut queue_rule(node, "-C")) {
                run::output(&mut queue_rule(node, "-D"))?;
            }
            self.components().policies(node).kill()?;
        }
        Ok(())
    }
}

/// Whether a process takes packets from its namespace's queue. The first column is the queue's number.
fn has_queue_listener(pid: u32) -> bool {
    let table = fs::read_to_string(format!("/proc/{pid}/net/netfilter/nfnetlink_queue")).unwrap_or_default();
    table.lines().any(|line| line.split_whitespace().next() == Some(&NETFILTER_QUEUE.to_string()))
}

/// The rule that queues the first packet of each connection, except those of the node itself: kubelet's probes
/// reach pods whatever the policies say.
fn queue_rule(node: &Node, verb: &str) -> Command {
    let program = if node.address.is_ipv6() { "ip6tables" } else { "iptables" };
    let mut command = in_namespace(&node.netns, program, &["-w", "-t", "mangle", verb, "POSTROUTING"]);
    command.args(["-m", "addrtype", "!", "--src-type", "LOCAL", "-m", "conntrack", "--ctstate", "NEW"]);
    // Packets pass if the agent is not running.
    command.args(["-j", "NFQUEUE", "--queue-bypass", "--queue-num", &NETFILTER_QUEUE.to_string()]);
    command
}
