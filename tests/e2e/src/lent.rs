//! Objects beside a test's namespace, which end with the test.

use serde_json::json;
use synod_cluster::run;

use crate::Test;

/// The message of a policy from [`Lent::policy`].
pub const FORBIDDEN: &str = "the owners of this cluster forbid it";

/// Cluster-wide objects, or objects in another namespace. They are deleted when this is dropped.
pub struct Lent<'a> {
    test: &'a Test,
    manifest: String,
}

impl<'a> Lent<'a> {
    /// Creates the objects of a manifest.
    ///
    /// # Panics
    /// If the API server refuses one.
    pub fn new(test: &'a Test, manifest: String) -> Lent<'a> {
        // Not by `Test::apply`, which insists on the test's namespace.
        let mut apply = test.cluster.kubectl();
        apply.args(["apply", "--server-side", "-f", "-"]);
        run::output_with_input(&mut apply, manifest.as_bytes()).expect("the API server takes the objects");
        Lent { test, manifest }
    }

    /// Creates an admission policy that refuses an operation on a resource in the test's namespace, and waits until it refuses
    /// a dry run of the kubectl command `probe`.
    ///
    /// # Panics
    /// If that takes longer than a minute.
    pub fn policy(test: &'a Test, operation: &str, resource: &str, probe: &[&str]) -> Lent<'a> {
        let (namespace, version) = (&test.namespace, "admissionregistration.k8s.io/v1");
        let metadata = json!({"name": format!("{namespace}-{resource}")});
        let rule = json!({"apiGroups": ["*"], "apiVersions": ["*"], "operations": [operation], "resources": [resource]});
        let policy = json!({"apiVersion": version, "kind": "ValidatingAdmissionPolicy", "metadata": metadata, "spec": {
            "matchConstraints": {"resourceRules": [rule]},
            "validations": [{"expression": "false", "message": FORBIDDEN}],
        }});
        let binding = json!({"apiVersion": version, "kind": "ValidatingAdmissionPolicyBinding", "metadata": metadata, "spec": {
            "policyName": metadata["name"],
            "validationActions": ["Deny"],
            "matchResources": {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}}},
        }});
        let lent = Lent::new(test, format!("{policy}\n{binding}"));
        test.wait("the policy to be in force", 60, || {
            let refusal = test.try_kubectl(&[probe, &["--dry-run=server"]].concat()).err()?;
            refusal.to_string().contains(FORBIDDEN).then_some(())
        });
        lent
    }
}

impl Drop for Lent<'_> {
    fn drop(&mut self) {
        let mut delete = self.test.cluster.kubectl();
        // A volume goes once its claim has gone with the namespace.
        delete.args(["delete", "--ignore-not-found", "--wait=false", "-f", "-"]);
        if let Err(error) = run::output_with_input(&mut delete, self.manifest.as_bytes()) {
            eprintln!("objects of the test are left: {error}");
        }
    }
}
