//! Every field of the schema has an effect: on an object, or on what the plan does next.

use std::collections::BTreeSet;

use kube::CustomResourceExt;
use serde_json::{Value, json};

use super::super::{stateful_set, supporting_objects};
use crate::crd::{
    AppNetworkPolicy, Budget, ClientService, CustomMetadata, PaxosCluster, PaxosClusterSpec, PodSecurity,
    RestorePhase, Retention, Sidecar, TlsMode, Tracing, WhenDeleted,
};
use crate::plan::tests::fixture::{Fixture, desired};

type Change = fn(&mut PaxosClusterSpec);

/// Fields whose effect appears only with time or after other steps, and the tests that cover them.
const FIELDS_TESTED_ELSEWHERE: [(&str, &str); 23] = [
    ("tls.operatorSecretName", "tls_secrets_of_cert_manager_are_used_and_renewed"),
    ("queues", "removed_queue_is_kept_and_removed_schedule_is_deleted"),
    ("schedules", "removed_queue_is_kept_and_removed_schedule_is_deleted"),
    ("history.tiered", "tiering_follows_the_spec_without_a_restart"),
    ("history.localBytes", "tiering_follows_the_spec_without_a_restart"),
    ("leader.preferredZones", "leadership_returns_to_the_best_zone_after_a_failure"),
    ("sites.logId", "site_with_a_wrong_log_id_creates_no_log"),
    ("sites.list", "log_moves_and_becomes_an_ordinary_one"),
    ("maxVoters", "members_beyond_max_voters_do_not_vote"),
    ("access.caRotationDelay", "members_use_a_new_ca_only_after_clients_have_it"),
    ("access.external.dnsNames", "certificates_get_the_names_that_clients_dial"),
    ("storage.autoGrow.at", "auto_grow_expands_volumes_before_they_are_full"),
    ("storage.autoGrow.max", "auto_grow_expands_volumes_before_they_are_full"),
    ("storage.whenScaled", "retained_disks_rejoin_with_new_ids"),
    (
        "storage.replaceLost.policy",
        "no_replacement_under_manual_policy_or_while_the_leader_reaches_the_member",
    ),
    ("storage.replaceLost.after", "stranded_volume_is_replaced_after_the_timeout"),
    ("progressDeadlineSeconds", "lost_quorum_stalls_after_the_deadline"),
    ("restoreFrom.name", "standby_is_ready_only_while_it_is_current"),
    ("restoreFrom.namespace", "standby_is_ready_only_while_it_is_current"),
    ("restoreFrom.standby", "standby_is_ready_only_while_it_is_current"),
    ("restoreFrom.ifEmpty", "one_manifest_serves_for_the_first_day_and_for_the_disaster"),
    ("restoreFrom.clusterId", "blocked_restore_names_the_field_and_continues_once_it_is_corrected"),
    ("restoreFrom.until.index", "blocked_restore_names_the_field_and_continues_once_it_is_corrected"),
];

fn retention(value: Value) -> Option<Retention> {
    serde_json::from_value(value).expect("the fields of spec.retention")
}

fn sidecar(value: Value) -> Option<Sidecar> {
    serde_json::from_value(value).expect("the fields of spec.sidecar")
}

fn metadata(field: &str) -> Option<CustomMetadata> {
    serde_json::from_value(json!({ field: { "team": "a" } })).expect("labels or annotations")
}

fn set_access(spec: &mut PaxosClusterSpec, value: Value) {
    spec.access = serde_json::from_value(value).expect("the fields of spec.access");
}

