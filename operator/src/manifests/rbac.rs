//! The operator's permissions, and the roles for its users. docs: design/operator-rules.md, "Rights".

use k8s_openapi::api::core::v1::ServiceAccount;
use k8s_openapi::api::rbac::v1::{
    ClusterRole, ClusterRoleBinding, PolicyRule, Role, RoleBinding, RoleRef, Subject,
};
use kube::ResourceExt;
use serde_json::{Value, json};

use super::{CLUSTER_NAME, NAME, NAMESPACE, cluster_scoped_metadata, namespaced_metadata};
use crate::build::parts::words;

const READ: [&str; 3] = ["get", "list", "watch"];
/// What the operator needs for the objects that it builds.
const MANAGE: [&str; 6] = ["get", "list", "watch", "create", "patch", "delete"];
/// What a user needs to manage objects of a kind.
const WRITE: [&str; 6] = ["get", "create", "update", "patch", "delete", "deletecollection"];

/// The ServiceAccount, the roles and their bindings.
pub(super) fn objects() -> Vec<Value> {
    let mut objects =
        vec![json!(ServiceAccount { metadata: namespaced_metadata(NAME), ..Default::default() })];
    for (name, rules) in
        [(CLUSTER_NAME.to_owned(), watch_rules()), (format!("{CLUSTER_NAME}-nodes"), node_rules())]
    {
        let (metadata, role_ref) = (cluster_scoped_metadata(&name), role_ref("ClusterRole", &name));
        objects.push(json!(cluster_role(&name, rules)));
        objects.push(json!(ClusterRoleBinding { metadata, role_ref, subjects: operator() }));
    }
    let metadata = namespaced_metadata(NAME);
    objects.push(json!(Role { metadata: metadata.clone(), rules: Some(lease_rules()) }));
    objects.push(json!(RoleBinding { metadata, role_ref: role_ref("Role", NAME), subjects: operator() }));
    objects.push(json!(view_role()));
    objects.push(json!(user_role("edit", &WRITE, &["paxosclusters", "paxosclusters/scale"])));
    objects.push(json!(user_role("admin", &WRITE, &["paxosrecoveries"])));
    objects
}

fn operator() -> Option<Vec<Subject>> {
    let namespace = Some(NAMESPACE.into());
    Some(vec![Subject { kind: "ServiceAccount".into(), name: NAME.into(), namespace, api_group: None }])
}

fn role_ref(kind: &str, name: &str) -> RoleRef {
    RoleRef { api_group: "rbac.authorization.k8s.io".to_owned().into(), kind: kind.into(), name: name.into() }
}

fn cluster_role(name: &str, rules: Vec<PolicyRule>) -> ClusterRole {
    ClusterRole { metadata: cluster_scoped_metadata(name), rules: Some(rules), aggregation_rule: None }
}

/// The ClusterRole that Kubernetes adds to `view`, and so to `edit` and `admin`. The others must be bound explicitly, because
/// whoever edits a PaxosCluster can have the operator write a ConfigMap in any namespace.
fn view_role() -> ClusterRole {
    let mut role = user_role("view", &READ, &["paxosclusters", "paxosrecoveries"]);
    role.labels_mut().insert("rbac.authorization.k8s.io/aggregate-to-view".into(), "true".into());
    role
}

/// A ClusterRole for the users who have one of the built-in roles.
fn user_role(built_in: &str, verbs: &[&str], resources: &[&str]) -> ClusterRole {
    cluster_role(&format!("{CLUSTER_NAME}-{built_in}"), vec![rule("synod.dev", resources, verbs)])
}

fn rule(group: &str, resources: &[&str], verbs: &[&str]) -> PolicyRule {
    let verbs = words(verbs).unwrap_or_default();
    PolicyRule { api_groups: words(&[group]), resources: words(resources), verbs, ..PolicyRule::default() }
}

/// A rule for the leases that have the operator's name.
fn operator_lease_rule(verbs: &[&str]) -> PolicyRule {
    PolicyRule { resource_names: words(&[NAME]), ..rule("coordination.k8s.io", &["leases"], verbs) }
}

/// The operator's permissions in the namespaces that it watches. No wildcards, no exec, no listing of Secrets.
pub(super) fn watch_rules() -> Vec<PolicyRule> {
    vec![
        rule("synod.dev", &["paxosclusters"], &["get", "list", "watch", "patch"]),
        rule("synod.dev", &["paxosrecoveries"], &READ),
        rule("synod.dev", &["paxosclusters/status"], &["patch", "update"]),
        rule("synod.dev", &["paxosrecoveries/status"], &["update"]),
        rule("synod.dev", &["paxosclusters/finalizers"], &["update"]),
        rule("apps", &["statefulsets"], &MANAGE),
        rule("", &["services", "configmaps"], &MANAGE),
        rule("policy", &["poddisruptionbudgets"], &MANAGE),
        rule("networking.k8s.io", &["networkpolicies"], &MANAGE),
        // It deletes no Secret, but under OwnerReferencesPermissionEnforcement an adoption needs that permission.
        rule("", &["secrets"], &["get", "create", "patch", "delete"]),
        rule("autoscaling", &["horizontalpodautoscalers"], &["list"]),
        rule("", &["pods"], &["get", "list", "watch", "patch", "delete"]),
        rule("", &["pods/eviction"], &["create"]),
        rule("", &["persistentvolumeclaims"], &["get", "list", "watch", "patch", "delete"]),
        rule("", &["events"], &["get", "list", "watch", "create", "patch"]),
        rule("events.k8s.io", &["events"], &["get", "list", "watch", "create", "patch"]),
        // To check whether another operator that runs a cluster still exists.
        operator_lease_rule(&["get"]),
    ]
}

/// Cluster-wide read permissions, with which the operator detects that a node is gone. Optional.
pub(super) fn node_rules() -> Vec<PolicyRule> {
    vec![rule("", &["nodes", "persistentvolumes"], &READ)]
}

/// The permissions for its own lease.
pub(super) fn lease_rules() -> Vec<PolicyRule> {
    vec![rule("coordination.k8s.io", &["leases"], &["create"]), operator_lease_rule(&["get", "update"])]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_rule_has_a_wildcard_and_secrets_are_not_listed() {
        for rule in [watch_rules(), node_rules(), lease_rules()].concat() {
            assert!(!json!(rule).to_string().contains('*'), "{rule:?}");
            let secrets = rule.resources.as_ref().unwrap().contains(&"secrets".to_owned());
            assert!(!secrets || !rule.verbs.contains(&"list".to_owned()), "{rule:?}");
        }
        assert!(!json!(watch_rules()).to_string().contains("exec"));
    }
}
