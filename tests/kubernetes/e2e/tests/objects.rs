//! The names and the metadata of a log's objects, and PVCs that a user has created.

use serde_json::json;
use synod_e2e::Test;
use synod_e2e::external::ExternalObjects;
use synod_e2e::synod::{PODS, log_manifest, volume};

fn pvcs(test: &Test) -> String {
    test.kubectl(&["get", "pvc", "-o", "jsonpath={.items[*].metadata.name}"])
}

#[test]
#[ignore = "suite: e2e"]
fn unlabelled_pvcs_are_labelled_and_leftovers_are_listed() {
    let test = Test::new("unlabelled");
    test.install_operator();
    for ordinal in [0, 1, 2, 3, 6] {
        test.apply(&format!(
            "{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: data-log-{ordinal}}}, spec: \
             {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 64Mi}}}}}}}}"
        ));
    }
    test.apply(&log_manifest("log", 4, "").replace("size: 64Mi", "size: 64Mi, whenDeleted: Delete"));
    test.wait_log("log", 4);
    test.scale(3);
    test.wait("the PVC of the removed member to go", 60, || {
        (!pvcs(&test).contains("data-log-3")).then_some(())
    });
    assert!(test.why().contains("data-log-6 (Unidentified)"));
    test.kubectl(&["delete", "paxos", "log"]);
    test.wait("only the unused PVC to be left", 120, || (pvcs(&test) == "data-log-6").then_some(()));
}

#[test]
#[ignore = "suite: e2e, needs: host access"]
fn a_retained_pvc_keeps_two_former_logs() {
    let test = Test::new("former-logs");
    test.install_operator();
    test.apply(&log_manifest("log", 2, "").replace("size: 64Mi", "size: 64Mi, whenScaled: Retain"));
    test.wait_log("log", 2);
    for replicas in [1, 2, 1, 2, 1, 2, 1] {
        test.scale(replicas);
    }
    assert!(test.why().contains("data-log-1 (Retained)"));
    let files =
        std::fs::read_dir(volume(&test, "data-log-1")).unwrap().map(|entry| entry.unwrap().file_name());
    assert_eq!(files.filter(|name| name.to_string_lossy().starts_with("log.")).count(), 2);
}

#[test]
#[ignore = "suite: e2e"]
fn pvcs_get_the_label_that_an_admission_policy_requires() {
    let test = Test::new("metadata");
    test.install_operator();
    test.apply_log("log", 3, ", commonMetadata: {labels: {team: shop}, annotations: {note: one}}");
    test.wait_log("log", 3);
    let kinds = "secrets,configmaps,services,pdb,statefulsets,pods,pvc";
    let names = |selector| test.kubectl(&["get", kinds, "-l", selector, "-o", "name"]);
    assert_eq!(names("team=shop"), names("synod.dev/cluster=log"));
    let before = test.pod_uids(&PODS);

    let (name, version) = (&test.namespace, "admissionregistration.k8s.io/v1");
    let _policy = ExternalObjects::new(
        &test,
        format!(
            "{{apiVersion: {version}, kind: ValidatingAdmissionPolicy, metadata: {{name: {name}}}, spec: {{matchConstraints: \
             {{resourceRules: [{{apiGroups: [''], apiVersions: [v1], operations: [CREATE], resources: \
             [persistentvolumeclaims]}}]}}, validations: [{{expression: \"'backup' in object.metadata.labels\", message: \
             the label backup is required}}]}}}}\n---\n\
             {{apiVersion: {version}, kind: ValidatingAdmissionPolicyBinding, metadata: {{name: {name}}}, spec: {{policyName: \
             {name}, validationActions: [Deny], matchResources: {{namespaceSelector: {{matchLabels: \
             {{kubernetes.io/metadata.name: {name}}}}}}}}}}}"
        ),
    );
    let probe = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: probe, labels: {a: b}}, spec: \
                 {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}";
    test.wait("the policy to be in force", 60, || {
        test.try_kubectl_with_input(&["create", "--dry-run=server", "-f", "-"], probe.as_bytes()).err()
    });
    let storage = json!({ "metadata": { "labels": { "backup": "daily" } } });
    test.patch("paxos", "log", &json!({ "spec": { "replicas": 4, "storage": storage } }));
    // The PVC template of the existing StatefulSet is immutable.
    test.wait_condition("Ready", "FailedCreate", "the label backup is required");
    test.follow_advice("kubectl delete statefulset");
    test.wait_log("log", 4);
    assert_eq!(names("backup=daily").lines().count(), 4);
    assert_eq!(test.pod_uids(&PODS), before);

    test.patch("paxos", "log", &json!({ "spec": { "commonMetadata": null } }));
    test.wait("the label to be removed everywhere", 240, || names("team").is_empty().then_some(()));
}