fn access_changes() -> Vec<(&'static str, Change)> {
    vec![
        ("access.grants", |s| {
            set_access(
                s,
                json!({ "grants": [{ "name": "a", "allow": ["read"], "serviceAccounts": [{ "name": "a" }] }] }),
            );
        }),
        ("access.serviceAccountIssuer", |s| set_access(s, json!({ "serviceAccountIssuer": "https://a" }))),
        ("access.issuers", |s| set_access(s, json!({ "issuers": [{ "name": "a", "issuer": "https://a" }] }))),
        ("access.external.type", |s| {
            set_access(s, json!({ "external": { "type": "NodePort", "dnsNames": ["a"] } }))
        }),
        ("access.external.sourceRanges", |s| {
            set_access(s, json!({ "external": { "sourceRanges": ["10.0.0.0/8"], "dnsNames": ["a"] } }));
        }),
        ("access.external.annotations", |s| {
            set_access(s, json!({ "external": { "annotations": { "a": "b" }, "dnsNames": ["a"] } }));
        }),
        ("networkPolicy.issuerEgress", |s| {
            set_access(s, json!({}));
            let policy = json!({ "appEgress": [], "issuerEgress": [{ "ports": [{ "port": 1 }] }] });
            s.network_policy = serde_json::from_value(policy).expect("the fields of spec.networkPolicy");
        }),
    ]
}

/// Sets a store with these further fields as `spec.backup`, or as `spec.restoreFrom`.
fn store<T: serde::de::DeserializeOwned>(mut fields: Value) -> Option<T> {
    fields.as_object_mut()?.entry("url").or_insert("s3://b".into());
    serde_json::from_value(fields).expect("the fields of a store")
}

fn backup_changes() -> Vec<(&'static str, Change)> {
    fn secret() -> Value {
        json!({ "secretName": "a" })
    }
    vec![
        ("backup.url", |s| s.backup = store(json!({}))),
        ("backup.name", |s| s.backup = store(json!({ "name": "a" }))),
        ("backup.endpoint", |s| s.backup = store(json!({ "endpoint": "http://a" }))),
        ("backup.region", |s| s.backup = store(json!({ "region": "a" }))),
        ("backup.virtualHosted", |s| s.backup = store(json!({ "virtualHosted": true }))),
        ("backup.kmsKeyId", |s| s.backup = store(json!({ "kmsKeyId": "a" }))),
        ("backup.disableChecksums", |s| s.backup = store(json!({ "disableChecksums": true }))),
        ("backup.ca.secretName", |s| s.backup = store(json!({ "ca": secret() }))),
        ("backup.credentials.secretName", |s| s.backup = store(json!({ "credentials": secret() }))),
        ("backup.encryption.secretName", |s| s.backup = store(json!({ "encryption": secret() }))),
        ("backup.interval", |s| s.backup = store(json!({ "interval": "1s" }))),
        ("backup.keep", |s| s.backup = store(json!({ "keep": "1d" }))),
        ("backup.whenBehind", |s| s.backup = store(json!({ "whenBehind": "Skip" }))),
        ("restoreFrom.url", |s| s.restore_from = store(json!({}))),
        ("restoreFrom.endpoint", |s| s.restore_from = store(json!({ "endpoint": "http://a" }))),
        ("restoreFrom.region", |s| s.restore_from = store(json!({ "region": "a" }))),
        ("restoreFrom.virtualHosted", |s| s.restore_from = store(json!({ "virtualHosted": true }))),
        ("restoreFrom.kmsKeyId", |s| s.restore_from = store(json!({ "kmsKeyId": "a" }))),
        ("restoreFrom.disableChecksums", |s| s.restore_from = store(json!({ "disableChecksums": true }))),
        ("restoreFrom.branch", |s| s.restore_from = store(json!({ "branch": "0123456789abcdef" }))),
        ("restoreFrom.ca.secretName", |s| s.restore_from = store(json!({ "ca": secret() }))),
        ("restoreFrom.credentials.secretName", |s| {
            s.restore_from = store(json!({ "credentials": secret() }))
        }),
        ("restoreFrom.encryption.secretName", |s| s.restore_from = store(json!({ "encryption": secret() }))),
        ("restoreFrom.until.time", |s| {
            s.restore_from = store(json!({ "until": { "time": "2026-01-01T00:00:00Z" } }))
        }),
        ("networkPolicy.backupEgress", |s| {
            s.backup = store(json!({}));
            let policy = json!({ "appEgress": [], "backupEgress": [{ "ports": [{ "port": 1 }] }] });
            s.network_policy = serde_json::from_value(policy).expect("the fields of spec.networkPolicy");
        }),
    ]
}

