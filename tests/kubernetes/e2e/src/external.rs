//! Objects outside a test's namespace that are deleted when the test ends.

use serde_json::json;
use synod_cluster::run;

use crate::Test;

/// The message of a policy from [`ExternalObjects::policy`].
pub const FORBIDDEN: &str = "the owners of this cluster forbid it";

/// Cluster-wide objects, or objects in another namespace. They are deleted when this is dropped.
pub struct ExternalObjects<'a> {
    test: &'a Test,
    manifest: String,
}

impl<'a> ExternalObjects<'a> {
    /// Creates the objects of a manifest.
    ///
    /// # Panics
    /// If the API server rejects one.
    pub fn new(test: &'a Test, manifest: String) -> ExternalObjects<'a> {
        // Not by `Test::apply`, which insists on the test's namespace.
        let mut apply = test.cluster.kubectl();
        apply.args(["apply", "--server-side", "-f", "-"]);
        run::output_with_input(&mut apply, manifest.as_bytes()).expect("the API server takes the objects");
        ExternalObjects { test, manifest }
    }

    /// Creates an admission policy that denies an operation on a resource in the test's namespace, and waits until it denies
    /// a dry run of the kubectl command `probe`.
    ///
    /// # Panics
    /// If that takes longer than a minute.
    pub fn deny(test: &'a Test, operation: &str, resource: &str, probe: &[&str]) -> ExternalObjects<'a> {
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
        let objects = ExternalObjects::new(test, format!("{policy}\n{binding}"));
        test.wait("the policy to be in force", 60, || {
            let rejection = test.try_kubectl(&[probe, &["--dry-run=server"]].concat()).err()?;
            rejection.to_string().contains(FORBIDDEN).then_some(())
        });
        objects
    }
}

impl Drop for ExternalObjects<'_> {
    fn drop(&mut self) {
        let mut delete = self.test.cluster.kubectl();
        // A PV is deleted only after its PVC, which goes with the namespace.
        delete.args(["delete", "--ignore-not-found", "--wait=false", "-f", "-"]);
        if let Err(error) = run::output_with_input(&mut delete, self.manifest.as_bytes()) {
            eprintln!("objects of the test are left: {error}");
        }
    }
}
