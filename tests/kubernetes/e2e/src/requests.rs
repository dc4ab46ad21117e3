//! Counts the operator's requests to the API server.

use serde_json::json;

use crate::Test;
use crate::external::ExternalObjects;

/// A count of the operator's requests about one namespace, or about everything. It is kept by the API server.
pub struct Requests<'a> {
    test: &'a Test,
    _flow: ExternalObjects<'a>,
}

impl<'a> Requests<'a> {
    /// Counts requests about the test's own namespace.
    pub fn in_test_namespace(test: &'a Test) -> Self {
        Self::count(test, &test.namespace, false)
    }

    /// Counts all requests.
    pub fn all(test: &'a Test) -> Self {
        Self::count(test, "*", true)
    }

    fn count(test: &'a Test, namespace: &str, cluster_scope: bool) -> Self {
        let operator = json!({"kind": "ServiceAccount",
            "serviceAccount": {"name": "synod-operator", "namespace": "synod-system"}});
        let mut rules = json!({"subjects": [operator], "resourceRules": [{"verbs": ["*"], "apiGroups": ["*"],
            "resources": ["*"], "namespaces": [namespace], "clusterScope": cluster_scope}]});
        if cluster_scope {
            rules["nonResourceRules"] = json!([{"verbs": ["*"], "nonResourceURLs": ["*"]}]);
        }
        // A flow of its own is counted separately.
        let flow = json!({
            "apiVersion": "flowcontrol.apiserver.k8s.io/v1", "kind": "FlowSchema", "metadata": {"name": test.namespace},
            "spec": {"matchingPrecedence": 100, "priorityLevelConfiguration": {"name": "workload-low"}, "rules": [rules]},
        });
        Requests { test, _flow: ExternalObjects::new(test, flow.to_string()) }
    }

    /// Number of requests until now.
    pub fn total(&self) -> f64 {
        let text = self.test.kubectl(&["get", "--raw", "/metrics"]);
        let schema = format!("flow_schema=\"{}\"", self.test.namespace);
        let counts = text.lines().filter(|line| {
            line.starts_with("apiserver_flowcontrol_dispatched_requests_total") && line.contains(&schema)
        });
        counts.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
    }
}