fn field_changes() -> Vec<(&'static str, Change)> {
    vec![
        ("replicas", |s| s.replicas = 5),
        ("image", |s| s.image = Some("other:1".into())),
        ("storage.size", |s| s.storage.size = "20Gi".into()),
        ("storage.storageClassName", |s| s.storage.storage_class_name = Some("fast".into())),
        ("storage.whenDeleted", |s| s.storage.when_deleted = WhenDeleted::Delete),
        ("template", |s| {
            s.template = json!({ "spec": { "nodeSelector": { "a": "b" } } }).as_object().cloned()
        }),
        ("volumeClaimTemplates", |s| {
            s.volume_claim_templates
                .extend(json!({ "metadata": { "name": "state" }, "spec": {} }).as_object().cloned())
        }),
        ("commonMetadata.labels", |s| s.common_metadata = metadata("labels")),
        ("commonMetadata.annotations", |s| s.common_metadata = metadata("annotations")),
        ("storage.metadata.labels", |s| s.storage.metadata = metadata("labels")),
        ("storage.metadata.annotations", |s| s.storage.metadata = metadata("annotations")),
        ("socket.mode", |s| s.socket.mode = Some("0660".into())),
        ("socket.allowedUids", |s| s.socket.allowed_uids = vec![1000]),
        ("socket.loopback", |s| s.socket.loopback = true),
        ("election.heartbeat", |s| s.election.heartbeat = "50ms".into()),
        ("election.timeout", |s| s.election.timeout = "2s".into()),
        ("reads.leases", |s| s.reads.leases = true),
        ("reads.maxClockDrift", |s| s.reads.max_clock_drift = "7%".into()),
        ("retention.maxEntries", |s| s.retention = retention(json!({ "maxEntries": 1 }))),
        ("retention.maxBytes", |s| s.retention = retention(json!({ "maxBytes": "1Gi" }))),
        ("retention.maxAge", |s| s.retention = retention(json!({ "maxAge": "1h" }))),
        ("retention.deduplicationWindow", |s| {
            s.retention = retention(json!({ "deduplicationWindow": "1h" }))
        }),
        ("retention.gracePeriod", |s| s.retention = retention(json!({ "gracePeriod": "1d" }))),
        ("retention.purgeWithin", |s| s.retention = retention(json!({ "purgeWithin": "1d" }))),
        ("retention.rules", |s| {
            s.retention = retention(json!({ "rules": [{ "category": "a", "keepLast": 1 }] }))
        }),
        ("resources", |s| s.resources = json!({ "limits": { "memory": "1Gi" } }).as_object().cloned()),
        ("service.ports", |s| {
            let port = json!({ "port": 80 }).as_object().cloned().unwrap_or_default();
            s.service = Some(ClientService { ports: vec![port] });
        }),
        ("networkPolicy.appIngress", |s| {
            s.network_policy = Some(AppNetworkPolicy::default());
        }),
        ("networkPolicy.appEgress", |s| {
            s.network_policy = Some(AppNetworkPolicy { app_egress: Some(Vec::new()), ..Default::default() });
        }),
        ("disruption.budget", |s| s.disruption.budget = Budget::None),
        ("podSecurity", |s| s.pod_security = PodSecurity::Platform),
        ("sidecar.logLevel", |s| s.sidecar = sidecar(json!({ "logLevel": "debug" }))),
        ("sidecar.diskReserve", |s| s.sidecar = sidecar(json!({ "diskReserve": "1Gi" }))),
        ("sidecar.maxSubscriptions", |s| s.sidecar = sidecar(json!({ "maxSubscriptions": 20_000 }))),
        ("sidecar.scrub.every", |s| s.sidecar = sidecar(json!({ "scrub": { "every": "1h" } }))),
        ("sidecar.scrub.rate", |s| s.sidecar = sidecar(json!({ "scrub": { "rate": "64Mi" } }))),
        ("tracing.endpoint", |s| s.tracing = Some(Tracing { endpoint: "http://collector:4317".into() })),
        ("tls.mode", |s| s.tls.mode = TlsMode::Disabled),
        ("tls.secretName", |s| (s.tls.mode, s.tls.secret_name) = (TlsMode::Provided, Some("own".into()))),
        ("paused", |s| s.paused = true),
    ]
}

