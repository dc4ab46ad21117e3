//! Changes to the nodes that last for one test: failures, and the enforcement of NetworkPolicies.

use std::time::Duration;

use synod_cluster::{Cluster, Result};

use crate::{OrPanic, Test};

/// Starts a failed node again however the test ends, because other tests need it.
pub struct NodeGuard<'a> {
    /// The test that stops the node.
    pub test: &'a Test,
    /// The node's name.
    pub node: String,
    /// What brings it back.
    pub start: fn(&Cluster, &str) -> Result<()>,
}

impl NodeGuard<'_> {
    /// Starts the node, and waits until it is Ready.
    ///
    /// # Panics
    /// If it is not Ready within two minutes.
    pub fn restore(self) {
        // `Drop` does it.
        drop(self);
    }
}

impl Drop for NodeGuard<'_> {
    fn drop(&mut self) {
        let cluster = self.test.local();
        let back = (self.start)(cluster, &self.node)
            .and_then(|()| cluster.wait_node(&self.node, true, Duration::from_secs(120)));
        match back {
            Ok(()) => {}
            Err(error) if std::thread::panicking() => eprintln!("{} does not come back: {error}", self.node),
            Err(error) => panic!("{} does not come back: {error}", self.node),
        }
    }
}

/// The nodes enforce NetworkPolicies until this is dropped.
pub struct PolicyEnforcement<'a>(&'a Cluster);

impl PolicyEnforcement<'_> {
    /// Starts the nodes' agents.
    ///
    /// # Panics
    /// If they cannot be built or started.
    pub fn start(test: &Test) -> PolicyEnforcement<'_> {
        let enforcement = PolicyEnforcement(test.local());
        test.local().enforce_policies().or_panic();
        enforcement
    }
}

impl Drop for PolicyEnforcement<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.0.ignore_policies() {
            eprintln!("NetworkPolicies stay in force: {error}");
        }
    }
}
