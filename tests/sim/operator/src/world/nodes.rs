//! The node controller: what Node objects and pods say about machines that are down or cordoned.

use serde_json::{Value, json};

use super::{World, condition};
use crate::api::{NODES, PODS, is_ready};

/// Time after which an unreachable node and its pods no longer count as ready, in milliseconds.
const NODE_GRACE: i64 = 40_000;
/// Time after which the pods of an unreachable node are evicted, in milliseconds.
const NODE_EVICTION_TIMEOUT: i64 = 120_000;

impl World {
    /// Cordons or uncordons a node.
    pub fn cordon(&mut self, name: &str, cordoned: bool) {
        if let Some(node) = self.nodes.get_mut(name) {
            node.cordoned_since = cordoned.then(|| node.cordoned_since.unwrap_or(self.now));
        }
        self.update_node_objects();
    }

    fn update_node_objects(&mut self) {
        for (name, node) in &self.nodes {
            let path = format!("{NODES}/{name}");
            let ready = if node.up || self.now - node.since < NODE_GRACE { "True" } else { "Unknown" };
            let cordoned = node.cordoned_since.is_some();
            let differs = |live: &Value| {
                live["spec"]["unschedulable"] != cordoned
                    || live["status"]["conditions"][0]["status"] != ready
            };
            if self.server.get(&path).is_some_and(differs) {
                let status = json!({ "conditions": [{ "type": "Ready", "status": ready }] });
                self.server.edit(&path, &json!({ "spec": { "unschedulable": cordoned }, "status": status }));
            }
        }
    }

    pub(super) fn run_node_controller(&mut self) {
        self.update_node_objects();
        for (path, pod) in self.server.list_collection(PODS) {
            let Some(node) = pod["spec"]["nodeName"].as_str().and_then(|n| self.nodes.get(n)) else {
                continue;
            };
            let silent = self.now - node.since;
            if !node.listed && silent >= NODE_GRACE {
                self.server.remove(&path);
            } else if !node.up && node.listed && silent >= NODE_EVICTION_TIMEOUT {
                let _ = self.server.delete(&path, &Value::Null);
            } else if !node.up && silent >= NODE_GRACE && is_ready(&pod) {
                // The other condition stays as the kubelet last wrote it.
                let condition = condition("Ready", false, self.now);
                self.server.update(&path, |p| p["status"]["conditions"][0] = condition);
            }
        }
    }
}