/// The output of the pure stages for a spec, given a stable cluster of three.
fn pipeline_output(change: impl FnOnce(&mut PaxosClusterSpec)) -> String {
    let mut f = Fixture::formed(3);
    f.desired = desired(3, change);
    let set = stateful_set(&f.desired, 3, None).value;
    let around: Vec<Value> = supporting_objects(&f.desired, 3).into_iter().map(|o| o.value).collect();
    // A restore has an effect only on empty disks.
    let mut restoring = Fixture::restoring(RestorePhase::Pending);
    restoring.desired = f.desired.clone();
    let request = f.desired.restore.as_ref().and_then(|_| restoring.next_plan().step);
    let log = synod_proto::admin::v1::JobDeclarationResults {
        record: Some(Default::default()),
        ..Default::default()
    };
    let cluster = PaxosCluster::new("demo", PaxosClusterSpec::default());
    let review =
        crate::plan::changes::review(&cluster, &f.desired, &f.observed.reports[&0], &log, f.observed.now)
            .unwrap();
    format!("{set} {around:?} {:?} {request:?} {review:?}", f.plan())
}

#[test]
fn each_field_has_an_effect() {
    let nothing = pipeline_output(|_| {});
    assert_eq!(nothing, pipeline_output(|_| {}), "equal specs have equal effects");
    let mut seen = BTreeSet::new();
    for (field, change) in field_changes().into_iter().chain(access_changes()).chain(backup_changes()) {
        let effect = pipeline_output(change);
        assert_ne!(effect, nothing, "spec.{field} changes nothing");
        assert!(seen.insert(effect), "spec.{field} does what another field does");
    }
}

/// Together, the list above and the tests here name every leaf of the schema.
#[test]
fn every_field_of_the_schema_has_a_test() {
    let crd = serde_json::to_value(PaxosCluster::crd()).unwrap();
    let spec = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
    let mut leaves = BTreeSet::new();
    collect_leaf_paths(spec, "", &mut leaves);
    let tested = field_changes()
        .into_iter()
        .chain(access_changes())
        .chain(backup_changes())
        .map(|(f, _)| f.to_owned());
    let tested: BTreeSet<String> =
        tested.chain(FIELDS_TESTED_ELSEWHERE.iter().map(|(f, _)| (*f).to_owned())).collect();
    assert_eq!(leaves, tested);
    let tests = [
        include_str!("../../../../tests/sim/operator/tests/scenarios/membership.rs"),
        include_str!("../../../../tests/sim/operator/tests/scenarios/access.rs"),
        include_str!("../../../../tests/sim/operator/tests/scenarios/backup.rs"),
        include_str!("../../../../tests/sim/operator/tests/scenarios/takeover.rs"),
        include_str!("../../../../tests/sim/operator/tests/scenarios/tiering.rs"),
        include_str!("../../../../tests/sim/operator/tests/scenarios/zones.rs"),
        include_str!("../../../../tests/sim/operator/tests/scenarios/sites/joining.rs"),
        include_str!("../../../../tests/sim/operator/tests/scenarios/sites/moves.rs"),
        include_str!("../../../../tests/kubernetes/e2e/tests/certificates.rs"),
        include_str!("../../plan/tests/replacement.rs"),
        include_str!("../../plan/tests/volumes.rs"),
        include_str!("../../status/tests.rs"),
    ];
    for (field, test) in FIELDS_TESTED_ELSEWHERE {
        assert!(
            tests.iter().any(|t| t.contains(&format!("fn {test}("))),
            "{field}: no test is called {test}"
        );
    }
}

/// Collects the paths of the schema's leaves. Free-form parts (templates, ports, resources)
/// count as one leaf.
fn collect_leaf_paths(schema: &Value, path: &str, leaves: &mut BTreeSet<String>) {
    let open = ["template", "resources"].contains(&path);
    match schema["properties"].as_object().filter(|p| !p.is_empty() && !open) {
        Some(properties) => {
            for (name, part) in properties {
                let dot = if path.is_empty() { "" } else { "." };
                collect_leaf_paths(part, &format!("{path}{dot}{name}"), leaves);
            }
        }
        None => {
            leaves.insert(path.to_owned());
        }
    }
}
